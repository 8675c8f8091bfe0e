//! Validation of a produced batch before the leader appends it, and the corrections that the leader may make.
//!
//! Every record is read once, without copying its key, value and headers. [`check`] reads uncompressed batches;
//! [`check_records`] reads the records of a compressed batch while the caller decompresses them. [`Validation`] can
//! relax this for compressed batches. Which batches are refused, and with which error, follows Kafka's `LogValidator`.
//! A batch that Kafka accepts is accepted, unless a consumer could not read past it.

use super::stream::{StreamError, read_records};
use super::{Batch, Compression, Header, NotABatch};
use crate::time::Timestamp;
use bytes::Bytes;
use std::io::{self, BufRead};

/// Which clock sets a topic's timestamps (`message.timestamp.type`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TimestampType {
    #[default]
    CreateTime,
    LogAppendTime,
}

/// How strictly compressed batches are checked (`chronik.validation`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Validation {
    /// Checksum and header only.
    Header,
    /// Every record. Offset deltas that do not count from zero are rewritten.
    #[default]
    Records,
    /// Every record. Offset deltas that do not count from zero are refused, also in uncompressed batches.
    Full,
}

/// The limits and rules that a topic's configuration sets for batches.
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    pub max_message_bytes: usize,
    /// Size limit of a single decompressed record in a compressed batch (`max.decompressed.message.bytes`).
    pub max_decompressed_message_bytes: usize,
    pub timestamp_type: TimestampType,
    /// How far a record's timestamp may be before and after the broker's clock, in milliseconds.
    pub timestamp_before_max_ms: i64,
    pub timestamp_after_max_ms: i64,
    /// The topic is compacted: every record needs a key.
    pub keys_required: bool,
    pub validation: Validation,
    /// The producer uses a version of Produce that supports zstd (KIP-110).
    pub zstd_allowed: bool,
}

/// Why a batch is refused. Nothing was stored.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    /// The bytes were damaged in transit; a retry may succeed.
    #[error("the batch is corrupt: {0}")]
    Corrupt(String),
    #[error("the batch has {size_bytes} bytes, and max.message.bytes of the topic is {max_bytes}")]
    TooLarge { size_bytes: usize, max_bytes: usize },
    #[error(
        "the batch's records decompress to more than limits.inflated_batch_bytes, which is {max_bytes}: send fewer in one batch"
    )]
    DecompressedTooLarge { max_bytes: usize },
    /// The batch is invalid as it was sent. `records` lists the invalid records, if the error concerns single records.
    #[error("{what}")]
    Invalid { what: String, records: Vec<(i32, String)> },
    #[error("{what}")]
    InvalidTimestamp { what: String, records: Vec<(i32, String)> },
    /// Everything is valid up to this record. The batch may be stored after its records are renumbered
    /// ([`super::renumber`]).
    #[error("record {record} has offset delta {delta}: deltas must count from zero")]
    Misnumbered { record: usize, delta: i32 },
    #[error("{0}")]
    UnsupportedCompression(String),
    /// The batch is valid; a retry can succeed.
    #[error("the broker has no memory to decompress the batch: {0}")]
    NoMemory(String),
}

impl Rejection {
    fn invalid(what: impl Into<String>) -> Self {
        Rejection::Invalid { what: what.into(), records: Vec::new() }
    }
}

impl From<StreamError> for Rejection {
    fn from(error: StreamError) -> Self {
        match error {
            StreamError::Read(cause) if cause.kind() == io::ErrorKind::OutOfMemory => {
                Rejection::NoMemory(cause.to_string())
            }
            error => Rejection::invalid(error.to_string()),
        }
    }
}

/// A batch that passed validation and can be appended.
#[derive(Clone, Debug)]
pub struct CheckedBatch {
    batch: Batch,
}

impl CheckedBatch {
    pub fn header(&self) -> &Header {
        &self.batch.header
    }

    pub fn into_batch(self) -> Batch {
        self.batch
    }

