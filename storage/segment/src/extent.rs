//! Positions of frames in a segment file.
//!
//! A segment file is a sequence of *extents*. An extent is a table of *slots* for frame headers, followed by the payloads of
//! these frames without gaps. So the kernel can send many runs as one range of the file.
//!
//! ```text
//! | header | payload | header | payload | header header … free slots | payload payload … |
//!   one slot           one slot           a table of 64 slots
//! ```
//!
//! Format 1 has only extents of one slot. Format 2 adds tables of [`TABLE_SLOTS`]. An append to a table takes a second write,
//! so only runs of medium size begin one: see [`crate::SegmentOptions::table_from_bytes`].
//!
//! **Invariants.**
//! - The position of a frame is that of its header. Positions of headers ascend, and so do those of payloads.
//! - A header says where its payload and the next header are. A reader can begin at any header.
//! - Free slots are zeros. A truncation and the repair of a torn tail restore this.

use crate::frame::HEADER_BYTES;
use std::ops::Range;

/// The first format with tables.
pub const TABLES_SINCE: i16 = 2;

/// A table has the size of a memory page. With runs of 16 KiB, an extent has the size of an ordinary fetch.
pub const TABLE_SLOTS: u8 = 64;
pub const TABLE_BYTES: usize = TABLE_SLOTS as usize * HEADER_BYTES;

/// A larger run begins no table, and is the last one of a table that it finds. It is sent efficiently by itself.
pub const TABLE_RUN_BYTES_MAX: u32 = 128 << 10;

const SLOT_BYTES: u64 = HEADER_BYTES as u64;

/// Where the parts of a frame are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    pub header: u64,
    pub payload: u64,
    pub payload_bytes: u32,
    /// Number of slots after this frame's that its extent may still use.
    pub slots_after: u8,
}

/// The boundary between two frames, or the end of a segment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Boundary {
    /// Position of the next header.
    pub header: u64,
    /// End of the payloads before the boundary. At the end of a segment, this is the length of the file.
    pub data: u64,
    /// Number of free slots from `header` on. Zero between extents.
    pub slots: u8,
}

impl Span {
    /// Whether the frame is the first one of its extent.
    pub fn begins_extent(&self) -> bool {
        self.payload == self.header + SLOT_BYTES * (u64::from(self.slots_after) + 1)
    }

    /// The bytes by which the frame makes the file longer. The first frame of an extent adds the table.
    pub fn added(&self) -> Range<u64> {
        let start = if self.begins_extent() { self.header } else { self.payload };
        start..self.end()
    }

    pub fn end(&self) -> u64 {
        self.payload + u64::from(self.payload_bytes)
    }

    pub fn before(&self) -> Boundary {
        let slots = if self.begins_extent() { 0 } else { self.slots_after + 1 };
        Boundary { header: self.header, data: self.added().start, slots }
    }

    pub fn after(&self) -> Boundary {
        match self.slots_after {
            0 => Boundary::between_extents(self.end()),
            slots => Boundary { header: self.header + SLOT_BYTES, data: self.end(), slots },
        }
    }
}

impl Boundary {
    pub fn between_extents(position: u64) -> Self {
        Self { header: position, data: position, slots: 0 }
    }

    pub fn free_slots(&self) -> Range<u64> {
        self.header..self.header + SLOT_BYTES * u64::from(self.slots)
    }

    /// Length of the headers and payloads before the boundary.
    pub fn used_bytes(&self) -> u64 {
        self.data - SLOT_BYTES * u64::from(self.slots)
    }

    /// Places the next frame. If it begins an extent, that has a table if `with_table` is set. An empty payload begins no
    /// table, because [`Span::begins_extent`] could then return true for a later frame of the table.
    pub fn next_span(&self, payload_bytes: u32, with_table: bool) -> Span {
        let header = self.header;
        let is_large = payload_bytes > TABLE_RUN_BYTES_MAX;
        let (payload, slots) = match self.slots {
            0 if with_table && !is_large && payload_bytes > 0 => (header + TABLE_BYTES as u64, TABLE_SLOTS),
            0 => (header + SLOT_BYTES, 1),
            slots => (self.data, if is_large { 1 } else { slots }),
        };
        Span { header, payload, payload_bytes, slots_after: slots - 1 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spans_of(runs: &[(u32, bool)]) -> Vec<Span> {
        let mut end = Boundary::default();
        let next_span = |&(bytes, with_table)| {
            let span = end.next_span(bytes, with_table);
            assert_eq!((span.before().header, span.before().data), (end.header, end.data));
            end = span.after();
            span
        };
        runs.iter().map(next_span).collect()
    }

    #[test]
    fn payloads_of_a_table_are_adjacent_until_it_is_full() {
        let spans = spans_of(&[[(10, false), (100, true)].as_slice(), &[(7, false); 64]].concat());
        assert_eq!((spans[0].header, spans[0].payload), (0, 64));
        assert_eq!((spans[1].header, spans[1].payload), (74, 74 + 4096));
        assert!(
            spans[1..=64].windows(2).all(|two| two[0].end() == two[1].payload && two[0].header + 64 == two[1].header)
        );
        assert_eq!((spans[65].header, spans[65].payload), (spans[64].end(), spans[64].end() + 64));
        let used: Vec<_> = spans.iter().map(|span| span.after().used_bytes()).collect();
        assert_eq!(
            (used[1], used[2], used[65]),
            (74 + 164, 74 + 164 + 71, 74 + 164 + 64 * 71),
            "free slots do not count"
        );
    }

    #[test]
    fn large_and_empty_runs_begin_no_table_and_a_large_one_ends_it() {
        let large = TABLE_RUN_BYTES_MAX + 1;
        let spans = spans_of(&[(large, true), (0, true), (1, true), (large, true), (1, false)]);
        assert_eq!(spans.iter().map(|span| span.slots_after).collect::<Vec<_>>(), [0, 0, 63, 0, 0]);
        assert_eq!(spans.iter().map(Span::begins_extent).collect::<Vec<_>>(), [true, true, true, false, true]);
    }
}
