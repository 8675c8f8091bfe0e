//! Applies records to an image. Images are only changed here.
//!
//! Each record is validated against the image. So an inconsistent log stops the broker instead of being partially
//! applied, and an invalid decision is found before it is written, because decisions are first applied to a clone.

use super::features::{RELEASE, check_known};
use super::image::{Broker, ConfigResource, Image, Listener, Partition, Topic};
use super::moves::{DRAIN, drained_nodes};
use super::rebalancing::{PLAN, Plan};
use super::records::{
    BrokerStateRecord, BrokerUnregisteredRecord, ConfigRecord, Facts, FeatureLevelRecord, FeatureRangeRecord,
    ListenerRecord, LogRecord, METADATA_VERSION, PartitionRecord, Record, RegisterBrokerRecord, RequestRecord,
    TopicRecord,
};
use super::topic_config::TOPIC_CONFIGS;
use super::topics::or_default;
use crate::ids::{LeaderEpoch, LogId, NodeId, Offset, TopicId};
use crate::security::SUPER_USERS;
use std::ops::RangeInclusive;
use std::sync::Arc;

/// Kafka's numbers for types of resources.
pub const RESOURCE_TOPIC: i32 = 2;
pub const RESOURCE_BROKER: i32 = 4;
pub const RESOURCE_GROUP: i32 = 32;

/// The resource of a configuration. `None` if a broker's id is no number, or for a kind of resource that has none.
pub(super) fn config_resource(record: &ConfigRecord) -> Option<ConfigResource> {
    match (record.resource_type, record.resource_name.as_str()) {
        (RESOURCE_TOPIC, name) => Some(ConfigResource::Topic(name.to_owned())),
        (RESOURCE_BROKER, "") => Some(ConfigResource::AllBrokers),
        (RESOURCE_GROUP, name) if !name.is_empty() => Some(ConfigResource::Group(name.to_owned())),
        (RESOURCE_BROKER, id) => id.parse().ok().map(|id| ConfigResource::Broker(NodeId(id))),
        _ => None,
    }
}

/// Why a record cannot be applied. The image is unchanged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ApplyError {
    #[error("a record at offset {offset} cannot follow one that ends at {next}")]
    OutOfOrder { offset: Offset, next: Offset },
    #[error("the log has a record of metadata.version {needs}, but its level is {level}")]
    Gated { needs: i16, level: i16 },
    #[error(
        "the cluster uses {name} {level}, which is not among the levels {min} to {max} that this release knows. Install a newer \
         release on this node; its data is unchanged"
    )]
    UnknownLevel { name: String, level: i16, min: i16, max: i16 },
    #[error(
        "the cluster uses the feature {name} at level {level}, which this release does not know. Install a newer release on this \
         node; its data is unchanged"
    )]
    UnknownFeature { name: String, level: i16 },
    #[error("the log contains two cluster ids, {had} and {has}")]
    OtherCluster { had: String, has: String },
    #[error("the topic or partition does not exist: {0}")]
    NoSuchTopic(String),
    #[error("topic {0} exists already")]
    TopicExists(String),
    #[error("partition {partition} of topic {topic} has epoch {was} and cannot get {is}")]
    EpochFell { topic: String, partition: i32, was: i32, is: i32 },
    #[error("broker {node} is registered in epoch {was} and cannot register in epoch {is}")]
    BrokerEpochFell { node: NodeId, was: Offset, is: Offset },
    /// The entry is discarded; the log is valid.
    #[error("{0}")]
    Stale(#[from] Stale),
    #[error("producer ids up to {was} were allocated, so a block cannot start at {is}")]
    ProducerIdsFell { was: i64, is: i64 },
    #[error("invalid field: {0}")]
    Malformed(&'static str),
}

/// Why a written entry is discarded: the state that it was based on has changed. All nodes come to the same result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Stale {
    #[error("request {seq} of broker {node} came after its request {last} was decided")]
    Decided { node: NodeId, seq: i64, last: i64 },
    #[error("broker {node} has no registration in epoch {asked}")]
    OtherEpoch { node: NodeId, asked: Offset },
    #[error("it was decided in term {decided} and written in term {written}")]
    OtherTerm { decided: u64, written: u64 },
}

/// The result of applying an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Entry {
    Applied,
    /// Only the position has advanced.
    Discarded(Stale),
}

