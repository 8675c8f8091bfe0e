//! ConsumerGroupHeartbeat (68): a member of a consumer group of the new protocol joins, stays or leaves, and gets its assignment
//! (KIP-848).

use crate::coordination::{Refusal, check_subscription, coordinator_of_heartbeat};
use crate::handler::{Call, Handler, Reply};
use crate::resolve;
use chronik_cluster::groups::regex;
use chronik_config::Config;
use chronik_core::group::Reply as GroupReply;
use chronik_core::group::consumer::assignor::Assignor;
use chronik_core::group::consumer::heartbeat::Heartbeat;
use chronik_core::group::group_members::members::{LEAVE, LEAVE_FOR_A_WHILE};
use chronik_core::group::group_members::records::Partitions;
use chronik_core::metadata::group_config::GroupType;
use chronik_core::security::{Operation, Resource};
use chronik_proto_kafka::api::consumer_group_heartbeat::*;
use chronik_proto_kafka::{ErrorCode, Str};
use tokio::sync::oneshot;

pub use chronik_proto_kafka::api::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest;

/// From this version on, the client chooses the member id.
const MEMBER_ID_SINCE: i16 = 1;

/// How much of an expression an error repeats.
const QUOTED_BYTES_MAX: usize = 1_000;

type Response = ConsumerGroupHeartbeatResponse;

pub(super) fn refused(Refusal(code, error_message): Refusal) -> Response {
    Response { error_code: code.0, error_message, ..Default::default() }
}

impl Handler for ConsumerGroupHeartbeatRequest {
    fn handle(self, call: Call) -> Reply<Response> {
        let (image, joins) = (call.broker.metadata.image(), self.member_epoch == 0);
        let shard =
            match coordinator_of_heartbeat(&call, GroupType::Consumer, &self.group_id, joins, || check(&self, &call)) {
                Ok(shard) => shard,
                Err(refusal) => return Reply::Now(refused(refusal)),
            };
        let (group, broker) = (self.group_id.to_string(), call.broker.clone());
        let mut searches = Vec::new();
        let beat = heartbeat(self, &call);
        let answer = shard.request(|coordinator, now, key| {
            searches = coordinator.consumer_heartbeat(now, &image, beat, key);
        });
        if !searches.is_empty() {
            // The topics that this client may describe count for the whole group, as in Kafka.
            let runtime = call.broker.runtime.clone();
            runtime.spawn(async move {
                let image = call.broker.metadata.image();
                let may_describe = |topic: &str| call.shows(Operation::Describe, Resource::Topic(topic));
                let found = regex::search(&image, searches, may_describe).await;
                shard.with(|coordinator, now| coordinator.topics_found(now, &image, &group, found));
            });
        }
        Reply::later(async move { answered(&broker.config, answer).await.unwrap_or_else(refused) })
    }
}

