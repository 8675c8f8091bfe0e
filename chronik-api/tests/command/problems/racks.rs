//! Preferred racks, and replication through the object store.

use super::*;
use chronik_kit::http::Request;
use chronik_kit::s3;
use serde_json::json;
use std::time::Duration;

/// Running nodes in the racks `r1` and `r2`. The flags are for node 1.
fn in_two_racks(keys: &str, flags: &[&str]) -> Nodes {
    let mut nodes = Nodes::pair(keys);
    for node in nodes.ids() {
        nodes.edit(node, "data_dir = 'data'", &format!("data_dir = 'data', rack = 'r{node}'"));
    }
    nodes.start_with(1, flags);
    nodes.wait_until_ready(1);
    nodes.join(OTHER);
    nodes
}

#[test]
fn a_misspelt_rack_is_named_until_it_is_corrected() {
    let mut nodes = in_two_racks("", &[]);
    nodes.wait("both nodes take replicas", || {
        nodes.try_run("topic create t --replication-factor 2 --config chronik.leader.racks=r2", "").is_ok()
    });
    nodes.stop(OTHER);
    nodes.shows(1, Kind::NodeDown, "Start node");
    assert!(nodes.find_problem(1, Kind::LeaderRacksEmpty, "").is_err(), "a restart is reported");
    nodes.edit(OTHER, "rack = 'r2'", "rack = 'r-2'");
    nodes.join(OTHER);
    let problem = nodes.shows(1, Kind::LeaderRacksEmpty, "Correct node.rack");
    assert_eq!(problem["what"], "No node can lead topic t in the preferred racks: 'r2'.");
    let metrics = Request::get("/metrics").send(nodes.address(1, 1)).expect("it answers").body;
    assert!(metrics.contains("\nchronik_topics_with_empty_racks 1\n"), "{metrics}");
    nodes.edit(OTHER, "rack = 'r-2'", "rack = 'r2'");
    nodes.restart(OTHER, &[]);
    nodes.ends(Kind::LeaderRacksEmpty);
}

