//! Finds runs by their headers, without reading payloads, in the tail or in files.

use super::read::Piece;
use super::replace::Layout;
use super::{Answer, SegmentLog};
use crate::buffers::with_scratch;
use crate::disk::Shortage;
use crate::disk::{DiskFile, Wait, read_full};
use crate::extent::{Boundary, Span};
use crate::frame::{FrameHeader, HEADER_BYTES, find_magic};
use crate::handles::Handle;
use crate::index::{Entry, block_of};
use crate::segment::{RunInfo, Segment, SegmentFile};
use crate::shared::read_buffer;
use chronik_base::ids::{LeaderEpoch, Offset};
use chronik_base::time::Timestamp;
use chronik_base::wal::{Cause, WalError};
use std::io;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

/// Why a lookup failed.
#[derive(Debug)]
pub(super) enum LookupError {
    /// The lookup would have to wait for the device, which the caller does not allow.
    WouldBlock,
    /// The data was truncated or deleted during the lookup. The caller must repeat it.
    Stale,
    /// The integrity check failed at the first run that extends past this offset.
    Damaged(Offset),
    Io(io::Error),
}

impl From<io::Error> for LookupError {
    fn from(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::WouldBlock { LookupError::WouldBlock } else { LookupError::Io(error) }
    }
}

impl From<LookupError> for WalError {
    fn from(error: LookupError) -> Self {
        match error {
            LookupError::Damaged(offset) => WalError::Corrupt { offset },
            LookupError::Io(error) => WalError::Io(Cause::new(error)),
            // Callers that may wait or that repeat the lookup do not get here.
            LookupError::WouldBlock | LookupError::Stale => WalError::Io(Cause::new("the log changed during the read")),
        }
    }
}

/// Bytes read at once to find a header.
const SEARCH_BYTES: usize = 1 << 20;

/// Finds the first valid header in a range that satisfies `is`, at any position.
pub fn find_frame(
    file: &dyn DiskFile,
    range: Range<u64>,
    salt: u32,
    wait: Wait,
    is: impl Fn(&FrameHeader) -> bool,
) -> io::Result<Option<(u64, FrameHeader)>> {
    let mut from = range.start;
    while from + (HEADER_BYTES as u64) <= range.end {
        let window = read_buffer(file, ((range.end - from) as usize).min(SEARCH_BYTES), from, wait)?;
        let mut at = 0;
        while let Some(candidate) = find_magic(&window, at) {
            if let Some(header) = FrameHeader::decode(&window[candidate..], salt).filter(&is) {
                return Ok(Some((from + candidate as u64, header)));
            }
            at = candidate + 1;
        }
        if window.len() < HEADER_BYTES {
            break;
        }
        // A header may cross the boundary between two windows.
        from += (window.len() - HEADER_BYTES + 1) as u64;
    }
    Ok(None)
}

/// Visits the headers of the frames in a range of a file. The range must begin and end at frame boundaries.
pub fn walk(
    file: &dyn DiskFile,
    salt: u32,
    range: Range<u64>,
    wait: Wait,
    mut visit: impl FnMut(u64, &FrameHeader) -> ControlFlow<()>,
) -> io::Result<()> {
    let damaged = || io::Error::new(io::ErrorKind::InvalidData, "a frame's header is damaged");
    with_scratch(|buffer| {
        // The buffer holds this part of the file.
        let mut window = range.start..range.start;
        let mut position = range.start;
        while position < range.end {
            if position + HEADER_BYTES as u64 > window.end {
                let bytes = (range.end - position).min(buffer.len() as u64) as usize;
                let read = read_full(file, &mut buffer[..bytes], position, wait)?;
                window = position..position + read as u64;
                if read < HEADER_BYTES {
                    // Less than a header is in memory, or the file is too short.
                    return Err(if wait == Wait::No { io::ErrorKind::WouldBlock.into() } else { damaged() });
                }
            }
            let at = (position - window.start) as usize;
            let header = FrameHeader::decode(&buffer[at..], salt).ok_or_else(damaged)?;
            if visit(position, &header).is_break() {
                break;
            }
            position = header.span(position).after().header;
        }
        Ok(())
    })
}

/// The fields of a segment that a block lookup needs. Created under the lock and used without it.
pub(super) struct View {
    pub file: Arc<SegmentFile>,
    pub boundary: Boundary,
    pub covered_bytes: u64,
    recent: Vec<Entry>,
}

