//! Share partitions and their coordinator.

use super::coordinator::{Command, Coordinator, ShareKey, StateError, Stored};
use super::partition::{AckError, Limits, SharePartition, Verdict, WINDOW_MAX};
use super::state::{Delivery, NOT_STARTED, ShareState, StateBatch};
use crate::coordinator::simulation::Simulation;
use crate::coordinator::snapshot;
use crate::ids::LogId;
use crate::rng::{Rng, Seed};
use crate::time::Monotonic;
use std::ops::Range;
use std::time::Duration;

const LIMITS: Limits = Limits {
    lock: Duration::from_secs(30),
    deliveries_max: 5,
    window_max: 100,
    may_renew: true,
    has_dead_letters: true,
};

fn at(seconds: u64) -> Monotonic {
    Monotonic(Duration::from_secs(seconds))
}

fn new() -> SharePartition {
    SharePartition::new(&ShareState::starting_at(0))
}

/// Acquires the next records of a log with 1,000. Returns first offset, next offset and deliveries.
fn take(records: &mut SharePartition, member: &str, wanted: i64) -> Vec<(i64, i64, i16)> {
    let Some((_, read)) = records.next(1_000, wanted, &LIMITS) else { return Vec::new() };
    let acquired = records.acquire(&member.into(), read, wanted, at(0), &LIMITS);
    acquired.into_iter().map(|it| (it.offsets.start, it.offsets.end, it.deliveries)).collect()
}

fn say(records: &mut SharePartition, member: &str, offsets: Range<i64>, verdict: Verdict) -> Result<(), AckError> {
    records.acknowledge(member, &[(offsets, verdict)], at(20), &LIMITS)
}

fn batch(first: i64, last: i64, state: Delivery, deliveries: i16) -> StateBatch {
    StateBatch { first, last, state, deliveries }
}

#[test]
fn one_unfinished_record_holds_the_window() {
    let mut records = new();
    assert_eq!(take(&mut records, "a", 1), [(0, 1, 1)]);
    assert_eq!(take(&mut records, "b", 500), [(1, 100, 1)]);
    say(&mut records, "b", 1..100, Verdict::Accept).unwrap();
    assert_eq!((records.start(), take(&mut records, "b", 500)), (0, vec![]));
    assert_eq!(records.state().batches, [batch(1, 99, Delivery::Acknowledged, 1)], "locks are not stored");
    say(&mut records, "a", 0..1, Verdict::Accept).unwrap();
    assert_eq!(records.state(), ShareState::starting_at(100));
    let large_batch = records.acquire(&"a".into(), 100..1_000_000, i64::MAX, at(0), &LIMITS);
    assert_eq!(large_batch[0].offsets, 100..100 + WINDOW_MAX);
}

#[test]
fn wrong_acknowledgements_change_nothing() {
    let mut records = new();
    take(&mut records, "a", 10);
    take(&mut records, "b", 10);
    let both = [(0..10, Verdict::Accept), (10..11, Verdict::Accept)];
    assert_eq!(records.acknowledge("a", &both, at(0), &LIMITS), Err(AckError::NotAcquired(10)));
    assert_eq!(say(&mut records, "b", 15..25, Verdict::Accept), Err(AckError::NotDelivered(24)));
    let strict = Limits { may_renew: false, ..LIMITS };
    assert_eq!(records.acknowledge("a", &[(0..1, Verdict::Renew)], at(0), &strict), Err(AckError::MayNotRenew));
    assert_eq!((records.version(), records.acquired()), (0, 20));
}

#[test]
fn locks_expire_unless_they_are_renewed() {
    let mut records = new();
    take(&mut records, "a", 10);
    say(&mut records, "a", 5..6, Verdict::Renew).unwrap();
    assert_eq!((records.version(), records.deadline()), (0, Some(at(30))));
    records.expire(at(30), &LIMITS);
    assert_eq!(records.deadline(), Some(at(50)));
    assert_eq!(say(&mut records, "a", 0..1, Verdict::Accept), Err(AckError::NotAcquired(0)));
    assert_eq!(take(&mut records, "b", 12), [(0, 5, 2), (6, 10, 2), (10, 13, 1)]);
}

