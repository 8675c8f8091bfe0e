//! Finds out whether this node's data directory is an older copy: a snapshot that was put back, or a clone.
//!
//! Such a directory has forgotten votes and acknowledgements, so it must not continue as the same member. It gets another id,
//! and the process ends. At its next start the node joins like one with a new disk, and keeps its logs.
//!
//! **No Raft message passes between this process and another node before that node has named the last registration that it
//! knows.**

use super::{Node, NodeError};
use bytes::Bytes;
use chronik_core::ids::NodeId;
use chronik_core::metadata::raft::{Input, Member};
use chronik_core::metadata::starts::last_registration;
use chronik_core::raft_transport::Message;
use chronik_proto_cluster::frames::ASK_REGISTRATION;
use std::collections::{BTreeMap, BTreeSet};

/// What shows that a data directory is an older copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Evidence {
    #[error("node {0} knows a later start of it")]
    LaterStart(NodeId),
    #[error("it lacks metadata that it has confirmed to node {0}")]
    LostEntries(NodeId),
    #[error("node {0} is connected to another process with the same directory")]
    OriginalRuns(NodeId),
}

/// The comparisons of this directory with the registrations that other nodes know.
#[derive(Default)]
pub(super) struct Comparisons {
    passed: BTreeSet<NodeId>,
    /// The last Raft message of each node that has not answered yet.
    held: BTreeMap<NodeId, Input>,
}

impl Node {
    /// Whether Raft messages may pass between this node and the other one.
    pub(super) fn is_compared_with(&self, node: NodeId) -> bool {
        self.comparisons.passed.contains(&node)
    }

    /// Passes a message to Raft, or holds it until the comparison.
    pub(super) fn receive(&mut self, from: NodeId, message: Input) {
        if !self.is_compared_with(from) {
            self.comparisons.held.insert(from, message);
            return self.ask_for_registration(from);
        }
        if self.raft.has_lost_confirmed(&message) {
            return self.give_up_directory(Evidence::LostEntries(from));
        }
        self.raft.handle(self.now(), message);
    }

    /// Asks the members that have not answered yet, and checks what the transport has found.
    pub(super) fn compare_directory(&mut self) {
        let own = self.raft.own().node();
        for node in self.raft.membership().members.iter().map(Member::node) {
            if node != own && !self.is_compared_with(node) {
                self.ask_for_registration(node);
            }
        }
        // Of two processes with one directory, the registered one has the newer data.
        let is_registered = self.image.broker(own).is_some_and(|broker| self.starts.is_present(&broker.incarnation));
        if let Some(by) = self.transport.found_original().filter(|_| !is_registered) {
            self.give_up_directory(Evidence::OriginalRuns(by));
        }
    }

    fn ask_for_registration(&self, node: NodeId) {
        if self.transport.is_up(node) {
            self.transport.send(node, Message::Ask { number: 0, body: Bytes::from_static(&[ASK_REGISTRATION]) });
        }
    }

    /// Answers with the directory id and the incarnation of the sender's last registration, or with nothing.
    pub(super) fn handle_registration_request(&self, from: NodeId, number: u64) {
        let applied = u64::try_from(self.image.position().next.0 - 1).unwrap_or(0);
        let last = last_registration(&self.image, self.raft.proposals_after(applied), from);
        self.answer(from, number, ASK_REGISTRATION, last.as_ref().map_or(&[], |ids| ids.as_flattened()));
    }

    pub(super) fn handle_registration_answer(&mut self, from: NodeId, body: &[u8]) {
        if let [directory_id, incarnation, ..] = body.as_chunks().0
            && directory_id == self.raft.own().directory_id()
            && self.starts.lacks(incarnation)
        {
            return self.give_up_directory(Evidence::LaterStart(from));
        }
        self.comparisons.passed.insert(from);
        if let Some(message) = self.comparisons.held.remove(&from) {
            self.receive(from, message);
        }
    }

    fn give_up_directory(&mut self, evidence: Evidence) {
        self.failed.get_or_insert(NodeError::OlderCopy { node: self.raft.own().node(), evidence });
    }
}
