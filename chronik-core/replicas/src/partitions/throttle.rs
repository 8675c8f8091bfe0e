//! The two rate limits that all replicas on this broker share: for sending to followers that catch up, and for
//! receiving as such a follower.
//!
//! The rates come from the metadata ([`Throttling::configure`]); [`chronik_core::throttle`] implements the buckets. The
//! locks here are held for a few arithmetic operations. They may be taken while a partition's driver is locked, but not
//! the other way round.

use chronik_core::metadata::dynamic_broker_config::DynamicBrokerConfig;
use chronik_core::throttle::{Bucket, Throttle, Throttles};
use chronik_core::time::Monotonic;
use chronik_runtime::lock;
use chronik_runtime::metrics::{Count, ThrottleSample};
use std::sync::{Arc, Mutex, MutexGuard};

/// The bucket of one side, with its counters.
#[derive(Debug, Default)]
pub struct Shared {
    bucket: Mutex<Bucket>,
    /// Bytes that were sent, or requested from leaders, while there was a limit.
    bytes: Count,
    /// How often a replica had to wait.
    waits: Count,
}

impl Shared {
    fn bucket(&self) -> MutexGuard<'_, Bucket> {
        // The bucket cannot panic while it is being changed.
        lock(&self.bucket)
    }

    fn sample(&self, side: &'static str) -> ThrottleSample {
        let rate = self.bucket().rate();
        ThrottleSample { side, rate, bytes: self.bytes.get(), waits: self.waits.get() }
    }
}

impl Throttle for Shared {
    fn ask(&self, now: Monotonic, wanted: u64) -> Result<u64, Monotonic> {
        let granted = self.bucket().ask(now, wanted);
        if granted.is_err() {
            self.waits.one();
        }
        granted
    }

    fn settle(&self, given: u64, used: u64) {
        let mut bucket = self.bucket();
        bucket.settle(given, used);
        if bucket.rate().is_some() {
            self.bytes.add(used);
        }
    }
}

/// The rate limits for both sides.
#[derive(Clone, Debug, Default)]
pub struct Throttling {
    leader: Arc<Shared>,
    follower: Arc<Shared>,
}

impl Throttling {
    /// The limits in the form that drivers use.
    pub fn throttles(&self) -> Throttles {
        Throttles { leader: self.leader.clone(), follower: self.follower.clone() }
    }

    /// Sets the rates.
    pub fn configure(&self, now: Monotonic, config: DynamicBrokerConfig) {
        self.leader.bucket().set_rate(now, config.leader_throttled_rate);
        self.follower.bucket().set_rate(now, config.follower_throttled_rate);
    }

    pub fn samples(&self) -> [ThrottleSample; 2] {
        [self.leader.sample("leader"), self.follower.sample("follower")]
    }
}
