//! Disk failures, full disks and power failures.

use crate::bench::{Bench, Failure, bytes_of, options, options_for};
use chronik_base::ids::Offset;
use chronik_base::pending::{Pending, Started};
use chronik_base::rng::Rng;
use chronik_base::wal::{EngineError, ReadRange, Refused, WalError};
use chronik_conformance::wal::{Log, Model, run_of};
use chronik_kit::disk::{Kind, SimDisk};
use chronik_storage_segment::SegmentOptions;
use chronik_storage_segment::disk::{Disk, write_all};
use std::io::ErrorKind;

#[test]
fn a_run_that_is_written_during_a_sync_is_not_durable_after_it() {
    let disk = SimDisk::with_holes();
    let bench = Bench::open(&disk, 1).expect("an empty disk is usable");
    bench.append(run_of(0, 1, 0, 0, 100)).expect("written");
    bench.sync().expect("the disk works");
    bench.append(run_of(1, 1, 0, 0, 100)).expect("written");
    let late = Log { wal: bench.log.wal.clone() };
    let threads = bench.threads.clone();
    disk.meanwhile(Kind::SyncData, move || {
        let written = late.order(run_of(2, 1, 0, 0, 100)).expect("there is room");
        late.wal.write_queued();
        threads.drive(written).expect("written");
    });
    bench.sync().expect("the disk works");
    let state = bench.log.state();
    assert_eq!((state.written_end, state.durable_end), (Offset(3), Offset(2)));
}

#[test]
fn a_failed_sync_is_sticky_and_acknowledges_nothing_until_the_log_is_opened_again() {
    for kind in [Kind::SyncData, Kind::SyncDir] {
        let disk = SimDisk::with_holes();
        let bench = Bench::open(&disk, 1).expect("an empty disk is usable");
        let runs = if kind == Kind::SyncData { bench.fill(3) } else { Vec::new() };
        bench.sync().expect("the disk works");
        let end = bench.log.state().end.0;
        bench.append(run_of(end, 1, 0, 0, 100)).expect("written");
        disk.fail(kind, Some(ErrorKind::Other));
        assert!(matches!(bench.sync(), Err(WalError::Failed(_))));
        let syncs = disk.count(kind);
        disk.fail(kind, None);

        // The disk would report success now, but the engine must not sync again.
        assert!(matches!(bench.sync(), Err(WalError::Failed(_))));
        assert!(matches!(bench.append(run_of(end + 1, 1, 0, 0, 100)), Err(Failure::Refused(Refused::Failed))));
        assert!(matches!(bench.truncate_suffix(0), Err(WalError::Failed(_))));
        assert_eq!(disk.count(kind), syncs, "a failed sync must not be repeated");
        assert_eq!(bench.log.state().durable_end, runs.last().map_or(Offset(0), |run| run.next_offset));

        // After it is opened again, all that the log reports is durable.
        let how = chronik_base::wal::OpenOptions { mode: chronik_base::wal::OpenMode::Existing, segment_bytes: 2000 };
        use chronik_base::wal::WalEngine;
        let again = bench.threads.drive(bench.engine.open(crate::bench::LOG, how)).expect("the disk works again");
        let state = again.state();
        assert!(state.end >= bench.log.state().durable_end && state.durable_end == state.end);
    }
}

#[test]
fn a_log_that_could_not_be_created_can_be_created_after_the_disk_recovers() {
    use chronik_base::ids::LogId;
    use chronik_base::wal::{OpenMode, OpenOptions, WalEngine};
    let disk = SimDisk::with_holes();
    let bench = Bench::open(&disk, 1).expect("an empty disk is usable");
    let id = LogId { partition: 77, ..crate::bench::LOG };
    let how = OpenOptions { mode: OpenMode::CreateIfMissing, segment_bytes: 2000 };
    disk.fail(Kind::SyncDir, Some(ErrorKind::Other));
    assert!(matches!(bench.threads.drive(bench.engine.open(id, how)), Err(EngineError::Io { .. })));
    disk.fail(Kind::SyncDir, None);
    assert!(
        bench.threads.drive(bench.engine.open(id, how)).is_ok(),
        "the empty directory of the first attempt must not prevent this"
    );
}

