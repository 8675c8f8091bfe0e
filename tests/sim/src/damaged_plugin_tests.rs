//! Repairs of a partition in a [plug-in](crate::node::plugin).

use crate::clients::PATIENCE;
use crate::clients::connection::Client;
use crate::node::plugin::SharedFaults;
use crate::node::{ENGINE, SECOND_ENGINE};
use crate::rt::SIMULATION;
use crate::scenario::Fault;
use crate::script::{self, TOPIC};
use crate::simulation::Simulation;
use bytes::Bytes;
use chronik_core::batch::batches;
use chronik_core::ids::{LogId, NodeId, Offset, TopicId};
use chronik_core::metadata::Partition;
use chronik_core::metadata::controller::{self, AlterOp, AlterResource, NewTopic, ResourceAlteration, SuperUsers};
use chronik_core::metadata::engines::STORAGE;
use chronik_core::metadata::second_engine::{MOVE, Move};
use chronik_core::wal::ReadRange;
use chronik_kafka::broker::Broker;
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::alter_partition_reassignments::*;
use chronik_runtime::lock;
use chronik_wire::operations::{GiveUpDamage, Operation, Scrub};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

const LOG: LogId = LogId { topic: TopicId([9; 16]), partition: 0 };
const RECORDS: u64 = 12;

struct Cluster {
    simulation: Rc<Simulation>,
    faults: SharedFaults,
}

/// The script begins with [`RECORDS`] on the first `replicas` nodes. Node 1 leads.
fn run(replicas: i32, script: impl AsyncFnOnce(Cluster) + 'static) {
    let faults = SharedFaults::default();
    let plugin = Some(faults.clone());
    script::run_with(
        |scenario| {
            // The fault allows errors of storage. It is never injected.
            scenario.faults = vec![Fault::Rot];
            scenario.node.scrubs = false;
            scenario.node.checkpoint_every = Duration::from_millis(500);
            scenario.node.moves = true;
            scenario.node.plugin = plugin;
        },
        async move |simulation| {
            let cluster = Cluster { simulation: simulation.clone(), faults };
            cluster.seconds(5).await;
            let topic = NewTopic {
                assignments: vec![(0, (1..=replicas).map(NodeId).collect())],
                configs: vec![(STORAGE.to_owned(), Some(SECOND_ENGINE.to_owned()))],
                ..NewTopic::with_defaults(TOPIC)
            };
            let node = simulation.controller().expect("all nodes run");
            simulation.decide(&node, move |image| controller::create_topics(image, &[topic], || LOG.topic), drop);
            cluster.seconds(2).await;
            let client = Client::new(simulation.clone());
            for number in 0..RECORDS {
                assert!(simulation.store_one(&client, NodeId(1), LOG, number, -1).await);
            }
            cluster.seconds(1).await;
            script(cluster).await;
        },
    );
}

impl Cluster {
    async fn seconds(&self, count: u64) {
        self.simulation.sim.sleep(SIMULATION, Duration::from_secs(count)).await;
    }

    fn broker(&self, node: i32) -> Arc<Broker> {
        self.simulation.node(NodeId(node)).and_then(|it| it.broker()).expect("it runs")
    }

    fn state(&self) -> Partition {
        self.broker(1).metadata.image().partition(LOG.topic, 0).expect("it exists").clone()
    }

    async fn kill(&self, node: i32) {
        self.simulation.end(NodeId(node), false, false, true);
        self.seconds(8).await;
    }

    /// Damages these offsets on these nodes, and lets those that run find that.
    async fn damage(&self, damaged: &[(i32, &[i64])]) {
        for &(node, offsets) in damaged {
            self.simulation.spoiled(NodeId(node), &LOG.to_string());
            lock(&self.faults).damaged.insert((NodeId(node), LOG), offsets.iter().copied().map(Offset).collect());
        }
        let client = Client::new(self.simulation.clone());
        for &(node, _) in damaged.iter().filter(|(node, _)| self.simulation.node(NodeId(*node)).is_some()) {
            let request = Scrub { topic: None, from: None }.encode();
            client.call(NodeId(node), 0, &request, PATIENCE).await.expect("it answers");
        }
        self.seconds(5).await;
    }

