//! Tests of producing and fetching over the network.

use crate::broker::*;
use bytes::Bytes;
use chronik_api::config::{ByteSize, Config, Engine};
use chronik_core::batch::{Compression, batches};
use chronik_core::payload::Payload;
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::*;
use std::time::{Duration, SystemTime};
use tokio::io::AsyncWriteExt;

#[tokio::test]
async fn responses_are_in_request_order() {
    let broker = start(|_| {}).await;
    let mut client = Client::to(&broker).await;
    client.create_topic("t", 1, &[]).await;
    // A fetch without records waits. The produce request after it takes effect immediately and wakes it.
    client.send(NAMED_FETCH, 1, &fetch_from("t", 0, 60_000)).await;
    client.send(NAMED_PRODUCE, 2, &produce_to("t", -1, sealed(batch(&["a"])))).await;
    client
        .send(
            4,
            3,
            &api_versions::ApiVersionsRequest {
                client_software_name: "story".into(),
                client_software_version: "1".into(),
                ..Default::default()
            },
        )
        .await;
    let (first, fetched) = client.receive::<fetch::FetchRequest>(NAMED_FETCH).await;
    assert_eq!((first, values(&fetched.responses[0].partitions[0])), (1, vec!["a".to_owned()]));
    assert_eq!(client.receive::<produce::ProduceRequest>(NAMED_PRODUCE).await.0, 2);
    assert_eq!(client.receive::<api_versions::ApiVersionsRequest>(4).await.0, 3);
    broker.stop().await;
}

#[tokio::test]
async fn a_waiting_fetch_affects_no_other_client_and_ends_with_its_connection() {
    let broker = start(|_| {}).await;
    let mut parked = Client::to(&broker).await;
    parked.create_topic("t", 1, &[]).await;
    parked.send(NAMED_FETCH, 1, &fetch_from("t", 0, 300_000)).await;
    let mut other = Client::to(&broker).await;
    assert_eq!(
        other.produce("other", 1, sealed(batch(&["x"]))).await.error_code,
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0
    );
    drop(parked);
    // The broker stops cleanly only if nothing keeps the dropped connection alive.
    broker.stop().await;
}

#[tokio::test]
async fn acks_0_gets_no_answer_and_an_error_closes_the_connection() {
    let broker = start(|_| {}).await;
    let mut client = Client::to(&broker).await;
    client.create_topic("t", 1, &[]).await;
    client.send(NAMED_PRODUCE, 1, &produce_to("t", 0, sealed(batch(&["quiet"])))).await;
    assert_eq!(values(&client.fetch("t", 0, 10_000).await), ["quiet"]);
    let mut unknown = idempotent(7, 0, 0, &["lost"]);
    unknown.header.attributes = unknown.header.attributes.with_transactional();
    let in_a_transaction =
        produce::ProduceRequest { transactional_id: Some("tx".into()), ..produce_to("t", 0, sealed(unknown)) };
    let recoded = produce_to("packed", 0, sealed(batch(&["lost"])).slice(..70));
    client.create_topic("packed", 1, &[("compression.type", "zstd")]).await;
    for refused in [produce_to("nowhere", 0, sealed(batch(&["lost"]))), in_a_transaction, recoded] {
        let mut own = Client::to(&broker).await;
        own.send(NAMED_PRODUCE, 2, &refused).await;
        assert!(own.is_closed().await, "the connection is closed without a response");
    }
    broker.stop().await;
}

