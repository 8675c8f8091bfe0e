//! Requests that get one page.

use super::*;
use crate::broker::{assigned, batch_at, now_ms, run, until};
use crate::cluster::configs;
use crate::producer::{Producer, Protocol, all_ended};
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use chronik_api::config::ByteSize;
use chronik_core::batch::{Builder, Compression, RecordOut, put_varint};
use chronik_core::time::Timestamp;
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::{alter_client_quotas, create_topics};
use chronik_wire::compression::deflate;
use std::time::Duration;
use tokio::io::AsyncWriteExt;

pub(super) fn compressed(codec: Compression, values: &[&str]) -> Bytes {
    let batch = batch(values);
    let records = deflate(codec, &batch.records, None).expect("compressed");
    sealed(batch.with_records(codec, records))
}

/// A broker with 128 MiB, and the topic `t` with one partition.
async fn broker_with_little_memory() -> (Running, Client) {
    let broker = start(|config| {
        with_http(config);
        config.limits.memory_bytes = ByteSize::mib(128);
    })
    .await;
    let mut client = Client::to(&broker).await;
    client.create_topic("t", 1, &[]).await;
    (broker, client)
}

/// The cursor with which a refusal says to continue.
fn remedy(refusal: &Value) -> &str {
    let message = refusal["message"].as_str().expect("a message");
    &message[message.find("from=").unwrap_or_else(|| panic!("{message}"))..]
}

#[tokio::test]
async fn reading_begins_at_an_end_or_a_time_and_continues_after_its_cursor() {
    let (broker, mut client) = broker_with(2).await;
    assert_eq!(try_write(&mut client, 0, sealed(batch_at(now_ms() - 3_600_000, &["1"]))).await, 0);
    assert_eq!(try_write(&mut client, 1, sealed(batch_at(now_ms() - 3_600_000, &["2"]))).await, 0);
    write(&mut client, 0, &["3"]).await;
    let starts =
        [("", json!([1, 3, 2])), ("from=10m", json!([3])), ("from=latest", json!([])), ("partition=1", json!([2]))];
    let mut cursors = Vec::new();
    for (query, values) in starts {
        let first = page(&broker, query).await;
        assert_eq!((all(&first, "value"), &first["more"]), (values, &json!(false)), "{query}");
        cursors.push(after(&first));
    }
    write(&mut client, 1, &["4"]).await;
    grow(&mut client, 3).await;
    write(&mut client, 2, &["5"]).await;
    for (cursor, values) in cursors.iter().zip([json!([4, 5]), json!([4, 5]), json!([4, 5]), json!([4])]) {
        assert_eq!(
            all(&page(&broker, cursor).await, "value"),
            values,
            "added partitions belong to readers that chose none"
        );
    }
    assert_eq!(all(&page(&broker, &format!("{}&partition=2", cursors[0])).await, "value"), json!([5]));
    assert_eq!(get(&broker, &format!("/topics/t/records?{}&partition=0", cursors[3])).await.0, 400);
}

#[tokio::test]
async fn a_topic_that_outgrows_a_cursor_is_read_in_parts() {
    let (broker, mut client) = broker_with(1_000).await;
    let from = after(&page(&broker, "").await);
    grow(&mut client, 1_001).await;
    write(&mut client, 1_000, &["1"]).await;
    for query in ["", &from] {
        let (status, refusal) = get(&broker, &format!("/topics/t/records?{query}")).await;
        assert!(status == 400 && refusal.to_string().contains("partition=0-499"), "{refusal}");
    }
    assert_eq!(all(&page(&broker, &format!("{from}&partition=500-1000")).await, "value"), json!([1]));
}

#[tokio::test]
async fn a_long_poll_ends_with_a_record_or_with_its_time() {
    let (broker, mut client) = broker_with(2).await;
    let empty = page(&broker, "wait=50ms").await;
    assert_eq!(all(&empty, "value"), json!([]));
    let query = format!("{}&wait=50", after(&empty));
    let late = async {
        tokio::time::sleep(Duration::from_millis(100)).await;
        write(&mut client, 1, &["1"]).await;
    };
    assert_eq!(all(&tokio::join!(page(&broker, &query), late).0, "value"), json!([1]));
}

