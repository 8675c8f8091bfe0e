//! The record batches that are sent.

use crate::stats::Rng;
use bytes::Bytes;
use chronik_core::batch::{Builder, Compression, RecordOut};
use chronik_core::time::Timestamp;
use std::io::{self, Write};

/// Size of a record's value, unless the batch is smaller.
const VALUE_BYTES: usize = 1024;
/// A record's own fields have at most this size.
const RECORD_FIELDS_BYTES: usize = 16;

/// A batch that is sent repeatedly.
#[derive(Clone, Debug)]
pub struct PreparedBatch {
    pub bytes: Bytes,
    pub records: i64,
}

impl PreparedBatch {
    /// A batch of at most `size_bytes` before its compression.
    pub fn new(size_bytes: usize, codec: Compression) -> io::Result<Self> {
        let mut builder = Builder::new(now());
        let mut numbers = Rng(1);
        let mut records = 0;
        loop {
            let room = size_bytes.saturating_sub(builder.size_bytes() + RECORD_FIELDS_BYTES);
            if room < VALUE_BYTES && records > 0 {
                break;
            }
            let value = event(&mut numbers, room.clamp(1, VALUE_BYTES));
            builder.push(&RecordOut { value: Some(&value), ..RecordOut::default() });
            records += 1;
        }
        let batch = builder.build();
        let compressed = compress(codec, &batch.records)?;
        let batch = batch.with_records(codec, compressed);
        let bytes = [&batch.header.to_bytes()[..], &batch.records].concat().into();
        Ok(Self { bytes, records })
    }
}

/// The time for a batch. Brokers may refuse timestamps far from their own clock.
pub fn now() -> Timestamp {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    Timestamp(now.as_millis() as i64)
}

/// A value that compresses like the JSON of typical events, to a third or a fourth of its size.
pub fn event(numbers: &mut Rng, bytes: usize) -> Vec<u8> {
    let mut value = Vec::with_capacity(bytes + 64);
    while value.len() < bytes {
        let (id, amount) = (numbers.below(1 << 40), numbers.below(1 << 12));
        let _ = write!(value, r#"{{"customer":"{id:x}","amount":{amount},"currency":"EUR","state":"paid"}},"#);
    }
    value.truncate(bytes);
    value
}

/// Compresses records like common clients, at their default levels.
pub fn compress(codec: Compression, records: &Bytes) -> io::Result<Bytes> {
    Ok(match codec {
        Compression::None => records.clone(),
        Compression::Gzip => {
            let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
            encoder.write_all(records)?;
            encoder.finish()?.into()
        }
        // One block without the frame of the Java client, like clients in Go send.
        Compression::Snappy => snap::raw::Encoder::new().compress_vec(records)?.into(),
        Compression::Lz4 => {
            let blocks = lz4_flex::frame::FrameInfo::new().block_size(lz4_flex::frame::BlockSize::Max64KB);
            let mut encoder = lz4_flex::frame::FrameEncoder::with_frame_info(blocks, Vec::new());
            encoder.write_all(records)?;
            encoder.finish().map_err(io::Error::other)?.into()
        }
        Compression::Zstd => zstd::bulk::compress(records, zstd::DEFAULT_COMPRESSION_LEVEL)?.into(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_core::batch::Header;

    #[test]
    fn a_batch_has_the_requested_size_and_is_valid() {
        for size_bytes in [1, 1000, 1024, 16 << 10, 1 << 20] {
            let prepared = PreparedBatch::new(size_bytes, Compression::None).expect("a batch");
            let header = Header::parse(&prepared.bytes).expect("it is valid");
            assert_eq!(header.size_bytes(), prepared.bytes.len());
            assert_eq!(i64::from(header.records_count), prepared.records);
            assert!(prepared.bytes.len() <= size_bytes.max(128), "{} of {size_bytes}", prepared.bytes.len());
            assert!(prepared.bytes.len() + VALUE_BYTES + 64 > size_bytes, "{} of {size_bytes}", prepared.bytes.len());
        }
    }

    #[test]
    fn every_codec_reduces_the_size_of_a_batch() {
        let size = |codec| PreparedBatch::new(64 << 10, codec).expect("a batch").bytes.len();
        let plain = size(Compression::None);
        for codec in [Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd] {
            assert!(size(codec) * 2 < plain, "{}: {} of {plain}", codec.name(), size(codec));
        }
    }
}
