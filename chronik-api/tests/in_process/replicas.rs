//! Tests of the replicas of one partition on several nodes, with the memory engine and an in-order channel. The test
//! replaces the transport and the metadata.

mod files;
mod opening;

use bytes::Bytes;
use chronik_core::batch::{self, Builder, CheckedBatch, RecordOut, Records};
use chronik_core::driver::{AppendError, Part, RoleChange};
use chronik_core::ids::{LeaderEpoch, LogId, NodeId, Offset, TopicId};
use chronik_core::metadata::dynamic_broker_config::DynamicBrokerConfig;
use chronik_core::partition::checkpoint::{Checkpoint, META_KEY};
use chronik_core::partition::flush::Flush;
use chronik_core::partition::leader::{Abandoned, Acks, Durability, Refused};
use chronik_core::partition::replicas::Membership;
use chronik_core::payload::Payload;
use chronik_core::pending::Pending;
use chronik_core::replication::{Event, Message, ReplicationChannel};
use chronik_core::wal::{OpenMode, OpenOptions, ReadRange, WalEngine};
use chronik_node::assemble::engines::Engines;
use chronik_replicas::partitions::partition::PartitionContext;
use chronik_replicas::partitions::table::{Assignment, OpenError};
use chronik_replicas::partitions::{Partition, PartitionTable};
use chronik_runtime::Runtime;
use chronik_runtime::clock::Clock;
use chronik_runtime::metrics::{Metrics, ThrottleSample};
use chronik_storage_memory::MemoryEngine;
use chronik_storage_segment::{SegmentEngine, SegmentOptions};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::mpsc;

const LOG: LogId = LogId { topic: TopicId([7; 16]), partition: 0 };
/// No step takes this long, unless the test fails.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The shared state of all channels: the sessions, and the inbox of each node.
#[derive(Default)]
struct Network {
    inboxes: Mutex<BTreeMap<NodeId, mpsc::UnboundedSender<Event>>>,
    sessions: Mutex<BTreeSet<(NodeId, NodeId)>>,
    tap: Mutex<Option<Tap>>,
}

/// Sees each message, and may change it.
type Tap = Box<dyn Fn(&mut Message) + Send>;

struct Channel {
    me: NodeId,
    network: Arc<Network>,
}

fn pair(a: NodeId, b: NodeId) -> (NodeId, NodeId) {
    (a.min(b), a.max(b))
}

impl Network {
    fn tell(&self, node: NodeId, event: Event) {
        let inboxes = self.inboxes.lock().expect("no test panics in here");
        let _ = inboxes[&node].send(event);
    }

    fn connect(&self, a: NodeId, b: NodeId) {
        if self.sessions.lock().expect("no test panics in here").insert(pair(a, b)) {
            self.tell(a, Event::Up { peer: b, broker_epoch: Offset(1) });
            self.tell(b, Event::Up { peer: a, broker_epoch: Offset(1) });
        }
    }

    fn cut(&self, a: NodeId, b: NodeId) {
        if self.sessions.lock().expect("no test panics in here").remove(&pair(a, b)) {
            self.tell(a, Event::Down { peer: b });
            self.tell(b, Event::Down { peer: a });
        }
    }
}

impl ReplicationChannel for Channel {
    fn send(&self, to: NodeId, log: LogId, mut message: Message) {
        self.network.tap.lock().expect("no test panics in here").iter().for_each(|tap| tap(&mut message));
        let sessions = self.network.sessions.lock().expect("no test panics in here");
        if sessions.contains(&pair(self.me, to)) {
            self.network.tell(to, Event::Message { from: self.me, log, message });
        }
    }
}

struct Cluster {
    network: Arc<Network>,
    clock: Clock,
    nodes: BTreeMap<NodeId, Arc<PartitionTable>>,
    version: i32,
    /// The nodes with throttled replicas, for both sides.
    throttled: BTreeSet<i32>,
    /// The topic's durability and flush settings.
    durability: (Durability, Flush),
}

/// The metadata of the partition.
#[derive(Clone, Copy)]
struct Facts<'a> {
    epoch: i32,
    leader: i32,
    in_sync: &'a [i32],
    in_sync_min: usize,
}

