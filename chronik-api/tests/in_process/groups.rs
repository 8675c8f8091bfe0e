//! Tests of consumer groups over the network.

use crate::broker::*;
use crate::group_test::{commit, committed};
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::*;
use std::time::Duration;

async fn group_broker() -> Running {
    start(|config| config.groups.initial_rebalance_delay_ms = chronik_api::config::units::Millis(0)).await
}

/// Finds the coordinator, as all clients do first.
async fn find(client: &mut Client, group: &str) {
    let request =
        find_coordinator::FindCoordinatorRequest { coordinator_keys: vec![group.into()], ..Default::default() };
    let found = client.ask(request).await.coordinators.remove(0);
    assert_eq!((found.error_code, found.node_id), (0, 1), "{:?}", found.error_message);
}

fn join(group: &str, member: &str) -> join_group::JoinGroupRequest {
    join_group::JoinGroupRequest {
        group_id: group.into(),
        session_timeout_ms: 30_000,
        rebalance_timeout_ms: 60_000,
        member_id: member.into(),
        protocol_type: "consumer".into(),
        protocols: vec![join_group::JoinGroupRequestProtocol {
            name: "range".into(),
            metadata: bytes::Bytes::from_static(b"\x00\x01\x00\x00\x00\x01\x00\x01t\xff\xff\xff\xff"),
        }],
        ..Default::default()
    }
}

