//! File ranges that the kernel can send directly: only recently written data, and exactly the data that a read returns.

#[cfg(target_os = "linux")]
mod evicted;
pub mod loans;
mod recent;

use chronik_base::ids::Offset;
use chronik_base::pending::Pending;
use chronik_base::wal::{ChunkInFiles, ReadRange, WalEngine, WalError};
use chronik_conformance::wal::{Log, run_of};
use chronik_storage_segment::{SegmentEngine, SegmentOptions};
use futures::executor::block_on;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tempfile::TempDir;

pub const LARGE: usize = 200_000;

/// Not the default directory for temporary files, because its file system may not support reads of cached data only.
pub fn directory() -> TempDir {
    tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a directory can be made")
}

/// For an engine that keeps almost no data in its own memory. Its runs stay recent however slow the test is.
pub fn options() -> SegmentOptions {
    SegmentOptions { tail_cache_bytes: 1, send_from_files_for: Duration::MAX, ..SegmentOptions::default() }
}

fn start(directory: &Path) -> SegmentEngine {
    SegmentEngine::start(directory.to_owned(), options()).expect("the directory is free")
}

pub fn range(from: i64, upto: i64, max_bytes: usize) -> ReadRange {
    ReadRange { from: Offset(from), upto: Offset(upto), max_bytes, min_one: true }
}

/// Appends runs of ten records with the given lengths in bytes.
pub async fn append(log: &Log, runs: &[usize]) {
    for bytes in runs {
        let base = log.state().end.0;
        log.append(run_of(base, 10, 0, base, *bytes)).await;
    }
    log.sync().await;
}

pub async fn read(log: &Log, range: ReadRange) -> Result<(Offset, Offset, Vec<u8>), WalError> {
    let chunk = Pending::start(|done| log.wal.read(range, done)).await?;
    Ok((chunk.base, chunk.next_offset, chunk.bytes.to_bytes().to_vec()))
}

/// The data at the returned file positions.
pub fn contents(chunk: &ChunkInFiles) -> (Offset, Offset, Vec<u8>) {
    let mut all = Vec::new();
    for part in &chunk.parts {
        let file = File::from(part.file.as_fd().try_clone_to_owned().expect("a file"));
        let mut bytes = vec![0; part.bytes];
        file.read_exact_at(&mut bytes, part.position).expect("the file contains the whole range");
        all.extend(bytes);
    }
    (chunk.base, chunk.next_offset, all)
}

pub fn only_segment(directory: &Path) -> PathBuf {
    let logs = std::fs::read_dir(directory).expect("a directory").map(|entry| entry.expect("an entry").path());
    let log = logs.into_iter().find(|path| path.is_dir()).expect("a log");
    log.join(format!("{:020}.log", 0))
}

#[test]
fn only_ranges_with_a_short_run_are_refused_on_request() {
    let dir = directory();
    let engine = start(dir.path());
    block_on(async {
        let log = Log::open_with(&engine, 1, 1 << 30).await;
        append(&log, &[LARGE, 61, LARGE, 62, LARGE, LARGE]).await;
        let end = |from, upto| Some(log.wal.in_files_without_short_runs(range(from, upto, 1 << 20), 62)?.next_offset.0);
        assert_eq!([end(0, 10), end(0, 50), end(10, 50), end(20, 50)], [Some(10), None, None, Some(50)]);
        assert!(log.wal.in_files(range(0, 50, 1 << 20)).is_some());
    });
}

