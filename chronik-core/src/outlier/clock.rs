//! The time that a majority of the voters has reached, so that one wrong clock deletes nothing.
//!
//! A clock is described by its *offset*: its time minus this node's monotonic clock, in milliseconds. So a known time advances
//! with the monotonic clock, whatever happens to the wall clock. The delay of a report makes its offset smaller, which is safe.

use super::{SAMPLE_AGE_MAX, millis};
use crate::ids::NodeId;
use crate::time::{Monotonic, Now, Timestamp};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// Clocks agree if they differ by no more than this. It is far above the delay of a report.
const SKEW_MS_MAX: u64 = 30_000;
/// Further jumps of a single clock prolong the hold of the last one.
const JUMPS_MAX: usize = 64;

fn offset_of(now: Now) -> i64 {
    now.wall.0.saturating_sub(millis(now.monotonic.0))
}

/// The time to store with records and deadlines: that of the own clock, unless it disagrees with [`Reading::estimate`].
#[inline]
pub fn corrected(own: Now, estimate: i64) -> Timestamp {
    let agreed = estimate.saturating_add(millis(own.monotonic.0));
    if agreed.abs_diff(own.wall.0) > SKEW_MS_MAX { Timestamp(agreed) } else { own.wall }
}

/// How much further than configured a record's timestamp may be from the corrected time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Leeway {
    pub before_ms: i64,
    pub after_ms: i64,
}

impl Leeway {
    /// A clock that has just stepped may be the only one, or all may have stepped. Until it is known to be wrong, a timestamp
    /// may fit either time: a producer does not send a refused record again.
    pub fn between(own: Timestamp, corrected: Timestamp) -> Self {
        Self { before_ms: corrected.0.saturating_sub(own.0).max(0), after_ms: own.0.saturating_sub(corrected.0).max(0) }
    }
}

/// The time by which data expires, with the offset of [`Reading::reached`].
pub fn expiry_time(now: Now, reached: i64) -> Timestamp {
    Timestamp(reached.saturating_add(millis(now.monotonic.0)).max(0)).min(now.wall)
}

/// Files get their times from the `own` clock. If that is behind, they must not seem older than they are.
pub fn file_time(time: Timestamp, own: Timestamp, corrected: Timestamp) -> Timestamp {
    if time <= own && own < corrected {
        Timestamp(time.0.saturating_add(corrected.0.saturating_sub(own.0)))
    } else {
        time
    }
}

/// A time until which the `own` clock may have been behind. A file with an earlier time may have been written as late as that.
/// It lies in the future while the clock is behind, so that it is stored only twice a minute.
pub fn behind_until(known: Timestamp, own: Timestamp, corrected: Timestamp) -> Timestamp {
    let after = |ms| Timestamp(corrected.0.saturating_add(ms));
    if own < corrected && known < after(30_000) { after(60_000) } else { known }
}

/// What is wrong with the clocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trouble {
    /// This node's clock differs from those of a majority.
    Wrong { by: Duration, is_ahead: bool },
    /// No majority shows which clock is right.
    Disagreement { by: Duration },
    /// The only voter's clock has jumped forward. Expiry ignores that for the time that is `left`.
    Jump { by: Duration, left: Duration },
    /// The same between two of its processes: see [`super::downtime`].
    Downtime { by: Duration, left: Duration },
}

/// The result of a comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reading {
    /// The offset that a majority has reached.
    pub reached: i64,
    /// The most likely offset. It is never below `reached`, so a stored deadline does not pass early. `None`: the own clock.
    pub estimate: Option<i64>,
    pub trouble: Option<Trouble>,
}

impl Reading {
    /// Nothing is compared.
    pub const OWN: Self = Self { reached: i64::MAX, estimate: None, trouble: None };
    /// Nothing expires before the first comparison.
    pub const UNKNOWN: Self = Self { reached: i64::MIN, estimate: None, trouble: None };

    /// Whether it depends on a single clock.
    pub fn is_single(&self) -> bool {
        self.estimate.is_none() && *self != Self::UNKNOWN
    }
}

/// The clocks of the voters, as one node knows them.
#[derive(Debug)]
pub struct Clocks {
    own: NodeId,
    /// The last offset of each other node, and when it has arrived.
    reports: BTreeMap<NodeId, (Monotonic, i64)>,
    last: Reading,
    /// With one voter: its last offset, the offsets before its jumps with the ends of their holds, and the length of a hold.
    single: Option<i64>,
    jumps: VecDeque<(Monotonic, i64)>,
    hold: Duration,
    /// The last argument of [`Clocks::excuse_sleep`].
    slept: Duration,
}

