//! Decides which segments are deleted (`retention.ms`, `retention.bytes`), and when the last segment is rolled
//! (`segment.ms`, `retention.bytes`).

use crate::ids::{LogId, Offset};
use crate::time::Timestamp;
use crate::wal::SegmentInfo;
use std::collections::VecDeque;

/// A topic's limits; `None` means no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Retention {
    pub age_ms_max: Option<i64>,
    pub bytes_max: Option<u64>,
}

/// The deletion of a log's oldest segments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Trim {
    /// The new start of the log: the end of a segment, at or below the high watermark.
    pub start: Offset,
    /// The last segment is deleted as well, so it must be rolled first.
    pub rolls: bool,
}

/// Returns which segments to delete; `None` if there are none.
///
/// By age, a segment is deleted when its newest record is too old. By size, the oldest segments are deleted while the
/// remaining ones still have at least the configured size. A `max_timestamp` of [`Timestamp::NONE`] means that the age
/// is unknown; callers replace it with the time of the last write.
pub fn drop_old(
    segments: &[SegmentInfo],
    high_watermark: Offset,
    retention: &Retention,
    now: Timestamp,
) -> Option<Trim> {
    let mut surplus = retention.bytes_max.map(|bytes_max| {
        let bytes: u64 = segments.iter().map(|segment| segment.bytes).sum();
        bytes.saturating_sub(bytes_max)
    });
    let mut dropped = None;
    for segment in segments.iter().take_while(|segment| segment.end > segment.base && segment.end <= high_watermark) {
        let too_old = retention.age_ms_max.is_some_and(|age_ms_max| {
            segment.max_timestamp != Timestamp::NONE && now.0.saturating_sub(segment.max_timestamp.0) > age_ms_max
        });
        let too_many = surplus.is_some_and(|surplus| surplus > 0 && segment.bytes <= surplus);
        if !too_old && !too_many {
            break;
        }
        surplus = surplus.map(|surplus| surplus.saturating_sub(segment.bytes));
        dropped = Some(Trim { start: segment.end, rolls: !segment.sealed });
    }
    dropped
}

/// How many of the newest bytes to keep if the first segment that extends past `start` has many more, so that a part of it
/// should be deleted: an eighth of it. With fewer, the start of the log would move in each run.
pub fn keep_newest(segments: &[SegmentInfo], start: Offset, retention: &Retention) -> Option<u64> {
    let mut rest = segments.iter().filter(|segment| segment.end > start).map(|segment| segment.bytes).peekable();
    let first = *rest.peek()?;
    retention.bytes_max.filter(|bytes_max| rest.sum::<u64>().saturating_sub(*bytes_max) > first / 8)
}

/// Whether the last segment alone is larger than the limit. It is rolled then, so that it can be deleted when enough records
/// have followed. Otherwise a log would grow up to `segment.bytes`, whatever its limit.
pub fn is_outgrown(segments: &[SegmentInfo], retention: &Retention) -> bool {
    let last = segments.last().filter(|last| !last.sealed && last.end > last.base);
    last.zip(retention.bytes_max).is_some_and(|(last, bytes_max)| last.bytes > bytes_max)
}

/// `segment.ms` and `segment.jitter.ms`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rolling {
    pub segment_ms: i64,
    pub jitter_ms: i64,
}

impl Rolling {
    /// Whether a segment whose first record was appended at `first_append` or later can be due.
    pub fn can_be_due(&self, first_append: Timestamp, now: Timestamp) -> bool {
        now > self.earliest(first_append)
    }

    /// The time after which [`Rolling::can_be_due`] is true.
    pub fn earliest(&self, first_append: Timestamp) -> Timestamp {
        Timestamp(first_append.0.saturating_add(self.segment_ms - self.jitter_ms.clamp(0, self.segment_ms)))
    }

    /// Whether the last segment of a log must be rolled. It begins at `base` and got its first record at
    /// `first_append`.
    pub fn is_due(&self, log: LogId, base: Offset, first_append: Timestamp, now: Timestamp) -> bool {
        now > self.deadline(log, base, first_append)
    }

    /// The time after which [`Rolling::is_due`] is true.
    pub fn deadline(&self, log: LogId, base: Offset, first_append: Timestamp) -> Timestamp {
        Timestamp(first_append.0.saturating_add(self.segment_ms - self.share_of_jitter(log, base)))
    }

