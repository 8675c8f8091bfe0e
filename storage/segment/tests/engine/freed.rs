//! The space of deleted records is freed, also if their segment has newer ones. The log works as before.

use crate::bench::Bench;
use chronik_base::ids::Offset;
use chronik_base::pending::{Done, Inbox, Pending};
use chronik_base::wal::{ReadRange, Run, WalEngine, WalError};
use chronik_conformance::wal::{Log, run_of};
use chronik_kit::disk::{Kind, SimDisk};
use chronik_kit::threads::SimThreads;
use chronik_storage_segment::disk::HostDisk;
use chronik_storage_segment::{SegmentEngine, SegmentOptions};
use futures::executor::block_on;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

const MIB: u64 = 1 << 20;
/// Ten runs take almost a mebibyte.
const RUN_BYTES: usize = 100_000;

fn run(number: i64) -> Run {
    run_of(number, 1, (number / 40) as i32, 1_000 + number, RUN_BYTES)
}

async fn append(log: &Log, numbers: std::ops::Range<i64>) {
    for number in numbers {
        log.append(run(number)).await;
    }
    log.sync().await;
}

async fn start(directory: &Path) -> (SegmentEngine, Log) {
    let options = SegmentOptions { tail_cache_bytes: 1, ..SegmentOptions::default() };
    let engine = SegmentEngine::start(directory.to_owned(), options).expect("the directory is free");
    let log = Log::open_with(&engine, 1, 1 << 30).await;
    (engine, log)
}

/// The files of the only log with this extension.
fn files(directory: &Path, extension: &str) -> Vec<PathBuf> {
    let log = std::fs::read_dir(directory).expect("a directory").map(|entry| entry.expect("an entry").path());
    let log = log.into_iter().find(|path| path.is_dir()).expect("a log");
    let files = std::fs::read_dir(log).expect("a directory").map(|entry| entry.expect("an entry").path());
    files.filter(|path| path.extension().is_some_and(|found| found == extension)).collect()
}

fn used_bytes(directory: &Path) -> u64 {
    files(directory, "log").iter().map(|path| path.metadata().expect("a file").blocks() * 512).sum()
}

/// Checks everything that the log can be asked.
async fn check(log: &Log, start: i64, end: i64) {
    assert_eq!((log.state().start, log.state().end), (Offset(start), Offset(end)));
    let all = log.read_all(Offset(start)).await;
    assert!(all == (start..end).flat_map(|number| run(number).bytes).collect(), "the records from {start} to {end}");
    assert_eq!(log.offset_for_timestamp(0).await, Some(Offset(start)));
    assert_eq!(log.offset_for_timestamp(1_000 + end - 1).await, Some(Offset(end - 1)));
    assert_eq!(log.state().max_timestamp.0, 1_000 + end - 1);
}

#[test]
fn the_space_of_deleted_records_is_freed_inside_a_segment() {
    let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a directory");
    let path = directory.path();
    block_on(async {
        let (engine, log) = start(path).await;
        append(&log, 0..100).await;
        assert!(used_bytes(path) > 9 * MIB);
        // The segment that receives appends.
        log.truncate_prefix(50).await.expect("the disk works");
        assert!(used_bytes(path) < 6 * MIB, "{} bytes are in use", used_bytes(path));
        assert!(log.state().bytes < 6 * MIB, "{:?}", log.state());
        check(&log, 50, 100).await;
        append(&log, 100..120).await;
        log.wal.segmented().expect("segments").roll();
        append(&log, 120..130).await;
        log.truncate_prefix(80).await.expect("the disk works");
        assert!(used_bytes(path) < 6 * MIB, "{} bytes are in use", used_bytes(path));
        check(&log, 80, 130).await;
        let state = log.state();
        engine.close().await.expect("it closes");

        let (engine, log) = start(path).await;
        assert_eq!(log.state(), state);
        check(&log, 80, 130).await;
        log.truncate_suffix(110).await.expect("the disk works");
        check(&log, 80, 110).await;
        append(&log, 110..115).await;
        engine.close().await.expect("it closes");
        // A crash after a truncation leaves no index file, so all of the segment is read.
        files(path, "index").iter().for_each(|index| std::fs::remove_file(index).expect("removed"));
        for _ in 0..2 {
            let (engine, log) = start(path).await;
            check(&log, 80, 115).await;
            assert!(log.state().bytes < 5 * MIB && used_bytes(path) < 5 * MIB, "{:?}", log.state());
            engine.close().await.expect("it closes");
        }
        let (engine, log) = start(path).await;
        // The index file is damaged while the log is open.
        files(path, "index").iter().for_each(|index| std::fs::write(index, b"damaged").expect("written"));
        check(&log, 80, 115).await;
        engine.close().await.expect("it closes");
    });
}