/// A change made by a record, for components that must react to it.
#[derive(Clone, Debug, PartialEq)]
pub enum Change {
    Cluster,
    Features,
    BrokerRegistered(NodeId),
    /// The broker was fenced or unfenced, is shutting down, or has other failed logs.
    BrokerState(NodeId),
    /// With its previous state.
    BrokerUnregistered(Arc<Broker>),
    /// Also if it was restored.
    TopicCreated(TopicId),
    PartitionAdded {
        topic: TopicId,
        partition: i32,
    },
    /// The leader, an epoch or a set of replicas has changed.
    PartitionChanged {
        topic: TopicId,
        partition: i32,
    },
    /// The pointer to the remote tier has changed.
    Remote(LogId),
    /// With its previous state. It may be soft-deleted, so that it can be restored.
    TopicDeleted(Arc<Topic>),
    /// A soft-deleted topic was erased.
    TopicErased(Arc<Topic>),
    /// The effective configuration of a topic has changed, or its undo state, or its mirror.
    TopicConfig(TopicId),
    BrokerConfig,
    GroupConfig,
    ClientQuotas,
    ProducerIds,
}

/// The changes made by several records, in order.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Delta {
    pub changes: Vec<Change>,
}

impl Image {
    /// Applies the record at `offset`, written in `epoch`.
    pub fn apply(
        &mut self,
        offset: Offset,
        epoch: LeaderEpoch,
        record: &Record,
        delta: &mut Delta,
    ) -> Result<(), ApplyError> {
        self.check_order(offset)?;
        self.apply_at(offset, record, delta)?;
        self.move_past(offset, epoch);
        Ok(())
    }

    /// Applies all records of the entry at `index`, written in `epoch`, or none of them. They share the index, which is
    /// also the broker epoch of a registration. An entry without records only advances the position.
    pub fn apply_entry(
        &mut self,
        index: Offset,
        epoch: LeaderEpoch,
        records: &[Record],
        delta: &mut Delta,
    ) -> Result<Entry, ApplyError> {
        self.check_order(index)?;
        let mut next = self.clone();
        let mut changed = Delta::default();
        let outcome = match records.iter().try_for_each(|record| next.apply_at(index, record, &mut changed)) {
            Ok(()) => {
                *self = next;
                delta.changes.append(&mut changed.changes);
                Entry::Applied
            }
            Err(ApplyError::Stale(why)) => Entry::Discarded(why),
            Err(why) => return Err(why),
        };
        self.move_past(index, epoch);
        Ok(outcome)
    }

    /// Applies the entry of the Raft log at `index`, written in `term`; see [`Image::apply_entry`].
    pub fn apply_facts(
        &mut self,
        index: Offset,
        term: u64,
        facts: &Facts,
        delta: &mut Delta,
    ) -> Result<Entry, ApplyError> {
        let epoch = LeaderEpoch(i32::try_from(term).unwrap_or(i32::MAX));
        if facts.term == term {
            return self.apply_entry(index, epoch, &facts.records, delta);
        }
        self.apply_entry(index, epoch, &[], delta)?;
        Ok(Entry::Discarded(Stale::OtherTerm { decided: facts.term, written: term }))
    }

    fn check_order(&self, offset: Offset) -> Result<(), ApplyError> {
        if offset < self.position.next {
            return Err(ApplyError::OutOfOrder { offset, next: self.position.next });
        }
        Ok(())
    }

    fn move_past(&mut self, offset: Offset, epoch: LeaderEpoch) {
        self.position.next = offset + 1;
        self.position.epoch = epoch;
    }

