//! Limits for appends: free space on the device, checked before an append is ordered, and memory for runs that wait to
//! be written.
//!
//! The free space is sampled from time to time, and ordered bytes are subtracted from the sample. Other processes may
//! use the device too, so a write can still find it full. The log then keeps the ordered runs and retries later, and
//! the whole engine refuses appends as full until one such write succeeds.

use crate::disk::Disk;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};

/// Number of ordered bytes after which the free space is sampled again.
const SAMPLE_BYTES: u64 = 64 << 20;

/// Below this free space, it is sampled after every write.
const SCARCE_BYTES: i64 = 256 << 20;

pub struct SpaceBudget {
    unwritten_bytes: AtomicU64,
    unwritten_bytes_max: u64,
    free_bytes_min: u64,
    /// Free space of the device at the last sample, without the reserved space and without the bytes ordered since.
    left_bytes: AtomicI64,
    since_sample_bytes: AtomicU64,
    /// A write found the device full, and no write has succeeded since.
    is_full: AtomicBool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoSpace {
    Device,
    Memory,
}

impl SpaceBudget {
    pub fn new(unwritten_bytes_max: u64, free_bytes_min: u64) -> Self {
        Self {
            unwritten_bytes: AtomicU64::new(0),
            unwritten_bytes_max,
            free_bytes_min,
            left_bytes: AtomicI64::new(0),
            since_sample_bytes: AtomicU64::new(0),
            is_full: AtomicBool::new(false),
        }
    }

    pub fn unwritten_bytes(&self) -> u64 {
        self.unwritten_bytes.load(Ordering::Relaxed)
    }

    /// Reserves space for a frame that is about to be ordered. The metadata may use half of `free_bytes_min`: deletions and
    /// uploads must be recorded there before they free the disk.
    pub fn take(&self, frame_bytes: u64, is_metadata: bool) -> Result<(), NoSpace> {
        if self.is_full.load(Ordering::Relaxed) {
            return Err(NoSpace::Device);
        }
        // A single frame is always accepted, because it may be larger than the limit.
        let more =
            |held: u64| (held == 0 || held + frame_bytes <= self.unwritten_bytes_max).then_some(held + frame_bytes);
        if self.unwritten_bytes.fetch_update(Ordering::Relaxed, Ordering::Relaxed, more).is_err() {
            return Err(NoSpace::Memory);
        }
        let bytes = i64::try_from(frame_bytes).unwrap_or(i64::MAX);
        let reserve = if is_metadata { (self.free_bytes_min / 2).cast_signed() } else { 0 };
        if self.left_bytes.fetch_sub(bytes, Ordering::Relaxed) < bytes - reserve {
            self.left_bytes.fetch_add(bytes, Ordering::Relaxed);
            self.unwritten_bytes.fetch_sub(frame_bytes, Ordering::Relaxed);
            return Err(NoSpace::Device);
        }
        self.since_sample_bytes.fetch_add(frame_bytes, Ordering::Relaxed);
        Ok(())
    }

    /// Releases the memory of a frame that was written or will never be written.
    pub fn give_back(&self, frame_bytes: u64) {
        let held = self.unwritten_bytes.fetch_sub(frame_bytes, Ordering::Relaxed);
        debug_assert!(frame_bytes <= held, "{frame_bytes} bytes are released, but only {held} were reserved");
    }

    pub fn set_full(&self, is_full: bool) {
        self.is_full.store(is_full, Ordering::Relaxed);
    }

    /// Samples the free space if necessary. Called after writes, without locks.
    pub fn sample_if_due(&self, disk: &dyn Disk) {
        let since = self.since_sample_bytes.load(Ordering::Relaxed);
        if since > SAMPLE_BYTES || since > 0 && self.left_bytes.load(Ordering::Relaxed) < SCARCE_BYTES {
            self.sample(disk);
        }
    }

    /// Samples the free space. If the device does not report it, it counts as unlimited, and a full device is detected
    /// by its writes.
    pub fn sample(&self, disk: &dyn Disk) {
        self.since_sample_bytes.store(0, Ordering::Relaxed);
        self.left_bytes.store(self.balance(disk), Ordering::Relaxed);
    }

    /// The free space now, without the reserved space and that of the runs that wait to be written.
    pub fn left(&self, disk: &dyn Disk) -> u64 {
        self.balance(disk).max(0).cast_unsigned()
    }

    /// Like [`Self::left`], but negative if a part of the reserved space is used.
    fn balance(&self, disk: &dyn Disk) -> i64 {
        let free = disk.space().map_or(i64::MAX, |space| i64::try_from(space.free).unwrap_or(i64::MAX));
        free.saturating_sub_unsigned(self.free_bytes_min).saturating_sub_unsigned(self.unwritten_bytes())
    }
}
