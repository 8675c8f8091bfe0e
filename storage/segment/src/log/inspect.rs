//! Checks frames on the device, and finds the extent of damage.
//!
//! Each call opens the file by its name and bypasses the page cache. So it also finds a deleted file that is still open, and
//! damage below cached data, and it evicts nothing that consumers need.

use super::draft::unchanged;
use super::lookup::{LookupError, View, find_frame};
use super::read::Piece;
use super::{Answer, SegmentLog};
use crate::disk::Disk;
use crate::disk::{DiskFile, Shortage, Wait, read_full};
use crate::extent::Boundary;
use crate::frame::FrameHeader;
use crate::index::block_of;
use crate::salvage::{STAND_IN, STAND_IN_BYTES};
use crate::scan::Frames;
use chronik_base::ids::Offset;
use chronik_base::wal::Chunk;
use chronik_base::wal::repair::{CorruptData, Damage, Inspected, Repairable, Rewrite};
use std::io::{self, IoSlice};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// After an error, the read is repeated with this size. A failing device may take seconds for each attempt.
const UNREADABLE_BYTES: u64 = 64 << 10;

/// A file whose unreadable parts are zeros.
struct Device {
    file: Arc<dyn DiskFile>,
    has_failed: AtomicBool,
}

impl DiskFile for Device {
    fn read_at(&self, buffer: &mut [u8], position: u64, _: Wait) -> io::Result<usize> {
        let part = buffer.len().min((UNREADABLE_BYTES - position % UNREADABLE_BYTES) as usize);
        match self.file.read_direct(buffer, position).or_else(|_| self.file.read_direct(&mut buffer[..part], position))
        {
            Err(error) if Shortage::of(&error).is_none() => {
                self.has_failed.store(true, Ordering::Relaxed);
                buffer[..part].fill(0);
                Ok(part)
            }
            // Otherwise it would look like the end of the file.
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Err(io::ErrorKind::OutOfMemory.into()),
            outcome => outcome,
        }
    }

