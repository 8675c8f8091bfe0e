//! Protobuf: proto2, proto3 and the editions 2023 and 2024.
//!
//! A schema arrives as the text of a `.proto` file or as its descriptor in base64. Both are read into a [`file::File`], which
//! is linked with its imports into [`types::Types`]. Printing and `serialized` use the file; records and comparisons use
//! the types.

mod check;
mod compare;
mod decode;
mod encode;
mod file;
mod from_descriptor;
mod imports;
mod link;
mod literals;
mod names;
mod options;
mod parse;
mod path;
mod print;
mod rules;
#[cfg(test)]
mod tests;
mod to_descriptor;
mod tokens;
mod types;
mod values;
mod well_known;
mod wire;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::limits::{PROTOBUF_NAME_BYTES_MAX, SCHEMA_BYTES_MAX, SCHEMA_DEPTH_MAX};
use crate::text::excerpt;
use crate::{Incompatibility, Numbers, RecordError, SchemaError, Source, json};
use file::{Declarations, File};
use print::Style;
use types::{MessageType, Types};
use wire::Writer;

/// What a declaration of a [`File`] takes, with the spare capacity of the list that has it.
const DECLARATION_BYTES: usize = 2 * size_of::<file::Field>();

/// What a declaration adds to a printed text: two full names, and a few indented lines.
const PRINTED_DECLARATION_BYTES_MAX: usize = 2 * PROTOBUF_NAME_BYTES_MAX + 16 * SCHEMA_DEPTH_MAX;

pub struct Schema {
    file: File,
    types: Types,
    memory_bytes: usize,
}

impl Schema {
    pub fn parse(text: &str, references: &[Source<'_>]) -> Result<Self, SchemaError> {
        let declarations = &mut Declarations::default();
        let mut files = imports::load(text, references, declarations)?;
        let (types, names) = link::link(&mut files, declarations)?;
        let imports::Loaded { mut file, declarations, .. } = files.swap_remove(0);
        let settings = options::interpret(&mut file, &types, &names)?;
        let declarations = declarations + settings;
        // The values of options are in the file three times.
        let file_bytes = declarations * DECLARATION_BYTES + 3 * text.len();
        let schema = Self { memory_bytes: size_of::<Self>() + file_bytes + types.memory_bytes(), file, types };
        // What is printed is stored, and must be accepted again. An escape has four bytes.
        let is_small = declarations * PRINTED_DECLARATION_BYTES_MAX + 4 * text.len() <= SCHEMA_BYTES_MAX;
        if is_small || [false, true].iter().all(|normalize| schema.print(*normalize).len() <= SCHEMA_BYTES_MAX) {
            return Ok(schema);
        }
        Err(SchemaError::TooLarge(format!(
            "printed with indentation and full names, the schema has more than {SCHEMA_BYTES_MAX} bytes; move some of its \
             types to a referenced schema"
        )))
    }

    pub fn print(&self, normalize: bool) -> String {
        let style =
            Style { is_canonical: normalize, is_sorted: normalize, keeps_paths: true, bytes_max: SCHEMA_BYTES_MAX };
        print::print(&self.file, &self.types, style)
    }

    pub fn identity(&self, normalize: bool) -> String {
        let style = Style { is_canonical: true, is_sorted: normalize, keeps_paths: false, bytes_max: usize::MAX };
        print::print(&self.file, &self.types, style)
    }

    pub fn serialized(&self) -> Option<String> {
        Some(STANDARD.encode(to_descriptor::write(&self.file, &self.types)))
    }

    /// Without a payload, it is the name of the first message.
    pub fn name(&self, payload: &[u8]) -> Option<&str> {
        let (id, _) = path::split(&self.types, if payload.is_empty() { &[0] } else { payload }).ok()?;
        Some(&self.types.message(id).name)
    }

    pub fn reads(&self, writer: &Self) -> Vec<Incompatibility> {
        compare::reads(self, writer)
    }

    pub fn check(&self, payload: &[u8]) -> Result<(), RecordError> {
        let (id, bytes) = path::split(&self.types, payload)?;
        check::check(&self.types, id, bytes)
    }

    /// The JSON mapping always has 64-bit integers as strings.
    pub fn decode(&self, payload: &[u8], _: Numbers) -> Result<String, RecordError> {
        self.decode_for_paths(payload, &[])
    }

    pub fn decode_for_paths(&self, payload: &[u8], paths: &[String]) -> Result<String, RecordError> {
        let (id, bytes) = path::split(&self.types, payload)?;
        decode::decode(&self.types, id, bytes, paths).map(|(json, _)| json)
    }

    pub fn has_unknown_fields(&self, payload: &[u8]) -> bool {
        let decoded =
            path::split(&self.types, payload).and_then(|(id, bytes)| decode::decode(&self.types, id, bytes, &[]));
        decoded.is_ok_and(|(_, has_unknown)| has_unknown)
    }

    /// `message` is a name with or without the package. The default is the first message.
    pub fn encode(&self, json: &str, message: Option<&str>) -> Result<Vec<u8>, RecordError> {
        let id = match message {
            Some(name) => self.own_message(name)?,
            None => *self.types.top.first().ok_or_else(path::no_message)?,
        };
        let mut out = Writer::default();
        path::write(&self.types, id, &mut out);
        encode::encode(&self.types, id, &json::parse(json)?, &mut out)?;
        Ok(out.0)
    }

    pub fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    fn own_message(&self, name: &str) -> Result<u32, RecordError> {
        let is_own = |message: &MessageType| message.is_own && !message.is_entry;
        let find = |name: &str| self.types.find(name).filter(|id| is_own(self.types.message(*id)));
        find(name.strip_prefix('.').unwrap_or(name)).or_else(|| find(&file::join(&self.file.package, name))).ok_or_else(
            || {
                let names =
                    encode::list(&mut self.types.messages.iter().filter(|it| is_own(it)).map(MessageType::local_name));
                RecordError::new(format!("the schema declares no message {}; it has {names}", excerpt(name)))
            },
        )
    }
}
