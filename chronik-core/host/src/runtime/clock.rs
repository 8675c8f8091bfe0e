//! The real clocks. State machines get a [`Now`]; the host's tasks read the clocks of their [`crate::runtime::Runtime`].

use chronik_core::time::{Monotonic, Now, Timestamp};
use tokio::time::Instant;

/// Reads the monotonic and the wall clock.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    start: Instant,
}

impl Clock {
    /// Creates a clock whose monotonic time starts at zero.
    pub fn start() -> Self {
        Self { start: Instant::now() }
    }

    pub fn now(&self) -> Now {
        Now { monotonic: Monotonic(self.start.elapsed()), wall: self.wall() }
    }

    /// Milliseconds since 1970, or zero if the clock is set to an earlier time.
    pub fn wall(&self) -> Timestamp {
        chronik_client::now()
    }

    /// Converts monotonic time to tokio's clock.
    pub fn instant(&self, at: Monotonic) -> Instant {
        self.start + at.0
    }
}
