use super::clock::{Clocks, Leeway, Reading, Trouble, corrected, expiry_time};
use super::downtime::{Holds, Stored};
use super::release::Release;
use super::storage::Waits;
use super::*;
use crate::ids::{LogId, NodeId, TopicId};
use crate::time::Now;

const DAY: i64 = 86_400;
const YEAR: i64 = 365 * DAY;
const THREE: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

fn seconds(count: i64) -> Duration {
    Duration::from_secs(count.unsigned_abs())
}

fn at(second: i64) -> Monotonic {
    Monotonic(seconds(second))
}

/// A clock that is wrong by so many seconds.
fn clock(second: i64, error: i64) -> Now {
    Now { monotonic: at(second), wall: Timestamp((50 * YEAR + second + error) * 1_000) }
}

/// Compares the clocks of nodes 1, 2 and so on. Returns the errors of expiry and of stored times on node 1.
fn compare(clocks: &mut Clocks, second: i64, errors: &[i64], voters: usize) -> (i64, i64, Option<Trouble>) {
    THREE.iter().zip(errors).for_each(|(node, error)| clocks.reported(*node, clock(second, *error)));
    let own = clock(second, errors[0]);
    let Reading { reached, estimate, trouble } = clocks.compare(own, &THREE[..voters]);
    let wall = estimate.map_or(own.wall, |estimate| corrected(own, estimate));
    let error = |time: Timestamp| (time.0 - clock(second, 0).wall.0) / 1_000;
    (error(expiry_time(Now { wall, ..own }, reached)), error(wall), trouble)
}

fn clocks() -> Clocks {
    Clocks::new(THREE[0], seconds(DAY))
}

#[test]
fn one_wrong_clock_of_three_changes_no_time() {
    for error in [YEAR, -YEAR] {
        let wrong = Trouble::Wrong { by: seconds(YEAR), is_ahead: error > 0 };
        assert_eq!(compare(&mut clocks(), 0, &[error, 0, 0], 3), (0, 0, Some(wrong)));
        assert_eq!(compare(&mut clocks(), 0, &[0, error, 0], 3), (0, 0, None));
    }
    assert_eq!(compare(&mut clocks(), 0, &[20, 0, -20], 3), (0, 20, None));
}

#[test]
fn without_a_majority_the_last_agreed_time_advances() {
    let mut clocks = clocks();
    assert_eq!(compare(&mut clocks, 0, &[YEAR], 3).0, -50 * YEAR, "nothing expires before the first comparison");
    compare(&mut clocks, 1, &[0, 0, 0], 3);
    assert_eq!(compare(&mut clocks, DAY, &[YEAR], 3), (0, 0, None));
}

#[test]
fn two_voters_that_disagree_expire_by_the_earlier_clock() {
    let trouble = Some(Trouble::Disagreement { by: seconds(YEAR) });
    for voters in [2, 3] {
        assert_eq!(compare(&mut clocks(), 0, &[-YEAR, 0], voters), (-YEAR, 0, trouble), "also at a start");
        let mut clocks = clocks();
        compare(&mut clocks, 0, &[0, 0], voters);
        assert_eq!(compare(&mut clocks, 1, &[YEAR, 0], voters), (0, 0, trouble));
        assert_eq!(
            compare(&mut clocks, 2, &[0, -YEAR], voters),
            (-YEAR, 0, trouble),
            "no deadline is stored too early"
        );
    }
}

#[test]
fn expiry_ignores_a_jump_of_a_single_clock_for_the_hold() {
    let mut clocks = clocks();
    let jump = |left| Some(Trouble::Jump { by: seconds(YEAR), left: seconds(left) });
    assert_eq!(compare(&mut clocks, 0, &[0], 1), (0, 0, None));
    assert_eq!(compare(&mut clocks, 1, &[YEAR], 1), (0, YEAR, jump(DAY)));
    assert_eq!(compare(&mut clocks, 2, &[0], 1), (0, 0, None));
    compare(&mut clocks, 3, &[YEAR], 1);
    assert_eq!(compare(&mut clocks, DAY, &[YEAR], 1), (0, YEAR, jump(3)));
    assert_eq!(compare(&mut clocks, DAY + 3, &[YEAR], 1), (YEAR, YEAR, None));
}

