//! The invariants of a driver, checked in debug builds. They hold whatever the log reports, peers send or the metadata says.

use super::{PartitionDriver, ReplicaStatus, Role, RoleChange};
use crate::batch::Header;
use crate::ids::Offset;
use crate::partition::follower::Phase;

impl<K> PartitionDriver<K> {
    /// Holds when all effects of the role are carried out.
    pub(super) fn assert_invariants(&self) {
        if !cfg!(debug_assertions) {
            return;
        }
        let ReplicaStatus { epoch, log_start, high_watermark, last_stable_offset: stable, .. } = self.status();
        debug_assert!(
            (log_start..=high_watermark).contains(&stable),
            "last stable offset {stable} is not between the start {log_start} and the high watermark {high_watermark}"
        );
        let next = self.next.as_ref().map(|next| next.epoch);
        match &self.role {
            Role::Leader(leader) => {
                debug_assert_eq!(leader.has_failed(), self.failed, "only one of the leader and its driver has failed");
                debug_assert_eq!(next, None, "a role waits while this node leads in epoch {epoch}");
            }
            Role::Follower(follower, leader) => {
                let phase = follower.phase();
                let is_offline = matches!(phase, Phase::Offline(_));
                debug_assert!(is_offline || !self.failed, "the follower of a failed log is in the phase {phase:?}");
                debug_assert!(self.reads.is_empty() && self.sending.is_empty(), "a follower reads for other replicas");
                if matches!(phase, Phase::Attaching | Phase::Waiting { .. } | Phase::Streaming) {
                    let has_session = leader.is_some_and(|leader| self.sessions.contains(&leader));
                    debug_assert!(
                        has_session,
                        "the follower is in the phase {phase:?} without a session with {leader:?}"
                    );
                }
                // A first role waits in epoch -1, and the metadata may name any epoch.
                debug_assert!(
                    next.is_none_or(|next| next > epoch || next.0 < 0),
                    "the role of epoch {next:?} waits in epoch {epoch}"
                );
            }
        }
    }

    /// The next role starts from a state that matches the log.
    pub(super) fn assert_may_become(&self, next: &RoleChange) {
        let Some(phase) = self.follower().map(|follower| follower.phase()) else { return };
        let is_changing = matches!(phase, Phase::Cutting | Phase::Installing);
        debug_assert!(!is_changing, "the role of epoch {} begins in the phase {phase:?}", next.epoch);
    }

    /// A follower may append this batch of its leader at `at`.
    pub(super) fn assert_continues(&self, at: Offset, header: &Header) {
        let (base, epoch) = (header.base_offset, header.leader_epoch);
        debug_assert!(
            (base..header.next_offset()).contains(&at),
            "the batch with offsets {base} to {} is appended at {at}",
            header.next_offset()
        );
        debug_assert!(epoch <= self.status().epoch, "a batch of epoch {epoch} is appended in {}", self.status().epoch);
    }
}
