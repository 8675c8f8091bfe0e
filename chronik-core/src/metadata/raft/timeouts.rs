//! Election time-outs, derived from a seed so that runs can be repeated.
//!
//! The `raft` crate draws a random time-out from a thread-local generator at every reset, but only reads it at each
//! tick. So before each tick it is replaced by a value derived from the seed, the node, the term and the number of
//! resets. Resets are not visible directly, but each of them changes the term, the role or the leader.

use super::members::RaftId;
use chronik_base::rng::mix;
use raft::StateRole;

/// Ticks between the campaigns of two voters after the leader's process has exited. An election takes less, and the first voter
/// waits half of it until the others have noticed the exit.
const TURN_TICKS: usize = 4;

#[derive(Debug)]
pub(super) struct Timeouts {
    seed: u64,
    id: RaftId,
    /// Minimum number of ticks. The maximum is less than twice as many.
    base: usize,
    last: (u64, u8, u64),
    resets: u64,
    /// The number of voters that campaign before this one, if the order is fixed.
    turn: Option<usize>,
}

impl Timeouts {
    pub(super) fn new(seed: u64, id: RaftId, base: usize) -> Self {
        Self { seed, id, base, last: (0, 0, 0), resets: 0, turn: None }
    }

    /// Checks whether there was a reset.
    pub(super) fn observe(&mut self, term: u64, role: StateRole, leader: u64) {
        let role = match role {
            StateRole::Follower => 0,
            StateRole::PreCandidate => 1,
            StateRole::Candidate => 2,
            StateRole::Leader => 3,
        };
        if self.last != (term, role, leader) {
            self.last = (term, role, leader);
            self.resets += 1;
            self.turn = None;
        }
    }

    /// Replaces the random part of the time-out until the next reset: this many voters campaign before this one.
    pub(super) fn take_turn(&mut self, voters_before: usize) {
        self.turn = Some(voters_before);
    }

    /// The time-out in ticks; stays the same until the next reset.
    pub(super) fn ticks(&self) -> usize {
        // A short time-out is too short for each voter to get its own delay.
        if let Some(wait) = self.turn.map(|turn| TURN_TICKS / 2 + turn * TURN_TICKS).filter(|wait| *wait < self.base) {
            return self.base + wait;
        }
        let mut mixed = self.seed;
        for part in [self.id.get(), self.last.0, self.resets] {
            mixed = mix(mixed ^ part);
        }
        self.base + (mixed % self.base as u64) as usize
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn voters_take_turns_until_the_next_reset() {
        let mut timeouts = Timeouts::new(1, RaftId::new(7).expect("not zero"), 20);
        let random = timeouts.ticks();
        let mut in_turn = |turn| {
            timeouts.take_turn(turn);
            timeouts.ticks()
        };
        assert_eq!([0, 1, 2, 5].map(&mut in_turn), [22, 26, 30, random]);
        timeouts.take_turn(0);
        timeouts.observe(1, StateRole::PreCandidate, 0);
        assert_eq!(timeouts.turn, None, "a failed election is repeated after a random time");
    }
}
