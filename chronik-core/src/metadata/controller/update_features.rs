//! UpdateFeatures (57, KIP-584): changes the finalized levels of features.
//!
//! The updates of a request take effect together or not at all. A level is only finalized if the releases of all nodes
//! support it, including fenced brokers, because they will read the same log when they return.

use super::Decision;
use super::bootstrap::{feature_level, levels, supported_features};
use crate::ids::NodeId;
use crate::metadata::features::{ELIGIBLE_LEADER_REPLICAS, FEATURES, Feature, LOG_FORMAT, SCHEMAS, feature};
use crate::metadata::history::MARKS;
use crate::metadata::image::Image;
use crate::metadata::mirror::MIRROR;
use crate::metadata::names::TRANSACTION_STATE;
use crate::metadata::records::{METADATA_VERSION, Record, TRANSACTIONS_SINCE};
use crate::metadata::remote::REMOTE;
use crate::metadata::undo::UNDO;
use std::collections::BTreeSet;

/// The type of an update.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UpdateKind {
    Upgrade,
    /// Only if the downgrade loses no information.
    SafeDowngrade,
    UnsafeDowngrade,
}

/// The new level of a feature.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FeatureUpdate {
    pub name: String,
    /// Zero disables the feature.
    pub level: i16,
    pub kind: UpdateKind,
}

/// Why an update is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UpdateFeaturesError {
    #[error("feature {0} is named more than once")]
    Repeated(String),
    #[error("Invalid update version {level} for feature {name}. A feature's level cannot be negative.")]
    Negative { name: String, level: i16 },
    #[error("Invalid update version {level} for feature {name}. This controller does not support this feature.")]
    Unsupported { name: String, level: i16 },
    #[error("Invalid update version {level} for feature {name}. Local controller only supports versions {min}-{max}")]
    OutOfRange { name: String, level: i16, min: i16, max: i16 },
    #[error("Invalid update version {level} for feature {name}. Broker {broker} does not support this version.")]
    Broker { name: String, level: i16, broker: NodeId },
    #[error(
        "Invalid update version {level} for feature {name}. Node {node} takes part in the cluster and has not registered, so \
             it is not known whether it supports this version. Start it, or remove it from the cluster."
    )]
    NotRegistered { name: String, level: i16, node: NodeId },
    #[error(
        "Invalid update version {level} for feature {name}. Can't downgrade the version of this feature without \
             setting the upgrade type to either safe or unsafe downgrade."
    )]
    IsDowngrade { name: String, level: i16 },
    #[error("Invalid update version {level} for feature {name}. Can't downgrade to a newer version.")]
    IsUpgrade { name: String, level: i16 },
    #[error(
        "Invalid update version {level} for feature {name}. The metadata has records of version {needs}, such as users or \
             configurations of groups, which earlier versions cannot hold."
    )]
    InUse { name: String, level: i16, needs: i16 },
    #[error(
        "{name} {level} requires {METADATA_VERSION} {requires} or higher, which would be {metadata}. Change both, or disable \
             {name} first."
    )]
    Depends { name: &'static str, level: i16, requires: i16, metadata: i16 },
    #[error(
        "Invalid update version {level} for feature {name}. Brokers of releases that work with it do not know transactions, \
             and this cluster has had some. Use an unsafe downgrade if their consumers may read aborted records."
    )]
    HasTransactions { name: String, level: i16 },
    #[error(
        "Invalid update version {level} for feature {LOG_FORMAT}. It cannot be lowered: logs may have format {was} already, \
             which earlier releases cannot read. To use such a release, copy the records to a new cluster."
    )]
    HasLogFormat { level: i16, was: i16 },
    #[error(
        "Invalid update version 0 for feature {UNDO}. Topics are kept or were restored, or have had a lower retention. To keep \
         nothing from now on, set chronik.undo.ms=0 for all brokers."
    )]
    HasUndo,
    #[error(
        "Invalid update version 0 for feature {REMOTE}. Topics have or had a remote tier. Delete and erase them, and wait until \
         their objects are deleted."
    )]
    HasRemote,
    #[error(
        "Invalid update version 0 for feature {MARKS}. It cannot be lowered: disks and object stores have marks that earlier \
         releases do not maintain. To use such a release, copy the records to a new cluster."
    )]
    HasMarks,
    #[error(
        "Invalid update version 0 for feature {SCHEMAS}. The schema registry has stored data, which earlier releases do not \
         protect. To use such a release, export the schemas and copy the records to a new cluster."
    )]
    HasSchemas,
    #[error(
        "Invalid update version 0 for feature {SCHEMAS}. Topic {0} validates schemas. Turn that off in its configuration, or erase \
         the topic if it is deleted."
    )]
    HasValidation(String),
    #[error(
        "Invalid update version 0 for feature {MIRROR}. Topic {0} is or was mirrored, and earlier releases do not know its leader \
         epochs. Delete and erase all such topics first."
    )]
    HasMirror(String),
    #[doc(hidden)]
    #[error(
        "Invalid update version {level} for feature {name}. It cannot be lowered: nodes may have stored data that earlier \
         releases cannot read. To use such a release, copy the records to a new cluster."
    )]
    IsPermanent { name: String, level: i16 },
}

