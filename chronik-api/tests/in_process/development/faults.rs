//! Each fault, as a client sees it.

use super::{AS_JSON, commit, for_tests, http, http_with, join, values, write};
use crate::broker::*;
use crate::group_test::GROUP;
use chronik_proto_kafka::api::*;
use chronik_proto_kafka::{ErrorCode, Request};
use serde_json::{Value, json};
use std::time::{Duration, Instant};

pub(super) async fn add(broker: &Running, rule: Value) {
    http(broker.address, "POST /faults", rule).await;
}

/// Removes all rules, and returns their hits.
pub(super) async fn hits(broker: &Running) -> Vec<u64> {
    let removed = http(broker.address, "DELETE /faults", Value::Null).await;
    removed.as_array().expect("a list").iter().filter_map(|rule| rule["hits"].as_u64()).collect()
}

#[tokio::test]
async fn an_error_comes_as_often_as_asked_after_the_records() {
    let broker = for_tests().await;
    let mut client = Client::to(&broker).await;
    add(
        &broker,
        json!({"api": "Produce", "topic": "orders", "after_records": 3, "times": 2, "error": "NOT_ENOUGH_REPLICAS"}),
    )
    .await;
    let mut codes = Vec::new();
    for values in [["a", "b"], ["c", "d"], ["x", "x"], ["x", "x"], ["e", "f"]] {
        codes.push(write(&mut client, &values).await.0);
    }
    assert_eq!(codes, [0, 0, 19, 19, 0]);
    assert_eq!(values(&mut client, "orders").await, ["a", "b", "c", "d", "e", "f"]);
    let listed = http(broker.address, "GET /faults", Value::Null).await;
    assert_eq!((&listed[0]["hits"], &listed[0]["done"], &listed[0]["times"]), (&json!(2), &json!(true), &json!(2)));
    assert_eq!(http_with(broker.address, "DELETE /faults/2", AS_JSON, "").await.0, 404);
    assert_eq!(http(broker.address, "DELETE /faults/1", Value::Null).await, listed);
    broker.stop().await;
}

#[tokio::test]
async fn other_partitions_of_the_request_are_served() {
    let broker = for_tests().await;
    let mut client = Client::to(&broker).await;
    let topic_id = client.ask(metadata::MetadataRequest::default()).await.topics[0].topic_id;
    for version in produce::ProduceRequest::VERSIONS {
        add(&broker, json!({"api": "Produce", "topic": "orders", "partition": 1, "error": 56})).await;
        let mut request = produce_to("orders", -1, sealed(batch(&["a"])));
        let topic = &mut request.topic_data[0];
        topic.topic_id = topic_id;
        topic.partition_data.push(produce::PartitionProduceData { index: 1, ..topic.partition_data[0].clone() });
        let answer = client.ask_in(version, request).await;
        let results: Vec<_> =
            answer.responses[0].partition_responses.iter().map(|at| (at.index, at.error_code)).collect();
        assert_eq!((answer.responses.len(), &results[..]), (1, &[(0, 0), (1, 56)][..]), "version {version}");
    }
    assert_eq!(values(&mut client, "orders").await.len(), produce::ProduceRequest::VERSIONS.count());
    broker.stop().await;
}

#[tokio::test]
async fn a_fetch_in_a_session_gets_its_fault() {
    let broker = for_tests().await;
    let mut client = Client::to(&broker).await;
    write(&mut client, &["a", "b"]).await;
    let mut full = fetch::FetchRequest { session_epoch: 0, ..fetch_from("orders", 0, 60_000) };
    let second = fetch::FetchPartition { partition: 1, ..full.topics[0].partitions[0].clone() };
    full.topics[0].partitions.push(second);
    let session_id = client.ask_in(NAMED_FETCH, full.clone()).await.session_id;
    assert_ne!(session_id, 0, "without a rule there are sessions");
    add(&broker, json!({"api": "Fetch", "partition": 0, "after_records": 3, "error": "OFFSET_OUT_OF_RANGE"})).await;
    let next = fetch::FetchRequest { session_id, session_epoch: 1, ..Default::default() };
    assert_eq!(ErrorCode(client.ask_in(NAMED_FETCH, next).await.error_code), ErrorCode::FETCH_SESSION_ID_NOT_FOUND);
    // Two fetches return four records. The third does not wait for the empty partition.
    for (code, is_in_session) in [(0, false), (0, false), (1, false), (0, true)] {
        let answer = client.ask_in(NAMED_FETCH, full.clone()).await;
        let mut codes: Vec<_> =
            answer.responses[0].partitions.iter().map(|at| (at.partition_index, at.error_code)).collect();
        codes.sort();
        assert_eq!((codes, answer.session_id != 0), (vec![(0, code), (1, 0)], is_in_session));
    }
    broker.stop().await;
}

