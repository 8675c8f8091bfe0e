//! Resets a log that does not continue the remote tier, before its replica leads ([`crate::metadata::remote::Floor`]).
//!
//! Until then the replica stays in its previous epoch and follows no leader, so clients and other replicas retry.

use super::{Part, PartitionDriver, Role, RoleChange};
use crate::ids::LeaderEpoch;
use crate::partition::follower::Phase;
use crate::partition::recovery::Recovered;
use crate::time::Now;
use bytes::Bytes;

/// Returns the role to start now, and the role that waits for a repair.
pub(super) fn defer(wanted: RoleChange, recovered: &Recovered, epoch: LeaderEpoch) -> (RoleChange, Option<RoleChange>) {
    match &wanted.part {
        Part::Lead { floor, .. } if !floor.is_continued_by(recovered) => (
            RoleChange {
                epoch,
                part: Part::Follow { leader: None, unclean_epoch: None, uncompared_epoch: None },
                ..wanted
            },
            Some(wanted),
        ),
        _ => (wanted, None),
    }
}

impl<K> PartitionDriver<K> {
    /// The epoch in which this replica leads after [`PartitionDriver::repair`].
    pub fn awaits_repair(&self) -> Option<LeaderEpoch> {
        let is_idle = self.follower()?.phase() == Phase::Detached;
        self.next.as_ref().filter(|_| is_idle).map(|next| next.epoch)
    }

    /// Empties the log, so that it begins at the floor. `producers` is [`crate::remote::object::Footer::producers`].
    pub fn repair(&mut self, epoch: LeaderEpoch, producers: Bytes, now: Now) {
        if self.awaits_repair() == Some(epoch)
            && let (Role::Follower(follower, _), Some(RoleChange { part: Part::Lead { floor, .. }, .. })) =
                (&mut self.role, &self.next)
        {
            follower.reset(floor.offset, producers);
            self.run(now);
        }
    }
}
