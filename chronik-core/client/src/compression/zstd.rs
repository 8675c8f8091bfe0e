//! zstd. The data consists of one or more frames.

use super::decompressor::{Buffer, cut_short, malformed};
use std::io::{self, ErrorKind};
use zstd::zstd_safe::zstd_sys::ZSTD_ErrorCode::ZSTD_error_memory_allocation;
use zstd::zstd_safe::{DCtx, InBuffer, OutBuffer, ResetDirective, get_error_name, is_error_kind};

/// The size of a decompressed piece: the largest block, so that no block is split.
const PIECE_BYTES: usize = 128 * 1024;

pub(super) struct Zstd<'a> {
    /// `None` if its memory could not be allocated.
    context: Option<&'a mut DCtx<'static>>,
    rest: InBuffer<'a>,
    is_in_frame: bool,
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
