//! Replicas of a compacted log that miss tombstones and transaction markers.

use super::*;
use crate::compacted_logs::committed_values;
use crate::keyed::hash;
use chronik_core::batch::{Batch, batches};
use chronik_core::metadata::controller::{AlterOp, AlterResource, Reassignment, ResourceAlteration, SuperUsers};
use chronik_core::metadata::features::RELEASE_0_5;
use chronik_core::wal::quarantine::Name;
use chronik_proto_kafka::Request;
use chronik_proto_kafka::api::add_partitions_to_txn::{AddPartitionsToTxnRequest, AddPartitionsToTxnTopic};
use chronik_proto_kafka::api::end_txn::EndTxnRequest;
use chronik_proto_kafka::api::find_coordinator::FindCoordinatorRequest;
use chronik_replicas::partitions::Partition;
use std::sync::Arc;

const COMPACTED: &[(&str, &str)] = &[
    ("cleanup.policy", "compact"),
    ("min.cleanable.dirty.ratio", "0"),
    ("delete.retention.ms", "1000"),
    ("min.insync.replicas", "1"),
    ("leader.replication.throttled.replicas", "*"),
];
const KEYS: [&str; 5] = ["aborted", "committed", "deleted", "kept", "other"];
const TRANSACTIONAL_ID: &str = "shop";

impl Cluster {
    fn partition(&self, node: NodeId) -> Option<Arc<Partition>> {
        self.simulation.node(node)?.broker()?.replicas.partitions.get(LOG.topic, 0)
    }

    fn has_quarantined_log(&self, node: NodeId) -> bool {
        self.disk(node).entries(Path::new(&Name { log: LOG, number: 0 }.to_string())).is_ok()
    }

