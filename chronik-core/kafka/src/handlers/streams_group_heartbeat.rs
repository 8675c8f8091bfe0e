//! StreamsGroupHeartbeat (88): a thread of a Kafka Streams application joins, stays or leaves, and gets its tasks (KIP-1071).
//!
//! The broker creates the internal topics of the topology, if the client may create them.

use crate::coordination::{Refusal, authorize_topics, coordinator_of_heartbeat, texts_bytes, too_large};
use crate::handler::{Call, Handler, Reply};
use crate::internal_topics;
use chronik_core::group::Reply as GroupReply;
use chronik_core::group::group_members::members::LEAVE_FOR_A_WHILE;
use chronik_core::group::group_members::records::Partitions;
use chronik_core::group::limits::{ELEMENT_BYTES, FIELD_BYTES_MAX, SUBTOPOLOGY_ID_BYTES_MAX};
use chronik_core::group::streams::TaskOffsets;
use chronik_core::group::streams::heartbeat::{Answer, Heartbeat, StatusCode};
use chronik_core::group::streams::records::{self, InternalTopic, Role, Tasks, in_role, with_roles};
use chronik_core::metadata::group_config::GroupType;
use chronik_proto_kafka::api::streams_group_heartbeat::*;
use chronik_proto_kafka::{ErrorCode, Str};

pub use chronik_proto_kafka::api::streams_group_heartbeat::StreamsGroupHeartbeatRequest;

/// Kafka's defaults. Clients expect positive values, although both concern warm-up tasks.
const ACCEPTABLE_RECOVERY_LAG: i32 = 10_000;
const TASK_OFFSET_INTERVAL_MS: i32 = 60_000;

type Response = StreamsGroupHeartbeatResponse;

fn refused(Refusal(code, error_message): Refusal) -> Response {
    Response { error_code: code.0, error_message, ..Default::default() }
}

impl Handler for StreamsGroupHeartbeatRequest {
    fn handle(self, call: Call) -> Reply<Response> {
        let (image, joins, mut beat) = (call.broker.metadata.image(), self.member_epoch == 0, Heartbeat::default());
        let check = || {
            check_sizes(&self)?;
            beat = heartbeat(&self, &call);
            check(&self, beat.topology.as_ref(), &call)
        };
        let shard = match coordinator_of_heartbeat(&call, GroupType::Streams, &self.group_id, joins, check) {
            Ok(shard) => shard,
            Err(refusal) => return Reply::Now(refused(refusal)),
        };
        let answer = shard.request(|coordinator, now, key| coordinator.streams_heartbeat(now, &image, beat, key));
        Reply::later(async move {
            let mut answer = match answer.await {
                Ok(GroupReply::StreamsHeartbeat(Ok(answer))) => *answer,
                Ok(GroupReply::StreamsHeartbeat(Err(error))) => {
                    return refused(Refusal::of_heartbeat(&call.broker.config, error));
                }
                Ok(_) | Err(_) => return refused(ErrorCode::COORDINATOR_NOT_AVAILABLE.into()),
            };
            if let Some(status) =
                answer.statuses.iter_mut().find(|status| status.code == StatusCode::MissingInternalTopics)
            {
                status.detail += &internal_topics::create(&call, &answer.missing).await;
            }
            response(self, answer)
        })
    }
}

/// Refuses what is invalid by itself.
fn check(
    request: &StreamsGroupHeartbeatRequest,
    topology: Option<&records::Topology>,
    call: &Call,
) -> Result<(), Refusal> {
    let invalid = |message| Err(Refusal::invalid(message));
    let (epoch, tasks) = (request.member_epoch, [&request.active_tasks, &request.standby_tasks, &request.warmup_tasks]);
    let mut ids = [&request.member_id].into_iter().chain(&request.instance_id).chain(&request.rack_id);
    if ids.any(|text| text.trim().is_empty()) {
        return invalid("MemberId, InstanceId and RackId can't be empty.");
    }
    if epoch == 0 && request.rebalance_timeout_ms == -1 {
        return invalid("RebalanceTimeoutMs must be provided in first request.");
    }
    if epoch == 0 && tasks.iter().any(|tasks| tasks.as_ref().is_none_or(|tasks| !tasks.is_empty())) {
        return invalid("The lists of tasks must be empty when (re-)joining.");
    }
    if epoch < LEAVE_FOR_A_WHILE || epoch == LEAVE_FOR_A_WHILE && request.instance_id.is_none() {
        return invalid("MemberEpoch is invalid.");
    }
    if tasks.iter().any(|of_role| of_role.is_some() != tasks[0].is_some()) {
        return invalid("The lists of tasks must be all null, or none.");
    }
    if (epoch == 0) != topology.is_some() {
        return invalid("Topology must be provided when (re-)joining, and only then.");
    }
    let Some(topology) = topology else { return Ok(()) };
    if topology.subtopologies.iter().any(|one| !one.source_regexes.is_empty()) {
        return invalid(
            "Regular expressions for source topics are not supported. Name the topics, or set group.protocol=classic.",
        );
    }
    topology.check().map_err(|why| Refusal(ErrorCode::STREAMS_INVALID_TOPOLOGY, Some(why.into())))?;
    authorize_topics(call, topology.topics().into_iter().map(String::as_str))
}

