//! The transactions of a partition: which are open, and which were aborted.
//!
//! **Last stable offset.** All transactions below it have ended. It passes a transaction only when the transaction's
//! marker is committed, on followers too. Otherwise it could move backwards after an election, because the next leader
//! may lack the marker.
//!
//! **Aborted transactions.** Consumers that read only committed records get the aborted transactions of the range that
//! they fetch, and skip their records: all batches of that producer from [`AbortedTransaction::first`] up to its marker
//! at [`AbortedTransaction::last`]. [`AbortedTransactions`] keeps them in the order of their markers.

use crate::ids::{Offset, ProducerId};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// An aborted transaction in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AbortedTransaction {
    pub producer: ProducerId,
    /// Offset of its first record in the partition.
    pub first: Offset,
    /// Offset of its marker.
    pub last: Offset,
    /// All later entries of the index are about transactions that began at or after this offset.
    pub stable: Offset,
}

/// Entries per chunk. A checkpoint shares all chunks with the index, and the next entry copies at most one.
const CHUNK_ENTRIES: usize = 1024;

/// The aborted transactions of a partition, in the order of their markers. Clones share their entries.
#[derive(Clone, Debug, Default)]
pub struct AbortedTransactions {
    /// No chunk is empty.
    chunks: VecDeque<Arc<Vec<AbortedTransaction>>>,
}

impl PartialEq for AbortedTransactions {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Eq for AbortedTransactions {}

impl AbortedTransactions {
    pub fn iter(&self) -> impl Iterator<Item = &AbortedTransaction> {
        self.chunks.iter().flat_map(|chunk| chunk.iter())
    }

    pub fn is_empty(&self) -> bool {
        self.chunks.is_empty()
    }

    fn last(&self) -> Option<&AbortedTransaction> {
        debug_assert!(self.chunks.back().is_none_or(|chunk| !chunk.is_empty()), "the last chunk is empty");
        self.chunks.back()?.last()
    }

    /// Adds a transaction, unless it is already included.
    pub fn push(&mut self, aborted: AbortedTransaction) {
        if self.last().is_some_and(|last| last.last >= aborted.last) {
            return;
        }
        match self.chunks.back_mut().filter(|chunk| chunk.len() < CHUNK_ENTRIES) {
            Some(chunk) => Arc::make_mut(chunk).push(aborted),
            None => self.chunks.push_back(Arc::new(vec![aborted])),
        }
    }

    /// The aborted transactions with records in this range, in the order of their first records.
    pub fn overlapping(&self, from: Offset, upto: Offset) -> Vec<AbortedTransaction> {
        let after = |chunk: &Arc<Vec<AbortedTransaction>>| chunk.last().is_none_or(|last| last.last < from);
        let first = self.chunks.partition_point(after);
        let mut found = Vec::new();
        'search: for chunk in self.chunks.range(first..) {
            let begin = chunk.partition_point(|aborted| aborted.last < from);
            for aborted in &chunk[begin..] {
                if aborted.first < upto {
                    found.push(*aborted);
                }
                if aborted.stable >= upto {
                    break 'search;
                }
            }
        }
        found.sort_unstable_by_key(|aborted| aborted.first);
        found
    }

    /// Removes the transactions with these markers, which are in ascending order.
    pub fn remove(&mut self, markers: &[Offset]) {
        let (Some(from), Some(upto)) = (markers.first(), markers.last()) else { return };
        let is_removed = |aborted: &AbortedTransaction| markers.binary_search(&aborted.last).is_ok();
        for chunk in &mut self.chunks {
            let ends_before = chunk.last().is_none_or(|last| last.last < *from);
            let begins_after = chunk.first().is_none_or(|first| first.last > *upto);
            if !ends_before && !begins_after && chunk.iter().any(is_removed) {
                Arc::make_mut(chunk).retain(|aborted| !is_removed(aborted));
            }
        }
        self.chunks.retain(|chunk| !chunk.is_empty());
    }

    /// Removes the transactions whose markers are at or after `end`.
    pub fn truncate_suffix(&mut self, end: Offset) {
        while let Some(chunk) = self.chunks.back_mut() {
            let kept = chunk.partition_point(|aborted| aborted.last < end);
            if kept == chunk.len() {
                return;
            }
            if kept > 0 {
                return Arc::make_mut(chunk).truncate(kept);
            }
            self.chunks.pop_back();
        }
    }

    /// Removes the transactions whose markers are below `start`.
    pub fn truncate_prefix(&mut self, start: Offset) {
        while self.chunks.pop_front_if(|chunk| chunk.last().is_none_or(|last| last.last < start)).is_some() {}
        if let Some(chunk) = self.chunks.front_mut()
            && let removed @ 1.. = chunk.partition_point(|aborted| aborted.last < start)
        {
            Arc::make_mut(chunk).drain(..removed);
        }
    }
}

