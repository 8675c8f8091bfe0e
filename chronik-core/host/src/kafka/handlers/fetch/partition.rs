//! Reads one partition for a fetch.

use super::{Outcome, Parameters};
use crate::kafka::fetch_sessions::Target;
use crate::kafka::handler::Call;
use crate::kafka::reading::{self, sent_from_files, with_permit};
use crate::kafka::{nodes, resolve};
use crate::partitions::Partition;
use crate::partitions::partition::Source;
use chronik_core::ids::{LeaderEpoch, NodeId, Offset};
use chronik_core::partition::leader::Leader;
use chronik_core::security::{Operation, Resource};
use chronik_core::wal::ReadRange;
use chronik_proto_kafka::{ErrorCode, Records};
use std::sync::Arc;

/// The first version whose consumers can read from followers (KIP-392). Earlier consumers would not look up the leader
/// again.
const FOLLOWERS_SERVE_SINCE: i16 = 11;

pub(super) fn find(call: &Call, target: &Target) -> Result<Arc<Partition>, ErrorCode> {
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

pub(super) async fn read(
    call: &Call,
    partition: &Arc<Partition>,
    target: &Target,
    parameters: &Parameters,
    room: usize,
    min_one: bool,
) -> Result<Outcome, ErrorCode> {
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
        match reading::end_of_source_epochs(&call.broker, partition, log) {
            Some(end) if end < from => return Ok(Outcome { diverging: Some((requested, end)), ..outcome }),
            Some(_) => {}
            None => return Ok(Outcome { is_downloading: true, ..outcome }),
        }
    } else if requested.0 >= 0 {
        let mut end = partition.with_epochs(|epochs, log_end| epochs.end_for_client(requested, log_end));
        // An epoch that is older than the local log seems to end at its start, but may end among the uploaded records.
        if partition.tier().is_some() && end.is_some_and(|(_, end)| end <= partition.log_state().start) {
            let (local, log_end) = partition.with_epochs(|epochs, log_end| (epochs.clone(), log_end));
            let Some(epochs) = reading::with_uploaded_epochs(&call.broker, partition, requested, local) else {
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
    outcome.nearer = nearer(call, partition, from, &parameters.rack);
    if outcome.nearer.is_some() {
        return Ok(outcome);
    }
    let upto = status.readable_end(parameters.read_committed);
    if from >= upto {
        return Ok(Outcome { is_idle: true, ..outcome });
    }
    let limit = usize::try_from(target.wanted.max_bytes).unwrap_or(0);
    // If there is no memory now, the partition is left for the next fetch.
    outcome.available = limit;
    if room == 0 && !min_one {
        return Ok(outcome);
    }
    let range = ReadRange { from, upto, max_bytes: limit.min(room), min_one };
    let available = |bytes: usize, next: Offset| if next < range.upto { bytes.max(limit) } else { bytes };
    if let Some((records, next)) = in_files(partition, range, parameters)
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
    let Some((chunk, aborted)) = reading::read(&call.broker, partition, range, parameters.read_committed).await? else {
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
