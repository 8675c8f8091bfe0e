//! ListOffsets (2): finds an offset by timestamp. Negative timestamps select an end of the log.
//!
//! | pseudo-time | since | gives |
//! |---|---|---|
//! | −1 | 1 | the end that a consumer may read to |
//! | −2 | 1 | the log start |
//! | −3 | 7 | of the local records that can be read, the first with the greatest timestamp (KIP-734) |
//! | −4 | 8 | the start of what is on local disk (KIP-405) |
//! | −5 | 9 | the last uploaded offset (KIP-1005) |
//! | −6 | 11 | the first readable record that is not uploaded (KIP-1023) |
//!
//! Lookups by timestamp are exact to the record: the log finds the batch, whose records are then read. Records that
//! were deleted from within a batch are skipped.
//!
//! **Acknowledged records are found.** With acks=1 a record is acknowledged before the leader has synced it, but can
//! only be read afterwards. So a request for the latest offset waits until the leader has synced everything that was
//! written when the request arrived: at most [`OWN_SYNC_MAX`] for all partitions together. It does not wait for other
//! replicas.

mod remote;

pub use chronik_proto_kafka::api::list_offsets::ListOffsetsRequest;

use crate::fetch_sessions::TopicRef;
use crate::handler::{Call, Handler, Reply};
use crate::reading::read_error;
use crate::resolve;
use chronik_cluster::remote::reads::SEARCHES_MAX;
use chronik_core::batch::{self, Batch, Records};
use chronik_core::ids::Offset;
use chronik_core::metadata::remote::Pointer;
use chronik_core::partition::leader::Leader;
use chronik_core::pending::Pending;
use chronik_core::security::Operation;
use chronik_core::time::{Monotonic, Timestamp};
use chronik_core::wal::{Chunk, ReadRange, WalError};
use chronik_proto_kafka::api::list_offsets::*;
use chronik_proto_kafka::{ErrorCode, Str};
use chronik_replicas::partitions::Partition;
use chronik_replicas::partitions::partition::AckReceiver;
use chronik_wire::compression::inflate;
use futures_util::{StreamExt, stream};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot::error::TryRecvError;

const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;
const EARLIEST_PENDING_UPLOAD: i64 = -6;

/// The `replica_id` of a consumer. Others get the log end, as from Kafka …
const CONSUMER: i32 = -1;
/// … and the `replica_id` of a debugging client, which may also send the request to followers.
const DEBUGGER: i32 = -2;
const READ_COMMITTED: i8 = 1;

/// A sync takes milliseconds, or tens of them on a busy disk. After this time, the response contains the offset that is
/// readable now.
const OWN_SYNC_MAX: Duration = Duration::from_secs(1);
/// Bytes per read during a search within batches: enough for many small batches.
const LOOK_BYTES: usize = 64 << 10;

/// The sender of a request, and which records it reads.
#[derive(Clone, Copy)]
struct Reader {
    replica_id: i32,
    read_committed: bool,
    /// When searches in the remote tier end.
    remote_deadline: Monotonic,
}

/// The request for one partition.
struct PartitionRequest {
    requested: ListOffsetsPartition,
    partition: Result<Arc<Partition>, ErrorCode>,
    /// Completes when the leader has synced everything that was written when the request arrived.
    synced: Option<AckReceiver>,
}