#[test]
fn a_rule_that_cannot_change_the_leader_is_refused_with_the_remedy() {
    let nodes = in_two_racks("", &["--faults"]);
    nodes.wait("both nodes take replicas", || {
        nodes.try_run("topic create t --replication-factor 2 --config chronik.leader.racks=r1", "").is_ok()
    });
    let rule = Request::new("POST /faults").json(r#"{"api": "Produce", "topic": "t", "leader_change": true}"#);
    let refusal = rule.send(nodes.address(1, 0)).expect("it answers");
    assert_eq!(refusal.status, 409, "{}", refusal.body);
    assert!(refusal.body.contains("chronik topic configure t chronik.leader.racks="), "{}", refusal.body);
    nodes.run("topic configure t chronik.leader.racks=", "");
    nodes.wait("the rule is accepted", || rule.send(nodes.address(1, 0)).is_ok_and(|it| it.status == 201));
}

/// The bytes that all nodes have sent through the store.
fn stored_bytes(nodes: &Nodes) -> u64 {
    let of_node = |node| {
        let metrics = Request::get("/metrics").send(nodes.address(node, 1)).expect("it answers").body;
        let name = "chronik_replication_store_sent_bytes_total{way=\"store\"} ";
        metrics.lines().find_map(|line| line.strip_prefix(name)?.parse::<u64>().ok()).unwrap_or(0)
    };
    nodes.ids().map(of_node).sum()
}

/// Writes this line until it goes through the store.
fn write_through_store(nodes: &Nodes, line: &str) {
    let before = stored_bytes(nodes);
    nodes.wait("a record goes through the store", || {
        nodes.run("produce t", line);
        stored_bytes(nodes) > before
    });
}

#[test]
fn a_store_that_fails_replication_is_named_until_it_is_repaired() {
    let home = tempfile::tempdir().expect("a directory");
    let store = home.path().join("store");
    fs::create_dir(&store).expect("created");
    let nodes =
        in_two_racks(&format!("remote.url = 'file://{}'\nreplication.store.bytes_min = 0", store.display()), &[]);
    nodes.wait("both nodes take replicas", || {
        nodes.try_run("topic create t --replication-factor 2 --config chronik.replication.via=store", "").is_ok()
    });
    write_through_store(&nodes, "first\n");
    fs::rename(&store, home.path().join("kept")).and_then(|()| fs::write(&store, "")).expect("replaced by a file");
    nodes.run("produce t", "second\n");
    for node in nodes.ids() {
        nodes.shows(node, Kind::ReplicationStoreFails, "`chronik remote status`");
    }
    let said = nodes.try_run("remote status", "").expect_err("the store fails");
    assert!(["node 1, check", "node 2, check", ", replication: "].iter().all(|part| said.contains(part)), "{said}");
    fs::remove_file(&store).and_then(|()| fs::rename(home.path().join("kept"), &store)).expect("put back");
    write_through_store(&nodes, "third\n");
    nodes.ends(Kind::ReplicationStoreFails);
    nodes.run("remote status", "");
    assert!(nodes.records("t").contains("first\nsecond\nthird\n"));
}

#[test]
fn a_store_that_fails_by_its_slowness_is_named_until_the_topic_uses_the_links() {
    let home = tempfile::tempdir().expect("a directory");
    let credentials = home.path().join("credentials");
    fs::write(&credentials, s3::CREDENTIALS).expect("written");
    let store = s3::S3::listen().expect("a port");
    let keys = format!(
        "remote = {{ url = 's3://b/x', endpoint = 'http://{}', credentials_file = '{}' }}\nreplication.store.bytes_min = 0",
        store.address,
        credentials.display()
    );
    let nodes = in_two_racks(&keys, &[]);
    nodes.wait("both nodes take replicas", || {
        nodes.try_run("topic create t --replication-factor 2 --config chronik.replication.via=store", "").is_ok()
    });
    write_through_store(&nodes, "first\n");
    // Each request ends within its limit of 2 s.
    store.bucket().delay = Duration::from_millis(1_200);
    nodes.wait("the store is called slow", || {
        nodes.run("produce t", "next\n");
        nodes.status(1).contains("the store is slow, and would hold producers back")
    });
    let command = "topic configure t chronik.replication.via=link";
    let problem = nodes.shows(1, Kind::ReplicationStoreFails, command);
    assert_eq!(problem["remedies"][0], json!({ "remedy": "test_store" }));
    assert_eq!(problem["remedies"][2], json!({ "remedy": "use_links", "topics": ["t"] }));
    nodes.run(command, "");
    nodes.ends(Kind::ReplicationStoreFails);
}

#[test]
fn a_node_with_neither_a_store_nor_a_rack_is_named() {
    let store = tempfile::tempdir().expect("a directory");
    let url = format!("remote.url = 'file://{}'", store.path().display());
    let mut nodes = Nodes::pair(&url);
    nodes.edit(OTHER, &url, "");
    nodes.start_first();
    nodes.join(OTHER);
    nodes.wait("the features are finalized", || {
        nodes.try_run("topic create t --config chronik.replication.via=store", "").is_ok()
    });
    nodes.wait("node 2 is named", || nodes.status(1).contains("Node 2 replicates over the links"));
    let problem = nodes.shows(1, Kind::ReplicationStoreFails, "Set node.rack");
    assert_eq!(problem["remedies"][0]["keys"], json!(["node.rack"]));
    nodes.run("topic configure t chronik.replication.via=link", "");
    nodes.ends(Kind::ReplicationStoreFails);
}

#[test]
fn a_store_that_fails_to_be_shared_is_named_without_records() {
    let home = tempfile::tempdir().expect("a directory");
    let [first, second] = ["first", "second"].map(|name| home.path().join(name));
    fs::create_dir(&first).and_then(|()| fs::create_dir(&second)).expect("created");
    let mut nodes = Nodes::pair(&format!("remote.url = 'file://{}'", first.display()));
    nodes.edit(OTHER, "/first'", "/second'");
    nodes.start_first();
    nodes.join(OTHER);
    let differs = "node 2 does not find an object that node 1 has just written";
    nodes.wait("node 2 is named", || nodes.try_run("remote status", "").is_err_and(|said| said.contains(differs)));
    nodes.edit(OTHER, "/second'", "/first'");
    nodes.restart(OTHER, &[]);
    nodes.wait("the stores are the same", || nodes.try_run("remote status", "").is_ok());
}
