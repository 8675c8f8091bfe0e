//! Limits of the engine: memory, open files, and the work of opening a log.

use crate::bench::{Bench, LOG, bytes_of, options};
use chronik_base::ids::Offset;
use chronik_base::pending::Pending;
use chronik_base::wal::{OpenMode, OpenOptions, ReadRange, Refused, WalEngine};
use chronik_conformance::wal::{Log, run_of};
use chronik_kit::disk::{Kind, SimDisk};
use chronik_storage_segment::{SegmentEngine, SegmentOptions, StartError};
use futures::executor::block_on;

#[test]
fn one_process_at_a_time_uses_a_data_directory() {
    let dir = tempfile::tempdir().expect("a temporary directory can be created");
    let start = || SegmentEngine::start(dir.path().join("a").join("b"), SegmentOptions::default());
    let first = start().expect("the directory is not in use");
    assert!(matches!(start().err(), Some(StartError::InUse { .. })));
    block_on(first.close()).expect("an engine without logs can be closed");
    assert!(start().is_ok(), "a closed engine must release the directory");
}

#[test]
fn impossible_options_are_refused() {
    let dir = tempfile::tempdir().expect("a temporary directory can be created");
    let options = SegmentOptions { open_files_max: 0, ..SegmentOptions::default() };
    let error = SegmentEngine::start(dir.path().to_owned(), options).err().expect("no file could be open");
    assert_eq!(error.to_string(), "open_files_max must be at least 8");
}

#[test]
fn open_files_and_cached_bytes_stay_bounded_however_many_logs_there_are() {
    let dir = tempfile::tempdir().expect("a temporary directory can be created");
    let bounded = SegmentOptions { open_files_max: 10, tail_cache_bytes: 100_000, ..SegmentOptions::default() };
    let engine = SegmentEngine::start(dir.path().to_owned(), bounded).expect("the directory is free");
    block_on(async {
        for _ in 0..3 {
            for number in 0..60 {
                let log = Log::open(&engine, number).await;
                log.fill(30).await;
                log.sync().await;
                assert!(engine.open_files() <= 10);
                assert!(engine.usage().memory_bytes <= 100_000 + 10_000);
            }
        }
    });
}

#[test]
fn runs_from_before_a_reset_do_not_evict_newer_runs() {
    const CACHE_BYTES: u64 = 1 << 20;
    let dir = tempfile::tempdir().expect("a temporary directory can be created");
    let options = SegmentOptions { tail_cache_bytes: CACHE_BYTES, ..SegmentOptions::default() };
    let engine = SegmentEngine::start(dir.path().to_owned(), options).expect("the directory is free");
    block_on(async {
        let log = Log::open(&engine, 1).await;
        let append = async |base| log.append(run_of(base, 1, 0, 0, 10_000)).await;
        for base in 0..300 {
            append(base).await;
        }
        log.reset(0).await.expect("the log can be reset");
        for base in 0..300 {
            append(base).await;
            let written = 10_000 * (base as u64 + 1);
            // Only a small part of the cache is evicted at once.
            assert!(engine.usage().memory_bytes >= written.min(CACHE_BYTES * 3 / 4), "after {base}");
        }
    });
}

#[test]
fn unwritten_bytes_are_limited_and_further_appends_are_refused_as_busy() {
    let disk = SimDisk::with_holes();
    let small = SegmentOptions { unwritten_bytes_max: 1 << 20, ..options() };
    let bench = Bench::open_with(&disk, 1, small).expect("an empty disk is usable");
    let mut ordered = Vec::new();
    let why = loop {
        match bench.log.order(run_of(ordered.len() as i64, 1, 0, 0, 1000)) {
            Ok(append) => ordered.push(append),
            Err(why) => break why,
        }
    };
    assert_eq!(why, Refused::Busy);
    assert!(ordered.len() > 900 && ordered.len() <= 1 << 10, "{}", ordered.len());
    let next = ordered.len() as i64;
    bench.log.wal.write_queued();
    for append in ordered {
        bench.threads.drive(append).expect("the disk works");
    }
    bench.append(run_of(next, 1, 0, 0, 1000)).expect("there is space again");
}