impl Handler for ListOffsetsRequest {
    fn handle(self, call: Call) -> Reply<ListOffsetsResponse> {
        Reply::later(async move {
            let wait = u64::try_from(self.timeout_ms).ok().filter(|ms| *ms > 0).map(Duration::from_millis);
            let deadline = call.broker.runtime.monotonic() + wait.map_or(OWN_SYNC_MAX, |wait| wait.min(OWN_SYNC_MAX));
            let remote_deadline =
                call.broker.runtime.monotonic() + wait.map_or(remote::WAIT_MAX, |wait| wait.min(remote::WAIT_MAX));
            let reader = Reader {
                replica_id: self.replica_id,
                read_committed: self.isolation_level == READ_COMMITTED,
                remote_deadline,
            };
            let (mut counts, mut of_all_topics) = (Vec::new(), Vec::new());
            for (name, partition_requests) in partition_requests(self, &call) {
                counts.push((name, partition_requests.len()));
                of_all_topics.extend(partition_requests);
            }
            let responses = stream::iter(of_all_topics).map(|it| respond(&call, it, reader, deadline));
            let mut responses = responses.buffered(SEARCHES_MAX).collect::<Vec<_>>().await.into_iter();
            let topics = counts.into_iter().map(|(name, count)| ListOffsetsTopicResponse {
                name,
                partitions: responses.by_ref().take(count).collect(),
            });
            ListOffsetsResponse { topics: topics.collect(), ..Default::default() }
        })
    }
}

async fn respond(
    call: &Call,
    request: PartitionRequest,
    reader: Reader,
    deadline: Monotonic,
) -> ListOffsetsPartitionResponse {
    let partition_index = request.requested.partition_index;
    match find_offset(call, request, reader, deadline).await {
        Ok(found) => {
            let Found { timestamp, offset, leader_epoch } = found.unwrap_or(Found::NOTHING);
            ListOffsetsPartitionResponse { partition_index, timestamp, offset, leader_epoch, ..Default::default() }
        }
        Err(code) => ListOffsetsPartitionResponse { partition_index, error_code: code.0, ..Default::default() },
    }
}

/// The requests for each partition, in order. A partition that is named twice is refused, since the two requests may
/// differ.
fn partition_requests(request: ListOffsetsRequest, call: &Call) -> Vec<(Str, Vec<PartitionRequest>)> {
    let (mut named, mut duplicates) = (BTreeSet::new(), BTreeSet::new());
    for topic in &request.topics {
        for requested in &topic.partitions {
            let key = (topic.name.clone(), requested.partition_index);
            if !named.insert(key.clone()) {
                duplicates.insert(key);
            }
        }
    }
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let mut partition_requests = Vec::with_capacity(topic.partitions.len());
        for requested in topic.partitions {
            let key = (topic.name.clone(), requested.partition_index);
            if !named.remove(&key) {
                continue;
            }
            let mut partition = find(call, &topic.name, &requested, request.replica_id);
            if partition.is_ok() && duplicates.contains(&key) {
                partition = Err(ErrorCode::INVALID_REQUEST);
            }
            let wants_newest = matches!(requested.timestamp, LATEST | MAX_TIMESTAMP | 0..);
            let synced = match &partition {
                Ok(partition) if wants_newest && request.replica_id == CONSUMER => Some(partition.await_local_sync()),
                _ => None,
            };
            partition_requests.push(PartitionRequest { requested, partition, synced });
        }
        if !partition_requests.is_empty() {
            topics.push((topic.name, partition_requests));
        }
    }
    topics
}

fn find(
    call: &Call,
    topic: &str,
    requested: &ListOffsetsPartition,
    replica_id: i32,
) -> Result<Arc<Partition>, ErrorCode> {
    let image = call.broker.metadata.image();
    let topic = resolve::authorized_topic(call, &image, &TopicRef::Name(topic.into()), Operation::Describe)?;
    resolve::check_readable(topic)?;
    match replica_id {
        DEBUGGER => resolve::replica(&call.broker, topic, requested.partition_index),
        _ => resolve::leader(&call.broker, topic, requested.partition_index),
    }
}

async fn find_offset(
    call: &Call,
    partition_request: PartitionRequest,
    reader: Reader,
    deadline: Monotonic,
) -> Result<Option<Found>, ErrorCode> {
    let PartitionRequest { requested, partition, mut synced } = partition_request;
    let partition = partition?;
    let is_synced = synced.as_mut().is_none_or(|synced| synced.try_recv() != Err(TryRecvError::Empty));
    if is_synced || requested.timestamp >= 0 {
        let found = look_up(call, &partition, &requested, reader).await;
        // Waiting can only help if nothing was found.
        if is_synced || !matches!(found, Ok(None)) {
            return found;
        }
    }
    if let Some(synced) = synced {
        // After any outcome, the lookup below returns what is readable.
        let _ = call.broker.runtime.timeout_at(deadline, synced).await;
    }
    look_up(call, &partition, &requested, reader).await
}

