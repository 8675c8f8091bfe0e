//! Reads one partition for a fetch.

use super::gaps::{self, Found};
use super::replicas::{FOLLOWERS_SERVE_SINCE, has_lost_controller, leader_if_behind, nearer};
use super::{Outcome, Parameters};
use crate::kafka::fetch_sessions::Target;
use crate::kafka::handler::Call;
use crate::kafka::reading::{self, sent_from_files, with_permit};
use crate::kafka::resolve;
use crate::partitions::Partition;
use crate::partitions::partition::Source;
use chronik_core::compaction::skipping::may_have_empty;
use chronik_core::ids::{LeaderEpoch, Offset};
use chronik_core::security::{Operation, Resource};
use chronik_core::wal::ReadRange;
use chronik_proto_kafka::{ErrorCode, Records};
use std::sync::Arc;

/// After skipping this much, a fetch leaves its other partitions for the next one. Skipped batches do not count towards
/// `max_bytes`, so nothing else limits the work for a request that names a gap many times.
const SKIPPED_BYTES_MAX: usize = 64 << 20;

/// What the earlier partitions of a fetch have read.
#[derive(Default)]
pub(super) struct Used {
    pub sent_bytes: usize,
    skipped_bytes: usize,
}

pub(super) fn find(call: &Call, target: &Target) -> Result<Arc<Partition>, ErrorCode> {
    let image = call.broker.metadata.image();
    // The right may be revoked while the fetch waits. The audit log gets only the last decision.
    let topic = resolve::topic_if(&image, &target.topic, |name| call.shows(Operation::Read, Resource::Topic(name)))?;
    resolve::check_readable(topic)?;
    resolve::replica(&call.broker, topic, target.partition)
}

pub(super) async fn read(
    call: &Call,
    partition: &Arc<Partition>,
    target: &Target,
    parameters: &Parameters,
    used: &mut Used,
) -> Result<Outcome, ErrorCode> {
    let status = partition.status();
    if !status.leads && call.version() < FOLLOWERS_SERVE_SINCE {
        return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
    }
    let mut outcome = Outcome::of(&status);
    if !status.leads
        && target.wanted.current_leader_epoch > status.epoch.0
        && !parameters.rack.is_empty()
        && has_lost_controller(call)
        && let Some(leader) = leader_if_behind(call, partition)
    {
        // This node will not learn the consumer's epoch soon, and an error does not make all clients leave.
        return Ok(Outcome { leader: Some(leader), ..outcome });
    }
    resolve::check_leader_epoch(target.wanted.current_leader_epoch, status.epoch.0)?;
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
        if status.leads && !resolve::is_confirmed_leader(&call.broker, partition) {
            return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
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
        let leader = if status.leads { None } else { leader_if_behind(call, partition) };
        return Ok(Outcome { is_idle: true, leader, ..outcome });
    }
    let limit = usize::try_from(target.wanted.max_bytes).unwrap_or(0);
    // If there is no memory now, the partition is left for the next fetch.
    outcome.available = limit;
    let room = parameters.max_bytes.saturating_sub(used.sent_bytes);
    let min_one = used.sent_bytes == 0;
    if room == 0 && !min_one || used.skipped_bytes > SKIPPED_BYTES_MAX {
        return Ok(outcome);
    }
    let from = match partition.end_of_uploaded_gap(from) {
        Some(end) if end < upto && !parameters.wants_empty_batches => end,
        _ => from,
    };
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
    let found = match reading::read_for(call, partition, range, parameters.read_committed).await? {
        None => Found::Downloading,
        Some((chunk, aborted)) if parameters.wants_empty_batches || !may_have_empty(&chunk.bytes) => {
            Found::Records { bytes: chunk.bytes, next: chunk.next_offset, aborted }
        }
        Some(first) => {
            // In a box, so that other fetches need no memory for it.
            let skipped_bytes = &mut used.skipped_bytes;
            Box::pin(gaps::skip(call, partition, range, parameters.read_committed, first, skipped_bytes)).await?
        }
    };
    Ok(match found {
        Found::Records { bytes, next, aborted } => {
            if !bytes.is_empty() {
                partition.fetched(bytes.len());
            }
            Outcome { available: available(bytes.len(), next), records: with_permit(bytes, permit), aborted, ..outcome }
        }
        Found::End(batch) => {
            Outcome { available: 0, records: batch.to_payload().to_bytes().into(), ends_gap: true, ..outcome }
        }
        Found::Downloading => Outcome { available: 0, is_downloading: true, ..outcome },
    })
}

/// Records that can be sent from files, and the next offset. The result may be smaller than a read's. It is used only
/// if it has the bytes that the consumer requested or half of the limit.
fn in_files(partition: &Partition, range: ReadRange, parameters: &Parameters) -> Option<(Records, Offset)> {
    let chunk =
        if parameters.wants_empty_batches { partition.in_files(range)? } else { partition.records_in_files(range)? };
    let records = sent_from_files(chunk.parts);
    let is_enough = records.len() >= parameters.min_bytes.min(range.max_bytes / 2);
    (is_enough || chunk.next_offset >= range.upto).then_some((records, chunk.next_offset))
}
