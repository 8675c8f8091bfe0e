//! The JSON data of the running drains, rebalances and other moves, with their progress.

use super::view_filter::ViewFilter;
use crate::status::cluster_snapshot::ClusterSnapshot;
use crate::status::drains::DrainStarts;
use chronik_core::ids::{LogId, NodeId};
use chronik_core::metadata::Topic;
use chronik_core::metadata::second_engine::Move;
use chronik_core::security::{Operation, Resource};
use chronik_node::cluster::moves::{Moves, Work, storage_moves};
use chronik_node::cluster::status::numbers;
use chronik_wire::operations::reports::SecondLogs;
use serde_json::{Value, json};
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// The maximum number of running copies in a response, the largest first.
const COPIES_MAX: usize = 10;

/// Each entry of `running` has its `kind`, what is `left`, and the `total` if that is known.
pub(super) fn to_json(
    moves: &Moves,
    snapshot: &ClusterSnapshot,
    starts: &DrainStarts,
    view_filter: &ViewFilter,
) -> Value {
    let image = &snapshot.image;
    let entry = |kind: &str, work: &Work, total: Option<usize>, about: Value| {
        let bytes: Option<i64> = work.copies.iter().map(|(log, copies)| bytes_left(snapshot, *log, *copies)).sum();
        json!({ "kind": kind, "about": about, "left": work.left, "total": total, "bytes_left": bytes })
    };
    let drains = moves.drains.iter().map(|(node, work)| {
        let total = starts.of(*node).filter(|total| *total >= work.left);
        entry("drain", work, total, node.0.into())
    });
    let steps = image.rebalancing().0.len();
    let rebalance = (steps > 0).then(|| entry("rebalance", &moves.rebalance, Some(steps), Value::Null));
    let growth = moves.growing.first().map(|first| {
        let about = json!({ "topic": view_filter.name_of(first), "topics": moves.growing.len() });
        entry("growth", &moves.growth, Some(moves.growth_total), about)
    });
    // They are part of the configuration of their topics.
    let is_shown =
        |name| view_filter.shows_topic(name) && view_filter.allows(Operation::DescribeConfigs, Resource::Topic(name));
    let storage = storage_moves(image).filter(|(topic, _)| is_shown(&topic.name));
    let storage = storage.map(|(topic, moves)| storage_move(snapshot, topic, moves));
    let mut moving = moves.moving.clone();
    moving.sort_by_key(|log| Reverse(snapshot.log(*log).map(|log| log.bytes)));
    json!({
        "running": drains.chain(rebalance).chain(growth).chain(storage).collect::<Vec<_>>(),
        "copies": moving.iter().take(COPIES_MAX).filter_map(|log| copy(snapshot, *log, view_filter)).collect::<Vec<_>>(),
        "copies_count": moving.len(),
        "hindrances": moves.blockers,
    })
}

/// The bytes that this many new replicas of a partition still lack. `None` if its leader does not answer.
fn bytes_left(snapshot: &ClusterSnapshot, id: LogId, copies: usize) -> Option<i64> {
    let whole = snapshot.log(id)?.bytes;
    let adding = &snapshot.image.partition(id.topic, id.partition)?.adding;
    let copied = |node: &NodeId| snapshot.data_of(*node)?.copied.get(&id).map(|bytes| whole.min(*bytes));
    Some(whole.saturating_mul(copies as i64) - adding.iter().take(copies).filter_map(copied).sum::<i64>())
}

fn copy(snapshot: &ClusterSnapshot, id: LogId, view_filter: &ViewFilter) -> Option<Value> {
    let topic = snapshot.image.topic_by_id(id.topic)?;
    let partition = topic.partition(id.partition)?;
    let copies = partition.adding.len();
    Some(json!({
        "topic": view_filter.name_of(&topic.name),
        "partition": id.partition,
        "from": numbers(&partition.removing),
        "to": numbers(&partition.adding),
        "bytes": snapshot.log(id).map(|log| log.bytes.saturating_mul(copies as i64)),
        "bytes_left": bytes_left(snapshot, id, copies),
    }))
}

/// A replica is done when both engines have equal logs.
fn storage_move(snapshot: &ClusterSnapshot, topic: &Topic, moves: &Move) -> Value {
    let replicas = || topic.partitions.iter().flat_map(|partition| partition.replicas.iter().copied());
    let name = Some(moves.to_string());
    let report = |node: NodeId| -> Option<&SecondLogs> {
        snapshot.data_of(node)?.storage_moves.get(&topic.id).filter(|report| report.of == name)
    };
    let nodes: BTreeSet<NodeId> = replicas().collect();
    let reports = || nodes.iter().filter_map(|node| Some((node, report(*node)?)));
    let equal: u64 = reports().filter_map(|(_, report)| report.phases.get("equal")).sum();
    let failure = reports().find_map(|(node, report)| {
        report.failures.first().map(|it| format!("Node {node}, partition {}: {}", it.partition, it.why))
    });
    let total = replicas().count() as u64;
    json!({
        "kind": "storage",
        "about": {
            "topic": &*topic.name,
            "from": moves.from,
            "to": moves.to,
            "engine": topic.config.storage,
            "offsets_left": reports().map(|(_, report)| report.offsets_left).sum::<u64>(),
            "silent": numbers(nodes.iter().filter(|node| report(**node).is_none())),
            "failure": failure,
        },
        "left": total.saturating_sub(equal),
        "total": total,
    })
}