/// The transactions whose markers may not be committed. Each entry has the offset of the marker and that of the first record,
/// and both increase. A transaction is left out if one that began before it ended after it: the latter determines the last
/// stable offset for as long.
#[derive(Clone, Debug, Default)]
struct Ended(VecDeque<(Offset, Offset)>);

impl Ended {
    /// Adds a transaction. `committed`: the current high watermark.
    fn push(&mut self, marker: Offset, first: Offset, committed: Offset) {
        while self.0.pop_front_if(|(marker, _)| *marker < committed).is_some() {}
        // There are later markers only if the log is read again for one producer, while the state of the others is known.
        let later = self.0.split_off(self.0.partition_point(|(known, _)| *known < marker));
        for (marker, first) in std::iter::once((marker, first)).chain(later) {
            while self.0.pop_back_if(|(_, began)| *began > first).is_some() {}
            self.0.push_back((marker, first));
        }
    }

    /// The first record of all transactions whose markers are not below this offset.
    fn first(&self, high_watermark: Offset) -> Option<Offset> {
        let at = self.0.partition_point(|(marker, _)| *marker < high_watermark);
        self.0.get(at).map(|(_, first)| *first)
    }
}

/// The open transactions of a partition, and those whose end is not committed yet.
#[derive(Clone, Debug, Default)]
pub struct Transactions {
    /// The producers of open transactions, by the offsets of their first records.
    open: BTreeMap<Offset, ProducerId>,
    ended: Ended,
    pub aborted: AbortedTransactions,
}

impl PartialEq for Transactions {
    /// `ended` may also contain committed markers, which have no effect.
    fn eq(&self, other: &Self) -> bool {
        self.open == other.open && self.aborted == other.aborted
    }
}

impl Eq for Transactions {}

impl Transactions {
    pub fn begin(&mut self, first: Offset, producer: ProducerId) {
        self.open.insert(first, producer);
    }

    /// The transaction that began at `first` has no records left, and may never get a marker.
    pub fn forget(&mut self, first: Offset) {
        self.open.remove(&first);
    }

    /// The transaction that began at `first` ended with the marker at `marker`.
    pub fn end(&mut self, first: Offset, marker: Offset, producer: ProducerId, is_aborted: bool, committed: Offset) {
        self.open.remove(&first);
        self.ended.push(marker, first, committed);
        if is_aborted {
            let stable = self.open.first_key_value().map_or(marker + 1, |(first, _)| *first);
            self.aborted.push(AbortedTransaction { producer, first, last: marker, stable });
        }
    }

    /// The first record of a transaction whose end is not known to be committed.
    pub fn first_unstable(&self, high_watermark: Offset) -> Option<Offset> {
        let open = self.open.first_key_value().map(|(first, _)| *first);
        open.into_iter().chain(self.ended.first(high_watermark)).min()
    }

    /// All transactions below this offset have ended. If the records of an open transaction were deleted, this is the
    /// start of the log.
    pub fn last_stable(&self, log_start: Offset, high_watermark: Offset) -> Offset {
        match self.first_unstable(high_watermark) {
            Some(first) => first.min(high_watermark).max(log_start),
            None => high_watermark,
        }
    }

    pub fn any_open(&self) -> bool {
        !self.open.is_empty()
    }

    /// The open transactions with their first offsets, oldest first.
    pub fn open(&self) -> impl Iterator<Item = (Offset, ProducerId)> {
        self.open.iter().map(|(first, producer)| (*first, *producer))
    }

