//! Metadata (3): the brokers, the topics and the leaders of their partitions.
//!
//! - In version 0 an empty list selects all topics. Later versions use null for that, and an empty list selects none.
//! - Missing topics are created if that is allowed. Their logs are open when the response is sent.
//! - Just after the loss of a node, the response waits for the new leaders ([`failover`]).
//! - The addresses are those of the listener that received the request.
//! - Authorized operations are determined only on request.
//! - A topic that the client may not describe is omitted from the list of all topics. If it is named, the answer does not
//!   tell whether it exists.

use crate::fetch_sessions::TopicRef;
use crate::handler::{Call, Handler, Reply};
use crate::{authorized, failover, nodes, resolve};
use chronik_core::ids::{LogId, NodeId};
use chronik_core::metadata::controller::NewTopic;
use chronik_core::metadata::{Image, Partition, Topic};
use chronik_core::names;
use chronik_core::security::{Operation, Resource};
use chronik_proto_kafka::api::metadata::*;
use chronik_proto_kafka::{ErrorCode, Str, Uuid};
use std::sync::Arc;

/// The first version in which a client can forbid automatic creation. Earlier requests always allow it.
const CREATION_IS_A_CHOICE_SINCE: i16 = 4;
/// The first version whose clients know LISTENER_NOT_FOUND, for a leader without the client's listener.
const LISTENER_NOT_FOUND_SINCE: i16 = 6;

/// Whether the client may describe each of these topics.
fn may_describe(call: &Call, image: &Image, topics: &[MetadataRequestTopic]) -> Vec<bool> {
    let allows = |name: &str| call.allows(Operation::Describe, Resource::Topic(name));
    let is_allowed = |wanted: &MetadataRequestTopic| match &wanted.name {
        Some(name) => allows(name),
        None => image.topic_by_id(resolve::topic_id(wanted.topic_id)).is_none_or(|topic| allows(&topic.name)),
    };
    topics.iter().map(is_allowed).collect()
}

impl Handler for MetadataRequest {
    fn handle(mut self, call: Call) -> Reply<MetadataResponse> {
        self.topics =
            self.topics.map(|topics| resolve::without_duplicates(topics, |topic| (topic.name.clone(), topic.topic_id)));
        for topic in self.topics.iter_mut().flatten().filter(|topic| topic.topic_id != Uuid::ZERO) {
            // The Java client sends an empty name with an id.
            topic.name.take_if(|name| name.is_empty());
        }
        let create = call.broker.config.topics.auto_create
            && (self.allow_auto_topic_creation || call.version() < CREATION_IS_A_CHOICE_SINCE);
        let image = call.broker.metadata.image();
        let named = self.topics.as_deref().unwrap_or_default();
        let described = may_describe(&call, &image, named);
        let missing: Vec<String> = match &self.topics {
            Some(topics) if create => {
                let shown = topics.iter().zip(&described).filter(|(_, is_described)| **is_described);
                let names = shown.filter_map(|(topic, _)| topic.name.as_ref());
                let missing = names.filter(|name| image.topic(name).is_none() && !names::is_internal(name));
                missing.filter(|name| names::check_topic_name(name).is_ok()).map(Str::to_string).collect()
            }
            _ => Vec::new(),
        };
        if missing.is_empty() && failover::expected_until(&call.broker).is_none() {
            return Reply::Now(respond(&self, &call, &described, &[]));
        }
        Reply::exclusive(async move {
            let refused = if missing.is_empty() { Vec::new() } else { create_missing(&call, missing).await };
            failover::finished(&call.broker).await;
            respond(&self, &call, &described, &refused)
        })
    }
}

/// Creates missing topics, and returns those that could not be created.
async fn create_missing(call: &Call, mut missing: Vec<String>) -> Vec<(String, ErrorCode)> {
    missing.sort_unstable();
    missing.dedup();
    let allows_all = call.suffices(Operation::Create, Resource::Cluster);
    let is_allowed = |name: &String| allows_all || call.allows(Operation::Create, Resource::Topic(name));
    let (allowed, forbidden): (Vec<_>, Vec<_>) = missing.into_iter().partition(is_allowed);
    let mut refused = Vec::new();
    if !allowed.is_empty() {
        let wanted = allowed.iter().map(NewTopic::with_defaults).collect();
        let failed = call.broker.creation.create(wanted).await;
        refused.extend(failed.into_iter().map(|(name, refused)| (name, code(refused))));
    }
    refused.extend(forbidden.into_iter().map(|name| (name, ErrorCode::TOPIC_AUTHORIZATION_FAILED)));
    refused
}

/// The error code for a topic that could not be created.
fn code(refused: ErrorCode) -> ErrorCode {
    match refused {
        ErrorCode::INVALID_REPLICATION_FACTOR | ErrorCode::INVALID_TOPIC_EXCEPTION => refused,
        _ => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
    }
}

