//! Tests of restoring deleted topics, and records that a lower retention has removed, on a single broker.

use crate::broker::*;
use crate::data_sets;
use crate::group_test::{GroupTest, TOPIC, at_once, on_disk};
use crate::producer::{Producer, Protocol, all_ended};
use chronik_api::config::{ByteSize, Config, Millis};
use chronik_client::ClientError;
use chronik_core::ids::{LogId, TopicId};
use chronik_core::metadata::undo::{Command, Restore};
use chronik_proto_kafka::api::*;
use chronik_proto_kafka::{ErrorCode, Uuid};
use chronik_wire::operations::reports::Text;
use chronik_wire::operations::{ListKept, Operation, Undo};
use std::path::{Path, PathBuf};
use std::time::Duration;

const EARLIEST: i64 = -2;
const MINUTE: i64 = 60_000;

pub async fn delete(client: &mut Client, topic: &str) {
    let request = delete_topics::DeleteTopicsRequest { topic_names: vec![topic.into()], ..Default::default() };
    assert_eq!(client.ask_in(5, request).await.responses[0].error_code, 0);
}

pub async fn send(client: &mut Client, topic: &str, command: Command) {
    try_send(client, topic, command).await.expect("it succeeds");
}

async fn try_send(client: &mut Client, topic: &str, command: Command) -> Result<(), ClientError> {
    let request = Undo { commands: vec![(topic.to_owned(), Text(command))], dry_run: false };
    Undo::decode(&client.ask(request.encode()).await, Undo::NAME)
}

pub async fn restore(client: &mut Client, topic: &str, id: Uuid) {
    send(client, topic, Command::Restore(TopicId(id.0), Restore { replaces: true, allows_loss: false })).await;
}

async fn restorable(client: &mut Client) -> Vec<serde_json::Value> {
    let soft_deleted = ListKept::decode(&client.ask(ListKept {}.encode()).await, ListKept::NAME).expect("it succeeds");
    soft_deleted.iter().map(|soft_deleted| serde_json::json!(soft_deleted)).collect()
}

/// The names of the topics of which something can be restored.
pub async fn listed(client: &mut Client) -> Vec<String> {
    let name = |soft_deleted: &serde_json::Value| soft_deleted["topic"].as_str().expect("a name").to_owned();
    let mut names: Vec<_> = restorable(client).await.iter().map(name).collect();
    names.sort();
    names
}

async fn write(client: &mut Client, topic: &str, age_ms: i64, value: &str) {
    assert_eq!(client.produce(topic, -1, sealed(batch_at(now_ms() - age_ms, &[value]))).await.error_code, 0);
}

fn checks_often(adjust: impl FnOnce(&mut Config)) -> impl FnOnce(&mut Config) {
    move |config: &mut Config| {
        adjust(config);
        config.topics.retention_check_interval_ms = Millis(50);
    }
}

async fn until_start(client: &mut Client, topic: &str, start: i64) {
    until("the log has that start", async || client.offset_at(8, topic, EARLIEST).await.offset == start).await;
}

fn directory(data: &Path, id: Uuid) -> PathBuf {
    data.join("logs").join(LogId { topic: TopicId(id.0), partition: 0 }.to_string())
}

fn has_open_files(directory: &Path) -> bool {
    let open = std::fs::read_dir("/proc/self/fd").expect("Linux").flatten();
    open.filter_map(|entry| std::fs::read_link(entry.path()).ok()).any(|file| file.starts_with(directory))
}

#[tokio::test]
async fn a_deleted_topic_returns_with_its_records_and_offsets_also_if_its_name_was_used_again() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut test = GroupTest::new(on_disk(dir.path())).await;
    let (first, files) = (test.topic, directory(dir.path(), test.topic));
    write(&mut test.client, TOPIC, 0, "old").await;
    assert_eq!(test.commit("", -1, 7).await, ErrorCode::NONE);
    assert!(has_open_files(&files));
    delete(&mut test.client, TOPIC).await;
    assert_eq!(test.committed().await, -1);
    assert!(test.client.ask(list_groups::ListGroupsRequest::default()).await.groups.is_empty());
    until("the log is closed", async || !has_open_files(&files)).await;
    let second = test.client.create_topic(TOPIC, 1, &[]).await;
    assert_eq!((test.client.fetch(TOPIC, 0, 0).await.high_watermark, test.committed().await), (0, -1));
    write(&mut test.client, TOPIC, 0, "new").await;
    assert_eq!(test.commit("", -1, 1).await, ErrorCode::NONE);
    test.broker.stop().await;

    let mut test = GroupTest::again(on_disk(dir.path())).await;
    for (id, value, offset) in [(first, "old", 7), (second, "new", 1), (first, "old", 7)] {
        restore(&mut test.client, TOPIC, id).await;
        assert_eq!(test.committed().await, offset);
        assert_eq!(values(&test.client.fetch(TOPIC, 0, 0).await), [value]);
    }
    write(&mut test.client, TOPIC, 0, "more").await;
    assert!(directory(dir.path(), second).exists());
    send(&mut test.client, TOPIC, Command::Erase(TopicId(second.0))).await;
    assert!(!directory(dir.path(), second).exists() && listed(&mut test.client).await.is_empty());
    test.broker.stop().await;

    let mut test = GroupTest::again(on_disk(dir.path())).await;
    assert_eq!((test.client.consume(TOPIC, 2).await.len(), test.committed().await), (2, 7));
    test.broker.stop().await;
}

