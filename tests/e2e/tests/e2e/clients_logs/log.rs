//! A topic with one partition, and its ledger. It is written with single requests, so its batches are the same in each run and
//! on each broker.

use super::ledger::{Entry, HEADER, Ledger};
use chronik_client::fetcher::{Fetcher, Position, batches};
use chronik_client::records::Unread;
use chronik_client::{Client, EARLIEST, LATEST, Role, To, check};
use chronik_core::batch::{Batch, Builder, Compression, RecordOut};
use chronik_core::ids::ProducerId;
use chronik_e2e::client::{TIMEOUT, chronik};
use chronik_kit::wait::Wait;
use chronik_proto_kafka::Request;
use chronik_proto_kafka::api::add_partitions_to_txn::{AddPartitionsToTxnRequest, AddPartitionsToTxnTopic};
use chronik_proto_kafka::api::end_txn::EndTxnRequest;
use chronik_proto_kafka::api::init_producer_id::InitProducerIdRequest;
use chronik_proto_kafka::api::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use chronik_wire::compression::deflate;
use chronik_wire::now;
use std::time::Duration;

pub const WAIT: Wait = Wait::at_most(TIMEOUT).pause_ms(50);
/// The size of a value, unless the test names one.
const VALUE_BYTES: usize = 100;

#[derive(Default)]
pub struct Producer {
    pub codec: Compression,
    /// The id and the epoch, if it is idempotent.
    identity: Option<(i64, i16)>,
    sequence: i32,
    transactional_id: Option<String>,
    /// The offsets of its records since its last marker.
    written: Vec<i64>,
}

#[derive(Clone, Debug)]
pub struct Log {
    pub bootstrap: String,
    pub topic: &'static str,
    pub ledger: Ledger,
}

impl Log {
    /// Runs a command of `chronik` as a client of the log's broker.
    pub fn run(&self, line: &str) -> String {
        chronik(&self.bootstrap, &format!("{line} --timeout 60").split_whitespace().collect::<Vec<_>>(), "")
    }

    pub fn configure(&self, configs: &str) {
        self.run(&format!("topic configure {} {configs}", self.topic));
    }

    fn connect(&self) -> Client {
        Client::connect(&self.bootstrap, TIMEOUT).expect("the broker runs")
    }

    /// kafkajs crashes if it joins a group while the coordinator loads. The broker must have one partition for offsets.
    pub fn wait_for_coordinator(&self) {
        chronik_client::offsets::committed(&mut self.connect(), "any").expect("the coordinator answers");
    }

    /// Repeats a request until its error code is zero.
    fn ask<R: Request>(&self, version: i16, request: &R, code: impl Fn(&R::Response) -> i16) -> R::Response {
        WAIT.until(std::any::type_name::<R>(), || {
            let response = chronik_e2e::request::ask(&self.bootstrap, version, request);
            check(code(&response), None, || format!("writing {}", self.topic)).map(|()| response)
        })
    }

    /// An idempotent producer. With a name, it writes transactions.
    pub fn producer(&self, name: Option<&str>) -> Producer {
        let transactional_id = name.map(|name| format!("{}-{name}", self.topic));
        let request = InitProducerIdRequest {
            transactional_id: transactional_id.as_deref().map(Into::into),
            transaction_timeout_ms: 600_000,
            ..Default::default()
        };
        let role = transactional_id.as_deref().map_or(Role::Fixed(To::Any), Role::Transaction);
        let identity = self.connect().call(role, &request, |given| {
            check(given.error_code, None, || "starting a producer".into())?;
            Ok((given.producer_id, given.producer_epoch))
        });
        Producer { identity: Some(identity.expect("a producer id")), transactional_id, ..Producer::default() }
    }

    /// Writes batches, which are separated by commas. A record is `KEY`, `KEY=BYTES` or the tombstone `KEY=null`. Each value
    /// begins with `TOPIC@OFFSET.`.
    pub fn write(&mut self, producer: &mut Producer, batches: &str) {
        if let Some((name, (producer_id, producer_epoch))) = producer.transactional_id.as_deref().zip(producer.identity)
        {
            let request = AddPartitionsToTxnRequest {
                transactional_id: name.into(),
                producer_id,
                producer_epoch,
                topics: vec![AddPartitionsToTxnTopic { name: self.topic.into(), partitions: vec![0] }],
                ..Default::default()
            };
            self.ask(3, &request, |added| added.results_by_topic[0].results_by_partition[0].partition_error_code);
        }
        for records in batches.split(',') {
            let base_offset = self.ledger.end;
            let records = Some(self.next_batch(producer, records).to_payload().to_bytes().into());
            let partition_data = vec![PartitionProduceData { index: 0, records }];
            let topic_data = vec![TopicProduceData { name: self.topic.into(), partition_data, ..Default::default() }];
            let transactional_id = producer.transactional_id.as_deref().map(Into::into);
            let request = ProduceRequest { acks: -1, timeout_ms: 60_000, topic_data, transactional_id };
            let written = self.ask(9, &request, |written| written.responses[0].partition_responses[0].error_code);
            assert_eq!(written.responses[0].partition_responses[0].base_offset, base_offset, "{}", self.topic);
        }
    }

