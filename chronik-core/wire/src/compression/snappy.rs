//! snappy in the two formats that clients send: a single raw block (librdkafka and others), and the framing of
//! snappy-java.

use super::decompressor::{Buffer, cut_short, malformed, too_large};
use std::io;

/// snappy-java's frame: magic, two version words, then blocks with their lengths.
const MAGIC: &[u8] = b"\x82SNAPPY\0";
const HEADER_BYTES: usize = 16;
/// The size of a block from snappy-java.
const FRAMED_BLOCK_BYTES: usize = 32 * 1024;
/// The maximum compression ratio: the longest copy produces 64 bytes from three.
const RATIO_MAX: usize = 22;
/// The maximum decompressed size of a block, which must be in memory as a whole. Equal to the largest window of zstd.
const BLOCK_BYTES_MAX: usize = 128 << 20;

pub(super) struct Snappy<'a> {
    rest: &'a [u8],
    form: Form,
}

enum Form {
    Unknown,
    Framed,
    Over,
}

impl<'a> Snappy<'a> {
    pub(super) fn new(records: &'a [u8]) -> Self {
        Self { rest: records, form: Form::Unknown }
    }

    /// Decompresses the next block. An empty block marks the end.
    pub(super) fn next(&mut self, out: &mut Buffer) -> io::Result<usize> {
        if let Form::Unknown = self.form {
            if self.rest.len() < HEADER_BYTES || !self.rest.starts_with(MAGIC) {
                self.form = Form::Over;
                return decompress(self.rest, out);
            }
            self.form = Form::Framed;
        }
        while let Form::Framed = self.form {
            // Like snappy-java: several frames may follow each other, and trailing data shorter than a length field is
            // ignored.
            if self.rest.starts_with(&MAGIC[..4]) {
                let header = self.rest.split_at_checked(HEADER_BYTES).ok_or_else(cut_short)?;
                self.rest = header.1;
                if !header.0.starts_with(MAGIC) {
                    self.form = Form::Over;
                }
                continue;
            }
            let Some((length, after)) = self.rest.split_first_chunk::<4>() else {
                self.form = Form::Over;
                break;
            };
            let length =
                usize::try_from(i32::from_be_bytes(*length)).map_err(|_| malformed("a block's length is negative"))?;
            let (block, after) = after.split_at_checked(length).ok_or_else(cut_short)?;
            self.rest = after;
            let produced = decompress(block, out)?;
            if produced > 0 {
                return Ok(produced);
            }
        }
        Ok(0)
    }
}

/// The decompressed size that the blocks of the first frame state. `None` for malformed data.
pub(super) fn stated_bytes(records: &[u8]) -> Option<usize> {
    if !records.starts_with(MAGIC) {
        return snap::raw::decompress_len(records).ok();
    }
    let mut rest = records.get(HEADER_BYTES..)?;
    let mut bytes = 0usize;
    while let Some((length, after)) = rest.split_first_chunk()
        && let Some((block, after)) = after.split_at_checked(u32::from_be_bytes(*length) as usize)
    {
        bytes = bytes.checked_add(snap::raw::decompress_len(block).ok()?)?;
        rest = after;
    }
    Some(bytes)
}

/// Decompresses one block. Its claimed length is checked before memory is allocated (CVE-2023-34455).
fn decompress(block: &[u8], out: &mut Buffer) -> io::Result<usize> {
    if block.is_empty() {
        return Err(cut_short());
    }
    let claimed = snap::raw::decompress_len(block).map_err(malformed)?;
    if claimed > block.len().saturating_mul(RATIO_MAX) {
        return Err(malformed("a block claims to be longer than it can be"));
    }
    let out = if claimed > BLOCK_BYTES_MAX { return Err(too_large()) } else { out.room(claimed)? };
    if out.len() < claimed {
        return Err(too_large());
    }
    snap::raw::Decoder::new().decompress(block, out).map_err(malformed)
}

/// Compresses with the framing of snappy-java, which all clients support.
pub(super) fn compress(records: &[u8]) -> io::Result<Vec<u8>> {
    let mut framed = Vec::with_capacity(HEADER_BYTES + snap::raw::max_compress_len(records.len()));
    framed.extend_from_slice(MAGIC);
    framed.extend_from_slice(&1i32.to_be_bytes());
    framed.extend_from_slice(&1i32.to_be_bytes());
    for block in records.chunks(FRAMED_BLOCK_BYTES) {
        let block = snap::raw::Encoder::new().compress_vec(block).map_err(io::Error::other)?;
        framed.extend_from_slice(&(block.len() as i32).to_be_bytes());
        framed.extend_from_slice(&block);
    }
    Ok(framed)
}
