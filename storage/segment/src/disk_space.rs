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

/// What the metadata leaves free in any case, unless that is more than half of `free_bytes_min`. It is for the files of a start.
const FLOOR_BYTES_MIN: u64 = 512 << 10;

pub struct SpaceBudget {
    unwritten_bytes: AtomicU64,
    unwritten_bytes_max: u64,
    free_bytes_min: u64,
    /// The most free space that a sample has found.
    most_free_bytes: AtomicU64,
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
            most_free_bytes: AtomicU64::new(0),
            left_bytes: AtomicI64::new(0),
            since_sample_bytes: AtomicU64::new(0),
            is_full: AtomicBool::new(false),
        }
    }

    pub fn unwritten_bytes(&self) -> u64 {
        self.unwritten_bytes.load(Ordering::Relaxed)
    }

    /// How much of `free_bytes_min` the metadata may use: deletions and uploads must be recorded there before they free the disk.
    ///
    /// It leaves half of that space free. If the engine has never had all of it, it leaves half of what there was. A single broker
    /// could otherwise not start, and so could delete nothing.
    fn bytes_for_metadata(&self) -> u64 {
        let floor = (self.most_free_bytes.load(Ordering::Relaxed) / 2).max(FLOOR_BYTES_MIN);
        (self.free_bytes_min / 2).max(self.free_bytes_min.saturating_sub(floor))
    }

    /// Reserves space for a frame that is about to be ordered.
    pub fn take(&self, frame_bytes: u64, is_metadata: bool) -> Result<(), NoSpace> {
        if self.is_full.load(Ordering::Relaxed) {
            return Err(NoSpace::Device);
        }
        // A single frame is always accepted, because it may be larger than the limit.
        let more =
            |held: u64| (held == 0 || held + frame_bytes <= self.unwritten_bytes_max).then_some(held + frame_bytes);
        if self.unwritten_bytes.try_update(Ordering::Relaxed, Ordering::Relaxed, more).is_err() {
            return Err(NoSpace::Memory);
        }
        let bytes = i64::try_from(frame_bytes).unwrap_or(i64::MAX);
        let reserve = if is_metadata { self.bytes_for_metadata().cast_signed() } else { 0 };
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
        self.record_sample(free_bytes(disk));
    }

    fn record_sample(&self, free: i64) {
        self.most_free_bytes.fetch_max(free.cast_unsigned(), Ordering::Relaxed);
        self.left_bytes.store(self.balance(free), Ordering::Relaxed);
    }

    /// The free space now, without the reserved space and that of the runs that wait to be written.
    pub fn left(&self, disk: &dyn Disk) -> u64 {
        self.balance(free_bytes(disk)).max(0).cast_unsigned()
    }

    /// Like [`Self::left`], from the last sample.
    pub fn estimate_left(&self) -> u64 {
        self.left_bytes.load(Ordering::Relaxed).max(0).cast_unsigned()
    }

    /// Like [`Self::left`], but negative if a part of the reserved space is used.
    fn balance(&self, free: i64) -> i64 {
        free.saturating_sub_unsigned(self.free_bytes_min).saturating_sub_unsigned(self.unwritten_bytes())
    }
}

fn free_bytes(disk: &dyn Disk) -> i64 {
    disk.space().map_or(i64::MAX, |space| i64::try_from(space.free).unwrap_or(i64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_metadata_may_use_half_of_the_reserve_or_of_what_there_was() {
        // The samples, and what the metadata may then take, in KiB.
        let table: [(&[i64], u64); 7] = [
            (&[16_384], 8192),
            (&[100_000, 9000], 808),
            (&[8192], 4096),
            (&[1024], 512),
            (&[600], 88),
            (&[512], 0),
            (&[1024, 100_000, 8192], 0),
        ];
        for (samples, usable) in table {
            let budget = SpaceBudget::new(u64::MAX, 16 << 20);
            samples.iter().for_each(|free| budget.record_sample(free << 10));
            assert_eq!(budget.take(1, false), Err(NoSpace::Device), "{samples:?}");
            assert_eq!(budget.take(usable << 10, true), Ok(()), "{samples:?}");
            assert_eq!(budget.take(1, true), Err(NoSpace::Device), "{samples:?}");
        }
    }
}
