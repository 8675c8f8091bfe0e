//! Record batches of produce requests: validated, and decompressed or recompressed if the topic requires it.
//!
//! The first byte selects the topic's settings. Length and checksum are corrected after most mutations, and the record
//! count after some, since the interesting inputs are valid batches with invalid records. An accepted batch must be
//! read back unchanged, with the number of records in its header, in order. Decompression must respect its limit.

use crate::target::{Seen, Target, about};
use bytes::Bytes;
use chronik_core::batch::{
    Batch, Builder, CheckedBatch, Compression, EndMarker, HEADER_BYTES, Header, LENGTH_PREFIX_BYTES, RecordOut,
    Records, Rejection, Rules, StreamError, TimestampType, Validation, read_records,
};
use chronik_core::ids::{Offset, ProducerId};
use chronik_core::metadata::topic_config::CompressionPolicy;
use chronik_core::partition::mirrored::CopiedBatch;
use chronik_core::partition::producers::Producers;
use chronik_core::time::Timestamp;
use chronik_kafka::recode::{self, BatchCheck, BatchRequirements};
use chronik_wire::compression::{InflateError, deflate, inflate, with_decompressor};

/// The target `batches`.
pub struct Batches;

const NOW: Timestamp = Timestamp(1_700_000_000_000);
/// Limit for decompressed records, small enough that inputs of a few hundred bytes reach it.
const INFLATED_BYTES_MAX: usize = 64 * 1024;

/// Maximum size that is decompressed in one piece, small enough that both code paths are used.
const AT_ONCE_BYTES: usize = 1024;

/// The settings of a topic, selected by one byte.
struct Topic(BatchRequirements);

impl Topic {
    fn of(choice: u8) -> Self {
        let is = |bit: u8| choice & 1 << bit != 0;
        let rules = Rules {
            max_message_bytes: 1 << 20,
            max_decompressed_message_bytes: 1 << 20,
            timestamp_type: if is(0) { TimestampType::LogAppendTime } else { TimestampType::CreateTime },
            timestamp_before_max_ms: i64::MAX,
            timestamp_after_max_ms: 3_600_000,
            keys_required: is(1),
            validation: [Validation::Records, Validation::Full, Validation::Header][usize::from(choice % 3)],
            zstd_allowed: !is(3),
        };
        let codec = Compression::ALL.get(usize::from(choice >> 4)).copied();
        let policy = codec.map_or(CompressionPolicy::Producer, |codec| CompressionPolicy::Codec { codec, level: None });
        Self(BatchRequirements { rules, policy, inflated_bytes_max: INFLATED_BYTES_MAX })
    }

    /// Handles a partition's records like a produce request.
    fn judge(&self, sent: &Bytes) -> Result<CheckedBatch, Rejection> {
        match recode::check(sent, &self.0, &mut { AT_ONCE_BYTES }, NOW)? {
            BatchCheck::Good(batch) => Ok(batch),
            BatchCheck::Recode(recode) => recode.run(NOW),
        }
    }
}

/// Counts the records, which must be numbered from zero; `None` if they are invalid.
fn count(body: &[u8]) -> Option<usize> {
    let mut count = 0;
    for record in Records::new(body) {
        let record = record.ok()?;
        assert!(record.headers().count() <= body.len(), "a record has more headers than bytes");
        if usize::try_from(record.offset_delta) != Ok(count) {
            return None;
        }
        count += 1;
    }
    Some(count)
}

/// The same for a batch's compressed records.
fn count_compressed(batch: &Batch) -> Option<usize> {
    let codec = batch.header.attributes.compression()?;
    with_decompressor(|decompressor| {
        let mut are_numbered = true;
        let mut records = decompressor.open(codec, &batch.records, usize::MAX);
        let count = read_records(&mut records, usize::MAX, |at, record| {
            are_numbered &= usize::try_from(record.offset_delta) == Ok(at);
            Ok::<_, StreamError>(())
        });
        count.ok().filter(|_| are_numbered)
    })
}

/// Decompresses the records, and checks the limit.
fn inflated(batch: &Batch) -> Result<Bytes, InflateError> {
    let codec = batch.header.attributes.compression().unwrap_or_default();
    if codec == Compression::None {
        return Ok(batch.records.clone());
    }
    let inflated = inflate(codec, &batch.records, INFLATED_BYTES_MAX)?;
    assert!(inflated.len() <= INFLATED_BYTES_MAX, "{} bytes came out of {}", inflated.len(), batch.records.len());
    Ok(inflated)
}

/// Checks an accepted batch.
fn look_at(taken: &Batch, sent: &Batch, topic: &Topic) {
    let bytes = taken.to_payload().to_bytes();
    let mut rest = bytes.clone();
    assert_eq!(Batch::split_from(&mut rest).as_ref(), Ok(taken), "the batch must be read back unchanged");
    assert!(rest.is_empty() && taken.is_intact(), "wrong length or checksum");
    let header = &taken.header;
    assert_eq!(i64::from(header.records_count), i64::from(header.last_offset_delta) + 1);
    assert_eq!(header.records_count, sent.header.records_count);
    // A leader assigns the offset, whatever the producer has sent.
    let rebased = Header { base_offset: Offset::ZERO, ..*header };
    assert_eq!(rebased.next_offset().0, i64::from(header.records_count));
    let is_compressed = sent.header.attributes.compression() != Some(Compression::None);
    let Topic(requirements) = topic;
    let was_looked_into = !is_compressed
        || requirements.rules.validation != Validation::Header
        || requirements.rules.keys_required
        || !requirements.allow(sent.header.attributes.compression());
    if was_looked_into {
        let counted = usize::try_from(header.records_count).ok();
        assert_eq!(count_compressed(taken), counted, "wrong number of records");
    }
}

