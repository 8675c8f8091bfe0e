//! Checks a record to its last byte. This runs for each record that a validating topic receives, and allocates nothing for a
//! valid one.
//!
//! The time depends only on the record's size: values that take no bytes, such as `null`, are counted without visiting them.
//! Logical types are not checked, since Avro's readers may ignore them.

use super::Schema;
use super::binary::{Input, Read, fault};
use super::types::{Id, Kind, Type};
use crate::RecordError;
use crate::limits::{RECORD_DEPTH_MAX, RECORD_ITEMS_MAX};

/// The types of a schema, reduced to what a check needs.
pub struct Plan {
    root: Step,
    /// The fields of all records, the branches of all unions, and the inner types of all arrays and maps.
    parts: Box<[Step]>,
    /// For each part of a record: the record's type, and the position of the field.
    origins: Box<[(u32, u32)]>,
}

/// `at` and `count` select from the plan's parts.
#[derive(Clone, Copy)]
enum Step {
    /// A null whose position in a union has taken a byte.
    Nothing,
    Empty(Empty),
    Boolean,
    Int,
    Long,
    Skip(u32),
    Bytes,
    String,
    Enum {
        symbols: u32,
    },
    Array {
        at: u32,
    },
    Map {
        at: u32,
    },
    Union {
        at: u32,
        count: u32,
    },
    Record {
        at: u32,
        count: u32,
    },
}

/// Values that take no bytes: nulls, fixed types of size 0, and records of such.
#[derive(Clone, Copy, Default)]
struct Empty {
    values: u32,
    depth: u32,
}

impl Empty {
    fn beside(self, other: Self) -> Self {
        Self { values: self.values.saturating_add(other.values), depth: self.depth.max(other.depth) }
    }

    /// Finds the empty types, from the inside out. A record that is left after the last round fails by its depth.
    fn find(types: &[Type]) -> Vec<Option<Self>> {
        let is_empty = |it: &Type| matches!(it.kind, Kind::Null | Kind::Fixed(0));
        let mut found: Vec<_> = types.iter().map(|it| is_empty(it).then_some(Self { values: 1, depth: 0 })).collect();
        for _ in 0..RECORD_DEPTH_MAX {
            let mut has_grown = false;
            for (id, candidate) in types.iter().enumerate() {
                if let (None, Kind::Record(record)) = (found[id], &candidate.kind) {
                    let mut fields = record.fields.iter();
                    let inside = fields.try_fold(Self::default(), |sum, field| Some(sum.beside(found[field.of_type]?)));
                    found[id] = inside.map(|it| Self { values: it.values.saturating_add(1), depth: it.depth + 1 });
                    has_grown |= inside.is_some();
                }
            }
            if !has_grown {
                break;
            }
        }
        found
    }
}

impl Plan {
    pub fn new(types: &[Type], root: Id) -> Self {
        /// A part before the steps of all types are known.
        enum Part {
            Of(Id),
            Is(Step),
        }
        let empty = Empty::find(types);
        let (mut steps, mut parts, mut origins) = (Vec::with_capacity(types.len()), Vec::new(), Vec::new());
        for (id, planned) in types.iter().enumerate() {
            let at = parts.len() as u32;
            let mut add = |part, position: usize| {
                parts.push(part);
                origins.push((id as u32, position as u32));
            };
            steps.push(match (&planned.kind, empty[id]) {
                (_, Some(empty)) => Step::Empty(empty),
                (Kind::Null, _) => Step::Nothing,
                (Kind::Boolean, _) => Step::Boolean,
                (Kind::Int, _) => Step::Int,
                (Kind::Long, _) => Step::Long,
                (Kind::Float, _) => Step::Skip(4),
                (Kind::Double, _) => Step::Skip(8),
                (Kind::Fixed(size), _) => Step::Skip(*size as u32),
                (Kind::Bytes, _) => Step::Bytes,
                (Kind::String, _) => Step::String,
                (Kind::Enum(symbols), _) => Step::Enum { symbols: symbols.symbols.len() as u32 },
                (Kind::Array(inner), _) => {
                    add(Part::Of(*inner), 0);
                    Step::Array { at }
                }
                (Kind::Map(inner), _) => {
                    add(Part::Of(*inner), 0);
                    Step::Map { at }
                }
                (Kind::Union(union), _) => {
                    for &branch in &union.branches {
                        let is_null = matches!(types[branch].kind, Kind::Null);
                        add(if is_null { Part::Is(Step::Nothing) } else { Part::Of(branch) }, 0);
                    }
                    Step::Union { at, count: union.branches.len() as u32 }
                }
                (Kind::Record(record), _) => {
                    // All empty fields are one part, with the name of the first.
                    let mut joined: Option<(Empty, usize)> = None;
                    for (position, field) in record.fields.iter().enumerate() {
                        match (empty[field.of_type], &mut joined) {
                            (None, _) => add(Part::Of(field.of_type), position),
                            (Some(empty), None) => joined = Some((empty, position)),
                            (Some(empty), Some((sum, _))) => *sum = sum.beside(empty),
                        }
                    }
                    if let Some((sum, position)) = joined {
                        add(Part::Is(Step::Empty(sum)), position);
                    }
                    Step::Record { at, count: parts.len() as u32 - at }
                }
            });
        }
        let step = |part| match part {
            Part::Of(id) => steps[id],
            Part::Is(step) => step,
        };
        Self { root: steps[root], parts: parts.into_iter().map(step).collect(), origins: origins.into() }
    }

