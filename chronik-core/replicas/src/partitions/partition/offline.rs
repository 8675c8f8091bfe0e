//! A replica whose log has failed or is damaged, or that cannot follow its leader.

use super::Partition;
use crate::partitions::damage::repairable;
use chronik_core::driver::reopening::{ConfirmedState, OfflineUntil};
use chronik_core::ids::{LeaderEpoch, Offset};
use chronik_core::metadata::Image;
use chronik_core::metadata::log_comparison::LogEnd;
use chronik_core::names::{is_internal, is_registry};
use chronik_core::partition::follower::{Offline, Phase};
use chronik_core::partition::transactions::AbortedTransactions;
use chronik_core::problems::findings::DivergedReplica;
use chronik_core::repair::joined;
use chronik_core::time::Timestamp;
use chronik_runtime::lock;
use std::sync::Arc;
use std::sync::atomic::Ordering;

impl Partition {
    pub fn has_failed(&self) -> bool {
        lock(&self.driver).has_failed()
    }

    /// Whether the replica reports itself as offline to the controller.
    pub fn is_offline(&self) -> bool {
        if !self.listed.may_be_offline() {
            return false;
        }
        let mut driver = lock(&self.driver);
        let is_offline = driver.is_offline();
        self.listed.may_be_offline.store(is_offline, Ordering::Release);
        is_offline
    }

    /// Marks the replica as offline until the given condition holds, although its log was reopened.
    pub fn stay_offline(&self, until: OfflineUntil) {
        let mut driver = lock(&self.driver);
        driver.stay_offline(until);
        self.listed.list_as_offline();
    }

    /// The epoch that must end before this replica can have a role again.
    pub fn awaits_epoch_after(&self) -> Option<LeaderEpoch> {
        lock(&self.driver).awaits_epoch_after()
    }

    /// The committed records that the leader lacks, unless this follower is elected because of them.
    pub fn diverged(&self, image: &Image) -> Option<DivergedReplica> {
        let epoch = self.epoch_of_lacking_leader()?;
        let (_, Phase::Offline(Offline::CommittedRecordsMissing { from, high_watermark })) = self.phase()? else {
            return None;
        };
        let state = image.partition(self.id.topic, self.id.partition)?;
        if state.leader_epoch != epoch || state.depends_on(self.context.node) {
            return None;
        }
        let awaited = state.comparison.awaited.first().copied();
        let does_awaited_run = awaited.and_then(|node| image.broker(node)).is_some_and(|broker| !broker.fenced);
        let offsets = from..high_watermark;
        Some(DivergedReplica { log: self.id, topic: self.topic.clone(), offsets, awaited, does_awaited_run })
    }

    /// The epoch of this follower, if its leader lacks records that are committed here.
    pub fn epoch_of_lacking_leader(&self) -> Option<LeaderEpoch> {
        let driver = self.could_not_follow.load(Ordering::Relaxed).then(|| lock(&self.driver))?;
        let follower = driver.follower()?;
        matches!(follower.phase(), Phase::Offline(Offline::CommittedRecordsMissing { .. })).then(|| follower.epoch())
    }

    /// Where the log ends in an epoch without a leader. `None` while the log may still change, or if it has failed.
    pub fn idle_log_end(&self, epoch: LeaderEpoch) -> Option<LogEnd> {
        let driver = lock(&self.driver);
        let follower = driver.follower().filter(|it| it.epoch() == epoch && it.phase() == Phase::Detached)?;
        Some(LogEnd { last_epoch: follower.epochs().latest(), offset: follower.log_end() })
    }

    /// What other replicas rely on this replica to have stored.
    pub fn promised(&self) -> ConfirmedState {
        lock(&self.driver).promised()
    }

    /// A read has found corrupt data. It is repaired in the background.
    pub fn found_damaged(self: &Arc<Self>, offset: Offset) {
        self.context.totals.damage.report(self.id, offset, true);
        if !self.context.totals.damage.is_served() || self.has_failed() {
            self.fail_as_damaged(offset);
        }
    }

    /// Reports the segments that were missing when the log was opened. An only copy that lacks its first ones begins after them
    /// for clients, so that new consumers get the other records.
    pub(in crate::partitions) fn record_missing_segments(&self, is_only_copy: bool) {
        let missing = joined(repairable(&*self.log).map(|log| log.missing()).unwrap_or_default());
        missing.iter().for_each(|range| self.health.report_unreadable(range.start));
        // A coordinator would serve a part of its state, and the store may have the records.
        let is_skipped = is_only_copy
            && !is_internal(&self.topic)
            && !is_registry(&self.topic, self.id.topic)
            && self.tier.pointer().is_none_or(|tier| !tier.has_records());
        let first = missing.first().filter(|first| is_skipped && first.start <= self.whole_status().log_start);
        self.health.set_missing_below(first.map_or(Offset::ZERO, |first| first.end));
    }

    pub(in crate::partitions) fn clock_behind_until(&self) -> Timestamp {
        *lock(&self.context.totals.clock_behind_until)
    }

    /// `None` while the log is being truncated.
    pub fn all_aborted(&self) -> Option<AbortedTransactions> {
        Some(lock(&self.driver).settled_producers()?.transactions().aborted.clone())
    }

    /// Lets the log be filled again; see [`chronik_core::driver::PartitionDriver::found_damaged`].
    pub fn fail_as_damaged(self: &Arc<Self>, offset: Offset) {
        self.change(|driver, now| driver.found_damaged(offset, now));
        if self.has_failed() {
            // The log may have failed before this call: a plug-in that returns corrupt data fails in all its
            // operations.
            self.health.set_damaged();
        }
    }
}
