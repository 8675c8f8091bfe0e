//! A leader and a follower of one partition, with a store that fails on demand.

use super::*;
use crate::fixtures::{assignment, context};
use bytes::Bytes;
use chronik_config::units::ByteSize;
use chronik_core::batch::{Batch, Builder, CheckedBatch, Compression, RecordOut};
use chronik_core::driver::{Part, RoleChange};
use chronik_core::ids::{LeaderEpoch, Offset};
use chronik_core::partition::leader::Acks;
use chronik_core::remote::store::{Listing, StoreError};
use chronik_core::remote::stream::{bytes_of, key};
use chronik_core::replication::ObjectId;
use chronik_core::time::Timestamp;
use chronik_core::wal::ReadRange;
use chronik_replicas::engines::Engines;
use chronik_replicas::metadata::{MetadataLog, Options};
use chronik_replicas::partitions::partition::PartitionContext;
use chronik_replicas::partitions::{Partition, PartitionTable};
use chronik_runtime::clock::Clock;
use chronik_storage_memory::MemoryEngine;
use std::collections::BTreeMap;
use std::ops::Range;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

const LEADER: NodeId = NodeId(1);
const FOLLOWER: NodeId = NodeId(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    WritesFail,
    WritesHang,
    ReadsFail,
    ReadsHang,
    /// A read returns a valid batch with other records.
    Forged,
    DeletionsFail,
    SlowWrites,
    SlowReads,
}

#[derive(Default)]
struct Store {
    objects: Mutex<BTreeMap<String, Bytes>>,
    fault: Option<Fault>,
    /// When objects were written or deleted.
    changes: Mutex<Vec<tokio::time::Instant>>,
}

impl Store {
    async fn request(&self, fails: Fault, hangs: Option<Fault>) -> Result<(), StoreError> {
        sleep(Duration::from_millis(50)).await;
        if matches!(
            (self.fault, fails),
            (Some(Fault::SlowWrites), Fault::WritesFail) | (Some(Fault::SlowReads), Fault::ReadsFail)
        ) {
            sleep(Duration::from_secs(1)).await;
        }
        if hangs.is_some() && self.fault == hangs {
            std::future::pending::<()>().await;
        }
        if self.fault == Some(fails) { Err(StoreError::Failed("403 denied".into())) } else { Ok(()) }
    }
}

#[async_trait]
impl RemoteStore for Store {
    async fn put(&self, key: &str, content: Bytes) -> Result<(), StoreError> {
        self.request(Fault::WritesFail, Some(Fault::WritesHang)).await?;
        lock(&self.changes).push(tokio::time::Instant::now());
        lock(&self.objects).insert(key.to_owned(), content);
        Ok(())
    }

    async fn get(&self, key: &str, range: Option<Range<u64>>) -> Result<Bytes, StoreError> {
        self.request(Fault::ReadsFail, Some(Fault::ReadsHang)).await?;
        // The two nodes have metadata of their own, so their keys begin with different ids.
        let name = key.rsplit('/').next().expect("a name");
        let content = lock(&self.objects).iter().find(|(key, _)| key.ends_with(name)).map(|(_, it)| it.clone());
        let Some(range) = range else { return content.ok_or(StoreError::NotFound) };
        let mut bytes = content.ok_or(StoreError::NotFound)?.slice(range.start as usize..range.end as usize);
        if self.fault != Some(Fault::Forged) {
            return Ok(bytes);
        }
        let batch = Batch::split_from(&mut bytes).expect("a batch");
        Ok(batch.with_records(Compression::None, record(9).records).to_payload().to_bytes())
    }

    async fn delete(&self, key: &str) -> Result<(), StoreError> {
        self.request(Fault::DeletionsFail, None).await?;
        lock(&self.changes).push(tokio::time::Instant::now());
        lock(&self.objects).remove(key);
        Ok(())
    }

    async fn list(&self, folder: &str, after: Option<&str>) -> Result<Listing, StoreError> {
        let objects = lock(&self.objects);
        let all = objects.keys().filter(|key| key.starts_with(folder) && Some(key.as_str()) > after);
        let keys: Vec<_> = all.take(2).cloned().collect();
        Ok(Listing { has_more: keys.len() == 2, keys })
    }
}

