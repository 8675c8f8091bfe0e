//! Each API as clients with different rights see it. [`apis`] has a row for each right that an API needs. The rows must
//! correspond to the table that the documentation shows ([`chronik_kafka::rights`]), and that to the handlers.

mod actions;
mod apis;
pub mod broker;
mod callers;
mod kerberos;
mod operations;
mod schemas;
mod share_and_streams;

use apis::{Need, Row};
use broker::TestBroker;
use chronik_core::security::{Operation, Resource, ResourceKind};
use chronik_kafka::rights::RIGHTS;
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::delete_topics::{DeleteTopicState, DeleteTopicsRequest};
use chronik_proto_kafka::api::fetch::{FetchPartition, FetchRequest, FetchTopic};
use chronik_proto_kafka::api::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use chronik_proto_kafka::api::metadata::{MetadataRequest, MetadataRequestTopic, MetadataResponseTopic};
use std::collections::{BTreeMap, BTreeSet};

#[tokio::test]
async fn every_api_needs_exactly_the_rights_in_its_rows() {
    let broker = TestBroker::start(false).await;
    let t = chronik_proto_kafka::Uuid(broker.broker.metadata.image().topic("t").expect("created").id.0);
    for row in apis::rows().into_iter().chain(share_and_streams::rows(t)).chain(operations::rows()) {
        let Row { name, needs, done, ask } = &row;
        let all: Vec<_> = needs.iter().map(|need| (true, need.operation, need.resource)).collect();
        for (at, Need { operation, resource, refused }) in needs.iter().enumerate() {
            let mut rules = all.clone();
            rules.remove(at);
            broker.set_rules("tester", &rules).await;
            assert_eq!(ask(&broker).await, *refused, "{name} without {operation} on {resource:?}");
            rules = all.clone();
            rules.push((false, *operation, *resource));
            broker.set_rules("tester", &rules).await;
            assert_eq!(ask(&broker).await, *refused, "{name} with a rule that denies {operation} on {resource:?}");
        }
        broker.set_rules("somebody-else", &all).await;
        if let Some(need) = needs.first() {
            assert_eq!(ask(&broker).await, need.refused, "{name} with the rights of another client");
        }
        broker.set_rules("tester", &all).await;
        assert_eq!(ask(&broker).await, *done, "{name} with exactly the rights that it needs");
    }
}

#[test]
fn every_documented_right_has_a_row() {
    type Rights = BTreeSet<(Operation, ResourceKind)>;
    let mut tested: BTreeMap<i16, Rights> = BTreeMap::new();
    for Row { name, needs, .. } in apis::rows().into_iter().chain(share_and_streams::rows(Default::default())) {
        let rights = needs.iter().map(|need| (need.operation, need.resource.kind()));
        let api = chronik_kafka::handlers::APIS.iter().find(|api| api.name == name).expect("served");
        tested.entry(api.key).or_default().extend(rights);
    }
    let documented: BTreeMap<i16, Rights> = RIGHTS
        .iter()
        .map(|(key, rights)| (*key, rights.iter().map(|right| (right.operation, right.kind)).collect()))
        .collect();
    assert_eq!(tested, documented);
}

fn metadata(topics: Option<&[&str]>) -> MetadataRequest {
    let topic = |name: &&str| MetadataRequestTopic { name: Some((*name).into()), ..Default::default() };
    let topics = topics.map(|names| names.iter().map(topic).collect());
    MetadataRequest { topics, allow_auto_topic_creation: false, ..Default::default() }
}

#[tokio::test]
async fn the_existence_of_topics_is_hidden_from_clients_that_may_not_describe_them() {
    let broker = TestBroker::start(false).await;
    broker.set_rules("tester", &[(true, Operation::Describe, Resource::Topic("t"))]).await;
    let id = broker.broker.metadata.image().topic("secret").expect("created").id;
    let answer = broker.ask("tester", 13, &metadata(Some(&["t", "secret", "absent"]))).await;
    let shown = |topic: &MetadataResponseTopic| (topic.error_code, topic.topic_id.0 != [0; 16], topic.partitions.len());
    let refused = (ErrorCode::TOPIC_AUTHORIZATION_FAILED.0, false, 0);
    assert_eq!(answer.topics.iter().map(shown).collect::<Vec<_>>(), [(0, true, 1), refused, refused]);
    let all = broker.ask("tester", 13, &metadata(None)).await.topics;
    assert_eq!(all.iter().map(|topic| topic.name.as_deref()).collect::<Vec<_>>(), [Some("t")]);
    let by_id = MetadataRequestTopic { topic_id: chronik_proto_kafka::Uuid(id.0), ..Default::default() };
    let answer = broker.ask("tester", 13, &MetadataRequest { topics: Some(vec![by_id]), ..metadata(None) }).await;
    let named = (answer.topics[0].error_code, answer.topics[0].name.clone());
    assert_eq!(named, (ErrorCode::TOPIC_AUTHORIZATION_FAILED.0, None), "an id does not give the name away");
    // The same for every API that names a topic.
    for row in apis::of_topics() {
        broker.set_rules("tester", &[]).await;
        let (existing, absent) = (row("secret", &broker).await, row("absent", &broker).await);
        assert_eq!((existing, absent), (ErrorCode::TOPIC_AUTHORIZATION_FAILED, ErrorCode::TOPIC_AUTHORIZATION_FAILED));
    }
}

