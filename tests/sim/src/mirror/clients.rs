//! The applications in this cluster. The producers try to write in all states of the topic.

use super::edge::{Edge, OF_TRANSACTION, TIMEOUT_MS};
use super::records::{OWN_KEYS, Producer, Record, records};
use super::{Sites, TOPIC};
use crate::check::violation;
use chronik_core::batch::Batch;
use chronik_core::ids::{LeaderEpoch, Offset};
use chronik_core::metadata::mirror::BASE_EPOCH_DISTANCE;
use chronik_core::partition::mirrored::State;
use chronik_proto_kafka::api::delete_records::{DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic};
use chronik_proto_kafka::api::end_txn::EndTxnRequest;
use chronik_proto_kafka::api::fetch::FetchPartition;
use chronik_proto_kafka::api::init_producer_id::InitProducerIdRequest;
use chronik_proto_kafka::api::offset_for_leader_epoch::*;
use chronik_proto_kafka::api::produce::{PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData};
use chronik_proto_kafka::{ErrorCode, Uuid};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

const TRANSACTIONAL_ID: &str = "writer";
/// A return waits this long for a transaction whose producer has given up.
const TRANSACTION_TIMEOUT_MS: i32 = 4_000;

/// What the applications here know.
#[derive(Default)]
pub struct Own {
    /// With their partitions: the records that were acknowledged, and whose transactions are known to be committed.
    pub acknowledged: Vec<(usize, Record)>,
    /// The contents of the records of transactions that are known to be aborted.
    pub aborted: BTreeSet<u64>,
    /// The last offsets that the group has committed here, by partition.
    pub group: BTreeMap<usize, Offset>,
    /// Counts when the group's members join here, and when they leave.
    pub group_sessions: u64,
    pub is_done: bool,
}

impl Own {
    /// Whether the group has had members here since the counter had this value. The coordinator then refuses other commits.
    pub fn has_had_members(&self, sessions: u64) -> bool {
        self.group_sessions != sessions || sessions % 2 == 1
    }
}

impl Sites {
    pub(super) async fn new_producer(&self, edge: &Edge) -> Producer {
        let request = InitProducerIdRequest { transactional_id: None, ..Default::default() };
        let given = self.until(async || edge.at_any(5, &request).await.filter(|it| it.error_code == 0)).await;
        Producer::new(given.producer_id, given.producer_epoch, false)
    }

    /// Returns the records with their offsets, if the batch was acknowledged.
    async fn produce(&self, edge: &Edge, partition: usize, batch: &Batch) -> Option<Vec<(usize, Record)>> {
        let is_transactional = batch.header.attributes.is_transactional();
        let data =
            PartitionProduceData { index: partition as i32, records: Some(batch.to_payload().to_bytes().into()) };
        let topic_id = Uuid(self.log_id(partition).topic.0);
        let request = ProduceRequest {
            transactional_id: is_transactional.then(|| TRANSACTIONAL_ID.into()),
            acks: -1,
            timeout_ms: TIMEOUT_MS,
            topic_data: vec![TopicProduceData { topic_id, partition_data: vec![data], ..Default::default() }],
        };
        let take = |mut response: ProduceResponse| {
            let found = response.responses.pop()?.partition_responses.pop()?;
            let code = ErrorCode(found.error_code);
            // One batch is in flight, so its sequence number follows, or is the last one.
            if [ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER, ErrorCode::DUPLICATE_SEQUENCE_NUMBER].contains(&code)
                && !is_transactional
            {
                let what = format!("partition {partition} answers {code} to {:?}", batch.header);
                self.report(violation("producers here are not taken for those of the source", what));
            }
            [ErrorCode::NONE, ErrorCode::NOT_ENOUGH_REPLICAS].contains(&code).then_some(found)
        };
        let found = edge.at_leader(partition, 13, &request, take).await?;
        self.count(if found.error_code == 0 { "written here" } else { "write refused here" });
        let rebased = |it: Record| Record { offset: it.offset + found.base_offset, ..it };
        (found.error_code == 0).then(|| records(batch).map(|record| (partition, rebased(record))).collect())
    }

    /// Repeats each batch until it is acknowledged, also across changes of the state.
    pub(super) async fn produce_here(self: Rc<Self>, producer: Option<Producer>) {
        let (edge, mut waiting) = (Edge::new(&self), None);
        let mut producer = if let Some(producer) = producer { producer } else { self.new_producer(&edge).await };
        while !self.own.borrow().is_done {
            let (partition, batch) = waiting.take().unwrap_or_else(|| {
                let partition = self.any_partition();
                (partition, self.roll(|rng| producer.batch(partition, OWN_KEYS, self.wall(), rng)))
            });
            match self.produce(&edge, partition, &batch).await {
                Some(stored) => self.own.borrow_mut().acknowledged.extend(stored),
                None => waiting = Some((partition, batch)),
            }
            self.pause(if waiting.is_some() { 1_500 } else { 700 }).await;
        }
    }

    pub(super) async fn transact_here(self: Rc<Self>) {
        let (edge, mut producer) = (Edge::new(&self), None);
        while !self.own.borrow().is_done {
            self.pause(800).await;
            // The marker of a refused transaction must not take an offset.
            if self.state().is_some_and(State::accepts_writes) || self.once_in(10) {
                producer = self.transaction(&edge, producer).await;
            }
        }
    }

