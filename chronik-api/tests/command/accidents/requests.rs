//! The requests of producers and consumers. Each is repeated while its error may pass.

use super::site::{Site, TIMEOUT, ensure, until};
use crate::broker::{NAMED_FETCH, NAMED_PRODUCE, now_ms};
use crate::executable::Ran;
use chronik_core::batch::{Batch, Builder, EndMarker, RecordOut, Records};
use chronik_core::ids::ProducerId;
use chronik_core::time::Timestamp;
use chronik_proto_kafka::api::metadata::{MetadataResponsePartition, MetadataResponseTopic};
use chronik_proto_kafka::api::*;
use chronik_proto_kafka::{ErrorCode, Request, decode_response, encode_request};
use serde_json::Value;
use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::TcpStream;

pub const GROUP: &str = "readers";
pub const EARLIEST: i64 = -2;
pub const LATEST: i64 = -1;
pub const EARLIEST_LOCAL: i64 = -4;
pub const LATEST_TIERED: i64 = -5;

/// A topic and the number of a partition.
pub type TopicPartition<'a> = (&'a str, i32);

/// The value is a number, which is padded with spaces to its size. A record without one deletes its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record {
    pub offset: i64,
    pub key: u8,
    pub value: Option<u64>,
}

/// An idempotent producer, with the protocol of KIP-890 if it has a transactional id.
pub struct Producer {
    name: Option<&'static str>,
    id: i64,
    epoch: i16,
    sequences: BTreeMap<(String, i32), i32>,
}

/// Fails the test unless the code is no error, or one that may pass.
#[track_caller]
fn check(code: i16, doing: &str) -> Result<(), String> {
    let code = ErrorCode(code);
    let may_pass = code.is_retriable() || code == ErrorCode::CONCURRENT_TRANSACTIONS;
    assert!(code == ErrorCode::NONE || may_pass, "{doing}: {code}");
    ensure(code == ErrorCode::NONE, || format!("{doing}: {code}"))
}

impl Site {
    pub fn ask<R: Request>(&self, node: i32, version: i16, request: &R) -> Result<R::Response, String> {
        let exchange = || {
            let known = self.connections.borrow_mut().remove(&node);
            let mut stream = known.map_or_else(|| TcpStream::connect(self.address(node)), Ok)?;
            stream.set_read_timeout(Some(TIMEOUT))?;
            stream.write_all(&encode_request(request, version, 7, Some("accidents")).concat())?;
            let mut length = [0; 4];
            stream.read_exact(&mut length)?;
            let mut body = vec![0; u32::from_be_bytes(length) as usize];
            stream.read_exact(&mut body)?;
            self.connections.borrow_mut().insert(node, stream);
            io::Result::Ok(body)
        };
        let body = exchange().map_err(|why| format!("{} to node {node}: {why}", R::NAME))?;
        Ok(decode_response::<R>(body.into(), version).expect("it can be read").1)
    }

    fn topics_at(&self, node: i32) -> Result<BTreeMap<String, MetadataResponseTopic>, String> {
        let topics = self.ask(node, 12, &metadata::MetadataRequest { topics: None, ..Default::default() })?.topics;
        Ok(topics.into_iter().map(|it| (it.name.clone().expect("a name").to_string(), it)).collect())
    }

    /// Waits until all nodes agree on the topics, and all their replicas are in sync.
    pub fn topics(&self) -> BTreeMap<String, MetadataResponseTopic> {
        until(|| {
            let mut all = self.nodes().into_iter().map(|node| self.topics_at(node)).collect::<Result<Vec<_>, _>>()?;
            let is_whole =
                |it: &MetadataResponsePartition| it.leader_id > 0 && it.isr_nodes.len() == it.replica_nodes.len();
            let are_whole = all[0].values().all(|topic| topic.partitions.iter().all(is_whole));
            ensure(are_whole && all.iter().all(|topics| *topics == all[0]), || format!("not settled: {all:?}"))?;
            Ok(all.remove(0))
        })
    }

    fn leader(&self, (topic, partition): TopicPartition<'_>) -> Result<i32, String> {
        let topics = self.topics_at(self.nodes()[0])?;
        let found = topics.get(topic).and_then(|topic| topic.partitions.get(partition as usize));
        found
            .map(|it| it.leader_id)
            .filter(|node| *node > 0)
            .ok_or_else(|| format!("{topic}-{partition} has no leader"))
    }

    fn coordinator(&self, key_type: i8, key: &str) -> Result<i32, String> {
        let request = find_coordinator::FindCoordinatorRequest { key: key.into(), key_type, ..Default::default() };
        let found = self.ask(self.nodes()[0], 3, &request)?;
        check(found.error_code, "finding a coordinator").map(|()| found.node_id)
    }

    pub fn offset(&self, target: TopicPartition<'_>, timestamp: i64) -> i64 {
        use list_offsets::*;
        let partitions = vec![ListOffsetsPartition { partition_index: target.1, timestamp, ..Default::default() }];
        let topics = vec![ListOffsetsTopic { name: target.0.into(), partitions }];
        let request = ListOffsetsRequest { replica_id: -1, topics, ..Default::default() };
        until(|| {
            let found = self.ask(self.leader(target)?, 11, &request)?.topics.remove(0).partitions.remove(0);
            check(found.error_code, &format!("listing an offset of {target:?}")).map(|()| found.offset)
        })
    }

