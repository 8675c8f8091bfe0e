//! Index of a segment: one entry per block of runs, and the file that stores the entries.
//!
//! A block begins at the run of its entry and ends where the next entry begins. A log keeps only the entries in memory
//! that the latest index file does not cover. Readers load the other entries from the file when they need them.
//!
//! **An index file certifies durable data.** It is written only after the data that it covers is durable. So after a
//! crash, opening a log reads and checks only data that no index file covers. The index file contains the position and
//! checksum of the last frame that it covers, so that damage there is detected at once. The file itself need not be
//! durable: a missing or torn file is ignored, and an old one covers less. It is durably deleted before the data that
//! it covers is removed.

use crate::frame::{i64_at, u32_at};
use chronik_base::crc32c;
use chronik_base::ids::Offset;
use chronik_base::time::Timestamp;

/// Length of a block, unless a single extent is larger. A lookup reads half a block on average, with one system call. An
/// entry takes 32 bytes, so the index of a 1 GiB segment has 1 MiB, which is read only when a reader starts at a new
/// position in a sealed segment. Files with longer blocks, which earlier versions wrote, are read in the same way.
pub const BLOCK_BYTES: u64 = 32 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Base offset of the first run of the block.
    pub base: Offset,
    /// Greatest timestamp of the runs in the block.
    pub max_timestamp: Timestamp,
    /// Position of the block in the file.
    pub position: u64,
    /// Position of the run before the block. An index file that covers everything before the block needs it to identify
    /// its last frame.
    pub previous: u64,
}

/// Index of the last entry that begins at or before `offset`.
pub fn block_of(entries: &[Entry], offset: Offset) -> Option<usize> {
    entries.partition_point(|entry| entry.base <= offset).checked_sub(1)
}

/// Summary of the part of a segment that an index file covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Covered {
    /// Position of the first frame that is not covered. All frames before it are durable.
    pub bytes: u64,
    /// End of the log before the segment's first run.
    pub first_previous_end: Offset,
    pub max_timestamp: Timestamp,
    /// Position of the last covered frame.
    pub last_position: u64,
    /// Header checksum of the last covered frame.
    pub last_crc: u32,
}

const MAGIC: [u8; 4] = *b"cRi1";
const SUMMARY_BYTES: usize = 56;
const ENTRY_BYTES: usize = 32;

/// The largest size of an index file that covers so many bytes.
pub(crate) fn file_bytes(covered_bytes: u64) -> u64 {
    SUMMARY_BYTES as u64 + covered_bytes.div_ceil(BLOCK_BYTES) * ENTRY_BYTES as u64
}

pub fn encode(covered: &Covered, entries: &[Entry]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(SUMMARY_BYTES + entries.len() * ENTRY_BYTES);
    bytes.extend_from_slice(&MAGIC);
    bytes.extend_from_slice(&[0; 8]);
    bytes.extend_from_slice(&covered.last_crc.to_le_bytes());
    bytes.extend_from_slice(&covered.bytes.to_le_bytes());
    bytes.extend_from_slice(&covered.first_previous_end.0.to_le_bytes());
    bytes.extend_from_slice(&covered.max_timestamp.0.to_le_bytes());
    bytes.extend_from_slice(&covered.last_position.to_le_bytes());
    bytes.extend_from_slice(&(entries.len() as u64).to_le_bytes());
    for entry in entries {
        bytes.extend_from_slice(&entry.base.0.to_le_bytes());
        bytes.extend_from_slice(&entry.max_timestamp.0.to_le_bytes());
        bytes.extend_from_slice(&entry.position.to_le_bytes());
        bytes.extend_from_slice(&entry.previous.to_le_bytes());
    }
    // The summary has its own checksum, so that opening a log need not read the entries.
    let entries_crc = crc32c::crc32c(&bytes[SUMMARY_BYTES..]);
    bytes[8..12].copy_from_slice(&entries_crc.to_le_bytes());
    let summary_crc = crc32c::crc32c(&bytes[8..SUMMARY_BYTES]);
    bytes[4..8].copy_from_slice(&summary_crc.to_le_bytes());
    bytes
}

