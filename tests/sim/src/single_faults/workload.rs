//! Writes a few records to a plain, a transactional and a compacted log, and compares what consumers get with them.
//!
//! The comparison uses only the responses to the clients. Unlike the rules in [`crate::check`], it excuses no unclean election.

use super::Run;
use crate::check::{Violation, violation};
use crate::clients::connection::Client;
use crate::clients::transactions::committed_batches;
use crate::clients::{PATIENCE, outcome};
use crate::keyed::{KeyedRecord, records_of};
use bytes::Bytes;
use chronik_core::batch::{Builder, RecordOut};
use chronik_core::ids::{LogId, NodeId, Offset, ProducerId};
use chronik_core::partition::removed::RemovedRange;
use chronik_core::time::Timestamp;
use chronik_proto_kafka::api::end_txn::EndTxnRequest;
use chronik_proto_kafka::api::fetch::{FetchPartition, FetchRequest, FetchTopic};
use chronik_proto_kafka::api::init_producer_id::InitProducerIdRequest;
use chronik_proto_kafka::api::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use chronik_proto_kafka::{ErrorCode, Request, Str, Uuid};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

pub const NOTHING_LOST: &str = "nothing acknowledged is lost";
const NOTHING_ELSE: &str = "nothing aborted is read";
pub const LOST_ABORT: &str = "known limit: aborted records are read, because only the late copy had their marker";
const WRITES_RESUME: &str = "writes resume";
/// Includes the time that the operator needs.
const RESUME_WITHIN: Duration = Duration::from_secs(60);
/// A node learns of a new leader or high watermark within this time.
const READ_WITHIN: Duration = Duration::from_secs(3);
/// Enough for the few fetches of a log, and shorter than the operator's patience.
const EARLY_READ_WITHIN: Duration = Duration::from_millis(200);
const TRANSACTIONAL_ID: &str = "writer";
const TRANSACTION_COORDINATOR: i8 = 1;
/// Longer than any run.
const TRANSACTION_TIMEOUT_MS: i32 = 600_000;
/// Two batches then span three blocks.
const VALUE_BYTES: usize = 400;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogKind {
    Plain,
    Transactional,
    Compacted,
}

impl LogKind {
    pub const ALL: [Self; 3] = [Self::Plain, Self::Transactional, Self::Compacted];

    pub fn topic(self) -> &'static str {
        match self {
            Self::Plain => "plain",
            Self::Transactional => "transactional",
            Self::Compacted => "compacted",
        }
    }
}

#[derive(Clone, Copy)]
struct Producer {
    id: i64,
    epoch: i16,
    sequence: i32,
}

/// What a consumer has got from one replica.
struct Served {
    records: Vec<KeyedRecord>,
    position: Offset,
    is_complete: bool,
    /// That of the last response.
    error: Option<ErrorCode>,
}

/// The idempotent producer of one log.
pub struct Writer {
    log: LogId,
    client: Client,
    producer: Cell<Option<Producer>>,
    batches: Cell<u64>,
    /// Without the records of aborted transactions.
    acknowledged: RefCell<Vec<KeyedRecord>>,
    /// The records of the last aborted transaction.
    aborted: RefCell<Vec<KeyedRecord>>,
    /// Its marker was saved as a removed record, and has left the log.
    has_lost_abort: Cell<bool>,
}

impl Writer {
    pub fn new(log: LogId, client: Client) -> Self {
        Self {
            log,
            client,
            producer: Cell::default(),
            batches: Cell::default(),
            acknowledged: RefCell::default(),
            aborted: RefCell::default(),
            has_lost_abort: Cell::default(),
        }
    }
}

fn transactional_id(kind: LogKind) -> Option<Str> {
    (kind == LogKind::Transactional).then(|| TRANSACTIONAL_ID.into())
}

impl Run {
    fn writer(&self, kind: LogKind) -> &Writer {
        &self.writers[kind as usize]
    }

    pub(super) fn log(&self, kind: LogKind) -> LogId {
        self.writer(kind).log
    }

    pub(super) fn restart_producers(&self) {
        self.writers.iter().for_each(|writer| writer.producer.set(None));
    }

    /// These records were saved as removed records, and have left their log.
    pub(super) fn expect_no_more(&self, range: RemovedRange, records: &[KeyedRecord]) {
        for writer in self.writers.iter().filter(|writer| writer.log == range.log) {
            if writer.aborted.borrow().last().is_some_and(|last| last.offset + 1 == range.from) {
                writer.has_lost_abort.set(true);
            }
            writer.acknowledged.borrow_mut().retain(|record| !records.contains(record));
        }
    }

