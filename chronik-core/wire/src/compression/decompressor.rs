//! Streaming decompression with reused state and buffers, so that a batch needs no allocations of its own.

use super::gzip::Gzip;
use super::lz4::Lz4;
use super::snappy::Snappy;
use super::zstd::Zstd;
use chronik_core::batch::Compression;
use std::io::{self, BufRead, ErrorKind, Read};
use std::ops::Range;
use std::sync::{Mutex, PoisonError};

/// The maximum size of a buffer or context that is kept between batches: the window of zstd's levels up to 15, or lz4's
/// largest block. Larger ones are freed after their batch.
const KEPT_BYTES_MAX: usize = 5 << 20;
/// The maximum number of idle decompressors. Each is used by one thread at a time.
const IDLE_MAX: usize = 64;

static IDLE: Mutex<Vec<Decompressor>> = Mutex::new(Vec::new());

/// Runs `work` with a decompressor, an idle one if possible.
pub fn with_decompressor<T>(work: impl FnOnce(&mut Decompressor) -> T) -> T {
    let idle = || IDLE.lock().unwrap_or_else(PoisonError::into_inner);
    let mut decompressor = idle().pop().unwrap_or_default();
    let result = work(&mut decompressor);
    decompressor.trim();
    let mut idle = idle();
    if idle.len() < IDLE_MAX {
        idle.push(decompressor);
    }
    result
}

/// The state of all codecs, created on first use.
#[derive(Default)]
pub struct Decompressor {
    gzip: Option<flate2::Decompress>,
    zstd: Option<::zstd::zstd_safe::DCtx<'static>>,
    out: Buffer,
}

impl Decompressor {
    /// Decompresses the records of a batch as they are read, up to `max_bytes`.
    pub fn open<'a>(&'a mut self, codec: Compression, records: &'a [u8], max_bytes: usize) -> Decompressed<'a> {
        let stream = match codec {
            Compression::None => Stream::Plain(records),
            Compression::Gzip => Stream::Gzip(Gzip::new(&mut self.gzip, records)),
            Compression::Snappy => Stream::Snappy(Snappy::new(records)),
            Compression::Lz4 => Stream::Lz4(Lz4::new(records)),
            Compression::Zstd => Stream::Zstd(Zstd::new(&mut self.zstd, records)),
        };
        self.out.left = max_bytes;
        Decompressed { codec, stream, out: &mut self.out, unread: 0..0, produced: 0, is_too_large: false }
    }

    fn trim(&mut self) {
        if self.out.bytes.capacity() > KEPT_BYTES_MAX {
            self.out.bytes = Vec::new();
        }
        if self.zstd.as_ref().is_some_and(|context| context.sizeof() > KEPT_BYTES_MAX) {
            self.zstd = None;
        }
    }
}

/// The output buffer of the codecs.
#[derive(Default)]
pub(super) struct Buffer {
    bytes: Vec<u8>,
    /// The rest of the size limit.
    left: usize,
}

impl Buffer {
    /// A buffer of this size, but at most one byte more than the limit allows: a codec that fills it exceeds the limit.
    pub(super) fn room(&mut self, bytes: usize) -> io::Result<&mut [u8]> {
        let bytes = bytes.min(self.left.saturating_add(1));
        if self.bytes.len() < bytes {
            self.bytes.clear();
            self.bytes.try_reserve_exact(bytes)?;
            self.bytes.resize(bytes, 0);
        }
        Ok(&mut self.bytes[..bytes])
    }
}

/// The error of a codec whose block does not fit into its [`Buffer::room`].
pub(super) fn too_large() -> io::Error {
    ErrorKind::FileTooLarge.into()
}

pub(super) fn malformed(what: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, what)
}

pub(super) fn cut_short() -> io::Error {
    malformed("the data ends too early")
}

enum Stream<'a> {
    Plain(&'a [u8]),
    Gzip(Gzip<'a>),
    Snappy(Snappy<'a>),
    Lz4(Lz4<'a>),
    Zstd(Zstd<'a>),
}

/// A stream of decompressed records. Read errors are caused by invalid data unless their kind is `OutOfMemory`.
pub struct Decompressed<'a> {
    codec: Compression,
    stream: Stream<'a>,
    out: &'a mut Buffer,
    /// The unread part of `out`.
    unread: Range<usize>,
    produced: usize,
    is_too_large: bool,
}

impl Decompressed<'_> {
    /// Whether reading failed because the size limit was exceeded.
    pub fn is_too_large(&self) -> bool {
        self.is_too_large
    }

    /// The number of decompressed bytes so far.
    pub fn produced(&self) -> usize {
        self.produced
    }

    fn produce(&mut self) -> io::Result<usize> {
        let produced = match &mut self.stream {
            Stream::Plain(_) => 0,
            Stream::Gzip(gzip) => gzip.next(self.out)?,
            Stream::Snappy(snappy) => snappy.next(self.out)?,
            Stream::Lz4(lz4) => lz4.next(self.out)?,
            Stream::Zstd(zstd) => zstd.next(self.out)?,
        };
        self.out.left = self.out.left.checked_sub(produced).ok_or_else(too_large)?;
        Ok(produced)
    }
}

impl BufRead for Decompressed<'_> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        if let Stream::Plain(rest) = self.stream {
            return Ok(rest);
        }
        if self.unread.is_empty() {
            let produced = self.produce().map_err(|cause| {
                self.is_too_large = cause.kind() == ErrorKind::FileTooLarge;
                let codec = self.codec.name();
                io::Error::new(cause.kind(), format!("the records do not decompress as {codec}: {cause}"))
            })?;
            self.produced += produced;
            self.unread = 0..produced;
        }
        Ok(&self.out.bytes[self.unread.clone()])
    }

    fn consume(&mut self, bytes: usize) {
        match &mut self.stream {
            Stream::Plain(rest) => *rest = &rest[bytes..],
            _ => self.unread.start += bytes,
        }
    }
}

impl Read for Decompressed<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let read = self.fill_buf()?.read(into)?;
        self.consume(read);
        Ok(read)
    }
}
