//! The logs of deleted topics that can be restored, and the records that a lower retention is about to hide.
//!
//! Such a log is closed, so it uses no memory and no descriptors. The controller still counts on its records. So the
//! table records how far the log reached, and does not serve one that has less when it is opened again.

mod uploaded;

use super::backlog::Backlog;
use super::opening::{Opened, open_existing};
use super::{Assignment, OPENING_MAX, OpenError, PartitionTable};
use crate::engines::Engines;
use crate::partitions::Partition;
use chronik_core::copies::LogLocation;
use chronik_core::ids::{LogId, Offset, TopicId};
use chronik_core::metadata::undo::Hidden;
use chronik_core::partition::checkpoint::Checkpoint;
use chronik_core::pending::Pending;
use chronik_core::time::Timestamp;
use chronik_runtime::lock;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use tokio::sync::Notify;

/// The part of the table for undo.
#[derive(Default)]
pub struct SoftDeletedLogs {
    logs: Mutex<BTreeMap<LogId, Arc<SoftDeletedLog>>>,
    /// Notified when a log is added.
    added: Notify,
    /// Records that the controller has yet to hide. At most one entry for each replica.
    to_hide: Mutex<BTreeMap<LogId, Hidden>>,
    /// Notified when there are more soft-deleted bytes, or records to hide.
    pub changed: Notify,
}

/// The log of a deleted topic.
pub(super) struct SoftDeletedLog {
    storage: String,
    /// Locked while it is carried out.
    next: tokio::sync::Mutex<Option<Step>>,
    known: Mutex<Known>,
    trimming: uploaded::Trimming,
}

enum Step {
    Close(Arc<Partition>, Option<Checkpoint>),
    /// A single broker does not open these logs before it serves clients.
    Inspect(Box<Assignment>),
}

#[derive(Clone, Copy, Default)]
struct Known {
    bytes: u64,
    /// The log must exist and reach this offset. `None` if nothing relies on it that the controller does not know of.
    promised: Option<Offset>,
    is_missing: bool,
}

impl SoftDeletedLogs {
    pub(super) fn get(&self, id: LogId) -> Option<Arc<SoftDeletedLog>> {
        lock(&self.logs).get(&id).cloned()
    }

    pub fn contains(&self, id: LogId) -> bool {
        lock(&self.logs).contains_key(&id)
    }

    pub(in crate::partitions) fn logs(&self) -> BTreeSet<LogId> {
        lock(&self.logs).keys().copied().collect()
    }

    pub(super) fn forget(&self, id: LogId) {
        lock(&self.logs).remove(&id);
    }

    /// Whether a single broker has found the log missing at its start, or has discarded it.
    pub fn is_missing(&self, id: LogId) -> bool {
        self.get(id).is_some_and(|log| lock(&log.known).is_missing)
    }

    /// The bytes of the deleted topics in this storage engine.
    pub fn deleted_bytes(&self, storage: &str) -> u64 {
        lock(&self.logs).values().filter(|log| log.storage == storage).map(|log| lock(&log.known).bytes).sum()
    }

    /// Asks for records to be hidden, instead of deleting them.
    pub(in crate::partitions) fn hide(&self, id: LogId, hidden: Hidden) {
        lock(&self.to_hide).insert(id, hidden);
        self.changed.notify_one();
    }

    pub fn to_hide(&self, count_max: usize) -> BTreeMap<LogId, Hidden> {
        lock(&self.to_hide).iter().take(count_max).map(|(id, hidden)| (*id, *hidden)).collect()
    }

    /// The controller has decided on these.
    pub fn hidden(&self, decided: &BTreeMap<LogId, Hidden>) {
        lock(&self.to_hide).retain(|id, hidden| decided.get(id) != Some(hidden));
    }
}

impl SoftDeletedLog {
    /// Carries out the next step. Afterwards the log is closed.
    pub(super) async fn settle(&self, engines: &Engines, id: LogId, now: Timestamp) {
        let mut next = self.next.lock().await;
        if let Some(Step::Close(..)) = &*next {
            let _is_written_when_it_is_opened_again = engines.write_log_identity(id).await;
        }
        match next.take() {
            None => return,
            Some(Step::Close(partition, checkpoint)) => match partition.checkpointer.close_log(checkpoint).await {
                Ok(()) => {
                    // A truncation may have been in progress.
                    let (end, mut known) = (partition.log_state().end, lock(&self.known));
                    known.promised = known.promised.map(|promised| promised.min(end));
                }
                Err(why) => tracing::warn!(
                    topic = partition.topic(),
                    partition = id.partition,
                    error = &why as &dyn std::error::Error,
                    "the log of a deleted topic could not be closed: it is checked if the topic is restored"
                ),
            },
            Some(Step::Inspect(wanted)) => match open_existing(engines, *wanted, now).await {
                Ok(Opened { log, .. }) => {
                    let state = log.state();
                    *lock(&self.known) = Known { bytes: state.bytes, promised: Some(state.end), is_missing: false };
                    let _is_written_when_it_is_opened_again = engines.write_log_identity(id).await;
                    let _is_checked_at_a_restore = Pending::start(|done| log.close(done)).await;
                }
                // Other errors are found again at a restore.
                Err(why) => lock(&self.known).is_missing = matches!(why, OpenError::Missing { .. }),
            },
        }
        engines.release(id);
    }

    /// Drops the next step, or waits until it is done. The log is about to be deleted.
    pub(super) async fn abandon(&self) {
        self.next.lock().await.take();
    }

