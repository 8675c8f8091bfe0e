//! CreateTopics (19). Each topic succeeds or fails on its own. From version 5 the response contains the resulting
//! partitions, replicas and configuration.

pub use chronik_proto_kafka::api::create_topics::CreateTopicsRequest;

use crate::audited::authorization_event;
use crate::handler::{Call, Handler, Reply};
use crate::quotas::decide_within;
use chronik_core::ids::NodeId;
use chronik_core::metadata::controller::{self, ConfigChange, CreatedTopic, Decision, NewTopic};
use chronik_core::metadata::{ConfigResource, Image, describe_config};
use chronik_core::security::{Operation, Resource};
use chronik_proto_kafka::api::create_topics::*;
use chronik_proto_kafka::{ErrorCode, Str, Uuid};
use chronik_replicas::error_codes::KafkaError;
use chronik_runtime::audit::{AuditEvent, Kind, Outcome};
use std::convert::Infallible;

/// The first version with the error for an exceeded quota (KIP-599).
const QUOTA_ERROR_SINCE: i16 = 6;

impl Handler for CreateTopicsRequest {
    const BY_CONTROLLER: bool = true;

    fn handle(self, call: Call) -> Reply<CreateTopicsResponse> {
        Reply::exclusive(async move {
            let topics = create(self, &call).await;
            CreateTopicsResponse { throttle_time_ms: 0, topics }
        })
    }
}

async fn create(request: CreateTopicsRequest, call: &Call) -> Vec<CreatableTopicResult> {
    let allows_all = call.suffices(Operation::Create, Resource::Cluster);
    let is_allowed =
        |topic: &CreatableTopic| allows_all || call.allows(Operation::Create, Resource::Topic(&topic.name));
    let (mut allowed, forbidden): (Vec<_>, Vec<_>) = request.topics.into_iter().partition(is_allowed);
    super::sent_back::clean_new_topics(call, &mut allowed);
    let wanted: Vec<NewTopic> = allowed.iter().map(new_topic).collect();
    let validate_only = request.validate_only;
    let runtime = call.broker.runtime.clone();
    let quota = call.mutation_quota(QUOTA_ERROR_SINCE);
    let decided = call.broker.metadata.propose_infallible::<_, Infallible>(move |image| {
        let create = |wanted: &[NewTopic]| {
            let Decision { records, reply } = controller::create_topics(image, wanted, || runtime.topic_id());
            Decision::new(records, reply.into_iter().map(|(_, outcome)| outcome).collect())
        };
        let partitions = |_: &NewTopic, created: &CreatedTopic| usize::try_from(created.partitions).unwrap_or(0);
        let decision = decide_within(quota.as_ref(), &wanted, create, partitions);
        if validate_only { decision.without_records() } else { decision }
    });
    let mut results: Vec<CreatableTopicResult> = match decided.await {
        Ok(outcomes) => {
            let image = call.broker.metadata.image();
            let each = allowed.iter().zip(outcomes).map(|(topic, outcome)| match outcome {
                Ok(created) => {
                    if !validate_only {
                        audit(call, &topic.name, &created, allows_all);
                    }
                    let result = success(&image, topic.name.to_string(), created, validate_only);
                    if call.shows(Operation::DescribeConfigs, Resource::Topic(&topic.name)) {
                        return result;
                    }
                    CreatableTopicResult {
                        num_partitions: -1,
                        replication_factor: -1,
                        configs: Some(Vec::new()),
                        topic_config_error_code: ErrorCode::TOPIC_AUTHORIZATION_FAILED.0,
                        ..result
                    }
                }
                Err(why) => failure(topic.name.to_string(), &why),
            });
            each.collect()
        }
        Err(why) => allowed.iter().map(|topic| failure(topic.name.to_string(), &why)).collect(),
    };
    results.extend(forbidden.into_iter().map(|topic| CreatableTopicResult {
        name: topic.name,
        error_code: ErrorCode::TOPIC_AUTHORIZATION_FAILED.0,
        error_message: Some(Str::from_static("Authorization failed.")),
        ..Default::default()
    }));
    results
}

/// Records a new topic's configurations. With a right on the cluster, no other event has its name.
fn audit(call: &Call, topic: &str, created: &CreatedTopic, by_cluster_right: bool) {
    let (log, context) = (&call.broker.security.audit, &call.context);
    if !log.wants(Kind::Other, Outcome::Allowed) {
        return;
    }
    let event = || authorization_event(context, Operation::Create, Resource::Topic(topic), Outcome::Allowed);
    if by_cluster_right {
        log.record(event());
    }
    for (name, value) in created.configs.clone() {
        let resource = ConfigResource::Topic(topic.to_owned());
        log.record(AuditEvent {
            change: Some(ConfigChange { resource, name, before: None, after: Some(value) }),
            ..event()
        });
    }
}

fn new_topic(topic: &CreatableTopic) -> NewTopic {
    let assignment = |assignment: &CreatableReplicaAssignment| {
        (assignment.partition_index, assignment.broker_ids.iter().copied().map(NodeId).collect())
    };
    NewTopic {
        name: topic.name.to_string(),
        partitions: topic.num_partitions,
        replication_factor: topic.replication_factor,
        assignments: topic.assignments.iter().map(assignment).collect(),
        configs: topic
            .configs
            .iter()
            .map(|config| (config.name.to_string(), config.value.as_ref().map(|value| value.to_string())))
            .collect(),
    }
}

fn success(image: &Image, name: String, created: CreatedTopic, validate_only: bool) -> CreatableTopicResult {
    let replicas = usize::try_from(created.replication_factor).unwrap_or(1);
    let entries =
        describe_config::topic_entries(image, &created.configs, replicas).into_iter().filter(|entry| entry.is_listed());
    let configs = entries.map(|entry| CreatableTopicConfigs {
        is_sensitive: entry.is_sensitive(),
        name: entry.name.into_owned().into(),
        value: entry.value.map(Into::into),
        read_only: entry.read_only,
        config_source: entry.source as i8,
    });
    CreatableTopicResult {
        name: name.into(),
        // A topic that was only validated has no id.
        topic_id: if validate_only { Uuid::ZERO } else { Uuid(created.id.0) },
        error_code: ErrorCode::NONE.0,
        error_message: None,
        num_partitions: created.partitions,
        replication_factor: created.replication_factor,
        configs: Some(configs.collect()),
        topic_config_error_code: ErrorCode::NONE.0,
    }
}

fn failure(name: String, why: &impl KafkaError) -> CreatableTopicResult {
    let (error_code, error_message) = why.code_and_message();
    CreatableTopicResult {
        name: name.into(),
        error_code,
        error_message,
        configs: Some(Vec::new()),
        ..Default::default()
    }
}