    /// Waits until the plug-in serves all records on this node.
    async fn records(&self, node: i32) -> Bytes {
        let all = ReadRange { from: Offset::ZERO, upto: Offset(RECORDS as i64), max_bytes: 1 << 20, min_one: true };
        let table = self.broker(node).replicas.partitions.clone();
        loop {
            if table.engines().paired_log(LOG).is_some_and(|log| log.serving().engine == SECOND_ENGINE)
                && let Some(partition) = table.get(LOG.topic, 0)
                && let Ok(chunk) = partition.read(all).await
                && chunk.next_offset == all.upto
            {
                return chunk.bytes.to_bytes();
            }
            self.seconds(1).await;
        }
    }

    async fn change_move(&self, change: AlterOp) {
        let resource = AlterResource { kind: 2, name: TOPIC.to_owned() };
        let alteration = ResourceAlteration { resource, configs: vec![(MOVE.to_owned(), change)] };
        let node = self.simulation.controller().expect("all nodes run");
        self.simulation.decide(
            &node,
            move |image| controller::alter_configs(image, &[alteration], SuperUsers::Any),
            drop,
        );
        self.seconds(10).await;
    }

    async fn reassign(&self, replicas: &[i32]) -> ErrorCode {
        let partitions = vec![ReassignablePartition { partition_index: 0, replicas: Some(replicas.into()) }];
        let topics = vec![ReassignableTopic { name: TOPIC.into(), partitions }];
        let request = AlterPartitionReassignmentsRequest { topics, ..Default::default() };
        let response = Client::new(self.simulation.clone()).call(NodeId(1), 0, &request, PATIENCE).await;
        ErrorCode(response.expect("it answers").responses[0].partitions[0].error_code)
    }
}

#[test]
fn an_intact_follower_leads_as_long_as_the_repair_waits() {
    run(3, async |cluster| {
        cluster.kill(3).await;
        cluster.damage(&[(1, &[4])]).await;
        let state = cluster.state();
        assert_eq!((state.leader, state.isr.len()), (Some(NodeId(2)), 2));
        // Leadership returns to preferred replicas every ten seconds.
        cluster.seconds(15).await;
        assert_eq!(cluster.state().leader_epoch, state.leader_epoch);
    });
}

#[test]
fn records_with_one_intact_copy_each_return_to_all_replicas() {
    run(3, async |cluster| {
        let written = cluster.records(1).await;
        cluster.damage(&[(1, &[2, 6]), (2, &[2, 4]), (3, &[4, 6])]).await;
        for node in 1..=3 {
            assert_eq!(cluster.records(node).await, written);
        }
    });
}

#[test]
fn an_intact_batch_between_damaged_ones_is_not_reported() {
    run(1, async |cluster| {
        cluster.damage(&[(1, &[4, 5, 7])]).await;
        assert_eq!(cluster.broker(1).findings().damaged[0].ranges, [Offset(4)..Offset(6), Offset(7)..Offset(8)]);
    });
}

/// The former log still has the damage, and a plug-in cannot quarantine it.
#[test]
fn a_log_that_was_rebuilt_without_some_records_moves_back_after_a_crash() {
    run(1, async |cluster| {
        let simulation = &cluster.simulation;
        simulation.rules.borrow_mut().ignore_logs();
        cluster.damage(&[(1, &[4])]).await;
        let (client, request) = (Client::new(simulation.clone()), GiveUpDamage { topic: TOPIC.into() }.encode());
        simulation.sim.spawn(SIMULATION, async move { drop(client.call(NodeId(1), 0, &request, PATIENCE).await) });
        let engines = cluster.broker(1).replicas.partitions.engines().clone();
        while engines.paired_log(LOG).is_none_or(|log| log.serving().engine != ENGINE) {
            simulation.sim.sleep(SIMULATION, Duration::from_micros(500)).await;
        }
        drop(engines);
        cluster.kill(1).await;
        simulation.start(NodeId(1));
        cluster.seconds(5).await;
        let stored =
            batches(&cluster.records(1).await.into()).flatten().filter(|it| it.header.records_count > 0).count();
        assert_eq!(stored as u64, RECORDS - 1);
    });
}

