//! Coordinators on this broker: one [`Shard`] for each partition of an internal topic that it leads. Groups, transactions,
//! the states of share partitions and the schema registry are the four [`Kind`]s.
//!
//! - [`shard`]: runs one coordinator: appends its records, sends replies when they are committed, and handles its
//!   timeouts.
//! - [`loading`]: reads the records from the log. `topic`: creates the internal topic.
//! - [`lookup`]: finds the coordinator of a group or transactional id in the cluster.

pub mod leadership;
pub mod loading;
pub mod lookup;
pub mod shard;
#[cfg(test)]
mod tests;
mod topic;

use bytes::Bytes;
use chronik_core::coordinator::{StateMachine, coordinator_partition};
use chronik_core::ids::{LeaderEpoch, NodeId, TopicId};
use chronik_core::metadata::{Image, Topic};
use chronik_core::time::Now;
use chronik_proto_kafka::ErrorCode;
use chronik_replicas::metadata::MetadataLog;
use chronik_replicas::partitions::PartitionTable;
use chronik_runtime::{TaskHandle, lock};
use shard::Shard;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};
use tokio::sync::oneshot;

/// What one kind of coordinators manages.
pub trait Kind: Send + Sync + 'static {
    type Reply: Send + 'static;
    type Machine: StateMachine<Key = oneshot::Sender<Self::Reply>, Reply = Self::Reply>;

    /// The internal topic that stores the records.
    const TOPIC: &'static str;
    /// What log messages call the managed objects.
    const WHAT: &'static str;
    /// Whether a record is valid only together with others. Then a coordinator is loaded again after an append with an unknown
    /// result: see [`shard`]. Otherwise the next record with the same key replaces it completely.
    const HAS_DEPENDENT_RECORDS: bool;

    /// A state machine without any records.
    fn machine(&self) -> Self::Machine;

    /// All records were replayed. The state machine serves requests from now on.
    fn loaded(&self, machine: &mut Self::Machine, now: Now);

    /// Carries out an action of a state machine. Called without its lock.
    fn act(&self, shard: &Arc<Shard<Self>>, action: <Self::Machine as StateMachine>::Action)
    where
        Self: Sized;

    /// A request about this group or transactional id that changes nothing. Only its coordinator answers it in a way that
    /// [`Kind::is_confirmed`] recognises. `None` if only brokers ask these coordinators, since brokers retry.
    fn confirmation(_id: char) -> Option<Bytes> {
        None
    }

    fn is_confirmed(_answer: Bytes) -> bool {
        false
    }
}

/// All coordinators of a kind on this broker.
pub struct Coordinators<K: Kind> {
    kind: Arc<K>,
    node: NodeId,
    metadata: MetadataLog,
    partitions: Arc<PartitionTable>,
    shards: RwLock<BTreeMap<i32, RunningShard<K>>>,
    /// Not an asynchronous lock: a request that is not being polled yet must not block the others.
    shard_tasks: Mutex<ShardTasks>,
}

/// A running coordinator.
struct RunningShard<K: Kind> {
    /// The id of the internal topic, which may be deleted and created again.
    topic: TopicId,
    /// The leader epoch of the partition. Other brokers may have been coordinators between two epochs.
    epoch: LeaderEpoch,
    /// The task replaces it when it is outdated.
    shard: Arc<Mutex<Arc<Shard<K>>>>,
    task: TaskHandle,
}

/// The state of [`Coordinators::update`].
struct ShardTasks {
    /// Completed when the tasks of the coordinators have ended.
    ended: Vec<oneshot::Receiver<()>>,
    newest: Arc<Image>,
}

impl<K: Kind> Coordinators<K> {
    /// Starts the coordinators for the existing partitions of the topic. Their records are loaded in the background.
    pub fn start(kind: K, node: NodeId, metadata: MetadataLog, partitions: Arc<PartitionTable>) -> Self {
        let newest = metadata.image();
        let coordinators = Self {
            kind: Arc::new(kind),
            node,
            metadata,
            partitions,
            shards: RwLock::default(),
            shard_tasks: Mutex::new(ShardTasks { ended: Vec::new(), newest }),
        };
        coordinators.update(coordinators.metadata.image());
        coordinators
    }

