//! Stored high watermarks and removed records, for a partition with two replicas.

use crate::clients::PATIENCE;
use crate::clients::connection::Client;
use crate::disk::SimDisk;
use crate::rt::SIMULATION;
use crate::script::{self, TOPIC};
use crate::simulation::Simulation;
use bytes::Bytes;
use chronik_core::batch::{Builder, RecordOut};
use chronik_core::driver::ReplicaStatus;
use chronik_core::ids::{LogId, NodeId, Offset, ProducerId, TopicId};
use chronik_core::metadata::controller::{self, NewTopic};
use chronik_core::metadata::features::{RELEASE_0_5, RELEASE_0_6};
use chronik_core::partition::removed::{self, DIRECTORY, HEADER_BYTES};
use chronik_core::problems::Kind;
use chronik_core::time::Timestamp;
use chronik_core::wal::ReadRange;
use chronik_proto_kafka::api::init_producer_id::InitProducerIdRequest;
use chronik_proto_kafka::api::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use chronik_proto_kafka::{ErrorCode, Uuid};
use chronik_replicas::engines::state_files::WATERMARKS;
use chronik_storage_segment::disk::{self, Disk, Durable};
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

mod lacking;
mod stale;

const LOG: LogId = LogId { topic: TopicId([9; 16]), partition: 0 };
const UNCLEAN: &[(&str, &str)] = &[("min.insync.replicas", "1"), ("unclean.leader.election.enable", "true")];

struct Cluster {
    simulation: Rc<Simulation>,
    /// The first leader, and its follower.
    replicas: [NodeId; 2],
}

/// The script begins with three committed records. No checkpoints are saved.
fn run(configs: &'static [(&str, &str)], script: impl AsyncFnOnce(Cluster) + 'static) {
    run_without_records(configs, async move |cluster| {
        cluster.produce(cluster.replicas[0], 3).await;
        script(cluster).await;
    });
}

fn run_without_records(configs: &'static [(&str, &str)], script: impl AsyncFnOnce(Cluster) + 'static) {
    run_with_replicas(2, RELEASE_0_6, configs, script);
}

fn run_with_replicas(
    replication_factor: i16,
    release: i16,
    configs: &'static [(&str, &str)],
    script: impl AsyncFnOnce(Cluster) + 'static,
) {
    script::run_with(
        |scenario| {
            scenario.node.checkpoint_every = Duration::from_secs(3600);
            if release == RELEASE_0_5 {
                scenario.node.first_level = |feature| feature.floor;
            }
        },
        async move |simulation| {
            simulation.sim.sleep(SIMULATION, Duration::from_secs(5)).await;
            let configs = configs.iter().chain(&[("chronik.durability", "fsync")]);
            let configs = configs.map(|(name, value)| (name.to_string(), Some(value.to_string()))).collect();
            let topic = NewTopic { partitions: 1, replication_factor, configs, ..NewTopic::with_defaults(TOPIC) };
            let node = simulation.controller().expect("all nodes run");
            simulation.decide(&node, move |image| controller::create_topics(image, &[topic], || LOG.topic), |_| {});
            simulation.until_all_nodes_have(true).await;
            let image = simulation.image().expect("all nodes run");
            let replicas = &image.partition(LOG.topic, 0).expect("created").replicas;
            let cluster = Cluster { simulation, replicas: [replicas[0], replicas[1]] };
            script(cluster).await;
        },
    );
}

impl Cluster {
    async fn seconds(&self, count: u64) {
        self.simulation.sim.sleep(SIMULATION, Duration::from_secs(count)).await;
    }

    async fn until(&self, node: NodeId, holds: impl Fn(&ReplicaStatus) -> bool) -> ReplicaStatus {
        loop {
            let partition =
                self.simulation.node(node).and_then(|it| it.broker()?.replicas.partitions.get(LOG.topic, 0));
            if let Some(status) = partition.map(|it| it.status()).filter(&holds) {
                return status;
            }
            self.simulation.sim.sleep(SIMULATION, Duration::from_millis(1)).await;
        }
    }

    async fn produce(&self, leader: NodeId, count: u64) {
        self.until(leader, |status| status.leads).await;
        self.seconds(1).await;
        let client = Client::new(self.simulation.clone());
        for number in 0..count {
            assert!(self.simulation.store_one(&client, leader, LOG, number, -1).await);
        }
    }

    fn cut_power(&self, node: NodeId) {
        self.simulation.end(node, true, false, true);
    }

    fn disk(&self, node: NodeId) -> SimDisk {
        let mut found = None;
        self.simulation.with_disks(node, |disks| found = Some(disks.records.clone()));
        found.expect("the node exists")
    }

