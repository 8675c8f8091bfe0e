//! A replica whose log has failed or is damaged, or that cannot follow its leader.

use super::Partition;
use crate::runtime::lock;
use chronik_core::driver::reopening::{ConfirmedState, OfflineUntil};
use chronik_core::ids::{LeaderEpoch, Offset};
use chronik_core::partition::follower::{Offline, Phase};
use std::sync::Arc;
use std::sync::atomic::Ordering;

impl Partition {
    pub fn has_failed(&self) -> bool {
        lock(&self.driver).has_failed()
    }

    /// Whether the replica may be offline. Cheaper than [`Self::is_offline`].
    pub fn may_be_offline(&self) -> bool {
        self.may_be_offline.load(Ordering::Acquire)
    }

    /// Whether the replica reports itself as offline to the controller.
    pub fn is_offline(&self) -> bool {
        if !self.may_be_offline() {
            return false;
        }
        let mut driver = lock(&self.driver);
        let is_offline = driver.is_offline();
        self.may_be_offline.store(is_offline, Ordering::Release);
        is_offline
    }

    /// Marks the replica as offline until the given condition holds, although its log was reopened.
    pub fn stay_offline(&self, until: OfflineUntil) {
        let mut driver = lock(&self.driver);
        driver.stay_offline(until);
        self.list_as_offline();
    }

    /// The epoch that must end before this replica can have a role again.
    pub fn awaits_epoch_after(&self) -> Option<LeaderEpoch> {
        lock(&self.driver).awaits_epoch_after()
    }

    /// The epoch of this follower, if its leader lacks records that are committed here.
    pub fn epoch_of_lacking_leader(&self) -> Option<LeaderEpoch> {
        let driver = self.could_not_follow.load(Ordering::Relaxed).then(|| lock(&self.driver))?;
        let follower = driver.follower()?;
        matches!(follower.phase(), Phase::Offline(Offline::CommittedRecordsMissing { .. })).then(|| follower.epoch())
    }

    /// What other replicas rely on this replica to have stored.
    pub fn promised(&self) -> ConfirmedState {
        lock(&self.driver).promised()
    }

    /// The log has failed because of corrupt data, and would fail again.
    pub fn is_damaged(&self) -> bool {
        self.damaged.load(Ordering::Acquire)
    }

    pub fn set_damaged(&self) {
        self.damaged.store(true, Ordering::Release);
    }

    /// A client's read has found corrupt data; see [`chronik_core::driver::PartitionDriver::found_damaged`].
    pub fn found_damaged(self: &Arc<Self>, offset: Offset) {
        self.change(|driver, now| driver.found_damaged(offset, now));
        if self.has_failed() {
            // The log may have failed before this call: a plug-in that returns corrupt data fails in all its
            // operations.
            self.set_damaged();
        }
    }
}
