//! Each client writes with every codec that it supports, and reads the records of all other clients.

use chronik_e2e::broker::Broker;
use chronik_e2e::client::{self, Client, is_missing};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::{SystemTime, UNIX_EPOCH};

const CODECS: [&str; 5] = ["none", "gzip", "snappy", "lz4", "zstd"];
/// Enough for several batches and for every kind of record (without a key, without a value).
const RECORDS: usize = 150;

/// The content of a record: topic, key, value, headers and timestamp. Partition and offset are left out, because the
/// broker chooses them.
type Content = (String, Option<String>, Option<String>, Vec<(String, String)>, i64);

fn now_ms() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).expect("a clock after 1970").as_millis() as i64
}

fn content_of(event: &Value) -> Content {
    let text = |value: &Value| value.as_str().map(String::from);
    let mut headers: Vec<_> = event["headers"]
        .as_array()
        .into_iter()
        .flatten()
        .map(|header| (text(&header[0]).unwrap_or_default(), text(&header[1]).unwrap_or_default()))
        .collect();
    headers.sort();
    (
        text(&event["topic"]).unwrap_or_default(),
        text(&event["key"]),
        text(&event["value"]),
        headers,
        event["timestamp"].as_i64().unwrap_or(-1),
    )
}

fn expected(topic: &str, prefix: &str, first_timestamp: i64) -> impl Iterator<Item = Content> {
    (0..RECORDS as i64).map(move |i| {
        let key = (i % 50 != 48).then(|| format!("{prefix}-key-{i}"));
        let value = (i % 50 != 49).then(|| format!("{prefix}-value-{i}-{}", "chronik ".repeat(16)));
        let headers = vec![("number".to_string(), i.to_string()), ("origin".to_string(), prefix.to_string())];
        (topic.to_string(), key, value, headers, first_timestamp + i)
    })
}

fn produce(client: &Client, broker: &Broker, topic: &str, first_timestamp: i64) -> Vec<Content> {
    let mut all = Vec::new();
    for (n, codec) in CODECS.into_iter().enumerate() {
        let prefix = format!("{}-{codec}", client.name);
        // Every second codec is used with an idempotent producer.
        let idempotent = if n % 2 == 0 { "true" } else { "false" };
        let (timestamp, count) = (first_timestamp.to_string(), RECORDS.to_string());
        let options = [
            ("topic", topic),
            ("codec", codec),
            ("prefix", &prefix),
            ("count", &count),
            ("first-timestamp", &timestamp),
            ("idempotent", idempotent),
        ];
        let events = client.run("produce", &broker.bootstrap(), &options);
        assert_eq!(events.last().map(|e| &e["count"]), Some(&json!(RECORDS)), "{} {codec}: {events:?}", client.name);
        all.extend(expected(topic, &prefix, first_timestamp));
    }
    all
}

/// kcat writes lines with a key and a value. The headers are the same for all records, and kcat sets the timestamps.
fn produce_with_kcat(broker: &Broker, topic: &str) -> Vec<Content> {
    let mut all = Vec::new();
    for codec in CODECS {
        let lines: String = (0..RECORDS).map(|i| format!("kcat-{codec}-{i}:value {i}\n")).collect();
        let bootstrap = broker.bootstrap();
        let words =
            ["kcat", "-P", "-b", &bootstrap, "-t", topic, "-z", codec, "-K:", "-H", "origin=kcat", "-X", "acks=all"];
        let output = client::run(&words.map(String::from), lines.as_bytes());
        assert!(output.ok, "{}", output.stderr);
        all.extend((0..RECORDS).map(|i| {
            let headers = vec![("origin".to_string(), "kcat".to_string())];
            (topic.to_string(), Some(format!("kcat-{codec}-{i}")), Some(format!("value {i}")), headers, 0)
        }));
    }
    all
}

fn consume_with_kcat(broker: &Broker, topic: &str) -> Vec<Content> {
    let bootstrap = broker.bootstrap();
    let words = ["kcat", "-C", "-b", &bootstrap, "-t", topic, "-o", "beginning", "-e", "-J", "-u"];
    let output = client::run(&words.map(String::from), b"");
    assert!(output.ok, "{}", output.stderr);
    let records = output.stdout.lines().map(|line| serde_json::from_str::<Value>(line).expect("kcat prints JSON"));
    records
        .map(|record| {
            let flat = record["headers"].as_array().cloned().unwrap_or_default();
            let headers: Vec<_> = flat.chunks(2).map(|pair| json!([pair[0], pair[1]])).collect();
            content_of(&json!({
                "topic": record["topic"],
                "key": record["key"],
                "value": record["payload"],
                "headers": headers,
                "timestamp": record["ts"],
            }))
        })
        .collect()
}

