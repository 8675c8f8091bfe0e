//! Sends the batches of a request to their leaders, with `acks=all`.
//!
//! A partition has one batch in flight. It is repeated unchanged while the leader changes, so it is stored once. After a batch
//! has failed, the later ones of its partition are not sent.

use super::batches::{BATCH_BYTES_MAX, Unsent};
use super::producers::Lease;
use crate::records::refusal::{Refusal, code};
use crate::records::topic::Topic;
use bytes::Bytes;
use chronik_core::batch::Batch;
use chronik_core::ids::NodeId;
use chronik_kafka::callers::{CallerError, CallerRequests};
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::produce::{
    PartitionProduceData, PartitionProduceResponse, ProduceRequest, ProduceResponse,
};
use futures_util::future::join_all;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// The first version that names topics by id.
const PRODUCE_VERSION: i16 = 13;
/// A batch is not repeated later, so that the answer comes before the usual timeout of clients and proxies, 30 s.
const ATTEMPTS_WITHIN: Duration = Duration::from_secs(20);
/// How long a leader may wait for its followers. After that, another node may lead.
const COMMIT_WITHIN: Duration = Duration::from_secs(5);
const ANSWER_WITHIN: Duration = Duration::from_secs(6);
/// The pauses between attempts double from the first to the second.
const PAUSES: [Duration; 2] = [Duration::from_millis(10), Duration::from_millis(250)];
/// A Produce request takes no further batch above this size, so that it shares the links between nodes with others.
const REQUEST_BYTES_MAX: usize = 2 * BATCH_BYTES_MAX;

/// What has happened to a batch.
pub enum Fate {
    /// With the offset of its first record.
    Stored(i64),
    Refused(Refusal),
    /// It may be stored, or may become so.
    Unknown(Refusal),
}

pub struct Outcome {
    pub partition: i32,
    /// Those of its records in the request.
    pub positions: Vec<usize>,
    pub fate: Fate,
}

/// The batches for one partition.
struct Queue {
    unsent: std::vec::IntoIter<Unsent>,
    /// With the positions of its records.
    current: Option<(Batch, Vec<usize>)>,
    /// Whether an attempt may have stored the current batch.
    is_in_doubt: bool,
}

/// Why an attempt has not stored a batch.
#[derive(Clone)]
struct Failure {
    refusal: Refusal,
    may_have_effect: bool,
    /// Whether another leader may take the batch soon.
    is_repeated: bool,
}

pub struct Sending<'a> {
    requests: &'a CallerRequests,
    producer: Lease<'a>,
    topic: Topic,
    queues: BTreeMap<i32, Queue>,
    outcomes: Vec<Outcome>,
    deadline: Instant,
    /// Whether a batch waits for another attempt.
    has_failed: bool,
}

/// Refuses a caller without the right Write. A request without records puts the denial into this node's audit log.
pub async fn deny(requests: &CallerRequests, topic: &Topic) -> Refusal {
    let request =
        ProduceRequest::to_topic(topic.id, vec![PartitionProduceData { index: 0, records: None }], COMMIT_WITHIN);
    let _ = requests.send(requests.broker.node, &request, PRODUCE_VERSION, ANSWER_WITHIN).await;
    Refusal::kafka(ErrorCode::TOPIC_AUTHORIZATION_FAILED, None, &topic.name)
}

impl<'a> Sending<'a> {
    pub async fn run(
        requests: &'a CallerRequests,
        producer: Lease<'a>,
        topic: Topic,
        batches: BTreeMap<i32, Vec<Unsent>>,
    ) -> Vec<Outcome> {
        let deadline = Instant::now() + ATTEMPTS_WITHIN;
        let queues = BTreeMap::new();
        let mut sending = Self { requests, producer, topic, queues, outcomes: Vec::new(), deadline, has_failed: false };
        for (partition, unsent) in batches {
            sending.advance(partition, Queue { unsent: unsent.into_iter(), current: None, is_in_doubt: false });
        }
        let [mut pause, pause_max] = PAUSES;
        while !sending.queues.is_empty() {
            if std::mem::take(&mut sending.has_failed) {
                tokio::time::sleep(pause).await;
                pause = pause_max.min(2 * pause);
                sending.find_leaders().await;
            }
            sending.attempt().await;
        }
        sending.outcomes
    }

    /// Makes the next batch of a partition the current one.
    fn advance(&mut self, partition: i32, mut queue: Queue) {
        let Some(Unsent { builder, positions }) = queue.unsent.next() else { return };
        let current = Some((self.producer.number(self.topic.id, partition, builder), positions));
        self.queues.insert(partition, Queue { current, is_in_doubt: false, ..queue });
    }

    async fn find_leaders(&mut self) {
        let refusal = match Topic::find(self.requests, &self.topic.name).await {
            Ok(topic) if topic.id == self.topic.id => return self.topic = topic,
            Ok(topic) => Refusal::new(code::RETRY, format!("Topic {} was created again. Try again.", topic.name)),
            Err(refusal) => refusal,
        };
        self.fail_all(refusal);
    }

    fn fail_all(&mut self, refusal: Refusal) {
        while let Some(&partition) = self.queues.keys().next() {
            self.fail(partition, Failure { refusal: refusal.clone(), may_have_effect: false, is_repeated: false });
        }
    }