    /// Tries all nodes until one answers without an error.
    async fn ask<R: Request<Response: 'static>>(
        &self,
        version: i16,
        request: &R,
        code: impl Fn(&R::Response) -> i16,
    ) -> R::Response {
        let client = Client::new(self.simulation.clone());
        loop {
            for node in self.simulation.running() {
                let response = client.call(node.context.node, version, request, PATIENCE).await;
                if let Some(response) = response.filter(|response| code(response) == 0) {
                    return response;
                }
            }
            self.simulation.sim.sleep(SIMULATION, Duration::from_millis(100)).await;
        }
    }

    async fn write(&self, mut builder: Builder, key: &str, value: Option<&[u8]>) {
        builder.push(&RecordOut { key: Some(key.as_bytes()), value, ..RecordOut::default() });
        let batch = builder.build();
        let records: Bytes = [&batch.header.to_bytes()[..], &batch.records].concat().into();
        let partition_data = vec![PartitionProduceData { index: 0, records: Some(std::iter::once(records).collect()) }];
        let topic_data = vec![TopicProduceData { name: TOPIC.into(), partition_data, ..Default::default() }];
        let transactional_id = batch.header.attributes.is_transactional().then(|| TRANSACTIONAL_ID.into());
        let request = ProduceRequest { acks: -1, timeout_ms: 2_000, transactional_id, topic_data };
        self.ask(9, &request, |response| response.responses[0].partition_responses[0].error_code).await;
    }

    /// Each batch has another timestamp, because the rules tell them apart by their checksums.
    fn builder(&self) -> Builder {
        Builder::new(Timestamp(i64::try_from(self.simulation.sim.elapsed().as_micros()).expect("a short run")))
    }

    async fn put(&self, key: &str, value: Option<&[u8]>) {
        self.write(self.builder(), key, value).await;
    }

    async fn transactional_producer(&self) -> (i64, i16) {
        let find = FindCoordinatorRequest { key: TRANSACTIONAL_ID.into(), key_type: 1, ..Default::default() };
        self.ask(3, &find, |response| response.error_code).await;
        let transactional_id = Some(TRANSACTIONAL_ID.into());
        let request = InitProducerIdRequest { transactional_id, transaction_timeout_ms: 600_000, ..Default::default() };
        let given = self.ask(4, &request, |response| response.error_code).await;
        (given.producer_id, given.producer_epoch)
    }

    async fn begin(&self, (producer_id, producer_epoch): (i64, i16), sequence: i32, key: &str) {
        let (transactional_id, name) = (TRANSACTIONAL_ID.into(), TOPIC.into());
        let topics = vec![AddPartitionsToTxnTopic { name, partitions: vec![0] }];
        let request =
            AddPartitionsToTxnRequest { transactional_id, producer_id, producer_epoch, topics, ..Default::default() };
        self.ask(3, &request, |answer| answer.results_by_topic[0].results_by_partition[0].partition_error_code).await;
        let builder = self.builder().idempotent(ProducerId(producer_id), producer_epoch, sequence).transactional();
        self.write(builder, key, Some(b"value")).await;
    }

    async fn end(&self, (producer_id, producer_epoch): (i64, i16), committed: bool) {
        let request =
            EndTxnRequest { transactional_id: TRANSACTIONAL_ID.into(), producer_id, producer_epoch, committed };
        self.ask(3, &request, |response| response.error_code).await;
    }

    /// Lets the running replicas compact often enough to remove a marker.
    async fn compact(&self) {
        for _ in 0..4 {
            self.put("other", Some(b"value")).await;
            self.seconds(1).await;
            for partition in self.simulation.ids().into_iter().filter_map(|node| self.partition(node)) {
                partition.roll().await;
            }
            self.seconds(4).await;
        }
    }

    /// The number of tombstones and markers in a log.
    async fn tombstones(&self, node: NodeId) -> usize {
        let partition = self.partition(node).expect("it runs");
        let (mut count, mut from, upto) = (0, Offset::ZERO, partition.log_state().end);
        while from < upto {
            let range = ReadRange { from, upto, max_bytes: 1 << 20, min_one: true };
            let chunk = partition.read(range).await.expect("readable");
            let in_batch = |batch: Batch| match batch.header.attributes.is_control() {
                true => 1,
                false => {
                    crate::keyed::records_of(&batch).expect("valid").iter().filter(|it| it.value.is_none()).count()
                }
            };
            count += batches(&chunk.bytes).map(|batch| in_batch(batch.expect("a batch"))).sum::<usize>();
            from = chunk.next_offset;
        }
        count
    }

    /// Waits until the follower has caught up. Returns those of [`KEYS`] that it gives a reader of committed records.
    async fn keys_after_catching_up(&self, follower: NodeId, leader: NodeId) -> Vec<&'static str> {
        let end = self.until(leader, |status| status.leads).await.log_end;
        self.until(follower, |status| status.high_watermark == end && status.log_end == end).await;
        let values = committed_values(&self.partition(follower).expect("it runs")).await.expect("readable");
        KEYS.into_iter().filter(|key| values.contains_key(&hash(key.as_bytes()))).collect()
    }

    /// The follower is down while a key is deleted, a transaction is aborted, and the leader compacts.
    async fn miss_tombstones(&self) {
        let producer = self.transactional_producer().await;
        self.put("deleted", Some(b"value")).await;
        self.begin(producer, 0, "aborted").await;
        self.cut_power(self.replicas[1]);
        self.seconds(10).await;
        self.put("deleted", None).await;
        self.end(producer, false).await;
        self.begin(producer, 1, "committed").await;
        self.end(producer, true).await;
        self.compact().await;
    }

    fn configure(&self, kind: i8, name: &str, key: &str, value: &str) {
        let configs = vec![(key.to_owned(), AlterOp::Set(Some(value.to_owned())))];
        let alteration = ResourceAlteration { resource: AlterResource { kind, name: name.to_owned() }, configs };
        let node = self.simulation.controller().expect("a majority runs");
        self.simulation.decide(
            &node,
            move |image| controller::alter_configs(image, &[alteration], SuperUsers::Any),
            drop,
        );
    }

    fn reassign(&self, replicas: Vec<NodeId>) {
        let goal = Reassignment { topic: TOPIC.into(), partition: 0, replicas: Some(replicas) };
        let node = self.simulation.controller().expect("all nodes run");
        self.simulation.rules.borrow_mut().cluster.is_reassigned = true;
        self.simulation.decide(&node, move |image| controller::reassign_partitions(image, &[goal], true), drop);
    }
}

#[test]
fn a_replica_that_was_away_for_longer_than_tombstones_stay_is_filled_again_and_keeps_its_log_until_then() {
    run_with_replicas(3, RELEASE_0_6, COMPACTED, async |cluster| {
        let [leader, away] = cluster.replicas;
        cluster.miss_tombstones().await;
        assert_eq!(cluster.tombstones(leader).await, 1, "only the producer's last marker stays for an absent node");
        cluster.simulation.start(away);
        assert_eq!(cluster.keys_after_catching_up(away, leader).await, ["committed", "other"]);
        assert!(cluster.has_quarantined_log(away));
        cluster.seconds(15).await;
        assert!(!cluster.has_quarantined_log(away));
        assert_eq!(cluster.simulation.compare_replicas(LOG).await, Ok(()));
    });
}