    /// What a consumer of committed records gets. The last stable offset must reach `upto`.
    pub fn read(&self, target: TopicPartition<'_>, upto: i64) -> Vec<Record> {
        use fetch::*;
        let (mut records, mut from) = (Vec::new(), self.offset(target, EARLIEST));
        loop {
            let wanted = FetchPartition {
                partition: target.1,
                fetch_offset: from,
                partition_max_bytes: 1 << 20,
                ..Default::default()
            };
            let topics = vec![FetchTopic { topic: target.0.into(), partitions: vec![wanted], ..Default::default() }];
            let request = FetchRequest { isolation_level: 1, topics, ..Default::default() };
            let (mut bytes, aborted) = until(|| {
                let data =
                    self.ask(self.leader(target)?, NAMED_FETCH, &request)?.responses.remove(0).partitions.remove(0);
                check(data.error_code, &format!("reading {target:?} at {from}"))?;
                let (bytes, stable) = (data.records.unwrap_or_default().to_bytes(), data.last_stable_offset);
                ensure(stable >= upto, || format!("{target:?} is stable up to {stable} instead of {upto}"))?;
                ensure(!bytes.is_empty() || from >= stable, || format!("{target:?} has no batch at {from}"))?;
                Ok((bytes, data.aborted_transactions.unwrap_or_default()))
            });
            if bytes.is_empty() {
                return records;
            }
            // The offset of the last abort marker of each producer in this response.
            let mut ended = BTreeMap::new();
            while let Ok(batch) = Batch::split_from(&mut bytes) {
                assert!(batch.is_intact(), "{target:?}: {:?}", batch.header);
                let (attributes, producer, base) =
                    (batch.header.attributes, batch.header.producer_id.0, batch.header.base_offset.0);
                if EndMarker::of(&batch).is_some_and(|marker| !marker.commits) {
                    ended.insert(producer, base);
                }
                let since = ended.get(&producer).map_or(0, |marker| marker + 1);
                let is_open =
                    |it: &AbortedTransaction| it.producer_id == producer && (since..=base).contains(&it.first_offset);
                let is_hidden =
                    attributes.is_control() || (attributes.is_transactional() && aborted.iter().any(is_open));
                for record in Records::new(&batch.records).filter(|_| !is_hidden) {
                    let record = record.expect("a valid record");
                    let number = |bytes| String::from_utf8_lossy(bytes).trim().parse().expect("a number");
                    let (offset, key) = (base + i64::from(record.offset_delta), record.key.expect("a key")[0]);
                    records.extend((offset >= from).then(|| Record { offset, key, value: record.value.map(number) }));
                }
                from = batch.header.next_offset().0;
            }
        }
    }

    /// Waits until the sealed segments of a partition are uploaded. It must have no open transaction.
    pub fn until_uploaded(&self, (topic, partition): TopicPartition<'_>) {
        until(|| {
            let Ran { out: printed, err: why, .. } = self.try_run(&format!("remote status {topic} --json"));
            let status: Value = serde_json::from_str(&printed).map_err(|_| why)?;
            let is_done = |it: &Value| it["partition"] == partition && it["lag_bytes"] == 0;
            ensure(status["partitions"].as_array().into_iter().flatten().any(is_done), || printed)
        });
    }

    pub fn commit_offset(&self, target: TopicPartition<'_>, committed_offset: i64, note: &str) {
        use offset_commit::*;
        let (partition_index, committed_metadata) = (target.1, Some(note.into()));
        let partition = OffsetCommitRequestPartition {
            partition_index,
            committed_offset,
            committed_metadata,
            ..Default::default()
        };
        let topics =
            vec![OffsetCommitRequestTopic { name: target.0.into(), partitions: vec![partition], ..Default::default() }];
        let request = OffsetCommitRequest { group_id: GROUP.into(), topics, ..Default::default() };
        until(|| {
            let answer = self.ask(self.coordinator(0, GROUP)?, 8, &request)?;
            check(answer.topics[0].partitions[0].error_code, "committing an offset")
        });
    }

    /// The offset of the group; −1 if it has none.
    pub fn committed_offset(&self, target: TopicPartition<'_>) -> i64 {
        use offset_fetch::*;
        let topics = Some(vec![OffsetFetchRequestTopic { name: target.0.into(), partition_indexes: vec![target.1] }]);
        let request = OffsetFetchRequest { group_id: GROUP.into(), topics, require_stable: true, ..Default::default() };
        until(|| {
            let answer = self.ask(self.coordinator(0, GROUP)?, 7, &request)?;
            check(answer.error_code, "reading the offsets")?;
            let found = &answer.topics[0].partitions[0];
            check(found.error_code, "reading an offset").map(|()| found.committed_offset)
        })
    }