#[test]
fn a_directory_whose_name_was_not_synced_is_synced_by_the_next_process() {
    let disk = SimDisk::with_holes();
    disk.fail(Kind::SyncDir, Some(ErrorKind::Other));
    assert!(
        Bench::open(&disk, 1).is_err(),
        "the creation must fail; it leaves a directory that a power failure may remove"
    );
    disk.fail(Kind::SyncDir, None);
    let restarted = disk.if_killed();
    let bench = Bench::open(&restarted, 2).expect("the disk works again");
    let runs = bench.fill(3);
    bench.sync().expect("durable");
    let recovered = Bench::open(&restarted.if_power_cut(None), 3).expect("it can be opened");
    assert_eq!(recovered.log.state().end, runs[2].next_offset);
}

#[test]
fn a_failed_write_fails_the_log_and_all_ordered_runs() {
    let disk = SimDisk::with_holes();
    let bench = Bench::open(&disk, 1).expect("an empty disk is usable");
    let runs = bench.fill(3);
    disk.fail(Kind::Write, Some(ErrorKind::Other));
    let end = bench.log.state().end.0;
    let first = bench.log.order(run_of(end, 1, 0, 0, 100)).expect("there is space");
    let second = bench.log.order(run_of(end + 1, 1, 0, 0, 100)).expect("there is space");
    bench.log.wal.write_queued();
    assert!(matches!(bench.threads.drive(first), Err(WalError::Failed(_))));
    assert!(matches!(bench.threads.drive(second), Err(WalError::Failed(_))));
    disk.fail(Kind::Write, None);
    assert!(matches!(bench.append(run_of(end + 2, 1, 0, 0, 100)), Err(Failure::Refused(Refused::Failed))));
    let (bytes, at, error) = bench.read_from(Offset(0));
    assert!(
        bytes == bytes_of(&runs),
        "the written runs must still be readable, read {} bytes: {at}, {error:?}",
        bytes.len()
    );
    assert!(at == Offset(end) && matches!(error, Some(WalError::Failed(_))), "the unwritten runs must not be readable");
}

#[test]
fn a_full_disk_refuses_appends_until_there_is_space() {
    let disk = SimDisk::with_holes();
    let roomy = SegmentOptions { free_bytes_min: 1000, ..options() };
    disk.set_capacity(Some(5000));
    let bench = Bench::open_with(&disk, 1, roomy).expect("an empty disk is usable");
    let mut runs = Vec::new();
    let why = loop {
        let run = run_of(bench.log.state().end.0, 1, 0, 0, 100);
        match bench.append(run.clone()) {
            Ok(()) => runs.push(run),
            Err(why) => break why,
        }
    };
    assert!(matches!(why, Failure::Refused(Refused::Full)));
    assert!(runs.len() > 20, "most of the disk must be usable: {}", runs.len());
    bench.sync().expect("ordered runs can be made durable");
    assert!(bench.read_from(Offset(0)).0 == bytes_of(&runs), "reads must still work");

    disk.set_capacity(None);
    while bench.threads.step() {}
    let run = run_of(bench.log.state().end.0, 1, 0, 0, 100);
    bench.append(run.clone()).expect("there is space again");
    runs.push(run);
    assert!(bench.read_from(Offset(0)).0 == bytes_of(&runs));
}

#[test]
fn a_write_to_a_full_disk_waits_for_space_and_is_not_lost() {
    for free_bytes in 0..400 {
        let disk = SimDisk::with_holes();
        let bench = Bench::open(&disk, free_bytes).expect("an empty disk is usable");
        let mut runs = bench.fill(8);
        // Another program has used the space since the engine's last sample.
        let used = crate::bench::used_bytes(&disk);
        disk.set_capacity(Some(used as u64 + free_bytes));
        let end = bench.log.state().end.0;
        let late: Vec<_> = (0..3).map(|more| run_of(end + more, 1, 0, 0, 500)).collect();
        let ordered: Vec<_> = late
            .iter()
            .map(|run| bench.log.order(run.clone()).expect("the engine does not know yet that the disk is full"))
            .collect();
        runs.extend(late);
        bench.log.wal.write_queued();
        bench.threads.settle();
        assert_eq!(bench.log.refused(run_of(end + 3, 1, 0, 0, 10)), Refused::Full);
        let (bytes, _, error) = bench.read_from(Offset(0));
        assert!(error.is_none() && bytes == bytes_of(&runs), "reads must still work, also for waiting runs");

        disk.set_capacity(None);
        for append in ordered {
            bench.threads.drive(append).expect("written when there is space");
        }
        let run = run_of(end + 3, 1, 0, 0, 10);
        bench.append(run.clone()).expect("there is space again");
        runs.push(run);
        bench.sync().expect("the disk works");
        let again = Bench::open(&disk.if_power_cut(None), 1).expect("the log is intact");
        assert!(again.read_from(Offset(0)).0 == bytes_of(&runs), "{free_bytes} bytes free");
    }
}

