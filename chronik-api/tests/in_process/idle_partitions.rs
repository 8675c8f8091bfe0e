//! A fetch session does not read its idle partitions. Each change must still reach it.

use crate::broker::*;
use chronik_api::config::Principals;
use chronik_base::rng::Rng;
use chronik_core::security::Principal;
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::*;
use std::time::Duration;

const PARTITIONS: i32 = 8;
/// No test waits for this timeout, unless it fails.
const LONG_MS: i32 = 300_000;

/// A consumer of all partitions of `t`.
struct Consumer {
    client: Client,
    session_id: i32,
    session_epoch: i32,
    max_bytes: i32,
}

impl Consumer {
    /// Also returns a client for other requests.
    async fn idle(broker: &Running) -> (Self, Client) {
        let mut other = Client::to(broker).await;
        other.create_topic("t", PARTITIONS, &[]).await;
        (Self::of(broker).await, other)
    }

    async fn of(broker: &Running) -> Self {
        let mut consumer =
            Self { client: Client::to(broker).await, session_id: 0, session_epoch: 0, max_bytes: 1 << 20 };
        let all: Vec<_> = (0..PARTITIONS).map(|partition| (partition, 0)).collect();
        assert_eq!(consumer.fetch(&all).await.len(), all.len());
        assert!(consumer.fetch(&[]).await.is_empty());
        consumer
    }

    /// `moved` are partitions with their new offsets.
    async fn send(&mut self, moved: &[(i32, i64)], max_wait_ms: i32) {
        let Self { session_id, session_epoch, max_bytes, .. } = *self;
        let mut request =
            fetch::FetchRequest { session_id, session_epoch, max_bytes, ..fetch_from("t", 0, max_wait_ms) };
        let first = fetch::FetchPartition { current_leader_epoch: 0, ..request.topics[0].partitions.remove(0) };
        for &(partition, fetch_offset) in moved {
            request.topics[0].partitions.push(fetch::FetchPartition { partition, fetch_offset, ..first.clone() });
        }
        self.session_epoch += 1;
        self.client.send(NAMED_FETCH, 1, &request).await;
    }

    /// Sends a fetch, and returns when a later one has waited and timed out.
    async fn begin_to_wait(&mut self, other: &mut Client) {
        self.send(&[], LONG_MS).await;
        other.fetch("t", 0, 100).await;
    }

    async fn receive(&mut self) -> Vec<fetch::PartitionData> {
        let answer = self.client.receive::<fetch::FetchRequest>(NAMED_FETCH);
        let (_, answer) = tokio::time::timeout(Duration::from_secs(20), answer).await.expect("the fetch must be woken");
        assert_eq!(answer.error_code, 0);
        self.session_id = answer.session_id;
        answer.responses.into_iter().flat_map(|topic| topic.partitions).collect()
    }

    async fn fetch(&mut self, moved: &[(i32, i64)]) -> Vec<fetch::PartitionData> {
        self.send(moved, 0).await;
        self.receive().await
    }
}

async fn produce(client: &mut Client, partition: i32) {
    let mut request = produce_to("t", -1, sealed(batch(&["v"])));
    request.topic_data[0].partition_data[0].index = partition;
    assert_eq!(client.ask_in(NAMED_PRODUCE, request).await.responses[0].partition_responses[0].error_code, 0);
}

fn codes(partitions: &[fetch::PartitionData]) -> Vec<ErrorCode> {
    partitions.iter().map(|partition| ErrorCode(partition.error_code)).collect()
}

#[tokio::test]
async fn all_records_arrive_also_if_a_response_has_no_room_for_them() {
    let broker = start(|_| {}).await;
    let ((mut consumer, mut other), mut rng) = (Consumer::idle(&broker).await, Rng(1));
    let (mut written, mut read, mut moved) = ([0; PARTITIONS as usize], [0; PARTITIONS as usize], Vec::new());
    for _ in 0..100 {
        consumer.max_bytes = [1, 200, 1 << 20][rng.below(3) as usize];
        let mut waits = rng.below(2) == 0;
        if waits {
            consumer.send(&moved, LONG_MS).await;
        }
        for _ in 0..=rng.below(5) {
            let partition = rng.below(PARTITIONS as u64);
            produce(&mut other, partition as i32).await;
            written[partition as usize] += 1;
        }
        while read != written {
            if !std::mem::take(&mut waits) {
                consumer.send(&moved, LONG_MS).await;
            }
            moved.clear();
            for data in consumer.receive().await.iter().filter(|data| !values(data).is_empty()) {
                let offset = &mut read[data.partition_index as usize];
                *offset += values(data).len() as i64;
                moved.push((data.partition_index, *offset));
            }
        }
    }
    broker.stop().await;
}