    /// As in Kafka, each segment is rolled earlier by a different part of the jitter. It is derived from the log id and
    /// base offset, so repeated calls return the same value.
    fn share_of_jitter(&self, log: LogId, base: Offset) -> i64 {
        let most = self.jitter_ms.min(self.segment_ms);
        if most <= 0 {
            return 0;
        }
        let name = [&log.topic.0[..], &log.partition.to_le_bytes(), &base.0.to_le_bytes()].concat();
        // The low bits of a checksum are evenly distributed. A jitter of more than 49 days is effectively shortened to
        // that.
        i64::from(crate::crc32c::crc32c(&name)) % most
    }
}

/// When a log's records were appended, from samples of its end offset. Used for records without timestamps if the
/// engine does not know its write times.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AppendTimes {
    /// The log's end at certain times; both increase.
    samples: VecDeque<(Timestamp, Offset)>,
}

impl AppendTimes {
    /// Uses 1 KiB per log. When all entries are used, every second one is removed. The later of two entries is kept, so
    /// no record seems older than it is.
    const SAMPLES_MAX: usize = 64;

    pub fn record(&mut self, now: Timestamp, end: Offset) {
        while self.samples.back().is_some_and(|(at, sampled_end)| *sampled_end > end || *at > now) {
            self.samples.pop_back();
        }
        // The first time at which the log had this end is the most accurate.
        if self.samples.back().is_some_and(|(_, sampled_end)| *sampled_end == end) {
            return;
        }
        if self.samples.len() == Self::SAMPLES_MAX {
            let mut index = 0;
            self.samples.retain(|_| {
                index += 1;
                index % 2 == 0
            });
        }
        self.samples.push_back((now, end));
    }

    /// The time by which everything below `end` had been appended; `None` if unknown.
    pub fn all_below(&self, end: Offset) -> Option<Timestamp> {
        self.samples.iter().find(|(_, sampled_end)| *sampled_end >= end).map(|(at, _)| *at)
    }

