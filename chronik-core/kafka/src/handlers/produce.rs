//! Produce (0): appends one record batch to each partition.
//!
//! Versions 0 to 2 are advertised but refused: without them librdkafka assumes an old broker and does not compress.
//! From version 13 topics are named by id.
//!
//! **Hot path.** The task of the connection checks, appends and writes the batches. With acks=1 the result is available
//! when the write returns. Only large compressed batches, and batches that must be converted, are processed in another
//! thread ([`crate::recode`]); the connection's next request waits until they are appended.
//!
//! [`transactional`]: batches of transactions. [`first_batches`] must learn of each refused batch before the next request.
//! [`validated`]: batches of topics that validate schemas. [`busy`]: batches that wait for their engine. [`refusal`]: the errors of
//! refused batches.

mod busy;
mod refusal;
mod response;
mod transactional;
mod validated;

pub use chronik_proto_kafka::api::produce::ProduceRequest;

use self::busy::Wait;
use self::refusal::{check_duplicate, refused, refused_by_leader, too_early};
use self::response::{answer_when_stored, close_on_error, refuse_all, respond, take_acks};
use self::transactional::{Transaction, Waiting};
use self::validated::{Checking, Unvalidated};
use crate::answer::Close;
use crate::broker::Broker;
use crate::fetch_sessions::TopicRef;
use crate::handler::{Call, Handler, Reply};
use crate::recode::{self, AT_ONCE_BYTES, BatchCheck, BatchRequirements, Recode};
use crate::{first_batches, late_requests, resolve};
use chronik_core::batch::{CheckedBatch, Header, Rejection, Rules};
use chronik_core::driver::{AppendError, AppendInfo, Found};
use chronik_core::metadata::{Topic, TopicConfig};
use chronik_core::outlier::clock::Leeway;
use chronik_core::partition::leader::Acks;
use chronik_core::security::Operation;
use chronik_core::time::{Now, Timestamp};
use chronik_core::wal::Refused;
use chronik_proto_kafka::api::produce::*;
use chronik_proto_kafka::{ErrorCode, Str, Uuid};
use chronik_replicas::error_codes::KafkaError;
use chronik_replicas::partitions::ack_latency::AckSampleSlot;
use chronik_replicas::partitions::partition::{AckReceiver, AppendOptions};
use chronik_replicas::partitions::{Partition, coalescing};
use futures_util::FutureExt;
use std::sync::Arc;
use std::time::Duration;

/// The first version with zstd (KIP-110), and the first with topic ids.
const ZSTD_SINCE: i16 = 7;
const TOPIC_IDS_SINCE: i16 = 13;
/// The first version with the new leader and its address (KIP-951).
const NEW_LEADERS_SINCE: i16 = 10;

const RELEASED: &str = "this broker gets no new metadata, and another one may lead the partition: ask other brokers";

/// The error for a partition whose batch was not stored.
struct PartitionError {
    code: ErrorCode,
    words: Option<String>,
    records: Vec<(i32, String)>,
    /// Only for the error that needs it.
    log_start: Option<i64>,
    /// The partition is released, so this broker may not know its leader.
    is_released: bool,
}

impl PartitionError {
    fn new(code: ErrorCode, words: impl Into<String>) -> Self {
        Self { code, words: Some(words.into()), records: Vec::new(), log_start: None, is_released: false }
    }

    fn bare(code: ErrorCode) -> Self {
        Self { code, words: None, records: Vec::new(), log_start: None, is_released: false }
    }

    fn released() -> Self {
        Self { is_released: true, ..Self::new(ErrorCode::NOT_LEADER_OR_FOLLOWER, RELEASED) }
    }
}

