//! Reads: from the tail if it covers the range, otherwise from files by position. Each frame's checksum is checked, also in
//! the page cache: the kernel may have read it from the device again, and Kafka's checksum does not cover a batch's offset.
//!
//! A read first runs on the calling thread with operations that do not wait for the device. If that is not possible, it
//! runs on a reader thread. One answer may combine several parts, from files and then from the tail. The frame headers
//! are removed without another copy: the payloads are slices of one buffer, and adjacent ones share a slice.
//!
//! A read from a file ends at its limit of bytes, or at its last offset, which the index locates.

use super::in_files::{Headers, RUN_BYTES_MIN};
use super::lookup::{LookupError, block_range};
use super::replace::Layout;
use super::{Answer, BOOKMARKS_MAX, Bookmark, SegmentLog, Tables};
use crate::buffers::{SCRATCH_BYTES, with_scratch};
use crate::disk::{Shortage, Wait, read_full};
use crate::extent::{Boundary, Span, TABLE_BYTES, TABLE_RUN_BYTES_MAX};
use crate::frame::{FrameHeader, HEADER_BYTES};
use crate::handles::Handle;
use crate::index::block_of;
use crate::segment::{Segment, SegmentFile};
use crate::threads::Lane;
use bytes::{Buf, Bytes};
use chronik_base::crc32c;
use chronik_base::ids::Offset;
use chronik_base::pending::{Done, Started};
use chronik_base::wal::{Chunk, ReadRange, WalError};
use smallvec::SmallVec;
use std::io;
use std::ops::Range;
use std::sync::Arc;

/// Bytes read in addition to the requested size, so that the frame headers do not displace the last run.
const HEADERS_BYTES: u64 = 4 << 10;

/// The same for a small read without tables. A batch is about as long as its header or longer, so the headers take at most as
/// much as the runs. Copying 4 KiB more for each batch of 1 KiB would take about 7 % of a fetch's processor time.
const HEADERS_BYTES_MIN: u64 = 1 << 10;

/// Number of attempts of a read that fail because the log was truncated at the same time.
pub(super) const ATTEMPTS_MAX: usize = 16;

/// Number of attempts of a read that lacks a file descriptor or memory. They take some seconds together, because
/// callers do not wait forever.
const RETRIES_MAX: u32 = 50;

/// Result of one attempt.
pub(super) enum Try<T> {
    Answer(Answer<T>),
    WouldBlock,
    /// A resource was missing that may become available again.
    Unavailable(io::Error),
}

impl<T> From<Result<T, LookupError>> for Try<T> {
    fn from(outcome: Result<T, LookupError>) -> Self {
        match outcome {
            Ok(answer) => Try::Answer(Ok(answer)),
            Err(LookupError::WouldBlock) => Try::WouldBlock,
            Err(LookupError::Io(error)) if Shortage::of(&error).is_some() => Try::Unavailable(error),
            Err(error) => Try::Answer(Err(error.into())),
        }
    }
}

/// The answer that is being built.
struct ReadBuilder {
    range: ReadRange,
    chunk: Chunk,
}

impl ReadBuilder {
    fn is_empty(&self) -> bool {
        self.chunk.base == self.chunk.next_offset
    }

    fn bytes_left(&self) -> u64 {
        self.range.max_bytes.saturating_sub(self.chunk.bytes.len()) as u64
    }

    /// Whether a run may be added.
    fn takes(&self, next_offset: Offset, bytes: usize) -> bool {
        takes(&self.range, self.bytes_left() as usize, self.is_empty(), next_offset, bytes)
    }

    /// Adds the payloads of frames, which are slices of `buffer`.
    fn add(&mut self, frames: Frames, mut buffer: Bytes) {
        self.advance(frames.base, frames.next_offset);
        match &frames.payloads[..] {
            // This needs no other reference to the buffer.
            [only] if only.end == buffer.len() => {
                buffer.advance(only.start);
                self.chunk.bytes.push(buffer);
            }
            all => all.iter().for_each(|payload| self.chunk.bytes.push(buffer.slice(payload.clone()))),
        }
    }

