//! A producer with prepared records, for transactions with the protocol of KIP-890: the partitions' leaders add them to the
//! transaction, and each transaction ends with a new producer epoch.

use crate::requests::connection::ACKS_ALL;
use crate::requests::coordinator::{self, until_served};
use crate::requests::exchange::{Exchange, RESPONSE_WITHIN, frame, invalid};
use crate::requests::topics::{Topic, check};
use bytes::Bytes;
use chronik_core::batch::{Batch, sequence_after};
use chronik_core::ids::ProducerId;
use chronik_proto_kafka::Str;
use chronik_proto_kafka::api::end_txn::EndTxnRequest;
use chronik_proto_kafka::api::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use std::io;

/// The first versions with the protocol of KIP-890.
const PRODUCE_VERSION: i16 = 12;
const END_VERSION: i16 = 5;

/// A producer that writes to one partition, in transactions if it has a transactional id.
pub struct Producer<'a> {
    leader: Exchange,
    /// `None` if the partition's leader is the coordinator.
    coordinator: Option<Exchange>,
    id: Option<Str>,
    topic: &'a str,
    partition: i32,
    batch: Batch,
    sequence: i32,
    in_flight: usize,
}

impl<'a> Producer<'a> {
    pub fn open(topic: &'a Topic, partition: i32, batch: &Batch, id: Option<&str>) -> io::Result<Self> {
        let leads = |partitions: &[i32]| partitions.contains(&partition);
        let leader = topic.leaders.iter().find(|leader| leads(&leader.partitions));
        let address = &leader.ok_or_else(|| invalid("the topic lacks a partition"))?.address;
        let mut leader = Exchange::open(address, None)?;
        let mut coordinator = None;
        if let Some(id) = id {
            let found = coordinator::find(&mut leader, id, coordinator::TRANSACTION)?;
            if found != *address {
                coordinator = Some(Exchange::open(&found, None)?);
            }
        }
        let id = id.map(Str::from);
        let mut batch = batch.clone();
        if id.is_some() {
            batch.header.attributes = batch.header.attributes.with_transactional();
        }
        let asked = coordinator.as_mut().unwrap_or(&mut leader);
        (batch.header.producer_id, batch.header.producer_epoch) = coordinator::new_producer(asked, id.clone())?;
        Ok(Self { leader, coordinator, id, topic: &topic.name, partition, batch, sequence: 0, in_flight: 0 })
    }

    /// Bytes of a batch.
    pub fn batch_bytes(&self) -> usize {
        self.batch.header.size_bytes()
    }

    pub fn in_flight(&self) -> usize {
        self.in_flight
    }

    /// Sends a batch and does not wait for its response.
    pub fn send(&mut self) -> io::Result<()> {
        let Batch { mut header, records } = self.batch.clone();
        header.base_sequence = self.sequence;
        header.crc = header.checksum(&records);
        let records = [Bytes::copy_from_slice(&header.to_bytes()), records].into_iter().collect();
        let partition = PartitionProduceData { index: self.partition, records: Some(records) };
        let topic = TopicProduceData { name: self.topic.into(), partition_data: vec![partition], ..Default::default() };
        let request = ProduceRequest {
            transactional_id: self.id.clone(),
            acks: ACKS_ALL,
            timeout_ms: RESPONSE_WITHIN.as_millis() as i32,
            topic_data: vec![topic],
        };
        self.leader.send(&frame(&request, PRODUCE_VERSION))?;
        self.sequence = sequence_after(self.sequence, header.records_count);
        self.in_flight += 1;
        Ok(())
    }

    /// Waits for the next response, and returns its error code.
    fn response(&mut self) -> io::Result<i16> {
        self.in_flight -= 1;
        self.leader.receive::<ProduceRequest, i16>(PRODUCE_VERSION, |response| {
            let partition = response.responses.first().and_then(|topic| topic.partition_responses.first());
            partition.map(|partition| partition.error_code).ok_or_else(|| invalid("the response lacks the partition"))
        })
    }

    /// Waits for the next response.
    pub fn receive(&mut self) -> io::Result<()> {
        check(self.response()?)
    }

    /// Writes a batch, and waits until it is acknowledged. No other batch may be in flight.
    pub fn write(&mut self) -> io::Result<()> {
        let sequence = self.sequence;
        until_served(|| {
            self.sequence = sequence;
            self.send()?;
            self.response()
        })
    }

    /// Commits the transaction. All batches must be acknowledged.
    pub fn commit(&mut self) -> io::Result<()> {
        let header = &mut self.batch.header;
        let request = EndTxnRequest {
            transactional_id: self.id.clone().unwrap_or_default(),
            producer_id: header.producer_id.0,
            producer_epoch: header.producer_epoch,
            committed: true,
        };
        let asked = self.coordinator.as_mut().unwrap_or(&mut self.leader);
        until_served(|| {
            asked.ask(END_VERSION, &request, |response| {
                if response.error_code == 0 {
                    header.producer_id = ProducerId(response.producer_id);
                    header.producer_epoch = response.producer_epoch;
                }
                Ok(response.error_code)
            })
        })?;
        self.sequence = 0;
        Ok(())
    }
}
