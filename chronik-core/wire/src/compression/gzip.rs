//! gzip, compatible with `java.util.zip.GZIPInputStream`: several members may follow each other, and trailing data that
//! is not a member is ignored.

use super::decompressor::{Buffer, cut_short, malformed};
use flate2::{Crc, Decompress, FlushDecompress, Status};
use std::io;

const MAGIC_AND_METHOD: &[u8] = &[0x1f, 0x8b, 8];
/// Magic, method, flags, time, extra flags, operating system.
const FIXED_HEADER_BYTES: usize = 10;
const HAS_HEADER_CHECKSUM: u8 = 1 << 1;
const HAS_EXTRA: u8 = 1 << 2;
const HAS_NAME: u8 = 1 << 3;
const HAS_COMMENT: u8 = 1 << 4;
/// Checksum and length.
const TRAILER_BYTES: usize = 8;
/// The size of a decompressed piece: it fits into a processor's cache, and most batches fit into it.
const PIECE_BYTES: usize = 64 * 1024;

enum State {
    Header,
    Data,
    End,
}

pub(super) struct Gzip<'a> {
    inflater: &'a mut Decompress,
    rest: &'a [u8],
    state: State,
    checksum: Crc,
}

impl<'a> Gzip<'a> {
    pub(super) fn new(inflater: &'a mut Option<Decompress>, records: &'a [u8]) -> Self {
        let inflater = inflater.get_or_insert_with(|| Decompress::new(false));
        Self { inflater, rest: records, state: State::Header, checksum: Crc::new() }
    }

    /// Decompresses the next piece. An empty piece marks the end.
    pub(super) fn next(&mut self, out: &mut Buffer) -> io::Result<usize> {
        loop {
            match self.state {
                State::End => return Ok(0),
                State::Header => {
                    self.rest = after_header(self.rest)?;
                    self.inflater.reset(false);
                    self.checksum.reset();
                    self.state = State::Data;
                }
                State::Data => {
                    let out = out.room(PIECE_BYTES)?;
                    let (read, written) = (self.inflater.total_in(), self.inflater.total_out());
                    let status = self.inflater.decompress(self.rest, out, FlushDecompress::None).map_err(malformed)?;
                    let (read, written) = (self.inflater.total_in() - read, self.inflater.total_out() - written);
                    self.rest = &self.rest[read as usize..];
                    self.checksum.update(&out[..written as usize]);
                    match status {
                        Status::StreamEnd => self.end_member()?,
                        _ if read == 0 && written == 0 => return Err(cut_short()),
                        _ => {}
                    }
                    if written > 0 {
                        return Ok(written as usize);
                    }
                }
            }
        }
    }

    fn end_member(&mut self) -> io::Result<()> {
        let (trailer, rest) = self.rest.split_first_chunk::<TRAILER_BYTES>().ok_or_else(cut_short)?;
        let sums = [self.checksum.sum().to_le_bytes(), self.checksum.amount().to_le_bytes()].concat();
        if trailer[..] != sums[..] {
            return Err(malformed("its checksum or its length is wrong"));
        }
        let is_member = rest.len() > FIXED_HEADER_BYTES + TRAILER_BYTES && after_header(rest).is_ok();
        (self.rest, self.state) = (rest, if is_member { State::Header } else { State::End });
        Ok(())
    }
}

/// The data after a member's header.
fn after_header(member: &[u8]) -> io::Result<&[u8]> {
    if !member.starts_with(MAGIC_AND_METHOD) {
        return Err(malformed("it does not begin as gzip does"));
    }
    let (fixed, mut rest) = member.split_at_checked(FIXED_HEADER_BYTES).ok_or_else(cut_short)?;
    let has = |flag: u8| fixed[3] & flag != 0;
    if has(HAS_EXTRA) {
        let (length, after) = rest.split_first_chunk::<2>().ok_or_else(cut_short)?;
        rest = after.get(usize::from(u16::from_le_bytes(*length))..).ok_or_else(cut_short)?;
    }
    for text in [HAS_NAME, HAS_COMMENT] {
        if has(text) {
            let end = rest.iter().position(|&byte| byte == 0).ok_or_else(cut_short)?;
            rest = &rest[end + 1..];
        }
    }
    if has(HAS_HEADER_CHECKSUM) {
        let mut checksum = Crc::new();
        checksum.update(&member[..member.len() - rest.len()]);
        let (expected, after) = rest.split_first_chunk::<2>().ok_or_else(cut_short)?;
        if checksum.sum() as u16 != u16::from_le_bytes(*expected) {
            return Err(malformed("its header's checksum is wrong"));
        }
        rest = after;
    }
    Ok(rest)
}
