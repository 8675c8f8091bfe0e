//! Rate limits for replication (KIP-73), as a token bucket of bytes.
//!
//! **Limited replicas.** Other modules decide which replicas are limited: only those that are outside the in-sync set
//! and that the topic's configuration names. Before a leader sends to such a replica, or the replica grants credit, it
//! requests bytes from the bucket. In-sync replicas are never limited.
//!
//! **Bounds.** The bytes granted in any interval are at most the rate times the interval plus a burst of one second. A
//! batch is sent in one piece and can be larger than its grant; later requests then wait for the difference. A refused
//! request is told when to try again. These times are staggered, so that many waiting replicas do not retry at once.
//! While requests are waiting, each grant is limited to a small portion.

use crate::time::Monotonic;
use std::sync::Arc;
use std::time::Duration;

/// Minimum available bytes for a grant, and the maximum grant while other requests are waiting. Large enough to justify
/// a message, small enough to share the rate. Lower for low rates ([`PORTION_TIME`]).
const PORTION_BYTES: u64 = 64 << 10;
/// A portion is at most what the rate provides in this time, so a waiting request is served within it, unless bytes are
/// owed.
const PORTION_TIME: Duration = Duration::from_millis(100);
/// Unused bytes accumulate for at most this long.
const BURST: Duration = Duration::from_secs(1);
/// Maximum wait before a retry, because the limit may have been lifted.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(1);

/// Bytes times 10⁹, so that rate times nanoseconds is exact.
type Fill = i128;
const BYTE: Fill = 1_000_000_000;

/// The token bucket of one direction on one broker.
#[derive(Clone, Debug, Default)]
pub struct Bucket {
    /// Bytes per second; `None`: no limit.
    rate: Option<u64>,
    /// Available bytes. Negative if more was used than granted.
    fill: Fill,
    filled_at: Monotonic,
    /// The latest retry time that was given to a waiting request.
    last_retry_at: Monotonic,
}

impl Bucket {
    /// Changes the limit. A new limit starts with a full bucket and without debt.
    pub fn set_rate(&mut self, now: Monotonic, rate: Option<u64>) {
        if rate != self.rate {
            let fill = filled(rate.unwrap_or(0), BURST);
            *self = Self { rate, fill, filled_at: now, last_retry_at: now };
        }
    }

    pub fn rate(&self) -> Option<u64> {
        self.rate
    }

    /// Returns how many of the `wanted` bytes may be used now, or when to try again.
    pub fn ask(&mut self, now: Monotonic, wanted: u64) -> Result<u64, Monotonic> {
        let Some(rate) = self.rate else { return Ok(wanted) };
        self.refill(now, rate);
        let portion = filled(rate, PORTION_TIME).clamp(BYTE, Fill::from(PORTION_BYTES) * BYTE);
        if self.fill >= portion {
            let most = if self.last_retry_at > now { portion } else { self.fill };
            let given = u64::try_from(most / BYTE).unwrap_or(u64::MAX).min(wanted);
            self.fill -= Fill::from(given) * BYTE;
            return Ok(given);
        }
        let latest = now + RETRY_DELAY_MAX;
        let retry_at = match Fill::from(rate) {
            0 => latest,
            rate => {
                let takes = |fill: Fill| {
                    let nanos = u64::try_from(fill.div_euclid(rate) + 1).unwrap_or(u64::MAX);
                    Duration::from_nanos(nanos)
                };
                (now + takes(portion - self.fill)).max(self.last_retry_at + takes(portion)).min(latest)
            }
        };
        self.last_retry_at = retry_at;
        Err(retry_at)
    }

    /// Corrects the bucket after a grant: unused bytes are returned, additional bytes are charged.
    pub fn settle(&mut self, given: u64, used: u64) {
        if self.rate.is_some() {
            self.fill += (Fill::from(given) - Fill::from(used)) * BYTE;
        }
    }

    fn refill(&mut self, now: Monotonic, rate: u64) {
        let passed = now.0.saturating_sub(self.filled_at.0);
        self.filled_at = self.filled_at.max(now);
        self.fill = (self.fill + filled(rate, passed)).min(filled(rate, BURST));
    }
}

fn filled(rate: u64, time: Duration) -> Fill {
    let nanos = Fill::try_from(time.as_nanos()).unwrap_or(Fill::MAX);
    Fill::from(rate).saturating_mul(nanos)
}

/// A token bucket that all replicas of a broker share. The implementation provides the locking.
pub trait Throttle: Send + Sync {
    /// As [`Bucket::ask`].
    fn ask(&self, now: Monotonic, wanted: u64) -> Result<u64, Monotonic>;

    /// As [`Bucket::settle`].
    fn settle(&self, given: u64, used: u64);
}

/// A throttle without a limit.
#[derive(Clone, Copy, Debug, Default)]
pub struct Unlimited;

impl Throttle for Unlimited {
    fn ask(&self, _: Monotonic, wanted: u64) -> Result<u64, Monotonic> {
        Ok(wanted)
    }

    fn settle(&self, _: u64, _: u64) {}
}

/// The two throttles of a broker.
#[derive(Clone)]
pub struct Throttles {
    /// Limits what the broker sends as a leader.
    pub leader: Arc<dyn Throttle>,
    /// Limits what the broker receives as a follower.
    pub follower: Arc<dyn Throttle>,
}

