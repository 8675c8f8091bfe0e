//! The start offset of each leader epoch (KIP-101), used for log truncation and by OffsetForLeaderEpoch.

use crate::ids::{LeaderEpoch, Offset};

/// Sent by clients that know no epoch.
const UNDEFINED: LeaderEpoch = LeaderEpoch(-1);

/// The start offset of each epoch with records in the log. Both epochs and offsets increase strictly.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Epochs {
    starts: Vec<(LeaderEpoch, Offset)>,
}

impl Epochs {
    /// Builds the list from `(epoch, start offset)` pairs. Pairs that do not increase are dropped.
    pub fn from_starts(starts: impl IntoIterator<Item = (LeaderEpoch, Offset)>) -> Self {
        let mut epochs = Self::default();
        starts.into_iter().for_each(|(epoch, start)| epochs.record(epoch, start));
        epochs
    }

    /// The pairs, in order.
    pub fn starts(&self) -> &[(LeaderEpoch, Offset)] {
        &self.starts
    }

    /// The epoch of the last record.
    pub fn latest(&self) -> Option<LeaderEpoch> {
        self.starts.last().map(|(epoch, _)| *epoch)
    }

    /// Adds a batch of `epoch` that begins at `base`. Only the first batch of an epoch changes the list.
    pub fn record(&mut self, epoch: LeaderEpoch, base: Offset) {
        if self.starts.last().is_none_or(|(last, start)| *last < epoch && *start < base) {
            self.starts.push((epoch, base));
        } else if self.starts.last().is_some_and(|(last, start)| *last < epoch && *start == base) {
            // The earlier epoch has no records left.
            self.starts.pop();
            self.record(epoch, base);
        }
        self.assert_increase(self.starts.len().saturating_sub(2));
    }

    /// The epoch of the record at `offset`.
    pub fn at(&self, offset: Offset) -> Option<LeaderEpoch> {
        let after = self.starts.partition_point(|(_, start)| *start <= offset);
        after.checked_sub(1).map(|last| self.starts[last].0)
    }

    /// Returns the greatest known epoch that is not later than `asked`, and its end offset. The latest epoch ends at
    /// `log_end`. Returns `None` if there is no such epoch.
    pub fn end_of(&self, asked: LeaderEpoch, log_end: Offset) -> Option<(LeaderEpoch, Offset)> {
        let after = self.starts.partition_point(|(epoch, _)| *epoch <= asked);
        let epoch = self.starts[after.checked_sub(1)?].0;
        let end = self.starts.get(after).map_or(log_end, |(_, start)| *start);
        Some((epoch, end))
    }

    /// Adds the epoch of the current leader, which began at `start`, even if it has no records yet. Used for answers to
    /// clients; an epoch without records is never stored.
    #[must_use]
    pub fn with_leader(&self, epoch: LeaderEpoch, start: Offset) -> Self {
        let mut known = self.clone();
        known.record(epoch, start);
        known
    }

    /// The answer to a client that asks for the end of epoch `asked`: the greatest known epoch that is not later, and
    /// its end offset.
    ///
    /// - If `asked` is older than all known epochs, the answer is `asked` itself, which ends where the first known
    ///   epoch begins. Its records were deleted, and the client lost no others.
    /// - If `asked` is newer than all known epochs, the answer is `None`: the client has read from another log, or the
    ///   epoch is not known here.
    ///
    /// [`Epochs::end_of`], which replicas use to compare their logs, differs in these two cases.
    pub fn end_for_client(&self, asked: LeaderEpoch, log_end: Offset) -> Option<(LeaderEpoch, Offset)> {
        if asked == UNDEFINED {
            return None;
        }
        if self.latest() == Some(asked) {
            return Some((asked, log_end));
        }
        let later = self.starts.partition_point(|(epoch, _)| *epoch <= asked);
        let (_, end) = *self.starts.get(later)?;
        let epoch = later.checked_sub(1).map_or(asked, |at| self.starts[at].0);
        Some((epoch, end))
    }

    /// Removes the epochs that begin at or after `end`.
    pub fn truncate_suffix(&mut self, end: Offset) {
        self.starts.truncate(self.starts.partition_point(|(_, begins)| *begins < end));
    }

