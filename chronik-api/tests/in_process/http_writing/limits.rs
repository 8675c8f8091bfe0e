//! Sizes, memory, connections, quotas, and topics that take no records.

use super::*;
use chronik_api::config::ByteSize;
use chronik_core::ids::LeaderEpoch;
use chronik_core::metadata::mirror::{NewMirror, Source};
use chronik_proto_kafka::api::alter_client_quotas::{AlterClientQuotasRequest, EntityData, EntryData, OpData};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::time::Duration;

fn hook(value: &str) -> Request {
    Request::new("POST /topics/t/records").body(value)
}

fn connect(broker: &Running) -> BufReader<TcpStream> {
    BufReader::new(TcpStream::connect(broker.http.expect("it is on")).expect("it listens"))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_body_above_the_limit_is_refused_before_it_is_sent() {
    let (broker, mut client) = with_topic(1, &[], |config| config.http.body_bytes = ByteSize(2_000)).await;
    for headers in ["expect: 100-continue", "x-waits: no"] {
        let claim = Request::new("POST /topics/t/records").headers(headers).headers("content-length: 2001");
        let refused = claim.send_and_keep_open(&mut connect(&broker)).expect("a response");
        assert_refused(&refused, 413, 41301, "at most 2000 bytes. Send less, or raise http.body_bytes");
    }
    let chunks = format!("3e8\r\n{}\r\n", "x".repeat(1_000)).repeat(3);
    let chunked = Request::new("POST /topics/t/records").headers("transfer-encoding: chunked").raw_body(&chunks);
    assert_eq!(chunked.send_and_keep_open(&mut connect(&broker)).expect("a response").status, 413);
    body(&send(&broker, hook(&"x".repeat(2_000))), 200);
    assert_eq!(stored(&mut client, "t", 0).await.len(), 1);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn large_bodies_share_a_budget_that_does_not_hold_up_small_ones() {
    const MIB: usize = 1 << 20;
    let (broker, mut client) = with_topic(1, &[], |config| {
        (config.http.body_bytes, config.limits.memory_bytes) = (ByteSize::mib(4), ByteSize::mib(64));
    })
    .await;
    let record = format!(r#"{{"value":"{}"}}"#, "x".repeat(MIB / 2));
    let large = || v2("/topics/t", "text", format!(r#"{{"records":[{}]}}"#, [&*record; 6].join(",")));
    let stall = |_| {
        let mut stream = connect(&broker).into_inner();
        let head = "POST /topics/t/records HTTP/1.1\r\nhost: localhost\r\ncontent-length: 4000000\r\n\r\n";
        stream.write_all(&[head.as_bytes(), &vec![b'x'; 3 * MIB]].concat()).expect("sent");
        stream
    };
    let stalled = Vec::from_iter((0..2).map(stall));
    let mut written = 0;
    until("the memory is in use", async || {
        let response = send(&broker, large());
        written += if response.status == 200 { 6 } else { 0 };
        response.status == 503 && response.body.contains("50003") && response.head.contains("retry-after: 1")
    })
    .await;
    body(&send(&broker, v2("/topics/t", "json", r#"{"records":[{"value":1}]}"#)), 200);
    drop(stalled);
    until("the memory is free", async || send(&broker, large()).status == 200).await;
    assert_eq!(client.offset_at(7, "t", -1).await.offset, written + 7);

    let many = format!(r#"{{"records":[{{"value":0,"headers":[{}]}}]}}"#, vec![r#"{"key":""}"#; 100_000].join(","));
    assert_refused(&send(&broker, v2("/topics/t", "json", many)), 413, 41301, "more than 100000 records and headers");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unread_answer_keeps_only_its_own_memory_and_not_for_long() {
    // The budget has 32 MiB. A request needs 23, and its answer 8.
    let (broker, _) = with_topic(1, &[], |config| {
        (config.http.body_bytes, config.limits.memory_bytes) = (ByteSize::mib(4), ByteSize::mib(64));
    })
    .await;
    let records = format!(r#"{{"records":[{}]}}"#, vec![r#"{"value":0}"#; 100_000].join(","));
    let kind = "content-type: application/vnd.kafka.json.v2+json";
    let head = format!("POST /topics/t HTTP/1.1\r\nhost: localhost\r\n{kind}\r\ncontent-length: {}", records.len());
    let unread = [(); 2].map(|()| {
        let mut stream = connect(&broker);
        stream.get_mut().write_all(format!("{head}\r\n\r\n{records}").as_bytes()).expect("sent");
        let mut status = String::new();
        stream.read_line(&mut status).expect("a response");
        assert_eq!(status, "HTTP/1.1 200 OK\r\n");
        stream
    });
    let mut answer = String::new();
    until("an unread answer is given up", async || {
        tokio::time::sleep(Duration::from_millis(500)).await;
        let response = send(&broker, v2("/topics/t", "json", &records));
        answer = response.body;
        response.status == 200
    })
    .await;
    assert_eq!(answer.matches(r#""result":"stored""#).count(), 100_000);
    assert!(answer.contains(r#""offset":299999,"#) && answer.ends_with(r#""value_schema_id":null}"#));
    drop(unread);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_address_has_a_limited_number_of_connections() {
    let (broker, _) = with_topic(1, &[], |config| config.http.connections_per_address = Some(2)).await;
    let mut open = vec![connect(&broker), connect(&broker)];
    for stream in &mut open {
        assert_eq!(hook("a").send_and_keep_open(stream).expect("a response").status, 200);
    }
    assert!(hook("a").send_and_keep_open(&mut connect(&broker)).is_err());
    open.pop();
    until("there is room", async || hook("a").send_and_keep_open(&mut connect(&broker)).is_ok()).await;
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quota_lets_a_request_end_and_refuses_all_of_the_next() {
    let (broker, mut client) = with_topic(1, &[("max.message.bytes", "200000")], |_| {}).await;
    let quota = |remove| {
        let entity = vec![EntityData { entity_type: "user".into(), entity_name: None }];
        let ops = vec![OpData { key: "producer_byte_rate".into(), value: 1_000.0, remove }];
        AlterClientQuotasRequest { entries: vec![EntryData { entity, ops }], validate_only: false }
    };
    assert_eq!(client.ask(quota(false)).await.entries[0].error_code, 0);
    let three_batches = json!({"records": vec![json!({"value": "x".repeat(150_000)}); 3]});
    assert_eq!(column(&body(&send(&broker, v2("/topics/t", "text", three_batches)), 200), "offset"), json!([0, 1, 2]));
    let refused = send(&broker, hook("a"));
    assert_refused(&refused, 429, 42901, "quota");
    let seconds = refused.head.lines().find_map(|line| line.strip_prefix("retry-after: ")?.parse::<u32>().ok());
    assert!(seconds.is_some_and(|seconds| seconds > 1), "{refused}");
    assert_eq!(client.ask(quota(true)).await.entries[0].error_code, 0);
    assert_eq!(column(&body(&send(&broker, hook("b")), 200), "offset"), json!([3]));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mirrored_topic_refuses_records_with_its_reason() {
    let broker = start(switch_on).await;
    let mut copier =
        chronik_client::Client::connect(&broker.address.to_string(), Duration::from_secs(60)).expect("it listens");
    let source = Source { cluster_id: "source".into(), ..Source::default() };
    let leader_epochs = vec![LeaderEpoch(0)];
    let new = NewMirror { name: "t".into(), source, leader_epochs, replication_factor: 1, configs: Default::default() };
    copier.create_mirrors(vec![new]).expect("answered").remove(0).expect("created");
    let response = send(&broker, v2("/topics/t", "json", json!({"records": vec![json!({"value": 1}); 150]})));
    assert_refused(&response, 503, 50003, "chronik mirror status");
    let answer = body(&response, 503);
    assert!(column(&answer, "offset") == json!(vec![Value::Null; 150]) && response.head.contains("retry-after"));
    assert!(column(&answer, "error")[99].is_string() && column(&answer, "error")[100].is_null());
    broker.stop().await;
}