impl From<Rejection> for PartitionError {
    fn from(rejection: Rejection) -> Self {
        let words = rejection.to_string();
        match rejection {
            Rejection::Corrupt(_) => PartitionError::new(ErrorCode::CORRUPT_MESSAGE, words),
            // The producer splits the batch and retries.
            Rejection::TooLarge { .. } | Rejection::DecompressedTooLarge { .. } => {
                PartitionError::new(ErrorCode::MESSAGE_TOO_LARGE, words)
            }
            Rejection::Invalid { what, records } => {
                PartitionError { records, ..PartitionError::new(ErrorCode::INVALID_RECORD, what) }
            }
            Rejection::Misnumbered { .. } => PartitionError::new(ErrorCode::INVALID_RECORD, words),
            Rejection::InvalidTimestamp { what, records } => {
                PartitionError { records, ..PartitionError::new(ErrorCode::INVALID_TIMESTAMP, what) }
            }
            Rejection::UnsupportedCompression(_) => PartitionError::new(ErrorCode::UNSUPPORTED_COMPRESSION_TYPE, words),
            Rejection::NoMemory(_) => PartitionError::new(ErrorCode::REQUEST_TIMED_OUT, words),
        }
    }
}

impl From<AppendError> for PartitionError {
    fn from(error: AppendError) -> Self {
        PartitionError::new(error.code(), error.to_string())
    }
}

/// A batch that was appended, or a duplicate.
struct Stored {
    base_offset: i64,
    log_append_time_ms: i64,
    log_start: i64,
    /// Whether the offset is known. That of an old duplicate may not be.
    has_offset: bool,
    ack: Option<AckReceiver>,
}

impl Stored {
    fn new(partition: &Partition, header: &Header, info: AppendInfo, ack: Option<AckReceiver>) -> Self {
        let log_append_time = match info.found {
            _ if !header.attributes.is_log_append_time() => None,
            Found::New => Some(header.max_timestamp),
            // The log has the time of the original.
            Found::Duplicate | Found::Forgotten => {
                partition.with_leader(|it| it.producers().time_of(header.producer_id, info.base_offset)).flatten()
            }
        };
        Self {
            base_offset: info.base_offset.0,
            log_append_time_ms: log_append_time.unwrap_or(Timestamp::NONE).0,
            log_start: partition.status().log_start.0,
            has_offset: info.found != Found::Forgotten,
            ack,
        }
    }
}

/// The state of one partition's batch.
enum Slot {
    /// Checked, and ready to be appended.
    Ready(Arc<Partition>, CheckedBatch),
    /// To be processed in another thread first.
    Recode(Arc<Partition>, Recode),
    /// To be validated against its schemas in another thread, or with the registry's leader.
    Unvalidated(Box<Unvalidated>),
    /// Checked. To be appended when its transaction is confirmed.
    Waiting(Box<Waiting>),
    Done(Result<Stored, PartitionError>),
}

struct Entry {
    topic: usize,
    index: i32,
    slot: Slot,
}

/// The topics of the request in order, for the response.
struct Names(Vec<(Str, Uuid)>);

impl Handler for ProduceRequest {
    const ADVERTISED_FROM: i16 = 0;

