//! Share groups over the network.

mod idle;
mod waits;

use crate::broker::{self, Client, Running, batch, now_ms, produce_to, sealed, until, warnings};
use crate::group_test::on_disk;
use crate::producer::{Producer, Protocol, all_ended, coordinator};
use chronik_api::config::{Config, Millis};
use chronik_core::batch::{Batch, Builder, Compression, RecordOut, Records};
use chronik_core::time::Timestamp;
use chronik_proto_kafka::api::create_partitions::{CreatePartitionsRequest, CreatePartitionsTopic};
use chronik_proto_kafka::api::delete_groups::DeleteGroupsRequest;
use chronik_proto_kafka::api::incremental_alter_configs::*;
use chronik_proto_kafka::api::share_acknowledge::*;
use chronik_proto_kafka::api::share_fetch::*;
use chronik_proto_kafka::api::share_group_heartbeat::ShareGroupHeartbeatRequest;
use chronik_proto_kafka::api::share_group_offsets::*;
use chronik_proto_kafka::{ErrorCode, Uuid};
use chronik_wire::compression::deflate;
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
    configure(&mut client, configs).await;
    while coordinator(&mut client, 0, GROUP).await.is_error() {}
    join_and_leave(&mut client, 1).await;
    (client, topic)
}

async fn configure(client: &mut Client, configs: &[(&str, &str)]) {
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
}

/// A member stays until it has this many partitions of `t`.
async fn join_and_leave(client: &mut Client, partitions: usize) {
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
        if answer
            .assignment
            .is_some_and(|assignment| assignment.topic_partitions.iter().any(|it| it.partitions.len() == partitions))
        {
            break;
        }
        beat.member_epoch = answer.member_epoch;
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert_eq!(client.ask(ShareGroupHeartbeatRequest { member_epoch: -1, ..beat }).await.error_code, 0);
}

async fn grow(client: &mut Client, count: i32) {
    let topics = vec![CreatePartitionsTopic { name: "t".into(), count, assignments: None }];
    let grown = client.ask(CreatePartitionsRequest { topics, timeout_ms: 60_000, validate_only: false }).await;
    assert_eq!(grown.results[0].error_code, 0);
}

/// Writes a batch of one record to a partition of `t`.
async fn produce_in(client: &mut Client, partition: i32) {
    let mut request = produce_to("t", -1, sealed(batch(&["job"])));
    request.topic_data[0].partition_data[0].index = partition;
    assert_eq!(client.ask_in(9, request).await.responses[0].partition_responses[0].error_code, 0);
}

/// A compressed batch with these keys. An empty one stands for none.
fn keyed(keys: &[&str]) -> bytes::Bytes {
    let mut builder = Builder::new(Timestamp(now_ms()));
    for key in keys {
        let key = Some(key.as_bytes()).filter(|key| !key.is_empty());
        builder.push(&RecordOut { key, value: Some(b"job"), ..RecordOut::default() });
    }
    let batch = builder.build();
    let records = deflate(Compression::Lz4, &batch.records, None).unwrap();
    sealed(batch.with_records(Compression::Lz4, records))
}