#[test]
fn a_step_of_all_clocks_is_not_compared_with_earlier_reports() {
    let mut clocks = clocks();
    compare(&mut clocks, 0, &[0, 0, 0], 3);
    assert!(!clocks.notice_step(clock(1, 20)));
    assert!(clocks.notice_step(clock(1, DAY)));
    assert_eq!(compare(&mut clocks, 1, &[DAY], 3), (0, 0, None), "the last agreed time holds");
    assert!(!clocks.notice_step(clock(2, DAY)));
    assert_eq!(compare(&mut clocks, 2, &[DAY, DAY], 3), (DAY, DAY, None));
}

#[test]
fn the_leeway_lets_timestamps_fit_the_own_clock() {
    let leeway = |own| Leeway::between(Timestamp(own), Timestamp(1_000));
    assert_eq!(leeway(1_700), Leeway { before_ms: 0, after_ms: 700 });
    assert_eq!(leeway(400), Leeway { before_ms: 600, after_ms: 0 });
}

#[test]
fn sleep_is_no_jump_and_excuses_none() {
    let mut clocks = clocks();
    compare(&mut clocks, 0, &[0], 1);
    clocks.excuse_sleep(seconds(DAY));
    assert_eq!(compare(&mut clocks, 1, &[DAY], 1), (DAY, DAY, None));

    let jump = |left| Some(Trouble::Jump { by: seconds(YEAR), left: seconds(left) });
    clocks.excuse_sleep(seconds(2 * DAY));
    assert_eq!(compare(&mut clocks, 2, &[2 * DAY + YEAR], 1), (2 * DAY, 2 * DAY + YEAR, jump(DAY)));
    clocks.excuse_sleep(seconds(3 * DAY));
    assert_eq!(compare(&mut clocks, 3, &[3 * DAY + YEAR], 1), (3 * DAY, 3 * DAY + YEAR, jump(DAY - 1)));
}

/// A process of a single broker that starts at this second and runs for some more. Returns how far expiry is behind the true time
/// at its end, and its trouble.
fn run_alone(stored: &mut Stored, (from, lasts): (i64, i64), error: i64) -> (i64, Option<Trouble>) {
    // Each process has its own monotonic clock.
    let now = |second| Now { monotonic: at(second), wall: clock(from + second, error).wall };
    let holds = Holds::resume(stored, now(0), seconds(DAY));
    let Reading { reached, trouble, .. } = holds.apply(Reading::OWN, now(lasts));
    *stored = holds.to_stored(at(lasts), now(lasts).wall);
    ((clock(from + lasts, 0).wall.0 - expiry_time(now(lasts), reached).0) / 1_000, trouble)
}

fn stored_at_first() -> Stored {
    Stored { time: clock(0, 0).wall, holds: Vec::new() }
}

#[test]
fn a_downtime_is_ignored_until_the_broker_has_run_for_the_hold() {
    let mut stored = stored_at_first();
    let downtime = |by, left| Some(Trouble::Downtime { by: seconds(by), left: seconds(left) });
    assert_eq!(run_alone(&mut stored, (60, 40), 0), (0, None), "a short one is believed");
    assert_eq!(run_alone(&mut stored, (100, 100), YEAR), (0, downtime(YEAR, DAY - 100)));
    assert_eq!(run_alone(&mut stored, (200, 100), YEAR), (0, downtime(YEAR, DAY - 200)), "the date is still wrong");
    assert_eq!(run_alone(&mut stored, (300, 100), 2 * YEAR), (0, downtime(2 * YEAR, DAY - 300)));
    assert_eq!((run_alone(&mut stored, (400, 0), 0), stored.holds.len()), ((0, None), 0), "it was corrected");
    assert_eq!(run_alone(&mut stored, (400 + YEAR, DAY - 1), 0), (YEAR, downtime(YEAR, 1)));
    assert_eq!(run_alone(&mut stored, (399 + YEAR + DAY, 1), 0), (0, None));
}

#[test]
fn a_broker_that_is_often_stopped_still_lets_data_expire() {
    // Eight hours on each day, and ten minutes in each hour.
    for (every, lasts, behind_max) in [(DAY, DAY / 3, 2 * DAY), (3_600, 600, 8 * DAY)] {
        let mut stored = stored_at_first();
        for start in 1..1_000 {
            let (behind, _) = run_alone(&mut stored, (start * every, lasts), 0);
            assert!(behind > 0 && behind <= behind_max && stored.holds.len() <= 64, "{start}: {behind}");
        }
    }
}

