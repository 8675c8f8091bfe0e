//! Format of a run in a segment file: a header of 64 bytes, and the unchanged bytes of the run as its payload.
//!
//! ```text
//!  0 magic        4 header checksum   8 payload bytes   12 payload checksum
//! 16 base        24 next offset      32 previous end    40 durable end
//! 48 max timestamp                   56 epoch           60 payload distance (3 bytes)   63 slots after
//! ```
//!
//! With the magic `cRn1`, the payload follows the header, and the last four bytes are zero. A header with `cRn2` is in the
//! table of an extent ([`crate::extent`]).
//!
//! All numbers are little-endian. There are two CRC-32C checksums, so that a scan of the headers need not read payloads
//! and can still verify every step. The header checksum covers the payload checksum. Its initial value is a *salt* that
//! is computed from the log and the segment, so that a frame from another file is not accepted. A header of zeros has
//! no magic number: zeros mark the end of the data.
//!
//! **Two fields are used for recovery.** *Previous end* links the frames: a missing frame or file is detected even
//! though offsets may have gaps. *Durable end* is the offset that the log had reported as durable when the frame was
//! written. An invalid frame is damage if a later valid frame has a durable end after it. Any other invalid data at the
//! end is a torn tail.

use crate::extent::{Span, TABLE_BYTES, TABLE_RUN_BYTES_MAX, TABLE_SLOTS};
use chronik_base::crc32c;
use chronik_base::ids::{LeaderEpoch, LogId, Offset};
use chronik_base::time::Timestamp;

pub const HEADER_BYTES: usize = 64;

const MAGIC: [u8; 4] = *b"cRn1";
const MAGIC_IN_TABLE: [u8; 4] = *b"cRn2";

const DISTANCE_BITS: u32 = 24;
const _: () = assert!(TABLE_BYTES as u32 + TABLE_SLOTS as u32 * TABLE_RUN_BYTES_MAX < 1 << DISTANCE_BITS);

/// Start of the bytes that the header checksum covers, which follow it.
const CHECKED_FROM: usize = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FrameHeader {
    pub payload_bytes: u32,
    pub payload_crc: u32,
    pub base: Offset,
    pub next_offset: Offset,
    /// End of the log before this run.
    pub previous_end: Offset,
    /// Durable end of the log when the frame was written.
    pub durable_end: Offset,
    pub max_timestamp: Timestamp,
    pub epoch: LeaderEpoch,
    /// From the beginning of the header to the beginning of the payload.
    pub payload_distance: u32,
    /// See [`Span::slots_after`].
    pub slots_after: u8,
}

impl FrameHeader {
    /// Where the parts of the frame are if the header is at `position`.
    pub fn span(&self, position: u64) -> Span {
        let payload = position + u64::from(self.payload_distance);
        Span { header: position, payload, payload_bytes: self.payload_bytes, slots_after: self.slots_after }
    }

    pub fn encode(&self, salt: u32) -> [u8; HEADER_BYTES] {
        let mut bytes = [0; HEADER_BYTES];
        let mut put = |at: usize, field: &[u8]| bytes[at..at + field.len()].copy_from_slice(field);
        if self.payload_distance == HEADER_BYTES as u32 {
            put(0, &MAGIC);
        } else {
            put(0, &MAGIC_IN_TABLE);
            put(60, &(self.payload_distance | u32::from(self.slots_after) << DISTANCE_BITS).to_le_bytes());
        }
        put(8, &self.payload_bytes.to_le_bytes());
        put(12, &self.payload_crc.to_le_bytes());
        put(16, &self.base.0.to_le_bytes());
        put(24, &self.next_offset.0.to_le_bytes());
        put(32, &self.previous_end.0.to_le_bytes());
        put(40, &self.durable_end.0.to_le_bytes());
        put(48, &self.max_timestamp.0.to_le_bytes());
        put(56, &self.epoch.0.to_le_bytes());
        let crc = crc32c::crc32c_append(salt, &bytes[CHECKED_FROM..]);
        bytes[4..8].copy_from_slice(&crc.to_le_bytes());
        bytes
    }

