//! Where a reader continues. The client holds it, so that any node can answer its next request.
//!
//! ```text
//! "c" base64url( topic id [16], is_whole u8, start + 2, count, {partition, offset + 1, epoch + 1}… )
//! ```
//!
//! The numbers are varints. Clients store cursors, so later releases must read this form. Another form gets another letter.

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use chronik_client::EARLIEST;
use chronik_core::batch::{put_varint, unsigned_varint};
use chronik_core::ids::TopicId;
use std::collections::BTreeSet;
use std::fmt;
use std::io::{self, ErrorKind, Read};

/// No time begins with this letter.
pub(super) const PREFIX: char = 'c';
/// A cursor must fit into the head of a request. A partition takes up to 15 characters while its offsets are below 2⁴¹, and its
/// epochs below 2²⁰.
pub(super) const PARTITIONS_MAX: usize = 1_000;
pub(crate) const TEXT_BYTES_MAX: usize = PARTITIONS_MAX * 15 + 64;
pub(super) const NO_OFFSET: i64 = -1;
pub(super) const NO_EPOCH: i32 = -1;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Position {
    pub partition: i32,
    /// The next offset. [`NO_OFFSET`] if the partition had no leader when the reader began, and its start is not found yet.
    pub offset: i64,
    /// The leader epoch that has reached the offset. A log in which this epoch ends earlier has lost records. With [`NO_OFFSET`],
    /// it is the epoch in which the partition had no leader.
    pub epoch: i32,
}

impl Position {
    pub(crate) fn without_epoch(partition: i32, offset: i64) -> Self {
        Self { partition, offset, epoch: NO_EPOCH }
    }

    pub fn has_offset(&self) -> bool {
        self.offset != NO_OFFSET
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cursor {
    pub(super) topic: TopicId,
    /// The reader has chosen no partitions, so it also reads those that are added.
    pub(super) is_whole: bool,
    /// The timestamp of ListOffsets at which the reader began, for the positions without an offset.
    pub(super) start: i64,
    /// They are read in this order, and the one that has waited longest is first.
    pub(super) positions: Vec<Position>,
}

impl Cursor {
    /// The error is a message for users.
    pub fn parse(text: &str) -> Result<Self, String> {
        Self::decode(text)
            .ok_or_else(|| format!("'{text:.40}' is not a cursor. Send the whole cursor of the last answer"))
    }

    fn decode(text: &str) -> Option<Self> {
        let bytes = BASE64_URL_SAFE_NO_PAD.decode(text.strip_prefix(PREFIX)?).ok()?;
        let (topic, [is_whole @ (0 | 1), rest @ ..]) = bytes.split_first_chunk()? else { return None };
        let mut rest = rest;
        let mut number = || read_length(&mut rest).ok();
        let start = number()? + EARLIEST;
        let mut cursor = Self { topic: TopicId(*topic), is_whole: *is_whole == 1, start, positions: Vec::new() };
        let count = number().filter(|count| (1..=PARTITIONS_MAX as i64).contains(count))?;
        let mut seen = BTreeSet::new();
        for _ in 0..count {
            let partition = i32::try_from(number()?).ok()?;
            if !seen.insert(partition) || cursor.is_whole && i64::from(partition) >= count {
                return None;
            }
            let offset = number()? - 1;
            let epoch = i32::try_from(number()? - 1).ok()?;
            cursor.positions.push(Position { partition, offset, epoch });
        }
        rest.is_empty().then_some(cursor)
    }

    /// The index of a partition in `positions`.
    pub(super) fn index(&self, partition: i32) -> Option<usize> {
        self.positions.iter().position(|position| position.partition == partition)
    }

    /// A copy that continues at another position of one partition.
    pub(super) fn moved(&self, index: usize, offset: i64, epoch: i32) -> Self {
        let mut moved = self.clone();
        moved.positions[index] = Position { offset, epoch, ..self.positions[index] };
        moved
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut bytes = [&self.topic.0[..], &[self.is_whole.into()]].concat();
        put_varint(&mut bytes, self.start.saturating_sub(EARLIEST));
        put_varint(&mut bytes, self.positions.len() as i64);
        for Position { partition, offset, epoch } in &self.positions {
            put_varint(&mut bytes, (*partition).into());
            put_varint(&mut bytes, offset.saturating_add(1));
            put_varint(&mut bytes, i64::from(*epoch) + 1);
        }
        write!(f, "{PREFIX}{}", BASE64_URL_SAFE_NO_PAD.encode(bytes))
    }
}

/// Reads what [`put_varint`] writes. Refuses a negative number.
pub(super) fn read_length(input: &mut impl Read) -> io::Result<i64> {
    let mut byte = [0];
    match unsigned_varint(64, || input.read_exact(&mut byte).map(|()| byte[0]))? {
        Some(zigzag) if zigzag & 1 == 0 => Ok((zigzag >> 1) as i64),
        _ => Err(io::Error::new(ErrorKind::InvalidData, "a length is negative or too long")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_cursor_is_read_and_no_part_of_it_is() {
        const STORED: &str = "cBwcHBwcHBwcHBwcHBwcHBwEABALaBAwAAAA";
        let positions = vec![Position { partition: 1, offset: 300, epoch: 5 }, Position::without_epoch(0, NO_OFFSET)];
        let cursor = Cursor { topic: TopicId([7; 16]), is_whole: true, start: EARLIEST, positions };
        assert_eq!((cursor.to_string().as_str(), Cursor::parse(STORED)), (STORED, Ok(cursor.clone())));
        for length in 0..STORED.len() {
            assert!(Cursor::parse(&STORED[..length]).is_err(), "{length} characters");
        }
        for pairs in [vec![], vec![(0, 1), (0, 2)], vec![(0, -2)], vec![(-1, 0)], vec![(1, 0)]] {
            let positions =
                pairs.iter().map(|(partition, offset)| Position::without_epoch(*partition, *offset)).collect();
            assert!(Cursor::parse(&Cursor { positions, ..cursor.clone() }.to_string()).is_err(), "{pairs:?}");
        }
    }
}