#[test]
fn a_record_that_ends_its_workers_does_not_take_its_neighbours_with_it() {
    let (mut records, mut portions) = (new(), Vec::new());
    records.skip(40..1_000);
    while let [(first, next, _), ..] = take(&mut records, "a", 40)[..] {
        if (first..next).contains(&0) {
            portions.push(next - first);
            records.release_member("a", &LIMITS);
        } else {
            say(&mut records, "a", first..next, Verdict::Accept).unwrap();
        }
    }
    assert_eq!(portions, [40, 40, 40, 20, 1]);
    assert_eq!(records.dead_letters().map(|it| (it.offsets, it.deliveries)).collect::<Vec<_>>(), [(0..1, 5)]);
    assert_eq!(records.start(), 0, "until its letter is written");
    assert_eq!(SharePartition::new(&records.state()).dead_letters().count(), 1, "also with another leader");
    records.archive(std::iter::once(0..1));
    assert_eq!(records.start(), 1_000);
}

#[test]
fn deleted_records_are_skipped_unless_a_member_has_them() {
    let mut records = new();
    take(&mut records, "a", 10);
    say(&mut records, "a", 0..5, Verdict::Release).unwrap();
    records.skip(0..50);
    assert_eq!((records.start(), take(&mut records, "b", 1)), (5, vec![(50, 51, 1)]));
    say(&mut records, "a", 5..10, Verdict::Accept).unwrap();
    assert_eq!(records.start(), 50);
}

/// Compares the spans with a state for each offset. All stored states, merged in any order, give the last one.
#[test]
fn spans_behave_like_single_records() {
    #[derive(Clone, Copy, Debug, PartialEq)]
    enum One {
        Free,
        Held(usize),
        Done,
    }
    let (members, limits) = (["a", "b", "c"], Limits { has_dead_letters: false, ..LIMITS });
    for seed in 1..=60 {
        let (_seed, mut rng) = (Seed(seed), Rng(seed));
        let (mut records, mut model, mut states) = (new(), [(One::Free, 0); 1_000], Vec::new());
        for _ in 0..300 {
            let member = rng.below(3) as usize;
            for (first, next, deliveries) in take(&mut records, members[member], rng.below(9) as i64) {
                for one in &mut model[first as usize..next as usize] {
                    assert_eq!(*one, (One::Free, deliveries - 1));
                    *one = (One::Held(member), deliveries);
                }
            }
            let first = records.start() as usize + rng.below(12) as usize;
            let (offsets, accepts) = (first..first + 1 + rng.below(3) as usize, rng.once_in(2));
            let verdict = if accepts { Verdict::Accept } else { Verdict::Release };
            let said = records.acknowledge(
                members[member],
                &[(offsets.start as i64..offsets.end as i64, verdict)],
                at(0),
                &limits,
            );
            assert_eq!(said.is_ok(), model[offsets.clone()].iter().all(|(one, _)| *one == One::Held(member)));
            for (one, deliveries) in model[offsets].iter_mut().filter(|_| said.is_ok()) {
                *one = if accepts || *deliveries == 5 { One::Done } else { One::Free };
            }
            assert_eq!(model.iter().position(|(one, _)| *one != One::Done), Some(records.start() as usize));
            states.push(records.state());
        }
        let mut merged = ShareState::starting_at(0);
        while !states.is_empty() {
            merged = merged.merged(&states.swap_remove(rng.below(states.len() as u64) as usize));
        }
        assert_eq!(merged, records.state().merged(&records.state()));
        assert_eq!(SharePartition::new(&merged).state(), merged);
    }
}

const SNAPSHOTS: snapshot::Settings = snapshot::Settings { log_bytes_min: 2_000, part_bytes: 200 };

