//! Parses a condition, such as `value.items.*.price>=9.5`.
//!
//! The first `=` ends the name and its operator. So a name may contain `<` and `>` if the operator has a `=`.

use super::Types;
use super::comparison::{Comparison, Operator, unquoted};
use super::hints::Seen;
use super::number::Number;
use crate::java_types::JavaType;
use chronik_wire::schemas::decoder::Part;

/// The names in the path of a field. The JSON is read once for each.
pub(super) const PATH_NAMES_MAX: usize = 32;

/// What a condition compares.
#[derive(PartialEq, Eq)]
pub(super) enum Subject {
    /// The stored bytes, or their value if they have a type.
    Whole(Part),
    Header(String),
    /// With the path, in which each name follows a dot.
    Field(Part, String),
}

pub(super) struct Condition {
    pub subject: Subject,
    pub comparison: Comparison,
    pub seen: Seen,
}

impl Condition {
    /// The error continues the words "the condition …".
    pub fn parse(text: &str, types: Types) -> Result<Self, String> {
        let (name, operator, literal) = split(text)?;
        let subject = subject(name, types)?;
        let mut literal = literal.to_owned();
        if let Subject::Whole(part) = subject
            && types[part as usize] == Some(JavaType::Uuid)
        {
            // UUIDs are compared in the spelling that Java writes.
            let wanted = unquoted(&literal).unwrap_or_else(|| literal.clone());
            literal = JavaType::Uuid.read(wanted.as_bytes()).map_or(literal, |uuid| uuid.text);
        }
        Ok(Self { subject, comparison: Comparison::new(operator, literal), seen: Seen::default() })
    }

    pub(crate) fn is_on_a_field(&self) -> bool {
        matches!(self.subject, Subject::Field(..))
    }
}

/// The name, the operator, and the text to compare with.
fn split(condition: &str) -> Result<(&str, Operator, &str), String> {
    let (name, operator, literal) = if let Some((before, literal)) = condition.split_once('=') {
        let with = |sign: char, operator| Some((before.strip_suffix(sign)?, operator, literal));
        with('!', Operator::NotEqual)
            .or_else(|| with('<', Operator::AtMost))
            .or_else(|| with('>', Operator::AtLeast))
            .unwrap_or((before, Operator::Equal, literal))
    } else if let Some(at) = condition.find(['<', '>']) {
        let operator = if condition[at..].starts_with('<') { Operator::Less } else { Operator::Greater };
        (&condition[..at], operator, &condition[at + 1..])
    } else {
        return Err("has none of =, !=, <, <=, > and >=. In a shell, a condition with < or > needs quotes".into());
    };
    let is_order = !matches!(operator, Operator::Equal | Operator::NotEqual);
    let is_strict_order = matches!(operator, Operator::Less | Operator::Greater);
    // These would be taken for a part of the name or of the text, and the result would be wrong.
    if name.ends_with(['!', '<', '>', '~', ' '])
        || (is_order && literal.starts_with(' '))
        || (is_strict_order && literal.starts_with(['<', '>']))
    {
        return Err("can only compare with =, !=, <, <=, > or >=, without spaces around it".into());
    }
    if is_order && literal.is_empty() {
        return Err("has nothing to compare with".into());
    }
    Ok((name, operator, literal))
}

fn subject(name: &str, types: Types) -> Result<Subject, String> {
    let (root, path) = name.split_at(name.find('.').unwrap_or(name.len()));
    let part = match (root, path.strip_prefix('.')) {
        ("key", _) => Part::Key,
        ("value", _) => Part::Value,
        ("header", Some(name)) => return Ok(Subject::Header(name.into())),
        _ => return Err("does not begin with key, value or header.NAME".into()),
    };
    if path.matches('.').count() > PATH_NAMES_MAX {
        return Err(format!("has a path of more than {PATH_NAMES_MAX} names"));
    }
    match (path, types[part as usize]) {
        ("", _) | (".", Some(_)) => Ok(Subject::Whole(part)),
        (_, Some(of_type)) => Err(format!("names a field, and the type {} has none", of_type.name())),
        (".", None) => Ok(Subject::Field(part, String::new())),
        (_, None) => Ok(Subject::Field(part, path.into())),
    }
}

/// A warning about a condition that is valid, but probably has the syntax of another tool.
pub fn doubt(condition: &str) -> Option<String> {
    let (name, _, literal) = split(condition).ok()?;
    let why = if literal.starts_with('=') {
        "a text that begins with =. To compare, write a single ="
    } else if literal.strip_prefix(['<', '>']).and_then(Number::parse).is_some() {
        "a text that begins with < or >. To compare, write <= or >="
    } else if name.contains('[') && !name.starts_with("header.") {
        "a name with brackets. Write an index like value.items.0.sku, or value.items.*.sku for any element"
    } else {
        return None;
    };
    Some(format!("the condition {condition:?} looks for {why}"))
}
