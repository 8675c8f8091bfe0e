//! Fetch (1): reads record batches, and waits for them if necessary.
//!
//! - The first partition with records returns at least one batch, regardless of size limits. An error in any partition
//!   ends the wait.
//! - `min_bytes` counts readable bytes, up to the limit of each partition, since the response cannot contain more.
//! - A waiting fetch is woken by a new high watermark, a deletion, or its deadline. It never polls.
//! - Sessions (KIP-227) are in [`crate::kafka::fetch_sessions`]. From version 13 topics are named by id.
//! - Recently written or read records are in the page cache. The kernel sends them from their file, without a read
//!   ([`chronik_core::wal::InFile`]).
//! - A fetch reserves memory before it reads. It waits for memory only while it holds none. Partitions for which no
//!   memory is left are omitted until the next fetch. So no fetch waits for memory that a waiting fetch holds.
//! - A partition whose records are being downloaded has none until then ([`crate::remote::reads`]).
//! - A fetch that exceeds its client's quota returns no partitions (KIP-219).
//! - With `read_committed`, the response ends at the last stable offset and lists the aborted transactions in it. The
//!   consumer skips their records.

mod audited;

pub use chronik_proto_kafka::api::fetch::FetchRequest;

use crate::kafka::broker::Broker;
use crate::kafka::fetch_sessions::{
    Fetch, FetchPosition, PartitionResult, SessionError, SessionRequest, Target, TopicRef,
};
use crate::kafka::handler::{Call, Handler, Reply};
use crate::kafka::reading::{self, sent_from_files, with_permit};
use crate::kafka::{nodes, resolve};
use crate::partitions::Partition;
use crate::partitions::partition::Source;
use chronik_core::driver::ReplicaStatus;
use chronik_core::ids::{LeaderEpoch, NodeId, Offset, TopicId};
use chronik_core::metadata::names;
use chronik_core::partition::leader::Leader;
use chronik_core::partition::transactions;
use chronik_core::security::{Operation, Resource};
use chronik_core::time::Monotonic;
use chronik_core::wal::ReadRange;
use chronik_proto_kafka::api::fetch::*;
use chronik_proto_kafka::{ErrorCode, Records, Str};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

const TOPIC_IDS_SINCE: i16 = 13;
/// The first version with the new leader and its address (KIP-951).
const NEW_LEADERS_SINCE: i16 = 16;
/// The first version whose consumers can read from followers (KIP-392). Earlier consumers would not look up the leader
/// again.
const FOLLOWERS_SERVE_SINCE: i16 = 11;
const READ_COMMITTED: i8 = 1;
/// The replica id of a consumer.
const CONSUMER: i32 = -1;
/// A fetch without records waits at least this long for a download, whatever it has asked for. Kafka's default.
const DOWNLOAD_WAIT: Duration = Duration::from_millis(500);

/// The result for one partition.
struct Outcome {
    code: ErrorCode,
    high_watermark: i64,
    last_stable: i64,
    log_start: i64,
    diverging: Option<(LeaderEpoch, Offset)>,
    /// A replica in the consumer's rack, which the consumer should read from instead (KIP-392).
    nearer: Option<NodeId>,
    records: Records,
    /// The aborted transactions in `records`, for consumers of committed records.
    aborted: Vec<transactions::AbortedTransaction>,
    is_downloading: bool,
    /// Bytes that count towards `min_bytes`: the size of `records`, or the partition's limit if the log has more.
    available: usize,
}

impl Outcome {
    fn error(code: ErrorCode) -> Self {
        Self {
            code,
            high_watermark: -1,
            last_stable: -1,
            log_start: -1,
            diverging: None,
            nearer: None,
            records: Records::default(),
            aborted: Vec::new(),
            is_downloading: false,
            available: 0,
        }
    }

    /// No records, from a replica with this state.
    fn of(status: &ReplicaStatus) -> Self {
        Self {
            high_watermark: status.high_watermark.0,
            last_stable: status.last_stable_offset.0,
            log_start: status.log_start.0,
            ..Self::error(ErrorCode::NONE)
        }
    }

    fn must_send(&self) -> bool {
        self.must_send_now() || !self.records.is_empty()
    }

    /// Whether the response must be sent immediately, even without enough records.
    fn must_send_now(&self) -> bool {
        self.code.is_error() || self.diverging.is_some() || self.nearer.is_some()
    }
}