#[tokio::test]
async fn open_and_aborted_transactions_are_not_read() {
    let (broker, mut client) = broker_with(1).await;
    let mut producer = Producer::new(&broker, Protocol::V2).await;
    producer.write("t", &["1", "2"]).await;
    assert_eq!(producer.end(false).await, ErrorCode::NONE);
    all_ended(&mut client, "t", 3).await;
    producer.write("t", &["3"]).await;
    write(&mut client, 0, &["4"]).await;
    // With the second limit, each fetch has one batch.
    let mut pages = Vec::new();
    for query in ["", "max_bytes=1&wait=300ms", "from=latest"] {
        pages.push(page(&broker, query).await);
    }
    assert_eq!(producer.end(true).await, ErrorCode::NONE);
    all_ended(&mut client, "t", 6).await;
    for before in pages {
        assert_eq!(all(&before, "value"), json!([]));
        assert_eq!(all(&page(&broker, &after(&before)).await, "value"), json!([3, 4]));
    }
}

#[tokio::test]
async fn batches_larger_than_max_bytes_are_read_in_parts_with_every_codec() {
    let (broker, mut client) = broker_with(1).await;
    let values: Vec<String> = (0..25).map(|number| format!("{number:0500}")).collect();
    let codecs = [Compression::None, Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd];
    for (codec, values) in codecs.into_iter().zip(values.chunks(5)) {
        assert_eq!(
            try_write(&mut client, 0, compressed(codec, &Vec::from_iter(values.iter().map(String::as_str)))).await,
            0
        );
    }
    for (max_bytes, most) in [(1, 1), (1_300, 2)] {
        let mut from = String::from("from=earliest");
        let mut read = Vec::new();
        while read.len() < values.len() {
            let next = page(&broker, &format!("{from}&format=text&max_bytes={max_bytes}")).await;
            let part: Vec<String> = serde_json::from_value(all(&next, "value")).expect("texts");
            assert!((1..=most).contains(&part.len()), "{next}");
            read.extend(part);
            assert_eq!(next["more"], read.len() < values.len());
            from = after(&next);
        }
        assert_eq!(read, values);
    }
}

#[tokio::test]
async fn a_record_beyond_the_memory_is_refused_with_a_cursor_after_it() {
    let (broker, mut client) = broker_with_little_memory().await;
    write(&mut client, 0, &["1"]).await;
    assert_eq!(try_write(&mut client, 0, compressed(Compression::Zstd, &[&"x".repeat(5 << 20)])).await, 0);
    write(&mut client, 0, &["3"]).await;
    let first = page(&broker, "").await;
    assert_eq!((all(&first, "value"), &first["more"]), (json!([1]), &json!(true)));
    let (status, refusal) = get(&broker, &format!("/topics/t/records?{}", after(&first))).await;
    assert!(status == 500 && refusal.to_string().contains("limits.memory_bytes"), "{refusal}");
    assert_eq!(all(&page(&broker, remedy(&refusal)).await, "value"), json!([3]));
}

#[tokio::test]
async fn the_cursor_after_such_a_record_skips_no_other_one_of_its_batch() {
    let (broker, mut client) = broker_with_little_memory().await;
    let large = "x".repeat(5 << 20);
    assert_eq!(try_write(&mut client, 0, compressed(Compression::Gzip, &[&large, "2"])).await, 0);
    let (status, refusal) = get(&broker, "/topics/t/records").await;
    assert_eq!((status, all(&page(&broker, remedy(&refusal)).await, "value")), (500, json!([2])));
}

#[tokio::test(flavor = "multi_thread")]
async fn simultaneous_pages_wait_for_the_memory_of_their_first_record() {
    let (broker, mut client) = broker_with_little_memory().await;
    write(&mut client, 0, &[&"x".repeat(900_000)]).await;
    let path = "/topics/t/records?format=binary";
    // They read nothing, so their pages hold all of the memory.
    let mut others = Vec::new();
    for _ in 0..30 {
        let mut other = tokio::net::TcpStream::connect(broker.http.expect("it is on")).await.expect("connected");
        other.write_all(format!("GET {path} HTTP/1.1\r\nhost: localhost\r\n\r\n").as_bytes()).await.expect("sent");
        others.push(other);
    }
    let leave = async {
        tokio::time::sleep(Duration::from_secs(2)).await;
        drop(others);
    };
    let (pages, ()) = tokio::join!(futures_util::future::join_all((0..10).map(|_| get(&broker, path))), leave);
    assert_eq!(pages.iter().find(|(status, _)| *status != 200), None);
}