/// Number of disk reads that opening the log takes.
fn reads_to_open(disk: &SimDisk) -> usize {
    let before = disk.count(Kind::Read);
    let bench = Bench::open(disk, 1).expect("the disk works");
    assert!(bench.log.state().end > Offset(0));
    disk.count(Kind::Read) - before
}

#[test]
fn opening_a_closed_log_reads_none_of_its_data() {
    let disk = SimDisk::with_holes();
    let bench = Bench::open(&disk, 1).expect("an empty disk is usable");
    bench.fill(200);
    let segments = bench.log.segmented().map_or(0, |segmented| segmented.segments().len());
    assert!(segments > 10);
    bench.close().expect("the disk works");
    // Per segment: the index summary and the header of the last frame. A read ends when it returns no more data.
    assert!(reads_to_open(&disk.if_killed()) <= 3 * segments);
}

#[test]
fn opening_after_a_crash_reads_only_data_after_the_last_checkpoint() {
    let disk = SimDisk::with_holes();
    let often = SegmentOptions { checkpoint_bytes: 1 << 20, ..options() };
    let bench = Bench::open_with(&disk, 1, often).expect("an empty disk is usable");
    let how = OpenOptions { mode: OpenMode::Existing, segment_bytes: 1 << 30 };
    let log = Log { wal: bench.threads.drive(bench.engine.open(LOG, how)).expect("it is open") };
    if let Some(segmented) = log.segmented() {
        segmented.set_segment_bytes(1 << 30);
    }
    for base in 0..100 {
        bench.append(run_of(base, 1, 0, base, 100_000)).expect("the disk works");
        bench.threads.settle();
    }
    let killed = disk.if_power_cut(None);
    let bytes: usize = killed.files().iter().filter_map(|name| killed.file(name)).map(|bytes| bytes.len()).sum();
    assert!(bytes > 8_000_000, "a log without sync requests must be synced periodically: {bytes}");
    // Reads of 1 MiB each.
    let reads = reads_to_open(&disk.if_killed());
    assert!(reads < 10, "{reads} reads for 10 MB, of which the index covers all but the last 1 or 2 MB");
    let again = Bench::open(&disk.if_killed(), 1).expect("the disk works");
    let found = again
        .threads
        .drive(Pending::start(|done| again.log.wal.offset_for_timestamp(chronik_base::time::Timestamp(55), done)));
    assert!(found.is_ok_and(|offset| offset == Some(Offset(55))));
}

#[test]
fn written_data_is_written_back_once_and_before_a_sync() {
    let disk = SimDisk::with_holes();
    let ranges = SegmentOptions { write_back_bytes: 1000, ..options() };
    let bench = Bench::open_with(&disk, 1, ranges).expect("an empty disk is usable");
    if let Some(segmented) = bench.log.segmented() {
        segmented.set_segment_bytes(1 << 30);
    }
    let append = |base| bench.append(run_of(base, 1, 0, base, 300)).expect("the disk works");
    // Each run has 364 bytes with its header. The first range starts with the first 1000 bytes; runs written during the
    // job form one more range.
    (0..8).for_each(append);
    bench.threads.settle();
    assert_eq!(disk.written_back(), [0..3 * 364, 3 * 364..8 * 364]);
    (8..10).for_each(append);
    bench.threads.settle();
    assert_eq!(disk.written_back().len(), 2, "a range that is too short must not be written back yet");
    bench.sync().expect("the disk works");
    (10..12).for_each(append);
    bench.threads.settle();
    assert_eq!(disk.written_back().len(), 2, "synced data must not be written back");
}

