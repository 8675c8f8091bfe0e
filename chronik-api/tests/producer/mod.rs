//! A transactional producer, with both generations of the protocol.

#![allow(dead_code, reason = "each test uses a part")]

use crate::broker::*;
use bytes::Bytes;
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::*;
use std::collections::BTreeMap;
use std::time::Duration;

/// The versions of a client's requests. Those of V2 leave it to the broker to add partitions, and each transaction has its
/// own epoch (KIP-890).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    V1,
    V2,
}

pub const ID: &str = "shop";
pub const GROUP: &str = "readers";

pub struct Producer {
    pub client: Client,
    protocol: Protocol,
    transactional_id: String,
    pub id: i64,
    pub epoch: i16,
    /// The next sequence number, by topic.
    pub sequences: BTreeMap<String, i32>,
}

pub async fn initialise(client: &mut Client, id: &str) -> init_producer_id::InitProducerIdResponse {
    let request = || init_producer_id::InitProducerIdRequest {
        transactional_id: Some(id.into()),
        transaction_timeout_ms: 60_000,
        producer_id: -1,
        producer_epoch: -1,
        ..Default::default()
    };
    loop {
        let given = client.ask(request()).await;
        // The former transaction is being aborted.
        if ErrorCode(given.error_code) != ErrorCode::CONCURRENT_TRANSACTIONS {
            return given;
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

pub async fn coordinator(client: &mut Client, key_type: i8, key: &str) -> ErrorCode {
    let coordinator_keys = vec![key.into()];
    let request = find_coordinator::FindCoordinatorRequest { key_type, coordinator_keys, ..Default::default() };
    ErrorCode(client.ask(request).await.coordinators[0].error_code)
}

impl Producer {
    pub async fn new(broker: &Running, protocol: Protocol) -> Self {
        Self::of(Client::to(broker).await, protocol).await
    }

    pub async fn of(client: Client, protocol: Protocol) -> Self {
        let (transactional_id, sequences) = (String::new(), BTreeMap::new());
        let mut producer = Self { client, protocol, transactional_id, id: -1, epoch: -1, sequences };
        producer.become_producer(ID).await;
        producer
    }

    /// Continues as the producer of this transactional id.
    pub async fn become_producer(&mut self, transactional_id: &str) {
        assert_eq!(coordinator(&mut self.client, 1, transactional_id).await, ErrorCode::NONE);
        let given = initialise(&mut self.client, transactional_id).await;
        assert_eq!(given.error_code, 0);
        self.transactional_id = transactional_id.to_owned();
        (self.id, self.epoch) = (given.producer_id, given.producer_epoch);
        self.sequences.clear();
    }

    pub async fn add(&mut self, version: i16, partitions: &[(&str, i32)]) -> Vec<ErrorCode> {
        let topic = |(name, partition): &(&str, i32)| add_partitions_to_txn::AddPartitionsToTxnTopic {
            name: (*name).into(),
            partitions: vec![*partition],
        };
        let request = add_partitions_to_txn::AddPartitionsToTxnRequest {
            transactional_id: self.transactional_id.as_str().into(),
            producer_id: self.id,
            producer_epoch: self.epoch,
            topics: partitions.iter().map(topic).collect(),
            ..Default::default()
        };
        let added = self.client.ask_in(version, request).await.results_by_topic;
        added.iter().map(|topic| ErrorCode(topic.results_by_partition[0].partition_error_code)).collect()
    }

    pub async fn send(&mut self, topic: &str, values: &[&str]) -> ErrorCode {
        let sequence = self.sequences.get(topic).copied().unwrap_or(0);
        let mut batch = idempotent(self.id, self.epoch, sequence, values);
        batch.header.attributes = batch.header.attributes.with_transactional();
        let request = produce::ProduceRequest {
            transactional_id: Some(self.transactional_id.as_str().into()),
            ..produce_to(topic, -1, sealed(batch))
        };
        let version = if self.protocol == Protocol::V1 { 11 } else { 12 };
        let mut answer = self.client.ask_in(version, request).await;
        let code = ErrorCode(answer.responses.remove(0).partition_responses.remove(0).error_code);
        if code == ErrorCode::NONE {
            self.sequences.insert(topic.to_owned(), sequence + values.len() as i32);
        }
        code
    }

    /// Writes to a partition, after adding it if the client must do that.
    pub async fn write(&mut self, topic: &str, values: &[&str]) {
        if self.protocol == Protocol::V1 {
            // The end of the former transaction may not be complete yet.
            while self.add(3, &[(topic, 0)]).await != [ErrorCode::NONE] {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        }
        let mut code = self.send(topic, values).await;
        // Kafka waits only for a moment until the former transaction has ended.
        while code == ErrorCode::CONCURRENT_TRANSACTIONS && crate::broker::is_kafka() {
            code = self.send(topic, values).await;
        }
        assert_eq!(code, ErrorCode::NONE);
    }

    pub async fn end(&mut self, committed: bool) -> ErrorCode {
        let request = end_txn::EndTxnRequest {
            transactional_id: self.transactional_id.as_str().into(),
            producer_id: self.id,
            producer_epoch: self.epoch,
            committed,
        };
        let version = if self.protocol == Protocol::V1 { 4 } else { 5 };
        loop {
            let ended = self.client.ask_in(version, request.clone()).await;
            match ErrorCode(ended.error_code) {
                ErrorCode::CONCURRENT_TRANSACTIONS => tokio::time::sleep(Duration::from_millis(5)).await,
                ErrorCode::NONE if self.protocol == Protocol::V2 => {
                    (self.id, self.epoch) = (ended.producer_id, ended.producer_epoch);
                    self.sequences.clear();
                    return ErrorCode::NONE;
                }
                code => return code,
            }
        }
    }

    pub async fn commit_offset(&mut self, offset: i64) -> ErrorCode {
        let version = if self.protocol == Protocol::V1 { 4 } else { 5 };
        self.commit_offset_of("t", offset, version).await
    }

    pub async fn commit_offset_of(&mut self, topic: &str, offset: i64, version: i16) -> ErrorCode {
        let partition =
            txn_offset_commit::TxnOffsetCommitRequestPartition { committed_offset: offset, ..Default::default() };
        let topic = txn_offset_commit::TxnOffsetCommitRequestTopic {
            name: topic.into(),
            partitions: vec![partition],
            ..Default::default()
        };
        let request = txn_offset_commit::TxnOffsetCommitRequest {
            transactional_id: self.transactional_id.as_str().into(),
            group_id: GROUP.into(),
            producer_id: self.id,
            producer_epoch: self.epoch,
            generation_id_or_member_epoch: -1,
            topics: vec![topic],
            ..Default::default()
        };
        let mut answer = self.client.ask_in(version, request).await;
        ErrorCode(answer.topics.remove(0).partitions.remove(0).error_code)
    }
}

/// What a consumer of committed records gets from a topic: the last stable offset, the first offsets of aborted transactions,
/// and the size of the records.
pub async fn committed(client: &mut Client, topic: &str) -> (i64, Vec<i64>, usize) {
    let request = fetch::FetchRequest { isolation_level: 1, ..fetch_from(topic, 0, 0) };
    let data = client.ask_in(NAMED_FETCH, request).await.responses.remove(0).partitions.remove(0);
    assert_eq!(data.error_code, 0);
    let aborted = data.aborted_transactions.unwrap_or_default().iter().map(|one| one.first_offset).collect();
    let bytes = data.records.map(|records| records.to_bytes()).unwrap_or_default();
    (data.last_stable_offset, aborted, Bytes::len(&bytes))
}

/// Waits until no transaction is open in the topic, whose log has this end.
pub async fn all_ended(client: &mut Client, topic: &str, end: i64) -> Vec<i64> {
    loop {
        let (stable, aborted, _) = committed(client, topic).await;
        if stable == end {
            return aborted;
        }
        assert!(stable < end, "{stable} is above {end}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}
