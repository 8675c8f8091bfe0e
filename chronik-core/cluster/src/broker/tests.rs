//! A node of a cluster that misses changes of the metadata, lacks a storage engine, or cannot delete its logs.

mod disks;
mod disks_late;
mod disks_soft_deleted;
mod full_disks;
mod mounts;
mod stale_copies;

use super::*;
use crate::fixtures::context;
use bytes::Bytes;
use chronik_core::batch::{Builder, RecordOut};
use chronik_core::compaction::{Progress, progress};
use chronik_core::copies::LogLocation;
use chronik_core::ids::{Offset, TopicId};
use chronik_core::metadata::controller::{self, FirstStart, NewTopic, Reassignment, Registration, Verdict};
use chronik_core::metadata::log_identity::Stray;
use chronik_core::metadata::records::{ConfigRecord, TopicDeletedRecord};
use chronik_core::metadata::{ClusterDefaults, Record};
use chronik_core::pending::Pending;
use chronik_core::time::Timestamp;
use chronik_core::wal::{OpenMode, OpenOptions, Run, Wal, WalEngine};
use chronik_kit::failing::{FailingEngine, Failures};
use chronik_kit::wait::Wait;
use chronik_replicas::engines::copies::Copies;
use chronik_replicas::engines::{Engines, Orders};
use chronik_replicas::partitions::table::identities;
use chronik_runtime::clock::Clock;
use chronik_storage_segment::{SegmentEngine, SegmentOptions};
use std::sync::atomic::Ordering;

const ME: NodeId = NodeId(1);
const TOPIC: TopicId = TopicId([7; 16]);
const LOG: LogId = LogId { topic: TOPIC, partition: 0 };
const OPTIONS: OpenOptions = OpenOptions { mode: OpenMode::CreateIfMissing, segment_bytes: 1 << 20 };

/// The metadata, and the disk of node 1. Node 2 leads the two partitions of topic `t`, unless node 1 has the only replica.
struct Cluster {
    image: Image,
    home: tempfile::TempDir,
    failures: Arc<Failures>,
    starts: u8,
    /// For the next start with several disks.
    stall: Option<Arc<mounts::Stall>>,
}

impl Cluster {
    fn new(replicas: &[i32]) -> Self {
        Self::with_id(9, replicas)
    }

    fn with_id(id: u8, replicas: &[i32]) -> Self {
        let image = Image::empty(ClusterDefaults::default());
        let home = tempfile::tempdir().expect("a directory");
        let mut cluster = Self { image, home, failures: Arc::default(), starts: 0, stall: None };
        cluster.apply(controller::bootstrap(&cluster.image, FirstStart { cluster_id: [id; 16] }).records);
        [1, 2].into_iter().for_each(|node| cluster.register(NodeId(node)));
        let assignments = (0..2).map(|number| (number, replicas.iter().copied().map(NodeId).collect())).collect();
        let topic = NewTopic { assignments, ..NewTopic::with_defaults("t") };
        cluster.apply(controller::create_topics(&cluster.image, &[topic], || TOPIC).records);
        cluster
    }

    fn apply(&mut self, records: Vec<Record>) -> Delta {
        let (at, mut delta) = (self.image.position().next, Delta::default());
        self.image.apply_entry(at, LeaderEpoch(1), &records, &mut delta).expect("consistent");
        delta
    }

    fn register(&mut self, node: NodeId) {
        self.starts += 1;
        let registration = Registration {
            node,
            incarnation: [self.starts; 16],
            directory_id: [node.0 as u8; 16],
            rack: None,
            listeners: Vec::new(),
            clean: true,
            lost: Lost::NOTHING,
            replication_address: None,
            features: controller::supported_features(),
            after: None,
        };
        self.apply(controller::register_broker(&registration).records);
    }

    fn reassign(&mut self, replicas: &[i32]) -> Delta {
        let replicas = Some(replicas.iter().copied().map(NodeId).collect());
        let wanted = [Reassignment { topic: "t".into(), partition: 0, replicas }];
        self.apply(controller::reassign_partitions(&self.image, &wanted, true).records)
    }