    /// Wraps a batch that the broker itself has built.
    pub fn trusted(batch: Batch) -> Self {
        Self { batch }
    }
}

/// At most this many invalid records are listed, because the list is sent in the response.
const NAMED_RECORDS_MAX: usize = 100;

/// Result of [`check`].
#[derive(Debug)]
pub enum Checked {
    /// The batch may be appended.
    Good(CheckedBatch),
    /// The header is valid. The records are compressed: pass them, decompressed, to [`check_records`].
    Compressed(Batch),
}

/// Checks the single batch that a produce request may contain per partition.
///
/// `sent` is the partition's complete records field. This function sets the timestamps for LogAppendTime, and corrects
/// a header whose maximum timestamp is not that of its records. Both need a new checksum over the records.
pub fn check(sent: &Bytes, rules: &Rules, now: Timestamp) -> Result<Checked, Rejection> {
    let mut rest = sent.clone();
    let batch = match Batch::split_from(&mut rest) {
        Ok(batch) => batch,
        Err(_) if sent.is_empty() => return Err(Rejection::invalid("a produce request must bring a record batch")),
        Err(NotABatch::Magic(magic @ 0..=1)) => {
            return Err(Rejection::invalid(format!(
                "this version of Produce takes record batches of version 2 only, not {magic}"
            )));
        }
        Err(cause) => return Err(Rejection::Corrupt(cause.to_string())),
    };
    if !rest.is_empty() {
        return Err(Rejection::invalid("a produce request must bring exactly one record batch per partition"));
    }
    if batch.header.size_bytes() > rules.max_message_bytes {
        return Err(Rejection::TooLarge { size_bytes: batch.header.size_bytes(), max_bytes: rules.max_message_bytes });
    }
    if !batch.is_intact() {
        return Err(Rejection::Corrupt("its checksum does not match its bytes".into()));
    }
    check_header(&batch.header, rules)?;
    match batch.header.attributes.compression() {
        None => Err(Rejection::invalid("the compression type is unknown")),
        Some(Compression::Zstd) if !rules.zstd_allowed => {
            Err(Rejection::UnsupportedCompression("zstd needs version 7 of Produce or later".into()))
        }
        Some(Compression::None) => {
            let max_timestamp = inspect(&batch.header, &mut &batch.records[..], usize::MAX, rules, now)?;
            Ok(Checked::Good(stamp_time(batch, max_timestamp, rules, now)))
        }
        Some(_) if rules.validation != Validation::Header || rules.keys_required => Ok(Checked::Compressed(batch)),
        Some(_) => {
            let header = &batch.header;
            // Some clients do not set the maximum timestamp. Without decompression, only the first record's timestamp
            // is known.
            let max_timestamp =
                if header.max_timestamp == Timestamp::NONE { header.base_timestamp } else { header.max_timestamp };
            if rules.timestamp_type == TimestampType::CreateTime {
                check_timestamp(max_timestamp, rules, now)
                    .map_err(|what| Rejection::InvalidTimestamp { what, records: Vec::new() })?;
            }
            Ok(Checked::Good(stamp_time(batch, max_timestamp, rules, now)))
        }
    }
}

/// Completes [`check`] for a compressed batch. `records` yields its decompressed records.
pub fn check_records<R: BufRead>(
    batch: &Batch,
    records: &mut R,
    rules: &Rules,
    now: Timestamp,
) -> Result<CheckedBatch, Rejection> {
    let max_timestamp = inspect(&batch.header, records, rules.max_decompressed_message_bytes, rules, now)?;
    Ok(stamp_time(batch.clone(), max_timestamp, rules, now))
}