    /// The header at the beginning of `bytes`, if it is valid.
    pub fn decode(bytes: &[u8], salt: u32) -> Option<Self> {
        let bytes = bytes.first_chunk::<HEADER_BYTES>()?;
        let (payload_distance, slots_after) = match *bytes.first_chunk()? {
            MAGIC if u32_at(bytes, 60) == 0 => (HEADER_BYTES as u32, 0),
            MAGIC_IN_TABLE => (u32_at(bytes, 60) & ((1 << DISTANCE_BITS) - 1), bytes[63]),
            _ => return None,
        };
        let follows_table = payload_distance as usize >= HEADER_BYTES * (usize::from(slots_after) + 1);
        if slots_after >= TABLE_SLOTS
            || !follows_table
            || crc32c::crc32c_append(salt, &bytes[CHECKED_FROM..]) != u32_at(bytes, 4)
        {
            return None;
        }
        let header = Self {
            payload_bytes: u32_at(bytes, 8),
            payload_crc: u32_at(bytes, 12),
            base: Offset(i64_at(bytes, 16)),
            next_offset: Offset(i64_at(bytes, 24)),
            previous_end: Offset(i64_at(bytes, 32)),
            durable_end: Offset(i64_at(bytes, 40)),
            max_timestamp: Timestamp(i64_at(bytes, 48)),
            epoch: LeaderEpoch(u32_at(bytes, 56).cast_signed()),
            payload_distance,
            slots_after,
        };
        (header.previous_end <= header.base && header.base < header.next_offset).then_some(header)
    }

    /// The checksum of the header, which covers the payload checksum and so identifies the whole frame.
    pub fn crc(bytes: &[u8; HEADER_BYTES]) -> u32 {
        u32_at(bytes, 4)
    }
}

/// Next position in `bytes`, from `from` on, where a header may begin.
pub fn find_magic(bytes: &[u8], from: usize) -> Option<usize> {
    let window = bytes.get(from..)?;
    window.windows(MAGIC.len()).position(|four| four == MAGIC || four == MAGIC_IN_TABLE).map(|at| from + at)
}

/// Initial value of the header checksums of a segment's frames.
pub fn salt(log: LogId, segment_base: Offset) -> u32 {
    let mut crc = crc32c::crc32c(&log.topic.0);
    crc = crc32c::crc32c_append(crc, &log.partition.to_le_bytes());
    crc32c::crc32c_append(crc, &segment_base.0.to_le_bytes())
}

/// Reads a little-endian field. The caller ensures that it lies inside `bytes`.
pub fn u32_at(bytes: &[u8], at: usize) -> u32 {
    bytes[at..].first_chunk().map_or(0, |field| u32::from_le_bytes(*field))
}

pub fn i64_at(bytes: &[u8], at: usize) -> i64 {
    bytes[at..].first_chunk().map_or(0, |field| i64::from_le_bytes(*field))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header(payload_distance: u32, slots_after: u8) -> FrameHeader {
        FrameHeader {
            payload_bytes: 5,
            payload_crc: 6,
            base: Offset(10),
            next_offset: Offset(12),
            previous_end: Offset(9),
            durable_end: Offset(4),
            max_timestamp: Timestamp(77),
            epoch: LeaderEpoch(3),
            payload_distance,
            slots_after,
        }
    }

    #[test]
    fn a_header_round_trips_and_any_flipped_bit_is_detected() {
        for header in [header(64, 0), header(4096, 63), header(8 << 20, 0)] {
            let bytes = header.encode(1);
            assert_eq!(FrameHeader::decode(&bytes, 1), Some(header));
            assert_eq!(FrameHeader::decode(&bytes, 2), None, "from another file");
            assert_eq!(FrameHeader::decode(&[0; HEADER_BYTES], 1), None, "zeros must mark the end");
            for bit in 0..HEADER_BYTES * 8 {
                let mut damaged = bytes;
                damaged[bit / 8] ^= 1 << (bit % 8);
                assert_eq!(FrameHeader::decode(&damaged, 1), None, "bit {bit}");
            }
        }
    }

    #[test]
    fn a_payload_inside_its_table_is_rejected() {
        for header in [header(0, 0), header(127, 1), header(1 << 20, TABLE_SLOTS)] {
            assert_eq!(FrameHeader::decode(&header.encode(1), 1), None, "{header:?}");
        }
    }
}
