//! Applies the metadata to this broker: opens logs, assigns roles, deletes logs, and starts and stops coordinators.

use crate::groups::Groups;
use crate::metadata::MetadataListener;
use crate::metrics::Metrics;
use crate::partitions::PartitionTable;
use crate::partitions::compaction::Compactions;
use crate::partitions::table::Assignment;
use crate::share_states::ShareStates;
use crate::transactions::Transactions;
use async_trait::async_trait;
use chronik_core::driver::{Part, RoleChange};
use chronik_core::ids::{LeaderEpoch, LogId, NodeId};
use chronik_core::metadata::controller::Lost;
use chronik_core::metadata::dynamic_broker_config::DynamicBrokerConfig;
use chronik_core::metadata::features::LOG_FORMAT;
use chronik_core::metadata::names;
use chronik_core::metadata::{Change, Delta, Image, Topic};
use chronik_core::partition::leader::Durability;
use chronik_core::partition::replicas::Membership;
use chronik_core::wal::Survives;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// Applies the metadata to the replicas of this broker: opens logs, assigns roles and deletes logs.
pub struct ReplicaManager {
    pub node: NodeId,
    /// How long an in-sync replica may lag behind (`replica.lag.time.max.ms`).
    pub replica_lag_max: Duration,
    pub partitions: Arc<PartitionTable>,
    pub metrics: Arc<Metrics>,
    pub compactions: Arc<Compactions>,
    /// Set when the coordinators have started.
    pub groups: OnceLock<Arc<Groups>>,
    pub transactions: OnceLock<Arc<Transactions>>,
    pub share_states: OnceLock<Arc<ShareStates>>,
}

/// Whether the leaders of the topic's partitions are coordinators.
fn has_coordinators(topic: &Topic) -> bool {
    names::is_internal(&topic.name)
}

impl ReplicaManager {
    fn assignment(&self, image: &Image, topic: &Topic, partition: i32) -> Option<Assignment> {
        let facts = topic.partition(partition)?;
        if !facts.replicas.contains(&self.node) {
            return None;
        }
        let part = if facts.leader == Some(self.node) {
            let membership = Membership {
                replicas: facts.replicas.iter().copied().collect(),
                in_sync: facts.isr.iter().copied().collect(),
                in_sync_min: facts.in_sync_min(&topic.config),
                partition_epoch: facts.partition_epoch,
            };
            Part::Lead { membership, lag_max: self.replica_lag_max }
        } else {
            Part::Follow { leader: facts.leader, unclean_epoch: facts.unclean_epoch }
        };
        // After a change of the durability, records that were acknowledged under the previous one are only durable once
        // all in-sync replicas have synced them. Until then the partition stays `replicated`.
        let durability =
            if facts.is_unsynced(&topic.config) { Durability::Replicated } else { topic.config.durability };
        // The leader and its followers use different lists. In-sync replicas are never throttled.
        let moves = image.throttles_move(topic, facts);
        let throttled = if facts.leader == Some(self.node) {
            moves || topic.config.leader_throttled_replicas.contains(partition, self.node)
        } else {
            let is_listed = topic.config.follower_throttled_replicas.contains(partition, self.node);
            (is_listed || moves && facts.adding.contains(&self.node)) && !facts.isr.contains(&self.node)
        };
        Some(Assignment {
            id: LogId { topic: topic.id, partition },
            topic: topic.name.to_string(),
            storage: topic.config.storage.clone(),
            second_engine: topic.config.second_engine.clone(),
            metrics: self.metrics.topic(&topic.name),
            role_change: RoleChange {
                epoch: facts.leader_epoch,
                durability,
                flush: topic.config.flush(),
                throttled,
                part,
            },
            segment_bytes: topic.config.segment_bytes,
            is_replaceable: facts.leader.is_some_and(|leader| leader != self.node) && !facts.depends_on(self.node),
            may_create: true,
            is_only_copy: facts.is_only_copy(self.node),
        })
    }

    /// Opens all replicas that the image assigns to this node.
    async fn open_all(&self, image: &Image) {
        let of = |topic: &Arc<Topic>| {
            let count = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
            (0..count).filter_map(|partition| self.assignment(image, topic, partition)).collect::<Vec<_>>()
        };
        self.assign(image.topics().flat_map(of).collect()).await;
    }

