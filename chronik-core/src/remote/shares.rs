//! The progress of share groups in the store, for a restore: the start offset of each share partition.
//!
//! Finished records above a start offset are not stored, so a restored broker delivers them again.

use super::offsets::in_batches;
use super::{Damage, seal, unseal};
use crate::batch::Batch;
use crate::coordinator::journal::Change as _;
use crate::coordinator::{RawRecord, coordinator_partition};
use crate::group::group_members::records::{AnyChange, GroupEpoch, Partitions};
use crate::group::records::Change;
use crate::group::share::records::{self as share, SharedTopic, SharedTopics};
use crate::ids::{LogId, Offset, TopicId};
use crate::metadata::Image;
use crate::names::{CONSUMER_OFFSETS, SHARE_GROUP_STATE};
use crate::record_fields::structure;
use crate::share::coordinator::{Coordinator, ShareKey, first_record};
use crate::time::Timestamp;
use bytes::Bytes;
use std::collections::BTreeMap;

/// All records of the partition below `offset` are finished for the group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Start {
    group: String,
    topic: TopicId,
    partition: i32,
    offset: i64,
}

structure!(Start { group, topic, partition, offset });

/// The object with the start offsets of a share coordinator.
pub fn encode<K>(coordinator: &Coordinator<K>) -> Bytes {
    let start = |(share, offset): (&ShareKey, i64)| Start {
        group: share.group.clone(),
        topic: share.log.topic,
        partition: share.log.partition,
        offset,
    };
    seal(&Vec::from_iter(coordinator.starts().map(start)))
}

pub fn decode(object: &Bytes) -> Result<Vec<Start>, Damage> {
    unseal(object)
}

/// Appends the share groups and their states to the logs of a broker that is restored with this metadata. An offset beyond the
/// uploaded records is lowered to their end, since new records get the offsets from there on.
pub fn restore(starts: Vec<Start>, image: &Image, now: Timestamp, logs: &mut BTreeMap<LogId, Vec<Batch>>) {
    let mut records: BTreeMap<LogId, Vec<RawRecord>> = BTreeMap::new();
    let mut add = |topic: &str, key: &str, record: RawRecord| {
        let Some(topic) = image.topic(topic) else { return };
        let partition = coordinator_partition(key, i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX));
        records.entry(LogId { topic: topic.id, partition }).or_default().push(record);
    };
    let mut groups: BTreeMap<String, Partitions> = BTreeMap::new();
    for Start { group, topic, partition, offset } in starts {
        if image.existing_or_soft_deleted(topic).and_then(|topic| topic.partition(partition)).is_none() {
            continue;
        }
        groups.entry(group.clone()).or_default().entry(topic).or_default().insert(partition);
        let share = ShareKey { group, log: LogId { topic, partition } };
        let start = offset.min(image.floor(share.log).offset.0);
        add(SHARE_GROUP_STATE, &share.coordinator_key(), first_record(share.clone(), start, now));
    }
    for (group, partitions) in groups {
        let initialized = partitions.into_iter().filter_map(|(id, partitions)| {
            Some(SharedTopic { id, name: image.existing_or_soft_deleted(id)?.name.to_string(), partitions })
        });
        let topics = SharedTopics { initialized: initialized.collect(), ..SharedTopics::default() };
        let epoch = GroupEpoch { epoch: 1, topics_hash: 0 };
        for change in [share::Change::Epoch(Some(epoch)), share::Change::Own(String::new(), Some(topics))] {
            let change = Change::GroupMembers { group: group.clone(), change: AnyChange::Share(change) };
            add(CONSUMER_OFFSETS, &group, change.encode());
        }
    }
    for (log, records) in records {
        let batches = logs.entry(log).or_default();
        let end = batches.last().map_or(Offset::ZERO, |last| last.header.next_offset());
        batches.extend(in_batches(&records, end, now));
    }
}