#[tokio::test]
async fn a_retried_batch_is_stored_once_and_returns_its_first_offset() {
    let broker = start(|_| {}).await;
    let mut client = Client::to(&broker).await;
    client.create_topic("t", 1, &[]).await;
    let id = client
        .ask(init_producer_id::InitProducerIdRequest { producer_id: -1, producer_epoch: -1, ..Default::default() })
        .await;
    assert_eq!(id.error_code, 0);
    let send = |sequence, values: &[&str]| sealed(idempotent(id.producer_id, id.producer_epoch, sequence, values));
    for sequence in 0..6 {
        let stored = client.produce("t", -1, send(sequence, &["v"])).await;
        assert_eq!((stored.error_code, stored.base_offset), (0, i64::from(sequence)));
    }
    let again = client.produce("t", -1, send(2, &["v"])).await;
    assert_eq!((again.error_code, again.base_offset), (0, 2));
    let long_ago = client.produce("t", -1, send(0, &["v"])).await;
    let already = ErrorCode::DUPLICATE_SEQUENCE_NUMBER.0;
    assert_eq!((long_ago.error_code, long_ago.base_offset), (already, -1), "the offset of an old duplicate is unknown");
    let gap = client.produce("t", -1, send(9, &["v"])).await;
    assert_eq!(gap.error_code, ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER.0);
    let old = sealed(idempotent(id.producer_id, id.producer_epoch - 1, 6, &["v"]));
    assert_ne!(client.produce("t", -1, old).await.error_code, 0);
    assert_eq!(client.offset_at(1, "t", -1).await.offset, 6);
    let other = client
        .ask(init_producer_id::InitProducerIdRequest { producer_id: -1, producer_epoch: -1, ..Default::default() })
        .await;
    assert_ne!(other.producer_id, id.producer_id, "ids are unique");
    broker.stop().await;
}

#[tokio::test]
async fn a_fetch_returns_at_least_one_batch_and_waits_for_min_bytes() {
    let broker = start(|_| {}).await;
    let mut client = Client::to(&broker).await;
    client.create_topic("t", 1, &[]).await;
    let large = "x".repeat(5_000);
    for _ in 0..3 {
        client.produce("t", 1, sealed(batch(&[&large]))).await;
    }
    let mut tight = fetch_from("t", 0, 0);
    tight.max_bytes = 1;
    tight.topics[0].partitions[0].partition_max_bytes = 1;
    let fetched = client.ask_in(NAMED_FETCH, tight).await;
    assert_eq!(values(&fetched.responses[0].partitions[0]).len(), 1);
    // The fetch requests more bytes than there are, and returns when they have been written.
    let mut patient = fetch_from("t", 0, 60_000);
    patient.min_bytes = 16_000;
    client.send(NAMED_FETCH, 9, &patient).await;
    let mut other = Client::to(&broker).await;
    other.produce("t", 1, sealed(batch(&[&large]))).await;
    let (_, fetched) = client.receive::<fetch::FetchRequest>(NAMED_FETCH).await;
    assert_eq!(values(&fetched.responses[0].partitions[0]).len(), 4);
    broker.stop().await;
}

#[tokio::test]
async fn invalid_offsets_and_leader_epochs_are_reported_immediately() {
    let broker = start(|_| {}).await;
    let mut client = Client::to(&broker).await;
    client.create_topic("t", 1, &[]).await;
    client.produce("t", -1, sealed(batch(&["a", "b", "c"]))).await;
    assert_eq!(client.fetch("t", 99, 60_000).await.error_code, ErrorCode::OFFSET_OUT_OF_RANGE.0);
    let cut = delete_records::DeleteRecordsRequest {
        topics: vec![delete_records::DeleteRecordsTopic {
            name: "t".into(),
            partitions: vec![delete_records::DeleteRecordsPartition { partition_index: 0, offset: 2 }],
        }],
        timeout_ms: 1_000,
    };
    let cut = client.ask(cut).await.topics.remove(0).partitions.remove(0);
    assert_eq!((cut.error_code, cut.low_watermark), (0, 2));
    let gone = client.fetch("t", 0, 60_000).await;
    assert_eq!((gone.error_code, gone.log_start_offset), (ErrorCode::OFFSET_OUT_OF_RANGE.0, 2));
    assert_eq!(client.offset_at(1, "t", -2).await.offset, 2);
    let epoch = client.offset_at(7, "t", -1).await.leader_epoch;
    for (known, expected) in [(epoch - 1, ErrorCode::FENCED_LEADER_EPOCH), (epoch + 1, ErrorCode::UNKNOWN_LEADER_EPOCH)]
    {
        if known < 0 {
            continue;
        }
        let mut request = fetch_from("t", 2, 60_000);
        request.topics[0].partitions[0].current_leader_epoch = known;
        let answer = client.ask_in(NAMED_FETCH, request).await;
        assert_eq!(answer.responses[0].partitions[0].error_code, expected.0);
    }
    broker.stop().await;
}

