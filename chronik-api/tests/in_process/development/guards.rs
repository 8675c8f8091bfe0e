//! Where faults are refused.

use super::{AS_JSON, config, for_tests, http, http_with, with_faults};
use crate::broker::{try_run, try_run_with};
use chronik_api::config::{Config, Engine, SaslMechanism};
use chronik_api::faults::Options;
use serde_json::{Value, json};

const RULE: &str = r#"{"delay_ms": 1}"#;

#[tokio::test]
async fn an_ordinary_broker_has_no_routes() {
    let broker = try_run(config(), false).await.expect("it starts");
    assert_eq!(http_with(broker.address, "POST /faults", AS_JSON, RULE).await.0, 0);
    broker.stop().await;
}

#[tokio::test]
async fn web_pages_cannot_add_rules() {
    let broker = for_tests().await;
    for (headers, status) in [
        ("host: localhost\r\n", 415),
        ("host: localhost\r\ncontent-type: text/plain\r\n", 415),
        ("host: rebound.example:9092\r\ncontent-type: application/json\r\n", 403),
        ("content-type: application/json\r\n", 403),
        ("host: localhost\r\norigin: http://other.example\r\ncontent-type: application/json\r\n", 403),
    ] {
        for request in ["POST /faults", "POST /copies"] {
            assert_eq!(http_with(broker.address, request, headers, RULE).await.0, status, "{headers}");
        }
    }
    assert_eq!(http_with(broker.address, "GET /faults", "host: rebound.example\r\n", "").await.0, 403);
    assert_eq!(http_with(broker.address, "OPTIONS /faults", AS_JSON, "").await.0, 405);
    assert_eq!(http(broker.address, "GET /faults", Value::Null).await, json!([]));
    broker.stop().await;
}

#[tokio::test]
async fn own_names_and_addresses_are_accepted() {
    let mut config = config();
    config.kafka.advertise = Some("Kafka:9092".parse().expect("an address"));
    let broker = try_run_with(config, with_faults(Options::default())).await.expect("it starts");
    for host in ["kafka:9092", "localhost:1", "127.0.0.1", "[::1]:9092"] {
        let headers = format!("host: {host}\r\ncontent-type: application/json; charset=utf-8\r\n");
        assert_eq!(http_with(broker.address, "POST /faults", &headers, RULE).await.0, 201, "{host}");
    }
    broker.stop().await;
}

async fn refusal(config: Config) -> String {
    try_run_with(config, with_faults(Options::default())).await.err().expect("it is refused").to_string()
}

#[tokio::test]
async fn brokers_that_may_matter_are_refused() {
    let home = tempfile::tempdir().expect("a directory");
    let changed = |change: fn(&mut Config)| {
        let mut config = config();
        config.node.data_dir = home.path().into();
        change(&mut config);
        refusal(config)
    };
    assert!(changed(|it| it.authorization.enabled = true).await.contains("--faults cannot be used with authorization"));
    assert!(
        changed(|it| it.kafka.sasl.mechanisms.0 = vec![SaslMechanism::Plain]).await.contains("without TLS and SASL")
    );
    let far = changed(|it| it.cluster.voters.0 = vec!["1@node.invalid:9093".parse().expect("a voter")]).await;
    assert!(far.contains("cluster.voters has 1@node.invalid:9093"), "{far}");
}

#[tokio::test]
async fn only_data_that_began_with_faults_may_have_them() {
    let home = tempfile::tempdir().expect("a directory");
    let in_directory = |name: &str| {
        let mut config = config();
        (config.storage.engine, config.node.data_dir) = (Engine::Segment, home.path().join(name));
        config
    };
    try_run(in_directory("real"), false).await.expect("it starts").stop().await;
    assert!(refusal(in_directory("real")).await.contains("first used without it"));
    for _ in 0..2 {
        try_run_with(in_directory("trial"), with_faults(Options::default())).await.expect("it starts").stop().await;
    }
}
