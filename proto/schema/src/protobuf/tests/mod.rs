//! The comparison with protoc is in `tests/e2e`, in the part `schema-oracles`.

mod compatibility;
mod descriptors;
mod limits;
mod records;
mod speed;
mod texts;

use crate::{Format, Schema, SchemaError, Source};

fn try_parse(text: &str, references: &[(&str, &str)]) -> Result<Schema, SchemaError> {
    let references: Vec<_> = references.iter().map(|(name, text)| Source { name, text }).collect();
    Schema::parse(Format::Protobuf, text, &references)
}

#[track_caller]
fn parse(text: &str) -> Schema {
    try_parse(text, &[]).unwrap()
}

fn proto3(declarations: &str) -> String {
    format!("syntax = \"proto3\"; {declarations}")
}

fn edition(declarations: &str) -> String {
    format!("edition = \"2023\"; {declarations}")
}

/// Bytes from pairs of hexadecimal digits, with any spaces between the pairs.
fn hex(text: &str) -> Vec<u8> {
    let digits = text.replace(' ', "");
    (0..digits.len()).step_by(2).map(|at| u8::from_str_radix(&digits[at..at + 2], 16).unwrap()).collect()
}
