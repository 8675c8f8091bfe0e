//! JSON Schema: drafts 4, 6, 7, 2019-09 and 2020-12.
//!
//! [`documents`] finds what a `$ref` names, among the given texts and the [`meta`]-schemas only.
//! [`compile`] turns the schemas that the root uses into a
//! [`model::Graph`], on which [`check`] and [`compare`] work. Both count their steps, also those of a [`pattern`], because a few
//! nested alternatives can describe more work than any machine can do. The libraries for JSON Schema have no such count.

mod check;
mod compare;
mod compile;
mod documents;
mod failure;
mod meta;
mod model;
mod pattern;
mod selector;
mod steps;
#[cfg(test)]
mod tests;
mod uri;

use crate::json::{self, Number, Value};
use crate::limits::{RECORD_DEPTH_MAX, SCHEMA_BYTES_MAX, check_steps_max};
use crate::{Incompatibility, Numbers, RecordError, SchemaError, Source};
use compile::Compiled;
use model::Graph;
use steps::Steps;

/// The largest integer below which JavaScript has every integer.
const SAFE_INTEGER_MAX: u64 = (1 << 53) - 1;

pub struct Schema {
    /// Without white space.
    text: String,
    title: Option<String>,
    graph: Graph,
    graph_bytes: usize,
    flaw: Option<SchemaError>,
}

impl Schema {
    pub fn parse(text: &str, references: &[Source<'_>]) -> Result<Self, SchemaError> {
        let root = json::parse(text)?;
        let text = print(&root, false);
        if text.len() > SCHEMA_BYTES_MAX {
            return Err(SchemaError::TooLarge(format!(
                "the schema has {} bytes as it is stored, and the limit is {SCHEMA_BYTES_MAX}; move some of its definitions to \
                 a referenced schema",
                text.len()
            )));
        }
        let title = root.get("title").and_then(Value::as_str).map(str::to_owned);
        let Compiled { graph, memory_bytes, flaw } = compile::compile(&root, references)?;
        Ok(Self { text, title, graph, graph_bytes: memory_bytes, flaw })
    }

    /// Refuses a wrong keyword that has no effect, such as `"required": true` for a string. Other registries hold such schemas,
    /// so `parse` accepts them.
    pub fn check_new(&self) -> Result<(), SchemaError> {
        self.flaw.clone().map_or(Ok(()), Err)
    }

    pub fn print(&self, normalize: bool) -> String {
        let root = normalize.then(|| json::parse(&self.text).ok()).flatten();
        root.map_or_else(|| self.text.clone(), |root| print(&root, true))
    }

    pub fn identity(&self, normalize: bool) -> String {
        self.print(normalize)
    }

    pub fn serialized(&self) -> Option<String> {
        None
    }

    pub fn name(&self, _payload: &[u8]) -> Option<&str> {
        self.title.as_deref()
    }

    pub fn reads(&self, writer: &Self) -> Vec<Incompatibility> {
        // A change of descriptions is accepted, also in a schema that is too complex for a comparison.
        if self.graph == writer.graph { Vec::new() } else { compare::compare(&self.graph, &writer.graph) }
    }

    pub fn check(&self, payload: &[u8]) -> Result<(), RecordError> {
        self.check_value(&parse_record(payload, false)?, payload.len())
    }

    /// The record is not checked: people also need to read those that are invalid.
    pub fn decode(&self, payload: &[u8], numbers: Numbers) -> Result<String, RecordError> {
        let record = parse_record(payload, true)?;
        let mut line = String::with_capacity(payload.len());
        match numbers {
            Numbers::Plain => record.write(&mut line),
            Numbers::WideAsText => record.write_with(&mut line, false, write_wide_as_text),
        }
        Ok(line)
    }

    pub fn encode(&self, json: &str, message: Option<&str>) -> Result<Vec<u8>, RecordError> {
        if message.is_some() {
            return Err(RecordError::new("only Protobuf has messages, and this is a JSON Schema; name no message"));
        }
        let record = parse_record(json.as_bytes(), true)?;
        let payload = record.to_string();
        self.check_value(&record, payload.len())?;
        Ok(payload.into_bytes())
    }

    pub fn memory_bytes(&self) -> usize {
        size_of::<Self>() + self.text.capacity() + self.graph_bytes
    }

    fn check_value(&self, record: &Value, bytes: usize) -> Result<(), RecordError> {
        let mut steps = Steps::new(check_steps_max(bytes));
        check::check(&self.graph, self.graph.root, record, &mut steps, 0).map_err(|failure| failure.explain(record))
    }
}

fn print(schema: &Value, sorted: bool) -> String {
    let mut text = String::new();
    schema.write_with(&mut text, sorted, Number::write_as_java_decimal);
    text
}

fn parse_record(payload: &[u8], is_lossless: bool) -> Result<Value, RecordError> {
    let text = str::from_utf8(payload)
        .map_err(|error| RecordError::new(format!("invalid JSON: byte {} is not UTF-8", error.valid_up_to())))?;
    Ok(json::parse_with(text, json::Options { depth_max: RECORD_DEPTH_MAX, is_lossless, ..json::Options::default() })?)
}

fn write_wide_as_text(number: &Number, out: &mut String) {
    if number.is_integer() && number.as_i64().is_none_or(|value| value.unsigned_abs() > SAFE_INTEGER_MAX) {
        json::write_string(out, number.as_str());
    } else {
        out.push_str(number.as_str());
    }
}
