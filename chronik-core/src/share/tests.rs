//! Share partitions and their coordinator.

mod waits;

use super::coordinator::{Command, Coordinator, FIRST_STATE_EPOCH, ShareKey, StateError, Stored};
use super::partition::{AckError, Cause, Limits, SharePartition, Verdict, WINDOW_MAX};
use super::state::{Delivery, NOT_STARTED, ShareState, StateBatch};
use super::waits::Waits;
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
    waits: Waits::NONE,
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

/// The deliveries of a log with 64 records, whose worker ends whenever it gets offset 20. Kafka 4.4 makes the same ones.
#[test]
fn suspect_records_come_in_portions_of_their_first_delivery() {
    let (mut records, mut deliveries, limits) = (new(), Vec::new(), Limits { deliveries_max: 10, ..LIMITS });
    while records.next(64, 500, &limits).is_some() {
        let acquired = records.acquire(&"a".into(), 0..64, i64::MAX, at(0), &limits);
        let all = acquired[0].offsets.start..acquired[acquired.len() - 1].offsets.end;
        let verdict = if all.contains(&20) { Verdict::Release } else { Verdict::Accept };
        records.acknowledge("a", &[(all.clone(), verdict)], at(0), &limits).unwrap();
        deliveries.push((all.start, all.end));
    }
    let (whole, portions) = deliveries.split_at(5);
    assert_eq!(whole, [(0, 64); 5]);
    let expected = [(0, 32), (0, 16), (16, 32), (16, 24), (16, 20), (20, 24), (20, 21), (21, 22), (22, 23), (23, 24)];
    assert_eq!(portions, [&expected[..], &[(24, 32), (32, 64)]].concat());
    assert_eq!(records.dead_letters().map(|it| (it.offsets, it.deliveries)).collect::<Vec<_>>(), [(20..21, 10)]);
}

#[test]
fn a_suspect_lot_is_delivered_without_other_records() {
    let mut records = new();
    assert_eq!([take(&mut records, "a", 10), take(&mut records, "b", 20)], [[(0, 10, 1)], [(10, 30, 1)]]);
    for _ in 0..2 {
        records.release_member("b", &LIMITS);
        take(&mut records, "b", 20);
    }
    say(&mut records, "b", 12..14, Verdict::Accept).unwrap();
    ["a", "b"].into_iter().for_each(|member| records.release_member(member, &LIMITS));
    assert_eq!(take(&mut records, "a", 500), [(0, 10, 2)]);
    assert_eq!(records.next(1_000, 500, &LIMITS), Some((10, 10..30)), "all batches of the lot are read");
    assert_eq!(take(&mut records, "a", 500), [(10, 12, 4), (14, 22, 4)]);
    assert_eq!(take(&mut records, "a", 500), [(22, 30, 4)]);
    assert_eq!(take(&mut records, "a", 5), [(30, 35, 1)]);
}

#[test]
fn the_cause_of_a_failure_is_kept_while_the_partition_is_loaded() {
    let (mut records, limits) = (new(), Limits { deliveries_max: 1, ..LIMITS });
    take(&mut records, "a", 2);
    records.acknowledge("a", &[(0..1, Verdict::Reject), (1..2, Verdict::Release)], at(0), &limits).unwrap();
    let causes = |records: &SharePartition| records.failures().map(|(_, cause)| cause).collect::<Vec<_>>();
    assert_eq!(causes(&records), [Some(Cause::Rejected), Some(Cause::Exhausted)]);
    assert_eq!(causes(&SharePartition::new(&records.state())), [None]);
}

#[test]
fn gaps_extend_a_window_only_up_to_its_limit() {
    let mut records = new();
    let gaps: Vec<_> = (0..10 * WINDOW_MAX).map(|at| 2 * at..2 * at + 1).collect();
    records.skip_gaps(&gaps);
    assert_eq!((records.start(), records.end()), (1, WINDOW_MAX + 1));
    let acquired = records.acquire(&"a".into(), 0..20 * WINDOW_MAX, i64::MAX, at(0), &LIMITS);
    assert!(acquired.iter().all(|it| it.offsets.start % 2 == 1 && it.offsets.end == it.offsets.start + 1));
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
    execute(&mut sim, 0, Command::Initialize { state_epoch: FIRST_STATE_EPOCH, start: 0 }).unwrap();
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