#[test]
fn medium_runs_of_format_2_are_one_range_for_each_extent() {
    const MEDIUM: usize = 16_000;
    let dir = directory();
    let engine = start(dir.path());
    block_on(async {
        let log = Log::open_with(&engine, 1, 1 << 30).await;
        log.segmented().expect("segments").allow_format(2);
        append(&log, &[MEDIUM]).await;
        // Waits for the change of the format, too.
        Pending::start(|done| log.wal.meta_put(Vec::new(), done)).await.expect("stored");
        append(&log, &[MEDIUM; 200]).await;
        // The first table begins with offset 10, the second with 650. The second is not read for a single run.
        for (from, upto, runs) in [(10, 2000, [64].as_slice()), (305, 2000, &[35, 30]), (700, 905, &[20])] {
            let requested = range(from, upto, 1 << 20);
            let found = log.wal.in_files(requested).expect("this process wrote the runs");
            assert_eq!(found.parts.iter().map(|part| part.bytes / MEDIUM).collect::<Vec<_>>(), runs);
            let same = ReadRange { upto: found.next_offset, ..requested };
            assert!(contents(&found) == read(&log, same).await.expect("the data is intact"), "from {from}");
        }
    });
}

#[test]
fn written_runs_are_found_in_their_files() {
    let dir = directory();
    let engine = start(dir.path());
    block_on(async {
        let log = Log::open_with(&engine, 1, 1 << 30).await;
        append(&log, &[LARGE; 6]).await;
        // The last run may still be in the tail and is served from there.
        let requested = range(0, 50, 1 << 20);
        let found_parts = log.wal.in_files(requested).expect("this process wrote the runs");
        assert_eq!(contents(&found_parts), read(&log, requested).await.expect("the data is intact"));
        assert_eq!((found_parts.parts.len(), found_parts.next_offset), (5, Offset(50)));
        // From inside a run up to a high watermark inside another run, with space for two runs.
        let requested = range(14, 47, 2 * LARGE + 10);
        let found_parts = log.wal.in_files(requested).expect("this process wrote the runs");
        assert_eq!(contents(&found_parts), read(&log, requested).await.expect("the data is intact"));
        assert_eq!((found_parts.base, found_parts.next_offset), (Offset(10), Offset(30)));
        // A first run that is too large is returned only if `min_one` is set.
        assert_eq!(log.wal.in_files(range(0, 50, 10)).expect("one").next_offset, Offset(10));
        assert!(log.wal.in_files(ReadRange { min_one: false, ..range(0, 50, 10) }).is_none());
        // Nothing past the end, and nothing after the log is closed.
        assert!(log.wal.in_files(range(60, 60, 1 << 20)).is_none());
        Pending::start(|done| log.wal.close(done)).await.expect("it closes");
        assert!(log.wal.in_files(range(0, 50, 1 << 20)).is_none());
    });
}

#[test]
fn small_runs_must_be_read() {
    let dir = directory();
    let engine = start(dir.path());
    block_on(async {
        let log = Log::open_with(&engine, 1, 1 << 30).await;
        // Ten runs that are small, then ten that are not.
        append(&log, &[&[9000; 10][..], &[64_000; 11], &[LARGE]].concat()).await;
        assert!(log.wal.in_files(range(0, 200, 1 << 20)).is_none());
        assert!(log.wal.in_files(range(100, 200, 1 << 20)).is_none(), "the next runs are expected to be small, too");
        let requested = range(100, 200, 1 << 20);
        let found = read(&log, requested).await.expect("the data is intact");
        assert_eq!(found.2.len(), 640_000);
        assert_eq!(contents(&log.wal.in_files(requested).expect("they are large enough")), found);
        assert!(log.wal.in_files(range(190, 200, 1 << 20)).is_none(), "the answer would be small");
    });
}

#[test]
fn a_few_small_runs_are_found_with_large_ones() {
    let dir = directory();
    let engine = start(dir.path());
    block_on(async {
        let log = Log::open_with(&engine, 1, 1 << 30).await;
        append(&log, &[LARGE, LARGE, 200, LARGE, LARGE, LARGE]).await;
        for requested in [range(0, 50, 1 << 20), range(20, 50, 1 << 20)] {
            let found = read(&log, requested).await.expect("the data is intact");
            assert_eq!(contents(&log.wal.in_files(requested).expect("written by this process")), found);
            assert_eq!(found.1, Offset(50));
        }
    });
}

