//! The batches of a producer for one partition: their sequence numbers, and what each answer means.
//!
//! Each record has an id that never changes. Its sequence number is the distance from a base. So the numbers of all waiting
//! batches change with the base: it moves at an abort, and at the first batch of a new epoch.

use chronik_core::ids::NodeId;
use chronik_core::txn::Identity;
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::produce::ProduceResponse;
use futures::future::LocalBoxFuture;
use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

/// A retry has the same records as the first attempt.
#[derive(Debug)]
pub(super) struct Batch {
    /// Its entry in the ledger, and the indexes of its records there.
    pub entry: u64,
    pub record_indexes: Range<u64>,
    pub first_id: i64,
    pub produced: Duration,
    /// The number of attempts that may have stored it, as the client counts them.
    pub retries: u32,
    pub was_sent: bool,
}

impl Batch {
    fn records(&self) -> i64 {
        (self.record_indexes.end - self.record_indexes.start).cast_signed()
    }

    fn last_id(&self) -> i64 {
        self.first_id + self.records() - 1
    }
}

pub(super) struct InFlight {
    pub batch: Batch,
    pub sequence: i64,
    /// Gives `None` if the connection fails.
    pub response: LocalBoxFuture<'static, Option<ProduceResponse>>,
}

/// What the producer must do after an answer.
#[derive(Debug)]
pub(super) enum Reaction {
    /// Report these batches as stored.
    Delivered(Vec<Batch>),
    /// The batch waits again.
    Retry,
    /// The batch waits again, and is sent in a new epoch.
    NewEpoch,
    /// The batch is given up, which leaves a gap in the sequence numbers.
    GivenUp,
    Fatal(ErrorCode),
}

#[derive(Default)]
pub(super) struct Partition {
    /// The batches that wait, by their ids.
    pub queue: VecDeque<Batch>,
    pub in_flight: VecDeque<InFlight>,
    pub leader: Option<NodeId>,
    pub needs_metadata: bool,
    /// Nothing is sent until all batches in flight have an answer.
    pub drains: bool,
    pub retry_at: Duration,
    /// The coordinator has added it to the current transaction.
    pub is_added: bool,
    /// The identity for which the base holds.
    identity: Option<Identity>,
    base_id: i64,
    produced_id: i64,
    acknowledged_id: i64,
    /// The sequence number after the last acknowledged batch, and after the last refused one.
    after_acknowledged: i64,
    after_refused: i64,
}

impl Partition {
    pub fn push(&mut self, entry: u64, record_indexes: Range<u64>, now: Duration) {
        let batch =
            Batch { entry, record_indexes, first_id: self.produced_id + 1, produced: now, retries: 0, was_sent: false };
        self.produced_id = batch.last_id();
        self.queue.push_back(batch);
    }

    /// Takes the next batch to send, with its sequence number. A new identity requires that no batch is in flight.
    pub fn next(&mut self, identity: Identity) -> Option<(Batch, i64)> {
        let batch = self.queue.pop_front()?;
        if self.identity.replace(identity) != Some(identity) {
            self.base_id = batch.first_id;
            self.after_acknowledged = 0;
            self.after_refused = 0;
        }
        let sequence = batch.first_id - self.base_id;
        Some((batch, sequence))
    }

    /// Removes the waiting batches for an abort. Their numbers are used again, although a broker may have stored them.
    /// Returns whether any had been sent.
    pub fn purge(&mut self) -> bool {
        let was_sent = self.queue.iter().any(|batch| batch.was_sent);
        self.base_id += self.queue.drain(..).map(|batch| batch.records()).sum::<i64>();
        was_sent
    }

    /// Handles the answer for a batch that was in flight. `code` is `None` if its connection has failed.
    pub fn answer(&mut self, batch: Batch, sequence: i64, code: Option<ErrorCode>, is_transactional: bool) -> Reaction {
        let after = sequence + batch.records();
        if code == Some(ErrorCode::NONE) {
            return self.stored(batch, sequence);
        }
        let follows_refused = std::mem::replace(&mut self.after_refused, after) == sequence;
        let Some(code) = code else {
            self.needs_metadata = true;
            return self.retry(batch, 1);
        };
        match code {
            ErrorCode::DUPLICATE_SEQUENCE_NUMBER => {
                self.after_acknowledged = after;
                Reaction::Delivered(vec![batch])
            }
            // An earlier batch has failed.
            ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER if sequence > self.after_acknowledged => {
                self.retry(batch, 0);
                Reaction::NewEpoch
            }
            ErrorCode::UNKNOWN_PRODUCER_ID if is_transactional || (batch.retries == 0 && follows_refused) => {
                self.retry(batch, 0);
                Reaction::NewEpoch
            }
            ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER | ErrorCode::UNKNOWN_PRODUCER_ID => Reaction::Fatal(code),
            ErrorCode::INVALID_PRODUCER_EPOCH if is_transactional => Reaction::Fatal(code),
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
            | ErrorCode::LEADER_NOT_AVAILABLE
            | ErrorCode::NOT_LEADER_OR_FOLLOWER
            | ErrorCode::BROKER_NOT_AVAILABLE
            | ErrorCode::REPLICA_NOT_AVAILABLE
            | ErrorCode::COORDINATOR_NOT_AVAILABLE
            | ErrorCode::NOT_COORDINATOR
            | ErrorCode::KAFKA_STORAGE_ERROR => {
                self.needs_metadata = true;
                self.retry(batch, u32::from(code == ErrorCode::KAFKA_STORAGE_ERROR))
            }
            ErrorCode::REQUEST_TIMED_OUT
            | ErrorCode::NOT_ENOUGH_REPLICAS
            | ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND
            | ErrorCode::CORRUPT_MESSAGE
            | ErrorCode::COORDINATOR_LOAD_IN_PROGRESS => self.retry(batch, 1),
            // This includes errors that Java's producer retries.
            _ => Reaction::GivenUp,
        }
    }

    fn retry(&mut self, mut batch: Batch, attempts: u32) -> Reaction {
        batch.retries += attempts;
        self.drains = true;
        let index = self.queue.partition_point(|waiting| waiting.first_id < batch.first_id);
        self.queue.insert(index, batch);
        Reaction::Retry
    }

    fn stored(&mut self, batch: Batch, sequence: i64) -> Reaction {
        let follows_acknowledged = self.acknowledged_id >= batch.first_id - 1;
        if follows_acknowledged && sequence != self.after_acknowledged && sequence == self.after_refused {
            // The client expects an error for a batch behind a refused one.
            return Reaction::Fatal(ErrorCode::NONE);
        }
        let after = sequence + batch.records();
        if self.after_refused == self.after_acknowledged {
            self.after_refused = after;
        }
        self.after_acknowledged = after;
        self.acknowledged_id = self.acknowledged_id.max(batch.last_id());
        // The client concludes that the earlier batches are stored, too.
        let earlier = self.queue.partition_point(|waiting| waiting.first_id < batch.first_id);
        Reaction::Delivered(self.queue.drain(..earlier).chain([batch]).collect())
    }
}