struct Link {
    from: NodeId,
    peer: mpsc::UnboundedSender<Event>,
    record_bytes: Count,
}

impl ReplicationChannel for Link {
    fn send(&self, _: NodeId, log: LogId, message: Message) {
        if let Message::Records(records) = &message {
            self.record_bytes.add(bytes_of(records));
        }
        let _is_over = self.peer.send(Event::Message { from: self.from, log, message });
    }
}

struct Node {
    channel: Arc<StoreChannel>,
    link: Arc<Link>,
    remote: Arc<Remote>,
    partition: Arc<Partition>,
}

fn record(byte: u8) -> Batch {
    let mut builder = Builder::new(Timestamp(1));
    builder.push(&RecordOut { value: Some(&[byte; 1_000]), ..RecordOut::default() });
    builder.build()
}

impl Node {
    async fn start(id: NodeId, store: &Arc<Store>, peer: mpsc::UnboundedSender<Event>, memory_bytes: i64) -> Self {
        let mut config = Config::default();
        config.node.id = id.0;
        config.replication.store.bytes_min = ByteSize(0);
        config.replication.store.memory_bytes = ByteSize(memory_bytes);
        let link = Arc::new(Link { from: id, peer, record_bytes: Count::default() });
        let plain = context(Clock::start());
        let runtime = plain.runtime.clone();
        let channel = StoreChannel::new(&config, runtime.clone(), link.clone());
        let engines = Arc::new(Engines::only("memory", Arc::new(MemoryEngine::new(1 << 20))));
        let table =
            Arc::new(PartitionTable::new(engines, PartitionContext { node: id, channel: channel.clone(), ..plain }));
        let options = Options::new(id, Default::default());
        let metadata =
            MetadataLog::open(Arc::new(MemoryEngine::new(1 << 20)), options, runtime).await.expect("it opens");
        let remote = Remote::new(&config, Some(store.clone()), metadata, None, table.clone());
        channel.start(&remote, Some(store.clone()));

        let mut wanted = assignment();
        let Part::Lead { membership, .. } = &mut wanted.role_change.part else { unreachable!() };
        membership.replicas.insert(FOLLOWER);
        membership.in_sync.insert(FOLLOWER);
        if id == FOLLOWER {
            wanted.role_change.part =
                Part::Follow { leader: Some(LEADER), unclean_epoch: None, uncompared_epoch: None };
        }
        let log = wanted.id;
        assert!(table.assign(vec![wanted]).await.is_empty());
        Self { channel, link, remote, partition: table.get(log.topic, log.partition).expect("it is open") }
    }

    fn connect(&self, peer: NodeId, mut events: mpsc::UnboundedReceiver<Event>) {
        let table = self.remote.partitions.clone();
        table.handle(Event::Up { peer, broker_epoch: Offset(1) });
        tokio::spawn(async move {
            while let Some(event) = events.recv().await {
                table.handle(event);
            }
        });
    }

    fn append(&self, byte: u8) -> impl Future<Output = ()> + use<> {
        let now = self.partition.runtime().now();
        let (_, ack) = self.partition.append(CheckedBatch::trusted(record(byte)), Acks::All, now).expect("appended");
        self.partition.write();
        let ack = ack.expect("a receiver");
        // The clock of these tests is simulated.
        async move { timeout(Duration::from_secs(3), ack).await.expect("in time").expect("a result").expect("stored") }
    }

    async fn log(&self) -> Bytes {
        let range =
            ReadRange { from: Offset::ZERO, upto: self.partition.log_state().end, max_bytes: 1 << 20, min_one: true };
        self.partition.read(range).await.expect("it can be read").bytes.to_bytes()
    }
}

/// The leader and the follower. Only the leader knows that the topic uses the store.
async fn pair(store: &Arc<Store>, follower_bytes: i64) -> (Node, Node) {
    let (to_leader, of_leader) = mpsc::unbounded_channel();
    let (to_follower, of_follower) = mpsc::unbounded_channel();
    let leader = Node::start(LEADER, store, to_follower, 1 << 20).await;
    let follower = Node::start(FOLLOWER, store, to_leader, follower_bytes).await;
    leader.channel.set_topic(leader.partition.id().topic, true);
    lock(&leader.channel.outbox).session_up(FOLLOWER);
    leader.connect(FOLLOWER, of_leader);
    follower.connect(LEADER, of_follower);
    sleep(Duration::from_millis(10)).await;
    (leader, follower)
}

