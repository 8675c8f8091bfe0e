//! Removes the batches without records from what consumers get.
//!
//! A log has such batches wherever offsets have no record ([`super::gaps`]). Kafka's logs have real gaps, and clients rely on
//! that: some fail at two empty batches in a row, and some do not advance after a response without records.
//!
//! A marker is a record, so it is never removed.

use super::gaps::filler;
use crate::batch::{Batch, HEADER_BYTES, Header, NotABatch, batches};
use crate::ids::Offset;
use crate::payload::Payload;
use bytes::Bytes;

/// The size of a batch without records. Storage engines do not parse batches, but know their sizes.
pub const EMPTY_BATCH_BYTES: usize = HEADER_BYTES;

/// The positions of two fields in a header.
const LENGTH_AT: usize = 8;
const RECORDS_COUNT_AT: usize = 57;

/// Whether [`select`] may remove a batch. Each read for a consumer calls it, so it only looks at two fields of each header.
pub fn may_have_empty(payload: &Payload) -> bool {
    // The position of the next header in the slice.
    let mut at = 0;
    for slice in payload.slices() {
        while at < slice.len() {
            let Some(header) = slice[at..].first_chunk::<HEADER_BYTES>() else { return true };
            let field = |at: usize| u32::from_be_bytes([header[at], header[at + 1], header[at + 2], header[at + 3]]);
            if field(RECORDS_COUNT_AT) == 0 {
                return true;
            }
            at += crate::batch::LENGTH_PREFIX_BYTES + field(LENGTH_AT) as usize;
        }
        at -= slice.len();
    }
    false
}

/// What a consumer gets of a read.
#[derive(Debug, PartialEq, Eq)]
pub enum Selected {
    /// Batches with records, and the end of the last one.
    Records { bytes: Bytes, next: Offset },
    /// No batch has records.
    OnlyEmpty { last: Header },
    /// There is no batch, or the first one with records exceeds the limit.
    Nothing,
}

/// Selects the batches with records, within the limits of a [`crate::wal::ReadRange`]. **Copies** them, so that a response does
/// not hold the memory of the other batches.
pub fn select(payload: &Payload, max_bytes: usize, min_one: bool) -> Result<Selected, NotABatch> {
    let mut kept = Vec::new();
    let mut kept_bytes = 0;
    let mut without_records = Selected::Nothing;
    for batch in batches(payload) {
        let batch = batch?;
        // Damage can zero the count. The consumer must get such a batch, and see its wrong checksum.
        if batch.header.records_count == 0 && batch.is_intact() {
            without_records = Selected::OnlyEmpty { last: batch.header };
        } else if kept_bytes + batch.header.size_bytes() <= max_bytes || min_one && kept.is_empty() {
            kept_bytes += batch.header.size_bytes();
            kept.push(batch);
        } else {
            without_records = Selected::Nothing;
            break;
        }
    }
    let Some(last) = kept.last() else { return Ok(without_records) };
    let mut bytes = Vec::with_capacity(kept_bytes);
    for batch in &kept {
        bytes.extend_from_slice(&batch.header.to_bytes());
        bytes.extend_from_slice(&batch.records);
    }
    Ok(Selected::Records { bytes: bytes.into(), next: last.header.next_offset() })
}

/// The batch that brings a consumer to the end of `last`. It has only one offset, because sarama continues after the first offset
/// of an empty batch, and other clients after the last one.
pub fn end_of_gap(last: &Header) -> Batch {
    filler(last.last_offset(), last.next_offset(), last.leader_epoch)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::{Builder, RecordOut};
    use crate::ids::LeaderEpoch;
    use crate::time::Timestamp;

    fn record(offset: i64) -> Bytes {
        let mut builder = Builder::new(Timestamp(1));
        builder.push(&RecordOut::default());
        let mut batch = builder.build();
        batch.header.base_offset = Offset(offset);
        batch.to_payload().to_bytes()
    }

    fn gap(base: i64, next: i64) -> Bytes {
        filler(Offset(base), Offset(next), LeaderEpoch(1)).to_payload().to_bytes()
    }

    #[test]
    fn an_empty_batch_is_found_wherever_the_slices_end() {
        let bytes = Bytes::from([record(0), gap(1, 5), record(5)].concat());
        for cut in 0..=bytes.len() {
            let payload = Payload::from_iter([bytes.slice(..cut), bytes.slice(cut..)]);
            assert!(may_have_empty(&payload), "{cut}");
            let expected = Selected::Records { bytes: [record(0), record(5)].concat().into(), next: Offset(6) };
            assert_eq!(select(&payload, usize::MAX, false), Ok(expected), "{cut}");
        }
    }

    #[test]
    fn batches_with_records_need_no_selection() {
        let bytes = Bytes::from([record(0), record(1)].concat());
        for cut in [0, HEADER_BYTES, HEADER_BYTES + 1, record(0).len()] {
            assert!(!may_have_empty(&Payload::from_iter([bytes.slice(..cut), bytes.slice(cut..)])), "{cut}");
        }
    }

    #[test]
    fn only_batches_with_records_count_towards_the_limit() {
        let payload = Payload::from_iter([gap(0, 2), gap(2, 5), record(5), gap(6, 7), record(7)]);
        let first = Ok(Selected::Records { bytes: record(5), next: Offset(6) });
        assert_eq!(select(&payload, 0, true), first);
        assert_eq!(select(&payload, record(5).len(), false), first);
        assert_eq!(select(&payload, record(5).len() - 1, false), Ok(Selected::Nothing));
    }
}