#[test]
fn data_of_an_earlier_process_is_verified_for_each_response() {
    let dir = directory();
    block_on(async {
        let engine = start(dir.path());
        append(&Log::open_with(&engine, 1, 1 << 30).await, &[LARGE; 6]).await;
        engine.close().await.expect("it closes");
    });
    let engine = start(dir.path());
    block_on(async {
        let log = Log::open_with(&engine, 1, 1 << 30).await;
        append(&log, &[LARGE; 3]).await;
        let requested = range(20, 40, 1 << 20);
        for _ in 0..2 {
            assert!(log.wal.in_files(requested).is_none(), "this process has not written the data");
            assert_eq!(read(&log, requested).await.expect("the data is intact").1, Offset(40));
        }
        assert!(log.wal.in_files(range(60, 80, 1 << 20)).is_some());
    });
}

#[test]
fn damaged_data_is_not_returned_and_reads_report_it() {
    let dir = directory();
    block_on(async {
        let engine = start(dir.path());
        append(&Log::open_with(&engine, 1, 1 << 30).await, &[LARGE; 3]).await;
        engine.close().await.expect("it closes");
    });
    let file = File::options().read(true).write(true).open(only_segment(dir.path())).expect("the segment");
    let position = LARGE as u64 + 1000;
    let mut byte = [0];
    file.read_exact_at(&mut byte, position).expect("it is there");
    file.write_all_at(&[byte[0] ^ 1], position).expect("written");
    let engine = start(dir.path());
    block_on(async {
        let log = Log::open_with(&engine, 1, 1 << 30).await;
        for _ in 0..2 {
            assert!(log.wal.in_files(range(10, 30, 1 << 20)).is_none());
            let failed = read(&log, range(10, 30, 1 << 20)).await;
            assert!(matches!(failed, Err(WalError::Corrupt { offset: Offset(10) })), "{failed:?}");
        }
        // The run before the damage is valid, and the answer ends after it.
        assert_eq!(read(&log, range(0, 30, 1 << 20)).await.expect("the first").1, Offset(10));
        assert_eq!(read(&log, range(0, 10, 1 << 20)).await.expect("the first").1, Offset(10));
        assert!(log.wal.in_files(range(0, 30, 1 << 20)).is_none());
    });
}

#[test]
fn truncated_data_is_not_returned_and_new_data_is() {
    let dir = directory();
    let engine = start(dir.path());
    block_on(async {
        let log = Log::open_with(&engine, 1, 1 << 30).await;
        append(&log, &[LARGE; 6]).await;
        assert!(log.wal.in_files(range(20, 50, 1 << 20)).is_some());
        Pending::start(|done| log.wal.truncate_suffix(Offset(20), done)).await.expect("the log can be truncated");
        assert!(log.wal.in_files(range(10, 50, 1 << 20)).is_none(), "a truncation must clear the recent runs");
        append(&log, &[LARGE + 7; 4]).await;
        let requested = range(20, 50, 1 << 20);
        let found = read(&log, requested).await.expect("the data is intact");
        assert_eq!(found.2.len(), 3 * (LARGE + 7));
        assert_eq!(contents(&log.wal.in_files(requested).expect("this process wrote the runs")), found);
        Pending::start(|done| log.wal.reset(Offset(1000), done)).await.expect("the log can be reset");
        assert!(log.wal.in_files(range(20, 1000, 1 << 20)).is_none());
    });
}

#[test]
fn recent_data_is_no_longer_returned_when_a_read_has_found_it_damaged() {
    let dir = directory();
    let engine = start(dir.path());
    block_on(async {
        let log = Log::open_with(&engine, 1, 1 << 30).await;
        append(&log, &[LARGE; 3]).await;
        let file = File::options().write(true).open(only_segment(dir.path())).expect("the segment");
        file.write_all_at(b"damaged", 1000).expect("written");
        assert!(read(&log, range(0, 10, 1 << 20)).await.is_err());
        assert!(log.wal.in_files(range(0, 10, 1 << 20)).is_none());
    });
}
