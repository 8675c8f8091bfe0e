//! Removes the end of a segment file.
//!
//! Consumers get only committed records, so an ordinary truncation removes nothing that was [lent](super::loans), and shortens
//! the file itself. After an unclean election or a repair, the kernel may still send the removed bytes. Then the remaining part
//! is copied to a new file, and the former file is left unchanged. If that fails, or if only an earlier process may have sent
//! the bytes, the page with the new end leaves the page cache before the file is shortened.
//!
//! **Crash safety.** The copy is synced before it gets the segment's name. Opening the log deletes an unfinished one.

use super::{DRAFT_SUFFIX, SegmentLog, cut_file};
use crate::disk::{Disk, DiskFile, Wait, read_full, remove_if_there, write_all};
use crate::extent::Boundary;
use crate::segment::SegmentFile;
use chronik_base::ids::Offset;
use std::io;
use std::path::Path;

/// Bytes that are copied at once. Each thread for truncations has at most one such buffer.
const STEP_BYTES: usize = 1 << 20;

impl SegmentLog {
    /// Makes the file end at `boundary`, which is the offset `end`, durably. The caller is the writer, and holds the directory
    /// lock.
    pub(super) fn shorten(&self, segment: &SegmentFile, boundary: Boundary, end: Offset) -> io::Result<()> {
        let disk = &*self.shared.disk;
        let file = disk.open(&segment.path())?;
        if self.loans.sent_end() > end {
            let copy = self.dir.join(format!("{}{DRAFT_SUFFIX}", SegmentFile::name(segment.base)));
            remove_if_there(disk, &copy)?;
            if self.copy_beginning(&*file, boundary, &copy).is_ok() {
                self.shared.replace_segment(segment, &copy)?;
                return disk.sync_dir(&self.dir);
            }
            // A full disk or an unreadable block must not prevent the truncation, which may be their remedy.
            remove_if_there(disk, &copy)?;
        }
        self.loans.revoke_after(end)?;
        if self.loans.sent_end().max(self.opened_end) > end {
            file.detach_page(boundary.data);
        }
        cut_file(&*file, boundary)?;
        file.sync_data()
    }

    fn copy_beginning(&self, file: &dyn DiskFile, boundary: Boundary, path: &Path) -> io::Result<()> {
        let disk = &*self.shared.disk;
        let copy = disk.create(path)?;
        let mut buffer = vec![0; STEP_BYTES];
        for position in (file.freed_bytes()..boundary.data).step_by(STEP_BYTES) {
            let left = boundary.data - position;
            if self.shared.space_budget.left(disk) < left {
                return Err(io::ErrorKind::StorageFull.into());
            }
            let step = &mut buffer[..left.min(STEP_BYTES as u64) as usize];
            let read = read_full(file, step, position, Wait::Yes)?;
            write_all(&*copy, &step[..read], position)?;
            copy.write_back(position..position + read as u64);
        }
        cut_file(&*copy, boundary)?;
        copy.sync_data()
    }
}
