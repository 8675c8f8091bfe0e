//! The planned times of records at a fixed rate. Latencies count from these times.

use std::time::{Duration, Instant};

/// Records are numbered from zero. Those of the warm-up come first.
#[derive(Clone, Copy, Debug)]
pub struct Timetable {
    pub began: Instant,
    pub per_second: f64,
    /// The first record that is measured.
    pub first: u64,
    pub total: u64,
}

impl Timetable {
    /// At least one record is measured.
    pub fn new(began: Instant, per_second: f64, warm_up_seconds: f64, seconds: f64) -> Self {
        let number = |seconds: f64| (seconds * per_second).ceil() as u64;
        let first = number(warm_up_seconds);
        Self { began, per_second, first, total: first + number(seconds).max(1) }
    }

    pub fn due(&self, number: u64) -> Instant {
        self.began + Duration::from_secs_f64(number as f64 / self.per_second)
    }

    pub fn wait_for(&self, number: u64) {
        std::thread::sleep(self.due(number).saturating_duration_since(Instant::now()));
    }
}
