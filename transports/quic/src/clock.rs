//! The clock of quinn, which skips the pauses of this process.
//!
//! quinn ends a connection that is idle for some seconds. With the system's clock, a longer pause of this process would end all
//! connections, also if their peers were paused as well. An open connection reads the clock at least for each keep-alive packet,
//! so a much longer gap between two readings is a pause, or a time in which nothing depended on the clock.

use quinn::AsyncTimer;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

/// The longest gap between two readings that counts.
pub const GAP_MAX: Duration = Duration::from_secs(2);
/// A reading is recorded only this long after the last recorded one, so that most readings write nothing.
const RECORD_EVERY_MS: u64 = 100;

#[derive(Debug)]
pub struct Clock {
    start: Instant,
    /// The system's time since the start at the last recorded reading. It is stored after `skipped_ms`, and loaded
    /// before it.
    recorded_ms: AtomicU64,
    skipped_ms: AtomicU64,
    /// Lets only one thread skip a gap.
    recording: Mutex<()>,
}

impl Clock {
    pub fn new(start: Instant) -> Self {
        Self { start, recorded_ms: AtomicU64::new(0), skipped_ms: AtomicU64::new(0), recording: Mutex::new(()) }
    }

    /// `system` reads the system's clock. That happens last, so a pause within this call cannot turn the result back.
    pub fn now(&self, system: impl Fn() -> Instant) -> Instant {
        let recorded_ms = self.recorded_ms.load(Ordering::Acquire);
        let skipped = self.skipped();
        let now = system();
        if self.ms_at(now) < recorded_ms + RECORD_EVERY_MS {
            return now - skipped;
        }
        let _recording = self.recording.lock().unwrap_or_else(PoisonError::into_inner);
        let now = system();
        let gap_ms = self.ms_at(now).saturating_sub(self.recorded_ms.load(Ordering::Acquire));
        self.skipped_ms.fetch_add(gap_ms.saturating_sub(GAP_MAX.as_millis() as u64), Ordering::AcqRel);
        self.recorded_ms.store(self.ms_at(now), Ordering::Release);
        now - self.skipped()
    }

    /// Converts a time of this clock to that of the system.
    pub fn system_time(&self, at: Instant) -> Instant {
        at + self.skipped()
    }

    fn skipped(&self) -> Duration {
        Duration::from_millis(self.skipped_ms.load(Ordering::Acquire))
    }

    fn ms_at(&self, at: Instant) -> u64 {
        at.saturating_duration_since(self.start).as_millis() as u64
    }
}

/// A timer of the system, for the times of a [`Clock`]. After a pause it fires early, and quinn sets it again.
#[derive(Debug)]
pub struct Timer {
    pub clock: Arc<Clock>,
    pub system: Pin<Box<dyn AsyncTimer>>,
}

impl AsyncTimer for Timer {
    fn reset(mut self: Pin<&mut Self>, at: Instant) {
        let at = self.clock.system_time(at);
        self.system.as_mut().reset(at);
    }

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        self.system.as_mut().poll(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_is_skipped_once() {
        let start = Instant::now();
        let clock = Clock::new(start);
        let at = |ms| start + Duration::from_millis(ms);
        let read = |ms| (clock.now(|| at(ms)) - start).as_millis();
        assert_eq!([50, 1_000, 2_900].map(read), [50, 1_000, 2_900]);
        assert_eq!([62_900, 62_910, 64_000].map(read), [4_900, 4_910, 6_000]);
        assert_eq!(clock.system_time(at(7_000)), at(65_000));
    }
}
