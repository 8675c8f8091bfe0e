//! The formats of the schema registry: Avro, Protobuf and JSON Schema.
//!
//! A [`Schema`] is parsed from text, printed, compared with another, and checks, decodes and encodes records. The crate
//! opens no file and no connection: the caller passes the text of every reference. All input is untrusted, so time, memory
//! and recursion are bounded by [`limits`].

#![forbid(unsafe_code)]

mod avro;
mod calendar;
mod error;
pub mod framing;
mod guid;
pub mod json;
mod json_schema;
pub mod limits;
mod protobuf;
#[cfg(test)]
mod round_trips;
pub mod text;

use std::fmt;

pub use error::{Incompatibility, RecordError, SchemaError};
pub use guid::{Guid, InvalidGuid};

/// The language of a schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Format {
    Avro,
    Protobuf,
    Json,
}

impl Format {
    pub const ALL: [Self; 3] = [Self::Avro, Self::Protobuf, Self::Json];

    /// The value of `schemaType` in the registry's API.
    pub fn name(self) -> &'static str {
        match self {
            Self::Avro => "AVRO",
            Self::Protobuf => "PROTOBUF",
            Self::Json => "JSON",
        }
    }

    /// The format with this [`name`](Self::name), in upper or lower case.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|format| format.name().eq_ignore_ascii_case(name))
    }
}

impl fmt::Display for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Avro => "Avro",
            Self::Protobuf => "Protobuf",
            Self::Json => "JSON Schema",
        })
    }
}

/// A resolved reference: the name by which a schema refers to another, and the text of that other.
#[derive(Clone, Copy, Debug)]
pub struct Source<'a> {
    pub name: &'a str,
    pub text: &'a str,
}

/// How [`Schema::decode`] writes numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Numbers {
    /// As JSON numbers, except where the mapping of Protobuf to JSON demands strings.
    Plain,
    /// 64-bit integers as strings, because JavaScript would round them.
    WideAsText,
}

/// A parsed schema with everything that it refers to.
pub struct Schema(Parsed);

enum Parsed {
    Avro(Box<avro::Schema>),
    Protobuf(Box<protobuf::Schema>),
    Json(Box<json_schema::Schema>),
}

const _: () = {
    const fn is_shared_between_threads<T: Send + Sync>() {}
    is_shared_between_threads::<Schema>();
};

/// Calls the method of the schema's format.
macro_rules! by_format {
    ($schema:ident.$method:ident($($argument:expr),*)) => {
        match &$schema.0 {
            Parsed::Avro(schema) => schema.$method($($argument),*),
            Parsed::Protobuf(schema) => schema.$method($($argument),*),
            Parsed::Json(schema) => schema.$method($($argument),*),
        }
    };
}

