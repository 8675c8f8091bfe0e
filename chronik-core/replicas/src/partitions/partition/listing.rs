//! Enters a replica in the lists and totals of its node.

use super::{Partition, Waiter};
use crate::partitions::totals::Totals;
use chronik_core::driver::PartitionDriver;
use chronik_core::ids::LogId;
use chronik_core::ids::Offset;
use chronik_core::partition::watermark::StoredWatermark;
use chronik_core::time::Monotonic;
use chronik_core::time::Timestamp;
use chronik_runtime::lock;
use std::sync::Arc;
use std::sync::TryLockError;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::Poll;
use std::time::Duration;

/// In which lists of its node a replica is. It has only atomic values, so it is read without the driver's lock.
pub struct Listed {
    id: LogId,
    totals: Arc<Totals>,
    /// The log has failed, or the replica was still offline after its log was reopened.
    pub(super) may_be_offline: AtomicBool,
    /// The log has refused records because there is no free space.
    has_refused: AtomicBool,
    /// The follower has not deleted what its leader has deleted.
    has_trim_failed: AtomicBool,
    as_changed: AtomicBool,
    as_unsettled: AtomicBool,
    as_waiting: AtomicBool,
    for_watermark: AtomicBool,
    /// [`PartitionDriver::waits_since`] in microseconds, or zero. An engine that hangs may hold the lock of the driver.
    waits_since_us: AtomicU64,
    /// The longest waits for a write and for a sync that have ended since the last look, in microseconds.
    ended_waits_us: [AtomicU64; 2],
    /// See [`chronik_core::outlier::release`].
    is_released: AtomicBool,
    /// One timer repeats the failed reads for all followers.
    pub(super) retries_reads: AtomicBool,
    /// Its part of the node's producers. Changed under the driver's lock.
    producers: AtomicUsize,
}

impl Listed {
    pub(super) fn new(id: LogId, totals: Arc<Totals>) -> Self {
        let (may_be_offline, has_refused, has_trim_failed, is_released, retries_reads) = Default::default();
        let (as_changed, as_unsettled, as_waiting, for_watermark, waits_since_us, producers) = Default::default();
        Self {
            id,
            totals,
            may_be_offline,
            has_refused,
            has_trim_failed,
            as_changed,
            as_unsettled,
            as_waiting,
            for_watermark,
            waits_since_us,
            ended_waits_us: Default::default(),
            is_released,
            retries_reads,
            producers,
        }
    }

    pub(super) fn list_as_refusing(&self) {
        self.totals.refusing.add_once(self.id, &self.has_refused);
    }

    /// Called under the driver's lock after each change. A busy replica takes a list's lock once for each round of that list.
    pub(super) fn update(&self, driver: &mut PartitionDriver<Waiter>, closed: &AtomicBool) {
        self.wake_maintenance();
        if !self.as_unsettled.load(Ordering::Relaxed) && !driver.is_settled() {
            self.totals.unsettled.add_once(self.id, &self.as_unsettled);
        }
        for (longest_us, ended) in self.ended_waits_us.iter().zip(driver.take_ended_waits()) {
            if !ended.is_zero() {
                longest_us.fetch_max(ended.as_micros() as u64, Ordering::Relaxed);
            }
        }
        let since_us = driver.waits_since().map_or(0, |since| since.0.as_micros() as u64);
        if self.waits_since_us.load(Ordering::Relaxed) != since_us {
            self.waits_since_us.store(since_us, Ordering::SeqCst);
            self.totals.waiting.add_once(self.id, &self.as_waiting);
        }
        self.count_producers(driver, closed);
    }

    /// Since when the replica waits for its log. It is listed again while it does.
    pub(crate) fn check_wait(&self) -> Option<Monotonic> {
        self.as_waiting.store(false, Ordering::SeqCst);
        let since_us = Some(self.waits_since_us.load(Ordering::SeqCst)).filter(|us| *us > 0)?;
        self.totals.waiting.add_once(self.id, &self.as_waiting);
        Some(Monotonic(Duration::from_micros(since_us)))
    }

    /// See [`PartitionDriver::take_ended_waits`].
    pub(crate) fn take_ended_waits(&self) -> [Duration; 2] {
        self.ended_waits_us.each_ref().map(|us| Duration::from_micros(us.swap(0, Ordering::Relaxed)))
    }

    /// Whether another replica may lead, although the metadata names this one.
    pub fn is_released(&self) -> bool {
        self.is_released.load(Ordering::Relaxed)
    }

