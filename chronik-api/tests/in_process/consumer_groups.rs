//! Consumer groups of the new protocol over the network.

use crate::broker::Client;
use crate::group_test::{GROUP, GroupTest, TOPIC, at_once, commit_of, sync, wants};
use chronik_api::config::Millis;
use chronik_proto_kafka::api::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse,
};
use chronik_proto_kafka::api::*;
use chronik_proto_kafka::{ErrorCode, Str};
use std::time::Duration;

fn join(member: &str, topics: &[&str]) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest {
        group_id: GROUP.into(),
        member_id: member.into(),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(topics.iter().map(|topic| (*topic).into()).collect()),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    }
}

/// A heartbeat of a member for which nothing has changed.
fn unchanged(member: &str, epoch: i32) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest {
        group_id: GROUP.into(),
        member_id: member.into(),
        member_epoch: epoch,
        ..Default::default()
    }
}

fn partitions(answer: &ConsumerGroupHeartbeatResponse) -> usize {
    let topics = answer.assignment.iter().flat_map(|assignment| &assignment.topic_partitions);
    topics.map(|topic| topic.partitions.len()).sum()
}

async fn describe(client: &mut Client) -> consumer_group_describe::DescribedGroup {
    let group_ids = vec![GROUP.into()];
    let request = consumer_group_describe::ConsumerGroupDescribeRequest { group_ids, ..Default::default() };
    client.ask(request).await.groups.remove(0)
}

#[tokio::test]
async fn a_member_joins_gets_all_partitions_commits_and_leaves() {
    let mut test = GroupTest::new(at_once).await;
    let joined = test.client.ask(join("m", &[TOPIC])).await;
    assert_eq!((joined.error_code, joined.member_epoch, partitions(&joined)), (0, 1, 2));
    assert_eq!(joined.heartbeat_interval_ms, 5_000);
    let answer = test.client.ask(unchanged("m", 1)).await;
    assert_eq!((answer.error_code, answer.assignment), (0, None));
    assert_eq!(test.commit("m", 1, 7).await, ErrorCode::NONE);
    assert_eq!(test.commit("m", 2, 8).await, ErrorCode::STALE_MEMBER_EPOCH);
    let old = test.client.ask_in(8, commit_of(GROUP, "m", 1, 8)).await;
    assert_eq!(ErrorCode(old.topics[0].partitions[0].error_code), ErrorCode::UNSUPPORTED_VERSION);
    assert_eq!(test.committed().await, 7);

    let described = describe(&mut test.client).await;
    assert_eq!((&*described.group_state, described.group_epoch, &*described.assignor_name), ("Stable", 1, "uniform"));
    let member = &described.members[0];
    assert_eq!((&*member.member_id, member.member_type, &member.assignment), ("m", 1, &member.target_assignment));
    assert_eq!(member.subscribed_topic_regex.as_deref(), Some(""), "as in Kafka");
    assert_eq!(&*member.assignment.topic_partitions[0].topic_name, TOPIC);
    assert_eq!(&*test.describe().await.group_state, "Dead", "for tools that know only classic groups");
    let types_filter: Vec<Str> = vec!["Consumer".into()];
    let listed = test.client.ask(list_groups::ListGroupsRequest { types_filter, ..Default::default() }).await;
    assert_eq!((listed.groups.len(), &*listed.groups[0].group_type), (1, "consumer"));

    assert_eq!(test.delete_group(GROUP).await, ErrorCode::NON_EMPTY_GROUP);
    assert_eq!(test.client.ask(unchanged("m", -1)).await.error_code, 0);
    assert_eq!(&*describe(&mut test.client).await.group_state, "Empty");
    assert_eq!(test.delete_group(GROUP).await, ErrorCode::NONE);
    assert_eq!(ErrorCode(describe(&mut test.client).await.error_code), ErrorCode::GROUP_ID_NOT_FOUND);
    test.broker.stop().await;
}

#[tokio::test]
async fn the_limit_of_groups_holds_for_the_whole_broker() {
    let mut test = GroupTest::new(|config| {
        at_once(config);
        config.groups.max_groups = 2;
    })
    .await;
    let join_of = |group: &str| ConsumerGroupHeartbeatRequest { group_id: group.into(), ..join("m", &[TOPIC]) };
    // These groups are in different partitions, whose coordinators may still be loading.
    let mut codes = Vec::new();
    for group in ["a", "b", "c", "a"] {
        codes.push(loop {
            match ErrorCode(test.client.ask(join_of(group)).await.error_code) {
                ErrorCode::COORDINATOR_LOAD_IN_PROGRESS => tokio::time::sleep(Duration::from_millis(10)).await,
                code => break code,
            }
        });
    }
    assert_eq!(codes, [ErrorCode::NONE, ErrorCode::NONE, ErrorCode::COORDINATOR_NOT_AVAILABLE, ErrorCode::NONE]);
    assert_eq!(test.commit("", -1, 7).await, ErrorCode::COORDINATOR_NOT_AVAILABLE);
    // Requests that create no group get the same answer as below the limit.
    assert_eq!(test.commit("m", 1, 7).await, ErrorCode::GROUP_ID_NOT_FOUND);
    let of_member = ConsumerGroupHeartbeatRequest { member_epoch: 1, ..join_of("c") };
    assert_eq!(ErrorCode(test.client.ask(of_member).await.error_code), ErrorCode::GROUP_ID_NOT_FOUND);
    test.broker.stop().await;
}

