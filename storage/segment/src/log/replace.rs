//! Replaces successive sealed segments by one new segment, for a compaction or a repair.
//!
//! The new segment is written to a file of its own and synced. Then it is *installed*: its file is renamed to the name of
//! the first old segment, and the others are deleted.
//!
//! **Crash safety.** The rename decides. Before it, the old segments are complete; an unfinished file is deleted when the
//! log is opened. After it, old segments that remain begin before the end of the new one, and are deleted when the log is
//! opened. The intent [`Intent::Merge`] is stored before the rename if there are several old segments. Without it, segments
//! that overlap are damage. The index file of the first old segment is durably deleted before the rename, because it does
//! not describe the new file.
//!
//! **Readers** hold open files, so a deletion does not affect them. But a reader may have to open a file by its name, and
//! during an installation the name does not determine the contents. Therefore:
//! - From before the rename until the segments are exchanged, the old files are kept open and used for all reads.
//! - Both moments change the log's [`Layout`]. A read that began before such a change is repeated.
//!
//! **Truncations** plan and order their changes under the lock `changing`. The rename and the exchange of the segments
//! happen together under this lock, so a truncation sees either the old segments with their files, or the new one.

use super::draft::{Draft, unchanged};
use super::lookup::View;
use super::{Answer, Inner, SegmentLog, Tables};
use crate::control::Intent;
use crate::disk::{Disk, Shortage, Wait, remove_if_there};
use crate::frame::HEADER_BYTES;
use crate::handles::Handle;
use crate::journal::Before;
use crate::salvage::{STAND_IN, STAND_IN_CHECKSUM, stand_in};
use crate::segment::{RunInfo, SegmentFile};
use chronik_base::ids::{LeaderEpoch, Offset};
use chronik_base::wal::repair::{CorruptData, Damage, Rewrite};
use chronik_base::wal::{Cause, Replacement, Run, WalError};
use std::io;
use std::ops::Range;
use std::sync::Arc;

/// Extents are collected up to this size and then written together.
const BUFFER_BYTES: usize = 1 << 20;

/// Identifies the positions of runs in files. Positions that were determined with another layout may be wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Layout {
    era: u64,
    /// Changes when an installation begins, and when its segment is exchanged.
    pub replacements: u64,
}

/// State of the installation in progress, if any.
#[derive(Default)]
pub(super) struct Replacing {
    /// Number of installations that have not returned.
    running: usize,
    replacements: u64,
    /// The open files of the old segments, by segment number.
    files: Vec<(u64, Arc<Handle>)>,
}

impl Replacing {
    pub fn is_running(&self) -> bool {
        self.running > 0
    }

    /// The file to use for a segment that is being replaced.
    pub fn handle(&self, number: u64) -> Option<Arc<Handle>> {
        self.files.iter().find(|(other, _)| *other == number).map(|(_, handle)| handle.clone())
    }
}

impl Inner {
    pub(super) fn layout(&self) -> Layout {
        Layout { era: self.era, replacements: self.replacing.replacements }
    }

    /// Index of the first of these segments, if all of them are still in the log.
    fn index_of_all(&self, old: &[Arc<SegmentFile>]) -> Option<usize> {
        let first = old.first()?.number;
        let index = self.segments.iter().position(|segment| segment.file.number == first)?;
        let there = self.segments.range(index..).take(old.len()).map(|segment| segment.file.number);
        there.eq(old.iter().map(|file| file.number)).then_some(index)
    }

    /// Like [`Self::index_of_all`]. `None` also if the log is closed or has failed, or if a truncation is not done yet.
    fn may_replace(&self, old: &[Arc<SegmentFile>]) -> Option<usize> {
        self.index_of_all(old).filter(|_| self.check_open().is_ok() && self.writer.cuts_pending == 0)
    }

    fn end_replacing(&mut self) {
        self.replacing.replacements += 1;
        self.replacing.files.clear();
    }
}

