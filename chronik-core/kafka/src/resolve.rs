//! Looks up the topics, partitions and replicas that clients name.

use crate::broker::Broker;
use crate::fetch_sessions::TopicRef;
use crate::handler::Call;
use chronik_cluster::coordinators::leadership::Leadership;
use chronik_core::ids::{LogId, TopicId};
use chronik_core::metadata::{Image, Partition, Topic};
use chronik_core::security::{Operation, Resource};
use chronik_proto_kafka::{ErrorCode, Uuid};
use chronik_replicas::partitions::Partition as Replica;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The protocol's and the core's ids are the same 16 bytes.
pub fn topic_id(id: Uuid) -> TopicId {
    TopicId(id.0)
}

pub fn uuid(id: TopicId) -> Uuid {
    Uuid(id.0)
}

/// The topic of a request whose version has either names or ids.
pub(super) fn topic_ref(name: &str, id: Uuid, by_id: bool) -> TopicRef {
    if by_id { TopicRef::Id(topic_id(id)) } else { TopicRef::Name(name.into()) }
}

/// The topic, by name or id. The error depends on which of the two was used.
pub fn topic<'a>(image: &'a Image, wanted: &TopicRef) -> Result<&'a Arc<Topic>, ErrorCode> {
    match wanted {
        TopicRef::Name(name) => image.topic(name).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
        TopicRef::Id(id) => image.topic_by_id(*id).ok_or(ErrorCode::UNKNOWN_TOPIC_ID),
    }
}

/// The topic, if the client may carry out the operation on it. The answer for a name does not depend on whether such a
/// topic exists. Ids are random, so clients cannot guess them.
pub(crate) fn authorized_topic<'a>(
    call: &Call,
    image: &'a Image,
    wanted: &TopicRef,
    operation: Operation,
) -> Result<&'a Arc<Topic>, ErrorCode> {
    topic_if(image, wanted, |name| call.allows(operation, Resource::Topic(name)))
}

/// Like [`authorized_topic`]. `allows` decides by the topic's name.
pub(crate) fn topic_if<'a>(
    image: &'a Image,
    wanted: &TopicRef,
    allows: impl FnOnce(&str) -> bool,
) -> Result<&'a Arc<Topic>, ErrorCode> {
    let found = topic(image, wanted);
    let is_allowed = match (wanted, &found) {
        (TopicRef::Name(name), _) => allows(name),
        (TopicRef::Id(_), Ok(topic)) => allows(&topic.name),
        (TopicRef::Id(_), Err(_)) => true,
    };
    if is_allowed { found } else { Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED) }
}

/// Refuses reads of a topic that is being restored. All clients retry this error, and keep their offsets.
pub(super) fn check_readable(topic: &Topic) -> Result<(), ErrorCode> {
    if topic.is_being_restored() { Err(ErrorCode::NOT_LEADER_OR_FOLLOWER) } else { Ok(()) }
}

/// The metadata of a partition.
pub fn partition<'a>(image: &'a Image, wanted: &TopicRef, index: i32) -> Result<&'a Partition, ErrorCode> {
    topic(image, wanted)?.partition(index).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
}

/// The partition, if this broker has a replica of it.
pub fn replica(broker: &Broker, topic: &Topic, index: i32) -> Result<Arc<Replica>, ErrorCode> {
    let facts = topic.partition(index).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
    if !facts.replicas.contains(&broker.node) {
        return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
    }
    match broker.replicas.partitions.get(topic.id, index) {
        Some(partition) if !partition.is_closed() => Ok(partition),
        None if broker.replicas.partitions.unchecked().is_some() => Err(ErrorCode::NOT_LEADER_OR_FOLLOWER),
        None if broker.replicas.partitions.is_being_opened(LogId { topic: topic.id, partition: index }) => {
            Err(ErrorCode::NOT_LEADER_OR_FOLLOWER)
        }
        // The log could not be opened. Clients retry this error; they would give up after "unknown topic".
        _ => Err(ErrorCode::KAFKA_STORAGE_ERROR),
    }
}

/// The partition, if this broker leads it.
pub fn leader(broker: &Broker, topic: &Topic, index: i32) -> Result<Arc<Replica>, ErrorCode> {
    let partition = replica(broker, topic, index)?;
    if partition.status().leads { Ok(partition) } else { Err(ErrorCode::NOT_LEADER_OR_FOLLOWER) }
}

/// Whether this broker may answer with a final error that depends on its log. Otherwise another broker may lead the partition by
/// now: see [`chronik_core::outlier::confirmation`].
pub(super) fn is_confirmed_leader(broker: &Broker, partition: &Replica) -> bool {
    let Some(cluster) = &broker.cluster else { return true };
    let session = broker.config.cluster.session_timeout_ms.duration();
    let controller_client = &cluster.controller_client;
    Leadership { node: broker.node, metadata: &broker.metadata, controller_client, session }.is_confirmed(partition)
}

/// The error code for a request whose replica was dropped in the meantime: its topic was deleted, or the replica was
/// moved.
pub(crate) fn dropped_replica_error(broker: &Broker, log: LogId) -> ErrorCode {
    match broker.metadata.image().partition(log.topic, log.partition) {
        Some(_) => ErrorCode::NOT_LEADER_OR_FOLLOWER,
        None => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
    }
}

/// Compares the client's leader epoch (−1: unknown) with the current one (KIP-320).
pub(crate) fn check_leader_epoch(known: i32, current: i32) -> Result<(), ErrorCode> {
    match known {
        ..0 => Ok(()),
        known if known < current => Err(ErrorCode::FENCED_LEADER_EPOCH),
        known if known > current => Err(ErrorCode::UNKNOWN_LEADER_EPOCH),
        _ => Ok(()),
    }
}

/// Removes duplicates, since a small request could otherwise produce an arbitrarily large response.
pub(crate) fn without_duplicates<T, K: Ord>(named: Vec<T>, key: impl Fn(&T) -> K) -> Vec<T> {
    let mut seen = BTreeSet::new();
    named.into_iter().filter(|one| seen.insert(key(one))).collect()
}

/// Collects the entries of partitions by topic, as messages have them. `topic` makes the entry of a topic.
pub fn by_topic<P, T>(partitions: impl IntoIterator<Item = (LogId, P)>, topic: impl Fn(Uuid, Vec<P>) -> T) -> Vec<T> {
    let mut topics: BTreeMap<TopicId, Vec<P>> = BTreeMap::new();
    partitions.into_iter().for_each(|(log, partition)| topics.entry(log.topic).or_default().push(partition));
    topics.into_iter().map(|(id, partitions)| topic(uuid(id), partitions)).collect()
}

pub fn log_id(topic: Uuid, partition: i32) -> LogId {
    LogId { topic: topic_id(topic), partition }
}
