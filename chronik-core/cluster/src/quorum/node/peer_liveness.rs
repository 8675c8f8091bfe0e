//! When this node has last heard from the others.

use crate::quorum::lost_nodes::LostNodes;
use chronik_core::ids::NodeId;
use chronik_core::time::Monotonic;
use std::collections::BTreeMap;
use std::time::Duration;

pub(super) struct PeerLiveness {
    /// When the last message of each node arrived, unless its process has exited since.
    heard: BTreeMap<NodeId, Monotonic>,
    pub lost: LostNodes,
    /// The leader counts as lost after this time without a message.
    silence_max: Duration,
    /// Since when this node has had no contact with a leader.
    silent_since: Option<Monotonic>,
}

impl PeerLiveness {
    pub fn new(silence_max: Duration, now: Monotonic) -> Self {
        Self { heard: BTreeMap::new(), lost: LostNodes::default(), silence_max, silent_since: Some(now) }
    }

    pub fn record_message(&mut self, from: NodeId, now: Monotonic) {
        self.heard.insert(from, now);
    }

    pub fn record_exit(&mut self, node: NodeId) {
        self.heard.remove(&node);
    }

    /// The time since the node's last message.
    pub fn silence(&self, node: NodeId, now: Monotonic) -> Duration {
        self.heard.get(&node).map_or(Duration::MAX, |heard| now.0.saturating_sub(heard.0))
    }

    /// Returns since when this node has had no contact with a leader. `None` if it leads, or has heard from the leader.
    /// A learner never starts an election, so Raft does not detect this.
    pub fn check_leader(&mut self, own: NodeId, leader: Option<NodeId>, now: Monotonic) -> Option<Monotonic> {
        let heard = |node| self.heard.get(&node).copied().unwrap_or_default();
        let has_contact = leader.is_some_and(|it| it == own || now.0.saturating_sub(heard(it).0) < self.silence_max);
        self.silent_since = if has_contact { None } else { self.silent_since.or(Some(now)) };
        self.silent_since
    }

    /// The time in which this process did not run is no silence of the other nodes.
    pub fn excuse_pause(&mut self, missed: Duration, now: Monotonic) {
        for since in self.heard.values_mut().chain(&mut self.silent_since) {
            *since = now.min(*since + missed);
        }
    }
}
