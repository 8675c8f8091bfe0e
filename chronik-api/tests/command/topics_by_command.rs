//! What `chronik topic` does only with chronik's brokers.

use crate::isolation::nodes::Nodes;
use chronik_proto_kafka::api::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use chronik_proto_kafka::api::describe_configs::{DescribeConfigsRequest, DescribeConfigsResource};
use chronik_proto_kafka::api::metadata::MetadataRequest;
use rustix::process::Signal;
use serde_json::{Value, json};
use std::path::Path;

fn started(count: usize) -> Nodes {
    let mut nodes = Nodes::new(count);
    nodes.configure("", None);
    nodes.start_all();
    nodes
}

fn json(nodes: &Nodes, line: &str) -> Value {
    serde_json::from_str(&nodes.run(&format!("{line} --json"), "")).expect("JSON")
}

#[tokio::test(flavor = "multi_thread")]
async fn the_minimum_of_replicas_in_sync_is_shown_as_changed_only_after_a_change() {
    const NAME: &str = "min.insync.replicas";
    let nodes = started(1);
    nodes.run("topic create t", "");
    let source = || json(&nodes, "topic describe t")["effective_configs"][NAME]["source"].clone();
    assert_eq!((source(), json(&nodes, "broker describe")), (json!("default"), json!({})));

    let resource = DescribeConfigsResource {
        resource_type: 2,
        resource_name: "t".into(),
        configuration_keys: Some(vec![NAME.into()]),
    };
    let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
    let answer = nodes.client(1).await.ask(request).await;
    assert_eq!(answer.results[0].configs[0].config_source, 3, "other clients get Kafka's answer");

    nodes.run("broker configure min.insync.replicas=1", "");
    assert_eq!(source(), "changed for all brokers");
}

#[test]
fn compact_waits_for_all_replicas() {
    let nodes = started(3);
    nodes.run("topic create t -p 2 -c cleanup.policy=compact", "");
    for (input, left) in [("a:1\na:2\na:3\n", "3\n"), ("a:4\na:5\n", "5\n")] {
        nodes.run("produce t -k :", input);
        assert_eq!(json(&nodes, "topic compact t --wait=1m")["compacted"], true);
        assert_eq!(nodes.records("t"), left);
        assert!(nodes.ids().all(|node| nodes.log(node).contains("the log was compacted")));
    }
}

#[test]
fn compact_fails_at_the_end_of_its_wait() {
    let nodes = started(1);
    nodes.run("topic create t -c cleanup.policy=compact", "");
    nodes.run("broker configure log.cleaner.io.max.bytes.per.second=1", "");
    nodes.run("produce t -k :", &"a:1\n".repeat(10_000));
    let why = nodes.try_run("topic compact t --wait=1s", "").expect_err("the rate is too low");
    assert!(why.contains("is not compacted after 1s") && why.contains("The request stays"), "{why}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_is_configured_just_after_the_controller_was_paused() {
    let nodes = started(3);
    nodes.run("topic create t", "");
    let metadata = nodes.client(1).await.ask(MetadataRequest::default()).await;
    let other = metadata.brokers.iter().find(|broker| broker.node_id != metadata.controller_id).expect("three nodes");
    nodes.process(metadata.controller_id as usize).signal(Signal::STOP);
    let line = format!("topic configure t retention.ms=1h --timeout 60 --bootstrap 127.0.0.1:{}", other.port);
    let said = crate::executable::run(Path::new("."), &[], &line).ok();
    assert!(said.out.contains("retention.ms = 3600000"), "{said:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_replicas_of_a_reassignment_are_marked() {
    let nodes = started(3);
    nodes.run("topic create t -p 3 -r 1 -c min.insync.replicas=1", "");
    let before = json(&nodes, "topic describe t");
    let partitions = before["partitions"].as_array().expect("a list");
    let on_first = partitions.iter().position(|it| it["replicas"] == json!([1])).expect("each node has one");
    assert_eq!(partitions[on_first].get("adding_replicas"), None);
    assert!(!nodes.run("topic describe t", "").contains("ADDING"));

    // A replica on a stopped node does not catch up.
    assert!(nodes.process(3).terminate(crate::executable::TIMEOUT).is_some());
    let moved = ReassignablePartition { partition_index: on_first as i32, replicas: Some(vec![3]) };
    let topics = vec![ReassignableTopic { name: "t".into(), partitions: vec![moved] }];
    let request = AlterPartitionReassignmentsRequest { topics, ..Default::default() };
    let answer = nodes.client(1).await.ask(request).await;
    assert_eq!(answer.responses[0].partitions[0].error_code, 0, "{answer:?}");
    nodes.wait("the reassignment is shown", || {
        let partition = &json(&nodes, "topic describe t")["partitions"][on_first];
        partition["replicas"] == json!([3, 1])
            && partition["adding_replicas"] == json!([3])
            && partition["removing_replicas"] == json!([1])
    });
    let table = nodes.run("topic describe t", "").split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(table.contains("REPLICAS ADDING REMOVING IN SYNC") && table.contains(" 1 3,1 3 1 1 "), "{table}");
}