#[tokio::test]
async fn deleting_a_topic_wakes_its_waiting_fetches() {
    let home = tempfile::tempdir().expect("a directory");
    // Deleting files takes time, during which the fetches that were woken check the partition again.
    for engine in [Engine::Memory, Engine::Segment] {
        let (at, data_dir) = (engine.clone(), home.path().to_owned());
        let broker = start(|config| (config.storage.engine, config.node.data_dir) = (at, data_dir)).await;
        let mut waiting = Client::to(&broker).await;
        let mut other = Client::to(&broker).await;
        other.create_topic("t", 1, &[]).await;
        waiting.send(NAMED_FETCH, 1, &fetch_from("t", 0, 300_000)).await;
        // The first fetch is waiting once this later one is answered.
        assert_eq!(Client::to(&broker).await.fetch("t", 0, 0).await.error_code, 0);
        let topics = vec![delete_topics::DeleteTopicState { name: Some("t".into()), ..Default::default() }];
        let request = delete_topics::DeleteTopicsRequest { topics, timeout_ms: 1_000, ..Default::default() };
        assert_eq!(other.ask(request).await.responses[0].error_code, 0);
        let (_, woken) = waiting.receive::<fetch::FetchRequest>(NAMED_FETCH).await;
        let code = ErrorCode(woken.responses[0].partitions[0].error_code);
        assert_eq!(code, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, "{engine:?}");
        broker.stop().await;
    }
}

#[tokio::test]
async fn incremental_fetch_sessions_return_only_changes() {
    let broker = start(|_| {}).await;
    let mut client = Client::to(&broker).await;
    let topic_id = client.create_topic("t", 2, &[]).await;
    let newest = 17;
    let request = |session_id, session_epoch, partitions: &[i32]| fetch::FetchRequest {
        max_bytes: 1 << 20,
        session_id,
        session_epoch,
        topics: if partitions.is_empty() {
            Vec::new()
        } else {
            let partition = |index: &i32| fetch::FetchPartition {
                partition: *index,
                partition_max_bytes: 1 << 20,
                ..Default::default()
            };
            vec![fetch::FetchTopic {
                topic_id,
                partitions: partitions.iter().map(partition).collect(),
                ..Default::default()
            }]
        },
        ..Default::default()
    };
    let first = client.ask_in(newest, request(0, 0, &[0, 1])).await;
    assert_ne!(first.session_id, 0);
    assert_eq!(first.responses[0].partitions.len(), 2);
    let quiet = client.ask_in(newest, request(first.session_id, 1, &[])).await;
    assert!(quiet.responses.is_empty());
    client.produce("t", -1, sealed(batch(&["news"]))).await;
    let news = client.ask_in(newest, request(first.session_id, 2, &[])).await;
    assert_eq!(news.responses[0].partitions.iter().map(|p| p.partition_index).collect::<Vec<_>>(), [0]);
    let code = |response: fetch::FetchResponse| ErrorCode(response.error_code);
    assert_eq!(
        code(client.ask_in(newest, request(first.session_id, 7, &[])).await),
        ErrorCode::INVALID_FETCH_SESSION_EPOCH
    );
    assert_eq!(
        code(client.ask_in(newest, request(first.session_id + 1, 1, &[])).await),
        ErrorCode::FETCH_SESSION_ID_NOT_FOUND
    );
    assert_eq!(
        code(client.ask_in(NAMED_FETCH, request(first.session_id, 3, &[])).await),
        ErrorCode::FETCH_SESSION_TOPIC_ID_ERROR
    );
    broker.stop().await;
}

