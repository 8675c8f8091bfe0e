//! Format of a journal file.
//!
//! ```text
//! batch:  0 magic      4 crc of what follows     8 generation     16 sequence     24 body bytes     28 zero
//!         32 the body: entries, one after the other; then zeros up to the next block
//! entry:  0 kind       1 topic     17 partition
//!         21 segment base     29 position     37 bytes     41 the bytes                        (Kind::Bytes only)
//! ```
//!
//! All numbers are little-endian. Each batch occupies whole blocks and is synced before the next one is written. So no
//! durable block is overwritten within a generation, and only the last batch can be torn. A file is reused from its
//! beginning with the next generation. Batches of an older generation that remain in the file have another generation
//! number, which ends the reading.

use crate::disk::{DIRECT_ALIGNMENT, prefer_huge_pages};
use crate::frame::{i64_at, u32_at};
use chronik_base::crc32c;
use chronik_base::ids::{LogId, Offset, TopicId};
use std::ops::Range;

/// Block size of the device and the page cache. Two batches never share a block.
pub const BLOCK_BYTES: u64 = 4096;

const _: () = assert!((BLOCK_BYTES as usize).is_multiple_of(DIRECT_ALIGNMENT));

/// Batches from this size on are built in huge pages, so that the device gets them in one piece.
const HUGE_PAGES_FROM_BYTES: usize = 64 << 10;
const HUGE_PAGE_BYTES: usize = 2 << 20;

pub const HEADER_BYTES: usize = 32;
const MAGIC: [u8; 4] = *b"cRj1";

/// Start of the bytes that the checksum covers, which follow it.
const CHECKED_FROM: usize = 8;

const KIND_BYTES: u8 = 1;
const KIND_VOID: u8 = 2;

/// Length of an entry without its data.
pub const ENTRY_BYTES: usize = 41;
const VOID_BYTES: usize = 21;

/// One entry of the journal.
pub enum Entry {
    /// Contents of a segment file at a position. `data` is their range in the batch.
    Bytes { log: LogId, segment: Offset, position: u64, data: Range<usize> },
    /// Invalidates the earlier entries of this log.
    Void { log: LogId },
}

/// A batch that is being built.
pub struct Draft {
    buffer: Vec<u8>,
    /// Where the batch begins in the buffer. A direct write needs an address that is a multiple of the block size.
    start: usize,
    /// The bytes from `start` on that the buffer can take.
    room: usize,
}

impl Draft {
    /// Removes all entries, and makes room for entries of this many bytes. More would move the batch to any address.
    pub fn clear(&mut self, entries_bytes: usize) {
        let bytes = (HEADER_BYTES + entries_bytes).next_multiple_of(BLOCK_BYTES as usize);
        if self.room < bytes {
            let alignment = if bytes < HUGE_PAGES_FROM_BYTES { BLOCK_BYTES as usize } else { HUGE_PAGE_BYTES };
            self.room = bytes.next_multiple_of(alignment);
            self.buffer = vec![0; alignment + self.room];
            self.start = self.buffer.as_ptr().addr().wrapping_neg() % alignment;
            prefer_huge_pages(&mut self.buffer[self.start..][..self.room]);
        }
        self.buffer.truncate(self.start);
        self.buffer.resize(self.start + HEADER_BYTES, 0);
    }

    pub fn new() -> Self {
        let mut draft = Self { buffer: Vec::new(), start: 0, room: 0 };
        draft.clear(0);
        draft
    }

    pub fn is_empty(&self) -> bool {
        self.buffer.len() == self.start + HEADER_BYTES
    }

    /// Length of the batch in the file if an entry of `more` bytes is added.
    pub fn file_bytes(&self, more: usize) -> u64 {
        (self.buffer.len() - self.start + more).next_multiple_of(BLOCK_BYTES as usize) as u64
    }

