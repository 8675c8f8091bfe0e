//! Writes records to one topic.
//!
//! Records are collected in one batch per partition. The batches go to all leaders at once, and the next ones are filled
//! while these are in flight. Records without a key share a partition until their batch is sent: distributing single
//! records would create batches with one record.
//!
//! With [`Acks::All`] the producer is idempotent: a batch that is sent again has the same sequence number, and the broker
//! appends it once. Otherwise a batch is retried only after a response that proves that it was not appended. After a missing
//! response it may have been appended, and a retry could duplicate records.
//!
//! If a broker refuses a batch because of its records or its size, the batch is split until the records that the broker
//! accepts are written and the first one that it refuses is found.
//!
//! **Invariant:** an error names the first record that was not written. All records before it were written.

mod batches;

use crate::fetcher::millis;
use crate::partitioner::partition_of_key;
use crate::{Client, ClientError, Pending, Retries, Role, To, Topic, check};
use batches::{Filling, Outgoing, RecordContext};
use chronik_core::batch::{Compression, RecordOut, sequence_after};
use chronik_core::ids::ProducerId;
use chronik_proto_kafka::api::describe_configs::{DescribeConfigsRequest, DescribeConfigsResource};
use chronik_proto_kafka::api::init_producer_id::InitProducerIdRequest;
use chronik_proto_kafka::api::produce::{PartitionProduceResponse, ProduceRequest, TopicProduceData};
use chronik_proto_kafka::{ErrorCode, Request};
use std::collections::BTreeMap;
use std::mem::take;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The uncompressed size at which a partition's batch is sent: much less than Kafka's default of `max.message.bytes`.
const BATCH_BYTES: usize = 512 << 10;

/// The size of all batches together at which they are sent, regardless of the number of partitions.
const REQUEST_BYTES: usize = 4 << 20;

/// The maximum size of a record, and of a header, without its key and value.
const OVERHEAD_BYTES: usize = 40;

/// The age at which the producer reads the partitions and the limit of its topic again, before it begins new batches.
const TOPIC_AGE_MAX: Duration = Duration::from_secs(2);

/// Which replicas must store a record before it counts as written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acks {
    None = 0,
    Leader = 1,
    All = -1,
}

/// Where a record comes from, in the caller's terms: for example a line and its length.
#[derive(Clone, Copy, Debug, Default)]
pub struct Origin {
    pub number: u64,
    pub bytes: usize,
}

/// What has been written so far.
#[derive(Debug, Default)]
pub struct Written {
    pub records: u64,
    /// The sum of [`Origin::bytes`].
    pub bytes: u64,
    pub batches: u64,
    /// Partition → base offset of its last batch, or −1 if no broker has answered.
    pub offsets: BTreeMap<i32, i64>,
}

/// The first record that was not written. The producer has dropped it, and all others that are not written.
#[derive(Debug)]
pub struct Unwritten {
    /// Its [`Origin::number`].
    pub number: u64,
    /// Whether it is certain that the record was not written.
    pub is_certain: bool,
    /// The records after it that were written, to other partitions.
    pub later: u64,
    pub why: Arc<ClientError>,
}

/// A request that was sent, `None` if it has no response, or why it was not sent.
type Sent = Result<Option<Pending<ProduceRequest>>, ClientError>;

/// A producer for one topic. All calls must get the same client, which may serve others, too.
pub struct Producer {
    topic: Topic,
    codec: Compression,
    acks: Acks,
    /// The id and the epoch. Only with acks=all: with fewer, a new leader may lack batches that were acknowledged, and
    /// refuse the next ones.
    identity: Option<(ProducerId, i16)>,
    /// Partition → sequence number of its next record. `None`: the next request needs a new identity.
    sequences: Option<BTreeMap<i32, i32>>,
    /// The size at which a batch is sent. A single larger record is a batch, too.
    batch_bytes: usize,
    /// Selects the partition for records without a key.
    turn: usize,
    unkeyed_partition: i32,
    pushed: u64,
    filling: BTreeMap<i32, Filling>,
    filling_bytes: usize,
    /// The batches for the next requests, at most one for each partition.
    waiting: Vec<Outgoing>,
    in_flight: Vec<(Vec<Outgoing>, Sent)>,
    /// The first record that was given up, whether it may be written, and why.
    failed: Option<(RecordContext, bool, Arc<ClientError>)>,
    written: Written,
    looked_at: Instant,
    is_deleted: bool,
    may_read_limit: bool,
    /// Requests ask for a response until their batches are written, although the producer has acks=0.
    confirms: bool,
}