/// The parameters of a fetch, besides its partitions.
struct Parameters {
    min_bytes: usize,
    max_bytes: usize,
    began: Monotonic,
    wait: Duration,
    read_committed: bool,
    by_topic_id: bool,
    /// The consumer's rack; empty if it names none.
    rack: String,
}

impl Handler for FetchRequest {
    fn handle(self, call: Call) -> Reply<FetchResponse> {
        let limits = &call.broker.config.limits;
        let wait =
            Duration::from_millis(self.max_wait_ms.max(0).unsigned_abs().into()).min(limits.fetch_wait_ms.duration());
        let quotas = call.broker.quotas.of_client(&call.context);
        // More would never be within the quota.
        let quota_bytes = quotas.as_ref().map_or(usize::MAX, |quotas| quotas.fetch_bytes_max());
        let max_bytes =
            usize::try_from(self.max_bytes).unwrap_or(0).min(limits.fetch_bytes.as_usize()).min(quota_bytes);
        let parameters = Parameters {
            // No response is larger, so waiting for more would be pointless.
            min_bytes: usize::try_from(self.min_bytes).unwrap_or(0).min(max_bytes),
            max_bytes,
            began: call.broker.runtime.monotonic(),
            wait,
            read_committed: self.isolation_level == READ_COMMITTED,
            by_topic_id: call.version() >= TOPIC_IDS_SINCE,
            rack: self.rack_id.to_string(),
        };
        let replica = if call.version() >= 15 { self.replica_state.replica_id } else { self.replica_id };
        if replica > CONSUMER {
            // Replication does not use this API, so the sender is not a replica.
            return Reply::Now(error_response(ErrorCode::CLUSTER_AUTHORIZATION_FAILED));
        }
        if self.topics.iter().map(|topic| &topic.topic).any(is_too_long)
            || self.forgotten_topics_data.iter().map(|topic| &topic.topic).any(is_too_long)
        {
            // The name would be looked up once for each partition.
            return Reply::Now(error_response(ErrorCode::INVALID_TOPIC_EXCEPTION));
        }
        let session_request = session_request(self, parameters.by_topic_id);
        let fetch = match call.broker.sessions.begin(session_request, call.broker.runtime.wall()) {
            Ok(fetch) => fetch,
            Err(refused) => return Reply::Now(error_response(session_error(refused))),
        };
        Reply::in_turn(async move {
            let outcomes = collect(&call, &fetch, &parameters).await;
            audited::record(&call, &fetch, outcomes.iter().map(|outcome| outcome.code));
            if let Some(quotas) = quotas {
                let bytes = outcomes.iter().map(|outcome| outcome.records.len()).sum();
                if !quotas.may_fetch(bytes) {
                    let session_id = call.broker.sessions.finish_empty(&fetch);
                    let throttle_time_ms = quotas.throttle_time_ms();
                    return FetchResponse { throttle_time_ms, session_id, ..Default::default() };
                }
            }
            respond(&call, fetch, outcomes, &parameters)
        })
    }
}

/// Whether the name is too long for any topic.
fn is_too_long(name: &Str) -> bool {
    name.len() > names::TOPIC_NAME_BYTES_MAX
}

fn session_error(refused: SessionError) -> ErrorCode {
    match refused {
        SessionError::NotFound => ErrorCode::FETCH_SESSION_ID_NOT_FOUND,
        SessionError::InvalidEpoch => ErrorCode::INVALID_FETCH_SESSION_EPOCH,
        SessionError::TopicIds => ErrorCode::FETCH_SESSION_TOPIC_ID_ERROR,
    }
}

fn error_response(code: ErrorCode) -> FetchResponse {
    FetchResponse { error_code: code.0, ..Default::default() }
}

fn topic_ref(name: &str, id: chronik_proto_kafka::Uuid, by_topic_id: bool) -> TopicRef {
    if by_topic_id { TopicRef::Id(resolve::topic_id(id)) } else { TopicRef::Name(name.into()) }
}