#[tokio::test]
async fn lookups_by_timestamp_are_exact_inside_compressed_batches() {
    let broker = start(|_| {}).await;
    let mut client = Client::to(&broker).await;
    client.create_topic("t", 1, &[]).await;
    let began = now_ms() - 10_000;
    let mut builder = chronik_core::batch::Builder::new(chronik_core::time::Timestamp(began));
    for step in 0..10 {
        let timestamp = Some(chronik_core::time::Timestamp(began + step * 100));
        builder.push(&chronik_core::batch::RecordOut { timestamp, value: Some(b"v"), ..Default::default() });
    }
    let plain = builder.build();
    let packed = chronik_wire::compression::deflate(Compression::Zstd, &plain.records, None).expect("it compresses");
    let packed = plain.with_records(Compression::Zstd, packed);
    client.produce("t", -1, sealed(packed)).await;
    client.produce("t", -1, sealed(batch_at(began + 5_000, &["last"]))).await;
    let at = |found: list_offsets::ListOffsetsPartitionResponse| (found.offset, found.timestamp - began);
    assert_eq!(at(client.offset_at(1, "t", began + 250).await), (3, 300));
    assert_eq!(at(client.offset_at(1, "t", began + 900).await), (9, 900));
    assert_eq!(at(client.offset_at(1, "t", began + 901).await), (10, 5_000));
    assert_eq!(client.offset_at(1, "t", began + 5_001).await.offset, -1);
    assert_eq!(at(client.offset_at(7, "t", -3).await), (10, 5_000));
    assert_eq!(client.offset_at(1, "t", -3).await.error_code, ErrorCode::UNSUPPORTED_VERSION.0);
    assert_eq!((client.offset_at(1, "t", -1).await.offset, client.offset_at(1, "t", -2).await.offset), (11, 0));
    assert_eq!((client.offset_at(8, "t", -4).await.offset, client.offset_at(9, "t", -5).await.offset), (0, -1));
    assert_eq!(client.offset_at(11, "t", -6).await.offset, -1);
    broker.stop().await;
}

#[tokio::test]
async fn records_sent_from_files_equal_the_written_ones() {
    // Not in the directory for temporary files, whose file system may not support cached reads.
    let home = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a directory");
    let on_disk = |sends_from_files: bool| {
        let data_dir = home.path().join(if sends_from_files { "sent" } else { "read" });
        move |config: &mut Config| {
            config.storage.engine = Engine::Segment;
            config.storage.segment.tail_cache_bytes = ByteSize(1);
            config.storage.segment.send_from_files = sends_from_files;
            config.node.data_dir = data_dir;
            config.admin.enabled = true;
            config.admin.listen.port = 0;
        }
    };
    let large = "x".repeat(200_000);
    let value = |number: usize| if number % 5 == 4 { format!("{number}") } else { format!("{number} {large}") };
    let written: Vec<_> = (0..60).map(value).collect();
    for sends_from_files in [true, false] {
        let broker = start(on_disk(sends_from_files)).await;
        let mut client = Client::to(&broker).await;
        client.create_topic("t", 1, &[]).await;
        for value in &written {
            assert_eq!(client.produce("t", -1, sealed(batch(&[value]))).await.error_code, 0);
        }
        // One run may be sent from a file while a small one follows it. A fetch for more bytes must not wait then.
        let impatient = fetch::FetchRequest { min_bytes: 210_000, ..fetch_from("t", 3, 1_000_000) };
        let mut answer = client.ask_in(NAMED_FETCH, impatient).await;
        let found = values(&answer.responses.remove(0).partitions.remove(0));
        assert!(found.iter().map(String::len).sum::<usize>() >= 210_000, "{} records", found.len());
        let mut found = Vec::new();
        while found.len() < written.len() {
            let fetched = client.fetch("t", found.len() as i64, 10_000).await;
            assert_eq!((fetched.error_code, fetched.high_watermark), (0, 60));
            found.extend(values(&fetched));
        }
        assert_eq!(found, written, "send_from_files = {sends_from_files}");
        let metrics = broker.metrics().await;
        let sent = metrics.lines().find_map(|line| line.strip_prefix("chronik_sent_from_files_bytes_total "));
        let sent: u64 = sent.and_then(|bytes| bytes.parse().ok()).expect("it is counted");
        let is_possible = cfg!(all(target_os = "linux", not(feature = "portable")));
        assert_eq!(sent > 0, sends_from_files && is_possible, "{sent} bytes went out from files");
        broker.stop().await;
    }
}

