//! Enters a replica in the lists and totals of its node.

use super::{Partition, Waiter};
use chronik_core::driver::PartitionDriver;
use chronik_core::ids::Offset;
use chronik_core::partition::watermark::StoredWatermark;
use chronik_core::time::Monotonic;
use chronik_core::time::Timestamp;
use chronik_runtime::lock;
use std::sync::TryLockError;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::Poll;
use std::time::Duration;

#[derive(Default)]
pub(super) struct Listed {
    as_changed: AtomicBool,
    as_unsettled: AtomicBool,
    as_waiting: AtomicBool,
    for_watermark: AtomicBool,
    /// [`PartitionDriver::waits_since`] in microseconds, or zero. An engine that hangs may hold the lock of the driver.
    waits_since_us: AtomicU64,
    /// See [`chronik_core::outlier::release`].
    is_released: AtomicBool,
    /// One timer repeats the failed reads for all followers.
    pub retries_reads: AtomicBool,
    /// Its part of the node's producers. Changed under the driver's lock.
    producers: AtomicUsize,
}

impl Partition {
    /// Called under the driver's lock after each change. A busy replica takes a list's lock once for each round of that list.
    pub(super) fn update_lists(&self, driver: &PartitionDriver<Waiter>) {
        self.wake_maintenance();
        if !self.listed.as_unsettled.load(Ordering::Relaxed) && !driver.is_settled() {
            self.context.totals.unsettled.add_once(self.id, &self.listed.as_unsettled);
        }
        let since_us = driver.waits_since().map_or(0, |since| since.0.as_micros() as u64);
        if self.listed.waits_since_us.load(Ordering::Relaxed) != since_us {
            self.listed.waits_since_us.store(since_us, Ordering::SeqCst);
            self.context.totals.waiting.add_once(self.id, &self.listed.as_waiting);
        }
        self.count_producers(driver);
    }

    /// Since when the replica waits for its log. It is listed again while it does.
    pub(crate) fn check_wait(&self) -> Option<Monotonic> {
        self.listed.as_waiting.store(false, Ordering::SeqCst);
        let since_us = Some(self.listed.waits_since_us.load(Ordering::SeqCst)).filter(|us| *us > 0)?;
        self.context.totals.waiting.add_once(self.id, &self.listed.as_waiting);
        Some(Monotonic(Duration::from_micros(since_us)))
    }

    /// Whether another replica may lead, although the metadata names this one.
    pub fn is_released(&self) -> bool {
        self.listed.is_released.load(Ordering::Relaxed)
    }

    pub fn set_released(&self, is_released: bool) {
        self.listed.is_released.store(is_released, Ordering::Relaxed);
    }

    fn count_producers(&self, driver: &PartitionDriver<Waiter>) {
        let count = if self.is_closed() { 0 } else { driver.producers().len() };
        if self.listed.producers.load(Ordering::Relaxed) != count {
            self.context.totals.producers.replace(self.listed.producers.swap(count, Ordering::Relaxed), count);
        }
    }

    /// Ends a check of the in-sync set. The replica is listed again, unless it is settled.
    pub fn end_in_sync_check(&self) {
        let mut driver = lock(&self.driver);
        let is_settled = driver.pause_in_sync_checks();
        self.listed.as_unsettled.store(!is_settled, Ordering::Relaxed);
        if !is_settled {
            self.context.totals.unsettled.add(self.id);
        }
    }

    /// The maintenance visits this replica in its next round.
    pub fn wake_maintenance(&self) {
        self.context.totals.changed.add_once(self.id, &self.listed.as_changed);
    }

    /// Later changes cause another visit.
    pub(in crate::partitions) fn begin_maintenance(&self) {
        self.listed.as_changed.store(false, Ordering::SeqCst);
    }

    /// The high watermark may have changed.
    pub(in crate::partitions) fn list_watermark(&self) {
        self.context.totals.watermarks.list(self.id, &self.listed.for_watermark);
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

    pub(super) fn list_as_offline(&self) {
        self.may_be_offline.store(true, Ordering::Release);
        self.context.totals.offline.add(self.id);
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
        self.count_producers(&driver);
    }

    /// The earliest last append of the producers without an open transaction.
    pub(in crate::partitions) fn oldest_producer(&self) -> Option<Timestamp> {
        let driver = lock(&self.driver);
        driver.producers().iter().filter(|(_, it)| it.open.is_none()).map(|(_, it)| it.last_seen).min()
    }

    /// The leader's log start, if this follower has failed to delete the records below it.
    pub(in crate::partitions) fn take_failed_trim(&self) -> Option<Offset> {
        self.has_trim_failed.swap(false, Ordering::SeqCst).then(|| lock(&self.driver).follower()?.wanted_start())?
    }

    pub(in crate::partitions) fn record_failed_trim(&self) {
        self.has_trim_failed.store(true, Ordering::SeqCst);
        self.wake_maintenance();
    }
}