    /// Applies one of possibly several records at `offset`. The caller advances the position.
    pub(super) fn apply_at(&mut self, offset: Offset, record: &Record, delta: &mut Delta) -> Result<(), ApplyError> {
        self.check_gate(record)?;
        match record {
            Record::Cluster(cluster) => {
                if !self.cluster_id.is_empty() && *self.cluster_id != cluster.cluster_id {
                    return Err(ApplyError::OtherCluster {
                        had: self.cluster_id.to_string(),
                        has: cluster.cluster_id.clone(),
                    });
                }
                self.cluster_id = Arc::from(cluster.cluster_id.as_str());
                delta.changes.push(Change::Cluster);
            }
            Record::FeatureLevel(feature) => self.apply_feature(offset, feature, delta)?,
            Record::RegisterBroker(broker) => self.apply_registration(offset, broker, delta)?,
            Record::BrokerState(state) => self.apply_broker_state(state, delta)?,
            Record::BrokerUnregistered(gone) => self.apply_unregistration(gone, delta)?,
            Record::Request(request) => self.apply_request(request)?,
            Record::Topic(topic) => self.apply_topic(topic, delta)?,
            Record::Partition(partition) => self.apply_partition(partition, delta)?,
            Record::TopicDeleted(deleted) => {
                let id = topic_id(&deleted.topic_id)?;
                if let Some(soft_deleted) = self.soft_deleted.remove(id) {
                    delta.changes.push(Change::TopicErased(soft_deleted.topic));
                    return Ok(());
                }
                let topic = self.topics.remove(id).ok_or_else(|| no_such(id))?;
                self.mirrors_seen.remove_mut(&id);
                self.configs.remove_mut(&ConfigResource::Topic(topic.name.to_string()));
                delta.changes.push(Change::TopicDeleted(topic));
            }
            Record::Undo(undo) => self.apply_undo(topic_id(&undo.topic_id)?, undo, delta)?,
            Record::Retention(retention) => self.apply_retention(retention)?,
            Record::Remote(pointer) => self.apply_remote(pointer, delta)?,
            Record::RemotePurged(topic) => drop(self.remote.remove_mut(&topic_id(&topic.topic_id)?)),
            Record::History(history) => self.apply_history(history)?,
            Record::Ownership(ownership) => self.apply_ownership(ownership)?,
            Record::Mirror(mirror) => self.apply_mirror(mirror, delta)?,
            Record::SourceEpochs(epochs) => self.apply_source_epochs(epochs)?,
            Record::MirrorSeen(seen) => self.apply_seen(seen)?,
            Record::Config(config) => self.apply_config(config, delta)?,
            Record::ClusterSecret(secret) => self.apply_secret(secret)?,
            Record::ScramCredential(credential) => self.apply_scram(credential)?,
            Record::ScramCredentialRemoved(removed) => self.apply_scram_removal(removed)?,
            Record::OldScramCredential(old) => self.apply_old_scram(old)?,
            Record::DelegationToken(token) => self.apply_token(token)?,
            Record::DelegationTokenRemoved(removed) => self.apply_token_removal(removed)?,
            Record::MirroredSetting(setting) => self.apply_mirrored_setting(setting)?,
            Record::Session(session) => self.apply_session(session)?,
            Record::SessionRemoved(removed) => self.apply_session_removal(removed)?,
            Record::ClientQuota(quota) => self.apply_client_quota(quota, delta)?,
            Record::Acl(acl) => self.apply_acl(acl)?,
            Record::AclRemoved(acl) => self.apply_acl_removal(acl)?,
            Record::ProducerIds(ids) => {
                if ids.next < self.next_producer_id {
                    return Err(ApplyError::ProducerIdsFell { was: self.next_producer_id, is: ids.next });
                }
                self.next_producer_id = ids.next;
                delta.changes.push(Change::ProducerIds);
            }
        }
        Ok(())
    }

    /// Refuses records above the finalized level, except those that precede the first finalized level.
    fn check_gate(&self, record: &Record) -> Result<(), ApplyError> {
        let level = self.metadata_version();
        match record {
            Record::Cluster(_) => Ok(()),
            Record::FeatureLevel(feature) if feature.name == METADATA_VERSION => Ok(()),
            _ if record.since() > level => Err(ApplyError::Gated { needs: record.since(), level }),
            _ => Ok(()),
        }
    }

    fn apply_feature(
        &mut self,
        offset: Offset,
        feature: &FeatureLevelRecord,
        delta: &mut Delta,
    ) -> Result<(), ApplyError> {
        let level = i16::try_from(feature.level).map_err(|_| ApplyError::Malformed("a feature's level"))?;
        check_known(&feature.name, level)?;
        if feature.name == METADATA_VERSION && level < self.metadata_version() {
            // A snapshot must not contain records above its level.
            let needs = self.to_records().iter().map(Record::since).max().unwrap_or(0);
            if needs > level {
                return Err(ApplyError::Gated { needs, level });
            }
        }
        let features = Arc::make_mut(&mut self.features);
        if level == 0 {
            features.remove(&feature.name);
        } else {
            features.insert(feature.name.clone(), level);
        }
        self.features_epoch = self.features_epoch.max(feature.features_epoch.unwrap_or(offset.0));
        delta.changes.push(Change::Features);
        // The default of `min.insync.replicas` depends on this level. It only rises, so no replica loses its eligibility.
        if feature.name == RELEASE {
            self.refresh_all_configs(delta);
        }
        Ok(())
    }

