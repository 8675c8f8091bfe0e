//! The ids that the schema registry skips after its log may have lost records.
//!
//! Clients cache schemas by id, and records contain ids. So the id of a lost schema must not go to another one. The metadata has
//! the sum of all skipped ids, and the registry adds to the next id of a context what this sum has grown since the context's
//! last id. That also covers contexts that were lost as a whole, and a registry that had no topic yet.

use super::controller::Decision;
use super::image::{ConfigResource, Image};
use super::records::Record;
use super::snapshot::config_record;
use crate::ids::LogId;

/// The ids that are skipped after each loss, at least. The registry cannot hold that many schemas.
pub const SCHEMA_IDS_SKIPPED: i32 = 1_000_000;
/// A restore or a recovery can be repeated from the same data, and cannot know the ids of the earlier attempt. So it skips a
/// random number up to this one. Ids have 31 bits, which is enough for more than 400 restores, each from the one before.
pub const SCHEMA_IDS_SKIPPED_MAX: i32 = 5_000_000;

/// The configuration of all brokers that has the sum. Earlier releases keep it and ignore it.
pub(super) const SKIPPED: &str = "chronik.schema.ids.skipped";

impl Image {
    /// The sum of the ids that were skipped in each context. It never falls.
    pub fn schema_ids_skipped(&self) -> i32 {
        self.overrides(&ConfigResource::AllBrokers).get(SKIPPED).and_then(|sum| sum.parse().ok()).unwrap_or(0)
    }

    /// The log of the schema registry, if it has one.
    pub fn schemas_log(&self) -> Option<LogId> {
        self.registry_topic().map(|topic| LogId { topic: topic.id, partition: 0 })
    }
}

fn skip(image: &Image, count: i32) -> Record {
    let sum = image.schema_ids_skipped().saturating_add(count);
    config_record(&ConfigResource::AllBrokers, SKIPPED, Some(sum.to_string()))
}

/// For a cluster that continues with a log that may lack its last schemas.
pub(super) fn after_loss(image: &Image) -> Record {
    skip(image, SCHEMA_IDS_SKIPPED)
}

/// [`after_loss`], for a loss that the controller does not notice by itself.
pub fn record_loss(image: &Image) -> Decision<()> {
    Decision::new(vec![after_loss(image)], ())
}

/// For a cluster that continues from this older copy of the metadata.
pub(super) fn after_restore(image: &Image, random: [u8; 16]) -> Record {
    let choices = u128::from(SCHEMA_IDS_SKIPPED_MAX.abs_diff(SCHEMA_IDS_SKIPPED)) + 1;
    skip(image, SCHEMA_IDS_SKIPPED + (u128::from_be_bytes(random) % choices) as i32)
}

/// [`after_restore`], for a running cluster that has started from an older copy of its disks.
pub fn record_rollback(image: &Image, random: [u8; 16]) -> Decision<()> {
    Decision::new(vec![after_restore(image, random)], ())
}