/// A new segment that is being written.
struct NewSegment {
    draft: Draft,
    old: Vec<Arc<SegmentFile>>,
    /// The end of the replaced range, and the epoch of its last run.
    end: Offset,
    last_epoch: LeaderEpoch,
    has_tables: bool,
    /// The old segment may be unreadable, and the new one may keep damaged frames.
    is_repair: bool,
    /// Extents that are not written yet.
    buffer: Vec<u8>,
}

fn changed() -> WalError {
    WalError::Io(Cause::new("the segments were truncated, deleted or closed while they were being replaced"))
}

impl SegmentLog {
    pub(super) fn begin_replacement(&self, range: Range<Offset>, is_repair: bool) -> Answer<Box<dyn Rewrite>> {
        let inner = self.inner();
        inner.check_open()?;
        let first = inner.segments.partition_point(|segment| segment.file.base < range.start);
        let after = inner.segments.partition_point(|segment| segment.end <= range.end);
        let old: Vec<_> = inner.segments.iter().take(after).skip(first).collect();
        let (Some(begin), Some(last)) = (old.first(), old.last()) else { return Err(inner.out_of_range()) };
        let matches = begin.file.base == range.start && last.end == range.end;
        if !matches || range.end > inner.offsets.durable_end || !old.iter().all(|segment| segment.sealed) {
            return Err(inner.out_of_range());
        }
        let (previous_end, last_epoch) = (begin.first_previous_end, last.last_epoch);
        let old: Vec<_> = old.into_iter().map(|segment| segment.file.clone()).collect();
        let has_tables = inner.values.tables == Tables::Yes;
        drop(inner);
        let draft = Draft::create(self, range.start, previous_end)?;
        Ok(Box::new(NewSegment { draft, old, end: range.end, last_epoch, has_tables, is_repair, buffer: Vec::new() }))
    }

    /// Changes the names of files. The log is not released before that has returned.
    pub(super) fn while_open(&self, change: impl FnOnce() -> Answer<()>) -> Answer<()> {
        {
            let mut inner = self.inner();
            inner.check_open()?;
            inner.replacing.running += 1;
        }
        let answer = change();
        self.inner().replacing.running -= 1;
        self.close_if_durable();
        answer
    }

    /// Puts a complete and synced new segment in the place of the old ones.
    fn install(&self, new: &mut NewSegment) -> Answer<()> {
        self.while_open(|| match self.install_files(new) {
            Err(InstallError::Unknown(error)) => Err(self.fail_for(error)),
            Err(InstallError::Unchanged(error)) => {
                self.write_indexes();
                Err(error)
            }
            Ok(()) => {
                // Without an index file, opening the log would read the whole segment.
                self.write_indexes();
                Ok(())
            }
        })
    }