impl Producer {
    /// With `create`, the broker may create a missing topic.
    pub fn new(
        client: &mut Client,
        topic: &str,
        create: bool,
        codec: Compression,
        acks: Acks,
    ) -> Result<Self, ClientError> {
        let mut producer = Self {
            topic: Topic::new(topic, &client.describe_topic(topic, create)?),
            codec,
            acks,
            identity: None,
            sequences: None,
            batch_bytes: BATCH_BYTES,
            // Otherwise all short runs would choose the same partition.
            turn: getrandom::u32().unwrap_or(0) as usize,
            unkeyed_partition: 0,
            pushed: 0,
            filling: BTreeMap::new(),
            filling_bytes: 0,
            waiting: Vec::new(),
            in_flight: Vec::new(),
            failed: None,
            written: Written::default(),
            looked_at: Instant::now(),
            is_deleted: false,
            may_read_limit: true,
            confirms: false,
        };
        producer.read_limit(client);
        producer.choose_unkeyed_partition();
        Ok(producer)
    }

    pub fn topic(&self) -> &Topic {
        &self.topic
    }

    pub fn written(&self) -> &Written {
        &self.written
    }

    /// **Copies** a record into a batch, and sends the batches before it if they are full. Without a partition, its key
    /// chooses one. Without a time, it gets the present one.
    pub fn push(
        &mut self,
        client: &mut Client,
        partition: Option<i32>,
        record: &RecordOut<'_>,
        origin: Origin,
    ) -> Result<(), Unwritten> {
        let size = |key: Option<&[u8]>, value: Option<&[u8]>| {
            OVERHEAD_BYTES + key.map_or(0, <[u8]>::len) + value.map_or(0, <[u8]>::len)
        };
        let headers = record.headers.iter().map(|(key, value)| size(Some(key), *value));
        let bytes = size(record.key, record.value) + headers.sum::<usize>();
        let mut chosen = self.choose(partition, record.key);
        let is_full =
            self.filling.get(&chosen).is_some_and(|batch| batch.records.size_bytes() + bytes > self.batch_bytes);
        if is_full || self.filling_bytes + bytes > REQUEST_BYTES {
            self.send(client)?;
        }
        if self.filling.is_empty() {
            if self.looked_at.elapsed() >= TOPIC_AGE_MAX {
                self.settle(client)?;
                self.look(client);
            }
            chosen = self.choose(partition, record.key);
        }
        let time = record.timestamp.unwrap_or_else(chronik_wire::now);
        let context = RecordContext { origin, index: self.pushed, has_explicit_partition: partition.is_some() };
        let batch = self.filling.entry(chosen).or_insert_with(|| Filling::new(time));
        batch.push(context, &RecordOut { timestamp: Some(time), ..*record });
        self.filling_bytes += bytes;
        self.pushed += 1;
        Ok(())
    }

    /// Waits until all records are written.
    pub fn flush(&mut self, client: &mut Client) -> Result<(), Unwritten> {
        self.send(client)?;
        self.settle(client)
    }

    fn choose(&self, partition: Option<i32>, key: Option<&[u8]>) -> i32 {
        let count = i32::try_from(self.topic.leaders.len()).unwrap_or(i32::MAX).max(1);
        partition.or_else(|| key.map(|key| partition_of_key(key, count))).unwrap_or(self.unkeyed_partition)
    }

    /// Partitions without a leader are left out, since they would have to be waited for.
    fn choose_unkeyed_partition(&mut self) {
        let led: Vec<i32> = self.topic.leaders.iter().filter(|(_, leader)| **leader >= 0).map(|(at, _)| *at).collect();
        self.unkeyed_partition = led.get(self.turn % led.len().max(1)).copied().unwrap_or(0);
    }

