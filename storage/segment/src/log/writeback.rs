//! Writeback: the device starts to write data before a sync requests it.
//!
//! A sync of much data keeps the device busy and delays the journal of the file system. Writes wait for this journal as
//! well, because they record the new length of the file there. If the same data is written back in small ranges as it
//! arrives, these delays are short.
//!
//! Each log runs one writeback job at a time. Data that is written meanwhile belongs to the next job, so a slow device
//! gets larger ranges, not more jobs. Correctness does not depend on writeback: only a sync reports whether the data is
//! durable.

use super::{Dirty, Inner, SegmentLog};
use crate::disk::DiskFile;
use std::ops::Range;
use std::sync::Arc;

/// Range of a file whose writeback is due.
pub(super) struct WritebackRange {
    file: Arc<dyn DiskFile>,
    range: Range<u64>,
}

#[derive(Debug, Default)]
pub(super) struct Writeback {
    /// Number of the last segment with started writeback, and the end of the started range.
    started: (u64, u64),
    is_running: bool,
}

impl Writeback {
    fn due(&mut self, dirty: &Dirty, range_bytes_min: u64) -> Option<WritebackRange> {
        let (number, started) = self.started;
        let from = if number == dirty.segment.number { started.max(dirty.added.start) } else { dirty.added.start };
        let upto = dirty.added.end;
        if self.is_running || range_bytes_min == 0 || upto < from + range_bytes_min {
            return None;
        }
        *self = Self { started: (dirty.segment.number, upto), is_running: true };
        Some(WritebackRange { file: dirty.file.clone(), range: from..upto })
    }
}

impl Inner {
    /// The range to pass to [`SegmentLog::write_back`] after the lock is released.
    pub(super) fn write_back_due(&mut self, range_bytes_min: u64) -> Option<WritebackRange> {
        self.writer.writeback.due(self.syncs.dirty.last()?, range_bytes_min)
    }
}

impl SegmentLog {
    pub(super) fn write_back(&self, WritebackRange { file, range }: WritebackRange) {
        let Some(log) = self.arc() else { return };
        let job = move || {
            file.write_back(range);
            let mut inner = log.inner();
            inner.writer.writeback.is_running = false;
            let next = inner.write_back_due(log.shared.options.write_back_bytes);
            drop(inner);
            next.into_iter().for_each(|next| log.write_back(next));
        };
        self.shared.syncer.run_beside(&self.shared, Box::new(job));
    }
}
