//! A storage engine that needs room, while topics have records in an object store.

use crate::broker::*;
use crate::undo::{delete, listed, restore};
use chronik_api::config::{ByteSize, Millis};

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

#[tokio::test]
async fn a_deleted_topic_loses_only_the_local_copies_of_its_uploaded_records() {
    let store = tempfile::tempdir().expect("a directory");
    let broker = start(|config| {
        config.storage.memory.bytes = ByteSize::mib(20);
        (config.topics.segment_bytes, config.topics.retention_ms) = (ByteSize::mib(1), Millis(-1));
        config.remote.url = Some(format!("file://{}", store.path().display()));
    })
    .await;
    let mut client = Client::to(&broker).await;
    let tiered = client.create_topic("tiered", 1, &[("remote.storage.enable", "true")]).await;
    write(&mut client, "tiered", 10).await;
    until("four segments are uploaded", async || client.offset_at(11, "tiered", LATEST_TIERED).await.offset == 7).await;
    delete(&mut client, "tiered").await;
    for topic in ["local", "growing"] {
        client.create_topic(topic, 1, &[]).await;
    }
    write(&mut client, "local", 4).await;
    delete(&mut client, "local").await;
    // These fit only without the uploaded records.
    write(&mut client, "growing", 36).await;
    until("the later topic is erased", async || !listed(&mut client).await.contains(&"local".into())).await;
    assert_eq!(listed(&mut client).await, ["tiered"]);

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
