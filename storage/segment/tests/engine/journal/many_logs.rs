//! The journal with a thousand logs, few descriptors and little space.

use super::*;
use chronik_storage_segment::disk::Disk;

/// Two rounds of a thousand logs fit into a file, and three do not.
const FILE_BYTES: u64 = 1200 << 10;

pub(super) fn simulation(disk: &SimDisk, logs: i32, file_bytes: u64, descriptors_max: usize) -> Simulation {
    let (threads, mut options) =
        (SimThreads::new(1), SegmentOptions { descriptors_max, free_bytes_min: 1000, ..options() });
    options.sync.journal_bytes = file_bytes;
    let engine = SegmentEngine::over(Arc::new(disk.clone()), Arc::new(threads.clone()), options);
    let mut sim = Simulation::of(engine.expect("the disk works"), threads, logs, 1);
    // Makes the names of the files durable, which the journal does not do.
    sim.round().expect("the disk works");
    sim
}

fn in_the_journal(logs: i32, descriptors_max: usize) -> (SimDisk, Simulation) {
    let disk = disk_with_journal_of(FILE_BYTES);
    let mut sim = simulation(&disk, logs, FILE_BYTES, descriptors_max);
    sim.round().expect("the disk works");
    (disk, sim)
}

impl Simulation {
    /// Appends to all logs, and syncs them.
    fn round(&mut self) -> Result<(), WalError> {
        let all: Vec<_> = (0..self.logs.len()).collect();
        all.iter().try_for_each(|log| self.append(*log))?;
        self.sync(&all)
    }
}

#[test]
fn a_thousand_logs_share_their_syncs() {
    let (disk, mut sim) = in_the_journal(1000, 2000);
    let syncs = disk.count(Kind::SyncData);
    sim.round().expect("the disk works");
    assert_eq!(disk.count(Kind::SyncData) - syncs, 4);
}

/// Writes to log 0 alone. Returns the number of segments that were synced besides the journal.
fn segment_syncs_of_a_batch(disk: &SimDisk, sim: &mut Simulation) -> usize {
    let before = disk.count(Kind::SyncData);
    sim.append_run(0, 1, 1).and_then(|()| sim.sync(&[0])).expect("the disk works");
    sim.threads.settle();
    disk.count(Kind::SyncData) - before - 1
}

#[test]
fn the_segments_of_a_full_file_are_synced_in_steps() {
    let (disk, mut sim) = in_the_journal(200, 2000);
    // A batch takes one of a file's 300 blocks.
    let syncs: Vec<usize> = (0..460).map(|_| segment_syncs_of_a_batch(&disk, &mut sim)).collect();
    assert!(syncs.iter().sum::<usize>() >= 200 && syncs.iter().all(|count| *count <= 8), "{syncs:?}");
}

#[test]
fn the_syncs_of_a_full_file_continue_without_further_writes() {
    let (disk, mut sim) = in_the_journal(1000, 4000);
    while segment_syncs_of_a_batch(&disk, &mut sim) < 4 {}
    let before = disk.count(Kind::SyncData);
    // Two batches fill more than half of the file. Each begins at most four jobs.
    (1..=300).try_for_each(|log| sim.append_run(log, 1, 2300)).expect("the disk works");
    sim.sync(&Vec::from_iter(1..=300)).expect("the disk works");
    sim.threads.settle();
    assert!(disk.count(Kind::SyncData) - before > 980, "{} syncs", disk.count(Kind::SyncData) - before);
}

#[test]
fn a_thousand_logs_survive_power_failures_while_the_files_are_reused() {
    for descriptors_max in [64, 2000] {
        let (disk, mut sim) = in_the_journal(1000, descriptors_max);
        for round in 1..=6 {
            sim.round().expect("the disk works");
            if round % 2 == 0 {
                let what = format!("{descriptors_max} descriptors, round {round}");
                sim.check(&disk.if_power_cut(Some(Rng(round))), &what);
            }
        }
    }
}

#[test]
fn a_thousand_logs_whose_syncs_failed_are_replayed_together() {
    for (error, descriptors_max) in [(ErrorKind::Other, 64), (ErrorKind::Other, 2000), (ErrorKind::StorageFull, 2000)] {
        let (disk, mut sim) = in_the_journal(1000, descriptors_max);
        disk.fail(Kind::SyncData, Some(error));
        sim.round().expect_err("the syncs fail");
        sim.threads.settle();
        disk.fail(Kind::SyncData, None);
        let before = disk.read_bytes();
        (0..1000).for_each(|log| drop(open(&sim.engine, &sim.threads, log, OpenMode::Existing)));
        let read = (disk.read_bytes() - before) as u64;
        assert!(read < 20 * FILE_BYTES, "{read} bytes were read");
        let after = disk.if_power_cut(None);
        JOURNAL.iter().for_each(|name| drop(after.remove_file(Path::new(name))));
        sim.check(&after, &format!("without the journal, after {error} with {descriptors_max} descriptors"));
    }
}