    /// Updates the offsets after a run was added.
    fn advance(&mut self, base: Offset, next_offset: Offset) {
        if self.is_empty() {
            self.chunk.base = base;
        }
        self.chunk.next_offset = next_offset;
    }
}

/// Whether a run fits into an answer with `bytes_left` more bytes.
pub(super) fn takes(range: &ReadRange, bytes_left: usize, is_first: bool, next_offset: Offset, bytes: usize) -> bool {
    next_offset <= range.upto && (bytes <= bytes_left || is_first && range.min_one)
}

/// Complete and valid frames at the beginning of a buffer.
struct Frames {
    /// The ranges of adjacent payloads in the buffer.
    payloads: SmallVec<[Range<usize>; 4]>,
    base: Offset,
    next_offset: Offset,
    /// The last frame, if there is any.
    last: Option<Span>,
    /// Whether the next frame may fit as well.
    more: bool,
}

/// Bytes of a file, and their position in it.
#[derive(Clone, Copy)]
pub(super) struct Window<'a> {
    pub at: u64,
    pub bytes: &'a [u8],
}

impl<'a> Window<'a> {
    /// The bytes from `position` on. Empty if the position is outside.
    pub fn bytes_from(&self, position: u64) -> &'a [u8] {
        position.checked_sub(self.at).and_then(|inside| self.bytes.get(inside as usize..)).unwrap_or_default()
    }
}

/// Position of a run in a segment.
enum RunPosition {
    At(u64),
    /// In the block at this range.
    Within(Range<u64>),
    /// In a block that only the index file lists. The value is the length that the index file covers.
    Covered(u64),
}

/// Range to read from a file. It is created under the lock and used without it.
pub(super) struct Piece {
    pub file: Arc<SegmentFile>,
    position: RunPosition,
    /// End of the frames that the file contains.
    pub end: Boundary,
    pub has_tables: bool,
    /// See [`super::Reads::large_runs`].
    has_large_runs: bool,
    /// End offset of the last of these frames.
    pub log_end: Offset,
    pub layout: Layout,
    /// The first run that is not wanted, if it is in the same file.
    limit: Option<RunPosition>,
}

impl Piece {
    /// Whether the index file must be read to find the first run.
    pub fn lacks_index(&self, handle: &Handle) -> bool {
        matches!(self.position, RunPosition::Covered(_)) && handle.entries().is_none()
    }
}

/// Next step of a read.
enum Step {
    Finished,
    Read(Piece),
}

