//! Stores the high watermarks of all replicas in one file ([`chronik_core::partition::watermark`]).
//!
//! A leader with fewer than `min.insync.replicas` replicas commits nothing. After a crash, its consumers would get only the records
//! up to its last checkpoint. A single broker commits all its records when it starts, and does not use the file.
//!
//! The file only raises watermarks. If it is missing, damaged or outdated, the checkpoints apply.
//!
//! A value beyond its log shows that committed records are missing. The registration reports it for the elections
//! ([`chronik_core::metadata::log_comparison`]), and it stays in the file until the records are back or their loss is accepted.

use super::lists::List;
use super::{Partition, PartitionTable};
use crate::engines::state_files::WATERMARKS;
use chronik_core::ids::{LeaderEpoch, LogId, NodeId, Offset};
use chronik_core::metadata::Image;
use chronik_core::metadata::controller::Lost;
use chronik_core::metadata::log_comparison::LogEnd;
use chronik_core::partition::recovery::Recovered;
use chronik_core::partition::watermark::StoredWatermark;
use chronik_runtime::lock;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::task::Poll;
use std::time::Duration;
use tokio::sync::Notify;

/// The pause before each write. Of the five seconds that the manual promises, the rest is for two writes.
const WRITE_AFTER: Duration = Duration::from_secs(2);
/// How often a locked replica is tried for one write, and the pause in between. A busy one holds its lock for microseconds.
const LOCK_ATTEMPTS: u32 = 50;
const LOCK_PAUSE: Duration = Duration::from_millis(2);
/// The short logs of one registration. Each takes at most 50 bytes, so they fill at most half of the largest request.
const SHORT_LOGS_MAX: usize = 20_000;

type ByLog = BTreeMap<LogId, StoredWatermark>;

/// The high watermarks of a node. It has at most one for each replica.
#[derive(Default)]
pub(super) struct Watermarks {
    /// Not set on a single broker.
    directory_id: OnceLock<[u8; 16]>,
    latest: Mutex<ByLog>,
    changed: List,
    has_changes: Notify,
    /// Whether `latest` differs from the file. Held during a write.
    is_unwritten: tokio::sync::Mutex<bool>,
}

impl Watermarks {
    /// Like [`List::add_once`], and wakes the task that writes.
    #[inline]
    pub fn list(&self, id: LogId, is_listed: &AtomicBool) {
        if !is_listed.load(Ordering::SeqCst) && self.directory_id.get().is_some() {
            self.changed.add_once(id, is_listed);
            self.has_changes.notify_one();
        }
    }

    pub fn get(&self, id: LogId) -> Option<StoredWatermark> {
        lock(&self.latest).get(&id).copied()
    }

    pub fn apply(&self, id: LogId, recovered: &mut Recovered) {
        if let Some(stored) = lock(&self.latest).get(&id) {
            stored.apply(recovered);
        }
    }

    pub fn forget(&self, id: LogId) {
        lock(&self.latest).remove(&id);
    }
}

/// The content of [`WATERMARKS`].
#[derive(Serialize, Deserialize)]
struct Content {
    /// Partition, epoch and offset, by the id of the topic.
    topics: BTreeMap<String, Vec<(i32, i32, i64)>>,
    /// A restore or a recovery changes it. Their logs may use the same epochs for other records.
    directory_id: [u8; 16],
}

impl Content {
    fn of(all: &ByLog, directory_id: &[u8; 16]) -> Self {
        let mut topics = BTreeMap::<_, Vec<_>>::new();
        for (id, stored) in all {
            topics.entry(id.topic).or_default().push((id.partition, stored.epoch.0, stored.offset.0));
        }
        let topics = topics.into_iter().map(|(topic, partitions)| (topic.to_string(), partitions)).collect();
        Self { topics, directory_id: *directory_id }
    }

    fn for_directory(self, directory_id: &[u8; 16]) -> Option<ByLog> {
        let mut all = ByLog::new();
        for (topic, partitions) in self.topics {
            let topic = topic.parse().ok()?;
            for (partition, epoch, offset) in partitions {
                let stored = StoredWatermark { offset: Offset(offset), epoch: LeaderEpoch(epoch) };
                all.insert(LogId { topic, partition }, stored);
            }
        }
        (self.directory_id == *directory_id).then_some(all)
    }
}