#[test]
fn deleting_a_log_that_waits_for_space_lets_other_logs_continue() {
    use chronik_base::ids::LogId;
    use chronik_base::wal::{OpenMode, OpenOptions, WalEngine};
    let disk = SimDisk::with_holes();
    let bench = Bench::open(&disk, 1).expect("an empty disk is usable");
    let id = LogId { partition: 77, ..crate::bench::LOG };
    let how = OpenOptions { mode: OpenMode::CreateIfMissing, segment_bytes: 2000 };
    let other = bench.threads.drive(bench.engine.open(id, how)).expect("there is space");
    let other = chronik_conformance::wal::Log { wal: other };
    disk.fail(Kind::Write, Some(ErrorKind::StorageFull));
    let waits = other.order(run_of(0, 1, 0, 0, 100)).expect("the engine does not know yet that the disk is full");
    other.wal.write_queued();
    assert!(matches!(bench.append(run_of(0, 1, 0, 0, 100)), Err(Failure::Refused(Refused::Full))));
    bench.threads.drive(bench.engine.delete(id)).expect("deleting needs no space");
    assert!(bench.threads.drive(waits).is_err());
    disk.fail(Kind::Write, None);
    while bench.threads.step() {}
    bench.append(run_of(0, 1, 0, 0, 100)).expect("there is space again");
}

/// Enough logs for a sync of the whole file system: the partitions 1 to 40.
fn logs_on_own_file_system(disk: &SimDisk) -> (Bench, Vec<chronik_conformance::wal::Log>) {
    use chronik_base::ids::LogId;
    use chronik_base::wal::{OpenMode, OpenOptions, WalEngine};
    disk.set_owns_filesystem(true);
    let bench = Bench::open(disk, 1).expect("an empty disk is usable");
    let logs: Vec<_> = (1..=40)
        .map(|partition| {
            let how = OpenOptions { mode: OpenMode::CreateNew, segment_bytes: 2000 };
            let id = LogId { partition, ..crate::bench::LOG };
            let wal = bench.threads.drive(bench.engine.open(id, how)).expect("the disk works");
            chronik_conformance::wal::Log { wal }
        })
        .collect();
    (bench, logs)
}

#[test]
fn a_sync_of_the_file_system_acknowledges_only_logs_whose_data_is_flushed() {
    for refused in [0, 17, 39] {
        let disk = SimDisk::with_holes();
        let (bench, logs) = logs_on_own_file_system(&disk);
        for log in &logs {
            bench.threads.drive(log.append(run_of(0, 1, 0, 0, 100)));
        }
        let segment = |index: usize| {
            let id = chronik_base::ids::LogId { partition: index as i32 + 1, ..crate::bench::LOG };
            std::path::PathBuf::from(format!("{id}/{:020}.log", 0))
        };
        disk.fail_write_back(&segment(refused));
        let syncs: Vec<_> = logs.iter().map(|log| Pending::start(|done| log.wal.sync(Offset(1), done))).collect();
        for (index, sync) in syncs.into_iter().enumerate() {
            assert_eq!(bench.threads.drive(sync).is_ok(), index != refused, "log {index}");
            let is_durable = disk.if_power_cut(None).file(&segment(index)) == disk.file(&segment(index));
            assert_eq!(is_durable, index != refused, "log {index}");
        }
        assert_eq!(disk.count(Kind::SyncFilesystem), 1);
    }
}