impl Schema {
    /// Parses a schema. `references` has all direct and indirect references, each before the schemas that refer to it. A byte
    /// order mark at the start of a text is ignored.
    pub fn parse(format: Format, text: &str, references: &[Source<'_>]) -> Result<Self, SchemaError> {
        limits::check_size(text, references)?;
        let text = text::without_byte_order_mark(text);
        let unmarked =
            references.iter().map(|it| Source { name: it.name, text: text::without_byte_order_mark(it.text) });
        let references: Vec<Source<'_>> = unmarked.collect();
        Ok(Self(match format {
            Format::Avro => Parsed::Avro(Box::new(avro::Schema::parse(text, &references)?)),
            Format::Protobuf => Parsed::Protobuf(Box::new(protobuf::Schema::parse(text, &references)?)),
            Format::Json => Parsed::Json(Box::new(json_schema::Schema::parse(text, &references)?)),
        }))
    }

    /// Applies the rules that only a new version must follow. Other registries hold Avro schemas with invalid names and
    /// defaults, and JSON Schemas with wrong keywords that have no effect, so [`parse`](Self::parse) accepts those.
    pub fn check_new(&self) -> Result<(), SchemaError> {
        match &self.0 {
            Parsed::Avro(schema) => schema.check_new(),
            Parsed::Protobuf(_) => Ok(()),
            Parsed::Json(schema) => schema.check_new(),
        }
    }

    pub fn format(&self) -> Format {
        match self.0 {
            Parsed::Avro(_) => Format::Avro,
            Parsed::Protobuf(_) => Format::Protobuf,
            Parsed::Json(_) => Format::Json,
        }
    }

    /// The text that the registry stores and returns.
    pub fn print(&self, normalize: bool) -> String {
        by_format!(self.print(normalize))
    }

    /// A text that is equal for schemas that a look-up must match, such as a Protobuf file and its descriptor. It is not
    /// meant to be stored.
    pub fn identity(&self, normalize: bool) -> String {
        by_format!(self.identity(normalize))
    }

    /// The answer for `format=serialized`, if the format has such a form.
    pub fn serialized(&self) -> Option<String> {
        by_format!(self.serialized())
    }

    /// The full name of the record's type, for the strategies that name subjects after it.
    pub fn name(&self, payload: &[u8]) -> Option<&str> {
        by_format!(self.name(payload))
    }

    /// Why this schema cannot read the records of `writer`. The list is empty if it can, and has at most
    /// [`limits::INCOMPATIBILITIES_MAX`] entries.
    pub fn reads(&self, writer: &Self) -> Vec<Incompatibility> {
        let mut found = match (&self.0, &writer.0) {
            (Parsed::Avro(reader), Parsed::Avro(writer)) => reader.reads(writer),
            (Parsed::Protobuf(reader), Parsed::Protobuf(writer)) => reader.reads(writer),
            (Parsed::Json(reader), Parsed::Json(writer)) => reader.reads(writer),
            _ => vec![Incompatibility::new(
                "",
                "FORMAT_CHANGED",
                format!("the reader is {} and the writer is {}", self.format(), writer.format()),
                "use another subject, or set the subject's compatibility level to NONE",
            )],
        };
        found.truncate(limits::INCOMPATIBILITIES_MAX);
        found
    }

    /// Checks a record to its last byte. `payload` is what follows the id; for Protobuf it begins with the message's path.
    pub fn check(&self, payload: &[u8]) -> Result<(), RecordError> {
        by_format!(self.check(payload))
    }

    /// Writes a record as one line of JSON.
    pub fn decode(&self, payload: &[u8], numbers: Numbers) -> Result<String, RecordError> {
        by_format!(self.decode(payload, numbers))
    }

    /// Like [`decode`](Self::decode), for a search with paths such as `.lines.*.unit_price`. Protobuf fields on these paths
    /// have the names that the paths use, and are also written if they have their default.
    pub fn decode_for_paths(&self, payload: &[u8], numbers: Numbers, paths: &[String]) -> Result<String, RecordError> {
        match &self.0 {
            Parsed::Protobuf(schema) => schema.decode_for_paths(payload, paths),
            Parsed::Avro(_) | Parsed::Json(_) => self.decode(payload, numbers),
        }
    }

    /// Makes a payload from JSON as [`decode`](Self::decode) writes it. `message` selects a message of a Protobuf file.
    pub fn encode(&self, json: &str, message: Option<&str>) -> Result<Vec<u8>, RecordError> {
        let json = text::without_byte_order_mark(json);
        by_format!(self.encode(json, message))
    }

    /// Like [`encode`](Self::encode), for Avro's own JSON. There a string for a decimal holds its bytes. Other formats have only one
    /// kind of JSON.
    pub fn encode_avro_json(&self, json: &str) -> Result<Vec<u8>, RecordError> {
        match &self.0 {
            Parsed::Avro(schema) => schema.encode_from(text::without_byte_order_mark(json), true),
            Parsed::Protobuf(_) | Parsed::Json(_) => self.encode(json, None),
        }
    }

    /// Whether a record has fields that [`decode`](Self::decode) leaves out. Only Protobuf allows them.
    pub fn has_unknown_fields(&self, payload: &[u8]) -> bool {
        matches!(&self.0, Parsed::Protobuf(schema) if schema.has_unknown_fields(payload))
    }

    /// An estimate of the memory that the schema holds, for caches.
    pub fn memory_bytes(&self) -> usize {
        by_format!(self.memory_bytes())
    }
}

impl fmt::Debug for Schema {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Schema").field(&self.format()).finish()
    }
}