impl Clocks {
    /// `hold`: how long expiry ignores a jump of the only voter's clock.
    pub fn new(own: NodeId, hold: Duration) -> Self {
        Self {
            own,
            reports: BTreeMap::new(),
            last: Reading::UNKNOWN,
            single: None,
            jumps: VecDeque::new(),
            hold,
            slept: Duration::ZERO,
        }
    }

    /// Call it before each comparison, with the total time for which this machine has been suspended. The monotonic clock stands
    /// still then, so all offsets grow by that time. That is no jump.
    pub fn excuse_sleep(&mut self, slept: Duration) {
        let by_ms = millis(slept) - millis(self.slept);
        self.slept = slept;
        for offset in self.single.iter_mut().chain(self.jumps.iter_mut().map(|(_, before)| before)) {
            *offset = offset.saturating_add(by_ms);
        }
    }

    /// Returns whether the own clock has stepped since the last comparison. The reports are then forgotten, since the other clocks
    /// may have stepped, too. The caller must ask again, and ignore the answers to earlier requests.
    pub fn notice_step(&mut self, now: Now) -> bool {
        let has_stepped =
            self.reports.get(&self.own).is_some_and(|(_, before)| skew(*before, offset_of(now)).is_some());
        if has_stepped {
            self.reports.clear();
        }
        has_stepped
    }

    pub fn reported(&mut self, node: NodeId, its: Now) {
        self.reports.insert(node, (its.monotonic, offset_of(its)));
    }

    /// `now` is the own clock without corrections. A single broker is its own voter.
    pub fn compare(&mut self, now: Now, voters: &[NodeId]) -> Reading {
        self.reported(self.own, now);
        self.reports.retain(|_, (at, _)| now.monotonic <= *at + SAMPLE_AGE_MAX);
        let mut offsets: Vec<i64> = voters.iter().filter_map(|node| Some(self.reports.get(node)?.1)).collect();
        offsets.sort_unstable();
        let (own, majority) = (offset_of(now), voters.len() / 2 + 1);
        if offsets.len() < majority {
            return Reading { trouble: None, ..self.last };
        }
        // A majority is at or after the first, and a majority is at or before the second.
        let (reached, latest) = (offsets[offsets.len() - majority], offsets[majority - 1]);
        self.last = if voters.len() == 1 {
            self.follow_single(now.monotonic, own, reached)
        } else {
            let wrong = skew(own, own.clamp(reached, latest)).map(|by| Trouble::Wrong { by, is_ahead: own > latest });
            let trouble = skew(reached, latest).map(|by| Trouble::Disagreement { by }).or(wrong);
            Reading { reached, estimate: Some(self.last.estimate.unwrap_or(latest).clamp(reached, latest)), trouble }
        };
        self.last
    }

    /// A jump may be a mistake or its correction. So new records get the new time, and expiry waits.
    fn follow_single(&mut self, now: Monotonic, own: i64, offset: i64) -> Reading {
        let has_jumped_from = |before: &i64| *before < offset && skew(*before, offset).is_some();
        if let Some(mut before) = self.single.replace(offset).filter(has_jumped_from) {
            if self.jumps.len() == JUMPS_MAX {
                before = self.jumps.pop_back().map_or(before, |(_, last)| last.min(before));
            }
            self.jumps.push_back((now + self.hold, before));
        }
        self.jumps.retain(|(until, before)| now < *until && has_jumped_from(before));
        let (until, reached) = self.jumps.iter().copied().min_by_key(|(_, before)| *before).unwrap_or((now, offset));
        let jump = skew(reached, offset).map(|by| Trouble::Jump { by, left: until.0.saturating_sub(now.0) });
        Reading { reached, estimate: None, trouble: jump.or(skew(own, offset).map(|by| Trouble::Disagreement { by })) }
    }
}

/// The difference of two offsets that disagree.
fn skew(one: i64, other: i64) -> Option<Duration> {
    Some(one.abs_diff(other)).filter(|ms| *ms > SKEW_MS_MAX).map(Duration::from_millis)
}

/// A duration in its largest unit, rounded.
pub fn roughly(span: Duration) -> String {
    let units = [(86_400, "days"), (3_600, "hours"), (60, "minutes")];
    let (seconds, unit) = units.into_iter().find(|(unit, _)| span.as_secs() >= 2 * unit).unwrap_or((1, "s"));
    format!("{} {unit}", span.as_secs().saturating_add(seconds / 2) / seconds)
}
