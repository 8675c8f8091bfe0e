//! Kafka's record batch, version 2: a small owned [`Header`] before a shared body.
//!
//! The batch's checksum does not cover the offsets and the leader epoch. The broker therefore sets them in a copied
//! header of 61 bytes and passes the body on unchanged, compressed as it was received. The layout follows Kafka's
//! protocol guide ("Record Batch"; KIP-98):
//!
//! ```text
//!  0 base offset        8 batch length (from 12 on)   12 partition leader epoch   16 magic = 2   17 CRC-32C (of 21 on)
//! 21 attributes        23 last offset delta           27 base timestamp           35 max timestamp
//! 43 producer id       51 producer epoch              53 base sequence            57 records count   61 records …
//! ```

mod build;
mod marker;
mod records;
mod stream;
mod validate;

pub use build::{Builder, RecordOut, put_unsigned_varint, put_varint, renumber};
pub use marker::EndMarker;
pub use records::{NotARecord, Record, RecordHeader, Records, unsigned_varint};
pub use stream::{RecordHead, StreamError, read_records};
pub use validate::{Checked, CheckedBatch, Rejection, Rules, TimestampType, Validation, check, check_records};

use crate::crc32c;
use crate::ids::{LeaderEpoch, Offset, ProducerId};
use crate::payload::Payload;
use crate::time::Timestamp;
use bytes::{BufMut, Bytes};

/// Size of the header, which precedes the records.
pub const HEADER_BYTES: usize = 61;
/// Bytes that the field `batch length` does not count.
pub const LENGTH_PREFIX_BYTES: usize = 12;
const CRC_FROM: usize = 21;
/// Format version 2: the only one that Kafka has written since 0.11, and the only one that is stored.
pub const MAGIC: i8 = 2;

/// Compression of a batch's records. The numbers are those of the lowest three bits of the attributes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Compression {
    #[default]
    None = 0,
    Gzip = 1,
    Snappy = 2,
    Lz4 = 3,
    Zstd = 4,
}

impl Compression {
    pub const ALL: [Compression; 5] =
        [Compression::None, Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd];

    /// The name used in configurations, including `none`.
    pub fn name(self) -> &'static str {
        match self {
            Compression::None => "none",
            Compression::Gzip => "gzip",
            Compression::Snappy => "snappy",
            Compression::Lz4 => "lz4",
            Compression::Zstd => "zstd",
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|codec| codec.name() == name)
    }
}

/// The attributes field.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Attributes(pub i16);

impl Attributes {
    const COMPRESSION: i16 = 0b0000_0111;
    const LOG_APPEND_TIME: i16 = 0b0000_1000;
    const TRANSACTIONAL: i16 = 0b0001_0000;
    const CONTROL: i16 = 0b0010_0000;
    const DELETE_HORIZON: i16 = 0b0100_0000;

    /// `None` if the number stands for no codec.
    pub fn compression(self) -> Option<Compression> {
        Compression::ALL.get(usize::from((self.0 & Self::COMPRESSION).unsigned_abs())).copied()
    }

    pub fn with_compression(self, codec: Compression) -> Self {
        Self((self.0 & !Self::COMPRESSION) | codec as i16)
    }

    /// Whether the broker set the timestamps, not the producer.
    pub fn is_log_append_time(self) -> bool {
        self.0 & Self::LOG_APPEND_TIME != 0
    }

    pub fn with_log_append_time(self, yes: bool) -> Self {
        Self(if yes { self.0 | Self::LOG_APPEND_TIME } else { self.0 & !Self::LOG_APPEND_TIME })
    }

    pub fn is_transactional(self) -> bool {
        self.0 & Self::TRANSACTIONAL != 0
    }

    pub fn with_transactional(self) -> Self {
        Self(self.0 | Self::TRANSACTIONAL)
    }

    /// Whether the batch holds a transaction marker instead of user records.
    pub fn is_control(self) -> bool {
        self.0 & Self::CONTROL != 0
    }

    pub fn with_control(self) -> Self {
        Self(self.0 | Self::CONTROL)
    }
}

/// The header of a batch: all fields before the records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    pub base_offset: Offset,
    /// Bytes after the length field itself: 49 plus the size of the records.
    pub batch_length: i32,
    pub leader_epoch: LeaderEpoch,
    pub magic: i8,
    pub crc: u32,
    pub attributes: Attributes,
    pub last_offset_delta: i32,
    pub base_timestamp: Timestamp,
    pub max_timestamp: Timestamp,
    pub producer_id: ProducerId,
    pub producer_epoch: i16,
    pub base_sequence: i32,
    pub records_count: i32,
}

