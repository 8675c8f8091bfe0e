//! A cluster whose files have no `[topics]`.

use crate::executable::Run;
use crate::isolation::nodes::Nodes;
use crate::sent_back::{ACCEPTED, BROKER, TOPIC, describe, replace, set};
use chronik_kit::broker::is_ready;
use chronik_proto_kafka::api::metadata::{MetadataRequest, MetadataRequestTopic};
use serde_json::{Value, json};
use std::fs;

const MIN: &str = "min.insync.replicas";

/// Node 1 votes alone, so it stays the controller without the others.
fn started(keys: &str) -> Nodes {
    let mut nodes = Nodes::new(3);
    nodes.configure(keys, None);
    for node in nodes.ids() {
        let path = nodes.path(node, "chronik.toml");
        let mut text = fs::read_to_string(&path).expect("it was written");
        text = text.replace("topics = { default_replication_factor = 3, min_insync_replicas = 2 }", "");
        for other in [2, 3] {
            text = text.replace(&format!(", \"{other}@{}\"", nodes.address(other, 2)), "");
        }
        fs::write(path, text).expect("written");
        nodes.start_without_bootstrap(node, if node == 1 { &["--bootstrap"] } else { &[] });
    }
    nodes.wait("all nodes are ready", || nodes.ids().all(|node| is_ready(&nodes.address(node, 1).to_string())));
    nodes
}

fn json(nodes: &Nodes, line: &str) -> Value {
    serde_json::from_str(&nodes.try_run(&format!("{line} --json"), "").unwrap_or_default()).unwrap_or_default()
}

/// The replicas of the first partition, and the topic's minimum with its source.
fn shape(nodes: &Nodes, topic: &str) -> Value {
    let shown = json(nodes, &format!("topic describe {topic}"));
    let min = &shown["effective_configs"][MIN];
    json!([shown["partitions"][0]["replicas"].as_array().map(Vec::len), min["value"], min["source"]])
}

fn wait_for_shape(nodes: &Nodes, topic: &str, replicas: usize, min: &str) {
    let what = format!("{topic} has {replicas} replicas, and needs {min}");
    nodes.wait(&what, || shape(nodes, topic) == json!([replicas, min, "default"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn topics_have_three_replicas_and_need_two_of_them() {
    let nodes = started("groups = { offsets_partitions = 1, initial_rebalance_delay_ms = 0 }");
    nodes.run("topic create t", "");
    nodes.run("topic create single -r 1", "");
    let topics = Some(vec![MetadataRequestTopic { name: Some("automatic".into()), ..Default::default() }]);
    nodes.client(2).await.ask(MetadataRequest { topics, allow_auto_topic_creation: true, ..Default::default() }).await;
    nodes.run("produce t", "first\n");
    nodes.run("consume t --group g --from-beginning --max-messages 1", "");
    for topic in ["t", "automatic", "__consumer_offsets"] {
        wait_for_shape(&nodes, topic, 3, "2");
    }
    wait_for_shape(&nodes, "single", 1, "1");
    let status = json(&nodes, "cluster status");
    assert_eq!([&status["unreplicated_topics"], &status["unreplicated_examples"]], [&json!(1), &json!(["single"])]);

    nodes.settled("t").await;
    nodes.stop(3);
    nodes.run("produce t", "second\n");
    let said = nodes.command("cluster health --can-stop 2").run().all();
    assert!(said.contains("t-0") && said.contains("fewer in-sync replicas than min.insync.replicas"), "{said}");
    nodes.stop(2);
    nodes.wait("the leader refuses acks=all", || {
        let metrics = chronik_kit::http::Request::get("/metrics").send(nodes.address(1, 1)).map(|it| it.body);
        metrics.is_ok_and(|all| all.contains("chronik_under_min_isr_partitions 3"))
    });
    assert_eq!(nodes.records("t"), "first\nsecond\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn topics_begin_without_a_cordoned_node_and_keep_their_defaults_when_a_tool_sends_them_back() {
    let nodes = started("groups = { offsets_partitions = 1, initial_rebalance_delay_ms = 0 }");
    nodes.run("broker configure --node 3 cordoned.log.dirs=*", "");
    nodes.run("topic create t", "");
    nodes.run("topic create chosen -r 2", "");
    nodes.run("produce t", "first\n");
    nodes.run("consume t --group g --from-beginning --max-messages 1", "");
    for topic in ["t", "__consumer_offsets"] {
        wait_for_shape(&nodes, topic, 2, "1");
    }

    let mut client = nodes.client(1).await;
    for (kind, name) in [(TOPIC, "t"), (BROKER, "1"), (BROKER, "")] {
        let described = describe(&mut client, kind, name).await;
        assert_eq!(replace(&mut client, kind, name, &described).await, ACCEPTED, "{name}");
        assert_eq!(set(&mut client, kind, name, &described).await, ACCEPTED, "{name}");
    }
    // A single value is a choice, although it equals the default.
    assert_eq!(set(&mut client, TOPIC, "chosen", &[(MIN.to_owned(), "1".to_owned())].into()).await, ACCEPTED);

    nodes.run("broker configure --node 3 --reset cordoned.log.dirs", "");
    for topic in ["t", "__consumer_offsets"] {
        wait_for_shape(&nodes, topic, 3, "2");
    }
    let chosen = shape(&nodes, "chosen");
    assert!(chosen[0] == 2 && chosen[2] != "default", "{chosen}");
}
