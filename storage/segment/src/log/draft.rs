//! The file of a segment that does not belong to its log yet. It has a temporary name, and opening the log deletes it.

use super::{Answer, SegmentLog};
use crate::disk::{Disk, DiskFile, Shortage, remove_if_there, write_all};
use crate::segment::{Segment, SegmentFile};
use chronik_base::ids::Offset;
use chronik_base::wal::{Cause, WalError};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

/// Suffix of the temporary name.
pub const DRAFT_SUFFIX: &str = ".replacement";

/// A new segment that is being written. Dropping it deletes the file, unless that was renamed.
pub(super) struct Draft {
    pub log: Arc<SegmentLog>,
    pub segment: Segment,
    pub path: PathBuf,
    pub file: Arc<dyn DiskFile>,
    /// The file no longer has its temporary name.
    pub is_renamed: bool,
}

/// An error that leaves the log as it was.
pub(super) fn unchanged(error: io::Error) -> WalError {
    match Shortage::of(&error) {
        Some(Shortage::Space) => WalError::Full,
        _ => WalError::Io(Cause::new(error)),
    }
}

impl Draft {
    /// `previous_end` is the end of the log before the segment.
    pub fn create(log: &SegmentLog, base: Offset, previous_end: Offset) -> Answer<Self> {
        let Some(log) = log.arc() else { return Err(WalError::Closed) };
        let number = log.shared.next_segment_number();
        let segment = Segment::new(Arc::new(SegmentFile::new(number, log.id, base, log.dir.clone())), previous_end);
        let path = log.dir.join(format!("{:020}.{number}{DRAFT_SUFFIX}", base.0));
        let directory = log.directory();
        if directory.deleted {
            return Err(WalError::Closed);
        }
        let created = log.shared.check_descriptors().and_then(|()| log.shared.disk.create(&path));
        drop(directory);
        Ok(Self { segment, path, file: created.map_err(unchanged)?, is_renamed: false, log })
    }

    /// Writes bytes and starts their writeback, so that the final sync has little to do and does not delay other syncs.
    pub fn write(&self, bytes: &[u8], position: u64) -> Answer<()> {
        let shared = &self.log.shared;
        if shared.space_budget.left(&*shared.disk) < bytes.len() as u64 {
            return Err(WalError::Full);
        }
        write_all(&*self.file, bytes, position).map_err(unchanged)?;
        self.file.write_back(position..position + bytes.len() as u64);
        Ok(())
    }

    /// Returns the sealed segment, after the file was renamed to the segment's name.
    pub fn take_renamed(&mut self) -> Segment {
        self.is_renamed = true;
        self.log.shared.handles.put(self.segment.file.number, self.file.clone());
        let empty = Segment::new(self.segment.file.clone(), Offset::ZERO);
        Segment { sealed: true, ..std::mem::replace(&mut self.segment, empty) }
    }
}

impl Drop for Draft {
    fn drop(&mut self) {
        let directory = self.log.directory();
        if !self.is_renamed && !directory.deleted {
            // Otherwise it is deleted when the log is opened.
            let _deleted_later = remove_if_there(&*self.log.shared.disk, &self.path);
        }
    }
}
