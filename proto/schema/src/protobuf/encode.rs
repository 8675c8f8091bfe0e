//! Makes a record from Protobuf's JSON mapping, and from the further forms that decoding writes.
//!
//! A field has its name in JSON or its declared name. The fields are written in the order of their numbers.

use std::borrow::Cow;
use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD_PAD_INDIFFERENT, URL_SAFE_PAD_INDIFFERENT};

use super::file::Label;
use super::types::{EnumType, FieldType, Kind, MessageType, Scalar, Types, WellKnown};
use super::values::is_written;
use super::well_known::{self, ANY_BYTES, ANY_TYPE};
use super::wire::{Damage, Raw, Writer};
use crate::RecordError;
use crate::json::{self, Object, Value};
use crate::limits::RECORD_DEPTH_MAX;
use crate::text::excerpt;

type Result<T> = std::result::Result<T, RecordError>;

/// How many of the valid names an error shows.
const NAMES_SHOWN_MAX: usize = 12;

pub fn encode(types: &Types, id: u32, value: &Value, out: &mut Writer) -> Result<()> {
    Encoder { types }.message(id, value, 1, out)
}

/// The first names with commas between them, for an error.
pub fn list(names: &mut dyn Iterator<Item = &str>) -> String {
    let shown: Vec<_> = names.take(NAMES_SHOWN_MAX).map(excerpt).collect();
    let more = if names.next().is_some() { " and more" } else { "" };
    if shown.is_empty() { "none".to_owned() } else { shown.join(", ") + more }
}

fn expected(what: &str, found: &Value) -> RecordError {
    let found = match found {
        Value::String(text) => format!("\"{}\"", excerpt(text)),
        Value::Number(number) => excerpt(number.as_str()).into_owned(),
        other => other.kind().to_owned(),
    };
    RecordError::new(format!("expected {what}, found {found}"))
}

/// One value, ready for the wire.
enum Encoded<'a> {
    Bits(u64),
    Bytes(Cow<'a, [u8]>),
}

impl Encoded<'_> {
    fn raw(&self) -> Raw<'_> {
        match self {
            Self::Bits(bits) => Raw::Bits(*bits),
            Self::Bytes(bytes) => Raw::Bytes(bytes),
        }
    }
}

struct Encoder<'a> {
    types: &'a Types,
}

