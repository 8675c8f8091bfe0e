//! Tests of retention in the memory engine, with the default interval of five minutes.

use crate::broker::*;
use chronik_api::config::{ByteSize, Millis};

const EARLIEST: i64 = -2;

#[tokio::test]
async fn expired_records_make_room_while_a_producer_writes() {
    let broker = start(|config| config.storage.memory.bytes = ByteSize::mib(1)).await;
    let mut client = Client::to(&broker).await;
    client.create_topic("t", 1, &[("retention.ms", "8000")]).await;
    let (value, hour) = ("v".repeat(400_000), 3_600_000);
    assert_eq!(client.produce("t", -1, sealed(batch_at(now_ms() - hour, &[&value]))).await.error_code, 0);
    // These records do not expire, so they must get another segment.
    tokio::time::sleep(std::time::Duration::from_secs(6)).await;
    assert_eq!(client.offset_at(1, "t", EARLIEST).await.offset, 0, "less than half of the memory is used");
    assert_eq!(client.produce("t", -1, sealed(batch_at(now_ms() + hour / 2, &[&value]))).await.error_code, 0);
    until("the old record is deleted", async || client.offset_at(1, "t", EARLIEST).await.offset == 1).await;
    assert_eq!(client.produce("t", -1, sealed(batch(&[&value]))).await.error_code, 0);
    broker.stop().await;
}

#[tokio::test]
async fn a_retention_that_is_lowered_right_after_the_creation_applies_at_once() {
    let broker = start(|config| config.topics.undo_ms = Millis(0)).await;
    let mut client = Client::to(&broker).await;
    // The maintenance may look at one of the logs before its change.
    let changes = [("kept", "max.message.bytes"), ("a", "retention.ms"), ("b", "retention.ms"), ("c", "retention.ms")];
    for (topic, key) in changes {
        client.create_topic(topic, 1, &[]).await;
        assert_eq!(client.produce(topic, -1, sealed(batch_at(1, &["old"]))).await.error_code, 0);
        client.alter_topic(topic, key, "1000").await;
    }
    for topic in ["a", "b", "c"] {
        until("the record is deleted", async || client.offset_at(1, topic, EARLIEST).await.offset == 1).await;
    }
    assert_eq!(client.offset_at(1, "kept", EARLIEST).await.offset, 0, "its retention has not changed");
    broker.stop().await;
}
