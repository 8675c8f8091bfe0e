//! Share groups over the network.

use crate::broker::{self, Client, Running, batch, sealed, warnings};
use crate::group_test::on_disk;
use crate::producer::{Producer, Protocol, all_ended, coordinator};
use chronik_api::config::{Config, Millis};
use chronik_core::batch::{Batch, Records};
use chronik_proto_kafka::api::delete_groups::DeleteGroupsRequest;
use chronik_proto_kafka::api::incremental_alter_configs::*;
use chronik_proto_kafka::api::share_acknowledge::*;
use chronik_proto_kafka::api::share_fetch::*;
use chronik_proto_kafka::api::share_group_heartbeat::ShareGroupHeartbeatRequest;
use chronik_proto_kafka::api::share_group_offsets::*;
use chronik_proto_kafka::{ErrorCode, Uuid};
use std::time::Duration;

const GROUP: &str = "queue";
const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const REJECT: i8 = 3;
const EARLIEST: (&str, &str) = ("share.auto.offset.reset", "earliest");

fn small(config: &mut Config) {
    config.groups.offsets_partitions = 1;
    config.groups.share.state_partitions = 2;
    config.groups.share.min_record_lock_duration_ms = Millis::seconds(1);
}

/// Creates the topic `t`, and lets a member of the group with these configurations join and leave.
async fn prepare(broker: &Running, configs: &[(&str, &str)]) -> (Client, Uuid) {
    let mut client = Client::to(broker).await;
    let topic = client.create_topic("t", 1, &[]).await;
    let config = |(name, value): &(&str, &str)| AlterableConfig {
        name: (*name).into(),
        config_operation: 0,
        value: Some((*value).into()),
    };
    let resource = AlterConfigsResource {
        resource_type: 32,
        resource_name: GROUP.into(),
        configs: configs.iter().map(config).collect(),
    };
    let altered = client.ask(IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false }).await;
    assert_eq!(altered.responses[0].error_code, 0, "{altered:?}");
    while coordinator(&mut client, 0, GROUP).await.is_error() {}
    let topics = Some(vec!["t".into()]);
    let mut beat = ShareGroupHeartbeatRequest {
        group_id: GROUP.into(),
        member_id: "m".into(),
        subscribed_topic_names: topics,
        ..Default::default()
    };
    loop {
        let answer = client.ask(beat.clone()).await;
        assert_eq!(answer.error_code, 0);
        if answer.assignment.is_some_and(|assignment| !assignment.topic_partitions.is_empty()) {
            break;
        }
        beat.member_epoch = answer.member_epoch;
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert_eq!(client.ask(ShareGroupHeartbeatRequest { member_epoch: -1, ..beat }).await.error_code, 0);
    (client, topic)
}

async fn start_and_lag(client: &mut Client) -> Option<(i64, i64)> {
    let groups = vec![DescribeGroup { group_id: GROUP.into(), topics: None }];
    let described = client.ask(DescribeShareGroupOffsetsRequest { groups }).await.groups.remove(0);
    described.topics.first().map(|topic| (topic.partitions[0].start_offset, topic.partitions[0].lag))
}