#[tokio::test]
async fn a_classic_member_gets_a_new_topic_without_heartbeats_of_other_members() {
    let mut test = GroupTest::new(|config| {
        at_once(config);
        config.groups.consumer.assignment_interval_ms = Millis::seconds(0);
    })
    .await;
    assert_eq!(test.client.ask(join("m", &[TOPIC])).await.error_code, 0);
    let mut classic = crate::group_test::join_as("classic");
    // Version 0 has no list of owned partitions.
    classic.protocols[0].metadata = [&[0, 0], &wants("later")[2..]].concat().into();
    let joined = test.client.ask(classic).await;
    let (id, generation) = (&*joined.member_id, joined.generation_id);
    assert_eq!(test.client.ask(sync(id, generation, &[])).await.error_code, 0);
    assert_eq!(test.heartbeat(id, generation, None).await, ErrorCode::NONE);

    test.client.create_topic("later", 1, &[]).await;
    assert_eq!(test.heartbeat(id, generation, None).await, ErrorCode::REBALANCE_IN_PROGRESS);
    test.broker.stop().await;
}

#[tokio::test]
async fn blank_ids_are_refused() {
    let mut test = GroupTest::new(at_once).await;
    let (valid, blank) = (|| join("m", &[TOPIC]), || Str::from(" "));
    for request in [
        ConsumerGroupHeartbeatRequest { group_id: blank(), ..valid() },
        ConsumerGroupHeartbeatRequest { member_id: blank(), ..valid() },
        ConsumerGroupHeartbeatRequest { instance_id: Some(blank()), ..valid() },
        ConsumerGroupHeartbeatRequest { rack_id: Some(blank()), ..valid() },
    ] {
        assert_eq!(
            ErrorCode(test.client.ask(request.clone()).await.error_code),
            ErrorCode::INVALID_REQUEST,
            "{request:?}"
        );
    }
    test.broker.stop().await;
}

#[tokio::test]
async fn topics_that_match_a_regular_expression_are_found() {
    let mut test = GroupTest::new(at_once).await;
    let by_regex = |text: &str| ConsumerGroupHeartbeatRequest {
        subscribed_topic_names: None,
        subscribed_topic_regex: Some(text.into()),
        ..join("m", &[])
    };
    let refused = test.client.ask(by_regex("ord(")).await;
    assert_eq!(ErrorCode(refused.error_code), ErrorCode::INVALID_REGULAR_EXPRESSION);
    assert!(refused.error_message.is_some_and(|why| why.contains("`ord(`")));
    let mut answer = test.client.ask(by_regex("o.*s|none")).await;
    assert_eq!(answer.error_code, 0);
    while partitions(&answer) == 0 {
        tokio::time::sleep(Duration::from_millis(20)).await;
        answer = test.client.ask(unchanged("m", answer.member_epoch)).await;
        assert_eq!(answer.error_code, 0, "{:?}", answer.error_message);
    }
    assert_eq!(partitions(&answer), 2);
    test.broker.stop().await;
}

#[tokio::test]
async fn invalid_heartbeats_are_refused_with_a_reason() {
    let mut test = GroupTest::new(at_once).await;
    let valid = || join("m", &[TOPIC]);
    let cases = [
        (ConsumerGroupHeartbeatRequest { member_id: "".into(), ..valid() }, ErrorCode::INVALID_REQUEST),
        (ConsumerGroupHeartbeatRequest { group_id: "".into(), ..valid() }, ErrorCode::INVALID_REQUEST),
        (ConsumerGroupHeartbeatRequest { rebalance_timeout_ms: -1, ..valid() }, ErrorCode::INVALID_REQUEST),
        (ConsumerGroupHeartbeatRequest { topic_partitions: None, ..valid() }, ErrorCode::INVALID_REQUEST),
        (ConsumerGroupHeartbeatRequest { subscribed_topic_names: None, ..valid() }, ErrorCode::INVALID_REQUEST),
        (ConsumerGroupHeartbeatRequest { instance_id: Some("".into()), ..valid() }, ErrorCode::INVALID_REQUEST),
        (ConsumerGroupHeartbeatRequest { member_epoch: -3, ..valid() }, ErrorCode::INVALID_REQUEST),
        (ConsumerGroupHeartbeatRequest { member_epoch: -2, ..valid() }, ErrorCode::INVALID_REQUEST),
        (
            ConsumerGroupHeartbeatRequest { server_assignor: Some("x".into()), ..valid() },
            ErrorCode::UNSUPPORTED_ASSIGNOR,
        ),
        (unchanged("m", 1), ErrorCode::GROUP_ID_NOT_FOUND),
    ];
    for (request, expected) in cases {
        let answer = test.client.ask(request).await;
        assert_eq!(ErrorCode(answer.error_code), expected, "{:?}", answer.error_message);
        assert!(answer.error_message.is_some());
    }
    let share = share_group_heartbeat::ShareGroupHeartbeatRequest { group_id: GROUP.into(), ..Default::default() };
    assert_eq!(ErrorCode(test.client.ask(share).await.error_code), ErrorCode::INVALID_REQUEST);
    test.broker.stop().await;
}