impl Cluster {
    fn new(nodes: i32) -> Self {
        let mut cluster = Self {
            network: Arc::default(),
            clock: Clock::start(),
            nodes: BTreeMap::new(),
            version: 0,
            throttled: BTreeSet::new(),
            durability: (Durability::Fsync, Flush::default()),
        };
        for id in 1..=nodes {
            cluster.start(id, Arc::new(MemoryEngine::new(1 << 30)));
        }
        cluster
    }

    /// Starts a process of a node with this storage engine.
    fn start(&mut self, id: i32, engine: Arc<dyn WalEngine>) {
        let (id, network) = (NodeId(id), &self.network);
        let (sender, mut inbox) = mpsc::unbounded_channel();
        network.inboxes.lock().expect("no test panics in here").insert(id, sender);
        let context = PartitionContext::new(
            id,
            Arc::new(Channel { me: id, network: network.clone() }),
            Runtime::tokio(self.clock).expect("a thread"),
        );
        let table = Arc::new(PartitionTable::new(Arc::new(Engines::only("segment", engine)), context));
        let of_node = table.clone();
        tokio::spawn(async move {
            while let Some(event) = inbox.recv().await {
                of_node.handle(event);
            }
        });
        self.nodes.insert(id, table);
    }

    fn connect_all(&self) {
        for a in self.nodes.keys() {
            for b in self.nodes.keys().filter(|b| *b > a) {
                self.network.connect(*a, *b);
            }
        }
    }

    /// Applies the metadata on these nodes.
    async fn tell(&mut self, nodes: &[i32], facts: Facts<'_>) {
        let failures = self.tell_and_hear(nodes, facts).await;
        assert!(failures.is_empty(), "it opens: {failures:?}");
    }

    async fn tell_and_hear(&mut self, nodes: &[i32], facts: Facts<'_>) -> Vec<OpenError> {
        self.version += 1;
        let mut failures = Vec::new();
        for node in nodes.iter().copied().map(NodeId) {
            let assignment = self.assignment(node, facts);
            let table = &self.nodes[&node];
            // The controller knows this from the node's heartbeats.
            table.offline_replicas.set_known_offline(table.offline());
            failures.extend(table.assign(vec![assignment]).await);
        }
        failures
    }

    fn assignment(&self, node: NodeId, facts: Facts<'_>) -> Assignment {
        let membership = Membership {
            replicas: self.nodes.keys().copied().collect(),
            in_sync: facts.in_sync.iter().copied().map(NodeId).collect(),
            in_sync_min: facts.in_sync_min,
            partition_epoch: self.version,
        };
        let part = if NodeId(facts.leader) == node {
            Part::Lead {
                membership,
                lag_max: Duration::from_secs(600),
                floor: Default::default(),
                read_only: None,
                unclean_epoch: None,
            }
        } else {
            Part::Follow { leader: Some(NodeId(facts.leader)), unclean_epoch: None, uncompared_epoch: None }
        };
        let is_in_sync = facts.in_sync.contains(&node.0) && facts.leader != node.0;
        let throttled = self.throttled.contains(&node.0) && !is_in_sync;
        let (durability, flush) = self.durability;
        Assignment {
            id: LOG,
            topic: "t".into(),
            storage: "segment".into(),
            second_engine: None,
            metrics: Metrics::default().topic("t"),
            role_change: RoleChange { epoch: LeaderEpoch(facts.epoch), durability, flush, throttled, part },
            segment_bytes: 1 << 20,
            is_replaceable: NodeId(facts.leader) != node && !facts.in_sync.contains(&node.0),
            may_create: true,
            is_only_copy: false,
            undo_state: Default::default(),
            outcomes: Default::default(),
            tier: None,
            mirrored: None,
        }
    }

    fn replica(&self, node: i32) -> Arc<Partition> {
        self.nodes[&NodeId(node)].get(LOG.topic, LOG.partition).expect("it was told of it")
    }

    /// Appends on a node and returns the result.
    async fn append(&self, node: i32, value: &str, acks: Acks) -> Result<(), String> {
        let replica = self.replica(node);
        let (_, ack) = replica.append(record(value), acks, self.clock.now()).map_err(|why| why.to_string())?;
        replica.write();
        let reported = tokio::time::timeout(TIMEOUT, ack.expect("an acknowledgement was asked for")).await;
        reported.expect("it is told in time").expect("it is told").map_err(|why| why.to_string())
    }

