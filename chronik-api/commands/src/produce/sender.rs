//! Sends batches to the leaders of their partitions.
//!
//! With acks=all, this is an idempotent producer: a batch that is sent again has the same sequence number, and the broker
//! appends it once. Otherwise a batch is retried only after a response that proves that it was not appended. After a missing
//! response it may have been appended, and a retry could duplicate records.
//!
//! If a broker refuses a batch because of its records or its size, the batch is split until the records that the broker
//! accepts are written and the first one that it refuses is found.

use bytes::Bytes;
use chronik_client::compression::deflate;
use chronik_client::{Client, ClientError, To, Topic, check};
use chronik_core::batch::{Batch, Builder, Compression, RecordOut, Records, sequence_after};
use chronik_core::ids::ProducerId;
use chronik_core::time::Timestamp;
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::init_producer_id::InitProducerIdRequest;
use chronik_proto_kafka::api::produce::{
    PartitionProduceData, PartitionProduceResponse, ProduceRequest, TopicProduceData,
};
use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::time::{Duration, Instant};

/// The pause before a retry.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Acks {
    /// None: records may be lost without an error
    #[value(name = "0")]
    None,
    /// The leader
    #[value(name = "1")]
    Leader,
    /// All in-sync replicas
    #[value(name = "all")]
    All,
}

impl Acks {
    fn wire(self) -> i16 {
        match self {
            Self::None => 0,
            Self::Leader => 1,
            Self::All => -1,
        }
    }
}

/// The line that a record comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Line {
    /// Starting at one.
    pub number: u64,
    pub bytes: usize,
}

/// A batch of one partition, with the line of each record.
#[derive(Debug)]
pub(super) struct LineBatch {
    records: Builder,
    lines: Vec<Line>,
}

impl Default for LineBatch {
    fn default() -> Self {
        Self { records: Builder::new(now()), lines: Vec::new() }
    }
}

impl LineBatch {
    pub fn push(&mut self, line: Line, key: Option<&[u8]>, value: Option<&[u8]>) {
        self.records.push(&RecordOut { timestamp: Some(now()), key, value, headers: &[] });
        self.lines.push(line);
    }

    /// The uncompressed size.
    pub fn size_bytes(&self) -> usize {
        self.records.size_bytes()
    }
}

fn now() -> Timestamp {
    chronik_client::now()
}

/// A finished batch.
#[derive(Debug)]
struct Outgoing {
    batch: Batch,
    lines: Vec<Line>,
    /// The batch as it is sent, compressed.
    compressed: Batch,
    /// It was sent, and the broker has not said whether it was appended.
    may_be_written: bool,
}

impl Outgoing {
    fn new(batch: LineBatch, codec: Compression) -> std::io::Result<Self> {
        let LineBatch { records, lines } = batch;
        let batch = records.build();
        let records = deflate(codec, &batch.records, None)?;
        let compressed = batch.clone().with_records(codec, records);
        Ok(Self { compressed, batch, lines, may_be_written: false })
    }

    fn first_line(&self) -> u64 {
        self.lines.first().map_or(0, |line| line.number)
    }

    /// Splits the batch before the record with this index.
    fn split(&self, at: usize, codec: Compression) -> std::io::Result<[Self; 2]> {
        let mut parts = [LineBatch::default(), LineBatch::default()];
        // The records come from a builder, so they are valid.
        for ((index, record), line) in Records::new(&self.batch.records).flatten().enumerate().zip(&self.lines) {
            let part = &mut parts[usize::from(index >= at)];
            let timestamp = Timestamp(self.batch.header.base_timestamp.0.saturating_add(record.timestamp_delta));
            part.records.push(&RecordOut {
                timestamp: Some(timestamp),
                key: record.key,
                value: record.value,
                headers: &[],
            });
            part.lines.push(*line);
        }
        let [before, after] = parts;
        Ok([Self::new(before, codec)?, Self::new(after, codec)?])
    }
}

/// What has been written so far.
#[derive(Debug, Default)]
pub(super) struct Written {
    pub records: u64,
    pub bytes: u64,
    pub batches: u64,
    /// Partition → base offset of its last batch, or −1 with acks=0.
    pub offsets: BTreeMap<i32, i64>,
}

impl Written {
    fn add(&mut self, partition: i32, offset: i64, batch: Option<Outgoing>) {
        let lines = batch.map(|batch| batch.lines).unwrap_or_default();
        self.records += lines.len() as u64;
        self.bytes += lines.iter().map(|line| line.bytes as u64).sum::<u64>();
        self.batches += 1;
        self.offsets.insert(partition, offset);
    }
}

