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
    device_use: DeviceUse,
}

/// How a read learns whether it has used the device.
enum DeviceUse {
    /// Nothing is sent from the file.
    Irrelevant,
    /// The last value of [`DiskFile::blocks_read_by_thread`]. It is atomic only because a [`DiskFile`] is `Sync`.
    Counted(AtomicU64),
    /// Counted once for all reads, when the [`Watched`] is dropped. They lie between `from` and `upto`.
    CountedAtEnd { blocks: u64, from: u64, upto: AtomicU64 },
    /// Each read counts as one that has used it.
    Assumed,
}

impl SegmentLog {
    pub(crate) fn watched<'a>(&'a self, segment: &SegmentFile, file: &'a dyn DiskFile) -> Watched<'a> {
        let blocks = if self.shared.options.send_from_files { file.blocks_read_by_thread() } else { None };
        let device_use = blocks.map_or(DeviceUse::Irrelevant, |blocks| DeviceUse::Counted(AtomicU64::new(blocks)));
        Watched { log: self, segment: segment.number, file, device_use }
    }

    /// Like [`Self::watched`], for several probes from `from` on. Counting after each would double their cost. Read-ahead that
    /// they start is noticed only when the result is dropped.
    pub(super) fn watched_for_probes<'a>(
        &'a self,
        segment: &SegmentFile,
        file: &'a dyn DiskFile,
        from: u64,
    ) -> Watched<'a> {
        let mut watched = self.watched(segment, file);
        if let DeviceUse::Counted(blocks) = &watched.device_use {
            let blocks = blocks.load(Ordering::Relaxed);
            watched.device_use = DeviceUse::CountedAtEnd { blocks, from, upto: AtomicU64::new(from) };
        }
        watched
    }

    /// Like [`Self::watched`], for a read that costs less than the two system calls that count blocks. These are left out while
    /// the log's runs are too small to be sent from files, since verified bytes are of no use then.
    pub(super) fn watched_for_short_read<'a>(&'a self, segment: &SegmentFile, file: &'a dyn DiskFile) -> Watched<'a> {
        if !self.inner().reads.small_runs {
            return self.watched(segment, file);
        }
        Watched { log: self, segment: segment.number, file, device_use: DeviceUse::Assumed }
    }
}

/// Reads like [`DiskFile::read_at`]. Calls `forget_from` with the position from which the device may fill the page cache.
/// Without `blocks`, only a miss is noticed.
fn read_watched(
    file: &dyn DiskFile,
    blocks: Option<&AtomicU64>,
    buffer: &mut [u8],
    position: u64,
    wait: Wait,
    forget_from: impl FnOnce(u64),
) -> io::Result<usize> {
    // The first attempt never waits, so that the bytes are unverified before the device returns them.
    let cached = file.read_at(buffer, position, Wait::No);
    match cached {
        Err(_) => forget_from(position - position % PAGE_BYTES),
        // This is the end of the file, whose last page stays verified. But Linux 5.9 and 5.10 may also report a miss in this way.
        Ok(0) => forget_from(position),
        Ok(_) => {
            // A read that finds its bytes can still start read-ahead. A fast device can also answer before the call returns.
            if let Some(blocks) = blocks {
                let blocks_now = file.blocks_read_by_thread().unwrap_or(0);
                if blocks.swap(blocks_now, Ordering::Relaxed) != blocks_now {
                    forget_from(position);
                }
            }
            return cached;
        }
    }
    if wait == Wait::Yes { file.read_at(buffer, position, wait) } else { cached }
}

impl Drop for Watched<'_> {
    fn drop(&mut self) {
        if let DeviceUse::CountedAtEnd { blocks, from, upto } = &self.device_use
            && self.file.blocks_read_by_thread() != Some(*blocks)
        {
            self.log.inner().reads.verified.remove(self.segment, *from..upto.load(Ordering::Relaxed));
        }
    }
}

impl DiskFile for Watched<'_> {
    fn read_at(&self, buffer: &mut [u8], position: u64, wait: Wait) -> io::Result<usize> {
        let reach = position.saturating_add(buffer.len() as u64 + READ_AHEAD_BYTES_MAX);
        let forget_from = |from: u64| self.log.inner().reads.verified.remove(self.segment, from..reach);
        match &self.device_use {
            DeviceUse::Irrelevant => self.file.read_at(buffer, position, wait),
            DeviceUse::Counted(blocks) => read_watched(self.file, Some(blocks), buffer, position, wait, forget_from),
            DeviceUse::CountedAtEnd { upto, .. } => {
                upto.fetch_max(reach, Ordering::Relaxed);
                read_watched(self.file, None, buffer, position, wait, forget_from)
            }
            DeviceUse::Assumed => {
                forget_from(position - position % PAGE_BYTES);
                self.file.read_at(buffer, position, wait)
            }
        }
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

#[cfg(test)]
mod tests {
    use super::*;

    /// A file outside the page cache, on a kernel that reports a miss as the end of the file.
    struct Evicted;

    impl DiskFile for Evicted {
        fn read_at(&self, buffer: &mut [u8], _: u64, wait: Wait) -> io::Result<usize> {
            Ok(if wait == Wait::Yes { buffer.len() } else { 0 })
        }

        fn write_at(&self, _: &[IoSlice<'_>], _: u64) -> io::Result<usize> {
            Err(io::ErrorKind::Unsupported.into())
        }

        fn sync_data(&self) -> io::Result<()> {
            Ok(())
        }

        fn set_len(&self, _: u64) -> io::Result<()> {
            Err(io::ErrorKind::Unsupported.into())
        }
    }

    #[test]
    fn only_a_read_that_waits_decides_where_the_file_ends() {
        for (wait, expected) in [(Wait::Yes, 10), (Wait::No, 0)] {
            let mut forgotten = None;
            let forget_from = |from| forgotten = Some(from);
            let read = read_watched(&Evicted, Some(&AtomicU64::new(0)), &mut [0; 10], PAGE_BYTES, wait, forget_from);
            assert_eq!((read.expect("read"), forgotten), (expected, Some(PAGE_BYTES)));
        }
    }
}
