//! Lets a single broker continue with metadata that may be older than its logs.

use super::Decision;
use crate::ids::{LeaderEpoch, LogId};
use crate::metadata::backup::{EPOCHS_SKIPPED, PRODUCER_IDS_SKIPPED};
use crate::metadata::image::{Image, Partition};
use crate::metadata::records::{ProducerIdsRecord, Record};
use crate::metadata::snapshot::partition_record;
use std::collections::BTreeMap;

/// Skips the leader epochs and the producer ids that logs and clients may know from the lost metadata. A log takes no records in an
/// epoch below its last one, and would take the batches of a new producer with a former id for duplicates.
///
/// `last_epochs` are those of the logs. Nothing is skipped unless one of them is too high, or `is_suspected`.
pub fn skip_lost_numbers(
    image: &Image,
    last_epochs: &BTreeMap<LogId, LeaderEpoch>,
    is_suspected: bool,
) -> Decision<bool> {
    let is_ahead = |(log, last): (&LogId, &LeaderEpoch)| {
        image.partition(log.topic, log.partition).is_some_and(|state| state.leader_epoch < *last)
    };
    if !is_suspected && !last_epochs.iter().any(is_ahead) {
        return Decision::new(Vec::new(), false);
    }
    let next = image.next_producer_id().saturating_add(PRODUCER_IDS_SKIPPED);
    let mut records = vec![Record::ProducerIds(ProducerIdsRecord { next })];
    for topic in image.topics().chain(image.soft_deleted_topics()) {
        for (partition, was) in (0..).zip(&topic.partitions) {
            let last = last_epochs.get(&LogId { topic: topic.id, partition });
            let latest = last.map_or(was.leader_epoch, |last| was.leader_epoch.max(*last));
            let is = Partition {
                leader_epoch: LeaderEpoch(latest.0.saturating_add(EPOCHS_SKIPPED)),
                partition_epoch: was.partition_epoch.saturating_add(1),
                ..was.clone()
            };
            records.push(partition_record(topic.id, partition, &is));
        }
    }
    Decision::new(records, true)
}