#[tokio::test]
async fn topics_can_change_the_codec_and_the_timestamps() {
    let broker = start(|_| {}).await;
    let mut client = Client::to(&broker).await;
    for codec in ["gzip", "snappy", "lz4", "zstd", "uncompressed"] {
        let name = format!("as-{codec}");
        client.create_topic(&name, 1, &[("compression.type", codec)]).await;
        let plain = batch(&["one", "two"]);
        let packed =
            chronik_wire::compression::deflate(Compression::Gzip, &plain.records, None).expect("it compresses");
        client.produce(&name, -1, sealed(plain.with_records(Compression::Gzip, packed))).await;
        let fetched = client.fetch(&name, 0, 10_000).await.records.expect("records").to_bytes();
        let stored = batches(&Payload::from(fetched)).next().expect("a batch").expect("whole");
        let expected = Compression::from_name(codec).unwrap_or(Compression::None);
        assert_eq!(stored.header.attributes.compression(), Some(expected));
        assert!(stored.is_intact());
    }
    client.create_topic("ours", 1, &[("message.timestamp.type", "LogAppendTime")]).await;
    let before = now_ms();
    let stored = client.produce("ours", -1, sealed(batch_at(12_345, &["v"]))).await;
    assert!(stored.log_append_time_ms >= before);
    assert_eq!(client.offset_at(1, "ours", before).await.offset, 0);
    let twice = sealed(idempotent(0, 0, 0, &["v"]));
    let original = client.produce("ours", -1, twice.clone()).await;
    tokio::time::sleep(std::time::Duration::from_millis(5)).await;
    let retry = client.produce("ours", -1, twice).await;
    assert_eq!((retry.base_offset, retry.log_append_time_ms), (1, original.log_append_time_ms), "the stored time");
    broker.stop().await;
}

#[tokio::test]
async fn invalid_batches_are_refused_with_the_matching_error() {
    let broker = start(|_| {}).await;
    let mut client = Client::to(&broker).await;
    client.create_topic("t", 1, &[("max.message.bytes", "2000")]).await;
    client.create_topic("keyed", 1, &[("cleanup.policy", "compact")]).await;
    let good = batch(&["a", "b", "c"]);
    let altered = |change: fn(&mut chronik_core::batch::Batch)| {
        let mut batch = good.clone();
        change(&mut batch);
        sealed(batch)
    };
    let mut flipped = sealed(good.clone()).to_vec();
    *flipped.last_mut().expect("bytes") ^= 1;
    let mut short_length = sealed(good.clone()).to_vec();
    short_length[8..12].copy_from_slice(&10i32.to_be_bytes());
    let mut old_magic = sealed(good.clone()).to_vec();
    old_magic[16] = 1;
    let mut unknown_magic = sealed(good.clone()).to_vec();
    unknown_magic[16] = 9;
    let cut = sealed(good.clone());
    let cut = cut.slice(..cut.len() - 3);
    let cases: Vec<(&str, Bytes, ErrorCode)> = vec![
        ("bad checksum", flipped.into(), ErrorCode::CORRUPT_MESSAGE),
        ("length below the header's", short_length.into(), ErrorCode::CORRUPT_MESSAGE),
        ("unknown version", unknown_magic.into(), ErrorCode::CORRUPT_MESSAGE),
        ("old version", old_magic.into(), ErrorCode::INVALID_RECORD),
        ("cut short", cut, ErrorCode::CORRUPT_MESSAGE),
        ("no batch", Bytes::new(), ErrorCode::INVALID_RECORD),
        ("two batches", [sealed(good.clone()), sealed(good.clone())].concat().into(), ErrorCode::INVALID_RECORD),
        ("too large", sealed(batch(&[&"x".repeat(3_000)])), ErrorCode::MESSAGE_TOO_LARGE),
        (
            "count above the records",
            altered(|b| (b.header.records_count, b.header.last_offset_delta) = (4, 3)),
            ErrorCode::INVALID_RECORD,
        ),
        (
            "count below the records",
            altered(|b| (b.header.records_count, b.header.last_offset_delta) = (2, 1)),
            ErrorCode::INVALID_RECORD,
        ),
        ("offset delta", altered(|b| b.header.last_offset_delta = 7), ErrorCode::INVALID_RECORD),
        (
            "no records",
            altered(|b| (b.header.records_count, b.header.last_offset_delta) = (0, -1)),
            ErrorCode::INVALID_RECORD,
        ),
        ("control batch", altered(|b| b.header.attributes.0 |= 0x20), ErrorCode::INVALID_RECORD),
        ("unknown codec", altered(|b| b.header.attributes.0 |= 0x07), ErrorCode::INVALID_RECORD),
        ("far future", sealed(batch_at(now_ms() + 7_200_000, &["v"])), ErrorCode::INVALID_TIMESTAMP),
    ];
    for (what, records, expected) in cases {
        let refused = client.produce("t", -1, records).await;
        assert_eq!(ErrorCode(refused.error_code), expected, "{what}: {:?}", refused.error_message);
        assert!(refused.error_message.is_some(), "{what} is refused without a reason");
    }
    let keyless = client.produce("keyed", -1, sealed(good.clone())).await;
    assert_eq!(ErrorCode(keyless.error_code), ErrorCode::INVALID_RECORD);
    assert_eq!(keyless.record_errors.iter().map(|record| record.batch_index).collect::<Vec<_>>(), [0, 1, 2]);
    let refused = client.ask_in(NAMED_PRODUCE, produce_to("t", 5, sealed(good.clone()))).await;
    assert_eq!(refused.responses[0].partition_responses[0].error_code, ErrorCode::INVALID_REQUIRED_ACKS.0);
    assert_eq!(client.offset_at(1, "t", -1).await.offset, 0, "nothing was stored");
    assert_eq!(client.produce("t", -1, sealed(good)).await.error_code, 0);
    broker.stop().await;
}