    /// Writes a batch to each log. `commits` is the outcome of the transaction.
    pub(super) async fn write(&self, commits: bool) -> Result<(), Violation> {
        futures::future::try_join_all(LogKind::ALL.map(|kind| self.write_to(kind, commits))).await.map(drop)
    }

    pub(super) async fn write_to(&self, kind: LogKind, commits: bool) -> Result<(), Violation> {
        let writer = self.writer(kind);
        let mut producer = match writer.producer.get() {
            Some(producer) => producer,
            None => self.new_producer(kind).await?,
        };
        let mut records = self.produce(kind, producer).await?;
        producer.sequence += records.len() as i32;
        if let Some(transactional_id) = transactional_id(kind) {
            let Producer { id: producer_id, epoch: producer_epoch, .. } = producer;
            let request = EndTxnRequest { transactional_id, producer_id, producer_epoch, committed: commits };
            let ended = self.call(kind, 5, &request, |response| response.error_code).await?;
            producer = Producer { id: ended.producer_id, epoch: ended.producer_epoch, sequence: 0 };
            if !commits {
                writer.aborted.replace(std::mem::take(&mut records));
            }
        }
        writer.producer.set(Some(producer));
        writer.acknowledged.borrow_mut().extend(records);
        Ok(())
    }

    async fn new_producer(&self, kind: LogKind) -> Result<Producer, Violation> {
        let request = InitProducerIdRequest {
            transactional_id: transactional_id(kind),
            transaction_timeout_ms: TRANSACTION_TIMEOUT_MS,
            ..Default::default()
        };
        let given = self.call(kind, 5, &request, |response| response.error_code).await?;
        Ok(Producer { id: given.producer_id, epoch: given.producer_epoch, sequence: 0 })
    }

    /// Each batch has a key that stays, a key that the next batch deletes, and that tombstone for the previous batch.
    async fn produce(&self, kind: LogKind, producer: Producer) -> Result<Vec<KeyedRecord>, Violation> {
        let writer = self.writer(kind);
        let number = writer.batches.get() + 1;
        writer.batches.set(number);
        let mut builder =
            Builder::new(Timestamp(1)).idempotent(ProducerId(producer.id), producer.epoch, producer.sequence);
        if kind == LogKind::Transactional {
            builder = builder.transactional();
        }
        let records: [(String, Option<&[u8]>); 3] = [
            (format!("kept-{number}"), Some(&[b'x'; VALUE_BYTES])),
            (format!("deleted-{number}"), Some(b"x")),
            (format!("deleted-{}", number - 1), None),
        ];
        for (key, value) in records {
            builder.push(&RecordOut { key: Some(key.as_bytes()), value, ..RecordOut::default() });
        }
        let mut batch = builder.build();
        let bytes: Bytes = [&batch.header.to_bytes()[..], &batch.records].concat().into();
        let partition_data = vec![PartitionProduceData { index: 0, records: Some(std::iter::once(bytes).collect()) }];
        let topic = TopicProduceData { topic_id: Uuid(writer.log.topic.0), partition_data, ..Default::default() };
        let request = ProduceRequest {
            transactional_id: transactional_id(kind),
            acks: -1,
            timeout_ms: 2_000,
            topic_data: vec![topic],
        };
        let response = self.call(kind, 13, &request, |response| outcome(response).map_or(-1, |(code, _)| code)).await?;
        batch.header.base_offset = Offset(outcome(&response).map_or(-1, |(_, base)| base));
        Ok(records_of(&batch).expect("the batch is valid"))
    }