/// The headers and the value of each letter in `dlq.t`, sorted.
async fn letters(client: &mut Client) -> Vec<String> {
    let (mut bytes, mut letters) = (client.fetch("dlq.t", 0, 0).await.records.unwrap().to_bytes(), Vec::new());
    while let Ok(batch) = Batch::split_from(&mut bytes) {
        for record in Records::new(&batch.records).flatten() {
            let parts = record.headers().map(|header| header.value).chain([record.value]);
            letters.push(parts.map(|part| String::from_utf8_lossy(part.unwrap_or(b"-"))).collect::<Vec<_>>().join("|"));
        }
    }
    letters.sort();
    letters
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
async fn dead_letters_are_not_validated_against_schemas() {
    let broker = broker::start(|config| {
        small(config);
        crate::validation::with_registry(config);
    })
    .await;
    let dead_letters =
        [("errors.deadletterqueue.topic.name", "dlq.t"), ("errors.deadletterqueue.copy.record.enable", "true")];
    let (mut client, topic) = prepare(&broker, &[EARLIEST, dead_letters[0], dead_letters[1]]).await;
    let configs = [("errors.deadletterqueue.group.enable", "true"), (crate::validation::VALUES, "full")];
    client.create_topic("dlq.t", 1, &configs).await;
    let of_client = client.produce("dlq.t", -1, sealed(batch(&["no schema"]))).await;
    assert_eq!(ErrorCode(of_client.error_code), ErrorCode::INVALID_RECORD);
    client.produce("t", -1, sealed(batch(&["no schema"]))).await;
    let mut worker = Worker::new(&broker, topic, "a").await;
    worker.fetch().await;
    assert_eq!(worker.acknowledge(0, &[REJECT]).await, ErrorCode::NONE);
    until_start(&mut client, 1).await;
    assert_eq!(letters(&mut client).await, ["t|0|0|queue|1|Offset rejected by client.|no schema"]);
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
    client.produce("t", -1, sealed(batch(&["early", "rejected", "exhausted", &"large".repeat(1_000)]))).await;
    let mut worker = Worker::new(&broker, topic, "a").await;
    worker.fetch().await;
    assert_eq!(worker.acknowledge(0, &[REJECT]).await, ErrorCode::NONE);
    until("the job waits", async || warnings().contains("the dead-letter topic dlq.t is not enabled")).await;
    assert_eq!(start_and_lag(&mut client).await, Some((0, 4)));

    client.alter_topic("dlq.t", "errors.deadletterqueue.group.enable", "true").await;
    assert_eq!(worker.acknowledge(1, &[REJECT, RELEASE, REJECT]).await, ErrorCode::NONE);
    assert_eq!(worker.fetch().await, [(2, 2, 2)]);
    drop(worker);
    until_start(&mut client, 4).await;
    let expected = [
        "t|0|0|queue|1|Offset rejected by client.|early",
        "t|0|1|queue|1|Offset rejected by client.|rejected",
        "t|0|2|queue|2|Offset delivery count exceeded the threshold.|exhausted",
        "t|0|3|queue|1|Offset rejected by client.|-",
    ];
    assert_eq!(letters(&mut client).await, expected);
}

#[tokio::test]
async fn a_letter_copies_the_headers_of_its_record_except_those_of_an_earlier_letter() {
    let broker = broker::start(|config| {
        small(config);
        config.groups.share.create_dead_letter_topics = true;
    })
    .await;
    let (mut client, topic) = prepare(&broker, &[EARLIEST, ("errors.deadletterqueue.topic.name", "dlq.t")]).await;
    let headers: [(&[u8], Option<&[u8]>); 4] =
        [(b"trace", Some(b"a")), (b"__dlq.errors.offset", Some(b"99")), (b"null", None), (b"trace", Some(b"b"))];
    let mut builder = Builder::new(Timestamp(now_ms()));
    (0..2).for_each(|_| builder.push(&RecordOut { value: Some(b"job"), headers: &headers, ..RecordOut::default() }));
    client.produce("t", -1, sealed(builder.build())).await;
    let mut worker = Worker::new(&broker, topic, "a").await;
    worker.fetch().await;
    for (offset, copies) in [(0, "false"), (1, "true")] {
        configure(&mut client, &[("errors.deadletterqueue.copy.record.enable", copies)]).await;
        assert_eq!(worker.acknowledge(offset, &[REJECT]).await, ErrorCode::NONE);
        until_start(&mut client, offset + 1).await;
    }
    let expected = ["t|0|0|queue|1|Offset rejected by client.|-", "t|0|1|queue|1|Offset rejected by client.|a|-|b|job"];
    assert_eq!(letters(&mut client).await, expected);
}

#[tokio::test]
async fn only_the_refused_letter_is_lost_and_each_letter_names_its_cause() {
    let broker = broker::start(small).await;
    let dead_letters =
        [("errors.deadletterqueue.topic.name", "dlq.t"), ("errors.deadletterqueue.copy.record.enable", "true")];
    let (mut client, topic) =
        prepare(&broker, &[EARLIEST, ("share.delivery.count.limit", "2"), dead_letters[0], dead_letters[1]]).await;
    let configs = [("errors.deadletterqueue.group.enable", "true"), ("cleanup.policy", "compact")];
    client.create_topic("dlq.t", 1, &configs).await;
    client.produce("t", -1, keyed(&["a", "", "b", "c"])).await;
    let mut worker = Worker::new(&broker, topic, "a").await;
    for answers in [[RELEASE; 4], [REJECT, REJECT, RELEASE, REJECT]] {
        worker.fetch().await;
        assert_eq!(worker.acknowledge(0, &answers).await, ErrorCode::NONE);
    }
    until_start(&mut client, 4).await;
    let expected = [
        "t|0|0|queue|2|Offset rejected by client.|job",
        "t|0|2|queue|2|Offset delivery count exceeded the threshold.|job",
        "t|0|3|queue|2|Offset rejected by client.|job",
    ];
    assert_eq!(letters(&mut client).await, expected);
}

#[tokio::test]
async fn an_added_partition_begins_at_its_first_record() {
    let broker = broker::start(small).await;
    let (mut client, topic) = prepare(&broker, &[]).await;
    // The session may name the partition before it exists.
    let mut worker = Worker::new(&broker, topic, "a").await;
    worker.request.topics[0].partitions[0].partition_index = 1;
    let early = worker.client.ask(worker.request.clone()).await;
    assert_eq!(ErrorCode(early.responses[0].partitions[0].error_code), ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
    grow(&mut client, 2).await;
    produce_in(&mut client, 1).await;
    join_and_leave(&mut client, 2).await;
    (worker.request.share_session_epoch, worker.request.topics) = (1, Vec::new());
    assert_eq!(worker.fetch().await, [(0, 0, 1)]);
}

#[tokio::test]
async fn partitions_with_a_backlog_take_turns() {
    let broker = broker::start(small).await;
    let (mut client, topic_id) = prepare(&broker, &[EARLIEST]).await;
    grow(&mut client, 4).await;
    join_and_leave(&mut client, 4).await;
    for record in 0..4 * 50 {
        produce_in(&mut client, record % 4).await;
    }
    let mut worker = Worker::new(&broker, topic_id, "a").await;
    let partition = |partition_index| AcknowledgePartition { partition_index, ..Default::default() };
    worker.request.max_records = 1;
    // Loads each partition.
    for index in 0..4 {
        (worker.request.share_session_epoch, worker.request.topics[0].partitions) = (0, vec![partition(index)]);
        worker.fetch().await;
    }
    let mut turn = async |epoch| {
        let topics = vec![AcknowledgeTopic { topic_id, partitions: (0..4).map(partition).collect() }];
        let request = ShareFetchRequest { share_session_epoch: epoch, topics, ..worker.request.clone() };
        let fetched = worker.client.ask(request).await.responses.remove(0).partitions;
        let ShareFetchRequest { group_id, member_id, .. } = worker.request.clone();
        let commit =
            ShareAcknowledgeRequest { group_id, member_id, share_session_epoch: epoch + 1, ..Default::default() };
        assert_eq!(worker.client.ask(commit).await.error_code, 0);
        fetched.iter().position(|it| !it.acquired_records.is_empty()).unwrap()
    };
    let (mut in_one_session, mut in_new_sessions) = ([0; 4], [0; 4]);
    for round in 0..20 {
        in_one_session[turn(2 * round).await] += 1;
    }
    for _ in 0..20 {
        in_new_sessions[turn(0).await] += 1;
    }
    assert_eq!(in_one_session, [5; 4]);
    assert!(!in_new_sessions.contains(&0), "{in_new_sessions:?}");
}

#[tokio::test]
async fn only_offsets_with_records_are_acquired() {
    let broker = broker::start(small).await;
    let (mut client, topic) = prepare(&broker, &[EARLIEST]).await;
    client.alter_topic("t", "cleanup.policy", "compact").await;
    for keys in [&["often", "first", "often", "often", "second", "often"][..], &["often"; 5_000], &["often", "last"]] {
        assert_eq!(client.produce("t", -1, keyed(keys)).await.error_code, 0);
    }
    client.alter_topic("t", "chronik.compact.request", "1").await;
    until("the topic is compacted", async || client.consume("t", 5_008).await.len() == 4).await;
    client.alter_topic("t", "cleanup.policy", "delete").await;
    let mut producer = Producer::new(&broker, Protocol::V2).await;
    producer.write("t", &["before a marker"]).await;
    assert_eq!(producer.end(true).await, ErrorCode::NONE);
    all_ended(&mut client, "t", 5_010).await;
    client.produce("t", -1, keyed(&["after it"])).await;
    let mut worker = Worker::new(&broker, topic, "a").await;
    (worker.request.share_acquire_mode, worker.request.max_records) = (1, 1);
    for offset in [1, 4, 5_006, 5_007, 5_008, 5_010] {
        assert_eq!(worker.fetch().await, [(offset, offset, 1)]);
        assert_eq!(worker.acknowledge(offset, &[ACCEPT]).await, ErrorCode::NONE);
    }
    assert_eq!(start_and_lag(&mut client).await, Some((5_011, 0)));
}

#[tokio::test]
async fn a_waiting_fetch_ends_with_its_session() {
    let broker = broker::start(small).await;
    let (mut client, topic) = prepare(&broker, &[EARLIEST]).await;
    // The session is closed, or replaced by a new one.
    for (offset, epoch) in [(0, -1), (1, 0)] {
        client.produce("t", -1, sealed(batch(&["job"]))).await;
        let (mut a, mut b) = (Worker::new(&broker, topic, "a").await, Worker::new(&broker, topic, "b").await);
        assert_eq!(a.fetch().await, [(offset, offset, 1)]);
        let began = std::time::Instant::now();
        a.client.send(2, 1, &a.request).await;
        a.client
            .send(2, 2, &ShareFetchRequest { share_session_epoch: epoch, max_records: 0, ..a.request.clone() })
            .await;
        let (_, waited) = a.client.receive::<ShareFetchRequest>(2).await;
        assert_eq!(waited.responses[0].partitions[0].acquired_records, []);
        assert!(began.elapsed() < Duration::from_secs(19), "it does not wait for its deadline");
        // A member that opens a new session keeps its records, until its connection ends.
        let _connection = (epoch == -1).then_some(a);
        assert_eq!(b.fetch().await, [(offset, offset, 2)]);
        assert_eq!(b.acknowledge(offset, &[ACCEPT]).await, ErrorCode::NONE);
    }
}

#[tokio::test]
async fn a_session_follows_the_configuration_of_its_group() {
    let broker = broker::start(small).await;
    let (mut client, topic) = prepare(&broker, &[]).await;
    let mut worker = Worker::new(&broker, topic, "a").await;
    for (share_session_epoch, lock_ms) in [(0, 2_000), (1, 3_000)] {
        configure(&mut client, &[("share.record.lock.duration.ms", &lock_ms.to_string())]).await;
        let request = ShareFetchRequest { share_session_epoch, max_wait_ms: 0, ..worker.request.clone() };
        assert_eq!(worker.client.ask(request).await.acquisition_lock_timeout_ms, lock_ms);
    }
}
