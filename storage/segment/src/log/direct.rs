//! Direct writes: large rounds go to the device without the page cache.
//!
//! A buffered write allocates and fills pages, and its sync then processes each of them again. A direct write copies the
//! frames once into a reused buffer. It waits for the device, so the caller of an append leaves its runs in the queue, and the
//! thread of the next sync round writes them.
//!
//! ```text
//!          block        block        block
//! file   | old frames : new frames | new frames | new : zeros | allocated window |
//!        ^ the write begins here                              ^ and ends here
//! ```
//!
//! The format does not change. The write repeats the used part of the last block, and pads its own last block with zeros.
//! Recovery treats zeros as the end of the log, and sealing, closing and truncating remove them.
//!
//! **Invariants.**
//! - No buffered write to a file runs beside a direct one: the kernel could later write an outdated page over the new block.
//!   The log's writer makes both kinds, one after the other. There are no direct writes until [`super::rewrite`] is done, and
//!   none while the journal is replayed.
//! - Directly written bytes are not [recent](super::recent). They are not in memory, so a read gets them from the device.
//! - The round that writes directly also syncs the file, so the journal never gets these bytes.
//! - The sync uses the ordinary descriptor, which also reports failures of earlier buffered writes.
//! - If a direct write is not possible, the same frames are written through the page cache.

use super::preallocate::{Permit, PreallocatedLogs};
use super::write::write_slices;
use super::{Inner, Op, SegmentLog};
use crate::aligned::{AlignedBuffer, AlignedBuffers};
use crate::disk::{DIRECT_ALIGNMENT, DiskFile, Shortage, Wait, read_full, write_all};
use crate::segment::SegmentFile;
use std::io::{self, IoSlice};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, MutexGuard, PoisonError};

const BLOCK_BYTES: u64 = DIRECT_ALIGNMENT as u64;

/// Space that is allocated after a write, at most as much as the segment has. It keeps the file in one piece on the device.
/// Measured on ext4: a write and a sync of 64 KiB take 72 µs without it, 62 µs with 1 MiB, and 48 µs with this size.
const WINDOW_BYTES_MAX: u64 = 4 << 20;

/// Logs of an engine that have a window. Their windows take at most 1 GiB.
const WINDOWS_MAX: usize = 256;

/// All windows together take at most one in this many bytes of the free space.
const FREE_SPACE_PART: u64 = 16;

static WRITES: AtomicU64 = AtomicU64::new(0);

/// The number of direct writes of all engines in this process.
pub fn direct_writes() -> u64 {
    WRITES.load(Ordering::Relaxed)
}

/// What the logs of an engine share.
pub struct DirectWrites {
    /// The file system has refused a direct write.
    is_unsupported: AtomicBool,
    buffers: AlignedBuffers,
    windows: PreallocatedLogs,
}

impl DirectWrites {
    pub fn new(engines: usize) -> Self {
        Self { is_unsupported: false.into(), buffers: AlignedBuffers::new(engines), windows: Default::default() }
    }
}

/// What direct writes have left at the end of a log's file. Only the writer changes it.
#[derive(Default)]
pub(super) struct FileEnd {
    last_block: Option<LastBlock>,
    window: Option<Window>,
}

/// The block in which the frames of a segment end, if the last write was direct.
struct LastBlock {
    segment: u64,
    /// The end of the frames.
    end: u64,
    bytes: Box<[u8; DIRECT_ALIGNMENT]>,
}

/// Allocated space after the frames of a segment.
struct Window {
    segment: u64,
    end: u64,
    _permit: Permit,
}

/// Bytes to add at the end of a segment.
pub(super) struct Addition<'a, 'b> {
    pub segment: &'a SegmentFile,
    pub file: &'a dyn DiskFile,
    pub slices: &'a mut [IoSlice<'b>],
    pub position: u64,
    /// The end of the table slots that the writer fills next. Zero if there are none.
    pub slots_end: u64,
}

impl Addition<'_, '_> {
    fn end(&self) -> u64 {
        self.position + self.slices.iter().map(|slice| slice.len() as u64).sum::<u64>()
    }
}

