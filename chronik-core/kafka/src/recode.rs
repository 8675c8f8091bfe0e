//! Checks produced batches, and converts them if necessary.
//!
//! A compressed batch is decompressed to check all records, and stored as it was sent. It is converted if the topic has
//! another codec (`compression.type`) or if its offset deltas must be corrected. Long computations run in the blocking
//! pool.
//!
//! **A batch is decompressed once.** Its size is known before, and decides in which thread. The exceptions are a batch that states
//! a false size or has several frames, and the beginning of one that must be renumbered.

use crate::broker::Broker;
use chronik_core::batch::{
    self, Batch, Checked, CheckedBatch, Compression, Header, Rejection, Rules, Validation, check_records, renumber,
};
use chronik_core::metadata::topic_config::CompressionPolicy;
use chronik_core::time::Timestamp;
use chronik_wire::compression::{deflate, has_linked_blocks, inflate, limit_within, with_decompressor};
use std::io::{self, BufRead, Read};

/// The number of decompressed bytes per request that are checked in the task of the connection. This takes 0.1 to 0.3
/// ms, depending on the codec, and blocks other tasks of the thread. Passing a batch to another thread and back takes
/// about 0.1 ms.
pub const AT_ONCE_BYTES: usize = 256 * 1024;
/// Compressed batches larger than this fraction of [`AT_ONCE_BYTES`] are not checked there, since most would exceed the
/// limit.
const AT_ONCE_RATIO: usize = 4;
/// The maximum decompressed size of a batch that is stored as it was sent: the largest record that Kafka's clients can
/// process. The batch is decompressed in pieces, so this limits only the processing time of a small batch, not memory.
const DECOMPRESSED_BYTES_MAX: usize = i32::MAX as usize;

/// The topic's requirements for batches.
#[derive(Clone, Copy, Debug)]
pub struct BatchRequirements {
    pub rules: Rules,
    pub policy: CompressionPolicy,
    /// The maximum decompressed size of a batch that is converted, which is held in memory.
    pub inflated_bytes_max: usize,
}

/// A batch whose checks take longer, or that must be converted.
#[derive(Debug)]
pub struct Recode {
    batch: Batch,
    requirements: BatchRequirements,
}

/// The result of [`check`].
#[derive(Debug)]
pub enum BatchCheck {
    Good(CheckedBatch),
    Recode(Recode),
}

/// Checks a batch, as far as that is fast enough for the caller's thread. `at_once_bytes` is the rest of
/// [`AT_ONCE_BYTES`] for this request.
pub fn check(
    sent: &bytes::Bytes,
    requirements: &BatchRequirements,
    at_once_bytes: &mut usize,
    now: Timestamp,
) -> Result<BatchCheck, Rejection> {
    check_reading(sent, requirements, at_once_bytes, now, &mut |_| {})
}

/// Like [`check`]. If the batch is decompressed, `reader` gets its records in pieces, until the check ends.
pub(crate) fn check_reading(
    sent: &bytes::Bytes,
    requirements: &BatchRequirements,
    at_once_bytes: &mut usize,
    now: Timestamp,
    reader: &mut dyn FnMut(&[u8]),
) -> Result<BatchCheck, Rejection> {
    let batch = match batch::check(sent, &requirements.rules, now) {
        Ok(Checked::Good(batch)) if requirements.allow(batch.header().attributes.compression()) => {
            return Ok(BatchCheck::Good(batch));
        }
        Ok(Checked::Good(batch)) => batch.into_batch(),
        Ok(Checked::Compressed(batch)) => {
            if requirements.allow(batch.header.attributes.compression())
                && let Some(limit) = at_once_limit(&batch, *at_once_bytes)
            {
                let mut left_bytes = limit;
                let checked = check_compressed(&batch, &requirements.rules, &mut left_bytes, now, reader);
                *at_once_bytes = at_once_bytes.saturating_sub(limit - left_bytes);
                match checked {
                    Err(Rejection::DecompressedTooLarge { .. } | Rejection::Misnumbered { .. }) => {}
                    checked => return checked.map(BatchCheck::Good),
                }
            }
            batch
        }
        Err(Rejection::Misnumbered { .. }) if requirements.rules.validation != Validation::Full => {
            Batch::split_from(&mut sent.clone()).map_err(|cause| Rejection::Corrupt(cause.to_string()))?
        }
        Err(rejection) => return Err(rejection),
    };
    Ok(BatchCheck::Recode(Recode { batch, requirements: *requirements }))
}

