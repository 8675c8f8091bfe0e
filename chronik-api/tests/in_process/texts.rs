//! Requests with strings in Latin-1.

use crate::broker::Client;
use crate::group_test::*;
use chronik_proto_kafka::api::*;
use chronik_proto_kafka::{ErrorCode, Request, encode_request};
use tokio::io::AsyncWriteExt;

/// Sends a request of the client `b~r`, with `letter` in place of the `~` of each `b~r`.
async fn ask<R: Request>(client: &mut Client, letter: u8, version: i16, request: &R) -> R::Response {
    let mut frame = encode_request(request, version, 7, Some("b~r")).concat();
    while let Some(at) = frame.windows(3).position(|bytes| bytes == b"b~r") {
        frame[at + 1] = letter;
    }
    client.0.write_all(&frame).await.expect("sent");
    client.receive::<R>(version).await.1
}

fn offsets_of(group: &str) -> offset_fetch::OffsetFetchRequest {
    let topic = offset_fetch::OffsetFetchRequestTopic { name: TOPIC.into(), partition_indexes: vec![0] };
    offset_fetch::OffsetFetchRequest { group_id: group.into(), topics: Some(vec![topic]), ..Default::default() }
}

#[tokio::test]
async fn groups_that_differ_in_an_invalid_byte_have_their_own_offsets() {
    let mut test = GroupTest::new(at_once).await;
    for (letter, offset) in [(0xe4, 1), (0xf6, 2)] {
        let mut commit = commit_of("b~r", "", -1, offset);
        commit.topics[0].partitions[0].committed_metadata = Some("b~r".into());
        assert_eq!(ask(&mut test.client, letter, NAMED_COMMIT, &commit).await.topics[0].partitions[0].error_code, 0);
    }
    for (group, offset, metadata) in
        [("b~r", 1, "b\u{fffd}r"), ("b\u{fffd}F6r", 2, "b\u{fffd}r"), ("b\u{fffd}r", -1, "")]
    {
        let found = ask(&mut test.client, 0xe4, 7, &offsets_of(group)).await.topics.remove(0).partitions.remove(0);
        assert_eq!((found.committed_offset, found.metadata.as_deref()), (offset, Some(metadata)), "{group}");
    }
    test.broker.stop().await;
}

#[tokio::test]
async fn a_member_keeps_the_id_that_is_made_of_its_client_id() {
    let mut test = GroupTest::new(at_once).await;
    let mut join = join_group::JoinGroupRequest {
        group_id: GROUP.into(),
        session_timeout_ms: 30_000,
        rebalance_timeout_ms: 30_000,
        protocol_type: "consumer".into(),
        protocols: vec![join_group::JoinGroupRequestProtocol { name: "range".into(), ..Default::default() }],
        reason: Some("b~r".into()),
        ..Default::default()
    };
    join.member_id = ask(&mut test.client, 0xe4, 8, &join).await.member_id;
    assert!(join.member_id.starts_with("b\u{fffd}r-"), "{}", join.member_id);
    let joined = ask(&mut test.client, 0xe4, 8, &join).await;
    assert_eq!((joined.error_code, joined.leader), (0, join.member_id));
    test.broker.stop().await;
}

#[tokio::test]
async fn a_topic_gets_an_error_that_does_not_affect_the_others() {
    let mut test = GroupTest::new(at_once).await;
    let topic = |name: &str| metadata::MetadataRequestTopic { name: Some(name.into()), ..Default::default() };
    let request = metadata::MetadataRequest { topics: Some(vec![topic(TOPIC), topic("b~r")]), ..Default::default() };
    let topics = ask(&mut test.client, 0xe4, 9, &request).await.topics;
    let codes: Vec<_> = topics.iter().map(|topic| ErrorCode(topic.error_code)).collect();
    assert_eq!(codes, [ErrorCode::NONE, ErrorCode::INVALID_TOPIC_EXCEPTION]);
    test.broker.stop().await;
}
