//! Stored data in each format: of the first release (`f49a3e8`) in format 1, in format 2, with the records of undo, and in an
//! object store.

pub use crate::broker::unpack;
use crate::broker::{Client, batch, run, sealed};
use chronik_api::config::{Config, Engine};
use std::path::Path;
use std::time::Duration;

/// A data directory with the topic `compacted`, whose `cleanup.policy` is `compact`. It has 2,000 records, compressed with each
/// codec in turn. The file is compressed with zstd; a line with path and length precedes the content of each file.
const COMPACTED: &[u8] = include_bytes!("first_release_compacted.zst");
/// The data directory of a broker that was killed. Its topic `medium` has 150 batches, each with one record of 9,000 bytes that
/// begins with its offset. An index file covers the first 100.
const FORMAT_2: &[u8] = include_bytes!("format_2.zst");
/// A data directory with two topics of the records "0" to "9". `deleted` was deleted, and a lower retention has removed the records
/// of `shortened`. Both can be restored for a century.
pub const UNDO: &[u8] = include_bytes!("undo.zst");
/// The directories `data` and `store`. Topic `t` has 40 uploaded records, each with its offset in 10,000 digits.
pub const TIERS: &[u8] = include_bytes!("tiers.zst");
/// Like [`TIERS`], with a claim and earlier states. The broker was restored from the store after the first 20 records.
pub const OWNERS: &[u8] = include_bytes!("owners.zst");
const MEDIUM_BYTES: usize = 9_000;
const KEYS: i64 = 50;
const RECORDS: i64 = 2_000;
/// No step takes this long, unless the test fails.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The records of the topic `compacted`. Each has a key and a value.
async fn consume(client: &mut Client) -> Vec<(i64, String, String)> {
    let all = client.consume("compacted", RECORDS).await;
    all.into_iter().map(|(offset, key, value)| (offset, key.expect("a key"), value.expect("a value"))).collect()
}

pub fn config_of(directory: &Path) -> Config {
    let mut config = Config::default();
    config.storage.engine = Engine::Segment;
    config.node.data_dir = directory.to_owned();
    config.kafka.listen.port = 0;
    config.admin.enabled = false;
    config
}

/// The number of logs under a directory that are marked as format 2.
fn logs_in_format_2(directory: &Path) -> usize {
    let count = |path: &Path| match path.file_name() {
        _ if path.is_dir() => logs_in_format_2(path),
        Some(name) if name == "control" => usize::from(std::fs::read(path).expect("read").starts_with(b"cRc2")),
        _ => 0,
    };
    std::fs::read_dir(directory).expect("a directory").map(|entry| count(&entry.expect("an entry").path())).sum()
}

#[tokio::test]
async fn the_data_set_of_format_2_is_read_whole_and_continued() {
    let directory = tempfile::tempdir().expect("a directory");
    unpack(FORMAT_2, directory.path());
    let value = |offset: i64| format!("{offset:x<MEDIUM_BYTES$}");
    for end in [150, 151] {
        let broker = run(config_of(directory.path())).await;
        let mut client = Client::to(&broker).await;
        let expected: Vec<_> = (0..end).map(|offset| (offset, None, Some(value(offset)))).collect();
        assert!(client.consume("medium", end).await == expected);
        assert_eq!(client.produce("medium", -1, sealed(batch(&[&value(end)]))).await.base_offset, end);
        broker.stop().await;
    }
}

#[tokio::test]
async fn logs_use_format_2_also_after_a_migration_and_the_metadata_never_does() {
    for is_old in [false, true] {
        let directory = tempfile::tempdir().expect("a directory");
        if is_old {
            unpack(COMPACTED, directory.path());
        }
        let broker = run(config_of(directory.path())).await;
        let mut client = Client::to(&broker).await;
        client.create_topic("medium", 1, &[]).await;
        // The records of this topic make a batch of medium size in the metadata.
        client.create_topic("wide", 200, &[]).await;
        assert_eq!(client.produce("medium", -1, sealed(batch(&[&"x".repeat(MEDIUM_BYTES)]))).await.error_code, 0);
        broker.stop().await;
        assert_eq!(logs_in_format_2(directory.path()), 1, "old: {is_old}");
    }
}

#[tokio::test]
async fn a_compacted_topic_of_the_first_release_is_compacted_and_keeps_the_last_record_of_each_key() {
    let directory = tempfile::tempdir().expect("a directory");
    unpack(COMPACTED, directory.path());
    let config = config_of(directory.path());

    let broker = run(config.clone()).await;
    let mut client = Client::to(&broker).await;
    let written = consume(&mut client).await;
    assert_eq!(written.len() as i64, RECORDS);
    // The keys were written in turn.
    let expected = &written[(RECORDS - KEYS) as usize..];
    let (offset, key, value) = &expected[KEYS as usize - 1];
    assert!(*offset == RECORDS - 1 && key == "k49" && value.starts_with("compacted/zstd/399/"), "{key}: {value}");
    client.alter_topic("compacted", "chronik.compact.request", "1").await;
    let compacted = async {
        while consume(&mut client).await != expected {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    assert!(tokio::time::timeout(TIMEOUT, compacted).await.is_ok(), "{:?}", consume(&mut client).await);
    broker.stop().await;

    let broker = run(config).await;
    let mut client = Client::to(&broker).await;
    assert_eq!(consume(&mut client).await, expected);
    let refused = client.produce("compacted", -1, sealed(batch(&["without a key"]))).await;
    assert_ne!(refused.error_code, 0, "the topic is still a compacted one");
    broker.stop().await;
}