/// Length of the beginning of an index file that [`decode_summary`] needs.
pub const SUMMARY_READ_BYTES: usize = SUMMARY_BYTES;

pub fn decode_summary(bytes: &[u8]) -> Option<Covered> {
    let bytes = bytes.first_chunk::<SUMMARY_BYTES>()?;
    if bytes[..4] != MAGIC || crc32c::crc32c(&bytes[8..]) != u32_at(bytes, 4) {
        return None;
    }
    Some(Covered {
        last_crc: u32_at(bytes, 12),
        bytes: i64_at(bytes, 16).cast_unsigned(),
        first_previous_end: Offset(i64_at(bytes, 24)),
        max_timestamp: Timestamp(i64_at(bytes, 32)),
        last_position: i64_at(bytes, 40).cast_unsigned(),
    })
}

pub fn decode(bytes: &[u8]) -> Option<(Covered, Vec<Entry>)> {
    let covered = decode_summary(bytes)?;
    let entries = &bytes[SUMMARY_BYTES..];
    let count = i64_at(bytes, 48).cast_unsigned();
    if entries.len() as u64 != count.checked_mul(ENTRY_BYTES as u64)? || crc32c::crc32c(entries) != u32_at(bytes, 8) {
        return None;
    }
    let entry = |bytes: &[u8]| Entry {
        base: Offset(i64_at(bytes, 0)),
        max_timestamp: Timestamp(i64_at(bytes, 8)),
        position: i64_at(bytes, 16).cast_unsigned(),
        previous: i64_at(bytes, 24).cast_unsigned(),
    };
    let entries: Vec<Entry> = entries.as_chunks::<ENTRY_BYTES>().0.iter().map(|bytes| entry(bytes)).collect();
    is_sound(&covered, &entries).then_some((covered, entries))
}

/// Whether the blocks cover the whole part in ascending order. Otherwise readers would request ranges that end before
/// they begin.
fn is_sound(covered: &Covered, entries: &[Entry]) -> bool {
    let begins = entries.first().is_some_and(|first| first.position == 0);
    let follow = entries.windows(2).all(|two| two[0].position < two[1].position && two[0].base < two[1].base);
    begins && follow && entries.last().is_some_and(|last| last.position < covered.bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_index_with_unordered_blocks_is_rejected() {
        let covered = Covered {
            bytes: 400,
            first_previous_end: Offset(0),
            max_timestamp: Timestamp(9),
            last_position: 300,
            last_crc: 77,
        };
        let entry = |base: i64, position: u64| Entry {
            base: Offset(base),
            max_timestamp: Timestamp(9),
            position,
            previous: position.saturating_sub(1),
        };
        let is_read = |entries: &[Entry]| decode(&encode(&covered, entries)).is_some();
        assert!(is_read(&[entry(5, 0), entry(6, 100)]));
        assert!(!is_read(&[]), "an index without entries covers nothing");
        assert!(!is_read(&[entry(5, 10), entry(6, 100)]), "the first bytes must be covered");
        assert!(!is_read(&[entry(5, 0), entry(6, 300), entry(7, 100)]));
        assert!(!is_read(&[entry(5, 0), entry(5, 100)]));
        assert!(!is_read(&[entry(5, 0), entry(6, 400)]), "a block must begin inside the covered part");
    }

    #[test]
    fn an_index_file_round_trips_and_damage_is_detected() {
        let covered = Covered {
            bytes: 400,
            first_previous_end: Offset(3),
            max_timestamp: Timestamp(9),
            last_position: 300,
            last_crc: 77,
        };
        let entry = |at: u64| Entry {
            base: Offset(5 + at as i64),
            max_timestamp: Timestamp(9),
            position: at,
            previous: at.wrapping_sub(1),
        };
        let entries = vec![entry(0), entry(100)];
        let bytes = encode(&covered, &entries);
        assert_eq!(decode(&bytes), Some((covered, entries)));
        for at in 0..bytes.len() {
            assert_eq!(decode(&bytes[..at]), None, "cut at {at}");
            let mut damaged = bytes.clone();
            damaged[at] ^= 1;
            assert_eq!(decode(&damaged), None, "flipped at {at}");
        }
    }
}