/// The first line that was not written. All lines before it were.
#[derive(Debug)]
pub(super) struct Unwritten {
    pub line: u64,
    /// Whether it is certain that the line was not written.
    pub is_certain: bool,
    pub why: String,
}

/// The batches of each partition that are not written yet, in order.
#[derive(Default)]
struct Queues {
    waiting: BTreeMap<i32, VecDeque<Outgoing>>,
    unwritten: Option<Unwritten>,
}

impl Queues {
    /// Gives up these partitions.
    fn give_up(&mut self, partitions: &[i32], is_certain: bool, why: &dyn fmt::Display) {
        for batches in partitions.iter().filter_map(|partition| self.waiting.remove(partition)) {
            let Some(first) = batches.front() else { continue };
            let (line, is_certain) = (first.first_line(), is_certain && !first.may_be_written);
            if self.unwritten.as_ref().is_none_or(|earlier| line < earlier.line) {
                self.unwritten = Some(Unwritten { line, is_certain, why: why.to_string() });
            }
        }
    }

    /// Splits the first batch of a partition, which was refused, before the record with the index `wrong`, or else in the
    /// middle. If that is its first record, it gives up the partition and returns false.
    fn split_first(&mut self, partition: i32, wrong: Option<usize>, codec: Compression, why: &ClientError) -> bool {
        let Some(batches) = self.waiting.get_mut(&partition) else { return false };
        let Some(batch) = batches.pop_front() else { return false };
        let at = wrong.unwrap_or(batch.lines.len() / 2);
        let parts = if at == 0 { None } else { batch.split(at, codec).ok() };
        let Some([before, after]) = parts else {
            batches.push_front(batch);
            self.give_up(&[partition], true, why);
            return false;
        };
        batches.push_front(after);
        batches.push_front(before);
        true
    }

    /// Notes that the first batches of these partitions may have been appended.
    fn note_unknown(&mut self, partitions: &[i32]) {
        for partition in partitions {
            if let Some(first) = self.waiting.get_mut(partition).and_then(VecDeque::front_mut) {
                first.may_be_written = true;
            }
        }
    }

    fn first(&self, partition: i32) -> Option<&Outgoing> {
        self.waiting.get(&partition)?.front()
    }

    fn take_first(&mut self, partition: i32) -> Option<Outgoing> {
        let batches = self.waiting.get_mut(&partition)?;
        let first = batches.pop_front();
        if batches.is_empty() {
            self.waiting.remove(&partition);
        }
        first
    }
}

/// What makes repeated batches recognizable.
#[derive(Debug)]
struct Identity {
    id: ProducerId,
    epoch: i16,
    /// Partition → sequence number of its next record.
    next: BTreeMap<i32, i32>,
}

impl Identity {
    /// `None` if the broker gives none, for example because the user may not write to any topic.
    fn ask(client: &mut Client) -> Option<Self> {
        let request = InitProducerIdRequest {
            transaction_timeout_ms: i32::MAX,
            producer_id: -1,
            producer_epoch: -1,
            ..Default::default()
        };
        let given = client.retry(|client| {
            let given = client.ask(To::Any, &request)?;
            check(given.error_code, None, || "asking for a producer id".into()).map(|()| given)
        });
        let given = given.ok()?;
        Some(Self { id: ProducerId(given.producer_id), epoch: given.producer_epoch, next: BTreeMap::new() })
    }

    fn next(&self, partition: i32) -> i32 {
        self.next.get(&partition).copied().unwrap_or(0)
    }
}

/// Sends lines, and counts what was written.
pub(super) struct Sender<'c> {
    client: &'c mut Client,
    pub topic: Topic,
    codec: Compression,
    acks: Acks,
    timeout: Duration,
    /// Only with acks=all. With fewer, a new leader may lack batches that were acknowledged, and refuse the next ones.
    identity: Option<Identity>,
    pub written: Written,
    /// The size at which batches are accepted, if a larger one was refused.
    pub accepted_bytes: Option<usize>,
}

impl<'c> Sender<'c> {
    pub fn new(client: &'c mut Client, topic: Topic, codec: Compression, acks: Acks, timeout: Duration) -> Self {
        let identity = if acks == Acks::All { Identity::ask(client) } else { None };
        Self { client, topic, codec, acks, timeout, identity, written: Written::default(), accepted_bytes: None }
    }

