//! The defaults of fields, by Java's rules: any branch of a union may fit, and any string fits an enum or a fixed type.

use super::logical::not_finite;
use super::print;
use super::types::{Id, Kind, Type};
use crate::SchemaError;
use crate::json::{self, Value};
use crate::limits::COMPARISON_STEPS_MAX;
use crate::text::excerpt;

/// The JSON of a default. For a `float` or `double`, Java reads a number in a string as that number.
pub fn printed(default: &Value, kind: &Kind) -> String {
    let quoted = default.as_str().filter(|_| matches!(kind, Kind::Float | Kind::Double));
    let mut out = String::new();
    print::json(quoted.and_then(unquoted).as_ref().unwrap_or(default), false, &mut out);
    out
}

fn unquoted(text: &str) -> Option<Value> {
    let text = text.trim_matches(|char| char <= ' ');
    let number: f64 = match text.trim_start_matches(['+', '-']) {
        "NaN" | "Infinity" => text,
        unsigned if unsigned.starts_with(char::is_alphabetic) => return None,
        _ => text.strip_suffix(['f', 'F', 'd', 'D']).unwrap_or(text),
    }
    .parse()
    .ok()?;
    not_finite(number).map(|word| Value::String(word.into())).or_else(|| json::parse(&format!("{number:e}")).ok())
}

/// Checks the defaults in the records from `first` on.
pub fn check(types: &[Type], first: Id) -> Result<(), SchemaError> {
    let mut search = Search { types, steps: 0 };
    for owner in &types[first..] {
        let Kind::Record(record) = &owner.kind else { continue };
        for field in &record.fields {
            let (Some(default), of_type) = (&field.default, &types[field.of_type]) else { continue };
            let is_word = matches!(of_type.kind, Kind::Float | Kind::Double)
                && matches!(&**default, "\"NaN\"" | "\"Infinity\"" | "\"-Infinity\"");
            if is_word || search.fits(&json::parse(default)?, field.of_type) {
                continue;
            }
            let path = format!("field {} of {}", excerpt(&field.name), excerpt(owner.name()));
            if search.steps > COMPARISON_STEPS_MAX {
                return Err(SchemaError::TooLarge(format!(
                    "{path}: checking the defaults takes more than {COMPARISON_STEPS_MAX} steps; use smaller defaults"
                )));
            }
            let remedy = if &**default == "null" {
                "add \"null\" to the type, as in [\"null\", \"string\"]"
            } else {
                "change the type"
            };
            return Err(SchemaError::Invalid(format!(
                "{path}: the default {} is not a value of the type {}; change the default, or {remedy}",
                excerpt(default),
                of_type.describe(types)
            )));
        }
    }
    Ok(())
}

/// Unions of records can make the search exponential, so it counts its steps.
struct Search<'a> {
    types: &'a [Type],
    steps: usize,
}

impl Search<'_> {
    /// It recurses as deeply as the JSON is nested.
    fn fits(&mut self, value: &Value, id: Id) -> bool {
        if !self.step() {
            return false;
        }
        match (&self.types[id].kind, value) {
            (Kind::Null, Value::Null) | (Kind::Boolean, Value::Bool(_)) => true,
            (Kind::Float | Kind::Double, Value::Number(_)) => true,
            (Kind::String | Kind::Bytes | Kind::Enum(_) | Kind::Fixed(_), Value::String(_)) => true,
            (Kind::Int, Value::Number(number)) => number.as_i64().is_some_and(|number| i32::try_from(number).is_ok()),
            (Kind::Long, Value::Number(number)) => number.as_i64().is_some(),
            (Kind::Array(inner), Value::Array(items)) => items.iter().all(|item| self.fits(item, *inner)),
            (Kind::Map(inner), Value::Object(entries)) => entries.iter().all(|(_, value)| self.fits(value, *inner)),
            (Kind::Record(record), Value::Object(members)) => {
                record.fields.iter().all(|field| match members.get(&field.name) {
                    Some(value) => self.fits(value, field.of_type),
                    None => field.default.is_some() && self.step(),
                })
            }
            (Kind::Union(union), _) => union.branches.iter().any(|&branch| self.fits(value, branch)),
            _ => false,
        }
    }

    fn step(&mut self) -> bool {
        self.steps += 1;
        self.steps <= COMPARISON_STEPS_MAX
    }
}