/// `described` tells for each named topic whether the client may describe it.
fn respond(
    request: &MetadataRequest,
    call: &Call,
    described: &[bool],
    refused: &[(String, ErrorCode)],
) -> MetadataResponse {
    let image = call.broker.metadata.image();
    let all = match &request.topics {
        None => true,
        Some(topics) => call.version() == 0 && topics.is_empty(),
    };
    let with_operations = request.include_topic_authorized_operations;
    let describe = |topic: &Arc<Topic>| describe(topic, &image, call, with_operations);
    let topics = if all {
        let is_shown = |topic: &&Arc<Topic>| call.shows(Operation::Describe, Resource::Topic(&topic.name));
        image.topics().filter(is_shown).map(describe).collect()
    } else {
        let wanted = request.topics.iter().flatten().zip(described);
        wanted
            .map(|(wanted, is_described)| match find(&image, wanted) {
                _ if !is_described => MetadataResponseTopic {
                    is_internal: false,
                    ..unknown(wanted, ErrorCode::TOPIC_AUTHORIZATION_FAILED)
                },
                Ok(topic) => describe(topic),
                Err(code) => {
                    let name = wanted.name.as_deref().unwrap_or_default();
                    let refused = refused.iter().find(|(refused, _)| refused == name).map(|(_, code)| *code);
                    unknown(wanted, refused.unwrap_or(code))
                }
            })
            .collect()
    };
    MetadataResponse {
        brokers: nodes::alive(call, &image).into_iter().map(broker).collect(),
        cluster_id: Some(image.cluster_id().into()),
        controller_id: call.broker.controller(&image).map_or(-1, |node| node.0),
        topics,
        cluster_authorized_operations: authorized::on_cluster(call, request.include_cluster_authorized_operations),
        ..Default::default()
    }
}

fn broker(node: nodes::Address) -> MetadataResponseBroker {
    MetadataResponseBroker { node_id: node.id.0, host: node.host, port: node.port, rack: node.rack }
}

fn find<'a>(image: &'a Image, wanted: &MetadataRequestTopic) -> Result<&'a Arc<Topic>, ErrorCode> {
    match &wanted.name {
        Some(name) if names::check_topic_name(name).is_err() => Err(ErrorCode::INVALID_TOPIC_EXCEPTION),
        Some(name) => resolve::topic(image, &TopicRef::Name((&**name).into())),
        None => resolve::topic(image, &TopicRef::Id(resolve::topic_id(wanted.topic_id))),
    }
}

fn unknown(wanted: &MetadataRequestTopic, code: ErrorCode) -> MetadataResponseTopic {
    MetadataResponseTopic {
        error_code: code.0,
        name: wanted.name.clone(),
        topic_id: if wanted.name.is_none() { wanted.topic_id } else { Uuid::ZERO },
        is_internal: wanted.name.as_deref().is_some_and(names::is_internal),
        topic_authorized_operations: authorized::NOT_REQUESTED,
        ..Default::default()
    }
}

fn describe(topic: &Arc<Topic>, image: &Image, call: &Call, with_operations: bool) -> MetadataResponseTopic {
    let partitions = topic.partitions.iter().zip(0..).map(|(partition, index)| {
        let log = LogId { topic: topic.id, partition: index };
        describe_partition(log, partition, image, call)
    });
    MetadataResponseTopic {
        error_code: 0,
        name: Some((&*topic.name).into()),
        topic_id: resolve::uuid(topic.id),
        is_internal: topic.internal,
        partitions: partitions.collect(),
        topic_authorized_operations: authorized::operations(call, Resource::Topic(&topic.name), with_operations),
    }
}

/// The leader is reported only if the client can reach it.
fn describe_partition(log: LogId, partition: &Partition, image: &Image, call: &Call) -> MetadataResponsePartition {
    let partition = nodes::shown_state(call, log, partition);
    let leader = partition.leader.and_then(|leader| image.broker(leader));
    let reachable = leader.filter(|leader| nodes::is_reachable(call, leader));
    // Version 0 lists only replicas that the client can reach, and reports an error if some are missing.
    let shown = |nodes: &[NodeId]| -> Vec<i32> {
        let is_shown = |node: &&NodeId| call.version() > 0 || nodes::is_alive(call, image, **node);
        nodes.iter().filter(is_shown).map(|node| node.0).collect()
    };
    let (replica_nodes, isr_nodes) = (shown(&partition.replicas), shown(&partition.isr));
    let all_shown = (replica_nodes.len(), isr_nodes.len()) == (partition.replicas.len(), partition.isr.len());
    let error = match (leader, reachable) {
        (_, Some(_)) if all_shown => ErrorCode::NONE,
        (_, Some(_)) => ErrorCode::REPLICA_NOT_AVAILABLE,
        (Some(_), None) if call.version() >= LISTENER_NOT_FOUND_SINCE => ErrorCode::LISTENER_NOT_FOUND,
        _ => ErrorCode::LEADER_NOT_AVAILABLE,
    };
    MetadataResponsePartition {
        error_code: error.0,
        partition_index: log.partition,
        leader_id: reachable.map_or(-1, |leader| leader.id.0),
        leader_epoch: partition.leader_epoch.0,
        replica_nodes,
        isr_nodes,
        offline_replicas: nodes::offline(call, image, log, &partition.replicas),
    }
}