    /// Sends all batches, as far as the brokers accept them.
    pub fn send(&mut self, batches: BTreeMap<i32, LineBatch>) -> Result<(), Unwritten> {
        let mut queues = Queues::default();
        for (partition, batch) in batches {
            let line = batch.lines.first().map_or(0, |line| line.number);
            let batch = Outgoing::new(batch, self.codec);
            let batch = batch.map_err(|why| Unwritten { line, is_certain: true, why: why.to_string() })?;
            queues.waiting.insert(partition, VecDeque::from([batch]));
        }
        let mut until = Instant::now() + self.timeout;
        while !queues.waiting.is_empty() {
            let mut failed = Vec::new();
            let mut by_leader: BTreeMap<i32, Vec<i32>> = BTreeMap::new();
            for partition in queues.waiting.keys() {
                let leader = self.topic.leaders.get(partition).copied().unwrap_or(-1);
                by_leader.entry(leader).or_default().push(*partition);
            }
            for (leader, partitions) in by_leader {
                failed.extend(self.send_first(leader, &partitions, &mut queues));
            }
            if failed.is_empty() {
                until = Instant::now() + self.timeout;
                continue;
            }
            if Instant::now() >= until {
                failed.iter().for_each(|(partitions, why)| queues.give_up(partitions, true, why));
                continue;
            }
            std::thread::sleep(RETRY_PAUSE);
            // If this fails, so does the next attempt.
            if let Ok(described) = self.client.describe_topic(&self.topic.name, false) {
                self.topic = Topic::new(&self.topic.name, &described);
            }
        }
        queues.unwritten.map_or(Ok(()), Err)
    }

    /// Sends the first batch of each of these partitions. Returns those that were not written and may be repeated.
    fn send_first(&mut self, leader: i32, partitions: &[i32], queues: &mut Queues) -> Vec<(Vec<i32>, ClientError)> {
        let topic = self.topic.name.clone();
        let doing = |partition: i32| format!("producing to {topic} partition {partition}");
        if leader < 0 {
            let without_leader = |partition: &i32| (vec![*partition], ClientError::not_yet(&doing(*partition)));
            return partitions.iter().map(without_leader).collect();
        }
        let request = self.request(partitions, queues);
        if self.acks == Acks::None {
            match self.client.tell(To::Node(leader), &request) {
                Ok(()) => partitions.iter().for_each(|at| self.written.add(*at, -1, queues.take_first(*at))),
                Err(why) => queues.give_up(partitions, false, &why),
            }
            return Vec::new();
        }
        let answer = match self.client.ask_waiting(To::Node(leader), &request, i16::MAX, self.timeout) {
            Ok(answer) => answer,
            Err(
                why @ (ClientError::Unreachable { .. }
                | ClientError::UnreachableNode { .. }
                | ClientError::NodeDown { .. }),
            ) => {
                return vec![(partitions.to_vec(), why)];
            }
            Err(why @ (ClientError::Closed { .. } | ClientError::TimedOut { .. } | ClientError::Broken { .. }))
                if self.identity.is_some() =>
            {
                queues.note_unknown(partitions);
                return vec![(partitions.to_vec(), why)];
            }
            Err(why) => {
                queues.give_up(partitions, false, &why);
                return Vec::new();
            }
        };
        let mut answers: BTreeMap<i32, PartitionProduceResponse> = BTreeMap::new();
        for at in answer.responses.into_iter().flat_map(|topic| topic.partition_responses) {
            answers.insert(at.index, at);
        }
        let mut failed = Vec::new();
        for partition in partitions {
            let Some(at) = answers.remove(partition) else {
                queues.give_up(
                    &[*partition],
                    false,
                    &format!("{}: the broker's answer is incomplete", doing(*partition)),
                );
                continue;
            };
            let is_repeated = queues.first(*partition).is_some_and(|batch| batch.may_be_written);
            let checked = match ErrorCode(at.error_code) {
                // The first attempt was appended, too long ago for its offset to be known.
                ErrorCode::DUPLICATE_SEQUENCE_NUMBER if is_repeated => Ok(()),
                _ => check(at.error_code, at.error_message.as_ref(), || doing(*partition)),
            };
            let Err(why) = checked else {
                self.note_written(*partition, at.base_offset, queues.take_first(*partition));
                continue;
            };
            match ErrorCode(at.error_code) {
                ErrorCode::MESSAGE_TOO_LARGE | ErrorCode::RECORD_LIST_TOO_LARGE if !is_repeated => {
                    let bytes = queues.first(*partition).map(|batch| batch.batch.header.size_bytes() / 2);
                    if queues.split_first(*partition, None, self.codec, &why) {
                        self.accepted_bytes = bytes;
                    }
                }
                ErrorCode::INVALID_RECORD | ErrorCode::INVALID_TIMESTAMP if !is_repeated => {
                    // Newer brokers say which records are wrong.
                    let wrong = at.record_errors.iter().filter_map(|one| usize::try_from(one.batch_index).ok()).min();
                    queues.split_first(*partition, wrong, self.codec, &why);
                }
                ErrorCode::UNKNOWN_SERVER_ERROR => queues.give_up(&[*partition], false, &why),
                // These do not prove that the batch was not appended.
                ErrorCode::REQUEST_TIMED_OUT
                | ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND
                | ErrorCode::NETWORK_EXCEPTION
                | ErrorCode::KAFKA_STORAGE_ERROR => {
                    queues.note_unknown(&[*partition]);
                    match self.identity {
                        Some(_) => failed.push((vec![*partition], why)),
                        None => queues.give_up(&[*partition], false, &why),
                    }
                }
                code if code.is_retriable() => failed.push((vec![*partition], why)),
                _ => queues.give_up(&[*partition], true, &why),
            }
        }
        failed
    }

