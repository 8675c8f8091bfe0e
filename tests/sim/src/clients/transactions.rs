//! Transactional producers, and consumers that read only committed records.
//!
//! Each transactional id has one producer at a time. Sometimes a new one takes over, and the former one goes on until it is
//! refused. A transaction writes to several partitions of one topic and commits an offset. It uses the protocol of KIP-890 or
//! the earlier one.
//!
//! **Checked:** the rules of the [ledger](super::ledger). The committed offset is that of the last committed transaction. In the end
//! no partition has an open transaction.

use super::connection::Client;
use super::ledger::Record;
use super::{KnownLeader, PATIENCE, REQUEST_TIMEOUT_MS};
use crate::facts::Fact;
use crate::rt::SIMULATION;
use crate::simulation::Simulation;
use bytes::Bytes;
use chronik_core::batch::{self, Batch, Builder, EndMarker, RecordOut, Records};
use chronik_core::ids::{LogId, NodeId, Offset, ProducerId, TopicId};
use chronik_core::payload::Payload;
use chronik_core::time::Timestamp;
use chronik_proto_kafka::api::add_offsets_to_txn::AddOffsetsToTxnRequest;
use chronik_proto_kafka::api::add_partitions_to_txn::{AddPartitionsToTxnRequest, AddPartitionsToTxnTopic};
use chronik_proto_kafka::api::end_txn::EndTxnRequest;
use chronik_proto_kafka::api::fetch::{FetchPartition, FetchRequest, FetchTopic, PartitionData};
use chronik_proto_kafka::api::init_producer_id::InitProducerIdRequest;
use chronik_proto_kafka::api::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use chronik_proto_kafka::api::txn_offset_commit::{
    TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use chronik_proto_kafka::{ErrorCode, Request, Str, Uuid};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

/// The topic of all transactions. It is never deleted, and its records are kept.
pub const LEDGER: &str = "ledger";
pub const PARTITIONS: i32 = 3;

pub(super) const GROUP: i8 = 0;
pub(super) const TRANSACTION: i8 = 1;
const READ_COMMITTED: i8 = 1;
const INIT_PRODUCER_ID: i16 = 5;
const FETCH: i16 = 17;
/// Attempts of a request. They last longer than an election.
const ATTEMPTS: usize = 60;
const PAUSE: Duration = Duration::from_millis(100);

/// A producer's identity, and the next sequence number in each partition.
struct Producer {
    id: i64,
    epoch: i16,
    sequences: BTreeMap<i32, i32>,
}

/// The client of a producer.
struct Writer {
    simulation: Rc<Simulation>,
    client: Client,
    name: Str,
    /// The index of the transactional id.
    number: usize,
    log: LogId,
    /// Uses the protocol of KIP-890.
    is_v2: bool,
    coordinators: BTreeMap<i8, NodeId>,
}

pub(super) fn name(number: usize) -> Str {
    format!("writer-{number}").into()
}

impl Simulation {
    /// Starts the producers and the consumers.
    pub fn begin_transactions(self: &Rc<Self>, log: LogId) {
        let ids = usize::try_from(self.scenario.transactions).unwrap_or(0);
        for number in 0..ids {
            self.sim.spawn(SIMULATION, self.clone().transact(number, log));
        }
        self.begin_reading_ledger(log.topic);
        if let Some(seed) = self.scenario.librdkafka {
            self.begin_librdkafka(log.topic, ids, seed);
        }
    }

    pub(crate) fn begin_reading_ledger(self: &Rc<Self>, topic: TopicId) {
        for partition in 0..PARTITIONS {
            self.sim.spawn(SIMULATION, self.clone().read_committed(LogId { topic, partition }, Self::take_committed));
        }
    }

    /// Writes transactions with new producers until the run ends.
    pub(crate) async fn transact(self: Rc<Self>, number: usize, log: LogId) {
        loop {
            // The former producer may still be writing.
            let runs_on = self.sim.roll(|rng| rng.once_in(3));
            let writer = Writer {
                simulation: self.clone(),
                client: Client::new(self.clone()),
                name: name(number),
                number,
                log,
                is_v2: self.sim.roll(|rng| rng.once_in(2)),
                coordinators: BTreeMap::new(),
            };
            let span = self.sim.roll(|rng| rng.span(Duration::from_secs(1), Duration::from_secs(8)));
            self.ledger.borrow_mut().writing += 1;
            let (simulation, (done, is_done)) = (self.clone(), tokio::sync::oneshot::channel());
            self.sim.spawn(SIMULATION, async move {
                writer.write().await;
                simulation.ledger.borrow_mut().writing -= 1;
                let _ = done.send(());
            });
            if runs_on && !self.is_ending() {
                let _ = self.sim.within(SIMULATION, span, is_done).await;
            } else {
                let _ = is_done.await;
            }
            if self.is_ending() {
                return;
            }
        }
    }

    /// Reads a partition from its start until the run ends. `take` gets each response, and returns the next position.
    pub(super) async fn read_committed(
        self: Rc<Self>,
        log: LogId,
        take: fn(&Self, LogId, Offset, PartitionData) -> Offset,
    ) {
        let client = Client::new(self.clone());
        let (mut position, mut before, mut leader) = (Offset::ZERO, Offset::ZERO, None);
        self.begin_late().await;
        loop {
            // At the end, a long backlog must be read in time.
            let hurries = std::mem::replace(&mut before, position) < position && self.is_ending();
            let pause_most = if hurries { Duration::from_millis(5) } else { self.scenario.consume_every };
            self.sim.sleep(SIMULATION, self.sim.roll(|rng| rng.span(Duration::ZERO, pause_most))).await;
            if leader.is_none() {
                leader = self.leader_of(&client, log).await;
            }
            let Some(KnownLeader { node, .. }) = leader else { continue };
            // Followers serve consumers, too (KIP-392).
            let from = if self.sim.roll(|rng| rng.once_in(4)) { self.any_node() } else { None }.unwrap_or(node);
            let wanted = FetchPartition {
                partition: log.partition,
                fetch_offset: position.0,
                partition_max_bytes: 4 << 10,
                current_leader_epoch: -1,
                ..Default::default()
            };
            let topic = FetchTopic { topic_id: Uuid(log.topic.0), partitions: vec![wanted], ..Default::default() };
            let request = FetchRequest {
                max_wait_ms: 200,
                min_bytes: 1,
                max_bytes: 64 << 10,
                isolation_level: READ_COMMITTED,
                session_epoch: -1,
                topics: vec![topic],
                ..Default::default()
            };
            let response = client.call(from, FETCH, &request, PATIENCE).await;
            let data =
                response.and_then(|response| response.responses.into_iter().next()?.partitions.into_iter().next());
            match data {
                Some(data) if data.error_code == 0 => position = take(&self, log, position, data),
                _ if from == node => leader = None,
                _ => {}
            }
        }
    }

    /// Collects the committed records of a response, as a consumer selects them. Returns the next position.
    fn take_committed(&self, log: LogId, position: Offset, data: PartitionData) -> Offset {
        let (batches, next) = committed_batches(position, data);
        let mut ledger = self.ledger.borrow_mut();
        for batch in batches {
            let header = batch.header;
            let at_position = |delta: i32| header.base_offset + i64::from(delta) >= position;
            let records = Records::new(&batch.records).map_while(Result::ok);
            for record in records.filter(|record| at_position(record.offset_delta)) {
                if let Some(read) = record.value.and_then(parse) {
                    *ledger.read.entry(read).or_default() += 1;
                    ledger.offsets.insert((log.partition, header.base_offset.0 + i64::from(record.offset_delta)));
                }
            }
        }
        ledger.positions.insert(log.partition, next);
        next
    }

    /// What the transactions still wait for. Reports what is wrong when they are complete.
    pub fn transactions_lack(&self) -> Option<String> {
        let ledger = self.ledger.borrow();
        if ledger.writing > 0 {
            return Some(format!("{} producers of the ledger have not finished", ledger.writing));
        }
        let image = self.image()?;
        let topic = image.topic(LEDGER)?;
        for partition in 0..PARTITIONS {
            let log = LogId { topic: topic.id, partition };
            let end = self.rules.borrow().cluster.histories.get(&log).map_or(Offset::ZERO, |history| history.end);
            let position = ledger.positions.get(&partition).copied().unwrap_or(Offset::ZERO);
            if position < end {
                return Some(format!("consumers of committed records of {log} stand at {position} of {end}"));
            }
        }
        for number in ledger.ids() {
            let wanted = ledger.last_offset(number);
            let found = self.committed_offset(number);
            if found != wanted {
                return Some(format!("group {} has offset {found:?} and not {wanted:?}", name(number)));
            }
        }
        if let Some(what) = ledger.wrong() {
            self.facts.push(Fact::WrongAnswer { what });
        }
        None
    }

    /// The committed offset of a producer's group, from its coordinator.
    fn committed_offset(&self, number: usize) -> Option<i64> {
        let name = name(number);
        let shards = self.running().into_iter().filter_map(|node| node.broker()?.coordinators.groups.find(&name).ok());
        let mut loaded = shards.filter(|shard| shard.is_loaded());
        loaded.find_map(|shard| shard.read(|groups| Some(groups.committed_offsets(&name).get(LEDGER, 0)?.offset)))
    }
}

/// The batches of a response that a consumer of committed records uses, and its next position.
pub(crate) fn committed_batches(position: Offset, data: PartitionData) -> (Vec<Batch>, Offset) {
    let bytes: Payload = data.records.into_iter().filter_map(|records| records.in_memory()).collect();
    let mut aborted = data.aborted_transactions.unwrap_or_default().into_iter().peekable();
    let mut skipped = BTreeSet::new();
    let mut committed = Vec::new();
    let mut next = position;
    for batch in batch::batches(&bytes).map_while(Result::ok) {
        let header = batch.header;
        while let Some(begun) = aborted.next_if(|begun| begun.first_offset <= header.last_offset().0) {
            skipped.insert(begun.producer_id);
        }
        next = header.next_offset().max(next);
        if let Some(marker) = EndMarker::of(&batch) {
            if !marker.commits {
                skipped.remove(&header.producer_id.0);
            }
        } else if !skipped.contains(&header.producer_id.0) {
            committed.push(batch);
        }
    }
    (committed, next)
}

fn parse(value: &[u8]) -> Option<Record> {
    let (transaction, index) = std::str::from_utf8(value).ok()?.split_once(':')?;
    Some((transaction.parse().ok()?, index.parse().ok()?))
}

impl Writer {
    /// Writes transactions until the run ends or another producer has taken over.
    async fn write(mut self) {
        let mut producer = None;
        while !self.simulation.is_ending() {
            if producer.is_none() {
                producer = self.initialise().await;
            }
            let Some(known) = &mut producer else { return };
            if !self.write_one(known).await {
                // The result may be unknown. A new epoch ends the transaction.
                producer = None;
                if self.simulation.sim.roll(|rng| rng.once_in(2)) {
                    return;
                }
            }
            let pause = self.simulation.scenario.produce_every;
            let pause = self.simulation.sim.roll(|rng| rng.span(Duration::ZERO, pause));
            self.simulation.sim.sleep(SIMULATION, pause).await;
        }
    }

    fn count(&self, what: &'static str) {
        self.simulation.rules.borrow_mut().count(what);
    }

    /// Asks a coordinator until it carries the request out or refuses it for good.
    async fn ask<R: Request>(
        &mut self,
        kind: i8,
        version: i16,
        request: &R,
        code: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response, ErrorCode>
    where
        R::Response: 'static,
    {
        for _ in 0..ATTEMPTS {
            if let Some(node) = self.coordinator(kind).await {
                match self.client.call(node, version, request, PATIENCE).await {
                    Some(response) => match ErrorCode(code(&response)) {
                        ErrorCode::NONE => return Ok(response),
                        ErrorCode::CONCURRENT_TRANSACTIONS | ErrorCode::COORDINATOR_LOAD_IN_PROGRESS => {}
                        ErrorCode::NOT_COORDINATOR | ErrorCode::COORDINATOR_NOT_AVAILABLE => {
                            self.coordinators.remove(&kind);
                        }
                        refused => {
                            let name = &self.name;
                            self.simulation.sim.log(|| format!("{name}: {} is refused: {refused}", R::NAME));
                            return Err(refused);
                        }
                    },
                    None => drop(self.coordinators.remove(&kind)),
                }
            }
            self.simulation.sim.sleep(SIMULATION, PAUSE).await;
        }
        Err(ErrorCode::REQUEST_TIMED_OUT)
    }

    async fn coordinator(&mut self, kind: i8) -> Option<NodeId> {
        if let Some(node) = self.coordinators.get(&kind) {
            return Some(*node);
        }
        let node = self.simulation.coordinator_of(&self.client, kind, self.name.clone()).await?;
        self.coordinators.insert(kind, node);
        Some(node)
    }

    async fn initialise(&mut self) -> Option<Producer> {
        let timeout_ms = self.simulation.sim.roll(|rng| rng.between(1_000, 10_000));
        let request = InitProducerIdRequest {
            transactional_id: Some(self.name.clone()),
            transaction_timeout_ms: i32::try_from(timeout_ms).unwrap_or(i32::MAX),
            ..Default::default()
        };
        while !self.simulation.is_ending() {
            if let Ok(given) = self.ask(TRANSACTION, INIT_PRODUCER_ID, &request, |answer| answer.error_code).await {
                self.count("transactional producer initialised");
                return Some(Producer {
                    id: given.producer_id,
                    epoch: given.producer_epoch,
                    sequences: BTreeMap::new(),
                });
            }
        }
        None
    }

    /// Writes a transaction. Returns whether its end was confirmed.
    async fn write_one(&mut self, producer: &mut Producer) -> bool {
        let (partitions, with_offset, commits) = self.simulation.sim.roll(|rng| {
            let partitions: BTreeSet<i32> = (0..PARTITIONS).filter(|_| rng.once_in(2)).collect();
            (partitions, rng.once_in(3), !rng.once_in(4))
        });
        if partitions.is_empty() {
            return true;
        }
        let number = {
            let mut ledger = self.simulation.ledger.borrow_mut();
            let number = ledger.begin(Some(self.number));
            ledger.entry(number).commits_offset = with_offset;
            ledger.entry(number).is_unfinished = true;
            number
        };
        if !self.is_v2 && !self.add_partitions(producer, &partitions).await {
            return false;
        }
        for partition in partitions {
            for _ in 0..self.simulation.sim.roll(|rng| rng.between(1, 2)) {
                let batch = self.batch(producer, partition, number);
                if !self.store(partition, &batch).await {
                    self.count("transactional batch refused");
                    return false;
                }
            }
        }
        if with_offset && !self.commit_offset(producer, number).await {
            return false;
        }
        let commits = commits && !self.simulation.ledger.borrow().aborts_all;
        let request = EndTxnRequest {
            transactional_id: self.name.clone(),
            producer_id: producer.id,
            producer_epoch: producer.epoch,
            committed: commits,
        };
        self.simulation.ledger.borrow_mut().entry(number).is_unfinished = !commits;
        let version = if self.is_v2 { 5 } else { 4 };
        let Ok(ended) = self.ask(TRANSACTION, version, &request, |answer| answer.error_code).await else {
            return false;
        };
        self.simulation.sim.log(|| format!("{}: transaction {number} has ended, committed: {commits}", self.name));
        if self.is_v2 {
            *producer = Producer { id: ended.producer_id, epoch: ended.producer_epoch, sequences: BTreeMap::new() };
        }
        self.count(if commits { "transaction committed" } else { "transaction aborted" });
        self.simulation.ledger.borrow_mut().entry(number).outcome = Some(commits);
        true
    }

    async fn add_partitions(&mut self, producer: &Producer, partitions: &BTreeSet<i32>) -> bool {
        let topic = AddPartitionsToTxnTopic { name: LEDGER.into(), partitions: partitions.iter().copied().collect() };
        let request = AddPartitionsToTxnRequest {
            transactional_id: self.name.clone(),
            producer_id: producer.id,
            producer_epoch: producer.epoch,
            topics: vec![topic],
            ..Default::default()
        };
        let code = |answer: &chronik_proto_kafka::api::add_partitions_to_txn::AddPartitionsToTxnResponse| {
            let partitions = answer.results_by_topic.iter().flat_map(|topic| &topic.results_by_partition);
            partitions.map(|partition| partition.partition_error_code).find(|code| *code != 0).unwrap_or(0)
        };
        self.ask(TRANSACTION, 3, &request, code).await.is_ok()
    }

    async fn commit_offset(&mut self, producer: &Producer, number: u64) -> bool {
        let (transactional_id, group_id) = (self.name.clone(), self.name.clone());
        let (producer_id, producer_epoch) = (producer.id, producer.epoch);
        if !self.is_v2 {
            let (transactional_id, group_id) = (transactional_id.clone(), group_id.clone());
            let request = AddOffsetsToTxnRequest { transactional_id, producer_id, producer_epoch, group_id };
            if self.ask(TRANSACTION, 3, &request, |answer| answer.error_code).await.is_err() {
                return false;
            }
        }
        let committed_offset = i64::try_from(number).unwrap_or(i64::MAX);
        let partition = TxnOffsetCommitRequestPartition { committed_offset, ..Default::default() };
        let topic =
            TxnOffsetCommitRequestTopic { name: LEDGER.into(), partitions: vec![partition], ..Default::default() };
        let topics = vec![topic];
        let request = TxnOffsetCommitRequest {
            transactional_id,
            group_id,
            producer_id,
            producer_epoch,
            generation_id_or_member_epoch: -1,
            topics,
            ..Default::default()
        };
        let code = |answer: &chronik_proto_kafka::api::txn_offset_commit::TxnOffsetCommitResponse| {
            let partitions = answer.topics.first().and_then(|topic| topic.partitions.first());
            partitions.map_or(ErrorCode::UNKNOWN_SERVER_ERROR.0, |partition| partition.error_code)
        };
        self.ask(GROUP, if self.is_v2 { 5 } else { 3 }, &request, code).await.is_ok()
    }

    fn batch(&self, producer: &mut Producer, partition: i32, number: u64) -> Batch {
        let sequence = producer.sequences.entry(partition).or_default();
        let mut builder =
            Builder::new(Timestamp(1)).idempotent(ProducerId(producer.id), producer.epoch, *sequence).transactional();
        let count = self.simulation.sim.roll(|rng| rng.between(1, 3));
        for index in self.simulation.ledger.borrow_mut().add_records(number, count) {
            let value = format!("{number}:{index}");
            builder.push(&RecordOut { value: Some(value.as_bytes()), ..RecordOut::default() });
        }
        *sequence += i32::try_from(count).unwrap_or(0);
        builder.build()
    }

    /// Sends a batch until it is stored. Returns false if it is refused for good.
    async fn store(&self, partition: i32, batch: &Batch) -> bool {
        let log = LogId { partition, ..self.log };
        let records: Bytes = [&batch.header.to_bytes()[..], &batch.records].concat().into();
        let data = PartitionProduceData { index: partition, records: Some(std::iter::once(records).collect()) };
        let (name, topic_id) =
            if self.is_v2 { (Str::default(), Uuid(log.topic.0)) } else { (LEDGER.into(), Uuid::ZERO) };
        let request = ProduceRequest {
            transactional_id: Some(self.name.clone()),
            acks: -1,
            timeout_ms: REQUEST_TIMEOUT_MS,
            topic_data: vec![TopicProduceData { name, topic_id, partition_data: vec![data] }],
        };
        for _ in 0..ATTEMPTS {
            if let Some(leader) = self.simulation.leader_of(&self.client, log).await {
                let version = if self.is_v2 { 13 } else { 11 };
                let response = self.client.call(leader.node, version, &request, PATIENCE).await;
                let code = response.as_ref().and_then(super::outcome).map(|(code, _)| ErrorCode(code));
                match code {
                    Some(ErrorCode::NONE | ErrorCode::DUPLICATE_SEQUENCE_NUMBER) => return true,
                    Some(code) if !code.is_retriable() => {
                        let (name, header) = (&self.name, &batch.header);
                        let (epoch, sequence) = (header.producer_epoch, header.base_sequence);
                        self.simulation
                            .sim
                            .log(|| format!("{name}: batch {epoch}/{sequence} for {log} is refused: {code}"));
                        return false;
                    }
                    _ => {}
                }
            }
            self.simulation.sim.sleep(SIMULATION, PAUSE).await;
        }
        false
    }
}
