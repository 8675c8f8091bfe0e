//! File ranges keep their bytes while a response or a socket has them.

use super::*;
use chronik_kit::threads::SimThreads;
use chronik_kit::wait::Wait;
use chronik_storage_segment::disk::{Disk, DiskEntry, DiskFile, DiskSpace, FileTimes, HostDisk};
use chronik_storage_segment::threads::ThreadPools;
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixStream;
use std::sync::Arc;

/// Gives the bytes to sockets, which then refer to the page cache. Returns the ends that receive them.
pub fn send(chunk: &ChunkInFiles) -> Vec<UnixStream> {
    let mut receivers = Vec::new();
    for part in &chunk.parts {
        let mut position = part.position;
        let end = position + part.bytes as u64;
        while position < end {
            let (sender, receiver) = UnixStream::pair().expect("two sockets");
            sender.set_nonblocking(true).expect("a socket");
            let left = (end - position) as usize;
            rustix::fs::sendfile(&sender, &*part.file, Some(&mut position), left).expect("the socket is empty");
            receivers.push(receiver);
        }
    }
    receivers
}

pub fn receive(receivers: Vec<UnixStream>) -> Vec<u8> {
    let mut all = Vec::new();
    for mut receiver in receivers {
        receiver.read_to_end(&mut all).expect("the sender is closed");
    }
    all
}

fn is_revoked(chunk: &ChunkInFiles) -> bool {
    chunk.parts.iter().all(|part| rustix::io::pread(&*part.file, &mut [0], part.position) == Ok(0))
}

#[test]
fn space_is_freed_when_the_last_response_ends_and_sockets_keep_their_bytes() {
    for is_reopened in [false, true] {
        let dir = directory();
        let engine = start(dir.path());
        block_on(async {
            let mut log = Log::open_with(&engine, 1, 1 << 30).await;
            // Runs that are written together share large pages.
            let order = |number| log.order(run_of(number * 10, 10, 0, number, 900_000)).expect("there is room");
            let _ordered: Vec<_> = (0..9).map(order).collect();
            append(&log, &[900_000]).await;
            let lent = log.wal.in_files(range(0, 80, 8 << 20)).expect("this process wrote the runs");
            let expected = contents(&lent).2;
            if is_reopened {
                log.close().await.expect("it closes");
                log = Log::open_with(&engine, 1, 1 << 30).await;
            }
            log.truncate_prefix(80).await.expect("the disk works");
            assert!(contents(&lent).2 == expected, "the response has other bytes");
            let sockets = send(&lent);
            drop(lent);
            let used_bytes = || only_segment(dir.path()).metadata().expect("a file").blocks() * 512;
            Wait::at_most(Duration::from_secs(60)).until("the space is freed", || used_bytes() < 3 << 20);
            assert!(receive(sockets) == expected, "the sockets have other bytes");
        });
    }
}

#[test]
fn a_truncation_changes_no_bytes_of_responses_or_sockets() {
    let dir = directory();
    let engine = start(dir.path());
    block_on(async {
        let log = Log::open_with(&engine, 1, 1 << 30).await;
        append(&log, &[LARGE; 12]).await;
        let mut stored = read(&log, range(0, 70, 4 << 20)).await.expect("it is intact").2;
        let lent = log.wal.in_files(range(60, 100, 1 << 20)).expect("this process wrote the runs");
        let expected = contents(&lent).2;
        let sockets = send(&lent);
        log.truncate_suffix(70).await.expect("the disk works");
        let other = run_of(70, 1, 1, 5, 4 * LARGE);
        stored.extend(other.bytes.to_bytes());
        log.append(other).await;
        assert!(receive(sockets) == expected, "the sockets have other bytes");
        assert!(contents(&lent).2 == expected, "the response has other bytes");
        engine.close().await.expect("it closes");
        let engine = start(dir.path());
        let log = Log::open_with(&engine, 1, 1 << 30).await;
        assert!(log.read_all(Offset(0)).await.to_bytes() == stored, "the log has other bytes");
    });
}