impl Throttles {
    pub fn unlimited() -> Self {
        Self { leader: Arc::new(Unlimited), follower: Arc::new(Unlimited) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rng::{Rng, Seed};

    fn at(ms: u64) -> Monotonic {
        Monotonic(Duration::from_millis(ms))
    }

    fn bucket(rate: u64) -> Bucket {
        let mut bucket = Bucket::default();
        bucket.set_rate(at(0), Some(rate));
        bucket
    }

    #[test]
    fn a_limit_grants_a_burst_and_then_the_rate() {
        let mut bucket = Bucket::default();
        assert_eq!(bucket.ask(at(0), u64::MAX), Ok(u64::MAX));
        bucket.set_rate(at(0), Some(1_000));
        assert_eq!(bucket.ask(at(0), 600), Ok(600));
        assert_eq!(bucket.ask(at(0), 600), Ok(400), "the burst is one second of the rate");
        let retry_at = bucket.ask(at(0), 600).expect_err("the bucket is empty");
        assert!((100..=101).contains(&retry_at.0.as_millis()), "a portion takes a tenth of a second: {retry_at:?}");
        assert_eq!(bucket.ask(retry_at, 600), Ok(100));
        assert_eq!(bucket.ask(at(60_000), u64::MAX), Ok(1_000), "an idle minute accumulates only one burst");
        bucket.set_rate(at(60_000), None);
        assert_eq!(bucket.ask(at(60_000), u64::MAX), Ok(u64::MAX));
    }

    #[test]
    fn excess_bytes_are_charged_and_unused_bytes_are_returned() {
        let mut bucket = bucket(1_000);
        assert_eq!(bucket.ask(at(0), 1_000), Ok(1_000));
        bucket.settle(1_000, 3_000);
        let retry_at = bucket.ask(at(0), 1).expect_err("two seconds are owed");
        assert_eq!(retry_at, at(0) + RETRY_DELAY_MAX, "retries earlier, because the limit may be lifted");
        assert!(bucket.ask(at(2_000), 1).is_err());
        assert_eq!(bucket.ask(at(3_500), 1_000), Ok(1_000), "the debt is paid");
        bucket.settle(1_000, 0);
        assert_eq!(bucket.ask(at(3_500), 1_000), Ok(1_000));
        bucket.settle(1_000, 1_000_000);
        bucket.set_rate(at(3_500), Some(2_000));
        assert_eq!(bucket.ask(at(3_500), 500), Ok(500), "a new limit starts without debt");
    }

    #[test]
    fn a_rate_of_zero_grants_nothing_until_it_changes() {
        let mut bucket = bucket(0);
        assert_eq!(bucket.ask(at(7), 1), Err(at(7) + RETRY_DELAY_MAX));
        assert_eq!(bucket.ask(at(1_000_000), 1), Err(at(1_000_000) + RETRY_DELAY_MAX));
        bucket.set_rate(at(1_000_001), None);
        assert_eq!(bucket.ask(at(1_000_001), 1), Ok(1));
    }

    #[test]
    fn waiting_requests_are_staggered_and_get_one_portion_each() {
        let mut bucket = bucket(1_000);
        bucket.ask(at(0), 1_000).expect("the bucket starts full");
        let retry_times: Vec<_> = (0..5).map(|_| bucket.ask(at(0), 1_000).expect_err("empty")).collect();
        assert!(retry_times.is_sorted_by(|a, b| b.0.saturating_sub(a.0) >= PORTION_TIME), "{retry_times:?}");
        for retry_at in &retry_times[..4] {
            assert_eq!(bucket.ask(*retry_at, 1_000), Ok(100), "other requests are waiting");
        }
    }

    /// For random request times and sizes, and usage above or below the grant: the total never exceeds the rate plus
    /// one burst plus one batch per request in progress, and callers that respect their retry times can use the full
    /// rate.
    #[test]
    fn the_rate_is_neither_exceeded_nor_wasted() {
        for seed in 0..200 {
            let _seed = Seed(seed);
            let mut rng = Rng(seed);
            let rate = [1, 90, 10_000, 3_000_000, 400_000_000][rng.below(5) as usize];
            let batch_max = 1 + rng.below(rate.min(1 << 20));
            let mut bucket = bucket(rate);
            let waiting = 1 + rng.below(20) as usize;
            let mut retry_times = vec![at(0); waiting];
            let (mut used, mut now) = (0u64, at(0));
            while now < at(10_000) {
                let who = (0..waiting).min_by_key(|who| retry_times[*who]).expect("not empty");
                now = now.max(retry_times[who]);
                match bucket.ask(now, 1 << 20) {
                    Ok(given) => {
                        // Uses whole batches, at least one.
                        let takes = batch_max * (given / batch_max).max(1);
                        bucket.settle(given, takes);
                        used += takes;
                        retry_times[who] = now + Duration::from_micros(rng.below(2_000));
                    }
                    Err(retry_at) => {
                        assert!(retry_at > now, "the retry time is in the future");
                        retry_times[who] = retry_at;
                    }
                }
                let allowed = u128::from(rate) * (now.0 + BURST).as_nanos() / 1_000_000_000;
                assert!(u128::from(used) <= allowed + u128::from(batch_max), "{used} of {allowed} at {now:?}");
            }
            assert!(used >= rate * 8, "only {used} of {} bytes were used", rate * 10);
        }
    }
}
