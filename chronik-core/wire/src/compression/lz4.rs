//! One lz4 frame, compatible with Kafka's `Lz4BlockInputStream`: data after the frame is ignored, and the checksum of
//! the whole content is not verified.
//!
//! Linked blocks, which refer to earlier ones, are supported, although Kafka's broker and Java clients refuse them
//! ([`has_linked_blocks`]). The frame reader of the lz4 library is not used, since it accepts a frame that is truncated
//! between two blocks.

use super::decompressor::{Buffer, cut_short, malformed, too_large};
use lz4_flex::block::{DecompressError, decompress_into, decompress_into_with_dict};
use std::io;
use twox_hash::XxHash32;

const MAGIC: [u8; 4] = [0x04, 0x22, 0x4d, 0x18];
const VERSION: u8 = 0b0100_0000;
const VERSION_BITS: u8 = 0b1100_0000;
const INDEPENDENT_BLOCKS: u8 = 1 << 5;
const BLOCK_CHECKSUMS: u8 = 1 << 4;
const CONTENT_SIZE: u8 = 1 << 3;
const CONTENT_CHECKSUM: u8 = 1 << 2;
const RESERVED_BITS: u8 = 0b11;
/// Set in the length of an uncompressed block.
const UNCOMPRESSED: u32 = 1 << 31;
/// The maximum distance of a reference.
const WINDOW_BYTES: usize = 64 * 1024;
/// The maximum compression ratio: one byte makes a match 255 bytes longer.
const RATIO_MAX: usize = 255;

pub(super) struct Lz4<'a> {
    rest: &'a [u8],
    /// `None` until the frame header was read.
    frame: Option<Frame>,
    is_over: bool,
    /// The previous output, for linked blocks.
    window: Vec<u8>,
}

#[derive(Clone, Copy)]
struct Frame {
    flags: u8,
    block_bytes_max: usize,
}

impl Frame {
    fn has(self, flag: u8) -> bool {
        self.flags & flag != 0
    }
}

/// Whether the frame has linked blocks, which Kafka does not support.
pub fn has_linked_blocks(records: &[u8]) -> bool {
    records.starts_with(&MAGIC) && records.get(4).is_some_and(|flags| flags & INDEPENDENT_BLOCKS == 0)
}

/// A size that the decompressed frame does not exceed. If it is above `enough_bytes`, it is exact. `None` for malformed data.
pub(super) fn bytes_at_most(records: &[u8], enough_bytes: usize) -> Option<usize> {
    let bytes = sum_of_blocks(records, |frame, block| Some(frame.block_bytes_max.min(RATIO_MAX * block.len())))?;
    if bytes <= enough_bytes { Some(bytes) } else { sum_of_blocks(records, |_, block| bytes_of_block(block)) }
}

/// Adds the sizes of all blocks. `size_of` gives that of a compressed one.
fn sum_of_blocks(records: &[u8], size_of: fn(Frame, &[u8]) -> Option<usize>) -> Option<usize> {
    let mut lz4 = Lz4::new(records);
    let frame = lz4.header().ok()?;
    let mut bytes = 0usize;
    loop {
        let length = lz4.number().ok()?;
        let block = lz4.take((length & !UNCOMPRESSED) as usize).ok()?;
        if block.is_empty() {
            return Some(bytes);
        }
        bytes = bytes.checked_add(if length & UNCOMPRESSED != 0 { block.len() } else { size_of(frame, block)? })?;
        if frame.has(BLOCK_CHECKSUMS) {
            lz4.number().ok()?;
        }
    }
}

/// Adds the lengths of a block's literals and matches. Copies nothing.
fn bytes_of_block(mut block: &[u8]) -> Option<usize> {
    const MATCH_BYTES_MIN: usize = 4;
    const DISTANCE_BYTES: usize = 2;
    let mut bytes = 0usize;
    loop {
        let token = *block.split_off_first()?;
        let literals = full_length(token >> 4, &mut block)?;
        bytes = bytes.checked_add(literals)?;
        if literals == block.len() {
            return Some(bytes);
        }
        block = block.get(literals + DISTANCE_BYTES..)?;
        bytes = bytes.checked_add(MATCH_BYTES_MIN + full_length(token & 15, &mut block)?)?;
    }
}

