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
//!
//! A replica whose stored high watermark lies beyond its log knows that it lacks committed records. That adds these steps:
//!
//! 1. Its registration sets [`Comparison::committed`]. Each unverified candidate must then answer, even if it is the only one.
//! 2. The controller marks the eligible replicas whose answers are below that value as [`Comparison::lacking`].
//! 3. These are not elected while another eligible replica is [`Partition::unreported`]. This wait has no time limit.
//! 4. If none is left, or an unclean election is allowed, all replicas become candidates, and the election is unclean.
//! 5. An empty log would make the others remove all records. So it waits for the [`Partition::stopped_candidates`], too.

use super::image::{Image, Partition};
use super::topic_config::TopicConfig;
use crate::ids::{LeaderEpoch, LogId, NodeId, Offset};
use crate::partition::watermark::StoredWatermark;
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};

/// Where a log ends. The greater value is the better log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogEnd {
    /// The leader epoch of the last record.
    pub last_epoch: Option<LeaderEpoch>,
    pub offset: Offset,
}

impl LogEnd {
    /// Whether the log ends before the last record that `committed` names.
    ///
    /// A log with records of a later epoch does not: the election of that epoch has decided which records stay. A log whose
    /// records were all deleted may have no epoch.
    pub fn lacks(self, committed: StoredWatermark) -> bool {
        (self.last_epoch.unwrap_or(committed.epoch), self.offset) < (committed.epoch, committed.offset)
    }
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
    /// The latest stored high watermark that an eligible replica's log may not reach. It ends with an unclean election, or when
    /// there is a leader and no replica is unverified.
    pub committed: Option<StoredWatermark>,
    /// Eligible replicas whose reported logs end before `committed`. Empty while there is a leader.
    pub lacking: BTreeSet<NodeId>,
}

impl Comparison {
    /// Whether an election waits for the answers of its candidates.
    pub fn is_pending(&self) -> bool {
        !self.candidates.is_empty()
    }

    /// Records that the log of an eligible replica may end before this high watermark.
    pub(super) fn expect(&mut self, node: NodeId, stored: StoredWatermark) {
        self.unverified.insert(node);
        if self.committed.is_none_or(|known| stored.is_after(known)) {
            self.committed = Some(stored);
        }
    }
}

impl Partition {
    /// The leader that this replica replicates from.
    pub fn leader_to_follow(&self, node: NodeId) -> Option<NodeId> {
        if self.comparison.awaited.contains(&node) { None } else { self.leader }
    }

    /// The eligible replicas that may have the records which the [`Comparison::lacking`] ones lack, while the election waits for
    /// them without a time limit.
    pub(crate) fn unreported(&self, image: &Image, config: &TopicConfig) -> Vec<NodeId> {
        if !self.may_wait_for_records(config) {
            return Vec::new();
        }
        image.may_be_complete(&self.elr, &self.comparison.lacking)
    }

    /// The candidates whose brokers are fenced, while the election may wait for them without a time limit.
    pub(crate) fn stopped_candidates(&self, image: &Image, config: &TopicConfig) -> Vec<NodeId> {
        if !self.may_wait_for_records(config) {
            return Vec::new();
        }
        // One that lacks some records may have the others.
        let candidates = self.comparison.candidates.iter().copied();
        candidates.filter(|node| image.broker(*node).is_some_and(|broker| broker.fenced)).collect()
    }

    /// Whether replicas lack committed records, and neither the topic nor an operator allows an unclean election.
    fn may_wait_for_records(&self, config: &TopicConfig) -> bool {
        let Comparison { lacking, is_among_running, .. } = &self.comparison;
        !lacking.is_empty() && !is_among_running && !config.unclean_leader_election_enable
    }

    /// The [`Comparison::retained`] replicas for which a reassignment waits.
    pub(crate) fn retained_removals(&self) -> impl Iterator<Item = NodeId> {
        self.removing.iter().copied().filter(|node| self.comparison.retained.contains(node))
    }
}

impl Image {
    /// Whether elections expect the records below this stored high watermark of a replica.
    ///
    /// Without syncs, a crash may lose committed records. An only replica has no other copy to wait for.
    pub fn expects_records(&self, node: NodeId, log: LogId, stored: StoredWatermark) -> bool {
        let Some(topic) = self.existing_or_soft_deleted(log.topic) else { return false };
        let Some(state) = topic.partition(log.partition) else { return false };
        // The return of an awaited replica repeats the election that has passed over it.
        let passed_over = state.uncompared.get(&node).copied().filter(|_| !state.comparison.awaited.contains(&node));
        let is_loss_accepted = Some(stored.epoch) < state.unclean_epoch.max(passed_over);
        !state.is_unsynced(&topic.config) && state.replicas.len() > 1 && !is_loss_accepted
    }

    /// Those of these eligible replicas that are not known to lack records. An unregistered broker is not expected to return.
    pub(super) fn may_be_complete(&self, eligible: &[NodeId], lacking: &BTreeSet<NodeId>) -> Vec<NodeId> {
        eligible.iter().copied().filter(|node| !lacking.contains(node) && self.broker(*node).is_some()).collect()
    }

    /// The partitions whose elections wait for the answers of their candidates.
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
    /// Absent before level 2 of `chronik.release`.
    #[prost(message, optional, tag = "7")]
    pub committed: Option<WatermarkRecord>,
    /// Empty before that level.
    #[prost(int32, repeated, tag = "8")]
    pub lacking: Vec<i32>,
}

/// The encoding of a [`StoredWatermark`].
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct WatermarkRecord {
    #[prost(int64, tag = "1")]
    pub offset: i64,
    #[prost(int32, tag = "2")]
    pub leader_epoch: i32,
}

impl WatermarkRecord {
    pub(super) fn of(stored: StoredWatermark) -> Self {
        Self { offset: stored.offset.0, leader_epoch: stored.epoch.0 }
    }

    pub(super) fn to_watermark(self) -> StoredWatermark {
        StoredWatermark { offset: Offset(self.offset), epoch: LeaderEpoch(self.leader_epoch) }
    }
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
            committed: comparison.committed.map(WatermarkRecord::of),
            lacking: numbers(&comparison.lacking),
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
            committed: self.committed.map(WatermarkRecord::to_watermark),
            lacking: nodes(&self.lacking),
        }
    }

    pub(super) fn to_uncompared(&self) -> BTreeMap<NodeId, LeaderEpoch> {
        self.uncompared.iter().map(|it| (NodeId(it.node_id), LeaderEpoch(it.leader_epoch))).collect()
    }
}
