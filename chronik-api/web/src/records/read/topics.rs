//! Topics, partitions and offsets in the v2 format of Confluent's REST Proxy.

use super::cursor::{NO_EPOCH, NO_OFFSET, Position};
use crate::http::Response;
use crate::http::router::Request;
use crate::records::Records;
use crate::records::refusal::{Refusal, code};
use crate::records::topic::Topic as Described;
use chronik_client::{EARLIEST, LATEST};
use chronik_core::ids::TopicId;
use chronik_core::metadata::Topic;
use chronik_kafka::callers::CallerRequests;
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::describe_configs::{DescribeConfigsRequest, DescribeConfigsResource};
use chronik_proto_kafka::api::list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use chronik_proto_kafka::api::metadata::{MetadataRequest, MetadataResponsePartition};
use chronik_proto_kafka::api::offset_for_leader_epoch::{
    OffsetForLeaderEpochRequest, OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

pub const READ_COMMITTED: i8 = 1;
pub const READ_UNCOMMITTED: i8 = 0;
/// The type of a topic in DescribeConfigs.
const TOPIC_RESOURCE: i8 = 2;
/// The time for an answer of a node, beyond what it was asked to wait.
pub const ANSWER_WITHIN: Duration = Duration::from_secs(5);
/// The least time between two attempts that achieve nothing.
pub const RETRY_AFTER: Duration = Duration::from_millis(200);
/// How long a look-up of offsets is repeated: longer than the election after the loss of a node.
const OFFSETS_WITHIN: Duration = Duration::from_secs(15);

type Answer = Result<Response, Refusal>;

pub async fn names(records: Arc<Records>, request: Request) -> Answer {
    let all = MetadataRequest { topics: None, ..Default::default() };
    let topics = records.caller(&request).send(records.broker.node, &all, 12, ANSWER_WITHIN).await?.topics;
    let mut names: Vec<&str> = topics.iter().filter_map(|topic| topic.name.as_deref()).collect();
    names.sort_unstable();
    records.json(json!(names).to_string().into())
}

pub async fn topic(records: Arc<Records>, request: Request) -> Answer {
    let requests = records.caller(&request);
    let topic = Described::find(&requests, &request.parameters[0]).await?;
    let resource = DescribeConfigsResource {
        resource_type: TOPIC_RESOURCE,
        resource_name: topic.name.as_str().into(),
        configuration_keys: None,
    };
    let describe = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
    let mut configs = Map::new();
    for result in requests.send(records.broker.node, &describe, 4, ANSWER_WITHIN).await?.results {
        if result.error_code != 0 {
            return Err(Refusal::kafka(ErrorCode(result.error_code), result.error_message.as_deref(), &topic.name));
        }
        configs.extend(result.configs.iter().map(|config| (config.name.to_string(), json!(config.value.as_deref()))));
    }
    let partitions: Value = topic.partitions.iter().map(show).collect();
    records.json(json!({ "name": topic.name, "configs": configs, "partitions": partitions }).to_string().into())
}

pub async fn partitions(records: Arc<Records>, request: Request) -> Answer {
    let topic = Described::find(&records.caller(&request), &request.parameters[0]).await?;
    records.json(topic.partitions.iter().map(show).collect::<Value>().to_string().into())
}

pub async fn partition(records: Arc<Records>, request: Request) -> Answer {
    let topic = Described::find(&records.caller(&request), &request.parameters[0]).await?;
    records.json(show(named(&topic, &request.parameters[1])?).to_string().into())
}

pub(crate) async fn partition_offsets(records: Arc<Records>, request: Request) -> Answer {
    let requests = records.caller(&request);
    let topic = Described::find(&requests, &request.parameters[0]).await?;
    let partition = named(&topic, &request.parameters[1])?.partition_index;
    let beginning = offset(&requests, TopicId(topic.id.0), &topic.name, partition, EARLIEST).await?;
    let end = offset(&requests, TopicId(topic.id.0), &topic.name, partition, LATEST).await?;
    records.json(json!({ "beginning_offset": beginning, "end_offset": end }).to_string().into())
}

pub async fn consumers(_: Arc<Records>, _: Request) -> Answer {
    Err(Refusal::new(
        404,
        "There are no consumer instances. Read with GET /topics/TOPIC/records, and continue with its cursor.",
    ))
}

fn named<'a>(topic: &'a Described, index: &str) -> Result<&'a MetadataResponsePartition, Refusal> {
    index
        .parse()
        .ok()
        .and_then(|index: usize| topic.partitions.get(index))
        .ok_or_else(|| no_partition(&topic.name, index, topic.partitions.len()))
}

pub(crate) fn no_partition(topic: &str, index: &str, count: usize) -> Refusal {
    Refusal::new(
        code::NO_PARTITION,
        format!("Topic {topic} has no partition {index:.20}. Use 0 to {}.", count.saturating_sub(1)),
    )
}

fn show(partition: &MetadataResponsePartition) -> Value {
    let replica = |node: &i32| json!({ "broker": node, "leader": *node == partition.leader_id, "in_sync": partition.isr_nodes.contains(node) });
    let replicas: Value = partition.replica_nodes.iter().map(replica).collect();
    json!({ "partition": partition.partition_index, "leader": partition.leader_id, "replicas": replicas })
}