/// A length of 15 continues in the following bytes, up to one that is below 255.
fn full_length(short: u8, block: &mut &[u8]) -> Option<usize> {
    let mut length = usize::from(short);
    let mut continues = short == 15;
    while continues {
        let byte = *block.split_off_first()?;
        length += usize::from(byte);
        continues = byte == u8::MAX;
    }
    Some(length)
}

impl<'a> Lz4<'a> {
    pub(super) fn new(records: &'a [u8]) -> Self {
        Self { rest: records, frame: None, is_over: false, window: Vec::new() }
    }

    fn take(&mut self, bytes: usize) -> io::Result<&'a [u8]> {
        let (taken, rest) = self.rest.split_at_checked(bytes).ok_or_else(cut_short)?;
        self.rest = rest;
        Ok(taken)
    }

    fn number(&mut self) -> io::Result<u32> {
        let (number, rest) = self.rest.split_first_chunk().ok_or_else(cut_short)?;
        self.rest = rest;
        Ok(u32::from_le_bytes(*number))
    }

    fn header(&mut self) -> io::Result<Frame> {
        if self.take(MAGIC.len())? != MAGIC {
            return Err(malformed("it does not begin as a frame of lz4 does"));
        }
        let described = self.rest;
        let descriptor = self.take(2)?;
        let (flags, size) = (descriptor[0], descriptor[1] >> 4);
        if flags & VERSION_BITS != VERSION
            || flags & RESERVED_BITS != 0
            || !(4..=7).contains(&size)
            || descriptor[1] & 15 != 0
        {
            return Err(malformed("its frame descriptor is not supported"));
        }
        if flags & CONTENT_SIZE != 0 {
            self.take(8)?;
        }
        let described = &described[..described.len() - self.rest.len()];
        if self.take(1)?[0] != (XxHash32::oneshot(0, described) >> 8) as u8 {
            return Err(malformed("its header's checksum is wrong"));
        }
        Ok(Frame { flags, block_bytes_max: 1 << (2 * u32::from(size) + 8) })
    }

    /// Decompresses the next block. An empty block marks the end.
    pub(super) fn next(&mut self, out: &mut Buffer) -> io::Result<usize> {
        let frame = match self.frame {
            Some(frame) => frame,
            None => self.header()?,
        };
        self.frame = Some(frame);
        while !self.is_over {
            let produced = self.block(frame, out)?;
            if produced > 0 {
                return Ok(produced);
            }
        }
        Ok(0)
    }

    fn block(&mut self, frame: Frame, out: &mut Buffer) -> io::Result<usize> {
        let length = self.number()?;
        if length & !UNCOMPRESSED == 0 {
            if frame.has(CONTENT_CHECKSUM) {
                self.number()?;
            }
            self.is_over = true;
            return Ok(0);
        }
        let block_bytes = (length & !UNCOMPRESSED) as usize;
        if block_bytes > frame.block_bytes_max {
            return Err(malformed("a block is larger than its frame allows"));
        }
        let block = self.take(block_bytes)?;
        if frame.has(BLOCK_CHECKSUMS) && self.number()? != XxHash32::oneshot(0, block) {
            return Err(malformed("a block's checksum is wrong"));
        }
        let out = out.room(frame.block_bytes_max)?;
        let is_cut = out.len() < frame.block_bytes_max;
        let produced = if length & UNCOMPRESSED != 0 {
            out.get_mut(..block.len()).ok_or_else(too_large)?.copy_from_slice(block);
            block.len()
        } else {
            let produced = if frame.has(INDEPENDENT_BLOCKS) {
                decompress_into(block, out)
            } else {
                decompress_into_with_dict(block, out, &self.window)
            };
            produced.map_err(|error| match error {
                DecompressError::OutputTooSmall { .. } if is_cut => too_large(),
                error => malformed(error),
            })?
        };
        if !frame.has(INDEPENDENT_BLOCKS) {
            self.window.extend_from_slice(&out[..produced]);
            self.window.drain(..self.window.len().saturating_sub(WINDOW_BYTES));
        }
        Ok(produced)
    }
}
