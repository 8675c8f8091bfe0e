//! A storage engine that needs free space, while topics have records in an object store.

use crate::broker::*;
use crate::undo::{delete, listed, restore};
use chronik_api::config::{ByteSize, Millis};
use chronik_proto_kafka::Uuid;
use chronik_proto_kafka::api::{delete_records, delete_topics};
use std::path::Path;

const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;

/// A segment has two of them.
fn value(offset: i64) -> String {
    offset.to_string().repeat(500_000)
}

async fn write(client: &mut Client, topic: &str, count: i64) {
    for offset in 0..count {
        let records = sealed(batch(&[&value(offset % 10)]));
        until("there is room", async || client.produce(topic, -1, records.clone()).await.error_code == 0).await;
    }
}

/// A broker with 20 MiB.
async fn start_with_store(store: &Path) -> Running {
    start(|config| {
        config.storage.memory.bytes = ByteSize::mib(20);
        (config.topics.segment_bytes, config.topics.retention_ms) = (ByteSize::mib(1), Millis(-1));
        (config.admin.enabled, config.admin.listen.port) = (true, 0);
        config.remote.url = Some(format!("file://{}", store.display()));
        config.remote.state_interval_ms = Millis(1_000);
    })
    .await
}

/// A broker whose topic `tiered` is deleted. Eight of its ten records are uploaded.
async fn with_deleted_topic(store: &Path) -> (Running, Client, Uuid) {
    let broker = start_with_store(store).await;
    let mut client = Client::to(&broker).await;
    let tiered = client.create_topic("tiered", 1, &[("remote.storage.enable", "true")]).await;
    write(&mut client, "tiered", 10).await;
    until("four segments are uploaded", async || client.offset_at(11, "tiered", LATEST_TIERED).await.offset == 7).await;
    delete(&mut client, "tiered").await;
    (broker, client, tiered)
}

/// Writes so many records that another deleted topic is erased.
async fn reclaim_space(client: &mut Client, records: i64) {
    for topic in ["local", "growing"] {
        client.create_topic(topic, 1, &[]).await;
    }
    write(client, "local", 4).await;
    delete(client, "local").await;
    write(client, "growing", records).await;
    until("the later topic is erased", async || !listed(client).await.contains(&"local".into())).await;
    assert_eq!(listed(client).await, ["tiered"]);
}

#[tokio::test]
async fn a_deleted_topic_loses_only_the_local_copies_of_its_uploaded_records() {
    let store = tempfile::tempdir().expect("a directory");
    let (broker, mut client, tiered) = with_deleted_topic(store.path()).await;
    // These fit only without the uploaded records.
    reclaim_space(&mut client, 36).await;
    restore(&mut client, "tiered", tiered).await;
    until("the uploaded records are not local", async || {
        client.offset_at(11, "tiered", EARLIEST_LOCAL).await.offset == 8
    })
    .await;
    let mut read = Vec::new();
    until("all records are read", async || {
        read.extend(values(&client.fetch("tiered", read.len() as i64, 1_000).await));
        read.len() == 10
    })
    .await;
    assert!(read.into_iter().eq((0..10).map(value)));
    broker.stop().await;
}

#[tokio::test]
async fn a_deleted_topic_keeps_its_local_records_while_the_store_is_another_one() {
    let home = tempfile::tempdir().expect("a directory");
    let store = home.path().join("store");
    std::fs::create_dir(&store).expect("created");
    let (broker, mut client, tiered) = with_deleted_topic(&store).await;
    std::fs::rename(&store, home.path().join("away")).expect("moved");
    std::fs::create_dir(&store).expect("created");
    until("the broker has noticed it", async || {
        broker.metrics().await.lines().any(|line| {
            line.strip_prefix("chronik_remote_failing_seconds ")
                .is_some_and(|seconds| seconds.parse().is_ok_and(|seconds: f64| seconds >= 2.0))
        })
    })
    .await;
    reclaim_space(&mut client, 28).await;
    restore(&mut client, "tiered", tiered).await;
    until("all records are local", async || client.offset_at(11, "tiered", EARLIEST_LOCAL).await.offset == 0).await;
    broker.stop().await;
}