    /// Adds an entry for each range. `fill` writes the data at a position into the given buffer. If `fill` fails, the batch is
    /// unchanged.
    pub fn push_bytes<E>(
        &mut self,
        log: LogId,
        segment: Offset,
        ranges: impl IntoIterator<Item = Range<u64>>,
        mut fill: impl FnMut(u64, &mut [u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let before = self.buffer.len();
        let filled = ranges.into_iter().try_for_each(|range| {
            // The caller limits parts to far less than `u32::MAX`.
            let bytes = (range.end - range.start) as u32;
            self.push_log(KIND_BYTES, log);
            self.buffer.extend_from_slice(&segment.0.to_le_bytes());
            self.buffer.extend_from_slice(&range.start.to_le_bytes());
            self.buffer.extend_from_slice(&bytes.to_le_bytes());
            let from = self.buffer.len();
            self.buffer.resize(from + bytes as usize, 0);
            fill(range.start, &mut self.buffer[from..])
        });
        if filled.is_err() {
            self.buffer.truncate(before);
        }
        filled
    }

    pub fn push_void(&mut self, log: LogId) {
        self.push_log(KIND_VOID, log);
    }

    fn push_log(&mut self, kind: u8, log: LogId) {
        self.buffer.push(kind);
        self.buffer.extend_from_slice(&log.topic.0);
        self.buffer.extend_from_slice(&log.partition.to_le_bytes());
    }

    /// Returns the batch in its file format. Nothing may be added afterwards.
    pub fn finish(&mut self, generation: u64, sequence: u64) -> &[u8] {
        let batch = &mut self.buffer[self.start..];
        let body_bytes = (batch.len() - HEADER_BYTES) as u32;
        let mut put = |at: usize, field: &[u8]| batch[at..at + field.len()].copy_from_slice(field);
        put(0, &MAGIC);
        put(8, &generation.to_le_bytes());
        put(16, &sequence.to_le_bytes());
        put(24, &body_bytes.to_le_bytes());
        let crc = crc32c::crc32c(&batch[CHECKED_FROM..]);
        batch[4..8].copy_from_slice(&crc.to_le_bytes());
        self.buffer.resize(self.start + self.file_bytes(0) as usize, 0);
        &self.buffer[self.start..]
    }
}

/// The header of a batch.
pub struct Header {
    pub generation: u64,
    pub sequence: u64,
    /// With the header, and without the padding.
    pub batch_bytes: usize,
}

impl Header {
    pub fn of(bytes: &[u8]) -> Option<Self> {
        let header = bytes.first_chunk::<HEADER_BYTES>().filter(|header| header[..4] == MAGIC)?;
        let (generation, sequence) = (i64_at(header, 8).cast_unsigned(), i64_at(header, 16).cast_unsigned());
        Some(Self { generation, sequence, batch_bytes: HEADER_BYTES.checked_add(u32_at(header, 24) as usize)? })
    }
}

/// Whether the checksum of a batch is right.
pub fn is_intact(batch: &[u8]) -> bool {
    batch.len() >= HEADER_BYTES && crc32c::crc32c(&batch[CHECKED_FROM..]) == u32_at(batch, 4)
}

/// The entries of a batch; `None` if the format is invalid.
pub fn entries(batch: &[u8]) -> Option<Vec<Entry>> {
    let mut body = batch.get(HEADER_BYTES..)?;
    let mut entries = Vec::new();
    while !body.is_empty() {
        let (head, mut rest) = body.split_at_checked(VOID_BYTES)?;
        let topic = TopicId(*head[1..].first_chunk()?);
        let log = LogId { topic, partition: u32_at(head, 17).cast_signed() };
        let entry = match head[0] {
            KIND_VOID => Entry::Void { log },
            KIND_BYTES => {
                let (fields, after) = rest.split_at_checked(ENTRY_BYTES - VOID_BYTES)?;
                rest = after.get(u32_at(fields, 16) as usize..)?;
                Entry::Bytes {
                    log,
                    segment: Offset(i64_at(fields, 0)),
                    position: i64_at(fields, 8).cast_unsigned(),
                    data: batch.len() - after.len()..batch.len() - rest.len(),
                }
            }
            _ => return None,
        };
        entries.push(entry);
        body = rest;
    }
    Some(entries)
}
