//! How batches are built, written and reported: from memory, directly, and larger with many sync threads.

use super::*;
use chronik_storage_segment::SyncFilesystem;
use chronik_storage_segment::threads::{Job, Lane, Threads};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

const MIB: usize = 1 << 20;

/// Logs with large segments, whose names are durable.
fn simulation(disk: &SimDisk, threads: Arc<CountingThreads>, logs: i32, mut options: SegmentOptions) -> Simulation {
    options.sync.journal_bytes = disk.file(Path::new(JOURNAL[0])).expect("it exists").len() as u64;
    options.open_files_max = 1000;
    let engine = SegmentEngine::over(Arc::new(disk.clone()), threads.clone(), options).expect("the disk works");
    let mut sim = Simulation::of(engine, threads.inner.clone(), logs, 1);
    sim.logs.iter().for_each(|known| known.wal.segmented().expect("it has segments").set_segment_bytes(1 << 30));
    round(&mut sim, 10).expect("the disk works");
    sim
}

/// Appends a run to each log, and syncs them.
fn round(sim: &mut Simulation, run_bytes: usize) -> Result<(), WalError> {
    let all = Vec::from_iter(0..sim.logs.len());
    all.iter().try_for_each(|log| sim.append_run(*log, 1, run_bytes))?;
    sim.sync(&all)
}

fn with_sync_threads(threads: usize) -> SegmentOptions {
    let mut options = SegmentOptions::default();
    options.sync.threads = threads;
    options
}

/// The lengths of the batches that follow each other from the beginning of a journal file.
fn batch_bytes(disk: &SimDisk, name: &str) -> Vec<usize> {
    let file = disk.file(Path::new(name)).expect("it exists");
    let mut rest = &file[..];
    let mut lengths = Vec::new();
    while rest.starts_with(b"cRj1") {
        let body_bytes = u32::from_le_bytes(*rest[24..].first_chunk().expect("a header")) as usize;
        let length = (32 + body_bytes).next_multiple_of(4096);
        lengths.push(length);
        rest = &rest[length..];
    }
    lengths
}

/// Counts the groups of rounds that are reported together.
struct CountingThreads {
    inner: SimThreads,
    reports: AtomicUsize,
}

fn threads() -> Arc<CountingThreads> {
    Arc::new(CountingThreads { inner: SimThreads::new(1), reports: AtomicUsize::new(0) })
}

impl Threads for CountingThreads {
    fn run(&self, lane: Lane, job: Job) {
        self.inner.run(lane, job);
    }

    fn run_after(&self, wait: Duration, lane: Lane, job: Job) {
        self.inner.run_after(wait, lane, job);
    }

    fn now(&self) -> Option<Duration> {
        self.inner.now()
    }

    fn report_together(&self, report: &mut dyn FnMut()) {
        self.reports.fetch_add(1, Ordering::Relaxed);
        report();
    }
}

#[test]
fn batches_from_memory_equal_those_from_files_and_need_no_read() {
    for format in [1, 2] {
        let journal_and_reads = |tail_cache_bytes| {
            let disk = disk_with_journal_of(MIB as u64);
            let options = SegmentOptions { tail_cache_bytes, format, table_from_bytes: 30, ..options() };
            let mut sim = simulation(&disk, threads(), 2, options);
            let mut reads = 0;
            // Each log fills several tables, and is truncated in between.
            for number in 0..80 {
                (0..number % 7).try_for_each(|run| sim.append(run % 2)).expect("the disk works");
                let reads_before = disk.count(Kind::Read);
                sim.sync(&[0, 1]).expect("the disk works");
                reads += disk.count(Kind::Read) - reads_before;
                if number % 30 == 29 {
                    sim.cut(0).expect("the disk works");
                }
            }
            assert_eq!(disk.log_in_format_2().is_some(), format == 2);
            sim.check(&disk.if_power_cut(None), &format!("format {format}, cache of {tail_cache_bytes} bytes"));
            (disk.file(Path::new(JOURNAL[0])), reads)
        };
        let [files, mixed, memory] = [0, 2000, 1 << 20].map(journal_and_reads);
        assert!(files.0 == memory.0 && files.0 == mixed.0, "format {format}");
        assert!(memory.1 == 0 && (1..files.1).contains(&mixed.1), "reads: {:?}", [files.1, mixed.1, memory.1]);
    }
}

#[test]
fn batches_are_written_directly_if_the_disk_allows_it_and_a_descriptor_is_free() {
    let disk = disk_with_journal_of(MIB as u64);
    let mut sim = simulation(&disk, threads(), 4, SegmentOptions::default());
    let mut direct_writes_of_round = |what: &str| {
        let direct_writes = disk.direct_writes();
        let syncs = disk.count(Kind::SyncData);
        round(&mut sim, 20_000).expect("the disk works");
        assert_eq!(disk.count(Kind::SyncData) - syncs, 1, "{what}");
        let count = disk.direct_writes() - direct_writes;
        disk.fail(Kind::Open, None);
        sim.check(&disk.if_power_cut(None), what);
        count
    };
    disk.fail_as(Kind::Open, libc::EMFILE);
    assert_eq!(direct_writes_of_round("without a descriptor"), 0);
    assert_eq!(direct_writes_of_round("with one"), 1);
    disk.set_refuses_direct_writes(true);
    assert_eq!(direct_writes_of_round("refused"), 0);
    disk.set_refuses_direct_writes(false);
    assert_eq!(direct_writes_of_round("after a refusal"), 0);
}

