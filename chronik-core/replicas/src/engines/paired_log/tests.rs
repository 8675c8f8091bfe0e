//! Received files and truncations that overlap other calls of a paired log.

use super::*;
use chronik_core::ids::{LeaderEpoch, LogId, TopicId};
use chronik_core::wal::{OpenMode, OpenOptions, WalEngine};
use chronik_kit::failing::FailingEngine;
use chronik_runtime::clock::Clock;
use chronik_storage_memory::MemoryEngine;
use chronik_storage_segment::{SegmentEngine, SegmentOptions};
use std::sync::atomic::Ordering;

async fn open(engine: &dyn WalEngine) -> NamedLog {
    let id = LogId { topic: TopicId([7; 16]), partition: 0 };
    let log = engine.open(id, OpenOptions { mode: OpenMode::CreateNew, segment_bytes: 1 << 20 }).await;
    NamedLog::new(LogLocation::Engine(String::new()), log.expect("a new log"))
}

fn run(base: i64) -> Run {
    let (base, bytes) = (Offset(base), Bytes::from_static(b"run").into());
    Run { base, next_offset: base + 1, epoch: LeaderEpoch(0), max_timestamp: Timestamp(1), bytes }
}

#[tokio::test]
async fn truncated_offsets_do_not_count_as_held_by_both_logs() {
    // The second case has a gap.
    for from in [1, 5] {
        let engines = [(); 2].map(|()| MemoryEngine::new(1 << 20));
        let log = PairedLog::new(open(&engines[0]).await);
        log.collect();
        let how = (Runtime::tokio_without_writes(Clock::start()), true, Arc::default());
        let pairing = log.pair(open(&engines[1]).await, 0, how).expect("nothing has changed");
        for base in [0, from] {
            log.append(run(base), Done::ignored()).expect("accepted");
        }
        log.converge().await.expect("synced");
        let before = log.state();
        let sync_and_truncate = |one: &dyn Wal, done| {
            let _started = log.sync(log.state().end, Done::ignored());
            one.truncate_suffix(Offset(from), done)
        };
        Pending::start(|done| log.change(Change::Suffix(Offset(from)), done, sync_and_truncate))
            .await
            .expect("truncated");
        assert_eq!(pairing.limit(before).durable_end, Offset(from));
        log.append(run(1), Done::ignored()).expect("accepted");
        assert_eq!(pairing.limit(before).durable_end, Offset(1), "from {from}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_future_log_never_lacks_a_received_file() {
    for commits_first in [true, false] {
        let home = tempfile::tempdir().expect("a directory");
        let options =
            SegmentOptions { transfer_from_bytes: 1, transfer_runs_below_bytes: u64::MAX, ..SegmentOptions::default() };
        let engines =
            ["a", "b"].map(|name| SegmentEngine::start(home.path().join(name), options.clone()).expect("starts"));
        let sender = open(&engines[0]).await.log;
        sender.append(run(0), Done::ignored()).expect("accepted");
        Pending::start(|done| sender.sync(Offset(1), done)).await.expect("synced");
        let segments = sender.segmented().expect("segments");
        segments.roll();
        let file = segments.sealed_file(Offset(0)).expect("it is sealed");
        let content = Pending::start(|done| file.read(0..file.info().bytes, done)).await.expect("read");

        let log = PairedLog::new(open(&engines[1]).await);
        let mut incoming = log.receive_file(file.info()).expect("it has no second log");
        incoming.write(&content.bytes.to_bytes(), &mut |_| ()).expect("valid");
        let second = open(&MemoryEngine::new(1 << 20)).await;
        let changes = log.changes().expect("none is in progress");
        log.collect();
        let pair = || log.pair(second, changes, (Runtime::tokio_without_writes(Clock::start()), true, Arc::default()));
        let (first, other) = match commits_first {
            true => (incoming.commit().is_ok(), pair().is_some()),
            false => (pair().is_some(), incoming.commit().is_ok()),
        };
        assert_eq!((first, other, log.receives_files()), (true, false, false), "{commits_first}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_future_log_never_misses_a_compaction_that_was_not_announced() {
    for commits_first in [true, false] {
        let home = tempfile::tempdir().expect("a directory");
        let engine = SegmentEngine::start(home.path().to_owned(), SegmentOptions::default()).expect("starts");
        let log = PairedLog::new(open(&engine).await);
        for base in 0..2 {
            log.roll();
            log.append(run(base), Done::ignored()).expect("accepted");
        }
        Pending::start(|done| log.sync(Offset(2), done)).await.expect("synced");
        let mut compacted = log.replace(Offset(0)..Offset(1)).expect("it has no second log");
        compacted.append(run(0)).expect("valid");
        let second = open(&MemoryEngine::new(1 << 20)).await;
        let changes = log.changes().expect("none is in progress");
        log.collect();
        let pair = || log.pair(second, changes, (Runtime::tokio_without_writes(Clock::start()), true, Arc::default()));
        let (first, other) = match commits_first {
            true => (compacted.commit().is_ok(), pair().is_some()),
            false => (pair().is_some(), compacted.commit().is_ok()),
        };
        assert_eq!((first, other, log.take_missed()), (true, false, commits_first.then_some(Offset(0)..Offset(1))));
    }
}

#[tokio::test]
async fn a_copy_that_cannot_be_flagged_during_its_copying_is_not_paired() {
    let runtime = Runtime::tokio_without_writes(Clock::start());
    let log = PairedLog::new(open(&MemoryEngine::new(1 << 20)).await);
    let engine = FailingEngine::new(Arc::new(MemoryEngine::new(1 << 20)));
    let copy = open(&engine).await;
    log.between_replacements().await.set_copy(Some(copy.log.clone()));
    engine.failures.writes_of_values.store(true, Ordering::Relaxed);
    log.collect();
    let _announced = log.announce_replacement(&runtime).await.expect("the compaction continues");
    assert!(log.flag_failure().is_some());
    assert!(log.pair(copy, 0, (runtime, true, Arc::default())).is_none());
}

#[tokio::test(start_paused = true)]
async fn a_handover_that_hangs_does_not_stop_the_compaction_of_other_logs() {
    let log = PairedLog::new(open(&MemoryEngine::new(1 << 20)).await);
    let _handover = log.between_replacements().await;
    assert!(log.announce_replacement(&Runtime::tokio_without_writes(Clock::start())).await.is_err());
}
