//! Fetch (1): reads record batches, and waits for them if necessary.
//!
//! - The first partition with records returns at least one batch, regardless of size limits. An error in any partition
//!   ends the wait.
//! - `min_bytes` counts readable bytes, up to the limit of each partition, since the response cannot contain more.
//! - A waiting fetch is woken by a new high watermark, a deletion, or its deadline. It never polls, and reads only
//!   the partitions that have changed ([`reads`]).
//! - Sessions (KIP-227) are in [`crate::fetch_sessions`]. From version 13 topics are named by id.
//! - Recently written or read records are in the page cache. The kernel sends them from their file, without a read
//!   ([`chronik_core::wal::InFile`]).
//! - A fetch reserves memory before it reads. It waits for memory only while it holds none. Partitions for which no
//!   memory is left are omitted until the next fetch. So no fetch waits for memory that a waiting fetch holds.
//! - Partitions whose reads wait for a device are read at the same time ([`queue`]).
//! - A partition whose records are being downloaded has none until then ([`chronik_cluster::remote::reads`]).
//! - A fetch that exceeds its client's quota returns no partitions (KIP-219).
//! - With `read_committed`, the response ends at the last stable offset and lists the aborted transactions in it. The
//!   consumer skips their records.
//! - Consumers get no batches without records, except one if nothing else is left ([`gaps`]). The commands of chronik get all
//!   batches: mirrors copy them, and backups find lost markers by them.
//! - A response may name another replica to read from ([`replicas`]).

mod audited;
mod gaps;
mod partition;
mod queue;
mod reads;
mod replicas;

pub use chronik_proto_kafka::api::fetch::FetchRequest;

use crate::fetch_sessions::{FetchPosition, SessionError, SessionRequest, Target, TopicRef};
use crate::handler::{Call, Handler, Reply};
use crate::{nodes, resolve};
use chronik_core::driver::ReplicaStatus;
use chronik_core::ids::{LeaderEpoch, NodeId, Offset, TopicId};
use chronik_core::names;
use chronik_core::partition::transactions;
use chronik_core::time::Monotonic;
use chronik_proto_kafka::api::fetch::*;
use chronik_proto_kafka::{ErrorCode, Records, Str};
use reads::Reads;
use std::time::Duration;

const TOPIC_IDS_SINCE: i16 = 13;
/// The first version with the new leader and its address (KIP-951).
const NEW_LEADERS_SINCE: i16 = 16;
const READ_COMMITTED: i8 = 1;
/// The replica id of a consumer.
const CONSUMER: i32 = -1;

/// The result for one partition.
struct Outcome {
    code: ErrorCode,
    high_watermark: i64,
    last_stable: i64,
    log_start: i64,
    diverging: Option<(LeaderEpoch, Offset)>,
    /// A replica in the consumer's rack, which the consumer should read from instead (KIP-392).
    nearer: Option<NodeId>,
    /// The leader, which the consumer should read from instead of this follower.
    leader: Option<NodeId>,
    records: Records,
    /// `records` is one empty batch. It counts towards neither `min_bytes` nor the limits.
    ends_gap: bool,
    /// The aborted transactions in `records`, for consumers of committed records.
    aborted: Vec<transactions::AbortedTransaction>,
    is_downloading: bool,
    /// The consumer has all readable records.
    is_idle: bool,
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
            leader: None,
            records: Records::default(),
            ends_gap: false,
            aborted: Vec::new(),
            is_downloading: false,
            is_idle: false,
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
        self.must_send_now() || self.leader.is_some() || !self.records.is_empty()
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
    wants_empty_batches: bool,
    /// The consumer's rack; empty if it names none.
    rack: String,
}

impl Handler for FetchRequest {
    fn handle(self, call: Call) -> Reply<FetchResponse> {
        let limits = &call.broker.config.limits;
        let wait =
            Duration::from_millis(self.max_wait_ms.max(0).unsigned_abs().into()).min(limits.fetch_wait_ms.duration());
        let quotas = call.broker.security.quotas.of_client(&call.context);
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
            wants_empty_batches: call.context.connection.is_own_command(),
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
        let partitions = match call.broker.sessions.open(session_request, call.broker.runtime.wall()) {
            Ok(partitions) => partitions,
            Err(refused) => return Reply::Now(error_response(session_error(refused))),
        };
        Reply::in_order(async move {
            let reads = Reads::collect(&call, partitions, &parameters).await;
            audited::record(&call, reads.outcomes().map(|(target, outcome)| (target, outcome.code)));
            if let Some(quotas) = quotas {
                let bytes = reads.outcomes().map(|(_, outcome)| outcome.records.len()).sum();
                if !quotas.may_fetch(bytes) {
                    let session_id = reads.finish_empty(&call);
                    let throttle_time_ms = quotas.throttle_time_ms();
                    return FetchResponse { throttle_time_ms, session_id, ..Default::default() };
                }
            }
            respond(&call, reads, &parameters)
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

fn respond(call: &Call, reads: Reads, parameters: &Parameters) -> FetchResponse {
    let broker = &call.broker;
    let racks = broker.replicas.partitions.rack_traffic();
    if racks.is_on() {
        let bytes: usize = reads.outcomes().map(|(_, outcome)| outcome.records.len()).sum();
        if bytes > 0 {
            racks.count_fetched(&broker.metadata.image(), &parameters.rack, bytes);
        }
    }
    let (session_id, results) = reads.finish(call);
    let mut responses: Vec<FetchableTopicResponse> = Vec::new();
    let mut node_endpoints: Vec<NodeEndpoint> = Vec::new();
    for (target, outcome) in results {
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
    FetchResponse { session_id, responses, node_endpoints, ..Default::default() }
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
        preferred_read_replica: outcome.nearer.or(outcome.leader).map_or(-1, |node| node.0),
        ..Default::default()
    }
}
