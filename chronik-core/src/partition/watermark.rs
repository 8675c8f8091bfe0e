//! A high watermark that is stored outside its log.
//!
//! The log may change without the stored value: it is truncated, replaced, restored, or loses its end. So the value names the
//! leader epoch of the last committed record. Two logs with the same epoch at an offset are equal up to that offset. The value is
//! therefore checked when it is used, and no change of a log has to wait for a write of it.

use super::epochs::Epochs;
use super::recovery::Recovered;
use crate::ids::{LeaderEpoch, Offset};
use std::ops::Range;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredWatermark {
    pub offset: Offset,
    /// The epoch of the record before `offset`.
    pub epoch: LeaderEpoch,
}

fn epoch_before(offset: Offset, epochs: &Epochs) -> Option<LeaderEpoch> {
    epochs.at(Offset(offset.0.checked_sub(1)?))
}

impl StoredWatermark {
    /// `None` if the log has no committed record.
    pub fn of(high_watermark: Offset, epochs: &Epochs) -> Option<Self> {
        Some(Self { offset: high_watermark, epoch: epoch_before(high_watermark, epochs)? })
    }

    /// Whether this value names a later record than the other one.
    pub fn is_after(self, other: Self) -> bool {
        (self.epoch, self.offset) > (other.epoch, other.offset)
    }

    /// The committed offsets that a log lacks, or has given to records of later epochs. Excludes those below its start.
    pub fn lacked_by(self, epochs: &Epochs, log: Range<Offset>) -> Range<Offset> {
        let common_end = epochs.end_of(self.epoch, log.end).map_or(log.start, |(_, end)| end);
        common_end.max(log.start).min(self.offset)..self.offset
    }

    /// Raises the high watermark of a recovered log, if it still has the same records.
    ///
    /// A shorter log is not damaged: unlike a checkpoint, this value is stored without a sync of the log.
    pub fn apply(self, recovered: &mut Recovered) {
        let capped = self.offset.min(recovered.log.end);
        let checkpoint = &mut recovered.checkpoint;
        if epoch_before(capped, &checkpoint.epochs) == Some(self.epoch) {
            checkpoint.high_watermark = checkpoint.high_watermark.max(capped);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wal::LogState;

    fn epochs(starts: &[(i32, i64)]) -> Epochs {
        Epochs::from_starts(starts.iter().map(|(epoch, start)| (LeaderEpoch(*epoch), Offset(*start))))
    }

    #[test]
    fn a_log_lacks_the_committed_records_after_its_end_of_their_epoch() {
        let stored = StoredWatermark { offset: Offset(20), epoch: LeaderEpoch(3) };
        for (case, starts, log, from) in [
            ("complete", &[(3, 0), (5, 22)][..], 0..25, 20),
            ("shorter", &[(3, 0)], 0..15, 15),
            ("continued", &[(1, 0), (5, 8)], 0..25, 8),
            ("empty", &[], 0..0, 0),
            ("deleted on purpose", &[(5, 22)], 22..25, 20),
        ] {
            let lacked = stored.lacked_by(&epochs(starts), Offset(log.start)..Offset(log.end));
            assert_eq!(lacked, Offset(from)..Offset(20), "{case}");
        }
    }

    #[test]
    fn a_stored_watermark_applies_only_to_the_records_that_it_was_stored_for() {
        let original = [(1, 0), (3, 10), (4, 20)];
        let stored = StoredWatermark::of(Offset(20), &epochs(&original)).expect("records are committed");
        for (case, starts, end, of_checkpoint, expected) in [
            ("unchanged", &original[..], 25, 5, 20),
            ("a later checkpoint", &original, 25, 22, 22),
            ("a lost end", &[(1, 0), (3, 10)], 15, 5, 15),
            ("a loss that the checkpoint shows", &[(1, 0), (3, 10)], 15, 18, 18),
            ("truncated and continued", &[(1, 0), (3, 10), (5, 15)], 25, 5, 5),
            ("truncated and continued a little", &[(1, 0), (3, 10), (5, 15)], 17, 5, 5),
            ("an older copy with uncommitted records", &[(1, 0)], 25, 5, 5),
            ("created again", &[], 0, 0, 0),
            ("reset", &[(3, 20)], 25, 0, 0),
        ] {
            let mut recovered = Recovered::empty(LogState { end: Offset(end), ..LogState::default() });
            recovered.checkpoint.epochs = epochs(starts);
            recovered.checkpoint.high_watermark = Offset(of_checkpoint);
            stored.apply(&mut recovered);
            assert_eq!(recovered.checkpoint.high_watermark, Offset(expected), "{case}");
        }
        assert_eq!(StoredWatermark::of(Offset::ZERO, &epochs(&original)), None);
    }
}