/// Refuses what is too large to keep, before it is copied.
fn check_sizes(request: &StreamsGroupHeartbeatRequest) -> Result<(), Refusal> {
    let tags = request.client_tags.as_deref().map_or(0, key_values_bytes);
    if tags > FIELD_BYTES_MAX {
        return Err(too_large("The list of client tags", tags, FIELD_BYTES_MAX, "Use fewer tags"));
    }
    let all = || request.topology.iter().flat_map(|topology| &topology.subtopologies);
    let longest_id = all().map(|one| one.subtopology_id.len()).max().unwrap_or(0);
    let bytes = all().map(subtopology_bytes).sum();
    let Refusal(_, message) = if longest_id > SUBTOPOLOGY_ID_BYTES_MAX {
        too_large("The id of a subtopology", longest_id, SUBTOPOLOGY_ID_BYTES_MAX, "Use a shorter one")
    } else if bytes > FIELD_BYTES_MAX {
        too_large("The topology", bytes, FIELD_BYTES_MAX, "Split the application")
    } else {
        return Ok(());
    };
    Err(Refusal(ErrorCode::STREAMS_INVALID_TOPOLOGY, message))
}

fn key_values_bytes(all: &[KeyValue]) -> usize {
    texts_bytes(all.iter().flat_map(|it| [&it.key, &it.value]))
}

fn subtopology_bytes(one: &Subtopology) -> usize {
    let names = one.source_topics.iter().chain(&one.source_topic_regex).chain(&one.repartition_sink_topics);
    let internal = one.state_changelog_topics.iter().chain(&one.repartition_source_topics);
    let internal = internal.map(|topic| texts_bytes([&topic.name]) + key_values_bytes(&topic.topic_configs));
    let indexes = |it: &CopartitionGroup| {
        1 + it.source_topics.len() + it.source_topic_regex.len() + it.repartition_source_topics.len()
    };
    texts_bytes(names.chain([&one.subtopology_id]))
        + internal.sum::<usize>()
        + ELEMENT_BYTES * one.copartition_groups.iter().map(indexes).sum::<usize>()
}

fn strings(names: &[Str]) -> Vec<String> {
    names.iter().map(Str::to_string).collect()
}

/// Sorted, since the order of a client's maps differs between processes.
fn key_values(all: &[KeyValue]) -> Vec<records::KeyValue> {
    let mut all: Vec<_> =
        all.iter().map(|it| records::KeyValue { key: it.key.to_string(), value: it.value.to_string() }).collect();
    all.sort_unstable();
    all
}

fn topology(topology: &Topology) -> records::Topology {
    let internal = |topics: &[TopicInfo]| {
        let topic = |it: &TopicInfo| InternalTopic {
            name: it.name.to_string(),
            partitions: it.partitions,
            replication_factor: it.replication_factor,
            configs: key_values(&it.topic_configs),
        };
        topics.iter().map(topic).collect()
    };
    let copartitioned = |group: &CopartitionGroup| records::Copartitioned {
        sources: group.source_topics.clone(),
        source_regexes: group.source_topic_regex.clone(),
        repartition_sources: group.repartition_source_topics.clone(),
    };
    let subtopologies = topology.subtopologies.iter().map(|one| records::Subtopology {
        id: one.subtopology_id.to_string(),
        sources: strings(&one.source_topics),
        source_regexes: strings(&one.source_topic_regex),
        changelogs: internal(&one.state_changelog_topics),
        repartition_sinks: strings(&one.repartition_sink_topics),
        repartition_sources: internal(&one.repartition_source_topics),
        copartitioned: one.copartition_groups.iter().map(copartitioned).collect(),
    });
    let mut subtopologies: Vec<_> = subtopologies.collect();
    subtopologies.sort_by(|one, other| one.id.cmp(&other.id));
    records::Topology { epoch: topology.epoch, subtopologies }
}

