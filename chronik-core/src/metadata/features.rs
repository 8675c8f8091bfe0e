//! The features whose levels are finalized for the whole cluster (KIP-584).
//!
//! A node that meets a feature or a level that it does not know refuses to apply the metadata ([`check_known`]). It would
//! otherwise skip data that only later releases understand, and could delete it. Releases before `metadata.version` 34 check
//! only that feature. So all features since then require level 34 ([`Feature::requires`]), which those releases refuse.

use super::apply::ApplyError;
use super::history::MARKS;
use super::image::{Image, Topic};
use super::mirror::MIRROR;
use super::records::{
    METADATA_VERSION, METADATA_VERSION_LATEST, METADATA_VERSION_MIN, TRANSACTION_VERSION, TRANSACTION_VERSION_LATEST,
    TRANSACTIONS_SINCE,
};
use super::remote::REMOTE;
use super::undo::UNDO;
use crate::names;
use std::ops::RangeInclusive;
use std::sync::Arc;

/// The feature that enables the new consumer group protocol (KIP-848). At level 0, its records are not written.
pub const GROUP_VERSION: &str = "group.version";
pub const GROUP_VERSION_LATEST: i16 = 1;
/// The feature that enables share groups (KIP-932), and from [`DEAD_LETTERS_SINCE`] on their dead-letter topics (KIP-1191).
pub const SHARE_VERSION: &str = "share.version";
pub const DEAD_LETTERS_SINCE: i16 = 2;
/// The feature that enables streams groups (KIP-1071).
pub const STREAMS_VERSION: &str = "streams.version";
/// Kafka's feature for eligible leader replicas (KIP-966). They are always on, so it is listed at level 1, and never stored.
pub const ELIGIBLE_LEADER_REPLICAS: &str = "eligible.leader.replicas.version";
/// The highest format that the logs of partitions may have. Levels 0 and 1 both mean format 1.
pub const LOG_FORMAT: &str = "chronik.log.format";
/// The feature that lets nodes send each other the API ChronikOperation.
pub const OPERATIONS: &str = "chronik.operations";
/// The feature that enables the schema registry.
pub const SCHEMAS: &str = "chronik.schemas";
/// The feature that lets replicas store large checkpoints in parts, and allows large Raft entries and snapshots, and the
/// waits of share groups.
pub const CHECKPOINTS: &str = "chronik.checkpoints";
/// The feature that all new records, frames and formats wait for, from release 0.4.0 on. A release that adds any raises its level.
pub const RELEASE: &str = "chronik.release";
/// The level of [`RELEASE`] that release 0.5.0 adds.
pub const RELEASE_0_5: i16 = 2;
/// The level of [`RELEASE`] that release 0.6.0 adds.
pub const RELEASE_0_6: i16 = 3;
/// The lowest `metadata.version` with the new consumer groups and configurations of groups.
pub const GROUPS_SINCE: i16 = 34;

/// A feature that this release supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Feature {
    pub name: &'static str,
    /// The lowest level in stored metadata.
    pub min: i16,
    /// The lowest level with which a broker runs. The [migration](super::migration) raises older metadata to it.
    pub floor: i16,
    pub latest: i16,
    /// The `metadata.version` that levels above 0 require.
    pub requires: i16,
    /// What its latest level enables, for operators.
    pub enables: &'static str,
}

