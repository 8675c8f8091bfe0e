//! The requests of the tests. Each record has a number of its own.

use super::drive::value;
use crate::executable::{Broker, Connection};
use chronik_core::batch::{Builder, RecordOut};
use chronik_core::time::Timestamp;
use chronik_proto_kafka::api::{create_topics, fetch, produce};
use chronik_proto_kafka::{Request, decode_response, encode_request};
use std::ops::Range;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::UNIX_EPOCH;

const TOPIC: &str = "kept";
/// The last version of Produce and Fetch with names of topics.
const VERSION: i16 = 12;

static NEXT_NUMBER: AtomicU32 = AtomicU32::new(1);

#[derive(Debug)]
pub struct Acknowledged {
    pub number: u32,
    partition: i32,
    offset: i64,
    bytes: usize,
}

pub struct Client(Connection);

impl Client {
    pub fn of(broker: &Broker) -> Self {
        Self(broker.connect())
    }

    fn ask<R: Request>(&mut self, version: i16, request: &R) -> Option<R::Response> {
        self.0.raw(&encode_request(request, version, 7, Some("drives")).concat());
        Some(decode_response::<R>(self.0.answer()?.into(), version).expect("it can be read").1)
    }

    pub fn create_topic(&mut self, num_partitions: i32) {
        let topic = create_topics::CreatableTopic {
            name: TOPIC.into(),
            num_partitions,
            replication_factor: 1,
            ..Default::default()
        };
        let request =
            create_topics::CreateTopicsRequest { topics: vec![topic], timeout_ms: 60_000, ..Default::default() };
        assert_eq!(self.ask(7, &request).expect("an answer").topics[0].error_code, 0);
    }

    /// Sends a record to each partition with `acks=all`. `None` if the broker has ended.
    pub fn produce(&mut self, partitions: Range<i32>, bytes: usize) -> Option<Vec<Acknowledged>> {
        let first = NEXT_NUMBER.fetch_add(partitions.len() as u32, Ordering::Relaxed);
        let number = |partition: i32| first + partition.abs_diff(partitions.start);
        let of = |index| {
            let mut builder = Builder::new(Timestamp(UNIX_EPOCH.elapsed().expect("after 1970").as_millis() as i64));
            builder.push(&RecordOut { value: Some(&value(number(index), bytes)), ..RecordOut::default() });
            let mut batch = builder.build();
            batch.header.crc = batch.header.checksum(&batch.records);
            produce::PartitionProduceData { index, records: Some(batch.to_payload().to_bytes().into()) }
        };
        let partition_data = partitions.clone().map(of).collect();
        let topic = produce::TopicProduceData { name: TOPIC.into(), partition_data, ..Default::default() };
        let request =
            produce::ProduceRequest { acks: -1, timeout_ms: 30_000, topic_data: vec![topic], ..Default::default() };
        let response = self.ask(VERSION, &request)?;
        let stored = response.responses[0].partition_responses.iter().filter(|it| it.error_code == 0);
        Some(
            stored
                .map(|it| Acknowledged { number: number(it.index), partition: it.index, offset: it.base_offset, bytes })
                .collect(),
        )
    }

    /// Checks that the broker returns the record at its offset.
    pub fn check(&mut self, record: &Acknowledged) {
        let wanted = fetch::FetchPartition {
            partition: record.partition,
            fetch_offset: record.offset,
            partition_max_bytes: 1,
            ..Default::default()
        };
        let topic = fetch::FetchTopic { topic: TOPIC.into(), partitions: vec![wanted], ..Default::default() };
        let response =
            self.ask(VERSION, &fetch::FetchRequest { topics: vec![topic], ..Default::default() }).expect("an answer");
        let found = &response.responses[0].partitions[0];
        let batch = found.records.clone().unwrap_or_default().to_bytes();
        // The number of headers follows the value.
        let end = [value(record.number, record.bytes), vec![0]].concat();
        assert!(batch.ends_with(&end), "{record:?} is lost: error {}, {} bytes", found.error_code, batch.len());
    }
}