fn session_request(request: FetchRequest, by_topic_id: bool) -> SessionRequest {
    let targets = request.topics.iter().flat_map(|topic| {
        let name = topic_ref(&topic.topic, topic.topic_id, by_topic_id);
        topic.partitions.iter().map(move |partition| Target {
            topic: name.clone(),
            partition: partition.partition,
            wanted: FetchPosition {
                fetch_offset: partition.fetch_offset,
                current_leader_epoch: partition.current_leader_epoch,
                last_fetched_epoch: partition.last_fetched_epoch,
                max_bytes: partition.partition_max_bytes,
            },
        })
    });
    let forgotten = request.forgotten_topics_data.iter().flat_map(|topic| {
        let name = topic_ref(&topic.topic, topic.topic_id, by_topic_id);
        topic.partitions.iter().map(move |partition| (name.clone(), *partition))
    });
    SessionRequest {
        session_id: request.session_id,
        session_epoch: request.session_epoch,
        by_topic_id,
        targets: targets.collect(),
        forgotten: forgotten.collect(),
    }
}

/// Reads until there are enough records, a result must be sent immediately, or the deadline has passed.
async fn collect(call: &Call, fetch: &Fetch, parameters: &Parameters) -> Vec<Outcome> {
    let mut wake: Option<Arc<Notify>> = None;
    loop {
        // Register before reading, so that no change is missed.
        if let Some(wake) = &wake {
            register(&call.broker, fetch, wake);
        }
        let outcomes = read_all(call, fetch, parameters).await;
        let bytes = outcomes.iter().fold(0, |sum: usize, outcome| sum.saturating_add(outcome.available));
        let must_send = outcomes.iter().any(Outcome::must_send_now);
        let awaits_download = bytes == 0 && outcomes.iter().any(|outcome| outcome.is_downloading);
        let deadline =
            parameters.began + if awaits_download { parameters.wait.max(DOWNLOAD_WAIT) } else { parameters.wait };
        let expired = call.broker.runtime.monotonic() >= deadline || !call.broker.partitions.may_fetches_wait();
        if must_send || bytes >= parameters.min_bytes && !awaits_download || expired || fetch.targets.is_empty() {
            return outcomes;
        }
        // A waiting fetch must not hold memory.
        drop(outcomes);
        match &wake {
            None => wake = Some(Arc::default()),
            Some(wake) => {
                // The deadline is checked above.
                let _ = call.broker.runtime.timeout_at(deadline, wake.notified()).await;
            }
        }
    }
}

fn register(broker: &Broker, fetch: &Fetch, wake: &Arc<Notify>) {
    let image = broker.metadata.image();
    for target in &fetch.targets {
        if let Ok(topic) = resolve::topic(&image, &target.topic)
            && let Ok(partition) = resolve::replica(broker, topic, target.partition)
        {
            partition.wake_on_change(wake);
        }
    }
}

/// Reads every partition once, in the fetch's order, within its limits.
async fn read_all(call: &Call, fetch: &Fetch, parameters: &Parameters) -> Vec<Outcome> {
    let mut outcomes = Vec::with_capacity(fetch.targets.len());
    let mut bytes = 0;
    for target in &fetch.targets {
        let room = parameters.max_bytes.saturating_sub(bytes);
        let outcome = match read(call, target, parameters, room, bytes == 0).await {
            Ok(outcome) => outcome,
            Err(code) => Outcome::error(code),
        };
        bytes += outcome.records.len();
        outcomes.push(outcome);
    }
    outcomes
}

fn find(call: &Call, target: &Target) -> Result<Arc<Partition>, ErrorCode> {
    let image = call.broker.metadata.image();
    // The right may be revoked while the fetch waits. The audit log gets only the last decision.
    let topic = resolve::topic_if(&image, &target.topic, |name| call.shows(Operation::Read, Resource::Topic(name)))?;
    resolve::replica(&call.broker, topic, target.partition)
}

/// The replica that the consumer should read from instead of this leader, if this broker is in another rack: it must be
/// in the consumer's rack, in sync, active, reachable through the consumer's listener, and have the next records. Of
/// several, the one with the most records is chosen (KIP-392).
fn nearer(call: &Call, partition: &Partition, from: Offset, rack: &str) -> Option<NodeId> {
    let image = call.broker.metadata.image();
    let is_there = |node: &NodeId| {
        let broker = image.broker(*node).filter(|it| it.is_active() && it.rack.as_deref() == Some(rack));
        broker.is_some_and(|broker| nodes::is_reachable(call, broker))
    };
    if rack.is_empty() || call.version() < FOLLOWERS_SERVE_SINCE || is_there(&call.broker.node) {
        return None;
    }
    let id = partition.id();
    let in_sync = &image.partition(id.topic, id.partition)?.isr;
    let candidates = |leader: &Leader<_>| {
        let all = leader.replicas().followers();
        let near = all.filter(|(node, written, ..)| in_sync.contains(node) && *written >= from && is_there(node));
        near.max_by_key(|(node, written, ..)| (*written, std::cmp::Reverse(*node))).map(|(node, ..)| node)
    };
    partition.with_leader(candidates)?
}

