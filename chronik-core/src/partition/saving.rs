//! When a replica saves a checkpoint. A start after a crash reads the records that were appended since the last one.
//!
//! A checkpoint costs two syncs and a few small writes. So a busy log saves one after many bytes, and any other when it has become
//! quiet. Thousands of logs that are each a little busy have a total.

use crate::time::Monotonic;
use std::time::Duration;

pub const EVERY_BYTES: u64 = 32 << 20;
/// Above this total of a node, the logs with at least the average save checkpoints.
pub const NODE_BYTES_MAX: u64 = 4 << 30;
/// The shortest time between two checkpoints that are saved because of their bytes.
const INTERVAL_MIN: Duration = Duration::from_secs(10);
/// Leaves time for thousands of checkpoints within a minute.
const QUIET_AFTER: Duration = Duration::from_secs(40);
/// Opening a log reads about this much anyway. A quiet log with fewer new bytes saves at most one checkpoint in
/// [`FEW_BYTES_INTERVAL`].
const FEW_BYTES: u64 = 32 << 10;
const FEW_BYTES_INTERVAL: Duration = Duration::from_mins(10);

/// What the checkpoints of a node do not cover.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Total {
    bytes: u64,
    logs: u64,
}

impl Total {
    /// The bytes of one log have changed.
    pub fn replace(&mut self, before: u64, now: u64) {
        self.bytes = self.bytes + now - before;
        self.logs = self.logs + u64::from(now > 0) - u64::from(before > 0);
    }
}

/// What the checkpoint of one log does not cover.
#[derive(Clone, Copy, Debug, Default)]
pub struct Unsaved {
    bytes: u64,
    changed_at: Monotonic,
    saved_at: Option<Monotonic>,
}

impl Unsaved {
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    pub fn record(&mut self, bytes: u64, now: Monotonic) {
        if std::mem::replace(&mut self.bytes, bytes) != bytes {
            self.changed_at = now;
        }
    }

    pub fn saved(&mut self, now: Monotonic) {
        (self.bytes, self.saved_at) = (0, Some(now));
    }

    /// When a checkpoint is due if nothing more is appended.
    pub fn due_at(&self, node: Total) -> Option<Monotonic> {
        let after = |interval| self.saved_at.map_or(Monotonic::default(), |at| at + interval);
        let is_above_total = node.bytes > NODE_BYTES_MAX && self.bytes >= node.bytes / node.logs;
        match self.bytes {
            0 => None,
            bytes if bytes >= EVERY_BYTES || is_above_total => Some(after(INTERVAL_MIN)),
            1..FEW_BYTES => Some(after(FEW_BYTES_INTERVAL).max(self.changed_at + QUIET_AFTER)),
            _ => Some(self.changed_at + QUIET_AFTER),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Appends so many bytes to each log at this interval, for an hour. Returns the checkpoints, and the highest total.
    fn run(logs: usize, bytes: u64, every_s: u64) -> (u64, u64) {
        let (mut all, mut total, mut saved, mut most) = (vec![Unsaved::default(); logs], Total::default(), 0, 0);
        for second in 0..3_600 {
            let now = Monotonic(Duration::from_secs(second));
            for log in &mut all {
                let before = log.bytes();
                log.record(before + if second % every_s == 0 { bytes } else { 0 }, now);
                if log.due_at(total).is_some_and(|at| at <= now) {
                    log.saved(now);
                    saved += 1;
                }
                total.replace(before, log.bytes());
                most = most.max(total.bytes);
            }
        }
        (saved, most)
    }

    #[test]
    fn many_busy_logs_stay_near_the_total() {
        let (saved, most) = run(500, 100_000, 1);
        assert!(most < NODE_BYTES_MAX / 100 * 102, "{most} bytes");
        assert!(saved < 7 * 3_600, "{saved} checkpoints");
    }

    #[test]
    fn a_quiet_log_saves_once_and_a_trickle_rarely() {
        assert_eq!(run(1, 1 << 20, 3_600).0, 1);
        assert_eq!(run(1, 1 << 20, 60).0, 60);
        assert_eq!(run(1, 100, 60).0, 6);
    }
}