    fn apply_registration(
        &mut self,
        offset: Offset,
        record: &RegisterBrokerRecord,
        delta: &mut Delta,
    ) -> Result<(), ApplyError> {
        let broker = broker(offset, record)?;
        let id = broker.id;
        if let Some(was) = self.brokers.get(&id).filter(|was| broker.epoch <= was.epoch) {
            return Err(ApplyError::BrokerEpochFell { node: id, was: was.epoch, is: broker.epoch });
        }
        Arc::make_mut(&mut self.brokers).insert(id, Arc::new(broker));
        delta.changes.push(Change::BrokerRegistered(id));
        // The new process has lost the in-memory state of the old one, so a new leader epoch begins for all partitions
        // that the broker leads.
        for log in self.partitions_where(|partition| partition.leader == Some(id)) {
            let Some(mut state) = self.partition(log.topic, log.partition).cloned() else { continue };
            state.leader_epoch.0 = state.leader_epoch.0.saturating_add(1);
            state.partition_epoch = state.partition_epoch.saturating_add(1);
            self.topics.set_partition(log, state);
            delta.changes.push(Change::PartitionChanged { topic: log.topic, partition: log.partition });
        }
        Ok(())
    }

    fn apply_broker_state(&mut self, record: &BrokerStateRecord, delta: &mut Delta) -> Result<(), ApplyError> {
        let mut offline = record.offline.iter().map(log_id).collect::<Result<Vec<_>, _>>()?;
        offline.sort_unstable();
        offline.dedup();
        let broker = self.registered(record.node_id, record.broker_epoch)?;
        broker.fenced = record.fenced;
        broker.in_controlled_shutdown = record.in_controlled_shutdown;
        broker.offline = offline;
        delta.changes.push(Change::BrokerState(NodeId(record.node_id)));
        Ok(())
    }

    fn apply_unregistration(&mut self, record: &BrokerUnregisteredRecord, delta: &mut Delta) -> Result<(), ApplyError> {
        self.registered(record.node_id, record.broker_epoch)?;
        let gone = Arc::make_mut(&mut self.brokers).remove(&NodeId(record.node_id));
        if let Some(broker) = &gone {
            Arc::make_mut(&mut self.retentions).remove(&broker.id);
            Arc::make_mut(&mut self.former_directories.0).insert(broker.id, broker.directory_id);
        }
        delta.changes.extend(gone.map(Change::BrokerUnregistered));
        Ok(())
    }

    fn apply_request(&mut self, record: &RequestRecord) -> Result<(), ApplyError> {
        let &RequestRecord { node_id, seq, broker_epoch } = record;
        let broker = self.registered(node_id, broker_epoch)?;
        if seq <= broker.last_seq {
            return Err(Stale::Decided { node: NodeId(node_id), seq, last: broker.last_seq }.into());
        }
        broker.last_seq = seq;
        Ok(())
    }

    /// The broker for modification, if it is still in that epoch.
    fn registered(&mut self, node: i32, epoch: i64) -> Result<&mut Broker, Stale> {
        let stale = Stale::OtherEpoch { node: NodeId(node), asked: Offset(epoch) };
        // Checked first, so that nothing is copied if the request is refused.
        if self.broker(NodeId(node)).is_none_or(|broker| broker.epoch != Offset(epoch)) {
            return Err(stale);
        }
        Arc::make_mut(&mut self.brokers).get_mut(&NodeId(node)).map(Arc::make_mut).ok_or(stale)
    }

    fn apply_topic(&mut self, record: &TopicRecord, delta: &mut Delta) -> Result<(), ApplyError> {
        let id = topic_id(&record.topic_id)?;
        if self.topic(&record.name).is_some() || self.existing_or_soft_deleted(id).is_some() {
            return Err(ApplyError::TopicExists(record.name.clone()));
        }
        let topic = self.new_topic(id, &record.name);
        self.topics.insert(Arc::new(topic));
        delta.changes.push(Change::TopicCreated(id));
        Ok(())
    }