async fn read(
    call: &Call,
    target: &Target,
    parameters: &Parameters,
    room: usize,
    min_one: bool,
) -> Result<Outcome, ErrorCode> {
    let partition = find(call, target)?;
    let status = partition.status();
    if !status.leads && call.version() < FOLLOWERS_SERVE_SINCE {
        return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
    }
    resolve::check_leader_epoch(target.wanted.current_leader_epoch, status.epoch.0)?;
    let mut outcome = Outcome::of(&status);
    let from = Offset(target.wanted.fetch_offset);
    if !status.leads && from > status.log_end && partition.tier().is_some_and(|tier| from <= tier.floor()) {
        // The record exists, and the log is about to begin again after it.
        return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
    }
    if from < status.log_start {
        outcome.code = ErrorCode::OFFSET_OUT_OF_RANGE;
        return Ok(outcome);
    }
    let requested = LeaderEpoch(target.wanted.last_fetched_epoch);
    if requested.0 >= 0
        && let Some(log) = partition.mirrored().filter(|log| log.is_of_source(requested))
    {
        match reading::end_of_source_epochs(&call.broker, &partition, log) {
            Some(end) if end < from => return Ok(Outcome { diverging: Some((requested, end)), ..outcome }),
            Some(_) => {}
            None => return Ok(Outcome { is_downloading: true, ..outcome }),
        }
    } else if requested.0 >= 0 {
        let mut end = partition.with_epochs(|epochs, log_end| epochs.end_for_client(requested, log_end));
        // An epoch that is older than the local log seems to end at its start, but may end among the uploaded records.
        if partition.tier().is_some() && end.is_some_and(|(_, end)| end <= partition.log_state().start) {
            let (local, log_end) = partition.with_epochs(|epochs, log_end| (epochs.clone(), log_end));
            let Some(epochs) = reading::with_uploaded_epochs(&call.broker, &partition, requested, local) else {
                return Ok(Outcome { is_downloading: true, ..outcome });
            };
            end = epochs.end_for_client(requested, log_end);
        }
        match end {
            Some((epoch, end)) if epoch < requested || end < from => {
                outcome.diverging = Some((epoch, end));
                return Ok(outcome);
            }
            Some(_) => {}
            // The consumer has read from a log with another history.
            None => {
                outcome.code = ErrorCode::OFFSET_OUT_OF_RANGE;
                return Ok(outcome);
            }
        }
    }
    if from > status.log_end {
        // A consumer that has come from the source of a mirror may be ahead of the copy. It waits, and keeps its position.
        if partition.mirrored().is_none_or(|log| log.own_epoch.is_some()) {
            outcome.code = ErrorCode::OFFSET_OUT_OF_RANGE;
        }
        return Ok(outcome);
    }
    outcome.nearer = nearer(call, &partition, from, &parameters.rack);
    if outcome.nearer.is_some() {
        return Ok(outcome);
    }
    let upto = status.readable_end(parameters.read_committed);
    if from >= upto {
        return Ok(outcome);
    }
    let limit = usize::try_from(target.wanted.max_bytes).unwrap_or(0);
    // If there is no memory now, the partition is left for the next fetch.
    outcome.available = limit;
    if room == 0 && !min_one {
        return Ok(outcome);
    }
    let range = ReadRange { from, upto, max_bytes: limit.min(room), min_one };
    let available = |bytes: usize, next: Offset| if next < range.upto { bytes.max(limit) } else { bytes };
    if let Some((records, next)) = in_files(&partition, range, parameters)
        && let Ok(aborted) = parameters.read_committed.then(|| partition.aborted_of_read(from, next)).transpose()
        && partition.source(from) == Source::Local
    {
        partition.fetched(records.len());
        outcome.available = available(records.len(), next);
        outcome.records = records;
        outcome.aborted = aborted.unwrap_or_default();
        return Ok(outcome);
    }
    // Memory is reserved before the read, and released when the last slice has been sent.
    let memory = &call.broker.answer_memory;
    let permit = if min_one { memory.take(range.max_bytes).await } else { memory.try_take(range.max_bytes) };
    let Some(permit) = permit else { return Ok(outcome) };
    let Some((chunk, aborted)) = reading::read(&call.broker, &partition, range, parameters.read_committed).await?
    else {
        return Ok(Outcome { available: 0, is_downloading: true, ..outcome });
    };
    if !chunk.bytes.is_empty() {
        partition.fetched(chunk.bytes.len());
    }
    let available = available(chunk.bytes.len(), chunk.next_offset);
    Ok(Outcome { available, records: with_permit(chunk.bytes, permit), aborted, ..outcome })
}

