//! Finds the topic of a reader, and where it begins in each partition.
//!
//! A partition without a leader gets a position without an offset, so that the others can be read. Any later request finds its start.

use super::cursor::{Cursor, NO_OFFSET, PARTITIONS_MAX, Position};
use super::query::{Query, Start};
use super::topics::{ANSWER_WITHIN, READ_COMMITTED, epoch_end, no_partition, positions};
use crate::records::refusal::{Refusal, code};
use crate::records::topic::Topic as Described;
use chronik_client::LATEST;
use chronik_core::ids::TopicId;
use chronik_core::metadata::Topic;
use chronik_kafka::callers::CallerRequests;
use chronik_proto_kafka::api::metadata::{MetadataRequest, MetadataRequestTopic};
use std::sync::Arc;
use tokio::time::{Instant, timeout_at};

/// The cursor names records that the log does not have.
pub const OUT_OF_RANGE: u32 = 41601;

pub async fn topic(requests: &CallerRequests, name: &str, from: &Start) -> Result<Arc<Topic>, Refusal> {
    let described = Described::find(requests, name).await;
    let topic = requests.broker.metadata.image().topic(name).cloned();
    match (described, topic, from) {
        (Err(why), ..) if why.code != code::NO_TOPIC => Err(why),
        (_, Some(topic), Start::Cursor(cursor)) if topic.id == cursor.topic => Ok(topic),
        (_, _, Start::Cursor(cursor)) => new_topic(requests, name, cursor.topic).await,
        (described, topic, Start::At(_)) => described.and(topic.ok_or_else(|| deleted(name))),
    }
}

/// The topic of a cursor that this node does not know. The controller says whether it is new or deleted.
async fn new_topic(requests: &CallerRequests, name: &str, id: TopicId) -> Result<Arc<Topic>, Refusal> {
    let Some(cluster) = &requests.broker.cluster else { return Err(deleted(name)) };
    let unknown = || {
        let why = "This node does not know the topic of the cursor, which may be new. Try again, or use another node.";
        Refusal::new(code::RETRY, why)
    };
    let controller = cluster.controller_client.controller().ok_or_else(unknown)?;
    let topics = Some(vec![MetadataRequestTopic { name: Some(name.into()), ..Default::default() }]);
    let request = MetadataRequest { topics, allow_auto_topic_creation: false, ..Default::default() };
    let response = requests.send(controller, &request, 12, ANSWER_WITHIN).await?;
    if !response.topics.iter().any(|topic| topic.topic_id.0 == id.0) {
        return Err(deleted(name));
    }
    let deadline = Instant::now() + ANSWER_WITHIN;
    let mut images = requests.broker.metadata.subscribe();
    loop {
        let topic = images.borrow_and_update().topic_by_id(id).cloned();
        if let Some(topic) = topic {
            return Ok(topic);
        }
        if !matches!(timeout_at(deadline, images.changed()).await, Ok(Ok(()))) {
            return Err(unknown());
        }
    }
}

pub fn deleted(topic: &str) -> Refusal {
    Refusal::new(
        OUT_OF_RANGE,
        format!("The cursor is of a deleted topic, or of another one than '{topic}'. Begin with from=earliest."),
    )
}

/// The number of partitions, if a cursor can have all.
pub fn count(topic: &Topic) -> Result<i32, Refusal> {
    let count = topic.partitions.len();
    if count > PARTITIONS_MAX {
        let why = format!("'{}' has {count} partitions, and a cursor holds {PARTITIONS_MAX}.", topic.name);
        return Err(Refusal::new(code::BAD_REQUEST, format!("{why} Choose some, like partition=0-499.")));
    }
    Ok(count as i32)
}

pub async fn cursor(requests: &CallerRequests, topic: &Topic, query: &Query) -> Result<Cursor, Refusal> {
    let chosen = match (&query.partitions, &query.from) {
        (None, Start::Cursor(cursor)) => return Ok(cursor.clone()),
        (None, Start::At(_)) => Vec::from_iter(0..count(topic)?),
        (Some(chosen), _) => Vec::from_iter(chosen.iter().copied()),
    };
    if let Some(missing) = chosen.iter().find(|partition| topic.partition(**partition).is_none()) {
        return Err(no_partition(&topic.name, &missing.to_string(), topic.partitions.len()));
    }
    let is_whole = query.partitions.is_none();
    let cursor = match &query.from {
        Start::Cursor(cursor) => cursor,
        Start::At(time) => {
            let positions = at(requests, topic, &chosen, *time).await?;
            return Ok(Cursor { topic: topic.id, is_whole, start: *time, positions });
        }
    };
    let mut part = Cursor { is_whole, ..cursor.clone() };
    part.positions.retain(|position| chosen.binary_search(&position.partition).is_ok());
    for added in chosen.into_iter().filter(|partition| cursor.index(*partition).is_none()) {
        if !cursor.is_whole {
            let why = format!("The cursor lacks partition {added}. Read that with a cursor of its own.");
            return Err(Refusal::new(code::BAD_REQUEST, why));
        }
        part.positions.push(Position::without_epoch(added, 0));
    }
    Ok(part)
}

/// The positions at a timestamp of ListOffsets.
async fn at(requests: &CallerRequests, topic: &Topic, partitions: &[i32], time: i64) -> Result<Vec<Position>, Refusal> {
    // The ends come first, so that no record that arrives between the two requests is missed.
    let ends =
        if time >= 0 { positions(requests, topic.id, partitions, LATEST, READ_COMMITTED).await? } else { Vec::new() };
    let found = positions(requests, topic.id, partitions, time, READ_COMMITTED).await?;
    let mut starts = Vec::new();
    for (index, partition) in partitions.iter().enumerate() {
        let start = found[index].or(ends.get(index).copied().flatten());
        starts.push(start.unwrap_or(Position::without_epoch(*partition, NO_OFFSET)));
    }
    Ok(starts)
}

/// The starts of partitions that had no leader when the reader began at `time`.
pub async fn late(
    requests: &CallerRequests,
    topic: &Topic,
    lacking: &[Position],
    time: i64,
) -> Result<Vec<Position>, Refusal> {
    if time != LATEST {
        return at(requests, topic, &Vec::from_iter(lacking.iter().map(|position| position.partition)), time).await;
    }
    // The records of later epochs were written after the reader began.
    let mut starts = Vec::new();
    for position in lacking {
        starts.push(epoch_end(requests, topic, *position).await?);
    }
    Ok(starts)
}
