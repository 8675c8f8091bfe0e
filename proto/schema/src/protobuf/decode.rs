//! Writes a record in Protobuf's JSON mapping.
//!
//! Every record that passes the check can be decoded, within the limits. So a time, a duration or a field mask that has no
//! text in the mapping is written as an object with its fields, and an `Any` of an unknown type with its bytes.
//!
//! A search passes the paths of its conditions, such as `.lines.*.unit_price`. A field on a path gets the name that the path
//! uses, is also written if it has its default, and is a number if it has 64 bits. All other fields follow the mapping.

use std::fmt::Write;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::check::{check, fits};
use super::types::{FieldType, Kind, MessageType, Scalar, Types, WellKnown};
use super::values::{self, Present, Values};
use super::well_known::{self, ANY_BYTES, ANY_TYPE};
use super::wire::Raw;
use crate::RecordError;
use crate::json::write_string;
use crate::limits::DECODED_BYTES_MAX;

type Result<T> = std::result::Result<T, RecordError>;

/// The fields of a larger message are not listed for a suggestion. The work grows with the square of their number.
const LISTED_FIELDS_MAX: usize = 200;

/// Also returns whether it has left out unknown fields.
pub fn decode(types: &Types, id: u32, bytes: &[u8], paths: &[String]) -> Result<(String, bool)> {
    // The check also bounds the depth of the recursion here.
    check(types, id, bytes)?;
    let paths = paths.iter().map(String::as_str).collect();
    let mut decoder = Decoder { types, values: Values::default(), out: String::new(), paths, has_listed_fields: false };
    decoder.message(id, &[Raw::Bytes(bytes)], 1)?;
    decoder.make_room(0)?;
    Ok((decoder.out, decoder.values.has_unknown))
}

struct Decoder<'a> {
    types: &'a Types,
    values: Values,
    out: String,
    /// The rest of each path that leads to the current value. It is empty or begins with a dot.
    paths: Vec<&'a str>,
    /// Whether all fields of a message were written, because a path names none of them.
    has_listed_fields: bool,
}

/// The first name of a path, and the rest.
fn split_path(path: &str) -> Option<(&str, &str)> {
    let names = path.strip_prefix('.')?;
    Some(names.split_at(names.find('.').unwrap_or(names.len())))
}

impl<'a> Decoder<'a> {
    fn make_room(&self, bytes: usize) -> Result<()> {
        if self.out.len() + bytes <= DECODED_BYTES_MAX {
            return Ok(());
        }
        Err(RecordError::new(format!("the record has more than {DECODED_BYTES_MAX} bytes as JSON, too many to decode")))
    }

    /// Writes a comma, unless the object or the array has just begun.
    fn separate(&mut self) {
        if !self.out.ends_with(['{', '[']) {
            self.out.push(',');
        }
    }

    fn key(&mut self, key: &str) {
        self.separate();
        write_string(&mut self.out, key);
        self.out.push(':');
    }

    /// Writes a key, and its value with the paths that continue there. A key may contain dots.
    fn member(&mut self, key: &str, write_value: impl FnOnce(&mut Self) -> Result<()>) -> Result<()> {
        self.key(key);
        let rests = self.paths.iter().filter_map(|&path| path.strip_prefix('.')?.strip_prefix(key));
        let paths = rests.filter(|rest| rest.is_empty() || rest.starts_with('.')).collect();
        self.with_paths(paths, write_value)
    }

    fn with_paths(&mut self, paths: Vec<&'a str>, write: impl FnOnce(&mut Self) -> Result<()>) -> Result<()> {
        let outer = std::mem::replace(&mut self.paths, paths);
        let written = write(self);
        self.paths = outer;
        written
    }

