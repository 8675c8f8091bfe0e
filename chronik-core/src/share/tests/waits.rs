//! Back-off, delay and pause.

use super::*;
use crate::time::{Now, Timestamp};

const BACKOFF: Waits = Waits { backoff: Duration::from_secs(10), backoff_max: Duration::from_secs(60), ..Waits::NONE };
const DELAY: Waits = Waits { delay: Duration::from_secs(160), ..Waits::NONE };
const BACKING_OFF: Limits = Limits { waits: BACKOFF, ..LIMITS };

fn with(waits: Waits) -> SharePartition {
    SharePartition::load(&ShareState::starting_at(0), at(0), waits)
}

fn now(seconds: u64) -> Now {
    Now { monotonic: at(seconds), wall: Timestamp(1_000 * seconds as i64) }
}

fn fail(records: &mut SharePartition, offsets: Range<i64>, time: Monotonic) {
    records.acknowledge("a", &[(offsets, Verdict::Release)], time, &BACKING_OFF).unwrap();
}

#[test]
fn waits_double_with_jitter_up_to_their_limit() {
    let (mut records, mut time) = (with(BACKOFF), at(0));
    for (deliveries, (least, most)) in (1..).zip([(10, 12), (20, 24), (40, 48), (60, 72)]) {
        assert_eq!(take(&mut records, "a", 1), [(0, 1, deliveries)]);
        fail(&mut records, 0..1, time);
        let due = records.wake_at().unwrap();
        assert!((time + at(least).0..=time + at(most).0).contains(&due), "{time:?} {due:?}");
        records.advance(Monotonic(due.0 - Duration::from_nanos(1)), BACKOFF);
        assert_eq!(records.next(1, 1, &LIMITS), None);
        records.advance(due, BACKOFF);
        time = due;
    }
    take(&mut records, "a", 1);
    fail(&mut records, 0..1, time);
    assert_eq!((records.wake_at(), records.dead_letters().count()), (None, 1), "a letter does not wait");
    let wait = |second| BACKOFF.retry_at(0, 1, at(second)).0 - at(second).0;
    assert!((1..10).any(|second| wait(second) != wait(0)));
    assert!((at(60)..=at(72)).contains(&BACKOFF.retry_at(0, i16::MAX, at(0))));
}

#[test]
fn records_that_fail_together_return_at_different_times() {
    let (mut released, mut expired) = (with(BACKOFF), with(BACKOFF));
    take(&mut released, "a", 96);
    fail(&mut released, 0..96, at(0));
    take(&mut expired, "a", 96);
    expired.expire(at(30), &BACKING_OFF);
    let state = ShareState { start: 0, batches: vec![batch(0, 95, Delivery::Available, 4)] };
    let at_maximum = SharePartition::load(&state, at(0), BACKOFF);
    for (mut records, least, most) in [(released, 10, 12), (expired, 40, 42), (at_maximum, 60, 72)] {
        assert_eq!(records.state().batches.len(), 1);
        let mut left = Vec::new();
        while let Some(due) = records.wake_at() {
            assert!((at(least)..=at(most)).contains(&due), "{due:?}");
            left.push(records.waiting(96, now(0), &LIMITS).unwrap().retries);
            records.advance(due, BACKOFF);
        }
        assert_eq!(left, [96, 84, 72, 60, 48, 36, 24, 12]);
    }
}

#[test]
fn expired_records_wait_and_those_of_a_closed_session_do_not() {
    let mut records = with(BACKOFF);
    take(&mut records, "a", 2);
    take(&mut records, "b", 2);
    records.release_member("b", &BACKING_OFF);
    records.expire(at(30), &BACKING_OFF);
    assert_eq!(take(&mut records, "b", 3), [(2, 4, 2), (4, 5, 1)]);
    records.skip(0..1);
    assert_eq!(records.start(), 1, "retention ends a wait");
    records.advance(at(31), Waits::NONE);
    assert_eq!(take(&mut records, "b", 1), [(1, 2, 2)], "and so does the removal of the back-off");
}

#[test]
fn deleted_records_are_counted_once_and_locked_ones_only_after_their_release() {
    let mut records = with(BACKOFF);
    take(&mut records, "a", 10);
    fail(&mut records, 0..5, at(0));
    say(&mut records, "a", 5..7, Verdict::Accept).unwrap();
    assert_eq!(records.skip_deleted(2), 2);
    assert_eq!(records.skip_deleted(30), 3);
    assert_eq!(records.skip_deleted(30), 0);
    assert_eq!(records.start(), 7);
    fail(&mut records, 7..10, at(0));
    assert_eq!(records.skip_deleted(30), 3);
    let counts = records.take_counts();
    assert_eq!((records.start(), counts.deleted_retries, counts.deleted_unread), (30, 8, 20));
}

