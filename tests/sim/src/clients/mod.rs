//! Clients that speak Kafka's protocol: idempotent producers that retry for ever, producers with acks=1, and consumers.
//!
//! They behave like the Java client: they learn leaders and their epochs from Metadata, check their positions after a new
//! leader epoch, and use fetch sessions and topic ids. What they send and receive is reported to the rules.
//!
//! - [`connection`]: connections to brokers. [`consumer`]: reads a partition. [`members`]: a consumer group.
//!   [`transactions`]: transactional producers. [`workers`]: a share group.
//! - `librdkafka`: producers that behave like that client instead. [`ledger`]: the rules for them and for transactions.
//! - [`rights`]: a user whose rights change. [`quotas`]: limits that change. [`schemas`]: clients of the schema registry.

pub mod connection;
pub mod consumer;
pub mod ledger;
pub(crate) mod librdkafka;
pub mod members;
pub mod quotas;
pub mod rights;
pub mod schemas;
pub mod transactions;
pub mod workers;

use crate::facts::Fact;
use crate::keyed::records_of;
use crate::rng::Rng;
use crate::rt::SIMULATION;
use crate::scenario::REST_EVERY;
use crate::simulation::Simulation;
use bytes::Bytes;
use chronik_core::batch::{Batch, Builder, Compression, RecordOut};
use chronik_core::ids::{LeaderEpoch, LogId, NodeId, ProducerId};
use chronik_core::metadata::Image;
use chronik_core::time::Timestamp;
use chronik_kafka::broker::Broker;
use chronik_proto_kafka::api::find_coordinator::FindCoordinatorRequest;
use chronik_proto_kafka::api::init_producer_id::InitProducerIdRequest;
use chronik_proto_kafka::api::metadata::{MetadataRequest, MetadataRequestTopic};
use chronik_proto_kafka::api::produce::{PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData};
use chronik_proto_kafka::{ErrorCode, Str, Uuid};
use chronik_wire::compression::deflate;
use connection::Client;
use std::collections::VecDeque;
use std::collections::btree_map::Entry;
use std::rc::Rc;
use std::time::Duration;

/// Time-out for a response.
pub(crate) const PATIENCE: Duration = Duration::from_secs(3);
/// Time that a broker waits until a produce request is replicated.
const REQUEST_TIMEOUT_MS: i32 = 2_000;
/// The number of batches per producer that a broker remembers.
const IN_FLIGHT_MAX: usize = 5;
/// The number of different keys. Small, so that compactions find much to remove.
const KEYS: u64 = 12;

const PRODUCE: i16 = 13;
const METADATA: i16 = 13;
const FIND_COORDINATOR: i16 = 6;
const INIT_PRODUCER_ID: i16 = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Answer {
    Stored,
    /// Stored, but so long ago that the broker no longer knows the offset.
    Somewhere,
    /// Not stored. The client retries, possibly with another broker.
    Not,
    /// The sequence number does not follow the last one that the broker knows.
    OutOfOrder,
}

/// The leader of a partition, as a client knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KnownLeader {
    pub node: NodeId,
    pub epoch: LeaderEpoch,
    pub topic: String,
}

/// The leader epoch of a broker's replica, if it has one.
fn epoch_on(broker: &Broker, log: LogId) -> LeaderEpoch {
    let partition = broker.replicas.partitions.get(log.topic, log.partition);
    partition.map_or(LeaderEpoch(-1), |partition| partition.status().epoch)
}

/// Whether all other replicas of the partition are being added. They do not count for `min.insync.replicas` yet.
fn has_one_complete_replica(image: &Image, log: LogId) -> bool {
    image.partition(log.topic, log.partition).is_some_and(|it| it.replicas.len() == it.adding.len() + 1)
}

fn any_key(rng: &mut Rng) -> [u8; 1] {
    [b'a' + rng.below(KEYS) as u8]
}

impl Simulation {
    /// A running node, as one of a client's bootstrap servers.
    pub(crate) fn any_node(&self) -> Option<NodeId> {
        let nodes = self.running();
        self.sim.roll(|rng| rng.pick(&nodes).map(|node| node.context.node))
    }