#[tokio::test]
async fn a_zstd_batch_is_read_up_to_a_quarter_of_the_memory() {
    let (broker, mut client) = broker_with_little_memory().await;
    let start = BASE64_URL_SAFE_NO_PAD.decode(&after(&page(&broker, "").await)["from=c".len()..]).expect("base64");
    let at = |offset: i64| {
        let mut bytes = start[..17].to_vec();
        [0, 1, 0, offset + 1, 0].into_iter().for_each(|number| put_varint(&mut bytes, number));
        format!("format=text&max_bytes=1&from=c{}", BASE64_URL_SAFE_NO_PAD.encode(bytes))
    };
    let value = "x".repeat(1 << 20);
    assert_eq!(try_write(&mut client, 0, compressed(Compression::Zstd, &[value.as_str(); 33])).await, 0);
    write(&mut client, 0, &["3"]).await;
    assert_eq!(all(&page(&broker, &at(5)).await, "offset"), json!([5]));
    let (status, refusal) = get(&broker, &format!("/topics/t/records?{}", at(32))).await;
    assert!(status == 500 && refusal.to_string().contains("more than 33554432 bytes after"), "{refusal}");
    assert_eq!(all(&page(&broker, remedy(&refusal)).await, "value"), json!([3]));
}

#[tokio::test]
async fn a_record_with_too_much_text_is_refused_with_a_cursor_after_it() {
    let (broker, mut client) = broker_with_little_memory().await;
    // A control character in the key of a header takes six bytes as text.
    let key = vec![1; 3 << 20];
    let mut builder = Builder::new(Timestamp(now_ms()));
    builder.push(&RecordOut { headers: &[(&key[..], None)], ..RecordOut::default() });
    builder.push(&RecordOut { value: Some(b"2"), ..RecordOut::default() });
    let batch = builder.build();
    let records = deflate(Compression::Zstd, &batch.records, None).expect("compressed");
    assert_eq!(try_write(&mut client, 0, sealed(batch.with_records(Compression::Zstd, records))).await, 0);
    let (status, refusal) = get(&broker, "/topics/t/records").await;
    assert!(status == 500 && refusal.to_string().contains("its text has more than"), "{refusal}");
    assert_eq!(all(&page(&broker, remedy(&refusal)).await, "value"), json!([2]));
}

