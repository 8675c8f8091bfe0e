//! The loop of all commands that wait for the cluster.

use chronik_admin::failure::Failure;
use std::time::{Duration, Instant};

const PRINT_EVERY: Duration = Duration::from_secs(2);
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// The times of one wait.
pub struct Waiting {
    began: Instant,
    advanced_at: Instant,
    printed_at: Instant,
}

impl Waiting {
    pub fn elapsed(&self) -> Duration {
        self.began.elapsed()
    }

    /// Records that the cluster has made progress.
    pub fn advance(&mut self) {
        self.advanced_at = Instant::now();
    }

    /// The time since the last progress.
    pub fn stalled(&self) -> Duration {
        self.advanced_at.elapsed()
    }

    /// Whether a line of progress is due. If so, the caller prints it.
    pub fn is_time_to_print(&mut self) -> bool {
        (self.printed_at.elapsed() >= PRINT_EVERY).then(|| self.printed_at = Instant::now()).is_some()
    }
}

/// Calls `look` until it returns a value or fails, with pauses of at least `every`.
pub fn follow<T>(
    every: Duration,
    mut look: impl FnMut(&mut Waiting) -> Result<Option<T>, Failure>,
) -> Result<T, Failure> {
    let began = Instant::now();
    let mut waiting = Waiting { began, advanced_at: began, printed_at: began };
    loop {
        let looked_at = Instant::now();
        if let Some(value) = look(&mut waiting)? {
            return Ok(value);
        }
        // A look at a large cluster is work for its nodes.
        std::thread::sleep(every.max(4 * looked_at.elapsed()).min(PAUSE_MAX));
    }
}
