//! Large checkpoints in the built-in engine, whose values have at most 1 MiB.

use super::*;
use crate::engines::Unsynced;
use chronik_core::batch::{Builder, EndMarker, Header, RecordOut};
use chronik_core::ids::{ProducerId, TopicId};
use chronik_kit::disk::{Kind, SimDisk};
use chronik_runtime::Runtime;
use chronik_runtime::clock::Clock;
use chronik_storage_segment::threads::ThreadPools;
use chronik_storage_segment::{SegmentEngine, SegmentOptions};
use std::ops::Range;
use std::path::Path;

const ID: LogId = LogId { topic: TopicId([7; 16]), partition: 0 };

struct Node {
    engines: Engines,
    log: Arc<dyn Wal>,
}

impl Node {
    async fn start(home: &Path) -> Self {
        Self::with(SegmentEngine::start(home.to_owned(), SegmentOptions::default()).expect("it starts")).await
    }

    async fn with(engine: SegmentEngine) -> Self {
        let engines = Engines::only("segment", Arc::new(engine));
        let options = OpenOptions { mode: OpenMode::CreateIfMissing, segment_bytes: 1 << 20 };
        let log = engines.open("segment", None, ID, options, Unsynced::Later).await.expect("it opens");
        Self { engines, log }
    }

    fn saved(&self) -> Saved<'_> {
        Saved { log: &*self.log, of: Some((&self.engines, ID)) }
    }

    async fn store(&self, checkpoint: &Checkpoint) {
        self.saved().store(checkpoint, Vec::new()).await.expect("stored");
    }

    async fn load(&self) -> Bytes {
        self.saved().load().await.expect("read").expect("there is one")
    }

    async fn logs(&self) -> Vec<LogId> {
        self.engines.registry.for_metadata().list().await.expect("listed")
    }
}

/// Each of these producers writes a record and aborts it.
fn abort(checkpoint: &mut Checkpoint, producers: Range<i64>) {
    let (now, marker) = (Timestamp(1 << 40), EndMarker { commits: false, coordinator_epoch: 1 });
    let mut builder = Builder::new(now).idempotent(ProducerId(0), 0, 0).transactional();
    builder.push(&RecordOut::default());
    let batches = [(builder.build().header, None), (marker.to_batch(ProducerId(0), 0, now).header, Some(marker))];
    for producer_id in producers.map(ProducerId) {
        for (header, marker) in batches {
            let base_offset = checkpoint.upto;
            checkpoint.producers.record(&Header { base_offset, producer_id, ..header }, marker, now, base_offset);
            (checkpoint.upto, checkpoint.high_watermark) = (base_offset + 1, base_offset + 1);
        }
    }
}

fn with_producers(count: i64) -> Checkpoint {
    let mut checkpoint = Checkpoint::default();
    abort(&mut checkpoint, 0..count);
    checkpoint
}

#[tokio::test]
async fn a_large_checkpoint_needs_the_feature_and_survives_a_restart() {
    let (home, checkpoint) = (tempfile::tempdir().expect("a directory"), with_producers(16_000));
    let node = Node::start(home.path()).await;
    node.store(&checkpoint).await;
    node.engines.close().await.expect("closed");
    let node = Node::start(home.path()).await;
    assert!(node.load().await == checkpoint.encode());
    node.engines.delete("segment", ID).await.expect("deleted");
    assert_eq!(node.logs().await, []);
}

#[tokio::test]
async fn a_small_change_writes_little_and_unused_parts_are_deleted() {
    let (home, mut checkpoint) = (tempfile::tempdir().expect("a directory"), with_producers(10_000));
    let (node, whole) = (Node::start(home.path()).await, checkpoint.encode().len() as u64);
    let used = || node.engines.usage().bytes;
    node.store(&checkpoint).await;
    let before = used();
    abort(&mut checkpoint, 100..110);
    node.store(&checkpoint).await;
    assert!(used() - before < whole / 6, "{} of {whole} bytes", used() - before);
    assert!(node.load().await == checkpoint.encode());
    for round in 1..8 {
        checkpoint.producers.seen_at(Timestamp((1 << 40) + round));
        node.store(&checkpoint).await;
        assert!(used() < 5 * whole && node.load().await == checkpoint.encode(), "{} bytes", used());
    }
    // Without the aborts, no part is used again.
    checkpoint.producers.trimmed(checkpoint.upto);
    for round in 8..15 {
        checkpoint.producers.seen_at(Timestamp((1 << 40) + round));
        node.store(&checkpoint).await;
        let files = std::fs::read_dir(home.path().join(counterpart(ID).to_string())).expect("the checkpoint log");
        let on_disk: u64 = files.flatten().flat_map(|file| file.metadata()).map(|file| file.len()).sum();
        assert!(on_disk < 5 * whole, "{on_disk} bytes of files for {whole}");
    }
    node.store(&with_producers(3)).await;
    assert_eq!((node.load().await, node.logs().await), (with_producers(3).encode().into(), vec![ID]));
}

