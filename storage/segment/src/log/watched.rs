//! Reads of a segment that keep [`super::verified`] right when the kernel fills the page cache from the device.
//!
//! The kernel reads more than a call asks for. These bytes are then in memory, but no read has checked them since they left it. So
//! each read that uses the device ends the verification of all bytes that read-ahead may reach.

use super::SegmentLog;
use crate::disk::{DiskFile, Wait};
use crate::segment::SegmentFile;
use std::io::{self, IoSlice};
use std::sync::atomic::{AtomicU64, Ordering};

/// How far the kernel may read beyond a read. It stays within twice the device's `read_ahead_kb`, which is 128 KiB by default and
/// a few MiB for arrays. Later bytes stay verified, so that a consumer of old records does not slow down those of new ones.
const READ_AHEAD_BYTES_MAX: u64 = 64 << 20;

/// The smallest unit of the page cache.
const PAGE_BYTES: u64 = 4 << 10;

/// An open file of a segment, for reads through the page cache. They must be made by one thread, and not under the log's lock.
pub(crate) struct Watched<'a> {
    log: &'a SegmentLog,
    segment: u64,
    file: &'a dyn DiskFile,
    /// The last value of [`DiskFile::blocks_read_by_thread`]. It is atomic only because a [`DiskFile`] is `Sync`.
    blocks: Option<AtomicU64>,
}

impl SegmentLog {
    pub(crate) fn watched<'a>(&'a self, segment: &SegmentFile, file: &'a dyn DiskFile) -> Watched<'a> {
        Watched { log: self, segment: segment.number, file, blocks: file.blocks_read_by_thread().map(AtomicU64::new) }
    }
}

impl DiskFile for Watched<'_> {
    fn read_at(&self, buffer: &mut [u8], position: u64, wait: Wait) -> io::Result<usize> {
        let Some(blocks) = &self.blocks else { return self.file.read_at(buffer, position, wait) };
        let reach = position.saturating_add(buffer.len() as u64 + READ_AHEAD_BYTES_MAX);
        let forget_from = |from: u64| self.log.inner().reads.verified.remove(self.segment, from..reach);
        // The first attempt never waits, so that the bytes are unverified before the device returns them.
        let cached = self.file.read_at(buffer, position, Wait::No);
        if cached.is_err() {
            forget_from(position - position % PAGE_BYTES);
            return if wait == Wait::Yes { self.file.read_at(buffer, position, wait) } else { cached };
        }
        // A read that finds its bytes can still start read-ahead. A fast device can also answer before the call returns.
        let blocks_now = self.file.blocks_read_by_thread().unwrap_or(0);
        if blocks.swap(blocks_now, Ordering::Relaxed) != blocks_now {
            forget_from(position);
        }
        cached
    }

    fn write_at(&self, parts: &[IoSlice<'_>], position: u64) -> io::Result<usize> {
        self.file.write_at(parts, position)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        self.file.set_len(bytes)
    }
}