    /// An offset below which everything had been appended before `time`.
    pub fn end_before(&self, time: Timestamp) -> Option<Offset> {
        self.samples.iter().rev().find(|(at, _)| *at < time).map(|(_, end)| *end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::TopicId;

    fn segments() -> Vec<SegmentInfo> {
        (0..4)
            .map(|n| SegmentInfo {
                base: Offset(n * 10),
                end: Offset(n * 10 + 10),
                bytes: 100,
                max_timestamp: Timestamp(1000 * n),
                sealed: n < 3,
            })
            .collect()
    }

    fn dropped(age_ms_max: Option<i64>, bytes_max: Option<u64>, high_watermark: i64) -> Option<(i64, bool)> {
        let retention = Retention { age_ms_max, bytes_max };
        let dropped = drop_old(&segments(), Offset(high_watermark), &retention, Timestamp(3000));
        dropped.map(|dropped| (dropped.start.0, dropped.rolls))
    }

    #[test]
    fn old_segments_are_deleted_by_age_or_size_up_to_the_high_watermark() {
        assert_eq!(dropped(None, None, 40), None);
        assert_eq!(dropped(Some(1500), None, 40), Some((20, false)));
        assert_eq!(dropped(Some(1500), None, 15), Some((10, false)));
        assert_eq!(dropped(None, Some(250), 40), Some((10, false)));
        assert_eq!(dropped(None, Some(100), 40), Some((30, false)));
        assert_eq!(dropped(None, Some(1 << 40), 40), None);
    }

    #[test]
    fn the_last_segment_is_deleted_only_after_all_others() {
        assert_eq!(dropped(None, Some(0), 40), Some((40, true)));
        assert_eq!(dropped(None, Some(0), 39), Some((30, false)));
        let retention = Retention { age_ms_max: Some(500), bytes_max: None };
        let all = drop_old(&segments(), Offset(40), &retention, Timestamp(4000));
        assert_eq!(all, Some(Trim { start: Offset(40), rolls: true }));
        let mut backfilled = segments();
        backfilled[0].max_timestamp = Timestamp(4000);
        assert_eq!(drop_old(&backfilled, Offset(40), &retention, Timestamp(4000)), None);
        let empty = SegmentInfo { end: Offset(30), ..segments()[3] };
        assert_eq!(drop_old(&[empty], Offset(40), &retention, Timestamp(4000)), None);
    }

    #[test]
    fn a_last_segment_above_the_limit_is_rolled_and_kept() {
        let outgrown = |bytes_max| is_outgrown(&segments(), &Retention { age_ms_max: None, bytes_max });
        assert!(outgrown(Some(99)) && !outgrown(Some(100)) && !outgrown(None));
        let one = [SegmentInfo { sealed: false, ..segments()[0] }];
        let retention = Retention { age_ms_max: None, bytes_max: Some(99) };
        assert!(is_outgrown(&one, &retention));
        assert_eq!(drop_old(&one, Offset(10), &retention, Timestamp(0)), None, "it has the newest 99 bytes");
        assert!(!is_outgrown(&segments()[..1], &retention), "it is sealed already");
    }

    #[test]
    fn a_part_of_the_first_segment_is_deleted_if_an_eighth_of_it_is_beyond_the_limit() {
        let kept = |start, bytes_max| {
            keep_newest(&segments(), Offset(start), &Retention { age_ms_max: None, bytes_max: Some(bytes_max) })
        };
        assert_eq!([387, 388, 1_000].map(|bytes_max| kept(0, bytes_max)), [Some(387), None, None]);
        assert_eq!([187, 188].map(|bytes_max| kept(20, bytes_max)), [Some(187), None], "two segments are deleted");
        assert_eq!(kept(40, 0), None, "nothing is left");
        assert_eq!(keep_newest(&segments(), Offset(0), &Retention::default()), None);
    }

    #[test]
    fn a_segment_of_unknown_age_is_kept() {
        let untimed = SegmentInfo { max_timestamp: Timestamp::NONE, ..segments()[0] };
        let retention = Retention { age_ms_max: Some(0), bytes_max: None };
        assert_eq!(drop_old(&[untimed], Offset(40), &retention, Timestamp(4000)), None);
    }

    #[test]
    fn segments_are_rolled_at_different_times_within_the_jitter() {
        let log = |partition| LogId { topic: TopicId([7; 16]), partition };
        let is_due = |jitter_ms, partition, now| {
            let rolling = Rolling { segment_ms: 1_000, jitter_ms };
            rolling.is_due(log(partition), Offset(0), Timestamp(100), Timestamp(now))
        };
        assert!(!is_due(0, 0, 1_100) && is_due(0, 0, 1_101));
        let at_once = (0..1_000).filter(|partition| is_due(500, *partition, 850)).count();
        assert!((400..600).contains(&at_once), "{at_once} of 1000 are rolled after 750 of 500 to 1000 ms");
        assert!((0..1_000).all(|partition| !is_due(500, partition, 600) && is_due(500, partition, 1_101)));
        assert!((0..1_000).all(|partition| is_due(i64::MAX, partition, 1_101)));
        let rolling = Rolling { segment_ms: 1_000, jitter_ms: 500 };
        let can_be_due = |now| rolling.can_be_due(Timestamp(100), Timestamp(now));
        assert!(!can_be_due(600) && can_be_due(601));
    }

    #[test]
    fn sampled_append_times_never_overestimate_the_age() {
        let mut times = AppendTimes::default();
        assert_eq!((times.all_below(Offset(0)), times.end_before(Timestamp(9))), (None, None));
        // One record per tick.
        for tick in 1..=10_000 {
            times.record(Timestamp(tick), Offset(tick));
            times.record(Timestamp(tick), Offset(tick));
        }
        assert!(times.samples.len() <= AppendTimes::SAMPLES_MAX);
        for tick in 1..=10_000 {
            assert!(times.all_below(Offset(tick)).is_some_and(|at| at >= Timestamp(tick)), "{tick}");
            assert!(times.end_before(Timestamp(tick)).is_none_or(|end| end < Offset(tick)), "{tick}");
        }
        assert_eq!(times.all_below(Offset(10_000)), Some(Timestamp(10_000)));
        times.record(Timestamp(20_000), Offset(10_000));
        assert_eq!(times.all_below(Offset(10_000)), Some(Timestamp(10_000)), "the earliest time with this end is kept");
        // The log was truncated and appended to again.
        times.record(Timestamp(20_000), Offset(50));
        times.record(Timestamp(20_001), Offset(60));
        assert_eq!(times.all_below(Offset(55)), Some(Timestamp(20_001)));
    }
}
