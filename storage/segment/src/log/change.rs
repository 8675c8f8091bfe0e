//! Truncations, resets and closing: the operations that are ordered with appends.
//!
//! The logical state changes when the call is ordered. A [`Change`] then goes through the queue, and the writer applies
//! it to the files after all operations that were ordered before it. A change that takes more than one atomic step on
//! disk is first recorded as an intent in the control file, so that it is done completely or not at all.

use super::write::Outcomes;
use super::{Answer, Inner, Op, SegmentLog};
use crate::control::{Control, Intent};
use crate::disk::{Disk, Shortage, remove_if_there};
use crate::extent::Boundary;
use crate::journal::Before;
use crate::segment::{Segment, SegmentFile};
use chronik_base::ids::{LeaderEpoch, Offset};
use chronik_base::pending::{Done, Started};
use chronik_base::wal::{Cause, WalError};
use std::io;
use std::sync::{Arc, MutexGuard};

pub(super) enum Change {
    /// Removes the runs that extend past `from`.
    Cut {
        from: Offset,
        /// The segment that contains the cut, and its new end.
        shortened: Option<(Arc<SegmentFile>, Boundary)>,
        removed: Vec<Arc<SegmentFile>>,
        /// The end of the log after the cut.
        end: Offset,
        era: u64,
        done: Done<Answer<()>>,
    },
    /// Moves the start of the log. All of `removed` is below the new start.
    Advance { start: Offset, epoch_before_start: LeaderEpoch, removed: Vec<Arc<SegmentFile>>, done: Done<Answer<()>> },
    /// Removes every run. The log starts again at `start`.
    Reset { start: Offset, removed: Vec<Arc<SegmentFile>>, done: Done<Answer<()>> },
    /// Makes all earlier operations durable, then releases the log.
    Close,
}

impl Change {
    pub(super) fn done(self) -> Option<Done<Answer<()>>> {
        match self {
            Change::Cut { done, .. } | Change::Advance { done, .. } | Change::Reset { done, .. } => Some(done),
            Change::Close => None,
        }
    }
}

impl SegmentLog {
    pub(super) fn order_cut(&self, from: Offset, done: Done<Answer<()>>) -> Started<Answer<()>> {
        let changing = self.changing();
        // The host orders changes and appends one after the other, so this result stays valid until it is used.
        let kept = match self.plan_cut(from) {
            Ok(Some(kept)) => kept,
            Ok(None) => return Started::Now(Ok(())),
            Err(error) => return Started::Now(Err(error)),
        };
        let mut outcomes = Outcomes::default();
        let mut inner = self.inner();
        let removed: Vec<_> = inner.segments.drain(kept.segments..).map(|segment| segment.file).collect();
        let mut shortened = None;
        if let (Some(part), Some(last)) = (kept.part, inner.segments.back_mut()) {
            shortened = Some((last.file.clone(), part.boundary));
            let number = self.shared.next_segment_number();
            self.shared.handles.forget(last.file.number);
            // The remaining part gets a new number, because readers may still cache data of the whole segment under the
            // old one.
            let file = Arc::new(SegmentFile::new(number, self.id, last.file.base, self.dir.clone()));
            let whole = std::mem::replace(last, Segment { file, ..part });
            inner.tail.renumber(whole.file.number, number);
        } else if let (Some(last), false) = (inner.segments.back_mut(), removed.is_empty()) {
            // The segment is complete but is the last one again. It stays sealed, because its index entries may exist
            // only in the index file.
            last.sealed = true;
        }
        inner.segments_changed();
        inner.era += 1;
        inner.writer.cuts_pending += 1;
        inner.writer.preallocation.forget();
        inner.reads.bookmarks.clear();
        inner.recent_runs.clear();
        inner.offsets.end = kept.end;
        inner.offsets.last_epoch = kept.last_epoch;
        inner.offsets.written_end = inner.offsets.written_end.min(kept.end);
        inner.offsets.durable_end = inner.offsets.durable_end.min(kept.end);
        let freed = inner.tail.cut(from, kept.end);
        inner.shorten_sync_waiters(&mut outcomes);
        let era = inner.era;
        let end = kept.end;
        inner.writer.queue.push_back(Op::Change(Change::Cut { from, shortened, removed, end, era, done }));
        // The writer needs other locks.
        drop(changing);
        self.start_writer(inner);
        self.shared.cache.give_back(freed);
        outcomes.deliver();
        Started::Later
    }

