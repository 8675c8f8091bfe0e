//! Removes deleted records from the journal. A void entry only invalidates them, and their bytes stay until they are overwritten.
//!
//! **A busy journal overwrites itself.** After three changes of the active file, only the unused ends of both files can have
//! older bytes. These get zeros. They follow the last valid batch, so a torn write there changes nothing that a replay reads.
//!
//! **Any other journal is removed**, as after a failure, and created again on request. Logs are synced alone meanwhile.

use super::{Journal, State};
use crate::log::write_zeros;
use crate::shared::Shared;
use crate::threads::Lane;
use chronik_base::ids::LogId;
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::AcqRel;
use std::time::Duration;

/// After so many changes of the active file, both files were written from their beginning to their unused end.
const ROTATIONS_TO_OVERWRITE: u64 = 3;

/// What has left the logs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Deleted {
    /// A whole log. Its records leave the journal after one wait.
    Log,
    /// Records, by a later start, a truncation or a compaction. They leave the journal after at most two waits.
    Records,
}

impl Deleted {
    /// Deletions within this time share one clearing.
    fn wait(self) -> Duration {
        match self {
            Self::Log => Duration::from_secs(8),
            Self::Records => Duration::from_mins(25),
        }
    }
}

/// The deletions of one kind whose bytes may be in the journal, with [`Clearing::rotations`] at the first and at the last.
#[derive(Clone, Copy)]
struct Pending {
    first: u64,
    last: u64,
}

#[derive(Default)]
pub(super) struct Clearing {
    /// The logs that have had entries since the files were created, until they are deleted.
    pub logs: BTreeSet<LogId>,
    /// The files are from an earlier process, so they may have bytes of any log.
    pub is_inherited: bool,
    /// Changes of the active file.
    pub rotations: u64,
    /// The journal takes no rounds, because it is about to be removed.
    pub is_removing: bool,
    /// By [`Deleted`].
    pending: [Option<Pending>; 2],
    has_timer: [bool; 2],
}

impl Clearing {
    pub fn is_pending(&self) -> bool {
        self.pending.iter().any(Option::is_some)
    }

    pub fn record_removed_files(&mut self) {
        *self = Self { rotations: self.rotations, has_timer: self.has_timer, ..Self::default() };
    }
}

impl Journal {
    /// Called after the replay. An earlier process may have had deletions pending, above all one that was killed.
    pub fn clear_inherited(&self, shared: &Arc<Shared>) {
        let state = &mut *self.state();
        if state.clearing.is_inherited {
            self.schedule(shared, state, if self.was_replayed { Deleted::Log } else { Deleted::Records });
        }
    }

    /// Called when records of a log are deleted. No new entry may have them.
    pub fn record_deleted(&self, shared: &Arc<Shared>, log: LogId, deleted: Deleted) {
        let state = &mut *self.state();
        let has_had_entries = match deleted {
            Deleted::Log => state.clearing.logs.remove(&log),
            Deleted::Records => state.clearing.logs.contains(&log),
        };
        if has_had_entries || state.clearing.is_inherited || state.failed {
            self.schedule(shared, state, deleted);
        }
    }

    fn schedule(&self, shared: &Arc<Shared>, state: &mut State, deleted: Deleted) {
        let (clearing, kind) = (&mut state.clearing, deleted as usize);
        // Without a clock, nothing shows that a wait has passed.
        let Some(due) = shared.threads.now().map(|now| now + deleted.wait()) else { return };
        let now = clearing.rotations;
        clearing.pending[kind].get_or_insert(Pending { first: now, last: now }).last = now;
        if std::mem::replace(&mut clearing.has_timer[kind], true) {
            return;
        }
        let engine = Arc::downgrade(shared);
        let job = move || {
            let Some(shared) = engine.upgrade() else { return };
            shared.journal.state().clearing.has_timer[kind] = false;
            if shared.threads.now() >= Some(due) {
                shared.journal.clear(&shared, deleted);
            }
        };
        shared.threads.run_after(deleted.wait(), Lane::Work, Box::new(job));
    }

    fn clear(&self, shared: &Arc<Shared>, deleted: Deleted) {
        let mut state = self.state();
        let Some(pending) = state.clearing.pending[deleted as usize] else { return };
        if state.closed || state.clearing.is_removing || shared.disk.is_disconnected() {
            return;
        }
        let rotations = state.clearing.rotations;
        let is_overwritten = |at: u64| rotations >= at + ROTATIONS_TO_OVERWRITE;
        let may_wait_again = deleted == Deleted::Records && is_overwritten(pending.first);
        if (is_overwritten(pending.last) || may_wait_again) && self.clear_ends(&mut state) {
            let later = Some(Pending { first: pending.last, ..pending }).filter(|it| !is_overwritten(it.last));
            state.clearing.pending[deleted as usize] = later;
            if later.is_some() {
                self.schedule(shared, &mut state, deleted);
            }
            return;
        }
        state.clearing.is_removing = true;
        self.record_ready(&state);
        drop(state);
        // Under the lock, these syncs would stop all others.
        let mut syncs = self.last_syncs(shared);
        syncs.push(Box::new(|| {}));
        let left = Arc::new(AtomicUsize::new(syncs.len()));
        for sync in syncs {
            let (own, left) = (shared.clone(), left.clone());
            let job = move || {
                sync();
                if left.fetch_sub(1, AcqRel) == 1 {
                    own.journal.remove_to_clear(&own);
                }
            };
            shared.threads.run(Lane::Work, Box::new(job));
        }
    }

    /// Writes zeros to the end of each file, which a generation may leave unused. Returns whether that is done.
    fn clear_ends(&self, state: &mut State) -> bool {
        // Before the first batch of a generation, a file still has the former one.
        if state.failed || state.slots.iter().any(|slot| slot.sequence == 0) {
            return false;
        }
        let unused = state.file_bytes.saturating_sub(self.batch_bytes_max);
        let cleared: io::Result<()> = state.slots.iter().try_for_each(|slot| {
            let Some(file) = &slot.file else { return Ok(()) };
            write_zeros(&**file, unused.max(slot.position)..state.file_bytes)?;
            file.sync_data()?;
            file.drop_cached();
            Ok(())
        });
        state.failed = cleared.is_err();
        !state.failed
    }

    fn remove_to_clear(&self, shared: &Arc<Shared>) {
        let state = &mut *self.state();
        // Whoever has removed the journal meanwhile has cleared it.
        if state.closed || !std::mem::take(&mut state.clearing.is_removing) {
            return;
        }
        let has_files = state.slots.iter().any(|slot| slot.file.is_some());
        if !has_files {
            state.clearing.record_removed_files();
        // If one log cannot be synced, the journal goes on working for the others.
        } else if state.sync_all_now(&shared.disk).and_then(|()| state.remove_journal(&shared.disk)).is_err() {
            self.schedule(shared, state, Deleted::Log);
        }
        self.record_ready(state);
    }
}
