//! Consumers of a follower that gets no records.

use crate::clients::connection::Client;
use crate::rt::SIMULATION;
use crate::script;
use crate::simulation::Simulation;
use chronik_core::ids::{LogId, NodeId};
use chronik_core::metadata::controller::{Reassignment, reassign_partitions};
use chronik_proto_kafka::Uuid;
use chronik_proto_kafka::api::fetch::{FetchPartition, FetchRequest, FetchTopic, PartitionData};
use std::rc::Rc;
use std::time::Duration;

/// The time within which a follower must send its readers to the leader.
const REDIRECT_MAX: Duration = Duration::from_secs(15);

/// A consumer in the rack of a follower. The partition has one record.
struct Reader {
    simulation: Rc<Simulation>,
    client: Client,
    log: LogId,
    leader: NodeId,
    follower: NodeId,
    /// The leader epoch that the consumer knows, or −1.
    epoch: i32,
    version: i16,
}

fn run(script: impl AsyncFnOnce(Reader) + 'static) {
    script::run_with(
        |scenario| scenario.node.has_own_rack = true,
        async move |simulation| {
            simulation.sim.sleep(SIMULATION, Duration::from_secs(5)).await;
            let log = simulation.create_for_script().await;
            let image = simulation.image().expect("all nodes run");
            let replicas = &image.partition(log.topic, 0).expect("created").replicas;
            let client = Client::new(simulation.clone());
            let reader =
                Reader { simulation, client, log, leader: replicas[0], follower: replicas[1], epoch: -1, version: 17 };
            reader.seconds(1).await;
            assert!(reader.simulation.store_one(&reader.client, reader.leader, log, 0, -1).await);
            reader.seconds(1).await;
            assert_eq!(reader.preferred().await, [reader.follower.0, -1]);
            script(reader).await;
        },
    );
}

impl Reader {
    async fn seconds(&self, count: u64) {
        self.simulation.sim.sleep(SIMULATION, Duration::from_secs(count)).await;
    }

    async fn fetch(&self, node: NodeId, fetch_offset: i64, max_wait_ms: i32) -> PartitionData {
        let partitions = vec![FetchPartition { fetch_offset, current_leader_epoch: self.epoch, ..Default::default() }];
        let mut topic = FetchTopic { partitions, ..Default::default() };
        if self.version < 13 {
            topic.topic = script::TOPIC.into();
        } else {
            topic.topic_id = Uuid(self.log.topic.0);
        }
        let topics = vec![topic];
        let rack_id = self.follower.to_string().as_str().into();
        let request = FetchRequest { max_wait_ms, min_bytes: 1, rack_id, topics, ..Default::default() };
        let mut response =
            self.client.call(node, self.version, &request, REDIRECT_MAX).await.expect("answered in time");
        let data = response.responses.remove(0).partitions.remove(0);
        assert_eq!(data.error_code, 0);
        data
    }

    /// The replicas that the leader and the follower name at the end of the log.
    async fn preferred(&self) -> [i32; 2] {
        [self.fetch(self.leader, 1, 0).await, self.fetch(self.follower, 1, 0).await].map(|it| it.preferred_read_replica)
    }
}

#[test]
fn a_follower_without_its_leader_redirects_a_waiting_fetch_and_still_serves_its_records() {
    run(async |reader| {
        let Reader { leader, follower, .. } = reader;
        let net = reader.simulation.net.clone();
        reader.simulation.sim.after(SIMULATION, Duration::from_secs(2), move || {
            net.cut_for_records(leader, follower);
            net.cut_for_records(follower, leader);
        });
        assert_eq!(reader.fetch(follower, 1, 30_000).await.preferred_read_replica, leader.0);
        reader.seconds(1).await;
        assert_eq!(reader.preferred().await, [-1, leader.0]);
        let served = reader.fetch(follower, 0, 0).await;
        assert_eq!((served.preferred_read_replica, served.records.map(|it| it.is_empty())), (-1, Some(false)));

        reader.simulation.net.mend_all();
        reader.seconds(20).await;
        assert_eq!(reader.preferred().await, [follower.0, -1]);
    });
}

#[test]
fn a_follower_without_a_controller_redirects_a_consumer_that_knows_a_later_epoch() {
    run(async |mut reader| {
        for other in reader.simulation.ids().into_iter().filter(|node| *node != reader.follower) {
            reader.simulation.net.cut(other, reader.follower);
            reader.simulation.net.cut(reader.follower, other);
        }
        reader.seconds(REDIRECT_MAX.as_secs()).await;
        reader.epoch = 100;
        assert_eq!(reader.fetch(reader.follower, 1, 0).await.preferred_read_replica, reader.leader.0);
    });
}

#[test]
fn the_leader_serves_a_consumer_that_ignores_its_redirects() {
    run(async |reader| {
        // The script has made the first of ten.
        for _ in 0..9 {
            assert_eq!(reader.fetch(reader.leader, 0, 0).await.preferred_read_replica, reader.follower.0);
        }
        let served = reader.fetch(reader.leader, 0, 0).await;
        assert_eq!((served.preferred_read_replica, served.records.map(|it| it.is_empty())), (-1, Some(false)));
        reader.seconds(60).await;
        assert_eq!(reader.preferred().await, [reader.follower.0, -1]);
    });
}

#[test]
fn a_removed_follower_redirects_consumers_that_stay_after_an_error() {
    run(async |mut reader| {
        let goal = Reassignment { topic: script::TOPIC.into(), partition: 0, replicas: Some(vec![reader.leader]) };
        let controller = reader.simulation.controller().expect("all nodes run");
        reader.simulation.rules.borrow_mut().cluster.is_reassigned = true;
        reader.simulation.decide(&controller, move |image| reassign_partitions(image, &[goal], true), drop);
        reader.seconds(3).await;
        reader.version = 11;
        assert_eq!(reader.preferred().await, [-1, reader.leader.0]);
    });
}