#[tokio::test]
async fn a_lost_request_has_no_effect_and_a_lost_response_has() {
    let broker = for_tests().await;
    let mut expected = Vec::new();
    for (lose, stored) in [("request", &["before"][..]), ("response", &["before", "hit"][..])] {
        add(&broker, json!({"api": "Produce", "skip": 1, "lose": lose})).await;
        let mut client = Client::to(&broker).await;
        let frames = ["before", "hit", "behind"].map(|value| {
            let request = produce_to("orders", -1, sealed(batch(&[value])));
            chronik_proto_kafka::encode_request(&request, NAMED_PRODUCE, 1, None).concat()
        });
        tokio::io::AsyncWriteExt::write_all(&mut client.0, &frames.concat()).await.expect("sent");
        assert!(client.frame().await.is_some(), "the earlier request is answered");
        assert!(client.is_closed().await);
        expected.extend_from_slice(stored);
        assert_eq!(values(&mut Client::to(&broker).await, "orders").await, expected);
        assert_eq!(hits(&broker).await, [1]);
    }
    add(&broker, json!({"api": "Produce", "error": "NOT_ENOUGH_REPLICAS"})).await;
    let mut client = Client::to(&broker).await;
    client.send(NAMED_PRODUCE, 1, &produce_to("orders", 0, sealed(batch(&["x"])))).await;
    assert!(client.is_closed().await, "an error with acks=0 closes the connection");
    broker.stop().await;
}

