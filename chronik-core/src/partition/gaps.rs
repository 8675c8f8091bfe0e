//! Gaps in a producer's sequence numbers that this broker has caused with a retriable error.
//!
//! The batches in flight behind a refused one are out of order. After that error, librdkafka begins a new epoch in all partitions, and
//! stores again each batch whose outcome it does not know. So these batches get a retriable error instead. A batch that comes again
//! without the refused one is out of order: Java's producer needs that error to continue after it has given up a batch.
//!
//! [`Gaps`] is asked only about batches that the log has refused, so it costs other appends nothing.

use crate::batch::{Header, sequence_after};
use crate::ids::{LogId, ProducerId};
use crate::time::Monotonic;
use std::collections::BTreeMap;
use std::time::Duration;

/// The default request time-out of clients. They give up requests that have been in flight for longer.
pub const REMEMBERED_FOR: Duration = Duration::from_secs(30);
/// Further gaps are not remembered. Each takes about 100 bytes, so a node needs at most 10 MB.
const GAPS_MAX: usize = 100_000;
/// How often expired entries are removed, while new ones are added.
pub const REMOVE_EVERY: Duration = Duration::from_secs(1);

/// The refused batches of a producer in a partition. Batches are named by their first sequence numbers.
#[derive(Clone, Copy, Debug)]
struct Gap {
    epoch: i16,
    /// The latest refused batch. The gap is closed when the log has it.
    refused: i32,
    /// The batches after this one have not got a retriable error since the last refusal.
    answered: i32,
    until: Monotonic,
}

/// The recent gaps in all partitions of a broker.
#[derive(Debug, Default)]
pub struct Gaps {
    by_producer: BTreeMap<(ProducerId, LogId), Gap>,
    next_removal: Monotonic,
}

/// Sequence numbers wrap around.
fn is_after(sequence: i32, other: i32) -> bool {
    (1..i32::MAX as u64 / 2).contains(&super::producers::steps(other, sequence))
}

impl Gaps {
    /// Records that a batch has got a retriable error, and was not appended.
    pub fn record_refused(&mut self, log: LogId, header: &Header, now: Monotonic) {
        if self.next_removal <= now {
            self.next_removal = now + REMOVE_EVERY;
            self.by_producer.retain(|_, gap| now < gap.until);
        }
        let key = (header.producer_id, log);
        let sent = header.base_sequence;
        let mut gap = Gap { epoch: header.producer_epoch, refused: sent, answered: sent, until: now + REMEMBERED_FOR };
        match self.by_producer.get(&key) {
            None if self.by_producer.len() >= GAPS_MAX => return,
            Some(earlier) if earlier.epoch > gap.epoch => return,
            Some(earlier) if earlier.epoch == gap.epoch => {
                if is_after(earlier.refused, sent) {
                    gap.refused = earlier.refused;
                }
                if is_after(sent, earlier.answered) {
                    gap.answered = earlier.answered;
                }
            }
            _ => {}
        }
        self.by_producer.insert(key, gap);
    }

    /// Whether a batch that does not follow sequence number `last` gets a retriable error. It does once after each refusal.
    pub fn grant_retry(&mut self, log: LogId, header: &Header, last: i32, now: Monotonic) -> bool {
        let Some(gap) = self.by_producer.get_mut(&(header.producer_id, log)) else { return false };
        let sent = header.base_sequence;
        let expected = sequence_after(last, 1);
        let is_open = now < gap.until && gap.epoch == header.producer_epoch && !is_after(expected, gap.refused);
        let is_granted = is_open && is_after(sent, expected) && is_after(sent, gap.answered);
        if is_granted {
            gap.answered = sent;
        }
        is_granted
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::{Builder, RecordOut};
    use crate::ids::TopicId;
    use crate::time::Timestamp;

    const LOG: LogId = LogId { topic: TopicId([1; 16]), partition: 0 };
    const START: Monotonic = Monotonic(Duration::ZERO);

    fn header(epoch: i16, sequence: i32) -> Header {
        let mut builder = Builder::new(Timestamp(1)).idempotent(ProducerId(7), epoch, sequence);
        builder.push(&RecordOut::default());
        builder.build().header
    }

    fn refuse(gaps: &mut Gaps, sequence: i32) {
        gaps.record_refused(LOG, &header(0, sequence), START);
    }

    fn retries<const N: usize>(gaps: &mut Gaps, last: i32, sequences: [i32; N]) -> [bool; N] {
        sequences.map(|sequence| gaps.grant_retry(LOG, &header(0, sequence), last, START))
    }

    #[test]
    fn each_later_batch_is_retried_once_after_each_refusal() {
        for first in [5, i32::MAX - 1, i32::MAX] {
            let mut gaps = Gaps::default();
            let [second, third] = [1, 2].map(|steps| sequence_after(first, steps));
            assert_eq!(retries(&mut gaps, first - 1, [second]), [false], "nothing was refused");
            for _ in 0..2 {
                refuse(&mut gaps, first);
                assert_eq!(retries(&mut gaps, first - 1, [second, third]), [true, true]);
            }
            assert_eq!(retries(&mut gaps, first - 1, [second, third]), [false, false], "the client has given up");
        }
    }

    #[test]
    fn a_gap_ends_when_the_log_has_all_refused_batches() {
        let mut gaps = Gaps::default();
        [5, 6, 5].into_iter().for_each(|sequence| refuse(&mut gaps, sequence));
        assert_eq!(retries(&mut gaps, 5, [7]), [true]);
        assert_eq!(retries(&mut gaps, 6, [9]), [false]);
        for _ in 0..2 {
            refuse(&mut gaps, 50);
            assert_eq!(retries(&mut gaps, 49, [40, 51]), [false, true], "only batches behind the next gap");
        }
    }

    #[test]
    fn a_late_refusal_of_a_later_batch_does_not_hide_the_first_one() {
        let mut gaps = Gaps::default();
        [5, 9].into_iter().for_each(|sequence| refuse(&mut gaps, sequence));
        assert_eq!(retries(&mut gaps, 4, [6, 7]), [true, true]);
    }

    #[test]
    fn a_gap_belongs_to_one_epoch_and_partition_and_expires() {
        let mut gaps = Gaps::default();
        refuse(&mut gaps, 5);
        assert!(!gaps.grant_retry(LOG, &header(1, 6), -1, START));
        gaps.record_refused(LOG, &header(1, 0), START);
        refuse(&mut gaps, 5);
        assert!(!gaps.grant_retry(LogId { partition: 1, ..LOG }, &header(1, 1), -1, START));
        assert!(!gaps.grant_retry(LOG, &header(1, 1), -1, START + REMEMBERED_FOR));
        assert!(gaps.grant_retry(LOG, &header(1, 1), -1, START));
    }

    #[test]
    fn gaps_are_bounded_and_expired_ones_make_room() {
        let mut gaps = Gaps::default();
        let header = header(0, 0);
        for partition in (0..).take(GAPS_MAX + 1) {
            gaps.record_refused(LogId { partition, ..LOG }, &header, START);
        }
        assert_eq!(gaps.by_producer.len(), GAPS_MAX);
        gaps.record_refused(LOG, &header, START + REMEMBERED_FOR);
        assert_eq!(gaps.by_producer.len(), 1);
    }
}