    /// Waits until the batches in flight are written, and sends the next ones.
    fn send(&mut self, client: &mut Client) -> Result<(), Unwritten> {
        self.settle(client)?;
        self.turn = self.turn.wrapping_add(usize::from(!self.filling.is_empty()));
        self.choose_unkeyed_partition();
        self.finish_batches();
        self.transmit(client);
        Ok(())
    }

    fn finish_batches(&mut self) {
        self.filling_bytes = 0;
        self.waiting.extend(take(&mut self.filling).into_iter().map(|(at, batch)| batch.finish(at, None)));
    }

    /// Sends the waiting batches to their leaders.
    fn transmit(&mut self, client: &mut Client) {
        self.record_closed_connections(client);
        let acks = if self.confirms { Acks::Leader } else { self.acks };
        let mut by_leader: BTreeMap<i32, Vec<Outgoing>> = BTreeMap::new();
        for batch in take(&mut self.waiting) {
            match self.topic.leaders.get(&batch.partition) {
                Some(leader) => by_leader.entry(*leader).or_default().push(batch),
                None => {
                    let last = self.topic.leaders.len().saturating_sub(1);
                    let why = self.unknown(&batch, format!("the topic has only the partitions 0 to {last}"));
                    self.give_up(&batch, Arc::new(why));
                }
            }
        }
        for (leader, batches) in by_leader {
            let sent = self.request(client, leader, &batches, acks);
            self.in_flight.push((batches, sent));
        }
    }

    fn request(&mut self, client: &mut Client, leader: i32, batches: &[Outgoing], acks: Acks) -> Sent {
        match batches.first() {
            Some(batch) if self.is_deleted => return Err(self.unknown(batch, "the topic was deleted".into())),
            Some(batch) if leader < 0 => return Err(ClientError::not_yet(&self.doing(batch))),
            _ => {}
        }
        if self.sequences.is_none() && self.acks == Acks::All {
            self.identity = identity(client);
        }
        let sequences = self.sequences.get_or_insert_default();
        let encode = |batch: &Outgoing| {
            let next = sequences.get(&batch.partition).copied().unwrap_or(0);
            batch.encode(self.codec, self.identity.map(|(id, epoch)| (id, epoch, next)))
        };
        let partition_data = batches.iter().map(encode).collect::<Result<_, _>>()?;
        let (name, topic_id, timeout) = (self.topic.name.as_str().into(), self.topic.id, client.timeout());
        let request = ProduceRequest {
            transactional_id: None,
            acks: acks as i16,
            timeout_ms: millis(timeout),
            topic_data: vec![TopicProduceData { name, topic_id, partition_data }],
        };
        match acks {
            Acks::None => client.tell(To::Node(leader), &request).map(|()| None),
            _ => client.send(To::Node(leader), &request, i16::MAX, timeout).map(Some),
        }
    }

    /// Waits until the batches in flight are written or given up. They are repeated for as long as the client's timeout.
    fn settle(&mut self, client: &mut Client) -> Result<(), Unwritten> {
        let mut retries = Retries::within(client.timeout());
        while !self.in_flight.is_empty() {
            let mut is_repeated = false;
            for (batches, sent) in take(&mut self.in_flight) {
                let response = sent.and_then(|pending| pending.map(|pending| client.receive(pending)).transpose());
                let answers = response.map_err(Arc::new).map(|response| {
                    let all = response?.responses.into_iter().flat_map(|topic| topic.partition_responses);
                    Some(all.map(|answer| (answer.index, answer)).collect::<BTreeMap<_, _>>())
                });
                for batch in batches {
                    let failed = match &answers {
                        Ok(Some(answers)) => self.take_answer(answers.get(&batch.partition), batch),
                        Ok(None) => self.record_written(batch, -1),
                        Err(why) => Some((batch, why.clone())),
                    };
                    is_repeated |= failed.is_some_and(|(batch, why)| self.repeat(batch, why, &retries));
                }
            }
            self.confirms &= !self.waiting.is_empty();
            if is_repeated {
                retries.pause();
                self.look(client);
            }
            self.transmit(client);
            if !is_repeated {
                retries = Retries::within(client.timeout());
            }
        }
        let Some((first, may_be_written, why)) = self.failed.take() else { return Ok(()) };
        // The sequence numbers of a batch that was given up may be used.
        (self.sequences, self.pushed, self.filling_bytes) = (None, self.written.records, 0);
        self.filling.clear();
        let later = self.written.records.saturating_sub(first.index);
        Err(Unwritten { number: first.origin.number, is_certain: !may_be_written, later, why })
    }

