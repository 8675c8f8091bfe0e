//! Leaders in the memory engine, with a transport that takes messages only when the test does.

use crate::engines::Engines;
use crate::partitions::PartitionTable;
use crate::partitions::partition::PartitionContext;
use crate::partitions::tests::{assignment, context};
use crate::partitions::totals::Totals;
use chronik_config::{ByteSize, Config};
use chronik_core::batch::{Builder, CheckedBatch, RecordOut};
use chronik_core::driver::Part;
use chronik_core::ids::{LeaderEpoch, LogId, NodeId, Offset};
use chronik_core::partition::follower::CREDIT_BYTES;
use chronik_core::partition::leader::Acks;
use chronik_core::replication::{Attach, Event, Message, Permit, ReplicationChannel};
use chronik_runtime::clock::Clock;
use chronik_runtime::lock;
use chronik_storage_memory::MemoryEngine;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Each partition has one batch of a little more than this.
const BATCH_BYTES: usize = 10_000;

#[derive(Default)]
struct Lane(Mutex<VecDeque<(i32, Permit)>>);

impl ReplicationChannel for Lane {
    fn send(&self, _: NodeId, _: LogId, _: Message) {}

    fn send_with_permit(&self, _: NodeId, log: LogId, _: Message, permit: Permit) {
        lock(&self.0).push_back((log.partition, permit));
    }
}

struct Node {
    table: PartitionTable,
    lane: Arc<Lane>,
}

impl Node {
    /// Its budget for catching up is two batches for one node, and eight for all.
    fn new() -> Self {
        let (mut config, lane) = (Config::default(), Arc::new(Lane::default()));
        config.replication.memory_bytes = ByteSize(32 * BATCH_BYTES as i64);
        let totals = Arc::new(Totals::new(&config));
        let context = PartitionContext { channel: lane.clone(), totals, ..context(Clock::start()) };
        let engines = Engines::only("memory", Arc::new(MemoryEngine::new(64 << 20)));
        Self { table: PartitionTable::new(Arc::new(engines), context), lane }
    }

    async fn assign(&self, partition: i32, follower: i32, is_in_sync: bool, in_sync_min: usize) -> LogId {
        let mut wanted = assignment();
        wanted.id.partition = partition;
        let Part::Lead { membership, .. } = &mut wanted.role_change.part else { unreachable!() };
        membership.replicas.insert(NodeId(follower));
        membership.in_sync.extend(is_in_sync.then_some(NodeId(follower)));
        membership.in_sync_min = in_sync_min;
        assert!(self.table.assign(vec![wanted.clone()]).await.is_empty());
        wanted.id
    }

    /// Adds a partition with one batch, to which an empty follower attaches.
    async fn add(&self, partition: i32, follower: i32, is_in_sync: bool, in_sync_min: usize) {
        let log = self.assign(partition, follower, is_in_sync, in_sync_min).await;
        let (leader, now) = (self.table.get(log.topic, partition).expect("it is open"), self.table.runtime().now());
        let mut builder = Builder::new(now.wall);
        builder.push(&RecordOut { value: Some(&[7; BATCH_BYTES]), ..RecordOut::default() });
        leader.append(CheckedBatch::trusted(builder.build()), Acks::None, now).expect("appended");
        let (epoch, log_start, log_end) = (LeaderEpoch(0), Offset::ZERO, Offset::ZERO);
        let attach =
            Attach { epoch, log_start, log_end, last_epoch: None, credit_bytes: CREDIT_BYTES, files_from: None };
        self.table.handle(Event::Message { from: NodeId(follower), log, message: Message::Attach(attach) });
    }

    /// Takes the waiting messages, and returns their partitions.
    async fn take(&self) -> Vec<i32> {
        tokio::time::sleep(Duration::from_millis(1)).await;
        let taken = std::mem::take(&mut *lock(&self.lane.0));
        taken.into_iter().map(|(partition, _)| partition).collect()
    }
}

#[tokio::test(start_paused = true)]
async fn catching_up_reads_only_what_the_lane_takes_and_urgent_partitions_come_first() {
    let node = Node::new();
    for partition in 0..6 {
        node.add(partition, 2, false, 1).await;
    }
    node.add(10, 2, false, 2).await;
    node.add(20, 2, true, 1).await;
    assert_eq!(node.take().await, [0, 1, 20], "an in-sync follower does not wait for the others");
    assert_eq!(node.take().await, [10, 2]);
    assert_eq!(node.take().await, [3, 4]);
    assert_eq!(node.take().await, [5]);
    assert_eq!(node.table.totals().sending_bytes(), 0);
}

#[tokio::test(start_paused = true)]
async fn beyond_the_total_each_node_has_one_message() {
    let node = Node::new();
    for partition in 0..12 {
        node.add(partition, 2 + partition / 2, false, 1).await;
    }
    assert_eq!(node.take().await, [0, 1, 2, 3, 4, 5, 6, 7, 8, 10]);
    assert_eq!(node.take().await, [9, 11]);
}

#[tokio::test(start_paused = true)]
async fn a_waiting_follower_that_joins_the_in_sync_set_stops_waiting() {
    let node = Node::new();
    for partition in 0..4 {
        node.add(partition, 2, false, 1).await;
    }
    node.assign(3, 2, true, 1).await;
    assert_eq!(node.take().await, [0, 1, 3]);
    assert_eq!(node.take().await, [2]);
    assert_eq!(node.table.totals().sending_bytes(), 0, "the former request keeps no permit");
}