    fn write_at(&self, _: &[IoSlice<'_>], _: u64) -> io::Result<usize> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn sync_data(&self) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn set_len(&self, _: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

impl Repairable for SegmentLog {
    fn inspect(&self, range: Range<Offset>, bytes: usize) -> Answer<Inspected> {
        let piece = {
            let inner = self.inner();
            inner.check_open()?;
            let is_written = (inner.offsets.start..inner.offsets.written_end).contains(&range.start);
            let mut piece = inner.piece(range.start).filter(|_| is_written).ok_or_else(|| inner.out_of_range())?;
            piece.end = inner.segment_of(piece.file.number).map_or(piece.end, |segment| segment.boundary);
            piece.log_end = piece.log_end.min(inner.offsets.written_end);
            piece
        };
        let found = self.inspect_file(&piece, range.start..range.end.min(piece.log_end), bytes);
        let mut inner = self.inner();
        inner.check_open()?;
        if range.start < inner.offsets.start {
            return Err(inner.out_of_range());
        }
        if inner.layout() != piece.layout || inner.replacing.is_running() {
            return Err(LookupError::Stale.into());
        }
        Ok(match found.map_err(unchanged)? {
            Ok((chunk, next)) => {
                inner.put_bookmark(chunk.next_offset, piece.file.number, next);
                Inspected::Intact(chunk)
            }
            Err(damage) => {
                inner.recent_runs.clear();
                Inspected::Damaged(damage)
            }
        })
    }

    fn missing(&self) -> Vec<Range<Offset>> {
        let inner = self.inner();
        let stand_ins = inner.segments.iter().filter(|segment| segment.boundary.data == STAND_IN_BYTES);
        stand_ins.map(|segment| segment.file.base.max(inner.offsets.start)..segment.end).collect()
    }

    fn rewrite(&self, segment: Range<Offset>) -> Answer<Box<dyn Rewrite>> {
        self.begin_replacement(segment, true)
    }
}

impl SegmentLog {
    /// Returns intact runs with the position after them, or the damage.
    fn inspect_file(
        &self,
        piece: &Piece,
        range: Range<Offset>,
        bytes: usize,
    ) -> io::Result<Result<(Chunk, u64), Damage>> {
        let (from, open) = (range.start, || self.shared.disk.open(&piece.file.path()));
        let damaged = |end, corrupt_data| Ok(Err(Damage { offsets: from..end, corrupt_data }));
        let device = match open().or_else(|_| open()) {
            Ok(file) => Device { file, has_failed: false.into() },
            Err(error) if Shortage::of(&error).is_some() => return Err(error),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return damaged(piece.log_end, CorruptData::Nothing);
            }
            Err(_) => return damaged(piece.log_end, CorruptData::Unreadable),
        };
        let known =
            self.handle(&piece.file, Wait::Yes).and_then(|handle| self.position_of(piece, &handle, from, Wait::Yes));
        if let Ok(position) = known
            && let Some(intact) = read_intact(&device, piece, position, &range, bytes)?
        {
            return Ok(Ok(intact));
        }
        let is_next = |header: &FrameHeader| from < header.next_offset && header.next_offset <= piece.log_end;
        let searched = self.block_position(piece, from).unwrap_or(0)..piece.end.data;
        let (end, corrupt_data) = match find_frame(&device, searched, piece.file.salt, Wait::Yes, is_next)? {
            None => (piece.log_end, CorruptData::Unknown),
            Some((_, header)) if header.previous_end > from => (header.previous_end, CorruptData::Unknown),
            Some((position, header)) => {
                if let Some(intact) = read_intact(&device, piece, position, &range, bytes)? {
                    return Ok(Ok(intact));
                }
                let span = header.span(position);
                let mut payload = vec![0; span.end().min(piece.end.data).saturating_sub(span.payload) as usize];
                read_full(&device, &mut payload, span.payload, Wait::Yes)?;
                match payload == STAND_IN {
                    true => (header.next_offset, CorruptData::Nothing),
                    false => {
                        (header.next_offset, CorruptData::Run { bytes: payload.into(), checksum: header.payload_crc })
                    }
                }
            }
        };
        damaged(end, if device.has_failed.into_inner() { CorruptData::Unreadable } else { corrupt_data })
    }

    fn block_position(&self, piece: &Piece, from: Offset) -> Option<u64> {
        let view = View::from(self.inner().segment_of(piece.file.number)?);
        let entries = self.all_entries(&view, Wait::Yes).ok()?;
        Some(entries[block_of(&entries, from)?].position)
    }
}

/// `None` unless the frame at `position` is valid, and is the first one of the range.
fn read_intact(
    device: &Device,
    piece: &Piece,
    position: u64,
    range: &Range<Offset>,
    bytes: usize,
) -> io::Result<Option<(Chunk, u64)>> {
    let read = |buffer: &mut [u8], position| read_full(device, buffer, position, Wait::Yes);
    // The header may be in a table.
    let mut frames =
        Frames::new(&read, piece.file.salt, Boundary { header: position, data: 0, slots: 1 }, piece.end.data);
    let (mut payloads, mut base, mut next_offset, mut next) = (Vec::new(), None, range.start, position);
    while (base.is_none() || next_offset < range.end && payloads.len() < bytes)
        && let Some((position, header)) = frames.next()?
        && (header.previous_end..header.next_offset).contains(&next_offset)
        && header.next_offset <= piece.log_end
    {
        payloads.extend_from_slice(frames.payload(&header.span(position)));
        (base, next_offset, next) =
            (base.or(Some(header.base)), header.next_offset, header.span(position).after().header);
    }
    Ok(base.map(|base| (Chunk { base, next_offset, bytes: bytes::Bytes::from(payloads).into() }, next)))
}
