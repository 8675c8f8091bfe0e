//! The errors of a leader that may have been replaced, and of one that is confirmed.

mod coordinator;

use crate::clients::PATIENCE;
use crate::clients::connection::Client;
use crate::rt::SIMULATION;
use crate::script::{self, TOPIC};
use crate::simulation::Simulation;
use bytes::Bytes;
use chronik_core::batch::{Builder, RecordOut};
use chronik_core::ids::{NodeId, ProducerId, TopicId};
use chronik_core::metadata::controller::{self, NewTopic};
use chronik_core::time::Timestamp;
use chronik_proto_kafka::api::delete_records::{DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic};
use chronik_proto_kafka::api::fetch::{FetchPartition, FetchRequest, FetchTopic};
use chronik_proto_kafka::api::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use chronik_proto_kafka::{ErrorCode, Uuid};
use std::rc::Rc;
use std::time::Duration;

const TOPIC_ID: TopicId = TopicId([9; 16]);
const DOUBTED: [ErrorCode; 3] = [ErrorCode::NOT_LEADER_OR_FOLLOWER; 3];
const CONFIRMED: [ErrorCode; 3] =
    [ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER, ErrorCode::OFFSET_OUT_OF_RANGE, ErrorCode::OFFSET_OUT_OF_RANGE];

struct Cluster {
    simulation: Rc<Simulation>,
    partition: i32,
    /// The first one leads.
    replicas: Vec<NodeId>,
}

/// The script begins when the partition has sequence number 0.
fn run(nodes: i32, replication_factor: i16, is_led_by_controller: bool, script: impl AsyncFnOnce(Cluster) + 'static) {
    script::run_with(
        |scenario| scenario.nodes = nodes,
        async move |simulation| {
            simulation.sim.sleep(SIMULATION, Duration::from_secs(5)).await;
            // The rules do not know these batches.
            simulation.rules.borrow_mut().ignore_logs();
            let topic = NewTopic { partitions: nodes, replication_factor, ..NewTopic::with_defaults(TOPIC) };
            let node = simulation.controller().expect("all nodes run");
            simulation.decide(&node, move |image| controller::create_topics(image, &[topic], || TOPIC_ID), |_| {});
            simulation.until_all_nodes_have(true).await;
            let image = simulation.image().expect("all nodes run");
            let replicas_of = |partition| image.partition(TOPIC_ID, partition).expect("created").replicas.to_vec();
            let fits = |partition: &i32| (replicas_of(*partition)[0] == node.context.node) == is_led_by_controller;
            let partition = (0..nodes).find(fits).expect("each node leads one");
            let cluster = Cluster { simulation, partition, replicas: replicas_of(partition) };
            cluster.wait(5_000).await;
            assert_eq!(cluster.produce(cluster.replicas[0], 0).await, ErrorCode::NONE);
            assert_eq!(cluster.errors().await, CONFIRMED);
            script(cluster).await;
        },
    );
}

impl Cluster {
    async fn wait(&self, ms: u64) {
        self.simulation.sim.sleep(SIMULATION, Duration::from_millis(ms)).await;
    }

    fn set_paused(&self, node: NodeId, is_paused: bool) {
        let process = self.simulation.node(node).expect("it runs").context.process;
        if is_paused { self.simulation.sim.pause(process) } else { self.simulation.sim.resume(process) }
    }

    /// A request with one record.
    fn request(&self, mut builder: Builder) -> ProduceRequest {
        builder.push(&RecordOut { key: Some(b"key"), ..RecordOut::default() });
        let batch = builder.build();
        let records: Bytes = [&batch.header.to_bytes()[..], &batch.records].concat().into();
        let records = Some(std::iter::once(records).collect());
        let partition_data = vec![PartitionProduceData { index: self.partition, records }];
        let topic_data = vec![TopicProduceData { topic_id: Uuid(TOPIC_ID.0), partition_data, ..Default::default() }];
        ProduceRequest { acks: -1, timeout_ms: 2_000, topic_data, ..Default::default() }
    }

    async fn produce(&self, node: NodeId, sequence: i32) -> ErrorCode {
        let request = self.request(Builder::new(Timestamp(1)).idempotent(ProducerId(1 << 40), 0, sequence));
        let response = Client::new(self.simulation.clone()).call(node, 13, &request, PATIENCE).await;
        ErrorCode(response.expect("it answers").responses[0].partition_responses[0].error_code)
    }