    fn install_files(&self, new: &mut NewSegment) -> Result<(), InstallError> {
        let disk = &*self.shared.disk;
        let [first, others @ ..] = &new.old[..] else { return Err(InstallError::Unchanged(changed())) };
        // The journal contains copies of bytes with their positions in the old files. The range is durable, so none are
        // added later.
        self.shared.journal.void(&self.shared, self.id, Before::Cut).map_err(unchanged)?;
        let mut directory = self.directory();
        if directory.deleted {
            return Err(InstallError::Unchanged(WalError::Closed));
        }
        // The new segment may lack records that only the start in memory has deleted.
        {
            let inner = self.inner();
            inner.may_replace(&new.old).ok_or_else(changed)?;
            directory.moved.raise(inner.offsets.start, inner.offsets.epoch_before_start);
        }
        self.store_start(&mut directory).map_err(unchanged)?;
        self.keep_files(&new.old, new.is_repair)?;

        // From here on the first old segment has no index file.
        let prepared = remove_if_there(disk, &first.index_path()).and_then(|()| {
            let merges = !others.is_empty();
            if merges || directory.control.intent.is_some() {
                self.change_control(&mut directory, |control| control.intent = merges.then_some(Intent::Merge))
            } else {
                disk.sync_dir(&self.dir)
            }
        });
        let changing = self.changing();
        let renamed = match prepared {
            Ok(()) if self.inner().may_replace(&new.old).is_some() => Ok(disk.rename(&new.draft.path, &first.path())),
            Ok(()) => Err(changed()),
            Err(error) => Err(unchanged(error)),
        };
        let renamed = match renamed {
            Ok(Err(error)) if Shortage::of(&error).is_some() => Err(unchanged(error)),
            outcome => outcome,
        };
        let mut inner = self.inner();
        match renamed {
            Ok(Ok(())) => {}
            Ok(Err(error)) => {
                inner.end_replacing();
                return Err(InstallError::Unknown(error));
            }
            Err(error) => {
                inner.uncover(first.number);
                inner.end_replacing();
                return Err(InstallError::Unchanged(error));
            }
        }
        let Some(index) = inner.index_of_all(&new.old) else {
            unreachable!("segments only change under the lock that is held since they were found");
        };
        let segment = new.draft.take_renamed();
        let begins_below_start = segment.file.base < inner.offsets.start;
        inner.recent_runs.forget_below(new.end);
        inner.segments.drain(index..index + new.old.len());
        inner.segments.insert(index, segment);
        inner.segments_changed();
        // The tail has the replaced runs with their old positions. All of them are written, because they are durable.
        let (freed, evicted) = inner.tail.evict(new.end, u64::MAX);
        inner.end_replacing();
        drop(inner);
        self.shared.cache.give_back(freed);
        drop(evicted);
        if begins_below_start {
            // If this fails, the greatest timestamp may be that of a deleted record.
            let _estimated = self.scan_own_start();
        }
        drop(changing);
        new.old.iter().for_each(|file| self.shared.handles.forget(file.number));

        disk.sync_dir(&self.dir).map_err(InstallError::Unknown)?;
        if !others.is_empty() {
            for file in others {
                remove_if_there(disk, &file.index_path()).map_err(InstallError::Unknown)?;
                remove_if_there(disk, &file.path()).map_err(InstallError::Unknown)?;
            }
            disk.sync_dir(&self.dir).map_err(InstallError::Unknown)?;
            // An intent that remains has no effect, and the next replacement removes it.
            let _removed_later = self.change_control(&mut directory, |control| control.intent = None);
        }
        Ok(())
    }

    /// Keeps the old files and their index entries open until the segments are exchanged.
    fn keep_files(&self, old: &[Arc<SegmentFile>], is_repair: bool) -> Result<(), InstallError> {
        let views: Vec<View> = {
            let inner = self.inner();
            let Some(index) = inner.may_replace(old) else { return Err(InstallError::Unchanged(changed())) };
            inner.segments.range(index..index + old.len()).map(View::from).collect()
        };
        let mut files = Vec::new();
        for view in &views {
            let kept = self.handle(&view.file, Wait::Yes).and_then(|handle| {
                files.push((view.file.number, handle.clone()));
                (view.covered_bytes > 0)
                    .then(|| self.entries(&view.file, &handle, view.covered_bytes, Wait::Yes))
                    .transpose()
            });
            if !is_repair {
                kept.map_err(WalError::from)?;
            }
        }
        // A truncation that is being planned relies on the layout.
        let _changing = self.changing();
        let mut inner = self.inner();
        inner.replacing.replacements += 1;
        inner.replacing.files = files;
        Ok(())
    }
}

/// Why a new segment was not installed.
enum InstallError {
    /// The log still has the old segments.
    Unchanged(WalError),
    /// The log must be opened again.
    Unknown(io::Error),
}

impl From<WalError> for InstallError {
    fn from(error: WalError) -> Self {
        InstallError::Unchanged(error)
    }
}

