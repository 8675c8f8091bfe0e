//! Writing records over HTTP. A Kafka client reads what is stored.

mod limits;
mod refusals;
mod schemas;
mod senders;

use crate::broker::{Client, NAMED_FETCH, Running, fetch_from, now_ms, start, until};
use chronik_api::config::Config;
use chronik_client::partitioner::partition_of_key;
use chronik_core::batch::{Batch, Records};
use chronik_kit::http::{Request, Response};
use serde_json::{Value, json};

fn switch_on(config: &mut Config) {
    config.http.listen = "127.0.0.1:0".parse().ok();
}

fn v2(path: &str, format: &str, body: impl ToString) -> Request {
    let kind = format!("content-type: application/vnd.kafka.{format}.v2+json");
    Request::new(&format!("POST {path}")).headers(&kind).body(&body.to_string())
}

fn send(broker: &Running, request: Request) -> Response {
    request.send(broker.http.expect("it is on")).expect("a response")
}

#[track_caller]
fn body(response: &Response, status: u16) -> Value {
    assert_eq!(response.status, status, "{:.1000}", response.to_string());
    serde_json::from_str(&response.body).expect("JSON")
}

#[track_caller]
fn assert_refused(response: &Response, status: u16, code: u32, part: &str) {
    let body = body(response, status);
    let message = body["message"].as_str().unwrap_or_default();
    assert!(body["error_code"] == code && message.contains(part), "{code} {part}: {:.1000}", response.to_string());
}

/// One field of each result in an answer.
fn column(answer: &Value, field: &str) -> Value {
    answer["offsets"].as_array().expect("offsets").iter().map(|entry| entry[field].clone()).collect()
}

#[derive(Clone, Debug, PartialEq)]
struct Stored {
    key: Option<Vec<u8>>,
    value: Option<Vec<u8>>,
    timestamp: i64,
    headers: Vec<(String, Option<String>)>,
}

async fn batches(client: &mut Client, topic: &str, partition: i32) -> Vec<Batch> {
    let mut batches: Vec<Batch> = Vec::new();
    loop {
        let mut fetch = fetch_from(topic, batches.last().map_or(0, |last| last.header.next_offset().0), 0);
        fetch.topics[0].partitions[0].partition = partition;
        let fetched = client.ask_in(NAMED_FETCH, fetch).await.responses.remove(0).partitions.remove(0);
        assert_eq!(fetched.error_code, 0);
        let mut bytes = fetched.records.map(|records| records.to_bytes()).unwrap_or_default();
        if bytes.is_empty() {
            return batches;
        }
        batches.extend(std::iter::from_fn(|| Batch::split_from(&mut bytes).ok()));
    }
}

async fn stored(client: &mut Client, topic: &str, partition: i32) -> Vec<Stored> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let mut all = Vec::new();
    for Batch { header, records } in batches(client, topic, partition).await {
        all.extend(Records::new(&records).map(|record| record.expect("valid")).map(|record| Stored {
            key: record.key.map(Into::into),
            value: record.value.map(Into::into),
            timestamp: header.base_timestamp.0 + record.timestamp_delta,
            headers: record.headers().map(|header| (text(header.key), header.value.map(text))).collect(),
        }));
    }
    all
}

async fn with_topic(partitions: i32, configs: &[(&str, &str)], adjust: impl FnOnce(&mut Config)) -> (Running, Client) {
    let broker = start(|config| {
        switch_on(config);
        adjust(config);
    })
    .await;
    let mut client = Client::to(&broker).await;
    client.create_topic("t", partitions, configs).await;
    (broker, client)
}