#[test]
fn a_thousand_logs_keep_their_durable_records_after_a_fault_inside_a_round() {
    type Inject = fn(&SimDisk);
    let faults: [(&str, Inject); 2] = [
        ("a power failure", |disk| disk.stop_at(Some(disk.operations() + 1))),
        ("failed syncs", |disk| disk.fail(Kind::SyncData, Some(ErrorKind::Other))),
    ];
    for ((fault, inject), descriptors_max) in faults.into_iter().flat_map(|it| [(it, 64), (it, 2000)]) {
        let (disk, mut sim) = in_the_journal(1000, descriptors_max);
        before_the_second_sync(&disk, inject);
        let what = format!("{fault}, {descriptors_max} descriptors");
        sim.round().expect_err(&what);
        sim.check(&disk.if_power_cut(Some(Rng(1))), &what);
    }
}

#[test]
fn a_thousand_logs_sync_their_own_files_if_a_full_disk_refuses_the_journal() {
    for descriptors_max in [64, 2000] {
        let (disk, mut sim) = in_the_journal(1000, descriptors_max);
        (0..1000).try_for_each(|log| sim.append(log)).expect("the disk works");
        // With few descriptors, most logs were synced during these appends.
        let unsynced = |sim: &Simulation| {
            sim.logs.iter().map(|known| known.wal.state()).filter(|state| state.durable_end < state.end).count()
        };
        for log in 100..1000 {
            if unsynced(&sim) > 20 {
                break;
            }
            sim.append(log).expect("the disk works");
        }
        disk.fail(Kind::Write, Some(ErrorKind::StorageFull));
        let before = disk.count(Kind::SyncData);
        sim.sync(&Vec::from_iter(0..1000)).expect("the records are written");
        assert!(disk.count(Kind::SyncData) - before > 20);
        sim.check(&disk.if_power_cut(None), &format!("{descriptors_max} descriptors"));
    }
}

#[test]
fn a_thousand_logs_continue_when_a_full_disk_has_space_again() {
    for descriptors_max in [64, 2000] {
        let (disk, mut sim) = in_the_journal(1000, descriptors_max);
        let used = crate::bench::used_bytes(&disk);
        disk.set_capacity(Some(used as u64 + 100_000));
        let mut appends = Vec::new();
        for known in &mut sim.logs {
            let run = run_of(known.wal.state().end.0, 1, 0, 0, 500);
            appends.push(Pending::start(|done| known.wal.append(run.clone(), done).expect("nothing is written yet")));
            known.runs.push(run);
        }
        sim.logs.iter().for_each(|known| known.wal.write_queued());
        sim.threads.settle();
        let written = sim.logs.iter().map(|known| known.wal.state()).filter(|it| it.written_end == it.end).count();
        assert!((1..1000).contains(&written), "{written} logs are written");
        sim.check(&disk.if_power_cut(Some(Rng(1))), &format!("full, {descriptors_max} descriptors"));

        disk.set_capacity(None);
        appends.into_iter().try_for_each(|append| sim.threads.drive(append).map(drop)).expect("there is space");
        sim.round().expect("there is space");
        sim.check(&disk.if_power_cut(None), &format!("with space, {descriptors_max} descriptors"));
    }
}

#[test]
fn a_replay_closes_its_segments_if_no_descriptor_is_left() {
    let (disk, sim) = in_the_journal(1000, 2000);
    let left = disk.if_power_cut(None);
    let own = left.clone();
    // Only one segment can be open, until that one is synced.
    left.meanwhile(Kind::Write, move || {
        own.fail_as(Kind::Open, libc::EMFILE);
        own.clone().meanwhile(Kind::SyncData, move || own.fail(Kind::Open, None));
    });
    sim.check(&left, "after a replay with one descriptor");
}

fn before_the_second_sync(disk: &SimDisk, act: fn(&SimDisk)) {
    let own = disk.clone();
    disk.meanwhile(Kind::SyncData, move || own.clone().meanwhile(Kind::SyncData, move || act(&own)));
}