    fn message(&mut self, id: u32, parts: &[Raw<'a>], depth: usize) -> Result<()> {
        let message = self.types.message(id);
        let fields = self.values.read(message, parts)?;
        let (first, second) = (values::one(&fields, 1), values::one(&fields, 2));
        let text = match message.well_known {
            Some(WellKnown::Timestamp) => well_known::timestamp(first.bits() as i64, second.bits() as i32),
            Some(WellKnown::Duration) => well_known::duration(first.bits() as i64, second.bits() as i32),
            Some(WellKnown::FieldMask) => {
                let paths = values::of(&fields, 1).iter().map(|path| well_known::mask_path(path.bytes()));
                paths.collect::<Option<Vec<_>>>().map(|paths| paths.join(","))
            }
            Some(WellKnown::Wrapper) => return self.field(&message.fields[0], values::of(&fields, 1), depth),
            Some(WellKnown::Value) => {
                let Some(set) = fields.first().filter(|set| set.field.number != 1) else {
                    self.out.push_str("null");
                    return Ok(());
                };
                return self.field(set.field, &set.values, depth);
            }
            Some(WellKnown::Any) if !fields.is_empty() => return self.any(first, second, depth),
            Some(WellKnown::Any) | None => None,
        };
        if let Some(text) = text {
            write_string(&mut self.out, &text);
            return Ok(());
        }
        self.out.push('{');
        self.members(message, &fields, depth)
    }

    /// Writes the fields, and the end of the object.
    fn members(&mut self, message: &'a MessageType, fields: &[Present<'a>], depth: usize) -> Result<()> {
        let named = self.named_fields(message);
        for Present { field, values } in fields {
            let mut names = named.iter().filter(|(_, other)| other.number == field.number).peekable();
            if names.peek().is_none() {
                self.named_field(&field.json_name, field, values, depth)?;
            }
            for (name, _) in names {
                self.named_field(name, field, values, depth)?;
            }
        }
        for (name, field) in named {
            // A field with presence that is not set has no value.
            if !field.has_presence && values::of(fields, field.number).is_empty() {
                self.named_field(name, field, &[], depth)?;
            }
        }
        self.out.push('}');
        Ok(())
    }

    /// The fields that the paths name, each with that name. If a path names none, these are all fields, so that the search can
    /// suggest one. That happens once for a record, since a message can have thousands.
    fn named_fields(&mut self, message: &'a MessageType) -> Vec<(&'a str, &'a FieldType)> {
        let mut named = Vec::new();
        for (name, _) in self.paths.iter().copied().filter_map(split_path) {
            if let Some(field) = message.field_in_json(name) {
                named.push((name, field));
            } else if !self.has_listed_fields && message.fields.len() <= LISTED_FIELDS_MAX {
                self.has_listed_fields = true;
                let is_as_declared = name.contains('_');
                for field in &message.fields {
                    let spelling = if is_as_declared { &field.name } else { &field.json_name };
                    named.push((spelling.as_str(), field));
                }
            }
        }
        named.sort_by_key(|(name, field)| (field.number, *name));
        named.dedup_by_key(|(name, field)| (field.number, *name));
        named
    }