    /// Asks any broker for the leader of a partition.
    pub(crate) async fn leader_of(&self, client: &Client, log: LogId) -> Option<KnownLeader> {
        let topic = MetadataRequestTopic { topic_id: Uuid(log.topic.0), name: None };
        let request = MetadataRequest { topics: Some(vec![topic]), ..Default::default() };
        let response = client.call(self.any_node()?, METADATA, &request, PATIENCE).await?;
        let topic = response.topics.into_iter().next()?;
        let partition = topic.partitions.iter().find(|partition| partition.partition_index == log.partition)?;
        (partition.leader_id >= 0).then(|| KnownLeader {
            node: NodeId(partition.leader_id),
            epoch: LeaderEpoch(partition.leader_epoch),
            topic: topic.name.as_deref().unwrap_or_default().to_owned(),
        })
    }

    /// Asks any broker for a coordinator.
    pub(crate) async fn coordinator_of(&self, client: &Client, key_type: i8, key: Str) -> Option<NodeId> {
        let request = FindCoordinatorRequest { key_type, coordinator_keys: vec![key], ..Default::default() };
        let found = client.call(self.any_node()?, FIND_COORDINATOR, &request, PATIENCE).await?;
        found.coordinators.first().filter(|found| found.error_code == 0).map(|found| NodeId(found.node_id))
    }

    /// Whether there was an unclean election that may have lost committed records.
    pub fn may_have_lost(&self, log: LogId) -> bool {
        self.rules.borrow().cluster.histories.get(&log).is_some_and(|history| history.unclean.is_some())
    }

    /// Whether all producers pause now.
    pub fn is_resting(&self) -> bool {
        let within = self.sim.elapsed().as_micros() % REST_EVERY.as_micros();
        self.scenario.rests && !self.is_ending() && within > REST_EVERY.as_micros() / 2
    }

    fn is_deleted(&self, log: LogId) -> bool {
        self.rules
            .borrow()
            .cluster
            .image
            .as_ref()
            .is_some_and(|image| image.position().next.0 > 0 && image.partition(log.topic, log.partition).is_none())
    }

    /// Asks brokers for a producer id until one answers. Returns `None` when the topic is deleted.
    async fn producer_id(&self, client: &Client, log: LogId) -> Option<ProducerId> {
        let request = InitProducerIdRequest { transactional_id: None, ..Default::default() };
        while !self.is_deleted(log) {
            if let Some(node) = self.any_node()
                && let Some(response) = client.call(node, INIT_PRODUCER_ID, &request, PATIENCE).await
                && response.error_code == 0
            {
                return Some(ProducerId(response.producer_id));
            }
            self.sim.sleep(SIMULATION, Duration::from_millis(100)).await;
        }
        None
    }

    /// A batch of one to three records with few different keys, sometimes compressed. Some delete their keys.
    fn next_batch(&self, producer: ProducerId, sequence: i32) -> Batch {
        let (count, size) = self.sim.roll(|rng| (rng.between(1, 3), rng.below(200)));
        let mut builder = Builder::new(Timestamp(1)).idempotent(producer, 0, sequence);
        let mut value = format!("{}:{sequence}:{}", producer.0, "x".repeat(size as usize));
        for number in 0..count {
            value.push(char::from(b'0' + number as u8));
            let (key, deletes) = self.sim.roll(|rng| (any_key(rng), rng.once_in(6)));
            let value = (!deletes).then_some(value.as_bytes());
            builder.push(&RecordOut { key: Some(&key), value, ..RecordOut::default() });
        }
        let batch = builder.build();
        let codec = self.sim.roll(|rng| if rng.once_in(8) { rng.pick(&Compression::ALL).copied() } else { None });
        match codec.map(|codec| (codec, deflate(codec, &batch.records, None))) {
            Some((codec, Ok(records))) => batch.with_records(codec, records),
            _ => batch,
        }
    }

