//! What is left of an upgrade: the features whose latest level in this release is not finalized.

use super::bootstrap::levels;
use crate::ids::NodeId;
use crate::metadata::features::{FEATURES, Feature};
use crate::metadata::image::Image;
use std::collections::BTreeSet;

/// A feature below [`Feature::latest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unfinalized {
    pub feature: &'static Feature,
    pub level: i16,
    /// The nodes whose release lacks the latest level, as of their last start.
    pub lacking: BTreeSet<NodeId>,
}

/// In the order in which they are finalized.
pub fn unfinalized(image: &Image) -> Vec<Unfinalized> {
    let of = |feature: &'static Feature| {
        let level = image.feature_level(feature.name);
        let brokers = image.brokers().values();
        let lacking = brokers.filter(|broker| !levels(&broker.features, feature.name).contains(&feature.latest));
        (level < feature.latest).then(|| Unfinalized { feature, level, lacking: lacking.map(|it| it.id).collect() })
    };
    FEATURES.iter().filter_map(of).collect()
}