#[tokio::test]
async fn a_log_that_has_vanished_is_not_served_as_an_empty_one() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut test = GroupTest::new(on_disk(dir.path())).await;
    let whole = test.client.create_topic("whole", 1, &[]).await;
    for topic in [TOPIC, "whole"] {
        write(&mut test.client, topic, 0, "a").await;
        delete(&mut test.client, topic).await;
    }
    let first = test.topic;
    test.broker.stop().await;
    for id in [first, whole] {
        std::fs::remove_dir_all(directory(dir.path(), id)).expect("it was kept");
    }
    let mut test = GroupTest::again(on_disk(dir.path())).await;
    until("the topic without any log is erased", async || listed(&mut test.client).await == [TOPIC]).await;
    let restore = |allows_loss| Command::Restore(TopicId(first.0), Restore { replaces: false, allows_loss });
    let refusal = try_send(&mut test.client, TOPIC, restore(false)).await.expect_err("it is refused").to_string();
    assert!(refusal.contains(&format!("Partition {TOPIC}-0 has")) && refusal.contains("--allow-loss"), "{refusal:?}");
    send(&mut test.client, TOPIC, restore(true)).await;
    assert_eq!(test.client.fetch(TOPIC, 0, 0).await.error_code, ErrorCode::KAFKA_STORAGE_ERROR.0);
    test.broker.stop().await;
}

#[tokio::test]
async fn a_transaction_that_is_aborted_during_the_deletion_stays_aborted() {
    for protocol in [Protocol::V1, Protocol::V2] {
        let broker = start(at_once).await;
        let mut client = Client::to(&broker).await;
        let id = client.create_topic("t", 1, &[]).await;
        let mut producer = Producer::new(&broker, protocol).await;
        producer.write("t", &["committed"]).await;
        assert_eq!(producer.end(true).await, ErrorCode::NONE);
        all_ended(&mut client, "t", 2).await;
        producer.write("t", &["open"]).await;
        delete(&mut client, "t").await;
        assert_eq!(producer.end(false).await, ErrorCode::NONE);
        // The transaction is complete then. Before, its coordinator might repeat the marker in the restored topic.
        client.create_topic("other", 1, &[]).await;
        producer.write("other", &["next"]).await;
        restore(&mut client, "t", id).await;
        let ended = tokio::time::timeout(Duration::from_secs(30), all_ended(&mut client, "t", 4)).await;
        assert_eq!(ended.expect("the transaction has ended"), [2]);
        producer.write("t", &["next"]).await;
        // A change of the metadata does not abort later transactions.
        client.alter_topic("t", "segment.ms", "60000").await;
        assert_eq!(producer.end(true).await, ErrorCode::NONE);
        assert_eq!(all_ended(&mut client, "t", 6).await, [2], "{protocol:?}");
        broker.stop().await;
    }
}

#[tokio::test]
async fn a_transaction_that_is_open_at_the_deletion_is_restored_whole() {
    for protocol in [Protocol::V1, Protocol::V2] {
        let broker = start(at_once).await;
        let mut client = Client::to(&broker).await;
        client.create_topic("other", 1, &[]).await;
        let mut producer = Producer::new(&broker, protocol).await;
        for (topic, commits, is_used_again) in [("a", true, false), ("b", true, true), ("c", false, true)] {
            let id = client.create_topic(topic, 1, &[]).await;
            producer.write(topic, &["open"]).await;
            delete(&mut client, topic).await;
            if is_used_again {
                client.create_topic(topic, 1, &[]).await;
                producer.sequences.remove(topic);
            }
            assert_eq!(producer.end(commits).await, ErrorCode::NONE);
            // The next transaction has the other outcome.
            producer.write(if is_used_again { topic } else { "other" }, &["next"]).await;
            assert_eq!(producer.end(!commits).await, ErrorCode::NONE);
            producer.write("other", &["that one is complete"]).await;
            restore(&mut client, topic, id).await;
            assert_eq!(all_ended(&mut client, topic, 2).await.is_empty(), commits, "{topic}, {protocol:?}");
        }
        let id = client.create_topic("t", 1, &[]).await;
        producer.write("t", &["before"]).await;
        delete(&mut client, "t").await;
        restore(&mut client, "t", id).await;
        producer.write("t", &["after"]).await;
        assert_eq!(producer.end(true).await, ErrorCode::NONE);
        assert!(all_ended(&mut client, "t", 3).await.is_empty(), "{protocol:?}");
        broker.stop().await;
    }
}