#[tokio::test]
async fn zstd_is_refused_in_old_versions() {
    let broker = start(|_| {}).await;
    let mut client = Client::to(&broker).await;
    client.create_topic("t", 1, &[]).await;
    let plain = batch(&["v"]);
    let packed = chronik_wire::compression::deflate(Compression::Zstd, &plain.records, None).expect("it compresses");
    let packed = sealed(plain.with_records(Compression::Zstd, packed));
    let old = client.ask_in(6, produce_to("t", -1, packed.clone())).await;
    assert_eq!(old.responses[0].partition_responses[0].error_code, ErrorCode::UNSUPPORTED_COMPRESSION_TYPE.0);
    let new = client.ask_in(7, produce_to("t", -1, packed)).await;
    assert_eq!(new.responses[0].partition_responses[0].error_code, 0);
    broker.stop().await;
}

#[tokio::test]
async fn a_batch_that_is_too_large_without_compression_is_refused() {
    let broker = start(|_| {}).await;
    let mut client = Client::to(&broker).await;
    client.create_topic("t", 1, &[("compression.type", "uncompressed"), ("max.message.bytes", "2000")]).await;
    client.create_topic("as-it-comes", 1, &[("max.message.bytes", "2000")]).await;
    let plain = batch(&[&"x".repeat(3_000)]);
    let packed = chronik_wire::compression::deflate(Compression::Gzip, &plain.records, None).expect("it compresses");
    let packed = sealed(plain.with_records(Compression::Gzip, packed));
    assert!(packed.len() < 2_000);
    let refused = client.produce("t", -1, packed.clone()).await;
    assert_eq!(ErrorCode(refused.error_code), ErrorCode::MESSAGE_TOO_LARGE, "{:?}", refused.error_message);
    assert_eq!(client.offset_at(1, "t", -1).await.offset, 0, "nothing was stored");
    assert_eq!(client.produce("as-it-comes", -1, packed).await.error_code, 0);
    broker.stop().await;
}

