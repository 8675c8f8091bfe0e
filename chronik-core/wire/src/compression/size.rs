//! Finds out whether compressed records exceed a size, without decompressing them.
//!
//! The formats state sizes, and these can be false. So the answer only decides where a batch is decompressed. The decompressor
//! enforces the limit, and reports malformed data.

use super::{lz4, snappy, zstd};
use chronik_core::batch::Compression;

/// The limit with which to decompress records that are expected to have at most `max_bytes`. `None` if they have more.
///
/// A zstd frame need not state its size. The limit is then higher by up to one block, which is 128 KiB.
pub fn limit_within(codec: Compression, records: &[u8], max_bytes: usize) -> Option<usize> {
    let bytes = match codec {
        Compression::None => Some(records.len()),
        // The size of the last member. Producers write one.
        Compression::Gzip => records.last_chunk().map(|size| u32::from_le_bytes(*size) as usize),
        Compression::Snappy => snappy::stated_bytes(records),
        Compression::Lz4 => lz4::bytes_at_most(records, max_bytes),
        Compression::Zstd => match zstd::stated_bytes(records) {
            Some(bytes) => Some(bytes),
            None => {
                let bytes = zstd::bytes_at_most(records).unwrap_or(0);
                return (bytes.saturating_sub(zstd::BLOCK_BYTES_MAX) <= max_bytes).then_some(bytes.max(max_bytes));
            }
        },
    };
    (bytes.unwrap_or(0) <= max_bytes).then_some(max_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compression::{deflate, inflate};
    use bytes::Bytes;
    use lz4_flex::frame::{BlockSize, FrameEncoder, FrameInfo};
    use std::io::Write;

    /// Long matches, short matches, and long runs of bytes that do not compress.
    fn mixed(bytes: usize) -> Bytes {
        let noise = |at: usize| ((at as u64).pow(2).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 56) as u8;
        (0..bytes).map(|at| [0, noise(at) % 3, noise(at)][at / 700 % 3]).collect()
    }

    #[test]
    fn the_size_is_exact_where_the_format_has_it() {
        for bytes in [1, 1_000, 65_536, 150_001] {
            let records = mixed(bytes);
            let mut forms = Compression::ALL.map(|codec| (codec, deflate(codec, &records, None).unwrap())).to_vec();
            forms.push((Compression::Snappy, snap::raw::Encoder::new().compress_vec(&records).unwrap().into()));
            for size in [BlockSize::Max64KB, BlockSize::Max4MB] {
                let info = FrameInfo::new().block_size(size).block_checksums(true).content_size(Some(bytes as u64));
                let mut encoder = FrameEncoder::with_frame_info(info, Vec::new());
                encoder.write_all(&records).unwrap();
                forms.push((Compression::Lz4, encoder.finish().unwrap().into()));
            }
            for (codec, packed) in forms {
                assert_eq!(limit_within(codec, &packed, bytes), Some(bytes), "{codec:?}");
                assert_eq!(limit_within(codec, &packed, bytes - 1), None, "{codec:?}, {bytes} bytes");
            }
        }
    }

    #[test]
    fn a_zstd_stream_without_a_size_gets_a_limit_that_suffices() {
        for (bytes, max_bytes, fits) in [(100, 1_000, true), (250_000, 140_000, true), (270_000, 140_000, false)] {
            let mut encoder = ::zstd::Encoder::new(Vec::new(), 1).unwrap();
            encoder.write_all(&b"some words ".repeat(bytes / 11)).unwrap();
            // As Kafka's Java client does.
            encoder.flush().unwrap();
            let packed = Bytes::from(encoder.finish().unwrap());
            assert_eq!(zstd::stated_bytes(&packed), None);
            let limit = limit_within(Compression::Zstd, &packed, max_bytes);
            assert_eq!(limit.is_some(), fits, "{bytes} bytes");
            if let Some(limit) = limit {
                assert!(
                    limit <= max_bytes + zstd::BLOCK_BYTES_MAX && inflate(Compression::Zstd, &packed, limit).is_ok()
                );
            }
        }
    }

    #[test]
    fn damaged_data_gets_no_higher_limit() {
        for codec in Compression::ALL {
            let packed = deflate(codec, &mixed(2_500), None).unwrap();
            for at in 0..packed.len() {
                let mut changed = packed.to_vec();
                changed[at] = 0xff;
                for damaged in [&packed[..at], &changed] {
                    let limit = limit_within(codec, damaged, 3_000).unwrap_or(0);
                    assert!(limit <= 3_000 + zstd::BLOCK_BYTES_MAX, "{codec:?}, byte {at}");
                }
            }
        }
    }
}