    /// Returns the batch with its error, unless it was written or split.
    fn take_answer(&mut self, answer: Option<&PartitionProduceResponse>, mut batch: Outgoing) -> Failed {
        let (code, message) = match answer {
            Some(answer) => (ErrorCode(answer.error_code), answer.error_message.as_ref().map(|text| text.to_string())),
            None => (ErrorCode::UNKNOWN_SERVER_ERROR, Some("the broker's answer is incomplete".into())),
        };
        let bytes = batch.batch.header.size_bytes();
        // Newer brokers say which records are wrong.
        let errors = answer.iter().flat_map(|answer| &answer.record_errors);
        let wrong = errors.filter_map(|one| usize::try_from(one.batch_index).ok()).min();
        match (code, batch.may_be_written) {
            // A duplicate was appended by the first attempt, too long ago for its offset to be known.
            (ErrorCode::NONE, _) | (ErrorCode::DUPLICATE_SEQUENCE_NUMBER, true) => {
                return self.record_written(batch, answer.map_or(-1, |answer| answer.base_offset));
            }
            (ErrorCode::MESSAGE_TOO_LARGE | ErrorCode::RECORD_LIST_TOO_LARGE, false) if batch.split(None) => {
                self.batch_bytes = self.batch_bytes.min(bytes / 2);
            }
            (ErrorCode::INVALID_RECORD | ErrorCode::INVALID_TIMESTAMP, false) if batch.split(wrong) => {}
            _ => {
                let doing = self.doing(&batch);
                return Some((batch, Arc::new(ClientError::Refused { doing, code, message })));
            }
        }
        self.waiting.push(batch);
        None
    }

    fn record_written(&mut self, batch: Outgoing, offset: i64) -> Failed {
        let next = self.sequences.get_or_insert_default().entry(batch.partition).or_default();
        *next = sequence_after(*next, batch.batch.header.records_count);
        self.written.records += batch.contexts.len() as u64;
        self.written.bytes += batch.contexts.iter().map(|context| context.origin.bytes as u64).sum::<u64>();
        self.written.batches += 1;
        self.written.offsets.insert(batch.partition, offset);
        self.waiting.extend(batch.rest.map(|rest| *rest));
        None
    }

    /// Lets a failed batch wait for another attempt, or gives it up and returns false.
    fn repeat(&mut self, mut batch: Outgoing, why: Arc<ClientError>, retries: &Retries) -> bool {
        batch.may_be_written |= may_be_appended(&why);
        // Where requests have the topic's name and not its id, this is the first sign of a topic that was created again.
        let is_stranger =
            matches!(why.code(), Some(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER | ErrorCode::UNKNOWN_PRODUCER_ID));
        let may_pass = why.is_transient() || is_stranger;
        let repeats = may_pass && !retries.is_over() && (self.identity.is_some() || !batch.may_be_written);
        if repeats {
            self.waiting.push(batch)
        } else {
            self.give_up(&batch, why)
        }
        repeats
    }

    fn give_up(&mut self, batch: &Outgoing, why: Arc<ClientError>) {
        let first = batch.contexts.first().copied().unwrap_or_default();
        if self.failed.as_ref().is_none_or(|(earlier, ..)| first.index < earlier.index) {
            self.failed = Some((first, batch.may_be_written, why));
        }
    }

    fn doing(&self, batch: &Outgoing) -> String {
        format!("producing to {} partition {}", self.topic.name, batch.partition)
    }

    fn unknown(&self, batch: &Outgoing, why: String) -> ClientError {
        ClientError::refused(self.doing(batch), ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, why)
    }

