//! Compaction of a topic in a running broker.

use crate::broker::{Client, Running, now_ms, run, sealed};
use bytes::Bytes;
use chronik_api::config::{Config, Engine};
use chronik_core::batch::{Builder, Compression, RecordOut};
use chronik_core::ids::ProducerId;
use chronik_core::time::Timestamp;
use chronik_wire::compression::deflate;
use std::collections::BTreeMap;
use std::time::Duration;

/// No step takes this long, unless the test fails.
const TIMEOUT: Duration = Duration::from_secs(60);

fn config(engine: Engine, data_dir: &std::path::Path) -> Config {
    let mut config = Config::default();
    config.storage.engine = engine;
    config.node.data_dir = data_dir.to_owned();
    config.kafka.listen.port = 0;
    config.admin.listen.port = 0;
    config
}

/// A compressed batch of an idempotent producer. Values are numbers; `None` deletes the key.
fn keyed(sequence: i32, codec: Compression, records: &[(String, Option<i64>)]) -> Bytes {
    let mut builder = Builder::new(Timestamp(now_ms())).idempotent(ProducerId(77), 0, sequence);
    for (key, value) in records {
        let value = value.map(|value| value.to_string());
        let (key, value) = (Some(key.as_bytes()), value.as_ref().map(String::as_bytes));
        builder.push(&RecordOut { key, value, ..RecordOut::default() });
    }
    let batch = builder.build();
    let records = deflate(codec, &batch.records, None).expect("compressed");
    sealed(batch.with_records(codec, records))
}

/// All records that a consumer gets: offset, key and value.
async fn consume(client: &mut Client, topic: &str) -> Vec<(i64, String, Option<i64>)> {
    let end = client.offset_at(1, topic, -1).await.offset;
    let parse = |(offset, key, value): (_, Option<String>, Option<String>)| {
        (offset, key.expect("a key"), value.map(|value| value.parse().expect("a number")))
    };
    client.consume(topic, end).await.into_iter().map(parse).collect()
}

async fn request_compaction(client: &mut Client, topic: &str, request: i64) {
    client.alter_topic(topic, "chronik.compact.request", &request.to_string()).await;
}

/// Waits until a consumer gets exactly these records.
async fn consumes(client: &mut Client, topic: &str, expected: &[(i64, String, Option<i64>)]) {
    let wait = async {
        while consume(client, topic).await != expected {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    if tokio::time::timeout(TIMEOUT, wait).await.is_err() {
        assert_eq!(consume(client, topic).await, expected);
    }
}

async fn has_metric(broker: &Running, line: &str) -> bool {
    broker.metrics().await.lines().any(|found| found.starts_with(line))
}

/// Waits for a metric. Consumers get the result of a compaction a little earlier.
async fn shows(broker: &Running, line: &str) {
    let wait = async {
        while !has_metric(broker, line).await {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    assert!(tokio::time::timeout(TIMEOUT, wait).await.is_ok(), "{line}: {}", broker.metrics().await);
}

#[tokio::test]
async fn a_compacted_topic_keeps_the_last_record_of_each_key_also_after_a_restart() {
    for engine in [Engine::Memory, Engine::Segment] {
        let directory = tempfile::tempdir().expect("a directory");
        let broker = run(config(engine.clone(), directory.path())).await;
        let mut client = Client::to(&broker).await;
        let configs = [("cleanup.policy", "compact"), ("internal.segment.bytes", "2000"), ("delete.retention.ms", "0")];
        client.create_topic("t", 1, &configs).await;
        let mut latest = BTreeMap::new();
        let (mut offset, mut sequence) = (0, 0);
        for round in 0..300 {
            let codec = Compression::ALL[round % Compression::ALL.len()];
            let records: Vec<_> = (0..3)
                .map(|step| {
                    let key = format!("key {}", (round * 3 + step) * 7 % 40);
                    let value = (offset + step as i64) % 11 != 0;
                    (key, value.then_some(offset + step as i64))
                })
                .collect();
            let stored = client.produce("t", -1, keyed(sequence, codec, &records)).await;
            assert_eq!((stored.error_code, stored.base_offset), (0, offset));
            for (key, value) in records {
                latest.insert(key, (offset, value));
                (offset, sequence) = (offset + 1, sequence + 1);
            }
        }
        let mut expected: Vec<_> = latest.into_iter().map(|(key, (offset, value))| (offset, key, value)).collect();
        expected.sort_unstable();
        request_compaction(&mut client, "t", 1).await;
        consumes(&mut client, "t", &expected).await;

        // The second compaction removes the tombstones, because their time is over.
        assert!(expected.iter().any(|(.., value)| value.is_none()));
        expected.retain(|(.., value)| value.is_some());
        request_compaction(&mut client, "t", 2).await;
        consumes(&mut client, "t", &expected).await;
        shows(&broker, "chronik_compaction_dirty_ratio{topic=\"t\",partition=\"0\"} 0").await;
        shows(&broker, "chronik_compaction_last_run_timestamp_seconds{topic=\"t\"").await;
        assert!(!has_metric(&broker, "chronik_compaction_blocked{").await);
        let again = client.produce(
            "t",
            -1,
            keyed(sequence - 3, Compression::None, &[("a".into(), None), ("a".into(), None), ("a".into(), None)]),
        );
        assert_eq!(again.await.base_offset, offset - 3, "the last batch of the producer is still known");
        broker.stop().await;
        if engine == Engine::Memory {
            continue;
        }

        let broker = run(config(engine, directory.path())).await;
        let mut client = Client::to(&broker).await;
        assert_eq!(consume(&mut client, "t").await, expected);
        let (_, key, _) = expected.remove(0);
        let stored = client.produce("t", -1, keyed(sequence, Compression::Zstd, &[(key.clone(), Some(5))])).await;
        assert_eq!((stored.error_code, stored.base_offset), (0, offset), "the producer's next sequence number");
        expected.push((offset, key, Some(5)));
        request_compaction(&mut client, "t", 3).await;
        consumes(&mut client, "t", &expected).await;
        broker.stop().await;
    }
}

#[tokio::test]
async fn a_log_is_compacted_when_half_of_it_is_dirty() {
    let broker = crate::broker::start(|_| {}).await;
    let mut client = Client::to(&broker).await;
    client.create_topic("t", 1, &[("cleanup.policy", "compact"), ("internal.segment.bytes", "2000")]).await;
    for sequence in 0..200 {
        let stored = client.produce("t", -1, keyed(sequence, Compression::None, &[("k".into(), Some(1))])).await;
        assert_eq!(stored.error_code, 0);
    }
    // Any change of a topic's configuration lets the broker look for logs to compact. Otherwise it does so every 15 s.
    client.alter_topic("t", "preallocate", "true").await;
    let wait = async {
        while consume(&mut client, "t").await.len() > 40 {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    assert!(tokio::time::timeout(TIMEOUT, wait).await.is_ok(), "most records have a later one with the same key");
    broker.stop().await;
}
