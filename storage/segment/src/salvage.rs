//! Lets a log open although a range of it is damaged. No payload is deleted, and the added files have the usual formats.
//!
//! | Damage | What is added |
//! |---|---|
//! | segments are missing before another one | a segment with one invalid frame for their offsets: a *stand-in* |
//! | a frame that opening reads is invalid, and it or a later one in its file has a valid header | an index file that covers it |
//! | the last frames of a segment before another one are lost | a stand-in for them. Their corrupt data moves to a file `.cut` |
//!
//! Reads of the range then fail like those of any damaged frame. The offsets of a damaged end of the last segment are unknown,
//! so the log stays closed until the caller asks for its truncation.

use crate::disk::{Disk, DiskFile, Durable, Wait, read_full, remove_if_there, replace};
use crate::extent::Boundary;
use crate::frame::{FrameHeader, HEADER_BYTES};
use crate::index::{self, Covered};
use crate::log::{cut_file, find_frame, walk};
use crate::recover::summary;
use crate::scan::is_zeros;
use crate::segment::{RunInfo, Segment, SegmentFile};
use bytes::Bytes;
use chronik_base::ids::{LeaderEpoch, LogId, Offset};
use chronik_base::time::Timestamp;
use chronik_base::wal::Run;
use std::collections::BTreeMap;
use std::io;
use std::ops::{ControlFlow, Range};
use std::path::Path;
use std::sync::Arc;

/// The payload of a stand-in, and the wrong checksum that its header has.
pub const STAND_IN: Bytes = Bytes::from_static(b"missing");
pub const STAND_IN_CHECKSUM: u32 = 0;
pub const STAND_IN_BYTES: u64 = HEADER_BYTES as u64 + 7;

/// The maximum size of the corrupt data that is moved. It is held in memory.
const CUT_BYTES_MAX: u64 = 64 << 20;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Salvage {
    PassOver,
    Truncate,
    /// Truncate after the whole segment was copied.
    KeepEnd,
}

/// Called with the path of the last segment and its size before that loses bytes. Returns whether it may.
type Keep<'a> = &'a dyn Fn(&Path, u64) -> io::Result<bool>;

/// Opening has found damage at `offset`. Returns whether anything was changed.
pub fn salvage(disk: &dyn Disk, id: LogId, offset: Offset, how: Salvage, keep: Keep<'_>) -> io::Result<bool> {
    let dir: Arc<Path> = Path::new(&id.to_string()).into();
    let entries = crate::control::Control::load(disk, &dir).and_then(|_| disk.entries(&dir));
    let entries = match entries {
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::InvalidData) => return Ok(false),
        outcome => outcome?,
    };
    let files: BTreeMap<_, _> =
        entries.iter().filter_map(|it| Some((SegmentFile::base_of(&it.name)?, it.bytes))).collect();
    let indexes = entries.iter().filter_map(|it| SegmentFile::base_of_index(&it.name)).collect();
    let log = Files { disk, id, dir, files, indexes };
    if how != Salvage::PassOver {
        return log.truncate(offset, keep);
    }
    // A segment that is too short is reported with its end.
    Ok(log.pass_over(offset)? || log.cut_end(offset + 1)? || log.cut_end(offset)?)
}

struct Files<'a> {
    disk: &'a dyn Disk,
    id: LogId,
    dir: Arc<Path>,
    /// The sizes of the segments.
    files: BTreeMap<Offset, u64>,
    indexes: Vec<Offset>,
}