impl SegmentLog {
    /// Completes at once if that does not require waiting for the device, otherwise on a reader thread.
    pub(super) fn inline_or_later<T: Send + 'static>(
        &self,
        done: Done<Answer<T>>,
        attempt: impl Fn(&SegmentLog, Wait) -> Try<T> + Send + 'static,
    ) -> Started<Answer<T>> {
        if let Try::Answer(answer) = attempt(self, Wait::No) {
            return Started::Now(answer);
        }
        let Some(log) = self.arc() else { return Started::Now(Err(WalError::Closed)) };
        self.shared.callers.call(done, |done| {
            self.shared.threads.run(Lane::Read, Box::new(move || log.answer_later(done, attempt, RETRIES_MAX)));
            Started::Later
        })
    }

    fn answer_later<T: Send + 'static>(
        self: Arc<Self>,
        done: Done<Answer<T>>,
        attempt: impl Fn(&SegmentLog, Wait) -> Try<T> + Send + 'static,
        tries: u32,
    ) {
        match attempt(&self, Wait::Yes) {
            Try::Answer(answer) => done.complete(answer),
            Try::Unavailable(_) if tries > 1 => {
                let shared = self.shared.clone();
                shared.run_later(Lane::Read, move || self.answer_later(done, attempt, tries - 1));
            }
            Try::Unavailable(error) => done.complete(Err(LookupError::Io(error).into())),
            Try::WouldBlock => done.complete(Err(LookupError::WouldBlock.into())),
        }
    }

    pub(super) fn try_read(&self, range: ReadRange, wait: Wait) -> Try<Chunk> {
        let chunk = Chunk { base: range.from, next_offset: range.from, ..Chunk::default() };
        let mut builder = ReadBuilder { range, chunk };
        for _ in 0..ATTEMPTS_MAX {
            let piece = match self.next_step(&mut builder) {
                Ok(Step::Finished) => return Try::Answer(Ok(builder.chunk)),
                Ok(Step::Read(piece)) => piece,
                Err(_) if !builder.is_empty() => return Try::Answer(Ok(builder.chunk)),
                Err(error) => return Try::Answer(Err(error)),
            };
            match self.read_piece(&piece, &mut builder, wait) {
                Ok(true) => {}
                Ok(false) => return Try::Answer(Ok(builder.chunk)),
                // The data collected before the error is valid.
                Err(_) if !builder.is_empty() => return Try::Answer(Ok(builder.chunk)),
                Err(LookupError::Stale) => {}
                // The start has moved during the read, and freed space reads as zeros.
                Err(LookupError::Damaged(_)) if range.from < self.inner().offsets.start => {}
                Err(error) => return Err(error).into(),
            }
        }
        if builder.is_empty() { Err(LookupError::Stale).into() } else { Try::Answer(Ok(builder.chunk)) }
    }

    /// Adds the runs that the tail contains, or returns the range to read before them.
    fn next_step(&self, builder: &mut ReadBuilder) -> Answer<Step> {
        let inner = self.inner();
        if inner.closing.closed {
            return Err(WalError::Closed);
        }
        let from = builder.chunk.next_offset;
        if from < inner.offsets.start || from > inner.offsets.end {
            return Err(inner.out_of_range());
        }
        if from == inner.offsets.end || from >= builder.range.upto || !builder.is_empty() && builder.bytes_left() == 0 {
            return Ok(Step::Finished);
        }
        if inner.failed.is_some() && from >= inner.offsets.written_end {
            // This run was ordered, but it will never be written and is not kept.
            return inner.check_open().map(|()| Step::Finished);
        }
        if inner.tail.covers(from) {
            for run in inner.tail.past(from) {
                if !builder.takes(run.info.next_offset, run.payload.len()) {
                    break;
                }
                builder.advance(run.info.base, run.info.next_offset);
                builder.chunk.bytes.append(run.payload.clone());
            }
            return Ok(Step::Finished);
        }
        let Some(piece) = inner.piece(from) else { return Ok(Step::Finished) };
        let upto = builder.range.upto;
        // A limit within the tail is near the end of the file.
        let segment = (upto < piece.log_end && !inner.tail.covers(upto)).then(|| inner.segment_of(piece.file.number));
        Ok(Step::Read(Piece { limit: segment.flatten().map(|segment| first_run_position(segment, upto)), ..piece }))
    }

    /// Adds runs from the file. Returns whether to continue.
    fn read_piece(&self, piece: &Piece, builder: &mut ReadBuilder, wait: Wait) -> Result<bool, LookupError> {
        let handle = self.handle(&piece.file, wait)?;
        let position = self.position_of(piece, &handle, builder.chunk.next_offset, wait)?;
        self.read_frames(piece, &handle, position, builder, wait)
    }

    /// Position of the first frame that extends past `from`.
    pub(super) fn position_of(
        &self,
        piece: &Piece,
        handle: &Handle,
        from: Offset,
        wait: Wait,
    ) -> Result<u64, LookupError> {
        let within = |range| self.find_in(piece, handle, range, from, wait).map(|found| found.map(|span| span.header));
        let found = match &piece.position {
            RunPosition::At(position) => Some(*position),
            RunPosition::Within(range) => within(range.clone())?,
            &RunPosition::Covered(bytes) => {
                let entries = self.entries(&piece.file, handle, bytes, wait)?;
                let index = block_of(&entries, from).unwrap_or(0);
                match within(block_range(&entries, index, bytes))? {
                    None if index + 1 < entries.len() => within(block_range(&entries, index + 1, bytes))?,
                    found => found,
                }
            }
        };
        // `from` lies in an offset gap at the end of the block, so the run is the first one of the next block.
        Ok(match (found, &piece.position) {
            (Some(position), _) => position,
            (None, RunPosition::Within(range)) => range.end,
            (None, RunPosition::Covered(bytes)) => *bytes,
            (None, RunPosition::At(position)) => *position,
        })
    }

    /// Position of the first payload that extends past `upto`. Its header and all earlier frames lie before it. `None` if there
    /// is none in the block of `upto`, or if that block does not begin before `read_end`.
    fn position_of_limit(
        &self,
        piece: &Piece,
        handle: &Handle,
        upto: Offset,
        read_end: u64,
        wait: Wait,
    ) -> Result<Option<u64>, LookupError> {
        let block = match &piece.limit {
            Some(RunPosition::Within(block)) => block.clone(),
            &Some(RunPosition::Covered(bytes)) => {
                let entries = self.entries(&piece.file, handle, bytes, wait)?;
                block_range(&entries, block_of(&entries, upto).unwrap_or(0), bytes)
            }
            Some(RunPosition::At(_)) | None => return Ok(None),
        };
        if block.start >= read_end {
            return Ok(None);
        }
        Ok(self.find_in(piece, handle, block, upto, wait)?.map(|span| span.payload))
    }

    /// Adds the frames from `position` on that fit.
    fn read_frames(
        &self,
        piece: &Piece,
        handle: &Handle,
        position: u64,
        builder: &mut ReadBuilder,
        wait: Wait,
    ) -> Result<bool, LookupError> {
        if position >= piece.end.header {
            return Err(LookupError::Stale);
        }
        if !piece.has_tables {
            return self.read_window(piece, handle, Window { at: position, bytes: &[] }, position, builder, wait);
        }
        // The payloads of earlier runs may lie between the table and the first payload that is needed.
        let mut table = [0; TABLE_BYTES];
        let read = read_full(&*handle.file, &mut table, position, wait)?;
        let first = FrameHeader::decode(&table[..read], piece.file.salt).map(|header| header.span(position));
        let at = first.map_or(position, |first| first.added().start.min(piece.end.data));
        self.read_window(piece, handle, Window { at: position, bytes: &table[..read] }, at, builder, wait)
    }

    /// Reads from `at` on, and adds the frames that begin with `table`. It has their headers that lie before `at`.
    fn read_window(
        &self,
        piece: &Piece,
        handle: &Handle,
        table: Window<'_>,
        at: u64,
        builder: &mut ReadBuilder,
        wait: Wait,
    ) -> Result<bool, LookupError> {
        let file = &piece.file;
        let bytes_left = builder.bytes_left();
        let headers = if piece.has_tables { HEADERS_BYTES } else { bytes_left.clamp(HEADERS_BYTES_MIN, HEADERS_BYTES) };
        let wanted = bytes_left.saturating_add(bytes_left / 16 + headers);
        let mut bytes = wanted.min(piece.end.data - at);
        if piece.has_large_runs
            && let Some(end) = end_of_large_runs(piece, handle, table.at, builder)
        {
            bytes = bytes.min(end.saturating_sub(at).max(HEADER_BYTES as u64));
        }
        if bytes > SCRATCH_BYTES as u64 {
            match self.position_of_limit(piece, handle, builder.range.upto, at + bytes, wait) {
                Ok(Some(limit)) => bytes = bytes.min(limit.saturating_sub(at).max(HEADER_BYTES as u64)),
                Err(LookupError::WouldBlock) => return Err(LookupError::WouldBlock),
                // The wanted frames may be readable although later ones are not.
                Ok(None) | Err(_) => {}
            }
        }
        loop {
            let find = |bytes: &[u8]| self.find_frames(piece, table, Window { at, bytes }, builder);
            let (frames, buffer) = if bytes <= SCRATCH_BYTES as u64 {
                // Copying only the frames that fit keeps the memory for many small answers low.
                with_scratch(|scratch| {
                    let read = read_full(&*handle.file, &mut scratch[..bytes as usize], at, wait)?;
                    let frames = find(&scratch[..read])?;
                    let needed = frames.last.map_or(HEADER_BYTES.min(read), |last| (last.end() - at) as usize);
                    Ok::<_, LookupError>((frames, Bytes::copy_from_slice(&scratch[..needed])))
                })?
            } else {
                let buffer = self.shared.read_buffers(self.id()).read(&*handle.file, bytes as usize, at, wait)?;
                (find(&buffer)?, buffer)
            };
            if let Some(last) = frames.last {
                let (end, mut inner) = (last.after(), self.inner());
                if inner.layout() != piece.layout || builder.chunk.next_offset < inner.offsets.start {
                    // The frames may be those of another file. Or they were freed or truncated since.
                    return Err(LookupError::Stale);
                }
                inner.reads.small_runs = end.data - at < (frames.payloads.len() * RUN_BYTES_MIN) as u64;
                inner.reads.large_runs = last.payload_bytes > TABLE_RUN_BYTES_MAX;
                inner.put_bookmark(frames.next_offset, file.number, end.header);
                drop(inner);
                let more = frames.more;
                builder.add(frames, buffer);
                return Ok(more);
            }
            // The buffer does not contain a whole frame: it is too small, or the file or the page cache contains less
            // than expected.
            let Some(header) = FrameHeader::decode(if at > table.at { table.bytes } else { &buffer }, file.salt) else {
                return Err(self.short(piece, builder, wait));
            };
            if !builder.takes(header.next_offset, header.payload_bytes as usize) {
                return Ok(false);
            }
            // Also refuses a header that claims more bytes than the file has, before memory is allocated for it.
            let end = header.span(table.at).end();
            if at + bytes >= end || end > piece.end.data {
                return Err(self.short(piece, builder, wait));
            }
            bytes = end - at;
        }
    }

    /// Handles a read that returned less than the file must contain.
    fn short(&self, piece: &Piece, builder: &ReadBuilder, wait: Wait) -> LookupError {
        match wait {
            Wait::No => LookupError::WouldBlock,
            Wait::Yes if self.inner().layout() != piece.layout => LookupError::Stale,
            Wait::Yes => LookupError::Damaged(builder.chunk.next_offset),
        }
    }

    /// Finds the frames from the beginning of `table` on that are complete in `window` and fit, and checks them.
    fn find_frames(
        &self,
        piece: &Piece,
        table: Window<'_>,
        window: Window<'_>,
        builder: &ReadBuilder,
    ) -> Result<Frames, LookupError> {
        let mut frames = Frames {
            payloads: SmallVec::new(),
            base: builder.chunk.next_offset,
            next_offset: builder.chunk.next_offset,
            last: None,
            more: true,
        };
        let mut bytes_left = builder.bytes_left() as usize;
        // Payloads ascend from here.
        let mut next = Boundary { header: table.at, data: window.at, slots: 0 };
        while next.header < piece.end.header {
            let bytes = if next.header < window.at { table } else { window }.bytes_from(next.header);
            if bytes.len() < HEADER_BYTES {
                break;
            }
            // A frame that extends past the end of the file's data would hide the runs after it.
            let follows = frames.next_offset.0 + 1..=piece.log_end.0;
            let is_next = |header: &FrameHeader| {
                follows.contains(&header.next_offset.0) && header.span(next.header).payload >= next.data
            };
            let Some(header) = FrameHeader::decode(bytes, piece.file.salt).filter(is_next) else {
                return self.valid_frames(piece, frames);
            };
            let span = header.span(next.header);
            let payload = (span.payload - window.at) as usize..(span.end() - window.at) as usize;
            let is_first = builder.is_empty() && frames.last.is_none();
            if !takes(&builder.range, bytes_left, is_first, header.next_offset, payload.len()) {
                frames.more = false;
                break;
            }
            if payload.end > window.bytes.len() {
                break;
            }
            if crc32c::crc32c(&window.bytes[payload.clone()]) != header.payload_crc {
                return self.valid_frames(piece, frames);
            }
            if frames.last.is_none() {
                frames.base = header.base;
            }
            (frames.next_offset, frames.last, next) = (header.next_offset, Some(span), span.after());
            bytes_left = bytes_left.saturating_sub(payload.len());
            match frames.payloads.last_mut() {
                Some(adjacent) if adjacent.end == payload.start => adjacent.end = payload.end,
                _ => frames.payloads.push(payload),
            }
        }
        Ok(frames)
    }

    /// The frames before invalid data. If there are none: an error for damaged data, or [`LookupError::Stale`] if the log
    /// was truncated meanwhile.
    fn valid_frames(&self, piece: &Piece, frames: Frames) -> Result<Frames, LookupError> {
        // The invalid data is cached now, and the kernel must not send it.
        self.inner().recent_runs.clear();
        if !frames.payloads.is_empty() {
            Ok(Frames { more: false, ..frames })
        } else if self.inner().layout() == piece.layout {
            Err(LookupError::Damaged(frames.next_offset))
        } else {
            Err(LookupError::Stale)
        }
    }
}

