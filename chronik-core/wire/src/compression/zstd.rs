//! zstd. The data consists of one or more frames.

use super::decompressor::{Buffer, cut_short, malformed};
use std::io::{self, ErrorKind};
use zstd::zstd_safe::zstd_sys::ZSTD_ErrorCode::ZSTD_error_memory_allocation;
use zstd::zstd_safe::{DCtx, InBuffer, OutBuffer, ResetDirective, get_error_name, is_error_kind};

/// The decompressed size of the largest block.
pub(super) const BLOCK_BYTES_MAX: usize = 128 * 1024;
/// The size of a decompressed piece, so that no block is split.
const PIECE_BYTES: usize = BLOCK_BYTES_MAX;
const MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];

pub(super) struct Zstd<'a> {
    /// `None` if its memory could not be allocated.
    context: Option<&'a mut DCtx<'static>>,
    rest: InBuffer<'a>,
    is_in_frame: bool,
}

/// The decompressed size of the first frame, if it states one.
pub(super) fn stated_bytes(records: &[u8]) -> Option<usize> {
    let bytes = zstd::zstd_safe::get_frame_content_size(records).ok()??;
    Some(usize::try_from(bytes).unwrap_or(usize::MAX))
}

/// A size that the first frame does not exceed, if it states none. `None` for malformed data.
pub(super) fn bytes_at_most(records: &[u8]) -> Option<usize> {
    const RAW: usize = 0;
    const ONE_BYTE_REPEATED: usize = 1;
    let (descriptor, rest) = records.strip_prefix(&MAGIC)?.split_first()?;
    let dictionary_id_bytes = [0, 1, 2, 4][usize::from(descriptor & 3)];
    // One byte has the size of the window.
    let mut rest = rest.get(1 + dictionary_id_bytes..)?;
    let mut bytes = 0usize;
    loop {
        let ([low, middle, high], after) = rest.split_first_chunk()?;
        let header = u32::from_le_bytes([*low, *middle, *high, 0]) as usize;
        let length = header >> 3;
        let (stored, decompressed) = match header >> 1 & 3 {
            RAW => (length, length),
            ONE_BYTE_REPEATED => (1, length),
            _ => (length, BLOCK_BYTES_MAX),
        };
        bytes = bytes.checked_add(decompressed)?;
        let is_last = header & 1 == 1;
        if is_last {
            return Some(bytes);
        }
        rest = after.get(stored..)?;
    }
}

fn failure(code: usize) -> io::Error {
    let name = get_error_name(code);
    if is_error_kind(code, ZSTD_error_memory_allocation) {
        io::Error::new(ErrorKind::OutOfMemory, name)
    } else {
        malformed(name)
    }
}

impl<'a> Zstd<'a> {
    pub(super) fn new(context: &'a mut Option<DCtx<'static>>, records: &'a [u8]) -> Self {
        if context.is_none() {
            *context = DCtx::try_create();
        }
        let context = context.as_mut().and_then(|context| {
            context.reset(ResetDirective::SessionOnly).ok()?;
            Some(context)
        });
        Self { context, rest: InBuffer::around(records), is_in_frame: true }
    }

    /// Decompresses the next piece. An empty piece marks the end.
    pub(super) fn next(&mut self, out: &mut Buffer) -> io::Result<usize> {
        let context = self.context.as_mut().ok_or(ErrorKind::OutOfMemory)?;
        while self.is_in_frame || self.rest.pos() < self.rest.src.len() {
            let read = self.rest.pos();
            // Whether the library reads these formats depends on the features that other crates of the build ask for.
            if (read == 0 || !self.is_in_frame) && matches!(self.rest.src[read..], [0..0x28, 0xb5, 0x2f, 0xfd, ..]) {
                return Err(malformed("the frame has a format from before zstd 0.8"));
            }
            let mut out = OutBuffer::around(out.room(PIECE_BYTES)?);
            let hint = context.decompress_stream(&mut out, &mut self.rest).map_err(failure)?;
            self.is_in_frame = hint != 0;
            if out.pos() > 0 {
                return Ok(out.pos());
            }
            if self.is_in_frame && self.rest.pos() == read {
                return Err(cut_short());
            }
        }
        Ok(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_from_before_the_standard_are_refused() {
        let present = zstd::bulk::compress(b"", 1).expect("it is compressed");
        let of_0_7: &[u8] = &[0x27, 0xb5, 0x2f, 0xfd, 0, 0, 0xc0, 0, 0];
        for frames in [of_0_7, &[&present, of_0_7].concat()] {
            let read = Zstd::new(&mut None, frames).next(&mut Buffer::default());
            assert!(read.as_ref().is_err_and(|why| why.to_string().contains("before zstd 0.8")), "{read:?}");
        }
    }
}