    /// Writes to a partition until the run ends: idempotent, with acks=all, and with unlimited retries.
    pub async fn produce(self: Rc<Self>, log: LogId) {
        let client = Client::new(self.clone());
        let Some(mut id) = self.producer_id(&client, log).await else { return };
        let mut sequence = 0;
        let mut is_known = false;
        let mut waiting: VecDeque<Batch> = VecDeque::new();
        let in_flight = usize::try_from(self.scenario.in_flight).unwrap_or(1).min(IN_FLIGHT_MAX);
        let mut leader = None;
        loop {
            if self.is_deleted(log) {
                return;
            }
            // The first batch is sent alone. As in Kafka, a broker without state for a producer accepts any batch as
            // its first. If the second batch overtook the first one, the first would be refused.
            let in_flight = if is_known { in_flight } else { 1 };
            if waiting.is_empty() && self.is_resting() {
                self.sim.sleep(SIMULATION, Duration::from_millis(200)).await;
                continue;
            }
            while waiting.len() < in_flight && !self.is_ending() {
                let batch = self.next_batch(id, sequence);
                if !self.announce(log, &batch) {
                    continue;
                }
                sequence += batch.header.records_count;
                waiting.push_back(batch);
                if self.sim.roll(|rng| rng.once_in(3)) {
                    break;
                }
            }
            if waiting.is_empty() {
                return;
            }
            if leader.is_none() {
                leader = self.leader_of(&client, log).await;
            }
            let Some(known) = &leader else {
                self.sim.sleep(SIMULATION, Duration::from_millis(100)).await;
                continue;
            };
            // All pending batches use one connection and stay in order.
            let calls = waiting.iter().map(|batch| self.store(&client, known.node, log, batch, -1));
            let answers = futures::future::join_all(calls).await;
            let mut all_stored = !answers.is_empty();
            for answer in answers {
                match answer {
                    stored @ (Answer::Stored | Answer::Somewhere) if all_stored => {
                        let batch = waiting.pop_front();
                        is_known = true;
                        // The number of pending batches does not exceed what a broker remembers, so it must know all
                        // their offsets.
                        if let Some(header) = batch.filter(|_| stored == Answer::Somewhere).map(|batch| batch.header) {
                            let (producer, sequence) = (header.producer_id.0, header.base_sequence);
                            self.facts.push(Fact::ToldNoOffset { log, producer, sequence });
                        }
                    }
                    // If the topic may lose records, stored batches may be gone. A real client reports an error, and
                    // the producer restarts.
                    Answer::OutOfOrder if all_stored && self.may_have_lost(log) => {
                        waiting.clear();
                        let Some(fresh) = self.producer_id(&client, log).await else { return };
                        (id, sequence, is_known) = (fresh, 0, false);
                        all_stored = false;
                    }
                    _ => all_stored = false,
                }
            }
            if !all_stored {
                leader = None;
            }
            let pause = if all_stored { self.scenario.produce_every } else { Duration::from_millis(150) };
            let pause = self.sim.roll(|rng| rng.span(Duration::ZERO, pause));
            self.sim.sleep(SIMULATION, pause).await;
        }
    }

    /// Writes to a partition with acks=1 and without retries.
    pub async fn produce_carelessly(self: Rc<Self>, log: LogId) {
        let client = Client::new(self.clone());
        let mut number = 0;
        let mut leader = None;
        while !self.is_ending() && !self.is_deleted(log) {
            let pause = self.sim.roll(|rng| rng.span(Duration::ZERO, self.scenario.careless_every));
            self.sim.sleep(SIMULATION, pause).await;
            if self.is_resting() {
                continue;
            }
            if leader.is_none() {
                leader = self.leader_of(&client, log).await;
            }
            let Some(known) = &leader else { continue };
            if !self.store_one(&client, known.node, log, number, 1).await {
                leader = None;
            }
            number += 1;
        }
    }

    /// Sends a new record without idempotence. Returns whether it was stored.
    pub(crate) async fn store_one(&self, client: &Client, to: NodeId, log: LogId, number: u64, acks: i16) -> bool {
        // The delay of the share group counts from the arrival of a record without a time, whatever the clocks show.
        let is_delayed = acks == 1 && self.scenario.shares.is_some_and(|group| group.waits);
        let mut builder = Builder::new(if is_delayed { Timestamp::NONE } else { Timestamp(1) });
        let (key, value) = (self.sim.roll(any_key), format!("{}:{number}", client.number()));
        builder.push(&RecordOut { key: Some(&key), value: Some(value.as_bytes()), ..RecordOut::default() });
        let batch = builder.build();
        if is_delayed {
            self.rules.borrow_mut().shares.untimed.entry((log, batch.header.crc)).or_insert(self.sim.elapsed());
        }
        self.announce(log, &batch) && self.store(client, to, log, &batch, acks).await == Answer::Stored
    }

