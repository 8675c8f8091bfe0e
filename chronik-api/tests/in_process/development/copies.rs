//! Copies of a broker, over HTTP and in Rust.

use super::{AS_JSON, commit, committed, config, for_tests, http, http_with, join, values, with_faults, write};
use crate::broker::{Client, batch, idempotent, sealed, try_run_with};
use chronik_api::config::{ByteSize, Engine};
use chronik_api::faults::Options;
use chronik_api::testing::Broker;
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::metadata::MetadataRequest;
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::time::Duration;

async fn copy(original: SocketAddr, options: Value) -> SocketAddr {
    let started = http(original, "POST /copies", options).await;
    started["bootstrap"].as_str().and_then(|text| text.parse().ok()).expect("an address")
}

#[tokio::test]
async fn no_broker_sees_what_another_one_changes() {
    let broker = for_tests().await;
    let mut original = Client::to(&broker).await;
    let first_batch = sealed(idempotent(7, 0, 0, &["shared"]));
    original.produce("orders", -1, first_batch.clone()).await;
    let member = join(&mut original).await;
    assert_eq!(commit(&mut original, &member, 1).await, ErrorCode::NONE);
    http(broker.address, "POST /faults", json!({"api": "Fetch", "client_id": "none", "delay_ms": 1})).await;

    let addresses = [copy(broker.address, json!({})).await, copy(broker.address, json!({})).await];
    let (mut one, mut other) = (Client::at(addresses[0]).await, Client::at(addresses[1]).await);
    assert_eq!(one.ask(MetadataRequest::default()).await.brokers[0].port, i32::from(addresses[0].port()));
    assert_eq!(http(addresses[0], "GET /faults", Value::Null).await, json!([]), "rules are not copied");
    assert_eq!(one.produce("orders", -1, first_batch).await.base_offset, 0, "the copy knows the producers");
    write(&mut one, &["one"]).await;
    write(&mut original, &["original"]).await;
    other.create_topic("own", 1, &[]).await;
    assert_eq!(values(&mut one, "orders").await, ["shared", "one"]);
    assert_eq!(values(&mut other, "orders").await, ["shared"]);
    assert_eq!(values(&mut original, "orders").await, ["shared", "original"]);
    assert_eq!(ErrorCode(one.fetch("own", 0, 0).await.error_code), ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);

    // The copy has the offsets of the group, and does not wait for the original's member.
    assert_eq!(commit(&mut one, &member, 9).await, ErrorCode::UNKNOWN_MEMBER_ID);
    let own_member = join(&mut one).await;
    assert_eq!(commit(&mut one, &own_member, 2).await, ErrorCode::NONE);
    assert_eq!([committed(&mut one).await, committed(&mut other).await, committed(&mut original).await], [2, 1, 1]);

    assert_eq!(http_with(addresses[0], "POST /copies", AS_JSON, "").await.0, 409);
    http(broker.address, "DELETE /copies/1", Value::Null).await;
    assert!(one.is_closed().await);
    assert_eq!(http(broker.address, "GET /copies", Value::Null).await[0]["id"], 2);
    broker.stop().await;
    assert!(other.is_closed().await, "copies end with the original");
}

#[tokio::test]
async fn shared_records_count_once_and_an_ended_copy_frees_its_own() {
    let mut config = config();
    config.storage.memory.bytes = ByteSize::mib(1);
    let broker = try_run_with(config, with_faults(Options::default())).await.expect("it starts");
    let large = "x".repeat(400_000);
    let fill =
        async |address| Client::at(address).await.produce("orders", -1, sealed(batch(&[&large]))).await.error_code;
    assert_eq!(fill(broker.address).await, 0);
    let mut copies = Vec::new();
    for _ in 0..10 {
        copies.push(copy(broker.address, json!({})).await);
    }
    assert_eq!([fill(copies[0]).await, fill(copies[1]).await], [0, ErrorCode::KAFKA_STORAGE_ERROR.0]);
    http(broker.address, "DELETE /copies/1", Value::Null).await;
    assert_eq!(fill(copies[2]).await, 0);
    broker.stop().await;
}

#[tokio::test]
async fn a_copy_ends_after_its_last_client() {
    let broker = for_tests().await;
    let running = async || http(broker.address, "GET /copies", Value::Null).await.as_array().expect("a list").len();
    let mut client = Client::at(copy(broker.address, json!({"idle_ms": 1000})).await).await;
    assert_eq!(write(&mut client, &["a"]).await, ErrorCode::NONE);
    tokio::time::sleep(Duration::from_millis(2_200)).await;
    assert_eq!(running().await, 1, "an idle client keeps it");
    drop(client);
    let ended = async {
        while running().await > 0 {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), ended).await.expect("it ends");
    broker.stop().await;
}

