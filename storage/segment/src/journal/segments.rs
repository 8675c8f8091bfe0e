//! The segment files whose data is durable only in the journal, and their syncs.
//!
//! Such a file stays open until it is synced, so that a failed writeback is reported. Syncs run without the journal's
//! lock where possible, so that rounds continue. If a sync fails, the entries of its log are replayed.

use super::replay::Contents;
use super::{Journal, State};
use crate::disk::{CountedDisk, DiskFile};
use crate::log::{Dirty, SegmentLog};
use crate::segment::SegmentFile;
use crate::shared::Shared;
use crate::threads::{Job, Lane};
use chronik_base::ids::{LogId, Offset};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;
use std::sync::{Arc, Weak};

/// Jobs that sync the segments of a full journal file: half of the threads of their lane. One job would need 8 s for
/// 4,000 logs on a disk whose syncs take 2 ms. An engine with many sync threads uses these instead, with this many jobs for
/// each unit of [`crate::SyncPolicy::scale`].
const JOBS_MAX: usize = 4;
/// Files whose writeback is started before the first of them is synced. More would delay the journal's own syncs in the
/// queue of the device.
const WRITTEN_BACK_TOGETHER: usize = 32;
/// The files of one job on the sync threads. A busy journal fills half of a file in the time of some dozen syncs.
const FILES_OF_SHORT_JOB: usize = 8;
/// The fewest postponed files for which a job is started.
const STEP_FILES: usize = 4;
pub(super) const WHOLE_FILE: Range<u64> = 0..i64::MAX as u64;

/// An open segment file. Both journal files may refer to it.
pub(super) struct Held {
    segment: Arc<SegmentFile>,
    file: Arc<dyn DiskFile>,
    /// A reference to [`State::held`].
    _counted: Arc<()>,
}

/// A log with entries in one journal file.
#[derive(Default)]
pub(super) struct Entered {
    log: Weak<SegmentLog>,
    /// The files that are not synced, by segment number, each with the number of its last batch.
    files: BTreeMap<u64, (Arc<Held>, u64)>,
    /// [`CountedDisk::failed_syncs`] at the first entry.
    failed_syncs: u64,
    /// All entries have been replayed.
    is_replayed: bool,
}

impl Entered {
    /// Whether the log will be replayed when it is opened again.
    fn awaits_replay(&self) -> bool {
        !self.is_replayed && self.log.upgrade().is_some_and(|log| log.has_failed())
    }

    pub(super) fn is_synced(&self) -> bool {
        self.files.is_empty()
    }

    /// Whether a sync that [`SegmentFile::sync`] does not know may have lost data of these files: one of the file system, or
    /// one while the log was opened again.
    fn may_be_incomplete(&self, disk: &CountedDisk) -> bool {
        !self.is_replayed
            && self.failed_syncs != disk.failed_syncs()
            && self.log.upgrade().is_none_or(|log| log.has_failed())
    }
}

/// A file to be synced.
#[derive(Clone)]
pub(super) struct Due {
    slot: usize,
    log: LogId,
    segment: u64,
    batch: u64,
    /// Weak, so that a segment that is deleted meanwhile frees its space.
    held: Weak<Held>,
}

/// The files of the full journal file whose syncs have not begun. They begin in steps while the first half of the other journal
/// file fills. All at once, they would occupy the device, and acknowledgements would wait.
#[derive(Default)]
pub(super) struct Postponed {
    files: Vec<Due>,
    total: usize,
}

impl Postponed {
    pub(super) fn new(files: Vec<Due>) -> Self {
        Self { total: files.len(), files }
    }

    /// Makes all files due, whatever the position.
    fn hurry(&mut self) {
        self.total = 0;
    }

    /// The next files that are due at this position in the other journal file.
    fn take(&mut self, position: u64, file_bytes: u64, files_max: usize) -> Option<Vec<Due>> {
        let due = (2 * position * self.total as u64).div_ceil(file_bytes) as usize;
        let later = self.total.saturating_sub(due.next_multiple_of(STEP_FILES));
        let kept = later.max(self.files.len().saturating_sub(files_max));
        (kept < self.files.len()).then(|| self.files.split_off(kept))
    }
}

fn split(due: &[Due], jobs: usize) -> impl Iterator<Item = &[Due]> {
    due.chunks(due.len().div_ceil(jobs).max(WRITTEN_BACK_TOGETHER))
}

fn sync(due: &[Due]) -> Vec<io::Result<()>> {
    if due.len() > 1 {
        due.iter().filter_map(|due| due.held.upgrade()).for_each(|held| held.file.write_back(WHOLE_FILE));
    }
    due.iter().map(|due| due.held.upgrade().map_or(Ok(()), |held| held.segment.sync(&*held.file))).collect()
}

