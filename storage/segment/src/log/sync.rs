//! Sync rounds: what one sync of a log covers, and which calls it completes.
//!
//! A round writes the queued operations, records the written end and the files that were written, syncs these files,
//! and then reports exactly this end as durable. Data that is written during the sync belongs to the next round, which
//! begins if a call waits for it, unless [`super::pacing`] delays it.

use super::lookup::LookupError;
use super::write::Outcomes;
use super::{Answer, Dirty, Inner, SegmentLog, SyncWaiter};
use crate::disk::{Disk, Durable, Wait, read_full, replace};
use crate::frame::{FrameHeader, HEADER_BYTES};
use crate::index::{self, Covered};
use crate::journal::PART_BYTES_MAX;
use crate::threads::Lane;
use chronik_base::ids::Offset;
use chronik_base::pending::{Done, Started};
use chronik_base::time::Timestamp;
use chronik_base::wal::{Cause, WalError};
use std::io;
use std::path::Path;
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

/// One sync of one log. Keeps the affected files open.
pub struct Round {
    dir: Arc<Path>,
    dirty: Vec<Dirty>,
    names: bool,
    upto: Offset,
    era: u64,
    /// When the round began, unless it shares its sync with other logs.
    began: Option<Duration>,
    pub is_in_journal: bool,
}

impl Round {
    /// Syncs each file individually. After a [`crate::disk::Shortage`], a repeated call continues with the remaining
    /// files.
    pub fn sync_files(&mut self, disk: &dyn Disk) -> io::Result<()> {
        while let Some(dirty) = self.dirty.last() {
            dirty.segment.sync(&*dirty.file)?;
            // Closed before the directory is opened, which may need the descriptor.
            self.dirty.pop();
        }
        if self.names {
            disk.sync_dir(&self.dir)?;
        }
        Ok(())
    }

    /// Fails if the device has refused data of the round's files.
    pub fn check_written(&self) -> io::Result<()> {
        self.dirty.iter().try_for_each(|dirty| dirty.segment.check_written(&*dirty.file))
    }

    /// Syncs one file, which flushes the device. `None` if the round has no file.
    pub fn flush_device(&self) -> Option<io::Result<()>> {
        self.dirty.first().map(|dirty| dirty.segment.sync(&*dirty.file))
    }

    /// Records that other logs share the sync. The syncer paces such rounds together.
    pub fn share(&mut self) {
        self.began = None;
    }

    /// Length of the ranges to sync.
    pub fn bytes(&self) -> u64 {
        self.dirty.iter().map(Dirty::bytes).sum()
    }

    /// Whether the round is small or medium: it has few bytes, all in one file whose name is durable.
    pub fn is_small(&self) -> bool {
        self.dirty.len() == 1 && !self.names && self.bytes() <= PART_BYTES_MAX
    }
}

impl SegmentLog {
    /// The data of a small round for the journal. `None` if the round is not small, if a truncation is pending, or if
    /// the file no longer belongs to the log: after a truncation, a new file may have the same name.
    pub fn part_of(&self, round: &Round) -> Option<Dirty> {
        let dirty = round.dirty.first().filter(|_| round.is_small())?;
        let inner = self.inner();
        let is_there = || inner.segments.iter().rev().any(|segment| segment.file.number == dirty.segment.number);
        let valid = inner.writer.cuts_pending == 0 && !inner.closing.released && inner.failed.is_none() && is_there();
        valid.then(|| dirty.clone())
    }

    /// Fills `buffer` with bytes of a part, from memory if the tail still has them. Returns whether it has succeeded.
    pub fn read_part(&self, part: &Dirty, position: u64, buffer: &mut [u8]) -> bool {
        if self.inner().tail.copy_written(part.segment.number, position, buffer) {
            return true;
        }
        read_full(&*part.file, buffer, position, Wait::Yes).is_ok_and(|read| read == buffer.len())
    }

