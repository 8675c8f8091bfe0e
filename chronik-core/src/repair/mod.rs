//! Decides what may take the place of damaged records: batches of another replica, or else those of [`giving_up`].
//! [`choice`] decides how a replica is repaired.
//!
//! A leader epoch gives each offset to one batch, so a batch with the same offset and epoch is the same batch. That does not hold
//! after a compaction: each replica removes other records, and an older form could bring back deleted keys or aborted records.

pub mod choice;
pub mod giving_up;
#[cfg(test)]
mod tests;

use crate::batch::{Batch, batches};
use crate::compaction::gaps::{filler, is_filler};
use crate::ids::Offset;
use crate::partition::epochs::Epochs;
use crate::payload::Payload;
use crate::wal::repair::{CorruptData, Damage};
use std::ops::Range;

/// The first of the `offered` batches that are those of the damaged range. `epochs` are the own ones, if they are known and neither
/// log was ever compacted.
pub fn usable(damage: &Damage, offered: &Payload, epochs: Option<&Epochs>) -> Vec<Batch> {
    let (Range { start: mut at, end }, mut usable) = (damage.offsets.clone(), Vec::new());
    for mut batch in batches(offered).map_while(Result::ok) {
        let (base, next, epoch) =
            (batch.header.base_offset.max(at), batch.header.next_offset(), batch.header.leader_epoch);
        let is_identical = next == end
            && matches!(damage.corrupt_data, CorruptData::Run { checksum, .. } if checksum == batch.to_payload().crc32c());
        let is_same = epochs.is_some_and(|epochs| epochs.at(base) == Some(epoch));
        let fits = base < next.min(end) && (next <= end || is_filler(&batch.header));
        if !fits || !batch.is_intact() || !(is_identical || is_same) {
            break;
        }
        if is_filler(&batch.header) && !is_identical {
            batch = filler(base, next.min(end), epoch);
        }
        at = batch.header.next_offset();
        usable.push(batch);
    }
    usable
}

/// Like [`usable`], for records of a compacted log that would be given up otherwise. They may bring back deleted keys. Below
/// `compacted_to`, the marker of an aborted transaction may be gone, so no batch of a transaction is taken there.
pub fn last_resort(damage: &Damage, offered: &Payload, epochs: &Epochs, compacted_to: Offset) -> Vec<Batch> {
    let is_safe =
        |batch: &Batch| !batch.header.attributes.is_transactional() || batch.header.base_offset >= compacted_to;
    usable(damage, offered, Some(epochs)).into_iter().take_while(is_safe).collect()
}

/// Sorts ranges, and joins those that touch.
pub fn joined(mut ranges: Vec<Range<Offset>>) -> Vec<Range<Offset>> {
    ranges.sort_unstable_by_key(|range| range.start);
    ranges.dedup_by(|next, last| {
        let touches = next.start <= last.end;
        last.end = if touches { last.end.max(next.end) } else { last.end };
        touches
    });
    ranges
}

/// The ranges for operators, with their last offsets.
pub fn in_words(ranges: &[Range<Offset>]) -> String {
    const NAMED_MAX: usize = 5;
    let named = ranges.iter().take(NAMED_MAX).map(|range| format!("{} to {}", range.start, range.end.0 - 1));
    let others = (ranges.len() > NAMED_MAX).then(|| format!("and {} more ranges", ranges.len() - NAMED_MAX));
    format!("offsets {}", Vec::from_iter(named.chain(others)).join(", "))
}