impl Files<'_> {
    fn at(&self, base: Offset) -> Arc<SegmentFile> {
        Arc::new(SegmentFile::new(0, self.id, base, self.dir.clone()))
    }

    /// The first header of the next segment.
    fn header_from(&self, offset: Offset) -> io::Result<Option<FrameHeader>> {
        let Some(next) = self.files.range(offset..).next().map(|(base, _)| self.at(*base)) else { return Ok(None) };
        Ok(FrameHeader::decode(&header_at(&*self.disk.open(&next.path())?, 0)?, next.salt))
    }

    /// Replaces the lost end of the last segment that begins below this offset.
    fn cut_end(&self, below: Offset) -> io::Result<bool> {
        let (Self { disk, dir, .. }, before) = (self, self.files.range(..below).next_back());
        let Some(((&base, &bytes), next)) = before.zip(self.header_from(below)?) else { return Ok(false) };
        let open = disk.open(&self.at(base).path())?;
        let segment = headers_through(self.at(base), &*open, bytes, Offset(i64::MAX))?;
        let (end, cut_bytes) = (segment.boundary, bytes.saturating_sub(segment.boundary.data));
        let is_uncut = cut_bytes > 0 || summary(*disk, &segment.file)?.is_none_or(|it| it.bytes != end.header);
        let was_interrupted = segment.end == next.previous_end && next.payload_crc == STAND_IN_CHECKSUM && is_uncut;
        if !(segment.end < next.previous_end || was_interrupted) || cut_bytes > CUT_BYTES_MAX {
            return Ok(false);
        }
        self.save_cut_bytes(&*open, &segment, cut_bytes)?;
        // Without it, the later segments could look like a torn tail.
        self.add_stand_in(segment.end, &next)?;
        if !segment.is_empty() {
            open.detach_page(end.data);
            cut_file(&*open, end)?;
            cover(*disk, dir, &segment)?;
        }
        Ok(true)
    }

    /// Removes what follows the last valid header, if the damage is in the last segment or after it.
    fn truncate(&self, offset: Offset, keep: Keep<'_>) -> io::Result<bool> {
        let (Self { disk, dir, .. }, last) = (self, self.files.last_key_value());
        let remove = |path: &Path| remove_if_there(*disk, path).and_then(|()| disk.sync_dir(dir));
        if self.indexes.contains(&offset) && last.is_none_or(|(base, _)| *base < offset) {
            return remove(&self.at(offset).index_path()).map(|()| true);
        }
        let Some((&base, &bytes)) = last.filter(|(base, _)| **base <= offset) else { return Ok(false) };
        let open = disk.open(&self.at(base).path())?;
        let segment = headers_through(self.at(base), &*open, bytes, Offset(i64::MAX))?;
        let (end, cut_bytes) = (segment.boundary, bytes.saturating_sub(segment.boundary.data));
        if cut_bytes == 0 && summary(*disk, &segment.file)?.is_some_and(|it| it.bytes == end.header) {
            return Ok(false);
        }
        if !is_zeros(&*open, end.data..bytes)? && !keep(&segment.file.path(), bytes)? {
            return Ok(false);
        }
        self.save_cut_bytes(&*open, &segment, cut_bytes.min(CUT_BYTES_MAX))?;
        if segment.is_empty() {
            remove(&segment.file.path())?;
        } else {
            open.detach_page(end.data);
            cut_file(&*open, end)?;
            cover(*disk, dir, &segment)?;
        }
        Ok(true)
    }

    /// Copies so many bytes after the valid frames to a file of their own.
    fn save_cut_bytes(&self, open: &dyn DiskFile, segment: &Segment, bytes: u64) -> io::Result<()> {
        if bytes == 0 {
            return Ok(());
        }
        let mut kept = vec![0; bytes as usize];
        read_full(open, &mut kept, segment.boundary.data, Wait::Yes)?;
        replace(self.disk, &self.dir, &format!("{}.cut", SegmentFile::name(segment.end)), &kept, Durable::Now)
    }

    fn pass_over(&self, offset: Offset) -> io::Result<bool> {
        let (disk, dir, file_at) = (self.disk, &self.dir, |base| self.at(base));
        if let Some((&base, &bytes)) = self.files.range(..=offset).next_back() {
            let (file, open) = (file_at(base), disk.open(&file_at(base).path())?);
            let covered = summary(disk, &file)?.map_or(0, |covered| covered.bytes);
            if covered == STAND_IN_BYTES && bytes > covered {
                // The missing segment was put back without its index.
                return remove_if_there(disk, &file.index_path()).map(|()| true);
            }
            let segment = headers_through(file, &*open, bytes, offset)?;
            if segment.end > offset {
                let covers_more = segment.boundary.header > covered;
                return if covers_more { cover(disk, dir, &segment).map(|()| true) } else { Ok(false) };
            }
            if base == offset || !is_zeros(&*open, segment.boundary.data..bytes)? {
                return Ok(false);
            }
        }
        self.header_from(offset)?.map_or(Ok(false), |next| self.add_stand_in(offset, &next))
    }

    /// For the offsets up to the segment with this `first` header. Returns whether there are any.
    fn add_stand_in(&self, offset: Offset, first: &FrameHeader) -> io::Result<bool> {
        let (disk, dir, file_at) = (self.disk, &self.dir, |base| self.at(base));
        let missing = offset..first.previous_end;
        if missing.is_empty() {
            return Ok(false);
        }
        for &base in self.indexes.iter().filter(|it| missing.contains(it)) {
            remove_if_there(disk, &file_at(base).index_path())?;
        }
        // With the next record's time, retention deletes the stand-in in turn.
        let (run, mut segment) = (stand_in(missing, first.max_timestamp), Segment::new(file_at(offset), offset));
        let info = RunInfo::of(&run, Boundary::default().next_span(STAND_IN.len() as u32, false));
        let header = FrameHeader { payload_crc: STAND_IN_CHECKSUM, ..info.header(&run.bytes, offset, run.next_offset) };
        let frame = [&header.encode(segment.file.salt)[..], &STAND_IN].concat();
        replace(disk, dir, &SegmentFile::name(offset), &frame, Durable::Now)?;
        segment.push(info);
        cover(disk, dir, &segment).map(|()| true)
    }
}