/// Why bytes are not a valid batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotABatch {
    #[error("{have} bytes are fewer than the {need} that the batch claims")]
    Truncated { have: usize, need: usize },
    #[error("a batch length of {0} is less than a batch's own header")]
    LengthTooSmall(i32),
    #[error("message format version {0} is not supported, only version 2")]
    Magic(i8),
}

fn at<const N: usize>(bytes: &[u8; HEADER_BYTES], from: usize) -> [u8; N] {
    let mut field = [0; N];
    field.copy_from_slice(&bytes[from..from + N]);
    field
}

impl Header {
    /// Parses the fields. Checks that the batch is complete and of version 2.
    pub fn parse(bytes: &[u8]) -> Result<Header, NotABatch> {
        let header = Header::parse_beginning(bytes)?;
        if bytes.len() < header.size_bytes() {
            return Err(NotABatch::Truncated { have: bytes.len(), need: header.size_bytes() });
        }
        Ok(header)
    }

    /// Like [`Header::parse`], but the records may be missing.
    #[inline]
    pub fn parse_beginning(bytes: &[u8]) -> Result<Header, NotABatch> {
        let Some(fields) = bytes.first_chunk::<HEADER_BYTES>() else {
            // The magic byte is at the same position in all versions. An old batch that is shorter than this header is
            // reported as an old version, not as truncated.
            return Err(match bytes.get(16) {
                Some(&magic) if magic as i8 != MAGIC => NotABatch::Magic(magic as i8),
                _ => NotABatch::Truncated { have: bytes.len(), need: HEADER_BYTES },
            });
        };
        let header = Header::from_fields(fields);
        if header.magic != MAGIC {
            return Err(NotABatch::Magic(header.magic));
        }
        if header.batch_length < (HEADER_BYTES - LENGTH_PREFIX_BYTES) as i32 {
            return Err(NotABatch::LengthTooSmall(header.batch_length));
        }
        Ok(header)
    }

    fn from_fields(fields: &[u8; HEADER_BYTES]) -> Header {
        Header {
            base_offset: Offset(i64::from_be_bytes(at(fields, 0))),
            batch_length: i32::from_be_bytes(at(fields, 8)),
            leader_epoch: LeaderEpoch(i32::from_be_bytes(at(fields, 12))),
            magic: fields[16] as i8,
            crc: u32::from_be_bytes(at(fields, 17)),
            attributes: Attributes(i16::from_be_bytes(at(fields, 21))),
            last_offset_delta: i32::from_be_bytes(at(fields, 23)),
            base_timestamp: Timestamp(i64::from_be_bytes(at(fields, 27))),
            max_timestamp: Timestamp(i64::from_be_bytes(at(fields, 35))),
            producer_id: ProducerId(i64::from_be_bytes(at(fields, 43))),
            producer_epoch: i16::from_be_bytes(at(fields, 51)),
            base_sequence: i32::from_be_bytes(at(fields, 53)),
            records_count: i32::from_be_bytes(at(fields, 57)),
        }
    }

    /// Encodes the header.
    pub fn to_bytes(&self) -> [u8; HEADER_BYTES] {
        let mut fields = [0u8; HEADER_BYTES];
        let mut out = &mut fields[..];
        out.put_i64(self.base_offset.0);
        out.put_i32(self.batch_length);
        out.put_i32(self.leader_epoch.0);
        out.put_i8(self.magic);
        out.put_u32(self.crc);
        out.put_i16(self.attributes.0);
        out.put_i32(self.last_offset_delta);
        out.put_i64(self.base_timestamp.0);
        out.put_i64(self.max_timestamp.0);
        out.put_i64(self.producer_id.0);
        out.put_i16(self.producer_epoch);
        out.put_i32(self.base_sequence);
        out.put_i32(self.records_count);
        fields
    }

    /// Size of the whole batch. Only meaningful after [`Header::parse`] has checked the length.
    pub fn size_bytes(&self) -> usize {
        LENGTH_PREFIX_BYTES + usize::try_from(self.batch_length).unwrap_or(0)
    }

    pub fn last_offset(&self) -> Offset {
        self.base_offset + i64::from(self.last_offset_delta)
    }

    pub fn next_offset(&self) -> Offset {
        self.last_offset() + 1
    }

    /// Sequence number of the last record. Sequences wrap from `i32::MAX` to zero.
    pub fn last_sequence(&self) -> i32 {
        sequence_after(self.base_sequence, self.last_offset_delta)
    }

    /// The time at which a compaction may remove the batch's tombstones (KIP-534); `None` if no compaction has set it.
    pub fn delete_horizon(&self) -> Option<Timestamp> {
        (self.attributes.0 & Attributes::DELETE_HORIZON != 0).then_some(self.base_timestamp)
    }