#[test]
fn several_voters_are_believed_after_a_downtime() {
    let now = clock(YEAR, 0);
    let holds = Holds::resume(&stored_at_first(), now, seconds(DAY));
    for reading in [Reading { estimate: Some(0), ..Reading::OWN }, Reading::UNKNOWN] {
        assert_eq!(holds.apply(reading, now), reading);
    }
}

/// The waits after so many milliseconds of calls that follow each other.
fn waits(call_ms: u64, for_ms: u64) -> Waits {
    let (mut waits, at) = (Waits::default(), |ms| Monotonic(Duration::from_millis(ms)));
    (0..=for_ms).step_by(100).for_each(|ms| waits.look(at(ms), Some(at(ms - ms % call_ms)..at(ms))));
    waits
}

#[test]
fn storage_is_slow_after_five_seconds_of_slow_calls() {
    assert!(!waits(u64::MAX, 4_900).is_slow() && waits(u64::MAX, 5_000).is_slow());
    assert!(waits(2_000, 6_000).is_slow());
    assert!(!waits(900, 60_000).is_slow());
    let mut paused = waits(u64::MAX, 100);
    paused.look(at(20), Some(at(0)..at(20)));
    assert!(!paused.is_slow());
}

#[test]
fn only_a_node_whose_peers_are_faster_differs() {
    let differs = |reports: &[u64]| {
        let mut own = waits(2_000, 6_000);
        THREE.iter().zip(reports).for_each(|(node, ms)| own.reported(at(6), *node, Duration::from_millis(*ms)));
        own.is_slower_than(&THREE[..2])
    };
    assert_eq!([&[5, 300][..], &[5, 900], &[2_000, 2_000], &[5], &[]].map(differs), [true, false, false, false, false]);
}

#[test]
fn a_demotion_ends_after_a_growing_pause() {
    let mut episode = Episode::new(seconds(2));
    let is_faulty = |second| matches!(second, 0..=1 | 10..=15 | 30..=35 | 4_000..=4_005);
    let changes: Vec<_> = (0..5_000).filter(|second| episode.observe(at(*second), is_faulty(*second))).collect();
    assert_eq!(changes, [12, 25, 32, 55, 4_002, 4_015]);
}

#[test]
fn clients_are_turned_away_for_a_bounded_time() {
    let (mut release, log) = (Release::default(), LogId { topic: TopicId([1; 16]), partition: 0 });
    for second in 0..100 {
        let released = release.update(at(second), (second < 90).then_some(log));
        let expected = ((3..90).contains(&second), (3..18).contains(&second));
        assert_eq!((released.contains(&log), release.turns_away(at(second))), expected, "{second}");
    }
}

#[test]
fn reports_are_read_back() {
    for storage_wait in [None, Some(seconds(2))] {
        let report = HealthSample { wall: Timestamp(7), storage_wait, disks: None };
        assert_eq!(HealthSample::from_bytes(&[report.to_bytes(), vec![1]].concat()), Some(report));
        assert_eq!(HealthSample::from_bytes(&report.to_bytes()[1..]), None);
        let disks = Some(DiskReport { wait: Duration::from_micros(2_500), bytes_per_second: 9 });
        let longer = HealthSample { disks, ..report };
        assert!(longer.to_bytes().starts_with(&report.to_bytes()));
        assert_eq!(HealthSample::from_bytes(&[longer.to_bytes(), vec![1]].concat()), Some(longer));
    }
}

#[test]
fn a_clock_that_is_behind_makes_no_file_older() {
    let time = |file, own| super::clock::file_time(Timestamp(file), Timestamp(own), Timestamp(1_000)).0;
    assert_eq!([time(90, 100), time(900, 100), time(900, 1_000), time(900, 2_000)], [990, 900, 900, 900]);
}

#[test]
fn the_time_until_which_a_clock_was_behind_outlasts_its_correction() {
    let until = |known, own, corrected| clock::behind_until(Timestamp(known), Timestamp(own), Timestamp(corrected)).0;
    assert_eq!([until(0, 100_000, 100_000), until(0, 900_000, 100_000)], [0, 0]);
    assert_eq!(
        [until(0, 5, 100_000), until(160_000, 5, 110_000), until(160_000, 5, 140_000)],
        [160_000, 160_000, 200_000]
    );
    assert_eq!(until(200_000, 900_000, 900_000), 200_000);
}
