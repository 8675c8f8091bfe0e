//! The first records of a cluster, the registration of single brokers, and the allocation of producer ids.

use super::Decision;
use crate::ids::{LeaderEpoch, LogId, NodeId, Offset, ProducerId};
use crate::metadata::features::{FEATURES, Feature};
use crate::metadata::image::{Image, Listener, Partition};
use crate::metadata::records::{
    ClusterRecord, FeatureLevelRecord, METADATA_VERSION, METADATA_VERSION_MIN, ProducerIdsRecord, Record,
    RegisterBrokerRecord,
};
use crate::metadata::snapshot::{feature_records, listener_records, log_record, partition_record};
use crate::names;
use crate::partition::watermark::StoredWatermark;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

/// Number of producer ids that a broker reserves at a time. Kafka uses the same number; a restart then wastes few of
/// the 2^63 ids.
pub const PRODUCER_ID_BLOCK: i64 = 1_000;

/// Values for a new cluster that the caller must provide.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FirstStart {
    /// Random; the cluster id is derived from it.
    pub cluster_id: [u8; 16],
}

/// The records for the first start of a cluster. Empty if the log already has them.
pub fn bootstrap(image: &Image, first: FirstStart) -> Decision<()> {
    bootstrap_at(image, first, |feature| feature.latest)
}

/// The same with other levels, as a cluster of an earlier release has them.
pub fn bootstrap_at(image: &Image, first: FirstStart, level: fn(&Feature) -> i16) -> Decision<()> {
    let mut records = Vec::new();
    if image.cluster_id().is_empty() {
        records.push(Record::Cluster(ClusterRecord { cluster_id: names::cluster_id_text(first.cluster_id) }));
    }
    if image.metadata_version() == 0 {
        records.extend(FEATURES.iter().filter(|it| level(it) > 0).map(|it| feature_level(it.name, level(it))));
    }
    Decision::new(records, ())
}

pub(in crate::metadata) fn feature_level(name: &str, level: i16) -> Record {
    Record::FeatureLevel(FeatureLevelRecord { name: name.into(), level: i32::from(level), features_epoch: None })
}

/// The levels of a feature that a broker with these features supports.
pub(super) fn levels(features: &BTreeMap<String, RangeInclusive<i16>>, feature: &str) -> RangeInclusive<i16> {
    let without = if feature == METADATA_VERSION { METADATA_VERSION_MIN } else { 0 };
    features.get(feature).cloned().unwrap_or(without..=without)
}

/// The logs that a broker has lost completely or in part.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lost {
    /// Logs that have lost records. For an engine whose data does not survive the process, these are all logs.
    pub damaged: Vec<LogId>,
    /// Logs that are assigned to the broker but do not exist: they were never created, or were removed.
    pub missing: Vec<LogId>,
    /// Logs that end before their stored high watermarks, or could not be compared with them.
    pub short: Vec<(LogId, StoredWatermark)>,
}

impl Lost {
    pub const NOTHING: Self = Self { damaged: Vec::new(), missing: Vec::new(), short: Vec::new() };
}

/// The registration of a broker process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Registration {
    pub node: NodeId,
    /// Random; generated at this start.
    pub incarnation: [u8; 16],
    /// Random; generated once for the data directory.
    pub directory_id: [u8; 16],
    pub rack: Option<String>,
    pub listeners: Vec<Listener>,
    /// The previous process was shut down cleanly, with everything synced.
    pub clean: bool,
    pub lost: Lost,
    /// The address at which other brokers open sessions with this one, `host:port`; `None` for a single node.
    pub replication_address: Option<String>,
    /// The levels that this release supports, by feature ([`supported_features`]).
    pub features: BTreeMap<String, RangeInclusive<i16>>,
    /// The broker epoch of the previous registration, as far as the process knows; `None` if there was none. Only used
    /// to validate the request: if another registration came in between, this request is late or based on old metadata.
    pub after: Option<Offset>,
}

impl Registration {
    /// Assigns a restored or recovered data directory to a node that has not started with it yet.
    pub(in crate::metadata) fn of_directory(node: NodeId, directory_id: [u8; 16]) -> Self {
        Self {
            node,
            incarnation: directory_id,
            directory_id,
            rack: None,
            listeners: Vec::new(),
            clean: true,
            lost: Lost::NOTHING,
            replication_address: None,
            features: super::supported_features(),
            after: None,
        }
    }
}

/// The features that this release supports.
pub fn supported_features() -> BTreeMap<String, RangeInclusive<i16>> {
    FEATURES.iter().map(|feature| (feature.name.to_owned(), feature.levels())).collect()
}

/// Registers a single node. It is not fenced, because no other node could take over. Each start registers again, and
/// applying the registration begins a new leader epoch for all partitions that the broker leads.
pub fn register_broker(registration: &Registration) -> Decision<()> {
    Decision::new(vec![Record::RegisterBroker(registration_record(registration))], ())
}

/// Begins a new leader epoch for partitions of a single node that are still in the given epoch. Their logs were opened
/// again after a failure and may lack records that consumers have read. New records will have the same offsets, so they
/// need a new epoch.
pub fn start_leader_epochs(image: &Image, node: NodeId, logs: &[(LogId, LeaderEpoch)]) -> Decision<()> {
    let records = logs.iter().filter_map(|(log, epoch)| {
        let was = image.partition(log.topic, log.partition)?;
        let is_led = was.leader == Some(node) && was.leader_epoch == *epoch;
        let leader_epoch = LeaderEpoch(epoch.0.saturating_add(1));
        let is = Partition { leader_epoch, partition_epoch: was.partition_epoch.saturating_add(1), ..was.clone() };
        is_led.then(|| partition_record(log.topic, log.partition, &is))
    });
    Decision::new(records.collect(), ())
}

/// The record of a registration, not fenced.
pub(super) fn registration_record(registration: &Registration) -> RegisterBrokerRecord {
    RegisterBrokerRecord {
        node_id: registration.node.0,
        incarnation: registration.incarnation.to_vec(),
        directory_id: registration.directory_id.to_vec(),
        rack: registration.rack.clone(),
        listeners: listener_records(&registration.listeners),
        clean: registration.clean,
        damaged: registration.lost.damaged.iter().map(log_record).collect(),
        broker_epoch: None,
        fenced: false,
        replication_address: registration.replication_address.clone(),
        features: feature_records(&registration.features),
        last_seq: None,
    }
}

/// A range of producer ids that only the requesting broker uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerIdBlock {
    pub first: ProducerId,
    pub count: i64,
}

/// All 2^63 ids have been assigned.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("there are no producer ids left")]
pub struct ProducerIdsExhausted;

/// Reserves the next [`PRODUCER_ID_BLOCK`] ids.
pub fn reserve_producer_ids(image: &Image) -> Result<Decision<ProducerIdBlock>, ProducerIdsExhausted> {
    let first = image.next_producer_id();
    let next = first.checked_add(PRODUCER_ID_BLOCK).ok_or(ProducerIdsExhausted)?;
    let block = ProducerIdBlock { first: ProducerId(first), count: PRODUCER_ID_BLOCK };
    Ok(Decision::new(vec![Record::ProducerIds(ProducerIdsRecord { next })], block))
}
