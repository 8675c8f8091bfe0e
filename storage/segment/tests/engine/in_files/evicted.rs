//! Bytes that have left the page cache are verified again, also if read-ahead has brought them back.

use super::*;
use rustix::fs::{Advice, fadvise};

const RUNS: i64 = 20;

/// The bytes that devices have read for this thread.
fn device_bytes() -> Option<u64> {
    let counters = std::fs::read_to_string("/proc/thread-self/io").ok()?;
    counters.lines().find_map(|line| line.strip_prefix("read_bytes: ")?.parse().ok())
}

/// Changes a byte of the sixth run, as a faulty drive does after the file has left the page cache. `access` then uses the log
/// at earlier runs.
fn damage_is_found_after(access: impl AsyncFnOnce(&Log)) {
    let dir = directory();
    let engine = start(dir.path());
    block_on(async {
        let log = Log::open_with(&engine, 1, 1 << 30).await;
        append(&log, &[LARGE; RUNS as usize]).await;
        let damaged = range(50, 60, 1 << 20);
        assert!(log.wal.in_files(damaged).is_some(), "this process wrote the run");
        let path = only_segment(dir.path());
        let file = File::options().read(true).write(true).open(&path).expect("the segment");
        file.write_all_at(b"damaged", 5 * LARGE as u64 + 1000).expect("written");
        file.sync_all().expect("synced");
        fadvise(&file, 0, None, Advice::DontNeed).expect("advised");

        access(&log).await;
        // This stands for a device that reads far ahead.
        let before = device_bytes();
        std::fs::read(&path).expect("the segment");
        if device_bytes() == before {
            return eprintln!("NOT RUN: the file has not left the page cache");
        }
        assert!(log.wal.in_files(damaged).is_none(), "the run was not verified since it came from the device");
        let failed = read(&log, damaged).await;
        assert!(matches!(failed, Err(WalError::Corrupt { offset: Offset(50) })), "{failed:?}");

        let intact = range(60, 100, 1 << 20);
        let found = read(&log, intact).await.expect("the data is intact");
        assert!(log.wal.in_files(intact).is_some_and(|chunk| contents(&chunk) == found), "a read verifies it again");
    });
}

#[test]
fn runs_after_a_read_from_the_device_are_verified_again() {
    damage_is_found_after(async |log| assert_eq!(read(log, range(0, 10, LARGE)).await.expect("intact").1, Offset(10)));
}

#[test]
fn runs_after_a_search_that_missed_the_page_cache_are_verified_again() {
    damage_is_found_after(async |log| assert!(log.wal.in_files(range(0, 10, 1 << 20)).is_none()));
}

#[test]
fn reads_from_the_page_cache_leave_later_runs_verified() {
    let dir = directory();
    let engine = start(dir.path());
    block_on(async {
        let log = Log::open_with(&engine, 1, 1 << 30).await;
        append(&log, &[LARGE; 6]).await;
        read(&log, range(0, 10, LARGE)).await.expect("the data is intact");
        assert_eq!(log.wal.in_files(range(0, 50, 1 << 20)).map(|chunk| chunk.next_offset), Some(Offset(50)));
    });
}

#[test]
fn a_short_read_among_small_runs_counts_as_one_from_the_device() {
    let dir = directory();
    let engine = start(dir.path());
    block_on(async {
        let log = Log::open_with(&engine, 1, 1 << 30).await;
        append(&log, &[100, 100, LARGE, LARGE, LARGE, LARGE]).await;
        let is_sent = || log.wal.in_files(range(30, 50, 1 << 20)).is_some();
        // Only the second read knows that the runs are small. The third one finds a large run.
        for (from, max_bytes) in [(0, 100), (10, 100), (20, LARGE)] {
            read(&log, range(from, from + 10, max_bytes)).await.expect("the data is intact");
        }
        assert!(!is_sent(), "the second read may have started read-ahead");
        read(&log, range(30, 50, 1 << 20)).await.expect("the data is intact");
        assert!(is_sent());
    });
}