impl From<&Segment> for View {
    fn from(segment: &Segment) -> Self {
        Self {
            file: segment.file.clone(),
            boundary: segment.boundary,
            covered_bytes: segment.covered_bytes,
            recent: segment.recent.clone(),
        }
    }
}

/// What remains after a truncation of the suffix.
pub(super) struct CutPlan {
    /// Number of segments that remain, including the one that is shortened.
    pub segments: usize,
    /// New state of the last remaining segment, if it is shortened.
    pub part: Option<Segment>,
    pub end: Offset,
    pub last_epoch: LeaderEpoch,
}

/// What changes when the start of the log moves.
pub(super) struct AdvancePlan {
    /// Number of segments that are completely below the new start.
    pub dropped: usize,
    pub epoch_before_start: LeaderEpoch,
    /// For the segment that contains the new start, if there is one.
    pub live_max_timestamp: Option<Timestamp>,
}

fn greatest(timestamps: impl Iterator<Item = Timestamp>) -> Timestamp {
    timestamps.max().unwrap_or(Timestamp::NONE)
}

/// File range of the block whose entry is at index `place`.
pub(super) fn block_range(entries: &[Entry], index: usize, bytes: u64) -> Range<u64> {
    entries[index].position..entries.get(index + 1).map_or(bytes, |next| next.position)
}

