//! Tests of the web page and its data routes, with brokers in this process.

use crate::broker::*;
use crate::cluster::{configs, loopback, start_all};
use crate::producer::{Producer, Protocol, all_ended};
use chronik_api::config::{AdminRecords, ClientAuth, Config, Engine, Listener, Principals, ServerTls};
use chronik_core::batch::{Batch, Builder, Compression, RecordOut};
use chronik_core::security::Principal;
use chronik_core::time::Timestamp;
use chronik_kit::authority::{Authority, Files};
use chronik_kit::http::Request;
use chronik_kit::wait::Wait;
use chronik_proto_kafka::api::*;
use chronik_wire::compression::deflate;
use serde_json::{Value, json};
use std::time::Duration;

/// The timeout of each step.
const TIMEOUT: Duration = Duration::from_secs(60);
const HOSTILE: &str = "<img src=x onerror=alert(1)>";

fn with_admin(config: &mut Config) {
    config.admin.enabled = true;
    config.admin.listen.port = 0;
    config.groups.offsets_partitions = 1;
    config.groups.share.state_partitions = 1;
}

/// Sends a request and returns the head and the body of the response.
async fn get(broker: &Running, path: &str, headers: &[&str]) -> (String, String) {
    let request = Request::get(path).headers(&headers.join("\n"));
    let answer = send_http(broker.admin.expect("it has one"), request).await.expect("an answer");
    (answer.head, answer.body)
}

/// The header of browsers that were opened by the link that the broker prints.
fn key(broker: &Running) -> String {
    let key = broker.page_key.as_ref().and_then(|key| key.strip_prefix("#key="));
    format!("x-chronik-key: {}", key.expect("records need a key"))
}

async fn data(broker: &Running, path: &str) -> Value {
    let (head, body) = get(broker, path, &[&key(broker)]).await;
    assert!(head.starts_with("HTTP/1.1 200"), "{path}: {head}\n{body}");
    serde_json::from_str(&body).expect("JSON")
}

/// Repeats the request until the data meets the condition, since responses are cached for a second.
async fn wait_for_data(broker: &Running, path: &str, condition: impl Fn(&Value) -> bool) -> Value {
    let attempt = async || {
        let found = data(broker, path).await;
        if condition(&found) { Ok(found) } else { Err(format!("{found:#}")) }
    };
    Wait::at_most(TIMEOUT).pause_ms(100).until_async(path, attempt).await
}

fn records(count: usize, bytes: usize) -> Batch {
    let mut builder = Builder::new(Timestamp(now_ms()));
    for number in 0..count {
        let digits = number.to_string();
        let value = "0".repeat(bytes.saturating_sub(digits.len())) + &digits;
        builder.push(&RecordOut { value: Some(value.as_bytes()), ..RecordOut::default() });
    }
    builder.build()
}