    pub fn memory_bytes(&self) -> usize {
        size_of_val(&*self.parts) + size_of_val(&*self.origins)
    }
}

pub fn record(schema: &Schema, payload: &[u8]) -> Read<()> {
    let mut walk = Walk { schema, parts: &schema.plan.parts, input: Input::new(payload), empty_values: 0 };
    walk.value(schema.plan.root, 0)?;
    match walk.input.left() {
        0 => Ok(()),
        left => fault(format_args!(
            "the value ends after {} of the record's {} bytes; it may have been written with another schema",
            payload.len() - left,
            payload.len()
        )),
    }
}

#[cold]
pub fn too_deep() -> RecordError {
    RecordError::new(format!("records, arrays and maps are nested more than {RECORD_DEPTH_MAX} levels deep"))
}

struct Walk<'a> {
    schema: &'a Schema,
    parts: &'a [Step],
    input: Input<'a>,
    empty_values: u64,
}

impl Walk<'_> {
    #[inline(always)]
    fn value(&mut self, mut step: Step, depth: usize) -> Read<()> {
        if let Step::Union { at, count } = step {
            step = self.parts[at as usize + self.input.branch(count as usize)?];
        }
        match step {
            // No branch of a union is a union.
            Step::Nothing | Step::Union { .. } => Ok(()),
            Step::Empty(empty) => self.count(empty, 1, depth),
            Step::Boolean => self.input.boolean().map(drop),
            Step::Int => self.input.int().map(drop),
            Step::Long => self.input.long().map(drop),
            Step::Skip(length) => self.input.take(length as usize).map(drop),
            Step::Bytes => self.input.bytes().map(drop),
            Step::String => self.input.string().map(drop),
            Step::Enum { symbols } => self.input.symbol(symbols as usize).map(drop),
            _ if depth >= RECORD_DEPTH_MAX => Err(Box::new(too_deep())),
            Step::Array { at } => self.blocks(self.parts[at as usize], false, depth + 1),
            Step::Map { at } => self.blocks(self.parts[at as usize], true, depth + 1),
            Step::Record { at, count } => self.fields(at as usize, count as usize, depth + 1),
        }
    }

    fn fields(&mut self, at: usize, count: usize, depth: usize) -> Read<()> {
        for (offset, &step) in self.parts[at..at + count].iter().enumerate() {
            if let Err(error) = self.value(step, depth) {
                return self.in_field(*error, at + offset);
            }
        }
        Ok(())
    }

    fn blocks(&mut self, step: Step, has_keys: bool, depth: usize) -> Read<()> {
        let mut position = 0;
        loop {
            let block = self.input.block()?;
            match step {
                _ if block.count == 0 => return Ok(()),
                Step::Empty(empty) if !has_keys => self.count(empty, block.count, depth)?,
                // Each item takes a byte at least, so the record's end stops a wrong count.
                _ => {
                    for _ in 0..block.count {
                        let key = if has_keys { Some(self.input.string()?) } else { None };
                        if let Err(error) = self.value(step, depth) {
                            return in_item(*error, key, position);
                        }
                        position += 1;
                    }
                }
            }
            if block.left_after.is_some_and(|left| left != self.input.left()) {
                return fault(format_args!("a block of items does not have the size that it states"));
            }
        }
    }

    fn count(&mut self, empty: Empty, times: u64, depth: usize) -> Read<()> {
        self.empty_values = self.empty_values.saturating_add(times.saturating_mul(empty.values.into()));
        if self.empty_values > RECORD_ITEMS_MAX as u64 {
            return fault(format_args!(
                "the record has more than {RECORD_ITEMS_MAX} values that take no bytes, such as nulls"
            ));
        }
        if depth + empty.depth as usize > RECORD_DEPTH_MAX { Err(Box::new(too_deep())) } else { Ok(()) }
    }

    #[cold]
    fn in_field(&self, error: RecordError, part: usize) -> Read<()> {
        let (id, position) = self.schema.plan.origins[part];
        Err(Box::new(match &self.schema.types[id as usize].kind {
            Kind::Record(record) => error.in_field(&record.fields[position as usize].name),
            _ => error,
        }))
    }
}

#[cold]
fn in_item(error: RecordError, key: Option<&[u8]>, position: usize) -> Read<()> {
    Err(Box::new(match key {
        Some(key) => error.in_field(&String::from_utf8_lossy(key)),
        None => error.in_item(position),
    }))
}
