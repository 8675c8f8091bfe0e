//! The stages of acknowledged requests in the metrics: of a single broker over the network, and of three replicas of
//! one partition whose messages are delivered by the test.

use crate::broker::*;
use chronik_api::config::{Config, Engine};
use chronik_core::batch::CheckedBatch;
use chronik_core::driver::{Part, RoleChange};
use chronik_core::ids::{LeaderEpoch, LogId, NodeId, Offset, TopicId};
use chronik_core::partition::flush::Flush;
use chronik_core::partition::leader::{Acks, Durability};
use chronik_core::partition::replicas::Membership;
use chronik_core::replication::{Event, Message, ReplicationChannel};
use chronik_core::wal::WalEngine;
use chronik_node::assemble::engines::Engines;
use chronik_replicas::partitions::ack_latency::{AckSample, AckSampleSlot, Arrival, Sampling};
use chronik_replicas::partitions::partition::{AckReceiver, PartitionContext};
use chronik_replicas::partitions::table::Assignment;
use chronik_replicas::partitions::{Partition, PartitionTable};
use chronik_runtime::Runtime;
use chronik_runtime::clock::Clock;
use chronik_runtime::metrics::Metrics;
use chronik_runtime::metrics::stages::{AckStages, Awaited, Stage};
use chronik_storage_memory::MemoryEngine;
use chronik_storage_segment::{SegmentEngine, SegmentOptions};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tokio::sync::mpsc;

/// No step takes this long, unless the test fails.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Longer than the minimum interval between two measured batches.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(5);

/// The metrics of the stages, without their buckets.
async fn reported(broker: &Running) -> BTreeMap<String, f64> {
    let answer = broker.metrics().await;
    let lines = answer.lines().filter(|line| line.starts_with("chronik_ack_stage_seconds_"));
    let lines = lines.filter(|line| !line.contains("_bucket{")).filter_map(|line| line.rsplit_once(' '));
    lines.map(|(name, value)| (name.to_owned(), value.parse().expect("a number"))).collect()
}

/// The count of each stage of requests with these acks, and the sum in seconds.
fn stages(reported: &BTreeMap<String, f64>, acks: &str) -> (BTreeMap<String, f64>, f64) {
    let of_acks = || reported.iter().filter(|(name, _)| name.contains(&format!("acks=\"{acks}\"")));
    let counts = of_acks().filter(|(name, _)| name.contains("_count{"));
    let stage = |name: &str| name.split("stage=\"").nth(1).and_then(|rest| rest.split('"').next()).map(str::to_owned);
    let counts = counts.filter_map(|(name, count)| Some((stage(name)?, *count))).collect();
    (counts, of_acks().filter(|(name, _)| name.contains("_sum{")).map(|(_, sum)| sum).sum())
}

async fn on_disk() -> (Running, tempfile::TempDir) {
    let home = tempfile::tempdir().expect("a directory");
    let data_dir = home.path().to_owned();
    let broker = start(|config: &mut Config| {
        config.storage.engine = Engine::Segment;
        config.node.data_dir = data_dir;
        config.admin.enabled = true;
        config.admin.listen.port = 0;
    })
    .await;
    (broker, home)
}

/// Produces until a batch with these acks was measured. Returns the metrics and the elapsed time.
async fn until_sampled(broker: &Running, client: &mut Client, acks: i16) -> (BTreeMap<String, f64>, Duration) {
    let (began, word) = (Instant::now(), if acks == 1 { "1" } else { "all" });
    let end = began + TIMEOUT;
    loop {
        assert_eq!(client.produce("t", acks, sealed(batch(&["a"]))).await.error_code, 0);
        // The client may receive the response before the broker has counted it.
        tokio::time::sleep(SAMPLE_INTERVAL).await;
        let reported = reported(broker).await;
        if stages(&reported, word).0.contains_key("reply") {
            return (reported, began.elapsed());
        }
        assert!(Instant::now() < end, "no batch is measured: {reported:?}");
    }
}

#[tokio::test]
async fn a_single_broker_reports_all_stages_and_no_more_than_the_elapsed_time() {
    let (broker, _home) = on_disk().await;
    let mut client = Client::to(&broker).await;
    client.create_topic("t", 1, &[]).await;
    client.create_topic("idle", 1, &[]).await;
    assert_eq!(reported(&broker).await, BTreeMap::new(), "nothing was produced");
    let (of_all, took) = until_sampled(&broker, &mut client, -1).await;
    let (counts, sum) = stages(&of_all, "all");
    let names: Vec<&str> = counts.keys().map(String::as_str).collect();
    assert_eq!(names, ["append", "decode", "local_sync", "queue", "read", "reply", "watermark"]);
    assert!(counts.values().all(|count| *count == counts["reply"]), "all stages of a batch, or none: {counts:?}");
    assert!(sum > 0.0 && sum <= took.as_secs_f64(), "{sum} s of {took:?}");
    assert!(of_all.keys().all(|name| name.contains("engine=\"segment\",transport=\"none\"")), "{of_all:?}");

    let (of_both, took) = until_sampled(&broker, &mut client, 1).await;
    let (counts, sum) = stages(&of_both, "1");
    let names: Vec<&str> = counts.keys().map(String::as_str).collect();
    assert_eq!(names, ["append", "decode", "queue", "read", "reply"], "acks=1 waits only for the write");
    assert!(counts.values().all(|count| *count == counts["reply"]) && sum <= took.as_secs_f64());
    broker.stop().await;
}