    fn erase(&mut self) -> Delta {
        self.apply(vec![Record::TopicDeleted(TopicDeletedRecord { topic_id: TOPIC.0.to_vec() })])
    }

    fn engine(&self, name: &str) -> Arc<dyn WalEngine> {
        Arc::new(SegmentEngine::start(self.home.path().join(name), SegmentOptions::default()).expect("it starts"))
    }

    /// Starts node 1 with the engine `cold` or without it, and returns the losses that it reports.
    async fn start_with(&mut self, has_cold: bool, orders: Orders) -> (ReplicaManager, Lost) {
        let built_in = self.engine("segment");
        let Failures { deletions, reads_of_values, writes_of_values, .. } = &*self.failures;
        let fails = [deletions, reads_of_values, writes_of_values].iter().any(|it| it.load(Ordering::Relaxed));
        let mut engines = match fails {
            true => Engines::only("segment", Arc::new(FailingEngine::with(built_in, self.failures.clone()))),
            false => Engines::only("segment", built_in),
        };
        engines.orders = orders;
        if has_cold {
            let cold = self.engine("cold");
            engines.set_found("cold", cold.list().await.expect("listed"));
            engines.set_found("segment", engines.registry.for_metadata().list().await.expect("listed"));
            engines.registry.add("cold", "cold".into(), cold);
        } else {
            engines.absent.add("cold");
        }
        let node = manager(engines);
        let lost = node.open_without_role(&self.image).await;
        self.register(ME);
        node.begin(&Arc::new(self.image.clone())).await;
        (node, lost)
    }

    async fn start(&mut self) -> ReplicaManager {
        self.start_with(true, Orders::default()).await.0
    }

    async fn tell(&self, node: &ReplicaManager, delta: Delta) {
        let image = Arc::new(self.image.clone());
        node.applied(&image, &delta).await;
        node.published(&image, &delta).await;
        node.wait_for_logs().await;
    }

    /// Writes a log while the node is down. It has this many records, and this role in a move.
    async fn write(&self, engine: &str, records: usize, role: Option<&'static str>) {
        let engine = self.engine(engine);
        let log = engine.open(LOG, OPTIONS).await.expect("opened");
        for _ in 0..records {
            append(&*log).await;
        }
        let entries = vec![("engine.mark".to_owned(), role.map(Bytes::from))];
        Pending::start(|done| log.meta_put(entries, done)).await.expect("stored");
        engine.close().await.expect("closed");
    }

    /// Stores a value with a log while the node is down.
    async fn put_value(&self, engine: &str, key: &str, value: Vec<u8>) {
        let engine = self.engine(engine);
        let log = engine.open(LOG, OPTIONS).await.expect("opened");
        Pending::start(|done| log.meta_put(vec![(key.to_owned(), Some(value.into()))], done)).await.expect("stored");
        engine.close().await.expect("closed");
    }

    /// The topic has moved to `cold`, which serves three records, and its configuration has gone back to `segment`.
    async fn go_back_from_cold(&mut self, copied: Option<usize>) {
        if let Some(records) = copied {
            self.write("segment", records, Some("copy")).await;
        }
        self.write("cold", 3, Some("serves 3")).await;
        let (name, value) = ("chronik.storage".into(), Some("segment".into()));
        self.apply(vec![Record::Config(ConfigRecord { resource_type: 2, resource_name: "t".into(), name, value })]);
    }

    fn has(&self, engine: &str, suffix: &str) -> bool {
        self.home.path().join(engine).join(format!("{LOG}{suffix}")).exists()
    }
}

fn manager(engines: Engines) -> ReplicaManager {
    ReplicaManager {
        node: ME,
        is_alone: false,
        replica_lag_max: Duration::from_secs(30),
        partitions: Arc::new(PartitionTable::new(Arc::new(engines), context(Clock::start()))),
        metrics: Arc::default(),
        compactions: Arc::default(),
        groups: OnceLock::new(),
        transactions: OnceLock::new(),
        share_states: OnceLock::new(),
        schemas: OnceLock::new(),
    }
}

