//! Frees the space of deleted records that share a segment with newer ones.
//!
//! When the start of the log moves into a segment, the file system gives back the space before it. The file keeps its length,
//! and the freed part reads as zeros. Nothing is copied, so this also works on a full disk.
//!
//! **What stays.** The block with the last run below the start, because the log must know the leader epoch of this run.
//! Also the bytes that a response may still send, see [`super::loans`].
//!
//! **Crash safety.** Opening a log does not read what an index file covers, so the index file is made durable first. If the
//! index file is missing later, opening skips invalid data below the start.

use super::lookup::{LookupError, View};
use super::{Directory, SegmentLog};
use crate::disk::{Disk, Wait};
use crate::frame::HEADER_BYTES;
use crate::index::{BLOCK_BYTES, Entry, block_of};
use crate::journal::Before;
use crate::threads::Lane;
use chronik_base::ids::Offset;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Less is not freed, because the index file must be synced each time.
pub const FREED_BYTES_MIN: u64 = 1 << 20;

// The freed part is a block of its own when the index is built again.
const _: () = assert!(FREED_BYTES_MIN >= BLOCK_BYTES);

/// File systems free whole blocks of their own. Most of them have this size.
const ALIGNMENT: u64 = 4 << 10;

/// The largest page (folio) of the page cache, if the system's page size is 4 KiB. Each begins at a multiple of its size.
const PAGE_BYTES_MAX: u64 = 2 << 20;

impl SegmentLog {
    /// Frees what has waited for a response. Does not block.
    pub(super) fn free_later(self: Arc<Self>) {
        let threads = self.shared.threads.clone();
        let free = move || {
            let _left_to_the_reopened_log = self.while_open(|| {
                self.free_below_start(&self.directory());
                Ok(())
            });
        };
        threads.run(Lane::Work, Box::new(free));
    }

    /// Repeats what a crash may have prevented.
    pub fn free_after_opening(&self) {
        self.free_below_start(&self.directory());
    }

    /// Frees the space before the log's start in the first segment. If this fails, the records are deleted all the same, and
    /// the next move of the start repeats it.
    pub(super) fn free_below_start(&self, directory: &Directory) {
        if directory.deleted || !self.shared.can_free.load(Ordering::Relaxed) {
            return;
        }
        let start = self.loans.may_free_below(directory.control.start, &self.me);
        if self.try_free(start).is_err_and(|error| error.kind() == io::ErrorKind::Unsupported) {
            self.shared.can_free.store(false, Ordering::Relaxed);
        }
    }

    /// The caller holds the directory lock, so no segment is replaced meanwhile. `start` is at most the stored one: a later
    /// one is lost in a crash.
    fn try_free(&self, start: Offset) -> io::Result<()> {
        let (view, freed_bytes) = {
            let inner = self.inner();
            // The segments may describe files that a truncation has yet to change. It frees the space afterwards.
            if inner.writer.cuts_pending > 0 {
                return Ok(());
            }
            let first = inner.segments.front().filter(|first| first.file.base < start);
            let Some(first) = first.filter(|first| first.size() >= FREED_BYTES_MIN) else { return Ok(()) };
            (View::from(first), first.freed_bytes)
        };
        let entries = self.all_entries(&view, Wait::Yes).map_err(as_io)?;
        let kept = block_of(&entries, start + -1).map_or(0, |index| entries[index].position);
        let may_be_in_sockets = view.file.base < self.loans.sent_end().max(self.opened_end);
        let alignment = if may_be_in_sockets { PAGE_BYTES_MAX } else { ALIGNMENT };
        let upto = kept - kept % alignment;
        if upto < freed_bytes + FREED_BYTES_MIN {
            return Ok(());
        }
        let number = view.file.number;
        if view.covered_bytes <= kept {
            self.write_index(number)?;
        }
        // The last run that the index file covers must stay, because opening the log checks it.
        if self.inner().segment_of(number).is_none_or(|segment| segment.covered_bytes <= kept) {
            return Ok(());
        }
        let disk = &*self.shared.disk;
        disk.open(&view.file.index_path())?.sync_data()?;
        disk.sync_dir(&self.dir)?;
        // After a crash, the journal would write frames into the freed part.
        self.shared.journal.void(&self.shared, self.id, Before::Cut)?;
        let written = disk.file_times(&view.file.path())?.modified;
        let handle = self.shared.open_segment(&view.file)?;
        handle.file.free(freed_bytes - freed_bytes % alignment..upto)?;
        // The remaining records are as old as before.
        written.into_iter().for_each(|time| handle.file.set_modified(time));
        let mut inner = self.inner();
        if let Some(segment) = inner.segments.iter_mut().find(|segment| segment.file.number == number) {
            segment.freed_bytes = upto;
        }
        inner.segments_changed();
        Ok(())
    }

    /// See [`chronik_base::wal::Segmented::start_of_last`].
    pub(super) fn find_start_of_last(&self, bytes: u64) -> Option<Offset> {
        if !self.shared.can_free.load(Ordering::Relaxed) {
            return None;
        }
        let (view, freed_bytes, wanted) = {
            let (inner, mut wanted) = (self.inner(), bytes);
            let mut newest_first = inner.segments.iter().rev();
            let segment = newest_first.find(|segment| {
                let contains = segment.size() > wanted;
                wanted -= if contains { 0 } else { segment.size() };
                contains
            })?;
            (View::from(segment), segment.freed_bytes, wanted)
        };
        let entries = self.all_entries(&view, Wait::Yes).ok()?;
        let end = view.boundary.used_bytes();
        let candidates = &entries[..entries.partition_point(|entry| entry.position + wanted <= end)];
        let frees_enough = |entry: &&Entry| entry.position >= freed_bytes + FREED_BYTES_MIN;
        for entry in candidates.iter().rev().take_while(frees_enough) {
            // A block may begin inside a table. Then payloads of earlier runs follow its position.
            let runs =
                self.runs_in(&view.file, entry.position..entry.position + HEADER_BYTES as u64, Wait::Yes).ok()?;
            if runs.first()?.span.before().used_bytes() + wanted <= end {
                return Some(entry.base);
            }
        }
        None
    }
}

fn as_io(error: LookupError) -> io::Error {
    match error {
        LookupError::Io(error) => error,
        _ => io::Error::new(io::ErrorKind::InvalidData, "the segment is damaged or was removed"),
    }
}