#[derive(Clone, Copy)]
struct Found {
    timestamp: i64,
    offset: i64,
    leader_epoch: i32,
}

impl Found {
    const NOTHING: Found = Found { timestamp: -1, offset: -1, leader_epoch: -1 };
}

async fn look_up(
    call: &Call,
    partition: &Arc<Partition>,
    requested: &ListOffsetsPartition,
    reader: Reader,
) -> Result<Option<Found>, ErrorCode> {
    let (status, replica_id) = (partition.status(), reader.replica_id);
    if partition.is_closed() {
        return Err(resolve::dropped_replica_error(&call.broker, partition.id()));
    }
    if !status.leads && replica_id != DEBUGGER {
        return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
    }
    resolve::check_leader_epoch(requested.current_leader_epoch, status.epoch.0)?;
    let upto = if replica_id == CONSUMER { status.readable_end(reader.read_committed) } else { status.log_end };
    let at = |offset: Offset| {
        let epoch = partition.with_epochs(|epochs, _| epochs.at(offset));
        let epoch = epoch.or_else(|| remote::epoch_at(call, partition, offset));
        let leader_epoch = epoch.map_or(-1, |epoch| epoch.0);
        Found { offset: offset.0, leader_epoch, ..Found::NOTHING }
    };
    // While records are being deleted, the log begins after them before the leader's state does. A consumer whose position
    // was deleted must not be sent there.
    let local_start = status.log_start.max(partition.log_state().start);
    let tier = partition.tier.pointer();
    let log_start = tier.map_or(local_start, |tier| tier.start.max(status.log_start));
    let version = call.version();
    // After a leader change, the readable end may be lower than the previous leader's (KIP-207).
    let shows_less = replica_id == CONSUMER && partition.with_leader(Leader::has_reached_epoch_start) != Some(true);
    let not_yet = if version >= 5 { ErrorCode::OFFSET_NOT_AVAILABLE } else { ErrorCode::LEADER_NOT_AVAILABLE };
    let found = match requested.timestamp {
        LATEST if shows_less => return Err(not_yet),
        LATEST => {
            return Ok(Some(Found { offset: upto.0, leader_epoch: status.epoch.0, ..Found::NOTHING }));
        }
        EARLIEST => return Ok(Some(at(log_start))),
        EARLIEST_LOCAL if version >= 8 => return Ok(Some(at(local_start))),
        LATEST_TIERED if version >= 9 => {
            return Ok(tier.filter(Pointer::has_records).map(|tier| at(tier.floor() + -1)));
        }
        EARLIEST_PENDING_UPLOAD if version >= 11 => {
            tier.map(|tier| tier.floor().max(log_start)).filter(|first| *first < upto).map(at)
        }
        MAX_TIMESTAMP if version >= 7 => {
            let greatest = partition.log_state().max_timestamp;
            match greatest {
                Timestamp::NONE => None,
                _ => match by_time(call, partition, upto, greatest).await? {
                    None if !shows_less => newest_before(call, partition, upto, greatest).await?,
                    found => found,
                },
            }
        }
        ..0 => return Err(ErrorCode::UNSUPPORTED_VERSION),
        time if tier.is_some() => {
            remote::by_time(call, partition, upto, Timestamp(time), reader.remote_deadline).await?
        }
        time => by_time(call, partition, upto, Timestamp(time)).await?,
    };
    if found.is_none() && shows_less { Err(not_yet) } else { Ok(found) }
}

