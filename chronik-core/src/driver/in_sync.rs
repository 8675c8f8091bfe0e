//! The driver's part in changes of the in-sync set.

use super::{PartitionDriver, Role};
use crate::ids::NodeId;
use crate::partition::follower::{Offline, Phase};
use crate::partition::replicas::InSyncRequest;
use crate::time::Now;
use std::collections::BTreeSet;

impl<K> PartitionDriver<K> {
    /// Returns a request to the controller if the in-sync set should change. From then on, the high watermark waits for
    /// both sets. `hindered`: followers that cannot replicate at present. `may_join`: whether the controller would accept one.
    pub fn next_in_sync_request(
        &mut self,
        now: Now,
        blocked: &BTreeSet<NodeId>,
        may_join: impl Fn(NodeId) -> bool,
    ) -> Option<InSyncRequest> {
        let Role::Leader(leader) = &mut self.role else { return None };
        let wanted = leader.wanted_in_sync(now.monotonic, blocked, may_join)?;
        let request = leader.ask(wanted, blocked);
        // Followers in the requested set are no longer throttled.
        self.run(now);
        Some(request)
    }

    /// Returns a request for the unchanged in-sync set, if its members have synced all committed records. Until the request is
    /// decided, only synced records are committed. It completes a change of the durability to `fsync`.
    pub fn next_synced_request(&mut self) -> Option<InSyncRequest> {
        let Role::Leader(leader) = &mut self.role else { return None };
        leader.ask_as_synced()
    }

    /// The controller has finally refused the request.
    pub fn in_sync_request_refused(&mut self, request: &InSyncRequest, now: Now) {
        if let Role::Leader(leader) = &mut self.role
            && leader.epoch() == request.leader_epoch
        {
            leader.in_sync_request_refused(request);
        }
        self.run(now);
    }

    /// Whether the replica has no request for the controller before its next change.
    pub fn is_settled(&self) -> bool {
        match &self.role {
            Role::Leader(leader) => leader.has_failed() || leader.replicas().is_settled(leader.log_end()),
            Role::Follower(follower, _) => {
                !matches!(follower.phase(), Phase::Offline(Offline::CommittedRecordsMissing { .. }))
            }
        }
    }

    /// Returns [`PartitionDriver::is_settled`]. While that holds, the host need not call [`PartitionDriver::next_in_sync_request`].
    pub fn pause_in_sync_checks(&mut self) -> bool {
        let is_settled = self.is_settled();
        if let (Role::Leader(leader), true) = (&mut self.role, is_settled) {
            leader.pause_checks();
        }
        is_settled
    }
}
