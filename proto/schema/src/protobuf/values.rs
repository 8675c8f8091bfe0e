//! The values that a reader sees in a message: the last one of a singular field or a oneof wins, the parts of a message are
//! merged, and packed and unpacked lists are the same. Unknown fields are left out.

use std::collections::BTreeMap;

use super::types::{FieldType, Kind, MessageType};
use super::wire::{Raw, Reader, WireType};
use crate::RecordError;
use crate::limits::RECORD_ITEMS_MAX;

type Result<T> = std::result::Result<T, RecordError>;

/// A field that has a value.
pub struct Present<'a> {
    pub field: &'a FieldType,
    /// The items of a list, the parts of a message, or one other value.
    pub values: Vec<Raw<'a>>,
}

/// Counts the values of one record, because they are held in memory.
#[derive(Default)]
pub struct Values {
    count: usize,
    /// A field was left out.
    pub has_unknown: bool,
}

impl Values {
    fn count(&mut self) -> Result<()> {
        self.count += 1;
        if self.count <= RECORD_ITEMS_MAX {
            return Ok(());
        }
        Err(RecordError::new(format!("the record has more than {RECORD_ITEMS_MAX} values, too many to decode")))
    }

    /// The fields of the message that consists of `parts`, ordered by number.
    pub fn read<'a>(&mut self, message: &'a MessageType, parts: &[Raw<'a>]) -> Result<Vec<Present<'a>>> {
        let mut found: BTreeMap<u32, Present<'a>> = BTreeMap::new();
        let mut chosen: BTreeMap<u32, u32> = BTreeMap::new();
        for part in parts {
            let mut reader = Reader(part.bytes());
            while let Some((number, wire_type, value)) = reader.field()? {
                let is_packed =
                    |field: &FieldType| wire_type == WireType::Bytes && field.is_repeated() && field.kind.is_number();
                let Some(field) = message.field(number).filter(|it| wire_type == it.wire_type || is_packed(it)) else {
                    self.has_unknown = true;
                    continue;
                };
                if let Some(other) =
                    field.oneof.and_then(|oneof| chosen.insert(oneof, number)).filter(|it| *it != number)
                {
                    found.remove(&other);
                }
                let values = &mut found.entry(number).or_insert(Present { field, values: Vec::new() }).values;
                if is_packed(field) {
                    let mut items = Reader(value.bytes());
                    while !items.is_empty() {
                        self.count()?;
                        values.push(items.value(number, field.wire_type, 0)?);
                    }
                    continue;
                }
                if !field.is_repeated() && field.kind.message().is_none() {
                    values.clear();
                }
                self.count()?;
                values.push(value);
            }
        }
        let has_value = |it: &Present<'_>| it.values.first().is_some_and(|value| is_written(it.field, *value));
        Ok(found.into_values().filter(has_value).collect())
    }
}

/// The entries of a map in the order of their keys, each with its key. The last entry for a key wins.
pub fn entries<'a>(key: &FieldType, entries: &[Raw<'a>]) -> Result<Vec<(Raw<'a>, Raw<'a>)>> {
    let mut by_key = BTreeMap::new();
    for entry in entries {
        let (mut reader, mut found) = (Reader(entry.bytes()), Raw::Bytes(&[]));
        while let Some((number, wire_type, value)) = reader.field()? {
            if number == key.number && wire_type == key.wire_type {
                found = value;
            }
        }
        let integer = if let Kind::Scalar(scalar) = key.kind { scalar.integer(found.bits()) } else { 0 };
        by_key.insert((integer, String::from_utf8_lossy(found.bytes())), (found, *entry));
    }
    Ok(by_key.into_values().collect())
}

/// Whether a writer writes the value. It leaves out the default of a field that has no presence.
pub fn is_written(field: &FieldType, value: Raw<'_>) -> bool {
    let is_default = match (field.kind, value) {
        (Kind::Scalar(scalar), Raw::Bits(bits)) => scalar.integer(bits) == 0,
        (_, Raw::Bits(bits)) => bits as i32 == 0,
        (_, Raw::Bytes(bytes)) => bytes.is_empty(),
    };
    field.has_presence || field.is_repeated() || !is_default
}

/// The values of the field with this number. They are empty if it has none.
pub fn of<'a, 'b>(fields: &'b [Present<'a>], number: u32) -> &'b [Raw<'a>] {
    fields.iter().find(|present| present.field.number == number).map_or(&[], |present| &present.values)
}

/// The value of the singular field with this number, or zero, or no bytes.
pub fn one<'a>(fields: &[Present<'a>], number: u32) -> Raw<'a> {
    of(fields, number).first().copied().unwrap_or(Raw::Bits(0))
}