#[test]
fn a_new_leader_begins_the_wait_again() {
    let state = ShareState { start: 0, batches: vec![batch(1, 1, Delivery::Available, 2)] };
    let mut records = SharePartition::load(&state, at(100), BACKOFF);
    assert_eq!((records.state(), take(&mut records, "a", 2)), (state, vec![(0, 1, 1), (2, 3, 1)]));
    assert!((at(120)..=at(124)).contains(&records.wake_at().unwrap()));
}

#[test]
fn the_state_stays_small_while_100_000_records_pass_a_waiting_one() {
    let (mut records, mut stored) = (with(BACKOFF), ShareState::starting_at(0));
    take(&mut records, "a", 1);
    fail(&mut records, 0..1, at(0));
    while let Some((_, read)) = records.next(100_001, 50, &LIMITS) {
        // Like the marker of a transaction.
        records.skip(read.start..read.start + 1);
        records.acquire(&"a".into(), read.clone(), 50, at(0), &LIMITS);
        say(&mut records, "a", read.start + 1..read.end, Verdict::Accept).unwrap();
        stored = stored.merged(&records.state());
    }
    assert_eq!((stored.start, stored.complete(), stored.batches.len(), records.weight()), (0, 100_000, 2, 2));
    assert!(format!("{records:?}").len() < 2_000, "the lots are forgotten, too");
    records.advance(at(12), BACKOFF);
    assert_eq!(records.next(200_000, 50, &LIMITS), Some((1, 0..1)), "the finished records are not read");
}

#[test]
fn a_partition_pauses_at_its_limit_of_unfinished_records() {
    let mut records = with(BACKOFF);
    take(&mut records, "a", 500);
    say(&mut records, "a", 60..100, Verdict::Accept).unwrap();
    fail(&mut records, 0..60, at(0));
    let shown = |it: &SharePartition| it.waiting(1_000, now(0), &LIMITS).map(|it| (it.retries, it.at_start, it.full));
    assert_eq!((shown(&records), take(&mut records, "a", 500)), (Some((60, 1, 0)), vec![(100, 140, 1)]));
    fail(&mut records, 100..140, at(0));
    assert_eq!((shown(&records), take(&mut records, "a", 500)), (Some((100, 1, 1)), vec![]));
}

#[test]
fn the_largest_state_can_be_stored() {
    let mut records = with(BACKOFF);
    records.skip_gaps(&Vec::from_iter((0..10 * WINDOW_MAX).map(|at| 2 * at..2 * at + 1)));
    let acquired = records.acquire(&"a".into(), 0..20 * WINDOW_MAX, i64::MAX, at(0), &LIMITS);
    assert_eq!((acquired.len() as i64, records.acquired() as i64), (WINDOW_MAX, WINDOW_MAX));
    records.expire(at(30), &BACKING_OFF);
    let mut sim = States::of(Coordinator::new(SNAPSHOTS));
    execute(&mut sim, 0, Command::Initialize { state_epoch: 1, start: 0 }).unwrap();
    execute(&mut sim, 0, Command::Write { state_epoch: 1, leader_epoch: 0, state: records.state() }).unwrap();
}

#[test]
fn a_batch_is_due_one_delay_after_its_time() {
    let (mut records, batches) = (with(DELAY), [(0..5, now(840).wall), (5..9, now(900).wall)]);
    records.record_log_end(1_000_000, at(1_000));
    assert_eq!(records.first_delayed(&batches, now(1_000)), Some(5));
    assert_eq!(take(&mut records, "a", 50), [(0, 5, 1)]);
    let waiting = records.waiting(1_000_000, now(1_000), &LIMITS).unwrap();
    assert_eq!((waiting.delayed, waiting.next_ms, waiting.last_ms), (999_995, 1_060_000, 1_170_000));
    records.advance(at(1_060), DELAY);
    assert_eq!((records.first_delayed(&batches, now(1_060)), take(&mut records, "a", 4)), (None, vec![(5, 9, 1)]));
}

#[test]
fn batches_from_the_future_and_without_a_time_count_from_their_arrival() {
    let mut records = with(DELAY);
    let batches = [(0..1, Timestamp(i64::MAX)), (1..2, Timestamp::NONE), (2..3, Timestamp(i64::MAX))];
    records.record_log_end(2, at(1_000));
    records.record_log_end(3, at(1_100));
    let first = [1_159, 1_170, 1_270].map(|second| records.first_delayed(&batches, now(second)));
    assert_eq!(first, [Some(0), Some(2), None]);
}

#[test]
fn a_pause_uses_up_no_deliveries() {
    let mut records = new();
    take(&mut records, "a", 1);
    records.advance(at(0), Waits { is_paused: true, ..Waits::NONE });
    say(&mut records, "a", 0..1, Verdict::Release).unwrap();
    assert_eq!(records.next(9, 9, &LIMITS), None);
    assert!(records.acquire(&"a".into(), 0..9, 9, at(0), &LIMITS).is_empty());
    records.advance(at(0), Waits::NONE);
    assert_eq!(take(&mut records, "a", 2), [(0, 1, 2), (1, 2, 1)]);
}
