//! The path before a record, which says of which message of the file it is.
//!
//! It is a count and then the position of each message in the one around it, all as zigzag varints. A single 0 is the first
//! message. Python and Go count the entries of maps among the nested messages. Node.js does not, and Java does only if its
//! text declares them. The first way is tried first, and the second if the record does not fit.

use super::check::fits;
use super::types::Types;
use super::wire::{self, Reader, Writer};
use crate::RecordError;
use crate::limits::SCHEMA_DEPTH_MAX;

/// The record's message, and the bytes after the path.
#[inline]
pub fn split<'a>(types: &Types, payload: &'a [u8]) -> Result<(u32, &'a [u8]), RecordError> {
    match (payload, types.top.first()) {
        (_, None) => Err(no_message()),
        ([0, bytes @ ..], Some(first)) => Ok((*first, bytes)),
        _ => split_long(types, payload),
    }
}

pub fn no_message() -> RecordError {
    RecordError::new("the schema declares no message, so no record can have it")
}

fn split_long<'a>(types: &Types, payload: &'a [u8]) -> Result<(u32, &'a [u8]), RecordError> {
    let found = follow(types, payload, true);
    match (found, follow(types, payload, false)) {
        (Some((id, bytes)), Some((other, _)))
            if id != other && !fits(types, id, bytes, 1) && fits(types, other, bytes, 1) =>
        {
            Ok((other, bytes))
        }
        (found, other) => found.or(other).ok_or_else(|| {
            RecordError::new(
                "the bytes after the schema id do not begin with the path of one of the schema's messages; the producer must \
                 write it, which is the byte 0 for the first message",
            )
        }),
    }
}

fn follow<'a>(types: &Types, payload: &'a [u8], counts_entries: bool) -> Option<(u32, &'a [u8])> {
    let mut input = Reader(payload);
    let mut next = || usize::try_from(wire::from_zigzag(input.varint().ok()?)).ok();
    let (mut found, mut messages) = (None, &types.top);
    for _ in 0..next().filter(|count| *count <= SCHEMA_DEPTH_MAX)? {
        let is_entry = |id: &&u32| types.message(**id).is_entry;
        let position = next()?;
        let id = match counts_entries || found.is_none() {
            true => *messages.get(position).filter(|id| !is_entry(id))?,
            false => *messages.iter().filter(|id| !is_entry(id)).nth(position)?,
        };
        (found, messages) = (Some(id), &types.message(id).nested);
    }
    Some((found?, input.0))
}

/// Writes the path of a message of the schema's own file.
pub fn write(types: &Types, id: u32, out: &mut Writer) {
    let (mut positions, mut messages) = (Vec::new(), &types.top);
    // The ids are given out in the order of the text, so a nested message follows the one around it.
    while let Some(position) = messages.iter().rposition(|other| *other <= id) {
        positions.push(position as i64);
        if messages[position] == id {
            break;
        }
        messages = &types.message(messages[position]).nested;
    }
    if positions == [0] {
        positions.clear();
    }
    out.varint(wire::to_zigzag(positions.len() as i64));
    positions.into_iter().for_each(|position| out.varint(wire::to_zigzag(position)));
}