    fn named_field(&mut self, name: &str, field: &'a FieldType, values: &[Raw<'a>], depth: usize) -> Result<()> {
        self.member(name, |decoder| decoder.field(field, values, depth)).map_err(|error| error.in_field(&field.name))
    }

    fn any(&mut self, url: Raw<'a>, bytes: Raw<'a>, depth: usize) -> Result<()> {
        self.out.push('{');
        self.key(ANY_TYPE);
        self.scalar(Scalar::String, url)?;
        let id = str::from_utf8(url.bytes()).ok().and_then(|url| self.types.find(url.rsplit('/').next()?));
        match id.filter(|id| fits(self.types, *id, bytes.bytes(), depth + 1)) {
            Some(id) if self.types.message(id).well_known.is_none() => {
                let message = self.types.message(id);
                let fields = self.values.read(message, &[bytes])?;
                return self.members(message, &fields, depth + 1);
            }
            Some(id) => self.member("value", |decoder| decoder.message(id, &[bytes], depth + 1))?,
            None => {
                self.key(ANY_BYTES);
                self.scalar(Scalar::Bytes, bytes)?;
            }
        }
        self.out.push('}');
        Ok(())
    }

    /// `depth` is that of the message which has the field. Without values, the field has its default.
    fn field(&mut self, field: &'a FieldType, values: &[Raw<'a>], depth: usize) -> Result<()> {
        if let (Some((key, value)), Some(entry)) = (self.types.map(field), field.kind.message()) {
            self.out.push('{');
            for (found, bytes) in values::entries(key, values)? {
                self.make_room(found.bytes().len())?;
                let key = match key.kind {
                    Kind::Scalar(Scalar::Bool) => (found.bits() != 0).to_string(),
                    Kind::Scalar(scalar) if key.kind.is_number() => scalar.integer(found.bits()).to_string(),
                    _ => String::from_utf8_lossy(found.bytes()).into_owned(),
                };
                let fields = self.values.read(self.types.message(entry), &[bytes])?;
                self.member(&key, |decoder| decoder.value(value.kind, values::of(&fields, 2), depth + 1))
                    .map_err(|error| error.in_field(&key))?;
            }
            self.out.push('}');
        } else if field.is_repeated() {
            self.out.push('[');
            let paths = self.paths.iter().copied().filter_map(split_path).map(|(_index, rest)| rest).collect();
            self.with_paths(paths, |decoder| {
                for (index, item) in values.iter().enumerate() {
                    decoder.separate();
                    decoder.value(field.kind, &[*item], depth).map_err(|error| error.in_item(index))?;
                }
                Ok(())
            })?;
            self.out.push(']');
        } else {
            self.value(field.kind, values, depth)?;
        }
        Ok(())
    }

    fn value(&mut self, kind: Kind, parts: &[Raw<'a>], depth: usize) -> Result<()> {
        self.make_room(0)?;
        match kind {
            Kind::Message(id) | Kind::Group(id) => self.message(id, parts, depth + 1)?,
            Kind::Scalar(scalar) => self.scalar(scalar, parts.first().copied().unwrap_or(Raw::Bits(0)))?,
            Kind::Enum(id) => {
                let enumeration = self.types.enumeration(id);
                let default = if enumeration.name_of(0).is_some() { 0 } else { enumeration.default };
                let number = parts.first().map_or(default, |value| value.bits() as i32);
                match enumeration.name_of(number) {
                    _ if number == 0 && enumeration.is_null() => self.out.push_str("null"),
                    Some(name) => write_string(&mut self.out, name),
                    None => _ = write!(self.out, "{number}"),
                }
            }
        }
        Ok(())
    }

    fn scalar(&mut self, scalar: Scalar, value: Raw<'_>) -> Result<()> {
        self.make_room(value.bytes().len())?;
        let (out, bits) = (&mut self.out, value.bits());
        match scalar {
            Scalar::String => write_string(out, &String::from_utf8_lossy(value.bytes())),
            Scalar::Bytes => {
                out.push('"');
                STANDARD.encode_string(value.bytes(), out);
                out.push('"');
            }
            Scalar::Bool => out.push_str(if bits == 0 { "false" } else { "true" }),
            Scalar::Float | Scalar::Double => {
                let float =
                    if scalar == Scalar::Float { f32::from_bits(bits as u32).into() } else { f64::from_bits(bits) };
                match float {
                    f64::INFINITY => out.push_str("\"Infinity\""),
                    f64::NEG_INFINITY => out.push_str("\"-Infinity\""),
                    _ if float.is_nan() => out.push_str("\"NaN\""),
                    _ => scalar.write_float(bits, out),
                }
            }
            Scalar::Int64 | Scalar::Uint64 | Scalar::Sint64 | Scalar::Fixed64 | Scalar::Sfixed64
                if self.paths.is_empty() =>
            {
                _ = write!(out, "\"{}\"", scalar.integer(bits));
            }
            _ => _ = write!(out, "{}", scalar.integer(bits)),
        }
        Ok(())
    }
}
