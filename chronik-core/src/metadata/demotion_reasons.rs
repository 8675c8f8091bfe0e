//! Why brokers should not lead partitions, although they run.
//!
//! A broker with a demotion reason stays a replica. Its partitions are led by other in-sync replicas, if one of them
//! has no such reason ([`super::controller`]). Otherwise it continues to lead. A replica whose only reason is a wrong
//! clock also takes over from a leader that has another one.
//!
//! Demotion reasons are not recorded in the metadata. Brokers report them in heartbeats, and the controller returns the
//! demotion reasons of all brokers in its answers. So each broker can name them, and the next controller starts with
//! what its broker knows.

use crate::ids::NodeId;
use crate::partition::in_sync::{InSyncCause, InSyncMove};
use std::collections::{BTreeMap, BTreeSet};

/// A reason that a broker has found itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DemotionReason {
    /// Its storage refuses records because there is no free space.
    NoSpace,
    /// Clients refuse the certificate of a listener, because it is not valid for the advertised name.
    Certificate,
    /// Its clock differs from those of most voters.
    Clock,
    /// Its storage hangs, or is much slower than that of its peers.
    SlowStorage,
    /// Small packets pass between it and its peers, and large ones do not.
    LargePackets,
    /// Neither clients nor its peers reach a listener.
    ClientPort,
    /// Its disk returns errors for records that other replicas have, and a repair has not helped.
    ReadErrors,
    /// None of its disks takes new replicas.
    NoDisk,
    /// Its own probes of its keytab or of its replay cache keep failing.
    Kerberos,
}

impl DemotionReason {
    pub const ALL: [DemotionReason; 9] = [
        Self::NoSpace,
        Self::Certificate,
        Self::Clock,
        Self::SlowStorage,
        Self::LargePackets,
        Self::ClientPort,
        Self::ReadErrors,
        Self::NoDisk,
        Self::Kerberos,
    ];

    /// The name in metrics.
    pub fn word(self) -> &'static str {
        match self {
            DemotionReason::NoSpace => "no_room",
            DemotionReason::Certificate => "certificate",
            DemotionReason::Clock => "clock",
            DemotionReason::SlowStorage => "slow_storage",
            DemotionReason::LargePackets => "large_packets",
            DemotionReason::ClientPort => "client_port",
            DemotionReason::ReadErrors => "read_errors",
            DemotionReason::NoDisk => "no_disk",
            DemotionReason::Kerberos => "kerberos",
        }
    }

    /// Whether the broker has found it by a comparison with its peers.
    pub fn is_from_comparison(self) -> bool {
        (Self::Clock..=Self::ReadErrors).contains(&self)
    }

    /// Whether acknowledgements would wait for the broker, and its metadata may be late.
    pub fn impairs(self) -> bool {
        matches!(self, Self::SlowStorage | Self::LargePackets)
    }

    /// Whether another voter should be the controller.
    pub fn concerns_controller(self) -> bool {
        self.impairs() || self == Self::Clock
    }
}

/// The demotion reasons of a broker, each with a short description for operators.
pub type BrokerDemotionReasons = BTreeMap<DemotionReason, String>;

/// The maximum length of a description in bytes. Longer ones are cut.
pub const DESCRIPTION_BYTES_MAX: usize = 500;

/// Cuts a description to its maximum length.
pub fn description(mut text: String) -> String {
    text.truncate(text.floor_char_boundary(DESCRIPTION_BYTES_MAX));
    text
}

/// The demotion reasons of all brokers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DemotionReasons {
    pub brokers: BTreeMap<NodeId, BrokerDemotionReasons>,
    /// Pairs of active brokers without a replication session, the lower id first.
    pub cut_links: BTreeSet<(NodeId, NodeId)>,
}

impl DemotionReasons {
    pub fn is_empty(&self) -> bool {
        self.brokers.is_empty() && self.cut_links.is_empty()
    }

    /// Whether the broker has such a demotion reason.
    pub fn has(&self, node: NodeId, is: impl Fn(DemotionReason) -> bool) -> bool {
        self.brokers.get(&node).is_some_and(|demotion_reasons| demotion_reasons.keys().copied().any(is))
    }

    /// Whether the broker has no disk that could hold a new replica.
    pub(crate) fn lacks_disk(&self, node: NodeId) -> bool {
        self.has(node, |it| matches!(it, DemotionReason::NoSpace | DemotionReason::NoDisk))
    }

    /// Whether the broker has a demotion reason other than a wrong clock. With that one it uses the majority's time, so
    /// it can lead.
    pub(crate) fn prevent_leading(&self, node: NodeId) -> bool {
        self.has(node, |it| it != DemotionReason::Clock)
    }

    /// The members of an in-sync set that are not impaired, if they are enough and one can lead. The others then leave the set,
    /// and do not join it.
    pub fn unimpaired(&self, in_sync: &[NodeId], in_sync_min: usize) -> Option<Vec<NodeId>> {
        let left: Vec<_> = in_sync.iter().copied().filter(|node| !self.has(*node, DemotionReason::impairs)).collect();
        (left.len() >= in_sync_min && left.iter().any(|node| !self.brokers.contains_key(node))).then_some(left)
    }

    /// Whether the broker should lead a partition with these available replicas.
    pub fn permit(&self, node: NodeId, replicas: &[NodeId]) -> bool {
        !self.brokers.contains_key(&node) && !self.is_cut_off(node, replicas)
    }

