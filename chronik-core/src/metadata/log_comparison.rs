//! The state of elections that compare logs.
//!
//! After an unclean stop, a replica cannot tell a torn write from damage at the end of its log. It may lack committed records
//! without knowing it. As the leader, it would make intact replicas truncate them. So an election takes these steps:
//!
//! 1. The registration after an unclean stop marks the broker's eligible replicas as [`Comparison::unverified`].
//! 2. If only such replicas could lead, or the election is unclean, the partition stays without a leader, and names its
//!    [`Comparison::candidates`].
//! 3. Their brokers report the [`LogEnd`]s. These do not change while there is no leader.
//! 4. The controller elects the best log when all candidates have answered, or at a time limit.
//! 5. A candidate that has not answered is [`Partition::uncompared`]. As long as it stays eligible, nothing is committed
//!    without it. It is then [`Comparison::awaited`], and its return repeats the election.
//! 6. If only one log has answered, the other candidates are [`Comparison::retained`].

use super::features::{RELEASE, RELEASE_0_4};
use super::image::{Image, Partition};
use crate::ids::{LeaderEpoch, LogId, NodeId, Offset};
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};

/// Where a log ends. The greater value is the better log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogEnd {
    /// The leader epoch of the last record.
    pub last_epoch: Option<LeaderEpoch>,
    pub offset: Offset,
}

/// The answer of one candidate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReportedEnd {
    pub log: LogId,
    /// The epoch in which the partition has no leader.
    pub leader_epoch: LeaderEpoch,
    pub end: LogEnd,
}

/// Which logs of a partition must be compared.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Comparison {
    /// Eligible replicas whose broker has stopped uncleanly since they were in sync.
    pub unverified: BTreeSet<NodeId>,
    /// The replicas whose logs are being compared. Empty unless an election waits for that.
    pub candidates: BTreeSet<NodeId>,
    /// That election may be unclean, and waits only for the replicas that run.
    pub is_among_running: bool,
    /// Eligible replicas that were absent at the last comparison. They follow no leader, so that their logs stay unchanged.
    pub awaited: BTreeSet<NodeId>,
    /// Candidates that were absent when the only log that answered was elected. They may have the only copy of committed records.
    /// No reassignment removes them until they are in sync or compared, have lost their log, or are unregistered.
    pub retained: BTreeSet<NodeId>,
}

impl Comparison {
    /// Whether an election waits for the answers of its candidates.
    pub fn is_pending(&self) -> bool {
        !self.candidates.is_empty()
    }
}

impl Partition {
    /// The leader that this replica replicates from.
    #[doc(hidden)]
    pub fn leader_to_follow(&self, node: NodeId) -> Option<NodeId> {
        if self.comparison.awaited.contains(&node) { None } else { self.leader }
    }

    /// The [`Comparison::retained`] replicas for which a reassignment waits.
    pub(crate) fn retained_removals(&self) -> impl Iterator<Item = NodeId> {
        self.removing.iter().copied().filter(|node| self.comparison.retained.contains(node))
    }
}

impl Image {
    /// Whether the feature level allows elections to compare logs.
    pub(super) fn compares_logs(&self) -> bool {
        self.feature_level(RELEASE) >= RELEASE_0_4
    }

    /// The partitions whose elections wait for the answers of their candidates.
    #[doc(hidden)]
    pub fn pending_comparisons(&self) -> impl Iterator<Item = (LogId, &Partition)> {
        self.topics.comparing().filter_map(|log| Some((log, self.partition(log.topic, log.partition)?)))
    }
}

/// The encoding of [`Comparison`] and [`Partition::uncompared`].
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ComparisonRecord {
    #[prost(int32, repeated, tag = "1")]
    pub unverified: Vec<i32>,
    #[prost(int32, repeated, tag = "2")]
    pub candidates: Vec<i32>,
    #[prost(bool, tag = "3")]
    pub is_among_running: bool,
    #[prost(int32, repeated, tag = "4")]
    pub awaited: Vec<i32>,
    #[prost(message, repeated, tag = "5")]
    pub uncompared: Vec<UncomparedRecord>,
    #[prost(int32, repeated, tag = "6")]
    pub retained: Vec<i32>,
}

/// An entry of [`Partition::uncompared`].
#[derive(Clone, PartialEq, Eq, Message)]
pub struct UncomparedRecord {
    #[prost(int32, tag = "1")]
    pub node_id: i32,
    #[prost(int32, tag = "2")]
    pub leader_epoch: i32,
}

impl ComparisonRecord {
    /// `None` if it would be empty, so that earlier releases can read the partition's record.
    pub(super) fn of(partition: &Partition) -> Option<Box<Self>> {
        let Partition { comparison, uncompared, .. } = partition;
        if *comparison == Comparison::default() && uncompared.is_empty() {
            return None;
        }
        let numbers = |nodes: &BTreeSet<NodeId>| nodes.iter().map(|node| node.0).collect();
        let uncompared =
            uncompared.iter().map(|(node, epoch)| UncomparedRecord { node_id: node.0, leader_epoch: epoch.0 });
        Some(Box::new(Self {
            unverified: numbers(&comparison.unverified),
            candidates: numbers(&comparison.candidates),
            is_among_running: comparison.is_among_running,
            awaited: numbers(&comparison.awaited),
            uncompared: uncompared.collect(),
            retained: numbers(&comparison.retained),
        }))
    }

    pub(super) fn to_comparison(&self) -> Comparison {
        let nodes = |numbers: &[i32]| numbers.iter().copied().map(NodeId).collect();
        Comparison {
            unverified: nodes(&self.unverified),
            candidates: nodes(&self.candidates),
            is_among_running: self.is_among_running,
            awaited: nodes(&self.awaited),
            retained: nodes(&self.retained),
        }
    }

    pub(super) fn to_uncompared(&self) -> BTreeMap<NodeId, LeaderEpoch> {
        self.uncompared.iter().map(|it| (NodeId(it.node_id), LeaderEpoch(it.leader_epoch))).collect()
    }
}
