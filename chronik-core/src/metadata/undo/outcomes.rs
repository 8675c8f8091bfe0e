//! Stores the [`Outcomes`] of the transactions that were open in a topic when it was deleted.
//!
//! A deleted topic takes no markers. So the coordinator stores the outcome in the metadata before it completes the transaction, and
//! the leaders write the markers after a restore. A producer has one transaction at a time, so only its first outcome after the
//! deletion counts. A transaction without an outcome has not ended, and gets its markers from its coordinator.

use super::Undo;
use crate::ids::ProducerId;
use crate::metadata::features::{RELEASE, RELEASE_0_6};
use crate::metadata::image::{Image, Topic};
use crate::partition::outcomes::Outcomes;
use crate::time::Timestamp;
use crate::txn::Partitions;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A transaction that begins this much later than a deletion has no records in the deleted topic. The times are from different
/// clocks, and the deletion needs time to reach the leaders.
const BEGINS_WITHIN_MS: i64 = 120_000;

impl Undo {
    /// The state after a deletion. Coordinators of earlier releases store no outcomes.
    pub(in crate::metadata) fn deleted_at(&self, image: &Image, now: Timestamp) -> Self {
        let mut undo = Self { deleted: Some(now), ..self.clone() };
        if image.feature_level(RELEASE) >= RELEASE_0_6 {
            undo.state.values_mut().for_each(|state| state.formerly_restored = state.restored);
            let former = Some(Outcomes { former: None, ..Outcomes::clone(&self.outcomes) });
            let former = former.filter(|former| *former != Outcomes::default()).map(Box::new);
            undo.outcomes = Arc::new(Outcomes { commits: BTreeMap::new(), are_complete: true, former });
        }
        undo
    }
}

impl Image {
    /// The deleted topics that may have records of a transaction, and lack its outcome. Coordinators know topics only by their names.
    pub fn awaiting_outcome(&self, producer: ProducerId, started: Timestamp, partitions: &Partitions) -> Vec<&Topic> {
        let are_names_in_use = || partitions.topics().all(|(name, _)| self.topic(name).is_some());
        let since =
            (self.soft_deleted.count() > 0 && are_names_in_use()).then(|| started.0.saturating_sub(BEGINS_WITHIN_MS));
        let topics = self.soft_deleted.oldest_first().rev().map(|soft_deleted| &*soft_deleted.topic);
        let recent = topics.take_while(|topic| topic.undo.deleted >= since.map(Timestamp));
        let awaiting =
            |topic: &&Topic| partitions.has_topic(&topic.name) && topic.undo.outcomes.commits(producer).is_none();
        recent.filter(awaiting).collect()
    }
}