    /// Moves a partition to these nodes, and waits for that.
    pub fn reassign(&self, target: TopicPartition<'_>, nodes: &[i32]) {
        use alter_partition_reassignments::*;
        let partitions = vec![ReassignablePartition { partition_index: target.1, replicas: Some(nodes.to_vec()) }];
        let topics = vec![ReassignableTopic { name: target.0.into(), partitions }];
        let request = AlterPartitionReassignmentsRequest { topics, ..Default::default() };
        until(|| {
            let answer = self.ask(self.nodes()[0], 0, &request)?;
            check(answer.error_code, "moving partitions")?;
            check(answer.responses[0].partitions[0].error_code, "moving a partition")
        });
        until(|| {
            let replicas = self.topics()[target.0].partitions[target.1 as usize].replica_nodes.clone();
            ensure(replicas == nodes, || format!("{target:?} is on the nodes {replicas:?}"))
        });
    }
}

impl Producer {
    pub fn new(site: &Site, name: Option<&'static str>) -> Self {
        let request = init_producer_id::InitProducerIdRequest {
            transactional_id: name.map(Into::into),
            transaction_timeout_ms: 900_000,
            producer_id: -1,
            producer_epoch: -1,
            ..Default::default()
        };
        until(|| {
            let node = name.map_or(Ok(site.nodes()[0]), |name| site.coordinator(1, name))?;
            let given = site.ask(node, 5, &request)?;
            check(given.error_code, "asking for a producer id")?;
            Ok(Self { name, id: given.producer_id, epoch: given.producer_epoch, sequences: BTreeMap::new() })
        })
    }

    /// Writes one batch of keys with values of this size.
    pub fn write(
        &mut self,
        site: &Site,
        target: TopicPartition<'_>,
        pairs: &[(u8, Option<u64>)],
        bytes: usize,
    ) -> Vec<Record> {
        use produce::*;
        let sequence = self.sequences.entry((target.0.into(), target.1)).or_default();
        let mut builder = Builder::new(Timestamp(now_ms())).idempotent(ProducerId(self.id), self.epoch, *sequence);
        *sequence += pairs.len() as i32;
        if self.name.is_some() {
            builder = builder.transactional();
        }
        for (key, value) in pairs {
            let value = value.map(|value| format!("{value:bytes$}"));
            builder.push(&RecordOut {
                key: Some(&[*key]),
                value: value.as_deref().map(str::as_bytes),
                ..RecordOut::default()
            });
        }
        let records = Some(builder.build().to_payload().to_bytes().into());
        let partition_data = vec![PartitionProduceData { index: target.1, records }];
        let topic_data = vec![TopicProduceData { name: target.0.into(), partition_data, ..Default::default() }];
        let request =
            ProduceRequest { transactional_id: self.name.map(Into::into), acks: -1, timeout_ms: 10_000, topic_data };
        let base = until(|| {
            let answer = site.ask(site.leader(target)?, NAMED_PRODUCE, &request)?;
            let written = &answer.responses[0].partition_responses[0];
            check(written.error_code, &format!("writing to {target:?}")).map(|()| written.base_offset)
        });
        (base..).zip(pairs).map(|(offset, &(key, value))| Record { offset, key, value }).collect()
    }

    /// Adds an offset of the group to the transaction.
    pub fn commit_offset(&self, site: &Site, target: TopicPartition<'_>, committed_offset: i64) {
        use txn_offset_commit::*;
        let partition =
            TxnOffsetCommitRequestPartition { partition_index: target.1, committed_offset, ..Default::default() };
        let request = TxnOffsetCommitRequest {
            transactional_id: self.name.expect("it is transactional").into(),
            group_id: GROUP.into(),
            producer_id: self.id,
            producer_epoch: self.epoch,
            generation_id_or_member_epoch: -1,
            topics: vec![TxnOffsetCommitRequestTopic {
                name: target.0.into(),
                partitions: vec![partition],
                ..Default::default()
            }],
            ..Default::default()
        };
        until(|| {
            let answer = site.ask(site.coordinator(0, GROUP)?, 5, &request)?;
            check(answer.topics[0].partitions[0].error_code, "committing an offset in a transaction")
        });
    }

    /// Ends the transaction, and waits for its markers in these partitions.
    pub fn end(&mut self, site: &Site, committed: bool, targets: &[TopicPartition<'_>]) {
        let ends: Vec<_> = targets.iter().map(|target| site.offset(*target, LATEST)).collect();
        let (name, producer_id, producer_epoch) = (self.name.expect("it is transactional"), self.id, self.epoch);
        let request = end_txn::EndTxnRequest { transactional_id: name.into(), producer_id, producer_epoch, committed };
        (self.id, self.epoch) = until(|| {
            let ended = site.ask(site.coordinator(1, name)?, 5, &request)?;
            check(ended.error_code, "ending a transaction").map(|()| (ended.producer_id, ended.producer_epoch))
        });
        self.sequences.clear();
        for (target, end) in targets.iter().zip(ends) {
            until(|| ensure(site.offset(*target, LATEST) > end, || format!("{target:?} gets no marker")));
        }
    }
}