impl SegmentLog {
    /// The entries of the segment's index file. If the file is damaged, they are rebuilt from the frames.
    pub(super) fn entries(
        &self,
        file: &SegmentFile,
        handle: &Handle,
        covered_bytes: u64,
        wait: Wait,
    ) -> Result<Arc<[Entry]>, LookupError> {
        match self.shared.entries(file, handle, wait) {
            Err(error) if Shortage::of(&error).is_none() => {}
            outcome => return Ok(outcome?),
        }
        // The index file was deleted or damaged while the log was open. Its entries can be rebuilt from the frames,
        // slowly.
        let mut again = Segment::new(Arc::new(SegmentFile::new(0, self.id, file.base, self.dir.clone())), file.base);
        let open = &*handle.file;
        if self.inner().segment_of(file.number).is_some_and(|segment| segment.freed_bytes > 0)
            && let Some((position, first)) = find_frame(open, 0..covered_bytes, file.salt, wait, |_| true)?
        {
            again.skip_to(position, &first);
        }
        let walked = walk(open, file.salt, again.boundary.header..covered_bytes, wait, |position, header| {
            again.push(RunInfo::at(position, header));
            ControlFlow::Continue(())
        });
        match walked {
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                // Both the index and the frames are damaged, unless a truncation has removed the data meanwhile, or the
                // file is being replaced.
                let inner = self.inner();
                let is_there = inner.segment_of(file.number).is_some_and(|now| now.covered_bytes >= covered_bytes)
                    && inner.replacing.handle(file.number).is_none();
                return Err(if is_there { LookupError::Damaged(again.end) } else { LookupError::Stale });
            }
            outcome => outcome?,
        }
        Ok(self.shared.handles.put_entries(file.number, again.recent.into()))
    }

    /// All index entries of a segment.
    pub(super) fn all_entries(&self, view: &View, wait: Wait) -> Result<Vec<Entry>, LookupError> {
        let mut entries = match view.covered_bytes {
            0 => Vec::new(),
            covered => {
                let handle = self.handle(&view.file, wait)?;
                self.entries(&view.file, &handle, covered, wait)?.to_vec()
            }
        };
        entries.retain(|entry| entry.position < view.covered_bytes);
        entries.extend_from_slice(&view.recent);
        Ok(entries)
    }

    /// The open file of the segment. Opening a file counts as waiting.
    pub(super) fn handle(&self, file: &SegmentFile, wait: Wait) -> Result<Arc<Handle>, LookupError> {
        // While a file is being replaced, its name does not determine its contents.
        let replaced = self.inner().replacing.handle(file.number);
        match wait {
            _ if let Some(handle) = replaced => Ok(handle),
            Wait::No => self.shared.handles.get(file.number).ok_or(LookupError::WouldBlock),
            Wait::Yes => self.shared.open_segment(file).map_err(|error| match error.kind() {
                // A truncation deleted the file during this read.
                io::ErrorKind::NotFound => LookupError::Stale,
                _ => LookupError::Io(error),
            }),
        }
    }

    /// The runs whose frames lie in a range of the file.
    pub(super) fn runs_in(
        &self,
        file: &SegmentFile,
        range: Range<u64>,
        wait: Wait,
    ) -> Result<Vec<RunInfo>, LookupError> {
        let (disk_end, in_tail, layout) = {
            let inner = self.inner();
            let segment = inner.segment_of(file.number).ok_or(LookupError::Stale)?;
            let disk_end = inner.on_disk(segment).header.clamp(range.start, range.end);
            let there = disk_end..range.end;
            let in_tail = inner.tail.past(file.base).take_while(|run| run.info.base < segment.end);
            let in_tail = in_tail.filter(|run| run.segment == file.number && there.contains(&run.info.span.header));
            (disk_end, in_tail.map(|run| run.info).collect::<Vec<_>>(), inner.layout())
        };
        let mut runs = Vec::new();
        if range.start < disk_end {
            let handle = self.handle(file, wait)?;
            self.visit_frames(file, &handle, range.start..disk_end, layout, wait, |position, header| {
                runs.push(RunInfo::at(position, header));
                ControlFlow::Continue(())
            })?;
        }
        runs.extend(in_tail);
        Ok(runs)
    }

    /// The first frame in a range of the piece's file that extends past `from`.
    pub(super) fn find_in(
        &self,
        piece: &Piece,
        handle: &Handle,
        range: Range<u64>,
        from: Offset,
        wait: Wait,
    ) -> Result<Option<Span>, LookupError> {
        let mut found = None;
        let range = range.start.min(piece.end.header)..range.end.min(piece.end.header);
        let visited = self.visit_frames(&piece.file, handle, range.clone(), piece.layout, wait, |position, header| {
            if header.next_offset <= from {
                return ControlFlow::Continue(());
            }
            found = Some(header.span(position));
            ControlFlow::Break(())
        });
        let Err(LookupError::Damaged(_)) = visited else { return visited.map(|()| found) };
        if wait == Wait::No {
            return Err(LookupError::WouldBlock);
        }
        // The damaged header may be that of an earlier run.
        let is_wanted = |header: &FrameHeader| (header.previous_end..header.next_offset).contains(&from);
        let found = find_frame(&*handle.file, range, piece.file.salt, wait, is_wanted)?;
        if self.inner().layout() != piece.layout {
            return Err(LookupError::Stale);
        }
        found.map(|(position, header)| Some(header.span(position))).ok_or(LookupError::Damaged(from))
    }

    /// Like [`walk`], for a range that was determined when the log had this layout.
    fn visit_frames(
        &self,
        file: &SegmentFile,
        handle: &Handle,
        range: Range<u64>,
        layout: Layout,
        wait: Wait,
        mut visit: impl FnMut(u64, &FrameHeader) -> ControlFlow<()>,
    ) -> Result<(), LookupError> {
        let mut reached = file.base;
        let walked = walk(&*handle.file, file.salt, range, wait, |position, header| {
            reached = header.next_offset;
            visit(position, header)
        });
        let now = self.inner().layout();
        match walked {
            // A truncation may have replaced the data.
            Err(_) if now != layout => Err(LookupError::Stale),
            // The frames may be those of another file.
            Ok(()) if now.replacements != layout.replacements => Err(LookupError::Stale),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => Err(LookupError::Damaged(reached)),
            outcome => Ok(outcome?),
        }
    }

    /// What would remain after a truncation at `from`; `None` if there is nothing to remove.
    pub(super) fn plan_cut(&self, from: Offset) -> Answer<Option<CutPlan>> {
        let inner = self.inner();
        inner.check_open()?;
        let out_of_range = inner.out_of_range();
        if from < inner.offsets.start || from > inner.offsets.end {
            return Err(out_of_range);
        }
        if from == inner.offsets.end {
            return Ok(None);
        }
        let start = inner.offsets.start;
        let nothing = CutPlan { segments: 0, part: None, end: start, last_epoch: inner.offsets.epoch_before_start };
        let segments = inner.segments.partition_point(|segment| segment.file.base < from);
        let Some(last) = segments.checked_sub(1).map(|last| &inner.segments[last]).filter(|_| from > start) else {
            return Ok(Some(nothing));
        };
        if last.end <= from {
            let whole = CutPlan { segments, part: None, end: last.end, last_epoch: last.last_epoch };
            return Ok(Some(if last.end > start { whole } else { nothing }));
        }
        let (view, first_previous_end, freed_bytes) = (View::from(last), last.first_previous_end, last.freed_bytes);
        let before = segments.checked_sub(2).map(|index| (inner.segments[index].end, inner.segments[index].last_epoch));
        drop(inner);

        let mut entries = self.all_entries(&view, Wait::Yes)?;
        let index = block_of(&entries, from + -1).unwrap_or(0);
        let runs = self.runs_in(&view.file, block_range(&entries, index, view.boundary.header), Wait::Yes)?;
        let kept: Vec<_> = runs.into_iter().take_while(|run| run.base < from).collect();
        if let (true, Some((end, last_epoch))) = (kept.is_empty(), before.filter(|(end, _)| *end > start)) {
            // The segment has replaced others and begins with a gap.
            return Ok(Some(CutPlan { segments: segments - 1, part: None, end, last_epoch }));
        }
        let Some(last) = kept.last().filter(|last| last.next_offset > start) else {
            return Ok(Some(nothing));
        };
        if last.next_offset > from {
            return Err(out_of_range);
        }
        let live =
            |runs: &[RunInfo]| greatest(runs.iter().filter(|run| run.next_offset > start).map(|run| run.max_timestamp));
        let first_live = block_of(&entries, start).unwrap_or(0).min(index);
        let between = greatest(entries[..index].iter().skip(first_live + 1).map(|entry| entry.max_timestamp));
        let mut live_max_timestamp = live(&kept).max(between);
        if first_live < index {
            let range = block_range(&entries, first_live, view.boundary.header);
            live_max_timestamp = live_max_timestamp.max(live(&self.runs_in(&view.file, range, Wait::Yes)?));
        }
        entries.truncate(index + 1);
        entries[index].max_timestamp = greatest(kept.iter().map(|run| run.max_timestamp));
        let part = Segment {
            file: view.file,
            end: last.next_offset,
            boundary: last.span.after(),
            freed_bytes,
            first_previous_end,
            last_position: last.span.header,
            last_epoch: last.epoch,
            max_timestamp: greatest(entries.iter().map(|entry| entry.max_timestamp)),
            live_max_timestamp,
            sealed: false,
            covered_bytes: 0,
            recent: entries,
        };
        Ok(Some(CutPlan { segments, end: part.end, last_epoch: part.last_epoch, part: Some(part) }))
    }

    /// What changes if the start moves to `upto`; `None` if the start is already there or later.
    pub(super) fn plan_advance(&self, upto: Offset) -> Answer<Option<AdvancePlan>> {
        let inner = self.inner();
        inner.check_open()?;
        if upto > inner.offsets.end {
            return Err(inner.out_of_range());
        }
        if upto <= inner.offsets.start {
            return Ok(None);
        }
        let dropped = inner.segments.partition_point(|segment| segment.end <= upto);
        let Some(first) = inner.segments.get(dropped) else {
            let epoch_before_start = inner.offsets.last_epoch;
            return Ok(Some(AdvancePlan { dropped, epoch_before_start, live_max_timestamp: None }));
        };
        if first.file.base >= upto {
            let before = dropped.checked_sub(1).map(|last| inner.segments[last].last_epoch);
            let epoch_before_start = before.unwrap_or(inner.offsets.epoch_before_start);
            return Ok(Some(AdvancePlan { dropped, epoch_before_start, live_max_timestamp: None }));
        }
        let view = View::from(first);
        let before = dropped.checked_sub(1).map(|last| inner.segments[last].last_epoch);
        let epoch_otherwise = before.unwrap_or(inner.offsets.epoch_before_start);
        drop(inner);

        let (epoch, live) = self.scan_start(&view, upto)?;
        let epoch_before_start = epoch.unwrap_or(epoch_otherwise);
        Ok(Some(AdvancePlan { dropped, epoch_before_start, live_max_timestamp: Some(live) }))
    }

    /// For the segment that contains `start`: the leader epoch of the last run that begins before `start`, and the
    /// greatest timestamp of the runs that extend past it.
    pub(super) fn scan_start(
        &self,
        view: &View,
        start: Offset,
    ) -> Result<(Option<LeaderEpoch>, Timestamp), LookupError> {
        let entries = self.all_entries(view, Wait::Yes)?;
        let index = block_of(&entries, start + -1).unwrap_or(0);
        let runs = self.runs_in(&view.file, block_range(&entries, index, view.boundary.header), Wait::Yes)?;
        let epoch = runs.iter().take_while(|run| run.base < start).last().map(|run| run.epoch);
        let rest = entries[index + 1..].iter().map(|entry| entry.max_timestamp);
        let live = runs.iter().filter(|run| run.next_offset > start).map(|run| run.max_timestamp);
        Ok((epoch, greatest(live.chain(rest))))
    }
}
