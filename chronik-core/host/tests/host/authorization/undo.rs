//! The rights to list, restore and erase what is kept of topics.

use super::apis::{NO_TOPIC, Row, T, row, shown};
use super::broker::TestBroker;
use chronik_core::ids::TopicId;
use chronik_core::metadata::undo::{Command, Restore, UNDO};
use chronik_core::security::Operation::{self, *};
use chronik_core::security::Resource::{self, Cluster};
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::describe_configs::{DescribeConfigsRequest, DescribeConfigsResource};
use chronik_proto_kafka::api::incremental_alter_configs::*;

fn set(name: &str, value: &str) -> IncrementalAlterConfigsRequest {
    let configs = vec![AlterableConfig { name: name.into(), config_operation: 0, value: Some(value.into()) }];
    let resource = AlterConfigsResource { resource_type: 2, resource_name: "t".into(), configs };
    IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false }
}

pub fn rows() -> Vec<Row> {
    let id = TopicId([7; 16]);
    let command = |needs: &[(Operation, Resource<'static>)], command: Command, done| {
        let needs: Vec<_> = needs.iter().map(|(operation, resource)| (*operation, *resource, NO_TOPIC)).collect();
        row(&needs, 1, set(UNDO, &command.to_string()), |answer| answer.responses[0].error_code, done)
    };
    let (restore, replace) = (Restore::default(), Restore { replaces: true, allows_loss: false });
    let list =
        DescribeConfigsResource { resource_type: 4, configuration_keys: Some(vec![UNDO.into()]), ..Default::default() };
    let list = DescribeConfigsRequest { resources: vec![list], ..Default::default() };
    let mut listing = row(
        &[(Describe, T, NO_TOPIC)],
        4,
        list,
        |it| shown(!it.results[0].configs.is_empty(), NO_TOPIC),
        ErrorCode::NONE,
    );
    let ask = std::rc::Rc::new(listing.ask);
    listing.ask = Box::new(move |broker| {
        let ask = ask.clone();
        Box::pin(async move {
            broker.ask("admin", 1, &set("retention.bytes", "1000000000")).await;
            ask(broker).await
        })
    });
    let (not_kept, done) = (ErrorCode::RESOURCE_NOT_FOUND, ErrorCode::NONE);
    vec![
        listing,
        command(&[(Create, T), (Delete, T)], Command::Restore(id, restore), not_kept),
        command(&[(Create, Cluster), (Delete, Cluster)], Command::Restore(id, restore), not_kept),
        command(&[(Create, T), (Delete, T)], Command::Restore(id, replace), not_kept),
        command(&[(AlterConfigs, T)], Command::RestoreRecords(id), not_kept),
        command(&[(Delete, T)], Command::Erase(id), done),
        command(&[(Delete, Cluster)], Command::EraseRecords(id), done),
        command(&[(ClusterAction, Cluster)], Command::Hide(id, Vec::new()), done),
    ]
}

#[tokio::test]
async fn commands_are_in_the_audit_log() {
    let broker = TestBroker::start(false).await;
    let erase = Command::Erase(TopicId([7; 16])).to_string();
    assert_eq!(broker.audited("tester", 1, &set(UNDO, &erase)).await, [(Delete, "t".into(), false)]);
    let changes = broker.events("admin", 1, &set(UNDO, &erase)).await.into_iter().filter_map(|event| event.change);
    assert_eq!(changes.map(|change| (change.name, change.after)).collect::<Vec<_>>(), [(UNDO.into(), Some(erase))]);
}