    /// Sets the delete horizon, which is stored as the base timestamp. The records must be relative to it.
    #[must_use]
    pub fn with_delete_horizon(self, horizon: Timestamp) -> Self {
        let attributes = Attributes(self.attributes.0 | Attributes::DELETE_HORIZON);
        Self { attributes, base_timestamp: horizon, ..self }
    }

    /// The base timestamp stays.
    #[must_use]
    pub fn without_delete_horizon(self) -> Self {
        Self { attributes: Attributes(self.attributes.0 & !Attributes::DELETE_HORIZON), ..self }
    }

    pub fn is_idempotent(&self) -> bool {
        self.producer_id != ProducerId::NONE
    }

    /// Computes the checksum of the covered header fields and `records`. Reads all of `records`.
    pub fn checksum(&self, records: &[u8]) -> u32 {
        crc32c::crc32c_append(crc32c::crc32c(&self.to_bytes()[CRC_FROM..]), records)
    }
}

/// The sequence number `steps` after `sequence`. Sequences wrap from `i32::MAX` to zero.
pub fn sequence_after(sequence: i32, steps: i32) -> i32 {
    let sum = i64::from(sequence) + i64::from(steps);
    (sum % (i64::from(i32::MAX) + 1)) as i32
}

/// A batch: its header, and its records as a slice of the frame that they were received in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    pub header: Header,
    /// The records, compressed as stated in the attributes.
    pub records: Bytes,
}

impl Batch {
    /// Splits the first batch off `bytes` without copying its records.
    pub fn split_from(bytes: &mut Bytes) -> Result<Batch, NotABatch> {
        let header = Header::parse(bytes)?;
        let mut whole = bytes.split_to(header.size_bytes());
        let records = whole.split_off(HEADER_BYTES);
        Ok(Batch { header, records })
    }

    /// The batch as a payload: **copies** the header (61 bytes) and shares the records.
    pub fn to_payload(&self) -> Payload {
        Payload::batch(&self.header.to_bytes(), self.records.clone())
    }

    /// Like [`Batch::to_payload`], for a batch whose checksum was verified ([`Batch::is_intact`]): the log needs no other
    /// checksum of the records.
    pub fn to_verified_payload(&self) -> Payload {
        self.to_payload().with_verified_checksum(CRC_FROM, self.header.crc)
    }

    /// The run of a verified batch, for a log that ends at `end`. The log of a follower may begin inside the leader's first batch.
    #[doc(hidden)]
    pub fn to_run(&self, end: Offset) -> crate::wal::Run {
        let Header { base_offset, leader_epoch: epoch, max_timestamp, .. } = self.header;
        let (base, next_offset) = (base_offset.max(end), self.header.next_offset());
        crate::wal::Run { base, next_offset, epoch, max_timestamp, bytes: self.to_verified_payload() }
    }

    /// Replaces the records and updates length, codec and checksum.
    pub fn with_records(mut self, codec: Compression, records: Bytes) -> Batch {
        self.header.batch_length = (HEADER_BYTES - LENGTH_PREFIX_BYTES + records.len()) as i32;
        self.header.attributes = self.header.attributes.with_compression(codec);
        self.header.crc = self.header.checksum(&records);
        Batch { records, ..self }
    }

    /// Whether the checksum matches.
    pub fn is_intact(&self) -> bool {
        self.header.checksum(&self.records) == self.header.crc
    }
}

/// Iterates over the batches of a payload, in order. Shares the records; **copies** a batch only if its records span
/// several slices, which does not happen for batches from one frame or one file.
pub fn batches(payload: &Payload) -> impl Iterator<Item = Result<Batch, NotABatch>> {
    let mut head = payload.head();
    let mut parts = payload.shared().iter().cloned();
    let mut rest = Bytes::new();
    std::iter::from_fn(move || {
        let next = match std::mem::take(&mut head) {
            // A header slice of its own; the records are in the next slice.
            header if header.len() == HEADER_BYTES => batch_after_header(header, &mut rest, &mut parts),
            first => {
                if rest.is_empty() {
                    rest = if first.is_empty() { parts.next()? } else { Bytes::copy_from_slice(first) };
                }
                while rest.len() < HEADER_BYTES {
                    match parts.next() {
                        Some(more) => rest = [rest.as_ref(), more.as_ref()].concat().into(),
                        None => break,
                    }
                }
                split(&mut rest, &mut parts)
            }
        };
        if next.is_err() {
            rest.clear();
            parts.by_ref().for_each(drop);
        }
        Some(next)
    })
}