    /// Repeats a request until the leader or the coordinator carries it out.
    async fn call<R: Request>(
        &self,
        kind: LogKind,
        version: i16,
        request: &R,
        code: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response, Violation>
    where
        R::Response: 'static,
    {
        let Writer { client, log, .. } = self.writer(kind);
        let began = self.now();
        let mut error = ErrorCode::LEADER_NOT_AVAILABLE;
        while self.now() < began + RESUME_WITHIN
            && (error.is_retriable() || error == ErrorCode::CONCURRENT_TRANSACTIONS)
        {
            let node = match transactional_id(kind).filter(|_| R::KEY != ProduceRequest::KEY) {
                Some(id) => self.simulation.coordinator_of(client, TRANSACTION_COORDINATOR, id).await,
                None => self.state(*log).and_then(|state| state.leader),
            };
            if let Some(node) = node
                && let Some(response) = client.call(node, version, request, PATIENCE).await
            {
                error = ErrorCode(code(&response));
                if error == ErrorCode::NONE {
                    return Ok(response);
                }
            }
            self.back_off(began).await;
        }
        // The partition lacks the producer's previous batch.
        let rule = if error == ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER { NOTHING_LOST } else { WRITES_RESUME };
        Err(Violation { rule, what: format!("{} for {} gets {error}. {}", R::NAME, kind.topic(), self.status_text()) })
    }

    /// The committed records of one replica.
    async fn read(&self, node: NodeId, kind: LogKind, within: Duration) -> Served {
        let Writer { client, log, .. } = self.writer(kind);
        let began = self.now();
        let mut records = Vec::new();
        let mut position = Offset::ZERO;
        let mut error = None;
        while self.now() < began + within {
            let wanted = FetchPartition {
                fetch_offset: position.0,
                partition_max_bytes: 1 << 20,
                current_leader_epoch: -1,
                ..Default::default()
            };
            let topics =
                vec![FetchTopic { topic_id: Uuid(log.topic.0), partitions: vec![wanted], ..Default::default() }];
            let request = FetchRequest {
                max_bytes: 1 << 20,
                isolation_level: 1,
                session_epoch: -1,
                topics,
                ..Default::default()
            };
            let response = client.call(node, 17, &request, PATIENCE).await;
            let data = response.and_then(|mut response| response.responses.pop()?.partitions.pop());
            error = data.as_ref().map(|data| ErrorCode(data.error_code));
            if let Some(data) = data.filter(|data| data.error_code == 0) {
                let end = Offset(data.high_watermark);
                let (batches, next) = committed_batches(position, data);
                records.extend(batches.iter().filter_map(records_of).flatten().filter(|it| it.offset >= position));
                position = next;
                if position >= end {
                    return Served { records, position, is_complete: true, error };
                }
            }
            self.back_off(began).await;
        }
        Served { records, position, is_complete: false, error }
    }

    /// Fails for a record that was not committed, and for a missing one below `upto` that compaction cannot have removed.
    fn compare(&self, node: NodeId, kind: LogKind, mut read: Vec<KeyedRecord>, upto: Offset) -> Result<(), Violation> {
        let writer = self.writer(kind);
        let is_excused = |record: &KeyedRecord| writer.has_lost_abort.get() && writer.aborted.borrow().contains(record);
        if read.iter().any(is_excused) {
            self.simulation.rules.borrow_mut().count(LOST_ABORT);
            read.retain(|record| !is_excused(record));
        }
        let mut expected = writer.acknowledged.borrow().clone();
        if let Some(other) = read.iter().find(|record| !expected.contains(record)) {
            let what = format!("n{node} serves {other:?} of {}, which was not committed there", kind.topic());
            violation(NOTHING_ELSE, what)?;
        }
        if kind == LogKind::Compacted {
            let last: BTreeMap<_, _> = expected.iter().map(|record| (record.key, *record)).collect();
            expected = last.into_values().collect();
        }
        expected.retain(|record| record.offset < upto && !read.contains(record));
        if !expected.is_empty() {
            let lost = Vec::from_iter(expected.iter().map(|record| record.offset.0));
            return violation(NOTHING_LOST, format!("n{node} lacks the offsets {lost:?} of {}", kind.topic()));
        }
        Ok(())
    }

    /// Before a repair, the faulty node may refuse fetches. What it serves must be right.
    pub(super) async fn check_early_reads(&self) -> Result<(), Violation> {
        for kind in LogKind::ALL {
            let served = self.read(self.faulty(), kind, EARLY_READ_WITHIN).await;
            self.compare(self.faulty(), kind, served.records, served.position)?;
        }
        Ok(())
    }

    pub(super) async fn check_records(&self) -> Result<(), Violation> {
        for node in self.replicas {
            for kind in LogKind::ALL {
                let Served { records, position, is_complete, error } = self.read(node, kind, READ_WITHIN).await;
                if !is_complete {
                    let topic = kind.topic();
                    let what =
                        format!("it has shown no problem, and n{node} serves {topic} only up to {position}: {error:?}");
                    return violation(super::operator::STATUS_IS_TRUE, what);
                }
                self.compare(node, kind, records, Offset(i64::MAX))?;
            }
        }
        Ok(())
    }
}
