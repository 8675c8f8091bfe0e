//! Requests of one connection that are checked in its own task, in another thread, or in both.

use super::*;
use chronik_api::config::{ByteSize, Engine};
use chronik_core::ids::ProducerId;
use chronik_wire::compression::inflate;

/// The size of a value, and its codec. They are checked in the task of the connection, in another thread, or in both.
const KINDS: [(usize, Compression); 7] = [
    (270_000, Compression::Zstd),
    (10, Compression::None),
    (270_000, Compression::Lz4),
    (20_000, Compression::Snappy),
    (10, Compression::Gzip),
    (200_000, Compression::None),
    (270_000, Compression::Gzip),
];

/// An Avro string that begins with this number.
fn numbered(id: SchemaId, number: i32, bytes: usize) -> Vec<u8> {
    let mut payload = Vec::new();
    let mut length = 2 * bytes;
    while length >= 0x80 {
        payload.push(length as u8 | 0x80);
        length >>= 7;
    }
    payload.push(length as u8);
    let end = payload.len() + bytes;
    payload.extend(number.to_string().bytes());
    payload.resize(end, b' ');
    framed(id, &payload)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn small_large_compressed_and_validated_requests_keep_their_order() {
    let home = tempfile::tempdir().expect("a directory");
    let broker = start(|config| {
        with_registry(config);
        config.node.data_dir = home.path().into();
        config.storage.engine = Engine::Segment;
        // Less than the requests need together.
        config.limits.memory_bytes = ByteSize::mib(1);
    })
    .await;
    let mut client = Client::to(&broker).await;
    for (topic, configs, is_idempotent) in [
        ("plain", &[][..], false),
        ("idempotent", &[], true),
        ("validated", &[(VALUES, "full")], false),
        ("both", &[(VALUES, "full")], true),
    ] {
        client.create_topic(topic, 1, configs).await;
        let id = register(&broker, &format!("{topic}-value"), "AVRO", "\"string\"").await;
        let values = Vec::from_iter((0..21).zip(KINDS.iter().cycle()).map(|(at, kind)| numbered(id, at, kind.0)));
        let acks = |number: i32| [-1, -1, 1, 0, -1][number as usize % 5];
        for ((number, value), (_, codec)) in (0..).zip(&values).zip(KINDS.iter().cycle()) {
            let mut batch = of_values(&[value]);
            if is_idempotent {
                batch.header.producer_id = ProducerId(7);
                batch.header.producer_epoch = 0;
                batch.header.base_sequence = number;
            }
            client.send(NAMED_PRODUCE, number, &produce_to(topic, acks(number), compressed(batch, *codec))).await;
        }
        for number in (0..21).filter(|number| acks(*number) != 0) {
            let (correlation, answer) = client.receive::<ProduceRequest>(NAMED_PRODUCE).await;
            assert_eq!(correlation, number, "{topic}");
            assert_stored(&answer.responses[0].partition_responses[0], number.into());
        }
        for (offset, value) in (0..).zip(values) {
            let mut fetched = client.fetch(topic, offset, 0).await.records.expect("records").to_bytes();
            let stored = Batch::split_from(&mut fetched).expect("a batch");
            let codec = stored.header.attributes.compression().expect("a codec");
            let records = inflate(codec, &stored.records, usize::MAX).expect("it is whole");
            assert!(records == of_values(&[value]).records, "{topic}, offset {offset}");
        }
    }
    broker.stop().await;
}

#[tokio::test]
async fn an_invalid_record_is_found_when_another_thread_continues_with_decompressed_records() {
    let broker = start(with_registry).await;
    let mut client = Client::to(&broker).await;
    client.create_topic("t", 1, &[(VALUES, "full")]).await;
    let id = register(&broker, "t-value", "AVRO", "\"string\"").await;
    // The large record ends the check in the task of the connection.
    let values = [numbered(id, 0, 10), numbered(id, 1, 20_000), framed(id, &[100])];
    for (step, codec) in (0..).zip([Compression::Lz4, Compression::Zstd]) {
        assert_stored(&client.produce("t", -1, compressed(of_values(&values[..2]), codec)).await, 2 * step);
        assert_refused(&client.produce("t", -1, compressed(of_values(&values), codec)).await, &[(2, "")]);
    }
    broker.stop().await;
}
