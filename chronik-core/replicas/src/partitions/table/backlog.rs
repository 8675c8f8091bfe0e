//! Applies assignments. Open replicas get their roles at once. In a cluster, logs are created and deleted in the background, so
//! that the next change of a leader does not wait for them.
//!
//! The background task holds `assigning` for one round at a time. It opens a log with the latest assignment of its replica, and
//! only after a queued deletion of the same log. The removal of a replica waits only if that replica's log is being opened.

use super::opening::Opening;
use super::{Assignment, OPENING_MAX, OpenError, PartitionTable};
use crate::engines::LogError;
use crate::engines::copies::Copies;
use crate::partitions::Partition;
use chronik_core::ids::LogId;
use chronik_core::partition::retention::Retention;
use chronik_runtime::lock;
use futures_util::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The name of the work in the status.
const TASK: &str = "opening of logs";

/// Has at most one entry of each kind for a log. Its lock also makes it one step to read an assignment and to apply it.
#[derive(Default)]
pub(super) struct Backlog {
    /// The replicas whose latest assignment may need the disk.
    to_assign: BTreeSet<LogId>,
    /// The logs of former replicas, with their engines.
    to_delete: BTreeMap<LogId, String>,
    /// [`Partition::first_limits`] of the replicas that are not open yet.
    pub first_limits: BTreeMap<LogId, [Retention; 2]>,
    /// The replicas whose logs are being opened, and whether their assignments have changed meanwhile.
    claimed: BTreeMap<LogId, bool>,
    has_task: bool,
}

/// Ends the claims when it is dropped.
pub(super) struct Claim<'a>(&'a PartitionTable);

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        lock(&self.0.backlog).claimed.clear();
        self.0.claim_ended.notify_waiters();
    }
}

impl PartitionTable {
    /// Applies assignments: opens missing replicas, and gives roles to the others. Returns the failures; replicas that
    /// were opened stay open. Only the last assignment of a replica counts, since two replicas must not use the same
    /// log.
    pub async fn assign(&self, assignments: Vec<Assignment>) -> Vec<OpenError> {
        let latest: BTreeMap<LogId, Assignment> = assignments.into_iter().map(|wanted| (wanted.id, wanted)).collect();
        let others = self.assign_to_open(latest.into_values());
        if others.is_empty() {
            return Vec::new();
        }
        let _guard = self.assigning.lock().await;
        self.assign_latest(others).await
    }

    /// Like [`Self::assign`], without waiting for the disk.
    pub fn assign_soon(self: &Arc<Self>, assignments: impl Iterator<Item = Assignment>) {
        let others = self.assign_to_open(assignments);
        self.add_to_backlog(|backlog| backlog.to_assign.extend(others));
    }

    /// Stores the assignments, and applies those of working replicas. Returns the others.
    fn assign_to_open(&self, assignments: impl Iterator<Item = Assignment>) -> Vec<LogId> {
        let mut others = Vec::new();
        for wanted in assignments {
            let (id, mut backlog) = (wanted.id, lock(&self.backlog));
            backlog.claimed.entry(id).and_modify(|has_changed| *has_changed = true);
            // Before the check: a log that fails later is reopened with this assignment.
            self.assignments.insert(wanted.clone());
            let open = self.get(id.topic, id.partition).filter(|_| self.keeps_log(&wanted));
            others.extend(open.as_ref().is_none_or(|open| open.has_failed()).then_some(id));
            if let Some(open) = open {
                self.apply(&open, wanted);
            }
        }
        others
    }

    /// Whether an open replica can get this assignment. Otherwise it is opened again.
    fn keeps_log(&self, wanted: &Assignment) -> bool {
        self.engines.is_own(wanted.id) && !self.offline_replicas.must_reach_former_end(wanted)
    }

    /// The caller holds `assigning`.
    async fn assign_latest(&self, ids: Vec<LogId>) -> Vec<OpenError> {
        let _claim = self.claim(&ids);
        self.delete_queued(&ids).await;
        let mut waiting = Vec::new();
        for id in ids {
            let _in_order = lock(&self.backlog);
            let Some(wanted) = self.assignments.get(id) else { continue };
            match self.get(id.topic, id.partition) {
                Some(_) if !self.keeps_log(&wanted) => {
                    self.remove(id);
                    waiting.push((wanted, Opening::Existing));
                }
                Some(open)
                    if open.health.needs_refill()
                        && self.offline_replicas.is_replaced(&wanted)
                        && !self.totals().damage.holds(id) =>
                {
                    waiting.push((wanted, Opening::Replace))
                }
                Some(open) => self.apply(&open, wanted),
                None => waiting.push((wanted, Opening::Existing)),
            }
        }
        self.open(waiting).await
    }