#[test]
fn many_threads_coalesce_more_logs_and_share_their_reports() {
    for (sync_threads, syncs, reports) in [(8, 2, 2), (16, 1, 10)] {
        let disk = disk_with_journal_of(MIB as u64);
        let threads = threads();
        let mut sim = simulation(&disk, threads.clone(), 300, with_sync_threads(sync_threads));
        let syncs_before = disk.count(Kind::SyncData);
        threads.reports.store(0, Ordering::Relaxed);
        round(&mut sim, 100).expect("the disk works");
        assert_eq!(disk.count(Kind::SyncData) - syncs_before, syncs, "{sync_threads} threads");
        assert_eq!(threads.reports.load(Ordering::Relaxed), reports, "{sync_threads} threads");
        sim.check(&disk.if_power_cut(None), &format!("{sync_threads} threads"));
    }
}

/// Earlier releases recognise a file that they have partly overwritten by the other one being full.
#[test]
fn many_threads_write_larger_batches_and_still_fill_the_files() {
    let disk = disk_with_journal_of(16 * MIB as u64);
    let mut sim = simulation(&disk, threads(), 31, with_sync_threads(32));
    // After eight rounds, the file has space for more than 1 MiB, but not for a whole round.
    (0..10).try_for_each(|_| round(&mut sim, 60_000)).expect("the disk works");
    sim.threads.settle();
    let [first, second] = JOURNAL.map(|name| batch_bytes(&disk, name));
    assert!(first[1..=8].iter().all(|bytes| *bytes > 31 * 60_000), "{first:?}");
    assert!(first.iter().sum::<usize>() > 15 * MIB, "{first:?}");
    assert!(second[0] == 4096 && second[1] > MIB, "{second:?}");

    disk.meanwhile(Kind::SyncData, {
        let disk = disk.clone();
        move || disk.stop_at(Some(disk.operations()))
    });
    round(&mut sim, 60_000).expect_err("the power fails");
    assert_eq!(batch_bytes(&disk, JOURNAL[1]).len(), second.len() + 1, "a large batch is written, but not synced");
    sim.check(&disk.if_power_cut(Some(Rng(1))), "with a torn batch");
}

fn syncs_of_round(disk: &SimDisk, sim: &mut Simulation, run_bytes: usize) -> usize {
    let before = disk.count(Kind::SyncData);
    round(sim, run_bytes).expect("the disk works");
    disk.count(Kind::SyncData) - before
}

#[test]
fn medium_rounds_share_a_sync_while_the_disk_is_fast() {
    // With the slow clock, only the first trial of 4 MiB uses the journal.
    for (sync_ms, syncs) in [(0, [1; 6]), (50, [1, 1, 1, 1, 13, 15])] {
        let disk = disk_with_journal_of(8 * MIB as u64);
        let mut sim = simulation(&disk, threads(), 15, SegmentOptions::default());
        sim.threads.set_clock_step(Duration::from_millis(sync_ms));
        assert_eq!([(); 6].map(|()| syncs_of_round(&disk, &mut sim, 65_600)), syncs);
        sim.check(&disk.if_power_cut(None), &format!("syncs of {sync_ms} ms"));
    }
}

#[test]
fn a_medium_round_is_written_once_if_it_is_alone_or_the_file_system_may_be_synced() {
    for (logs, filesystem) in [(1, SyncFilesystem::Never), (8, SyncFilesystem::Always)] {
        let disk = disk_with_journal_of(2 * MIB as u64);
        let mut options = SegmentOptions::default();
        options.sync.filesystem = filesystem;
        let mut sim = simulation(&disk, threads(), logs, options);
        let batches = batch_bytes(&disk, JOURNAL[0]);
        assert_eq!(syncs_of_round(&disk, &mut sim, 65_600), 1);
        assert_eq!(batch_bytes(&disk, JOURNAL[0]), batches);
    }
}

#[test]
fn medium_rounds_survive_power_failures_between_other_rounds_and_truncations() {
    let mut with_medium_rounds = 0;
    for seed in 0..12 {
        let disk = disk_with_journal_of(MIB as u64);
        let options = SegmentOptions { tail_cache_bytes: 200_000, ..options_for(seed) };
        let mut sim = simulation(&disk, threads(), 3, options);
        disk.stop_at(Some(disk.operations() + 30 + sim.rng.below(200)));
        for run_bytes in [66_000, 300, 90_000, 100_000].into_iter().cycle() {
            let log = sim.pick();
            let cuts = sim.rng.once_in(3);
            if round(&mut sim, run_bytes).is_err() || cuts && sim.cut(log).is_err() {
                break;
            }
        }
        with_medium_rounds += usize::from(batch_bytes(&disk, JOURNAL[0]).iter().any(|bytes| *bytes > 2 * 66_000));
        sim.check(&disk.if_power_cut(Some(Rng(seed))), &format!("seed {seed}"));
    }
    assert!(with_medium_rounds >= 8, "{with_medium_rounds}");
}
