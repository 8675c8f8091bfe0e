//! Writes data again that may exist only in the page cache.
//!
//! If the kernel cannot write some data, it reports the error once, keeps the data in the page cache and treats it as
//! written. An earlier process may have received such an error and may not have been able to record it. So before data
//! is trusted that was not known to be durable, it is written again, and the next sync covers it.

use crate::disk::{DiskFile, Wait, read_full, write_all};
use crate::extent::Boundary;
use crate::index::block_of;
use crate::scan::Frames;
use crate::segment::{Segment, SegmentFile};
use chronik_base::ids::Offset;
use std::io;
use std::sync::Arc;

/// Frames of a segment that were checked, and may not be durable.
pub struct Unsynced {
    pub segment: Arc<SegmentFile>,
    /// Position of the first frame.
    from: u64,
    end: Boundary,
}

impl Unsynced {
    /// The frames of a segment from `durable_end` on, and a few before.
    pub fn of(segment: &Segment, durable_end: Offset) -> Self {
        let from = match block_of(&segment.recent, durable_end) {
            _ if segment.end <= durable_end => segment.boundary.header,
            Some(block) => segment.recent[block].position,
            None => segment.covered_bytes,
        };
        Self { segment: segment.file.clone(), from: from.max(segment.freed_bytes), end: segment.boundary }
    }

    /// Writes the frames again and syncs the file. The frames are checked again as they are written: the kernel may have
    /// replaced cached data by older data from the device since the first check.
    pub fn make_durable(&self, file: &dyn DiskFile) -> io::Result<()> {
        // Appends may fill the free slots meanwhile.
        let free = self.end.free_slots();
        let read_and_write = |buffer: &mut [u8], at: u64| {
            let read = read_full(file, buffer, at, Wait::Yes)?;
            let inside = |position: u64| (position.saturating_sub(at) as usize).min(read);
            let (before, after) = (inside(free.start), inside(free.end));
            write_all(file, &buffer[..before], at)?;
            write_all(file, &buffer[after..read], at + after as u64)?;
            Ok(read)
        };
        let mut frames =
            Frames::new(&read_and_write, self.segment.salt, Boundary::between_extents(self.from), self.end.data);
        let mut reached = self.from;
        while reached < self.end.header {
            let Some((position, header)) = frames.next()? else {
                let path = self.segment.path();
                let what = format!("{} has changed at byte {reached} since it was checked", path.display());
                return Err(io::Error::new(io::ErrorKind::InvalidData, what));
            };
            reached = header.span(position).after().header;
        }
        file.sync_data()
    }
}
