//! The rules one by one. `tests/e2e` compares random schemas and records with Java's library and with fastavro.

mod compatibility;
mod limits;
mod records;
mod speed;
mod texts;

use crate::{Format, Schema, SchemaError, Source};

/// JSON with `'` for `"`.
fn json(text: &str) -> String {
    text.replace('\'', "\"")
}

fn parse_with(text: &str, references: &[&str]) -> Result<Schema, SchemaError> {
    let texts: Vec<_> = references.iter().map(|text| json(text)).collect();
    let references: Vec<_> = texts.iter().map(|text| Source { name: "other", text }).collect();
    Schema::parse(Format::Avro, &json(text), &references)
}

#[track_caller]
fn schema(text: &str) -> Schema {
    parse_with(text, &[]).unwrap()
}

/// The text of a record type.
fn record(name: &str, fields: &str) -> String {
    format!("{{'type':'record','name':'{name}','fields':[{fields}]}}")
}

/// The text of a record type `R` with a field `a`. `rest` follows the key `type`.
fn with_field(rest: &str) -> String {
    record("R", &format!("{{'name':'a','type':{rest}}}"))
}

#[track_caller]
fn assert_has(message: impl ToString, part: &str) {
    let message = message.to_string();
    assert!(message.contains(&json(part)), "{message}\nlacks {part}");
}
