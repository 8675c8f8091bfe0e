//! From JSON to a record. It accepts what `decode` writes, and what people write: a union's value without the name of its
//! branch, and no value for a field that has a default or can be null. Avro's own JSON differs only in its decimals, so the caller
//! must say which one it has: `"1.5"` is 1.5, or the bytes of 3223093.
//!
//! Nothing is dropped or cut: an unknown field or a number that does not fit is an error.

use super::binary::write_long;
use super::decimal::{Decimal, quoted_number};
use super::logical::{Logical, Shape};
use super::types::{Field, Id, Kind, Record, Type, Union, listed};
use super::{Schema, check};
use crate::json::{self, Object, Value};
use crate::limits::{AVRO_DECIMAL_DIGITS_MAX, DECODED_BYTES_MAX, RECORD_DEPTH_MAX, RECORD_ITEMS_MAX};
use crate::text::excerpt;
use crate::{Guid, RecordError};

/// Copying so many bytes counts as a step.
const STEP_BYTES: usize = 64;

type Encoded = Result<(), RecordError>;

pub fn record(schema: &Schema, text: &str, is_avro_json: bool) -> Result<Vec<u8>, RecordError> {
    let value = json::parse(text)?;
    // Defaults can contain defaults, and the search for branches can be exponential.
    let steps_max = RECORD_ITEMS_MAX + 4 * text.len();
    let mut encoder =
        Encoder { types: &schema.types, steps_left: Some(steps_max), is_avro_json, is_default: false, out: Vec::new() };
    if schema.is_bare_bytes() {
        return encoder.bytes(&value, &schema.types[schema.root]);
    }
    let result = encoder.value(&value, schema.root, 0);
    if encoder.steps_left.is_none() {
        return Err(RecordError::new(format!(
            "the record takes more than {steps_max} steps or {DECODED_BYTES_MAX} bytes to encode; name the branches of its \
             unions, as in {{\"branch\": value}}, or use smaller values and defaults"
        )));
    }
    result.map(|()| encoder.out)
}

struct Encoder<'a> {
    types: &'a [Type],
    /// `None` once a limit is reached.
    steps_left: Option<usize>,
    /// A string for a decimal holds its bytes.
    is_avro_json: bool,
    /// The value is part of a default. There a string always holds bytes, and a union's value has no name.
    is_default: bool,
    out: Vec<u8>,
}