#[tokio::test]
async fn copies_take_the_given_ports() {
    let port = chronik_kit::ports::free_port().expect("a free port");
    let options = Options { copy_ports: Some(port..=port), shared: None };
    let broker = try_run_with(config(), with_faults(options)).await.expect("it starts");
    assert_eq!(copy(broker.address, json!({})).await.port(), port);
    let (status, why) = http_with(broker.address, "POST /copies", AS_JSON, "").await;
    assert!(status == 409 && why.to_string().contains("No port of --copy-ports is free"), "{why}");
    assert_eq!(http_with(broker.address, "POST /copies", AS_JSON, r#"{"port": 1}"#).await.0, 400);
    http(broker.address, "DELETE /copies", Value::Null).await;
    let published = http(broker.address, "POST /copies", json!({"port": port, "advertise": "outside:7"})).await;
    assert_eq!((&published["bootstrap"], &published["port"]), (&json!("outside:7"), &json!(port)));
    let nodes = Client::at((broker.address.ip(), port).into()).await.ask(MetadataRequest::default()).await.brokers;
    assert_eq!((&*nodes[0].host, nodes[0].port), ("outside", 7));
    broker.stop().await;
}

#[tokio::test]
async fn a_broker_with_files_says_how_to_get_copies() {
    let (mut config, home) = (config(), tempfile::tempdir().expect("a directory"));
    (config.storage.engine, config.node.data_dir) = (Engine::Segment, home.path().into());
    let broker = try_run_with(config, with_faults(Options::default())).await.expect("it starts");
    let (status, why) = http_with(broker.address, "POST /copies", AS_JSON, "").await;
    assert!(status == 409 && why.to_string().contains("storage.engine=memory"), "{why}");
    broker.stop().await;
}

#[tokio::test]
async fn a_rust_test_has_a_broker_with_copies_and_faults() {
    let connect = async |broker: &Broker| Client::at(broker.bootstrap().parse().expect("an address")).await;
    let original = Broker::start_with(|config| config.topics.create.0.push("orders".parse().expect("valid")));
    write(&mut connect(&original).await, &["a"]).await;
    let copy = original.copy();
    drop(original);
    let (mut client, fault) = (connect(&copy).await, copy.add_fault(r#"{"api": "Produce", "error": 7}"#));
    assert_eq!([write(&mut client, &["x"]).await.0, write(&mut client, &["b"]).await.0], [7, 0]);
    assert_eq!((copy.hits(fault), values(&mut client, "orders").await), (1, vec!["a".into(), "b".into()]));
    drop(copy);
    assert!(client.is_closed().await);
}

/// Registers a schema without a check of compatibility, and returns its id.
fn register(url: &str, schema: &str) -> Value {
    let body = json!({ "schema": json!(schema).to_string() }).to_string();
    let request = chronik_kit::http::Request::new(&format!("POST /subjects/{schema}/versions")).json(&body);
    let response = request.send(url.strip_prefix("http://").expect("a URL")).expect("a response");
    serde_json::from_str::<Value>(&response.body).expect("JSON")["id"].clone()
}

#[test]
fn a_copy_has_the_schemas_of_the_original_in_a_registry_of_its_own() {
    let original = Broker::start_with_registry();
    assert_eq!(register(original.registry(), "int"), 1);
    let copy = original.copy();
    assert_eq!([register(copy.registry(), "long"), register(copy.registry(), "int")], [2, 1]);
    assert_eq!(register(original.registry(), "string"), 2);
}

#[tokio::test]
async fn a_copy_does_not_try_to_open_the_port_for_records() {
    let mut config = config();
    let port = chronik_kit::ports::free_port().expect("a port");
    config.http.listen = format!("127.0.0.1:{port}").parse().ok();
    let broker = try_run_with(config, with_faults(Options::default())).await.expect("it starts");
    // The original has the port, so the copy would not start.
    assert_ne!(copy(broker.address, json!({})).await, broker.address);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_registry_of_a_copy_takes_one_of_the_given_ports_and_keeps_the_copy_running() {
    let first = chronik_kit::ports::free_block().expect("some are free").start;
    let options = Options { copy_ports: Some(first..=first + 3), shared: None };
    let broker = try_run_with(config(), with_faults(options)).await.expect("it starts");
    let mut copies = Vec::new();
    for _ in 0..2 {
        copies.push(http(broker.address, "POST /copies", json!({"registry": true, "idle_ms": 60_000})).await);
    }
    let urls: Vec<&str> = copies.iter().map(|copy| copy["registry"].as_str().expect("a URL")).collect();
    let mut ports: Vec<u16> = urls.iter().filter_map(|url| url.rsplit(':').next()?.parse().ok()).collect();
    ports.extend(copies.iter().filter_map(|copy| copy["port"].as_u64()).map(|port| port as u16));
    ports.sort_unstable();
    assert_eq!(ports, Vec::from_iter(first..=first + 3));
    assert_eq!(http_with(broker.address, "POST /copies", AS_JSON, r#"{"registry": true}"#).await.0, 409);

    http(broker.address, "DELETE /copies", Value::Null).await;
    let copy = http(broker.address, "POST /copies", json!({"registry": true, "idle_ms": 2_000})).await;
    for _ in 0..30 {
        assert_eq!(register(copy["registry"].as_str().expect("a URL"), "int"), 1);
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert_eq!(http(broker.address, "POST /copies", json!({})).await.get("registry"), None);
    broker.stop().await;
}