#[test]
fn one_sync_of_the_file_system_serves_many_logs_and_fails_all_of_them() {
    let disk = SimDisk::with_holes();
    let (bench, logs) = logs_on_own_file_system(&disk);
    for fail in [false, true] {
        for log in &logs {
            bench.threads.drive(log.append(run_of(log.state().end.0, 1, 0, 0, 100)));
        }
        disk.fail(Kind::SyncFilesystem, fail.then_some(ErrorKind::Other));
        let before = disk.count(Kind::SyncData);
        let syncs: Vec<_> = logs.iter().map(|log| Pending::start(|done| log.wal.sync(log.state().end, done))).collect();
        for sync in syncs {
            let outcome = bench.threads.drive(sync);
            assert_eq!(matches!(outcome, Err(WalError::Failed(_))), fail, "{outcome:?}");
        }
        assert!(disk.count(Kind::SyncData) - before < 16, "most logs must share a sync");
    }
}

/// Permitted states of the log after a crash during a step: the state before the step or the state after it.
struct Permitted {
    before: Model,
    after: Model,
    durable_end: Offset,
}

impl Permitted {
    /// Runs random operations. Returns `false` when the power has failed.
    fn follow(&mut self, bench: &Bench, rng: &mut Rng, steps: usize) -> bool {
        (0..steps).all(|_| {
            self.after = self.before.clone();
            let is_done = step(bench, &mut self.after, rng).is_some();
            if is_done {
                self.before = self.after.clone();
                self.durable_end = self.durable_end.min(Offset(self.after.end)).max(bench.log.state().durable_end);
            }
            is_done
        })
    }

    /// Whether the log has the state of `model`, except for runs at the end that were not durable.
    fn holds(&self, bench: &Bench, model: &Model) -> bool {
        let state = bench.log.state();
        let live: Vec<_> = model.runs.iter().filter(|run| run.next_offset.0 > model.start).cloned().collect();
        let there: Vec<_> = live.into_iter().take_while(|run| run.next_offset <= state.end).collect();
        let end = there.last().map_or(Offset(model.start), |run| run.next_offset);
        let (bytes, _, error) = bench.read_from(state.start);
        state.start.0 == model.start
            && state.end == end
            && end >= self.durable_end.min(Offset(model.end))
            && error.is_none()
            && bytes == bytes_of(&there)
    }
}

/// Applies one random operation to the log and the model. Returns `None` when the power has failed.
fn step(bench: &Bench, model: &mut Model, rng: &mut Rng) -> Option<()> {
    let within = |rng: &mut Rng, model: &Model| model.start + rng.below((model.end - model.start + 1) as u64) as i64;
    match rng.below(12) {
        0 => {
            let from = within(rng, model);
            if model.is_boundary(from) {
                model.truncate_suffix(from);
                bench.truncate_suffix(from).ok()?;
            }
        }
        1 => {
            let upto = within(rng, model);
            model.truncate_prefix(upto);
            bench.truncate_prefix(upto).ok()?;
        }
        2 if rng.below(4) == 0 => {
            let start = rng.below(500) as i64;
            model.reset(start);
            bench.threads.drive(bench.log.reset(start)).ok()?;
        }
        3 | 4 => {
            bench.sync().ok()?;
        }
        5 => {
            if let Some(segmented) = bench.log.segmented() {
                segmented.roll();
            }
        }
        6 => {
            bench.sync().ok()?;
            let mut chosen = Rng(rng.below(u64::MAX));
            model.compact(&bench.log, &mut chosen).unwrap_or(Ok(())).ok()?;
        }
        _ => {
            let base = model.end + if rng.below(6) == 0 { 3 } else { 0 };
            let run = run_of(base, 1 + rng.below(3) as i64, model.last_epoch(), base, rng.below(900) as usize);
            model.append(run.clone());
            bench.append(run).ok()?;
            // Frequent small syncs, so that zeros are preallocated too.
            if rng.below(2) == 0 {
                bench.sync().ok()?;
            }
        }
    }
    Some(())
}