#[test]
fn format_2_frees_whole_extents_and_keeps_the_last_bytes() {
    let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a directory");
    let path = directory.path();
    block_on(async {
        let (engine, log) = start(path).await;
        log.segmented().expect("segments").allow_format(2);
        append(&log, 0..1).await;
        // Waits for the change of the format, too. Tables then begin with the runs 1, 65 and 129.
        Pending::start(|done| log.wal.meta_put(Vec::new(), done)).await.expect("stored");
        // Right after the sync of a single run, such large runs would begin no table.
        engine.close().await.expect("it closes");
        let (engine, log) = start(path).await;
        append(&log, 1..100).await;
        engine.close().await.expect("it closes");
        // A block of the index begins with run 100, inside a table.
        let (engine, log) = start(path).await;
        append(&log, 100..140).await;
        let start_of = |runs: u64| log.segmented().expect("segments").start_of_last(runs * (RUN_BYTES as u64 + 64));
        assert_eq!([11, 12, 40, 41, 75].map(start_of), [129, 100, 100, 65, 65].map(|base| Some(Offset(base))));
        log.truncate_prefix(110).await.expect("the disk works");
        assert!(used_bytes(path) < 8 * MIB, "{} bytes are in use", used_bytes(path));
        check(&log, 110, 140).await;
        engine.close().await.expect("it closes");
        files(path, "index").iter().for_each(|index| std::fs::remove_file(index).expect("removed"));
        check(&start(path).await.1, 110, 140).await;
    });
}

#[test]
fn damage_after_the_start_of_the_log_is_still_found() {
    let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a directory");
    block_on(async {
        let (engine, log) = start(directory.path()).await;
        append(&log, 0..50).await;
        log.truncate_prefix(30).await.expect("the disk works");
        append(&log, 50..60).await;
        engine.close().await.expect("it closes");
    });
    let [segment] = &files(directory.path(), "log")[..] else { panic!("one segment") };
    let mut bytes = std::fs::read(segment).expect("read");
    bytes[40 * RUN_BYTES] ^= 1;
    std::fs::write(segment, bytes).expect("written");
    files(directory.path(), "index").iter().for_each(|index| std::fs::remove_file(index).expect("removed"));
    let options = SegmentOptions::default();
    let engine = SegmentEngine::start(directory.path().to_owned(), options).expect("the directory is free");
    let log = block_on(engine.list()).expect("listed").remove(0);
    let how = chronik_base::wal::OpenOptions { mode: chronik_base::wal::OpenMode::Existing, segment_bytes: 1 << 30 };
    let opened = block_on(engine.open(log, how)).map(|log| log.state());
    assert!(matches!(opened, Err(chronik_base::wal::EngineError::Corrupt { .. })), "{opened:?}");
}

#[test]
fn the_start_of_the_last_bytes_is_a_run_in_any_segment() {
    let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a directory");
    block_on(async {
        let (_engine, log) = start(directory.path()).await;
        append(&log, 0..50).await;
        let segmented = log.wal.segmented().expect("segments");
        segmented.roll();
        append(&log, 50..100).await;
        let start_of = |runs: u64| segmented.start_of_last(runs * (RUN_BYTES as u64 + 64));
        assert_eq!([10, 30, 60].map(start_of), [Some(Offset(90)), Some(Offset(70)), Some(Offset(40))]);
        assert_eq!(start_of(45), None, "there is not enough before it in its segment");
        assert_eq!(start_of(200), None, "the log has less");
    });
}