#[tokio::test]
async fn decompression_stops_at_the_size_limit() {
    let broker =
        start(|config| config.limits.inflated_batch_bytes = chronik_api::config::units::ByteSize::mib(1)).await;
    let mut client = Client::to(&broker).await;
    client.create_topic("t", 1, &[("compression.type", "uncompressed"), ("max.message.bytes", "100000000")]).await;
    let zeros = Bytes::from(vec![0u8; 64 << 20]);
    let plain = batch(&["v"]);
    for codec in [Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd] {
        let bomb = chronik_wire::compression::deflate(codec, &zeros, None).expect("it compresses");
        let bomb = sealed(plain.clone().with_records(codec, bomb));
        assert_eq!(
            ErrorCode(client.produce("t", -1, bomb).await.error_code),
            ErrorCode::MESSAGE_TOO_LARGE,
            "{codec:?}"
        );
    }
    broker.stop().await;
}

#[tokio::test]
async fn all_versions_of_metadata_create_topics_and_distinguish_none_from_all() {
    let broker = start(|_| {}).await;
    let mut client = Client::to(&broker).await;
    let asked = |name: &str| metadata::MetadataRequest {
        topics: Some(vec![metadata::MetadataRequestTopic { name: Some(name.into()), ..Default::default() }]),
        ..Default::default()
    };
    for version in 0..=13 {
        let name = format!("made-by-{version}");
        let answer = client.ask_in(version, asked(&name)).await;
        assert_eq!((answer.topics[0].error_code, answer.topics[0].partitions.len()), (0, 1), "version {version}");
        // The topic can be used immediately.
        assert_eq!(client.produce(&name, -1, sealed(batch(&["v"]))).await.error_code, 0);
    }
    let all = client.ask_in(0, metadata::MetadataRequest { topics: Some(Vec::new()), ..Default::default() }).await;
    assert_eq!(all.topics.len(), 14);
    let none = client.ask_in(1, metadata::MetadataRequest { topics: Some(Vec::new()), ..Default::default() }).await;
    assert!(none.topics.is_empty());
    let all = client.ask_in(13, metadata::MetadataRequest { topics: None, ..Default::default() }).await;
    assert_eq!(all.topics.len(), 14);
    assert!(all.topics.iter().all(|topic| topic.topic_authorized_operations == i32::MIN));
    let forbidden = metadata::MetadataRequest { allow_auto_topic_creation: false, ..asked("not-made") };
    assert_eq!(client.ask_in(9, forbidden).await.topics[0].error_code, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.0);
    for bad in ["../x", ".", "..", "", "a/b", "nul\0", "ünïcode", &"x".repeat(250)] {
        let answer = client.ask_in(9, asked(bad)).await;
        assert_eq!(ErrorCode(answer.topics[0].error_code), ErrorCode::INVALID_TOPIC_EXCEPTION, "{bad:?}");
    }
    broker.stop().await;
}

#[tokio::test]
async fn newer_clients_get_the_supported_versions() {
    let broker = start(|_| {}).await;
    let mut client = Client::to(&broker).await;
    // ApiVersions in version 99 with an unknown body.
    let mut frame = vec![0, 18, 0, 99, 0, 0, 0, 5, 0xff, 0xff];
    frame.extend_from_slice(b"whatever");
    client.0.write_all(&(frame.len() as i32).to_be_bytes()).await.expect("sent");
    client.0.write_all(&frame).await.expect("sent");
    let (correlation_id, answer) = client.receive::<api_versions::ApiVersionsRequest>(0).await;
    assert_eq!((correlation_id, answer.error_code), (5, ErrorCode::UNSUPPORTED_VERSION.0));
    assert_eq!(answer.api_keys.iter().map(|api| (api.api_key, api.max_version)).collect::<Vec<_>>(), [(18, 5)]);
    // The client continues with a supported version.
    let request = api_versions::ApiVersionsRequest {
        client_software_name: "s".into(),
        client_software_version: "1".into(),
        ..Default::default()
    };
    let answer = client.ask_in(3, request).await;
    let produce = answer.api_keys.iter().find(|api| api.api_key == 0).expect("it is served");
    assert_eq!(
        (produce.min_version, produce.max_version),
        (0, 13),
        "old versions are advertised so that librdkafka compresses"
    );
    assert!(
        answer.finalized_features_epoch >= 0 && answer.finalized_features.iter().any(|f| f.name == "metadata.version")
    );
    broker.stop().await;
}

