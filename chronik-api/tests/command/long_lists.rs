//! `chronik topic list --sizes` and `chronik group list --lags`.

use crate::any_broker;
use crate::broker::{Running, start, until};
use crate::executable::{Ran, run};
use crate::isolation::nodes::Nodes;
use crate::records_by_command::chronik;
use chronik_api::config::Principals;
use chronik_core::security::Principal;
use rustix::process::Signal;
use serde_json::{Value, json};
use std::path::Path;

fn command(broker: &Running, line: &str) -> Ran {
    run(Path::new("."), &[], &format!("{line} --timeout 1m --bootstrap {}", broker.address))
}

fn listed(broker: &Running, line: &str) -> Value {
    command(broker, &format!("{line} --json")).ok().json()
}

/// The lines of a table, with single spaces.
fn rows(table: &str) -> Vec<String> {
    table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn topics_have_their_sizes_on_request() {
    let broker = any_broker::start().await;
    command(&broker, "topic create empty full -p 2").ok();
    for partition in ["0", "1"] {
        assert_eq!(chronik(&broker, &["produce", "full", "-p", partition], &[b'x'; 10_000]).code, Some(0));
    }
    until("all logs exist", async || listed(&broker, "topic list --sizes")[0]["bytes"] == 0).await;
    let full = listed(&broker, "topic list full --sizes")[0].clone();
    assert!((20_000..21_000).contains(&full["bytes"].as_u64().expect("known")), "{full}");
    assert_eq!(full["bytes"], full["bytes_of_all_replicas"]);
    let table = rows(&command(&broker, "topic list --sizes").ok().out);
    assert_eq!(table[0], "TOPIC PARTITIONS REPLICAS SIZE ALL REPLICAS ID");
    assert!(table[1].starts_with("empty 2 1 0 B 0 B ") && table[2].contains(" KiB "), "{table:?}");
    assert_eq!(rows(&command(&broker, "topic list").ok().out)[0], "TOPIC PARTITIONS REPLICAS ID");
    assert_eq!(listed(&broker, "topic list")[0].get("bytes"), None);
    broker.stop().await;
}

#[test]
fn the_size_of_all_replicas_is_unknown_while_a_node_is_down() {
    let mut nodes = Nodes::new(3);
    nodes.configure("", None);
    nodes.start_all();
    nodes.run("topic create t -p 3 -r 3", "");
    nodes.run("produce t", &"x".repeat(10_000));
    let sizes = |nodes: &Nodes| {
        let said = nodes.try_run("topic list --sizes --json", "").ok()?;
        let listed: Value = serde_json::from_str(&said).expect("JSON");
        Some((
            listed[0]["bytes"].as_u64().filter(|bytes| *bytes >= 10_000)?,
            listed[0]["bytes_of_all_replicas"].as_u64(),
        ))
    };
    nodes.wait("each node has a copy", || sizes(&nodes).is_some_and(|(one, all)| all == Some(3 * one)));
    nodes.process(3).signal(Signal::TERM);
    nodes.wait("only the leaders are known", || sizes(&nodes).is_some_and(|(_, all)| all.is_none()));
}

#[tokio::test(flavor = "multi_thread")]
async fn sizes_need_the_right_to_describe_the_cluster() {
    let broker = start(|config| {
        config.authorization.enabled = true;
        config.authorization.super_users = Principals(vec![Principal { kind: "User".into(), name: "admin".into() }]);
        config.authorization.allow_everyone_if_no_acl_found = true;
    })
    .await;
    command(&broker, "topic create t").ok();
    command(&broker, "acl add --principal other --operation describe --cluster").ok();
    command(&broker, "topic list").ok();
    command(&broker, "topic list --sizes").fails_with("--sizes needs the right to describe the cluster");
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn groups_have_their_lags_on_request() {
    let broker = any_broker::start().await;
    command(&broker, "topic create t -p 2").ok();
    for partition in ["0", "1"] {
        chronik(&broker, &["produce", "t", "-p", partition], b"1\n2\n3\n4\n5\n").ok();
    }
    command(&broker, "group reset-offsets both -t t --to-offset 1").ok();
    command(&broker, "group reset-offsets one -t t -p 0 --to-offset 2").ok();
    let lag = |at: usize| {
        let all = listed(&broker, "group list --lags");
        json!([all[at]["group"], all[at]["lag"], all[at]["lag_is_complete"]])
    };
    assert_eq!([lag(0), lag(1)], [json!(["both", 8, true]), json!(["one", 3, false])]);
    let table = rows(&command(&broker, "group list --lags").ok().out);
    assert_eq!(Vec::from_iter(table.iter().filter_map(|row| row.rsplit(' ').next())), ["LAG", "8", "3+"]);
    assert_eq!(rows(&command(&broker, "group list").ok().out)[0], "GROUP STATE PROTOCOL TYPE");
    assert_eq!(listed(&broker, "group list")[0].get("lag"), None);
    broker.stop().await;
}
