//! Reads a segment file from a frame on, and checks every header and payload.

use crate::disk::{DiskFile, Wait, read_full};
use crate::extent::{Boundary, Span, TABLE_BYTES};
use crate::frame::{FrameHeader, HEADER_BYTES};
use chronik_base::crc32c;
use std::io;
use std::ops::Range;

/// Bytes read at once. They fit into the processor's cache, where the checksum finds them.
const WINDOW_BYTES: u64 = 256 << 10;

/// Fills a buffer from a position of a file, up to the file's end. Returns the number of bytes.
pub type Read<'a> = &'a dyn Fn(&mut [u8], u64) -> io::Result<usize>;

/// The part of a file that was read last.
struct Buffer<'a> {
    read: Read<'a>,
    file_bytes: u64,
    memory: Vec<u8>,
    holds: Range<u64>,
}

impl<'a> Buffer<'a> {
    fn new(read: Read<'a>, file_bytes: u64) -> Self {
        Self { read, file_bytes, memory: Vec::new(), holds: 0..0 }
    }

    fn held(&self, range: &Range<u64>) -> Option<&[u8]> {
        let is_held = self.holds.start <= range.start && range.end <= self.holds.end;
        is_held
            .then(|| &self.memory[(range.start - self.holds.start) as usize..(range.end - self.holds.start) as usize])
    }

    /// The bytes of a range; `None` if the file is too short. If they must be read, it reads at least `ahead` bytes.
    fn get(&mut self, range: Range<u64>, ahead: u64) -> io::Result<Option<&[u8]>> {
        if self.held(&range).is_none() && range.end <= self.file_bytes {
            let bytes = (range.end.max(range.start + ahead).min(self.file_bytes) - range.start) as usize;
            self.memory.resize(self.memory.len().max(bytes), 0);
            let read = (self.read)(&mut self.memory[..bytes], range.start)?;
            self.holds = range.start..range.start + read as u64;
        }
        Ok(self.held(&range))
    }
}

/// The valid frames of a file, in order.
pub struct Frames<'a> {
    data: Buffer<'a>,
    /// For a table that `data` has left behind.
    table: Buffer<'a>,
    salt: u32,
    next: Boundary,
}

impl<'a> Frames<'a> {
    pub fn new(read: Read<'a>, salt: u32, from: Boundary, file_bytes: u64) -> Self {
        Self { data: Buffer::new(read, file_bytes), table: Buffer::new(read, file_bytes), salt, next: from }
    }

    /// The next frame and its position. `None` at the end of the file, and at the first frame that is invalid or incomplete.
    pub fn next(&mut self) -> io::Result<Option<(u64, FrameHeader)>> {
        let position = self.next.header;
        let slot = position..position + HEADER_BYTES as u64;
        let bytes = match self.next.slots {
            0 => self.data.get(slot, WINDOW_BYTES)?,
            _ => self.table.get(slot, TABLE_BYTES as u64)?,
        };
        let Some(header) = bytes.and_then(|bytes| FrameHeader::decode(bytes, self.salt)) else { return Ok(None) };
        let span = header.span(position);
        let payload = self.data.get(span.payload..span.end(), WINDOW_BYTES)?;
        if span.payload < self.next.data || payload.is_none_or(|payload| crc32c::crc32c(payload) != header.payload_crc)
        {
            return Ok(None);
        }
        self.next = span.after();
        Ok(Some((position, header)))
    }

    /// The payload of the frame that [`Frames::next`] has just returned.
    pub fn payload(&self, span: &Span) -> &[u8] {
        self.data.held(&(span.payload..span.end())).unwrap_or_default()
    }
}

/// Whether the file has only zeros in this range.
pub fn is_zeros(file: &dyn DiskFile, range: Range<u64>) -> io::Result<bool> {
    let read = |buffer: &mut [u8], position| read_full(file, buffer, position, Wait::Yes);
    let mut buffer = Buffer::new(&read, range.end);
    for from in range.clone().step_by(WINDOW_BYTES as usize) {
        let bytes = buffer.get(from..range.end.min(from + WINDOW_BYTES), 0)?;
        if bytes.is_none_or(|bytes| bytes.iter().any(|&byte| byte != 0)) {
            return Ok(false);
        }
    }
    Ok(true)
}
