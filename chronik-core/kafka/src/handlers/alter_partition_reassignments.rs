//! AlterPartitionReassignments (45, KIP-455, KIP-860): moves partitions to other replicas while they are in use.

pub use chronik_proto_kafka::api::alter_partition_reassignments::AlterPartitionReassignmentsRequest;

use crate::handler::{Call, Handler, Reply};
use chronik_cluster::repair::removals::KnownDamage;
use chronik_core::ids::NodeId;
use chronik_core::metadata::Image;
use chronik_core::metadata::controller::{self, Decision, Reassignment};
use chronik_core::security::{Operation, Resource};
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::alter_partition_reassignments::*;
use chronik_replicas::error_codes::{CodeAndMessage, KafkaError, code_and_message};
use std::convert::Infallible;

/// The topic, the partition and the result, in the order of the request.
type Outcomes = Vec<(String, i32, CodeAndMessage)>;

impl Handler for AlterPartitionReassignmentsRequest {
    const BY_CONTROLLER: bool = true;

    fn handle(self, call: Call) -> Reply<AlterPartitionReassignmentsResponse> {
        let allow_replication_factor_change = self.allow_replication_factor_change;
        let failed = move |code: ErrorCode| AlterPartitionReassignmentsResponse {
            error_code: code.0,
            allow_replication_factor_change,
            ..Default::default()
        };
        if !call.allows(Operation::Alter, Resource::Cluster) {
            return Reply::Now(failed(ErrorCode::CLUSTER_AUTHORIZATION_FAILED));
        }
        let requested: Vec<Reassignment> = self
            .topics
            .into_iter()
            .flat_map(|ReassignableTopic { name, partitions }| {
                partitions.into_iter().map(move |partition| Reassignment {
                    topic: name.to_string(),
                    partition: partition.partition_index,
                    replicas: partition.replicas.map(|nodes| nodes.into_iter().map(NodeId).collect()),
                })
            })
            .collect();
        Reply::exclusive(async move {
            let damage = KnownDamage::collect(&call.broker.replicas.repairs, &requested).await;
            let decided = call.broker.metadata.propose_infallible::<_, Infallible>(move |image| {
                decide(image, requested, &damage, allow_replication_factor_change)
            });
            match decided.await {
                Ok(outcomes) => AlterPartitionReassignmentsResponse {
                    allow_replication_factor_change,
                    responses: by_topic(outcomes),
                    ..Default::default()
                },
                Err(why) => failed(why.code()),
            }
        })
    }
}

fn decide(
    image: &Image,
    requested: Vec<Reassignment>,
    damage: &KnownDamage,
    allow_factor_change: bool,
) -> Decision<Outcomes> {
    let mut permitted = requested.clone();
    permitted.retain(|wanted| damage.refusal(image, wanted).is_none());
    let Decision { records, reply } = controller::reassign_partitions(image, &permitted, allow_factor_change);
    let mut decided =
        reply.into_iter().map(|(topic, partition, outcome)| (topic, partition, code_and_message(&outcome)));
    let outcomes = requested.into_iter().filter_map(|wanted| match damage.refusal(image, &wanted) {
        Some(why) => Some((wanted.topic, wanted.partition, why.code_and_message())),
        None => decided.next(),
    });
    Decision::new(records, outcomes.collect())
}

/// Keeps the order of the request, and combines consecutive partitions of a topic.
fn by_topic(outcomes: Outcomes) -> Vec<ReassignableTopicResponse> {
    let mut topics: Vec<ReassignableTopicResponse> = Vec::new();
    for (topic, partition_index, (error_code, error_message)) in outcomes {
        let answer = ReassignablePartitionResponse { partition_index, error_code, error_message };
        match topics.last_mut().filter(|last| *last.name == *topic) {
            Some(last) => last.partitions.push(answer),
            None => topics.push(ReassignableTopicResponse { name: topic.into(), partitions: vec![answer] }),
        }
    }
    topics
}
