//! The batches that take the place of damaged ones while a log is rebuilt.

use chronik_core::batch::Batch;
use chronik_core::ids::Offset;
use chronik_core::payload::Payload;
use chronik_core::wal::{Chunk, ReadRange};

/// One chunk for each batch, in order. A chunk includes the gap before its batch.
#[derive(Default)]
pub struct Patches(Vec<Chunk>);

impl Patches {
    /// Adds the first batch from an offset on. It is copied, so that it does not keep a larger buffer.
    pub fn add(&mut self, from: Offset, batch: &Batch) {
        let bytes = Payload::from(batch.to_payload().to_bytes());
        self.0.push(Chunk { base: from, next_offset: batch.header.next_offset(), bytes });
    }

    fn ending_after(&self, from: Offset) -> &[Chunk] {
        &self.0[self.0.partition_point(|patch| patch.next_offset <= from)..]
    }

    /// The first offset from this one on that has a patch.
    pub(super) fn first(&self, from: Offset) -> Option<Offset> {
        self.ending_after(from).first().map(|patch| patch.base.max(from))
    }

    /// Reads successive patches.
    pub(super) fn read(&self, range: ReadRange) -> Chunk {
        let mut chunk = Chunk { base: range.from, next_offset: range.from, bytes: Payload::new() };
        for patch in self.ending_after(range.from) {
            if patch.base > chunk.next_offset || patch.next_offset > range.upto || chunk.bytes.len() >= range.max_bytes
            {
                break;
            }
            chunk.next_offset = patch.next_offset;
            chunk.bytes.append(patch.bytes.clone());
        }
        chunk
    }
}
