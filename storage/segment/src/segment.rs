//! State of one segment, and how to find its runs.
//!
//! This state is *logical*: it changes when a call is ordered, under the log's lock. The log's writer updates the file
//! later. So the position of a run in its file is known before the run is written.

use crate::disk::DiskFile;
use crate::extent::{Boundary, Span};
use crate::frame::{self, FrameHeader};
use crate::index::{BLOCK_BYTES, Entry};
use chronik_base::ids::{LeaderEpoch, LogId, Offset};
use chronik_base::payload::Payload;
use chronik_base::time::Timestamp;
use chronik_base::wal::{Run, SegmentInfo};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

/// Identity and file names of a segment.
#[derive(Debug)]
pub struct SegmentFile {
    /// Unique in this process, unlike the base.
    pub number: u64,
    pub base: Offset,
    /// Salt of the frame checksums, see [`frame::salt`].
    pub salt: u32,
    dir: Arc<Path>,
    /// Held during a sync.
    has_sync_failed: Mutex<bool>,
    is_padded: AtomicBool,
}

impl SegmentFile {
    pub fn new(number: u64, log: LogId, base: Offset, dir: Arc<Path>) -> Self {
        let salt = frame::salt(log, base);
        Self { number, base, salt, dir, has_sync_failed: Mutex::new(false), is_padded: AtomicBool::new(false) }
    }

    /// A direct write is about to leave zeros after the frames.
    pub fn record_padding(&self) {
        self.is_padded.store(true, Ordering::Relaxed);
    }

    pub fn is_padded(&self) -> bool {
        self.is_padded.load(Ordering::Relaxed)
    }

    /// Syncs the segment through one of its descriptors. The log and the journal both do that, and the kernel may report
    /// lost data to only one of them. So the syncs of a segment do not overlap, and all fail after the first failure.
    pub fn sync(&self, file: &dyn DiskFile) -> io::Result<()> {
        self.unless_failed(|| file.sync_data())
    }

    /// The same for [`DiskFile::check_written`].
    pub fn check_written(&self, file: &dyn DiskFile) -> io::Result<()> {
        self.unless_failed(|| file.check_written())
    }

    fn unless_failed(&self, sync: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let mut has_failed = self.has_sync_failed.lock().unwrap_or_else(PoisonError::into_inner);
        if *has_failed {
            return Err(io::Error::other(format!("an earlier sync of {} has failed", self.path().display())));
        }
        sync().inspect_err(|_| *has_failed = true)
    }

    /// Log file name. Names sort in the order of their offsets.
    pub fn name(base: Offset) -> String {
        format!("{:020}.log", base.0)
    }

    pub fn index_name(base: Offset) -> String {
        format!("{:020}.index", base.0)
    }

    /// The base offset in the name of a segment file.
    pub fn base_of(name: &str) -> Option<Offset> {
        let digits = name.strip_suffix(".log")?;
        let base = digits.parse().ok().map(Offset).filter(|base| *base >= Offset::ZERO)?;
        (Self::name(base) == name).then_some(base)
    }

    /// The base offset in the name of an index file.
    pub fn base_of_index(name: &str) -> Option<Offset> {
        let digits = name.strip_suffix(".index")?;
        let base = digits.parse().ok().map(Offset).filter(|base| *base >= Offset::ZERO)?;
        (Self::index_name(base) == name).then_some(base)
    }

    pub fn path(&self) -> PathBuf {
        self.dir.join(Self::name(self.base))
    }

    pub fn index_path(&self) -> PathBuf {
        self.dir.join(Self::index_name(self.base))
    }
}

/// A run without its payload, and its position in the file.
#[derive(Clone, Copy, Debug)]
pub struct RunInfo {
    pub base: Offset,
    pub next_offset: Offset,
    pub max_timestamp: Timestamp,
    pub epoch: LeaderEpoch,
    pub span: Span,
}

impl RunInfo {
    pub fn of(run: &Run, span: Span) -> Self {
        Self { base: run.base, next_offset: run.next_offset, max_timestamp: run.max_timestamp, epoch: run.epoch, span }
    }

    /// The run whose header is at `position`.
    pub fn at(position: u64, header: &FrameHeader) -> Self {
        let FrameHeader { base, next_offset, max_timestamp, epoch, .. } = *header;
        Self { base, next_offset, max_timestamp, epoch, span: header.span(position) }
    }

