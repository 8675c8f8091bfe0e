//! Carries out the moves that the controller plans: replicas, and the votes of drained nodes.

use super::Node;
use chronik_core::ids::NodeId;
use chronik_core::metadata::Position;
use chronik_core::metadata::controller::{self, Decision, Planned, VoteMove};
use chronik_core::metadata::raft::VoterChange;
use chronik_core::time::Monotonic;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// The shortest time between two rounds. A round may read all partitions.
const ROUND_EVERY: Duration = Duration::from_millis(100);

/// When the next round is due.
#[derive(Default)]
pub(super) struct MoveRounds {
    not_before: Monotonic,
    /// The last round found nothing to do at this position of the metadata.
    idle_at: Option<Position>,
    /// The topics of the last moves, which were logged.
    topics: BTreeSet<Arc<str>>,
}

impl MoveRounds {
    /// Something has changed that is not in the metadata.
    pub(super) fn wake(&mut self) {
        self.idle_at = None;
    }

    fn log(&mut self, planned: Planned) {
        if planned.leaders > 0 {
            tracing::info!("{} partitions get new leaders, because their node is drained", planned.leaders);
        }
        for topic in planned.topics.difference(&self.topics) {
            tracing::info!("partitions of {topic} have too few replicas, or one on a node that leaves: copying them");
        }
        for topic in &planned.completed {
            tracing::info!("topic {topic} has the requested number of replicas");
        }
        if planned.cuts_rebalance {
            tracing::warn!(
                "the rebalance ends early: other moves have begun, or a node that was to get replicas is too full or gone"
            );
        }
        if planned.ends_rebalance {
            tracing::info!("the rebalance has ended");
        }
        if !planned.topics.is_empty() {
            self.topics = planned.topics;
        }
    }
}

impl Node {
    /// Takes the next step of drains, of topics that get more replicas, and of rebalances.
    pub(super) fn move_replicas(&mut self) {
        let now = self.now();
        let Some(state) = &mut self.controller else { return };
        let (position, cluster_space) = (state.image.position(), self.controller_client.cluster_space());
        if state.image.cluster_space().is_none_or(|known| !Arc::ptr_eq(known, &cluster_space)) {
            state.image.set_cluster_space(cluster_space);
            state.moves.wake();
        }
        if now < state.moves.not_before || state.moves.idle_at == Some(position) {
            return;
        }
        state.moves.not_before = now + ROUND_EVERY;
        let Decision { records, reply } = controller::plan_moves(&state.image, &self.settings.coordinator_replicas);
        if !records.is_empty() {
            state.moves.log(reply);
            return self.propose_internal("moves of replicas", |_| Decision::new(records, ()));
        }
        if !self.release_drained()
            && let Some(state) = &mut self.controller
        {
            state.moves.idle_at = Some(position);
        }
    }

    /// Passes on the votes of empty nodes, and unregisters those that have stopped. Returns whether such a step was due. One
    /// that is not possible now is tried again in the next round.
    fn release_drained(&mut self) -> bool {
        let Some(image) = self.controller.as_ref().map(|state| &state.image) else { return false };
        if image.drained().is_empty() {
            return false;
        }
        let membership = self.raft.membership();
        if membership.configuration.is_joint() {
            return true;
        }
        let voting = || membership.members.iter().filter(|member| membership.configuration.is_voter(member.id()));
        let voters: BTreeSet<NodeId> = voting().map(|member| member.node()).collect();
        let is_connected = |node| self.transport.is_up(node);
        if let Some(Decision { records, reply: node }) = controller::remove_stopped(image, &voters, &is_connected) {
            tracing::info!(node = node.0, "node {node} is drained and has stopped: it leaves the cluster");
            self.propose_internal("a drained node that leaves", |_| Decision::new(records, ()));
            return true;
        }
        let (node, directory, votes) = match controller::next_vote_move(image, &voters) {
            // The end of a connection does not change the metadata.
            None => return controller::remove_drained(image, &voters).is_some(),
            Some(VoteMove::Give(node)) => (node, image.broker(node).map(|broker| broker.directory_id), true),
            Some(VoteMove::Take(node)) => {
                (node, voting().find(|member| member.node() == node).map(|member| *member.directory_id()), false)
            }
        };
        if let Some(directory_id) = directory {
            self.change_voter(&VoterChange { node, directory_id, votes });
        }
        true
    }
}
