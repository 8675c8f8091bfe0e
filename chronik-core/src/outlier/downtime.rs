//! Lets a single voter survive a start with a wrong date.
//!
//! No other clock shows how long the broker has not run. So a long downtime counts as a jump of the clock: expiry continues from
//! the time that the last process has stored, until the broker has run for the length of a *hold*. Holds are stored, too. Further
//! starts therefore neither end nor prolong them.

use super::clock::{Reading, Trouble};
use super::millis;
use crate::time::{Monotonic, Now, Timestamp};
use std::time::Duration;

/// How often the time is stored. A stop stores nothing, so it is like a crash.
pub const STORE_EVERY: Duration = Duration::from_mins(5);
/// A shorter downtime is believed.
const BELIEVED_MS_MAX: i64 = 15 * 60_000;
/// A shorter downtime is too common to be a problem in the status.
const REPORTED_MIN: Duration = Duration::from_hours(24);
/// Further downtimes prolong the last hold.
const HOLDS_MAX: usize = 64;

/// What a process leaves to the next one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stored {
    /// The time by which data expires without the holds.
    pub time: Timestamp,
    /// The rest of each hold, and the time that it allows.
    pub holds: Vec<(Duration, Timestamp)>,
}

/// The end of each hold, and its offset (see [`super::clock`]).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Holds(Vec<(Monotonic, i64)>);

impl Holds {
    /// At a start. `hold`: how long expiry ignores a downtime.
    pub fn resume(stored: &Stored, now: Now, hold: Duration) -> Self {
        let mut holds: Vec<(Monotonic, i64)> = Vec::new();
        for &(left, time) in stored.holds.iter().chain(&[(hold, stored.time)]) {
            // The clock may have been corrected.
            if now.wall.0.saturating_sub(time.0) > BELIEVED_MS_MAX {
                let mut offset = time.0.saturating_sub(millis(now.monotonic.0));
                if holds.len() == HOLDS_MAX {
                    offset = holds.pop().map_or(offset, |(_, last)| last.min(offset));
                }
                holds.push((now.monotonic + left.min(hold), offset));
            }
        }
        Self(holds)
    }

    fn at(&self, now: Monotonic) -> impl Iterator<Item = (Duration, i64)> {
        self.0.iter().filter(move |(until, _)| now < *until).map(move |(until, offset)| (until.0 - now.0, *offset))
    }

    /// `time`: see [`Stored::time`].
    pub fn to_stored(&self, now: Monotonic, time: Timestamp) -> Stored {
        let holds = self.at(now).map(|(left, offset)| (left, Timestamp(offset.saturating_add(millis(now.0)))));
        Stored { time, holds: holds.collect() }
    }

    /// Holds a reading back, unless several voters agree on it.
    pub fn apply(&self, reading: Reading, now: Now) -> Reading {
        let earliest = self.at(now.monotonic).min_by_key(|(_, offset)| *offset);
        let Some((left, reached)) = earliest.filter(|(_, offset)| reading.is_single() && *offset < reading.reached)
        else {
            return reading;
        };
        let behind_ms = now.wall.0.saturating_sub(millis(now.monotonic.0)).saturating_sub(reached);
        let by = Duration::from_millis(behind_ms.max(0).unsigned_abs());
        let trouble = reading.trouble.or((by >= REPORTED_MIN).then_some(Trouble::Downtime { by, left }));
        Reading { reached, trouble, ..reading }
    }
}