impl Inner {
    /// The segment lost its index file, so that its entries must be stored again.
    fn uncover(&mut self, number: u64) {
        let entries = self.replacing.handle(number).and_then(|handle| handle.entries().cloned());
        let segment = self.segments.iter_mut().find(|segment| segment.file.number == number);
        if let (Some(entries), Some(segment)) = (entries, segment) {
            let covered = entries.iter().take_while(|entry| entry.position < segment.covered_bytes).copied();
            let recent: Vec<_> = covered.chain(segment.recent.drain(..)).collect();
            segment.recent = recent;
            segment.covered_bytes = 0;
        }
    }
}

impl NewSegment {
    /// Writes the collected frames.
    fn flush(&mut self) -> Answer<()> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        self.draft.write(&self.buffer, self.draft.segment.boundary.data - self.buffer.len() as u64)?;
        self.buffer.clear();
        Ok(())
    }

    fn out_of_range(&self) -> WalError {
        WalError::OutOfRange { start: self.draft.segment.end, end: self.end }
    }

    /// With `checksum`, the frame has that one in place of its own.
    fn add(&mut self, run: Run, checksum: Option<u32>) -> Answer<()> {
        let Draft { log, segment, .. } = &mut self.draft;
        let run_bytes_max = log.shared.options.run_bytes_max as usize;
        let follows = segment.end <= run.base && run.base < run.next_offset && run.next_offset <= self.end;
        if !follows || run.epoch < segment.last_epoch {
            return Err(self.out_of_range());
        }
        if run.bytes.len() > run_bytes_max {
            return Err(WalError::Io(Cause::new(format!("a run may hold at most {run_bytes_max} bytes"))));
        }
        let payload_bytes = run.bytes.len() as u32;
        let span = segment.boundary.next_span(payload_bytes, self.has_tables && log.suits_table(payload_bytes));
        let info = RunInfo::of(&run, span);
        let previous_end = if segment.is_empty() { segment.first_previous_end } else { segment.end };
        let mut header = info.header(&run.bytes, previous_end, self.end);
        header.payload_crc = checksum.unwrap_or(header.payload_crc);
        let header = header.encode(segment.file.salt);
        let buffer_at = segment.boundary.data - self.buffer.len() as u64;
        self.buffer.resize((span.payload - buffer_at) as usize, 0);
        self.buffer[(span.header - buffer_at) as usize..][..HEADER_BYTES].copy_from_slice(&header);
        run.bytes.slices().for_each(|slice| self.buffer.extend_from_slice(slice));
        segment.push(info);
        if self.buffer.len() >= BUFFER_BYTES && span.slots_after == 0 { self.flush() } else { Ok(()) }
    }
}

impl Rewrite for NewSegment {
    fn keep(&mut self, Damage { offsets, corrupt_data }: Damage) -> Answer<()> {
        let (bytes, checksum) = match corrupt_data {
            CorruptData::Nothing => (STAND_IN, STAND_IN_CHECKSUM),
            CorruptData::Run { bytes, checksum } => (bytes, checksum),
            CorruptData::Unknown | CorruptData::Unreadable => return Err(WalError::Corrupt { offset: offsets.start }),
        };
        let segment = &self.draft.segment;
        let run = stand_in(offsets.start.max(segment.end)..offsets.end, segment.max_timestamp);
        self.add(Run { epoch: segment.last_epoch, bytes: bytes.into(), ..run }, Some(checksum))
    }
}

impl Replacement for NewSegment {
    fn append(&mut self, run: Run) -> Answer<()> {
        self.add(run, None)
    }

    fn commit(mut self: Box<Self>) -> Answer<()> {
        let segment = &self.draft.segment;
        if segment.is_empty() || segment.end != self.end || segment.last_epoch != self.last_epoch && !self.is_repair {
            return Err(self.out_of_range());
        }
        self.flush()?;
        let Draft { log, file, .. } = &self.draft;
        let disk = &log.shared.disk;
        let written = self.old.last().and_then(|last| disk.file_times(&last.path()).ok()?.modified);
        // The records are as old as before.
        written.into_iter().for_each(|time| file.set_modified(time));
        file.sync_data().map_err(unchanged)?;
        log.clone().install(&mut self)
    }
}
