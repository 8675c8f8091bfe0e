//! The journal, which makes small rounds of several logs durable together. Durable data must survive power failures and
//! failed operations at any point, and truncations, resets and deletions in between.

use crate::bench::{bytes_of, options, options_for};
use chronik_base::ids::{LogId, Offset, TopicId};
use chronik_base::pending::Pending;
use chronik_base::rng::Rng;
use chronik_base::wal::{OpenMode, OpenOptions, ReadRange, Run, Wal, WalEngine, WalError};
use chronik_conformance::wal::run_of;
use chronik_kit::disk::{Kind, SimDisk};
use chronik_kit::threads::SimThreads;
use chronik_storage_segment::{SegmentEngine, SegmentOptions};
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;

mod batches;
mod busy;
mod clearing;
mod damage;
mod many_logs;

const JOURNAL: [&str; 2] = ["journal-0", "journal-1"];

/// Space for a few batches, so that the engine alternates between the two files.
const JOURNAL_BYTES: u64 = 16 << 10;

const LOGS: i32 = 4;

fn id(partition: i32) -> LogId {
    LogId { topic: TopicId([9; 16]), partition }
}

/// A disk with a journal that was created but never used.
fn disk_with_journal() -> SimDisk {
    disk_with_journal_of(JOURNAL_BYTES)
}

fn disk_with_journal_of(file_bytes: u64) -> SimDisk {
    let disk = SimDisk::with_holes();
    for name in JOURNAL {
        disk.put_file(Path::new(name), vec![0; file_bytes as usize]);
    }
    disk
}

/// The expected state of a log.
struct Known {
    wal: Arc<dyn Wal>,
    runs: Vec<Run>,
    /// Highest end that was reported as durable.
    durable_end: Offset,
    /// The runs before a change whose completion was not observed. After a crash, either state is permitted.
    before: Option<Vec<Run>>,
}

struct Simulation {
    threads: SimThreads,
    engine: SegmentEngine,
    logs: Vec<Known>,
    rng: Rng,
}

fn start(disk: &SimDisk, threads: &SimThreads) -> SegmentEngine {
    start_with(disk, threads, options())
}

fn start_with(disk: &SimDisk, threads: &SimThreads, options: SegmentOptions) -> SegmentEngine {
    let mut options = SegmentOptions { free_bytes_min: 1000, ..options };
    options.sync.journal_bytes = JOURNAL_BYTES;
    SegmentEngine::over(Arc::new(disk.clone()), Arc::new(threads.clone()), options).expect("the disk works")
}

fn open(engine: &SegmentEngine, threads: &SimThreads, partition: i32, mode: OpenMode) -> Arc<dyn Wal> {
    let how = OpenOptions { mode, segment_bytes: 4000 };
    threads.drive(engine.open(id(partition), how)).expect("the log is intact")
}

impl Simulation {
    fn new(disk: &SimDisk, seed: u64) -> Self {
        let threads = SimThreads::new(seed);
        // Some seeds have slow syncs, after which logs wait for further runs.
        threads.set_clock_step(std::time::Duration::from_millis(seed % 3));
        let mut options = SegmentOptions { table_from_bytes: 30, ..options_for(seed) };
        // Higher seeds also build batches partly from memory, report their rounds in several jobs, or use the page cache.
        if seed & 4 != 0 {
            options.tail_cache_bytes = 3000;
        }
        if seed & 8 != 0 {
            options.sync.threads = 16;
            options.reports_per_job = 1;
        }
        disk.set_refuses_direct_writes(seed % 7 == 6);
        let engine = start_with(disk, &threads, options);
        Self::of(engine, threads, LOGS, seed)
    }

    fn of(engine: SegmentEngine, threads: SimThreads, logs: i32, seed: u64) -> Self {
        let log = |partition| Known {
            wal: open(&engine, &threads, partition, OpenMode::CreateNew),
            runs: Vec::new(),
            durable_end: Offset::ZERO,
            before: None,
        };
        let logs = (0..logs).map(log).collect();
        Self { threads, engine, logs, rng: Rng(seed) }
    }