#[tokio::test]
async fn a_delay_and_an_outage_last_as_long_as_asked() {
    const LONG: Duration = Duration::from_millis(300);
    let broker = for_tests().await;
    add(&broker, json!({"delay_ms": 300})).await;
    let began = Instant::now();
    assert_eq!(write(&mut Client::to(&broker).await, &["a"]).await, ErrorCode::NONE);
    assert!(began.elapsed() >= LONG);
    add(&broker, json!({"lose": "request", "for_ms": 300})).await;
    let began = Instant::now();
    loop {
        let mut client = Client::to(&broker).await;
        client.send(0, 1, &api_versions::ApiVersionsRequest::default()).await;
        if client.frame().await.is_some() {
            break;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert!(began.elapsed() >= LONG);
    broker.stop().await;
}

#[tokio::test]
async fn a_leader_change_begins_an_epoch() {
    let broker = for_tests().await;
    let mut client = Client::to(&broker).await;
    let epochs = async |client: &mut Client| -> Vec<i32> {
        let topics = client.ask(metadata::MetadataRequest::default()).await.topics;
        topics[0].partitions.iter().map(|partition| partition.leader_epoch).collect()
    };
    let before = epochs(&mut client).await;
    add(&broker, json!({"api": "Produce", "leader_change": true, "times": 2})).await;
    for code in [ErrorCode::NOT_LEADER_OR_FOLLOWER, ErrorCode::NOT_LEADER_OR_FOLLOWER, ErrorCode::NONE] {
        assert_eq!(write(&mut client, &["a"]).await, code);
    }
    assert_eq!(epochs(&mut client).await, [before[0] + 2, before[1]]);
    assert_eq!(values(&mut client, "orders").await, ["a"]);
    broker.stop().await;
}

#[tokio::test]
async fn a_member_expires_by_its_id_or_with_its_next_request() {
    let broker = for_tests().await;
    let mut client = Client::to(&broker).await;
    let first = join(&mut client).await;
    let (status, why) = http_with(broker.address, "POST /faults", AS_JSON, r#"{"expire_member": "nobody"}"#).await;
    assert_eq!(status, 404, "{why}");
    add(&broker, json!({"expire_member": *first.member_id})).await;
    assert_eq!(hits(&broker).await, [1], "it needs no request");
    assert_eq!(commit(&mut client, &first, 1).await, ErrorCode::UNKNOWN_MEMBER_ID);

    let second = join(&mut client).await;
    add(&broker, json!({"group": GROUP, "expire_member": true, "skip": 1, "times": 2})).await;
    for code in [ErrorCode::NONE, ErrorCode::UNKNOWN_MEMBER_ID, ErrorCode::UNKNOWN_MEMBER_ID] {
        assert_eq!(commit(&mut client, &second, 1).await, code);
    }
    assert_eq!(hits(&broker).await, [1], "a member expires once");
    broker.stop().await;
}

/// Asks for an error in each version of a request. `codes` returns the error codes of a response.
async fn in_each_version<R: Request + Clone>(broker: &Running, request: R, codes: fn(R::Response) -> Vec<i16>) {
    const ERROR: i16 = ErrorCode::POLICY_VIOLATION.0;
    let mut client = Client::to(broker).await;
    for version in R::VERSIONS {
        add(broker, json!({"api": R::NAME, "error": ERROR})).await;
        let codes = codes(client.ask_in(version, request.clone()).await);
        assert!(codes.contains(&ERROR), "{} version {version}: {codes:?}", R::NAME);
        assert_eq!(hits(broker).await, [1]);
    }
}

#[tokio::test]
async fn each_api_has_its_error_in_each_version() {
    macro_rules! of_partitions {
        ($request:ty, $name:ident) => {{
            let mut request = <$request>::default();
            request.topics.push(Default::default());
            request.topics[0].$name = "orders".into();
            request.topics[0].partitions.push(Default::default());
            request
        }};
    }
    let b = &for_tests().await;
    in_each_version(b, fetch_from("orders", 0, 0), |it| vec![it.responses[0].partitions[0].error_code]).await;
    macro_rules! by_partition {
        ($($request:ty, $name:ident;)*) => {
            $(in_each_version(b, of_partitions!($request, $name), |it| vec![it.topics[0].partitions[0].error_code]).await;)*
        };
    }
    by_partition! {
        list_offsets::ListOffsetsRequest, name;
        offset_for_leader_epoch::OffsetForLeaderEpochRequest, topic;
        offset_commit::OffsetCommitRequest, name;
        txn_offset_commit::TxnOffsetCommitRequest, name;
    }
    macro_rules! as_a_whole {
        ($($request:ty),*) => { $(in_each_version(b, <$request>::default(), |it| vec![it.error_code]).await;)* };
    }
    as_a_whole!(
        join_group::JoinGroupRequest,
        sync_group::SyncGroupRequest,
        heartbeat::HeartbeatRequest,
        leave_group::LeaveGroupRequest,
        consumer_group_heartbeat::ConsumerGroupHeartbeatRequest,
        share_group_heartbeat::ShareGroupHeartbeatRequest,
        streams_group_heartbeat::StreamsGroupHeartbeatRequest,
        init_producer_id::InitProducerIdRequest,
        add_offsets_to_txn::AddOffsetsToTxnRequest,
        end_txn::EndTxnRequest
    );
    in_each_version(b, metadata::MetadataRequest::default(), |it| {
        assert_eq!((it.brokers.len(), it.topics.len()), (1, 1));
        vec![it.topics[0].error_code]
    })
    .await;
    let find = find_coordinator::FindCoordinatorRequest { coordinator_keys: vec![GROUP.into()], ..Default::default() };
    in_each_version(b, find, |it| it.coordinators.iter().map(|it| it.error_code).chain([it.error_code]).collect())
        .await;
    let topics =
        Some(vec![offset_fetch::OffsetFetchRequestTopic { name: "orders".into(), partition_indexes: vec![0] }]);
    in_each_version(
        b,
        offset_fetch::OffsetFetchRequest { topics, groups: vec![Default::default()], ..Default::default() },
        |it| {
            let partitions = it.topics.iter().map(|topic| topic.partitions[0].error_code);
            partitions.chain(it.groups.iter().map(|group| group.error_code)).chain([it.error_code]).collect()
        },
    )
    .await;
    in_each_version(b, of_partitions!(add_partitions_to_txn::AddPartitionsToTxnRequest, name), |it| {
        it.results_by_topic
            .iter()
            .map(|it| it.results_by_partition[0].partition_error_code)
            .chain([it.error_code])
            .collect()
    })
    .await;
    let create = create_topics::CreateTopicsRequest { topics: vec![Default::default()], ..Default::default() };
    in_each_version(b, create, |it| vec![it.topics[0].error_code]).await;
    let topics = vec![delete_topics::DeleteTopicState { name: Some("orders".into()), ..Default::default() }];
    let delete = delete_topics::DeleteTopicsRequest { topics, topic_names: vec!["orders".into()], timeout_ms: 0 };
    in_each_version(b, delete, |it| vec![it.responses[0].error_code]).await;
    assert_eq!(write(&mut Client::to(b).await, &["a"]).await, ErrorCode::NONE, "the topic was not deleted");
}
