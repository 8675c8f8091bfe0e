//! The decisions of release 0.4.0. The enumeration must find the loss of each one.

use super::Violation::{Destroyed, KeyReturned, LostMore};
use super::world::World;
use super::{Decisions, PRESENT, enumerate};
use crate::copies::choice::{Facts, Step, Tried, next_step};
use crate::copies::redundancy::Redundant;
use crate::copies::{Copy, Kind};

fn stale_copy(facts: &Facts) -> Option<&Copy> {
    facts.copies.iter().find(|copy| copy.kind == Kind::StaleCopy)
}

fn unread(facts: &Facts, copy: &Copy) -> Redundant {
    Redundant::by_comparison(copy, facts.replica.leader_epoch)
}

/// A former log is deleted once its replica is in sync, unless that is an only copy or has had an unclean election.
fn deletes_former_logs(world: &World, facts: &Facts, tried: &Tried) -> Step {
    match (next_step(facts, tried), stale_copy(facts)) {
        (Step::Verify(_), Some(copy)) if !copy.is_listed && facts.lost.is_none() => {
            let may_be_last = facts.replica.is_only_copy || world.unclean_epoch.is_some();
            if may_be_last { Step::SetAside(copy.location.clone()) } else { Step::Delete(unread(facts, copy)) }
        }
        (step, _) => step,
    }
}

/// A refill begins with any log that is left.
fn refills_stale_copies(_: &World, facts: &Facts, tried: &Tried) -> Step {
    match (next_step(facts, tried), stale_copy(facts)) {
        (Step::Verify(_) | Step::Refill(_), Some(copy)) if facts.lost.is_some() => {
            Step::Refill(Vec::from_iter(copy.location.disk()))
        }
        (step, _) => step,
    }
}

/// Only serving logs take part in an election.
fn elects_serving_logs(_: &World, facts: &Facts, tried: &Tried) -> Step {
    let mut facts = Facts { order: None, ..facts.clone() };
    // So it offers no stale copy.
    facts.replica.is_among_all = true;
    match next_step(&facts, tried) {
        Step::Promote { .. } if facts.replica.is_counted_on => Step::Leave(facts.replica.leader_epoch),
        step => step,
    }
}

/// The other log of a move is deleted unless damage is known.
fn deletes_logs_of_moves(_: &World, facts: &Facts, tried: &Tried) -> Step {
    let has_ended = facts.moving.as_ref().is_some_and(|it| it.to.is_none());
    match (next_step(facts, tried), stale_copy(facts)) {
        (Step::Verify(_), Some(copy)) if has_ended => Step::Delete(unread(facts, copy)),
        (step, _) => step,
    }
}

/// The copy of a move is truncated where it differs, unless damage is known. The comparison finds damage.
fn truncates_copies(world: &World, facts: &Facts, tried: &Tried) -> Step {
    let differs = facts.moving.as_ref().is_some_and(|it| it.differs_from.is_some());
    match (next_step(facts, tried), stale_copy(facts)) {
        (Step::Verify(_), Some(copy)) if differs && world.has_lost_end_unnoticed => Step::Truncate(unread(facts, copy)),
        (step, _) => step,
    }
}

#[test]
fn each_decision_of_release_0_4_has_a_loss() {
    let with = |step| Decisions { step, ..PRESENT };
    for (decide, wanted) in [
        (with(deletes_former_logs), Destroyed),
        (with(refills_stale_copies), KeyReturned),
        (with(elects_serving_logs), LostMore),
        (with(deletes_logs_of_moves), Destroyed),
        (with(truncates_copies), Destroyed),
        (Decisions { promotes_found_log: false, ..PRESENT }, KeyReturned),
    ] {
        let found = enumerate(4, decide).expect_err("it has a loss");
        println!("{found}");
        assert!(found.starts_with(&format!("{wanted:?}")), "{found}");
    }
}