impl PartitionTable {
    /// Call it before logs are opened, and only on the node of a cluster.
    pub async fn read_watermarks(&self, directory_id: [u8; 16]) {
        let watermarks = &self.totals().watermarks;
        watermarks.directory_id.get_or_init(|| directory_id);
        let is_unusable = match self.engines().state_files.read::<Option<Content>>(WATERMARKS).await {
            Ok(content) => {
                *lock(&watermarks.latest) = content.and_then(|it| it.for_directory(&directory_id)).unwrap_or_default();
                self.engines().state_files.is_damaged(WATERMARKS)
            }
            Err(why) => {
                tracing::warn!("the stored high watermarks cannot be read, and are written anew: {why}");
                true
            }
        };
        *watermarks.is_unwritten.lock().await = is_unusable;
    }

    /// The value of [`Lost::short`]. A log that is not open yet may turn out to be short after a crash. After a clean stop, its
    /// checkpoint shows that.
    pub fn short_logs(&self, node: NodeId, image: &Image, was_stop_clean: bool) -> Vec<(LogId, StoredWatermark)> {
        let all = lock(&self.totals().watermarks.latest).clone();
        let missing = BTreeSet::from_iter(self.offline_replicas.missing());
        let (mut short, mut unopened) = (Vec::new(), Vec::new());
        for (id, stored) in all {
            if !self.is_persistent(id) || !image.expects_records(node, id, stored) {
                continue;
            }
            match self.is_short(id, stored) {
                Some(true) => short.push((id, stored)),
                None if !was_stop_clean && !missing.contains(&id) => unopened.push((id, stored)),
                Some(false) | None => {}
            }
        }
        short.into_iter().chain(unopened).take(SHORT_LOGS_MAX).collect()
    }

    /// Whether the log ends before this high watermark. `None` if it is not open.
    pub(super) fn is_short(&self, id: LogId, stored: StoredWatermark) -> Option<bool> {
        let partition = self.get(id.topic, id.partition)?;
        let end = partition.with_epochs(|epochs, offset| LogEnd { last_epoch: epochs.latest(), offset });
        // The records below the start were deleted on purpose.
        Some(stored.offset > partition.log_state().start && end.lacks(stored))
    }

    /// Writes one line for all short logs of a registration.
    pub fn warn_of_short_logs(&self, lost: &Lost) {
        let short = Vec::from_iter(lost.short.iter().filter(|(id, stored)| self.is_short(*id, *stored) == Some(true)));
        let Some((id, stored)) = short.first() else { return };
        let Some(first) = self.get(id.topic, id.partition) else { return };
        tracing::warn!(
            topic = first.topic(),
            partition = id.partition,
            log_end = first.log_state().end.0,
            committed_end = stored.offset.0,
            logs = short.len(),
            "logs lack records that were committed before the start. They get them from another replica: start all nodes, and \
             check this node's disk. The first of them"
        );
    }

    /// Whether the stored value stays in the place of a lower one, so that the next start knows of the missing records, too.
    fn keeps_watermark(&self, partition: &Partition, new: Option<StoredWatermark>) -> bool {
        let id = partition.id();
        let Some(stored) = self.totals().watermarks.get(id) else { return false };
        if self.offline_replicas.has_former_end(id) {
            return true;
        }
        let Some((node, image)) = self.engines().owner.metadata() else { return false };
        if new.is_some_and(|new| !stored.is_after(new)) || !image.expects_records(node, id, stored) {
            return false;
        }
        // An in-sync replica has all records that are left. Before the registration, the set is that of the former process.
        let is_in_sync = image.replica_of(node, id).is_some_and(|state| state.isr.contains(&node));
        self.is_persistent(id) && !(is_in_sync && self.assignments.has_role(id))
    }

    /// Returns whether one has changed. A replica that stays locked keeps its former value, and stays listed.
    async fn collect_watermarks(&self) -> bool {
        let watermarks = &self.totals().watermarks;
        let mut left = watermarks.changed.take();
        let mut has_changed = false;
        for _ in 0..LOCK_ATTEMPTS {
            for id in std::mem::take(&mut left) {
                let Some(partition) = self.get(id.topic, id.partition) else { continue };
                match partition.take_watermark() {
                    Poll::Pending => _ = left.insert(id),
                    Poll::Ready(new) if self.keeps_watermark(&partition, new) => {}
                    Poll::Ready(Some(new)) if self.is_persistent(id) => {
                        has_changed |= lock(&watermarks.latest).insert(id, new) != Some(new);
                    }
                    Poll::Ready(_) => has_changed |= lock(&watermarks.latest).remove(&id).is_some(),
                }
            }
            if left.is_empty() {
                return has_changed;
            }
            self.runtime().sleep(LOCK_PAUSE).await;
        }
        left.into_iter().for_each(|id| watermarks.changed.add(id));
        watermarks.has_changes.notify_one();
        has_changed
    }