    /// Marks the log as failed, because the state of its files is unknown after this error. Returns the error for a caller.
    pub fn fail_for(&self, error: io::Error) -> WalError {
        let mut outcomes = Outcomes::default();
        let cause = self.inner().fail(Cause::new(error), &mut outcomes, &self.shared);
        self.shared.count_failure();
        outcomes.deliver();
        WalError::Failed(cause)
    }

    pub(super) fn start_sync(&self, upto: Offset, done: Done<Answer<Offset>>) -> Started<Answer<Offset>> {
        let mut inner = self.inner();
        if let Err(error) = inner.check_open() {
            return Started::Now(Err(error));
        }
        let upto = upto.min(inner.offsets.end);
        if upto <= inner.offsets.durable_end {
            return Started::Now(Ok(inner.offsets.durable_end));
        }
        inner.syncs.waiters.push(SyncWaiter { upto, done });
        // If a write waits for a missing resource, the round starts when the resource is available.
        let may_advance = !inner.writer.stalled || inner.offsets.written_end > inner.offsets.durable_end;
        if !inner.syncs.is_scheduled && may_advance && !inner.syncs.pacing.delays_round() {
            self.add_to_syncer(inner);
        }
        Started::Later
    }

    /// Starts a sync if the log keeps files open for one and none is running.
    pub fn sync_to_close(&self) {
        let inner = self.inner();
        if !inner.syncs.dirty.is_empty()
            && !inner.syncs.is_scheduled
            && !inner.closing.released
            && inner.failed.is_none()
        {
            self.add_to_syncer(inner);
        }
    }

    fn add_to_syncer(&self, mut inner: MutexGuard<'_, Inner>) {
        if let Some(log) = self.arc() {
            debug_assert!(!inner.syncs.is_scheduled, "log {} gets two sync rounds at once", self.id);
            inner.syncs.is_scheduled = true;
            let awaits_rewrite = inner.syncs.awaits_rewrite;
            let is_direct = inner.may_write() && self.has_direct_runs(&inner);
            drop(inner);
            if awaits_rewrite {
                self.shared.threads.run(Lane::Work, Box::new(move || log.rewrite_and_sync()));
            } else if is_direct {
                self.shared.syncer.add_direct(&self.shared, log);
            } else {
                self.shared.syncer.add(&self.shared, log);
            }
        }
    }

    /// Starts a round if there is a reason. Called by the writer and at the end of a round, which may both create one.
    pub(super) fn sync_if_due(&self, inner: MutexGuard<'_, Inner>) {
        let wanted = !inner.syncs.waiters.is_empty() && !inner.syncs.pacing.delays_round() || inner.closing.has_begun;
        let more = inner.offsets.written_end > inner.offsets.durable_end || inner.may_write();
        let must_write = inner.writer.is_left_to_round && inner.may_write();
        let due = wanted && more
            || must_write
            || inner.seal_pending
            || inner.syncs.dirty_bytes >= self.shared.options.checkpoint_bytes;
        if due && !inner.syncs.is_scheduled && !inner.closing.released && inner.failed.is_none() {
            self.add_to_syncer(inner);
        }
    }

    pub fn begin_round(&self) -> Round {
        self.write_on_this_thread();
        self.round_of_written()
    }

    /// Begins a round that writes its runs [directly](super::direct), so it waits for the device. It must be synced in its own files.
    pub fn begin_direct_round(&self) -> Round {
        self.write_for_direct_round();
        // Pacing counts written runs, and the next ones stay in the queue until their round begins.
        Round { began: None, ..self.round_of_written() }
    }

    fn round_of_written(&self) -> Round {
        let began = self.shared.threads.now();
        let mut inner = self.inner();
        debug_assert!(!inner.syncs.awaits_rewrite || inner.failed.is_some(), "a round begins before the rewrite");
        inner.seal_pending = false;
        inner.syncs.pacing.begin_round();
        let dirty_bytes = std::mem::take(&mut inner.syncs.dirty_bytes);
        inner.writer.preallocation.record_round(dirty_bytes);
        Round {
            dir: self.dir.clone(),
            dirty: std::mem::take(&mut inner.syncs.dirty),
            names: std::mem::take(&mut inner.syncs.dirty_names),
            upto: inner.offsets.written_end,
            era: inner.era,
            began,
            is_in_journal: false,
        }
    }

