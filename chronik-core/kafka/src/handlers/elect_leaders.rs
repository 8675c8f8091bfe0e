//! ElectLeaders (43, KIP-460). On a single broker the preferred replica is always the leader, so no election is needed.

pub use chronik_proto_kafka::api::elect_leaders::ElectLeadersRequest;

use crate::handler::{Call, Handler, Reply};
use chronik_core::metadata::Image;
use chronik_core::metadata::controller::{self, ElectionKind};
use chronik_core::security::{Operation, Resource};
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::elect_leaders::*;
use chronik_replicas::error_codes::{KafkaError, code_and_message};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

/// The longest wait for elections that compare logs. Candidates that run answer much sooner.
const WAIT_MAX: Duration = Duration::from_secs(8);
const STILL_COMPARING: &str =
    "The election waits for the logs of its candidates, at most for cluster.log_comparison_timeout_ms.";

/// A partition by topic name and number, with the controller's decision.
type Election = (String, i32, Result<(), controller::ElectLeaderError>);

impl Handler for ElectLeadersRequest {
    const BY_CONTROLLER: bool = true;

    fn handle(self, call: Call) -> Reply<ElectLeadersResponse> {
        let failed = |code: ErrorCode| ElectLeadersResponse { error_code: code.0, ..Default::default() };
        if !call.allows(Operation::Alter, Resource::Cluster) {
            let code = ErrorCode::CLUSTER_AUTHORIZATION_FAILED.0;
            // Version 0 has no error for the whole request.
            let refused = |topic: TopicPartitions| {
                let result = |partition_id| PartitionResult { partition_id, error_code: code, error_message: None };
                let partition_result = topic.partitions.into_iter().map(result).collect();
                ReplicaElectionResult { topic: topic.topic, partition_result }
            };
            let replica_election_results = self.topic_partitions.into_iter().flatten().map(refused).collect();
            return Reply::Now(ElectLeadersResponse {
                replica_election_results,
                error_code: code,
                ..Default::default()
            });
        }
        let kind = match self.election_type {
            0 => ElectionKind::Preferred,
            1 => ElectionKind::Unclean,
            _ => return Reply::Now(failed(ErrorCode::INVALID_REQUEST)),
        };
        Reply::exclusive(async move {
            let named = self.topic_partitions.map(|topics| {
                let each = topics.into_iter().flat_map(|topic| {
                    topic.partitions.into_iter().map(move |number| (topic.topic.to_string(), number))
                });
                each.collect::<Vec<_>>()
            });
            let decided = call.broker.metadata.propose_infallible::<_, Infallible>(move |image| match named {
                Some(named) => controller::elect_leaders(image, kind, &named),
                None => controller::elect_all_leaders(image, kind),
            });
            match decided.await {
                Ok(elections) => {
                    let timeout = Duration::from_millis(self.timeout_ms.max(0) as u64).min(WAIT_MAX);
                    let is_over = |image: &Image| !elections.iter().any(|it| is_comparing(image, it));
                    let mut images = call.broker.metadata.subscribe();
                    // The answer names the partitions that still wait.
                    let _ = call.broker.runtime.timeout(timeout, images.wait_for(|image| is_over(image))).await;
                    answer(&call.broker.metadata.image(), elections)
                }
                Err(why) => failed(why.code()),
            }
        })
    }
}

/// Whether the election was accepted, and waits for the logs of its candidates.
fn is_comparing(image: &Image, (topic, number, outcome): &Election) -> bool {
    outcome.is_ok()
        && image.topic(topic).and_then(|it| it.partition(*number)).is_some_and(|it| it.comparison.is_pending())
}

fn answer(image: &Image, elections: Vec<Election>) -> ElectLeadersResponse {
    let mut by_topic: BTreeMap<String, Vec<PartitionResult>> = BTreeMap::new();
    for election in elections {
        let is_late = is_comparing(image, &election);
        let (topic, partition_id, outcome) = election;
        let (error_code, error_message) = if is_late {
            (ErrorCode::REQUEST_TIMED_OUT.0, Some(STILL_COMPARING.into()))
        } else {
            code_and_message(&outcome)
        };
        by_topic.entry(topic).or_default().push(PartitionResult { partition_id, error_code, error_message });
    }
    let result =
        |(topic, partition_result): (String, _)| ReplicaElectionResult { topic: topic.into(), partition_result };
    ElectLeadersResponse {
        replica_election_results: by_topic.into_iter().map(result).collect(),
        ..ElectLeadersResponse::default()
    }
}