/// The limit with which the caller's thread decompresses a batch. `None` if the batch is too large for that.
pub(super) fn at_once_limit(batch: &Batch, at_once_bytes: usize) -> Option<usize> {
    if batch.records.len() > at_once_bytes / AT_ONCE_RATIO {
        return None;
    }
    limit_within(batch.header.attributes.compression().unwrap_or_default(), &batch.records, at_once_bytes)
}

/// Checks the records of a batch that is not recompressed. Subtracts their decompressed size from `left_bytes`.
fn check_compressed(
    batch: &Batch,
    rules: &Rules,
    left_bytes: &mut usize,
    now: Timestamp,
    reader: &mut dyn FnMut(&[u8]),
) -> Result<CheckedBatch, Rejection> {
    let codec = batch.header.attributes.compression().unwrap_or_default();
    if codec == Compression::Lz4 && has_linked_blocks(&batch.records) {
        let what = "the records are compressed as lz4 with linked blocks, which Kafka's clients cannot read: \
                    have the producer compress independent blocks";
        return Err(Rejection::Invalid { what: what.into(), records: Vec::new() });
    }
    with_decompressor(|decompressor| {
        let mut records = decompressor.open(codec, &batch.records, *left_bytes);
        let checked = check_records(batch, &mut Shown { records: &mut records, reader, unread: 0 }, rules, now);
        let max_bytes = *left_bytes;
        *left_bytes = max_bytes.saturating_sub(records.produced());
        if records.is_too_large() { Err(Rejection::DecompressedTooLarge { max_bytes }) } else { checked }
    })
}

/// Shows each piece of a stream to a second reader.
struct Shown<'a, R> {
    records: R,
    reader: &'a mut dyn FnMut(&[u8]),
    /// The bytes of the last piece that the first reader has not consumed.
    unread: usize,
}

impl<R: BufRead> BufRead for Shown<'_, R> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        let piece = self.records.fill_buf()?;
        if self.unread == 0 {
            self.unread = piece.len();
            (self.reader)(piece);
        }
        Ok(piece)
    }

    fn consume(&mut self, bytes: usize) {
        self.unread -= bytes;
        self.records.consume(bytes);
    }
}

impl<R: BufRead> Read for Shown<'_, R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let read = self.fill_buf()?.read(into)?;
        self.consume(read);
        Ok(read)
    }
}

impl BatchRequirements {
    /// Whether a batch with this codec can be stored unchanged.
    pub fn allow(&self, sent: Option<Compression>) -> bool {
        match self.policy {
            CompressionPolicy::Producer => true,
            CompressionPolicy::Codec { codec, .. } => sent == Some(codec),
        }
    }
}

impl Recode {
    /// The header of the batch as it was sent.
    pub fn header(&self) -> &Header {
        &self.batch.header
    }

    /// Completes the checks and converts the batch, in the caller's thread.
    pub fn run(self, now: Timestamp) -> Result<CheckedBatch, Rejection> {
        self.run_reading(now, &mut |_| {})
    }

