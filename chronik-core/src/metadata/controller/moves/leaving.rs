//! The end of a drain: a node without replicas gives up its vote, and leaves the cluster when it has stopped.
//!
//! The cluster cannot tell a stop from a restart. So it remembers the node's data directory ([`DEPARTED`]). A node that returns
//! with it is drained again, until the drain is taken back. One with another directory is a new node.

use super::super::draft::Draft;
use super::super::{Decision, unregister_broker};
use super::requests::cancel_withdrawn;
use crate::ids::NodeId;
use crate::metadata::image::{ConfigResource, Image};
use crate::metadata::moves::{DEPARTED, DRAIN};
use crate::metadata::snapshot::config_record;
use std::collections::BTreeSet;

/// The number of nodes in [`DEPARTED`]; the oldest is dropped. The text must fit into a string of Kafka's protocol.
const DEPARTED_MAX: usize = 500;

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
    let is_empty = |node: &NodeId| !image.topics.has_replicas_on(*node);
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

/// Ends the drain of a node that has no replicas and no vote, and does not run: unregisters it and moves it from
/// [`DRAIN`] to [`DEPARTED`]. Replies with the node.
pub fn remove_drained(image: &Image, voters: &BTreeSet<NodeId>) -> Option<Decision<NodeId>> {
    remove_stopped(image, voters, &|_| false)
}

/// Like [`remove_drained`], but keeps a node that is starting: it is fenced, too, but is connected and does not shut down.
pub fn remove_stopped(
    image: &Image,
    voters: &BTreeSet<NodeId>,
    is_connected: &dyn Fn(NodeId) -> bool,
) -> Option<Decision<NodeId>> {
    let has_stopped = |node: NodeId| {
        image.broker(node).is_none_or(|it| it.fenced && (it.in_controlled_shutdown || !is_connected(node)))
    };
    let node = empty_nodes(image).find(|node| !voters.contains(node) && has_stopped(*node))?;
    let mut draft = Draft::new(image);
    // It may be unregistered already.
    for record in unregister_broker(image, node).into_iter().flat_map(|decision| decision.records) {
        draft.push(record);
    }
    set_drained(&mut draft, node, false);
    set_departed(&mut draft, node, image.broker(node).map(|broker| broker.directory_id));
    Some(draft.decide(node))
}

/// Decides whether a node that registers is drained. `image` is the one before its registration.
pub(in crate::metadata::controller) fn continue_drain(
    image: &Image,
    node: NodeId,
    directory: [u8; 16],
    draft: &mut Draft,
) {
    let (departed, registered) = (image.departed().remove(&node), image.broker(node).map(|it| it.directory_id));
    // A node that is registered and departed has returned under a controller of an earlier release, which has ended its drain.
    let returns = registered.is_none() && departed == Some(directory);
    let is_new = image.is_drained(node) && registered.is_some_and(|former| former != directory);
    if (returns || is_new) && !image.topics.has_replicas_on(node) {
        set_drained(draft, node, returns);
    }
    set_departed(draft, node, None);
}

/// Takes a drain back, also one whose node has left the cluster.
pub fn cancel_drain(image: &Image, node: NodeId) -> Decision<()> {
    let mut draft = Draft::new(image);
    set_drained(&mut draft, node, false);
    set_departed(&mut draft, node, None);
    cancel_withdrawn(image, &mut draft);
    draft.decide(())
}

fn set_drained(draft: &mut Draft, node: NodeId, is_drained: bool) {
    let mut nodes = draft.image().drained().clone();
    let changes = if is_drained { nodes.insert(node) } else { nodes.remove(&node) };
    if changes {
        set_list(draft, DRAIN, nodes.iter().map(NodeId::to_string).collect());
    }
}

fn set_departed(draft: &mut Draft, node: NodeId, directory: Option<[u8; 16]>) {
    let before = draft.image().departures();
    let mut after: Vec<_> = before.iter().copied().filter(|(other, _)| *other != node).collect();
    after.extend(directory.map(|directory| (node, directory)));
    if after != before {
        let newest = &after[after.len().saturating_sub(DEPARTED_MAX)..];
        let item = |(node, directory): &(NodeId, [u8; 16])| format!("{node}:{:032x}", u128::from_be_bytes(*directory));
        set_list(draft, DEPARTED, newest.iter().map(item).collect());
    }
}

fn set_list(draft: &mut Draft, name: &str, items: Vec<String>) {
    draft.push(config_record(&ConfigResource::AllBrokers, name, (!items.is_empty()).then(|| items.join(","))));
}
