//! An object of records: batches as clients get them, followed by a [`Footer`]. It is read in chunks of whole batches.

use super::manifest::Entry;
use super::{Damage, seal};
use crate::batch::{HEADER_BYTES, Header};
use crate::crc32c::{crc32c, crc32c_append};
use crate::ids::Offset;
use crate::metadata::remote::Stamp;
use crate::partition::checkpoint::Checkpoint;
use crate::partition::producers::{Producer, Producers};
use crate::partition::transactions::AbortedTransaction;
use crate::record_fields::structure;
use crate::time::Timestamp;
use crate::wal::{Chunk, ReadRange};
use bytes::{Bytes, BytesMut};
use std::ops::Range;

/// The position of a chunk in its object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChunkInfo {
    pub base: Offset,
    pub end: Offset,
    pub max_timestamp: Timestamp,
    pub position: u64,
    pub bytes: u64,
    /// The CRC-32C of its bytes. That of a batch omits its offset and its leader epoch.
    pub crc: u32,
}

structure!(ChunkInfo { base, end, max_timestamp, position, bytes, crc });
structure!(AbortedTransaction { producer, first, last, stable });

/// The end of an object.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Footer {
    pub chunks: Vec<ChunkInfo>,
    /// All aborted transactions with records in the object. It ends at or below the last stable offset, so none is missing.
    pub aborted: Vec<AbortedTransaction>,
    /// See [`producers_at`]. Only the last object of an upload has it.
    pub producers: Bytes,
}

structure!(Footer { chunks, aborted, producers });

impl Footer {
    /// Whether it has the offsets, the size and the greatest timestamp of this entry. An object does not name its partition.
    pub fn matches(&self, entry: &Entry) -> bool {
        let Some((first, last)) = self.chunks.first().zip(self.chunks.last()) else { return entry.bytes == 0 };
        (first.base, last.end, last.position + last.bytes) == (entry.base, entry.end, entry.bytes)
            && self.chunks.iter().map(|chunk| chunk.max_timestamp).max() == Some(entry.max_timestamp)
    }
}

/// The [`Checkpoint`] for a log that is reset to `end`, with which it recognises retries of uploaded batches. All transactions
/// with records below `end` are decided, and their markers will not be written again. So none is open.
pub fn producers_at(producers: &Producers, end: Offset) -> Bytes {
    let before = producers.before(end);
    let closed = before.iter().map(|(id, producer)| (id, Producer { open: None, ..producer.clone() }));
    let producers = Producers::restore(closed, Default::default());
    Checkpoint { upto: end, high_watermark: end, producers, ..Checkpoint::default() }.encode().into()
}

/// Collects the batches of an object.
#[derive(Debug)]
pub struct Builder {
    base: Offset,
    chunk_bytes: usize,
    chunks: Vec<ChunkInfo>,
    content: BytesMut,
}

impl Builder {
    /// The object is written to `buffer`, which is empty.
    pub fn new(base: Offset, chunk_bytes: usize, buffer: BytesMut) -> Self {
        Self { base, chunk_bytes, chunks: Vec::new(), content: buffer }
    }

    pub fn end(&self) -> Offset {
        self.chunks.last().map_or(self.base, |last| last.end)
    }

    pub fn bytes(&self) -> u64 {
        self.chunks.last().map_or(0, |last| last.position + last.bytes)
    }

    /// The next read of the log is appended here, followed by [`Builder::add`].
    pub fn buffer(&mut self) -> &mut BytesMut {
        &mut self.content
    }