/// Handles the bytes like the batches of a mirror's source. Those that are accepted keep their records and a valid checksum, and
/// a partition's producers can take them unchecked.
fn copy(sent: &Bytes) {
    let (mut rest, mut producers) = (sent.clone(), Producers::default());
    for copied in CopiedBatch::all_of(sent.clone()).unwrap_or_default() {
        let (copied, sent) = (copied.batch(), Batch::split_from(&mut rest).expect("it was accepted"));
        assert!(copied.is_intact() && copied.records == sent.records, "the copy differs");
        assert_eq!(copied.header.is_idempotent(), sent.header.is_idempotent());
        producers.record(&copied.header, EndMarker::of(copied), NOW, Offset::ZERO);
    }
}

fn batch(records: usize, value: &[u8]) -> Batch {
    let mut builder = Builder::new(NOW).idempotent(ProducerId(7), 0, 3);
    for _ in 0..records {
        let headers: [(&[u8], Option<&[u8]>); 2] = [(b"one", Some(b"1")), (b"two", None)];
        builder.push(&RecordOut { key: Some(b"key"), value: Some(value), headers: &headers, ..RecordOut::default() });
    }
    builder.build()
}

impl Target for Batches {
    fn name(&self) -> &'static str {
        "batches"
    }

    fn seeds(&self) -> Vec<Vec<u8>> {
        let mut seeds = Vec::new();
        for (records, value) in [(1, &b""[..]), (3, b"value"), (40, b"again and again and again")] {
            let plain = batch(records, value);
            for codec in Compression::ALL {
                let Ok(deflated) = deflate(codec, &plain.records, None) else { continue };
                let batch = plain.clone().with_records(codec, deflated);
                for choice in [0xf0, 0xf4, 0x02, 0x41] {
                    let mut seed = vec![choice];
                    seed.extend_from_slice(&batch.to_payload().to_bytes());
                    seeds.push(seed);
                }
            }
        }
        seeds
    }

    fn feed(&self, input: &[u8]) -> Seen {
        let Some((choice, sent)) = input.split_first() else { return Seen::refused("short", None) };
        let topic = Topic::of(*choice);
        let sent = Bytes::copy_from_slice(sent);
        // Independent of the topic's settings, since consumers and tools decompress too.
        let opened = Batch::split_from(&mut sent.clone()).ok().map(|batch| {
            let outcome = inflated(&batch).map(|records| {
                let walked = Records::new(&records).take_while(Result::is_ok).count();
                (about(walked), about(records.len()))
            });
            (batch, outcome.map_err(|error| std::mem::discriminant(&error)))
        });
        copy(&sent);
        match topic.judge(&sent) {
            Ok(taken) => {
                let Some((batch, outcome)) = opened else { panic!("an invalid batch was accepted") };
                look_at(&taken.into_batch(), &batch, &topic);
                Seen::taken((choice, batch.header.attributes.0, outcome))
            }
            Err(rejection) => {
                let records = match &rejection {
                    Rejection::Invalid { records, .. } | Rejection::InvalidTimestamp { records, .. } => records.len(),
                    _ => 0,
                };
                let words: String = rejection.to_string().chars().filter(|letter| !letter.is_ascii_digit()).collect();
                let codec = opened
                    .as_ref()
                    .map(|(batch, outcome)| (batch.header.attributes.compression().map(Compression::name), *outcome));
                Seen::refused((codec, words, about(records)), None)
            }
        }
    }

    fn mend(&self, input: &mut Vec<u8>) {
        let Some(bytes) = input.get_mut(1..).filter(|bytes| bytes.len() >= HEADER_BYTES) else { return };
        let length = (bytes.len() - LENGTH_PREFIX_BYTES) as i32;
        bytes[8..12].copy_from_slice(&length.to_be_bytes());
        let mut copy = Bytes::copy_from_slice(bytes);
        let Ok(mut batch) = Batch::split_from(&mut copy) else { return };
        // The checksum decides at random whether the record count is corrected too.
        if batch.header.crc % 2 == 0
            && let Ok(records) = inflated(&batch)
            && let Some(count) = count(&records)
        {
            (batch.header.records_count, batch.header.last_offset_delta) = (count as i32, count as i32 - 1);
        }
        batch.header.crc = batch.header.checksum(&batch.records);
        bytes[..HEADER_BYTES].copy_from_slice(&batch.header.to_bytes());
    }

    fn words(&self) -> &[&'static [u8]] {
        &[
            b"\x82SNAPPY\0\0\0\0\x01\0\0\0\x01",
            b"\x04\x22\x4d\x18",
            b"\x28\xb5\x2f\xfd",
            b"\x1f\x8b\x08\0",
            b"\xff\xff\xff\xff\x0f",
        ]
    }

    /// An lz4 frame declares its block size, up to 4 MiB, and memory for one block is allocated. The rest of the
    /// decompressed data is limited, and copied once.
    fn more_memory_bytes(&self) -> usize {
        (16 << 20) + 4 * INFLATED_BYTES_MAX
    }
}
