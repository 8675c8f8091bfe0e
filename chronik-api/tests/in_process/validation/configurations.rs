//! The configurations of validation, and when they are refused.

use super::*;
use chronik_proto_kafka::api::create_topics::{CreatableTopic, CreatableTopicConfig, CreateTopicsRequest};
use chronik_proto_kafka::api::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};

/// Why a topic with these configurations is not created.
async fn refusal(client: &mut Client, configs: &[(&str, &str)]) -> String {
    let config =
        |(name, value): &(&str, &str)| CreatableTopicConfig { name: (*name).into(), value: Some((*value).into()) };
    let configs = configs.iter().map(config).collect();
    let topic =
        CreatableTopic { name: "new".into(), num_partitions: 1, replication_factor: 1, configs, ..Default::default() };
    let created = client.ask(CreateTopicsRequest { topics: vec![topic], ..Default::default() }).await.topics.remove(0);
    assert_eq!(ErrorCode(created.error_code), ErrorCode::INVALID_CONFIG);
    created.error_message.expect("a reason").to_string()
}

async fn refusal_of_change(client: &mut Client, topic: &str, name: &str, value: &str) -> String {
    let set = AlterableConfig { name: name.into(), config_operation: 0, value: Some(value.into()) };
    let resource = AlterConfigsResource { resource_type: 2, resource_name: topic.into(), configs: vec![set] };
    let request = IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
    client.ask(request).await.responses.remove(0).error_message.expect("a reason").to_string()
}

#[tokio::test]
async fn without_a_registry_validation_is_refused_with_the_remedy() {
    let broker = start(|_| {}).await;
    let mut client = Client::to(&broker).await;
    for config in [(VALUES, "id"), (KEYS, "full"), ("confluent.value.schema.validation", "true")] {
        assert!(refusal(&mut client, &[config]).await.contains("Set registry.listen"), "{config:?}");
    }
    // Tools write these defaults.
    client.create_topic("t", 1, &[(VALUES, "none"), ("confluent.key.schema.validation", "false")]).await;
    assert!(refusal_of_change(&mut client, "t", VALUES, "full").await.contains("Set registry.listen"));
    assert_stored(&client.produce("t", -1, sealed(batch(&["plain"]))).await, 0);
    broker.stop().await;
}

#[tokio::test]
async fn contradictions_and_internal_topics_are_refused() {
    let broker = start(with_registry).await;
    let mut client = Client::to(&broker).await;
    let switch = "confluent.value.schema.validation";
    for (configs, why) in [
        (&[(VALUES, "none"), (switch, "true")][..], "contradicts"),
        (&[(VALUES, "true")], "one of: none, id, full"),
        (&[("confluent.value.subject.name.strategy", "com.example.Own")], "one of: TopicNameStrategy"),
        (&[("confluent.schema.validation.context.name", ":.team:")], "such as .team"),
    ] {
        assert!(refusal(&mut client, configs).await.contains(why), "{configs:?}");
    }
    client.create_topic("t", 1, &[(VALUES, "full"), (switch, "true")]).await;
    let refused = refusal_of_change(&mut client, "t", switch, "false").await;
    assert!(refused.contains(&format!("chronik topic configure t --reset {switch}")), "{refused}");
    assert!(refused.contains(&format!("chronik topic configure t {switch}=false --reset {VALUES}")), "{refused}");
    while crate::producer::coordinator(&mut client, 0, "group").await.is_error() {}
    assert!(refusal_of_change(&mut client, "__consumer_offsets", VALUES, "id").await.contains("internal topic"));
    broker.stop().await;
}