/// Position of the first payload that the answer does not take, if all runs from `position` up to it are large. Without this, a read
/// would also copy the beginning of that payload, which can be as long as the answer.
fn end_of_large_runs(piece: &Piece, handle: &Handle, mut position: u64, builder: &ReadBuilder) -> Option<u64> {
    let (mut bytes_left, mut is_first) = (builder.bytes_left() as usize, builder.is_empty());
    let mut headers = Headers::new(HEADER_BYTES);
    while position < piece.end.header {
        let header = headers.at(&*handle.file, position, piece.file.salt)?;
        let (span, bytes) = (header.span(position), header.payload_bytes as usize);
        if !takes(&builder.range, bytes_left, is_first, header.next_offset, bytes) {
            return Some(span.payload);
        }
        if header.payload_bytes <= TABLE_RUN_BYTES_MAX {
            return None;
        }
        (position, bytes_left, is_first) = (span.after().header, bytes_left.saturating_sub(bytes), false);
    }
    None
}

/// Position of the first run in a segment that extends past `from`.
fn first_run_position(segment: &Segment, from: Offset) -> RunPosition {
    match block_of(&segment.recent, from) {
        Some(index) => RunPosition::Within(block_range(&segment.recent, index, segment.boundary.header)),
        None if segment.covered_bytes > 0 => RunPosition::Covered(segment.covered_bytes),
        None => RunPosition::At(0),
    }
}

