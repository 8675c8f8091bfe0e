//! Many more commits than live offsets, and a restart.

use crate::broker::Client;
use crate::executable::Broker;
use crate::group_test::{commit, committed, find};
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::*;
use std::time::Duration;

#[tokio::test]
async fn many_commits_are_loaded_from_a_short_log() {
    // More than the minimum number of records for a snapshot.
    commit_and_read_back(60_000).await;
}

/// Takes some minutes: `./tests/run many-commits`
#[tokio::test]
#[ignore = "takes some minutes; the same test with fewer commits always runs"]
async fn five_million_commits_are_loaded_from_a_short_log() {
    commit_and_read_back(5_000_000).await;
}

/// Commits offsets, restarts the broker and checks them. There are many more commits than live offsets, so the log is
/// trimmed after snapshots.
async fn commit_and_read_back(commits: i32) {
    let dir = tempfile::tempdir().expect("a directory");
    let settings = ["storage.engine=segment", "topics.durability=replicated", "groups.offsets_partitions=1"];
    let broker = Broker::start_optimised(dir.path(), &settings);
    let mut client = Client::at(broker.address).await;
    let topic_id = client.create_topic("t", 1, &[]).await;
    assert_eq!(find(&mut client, 0, &["g"]).await[0].error_code, 0);
    const PIPELINED: i32 = 500;
    for from in (0..commits).step_by(PIPELINED as usize) {
        for number in from..from + PIPELINED {
            client.send(10, number, &commit("g", "", -1, topic_id, i64::from(number))).await;
        }
        for number in from..from + PIPELINED {
            let (correlation_id, answer) = client.receive::<offset_commit::OffsetCommitRequest>(10).await;
            assert_eq!((correlation_id, answer.topics[0].partitions[0].error_code), (number, 0));
        }
    }
    let last = i64::from(commits) - 1;
    assert_eq!(committed(&mut client, "g", topic_id).await.0, last);
    let mut start_offset = 0;
    for _ in 0..600 {
        start_offset = client.offset_at(1, "__consumer_offsets", -2).await.offset;
        if start_offset > 0 {
            break;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert!(start_offset > 0, "the log is trimmed");
    broker.stop();
    let broker = Broker::start_optimised(dir.path(), &settings);
    let mut client = Client::at(broker.address).await;
    for _ in 0..600 {
        let topics =
            vec![offset_fetch::OffsetFetchRequestTopics { topic_id, partition_indexes: vec![0], ..Default::default() }];
        let group =
            offset_fetch::OffsetFetchRequestGroup { group_id: "g".into(), topics: Some(topics), ..Default::default() };
        let answer = client
            .ask(offset_fetch::OffsetFetchRequest { groups: vec![group], ..Default::default() })
            .await
            .groups
            .remove(0);
        match ErrorCode(answer.error_code) {
            // While the groups are loading, no wrong offset is returned.
            ErrorCode::COORDINATOR_LOAD_IN_PROGRESS => tokio::time::sleep(Duration::from_millis(20)).await,
            ErrorCode::NONE => {
                assert_eq!(answer.topics[0].partitions[0].committed_offset, last);
                broker.stop();
                return;
            }
            other => panic!("{other}"),
        }
    }
    panic!("the groups are never loaded");
}
