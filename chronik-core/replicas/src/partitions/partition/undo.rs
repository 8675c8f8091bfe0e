//! What a replica does so that a deletion or a lower retention can be undone ([`chronik_core::metadata::undo`]).

use super::Partition;
use chronik_core::driver::ReplicaStatus;
use chronik_core::ids::{LeaderEpoch, Offset};
use chronik_core::metadata::undo::{Hidden, UndoState};
use chronik_core::partition::checkpoint::Checkpoint;
use chronik_core::partition::outcomes::Outcomes;
use chronik_runtime::lock;
use std::sync::Arc;
use std::sync::atomic::Ordering;

impl Partition {
    pub(crate) fn set_undo_state(&self, undo_state: UndoState, outcomes: Arc<Outcomes>) {
        // Before the undo state, which makes them apply.
        *lock(&self.outcomes) = outcomes;
        let before = std::mem::replace(&mut *lock(&self.undo_state), undo_state);
        self.hides.store(undo_state.hidden.is_some(), Ordering::Release);
        if before.hidden != undo_state.hidden {
            self.context.totals.hiding.add(self.id);
            self.wake_watchers();
        }
    }

    pub(in crate::partitions) fn hides(&self) -> bool {
        self.hides.load(Ordering::Acquire)
    }

    /// The status for clients: the log starts after the hidden records.
    pub(super) fn without_hidden(&self, stored: ReplicaStatus) -> ReplicaStatus {
        let hidden = lock(&self.undo_state).hidden;
        let log_start = self.start_after(hidden, &stored);
        ReplicaStatus { log_start, last_stable_offset: stored.last_stable_offset.max(log_start), ..stored }
    }

    /// The first offset that is stored and not hidden.
    pub(in crate::partitions) fn start_after(&self, hidden: Option<Hidden>, stored: &ReplicaStatus) -> Offset {
        let Some(hidden) = hidden.filter(|hidden| hidden.below > stored.log_start) else { return stored.log_start };
        let later =
            self.with_epochs(|epochs, _| epochs.starts().iter().find(|(epoch, _)| *epoch > hidden.epoch).copied());
        let below = later.map_or(hidden.below, |(_, start)| start.min(hidden.below));
        below.min(stored.high_watermark).max(stored.log_start)
    }

    /// An estimate of the space that the hidden records use.
    pub(crate) fn hidden_bytes(&self) -> u64 {
        if !self.hides.load(Ordering::Acquire) {
            return 0;
        }
        let (shown, log) = (self.status().log_start, self.log_state());
        let part = |bytes: u64, from: Offset, end: Offset| {
            let share = shown.min(end).since(from) as f64 / end.since(from).max(1) as f64;
            (bytes as f64 * share).ceil() as u64
        };
        match self.log.segmented() {
            Some(log_in_segments) => {
                log_in_segments.segments().iter().map(|it| part(it.bytes, it.base.max(log.start), it.end)).sum()
            }
            None => part(log.bytes, log.start, log.end),
        }
    }

    /// On the leader, ends the transactions that were open when the topic was deleted, and aborts those that were open when it
    /// ceased to follow its source. Call it until it has succeeded.
    pub fn end_after_restore(self: &Arc<Self>) {
        let UndoState { restored, formerly_restored, .. } = *lock(&self.undo_state);
        if let Some(restored) = restored {
            let outcomes = lock(&self.outcomes).clone();
            if let Some(former) = formerly_restored {
                self.end_before(former, outcomes.former().unwrap_or(&Outcomes::default()), "was deleted");
            }
            self.end_before(restored, &outcomes, "was deleted");
        }
        if let Some(own_epoch) = self.mirrored().and_then(|log| log.own_epoch) {
            self.end_before(own_epoch, &Outcomes::default(), "ceased to follow its source");
        }
    }

    fn end_before(self: &Arc<Self>, epoch: LeaderEpoch, outcomes: &Outcomes, when: &str) {
        if self.with_leader(|leader| leader.producers().transactions().any_open()) != Some(true) {
            return;
        }
        let ended = self.change(|driver, now| driver.end_after_restore(epoch, outcomes, now));
        self.write();
        if let Ok(transactions @ 1..) = ended {
            let (topic, partition) = (self.topic(), self.index());
            tracing::warn!(topic, partition, transactions, "ended transactions that were open when the topic {when}");
        }
    }

    /// Like [`Partition::close`], if the log stays. Returns the checkpoint for [`super::Checkpointer::close_log`], and the offset below
    /// which other replicas rely on this one.
    pub(in crate::partitions) fn close_to_soft_delete(self: &Arc<Self>) -> (Option<Checkpoint>, Offset) {
        self.closed.store(true, Ordering::Release);
        let last = self.change(|driver, now| {
            let checkpoint = (self.checkpointer.uncheckpointed_bytes() > 0).then(|| driver.checkpoint()).flatten();
            let promised = driver.promised().end;
            driver.close(now);
            (checkpoint, promised)
        });
        self.wake_watchers();
        last
    }
}