/// Decides all updates. `members` are the nodes of the metadata's Raft group; empty for a single broker. For
/// `validate_only`, the caller uses [`Decision::without_records`].
pub fn update_features(
    image: &Image,
    members: &BTreeSet<NodeId>,
    updates: &[FeatureUpdate],
) -> Result<Decision<()>, UpdateFeaturesError> {
    let mut named = BTreeSet::new();
    let mut features = image.features().clone();
    let mut records = Vec::new();
    for update in updates {
        if !named.insert(&update.name) {
            return Err(UpdateFeaturesError::Repeated(update.name.clone()));
        }
        let (name, level) = (update.name.clone(), update.level);
        match level {
            1 if name == ELIGIBLE_LEADER_REPLICAS => continue,
            _ if name == ELIGIBLE_LEADER_REPLICAS => {
                return Err(UpdateFeaturesError::OutOfRange { name, level, min: 1, max: 1 });
            }
            _ => check(image, members, update)?,
        }
        let was = image.features().get(&name).copied().unwrap_or(0);
        match update.kind {
            UpdateKind::Upgrade if level < was => return Err(UpdateFeaturesError::IsDowngrade { name, level }),
            UpdateKind::SafeDowngrade | UpdateKind::UnsafeDowngrade if level > was => {
                return Err(UpdateFeaturesError::IsUpgrade { name, level });
            }
            _ => {}
        }
        if name == MARKS && level < was {
            return Err(UpdateFeaturesError::HasMarks);
        }
        if level < was && feature(&name).is_some_and(|feature| feature.is_permanent(was)) {
            if name == LOG_FORMAT {
                return Err(UpdateFeaturesError::HasLogFormat { level, was });
            }
            return Err(UpdateFeaturesError::IsPermanent { name, level });
        }
        if name == UNDO && level < was && image.has_undo_records() {
            return Err(UpdateFeaturesError::HasUndo);
        }
        if name == REMOTE && level < was && image.uses_remote() {
            return Err(UpdateFeaturesError::HasRemote);
        }
        if name == SCHEMAS && level < was && image.registry_topic().is_some() {
            return Err(UpdateFeaturesError::HasSchemas);
        }
        if name == SCHEMAS
            && level < was
            && let Some(topic) = image.validating_topic()
        {
            return Err(UpdateFeaturesError::HasValidation(topic.to_owned()));
        }
        if name == MIRROR
            && level < was
            && let Some(topic) = image.mirrored_or_kept()
        {
            return Err(UpdateFeaturesError::HasMirror(topic.to_owned()));
        }
        // The levels of other features are checked below.
        let is_other = |record: &Record| !matches!(record, Record::FeatureLevel(_));
        if name == METADATA_VERSION
            && level < was
            && let Some(needs) = image.to_records().iter().filter(|record| is_other(record)).map(Record::since).max()
            && level < needs
        {
            return Err(UpdateFeaturesError::InUse { name, level, needs });
        }
        let ends_transactions = name == METADATA_VERSION && level < TRANSACTIONS_SINCE && was >= TRANSACTIONS_SINCE;
        if ends_transactions && update.kind == UpdateKind::SafeDowngrade && image.topic(TRANSACTION_STATE).is_some() {
            return Err(UpdateFeaturesError::HasTransactions { name, level });
        }
        if level != was {
            records.push(feature_level(&name, level));
            features.insert(name, level);
        }
    }
    let level_of = |name| features.get(name).copied().unwrap_or(0);
    let metadata = level_of(METADATA_VERSION);
    for &Feature { name, requires, .. } in FEATURES {
        let level = level_of(name);
        if level > 0 && metadata < requires {
            return Err(UpdateFeaturesError::Depends { name, level, requires, metadata });
        }
    }
    // Each record needs the level that allows it: after an increase, and before a decrease.
    let is_metadata =
        |record: &Record| matches!(record, Record::FeatureLevel(feature) if feature.name == METADATA_VERSION);
    let decreases = metadata < image.metadata_version();
    records.sort_by_key(|record| is_metadata(record) == decreases);
    Ok(Decision::new(records, ()))
}

fn check(image: &Image, members: &BTreeSet<NodeId>, update: &FeatureUpdate) -> Result<(), UpdateFeaturesError> {
    let (name, level) = (update.name.clone(), update.level);
    if level < 0 {
        return Err(UpdateFeaturesError::Negative { name, level });
    }
    // Kafka's other features belong to protocols that this broker does not support.
    let Some(supported) = supported_features().remove(&name) else {
        return Err(UpdateFeaturesError::Unsupported { name, level });
    };
    let (min, max) = supported.into_inner();
    if !(min..=max).contains(&level) {
        return Err(UpdateFeaturesError::OutOfRange { name, level, min, max });
    }
    let mut brokers = image.brokers().values();
    if let Some(broker) = brokers.find(|broker| !levels(&broker.features, &name).contains(&level)) {
        return Err(UpdateFeaturesError::Broker { name, level, broker: broker.id });
    }
    match members.iter().find(|node| image.broker(**node).is_none()) {
        Some(node) => Err(UpdateFeaturesError::NotRegistered { name, level, node: *node }),
        None => Ok(()),
    }
}
