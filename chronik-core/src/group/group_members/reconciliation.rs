//! Moves a member from its current partitions to its target assignment.
//!
//! 1. Partitions that are not in the target must be revoked. The member keeps its epoch until a heartbeat lists its
//!    partitions without them.
//! 2. Then the member gets the target epoch, and those new partitions that no other member has.
//! 3. It gets the others when they are free, in the same epoch.

use super::records::{Assigned, Current, Partitions, Progress, partitions};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

/// What a member is to adopt.
pub struct Goal<'a, U> {
    /// The epoch of the target assignment.
    pub epoch: i32,
    pub target: &'a Partitions<U>,
    /// The units that the member is subscribed to now. The target may be older than its subscription.
    pub units: &'a BTreeSet<U>,
    /// The partitions that the member has listed, if it has.
    pub owned: Option<&'a Partitions<U>>,
}

impl<U: Ord> Goal<'_, U> {
    fn has(&self, unit: &U, partition: i32) -> bool {
        self.units.contains(unit) && contains(self.target, unit, partition)
    }

    /// Whether the member still has one of these partitions. If it has listed none, that is unknown.
    fn still_owns(&self, revoked: &Assigned<U>) -> bool {
        self.owned.is_none_or(|owned| partitions(revoked).any(|(unit, partition)| contains(owned, unit, partition)))
    }
}

fn contains<U: Ord>(all: &Partitions<U>, unit: &U, partition: i32) -> bool {
    all.get(unit).is_some_and(|partitions| partitions.contains(&partition))
}

/// The next state of a member. It must wait for the partitions that are taken.
pub fn next<U: Clone + Ord>(
    is_taken: impl Fn(&U, i32) -> bool,
    current: &Current<U>,
    goal: &Goal<'_, U>,
) -> Current<U> {
    if current.progress == Progress::Revoking && goal.still_owns(&current.revoking) {
        // New targets do not restart the revocation. Topics without a subscription are added to it.
        return revoke_unsubscribed(current, goal);
    }
    if current.progress == Progress::Stable && current.epoch == goal.epoch {
        return revoke_unsubscribed(current, goal);
    }
    let (mut assigned, revoking) = split(&current.assigned, |unit, partition| goal.has(unit, partition));
    if !revoking.is_empty() && goal.still_owns(&revoking) {
        let progress = Progress::Revoking;
        return Current { previous_epoch: current.epoch, progress, assigned, revoking, ..*current };
    }
    let mut waits = false;
    for (unit, wanted) in goal.target.iter().filter(|(unit, _)| goal.units.contains(unit)) {
        for partition in wanted {
            if is_taken(unit, *partition) {
                waits = true;
            } else {
                assigned.entry(unit.clone()).or_default().entry(*partition).or_insert(goal.epoch);
            }
        }
    }
    Current {
        epoch: goal.epoch,
        previous_epoch: current.epoch,
        progress: if waits { Progress::Waiting } else { Progress::Stable },
        assigned,
        revoking: BTreeMap::new(),
    }
}

/// Checks the result of [`next`] in debug builds. It visits only the partitions of this member, as that function does.
pub(super) fn assert_step<U: Debug + Ord>(
    is_taken: impl Fn(&U, i32) -> bool,
    current: &Current<U>,
    next: &Current<U>,
    target: &Partitions<U>,
) {
    if !cfg!(debug_assertions) {
        return;
    }
    let is_revoking = next.progress == Progress::Revoking;
    debug_assert!(!is_revoking || next.epoch == current.epoch, "a member gets epoch {} while it revokes", next.epoch);
    for (unit, partition) in partitions(&next.assigned) {
        if current.assigned.get(unit).is_none_or(|had| !had.contains_key(&partition)) {
            debug_assert!(!is_revoking, "a member gets partition {partition} of {unit:?} while it revokes");
            debug_assert!(contains(target, unit, partition), "partition {partition} of {unit:?} is not in the target");
            debug_assert!(!is_taken(unit, partition), "partition {partition} of {unit:?} belongs to another member");
        }
    }
}

/// Takes the partitions of topics away that the member is no longer subscribed to.
fn revoke_unsubscribed<U: Clone + Ord>(current: &Current<U>, goal: &Goal<'_, U>) -> Current<U> {
    let (assigned, dropped) = split(&current.assigned, |unit, _| goal.units.contains(unit));
    if dropped.is_empty() {
        return current.clone();
    }
    let mut revoking = current.revoking.clone();
    for (unit, partitions) in dropped {
        revoking.entry(unit).or_default().extend(partitions);
    }
    if goal.still_owns(&revoking) {
        let progress = Progress::Revoking;
        return Current { previous_epoch: current.epoch, progress, assigned, revoking, ..*current };
    }
    Current { previous_epoch: current.epoch, assigned, ..current.clone() }
}

fn split<U: Clone + Ord>(assigned: &Assigned<U>, is_kept: impl Fn(&U, i32) -> bool) -> (Assigned<U>, Assigned<U>) {
    let (mut kept, mut dropped) = (Assigned::new(), Assigned::new());
    for (unit, partitions) in assigned {
        for (partition, epoch) in partitions {
            let side = if is_kept(unit, *partition) { &mut kept } else { &mut dropped };
            side.entry(unit.clone()).or_default().insert(*partition, *epoch);
        }
    }
    (kept, dropped)
}
