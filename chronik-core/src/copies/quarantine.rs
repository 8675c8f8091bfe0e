//! Decides about *quarantined logs*. One is deleted only if it is redundant, if its topic is erased, or by an operator.
//!
//! A stale log ([`crate::compaction`]) is intact, and counts as a stale copy while its replica is filled again. A disk
//! has only one log of a replica, so it is quarantined meanwhile. It is put back if the partition loses its leader.

use super::Copy;
use super::redundancy::{Basis, END};
use crate::ids::{LeaderEpoch, LogId, NodeId, Offset};
use crate::metadata::Image;

/// The value of a log that was quarantined as stale: its end at that time, in eight bytes of network order.
pub const STALE_KEY: &str = "stale";

/// The folder of one quarantined log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuarantinedLog {
    /// It has the offsets of the batches that can be found. Without any, it is not readable.
    pub copy: Copy,
    pub bytes: u64,
    /// Other bytes follow those batches.
    pub has_unknown_end: bool,
    /// The metadata has had its topic. So it is not an older copy that merely lacks the topic.
    pub is_topic_known: bool,
    /// It was quarantined as stale, and ends where it did then.
    pub is_stale_copy: bool,
}

impl QuarantinedLog {
    /// The copy that a redundancy check compares. An unknown end needs the rest of the replica.
    pub fn to_test(&self) -> Copy {
        Copy { is_readable: true, end: if self.has_unknown_end { END } else { self.copy.end }, ..self.copy.clone() }
    }
}

/// What only the node knows.
#[derive(Clone, Copy, Debug, Default)]
pub struct Local {
    /// It has an open replica of the partition.
    pub works: bool,
    /// The disk of the quarantined log is full, or the replica waits for a disk with space.
    pub lacks_space: bool,
    /// The epoch in which an only copy has continued after its disk was given up.
    pub lossy_epoch: Option<LeaderEpoch>,
    /// The last epoch and the end of the open replica.
    pub serving_end: Option<(Option<LeaderEpoch>, Offset)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// No redundancy check is possible now.
    Wait,
    /// No redundancy check will be possible. An operator decides.
    Report,
    /// The partition has no leader, and this node no replica. The operator must know of them before a loss is accepted.
    ReportLastCopy,
    /// The partition has no leader, and this quarantined stale log reaches further than the log that has replaced it.
    PutBack,
    /// The topic was erased.
    Erase,
    /// Delete the quarantined log if this node, or else the serving log, has its records.
    Verify(Option<NodeId>, Basis),
}

pub fn next_step(quarantined: &QuarantinedLog, (node, log): (NodeId, LogId), image: &Image, local: Local) -> Step {
    if !quarantined.copy.is_own {
        return Step::Report;
    }
    let Some(topic) = image.existing_or_soft_deleted(log.topic) else {
        return if quarantined.is_topic_known { Step::Erase } else { Step::Report };
    };
    let Some(state) = topic.partition(log.partition) else { return Step::Report };
    let is_better =
        local.serving_end.is_some_and(|serving| serving < (quarantined.copy.last_epoch, quarantined.copy.end));
    let peer = match state.leader {
        _ if image.soft_deleted_topic(log.topic).is_some() => return Step::Wait,
        _ if local.works && state.isr.contains(&node) => None,
        // Otherwise they stay until the replica has their records, because the others may still be lost.
        Some(leader) if leader != node && (local.lacks_space || !state.replicas.contains(&node)) => Some(leader),
        None if !state.replicas.contains(&node) => return Step::ReportLastCopy,
        None if quarantined.is_stale_copy && is_better && !state.depends_on(node) => return Step::PutBack,
        _ => return Step::Wait,
    };
    let basis = Basis {
        leader_epoch: state.leader_epoch,
        lossy_epoch: state.unclean_epoch.max(state.uncompared.get(&node).copied()).max(local.lossy_epoch),
        // Nothing shows whether an only copy has lost its end.
        is_complete: !state.is_only_copy(node),
        compacts: topic.config.cleanup_policy.compact,
    };
    Step::Verify(peer, basis)
}