    fn read(&self, node: NodeId, path: impl AsRef<Path>) -> Option<Vec<u8>> {
        disk::read_small(&self.disk(node), path.as_ref(), 1 << 20).expect("the disk works")
    }

    fn reports(&self, node: NodeId) -> Vec<String> {
        let problems =
            self.simulation.node(node).and_then(|it| it.broker()).expect("it runs").findings().problems(node);
        problems.into_iter().filter(|it| it.kind == Kind::RecordsRemoved).map(|it| it.what).collect()
    }

    /// Only the first leader gets offsets 3 and 4, and stops. Its follower writes offsets 3 to 6. Returns the lost batches.
    async fn elect_uncleanly(&self) -> Vec<u8> {
        let [first, second] = self.replicas;
        self.cut_power(second);
        self.seconds(10).await;
        self.produce(first, 2).await;
        let partition = self.simulation.node(first).and_then(|it| it.broker()?.replicas.partitions.get(LOG.topic, 0));
        let range = ReadRange { from: Offset(3), upto: Offset(5), max_bytes: 1 << 20, min_one: true };
        let lost = partition.expect("it leads").read(range).await.expect("readable").bytes.to_bytes().to_vec();
        self.seconds(5).await;
        self.cut_power(first);
        self.simulation.start(second);
        self.produce(second, 4).await;
        lost
    }
}

#[test]
fn records_that_were_committed_five_seconds_before_a_power_cut_are_readable_on_either_replica() {
    for (survivor, is_damaged) in [(0, false), (1, false), (0, true)] {
        run(&[], async move |cluster| {
            cluster.seconds(5).await;
            let nodes = cluster.simulation.ids();
            nodes.iter().for_each(|node| cluster.cut_power(*node));
            let absent = cluster.replicas[1 - survivor];
            let survivor = cluster.replicas[survivor];
            if is_damaged {
                disk::replace(&cluster.disk(survivor), Path::new(""), WATERMARKS, &[0; 9], Durable::Now)
                    .expect("written");
            }
            nodes.iter().filter(|node| **node != absent).for_each(|node| cluster.simulation.start(*node));
            let status = cluster.until(survivor, |status| status.leads).await;
            assert_eq!(status.last_stable_offset, Offset(if is_damaged { 0 } else { 3 }));
            cluster.seconds(5).await;
            assert!(cluster.read(survivor, WATERMARKS).is_some_and(|content| content.starts_with(b"{")));
        });
    }
}

#[test]
fn watermarks_are_written_only_after_a_change_and_again_after_a_failure() {
    run(&[], async |cluster| {
        let [leader, _] = cluster.replicas;
        cluster.seconds(5).await;
        cluster.disk(leader).remove_file(Path::new(WATERMARKS)).expect("it was written");
        cluster.seconds(10).await;
        assert_eq!(cluster.read(leader, WATERMARKS), None);
        cluster.produce(leader, 1).await;
        for is_full in [true, false] {
            cluster.disk(leader).set_full(is_full);
            cluster.seconds(5).await;
            assert_eq!(cluster.read(leader, WATERMARKS).is_none(), is_full);
        }
    });
}

#[test]
fn removed_records_survive_a_power_cut_and_are_reported_until_they_are_deleted() {
    run(UNCLEAN, async |cluster| {
        let [first, second] = cluster.replicas;
        let lost = cluster.elect_uncleanly().await;
        cluster.simulation.start(first);
        cluster.until(first, |status| status.log_end != Offset(5)).await;
        cluster.cut_power(first);
        cluster.simulation.start(first);
        cluster.until(first, |status| status.high_watermark == Offset(7)).await;
        cluster.seconds(1).await;
        let reports = cluster.reports(first);
        assert!(matches!(&reports[..], [only] if only.ends_with("It keeps offsets 3 to 4 aside.")), "{reports:?}");
        assert!(cluster.reports(second).is_empty());
        let path = Path::new(DIRECTORY).join(format!("{LOG}_0_3_4.kept"));
        let content = cluster.read(first, &path).expect("it is durable");
        assert_eq!(removed::check(&content), Ok(()));
        assert_eq!(content[HEADER_BYTES..], lost);
        cluster.disk(first).remove_file(&path).expect("deleted");
        cluster.seconds(4).await;
        assert!(cluster.reports(first).is_empty());
    });
}