#[tokio::test(flavor = "multi_thread")]
async fn each_format_stores_its_bytes() {
    let (broker, mut client) = with_topic(1, &[], |_| {}).await;
    type Field = Option<&'static [u8]>;
    let cases: [(&str, &str, Field, Field); 8] = [
        (
            "json",
            r#"{"key":"a","value":{"z": 1.10,"a":[123456789012345678901]}}"#,
            Some(b"\"a\""),
            Some(br#"{"z": 1.10,"a":[123456789012345678901]}"#),
        ),
        ("json", r#"{ "value" : 7 , "key" : { "a b" : ["\" \\", 1] } }"#, Some(br#"{"a b":["\" \\",1]}"#), Some(b"7")),
        ("json", r#"{"key":null,"value":null,"partition":null,"timestamp":null,"headers":null}"#, None, None),
        ("json", r#"{"v\u0061lue":"null"}"#, None, Some(b"\"null\"")),
        ("binary", r#"{"key":"","value":"\/wA="}"#, Some(b""), Some(b"\xff\0")),
        ("binary", r#"{"value":"YQ"}"#, None, Some(b"a")),
        ("text", r#"{"key":"ä","value":"a\n\u00e4"}"#, Some("ä".as_bytes()), Some("a\nä".as_bytes())),
        ("text", r#"{"key":"k","value":""}"#, Some(b"k"), Some(b"")),
    ];
    let before = now_ms();
    for (offset, (format, record, key, value)) in cases.into_iter().enumerate() {
        let response = send(&broker, v2("/topics/t", format, format!(r#"{{"records":[{record}]}}"#)));
        let entry = json!({"partition": 0, "offset": offset, "error_code": null, "error": null, "result": "stored"});
        assert_eq!(body(&response, 200), json!({"offsets": [entry], "key_schema_id": null, "value_schema_id": null}));
        assert!(response.head.contains("application/vnd.kafka.v2+json") && response.head.contains("content-length"));
        let last = stored(&mut client, "t", 0).await.remove(offset);
        assert_eq!((last.key.as_deref(), last.value.as_deref()), (key, value), "{record}");
        assert!((before - 1_000..now_ms() + 1_000).contains(&last.timestamp));
    }
    let headers = json!([{"key": "a", "value": "eA=="}, {"key": "a", "value": null}, {"key": "b"}]);
    let records = json!([{"value": 1, "timestamp": 5_000, "headers": headers}, {"value": 2, "timestamp": 0}]);
    body(&send(&broker, v2("/topics/t/partitions/0", "json", json!({ "records": records }))), 200);
    let last = stored(&mut client, "t", 0).await.split_off(cases.len());
    assert_eq!(last[0].headers, [("a".into(), Some("x".into())), ("a".into(), None), ("b".into(), None)]);
    assert_eq!((last[0].timestamp, last[1].timestamp), (5_000, 0));

    let headers: Vec<_> = batches(&mut client, "t", 0).await.into_iter().map(|batch| batch.header).collect();
    assert_eq!(headers[cases.len()].max_timestamp.0, 5_000);
    for (sequence, header) in (0..).zip(&headers) {
        let expected = (true, headers[0].producer_id, 0, sequence);
        assert_eq!((header.is_idempotent(), header.producer_id, header.producer_epoch, header.base_sequence), expected);
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn offsets_name_the_position_of_each_record_also_in_several_batches() {
    let (broker, mut client) = with_topic(3, &[("max.message.bytes", "500")], |_| {}).await;
    let record = |number: i32| match number % 3 {
        0 => json!({"key": format!("k{number}"), "value": format!("{number:0100}")}),
        1 => json!({"key": "named", "partition": 2, "value": format!("{number:0100}")}),
        _ => json!({ "value": format!("{number:0100}") }),
    };
    let answer =
        body(&send(&broker, v2("/topics/t", "text", json!({"records": Vec::from_iter((0..60).map(record))}))), 200);
    let mut logs = Vec::new();
    for partition in 0..3 {
        logs.push(stored(&mut client, "t", partition).await);
        assert!(logs[partition as usize].is_sorted_by_key(|record| record.value.clone()), "the order stays");
    }
    let [partitions, offsets] = ["partition", "offset"].map(|field| column(&answer, field));
    for number in 0..60 {
        let partition = partitions[number].as_i64().expect("a number");
        let expected = [partition_of_key(format!("k{number}").as_bytes(), 3).into(), json!(2), partitions[2].clone()];
        assert_eq!(partition, expected[number % 3], "{number}");
        let found = &logs[partition as usize][offsets[number].as_u64().expect("a number") as usize];
        assert_eq!(found.value, Some(format!("{number:0100}").into()));
    }
    assert_eq!(logs.concat().len(), 60);
    let next = |_| column(&body(&send(&broker, Request::new("POST /topics/t/records")), 200), "partition").to_string();
    assert_eq!(std::collections::BTreeSet::from_iter((0..6).map(next)).len(), 3, "requests without keys use all");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_with_a_mistake_stores_nothing() {
    let configs = [("cleanup.policy", "compact"), ("max.message.bytes", "1000")];
    let (broker, mut client) = with_topic(2, &configs, |_| {}).await;
    let second = |record: &str| format!(r#"{{"records":[{{"key":"YQ==","value":"YQ==","partition":0}},{record}]}}"#);
    let large = |bytes: usize| format!(r#"{{"key":"a","partition":1,"value":"{}"}}"#, "x".repeat(bytes));
    for (format, sent, status, code, part) in [
        ("json", String::new(), 400, 40001, "ends too early"),
        ("json", second("{\"value\":01}"), 400, 40001, "not JSON"),
        ("json", second("{\"key\":1,\"value\":1,}"), 400, 40001, "near byte"),
        ("json", second("{\"key\":1,\"value\":1}") + "{}", 400, 40001, "must end the body"),
        ("json", "[]".into(), 422, 42201, "expected {"),
        ("json", "{}".into(), 422, 42201, "records is missing"),
        ("json", r#"{"records":[]}"#.into(), 422, 42201, "records is empty"),
        ("json", r#"{"value_schema_id":1,"records":[]}"#.into(), 422, 42201, "needs the media type of Avro"),
        ("json", second(r#"{"key":1}"#), 422, 42201, "value is missing"),
        ("json", second(r#"{"Key":1,"value":1}"#), 422, 42201, "Key is repeated, or none of the fields key, value"),
        ("json", second(r#"{"key":1,"value":1,"value":null}"#), 422, 42201, "value is repeated"),
        ("json", second(r#"{"key":1,"value":1,"timestamp":-1}"#), 422, 42201, "timestamp is -1"),
        ("json", second(r#"{"key":1,"value":1,"partition":"a"}"#), 422, 42201, "expected an integer of 32 bits"),
        ("json", second(r#"{"key":1,"value":1,"headers":[{"value":""}]}"#), 422, 42201, "key is missing"),
        ("binary", second(r#"{"key":"","value":"a b"}"#), 422, 42201, "not base64"),
        ("text", second(r#"{"key":"","value":{}}"#), 422, 42201, "expected a string"),
        ("json", second(r#"{"key":1,"value":1,"partition":2}"#), 404, 40402, "no partition 2. Use 0 to 1"),
        ("json", second(r#"{"key":1,"value":1,"partition":-1}"#), 404, 40402, "no partition -1"),
        (
            "json",
            second(r#"{"value":1,"partition":1}"#),
            422,
            42201,
            "index 1: it has no key, and topic t is compacted",
        ),
        ("text", second(&large(930)), 413, 41301, "index 1: it takes 1001 bytes"),
        ("xml", second(&large(1)), 415, 41501, "application/vnd.kafka.json.v2+json"),
    ] {
        assert_refused(&send(&broker, v2("/topics/t", format, &sent)), status, code, part);
    }
    let valid = second(r#"{"key":1,"value":1}"#);
    for (request, status, code, part) in [
        (v2("/topics/t/partitions/1", "json", &valid), 422, 42201, "names partition 0, and the path names 1"),
        (v2("/topics/t/partitions/x", "json", &valid), 404, 40402, "not the number"),
        (v2("/topics/t", "json", &valid).headers("content-encoding: gzip"), 415, 41501, "no compressed body"),
        (v2("/topics/a%20b", "json", &valid), 404, 40401, "does not exist"),
        (v2("/topic/t", "json", &valid), 404, 404, "no route /topic/t"),
        (Request::new("DELETE /topics/t"), 405, 40501, "POST"),
    ] {
        assert_refused(&send(&broker, request), status, code, part);
    }
    assert_eq!([stored(&mut client, "t", 0).await, stored(&mut client, "t", 1).await], [[], []]);
    body(&send(&broker, v2("/topics/t", "text", second(&large(929)))), 200);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn timestamps_are_checked_before_the_first_record_is_stored() {
    const MINUTE_MS: i64 = 60_000;
    let before = ("message.timestamp.before.max.ms", "7200000");
    let (broker, mut client) = with_topic(2, &[before], |_| {}).await;
    client.create_topic("appended", 2, &[before, ("message.timestamp.type", "LogAppendTime")]).await;
    let write = |path: &str, minutes: i64| {
        let second = json!({"value": 2, "partition": 1, "timestamp": now_ms() + minutes * MINUTE_MS});
        send(&broker, v2(path, "json", json!({"records": [{"value": 1, "partition": 0}, second]})))
    };
    for (minutes, part) in [(70, "more than 3600000 ms after"), (-130, "more than 7200000 ms before")] {
        assert_refused(&write("/topics/t", minutes), 422, 42201, part);
        body(&write("/topics/appended", minutes), 200);
    }
    assert_eq!(column(&body(&write("/topics/t", 50), 200), "offset"), json!([0, 0]));
    assert_eq!(column(&body(&write("/topics/t", -110), 200), "offset"), json!([1, 1]));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_webhook_keeps_its_body_and_only_the_chosen_headers() {
    let (broker, mut client) = with_topic(2, &[], |config| config.http.stored_headers.0.push("X-Event".into())).await;
    let headers = "content-type: text/html\nx-event: push\nauthorization: Bearer secret\ncookie: a=secret\nx-other: 1\n\
                   ce-id: 7\nce-subject: %C3%A4\nce-source: 100%\ntraceparent: 00-1";
    let hook = Request::new("POST /topics/t/records?key=a+b%2B&partition=1").headers(headers).body("{not JSON\r\n");
    assert_eq!(column(&body(&send(&broker, hook), 200), "partition"), json!([1]));
    body(&send(&broker, Request::new("POST /topics/t/records?partition=1")), 200);
    for query in ["password=secret", "key=a&key=b", "key=%ff", "partition=x"] {
        let refused = send(&broker, Request::new(&format!("POST /topics/t/records?{query}")).body("x"));
        assert_refused(&refused, 400, 40001, "The parameter");
        assert!(!refused.body.contains("secret"));
    }
    let [first, empty] = &stored(&mut client, "t", 1).await[..] else { panic!("two records") };
    assert_eq!((first.key.as_deref(), first.value.as_deref()), (Some(&b"a b+"[..]), Some(&b"{not JSON\r\n"[..])));
    let kept = first.headers.iter().map(|(name, value)| format!("{name}={}", value.as_deref().unwrap_or_default()));
    assert_eq!(
        Vec::from_iter(kept),
        ["content-type=text/html", "x-event=push", "ce_id=7", "ce_subject=ä", "ce_source=100%", "traceparent=00-1"]
    );
    assert_eq!((&empty.key, &empty.value), (&None, &Some(Vec::new())), "an empty body is no tombstone");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn parallel_requests_are_each_stored_once() {
    const CLIENTS: usize = 80;
    let (broker, mut client) = with_topic(1, &[], |_| {}).await;
    let write = |value: String| {
        let answer = body(&send(&broker, Request::new("POST /topics/t/records").body(&value)), 200);
        (column(&answer, "offset")[0].as_u64().expect("an offset"), Some(value.into_bytes()))
    };
    let mut answered: Vec<_> = std::thread::scope(|scope| {
        let of_client = |number| scope.spawn(move || [0, 1, 2].map(|turn| write(format!("{number} {turn}"))));
        Vec::from_iter((0..CLIENTS).map(of_client)).into_iter().flat_map(|it| it.join().expect("it ends")).collect()
    });
    answered.sort();
    let found = stored(&mut client, "t", 0).await.into_iter().map(|record| record.value);
    assert_eq!(answered, Vec::from_iter((0..).zip(found)));
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_errors_and_bytes_are_counted_only_with_the_listener() {
    let with_admin = |config: &mut Config| (config.admin.enabled, config.admin.listen.port) = (true, 0);
    let (broker, _) = with_topic(1, &[], with_admin).await;
    let paths = ["/topics/t/records", "/topics/other/records", "/nothing"];
    let sent: usize =
        paths.map(|path| send(&broker, Request::new(&format!("POST {path}")).body("12345")).body.len()).iter().sum();
    let metrics = broker.metrics().await;
    for line in [
        r#"chronik_http_requests_total{method="POST",route="/topics/{}/records"} 2"#,
        r#"chronik_http_errors_total{method="POST",route="/topics/{}/records",status="404"} 1"#,
        r#"chronik_http_errors_total{method="",route="",status="404"} 1"#,
        "chronik_http_received_bytes_total 10",
        &format!("chronik_http_sent_bytes_total {sent}"),
    ] {
        assert!(metrics.lines().any(|known| known == line), "{line} in {metrics}");
    }
    broker.stop().await;
    let without = start(with_admin).await;
    assert!(without.http.is_none() && !without.metrics().await.contains("chronik_http_"));
    without.stop().await;
}