    /// Builds a batch, and enters its records in the ledger.
    fn next_batch(&mut self, producer: &mut Producer, records: &str) -> Batch {
        let mut builder = Builder::new(now());
        if let Some((id, epoch)) = producer.identity {
            builder = builder.idempotent(ProducerId(id), epoch, producer.sequence);
        }
        if producer.transactional_id.is_some() {
            builder = builder.transactional();
        }
        for record in records.split_whitespace() {
            let offset = self.ledger.end;
            let (key, bytes) = match record.split_once('=') {
                None => (record, Some(VALUE_BYTES)),
                Some((key, "null")) => (key, None),
                Some((key, bytes)) => (key, Some(bytes.parse().expect("a size"))),
            };
            let value = bytes.map(|bytes| format!("{}@{offset}{}", self.topic, ".".repeat(bytes)));
            // Markers have the broker's time, so the records need real times, too.
            std::thread::sleep(Duration::from_millis(2));
            let time = now();
            builder.push(&RecordOut {
                timestamp: Some(time),
                key: Some(key.as_bytes()),
                value: value.as_deref().map(str::as_bytes),
                headers: &[(HEADER.0.as_bytes(), Some(HEADER.1.as_bytes()))],
            });
            let key = key.to_owned();
            let entry = Entry { offset, timestamp: time.0, key, value, is_aborted: false, is_removed: false };
            self.ledger.entries.push(entry);
            self.ledger.end += 1;
            producer.sequence += 1;
            producer.written.push(offset);
        }
        let batch = builder.build();
        let compressed = deflate(producer.codec, &batch.records, None).expect("any bytes can be compressed");
        batch.with_records(producer.codec, compressed)
    }

    pub fn commit(&mut self, producer: &mut Producer) {
        self.end_transaction(producer, true);
    }

    pub fn abort(&mut self, producer: &mut Producer) {
        for entry in &mut self.ledger.entries {
            entry.is_aborted |= producer.written.contains(&entry.offset);
        }
        self.end_transaction(producer, false);
    }

    fn end_transaction(&mut self, producer: &mut Producer, committed: bool) {
        let (producer_id, producer_epoch) = producer.identity.expect("it is idempotent");
        let transactional_id = producer.transactional_id.as_deref().expect("it writes transactions").into();
        let request = EndTxnRequest { transactional_id, producer_id, producer_epoch, committed };
        self.ask(3, &request, |ended| ended.error_code);
        producer.written.clear();
        self.ledger.markers.push(self.ledger.end);
        self.ledger.end += 1;
        WAIT.until("the marker is written", || self.offset_at(LATEST) == self.ledger.end);
    }

    fn offset_at(&self, timestamp: i64) -> i64 {
        let offsets = self.connect().retry(|client| {
            let topic = client.topic(self.topic, false)?;
            client.offsets(&topic, timestamp)
        });
        offsets.expect("the partition has a leader")[&0]
    }

    /// The batches as a backup gets them: with all empty ones.
    pub fn stored_batches(&self) -> Vec<Batch> {
        let mut client = self.connect();
        let partitions = client.topic(self.topic, false).expect("it exists").partitions();
        let mut offset = self.offset_at(EARLIEST);
        let mut stored = Vec::new();
        WAIT.pause_ms(1).until(&format!("the end of {}", self.topic), || {
            let position = Position { partition: &partitions[0], offset, last_epoch: -1 };
            let fetched = Fetcher::up_to(16 << 20).fetch(&mut client, &[position]).expect("an answer");
            for batch in batches(fetched[0].records.as_ref()) {
                let batch = batch.expect("it is intact");
                offset = batch.header.next_offset().0;
                stored.push(batch);
            }
            offset == self.ledger.end
        });
        stored
    }

    /// Waits until the broker has removed the same records as the ledger.
    pub fn wait_until_as_in_ledger(&self) {
        let expected: Vec<i64> = self.ledger.visible(false).map(|entry| entry.offset).collect();
        WAIT.until(&format!("{} has the records {expected:?}", self.topic), || {
            let mut unread = Unread::new(self.offset_at(EARLIEST), self.ledger.end);
            let mut stored = Vec::new();
            for batch in self.stored_batches() {
                unread.read_batch(&batch, false, |record| {
                    stored.push(record.offset);
                    true
                })?;
            }
            if stored == expected { Ok(()) } else { Err(format!("it has {stored:?}")) }
        });
    }
}
