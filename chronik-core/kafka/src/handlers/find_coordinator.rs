//! FindCoordinator (10): which broker coordinates a group, a transactional id or a share partition. From version 4 a
//! request may contain several keys (KIP-699).
//!
//! The first request for a group creates `__consumer_offsets`, the first one for a transactional id `__transaction_state`. A
//! broker is returned only if it serves the key already.

use crate::handler::{Call, Handler, Reply};
use crate::nodes;
use chronik_cluster::coordinators::lookup::READY_TIMEOUT;
use chronik_core::ids::NodeId;
use chronik_core::metadata::group_config::GroupType;
use chronik_core::security::{Operation, Resource};
use chronik_core::time::Monotonic;
use chronik_proto_kafka::api::find_coordinator::*;
use chronik_proto_kafka::{ErrorCode, Str, Uuid};

pub use chronik_proto_kafka::api::find_coordinator::FindCoordinatorRequest;

const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;
const SHARE: i8 = 2;
const SHARE_SINCE: i16 = 6;
const BATCHED_SINCE: i16 = 4;

impl Handler for FindCoordinatorRequest {
    fn handle(self, call: Call) -> Reply<FindCoordinatorResponse> {
        Reply::exclusive(async move {
            let deadline = call.broker.runtime.monotonic() + READY_TIMEOUT;
            if call.version() >= BATCHED_SINCE {
                let mut coordinators = Vec::with_capacity(self.coordinator_keys.len());
                for key in &self.coordinator_keys {
                    coordinators.push(find(&call, self.key_type, key, deadline).await);
                }
                return FindCoordinatorResponse { coordinators, ..Default::default() };
            }
            let Coordinator { node_id, host, port, error_code, error_message, .. } =
                find(&call, self.key_type, &self.key, deadline).await;
            FindCoordinatorResponse { error_code, error_message, node_id, host, port, ..Default::default() }
        })
    }
}

async fn find(call: &Call, key_type: i8, key: &Str, deadline: Monotonic) -> Coordinator {
    let refused = |(code, words): (ErrorCode, &'static str)| Coordinator {
        key: key.clone(),
        node_id: -1,
        port: -1,
        error_code: code.0,
        error_message: Some(Str::from_static(words)),
        ..Default::default()
    };
    let coordinator = match key_type {
        GROUP => of_group(call, key, deadline).await,
        TRANSACTION => of_transaction(call, key, deadline).await,
        SHARE if call.version() >= SHARE_SINCE => of_share_partition(call, key, deadline).await,
        _ => Err((ErrorCode::INVALID_REQUEST, "the type of the key is not known in this version")),
    };
    let coordinator = match coordinator {
        Ok(node) => node,
        Err(refusal) => return refused(refusal),
    };
    let image = call.broker.metadata.image();
    let reached = nodes::alive(call, &image).into_iter().find(|node| node.id == coordinator);
    match reached {
        Some(node) => {
            Coordinator { key: key.clone(), node_id: node.id.0, host: node.host, port: node.port, ..Default::default() }
        }
        None => refused((ErrorCode::COORDINATOR_NOT_AVAILABLE, "the coordinator is not reachable on this listener")),
    }
}

async fn of_group(call: &Call, group: &str, deadline: Monotonic) -> Result<NodeId, (ErrorCode, &'static str)> {
    let allowed = call.require(Operation::Describe, Resource::Group(group));
    allowed.map_err(|code| (code, "not allowed to describe the group"))?;
    let found = call.broker.coordinators.groups.coordinator(group, deadline).await;
    found.map_err(|code| (code, "the group's coordinator is not available now"))
}

async fn of_transaction(call: &Call, id: &str, deadline: Monotonic) -> Result<NodeId, (ErrorCode, &'static str)> {
    let allowed = call.require(Operation::Describe, Resource::TransactionalId(id));
    allowed.map_err(|code| (code, "not allowed to describe the transactional id"))?;
    let found = call.broker.coordinators.transactions.coordinator(id, deadline).await;
    found.map_err(|code| (code, "the transactional id's coordinator is not available now"))
}

async fn of_share_partition(call: &Call, key: &str, deadline: Monotonic) -> Result<NodeId, (ErrorCode, &'static str)> {
    let allowed = call.require(Operation::ClusterAction, Resource::Cluster);
    allowed.map_err(|code| (code, "only brokers may ask for share coordinators"))?;
    let parts: Vec<&str> = key.rsplitn(3, ':').collect();
    if !matches!(parts[..], [partition, topic, _] if partition.parse::<i32>().is_ok() && topic.parse::<Uuid>().is_ok())
    {
        return Err((ErrorCode::INVALID_REQUEST, "the key must be group:topicId:partition"));
    }
    if !call.broker.metadata.image().has_groups_of(GroupType::Share) {
        return Err((ErrorCode::COORDINATOR_NOT_AVAILABLE, "share groups need share.version 1 or higher"));
    }
    let found = call.broker.coordinators.share_states.lookup.coordinator(key, deadline).await;
    found.map_err(|code| (code, "the share partition's coordinator is not available now"))
}