/// In the order in which they are finalized: [`METADATA_VERSION`] first, since the others require it.
pub const FEATURES: &[Feature] = &[
    Feature {
        name: METADATA_VERSION,
        min: METADATA_VERSION_MIN,
        floor: GROUPS_SINCE,
        latest: METADATA_VERSION_LATEST,
        requires: METADATA_VERSION_MIN,
        enables: "the other features",
    },
    Feature {
        name: TRANSACTION_VERSION,
        min: 0,
        floor: 0,
        latest: TRANSACTION_VERSION_LATEST,
        requires: TRANSACTIONS_SINCE,
        enables: "recognition of late requests of transactions (KIP-890)",
    },
    Feature {
        name: GROUP_VERSION,
        min: 0,
        floor: 0,
        latest: GROUP_VERSION_LATEST,
        requires: GROUPS_SINCE,
        enables: "group.protocol=consumer (KIP-848)",
    },
    Feature {
        name: SHARE_VERSION,
        min: 0,
        floor: 0,
        latest: DEAD_LETTERS_SINCE,
        requires: GROUPS_SINCE,
        enables: "share groups (KIP-932) with dead letters",
    },
    Feature {
        name: STREAMS_VERSION,
        min: 0,
        floor: 0,
        latest: 1,
        requires: GROUPS_SINCE,
        enables: "group.protocol=streams (KIP-1071)",
    },
    Feature {
        name: LOG_FORMAT,
        min: 0,
        floor: 2,
        latest: 2,
        requires: GROUPS_SINCE,
        enables: "faster reads of batches of 8 to 128 KiB",
    },
    Feature {
        name: UNDO,
        min: 0,
        floor: 1,
        latest: 1,
        requires: GROUPS_SINCE,
        enables: "restoring deleted topics, and records after a lower retention",
    },
    Feature { name: REMOTE, min: 0, floor: 1, latest: 1, requires: GROUPS_SINCE, enables: "tiered storage (KIP-405)" },
    Feature {
        name: MARKS,
        min: 0,
        floor: 1,
        latest: 1,
        requires: GROUPS_SINCE,
        enables: "recognition of older and foreign disks, logs and object stores",
    },
    Feature {
        name: OPERATIONS,
        min: 0,
        floor: 1,
        latest: 1,
        requires: GROUPS_SINCE,
        enables: "typed requests between nodes",
    },
    Feature { name: SCHEMAS, min: 0, floor: 1, latest: 1, requires: GROUPS_SINCE, enables: "the schema registry" },
    Feature {
        name: MIRROR,
        min: 0,
        floor: 1,
        latest: 1,
        requires: GROUPS_SINCE,
        enables: "topics that follow another cluster",
    },
    Feature {
        name: CHECKPOINTS,
        min: 0,
        floor: 1,
        latest: 1,
        requires: GROUPS_SINCE,
        enables: "retention in partitions with many producers or aborted transactions, and waits in queues",
    },
    Feature {
        name: RELEASE,
        min: 0,
        floor: RELEASE_0_5,
        latest: RELEASE_0_6,
        requires: GROUPS_SINCE,
        enables: "the records, frames and formats of release 0.6.0",
    },
];

impl Feature {
    pub fn levels(&self) -> RangeInclusive<i16> {
        self.min..=self.latest
    }

    /// Whether its levels stay for good once they are finalized. Only Kafka's features for clients can be lowered.
    pub fn is_permanent(&self) -> bool {
        self.floor > 0
    }
}

/// The feature of this name, if this release supports it.
pub fn feature(name: &str) -> Option<&'static Feature> {
    FEATURES.iter().find(|feature| feature.name == name)
}

/// Refuses a finalized level that this release does not support. Level 0 removes a feature, known or not.
pub(super) fn check_known(name: &str, level: i16) -> Result<(), ApplyError> {
    let name = name.to_owned();
    match feature(&name) {
        Some(known) if known.levels().contains(&level) => Ok(()),
        Some(Feature { min, latest, .. }) => Err(ApplyError::UnknownLevel { name, level, min: *min, max: *latest }),
        None if level == 0 => Ok(()),
        None => Err(ApplyError::UnknownFeature { name, level }),
    }
}

impl Image {
    /// The finalized level of a feature; zero if it is not finalized.
    pub fn feature_level(&self, name: &str) -> i16 {
        self.features().get(name).copied().unwrap_or(0)
    }

    /// The topic of the schema registry, once it has been created.
    pub fn registry_topic(&self) -> Option<&Arc<Topic>> {
        self.topic(names::SCHEMAS).filter(|topic| topic.internal)
    }

    /// The finalized level of `group.version`. From 1 on, records of the new consumer groups may be written.
    pub fn group_version(&self) -> i16 {
        self.feature_level(GROUP_VERSION)
    }
}
