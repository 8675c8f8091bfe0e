//! Reads and sets the start offsets of share groups.

use super::offsets::{Progress, ProgressByPartition};
use super::{Client, ClientError, Role, To, check};
use chronik_proto_kafka::api::share_group_offsets::{
    AlterPartition, AlterShareGroupOffsetsRequest, AlterTopic, DescribeGroup, DescribeShareGroupOffsetsRequest,
};
use std::collections::BTreeMap;

/// Asks the group's coordinator for the partitions that the group has begun to read.
pub fn starts(client: &mut Client, to: To, group: &str) -> Result<ProgressByPartition, ClientError> {
    let groups = vec![DescribeGroup { group_id: group.into(), topics: None }];
    let answer = client.ask(to, &DescribeShareGroupOffsetsRequest { groups })?;
    let described = answer.groups.into_iter().next().unwrap_or_default();
    let doing = || format!("asking for the start offsets of group {group}");
    check(described.error_code, described.error_message.as_ref(), doing)?;
    let mut starts = BTreeMap::new();
    for topic in &described.topics {
        for at in &topic.partitions {
            check(at.error_code, at.error_message.as_ref(), doing)?;
            if at.start_offset >= 0 {
                let progress = Progress { offset: at.start_offset, lag: (at.lag >= 0).then_some(at.lag) };
                starts.insert((topic.topic_name.to_string(), at.partition_index), progress);
            }
        }
    }
    Ok(starts)
}

/// Sets start offsets, each with its topic and partition, for a group without members.
pub(super) fn set_starts<'a>(
    client: &mut Client,
    group: &str,
    offsets: impl Iterator<Item = (&'a str, i32, i64)>,
) -> Result<(), ClientError> {
    let mut topics: BTreeMap<&str, Vec<AlterPartition>> = BTreeMap::new();
    for (topic, partition_index, start_offset) in offsets {
        topics.entry(topic).or_default().push(AlterPartition { partition_index, start_offset });
    }
    let topics = topics.into_iter().map(|(name, partitions)| AlterTopic { topic_name: name.into(), partitions });
    let request = AlterShareGroupOffsetsRequest { group_id: group.into(), topics: topics.collect() };
    client.call(Role::Group(group), &request, |answer| {
        check(answer.error_code, answer.error_message.as_ref(), || format!("setting the offsets of group {group}"))?;
        for topic in &answer.responses {
            for at in &topic.partitions {
                let doing = || format!("setting the offset of {} partition {}", topic.topic_name, at.partition_index);
                check(at.error_code, at.error_message.as_ref(), doing)?;
            }
        }
        Ok(())
    })
}