    /// Opens the log of a restored topic.
    pub(super) async fn open(
        &self,
        engines: &Engines,
        wanted: Assignment,
        now: Timestamp,
    ) -> Result<Opened, OpenError> {
        self.settle(engines, wanted.id, now).await;
        let Some(promised) = lock(&self.known).promised else { return open_existing(engines, wanted, now).await };
        let lost = OpenError::Lost { topic: wanted.topic.clone(), index: wanted.id.partition };
        match open_existing(engines, Assignment { may_create: false, ..wanted.clone() }, now).await {
            Ok(opened) if opened.recovered.log.end < promised => Err(lost),
            Ok(opened) => Ok(Opened { wanted, ..opened }),
            Err(OpenError::Missing { .. }) => Err(lost),
            Err(failure) => Err(failure),
        }
    }
}

impl PartitionTable {
    /// Drops the replicas of a deleted topic, and keeps their logs. In a cluster, a log that is not open was never created,
    /// or the controller knows of its problem. With `is_alone` it is inspected later.
    pub async fn soft_delete(&self, replicas: Vec<Assignment>, is_alone: bool) {
        let replicas = replicas.into_iter().map(|replica| (replica.id, replica)).collect();
        let soft_delete = |_: &mut Backlog, id, replica: Assignment| {
            let storage = replica.storage.clone();
            let trimming = uploaded::Trimming::new(&replica);
            let open = self.replicas.write().unwrap_or_else(PoisonError::into_inner).remove(&id);
            let (next, known) = match open {
                Some(partition) => {
                    let (checkpoint, promised) = partition.close_to_soft_delete();
                    let known =
                        Known { bytes: partition.log_state().bytes, promised: Some(promised), is_missing: false };
                    (Some(Step::Close(partition, checkpoint)), known)
                }
                None if self.soft_deleted.contains(id) => return,
                None if is_alone => {
                    (Some(Step::Inspect(Box::new(replica))), Known { promised: Some(Offset::ZERO), ..Known::default() })
                }
                // The controller has not learned whether the log is still on that disk. An empty one must not take its place.
                None if self.engines.disks.lacks_disk(id)
                    && (!replica.is_only_copy || self.engines.created.contains(id)) =>
                {
                    (None, Known { promised: Some(Offset::ZERO), ..Known::default() })
                }
                None => (None, Known::default()),
            };
            let log =
                SoftDeletedLog { storage, next: tokio::sync::Mutex::new(next), known: Mutex::new(known), trimming };
            lock(&self.soft_deleted.logs).insert(id, Arc::new(log));
        };
        self.unassign_each(replicas, soft_delete).await;
        self.soft_deleted.added.notify_one();
        self.soft_deleted.changed.notify_one();
    }

    /// Deletes the logs of a deleted topic, although the metadata still keeps it. They count as missing.
    pub async fn discard_soft_deleted(&self, topic: TopicId) {
        let _guard = self.assigning.lock().await;
        let of_topic = LogId { topic, partition: 0 }..=LogId { topic, partition: i32::MAX };
        let logs: Vec<_> = lock(&self.soft_deleted.logs).range(of_topic).map(|(id, log)| (*id, log.clone())).collect();
        for (id, log) in logs {
            log.abandon().await;
            if self.engines.delete(&log.storage, id).await.is_ok() {
                *lock(&log.known) = Known { bytes: 0, promised: Some(Offset::ZERO), is_missing: true };
            }
        }
    }

    /// The bytes of deleted topics and of hidden records, by storage engine and topic. Each further disk counts as an engine.
    pub fn soft_deleted_bytes(&self) -> BTreeMap<String, BTreeMap<TopicId, u64>> {
        self.soft_deleted_bytes_by_location()
            .into_iter()
            .map(|(location, bytes)| (location.to_string(), bytes))
            .collect()
    }

    pub fn soft_deleted_bytes_by_location(&self) -> BTreeMap<LogLocation, BTreeMap<TopicId, u64>> {
        let mut all = BTreeMap::<LogLocation, BTreeMap<TopicId, u64>>::new();
        let mut add = |storage: &str, id: LogId, bytes: u64| {
            *all.entry(self.engines.location(id, storage)).or_default().entry(id.topic).or_default() += bytes;
        };
        lock(&self.soft_deleted.logs).iter().for_each(|(id, log)| add(&log.storage, *id, lock(&log.known).bytes));
        for partition in self.listed(&self.totals().hiding, Partition::hides) {
            if let bytes @ 1.. = partition.hidden_bytes()
                && let Some(wanted) = self.assignments.get(partition.id())
            {
                add(&wanted.storage, partition.id(), bytes);
            }
        }
        all
    }
}

/// Closes the logs of deleted topics, forever. The deletion does not wait for their syncs.
pub async fn run(table: Arc<PartitionTable>) {
    loop {
        table.soft_deleted.added.notified().await;
        let is_due = |log: &SoftDeletedLog| log.next.try_lock().is_ok_and(|next| next.is_some());
        let due = |(id, log): (&LogId, &Arc<SoftDeletedLog>)| is_due(log).then(|| (*id, log.clone()));
        let due: Vec<_> = lock(&table.soft_deleted.logs).iter().filter_map(due).collect();
        let mut closing = FuturesUnordered::new();
        for (id, log) in due {
            if closing.len() == OPENING_MAX {
                closing.next().await;
            }
            let (engines, now) = (table.engines.clone(), table.runtime().wall());
            closing.push(table.runtime().spawn_with_result(async move { log.settle(&engines, id, now).await }));
        }
        while closing.next().await.is_some() {}
    }
}