#[test]
fn a_truncation_of_runs_that_were_not_sent_copies_nothing() {
    let dir = directory();
    let engine = start(dir.path());
    block_on(async {
        let log = Log::open_with(&engine, 1, 1 << 30).await;
        append(&log, &[LARGE; 6]).await;
        let file = File::open(only_segment(dir.path())).expect("a file");
        let sent = log.wal.in_files(range(0, 20, 1 << 20)).expect("this process wrote the runs");
        let only_read = log.wal.in_files(range(0, i64::MAX, 1 << 20)).expect("this process wrote the runs");
        log.truncate_suffix(20).await.expect("the disk works");
        assert_eq!(file.metadata().expect("a file").nlink(), 1);
        assert!(!is_revoked(&sent) && is_revoked(&only_read));
    });
}

struct WithoutSpaceForCopies(HostDisk);

impl Disk for WithoutSpaceForCopies {
    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        let is_copy = path.extension().is_some_and(|kind| kind == "replacement");
        if is_copy { Err(io::ErrorKind::StorageFull.into()) } else { self.0.create(path) }
    }
    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        self.0.open(path)
    }
    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.0.create_dir(path)
    }
    fn entries(&self, path: &Path) -> io::Result<Vec<DiskEntry>> {
        self.0.entries(path)
    }
    fn file_times(&self, path: &Path) -> io::Result<FileTimes> {
        self.0.file_times(path)
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.0.rename(from, to)
    }
    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.0.remove_file(path)
    }
    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.0.remove_dir(path)
    }
    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.0.sync_dir(path)
    }
    fn sync_filesystem(&self) -> io::Result<()> {
        self.0.sync_filesystem()
    }
    fn owns_filesystem(&self) -> bool {
        self.0.owns_filesystem()
    }
    fn sync_filesystem_reports_errors(&self) -> bool {
        self.0.sync_filesystem_reports_errors()
    }
    fn space(&self) -> io::Result<DiskSpace> {
        self.0.space()
    }
}

#[test]
fn a_truncation_without_space_for_a_copy_ends_the_responses() {
    let dir = directory();
    block_on(async {
        let disk = WithoutSpaceForCopies(HostDisk::take(dir.path().to_owned()).expect("the directory is free"));
        let engine =
            SegmentEngine::over(Arc::new(disk), Arc::new(ThreadPools::new(1, 1)), options()).expect("it starts");
        let log = Log::open_with(&engine, 1, 1 << 30).await;
        append(&log, &[LARGE; 6]).await;
        let lent = log.wal.in_files(range(0, 40, 1 << 20)).expect("this process wrote the runs");
        let expected = contents(&lent).2;
        let sockets = send(&lent);
        log.truncate_suffix(20).await.expect("it needs no room");
        assert!(is_revoked(&lent));
        assert!(receive(sockets) == expected, "the sockets have other bytes");
    });
}

#[test]
fn a_truncation_after_a_restart_changes_no_bytes_of_sockets() {
    let dir = directory();
    block_on(async {
        let engine = start(dir.path());
        let log = Log::open_with(&engine, 1, 1 << 30).await;
        append(&log, &[LARGE; 6]).await;
        let lent = log.wal.in_files(range(0, 40, 1 << 20)).expect("this process wrote the runs");
        let expected = contents(&lent).2;
        let sockets = send(&lent);
        engine.close().await.expect("it closes");
        let engine = start(dir.path());
        let log = Log::open_with(&engine, 1, 1 << 30).await;
        log.truncate_suffix(20).await.expect("the disk works");
        assert!(receive(sockets) == expected, "the sockets have other bytes");
        assert!(log.read_all(Offset(0)).await.to_bytes() == expected[..2 * LARGE], "the log has other bytes");
    });
}

