//! Decides how far a local log may be trimmed.
//!
//! A pointer says that records were uploaded, but not that the store still returns them. So the leader first reads the
//! manifest, and one range of each object whose local records it wants to delete. These records are then *redundant*.

use super::manifest::{Entry, from_offset};
use crate::ids::{LeaderEpoch, Offset};
use crate::time::Monotonic;
use std::ops::Range;
use std::time::Duration;

/// How long a read counts. Retention may delete the records of one object in many steps. With 4,000 such partitions, the repeated
/// reads are about two requests per second.
pub const VALID_FOR: Duration = Duration::from_secs(3_600);

/// Reads count only for one leader, and for one generation of the store: an adopted store may have other objects.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Term {
    pub epoch: LeaderEpoch,
    pub generation: u32,
}

/// The local records whose objects were read back.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Redundancy {
    pub term: Term,
    /// The end of the last object that was read.
    pub end: Offset,
    pub read_at: Monotonic,
}

impl Redundancy {
    /// The offset below which local records may be deleted. Those below the log start need no object.
    pub fn allows(&self, log_start: Offset, term: Term, now: Monotonic) -> Offset {
        let is_valid = self.term == term && now < self.read_at + VALID_FOR;
        if is_valid { self.end.max(log_start) } else { log_start }
    }
}

/// The objects or pages that have any of these offsets.
pub fn with_offsets(entries: &[Entry], offsets: Range<Offset>) -> &[Entry] {
    if offsets.is_empty() {
        return &[];
    }
    let later = from_offset(entries, offsets.start);
    &later[..later.partition_point(|entry| entry.base < offsets.end)]
}
