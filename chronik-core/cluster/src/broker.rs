//! Applies the metadata to this broker: opens logs, assigns roles, deletes logs, and starts and stops coordinators.

use crate::groups::Groups;
use crate::schemas::Registry;
use crate::share_states::ShareStates;
use crate::transactions::Transactions;
use async_trait::async_trait;
use chronik_core::driver::{Part, RoleChange};
use chronik_core::ids::{LeaderEpoch, LogId, NodeId};
use chronik_core::metadata::controller::Lost;
use chronik_core::metadata::controller::forecast::Order;
use chronik_core::metadata::dynamic_broker_config::DynamicBrokerConfig;
use chronik_core::metadata::features::{LOG_FORMAT, RELEASE, RELEASE_0_6};
use chronik_core::metadata::undo::Undo;
use chronik_core::metadata::{Change, Delta, Image, Topic};
use chronik_core::partition::flush::Flush;
use chronik_core::partition::leader::Durability;
use chronik_core::partition::replicas::Membership;
use chronik_core::wal::Survives;
use chronik_replicas::engines::disks::is_loss_reported;
use chronik_replicas::metadata::MetadataListener;
use chronik_replicas::partitions::PartitionTable;
use chronik_replicas::partitions::compaction::Compactions;
use chronik_replicas::partitions::maintenance::Rules;
use chronik_replicas::partitions::table::Assignment;
use chronik_runtime::metrics::Metrics;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// Applies the metadata to the replicas of this broker: opens logs, assigns roles and deletes logs.
pub struct ReplicaManager {
    pub node: NodeId,
    /// This is a single broker.
    pub is_alone: bool,
    /// How long an in-sync replica may lag behind (`replica.lag.time.max.ms`).
    pub replica_lag_max: Duration,
    pub partitions: Arc<PartitionTable>,
    pub metrics: Arc<Metrics>,
    pub compactions: Arc<Compactions>,
    /// Set when the coordinators have started.
    pub groups: OnceLock<Arc<Groups>>,
    pub transactions: OnceLock<Arc<Transactions>>,
    pub share_states: OnceLock<Arc<ShareStates>>,
    pub schemas: OnceLock<Arc<Registry>>,
}

/// How long a single broker waits for all its logs before it serves those that are checked. Most starts take less, and their
/// clients see no errors.
const SERVE_AFTER: Duration = Duration::from_millis(500);

/// Whether the leaders of the topic's partitions are coordinators.
fn has_coordinators(topic: &Topic) -> bool {
    topic.internal
}

fn logs(topic: &Topic) -> impl Iterator<Item = LogId> {
    (0..).zip(&topic.partitions).map(|(partition, _)| LogId { topic: topic.id, partition })
}

impl ReplicaManager {
    fn assignment(&self, image: &Image, topic: &Topic, partition: i32) -> Option<Assignment> {
        let facts = topic.partition(partition)?;
        if !facts.replicas.contains(&self.node) {
            return None;
        }
        let id = LogId { topic: topic.id, partition };
        let part = if facts.leader == Some(self.node) {
            let membership = Membership {
                replicas: facts.replicas.iter().copied().collect(),
                in_sync: facts.isr.iter().copied().collect(),
                in_sync_min: facts.in_sync_min(&topic.config),
                partition_epoch: facts.partition_epoch,
            };
            let read_only = topic.mirror_state().filter(|state| !state.accepts_writes());
            let unclean_epoch = facts.unclean_epoch.filter(|_| image.feature_level(RELEASE) >= RELEASE_0_6);
            Part::Lead { membership, lag_max: self.replica_lag_max, floor: image.floor(id), read_only, unclean_epoch }
        } else {
            Part::Follow {
                leader: facts.leader_to_follow(self.node),
                unclean_epoch: facts.unclean_epoch,
                uncompared_epoch: facts.uncompared.get(&self.node).copied(),
            }
        };
        let (durability, flush) = match (topic.config.durability, topic.config.flush()) {
            // After a change to `fsync`, each replica syncs all records before it reports them. The leader cannot count durable
            // ends yet: followers of earlier releases do not sync in this state.
            (Durability::Fsync, flush) if facts.unsynced && !self.is_alone => {
                (Durability::Replicated, Flush { messages: 1, ..flush })
            }
            configured => configured,
        };
        // The leader and its followers use different lists. In-sync replicas are never throttled.
        let moves = image.throttles_move(topic, facts);
        let throttled = if facts.leader == Some(self.node) {
            moves || topic.config.leader_throttled_replicas.contains(partition, self.node)
        } else {
            let is_listed = topic.config.follower_throttled_replicas.contains(partition, self.node);
            (is_listed || moves && facts.adding.contains(&self.node)) && !facts.isr.contains(&self.node)
        };
        Some(Assignment {
            id,
            topic: topic.name.to_string(),
            storage: topic.config.storage.clone(),
            second_engine: topic.config.second_engine.clone(),
            // Another topic may have the name of a deleted one.
            metrics: if topic.undo.deleted.is_some() { Arc::default() } else { self.metrics.topic(&topic.name) },
            role_change: RoleChange { epoch: facts.leader_epoch, durability, flush, throttled, part },
            segment_bytes: topic.config.segment_bytes,
            is_replaceable: facts.leader.is_some_and(|leader| leader != self.node) && !facts.depends_on(self.node),
            may_create: true,
            is_only_copy: facts.is_only_copy(self.node),
            undo_state: topic.undo.state_of(partition),
            outcomes: topic.undo.outcomes.clone(),
            tier: image.tier(topic, partition),
            mirrored: topic.mirror.as_ref().and_then(|mirror| mirror.log(partition)),
        })
    }