#[tokio::test]
async fn only_acknowledged_batches_are_counted() {
    let (broker, _home) = on_disk().await;
    let mut client = Client::to(&broker).await;
    client.create_topic("t", 1, &[]).await;
    for _ in 0..3 {
        client.send(NAMED_PRODUCE, 1, &produce_to("t", 0, sealed(batch(&["quiet"])))).await;
        let corrupt = client.produce("t", -1, sealed(batch(&["a"])).slice(..62)).await;
        let nowhere = client.produce("nowhere", -1, sealed(batch(&["a"]))).await;
        assert!(corrupt.error_code != 0 && nowhere.error_code != 0);
        tokio::time::sleep(SAMPLE_INTERVAL).await;
    }
    assert_eq!(reported(&broker).await, BTreeMap::new());
    let (before, _) = until_sampled(&broker, &mut client, -1).await;
    tokio::time::sleep(SAMPLE_INTERVAL).await;
    client.fetch("t", 0, 1_000).await;
    assert_eq!(reported(&broker).await, before);
    broker.stop().await;
}

const LOG: LogId = LogId { topic: TopicId([7; 16]), partition: 0 };

/// Delivers each message to the inbox of its receiver.
#[derive(Default)]
struct Network(Mutex<BTreeMap<NodeId, mpsc::UnboundedSender<Event>>>);

struct Channel(NodeId, Arc<Network>);

impl ReplicationChannel for Channel {
    fn send(&self, to: NodeId, log: LogId, message: Message) {
        let inboxes = self.1.0.lock().expect("no test panics in here");
        let _ = inboxes[&to].send(Event::Message { from: self.0, log, message });
    }
}

/// Three in-sync replicas of one partition. The first is the leader.
struct Three {
    clock: Clock,
    nodes: BTreeMap<i32, (Arc<PartitionTable>, Arc<AckStages>)>,
}

impl Three {
    async fn over(durability: Durability, engine: impl Fn(i32) -> Arc<dyn WalEngine>) -> Self {
        let (network, clock) = (Arc::new(Network::default()), Clock::start());
        let mut nodes = BTreeMap::new();
        let ids = || (1..=3).map(NodeId);
        for id in ids() {
            let (sender, mut inbox) = mpsc::unbounded_channel();
            network.0.lock().expect("no test panics in here").insert(id, sender);
            let stages = Arc::new(AckStages::default());
            let context = PartitionContext {
                sampling: Arc::new(Sampling::new(stages.clone())),
                ..PartitionContext::new(
                    id,
                    Arc::new(Channel(id, network.clone())),
                    Runtime::tokio(clock).expect("a thread"),
                )
            };
            let engines = Arc::new(Engines::only("segment", engine(id.0)));
            let table = Arc::new(PartitionTable::new(engines, context));
            let of_node = table.clone();
            tokio::spawn(async move {
                while let Some(event) = inbox.recv().await {
                    of_node.handle(event);
                }
            });
            nodes.insert(id.0, (table, stages));
        }
        for id in ids() {
            for peer in ids().filter(|peer| *peer != id) {
                nodes[&id.0].0.handle(Event::Up { peer, broker_epoch: Offset(1) });
            }
        }
        for id in ids() {
            let membership =
                Membership { replicas: ids().collect(), in_sync: ids().collect(), in_sync_min: 2, partition_epoch: 1 };
            let part = match id.0 {
                1 => Part::Lead {
                    membership,
                    lag_max: Duration::from_secs(600),
                    floor: Default::default(),
                    read_only: None,
                    unclean_epoch: None,
                },
                _ => Part::Follow { leader: Some(NodeId(1)), unclean_epoch: None, uncompared_epoch: None },
            };
            let assignment = Assignment {
                id: LOG,
                topic: "t".into(),
                storage: "segment".into(),
                second_engine: None,
                metrics: Metrics::default().topic("t"),
                role_change: RoleChange {
                    epoch: LeaderEpoch(0),
                    durability,
                    flush: Flush::default(),
                    throttled: false,
                    part,
                },
                segment_bytes: 1 << 20,
                is_replaceable: false,
                may_create: true,
                is_only_copy: false,
                undo_state: Default::default(),
                outcomes: Default::default(),
                tier: None,
                mirrored: None,
            };
            let failures = nodes[&id.0].0.assign(vec![assignment]).await;
            assert!(failures.is_empty(), "it opens: {failures:?}");
        }
        Self { clock, nodes }
    }

    fn leader(&self) -> Arc<Partition> {
        self.nodes[&1].0.get(LOG.topic, LOG.partition).expect("it is there")
    }

