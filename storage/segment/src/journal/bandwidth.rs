//! Decides whether medium rounds use the journal.
//!
//! The journal saves such a round its own sync, but the device writes its bytes twice. That pays only while the device has
//! bandwidth to spare. So medium rounds need credit, and a batch that was written fast renews it. On a slow or throttled device
//! the credit runs out, and only short trials use the journal. Correctness does not depend on this.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// The speed of a fast batch, with its sync. It is above the 125 MB/s of the smaller volumes in clouds.
const FAST_BYTES_PER_SECOND: f64 = 160e6;
/// The credit after a fast batch. It lasts for many batches, because busy processors make most of them seem slow.
const CREDIT_BYTES: u64 = 16 << 20;
/// The credit of a trial: a few full batches.
const TRIAL_BYTES: u64 = 4 << 20;
/// The refused bytes between two trials. Trials thus cost a slow device 3 % of its bandwidth.
const TRIAL_EVERY_BYTES: u64 = 32 * TRIAL_BYTES;

/// Only the job that coalesces writes takes the lock.
pub struct Bandwidth(Mutex<Credit>);

struct Credit {
    bytes: u64,
    refused_bytes: u64,
}

impl Bandwidth {
    pub fn new() -> Self {
        Self(Mutex::new(Credit { bytes: TRIAL_BYTES, refused_bytes: 0 }))
    }

    fn credit(&self) -> MutexGuard<'_, Credit> {
        // Any numbers are valid.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether a medium round of this size may use the journal.
    pub fn admits(&self, bytes: u64) -> bool {
        let mut credit = self.credit();
        if credit.bytes >= bytes {
            credit.bytes -= bytes;
            return true;
        }
        credit.refused_bytes += bytes;
        if credit.refused_bytes >= TRIAL_EVERY_BYTES {
            *credit = Credit { bytes: TRIAL_BYTES, refused_bytes: 0 };
        }
        false
    }

    /// Records the time of a batch's write and sync.
    pub fn record_write_time(&self, bytes: u64, took: Duration) {
        if bytes as f64 >= FAST_BYTES_PER_SECOND * took.as_secs_f64() {
            *self.credit() = Credit { bytes: CREDIT_BYTES, refused_bytes: 0 };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The share of the rounds that use the journal, in percent, if each batch has eight of them.
    fn admitted_percent(bandwidth: &Bandwidth, bytes_per_second: impl Fn(u32) -> f64) -> u64 {
        const ROUND_BYTES: u64 = 66_000;
        let mut admitted = 0;
        for batch in 0..10_000 {
            let rounds = (0..8).filter(|_| bandwidth.admits(ROUND_BYTES)).count() as u64;
            if rounds > 0 {
                let bytes = rounds * ROUND_BYTES;
                bandwidth.record_write_time(bytes, Duration::from_secs_f64(bytes as f64 / bytes_per_second(batch)));
            }
            admitted += rounds;
        }
        admitted / 800
    }

    #[test]
    fn medium_rounds_follow_the_speed_of_the_device() {
        let bandwidth = Bandwidth::new();
        assert_eq!(admitted_percent(&bandwidth, |_| 500e6), 100);
        assert_eq!(admitted_percent(&bandwidth, |batch| if batch % 20 == 0 { 200e6 } else { 50e6 }), 100);
        assert_eq!(admitted_percent(&bandwidth, |_| 125e6), 3);
        assert!(admitted_percent(&bandwidth, |_| 500e6) >= 97);
    }
}
