//! DescribeQuorum (55, KIP-595, KIP-836): the leader, voters and observers of the metadata log, as the leader sees
//! them. A single broker is the leader and the only voter.

pub use chronik_proto_kafka::api::describe_quorum::DescribeQuorumRequest;

use crate::handler::{Call, Handler, Reply};
use crate::handlers::raft_voters::RAFT;
use crate::resolve;
use chronik_cluster::quorum::node::QuorumStatus;
use chronik_core::ids::NodeId;
use chronik_core::metadata::raft::Member;
use chronik_core::names;
use chronik_core::raft_transport::Endpoint;
use chronik_core::security::{Operation, Resource};
use chronik_core::time::Monotonic;
use chronik_proto_kafka::api::describe_quorum::*;
use chronik_proto_kafka::{ErrorCode, Uuid};
use std::collections::BTreeMap;

impl Handler for DescribeQuorumRequest {
    const BY_CONTROLLER: bool = true;

    fn handle(self, call: Call) -> Reply<DescribeQuorumResponse> {
        if let Err(code) = call.require(Operation::Describe, Resource::Cluster) {
            return Reply::Now(DescribeQuorumResponse { error_code: code.0, ..Default::default() });
        }
        let topics =
            resolve::without_duplicates(self.topics, |topic| topic.topic_name.clone()).into_iter().map(|topic| {
                let partition = |requested: &PartitionData| match (&*topic.topic_name, requested.partition_index) {
                    (names::CLUSTER_METADATA, 0) => quorum(&call),
                    (_, partition_index) => ResponsePartitionData {
                        partition_index,
                        error_code: ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0,
                        leader_id: -1,
                        leader_epoch: -1,
                        high_watermark: -1,
                        ..Default::default()
                    },
                };
                let named = resolve::without_duplicates(topic.partitions, |requested| requested.partition_index);
                let partitions = named.iter().map(partition).collect();
                ResponseTopicData { topic_name: topic.topic_name, partitions }
            });
        let topics = topics.collect();
        Reply::Now(DescribeQuorumResponse { topics, nodes: nodes(&call), ..Default::default() })
    }
}

/// The addresses of the members.
fn nodes(call: &Call) -> Vec<Node> {
    let Some(cluster) = &call.broker.cluster else {
        let listener = &call.context.connection.listener;
        let own = Listener {
            // The Java client accepts only upper-case listener names.
            name: listener.config.name.to_uppercase().as_str().into(),
            host: listener.advertised_host.as_str().into(),
            port: listener.advertised_port,
        };
        return vec![Node { node_id: call.broker.node.0, listeners: vec![own] }];
    };
    let node = |member: &Member| {
        let at = Endpoint::parse(member.node(), member.address())?;
        let listener = Listener { name: RAFT.into(), host: at.host.into(), port: at.port };
        Some(Node { node_id: member.node().0, listeners: vec![listener] })
    };
    // One entry for each node, even while its new data directory is a learner and its former one a voter: clients fail
    // if a node occurs twice. The new directory has the node's current address.
    let status = cluster.status.borrow();
    let image = call.broker.metadata.image();
    let mut present: BTreeMap<NodeId, &Member> = BTreeMap::new();
    for (member, _) in &status.members {
        let registered = image.broker(member.node()).map(|broker| broker.directory_id);
        if registered == Some(*member.directory_id()) || !present.contains_key(&member.node()) {
            present.insert(member.node(), member);
        }
    }
    present.into_values().filter_map(node).collect()
}

/// The state of the Raft group. Offsets are those of the metadata log, where the first Raft entry is at 1.
fn group(call: &Call, quorum: &QuorumStatus) -> ResponsePartitionData {
    let now = call.broker.runtime.now();
    let end = |index: u64| i64::try_from(index).unwrap_or(i64::MAX).saturating_add(1);
    let state = |member: &Member| {
        let is_leader = quorum.role.leader == Some(member.node());
        let progress = quorum.progress.iter().find(|progress| progress.id == member.id());
        let matched = if is_leader { quorum.last_index } else { progress.map_or(0, |progress| progress.matched) };
        // A leader has always caught up with itself. −1 means never in this term.
        let wall = |at: Option<Monotonic>| match at {
            _ if is_leader => now.wall.0,
            Some(at) => now.wall.0 - now.monotonic.0.saturating_sub(at.0).as_millis() as i64,
            None => -1,
        };
        ReplicaState {
            replica_id: member.node().0,
            replica_directory_id: Uuid(*member.directory_id()),
            log_end_offset: end(matched),
            last_fetch_timestamp: wall(progress.and_then(|progress| progress.heard_at)),
            last_caught_up_timestamp: wall(progress.and_then(|progress| progress.caught_up_at)),
        }
    };
    let those = |voters: bool| {
        let of_kind = quorum.members.iter().filter(|(_, is_voter)| *is_voter == voters);
        of_kind.map(|(member, _)| state(member)).collect()
    };
    ResponsePartitionData {
        partition_index: 0,
        leader_id: quorum.role.leader.map_or(-1, |leader| leader.0),
        leader_epoch: i32::try_from(quorum.role.term).unwrap_or(i32::MAX),
        high_watermark: end(quorum.committed),
        current_voters: those(true),
        observers: those(false),
        ..Default::default()
    }
}

fn quorum(call: &Call) -> ResponsePartitionData {
    if let Some(cluster) = &call.broker.cluster {
        return group(call, &cluster.status.borrow());
    }
    let position = call.broker.metadata.image().position();
    let now = call.broker.runtime.wall().0;
    let own = ReplicaState {
        replica_id: call.broker.node.0,
        replica_directory_id: Uuid(call.broker.metadata.directory_id()),
        log_end_offset: position.next.0,
        // A leader has always caught up with itself.
        last_fetch_timestamp: now,
        last_caught_up_timestamp: now,
    };
    ResponsePartitionData {
        partition_index: 0,
        leader_id: call.broker.node.0,
        leader_epoch: position.epoch.0,
        high_watermark: position.next.0,
        current_voters: vec![own],
        ..Default::default()
    }
}