impl Encoder<'_> {
    fn message(&self, id: u32, value: &Value, depth: usize, out: &mut Writer) -> Result<()> {
        if depth > RECORD_DEPTH_MAX {
            return Err(Damage::TooDeep.into());
        }
        let message = self.types.message(id);
        let (seconds, nanos) = match (message.well_known, value) {
            (Some(WellKnown::Wrapper), _) => return self.field(&message.fields[0], value, depth, out),
            (Some(WellKnown::Value), _) => {
                let index = match value {
                    Value::Null => 0,
                    Value::Number(_) => 1,
                    Value::String(_) => 2,
                    Value::Bool(_) => 3,
                    Value::Object(_) => 4,
                    Value::Array(_) => 5,
                };
                return self.field(&message.fields[index], value, depth, out);
            }
            (Some(WellKnown::Any), Value::Object(object)) if !object.is_empty() => return self.any(object, depth, out),
            (_, Value::Object(object)) => return self.members(message, object, None, depth, out),
            (Some(WellKnown::FieldMask), Value::String(text)) => {
                text.split_terminator(',').for_each(|path| out.text(1, &well_known::parse_mask_path(path)));
                return Ok(());
            }
            (Some(WellKnown::FieldMask), _) => {
                return Err(expected("a string of paths with commas between them", value));
            }
            (Some(WellKnown::Timestamp), _) => (value.as_str().and_then(well_known::parse_timestamp))
                .ok_or_else(|| expected("a time such as \"2030-01-31T12:00:00Z\"", value))?,
            (Some(WellKnown::Duration), _) => (value.as_str().and_then(well_known::parse_duration))
                .ok_or_else(|| expected("a duration such as \"1.5s\"", value))?,
            _ => return Err(expected(&format!("an object for the message {}", message.name), value)),
        };
        for (number, part) in [(1, seconds), (2, nanos.into())].into_iter().filter(|(_, part)| *part != 0) {
            out.integer(number, part);
        }
        Ok(())
    }

    /// `ignored` is a key that is no field.
    fn members(
        &self,
        message: &MessageType,
        object: &Object,
        ignored: Option<&str>,
        depth: usize,
        out: &mut Writer,
    ) -> Result<()> {
        let mut given: BTreeMap<u32, (&FieldType, &str, &Value)> = BTreeMap::new();
        let mut chosen: BTreeMap<u32, &str> = BTreeMap::new();
        for (key, value) in object.iter().filter(|(key, _)| Some(*key) != ignored) {
            let fail = |cause: String| Err(RecordError::new(cause).in_field(key));
            let Some(field) = message.field_in_json(key) else {
                let names = list(&mut message.fields.iter().map(|field| field.json_name.as_str()));
                return fail(format!("the message {} has no such field; it has {names}", message.name));
            };
            if value.is_null() && !self.has_null(field) {
                continue;
            }
            if let Some((_, other, _)) = given.insert(field.number, (field, key, value)) {
                return fail(format!("the field is also given as {}; remove one of the two", excerpt(other)));
            }
            if let Some((oneof, other)) = field.oneof.and_then(|oneof| Some((oneof, chosen.insert(oneof, key)?))) {
                let (oneof, other) = (&message.oneofs[oneof as usize], excerpt(other));
                return fail(format!("the oneof {oneof} has {other} already; remove one of the two"));
            }
        }
        if given.values().filter(|(field, ..)| field.label == Label::Required).count() < message.required_count {
            let missing =
                message.fields.iter().find(|it| it.label == Label::Required && !given.contains_key(&it.number));
            let name = missing.map_or("", |field| &field.json_name);
            return Err(RecordError::new("the field is required and missing").in_field(name));
        }
        for (field, key, value) in given.into_values() {
            self.field(field, value, depth, out).map_err(|error| error.in_field(key))?;
        }
        Ok(())
    }

    /// Whether `null` is a value of the field. For the others it means that they are not set.
    fn has_null(&self, field: &FieldType) -> bool {
        match field.kind {
            _ if field.is_repeated() => false,
            Kind::Enum(id) => self.types.enumeration(id).is_null(),
            Kind::Message(id) | Kind::Group(id) => self.types.message(id).well_known == Some(WellKnown::Value),
            Kind::Scalar(_) => false,
        }
    }

    fn any(&self, object: &Object, depth: usize, out: &mut Writer) -> Result<()> {
        let fail = |cause: String| RecordError::new(cause).in_field(ANY_TYPE);
        let url = object.get(ANY_TYPE).and_then(Value::as_str);
        let url =
            url.ok_or_else(|| fail("an Any needs its type, such as \"type.googleapis.com/shop.Order\"".to_owned()))?;
        let only = |key: &str| {
            let other = object.iter().find(|(other, _)| ![ANY_TYPE, key].contains(other));
            let value = object.get(key).filter(|_| other.is_none());
            value.ok_or_else(|| RecordError::new(format!("this Any must have exactly {ANY_TYPE} and {key}")))
        };
        let mut inner = Writer::default();
        if object.get(ANY_BYTES).is_some() {
            inner.0 = bytes(only(ANY_BYTES)?).map_err(|error| error.in_field(ANY_BYTES))?;
        } else {
            let id = url.rsplit('/').next().and_then(|name| self.types.find(name)).ok_or_else(|| {
                let remedy = format!("import its file, or give the message in base64 as {ANY_BYTES}");
                fail(format!("the schema does not have the type {}; {remedy}", excerpt(url)))
            })?;
            match self.types.message(id) {
                _ if depth >= RECORD_DEPTH_MAX => return Err(Damage::TooDeep.into()),
                message if message.well_known.is_none() => {
                    self.members(message, object, Some(ANY_TYPE), depth + 1, &mut inner)?;
                }
                _ => {
                    self.message(id, only("value")?, depth + 1, &mut inner).map_err(|error| error.in_field("value"))?
                }
            }
        }
        for (number, part) in [(1, url.as_bytes()), (2, &inner.0)].into_iter().filter(|(_, part)| !part.is_empty()) {
            out.bytes(number, part);
        }
        Ok(())
    }

    /// `depth` is that of the message which has the field.
    fn field(&self, field: &FieldType, value: &Value, depth: usize, out: &mut Writer) -> Result<()> {
        if let Some(parts) = self.types.map(field) {
            for (key, value) in value.as_object().ok_or_else(|| expected("an object for the map", value))?.iter() {
                out.bytes(
                    field.number,
                    &self.entry(parts, key, value, depth + 1).map_err(|error| error.in_field(key))?,
                );
            }
        } else if field.is_repeated() {
            let mut packed = Writer::default();
            for (index, item) in value.as_array().ok_or_else(|| expected("an array", value))?.iter().enumerate() {
                match self.value(field.kind, item, depth).map_err(|error| error.in_item(index))? {
                    Encoded::Bits(bits) if field.is_packed => packed.bits(field.wire_type, bits),
                    item => out.field(field.number, field.wire_type, item.raw()),
                }
            }
            if !packed.0.is_empty() {
                out.bytes(field.number, &packed.0);
            }
        } else {
            let value = self.value(field.kind, value, depth)?;
            if is_written(field, value.raw()) {
                out.field(field.number, field.wire_type, value.raw());
            }
        }
        Ok(())
    }

    fn entry(&self, fields: (&FieldType, &FieldType), key: &str, value: &Value, depth: usize) -> Result<Vec<u8>> {
        if depth > RECORD_DEPTH_MAX {
            return Err(Damage::TooDeep.into());
        }
        let key = match (fields.0.kind, key) {
            (Kind::Scalar(Scalar::Bool), "true" | "false") => Value::Bool(key == "true"),
            _ => Value::String(key.to_owned()),
        };
        let mut out = Writer::default();
        for (field, value) in [(fields.0, &key), (fields.1, value)] {
            out.field(field.number, field.wire_type, self.value(field.kind, value, depth)?.raw());
        }
        Ok(out.0)
    }

    fn value<'a>(&self, kind: Kind, value: &'a Value, depth: usize) -> Result<Encoded<'a>> {
        Ok(match kind {
            Kind::Message(id) | Kind::Group(id) => {
                let mut inner = Writer::default();
                self.message(id, value, depth + 1, &mut inner)?;
                Encoded::Bytes(inner.0.into())
            }
            Kind::Enum(id) => Encoded::Bits(i64::from(enum_number(self.types.enumeration(id), value)?) as u64),
            Kind::Scalar(Scalar::String) => {
                Encoded::Bytes(value.as_str().ok_or_else(|| expected("a string", value))?.as_bytes().into())
            }
            Kind::Scalar(Scalar::Bytes) => Encoded::Bytes(bytes(value)?.into()),
            Kind::Scalar(Scalar::Bool) => {
                Encoded::Bits(value.as_bool().ok_or_else(|| expected("true or false", value))?.into())
            }
            Kind::Scalar(scalar @ (Scalar::Float | Scalar::Double)) => {
                let wrong = || expected(&format!("a number that fits into {}", scalar.name()), value);
                Encoded::Bits(float(scalar, value).ok_or_else(wrong)?)
            }
            Kind::Scalar(scalar) => {
                let wrong = || expected(&format!("an integer that fits into {}", scalar.name()), value);
                Encoded::Bits(integer(value).and_then(|integer| scalar.bits(integer)).ok_or_else(wrong)?)
            }
        })
    }
}

