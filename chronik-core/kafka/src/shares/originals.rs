//! Reads what dead letters copy of their records: the key, the value and the headers.

use super::partition::Led;
use crate::own_requests::OwnRequests;
use bytes::Bytes;
use chronik_core::batch::{Record, RecordHeader, batches};
use chronik_core::ids::Offset;
use chronik_core::wal::ReadRange;
use chronik_replicas::partitions::partition::Source;
use chronik_wire::compression::records::{inflate_batch, stamped_records};
use std::collections::BTreeMap;
use std::ops::Range;

/// Bytes of one read, and of one batch of letters.
pub(super) const BATCH_BYTES: usize = 512 << 10;
/// The beginning of the names of a letter's own headers. A record that was a letter before has them, too.
const OWN_HEADERS: &[u8] = b"__dlq.errors.";
/// At least the bytes of a header's two lengths.
const HEADER_OVERHEAD_BYTES: usize = 8;

/// What a letter has of its record.
#[derive(Debug, Default)]
pub(super) struct Original {
    pub key: Option<Bytes>,
    pub value: Option<Bytes>,
    pub headers: Vec<(Bytes, Option<Bytes>)>,
    /// At least what it adds to a letter.
    pub size_bytes: usize,
    /// The record does not fit. The value is left out, then the headers, then the key. So a letter with a value is complete.
    pub is_too_large: bool,
}

impl Original {
    /// `record` is a part of `body`.
    fn of(record: &Record<'_>, body: &Bytes, room_bytes: usize) -> Self {
        let len = |part: Option<&[u8]>| part.map_or(0, <[u8]>::len);
        let shared = |part: Option<&[u8]>| part.map(|part| body.slice_ref(part));
        let headers = || record.headers().filter(|header| !header.key.starts_with(OWN_HEADERS));
        let header_bytes = |header: RecordHeader<'_>| HEADER_OVERHEAD_BYTES + header.key.len() + len(header.value);
        let with_key = len(record.key);
        let with_headers = with_key + headers().map(header_bytes).sum::<usize>();
        let whole = with_headers + len(record.value);
        let mut original = Self { is_too_large: whole > room_bytes, ..Self::default() };
        if with_key <= room_bytes {
            (original.key, original.size_bytes) = (shared(record.key), with_key);
        }
        if with_headers <= room_bytes {
            original.headers = headers().map(|header| (body.slice_ref(header.key), shared(header.value))).collect();
            original.size_bytes = with_headers;
        }
        if whole <= room_bytes {
            (original.value, original.size_bytes) = (shared(record.value), whole);
        }
        original
    }
}

/// Reads the first failed records. Returns those that still exist by their offsets, and the offset up to which the log was read.
pub(super) async fn read(
    led: &Led,
    own: &OwnRequests,
    failed: Vec<Range<i64>>,
    room_bytes: usize,
) -> Result<(BTreeMap<i64, Original>, i64), String> {
    let (from, status) = (Offset(failed.first().map_or(0, |offsets| offsets.start)), led.replica.status());
    if from < status.log_start {
        return Ok((BTreeMap::new(), status.log_start.0));
    }
    if from >= status.log_end {
        // An unclean election has removed them.
        return Ok((BTreeMap::new(), i64::MAX));
    }
    let range = ReadRange { from, upto: status.high_watermark.max(from), max_bytes: BATCH_BYTES, min_one: true };
    let chunk = match led.replica.tier.source(from) {
        Source::Remote(head) => {
            let batches = own.broker.replicas.remote.reads.read(led.key.log, head, from, None).await;
            batches.map(|batches| batches.map(|it| it.read(range).0).unwrap_or_default()).map_err(|why| why.to_string())
        }
        Source::Local | Source::NotYet => led.replica.read(range).await.map_err(|why| why.to_string()),
    };
    let chunk = chunk.map_err(|why| format!("offset {from} cannot be read: {why}"))?;
    if chunk.next_offset <= from {
        return Err(format!("offset {from} is not committed yet"));
    }
    let inflated_max = own.broker.config.limits.inflated_batch_bytes.as_usize();
    let copy = move || {
        let has_failed = |first, last| failed.iter().any(|offsets| offsets.start <= last && first < offsets.end);
        let (mut originals, mut inflated_bytes, mut copied_bytes) = (BTreeMap::new(), 0, 0);
        for batch in batches(&chunk.bytes).flatten().filter(|batch| !batch.header.attributes.is_control()) {
            if inflated_bytes >= BATCH_BYTES {
                return (originals, batch.header.base_offset.0);
            }
            if !has_failed(batch.header.base_offset.0, batch.header.last_offset().0) {
                continue;
            }
            // A record that cannot be read gets a letter that only names it.
            let Ok(body) = inflate_batch(&batch, inflated_max) else { continue };
            inflated_bytes += body.len();
            let records = stamped_records(&batch.header, &body).map_while(Result::ok);
            for it in records.filter(|it| has_failed(it.offset, it.offset)) {
                if copied_bytes >= BATCH_BYTES {
                    return (originals, it.offset);
                }
                let original = Original::of(&it.record, &body, room_bytes);
                copied_bytes += original.size_bytes;
                originals.insert(it.offset, original);
            }
        }
        (originals, chunk.next_offset.0)
    };
    Ok(own.broker.runtime.blocking(copy).await)
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_core::batch::{Builder, RecordOut, Records};
    use chronik_core::time::Timestamp;

    #[test]
    fn a_letter_has_the_value_only_if_all_else_fits() {
        let headers: [(&[u8], Option<&[u8]>); 3] =
            [(b"a", Some(b"1")), (b"__dlq.errors.offset", Some(b"7")), (b"", None)];
        let mut builder = Builder::new(Timestamp(1));
        builder.push(&RecordOut { timestamp: None, key: Some(b"key"), value: Some(b"v"), headers: &headers });
        let body = builder.build().records;
        let record = Records::new(&body).flatten().next().expect("a record");
        let parts = |room_bytes| {
            let it = Original::of(&record, &body, room_bytes);
            (it.key.is_some(), it.headers.len(), it.value.is_some(), it.size_bytes, it.is_too_large)
        };
        assert_eq!(parts(22), (true, 2, true, 22, false));
        assert_eq!(parts(21), (true, 2, false, 21, true));
        assert_eq!(parts(20), (true, 0, false, 3, true));
        assert_eq!(parts(2), (false, 0, false, 0, true));
    }
}
