//! Stores the start of the log, and deletes the segments below it.
//!
//! The start moves in memory when the call is ordered. The control file follows later, and on a full disk not at all: the call
//! fails, but the log keeps its new start. After a crash, the log then begins at the stored start again.
//!
//! **Invariant:** from the stored start on, the files hold a log without holes. So the start is stored before any other change
//! that relies on it: a truncation, a reset or a replacement. Otherwise a compaction could drop a tombstone whose key has a
//! value in a segment that returns.

use super::{Directory, SegmentLog};
use crate::segment::SegmentFile;
use chronik_base::ids::{LeaderEpoch, Offset};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

/// What remains to be done on disk for the moves of the start.
#[derive(Default)]
pub(super) struct MovedStart {
    start: Offset,
    epoch_before_start: LeaderEpoch,
    /// The segments below the start that still have files, by their base.
    removed: BTreeMap<Offset, Arc<SegmentFile>>,
}

impl MovedStart {
    /// A replacement may have stored a later start than the writer has reached.
    pub(super) fn raise(&mut self, start: Offset, epoch_before_start: LeaderEpoch) {
        if start > self.start {
            (self.start, self.epoch_before_start) = (start, epoch_before_start);
        }
    }
}

impl SegmentLog {
    pub(super) fn advance_files(
        &self,
        start: Offset,
        epoch_before_start: LeaderEpoch,
        removed: &[Arc<SegmentFile>],
    ) -> io::Result<()> {
        let mut directory = self.directory();
        directory.moved.raise(start, epoch_before_start);
        // An empty segment at the start is not remembered, because the next segment gets its name.
        let (below, empty) = removed.split_at(removed.partition_point(|segment| segment.base < start));
        directory.moved.removed.extend(below.iter().map(|segment| (segment.base, segment.clone())));
        self.store_start(&mut directory)?;
        empty.iter().try_for_each(|segment| self.remove_segment(segment))?;
        self.free_below_start(&directory);
        self.shared.journal.record_deleted(&self.shared, self.id, crate::journal::Deleted::Records);
        Ok(())
    }

    /// Completes the moves of the start, if any is unfinished.
    pub(super) fn store_start(&self, directory: &mut Directory) -> io::Result<()> {
        if directory.deleted {
            return Err(io::Error::other("the log was deleted"));
        }
        let MovedStart { start, epoch_before_start, .. } = directory.moved;
        if start > directory.control.start {
            self.change_control(directory, |control| {
                control.start = start;
                control.epoch_before_start = epoch_before_start;
            })?;
        }
        // Opening the log removes segments below the start, so these deletions need not be durable.
        directory.moved.removed.values().try_for_each(|segment| self.remove_segment(segment))?;
        directory.moved = MovedStart::default();
        Ok(())
    }
}