    /// The first leader's errors for a batch, a read and a deletion that need the record after its log's end.
    async fn errors(&self) -> [ErrorCode; 3] {
        let (client, leader) = (Client::new(self.simulation.clone()), self.replicas[0]);
        let of_batch = self.produce(leader, 2).await;
        let partitions = vec![FetchPartition { partition: self.partition, fetch_offset: 2, ..Default::default() }];
        let topics = vec![FetchTopic { topic: TOPIC.into(), partitions, ..Default::default() }];
        let fetched = client.call(leader, 11, &FetchRequest { topics, ..Default::default() }, PATIENCE).await;
        let of_read = fetched.expect("it answers").responses[0].partitions[0].error_code;
        let partitions = vec![DeleteRecordsPartition { partition_index: self.partition, offset: 2 }];
        let topics = vec![DeleteRecordsTopic { name: TOPIC.into(), partitions }];
        let deleted = client.call(leader, 2, &DeleteRecordsRequest { topics, timeout_ms: 2_000 }, PATIENCE).await;
        let of_deletion = deleted.expect("it answers").topics[0].partitions[0].error_code;
        [of_batch, ErrorCode(of_read), ErrorCode(of_deletion)]
    }

    /// Waits until another replica leads, and stores sequence number 1 there.
    async fn write_to_successor(&self) {
        let leads = |node: &&NodeId| {
            let broker = self.simulation.node(**node).and_then(|it| it.broker()).expect("it runs");
            broker.replicas.partitions.get(TOPIC_ID, self.partition).is_some_and(|it| it.status().leads)
        };
        loop {
            if let Some(successor) = self.replicas[1..].iter().find(leads) {
                return assert_eq!(self.produce(*successor, 1).await, ErrorCode::NONE);
            }
            self.wait(10).await;
        }
    }

    fn cut_off_leader(&self) {
        for other in &self.replicas[1..] {
            self.simulation.net.cut(self.replicas[0], *other);
            self.simulation.net.cut(*other, self.replicas[0]);
        }
    }
}

#[test]
fn a_leader_that_was_replaced_during_a_pause_gives_errors_that_clients_retry() {
    for is_led_by_controller in [false, true] {
        run(3, 3, is_led_by_controller, async |cluster| {
            cluster.set_paused(cluster.replicas[0], true);
            cluster.write_to_successor().await;
            cluster.cut_off_leader();
            cluster.set_paused(cluster.replicas[0], false);
            for _ in 0..5 {
                assert_eq!(cluster.errors().await, DOUBTED);
                cluster.wait(400).await;
            }
            cluster.simulation.net.mend_all();
        });
    }
}

#[test]
fn a_leader_that_was_replaced_while_it_was_cut_off_gives_errors_that_clients_retry() {
    for is_led_by_controller in [false, true] {
        run(3, 3, is_led_by_controller, async |cluster| {
            cluster.cut_off_leader();
            cluster.write_to_successor().await;
            assert_eq!(cluster.errors().await, DOUBTED);
            cluster.simulation.net.mend_all();
        });
    }
}

#[test]
fn followers_confirm_a_leader_without_a_controller() {
    run(5, 2, false, async |cluster| {
        let mut others = cluster.simulation.ids();
        others.retain(|node| !cluster.replicas.contains(node));
        others.iter().for_each(|node| cluster.set_paused(*node, true));
        cluster.wait(10_000).await;
        assert_eq!(cluster.errors().await, CONFIRMED);
        others.iter().for_each(|node| cluster.set_paused(*node, false));
    });
}

#[test]
fn the_controller_confirms_a_leader_that_has_lost_a_follower() {
    for is_led_by_controller in [false, true] {
        run(3, 3, is_led_by_controller, async |cluster| {
            let controller = cluster.simulation.controller().expect("all nodes run").context.node;
            let follower = cluster.replicas[1..].iter().find(|node| **node != controller).expect("there are two");
            cluster.simulation.end(*follower, false, false, true);
            for _ in 0..40 {
                assert_eq!(cluster.errors().await, CONFIRMED);
                cluster.wait(50).await;
            }
            cluster.simulation.start(*follower);
        });
    }
}
