//! Keeps a producer's first batch in a partition from being overtaken.
//!
//! A partition accepts any sequence number from a producer that it does not know: the producer's state may have expired, or
//! the topic may have been created again. But clients send several batches at once. If the first one got a retriable error and
//! the second one were appended, each retry of the first would be out of order. So there are two exceptions:
//!
//! - A partition that has never had records accepts only sequence 0 from a producer whose id was issued after the partition
//!   was created. This producer cannot have written to an earlier partition of the same name.
//! - For [`REMEMBERED_FOR`] after this broker has refused a batch that the client will send again, it refuses the later ones.
//!   After a retriable error, their error is retriable, too. `OUT_OF_ORDER_SEQUENCE_NUMBER` would make librdkafka begin a new
//!   epoch in all partitions, and store again each batch whose outcome it does not know. A later batch that comes again without
//!   the first one does get that error: Java's producer needs it to continue after it has given up a batch.
//!
//! **The log decides about a producer that it knows.** [`Gaps`] then only chooses the error of a batch that is out of order. There is one
//! exception. If a transaction's first batch reuses sequence numbers, the batch behind it may follow the log without a gap. It must not
//! succeed while the first one waits for a retry: librdkafka would conclude that the first one is stored, too, and commit without it.
//!
//! Refusals are kept by the broker and not by the partition: the log may not be open yet, and the topic may be unknown.

use crate::broker::Broker;
use crate::fetch_sessions::TopicRef;
use crate::resolve;
use chronik_core::batch::Header;
use chronik_core::ids::{LogId, Offset, ProducerId};
use chronik_core::names::check_topic_name;
use chronik_core::partition::gaps::{Gaps, REMEMBERED_FOR, REMOVE_EVERY};
use chronik_core::time::Monotonic;
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::produce::{PartitionProduceData, ProduceRequest};
use chronik_replicas::partitions::Partition;
use chronik_runtime::lock;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

/// Further refusals are not remembered. Each takes about 100 bytes.
const REFUSALS_MAX: usize = 20_000;

/// A producer in a partition. The topic is named by its id if this broker knows it.
type Key = (ProducerId, TopicRef, i32);

/// The earliest refused batch of a producer.
#[derive(Clone, Copy)]
struct Refusal {
    epoch: i16,
    sequence: i32,
    is_retriable: bool,
    /// The broker has answered a later batch with [`Awaited::Retry`]. This is the base sequence of the last such batch minus
    /// `sequence`, or 0 if there was none.
    retried_distance: i32,
    until: Monotonic,
}

/// Why a batch must not be appended yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Awaited {
    /// The client sends an earlier batch again, unchanged.
    Retry,
    /// The batch with this sequence number must be appended first.
    Sequence(i32),
}

impl Refusal {
    /// What must be appended before this batch.
    fn awaited_by(&self, header: &Header) -> Option<Awaited> {
        if header.producer_epoch > self.epoch {
            // A client that gives up a batch numbers the others again from 0, in a new epoch. Java's producer sends further
            // batches before it repeats these.
            return (header.base_sequence > 0).then_some(Awaited::Sequence(0));
        }
        if header.producer_epoch < self.epoch {
            return Some(Awaited::Sequence(self.sequence));
        }
        let distance = self.distance_to(header);
        if !(1..i32::MAX / 2).contains(&distance) {
            return None;
        }
        if self.is_retriable && distance > self.retried_distance {
            return Some(Awaited::Retry);
        }
        Some(Awaited::Sequence(self.sequence))
    }

    /// Sequence numbers wrap around.
    fn distance_to(&self, header: &Header) -> i32 {
        header.base_sequence.wrapping_sub(self.sequence) & i32::MAX
    }
}

#[derive(Default)]
struct Refusals {
    by_key: BTreeMap<Key, Refusal>,
    next_removal: Monotonic,
}

/// The recently refused batches.
#[derive(Default)]
pub struct FirstBatches {
    /// Those of all producers.
    gaps: Mutex<Gaps>,
    /// Those that the log would let a later batch overtake.
    refusals: Mutex<Refusals>,
    /// When the last refusal expires, in milliseconds. From then on, appends take no lock here.
    until_ms: AtomicU64,
}

fn millis(time: Monotonic) -> u64 {
    u64::try_from(time.0.as_millis()).unwrap_or(u64::MAX)
}

impl FirstBatches {
    fn has_refusals(&self, now: Monotonic) -> bool {
        millis(now) < self.until_ms.load(Ordering::Relaxed)
    }

    /// What this batch must wait for. Otherwise the refusal is forgotten.
    fn awaited(&self, key: &Key, header: &Header, now: Monotonic) -> Option<Awaited> {
        let mut refusals = lock(&self.refusals);
        let refusal = refusals.by_key.get(key)?;
        if let Some(awaited) = refusal.awaited_by(header).filter(|_| now < refusal.until) {
            return Some(awaited);
        }
        self.forget(&mut refusals, key);
        None
    }

