//! Turns a response to a fetch into batches that continue a copy without gaps.

use crate::batch::{Batch, Header, NotABatch};
use crate::compaction::gaps;
use crate::ids::{LeaderEpoch, Offset};
use bytes::Bytes;

/// The most offsets of a gap. It takes 4,096 batches, and a partition with a million records a second needs 100 days for it.
const GAP_MAX: u64 = 1 << 43;

/// Why a response cannot continue a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unusable {
    #[error("the batch at offset {0} has a wrong checksum")]
    Checksum(Offset),
    #[error(transparent)]
    NotABatch(#[from] NotABatch),
    #[error("a batch begins at offset {base} instead of {expected}")]
    Misplaced { base: Offset, expected: Offset },
    #[error("there are no records from offset {from} to {to}, and this gap is too large to be copied")]
    GapTooLarge { from: Offset, to: Offset },
}

/// The batches of a response, with verified checksums. They end after the first error. A last batch that the broker has cut at
/// a size limit is left out: the next fetch returns it completely.
pub fn whole_batches(mut records: Bytes) -> impl Iterator<Item = Result<Batch, Unusable>> {
    std::iter::from_fn(move || {
        let why = match Batch::split_from(&mut records) {
            Ok(batch) if batch.is_intact() => return Some(Ok(batch)),
            Ok(batch) => Unusable::Checksum(batch.header.base_offset),
            Err(NotABatch::Truncated { .. }) => return None,
            Err(why) => why.into(),
        };
        records.clear();
        Some(Err(why))
    })
}

/// Batches without records for the offsets from `from` up to `to`. Followers need a batch for every offset.
pub fn fillers(mut from: Offset, to: Offset, epoch: LeaderEpoch) -> Result<Vec<Batch>, Unusable> {
    if to.since(from) > GAP_MAX {
        return Err(Unusable::GapTooLarge { from, to });
    }
    let mut fillers = Vec::new();
    while from < to {
        let filler = gaps::filler(from, to, epoch);
        from = filler.header.next_offset();
        fillers.push(filler);
    }
    Ok(fillers)
}

/// The batches of a response that continue a copy which ends at `end`, with [`fillers`] in the gaps. Batches from `upto` on are
/// left out. With `may_begin_earlier`, the first batch may contain `end`, as the first batch of a log may contain its start.
pub fn continuation(
    records: Bytes,
    end: Offset,
    upto: Offset,
    may_begin_earlier: bool,
) -> Result<Vec<Batch>, Unusable> {
    let (mut fetched, mut batches, mut next) = (whole_batches(records), Vec::new(), end);
    while next < upto
        && let Some(batch) = fetched.next().transpose()?
    {
        // Replicas compact independently, so a batch without records may begin inside the copy.
        let batch = gaps::begin_at(batch, next);
        let Header { base_offset: base, leader_epoch, .. } = batch.header;
        if batch.header.next_offset() <= next || (base < next && !(may_begin_earlier && batches.is_empty())) {
            return Err(Unusable::Misplaced { base, expected: next });
        }
        batches.extend(fillers(next, base, leader_epoch)?);
        next = batch.header.next_offset();
        batches.push(batch);
    }
    Ok(batches)
}

/// Whether a compaction has removed records from the offsets of this batch.
pub fn lacks_records(batch: &Batch) -> bool {
    i64::from(batch.header.records_count) <= i64::from(batch.header.last_offset_delta)
}
