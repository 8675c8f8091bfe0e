//! A received file and a second log exclude each other, whichever is complete first.

use super::*;
use crate::runtime::clock::Clock;
use chronik_core::ids::{LeaderEpoch, LogId, TopicId};
use chronik_core::wal::{OpenMode, OpenOptions, WalEngine};
use chronik_storage_memory::MemoryEngine;
use chronik_storage_segment::{SegmentEngine, SegmentOptions};

async fn open(engine: &dyn WalEngine) -> NamedLog {
    let id = LogId { topic: TopicId([7; 16]), partition: 0 };
    let log = engine.open(id, OpenOptions { mode: OpenMode::CreateNew, segment_bytes: 1 << 20 }).await;
    NamedLog { engine: String::new(), log: log.expect("a new log") }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_log_never_lacks_a_received_file() {
    for commits_first in [true, false] {
        let home = tempfile::tempdir().expect("a directory");
        let options =
            SegmentOptions { transfer_from_bytes: 1, transfer_runs_below_bytes: u64::MAX, ..SegmentOptions::default() };
        let engines =
            ["a", "b"].map(|name| SegmentEngine::start(home.path().join(name), options.clone()).expect("starts"));
        let sender = open(&engines[0]).await.log;
        let bytes = Bytes::from_static(b"run").into();
        let run =
            Run { base: Offset(0), next_offset: Offset(1), epoch: LeaderEpoch(0), max_timestamp: Timestamp(1), bytes };
        sender.append(run, Done::ignored()).expect("accepted");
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