impl State {
    /// Keeps the file of a round open. `None` if that needs more than `files_max` descriptors.
    pub(super) fn hold(&self, log: LogId, part: &Dirty, files_max: usize) -> Option<Arc<Held>> {
        match self.slots.iter().find_map(|slot| slot.logs.get(&log)?.files.get(&part.segment.number)) {
            Some((held, _)) => Some(held.clone()),
            None => (Arc::strong_count(&self.held) <= files_max).then(|| {
                Arc::new(Held { segment: part.segment.clone(), file: part.file.clone(), _counted: self.held.clone() })
            }),
        }
    }

    /// Records that the last batch has data of this segment.
    pub(super) fn enter(&mut self, log: &Arc<SegmentLog>, held: Arc<Held>, failed_syncs: u64) {
        let logs = &mut self.slots[self.active].logs;
        let entered = logs.entry(log.id()).or_insert_with(|| Entered { failed_syncs, ..Entered::default() });
        entered.log = Arc::downgrade(log);
        entered.is_replayed = false;
        entered.files.insert(held.segment.number, (held, self.batches));
    }

    fn due_of(&self, slot: usize, log: LogId) -> impl Iterator<Item = Due> {
        let files = self.slots[slot].logs.get(&log).into_iter().flat_map(|entered| &entered.files);
        files.map(move |(&segment, (held, batch))| Due {
            slot,
            log,
            segment,
            batch: *batch,
            held: Arc::downgrade(held),
        })
    }

    pub(super) fn due_of_log(&self, log: LogId) -> Vec<Due> {
        self.due_of(0, log).chain(self.due_of(1, log)).collect()
    }

    pub(super) fn due_in(&self, slot: usize) -> Vec<Due> {
        self.slots[slot].logs.keys().flat_map(|log| self.due_of(slot, *log)).collect()
    }

    /// Syncs files under the journal's lock.
    pub(super) fn sync_now(&mut self, disk: &CountedDisk, due: &[Due]) -> io::Result<()> {
        let outcomes = due.chunks(WRITTEN_BACK_TOGETHER).flat_map(sync).collect();
        self.settle(disk, due, outcomes)
    }

    pub(super) fn sync_all_now(&mut self, disk: &CountedDisk) -> io::Result<()> {
        self.sync_now(disk, &self.all_due())
    }

    fn all_due(&self) -> Vec<Due> {
        [self.due_in(0), self.due_in(1)].concat()
    }

    /// Closes the files of a log that is being removed, although they are not synced.
    pub(super) fn give_up(&mut self, log: LogId) {
        self.entered(log).for_each(|entered| entered.files.clear());
    }

    fn entered(&mut self, log: LogId) -> impl Iterator<Item = &mut Entered> {
        self.slots.iter_mut().filter_map(move |slot| slot.logs.get_mut(&log))
    }

    /// Processes the outcomes of syncs. A log whose sync failed is marked as failed, even though no data is lost. If it
    /// cannot be replayed either, its files remain, and the journal file is not reused.
    fn settle(&mut self, disk: &CountedDisk, due: &[Due], outcomes: Vec<io::Result<()>>) -> io::Result<()> {
        let mut incomplete = BTreeSet::new();
        for (due, outcome) in due.iter().zip(outcomes) {
            let Some(entered) = self.slots[due.slot].logs.get_mut(&due.log) else { continue };
            let Some(&(_, batch)) = entered.files.get(&due.segment) else { continue };
            if outcome.is_err() || entered.may_be_incomplete(disk) {
                incomplete.insert(due.log);
            } else if batch == due.batch {
                entered.files.remove(&due.segment);
            }
            if let (Err(error), Some(log)) = (outcome, entered.log.upgrade()) {
                log.fail_for(error);
            }
        }
        self.replay(disk, &incomplete)
    }

    /// Replays these logs. A disk often fails for many logs at once, so the others are replayed with them: otherwise each
    /// would read the whole journal.
    fn replay(&mut self, disk: &CountedDisk, wanted: &BTreeSet<LogId>) -> io::Result<()> {
        if wanted.is_empty() {
            return Ok(());
        }
        let _alone = disk.exclude_direct_writes();
        let others = self
            .slots
            .iter()
            .flat_map(|slot| &slot.logs)
            .filter(|(_, it)| it.awaits_replay() || it.may_be_incomplete(disk));
        let logs: BTreeSet<LogId> = others.map(|(log, _)| log).chain(wanted).copied().collect();
        let contents = Contents::read(disk, Some(&logs))?;
        for (index, slot) in self.slots.iter().enumerate() {
            // The removal of a failed journal may have stopped after a file.
            let is_removed = self.failed && slot.is_synced() && contents.sizes()[index].is_none();
            if !is_removed {
                contents.check_reaches(index, slot.generation, slot.position)?;
            }
        }
        let mut failures = contents.apply(disk);
        for log in logs.into_iter().filter(|log| !failures.contains_key(log)) {
            for entered in self.entered(log) {
                entered.files.clear();
                entered.is_replayed = true;
            }
        }
        wanted.iter().find_map(|log| failures.remove(log)).map_or(Ok(()), Err)
    }
}

