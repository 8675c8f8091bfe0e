//! ListPartitionReassignments (46, KIP-455): the partitions that are being moved to other replicas.

pub use chronik_proto_kafka::api::list_partition_reassignments::ListPartitionReassignmentsRequest;

use crate::handler::{Call, Handler, Reply};
use chronik_core::ids::NodeId;
use chronik_core::metadata::controller;
use chronik_core::security::{Operation, Resource};
use chronik_proto_kafka::api::list_partition_reassignments::*;
use std::collections::BTreeMap;

impl Handler for ListPartitionReassignmentsRequest {
    const BY_CONTROLLER: bool = true;

    fn handle(self, call: Call) -> Reply<ListPartitionReassignmentsResponse> {
        if let Err(code) = call.require(Operation::Describe, Resource::Cluster) {
            return Reply::Now(ListPartitionReassignmentsResponse { error_code: code.0, ..Default::default() });
        }
        let named = self.topics.map(|topics| {
            let each = topics.into_iter().flat_map(|topic| {
                topic.partition_indexes.into_iter().map(move |number| (topic.name.to_string(), number))
            });
            each.collect::<Vec<_>>()
        });
        let mut by_topic: BTreeMap<String, Vec<OngoingPartitionReassignment>> = BTreeMap::new();
        for ongoing in controller::reassignments(&call.broker.metadata.image(), named.as_deref()) {
            let numbers = |nodes: Vec<NodeId>| nodes.into_iter().map(|node| node.0).collect();
            by_topic.entry(ongoing.topic).or_default().push(OngoingPartitionReassignment {
                partition_index: ongoing.partition,
                replicas: numbers(ongoing.replicas),
                adding_replicas: numbers(ongoing.adding),
                removing_replicas: numbers(ongoing.removing),
            });
        }
        let topic = |(name, partitions): (String, _)| OngoingTopicReassignment { name: name.into(), partitions };
        let topics = by_topic.into_iter().map(topic).collect();
        Reply::Now(ListPartitionReassignmentsResponse { topics, ..Default::default() })
    }
}