    fn handle(self, call: Call) -> Reply<ProduceResponse> {
        let acks = match self.acks {
            0 => Acks::None,
            1 => Acks::Leader,
            -1 => Acks::All,
            _ => return Reply::Now(refuse_all(&self, ErrorCode::INVALID_REQUIRED_ACKS)),
        };
        let timeout = Duration::from_millis(self.timeout_ms.max(0).unsigned_abs().into());
        let (now, leeway) = call.broker.runtime.now_with_leeway();
        let (names, mut entries) = check(&self, &call, acks, now, leeway);
        let is_released = |entry: &Entry| matches!(&entry.slot, Slot::Done(Err(it)) if it.is_released);
        if !entries.is_empty() && entries.iter().all(is_released) && !call.is_node() {
            // After an error, the client would ask this broker for the leader again.
            return Reply::Close(Close(RELEASED.to_owned()));
        }
        let transaction = match Transaction::of(&self, &entries, &call, timeout) {
            Ok(transaction) => transaction,
            Err(code) if acks == Acks::None => {
                return Reply::Close(Close(format!("produce with acks=0 in a transaction failed: {code}")));
            }
            Err(code) => return Reply::Now(refuse_all(&self, code)),
        };
        if transaction.as_ref().is_some_and(|transaction| transaction.refuse_late(&mut entries, &call))
            && let Err(close) = late_requests::close(&call)
        {
            return Reply::Close(close);
        }
        if entries.iter().any(|entry| matches!(entry.slot, Slot::Recode(..) | Slot::Unvalidated(_))) {
            let appending = call.clone();
            return exclusively(names, acks, timeout, call, async move {
                let broker = &appending.broker;
                let mut entries = entries;
                if entries.iter().any(|entry| matches!(entry.slot, Slot::Recode(..))) {
                    let in_pool = broker.clone();
                    entries = recode::in_pool(broker, move || recode_all(&in_pool, entries, now.wall)).await;
                }
                if entries.iter().any(|entry| matches!(entry.slot, Slot::Unvalidated(_))) {
                    entries = validated::finish(entries, acks, &appending).await;
                }
                if let Some(transaction) = &transaction {
                    transaction.refuse_late(&mut entries, &appending);
                }
                let now = broker.runtime.now();
                let entries = append(broker, entries, transaction.as_ref(), &AckSampleSlot::default(), acks, now);
                append_rest(entries, transaction, acks, Wait::new(now.monotonic, timeout), appending).await
            });
        }
        let mut entries =
            append(&call.broker, entries, transaction.as_ref(), &call.context.connection.ack_sample, acks, now);
        if busy::has_batches(&entries) {
            let appended = append_rest(entries, transaction, acks, Wait::new(now.monotonic, timeout), call.clone());
            return exclusively(names, acks, timeout, call, appended);
        }
        if let Some(transaction) = transaction
            && entries.iter().any(|entry| matches!(entry.slot, Slot::Waiting(_)))
        {
            return append_later(transaction, names, entries, acks, timeout, call);
        }
        if acks == Acks::None {
            return match close_on_error(&entries) {
                Ok(()) => Reply::Nothing,
                Err(close) => Reply::Close(close),
            };
        }
        if take_acks(&mut entries) {
            return Reply::Now(respond(names, entries, &call));
        }
        Reply::later(async move { answer_when_stored(names, entries, timeout, &call).await })
    }
}

/// Answers a request whose batches are appended by `appended`. Unless that ends at once, the connection's next request waits for
/// it, but not for the acknowledgements. So the requests of a connection are appended in their order, and share syncs.
fn exclusively(
    names: Names,
    acks: Acks,
    timeout: Duration,
    call: Call,
    appended: impl Future<Output = Vec<Entry>> + Send + 'static,
) -> Reply<ProduceResponse> {
    if acks == Acks::None {
        return Reply::ExclusiveNothing(Box::pin(async move { close_on_error(&appended.await) }));
    }
    let mut appended = Box::pin(appended);
    match appended.as_mut().now_or_never() {
        Some(entries) => Reply::later(async move { answer_when_stored(names, entries, timeout, &call).await }),
        None => Reply::exclusive(async move {
            let entries = appended.await;
            call.context.connection.effect.report();
            answer_when_stored(names, entries, timeout, &call).await
        }),
    }
}

/// Appends the batches that [`append`] has left, because their engine is busy or their transaction is not confirmed.
async fn append_rest(
    mut entries: Vec<Entry>,
    transaction: Option<Transaction>,
    acks: Acks,
    wait: Wait,
    call: Call,
) -> Vec<Entry> {
    busy::append_when_room(&call, transaction.as_ref(), &mut entries, acks, wait).await;
    match transaction {
        Some(transaction) => transaction.append_waiting(entries, acks, &call).await,
        None => entries,
    }
}

