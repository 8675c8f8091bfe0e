//! Replicas whose leader lacks acknowledged records, and reading with too few replicas after a crash.

use super::{healthy, position_of, spoil};
use crate::broker::{batch, sealed};
use crate::executable::{PROGRAM, Run};
use crate::isolation::nodes::{ISOLATED, Nodes};
use chronik_core::problems::Kind;
use serde_json::Value;
use std::fs;
use std::process::Command;
use std::time::{Duration, Instant};

/// Three nodes that notice a killed one soon. Without a journal, each record is in one file.
pub(super) fn started(in_sync_min: usize) -> Nodes {
    let mut nodes = Nodes::new(3);
    let library = nodes.compile(&["-DVERSION=1"]);
    nodes
        .configure("groups.offsets_partitions = 1\nstorage.segment.sync_journal_bytes = 0", Some((&library, ISOLATED)));
    for path in nodes.ids().map(|node| nodes.path(node, "chronik.toml")) {
        let text = fs::read_to_string(&path).expect("written").replace("timeout_ms = 30000", "timeout_ms = 6000");
        fs::write(path, text.replace("insync_replicas = 2", &format!("insync_replicas = {in_sync_min}")))
            .expect("written");
    }
    nodes.start_all();
    nodes
}

pub(super) fn kill(nodes: &Nodes, node: usize) {
    nodes.process(node).signal(rustix::process::Signal::KILL);
    nodes.wait("the node has ended", || nodes.process(node).has_ended());
}

/// Creates `t` with two replicas and one record. Returns its leader and its follower.
async fn create(nodes: &Nodes, config: &str) -> [usize; 2] {
    nodes.run(&format!("topic create t --partitions 1 --replication-factor 2 --config {config}"), "");
    nodes.run("produce t", "record-00\n");
    healthy(nodes);
    let partition = nodes.partition(1, "t").await;
    let follower = partition.replica_nodes.iter().find(|node| **node != partition.leader_id).expect("two replicas");
    [partition.leader_id as usize, *follower as usize]
}

pub(super) async fn until_alone_in_sync(nodes: &Nodes, node: usize) {
    let began = Instant::now();
    nodes.wait("the node answers", || nodes.status(node).contains("problems"));
    while nodes.partition(node, "t").await.isr_nodes != [node as i32] {
        nodes.check_time(began, "it is the only in-sync replica");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Runs the commands of a problem. The first one prints the records that the partition lacks.
fn read_and_discard(problem: &str) {
    let mut outputs = Vec::new();
    for command in problem.split('`').filter_map(|part| part.strip_prefix("chronik ")) {
        outputs.push(Command::new("sh").args(["-c", &format!("\"$0\" {command}"), PROGRAM]).run().ok().out);
    }
    assert!(outputs[0].contains("\"paid\"") && outputs[0].contains("\"sent\""), "{outputs:?}");
}

#[tokio::test]
async fn every_node_names_the_removed_records_of_a_plugin_until_the_remedy_is_followed() {
    let mut nodes = started(1);
    let [first, second] = create(&nodes, "chronik.storage=cold --config unclean.leader.election.enable=true").await;
    kill(&nodes, second);
    until_alone_in_sync(&nodes, first).await;
    assert_eq!(nodes.client(first).await.produce("t", -1, sealed(batch(&["paid", "sent"]))).await.error_code, 0);
    kill(&nodes, first);
    nodes.start(second);
    until_alone_in_sync(&nodes, second).await;
    nodes.start(first);
    nodes
        .wait("all name the offsets", || nodes.ids().all(|it| nodes.status(it).contains("keeps offsets 1 to 2 aside")));
    nodes.wait_for_log(first, "offsets 1 to 2 may have been acknowledged");
    healthy(&nodes);

    let problem = nodes.shows(second, Kind::RecordsRemoved, "chronik log discard").to_string();
    read_and_discard(&problem);
    nodes.ends(Kind::RecordsRemoved);
}

#[tokio::test]
async fn committed_records_are_named_if_only_a_damaged_log_had_them() {
    let mut nodes = started(1);
    let [first, second] = create(&nodes, "unclean.leader.election.enable=true").await;
    kill(&nodes, second);
    until_alone_in_sync(&nodes, first).await;
    assert_eq!(nodes.client(first).await.produce("t", -1, sealed(batch(&["paid", "sent"]))).await.error_code, 0);
    let watermarks = nodes.path(first, "data/watermarks.json");
    nodes.wait("the watermark is stored", || fs::read_to_string(&watermarks).is_ok_and(|it| it.contains(",3]]")));
    kill(&nodes, first);
    fs::write(position_of(&nodes, first, 0).0.with_file_name("control"), [0xff; 100]).expect("written");
    nodes.start(second);
    until_alone_in_sync(&nodes, second).await;
    nodes.start(first);
    nodes.wait("the offsets are named", || nodes.status(second).contains("could not keep offsets 1 to 2"));
    nodes.wait_for_log(first, "a directory with the suffix .damaged");

    let problem = nodes.shows(second, Kind::LogQuarantined, "chronik log discard").to_string();
    assert!(problem.contains("the last copy of offsets 1 to 2."), "{problem}");
    read_and_discard(&problem);
    nodes.ends(Kind::LogQuarantined);
}

#[tokio::test]
async fn a_replica_keeps_its_log_if_a_cleanly_elected_leader_lacks_committed_records() {
    let mut nodes = started(1);
    let [first, second] = create(&nodes, "chronik.durability=fsync").await;
    nodes.wait("the watermark is stored", || nodes.path(second, "data/watermarks.json").exists());
    kill(&nodes, second);
    until_alone_in_sync(&nodes, first).await;
    kill(&nodes, first);
    spoil(position_of(&nodes, first, 0));
    // With this file, the node would know of its loss. It may not have written one yet.
    _ = fs::remove_file(nodes.path(first, "data/watermarks.json"));
    nodes.start(first);
    nodes.start(second);
    nodes.wait("the offsets are named", || nodes.status(first).contains("lacks committed records: offsets 0 to 0"));

    kill(&nodes, second);
    let (segment, _) = position_of(&nodes, second, 0);
    fs::rename(segment.parent().expect("its log"), nodes.path(second, "moved")).expect("moved");
    nodes.start(second);
    nodes.wait("the node answers", || nodes.status(second).contains("problems"));
    healthy(&nodes);
}

#[test]
fn records_and_offsets_of_groups_are_readable_with_too_few_replicas_after_a_crash() {
    let mut nodes = started(3);
    nodes.run("topic create t --partitions 1", "");
    nodes.run("produce t", "a\nb\n");
    nodes.run("consume t --group readers --from-beginning -n 2", "");
    let described =
        |nodes: &Nodes| serde_json::from_str::<Value>(&nodes.run("group describe readers --json", "")).expect("JSON");
    let before = described(&nodes);
    std::thread::sleep(Duration::from_secs(5));
    nodes.ids().for_each(|node| kill(&nodes, node));
    nodes.start(1);
    nodes.start(2);
    nodes.wait("a majority has returned", || nodes.status(1).contains("too_few_in_sync"));
    assert_eq!(nodes.records("t"), "a\nb\n");
    assert!(before["partitions"].as_array().is_some_and(|all| all.len() == 1), "{before}");
    assert_eq!(described(&nodes)["partitions"], before["partitions"]);
}