/// Refuses what is invalid by itself.
fn check(request: &ConsumerGroupHeartbeatRequest, call: &Call) -> Result<(), Refusal> {
    let invalid = |message: &'static str| Err(Refusal::invalid(message));
    let is_blank = |text: &Str| text.trim().is_empty();
    let epoch = request.member_epoch;
    let needs_id = call.version() >= MEMBER_ID_SINCE || epoch > 0 || epoch == LEAVE;
    if needs_id && is_blank(&request.member_id) {
        return invalid("MemberId can't be empty.");
    }
    if request.instance_id.iter().chain(&request.rack_id).any(is_blank) {
        return invalid("InstanceId and RackId can't be empty.");
    }
    if epoch == 0 {
        if request.rebalance_timeout_ms == -1 {
            return invalid("RebalanceTimeoutMs must be provided in first request.");
        }
        if request.topic_partitions.as_ref().is_none_or(|partitions| !partitions.is_empty()) {
            return invalid("TopicPartitions must be empty when (re-)joining.");
        }
        if request.subscribed_topic_names.is_none() && request.subscribed_topic_regex.is_none() {
            return invalid("A member must name topics or a regular expression when it joins.");
        }
    } else if epoch == LEAVE_FOR_A_WHILE && request.instance_id.is_none() {
        return invalid("InstanceId can't be null.");
    } else if epoch < LEAVE_FOR_A_WHILE {
        return invalid("MemberEpoch is invalid.");
    }
    let is_supported = |name: &Str| {
        Assignor::of_name(name).is_some_and(|assignor| call.broker.coordinators.groups.assignors().contains(&assignor))
    };
    if let Some(name) = request.server_assignor.as_ref().filter(|name| !is_supported(name)) {
        let names: Vec<&str> =
            call.broker.coordinators.groups.assignors().iter().map(|assignor| assignor.name()).collect();
        let message = format!("ServerAssignor {name} is not supported. Supported assignors: {}.", names.join(", "));
        return Err(Refusal(ErrorCode::UNSUPPORTED_ASSIGNOR, Some(message.into())));
    }
    check_subscription(call, request.subscribed_topic_names.as_deref())?;
    if let Some(text) = &request.subscribed_topic_regex
        && let Err(why) = regex::compile(text)
    {
        // The cause must fit into the message.
        let text = &text.as_str()[..text.floor_char_boundary(QUOTED_BYTES_MAX)];
        let message = format!("SubscribedTopicRegex `{text}` is not a valid regular expression: {why}.");
        return Err(Refusal(ErrorCode::INVALID_REGULAR_EXPRESSION, Some(message.into())));
    }
    Ok(())
}

fn heartbeat(request: ConsumerGroupHeartbeatRequest, call: &Call) -> Heartbeat {
    let text = |text: Option<Str>| text.map(|text| text.to_string());
    let partitions = |all: Vec<TopicPartitions>| -> Partitions {
        all.into_iter().map(|one| (resolve::topic_id(one.topic_id), one.partitions.into_iter().collect())).collect()
    };
    let (topics, (client_id, client_host)) = (request.subscribed_topic_names, call.context.client());
    Heartbeat {
        group: request.group_id.to_string(),
        member_id: request.member_id.to_string(),
        // Random bits cost a system call.
        fresh: if request.member_id.is_empty() { u128::from_be_bytes(call.broker.runtime.identity()) } else { 0 },
        epoch: request.member_epoch,
        instance_id: text(request.instance_id),
        rack_id: text(request.rack_id),
        client_id,
        client_host,
        rebalance_timeout_ms: Some(request.rebalance_timeout_ms).filter(|ms| *ms != -1),
        topics: topics.map(|names| names.into_iter().map(|name| name.to_string()).collect()),
        regex: text(request.subscribed_topic_regex),
        assignor: text(request.server_assignor),
        owned: request.topic_partitions.map(partitions),
    }
}

/// Waits for the coordinator's answer. Share groups have the same response.
pub(super) async fn answered(config: &Config, answer: oneshot::Receiver<GroupReply>) -> Result<Response, Refusal> {
    match answer.await {
        Ok(GroupReply::Heartbeat(Ok(answer))) => Ok(Response {
            member_id: Some(answer.member_id.into()),
            member_epoch: answer.epoch,
            heartbeat_interval_ms: answer.interval_ms,
            assignment: answer.assignment.map(assignment),
            ..Default::default()
        }),
        Ok(GroupReply::Heartbeat(Err(error))) => Err(Refusal::of_heartbeat(config, error)),
        Ok(_) | Err(_) => Err(ErrorCode::COORDINATOR_NOT_AVAILABLE.into()),
    }
}

fn assignment(partitions: Partitions) -> Assignment {
    let topics = partitions.into_iter().map(|(topic, partitions)| TopicPartitions {
        topic_id: resolve::uuid(topic),
        partitions: partitions.into_iter().collect(),
    });
    Assignment { topic_partitions: topics.collect() }
}