    pub(super) fn order_advance(&self, upto: Offset, done: Done<Answer<()>>) -> Started<Answer<()>> {
        let changing = self.changing();
        let advanced = match self.plan_advance(upto) {
            Ok(Some(advanced)) => advanced,
            Ok(None) => {
                drop(changing);
                return self.repeat_advance(done);
            }
            Err(error) => return Started::Now(Err(error)),
        };
        let mut inner = self.inner();
        let removed = inner.segments.drain(..advanced.dropped).map(|segment| segment.file).collect();
        if let (Some(first), Some(live)) = (inner.segments.front_mut(), advanced.live_max_timestamp) {
            first.live_max_timestamp = live;
        }
        inner.segments_changed();
        let epoch_before_start = advanced.epoch_before_start;
        inner.offsets.start = upto;
        inner.offsets.epoch_before_start = epoch_before_start;
        inner.writer.queue.push_back(Op::Change(Change::Advance { start: upto, epoch_before_start, removed, done }));
        drop(changing);
        self.start_writer(inner);
        self.evict_tail(upto, u64::MAX);
        Started::Later
    }

    /// The start is where it should be, but an earlier call may have failed to store it.
    fn repeat_advance(&self, done: Done<Answer<()>>) -> Started<Answer<()>> {
        let mut inner = self.inner();
        let (start, epoch_before_start) = (inner.offsets.start, inner.offsets.epoch_before_start);
        if start <= inner.offsets.durable_start {
            return Started::Now(Ok(()));
        }
        let advance = Change::Advance { start, epoch_before_start, removed: Vec::new(), done };
        inner.writer.queue.push_back(Op::Change(advance));
        self.start_writer(inner);
        Started::Later
    }

    pub(super) fn order_reset(&self, start: Offset, done: Done<Answer<()>>) -> Started<Answer<()>> {
        let mut outcomes = Outcomes::default();
        let changing = self.changing();
        let mut inner = self.inner();
        if let Err(error) = inner.check_open() {
            return Started::Now(Err(error));
        }
        let removed = inner.segments.drain(..).map(|segment| segment.file).collect();
        inner.segments_changed();
        inner.era += 1;
        inner.writer.cuts_pending += 1;
        inner.reads.bookmarks.clear();
        inner.recent_runs.clear();
        inner.offsets.start = start;
        inner.offsets.durable_start = inner.offsets.durable_start.min(start);
        inner.offsets.end = start;
        inner.offsets.written_end = start;
        inner.offsets.durable_end = start;
        inner.offsets.last_epoch = LeaderEpoch::default();
        inner.offsets.epoch_before_start = LeaderEpoch::default();
        let freed = inner.tail.clear(start);
        inner.shorten_sync_waiters(&mut outcomes);
        inner.writer.queue.push_back(Op::Change(Change::Reset { start, removed, done }));
        drop(changing);
        self.start_writer(inner);
        self.shared.cache.give_back(freed);
        outcomes.deliver();
        Started::Later
    }

