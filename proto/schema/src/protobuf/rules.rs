//! The rules of the language that need no other declaration: numbers, labels, reserved ranges and enums.

use std::collections::{BTreeMap, BTreeSet};

use super::file::{
    Enum, FIELD_NUMBER_MAX, Field, Form, Label, Message, Ranges, Syntax, Visibility, is_identifier, join, json_name,
};
use super::types::{Kind, Scalar};
use crate::SchemaError;
use crate::text::excerpt;

type Result<T> = std::result::Result<T, SchemaError>;

/// An error of the declaration `name` in `scope`.
pub fn invalid(scope: &str, name: &str, cause: &str) -> SchemaError {
    let path = if name.is_empty() { scope.to_owned() } else { join(scope, name) };
    let at = if path.is_empty() { "" } else { " at " };
    SchemaError::Invalid(format!("invalid Protobuf{at}{path}: {cause}"))
}

/// Ranges that do not overlap, in order.
#[derive(Default)]
pub struct Numbers(Vec<(i32, i32)>);

impl Numbers {
    fn new(path: &str, statements: &[&[Ranges]], (min, max): (i32, i32)) -> Result<Self> {
        let mut ranges: Vec<_> = statements.iter().copied().flatten().flat_map(|it| &it.numbers).copied().collect();
        ranges.sort_unstable();
        if let Some((first, last)) = ranges.iter().find(|(first, last)| first > last || *first < min || *last > max) {
            let cause = format!("the range {first} to {last} is invalid; use rising numbers from {min} to {max}");
            return Err(invalid(path, "", &cause));
        }
        if let Some(pair) = ranges.windows(2).find(|pair| pair[0].1 >= pair[1].0) {
            return Err(invalid(path, "", &format!("two ranges have the number {}; keep it in one", pair[1].0)));
        }
        Ok(Self(ranges))
    }

    pub fn contains(&self, number: i32) -> bool {
        self.0.get(self.0.partition_point(|(_, last)| *last < number)).is_some_and(|(first, _)| *first <= number)
    }
}

fn reserved_names<'a>(path: &str, reserved: &'a [Ranges], syntax: Syntax) -> Result<BTreeSet<&'a str>> {
    let names: BTreeSet<_> = reserved.iter().flat_map(|it| &it.names).map(String::as_str).collect();
    match names.iter().find(|name| matches!(syntax, Syntax::Edition(_)) && !is_identifier(name)) {
        Some(name) => {
            Err(invalid(path, "", &format!("the reserved name \"{}\" is no identifier; remove it", excerpt(name))))
        }
        None => Ok(names),
    }
}

fn visibility(path: &str, visibility: Visibility, syntax: Syntax) -> Result<()> {
    if visibility == Visibility::Unset || matches!(syntax, Syntax::Edition(2024..)) {
        return Ok(());
    }
    Err(invalid(path, "", "\"export\" and \"local\" need the edition 2024; remove the word"))
}

/// Checks a message with the full name `place`, and returns the numbers that it leaves to extensions.
pub fn message(path: &str, message: &Message, syntax: Syntax) -> Result<Numbers> {
    visibility(path, message.visibility, syntax)?;
    let taken = Numbers::new(path, &[&message.reserved, &message.extension_ranges], (1, FIELD_NUMBER_MAX))?;
    let reserved = reserved_names(path, &message.reserved, syntax)?;
    if syntax == Syntax::Proto3 && !message.extension_ranges.is_empty() {
        return Err(invalid(path, "", "a message in proto3 cannot have extensions; use a field of type Any"));
    }
    let needs_unique_json_names =
        syntax == Syntax::Proto3 && message.options.flag("deprecated_legacy_json_field_conflicts") != Some(true);
    let (mut by_number, mut by_json_name) = (BTreeMap::new(), BTreeMap::new());
    let is_entry = message.is_map_entry();
    let mut is_empty_oneof = vec![true; message.oneofs.len()];
    for field in &message.fields {
        let fail = |cause: &str| Err(invalid(path, &field.name, cause));
        self::field(path, field, syntax, is_entry)?;
        if let Some(other) = by_number.insert(field.number, &field.name) {
            return fail(&format!("the field {other} has the number {} already; choose another", field.number));
        }
        if taken.contains(field.number) {
            return fail(&format!("the number {} is reserved, or left to extensions; choose another", field.number));
        }
        if reserved.contains(field.name.as_str()) {
            return fail("the name is reserved; choose another");
        }
        let in_json = field.json_name.clone().unwrap_or_else(|| json_name(&field.name));
        let other = by_json_name.insert(in_json, &field.name);
        if let Some(other) = other.filter(|other| needs_unique_json_names && **other != field.name) {
            return fail(&format!("the field {other} has the same name in JSON; rename one of them"));
        }
        if let Some(oneof) = field.oneof {
            is_empty_oneof[oneof] = false;
        }
    }
    if let Some(empty) = is_empty_oneof.iter().position(|is_empty| *is_empty) {
        return Err(invalid(path, &message.oneofs[empty].name, "the oneof has no field; add one"));
    }
    if is_entry {
        entry(path, message)?;
    }
    Numbers::new(path, &[&message.extension_ranges], (1, FIELD_NUMBER_MAX))
}

