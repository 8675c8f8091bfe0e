//! Data that the first release (`f49a3e8`) has written.

use crate::broker::{Client, batch, run, sealed};
use chronik_api::config::{Config, Engine};
use chronik_core::batch::{Batch, Records};
use chronik_host::compression::inflate;
use std::path::Path;
use std::time::Duration;

/// A data directory with the topic `compacted`, whose `cleanup.policy` is `compact`. It has 2,000 records, compressed with each
/// codec in turn. The file is compressed with zstd; a line with path and length precedes the content of each file.
const COMPACTED: &[u8] = include_bytes!("first_release_compacted.zst");
const KEYS: i64 = 50;
const RECORDS: i64 = 2_000;
/// No step takes this long, unless the test fails.
const TIMEOUT: Duration = Duration::from_secs(60);

fn unpack(packed: &[u8], into: &Path) {
    let all = zstd::decode_all(packed).expect("zstd");
    let mut rest = &all[..];
    while let Some(line_end) = rest.iter().position(|byte| *byte == b'\n') {
        let line = std::str::from_utf8(&rest[..line_end]).expect("a line of text");
        let (path, length) = line.rsplit_once(' ').expect("PATH LENGTH");
        let (content, after) = rest[line_end + 1..].split_at(length.parse().expect("a number"));
        let path = into.join(path);
        std::fs::create_dir_all(path.parent().expect("a directory")).expect("created");
        std::fs::write(path, content).expect("written");
        rest = after;
    }
}

/// The offsets, keys and values that a consumer gets.
async fn consume(client: &mut Client, upto: i64) -> Vec<(i64, String, String)> {
    let (mut all, mut from) = (Vec::new(), 0);
    while from < upto {
        let fetched = client.fetch("compacted", from, 0).await;
        assert_eq!(fetched.error_code, 0);
        let mut bytes = fetched.records.map(|records| records.to_bytes()).unwrap_or_default();
        assert!(!bytes.is_empty(), "every offset below the end belongs to a batch");
        while let Ok(Batch { header, records }) = Batch::split_from(&mut bytes) {
            let codec = header.attributes.compression().expect("a known codec");
            for record in Records::new(&inflate(codec, &records, 1 << 20).expect("decompressed")) {
                let record = record.expect("valid");
                let text = |bytes: Option<&[u8]>| String::from_utf8_lossy(bytes.expect("there is one")).into_owned();
                let offset = header.base_offset.0 + i64::from(record.offset_delta);
                all.push((offset, text(record.key), text(record.value)));
            }
            from = header.next_offset().0;
        }
    }
    all
}

#[tokio::test]
async fn a_compacted_topic_of_the_first_release_is_compacted_and_keeps_the_last_record_of_each_key() {
    let directory = tempfile::tempdir().expect("a directory");
    unpack(COMPACTED, directory.path());
    let mut config = Config::default();
    config.storage.engine = Engine::Segment;
    config.node.data_dir = directory.path().to_owned();
    config.kafka.listen.port = 0;
    config.admin.enabled = false;

    let broker = run(config.clone()).await;
    let mut client = Client::to(&broker).await;
    let written = consume(&mut client, RECORDS).await;
    assert_eq!(written.len() as i64, RECORDS);
    // The keys were written in turn.
    let expected = &written[(RECORDS - KEYS) as usize..];
    let (offset, key, value) = &expected[KEYS as usize - 1];
    assert!(*offset == RECORDS - 1 && key == "k49" && value.starts_with("compacted/zstd/399/"), "{key}: {value}");
    client.alter_topic("compacted", "chronik.compact.request", "1").await;
    let compacted = async {
        while consume(&mut client, RECORDS).await != expected {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    assert!(tokio::time::timeout(TIMEOUT, compacted).await.is_ok(), "{:?}", consume(&mut client, RECORDS).await);
    broker.stop().await;

    let broker = run(config).await;
    let mut client = Client::to(&broker).await;
    assert_eq!(consume(&mut client, RECORDS).await, expected);
    let refused = client.produce("compacted", -1, sealed(batch(&["without a key"]))).await;
    assert_ne!(refused.error_code, 0, "the topic is still a compacted one");
    broker.stop().await;
}