    fn append(&self) -> (AckReceiver, Option<AckSample>) {
        let batch = CheckedBatch::trusted(batch(&["a"]));
        let leader = self.leader();
        let slot = AckSampleSlot::default();
        slot.arrived(Arrival::now());
        let taken = leader.append_measured(&slot, batch, Acks::All, self.clock.now());
        let (_, ack) = taken.expect("it is taken");
        leader.write();
        (ack.expect("it was asked for"), slot.take())
    }

    async fn acknowledged(ack: AckReceiver) {
        let reported = tokio::time::timeout(TIMEOUT, ack).await.expect("in time").expect("it is told");
        assert_eq!(reported, Ok(()));
    }

    /// The stages of a node with samples: their counts and sums in seconds.
    fn counted(&self, node: i32) -> Vec<(Stage, u64, f64)> {
        let engine = self.nodes[&node].1.engine("segment");
        let both = [Awaited::All, Awaited::Unknown].into_iter().flat_map(|awaited| {
            let of = |stage| (stage, engine.of(awaited, stage).count(), engine.of(awaited, stage).sum_seconds());
            Stage::ALL.map(of)
        });
        both.filter(|(_, count, _)| *count > 0).collect()
    }

    fn sum(&self, node: i32, path: &str) -> f64 {
        let of_path = self.counted(node).into_iter().filter(|(stage, ..)| stage.path() == path);
        of_path.map(|(.., seconds)| seconds).sum()
    }

    fn names(&self, node: i32) -> Vec<&'static str> {
        self.counted(node).into_iter().map(|(stage, ..)| stage.name()).collect()
    }
}

#[tokio::test]
async fn leader_and_followers_report_their_own_stages() {
    let home = tempfile::tempdir().expect("a directory");
    let three = Three::over(Durability::Fsync, |id| {
        let started = SegmentEngine::start(home.path().join(id.to_string()), SegmentOptions::default());
        Arc::new(started.expect("it starts"))
    })
    .await;
    let began = Instant::now();
    let (ack, ack_sample) = three.append();
    Three::acknowledged(ack).await;
    assert_eq!(three.names(1), [""; 0], "nothing is counted before the response is sent");
    ack_sample.expect("the first one is measured").replied();
    let took = began.elapsed().as_secs_f64();
    let of_requests = ["read", "decode", "queue", "append", "local_sync", "followers", "watermark", "reply"];
    assert_eq!(three.names(1), [&of_requests[..], &["send", "round_trip"]].concat());
    for follower in [2, 3] {
        assert_eq!(three.names(follower), ["follower_append", "follower_sync"]);
        assert!(three.sum(follower, "follower") <= took);
    }
    assert!((1..=3).flat_map(|node| three.counted(node)).all(|(_, count, _)| count == 1));
    let (request, meanwhile) = (three.sum(1, "request"), three.sum(1, "replication"));
    assert!(request > 0.0 && request <= took, "{request} of {took}");
    assert!(
        meanwhile > 0.0 && meanwhile <= request,
        "{meanwhile} of {request}: replication ends before the high watermark advances"
    );
}

#[tokio::test]
async fn synchronous_engines_are_measured_and_syncs_only_if_required() {
    let in_memory = |_| -> Arc<dyn WalEngine> { Arc::new(MemoryEngine::new(1 << 30)) };
    for (durability, syncs) in [(Durability::Fsync, true), (Durability::Replicated, false)] {
        let three = Three::over(durability, in_memory).await;
        let (ack, ack_sample) = three.append();
        Three::acknowledged(ack).await;
        ack_sample.expect("the first one is measured").replied();
        assert_eq!(three.names(1).contains(&"local_sync"), syncs, "{durability:?}");
        for stage in ["append", "followers", "reply", "round_trip"] {
            assert!(three.names(1).contains(&stage), "{durability:?}: {stage}");
        }
        // A follower may confirm a batch before it counts it.
        let end = Instant::now() + TIMEOUT;
        let wanted: &[&str] = if syncs { &["follower_append", "follower_sync"] } else { &["follower_append"] };
        while three.names(2) != wanted || three.names(3) != wanted {
            assert!(Instant::now() < end, "{durability:?}: {:?} {:?}", three.names(2), three.names(3));
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    }
}

#[tokio::test]
async fn one_batch_is_measured_at_a_time_and_a_dropped_one_is_not_counted() {
    let three = Three::over(Durability::Fsync, |_| Arc::new(MemoryEngine::new(1 << 30))).await;
    let (ack, first) = three.append();
    Three::acknowledged(ack).await;
    let first = first.expect("it is followed");
    tokio::time::sleep(SAMPLE_INTERVAL).await;
    assert!(three.append().1.is_none(), "the first is still being measured");
    drop(first);
    let (ack, next) = three.append();
    Three::acknowledged(ack).await;
    let next = next.expect("it is measured");
    assert_eq!(three.names(1), [""; 0], "a dropped measurement is not counted");
    next.replied();
    assert!(three.counted(1).iter().all(|(_, count, _)| *count == 1));
}
