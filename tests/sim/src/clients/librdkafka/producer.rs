//! The producer: it sends the waiting batches, and reacts to their answers.
//!
//! It has one task. While that waits for metadata or a coordinator, the answers to batches wait, as in a client that is slow.

use super::coordinators::{HasCode, Kind, is_for_transaction_coordinator};
use super::limits::Limits;
use super::partition::{InFlight, Partition, Reaction};
use crate::clients::connection::Client;
use crate::clients::transactions::{LEDGER, PARTITIONS, name};
use crate::clients::{IN_FLIGHT_MAX, REQUEST_TIMEOUT_MS, outcome};
use crate::facts::Fact;
use crate::rng::Rng;
use crate::rt::SIMULATION;
use crate::simulation::Simulation;
use bytes::Bytes;
use chronik_core::batch::{Builder, RecordOut};
use chronik_core::ids::{LogId, NodeId, TopicId};
use chronik_core::time::Timestamp;
use chronik_core::txn::Identity;
use chronik_proto_kafka::api::produce::{PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData};
use chronik_proto_kafka::{ErrorCode, Request};
use futures::FutureExt;
use futures::future::LocalBoxFuture;
use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

const PRODUCE: i16 = 10;
/// How often a producer looks for batches whose back-off or time limit has ended.
const LOOK_EVERY: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, Debug)]
pub(super) struct Settings {
    /// After this time without a response, the producer gives the connection up.
    pub socket_timeout: Duration,
    pub retry_backoff: Duration,
    /// After this time, it gives a waiting batch up. The default is longer than a run.
    pub message_timeout: Option<Duration>,
    /// Batches per thousand that stall, or whose responses are lost.
    pub disturbed: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Failure {
    /// The application must abort the transaction.
    Abortable,
    /// The application needs a new producer.
    Fatal { request: &'static str, code: ErrorCode },
}

/// The current transaction.
pub(super) struct Transaction {
    /// Its entry in the ledger.
    pub entry: u64,
    /// A coordinator may know it.
    pub is_announced: bool,
    /// It has failed, or the application aborts it. No batch is sent.
    pub must_abort: bool,
}

pub(super) struct Producer {
    pub simulation: Rc<Simulation>,
    pub topic: TopicId,
    /// The index of its transactional id.
    pub id: Option<usize>,
    pub settings: Settings,
    rng: Rng,
    pub limits: Limits,
    /// For batches and offsets. The transaction's coordinator has a connection of its own.
    pub brokers: Client,
    pub to_coordinator: Client,
    pub bootstrap: Client,
    /// By the type of their key.
    pub coordinators: BTreeMap<i8, NodeId>,
    pub identity: Identity,
    pub partitions: BTreeMap<i32, Partition>,
    /// No batch is sent until the producer has a new epoch.
    pub needs_epoch: bool,
    /// A batch has reached `message_timeout` in this epoch.
    has_timed_out: bool,
    pub transaction: Option<Transaction>,
}

impl Producer {
    pub fn new(simulation: Rc<Simulation>, topic: TopicId, id: Option<usize>, settings: Settings, rng: Rng) -> Self {
        Self {
            topic,
            id,
            settings,
            rng,
            limits: Limits::new(simulation.clone()),
            brokers: Client::new(simulation.clone()),
            to_coordinator: Client::new(simulation.clone()),
            bootstrap: Client::new(simulation.clone()),
            coordinators: BTreeMap::new(),
            identity: Identity::NONE,
            partitions: (0..PARTITIONS).map(|index| (index, Partition::default())).collect(),
            needs_epoch: false,
            has_timed_out: false,
            transaction: None,
            simulation,
        }
    }

    /// A new producer with the same settings. The requests of this one may still arrive.
    pub fn successor(mut self) -> Self {
        let rng = self.rng.fork();
        Self { limits: self.limits, ..Self::new(self.simulation, self.topic, self.id, self.settings, rng) }
    }

    pub fn is_transactional(&self) -> bool {
        self.id.is_some()
    }

    pub fn describe(&self) -> String {
        let kind = if self.is_transactional() { "transactional" } else { "idempotent" };
        format!("librdkafka's {kind} producer {}/{}", self.identity.producer.0, self.identity.epoch)
    }

    pub fn log(&self, line: impl FnOnce() -> String) {
        self.simulation.sim.log(|| format!("{}: {}", self.describe(), line()));
    }

    pub fn count(&self, what: &'static str) {
        self.simulation.rules.borrow_mut().count(what);
    }

    pub fn partition(&mut self, index: i32) -> &mut Partition {
        self.partitions.entry(index).or_default()
    }

    /// The number of batches that wait or are in flight.
    pub fn batches(&self) -> usize {
        self.partitions.values().map(|it| it.queue.len() + it.in_flight.len()).sum()
    }

    pub fn has_batches_in_flight(&self) -> bool {
        self.partitions.values().any(|it| !it.in_flight.is_empty())
    }

    /// Adds a batch with this number of records to the queue.
    pub fn produce(&mut self, index: i32, records: u64) {
        let (entry, record_indexes) = {
            let mut ledger = self.simulation.ledger.borrow_mut();
            let entry = self.transaction.as_ref().map_or_else(|| ledger.begin(None), |it| it.entry);
            (entry, ledger.add_records(entry, records))
        };
        let now = self.simulation.sim.elapsed();
        self.partition(index).push(entry, record_indexes, now);
    }

    /// Works for this time.
    pub async fn poll(&mut self, span: Duration) -> Result<(), Failure> {
        let until = self.simulation.sim.elapsed() + span;
        loop {
            self.step(until.saturating_sub(self.simulation.sim.elapsed())).await?;
            self.check_transaction()?;
            if self.simulation.sim.elapsed() >= until {
                return Ok(());
            }
        }
    }

    /// Works until no batch is left.
    pub async fn flush(&mut self) -> Result<(), Failure> {
        while self.batches() > 0 {
            self.step(Duration::MAX).await?;
            self.check_transaction()?;
        }
        Ok(())
    }

    fn check_transaction(&self) -> Result<(), Failure> {
        if self.must_abort() { Err(Failure::Abortable) } else { Ok(()) }
    }

    fn must_abort(&self) -> bool {
        self.transaction.as_ref().is_some_and(|it| it.must_abort)
    }

    /// Sends what it can, and waits for one answer. It returns only fatal errors.
    pub async fn step(&mut self, wait_max: Duration) -> Result<(), Failure> {
        if !self.must_abort() {
            self.find_leaders().await;
            self.add_partitions().await?;
        }
        // All batches on a failed connection must be back in their queues before a later one is sent.
        while self.take_answer(Duration::ZERO).await? {}
        self.expire();
        if self.needs_epoch && !self.is_transactional() && !self.has_batches_in_flight() {
            self.take_next_epoch();
        }
        if !self.needs_epoch && !self.must_abort() {
            self.send_batches();
        }
        self.take_answer(wait_max.min(LOOK_EVERY)).await?;
        Ok(())
    }

    /// The next batch of each partition waits for new metadata.
    pub fn refresh_metadata(&mut self) {
        self.partitions.values_mut().for_each(|partition| partition.needs_metadata = true);
    }

    /// Any broker may answer, also with an outdated leader. The client accepts that after it has bootstrapped again.
    async fn find_leaders(&mut self) {
        for index in 0..PARTITIONS {
            let now = self.simulation.sim.elapsed();
            let partition = self.partition(index);
            let is_due = !partition.queue.is_empty() && partition.retry_at <= now;
            if !is_due || (partition.leader.is_some() && !partition.needs_metadata) {
                continue;
            }
            match self.simulation.leader_of(&self.bootstrap, LogId { topic: self.topic, partition: index }).await {
                Some(leader) => self.set_leader(index, leader.node),
                None => self.back_off(index),
            }
        }
    }

    pub fn set_leader(&mut self, index: i32, leader: NodeId) {
        let partition = self.partition(index);
        partition.drains |= partition.leader.replace(leader) != Some(leader);
        partition.needs_metadata = false;
    }

    fn back_off(&mut self, index: i32) {
        self.partition(index).retry_at = self.simulation.sim.elapsed() + self.settings.retry_backoff;
    }

    /// Gives up the waiting batches that are too old.
    fn expire(&mut self) {
        let Some(timeout) = self.settings.message_timeout else { return };
        let (now, before) = (self.simulation.sim.elapsed(), self.batches());
        for partition in self.partitions.values_mut() {
            partition.queue.retain(|batch| now < batch.produced + timeout);
        }
        if self.batches() < before {
            self.log(|| "batches have timed out".into());
            self.count("librdkafka: batch timed out");
            self.has_timed_out = true;
            self.require_epoch();
        }
    }

    /// A transactional producer aborts first.
    pub fn require_epoch(&mut self) {
        self.needs_epoch = true;
        self.fail_transaction();
    }

    pub fn fail_transaction(&mut self) {
        if let Some(transaction) = self.transaction.as_mut().filter(|it| !it.must_abort) {
            transaction.must_abort = true;
            self.purge();
        }
    }

    pub fn purge(&mut self) {
        for index in 0..PARTITIONS {
            if self.partition(index).purge() {
                self.log(|| format!("removes batches that it has sent to partition {index}"));
                self.count("librdkafka: numbers of sent batches freed");
            }
        }
    }

    /// An idempotent producer asks no broker for that.
    fn take_next_epoch(&mut self) {
        if std::mem::take(&mut self.has_timed_out) {
            let waiting = self.partitions.values().flat_map(|partition| &partition.queue);
            self.limits.allow_duplicates(waiting);
        }
        self.identity.epoch += 1;
        self.needs_epoch = false;
        self.log(|| "has taken a new epoch".into());
        self.count("librdkafka: new idempotent epoch");
    }

    fn send_batches(&mut self) {
        let (now, identity, is_transactional) = (self.simulation.sim.elapsed(), self.identity, self.is_transactional());
        for index in 0..PARTITIONS {
            let partition = self.partition(index);
            partition.drains &= !partition.in_flight.is_empty();
            let waits = partition.drains || partition.needs_metadata || now < partition.retry_at;
            let Some(leader) = partition.leader.filter(|_| !waits && (partition.is_added || !is_transactional)) else {
                continue;
            };
            while self.partition(index).in_flight.len() < IN_FLIGHT_MAX
                && let Some((mut batch, sequence)) = self.partition(index).next(identity)
            {
                let (entry, record_indexes) = (batch.entry, batch.record_indexes.clone());
                self.log(|| {
                    format!("sends {entry}:{record_indexes:?} as {sequence} of partition {index} to n{leader}")
                });
                let request = self.request(index, entry, record_indexes, sequence);
                let sent = self.send(Kind::Produce, leader, PRODUCE, &request);
                let has_failed = sent.is_none();
                batch.was_sent |= !has_failed;
                let response = sent.unwrap_or_else(|| std::future::ready(None).boxed_local());
                self.partition(index).in_flight.push_back(InFlight { batch, sequence, response });
                if has_failed {
                    // A further batch would open a new connection, and overtake this one.
                    return;
                }
            }
        }
    }

    /// Each request has one batch.
    fn request(&self, index: i32, entry: u64, record_indexes: Range<u64>, sequence: i64) -> ProduceRequest {
        let Identity { producer, epoch } = self.identity;
        let mut builder = Builder::new(Timestamp(1)).idempotent(producer, epoch, sequence as i32);
        if self.is_transactional() {
            builder = builder.transactional();
        }
        for record_index in record_indexes {
            builder
                .push(&RecordOut { value: Some(format!("{entry}:{record_index}").as_bytes()), ..RecordOut::default() });
        }
        let batch = builder.build();
        let records: Bytes = [&batch.header.to_bytes()[..], &batch.records].concat().into();
        let data = PartitionProduceData { index, records: Some(std::iter::once(records).collect()) };
        let topic = TopicProduceData { name: LEDGER.into(), partition_data: vec![data], ..Default::default() };
        let transactional_id = self.id.map(name);
        ProduceRequest { transactional_id, acks: -1, timeout_ms: REQUEST_TIMEOUT_MS, topic_data: vec![topic] }
    }

    /// Sends a request at once. Its connection may stall or lose the responses from here on. `None` if it is not sent.
    pub fn send<R: Request + 'static>(
        &mut self,
        kind: Kind,
        to: NodeId,
        version: i16,
        request: &R,
    ) -> Option<LocalBoxFuture<'static, Option<R::Response>>>
    where
        R::Response: HasCode + 'static,
    {
        let client = if is_for_transaction_coordinator(kind) { &self.to_coordinator } else { &self.brokers };
        let timeout = self.settings.socket_timeout;
        // Most requests are batches.
        let weight = if matches!(kind, Kind::End | Kind::CommitOffsets) { 4 } else { 1 };
        if !self.simulation.is_ending() && self.rng.per_mille(weight * self.settings.disturbed) {
            if self.rng.once_in(3) {
                client.lose_responses(to);
                self.log(|| format!("gets no more responses from n{to}, from {} on", R::NAME));
            } else if let Some(stall) = client.stall(to) {
                let span = timeout / 2 + self.rng.span(Duration::ZERO, timeout + Duration::from_secs(3));
                self.log(|| format!("its connection to n{to} stalls for {span:?}, from {} on", R::NAME));
                let with_fin = self.rng.once_in(2);
                self.simulation.sim.after(SIMULATION, span, move || stall.end(with_fin));
            }
        }
        let look = self.limits.watch(kind, self.identity, self.simulation.node(to)?.context.process);
        client.begin(to, version, request, timeout, look).map(FutureExt::boxed_local)
    }

    /// Handles the next answer to a batch. Returns false if none arrives in time.
    async fn take_answer(&mut self, wait: Duration) -> Result<bool, Failure> {
        let next = std::future::poll_fn(|context| {
            for (index, partition) in &mut self.partitions {
                if let Some(first) = partition.in_flight.front_mut()
                    && let Poll::Ready(response) = first.response.poll_unpin(context)
                {
                    return Poll::Ready((*index, response));
                }
            }
            Poll::Pending
        });
        let Some((index, response)) = self.simulation.sim.within(SIMULATION, wait, next).await else {
            return Ok(false);
        };
        self.react(index, response.as_ref())?;
        Ok(true)
    }

    fn react(&mut self, index: i32, response: Option<&ProduceResponse>) -> Result<(), Failure> {
        let Some(InFlight { batch, sequence, .. }) = self.partition(index).in_flight.pop_front() else { return Ok(()) };
        let code = response.and_then(outcome).map(|(code, _)| ErrorCode(code));
        let answer = || code.map_or("no answer".into(), |code| code.to_string());
        self.log(|| format!("gets {} for {sequence} of partition {index}", answer()));
        let is_transactional = self.is_transactional();
        match self.partition(index).answer(batch, sequence, code, is_transactional) {
            Reaction::Delivered(_) if is_transactional => {}
            Reaction::Delivered(batches) => {
                self.count("librdkafka: idempotent batch stored");
                let mut ledger = self.simulation.ledger.borrow_mut();
                batches.iter().for_each(|batch| ledger.entry(batch.entry).outcome = Some(true));
            }
            Reaction::Retry => self.back_off(index),
            Reaction::NewEpoch => self.require_epoch(),
            Reaction::GivenUp => {
                self.count("librdkafka: batch refused for good");
                let (log, producer) = (LogId { topic: self.topic, partition: index }, self.identity);
                self.simulation.facts.push(Fact::GaveUpBatch { log, producer });
                self.needs_epoch |= !is_transactional;
                self.fail_transaction();
            }
            Reaction::Fatal(code) => return Err(Failure::Fatal { request: ProduceRequest::NAME, code }),
        }
        Ok(())
    }
}