    fn pick(&mut self) -> usize {
        self.rng.below(self.logs.len() as u64) as usize
    }

    fn append(&mut self, log: usize) -> Result<(), WalError> {
        let (records, bytes) = (1 + self.rng.below(3) as i64, self.rng.below(700) as usize);
        self.append_run(log, records, bytes)
    }

    fn append_run(&mut self, log: usize, records: i64, bytes: usize) -> Result<(), WalError> {
        let known = &mut self.logs[log];
        let base = known.wal.state().end.0;
        let run = run_of(base, records, 0, base, bytes);
        let wal = known.wal.clone();
        let mut refused = None;
        let (run_, refused_) = (run.clone(), &mut refused);
        let ordered = Pending::start(move |done| {
            wal.append(run_, done).unwrap_or_else(|rejected| {
                *refused_ = Some(rejected.why);
                chronik_base::pending::Started::Now(Err(WalError::Closed))
            })
        });
        known.wal.write_queued();
        let outcome = self.threads.drive(ordered);
        if refused.is_none() {
            // The run was ordered, even if the write failed.
            self.logs[log].runs.push(run);
        }
        outcome.map(|_| ())
    }

    /// Syncs several logs at the same time, so that their rounds wait together.
    fn sync(&mut self, logs: &[usize]) -> Result<(), WalError> {
        let syncs: Vec<_> = logs
            .iter()
            .map(|&log| {
                let wal = self.logs[log].wal.clone();
                Pending::start(move |done| wal.sync(wal.state().end, done))
            })
            .collect();
        let mut outcome = Ok(());
        for sync in syncs {
            outcome = outcome.and(self.threads.drive(sync).map(|_| ()));
        }
        for known in &mut self.logs {
            known.durable_end = known.durable_end.max(known.wal.state().durable_end);
        }
        outcome
    }

    fn cut(&mut self, log: usize) -> Result<(), WalError> {
        let keep = self.rng.below(self.logs[log].runs.len() as u64 + 1) as usize;
        let known = &mut self.logs[log];
        let from = known.runs.get(keep).map_or(known.wal.state().end, |run| run.base);
        known.before = Some(known.runs.clone());
        known.runs.truncate(keep);
        known.durable_end = known.durable_end.min(from);
        let wal = known.wal.clone();
        let outcome = self.threads.drive(Pending::start(move |done| wal.truncate_suffix(from, done)));
        self.settle_change(log, outcome)
    }

    fn reset(&mut self, log: usize) -> Result<(), WalError> {
        let known = &mut self.logs[log];
        let start = known.wal.state().end + self.rng.below(2) as i64;
        known.before = Some(std::mem::take(&mut known.runs));
        known.durable_end = Offset::ZERO;
        let wal = known.wal.clone();
        let outcome = self.threads.drive(Pending::start(move |done| wal.reset(start, done)));
        self.settle_change(log, outcome)
    }

    fn settle_change(&mut self, log: usize, outcome: Result<(), WalError>) -> Result<(), WalError> {
        if outcome.is_ok() {
            self.logs[log].before = None;
        }
        outcome
    }

    /// Deletes the log and creates a new one with the same name.
    fn delete(&mut self, log: usize) -> Result<(), WalError> {
        let known = &mut self.logs[log];
        known.before = Some(std::mem::take(&mut known.runs));
        known.durable_end = Offset::ZERO;
        let gone = |_| WalError::Closed;
        self.threads.drive(self.engine.delete(id(log as i32))).map_err(gone)?;
        let how = OpenOptions { mode: OpenMode::CreateNew, segment_bytes: 4000 };
        self.logs[log].wal = self.threads.drive(self.engine.open(id(log as i32), how)).map_err(gone)?;
        self.settle_change(log, Ok(()))
    }

