//! Requests to share coordinators. Each is repeated for some time while its coordinator is not available.

use crate::handler::Handler;
use crate::own_requests::OwnRequests;
use crate::resolve::{by_topic, log_id};
use chronik_core::group::group_members::records::Partitions;
use chronik_core::ids::{LeaderEpoch, LogId, NodeId};
use chronik_core::share::coordinator::ShareKey;
use chronik_core::share::state::{self, Delivery, ShareState};
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use chronik_proto_kafka::api::share_group_state::*;
use std::collections::BTreeMap;
use std::time::Duration;

/// How long a request is repeated: longer than an election takes, and shorter than the time-out of clients.
const RETRY_TIME: Duration = Duration::from_secs(12);
/// How long one attempt may take.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The pause between attempts.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// The time that asks for the end of a log.
pub const LATEST: i64 = -1;

/// The result for each partition.
pub type Results<T> = BTreeMap<LogId, Result<T, ErrorCode>>;

/// Whether another attempt may succeed. A coordinator may not know a new topic yet.
pub(crate) fn is_temporary(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::COORDINATOR_NOT_AVAILABLE
            | ErrorCode::COORDINATOR_LOAD_IN_PROGRESS
            | ErrorCode::NOT_COORDINATOR
            | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
    )
}

fn result<T>(code: i16, value: T) -> Result<T, ErrorCode> {
    if code == 0 { Ok(value) } else { Err(ErrorCode(code)) }
}

/// Sends each coordinator one request for its partitions.
async fn ask<R: Handler + Sync, T>(
    own: &OwnRequests,
    group: &str,
    logs: impl IntoIterator<Item = LogId>,
    request: impl Fn(Vec<LogId>) -> R,
    results: impl Fn(R::Response) -> Results<T>,
) -> Results<T>
where
    R::Response: Send + 'static,
{
    let runtime = &own.broker.runtime;
    let deadline = runtime.monotonic() + RETRY_TIME;
    let mut all: Results<T> = logs.into_iter().map(|log| (log, Err(ErrorCode::COORDINATOR_NOT_AVAILABLE))).collect();
    let open = |all: &Results<T>| -> Vec<LogId> {
        all.iter()
            .filter(|(_, result)| result.as_ref().is_err_and(|code| is_temporary(*code)))
            .map(|(log, _)| *log)
            .collect()
    };
    loop {
        let mut by_node: BTreeMap<NodeId, Vec<LogId>> = BTreeMap::new();
        for log in open(&all) {
            let key = ShareKey { group: group.to_owned(), log }.coordinator_key();
            if let Ok(node) = own.broker.coordinators.share_states.lookup.coordinator(&key, runtime.monotonic()).await {
                by_node.entry(node).or_default().push(log);
            }
        }
        for (node, logs) in by_node {
            all.extend(own.send(node, request(logs), TIMEOUT).await.map(&results).unwrap_or_default());
        }
        if open(&all).is_empty() || runtime.monotonic() >= deadline {
            return all;
        }
        runtime.sleep(RETRY_PAUSE).await;
    }
}

fn only<T>(results: Results<T>) -> Result<T, ErrorCode> {
    results.into_values().next().unwrap_or(Err(ErrorCode::COORDINATOR_NOT_AVAILABLE))
}

fn changed(response: ChangeShareGroupStateResponse) -> Results<()> {
    let of_topic = |ChangedTopic { topic_id, partitions }| {
        partitions
            .into_iter()
            .map(move |it: ChangedPartition| (log_id(topic_id, it.partition), result(it.error_code, ())))
    };
    response.results.into_iter().flat_map(of_topic).collect()
}

fn to_read(logs: Vec<LogId>, leader_epoch: i32) -> Vec<ReadTopic> {
    let partitions = logs.into_iter().map(|log| (log, ReadPartition { partition: log.partition, leader_epoch }));
    by_topic(partitions, |topic_id, partitions| ReadTopic { topic_id, partitions })
}

/// All partitions of these topics.
pub fn logs(partitions: &Partitions) -> Vec<LogId> {
    partitions
        .iter()
        .flat_map(|(topic, all)| all.iter().map(|partition| LogId { topic: *topic, partition: *partition }))
        .collect()
}

pub(crate) fn batches_to_wire(batches: &[state::StateBatch]) -> Vec<StateBatch> {
    let batch = |it: &state::StateBatch| StateBatch {
        first_offset: it.first,
        last_offset: it.last,
        delivery_state: it.state as i8,
        delivery_count: it.deliveries,
    };
    batches.iter().map(batch).collect()
}

pub(crate) fn state_of_wire(start: i64, batches: &[StateBatch]) -> ShareState {
    let batch = |it: &StateBatch| state::StateBatch {
        first: it.first_offset,
        last: it.last_offset,
        state: Delivery::of_number(it.delivery_state),
        deliveries: it.delivery_count,
    };
    ShareState { start, batches: batches.iter().map(batch).collect() }
}