#[test]
fn a_lost_index_file_is_rebuilt() {
    let disk = SimDisk::with_holes();
    let bench = Bench::open(&disk, 1).expect("an empty disk is usable");
    let runs = bench.fill(100);
    bench.sync().expect("the disk works");
    bench.threads.settle();
    use chronik_storage_segment::disk::Disk;
    for name in disk.files().into_iter().filter(|name| name.extension().is_some_and(|kind| kind == "index")) {
        disk.remove_file(&name).expect("it was listed");
    }
    let (bytes, _, error) = bench.read_from(Offset(0));
    assert!(error.is_none() && bytes == crate::bench::bytes_of(&runs), "the open log must be readable");
    let again = Bench::open(&disk.if_killed(), 1).expect("the disk works");
    let (bytes, _, error) = again.read_from(Offset(0));
    assert!(error.is_none() && bytes == crate::bench::bytes_of(&runs), "the reopened log must be readable");
}

#[test]
fn a_read_takes_little_more_from_the_file_than_its_offsets_need() {
    // Extents of one run, tables, and both.
    for sizes in [&[1_000][..], &[16_000], &[1_000, 200_000, 30_000, 9_000, 20]] {
        let (disk, options) = (SimDisk::with_holes(), SegmentOptions { format: 2, write_ahead_bytes: 0, ..options() });
        let open = || Bench::open_with(&disk, 1, options.clone()).expect("the disk works");
        let bench = open();
        bench.log.segmented().expect("segments").set_segment_bytes(1 << 30);
        let count = 1_500_000 * sizes.len() / sizes.iter().sum::<usize>();
        let runs: Vec<_> = (0..count).map(|n| run_of(2 * n as i64, 2, 0, 0, sizes[n % sizes.len()])).collect();
        for run in &runs {
            bench.append(run.clone()).expect("the disk works");
            bench.threads.settle();
        }
        let check = |bench: &Bench| {
            // An odd limit lies within a run.
            for (from, offsets) in (0..count - 10).step_by(count / 15).flat_map(|n| [1, 2, 7, 20].map(|it| (n, it))) {
                let (base, before) = (runs[from].base, disk.read_bytes());
                let range = ReadRange { from: base, upto: base + offsets, max_bytes: 2 << 20, min_one: true };
                let chunk = bench.threads.drive(Pending::start(|done| bench.log.wal.read(range, done))).expect("read");
                let (wanted, read) = (bytes_of(&runs[from..from + offsets as usize / 2]), disk.read_bytes() - before);
                assert!(chunk.bytes.to_bytes() == wanted.to_bytes(), "{sizes:?} {range:?}");
                assert!(read < wanted.len() + (100 << 10), "{sizes:?} {range:?}: {read} bytes were read");
            }
        };
        check(&bench);
        // An index file covers the runs from now on.
        bench.close().expect("the disk works");
        drop(bench);
        check(&open());
    }
}

#[test]
fn a_start_does_not_read_what_was_durable_when_a_value_was_stored() {
    let read_after_kill = |stores_value: bool| {
        let options = SegmentOptions { checkpoint_bytes: 64 << 20, write_ahead_bytes: 0, ..options() };
        let bench = Bench::open_with(&SimDisk::default(), 1, options.clone()).expect("an empty disk is usable");
        bench.log.segmented().expect("the engine has segments").set_segment_bytes(1 << 30);
        while bench.log.state().bytes < 1 << 20 {
            bench.fill(100);
        }
        bench.sync().expect("the disk works");
        if stores_value {
            let stored =
                Pending::start(|done| bench.log.wal.meta_put(vec![("key".into(), Some("value".into()))], done));
            bench.threads.drive(stored).expect("the disk works");
        }
        let disk = bench.disk.if_killed();
        let before = disk.read_bytes();
        let again = Bench::open_with(&disk, 1, options).expect("the log is intact");
        assert_eq!(again.log.state().end, bench.log.state().end);
        disk.read_bytes() - before
    };
    assert!(read_after_kill(false) >= 1 << 20);
    assert!(read_after_kill(true) < 100 << 10);
}