    /// Like [`Recode::run`]. `reader` gets the records in pieces, or only their beginning if they must be renumbered.
    pub(crate) fn run_reading(self, now: Timestamp, reader: &mut dyn FnMut(&[u8])) -> Result<CheckedBatch, Rejection> {
        let Recode { batch, requirements: BatchRequirements { rules, policy, inflated_bytes_max } } = &self;
        let sent = batch.header.attributes.compression().unwrap_or_default();
        let (wanted, level) = match *policy {
            CompressionPolicy::Producer => (sent, None),
            CompressionPolicy::Codec { codec, level } => (codec, level),
        };
        let renumbers = |checked: &Result<CheckedBatch, Rejection>| {
            matches!(checked, Err(Rejection::Misnumbered { .. })) && rules.validation != Validation::Full
        };
        let is_streamed = sent == wanted && sent != Compression::None;
        if is_streamed {
            let checked = check_compressed(batch, rules, &mut { DECOMPRESSED_BYTES_MAX }, now, reader);
            if !renumbers(&checked) {
                return checked;
            }
        }
        let mut records = inflate(sent, &batch.records, *inflated_bytes_max)?;
        let mut checked = check_records(batch, &mut &records[..], rules, now);
        if renumbers(&checked) {
            records = renumber(&records, batch.header.base_timestamp)
                .map_err(|cause| Rejection::Invalid { what: cause.to_string(), records: Vec::new() })?;
            checked = check_records(batch, &mut &records[..], rules, now);
        }
        if !is_streamed && checked.is_ok() {
            reader(&records);
        }
        let records = deflate(wanted, &records, level).map_err(|cause| Rejection::NoMemory(cause.to_string()))?;
        let mut recoded = checked?.into_batch();
        // As in Kafka, only a batch that is stored as it was sent keeps it.
        recoded.header = recoded.header.without_delete_horizon();
        let recoded = recoded.with_records(wanted, records);
        let size_bytes = recoded.header.size_bytes();
        if size_bytes > rules.max_message_bytes {
            return Err(Rejection::TooLarge { size_bytes, max_bytes: rules.max_message_bytes });
        }
        Ok(CheckedBatch::trusted(recoded))
    }
}

