//! The producer's requests to coordinators, in the versions that librdkafka uses.

use super::limits::TRANSACTION_TIMEOUT;
use super::producer::{Failure, Producer, Transaction};
use crate::clients::outcome;
use crate::clients::transactions::{GROUP, LEDGER, TRANSACTION, name};
use crate::rt::SIMULATION;
use chronik_core::ids::{NodeId, ProducerId};
use chronik_core::txn::Identity;
use chronik_proto_kafka::api::add_offsets_to_txn::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse};
use chronik_proto_kafka::api::add_partitions_to_txn::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, AddPartitionsToTxnTopic,
};
use chronik_proto_kafka::api::end_txn::{EndTxnRequest, EndTxnResponse};
use chronik_proto_kafka::api::init_producer_id::{InitProducerIdRequest, InitProducerIdResponse};
use chronik_proto_kafka::api::produce::ProduceResponse;
use chronik_proto_kafka::api::txn_offset_commit::{
    TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic, TxnOffsetCommitResponse,
};
use chronik_proto_kafka::{ErrorCode, Request, Str};
use std::time::Duration;

const INIT_PRODUCER_ID: i16 = 4;
const ADD_PARTITIONS: i16 = 0;
const ADD_OFFSETS: i16 = 0;
const COMMIT_OFFSETS: i16 = 3;
const END: i16 = 1;
/// The pause after CONCURRENT_TRANSACTIONS.
const SHORT_BACKOFF: Duration = Duration::from_millis(20);

/// The kinds of the producer's requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Initialise,
    AddPartitions,
    AddOffsets,
    End,
    CommitOffsets,
    Produce,
}

pub(super) fn is_for_transaction_coordinator(kind: Kind) -> bool {
    !matches!(kind, Kind::CommitOffsets | Kind::Produce)
}

/// A response, with the error that decides what the producer does.
pub(super) trait HasCode {
    fn code(&self) -> ErrorCode;
}

impl HasCode for InitProducerIdResponse {
    fn code(&self) -> ErrorCode {
        ErrorCode(self.error_code)
    }
}

impl HasCode for AddOffsetsToTxnResponse {
    fn code(&self) -> ErrorCode {
        ErrorCode(self.error_code)
    }
}

impl HasCode for EndTxnResponse {
    fn code(&self) -> ErrorCode {
        ErrorCode(self.error_code)
    }
}

impl HasCode for AddPartitionsToTxnResponse {
    fn code(&self) -> ErrorCode {
        let partitions = self.results_by_topic.iter().flat_map(|topic| &topic.results_by_partition);
        let mut codes = partitions.map(|partition| ErrorCode(partition.partition_error_code));
        codes.find(|code| *code != ErrorCode::NONE).unwrap_or(ErrorCode::NONE)
    }
}

impl HasCode for TxnOffsetCommitResponse {
    fn code(&self) -> ErrorCode {
        let partition = self.topics.first().and_then(|topic| topic.partitions.first());
        partition.map_or(ErrorCode::UNKNOWN_SERVER_ERROR, |partition| ErrorCode(partition.error_code))
    }
}

impl HasCode for ProduceResponse {
    fn code(&self) -> ErrorCode {
        outcome(self).map_or(ErrorCode::UNKNOWN_SERVER_ERROR, |(code, _)| ErrorCode(code))
    }
}

/// What the producer does after an error of a coordinator.
enum Action {
    Retry,
    FindCoordinator,
    Abort,
    AbortAndTakeEpoch,
    End,
}

fn action(kind: Kind, code: ErrorCode) -> Action {
    let is_for_offsets = matches!(kind, Kind::AddOffsets | Kind::CommitOffsets);
    match code {
        ErrorCode::NOT_COORDINATOR | ErrorCode::COORDINATOR_NOT_AVAILABLE => Action::FindCoordinator,
        ErrorCode::CONCURRENT_TRANSACTIONS | ErrorCode::COORDINATOR_LOAD_IN_PROGRESS => Action::Retry,
        ErrorCode::INVALID_PRODUCER_EPOCH => Action::End,
        ErrorCode::PRODUCER_FENCED if !is_for_offsets => Action::End,
        ErrorCode::INVALID_TRANSACTION_TIMEOUT if kind == Kind::Initialise => Action::End,
        _ if kind == Kind::Initialise => Action::Retry,
        ErrorCode::INVALID_TXN_STATE => Action::End,
        ErrorCode::REQUEST_TIMED_OUT if is_for_offsets => Action::FindCoordinator,
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION if kind != Kind::End => Action::Retry,
        ErrorCode::INVALID_PRODUCER_ID_MAPPING if kind == Kind::CommitOffsets => Action::End,
        ErrorCode::INVALID_PRODUCER_ID_MAPPING | ErrorCode::UNKNOWN_PRODUCER_ID if !is_for_offsets => {
            Action::AbortAndTakeEpoch
        }
        _ => Action::Abort,
    }
}