#[test]
fn a_watermark_from_before_a_truncation_is_void() {
    run(UNCLEAN, async |cluster| {
        let [first, second] = cluster.replicas;
        cluster.elect_uncleanly().await;
        let outdated = cluster.read(first, WATERMARKS).expect("it names offset 5");
        cluster.simulation.start(first);
        cluster.until(first, |status| status.high_watermark == Offset(7)).await;
        cluster.cut_power(second);
        cluster.simulation.end(first, false, false, true);
        disk::replace(&cluster.disk(first), Path::new(""), WATERMARKS, &outdated, Durable::Now).expect("written");
        cluster.simulation.start(first);
        let status = cluster.until(first, |_| true).await;
        assert!(status.log_end == Offset(7) && status.high_watermark <= Offset(3), "{status:?}");
    });
}

#[test]
fn committed_records_that_only_a_damaged_log_had_are_named() {
    run(UNCLEAN, async |cluster| {
        let [first, _] = cluster.replicas;
        cluster.elect_uncleanly().await;
        cluster.simulation.spoiled(first, &LOG.to_string());
        cluster.disk(first).put_file(&Path::new(&LOG.to_string()).join("control"), vec![0xff; 100]);
        cluster.simulation.start(first);
        cluster.until(first, |status| status.high_watermark == Offset(7)).await;
        cluster.seconds(10).await;
        let reports = cluster.reports(first);
        assert!(matches!(&reports[..], [only] if only.contains("could not keep offsets 3 to 4")), "{reports:?}");
    });
}

#[test]
fn a_follower_names_the_committed_records_that_a_cleanly_elected_leader_lacks() {
    run(&[("min.insync.replicas", "1")], async |cluster| {
        let [first, second] = cluster.replicas;
        cluster.seconds(5).await;
        cluster.cut_power(second);
        cluster.seconds(10).await;
        cluster.cut_power(first);
        cluster.simulation.rules.borrow_mut().ignore_logs();
        cluster.disk(first).put_file(Path::new(&format!("{LOG}/{:020}.log", 0)), Vec::new());
        // With this file, the node would know of its loss.
        cluster.disk(first).remove_file(Path::new(WATERMARKS)).expect("it was written");
        cluster.replicas.into_iter().for_each(|node| cluster.simulation.start(node));
        cluster.seconds(10).await;
        let diverged = cluster.simulation.node(second).and_then(|it| it.broker()).expect("it runs").findings().diverged;
        assert_eq!(diverged.first().map(|it| it.offsets.clone()), Some(Offset(0)..Offset(3)));
    });
}

#[test]
fn an_empty_log_accepts_any_sequence_while_a_replica_is_uncompared() {
    run_without_records(&[], async |cluster| {
        let [survivor, absent] = cluster.replicas;
        cluster.seconds(5).await;
        let nodes = cluster.simulation.ids();
        nodes.iter().for_each(|node| cluster.cut_power(*node));
        // The rules do not know the batch below.
        cluster.simulation.rules.borrow_mut().ignore_logs();
        nodes.iter().filter(|node| **node != absent).for_each(|node| cluster.simulation.start(*node));
        cluster.until(survivor, |status| status.leads).await;
        cluster.seconds(1).await;
        let image = cluster.simulation.node(survivor).and_then(|it| it.image()).expect("it runs");
        let state = image.partition(LOG.topic, 0).expect("it exists");
        assert!(state.unclean_epoch.is_none() && state.uncompared.contains_key(&absent), "{state:?}");

        let client = Client::new(cluster.simulation.clone());
        let request = InitProducerIdRequest { transactional_id: None, ..Default::default() };
        let given = client.call(survivor, 5, &request, PATIENCE).await.expect("it answers");
        assert_eq!(ErrorCode(given.error_code), ErrorCode::NONE);
        cluster.seconds(1).await;
        let mut builder = Builder::new(Timestamp(1)).idempotent(ProducerId(given.producer_id), 0, 7);
        builder.push(&RecordOut { key: Some(b"key"), ..RecordOut::default() });
        let batch = builder.build();
        let records: Bytes = [&batch.header.to_bytes()[..], &batch.records].concat().into();
        let partition_data = vec![PartitionProduceData { index: 0, records: Some(std::iter::once(records).collect()) }];
        let topic_data = vec![TopicProduceData { topic_id: Uuid(LOG.topic.0), partition_data, ..Default::default() }];
        let request = ProduceRequest { acks: 1, timeout_ms: 2_000, topic_data, ..Default::default() };
        let response = client.call(survivor, 13, &request, PATIENCE).await.expect("it answers");
        assert_eq!(ErrorCode(response.responses[0].partition_responses[0].error_code), ErrorCode::NONE);
    });
}