    /// Removes the epochs that end at or before `start`. The epoch at `start` then begins there.
    pub fn truncate_prefix(&mut self, start: Offset) {
        let after = self.starts.partition_point(|(_, begins)| *begins <= start);
        if after > 0 {
            self.starts.drain(..after - 1);
            self.starts[0].1 = start;
            self.assert_increase(0);
        }
    }

    /// Compares the entry at this index with the next one.
    fn assert_increase(&self, at: usize) {
        if let Some([first, next]) = self.starts.get(at..at + 2) {
            debug_assert!(first.0 < next.0 && first.1 < next.1, "epoch start {next:?} follows {first:?}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn epochs(starts: &[(i32, i64)]) -> Epochs {
        Epochs::from_starts(starts.iter().map(|(epoch, start)| (LeaderEpoch(*epoch), Offset(*start))))
    }

    #[test]
    fn an_epoch_ends_where_the_next_begins() {
        let history = epochs(&[(1, 0), (3, 10), (4, 25)]);
        let end = |asked| history.end_of(LeaderEpoch(asked), Offset(40)).map(|(e, o)| (e.0, o.0));
        assert_eq!(end(0), None);
        assert_eq!(end(1), Some((1, 10)));
        assert_eq!(end(2), Some((1, 10)));
        assert_eq!(end(3), Some((3, 25)));
        assert_eq!(end(9), Some((4, 40)));
        assert_eq!(history.at(Offset(24)), Some(LeaderEpoch(3)));
    }

    #[test]
    fn epoch_ends_for_clients_match_kafka() {
        let answer = |history: &Epochs, asked| {
            history.end_for_client(LeaderEpoch(asked), Offset(40)).map(|(epoch, end)| (epoch.0, end.0))
        };
        let history = epochs(&[(1, 5), (3, 10), (4, 25)]);
        assert_eq!(answer(&history, 0), Some((0, 5)), "older than all: ends where the first known epoch begins");
        assert_eq!(answer(&history, 1), Some((1, 10)));
        assert_eq!(answer(&history, 2), Some((1, 10)));
        assert_eq!(answer(&history, 3), Some((3, 25)));
        assert_eq!(answer(&history, 4), Some((4, 40)), "the latest epoch ends at the log end");
        assert_eq!(answer(&history, 5), None, "newer than all: undefined");
        assert_eq!(answer(&history, -1), None, "no epoch");
        assert_eq!(answer(&Epochs::default(), 0), None);
    }

    #[test]
    fn with_leader_adds_an_epoch_without_records() {
        let stored = epochs(&[(0, 10), (2, 20)]);
        let known = stored.with_leader(LeaderEpoch(5), Offset(40));
        assert_eq!(known, epochs(&[(0, 10), (2, 20), (5, 40)]));
        assert_eq!(known.end_for_client(LeaderEpoch(3), Offset(40)), Some((LeaderEpoch(2), Offset(40))));
        assert_eq!(stored.with_leader(LeaderEpoch(2), Offset(20)), stored, "the epoch already has records");
        // Retention has deleted all records of epoch 0.
        let emptied = epochs(&[(0, 40)]).with_leader(LeaderEpoch(5), Offset(40));
        assert_eq!(emptied, epochs(&[(5, 40)]));
        assert_eq!(emptied.end_for_client(LeaderEpoch(0), Offset(40)), Some((LeaderEpoch(0), Offset(40))));
    }

    #[test]
    fn epochs_without_records_are_dropped() {
        assert_eq!(epochs(&[(1, 0), (2, 10), (3, 10)]), epochs(&[(1, 0), (3, 10)]));
        assert_eq!(epochs(&[(1, 0), (2, 0)]), epochs(&[(2, 0)]));
    }

    #[test]
    fn truncating_a_suffix_removes_its_epochs() {
        let mut history = epochs(&[(1, 0), (3, 10), (4, 25)]);
        history.truncate_suffix(Offset(26));
        assert_eq!(history, epochs(&[(1, 0), (3, 10), (4, 25)]));
        history.truncate_suffix(Offset(25));
        assert_eq!(history, epochs(&[(1, 0), (3, 10)]));
    }

    #[test]
    fn truncating_a_prefix_keeps_the_epoch_at_the_start() {
        let mut history = epochs(&[(1, 0), (3, 10), (4, 25)]);
        history.truncate_prefix(Offset(12));
        assert_eq!(history, epochs(&[(3, 12), (4, 25)]));
    }
}