fn check_header(header: &Header, rules: &Rules) -> Result<(), Rejection> {
    let count = i64::from(header.records_count);
    let spanned = i64::from(header.last_offset_delta) + 1;
    if count <= 0 || spanned != count {
        return Err(Rejection::invalid(format!(
            "the batch's offsets span {spanned} records, and its header counts {count}"
        )));
    }
    if header.attributes.is_control() {
        return Err(Rejection::invalid("clients may not write control records"));
    }
    if header.is_idempotent() && (header.base_sequence < 0 || header.producer_epoch < 0) {
        return Err(Rejection::invalid("a batch with a producer id needs a sequence and an epoch"));
    }
    if header.attributes.is_transactional() && !header.is_idempotent() {
        return Err(Rejection::invalid("a transactional batch needs a producer id"));
    }
    if header.attributes.is_log_append_time() && rules.timestamp_type == TimestampType::LogAppendTime {
        let what = "a producer may not set the timestamp type to LogAppendTime: the broker does".into();
        return Err(Rejection::InvalidTimestamp { what, records: Vec::new() });
    }
    Ok(())
}

fn check_timestamp(timestamp: Timestamp, rules: &Rules, now: Timestamp) -> Result<(), String> {
    if timestamp == Timestamp::NONE {
        return Ok(());
    }
    let age = now.0.saturating_sub(timestamp.0);
    if age > rules.timestamp_before_max_ms {
        Err(format!("timestamp {timestamp} is {age} ms before the broker's clock"))
    } else if age.saturating_neg() > rules.timestamp_after_max_ms {
        Err(format!("timestamp {timestamp} is {} ms ahead of the broker's clock", age.saturating_neg()))
    } else {
        Ok(())
    }
}

/// Checks each record and returns the newest timestamp. `records` are uncompressed or decompressed.
fn inspect<R: BufRead>(
    header: &Header,
    records: &mut R,
    record_bytes_max: usize,
    rules: &Rules,
    now: Timestamp,
) -> Result<Timestamp, Rejection> {
    let create_time = rules.timestamp_type == TimestampType::CreateTime;
    let mut max_timestamp = Timestamp::NONE;
    let mut faulty = Vec::new();
    let mut is_untimely = false;
    let mut name = |at: usize, what: String| {
        if faulty.len() < NAMED_RECORDS_MAX {
            faulty.push((at as i32, what));
        }
    };
    // Fast path: all timestamps in this range are valid. Others, including missing ones, are checked one by one.
    let timely =
        now.0.saturating_sub(rules.timestamp_before_max_ms)..=now.0.saturating_add(rules.timestamp_after_max_ms);
    let expected = usize::try_from(header.records_count).unwrap_or(0);
    let count = read_records(records, record_bytes_max, |at, record| {
        if at == expected {
            return Err(Rejection::invalid(format!(
                "the batch holds more records than the {at} that its header counts"
            )));
        }
        if usize::try_from(record.offset_delta) != Ok(at) {
            return Err(Rejection::Misnumbered { record: at, delta: record.offset_delta });
        }
        let timestamp = Timestamp(header.base_timestamp.0.saturating_add(record.timestamp_delta));
        max_timestamp = max_timestamp.max(timestamp);
        if rules.keys_required && !record.has_key {
            name(at, "a compacted topic takes no record without a key".into());
        } else if create_time
            && !timely.contains(&timestamp.0)
            && let Err(what) = check_timestamp(timestamp, rules, now)
        {
            is_untimely = true;
            name(at, what);
        }
        Ok(())
    })?;
    if count != expected {
        return Err(Rejection::invalid(format!("the batch holds {count} records, and its header counts {expected}")));
    }
    if is_untimely {
        let what = format!(
            "a record's timestamp is out of the range that the topic allows: message.timestamp.before.max.ms is {}, and \
             message.timestamp.after.max.ms is {}",
            rules.timestamp_before_max_ms, rules.timestamp_after_max_ms
        );
        return Err(Rejection::InvalidTimestamp { what, records: faulty });
    }
    if !faulty.is_empty() {
        let what = "a compacted topic takes no record without a key".into();
        return Err(Rejection::Invalid { what, records: faulty });
    }
    Ok(max_timestamp)
}