fn split(rest: &mut Bytes, more: &mut impl Iterator<Item = Bytes>) -> Result<Batch, NotABatch> {
    let header = rest.split_to(rest.len().min(HEADER_BYTES));
    batch_after_header(&header, rest, more)
}

/// Returns the batch with this header. Its records follow in `rest` and `more`.
fn batch_after_header(
    header: &[u8],
    rest: &mut Bytes,
    more: &mut impl Iterator<Item = Bytes>,
) -> Result<Batch, NotABatch> {
    let header = Header::parse_beginning(header)?;
    let need = header.size_bytes();
    let records_bytes = need - HEADER_BYTES;
    let mut records = std::mem::take(rest);
    while records.len() < records_bytes {
        match more.next() {
            Some(part) if records.is_empty() => records = part,
            Some(part) => records = [records.as_ref(), part.as_ref()].concat().into(),
            None => return Err(NotABatch::Truncated { have: HEADER_BYTES + records.len(), need }),
        }
    }
    *rest = records.split_off(records_bytes);
    Ok(Batch { header, records })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sequences_wrap_after_i32_max() {
        assert_eq!(sequence_after(5, 3), 8);
        assert_eq!(sequence_after(i32::MAX, 1), 0);
        assert_eq!(sequence_after(i32::MAX - 1, 3), 1);
    }

    #[test]
    fn split_from_returns_the_first_batch_of_a_frame() {
        let mut builder = Builder::new(Timestamp(1000));
        builder.push(&RecordOut { value: Some(b"v"), ..RecordOut::default() });
        let batch = builder.build();
        let mut frame = Bytes::from([batch.to_payload().to_bytes(), Bytes::from_static(b"rest")].concat());
        assert_eq!(Batch::split_from(&mut frame), Ok(batch.clone()));
        assert!(batch.is_intact());
        assert_eq!(frame, &b"rest"[..]);
    }

    #[test]
    fn batches_are_read_from_any_slicing_without_copying_contiguous_records() {
        let batch = |value: &[u8]| {
            let mut builder = Builder::new(Timestamp(1000));
            builder.push(&RecordOut { value: Some(value), ..RecordOut::default() });
            builder.build()
        };
        let all = [batch(b"one"), batch(b"another"), batch(b"the last")];
        let mut stamped = Payload::new();
        all.iter().for_each(|batch| stamped.append(batch.to_payload()));
        assert_eq!(stamped.head().len(), HEADER_BYTES, "the payload holds the first header inline");
        let found: Vec<Batch> = batches(&stamped).map(|batch| batch.expect("whole")).collect();
        assert_eq!(found, all);
        assert!(found.iter().zip(&all).all(|(found, of)| found.records.as_ptr() == of.records.as_ptr()), "shared");
        let whole = stamped.to_bytes();
        for cut in 1..whole.len() {
            for again in [1, 40, 61, 70] {
                let (head, tail) = (whole.slice(..cut), whole.slice(cut..));
                let middle = tail.slice(..again.min(tail.len()));
                let payload: Payload = [middle, tail.slice(again.min(tail.len())..)].into_iter().collect();
                let first = [Payload::copied(&head), Payload::from(head)];
                for mut first in first {
                    first.append(payload.clone());
                    assert_eq!(batches(&first).collect::<Result<Vec<_>, _>>().as_deref(), Ok(&all[..]), "cut at {cut}");
                }
            }
            let short: Vec<_> = batches(&Payload::from(whole.slice(..cut))).collect();
            let is_whole = [all[0].header.size_bytes(), all[0].header.size_bytes() + all[1].header.size_bytes()];
            assert_eq!(short.last().is_some_and(Result::is_err), !is_whole.contains(&cut), "{cut} bytes");
        }
    }

    #[test]
    fn parse_reports_why_bytes_are_not_a_batch() {
        let mut builder = Builder::new(Timestamp(1000));
        builder.push(&RecordOut::default());
        let good = builder.build().to_payload().to_bytes();
        assert_eq!(Header::parse(&good[..40]), Err(NotABatch::Truncated { have: 40, need: 61 }));
        let need = good.len();
        assert_eq!(Header::parse(&good[..need - 1]), Err(NotABatch::Truncated { have: need - 1, need }));
        let mut old = good.to_vec();
        old[16] = 1;
        assert_eq!(Header::parse(&old), Err(NotABatch::Magic(1)));
        assert_eq!(Header::parse(&old[..30]), Err(NotABatch::Magic(1)));
        let mut negative = good.to_vec();
        negative[8..12].copy_from_slice(&(-1i32).to_be_bytes());
        assert_eq!(Header::parse(&negative), Err(NotABatch::LengthTooSmall(-1)));
    }
}
