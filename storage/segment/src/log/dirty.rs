//! The ranges of a segment file that were written since its last sync.

use crate::disk::DiskFile;
use crate::segment::SegmentFile;
use std::ops::Range;
use std::sync::Arc;

/// Written data that no sync has covered yet. Keeps its file open until then.
#[derive(Clone)]
pub struct Dirty {
    pub segment: Arc<SegmentFile>,
    pub file: Arc<dyn DiskFile>,
    /// The bytes by which the file has grown.
    pub added: Range<u64>,
    /// Slots of a table before `added`. May be empty.
    pub slots: Range<u64>,
    /// Slots of the last table that are still free. May be empty.
    pub free_slots: Range<u64>,
}

impl Dirty {
    /// Adds the next write to the same file.
    pub(super) fn extend(&mut self, next: &Dirty) {
        if !next.slots.is_empty() && next.slots.start < self.added.start {
            self.slots.end = next.slots.end;
        }
        self.added.end = next.added.end;
        self.free_slots = next.free_slots.clone();
    }

    /// The ranges that hold headers and payloads. They do not change until the log is truncated. Free slots are left out:
    /// a copy of them that is written back later would erase the headers that they hold by then.
    pub fn ranges(&self) -> impl Iterator<Item = Range<u64>> + use<> {
        let Range { start, end } = self.added;
        let is_inside = !self.free_slots.is_empty() && self.free_slots.start >= start;
        let free = if is_inside { self.free_slots.clone() } else { end..end };
        [self.slots.clone(), start..free.start, free.end..end].into_iter().filter(|range| !range.is_empty())
    }

    pub fn bytes(&self) -> u64 {
        self.ranges().map(|range| range.end - range.start).sum()
    }
}