    /// Applies what has changed while the log of this replica was being opened.
    pub(super) fn catch_up(&self, backlog: &mut Backlog, partition: &Arc<Partition>, opened_with: &Assignment) {
        let id = partition.id();
        if let Some(limits) = backlog.first_limits.remove(&id) {
            partition.first_limits.get_or_init(|| limits);
        }
        let Some(latest) = self.assignments.get(id) else { return };
        if latest.segment_bytes != opened_with.segment_bytes {
            partition.log().segmented().into_iter().for_each(|log| log.set_segment_bytes(latest.segment_bytes));
        }
        if backlog.claimed.get(&id) == Some(&true) && self.keeps_log(&latest) {
            self.apply(partition, latest);
        }
    }

    fn apply(&self, partition: &Arc<Partition>, wanted: Assignment) {
        // The engines are closed at a stop, so a move would only fail.
        if !self.is_stopping.load(Ordering::Relaxed) {
            self.future_logs.assign(&wanted, partition);
        }
        partition.set_undo_state(wanted.undo_state, wanted.outcomes.clone());
        partition.set_tier(wanted.tier);
        partition.set_mirrored(wanted.mirrored);
        partition.record_missing_segments(wanted.is_only_copy);
        partition.apply_role(self.unless_promoted(wanted.id, wanted.role_change));
        // The change may end the reason for which a higher value stays stored.
        partition.listed.list_watermark();
        partition.end_after_restore();
    }

    /// Records the retention of a replica that is about to be created.
    pub fn set_first_limits(&self, id: LogId, limits: [Retention; 2]) {
        lock(&self.backlog).first_limits.insert(id, limits);
    }

    /// Whether a replica that is not open may still be in the backlog.
    pub fn is_being_opened(&self, id: LogId) -> bool {
        let has_task = lock(&self.backlog).has_task;
        has_task && self.assignments.contains(id) && !self.offline_replicas.is_unopened(id)
    }

    /// Deletes replicas that the metadata has removed from this broker, with their logs. A log whose deletion
    /// fails is deleted later.
    pub async fn delete(&self, storage: &str, ids: impl IntoIterator<Item = LogId>) -> Result<(), LogError> {
        let ids = Vec::from_iter(ids);
        let _guard = self.assigning.lock().await;
        self.unassign_each(ids.iter().map(|id| (*id, ())).collect(), |_, id, ()| self.remove_for_deletion(id)).await;
        self.delete_logs(ids.into_iter().map(|id| (id, storage.to_owned())).collect()).await
    }

    /// Like [`Self::delete`], but only the replicas are gone on return.
    pub async fn delete_soon(self: &Arc<Self>, storage: &str, ids: Vec<LogId>) {
        let queue = |backlog: &mut Backlog, id, storage| {
            self.remove_for_deletion(id);
            backlog.to_delete.insert(id, storage);
        };
        self.unassign_each(ids.into_iter().map(|id| (id, storage.to_owned())).collect(), queue).await;
        self.add_to_backlog(|_| ());
    }

    fn remove_for_deletion(&self, id: LogId) {
        let tiered = self.get(id.topic, id.partition).filter(|partition| partition.tier.pointer().is_some());
        if tiered.is_some_and(|partition| partition.has_followed_trims()) {
            Copies::of(&self.engines, id).record_followed_trims();
        }
        self.remove(id);
    }