impl Encoder<'_> {
    fn value(&mut self, value: &Value, id: Id, depth: usize) -> Encoded {
        self.spend(value.as_str().map_or(0, str::len))?;
        let expected = &self.types[id];
        match (&expected.kind, value) {
            (Kind::Null, Value::Null) => {}
            (Kind::Boolean, Value::Bool(value)) => self.out.push((*value).into()),
            (Kind::Int | Kind::Long, _) => {
                let integer = self.integer(value, expected)?;
                write_long(&mut self.out, integer);
            }
            (Kind::Float | Kind::Double, _) => self.floating(value, expected)?,
            (Kind::Bytes | Kind::Fixed(_), _) => self.bytes_or_fixed(value, expected)?,
            (Kind::String, Value::String(text)) => self.with_length(text.as_bytes()),
            (Kind::Enum(symbols), Value::String(symbol)) => {
                let known = || listed(symbols.symbols.iter().map(|symbol| &**symbol));
                let unknown = || refused(value, &format!("is not a symbol of the enum; use one of {}", known()));
                write_long(&mut self.out, symbols.position(symbol).ok_or_else(unknown)? as i64);
            }
            (Kind::Union(union), _) => self.union(value, union, id, depth)?,
            (Kind::Array(_) | Kind::Map(_) | Kind::Record(_), _) if depth >= RECORD_DEPTH_MAX => {
                return Err(check::too_deep());
            }
            (Kind::Array(inner), Value::Array(items)) => {
                self.count(items.len());
                for (position, item) in items.iter().enumerate() {
                    self.value(item, *inner, depth + 1).map_err(|error| error.in_item(position))?;
                }
                self.out.push(0);
            }
            (Kind::Map(inner), Value::Object(entries)) => {
                self.count(entries.len());
                for (key, value) in entries.iter() {
                    self.spend(key.len())?;
                    self.with_length(key.as_bytes());
                    self.value(value, *inner, depth + 1).map_err(|error| error.in_field(key))?;
                }
                self.out.push(0);
            }
            (Kind::Record(record), Value::Object(members)) => self.record(members, record, expected, depth + 1)?,
            _ => return Err(self.mismatch(value, expected)),
        }
        Ok(())
    }

    fn record(&mut self, members: &Object, record: &Record, expected: &Type, depth: usize) -> Encoded {
        // First, because a misspelt name also makes a field seem to be missing.
        for (key, _) in members.iter().take(if self.is_default { 0 } else { members.len() }) {
            self.spend(key.len())?;
            if record.field(key).is_none() {
                let (name, known) = (excerpt(expected.name()), listed(record.fields.iter().map(|field| &*field.name)));
                return Err(RecordError::new(format!("{name} has no such field; its fields are {known}")).in_field(key));
            }
        }
        for field in &record.fields {
            match members.get(&field.name) {
                Some(value) => self.value(value, field.of_type, depth),
                None => self.missing(field, depth),
            }
            .map_err(|error| error.in_field(&field.name))?;
        }
        Ok(())
    }

    fn missing(&mut self, field: &Field, depth: usize) -> Encoded {
        let expected = &self.types[field.of_type];
        let Some(default) = &field.default else {
            let is_nullable = match &expected.kind {
                Kind::Union(union) => union.position("null", self.types).is_some(),
                kind => matches!(kind, Kind::Null),
            };
            if is_nullable {
                return self.value(&Value::Null, field.of_type, depth);
            }
            let expected = expected.describe(self.types);
            return Err(RecordError::new(format!(
                "it is missing and has no default; add a value of the type {expected}"
            )));
        };
        // Parsing is slower than copying.
        self.spend(default.len() * 8)?;
        let (default, was_default) = (json::parse(default)?, std::mem::replace(&mut self.is_default, true));
        let result = self.value(&default, field.of_type, depth);
        self.is_default = was_default;
        result.map_err(|error| {
            if was_default {
                error
            } else {
                RecordError::new(format!("it is missing, and its default is invalid: {error}"))
            }
        })
    }

    fn union(&mut self, value: &Value, union: &Union, id: Id, depth: usize) -> Encoded {
        let types = self.types;
        let only_member =
            value.as_object().filter(|it| it.len() == 1 && !self.is_default).and_then(|it| it.iter().next());
        let mut best_error = None;
        if let Some((name, inner)) = only_member
            && let Some(position) = union.position(name, types)
        {
            // After a failure it may still be a map or a record with this key.
            let Err(error) = self.branch(inner, union, position, depth) else { return Ok(()) };
            best_error = Some(error);
        }

        self.spend(union.branches.len() * 8)?;
        let mut candidates: Vec<(u8, usize)> = Vec::new();
        for (position, &branch) in union.branches.iter().enumerate() {
            // A default belongs to the first branch that fits.
            let rank =
                rank(&types[branch], value).map(|rank| if self.is_default && rank < LAST_RANK { 0 } else { rank });
            candidates.extend(rank.map(|rank| (rank, position)));
        }
        let mut errors = Vec::new();
        for rank in 0..=LAST_RANK {
            let of_rank = Vec::from_iter(candidates.iter().filter(|it| it.0 == rank).map(|it| it.1));
            let is_written = if rank == 0 && value.as_object().is_some() && of_rank.len() > 1 && !self.is_default {
                self.only_record(value, union, of_rank, depth, &mut errors)?
            } else {
                self.first_branch(value, union, &of_rank, depth, &mut errors)?
            };
            if is_written {
                return Ok(());
            }
            // If only one branch usually takes such a value, its error is the one that helps.
            if rank + 1 == LAST_RANK && errors.len() == 1 {
                best_error = best_error.or(errors.pop());
            }
        }
        Err(best_error.unwrap_or_else(|| match errors.pop() {
            Some(error) if errors.is_empty() => error,
            Some(_) => {
                let branches = types[id].describe(types);
                refused(value, &format!("fits no branch of {branches}; to learn why, write {{\"branch\": value}}"))
            }
            None => self.mismatch(value, &types[id]),
        }))
    }

    /// Writes the first of these branches that fits, and returns whether one does. `errors` keeps the first and the last failure.
    fn first_branch(
        &mut self,
        value: &Value,
        union: &Union,
        positions: &[usize],
        depth: usize,
        errors: &mut Vec<RecordError>,
    ) -> Result<bool, RecordError> {
        for &position in positions {
            let Err(error) = self.branch(value, union, position, depth) else { return Ok(true) };
            self.spend(0)?;
            errors.truncate(1);
            errors.push(error);
        }
        Ok(false)
    }

    /// Like [`Self::first_branch`], for records. Those that need defaults count only if the value has the fields of no record.
    /// It fails if several fit.
    fn only_record(
        &mut self,
        value: &Value,
        union: &Union,
        positions: Vec<usize>,
        depth: usize,
        errors: &mut Vec<RecordError>,
    ) -> Result<bool, RecordError> {
        let (types, start, members) = (self.types, self.out.len(), value.as_object().map_or(0, Object::len));
        let of = |position: usize| &types[union.branches[position]];
        let is_spelled = |at: &usize| {
            matches!(&of(*at).kind, Kind::Record(Record { fields, .. })
                if fields.len() == members && fields.iter().all(|field| value.get(&field.name).is_some()))
        };
        self.spend(positions.len() * members)?;
        let (spelled, others): (Vec<_>, Vec<_>) = positions.into_iter().partition(is_spelled);
        let (mut fitting, mut written) = (Vec::new(), Vec::new());
        for position in if spelled.is_empty() { others } else { spelled } {
            if self.first_branch(value, union, &[position], depth, errors)? {
                fitting.push(of(position).name());
                written = self.out.split_off(start);
            }
        }
        if let [first, _, ..] = fitting[..] {
            let (all, first) = (listed(fitting.into_iter()), excerpt(first));
            return Err(refused(value, &format!("fits the records {all}; name one, as in {{\"{first}\": value}}")));
        }
        self.out.extend(written);
        Ok(!fitting.is_empty())
    }

    /// Writes a branch of a union, or nothing.
    fn branch(&mut self, value: &Value, union: &Union, position: usize, depth: usize) -> Encoded {
        let start = self.out.len();
        write_long(&mut self.out, position as i64);
        self.value(value, union.branches[position], depth).inspect_err(|_| self.out.truncate(start))
    }

    fn integer(&self, value: &Value, expected: &Type) -> Result<i64, RecordError> {
        let is_long = matches!(expected.kind, Kind::Long);
        let integer = match (value, expected.logical) {
            (Value::Number(number), _) if number.decimal().is_whole() => number.decimal().as_i128(),
            (Value::String(text), _) if is_long && text.parse::<i128>().is_ok() => text.parse().ok(),
            (Value::String(text), Some(Logical::Time(time))) => {
                let other = || {
                    refused(value, &format!("is not valid here; write it like \"{}\", or as a number", time.example()))
                };
                Some(time.value(text).ok_or_else(other)?.into())
            }
            _ => return Err(self.mismatch(value, expected)),
        };
        let (least, most) = if is_long { (i64::MIN, i64::MAX) } else { (i32::MIN.into(), i32::MAX.into()) };
        (integer.and_then(|integer| i64::try_from(integer).ok()).filter(|integer| (least..=most).contains(integer)))
            .ok_or_else(|| {
                refused(value, &format!("is out of range; {} is from {least} to {most}", expected.kind.name()))
            })
    }

    fn floating(&mut self, value: &Value, expected: &Type) -> Encoded {
        let text = match value {
            Value::Number(number) => number.as_str(),
            Value::String(word) if matches!(&**word, "NaN" | "Infinity" | "-Infinity") => word,
            _ => return Err(self.mismatch(value, expected)),
        };
        let is_finite = if matches!(expected.kind, Kind::Float) {
            let number = text.parse().unwrap_or(f32::NAN);
            self.out.extend(number.to_le_bytes());
            number.is_finite()
        } else {
            let number = text.parse().unwrap_or(f64::NAN);
            self.out.extend(number.to_le_bytes());
            number.is_finite()
        };
        if !is_finite && value.as_number().is_some() {
            return Err(refused(value, &format!("is out of range for a {}", expected.kind.name())));
        }
        Ok(())
    }

    fn bytes_or_fixed(&mut self, value: &Value, expected: &Type) -> Encoded {
        let bytes = self.bytes(value, expected)?;
        match expected.kind {
            Kind::Fixed(size) if bytes.len() == size => self.out.extend(bytes),
            Kind::Fixed(size) => {
                let or_uuid = if matches!(expected.logical, Some(Logical::Uuid)) { ", or a UUID" } else { "" };
                let (length, expected) = (bytes.len(), expected.describe(self.types));
                return Err(refused(value, &format!("has the length {length}, but {expected} takes {size}{or_uuid}")));
            }
            _ => self.with_length(&bytes),
        }
        Ok(())
    }

    fn bytes(&mut self, value: &Value, expected: &Type) -> Result<Vec<u8>, RecordError> {
        let size = if let Kind::Fixed(size) = expected.kind { Some(size) } else { None };
        let text = match (value, expected.logical) {
            (Value::Number(number), Some(Logical::Decimal(decimal))) => {
                return self.decimal(number.as_str(), decimal, size);
            }
            (Value::String(text), _) => text,
            _ => return Err(self.mismatch(value, expected)),
        };
        match expected.logical {
            Some(Logical::Decimal(decimal)) if !self.is_default && !self.is_avro_json => {
                let cause = "is no decimal; write it like 12.50. If it holds bytes, as in Avro's own JSON, use `chronik \
                             produce --avro-json`, or the HTTP format avro";
                let number = quoted_number(text).ok_or_else(|| refused(value, cause))?;
                return self.decimal(number.as_str(), decimal, size);
            }
            Some(Logical::Uuid) => {
                if let Ok(uuid) = text.parse::<Guid>() {
                    return Ok(uuid.as_bytes().to_vec());
                }
            }
            _ => {}
        }
        let bytes: Option<Vec<u8>> = text.chars().map(|char| u8::try_from(char).ok()).collect();
        let bytes = bytes.ok_or_else(|| {
            refused(value, "does not stand for bytes; write each byte as a character from \\u0000 to \\u00FF")
        })?;
        if let (Some(Logical::Decimal(decimal)), false) = (expected.logical, self.is_default) {
            self.spend(bytes.len() * bytes.len().min(AVRO_DECIMAL_DIGITS_MAX))?;
            if decimal.text(&bytes).is_none_or(|number| decimal.bytes(&number).is_err()) {
                let cause =
                    "stands for bytes, and they are no decimal of this precision; write a number without quotes";
                return Err(refused(value, cause));
            }
        }
        Ok(bytes)
    }

    fn decimal(&mut self, number: &str, decimal: Decimal, size: Option<usize>) -> Result<Vec<u8>, RecordError> {
        let bytes = decimal.bytes(number).map_err(|cause| RecordError::new(format!("{} {cause}", excerpt(number))))?;
        let padding = size.unwrap_or(0).saturating_sub(bytes.len());
        self.spend(padding + bytes.len() * bytes.len())?;
        Ok([vec![if bytes[0] >= 0x80 { 0xff } else { 0 }; padding], bytes].concat())
    }

    /// Begins the only block of an array or a map. An empty one has no block.
    fn count(&mut self, count: usize) {
        if count > 0 {
            write_long(&mut self.out, count as i64);
        }
    }

    fn with_length(&mut self, bytes: &[u8]) {
        write_long(&mut self.out, bytes.len() as i64);
        self.out.extend_from_slice(bytes);
    }

    /// Counts a step that handles so many bytes. `record` replaces the error.
    fn spend(&mut self, bytes: usize) -> Encoded {
        let left = self.steps_left.filter(|_| self.out.len() + bytes <= DECODED_BYTES_MAX);
        self.steps_left = left.and_then(|left| left.checked_sub(1 + bytes / STEP_BYTES));
        self.steps_left.map(drop).ok_or_else(|| RecordError::new(""))
    }

    fn mismatch(&self, value: &Value, expected: &Type) -> RecordError {
        refused(value, &format!("is not a value of the type {}", expected.describe(self.types)))
    }
}