/// Continues with a request that has waiting batches. They are appended by another task: the connection waits for pending
/// requests in their order, but later batches must not wait until earlier ones are committed.
fn append_later(
    transaction: Transaction,
    names: Names,
    entries: Vec<Entry>,
    acks: Acks,
    timeout: Duration,
    call: Call,
) -> Reply<ProduceResponse> {
    let appending = call.clone();
    let appended = call
        .broker
        .runtime
        .spawn_with_result(async move { transaction.append_waiting(entries, acks, &appending).await });
    let appended = async move {
        match appended.await {
            Ok(entries) => entries,
            // The runtime is stopping.
            Err(_) => std::future::pending().await,
        }
    };
    if acks == Acks::None {
        return Reply::ExclusiveNothing(Box::pin(async move { close_on_error(&appended.await) }));
    }
    Reply::later(async move { answer_when_stored(names, appended.await, timeout, &call).await })
}

/// Resolves each partition and checks its batch. Nothing is stored yet.
fn check(request: &ProduceRequest, call: &Call, acks: Acks, now: Now, leeway: Leeway) -> (Names, Vec<Entry>) {
    let image = call.broker.metadata.image();
    let mut names = Names(Vec::with_capacity(request.topic_data.len()));
    let mut entries = Vec::with_capacity(request.topic_data.len());
    let mut checking = Checking { at_once_bytes: AT_ONCE_BYTES, now, leeway, acks, doubtful_batches: 0 };
    for (at, data) in request.topic_data.iter().enumerate() {
        names.0.push((data.name.clone(), data.topic_id));
        let wanted = topic_ref(call, &data.name, data.topic_id);
        let topic = resolve::authorized_topic(call, &image, &wanted, Operation::Write);
        for partition in &data.partition_data {
            let slot = match &topic {
                Ok(topic) => check_partition(topic, partition, call, &mut checking),
                Err(code) => Slot::Done(Err(PartitionError::bare(*code))),
            };
            if let Slot::Done(Err(refusal)) = &slot {
                first_batches::record_refused_data(&call.broker, &wanted, partition, refusal.code);
            }
            entries.push(Entry { topic: at, index: partition.index, slot });
        }
    }
    (names, entries)
}

fn topic_ref(call: &Call, name: &Str, id: Uuid) -> TopicRef {
    if call.version() >= TOPIC_IDS_SINCE {
        TopicRef::Id(resolve::topic_id(id))
    } else {
        TopicRef::Name((&**name).into())
    }
}

fn check_partition(topic: &Topic, sent: &PartitionProduceData, call: &Call, checking: &mut Checking) -> Slot {
    let mut checked = || -> Result<Slot, PartitionError> {
        if topic.internal {
            let words = "only the broker itself writes to its internal topics";
            return Err(PartitionError::new(ErrorCode::INVALID_TOPIC_EXCEPTION, words));
        }
        let partition = resolve::leader(&call.broker, topic, sent.index).map_err(PartitionError::bare)?;
        if partition.listed.is_released() {
            return Err(PartitionError::released());
        }
        let bytes = sent.records.as_ref().map(|records| records.to_bytes()).unwrap_or_default();
        let requirements = BatchRequirements {
            rules: rules(&topic.config, call.version(), checking.leeway),
            policy: topic.config.compression_type,
            inflated_bytes_max: call.broker.config.limits.inflated_batch_bytes.as_usize(),
        };
        // A node itself writes only dead letters. They would be lost if they were refused.
        if let Some(rules) = topic.config.schemas.as_ref().filter(|_| !call.is_node()) {
            return validated::check((&topic.name, rules), partition, &bytes, requirements, call, checking);
        }
        Ok(match recode::check(&bytes, &requirements, &mut checking.at_once_bytes, checking.now.wall)? {
            BatchCheck::Good(batch) => Slot::Ready(partition, batch),
            BatchCheck::Recode(recode) => Slot::Recode(partition, recode),
        })
    };
    checked().unwrap_or_else(|refusal| Slot::Done(Err(refusal)))
}

