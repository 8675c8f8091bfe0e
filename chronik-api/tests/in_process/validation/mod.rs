//! Topics that validate their records against the schema registry.

mod cluster;
mod configurations;
mod order;
mod page;

use crate::broker::*;
use crate::producer::{Producer, Protocol, all_ended};
use bytes::Bytes;
use chronik_api::config::{Config, ListenAddress};
use chronik_core::batch::{Batch, Builder, Compression, RecordOut};
use chronik_core::time::Timestamp;
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::produce::{PartitionProduceResponse, ProduceRequest};
use chronik_wire::compression::deflate;
use chronik_wire::schemas::decoder::SchemaId;
use chronik_wire::schemas::{Answer, Request, Schema, Source};
use std::time::Duration;

pub const VALUES: &str = "chronik.value.schema.validation";
const KEYS: &str = "chronik.key.schema.validation";
const MODE: &str = "chronik.schema.validation.mode";

const ORDER: &str = r#"{"type":"record","name":"Order","namespace":"shop","fields":[
    {"name":"note","type":"string"},{"name":"size","type":{"type":"enum","name":"Size","symbols":["S","L"]}}]}"#;
const MESSAGES: &str =
    r#"syntax = "proto3"; package shop; message Bought { string item = 1; } message Sold { int64 count = 1; }"#;
const PRICED: &str = r#"{"title":"Priced","type":"object","properties":{"price":{"type":"number"}}}"#;

pub fn with_registry(config: &mut Config) {
    config.registry.listen = Some(ListenAddress { host: "127.0.0.1".into(), port: 0 });
    (config.admin.enabled, config.admin.listen.port) = (true, 0);
    (config.groups.offsets_partitions, config.transactions.state_partitions) = (1, 1);
}

async fn ask(broker: &Running, request: Request) -> Answer {
    let address = broker.address.to_string();
    let ask = move || {
        let mut client = chronik_client::Client::connect(&address, Duration::from_secs(60)).expect("it listens");
        Source::ask(&mut client, &request).unwrap_or_else(|why| panic!("{request:?}: {why}"))
    };
    tokio::task::spawn_blocking(ask).await.expect("the registry agrees")
}

/// Returns the id and the guid.
async fn register_with_guid(broker: &Running, subject: &str, format: &str, text: &str) -> (SchemaId, SchemaId) {
    let schema = Schema { schema_type: Some(format.into()), schema: text.into(), ..Schema::default() };
    let request =
        Request::Register { subject: subject.into(), schema, normalize: false, serialized: false, force: false };
    let Answer::Schema(Schema { id: Some(id), guid: Some(guid), .. }) = ask(broker, request).await else {
        panic!("no id")
    };
    (SchemaId::Number(id), SchemaId::Guid(guid.parse().expect("a guid")))
}

async fn register(broker: &Running, subject: &str, format: &str, text: &str) -> SchemaId {
    register_with_guid(broker, subject, format, text).await.0
}

async fn delete(broker: &Running, subject: &str, permanent: bool) {
    ask(broker, Request::DeleteSubject { subject: subject.into(), permanent }).await;
}

fn framed(id: SchemaId, payload: &[u8]) -> Vec<u8> {
    [&id.prefix()[..], payload].concat()
}

/// An order with a short note. The sizes 0 and 1 exist.
fn order(id: SchemaId, size: u8) -> Vec<u8> {
    framed(id, &[4, b'h', b'i', 2 * size])
}