    fn step(&mut self) -> Result<(), WalError> {
        let log = self.pick();
        match self.rng.below(20) {
            0 => self.cut(log),
            1 => self.reset(log),
            2 => self.delete(log),
            3..=8 => {
                let first = self.pick();
                let logs: Vec<_> = (0..self.logs.len()).filter(|&log| log == first || self.rng.below(4) > 0).collect();
                self.sync(&logs)
            }
            _ => self.append(log),
        }
    }

    /// Starts an engine on `disk` and checks that every log contains all durable data and no data that it never had.
    fn check(&self, disk: &SimDisk, what: &str) {
        let threads = SimThreads::new(1);
        let engine = start(disk, &threads);
        for (partition, known) in self.logs.iter().enumerate() {
            let what = format!("{what}, log {partition}");
            let wal = open(&engine, &threads, partition as i32, OpenMode::CreateIfMissing);
            known.check(&wal, &threads, &what);
        }
    }
}

impl Known {
    fn check(&self, wal: &Arc<dyn Wal>, threads: &SimThreads, what: &str) {
        let state = wal.state();
        let (mut bytes, mut at) = (chronik_base::payload::Payload::new(), state.start);
        while at < state.end {
            let range = ReadRange { from: at, upto: state.end, max_bytes: 4000, min_one: true };
            let chunk = threads.drive(Pending::start(|done| wal.read(range, done))).expect("the runs can be read");
            at = chunk.next_offset;
            bytes.append(chunk.bytes);
        }
        // The current runs, or the runs before an unfinished change.
        let fits = |runs: &[Run]| {
            let from = runs.iter().position(|run| run.base >= state.start).unwrap_or(runs.len());
            (from..=runs.len()).any(|upto| bytes_of(&runs[from..upto]) == bytes)
        };
        assert!(
            fits(&self.runs) || self.before.as_ref().is_some_and(|before| fits(before)),
            "{what}: {} bytes from {} to {} differ from the written data",
            bytes.len(),
            state.start,
            state.end,
        );
        assert!(state.end >= self.durable_end, "{what}: {} was durable, found {state:?}", self.durable_end);
    }
}

#[test]
fn durable_data_survives_power_failures_at_any_operation() {
    let mut through_the_journal = 0;
    for seed in 0..400 {
        let disk = disk_with_journal();
        let mut sim = Simulation::new(&disk, seed);
        let began = disk.operations();
        let cut_at = began + 1 + sim.rng.below(900);
        disk.stop_at(Some(cut_at));
        for _ in 0..200 {
            if sim.step().is_err() {
                break;
            }
        }
        let used = |name: &str| disk.file(Path::new(name)).is_some_and(|bytes| bytes[0] != 0);
        through_the_journal += JOURNAL.iter().filter(|name| used(name)).count();
        for pieces in [None, Some(Rng(seed))] {
            let what = format!("seed {seed}, power failure at operation {}", cut_at - began);
            let left = disk.if_power_cut(pieces);
            // A second power failure may happen during the replay of the journal.
            for again in [5, 20, 60] {
                let trying = left.if_killed();
                trying.stop_at(Some(again));
                let threads = SimThreads::new(seed);
                let mut options = options();
                options.sync.journal_bytes = JOURNAL_BYTES;
                drop(SegmentEngine::over(Arc::new(trying.clone()), Arc::new(threads), options));
                sim.check(&trying.if_power_cut(Some(Rng(again))), &format!("{what}, and a second one at {again}"));
            }
            sim.check(&left, &what);
        }
    }
    assert!(through_the_journal > 300, "the journal was used too rarely: {through_the_journal}");
}