impl Journal {
    /// Starts all syncs after which the full journal file can be reused, unless they are running.
    pub(super) fn sync_full_file(&self, shared: &Arc<Shared>, state: &mut State) {
        let full = 1 - state.active;
        if Arc::strong_count(&state.slots[full].jobs) > 1 {
            return;
        }
        state.slots[full].postponed = Postponed::new(state.due_in(full));
        state.slots[full].postponed.hurry();
        self.sync_postponed(shared, state);
    }

    /// Starts jobs for the postponed files that are due. A job that ends starts the next ones.
    pub(super) fn sync_postponed(&self, shared: &Arc<Shared>, state: &mut State) {
        let uses_sync_threads = self.scale > 1;
        let files_max = if uses_sync_threads { FILES_OF_SHORT_JOB } else { WRITTEN_BACK_TOGETHER };
        let position = state.slots[state.active].position;
        let full = &mut state.slots[1 - state.active];
        while Arc::strong_count(&full.jobs) <= JOBS_MAX * self.scale
            && let Some(due) = full.postponed.take(position, state.file_bytes, files_max)
        {
            let (own, running) = (shared.clone(), full.jobs.clone());
            let job = move || {
                let failed_syncs = own.disk.failed_syncs();
                own.journal.sync_unlocked(&own.disk, &due);
                drop(running);
                let state = &mut *own.journal.state();
                // Each step that fails reads the whole journal, so the steps must be large.
                if own.disk.failed_syncs() != failed_syncs {
                    state.slots[1 - state.active].postponed.hurry();
                }
                if !state.closed {
                    own.journal.sync_postponed(&own, state);
                }
            };
            if uses_sync_threads {
                shared.syncer.run_beside(shared, Box::new(job));
            } else {
                shared.threads.run(Lane::Work, Box::new(job));
            }
        }
    }

    /// Counts a round for which no descriptor was left. After as many as there are descriptors, the files without a recent
    /// round are synced and closed. Otherwise idle logs would keep the busy ones out for ever.
    pub(super) fn record_refusal(&self, shared: &Arc<Shared>, state: &mut State) {
        state.refusals += 1;
        if state.refusals < self.files_max {
            return;
        }
        // The active file may not fill at all while the postponed files have the descriptors.
        state.slots[1 - state.active].postponed.hurry();
        self.sync_postponed(shared, state);
        let mut idle = state.due_in(state.active);
        idle.retain(|due| due.batch <= state.batches_before_refusals);
        (state.refusals, state.batches_before_refusals) = (0, state.batches);
        shared.threads.run(Lane::Work, Self::sync_job(shared, &idle));
    }

    /// Jobs that sync all segments, to be run in parallel before [`Self::close`].
    pub fn last_syncs(&self, shared: &Arc<Shared>) -> Vec<Job> {
        let due = self.state().all_due();
        split(&due, 2 * JOBS_MAX).map(|due| Self::sync_job(shared, due)).collect()
    }

    fn sync_job(shared: &Arc<Shared>, due: &[Due]) -> Job {
        let (shared, due) = (shared.clone(), due.to_vec());
        Box::new(move || shared.journal.sync_unlocked(&shared.disk, &due))
    }

    pub(super) fn sync_unlocked(&self, disk: &CountedDisk, due: &[Due]) {
        for due in due.chunks(WRITTEN_BACK_TOGETHER) {
            let outcomes = sync(due);
            let mut state = self.state();
            if state.closed || state.settle(disk, due, outcomes).is_err() {
                // The remaining files are synced at a later request.
                return;
            }
            self.record_ready(&state);
        }
    }

    /// Syncs and closes a segment that is about to be deleted. An open file would keep its space.
    pub fn release(&self, disk: &CountedDisk, log: LogId, base: Offset) {
        let mut due = self.state().due_of_log(log);
        // A segment gets another number when its log is opened again.
        due.retain(|due| due.held.upgrade().is_some_and(|held| held.segment.base == base));
        self.sync_unlocked(disk, &due);
    }

    /// Replays the entries of a log whose own files may be incomplete. The log must not be open.
    pub fn replay_log(&self, shared: &Shared, log: LogId) -> io::Result<()> {
        let mut state = self.state();
        if state.entered(log).any(|entered| !entered.is_replayed) {
            state.replay(&shared.disk, &[log].into())?;
            self.record_ready(&state);
        }
        Ok(())
    }
}
