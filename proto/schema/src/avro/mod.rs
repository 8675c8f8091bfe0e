//! Apache Avro. Parsing, printing and compatibility follow Java's library, release 1.12, because most schemas are written
//! for it and other registries use it.
//!
//! A schema is a list of [`types`] that refer to each other by position, so it can be recursive. Named types can form chains
//! of any length: whatever follows them counts its depth or does not recurse.

mod binary;
mod check;
mod compatibility;
mod decimal;
mod decode;
mod defaults;
mod encode;
mod logical;
mod names;
mod parse;
mod print;
#[cfg(test)]
mod tests;
mod time;
mod types;

use crate::{Incompatibility, Numbers, RecordError, SchemaError, Source};
use types::{Id, Kind, Type};

pub struct Schema {
    /// The plain primitive types, then the types of the references, then those of the schema's own text.
    types: Box<[Type]>,
    /// The first type of the schema's own text.
    first_own: Id,
    root: Id,
    /// The first rule that the text breaks, of those that Java's library did not always enforce.
    flaw: Option<String>,
    plan: check::Plan,
}

impl Schema {
    pub fn parse(text: &str, references: &[Source<'_>]) -> Result<Self, SchemaError> {
        parse::schema(text, references)
    }

    /// Applies the rules for names and defaults. Other registries hold schemas that break them, so `parse` accepts those.
    pub fn check_new(&self) -> Result<(), SchemaError> {
        match &self.flaw {
            Some(flaw) => Err(SchemaError::Invalid(flaw.clone())),
            None => defaults::check(&self.types, self.first_own),
        }
    }

    pub fn print(&self, normalize: bool) -> String {
        print::text(self, normalize).0
    }

    pub fn identity(&self, normalize: bool) -> String {
        print::identity(self, normalize)
    }

    pub fn serialized(&self) -> Option<String> {
        None
    }

    /// The name of the record type. In a union of record types, the payload selects one.
    pub fn name(&self, payload: &[u8]) -> Option<&str> {
        let mut written = &self.types[self.root];
        if let Kind::Union(union) = &written.kind {
            let branch = binary::Input::new(payload).branch(union.branches.len()).ok()?;
            written = &self.types[union.branches[branch]];
        }
        matches!(written.kind, Kind::Record(_)).then(|| written.name())
    }

    pub fn reads(&self, writer: &Self) -> Vec<Incompatibility> {
        compatibility::compare(self, writer)
    }

    pub fn check(&self, payload: &[u8]) -> Result<(), RecordError> {
        if self.is_bare_bytes() { Ok(()) } else { check::record(self, payload).map_err(|error| *error) }
    }

    pub fn decode(&self, payload: &[u8], numbers: Numbers) -> Result<String, RecordError> {
        self.check(payload)?;
        decode::record(self, payload, numbers).map_err(|error| *error)
    }

    pub fn encode(&self, json: &str, message: Option<&str>) -> Result<Vec<u8>, RecordError> {
        if message.is_some() {
            return Err(RecordError::new("only a Protobuf schema has messages, and this one is Avro; name no message"));
        }
        self.encode_from(json, false)
    }

    pub fn encode_from(&self, json: &str, is_avro_json: bool) -> Result<Vec<u8>, RecordError> {
        let payload = encode::record(self, json, is_avro_json)?;
        self.check(&payload)?;
        Ok(payload)
    }

    pub fn memory_bytes(&self) -> usize {
        size_of::<Self>() + self.types.iter().map(Type::memory_bytes).sum::<usize>() + self.plan.memory_bytes()
    }

    /// If the whole schema is `bytes`, Confluent's serializers write the bytes without their length.
    fn is_bare_bytes(&self) -> bool {
        matches!(self.types[self.root].kind, Kind::Bytes)
    }
}