#[test]
fn failed_operations_lose_no_durable_data() {
    for seed in 0..300 {
        let disk = disk_with_journal();
        let mut sim = Simulation::new(&disk, seed);
        let kind = [Kind::SyncData, Kind::Write, Kind::SyncDir][sim.rng.below(3) as usize];
        for _ in 0..3 {
            for _ in 0..sim.rng.below(60) {
                sim.step().expect("the disk works");
            }
            disk.fail(kind, Some(ErrorKind::Other));
            for _ in 0..sim.rng.below(4) {
                let log = sim.pick();
                let _may_fail = if sim.rng.below(2) == 0 { sim.append(log) } else { sim.sync(&[0, 1, 2, 3]) };
            }
            while sim.threads.step() {}
            disk.fail(kind, None);
            let what = format!("seed {seed}, after {kind:?} failed");
            sim.check(&disk.if_power_cut(None), &what);
            // Failed logs are opened again in the same process and continue with the data that is found.
            for log in 0..sim.logs.len() {
                let again = open(&sim.engine, &sim.threads, log as i32, OpenMode::Existing);
                sim.logs[log].check(&again, &sim.threads, &what);
                let end = again.state().end;
                let known = &mut sim.logs[log];
                known.runs.retain(|run| run.next_offset <= end);
                known.wal = again;
            }
        }
    }
}

#[test]
fn one_sync_covers_many_logs_and_a_clean_shutdown_leaves_an_empty_journal() {
    let disk = disk_with_journal();
    let mut sim = Simulation::new(&disk, 1);
    for log in 0..4 {
        sim.append(log).expect("the disk works");
    }
    sim.sync(&[0, 1, 2, 3]).expect("the disk works");
    let syncs = disk.count(Kind::SyncData);
    for log in 0..4 {
        sim.append(log).expect("the disk works");
    }
    sim.sync(&[0, 1, 2, 3]).expect("the disk works");
    assert_eq!(
        disk.count(Kind::SyncData) - syncs,
        1,
        "the names of the files are durable and the rounds are small, so one sync must suffice"
    );
    sim.check(&disk.if_power_cut(None), "before the logs' own files are synced");

    sim.threads.drive(sim.engine.close()).expect("the disk works");
    let (cut, threads) = (disk.if_power_cut(None), SimThreads::new(2));
    sim.check(&cut.if_killed(), "after the logs' own files are synced");
    let writes = cut.count(Kind::Write);
    drop(start(&cut, &threads));
    assert_eq!(cut.count(Kind::Write), writes, "there must be nothing to replay");
}

#[test]
fn the_next_sync_is_delayed_only_after_many_logs_shared_one() {
    for (logs, waits) in [(1, false), (2, false), (3, true), (4, true)] {
        let mut sim = Simulation::new(&disk_with_journal(), 1);
        let all: Vec<usize> = (0..logs).collect();
        // The first sync makes the names of the files durable, which the journal does not do.
        for _ in 0..2 {
            all.iter().for_each(|log| sim.append(*log).expect("the disk works"));
            sim.sync(&all).expect("the disk works");
        }
        all.iter().for_each(|log| sim.append(*log).expect("the disk works"));
        let wals: Vec<_> = all.iter().map(|log| sim.logs[*log].wal.clone()).collect();
        let ends: Vec<_> = wals.iter().map(|wal| wal.state().end).collect();
        let syncs: Vec<_> =
            wals.iter().zip(&ends).map(|(wal, end)| Pending::start(|done| wal.sync(*end, done))).collect();
        let durable = || wals.iter().zip(&ends).filter(|(wal, end)| wal.state().durable_end >= **end).count();
        sim.threads.settle();
        assert_eq!(durable(), if waits { 0 } else { logs }, "{logs} logs, before the delay");
        for sync in syncs {
            sim.threads.drive(sync).expect("the disk works");
        }
        assert_eq!(durable(), logs);
    }
}