    fn assignments<'a>(&self, image: &Image, topics: impl Iterator<Item = &'a Arc<Topic>>) -> Vec<Assignment> {
        topics.flat_map(|topic| logs(topic).filter_map(|log| self.assignment(image, topic, log.partition))).collect()
    }

    fn has_log(&self, log: LogId) -> bool {
        self.partitions.assignments.contains(log) || self.partitions.soft_deleted.contains(log)
    }

    /// Closes the logs of a deleted topic that can be restored.
    async fn soft_delete(&self, image: &Image, topic: &Topic) {
        let (mut soft_deleted, mut moved) = (Vec::new(), Vec::new());
        for log in logs(topic) {
            match self.assignment(image, topic, log.partition) {
                Some(replica) => soft_deleted.push(Assignment { may_create: false, ..replica }),
                None => moved.extend(Some(log).filter(|log| self.has_log(*log))),
            }
        }
        self.partitions.soft_delete(soft_deleted, self.is_alone).await;
        self.delete_logs(&topic.config.storage, moved).await;
    }

    /// Deletes the logs of a topic whose deletion is final, and what the coordinators know of it.
    async fn delete(&self, image: &Image, topic: &Topic) {
        self.delete_logs(&topic.config.storage, logs(topic).collect()).await;
        if let Some(groups) = self.groups.get() {
            if topic.undo.deleted.is_none() {
                groups.topic_deleted(&topic.name, topic.id);
            }
            if *topic.undo != Undo::default() {
                groups.follow_topic(image, topic.id);
            }
        }
        if let Some(transactions) = self.transactions.get() {
            transactions.topic_deleted(&topic.name, topic.id);
        }
        if let Some(share_states) = self.share_states.get() {
            share_states.topic_deleted(&topic.name, topic.id);
        }
    }

    async fn delete_logs(&self, storage: &str, logs: Vec<LogId>) {
        if !logs.is_empty() {
            self.partitions.delete_soon(storage, logs).await;
        }
        // A single broker has no change of a leader that would wait.
        if self.is_alone {
            self.partitions.wait_for_backlog().await;
        }
    }

    /// Deletes the replicas that [`Self::open_without_role`] has opened by older metadata, and that this image no longer gives to
    /// this node. No listener sees the changes in between.
    async fn delete_former(&self, image: &Image) {
        for former in self.partitions.assignments.filter(|log| image.replica_of(self.node, log).is_none()) {
            self.delete_logs(&former.storage, vec![former.id]).await;
            if image.topic(&former.topic).is_none() {
                self.metrics.forget_topic(&former.topic);
            }
        }
    }

    /// Opens all replicas of this node without a role, also those of soft-deleted topics, and returns the logs that are
    /// missing or have lost data. Roles are assigned after this process is registered. Missing logs are also created
    /// only then: if they were created earlier and the process was killed, the next process would find an empty log
    /// instead of a missing one.
    pub async fn open_without_role(&self, image: &Image) -> Lost {
        let without_role = |mut assignment: Assignment| {
            assignment.role_change.epoch = LeaderEpoch(-1);
            assignment.role_change.part = Part::Follow { leader: None, unclean_epoch: None, uncompared_epoch: None };
            assignment.is_replaceable = false;
            assignment.may_create = false;
            assignment
        };
        let all = self.assignments(image, image.topics().chain(image.soft_deleted_topics()));
        let all: Vec<_> = all.into_iter().map(without_role).collect();
        let is_volatile = |assignment: &&Assignment| {
            let stored = self.partitions.engines().registry.stored(&assignment.storage);
            stored.is_some_and(|stored| stored.survives == Survives::Nothing)
        };
        let mut damaged: BTreeSet<_> = all.iter().filter(is_volatile).map(|assignment| assignment.id).collect();
        let engines = self.partitions.engines();
        self.expect_replicas(image).await;
        self.assign(all).await;
        let mut missing = self.partitions.offline_replicas.missing();
        damaged.extend(self.partitions.offline_replicas.damaged());
        damaged.extend(missing.iter().filter(|log| engines.absent.is_given_up(**log)));
        for log in engines.disks.doubted().into_iter().filter(|log| is_loss_reported(image, self.node, *log)) {
            if !image.replica_of(self.node, log).is_some_and(|state| state.is_only_copy(self.node)) {
                damaged.insert(log);
            } else if !missing.contains(&log) {
                // The controller lets an only copy lead if its log is missing, but not if it is damaged.
                missing.push(log);
            }
        }
        Lost { damaged: damaged.into_iter().collect(), missing, ..Lost::NOTHING }
    }

    /// Call it before the logs are opened. It also logs what the options of this start give up.
    async fn expect_replicas(&self, image: &Image) {
        let (engines, node) = (self.partitions.engines(), self.node.0);
        engines.expect_replicas(self.node, image);
        if !engines.orders.serve_copies.is_empty() {
            let order = Order::ServeCopy { node, topics: engines.orders.serve_copies.clone() };
            self.partitions.log_loss(self.node, image, &order).await;
        }
        if engines.replaces_directory && image.broker(self.node).is_some() {
            self.partitions.log_loss(self.node, image, &Order::ReplaceNode { node }).await;
        }
    }

    fn set_known_offline(&self, image: &Image) {
        let known = image.broker(self.node).map(|broker| broker.offline.clone());
        self.partitions.offline_replicas.set_known_offline(known.unwrap_or_default());
    }

    fn set_throttles(&self, image: &Image) {
        let [leader_throttled_rate, follower_throttled_rate] = image.throttled_rates(self.node);
        let rates = DynamicBrokerConfig { leader_throttled_rate, follower_throttled_rate, ..Default::default() };
        self.partitions.throttling().configure(self.partitions.runtime().monotonic(), rates);
    }

    fn set_log_format(&self, image: &Image) {
        self.partitions.engines().allow_format(image.feature_level(LOG_FORMAT));
    }

    async fn assign(&self, assignments: Vec<Assignment>) {
        self.partitions.assign_within(assignments, None).await;
    }

    /// Starts and stops coordinators according to the image.
    fn update_coordinators(&self, image: &Arc<Image>) {
        if let Some(groups) = self.groups.get() {
            groups.update_shards(image.clone());
        }
        if let Some(transactions) = self.transactions.get() {
            transactions.update_shards(image.clone());
        }
        if let Some(share_states) = self.share_states.get() {
            share_states.coordinators.update(image.clone());
        }
        if let Some(schemas) = self.schemas.get() {
            schemas.coordinators.update(image.clone());
        }
    }

    /// The maintenance reads the published image, so a visit after the assignment may have come too early.
    fn wake_maintenance(&self, image: &Image, change: &Change) {
        let wake = |log: LogId| {
            self.partitions.get(log.topic, log.partition).iter().for_each(|it| it.listed.wake_maintenance())
        };
        match *change {
            Change::PartitionAdded { topic, partition }
            | Change::PartitionChanged { topic, partition }
            | Change::Remote(LogId { topic, partition }) => wake(LogId { topic, partition }),
            Change::TopicConfig(id) => {
                let Some(topic) = image.topic_by_id(id) else { return };
                logs(topic).for_each(wake);
                self.compactions.topic_configured(topic);
            }
            _ => {}
        }
    }

    fn reconfigure(&self, topic: &Topic) {
        for partition in 0..i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX) {
            let Some(replica) = self.partitions.get(topic.id, partition) else { continue };
            if let Some(segmented) = replica.log().segmented() {
                segmented.set_segment_bytes(topic.config.segment_bytes);
            }
        }
    }
}

