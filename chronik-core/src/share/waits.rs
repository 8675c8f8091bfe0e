//! Why a record is not delivered yet: the back-off after a failure, the delay of its group, or a pause.
//!
//! No times are stored. A new leader begins each back-off again, from the stored number of deliveries. Delayed records stay in
//! the log, so they need no memory: the partition knows only the first batch that is not due.

use crate::time::{Monotonic, Now, Timestamp};
use chronik_base::rng::mix;
use std::collections::VecDeque;
use std::time::Duration;

/// The jitter lengthens a back-off by up to this part. Kafka's clients also use a fifth.
const JITTER_PART: u32 = 5;
/// Records that fail together return at this many times. Their batch is sent again for each.
const JITTER_TIMES: u32 = 8;
/// This many neighbours have the same jitter, so that they need only one span.
pub(super) const JITTER_RUN: i64 = 4;
/// Arrivals are recorded in steps of this part of the delay. That bounds their number.
const STEPS: u32 = 16;
/// A partition is held at least this long, or one step. Otherwise a steady stream would be read once for each batch.
const HOLD_MIN: Duration = Duration::from_millis(50);

/// The settings of a group. A time of zero means no wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Waits {
    pub backoff: Duration,
    pub backoff_max: Duration,
    pub delay: Duration,
    pub is_paused: bool,
}

impl Waits {
    /// Kafka's behaviour.
    pub const NONE: Self =
        Self { backoff: Duration::ZERO, backoff_max: Duration::ZERO, delay: Duration::ZERO, is_paused: false };

    pub fn backs_off(&self) -> bool {
        !self.backoff.is_zero()
    }

    /// When a record is due whose delivery with this number fails now. The jitter is drawn from the time and the offset.
    /// It is added to the longest wait, too.
    pub(super) fn retry_at(&self, offset: i64, deliveries: i16, now: Monotonic) -> Monotonic {
        let doublings = u32::from(deliveries.unsigned_abs()).saturating_sub(1);
        let wait = self.backoff.saturating_mul(2_u32.saturating_pow(doublings)).min(self.backoff_max);
        let jitter_step =
            (mix(now.0.as_nanos() as u64) as u32).wrapping_add((offset / JITTER_RUN) as u32) % JITTER_TIMES;
        now + wait.saturating_add(wait / (JITTER_PART * (JITTER_TIMES - 1)) * jitter_step)
    }
}

/// The records from `offset` on are not delivered before `until`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Hold {
    pub offset: i64,
    pub until: Monotonic,
}

/// Decides when the batches of a partition are due. It is replaced when the delay changes.
///
/// A batch is due one delay after its timestamp or after its arrival, whichever is earlier. So a timestamp in the future holds
/// up its partition no longer than a correct one.
#[derive(Debug, Default)]
pub(super) struct Delay {
    /// Ends of the log in order, each with the time at which all records before it are due.
    arrivals: VecDeque<(i64, Monotonic)>,
    pub hold: Option<Hold>,
}

impl Delay {
    /// The last known end of the log, and when all records before it are due.
    pub fn latest(&self) -> Option<(i64, Monotonic)> {
        self.arrivals.back().copied()
    }

    pub fn record_log_end(&mut self, end: i64, now: Monotonic, delay: Duration) {
        match self.arrivals.back_mut() {
            Some((known, _)) if *known >= end => {}
            Some((known, due)) if *due >= now + delay => *known = end,
            _ => self.arrivals.push_back((end, now + delay + delay / STEPS)),
        }
        while self.arrivals.get(1).is_some_and(|(_, due)| *due <= now) {
            self.arrivals.pop_front();
        }
    }

    /// Returns whether the record at this offset must wait, and holds the partition there if so.
    pub fn holds(&mut self, offset: i64, time: Timestamp, now: Now, delay: Duration) -> bool {
        let arrival = self.arrivals.iter().find(|(end, _)| offset < *end);
        let mut left = arrival.map_or(delay, |(_, due)| due.0.saturating_sub(now.monotonic.0));
        if let (Ok(time), Ok(wall)) = (u64::try_from(time.0), u64::try_from(now.wall.0)) {
            left = left.min((Duration::from_millis(time) + delay).saturating_sub(Duration::from_millis(wall)));
        }
        if !left.is_zero() && self.hold.is_none_or(|hold| offset < hold.offset) {
            self.hold = Some(Hold { offset, until: now.monotonic + left.max(HOLD_MIN.min(delay / STEPS)) });
        }
        !left.is_zero()
    }
}

/// What waits in one partition, or in several.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Waiting {
    /// Records in their back-off.
    pub retries: u64,
    /// The offsets from the first record on whose delay is not over.
    pub delayed: u64,
    /// When the first wait ends, and the last one at the latest, in milliseconds since 1970. 0 if nothing waits.
    pub next_ms: u64,
    pub last_ms: u64,
    /// Partitions whose first unfinished record waits.
    pub at_start: u64,
    /// Partitions that deliver no new records, because too many wait for a retry.
    pub full: u64,
}

impl Waiting {
    /// The values with their names between nodes.
    pub fn named(&mut self) -> [(&'static str, &mut u64); 6] {
        [
            ("waiting_retries", &mut self.retries),
            ("waiting_delayed", &mut self.delayed),
            ("waiting_next_ms", &mut self.next_ms),
            ("waiting_last_ms", &mut self.last_ms),
            ("waiting_at_start", &mut self.at_start),
            ("waiting_full", &mut self.full),
        ]
    }

    pub fn include(&mut self, other: Waiting) {
        self.retries += other.retries;
        self.delayed += other.delayed;
        self.next_ms = [self.next_ms, other.next_ms].into_iter().filter(|ms| *ms > 0).min().unwrap_or(0);
        self.last_ms = self.last_ms.max(other.last_ms);
        self.at_start += other.at_start;
        self.full += other.full;
    }
}

/// A share partition in which records wait.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WaitingPartition {
    pub group: String,
    pub topic: String,
    pub partition: i32,
    pub waiting: Waiting,
}