fn entry(path: &str, entry: &Message) -> Result<()> {
    let has = |number: i32, name: &str| {
        let is_plain = |it: &Field| matches!(it.label, Label::None | Label::Optional) && it.form == Form::Plain;
        entry.fields.iter().find(|it| it.number == number && it.name == name && is_plain(it) && it.default.is_none())
    };
    let is_bare = entry.oneofs.is_empty()
        && entry.extension_ranges.is_empty()
        && entry.scope.messages.is_empty()
        && entry.scope.enums.is_empty()
        && entry.scope.extends.is_empty();
    let (Some(key), Some(_), 2, true) = (has(1, "key"), has(2, "value"), entry.fields.len(), is_bare) else {
        return Err(invalid(
            path,
            "",
            "the entry of a map must have only key = 1 and value = 2; write map<K, V> instead",
        ));
    };
    match key.type_name.kind {
        Some(Kind::Scalar(scalar)) if !matches!(scalar, Scalar::Double | Scalar::Float | Scalar::Bytes) => Ok(()),
        _ => {
            let cause = format!("{} cannot be the key of a map; use an integer, bool or string", key.type_name.written);
            Err(invalid(path, "", &cause))
        }
    }
}

/// Checks a field or an extension in `scope`.
pub fn field(scope: &str, field: &Field, syntax: Syntax, is_in_entry: bool) -> Result<()> {
    let number = field.number;
    let cause = match (syntax, field.label) {
        _ if !(1..=FIELD_NUMBER_MAX).contains(&number) || (19_000..20_000).contains(&number) => {
            &format!("the number {number} is invalid; use one from 1 to {FIELD_NUMBER_MAX}, except 19000 to 19999")
        }
        _ if field.oneof.is_some() && field.form == Form::Map => {
            "a oneof cannot have a map; put the map into a message"
        }
        (_, label) if field.oneof.is_some() && label != Label::None => {
            &format!("a field of a oneof cannot be {}; remove that word", label.name())
        }
        (Syntax::Proto2, Label::None) if field.oneof.is_none() && !is_in_entry => {
            "a field in proto2 needs optional, required or repeated; add one, or begin the file with syntax = \"proto3\";"
        }
        (Syntax::Proto3, Label::Required) => "proto3 has no required fields; remove that word",
        (Syntax::Edition(_), label @ (Label::Optional | Label::Required)) => {
            &format!("editions have no label {}; use the option features.field_presence", label.name())
        }
        (Syntax::Proto3 | Syntax::Edition(_), _) if field.form == Form::Group => {
            "only proto2 has groups; use a message"
        }
        (Syntax::Proto3, _) | (_, Label::Repeated) if field.default.is_some() => {
            "repeated fields and fields in proto3 cannot have a default; remove the option"
        }
        _ => return Ok(()),
    };
    Err(invalid(scope, &field.name, cause))
}

/// Checks an enum with the full name `place`.
pub fn enumeration(path: &str, enumeration: &Enum, syntax: Syntax, is_closed: bool) -> Result<()> {
    visibility(path, enumeration.visibility, syntax)?;
    let taken = Numbers::new(path, &[&enumeration.reserved], (i32::MIN, i32::MAX))?;
    let reserved = reserved_names(path, &enumeration.reserved, syntax)?;
    match enumeration.values.first() {
        None => return Err(invalid(path, "", "the enum has no value; add one")),
        Some(first) if first.number != 0 && !is_closed => {
            return Err(invalid(
                path,
                &first.name,
                "the first value must be 0, which is the default; add one before it",
            ));
        }
        Some(_) => {}
    }
    let allows_aliases = enumeration.options.flag("allow_alias") == Some(true);
    let mut by_number = BTreeMap::new();
    for value in &enumeration.values {
        if let Some(other) = by_number.insert(value.number, &value.name).filter(|_| !allows_aliases) {
            let cause = format!("{other} has the number {} already; choose another, or set allow_alias", value.number);
            return Err(invalid(path, &value.name, &cause));
        }
        if taken.contains(value.number) || reserved.contains(value.name.as_str()) {
            return Err(invalid(path, &value.name, "the name or the number is reserved; choose another"));
        }
    }
    Ok(())
}