/// A number, also one in quotes.
fn number(value: &Value) -> Option<Cow<'_, json::Number>> {
    match value {
        Value::Number(number) => Some(Cow::Borrowed(number)),
        Value::String(text) if text.starts_with(|first: char| first == '-' || first.is_ascii_digit()) => {
            if let Ok(Value::Number(number)) = json::parse(text) { Some(Cow::Owned(number)) } else { None }
        }
        _ => None,
    }
}

fn integer(value: &Value) -> Option<i128> {
    number(value)?.decimal().as_i128()
}

fn float(scalar: Scalar, value: &Value) -> Option<u64> {
    match value.as_str() {
        Some(word @ ("NaN" | "Infinity" | "-Infinity")) => scalar.parse_float(word),
        _ => scalar.parse_float(number(value)?.as_str()).filter(|(_, is_finite)| *is_finite),
    }
    .map(|(bits, _)| bits)
}

fn bytes(value: &Value) -> Result<Vec<u8>> {
    let decode = |text: &str| {
        let engine = if text.contains(['-', '_']) { &URL_SAFE_PAD_INDIFFERENT } else { &STANDARD_PAD_INDIFFERENT };
        engine.decode(text).ok()
    };
    value.as_str().and_then(decode).ok_or_else(|| expected("bytes in base64", value))
}

fn enum_number(enumeration: &EnumType, value: &Value) -> Result<i32> {
    let by_name = value.as_str().and_then(|name| enumeration.number_of(name));
    let number = if value.is_null() && enumeration.is_null() { Some(0) } else { by_name };
    let number = number.or_else(|| integer(value)?.try_into().ok());
    number.filter(|number| !enumeration.is_closed || enumeration.name_of(*number).is_some()).ok_or_else(|| {
        let names = list(&mut enumeration.values.iter().map(|(_, name)| name.as_str()));
        expected(&format!("a value of the enum {} ({names})", enumeration.name), value)
    })
}
