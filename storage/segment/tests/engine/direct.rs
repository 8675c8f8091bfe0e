//! Direct writes on the simulated disk, which refuses unaligned ones.

#[cfg(all(target_os = "linux", not(feature = "portable")))]
mod real_files;

use crate::bench::{Bench, Failure, LOG, bytes_of, options, options_for, path};
use chronik_base::ids::Offset;
use chronik_base::pending::Pending;
use chronik_base::rng::Rng;
use chronik_base::wal::{OpenMode, OpenOptions, Run, Segmented, WalEngine, WalError};
use chronik_conformance::wal::{Log, run_of};
use chronik_kit::disk::{Kind, SimDisk};
use chronik_storage_segment::SegmentOptions;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

const FROM_BYTES: usize = 3000;
const LARGE: usize = 5000;
const SMALL: usize = 300;
const JOURNAL_BYTES: u64 = 64 << 10;

fn direct(options: SegmentOptions) -> SegmentOptions {
    SegmentOptions { direct_from_bytes: FROM_BYTES as u64, ..options }
}

fn with_journal(mut options: SegmentOptions) -> (SimDisk, SegmentOptions) {
    let disk = SimDisk::with_holes();
    for name in ["journal-0", "journal-1"] {
        disk.put_file(Path::new(name), vec![0; JOURNAL_BYTES as usize]);
    }
    options.sync.journal_bytes = JOURNAL_BYTES;
    (disk, options)
}

fn segmented(bench: &Bench) -> &dyn Segmented {
    bench.log.segmented().expect("it has segments")
}

fn synced_always(bench: Bench) -> Bench {
    segmented(&bench).set_segment_bytes(60_000);
    segmented(&bench).set_syncs_each_append(true);
    bench
}

fn open(disk: &SimDisk) -> Bench {
    synced_always(Bench::open_with(disk, 1, direct(options())).expect("the log is intact"))
}

fn next_run(bench: &Bench, bytes: usize) -> Run {
    let base = bench.log.state().end.0;
    run_of(base, 1, 0, base, bytes)
}

/// Appends and syncs runs of these sizes, one after the other.
fn store(bench: &Bench, sizes: &[usize]) -> Vec<Run> {
    let one = |bytes: &usize| {
        let run = next_run(bench, *bytes);
        bench.append(run.clone()).expect("the disk works");
        bench.sync().expect("the disk works");
        bench.threads.settle();
        run
    };
    sizes.iter().map(one).collect()
}

fn first_segment() -> PathBuf {
    path(&format!("{:020}.log", 0))
}

#[track_caller]
fn assert_survives_power_cut(disk: &SimDisk, runs: &[Run]) {
    let again = Bench::open(&disk.if_power_cut(None), 1).expect("the log is intact");
    assert!(again.read_from(Offset(0)).0 == bytes_of(runs));
}

#[test]
fn only_large_rounds_of_logs_that_sync_each_append_are_direct_and_never_on_the_calling_thread() {
    let disk = SimDisk::default();
    let bench = open(&disk);
    let mut runs = store(&bench, &[SMALL, FROM_BYTES - 65]);
    segmented(&bench).set_syncs_each_append(false);
    runs.extend(store(&bench, &[LARGE]));
    assert_eq!(disk.direct_segment_writes(), 0);

    segmented(&bench).set_syncs_each_append(true);
    let writes = disk.count(Kind::Write);
    for _ in 0..2 {
        runs.push(next_run(&bench, FROM_BYTES / 2));
        drop(bench.log.order(runs[runs.len() - 1].clone()).expect("there is room"));
    }
    bench.log.wal.write_queued();
    assert_eq!(disk.count(Kind::Write), writes, "the caller must not wait for the device");
    bench.threads.settle();
    assert_eq!((disk.count(Kind::Write) - writes, disk.direct_segment_writes()), (1, 1));
    assert_survives_power_cut(&disk, &runs);
}

