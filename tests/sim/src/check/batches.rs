//! The batches of a log, ordered by base offset.
//!
//! Logs grow at their end, and the rules look up each batch many times. A list takes less memory than a map, and a lookup
//! touches fewer parts of it.

use crate::facts::LoggedBatch;
use chronik_core::ids::Offset;
use std::collections::VecDeque;
use std::ops::{Bound, RangeBounds};

#[derive(Clone, Debug, Default)]
pub struct Batches(VecDeque<LoggedBatch>);

/// Most lookups are for one of this number of last batches.
const RECENT: usize = 8;

impl Batches {
    /// The index of the first batch with this base offset or a higher one.
    fn index(&self, base: Offset) -> usize {
        let recent = self.0.len().saturating_sub(RECENT);
        if self.0.get(recent).is_some_and(|batch| batch.base < base) {
            let later = self.0.range(recent..).rev().take_while(|batch| batch.base >= base).count();
            return self.0.len() - later;
        }
        self.0.partition_point(|batch| batch.base < base)
    }

    pub fn get(&self, base: Offset) -> Option<&LoggedBatch> {
        self.0.get(self.index(base)).filter(|batch| batch.base == base)
    }

    /// Adds a batch, or replaces the one with the same base offset.
    pub fn insert(&mut self, batch: LoggedBatch) {
        let index = self.index(batch.base);
        match self.0.get_mut(index) {
            Some(known) if known.base == batch.base => *known = batch,
            Some(_) => self.0.insert(index, batch),
            None => self.0.push_back(batch),
        }
    }

    /// The batches whose base offsets are in the range.
    pub fn range(&self, range: impl RangeBounds<Offset>) -> impl DoubleEndedIterator<Item = &LoggedBatch> + Clone {
        let from = match range.start_bound() {
            Bound::Included(base) => self.index(*base),
            Bound::Excluded(base) => self.index(*base + 1),
            Bound::Unbounded => 0,
        };
        let upto = match range.end_bound() {
            Bound::Included(base) => self.index(*base + 1),
            Bound::Excluded(base) => self.index(*base),
            Bound::Unbounded => self.0.len(),
        };
        self.0.range(from..upto.max(from))
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &LoggedBatch> {
        self.0.iter()
    }

    /// Removes the last batches that reach past this offset.
    pub fn remove_past(&mut self, offset: Offset) {
        while self.0.back().is_some_and(|batch| batch.next > offset) {
            self.0.pop_back();
        }
    }

    /// Removes the first batches that end at this offset or before.
    pub fn remove_before(&mut self, offset: Offset) {
        while self.0.front().is_some_and(|batch| batch.next <= offset) {
            self.0.pop_front();
        }
    }

    /// Removes the batch with this base offset and all later ones.
    pub fn remove_from(&mut self, base: Offset) {
        self.0.truncate(self.index(base));
    }
}

impl Extend<LoggedBatch> for Batches {
    fn extend<T: IntoIterator<Item = LoggedBatch>>(&mut self, batches: T) {
        batches.into_iter().for_each(|batch| self.insert(batch));
    }
}

impl FromIterator<LoggedBatch> for Batches {
    fn from_iter<T: IntoIterator<Item = LoggedBatch>>(batches: T) -> Self {
        let mut all = Self::default();
        all.extend(batches);
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_core::ids::LeaderEpoch;

    fn batch(base: i64, crc: u32) -> LoggedBatch {
        let (base, next, epoch) = (Offset(base), Offset(base + 10), LeaderEpoch(0));
        let (producer, producer_epoch, sequence, last_sequence) = (-1, -1, -1, -1);
        LoggedBatch { base, next, epoch, crc, producer, producer_epoch, sequence, last_sequence, is_filler: false }
    }

    #[test]
    fn batches_are_ordered_and_found_by_their_base_offset() {
        let mut batches: Batches = [30, 10, 20, 40].into_iter().map(|base| batch(base, 1)).collect();
        batches.insert(batch(20, 2));
        let bases = |batches: &Batches| batches.iter().map(|batch| (batch.base.0, batch.crc)).collect::<Vec<_>>();
        assert_eq!(bases(&batches), [(10, 1), (20, 2), (30, 1), (40, 1)]);
        assert_eq!(batches.get(Offset(20)), Some(&batch(20, 2)));
        assert_eq!(batches.get(Offset(25)), None);
        assert_eq!(batches.get(Offset(50)), None);
        let within =
            |from, upto| batches.range(Offset(from)..Offset(upto)).map(|batch| batch.base.0).collect::<Vec<_>>();
        assert_eq!(within(11, 40), [20, 30]);
        assert_eq!(within(40, 10), [0_i64; 0]);
        assert_eq!(batches.range(..=Offset(30)).next_back(), Some(&batch(30, 1)));
        batches.remove_past(Offset(40));
        batches.remove_before(Offset(20));
        assert_eq!(bases(&batches), [(20, 2), (30, 1)]);
        batches.remove_from(Offset(30));
        assert_eq!(bases(&batches), [(20, 2)]);
    }
}
