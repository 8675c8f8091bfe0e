//! `topics.create`.

use super::{config, values, write};
use crate::broker::{Client, Running, batch, sealed, try_run};
use chronik_api::config::{Config, Engine};
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::metadata::MetadataRequest;

fn with_topics(mut config: Config, topics: &[&str]) -> Config {
    config.topics.create.0 = topics.iter().map(|topic| topic.parse().expect("valid")).collect();
    config
}

/// `NAME:PARTITIONS` of each topic.
async fn listed(broker: &Running) -> Vec<String> {
    let topics = Client::to(broker).await.ask(MetadataRequest::default()).await.topics.into_iter();
    let mut listed: Vec<_> =
        topics.map(|it| format!("{}:{}", it.name.unwrap_or_default(), it.partitions.len())).collect();
    listed.sort();
    listed
}

#[tokio::test]
async fn missing_topics_are_created_and_others_stay() {
    let (mut config, home) = (config(), tempfile::tempdir().expect("a directory"));
    (config.storage.engine, config.node.data_dir, config.topics.default_partitions) =
        (Engine::Segment, home.path().into(), 4);
    let broker =
        try_run(with_topics(config.clone(), &["orders:3", "customers:1:compact"]), false).await.expect("it starts");
    assert_eq!(listed(&broker).await, ["customers:1", "orders:3"]);
    let mut client = Client::to(&broker).await;
    let without_key = client.produce("customers", -1, sealed(batch(&["a"]))).await;
    assert_eq!(ErrorCode(without_key.error_code), ErrorCode::INVALID_RECORD, "it is compacted");
    write(&mut client, &["a"]).await;
    broker.stop().await;

    let broker = try_run(with_topics(config, &["orders:9:compact", "new"]), false).await.expect("it starts");
    assert_eq!(listed(&broker).await, ["customers:1", "new:4", "orders:3"]);
    let mut client = Client::to(&broker).await;
    write(&mut client, &["b"]).await;
    assert_eq!(values(&mut client, "orders").await, ["a", "b"]);
    broker.stop().await;
}

#[tokio::test]
async fn a_topic_that_cannot_be_created_ends_the_start() {
    let mut config = with_topics(config(), &["large:11"]);
    config.limits.partitions = 10;
    let why = try_run(config, false).await.err().expect("it is refused").to_string();
    assert!(why.starts_with("topic large of topics.create cannot be created") && why.contains("10"), "{why}");
}