fn block_start(position: u64) -> u64 {
    position - position % BLOCK_BYTES
}

impl SegmentLog {
    fn file_end(&self) -> MutexGuard<'_, FileEnd> {
        // The last block is taken out during a write, so it is never outdated.
        self.file_end.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The size from which this log's runs are written directly, if any.
    pub(super) fn direct_from_bytes(&self, inner: &Inner) -> Option<u64> {
        let from_bytes = self.shared.options.direct_from_bytes;
        let is_possible = from_bytes > 0
            && inner.syncs.is_always_awaited
            && !inner.syncs.awaits_rewrite
            && !self.shared.direct.is_unsupported.load(Ordering::Relaxed);
        is_possible.then_some(from_bytes)
    }

    /// Whether the queue begins with enough runs for a direct write.
    pub(super) fn has_direct_runs(&self, inner: &Inner) -> bool {
        let Some(from_bytes) = self.direct_from_bytes(inner) else { return false };
        let mut bytes = 0;
        for op in &inner.writer.queue {
            let Op::Append(run) = op else { break };
            bytes += run.frame_bytes();
            if bytes >= from_bytes {
                return true;
            }
        }
        false
    }

    /// Writes the bytes, directly if that is wanted and possible. Returns whether the write was direct.
    pub(super) fn add_to_file(&self, addition: Addition<'_, '_>, wants_direct: bool) -> io::Result<bool> {
        if self.shared.options.direct_from_bytes > 0 {
            let mut file_end = self.file_end();
            let is_current =
                |block: &LastBlock| (block.segment, block.end) == (addition.segment.number, addition.position);
            let last_block = file_end.last_block.take().filter(is_current);
            if wants_direct {
                match self.write_directly(&addition, last_block.as_ref(), &mut file_end) {
                    Ok(true) => return Ok(true),
                    Ok(false) => {}
                    Err(error) if error.kind() == io::ErrorKind::Unsupported => {
                        self.shared.direct.is_unsupported.store(true, Ordering::Relaxed);
                    }
                    // A buffered write needs no second descriptor and no padding.
                    Err(error) if Shortage::of(&error).is_some() || error.kind() == io::ErrorKind::FileTooLarge => {}
                    Err(error) => return Err(error),
                }
            }
            if let Some(block) = last_block {
                // Otherwise the kernel reads the block from the device first, and the caller of an append would wait for that.
                write_all(addition.file, &*block.bytes, block_start(block.end))?;
            }
        }
        write_slices(addition.file, addition.slices, addition.position).map(|()| false)
    }

    /// Returns `false` if a buffered write must replace this one.
    fn write_directly(
        &self,
        addition: &Addition<'_, '_>,
        last_block: Option<&LastBlock>,
        file_end: &mut FileEnd,
    ) -> io::Result<bool> {
        let Addition { segment, file, position, .. } = *addition;
        // The journal replays only failed logs, so it cannot begin with this one between the check and the write.
        let Some(_no_replay) = self.shared.disk.begin_direct_write().filter(|_| !self.has_failed()) else {
            return Ok(false);
        };
        let Some(direct) = self.direct_file(segment, file)? else { return Ok(false) };
        let start = block_start(position);
        let end = addition.end();
        let padded_end = end.next_multiple_of(BLOCK_BYTES);
        let mut buffer = self.shared.direct.buffers.take((padded_end - start) as usize);
        let kept = &mut buffer[..(position - start) as usize];
        if let Some(block) = last_block {
            kept.copy_from_slice(&block.bytes[..kept.len()]);
        } else if read_full(file, kept, start, Wait::Yes).ok() != Some(kept.len()) {
            return Ok(false);
        }

        segment.record_padding();
        self.extend_window(addition, padded_end, &mut file_end.window);
        // The kernel removes each page that the write touches from its cache. A page can have earlier runs, too.
        self.inner().recent_runs.clear();
        let Some(bytes) = write_blocks(&*direct, &mut buffer, addition.slices, position)? else { return Ok(false) };
        if end < padded_end && addition.slots_end <= block_start(end) {
            file_end.last_block = Some(LastBlock { segment: segment.number, end, bytes });
        }
        Ok(true)
    }

