//! Builds record batches: those that the broker itself writes (committed offsets, group metadata) and those that tools
//! and tests send.

use super::{Attributes, Batch, HEADER_BYTES, Header, LENGTH_PREFIX_BYTES, MAGIC, NotARecord, Records};
use crate::ids::{LeaderEpoch, Offset, ProducerId};
use crate::time::Timestamp;
use bytes::{BufMut, Bytes, BytesMut};

/// A record to be added.
#[derive(Clone, Copy, Debug, Default)]
pub struct RecordOut<'a> {
    /// `None`: the batch's base timestamp.
    pub timestamp: Option<Timestamp>,
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
    pub headers: &'a [(&'a [u8], Option<&'a [u8]>)],
}

/// Collects records, uncompressed, into one batch.
#[derive(Debug)]
pub struct Builder {
    base_timestamp: Timestamp,
    max_timestamp: Timestamp,
    attributes: Attributes,
    producer: (ProducerId, i16, i32),
    count: i32,
    records: BytesMut,
    /// Holds one record until its length is known. Reused to avoid allocations.
    scratch: BytesMut,
}

/// Appends a zigzag-coded integer.
pub fn put_varint(out: &mut impl BufMut, value: i64) {
    put_unsigned_varint(out, ((value << 1) ^ (value >> 63)) as u64);
}

/// Appends an integer with 7 bits in each byte.
pub fn put_unsigned_varint(out: &mut impl BufMut, mut raw: u64) {
    while raw >= 0x80 {
        out.put_u8(raw as u8 | 0x80);
        raw >>= 7;
    }
    out.put_u8(raw as u8);
}

fn put_nullable(out: &mut BytesMut, field: Option<&[u8]>) {
    match field {
        None => put_varint(out, -1),
        Some(bytes) => {
            put_varint(out, bytes.len() as i64);
            out.put_slice(bytes);
        }
    }
}

impl Builder {
    pub fn new(base_timestamp: Timestamp) -> Self {
        Self {
            base_timestamp,
            max_timestamp: base_timestamp,
            attributes: Attributes::default(),
            producer: (ProducerId::NONE, -1, -1),
            count: 0,
            records: BytesMut::new(),
            scratch: BytesMut::new(),
        }
    }

    /// Marks the batch as written by an idempotent producer.
    pub fn idempotent(mut self, id: ProducerId, epoch: i16, base_sequence: i32) -> Self {
        self.producer = (id, epoch, base_sequence);
        self
    }

    /// Marks the batch as part of a transaction, without sequence numbers: written by the broker itself.
    pub fn in_transaction(mut self, id: ProducerId, epoch: i16) -> Self {
        self.producer = (id, epoch, -1);
        self.transactional()
    }

    /// Marks the batch as part of its producer's transaction.
    pub fn transactional(mut self) -> Self {
        self.attributes = self.attributes.with_transactional();
        self
    }

    /// Marks the batch as one with control records.
    pub fn control(mut self) -> Self {
        self.attributes = self.attributes.with_control();
        self
    }

    pub fn push(&mut self, record: &RecordOut<'_>) {
        let timestamp = record.timestamp.unwrap_or(self.base_timestamp);
        self.max_timestamp = self.max_timestamp.max(timestamp);
        self.scratch.clear();
        self.scratch.put_i8(0);
        put_varint(&mut self.scratch, timestamp.0.wrapping_sub(self.base_timestamp.0));
        put_varint(&mut self.scratch, i64::from(self.count));
        put_nullable(&mut self.scratch, record.key);
        put_nullable(&mut self.scratch, record.value);
        put_varint(&mut self.scratch, record.headers.len() as i64);
        for (key, value) in record.headers {
            put_nullable(&mut self.scratch, Some(key));
            put_nullable(&mut self.scratch, *value);
        }
        put_varint(&mut self.records, self.scratch.len() as i64);
        self.records.put_slice(&self.scratch);
        self.count += 1;
    }

    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Size of the batch so far, in bytes.
    pub fn size_bytes(&self) -> usize {
        HEADER_BYTES + self.records.len()
    }

    /// Returns the batch with base offset zero and a valid checksum.
    pub fn build(self) -> Batch {
        let (producer_id, producer_epoch, base_sequence) = self.producer;
        let mut header = Header {
            base_offset: Offset::ZERO,
            batch_length: (HEADER_BYTES - LENGTH_PREFIX_BYTES + self.records.len()) as i32,
            leader_epoch: LeaderEpoch(-1),
            magic: MAGIC,
            crc: 0,
            attributes: self.attributes,
            last_offset_delta: self.count - 1,
            base_timestamp: self.base_timestamp,
            max_timestamp: self.max_timestamp,
            producer_id,
            producer_epoch,
            base_sequence,
            records_count: self.count,
        };
        header.crc = header.checksum(&self.records);
        Batch { header, records: self.records.freeze() }
    }
}

/// Rewrites the records so that their offset deltas count from zero. `base_timestamp` is the one in the batch's header.
pub fn renumber(records: &[u8], base_timestamp: Timestamp) -> Result<Bytes, NotARecord> {
    let mut builder = Builder::new(base_timestamp);
    let mut headers = Vec::new();
    for record in Records::new(records) {
        let record = record?;
        headers.clear();
        headers.extend(record.headers().map(|header| (header.key, header.value)));
        let timestamp = Some(Timestamp(base_timestamp.0.wrapping_add(record.timestamp_delta)));
        builder.push(&RecordOut { timestamp, key: record.key, value: record.value, headers: &headers });
    }
    Ok(builder.records.freeze())
}