#[test]
fn appends_go_to_the_copy_although_a_read_has_opened_the_former_file() {
    // The seed orders the read and the truncation.
    for seed in 0..8 {
        let dir = directory();
        let threads = SimThreads::new(seed);
        let disk = HostDisk::take(dir.path().to_owned()).expect("the directory is free");
        threads.set_clock_step(Duration::ZERO);
        let engine = SegmentEngine::over(Arc::new(disk), Arc::new(threads.clone()), options()).expect("it starts");
        threads.drive(async {
            let log = Log::open_with(&engine, 1, 1 << 30).await;
            append(&log, &[LARGE; 6]).await;
            let lent = log.wal.in_files(range(0, 40, 1 << 20)).expect("this process wrote the runs");
            let expected = contents(&lent).2;
            let truncated = Pending::start(|done| log.wal.truncate_suffix(Offset(20), done));
            read(&log, range(0, 10, 1 << 20)).await.expect("it is intact");
            truncated.await.expect("the disk works");
            log.append(run_of(20, 1, 1, 5, 2 * LARGE)).await;
            assert!(contents(&lent).2 == expected, "seed {seed}: the response has other bytes");
            engine.close().await.expect("it closes");
        });
    }
}

#[test]
fn the_removal_of_a_damaged_end_changes_no_bytes_of_sockets() {
    let dir = directory();
    let engine = start(dir.path());
    block_on(async {
        let log = Log::open_with(&engine, 1, 1 << 30).await;
        append(&log, &[LARGE; 3]).await;
        let lent = log.wal.in_files(range(0, 30, 1 << 20)).expect("this process wrote the runs");
        let expected = contents(&lent).2;
        let sockets = send(&lent);
        engine.close().await.expect("it closes");
        // Damages the header of the last run. Headers are not sent.
        let file = File::options().write(true).open(only_segment(dir.path())).expect("a file");
        file.write_all_at(&[0xff; 8], lent.parts[2].position - 8).expect("the disk works");
        let engine = start(dir.path());
        let id = engine.list().await.expect("the disk works")[0];
        assert!(engine.salvage(id, Offset(20), true).await.expect("the disk works"));
        assert!(receive(sockets) == expected, "the sockets have other bytes");
    });
}

#[test]
fn the_replacement_of_a_damaged_end_of_an_earlier_segment_changes_no_bytes_of_sockets() {
    let dir = directory();
    let engine = start(dir.path());
    block_on(async {
        let log = Log::open_with(&engine, 1, 1 << 30).await;
        append(&log, &[LARGE; 3]).await;
        let lent = log.wal.in_files(range(0, 30, 1 << 20)).expect("this process wrote the runs");
        let expected = contents(&lent).2;
        let sockets = send(&lent);
        log.wal.segmented().expect("segments").roll();
        append(&log, &[LARGE]).await;
        engine.close().await.expect("it closes");
        // Damages the last header of the first segment.
        let file = File::options().write(true).open(only_segment(dir.path())).expect("a file");
        file.write_all_at(&[0xff; 8], lent.parts[2].position - 8).expect("the disk works");
        let engine = start(dir.path());
        let id = engine.list().await.expect("the disk works")[0];
        assert!(engine.salvage(id, Offset(20), false).await.expect("the disk works"));
        assert!(file.metadata().expect("a file").len() < lent.parts[2].position);
        assert!(receive(sockets) == expected, "the sockets have other bytes");
    });
}

#[test]
fn a_reopening_ends_the_responses_with_runs_that_the_log_has_lost() {
    let dir = directory();
    let engine = start(dir.path());
    block_on(async {
        let log = Log::open_with(&engine, 1, 1 << 30).await;
        append(&log, &[LARGE; 3]).await;
        let kept = log.wal.in_files(range(0, 20, 1 << 20)).expect("this process wrote the runs");
        let lost = log.wal.in_files(range(0, 30, 1 << 20)).expect("this process wrote the runs");
        log.close().await.expect("it closes");
        // Without an index file, a part of a header counts as a torn write.
        let segment = only_segment(dir.path());
        std::fs::remove_file(segment.with_extension("index")).expect("closing has written it");
        let file = File::options().write(true).open(segment).expect("a file");
        file.set_len(lost.parts[2].position - 8).expect("the disk works");
        let log = Log::open_with(&engine, 1, 1 << 30).await;
        assert_eq!(log.state().end, Offset(20));
        assert!(!is_revoked(&kept) && is_revoked(&lost));
    });
}
