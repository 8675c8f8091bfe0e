//! Faults for share groups and streams groups.

use super::faults::{add, hits};
use super::{AS_JSON, config, http_with, join, with_faults, write};
use crate::broker::{Client, Running, batch, produce_to, sealed, try_run_with};
use crate::producer::coordinator;
use chronik_api::faults::Options;
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::incremental_alter_configs::*;
use chronik_proto_kafka::api::metadata::MetadataRequest;
use chronik_proto_kafka::api::share_acknowledge::*;
use chronik_proto_kafka::api::share_fetch::*;
use chronik_proto_kafka::api::share_group_heartbeat::ShareGroupHeartbeatRequest;
use chronik_proto_kafka::api::streams_group_heartbeat::{StreamsGroupHeartbeatRequest, Subtopology, Topology};
use serde_json::json;
use std::time::Duration;

const GROUP: &str = "workers";
const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const FAULT: ErrorCode = ErrorCode::KAFKA_STORAGE_ERROR;

/// The only member of a share group, with both partitions of `orders` in its session. Like Kafka's clients, it names a partition only
/// to add it or to acknowledge records.
struct Worker {
    client: Client,
    beat: ShareGroupHeartbeatRequest,
    request: ShareFetchRequest,
    topic: AcknowledgeTopic,
}