#[test]
fn the_last_block_comes_from_memory_and_returns_to_the_page_cache_before_a_buffered_write() {
    let disk = SimDisk::default();
    let bench = open(&disk);
    let mut runs = store(&bench, &[LARGE, LARGE, LARGE]);
    assert_eq!((disk.direct_segment_writes(), disk.count(Kind::Read)), (3, 0));
    let writes = disk.count(Kind::Write);
    runs.extend(store(&bench, &[SMALL]));
    assert_eq!(disk.count(Kind::Write) - writes, 2);
    runs.extend(store(&bench, &[LARGE]));
    assert_eq!((disk.direct_segment_writes(), disk.count(Kind::Read)), (4, 1));
    assert_survives_power_cut(&disk, &runs);
}

#[test]
fn sealed_and_closed_segments_have_the_same_bytes_as_without_direct_writes() {
    // The first run ends with its block, and the last one needs several buffers.
    let sizes = [4096 - 64, LARGE, SMALL, 30_000, LARGE, 30_000, SMALL, LARGE, 5 << 20];
    let [with, without] = [direct(options()), options()].map(|options| {
        let disk = SimDisk::default();
        let options = SegmentOptions { write_ahead_bytes: 0, ..options };
        let bench = synced_always(Bench::open_with(&disk, 1, options).expect("an empty disk is usable"));
        store(&bench, &sizes[..2]);
        let active_bytes = disk.file(&first_segment()).expect("it exists").len();
        store(&bench, &sizes[2..]);
        let sealed = disk.file(&first_segment());
        bench.close().expect("the disk works");
        let all = Vec::from_iter(disk.files().into_iter().map(|name| (disk.file(&name), name)));
        (disk.direct_segment_writes(), active_bytes, (sealed, all))
    });
    assert_eq!((with.0, without.0), (9, 0));
    assert_eq!((with.1, without.1), (2 * 3 * 4096, 4096 + 64 + LARGE), "the window is as large as the segment");
    assert!(with.2 == without.2);
}

#[test]
fn headers_of_an_open_table_in_the_last_block_are_kept_and_direct_runs_begin_no_table() {
    let disk = SimDisk::default();
    let options = SegmentOptions { format: 2, table_from_bytes: 1, direct_from_bytes: 1, ..options() };
    let bench = synced_always(Bench::open_with(&disk, 1, options).expect("an empty disk is usable"));
    segmented(&bench).set_syncs_each_append(false);
    // The first run changes the format. The table begins in the middle of a block, so its last slots share one with the payloads.
    let mut runs = store(&bench, &[2000, 10]);
    segmented(&bench).set_syncs_each_append(true);
    let writes = disk.count(Kind::Write);
    runs.extend(store(&bench, &[10; 70]));
    assert_eq!((disk.direct_segment_writes(), disk.count(Kind::Write) - writes), (70, 70 + 63));
    assert_survives_power_cut(&disk, &runs);
}

#[test]
fn a_nearly_full_disk_gets_no_window() {
    let disk = SimDisk::default();
    disk.set_capacity(Some(50 << 20));
    store(&open(&disk), &[LARGE]);
    assert_eq!((disk.direct_segment_writes(), disk.file(&first_segment()).map(|file| file.len())), (1, Some(8192)));
}

#[test]
fn writes_are_buffered_from_the_first_refusal_of_the_file_system_on() {
    let disk = SimDisk::default();
    let bench = open(&disk);
    let mut runs = store(&bench, &[LARGE]);
    disk.set_refuses_direct_writes(true);
    runs.extend(store(&bench, &[LARGE]));
    disk.set_refuses_direct_writes(false);
    runs.extend(store(&bench, &[LARGE]));
    assert_eq!(disk.direct_segment_writes(), 1);
    assert_survives_power_cut(&disk, &runs);
}

#[test]
fn a_write_is_buffered_while_there_is_no_second_descriptor() {
    let disk = SimDisk::default();
    let bench = open(&disk);
    let mut runs = store(&bench, &[SMALL]);
    disk.fail_as(Kind::Open, rustix::io::Errno::MFILE.raw_os_error());
    runs.extend(store(&bench, &[LARGE]));
    assert_eq!((disk.direct_segment_writes(), bench.engine.open_files()), (0, 1));
    disk.fail(Kind::Open, None);
    runs.extend(store(&bench, &[LARGE]));
    assert_eq!((disk.direct_segment_writes(), bench.engine.open_files()), (1, 2), "the descriptor is counted");
    assert_survives_power_cut(&disk, &runs);
    bench.close().expect("the disk works");
    assert_eq!(bench.engine.open_files(), 0);
}

