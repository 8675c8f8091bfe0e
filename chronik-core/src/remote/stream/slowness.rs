//! Finds a store that answers within the time limit, but holds producers back.
//!
//! A producer sends only a few batches during one write and one read. So its records wait longer and longer, although its
//! followers never seem late.

use std::time::Duration;

/// With this time for a write and for a read, an acknowledgement still takes less than a second.
const USUAL_MAX: Duration = Duration::from_millis(400);
/// A request may also take the time for its bytes at this rate.
const BYTES_PER_MS: u64 = 32 << 10;
/// The store is slow when requests have taken this much longer, in sum. It is more than a single request can add.
const EXCESS_MAX: Duration = Duration::from_secs(3);

/// The times of one kind of requests.
pub struct Slowness {
    usual_max: Duration,
    /// Fast requests lower it. A pause does not, so the first slow request after a pause begins the next one.
    excess: Duration,
}

impl Slowness {
    /// An operator who has set a longer interval accepts requests of that length, too.
    pub fn new(interval: Duration) -> Self {
        Self { usual_max: USUAL_MAX.max(interval), excess: Duration::ZERO }
    }

    /// Records a request that has succeeded. Returns the reason if the link must be used.
    pub fn record(&mut self, verb: &str, bytes: u64, took: Duration) -> Option<String> {
        let allowed = self.usual_max + Duration::from_millis(bytes / BYTES_PER_MS);
        self.excess = (self.excess + took).saturating_sub(allowed).min(EXCESS_MAX);
        (self.excess == EXCESS_MAX).then(|| {
            format!(
                "the store is slow, and would hold producers back: the last {verb} has taken {} ms, and should take at most {} ms",
                took.as_millis(),
                allowed.as_millis()
            )
        })
    }
}