async fn start() -> (Running, Client, Worker) {
    let mut config = config();
    config.groups.share.state_partitions = 1;
    config.groups.share.record_lock_duration_ms = config.groups.share.max_record_lock_duration_ms;
    let broker = try_run_with(config, with_faults(Options::default())).await.expect("it starts");
    let mut client = Client::to(&broker).await;
    let topic_id = client.ask(MetadataRequest::default()).await.topics[0].topic_id;
    let earliest =
        AlterableConfig { name: "share.auto.offset.reset".into(), config_operation: 0, value: Some("earliest".into()) };
    let resources =
        vec![AlterConfigsResource { resource_type: 32, resource_name: GROUP.into(), configs: vec![earliest] }];
    client.ask(IncrementalAlterConfigsRequest { resources, validate_only: false }).await;
    while coordinator(&mut client, 0, GROUP).await.is_error() {}
    let mut beat = ShareGroupHeartbeatRequest {
        group_id: GROUP.into(),
        member_id: "m".into(),
        subscribed_topic_names: Some(vec!["orders".into()]),
        ..Default::default()
    };
    loop {
        let answer = client.ask(beat.clone()).await;
        beat.member_epoch = answer.member_epoch;
        if answer.assignment.is_some_and(|assignment| !assignment.topic_partitions.is_empty()) {
            break;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let partition = |partition_index| AcknowledgePartition { partition_index, ..Default::default() };
    let request = ShareFetchRequest {
        group_id: Some(GROUP.into()),
        member_id: Some("m".into()),
        max_wait_ms: 50,
        min_bytes: 1,
        max_records: 500,
        ..Default::default()
    };
    let topic = AcknowledgeTopic { topic_id, partitions: vec![partition(0), partition(1)] };
    let mut worker = Worker { client: Client::to(&broker).await, beat, request, topic };
    worker.fetch(vec![worker.topic.clone()]).await;
    (broker, client, worker)
}

impl Worker {
    async fn fetch(&mut self, topics: Vec<AcknowledgeTopic>) -> Vec<FetchedPartition> {
        let response = self.client.ask(ShareFetchRequest { topics, ..self.request.clone() }).await;
        self.request.share_session_epoch += 1;
        assert!(response.error_code == 0 && response.responses.len() <= 1, "{response:?}");
        response.responses.into_iter().flat_map(|topic| topic.partitions).collect()
    }

    /// Fetches until it gets records. Returns their partition, first offset and deliveries.
    async fn next(&mut self) -> (i32, i64, i16) {
        for _ in 0..1_000 {
            if let Some(at) = self.fetch(Vec::new()).await.iter().find(|at| !at.acquired_records.is_empty()) {
                return (
                    at.partition_index,
                    at.acquired_records[0].first_offset,
                    at.acquired_records[0].delivery_count,
                );
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        panic!("no records come");
    }

    /// The partitions of a fetch that have an error.
    async fn errors(&mut self) -> Vec<(i32, ErrorCode)> {
        let failed = self.fetch(Vec::new()).await.into_iter().filter(|at| at.error_code != 0);
        failed.map(|at| (at.partition_index, ErrorCode(at.error_code))).collect()
    }

    /// Acknowledges the first record of partition 0.
    fn acknowledged(&self, kind: i8) -> Vec<AcknowledgeTopic> {
        let batch = AcknowledgementBatch { first_offset: 0, last_offset: 0, acknowledge_types: vec![kind] };
        let partitions = vec![AcknowledgePartition { partition_index: 0, acknowledgement_batches: vec![batch] }];
        vec![AcknowledgeTopic { partitions, ..self.topic.clone() }]
    }

    async fn acknowledge(&mut self, kind: i8) -> ErrorCode {
        let ShareFetchRequest { group_id, member_id, share_session_epoch, .. } = self.request.clone();
        let topics = self.acknowledged(kind);
        let request = ShareAcknowledgeRequest { group_id, member_id, share_session_epoch, topics, is_renew_ack: false };
        self.request.share_session_epoch += 1;
        let response = self.client.ask(request).await;
        assert_eq!(response.error_code, 0);
        ErrorCode(response.responses[0].partitions[0].error_code)
    }
}

#[tokio::test]
async fn an_error_hits_one_partition_of_an_older_session_and_locks_no_records() {
    let (broker, mut client, mut worker) = start().await;
    write(&mut client, &["a"]).await;
    let mut to_other = produce_to("orders", -1, sealed(batch(&["b"])));
    (to_other.topic_data[0].topic_id, to_other.topic_data[0].partition_data[0].index) = (worker.topic.topic_id, 1);
    client.ask(to_other).await;
    add(&broker, json!({"api": "ShareFetch", "topic": "orders", "partition": 0, "error": FAULT.0, "for_ms": 600_000}))
        .await;
    assert_eq!(worker.next().await, (1, 0, 1), "the other partition is served");
    assert_eq!(worker.errors().await, [(0, FAULT)]);
    hits(&broker).await;
    assert_eq!(worker.next().await, (0, 0, 1), "the partition is in the session again");

    worker.request.forgotten_topics_data =
        vec![ForgottenTopic { topic_id: worker.topic.topic_id, partitions: vec![1] }];
    worker.fetch(Vec::new()).await;
    worker.request.forgotten_topics_data.clear();
    add(&broker, json!({"api": "ShareFetch", "group": GROUP, "error": FAULT.0})).await;
    assert_eq!(worker.errors().await, [(0, FAULT)], "the client has removed the other one");
    add(&broker, json!({"api": "ShareFetch", "error": "SHARE_SESSION_NOT_FOUND"})).await;
    assert_eq!(
        ErrorCode(worker.client.ask(worker.request.clone()).await.error_code),
        ErrorCode::SHARE_SESSION_NOT_FOUND
    );
    broker.stop().await;
}

#[tokio::test]
async fn a_refused_acknowledgement_has_no_effect_and_keeps_the_session() {
    let (broker, mut client, mut worker) = start().await;
    write(&mut client, &["a"]).await;
    assert_eq!(worker.next().await, (0, 0, 1));
    add(&broker, json!({"api": "ShareFetch", "partition": 0, "error": FAULT.0})).await;
    let fetched = worker.fetch(worker.acknowledged(ACCEPT)).await;
    assert!(fetched.iter().any(|at| (at.partition_index, at.acknowledge_error_code) == (0, FAULT.0)), "{fetched:?}");
    add(&broker, json!({"api": "ShareAcknowledge", "group": GROUP, "topic": "orders", "error": FAULT.0})).await;
    assert_eq!(worker.acknowledge(ACCEPT).await, FAULT);
    assert_eq!(worker.acknowledge(RELEASE).await, ErrorCode::NONE);
    assert_eq!(worker.next().await, (0, 0, 2));
    broker.stop().await;
}

#[tokio::test]
async fn rules_by_group_or_topic_hit_a_share_group() {
    let (broker, mut client, mut worker) = start().await;
    for (filter, name, expected) in [("topic", "orders", 1), ("group", GROUP, 1), ("topic", "b", 0), ("group", "b", 0)]
    {
        add(&broker, json!({filter: name, "delay_ms": 1})).await;
        worker.fetch(Vec::new()).await;
        assert_eq!(hits(&broker).await, [expected], "{filter} {name}");
    }
    write(&mut client, &["a", "b"]).await;
    add(&broker, json!({"api": "ShareFetch", "partition": 0, "after_records": 2, "leader_change": true})).await;
    assert_eq!(worker.next().await, (0, 0, 1), "the rule waits for delivered records");
    assert!(worker.errors().await.contains(&(0, ErrorCode::NOT_LEADER_OR_FOLLOWER)));
    assert_eq!(worker.next().await.1, 0, "the new leader delivers them again");
    add(&broker, json!({"group": GROUP, "expire_member": true})).await;
    assert_eq!(ErrorCode(client.ask(worker.beat).await.error_code), ErrorCode::UNKNOWN_MEMBER_ID);
    broker.stop().await;
}

#[tokio::test]
async fn a_rule_must_fit_the_type_of_its_group() {
    let (broker, mut client, _worker) = start().await;
    join(&mut client).await;
    let part = Subtopology { subtopology_id: "0".into(), source_topics: vec!["orders".into()], ..Default::default() };
    let mut beat = StreamsGroupHeartbeatRequest {
        group_id: "streams".into(),
        member_id: "s".into(),
        rebalance_timeout_ms: 60_000,
        topology: Some(Topology { epoch: 0, subtopologies: vec![part] }),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        process_id: Some("p".into()),
        ..Default::default()
    };
    while beat.member_epoch <= 0 {
        beat.member_epoch = client.ask(beat.clone()).await.member_epoch.max(0);
    }
    for (group, api, status) in [
        (GROUP, "Heartbeat", 400),
        (GROUP, "OffsetCommit", 400),
        (GROUP, "FindCoordinator", 201),
        ("streams", "ConsumerGroupHeartbeat", 400),
        ("streams", "OffsetCommit", 201),
        (crate::group_test::GROUP, "ShareFetch", 400),
        (crate::group_test::GROUP, "ConsumerGroupHeartbeat", 201),
        ("later", "ShareFetch", 201),
    ] {
        let rule = json!({"api": api, "group": group, "delay_ms": 1}).to_string();
        assert_eq!(http_with(broker.address, "POST /faults", AS_JSON, &rule).await.0, status, "{rule}");
    }
    add(&broker, json!({"group": "streams", "expire_member": true})).await;
    beat.topology = None;
    assert_eq!(ErrorCode(client.ask(beat).await.error_code), ErrorCode::UNKNOWN_MEMBER_ID);
    broker.stop().await;
}