/// The start or the high watermark of a partition.
pub async fn offset(
    requests: &CallerRequests,
    topic: TopicId,
    name: &str,
    partition: i32,
    timestamp: i64,
) -> Result<i64, Refusal> {
    let position = positions(requests, topic, &[partition], timestamp, READ_UNCOMMITTED).await?[0];
    let offset = position.filter(Position::has_offset).map(|position| position.offset);
    offset.ok_or_else(|| not_now(name, partition, ErrorCode::LEADER_NOT_AVAILABLE))
}

/// The position of each partition at a timestamp of ListOffsets; `None` if all its records are older. It waits while a leader does
/// not answer. A partition without a leader gets no offset.
pub async fn positions(
    requests: &CallerRequests,
    topic: TopicId,
    partitions: &[i32],
    timestamp: i64,
    isolation_level: i8,
) -> Result<Vec<Option<Position>>, Refusal> {
    let deadline = Instant::now() + OFFSETS_WITHIN;
    let mut found = BTreeMap::new();
    loop {
        let topic = requests.broker.metadata.image().topic_by_id(topic).cloned();
        let topic = topic.ok_or_else(|| Refusal::new(code::NO_TOPIC, "The topic has just been deleted."))?;
        let mut trouble = Refusal::kafka(ErrorCode::LEADER_NOT_AVAILABLE, None, &topic.name);
        let mut by_leader: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for &partition in partitions {
            if found.contains_key(&partition) {
                continue;
            }
            let state = topic.partition(partition);
            if let Some(leader) = state.and_then(|state| state.leader) {
                let wanted = ListOffsetsPartition { partition_index: partition, timestamp, ..Default::default() };
                by_leader.entry(leader).or_default().push(wanted);
            } else {
                let epoch = state.map_or(NO_EPOCH, |state| state.leader_epoch.0);
                found.insert(partition, Some(Position { partition, offset: NO_OFFSET, epoch }));
            }
        }
        for (leader, partitions) in by_leader {
            let topics = vec![ListOffsetsTopic { name: (&*topic.name).into(), partitions }];
            let request = ListOffsetsRequest { replica_id: -1, isolation_level, topics, ..Default::default() };
            let response = requests.send(leader, &request, 7, OFFSETS_WITHIN).await.map_err(|why| trouble = why.into());
            for result in response.into_iter().flat_map(|response| response.topics).flat_map(|topic| topic.partitions) {
                match ErrorCode(result.error_code) {
                    ErrorCode::NONE => {
                        let partition = result.partition_index;
                        let position = Position { partition, offset: result.offset, epoch: result.leader_epoch };
                        found.insert(partition, Some(position).filter(Position::has_offset));
                    }
                    error if error.is_retriable() => trouble = not_now(&topic.name, result.partition_index, error),
                    error => return Err(Refusal::kafka(error, None, &topic.name)),
                }
            }
        }
        if let Some(all) = partitions.iter().map(|partition| found.get(partition).copied()).collect() {
            return Ok(all);
        }
        if trouble.code != code::RETRY || Instant::now() >= deadline {
            return Err(trouble);
        }
        sleep(RETRY_AFTER).await;
    }
}

/// Where the epoch of a position ends in the leader's log, with the last epoch that the log has up to there. It asks once.
pub async fn epoch_end(requests: &CallerRequests, topic: &Topic, position: Position) -> Result<Position, Refusal> {
    let partition = position.partition;
    let failure = |error| not_now(&topic.name, partition, error);
    let led = topic.partition(partition).and_then(|state| Some((state.leader?, state.leader_epoch.0)));
    let (leader, current_leader_epoch) = led.ok_or_else(|| failure(ErrorCode::LEADER_NOT_AVAILABLE))?;
    let partitions = vec![OffsetForLeaderPartition { partition, current_leader_epoch, leader_epoch: position.epoch }];
    let topics = vec![OffsetForLeaderTopic { topic: (&*topic.name).into(), partitions }];
    let request = OffsetForLeaderEpochRequest { topics, ..Default::default() };
    let response = requests.send(leader, &request, 4, ANSWER_WITHIN).await?;
    let end = response.topics.into_iter().flat_map(|topic| topic.partitions).next().unwrap_or_default();
    match ErrorCode(end.error_code) {
        // The position is from a later leader, which this node does not know yet.
        ErrorCode::NONE if end.end_offset < 0 => Err(failure(ErrorCode::UNKNOWN_LEADER_EPOCH)),
        ErrorCode::NONE => Ok(Position { partition, offset: end.end_offset, epoch: end.leader_epoch }),
        error if error.is_retriable() => Err(failure(error)),
        error => Err(Refusal::kafka(error, None, &topic.name)),
    }
}

/// For an error that may pass. A leader may not know a new topic yet, so only this node's metadata decides whether it exists.
pub fn not_now(topic: &str, partition: i32, error: ErrorCode) -> Refusal {
    let why = format!("Partition {partition} of topic {topic} cannot be read now: {error}.");
    Refusal::new(code::RETRY, format!("{why} Try again, and see `chronik cluster status`."))
}