#[test]
fn the_journal_is_created_after_many_concurrent_small_syncs_if_there_is_space() {
    for (capacity, made) in [(None, true), (Some(20 * JOURNAL_BYTES), false)] {
        let disk = SimDisk::with_holes();
        disk.set_capacity(capacity);
        let mut sim = Simulation::new(&disk, 1);
        for _ in 0..100 {
            for log in 0..4 {
                sim.append(log).expect("there is space");
            }
            sim.sync(&[0, 1, 2, 3]).expect("the disk works");
            sim.threads.settle();
            (0..4).for_each(|log| sim.reset(log).expect("the disk works"));
        }
        assert_eq!(disk.file(Path::new(JOURNAL[0])).is_some(), made, "capacity {capacity:?}");
    }
}

#[test]
fn the_journal_is_synced_in_steps_while_it_is_created() {
    let syncs_with_files_of = |mib: u64| {
        let disk = SimDisk::with_holes();
        let threads = SimThreads::new(1);
        let mut options = options();
        options.sync.journal_bytes = mib << 20;
        let engine = SegmentEngine::over(Arc::new(disk.clone()), Arc::new(threads.clone()), options);
        let mut sim = Simulation::of(engine.expect("the disk works"), threads, LOGS, 1);
        for _ in 0..1_000 {
            (0..4).for_each(|log| sim.append(log).expect("there is space"));
            let before = disk.count(Kind::SyncData);
            sim.sync(&[0, 1, 2, 3]).expect("the disk works");
            sim.threads.settle();
            if disk.file(Path::new(JOURNAL[0])).is_some() {
                return disk.count(Kind::SyncData) - before;
            }
        }
        panic!("no journal was created");
    };
    assert_eq!(syncs_with_files_of(4) - syncs_with_files_of(1), 2 * 3, "one sync for each MiB of both files");
}

#[test]
fn bytes_of_a_pending_truncation_are_not_added_after_the_void_entry() {
    let disk = disk_with_journal();
    let mut sim = Simulation::new(&disk, 2);
    for _ in 0..2 {
        (0..2).for_each(|log| sim.append(log).expect("the disk works"));
        sim.sync(&[0, 1]).expect("the disk works");
    }
    (0..4).for_each(|_| (0..2).for_each(|log| sim.append(log).expect("the disk works")));
    // Both logs are synced after the void entry was written and before the file is truncated.
    let (threads, wals) = (sim.threads.clone(), [sim.logs[0].wal.clone(), sim.logs[1].wal.clone()]);
    disk.meanwhile(Kind::SetLen, move || {
        for wal in wals {
            drop(Pending::start(|done| wal.sync(wal.state().end, done)));
        }
        threads.settle();
    });
    let keep = sim.logs[0].runs[3].next_offset;
    let wal = sim.logs[0].wal.clone();
    sim.threads.drive(Pending::start(move |done| wal.truncate_suffix(keep, done))).expect("the disk works");
    let (cut, threads) = (disk.if_power_cut(None), SimThreads::new(2));
    let again = open(&start(&cut, &threads), &threads, 0, OpenMode::Existing);
    assert_eq!(again.state().end, keep, "truncated data must not come back");
}

#[test]
fn runs_truncated_before_their_sync_do_not_overwrite_newer_runs() {
    for seed in 0..16 {
        check_truncation_before_sync(seed, true);
        check_truncation_before_sync(seed, false);
    }
}

