//! Pacing: a sync waits briefly for the runs that the previous sync has released.
//!
//! A producer with five requests in flight sends the next ones when it gets its answers. If a sync begins with the first
//! of them, the others need a second one, and the two groups alternate from then on. One sync for all five is faster if
//! they arrive within the time of a sync. So a round waits until as many runs are written as were in flight at the end of
//! the previous one, and at most as long as that round took.
//!
//! A single run in flight never waits. Callers that send without waiting for answers gain nothing, so each wait that
//! ends at its time limit suspends the pacing for more rounds. Correctness does not depend on pacing.

use std::time::Duration;

/// A timer is late by about 50 µs. After a shorter sync, a wait costs more than it saves.
const SYNC_TIME_MIN: Duration = Duration::from_micros(150);

/// Rounds without pacing after many useless waits. Such waits then delay fewer than 1 % of the rounds.
const SUSPENDED_ROUNDS_MAX: u32 = 256;

#[derive(Debug, Default)]
pub(super) struct Pacing {
    /// Runs written since the last round began.
    written: usize,
    /// Runs of that round.
    in_round: usize,
    /// Runs for which the next round waits.
    expected: usize,
    /// Identifies the timer of the current wait.
    wait: u64,
    suspended_rounds: u32,
    /// The length of the last suspension. Waits that succeed lower it.
    suspension: u32,
}

impl Pacing {
    pub(super) fn wrote(&mut self, runs: usize) {
        self.written = self.written.saturating_add(runs);
    }

    pub(super) fn delays_round(&self) -> bool {
        self.written < self.expected
    }

    pub(super) fn begin_round(&mut self) {
        if std::mem::take(&mut self.expected) > 0 {
            self.suspension /= 2;
        }
        self.in_round = std::mem::take(&mut self.written);
    }

    pub(super) fn extend_round(&mut self) {
        self.in_round = self.in_round.saturating_add(std::mem::take(&mut self.written));
    }

    /// Whether the last round had at most so many runs, and no more were written since.
    pub(super) fn is_synced_every(&self, runs: usize) -> bool {
        (1..=runs).contains(&self.in_round) && self.written <= runs
    }

    /// Returns the number of a wait that begins now. The caller passes it to [`Self::expire`] after `limit`.
    pub(super) fn end_round(&mut self, limit: Duration) -> Option<u64> {
        let in_flight = self.in_round.saturating_add(self.written);
        if self.in_round == 0 || in_flight < 2 || limit < SYNC_TIME_MIN {
            return None;
        }
        if self.suspended_rounds > 0 {
            self.suspended_rounds -= 1;
            return None;
        }
        self.expected = in_flight;
        self.wait += 1;
        Some(self.wait)
    }

    /// Ends a wait at its time limit. Returns whether it still delayed the round.
    pub(super) fn expire(&mut self, wait: u64) -> bool {
        let delays = wait == self.wait && self.delays_round();
        if delays {
            self.expected = 0;
            if self.written > 0 {
                self.suspension = (self.suspension * 4).clamp(1, SUSPENDED_ROUNDS_MAX);
                self.suspended_rounds = self.suspension;
            }
        }
        delays
    }
}