#[tokio::test]
async fn parts_whose_head_was_not_stored_do_not_accumulate() {
    let (home, checkpoint) = (tempfile::tempdir().expect("a directory"), with_producers(3_000));
    let node = Node::start(home.path()).await;
    for _ in 0..4 {
        let too_large = vec![("other".to_owned(), Some(Bytes::from(vec![0; 2 << 20])))];
        node.saved().store(&checkpoint, too_large).await.expect_err("the values are refused");
    }
    node.store(&checkpoint).await;
    assert!(node.engines.usage().bytes < 2 * checkpoint.encode().len() as u64);
    assert!(node.load().await == checkpoint.encode());
}

#[tokio::test]
async fn parts_that_wait_for_space_block_neither_retention_nor_a_deletion() {
    let (disk, options, mut checkpoint) = (SimDisk::with_holes(), SegmentOptions::default(), with_producers(3_000));
    let threads = Arc::new(ThreadPools::new(options.read_threads, options.sync.threads));
    let node = Node::with(SegmentEngine::over(Arc::new(disk.clone()), threads, options).expect("it starts")).await;
    node.store(&checkpoint).await;
    let last = checkpoint.encode();
    abort(&mut checkpoint, 100..110);
    node.engines.runtime.get_or_init(|| Runtime::tokio_without_writes(Clock::start()));
    disk.fail(Kind::Write, Some(std::io::ErrorKind::StorageFull));
    // The limits expire as soon as the test waits. A call without a limit would never return.
    tokio::time::pause();
    for _ in 0..3 {
        assert!(matches!(node.saved().store(&checkpoint, Vec::new()).await, Err(WalError::Full)));
        assert!(node.load().await == last);
    }
    node.engines.delete("segment", ID).await.expect("deleted");
    assert_eq!(node.logs().await, []);
}

/// Writes format 1 by hand, with the checksum of `123456789`.
#[tokio::test]
async fn format_1_is_read_and_other_parts_give_the_stand_in() {
    for (second, expected) in [(Some("1234"), "123456789"), (Some("4321"), "stand-in"), (None, "stand-in")] {
        let home = tempfile::tempdir().expect("a directory");
        let node = Node::start(home.path()).await;
        if let Some(second) = second {
            let options = OpenOptions { mode: OpenMode::CreateNew, segment_bytes: 1 << 20 };
            let log = node
                .engines
                .registry
                .for_metadata()
                .open(LogId { partition: -1, ..ID }, options)
                .await
                .expect("created");
            let list = Bytes::from_static(b"\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\0");
            append_runs(&*log, vec!["56789".into(), second.into(), list]).await.expect("appended");
        }
        let head = Bytes::from_static(b"\x01\0\0\0\0\0\0\0\x02\xe3\x06\x92\x83");
        let values = vec![("partition".into(), Some("stand-in".into())), ("partition.parts".into(), Some(head))];
        Pending::start(|done| node.log.meta_put(values, done)).await.expect("stored");
        assert_eq!(node.load().await, expected);
    }
}

#[test]
fn the_stand_in_of_a_large_checkpoint_keeps_the_end_of_the_removed_tombstones() {
    let checkpoint = Checkpoint { removed_tombstones_end: Offset(7), ..with_producers(3) };
    assert_eq!(Checkpoint::decode(&stand_in(&checkpoint)).map(|it| it.removed_tombstones_end), Some(Offset(7)));
}