    /// Replaces the transactions that are open or whose end is not committed. Each of the latter has the offsets of its first
    /// record and of its marker.
    pub fn restore(
        &mut self,
        open: impl IntoIterator<Item = (Offset, ProducerId)>,
        ended: impl IntoIterator<Item = (Offset, Offset)>,
    ) {
        self.open = open.into_iter().collect();
        self.ended = Ended::default();
        let by_marker: BTreeMap<Offset, Offset> = ended.into_iter().map(|(first, marker)| (marker, first)).collect();
        by_marker.into_iter().for_each(|(marker, first)| self.ended.push(marker, first, Offset::ZERO));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Transaction `n` has its first record at 10 n and its marker at 10 n + 5.
    fn aborted(count: i64) -> AbortedTransactions {
        let mut aborted = AbortedTransactions::default();
        for n in 0..count {
            let (first, last) = (Offset(10 * n), Offset(10 * n + 5));
            aborted.push(AbortedTransaction { producer: ProducerId(n), first, last, stable: last + 1 });
        }
        aborted
    }

    fn found(aborted: &AbortedTransactions, from: i64, upto: i64) -> Vec<i64> {
        aborted.overlapping(Offset(from), Offset(upto)).iter().map(|aborted| aborted.producer.0).collect()
    }

    #[test]
    fn a_range_has_the_aborted_transactions_that_overlap_it() {
        let aborted = aborted(3_000);
        assert_eq!(found(&aborted, 0, 1), [0]);
        assert_eq!(found(&aborted, 5, 10), [0], "the marker is in the range");
        assert_eq!(found(&aborted, 6, 10), Vec::<i64>::new());
        assert_eq!(found(&aborted, 20_000, 20_030), [2_000, 2_001, 2_002]);
        assert_eq!(found(&aborted, 0, 40_000).len(), 3_000);
    }

    #[test]
    fn long_transactions_are_found_in_the_order_of_their_first_records() {
        let mut transactions = Transactions::default();
        // Producer 1 begins first and ends last.
        transactions.begin(Offset(0), ProducerId(1));
        transactions.begin(Offset(10), ProducerId(2));
        transactions.end(Offset(10), Offset(20), ProducerId(2), true, Offset(0));
        transactions.begin(Offset(30), ProducerId(3));
        transactions.end(Offset(30), Offset(40), ProducerId(3), true, Offset(0));
        transactions.end(Offset(0), Offset(50), ProducerId(1), true, Offset(0));
        assert_eq!(found(&transactions.aborted, 12, 14), [1, 2]);
        assert_eq!(found(&transactions.aborted, 22, 24), [1]);
        assert_eq!(found(&transactions.aborted, 22, 31), [1, 3]);
    }

    #[test]
    fn truncation_removes_entries_at_both_ends() {
        let mut aborted = aborted(3_000);
        let shared = aborted.clone();
        aborted.truncate_suffix(Offset(25_005));
        assert_eq!(aborted.iter().count(), 2_500);
        aborted.truncate_prefix(Offset(20_485));
        assert_eq!(aborted.iter().next().map(|first| first.producer), Some(ProducerId(2_048)));
        aborted.truncate_prefix(Offset(21_005));
        assert_eq!(aborted.iter().next().map(|first| first.producer), Some(ProducerId(2_100)));
        aborted.truncate_suffix(Offset(0));
        assert!(aborted.is_empty());
        assert_eq!(shared.iter().count(), 3_000, "clones do not change");
    }

    #[test]
    fn single_transactions_can_be_removed() {
        let mut aborted = aborted(3_000);
        let markers: Vec<_> = (500..2_500).map(|n| Offset(10 * n + 5)).collect();
        aborted.remove(&markers);
        aborted.remove(&[Offset(0), Offset(25), Offset(26)]);
        aborted.remove(&[]);
        assert_eq!(aborted.iter().count(), 999);
        assert_eq!(found(&aborted, 0, 40), [0, 1, 3]);
        assert_eq!(found(&aborted, 4_990, 25_010), [499, 2_500]);
    }

    #[test]
    fn the_last_stable_offset_is_right_for_transactions_that_overlap() {
        let mut rng = crate::rng::Rng(5);
        for _ in 0..200 {
            let (mut transactions, mut open, mut ended) = (Transactions::default(), Vec::new(), Vec::new());
            let mut committed = Offset(0);
            for offset in (0..60).map(Offset) {
                if open.is_empty() || rng.below(2) == 0 {
                    transactions.begin(offset, ProducerId(offset.0));
                    open.push(offset);
                } else {
                    let first = open.swap_remove(rng.below(open.len() as u64) as usize);
                    transactions.end(first, offset, ProducerId(first.0), false, committed);
                    ended.push((first, offset));
                }
                if rng.below(4) == 0 {
                    committed = Offset(committed.0 + rng.below((offset.0 + 2 - committed.0) as u64) as i64);
                }
                let is_unstable = |(_, marker): &&(Offset, Offset)| *marker >= committed;
                let expected =
                    ended.iter().filter(is_unstable).map(|(first, _)| *first).chain(open.iter().copied()).min();
                assert_eq!(transactions.first_unstable(committed), expected, "{ended:?}, {open:?}, {committed:?}");
                let mut restored = Transactions::default();
                restored.restore(open.iter().map(|first| (*first, ProducerId(first.0))), ended.iter().copied());
                assert_eq!(restored.first_unstable(committed), expected);
            }
        }
    }

    #[test]
    fn the_last_stable_offset_waits_until_the_marker_is_committed() {
        let mut transactions = Transactions::default();
        assert_eq!(transactions.last_stable(Offset(0), Offset(7)), Offset(7));
        transactions.begin(Offset(3), ProducerId(1));
        assert_eq!(transactions.last_stable(Offset(0), Offset(2)), Offset(2));
        assert_eq!(transactions.last_stable(Offset(0), Offset(7)), Offset(3));
        transactions.end(Offset(3), Offset(7), ProducerId(1), false, Offset(7));
        assert_eq!(transactions.last_stable(Offset(0), Offset(7)), Offset(3), "the marker at 7 is not committed");
        assert_eq!(transactions.last_stable(Offset(5), Offset(7)), Offset(5), "its first records were deleted");
        assert_eq!(transactions.last_stable(Offset(0), Offset(8)), Offset(8));
    }
}