#[test]
fn a_new_replica_knows_the_removals_of_its_source_after_a_power_cut() {
    run_without_records(COMPACTED, async |cluster| {
        let [first, away] = cluster.replicas;
        let new = cluster.simulation.ids().into_iter().find(|node| !cluster.replicas.contains(node)).expect("three");
        cluster.miss_tombstones().await;
        cluster.simulation.net.cut_for_records(first, away);
        cluster.simulation.net.cut_for_records(away, first);
        cluster.simulation.start(away);
        cluster.seconds(3).await;
        cluster.reassign(vec![new, away, first]);
        cluster.keys_after_catching_up(new, first).await;
        cluster.seconds(1).await;
        cluster.cut_power(new);
        cluster.simulation.start(new);
        cluster.until(new, |status| status.epoch.0 >= 0 && status.log_end > Offset::ZERO).await;
        cluster.seconds(10).await;
        cluster.cut_power(first);
        assert_eq!(cluster.keys_after_catching_up(away, new).await, ["committed", "other"]);
    });
}

#[test]
fn tombstones_stay_for_an_absent_replica_until_the_upgrade_is_finalized() {
    run_with_replicas(3, RELEASE_0_5, COMPACTED, async |cluster| {
        let [leader, away] = cluster.replicas;
        cluster.miss_tombstones().await;
        assert_eq!(cluster.tombstones(leader).await, 3);
        cluster.simulation.start(away);
        assert_eq!(cluster.keys_after_catching_up(away, leader).await, ["committed", "other"]);
        cluster.compact().await;
        assert_eq!(cluster.tombstones(leader).await, 1);
        assert!(!cluster.has_quarantined_log(away));
    });
}

#[test]
fn a_slowly_filled_replica_gets_the_tombstone_of_a_key_that_it_has_copied() {
    run_without_records(COMPACTED, async |cluster| {
        let [leader, follower] = cluster.replicas;
        let new = cluster.simulation.ids().into_iter().find(|node| !cluster.replicas.contains(node)).expect("three");
        cluster.put("deleted", Some(b"value")).await;
        for number in 0..40 {
            cluster.put(&number.to_string(), Some(&[7; 900])).await;
        }
        cluster.configure(4, "", "leader.replication.throttled.rate", "1000");
        cluster.seconds(1).await;
        cluster.reassign(vec![leader, follower, new]);
        cluster.until(new, |status| status.log_end > Offset::ZERO).await;
        cluster.put("deleted", None).await;
        cluster.compact().await;
        assert!(cluster.until(new, |_| true).await.log_end < Offset(41), "it is still being filled");
        assert_eq!((cluster.tombstones(leader).await, cluster.tombstones(follower).await), (1, 0));
        assert_eq!(cluster.keys_after_catching_up(new, leader).await, ["other"]);
        assert!(!cluster.has_quarantined_log(new), "it was filled once");
    });
}

#[test]
fn a_replica_that_has_compacted_records_which_an_unclean_election_loses_gets_the_earlier_values_back() {
    run_without_records(COMPACTED, async |cluster| {
        let [first, second] = cluster.replicas;
        cluster.configure(2, TOPIC, "unclean.leader.election.enable", "true");
        cluster.put("committed", Some(b"value")).await;
        cluster.put("kept", Some(b"earlier")).await;
        cluster.cut_power(second);
        cluster.seconds(10).await;
        cluster.put("kept", Some(b"lost")).await;
        cluster.compact().await;
        cluster.seconds(5).await;
        cluster.cut_power(first);
        cluster.simulation.start(second);
        cluster.put("other", Some(b"value")).await;
        cluster.simulation.start(first);
        assert_eq!(cluster.keys_after_catching_up(first, second).await, ["committed", "kept", "other"]);
        cluster.seconds(10).await;
        let reports = cluster.reports(first);
        assert!(matches!(&reports[..], [only] if !only.contains("could not keep")), "{reports:?}");
    });
}

#[test]
fn the_former_log_of_a_stale_replica_serves_if_the_leader_is_lost_before_it_is_filled() {
    run_without_records(COMPACTED, async |cluster| {
        let [leader, away] = cluster.replicas;
        for number in 0..40 {
            cluster.put(&number.to_string(), Some(&[7; 900])).await;
        }
        cluster.put("kept", Some(b"value")).await;
        cluster.miss_tombstones().await;
        cluster.configure(4, "", "leader.replication.throttled.rate", "1000");
        cluster.simulation.start(away);
        cluster.until(away, |status| (1..10).contains(&status.log_end.0)).await;
        cluster.cut_power(leader);
        cluster.until(away, |status| status.log_end == Offset(43)).await;
        cluster.configure(2, TOPIC, "unclean.leader.election.enable", "true");
        assert_eq!(cluster.keys_after_catching_up(away, away).await, ["deleted", "kept"]);
    });
}