    fn apply_partition(&mut self, record: &PartitionRecord, delta: &mut Delta) -> Result<(), ApplyError> {
        let id = topic_id(&record.topic_id)?;
        let number = record.partition;
        let index = usize::try_from(number).map_err(|_| ApplyError::Malformed("a partition's number"))?;
        let partition = Partition {
            leader: (record.leader >= 0).then_some(NodeId(record.leader)),
            leader_epoch: LeaderEpoch(record.leader_epoch),
            partition_epoch: record.partition_epoch,
            replicas: node_ids(&record.replicas),
            isr: node_ids(&record.isr),
            elr: node_ids(&record.elr),
            last_known_elr: node_ids(&record.last_known_elr),
            last_known_leader: record.last_known_leader.map(NodeId),
            adding: node_ids(&record.adding_replicas),
            adding_since: (record.adding_replicas.iter().zip(&record.adding_since))
                .filter_map(|(node, epoch)| (*epoch > 0).then_some((NodeId(*node), *epoch)))
                .collect(),
            removing: node_ids(&record.removing_replicas),
            unclean_epoch: record.unclean_epoch.map(LeaderEpoch),
            unsynced: record.unsynced,
            comparison: record.comparison.as_ref().map(|it| it.to_comparison()).unwrap_or_default(),
            uncompared: record.comparison.as_ref().map(|it| it.to_uncompared()).unwrap_or_default(),
        };
        check_sets(&partition)?;
        let topic = self.existing_or_soft_deleted(id).ok_or_else(|| no_such(id))?;
        let name = &topic.name;
        let fell = |was, is| ApplyError::EpochFell { topic: name.to_string(), partition: number, was, is };
        let added = topic.partitions.len();
        let change = match topic.partitions.get(index) {
            Some(was) if partition.leader_epoch < was.leader_epoch => {
                Err(fell(was.leader_epoch.0, partition.leader_epoch.0))
            }
            Some(was) if partition.partition_epoch <= was.partition_epoch => {
                Err(fell(was.partition_epoch, partition.partition_epoch))
            }
            Some(was) if partition.leader != was.leader && partition.leader_epoch == was.leader_epoch => {
                Err(fell(was.leader_epoch.0, partition.leader_epoch.0))
            }
            Some(_) => Ok(Change::PartitionChanged { topic: id, partition: number }),
            None if index == added => Ok(Change::PartitionAdded { topic: id, partition: number }),
            None => Err(ApplyError::NoSuchTopic(format!("{name}-{number}"))),
        };
        delta.changes.push(change?);
        let log = LogId { topic: id, partition: number };
        match topic.undo.deleted {
            Some(_) => self.soft_deleted.set_partition(log, partition),
            None => self.topics.set_partition(log, partition),
        }
        Ok(())
    }

    fn apply_config(&mut self, record: &ConfigRecord, delta: &mut Delta) -> Result<(), ApplyError> {
        let resource = config_resource(record).ok_or(ApplyError::Malformed("the resource of a configuration"))?;
        if let ConfigResource::Topic(name) = &resource
            && self.topic(name).is_none()
        {
            return Err(ApplyError::NoSuchTopic(name.clone()));
        }
        let values = Arc::make_mut(or_default(&mut self.configs, &resource));
        match &record.value {
            Some(value) => drop(values.insert(record.name.clone(), value.clone())),
            None => drop(values.remove(&record.name)),
        }
        if values.is_empty() {
            self.configs.remove_mut(&resource);
        }
        if resource == ConfigResource::AllBrokers && record.name == SUPER_USERS {
            self.access.set_super_users(record.value.as_deref());
        }
        if resource == ConfigResource::AllBrokers && record.name == DRAIN {
            self.drained = Arc::new(drained_nodes(record.value.as_deref()));
        }
        if resource == ConfigResource::AllBrokers && record.name == PLAN {
            self.rebalancing = Arc::new(record.value.as_deref().and_then(Plan::parse).unwrap_or_default());
        }
        match &resource {
            ConfigResource::Topic(name) => {
                let topic = self.topic(name).map(|topic| topic.id);
                self.refresh_configs(topic.into_iter().collect(), delta);
            }
            ConfigResource::Group(_) => delta.changes.push(Change::GroupConfig),
            ConfigResource::Broker(id) if self.defaults.node != Some(*id) => delta.changes.push(Change::BrokerConfig),
            ConfigResource::Broker(_) | ConfigResource::AllBrokers => {
                delta.changes.push(Change::BrokerConfig);
                if TOPIC_CONFIGS.iter().any(|def| def.synonym() == Some(record.name.as_str())) {
                    self.refresh_all_configs(delta);
                }
            }
        }
        Ok(())
    }