    /// Keeps these replicas assigned while their logs are opened. The caller holds `assigning`.
    pub(super) fn claim(&self, ids: &[LogId]) -> Claim<'_> {
        lock(&self.backlog).claimed.extend(ids.iter().map(|id| (*id, false)));
        Claim(self)
    }

    /// Ends each assignment and calls `then`, as one step. Claimed replicas come last, since they would outlive their logs.
    pub(super) async fn unassign_each<T>(&self, mut left: Vec<(LogId, T)>, then: impl Fn(&mut Backlog, LogId, T)) {
        loop {
            let claim_ended = self.claim_ended.notified();
            for (id, value) in std::mem::take(&mut left) {
                let mut backlog = lock(&self.backlog);
                if backlog.claimed.contains_key(&id) {
                    left.push((id, value));
                    continue;
                }
                backlog.to_assign.remove(&id);
                backlog.first_limits.remove(&id);
                self.unassign(id);
                then(&mut backlog, id, value);
            }
            if left.is_empty() {
                return;
            }
            claim_ended.await;
        }
    }

    /// The caller holds `assigning`. Deletions at the same time share syncs.
    async fn delete_logs(&self, logs: Vec<(LogId, String)>) -> Result<(), LogError> {
        let mut result = Ok(());
        for logs in logs.chunks(OPENING_MAX) {
            let deleted = join_all(logs.iter().map(|(id, storage)| self.delete_log(storage, *id))).await;
            result = result.and(deleted.into_iter().collect());
        }
        result
    }

    async fn delete_log(&self, storage: &str, id: LogId) -> Result<(), LogError> {
        if let Some(soft_deleted) = self.soft_deleted.get(id) {
            soft_deleted.abandon().await;
        }
        let deleted = self.engines.delete(storage, id).await;
        self.soft_deleted.forget(id);
        deleted
    }

    /// Carries out the queued deletions among these. The caller holds `assigning`.
    async fn delete_queued(&self, ids: &[LogId]) {
        let queued = ids.iter().filter_map(|id| lock(&self.backlog).to_delete.remove_entry(id)).collect();
        if let Err(failure) = self.delete_logs(queued).await {
            tracing::error!(
                error = &failure as &dyn Error,
                "a log that was deleted or moved to other nodes could not be removed: its space is freed later"
            );
        }
    }

    /// Carries out at most so many queued deletions. The caller holds `assigning`.
    pub(super) async fn delete_next(&self, count: usize) {
        let ids = Vec::from_iter(lock(&self.backlog).to_delete.keys().copied().take(count));
        self.delete_queued(&ids).await;
    }

    fn add_to_backlog(self: &Arc<Self>, add: impl FnOnce(&mut Backlog)) {
        let mut backlog = lock(&self.backlog);
        add(&mut backlog);
        if backlog.has_work() && !std::mem::replace(&mut backlog.has_task, true) {
            self.runtime().spawn(self.clone().work_off());
        }
    }

    async fn work_off(self: Arc<Self>) {
        loop {
            let _guard = self.assigning.lock().await;
            let ids: Vec<LogId> = {
                let mut backlog = lock(&self.backlog);
                backlog.has_task = backlog.has_work() && !self.is_stopping.load(Ordering::Relaxed);
                if !backlog.has_task {
                    return self.backlog_ended.notify_waiters();
                }
                std::iter::from_fn(|| backlog.to_assign.pop_first()).take(OPENING_MAX).collect()
            };
            let round = async {
                self.delete_next(OPENING_MAX).await;
                report(self.assign_latest(ids.clone()).await);
            };
            if self.runtime().tasks().named(TASK).attempt(round).await.is_err() {
                ids.into_iter().for_each(|id| self.runtime().spawn(self.clone().assign_after_panic(id)));
            }
        }
    }

    /// Repeats the assignment of one replica, so that a panic that repeats for it holds up no other.
    async fn assign_after_panic(self: Arc<Self>, id: LogId) {
        loop {
            let guard = self.assigning.lock().await;
            if self.is_stopping.load(Ordering::Relaxed) {
                return;
            }
            let topic = self.assignments.get(id).map_or_else(|| id.topic.to_string(), |wanted| wanted.topic);
            let task = self.runtime().tasks().named(TASK).on(&topic, id.partition);
            let outcome = task.attempt(self.assign_latest(vec![id])).await;
            drop(guard);
            match outcome {
                Ok(failures) => return report(failures),
                Err(panicked) => panicked.wait().await,
            }
        }
    }

    /// Returns when no log waits to be created or deleted.
    pub async fn wait_for_backlog(&self) {
        let ended = self.backlog_ended.notified();
        if lock(&self.backlog).has_task {
            ended.await;
        }
    }
}

impl Backlog {
    fn has_work(&self) -> bool {
        !self.to_assign.is_empty() || !self.to_delete.is_empty()
    }
}

/// The other partitions are served. Clients of these get a storage error until the cause is fixed.
pub(super) fn report(failures: Vec<OpenError>) {
    for failure in failures {
        tracing::error!(error = &failure as &dyn Error, "a partition is offline");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engines::Engines;
    use crate::partitions::tests::{assignment, context};
    use chronik_core::wal::WalEngine;
    use chronik_runtime::clock::Clock;
    use chronik_storage_memory::MemoryEngine;
    use futures_util::FutureExt;

    #[tokio::test]
    async fn the_removal_of_a_replica_waits_for_no_other_log() {
        let engine = Arc::new(MemoryEngine::new(1 << 20));
        let table =
            Arc::new(PartitionTable::new(Arc::new(Engines::only("memory", engine.clone())), context(Clock::start())));
        let all = [0, 1, 2].map(|partition| Assignment { id: LogId { partition, ..LogId::default() }, ..assignment() });
        assert!(table.assign(all.to_vec()).await.is_empty());
        let [deleted, soft_deleted, reopened] = all;
        let round = (table.assigning.lock().await, table.claim(&[reopened.id]));
        table.delete_soon("memory", vec![deleted.id]).now_or_never().expect("it does not wait");
        table.soft_delete(vec![soft_deleted.clone()], false).now_or_never().expect("it does not wait");
        let mut waiting = Box::pin(table.delete_soon("memory", vec![reopened.id]));
        assert_eq!(((&mut waiting).now_or_never(), table.len()), (None, 1));
        drop(round);
        waiting.await;
        table.wait_for_backlog().await;
        assert_eq!((table.len(), engine.list().await.expect("listed")), (0, vec![soft_deleted.id]));
    }
}
