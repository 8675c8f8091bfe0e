//! Tests of `flush.messages`, of `flush.ms`, and of a change from `replicated` to `fsync`. The metrics show what is synced.

use crate::broker::{Client, Running, batch, sealed, start};
use chronik_api::config::{Durability, Engine};
use chronik_proto_kafka::api::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use std::time::{Duration, Instant};

/// Much longer than a sync takes.
const TIMEOUT: Duration = Duration::from_secs(60);
const BROKER: i8 = 4;
const TOPIC: i8 = 2;

/// The synced end offset of partition 0.
async fn durable_end(broker: &Running, topic: &str) -> u64 {
    let metrics = broker.metrics().await;
    let of_topic = format!("topic=\"{topic}\"");
    let line = metrics
        .lines()
        .find(|line| line.starts_with("chronik_partition_durable_end_offset{") && line.contains(&of_topic))
        .unwrap_or_else(|| panic!("{topic} has no durable end in {metrics}"));
    line.rsplit_once(' ').and_then(|(_, value)| value.parse::<f64>().ok()).expect("a number") as u64
}

async fn set(client: &mut Client, kind: i8, resource: &str, name: &str, value: &str) {
    let config = AlterableConfig { name: name.into(), config_operation: 0, value: Some(value.to_owned().into()) };
    let resource = AlterConfigsResource { resource_type: kind, resource_name: resource.into(), configs: vec![config] };
    let request = IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false };
    let answer = client.ask(request).await.responses.remove(0);
    assert_eq!(answer.error_code, 0, "{:?}", answer.error_message);
}

/// Produces two records and checks that both are synced when they are acknowledged.
async fn is_synced_when_acknowledged(broker: &Running, client: &mut Client, topic: &str, acks: i16) {
    let produced = client.produce(topic, acks, sealed(batch(&["a", "b"]))).await;
    assert_eq!(produced.error_code, 0);
    let end = u64::try_from(produced.base_offset).expect("an offset") + 2;
    assert_eq!(durable_end(broker, topic).await, end, "{topic}, acks={acks}");
}

#[tokio::test]
async fn records_are_synced_as_configured_for_the_topic_or_the_cluster() {
    let home = tempfile::tempdir().expect("a directory");
    let data_dir = home.path().to_owned();
    let broker = start(|config| {
        config.storage.engine = Engine::Segment;
        config.node.data_dir = data_dir;
        config.admin.enabled = true;
        config.admin.listen.port = 0;
        config.topics.durability = Durability::Replicated;
    })
    .await;
    let mut client = Client::to(&broker).await;

    client.create_topic("each", 1, &[("flush.messages", "1")]).await;
    for acks in [1, -1, 1, -1] {
        is_synced_when_acknowledged(&broker, &mut client, "each", acks).await;
    }

    // The second record of a batch reaches the limit.
    client.create_topic("pairs", 1, &[("flush.messages", "2")]).await;
    is_synced_when_acknowledged(&broker, &mut client, "pairs", -1).await;

    // Open partitions apply changes of the topic's configuration and of the defaults.
    client.create_topic("later", 1, &[]).await;
    assert_eq!(client.produce("later", -1, sealed(batch(&["a"]))).await.error_code, 0);
    set(&mut client, TOPIC, "later", "flush.messages", "1").await;
    is_synced_when_acknowledged(&broker, &mut client, "later", -1).await;
    client.create_topic("default", 1, &[]).await;
    set(&mut client, BROKER, "", "log.flush.interval.messages", "1").await;
    is_synced_when_acknowledged(&broker, &mut client, "default", 1).await;
    set(&mut client, BROKER, "", "log.flush.interval.messages", "1000000").await;

    for (topic, kind, resource) in [("own", TOPIC, "own"), ("inherited", BROKER, "")] {
        client.create_topic(topic, 1, &[]).await;
        assert_eq!(client.produce(topic, -1, sealed(batch(&["a"]))).await.error_code, 0);
        set(&mut client, kind, resource, "chronik.durability", "fsync").await;
        is_synced_when_acknowledged(&broker, &mut client, topic, -1).await;
        set(&mut client, kind, resource, "chronik.durability", "replicated").await;
    }

    client.create_topic("soon", 1, &[("flush.ms", "50")]).await;
    for end in 1..=3 {
        assert_eq!(client.produce("soon", -1, sealed(batch(&["a"]))).await.error_code, 0);
        let began = Instant::now();
        while durable_end(&broker, "soon").await < end {
            assert!(began.elapsed() < TIMEOUT, "record {end} stays unsynced");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
    broker.stop().await;
}
