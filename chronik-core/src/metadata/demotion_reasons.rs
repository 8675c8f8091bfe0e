//! Why brokers should not lead partitions, although they run.
//!
//! A broker with a demotion reason stays a replica. Its partitions are led by other in-sync replicas, if one of them
//! has no such reason ([`super::controller`]). Otherwise it continues to lead. A replica whose only reason is a wrong
//! clock also takes over from a leader that has another one.
//!
//! Demotion reasons are not recorded in the metadata. Brokers report them in heartbeats, and the controller returns the
//! demotion reasons of all brokers in its answers. So each broker can name them, and the next controller starts with
//! what its broker knows.

use super::{Partition, TopicConfig};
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
    /// Its storage hangs or takes seconds, unlike that of its peers.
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
    /// Its writes and syncs complete, but take much longer than those of its peers.
    SlowDisk,
}

impl DemotionReason {
    pub const ALL: [DemotionReason; 10] = [
        Self::NoSpace,
        Self::Certificate,
        Self::Clock,
        Self::SlowStorage,
        Self::LargePackets,
        Self::ClientPort,
        Self::ReadErrors,
        Self::NoDisk,
        Self::Kerberos,
        Self::SlowDisk,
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
            DemotionReason::SlowDisk => "slow_disk",
        }
    }

    /// Whether the broker has found it by a comparison with its peers, and the cluster cannot rely on the broker.
    pub fn is_from_comparison(self) -> bool {
        (Self::Clock..=Self::ReadErrors).contains(&self)
    }

    /// Whether acknowledgements would wait for the broker, and its metadata may be late.
    pub fn impairs(self) -> bool {
        matches!(self, Self::SlowStorage | Self::LargePackets)
    }

    /// Whether the broker leaves the in-sync sets that do not need it.
    pub fn delays_acknowledgements(self) -> bool {
        self.impairs() || self == Self::SlowDisk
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

    /// Removes the impaired members from an in-sync set, if enough others remain and one of them can lead. Members with a slow
    /// disk leave only if two others remain, also after a reassignment. One that is being added stays until that is complete.
    pub(crate) fn shrink_in_sync(&self, state: &mut Partition, config: &TopicConfig) {
        if self.brokers.is_empty() {
            return;
        }
        let is_impaired = |node: &NodeId| self.has(*node, DemotionReason::impairs);
        let is_slow = |node: &NodeId| self.has(*node, DemotionReason::delays_acknowledgements);
        let without = |leaves: &dyn Fn(&NodeId) -> bool, count_min: usize| {
            let left: Vec<_> = state.isr.iter().copied().filter(|node| !leaves(node)).collect();
            (left.len() >= count_min && left.iter().any(|node| !self.brokers.contains_key(node))).then_some(left)
        };
        let in_sync_min = state.in_sync_min(config);
        let completes = |left: &Vec<NodeId>| {
            state.staying().filter(|node| left.contains(node) || state.adding.contains(node)).count()
                >= in_sync_min.max(2)
        };
        let fast =
            without(&|node| is_impaired(node) || is_slow(node) && !state.adding.contains(node), in_sync_min.max(2));
        if let Some(left) = fast.filter(completes).or_else(|| without(&is_impaired, in_sync_min)) {
            state.isr = left;
        }
    }

    /// Whether the broker would stay in the in-sync set after it has joined it.
    pub fn let_join(&self, node: NodeId, state: &Partition, config: &TopicConfig) -> bool {
        let mut joined = state.clone();
        joined.isr.extend((!state.isr.contains(&node)).then_some(node));
        self.shrink_in_sync(&mut joined, config);
        joined.isr.contains(&node)
    }

    /// The brokers whose disks are slow, and that are not impaired.
    pub fn slow_disks(&self) -> impl Iterator<Item = NodeId> {
        let has_slow_disk = self.brokers.iter().filter(|(_, own)| own.contains_key(&DemotionReason::SlowDisk));
        has_slow_disk.map(|(node, _)| *node).filter(|node| !self.has(*node, DemotionReason::impairs))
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
