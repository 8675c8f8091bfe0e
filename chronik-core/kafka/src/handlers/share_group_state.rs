//! InitializeShareGroupState (83), ReadShareGroupState (84), WriteShareGroupState (85), DeleteShareGroupState (86) and
//! ReadShareGroupStateSummary (87): the requests of brokers to a share coordinator.

use crate::coordination::{Refusal, check_enabled, too_large};
use crate::handler::{Call, Handler, Reply};
use crate::resolve::{by_topic, log_id};
use crate::shares::states::{batches_to_wire, state_of_wire};
use chronik_cluster::coordinators::shard::Shard;
use chronik_cluster::share_states::ShareKind;
use chronik_core::ids::LogId;
use chronik_core::metadata::group_config::GroupType;
use chronik_core::security::{Operation, Resource};
use chronik_core::share::coordinator::{Command, ShareKey, Stored};
use chronik_core::share::state::NOT_STARTED;
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::share_group_state::*;
use chronik_replicas::error_codes::KafkaError;
use std::collections::BTreeSet;
use std::sync::Arc;

pub use chronik_proto_kafka::api::share_group_state::{
    DeleteShareGroupStateRequest, InitializeShareGroupStateRequest, ReadShareGroupStateRequest,
    ReadShareGroupStateSummaryRequest, WriteShareGroupStateRequest,
};

/// Each partition of a request has a copy of the group's id. This is the limit for all copies.
const IDS_BYTES_MAX: usize = 4 << 20;

fn check(call: &Call) -> Result<(), Refusal> {
    // The requests of nodes would fill the audit log.
    if !call.is_node() {
        call.require(Operation::ClusterAction, Resource::Cluster)?;
    }
    check_enabled(&call.broker.metadata.image(), GroupType::Share)
}

/// Refuses a client's request that would cost far more than its size. Those of nodes follow from groups that are limited.
fn check_size(call: &Call, group: &str, logs: impl ExactSizeIterator<Item = LogId>) -> Result<(), Refusal> {
    if call.is_node() {
        return Ok(());
    }
    let (count, bytes) = (logs.len(), group.len().saturating_mul(logs.len()));
    if bytes > IDS_BYTES_MAX {
        return Err(too_large("The group id, once for each partition,", bytes, IDS_BYTES_MAX, "Name fewer partitions"));
    }
    let is_repeated = logs.collect::<BTreeSet<_>>().len() < count;
    if is_repeated { Err(Refusal::invalid("The request names a partition twice.")) } else { Ok(()) }
}

fn coordinator(call: &Call, key: &ShareKey) -> Result<Arc<Shard<ShareKind>>, Refusal> {
    let shard = call.broker.coordinators.share_states.coordinators.find(&key.coordinator_key())?;
    if shard.is_loaded() { Ok(shard) } else { Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS.into()) }
}

/// Starts all commands, so that they share a sync. Returns their results.
fn execute(
    call: &Call,
    group: &str,
    commands: Vec<(LogId, Command)>,
) -> impl Future<Output = Vec<(LogId, Result<Option<Stored>, Refusal>)>> + use<> {
    let image = call.broker.metadata.image();
    let checked = check(call).and_then(|()| check_size(call, group, commands.iter().map(|(log, _)| *log)));
    let start = |log: LogId, command: Command| {
        checked.clone()?;
        if image.partition(log.topic, log.partition).is_none() && !matches!(command, Command::Delete) {
            return Err(Refusal::from(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION));
        }
        let share = ShareKey { group: group.to_owned(), log };
        Ok(coordinator(call, &share)?.request(|states, now, key| states.execute(now, share, command, key)))
    };
    let started: Vec<_> = commands.into_iter().map(|(log, command)| (log, start(log, command))).collect();
    async move {
        let mut results = Vec::with_capacity(started.len());
        for (log, answer) in started {
            let result = match answer {
                Ok(answer) => match answer.await {
                    Ok(reply) => reply.map_err(|why| Refusal(why.code(), Some(why.to_string().into()))),
                    Err(_) => Err(ErrorCode::NOT_COORDINATOR.into()),
                },
                Err(refusal) => Err(refusal),
            };
            results.push((log, result));
        }
        results
    }
}