#[test]
fn a_direct_write_that_finds_the_disk_full_is_not_lost() {
    for free_bytes in [0, 100, 4096, 4500, 9000] {
        let disk = SimDisk::default();
        let bench = open(&disk);
        let mut runs = store(&bench, &[SMALL]);
        disk.set_capacity(Some((crate::bench::used_bytes(&disk) + free_bytes) as u64));
        runs.push(next_run(&bench, 2 * LARGE));
        let written = bench.log.order(runs[1].clone()).expect("the engine does not know yet that the disk is full");
        bench.log.wal.write_queued();
        bench.threads.settle();
        assert_eq!((disk.direct_segment_writes(), bench.log.state().written_end), (1, Offset(1)));
        disk.set_capacity(None);
        bench.threads.drive(written).expect("there is space again");
        bench.sync().expect("the disk works");
        assert_survives_power_cut(&disk, &runs);
    }
}

#[test]
fn a_failed_direct_write_fails_the_log() {
    let disk = SimDisk::default();
    let bench = open(&disk);
    let runs = store(&bench, &[LARGE]);
    disk.fail(Kind::Write, Some(ErrorKind::Other));
    let writes = disk.count(Kind::Write);
    assert!(matches!(bench.append(next_run(&bench, LARGE)), Err(Failure::Failed(WalError::Failed(_)))));
    assert_eq!((disk.count(Kind::Write) - writes, disk.direct_segment_writes()), (1, 2));
    assert_survives_power_cut(&disk, &runs);
}

#[test]
fn no_write_is_direct_until_the_data_from_before_a_crash_is_written_again() {
    let first = SimDisk::default();
    let mut runs = Bench::open(&first, 1).expect("an empty disk is usable").fill(3);
    let disk = first.if_killed();
    let bench = synced_always(Bench::open_unsynced(&disk, 1, direct(options())).expect("the log is intact"));
    runs.extend(store(&bench, &[LARGE]));
    assert_eq!(disk.direct_segment_writes(), 0);
    runs.extend(store(&bench, &[LARGE]));
    assert_eq!(disk.direct_segment_writes(), 1);
    assert_survives_power_cut(&disk, &runs);
}

#[test]
fn no_write_is_direct_while_the_journal_is_replayed() {
    let (disk, options) = with_journal(direct(options()));
    let bench = Bench::open_with(&disk, 1, options).expect("an empty disk is usable");
    store(&bench, &[SMALL, SMALL]);
    disk.fail(Kind::Write, Some(ErrorKind::Other));
    assert!(bench.append(next_run(&bench, SMALL)).is_err() && bench.close().is_err());
    disk.fail(Kind::Write, None);

    let other = bench.threads.drive(Log::open(&bench.engine, 2));
    other.segmented().expect("it has segments").set_syncs_each_append(true);
    let (wal, threads) = (other.wal.clone(), bench.threads.clone());
    disk.meanwhile(Kind::Write, move || threads.drive(Log { wal }.append(run_of(0, 1, 0, 0, LARGE))));
    let how = OpenOptions { mode: OpenMode::Existing, segment_bytes: 2000 };
    bench.threads.drive(bench.engine.open(LOG, how)).expect("the disk works again");
    assert_eq!((other.state().written_end, disk.direct_segment_writes()), (Offset(1), 0));
    bench.threads.drive(other.append(run_of(1, 1, 0, 0, LARGE)));
    assert_eq!(disk.direct_segment_writes(), 1);
}