    fn note_written(&mut self, partition: i32, offset: i64, batch: Option<Outgoing>) {
        if let (Some(identity), Some(batch)) = (&mut self.identity, &batch) {
            let next = sequence_after(identity.next(partition), batch.batch.header.records_count);
            identity.next.insert(partition, next);
        }
        self.written.add(partition, offset, batch);
    }

    fn request(&self, partitions: &[i32], queues: &Queues) -> ProduceRequest {
        let data = partitions.iter().filter_map(|index| Some((*index, &queues.first(*index)?.compressed)));
        let data = data.map(|(index, batch)| {
            let mut header = batch.header;
            if let Some(identity) = &self.identity {
                (header.producer_id, header.producer_epoch) = (identity.id, identity.epoch);
                header.base_sequence = identity.next(index);
                header.crc = header.checksum(&batch.records);
            }
            let parts = [Bytes::copy_from_slice(&header.to_bytes()), batch.records.clone()];
            PartitionProduceData { index, records: Some(parts.into_iter().collect()) }
        });
        ProduceRequest {
            transactional_id: None,
            acks: self.acks.wire(),
            timeout_ms: i32::try_from(self.timeout.as_millis()).unwrap_or(i32::MAX),
            topic_data: vec![TopicProduceData {
                name: self.topic.name.as_str().into(),
                topic_id: self.topic.id,
                partition_data: data.collect(),
            }],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outgoing(lines: &[&str], codec: Compression) -> Outgoing {
        let mut batch = LineBatch::default();
        for (number, line) in (1..).zip(lines) {
            batch.push(Line { number, bytes: line.len() }, None, Some(line.as_bytes()));
        }
        Outgoing::new(batch, codec).expect("memory takes it")
    }

    #[test]
    fn a_compressed_batch_is_intact_and_has_the_same_records() {
        use Compression::{Gzip, Lz4, None, Snappy, Zstd};
        for codec in [None, Gzip, Snappy, Lz4, Zstd] {
            let Outgoing { batch, compressed, .. } = outgoing(&["x".repeat(4_000).as_str()], codec);
            assert!(compressed.is_intact());
            assert_eq!(compressed.header.attributes.compression(), Some(codec));
            let inflated =
                chronik_client::compression::inflate(codec, &compressed.records, 1 << 20).expect("it is whole");
            assert_eq!(inflated, batch.records);
        }
    }

    #[test]
    fn a_refused_batch_is_split_until_its_wrong_record_is_found() {
        let why = ClientError::not_yet("producing");
        for (wrong, first) in [(None, 2), (Some(3), 3)] {
            let mut queues = Queues::default();
            queues.waiting.insert(0, VecDeque::from([outgoing(&["a", "b", "c", "d"], Compression::None)]));
            assert!(queues.split_first(0, wrong, Compression::None, &why));
            let before = queues.take_first(0).expect("the first part");
            assert_eq!((before.first_line(), before.lines.len()), (1, first));
            let values: Vec<_> = Records::new(&before.batch.records).flatten().filter_map(|one| one.value).collect();
            assert_eq!(values, [&b"a"[..], b"b", b"c"][..first]);
            while queues.split_first(0, None, Compression::None, &why) {}
            let unwritten = queues.unwritten.expect("the first of the rest is wrong");
            assert_eq!((unwritten.line, unwritten.is_certain), (first as u64 + 1, true));
            assert!(queues.waiting.is_empty());
        }
    }
}