/// The first local record below `upto` with a timestamp of at least `time`.
async fn by_time(
    call: &Call,
    partition: &Arc<Partition>,
    upto: Offset,
    time: Timestamp,
) -> Result<Option<Found>, ErrorCode> {
    let (log, failed) = (partition.log(), |failure| read_error(&call.broker, partition, failure));
    let mut from = partition.log_state().start.max(partition.status().log_start);
    // The batch usually contains such a record. If the record was deleted from it, or if the timestamp in its header is
    // too high, the search continues after it.
    loop {
        let base = Pending::start(|done| log.offset_for_timestamp_from(from, time, done)).await.map_err(failed)?;
        let Some(at) = base.map(|base| base.max(from)).filter(|at| *at < upto) else { return Ok(None) };
        let range = ReadRange { from: at, upto, max_bytes: LOOK_BYTES, min_one: true };
        let chunk = match partition.read(range).await {
            Err(WalError::OutOfRange { start, .. }) if start > at => {
                // Records were deleted in the meantime.
                from = start;
                continue;
            }
            outcome => outcome.map_err(failed)?,
        };
        if chunk.next_offset <= at {
            return Ok(None);
        }
        if let Some(found) = first_in(inflated_max(call), &chunk, at, time)? {
            return Ok(Some(found));
        }
        from = chunk.next_offset;
    }
}

/// The first record below `upto` with the greatest timestamp, if none has a timestamp of at least `time`: the newest
/// record was deleted from its batch or is not readable yet. A binary search with growing first steps, since the next
/// record is usually not much older.
async fn newest_before(
    call: &Call,
    partition: &Arc<Partition>,
    upto: Offset,
    time: Timestamp,
) -> Result<Option<Found>, ErrorCode> {
    let (mut none_from, mut step) = (time.0, 1);
    let mut newest = loop {
        if none_from <= 0 {
            return Ok(None);
        }
        let time = none_from.saturating_sub(step).max(0);
        match by_time(call, partition, upto, Timestamp(time)).await? {
            Some(found) => break found,
            None => (none_from, step) = (time, step.saturating_mul(2)),
        }
    };
    while newest.timestamp + 1 < none_from {
        let time = newest.timestamp + (none_from - newest.timestamp) / 2;
        match by_time(call, partition, upto, Timestamp(time)).await? {
            Some(found) => newest = found,
            None => none_from = time,
        }
    }
    Ok(Some(newest))
}

fn inflated_max(call: &Call) -> usize {
    call.broker.config.limits.inflated_batch_bytes.as_usize()
}

fn first_in(inflated_max: usize, chunk: &Chunk, from: Offset, time: Timestamp) -> Result<Option<Found>, ErrorCode> {
    let search = |batch: Result<Batch, _>| {
        first_at_or_after(inflated_max, &batch.or(Err(ErrorCode::CORRUPT_MESSAGE))?, from, time)
    };
    batch::batches(&chunk.bytes).find_map(|batch| search(batch).transpose()).transpose()
}

fn first_at_or_after(
    inflated_max: usize,
    batch: &Batch,
    from: Offset,
    time: Timestamp,
) -> Result<Option<Found>, ErrorCode> {
    let header = &batch.header;
    if header.max_timestamp < time {
        return Ok(None);
    }
    let found = |offset: Offset, timestamp: Timestamp| Found {
        timestamp: timestamp.0,
        offset: offset.0,
        leader_epoch: header.leader_epoch.0,
    };
    if header.attributes.is_log_append_time() {
        return Ok(Some(found(header.base_offset.max(from), header.max_timestamp)));
    }
    let codec = header.attributes.compression().ok_or(ErrorCode::CORRUPT_MESSAGE)?;
    let records = inflate(codec, &batch.records, inflated_max).map_err(|_| ErrorCode::CORRUPT_MESSAGE)?;
    for record in Records::new(&records) {
        let record = record.map_err(|_| ErrorCode::CORRUPT_MESSAGE)?;
        let timestamp = Timestamp(header.base_timestamp.0.saturating_add(record.timestamp_delta));
        let offset = header.base_offset + i64::from(record.offset_delta);
        if timestamp >= time && offset >= from {
            return Ok(Some(found(offset, timestamp)));
        }
    }
    Ok(None)
}
