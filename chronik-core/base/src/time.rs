//! Time as a value that is passed in. State machines never read a clock.

use std::fmt;
use std::time::Duration;

/// Wall-clock time in milliseconds since 1970, used for record timestamps and retention. It may jump, so safety never
/// depends on it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Timestamp(pub i64);

impl Timestamp {
    /// Means "no timestamp" in a batch.
    pub const NONE: Timestamp = Timestamp(-1);
}

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Monotonic time since an arbitrary start. All users of a driver share the start. Used for time-outs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Monotonic(pub Duration);

impl std::ops::Add<Duration> for Monotonic {
    type Output = Monotonic;
    fn add(self, wait: Duration) -> Monotonic {
        Monotonic(self.0.saturating_add(wait))
    }
}

/// Both clocks, read together by a driver and passed to a state machine with an input.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Now {
    pub monotonic: Monotonic,
    pub wall: Timestamp,
}

/// Measures how long a process was not running.
///
/// When a process resumes after a pause, all peers seem to have been silent for the length of the pause, because their
/// messages are still in its socket buffers. Time-outs that the process keeps about its peers must not count that time.
#[derive(Clone, Copy, Debug, Default)]
pub struct PauseDetector {
    last: Option<Monotonic>,
}

impl PauseDetector {
    /// To be called at every regular check. Returns by how much the time since the last check exceeds `gap_max`, the
    /// longest gap between two checks of a running process.
    pub fn missed(&mut self, now: Monotonic, gap_max: Duration) -> Duration {
        let last = self.last.unwrap_or(now);
        self.last = Some(last.max(now));
        now.0.saturating_sub(last.0).saturating_sub(gap_max)
    }
}

/// The pauses between attempts. They start at `first` and double up to `max`.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    first: Duration,
    max: Duration,
    next: Duration,
}

impl Backoff {
    pub const fn new(first: Duration, max: Duration) -> Self {
        Self { first, max, next: first }
    }

    /// The pause after another failed attempt.
    pub fn pause(&mut self) -> Duration {
        let doubled = self.next.saturating_mul(2).min(self.max);
        std::mem::replace(&mut self.next, doubled)
    }

    /// Starts again at the first pause.
    pub fn reset(&mut self) {
        self.next = self.first;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_their_limit() {
        let mut backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(5));
        assert_eq!([(); 5].map(|()| backoff.pause().as_secs()), [1, 2, 4, 5, 5]);
        backoff.reset();
        assert_eq!(backoff.pause().as_secs(), 1);
    }
}