impl super::Inner {
    /// The file range to read for the run at `from`, which is not in the tail.
    pub(super) fn piece(&self, from: Offset) -> Option<Piece> {
        let index = self.segments.partition_point(|segment| segment.end <= from);
        let segment = self.segments.get(index)?;
        Some(Piece {
            file: segment.file.clone(),
            position: self.bookmark(segment, from).map_or_else(|| first_run_position(segment, from), RunPosition::At),
            end: self.on_disk(segment),
            has_tables: self.values.tables == Tables::Yes,
            has_large_runs: self.reads.large_runs,
            log_end: segment.end,
            layout: self.layout(),
            limit: None,
        })
    }

    fn bookmark(&self, segment: &Segment, from: Offset) -> Option<u64> {
        let here = |bookmark: &&Bookmark| bookmark.offset == from && bookmark.segment == segment.file.number;
        self.reads.bookmarks.iter().find(here).map(|bookmark| bookmark.position)
    }

    /// Remembers the position at which a reader will continue. The log must not have been truncated since the position
    /// was found.
    pub(super) fn put_bookmark(&mut self, offset: Offset, segment: u64, position: u64) {
        self.reads.bookmarks.retain(|bookmark| bookmark.offset != offset);
        if self.reads.bookmarks.len() == BOOKMARKS_MAX {
            self.reads.bookmarks.pop_front();
        }
        self.reads.bookmarks.push_back(Bookmark { offset, segment, position });
    }
}