    async fn values(&self, node: i32) -> Vec<String> {
        let bytes = Payload::from(self.bytes(node).await);
        let of = |batch: &batch::Batch| {
            let values = Records::new(&batch.records)
                .map(|record| String::from_utf8_lossy(record.expect("a record").value.expect("a value")).into_owned());
            values.collect::<Vec<_>>()
        };
        batch::batches(&bytes).flat_map(|batch| of(&batch.expect("whole"))).collect()
    }

    /// The raw bytes of a node's log. One read may return only a part of them, so that it does not wait for the device.
    async fn bytes(&self, node: i32) -> Bytes {
        let replica = self.replica(node);
        let status = replica.status();
        let mut from = status.log_start;
        let mut bytes = Vec::new();
        while from < status.log_end {
            let range = ReadRange { from, upto: status.log_end, max_bytes: usize::MAX, min_one: true };
            let chunk = replica.read(range).await.expect("read");
            assert!(chunk.next_offset > from, "node {node} returns nothing at offset {from}");
            bytes.extend_from_slice(&chunk.bytes.to_bytes());
            from = chunk.next_offset;
        }
        bytes.into()
    }

    /// Waits until the log end and the high watermark of a node are at an offset.
    async fn reaches(&self, node: i32, end: i64) {
        let reached = async {
            loop {
                let status = self.replica(node).status();
                if (status.log_end, status.high_watermark) == (Offset(end), Offset(end)) {
                    return;
                }
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
        };
        let in_time = tokio::time::timeout(TIMEOUT, reached).await;
        in_time.unwrap_or_else(|_| panic!("node {node} stands at {:?}", self.replica(node).status()));
    }
}

impl Cluster {
    /// Sets the rate limit of a node for one side.
    fn limit(&self, node: i32, side: &str, rate: Option<u64>) {
        let config = match side {
            "leader" => DynamicBrokerConfig { leader_throttled_rate: rate, ..DynamicBrokerConfig::default() },
            _ => DynamicBrokerConfig { follower_throttled_rate: rate, ..DynamicBrokerConfig::default() },
        };
        self.nodes[&NodeId(node)].throttling().configure(self.clock.now().monotonic, config);
    }

    fn limited(&self, node: i32, side: &str) -> ThrottleSample {
        let samples = self.nodes[&NodeId(node)].throttling().samples();
        samples.into_iter().find(|sample| sample.side == side).expect("there are two")
    }

