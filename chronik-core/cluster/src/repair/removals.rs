//! Refuses or delays reassignments that may delete the only intact copy of records.
//!
//! A new replica is in sync only after it has received all records intact. So the replicas that are removed after that need no check.

use super::{Repairs, sources};
use chronik_core::ids::{LogId, NodeId};
use chronik_core::metadata::controller::{DueRemoval, Reassignment, complete_removals, due_removals};
use chronik_core::metadata::{Image, Partition};
use chronik_proto_kafka::ErrorCode;
use chronik_replicas::error_codes::KafkaError;
use chronik_wire::operations::DescribeDamage;
use futures_util::future::join_all;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

/// Nodes answer from memory, and all are asked at once. One that hangs must not prevent reassignments.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);
/// The pause between two checks of the reassignments that wait for a repair.
const CHECK_EVERY: Duration = Duration::from_millis(500);
/// Removals that share one entry of the metadata. Their logs are read one after the other.
const REMOVALS_PER_ENTRY: usize = 16;

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
#[error(
    "Records of {topic}-{partition} are damaged or missing on node {node}, and a replica that would be removed may have their only \
     intact copy. Run `chronik cluster scrub {topic}`, follow its advice, and repeat the request."
)]
pub struct DamagedReplica {
    topic: String,
    partition: i32,
    node: NodeId,
}

impl KafkaError for DamagedReplica {
    fn code(&self) -> ErrorCode {
        ErrorCode::INVALID_REPLICA_ASSIGNMENT
    }
}

/// What the nodes with remaining replicas have found.
#[derive(Default)]
pub struct KnownDamage {
    replicas: BTreeSet<DamagedReplica>,
    /// The nodes that were asked and have not answered.
    silent: BTreeSet<NodeId>,
}

impl KnownDamage {
    /// Nodes that are down or late report nothing.
    pub async fn collect(repairs: &Repairs, requested: &[Reassignment]) -> Self {
        let image = repairs.metadata.image();
        let nodes = BTreeSet::from_iter(requested.iter().flat_map(|wanted| to_check(&image, wanted)));
        let ask = |node| async move {
            let request = DescribeDamage { topic: None, retries: false };
            if node == repairs.node {
                return Some(repairs.describe(&request));
            }
            repairs.peers.operate(node, &request, ANSWER_WITHIN).await
        };
        let answers = join_all(nodes.iter().copied().map(ask)).await;
        let mut known = Self::default();
        for (node, answer) in nodes.into_iter().zip(answers) {
            let Some(found) = answer else {
                known.silent.insert(node);
                continue;
            };
            for damaged in found {
                known.replicas.insert(DamagedReplica { topic: damaged.topic, partition: damaged.partition, node });
            }
        }
        known
    }

    /// The replica whose damage forbids this reassignment.
    pub fn refusal(&self, image: &Image, wanted: &Reassignment) -> Option<DamagedReplica> {
        let on = |node| DamagedReplica { topic: wanted.topic.clone(), partition: wanted.partition, node };
        to_check(image, wanted).into_iter().map(on).find(|replica| self.replicas.contains(replica))
    }
}

/// On the controller, completes the [`due_removals`] with an intact replica and without known damage. It sleeps while there are none.
pub async fn run(repairs: Arc<Repairs>) {
    let Some(client) = &repairs.peers.controller_client else { return std::future::pending().await };
    let mut images = repairs.metadata.subscribe();
    while images.wait_for(|image| due_removals(image).next().is_some()).await.is_ok() {
        if client.is_controller() {
            let image = repairs.metadata.image();
            let mut due = Vec::from_iter(due_removals(&image));
            let goals = Vec::from_iter(due.iter().map(|it| it.goal.clone()));
            let damage = KnownDamage::collect(&repairs, &goals).await;
            due.retain(|it| damage.refusal(&image, &it.goal).is_none());
            for removals in due.chunks(REMOVALS_PER_ENTRY) {
                complete_if_intact(&repairs, &image, &damage.silent, removals).await;
            }
        }
        repairs.runtime.sleep(CHECK_EVERY).await;
    }
}

async fn complete_if_intact(repairs: &Repairs, image: &Image, silent: &BTreeSet<NodeId>, removals: &[DueRemoval]) {
    let mut checked = Vec::new();
    for removal in removals {
        if keeps_intact_replica(repairs, image, silent, &removal.goal).await {
            checked.push(removal.clone());
        }
    }
    let complete = move |image: &Image| complete_removals(image, &checked);
    let _is_repeated = repairs.metadata.propose_infallible::<_, Infallible>(complete).await;
}

/// Lets the remaining in-sync replicas read their logs, until one is intact. A node that has just returned does not know its damage.
///
/// The `silent` nodes are left out, because each partition would wait for them again.
async fn keeps_intact_replica(
    repairs: &Repairs,
    image: &Image,
    silent: &BTreeSet<NodeId>,
    goal: &Reassignment,
) -> bool {
    let Some(topic) = image.topic(&goal.topic) else { return false };
    let Some(state) = topic.partition(goal.partition) else { return false };
    let log = LogId { topic: topic.id, partition: goal.partition };
    // After a change of the partition or of the controller, the result would be ignored.
    let is_needed = || {
        let present = repairs.metadata.image().partition(log.topic, log.partition).map(|it| it.partition_epoch);
        let is_controller = repairs.peers.controller_client.as_ref().is_some_and(|client| client.is_controller());
        is_controller && present == Some(state.partition_epoch)
    };
    for node in &state.isr {
        if state.removing.contains(node) || silent.contains(node) {
            continue;
        }
        if sources::has_intact_log(repairs, *node, log, is_needed).await {
            return true;
        }
    }
    false
}

fn to_check(image: &Image, wanted: &Reassignment) -> Vec<NodeId> {
    let state = image.topic(&wanted.topic).and_then(|topic| topic.partition(wanted.partition));
    state.map(|state| must_be_intact(state, wanted.replicas.as_deref())).unwrap_or_default()
}

/// The remaining replicas, if others are deleted before a new copy is complete. Without a goal, the reassignment is cancelled.
fn must_be_intact(state: &Partition, goal: Option<&[NodeId]>) -> Vec<NodeId> {
    let is_added = |node: &NodeId| state.adding.contains(node);
    // A copy that waits at the damage can always be cancelled.
    let mut filled = state.replicas.clone();
    filled.retain(|node| !is_added(node) || state.isr.contains(node) || state.elr.contains(node));
    let keeps_originals = goal.is_none_or(|goal| goal.iter().any(|node| !filled.contains(node)));
    let mut remaining = filled.clone();
    remaining.retain(|node| goal.is_some_and(|goal| goal.contains(node)) || keeps_originals && !is_added(node));
    if remaining == filled { Vec::new() } else { remaining }
}
