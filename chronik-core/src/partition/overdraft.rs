//! How many bytes a leader may send beyond a follower's credit, so that one partition can fill a long and fast path.
//!
//! The credit allows [`CREDIT_BYTES`] per round trip. With the overdraft, the window is **twice what the follower has written in
//! one round trip**, so it doubles until the path or the follower's disk is the limit. On short or slow paths that is less than the
//! credit, and the overdraft is zero.
//!
//! **Memory.** A window has at most [`WINDOW_BYTES_MAX`]. The overdrafts of all partitions on a link together are less than twice
//! what the link has carried in one round trip, however many they are. The leader decides this and not the follower, because
//! credit cannot be taken back: idle partitions would keep it, and could all use it at once.

use super::follower::CREDIT_BYTES;
use crate::time::Monotonic;
use std::time::Duration;

/// Maximum of the credit and the overdraft together: 1.6 GB/s at 40 ms.
const WINDOW_BYTES_MAX: u64 = 64 << 20;
/// Longer round trips are caused by queues, which a larger window would only lengthen.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(300);
/// The rate is measured over this many round trips, because credit returns in bursts.
const PERIOD_ROUND_TRIPS: u32 = 4;

#[derive(Clone, Copy, Debug)]
pub(super) struct Overdraft {
    /// Zero if it is unknown.
    round_trip: Duration,
    /// The beginning of the present period, and the follower's total credit then.
    since: Monotonic,
    credit_bytes: u64,
    bytes: u64,
}

impl Overdraft {
    pub fn new(now: Monotonic, credit_bytes: u64) -> Self {
        Self { round_trip: Duration::ZERO, since: now, credit_bytes, bytes: 0 }
    }

    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    pub fn set_round_trip(&mut self, round_trip: Duration) {
        self.round_trip = round_trip.min(ROUND_TRIP_MAX);
    }

    /// The follower has reported its total credit.
    pub fn credited(&mut self, now: Monotonic, credit_bytes: u64) {
        let passed = now.0.saturating_sub(self.since.0);
        if passed > self.round_trip * PERIOD_ROUND_TRIPS {
            let written = u128::from(credit_bytes.saturating_sub(self.credit_bytes));
            let window = (2 * written * self.round_trip.as_nanos() / passed.as_nanos()).min(WINDOW_BYTES_MAX.into());
            (self.since, self.credit_bytes, self.bytes) =
                (now, credit_bytes, (window as u64).saturating_sub(CREDIT_BYTES));
        }
    }

    /// Records were sent. An overdraft ends if no report has renewed it.
    pub fn sent(&mut self, now: Monotonic) {
        if now.0.saturating_sub(self.since.0) > self.round_trip * (2 * PERIOD_ROUND_TRIPS) {
            self.bytes = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{LeaderEpoch, Offset};
    use crate::partition::stream::{LogBounds, Source, Stream};
    use crate::replication::{Attach, Progress};
    use std::collections::VecDeque;

    const MB: u64 = 1_000_000;
    const MESSAGE_BYTES: u64 = 1 << 20;
    const SECONDS: u64 = 10;

    fn at(us: u64) -> Monotonic {
        Monotonic(Duration::from_micros(us))
    }

    /// Sends an endless log over a path with this rate and round trip. Returns the MB per second in the last half of the time, and
    /// the most bytes in transit.
    fn catch_up(mb_per_second: u64, round_trip_ms: u64, is_known: bool) -> (u64, u64) {
        let (epoch, zero) = (LeaderEpoch(1), Offset::ZERO);
        let source = Source { log_end: Offset(i64::MAX), bounds: LogBounds::default(), is_awaited: false };
        let attach = Attach {
            epoch,
            log_start: zero,
            log_end: zero,
            last_epoch: None,
            credit_bytes: CREDIT_BYTES,
            files_from: None,
        };
        let mut stream = Stream::new(at(0), &attach, source.log_end, zero);
        if is_known {
            stream.set_round_trip(Duration::from_millis(round_trip_ms));
        }
        let (mut now, mut free_at, mut sent, mut counted, mut most) = (0, 0, 0, 0, 0);
        let (mut answers, mut answered) = (VecDeque::new(), 0);
        while now < SECONDS * 1_000_000 {
            while let Some(due) = stream.due(at(now), source, None) {
                let bytes = due.bytes_max.min(MESSAGE_BYTES);
                stream.sent(at(now), due.from + 1, bytes, source);
                (sent, free_at) = (sent + bytes, free_at.max(now) + bytes / mb_per_second);
                answers.push_back((free_at + round_trip_ms * 1_000, bytes));
            }
            most = most.max(sent - answered);
            let (then, bytes) = answers.pop_front().expect("a stream with records has some in transit");
            (now, answered) = (then, answered + bytes);
            counted += if now > SECONDS * 500_000 { bytes } else { 0 };
            let credit_bytes = answered + CREDIT_BYTES;
            let progress = Progress { epoch, log_start: zero, written_end: zero, durable_end: zero, credit_bytes };
            assert!(stream.answered(&progress));
            stream.measure(at(now));
        }
        (counted / MB / (SECONDS / 2), most)
    }

    #[test]
    fn one_partition_fills_a_long_and_fast_path() {
        assert!((95..=105).contains(&catch_up(1_000, 40, false).0), "with the credit alone");
        for (rate, round_trip_ms) in [(125, 40), (1_000, 40), (125, 250)] {
            let (reached, in_transit) = catch_up(rate, round_trip_ms, true);
            assert!(reached >= rate * 95 / 100, "{reached} of {rate} MB/s at {round_trip_ms} ms");
            assert!(in_transit <= rate * round_trip_ms * 2_100, "{in_transit} bytes at {rate} MB/s");
        }
    }

    #[test]
    fn short_or_slow_paths_get_no_overdraft() {
        for (rate, round_trip_ms) in [(1_000, 1), (12, 40), (1, 300), (5, 3_000)] {
            assert_eq!(catch_up(rate, round_trip_ms, true).1, CREDIT_BYTES, "{rate} MB/s at {round_trip_ms} ms");
        }
    }

    #[test]
    fn the_window_has_a_limit() {
        assert_eq!(catch_up(10_000, 100, true).1, WINDOW_BYTES_MAX);
    }

    #[test]
    fn an_overdraft_ends_in_a_pause() {
        let mut overdraft = Overdraft::new(at(0), 0);
        overdraft.set_round_trip(Duration::from_millis(40));
        overdraft.credited(at(200_000), 5 * CREDIT_BYTES);
        overdraft.sent(at(400_000));
        assert_eq!(overdraft.bytes(), CREDIT_BYTES);
        overdraft.sent(at(600_000));
        assert_eq!(overdraft.bytes(), 0);
    }
}