/// Commits an offset of partition 0. Tries all brokers until one is the coordinator of the group.
async fn commit(brokers: &[&Running], group: &str, topic: &str, offset: i64) {
    let partition = offset_commit::OffsetCommitRequestPartition { committed_offset: offset, ..Default::default() };
    let topic = offset_commit::OffsetCommitRequestTopic {
        name: topic.into(),
        partitions: vec![partition],
        ..Default::default()
    };
    let request =
        offset_commit::OffsetCommitRequest { group_id: group.into(), topics: vec![topic], ..Default::default() };
    let end = tokio::time::Instant::now() + TIMEOUT;
    for broker in brokers.iter().cycle() {
        let mut client = Client::to(broker).await;
        // The first FindCoordinator request creates `__consumer_offsets`.
        let coordinator_keys = vec![group.into()];
        client.ask(find_coordinator::FindCoordinatorRequest { coordinator_keys, ..Default::default() }).await;
        if client.ask_in(9, request.clone()).await.topics[0].partitions[0].error_code == 0 {
            return;
        }
        assert!(tokio::time::Instant::now() < end, "the offset was not committed in time");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test]
async fn browsers_get_the_page_and_other_clients_the_index() {
    let broker = start(with_admin).await;
    let (head, body) = get(&broker, "/", &["accept: */*"]).await;
    assert!(head.contains("text/plain") && body.starts_with("chronik's admin endpoint:"), "{head}\n{body}");
    let browser = ["accept: text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8"];
    let (head, body) = get(&broker, "/", &browser).await;
    assert!(head.contains("text/html") && body.starts_with("<!doctype html>"), "{head}");
    for protection in ["default-src 'none'", "frame-ancestors 'none'", "x-content-type-options: nosniff"] {
        assert!(head.contains(protection), "{protection} is missing in {head}");
    }
    assert!(!head.contains("access-control-allow"), "{head}");
    assert!(!body.contains("{nonce}") && !body.contains("{script}") && !body.contains("{style}"));
    let (other, _) = get(&broker, "/", &browser).await;
    let policy = |head: &str| head.lines().find(|line| line.starts_with("content-security")).map(str::to_owned);
    assert_ne!(policy(&head), policy(&other), "the nonce is reused");
    broker.stop().await;
}

#[tokio::test]
async fn other_sites_get_no_data_and_other_machines_no_records() {
    let broker = start(with_admin).await;
    for refused in ["host: evil.example", "sec-fetch-site: cross-site", "origin: http://evil.example"] {
        for path in ["/page/state", "/cluster"] {
            let (head, body) = get(&broker, path, &[refused]).await;
            assert!(head.starts_with("HTTP/1.1 403") && !body.is_empty(), "{refused}: {path}: {head}");
        }
        for open in ["/healthz", "/readyz", "/metrics"] {
            assert!(get(&broker, open, &[refused]).await.0.starts_with("HTTP/1.1 200"), "{refused}: {open}");
        }
    }
    assert!(get(&broker, "/cluster", &[]).await.0.starts_with("HTTP/1.1 200"));
    let key = key(&broker);
    let (head, body) = get(&broker, "/page/records?name=t", &[&key, "x-forwarded-for: 127.0.0.1"]).await;
    assert!(head.starts_with("HTTP/1.1 403") && body.contains("admin.records"), "{head}\n{body}");
    // A proxy on this machine need not say that it is one. Its visitors do not have the key.
    let (head, body) = get(&broker, "/page/records?name=t", &["host: 127.0.0.1:9644"]).await;
    assert!(head.starts_with("HTTP/1.1 403") && body.contains("link"), "{head}\n{body}");
    assert!(get(&broker, "/page/state", &["x-forwarded-for: 127.0.0.1"]).await.0.starts_with("HTTP/1.1 200"));
    for (path, status) in [("/page/records?name=none", 404), ("/page/topic?name=%ff", 404), ("/page/none", 404)] {
        let (head, body) = get(&broker, path, &[&key]).await;
        assert!(head.starts_with(&format!("HTTP/1.1 {status}")) && body.contains("error"), "{path}: {head}");
    }
    broker.stop().await;
    let closed = start(|config| {
        with_admin(config);
        config.admin.records = AdminRecords::Off;
    })
    .await;
    assert!(get(&closed, "/page/records?name=t", &[]).await.0.starts_with("HTTP/1.1 403"));
    assert!(get(&closed, "/page/download?name=t&offsets=0", &[]).await.0.starts_with("HTTP/1.1 403"));
    closed.stop().await;
}

#[tokio::test]
async fn with_authorization_nobody_sees_records_without_the_token() {
    const TOKEN: &str = "a-token-of-some-length";
    let home = tempfile::tempdir().expect("a directory");
    std::fs::write(home.path().join("token"), TOKEN).expect("written");
    for (records, token_file) in
        [(AdminRecords::All, None), (AdminRecords::Local, None), (AdminRecords::Local, Some(home.path().join("token")))]
    {
        let broker = start(|config| {
            with_admin(config);
            config.authorization.enabled = true;
            config.authorization.super_users = Principals(vec![Principal::anonymous()]);
            (config.admin.records, config.admin.token_file) = (records, token_file.clone());
        })
        .await;
        assert_eq!(broker.page_key.is_some(), token_file.is_none(), "the key takes the place of the token");
        Client::to(&broker).await.create_topic("t", 1, &[]).await;
        let status = async |headers: &[&str]| {
            let (head, _) = get(&broker, "/page/records?name=t", headers).await;
            let (of_download, _) = get(&broker, "/page/download?name=t&offsets=0", headers).await;
            assert_eq!(head.lines().next(), of_download.lines().next());
            head.split(' ').nth(1).expect("a status").to_owned()
        };
        let (without, with) = if token_file.is_some() { ("401", "200") } else { ("403", "403") };
        assert_eq!(status(&[]).await, without, "{records}");
        assert_eq!(status(&[&format!("authorization: Bearer {TOKEN}")]).await, with, "{records}");
        if token_file.is_none() {
            assert_eq!(status(&[&key(&broker)]).await, "200", "{records}");
        }
        broker.stop().await;
    }
}

#[tokio::test]
async fn records_are_shown_unchanged_and_found_by_text() {
    let broker = start(with_admin).await;
    let mut client = Client::to(&broker).await;
    client.create_topic("t", 2, &[]).await;
    let mut builder = Builder::new(Timestamp(now_ms()));
    let headers: [(&[u8], Option<&[u8]>); 2] = [(b"trace", Some(HOSTILE.as_bytes())), (b"none", None)];
    builder.push(&RecordOut {
        key: Some(HOSTILE.as_bytes()),
        value: Some(b"\x00\xff"),
        headers: &headers,
        ..RecordOut::default()
    });
    builder.push(&RecordOut { key: Some(b"Bestellung"), value: Some("Größe 42".as_bytes()), ..RecordOut::default() });
    builder.push(&RecordOut::default());
    let batch = builder.build();
    let packed = deflate(Compression::Zstd, &batch.records, None).expect("it compresses");
    assert_eq!(client.produce("t", -1, sealed(batch.with_records(Compression::Zstd, packed))).await.error_code, 0);

    let shown = data(&broker, "/page/records?name=t").await;
    let all = shown["records"].as_array().expect("a list");
    assert_eq!(all.iter().map(|record| record["offset"].as_i64()).collect::<Vec<_>>(), [Some(2), Some(1), Some(0)]);
    assert_eq!((&all[0]["key"], &all[0]["value"]), (&Value::Null, &Value::Null));
    assert_eq!(all[1]["value"], json!({ "text": "Größe 42", "bytes": 10 }));
    assert_eq!((&all[2]["key"]["text"], &all[2]["value"]["hex"]), (&json!(HOSTILE), &json!("00ff")));
    assert_eq!(all[2]["headers"][0][1]["text"], HOSTILE);
    assert_eq!((&shown["older"], &shown["read"]), (&json!(""), &json!(3)));
    for (text, offset) in [("ONERROR", 0), ("gr%C3%B6%C3%9Fe", 1), ("trace", 0), ("bestell", 1)] {
        let found = data(&broker, &format!("/page/records?name=t&text={text}")).await;
        let found: Vec<_> =
            found["records"].as_array().into_iter().flatten().map(|record| record["offset"].clone()).collect();
        assert_eq!(found, [json!(offset)], "{text}");
    }
    let conditions = "where=key%3DBestellung&grep=4.";
    assert_eq!(search(&broker, conditions, "before", "offset").await, [json!(1)]);
    assert!(search(&broker, &format!("where=value%3Dx&{conditions}"), "before", "offset").await.is_empty());
    for wrong in ["where=id", "grep=(", "before=0", "until=noon", "key_type=short"] {
        let (head, body) = get(&broker, &format!("/page/records?name=t&{wrong}"), &[&key(&broker)]).await;
        assert!(head.starts_with("HTTP/1.1 400") && body.contains("not possible"), "{wrong}: {head}\n{body}");
    }
    let other = data(&broker, "/page/records?name=t&partition=1").await;
    assert_eq!(other["records"], json!([]));
    broker.stop().await;
}

#[tokio::test]
async fn the_newest_records_are_read_first_and_older_ones_on_request() {
    const BATCHES: usize = 40;
    const RECORDS: usize = 100;
    let broker = start(with_admin).await;
    let mut client = Client::to(&broker).await;
    client.create_topic("t", 1, &[]).await;
    for _ in 0..BATCHES {
        assert_eq!(client.produce("t", 1, sealed(records(RECORDS, 2_000))).await.error_code, 0);
    }
    let fetched = async || {
        let metrics = broker.metrics().await;
        let line = metrics.lines().find(|line| line.starts_with("chronik_topic_fetched_bytes_total{topic=\"t\"}"));
        line.and_then(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).unwrap_or(0.0)
    };
    let mut expected = (BATCHES * RECORDS) as i64;
    let mut before = String::new();
    for page in 0..5 {
        let shown = data(&broker, &format!("/page/records?name=t&before={before}")).await;
        for record in shown["records"].as_array().expect("a list") {
            expected -= 1;
            assert_eq!(record["offset"], expected);
        }
        if page == 0 {
            assert_eq!(expected, (BATCHES * RECORDS) as i64 - 50);
            assert!(fetched().await < 1_500_000.0, "{} of 8,000,000 bytes were read", fetched().await);
        }
        before = shown["older"].as_str().expect("there are more").to_owned();
    }
    assert_eq!(before, format!("0:{expected}"));
    // A slow broker reads only a part of the topic for each response, and says where to continue.
    let (mut read, mut before) = (0, String::new());
    loop {
        let found = data(&broker, &format!("/page/records?name=t&text=nowhere&before={before}")).await;
        assert_eq!(found["records"], json!([]));
        read += found["read"].as_u64().expect("a number");
        before = found["older"].as_str().expect("text").to_owned();
        if before.is_empty() {
            break;
        }
    }
    assert_eq!(read, (BATCHES * RECORDS) as u64);
    broker.stop().await;
}

#[tokio::test]
async fn downloads_have_uncut_records_and_need_the_key() {
    let broker = start(with_admin).await;
    let mut client = Client::to(&broker).await;
    client.create_topic("t", 1, &[]).await;
    for (count, bytes) in [(3, 1), (1, 900_000), (1, 900_000), (2, 400_000), (1, 1)] {
        assert_eq!(client.produce("t", -1, sealed(records(count, bytes))).await.error_code, 0);
    }
    let key = key(&broker);
    let download = async |offsets: &str| {
        let (head, body) = get(&broker, &format!("/page/download?name=t&partition=0&offsets={offsets}"), &[&key]).await;
        assert!(head.starts_with("HTTP/1.1 200") && head.contains("content-disposition: attachment"), "{head}");
        let done = head.lines().find_map(|line| line.strip_prefix("x-chronik-offsets: ")?.parse::<usize>().ok());
        let lines = body.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
        let found =
            lines.map(|line| (line["offset"].as_i64().expect("a number"), line["value"].as_str().expect("text").len()));
        (done.expect("a count"), Vec::from_iter(found))
    };
    // A response ends at its size, also within a batch. A slow machine may end it earlier.
    let mut left = &["-1", "1", "3", "4", "5", "6", "7", "8"][..];
    let mut all = Vec::new();
    while !left.is_empty() {
        let (done, found) = download(&left.join(",")).await;
        assert!(done > 0 && found.iter().map(|(_, bytes)| bytes).sum::<usize>() < 2_500_000, "{done}: {found:?}");
        left = &left[done..];
        all.extend(found);
    }
    assert_eq!(all, [(1, 1), (3, 900_000), (4, 900_000), (5, 400_000), (6, 400_000), (7, 1)]);
    // Empty headers have two bytes each, but their JSON needs much more memory.
    let mut builder = Builder::new(Timestamp(now_ms()));
    builder.push(&RecordOut { headers: &vec![(&b""[..], None); 11_000], ..RecordOut::default() });
    assert_eq!(client.produce("t", -1, sealed(builder.build())).await.error_code, 0);
    let too_many = Vec::from_iter((0..501).map(|offset| offset.to_string())).join(",");
    for (query, headers, status) in [
        ("offsets=1", &[][..], 403),
        ("offsets=1", &[key.as_str(), "x-forwarded-for: 127.0.0.1"], 403),
        ("offsets=1", &[key.as_str(), "sec-fetch-site: cross-site"], 403),
        ("offsets=1&partition=1", &[key.as_str()], 404),
        ("offsets=x", &[key.as_str()], 400),
        ("offsets=8", &[key.as_str()], 422),
        (&format!("offsets={too_many}"), &[key.as_str()], 400),
    ] {
        let (head, _) = get(&broker, &format!("/page/download?name=t&{query}"), headers).await;
        assert!(head.starts_with(&format!("HTTP/1.1 {status}")), "{query} {headers:?}: {head}");
    }
    broker.stop().await;
}

#[tokio::test]
async fn downloads_that_nobody_reads_block_no_other_visitor_and_end() {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let broker = start(with_admin).await;
    let mut client = Client::to(&broker).await;
    client.create_topic("t", 1, &[]).await;
    // In JSON, each of these bytes takes six. The buffers of the sockets have no room for the first two records.
    for bytes in [340_000, 1_000_000, 1] {
        let mut builder = Builder::new(Timestamp(now_ms()));
        builder.push(&RecordOut { value: Some(&vec![1; bytes]), ..RecordOut::default() });
        assert_eq!(client.produce("t", -1, sealed(builder.build())).await.error_code, 0);
    }
    let (admin, key) = (broker.admin.expect("it has one"), key(&broker));
    // Reads only the status.
    let begin = async |from: [u8; 4], offsets: &str| {
        let socket = tokio::net::TcpSocket::new_v4()?;
        socket.set_recv_buffer_size(4096)?;
        socket.bind((from, 0).into())?;
        let mut stream = socket.connect(admin).await?;
        let request = format!("GET /page/download?name=t&offsets={offsets} HTTP/1.1\r\nhost: {admin}\r\n{key}\r\n\r\n");
        stream.write_all(request.as_bytes()).await?;
        let mut status = *b"HTTP/1.1 ...";
        stream.read_exact(&mut status).await?;
        std::io::Result::Ok((status.ends_with(b"200"), stream))
    };
    let (idle, other) = ([127, 0, 0, 2], [127, 0, 0, 1]);
    if std::net::TcpListener::bind((std::net::Ipv4Addr::from(idle), 0)).is_err() {
        return println!("NOT RUN: this machine has only one address on loopback");
    }
    let unread = futures_util::future::try_join_all([(); 4].map(|()| begin(idle, "0,1"))).await.expect("answers");
    assert_eq!(unread.iter().filter(|(is_begun, _)| *is_begun).count(), 1);
    assert!(begin(other, "2").await.expect("an answer").0);
    let is_served_again = async { while !begin(idle, "2").await.expect("an answer").0 {} };
    tokio::time::timeout(TIMEOUT, is_served_again).await.expect("the unread download ends");
    drop(unread);
    broker.stop().await;
}

/// One field of all matches in partition 0 of `t`. The direction is `before` or `from`.
async fn search(broker: &Running, filter: &str, direction: &str, field: &str) -> Vec<Value> {
    let (mut next, last) = if direction == "from" { (json!(0), "end") } else { (json!(i64::MAX), "start") };
    let mut found = Vec::new();
    loop {
        let step = data(broker, &format!("/page/records?name=t&{filter}&{direction}=0:{next}")).await;
        found.extend(step["records"].as_array().expect("a list").iter().map(|record| record[field].clone()));
        let read = &step["partitions"][0];
        assert_ne!(read["next"], read["began"], "{step}");
        next = read["next"].clone();
        if next == read[last] {
            return found;
        }
    }
}

#[tokio::test]
async fn records_of_any_size_are_read_once_in_both_directions() {
    let broker = start(with_admin).await;
    let mut client = Client::to(&broker).await;
    client.create_topic("t", 48, &[]).await;
    for (count, bytes) in [(1, 900_000), (1, 900_000), (120, 1), (25, 30_000), (25, 30_000)] {
        assert_eq!(client.produce("t", -1, sealed(records(count, bytes))).await.error_code, 0);
    }
    // The newest 50 records are larger than a fetch, and than the share of one partition.
    assert_eq!(data(&broker, "/page/records?name=t").await["records"][0]["offset"], 171);
    let mut all = Vec::from_iter((0..172_i64).map(Value::from));
    assert_eq!(search(&broker, "", "from", "offset").await, all);
    all.reverse();
    assert_eq!(search(&broker, "", "before", "offset").await, all);
    broker.stop().await;
}

#[tokio::test]
async fn records_of_aborted_and_open_transactions_are_marked_and_downloaded_only_on_request() {
    let broker = start(with_admin).await;
    Client::to(&broker).await.create_topic("t", 1, &[]).await;
    let mut producer = Producer::new(&broker, Protocol::V2).await;
    for (commits, end) in [(false, 2), (true, 4)] {
        producer.write("t", &["a"]).await;
        assert_eq!(producer.end(commits).await.0, 0);
        all_ended(&mut producer.client, "t", end).await;
    }
    producer.write("t", &["a"]).await;
    let mut states = [json!("aborted"), Value::Null, json!("undecided")];
    assert_eq!(search(&broker, "", "from", "transaction").await, states);
    states.reverse();
    assert_eq!(search(&broker, "", "before", "transaction").await, states);

    let download = async |query: &str| {
        let (head, body) = get(&broker, &format!("/page/download?name=t&offsets=0,2,4{query}"), &[&key(&broker)]).await;
        let left_out = head.lines().find_map(|line| line.strip_prefix("x-chronik-left-out: ")).map(str::to_owned);
        let lines = body.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
        json!([left_out, Vec::from_iter(lines.map(|line| json!([line["offset"], line["transaction"]])))])
    };
    assert_eq!(download("").await, json!(["2", [[2, null]]]));
    assert_eq!(download("&uncommitted=true").await, json!(["0", [[0, "aborted"], [2, null], [4, "undecided"]]]));
    broker.stop().await;
}

#[tokio::test]
async fn a_group_with_special_characters_in_its_name_is_shown_with_its_lag() {
    let broker = start(with_admin).await;
    let mut client = Client::to(&broker).await;
    client.create_topic("t", 1, &[]).await;
    assert_eq!(client.produce("t", -1, sealed(batch(&["a", "b", "c"]))).await.error_code, 0);
    commit(&[&broker], HOSTILE, "t", 1).await;
    let has_group = |state: &Value| state["groups"][0]["lag"] == 2;
    let state = wait_for_data(&broker, "/page/state", has_group).await;
    assert_eq!(state["groups"][0]["group"], HOSTILE);
    assert_eq!(state["problems"], json!([]));
    let encoded: String = HOSTILE.bytes().map(|byte| format!("%{byte:02X}")).collect();
    let group = data(&broker, &format!("/page/group?name={encoded}")).await;
    assert_eq!((&group["group"], &group["members"]), (&json!(HOSTILE), &json!([])));
    assert_eq!(
        group["partitions"][0],
        json!({ "topic": "t", "partition": 0, "committed": 1, "end": 3, "lag": 2, "deleted": 0 })
    );
    let path = format!("/page/group?name={encoded}");
    wait_for_data(&broker, &path, |group| group["history"].as_array().is_some_and(|points| !points.is_empty())).await;
    broker.stop().await;
}

#[tokio::test]
async fn partitions_without_a_commit_make_the_lag_a_lower_bound() {
    let broker = start(with_admin).await;
    let mut client = Client::to(&broker).await;
    client.create_topic("t", 3, &[]).await;
    assert_eq!(client.produce("t", -1, sealed(batch(&["a", "b"]))).await.error_code, 0);
    let mut request = produce_to("t", -1, sealed(batch(&["a", "b", "c"])));
    request.topic_data[0].partition_data[0].index = 1;
    assert_eq!(client.ask_in(NAMED_PRODUCE, request).await.responses[0].partition_responses[0].error_code, 0);
    commit(&[&broker], "g", "t", 1).await;
    let counts = |group: &Value| json!([group["lag"], group["unknown"], group["uncommitted"]]);
    for path in ["/page/state", "/page/topic?name=t"] {
        wait_for_data(&broker, path, |shown| counts(&shown["groups"][0]) == json!([1, 1, 1])).await;
    }
    // The status does not ask whether these partitions have records.
    wait_for_data(&broker, "/cluster", |status| counts(&status["groups"][0]) == json!([1, 2, 2])).await;
    let group = data(&broker, "/page/group?name=g").await;
    assert_eq!(counts(&group), json!([1, 1, 1]));
    let expected = json!([
        { "topic": "t", "partition": 0, "committed": 1, "end": 2, "lag": 1, "deleted": 0 },
        { "topic": "t", "partition": 1, "committed": null, "end": 3, "lag": null, "lag_max": 3 },
        { "topic": "t", "partition": 2, "committed": null, "end": 0, "lag": 0, "lag_max": 0 },
    ]);
    assert_eq!(group["partitions"], expected);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn every_broker_shows_the_cluster_and_reports_missing_data() {
    show_cluster(ServerTls::default()).await;
}

/// The nodes have no certificates for clients, so they do not use the listener.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn every_broker_shows_the_cluster_if_clients_need_certificates() {
    let (home, authority) = (tempfile::tempdir().expect("a directory"), Authority::new());
    let Files { cert, key } = authority.issue(home.path(), "broker", &["localhost"]);
    let (cert, key, ca) = (Some(cert), Some(key), Some(authority.write(&home.path().join("ca.pem"))));
    show_cluster(ServerTls { cert, key, ca, client_auth: ClientAuth::Required, ..ServerTls::default() }).await;
}

/// A share group works on the topic of each broker. Every broker shows the sums.
async fn show_share_group(brokers: &[Running], topics: &[chronik_proto_kafka::Uuid]) {
    use share_group_offsets::{AlterPartition, AlterShareGroupOffsetsRequest, AlterTopic};
    let start =
        |node| AlterTopic { topic_name: format!("on-{node}").into(), partitions: vec![AlterPartition::default()] };
    let request = AlterShareGroupOffsetsRequest { group_id: "workers".into(), topics: (1..=3).map(start).collect() };
    let end = tokio::time::Instant::now() + TIMEOUT;
    for broker in brokers.iter().cycle() {
        let answer = Client::to(broker).await.ask(request.clone()).await;
        if answer.error_code == 0 && answer.responses.iter().all(|topic| topic.partitions[0].error_code == 0) {
            break;
        }
        assert!(tokio::time::Instant::now() < end, "{answer:?}");
    }
    // The records stay locked while their connections are open.
    let mut workers = Vec::new();
    for (broker, topic) in brokers.iter().zip(topics) {
        let mut worker = Client::to(broker).await;
        worker.work_on("workers", *topic, 1, &[3]).await;
        workers.push(worker);
    }
    for broker in brokers {
        let state = wait_for_data(broker, "/page/state", |state| {
            let group = &state["groups"][0];
            group["lag"] == 3 && group["share"]["acquired"] == 3 && group["share"]["records"]["rejected"] == 3
        })
        .await;
        assert_eq!(state["groups"][0]["type"], "share");
        assert_eq!(state["groups"][1]["type"], "classic");
    }
    assert_eq!(data(&brokers[0], "/page/group?name=workers").await["members"], json!([]));
}

/// Three brokers with one unreplicated topic each. One broker stops. `tls` is for the first listener; the clients of the
/// test use the second one.
async fn show_cluster(tls: ServerTls) {
    let home = tempfile::tempdir().expect("a directory");
    let configs = configs(home.path(), 3, |config| {
        with_admin(config);
        config.storage.engine = Engine::Memory;
        let listener =
            |name: &str, tls| Listener { name: name.into(), listen: loopback(0), tls, ..Listener::default() };
        config.kafka.listeners = vec![listener("first", tls.clone()), listener("plain", ServerTls::default())];
        config.limits.shutdown_ms = chronik_api::config::Millis::seconds(1);
    });
    let mut brokers = start_all(configs).await;
    brokers.iter_mut().for_each(|broker| broker.address = broker.addresses[1]);
    let mut ids = Vec::new();
    for (node, broker) in (1..).zip(&brokers) {
        let mut client = Client::to(broker).await;
        ids.push(client.create(assigned(&format!("on-{node}"), &[&[node]], &[])).await);
        let end = tokio::time::Instant::now() + TIMEOUT;
        while client.produce(&format!("on-{node}"), 1, sealed(batch(&["a", "b"]))).await.error_code != 0 {
            assert!(tokio::time::Instant::now() < end, "no record was written in time");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }
    // The status asks only for the offsets of partitions that groups read.
    for (asking, asked) in brokers.iter().zip(&brokers[1..]) {
        let requests = async || {
            let (_, metrics) = get(asked, "/metrics", &[]).await;
            String::from_iter(metrics.lines().filter(|line| line.contains(r#"api="ListOffsets""#)))
        };
        let asks_for_none = async || {
            let before = requests().await;
            data(asking, "/cluster").await;
            requests().await == before
        };
        // A sample of the throughput may come in between. The pause is longer than the status is cached.
        Wait::at_most(TIMEOUT).pause_ms(1_500).until_async("the status asks for no offsets", asks_for_none).await;
    }
    commit(&brokers.iter().collect::<Vec<_>>(), "readers", "on-2", 1).await;
    for broker in &brokers {
        wait_for_data(broker, "/cluster", |status| status["groups"][0]["lag"] == 1).await;
    }
    let topic =
        |state: &Value, name: &str| state["topics"].as_array()?.iter().find(|topic| topic["topic"] == name).cloned();
    for broker in &brokers {
        let state = wait_for_data(broker, "/page/state", |state| {
            let all = ["on-1", "on-2", "on-3"].map(|name| topic(state, name));
            all.iter().flatten().filter(|topic| topic["records"] == 2).count() == 3 && state["groups"][0]["lag"] == 1
        })
        .await;
        assert_eq!(state["nodes"].as_array().map(Vec::len), Some(3));
        let records = data(broker, "/page/records?name=on-2").await;
        assert_eq!(records["records"].as_array().map(Vec::len), Some(2), "{records}");
    }
    // The coordinator has a replica of at most one of the group's two topics.
    commit(&brokers.iter().collect::<Vec<_>>(), "readers", "on-1", 1).await;
    let has_both = async || {
        let mut metrics = String::new();
        for broker in &brokers {
            metrics += &get(broker, "/metrics", &[]).await.1;
        }
        metrics.contains("chronik_group_total_lag{group=\"readers\"} 2\n")
    };
    Wait::at_most(TIMEOUT).until_async("the lag in both topics is a metric", has_both).await;
    show_share_group(&brokers, &ids).await;
    let gone = brokers.remove(2);
    let address = gone.addresses[0].to_string();
    gone.stop().await;
    // The topics are from a sample that may be older than the problems.
    let state = wait_for_data(&brokers[0], "/page/state", |state| {
        let is_missing = topic(state, "on-3").is_some_and(|topic| topic["missing"] == 1);
        state["problems"].to_string().contains("on-3-0") && is_missing
    })
    .await;
    let problems = state["problems"].as_array().expect("a list");
    let says =
        |words: &[&str]| problems.iter().any(|problem| words.iter().all(|word| problem.to_string().contains(word)));
    assert!(says(&["on-3-0", "no leader", "Start node 3"]), "{problems:#?}");
    assert!(says(&["Node 3", &address]), "{problems:#?}");
    assert_eq!(problems[0]["urgent"], true);
    // The command line shows the same list.
    let status = wait_for_data(&brokers[0], "/cluster", |status| status["problems"][0]["problem"] == "no_leader").await;
    assert_eq!(status["problems"][0], problems[0]);
    assert!(status["problems"].to_string().contains(r#""alert":"ChronikBrokerFenced""#), "{status:#}");
    assert_eq!(topic(&state, "on-2").map(|topic| topic["records"].clone()), Some(json!(2)));
    let records = data(&brokers[0], "/page/records?name=on-3").await;
    assert!(records["missing"].to_string().contains("no leader"), "{records}");
    for broker in brokers {
        broker.stop().await;
    }
}
