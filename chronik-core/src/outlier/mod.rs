//! Outlier detection: judges a node by its progress, and by its agreement with its peers. A node that differs from them
//! reports a demotion reason ([`crate::metadata::demotion_reasons`]). If all nodes have the same fault, none does.
//!
//! - [`clock`]: the time that a majority of the voters has reached.
//! - [`downtime`]: the time of a single voter after a start.
//! - [`storage`]: whether the node's storage hangs, or takes seconds.
//! - [`slow_disk`]: whether its writes and syncs take much longer than those of its peers.
//! - [`release`]: when a leader must assume that it has been replaced.
//! - `confirmation`: when a leader may assume that it has not been replaced.
//! - `data_directory`: when a node reports its data directory, and when it stops.

pub mod clock;
pub mod confirmation;
pub mod data_directory;
pub mod downtime;
pub mod release;
pub mod slow_disk;
pub mod storage;
#[cfg(test)]
mod tests;

use crate::time::{Backoff, Monotonic, Timestamp};
use slow_disk::DiskReport;
use std::time::Duration;

/// A report counts for this time. Nodes ask for one every second.
pub const SAMPLE_AGE_MAX: Duration = Duration::from_secs(5);
/// How long a fault must be absent before its demotion reason ends. The pause grows each time that the fault returns.
const RECOVERY: Backoff = Backoff::new(Duration::from_secs(10), Duration::from_mins(10));
/// After this time without the fault, the pause is the first one again.
const FORGOTTEN_AFTER: Duration = Duration::from_hours(1);

/// What a node reports about itself to another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HealthSample {
    /// Its own clock, without corrections.
    pub wall: Timestamp,
    /// Its longest recent wait for storage. `None` unless it has just tested its disk.
    pub storage_wait: Option<Duration>,
    /// Waits for [`crate::metadata::features::RELEASE_0_6`].
    pub disks: Option<DiskReport>,
}

impl HealthSample {
    pub fn to_bytes(self) -> Vec<u8> {
        let wait_ms = self.storage_wait.map_or(-1, millis);
        let disks = self.disks.into_iter().flat_map(|it| [it.wait.as_micros() as u64, it.bytes_per_second]);
        let fields = [self.wall.0.to_be_bytes(), wait_ms.to_be_bytes()].into_iter().chain(disks.map(u64::to_be_bytes));
        fields.flatten().collect()
    }

    /// Later releases may add bytes.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let [wall, wait_ms, ref further @ ..] = *bytes.as_chunks().0 else { return None };
        let storage_wait = u64::try_from(i64::from_be_bytes(wait_ms)).ok().map(Duration::from_millis);
        let disks = further.first_chunk().map(|fields: &[_; 2]| {
            let [wait_us, bytes_per_second] = fields.map(u64::from_be_bytes);
            DiskReport { wait: Duration::from_micros(wait_us), bytes_per_second }
        });
        Some(Self { wall: Timestamp(i64::from_be_bytes(wall)), storage_wait, disks })
    }
}

fn millis(span: Duration) -> i64 {
    i64::try_from(span.as_millis()).unwrap_or(i64::MAX)
}

/// Turns the observations of a fault into a demotion reason, so that leaders do not move back and forth.
#[derive(Clone, Debug)]
pub struct Episode {
    /// How long the fault must last.
    patience: Duration,
    seen_since: Option<Monotonic>,
    last_seen: Monotonic,
    /// Set while there is a demotion reason: how long the fault must be absent.
    pause: Option<Duration>,
    pauses: Backoff,
}

impl Episode {
    pub fn new(patience: Duration) -> Self {
        Self { patience, seen_since: None, last_seen: Monotonic::default(), pause: None, pauses: RECOVERY }
    }

    pub fn is_on(&self) -> bool {
        self.pause.is_some()
    }

    /// Returns whether the demotion reason begins or ends now.
    pub fn observe(&mut self, now: Monotonic, is_faulty: bool) -> bool {
        if self.last_seen + FORGOTTEN_AFTER <= now {
            self.pauses.reset();
        }
        self.seen_since = self.seen_since.or(Some(now)).filter(|_| is_faulty);
        let Some(since) = self.seen_since else {
            return self.pause.take_if(|pause| self.last_seen + *pause <= now).is_some();
        };
        self.last_seen = now;
        let begins = !self.is_on() && since + self.patience <= now;
        if begins {
            self.pause = Some(self.pauses.pause());
        }
        begins
    }
}