/// How a state begins.
#[derive(Clone, Copy)]
pub struct Start {
    pub state_epoch: i32,
    pub offset: i64,
}

pub async fn initialize(own: &OwnRequests, group: &str, starts: &BTreeMap<LogId, Start>) -> Results<()> {
    let request = |logs: Vec<LogId>| {
        let partition = |log: LogId| {
            let Start { state_epoch, offset } = starts[&log];
            InitializePartition { partition: log.partition, state_epoch, start_offset: offset }
        };
        let partitions = logs.into_iter().map(|log| (log, partition(log)));
        let topics = by_topic(partitions, |topic_id, partitions| InitializeTopic { topic_id, partitions });
        InitializeShareGroupStateRequest { group_id: group.into(), topics }
    };
    ask(own, group, starts.keys().copied().collect::<Vec<_>>(), request, changed).await
}

pub async fn delete(own: &OwnRequests, group: &str, logs: Vec<LogId>) -> Results<()> {
    let request = |logs: Vec<LogId>| {
        let partitions = logs.into_iter().map(|log| (log, DeletePartition { partition: log.partition }));
        let topics = by_topic(partitions, |topic_id, partitions| DeleteTopic { topic_id, partitions });
        DeleteShareGroupStateRequest { group_id: group.into(), topics }
    };
    ask(own, group, logs, request, changed).await
}

/// Fences earlier leaders. Returns the state epoch and the state.
pub async fn read(own: &OwnRequests, key: &ShareKey, epoch: LeaderEpoch) -> Result<(i32, ShareState), ErrorCode> {
    let request =
        |logs| ReadShareGroupStateRequest { group_id: key.group.as_str().into(), topics: to_read(logs, epoch.0) };
    let results = |response: ReadShareGroupStateResponse| {
        let state = |it: PartitionState| {
            result(it.error_code, (it.state_epoch, state_of_wire(it.start_offset, &it.state_batches)))
        };
        response.results.into_iter().flat_map(|topic| topic.partitions).map(|it| (key.log, state(it))).collect()
    };
    only(ask(own, &key.group, [key.log], request, results).await)
}

pub async fn write(
    own: &OwnRequests,
    key: &ShareKey,
    epoch: LeaderEpoch,
    state_epoch: i32,
    state: &ShareState,
) -> Result<(), ErrorCode> {
    let request = |_| {
        let partition = WritePartition {
            partition: key.log.partition,
            state_epoch,
            leader_epoch: epoch.0,
            start_offset: state.start,
            delivery_complete_count: i32::try_from(state.complete()).unwrap_or(i32::MAX),
            state_batches: batches_to_wire(&state.batches),
        };
        let topics = by_topic([(key.log, partition)], |topic_id, partitions| WriteTopic { topic_id, partitions });
        WriteShareGroupStateRequest { group_id: key.group.as_str().into(), topics }
    };
    only(ask(own, &key.group, [key.log], request, changed).await)
}

pub async fn summaries(own: &OwnRequests, group: &str, logs: Vec<LogId>) -> Results<PartitionSummary> {
    let request = |logs| ReadShareGroupStateSummaryRequest { group_id: group.into(), topics: to_read(logs, -1) };
    let results = |response: ReadShareGroupStateSummaryResponse| {
        let of_topic = |TopicSummary { topic_id, partitions }| {
            partitions
                .into_iter()
                .map(move |it: PartitionSummary| (log_id(topic_id, it.partition), result(it.error_code, it)))
        };
        response.results.into_iter().flat_map(of_topic).collect()
    };
    ask(own, group, logs, request, results).await
}

/// Asks the leaders of partitions once for the offsets at a time. Omits those that do not answer.
pub async fn list_offsets(own: &OwnRequests, logs: &[LogId], timestamp: i64, read_committed: bool) -> Results<i64> {
    let image = own.broker.metadata.image();
    let mut by_node: BTreeMap<NodeId, BTreeMap<&str, Vec<ListOffsetsPartition>>> = BTreeMap::new();
    for log in logs {
        let Some(topic) = image.topic_by_id(log.topic) else { continue };
        let Some(leader) = topic.partition(log.partition).and_then(|partition| partition.leader) else { continue };
        let partition = ListOffsetsPartition { partition_index: log.partition, timestamp, ..Default::default() };
        by_node.entry(leader).or_default().entry(&topic.name).or_default().push(partition);
    }
    let mut all = Results::new();
    for (node, topics) in by_node {
        let topics = topics.into_iter().map(|(name, partitions)| ListOffsetsTopic { name: name.into(), partitions });
        let isolation_level = read_committed.into();
        let request = ListOffsetsRequest { replica_id: -1, isolation_level, topics: topics.collect(), timeout_ms: 0 };
        for answered in own.send(node, request, TIMEOUT).await.into_iter().flat_map(|response| response.topics) {
            let Some(topic) = image.topic(&answered.name) else { continue };
            for it in answered.partitions {
                all.insert(LogId { topic: topic.id, partition: it.partition_index }, result(it.error_code, it.offset));
            }
        }
    }
    all
}