    pub fn header(&self, payload: &Payload, previous_end: Offset, durable_end: Offset) -> FrameHeader {
        FrameHeader {
            payload_bytes: self.span.payload_bytes,
            payload_crc: payload.crc32c(),
            base: self.base,
            next_offset: self.next_offset,
            previous_end,
            durable_end,
            max_timestamp: self.max_timestamp,
            epoch: self.epoch,
            // Fits: the runs of a table have a limited size.
            payload_distance: (self.span.payload - self.span.header) as u32,
            slots_after: self.span.slots_after,
        }
    }
}

#[derive(Debug)]
pub struct Segment {
    pub file: Arc<SegmentFile>,
    /// Next offset of the last run; the base if there are no runs.
    pub end: Offset,
    /// The end of the frames in the file.
    pub boundary: Boundary,
    /// Length of the part at the beginning whose space was freed. See `log/free`.
    pub freed_bytes: u64,
    /// End of the log before the first run of this segment.
    pub first_previous_end: Offset,
    /// Position of the last run.
    pub last_position: u64,
    pub last_epoch: LeaderEpoch,
    pub max_timestamp: Timestamp,
    /// Greatest timestamp of the runs that extend past the log's start.
    pub live_max_timestamp: Timestamp,
    pub sealed: bool,
    /// An index file covers the frames before this position. Opening the log does not read them.
    pub covered_bytes: u64,
    /// Index entries of the blocks after the covered part.
    pub recent: Vec<Entry>,
}

/// The sums over several segments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Totals {
    pub bytes: u64,
    /// Of the runs that extend past the log's start.
    pub max_timestamp: Timestamp,
}

impl Default for Totals {
    fn default() -> Self {
        Self { bytes: 0, max_timestamp: Timestamp::NONE }
    }
}

impl Totals {
    /// Adds a segment.
    pub fn and(self, segment: &Segment) -> Self {
        Self { bytes: self.bytes + segment.size(), max_timestamp: self.max_timestamp.max(segment.live_max_timestamp) }
    }
}

impl Segment {
    pub fn new(file: Arc<SegmentFile>, previous_end: Offset) -> Self {
        Self {
            end: file.base,
            file,
            boundary: Boundary::default(),
            freed_bytes: 0,
            first_previous_end: previous_end,
            last_position: 0,
            last_epoch: LeaderEpoch::default(),
            max_timestamp: Timestamp::NONE,
            live_max_timestamp: Timestamp::NONE,
            sealed: false,
            covered_bytes: 0,
            recent: Vec::new(),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.boundary.header == 0
    }

    /// Adds a run at the end.
    pub fn push(&mut self, run: RunInfo) {
        let position = run.span.header;
        match self.recent.last_mut() {
            Some(block) if position - block.position < BLOCK_BYTES => {
                block.max_timestamp = block.max_timestamp.max(run.max_timestamp);
            }
            _ => self.recent.push(Entry {
                base: run.base,
                max_timestamp: run.max_timestamp,
                position,
                previous: self.last_position,
            }),
        }
        self.end = run.next_offset;
        self.boundary = run.span.after();
        self.last_position = position;
        self.last_epoch = run.epoch;
        self.max_timestamp = self.max_timestamp.max(run.max_timestamp);
        self.live_max_timestamp = self.live_max_timestamp.max(run.max_timestamp);
    }

    /// Begins the segment again after a part whose frames were freed. `next` is the frame at `position`.
    pub fn skip_to(&mut self, position: u64, next: &FrameHeader) {
        *self = Self { sealed: self.sealed, ..Self::new(self.file.clone(), self.file.base) };
        // One run stands for all of them. No read gets there, because it lies below the log's start.
        self.push(RunInfo {
            base: self.file.base,
            next_offset: next.previous_end,
            max_timestamp: Timestamp::NONE,
            epoch: next.epoch,
            span: Boundary::default().next_span(0, false),
        });
        self.boundary = Boundary::between_extents(position);
        self.freed_bytes = position;
    }

    /// The space that the frames take, without free slots.
    pub fn size(&self) -> u64 {
        self.boundary.used_bytes().saturating_sub(self.freed_bytes)
    }

    pub fn info(&self) -> SegmentInfo {
        SegmentInfo {
            base: self.file.base,
            end: self.end,
            bytes: self.size(),
            max_timestamp: self.max_timestamp,
            sealed: self.sealed,
        }
    }
}