async fn until_start(client: &mut Client, start: i64) {
    while start_and_lag(client).await.is_none_or(|(stored, _)| stored != start) {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

struct Worker {
    client: Client,
    request: ShareFetchRequest,
}

impl Worker {
    async fn new(broker: &Running, topic_id: Uuid, id: &str) -> Self {
        let request = ShareFetchRequest {
            group_id: Some(GROUP.into()),
            member_id: Some(id.into()),
            max_wait_ms: 20_000,
            min_bytes: 1,
            max_records: 500,
            topics: vec![AcknowledgeTopic { topic_id, partitions: vec![AcknowledgePartition::default()] }],
            ..Default::default()
        };
        Self { client: Client::to(broker).await, request }
    }

    /// Returns first offset, last offset and deliveries.
    async fn fetch(&mut self) -> Vec<(i64, i64, i16)> {
        let response = self.client.ask(self.request.clone()).await;
        self.request.share_session_epoch += 1;
        let partition = &response.responses[0].partitions[0];
        assert_eq!((response.error_code, partition.error_code), (0, 0));
        partition.acquired_records.iter().map(|it| (it.first_offset, it.last_offset, it.delivery_count)).collect()
    }

    async fn acknowledge(&mut self, first_offset: i64, types: &[i8]) -> ErrorCode {
        let ShareFetchRequest { group_id, member_id, share_session_epoch, mut topics, .. } = self.request.clone();
        let last_offset = first_offset + types.len() as i64 - 1;
        topics[0].partitions[0].acknowledgement_batches.push(AcknowledgementBatch {
            first_offset,
            last_offset,
            acknowledge_types: types.into(),
        });
        self.request.share_session_epoch += 1;
        let response = self
            .client
            .ask(ShareAcknowledgeRequest { group_id, member_id, share_session_epoch, topics, is_renew_ack: false })
            .await;
        ErrorCode(response.responses.first().map_or(response.error_code, |topic| topic.partitions[0].error_code))
    }
}

#[tokio::test]
async fn waiting_workers_get_new_released_abandoned_and_expired_records() {
    let broker = broker::start(small).await;
    let (mut client, topic) = prepare(&broker, &[("share.record.lock.duration.ms", "3000")]).await;
    client.produce("t", -1, sealed(batch(&["before the group"]))).await;
    let (mut a, mut b) = (Worker::new(&broker, topic, "a").await, Worker::new(&broker, topic, "b").await);
    let produce = async {
        until_start(&mut client, 1).await;
        client.produce("t", -1, sealed(batch(&["1", "2", "3"]))).await;
    };
    a.request.max_records = 1;
    assert_eq!(tokio::join!(a.fetch(), produce).0, [(1, 3, 1)], "a whole batch");
    assert_eq!(tokio::join!(b.fetch(), a.acknowledge(2, &[ACCEPT, RELEASE])), (vec![(3, 3, 2)], ErrorCode::NONE));
    assert_eq!(start_and_lag(&mut client).await, Some((1, 2)));
    assert_eq!(b.acknowledge(1, &[ACCEPT]).await, ErrorCode::INVALID_RECORD_STATE);
    drop(a);
    assert_eq!(b.fetch().await, [(1, 1, 2)], "before the lock of offset 3 has expired");
    assert_eq!(b.acknowledge(1, &[ACCEPT]).await, ErrorCode::NONE);
    assert_eq!(b.fetch().await, [(3, 3, 3)]);
    assert_eq!(b.acknowledge(3, &[REJECT]).await, ErrorCode::NONE);
    assert_eq!(start_and_lag(&mut client).await, Some((4, 0)));
}

#[tokio::test]
async fn sessions_are_checked_and_limited() {
    let broker = broker::start(|config| {
        small(config);
        config.groups.share.max_sessions = 1;
    })
    .await;
    let (_, topic) = prepare(&broker, &[]).await;
    let mut worker = Worker::new(&broker, topic, "a").await;
    for (member, share_session_epoch, expected) in [
        ("a", 1, ErrorCode::SHARE_SESSION_NOT_FOUND),
        ("a", 0, ErrorCode::NONE),
        ("a", 2, ErrorCode::INVALID_SHARE_SESSION_EPOCH),
        ("b", 0, ErrorCode::SHARE_SESSION_LIMIT_REACHED),
        ("a", -1, ErrorCode::NONE),
        ("b", 0, ErrorCode::NONE),
        ("", 0, ErrorCode::INVALID_REQUEST),
    ] {
        let request = ShareFetchRequest {
            member_id: Some(member.into()),
            share_session_epoch,
            max_wait_ms: 0,
            ..worker.request.clone()
        };
        assert_eq!(ErrorCode(worker.client.ask(request).await.error_code), expected, "{member} {share_session_epoch}");
    }
}

#[tokio::test]
async fn states_survive_a_restart_and_can_be_reset_and_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let start = || {
        broker::start(|config| {
            small(config);
            on_disk(dir.path())(config);
        })
    };
    let broker = start().await;
    let (mut client, topic) = prepare(&broker, &[EARLIEST]).await;
    client.produce("t", -1, sealed(batch(&["0", "1", "2", "3"]))).await;
    let mut worker = Worker::new(&broker, topic, "a").await;
    (worker.request.share_acquire_mode, worker.request.max_records) = (1, 3);
    assert_eq!(worker.fetch().await, [(0, 2, 1)]);
    assert_eq!(worker.acknowledge(0, &[RELEASE, ACCEPT, ACCEPT]).await, ErrorCode::NONE);
    broker.stop().await;

    let broker = start().await;
    let (mut client, mut worker) = (Client::to(&broker).await, Worker::new(&broker, topic, "a").await);
    assert_eq!(worker.fetch().await, [(0, 0, 2), (3, 3, 1)]);
    until_start(&mut client, 0).await;
    let topics = vec![AlterTopic {
        topic_name: "t".into(),
        partitions: vec![AlterPartition { partition_index: 0, start_offset: 2 }],
    }];
    let altered = client.ask(AlterShareGroupOffsetsRequest { group_id: GROUP.into(), topics }).await;
    assert_eq!((altered.error_code, altered.responses[0].partitions[0].error_code), (0, 0));
    assert!(worker.acknowledge(0, &[ACCEPT]).await.is_error(), "it belongs to the former state");
    assert_eq!(worker.fetch().await, [(2, 3, 1)]);
    let deleted = client.ask(DeleteGroupsRequest { groups_names: vec![GROUP.into()] }).await;
    assert_eq!((deleted.results[0].error_code, start_and_lag(&mut client).await), (0, None));
}

#[tokio::test]
async fn read_committed_omits_open_and_aborted_transactions() {
    let broker = broker::start(small).await;
    let (mut client, topic) = prepare(&broker, &[EARLIEST, ("share.isolation.level", "read_committed")]).await;
    let (mut producer, mut worker) =
        (Producer::new(&broker, Protocol::V2).await, Worker::new(&broker, topic, "a").await);
    producer.write("t", &["aborted", "aborted"]).await;
    client.produce("t", -1, sealed(batch(&["plain"]))).await;
    worker.request.max_wait_ms = 200;
    assert_eq!(worker.fetch().await, []);
    assert_eq!(producer.end(false).await, ErrorCode::NONE);
    all_ended(&mut client, "t", 4).await;
    worker.request.max_wait_ms = 20_000;
    assert_eq!(worker.fetch().await, [(2, 2, 1)]);
    assert_eq!(worker.acknowledge(2, &[ACCEPT]).await, ErrorCode::NONE);
    assert_eq!(start_and_lag(&mut client).await, Some((4, 0)));
}

#[tokio::test]
async fn failed_records_get_dead_letters_if_the_topic_takes_them() {
    warnings();
    let broker = broker::start(small).await;
    let dead_letters =
        [("errors.deadletterqueue.topic.name", "dlq.t"), ("errors.deadletterqueue.copy.record.enable", "true")];
    let (mut client, topic) =
        prepare(&broker, &[EARLIEST, ("share.delivery.count.limit", "2"), dead_letters[0], dead_letters[1]]).await;
    client.create_topic("dlq.t", 1, &[("max.message.bytes", "2000")]).await;
    client.produce("t", -1, sealed(batch(&["lost", "rejected", "exhausted", &"large".repeat(1_000)]))).await;
    let mut worker = Worker::new(&broker, topic, "a").await;
    worker.fetch().await;
    assert_eq!(worker.acknowledge(0, &[REJECT]).await, ErrorCode::NONE);
    until_start(&mut client, 1).await;
    assert!(warnings().contains("dlq.t is no dead-letter topic"));

    client.alter_topic("dlq.t", "errors.deadletterqueue.group.enable", "true").await;
    assert_eq!(worker.acknowledge(1, &[REJECT, RELEASE, REJECT]).await, ErrorCode::NONE);
    assert_eq!(worker.fetch().await, [(2, 2, 2)]);
    drop(worker);
    until_start(&mut client, 4).await;
    let (mut bytes, mut letters) = (client.fetch("dlq.t", 0, 0).await.records.unwrap().to_bytes(), Vec::new());
    while let Ok(batch) = Batch::split_from(&mut bytes) {
        for record in Records::new(&batch.records).flatten() {
            let parts = record.headers().map(|header| header.value).chain([record.value]);
            letters.push(parts.map(|part| String::from_utf8_lossy(part.unwrap_or(b"-"))).collect::<Vec<_>>().join("|"));
        }
    }
    letters.sort();
    let expected = [
        "t|0|1|queue|1|Offset rejected by client.|rejected",
        "t|0|2|queue|2|Offset delivery count exceeded the threshold.|exhausted",
        "t|0|3|queue|1|Offset rejected by client.|-",
    ];
    assert_eq!(letters, expected);
}
