//! The end of a drain: a node without replicas gives up its vote, and leaves the cluster when it has stopped.

use super::super::draft::Draft;
use super::super::{Decision, unregister_broker};
use crate::ids::NodeId;
use crate::metadata::image::{ConfigResource, Image};
use crate::metadata::moves::DRAIN;
use crate::metadata::snapshot::config_record;
use std::collections::BTreeSet;

/// A change of the voters that a drain needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VoteMove {
    /// This node gets a vote, in place of a drained one.
    Give(NodeId),
    /// This drained node loses its vote.
    Take(NodeId),
}

/// The drained nodes without replicas.
fn empty_nodes(image: &Image) -> impl Iterator<Item = NodeId> {
    let is_empty = |node: &NodeId| {
        !image.topics().any(|topic| topic.partitions.iter().any(|partition| partition.replicas.contains(node)))
    };
    image.drained().iter().copied().filter(is_empty)
}

/// The next change of the voters. If their number is odd, a node without a vote gets one first. The number is even then,
/// so no controller passes the same vote on twice.
pub fn next_vote_move(image: &Image, voters: &BTreeSet<NodeId>) -> Option<VoteMove> {
    let leaving = empty_nodes(image).find(|node| voters.contains(node))?;
    let rack = |node: NodeId| image.broker(node).and_then(|broker| broker.rack.as_deref());
    let in_rack = |node| voters.iter().filter(|voter| **voter != leaving && rack(**voter) == rack(node)).count();
    let successors = image.staying_brokers().filter(|node| voters.len() % 2 == 1 && !voters.contains(node));
    let successor = successors.min_by_key(|node| (!image.is_active(*node), in_rack(*node)));
    Some(successor.map_or(VoteMove::Take(leaving), VoteMove::Give))
}

/// Ends the drain of a node that has no replicas and no vote, and does not run: unregisters it and removes it from the
/// list. Replies with the node.
pub fn remove_drained(image: &Image, voters: &BTreeSet<NodeId>) -> Option<Decision<NodeId>> {
    let has_stopped = |node: NodeId| image.broker(node).is_none_or(|broker| broker.fenced);
    let node = empty_nodes(image).find(|node| !voters.contains(node) && has_stopped(*node))?;
    let mut draft = Draft::new(image);
    // It may be unregistered already.
    for record in unregister_broker(image, node).into_iter().flat_map(|decision| decision.records) {
        draft.push(record);
    }
    let others: Vec<String> = image.drained().iter().filter(|other| **other != node).map(NodeId::to_string).collect();
    draft.push(config_record(&ConfigResource::AllBrokers, DRAIN, (!others.is_empty()).then(|| others.join(","))));
    Some(draft.decide(node))
}