#[tokio::test]
async fn segments_without_timestamps_expire_by_the_age_of_their_file() {
    let data = tempfile::tempdir().expect("a directory");
    let broker = start(|config| {
        config.storage.engine = chronik_api::config::Engine::Segment;
        config.node.data_dir = data.path().to_owned();
        config.topics.retention_check_interval_ms = chronik_api::config::units::Millis(50);
    });
    let broker = broker.await;
    let mut client = Client::to(&broker).await;
    client.create_topic("t", 1, &[("retention.ms", "3600000")]).await;
    assert_eq!(client.produce("t", -1, sealed(batch_at(-1, &["v"]))).await.error_code, 0);
    tokio::time::sleep(Duration::from_millis(200)).await;
    assert_eq!(client.offset_at(1, "t", -2).await.offset, 0, "the segment is not old enough");
    let logs = std::fs::read_dir(data.path().join("logs")).expect("where logs are").flatten();
    let segments = logs.map(|log| log.path().join("00000000000000000000.log")).filter(|file| file.exists());
    for segment in segments {
        let file = std::fs::File::options().write(true).open(segment).expect("it is there");
        file.set_modified(SystemTime::now() - Duration::from_secs(2 * 3600)).expect("it can be changed");
    }
    let mut log_start = 0;
    for _ in 0..1_000 {
        log_start = client.offset_at(1, "t", -2).await.offset;
        if log_start > 0 {
            break;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert_eq!(log_start, 1);
    broker.stop().await;
}

#[tokio::test]
async fn records_can_be_deleted_unless_the_topic_is_only_compacted() {
    let broker = start(|_| {}).await;
    let mut client = Client::to(&broker).await;
    let outcomes = [
        ("", ErrorCode::NONE),
        ("delete", ErrorCode::NONE),
        ("compact,delete", ErrorCode::NONE),
        ("compact", ErrorCode::POLICY_VIOLATION),
    ];
    for (at, (policy, expected)) in outcomes.into_iter().enumerate() {
        let topic = format!("t{at}");
        client.create_topic(&topic, 1, &[("cleanup.policy", policy)]).await;
        let partition = delete_records::DeleteRecordsPartition { partition_index: 0, offset: -1 };
        let topics = vec![delete_records::DeleteRecordsTopic { name: (&*topic).into(), partitions: vec![partition] }];
        let request = delete_records::DeleteRecordsRequest { topics, timeout_ms: 1_000 };
        let answer = client.ask(request).await.topics.remove(0).partitions.remove(0);
        assert_eq!(ErrorCode(answer.error_code), expected, "cleanup.policy={policy:?}");
    }
    broker.stop().await;
}

#[tokio::test]
async fn retention_by_size_drops_old_segments_and_keeps_producers() {
    let small = |config: &mut chronik_api::config::Config| {
        config.topics.retention_check_interval_ms = chronik_api::config::units::Millis(50);
    };
    let broker = start(small).await;
    let mut client = Client::to(&broker).await;
    client.create_topic("t", 1, &[("segment.bytes", "1048576"), ("retention.bytes", "2000000")]).await;
    let large = "x".repeat(100_000);
    for sequence in 0..60 {
        let stored = client.produce("t", -1, sealed(idempotent(77, 0, sequence, &[&large]))).await;
        assert_eq!(stored.error_code, 0);
    }
    let mut start_offset = 0;
    for _ in 0..600 {
        start_offset = client.offset_at(1, "t", -2).await.offset;
        if start_offset > 0 {
            break;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert!(start_offset > 0, "old records are deleted");
    let again = client.produce("t", -1, sealed(idempotent(77, 0, 57, &[&large]))).await;
    assert_eq!(
        (again.error_code, again.base_offset),
        (0, 57),
        "the producer state survives the deletion of its segments"
    );
    broker.stop().await;
}