#[test]
fn the_other_log_of_a_move_is_kept_until_it_has_repaired_the_replica() {
    run(1, async |cluster| {
        let written = cluster.records(1).await;
        let moves = Move { from: SECOND_ENGINE.to_owned(), to: ENGINE.to_owned() };
        cluster.change_move(AlterOp::Set(Some(moves.to_string()))).await;
        // The repair waits for free space.
        cluster.broker(1).replicas.partitions.future_logs.reserve_space(u64::MAX);
        cluster.damage(&[(1, &[4])]).await;
        cluster.change_move(AlterOp::Delete).await;
        assert_eq!(cluster.broker(1).findings().damaged.len(), 1);
        cluster.broker(1).replicas.partitions.future_logs.reserve_space(0);
        assert_eq!(cluster.records(1).await, written);
    });
}

#[test]
fn the_other_log_of_a_move_repairs_another_node() {
    run(2, async |cluster| {
        let written = cluster.records(1).await;
        let reserve_space = |node, bytes| cluster.broker(node).replicas.partitions.future_logs.reserve_space(bytes);
        // Only node 2 gets a future log. Then it has no space for its own repair.
        reserve_space(1, u64::MAX);
        let moves = Move { from: SECOND_ENGINE.to_owned(), to: ENGINE.to_owned() };
        cluster.change_move(AlterOp::Set(Some(moves.to_string()))).await;
        reserve_space(2, u64::MAX);
        cluster.damage(&[(1, &[4]), (2, &[4])]).await;
        cluster.change_move(AlterOp::Delete).await;
        reserve_space(1, 0);
        assert_eq!(cluster.records(1).await, written);
        assert_eq!(cluster.broker(2).findings().damaged.len(), 1);
    });
}

#[test]
fn the_only_intact_replica_is_not_removed() {
    run(2, async |cluster| {
        cluster.kill(2).await;
        cluster.damage(&[(1, &[4])]).await;
        assert_eq!(cluster.reassign(&[1]).await, ErrorCode::INVALID_REPLICA_ASSIGNMENT);
        assert_eq!(cluster.state().replicas.len(), 2);
    });
}

#[test]
fn a_waiting_reassignment_does_not_remove_the_only_intact_copy() {
    run(3, async |cluster| {
        cluster.kill(3).await;
        assert_eq!(cluster.reassign(&[2, 3]).await, ErrorCode::NONE);
        // Offset 4 has no copy, so no log is rebuilt.
        cluster.damage(&[(1, &[4]), (2, &[4, 6]), (3, &[4, 6])]).await;
        cluster.simulation.start(NodeId(3));
        cluster.seconds(10).await;
        assert_eq!(cluster.state().isr.len(), 3);
    });
}

#[test]
fn a_waiting_reassignment_finds_damage_that_no_node_knows() {
    run(2, async |cluster| {
        let written = cluster.records(1).await;
        cluster.kill(2).await;
        assert_eq!(cluster.reassign(&[2]).await, ErrorCode::NONE);
        cluster.damage(&[(2, &[6])]).await;
        cluster.simulation.start(NodeId(2));
        cluster.seconds(10).await;
        let holder = if cluster.state().replicas.contains(&NodeId(1)) { 1 } else { 2 };
        assert_eq!(cluster.records(holder).await, written);
    });
}

#[test]
fn a_cancelled_removal_stops_reading_the_remaining_log() {
    run(3, async |cluster| {
        cluster.kill(3).await;
        assert_eq!(cluster.reassign(&[2, 3]).await, ErrorCode::NONE);
        lock(&cluster.faults).slow_node = Some(NodeId(2));
        cluster.simulation.start(NodeId(3));
        while lock(&cluster.faults).held_reads.is_empty() {
            cluster.seconds(1).await;
        }
        let leader = cluster.broker(1).replicas.partitions.get(LOG.topic, 0).expect("it is open");
        // Each read takes so long that the controller must ask for the next one.
        let answer_one_batch = async || {
            cluster.seconds(2).await;
            let (range, done) = lock(&cluster.faults).held_reads.pop().expect("the check reads");
            done.complete(Ok(leader.read(ReadRange { upto: range.from + 1, ..range }).await.expect("it is intact")));
            cluster.seconds(1).await;
        };
        answer_one_batch().await;
        assert_eq!(cluster.reassign(&[1, 2, 3]).await, ErrorCode::NONE);
        answer_one_batch().await;
        assert_eq!(lock(&cluster.faults).held_reads.len(), 0);
    });
}