/// Runs random operations until the power fails at the chosen disk operation. Returns what the log had reported by
/// then.
fn run_until_failure(disk: &SimDisk, seed: u64, steps: usize) -> Permitted {
    let model = Model { compacts: true, ..Model::default() };
    let mut permitted = Permitted { before: model.clone(), after: model, durable_end: Offset(0) };
    let mut rng = Rng(seed);
    let small = SegmentOptions { tail_cache_bytes: 1500, ..options_for(seed) };
    let Ok(bench) = Bench::open_with(disk, seed, small) else { return permitted };
    permitted.follow(&bench, &mut rng, steps);
    permitted
}

#[test]
fn a_power_failure_at_any_operation_loses_no_durable_data_and_leaves_changes_atomic() {
    for seed in 0..20 {
        let steps = 40;
        let without_failure = SimDisk::with_holes();
        run_until_failure(&without_failure, seed, steps);
        let operations = without_failure.operations();
        for stop in 1..=operations {
            let disk = SimDisk::with_holes();
            disk.stop_at(Some(stop));
            let permitted = run_until_failure(&disk, seed, steps);
            for left in [None, Some(Rng(stop)), Some(Rng(stop + 1000))] {
                let what =
                    format!("seed {seed}, power failure at operation {stop} of {operations}, unsynced data {left:?}");
                let disk = disk.if_power_cut(left);
                let bench = match Bench::open(&disk, 1) {
                    Ok(bench) => bench,
                    Err(error) => panic!("{what}: {error:?}"),
                };
                let fine = permitted.holds(&bench, &permitted.before) || permitted.holds(&bench, &permitted.after);
                let state = bench.log.state();
                assert!(fine, "{what}: {state:?}, durable up to {}", permitted.durable_end);

                // The results of recovery are durable, and a second recovery changes nothing.
                let again = Bench::open(&disk.if_power_cut(None), 1);
                match again {
                    Ok(again) => assert_eq!(again.log.state(), state, "{what}"),
                    Err(error) => panic!("{what}, second recovery: {error:?}"),
                }
                let run = run_of(state.end.0, 1, state.last_epoch.0, 0, 50);
                assert!(bench.append(run).is_ok() && bench.sync().is_ok(), "{what}: the log must accept appends");
            }
        }
    }
}

#[test]
fn a_power_failure_during_recovery_can_be_recovered() {
    for seed in 0..12 {
        let disk = SimDisk::with_holes();
        let permitted = {
            disk.stop_at(Some(90 + seed * 13));
            run_until_failure(&disk, seed, 60)
        };
        let left = disk.if_power_cut(Some(Rng(seed)));
        for stop in 1.. {
            let interrupted = left.if_killed();
            interrupted.stop_at(Some(stop));
            let opened = Bench::open(&interrupted, 1).is_ok();
            let bench = match Bench::open(&interrupted.if_power_cut(Some(Rng(stop))), 1) {
                Ok(bench) => bench,
                Err(error) => panic!("seed {seed}, interrupted at {stop}: {error:?}"),
            };
            let fine = permitted.holds(&bench, &permitted.before) || permitted.holds(&bench, &permitted.after);
            assert!(fine, "seed {seed}, interrupted at {stop}: {:?}", bench.log.state());
            if opened {
                break;
            }
        }
    }
}

/// The process is killed, the next one opens the log without a sync and goes on, and then the power fails.
#[test]
fn a_log_that_was_opened_without_a_sync_loses_no_durable_data() {
    for seed in 0..14 {
        let first = SimDisk::with_holes();
        let mut model = run_until_failure(&first, seed, 25).after;
        let bench = Bench::open_with(&first.if_killed(), seed, options_for(seed)).expect("the log is intact");
        for _ in 0..6 {
            let run = run_of(model.end, 2, model.last_epoch(), model.end, 400);
            model.append(run.clone());
            bench.append(run).expect("the disk works");
        }
        let (killed, durable_end) = (bench.disk.if_killed(), bench.log.state().durable_end);
        for stop in 1.. {
            let disk = killed.if_killed();
            disk.stop_at(Some(stop));
            let mut permitted = Permitted { before: model.clone(), after: model.clone(), durable_end };
            let opened = Bench::open_unsynced(&disk, seed, options_for(seed)).ok();
            let has_ended = opened.is_some_and(|bench| permitted.follow(&bench, &mut Rng(seed + 99), 8));
            let what = format!("seed {seed}, power failure at operation {stop}");
            let bench = Bench::open(&disk.if_power_cut(Some(Rng(stop))), 1).expect(&what);
            let fine = permitted.holds(&bench, &permitted.before) || permitted.holds(&bench, &permitted.after);
            assert!(fine, "{what}: {:?}, durable up to {}", bench.log.state(), permitted.durable_end);
            if has_ended {
                break;
            }
        }
    }
}