    fn forget(&self, refusals: &mut Refusals, key: &Key) {
        refusals.by_key.remove(key);
        if refusals.by_key.is_empty() {
            self.until_ms.store(0, Ordering::Relaxed);
        }
    }

    /// Whether this batch of a known producer follows a refused one that reuses sequence numbers. Otherwise the refusal is forgotten.
    fn follows_reused(&self, partition: &Partition, header: &Header, now: Monotonic) -> bool {
        let key = (header.producer_id, TopicRef::Id(partition.id().topic), partition.index());
        let Some(refusal) = lock(&self.refusals).by_key.get(&key).copied() else { return false };
        let is_behind = now < refusal.until && refusal.awaited_by(header) == Some(Awaited::Retry);
        if is_behind && partition.reuses_sequence(&Header { base_sequence: refusal.sequence, ..*header }) {
            self.record_retry(&key, header);
            return true;
        }
        self.forget(&mut lock(&self.refusals), &key);
        false
    }

    /// See [`Gaps::grant_retry`].
    pub(super) fn grant_retry(&self, log: LogId, header: &Header, last: i32, now: Monotonic) -> bool {
        lock(&self.gaps).grant_retry(log, header, last, now)
    }

    fn record_gap(&self, log: LogId, header: &Header, code: ErrorCode, now: Monotonic) {
        if code.is_retriable() {
            lock(&self.gaps).record_refused(log, header, now);
        }
    }

    /// Records that this later batch gets [`Awaited::Retry`].
    fn record_retry(&self, key: &Key, header: &Header) {
        if let Some(refusal) = lock(&self.refusals).by_key.get_mut(key) {
            refusal.retried_distance = refusal.distance_to(header);
        }
    }

    fn record(&self, key: Key, header: &Header, code: ErrorCode, now: Monotonic) {
        // Java's producer splits a batch that is too large, and sends the parts with the same sequence numbers.
        let is_retriable = code.is_retriable();
        let comes_again = is_retriable || code == ErrorCode::MESSAGE_TOO_LARGE;
        if self.awaited(&key, header, now).is_some() || !comes_again {
            return;
        }
        let mut refusals = lock(&self.refusals);
        if refusals.next_removal <= now {
            refusals.next_removal = now + REMOVE_EVERY;
            refusals.by_key.retain(|_, refusal| now < refusal.until);
        }
        if refusals.by_key.len() < REFUSALS_MAX {
            let until = now + REMEMBERED_FOR;
            let refusal = Refusal {
                epoch: header.producer_epoch,
                sequence: header.base_sequence,
                is_retriable,
                retried_distance: 0,
                until,
            };
            refusals.by_key.insert(key, refusal);
            self.until_ms.fetch_max(millis(until), Ordering::Relaxed);
        }
    }
}

/// Refuses a batch that would overtake its producer's first one. To be called before each append.
pub(super) fn check(broker: &Broker, partition: &Partition, header: &Header, now: Monotonic) -> Result<(), Awaited> {
    let has_refusals = broker.first_batches.has_refusals(now);
    let may_be_empty = header.base_sequence > 0 && !partition.has_been_produced_to();
    if !(has_refusals || may_be_empty) || !header.is_idempotent() {
        return Ok(());
    }
    if partition.knows_producer(header.producer_id) {
        let may_follow_reused = has_refusals && header.attributes.is_transactional();
        if may_follow_reused && broker.first_batches.follows_reused(partition, header, now) {
            return Err(Awaited::Retry);
        }
        return Ok(());
    }
    for topic in [TopicRef::Id(partition.id().topic), TopicRef::Name(partition.topic().into())] {
        let key = (header.producer_id, topic, partition.index());
        let Some(awaited) = broker.first_batches.awaited(&key, header, now) else { continue };
        if awaited == Awaited::Retry {
            broker.first_batches.record_retry(&key, header);
        }
        return Err(awaited);
    }
    if may_be_empty && is_first_use(broker, partition, header.producer_id) {
        return Err(Awaited::Sequence(0));
    }
    Ok(())
}

/// Whether the partition has never had records, and the producer is newer than the partition.
fn is_first_use(broker: &Broker, partition: &Partition, producer: ProducerId) -> bool {
    let (image, log, status) = (broker.metadata.image(), partition.id(), partition.stored_status());
    // After an unclean election, the log may be empty because the producer's records were lost. A new leader may get its role
    // before the image of its election is published.
    let is_complete = image
        .partition(log.topic, log.partition)
        .is_some_and(|it| it.unclean_epoch.is_none() && it.uncompared.is_empty() && it.leader_epoch == status.epoch);
    is_complete && status.log_end == Offset::ZERO && broker.coordinators.producer_ids.is_newer_than(producer, log.topic)
}

