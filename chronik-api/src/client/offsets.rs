//! Reads and sets the committed offsets of groups.

use super::{Client, ClientError, To, Topic, check};
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use chronik_proto_kafka::api::offset_fetch::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use std::collections::BTreeMap;
use std::time::Duration;

/// The last version of both requests with topic names instead of ids.
const BY_NAME: i16 = 9;

/// The committed offsets of a group, in one topic or in all.
pub(crate) fn committed(
    client: &mut Client,
    group: &str,
    topic: Option<&Topic>,
) -> Result<BTreeMap<(String, i32), i64>, ClientError> {
    let partitions = |topic: &Topic| -> Vec<i32> { topic.leaders.keys().copied().collect() };
    // Versions before 8 contain one group, later ones several.
    let of_group = topic.map(|topic| {
        let (name, partition_indexes) = (topic.name.as_str().into(), partitions(topic));
        vec![OffsetFetchRequestTopics { name, partition_indexes, ..Default::default() }]
    });
    let topics = topic.map(|topic| {
        vec![OffsetFetchRequestTopic { name: topic.name.as_str().into(), partition_indexes: partitions(topic) }]
    });
    let wanted = OffsetFetchRequestGroup { group_id: group.into(), topics: of_group, ..Default::default() };
    let request = OffsetFetchRequest { group_id: group.into(), topics, groups: vec![wanted], require_stable: false };
    client.retry(|client| {
        let to: To = client.coordinator(group)?;
        let answer = client.ask_waiting(to, &request, BY_NAME, Duration::ZERO)?;
        let doing = || format!("asking for the offsets of group {group}");
        check(answer.error_code, None, doing)?;
        let mut offsets = BTreeMap::new();
        for group in &answer.groups {
            check(group.error_code, None, doing)?;
            for topic in &group.topics {
                let of_topic = topic.partitions.iter().filter(|at| at.committed_offset >= 0);
                offsets.extend(of_topic.map(|at| ((topic.name.to_string(), at.partition_index), at.committed_offset)));
            }
        }
        for topic in &answer.topics {
            let of_topic = topic.partitions.iter().filter(|at| at.committed_offset >= 0);
            offsets.extend(of_topic.map(|at| ((topic.name.to_string(), at.partition_index), at.committed_offset)));
        }
        Ok(offsets)
    })
}

/// Commits offsets, each with its topic and partition, for a group without members.
pub(crate) fn commit<'a>(
    client: &mut Client,
    group: &str,
    offsets: impl Iterator<Item = (&'a str, i32, i64)>,
) -> Result<(), ClientError> {
    let mut topics: BTreeMap<&str, Vec<OffsetCommitRequestPartition>> = BTreeMap::new();
    for (topic, partition_index, committed_offset) in offsets {
        let partition = OffsetCommitRequestPartition {
            partition_index,
            committed_offset,
            committed_leader_epoch: -1,
            committed_metadata: Some("".into()),
        };
        topics.entry(topic).or_default().push(partition);
    }
    let topic = |(name, partitions): (&str, _)| OffsetCommitRequestTopic {
        name: name.into(),
        partitions,
        ..Default::default()
    };
    // Without a member, the coordinator accepts offsets only while the group is empty.
    let request = OffsetCommitRequest {
        group_id: group.into(),
        generation_id_or_member_epoch: -1,
        topics: topics.into_iter().map(topic).collect(),
        ..Default::default()
    };
    client.retry(|client| {
        let to = client.coordinator(group)?;
        let answer = client.ask_waiting(to, &request, BY_NAME, Duration::ZERO)?;
        for topic in &answer.topics {
            for at in &topic.partitions {
                let joined = (ErrorCode(at.error_code) == ErrorCode::UNKNOWN_MEMBER_ID)
                    .then(|| "the group has members; stop its consumers first".into());
                let doing = || format!("setting the offset of {} partition {}", topic.name, at.partition_index);
                check(at.error_code, joined.as_ref(), doing)?;
            }
        }
        Ok(())
    })
}