#[test]
fn deleting_a_log_is_atomic() {
    use chronik_base::wal::{OpenMode, OpenOptions, WalEngine};
    for stop in 1..60 {
        let disk = SimDisk::with_holes();
        let bench = Bench::open(&disk, stop).expect("an empty disk is usable");
        let runs = bench.fill(12);
        bench.sync().expect("the disk works");
        disk.stop_at(Some(disk.operations() + stop));
        let deleted = bench.threads.drive(bench.engine.delete(crate::bench::LOG)).is_ok();
        bench.threads.settle();
        for left in [None, Some(Rng(stop))] {
            let disk = disk.if_power_cut(left);
            let how = OpenOptions { mode: OpenMode::Existing, segment_bytes: 2000 };
            let threads = chronik_kit::threads::SimThreads::new(stop);
            let engine = chronik_storage_segment::SegmentEngine::over(
                std::sync::Arc::new(disk.clone()),
                std::sync::Arc::new(threads.clone()),
                options(),
            )
            .expect("the disk works");
            match threads.drive(engine.open(crate::bench::LOG, how)) {
                Ok(wal) => {
                    assert!(!deleted, "a deleted log must not exist");
                    assert_eq!(
                        Some(wal.state().end),
                        runs.last().map(|run| run.next_offset),
                        "a log that still exists must be complete"
                    );
                }
                Err(EngineError::NotFound(_)) => {}
                Err(error) => panic!("power failure at {stop}: {error:?}"),
            }
            threads.settle();
            assert!(disk.files().len() <= 12, "the files of deleted logs must be removed");
        }
    }
}

#[test]
fn a_sync_does_not_cover_runs_that_replaced_truncated_ones() {
    let disk = SimDisk::with_holes();
    let bench = Bench::open(&disk, 1).expect("an empty disk is usable");
    for base in 0..10 {
        bench.append(run_of(base, 1, 0, 0, 50)).expect("the disk works");
    }
    let log = bench.log.clone();
    // During the sync, the log is truncated and new runs are appended.
    disk.meanwhile(Kind::SyncData, move || {
        let _cut = Pending::start(|done| log.wal.truncate_suffix(Offset(4), done));
        for base in 4..10 {
            assert!(log.order(run_of(base, 1, 0, 7, 60)).is_ok());
        }
    });
    let first = Pending::start(|done| bench.log.wal.sync(Offset(10), done));
    bench.threads.drive(first).expect("the disk works");
    let durable_end = bench.log.state().durable_end;
    let found = Bench::open(&disk.if_power_cut(None), 1).expect("the log is intact");
    assert!(found.log.state().end >= durable_end, "{:?} after {durable_end}", found.log.state());
    bench.sync().expect("the disk works");
    let found = Bench::open(&disk.if_power_cut(None), 1).expect("the log is intact");
    assert_eq!(found.log.state().end, Offset(10));
    assert_eq!(found.read_from(Offset(4)).0.len(), 6 * 60);
}