    /// Reads the topic again, while nothing is in flight. If that fails, the producer keeps what it knows.
    fn look(&mut self, client: &mut Client) {
        self.record_closed_connections(client);
        let described = client.describe_topic(&self.topic.name, false);
        self.is_deleted =
            described.as_ref().is_err_and(|why| why.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION));
        if let Ok(described) = described {
            let is_new = described.topic_id != self.topic.id;
            self.topic = Topic::new(&self.topic.name, &described);
            self.choose_unkeyed_partition();
            self.read_limit(client);
            if is_new {
                self.begin_again();
            }
        }
        self.looked_at = Instant::now();
    }

    /// With acks=0, a broker that refuses a batch can only close the connection. A response tells whether that was why.
    fn record_closed_connections(&mut self, client: &mut Client) {
        let before = client.connections.len();
        if self.acks == Acks::None {
            client.connections.retain(|_, connection| !connection.is_closed());
        }
        self.confirms |= client.connections.len() < before;
    }

    /// The topic was created again. It knows no sequence numbers, and it may have other partitions.
    fn begin_again(&mut self) {
        self.sequences = None;
        // Records that came after a failed one are not sent.
        self.filling.retain(|_, _| self.failed.is_none());
        self.finish_batches();
        let waiting = take(&mut self.waiting);
        let batches =
            waiting.iter().flat_map(|first| std::iter::successors(Some(first), |batch| batch.rest.as_deref()));
        let mut records: Vec<_> = batches.flat_map(|batch| batch.records().map(|one| (batch.partition, one))).collect();
        records.sort_by_key(|(_, (context, ..))| context.index);
        for (partition, (context, time, record)) in records {
            let chosen = self.choose(context.has_explicit_partition.then_some(partition), record.key);
            self.filling.entry(chosen).or_insert_with(|| Filling::new(time)).copy((context, time, record));
        }
        self.finish_batches();
    }

    /// Reads the topic's `max.message.bytes`. Without the right to do so, refused batches show what is too large.
    fn read_limit(&mut self, client: &mut Client) {
        const TOPIC: i8 = 2;
        if !self.may_read_limit {
            return;
        }
        let (resource_name, configuration_keys) =
            (self.topic.name.as_str().into(), Some(vec!["max.message.bytes".into()]));
        let resources = vec![DescribeConfigsResource { resource_type: TOPIC, resource_name, configuration_keys }];
        let answer = client.ask(To::Any, &DescribeConfigsRequest { resources, ..Default::default() });
        let Some(described) = answer.ok().and_then(|answer| answer.results.into_iter().next()) else { return };
        // Each refusal is an event in the broker's audit log.
        self.may_read_limit = ErrorCode(described.error_code) != ErrorCode::TOPIC_AUTHORIZATION_FAILED;
        if let Some(limit) = described.configs.first().and_then(|config| config.value.as_ref()?.parse().ok()) {
            self.batch_bytes = BATCH_BYTES.min(limit);
        }
    }
}

/// A batch that was not written, with its error.
type Failed = Option<(Outgoing, Arc<ClientError>)>;

/// A producer id with its epoch. `None` if the broker gives none, for example because the user may not write to any topic.
fn identity(client: &mut Client) -> Option<(ProducerId, i16)> {
    let request = InitProducerIdRequest {
        transaction_timeout_ms: i32::MAX,
        producer_id: -1,
        producer_epoch: -1,
        ..Default::default()
    };
    let given = client.call(Role::Fixed(To::Any), &request, |given| {
        check(given.error_code, None, || "asking for a producer id".into()).map(|()| given)
    });
    given.ok().map(|given| (ProducerId(given.producer_id), given.producer_epoch))
}

/// Whether a batch may have been appended in spite of this error.
fn may_be_appended(why: &ClientError) -> bool {
    use ClientError::*;
    match why {
        Closed { api, .. } | TimedOut { api, .. } | Broken { api, .. } | InvalidResponse { api, .. } => {
            *api == ProduceRequest::NAME
        }
        Refused { code, .. } => matches!(
            *code,
            ErrorCode::UNKNOWN_SERVER_ERROR
                | ErrorCode::REQUEST_TIMED_OUT
                | ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND
                | ErrorCode::NETWORK_EXCEPTION
                | ErrorCode::KAFKA_STORAGE_ERROR
        ),
        why => matches!(why, Tls { .. }),
    }
}
