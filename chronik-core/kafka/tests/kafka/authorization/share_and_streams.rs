//! The rows of share groups and streams groups.

use super::apis::{NO_CLUSTER, NO_GROUP, NO_TOPIC, Row, T, name, row, shown};
use chronik_core::security::Operation::*;
use chronik_core::security::Resource::*;
use chronik_proto_kafka::api::share_acknowledge::*;
use chronik_proto_kafka::api::share_group_offsets::*;
use chronik_proto_kafka::api::share_group_state::{self as state, *};
use chronik_proto_kafka::api::streams_group_heartbeat::*;
use chronik_proto_kafka::api::{
    find_coordinator, share_fetch, share_group_describe, share_group_heartbeat, streams_group_describe,
};
use chronik_proto_kafka::{ErrorCode, Uuid};

const NONE: ErrorCode = ErrorCode::NONE;

/// The first error of a response.
fn first(whole: i16, of_part: Option<i16>) -> i16 {
    if whole == 0 { of_part.unwrap_or(0) } else { whole }
}

/// `t` is the id of the topic `t`.
pub fn rows(t: Uuid) -> Vec<Row> {
    [share_groups(t), share_states(t), streams_groups()].into_iter().flatten().collect()
}

fn share_groups(topic_id: Uuid) -> Vec<Row> {
    let on = |group, operation, of_topic| [(operation, Group(group), NO_GROUP), (of_topic, T, NO_TOPIC)];
    let subscribed_topic_names = Some(vec![name("t")]);
    let join = share_group_heartbeat::ShareGroupHeartbeatRequest {
        group_id: name("q"),
        member_id: name("m"),
        subscribed_topic_names,
        ..Default::default()
    };
    let describe = share_group_describe::ShareGroupDescribeRequest { group_ids: vec![name("q")], ..Default::default() };
    let topics = |acknowledgement_batches| {
        vec![AcknowledgeTopic {
            topic_id,
            partitions: vec![AcknowledgePartition { partition_index: 0, acknowledgement_batches }],
        }]
    };
    let (group_id, member_id) = (Some(name("q")), Some(name("m")));
    let fetch = share_fetch::ShareFetchRequest {
        group_id: group_id.clone(),
        member_id: member_id.clone(),
        max_records: 1,
        topics: topics(Vec::new()),
        ..Default::default()
    };
    let accept = AcknowledgementBatch { first_offset: 900, last_offset: 900, acknowledge_types: vec![1] };
    let acknowledge = ShareAcknowledgeRequest {
        group_id,
        member_id,
        share_session_epoch: 1,
        topics: topics(vec![accept]),
        is_renew_ack: false,
    };
    let mut acknowledged = row(
        &on("q", Read, Read),
        2,
        acknowledge,
        |it| first(it.error_code, it.responses.first().map(|it| it.partitions[0].error_code)),
        ErrorCode::INVALID_RECORD_STATE,
    );
    // Each acknowledgement needs a new session.
    let (open, ask) = (fetch.clone(), std::rc::Rc::new(acknowledged.ask));
    acknowledged.ask = Box::new(move |broker| {
        let (open, ask) = (open.clone(), ask.clone());
        Box::pin(async move {
            let dispatcher = broker.stay_connected("admin", 2, &open).await;
            let code = ask(broker).await;
            drop(dispatcher);
            code
        })
    });
    let groups = vec![DescribeGroup {
        group_id: name("idle"),
        topics: Some(vec![DescribeTopic { topic_name: name("t"), partitions: vec![0] }]),
    }];
    let alter = AlterShareGroupOffsetsRequest {
        group_id: name("idle"),
        topics: vec![AlterTopic { topic_name: name("t"), partitions: vec![AlterPartition::default()] }],
    };
    let delete = DeleteShareGroupOffsetsRequest {
        group_id: name("idle"),
        topics: vec![chronik_proto_kafka::api::share_group_offsets::DeleteTopic { topic_name: name("t") }],
    };
    vec![
        row(&on("q", Read, Describe), 1, join, |it| it.error_code, NONE),
        row(&on("q", Describe, Describe), 1, describe, |it| it.groups[0].error_code, NONE),
        row(
            &on("q", Read, Read),
            2,
            fetch,
            |it| first(it.error_code, it.responses.first().map(|it| it.partitions[0].error_code)),
            NONE,
        ),
        acknowledged,
        row(
            &on("idle", Read, Read),
            0,
            alter,
            |it| first(it.error_code, it.responses.first().map(|it| it.partitions[0].error_code)),
            NONE,
        ),
        row(
            &on("idle", Describe, Describe),
            1,
            DescribeShareGroupOffsetsRequest { groups },
            |it| first(it.groups[0].error_code, it.groups[0].topics.first().map(|it| it.partitions[0].error_code)),
            NONE,
        ),
        row(
            &on("idle", Delete, Read),
            0,
            delete,
            |it| first(it.error_code, it.responses.first().map(|it| it.error_code)),
            NONE,
        ),
    ]
}