#[tokio::test]
async fn records_return_after_a_lower_retention_unless_they_have_expired_or_were_deleted() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let broker = start(checks_often(on_disk(dir.path()))).await;
    let mut client = Client::to(&broker).await;
    // Each record has a segment of its own.
    let id = client.create_topic("t", 1, &[("retention.ms", "3600000"), ("internal.segment.bytes", "1024")]).await;
    let id = TopicId(id.0);
    for minutes in [90, 50, 40, 30, 20, 1] {
        write(&mut client, "t", minutes * MINUTE, &"x".repeat(2_000)).await;
    }
    client.alter_topic("t", "retention.ms", &(25 * MINUTE).to_string()).await;
    until_start(&mut client, "t", 4).await;
    // Applications empty topics in this way.
    client.alter_topic("t", "retention.ms", "3600000").await;
    broker.stop().await;

    let broker = start(checks_often(on_disk(dir.path()))).await;
    let mut client = Client::to(&broker).await;
    assert_eq!(client.offset_at(8, "t", EARLIEST).await.offset, 4);
    assert_eq!(client.offset_at(8, "t", 0).await.offset, 4, "a search by time finds no hidden record");
    assert_eq!(client.fetch("t", 3, 0).await.error_code, ErrorCode::OFFSET_OUT_OF_RANGE.0);
    send(&mut client, "t", Command::RestoreRecords(id)).await;
    assert_eq!(client.offset_at(8, "t", EARLIEST).await.offset, 1, "the first record has expired");
    assert!(!values(&client.fetch("t", 1, 0).await).is_empty());

    client.alter_topic("t", "retention.ms", &(25 * MINUTE).to_string()).await;
    until_start(&mut client, "t", 4).await;
    let partitions = vec![delete_records::DeleteRecordsPartition { partition_index: 0, offset: 2 }];
    let topics = vec![delete_records::DeleteRecordsTopic { name: "t".into(), partitions }];
    let deleted = client.ask(delete_records::DeleteRecordsRequest { topics, timeout_ms: 1_000 }).await;
    assert_eq!(deleted.topics[0].partitions[0].low_watermark, 4);
    send(&mut client, "t", Command::RestoreRecords(id)).await;
    // Retention must not remove them again.
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert_eq!(client.offset_at(8, "t", EARLIEST).await.offset, 2);
    broker.stop().await;
}

#[tokio::test]
async fn what_the_data_set_keeps_is_restored() {
    let dir = tempfile::tempdir().expect("a directory");
    data_sets::unpack(data_sets::UNDO, dir.path());
    let broker = run(data_sets::config_of(dir.path())).await;
    let mut client = Client::to(&broker).await;
    assert_eq!(listed(&mut client).await, ["deleted", "shortened"]);
    assert_eq!(client.offset_at(8, "shortened", EARLIEST).await.offset, 10);
    for soft_deleted in restorable(&mut client).await {
        let text = |key: &str| soft_deleted[key].as_str().expect("a text");
        let (topic, id) = (text("topic"), text("key").parse().expect("an id"));
        let restore = Command::Restore(id, Restore { replaces: false, allows_loss: false });
        send(&mut client, topic, if topic == "deleted" { restore } else { Command::RestoreRecords(id) }).await;
        let expected: Vec<_> = (0..10).map(|offset| (offset, None, Some(offset.to_string()))).collect();
        assert_eq!(client.consume(topic, 10).await, expected);
    }
    broker.stop().await;
}

async fn metric(broker: &Running, name: &str) -> u64 {
    let metrics = broker.metrics().await;
    metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok()).expect("the metric")
}

fn with_metrics(config: &mut Config) {
    (config.admin.enabled, config.admin.listen.port) = (true, 0);
}

