//! The metadata of a cluster of one node that continues a cluster whose majority is lost.
//!
//! The survivor may lack the last changes. So it begins another history, which no former node can join, and skips the ids and
//! epochs that clients may know from these changes.

use super::backup::{EPOCHS_SKIPPED, PRODUCER_IDS_SKIPPED};
use super::controller::{self, Registration};
use super::guards::MIN_REPLICAS;
use super::history::{branch, finalize_marks};
use super::image::{ConfigResource, Image, Partition};
use super::moves::{DEFAULT_REPLICAS, DEPARTED, DRAIN, MOVE_RATE_NEEDED, REPLICAS};
use super::rebalancing::PLAN;
use super::records::{BrokerUnregisteredRecord, ProducerIdsRecord, Record};
use super::schema_ids;
use super::snapshot::{config_record, partition_record};
use crate::ids::{LeaderEpoch, NodeId};
use crate::names::TRANSACTION_STATE;

/// Configurations of procedures that need the lost nodes.
const CONFIGS_REMOVED: [&str; 9] = [
    DRAIN,
    DEPARTED,
    PLAN,
    MOVE_RATE_NEEDED,
    DEFAULT_REPLICAS,
    MIN_REPLICAS,
    REPLICAS,
    "follower.replication.throttled.replicas",
    "leader.replication.throttled.replicas",
];

/// What a node has of a partition, according to its own metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Holding {
    /// Its replica was in sync or eligible.
    Complete,
    /// Its replica may lack the latest records.
    Behind,
    /// It has no replica.
    Absent,
}

impl Holding {
    pub fn of(partition: &Partition, node: NodeId) -> Self {
        if partition.isr.contains(&node) || partition.elr.contains(&node) {
            Self::Complete
        } else if partition.replicas.contains(&node) {
            Self::Behind
        } else {
            Self::Absent
        }
    }
}

/// The node that continues alone.
#[derive(Clone, Copy, Debug)]
pub struct Survivor {
    pub node: NodeId,
    /// Random, so that no former node can address the survivor.
    pub directory_id: [u8; 16],
    /// Random.
    pub history_id: [u8; 16],
}

/// The records that make the survivor the only broker, with the only replica of each partition.
pub fn continue_alone(image: &Image, survivor: &Survivor) -> Vec<Record> {
    let &Survivor { node, directory_id, history_id } = survivor;
    let mut records = finalize_marks(image);
    records.extend(branch(image, history_id).records);
    records.extend(image.brokers().values().map(|broker| {
        Record::BrokerUnregistered(BrokerUnregisteredRecord { node_id: broker.id.0, broker_epoch: broker.epoch.0 })
    }));
    for topic in image.topics().chain(image.soft_deleted_topics()) {
        for (number, was) in (0..).zip(&topic.partitions) {
            let leader_epoch = LeaderEpoch(was.leader_epoch.0.saturating_add(EPOCHS_SKIPPED));
            // The survivor's metadata may be too old to show that it lacks records, and epochs of producers must not go back.
            let is_complete = Holding::of(was, node) == Holding::Complete && *topic.name != *TRANSACTION_STATE;
            // The survivor is elected when it has started.
            let alone = Partition {
                leader_epoch,
                partition_epoch: was.partition_epoch.saturating_add(EPOCHS_SKIPPED),
                replicas: vec![node],
                elr: vec![node],
                unclean_epoch: if is_complete { was.unclean_epoch } else { Some(leader_epoch) },
                unsynced: was.unsynced,
                ..Partition::default()
            };
            records.push(partition_record(topic.id, number, &alone));
        }
    }
    let registration = Registration::of_directory(node, directory_id);
    records.extend(controller::register_broker(&registration).records);
    let next = image.next_producer_id().saturating_add(PRODUCER_IDS_SKIPPED);
    records.push(Record::ProducerIds(ProducerIdsRecord { next }));
    records.push(schema_ids::after_restore(image, history_id));
    let resources = image.topics().map(|topic| ConfigResource::Topic(topic.name.to_string()));
    for resource in resources.chain([ConfigResource::AllBrokers]) {
        let set = CONFIGS_REMOVED.into_iter().filter(|name| image.overrides(&resource).contains_key(*name));
        records.extend(set.map(|name| config_record(&resource, name, None)));
    }
    records
}
