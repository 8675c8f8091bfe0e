//! A Raft group with one voter: its election, and the two further voters of a cluster that has grown from one broker.

use super::{Node, NodeError};
use chronik_core::metadata::raft::{Input, Member, first_voters};

impl Node {
    /// No other node can lead, so there is no reason to wait for an election timeout.
    pub(super) fn campaign_if_sole_voter(&mut self) -> Result<(), NodeError> {
        if self.raft.membership().configuration.sole_voter() == Some(self.raft.own().id()) {
            self.raft.handle(self.now(), Input::Campaign);
        }
        self.run_effects()
    }

    /// Gives the next two nodes a vote. This happens once: if an operator takes votes away later, that holds.
    pub(super) fn await_voters(&mut self) {
        if !self.awaits_voters {
            return;
        }
        let membership = self.raft.membership();
        if membership.configuration.sole_voter() != Some(self.raft.own().id()) {
            self.awaits_voters = false;
            let disk = self.persister.disk.clone();
            return self.runtime.spawn(async move {
                if let Err(why) = disk.end_awaiting_voters().await {
                    // The next process finds the other voters, too, and writes it.
                    tracing::debug!(error = &why as &dyn std::error::Error, "the end of the growth was not written");
                }
            });
        }
        let serves = |member: &Member| {
            let broker = self.image.broker(member.node()).filter(|_| !self.image.is_drained(member.node()));
            broker.is_some_and(|broker| broker.is_active() && broker.directory_id == *member.directory_id())
        };
        let Some(change) = first_voters(membership, &self.raft.progress(), self.raft.committed(), serves) else {
            return;
        };
        let nodes = change.promote.iter().filter_map(|id| Some(membership.members.get(*id)?.node().to_string()));
        let nodes = nodes.collect::<Vec<_>>().join(" and ");
        if self.controller.is_some() && self.change(change) {
            tracing::info!("nodes {nodes} have caught up and get a vote: the cluster has three voters");
        }
    }
}