#[tokio::test]
async fn the_space_is_freed_when_the_time_has_passed() {
    let broker = start(checks_often(with_metrics)).await;
    let mut client = Client::to(&broker).await;
    for topic in ["deleted", "lowered"] {
        client.create_topic(topic, 1, &[]).await;
        write(&mut client, topic, MINUTE, &"x".repeat(500_000)).await;
    }
    delete(&mut client, "deleted").await;
    client.alter_topic("lowered", "retention.ms", "1").await;
    until_start(&mut client, "lowered", 1).await;
    assert!((1_000_000..1_100_000).contains(&metric(&broker, "chronik_storage_kept_bytes").await));
    let set = incremental_alter_configs::AlterableConfig {
        name: "chronik.undo.ms".into(),
        config_operation: 0,
        value: Some("1".into()),
    };
    let all =
        incremental_alter_configs::AlterConfigsResource { resource_type: 4, configs: vec![set], ..Default::default() };
    client
        .ask(incremental_alter_configs::IncrementalAlterConfigsRequest { resources: vec![all], validate_only: false })
        .await;
    until("the space is free", async || metric(&broker, "chronik_storage_bytes").await < 100_000).await;
    assert_eq!((metric(&broker, "chronik_storage_kept_bytes").await, listed(&mut client).await), (0, vec![]));
    broker.stop().await;

    let broker = start(|config| config.topics.undo_ms = Millis(0)).await;
    let mut client = Client::to(&broker).await;
    client.create_topic("t", 1, &[]).await;
    delete(&mut client, "t").await;
    assert!(listed(&mut client).await.is_empty());
    broker.stop().await;
}

#[tokio::test]
async fn soft_deleted_data_is_erased_although_the_metadata_has_no_space_either() {
    let broker = start(|config| config.storage.memory.bytes = ByteSize(2 << 20)).await;
    let mut client = Client::to(&broker).await;
    for topic in ["deleted", "t"] {
        client.create_topic(topic, 1, &[]).await;
    }
    write(&mut client, "deleted", 0, &"x".repeat(300_000)).await;
    delete(&mut client, "deleted").await;
    // To the last bytes, and again when the broker has freed space.
    let mut written = 0;
    until("the topic is erased", async || {
        let is_erased = listed(&mut client).await.is_empty();
        for bytes in [200_000, 20_000, 2_000, 200, 0] {
            // The space may be freed at any of these sizes, so the headers count, too.
            let records = sealed(batch(&[&"x".repeat(bytes)]));
            while client.produce("t", -1, records.clone()).await.error_code == 0 {
                written += records.len();
            }
        }
        is_erased && written > (2 << 20) - 300_000
    })
    .await;
    broker.stop().await;
}

#[tokio::test]
async fn the_oldest_soft_deleted_data_is_erased_before_writes_are_refused() {
    let broker = start(|config| config.storage.memory.bytes = ByteSize(20 << 20)).await;
    let mut client = Client::to(&broker).await;
    let value = "x".repeat(1_000_000);
    for topic in ["a", "b", "c"] {
        client.create_topic(topic, 1, &[]).await;
        for _ in 0..5 {
            write(&mut client, topic, 0, &value).await;
        }
        if topic != "c" {
            delete(&mut client, topic).await;
        }
    }
    assert_eq!(listed(&mut client).await, ["a", "b"]);
    // Less than a fifth is free afterwards.
    for _ in 0..3 {
        write(&mut client, "c", 0, &value).await;
    }
    until("the older topic is erased", async || listed(&mut client).await.len() < 2).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(listed(&mut client).await, ["b"], "no more is erased than needed");
    broker.stop().await;
}

#[tokio::test]
async fn guards_refuse_deletions_with_kafkas_codes() {
    let disabled = [ErrorCode::INVALID_REQUEST, ErrorCode::TOPIC_DELETION_DISABLED];
    for (allows, codes) in [(false, disabled), (true, [ErrorCode::POLICY_VIOLATION; 2])] {
        let broker = start(|config| config.topics.allow_delete = allows).await;
        let mut client = Client::to(&broker).await;
        client.create_topic("t", 1, &[("chronik.delete.protection", "true")]).await;
        for (version, code) in [2, 3].into_iter().zip(codes) {
            let request = delete_topics::DeleteTopicsRequest { topic_names: vec!["t".into()], ..Default::default() };
            assert_eq!(client.ask_in(version, request).await.responses[0].error_code, code.0);
        }
        broker.stop().await;
    }
}

#[tokio::test]
async fn retention_deletes_no_offsets_of_groups() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut test = GroupTest::new(checks_often(on_disk(dir.path()))).await;
    assert_eq!(test.commit("", -1, 7).await, ErrorCode::NONE);
    for (name, value) in [("cleanup.policy", "delete"), ("retention.ms", "1")] {
        test.client.alter_topic("__consumer_offsets", name, value).await;
    }
    test.client.alter_topic(TOPIC, "retention.ms", "1").await;
    // Retention visits all logs in each run.
    for end in 1..=3 {
        write(&mut test.client, TOPIC, MINUTE, "old").await;
        until_start(&mut test.client, TOPIC, end).await;
    }
    test.broker.stop().await;
    let mut test = GroupTest::again(on_disk(dir.path())).await;
    assert_eq!(test.committed().await, 7);
    test.broker.stop().await;
}