#[tokio::test]
async fn a_deleted_topic_keeps_the_local_records_of_a_lost_object() {
    let store = tempfile::tempdir().expect("a directory");
    let (broker, mut client, tiered) = with_deleted_topic(store.path()).await;
    let objects = crate::tiers::files(store.path());
    let second = objects.iter().filter(|path| path.to_string_lossy().contains("/records/")).nth(1);
    std::fs::remove_file(second.expect("four objects")).expect("removed");
    reclaim_space(&mut client, 30).await;
    restore(&mut client, "tiered", tiered).await;
    until("only the records of the first object are deleted", async || {
        client.offset_at(11, "tiered", EARLIEST_LOCAL).await.offset == 2
    })
    .await;
    broker.stop().await;
}

#[tokio::test]
async fn an_object_whose_read_fails_or_hangs_costs_no_other_deleted_topic() {
    for hangs in [false, true] {
        let store = tempfile::tempdir().expect("a directory");
        let broker = start_with_store(store.path()).await;
        let mut client = Client::to(&broker).await;
        let mut topics = Vec::new();
        for name in ["one", "two"] {
            topics.push((client.create_topic(name, 1, &[("remote.storage.enable", "true")]).await.0, name));
        }
        // Deleted topics are trimmed in the order of their ids.
        topics.sort();
        for ((_, name), records) in topics.iter().zip([3, 11]) {
            write(&mut client, name, records).await;
            until("it is uploaded", async || client.offset_at(11, name, LATEST_TIERED).await.offset == records - 2)
                .await;
            delete(&mut client, name).await;
        }
        let objects = crate::tiers::files(store.path());
        let first = objects.iter().find(|path| path.to_string_lossy().contains("/records/")).expect("an object");
        std::fs::remove_file(first).expect("removed");
        if hangs {
            assert!(std::process::Command::new("mkfifo").arg(first).status().expect("mkfifo").success());
        } else {
            std::os::unix::fs::symlink(first, first).expect("a link to itself");
        }
        for topic in ["local", "growing"] {
            client.create_topic(topic, 1, &[]).await;
        }
        write(&mut client, "local", 2).await;
        delete(&mut client, "local").await;
        // These fit only after the second topic is trimmed.
        write(&mut client, "growing", 26).await;
        // Ends the read that waits.
        let _writer = std::fs::File::options().read(true).write(true).open(first);
        assert!(listed(&mut client).await.contains(&"local".into()), "hangs: {hangs}");
        broker.stop().await;
    }
}

#[tokio::test]
async fn a_topic_with_uploaded_records_is_not_erased_because_its_undo_does_not_fit() {
    let store = tempfile::tempdir().expect("a directory");
    let broker = start_with_store(store.path()).await;
    let mut client = Client::to(&broker).await;
    // The metadata shares the engine. It needs space for each partition to soft-delete a topic, but not to erase it.
    client.create_topic("tiered", 200, &[("remote.storage.enable", "true")]).await;
    client.create_topic("local", 200, &[]).await;
    client.create_topic("filling", 1, &[]).await;
    write(&mut client, "tiered", 3).await;
    until("a segment is uploaded", async || client.offset_at(11, "tiered", LATEST_TIERED).await.offset == 1).await;
    // The engine frees whole segments. The second record does not fit into the segment of the first.
    for bytes in [400, 1_048_300] {
        assert_eq!(client.produce("filling", -1, sealed(batch(&[&"s".repeat(bytes)]))).await.error_code, 0);
    }
    for bytes in [500_000, 20_000, 500] {
        while client.produce("filling", -1, sealed(batch(&[&"f".repeat(bytes)]))).await.error_code == 0 {}
    }
    let partitions = vec![delete_records::DeleteRecordsPartition { partition_index: 0, offset: 1 }];
    let topics = vec![delete_records::DeleteRecordsTopic { name: "filling".into(), partitions }];
    let freed = client.ask(delete_records::DeleteRecordsRequest { topics, timeout_ms: 10_000 }).await;
    assert_eq!(freed.topics[0].partitions[0].error_code, 0);

    let request = delete_topics::DeleteTopicsRequest { topic_names: vec!["tiered".into()], ..Default::default() };
    assert_ne!(client.ask_in(5, request).await.responses[0].error_code, 0);
    delete(&mut client, "local").await;
    assert!(listed(&mut client).await.is_empty());
    assert_eq!(client.offset_at(11, "tiered", LATEST_TIERED).await.offset, 1);
    broker.stop().await;
}