    fn shard_tasks(&self) -> MutexGuard<'_, ShardTasks> {
        // Its parts are changed one after the other, and each is valid by itself.
        lock(&self.shard_tasks)
    }

    /// Starts a coordinator for each partition of the topic that this broker leads, and stops those of other partitions.
    /// `image` may be newer than the published one, since listeners run before the publication.
    pub fn update(&self, image: Arc<Image>) {
        let mut shard_tasks = self.shard_tasks();
        let ShardTasks { ended, newest } = &mut *shard_tasks;
        ended.retain_mut(|ended| matches!(ended.try_recv(), Err(oneshot::error::TryRecvError::Empty)));
        // Updated under the lock, so that an older image never replaces the result of a newer one.
        if newest.position().next < image.position().next {
            *newest = image;
        }
        let image = newest.clone();
        let Some(topic) = image.topic(K::TOPIC).filter(|topic| topic.internal) else { return };
        let mut shards = self.shards.write().unwrap_or_else(PoisonError::into_inner);
        stop_shards(&mut shards, |running| running.topic != topic.id);
        for index in 0..partitions_of(topic) {
            let partition = self.partitions.get(topic.id, index).filter(|partition| partition.status().leads);
            let epoch = partition.as_ref().map(|partition| partition.status().epoch);
            if shards.get(&index).is_some_and(|running| Some(running.epoch) != epoch)
                && let Some(running) = shards.remove(&index)
            {
                running.task.abort();
            }
            let (Some(partition), Some(epoch)) = (partition, epoch) else { continue };
            shards.entry(index).or_insert_with(|| {
                let shard = Arc::new(Mutex::new(Shard::new(partition, epoch, self.kind.clone())));
                let current = shard.clone();
                let (end, has_ended) = oneshot::channel::<()>();
                ended.push(has_ended);
                let task = self.partitions.runtime().spawn_abortable(async move {
                    // Dropped with the task, also if that is aborted.
                    let _end = end;
                    loop {
                        let running = lock(&current).clone();
                        let partition = running.partition().clone();
                        let task = partition.runtime().tasks().named("coordinator").on(K::TOPIC, index);
                        match task.attempt(running.run()).await {
                            Ok(successor) => *lock(&current) = successor,
                            Err(panicked) => {
                                let failed = lock(&current).clone();
                                *lock(&current) = failed.abandon();
                                panicked.wait().await;
                            }
                        }
                    }
                });
                RunningShard { topic: topic.id, epoch, shard, task }
            });
        }
    }

    /// The coordinator of a group or transactional id, if it runs on this broker.
    pub fn find(&self, id: &str) -> Result<Arc<Shard<K>>, ErrorCode> {
        let image = self.metadata.image();
        let topic = image.topic(K::TOPIC).ok_or(ErrorCode::COORDINATOR_NOT_AVAILABLE)?;
        self.find_partition(topic, coordinator_partition(id, partitions_of(topic)))
    }

    /// The coordinator of a partition of the topic, if it runs on this broker.
    pub(crate) fn find_partition(&self, topic: &Topic, index: i32) -> Result<Arc<Shard<K>>, ErrorCode> {
        let shards = self.shards.read().unwrap_or_else(PoisonError::into_inner);
        let running = shards.get(&index).filter(|running| running.topic == topic.id);
        match running {
            Some(running) => Ok(lock(&running.shard).clone()),
            None if topic.partition(index).is_some_and(|facts| facts.leader != Some(self.node)) => {
                Err(ErrorCode::NOT_COORDINATOR)
            }
            None => Err(ErrorCode::COORDINATOR_NOT_AVAILABLE),
        }
    }

    pub fn shards(&self) -> Vec<Arc<Shard<K>>> {
        let shards = self.shards.read().unwrap_or_else(PoisonError::into_inner);
        shards.values().map(|running| lock(&running.shard).clone()).collect()
    }

    /// Runs a command on each loaded coordinator, with metadata that has all topics that its records can name. Omits
    /// coordinators whose leadership is not published yet.
    pub(crate) fn with_current_image(&self, command: impl Fn(&Image, &mut K::Machine)) {
        for shard in self.shards() {
            shard.if_loaded(|machine, _| {
                let (image, log) = (self.metadata.image(), shard.partition().id());
                if image.partition(log.topic, log.partition).is_some_and(|it| it.leader_epoch >= shard.epoch()) {
                    command(&image, machine);
                }
            });
        }
    }

    /// Stops the coordinators of a deleted topic.
    pub fn topic_deleted(&self, id: TopicId) {
        let mut shards = self.shards.write().unwrap_or_else(PoisonError::into_inner);
        stop_shards(&mut shards, |running| running.topic == id);
    }

    /// Stops all coordinators.
    pub async fn stop(&self) {
        stop_shards(&mut self.shards.write().unwrap_or_else(PoisonError::into_inner), |_| true);
        let stopping = std::mem::take(&mut self.shard_tasks().ended);
        for ended in stopping {
            let _ = ended.await;
        }
    }
}

/// Stops coordinators. Waiting requests get "not available", and their clients look up the new coordinator.
fn stop_shards<K: Kind>(shards: &mut BTreeMap<i32, RunningShard<K>>, condition: impl Fn(&RunningShard<K>) -> bool) {
    shards.retain(|_, running| {
        let stops = condition(running);
        if stops {
            running.task.abort();
        }
        !stops
    });
}

pub fn partitions_of(topic: &Topic) -> i32 {
    i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX)
}