/// Runs `work` in the blocking pool, as soon as [`Broker::computations`] permits.
pub(crate) async fn in_pool<T: Send + 'static>(broker: &Broker, work: impl FnOnce() -> T + Send + 'static) -> T {
    // The semaphore is never closed.
    let permit = broker.computations.clone().acquire_owned().await;
    let work = move || {
        let result = work();
        drop(permit);
        result
    };
    broker.runtime.blocking(work).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use chronik_core::batch::{Builder, RecordOut, Records, TimestampType};

    const NOW: Timestamp = Timestamp(1_700_000_000_000);
    const CODECS: [Compression; 4] = [Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd];

    fn requirements() -> BatchRequirements {
        let rules = Rules {
            max_message_bytes: 1 << 20,
            max_decompressed_message_bytes: usize::MAX,
            timestamp_type: TimestampType::CreateTime,
            timestamp_before_max_ms: i64::MAX,
            timestamp_after_max_ms: 3_600_000,
            keys_required: false,
            validation: Validation::Records,
            zstd_allowed: true,
        };
        BatchRequirements { rules, policy: CompressionPolicy::Producer, inflated_bytes_max: 1 << 20 }
    }

    fn batch(value: &[u8], count: usize) -> Batch {
        let mut builder = Builder::new(NOW);
        for _ in 0..count {
            builder.push(&RecordOut { value: Some(value), ..RecordOut::default() });
        }
        builder.build()
    }

    fn packed(batch: &Batch, codec: Compression) -> Batch {
        let records = deflate(codec, &batch.records, None).expect("it compresses");
        batch.clone().with_records(codec, records)
    }

    fn sent(batch: &Batch) -> Bytes {
        let mut header = batch.header;
        header.crc = header.checksum(&batch.records);
        Batch { header, records: batch.records.clone() }.to_payload().to_bytes()
    }

    /// The result of a batch, and whether the first check was sufficient.
    fn judge(batch: &Batch, requirements: &BatchRequirements) -> (bool, Result<Batch, Rejection>) {
        let (at_once, checked) = match check(&sent(batch), requirements, &mut { AT_ONCE_BYTES }, NOW) {
            Ok(BatchCheck::Good(good)) => (true, Ok(good)),
            Ok(BatchCheck::Recode(recode)) => (false, recode.run(NOW)),
            Err(rejection) => (true, Err(rejection)),
        };
        (at_once, checked.map(CheckedBatch::into_batch))
    }

    #[test]
    fn compressed_batches_are_stored_unchanged_and_small_ones_checked_immediately() {
        for codec in CODECS {
            for (count, expected) in [(10, true), (400, false)] {
                let small = packed(&batch(&[0; 1_000], count), codec);
                assert_eq!(judge(&small, &requirements()), (expected, Ok(small)), "{codec:?}, {count} records");
            }
        }
    }

    #[test]
    fn a_batch_of_any_size_is_decompressed_once() {
        for codec in CODECS {
            for count in [10, 250, 270, 400] {
                let plain = batch(&[0; 1_000], count);
                let mut read = 0;
                let mut reader = |piece: &[u8]| read += piece.len();
                let mut left = AT_ONCE_BYTES;
                let checked =
                    check_reading(&sent(&packed(&plain, codec)), &requirements(), &mut left, NOW, &mut reader);
                if let BatchCheck::Recode(recode) = checked.expect("it is valid") {
                    assert_eq!(left, AT_ONCE_BYTES, "{codec:?}: later batches of the request can be checked at once");
                    recode.run_reading(NOW, &mut reader).expect("it is valid");
                }
                assert_eq!(read, plain.records.len(), "{codec:?}, {count} records");
            }
        }
    }

    #[test]
    fn a_batch_that_is_larger_than_it_states_is_checked_in_the_pool() {
        let plain = batch(&[0; 1_000], 400);
        let members = [plain.records.slice(..400_000), plain.records.slice(400_000..)];
        let members = members.map(|member| deflate(Compression::Gzip, &member, None).expect("it compresses"));
        let both = plain.with_records(Compression::Gzip, members.concat().into());
        assert_eq!(judge(&both, &requirements()), (false, Ok(both)));
    }

    #[test]
    fn a_small_batch_may_decompress_to_more_than_the_memory_limit() {
        let requirements = requirements();
        let value_bytes = 40 * requirements.inflated_bytes_max;
        let empty = batch(&[], 1);
        // Attributes, both deltas and no key; then the length of the value, the value, and no headers.
        let varint = |number: usize| -> Vec<u8> {
            let raw = 2 * number;
            (0..4).map(|at| (raw >> (7 * at)) as u8 & 0x7f | if at < 3 { 0x80 } else { 0 }).collect()
        };
        let head = [varint(4 + 4 + value_bytes + 1), vec![0, 0, 0, 1], varint(value_bytes)].concat();
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        let value = std::io::Read::take(std::io::repeat(0), value_bytes as u64);
        let mut record = std::io::Read::chain(std::io::Read::chain(&head[..], value), &[0u8][..]);
        std::io::copy(&mut record, &mut encoder).expect("memory takes it");
        let bomb = empty.with_records(Compression::Gzip, encoder.finish().expect("it ends").into());
        assert_eq!(judge(&bomb, &requirements), (false, Ok(bomb.clone())), "{} bytes", bomb.records.len());
        let policy = CompressionPolicy::Codec { codec: Compression::Zstd, level: None };
        let (_, refused) = judge(&bomb, &BatchRequirements { policy, ..requirements });
        assert_eq!(refused, Err(Rejection::DecompressedTooLarge { max_bytes: requirements.inflated_bytes_max }));
    }

    #[test]
    fn invalid_records_with_a_correct_checksum_are_refused_with_every_codec() {
        for codec in CODECS {
            for count in [3, 5_000] {
                let good = packed(&batch(b"a value of a record", count), codec);
                for records in [good.records.slice(..good.records.len() - 1), Bytes::from(vec![7; 100]), Bytes::new()] {
                    let damaged = good.clone().with_records(codec, records);
                    let (_, refused) = judge(&damaged, &requirements());
                    assert!(matches!(refused, Err(Rejection::Invalid { .. })), "{codec:?}, {count}: {refused:?}");
                    let mut tolerant = requirements();
                    tolerant.rules.validation = Validation::Header;
                    assert_eq!(judge(&damaged, &tolerant), (true, Ok(damaged)), "{codec:?}");
                }
            }
        }
    }

    #[test]
    fn records_without_offset_deltas_are_renumbered_with_every_codec() {
        let one = batch(b"v", 1);
        let mut three = one.clone().with_records(Compression::None, one.records.repeat(3).into());
        (three.header.records_count, three.header.last_offset_delta) = (3, 2);
        for codec in Compression::ALL {
            let (_, stored) = judge(&packed(&three, codec), &requirements());
            let stored = stored.unwrap_or_else(|refused| panic!("{codec:?}: {refused}"));
            assert!(stored.is_intact() && stored.header.attributes.compression() == Some(codec));
            let records = inflate(codec, &stored.records, 1 << 20).expect("it is whole");
            let deltas: Vec<_> = Records::new(&records).map(|record| record.expect("a record").offset_delta).collect();
            assert_eq!(deltas, [0, 1, 2], "{codec:?}");
            let mut strict = requirements();
            strict.rules.validation = Validation::Full;
            let (_, refused) = judge(&packed(&three, codec), &strict);
            assert!(matches!(refused, Err(Rejection::Misnumbered { record: 1, delta: 0 })), "{codec:?}: {refused:?}");
        }
    }

    #[test]
    fn linked_lz4_blocks_are_refused_unless_recompressed() {
        let plain = batch(&[1; 1_000], 200);
        let info = lz4_flex::frame::FrameInfo::new().block_mode(lz4_flex::frame::BlockMode::Linked);
        let mut encoder = lz4_flex::frame::FrameEncoder::with_frame_info(info, Vec::new());
        std::io::Write::write_all(&mut encoder, &plain.records).expect("memory takes it");
        let linked = plain.clone().with_records(Compression::Lz4, encoder.finish().expect("it ends").into());
        assert!(matches!(judge(&linked, &requirements()).1, Err(Rejection::Invalid { .. })));
        let policy = CompressionPolicy::Codec { codec: Compression::None, level: None };
        assert_eq!(judge(&linked, &BatchRequirements { policy, ..requirements() }).1, Ok(plain));
    }

    #[test]
    fn a_producers_delete_horizon_is_kept_only_if_the_batch_is_stored_as_sent() {
        let plain = batch(b"v", 3);
        let header = plain.header.with_delete_horizon(plain.header.base_timestamp);
        let with_horizon = Batch { header, ..plain.clone() }.with_records(Compression::None, plain.records.clone());
        assert_eq!(judge(&with_horizon, &requirements()), (true, Ok(with_horizon.clone())));
        let policy = CompressionPolicy::Codec { codec: Compression::Zstd, level: None };
        let (_, stored) = judge(&with_horizon, &BatchRequirements { policy, ..requirements() });
        assert_eq!(stored, Ok(packed(&plain, Compression::Zstd)));
    }

    #[test]
    fn the_immediate_checks_of_a_request_share_one_limit() {
        let small = sent(&packed(&batch(&[0; 1_000], 100), Compression::Lz4));
        let mut left = AT_ONCE_BYTES;
        let at_once = |_| matches!(check(&small, &requirements(), &mut left, NOW), Ok(BatchCheck::Good(_)));
        let at_once: Vec<bool> = (0..5).map(at_once).collect();
        assert_eq!(at_once, [true, true, false, false, false]);
    }
}