/// Truncates a log's last segment with an unsynced run, while a sync of this log and another log is pending: either
/// after the rounds have begun or before.
fn check_truncation_before_sync(seed: u64, has_begun: bool) {
    let disk = disk_with_journal();
    let sim = Simulation::new(&disk, seed);
    let threads = sim.threads.clone();
    let [cut, other] = [0, 1].map(|log| sim.logs[log].wal.clone());
    let order = |wal: &Arc<dyn Wal>, base: i64, epoch: i32| {
        let (wal, run) = (wal.clone(), run_of(base, 1, epoch, 0, 1500));
        Pending::start(move |done| wal.append(run, done).expect("the append is accepted"))
    };
    let append = |wal: &Arc<dyn Wal>, base: i64, epoch: i32| {
        let ordered = order(wal, base, epoch);
        wal.write_queued();
        threads.drive(ordered).expect("the disk works");
    };
    let begin_sync = |wal: &Arc<dyn Wal>| Pending::start(|done| wal.sync(wal.state().end, done));
    let sync = |wal: &Arc<dyn Wal>| _ = threads.drive(begin_sync(wal)).expect("the disk works");
    // Two runs fill a segment, so the third starts a new one, and only the fourth is unsynced.
    (0..3).for_each(|base| append(&cut, base, 0));
    append(&other, 0, 0);
    threads.settle();
    sync(&cut);
    sync(&other);
    append(&cut, 3, 0);
    let written = order(&other, 1, 0);
    let syncs = [begin_sync(&cut), begin_sync(&other)];
    let (meanwhile, gone) = (threads.clone(), cut.clone());
    let truncate = move || {
        let truncated = Pending::start(|done| gone.truncate_suffix(Offset(2), done));
        meanwhile.drive(truncated).expect("the disk works");
    };
    match has_begun {
        true => disk.meanwhile(Kind::Write, truncate),
        false => truncate(),
    }
    for pending in syncs {
        threads.drive(pending).expect("the disk works");
    }
    threads.drive(written).expect("the disk works");
    assert_eq!(cut.state().end, Offset(2));
    (2..4).for_each(|base| append(&cut, base, 1));
    sync(&cut);
    assert_eq!(cut.state().durable_end, Offset(4));
    let (after, threads) = (disk.if_power_cut(None), SimThreads::new(2));
    let again = open(&start(&after, &threads), &threads, 0, OpenMode::Existing);
    assert_eq!(again.state().end, Offset(4));
    let last = ReadRange { from: Offset(3), upto: Offset(4), max_bytes: 1 << 20, min_one: true };
    let found = threads.drive(Pending::start(|done| again.read(last, done))).expect("the log is intact");
    assert!(
        found.bytes == run_of(3, 1, 1, 0, 1500).bytes,
        "seed {seed}, rounds begun: {has_begun}: durable data was lost"
    );
}

#[test]
fn a_batch_whose_sync_failed_is_not_replayed_over_newer_runs() {
    let disk = disk_with_journal();
    let mut sim = Simulation::new(&disk, 1);
    // Makes the names of the files durable, which the journal does not do.
    (0..2).for_each(|log| sim.append(log).expect("the disk works"));
    sim.sync(&[0, 1]).expect("the disk works");
    (0..2).for_each(|log| sim.append(log).expect("the disk works"));
    // The batch is in the journal file, but its sync fails. Both logs are then synced individually.
    let (full, mended) = (disk.clone(), disk.clone());
    disk.meanwhile(Kind::SyncData, move || {
        full.fail(Kind::SyncData, Some(ErrorKind::StorageFull));
        full.clone().meanwhile(Kind::SyncData, move || mended.fail(Kind::SyncData, None));
    });
    sim.sync(&[0, 1]).expect("their own files can be synced");
    let (wal, last) = (sim.logs[0].wal.clone(), sim.logs[0].runs.pop().expect("the log has runs"));
    let from = last.base;
    sim.threads.drive(Pending::start(move |done| wal.truncate_suffix(from, done))).expect("the disk works");
    let bytes = last.bytes.len();
    let run = run_of(from.0, last.next_offset.0 - from.0, 1, from.0, bytes);
    let (wal, run_) = (sim.logs[0].wal.clone(), run.clone());
    let ordered = Pending::start(move |done| wal.append(run_, done).expect("the append is accepted"));
    sim.logs[0].wal.write_queued();
    sim.threads.drive(ordered).expect("the disk works");
    sim.logs[0].runs.push(run);
    sim.sync(&[0]).expect("the disk works");
    sim.check(&disk.if_killed(), "the failed batch must not be replayed");
}
