//! Configurations that guard against mistakes: topics that cannot be deleted, and a minimum of replicas for new topics.
//!
//! Both are in the metadata, so each controller applies the same values.

use super::image::{ConfigResource, Image};

/// A configuration of topics. Internal topics are protected unless it is `false`.
pub const DELETE_PROTECTION: &str = "chronik.delete.protection";
/// A configuration of all brokers.
pub const MIN_REPLICAS: &str = "chronik.min.replication.factor";

impl Image {
    /// `None` if it is not set.
    pub(super) fn delete_protection(&self, topic: &str) -> Option<bool> {
        let text = self.overrides(&ConfigResource::Topic(topic.to_owned())).get(DELETE_PROTECTION);
        text.map(|text| text.trim().eq_ignore_ascii_case("true"))
    }

    pub(super) fn min_replication_factor(&self) -> i16 {
        let text = self.overrides(&ConfigResource::AllBrokers).get(MIN_REPLICAS);
        text.and_then(|text| text.trim().parse().ok()).unwrap_or(1)
    }
}
