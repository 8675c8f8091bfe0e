//! The bounds of the requests of share groups. Large valid requests are served, and no request costs much more than its size.

use crate::broker::{Client, batch, sealed};
use crate::executable::Broker;
use crate::producer::coordinator;
use chronik_core::group::limits::SHARE_GROUP_ID_BYTES_MAX;
use chronik_kafka::shares::sessions::FOREIGN_PARTITIONS_MAX;
use chronik_proto_kafka::api::share_acknowledge::*;
use chronik_proto_kafka::api::share_fetch::*;
use chronik_proto_kafka::api::share_group_offsets::*;
use chronik_proto_kafka::{ErrorCode, Request, Uuid};
use std::ops::Range;
use std::time::{Duration, Instant};

/// Ten times the partitions of a large queue.
const PARTITIONS: i32 = 1_000;
/// The elements of an oversized request: nearly as many as the codec accepts.
const OFTEN: i32 = 50_000;
/// The most memory and time for one request. The time allows for a busy machine and a build without optimisation.
const MEMORY_BYTES_MAX: u64 = 64 << 20;
const TIME_MAX: Duration = Duration::from_secs(20);
/// A long name, since the codec already refuses many small elements.
const TOPIC: &str = "a-topic-with-a-name-that-is-as-long-as-names-of-topics-often-are";
const ACCEPT: i8 = 1;
const RENEW: i8 = 4;

struct Queue {
    broker: Broker,
    client: Client,
    topic: Uuid,
    _dir: tempfile::TempDir,
}

impl Queue {
    async fn start(partitions: i32, setting: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let broker =
            Broker::start(dir.path(), &["groups.offsets_partitions=1", "groups.share.state_partitions=2", setting]);
        let mut client = Client::at(broker.address).await;
        let topic = client.create_topic(TOPIC, partitions, &[]).await;
        while coordinator(&mut client, 0, "g").await.is_error() {}
        Self { broker, client, topic, _dir: dir }
    }

    /// Sends a request, and checks what it has cost.
    async fn ask<R: Request>(&mut self, request: R) -> R::Response {
        let (before, began) = (self.broker.peak_bytes(), Instant::now());
        let response = self.client.ask(request).await;
        let (grown, took) = (self.broker.peak_bytes().saturating_sub(before), began.elapsed());
        println!("{}: {grown} bytes, {took:?}", R::NAME);
        assert!(grown < MEMORY_BYTES_MAX && took < TIME_MAX, "{}: {grown} bytes, {took:?}", R::NAME);
        response
    }

    async fn code_of(&mut self, request: ShareFetchRequest) -> ErrorCode {
        ErrorCode(self.ask(request).await.error_code)
    }
}

fn fetch(group: &str, epoch: i32, topic_id: Uuid, partitions: Range<i32>) -> ShareFetchRequest {
    let partition = |partition_index| AcknowledgePartition { partition_index, ..Default::default() };
    ShareFetchRequest {
        group_id: Some(group.into()),
        member_id: Some("m".into()),
        share_session_epoch: epoch,
        max_records: 10_000,
        topics: vec![AcknowledgeTopic { topic_id, partitions: partitions.map(partition).collect() }],
        ..Default::default()
    }
}

fn alter(group: &str, partitions: impl Iterator<Item = i32>) -> AlterShareGroupOffsetsRequest {
    let partitions = partitions.map(|partition_index| AlterPartition { partition_index, start_offset: 0 }).collect();
    AlterShareGroupOffsetsRequest {
        group_id: group.into(),
        topics: vec![AlterTopic { topic_name: TOPIC.into(), partitions }],
    }
}

fn describe(group: &str, partitions: impl Iterator<Item = i32>) -> DescribeShareGroupOffsetsRequest {
    let topics = Some(vec![DescribeTopic { topic_name: TOPIC.into(), partitions: partitions.collect() }]);
    DescribeShareGroupOffsetsRequest { groups: vec![DescribeGroup { group_id: group.into(), topics }] }
}

fn delete(group: &str, times: i32) -> DeleteShareGroupOffsetsRequest {
    let topics = (0..times).map(|_| DeleteTopic { topic_name: TOPIC.into() }).collect();
    DeleteShareGroupOffsetsRequest { group_id: group.into(), topics }
}

