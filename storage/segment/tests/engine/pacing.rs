//! A sync waits for the runs that the previous one has released, unless that is useless.

use crate::bench::{Bench, options};
use chronik_base::ids::Offset;
use chronik_base::pending::Done;
use chronik_conformance::wal::run_of;
use chronik_kit::disk::SimDisk;
use std::time::Duration;

fn bench(sync_time: Duration) -> Bench {
    let bench = Bench::open(&SimDisk::default(), 1).expect("a new log");
    bench.threads.set_clock_step(sync_time);
    bench
}

/// Appends runs and requests their sync. Returns whether they become durable without a timer.
fn syncs_at_once(bench: &Bench, runs: usize) -> bool {
    for _ in 0..runs {
        let base = bench.log.state().end.0;
        bench.append(run_of(base, 1, 0, base, 1)).expect("written");
    }
    let end = bench.log.state().end;
    drop(bench.log.wal.sync(end, Done::ignored()));
    bench.threads.settle();
    bench.log.state().durable_end == end
}

fn run_timers(bench: &Bench) {
    while bench.threads.step() {}
    assert_eq!(bench.log.state().durable_end, bench.log.state().end);
}

const SLOW: Duration = Duration::from_millis(1);

#[test]
fn five_runs_in_flight_share_one_sync() {
    let bench = bench(SLOW);
    // The first run creates the file, which starts a round by itself.
    assert!(syncs_at_once(&bench, 1));
    assert!(syncs_at_once(&bench, 5));
    for round in 0..2 {
        assert!(!syncs_at_once(&bench, 1) && !syncs_at_once(&bench, 3));
        assert_eq!(bench.log.state().durable_end, Offset(6 + 5 * round));
        assert!(syncs_at_once(&bench, 1));
    }
}

#[test]
fn single_runs_and_fast_devices_never_wait() {
    let single = bench(SLOW);
    assert!((0..10).all(|_| syncs_at_once(&single, 1)));
    let fast = bench(Duration::from_micros(20));
    assert!([1, 5, 1, 5, 1].into_iter().all(|runs| syncs_at_once(&fast, runs)));

    let mut options = options();
    options.sync.coalesce_wait = Duration::ZERO;
    let disabled = Bench::open_with(&SimDisk::default(), 1, options).expect("a new log");
    disabled.threads.set_clock_step(SLOW);
    assert!([1, 5, 1, 5, 1].into_iter().all(|runs| syncs_at_once(&disabled, runs)));
}

#[test]
fn useless_waits_end_and_become_rare() {
    let bench = bench(SLOW);
    let mut waits = 0;
    for _ in 0..300 {
        assert!(syncs_at_once(&bench, 2));
        if !syncs_at_once(&bench, 1) {
            waits += 1;
        }
        run_timers(&bench);
    }
    assert!((2..=6).contains(&waits), "{waits} of 300 rounds waited");
}
