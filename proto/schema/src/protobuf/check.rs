//! Checks a record in one pass over its bytes. It allocates only for an error.
//!
//! A field that the schema declares must be right: its wire type, its UTF-8, the value of a closed enum, and its presence if
//! it is required. Any other field must only be well-formed. Programs that pass records on keep the fields that they do not
//! know, so refusing those would stop such a program whenever the producer before it adds a field.

use std::fmt::Arguments;

use super::file::Label;
use super::types::{FieldType, Kind, MessageType, Types};
use super::wire::{Damage, Reader, WireType};
use crate::RecordError;
use crate::limits::{PROTOBUF_REQUIRED_FIELDS_MAX, RECORD_DEPTH_MAX};

/// An error is damage that is not described yet, or else it is in [`Checker::error`]. So a result is one byte.
type Step = Result<(), Option<Damage>>;

/// Checks that `bytes` are exactly one record of this message.
pub fn check(types: &Types, id: u32, bytes: &[u8]) -> Result<(), RecordError> {
    let mut checker = Checker { types, explains: true, error: None };
    checker.message(id, &mut Reader(bytes), 1, None).map_err(|damage| checker.take_error(damage))
}

/// Like [`check`], without an error. The depth of a record's own message is 1.
pub fn fits(types: &Types, id: u32, bytes: &[u8], depth: usize) -> bool {
    Checker { types, explains: false, error: None }.message(id, &mut Reader(bytes), depth, None).is_ok()
}

struct Checker<'a> {
    types: &'a Types,
    explains: bool,
    error: Option<RecordError>,
}

impl Checker<'_> {
    /// Reads to the end of the input, or past the end of the group with this number.
    fn message(&mut self, id: u32, outer: &mut Reader<'_>, depth: usize, group: Option<u32>) -> Step {
        if depth > RECORD_DEPTH_MAX {
            return Err(Some(Damage::TooDeep));
        }
        let message = self.types.message(id);
        let mut input = *outer;
        let mut required = [0_u64; PROTOBUF_REQUIRED_FIELDS_MAX.div_ceil(64)];
        while !input.is_empty() || group.is_some() {
            let rest_bytes = input.0.len();
            let (number, wire_type) = input.tag()?;
            if wire_type == WireType::GroupEnd && group == Some(number) {
                break;
            }
            let Some(field) = message.field(number) else {
                if let Err(damage) = input.value(number, wire_type, depth) {
                    return self.fail(format_args!("{damage}, in a field with the unknown number {number}"));
                }
                continue;
            };
            if let Err(damage) = self.value(field, wire_type, &mut input, depth) {
                return self.in_field(damage, field, &outer.0[..outer.0.len() - rest_bytes]);
            }
            if field.label == Label::Required {
                required[usize::from(field.required_index / 64)] |= 1 << (field.required_index % 64);
            }
        }
        *outer = input;
        if message.required_count == 0 { Ok(()) } else { self.required(message, &required) }
    }

    #[inline(always)]
    fn value(&mut self, field: &FieldType, wire_type: WireType, input: &mut Reader<'_>, depth: usize) -> Step {
        if wire_type != field.wire_type {
            // Readers accept a list of numbers in both forms, whatever the schema says.
            if wire_type == WireType::Bytes && field.is_repeated() && field.kind.is_number() {
                return self.packed(field, input.bytes()?);
            }
            return self.wrong_wire_type(field, wire_type);
        }
        match field.kind {
            Kind::Message(id) => self.message(id, &mut Reader(input.bytes()?), depth + 1, None),
            Kind::Group(id) => {
                // A copy, so that `input` can stay in registers.
                let mut rest = *input;
                self.message(id, &mut rest, depth + 1, Some(field.number)).map(|()| *input = rest)
            }
            Kind::Enum(id) => self.enum_value(id, input.varint()?),
            Kind::Scalar(_) => {
                let bytes = input.value(field.number, wire_type, depth)?.bytes();
                if field.needs_utf8 && !bytes.is_ascii() && str::from_utf8(bytes).is_err() {
                    return self.fail(format_args!("the string is not valid UTF-8"));
                }
                Ok(())
            }
        }
    }

    fn packed(&mut self, field: &FieldType, bytes: &[u8]) -> Step {
        let width = match field.wire_type {
            WireType::Fixed32 => 4,
            WireType::Fixed64 => 8,
            _ => {
                let mut items = Reader(bytes);
                while !items.is_empty() {
                    let bits = items.varint()?;
                    if let Kind::Enum(id) = field.kind {
                        self.enum_value(id, bits)?;
                    }
                }
                return Ok(());
            }
        };
        if bytes.len().is_multiple_of(width) { Ok(()) } else { Err(Some(Damage::CutShort)) }
    }

    #[inline]
    fn enum_value(&mut self, id: u32, bits: u64) -> Step {
        let enumeration = self.types.enumeration(id);
        if enumeration.is_closed && enumeration.name_of(bits as i32).is_none() {
            return self.fail(format_args!("{} is no value of the enum {}", bits as i32, enumeration.name));
        }
        Ok(())
    }

    /// `seen` has a bit for each required field of the message.
    fn required(&mut self, message: &MessageType, seen: &[u64]) -> Step {
        if seen.iter().map(|bits| bits.count_ones() as usize).sum::<usize>() == message.required_count {
            return Ok(());
        }
        let is_seen = |index: u16| seen[usize::from(index / 64)] >> (index % 64) & 1 == 1;
        let missing = message.fields.iter().find(|it| it.label == Label::Required && !is_seen(it.required_index));
        let failed = self.fail(format_args!("the field is required and missing"));
        missing.map_or(failed, |field| self.in_field(None, field, &[]))
    }

    #[cold]
    fn wrong_wire_type(&mut self, field: &FieldType, found: WireType) -> Step {
        self.fail(format_args!(
            "the number {} is {} in the schema, which is {}, and the record has {}",
            field.number,
            self.types.name(field.kind),
            field.wire_type.description(),
            found.description()
        ))
    }

    #[cold]
    fn fail(&mut self, cause: Arguments<'_>) -> Step {
        self.error = self.explains.then(|| RecordError::new(cause.to_string()));
        Err(None)
    }

    /// Adds the field to the error's path. `before` has the message's earlier fields, which give the index of an item.
    #[cold]
    fn in_field(&mut self, damage: Option<Damage>, field: &FieldType, before: &[u8]) -> Step {
        if self.explains {
            let mut error = self.take_error(damage);
            if field.is_repeated() && !field.kind.is_number() {
                let (mut before, mut index) = (Reader(before), 0);
                while let Ok(Some((number, ..))) = before.field() {
                    index += usize::from(number == field.number);
                }
                error = error.in_item(index);
            }
            self.error = Some(error.in_field(&field.name));
        }
        Err(None)
    }

    #[cold]
    fn take_error(&mut self, damage: Option<Damage>) -> RecordError {
        self.error.take().unwrap_or_else(|| damage.unwrap_or(Damage::Tag).into())
    }
}
