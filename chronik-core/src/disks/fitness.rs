//! Whether a disk that works can take a new replica.
//!
//! Measurements show a lack of space or of inodes in advance. Any other cause, such as a quota or a permission, shows
//! when a log cannot be created.

use crate::free_space::FreeSpace;
use crate::time::Monotonic;
use std::time::Duration;

/// The inodes that a disk keeps for the next segments of its replicas. After a lack, it needs twice as many.
const INODES_MIN: u64 = 128;
/// A new log has a directory, a segment, an index and a control file.
const INODES_PER_LOG: u64 = 4;
/// A disk gets no replica for so long after a failed creation. Then the next replica tries it again.
const FAILURE_COUNTS_FOR: Duration = Duration::from_secs(60);
/// Fewer failed creations in a row do not make a node hand over its partitions.
const LASTING_FAILURES: u32 = 3;

/// Why a disk takes no new replicas.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Lack {
    #[error("it is full")]
    Space,
    #[error("its file system has too few free inodes")]
    Inodes,
    #[error("a log could not be created there: {0}")]
    Creation(String),
}

#[derive(Clone, Debug)]
struct Failure {
    in_a_row: u32,
    at: Monotonic,
    why: String,
}

/// What is known about one disk.
#[derive(Clone, Debug, Default)]
pub struct Fitness {
    lacks_bytes: bool,
    lacks_inodes: bool,
    /// Without those of the logs that were placed since the measurement.
    free_inodes: Option<u64>,
    is_test_refused: bool,
    failure: Option<Failure>,
}

impl Fitness {
    /// `device` has the total and the free bytes, of which the engine does not use `reserved_bytes`.
    pub fn measured(&mut self, device: Option<(u64, u64)>, reserved_bytes: u64, free_inodes: Option<u64>) {
        self.lacks_bytes = device.is_some_and(|(total, free)| {
            if self.lacks_bytes {
                !FreeSpace::new(reserved_bytes).has_margin((total, free))
            } else {
                free < reserved_bytes
            }
        });
        let needed = if self.lacks_inodes { 2 * INODES_MIN } else { INODES_MIN };
        self.lacks_inodes = free_inodes.is_some_and(|free| free < needed);
        self.free_inodes = free_inodes;
    }

    /// A test write has ended.
    pub fn tested(&mut self, has_found_space: bool) {
        self.is_test_refused = !has_found_space;
    }

    /// A new log was placed on the disk.
    pub fn claimed(&mut self) {
        self.free_inodes = self.free_inodes.map(|free| free.saturating_sub(INODES_PER_LOG));
        self.lacks_inodes |= self.free_inodes.is_some_and(|free| free < INODES_MIN);
    }

    pub fn created(&mut self) {
        self.failure = None;
    }

    pub fn creation_failed(&mut self, now: Monotonic, why: String) {
        self.failure = Some(Failure { in_a_row: self.failures().saturating_add(1), at: now, why });
    }

    pub fn forget_old_failure(&mut self, now: Monotonic) {
        self.failure.take_if(|failure| failure.at + FAILURE_COUNTS_FOR <= now);
    }

    /// The recent creations that have failed in a row.
    pub fn failures(&self) -> u32 {
        self.failure.as_ref().map_or(0, |failure| failure.in_a_row)
    }

    pub fn lack(&self) -> Option<Lack> {
        // A lack of inodes also fails the test write.
        if self.lacks_inodes {
            Some(Lack::Inodes)
        } else if self.lacks_bytes || self.is_test_refused {
            Some(Lack::Space)
        } else {
            self.failure.as_ref().map(|failure| Lack::Creation(failure.why.clone()))
        }
    }

    /// Like [`Self::lack`], without a failure that may be a single one.
    pub fn lasting_lack(&self) -> Option<Lack> {
        self.lack().filter(|lack| !matches!(lack, Lack::Creation(_)) || self.failures() >= LASTING_FAILURES)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Monotonic {
        Monotonic(Duration::from_secs(seconds))
    }

    #[test]
    fn a_lack_of_bytes_or_inodes_ends_only_with_a_margin() {
        let mut disk = Fitness::default();
        for (free_bytes, free_inodes, expected) in [
            (100, None, None),
            (99, None, Some(Lack::Space)),
            (119, None, Some(Lack::Space)),
            (120, Some(128), None),
            (500, Some(127), Some(Lack::Inodes)),
            (500, Some(255), Some(Lack::Inodes)),
            (500, Some(256), None),
        ] {
            disk.measured(Some((1000, free_bytes)), 100, free_inodes);
            assert_eq!(disk.lasting_lack(), expected, "{free_bytes} bytes, {free_inodes:?} inodes");
        }
        disk.tested(false);
        assert_eq!(disk.lack(), Some(Lack::Space), "a quota does not show in the free bytes");
    }

    #[test]
    fn logs_that_are_placed_together_count_against_the_inodes() {
        let mut disk = Fitness::default();
        disk.measured(None, 0, Some(136));
        let lacks = [(); 3].map(|()| {
            disk.claimed();
            disk.lack()
        });
        assert_eq!(lacks, [None, None, Some(Lack::Inodes)]);
    }

    #[test]
    fn a_failed_creation_counts_until_one_succeeds_or_a_minute_has_passed() {
        let mut disk = Fitness::default();
        let denied = Some(Lack::Creation("denied".into()));
        let lacks = [1, 2, 3].map(|second| {
            disk.creation_failed(at(second), "denied".into());
            (disk.lack(), disk.lasting_lack())
        });
        assert_eq!(lacks, [(denied.clone(), None), (denied.clone(), None), (denied.clone(), denied.clone())]);
        disk.forget_old_failure(at(62));
        assert_eq!(disk.lack(), denied);
        disk.forget_old_failure(at(63));
        assert_eq!(disk.lack(), None);
        disk.creation_failed(at(70), "denied".into());
        disk.created();
        assert_eq!(disk.lack(), None);
    }
}