#[test]
fn a_deletion_does_not_read_the_journal() {
    let (disk, sim) = in_the_journal(4, 2000);
    let before = disk.read_bytes();
    sim.threads.drive(sim.engine.delete(id(0))).expect("the disk works");
    assert_eq!(disk.read_bytes(), before);
}

#[test]
fn a_deleted_segment_frees_its_space() {
    let (disk, mut sim) = in_the_journal(1, 2000);
    (0..100).for_each(|_| sim.round().expect("the disk works"));
    let (wal, files) = (sim.logs[0].wal.clone(), disk.files().len());
    sim.threads.drive(Pending::start(|done| wal.truncate_prefix(wal.state().end, done))).expect("the disk works");
    sim.threads.settle();
    assert!(disk.files().len() < files / 2);
    assert_eq!(disk.deleted_open_files(), 0);
}

#[test]
fn the_files_are_smaller_on_a_disk_with_little_space() {
    let disk = SimDisk::with_holes();
    disk.set_capacity(Some(330 << 20));
    let mut sim = simulation(&disk, 100, 64 << 20, 2000);
    sim.threads.settle();
    assert_eq!(disk.file(Path::new(JOURNAL[0])).map(|file| file.len() >> 20), Some(5));
    let syncs = disk.count(Kind::SyncData);
    sim.round().expect("the disk works");
    assert_eq!(disk.count(Kind::SyncData) - syncs, 1);
    sim.check(&disk.if_power_cut(None), "with smaller files");
}

#[test]
fn idle_logs_give_their_descriptors_to_busy_ones() {
    let disk = disk_with_journal_of(FILE_BYTES);
    let mut sim = simulation(&disk, 60, FILE_BYTES, 64);
    let mut syncs_of = |logs: std::ops::Range<usize>| {
        let (before, logs) = (disk.count(Kind::SyncData), Vec::from_iter(logs));
        logs.iter().try_for_each(|log| sim.append(*log)).and_then(|()| sim.sync(&logs)).expect("the disk works");
        sim.threads.settle();
        disk.count(Kind::SyncData) - before
    };
    assert_eq!([syncs_of(0..32), syncs_of(32..60)], [1, 28]);
    assert_eq!([(); 3].map(|()| syncs_of(32..60))[2], 1);
}

#[test]
fn a_failure_that_the_journal_gets_also_fails_the_sync_of_the_log() {
    let disk = disk_with_journal();
    let mut sim = Simulation::new(&disk, 0);
    // After the names, three batches fill the first journal file.
    (0..4).for_each(|_| sim.round().expect("the disk works"));
    (0..2).for_each(|log| sim.append(log).expect("the disk works"));
    let (wal, threads, failing) = (sim.logs[0].wal.clone(), sim.threads.clone(), disk.clone());
    let (report, outcome) = std::sync::mpsc::channel();
    // The syncs are those of the second journal file, of log 0, and of log 1.
    disk.meanwhile(Kind::SyncData, move || {
        failing.clone().meanwhile(Kind::SyncData, move || {
            failing.fail(Kind::SyncData, Some(ErrorKind::Other));
            failing.clone().meanwhile(Kind::SyncData, move || {
                failing.fail(Kind::SyncData, None);
                // It is too large for the journal.
                let run = run_of(wal.state().end.0, 1, 0, 0, 100_000);
                drop(Pending::start(|done| wal.append(run, done).expect("the log has not failed yet")));
                let synced = threads.drive(Pending::start(|done| wal.sync(wal.state().end, done)));
                report.send(synced.is_ok()).expect("the test waits");
            });
        });
    });
    sim.sync(&[1]).expect("the journal works");
    sim.threads.settle();
    assert_eq!(outcome.try_recv(), Ok(false));
}

#[test]
fn rounds_that_exceed_a_batch_share_the_next_one() {
    // A batch has half of a file.
    let disk = disk_with_journal_of(256 << 10);
    let mut sim = simulation(&disk, 100, 256 << 10, 2000);
    (0..100).try_for_each(|log| sim.append_run(log, 1, 2000)).expect("the disk works");
    let syncs = disk.count(Kind::SyncData);
    sim.sync(&Vec::from_iter(0..100)).expect("the disk works");
    assert_eq!(disk.count(Kind::SyncData) - syncs, 2);
    sim.check(&disk.if_power_cut(None), "after two batches");
}

