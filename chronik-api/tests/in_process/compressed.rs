//! Tests of compressed batches over the network: refused and corrected ones.

use crate::broker::*;
use chronik_core::batch::{Batch, Builder, Compression, RecordOut};
use chronik_core::time::Timestamp;
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::*;
use chronik_wire::compression::deflate;

const CODECS: [Compression; 4] = [Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd];

fn packed(batch: Batch, codec: Compression) -> Batch {
    let records = deflate(codec, &batch.records, None).expect("it compresses");
    batch.with_records(codec, records)
}

fn stamped(timestamps: &[i64]) -> Batch {
    let mut builder = Builder::new(Timestamp(timestamps[0]));
    for timestamp in timestamps {
        builder.push(&RecordOut { timestamp: Some(Timestamp(*timestamp)), value: Some(b"v"), ..RecordOut::default() });
    }
    builder.build()
}

fn indexes(refused: &produce::PartitionProduceResponse) -> Vec<i32> {
    refused.record_errors.iter().map(|record| record.batch_index).collect()
}

#[tokio::test]
async fn a_batch_that_does_not_decompress_is_refused_and_the_others_are_stored() {
    let broker = start(|_| {}).await;
    let mut client = Client::to(&broker).await;
    client.create_topic("t", 2, &[]).await;
    client.create_topic("as-it-comes", 1, &[("chronik.validation", "header")]).await;
    let many = vec!["a value that fills the batch, so that another thread decompresses it"; 10_000];
    for codec in CODECS {
        for values in [&["one", "two"][..], &many] {
            let good = packed(batch(values), codec);
            let cut = good.records.slice(..good.records.len() - 1);
            let damaged = sealed(good.clone().with_records(codec, cut));
            let mut request = produce_to("t", -1, damaged.clone());
            let other = produce::PartitionProduceData { index: 1, records: Some(sealed(good).into()) };
            request.topic_data[0].partition_data.push(other);
            let answer = client.ask_in(NAMED_PRODUCE, request).await;
            let [refused, stored] = &answer.responses[0].partition_responses[..] else { panic!("{answer:?}") };
            assert_eq!(ErrorCode(refused.error_code), ErrorCode::INVALID_RECORD, "{codec:?}");
            let words = refused.error_message.as_deref().unwrap_or_default();
            assert!(words.contains(codec.name()), "{codec:?}: {words}");
            assert_eq!(stored.error_code, 0, "{codec:?}: {:?}", stored.error_message);
            assert_eq!(client.produce("as-it-comes", -1, damaged.clone()).await.error_code, 0, "{codec:?}");
            let mut unanswered = Client::to(&broker).await;
            unanswered.send(NAMED_PRODUCE, 1, &produce_to("t", 0, damaged)).await;
            assert!(unanswered.is_closed().await, "{codec:?}");
        }
    }
    assert_eq!(client.offset_at(1, "t", -1).await.offset, 0, "nothing was stored");
    broker.stop().await;
}

#[tokio::test]
async fn a_missing_max_timestamp_is_computed_from_the_records() {
    let broker = start(|_| {}).await;
    let mut client = Client::to(&broker).await;
    client.create_topic("t", 1, &[]).await;
    let began = now_ms() - 10_000;
    for (step, codec) in (0..).zip(CODECS) {
        let at = began + step * 1_000;
        let mut batch = packed(stamped(&[at, at + 500, at + 200]), codec);
        batch.header.max_timestamp = Timestamp::NONE;
        assert_eq!(client.produce("t", -1, sealed(batch)).await.error_code, 0, "{codec:?}");
        let found = client.offset_at(1, "t", at + 300).await;
        assert_eq!((found.offset, found.timestamp), (3 * step + 1, at + 500), "{codec:?}");
    }
    broker.stop().await;
}

#[tokio::test]
async fn every_record_must_satisfy_the_topics_rules() {
    let broker = start(|_| {}).await;
    let mut client = Client::to(&broker).await;
    client.create_topic("recent", 1, &[("message.timestamp.before.max.ms", "3600000")]).await;
    client.create_topic("keyed", 1, &[("cleanup.policy", "compact")]).await;
    client.create_topic("small", 1, &[("max.decompressed.message.bytes", "1000")]).await;
    let now = now_ms();
    for codec in CODECS {
        let old = packed(stamped(&[now, now - 7_200_000, now, now - 7_200_000]), codec);
        let refused = client.produce("recent", -1, sealed(old)).await;
        assert_eq!(ErrorCode(refused.error_code), ErrorCode::INVALID_TIMESTAMP, "{codec:?}");
        assert_eq!(indexes(&refused), [1, 3], "{codec:?}");
        let refused = client.produce("keyed", -1, sealed(packed(batch(&["a", "b"]), codec))).await;
        assert_eq!(ErrorCode(refused.error_code), ErrorCode::INVALID_RECORD, "{codec:?}");
        assert_eq!(indexes(&refused), [0, 1], "{codec:?}");
        let refused = client.produce("small", -1, sealed(packed(batch(&["a", &"b".repeat(1_000)]), codec))).await;
        assert_eq!(ErrorCode(refused.error_code), ErrorCode::INVALID_RECORD, "{codec:?}");
        assert_eq!(client.produce("small", -1, sealed(packed(batch(&["a"; 1_000]), codec))).await.error_code, 0);
    }
    broker.stop().await;
}