    pub fn set_released(&self, is_released: bool) {
        self.is_released.store(is_released, Ordering::Relaxed);
    }

    fn count_producers(&self, driver: &PartitionDriver<Waiter>, closed: &AtomicBool) {
        let count = if closed.load(Ordering::Acquire) { 0 } else { driver.producers().len() };
        if self.producers.load(Ordering::Relaxed) != count {
            self.totals.producers.replace(self.producers.swap(count, Ordering::Relaxed), count);
        }
    }

    /// The maintenance visits this replica in its next round.
    pub fn wake_maintenance(&self) {
        self.totals.changed.add_once(self.id, &self.as_changed);
    }

    /// Later changes cause another visit.
    pub(in crate::partitions) fn begin_maintenance(&self) {
        self.as_changed.store(false, Ordering::SeqCst);
    }

    /// The high watermark may have changed.
    pub(in crate::partitions) fn list_watermark(&self) {
        self.totals.watermarks.list(self.id, &self.for_watermark);
    }

    pub(super) fn list_as_offline(&self) {
        self.may_be_offline.store(true, Ordering::Release);
        self.totals.offline.add(self.id);
    }

    /// Whether the replica may be offline. Cheaper than [`Partition::is_offline`].
    pub(crate) fn may_be_offline(&self) -> bool {
        self.may_be_offline.load(Ordering::Acquire)
    }

    pub(in crate::partitions) fn record_failed_trim(&self) {
        self.has_trim_failed.store(true, Ordering::SeqCst);
        self.wake_maintenance();
    }

    /// Whether the log has refused records for lack of space since the last call.
    pub fn take_refusal(&self) -> bool {
        self.has_refused.swap(false, Ordering::Relaxed)
    }
}

impl Partition {
    /// Ends a check of the in-sync set. The replica is listed again, unless it is settled.
    pub fn end_in_sync_check(&self) {
        let mut driver = lock(&self.driver);
        let is_settled = driver.pause_in_sync_checks();
        self.listed.as_unsettled.store(!is_settled, Ordering::Relaxed);
        if !is_settled {
            self.context.totals.unsettled.add(self.id);
        }
    }

    /// The high watermark to store. A later change lists the replica again. Pending while the driver is locked, since an
    /// engine that hangs may hold that lock.
    pub(in crate::partitions) fn take_watermark(&self) -> Poll<Option<StoredWatermark>> {
        let driver = match self.driver.try_lock() {
            Ok(driver) => driver,
            Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
            Err(TryLockError::WouldBlock) => return Poll::Pending,
        };
        self.listed.for_watermark.store(false, Ordering::SeqCst);
        let epochs = match driver.leader() {
            Some(leader) => Some(leader.epochs()),
            None => driver.follower().map(|follower| follower.epochs()),
        };
        Poll::Ready(epochs.and_then(|epochs| StoredWatermark::of(driver.status().high_watermark, epochs)))
    }

    pub fn expire_producers(&self, horizon: Timestamp, count_max: usize) {
        self.remove_producers(|driver| driver.expire_producers(horizon, count_max));
    }

    /// See [`chronik_core::partition::producers::Producers::evict`].
    pub(in crate::partitions) fn evict_producers(&self, horizon: Timestamp) {
        self.remove_producers(|driver| driver.evict_producers(horizon));
    }

    fn remove_producers(&self, remove: impl FnOnce(&mut PartitionDriver<Waiter>)) {
        let mut driver = lock(&self.driver);
        let before = driver.producers().len();
        remove(&mut driver);
        // Without a new checkpoint, they would return at the next start.
        self.add_uncheckpointed((before - driver.producers().len()) as u64);
        self.listed.count_producers(&driver, &self.closed);
    }

    /// The earliest last append of the producers without an open transaction.
    pub(in crate::partitions) fn oldest_producer(&self) -> Option<Timestamp> {
        let driver = lock(&self.driver);
        driver.producers().iter().filter(|(_, it)| it.open.is_none()).map(|(_, it)| it.last_seen).min()
    }

    /// The leader's log start, if this follower has failed to delete the records below it.
    pub(in crate::partitions) fn take_failed_trim(&self) -> Option<Offset> {
        self.listed
            .has_trim_failed
            .swap(false, Ordering::SeqCst)
            .then(|| lock(&self.driver).follower()?.wanted_start())?
    }
}