/// Sets the header's maximum timestamp: the broker's time for LogAppendTime, otherwise the newest of the records.
fn stamp_time(mut batch: Batch, max_timestamp: Timestamp, rules: &Rules, now: Timestamp) -> CheckedBatch {
    let log_append = rules.timestamp_type == TimestampType::LogAppendTime;
    let attributes = batch.header.attributes.with_log_append_time(log_append);
    let max_timestamp = if log_append { now } else { max_timestamp };
    if attributes != batch.header.attributes || max_timestamp != batch.header.max_timestamp {
        batch.header.attributes = attributes;
        batch.header.max_timestamp = max_timestamp;
        batch.header.crc = batch.header.checksum(&batch.records);
    }
    CheckedBatch { batch }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::{Builder, RecordOut};
    use crate::ids::ProducerId;

    const NOW: Timestamp = Timestamp(1_700_000_000_000);

    fn rules() -> Rules {
        Rules {
            max_message_bytes: 1 << 20,
            max_decompressed_message_bytes: 1 << 20,
            timestamp_type: TimestampType::CreateTime,
            timestamp_before_max_ms: i64::MAX,
            timestamp_after_max_ms: 3_600_000,
            keys_required: false,
            validation: Validation::Records,
            zstd_allowed: true,
        }
    }

    fn three() -> Batch {
        let mut builder = Builder::new(NOW);
        for value in [&b"a"[..], b"b", b"c"] {
            builder.push(&RecordOut { key: Some(b"k"), value: Some(value), ..RecordOut::default() });
        }
        builder.build()
    }

    fn resum(mut batch: Batch) -> Bytes {
        batch.header.crc = batch.header.checksum(&batch.records);
        batch.to_payload().to_bytes()
    }

    fn refusal(sent: &Bytes, rules: &Rules) -> Rejection {
        match check(sent, rules, NOW) {
            Err(rejection) => rejection,
            Ok(passed) => panic!("should be refused: {passed:?}"),
        }
    }

    #[test]
    fn a_good_batch_passes_unchanged() {
        let batch = three();
        let Ok(Checked::Good(passed)) = check(&batch.to_payload().to_bytes(), &rules(), NOW) else { panic!("refused") };
        assert_eq!(passed.into_batch(), batch);
    }

    #[test]
    fn each_kind_of_bad_batch_has_its_own_refusal() {
        let good = three();
        let invalid = |change: fn(&mut Batch)| {
            let mut batch = good.clone();
            change(&mut batch);
            assert!(matches!(refusal(&resum(batch), &rules()), Rejection::Invalid { .. }));
        };
        invalid(|b| b.header.records_count = 2);
        invalid(|b| (b.header.records_count, b.header.last_offset_delta) = (4, 3));
        invalid(|b| b.header.last_offset_delta = 7);
        invalid(|b| (b.header.records_count, b.header.last_offset_delta) = (0, -1));
        invalid(|b| b.header.attributes.0 |= 0x20);
        invalid(|b| b.header.attributes.0 |= 0x10);
        invalid(|b| b.header.attributes.0 |= 0x07);
        invalid(|b| b.header.producer_id = ProducerId(7));
        let mut flipped = good.to_payload().to_bytes().to_vec();
        *flipped.last_mut().unwrap() ^= 1;
        assert!(matches!(refusal(&flipped.into(), &rules()), Rejection::Corrupt(_)));
        let twice = [good.to_payload().to_bytes(), good.to_payload().to_bytes()].concat();
        assert!(matches!(refusal(&twice.into(), &rules()), Rejection::Invalid { .. }));
        assert!(matches!(refusal(&Bytes::new(), &rules()), Rejection::Invalid { .. }));
        let small = Rules { max_message_bytes: 70, ..rules() };
        assert!(matches!(refusal(&resum(good), &small), Rejection::TooLarge { max_bytes: 70, .. }));
    }

    #[test]
    fn a_compacted_topic_reports_records_without_a_key() {
        let mut builder = Builder::new(NOW);
        builder.push(&RecordOut { key: Some(b"k"), ..RecordOut::default() });
        builder.push(&RecordOut::default());
        let strict = Rules { keys_required: true, ..rules() };
        match refusal(&builder.build().to_payload().to_bytes(), &strict) {
            Rejection::Invalid { records, .. } => assert_eq!(records.iter().map(|r| r.0).collect::<Vec<_>>(), [1]),
            other => panic!("{other}"),
        }
    }

    #[test]
    fn timestamps_too_far_ahead_are_refused_and_log_append_time_overrides_them() {
        let mut builder = Builder::new(NOW);
        builder.push(&RecordOut { timestamp: Some(Timestamp(NOW.0 + 7_200_000)), ..RecordOut::default() });
        let ahead = builder.build().to_payload().to_bytes();
        assert!(matches!(refusal(&ahead, &rules()), Rejection::InvalidTimestamp { .. }));
        let append_time = Rules { timestamp_type: TimestampType::LogAppendTime, ..rules() };
        let Ok(Checked::Good(passed)) = check(&ahead, &append_time, NOW) else { panic!("refused") };
        assert_eq!(passed.header().max_timestamp, NOW);
        assert!(passed.header().attributes.is_log_append_time() && passed.into_batch().is_intact());
    }

    #[test]
    fn compressed_batches_are_decompressed_except_with_header_validation() {
        let mut batch = three();
        batch.header.attributes = batch.header.attributes.with_compression(Compression::Lz4);
        let sent = resum(batch);
        let checked = |validation, keys_required| check(&sent, &Rules { validation, keys_required, ..rules() }, NOW);
        assert!(matches!(checked(Validation::default(), false), Ok(Checked::Compressed(_))));
        assert!(matches!(checked(Validation::Full, false), Ok(Checked::Compressed(_))));
        assert!(matches!(checked(Validation::Header, true), Ok(Checked::Compressed(_))));
        assert!(matches!(checked(Validation::Header, false), Ok(Checked::Good(_))));
    }

    /// Returns a batch with compressed records, and these records decompressed.
    fn compressed(timestamps: &[i64]) -> (Batch, Bytes) {
        let mut builder = Builder::new(Timestamp(timestamps[0]));
        for timestamp in timestamps {
            builder.push(&RecordOut { timestamp: Some(Timestamp(*timestamp)), ..RecordOut::default() });
        }
        let plain = builder.build();
        (plain.clone().with_records(Compression::Zstd, Bytes::from_static(b"something shorter")), plain.records)
    }

    #[test]
    fn the_maximum_timestamp_is_taken_from_the_decompressed_records() {
        let (mut batch, records) = compressed(&[NOW.0, NOW.0 + 7, NOW.0 + 3]);
        for claimed in [Timestamp::NONE, Timestamp(NOW.0 + 7), Timestamp(NOW.0 + 1_000_000)] {
            batch.header.max_timestamp = claimed;
            batch.header.crc = batch.header.checksum(&batch.records);
            let good =
                check_records(&batch, &mut &records[..], &rules(), NOW).expect("the batch is valid").into_batch();
            assert_eq!(good.header.max_timestamp, Timestamp(NOW.0 + 7), "the header said {claimed}");
            assert!(good.is_intact());
        }
        batch.header.max_timestamp = Timestamp::NONE;
        let header_only = Rules { validation: Validation::Header, ..rules() };
        let Ok(Checked::Good(good)) = check(&resum(batch), &header_only, NOW) else { panic!("refused") };
        assert_eq!(good.header().max_timestamp, NOW, "the first record's timestamp, from the header");
    }

    #[test]
    fn every_records_timestamp_is_checked_not_only_the_newest() {
        let strict = Rules { timestamp_before_max_ms: 1_000, ..rules() };
        let (batch, records) = compressed(&[NOW.0, NOW.0 - 1_001, NOW.0 - 1_000, NOW.0 - 5_000]);
        match check_records(&batch, &mut &records[..], &strict, NOW) {
            Err(Rejection::InvalidTimestamp { records, .. }) => {
                assert_eq!(records.iter().map(|record| record.0).collect::<Vec<_>>(), [1, 3]);
            }
            other => panic!("{other:?}"),
        }
        let append_time = Rules { timestamp_type: TimestampType::LogAppendTime, ..strict };
        assert!(check_records(&batch, &mut &records[..], &append_time, NOW).is_ok());
    }

    #[test]
    fn timestamp_errors_take_precedence_and_all_invalid_records_are_listed() {
        let strict = Rules { timestamp_before_max_ms: 1_000, keys_required: true, ..rules() };
        let mut builder = Builder::new(NOW);
        builder.push(&RecordOut::default());
        builder.push(&RecordOut { key: Some(b"k"), ..RecordOut::default() });
        builder.push(&RecordOut { key: Some(b"k"), timestamp: Some(Timestamp(0)), ..RecordOut::default() });
        match refusal(&resum(builder.build()), &strict) {
            Rejection::InvalidTimestamp { records, .. } => {
                assert_eq!(records.iter().map(|record| record.0).collect::<Vec<_>>(), [0, 2]);
            }
            other => panic!("{other}"),
        }
    }

    #[test]
    fn producers_may_not_set_log_append_time() {
        let mut batch = three();
        batch.header.attributes = batch.header.attributes.with_log_append_time(true);
        let sent = resum(batch);
        let append_time = Rules { timestamp_type: TimestampType::LogAppendTime, ..rules() };
        assert!(matches!(refusal(&sent, &append_time), Rejection::InvalidTimestamp { .. }));
        let Ok(Checked::Good(good)) = check(&sent, &rules(), NOW) else { panic!("refused") };
        assert!(!good.header().attributes.is_log_append_time() && good.into_batch().is_intact());
    }

    #[test]
    fn wrong_offset_deltas_have_their_own_error_and_can_be_rewritten() {
        let mut builder = Builder::new(NOW);
        let headers: [(&[u8], Option<&[u8]>); 2] = [(b"one", Some(b"1")), (b"two", None)];
        let timestamp = Some(Timestamp(NOW.0 - 9));
        builder.push(&RecordOut { timestamp, key: Some(b"k"), value: Some(b"v"), headers: &headers });
        let one = builder.build();
        // The same record three times: each has offset delta 0.
        let mut batch = one.clone().with_records(Compression::None, one.records.repeat(3).into());
        (batch.header.records_count, batch.header.last_offset_delta) = (3, 2);
        let sent = resum(batch.clone());
        assert_eq!(refusal(&sent, &rules()), Rejection::Misnumbered { record: 1, delta: 0 });
        let records = crate::batch::renumber(&batch.records, batch.header.base_timestamp).expect("valid records");
        let mended = resum(batch.with_records(Compression::None, records.clone()));
        let Ok(Checked::Good(_)) = check(&mended, &rules(), NOW) else { panic!("refused") };
        let original = crate::batch::Records::new(&one.records).next().expect("one").expect("a record");
        for (at, record) in crate::batch::Records::new(&records).enumerate() {
            let record = record.expect("a record");
            assert_eq!((record.offset_delta, record.timestamp_delta), (at as i32, original.timestamp_delta));
            assert_eq!((record.key, record.value), (original.key, original.value));
            assert!(record.headers().eq(original.headers()));
        }
    }

    #[test]
    fn a_record_larger_than_the_decompressed_limit_is_refused() {
        let mut builder = Builder::new(NOW);
        builder.push(&RecordOut { value: Some(&[0; 5_000]), ..RecordOut::default() });
        let plain = builder.build();
        let checked = |max_decompressed_message_bytes| {
            let rules = Rules { max_decompressed_message_bytes, ..rules() };
            check_records(&plain, &mut &plain.records[..], &rules, NOW)
        };
        // The record's length prefix has two bytes.
        let length = plain.records.len() - 2;
        assert!(checked(length).is_ok());
        assert!(matches!(checked(length - 1), Err(Rejection::Invalid { .. })));
        let small = Rules { max_decompressed_message_bytes: 1, ..rules() };
        assert!(check(&resum(plain.clone()), &small, NOW).is_ok(), "the limit does not apply to uncompressed batches");
    }
}