    /// Adds the data that was written while the round waited for a thread, unless it needs more than a sync of the same file.
    /// That sync writes the data anyway, and must not have begun.
    pub fn extend_round(&self, round: &mut Round) {
        let mut inner = self.inner();
        let (Some(last), [later]) = (round.dirty.last_mut(), &inner.syncs.dirty[..]) else { return };
        if round.era != inner.era || inner.syncs.dirty_names || !Arc::ptr_eq(&last.file, &later.file) {
            return;
        }
        last.extend(later);
        round.upto = inner.offsets.written_end;
        inner.syncs.dirty.clear();
        inner.syncs.dirty_bytes = 0;
        inner.syncs.pacing.extend_round();
    }

    /// Completes the calls that wait for a round. Does not block. [`Self::end_round`] must follow.
    pub fn report_round(&self, round: &Round, outcome: Result<(), Arc<io::Error>>) {
        let mut outcomes = Outcomes::default();
        let took = round.began.zip(self.shared.threads.now()).map(|(began, now)| now.saturating_sub(began));
        let wait_max = took.unwrap_or_default().min(self.shared.options.sync.coalesce_wait);
        let mut inner = self.inner();
        debug_assert!(inner.syncs.is_scheduled, "log {} reports a round that is not scheduled", self.id);
        let wait = inner.syncs.pacing.end_round(wait_max);
        if round.is_in_journal {
            inner.writer.preallocation.record_journal_round();
        }
        let fails = outcome.is_err();
        match outcome {
            Ok(()) if inner.failed.is_none() => {
                // After a truncation, this round no longer describes the log. The next round covers what remains.
                if round.era == inner.era {
                    inner.offsets.durable_end = inner.offsets.durable_end.max(round.upto);
                }
                inner.answer_sync_waiters(&mut outcomes);
            }
            Ok(()) => {}
            Err(error) => {
                inner.fail(Cause::new(error), &mut outcomes, &self.shared);
            }
        }
        drop(inner);
        if fails {
            self.shared.count_failure();
        }
        outcomes.deliver();
        if let Some(wait) = wait {
            let log = self.me.clone();
            let expire = move || log.upgrade().into_iter().for_each(|log| log.end_wait(wait));
            self.shared.syncer.set_timer(&self.shared, wait_max, Box::new(expire));
        }
    }

    /// Allows the next round. May wait for the device.
    pub fn end_round(&self, round: Round) {
        self.write_due_indexes();
        let mut inner = self.inner();
        inner.assert_invariants();
        inner.syncs.is_scheduled = false;
        self.sync_if_due(inner);
        self.close_if_durable();
        // Closes files that are not used elsewhere, without holding the lock.
        drop(round);
        self.shared.waiting.files_closed(&self.shared);
    }

    fn end_wait(&self, wait: u64) {
        let mut inner = self.inner();
        if inner.syncs.pacing.expire(wait) {
            self.sync_if_due(inner);
        }
    }

    fn write_due_indexes(&self) {
        let inner = self.inner();
        let due = |segment: &crate::segment::Segment| {
            let uncovered = segment.boundary.header - segment.covered_bytes;
            segment.sealed && uncovered > 0 || uncovered >= self.shared.options.checkpoint_bytes
        };
        let any_due = inner.segments.iter().rev().take_while(|segment| !segment.sealed || due(segment)).any(due);
        drop(inner);
        if any_due {
            self.write_indexes();
        }
    }

    /// Updates the index files so that they cover the durable data. Errors are ignored: opening the log then reads
    /// more.
    pub(super) fn write_indexes(&self) {
        let directory = self.directory();
        if directory.deleted {
            return;
        }
        let numbers: Vec<_> = {
            let inner = self.inner();
            let uncovered = inner.segments.iter().filter(|segment| segment.covered_bytes < segment.boundary.header);
            uncovered.map(|segment| segment.file.number).collect()
        };
        for number in numbers {
            let _left_for_opening = self.write_index(number);
        }
    }