#[tokio::test(start_paused = true)]
async fn records_travel_in_objects_that_are_deleted_afterwards() {
    let store = Arc::new(Store::default());
    let (leader, follower) = pair(&store, 1 << 20).await;
    for byte in 0..3 {
        leader.append(byte).await;
    }
    assert_eq!(follower.log().await, leader.log().await);
    assert_eq!(leader.link.record_bytes.get(), 0);
    assert_eq!(lock(&store.objects).len(), 3);
    sleep(Duration::from_secs(7)).await;
    assert_eq!(lock(&store.objects).len(), 0);
    for sample in [leader.channel.sample(), follower.channel.sample()] {
        assert_eq!((sample.failures, sample.memory_bytes), (0, 0));
    }
}

#[tokio::test(start_paused = true)]
async fn records_use_the_link_however_the_store_fails() {
    for (fault, follower_bytes, reason) in [
        (Some(Fault::WritesFail), 1 << 20, "403 denied"),
        (Some(Fault::WritesHang), 1 << 20, "not answered a write"),
        (Some(Fault::ReadsFail), 1 << 20, "on node 2, cannot read"),
        (Some(Fault::ReadsHang), 1 << 20, "not answered a read"),
        (Some(Fault::Forged), 1 << 20, "other bytes"),
        (None, 3 * 1_000, "memory_bytes is used up"),
        (None, 3, "memory_bytes is used up"),
    ] {
        let store = Arc::new(Store { fault, ..Store::default() });
        let (leader, follower) = pair(&store, follower_bytes).await;
        leader.append(0).await;
        let before = leader.channel.runtime.monotonic();
        leader.append(1).await;
        assert!(
            leader.channel.runtime.monotonic() < before + Duration::from_millis(50),
            "{fault:?}: no second attempt"
        );
        assert_eq!(follower.log().await, leader.log().await, "{fault:?}");
        let failure = leader.channel.sample().failure.expect("it is reported");
        assert!(failure.contains(reason), "{fault:?}: {failure}");
        sleep(Duration::from_secs(20)).await;
        for sample in [leader.channel.sample(), follower.channel.sample()] {
            assert_eq!((sample.failure, sample.memory_bytes), (None, 0), "{fault:?}");
        }
        assert_eq!(lock(&store.objects).len(), 0, "{fault:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn records_on_the_link_wait_for_a_read_before_them() {
    let store = Arc::new(Store::default());
    let (leader, follower) = pair(&store, 1 << 20).await;
    let first = leader.append(0);
    while follower.channel.sample().memory_bytes == 0 {
        sleep(Duration::from_millis(5)).await;
    }
    leader.channel.set_topic(leader.partition.id().topic, false);
    leader.append(1).await;
    first.await;
    assert_eq!(follower.log().await, leader.log().await);
    assert_eq!(leader.link.record_bytes.get(), record(1).header.size_bytes() as u64, "nothing is sent twice");
}

#[tokio::test(start_paused = true)]
async fn a_store_that_keeps_objects_is_reported() {
    let store = Arc::new(Store { fault: Some(Fault::DeletionsFail), ..Store::default() });
    let (leader, _follower) = pair(&store, 1 << 20).await;
    leader.append(0).await;
    sleep(Duration::from_secs(7)).await;
    assert!(leader.channel.sample().failure.is_some_and(|why| why.contains("cannot delete")));
}

#[tokio::test(start_paused = true)]
async fn a_sweep_deletes_the_old_objects_of_all_nodes() {
    let store = Arc::new(Store::default());
    let (leader, _follower) = pair(&store, 1 << 20).await;
    let cluster = leader.remote.metadata.image().cluster_id().to_owned();
    let now = leader.channel.runtime.wall();
    let key_at = |seconds: i64| {
        format!("{cluster}/{}", key(NodeId(9), ObjectId { time: Timestamp(now.0 + seconds * 1_000), nonce: 1 }))
    };
    let kept = [key_at(-5), key_at(0), format!("{cluster}/stream/notes")];
    // A node with a wrong clock has written the last one.
    let old = [-9_000, -8_000, -700, 3_600].map(key_at);
    lock(&store.objects).extend(kept.iter().chain(&old).map(|key| (key.clone(), Bytes::new())));
    assert_eq!(leader.channel.sweep(Duration::from_secs(600)).await, Ok(()));
    assert_eq!(Vec::from_iter(lock(&store.objects).keys().cloned()), kept);
}

#[tokio::test(start_paused = true)]
async fn a_slow_store_is_left_and_reported() {
    for (fault, reason) in
        [(Fault::SlowWrites, "last write has taken 105"), (Fault::SlowReads, "last read has taken 105")]
    {
        let store = Arc::new(Store { fault: Some(fault), ..Store::default() });
        let (leader, follower) = pair(&store, 1 << 20).await;
        for byte in 0..5 {
            assert_eq!(leader.channel.sample().failure, None, "{fault:?}");
            leader.append(byte).await;
        }
        let failure = leader.channel.sample().failure.expect("it is reported");
        assert!(failure.contains(reason), "{failure}");
        timeout(Duration::from_millis(50), leader.append(5)).await.expect("it uses the link");
        assert_eq!(follower.log().await, leader.log().await);
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_gets_the_records_that_are_on_their_way() {
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    enum Former {
        Follows,
        IsMoved,
        IsSilent,
        IsFenced,
    }
    for former in [Former::Follows, Former::IsMoved, Former::IsSilent, Former::IsFenced] {
        let store = Arc::new(Store::default());
        let (old, new) = pair(&store, 1 << 20).await;
        new.channel.set_topic(new.partition.id().topic, true);
        lock(&new.channel.outbox).session_up(LEADER);
        old.append(0).await;
        // One record is being read from the store, and one waits for its object.
        drop(old.append(1));
        while new.channel.sample().memory_bytes == 0 {
            sleep(Duration::from_millis(5)).await;
        }
        drop(old.append(2));
        let written = old.log().await;

        let mut lead = assignment().role_change;
        lead.epoch = LeaderEpoch(lead.epoch.0 + 1);
        let Part::Lead { membership, .. } = &mut lead.part else { unreachable!() };
        membership.replicas = [LEADER, FOLLOWER].into();
        membership.replicas.retain(|node| *node == FOLLOWER || former != Former::IsMoved);
        membership.in_sync = membership.replicas.clone();
        membership.in_sync.retain(|node| *node == FOLLOWER || former != Former::IsFenced);
        new.partition.become_role(lead.clone());
        let part = Part::Follow { leader: Some(FOLLOWER), unclean_epoch: None, uncompared_epoch: None };
        let leads_after_ms = match former {
            Former::Follows => {
                old.partition.become_role(RoleChange { part, ..lead });
                200
            }
            Former::IsMoved => {
                old.partition.close();
                200
            }
            Former::IsSilent => 1_100,
            Former::IsFenced => 0,
        };
        sleep(Duration::from_millis(leads_after_ms)).await;
        assert!(new.partition.status().leads, "{former:?}");
        assert_eq!(new.log().await == written, former != Former::IsFenced, "{former:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_store_is_tested_on_request_with_one_change_a_second() {
    let store = Arc::new(Store::default());
    let (leader, _follower) = pair(&store, 1 << 20).await;
    let remote = leader.remote.clone();
    tokio::spawn(async move { remote.run_checks().await });
    sleep(Duration::from_secs(60)).await;
    assert_eq!(lock(&store.changes).len(), 2);
    for _ in 0..2 {
        let number = leader.remote.begin_check();
        assert!(!leader.remote.await_check(number, Duration::from_millis(1)).await.has_ended);
        assert!(leader.remote.await_check(number, Duration::from_secs(10)).await.has_ended);
    }
    let changes = lock(&store.changes);
    assert_eq!((changes.len(), lock(&store.objects).len()), (6, 0));
    assert!(changes.windows(2).all(|pair| pair[1] - pair[0] > Duration::from_secs(1)));
}