async fn append(log: &dyn Wal) {
    let (mut builder, base) = (Builder::new(Timestamp(1)), log.state().end);
    builder.push(&RecordOut { value: Some(b"v"), ..RecordOut::default() });
    let mut batch = builder.build();
    (batch.header.base_offset, batch.header.leader_epoch) = (base, LeaderEpoch(0));
    let (epoch, max_timestamp) = (LeaderEpoch(0), Timestamp(1));
    let run = Run { base, next_offset: base + 1, epoch, max_timestamp, bytes: batch.to_payload() };
    log.append(run, chronik_core::pending::Done::ignored()).expect("accepted");
    Pending::start(|done| log.sync(base + 1, done)).await.expect("synced");
}

fn end(node: &ReplicaManager) -> Option<Offset> {
    node.partitions.get(TOPIC, 0).map(|partition| partition.log_state().end)
}

async fn add_record(node: &ReplicaManager) {
    append(&**node.partitions.get(TOPIC, 0).expect("it is open").log()).await;
}

async fn stop(node: ReplicaManager) {
    node.partitions.shut_down().await.expect("closed");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_returning_node_deletes_its_former_logs_in_all_engines() {
    for erases in [true, false] {
        let mut cluster = Cluster::new(&[2, 1]);
        let node = cluster.start().await;
        add_record(&node).await;
        let engines = node.partitions.engines();
        engines.write_log_identity(LOG).await.expect("marked");
        let copy = Copies::of(engines, LOG)
            .open_copy(&LogLocation::named("cold"), &engines.paired_log(LOG).expect("open"), 1 << 20)
            .await;
        append(&*copy.expect("created").log).await;
        stop(node).await;
        drop(if erases { cluster.erase() } else { cluster.reassign(&[2]) });
        let node = cluster.start().await;
        assert!(!cluster.has("segment", "") && !cluster.has("cold", ""));
        assert_eq!(node.partitions.engines().usage().logs, u64::from(!erases));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_has_left_and_returned_unseen_begins_empty() {
    for is_down in [true, false] {
        let mut cluster = Cluster::new(&[2, 1]);
        let mut node = cluster.start().await;
        add_record(&node).await;
        node.partitions.engines().write_log_identity(LOG).await.expect("marked");
        let delta = Delta { changes: [cluster.reassign(&[2]).changes, cluster.reassign(&[2, 1]).changes].concat() };
        if is_down {
            stop(node).await;
            node = cluster.start().await;
        } else {
            cluster.tell(&node, delta).await;
        }
        assert_eq!(end(&node), Some(Offset(0)));
        assert!(!cluster.has("segment", ".damaged"));
        add_record(&node).await;
        stop(node).await;
        assert_eq!(end(&cluster.start().await), Some(Offset(1)), "the new copy continues after a restart");
    }
}

/// With one thread, the background task cannot run between the two changes.
#[tokio::test]
async fn changes_do_not_wait_for_the_disk_and_a_log_is_deleted_before_it_is_created_again() {
    let mut cluster = Cluster::new(&[2, 1]);
    let node = cluster.start().await;
    add_record(&node).await;
    for replicas in [&[2][..], &[2, 1]] {
        let (delta, image) = (cluster.reassign(replicas), Arc::new(cluster.image.clone()));
        node.applied(&image, &delta).await;
        node.published(&image, &delta).await;
        assert!(end(&node).is_none() && cluster.has("segment", ""));
    }
    assert!(node.partitions.is_being_opened(LOG));
    node.wait_for_logs().await;
    assert!(end(&node) == Some(Offset(0)) && !cluster.has("segment", ".damaged"));
    add_record(&node).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_log_of_a_cancelled_move_is_quarantined_if_the_partition_has_no_leader() {
    let mut cluster = Cluster::new(&[2]);
    cluster.reassign(&[2, 1]);
    let node = cluster.start().await;
    add_record(&node).await;
    let fence = vec![(NodeId(2), cluster.image.broker(NodeId(2)).expect("registered").epoch)];
    cluster.apply(controller::update_broker_states(&cluster.image, &Verdict { fence, ..Verdict::default() }).records);
    let cancel = [Reassignment { topic: "t".into(), partition: 0, replicas: None }];
    let delta = cluster.apply(controller::reassign_partitions(&cluster.image, &cancel, true).records);
    cluster.tell(&node, delta).await;
    assert!(!cluster.has("segment", "") && cluster.has("segment", ".damaged"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_without_identity_is_kept_until_a_new_replica_quarantines_it() {
    let mut cluster = Cluster::new(&[2]);
    cluster.write("segment", 2, None).await;
    let node = cluster.start().await;
    assert_eq!(node.partitions.engines().owner.strays(), [(LOG, Stray::NoIdentity)]);
    let delta = cluster.reassign(&[2, 1]);
    cluster.tell(&node, delta).await;
    assert_eq!((end(&node), node.partitions.engines().owner.strays()), (Some(Offset(0)), Vec::new()));
    assert!(cluster.has("segment", ".damaged"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_of_another_cluster_with_the_same_topic_id_is_neither_served_nor_deleted() {
    let mut other = Cluster::with_id(8, &[1]);
    let node = other.start().await;
    add_record(&node).await;
    stop(node).await;
    let mut cluster = Cluster { home: other.home, ..Cluster::new(&[1]) };
    let node = cluster.start().await;
    assert_eq!(end(&node), None);
    assert!(node.partitions.facts().refused[0].1.contains("it belongs to cluster"));
    let delta = cluster.erase();
    cluster.tell(&node, delta).await;
    assert!(node.partitions.settle_unnamed().await && cluster.has("segment", ""));
    assert!(matches!(node.partitions.engines().owner.strays()[0], (LOG, Stray::Foreign(_))));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_deletion_ends_all_replicas_of_the_topic_and_is_repeated() {
    let mut cluster = Cluster::new(&[2, 1]);
    cluster.failures.deletions.store(true, Ordering::Relaxed);
    let node = cluster.start().await;
    add_record(&node).await;
    let delta = cluster.erase();
    cluster.tell(&node, delta).await;
    assert!(node.partitions.assignments.filter(|_| true).is_empty() && cluster.has("segment", ""));
    cluster.failures.deletions.store(false, Ordering::Relaxed);
    tokio::spawn(identities::run(node.partitions.clone()));
    Wait::at_most(Duration::from_secs(60))
        .until_async("the logs are closed", async || node.partitions.engines().usage().logs == 0)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_an_absent_engine_has_left_is_served_only_on_request() {
    for copied in [Some(2), None] {
        let mut cluster = Cluster::new(&[1]);
        cluster.go_back_from_cold(copied).await;
        let (node, lost) = cluster.start_with(false, Orders::default()).await;
        assert_eq!((end(&node), lost), (None, Lost::NOTHING), "the engine may return");
        assert!(node.partitions.facts().refused[0].1.contains("may be in the storage engine cold"));
        stop(node).await;

        let (node, lost) =
            cluster.start_with(false, Orders { serve_copies: vec!["t".into()], ..Orders::default() }).await;
        assert!(lost.damaged.contains(&LOG) && lost.missing.contains(&LOG), "the controller learns of the loss");
        let served = Some(Offset(copied.unwrap_or(0) as i64));
        assert_eq!(end(&node), served);
        stop(node).await;
        assert_eq!(end(&cluster.start().await), served, "the log of the returned engine is older");
        assert!(cluster.has("cold", ".damaged"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_that_has_missed_a_compaction_is_set_aside_and_not_served() {
    let mut cluster = Cluster::new(&[1]);
    cluster.go_back_from_cold(Some(2)).await;
    cluster.put_value("segment", "engine.incomplete", b"compaction".to_vec()).await;
    let (node, _) = cluster.start_with(false, Orders::default()).await;
    let refusal = node.partitions.facts().refused[0].1.clone();
    assert!(refusal.contains("--serve-copy TOPIC to serve an empty log"), "{refusal}");
    stop(node).await;
    let (node, _) = cluster.start_with(false, Orders { serve_copies: vec!["t".into()], ..Orders::default() }).await;
    assert_eq!(end(&node), Some(Offset(0)));
    assert!(cluster.has("segment", ".damaged"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_served_copy_counts_as_compacted_only_up_to_its_end() {
    let mut cluster = Cluster::new(&[1]);
    cluster.go_back_from_cold(Some(2)).await;
    cluster.put_value("segment", progress::META_KEY, Progress { upto: Offset(3), request: 5 }.encode()).await;
    let (node, _) = cluster.start_with(false, Orders { serve_copies: vec!["t".into()], ..Orders::default() }).await;
    let partition = node.partitions.get(TOPIC, 0).expect("it is open");
    let stored = partition.checkpointer.compacted(partition.checkpointer.truncations()).await.expect("readable");
    assert_eq!(stored, Some(Progress { upto: Offset(2), request: 5 }));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_was_filled_again_wins_against_a_returned_engine() {
    let mut cluster = Cluster::new(&[2]);
    cluster.reassign(&[2, 1]);
    let node = cluster.start().await;
    let engines = node.partitions.engines();
    Copies::of(engines, LOG)
        .open_copy(&LogLocation::named("cold"), &engines.paired_log(LOG).expect("open"), 1 << 20)
        .await
        .expect("created");
    stop(node).await;
    cluster.go_back_from_cold(Some(2)).await;
    let (node, _) = cluster.start_with(false, Orders::default()).await;
    assert_eq!(end(&node), Some(Offset(0)));
    add_record(&node).await;
    stop(node).await;
    assert_eq!(end(&cluster.start().await), Some(Offset(1)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_was_filled_again_wins_after_transient_failures_of_its_role() {
    let mut cluster = Cluster::new(&[2, 1]);
    let fence = vec![(ME, cluster.image.broker(ME).expect("registered").epoch)];
    cluster.apply(controller::update_broker_states(&cluster.image, &Verdict { fence, ..Verdict::default() }).records);
    cluster.go_back_from_cold(Some(2)).await;
    // With a device, the engine can quarantine the copy.
    cluster.failures.device_bytes.store(1 << 30, Ordering::Relaxed);
    cluster.failures.writes_of_values.store(true, Ordering::Relaxed);
    let (node, _) = cluster.start_with(false, Orders::default()).await;
    assert_eq!(end(&node), None);
    cluster.failures.writes_of_values.store(false, Ordering::Relaxed);
    node.begin(&Arc::new(cluster.image.clone())).await;
    add_record(&node).await;
    stop(node).await;

    cluster.failures.reads_of_values.store(true, Ordering::Relaxed);
    let node = cluster.start().await;
    assert_eq!(end(&node), None, "the log in cold is older");
    cluster.failures.reads_of_values.store(false, Ordering::Relaxed);
    node.begin(&Arc::new(cluster.image.clone())).await;
    assert_eq!(end(&node), Some(Offset(1)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_has_missed_a_whole_move_serves_the_log_in_the_former_engine() {
    let mut cluster = Cluster::new(&[2, 1]);
    cluster.write("cold", 3, None).await;
    let node = cluster.start().await;
    assert_eq!(end(&node), None, "the topic has never moved");
    stop(node).await;
    let (name, value) = ("chronik.storage".into(), Some("segment".into()));
    cluster.apply(vec![Record::Config(ConfigRecord { resource_type: 2, resource_name: "t".into(), name, value })]);
    assert_eq!(end(&cluster.start().await), Some(Offset(3)));
}