    fn refresh_all_configs(&mut self, delta: &mut Delta) {
        self.refresh_configs(self.topics().map(|topic| topic.id).collect(), delta);
        self.refresh_soft_deleted_configs();
    }

    /// Resolves the configurations of these topics again. Changes only the topics whose configuration differs.
    fn refresh_configs(&mut self, topics: Vec<TopicId>, delta: &mut Delta) {
        for id in topics {
            let Some(topic) = self.topic_by_id(id) else { continue };
            let config = self.effective_config(self.overrides(&ConfigResource::Topic(topic.name.to_string())));
            if config != *topic.config {
                delta.changes.push(Change::TopicConfig(topic.id));
                self.topics.change(id, |topic| topic.config = Arc::new(config));
            }
        }
    }
}

fn no_such(topic: TopicId) -> ApplyError {
    ApplyError::NoSuchTopic(topic.to_string())
}

fn sixteen(bytes: &[u8], what: &'static str) -> Result<[u8; 16], ApplyError> {
    bytes.try_into().map_err(|_| ApplyError::Malformed(what))
}

pub(super) fn topic_id(bytes: &[u8]) -> Result<TopicId, ApplyError> {
    sixteen(bytes, "a topic's id").map(TopicId)
}

fn node_ids(ids: &[i32]) -> Vec<NodeId> {
    ids.iter().copied().map(NodeId).collect()
}

pub(super) fn log_id(log: &LogRecord) -> Result<LogId, ApplyError> {
    Ok(LogId { topic: topic_id(&log.topic_id)?, partition: log.partition })
}

/// Checks the rules that all partition states must satisfy.
fn check_sets(partition: &Partition) -> Result<(), ApplyError> {
    let all_in = |some: &[NodeId], whole: &[NodeId]| some.iter().all(|node| whole.contains(node));
    let Partition { replicas, isr, elr, .. } = partition;
    if !all_in(isr, replicas) || !all_in(elr, replicas) || isr.iter().any(|node| elr.contains(node)) {
        return Err(ApplyError::Malformed("a partition's in-sync and eligible replicas"));
    }
    if !all_in(&partition.adding, replicas) || !all_in(&partition.removing, replicas) {
        return Err(ApplyError::Malformed("a partition's replicas that come and go"));
    }
    if partition.leader.is_some_and(|leader| !isr.contains(&leader)) {
        return Err(ApplyError::Malformed("a partition's leader, who is not in sync"));
    }
    Ok(())
}

fn broker(offset: Offset, record: &RegisterBrokerRecord) -> Result<Broker, ApplyError> {
    let listener = |listener: &ListenerRecord| -> Result<Listener, ApplyError> {
        Ok(Listener {
            name: listener.name.clone(),
            host: listener.host.clone(),
            port: u16::try_from(listener.port).map_err(|_| ApplyError::Malformed("a listener's port"))?,
        })
    };
    Ok(Broker {
        id: NodeId(record.node_id),
        epoch: record.broker_epoch.map_or(offset, Offset),
        incarnation: sixteen(&record.incarnation, "an incarnation")?,
        directory_id: sixteen(&record.directory_id, "a directory's id")?,
        rack: record.rack.clone(),
        listeners: record.listeners.iter().map(listener).collect::<Result<_, _>>()?,
        clean: record.clean,
        damaged: record.damaged.iter().map(log_id).collect::<Result<_, _>>()?,
        fenced: record.fenced,
        in_controlled_shutdown: false,
        offline: Vec::new(),
        replication_address: record.replication_address.clone(),
        features: record.features.iter().map(feature_range).collect::<Result<_, _>>()?,
        last_seq: record.last_seq.unwrap_or(0),
    })
}

fn feature_range(range: &FeatureRangeRecord) -> Result<(String, RangeInclusive<i16>), ApplyError> {
    let level = |level: i32| i16::try_from(level).map_err(|_| ApplyError::Malformed("a feature's level"));
    Ok((range.name.clone(), level(range.min)?..=level(range.max)?))
}