#[async_trait]
impl MetadataListener for ReplicaManager {
    async fn begin(&self, image: &Arc<Image>) {
        self.set_throttles(image);
        self.set_log_format(image);
        self.set_known_offline(image);
        let engines = self.partitions.engines();
        engines.owner.follow(self.node, image);
        match self.is_alone {
            true => self.expect_replicas(image).await,
            // The controller must know of each loss.
            false => engines.absent.give_up_only(&self.partitions.offline_replicas.missing()),
        }
        for topic in engines.orders.serve_copies.iter().filter(|topic| image.topic(topic).is_none()) {
            tracing::warn!("--serve-copy {topic} has no effect: there is no such topic");
        }
        self.delete_former(image).await;
        self.partitions.wait_for_backlog().await;
        engines.find_unnamed().await;
        self.partitions.settle_unnamed().await;
        // The coordinators start with their logs.
        self.assign(self.assignments(image, image.topics().filter(|topic| has_coordinators(topic)))).await;
        for topic in image.soft_deleted_topics() {
            self.soft_delete(image, topic).await;
        }
        let others = self.assignments(image, image.topics().filter(|topic| !has_coordinators(topic)));
        self.partitions.assign_within(others, self.is_alone.then_some(SERVE_AFTER)).await;
    }

    async fn applied(&self, image: &Arc<Image>, delta: &Delta) {
        self.partitions.engines().owner.follow(self.node, image);
        let is_own = |change: &Change| match change {
            Change::BrokerState(node) | Change::BrokerRegistered(node) => *node == self.node,
            _ => false,
        };
        if delta.changes.iter().any(is_own) {
            self.set_known_offline(image);
        }
        let may_throttle =
            |change: &Change| matches!(change, Change::BrokerConfig | Change::TopicConfig(_) | Change::TopicDeleted(_));
        if delta.changes.iter().any(may_throttle) {
            self.set_throttles(image);
        }
        // Creating a topic and setting its configuration may concern the same replica.
        let mut changed = BTreeSet::new();
        let mut coordinators_moved = false;
        for change in &delta.changes {
            match change {
                Change::PartitionAdded { topic, partition }
                | Change::PartitionChanged { topic, partition }
                | Change::Remote(LogId { topic, partition }) => {
                    let Some(of) = image.topic_by_id(*topic) else { continue };
                    coordinators_moved |= has_coordinators(of);
                    changed.insert(LogId { topic: *topic, partition: *partition });
                }
                Change::TopicDeleted(topic) => self.metrics.forget_topic(&topic.name),
                Change::TopicConfig(topic) => {
                    if let Some(topic) = image.topic_by_id(*topic) {
                        self.reconfigure(topic);
                        // `min.insync.replicas` may have changed.
                        changed.extend(logs(topic));
                    }
                }
                Change::Features => self.set_log_format(image),
                Change::TopicCreated(_)
                | Change::TopicErased(_)
                | Change::Cluster
                | Change::BrokerConfig
                | Change::GroupConfig
                | Change::BrokerRegistered(_)
                | Change::BrokerState(_)
                | Change::BrokerUnregistered(_)
                | Change::ClientQuotas
                | Change::ProducerIds => {}
            }
        }
        if let Some(transactions) = self.transactions.get() {
            transactions.record_elections(image, &changed);
        }
        let mut awaited = Vec::new();
        self.partitions.assign_soon(changed.into_iter().filter_map(|log| {
            let topic = image.topic_by_id(log.topic)?;
            let assignment = self.assignment(image, topic, log.partition)?;
            if !self.partitions.assignments.contains(log) {
                Rules::of(image, log)
                    .into_iter()
                    .for_each(|rules| self.partitions.set_first_limits(log, rules.limits()));
            }
            // The coordinators start with their logs.
            if self.is_alone || has_coordinators(topic) {
                awaited.push(assignment);
                return None;
            }
            Some(assignment)
        }));
        self.assign(awaited).await;
        if coordinators_moved {
            self.update_coordinators(image);
        }
    }

