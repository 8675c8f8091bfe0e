//! Iterates over the frames of a segment file.

use bytes::Bytes;
use chronik_core::crc32c::crc32c;
use chronik_core::ids::{LogId, Offset};
use chronik_storage_segment::extent::Boundary;
use chronik_storage_segment::frame::{self, FrameHeader, HEADER_BYTES};
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::ops::Range;
use std::path::{Path, PathBuf};

/// The size of the window in which data that is not a frame is searched.
const WINDOW_BYTES: usize = 1 << 20;

/// A segment file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Segment {
    pub base: Offset,
    pub path: PathBuf,
    pub bytes: u64,
}

impl Segment {
    /// `None` if the file's name is not a segment's.
    pub fn at(path: &Path) -> Option<Self> {
        let digits = path.file_name()?.to_str()?.strip_suffix(".log")?;
        let base = Offset(digits.parse().ok().filter(|base| *base >= 0 && digits.len() == 20)?);
        let bytes = std::fs::metadata(path).ok()?.len();
        Some(Self { base, path: path.to_owned(), bytes })
    }

    /// The segments in a log's directory, in order. Empty if it has none.
    pub fn of_log(dir: &Path) -> io::Result<Vec<Self>> {
        let mut segments = Vec::new();
        for entry in std::fs::read_dir(dir)? {
            segments.extend(Self::at(&entry?.path()));
        }
        segments.sort_by_key(|segment| segment.base);
        Ok(segments)
    }

    pub fn frames(&self, log: LogId) -> io::Result<Frames> {
        let file = File::open(&self.path)?;
        // Data that a running broker appends later is ignored.
        let bytes = file.metadata()?.len();
        let mut frames =
            Frames { file, salt: frame::salt(log, self.base), next: Boundary::default(), bytes, end_offset: self.base };
        frames.skip_freed()?;
        Ok(frames)
    }
}

/// A frame in the file.
#[derive(Clone, Debug)]
pub(super) struct Frame {
    /// The position of the frame's header in the file.
    pub position: u64,
    pub header: FrameHeader,
    pub payload: Bytes,
    /// Whether the checksum of the payload is correct.
    pub intact: bool,
}

/// How a segment ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum End {
    /// The file ends with its last frame.
    Clean,
    /// The rest of the file is zero: preallocated space.
    Reserved { bytes: u64 },
    /// The rest is not a valid frame: a write in progress or an incomplete one. It is truncated when the log is opened.
    Unfinished { position: u64, bytes: u64 },
    /// The rest is not a valid frame, but a later frame shows that this range had been synced.
    Damaged { position: u64, witness: u64 },
}

pub(super) struct Frames {
    file: File,
    salt: u32,
    /// The end of the frames that were read.
    next: Boundary,
    bytes: u64,
    end_offset: Offset,
}

impl Frames {
    /// The bytes of a range, as far as the file has them.
    fn read(&mut self, range: Range<u64>) -> io::Result<Vec<u8>> {
        let length = range.end.min(self.bytes).saturating_sub(range.start);
        let mut bytes = Vec::with_capacity(length as usize);
        self.file.seek(SeekFrom::Start(range.start))?;
        Read::by_ref(&mut self.file).take(length).read_to_end(&mut bytes)?;
        Ok(bytes)
    }

    /// Skips zeros at the beginning: the space of deleted records, which the broker has freed.
    fn skip_freed(&mut self) -> io::Result<()> {
        if self.read(0..HEADER_BYTES as u64)?.iter().all(|byte| *byte == 0) {
            let (first, _) = self.find(0..self.bytes, |_| true)?;
            self.next = Boundary::between_extents(first.unwrap_or(0));
        }
        Ok(())
    }

    /// The next frame; `None` at the end, or if the next data is not a valid frame.
    pub fn next(&mut self) -> io::Result<Option<Frame>> {
        let position = self.next.header;
        let header = FrameHeader::decode(&self.read(position..position + HEADER_BYTES as u64)?, self.salt);
        let Some(header) = header.filter(|header| header.span(position).end() <= self.bytes) else { return Ok(None) };
        let span = header.span(position);
        let payload = Bytes::from(self.read(span.payload..span.end())?);
        let intact = crc32c(&payload) == header.payload_crc;
        (self.next, self.end_offset) = (span.after(), header.next_offset);
        Ok(Some(Frame { position, header, payload, intact }))
    }

    /// Classifies the data after the last valid frame, and the free slots of its table.
    pub fn end(&mut self) -> io::Result<End> {
        let (position, bytes) = (self.next.header, self.bytes.saturating_sub(self.next.data));
        let end_offset = self.end_offset;
        let knows_more = |header: &FrameHeader| header.durable_end > end_offset;
        let in_slots = self.find(self.next.free_slots(), knows_more)?;
        let in_rest = self.find(self.next.data..self.bytes, knows_more)?;
        Ok(match (in_slots.0.or(in_rest.0), in_slots.1 && in_rest.1) {
            (Some(witness), _) => End::Damaged { position, witness },
            (None, true) if bytes == 0 => End::Clean,
            (None, true) => End::Reserved { bytes },
            (None, false) => End::Unfinished { position, bytes },
        })
    }

    /// The position of the first valid header in the range that satisfies `is`, and whether there are only zeros before it, or
    /// up to the end.
    fn find(&mut self, range: Range<u64>, is: impl Fn(&FrameHeader) -> bool) -> io::Result<(Option<u64>, bool)> {
        let mut only_zeros = true;
        for window_at in range.clone().step_by(WINDOW_BYTES) {
            // A header may span two windows.
            let window = self.read(window_at..range.end.min(window_at + (WINDOW_BYTES + HEADER_BYTES) as u64))?;
            let mut from = 0;
            while let Some(at) = frame::find_magic(&window, from) {
                if FrameHeader::decode(&window[at..], self.salt).is_some_and(|header| is(&header)) {
                    return Ok((Some(window_at + at as u64), only_zeros && window[..at].iter().all(|byte| *byte == 0)));
                }
                from = at + 1;
            }
            only_zeros = only_zeros && window.iter().all(|byte| *byte == 0);
        }
        Ok((None, only_zeros))
    }
}
