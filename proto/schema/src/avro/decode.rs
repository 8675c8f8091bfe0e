//! From a record to JSON that people can read, and that `encode` turns into the same values.
//!
//! The value of a union stands alone if its kind of JSON value tells the branch. Otherwise it is `{"branch": value}`, as in
//! Avro's own JSON. Bytes are a string with a character for each. The record has passed `check`, which bounds its depth.

use std::collections::HashMap;
use std::fmt::Write;

use super::Schema;
use super::binary::{Input, Read, fault};
use super::logical::{Logical, Shape, not_finite};
use super::types::{Id, Kind, Type, Union};
use crate::limits::DECODED_BYTES_MAX;
use crate::{Guid, Numbers, json};

pub fn record(schema: &Schema, payload: &[u8], numbers: Numbers) -> Read<String> {
    let (types, input) = (&schema.types, Input::new(payload));
    let mut decoder = Decoder { types, input, numbers, shapes: HashMap::new(), out: String::new() };
    if schema.is_bare_bytes() {
        decoder.bytes(payload, types[schema.root].logical)?;
    } else {
        decoder.value(schema.root)?;
    }
    decoder.has_room(0)?;
    Ok(decoder.out)
}

struct Decoder<'a> {
    types: &'a [Type],
    input: Input<'a>,
    numbers: Numbers,
    /// For the unions that have occurred: how many branches have each shape.
    shapes: HashMap<Id, [usize; Shape::COUNT]>,
    out: String,
}

impl Decoder<'_> {
    fn value(&mut self, id: Id) -> Read<()> {
        self.has_room(0)?;
        let Type { kind, logical, .. } = &self.types[id];
        match kind {
            Kind::Null => self.out.push_str("null"),
            Kind::Boolean => self.out.push_str(if self.input.boolean()? { "true" } else { "false" }),
            Kind::Int | Kind::Long => self.integer(*logical, matches!(kind, Kind::Long))?,
            Kind::Float => {
                let number = f32::from_le_bytes(self.input.array()?);
                self.floating(number.into(), &number);
            }
            Kind::Double => {
                let number = f64::from_le_bytes(self.input.array()?);
                self.floating(number, &number);
            }
            Kind::Bytes => self.input.bytes().and_then(|bytes| self.bytes(bytes, *logical))?,
            Kind::Fixed(size) => self.input.take(*size).and_then(|bytes| self.bytes(bytes, *logical))?,
            Kind::String => self.string()?,
            Kind::Enum(symbols) => {
                json::write_string(&mut self.out, &symbols.symbols[self.input.symbol(symbols.symbols.len())?]);
            }
            Kind::Array(inner) => self.blocks(*inner, false)?,
            Kind::Map(inner) => self.blocks(*inner, true)?,
            Kind::Union(union) => self.union(id, union)?,
            Kind::Record(record) => {
                self.out.push('{');
                for (position, field) in record.fields.iter().enumerate() {
                    self.out.push_str(if position == 0 { "" } else { "," });
                    json::write_string(&mut self.out, &field.name);
                    self.out.push(':');
                    self.value(field.of_type)?;
                }
                self.out.push('}');
            }
        }
        Ok(())
    }

    fn blocks(&mut self, inner: Id, has_keys: bool) -> Read<()> {
        self.out.push(if has_keys { '{' } else { '[' });
        let mut separator = "";
        while let count @ 1.. = self.input.block()?.count {
            for _ in 0..count {
                self.out.push_str(std::mem::replace(&mut separator, ","));
                if has_keys {
                    self.string()?;
                    self.out.push(':');
                }
                self.value(inner)?;
            }
        }
        self.out.push(if has_keys { '}' } else { ']' });
        Ok(())
    }

    fn union(&mut self, id: Id, union: &Union) -> Read<()> {
        let types = self.types;
        let branch = union.branches[self.input.branch(union.branches.len())?];
        let start = self.out.len();
        self.value(branch)?;

        let shapes = self.shapes.entry(id).or_insert_with(|| {
            let mut shapes = [0; Shape::COUNT];
            union.branches.iter().for_each(|&branch| shapes[types[branch].shape() as usize] += 1);
            shapes
        });
        let written = &self.out[start..];
        let shape = Shape::of_text(written);
        let is_only_candidate = if shape == types[branch].shape() {
            shapes[shape as usize] == 1
        } else {
            union.branches.len() - shapes[Shape::Null as usize] == 1
        };
        let first_key = written.strip_prefix("{\"").and_then(|rest| rest.split('"').next());
        if !is_only_candidate || first_key.is_some_and(|key| union.position(key, types).is_some()) {
            let mut opening = String::from("{");
            json::write_string(&mut opening, types[branch].name());
            self.out.insert_str(start, &(opening + ":"));
            self.out.push('}');
        }
        Ok(())
    }

    fn integer(&mut self, logical: Option<Logical>, is_wide: bool) -> Read<()> {
        let value = self.input.long()?;
        _ = match if let Some(Logical::Time(time)) = logical { time.text(value) } else { None } {
            Some(text) => write!(self.out, "\"{text}\""),
            None if is_wide && self.numbers == Numbers::WideAsText => write!(self.out, "\"{value}\""),
            None => write!(self.out, "{value}"),
        };
        Ok(())
    }

    /// `shortest` prints the fewest digits that identify the number in its own type.
    fn floating(&mut self, number: f64, shortest: &dyn std::fmt::Debug) {
        _ = match not_finite(number) {
            Some(word) => write!(self.out, "\"{word}\""),
            None => write!(self.out, "{shortest:?}"),
        };
    }

    fn string(&mut self) -> Read<()> {
        let bytes = self.input.string()?;
        self.has_room(bytes.len() + 5 * bytes.iter().filter(|&&byte| byte < b' ').count())?;
        json::write_string(&mut self.out, &String::from_utf8_lossy(bytes));
        Ok(())
    }

    fn bytes(&mut self, bytes: &[u8], logical: Option<Logical>) -> Read<()> {
        if let Some(Logical::Decimal(decimal)) = logical
            && let Some(text) = decimal.text(bytes)
        {
            let is_quoted = self.numbers == Numbers::WideAsText;
            _ = write!(self.out, "{0}{text}{0}", if is_quoted { "\"" } else { "" });
        } else if let (Some(Logical::Uuid), Ok(bytes)) = (logical, bytes.try_into()) {
            _ = write!(self.out, "\"{}\"", Guid::from_bytes(bytes));
        } else {
            // The bytes of a decimal with too many digits must not look like a number. A leading zero keeps their value.
            let is_padded = matches!(logical, Some(Logical::Decimal(_))) && matches!(bytes, [1..0x80, ..]);
            self.out.push_str(if is_padded { "\"\\u0000" } else { "\"" });
            for &byte in bytes {
                self.has_room(0)?;
                match byte {
                    b'"' | b'\\' => self.out.extend(['\\', char::from(byte)]),
                    b' '..=b'~' => self.out.push(char::from(byte)),
                    _ => _ = write!(self.out, "\\u{byte:04X}"),
                }
            }
            self.out.push('"');
        }
        Ok(())
    }

    fn has_room(&self, bytes: usize) -> Read<()> {
        if self.out.len() + bytes > DECODED_BYTES_MAX {
            return fault(format_args!("the record takes more than {DECODED_BYTES_MAX} bytes as JSON"));
        }
        Ok(())
    }
}
