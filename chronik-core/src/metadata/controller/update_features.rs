//! UpdateFeatures (57, KIP-584): changes the finalized levels of features.
//!
//! The updates of a request take effect together or not at all. A level is only finalized if the releases of all nodes
//! support it, including fenced brokers, because they will read the same log when they return.

use super::Decision;
use super::bootstrap::{feature_level, levels, supported_features};
use crate::ids::NodeId;
use crate::metadata::features::{ELIGIBLE_LEADER_REPLICAS, Feature, feature};
use crate::metadata::image::Image;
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
        if level < was && feature(&name).is_some_and(Feature::is_permanent) {
            return Err(UpdateFeaturesError::IsPermanent { name, level });
        }
        records.extend((level != was).then(|| feature_level(&name, level)));
    }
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