    /// Writes the file if a watermark has changed.
    async fn store_watermarks(&self) -> io::Result<()> {
        let watermarks = &self.totals().watermarks;
        let Some(directory_id) = watermarks.directory_id.get() else { return Ok(()) };
        let mut is_unwritten = watermarks.is_unwritten.lock().await;
        *is_unwritten |= self.collect_watermarks().await;
        if *is_unwritten {
            let mut all = lock(&watermarks.latest).clone();
            // Replicas may have been removed while the node was down.
            all.retain(|id, _| self.assignments.contains(*id));
            self.engines().state_files.write(WATERMARKS, Content::of(&all, directory_id)).await?;
            *is_unwritten = false;
        }
        Ok(())
    }

    /// At a stop. A replica without new records saves no checkpoint, although its watermark may have risen.
    pub(super) async fn store_last_watermarks(&self) {
        if let Err(why) = self.store_watermarks().await {
            warn_of_failure(&why);
        }
    }
}

fn warn_of_failure(why: &io::Error) {
    tracing::warn!(
        "{WATERMARKS} in the data directory cannot be written: {why}. After a restart, the latest records are readable only \
         when enough replicas are in sync"
    );
}

/// Runs forever. It sleeps while no watermark changes.
pub async fn run(table: Arc<PartitionTable>) {
    let mut has_failed = false;
    loop {
        table.runtime().sleep(WRITE_AFTER).await;
        // A stop aborts this task. The write must keep its lock, or it would overlap the last one.
        let writing = table.clone();
        let stored = table.runtime().spawn_with_result(async move { writing.store_watermarks().await }).await;
        let stored = stored.unwrap_or_else(|ended| Err(io::Error::other(ended)));
        match &stored {
            Ok(()) => table.totals().watermarks.has_changes.notified().await,
            Err(why) if !has_failed => warn_of_failure(why),
            Err(_) => {}
        }
        has_failed = stored.is_err();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engines::Engines;
    use crate::partitions::table::Assignment;
    use crate::partitions::tests::{assignment, context};
    use chronik_core::ids::TopicId;
    use chronik_runtime::clock::Clock;
    use chronik_storage_memory::MemoryEngine;
    use std::sync::mpsc;

    const FORMAT_1: &str = r#"{"topics":{"07070707070707070707070707070707":[[2,3,100]]},"directory_id":[1,1,1,1,1,1,1,1,1,1,1,1,1,1,1,1]}"#;

    #[tokio::test]
    async fn a_replica_that_stays_locked_is_left_for_the_next_write() {
        let engines = Arc::new(Engines::only("memory", Arc::new(MemoryEngine::new(1 << 20))));
        let table = Arc::new(PartitionTable::new(engines, context(Clock::start())));
        let watermarks = &table.totals().watermarks;
        watermarks.directory_id.get_or_init(|| [1; 16]);
        let ids = [0, 1].map(|partition| LogId { partition, ..LogId::default() });
        assert!(table.assign(ids.map(|id| Assignment { id, ..assignment() }).into()).await.is_empty());
        let hanging = table.get(ids[0].topic, 0).expect("it is open");
        let (locks, is_locked) = mpsc::channel();
        let (_ends_with_the_test, ended) = mpsc::channel::<()>();
        std::thread::spawn(move || {
            hanging.with_epochs(|_, _| {
                locks.send(()).expect("the test waits");
                ended.recv_timeout(Duration::from_secs(60))
            })
        });
        is_locked.recv().expect("the thread runs");
        table.collect_watermarks().await;
        assert_eq!(watermarks.changed.take(), BTreeSet::from([ids[0]]));
    }

    #[test]
    fn format_1_is_read_only_in_its_own_directory() {
        let read =
            |bytes: &[u8], directory_id| serde_json::from_slice::<Content>(bytes).ok()?.for_directory(&directory_id);
        let stored = StoredWatermark { offset: Offset(100), epoch: LeaderEpoch(3) };
        let all = ByLog::from([(LogId { topic: TopicId([7; 16]), partition: 2 }, stored)]);
        assert_eq!(serde_json::to_string(&Content::of(&all, &[1; 16])).expect("JSON"), FORMAT_1);
        assert_eq!(read(FORMAT_1.as_bytes(), [1; 16]), Some(all));
        assert_eq!(read(FORMAT_1.as_bytes(), [2; 16]), None);
    }
}