#[tokio::test]
async fn deep_json_is_base64_so_that_its_page_can_be_parsed() {
    let (broker, mut client) = broker_with(1).await;
    let nested = |levels: usize, inner: &str| format!("{}{inner}{}", "[".repeat(levels), "]".repeat(levels));
    let wide = nested(1, &["{}"; 200].join(","));
    let values = [nested(100, r#""\"[{""#), wide, nested(100, r#""\\",{}"#), nested(5_000, "")];
    write(&mut client, 0, &values.each_ref().map(String::as_str)).await;
    assert_eq!(all(&page(&broker, "").await, "value_encoding"), json!([null, null, "base64", "base64"]));
}

#[tokio::test]
async fn a_cursor_beyond_the_end_is_refused_with_a_cursor_at_the_end() {
    let (broker, mut client) = broker_with(1).await;
    write(&mut client, 0, &["1", "2"]).await;
    let real = BASE64_URL_SAFE_NO_PAD.decode(&after(&page(&broker, "").await)["from=c".len()..]).expect("base64");
    let at = |offset: i64, epoch: i64| {
        let mut bytes = real[..17].to_vec();
        [0, 1, 0, offset + 1, epoch + 1].into_iter().for_each(|number| put_varint(&mut bytes, number));
        format!("/topics/t/records?from=c{}", BASE64_URL_SAFE_NO_PAD.encode(bytes))
    };
    let mut refusals = Vec::new();
    for epoch in [-1, 0] {
        assert_eq!(get(&broker, &at(2, epoch)).await.0, 200);
        let (status, refusal) = get(&broker, &at(3, epoch)).await;
        assert!(status == 416 && refusal.to_string().contains("from 2 on"), "{refusal}");
        refusals.push(refusal);
    }
    assert_eq!(get(&broker, &at(3, 7)).await.0, 503, "a leader that this node does not know yet may have the offset");
    write(&mut client, 0, &["3"]).await;
    for refusal in refusals {
        assert_eq!(all(&page(&broker, remedy(&refusal)).await, "value"), json!([3]));
    }
}

#[tokio::test]
async fn a_cursor_outside_the_log_or_of_a_deleted_topic_is_refused() {
    let (broker, mut client) = broker_with(2).await;
    let path = format!("/topics/t/records?{}", after(&page(&broker, "").await));
    for partition in [0, 1] {
        write(&mut client, partition, &["1", "2", "3"]).await;
        delete_before(&mut client, partition, 2).await;
    }
    let (status, refusal) = get(&broker, &path).await;
    assert_eq!((status, &refusal["error_code"]), (416, &json!(41601)));
    assert_eq!(all(&page(&broker, remedy(&refusal)).await, "value"), json!([3, 3]));
    delete_topic(&mut client).await;
    assert_eq!(get(&broker, &path).await.0, 416);
    client.create_topic("t", 1, &[]).await;
    write(&mut client, 0, &["4"]).await;
    assert_eq!(get(&broker, &path).await.0, 416);
}

#[tokio::test]
async fn a_cursor_passes_the_gaps_of_a_compacted_topic() {
    let (broker, mut client) = broker_with(1).await;
    let mut write_keys = async |keys: &[&str]| {
        let mut builder = Builder::new(Timestamp(now_ms()));
        for key in keys {
            builder.push(&RecordOut { key: Some(key.as_bytes()), value: Some(b"0"), ..RecordOut::default() });
        }
        assert_eq!(try_write(&mut client, 0, sealed(builder.build())).await, 0);
    };
    write_keys(&["a", "b", "a"]).await;
    let inside = after(&page(&broker, "max_bytes=1").await);
    write_keys(&["a"]).await;
    write_keys(&["a"]).await;
    client.alter_topic("t", "cleanup.policy", "compact").await;
    client.alter_topic("t", "chronik.compact.request", "1").await;
    until("it is compacted", async || all(&page(&broker, "").await, "offset") == json!([1, 4])).await;
    let second = page(&broker, &format!("{inside}&max_bytes=1")).await;
    let fifth = page(&broker, &format!("{}&max_bytes=1&wait=30", after(&second))).await;
    assert_eq!([all(&second, "offset"), all(&fifth, "offset")], [json!([1]), json!([4])]);
}

#[tokio::test]
async fn keys_values_and_headers_are_decoded_or_marked() {
    let broker = start(|config| {
        with_http(config);
        config.registry.listen = config.http.listen.clone();
    })
    .await;
    let mut client = Client::to(&broker).await;
    client.create_topic("t", 1, &[]).await;
    let schema = json!({"schema": r#"{"type":"record","name":"O","fields":[{"name":"n","type":"long"}]}"#});
    let register = Request::new("POST /subjects/t-value/versions").json(&schema.to_string());
    assert_eq!(send_http(broker.registry.expect("it is on"), register).await.expect("a response").status, 200);
    let mut builder = Builder::new(Timestamp(1_700_000_000_000));
    let headers = [(&b"a"[..], Some(&b"text"[..])), (b"a", Some(b"\xff")), (b"b", None)];
    builder.push(&RecordOut {
        key: Some(b"k"),
        value: Some(&[0, 0, 0, 0, 1, 14]),
        headers: &headers,
        ..RecordOut::default()
    });
    for value in [Some(&[0, 0, 0, 0, 9, 14][..]), Some(b"abc"), None] {
        builder.push(&RecordOut { value, ..RecordOut::default() });
    }
    assert_eq!(try_write(&mut client, 0, sealed(builder.build())).await, 0);
    let read = page(&broker, "format=schema").await;
    let headers = json!([{"key": "a", "value": "text"}, {"key": "a", "value": "/w==", "value_encoding": "base64"}, {"key": "b", "value": null}]);
    let first = json!({"partition": 0, "offset": 0, "timestamp": 1_700_000_000_000_i64, "key": "k", "value": {"n": 7}, "value_schema_id": 1, "headers": headers});
    assert_eq!(read["records"][0], first);
    assert_eq!(all(&read, "value"), json!([{"n": 7}, "AAAAAAkO", "YWJj", null]));
    assert_eq!(all(&read, "value_encoding"), json!([null, "base64", "base64", null]));
    assert!(read["records"][1]["value_error"].to_string().contains("schema 9"), "{read}");
}

#[tokio::test]
async fn a_reader_above_its_quota_is_told_when_to_return() {
    use alter_client_quotas::{AlterClientQuotasRequest, EntityData, EntryData, OpData};
    let (broker, mut client) = broker_with(1).await;
    write(&mut client, 0, &[&"1".repeat(200_000)]).await;
    let entity = vec![EntityData { entity_type: "user".into(), entity_name: None }];
    let ops = vec![OpData { key: "consumer_byte_rate".into(), value: 1_000.0, remove: false }];
    let request = AlterClientQuotasRequest { entries: vec![EntryData { entity, ops }], ..Default::default() };
    assert_eq!(client.ask(request).await.entries[0].error_code, 0);
    until("the quota applies", async || {
        let response =
            send_http(broker.http.expect("it is on"), Request::get("/topics/t/records")).await.expect("a response");
        assert!(
            response.status == 429 || response.body.len() > 200_000,
            "it is never told that there are no records: {response}"
        );
        response.status == 429 && response.head.contains("retry-after: ")
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn any_node_continues_and_no_partition_waits_for_a_busy_one() {
    let home = tempfile::tempdir().expect("a directory");
    let configs = configs(home.path(), 3, |config| {
        (config.storage.engine, config.kafka.listen.port) = (chronik_api::config::Engine::Memory, 0);
        with_http(config);
    });
    let mut nodes = futures_util::future::join_all(configs.into_iter().map(run)).await;
    // Partition 0 stays empty, so its leader would always be asked first.
    let leaders = [1, 1, 2, 1, 3];
    let topic = assigned("t", &leaders.each_ref().map(std::slice::from_ref), &[]);
    let create = create_topics::CreateTopicsRequest { topics: vec![topic], timeout_ms: 30_000, ..Default::default() };
    assert_eq!(Client::to(&nodes[0]).await.ask(create).await.topics[0].error_code, 0);
    for (partition, leader) in (0..).zip(leaders).skip(1) {
        let mut client = Client::to(&nodes[leader as usize - 1]).await;
        until("it leads", async || try_write(&mut client, partition, sealed(batch(&["0"; 3]))).await == 0).await;
    }
    let mut from = String::from("from=earliest");
    for offset in 0..3 {
        let mut served = Vec::new();
        for turn in 0..4 {
            let next = page(&nodes[turn % 3], &format!("{from}&max_bytes=1&wait=30")).await;
            assert_eq!(
                all(&next, "offset"),
                json!([offset]),
                "each partition has its turn before any has the next one"
            );
            served.extend(next["records"][0]["partition"].as_i64());
            from = after(&next);
        }
        served.sort_unstable();
        assert_eq!(served, [1, 2, 3, 4]);
    }

    // The second leader has deleted a record. Its remedy must not pass the record of the first one.
    let end = after(&page(&nodes[0], "from=latest&partition=1-2").await);
    let mut second = Client::to(&nodes[1]).await;
    write(&mut Client::to(&nodes[0]).await, 1, &["1"]).await;
    write(&mut second, 2, &["2"]).await;
    delete_before(&mut second, 2, 4).await;
    let before = page(&nodes[0], &end).await;
    assert_eq!((all(&before, "value"), &before["more"]), (json!([1]), &json!(true)));
    assert_eq!(get(&nodes[0], &format!("/topics/t/records?{}", after(&before))).await.0, 416);

    // The only replica of partition 4 leaves.
    let from = after(&page(&nodes[0], "from=latest").await);
    nodes.remove(2).stop().await;
    let path = format!("/topics/t/records?{from}");
    let (status, refusal) = get(&nodes[0], &path).await;
    assert_eq!((status, &refusal["error_code"]), (503, &json!(50003)), "an empty page would hide it");
    write(&mut second, 2, &["1"]).await;
    let others = page(&nodes[0], &from).await;
    assert_eq!((all(&others, "value"), &others["more"]), (json!([1]), &json!(true)));
}