/// Records that can be sent from files, and the next offset. The result may be smaller than a read's. It is used only
/// if it has the bytes that the consumer requested or half of the limit.
fn in_files(partition: &Partition, range: ReadRange, parameters: &Parameters) -> Option<(Records, Offset)> {
    let chunk = partition.in_files(range)?;
    let records = sent_from_files(chunk.parts);
    let is_enough = records.len() >= parameters.min_bytes.min(range.max_bytes / 2);
    (is_enough || chunk.next_offset >= range.upto).then_some((records, chunk.next_offset))
}

fn respond(call: &Call, fetch: Fetch, outcomes: Vec<Outcome>, parameters: &Parameters) -> FetchResponse {
    let broker = &call.broker;
    let results = outcomes.iter().map(|outcome| PartitionResult {
        high_watermark: outcome.high_watermark,
        log_start: outcome.log_start,
        must_send: outcome.must_send(),
    });
    let send = broker.sessions.finish(&fetch, results);
    let mut responses: Vec<FetchableTopicResponse> = Vec::new();
    let mut node_endpoints: Vec<NodeEndpoint> = Vec::new();
    for ((target, outcome), send) in fetch.targets.into_iter().zip(outcomes).zip(send) {
        if !send {
            continue;
        }
        if outcome.code.is_error() {
            broker.metrics.api(1).error(outcome.code.0);
        }
        let (name, id) = match &target.topic {
            TopicRef::Name(name) => (&**name, TopicId::NONE),
            TopicRef::Id(id) => ("", *id),
        };
        let same = |last: &&mut FetchableTopicResponse| {
            last.topic_id == resolve::uuid(id) && (parameters.by_topic_id || last.topic == name)
        };
        let mut data = partition_data(target.partition, outcome, parameters);
        if call.version() >= NEW_LEADERS_SINCE
            && let Some(new) = nodes::new_leader(call, &target.topic, target.partition, ErrorCode(data.error_code))
        {
            let (leader_id, leader_epoch) = (new.leader_id, new.leader_epoch);
            data.current_leader = LeaderIdAndEpoch { leader_id, leader_epoch };
            node_endpoints.extend(new.endpoint.map(endpoint));
        }
        match responses.last_mut().filter(same) {
            Some(topic) => topic.partitions.push(data),
            None => responses.push(FetchableTopicResponse {
                topic: name.into(),
                topic_id: resolve::uuid(id),
                partitions: vec![data],
            }),
        }
    }
    let node_endpoints = resolve::without_duplicates(node_endpoints, |node| node.node_id);
    FetchResponse { session_id: fetch.session_id, responses, node_endpoints, ..Default::default() }
}

fn endpoint(node: nodes::Address) -> NodeEndpoint {
    NodeEndpoint { node_id: node.id.0, host: node.host, port: node.port, rack: node.rack }
}

fn partition_data(partition_index: i32, outcome: Outcome, parameters: &Parameters) -> PartitionData {
    let diverging_epoch = match outcome.diverging {
        Some((epoch, end)) => EpochEndOffset { epoch: epoch.0, end_offset: end.0 },
        None => EpochEndOffset::default(),
    };
    let aborted =
        outcome.aborted.iter().map(|it| AbortedTransaction { producer_id: it.producer.0, first_offset: it.first.0 });
    PartitionData {
        partition_index,
        error_code: outcome.code.0,
        high_watermark: outcome.high_watermark,
        last_stable_offset: outcome.last_stable,
        log_start_offset: outcome.log_start,
        aborted_transactions: parameters.read_committed.then(|| aborted.collect()),
        records: Some(outcome.records),
        diverging_epoch,
        preferred_read_replica: outcome.nearer.map_or(-1, |node| node.0),
        ..Default::default()
    }
}
