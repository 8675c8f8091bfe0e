//! Finds the offsets in batches at which a worker gets no record: those that compaction has removed, the markers of
//! transactions, and aborted records.
//!
//! They must not be acquired. Some clients do not acknowledge a response without records, so its offsets would stay locked, and
//! become dead letters in the end.

use crate::broker::Broker;
use chronik_core::batch::{Batch, batches};
use chronik_core::partition::transactions::AbortedTransaction;
use chronik_core::payload::Payload;
use chronik_core::share::partition::WINDOW_MAX;
use chronik_wire::compression::records::{inflate_batch, stamped_records};
use std::ops::Range;

/// The most gaps within batches that a read finds.
const GAPS_MAX: usize = WINDOW_MAX as usize;

/// The gaps of a read.
#[derive(Default)]
pub(super) struct Gaps {
    /// In order.
    pub offsets: Vec<Range<i64>>,
    /// From this offset on, gaps may be missing.
    pub unknown_from: Option<i64>,
    /// Whether compaction has removed records of the batches.
    pub is_compacted: bool,
}

/// Finds the gaps from offset `from` on. Only batches that have lost some of their records are decompressed.
pub(super) async fn find(broker: &Broker, bytes: &Payload, aborted: &[AbortedTransaction], from: i64) -> Gaps {
    let (mut gaps, partial) = whole_batches(bytes, aborted);
    if !partial.is_empty() {
        let inflated_max = broker.config.limits.inflated_batch_bytes.as_usize();
        let search = move || {
            let all = partial.iter().flat_map(|batch| removed(batch, from, inflated_max).unwrap_or_default());
            all.take(GAPS_MAX).collect::<Vec<_>>()
        };
        let found = broker.runtime.blocking(search).await;
        gaps.unknown_from = found.get(GAPS_MAX - 1).map(|last| last.end);
        gaps.offsets.extend(found);
        gaps.offsets.sort_unstable_by_key(|offsets| offsets.start);
    }
    gaps
}

/// The gaps that are whole batches, and the batches that have lost only some of their records.
fn whole_batches(bytes: &Payload, aborted: &[AbortedTransaction]) -> (Gaps, Vec<Batch>) {
    let (mut gaps, mut partial) = (Gaps::default(), Vec::new());
    for batch in batches(bytes).flatten() {
        let header = &batch.header;
        let mut of_producer = aborted.iter().filter(|it| it.producer == header.producer_id);
        let is_aborted = header.attributes.is_transactional()
            && of_producer.any(|it| (it.first..=it.last).contains(&header.base_offset));
        let lacks_records = header.records_count <= header.last_offset_delta;
        // Damage can lower the count. The worker must get these offsets, and see the wrong checksum.
        if lacks_records && !is_aborted && !batch.is_intact() {
            continue;
        }
        gaps.is_compacted |= lacks_records;
        if is_aborted || header.attributes.is_control() || header.records_count == 0 {
            gaps.offsets.push(header.base_offset.0..header.next_offset().0);
        } else if lacks_records {
            partial.push(batch.clone());
        }
    }
    (gaps, partial)
}

/// The offsets of a batch that have no record. Returns `None` if the batch cannot be decoded. Workers then get all its offsets.
fn removed(batch: &Batch, from: i64, inflated_max: usize) -> Option<Vec<Range<i64>>> {
    let (header, body) = (&batch.header, inflate_batch(batch, inflated_max).ok()?);
    let (mut gaps, mut next, end) = (Vec::new(), header.base_offset.0, header.next_offset().0);
    let mut add = |gap: Range<i64>| {
        if !gap.is_empty() && gap.end > from && gaps.len() < GAPS_MAX {
            gaps.push(gap);
        }
    };
    for record in stamped_records(header, &body) {
        let offset = record.ok().map(|it| it.offset).filter(|offset| (next..end).contains(offset))?;
        add(next..offset);
        next = offset + 1;
    }
    add(next..end);
    Some(gaps)
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_core::batch::{Builder, RecordOut};
    use chronik_core::compaction::gaps::filler;
    use chronik_core::compaction::skipping::{Selected, select};
    use chronik_core::ids::{LeaderEpoch, Offset};
    use chronik_core::time::Timestamp;

    #[test]
    fn a_batch_with_a_zeroed_count_is_no_gap_for_workers_or_consumers() {
        let empty = filler(Offset(0), Offset(1), LeaderEpoch(0)).to_payload();
        assert_eq!(whole_batches(&empty, &[]).0.offsets.first(), Some(&(0..1)));
        let mut builder = Builder::new(Timestamp(1));
        builder.push(&RecordOut::default());
        let mut batch = builder.build();
        batch.header.records_count = 0;
        let damaged = batch.to_payload();
        assert_eq!(whole_batches(&damaged, &[]).0.offsets.first(), None);
        let expected = Selected::Records { bytes: damaged.to_bytes(), next: Offset(1) };
        assert_eq!(select(&damaged, usize::MAX, false), Ok(expected));
    }
}