fn of_records(records: &[RecordOut<'_>]) -> Batch {
    let mut builder = Builder::new(Timestamp(now_ms()));
    records.iter().for_each(|record| builder.push(record));
    builder.build()
}

fn of_values(values: &[impl AsRef<[u8]>]) -> Batch {
    let records = values.iter().map(|value| RecordOut { value: Some(value.as_ref()), ..RecordOut::default() });
    of_records(&records.collect::<Vec<_>>())
}

fn compressed(batch: Batch, codec: Compression) -> Bytes {
    let records = deflate(codec, &batch.records, None).expect("it compresses");
    sealed(batch.with_records(codec, records))
}

/// For the helpers that take text. Small ids and orders are ASCII.
fn text(bytes: &[u8]) -> &str {
    std::str::from_utf8(bytes).expect("ASCII")
}

/// Checks that exactly these records are named, each with this text.
#[track_caller]
fn assert_refused(answer: &PartitionProduceResponse, expected: &[(i32, &str)]) {
    assert_eq!(ErrorCode(answer.error_code), ErrorCode::INVALID_RECORD, "{answer:?}");
    assert_eq!(answer.record_errors.len(), expected.len(), "{answer:?}");
    for (error, (index, text)) in answer.record_errors.iter().zip(expected) {
        let message = error.batch_index_error_message.as_deref().unwrap_or_default();
        assert!(error.batch_index == *index && message.contains(text), "{index}, {text}: {error:?}");
    }
    assert!(answer.error_message.as_deref().is_some_and(|message| message.contains(expected[0].1)), "{answer:?}");
}

#[track_caller]
fn assert_stored(answer: &PartitionProduceResponse, offset: i64) {
    assert_eq!((ErrorCode(answer.error_code), answer.base_offset), (ErrorCode::NONE, offset), "{answer:?}");
}

/// The valid, invalid and unchecked records of a topic, and its refused batches.
async fn counted(broker: &Running, topic: &str) -> [u64; 4] {
    let metrics = broker.metrics().await;
    let records = |result| format!("chronik_schema_validation_records_total{{topic=\"{topic}\",result=\"{result}\"}} ");
    let refused = format!("chronik_schema_validation_refused_batches_total{{topic=\"{topic}\"}} ");
    let value = |name: String| metrics.lines().find_map(|line| line.strip_prefix(&name)?.parse().ok()).unwrap_or(0);
    [records("valid"), records("invalid"), records("unchecked"), refused].map(value)
}

#[tokio::test]
async fn ids_must_belong_to_the_subject_and_the_whole_batch_is_refused() {
    let broker = start(with_registry).await;
    let mut client = Client::to(&broker).await;
    client.create_topic("t", 1, &[("confluent.value.schema.validation", "true")]).await;
    let first = sealed(of_values(&[order(SchemaId::Number(1), 0)]));
    assert_refused(&client.produce("t", -1, first).await, &[(0, "the registry has no schema 1")]);

    let (own, guid) = register_with_guid(&broker, "t-value", "AVRO", ORDER).await;
    let other = register(&broker, "secret-value", "JSON", PRICED).await;
    let values =
        [order(own, 0), b"{}".to_vec(), order(other, 0), order(SchemaId::Number(99), 0), vec![], order(guid, 0)];
    let refused = client.produce("t", -1, sealed(of_values(&values))).await;
    let expected = [
        (1, "topic t refuses the value: it has no schema id: its first byte is 0x7b"),
        (2, "schema 2 is not a version of subject t-value"),
        (3, "the registry has no schema 99"),
        (4, "it is empty"),
    ];
    assert_refused(&refused, &expected);
    assert!(!format!("{refused:?}").contains("secret"), "the producer may have no right to see that subject");

    // The payload is not read, keys are free, and null is valid.
    let (wrong_size, by_guid) = (order(own, 9), order(guid, 0));
    let records = [Some(&wrong_size[..]), None, Some(&by_guid[..])];
    let records = records.map(|value| RecordOut { key: Some(b"any"), value, ..RecordOut::default() });
    assert_stored(&client.produce("t", -1, sealed(of_records(&records))).await, 0);

    // Neither the miss nor the cached subjects of a schema hide a registration.
    ask(&broker, no_compatibility("t-value")).await;
    assert_eq!(register(&broker, "t-value", "JSON", PRICED).await, other);
    assert_stored(&client.produce("t", 1, sealed(of_values(&[order(other, 0), order(own, 0)]))).await, 3);
    assert_eq!(counted(&broker, "t").await, [7, 5, 0, 2]);

    client.send(NAMED_PRODUCE, 1, &produce_to("t", 0, sealed(batch(&["text"])))).await;
    assert!(client.is_closed().await, "with acks=0, nothing else tells the producer");
    broker.stop().await;
}

fn no_compatibility(subject: &str) -> Request {
    let config = chronik_wire::schemas::Config { compatibility: Some("NONE".into()), ..Default::default() };
    Request::SetConfig { subject: subject.into(), config }
}

#[tokio::test]
async fn full_validation_names_the_field_in_every_format_and_headers_win() {
    let broker = start(with_registry).await;
    let mut client = Client::to(&broker).await;
    let cases = [
        ("AVRO", ORDER, &b"\x00\x02"[..], &b"\x00\x04"[..], "in field size"),
        ("PROTOBUF", MESSAGES, b"\x00\x0a\x01a", b"\x00\x0a\x01\xff", "in field item"),
        ("JSON", PRICED, br#"{"price":1}"#, br#"{"price":"1"}"#, "in field price"),
    ];
    for (format, schema, good, bad, field) in cases {
        client.create_topic(format, 1, &[(KEYS, "full"), (VALUES, "full")]).await;
        let (id, guid) = register_with_guid(&broker, &format!("{format}-value"), format, schema).await;
        let values = [framed(id, good), framed(id, bad), framed(id, &[good, b"\x07"].concat())];
        let refused = client.produce(format, -1, sealed(of_values(&values))).await;
        assert_refused(&refused, &[(1, field), (2, &format!("it does not match schema {id}"))]);

        let key = framed(id, good);
        let keyed = || sealed(of_records(&[RecordOut { key: Some(&key), ..RecordOut::default() }]));
        let foreign = format!("refuses the key: schema {id} is not a version of subject {format}-key");
        assert_refused(&client.produce(format, -1, keyed()).await, &[(0, &foreign)]);
        register(&broker, &format!("{format}-key"), format, schema).await;
        assert_stored(&client.produce(format, -1, keyed()).await, 0);

        // The path of a Protobuf message follows the id into the header.
        let path = usize::from(format == "PROTOBUF");
        let (header, earlier) = (framed(guid, &good[..path]), SchemaId::Number(77).prefix());
        let headers: [(&[u8], Option<&[u8]>); 2] =
            [(b"__value_schema_id", Some(&earlier)), (b"__value_schema_id", Some(&header))];
        let with = |headers, value| RecordOut { value: Some(value), headers, ..RecordOut::default() };
        let records =
            [with(&headers[..], &good[path..]), with(&headers[..], &bad[path..]), with(&headers[..1], &key[..])];
        let refused = client.produce(format, -1, sealed(of_records(&records))).await;
        assert_refused(&refused, &[(1, field), (2, "no schema 77")]);
        assert_refused(&refused, &[(1, field), (2, "the header __value_schema_id wins, so remove it")]);
        assert_stored(&client.produce(format, -1, sealed(of_records(&records[..1]))).await, 1);
    }
    broker.stop().await;
}

#[tokio::test]
async fn subjects_may_be_named_after_types_and_be_in_a_context() {
    let broker = start(with_registry).await;
    let mut client = Client::to(&broker).await;
    let strategy = |name| ("confluent.value.subject.name.strategy", name);
    let by_type = strategy("io.confluent.kafka.serializers.subject.RecordNameStrategy");
    client.create_topic("a", 1, &[(VALUES, "id"), by_type]).await;
    client.create_topic("b", 1, &[(VALUES, "id"), strategy("TopicRecordNameStrategy")]).await;
    client.create_topic("c", 1, &[(VALUES, "full"), ("confluent.schema.validation.context.name", ".team")]).await;
    let avro = register(&broker, "shop.Order", "AVRO", ORDER).await;
    let messages = register(&broker, "shop.Bought", "PROTOBUF", MESSAGES).await;
    let nameless = register(&broker, "a-value", "JSON", "{}").await;
    register(&broker, "b-shop.Sold", "PROTOBUF", MESSAGES).await;
    let values = [order(avro, 0), framed(messages, &[0]), framed(messages, &[2, 2]), framed(nameless, b"{}")];
    let refused = client.produce("a", -1, sealed(of_values(&values))).await;
    assert_refused(&refused, &[(2, "not a version of subject NAME"), (3, "gives it no name")]);
    assert_stored(&client.produce("a", -1, sealed(of_values(&values[..2]))).await, 0);
    let refused = client.produce("b", -1, sealed(of_values(&values[..3]))).await;
    assert_refused(&refused, &[(0, "subject b-NAME"), (1, "subject b-NAME")]);
    assert_stored(&client.produce("b", -1, sealed(of_values(&values[2..3]))).await, 0);

    // The context gives the first id to another schema.
    assert_eq!(register(&broker, ":.team:c-value", "JSON", PRICED).await, avro);
    register(&broker, "c-value", "AVRO", ORDER).await;
    let values = [framed(avro, b"{}"), order(avro, 0)];
    assert_refused(&client.produce("c", -1, sealed(of_values(&values))).await, &[(1, "does not match schema 1")]);
    broker.stop().await;
}

#[tokio::test]
async fn compressed_and_converted_batches_of_any_size_are_validated() {
    let broker = start(with_registry).await;
    let mut client = Client::to(&broker).await;
    let topics = [
        ("plain", ("retention.ms", "-1")),
        ("lax", ("chronik.validation", "header")),
        ("zstd", ("compression.type", "zstd")),
    ];
    for (topic, config) in topics {
        client.create_topic(topic, 1, &[(VALUES, "full"), config]).await;
        let id = register(&broker, &format!("{topic}-value"), "AVRO", ORDER).await;
        // A note of 70,000 bytes spans the blocks of every codec.
        let long = |size: u8| framed(id, &[&[0xe0, 0xc5, 0x08][..], &[b'n'; 70_000], &[2 * size]].concat());
        let mut end = 0;
        for codec in Compression::ALL {
            for long_ones in [0, 2, 6] {
                let mut values = [vec![order(id, 0); 3], vec![long(1); long_ones]].concat();
                assert_stored(&client.produce(topic, 1, compressed(of_values(&values), codec)).await, end);
                end += values.len() as i64;
                values.extend([if long_ones > 0 { long(5) } else { order(id, 5) }, order(id, 1)]);
                let refused = client.produce(topic, 1, compressed(of_values(&values), codec)).await;
                assert_refused(&refused, &[(3 + long_ones as i32, "in field size")]);
            }
        }
        assert_eq!(counted(&broker, topic).await, [2 * end as u64 + 15, 15, 0, 15], "{topic}");
    }
    let unreadable = sealed(batch(&["x"]).with_records(Compression::Gzip, vec![7; 50].into()));
    assert_eq!(ErrorCode(client.produce("lax", 1, unreadable).await.error_code), ErrorCode::INVALID_RECORD);
    broker.stop().await;
}

#[tokio::test]
async fn hostile_batches_get_short_answers() {
    let broker = start(|config| {
        with_registry(config);
        config.limits.inflated_batch_bytes = chronik_api::config::ByteSize::mib(1);
    })
    .await;
    let mut client = Client::to(&broker).await;
    client.create_topic("t", 1, &[(VALUES, "full")]).await;
    let id = register(&broker, "t-value", "AVRO", r#"{"type":"array","items":"null"}"#).await;
    let nulls = framed(id, &[0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x20, 0]);
    assert_refused(&client.produce("t", 1, sealed(of_values(&[nulls]))).await, &[(0, "does not match schema 1")]);

    let large = compressed(of_values(&[framed(id, &[0]), framed(id, &vec![0; 8 << 20])]), Compression::Zstd);
    assert_refused(&client.produce("t", 1, large).await, &[(1, "limits.inflated_batch_bytes")]);

    // Numbers look like ids. The registry is asked about the first eight, and a hundred records are named.
    let numbers: Vec<_> = (100..5_000).map(|number| SchemaId::Number(number).prefix()).collect();
    let refused = client.produce("t", 1, sealed(of_values(&numbers))).await;
    let named: Vec<_> =
        (0..8).map(|at| (at, "has no schema")).chain((1_000..1_092).map(|at| (at, "different"))).collect();
    assert_refused(&refused, &named);
    broker.stop().await;
}

#[tokio::test]
async fn requests_keep_their_order_while_a_schema_is_fetched() {
    let broker = start(with_registry).await;
    let mut client = Client::to(&broker).await;
    client.create_topic("t", 1, &[(VALUES, "full")]).await;
    ask(&broker, no_compatibility("t-value")).await;
    let mut ids = Vec::new();
    for kind in ["string", "bytes", "long"] {
        ids.push(register(&broker, "t-value", "AVRO", &format!("\"{kind}\"")).await);
    }
    // Each record that needs the registry is followed by one that does not.
    for (sequence, id) in (0..).zip([ids[0], ids[0], ids[1], ids[0], ids[2], ids[0]]) {
        let batch = idempotent(7, 0, sequence, &[text(&framed(id, &[0]))]);
        client.send(NAMED_PRODUCE, sequence, &produce_to("t", -1, sealed(batch))).await;
    }
    for sequence in 0..6 {
        let (correlation, answer) = client.receive::<ProduceRequest>(NAMED_PRODUCE).await;
        assert_eq!(correlation, sequence);
        assert_stored(&answer.responses[0].partition_responses[0], sequence.into());
    }
    broker.stop().await;
}

#[tokio::test]
async fn a_stored_batch_may_be_repeated_after_its_schema_was_deleted() {
    let broker = start(with_registry).await;
    let mut client = Client::to(&broker).await;
    client.create_topic("t", 1, &[(VALUES, "full")]).await;
    let value = order(register(&broker, "t-value", "AVRO", ORDER).await, 0);
    let numbered = |sequence| sealed(idempotent(7, 0, sequence, &[text(&value)]));
    for sequence in 0..7 {
        assert_stored(&client.produce("t", -1, numbered(sequence)).await, sequence.into());
    }
    for (permanent, why) in [(false, "or was deleted there"), (true, "has no schema 1")] {
        delete(&broker, "t-value", permanent).await;
        assert_stored(&client.produce("t", -1, numbered(6)).await, 6);
        let forgotten = client.produce("t", -1, numbered(0)).await;
        assert_eq!(ErrorCode(forgotten.error_code), ErrorCode::DUPLICATE_SEQUENCE_NUMBER);
        assert_refused(&client.produce("t", -1, numbered(7)).await, &[(0, why)]);
    }
    // A batch is also repeated with its offset if validation was turned on after it.
    client.alter_topic("t", VALUES, "none").await;
    let plain = sealed(idempotent(7, 0, 7, &["plain"]));
    assert_stored(&client.produce("t", -1, plain.clone()).await, 7);
    client.alter_topic("t", VALUES, "id").await;
    assert_stored(&client.produce("t", -1, plain).await, 7);
    assert_eq!(client.offset_at(7, "t", -1).await.offset, 8);
    assert_eq!(counted(&broker, "t").await, [7, 2, 0, 2]);
    broker.stop().await;
}

#[tokio::test]
async fn transactions_are_validated_and_their_markers_pass() {
    for protocol in [Protocol::V1, Protocol::V2] {
        let broker = start(with_registry).await;
        let mut producer = Producer::new(&broker, protocol).await;
        producer.client.create_topic("t", 1, &[(KEYS, "full"), (VALUES, "full")]).await;
        let id = register(&broker, "t-value", "AVRO", ORDER).await;
        let (good, bad) = (order(id, 0), order(id, 5));
        // This batch waits for the registry, and then for the coordinator.
        producer.write("t", &[text(&good)]).await;
        assert_eq!(producer.send("t", &[text(&good), text(&bad)]).await, ErrorCode::INVALID_RECORD);
        assert_eq!(producer.end(false).await, ErrorCode::NONE);
        producer.write("t", &[text(&good)]).await;
        assert_eq!(producer.end(true).await, ErrorCode::NONE);
        assert_eq!(all_ended(&mut producer.client, "t", 4).await, [0], "{protocol:?}");
        broker.stop().await;
    }
}

#[tokio::test]
async fn a_topic_that_only_counts_stores_everything_and_warns_once() {
    warnings();
    let broker = start(with_registry).await;
    let mut client = Client::to(&broker).await;
    client.create_topic("counting", 1, &[(VALUES, "full"), ("chronik.validation", "header")]).await;
    let id = register(&broker, "counting-value", "JSON", PRICED).await;
    let values = [framed(id, b"{}"), framed(id, br#"{"price":"confidential"}"#), b"plain".to_vec()];
    // It fills the cache, so that a busy machine leaves nothing unchecked.
    assert_stored(&client.produce("counting", -1, sealed(of_values(&values[..1]))).await, 0);
    client.alter_topic("counting", MODE, "count").await;
    for (at, codec) in (0..).zip(Compression::ALL) {
        assert_stored(&client.produce("counting", -1, compressed(of_values(&values), codec)).await, 1 + 3 * at);
    }
    let unreadable = sealed(batch(&["x"]).with_records(Compression::Gzip, vec![7; 50].into()));
    assert_stored(&client.produce("counting", -1, unreadable).await, 16);
    assert_eq!(counted(&broker, "counting").await, [6, 10, 1, 0]);
    let log = warnings();
    let warned: Vec<_> = log.lines().filter(|line| line.contains("\"counting\"")).collect();
    assert!(matches!(warned[..], [line] if line.contains("does not match schema 1 in field price")), "{warned:#?}");
    assert!(!log.contains("confidential"), "logs go into bundles for support");
    broker.stop().await;
}