/// Joins as a client that first gets a member id. Returns the final response.
async fn join_twice(client: &mut Client, group: &str) -> join_group::JoinGroupResponse {
    // A new coordinator is loading for a moment.
    let given = loop {
        let given = client.ask(join(group, "")).await;
        if given.error_code != ErrorCode::COORDINATOR_LOAD_IN_PROGRESS.0 {
            break given;
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    };
    assert_eq!(ErrorCode(given.error_code), ErrorCode::MEMBER_ID_REQUIRED);
    assert!(given.member_id.starts_with("admin-story-"), "{}", given.member_id);
    client.ask(join(group, &given.member_id)).await
}

async fn sync(
    client: &mut Client,
    group: &str,
    joined: &join_group::JoinGroupResponse,
) -> sync_group::SyncGroupResponse {
    let assignment = |member: &join_group::JoinGroupResponseMember| sync_group::SyncGroupRequestAssignment {
        member_id: member.member_id.clone(),
        assignment: bytes::Bytes::from_static(b"yours"),
    };
    let request = sync_group::SyncGroupRequest {
        group_id: group.into(),
        generation_id: joined.generation_id,
        member_id: joined.member_id.clone(),
        protocol_type: Some("consumer".into()),
        protocol_name: Some("range".into()),
        assignments: joined.members.iter().map(assignment).collect(),
        ..Default::default()
    };
    client.ask(request).await
}

#[tokio::test]
async fn a_member_joins_commits_and_leaves() {
    let broker = group_broker().await;
    let mut client = Client::to(&broker).await;
    let topic_id = client.create_topic("t", 1, &[]).await;
    find(&mut client, "g").await;
    let joined = join_twice(&mut client, "g").await;
    assert_eq!((joined.error_code, joined.leader.clone(), joined.members.len()), (0, joined.member_id.clone(), 1));
    let synced = sync(&mut client, "g", &joined).await;
    assert_eq!((synced.error_code, &synced.assignment[..]), (0, &b"yours"[..]));
    assert_eq!(committed(&mut client, "g", topic_id).await, (-1, String::new()), "a missing offset is not an error");
    let answer = client.ask(commit("g", &joined.member_id, joined.generation_id, topic_id, 42)).await;
    assert_eq!(answer.topics[0].partitions[0].error_code, 0);
    assert_eq!(committed(&mut client, "g", topic_id).await, (42, "note".to_owned()));
    let stranger = client.ask(commit("g", "stranger", joined.generation_id, topic_id, 1)).await;
    assert_eq!(stranger.topics[0].partitions[0].error_code, ErrorCode::UNKNOWN_MEMBER_ID.0);
    let heartbeat = |generation| heartbeat::HeartbeatRequest {
        group_id: "g".into(),
        generation_id: generation,
        member_id: joined.member_id.clone(),
        ..Default::default()
    };
    assert_eq!(client.ask(heartbeat(joined.generation_id)).await.error_code, 0);
    assert_eq!(client.ask(heartbeat(joined.generation_id + 1)).await.error_code, ErrorCode::ILLEGAL_GENERATION.0);
    let describe = describe_groups::DescribeGroupsRequest { groups: vec!["g".into()], ..Default::default() };
    let described = client.ask(describe).await.groups.remove(0);
    assert_eq!((&*described.group_state, described.members.len()), ("Stable", 1));
    assert_eq!(described.members[0].client_host.as_ref() as &str, "/127.0.0.1");
    let leave = leave_group::LeaveGroupRequest {
        group_id: "g".into(),
        members: vec![leave_group::MemberIdentity { member_id: joined.member_id.clone(), ..Default::default() }],
        ..Default::default()
    };
    assert_eq!(client.ask(leave).await.members[0].error_code, 0);
    let listed = client.ask(list_groups::ListGroupsRequest::default()).await.groups;
    assert_eq!(
        listed.iter().map(|group| (&*group.group_id, &*group.group_state)).collect::<Vec<_>>(),
        [("g", "Empty")]
    );
    let delete = delete_groups::DeleteGroupsRequest { groups_names: vec!["g".into(), "nobody".into()] };
    let deleted = client.ask(delete).await.results;
    assert_eq!(deleted.iter().map(|one| one.error_code).collect::<Vec<_>>(), [0, ErrorCode::GROUP_ID_NOT_FOUND.0]);
    assert_eq!(committed(&mut client, "g", topic_id).await.0, -1);
    broker.stop().await;
}

#[tokio::test]
async fn a_second_member_waits_until_the_first_rejoins() {
    let broker = group_broker().await;
    let mut first = Client::to(&broker).await;
    find(&mut first, "g").await;
    let a = join_twice(&mut first, "g").await;
    sync(&mut first, "g", &a).await;
    let mut second = Client::to(&broker).await;
    let given = second.ask(join("g", "")).await;
    second.send(9, 1, &join("g", &given.member_id)).await;
    // The heartbeat tells the first member to rejoin.
    loop {
        let heartbeat = heartbeat::HeartbeatRequest {
            group_id: "g".into(),
            generation_id: a.generation_id,
            member_id: a.member_id.clone(),
            ..Default::default()
        };
        match ErrorCode(first.ask(heartbeat).await.error_code) {
            ErrorCode::REBALANCE_IN_PROGRESS => break,
            ErrorCode::NONE => tokio::time::sleep(Duration::from_millis(5)).await,
            other => panic!("{other}"),
        }
    }
    let again = first.ask(join("g", &a.member_id)).await;
    let (_, b) = second.receive::<join_group::JoinGroupRequest>(9).await;
    assert_eq!((again.generation_id, b.generation_id), (a.generation_id + 1, a.generation_id + 1));
    assert_eq!((again.members.len(), b.members.len()), (2, 0), "only the leader gets the list of members");
    broker.stop().await;
}

#[tokio::test]
async fn missing_groups_are_dead_or_an_error_depending_on_the_version() {
    let broker = group_broker().await;
    let mut client = Client::to(&broker).await;
    let topic_id = client.create_topic("t", 1, &[]).await;
    assert_eq!(committed(&mut client, "nobody", topic_id).await.0, -1);
    let describe = || describe_groups::DescribeGroupsRequest { groups: vec!["nobody".into()], ..Default::default() };
    let old = client.ask_in(5, describe()).await.groups.remove(0);
    assert_eq!((old.error_code, &*old.group_state), (0, "Dead"));
    let new = client.ask_in(6, describe()).await.groups.remove(0);
    assert_eq!(ErrorCode(new.error_code), ErrorCode::GROUP_ID_NOT_FOUND);
    broker.stop().await;
}

#[tokio::test]
async fn all_versions_of_the_group_apis_are_answered() {
    let broker = group_broker().await;
    let mut client = Client::to(&broker).await;
    client.create_topic("t", 1, &[]).await;
    find(&mut client, "g").await;
    for version in 2..=10 {
        client.ask_in(version, offset_commit::OffsetCommitRequest { group_id: "g".into(), ..Default::default() }).await;
    }
    for version in 1..=10 {
        let request = offset_fetch::OffsetFetchRequest {
            group_id: "g".into(),
            topics: Some(Vec::new()),
            groups: vec![offset_fetch::OffsetFetchRequestGroup { group_id: "g".into(), ..Default::default() }],
            ..Default::default()
        };
        client.ask_in(version, request).await;
    }
    for version in 0..=6 {
        let request = find_coordinator::FindCoordinatorRequest { key: "g".into(), ..Default::default() };
        client.ask_in(version, request).await;
    }
    for version in 0..=9 {
        assert_ne!(client.ask_in(version, join("g", "made-up")).await.error_code, 0);
    }
    for version in 0..=4 {
        client.ask_in(version, heartbeat::HeartbeatRequest { group_id: "g".into(), ..Default::default() }).await;
    }
    for version in 0..=5 {
        client.ask_in(version, leave_group::LeaveGroupRequest { group_id: "g".into(), ..Default::default() }).await;
        client.ask_in(version, sync_group::SyncGroupRequest { group_id: "g".into(), ..Default::default() }).await;
        client.ask_in(version, list_groups::ListGroupsRequest::default()).await;
    }
    broker.stop().await;
}

/// Produces until the storage is full.
async fn fill(client: &mut Client, topic: &str) {
    let mut bytes = 1 << 16;
    while bytes > 0 {
        let stored = client.produce(topic, 1, sealed(batch(&[&"x".repeat(bytes)]))).await;
        match ErrorCode(stored.error_code) {
            ErrorCode::NONE => {}
            ErrorCode::KAFKA_STORAGE_ERROR => bytes /= 2,
            other => panic!("{other}"),
        }
    }
}

#[tokio::test]
async fn a_join_that_cannot_be_stored_fails_after_a_pause_and_succeeds_with_free_space() {
    let broker = start(|config| {
        config.groups.initial_rebalance_delay_ms = chronik_api::config::units::Millis(0);
        config.storage.memory.bytes = chronik_api::config::ByteSize(4 << 20);
    })
    .await;
    let mut client = Client::to(&broker).await;
    client.create_topic("t", 1, &[]).await;
    find(&mut client, "g").await;
    let joined = join_twice(&mut client, "g").await;
    fill(&mut client, "t").await;
    // Some clients retry without a pause, so each refusal takes a second.
    let began = std::time::Instant::now();
    let mut member = joined;
    for attempt in 1..=2 {
        let synced = sync(&mut client, "g", &member).await;
        assert_eq!(ErrorCode(synced.error_code), ErrorCode::COORDINATOR_NOT_AVAILABLE);
        assert!(began.elapsed() >= attempt * Duration::from_secs(1), "{:?}", began.elapsed());
        member = client.ask(join("g", &member.member_id)).await;
        assert_eq!(ErrorCode(member.error_code), ErrorCode::NONE);
    }
    let all = delete_records::DeleteRecordsPartition { partition_index: 0, offset: -1 };
    let topic = delete_records::DeleteRecordsTopic { name: "t".into(), partitions: vec![all] };
    let request = delete_records::DeleteRecordsRequest { topics: vec![topic], timeout_ms: 10_000 };
    assert_eq!(client.ask(request).await.topics[0].partitions[0].error_code, 0);
    let synced = sync(&mut client, "g", &member).await;
    assert_eq!((ErrorCode(synced.error_code), &*synced.assignment), (ErrorCode::NONE, &b"yours"[..]));
    broker.stop().await;
}