#[test]
fn a_write_does_not_cover_runs_that_replaced_truncated_ones() {
    let disk = SimDisk::with_holes();
    let bench = Bench::open(&disk, 1).expect("an empty disk is usable");
    bench.append(run_of(0, 4, 0, 0, 50)).expect("the disk works");
    let ordered = bench.log.order(run_of(4, 10, 0, 0, 50)).expect("there is space");
    let log = bench.log.clone();
    disk.meanwhile(Kind::Write, move || {
        let _cut = Pending::start(|done| log.wal.truncate_suffix(Offset(4), done));
        for base in 4..9 {
            assert!(log.order(run_of(base, 1, 0, 7, 60)).is_ok());
        }
    });
    bench.log.wal.write_queued();
    bench.threads.drive(ordered).expect("the disk works");
    assert_eq!(bench.log.state().written_end, Offset(4), "the runs after the truncation are not written yet");
    // The engine keeps only unwritten runs in memory here, and such runs are read without a thread.
    let range = ReadRange { from: Offset(4), upto: Offset(9), max_bytes: 1000, min_one: true };
    let mut at_once = None;
    let _pending = Pending::start(|done| match bench.log.wal.read(range, done) {
        Started::Now(outcome) => {
            at_once = outcome.ok().map(|chunk| chunk.bytes.len());
            Started::Later
        }
        Started::Later => Started::Later,
    });
    assert_eq!(at_once, Some(5 * 60));
    bench.sync().expect("the disk works");
    let (bytes, _, error) = bench.read_from(Offset(4));
    assert!(error.is_none() && bytes.len() == 5 * 60, "{error:?}, {} bytes", bytes.len());
}

#[test]
fn reads_that_must_wait_run_on_a_thread() {
    let disk = SimDisk::with_holes();
    let bench = Bench::open(&disk, 1).expect("an empty disk is usable");
    let runs = bench.fill(40);
    disk.set_nothing_cached(true);
    let (bytes, _, error) = bench.read_from(Offset(0));
    assert!(error.is_none() && bytes == bytes_of(&runs));
    let times = bench.threads.drive(bench.log.offset_for_timestamp(runs[30].max_timestamp.0));
    assert_eq!(times, Some(runs[30].base));
}

#[test]
fn a_read_during_a_truncation_returns_the_old_or_the_new_data() {
    for at in 0..6 {
        let disk = SimDisk::with_holes();
        let bench = Bench::open(&disk, at).expect("an empty disk is usable");
        for base in 0..30 {
            bench.append(run_of(base, 1, 0, 0, 100)).expect("the disk works");
        }
        bench.threads.settle();
        disk.set_nothing_cached(true);
        let reader = bench.log.clone();
        let range = ReadRange { from: Offset(10), upto: Offset(30), max_bytes: 1000, min_one: true };
        let read = Pending::start(|done| reader.wal.read(range, done));
        let log = bench.log.clone();
        let threads = bench.threads.clone();
        disk.meanwhile(Kind::Read, move || {
            let cut = Pending::start(|done| log.wal.truncate_suffix(Offset(at as i64 * 3), done));
            threads.drive(cut).expect("the disk works");
            let end = log.state().end.0;
            for base in end..25 {
                assert!(log.order(run_of(base, 1, 1, 7, 100)).is_ok());
            }
            log.wal.write_queued();
        });
        let chunk = bench.threads.drive(read).expect("the range must be readable");
        let bytes = chunk.bytes.to_bytes();
        let (old, new) = (run_of(10, 1, 0, 0, 100), run_of(10, 1, 1, 7, 100));
        let first = &bytes[..100];
        assert!(first == old.bytes.to_bytes() || first == new.bytes.to_bytes(), "cut at {}", at * 3);
    }
}

#[test]
fn a_read_finds_damage_in_bytes_that_were_verified_before() {
    let disk = SimDisk::with_holes();
    let uncached = SegmentOptions { tail_cache_bytes: 0, ..options() };
    let bench = Bench::open_with(&disk, 1, uncached).expect("an empty disk is usable");
    bench.append(run_of(0, 1, 0, 0, 100_000)).expect("the disk works");
    bench.sync().expect("the disk works");
    assert!(bench.read_from(Offset(0)).2.is_none());
    let is_segment = |name: &std::path::PathBuf| name.extension().is_some_and(|kind| kind == "log");
    let segment = disk.files().into_iter().find(is_segment).expect("it was written");
    let bytes = disk.file(&segment).expect("it was listed");
    let payload = bytes.windows(7).position(|text| text == b"<0+1@0>").expect("the payload begins so");
    let file = disk.open(&segment).expect("it was listed");
    write_all(&*file, &[bytes[payload] ^ 1], payload as u64).expect("the disk works");
    let error = bench.read_from(Offset(0)).2;
    assert!(matches!(error, Some(WalError::Corrupt { offset: Offset(0) })), "{error:?}");
}