    async fn is_throttled(&self, node: i32, side: &str) {
        let waits = async {
            while self.limited(node, side).waits == 0 {
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
        };
        tokio::time::timeout(TIMEOUT, waits).await.unwrap_or_else(|_| panic!("no replica is throttled by the {side}"));
    }
}

fn record(value: &str) -> CheckedBatch {
    let mut builder = Builder::new(chronik_core::time::Timestamp(1));
    builder.push(&RecordOut { value: Some(value.as_bytes()), ..RecordOut::default() });
    CheckedBatch::trusted(builder.build())
}

#[tokio::test]
async fn records_are_replicated_before_they_are_acknowledged() {
    let mut cluster = Cluster::new(3);
    cluster.connect_all();
    cluster.tell(&[1, 2, 3], Facts { epoch: 0, leader: 1, in_sync: &[1, 2, 3], in_sync_min: 2 }).await;
    for value in ["a", "b", "c"] {
        cluster.append(1, value, Acks::All).await.expect("all have it");
    }
    for node in [1, 2, 3] {
        cluster.reaches(node, 3).await;
        assert_eq!(cluster.values(node).await, ["a", "b", "c"]);
        assert_eq!(cluster.bytes(node).await, cluster.bytes(1).await);
    }
    let refused = cluster.replica(2).append(record("x"), Acks::Leader, cluster.clock.now());
    assert_eq!(refused.map(|_| ()), Err(AppendError::NotLeader));
}

#[tokio::test]
async fn an_in_sync_replica_is_required_to_commit_and_catches_up_later() {
    let mut cluster = Cluster::new(2);
    let both = Facts { epoch: 0, leader: 1, in_sync: &[1, 2], in_sync_min: 1 };
    cluster.tell(&[1, 2], both).await;
    cluster.append(1, "a", Acks::Leader).await.expect("the leader has it");
    let waiting = cluster.replica(1).append(record("b"), Acks::All, cluster.clock.now()).expect("taken").1;
    cluster.replica(1).write();
    assert_eq!(cluster.replica(1).status().high_watermark, Offset(0), "the follower has no records");
    cluster.connect_all();
    let reported = tokio::time::timeout(TIMEOUT, waiting.expect("asked for")).await.expect("in time").expect("told");
    assert_eq!(reported, Ok(()));
    cluster.reaches(2, 2).await;
    // The follower is disconnected and removed from the in-sync set.
    cluster.network.cut(NodeId(1), NodeId(2));
    cluster.tell(&[1], Facts { in_sync: &[1], ..both }).await;
    cluster.append(1, "c", Acks::All).await.expect("only in-sync replicas are required");
    cluster.connect_all();
    cluster.reaches(2, 3).await;
    let asked =
        cluster.replica(1).next_in_sync_request(&Default::default(), |_| true).expect("it has everything again");
    assert_eq!(asked.in_sync, BTreeSet::from([NodeId(1), NodeId(2)]));
}

#[tokio::test]
async fn a_former_leader_truncates_its_uncommitted_records() {
    let mut cluster = Cluster::new(3);
    cluster.connect_all();
    let first = Facts { epoch: 0, leader: 1, in_sync: &[1, 2, 3], in_sync_min: 2 };
    cluster.tell(&[1, 2, 3], first).await;
    cluster.append(1, "kept", Acks::All).await.expect("all have it");
    for node in [2, 3] {
        cluster.reaches(node, 1).await;
        cluster.network.cut(NodeId(1), NodeId(node));
    }
    let lost = cluster.replica(1).append(record("lost"), Acks::All, cluster.clock.now()).expect("taken").1;
    cluster.append(1, "lost too", Acks::Leader).await.expect("the leader has it, and that was all it promised");
    let second = Facts { epoch: 1, leader: 2, in_sync: &[2, 3], ..first };
    cluster.tell(&[2, 3], second).await;
    cluster.append(2, "instead", Acks::All).await.expect("both have it");
    cluster.connect_all();
    cluster.tell(&[1], second).await;
    let reported = tokio::time::timeout(TIMEOUT, lost.expect("asked for")).await.expect("in time").expect("told");
    assert_eq!(reported, Err(Abandoned::Resigned));
    cluster.reaches(1, 2).await;
    for node in [1, 2, 3] {
        cluster.reaches(node, 2).await;
        assert_eq!(cluster.values(node).await, ["kept", "instead"]);
        assert_eq!(cluster.bytes(node).await, cluster.bytes(2).await);
    }
}

#[tokio::test]
async fn a_follower_behind_the_leaders_log_start_resets_its_log() {
    let mut cluster = Cluster::new(2);
    cluster.connect_all();
    let facts = Facts { epoch: 0, leader: 1, in_sync: &[1], in_sync_min: 1 };
    cluster.tell(&[1, 2], facts).await;
    cluster.append(1, "a", Acks::All).await.expect("stored");
    cluster.reaches(2, 1).await;
    cluster.network.cut(NodeId(1), NodeId(2));
    for value in ["b", "c", "d"] {
        cluster.append(1, value, Acks::All).await.expect("stored");
    }
    cluster.replica(1).trim(Offset(3)).await.expect("the log can be trimmed");
    cluster.connect_all();
    cluster.reaches(2, 4).await;
    assert_eq!(cluster.replica(2).status().log_start, Offset(3));
    assert_eq!(cluster.values(2).await, ["d"]);
    // And what the leader drops later, its follower drops too.
    cluster.replica(1).trim(Offset(4)).await.expect("the log can be trimmed");
    let dropped = async {
        while cluster.replica(2).status().log_start != Offset(4) {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, dropped).await.expect("it is told of it");
}

#[tokio::test]
async fn with_too_few_in_sync_replicas_only_acks_all_is_refused() {
    let mut cluster = Cluster::new(2);
    cluster.connect_all();
    cluster.tell(&[1, 2], Facts { epoch: 0, leader: 1, in_sync: &[1], in_sync_min: 2 }).await;
    let refused = cluster.replica(1).append(record("x"), Acks::All, cluster.clock.now()).map(|_| ());
    assert_eq!(refused, Err(AppendError::Leader(Refused::TooFewInSync { in_sync: 1, wanted: 2 })));
    cluster.append(1, "a", Acks::Leader).await.expect("the leader has it");
    assert_eq!(cluster.replica(1).status().high_watermark, Offset(0));
    cluster.tell(&[1, 2], Facts { epoch: 0, leader: 1, in_sync: &[1, 2], in_sync_min: 2 }).await;
    cluster.append(1, "b", Acks::All).await.expect("both have it");
    cluster.reaches(2, 2).await;
}

/// Changes a byte in the last of three equal records in a log's only segment.
fn damage(home: &std::path::Path) -> std::path::PathBuf {
    let segment = home.join(LOG.to_string()).join("00000000000000000000.log");
    let mut bytes = std::fs::read(&segment).expect("the segment");
    // In the engine's header before the record, which is verified when the log is opened.
    let at = bytes.len() - bytes.len() / 3 + 10;
    bytes[at] ^= 1;
    std::fs::write(&segment, bytes).expect("written");
    segment
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_log_is_replaced_when_it_is_not_needed_and_its_files_are_kept() {
    let home = tempfile::tempdir().expect("a directory");
    let engine = || SegmentEngine::start(home.path().to_owned(), SegmentOptions::default()).expect("starts");
    let mut cluster = Cluster::new(3);
    cluster.start(2, Arc::new(engine()));
    cluster.connect_all();
    let all = Facts { epoch: 0, leader: 1, in_sync: &[1, 2, 3], in_sync_min: 1 };
    cluster.tell(&[1, 2, 3], all).await;
    for value in ["a", "b", "c"] {
        cluster.append(1, value, Acks::All).await.expect("all have it");
    }
    cluster.reaches(2, 3).await;
    // The process stops, and its log is damaged.
    let ended = cluster.nodes.remove(&NodeId(2)).expect("it ran");
    cluster.network.cut(NodeId(1), NodeId(2));
    cluster.network.cut(NodeId(2), NodeId(3));
    ended.shut_down().await.expect("closed");
    drop(ended);
    let segment = damage(home.path());
    let damaged = std::fs::read(&segment).expect("there");
    cluster.start(2, Arc::new(engine()));
    cluster.connect_all();

    // An in-sync replica may be elected, so its log may be the last copy and is not replaced.
    let failures = cluster.tell_and_hear(&[2], all).await;
    assert!(matches!(failures[..], [OpenError::Engine { .. }]), "{failures:?}");
    assert_eq!(cluster.nodes[&NodeId(2)].offline(), [LOG]);
    assert_eq!(std::fs::read(&segment).expect("there"), damaged);

    cluster.tell(&[1, 2, 3], Facts { in_sync: &[1, 3], ..all }).await;
    cluster.reaches(2, 3).await;
    assert_eq!(cluster.values(2).await, ["a", "b", "c"]);
    assert_eq!(cluster.bytes(2).await, cluster.bytes(1).await);
    assert_eq!(cluster.nodes[&NodeId(2)].offline(), []);
    let cut_file = segment.with_file_name("00000000000000000002.log.cut");
    assert_eq!(std::fs::read(cut_file).expect("kept"), damaged[damaged.len() / 3 * 2..]);
    let copy = home.path().join(format!("{LOG}.damaged/00000000000000000000.log"));
    assert_eq!(std::fs::read(copy).expect("kept"), damaged, "the whole segment outlives the replica");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_that_lost_committed_records_is_offline_until_it_is_not_needed() {
    let home = tempfile::tempdir().expect("a directory");
    let engine = || SegmentEngine::start(home.path().to_owned(), SegmentOptions::default()).expect("starts");
    // The previous process had two committed records, and both are lost.
    let before = engine();
    let how = OpenOptions { mode: OpenMode::CreateIfMissing, segment_bytes: 1 << 20 };
    let log = before.open(LOG, how).await.expect("opened");
    let known = Checkpoint { high_watermark: Offset(2), ..Checkpoint::default() };
    let value = vec![(META_KEY.to_owned(), Some(Bytes::from(known.encode())))];
    Pending::start(|done| log.meta_put(value, done)).await.expect("kept");
    drop(log);
    before.close().await.expect("closed");

    let mut cluster = Cluster::new(3);
    cluster.start(2, Arc::new(engine()));
    cluster.connect_all();
    let all = Facts { epoch: 0, leader: 1, in_sync: &[1, 2, 3], in_sync_min: 1 };
    // The registration did not report the loss, since the log could not be opened then.
    let failures = cluster.tell_and_hear(&[2], all).await;
    assert!(matches!(failures[..], [OpenError::Lost { .. }]), "{failures:?}");
    assert_eq!(cluster.nodes[&NodeId(2)].offline(), [LOG], "it must not become the leader");

    cluster.tell(&[1, 2, 3], Facts { in_sync: &[1, 3], ..all }).await;
    cluster.append(1, "a", Acks::All).await.expect("the others have it");
    cluster.reaches(2, 1).await;
    assert_eq!(cluster.nodes[&NodeId(2)].offline(), []);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_with_a_damaged_log_resigns_and_is_replicated_again() {
    let home = tempfile::tempdir().expect("a directory");
    let engine = SegmentEngine::start(home.path().to_owned(), SegmentOptions::default()).expect("starts");
    let mut cluster = Cluster::new(3);
    cluster.start(2, Arc::new(engine));
    cluster.connect_all();
    let first = Facts { epoch: 0, leader: 2, in_sync: &[1, 2, 3], in_sync_min: 1 };
    cluster.tell(&[1, 2, 3], first).await;
    for value in ["a", "b", "c"] {
        cluster.append(2, value, Acks::All).await.expect("all have it");
    }
    // A client's read has found a batch with a wrong checksum.
    cluster.replica(2).found_damaged(Offset(1));
    assert_eq!(cluster.nodes[&NodeId(2)].offline(), [LOG], "another replica must become the leader");
    let refused = cluster.append(2, "d", Acks::All).await;
    assert!(refused.is_err(), "{refused:?}");
    // The replica's state may be wrong, so no checkpoint can be saved, which a trim requires.
    assert!(cluster.replica(2).trim(Offset(1)).await.is_err());
    assert_eq!(cluster.replica(2).log_state().start, Offset(0));
    // As long as it is in the in-sync set, it is not replaced.
    let second = Facts { epoch: 1, leader: 1, ..first };
    cluster.tell(&[1, 2, 3], second).await;
    assert_eq!(cluster.nodes[&NodeId(2)].offline(), [LOG]);
    cluster.tell(&[1, 2, 3], Facts { in_sync: &[1, 3], ..second }).await;
    cluster.append(1, "d", Acks::All).await.expect("others have it");
    cluster.reaches(2, 4).await;
    assert_eq!(cluster.values(2).await, ["a", "b", "c", "d"]);
    assert_eq!(cluster.nodes[&NodeId(2)].offline(), []);

    // It is the only in-sync replica, so its intact records are still served.
    cluster.tell(&[1, 2, 3], Facts { epoch: 2, leader: 2, in_sync: &[2], ..first }).await;
    cluster.replica(2).found_damaged(Offset(1));
    cluster.append(2, "e", Acks::All).await.expect("it goes on");
}

/// Node 1 is the leader, node 2 is in sync, and node 3 is throttled and has no records. For each side, the node whose
/// rate limit applies.
const SIDES: [(&str, i32); 2] = [("leader", 1), ("follower", 3)];

async fn catching_up(side: &str, node: i32, rate: u64) -> (Cluster, Facts<'static>) {
    let mut cluster = Cluster::new(3);
    cluster.throttled.insert(node);
    cluster.limit(node, side, Some(rate));
    let facts = Facts { epoch: 0, leader: 1, in_sync: &[1, 2], in_sync_min: 2 };
    cluster.tell(&[1, 2, 3], facts).await;
    cluster.network.connect(NodeId(1), NodeId(2));
    for value in ["a", "b", "c"] {
        cluster.append(1, value, Acks::All).await.expect("both have it");
    }
    (cluster, facts)
}

#[tokio::test]
async fn only_replicas_that_catch_up_are_throttled() {
    for (side, node) in SIDES {
        let (cluster, _) = catching_up(side, node, 0).await;
        cluster.connect_all();
        cluster.is_throttled(node, side).await;
        cluster.append(1, "d", Acks::All).await.expect("in-sync replicas are not throttled");
        cluster.reaches(2, 4).await;
        assert_eq!(cluster.replica(3).status().log_end, Offset(0), "{side}: a rate of zero allows nothing");
        assert_eq!(cluster.limited(node, side).bytes, 0);
        // The limit can be changed while a replica is waiting.
        cluster.limit(node, side, None);
        cluster.reaches(3, 4).await;
        assert_eq!(cluster.bytes(3).await, cluster.bytes(1).await);
    }
}

#[tokio::test]
async fn a_replica_that_joins_the_in_sync_set_is_no_longer_throttled() {
    for (side, node) in SIDES {
        let (mut cluster, facts) = catching_up(side, node, 0).await;
        cluster.connect_all();
        cluster.is_throttled(node, side).await;
        cluster.tell(&[1, 2, 3], Facts { in_sync: &[1, 2, 3], ..facts }).await;
        cluster.append(1, "d", Acks::All).await.expect("all have it");
        cluster.reaches(3, 4).await;
        // Removing the replica from the topic's list also ends the throttling.
        let (mut cluster, facts) = catching_up(side, node, 0).await;
        cluster.connect_all();
        cluster.is_throttled(node, side).await;
        cluster.throttled.clear();
        cluster.tell(&[1, 2, 3], facts).await;
        cluster.reaches(3, 3).await;
    }
}

#[tokio::test]
async fn replication_stays_below_the_rate_limit() {
    const RATE: u64 = 1_000_000;
    const COUNT: usize = 50;
    let value = "x".repeat(50_000);
    for (side, node) in SIDES {
        let (cluster, _) = catching_up(side, node, RATE).await;
        for _ in 0..COUNT {
            cluster.append(1, &value, Acks::All).await.expect("both have it");
        }
        let begun = std::time::Instant::now();
        // The limit was set before, so the bucket is full.
        cluster.connect_all();
        cluster.reaches(3, 3 + COUNT as i64).await;
        let took = begun.elapsed();
        let total = (COUNT * value.len()) as u64;
        // When the follower has all committed records, the last message is sent without a limit.
        let at_least = Duration::from_micros(total - RATE - (1 << 20));
        assert!(took >= at_least, "{side}: {total} bytes in {took:?}");
        let limited = cluster.limited(node, side);
        assert!(limited.bytes > RATE && limited.waits > 0, "{limited:?}");
    }
}

#[tokio::test]
async fn with_flush_messages_all_in_sync_replicas_sync_before_the_acknowledgement() {
    let home = tempfile::tempdir().expect("a directory");
    let mut cluster = Cluster::new(3);
    for id in 1..=3 {
        let engine = SegmentEngine::start(home.path().join(id.to_string()), SegmentOptions::default());
        cluster.start(id, Arc::new(engine.expect("it starts")));
    }
    cluster.connect_all();
    cluster.durability = (Durability::Replicated, Flush { messages: 1, interval: None });
    let facts = Facts { epoch: 0, leader: 1, in_sync: &[1, 2, 3], in_sync_min: 3 };
    cluster.tell(&[1, 2, 3], facts).await;
    for end in 1..=5 {
        cluster.append(1, "a", Acks::All).await.expect("it is stored");
        for node in 1..=3 {
            assert_eq!(cluster.replica(node).log_state().durable_end, Offset(end), "node {node}");
        }
    }
    cluster.append(1, "a", Acks::Leader).await.expect("it is stored");
    assert_eq!(cluster.replica(1).log_state().durable_end, Offset(6));
    cluster.reaches(3, 6).await;

    // A change is applied on open followers.
    cluster.durability.1 = Flush::default();
    cluster.tell(&[1, 2, 3], facts).await;
    cluster.append(1, "a", Acks::All).await.expect("it is stored");
    cluster.durability.1 = Flush { messages: 2, interval: None };
    cluster.tell(&[1, 2, 3], facts).await;
    cluster.append(1, "a", Acks::All).await.expect("it is stored");
    for node in 1..=3 {
        assert_eq!(cluster.replica(node).log_state().durable_end, Offset(8), "node {node}");
    }
}
