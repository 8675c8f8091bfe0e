//! Converts an image to records, which can replace the log up to the image's position.
//!
//! Applying these records to an empty image produces the same image. They are ordered so that each record comes after
//! those it depends on. They contain the values that otherwise result from a record's position in the log: the broker
//! epochs and the epoch of the features.

use super::apply::{RESOURCE_BROKER, RESOURCE_GROUP, RESOURCE_TOPIC};
use super::image::{Broker, ConfigResource, Image, Listener, Partition, Position, Topic};
use super::log_comparison::ComparisonRecord;
use super::records::{
    BrokerStateRecord, ClusterRecord, ConfigRecord, FeatureLevelRecord, FeatureRangeRecord, ListenerRecord, LogRecord,
    METADATA_VERSION, PartitionRecord, ProducerIdsRecord, Record, RegisterBrokerRecord, TopicRecord,
};
use super::remote::pointer_record;
use super::undo::Undo;
use crate::ids::{LogId, NodeId, TopicId};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

impl Image {
    /// All metadata as records.
    pub fn to_records(&self) -> Vec<Record> {
        let mut records = Vec::new();
        if !self.cluster_id.is_empty() {
            records.push(Record::Cluster(ClusterRecord { cluster_id: self.cluster_id.to_string() }));
        }
        // The level that all other records depend on comes first.
        let (gate, others): (Vec<_>, Vec<_>) = self.features.iter().partition(|(name, _)| *name == METADATA_VERSION);
        records.extend(gate.into_iter().chain(others).map(|(name, level)| {
            Record::FeatureLevel(FeatureLevelRecord {
                name: name.clone(),
                level: i32::from(*level),
                features_epoch: Some(self.features_epoch),
            })
        }));
        records.extend(self.history_record());
        for broker in self.brokers.values() {
            records.push(Record::RegisterBroker(registration(broker)));
            // The parts of the state that the registration does not contain.
            if broker.in_controlled_shutdown || !broker.offline.is_empty() {
                records.push(broker_state_record(broker));
            }
        }
        records.extend(self.retentions.iter().map(|(node, stored)| stored.to_record(*node)));
        // Each deleted topic frees its name before the next topic needs it.
        for soft_deleted in self.soft_deleted.values() {
            push_topic(&mut records, &soft_deleted.topic, &soft_deleted.configs);
        }
        for topic in self.topics() {
            push_topic(&mut records, topic, &BTreeMap::new());
        }
        for (resource, values) in self.configs.iter() {
            records.extend(values.iter().map(|(name, value)| config_record(resource, name, Some(value.clone()))));
        }
        records.extend(self.mirrors_seen.iter().map(|(id, seen)| seen.to_record(*id)));
        records.extend(self.mirrored_settings.values().map(|entry| Record::MirroredSetting((**entry).clone())));
        records.extend(self.pointers().map(pointer_record));
        records.extend(self.ownership_record());
        records.extend(self.client_quotas.to_records());
        if self.next_producer_id > 0 {
            records.push(Record::ProducerIds(ProducerIdsRecord { next: self.next_producer_id }));
        }
        records.extend(self.credentials.to_records());
        records.extend(self.sessions.iter().map(|(id, session)| session.to_record(id)));
        records.extend(self.access.to_records());
        records
    }

    /// Sets the position of an image that was read from a snapshot.
    pub fn at(self, position: Position) -> Image {
        Image { position, ..self }
    }

    /// Whether two images have the same content, ignoring their positions.
    pub fn has_same_content(&self, other: &Image) -> bool {
        self.clone().at(Position::default()) == other.clone().at(Position::default())
    }
}

/// Adds a topic with its partitions, these configurations, its mirror, and its undo state.
pub(super) fn push_topic(records: &mut Vec<Record>, topic: &Topic, configs: &BTreeMap<String, String>) {
    records.push(topic_record(topic.id, &topic.name));
    records.extend((0..).zip(&topic.partitions).map(|(number, state)| partition_record(topic.id, number, state)));
    let resource = || ConfigResource::Topic(topic.name.to_string());
    records.extend(configs.iter().map(|(name, value)| config_record(&resource(), name, Some(value.clone()))));
    records.extend(topic.mirror.as_ref().map(|mirror| mirror.to_record(topic.id)));
    if *topic.undo != Undo::default() {
        records.push(topic.undo.to_record(topic.id));
    }
}