#[tokio::test]
async fn partitions_that_do_not_exist_take_nothing_from_other_sessions() {
    let mut queue = Queue::start(4, "groups.share.max_partitions=4").await;
    let (topic, nowhere, most) = (queue.topic, Uuid([7; 16]), FOREIGN_PARTITIONS_MAX as i32);
    let full = ErrorCode::SHARE_SESSION_LIMIT_REACHED;
    assert_eq!(queue.code_of(fetch("a", 0, nowhere, 0..OFTEN)).await, full);
    assert_eq!(queue.code_of(fetch("a", 0, nowhere, 0..most)).await, ErrorCode::NONE);
    assert_eq!(queue.code_of(fetch("b", 0, topic, 4..4 + most)).await, ErrorCode::NONE);
    assert_eq!(queue.code_of(fetch("c", 0, topic, 0..4)).await, ErrorCode::NONE);
    assert_eq!(queue.code_of(fetch("c", 0, topic, 0..4)).await, ErrorCode::NONE, "it replaces its session");

    let refused = queue.ask(fetch("a", 1, nowhere, most..most + 1)).await;
    assert!(refused.error_message.is_some_and(|why| why.contains("more than 500 partitions")));
    assert_eq!(queue.code_of(fetch("a", 2, nowhere, 0..0)).await, ErrorCode::SHARE_SESSION_NOT_FOUND);
    assert_eq!(queue.code_of(fetch("d", 0, topic, 0..1)).await, full, "partitions that exist count");
    let forgotten_topics_data = vec![ForgottenTopic { topic_id: topic, partitions: vec![3] }];
    let forgets = ShareFetchRequest { forgotten_topics_data, ..fetch("c", 1, topic, 0..0) };
    assert_eq!(queue.code_of(forgets).await, ErrorCode::NONE);
    assert_eq!(queue.code_of(fetch("d", 0, topic, 0..1)).await, ErrorCode::NONE);
    assert_eq!(queue.code_of(fetch("c", -1, topic, 0..0)).await, ErrorCode::NONE);
    assert_eq!(queue.code_of(fetch("d", 1, topic, 1..4)).await, ErrorCode::NONE);
}

#[tokio::test]
async fn large_queues_are_served_and_repetitions_cost_little() {
    let mut queue = Queue::start(PARTITIONS, "groups.share.record_locks=4000").await;
    let (group, topic_id) = (&"g".repeat(SHARE_GROUP_ID_BYTES_MAX), queue.topic);
    let repeated = || (0..OFTEN).map(|index| index % PARTITIONS);
    queue.client.produce(TOPIC, -1, sealed(batch(&["job"; 4_000]))).await;
    let altered = queue.ask(alter(group, repeated())).await;
    assert!(altered.responses[0].partitions.iter().all(|it| it.error_code == 0));
    let described = queue.ask(describe(group, repeated().chain(PARTITIONS..5 * PARTITIONS))).await.groups.remove(0);
    let lags: Vec<i64> = described.topics[0].partitions.iter().map(|it| it.lag).collect();
    assert_eq!((lags[0], lags[1], lags[PARTITIONS as usize], lags.last()), (4_000, 0, 4_000, Some(&-1)));

    let opens = ShareFetchRequest { max_wait_ms: 20_000, ..fetch(group, 0, topic_id, 0..PARTITIONS) };
    assert_eq!(queue.ask(opens).await.responses[0].partitions[0].acquired_records[0].last_offset, 3_999);
    // Each record gets a state of its own. Then one request renews a lock very often.
    let acknowledge = |share_session_epoch, batch: AcknowledgementBatch, times| ShareAcknowledgeRequest {
        group_id: Some(group.as_str().into()),
        member_id: Some("m".into()),
        share_session_epoch,
        is_renew_ack: true,
        topics: vec![AcknowledgeTopic {
            topic_id,
            partitions: vec![AcknowledgePartition { partition_index: 0, acknowledgement_batches: vec![batch] }; times],
        }],
    };
    let mixed =
        AcknowledgementBatch { first_offset: 0, last_offset: 3_999, acknowledge_types: [RENEW, ACCEPT].repeat(2_000) };
    assert_eq!(queue.ask(acknowledge(1, mixed, 1)).await.responses[0].partitions[0].error_code, 0);
    let first = AcknowledgementBatch { first_offset: 0, last_offset: 0, acknowledge_types: vec![RENEW] };
    let renewed = queue.ask(acknowledge(2, first, 19_000)).await;
    assert_eq!(ErrorCode(renewed.responses[0].partitions[0].error_code), ErrorCode::INVALID_REQUEST);
    assert!(queue.ask(delete(group, OFTEN)).await.responses.iter().all(|it| it.error_code == 0));
}

#[tokio::test]
async fn long_group_ids_are_refused() {
    let mut queue = Queue::start(1, "groups.share.max_size=200").await;
    let (group, topic_id) = (&"g".repeat(32_000), queue.topic);
    let fetched = queue.ask(fetch(group, 0, topic_id, 0..1)).await;
    assert!(fetched.error_message.is_some_and(|why| why.contains("has 32000 bytes, and the limit is 512")));
    let codes = [
        fetched.error_code,
        queue.ask(alter(group, 0..OFTEN)).await.error_code,
        queue.ask(describe(group, 0..OFTEN)).await.groups[0].error_code,
        queue.ask(delete(group, 1)).await.error_code,
    ];
    assert_eq!(codes.map(ErrorCode), [ErrorCode::INVALID_REQUEST; 4]);
}