    /// Whether this replica reaches at most half of the replicas, and another one reaches more than it. With two replicas, or if
    /// all links are cut, no replica is better than the others.
    pub fn is_cut_off(&self, node: NodeId, replicas: &[NodeId]) -> bool {
        if self.cut_links.is_empty() {
            return false;
        }
        let reached = |one: NodeId| self.reached(one, replicas);
        let own = reached(node);
        2 * own <= replicas.len() && replicas.iter().any(|other| reached(*other) > own)
    }

    /// How many of these replicas a replica reaches, including itself.
    pub(super) fn reached(&self, node: NodeId, replicas: &[NodeId]) -> usize {
        replicas.iter().filter(|other| !self.is_cut(node, **other)).count()
    }

    fn is_cut(&self, one: NodeId, other: NodeId) -> bool {
        self.cut_links.contains(&link(one, other))
    }

    /// The brokers that cannot replicate from `leader` at present.
    pub fn blocked_followers(&self, leader: NodeId) -> BTreeSet<NodeId> {
        let full =
            self.brokers.iter().filter(|(_, demotion_reasons)| demotion_reasons.contains_key(&DemotionReason::NoSpace));
        let cut = self.cut_links.iter().filter_map(|(one, other)| match (*one == leader, *other == leader) {
            (true, _) => Some(*other),
            (_, true) => Some(*one),
            _ => None,
        });
        full.map(|(node, _)| *node).chain(cut).filter(|node| *node != leader).collect()
    }

    /// Corrects the cause of a move. A leader assumes that a hindered follower with a stream has no free space, but a
    /// link can return before its report does.
    pub fn explain(&self, moved: &mut InSyncMove) {
        let is_full = self
            .brokers
            .get(&moved.node)
            .is_some_and(|demotion_reasons| demotion_reasons.contains_key(&DemotionReason::NoSpace));
        if moved.cause == InSyncCause::NoSpace && !is_full {
            moved.cause = InSyncCause::Unreachable;
        }
    }
}

/// The pair of two nodes, as in [`DemotionReasons::cut_links`].
pub fn link(one: NodeId, other: NodeId) -> (NodeId, NodeId) {
    (one.min(other), one.max(other))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cut(pairs: &[(i32, i32)]) -> DemotionReasons {
        let cut_links = pairs.iter().map(|(one, other)| link(NodeId(*one), NodeId(*other))).collect();
        DemotionReasons { cut_links, ..DemotionReasons::default() }
    }

    #[test]
    fn only_a_replica_that_most_others_cannot_reach_is_cut_off() {
        let cut_off = |pairs: &[(i32, i32)], replicas: &[i32]| {
            let replicas: Vec<NodeId> = replicas.iter().copied().map(NodeId).collect();
            let demotion_reasons = cut(pairs);
            let cut_off = replicas.iter().filter(|node| demotion_reasons.is_cut_off(**node, &replicas));
            cut_off.map(|node| node.0).collect::<Vec<_>>()
        };
        assert_eq!(cut_off(&[(2, 1), (1, 3)], &[1, 2, 3]), [1]);
        assert_eq!(cut_off(&[(2, 1), (1, 3)], &[1, 2]), [0; 0], "neither is better than the other");
        assert_eq!(cut_off(&[(1, 2)], &[1, 2, 3]), [0; 0], "one follower still replicates from 1 and from 2");
        assert_eq!(cut_off(&[(1, 2), (1, 3), (2, 3)], &[1, 2, 3]), [0; 0], "all are cut off");
        assert_eq!(cut_off(&[(1, 2), (1, 3)], &[1, 2, 3, 4, 5]), [0; 0], "a majority reaches 1");
        assert_eq!(cut_off(&[(1, 3), (1, 4), (2, 3), (2, 4)], &[1, 2, 3, 4]), [0; 0], "two halves");
        let two_alone = [(2, 1), (2, 3), (2, 4), (4, 1), (4, 3)];
        assert_eq!(cut_off(&two_alone, &[1, 2, 3, 4]), [2, 4], "1 and 3 can commit records without a majority");
    }

    #[test]
    fn followers_are_blocked_by_full_disks_and_cut_links_to_their_leader() {
        let mut demotion_reasons = cut(&[(1, 2), (3, 4)]);
        for (node, reason) in
            [(1, DemotionReason::NoSpace), (5, DemotionReason::NoSpace), (6, DemotionReason::Certificate)]
        {
            demotion_reasons.brokers.entry(NodeId(node)).or_default().insert(reason, String::new());
        }
        let blocked = |leader| demotion_reasons.blocked_followers(NodeId(leader)).into_iter().map(|node| node.0);
        assert!(blocked(1).eq([2, 5]));
        assert!(blocked(3).eq([1, 4, 5]));
        let causes = [2, 5].map(|node| {
            let mut moved = InSyncMove { node: NodeId(node), joins: false, cause: InSyncCause::NoSpace };
            demotion_reasons.explain(&mut moved);
            moved.cause
        });
        assert_eq!(causes, [InSyncCause::Unreachable, InSyncCause::NoSpace]);
    }

    #[test]
    fn descriptions_are_cut_between_characters() {
        assert_eq!(description("é".repeat(DESCRIPTION_BYTES_MAX)).len(), DESCRIPTION_BYTES_MAX);
        assert_eq!(description(format!("a{}", "é".repeat(DESCRIPTION_BYTES_MAX))).len(), DESCRIPTION_BYTES_MAX - 1);
    }
}
