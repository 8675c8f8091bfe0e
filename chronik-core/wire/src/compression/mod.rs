//! Compression and decompression of record batches.
//!
//! Decompression accepts the same data as Kafka's broker and Java clients, including trailing data ([`gzip`],
//! [`snappy`], [`lz4`], [`zstd`]). [`Decompressor`] returns records as a stream with limited memory; [`inflate`]
//! returns them as a whole.

mod decompressor;
mod gzip;
mod lz4;
pub mod records;
mod size;
mod snappy;
#[cfg(test)]
mod tests;
mod zstd;

pub use decompressor::{Decompressed, Decompressor, with_decompressor};
pub use lz4::has_linked_blocks;
pub use size::limit_within;

use bytes::Bytes;
use chronik_core::batch::{Compression, Rejection, StreamError};
use std::io::{Read, Write};

/// Why records could not be decompressed.
#[derive(Debug, thiserror::Error)]
pub enum InflateError {
    #[error("{0}")]
    Malformed(std::io::Error),
    /// The decompressed batch exceeds the size limit.
    #[error("the records decompress to more than {max_bytes} bytes")]
    TooLarge { max_bytes: usize },
}

impl From<InflateError> for Rejection {
    fn from(error: InflateError) -> Self {
        match error {
            InflateError::TooLarge { max_bytes } => Rejection::DecompressedTooLarge { max_bytes },
            InflateError::Malformed(cause) => StreamError::Read(cause).into(),
        }
    }
}

/// Decompresses a batch's records, producing at most `max_bytes`.
pub fn inflate(codec: Compression, records: &Bytes, max_bytes: usize) -> Result<Bytes, InflateError> {
    if codec == Compression::None {
        return Ok(records.clone());
    }
    with_decompressor(|decompressor| {
        let mut pieces = decompressor.open(codec, records, max_bytes);
        let mut inflated = Vec::new();
        match pieces.read_to_end(&mut inflated) {
            Ok(_) => Ok(inflated.into()),
            Err(_) if pieces.is_too_large() => Err(InflateError::TooLarge { max_bytes }),
            Err(cause) => Err(InflateError::Malformed(cause)),
        }
    })
}

/// Compresses the records of a batch. `level` depends on the codec; `None` selects its default.
pub fn deflate(codec: Compression, records: &Bytes, level: Option<i32>) -> std::io::Result<Bytes> {
    match codec {
        Compression::None => Ok(records.clone()),
        Compression::Gzip => {
            let level = level.and_then(|level| u32::try_from(level).ok()).filter(|level| (1..=9).contains(level));
            let level = level.map_or_else(flate2::Compression::default, flate2::Compression::new);
            let mut encoder = flate2::write::GzEncoder::new(Vec::new(), level);
            encoder.write_all(records)?;
            encoder.finish().map(Bytes::from)
        }
        Compression::Lz4 => {
            let mut encoder = lz4_flex::frame::FrameEncoder::new(Vec::new());
            encoder.write_all(records)?;
            encoder.finish().map(Bytes::from).map_err(std::io::Error::other)
        }
        Compression::Zstd => {
            ::zstd::bulk::compress(records, level.unwrap_or(::zstd::DEFAULT_COMPRESSION_LEVEL)).map(Bytes::from)
        }
        Compression::Snappy => snappy::compress(records).map(Bytes::from),
    }
}