    /// Opens all replicas of this node without a role, and returns the logs that are missing or have lost data. Roles
    /// are assigned after this process is registered. Missing logs are also created only then: if they were created
    /// earlier and the process was killed, the next process would find an empty log instead of a missing one.
    pub async fn open_without_role(&self, image: &Image) -> Lost {
        let without_role = |mut assignment: Assignment| {
            assignment.role_change.epoch = LeaderEpoch(-1);
            assignment.role_change.part = Part::Follow { leader: None, unclean_epoch: None };
            assignment.is_replaceable = false;
            assignment.may_create = false;
            assignment
        };
        let of = |topic: &Arc<Topic>| {
            let count = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
            (0..count)
                .filter_map(|partition| self.assignment(image, topic, partition))
                .map(without_role)
                .collect::<Vec<_>>()
        };
        let all: Vec<_> = image.topics().flat_map(of).collect();
        let is_volatile = |assignment: &&Assignment| {
            let stored = self.partitions.engines().stored(&assignment.storage);
            stored.is_some_and(|stored| stored.survives == Survives::Nothing)
        };
        let mut damaged: BTreeSet<_> = all.iter().filter(is_volatile).map(|assignment| assignment.id).collect();
        self.assign(all).await;
        damaged.extend(self.partitions.damaged());
        Lost { damaged: damaged.into_iter().collect(), missing: self.partitions.missing() }
    }

    fn set_known_offline(&self, image: &Image) {
        let known = image.broker(self.node).map(|broker| broker.offline.clone());
        self.partitions.set_known_offline(known.unwrap_or_default());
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
        for failure in self.partitions.assign(assignments).await {
            // The other partitions are served. Clients of this one get a storage error until the cause is fixed.
            tracing::error!(error = &failure as &dyn std::error::Error, "a partition is offline");
        }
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
        self.open_all(image).await;
    }

    async fn applied(&self, image: &Arc<Image>, delta: &Delta) {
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
        let mut assigned = BTreeMap::new();
        let mut coordinators_moved = false;
        for change in &delta.changes {
            match change {
                Change::PartitionAdded { topic, partition } | Change::PartitionChanged { topic, partition } => {
                    let Some(of) = image.topic_by_id(*topic) else { continue };
                    coordinators_moved |= has_coordinators(of);
                    if let Some(assignment) = self.assignment(image, of, *partition) {
                        assigned.insert(assignment.id, assignment);
                    }
                }
                Change::TopicDeleted(topic) => self.metrics.forget_topic(&topic.name),
                Change::TopicConfig(topic) => {
                    if let Some(topic) = image.topic_by_id(*topic) {
                        self.reconfigure(topic);
                        self.compactions.configured();
                        let count = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
                        // `min.insync.replicas` may have changed.
                        let all = (0..count).filter_map(|partition| self.assignment(image, topic, partition));
                        assigned.extend(all.map(|assignment| (assignment.id, assignment)));
                    }
                }
                Change::Features => self.set_log_format(image),
                Change::TopicCreated(_)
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
        self.assign(assigned.into_values().collect()).await;
        if coordinators_moved {
            self.update_coordinators(image);
        }
    }

    async fn published(&self, image: &Arc<Image>, delta: &Delta) {
        let mut coordinators_left = false;
        for change in &delta.changes {
            match change {
                Change::TopicDeleted(topic) => {
                    let count = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
                    let logs = (0..count).map(|partition| LogId { topic: topic.id, partition });
                    if let Err(failure) = self.partitions.delete(&topic.config.storage, logs).await {
                        tracing::error!(
                            topic = &*topic.name,
                            error = &failure as &dyn std::error::Error,
                            "a deleted topic's log could not be removed: its space is not freed"
                        );
                    }
                    if let Some(groups) = self.groups.get() {
                        groups.topic_deleted(&topic.name, topic.id);
                    }
                    if let Some(transactions) = self.transactions.get() {
                        transactions.topic_deleted(&topic.name, topic.id);
                    }
                    if let Some(share_states) = self.share_states.get() {
                        share_states.topic_deleted(&topic.name, topic.id);
                    }
                }
                Change::PartitionChanged { topic, partition } => {
                    let Some(of) = image.topic_by_id(*topic) else { continue };
                    let log = LogId { topic: *topic, partition: *partition };
                    if !self.partitions.is_assigned(log) || self.assignment(image, of, *partition).is_some() {
                        continue;
                    }
                    coordinators_left |= has_coordinators(of);
                    if let Err(failure) = self.partitions.delete(&of.config.storage, [log]).await {
                        tracing::error!(
                            topic = &*of.name,
                            partition,
                            error = &failure as &dyn std::error::Error,
                            "a log that was moved to other nodes could not be removed: its space is not freed"
                        );
                    }
                }
                _ => {}
            }
        }
        if coordinators_left {
            self.update_coordinators(image);
        }
    }
}