impl Producer {
    fn name(&self) -> Str {
        self.id.map(name).unwrap_or_default()
    }

    /// Gets the first identity. A transactional producer also gets each later epoch in this way.
    pub async fn initialise(&mut self) -> Result<(), Failure> {
        let request = InitProducerIdRequest {
            transactional_id: self.id.map(name),
            transaction_timeout_ms: TRANSACTION_TIMEOUT.as_millis() as i32,
            producer_id: self.identity.producer.0,
            producer_epoch: self.identity.epoch,
            ..Default::default()
        };
        let given = self.ask(Kind::Initialise, INIT_PRODUCER_ID, &request).await?;
        self.identity = Identity { producer: ProducerId(given.producer_id), epoch: given.producer_epoch };
        self.needs_epoch = false;
        self.limits.initialised(self.identity);
        self.log(|| "is initialised".into());
        Ok(())
    }

    pub fn begin(&mut self) {
        let mut ledger = self.simulation.ledger.borrow_mut();
        let entry = ledger.begin(self.id);
        // Nothing may commit it before the producer does.
        ledger.entry(entry).outcome = Some(false);
        self.transaction = Some(Transaction { entry, is_announced: false, must_abort: false });
        self.partitions.values_mut().for_each(|partition| partition.is_added = false);
    }

    /// Records that a request for the current transaction is sent, and returns its entry.
    fn announce(&mut self) -> Option<u64> {
        let transaction = self.transaction.as_mut()?;
        transaction.is_announced = true;
        Some(transaction.entry)
    }

    /// Adds the partitions that have their first batches. It returns only fatal errors.
    pub async fn add_partitions(&mut self) -> Result<(), Failure> {
        let missing = self.partitions.iter().filter(|(_, it)| !it.is_added && !it.queue.is_empty());
        let missing: Vec<i32> = missing.map(|(index, _)| *index).collect();
        if missing.is_empty() || self.announce().is_none() {
            return Ok(());
        }
        let request = AddPartitionsToTxnRequest {
            transactional_id: self.name(),
            producer_id: self.identity.producer.0,
            producer_epoch: self.identity.epoch,
            topics: vec![AddPartitionsToTxnTopic { name: LEDGER.into(), partitions: missing.clone() }],
            ..Default::default()
        };
        match self.ask(Kind::AddPartitions, ADD_PARTITIONS, &request).await {
            Ok(_) => missing.into_iter().for_each(|index| self.partition(index).is_added = true),
            Err(Failure::Abortable) => {}
            Err(fatal) => return Err(fatal),
        }
        Ok(())
    }

    /// Adds an offset to the transaction: the number of its entry.
    pub async fn send_offset(&mut self) -> Result<(), Failure> {
        let Some(entry) = self.announce() else { return Ok(()) };
        self.simulation.ledger.borrow_mut().entry(entry).commits_offset = true;
        let (producer_id, producer_epoch) = (self.identity.producer.0, self.identity.epoch);
        let request = AddOffsetsToTxnRequest {
            transactional_id: self.name(),
            producer_id,
            producer_epoch,
            group_id: self.name(),
        };
        self.ask(Kind::AddOffsets, ADD_OFFSETS, &request).await?;
        let partition = TxnOffsetCommitRequestPartition { committed_offset: entry.cast_signed(), ..Default::default() };
        let topic =
            TxnOffsetCommitRequestTopic { name: LEDGER.into(), partitions: vec![partition], ..Default::default() };
        let request = TxnOffsetCommitRequest {
            transactional_id: self.name(),
            group_id: self.name(),
            producer_id,
            producer_epoch,
            generation_id_or_member_epoch: -1,
            topics: vec![topic],
            ..Default::default()
        };
        self.ask(Kind::CommitOffsets, COMMIT_OFFSETS, &request).await?;
        Ok(())
    }

