//! The controller's queue for the commits of partitions with a remote tier.
//!
//! Only one entry with commits is on its way at a time, and the next one has those that all nodes have sent meanwhile. So any
//! other change waits for at most one such entry.

use super::Node;
use super::controller::PROPOSALS_PER_ENTRY;
use super::reply::Reply;
use chronik_core::ids::{NodeId, Offset};
use chronik_core::metadata::requests::Request;
use chronik_replicas::metadata::writer::Proposal;
use std::collections::VecDeque;

/// Queued requests. Further ones get no answer, so their senders repeat them after a time-out and not at once.
const QUEUED_MAX: usize = 4 * PROPOSALS_PER_ENTRY;
/// An entry takes no more requests when it changes this many partitions. All nodes apply it before the next change.
const PARTITIONS_PER_ENTRY: usize = 1_000;

/// It is dropped at the end of the term. The senders then learn that the outcome is unknown, and repeat their requests.
#[derive(Default)]
pub(super) struct QueuedCommits {
    requests: VecDeque<Box<dyn Proposal>>,
    /// The next entry waits until the metadata is applied up to here.
    due_at: Offset,
}

impl Node {
    pub(super) fn queue_commits(&mut self, from: NodeId, request: Request, reply: Reply) {
        if self.controller.as_ref().is_some_and(|state| state.commits.requests.len() >= QUEUED_MAX) {
            return;
        }
        let proposal = self.proposal(from, request, reply);
        if let Some(state) = &mut self.controller {
            state.commits.requests.push_back(proposal);
        }
    }

    /// Decides queued requests until one entry with commits is on its way.
    pub(super) fn propose_commits(&mut self) {
        while self.are_commits_due()
            && let Some(mut batch) = self.new_batch()
            && let Some(state) = &mut self.controller
        {
            while batch.len() < PROPOSALS_PER_ENTRY
                && batch.records.len() < PARTITIONS_PER_ENTRY
                && let Some(next) = state.commits.requests.pop_front()
            {
                batch.take(next);
            }
            self.write_batch(batch);
            if let Some(state) = &mut self.controller {
                state.commits.due_at = state.image.position().next;
            }
        }
    }

    fn are_commits_due(&self) -> bool {
        let Some(state) = &self.controller else { return false };
        !state.commits.requests.is_empty() && state.commits.due_at <= self.image.position().next
    }
}