fn share_states(topic_id: Uuid) -> Vec<Row> {
    let needs = [(ClusterAction, Cluster, NO_CLUSTER)];
    macro_rules! state_row {
        ($request:ident, $topic:path) => {{
            use $topic as Topic;
            let request = $request {
                group_id: name("s"),
                topics: vec![Topic { topic_id, partitions: vec![Default::default()] }],
            };
            row(&needs, 0, request, |it| it.results[0].partitions[0].error_code, NONE)
        }};
    }
    let coordinator_keys = vec![name(&format!("s:{topic_id}:0"))];
    let find = find_coordinator::FindCoordinatorRequest { key_type: 2, coordinator_keys, ..Default::default() };
    vec![
        row(&needs, 6, find, |it| it.coordinators[0].error_code, NONE),
        state_row!(InitializeShareGroupStateRequest, InitializeTopic),
        state_row!(ReadShareGroupStateRequest, ReadTopic),
        state_row!(WriteShareGroupStateRequest, WriteTopic),
        state_row!(ReadShareGroupStateSummaryRequest, ReadTopic),
        state_row!(DeleteShareGroupStateRequest, state::DeleteTopic),
    ]
}

fn streams_groups() -> Vec<Row> {
    let join = |group: &str, changelog: Option<&str>| {
        let state_changelog_topics =
            changelog.map(|topic| TopicInfo { name: name(topic), ..Default::default() }).into_iter().collect();
        let subtopology = Subtopology { source_topics: vec![name("t")], state_changelog_topics, ..Default::default() };
        StreamsGroupHeartbeatRequest {
            group_id: name(group),
            member_id: name("m"),
            rebalance_timeout_ms: 60_000,
            topology: Some(Topology { epoch: 0, subtopologies: vec![subtopology] }),
            active_tasks: Some(Vec::new()),
            standby_tasks: Some(Vec::new()),
            warmup_tasks: Some(Vec::new()),
            ..Default::default()
        }
    };
    let created = |answer: StreamsGroupHeartbeatResponse| {
        let is_refused = answer.status.iter().flatten().any(|status| status.status_detail.contains("Unauthorized"));
        first(answer.error_code, Some(shown(!is_refused, NO_TOPIC)))
    };
    let with_state = |group, changelog, resource| {
        let needs = [
            (Read, Group(group), NO_GROUP),
            (Describe, T, NO_TOPIC),
            (Describe, Topic(changelog), NO_TOPIC),
            (Create, resource, NO_TOPIC),
        ];
        row(&needs, 1, join(group, Some(changelog)), created, NONE)
    };
    let describe =
        streams_group_describe::StreamsGroupDescribeRequest { group_ids: vec![name("app")], ..Default::default() };
    vec![
        row(&[(Read, Group("app"), NO_GROUP), (Describe, T, NO_TOPIC)], 1, join("app", None), |it| it.error_code, NONE),
        row(
            &[(Describe, Group("app"), NO_GROUP), (Describe, T, NO_TOPIC)],
            1,
            describe,
            |it| it.groups[0].error_code,
            NONE,
        ),
        with_state("one", "one-changelog", Cluster),
        with_state("two", "two-changelog", Topic("two-changelog")),
    ]
}
