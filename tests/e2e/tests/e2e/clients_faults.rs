//! Real clients go through each fault of `chronik serve --faults`. A broker has many copies.

use chronik_e2e::broker::{Broker, SHORT_GROUP_TIMES};
use chronik_e2e::client::{Client, chronik, client, values};
use chronik_e2e::dev::Dev;
use chronik_e2e::http::request;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(120);

/// A rule that must hit twice, unless it lasts for a time.
fn twice(mut rule: Value) -> Value {
    if rule["for_ms"].is_null() {
        rule["times"] = 2.into();
    }
    rule
}

/// Waits until the only rule is done, checks its hits, and removes it.
fn wait_until_done(address: &str) {
    let end = Instant::now() + TIMEOUT;
    loop {
        let rule = request(address, "GET /faults", &Value::Null)[0].take();
        if rule["done"] == true {
            assert!(rule["for_ms"].is_number() || rule["hits"] == 2, "{rule}");
            request(address, "DELETE /faults", &Value::Null);
            return;
        }
        assert!(Instant::now() < end, "the rule is not done: {rule}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// Lets an idempotent producer write one record, whose value begins with `prefix`.
fn produce_one(client: &Client, bootstrap: &str, prefix: &str) {
    let now = std::time::UNIX_EPOCH.elapsed().expect("after 1970").as_millis().to_string();
    let options = [
        ("topic", "orders"),
        ("codec", "none"),
        ("prefix", prefix),
        ("count", "1"),
        ("first-timestamp", &now),
        ("idempotent", "true"),
    ];
    let events = client.run("produce", bootstrap, &options);
    assert_eq!(events.last().map(|event| &event["count"]), Some(&json!(1)), "{}: {events:?}", client.name);
}

/// The part of each value before its first dash.
fn prefixes(bootstrap: &str) -> Vec<String> {
    values(bootstrap, "orders").lines().filter_map(|line| Some(line.split_once('-')?.0.to_owned())).collect()
}

fn producer_survives(client: &Client, address: &str) {
    let faults = [
        ("error", json!({"error": "NOT_ENOUGH_REPLICAS"})),
        ("request", json!({"lose": "request"})),
        ("response", json!({"lose": "response"})),
        ("outage", json!({"lose": "request", "for_ms": 500})),
        ("leader", json!({"leader_change": true})),
        ("delay", json!({"delay_ms": 200})),
    ];
    let mut expected = Vec::new();
    for (name, mut rule) in faults {
        rule["api"] = "Produce".into();
        request(address, "POST /faults", &twice(rule));
        // A delay causes no second attempt.
        for _ in 0..if name == "delay" { 2 } else { 1 } {
            produce_one(client, address, name);
            expected.push(name);
        }
        wait_until_done(address);
    }
    assert_eq!(prefixes(address), expected, "{}: each record is there once", client.name);
}

fn consumer_survives(client: &Client, address: &str) {
    let member = client.start("group", address, &[("group", "readers"), ("topics", "read")]);
    member.wait_for_partitions(1);
    let faults = [
        json!({"api": "Fetch", "topic": "read", "error": "KAFKA_STORAGE_ERROR"}),
        json!({"api": "Fetch", "leader_change": true}),
        json!({"api": "Fetch", "lose": "request"}),
        json!({"api": "Fetch", "lose": "response"}),
        json!({"api": "Fetch", "delay_ms": 200}),
        json!({"api": "Heartbeat", "group": "readers", "error": "REBALANCE_IN_PROGRESS"}),
        json!({"group": "readers", "expire_member": true}),
        json!({"lose": "request", "for_ms": 1000}),
    ];
    for (number, rule) in faults.into_iter().enumerate() {
        request(address, "POST /faults", &twice(rule.clone()));
        wait_until_done(address);
        let value = format!("after fault {number}");
        chronik(address, &["produce", "read"], &format!("{value}\n"));
        let is_read = |event: &Value| event["value"] == value && event["offset"] == number;
        member.wait_for(&format!("the record after {rule}"), |events| events.iter().any(is_read).then_some(()));
    }
    member.leave();
}

/// The run is repeated on two copies of one broker, with the same expectations.
fn survives_each_fault(name: &'static str) {
    let Some(client) = client(name) else { return };
    let broker = Broker::with_faults(&[&SHORT_GROUP_TIMES[..], &["topics.create=orders,read"]].concat());
    std::thread::scope(|scope| {
        for survives in [producer_survives, consumer_survives].repeat(2) {
            let copy = request(&broker.bootstrap(), "POST /copies", &json!({}));
            let client = &client;
            scope.spawn(move || survives(client, copy["bootstrap"].as_str().expect("an address")));
        }
    });
}

macro_rules! clients {
    ($($test:ident: $name:literal,)*) => {$(
        #[test]
        #[ignore = "run by tests/run"]
        fn $test() {
            survives_each_fault($name);
        }
    )*};
}

clients! {
    java_survives_each_fault: "java",
    librdkafka_survives_each_fault: "librdkafka",
    sarama_survives_each_fault: "sarama",
    kafkajs_survives_each_fault: "kafkajs",
}

#[test]
#[ignore = "run by tests/run"]
fn in_a_cluster_the_leader_really_changes() {
    let Some(client) = client("librdkafka") else { return };
    let dev = Dev::start(&["--faults", "--set", "topics.create=orders:1:3"]);
    let nodes = dev.nodes();
    let partition = || {
        let described = chronik(nodes[0], &["topic", "describe", "orders", "--json"], "");
        serde_json::from_str::<Value>(&described).expect("JSON")["partitions"][0].take()
    };
    let before = partition();
    assert_eq!(before["replicas"].as_array().map(Vec::len), Some(3), "{before}");
    let leader = nodes[before["leader"].as_u64().expect("a leader") as usize - 1];
    request(leader, "POST /faults", &json!({"api": "Produce", "leader_change": true}));
    // The command watches its nodes all the time, and must not use up a rule.
    request(nodes[0], "POST /faults", &json!({"api": "DescribeQuorum", "lose": "request"}));
    produce_one(&client, nodes[0], "moved");
    assert_ne!(partition()["leader"], before["leader"]);
    assert_eq!(prefixes(nodes[0]), ["moved"]);
    std::thread::sleep(Duration::from_millis(600));
    let rules = request(nodes[0], "GET /faults", &Value::Null);
    assert_eq!(rules.as_array().and_then(|rules| rules.last()).map(|rule| &rule["hits"]), Some(&json!(0)));
}

/// The times are printed, not asserted.
#[test]
#[ignore = "run by tests/run"]
fn a_hundred_copies_share_a_hundred_megabytes() {
    const COPIES: u64 = 100;
    let broker = Broker::with_faults(&["topics.create=orders:10,own"]);
    let original = broker.bootstrap();
    chronik(&original, &["produce", "orders"], &format!("{}\n", "x".repeat(1_000)).repeat(100_000));
    // Each copy then also has the 50 partitions of the groups.
    chronik(&original, &["group", "reset-offsets", "readers", "--topic", "orders", "--to-end"], "");
    let start_copies = || -> (Vec<Duration>, Vec<Value>) {
        let timed = |_| (Instant::now(), request(&original, "POST /copies", &json!({})));
        (0..COPIES).map(timed).map(|(began, copy)| (began.elapsed(), copy)).unzip()
    };
    let before = broker.resident_bytes();
    let (mut times, copies) = start_copies();
    let each = broker.resident_bytes().saturating_sub(before) / COPIES;
    times.sort();
    println!(
        "a copy takes {each} bytes, and {:?} (median), at most {:?}",
        times[times.len() / 2],
        times[times.len() - 1]
    );
    assert!(each < 2_000_000, "a copy takes {each} bytes");

    let addresses: Vec<&str> = copies.iter().step_by(33).filter_map(|copy| copy["bootstrap"].as_str()).collect();
    addresses.iter().for_each(|address| drop(chronik(address, &["produce", "own"], &format!("{address}\n"))));
    addresses.iter().for_each(|address| assert_eq!(values(address, "own"), format!("{address}\n")));
    assert_eq!(values(&original, "own"), "");
    assert_eq!(values(addresses[3], "orders").len(), 100_100_000);

    // Copies that have ended leave nothing behind.
    let before = broker.resident_bytes();
    for _ in 0..4 {
        request(&original, "DELETE /copies", &Value::Null);
        start_copies();
    }
    let grown = broker.resident_bytes().saturating_sub(before);
    assert!(grown < each * COPIES, "400 ended copies have left {grown} bytes");
}