    /// Tells the rules about a new batch. They tell the batches of a log apart by their checksums: if another batch has the
    /// same one, returns `false`, and the new one must not be sent.
    fn announce(&self, log: LogId, batch: &Batch) -> bool {
        match self.rules.borrow_mut().cluster.sent.entry((log, batch.header.crc)) {
            Entry::Occupied(_) => false,
            Entry::Vacant(free) => {
                // Only the rules about compaction need the records.
                let records = if self.scenario.compacts { records_of(batch) } else { None };
                free.insert(records.unwrap_or_default());
                true
            }
        }
    }

    /// Sends a batch to a broker.
    async fn store(&self, client: &Client, to: NodeId, log: LogId, batch: &Batch, acks: i16) -> Answer {
        let header = batch.header;
        let records: Bytes = [&header.to_bytes()[..], &batch.records].concat().into();
        let partition =
            PartitionProduceData { index: log.partition, records: Some(std::iter::once(records).collect()) };
        let topic =
            TopicProduceData { topic_id: Uuid(log.topic.0), partition_data: vec![partition], ..Default::default() };
        let request =
            ProduceRequest { acks, timeout_ms: REQUEST_TIMEOUT_MS, topic_data: vec![topic], ..Default::default() };
        if acks != -1 {
            let response = client.call(to, PRODUCE, &request, PATIENCE).await;
            return self.answer(response.as_ref());
        }
        let (facts, rules) = (self.facts.clone(), self.rules.clone());
        let look = move |broker: &Broker| -> Box<dyn FnOnce(ProduceResponse)> {
            let (epoch, was_alone) = (epoch_on(broker, log), has_one_complete_replica(&broker.metadata.image(), log));
            Box::new(move |response| {
                let is_refused = outcome(&response).is_some_and(|(code, _)| code == ErrorCode::NOT_ENOUGH_REPLICAS.0);
                let is_alone =
                    || rules.borrow().cluster.image.as_ref().is_some_and(|it| has_one_complete_replica(it, log));
                if is_refused && !waits_for_earlier_batch(&response) && was_alone && is_alone() {
                    facts.push(Fact::WrongAnswer {
                        what: format!("{log} refuses acks=all while it gets more replicas"),
                    });
                }
                let Some((0, base_offset)) = outcome(&response) else { return };
                let (producer, sequence) = (header.producer_id.0, header.base_sequence);
                let base = chronik_core::ids::Offset(base_offset);
                facts.push(Fact::Acknowledged { log, epoch, producer, sequence, base, crc: header.crc });
            })
        };
        let response = client.call_and_look(to, PRODUCE, &request, PATIENCE, look).await;
        self.answer(response.as_ref())
    }

    fn answer(&self, response: Option<&ProduceResponse>) -> Answer {
        let Some((code, _)) = response.and_then(outcome) else { return Answer::Not };
        match ErrorCode(code) {
            ErrorCode::NONE => Answer::Stored,
            ErrorCode::DUPLICATE_SEQUENCE_NUMBER => {
                self.rules.borrow_mut().count("long stored duplicate recognised");
                Answer::Somewhere
            }
            ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER => {
                self.rules.borrow_mut().count("sequence refused");
                Answer::OutOfOrder
            }
            ErrorCode::NOT_ENOUGH_REPLICAS => {
                self.rules.borrow_mut().count("refused: too few in sync");
                Answer::Not
            }
            _ => Answer::Not,
        }
    }
}

/// The error code and the base offset of the only partition.
pub(crate) fn outcome(response: &ProduceResponse) -> Option<(i16, i64)> {
    let partition = response.responses.first()?.partition_responses.first()?;
    Some((partition.error_code, partition.base_offset))
}

/// Such a batch gets the same error code as one that lacks replicas.
fn waits_for_earlier_batch(response: &ProduceResponse) -> bool {
    let mut partitions = response.responses.iter().flat_map(|topic| &topic.partition_responses);
    partitions.any(|it| it.error_message.as_deref().is_some_and(|message| message.starts_with("an earlier batch")))
}