#[tokio::test]
async fn a_new_log_start_and_a_deletion_arrive() {
    let broker = start(|_| {}).await;
    let (mut consumer, mut other) = Consumer::idle(&broker).await;
    produce(&mut other, 3).await;
    assert_eq!(consumer.fetch(&[(3, 1)]).await[0].high_watermark, 1);
    let partitions = vec![delete_records::DeleteRecordsPartition { partition_index: 3, offset: 1 }];
    let topics = vec![delete_records::DeleteRecordsTopic { name: "t".into(), partitions }];
    other.ask(delete_records::DeleteRecordsRequest { topics, timeout_ms: 10_000 }).await;
    let starts: Vec<_> = consumer.fetch(&[]).await.iter().map(|it| (it.partition_index, it.log_start_offset)).collect();
    assert_eq!(starts, [(3, 1)]);

    consumer.begin_to_wait(&mut other).await;
    let topics = vec![delete_topics::DeleteTopicState { name: Some("t".into()), ..Default::default() }];
    other.ask(delete_topics::DeleteTopicsRequest { topics, timeout_ms: 10_000, ..Default::default() }).await;
    assert_eq!(codes(&consumer.receive().await), [ErrorCode::UNKNOWN_TOPIC_OR_PARTITION; PARTITIONS as usize]);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_leader_ends_the_wait() {
    use alter_partition_reassignments::{AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic};
    let home = tempfile::tempdir().expect("a directory");
    let brokers = crate::new_leader::three(home.path()).await;
    let mut other = Client::to(&brokers[0]).await;
    other.create(assigned("t", &[&[1, 2][..]; PARTITIONS as usize], &[])).await;
    until("node 1 leads", async || other.offset_at(7, "t", -1).await.error_code == 0).await;
    let partitions = vec![ReassignablePartition { partition_index: 5, replicas: Some(vec![2, 1]) }];
    let topics = vec![ReassignableTopic { name: "t".into(), partitions }];
    let reordered = other.ask(AlterPartitionReassignmentsRequest { topics, ..Default::default() }).await;
    assert_eq!(reordered.responses[0].partitions[0].error_code, 0);

    let mut consumer = Consumer::of(&brokers[0]).await;
    consumer.begin_to_wait(&mut other).await;
    other.ask(elect_leaders::ElectLeadersRequest { topic_partitions: None, ..Default::default() }).await;
    let answer = consumer.receive().await;
    assert_eq!((codes(&answer), answer[0].partition_index), (vec![ErrorCode::FENCED_LEADER_EPOCH], 5));
}

#[tokio::test]
async fn a_revoked_right_arrives_for_all_partitions() {
    for waits in [false, true] {
        let broker = start(|config| {
            config.authorization.enabled = true;
            config.authorization.super_users =
                Principals(vec![Principal { kind: "User".into(), name: "admin".into() }]);
            config.authorization.allow_everyone_if_no_acl_found = true;
        })
        .await;
        let (mut consumer, mut other) = Consumer::idle(&broker).await;
        if waits {
            consumer.begin_to_wait(&mut other).await;
        }
        let only_writing = create_acls::AclCreation {
            resource_type: 2,
            resource_name: "t".into(),
            resource_pattern_type: 3,
            principal: "User:*".into(),
            host: "*".into(),
            operation: 4,
            permission_type: 3,
        };
        let created = other.ask(create_acls::CreateAclsRequest { creations: vec![only_writing] }).await;
        assert_eq!(created.results[0].error_code, 0);
        match waits {
            true => produce(&mut other, 0).await,
            false => consumer.send(&[], LONG_MS).await,
        }
        assert_eq!(codes(&consumer.receive().await), [ErrorCode::TOPIC_AUTHORIZATION_FAILED; PARTITIONS as usize]);
        broker.stop().await;
    }
}

#[tokio::test]
async fn a_request_that_was_given_up_takes_no_change_from_the_next_one() {
    let broker = start(|_| {}).await;
    let (mut consumer, mut other) = Consumer::idle(&broker).await;
    // The first one has returned, so the broker has read the second, too.
    consumer.send(&[], 200).await;
    consumer.send(&[], LONG_MS).await;
    assert!(consumer.receive().await.is_empty());
    other.fetch("t", 0, 100).await;
    let given_up = std::mem::replace(&mut consumer.client, Client::to(&broker).await);
    assert!(consumer.fetch(&[]).await.is_empty());
    consumer.begin_to_wait(&mut other).await;
    produce(&mut other, 5).await;
    assert_eq!(values(&consumer.receive().await[0]), ["v"]);
    drop(given_up);
    broker.stop().await;
}