    /// The caller holds the directory lock.
    pub(super) fn write_index(&self, number: u64) -> io::Result<()> {
        let inner = self.inner();
        let (durable_end, closing, era) = (inner.offsets.durable_end, inner.closing.has_begun, inner.era);
        // A pending truncation would delete the index file, after this function had marked the segment's end as
        // covered.
        let Some(segment) = inner.segment_of(number).filter(|_| inner.writer.cuts_pending == 0) else { return Ok(()) };
        let (bytes, last_position) = if segment.end <= durable_end && (segment.sealed || closing) {
            (segment.boundary.header, segment.last_position)
        } else {
            // Ends at a block that begins at or before the durable end, so everything before it is durable.
            match index::block_of(&segment.recent, durable_end).map(|block| segment.recent[block]) {
                Some(block) if block.position > segment.covered_bytes => (block.position, block.previous),
                _ => return Ok(()),
            }
        };
        let end = segment.boundary;
        let zeros_follow = inner.writer.preallocation.is_in(number) || segment.file.is_padded();
        let file = segment.file.clone();
        let covered_before = segment.covered_bytes;
        let first_previous_end = segment.first_previous_end;
        let added: Vec<_> = segment.recent.iter().copied().take_while(|block| block.position < bytes).collect();
        drop(inner);

        let handle = self.shared.open_segment(&file)?;
        let mut entries = match covered_before {
            0 => Vec::new(),
            _ => match self.entries(&file, &handle, covered_before, Wait::Yes) {
                Ok(entries) => entries.to_vec(),
                Err(LookupError::Io(error)) => return Err(error),
                Err(_) => {
                    return Err(io::Error::new(io::ErrorKind::InvalidData, "the segment is damaged or was removed"));
                }
            },
        };
        entries.extend_from_slice(&added);
        let mut header = [0; HEADER_BYTES];
        read_full(&*handle.file, &mut header, last_position, Wait::Yes)?;
        if FrameHeader::decode(&header, file.salt).is_none() {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "the last frame is damaged"));
        }
        let max_timestamp = entries.iter().map(|entry| entry.max_timestamp).max().unwrap_or(Timestamp::NONE);
        let last_crc = FrameHeader::crc(&header);
        let covered = Covered { bytes, first_previous_end, max_timestamp, last_position, last_crc };
        let name = crate::segment::SegmentFile::index_name(file.base);
        replace(&*self.shared.disk, &self.dir, &name, &index::encode(&covered, &entries), Durable::Eventually)?;

        if bytes == end.header && zeros_follow {
            // The writer uses another segment now, or will not write again.
            handle.file.set_len(end.data)?;
            self.forget_file_end(number);
        }
        let mut inner = self.inner();
        if bytes == end.header && inner.writer.preallocation.is_in(number) {
            inner.writer.preallocation.forget();
        }
        if inner.era == era
            && let Some(segment) = inner.segments.iter_mut().find(|segment| segment.file.number == number)
        {
            segment.covered_bytes = bytes;
            segment.recent.drain(..added.len());
        }
        drop(inner);
        // Readers load the longer list when they need it.
        self.shared.handles.forget(number);
        Ok(())
    }
}

impl Inner {
    pub(super) fn answer_sync_waiters(&mut self, outcomes: &mut Outcomes) {
        let durable_end = self.offsets.durable_end;
        for waiter in self.syncs.waiters.extract_if(.., |waiter| waiter.upto <= durable_end) {
            outcomes.sync(waiter.done, Ok(durable_end));
        }
    }

    /// Calls that wait for truncated data to become durable wait for the new end instead.
    pub(super) fn shorten_sync_waiters(&mut self, outcomes: &mut Outcomes) {
        let end = self.offsets.end;
        self.syncs.waiters.iter_mut().for_each(|waiter| waiter.upto = waiter.upto.min(end));
        self.answer_sync_waiters(outcomes);
    }
}