fn rules(config: &TopicConfig, version: i16, leeway: Leeway) -> Rules {
    Rules {
        max_message_bytes: config.max_message_bytes,
        max_decompressed_message_bytes: config.max_decompressed_message_bytes,
        timestamp_type: config.message_timestamp_type,
        timestamp_before_max_ms: config.message_timestamp_before_max_ms.saturating_add(leeway.before_ms),
        timestamp_after_max_ms: config.message_timestamp_after_max_ms.saturating_add(leeway.after_ms),
        keys_required: config.cleanup_policy.compact,
        validation: config.validation,
        zstd_allowed: version >= ZSTD_SINCE,
    }
}

fn recode_all(broker: &Broker, entries: Vec<Entry>, now: Timestamp) -> Vec<Entry> {
    let recode = |slot| match slot {
        Slot::Recode(partition, recode) => {
            let header = *recode.header();
            match recode.run(now) {
                Ok(batch) => Slot::Ready(partition, batch),
                Err(rejection) => Slot::Done(Err(refused(broker, &partition, &header, rejection.into()))),
            }
        }
        other => other,
    };
    entries.into_iter().map(|entry| Entry { slot: recode(entry.slot), ..entry }).collect()
}

/// Appends the checked batches that do not have to wait for their transaction, then writes them. If an engine is busy, its batch and
/// the later ones stay ready.
fn append(
    broker: &Broker,
    entries: Vec<Entry>,
    transaction: Option<&Transaction>,
    measured: &AckSampleSlot,
    acks: Acks,
    now: Now,
) -> Vec<Entry> {
    let mut entries = match transaction {
        Some(transaction) => transaction.line_up(entries),
        None => entries,
    };
    let mut appended: Vec<(Arc<Partition>, usize)> = Vec::with_capacity(entries.len());
    for entry in &mut entries {
        let Slot::Ready(partition, batch) = &entry.slot else { continue };
        let Some(stored) = try_append(broker, partition, measured, batch, acks.into(), now) else { break };
        if stored.is_ok() {
            appended.push((partition.clone(), batch.header().size_bytes()));
        }
        entry.slot = Slot::Done(stored);
    }
    for (partition, bytes) in appended {
        // Without followers to wait for, the write may complete the request, and the response needs no future.
        if acks == Acks::All && partition.with_leader(|leader| leader.replicas().in_sync().len() > 1) == Some(true) {
            coalescing::write_soon(partition, bytes);
        } else {
            partition.write();
        }
    }
    entries
}

/// `None` if the engine is busy.
fn try_append(
    broker: &Broker,
    partition: &Arc<Partition>,
    measured: &AckSampleSlot,
    batch: &CheckedBatch,
    options: AppendOptions,
    now: Now,
) -> Option<Result<Stored, PartitionError>> {
    let header = batch.header();
    if let Err(awaited) = first_batches::check(broker, partition, header, now.monotonic) {
        return Some(Err(too_early(broker, partition, header, awaited)));
    }
    if broker.replicas.partitions.totals().producers.is_full()
        && header.is_idempotent()
        && !partition.knows_producer(header.producer_id)
    {
        // All clients retry this error. librdkafka gives up after THROTTLING_QUOTA_EXCEEDED.
        let words = "the broker has no memory for a further producer: retry, or raise limits.producers_memory_bytes";
        return Some(Err(refused(broker, partition, header, PartitionError::new(ErrorCode::REQUEST_TIMED_OUT, words))));
    }
    let appended = partition.append_measured(measured, batch.clone(), options, now);
    if let Err(AppendError::Log(Refused::Full)) = &appended {
        tracing::error!(
            topic = partition.topic(),
            partition = partition.index(),
            "the disk is full: records are refused until there is space; free some, shorten a topic's retention, or delete one"
        );
    }
    match appended {
        Ok((info, ack)) => Some(match check_duplicate(broker, partition, header, info.found) {
            Ok(()) => Ok(Stored::new(partition, header, info, ack)),
            Err(error) => Err(refused(broker, partition, header, error)),
        }),
        Err(AppendError::Log(Refused::Busy)) => None,
        Err(why) => Some(Err(refused_by_leader(broker, partition, header, why))),
    }
}