    /// Sends one request to each leader.
    async fn attempt(&mut self) {
        // A batch that has failed just before the deadline still gets its attempt, and so its own error.
        if Instant::now() >= self.deadline + 2 * PAUSES[1] {
            let why = format!("The records were not sent within {ATTEMPTS_WITHIN:?}. Try again with smaller requests.");
            return self.fail_all(Refusal::new(code::RETRY, why));
        }
        let bytes_max = REQUEST_BYTES_MAX.min(self.requests.broker.config.limits.request_bytes.as_usize() / 2);
        let mut by_leader: BTreeMap<NodeId, (usize, Vec<PartitionProduceData>)> = BTreeMap::new();
        let mut leaderless = Vec::new();
        for (&index, queue) in &self.queues {
            let Some((batch, _)) = &queue.current else { continue };
            match self.topic.leader(index) {
                Ok(leader) => {
                    let (bytes, data) = by_leader.entry(leader).or_default();
                    if data.is_empty() || *bytes + batch.header.size_bytes() <= bytes_max {
                        *bytes += batch.header.size_bytes();
                        let parts = [Bytes::copy_from_slice(&batch.header.to_bytes()), batch.records.clone()];
                        data.push(PartitionProduceData { index, records: Some(parts.into_iter().collect()) });
                    }
                }
                Err(refusal) => leaderless.push((index, refusal)),
            }
        }
        for (partition, refusal) in leaderless {
            self.fail(partition, Failure { refusal, may_have_effect: false, is_repeated: true });
        }
        let (requests, topic_id) = (self.requests, self.topic.id);
        let sent = by_leader.into_iter().map(|(leader, (_, partition_data))| async move {
            let partitions: Vec<i32> = partition_data.iter().map(|data| data.index).collect();
            let request = ProduceRequest::to_topic(topic_id, partition_data, COMMIT_WITHIN);
            (partitions, requests.send(leader, &request, PRODUCE_VERSION, ANSWER_WITHIN).await)
        });
        for (partitions, answer) in join_all(sent).await {
            self.record_answer(partitions, answer);
        }
    }

    fn record_answer(&mut self, partitions: Vec<i32>, answer: Result<ProduceResponse, CallerError>) {
        let responses = match answer {
            Ok(response) => response.responses.into_iter().flat_map(|topic| topic.partition_responses),
            Err(why) => {
                let is_repeated =
                    matches!(why, CallerError::Unreachable(_) | CallerError::Busy(_) | CallerError::Lost(_));
                let failure = Failure { may_have_effect: why.may_have_effect(), is_repeated, refusal: why.into() };
                return partitions.into_iter().for_each(|partition| self.fail(partition, failure.clone()));
            }
        };
        for response in responses {
            let partition = response.index;
            if response.error_code != 0 {
                let failure = self.failure(&response);
                self.fail(partition, failure);
            } else if let Some(mut queue) = self.queues.remove(&partition)
                && let Some((_, positions)) = queue.current.take()
            {
                self.producer.confirm();
                self.outcomes.push(Outcome { partition, positions, fate: Fate::Stored(response.base_offset) });
                self.advance(partition, queue);
            }
        }
    }

    fn failure(&mut self, response: &PartitionProduceResponse) -> Failure {
        let mut error = ErrorCode(response.error_code);
        let (may_have_effect, is_repeated) = match error {
            // The leader may not know the topic yet. This node learns if it was deleted.
            ErrorCode::UNKNOWN_TOPIC_ID | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => {
                error = ErrorCode::NOT_LEADER_OR_FOLLOWER;
                (true, true)
            }
            // A leader also answers so for a batch that it has appended.
            ErrorCode::NOT_LEADER_OR_FOLLOWER | ErrorCode::REQUEST_TIMED_OUT => (true, true),
            ErrorCode::INVALID_PRODUCER_EPOCH => {
                self.producer.fence();
                (false, false)
            }
            // This can last long, and the producer is needed for other topics.
            ErrorCode::NOT_ENOUGH_REPLICAS
            | ErrorCode::TOPIC_AUTHORIZATION_FAILED
            | ErrorCode::INVALID_TOPIC_EXCEPTION
            | ErrorCode::INVALID_RECORD
            | ErrorCode::INVALID_TIMESTAMP
            | ErrorCode::MESSAGE_TOO_LARGE
            | ErrorCode::RECORD_LIST_TOO_LARGE
            | ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER => (false, false),
            _ => (true, false),
        };
        let mut refusal = Refusal::kafka(error, response.error_message.as_deref(), &self.topic.name);
        if let Some(culprit) = response.record_errors.first()
            && let Some((_, positions)) = self.queues.get(&response.index).and_then(|queue| queue.current.as_ref())
            && let Some(position) = positions.get(culprit.batch_index as usize)
        {
            let words = culprit.batch_index_error_message.as_deref().unwrap_or("invalid");
            refusal.message += &format!(" (the record with index {position}: {words})");
        }
        Failure { refusal, may_have_effect, is_repeated }
    }

    /// Ends the batches of a partition, unless the current one gets another attempt.
    fn fail(&mut self, partition: i32, Failure { refusal, may_have_effect, is_repeated }: Failure) {
        let Some(mut queue) = self.queues.remove(&partition) else { return };
        queue.is_in_doubt |= may_have_effect;
        if is_repeated && Instant::now() < self.deadline && self.producer.may_repeat() {
            self.has_failed = true;
            self.queues.insert(partition, queue);
            return;
        }
        let positions = queue.unsent.flat_map(|unsent| unsent.positions).collect();
        let later = Outcome { partition, positions, fate: Fate::Refused(refusal.clone()) };
        let fate = if queue.is_in_doubt { Fate::Unknown(refusal) } else { Fate::Refused(refusal) };
        self.outcomes.extend(queue.current.map(|(_, positions)| Outcome { partition, positions, fate }));
        self.outcomes.push(later);
    }
}