/// Records that a batch for this replica was not appended.
pub(super) fn record_refused(broker: &Broker, partition: &Partition, header: &Header, code: ErrorCode) {
    if !header.is_idempotent() {
        return;
    }
    let now = broker.runtime.monotonic();
    broker.first_batches.record_gap(partition.id(), header, code, now);
    if !partition.knows_producer(header.producer_id) || partition.reuses_sequence(header) {
        let key = (header.producer_id, TopicRef::Id(partition.id().topic), partition.index());
        broker.first_batches.record(key, header, code, now);
    }
}

/// Like [`record_refused`], for a batch that was refused before it reached a replica.
pub(super) fn record_refused_data(broker: &Broker, topic: &TopicRef, data: &PartitionProduceData, code: ErrorCode) {
    let bytes = data.records.as_ref().map(|records| records.to_bytes()).unwrap_or_default();
    let Some(header) = Header::parse_beginning(&bytes).ok().filter(Header::is_idempotent) else { return };
    let topic = match (resolve::topic(&broker.metadata.image(), topic), topic) {
        (Ok(known), _) => match broker.replicas.partitions.get(known.id, data.index) {
            Some(partition) => return record_refused(broker, &partition, &header, code),
            None => {
                // The log may know the producer when it is open.
                let log = LogId { topic: known.id, partition: data.index };
                broker.first_batches.record_gap(log, &header, code, broker.runtime.monotonic());
                TopicRef::Id(known.id)
            }
        },
        // The topic of a running producer was deleted. The client may drop these records and continue after them.
        (Err(_), _) if header.base_sequence != 0 => return,
        (Err(_), TopicRef::Name(name)) if check_topic_name(name).is_err() => return,
        (Err(_), unknown) => unknown.clone(),
    };
    broker.first_batches.record((header.producer_id, topic, data.index), &header, code, broker.runtime.monotonic());
}

/// Records the batches that a fault rule has refused. `is_refused` gets the name of a topic and a partition.
pub fn record_refused_by_rule(
    broker: &Broker,
    request: &ProduceRequest,
    is_refused: impl Fn(&str, i32) -> bool,
    code: ErrorCode,
) {
    let image = broker.metadata.image();
    for data in &request.topic_data {
        let topic = match &*data.name {
            "" => TopicRef::Id(resolve::topic_id(data.topic_id)),
            name => TopicRef::Name(name.into()),
        };
        let name: &str = resolve::topic(&image, &topic).map_or(&data.name, |known| &known.name);
        for partition in data.partition_data.iter().filter(|partition| is_refused(name, partition.index)) {
            record_refused_data(broker, &topic, partition, code);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_core::batch::{Builder, RecordOut};
    use chronik_core::time::Timestamp;
    use std::time::Duration;

    const RETRIABLE: ErrorCode = ErrorCode::NOT_ENOUGH_REPLICAS;
    const START: Monotonic = Monotonic(Duration::ZERO);

    fn key(producer: usize) -> Key {
        (ProducerId(producer as i64), TopicRef::Name("t".into()), 0)
    }

    fn header(epoch: i16, sequence: i32) -> Header {
        let mut builder = Builder::new(Timestamp(1)).idempotent(ProducerId(0), epoch, sequence);
        builder.push(&RecordOut::default());
        builder.build().header
    }

    #[test]
    fn later_batches_wait_until_the_retry_a_new_epoch_a_final_error_or_the_time_limit() {
        let ends: [fn(&FirstBatches) -> Option<Awaited>; 4] = [
            |first| first.awaited(&key(0), &header(0, i32::MAX), START),
            |first| first.awaited(&key(0), &header(1, 0), START),
            |first| first.awaited(&key(0), &header(0, 3), START + REMEMBERED_FOR),
            |first| {
                first.record(key(0), &header(0, i32::MAX), ErrorCode::INVALID_RECORD, START);
                None
            },
        ];
        for end in ends {
            let first = FirstBatches::default();
            first.record(key(0), &header(0, i32::MAX), RETRIABLE, START);
            first.record(key(0), &header(0, 0), RETRIABLE, START);
            first.record(key(0), &header(0, 1), ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER, START);
            assert!(first.has_refusals(START) && !first.has_refusals(START + REMEMBERED_FOR));
            assert_eq!(first.awaited(&key(0), &header(0, 0), START), Some(Awaited::Retry));
            assert_eq!(first.awaited(&key(0), &header(1, 3), START), Some(Awaited::Sequence(0)), "a new epoch");
            assert_eq!(first.awaited(&key(1), &header(0, 0), START), None, "another producer");
            assert_eq!(end(&first), None);
            assert!(!first.has_refusals(START));
        }
    }

    #[test]
    fn refusals_are_bounded_and_expired_ones_make_room() {
        let (first, header) = (FirstBatches::default(), header(0, 0));
        (0..=REFUSALS_MAX).for_each(|producer| first.record(key(producer), &header, RETRIABLE, START));
        assert_eq!(lock(&first.refusals).by_key.len(), REFUSALS_MAX);
        first.record(key(REFUSALS_MAX), &header, RETRIABLE, START + REMEMBERED_FOR);
        assert_eq!(lock(&first.refusals).by_key.len(), 1);
    }
}
