//! The real clocks. State machines get a [`Now`]; the host's tasks read the clocks of their [`crate::Runtime`].

use crate::platform::since_boot;
use chronik_core::time::{Monotonic, Now, Timestamp};
use std::time::Duration;
use tokio::time::Instant;

/// Reads the monotonic and the wall clock.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    start: Instant,
    /// The start on the system's monotonic clock, which tests cannot stop like tokio's, and as the time since the boot.
    system_start: std::time::Instant,
    start_since_boot: Duration,
}

impl Clock {
    /// Creates a clock whose monotonic time starts at zero.
    pub fn start() -> Self {
        Self { start: Instant::now(), system_start: std::time::Instant::now(), start_since_boot: since_boot() }
    }

    pub fn now(&self) -> Now {
        Now { monotonic: Monotonic(self.start.elapsed()), wall: self.wall() }
    }

    /// Milliseconds since 1970, or zero if the clock is set to an earlier time.
    pub fn wall(&self) -> Timestamp {
        chronik_wire::now()
    }

    /// For how long the machine has been suspended since the start.
    pub(super) fn slept(&self) -> Duration {
        since_boot().saturating_sub(self.start_since_boot).saturating_sub(self.system_start.elapsed())
    }

    /// Converts monotonic time to tokio's clock.
    pub fn instant(&self, at: Monotonic) -> Instant {
        self.start + at.0
    }
}