type States = Simulation<Coordinator<u64>>;

fn key(partition: i32) -> ShareKey {
    ShareKey { group: "g".into(), log: LogId { partition, ..LogId::default() } }
}

fn execute(sim: &mut States, partition: i32, command: Command) -> Result<Option<Stored>, StateError> {
    sim.coordinator.execute(sim.now(), key(partition), command, 0);
    sim.commit_writes();
    sim.replies.remove(&0).unwrap()
}

fn write(state_epoch: i32, leader_epoch: i32, start: i64) -> Command {
    Command::Write { state_epoch, leader_epoch, state: ShareState::starting_at(start) }
}

#[test]
fn the_coordinator_is_selected_by_kafkas_key() {
    assert_eq!(key(7).coordinator_key(), "g:AAAAAAAAAAAAAAAAAAAAAA:7");
}

#[test]
fn former_leaders_and_late_requests_change_nothing() {
    let mut sim = States::of(Coordinator::new(SNAPSHOTS));
    let start = |sim: &States| sim.coordinator.committed_state(&key(0)).map(|stored| stored.start);
    assert_eq!(execute(&mut sim, 0, write(1, 0, 5)), Err(StateError::NotInitialized));
    execute(&mut sim, 0, Command::Initialize { state_epoch: 1, start: NOT_STARTED }).unwrap();
    execute(&mut sim, 0, write(1, 0, 5)).unwrap();
    execute(&mut sim, 0, Command::Initialize { state_epoch: 2, start: NOT_STARTED }).unwrap();
    execute(&mut sim, 0, write(1, 0, 3)).unwrap();
    assert_eq!(execute(&mut sim, 0, Command::Read { leader_epoch: 1 }).unwrap().map(|it| it.start), Some(5));
    assert_eq!(execute(&mut sim, 0, write(1, 0, 9)), Err(StateError::FencedLeaderEpoch));

    execute(&mut sim, 0, Command::Initialize { state_epoch: 3, start: 2 }).unwrap();
    assert_eq!(execute(&mut sim, 0, write(1, 1, 9)), Err(StateError::FencedStateEpoch));
    execute(&mut sim, 0, write(3, 1, 4)).unwrap();
    execute(&mut sim, 0, Command::Initialize { state_epoch: 3, start: 2 }).unwrap();
    assert_eq!(start(&sim), Some(4));

    sim.coordinator.execute(sim.now(), key(0), write(3, 1, 7), 1);
    assert_eq!((sim.collect(), start(&sim)), (0, Some(4)), "nothing shows it before its commit");
    sim.fail_writes();
    assert_eq!((sim.replies.remove(&1), start(&sim)), (Some(Err(StateError::NotAvailable)), Some(4)));
}

#[test]
fn the_log_is_trimmed_and_keeps_all_states() {
    let mut sim = States::of(Coordinator::new(SNAPSHOTS));
    for partition in 0..5 {
        execute(&mut sim, partition, Command::Initialize { state_epoch: 1, start: partition.into() }).unwrap();
    }
    execute(&mut sim, 4, Command::Delete).unwrap();
    for start in 0..200 {
        let state = ShareState { start, batches: vec![batch(start + 2, start + 3, Delivery::Archived, 2)] };
        execute(&mut sim, 0, Command::Write { state_epoch: 1, leader_epoch: 0, state }).unwrap();
        if !sim.trims.is_empty() {
            sim.finish_trim(true);
        }
    }
    assert!(sim.log.records.len() - sim.log.start < 50);
    let all = |sim: &States| (0..5).map(|at| sim.coordinator.committed_state(&key(at)).cloned()).collect::<Vec<_>>();
    let before = all(&sim);
    sim.crash(&mut Rng(1), Coordinator::new(SNAPSHOTS));
    assert_eq!((all(&sim), before.iter().flatten().count()), (before.clone(), 4));
}
