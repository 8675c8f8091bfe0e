//! Lets intact followers lead while the repairs of this node's replicas wait.
//!
//! The node repeats one request for all of them. So a new controller learns of them, too, and nothing has to be taken back.

use super::Repairs;
use crate::quorum::forward::call_controller;
use chronik_core::ids::{LogId, NodeId};
use chronik_core::metadata::controller::{LEADER_MOVES_PER_ROUND, replace_damaged_leader};
use chronik_replicas::metadata::ProposeError;
use chronik_runtime::lock;
use chronik_wire::operations::repair::Successor;
use chronik_wire::operations::reports::Text;
use chronik_wire::operations::{HandOverDamaged, Operation};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

const ASK_EVERY: Duration = Duration::from_secs(1);
/// How long after a request no leadership returns to its node. A few requests may be lost.
const HOLDS_FOR: Duration = Duration::from_secs(5);

/// Runs forever in a cluster. It sleeps while no replica has a successor.
pub async fn run(repairs: Arc<Repairs>) {
    let Some(client) = &repairs.peers.controller_client else { return std::future::pending().await };
    let mut round = 0;
    loop {
        let mut waiting = Vec::from_iter(
            lock(&repairs.list().entries).iter().filter_map(|(id, entry)| Some((*id, entry.successor?))),
        );
        if waiting.is_empty() {
            repairs.has_successor.notified().await;
            continue;
        }
        let image = repairs.metadata.image();
        waiting.retain(|(id, _)| {
            image.partition(id.topic, id.partition).is_some_and(|it| it.leader == Some(repairs.node))
        });
        // The parts take turns, since the controller may refuse all successors in one.
        let part = waiting.chunks(LEADER_MOVES_PER_ROUND).cycle().nth(round % waiting.len().max(1)).unwrap_or_default();
        let successors =
            part.iter().map(|(id, node)| Successor { topic_id: Text(id.topic), partition: id.partition, node: node.0 });
        let request = HandOverDamaged { node: repairs.node.0, successors: successors.collect() }.encode();
        let _is_repeated = repairs.runtime.timeout(ASK_EVERY, call_controller(client, &request, 0)).await;
        round += 1;
        repairs.runtime.sleep(ASK_EVERY).await;
    }
}

/// Runs on the controller.
pub async fn serve(repairs: &Repairs, request: HandOverDamaged) -> Result<(), ProposeError<Infallible>> {
    let node = NodeId(request.node);
    if let Some(client) = &repairs.peers.controller_client
        && repairs.metadata.image().broker(node).is_some()
    {
        lock(&client.damaged_until).insert(node, repairs.runtime.monotonic() + HOLDS_FOR);
    }
    let successors = request.successors.iter().take(LEADER_MOVES_PER_ROUND);
    let successors =
        Vec::from_iter(successors.map(|it| (LogId { topic: it.topic_id.0, partition: it.partition }, NodeId(it.node))));
    repairs.metadata.propose_infallible(move |image| replace_damaged_leader(image, node, &successors)).await
}