/// Whether the file with this base is a stand-in, and a segment with some of its offsets has been put back.
pub fn is_outdated(disk: &dyn Disk, id: LogId, files: &BTreeMap<Offset, u64>, base: Offset) -> io::Result<bool> {
    let file_at = |base| Arc::new(SegmentFile::new(0, id, base, Path::new(&id.to_string()).into()));
    let header = FrameHeader::decode(&header_at(&*disk.open(&file_at(base).path())?, 0)?, file_at(base).salt);
    let Some(header) = header.filter(|it| it.payload_crc == STAND_IN_CHECKSUM) else { return Ok(false) };
    if let Some((&before, &bytes)) = files.range(..base).next_back()
        && headers_through(file_at(before), &*disk.open(&file_at(before).path())?, bytes, base)?.end > base
    {
        return Ok(true);
    }
    Ok(files.range(base + 1..).next().is_some_and(|(next, _)| *next < header.next_offset))
}

pub fn stand_in(offsets: Range<Offset>, max_timestamp: Timestamp) -> Run {
    Run { base: offsets.start, next_offset: offsets.end, epoch: LeaderEpoch(0), max_timestamp, bytes: STAND_IN.into() }
}

fn header_at(file: &dyn DiskFile, position: u64) -> io::Result<[u8; HEADER_BYTES]> {
    let mut header = [0; HEADER_BYTES];
    read_full(file, &mut header, position, Wait::Yes).map(|_| header)
}

/// The segment up to the first valid header that extends past `offset`. Payloads must exist, but are not checked.
fn headers_through(file: Arc<SegmentFile>, open: &dyn DiskFile, bytes: u64, offset: Offset) -> io::Result<Segment> {
    let (salt, mut segment) = (file.salt, Segment::new(file.clone(), file.base));
    let mut is_cut = false;
    while let (from, end) = (segment.boundary.header, segment.end)
        && end <= offset
        && !is_cut
        && let Some((position, first)) = find_frame(open, from..bytes, salt, Wait::Yes, |it| it.base >= end)?
    {
        if position == 0 {
            segment.first_previous_end = first.previous_end;
        } else if segment.is_empty() {
            segment.skip_to(position, &first);
        }
        let walked = walk(open, salt, position..bytes, Wait::Yes, |position, header| {
            is_cut = header.span(position).end() > bytes;
            if is_cut {
                return ControlFlow::Break(());
            }
            segment.push(RunInfo::at(position, header));
            if segment.end > offset { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        if walked.as_ref().is_err_and(|error| error.kind() != io::ErrorKind::InvalidData) {
            walked?;
        }
        is_cut |= segment.end == end;
    }
    Ok(segment)
}

fn cover(disk: &dyn Disk, dir: &Path, segment: &Segment) -> io::Result<()> {
    let open = disk.open(&segment.file.path())?;
    open.sync_data()?;
    let Segment { first_previous_end, max_timestamp, last_position, .. } = *segment;
    let last_crc = FrameHeader::crc(&header_at(&*open, last_position)?);
    let covered =
        Covered { bytes: segment.boundary.header, first_previous_end, max_timestamp, last_position, last_crc };
    let name = SegmentFile::index_name(segment.file.base);
    replace(disk, dir, &name, &index::encode(&covered, &segment.recent), Durable::Now)
}