#[test]
fn a_failed_batch_reports_neither_its_rounds_nor_later_ones_as_durable() {
    for is_second in [false, true] {
        let disk = disk_with_journal_of(256 << 10);
        let mut sim = simulation(&disk, 100, 256 << 10, 2000);
        (0..100).try_for_each(|log| sim.append_run(log, 1, 2000)).expect("the disk works");
        let fail: fn(&SimDisk) = |disk| disk.fail(Kind::SyncData, Some(ErrorKind::Other));
        if is_second {
            before_the_second_sync(&disk, fail)
        } else {
            fail(&disk)
        }
        sim.sync(&Vec::from_iter(0..100)).expect_err("the syncs fail");
        let durable = sim.logs.iter().filter(|it| it.durable_end == it.wal.state().end).count();
        assert!(if is_second { (1..100).contains(&durable) } else { durable == 0 }, "{durable} logs are durable");
        sim.check(&disk.if_power_cut(None), "after a failed batch");
    }
}

#[test]
fn only_logs_that_are_synced_alone_get_zeros_ahead() {
    let is_preallocated = |disk: SimDisk, file_bytes| {
        let mut sim = simulation(&disk, 1, file_bytes, 2000);
        (0..8).try_for_each(|_| sim.append_run(0, 1, 50).and_then(|()| sim.sync(&[0]))).expect("the disk works");
        let mut segments = disk.files().into_iter().filter(|path| path.extension().is_some_and(|it| it == "log"));
        segments.any(|path| disk.file(&path).is_some_and(|bytes| bytes.ends_with(&[0; 100])))
    };
    assert!(is_preallocated(SimDisk::with_holes(), 0));
    assert!(!is_preallocated(disk_with_journal_of(FILE_BYTES), FILE_BYTES));
}

/// Syncs large runs of two logs. `meanwhile` gets the second log during the sync of the first.
fn while_a_round_waits(meanwhile: fn(&dyn Wal)) -> (SimDisk, Simulation) {
    let (disk, mut sim) = in_the_journal(2, 2000);
    for log in 0..2 {
        sim.logs[log].wal.segmented().expect("it has segments").set_segment_bytes(1 << 30);
        sim.append_run(log, 1, 100_000).expect("the disk works");
    }
    let waiting = sim.logs[1].wal.clone();
    let end = waiting.state().end;
    disk.meanwhile(Kind::SyncData, move || meanwhile(&*waiting));
    sim.sync(&[0, 1]).expect("the disk works");
    assert!(sim.logs[1].wal.state().written_end > end);
    (disk, sim)
}

fn assert_segments_are_durable(disk: &SimDisk, count: usize) {
    let mut segments = disk.files();
    segments.retain(|name| name.extension().is_some_and(|kind| kind == "log"));
    assert_eq!(segments.len(), count);
    let after = disk.if_power_cut(None);
    assert!(segments.iter().all(|name| after.file(name) == disk.file(name)));
}

fn write_one(wal: &dyn Wal) {
    let run = run_of(wal.state().end.0, 1, 0, 0, 100);
    drop(Pending::start(|done| wal.append(run, done).expect("the log works")));
    wal.write_queued();
}

#[test]
fn a_round_covers_what_was_written_while_it_waited() {
    let (disk, sim) = while_a_round_waits(write_one);
    let state = sim.logs[1].wal.state();
    assert_eq!(state.durable_end, state.end);
    assert_segments_are_durable(&disk, 2);
}

#[test]
fn a_round_does_not_cover_a_segment_that_began_while_it_waited() {
    let (disk, sim) = while_a_round_waits(|wal| {
        wal.segmented().expect("it has segments").roll();
        write_one(wal);
    });
    sim.threads.settle();
    assert_segments_are_durable(&disk, 3);
}

#[test]
fn the_sync_after_a_large_one_is_not_delayed() {
    for (run_kib, is_delayed) in [(30, true), (34, false)] {
        let mut sim = simulation(&disk_with_journal_of(FILE_BYTES), 0, FILE_BYTES, 2000);
        for partition in 0..4 {
            let how = OpenOptions { mode: OpenMode::CreateNew, segment_bytes: 1 << 20 };
            let wal = sim.threads.drive(sim.engine.open(id(partition), how)).expect("a new log");
            sim.logs.push(Known { wal, runs: Vec::new(), durable_end: Offset::ZERO, before: None });
        }
        sim.round().expect("the disk works");
        (0..4).try_for_each(|log| sim.append_run(log, 1, run_kib << 10)).expect("the disk works");
        sim.sync(&[0, 1, 2, 3]).expect("the disk works");

        sim.append(0).expect("the disk works");
        let wal = sim.logs[0].wal.clone();
        let _sync = Pending::start(|done| wal.sync(wal.state().end, done));
        sim.threads.settle();
        assert_eq!(wal.state().durable_end < wal.state().end, is_delayed, "four runs of {run_kib} KiB");
    }
}