fn counted(records: impl IntoIterator<Item = Content>) -> BTreeMap<Content, usize> {
    let mut counts = BTreeMap::new();
    for mut record in records {
        if record.0 == "from-kcat" {
            record.4 = 0;
        }
        *counts.entry(record).or_default() += 1;
    }
    counts
}

/// Prints only the differences, not all records.
fn compare(reader: &str, read: &BTreeMap<Content, usize>, written: &BTreeMap<Content, usize>) {
    let missing: Vec<_> = written.iter().filter(|(r, n)| read.get(r) != Some(n)).take(5).collect();
    let foreign: Vec<_> = read.iter().filter(|(r, n)| written.get(r) != Some(n)).take(5).collect();
    assert!(missing.is_empty() && foreign.is_empty(), "{reader}: records differ: {missing:#?}\nread: {foreign:#?}");
}

#[test]
#[ignore = "run by tests/run"]
fn every_client_reads_the_records_of_every_client_and_codec() {
    let broker = Broker::with(&["topics.default_partitions=3"]);
    let first_timestamp = now_ms();
    let clients = client::all();
    let mut written = Vec::new();
    let mut topics = Vec::new();
    for client in &clients {
        let topic = format!("from-{}", client.name);
        written.extend(produce(client, &broker, &topic, first_timestamp));
        topics.push(topic);
    }
    let has_kcat = !is_missing("kcat");
    if has_kcat {
        written.extend(produce_with_kcat(&broker, "from-kcat"));
        topics.push("from-kcat".into());
    }
    let count = written.len().to_string();
    let written = counted(written);
    for client in &clients {
        let events = client.run("consume", &broker.bootstrap(), &[("topics", &topics.join(",")), ("count", &count)]);
        let records = events.iter().filter(|event| event["event"] == "record");
        compare(client.name, &counted(records.map(content_of)), &written);
    }
    if has_kcat {
        let read = topics.iter().flat_map(|topic| consume_with_kcat(&broker, topic));
        compare("kcat", &counted(read), &written);
    }
}

#[test]
#[ignore = "run by tests/run"]
fn every_client_reads_only_the_committed_records_of_every_client() {
    let broker = Broker::with(&["topics.default_partitions=3"]);
    let (first_timestamp, count) = (now_ms(), RECORDS.to_string());
    let clients = client::all();
    let (mut written, mut topics) = (Vec::new(), Vec::new());
    for client in &clients {
        let topic = format!("transactions-of-{}", client.name);
        for (nth, aborts) in [false, true, false].into_iter().enumerate() {
            let (prefix, timestamp) = (format!("{}-{nth}", client.name), first_timestamp.to_string());
            let mut options = vec![
                ("topic", topic.as_str()),
                ("codec", "none"),
                ("prefix", &prefix),
                ("count", &count),
                ("first-timestamp", &timestamp),
                ("transaction", client.name),
            ];
            if aborts {
                options.push(("abort", "true"));
            } else {
                written.extend(expected(&topic, &prefix, first_timestamp));
            }
            client.run("produce", &broker.bootstrap(), &options);
        }
        topics.push(topic);
    }
    let count = written.len().to_string();
    let written = counted(written);
    for client in &clients {
        let options = [("topics", topics.join(",")), ("count", count.clone()), ("committed", "true".into())];
        let options: Vec<_> = options.iter().map(|(name, value)| (*name, value.as_str())).collect();
        let events = client.run("consume", &broker.bootstrap(), &options);
        let records = events.iter().filter(|event| event["event"] == "record");
        compare(client.name, &counted(records.map(content_of)), &written);
    }
}

#[test]
#[ignore = "run by tests/run"]
fn records_are_readable_after_a_stop_and_after_a_kill() {
    let mut broker = Broker::start();
    let Some(client) = client::client("librdkafka") else { return };
    let first_timestamp = now_ms();
    let mut written = produce(&client, &broker, "kept", first_timestamp);
    assert!(broker.terminate().success(), "the broker stops without an error");
    broker.restart();
    written.extend(produce(&client, &broker, "kept", first_timestamp));
    broker.kill();
    broker.restart();
    let count = written.len().to_string();
    let events = client.run("consume", &broker.bootstrap(), &[("topics", "kept"), ("count", &count)]);
    let read = counted(events.iter().filter(|event| event["event"] == "record").map(content_of));
    compare("librdkafka", &read, &counted(written));
}
