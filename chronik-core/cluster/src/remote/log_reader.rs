//! Reads a local log into an object. Cached batches are copied once, from their file.

use bytes::BytesMut;
use chronik_core::ids::Offset;
use chronik_core::pending::Pending;
use chronik_core::remote::object::Builder;
use chronik_core::wal::{Chunk, InFile, ReadRange, WalError};
use chronik_replicas::partitions::Partition;
use futures_util::FutureExt;
use std::ops::Range;
use std::sync::Arc;

#[derive(Debug, thiserror::Error)]
pub(super) enum ReadError {
    #[error(transparent)]
    Log(#[from] WalError),
    #[error("its records were deleted meanwhile")]
    Deleted,
    #[error("it has no batch between the offsets {0} and {1}")]
    NoBatch(Offset, Offset),
}

pub(super) struct LogReader {
    pub partition: Arc<Partition>,
    pub builder: Builder,
    pub upto: Offset,
    /// The size of one read.
    pub max_bytes: usize,
    /// Where the last read began.
    pub from: Offset,
}

impl LogReader {
    pub fn bytes(&self) -> usize {
        self.builder.bytes() as usize
    }

    /// Whether the object is smaller than this, and batches are left.
    pub fn lacks(&self, bytes: usize) -> bool {
        self.bytes() < bytes && self.builder.end() < self.upto
    }

    /// Reads until the object has this size, or returns a read that waits for the device.
    pub fn read_cached(&mut self, bytes: usize) -> Result<Option<Pending<Result<Chunk, WalError>>>, ReadError> {
        while self.lacks(bytes) {
            // Records that were deleted from the local log meanwhile are left out.
            self.from = self.builder.end().max(self.partition.log_state().start);
            if self.from >= self.upto {
                return Err(ReadError::Deleted);
            }
            let range = ReadRange { from: self.from, upto: self.upto, max_bytes: self.max_bytes, min_one: true };
            if let Some(chunk) = self.partition.in_files(range)
                && append(self.builder.buffer(), &chunk.parts)
            {
                self.add(chunk.base..chunk.next_offset)?;
                continue;
            }
            let mut read = self.partition.read(range);
            match (&mut read).now_or_never() {
                Some(read) => self.copy(&read?)?,
                None => return Ok(Some(read)),
            }
        }
        Ok(None)
    }

    /// Copies the result of a read, so that the engine can reuse its buffer.
    pub fn copy(&mut self, chunk: &Chunk) -> Result<(), ReadError> {
        chunk.bytes.slices().for_each(|slice| self.builder.buffer().extend_from_slice(slice));
        self.add(chunk.base..chunk.next_offset)
    }

    fn add(&mut self, offsets: Range<Offset>) -> Result<(), ReadError> {
        let before = self.builder.end();
        // A replica that was reset to an offset inside a batch has that whole batch in its first run.
        let lowest = if offsets.start <= self.partition.log_state().start { Offset::ZERO } else { offsets.start };
        match self.builder.add(lowest..offsets.end) {
            // The space of deleted records reads as zeros.
            Err(_) if self.partition.log_state().start > self.from => Err(ReadError::Deleted),
            Err(offset) => Err(WalError::Corrupt { offset: offset.max(offsets.start) }.into()),
            Ok(()) if self.builder.end() <= before => Err(ReadError::NoBatch(before, self.upto)),
            Ok(()) => Ok(()),
        }
    }
}

/// Appends all ranges, or none. After a failure, a read by the engine reports the cause.
fn append(buffer: &mut BytesMut, parts: &[InFile]) -> bool {
    let before = buffer.len();
    for InFile { file, position, bytes } in parts {
        buffer.reserve(*bytes);
        let read = rustix::io::pread(file, &mut buffer.spare_capacity_mut()[..*bytes], *position);
        if !read.is_ok_and(|(_, unread)| unread.is_empty()) {
            buffer.truncate(before);
            return false;
        }
        // SAFETY: the read has initialised these bytes.
        unsafe { buffer.set_len(buffer.len() + bytes) };
    }
    true
}