    /// Applies a change to the files. The caller has the writer's role. Returns the change if a resource was missing:
    /// every change can be repeated from its beginning, however much of it was done.
    pub(super) fn perform(&self, change: Change) -> Option<(Change, Shortage)> {
        let outcome = match &change {
            Change::Cut { from, shortened, removed, end, .. } => {
                self.cut_files(*from, *end, shortened.as_ref(), removed)
            }
            Change::Advance { start, epoch_before_start, removed, .. } => {
                self.advance_files(*start, *epoch_before_start, removed)
            }
            Change::Reset { start, removed, .. } => self.reset_files(*start, removed),
            Change::Close => {
                self.close_when_durable();
                return None;
            }
        };
        let mut outcomes = Outcomes::default();
        let mut inner = self.inner();
        let shortage = outcome.as_ref().err().and_then(Shortage::of);
        // A caller that deletes old records to free disk space must not wait for disk space.
        let is_refused = matches!(change, Change::Advance { .. }) && shortage == Some(Shortage::Space);
        if let Some(shortage) = shortage.filter(|shortage| !is_refused && inner.may_wait_for(*shortage)) {
            return Some((change, shortage));
        }
        let mut fails = false;
        if let Change::Cut { .. } | Change::Reset { .. } = change {
            inner.writer.cuts_pending -= 1;
        }
        let answer = match (outcome, &inner.failed) {
            (Ok(()), None) => {
                inner.writer.stalls = 0;
                match &change {
                    // Everything ordered before is written by now, and the remaining part of it ends here.
                    Change::Cut { end, era, .. } if *era == inner.era => {
                        inner.offsets.written_end = inner.offsets.written_end.max(*end)
                    }
                    // After a later reset, this start no longer describes the log.
                    _ if inner.writer.queue.iter().any(|op| matches!(op, Op::Change(Change::Reset { .. }))) => {}
                    Change::Advance { start, .. } | Change::Reset { start, .. } => inner.offsets.durable_start = *start,
                    Change::Cut { .. } | Change::Close => {}
                }
                Ok(())
            }
            // The next change of the files stores the start.
            (Err(_), None) if is_refused => Err(WalError::Full),
            // The outcome is unknown, and later appends depend on it.
            (Err(error), failed) => {
                fails = failed.is_none();
                Err(WalError::Failed(inner.fail(Cause::new(error), &mut outcomes, &self.shared)))
            }
            (Ok(()), Some(cause)) => Err(WalError::Failed(cause.clone())),
        };
        drop(inner);
        if fails {
            self.shared.count_failure();
        }
        if matches!(change, Change::Cut { .. }) && answer.is_ok() {
            self.free_below_start(&self.directory());
        }
        if let Some(done) = change.done() {
            outcomes.other(done, answer);
        }
        outcomes.deliver();
        None
    }

    /// Changes the control file durably. The caller holds the directory lock.
    pub(super) fn change_control(
        &self,
        directory: &mut super::Directory,
        change: impl FnOnce(&mut Control),
    ) -> io::Result<()> {
        if directory.deleted {
            return Err(io::Error::other("the log was deleted"));
        }
        let mut control = directory.control.clone();
        change(&mut control);
        control.store(&*self.shared.disk, &self.dir)?;
        directory.control = control;
        Ok(())
    }

    fn cut_files(
        &self,
        from: Offset,
        log_end: Offset,
        shortened: Option<&(Arc<SegmentFile>, Boundary)>,
        removed: &[Arc<SegmentFile>],
    ) -> io::Result<()> {
        self.shared.journal.void(&self.shared, self.id, Before::Cut)?;
        let mut directory = self.directory();
        self.store_start(&mut directory)?;
        self.rewrite(&mut directory)?;
        // Truncating or deleting a single file is atomic. Clearing slots is another step: without the intent, slots that
        // remain after a crash would show durable data as missing.
        let steps = shortened.map_or(0, |(_, end)| if end.slots > 0 { 2 } else { 1 }) + removed.len();
        if steps > 1 {
            self.change_control(&mut directory, |control| control.intent = Some(Intent::Cut(from)))?;
        }
        self.remove_segments(&directory, removed)?;
        if let Some((segment, end)) = shortened {
            // The index file must be removed first, and durably. Otherwise it would cover data that is written later in
            // place of the removed data.
            remove_if_there(&*self.shared.disk, &segment.index_path())?;
            self.shared.disk.sync_dir(&self.dir)?;
            self.shorten(segment, *end, log_end)?;
        }
        self.loans.record_truncation(log_end);
        if steps > 1 {
            self.change_control(&mut directory, |control| control.intent = None)?;
        }
        Ok(())
    }

    fn reset_files(&self, start: Offset, removed: &[Arc<SegmentFile>]) -> io::Result<()> {
        self.shared.journal.void(&self.shared, self.id, Before::Cut)?;
        let mut directory = self.directory();
        self.store_start(&mut directory)?;
        directory.unsynced.clear();
        self.change_control(&mut directory, |control| {
            control.start = start;
            control.epoch_before_start = LeaderEpoch::default();
            control.intent = Some(Intent::Reset);
        })?;
        self.remove_segments(&directory, removed)?;
        self.loans.record_truncation(start);
        self.change_control(&mut directory, |control| control.intent = None)
    }

    /// Deletes the segments durably.
    fn remove_segments(&self, directory: &super::Directory, removed: &[Arc<SegmentFile>]) -> io::Result<()> {
        if directory.deleted {
            return Err(io::Error::other("the log was deleted"));
        }
        if removed.is_empty() {
            return Ok(());
        }
        removed.iter().try_for_each(|segment| self.remove_segment(segment))?;
        self.shared.disk.sync_dir(&self.dir)
    }