#[test]
fn runs_and_a_close_that_arrive_during_a_direct_write_complete_even_if_the_sync_fails() {
    for (closes, sync_fails) in [(false, false), (true, false), (true, true)] {
        let disk = SimDisk::default();
        let bench = open(&disk);
        let late = Log { wal: bench.log.wal.clone() };
        let (sender, receiver) = std::sync::mpsc::channel();
        disk.meanwhile(Kind::Write, move || {
            let written = late.order(run_of(1, 1, 0, 0, SMALL)).expect("there is room");
            late.wal.write_queued();
            let closed = closes.then(|| Pending::start(|done| late.wal.close(done)));
            sender.send((written, closed)).expect("the test waits");
        });
        disk.fail(Kind::SyncData, sync_fails.then_some(ErrorKind::Other));
        bench.append(next_run(&bench, LARGE)).expect("written");
        let (written, closed) = receiver.try_recv().expect("the write has begun");
        assert_eq!(bench.threads.drive(written).is_ok(), !sync_fails);
        assert_eq!(closed.map(|closed| bench.threads.drive(closed).is_ok()), closes.then_some(!sync_fails));
        assert_eq!(disk.direct_segment_writes(), 1);
    }
}

/// What a log may contain after a crash.
#[derive(Default)]
struct Permitted {
    runs: Vec<Run>,
    /// The runs before a truncation that has not completed.
    before: Option<Vec<Run>>,
    durable_end: Offset,
}

impl Permitted {
    /// Applies one random operation. Appends do not wait, so they meet rounds in all their states. `None` after a failure.
    fn step(&mut self, bench: &Bench, rng: &mut Rng) -> Option<()> {
        match rng.below(16) {
            0 if !self.runs.is_empty() => {
                let kept = self.runs.len() - 1 - rng.index(self.runs.len().min(4));
                self.before = Some(self.runs.clone());
                self.runs.truncate(kept);
                self.durable_end = self.durable_end.min(Offset(kept as i64));
                bench.truncate_suffix(kept as i64).ok()?;
                self.before = None;
            }
            1 => segmented(bench).roll(),
            2..=5 => drop(bench.sync().ok()?),
            6 | 7 => drop(bench.threads.step()),
            _ => {
                let bytes = if rng.once_in(3) { FROM_BYTES + rng.index(9000) } else { rng.index(900) };
                let run = run_of(self.runs.len() as i64, 1, 0, rng.below(1 << 20) as i64, bytes);
                drop(bench.log.order(run.clone()).ok()?);
                self.runs.push(run);
                bench.log.wal.write_queued();
            }
        }
        self.durable_end = self.durable_end.max(bench.log.state().durable_end);
        Some(())
    }

    fn check(&self, bench: &Bench, what: &str) {
        let (bytes, end, error) = bench.read_from(Offset(0));
        assert!(error.is_none() && end >= self.durable_end, "{what}: {end} of {}, {error:?}", self.durable_end);
        let fits = |runs: &Vec<Run>| runs.get(..end.0 as usize).is_some_and(|runs| bytes_of(runs) == bytes);
        assert!(fits(&self.runs) || self.before.as_ref().is_some_and(fits), "{what}: the runs differ");
    }
}

#[test]
fn direct_rounds_between_journal_rounds_tables_and_truncations_survive_power_cuts() {
    let (mut direct_writes, mut mixed_runs) = (0, 0);
    for seed in 0..150 {
        let (disk, buffered) = with_journal(options_for(seed));
        let bench = synced_always(Bench::open_with(&disk, seed, direct(buffered.clone())).expect("it is empty"));
        let mut rng = Rng(seed);
        let mut permitted = Permitted::default();
        disk.stop_at(Some(disk.operations() + 1 + rng.below(300)));
        if (0..80).all(|_| permitted.step(&bench, &mut rng).is_some()) {
            disk.stop_at(None);
        }
        let what = format!("seed {seed}");
        for left in [disk.if_killed(), disk.if_power_cut(None), disk.if_power_cut(Some(Rng(seed)))] {
            permitted.check(&Bench::open_with(&left, 1, buffered.clone()).expect(&what), &what);
        }
        direct_writes += disk.direct_segment_writes();
        let has_journal = disk.file(Path::new("journal-0")).is_some_and(|bytes| bytes[0] != 0);
        mixed_runs += usize::from(has_journal && disk.direct_segment_writes() > 1);
    }
    assert!(direct_writes > 500 && mixed_runs > 50, "{direct_writes} direct writes, {mixed_runs} mixed runs");
}
