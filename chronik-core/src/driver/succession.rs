//! Lets a new leader take the last records of the former one, if these travel through the object store.
//!
//! The former leader has acknowledged them to producers with acks=1. Its first message of a later epoch takes the waiting records
//! over the link, and the channel delivers that message after all records. Until it arrives, the new leader remains a follower, as
//! if its metadata were late. Clients and other replicas retry.

use super::{HostEffect, Part, PartitionDriver, Role, RoleChange};
use crate::ids::{LeaderEpoch, NodeId, Offset};
use crate::partition::follower::Phase;
use crate::replication::{Message, Progress};
use crate::time::{Monotonic, Now};
use std::time::Duration;

/// How long a new leader waits. That covers a read of a store that is not slow, and metadata that reaches the former leader later.
const WAIT_MAX: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Succession {
    /// The last epoch whose leader has ended its stream.
    ended: Option<LeaderEpoch>,
    /// The next role waits until then.
    pub until: Option<Monotonic>,
}

impl<K> PartitionDriver<K> {
    /// Like [`PartitionDriver::become_role`], but a planned leader first waits for the end of a stream through the store.
    pub fn become_role_after_stream(&mut self, next: RoleChange, now: Now, is_via_store: impl FnOnce(NodeId) -> bool) {
        if let Part::Lead { membership, .. } = &next.part
            && next.epoch > self.status().epoch
            && let Some(former) = self.streaming_leader()
            // A leader that has failed or stops is out of sync now. One that was moved is no replica any more.
            && (membership.in_sync.contains(&former) || !membership.replicas.contains(&former))
            && is_via_store(former)
        {
            self.succession.until.get_or_insert(now.monotonic + WAIT_MAX);
            self.next = Some(next);
        } else {
            self.become_role(next, now);
        }
    }

    /// The leader from which this follower may still get records.
    fn streaming_leader(&self) -> Option<NodeId> {
        let Role::Follower(follower, leader) = &self.role else { return None };
        leader.filter(|_| follower.phase() == Phase::Streaming && self.succession.ended != Some(follower.epoch()))
    }

    /// Records a message which shows that this follower's leader is in a later epoch.
    pub(super) fn record_end_of_stream(&mut self, from: NodeId, message: &Message) {
        let Role::Follower(follower, Some(leader)) = &self.role else { return };
        let epoch = match message {
            Message::Attach(attach) => attach.epoch,
            Message::Progress(progress) => progress.epoch,
            _ => return,
        };
        if *leader == from && epoch > follower.epoch() {
            self.succession.ended = Some(follower.epoch());
        }
    }

    /// Starts the role that waits, if no further records will arrive or the time is over.
    pub(super) fn succeed_if_due(&mut self, now: Now) {
        if self.succession.until.is_some_and(|until| until <= now.monotonic || self.streaming_leader().is_none()) {
            self.succession.until = None;
            if let Some(next) = self.next.take() {
                self.become_role(next, now);
            }
        }
    }

    /// Ends the streams through the store of a leader that will not attach to its successor. Earlier releases ignore this report.
    pub(super) fn end_streams_via_store(&mut self) {
        let Role::Leader(leader) = &self.role else { return };
        let epoch = LeaderEpoch(leader.epoch().0.saturating_add(1));
        let [log_start, written_end, durable_end] = [Offset::ZERO; 3];
        let progress = Progress { epoch, log_start, written_end, durable_end, credit_bytes: 0 };
        for to in leader.replicas().streams_via_store() {
            self.outward.push(HostEffect::Send { to, message: Message::Progress(progress) });
        }
    }
}
