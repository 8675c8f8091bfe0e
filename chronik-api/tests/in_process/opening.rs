//! Tests of opening replicas on one node: each log is opened once, with the latest role, and a log that cannot be
//! opened is reported as offline.

use chronik_core::driver::{Part, RoleChange};
use chronik_core::ids::{LeaderEpoch, LogId, NodeId, Offset, TopicId};
use chronik_core::partition::flush::Flush;
use chronik_core::partition::leader::Durability;
use chronik_core::replication::{Attached, Event, Message, ReplicationChannel};
use chronik_core::wal::WalEngine;
use chronik_node::assemble::engines::Engines;
use chronik_replicas::partitions::PartitionTable;
use chronik_replicas::partitions::partition::PartitionContext;
use chronik_replicas::partitions::table::Assignment;
use chronik_runtime::Runtime;
use chronik_runtime::clock::Clock;
use chronik_runtime::metrics::Metrics;
use chronik_storage_memory::MemoryEngine;
use chronik_storage_segment::{SegmentEngine, SegmentOptions};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use tokio::sync::Notify;

const LOG: LogId = LogId { topic: TopicId([7; 16]), partition: 0 };
/// No step takes this long, unless the test fails.
const TIMEOUT: Duration = Duration::from_secs(60);

/// An engine with the name `segment`.
fn one_engine(engine: impl WalEngine + 'static) -> Arc<Engines> {
    Arc::new(Engines::only("segment", Arc::new(engine)))
}

/// A leader that answers before `send` returns.
#[derive(Default)]
struct NearLeader {
    follower: OnceLock<Weak<PartitionTable>>,
    attached: AtomicUsize,
    progress: Notify,
}

impl ReplicationChannel for NearLeader {
    fn send(&self, to: NodeId, log: LogId, message: Message) {
        match message {
            Message::Attach(attach) => {
                self.attached.fetch_add(1, Ordering::SeqCst);
                let Some(table) = self.follower.get().and_then(Weak::upgrade) else { return };
                let answer =
                    Attached::Stream { epoch: attach.epoch, high_watermark: Offset(0), removed: Default::default() };
                let (sender, taken) = std::sync::mpsc::channel();
                std::thread::spawn(move || {
                    table.handle(Event::Message { from: to, log, message: Message::Attached(answer) });
                    let _ = sender.send(());
                });
                // The message is handled immediately, unless the receiver blocks. In both cases `send` is still
                // running.
                let _ = taken.recv_timeout(Duration::from_millis(100));
            }
            Message::Progress(_) => self.progress.notify_one(),
            _ => {}
        }
    }
}

fn context(channel: Arc<NearLeader>) -> PartitionContext {
    PartitionContext::new(NodeId(2), channel, Runtime::tokio(Clock::start()).expect("a thread"))
}

fn follows(partition: i32, epoch: i32, leader: Option<NodeId>) -> Assignment {
    Assignment {
        id: LogId { partition, ..LOG },
        topic: "t".into(),
        storage: "segment".into(),
        second_engine: None,
        metrics: Metrics::default().topic("t"),
        role_change: RoleChange {
            epoch: LeaderEpoch(epoch),
            durability: Durability::Fsync,
            flush: Flush::default(),
            throttled: false,
            part: Part::Follow { leader, unclean_epoch: None, uncompared_epoch: None },
        },
        segment_bytes: 1 << 20,
        is_replaceable: false,
        may_create: true,
        is_only_copy: false,
        undo_state: Default::default(),
        outcomes: Default::default(),
        tier: None,
        mirrored: None,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_is_opened_once_and_receives_early_messages() {
    let channel = Arc::new(NearLeader::default());
    let context = context(channel.clone());
    let table = Arc::new(PartitionTable::new(one_engine(MemoryEngine::new(1 << 30)), context));
    let _ = channel.follower.set(Arc::downgrade(&table));
    table.handle(Event::Up { peer: NodeId(1), broker_epoch: Offset(1) });
    let assignment = follows(0, 0, Some(NodeId(1)));
    // Two changes may assign the same replica at once. Its log must not be opened twice.
    assert!(table.assign(vec![assignment.clone(), assignment]).await.is_empty(), "it opens");
    assert_eq!(channel.attached.load(Ordering::SeqCst), 1);
    // A streaming follower reports its progress. If it missed the leader's response, it would wait forever.
    tokio::time::timeout(TIMEOUT, channel.progress.notified()).await.expect("it follows");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_that_cannot_be_opened_is_offline_until_it_can() {
    let context = context(Arc::default());
    let home = tempfile::tempdir().expect("a directory");
    let engine = SegmentEngine::start(home.path().to_owned(), SegmentOptions::default()).expect("starts");
    let in_the_way = home.path().join(LOG.to_string());
    std::fs::write(&in_the_way, "no directory").expect("written");
    let table = PartitionTable::new(one_engine(engine), context);
    let assignment = follows(0, 1, None);
    assert_eq!(table.assign(vec![assignment.clone()]).await.len(), 1);
    assert_eq!(table.offline(), [LOG], "it must not become the leader");
    std::fs::remove_file(&in_the_way).expect("removed");
    assert!(table.assign(vec![assignment]).await.is_empty(), "it opens");
    assert_eq!(table.offline(), []);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_with_an_unknown_engine_is_offline_and_not_created_elsewhere() {
    let context = context(Arc::default());
    let engines = one_engine(MemoryEngine::new(1 << 30));
    let table = PartitionTable::new(engines.clone(), context);
    let assignment = |partition, storage: &str| Assignment { storage: storage.into(), ..follows(partition, 1, None) };
    let failures = table.assign(vec![assignment(0, "cold-store"), assignment(1, "segment")]).await;
    let mut message = failures.iter().map(|failure| failure as &dyn std::error::Error);
    let source = message.next().and_then(std::error::Error::source).map(ToString::to_string).unwrap_or_default();
    assert!(
        source.contains("chronik.storage=cold-store, and no storage engine of that name is configured"),
        "{source}"
    );
    assert!(message.next().is_none(), "the other one opens");
    assert_eq!(table.offline(), [LogId { partition: 0, ..LOG }], "the log is reported to the controller");
    assert_eq!(engines.registry.for_metadata().list().await.expect("listed"), [LogId { partition: 1, ..LOG }]);
    assert!(
        table.delete("cold-store", [LogId { partition: 0, ..LOG }]).await.is_err(),
        "its engine cannot confirm the deletion"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_newer_role_during_the_opening_of_a_log_is_applied() {
    let context = context(Arc::default());
    // Opening is slow with this engine, since it runs in another thread.
    let home = tempfile::tempdir().expect("a directory");
    let engine = SegmentEngine::start(home.path().to_owned(), SegmentOptions::default()).expect("starts");
    let table = PartitionTable::new(one_engine(engine), context);
    let role = |partition, epoch| follows(partition, epoch, None);
    // Test both orders. There must be only one replica, with the newer role.
    for (partition, [first, second]) in (0..40).zip([[1, 2], [2, 1]].into_iter().cycle()) {
        let both =
            tokio::join!(table.assign(vec![role(partition, first)]), table.assign(vec![role(partition, second)]));
        assert!(both.0.is_empty() && both.1.is_empty(), "it opens");
        let replica = table.get(LOG.topic, partition).expect("it is there");
        assert_eq!(replica.status().epoch, LeaderEpoch(2), "partition {partition}");
    }
}