    pub(super) fn remove_segment(&self, segment: &SegmentFile) -> io::Result<()> {
        self.shared.journal.release(&self.shared.disk, self.id, segment.base);
        self.shared.handles.forget(segment.number);
        remove_if_there(&*self.shared.disk, &segment.index_path())?;
        remove_if_there(&*self.shared.disk, &segment.path())
    }

    pub(super) fn order_close(&self, done: Done<Answer<()>>) -> Started<Answer<()>> {
        let mut inner = self.inner();
        if inner.closing.closed {
            return Started::Now(Err(WalError::Closed));
        }
        inner.closing.waiters.push(done);
        self.begin_closing(inner);
        Started::Later
    }

    /// Completes `done` when the log is released. Closes the log first if necessary.
    pub fn when_released(&self, done: Done<Answer<()>>) -> Started<Answer<()>> {
        let mut inner = self.inner();
        if inner.closing.released {
            return Started::Now(Ok(()));
        }
        inner.closing.waiters.push(done);
        if !inner.closing.closed {
            self.begin_closing(inner);
        }
        Started::Later
    }

    fn begin_closing(&self, mut inner: MutexGuard<'_, Inner>) {
        inner.closing.closed = true;
        // If the device was full, the writer tries once more. It does not wait after that.
        inner.writer.stalled = false;
        inner.writer.queue.push_back(Op::Change(Change::Close));
        self.start_writer(inner);
    }

    /// Everything is written. The log is released after the syncer has finished its work.
    fn close_when_durable(&self) {
        self.inner().closing.has_begun = true;
        self.close_if_durable();
    }

    /// Releases a log that is being closed, once it is durable or has failed.
    pub(super) fn close_if_durable(&self) {
        let inner = self.inner();
        // A small value that is still being written could overwrite the values of the log after it is opened again. A
        // replacement that is still being installed could delete its segments.
        if !inner.closing.has_begun
            || inner.closing.released
            || inner.syncs.is_scheduled
            || inner.values.is_writing
            || inner.replacing.is_running()
        {
            return;
        }
        if inner.failed.is_none() && inner.offsets.durable_end < inner.offsets.end {
            return self.sync_if_due(inner);
        }
        let sound = inner.failed.is_none();
        drop(inner);
        if sound {
            // Opening the log reads less with current index files, but does not need them.
            self.write_indexes();
        }
        let mut outcomes = Outcomes::default();
        let mut inner = self.inner();
        let super::Offsets { durable_end, end, .. } = inner.offsets;
        debug_assert!(inner.failed.is_some() || durable_end == end, "{durable_end} of {end} is durable at the close");
        inner.closing.released = true;
        let answer = inner.failed.clone().map_or(Ok(()), |cause| Err(WalError::Failed(cause)));
        inner.closing.waiters.drain(..).for_each(|done| outcomes.other(done, answer.clone()));
        let freed = inner.tail.clear(end);
        let dirty = std::mem::take(&mut inner.syncs.dirty);
        let segments: Vec<_> = inner.segments.iter().map(|segment| segment.file.number).collect();
        drop(inner);
        drop(dirty);
        self.shared.cache.give_back(freed);
        segments.into_iter().for_each(|number| self.shared.handles.forget(number));
        outcomes.deliver();
    }

    /// Closes the log for all callers at once and stops all access to its files by name, because the directory is about
    /// to be moved.
    pub fn abandon(&self) {
        let mut outcomes = Outcomes::default();
        let changing = self.changing();
        let mut inner = self.inner();
        inner.closing.closed = true;
        inner.closing.released = true;
        inner.fail(Cause::new("the log was deleted"), &mut outcomes, &self.shared);
        inner.closing.waiters.drain(..).for_each(|done| outcomes.other(done, Ok(())));
        let end = inner.offsets.end;
        let freed = inner.tail.clear(end);
        let dirty = std::mem::take(&mut inner.syncs.dirty);
        let segments: Vec<_> = inner.segments.drain(..).map(|segment| segment.file.number).collect();
        inner.segments_changed();
        drop(inner);
        drop(changing);
        drop(dirty);
        self.shared.cache.give_back(freed);
        segments.into_iter().for_each(|number| self.shared.handles.forget(number));
        outcomes.deliver();
        self.directory().deleted = true;
    }
}