/// The rank of a type that takes the value only in an unusual form, such as a `long` in quotes.
const LAST_RANK: u8 = 3;

/// When a branch is tried for a value without a name, if at all. Types that keep the value as it is written come first.
fn rank(branch: &Type, value: &Value) -> Option<u8> {
    let shape = Shape::of(value);
    let is_scalar = |shape| matches!(shape, Shape::Number | Shape::String);
    match branch.kind {
        Kind::String | Kind::Enum(_) if shape != Shape::String => None,
        Kind::Int | Kind::Bytes | Kind::Fixed(_) if shape != branch.shape() && branch.logical.is_none() => None,
        _ if shape != branch.shape() => (is_scalar(shape) && is_scalar(branch.shape())).then_some(LAST_RANK),
        Kind::Int | Kind::Long if value.as_number().is_some_and(|number| !number.is_integer()) => Some(LAST_RANK),
        Kind::Float => Some(2),
        Kind::Double | Kind::Bytes | Kind::Fixed(_) | Kind::Map(_) => Some(1),
        _ => Some(0),
    }
}

fn refused(value: &Value, cause: &str) -> RecordError {
    RecordError::new(match value {
        Value::Array(_) | Value::Object(_) => format!("{} {cause}", value.kind()),
        Value::String(text) => format!("\"{}\" {cause}", excerpt(text)),
        _ => format!("{} {cause}", excerpt(&value.to_string())),
    })
}
