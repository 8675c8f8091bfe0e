//! DescribeShareGroupOffsets (90), AlterShareGroupOffsets (91) and DeleteShareGroupOffsets (92): the start offsets of share groups.
//! Clients send them to the group's coordinator, which asks the share coordinators.

use crate::coordination::{Refusal, check_enabled, coordinator_of_members, with_room};
use crate::fetch_sessions::TopicRef;
use crate::handler::{Call, Handler, Reply};
use crate::own_requests::OwnRequests;
use crate::resolve;
use crate::shares::changes::{carry_out, decided};
use crate::shares::{check_group_id, states};
use chronik_cluster::groups::GroupShard;
use chronik_core::group::group_members::records::Partitions;
use chronik_core::ids::{LogId, TopicId};
use chronik_core::metadata::Image;
use chronik_core::metadata::group_config::GroupType;
use chronik_core::names::SHARE_GROUP_STATE;
use chronik_core::security::{Operation, Resource};
use chronik_core::share::state::NOT_STARTED;
use chronik_proto_kafka::api::share_group_offsets::*;
use chronik_proto_kafka::{ErrorCode, Str};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub use chronik_proto_kafka::api::share_group_offsets::{
    AlterShareGroupOffsetsRequest, DeleteShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequest,
};

fn coordinator(call: &Call, group: &str, operation: Operation) -> Result<Arc<GroupShard>, Refusal> {
    check_enabled(&call.broker.metadata.image(), GroupType::Share)?;
    let shard = coordinator_of_members(call, group, operation)?;
    // An earlier release may have accepted a longer id.
    if shard.read(|groups| groups.group(group).is_none()) {
        check_group_id(group)?;
    }
    Ok(shard)
}

fn topic_id(call: &Call, image: &Image, name: &str, operation: Operation) -> Result<TopicId, ErrorCode> {
    resolve::authorized_topic(call, image, &TopicRef::Name(name.into()), operation).map(|topic| topic.id)
}

impl Handler for DescribeShareGroupOffsetsRequest {
    fn handle(self, call: Call) -> Reply<DescribeShareGroupOffsetsResponse> {
        Reply::in_order(async move {
            let mut groups = Vec::new();
            for DescribeGroup { group_id, topics } in resolve::without_duplicates(self.groups, |it| it.group_id.clone())
            {
                let described = describe(&call, &group_id, topics).await;
                let (error_code, error_message) = Refusal::fields(&described);
                groups.push(DescribedGroup {
                    group_id,
                    topics: described.unwrap_or_default(),
                    error_code,
                    error_message,
                });
            }
            DescribeShareGroupOffsetsResponse { groups, ..Default::default() }
        })
    }
}

/// The partitions of a group that have a state, as far as the client may describe them.
fn initialized(call: &Call, image: &Image, shard: &GroupShard, group: &str) -> Vec<DescribeTopic> {
    let all: Vec<_> =
        shard.read(|groups| groups.group(group).iter().flat_map(|it| it.share.initialized().cloned()).collect());
    let existing = all.into_iter().filter(|topic| image.topic_by_id(topic.id).is_some());
    let shown = existing.filter(|topic| call.shows(Operation::Describe, Resource::Topic(&topic.name)));
    shown
        .map(|it| DescribeTopic { topic_name: it.name.into(), partitions: it.partitions.into_iter().collect() })
        .collect()
}

async fn describe(call: &Call, group: &str, named: Option<Vec<DescribeTopic>>) -> Result<Vec<DescribedTopic>, Refusal> {
    let (image, own) = (call.broker.metadata.image(), OwnRequests::of(call));
    let shard = coordinator(call, group, Operation::Describe)?;
    let topics = named.unwrap_or_else(|| initialized(call, &image, &shard, group));
    let has_states = shard.read(|groups| groups.group(group).is_some_and(|it| it.share.has_states()));
    drop(shard);
    let topics: Vec<_> =
        topics.into_iter().map(|it| (topic_id(call, &image, &it.topic_name, Operation::Describe), it)).collect();
    let mut logs = BTreeSet::new();
    // A question must not create the topic of the states.
    for (id, topic) in topics.iter().filter(|_| has_states && image.topic(SHARE_GROUP_STATE).is_some()) {
        let named =
            topic.partitions.iter().filter_map(|partition| Some(LogId { topic: id.ok()?, partition: *partition }));
        logs.extend(named.filter(|log| image.partition(log.topic, log.partition).is_some()));
    }
    let logs = Vec::from_iter(logs);
    let summaries = states::summaries(&own, group, logs.clone()).await;
    let ends = states::list_offsets(&own, &logs, states::LATEST, false).await;
    let partition = |topic: Result<TopicId, ErrorCode>, partition: i32| {
        let unknown =
            DescribedPartition { partition_index: partition, start_offset: NOT_STARTED, ..Default::default() };
        let log = match topic {
            Ok(topic) => LogId { topic, partition },
            Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => return unknown,
            Err(code) => return DescribedPartition { error_code: code.0, ..unknown },
        };
        match summaries.get(&log) {
            Some(Ok(summary)) => {
                let end = ends.get(&log).and_then(|end| end.ok()).filter(|_| summary.start_offset != NOT_STARTED);
                let lag = end
                    .map_or(-1, |end| (end - summary.start_offset - i64::from(summary.delivery_complete_count)).max(0));
                DescribedPartition {
                    start_offset: summary.start_offset,
                    leader_epoch: summary.leader_epoch,
                    lag,
                    ..unknown
                }
            }
            Some(Err(code)) => DescribedPartition { error_code: code.0, ..unknown },
            None => unknown,
        }
    };
    let described = topics.into_iter().map(|(id, topic)| DescribedTopic {
        topic_name: topic.topic_name,
        topic_id: resolve::uuid(id.unwrap_or_default()),
        partitions: topic.partitions.iter().map(|index| partition(id, *index)).collect(),
    });
    Ok(described.collect())
}