    /// The descriptor for direct writes. `None` if it cannot be opened now.
    fn direct_file(&self, segment: &SegmentFile, file: &dyn DiskFile) -> io::Result<Option<Arc<dyn DiskFile>>> {
        let handles = &self.shared.handles;
        if let Some(direct) = handles.get_direct(segment.number) {
            return Ok(Some(direct));
        }
        let direct = match self.shared.check_descriptors().and_then(|()| file.open_direct()) {
            Ok(direct) => handles.put_direct(segment.number, direct),
            Err(error) if error.kind() == io::ErrorKind::Unsupported => return Err(error),
            Err(_) => return Ok(None),
        };
        if self.inner().closing.released {
            // The log was deleted meanwhile. An open file would keep its space.
            handles.forget(segment.number);
        }
        Ok(Some(direct))
    }

    /// Allocates space for a write that ends at `padded_end` and for the next ones, unless the window has it.
    fn extend_window(&self, addition: &Addition<'_, '_>, padded_end: u64, window: &mut Option<Window>) {
        let segment = addition.segment.number;
        if window.as_ref().is_some_and(|window| window.segment == segment && padded_end <= window.end) {
            return;
        }
        *window = None;
        let segment_end = self.inner().segment_bytes.next_multiple_of(BLOCK_BYTES);
        let end = segment_end.min(padded_end + padded_end.min(WINDOW_BYTES_MAX));
        if end <= padded_end {
            return;
        }
        let affordable = self.shared.space_budget.estimate_left() / FREE_SPACE_PART / WINDOW_BYTES_MAX;
        let windows_max = affordable.min(WINDOWS_MAX as u64) as usize;
        let Some(permit) = self.shared.direct.windows.enter(windows_max) else { return };
        // Without the space, the writes are slower but still correct. A failure is not repeated within the window.
        let _only_faster = addition.file.allocate(block_start(addition.position)..end);
        *window = Some(Window { segment, end, _permit: permit });
    }

    /// The zeros after this segment's frames were removed, because it gets no more frames.
    pub(super) fn forget_file_end(&self, segment: u64) {
        let mut file_end = self.file_end();
        file_end.last_block.take_if(|block| block.segment == segment);
        file_end.window.take_if(|window| window.segment == segment);
    }
}

/// Writes the slices at `position`, in parts of the buffer's size. The buffer begins with the bytes of that block before
/// `position`. Returns the last block, or `None` if the file has accepted only a part.
fn write_blocks(
    direct: &dyn DiskFile,
    buffer: &mut AlignedBuffer<'_>,
    slices: &[IoSlice<'_>],
    position: u64,
) -> io::Result<Option<Box<[u8; DIRECT_ALIGNMENT]>>> {
    let write = |blocks: &[u8], at: u64| {
        let written = direct.write_at(&[IoSlice::new(blocks)], at)?;
        WRITES.fetch_add(1, Ordering::Relaxed);
        io::Result::Ok(written == blocks.len())
    };
    let mut at = block_start(position);
    let mut filled = (position - at) as usize;
    for slice in slices {
        let mut left = &**slice;
        while !left.is_empty() {
            if filled == buffer.len() {
                if !write(buffer, at)? {
                    return Ok(None);
                }
                at += filled as u64;
                filled = 0;
            }
            let (part, rest) = left.split_at(left.len().min(buffer.len() - filled));
            buffer[filled..filled + part.len()].copy_from_slice(part);
            filled += part.len();
            left = rest;
        }
    }
    let blocks = &mut buffer[..filled.next_multiple_of(DIRECT_ALIGNMENT)];
    blocks[filled..].fill(0);
    let is_complete = write(blocks, at)?;
    Ok(blocks.last_chunk().filter(|_| is_complete).map(|block| Box::new(*block)))
}