    /// Returns the producer of the next transaction, if the end of this one was confirmed.
    async fn transaction(&self, edge: &Edge, producer: Option<Producer>) -> Option<Producer> {
        let coordinator = || (OF_TRANSACTION, TRANSACTIONAL_ID.into());
        let Some(mut producer) = producer else {
            let (transactional_id, transaction_timeout_ms) = (Some(TRANSACTIONAL_ID.into()), TRANSACTION_TIMEOUT_MS);
            let request = InitProducerIdRequest { transactional_id, transaction_timeout_ms, ..Default::default() };
            let given = edge.at_coordinator(coordinator(), 5, &request).await.filter(|it| it.error_code == 0)?;
            return Some(Producer::new(given.producer_id, given.producer_epoch, true));
        };
        let (mut written, mut committed) = (Vec::new(), !self.once_in(3));
        for partition in [self.any_partition(), self.any_partition()] {
            let batch = self.roll(|rng| producer.batch(partition, OWN_KEYS, self.wall(), rng));
            let Some(stored) = self.produce(edge, partition, &batch).await else {
                committed = false;
                break;
            };
            written.extend(stored);
        }
        self.pause(2_000).await;
        let (producer_id, producer_epoch) = (producer.id.0, producer.epoch);
        let request =
            EndTxnRequest { transactional_id: TRANSACTIONAL_ID.into(), producer_id, producer_epoch, committed };
        let ended = edge.at_coordinator(coordinator(), 5, &request).await.filter(|it| it.error_code == 0)?;
        self.count(if committed { "transaction committed here" } else { "transaction aborted here" });
        let mut own = self.own.borrow_mut();
        match committed {
            true => own.acknowledged.extend(written),
            false => own.aborted.extend(written.iter().map(|(_, record)| record.content)),
        }
        Some(Producer::new(ended.producer_id, ended.producer_epoch, true))
    }

    /// The group reads here for some time, after its members have left the source.
    pub(super) async fn consume_here(&self, edge: &Edge, is_switched: bool) {
        self.own.borrow_mut().group_sessions += 1;
        // Commits that were sent before the members joined arrive first.
        self.sleep(100).await;
        for partition in 0..self.plan.partitions {
            let (offset, epoch) = self.until(async || edge.group_offset(partition).await).await;
            self.report(self.check_group(partition, offset, epoch, is_switched));
            self.pause(1_000).await;
            let most = self.committed_end(partition).max(offset);
            let next = offset.max(most + -(self.roll(|rng| rng.below(5)) as i64)).max(Offset::ZERO);
            self.until(async || edge.commit(partition, next.0, BASE_EPOCH_DISTANCE, || false).await).await;
            self.own.borrow_mut().group.insert(partition, next);
        }
        self.own.borrow_mut().group_sessions += 1;
    }

    /// A running consumer of the source gets this cluster's address. It checks its position with the source's epoch.
    pub(super) async fn move_consumer(&self, edge: &Edge) {
        let partition = self.any_partition();
        let read = {
            let source = self.source();
            let log = &source.logs[partition];
            let read: Vec<_> =
                log.history.iter().map(|it| it.header).filter(|it| it.next_offset() <= log.replicated).collect();
            let last = read.last().filter(|_| self.once_in(2));
            last.or_else(|| self.roll(|rng| rng.pick(&read))).copied().filter(|_| source.lost.is_empty())
        };
        let (Some(read), Some(topic)) = (read, self.mirrored()) else { return };
        let (position, last) = (read.next_offset(), read.leader_epoch);
        let ask = async || {
            let current = self.simulation.image()?.partition(topic.id, partition as i32)?.leader_epoch;
            let asked = OffsetForLeaderPartition {
                partition: partition as i32,
                current_leader_epoch: current.0,
                leader_epoch: last.0,
            };
            let topics = vec![OffsetForLeaderTopic { topic: TOPIC.into(), partitions: vec![asked] }];
            let take = |mut it: OffsetForLeaderEpochResponse| {
                it.topics.pop()?.partitions.pop().filter(|it| it.error_code == 0)
            };
            let end =
                edge.at_leader(partition, 4, &OffsetForLeaderEpochRequest { replica_id: -1, topics }, take).await?;
            let (fetch_offset, last_fetched_epoch) = (position.0, last.0);
            let wanted = FetchPartition {
                fetch_offset,
                last_fetched_epoch,
                current_leader_epoch: current.0,
                ..Default::default()
            };
            let fetched = edge.fetch(partition, wanted, false).await?;
            Some((current, Offset(end.end_offset), fetched))
        };
        let (current, end, fetched): (LeaderEpoch, _, _) = self.until(ask).await;
        // Retention here may have deleted the position, and the beginning of the first own epoch.
        if fetched.error_code == 0
            && fetched.log_start_offset <= topic.mirror.partitions[partition].switch_offset.unwrap_or(position).0
        {
            let by_fetch =
                Some(Offset(fetched.diverging_epoch.end_offset)).filter(|end| end.0 >= 0).unwrap_or(position);
            let common = topic.mirror.partitions[partition].switch_offset.map_or(position, |it| it.min(position));
            self.count(if common < position { "moved consumer goes back" } else { "moved consumer continues" });
            if current < last || [end.min(position), by_fetch] != [common; 2] {
                let what = format!(
                    "a consumer at {position} in epoch {last} gets the ends {end} and {by_fetch} in epoch {current}: {topic:?}"
                );
                self.report(violation("a consumer of the source continues where both logs are equal", what));
            }
        }
    }

    /// Tries to delete all records of a partition. The rules notice if that succeeds.
    pub(super) async fn delete_records(&self, edge: &Edge) {
        let partition = self.any_partition();
        let partitions = vec![DeleteRecordsPartition { partition_index: partition as i32, offset: -1 }];
        let topics = vec![DeleteRecordsTopic { name: TOPIC.into(), partitions }];
        edge.at_leader(partition, 2, &DeleteRecordsRequest { topics, timeout_ms: TIMEOUT_MS }, Some).await;
    }
}
