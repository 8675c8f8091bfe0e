use super::*;
use Compression::{Gzip, Lz4, Snappy, Zstd};
use lz4_flex::frame::{BlockMode, FrameEncoder, FrameInfo};

fn words() -> Bytes {
    Bytes::from("the same words again and again; ".repeat(5000))
}

#[test]
fn every_codec_round_trips() {
    for records in [words(), Bytes::from_static(b"x"), Bytes::new()] {
        for codec in Compression::ALL {
            let deflated = deflate(codec, &records, None).unwrap();
            let inflated = inflate(codec, &deflated, records.len());
            if codec == Snappy && records.is_empty() {
                continue;
            }
            assert_eq!(inflated.unwrap(), records, "{}", codec.name());
        }
    }
}

#[test]
fn decompression_stops_at_the_limit_and_refuses_invalid_data() {
    let zeros = Bytes::from(vec![0u8; 1 << 20]);
    for codec in &Compression::ALL[1..] {
        let bomb = deflate(*codec, &zeros, None).unwrap();
        for max_bytes in [1000, (1 << 20) - 1] {
            let inflated = inflate(*codec, &bomb, max_bytes);
            assert!(
                matches!(inflated, Err(InflateError::TooLarge { max_bytes: cap }) if cap == max_bytes),
                "{codec:?}"
            );
        }
        let nonsense = Bytes::from_static(&[0xff; 64]);
        assert!(matches!(inflate(*codec, &nonsense, 1 << 20), Err(InflateError::Malformed(_))), "{codec:?}");
    }
    // A block that claims a size of four gigabytes must be refused before allocation (CVE-2023-34455).
    let claim = Bytes::from_static(b"\xff\xff\xff\xff\x0f\x00");
    assert!(matches!(inflate(Snappy, &claim, 1 << 20), Err(InflateError::Malformed(_))));
}

#[test]
fn a_decompressor_can_be_reused_after_an_error() {
    let records = words();
    let mut decompressor = Decompressor::default();
    for _ in 0..3 {
        for codec in &Compression::ALL[1..] {
            let packed = deflate(*codec, &records, None).unwrap();
            let mut read = |packed: &[u8], max_bytes| {
                let mut inflated = Vec::new();
                decompressor.open(*codec, packed, max_bytes).read_to_end(&mut inflated).map(|_| inflated)
            };
            assert!(read(&packed[..packed.len() / 2], usize::MAX).is_err(), "{codec:?}");
            assert!(read(&packed, records.len() / 2).is_err(), "{codec:?}");
            assert_eq!(read(&packed, usize::MAX).unwrap(), records, "{codec:?}");
        }
    }
}

fn lz4_frame(info: FrameInfo, records: &[u8]) -> Vec<u8> {
    let mut encoder = FrameEncoder::with_frame_info(info, Vec::new());
    encoder.write_all(records).unwrap();
    encoder.finish().unwrap()
}

