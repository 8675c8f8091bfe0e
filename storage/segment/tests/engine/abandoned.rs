//! An engine whose disk has failed or hangs. No job runs in these tests until they say so, as if the device did not answer.

use crate::bench::{Bench, LOG, options};
use bytes::Bytes;
use chronik_base::ids::Offset;
use chronik_base::pending::Pending;
use chronik_base::wal::{EngineError, OpenMode, OpenOptions, WalEngine, WalError};
use chronik_conformance::wal::{Log, run_of};
use chronik_kit::disk::SimDisk;
use chronik_kit::threads::SimThreads;
use chronik_storage_segment::SegmentEngine;
use chronik_storage_segment::threads::{Job, Lane, ThreadPools, Threads};
use futures::FutureExt;
use futures::executor::block_on;
use std::fs;
use std::sync::Arc;
use std::time::Duration;

#[test]
fn callers_get_errors_at_once_and_nothing_more_is_written() {
    let disk = SimDisk::with_holes();
    let bench = Bench::open(&disk, 1).expect("a new log");
    bench.fill(3);
    let durable_end = bench.sync().expect("durable");
    bench.fill(2);
    let wal = &bench.log.wal;
    let mut sync = Pending::start(|done| wal.sync(wal.state().end, done));
    let mut put = Pending::start(|done| wal.meta_put(vec![("key".into(), Some(Bytes::from_static(b"1")))], done));
    let mut deletion = bench.engine.delete(LOG);
    assert!((&mut sync).now_or_never().is_none() && (&mut put).now_or_never().is_none());
    assert!((&mut deletion).now_or_never().is_none());
    let files = || Vec::from_iter(disk.files().into_iter().map(|name| (disk.file(&name), name)));
    let before = files();

    bench.engine.abandon();
    assert!(matches!(sync.now_or_never(), Some(Err(WalError::Failed(_)))));
    assert!(matches!(put.now_or_never(), Some(Err(WalError::Failed(_)))));
    assert!(matches!(deletion.now_or_never(), Some(Err(EngineError::Io { .. }))));
    let later = Pending::start(|done| wal.truncate_prefix(Offset(1), done));
    assert!(matches!(later.now_or_never(), Some(Err(WalError::Failed(_)))));

    let _has_failed = bench.threads.drive(bench.engine.close());
    bench.threads.settle();
    assert_eq!(files(), before);
    let again = Bench::open(&disk, 2).expect("the disk is back");
    assert!(again.log.state().end >= durable_end);
}

/// The threads of an engine on a further disk.
struct Sparing(SimThreads);

impl Threads for Sparing {
    fn run(&self, lane: Lane, job: Job) {
        self.0.run(lane, job);
    }

    fn run_after(&self, wait: Duration, lane: Lane, job: Job) {
        self.0.run_after(wait, lane, job);
    }

    fn spares_callers(&self) -> bool {
        true
    }
}

#[test]
fn a_spared_caller_does_not_write() {
    let threads = SimThreads::new(1);
    let engine = SegmentEngine::over(Arc::new(SimDisk::with_holes()), Arc::new(Sparing(threads.clone())), options());
    let engine = engine.expect("it starts");
    let how = OpenOptions { mode: OpenMode::CreateNew, segment_bytes: 2000 };
    let log = Log { wal: threads.drive(engine.open(LOG, how)).expect("a new log") };
    let written = log.order(run_of(0, 1, 0, 0, 10)).expect("ordered");
    log.wal.write_queued();
    assert_eq!(log.state().written_end, Offset(0));
    assert_eq!(threads.drive(written).expect("written").written_end, Offset(1));
}

#[test]
fn the_engine_of_a_further_disk_writes_nothing_on_another_disk_at_its_path() {
    let home = tempfile::tempdir().expect("a directory");
    let path = home.path().join("logs");
    let engine = SegmentEngine::start_with(ThreadPools::new(1, 1).sparing_callers(), path.clone(), options());
    let engine = engine.expect("it starts");
    fs::rename(&path, home.path().join("pulled")).expect("moved");
    fs::create_dir(&path).expect("created");
    let how = OpenOptions { mode: OpenMode::CreateNew, segment_bytes: 2000 };
    assert!(matches!(block_on(engine.open(LOG, how)), Err(EngineError::Io { .. })));
    let _has_failed = block_on(engine.close());
    assert_eq!(fs::read_dir(&path).expect("it exists").count(), 0);
}
