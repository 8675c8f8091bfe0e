//! The steps of a compaction that removes tombstones or transaction markers. [`crate::compaction`] has the rules.

use super::{HostEffect, PartitionDriver, Role};
use crate::ids::Offset;
use crate::partition::removal::Removal;
use crate::replication::{Attached, Message};
use crate::time::Monotonic;

impl<K> PartitionDriver<K> {
    /// See [`crate::partition::replicas::Replicas::tombstones_needed_from`].
    pub fn tombstones_needed_from(&self, now: Monotonic) -> Option<Offset> {
        self.leader()?.replicas().tombstones_needed_from(now)
    }

    /// Records the removal. The host then saves a checkpoint, replaces the segments, and calls
    /// [`Self::end_tombstone_removal`].
    pub fn begin_tombstone_removal(&mut self, removal: &Removal) {
        self.removing_tombstones_end = removal.end;
        match &mut self.role {
            Role::Follower(follower, _) => follower.remove_tombstones(removal),
            Role::Leader(leader) => {
                let epoch = leader.epoch();
                for to in leader.remove_tombstones(removal) {
                    self.forget_read(to);
                    self.outward.push(HostEffect::Send { to, message: Message::Attached(Attached::NotYet { epoch }) });
                }
            }
        }
    }

    /// The segments were replaced, or the compaction has failed.
    pub fn end_tombstone_removal(&mut self) {
        self.removing_tombstones_end = Offset::ZERO;
    }
}