    /// Verifies the appended batches, which must lie within `offsets`, and adds them to one chunk. An engine may trust its
    /// cached bytes, but this copy will replace all replicas. The error is the offset after the last intact batch. The builder
    /// is unusable after it.
    pub fn add(&mut self, offsets: Range<Offset>) -> Result<(), Offset> {
        let (base, position) = (self.end(), self.bytes());
        let (mut rest, mut next) = (&self.content[position as usize..], offsets.start);
        let open = self.chunks.pop_if(|last| last.bytes as usize + rest.len() <= self.chunk_bytes);
        let mut chunk =
            open.unwrap_or(ChunkInfo { base, end: base, max_timestamp: Timestamp::NONE, position, bytes: 0, crc: 0 });
        (chunk.bytes, chunk.crc) = (chunk.bytes + rest.len() as u64, crc32c_append(chunk.crc, rest));
        while !rest.is_empty() {
            let header = Header::parse(rest).map_err(|_| next)?;
            if header.checksum(&rest[HEADER_BYTES..header.size_bytes()]) != header.crc
                || !(next..offsets.end).contains(&header.base_offset)
                || header.next_offset() > offsets.end
            {
                return Err(next);
            }
            (rest, next) = (&rest[header.size_bytes()..], header.next_offset());
            (chunk.end, chunk.max_timestamp) = (next, chunk.max_timestamp.max(header.max_timestamp));
        }
        self.chunks.push(chunk);
        Ok(())
    }

    /// Returns the object and its entry in the manifest. See [`Footer`] for the arguments.
    pub fn finish(
        self,
        stamp: Stamp,
        aborted: Vec<AbortedTransaction>,
        producers: Bytes,
        now: Timestamp,
    ) -> (Entry, Bytes) {
        let (base, end, bytes) = (self.base, self.end(), self.bytes());
        let Self { chunks, mut content, .. } = self;
        let max_timestamp = chunks.iter().map(|chunk| chunk.max_timestamp).max().unwrap_or(Timestamp::NONE);
        let aged_from = if max_timestamp == Timestamp::NONE { now } else { max_timestamp };
        let footer = seal(&Footer { chunks, aborted, producers });
        let footer_bytes = footer.len() as u64;
        let entry = Entry { stamp, base, end, max_timestamp, aged_from, bytes, footer_bytes, objects: 1 };
        content.extend_from_slice(&footer);
        (entry, content.freeze())
    }
}

/// A chunk that was read and verified.
#[derive(Debug)]
pub struct Batches {
    bytes: Bytes,
    /// The offset and the position after each batch.
    ends: Vec<(Offset, usize)>,
    aborted: Vec<AbortedTransaction>,
}

/// A smaller part of a chunk is **copied** for a response. A slow client would otherwise keep the whole chunk in memory.
const SHARED_FRACTION_MIN: usize = 8;

impl Batches {
    /// `aborted` is the list of the footer.
    pub fn new(info: &ChunkInfo, bytes: Bytes, aborted: &[AbortedTransaction]) -> Result<Self, Damage> {
        if crc32c(&bytes) != info.crc {
            return Err(Damage::Checksum);
        }
        let (mut ends, mut position) = (Vec::new(), 0);
        while position < bytes.len() {
            let header = Header::parse(&bytes[position..]).map_err(|_| Damage::Mismatch)?;
            position += header.size_bytes();
            ends.push((header.next_offset(), position));
        }
        let is_whole = ends.last() == Some(&(info.end, bytes.len()));
        let aborted = overlapping(aborted, info.base, info.end);
        is_whole.then_some(Self { bytes, ends, aborted }).ok_or(Damage::Mismatch)
    }

    /// Like [`crate::wal::Wal::read`], and returns the aborted transactions in the result.
    pub fn read(&self, range: ReadRange) -> (Chunk, Vec<AbortedTransaction>) {
        let (before, rest) = self.ends.split_at(self.ends.partition_point(|(end, _)| *end <= range.from));
        let begin = before.last().map_or(0, |(_, position)| *position);
        let fitting = rest.partition_point(|(_, position)| position - begin <= range.max_bytes);
        let count = fitting.max(range.min_one.into()).min(rest.partition_point(|(end, _)| *end <= range.upto));
        let (next_offset, position) = rest[..count].last().copied().unwrap_or((range.from, begin));
        let mut part = self.bytes.slice(begin..position);
        if part.len() < self.bytes.len() / SHARED_FRACTION_MIN {
            part = Bytes::copy_from_slice(&part);
        }
        let base = Header::parse(&part).map_or(next_offset, |first| first.base_offset);
        (Chunk { base, next_offset, bytes: part.into() }, overlapping(&self.aborted, range.from, next_offset))
    }
}

fn overlapping(aborted: &[AbortedTransaction], from: Offset, upto: Offset) -> Vec<AbortedTransaction> {
    aborted.iter().filter(|aborted| aborted.first < upto && aborted.last >= from).copied().collect()
}