impl Handler for AlterShareGroupOffsetsRequest {
    fn handle(self, call: Call) -> Reply<AlterShareGroupOffsetsResponse> {
        Reply::exclusive(async move {
            let altered = alter(&call, &self.group_id, self.topics).await;
            let (error_code, error_message) = Refusal::fields(&altered);
            AlterShareGroupOffsetsResponse {
                error_code,
                error_message,
                responses: altered.unwrap_or_default(),
                ..Default::default()
            }
        })
    }
}

async fn alter(call: &Call, group: &str, topics: Vec<AlterTopic>) -> Result<Vec<AlteredTopic>, Refusal> {
    let image = call.broker.metadata.image();
    let shard = with_room(call, coordinator(call, group, Operation::Read)?, group, true)?;
    let topics: Vec<_> =
        topics.into_iter().map(|it| (topic_id(call, &image, &it.topic_name, Operation::Read), it)).collect();
    let log = |topic: Result<TopicId, ErrorCode>, it: &AlterPartition| {
        let log = LogId { topic: topic?, partition: it.partition_index };
        image.partition(log.topic, log.partition).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
        if it.start_offset < 0 { Err(ErrorCode::INVALID_REQUEST) } else { Ok(log) }
    };
    let (mut starts, mut partitions) = (BTreeMap::new(), Partitions::new());
    for (id, topic) in &topics {
        for (log, start) in topic.partitions.iter().filter_map(|it| Some((log(*id, it).ok()?, it.start_offset))) {
            starts.insert(log, start);
            partitions.entry(log.topic).or_default().insert(log.partition);
        }
    }
    let answer = shard.request(|groups, now, key| groups.reset_share_states(now, &image, group, partitions, key));
    drop(shard);
    let results = carry_out(&OwnRequests::of(call), group, decided(answer).await?, &starts).await?;
    let altered = topics.into_iter().map(|(id, topic)| {
        let partitions = topic.partitions.iter().map(|it| {
            let result = log(id, it).and_then(|log| results.get(&log).copied().unwrap_or(Ok(())));
            AlteredPartition {
                partition_index: it.partition_index,
                error_code: result.err().map_or(0, |code| code.0),
                error_message: None,
            }
        });
        AlteredTopic {
            topic_id: resolve::uuid(id.unwrap_or_default()),
            partitions: partitions.collect(),
            topic_name: topic.topic_name,
        }
    });
    Ok(altered.collect())
}

impl Handler for DeleteShareGroupOffsetsRequest {
    fn handle(self, call: Call) -> Reply<DeleteShareGroupOffsetsResponse> {
        Reply::exclusive(async move {
            let deleted = delete(&call, &self.group_id, self.topics).await;
            let (error_code, error_message) = Refusal::fields(&deleted);
            DeleteShareGroupOffsetsResponse {
                error_code,
                error_message,
                responses: deleted.unwrap_or_default(),
                ..Default::default()
            }
        })
    }
}

async fn delete(call: &Call, group: &str, topics: Vec<DeleteTopic>) -> Result<Vec<DeletedTopic>, Refusal> {
    let image = call.broker.metadata.image();
    let shard = coordinator(call, group, Operation::Delete)?;
    let topics: Vec<_> =
        topics.into_iter().map(|it| (topic_id(call, &image, &it.topic_name, Operation::Read), it)).collect();
    let ids: Vec<TopicId> = topics.iter().filter_map(|(id, _)| id.ok()).collect();
    let answer = shard.request(|groups, now, key| groups.delete_share_states(now, &image, group, Some(&ids), key));
    drop(shard);
    let results = carry_out(&OwnRequests::of(call), group, decided(answer).await?, &BTreeMap::new()).await?;
    let mut of_topics: BTreeMap<TopicId, Result<(), ErrorCode>> = BTreeMap::new();
    for (log, result) in results {
        of_topics.entry(log.topic).and_modify(|first| *first = first.and(result)).or_insert(result);
    }
    let deleted = topics.into_iter().map(|(id, DeleteTopic { topic_name })| {
        let result = id.map_err(Refusal::from).and_then(|id| {
            let message = Str::from_static("The group has no offsets of this topic.");
            let result = of_topics.get(&id).ok_or(Refusal(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, Some(message)))?;
            result.map_err(Refusal::from)
        });
        let (error_code, error_message) = Refusal::fields(&result);
        DeletedTopic { topic_name, topic_id: resolve::uuid(id.unwrap_or_default()), error_code, error_message }
    });
    Ok(deleted.collect())
}