#[test]
fn a_read_whose_records_are_freed_meanwhile_reports_no_damage() {
    for is_by_time in [false, true] {
        let disk = SimDisk::with_holes();
        let bench = Bench::open(&disk, 1).expect("an empty disk is usable");
        bench.log.segmented().expect("segments").set_segment_bytes(1 << 30);
        (0..30).for_each(|number| bench.append(run(number)).expect("the disk works"));
        bench.sync().expect("the disk works");
        let log = Log { wal: bench.log.wal.clone() };
        let threads = bench.threads.clone();
        // The next read knows its position.
        let first = ReadRange { from: Offset(0), upto: Offset(1), max_bytes: 1, min_one: true };
        threads.drive(Pending::start(|done| log.wal.read(first, done))).expect("it is intact");
        disk.meanwhile(Kind::Read, move || threads.drive(log.truncate_prefix(20)).expect("the disk works"));
        if is_by_time {
            assert_eq!(bench.threads.drive(bench.log.offset_for_timestamp(0)), Some(Offset(20)));
        } else {
            let (.., error) = bench.read_from(Offset(1));
            assert!(matches!(error, Some(WalError::OutOfRange { start: Offset(20), .. })), "{error:?}");
        }
    }
}

#[test]
fn payloads_that_are_freed_after_their_table_was_read_are_not_returned() {
    let disk = SimDisk::with_holes();
    let bench = Bench::open_with(&disk, 1, crate::bench::options_for(1)).expect("an empty disk is usable");
    bench.log.segmented().expect("segments").set_segment_bytes(1 << 30);
    for number in 0..80 {
        bench.append(run(number)).expect("the disk works");
        bench.threads.settle();
    }
    bench.sync().expect("the disk works");
    let read = |from| {
        let range = ReadRange { from: Offset(from), upto: Offset(80), max_bytes: RUN_BYTES, min_one: true };
        bench.threads.drive(Pending::start(|done| bench.log.wal.read(range, done))).map(|chunk| chunk.next_offset)
    };
    // The next read knows its position, so it reads the table and then the payload.
    read(4).expect("it is intact");
    let log = Log { wal: bench.log.wal.clone() };
    let threads = bench.threads.clone();
    let delete = move || threads.drive(log.truncate_prefix(75)).expect("the disk works");
    bench.disk.meanwhile(Kind::Read, move || disk.meanwhile(Kind::Read, delete));
    let outcome = read(5);
    assert!(matches!(outcome, Err(WalError::OutOfRange { start: Offset(75), .. })), "{outcome:?}");
}

/// Records the space that a log uses when a call completes.
struct UsedAtCompletion {
    directory: PathBuf,
    bytes: OnceLock<u64>,
}

impl Inbox<Result<(), WalError>> for UsedAtCompletion {
    fn deliver(&self, _: u64, outcome: Result<(), WalError>) {
        outcome.expect("the disk works");
        self.bytes.get_or_init(|| used_bytes(&self.directory));
    }
}

#[test]
fn space_is_freed_only_after_a_pending_truncation() {
    let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a directory");
    let path = directory.path();
    let disk = HostDisk::take(path.to_owned()).expect("the directory is free");
    let threads = SimThreads::new(1);
    let engine =
        SegmentEngine::over(Arc::new(disk), Arc::new(threads.clone()), SegmentOptions::default()).expect("it starts");
    let used = Arc::new(UsedAtCompletion { directory: path.to_owned(), bytes: OnceLock::new() });
    threads.drive(async {
        let log = Log::open_with(&engine, 1, 1 << 30).await;
        append(&log, 0..50).await;
        log.wal.segmented().expect("segments").roll();
        append(&log, 50..52).await;
        // Closing writes the index files. Without them, nothing is freed during a truncation anyway.
        log.close().await.expect("it closes");
        let log = Log::open_with(&engine, 1, 1 << 30).await;
        let _completes_later = log.wal.truncate_prefix(Offset(45), Done::new(used.clone(), 0));
        log.truncate_suffix(51).await.expect("the disk works");
        check(&log, 45, 51).await;
    });
    assert!(used.bytes.get().is_some_and(|bytes| *bytes > 4 * MIB), "{:?} bytes were in use", used.bytes);
    assert!(used_bytes(path) < 3 * MIB, "{} bytes are in use", used_bytes(path));
}
