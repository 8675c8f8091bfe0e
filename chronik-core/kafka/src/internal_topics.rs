//! Creates the internal topics of a streams group. The broker sends CreateTopics in the name of the client, so the controller
//! applies the client's quota, and explains its refusals.

use crate::context::ConnectionContext;
use crate::dispatch::{Dispatcher, PREFIX_BYTES};
use crate::handler::Call;
use chronik_core::group::streams::records::InternalTopic;
use chronik_core::group::streams::topology::some_of;
use chronik_core::security::{Operation, Resource};
use chronik_proto_kafka::api::create_topics::*;
use chronik_proto_kafka::{ErrorCode, decode_response, encode_request};
use std::sync::Arc;

/// It has the error for an exceeded quota.
const VERSION: i16 = 7;
const TIMEOUT_MS: i32 = 5_000;

/// Creates the topics. Returns what the client must know of errors, as the end of a status.
pub async fn create(call: &Call, missing: &[InternalTopic]) -> String {
    let allows_all = call.suffices(Operation::Create, Resource::Cluster);
    let names = missing.iter().map(|topic| &topic.name);
    let forbidden: Vec<&String> =
        names.filter(|name| !allows_all && !call.allows(Operation::Create, Resource::Topic(name))).collect();
    if !forbidden.is_empty() {
        return format!("; Unauthorized to CREATE on topics {}.", some_of(forbidden.into_iter()));
    }
    let topics = missing.iter().map(creatable).collect();
    let Some(response) =
        send(call, &CreateTopicsRequest { topics, timeout_ms: TIMEOUT_MS, validate_only: false }).await
    else {
        return "; The controller has not answered. The next heartbeat tries again.".into();
    };
    let is_created = |code| [ErrorCode::NONE, ErrorCode::TOPIC_ALREADY_EXISTS].contains(&ErrorCode(code));
    let Some(failed) = response.topics.into_iter().find(|topic| !is_created(topic.error_code)) else {
        return String::new();
    };
    let code = ErrorCode(failed.error_code);
    let why = match code {
        ErrorCode::THROTTLING_QUOTA_EXCEEDED => {
            "The client has exceeded its quota controller_mutation_rate. Later heartbeats try again."
        }
        _ => failed.error_message.as_deref().unwrap_or_default(),
    };
    format!("; Creation failed: {} ({code}). {why}", failed.name)
}

fn creatable(topic: &InternalTopic) -> CreatableTopic {
    let configs = topic.configs.iter();
    CreatableTopic {
        name: topic.name.as_str().into(),
        num_partitions: topic.partitions,
        replication_factor: if topic.replication_factor == 0 { -1 } else { topic.replication_factor },
        configs: configs
            .map(|it| CreatableTopicConfig { name: it.key.as_str().into(), value: Some(it.value.as_str().into()) })
            .collect(),
        ..CreatableTopic::default()
    }
}

async fn send(call: &Call, request: &CreateTopicsRequest) -> Option<CreateTopicsResponse> {
    // The quota pauses a connection. On that of the heartbeats, this would end the member's session.
    let own = &call.context.connection;
    let connection = Arc::new(ConnectionContext::new(own.listener.clone(), own.peer, own.number));
    let dispatcher = Dispatcher {
        broker: call.broker.clone(),
        connection,
        identity: call.context.identity.clone(),
        elements_max: usize::MAX,
        session: None,
        forwards_to_controller: true,
    };
    let frame = encode_request(request, VERSION, 0, call.context.client_id.as_deref()).concat().split_off(PREFIX_BYTES);
    Some(decode_response::<CreateTopicsRequest>(dispatcher.respond(frame.into()).await?, VERSION).ok()?.1)
}