/// The expected results are those of the `LogValidator` of Kafka 4.4 for the same bytes.
#[test]
fn trailing_and_missing_data_are_handled_as_in_kafka() {
    let records = words();
    let (first, second) = (records.slice(..70_000), records.slice(70_000..));
    let pack = |codec, records: &Bytes| deflate(codec, records, None).unwrap().to_vec();
    let both = |codec| [pack(codec, &first), pack(codec, &second)].concat();
    let with = |codec, more: &[u8]| [&pack(codec, &records), more].concat();
    let without = |codec, bytes: usize| {
        let mut packed = pack(codec, &records);
        packed.truncate(packed.len() - bytes);
        packed
    };
    let flipped = |mut packed: Vec<u8>, from_end: usize| {
        let at = packed.len() - from_end;
        packed[at] ^= 1;
        packed
    };
    let junk = [7; 30];

    let named = [&[0x1f, 0x8b, 8, 0b1000, 0, 0, 0, 0, 0, 0, b'n', 0], &pack(Gzip, &records)[10..]].concat();
    let bare = snap::raw::Encoder::new().compress_vec(&records).unwrap();
    let lz4 = |change: fn(FrameInfo) -> FrameInfo| lz4_frame(change(FrameInfo::new()), &records);
    let summed = lz4(|info| info.content_checksum(true));
    let blocks_summed = lz4(|info| info.block_checksums(true));
    let skippable = [0x50, 0x2a, 0x4d, 0x18, 3, 0, 0, 0, 1, 2, 3];

    let accepted = [
        ("gzip and junk", Gzip, with(Gzip, &junk)),
        ("gzip and few bytes", Gzip, with(Gzip, &[1, 2, 3])),
        ("gzip and half a header", Gzip, with(Gzip, &pack(Gzip, &records)[..9])),
        ("two members of gzip", Gzip, both(Gzip)),
        ("gzip with a file's name", Gzip, named),
        ("a bare block of snappy", Snappy, bare.clone()),
        ("snappy and less than a length", Snappy, with(Snappy, &[0; 3])),
        ("two frames of snappy", Snappy, both(Snappy)),
        ("lz4 and junk", Lz4, with(Lz4, &junk)),
        ("lz4 with a checksum", Lz4, summed.clone()),
        ("lz4 with a wrong checksum of its content", Lz4, flipped(summed.clone(), 1)),
        ("lz4 with checksums of its blocks", Lz4, blocks_summed.clone()),
        ("two frames of zstd", Zstd, both(Zstd)),
        ("zstd and a frame to be skipped", Zstd, with(Zstd, &skippable)),
        ("zstd after a frame to be skipped", Zstd, [&skippable[..], &pack(Zstd, &records)].concat()),
    ];
    for (what, codec, packed) in accepted {
        match inflate(codec, &packed.into(), usize::MAX) {
            Ok(inflated) => assert!(inflated == records, "{what} gives other records"),
            Err(error) => panic!("{what}: {error}"),
        }
    }
    let refused = [
        ("gzip with a wrong checksum", Gzip, flipped(pack(Gzip, &records), 7)),
        ("gzip with a wrong length", Gzip, flipped(pack(Gzip, &records), 2)),
        ("gzip without its trailer", Gzip, without(Gzip, 8)),
        ("gzip without a byte", Gzip, without(Gzip, 1)),
        ("gzip without its end", Gzip, without(Gzip, 20)),
        ("nothing as gzip", Gzip, Vec::new()),
        ("a bare block of snappy and junk", Snappy, [&bare[..], &junk].concat()),
        ("snappy and an empty block", Snappy, with(Snappy, &[0; 4])),
        ("snappy and a negative length", Snappy, with(Snappy, &[0xff; 4])),
        ("snappy without a byte", Snappy, without(Snappy, 1)),
        ("nothing as snappy", Snappy, Vec::new()),
        ("lz4 without its end mark", Lz4, without(Lz4, 4)),
        ("lz4 without a byte", Lz4, without(Lz4, 1)),
        ("lz4 without all of its checksum", Lz4, summed[..summed.len() - 2].to_vec()),
        ("lz4 with a wrong checksum of a block", Lz4, flipped(blocks_summed, 5)),
        ("lz4 with a wrong checksum of its header", Lz4, {
            let mut packed = pack(Lz4, &records);
            packed[6] ^= 1;
            packed
        }),
        ("nothing as lz4", Lz4, Vec::new()),
        ("zstd and junk", Zstd, with(Zstd, &junk)),
        ("zstd and a byte", Zstd, with(Zstd, &[0])),
        ("zstd without a byte", Zstd, without(Zstd, 1)),
        ("nothing as zstd", Zstd, Vec::new()),
    ];
    for (what, codec, packed) in refused {
        let inflated = inflate(codec, &packed.into(), usize::MAX);
        assert!(matches!(inflated, Err(InflateError::Malformed(_))), "{what}: {inflated:?}");
    }
    let two_frames = inflate(Lz4, &both(Lz4).into(), usize::MAX);
    assert_eq!(two_frames.unwrap(), first, "Kafka reads one frame of lz4 only");
}

#[test]
fn linked_lz4_blocks_are_detected_and_decompressed() {
    // Data that repeats only across blocks.
    let mut seed = 1u32;
    let noise = std::iter::repeat_with(|| {
        seed = seed.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        (seed >> 24) as u8
    });
    let noise: Vec<u8> = noise.take(50_000).collect();
    let records = Bytes::from(noise.repeat(6));
    for (mode, are_linked) in [(BlockMode::Linked, true), (BlockMode::Independent, false)] {
        let size = lz4_flex::frame::BlockSize::Max64KB;
        let packed = lz4_frame(FrameInfo::new().block_mode(mode).block_size(size), &records);
        assert_eq!(packed.len() < records.len() / 2, are_linked, "blocks refer to earlier ones only where linked");
        assert_eq!(has_linked_blocks(&packed), are_linked);
        assert_eq!(inflate(Lz4, &packed.into(), usize::MAX).unwrap(), records);
    }
}
