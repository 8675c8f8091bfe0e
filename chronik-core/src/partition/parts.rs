//! The format of a checkpoint that is too large for the small values of a log.
//!
//! Its bytes are split into parts, and each part is one run of a *checkpoint log*. The content decides where a part ends, so a
//! change of a few producers changes a few parts, and the others are used again. A further run lists the offsets of the parts. The
//! partition's own log stores a [`Head`], which names that list.

use crate::crc32c::crc32c;
use crate::ids::{LogId, Offset};
use bytes::{Buf, BufMut, Bytes};
use std::collections::BTreeMap;

/// The value with the [`Head`].
pub const META_KEY: &str = "partition.parts";
const FORMAT: u8 = 1;
/// A part ends after at least the minimum where the highest bits of a rolling hash are zero: after 6 KiB on average.
const PART_BYTES_MIN: usize = 2 << 10;
const PART_BYTES_MAX: usize = 32 << 10;
const ZERO_BITS: u32 = 12;

/// The checkpoint log of a partition, and the reverse: −1 for partition 0.
pub fn counterpart(log: LogId) -> LogId {
    LogId { partition: !log.partition, ..log }
}

pub fn is_checkpoint_log(log: LogId) -> bool {
    log.partition < 0
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Head {
    pub list: Offset,
    /// CRC-32C of the whole checkpoint. It shows whether the checkpoint log is the one that the head was written for.
    pub crc: u32,
}

impl Head {
    pub fn encode(&self) -> Bytes {
        [&[FORMAT][..], &self.list.0.to_be_bytes(), &self.crc.to_be_bytes()].concat().into()
    }

    pub fn decode(mut bytes: &[u8]) -> Option<Self> {
        bytes.try_get_u8().ok().filter(|format| *format == FORMAT)?;
        Some(Self { list: Offset(bytes.try_get_i64().ok()?), crc: bytes.try_get_u32().ok()? })
    }
}

pub fn decode_list(list: &[u8]) -> Vec<Offset> {
    list.as_chunks().0.iter().map(|bytes| Offset(i64::from_be_bytes(*bytes))).collect()
}

/// What to append for a checkpoint.
pub struct Update {
    /// Each has one offset.
    pub runs: Vec<Bytes>,
    pub head: Head,
    /// Earlier runs can be deleted when the head is durable.
    pub start: Offset,
}

/// `stored` are the parts that may be used again, and `end` is the end of their log.
pub fn update(mut checkpoint: Bytes, stored: Vec<(Bytes, Offset)>, end: Offset) -> Update {
    let (stored, crc) = (BTreeMap::from_iter(stored), crc32c(&checkpoint));
    let (mut runs, mut list, mut start) = (Vec::new(), Vec::new(), end);
    while !checkpoint.is_empty() {
        let part = checkpoint.split_to(first_part_bytes(&checkpoint));
        let offset = stored.get(&part).copied().unwrap_or_else(|| {
            runs.push(part);
            Offset(end.0 + runs.len() as i64 - 1)
        });
        list.put_i64(offset.0);
        start = start.min(offset);
    }
    let head = Head { list: Offset(end.0 + runs.len() as i64), crc };
    runs.push(list.into());
    Update { runs, head, start }
}

/// The hash depends on the last 64 bytes. Readers do not depend on this function.
fn first_part_bytes(bytes: &[u8]) -> usize {
    let (most, mut hash) = (bytes.len().min(PART_BYTES_MAX), 0u64);
    let ends_after = |at: &usize| {
        let spread = (u64::from(bytes[*at]) + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        hash = (hash << 1).wrapping_add(spread ^ spread.rotate_left(29));
        *at >= PART_BYTES_MIN && hash.leading_zeros() >= ZERO_BITS
    };
    (PART_BYTES_MIN - 64..most).find(ends_after).map_or(most, |at| at + 1)
}