    async fn published(&self, image: &Arc<Image>, delta: &Delta) {
        let (mut coordinators_left, mut restored) = (false, Vec::new());
        let mut moved = BTreeMap::<&str, Vec<LogId>>::new();
        for change in &delta.changes {
            self.wake_maintenance(image, change);
            match change {
                // Updates may have been merged, so only the image tells what has become of the topic.
                Change::TopicDeleted(topic) | Change::TopicErased(topic) => {
                    match image.existing_or_soft_deleted(topic.id) {
                        Some(is) if is.undo.deleted.is_some() => {
                            self.soft_delete(image, is).await;
                            self.groups.get().into_iter().for_each(|groups| groups.follow_topic(image, topic.id));
                        }
                        Some(_) => {}
                        None => self.delete(image, topic).await,
                    }
                }
                Change::TopicCreated(id)
                    if image.topic_by_id(*id).is_some_and(|topic| !topic.undo.state.is_empty()) =>
                {
                    restored.push(*id);
                }
                Change::PartitionAdded { topic, partition } | Change::PartitionChanged { topic, partition } => {
                    let Some(of) = image.topic_by_id(*topic) else { continue };
                    let log = LogId { topic: *topic, partition: *partition };
                    if !self.has_log(log) || self.assignment(image, of, *partition).is_some() {
                        continue;
                    }
                    coordinators_left |= has_coordinators(of);
                    moved.entry(&of.config.storage).or_default().push(log);
                }
                _ => {}
            }
        }
        for (storage, logs) in moved {
            self.delete_logs(storage, logs).await;
        }
        // After the deletions: the offsets of a replaced topic must be removed first.
        if let Some(groups) = self.groups.get() {
            restored.into_iter().for_each(|id| groups.follow_topic(image, id));
        }
        if coordinators_left {
            self.update_coordinators(image);
        }
    }

    async fn wait_for_logs(&self) {
        self.partitions.wait_for_backlog().await;
    }
}

#[cfg(test)]
mod tests;