    pub async fn commit(&mut self) -> Result<(), Failure> {
        self.flush().await?;
        let Some(entry) = self.transaction.as_ref().map(|it| it.entry) else { return Ok(()) };
        self.simulation.ledger.borrow_mut().entry(entry).outcome = None;
        self.end(true).await?;
        self.simulation.ledger.borrow_mut().entry(entry).outcome = Some(true);
        self.count("librdkafka: transaction committed");
        Ok(())
    }

    /// Removes the waiting batches, and waits for those in flight. If one of these fails, it waits again but is not sent. It stays
    /// until its time limit, unless the application's call times out first and `is_repeated`.
    pub async fn abort(&mut self, is_repeated: bool) -> Result<(), Failure> {
        if self.has_batches_in_flight() {
            self.count("librdkafka: abort with batches in flight");
        }
        self.fail_transaction();
        self.purge();
        while self.batches() > 0 {
            self.step(Duration::MAX).await?;
            if !self.has_batches_in_flight() && (is_repeated || self.settings.message_timeout.is_none()) {
                self.purge();
            }
        }
        while let Err(failure) = self.end(false).await {
            match failure {
                Failure::Abortable if self.needs_epoch => break,
                Failure::Abortable => self.simulation.sim.sleep(SIMULATION, self.settings.retry_backoff).await,
                fatal => return Err(fatal),
            }
        }
        self.count("librdkafka: transaction aborted");
        if self.needs_epoch {
            self.initialise().await?;
            self.count("librdkafka: new transactional epoch");
        }
        Ok(())
    }

    async fn end(&mut self, commits: bool) -> Result<(), Failure> {
        if self.transaction.as_ref().is_some_and(|it| it.is_announced) {
            let request = EndTxnRequest {
                transactional_id: self.name(),
                producer_id: self.identity.producer.0,
                producer_epoch: self.identity.epoch,
                committed: commits,
            };
            self.limits.begin_end();
            self.ask(Kind::End, END, &request).await?;
            self.limits.ended();
        }
        if let Some(Transaction { entry, .. }) = self.transaction.take() {
            self.log(|| format!("transaction {entry} has ended, committed: {commits}"));
        }
        Ok(())
    }

    /// Repeats a request until it succeeds or is refused for good. After a time-out, it uses a new connection.
    async fn ask<R: Request + 'static>(&mut self, kind: Kind, version: i16, request: &R) -> Result<R::Response, Failure>
    where
        R::Response: HasCode + 'static,
    {
        let key_type = if is_for_transaction_coordinator(kind) { TRANSACTION } else { GROUP };
        loop {
            let sent = self.coordinator(key_type).await.and_then(|node| self.send(kind, node, version, request));
            let response = match sent {
                Some(response) => response.await,
                None => None,
            };
            // The producer treats a failed connection like a coordinator that has moved.
            let code = response.as_ref().map_or(ErrorCode::NOT_COORDINATOR, HasCode::code);
            match response {
                Some(response) if code == ErrorCode::NONE => return Ok(response),
                Some(_) => self.log(|| format!("gets {code} for {}", R::NAME)),
                None => self.log(|| format!("gets no answer for {}", R::NAME)),
            }
            match action(kind, code) {
                Action::Retry => {}
                Action::End => return Err(Failure::Fatal { request: R::NAME, code }),
                Action::FindCoordinator => drop(self.coordinators.remove(&key_type)),
                Action::Abort => {
                    self.fail_transaction();
                    return Err(Failure::Abortable);
                }
                Action::AbortAndTakeEpoch => {
                    self.require_epoch();
                    return Err(Failure::Abortable);
                }
            }
            let is_concurrent = code == ErrorCode::CONCURRENT_TRANSACTIONS;
            let pause = if is_concurrent { SHORT_BACKOFF } else { self.settings.retry_backoff };
            self.simulation.sim.sleep(SIMULATION, pause).await;
        }
    }

    /// An idempotent producer gets its id from any broker.
    async fn coordinator(&mut self, key_type: i8) -> Option<NodeId> {
        if !self.is_transactional() {
            return self.simulation.any_node();
        }
        if let Some(node) = self.coordinators.get(&key_type) {
            return Some(*node);
        }
        let node = self.simulation.coordinator_of(&self.bootstrap, key_type, self.name()).await?;
        self.coordinators.insert(key_type, node);
        Some(node)
    }
}
