//! A full disk cannot store a new start. The log uses it nevertheless, and no later change may rely on it before it is stored.

use crate::bench::{Bench, bytes_of, path};
use chronik_base::ids::Offset;
use chronik_base::pending::Pending;
use chronik_base::wal::{Run, SegmentInfo, WalError};
use chronik_conformance::wal::run_of;
use chronik_kit::disk::{Kind, SimDisk};
use std::io::ErrorKind;

/// A log whose start has moved into its second segment while the disk was full, and the runs from there on.
fn with_unstored_start() -> (Bench, Vec<Run>) {
    let bench = Bench::open(&SimDisk::with_holes(), 1).expect("an empty disk is usable");
    let mut runs = bench.fill(60);
    bench.sync().expect("the disk works");
    let second = segments(&bench)[1];
    runs.retain(|run| run.base > second.base);
    let start = runs[0].base;
    assert!(start < second.end);
    bench.disk.fail(Kind::Create, Some(ErrorKind::StorageFull));
    assert!(matches!(bench.truncate_prefix(start.0), Err(WalError::Full)));
    bench.disk.fail(Kind::Create, None);
    assert_eq!(bench.log.state().start, start);
    assert_eq!(after_power_cut(&bench).log.state().start, Offset::ZERO);
    (bench, runs)
}

fn segments(bench: &Bench) -> Vec<SegmentInfo> {
    bench.log.segmented().expect("the engine has segments").segments()
}

fn after_power_cut(bench: &Bench) -> Bench {
    Bench::open(&bench.disk.if_power_cut(None), 1).expect("the log is intact")
}

/// Checks that the log has exactly these runs after a power cut.
fn check_survives(bench: &Bench, runs: &[Run]) {
    let found = after_power_cut(bench);
    assert_eq!(found.log.state().start, runs[0].base);
    let (bytes, _, failure) = found.read_from(runs[0].base);
    assert!(failure.is_none() && bytes == bytes_of(runs), "{failure:?}");
}

#[test]
fn a_replacement_stores_the_start_first() {
    // The first segment loses the records below the start. A later one may lose tombstones for those records.
    for index in [0, 1] {
        let (bench, runs) = with_unstored_start();
        let SegmentInfo { base, end, .. } = segments(&bench)[index];
        let segmented = bench.log.segmented().expect("the engine has segments");
        let mut replacement = segmented.replace(base..end).expect("the segment is sealed");
        for run in runs.iter().filter(|run| (base..end).contains(&run.base)) {
            replacement.append(run.clone()).expect("the disk works");
        }
        replacement.commit().expect("the disk works");
        check_survives(&bench, &runs);
    }
}

#[test]
fn a_truncation_stores_the_start_first() {
    let (bench, runs) = with_unstored_start();
    bench.truncate_suffix(runs[0].base.0).expect("the disk works");
    let run = run_of(runs[0].base.0, 1, 0, 0, 100);
    bench.append(run.clone()).expect("the disk works");
    bench.sync().expect("the disk works");
    check_survives(&bench, &[run]);
}

#[test]
fn a_reset_deletes_the_segments_below_the_start() {
    let (bench, _) = with_unstored_start();
    bench.threads.drive(bench.log.reset(1)).expect("the disk works");
    let run = run_of(1, 1, 0, 0, 100);
    bench.append(run.clone()).expect("the disk works");
    bench.sync().expect("the disk works");
    check_survives(&bench, &[run]);
}

#[test]
fn a_repeated_call_stores_the_start_and_deletes_the_segments_below_it() {
    let (bench, runs) = with_unstored_start();
    let first = path(&format!("{:020}", 0));
    let has_first = || bench.disk.files().iter().any(|file| file.with_extension("") == first);
    assert!(has_first());
    bench.truncate_prefix(runs[0].base.0).expect("the disk works");
    assert!(!has_first());
    check_survives(&bench, &runs);
}

#[test]
fn the_stored_start_does_not_count_while_a_reset_below_it_is_queued() {
    let bench = Bench::open(&SimDisk::with_holes(), 1).expect("an empty disk is usable");
    let start = bench.fill(60)[50].base;
    bench.truncate_prefix(start.0).expect("the disk works");
    // No thread runs until the calls are driven.
    let earlier = Pending::start(|done| bench.log.wal.truncate_prefix(start + 1, done));
    let reset = Pending::start(|done| bench.log.wal.reset(Offset(1), done));
    let append = bench.log.order(run_of(1, 2, 0, 0, 100)).expect("the log ends at 1");
    let advance = Pending::start(|done| bench.log.wal.truncate_prefix(Offset(3), done));
    let offsets = || {
        let state = bench.log.wal.state();
        [state.start, state.durable_end, state.written_end, state.end].map(|offset| offset.0)
    };
    assert_eq!(offsets(), [1, 1, 1, 3]);
    bench.threads.drive(earlier).expect("the disk works");
    bench.threads.drive(reset).expect("the disk works");
    bench.threads.drive(append).expect("the disk works");
    bench.threads.drive(advance).expect("the disk works");
    assert_eq!(offsets(), [3; 4]);
}