fn registration(broker: &Broker) -> RegisterBrokerRecord {
    RegisterBrokerRecord {
        node_id: broker.id.0,
        incarnation: broker.incarnation.to_vec(),
        directory_id: broker.directory_id.to_vec(),
        rack: broker.rack.clone(),
        listeners: listener_records(&broker.listeners),
        clean: broker.clean,
        damaged: broker.damaged.iter().map(log_record).collect(),
        broker_epoch: Some(broker.epoch.0),
        fenced: broker.fenced,
        replication_address: broker.replication_address.clone(),
        features: feature_records(&broker.features),
        last_seq: (broker.last_seq > 0).then_some(broker.last_seq),
    }
}

pub(super) fn listener_records(listeners: &[Listener]) -> Vec<ListenerRecord> {
    let record = |listener: &Listener| ListenerRecord {
        name: listener.name.clone(),
        host: listener.host.clone(),
        port: u32::from(listener.port),
    };
    listeners.iter().map(record).collect()
}

pub(super) fn feature_records(features: &BTreeMap<String, RangeInclusive<i16>>) -> Vec<FeatureRangeRecord> {
    let record = |(name, levels): (&String, &RangeInclusive<i16>)| FeatureRangeRecord {
        name: name.clone(),
        min: i32::from(*levels.start()),
        max: i32::from(*levels.end()),
    };
    features.iter().map(record).collect()
}

pub(super) fn log_record(log: &LogId) -> LogRecord {
    LogRecord { topic_id: log.topic.0.to_vec(), partition: log.partition }
}

/// A record with the state of this broker.
pub(super) fn broker_state_record(broker: &Broker) -> Record {
    Record::BrokerState(BrokerStateRecord {
        node_id: broker.id.0,
        broker_epoch: broker.epoch.0,
        fenced: broker.fenced,
        in_controlled_shutdown: broker.in_controlled_shutdown,
        offline: broker.offline.iter().map(log_record).collect(),
    })
}

/// A record of a new topic without partitions.
pub(super) fn topic_record(id: TopicId, name: &str) -> Record {
    Record::Topic(TopicRecord { topic_id: id.0.to_vec(), name: name.to_owned() })
}

/// A record with the state of a partition.
pub(super) fn partition_record(topic: TopicId, partition: i32, state: &Partition) -> Record {
    let numbers = |nodes: &[NodeId]| nodes.iter().map(|node| node.0).collect();
    Record::Partition(PartitionRecord {
        topic_id: topic.0.to_vec(),
        partition,
        replicas: numbers(&state.replicas),
        isr: numbers(&state.isr),
        leader: state.leader.map_or(-1, |leader| leader.0),
        leader_epoch: state.leader_epoch.0,
        partition_epoch: state.partition_epoch,
        elr: numbers(&state.elr),
        last_known_elr: numbers(&state.last_known_elr),
        last_known_leader: state.last_known_leader.map(|node| node.0),
        adding_replicas: numbers(&state.adding),
        adding_since: match state.adding_since.is_empty() {
            true => Vec::new(),
            false => state.adding.iter().map(|node| state.added_in(*node)).collect(),
        },
        removing_replicas: numbers(&state.removing),
        unclean_epoch: state.unclean_epoch.map(|epoch| epoch.0),
        unsynced: state.unsynced,
        comparison: ComparisonRecord::of(state),
    })
}

/// A record that sets a configuration, or removes it with `None`.
pub fn config_record(resource: &ConfigResource, name: &str, value: Option<String>) -> Record {
    let (resource_type, resource_name) = match resource {
        ConfigResource::Topic(topic) => (RESOURCE_TOPIC, topic.clone()),
        ConfigResource::Broker(id) => (RESOURCE_BROKER, id.to_string()),
        ConfigResource::AllBrokers => (RESOURCE_BROKER, String::new()),
        ConfigResource::Group(group) => (RESOURCE_GROUP, group.clone()),
    };
    Record::Config(ConfigRecord { resource_type, resource_name, name: name.to_owned(), value })
}
