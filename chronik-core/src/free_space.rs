//! Whether a broker has free space for records.
//!
//! Only the storage engine knows when it must refuse records, so the lack of space begins with a refusal. It ends when
//! the device has clearly more free space than the engine needs, and there was no refusal for some time. If the space
//! is soon used up again, that time doubles. So a disk near its limit does not move leaders back and forth.

use crate::time::Monotonic;
use std::time::Duration;

/// The time without refusals after which there is free space again, and its maximum.
const QUIET_MIN: Duration = Duration::from_secs(5);
const QUIET_MAX: Duration = Duration::from_secs(120);
/// The same if the engine does not report the free space.
const QUIET_UNKNOWN_MIN: Duration = Duration::from_secs(30);
/// A refusal within this time after the last lack of space continues it.
const RELAPSE: Duration = Duration::from_secs(300);
/// Free space beyond what the engine needs: this fraction of the device, up to a maximum.
const MARGIN_FRACTION: u64 = 50;
const MARGIN_BYTES_MAX: u64 = 256 << 20;

/// Soft-deleted data ([`crate::metadata::undo`]) leaves this part of the device free, up to a maximum: enough for the
/// records that arrive while it is erased.
const SOFT_DELETED_MARGIN_FRACTION: u64 = 5;
const SOFT_DELETED_MARGIN_BYTES_MAX: u64 = 2 << 30;
/// Soft-deleted data of more than a hundredth of the device leaves this much of it free, so that it causes no alert.
const SOFT_DELETED_FREE_PERCENT: u64 = 15;

/// The free space below which all soft-deleted data may be erased. `reserved_bytes` is the space that the engine does
/// not use.
pub fn free_bytes_needed(total: u64, reserved_bytes: u64) -> u64 {
    reserved_bytes.saturating_add(SOFT_DELETED_MARGIN_BYTES_MAX.min(total / SOFT_DELETED_MARGIN_FRACTION))
}

/// How many of the soft-deleted bytes a device needs back.
pub fn soft_deleted_bytes_to_erase(soft_deleted: u64, (total, free): (u64, u64), reserved_bytes: u64) -> u64 {
    let for_alerts =
        (total / 100 * SOFT_DELETED_FREE_PERCENT).saturating_sub(free).min(soft_deleted.saturating_sub(total / 100));
    free_bytes_needed(total, reserved_bytes).saturating_sub(free).max(for_alerts)
}

/// The free space for records, as far as refusals and samples show.
#[derive(Clone, Debug)]
pub struct FreeSpace {
    /// Free space that the engine does not use.
    reserved_bytes: u64,
    is_full: bool,
    refused_at: Option<Monotonic>,
    ended_at: Option<Monotonic>,
    quiet: Duration,
}

impl FreeSpace {
    pub fn new(reserved_bytes: u64) -> Self {
        Self { reserved_bytes, is_full: false, refused_at: None, ended_at: None, quiet: QUIET_MIN }
    }

    pub fn is_full(&self) -> bool {
        self.is_full
    }

    /// The engine has refused records.
    pub fn refused(&mut self, now: Monotonic) {
        if !self.is_full {
            let relapses = self.ended_at.is_some_and(|ended| now.0.saturating_sub(ended.0) < RELAPSE);
            self.quiet = if relapses { QUIET_MAX.min(self.quiet * 2) } else { QUIET_MIN };
            self.is_full = true;
        }
        self.refused_at = Some(now);
    }

    /// Whether a device of this size and with this free space has clearly more than the engine needs.
    pub fn has_margin(&self, (total, free): (u64, u64)) -> bool {
        free >= self.reserved_bytes.saturating_add(MARGIN_BYTES_MAX.min(total / MARGIN_FRACTION))
    }

    /// The size of the device and its free space were measured; `None` if the engine does not report them.
    pub fn measured(&mut self, now: Monotonic, device: Option<(u64, u64)>) {
        let Some(refused_at) = self.refused_at.filter(|_| self.is_full) else { return };
        let quiet = match device {
            Some(device) if !self.has_margin(device) => return,
            Some(_) => self.quiet,
            None => self.quiet.max(QUIET_UNKNOWN_MIN),
        };
        if now.0.saturating_sub(refused_at.0) >= quiet {
            self.is_full = false;
            self.ended_at = Some(now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn at(seconds: u64) -> Monotonic {
        Monotonic(Duration::from_secs(seconds))
    }

    #[test]
    fn space_returns_with_a_margin_and_after_a_quiet_time() {
        let mut space = FreeSpace::new(16 * MIB);
        space.measured(at(0), Some((1000 * MIB, 0)));
        assert!(!space.is_full(), "nothing was refused");
        space.refused(at(10));
        for (seconds, free) in [(11, 900), (20, 35)] {
            space.measured(at(seconds), Some((1000 * MIB, free * MIB)));
            assert!(space.is_full(), "{free} MiB after {seconds} s");
        }
        space.measured(at(21), Some((1000 * MIB, 36 * MIB)));
        assert!(!space.is_full());
    }

    #[test]
    fn soft_deleted_data_is_erased_early_unless_it_is_too_small_to_matter() {
        const GIB: u64 = 1 << 30;
        let erased =
            |soft_deleted, free| soft_deleted_bytes_to_erase(soft_deleted * GIB, (1000 * GIB, free * GIB), GIB) / GIB;
        assert_eq!([erased(500, 150), erased(500, 100), erased(30, 100)], [0, 50, 20]);
        assert_eq!([erased(5, 100), erased(5, 3), erased(5, 1)], [0, 0, 2]);
        assert_eq!(soft_deleted_bytes_to_erase(MIB, (100 * MIB, 30 * MIB), 16 * MIB), 6 * MIB);
    }

    #[test]
    fn repeated_lack_of_space_lasts_longer() {
        let mut space = FreeSpace::new(0);
        let lasts = |space: &mut FreeSpace, from: u64| {
            space.refused(at(from));
            let quiet = (0..).find(|seconds| {
                space.measured(at(from + seconds), Some((MIB, MIB)));
                !space.is_full()
            });
            quiet.expect("it ends")
        };
        assert_eq!([0, 10, 30, 100].map(|from| lasts(&mut space, from)), [5, 10, 20, 40]);
        assert_eq!(lasts(&mut space, 1_000), 5, "long ago");
        space.refused(at(2_000));
        space.measured(at(2_029), None);
        assert!(space.is_full());
        space.measured(at(2_030), None);
        assert!(!space.is_full());
    }
}
