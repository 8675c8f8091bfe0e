//! Lets each node promote its best log before an operator gives up a disk. The election then compares those logs.

use super::{Outcome, invalid};
use crate::broker::Broker;
use crate::handler::Call;
use chronik_core::ids::{LogId, NodeId, Offset};
use chronik_wire::operations::PromoteLogs;
use chronik_wire::operations::repair::Position;
use futures_util::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The time for each of the two rounds. Both fit into the time of the operator's request.
const ANSWER_WITHIN: Duration = Duration::from_secs(7);
/// The partitions of one request, which must fit into a message between nodes.
const LOGS_MAX: usize = 1_000;

pub(super) async fn promote(call: Call, PromoteLogs { logs, dry_run }: PromoteLogs) -> Outcome<Vec<Position>> {
    let disks = &call.broker.replicas.disks;
    let mut starts = Vec::new();
    for asked in logs.iter().filter(|asked| call.broker.replicas.partitions.assignments.contains(asked.log())) {
        starts.push(Position::new(asked.log(), disks.known_start(asked.log()).await));
        if !dry_run
            && disks.are_several()
            && let Err(why) = disks.promote(asked.log(), Offset(asked.offset)).await
        {
            tracing::warn!("a stale copy was not promoted, so the election does not see it: {why}");
        }
    }
    if !dry_run {
        disks.record().await.map_err(invalid)?;
    }
    Ok(starts)
}

/// A node that does not answer at all takes part with its serving log, so that no wait blocks the operator. It fails if a node is
/// still promoting. Promotions stay, so each repetition advances.
pub(super) async fn before_loss(broker: &Broker, path: &str, is_replaced: bool) -> Result<(), String> {
    let mut answering = BTreeSet::new();
    let by_node = broker.replicas.disks.without_leader(path, is_replaced, &broker.metadata.image());
    let (peers, mut starts) = (broker.peers(), BTreeMap::<LogId, Offset>::new());
    for id in BTreeSet::from_iter(by_node.values().flatten().copied()) {
        starts.insert(id, broker.replicas.disks.known_start(id).await);
    }
    for dry_run in [true, false] {
        let position = |id: &LogId| Position::new(*id, starts.get(id).copied().unwrap_or_default());
        let mut requests = Vec::<(NodeId, PromoteLogs)>::new();
        for (node, logs) in &by_node {
            let parts = logs.chunks(LOGS_MAX).map(|logs| logs.iter().map(position).collect());
            requests.extend(parts.map(|logs| (*node, PromoteLogs { logs, dry_run })));
        }
        let answers = join_all(requests.iter().map(|(node, asked)| peers.operate(*node, asked, ANSWER_WITHIN))).await;
        for ((node, _), answer) in requests.iter().zip(answers) {
            if answer.is_some() {
                answering.insert(*node);
            } else if !dry_run && answering.contains(node) {
                return Err(format!(
                    "node {node} has not finished promoting its stale copies. Nothing was given up: repeat the command. If that \
                     does not help, repair the data directory of node {node}, or stop that node"
                ));
            } else if !dry_run {
                tracing::warn!(%node, "a node has not promoted its stale copies: the election may not see them");
            }
            for known in answer.unwrap_or_default() {
                let start = starts.entry(known.log()).or_default();
                *start = Offset(known.offset).max(*start);
            }
        }
    }
    Ok(())
}
