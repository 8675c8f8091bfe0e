//! The records of a batch, for tools that show them.

use super::inflate;
use bytes::Bytes;
use chronik_core::batch::{Batch, Header, Record, Records};

/// A record with its own offset and timestamp, in milliseconds since 1970.
pub struct StampedRecord<'a> {
    pub offset: i64,
    pub timestamp_ms: i64,
    pub record: Record<'a>,
}

/// Decompresses the records of a batch, up to a maximum size. The error is a message for users.
pub fn inflate_batch(batch: &Batch, max_bytes: usize) -> Result<Bytes, String> {
    let codec = batch.header.attributes.compression().ok_or("its compression is unknown")?;
    inflate(codec, &batch.records, max_bytes).map_err(|why| why.to_string())
}

/// Iterates over the decompressed records of a batch.
pub fn stamped_records<'a>(
    header: &'a Header,
    body: &'a [u8],
) -> impl Iterator<Item = Result<StampedRecord<'a>, String>> {
    Records::new(body).map(|record| {
        let record = record.map_err(|why| why.to_string())?;
        let timestamp_ms = if header.attributes.is_log_append_time() {
            header.max_timestamp.0
        } else {
            header.base_timestamp.0.saturating_add(record.timestamp_delta)
        };
        let offset = header.base_offset.0.saturating_add(i64::from(record.offset_delta));
        Ok(StampedRecord { offset, timestamp_ms, record })
    })
}