fn change(call: &Call, group: &str, commands: Vec<(LogId, Command)>) -> Reply<ChangeShareGroupStateResponse> {
    let results = execute(call, group, commands);
    Reply::later(async move {
        let partitions = results.await.into_iter().map(|(log, result)| {
            let (error_code, error_message) = Refusal::fields(&result);
            (log, ChangedPartition { partition: log.partition, error_code, error_message })
        });
        ChangeShareGroupStateResponse {
            results: by_topic(partitions, |topic_id, partitions| ChangedTopic { topic_id, partitions }),
        }
    })
}

/// Each partition of a request with the value of an expression.
macro_rules! for_partitions {
    ($request:ident, $partition:ident => $value:expr) => {{
        let all = $request.topics.iter().flat_map(|topic| topic.partitions.iter().map(|it| (topic.topic_id, it)));
        all.map(|(topic, $partition)| (log_id(topic, $partition.partition), $value)).collect::<Vec<_>>()
    }};
}

impl Handler for InitializeShareGroupStateRequest {
    fn handle(self, call: Call) -> Reply<ChangeShareGroupStateResponse> {
        let commands = for_partitions!(self, it => Command::Initialize {
            state_epoch: it.state_epoch,
            start: it.start_offset.max(NOT_STARTED),
        });
        change(&call, &self.group_id, commands)
    }
}

impl Handler for WriteShareGroupStateRequest {
    fn handle(self, call: Call) -> Reply<ChangeShareGroupStateResponse> {
        let commands = for_partitions!(self, it => Command::Write {
            state_epoch: it.state_epoch,
            leader_epoch: it.leader_epoch,
            state: state_of_wire(it.start_offset, &it.state_batches),
        });
        change(&call, &self.group_id, commands)
    }
}

impl Handler for DeleteShareGroupStateRequest {
    fn handle(self, call: Call) -> Reply<ChangeShareGroupStateResponse> {
        change(&call, &self.group_id, for_partitions!(self, it => Command::Delete))
    }
}

impl Handler for ReadShareGroupStateRequest {
    fn handle(self, call: Call) -> Reply<ReadShareGroupStateResponse> {
        let results = execute(
            &call,
            &self.group_id,
            for_partitions!(self, it => Command::Read { leader_epoch: it.leader_epoch }),
        );
        Reply::later(async move {
            let partitions = results.await.into_iter().map(|(log, result)| {
                let (error_code, error_message) = Refusal::fields(&result);
                let (state_epoch, start_offset, state_batches) = match result {
                    Ok(Some(stored)) => (stored.state_epoch, stored.start, batches_to_wire(&stored.batches)),
                    _ => (0, NOT_STARTED, Vec::new()),
                };
                let partition = log.partition;
                (log, PartitionState { partition, error_code, error_message, state_epoch, start_offset, state_batches })
            });
            ReadShareGroupStateResponse {
                results: by_topic(partitions, |topic_id, partitions| TopicState { topic_id, partitions }),
            }
        })
    }
}

impl Handler for ReadShareGroupStateSummaryRequest {
    fn handle(self, call: Call) -> Reply<ReadShareGroupStateSummaryResponse> {
        let logs = for_partitions!(self, it => ());
        let checked = check(&call).and_then(|()| check_size(&call, &self.group_id, logs.iter().map(|(log, ())| *log)));
        let mut key = ShareKey { group: self.group_id.to_string(), ..ShareKey::default() };
        let partitions = logs.into_iter().map(|(log, ())| {
            key.log = log;
            let shard = checked.clone().and_then(|()| coordinator(&call, &key));
            let (error_code, error_message) = Refusal::fields(&shard);
            let numbers = |it: &Stored| (it.state_epoch, it.leader_epoch, it.start, it.complete);
            let found = shard.ok().and_then(|shard| shard.read(|states| states.committed_state(&key).map(numbers)));
            let (state_epoch, leader_epoch, start_offset, delivery_complete_count) =
                found.unwrap_or((0, 0, NOT_STARTED, -1));
            let summary = PartitionSummary {
                partition: log.partition,
                error_code,
                error_message,
                state_epoch,
                leader_epoch,
                start_offset,
                delivery_complete_count,
            };
            (log, summary)
        });
        let results = by_topic(partitions, |topic_id, partitions| TopicSummary { topic_id, partitions });
        Reply::Now(ReadShareGroupStateSummaryResponse { results })
    }
}
