//! CreatePartitions (37). The new partitions are open when the response is sent.

pub use chronik_proto_kafka::api::create_partitions::CreatePartitionsRequest;

use crate::handler::{Call, Handler, Reply};
use crate::quotas::decide_within;
use chronik_core::ids::NodeId;
use chronik_core::metadata::controller::{self, Decision, MorePartitions};
use chronik_core::security::{Operation, Resource};
use chronik_proto_kafka::api::create_partitions::*;
use chronik_proto_kafka::{ErrorCode, Str};
use chronik_replicas::error_codes::{KafkaError, code_and_message};
use std::convert::Infallible;

/// The first version with the error for an exceeded quota (KIP-599).
const QUOTA_ERROR_SINCE: i16 = 3;

impl Handler for CreatePartitionsRequest {
    const BY_CONTROLLER: bool = true;

    fn handle(self, call: Call) -> Reply<CreatePartitionsResponse> {
        Reply::exclusive(
            async move { CreatePartitionsResponse { throttle_time_ms: 0, results: create(self, &call).await } },
        )
    }
}

async fn create(request: CreatePartitionsRequest, call: &Call) -> Vec<CreatePartitionsTopicResult> {
    let (allowed, forbidden): (Vec<_>, Vec<_>) =
        request.topics.into_iter().partition(|topic| call.allows(Operation::Alter, Resource::Topic(&topic.name)));
    let brokers = |assignment: &CreatePartitionsAssignment| assignment.broker_ids.iter().copied().map(NodeId).collect();
    let more = |topic: &CreatePartitionsTopic| MorePartitions {
        topic: topic.name.to_string(),
        count: topic.count,
        assignments: topic.assignments.as_ref().map(|given| given.iter().map(brokers).collect()),
    };
    let wanted: Vec<MorePartitions> = allowed.iter().map(more).collect();
    let validate_only = request.validate_only;
    let quota = call.mutation_quota(QUOTA_ERROR_SINCE);
    let decided = call.broker.metadata.propose_infallible::<_, Infallible>(move |image| {
        let create = |wanted: &[MorePartitions]| {
            let Decision { records, reply } = controller::create_partitions(image, wanted);
            Decision::new(records, reply.into_iter().map(|(_, outcome)| outcome).collect())
        };
        let partitions = |more: &MorePartitions, (): &()| {
            let present = image.topic(&more.topic).map_or(0, |topic| topic.partitions.len());
            usize::try_from(more.count).unwrap_or(0).saturating_sub(present)
        };
        let decision = decide_within(quota.as_ref(), &wanted, create, partitions);
        if validate_only { decision.without_records() } else { decision }
    });
    let result = |name: Str, (error_code, error_message): (i16, Option<Str>)| CreatePartitionsTopicResult {
        name,
        error_code,
        error_message,
    };
    let mut results: Vec<_> = match decided.await {
        Ok(outcomes) => allowed
            .into_iter()
            .zip(outcomes)
            .map(|(topic, outcome)| result(topic.name, code_and_message(&outcome)))
            .collect(),
        Err(why) => allowed.into_iter().map(|topic| result(topic.name, why.code_and_message())).collect(),
    };
    let no = (ErrorCode::TOPIC_AUTHORIZATION_FAILED.0, None);
    results.extend(forbidden.into_iter().map(|topic| result(topic.name, no.clone())));
    results
}
