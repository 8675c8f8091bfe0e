//! Decides what one partition has for a fetch. [`super::queue`] reads the records.

use super::replicas::{FOLLOWERS_SERVE_SINCE, has_lost_controller, leader_if_behind, nearer};
use super::{Outcome, Parameters};
use crate::fetch_sessions::Target;
use crate::handler::Call;
use crate::{reading, resolve};
use chronik_core::ids::{LeaderEpoch, Offset};
use chronik_core::partition::transactions::AbortedTransaction;
use chronik_core::security::{Operation, Resource};
use chronik_proto_kafka::{ErrorCode, Records};
use chronik_replicas::partitions::Partition;
use std::sync::Arc;

pub(super) enum Examined {
    /// There is nothing to read.
    Done(Outcome),
    /// The outcome lacks the records.
    Readable(Readable, Outcome),
}

/// A partition with records for the consumer.
pub(super) struct Readable {
    pub partition: Arc<Partition>,
    pub from: Offset,
    pub upto: Offset,
    pub limit: usize,
}

impl Readable {
    /// Puts the records into the outcome, and counts them as fetched. `next` is the offset after them.
    pub fn fill(&self, outcome: &mut Outcome, records: Records, next: Offset, aborted: Vec<AbortedTransaction>) {
        let bytes = records.len();
        if bytes > 0 {
            self.partition.fetched(bytes);
        }
        let available = if next < self.upto { bytes.max(self.limit) } else { bytes };
        outcome.available = available;
        outcome.records = records;
        outcome.aborted = aborted;
    }
}

/// The consumer's limit for the bytes of this partition.
pub(super) fn limit(target: &Target) -> usize {
    usize::try_from(target.wanted.max_bytes).unwrap_or(0)
}

pub(super) fn find(call: &Call, target: &Target) -> Result<Arc<Partition>, ErrorCode> {
    let image = call.broker.metadata.image();
    // The right may be revoked while the fetch waits. The audit log gets only the last decision.
    let topic = resolve::topic_if(&image, &target.topic, |name| call.shows(Operation::Read, Resource::Topic(name)))?;
    resolve::check_readable(topic)?;
    resolve::replica(&call.broker, topic, target.partition)
}

pub(super) fn examine(
    call: &Call,
    partition: &Arc<Partition>,
    target: &Target,
    parameters: &Parameters,
) -> Result<Examined, ErrorCode> {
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
        return Ok(Examined::Done(Outcome { leader: Some(leader), ..outcome }));
    }
    resolve::check_leader_epoch(target.wanted.current_leader_epoch, status.epoch.0)?;
    let from = Offset(target.wanted.fetch_offset);
    if !status.leads && from > status.log_end && partition.tier.pointer().is_some_and(|tier| from <= tier.floor()) {
        // The record exists, and the log is about to begin again after it.
        return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
    }
    if from < status.log_start {
        outcome.code = ErrorCode::OFFSET_OUT_OF_RANGE;
        return Ok(Examined::Done(outcome));
    }
    let requested = LeaderEpoch(target.wanted.last_fetched_epoch);
    if requested.0 >= 0
        && let Some(log) = partition.mirrored().filter(|log| log.is_of_source(requested))
    {
        match reading::end_of_source_epochs(&call.broker, partition, log) {
            Some(end) if end < from => {
                return Ok(Examined::Done(Outcome { diverging: Some((requested, end)), ..outcome }));
            }
            Some(_) => {}
            None => return Ok(Examined::Done(Outcome { is_downloading: true, ..outcome })),
        }
    } else if requested.0 >= 0 {
        let mut end = partition.with_epochs(|epochs, log_end| epochs.end_for_client(requested, log_end));
        // An epoch that is older than the local log seems to end at its start, but may end among the uploaded records.
        if partition.tier.pointer().is_some() && end.is_some_and(|(_, end)| end <= partition.log_state().start) {
            let (local, log_end) = partition.with_epochs(|epochs, log_end| (epochs.clone(), log_end));
            let Some(epochs) = reading::with_uploaded_epochs(&call.broker.replicas, partition, requested, local) else {
                return Ok(Examined::Done(Outcome { is_downloading: true, ..outcome }));
            };
            end = epochs.end_for_client(requested, log_end);
        }
        match end {
            Some((epoch, end)) if epoch < requested || end < from => {
                outcome.diverging = Some((epoch, end));
                return Ok(Examined::Done(outcome));
            }
            Some(_) => {}
            // The consumer has read from a log with another history.
            None => {
                outcome.code = ErrorCode::OFFSET_OUT_OF_RANGE;
                return Ok(Examined::Done(outcome));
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
        return Ok(Examined::Done(outcome));
    }
    outcome.nearer = nearer(call, partition, from, &parameters.rack);
    if outcome.nearer.is_some() {
        return Ok(Examined::Done(outcome));
    }
    let upto = status.readable_end(parameters.read_committed);
    if from >= upto {
        let leader = if status.leads { None } else { leader_if_behind(call, partition) };
        return Ok(Examined::Done(Outcome { is_idle: true, leader, ..outcome }));
    }
    let from = match partition.tier.end_of_uploaded_gap(from) {
        Some(end) if end < upto && !parameters.wants_empty_batches => end,
        _ => from,
    };
    Ok(Examined::Readable(Readable { partition: partition.clone(), from, upto, limit: limit(target) }, outcome))
}