fn heartbeat(request: &StreamsGroupHeartbeatRequest, call: &Call) -> Heartbeat {
    let text = |text: &Option<Str>| text.as_ref().map(Str::to_string);
    let tasks = |all: &Option<Vec<TaskIds>>| {
        let mut tasks = Partitions::<String>::new();
        for one in all.as_ref()?.iter().filter(|one| !one.partitions.is_empty()) {
            tasks.entry(one.subtopology_id.to_string()).or_default().extend(&one.partitions);
        }
        Some(tasks)
    };
    let offsets = |all: &Option<Vec<TaskOffset>>| -> Option<TaskOffsets> {
        Some(all.as_ref()?.iter().map(|it| ((it.subtopology_id.to_string(), it.partition), it.offset)).collect())
    };
    let (client_id, client_host) = call.context.client();
    Heartbeat {
        group: request.group_id.to_string(),
        member_id: request.member_id.to_string(),
        epoch: request.member_epoch,
        instance_id: text(&request.instance_id),
        rack_id: text(&request.rack_id),
        client_id,
        client_host,
        rebalance_timeout_ms: Some(request.rebalance_timeout_ms).filter(|ms| *ms != -1),
        topology: request.topology.as_ref().map(topology),
        owned: tasks(&request.active_tasks)
            .zip(tasks(&request.standby_tasks))
            .map(|(active, standby)| with_roles(active, standby)),
        process_id: text(&request.process_id),
        endpoint: request
            .user_endpoint
            .as_ref()
            .map(|it| records::Endpoint { host: it.host.to_string(), port: it.port }),
        tags: request.client_tags.as_deref().map(key_values),
        offsets: [offsets(&request.task_offsets), offsets(&request.task_end_offsets)],
        shuts_down: request.shutdown_application,
    }
}

/// The tasks of one role.
pub(super) fn task_ids(tasks: &Partitions<Tasks>, role: Role) -> Vec<TaskIds> {
    let of_role = in_role(tasks, role).into_iter();
    of_role
        .map(|(id, partitions)| TaskIds { subtopology_id: id.into(), partitions: partitions.into_iter().collect() })
        .collect()
}

pub(super) fn endpoint(endpoint: &records::Endpoint) -> Endpoint {
    Endpoint { host: endpoint.host.as_str().into(), port: endpoint.port }
}

fn response(request: StreamsGroupHeartbeatRequest, answer: Answer) -> Response {
    let topics = |all: &Partitions<String>| {
        let all = all.iter();
        all.map(|(topic, it)| TopicPartition { topic: topic.as_str().into(), partitions: it.iter().copied().collect() })
            .collect()
    };
    let news = answer.endpoints.as_ref().filter(|endpoints| endpoints.epoch != request.endpoint_information_epoch);
    let news = news.map(|endpoints| {
        let members = endpoints.members.iter().map(|member| EndpointToPartitions {
            user_endpoint: endpoint(&member.endpoint),
            active_partitions: topics(&member.active),
            standby_partitions: topics(&member.standby),
        });
        members.collect()
    });
    let statuses =
        answer.statuses.into_iter().map(|it| Status { status_code: it.code as i8, status_detail: it.detail.into() });
    Response {
        member_id: request.member_id,
        member_epoch: answer.epoch,
        heartbeat_interval_ms: answer.interval_ms,
        acceptable_recovery_lag_legacy: ACCEPTABLE_RECOVERY_LAG,
        acceptable_recovery_lag: ACCEPTABLE_RECOVERY_LAG.into(),
        task_offset_interval_ms: TASK_OFFSET_INTERVAL_MS,
        status: Some(statuses.collect()),
        active_tasks: answer.assignment.as_ref().map(|tasks| task_ids(tasks, Role::Active)),
        standby_tasks: answer.assignment.as_ref().map(|tasks| task_ids(tasks, Role::Standby)),
        warmup_tasks: answer.assignment.as_ref().map(|_| Vec::new()),
        endpoint_information_epoch: answer.endpoints.as_ref().map_or(0, |endpoints| endpoints.epoch),
        partitions_by_user_endpoint: news,
        ..Default::default()
    }
}
