//! What is known to be wrong with the log of a replica. It has only atomic values, so it is read without the driver's lock.

use crate::partitions::damage::DamageList;
use crate::partitions::totals::Totals;
use chronik_core::driver::ReplicaStatus;
use chronik_core::ids::{LogId, Offset};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

pub struct ReplicaHealth {
    id: LogId,
    totals: Arc<Totals>,
    /// A read has found corrupt data.
    damaged: AtomicBool,
    /// The log has missed tombstones that its leader has removed.
    stale: AtomicBool,
    /// Clients get no records below this offset, because the first segments are missing.
    missing_below: AtomicI64,
}

impl ReplicaHealth {
    pub(super) fn new(id: LogId, totals: Arc<Totals>) -> Self {
        Self { id, totals, damaged: false.into(), stale: false.into(), missing_below: 0.into() }
    }

    pub(super) fn set_stale(&self) {
        self.stale.store(true, Ordering::Release);
    }

    pub(super) fn set_missing_below(&self, offset: Offset) {
        self.missing_below.store(offset.0, Ordering::Relaxed);
    }

    /// The log has failed because of corrupt data, and would fail again.
    pub fn is_damaged(&self) -> bool {
        self.damaged.load(Ordering::Acquire)
    }

    /// See [`chronik_core::partition::follower::Offline::Stale`].
    pub(crate) fn is_stale(&self) -> bool {
        self.stale.load(Ordering::Acquire)
    }

    /// The replica has failed, and opening its log again would not help.
    pub fn needs_refill(&self) -> bool {
        self.is_damaged() || self.is_stale()
    }

    pub fn set_damaged(&self) {
        self.damaged.store(true, Ordering::Release);
    }

    /// The damaged replicas of this node.
    pub fn damage_list(&self) -> &DamageList {
        &self.totals.damage
    }

    /// A read has failed. A check shows whether the records are damaged.
    pub fn report_unreadable(&self, offset: Offset) {
        self.totals.damage.report(self.id, offset, false);
    }

    /// The status for clients: the log starts after the missing segments.
    pub(super) fn without_missing(&self, stored: ReplicaStatus) -> ReplicaStatus {
        let below = Offset(self.missing_below.load(Ordering::Relaxed)).min(stored.high_watermark);
        ReplicaStatus {
            log_start: stored.log_start.max(below),
            last_stable_offset: stored.last_stable_offset.max(below),
            ..stored
        }
    }
}