#[tokio::test]
async fn resources_without_acls_are_open_if_the_configuration_says_so() {
    let broker = TestBroker::start(true).await;
    let code = async |topic| broker.ask("tester", 13, &metadata(Some(&[topic]))).await.topics[0].error_code;
    assert_eq!(code("t").await, 0);
    broker.set_rules("somebody-else", &[(true, Operation::Read, Resource::Topic("t"))]).await;
    assert_eq!(code("t").await, ErrorCode::TOPIC_AUTHORIZATION_FAILED.0, "there is an ACL now, for somebody else");
    assert_eq!(code("secret").await, 0);
}

#[tokio::test]
async fn super_users_may_do_everything() {
    let broker = TestBroker::start(false).await;
    broker.set_rules("admin", &[(false, Operation::Describe, Resource::Topic("t"))]).await;
    assert_eq!(broker.ask("admin", 13, &metadata(Some(&["t"]))).await.topics[0].error_code, 0);
}

#[tokio::test]
async fn a_fetch_that_waits_is_in_the_audit_log_once() {
    let broker = TestBroker::start(false).await;
    let partitions = vec![FetchPartition { partition_max_bytes: 1, ..Default::default() }];
    let topics = vec![FetchTopic { topic: "t".into(), partitions, ..Default::default() }];
    let request = FetchRequest { max_wait_ms: 50, min_bytes: 1, max_bytes: 1, topics, ..Default::default() };
    broker.set_rules("tester", &[(true, Operation::Read, Resource::Topic("t"))]).await;
    assert_eq!(broker.audited("tester", 12, &request).await, [(Operation::Read, "t".into(), true)]);
    broker.set_rules("tester", &[]).await;
    assert_eq!(broker.audited("tester", 12, &request).await, [(Operation::Read, "t".into(), false)]);
}

#[tokio::test]
async fn a_refused_deletion_is_in_the_audit_log() {
    let broker = TestBroker::start(false).await;
    let named = DeleteTopicState { name: Some("secret".into()), ..Default::default() };
    let request = DeleteTopicsRequest { topics: vec![named], ..Default::default() };
    let refused = |operation| (operation, "secret".to_owned(), false);
    assert_eq!(broker.audited("tester", 6, &request).await, [refused(Operation::Describe)]);
    broker.set_rules("tester", &[(true, Operation::Describe, Resource::Topic("secret"))]).await;
    assert!(broker.audited("tester", 6, &request).await.contains(&refused(Operation::Delete)));
}

#[tokio::test]
async fn changed_configurations_are_in_the_audit_log_with_both_values() {
    let broker = TestBroker::start(false).await;
    let alter = |validate_only| {
        let value = Some("User:tester".into());
        let configs = vec![AlterableConfig { name: "super.users".into(), config_operation: 0, value }];
        let resource = AlterConfigsResource { resource_type: 4, resource_name: "".into(), configs };
        IncrementalAlterConfigsRequest { resources: vec![resource], validate_only }
    };
    let cluster = || "kafka-cluster".to_owned();
    broker.set_rules("tester", &[(true, Operation::AlterConfigs, Resource::Cluster)]).await;
    let refused = [(Operation::AlterConfigs, cluster(), true), (Operation::Alter, cluster(), false)];
    assert_eq!(broker.audited("tester", 1, &alter(false)).await, refused);
    let changes = async |validate_only| {
        let events = broker.events("admin", 1, &alter(validate_only)).await;
        let changes = events.into_iter().filter_map(|event| event.change);
        changes.map(|change| (change.name, change.before, change.after)).collect::<Vec<_>>()
    };
    assert_eq!(changes(true).await, []);
    assert_eq!(changes(false).await, [("super.users".to_owned(), None, Some("User:tester".to_owned()))]);
}
