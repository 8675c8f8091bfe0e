//! A node with two disks besides its data directory, and the commands for them. The disks are plain directories.

use super::*;
use crate::executable::{Run, program};
use serde_json::json;
use std::process::Command;

/// A [`Nodes::pair`] whose node 1 is ready. The topic `t` has a record in each of its two partitions, one on each disk.
fn with_two_disks() -> (Nodes, [String; 2]) {
    let mut nodes = Nodes::pair("");
    let disks = ["a", "b"].map(|name| nodes.path(1, name).display().to_string());
    nodes.edit(1, "kafka.listen", &format!("storage.disks = {disks:?}\nkafka.listen"));
    nodes.start_first();
    nodes.wait("both disks are online", || column(&nodes, "state") == json!(["online", "online"]));
    // The file system of the tests may be nearly full.
    nodes.run("broker configure chronik.move.disk.percent=100", "");
    nodes.run("topic create t --partitions 2", "");
    for partition in [0, 1] {
        nodes.run(&format!("produce t --partition {partition}"), "kept\n");
    }
    assert_eq!(column(&nodes, "replicas"), json!([1, 1]));
    (nodes, disks)
}

pub(super) fn parsed(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_else(|why| panic!("{why}: {text}"))
}

/// A field of the two disks in `chronik disk list`.
pub(super) fn column(nodes: &Nodes, field: &str) -> Value {
    let all = parsed(&nodes.run("disk list 1 --json", ""));
    list(&all).iter().filter(|disk| disk["is_data_dir"] == false).map(|disk| disk[field].clone()).collect()
}

/// Stops node 1, and takes a disk away. Its directory gets the suffix `-away`.
fn unmount(nodes: &Nodes, disk: &str) {
    nodes.stop(1);
    fs::rename(disk, format!("{disk}-away")).expect("moved");
}

/// The JSON of a command that reads the configuration of node 1.
pub(super) fn with_configuration(nodes: &Nodes, words: [&str; 2]) -> Value {
    let mut command = program();
    command.current_dir(nodes.path(1, "")).args(words).args(["--config", "chronik.toml", "--json"]);
    parsed(&command.run().out)
}

#[test]
fn an_absent_disk_is_named_until_it_is_replaced() {
    let (mut nodes, [_, lost]) = with_two_disks();
    unmount(&nodes, &lost);
    nodes.join(1);
    nodes.join(OTHER);
    let command = format!("disk replace 1 {lost}");
    let problem = nodes.shows(OTHER, Kind::DiskOffline, &command);
    assert!(problem["urgent"] == true && problem["what"].to_string().contains(&lost), "{problem}");
    let status = nodes.report(OTHER);
    assert!(list(&status["disks"]).iter().any(|disk| disk["path"] == lost && disk["state"] == "absent"), "{status}");

    let plan = parsed(&nodes.run(&format!("{command} --dry-run --json"), ""));
    assert_eq!(list(&plan["given_up"]).len(), 1, "{plan}");
    for refused in [command.clone(), format!("disk forget 1 {lost}")] {
        let why = nodes.try_run(&refused, "").expect_err("it has the only copy");
        assert!(why.contains("only copy of 1 partition (t-") && why.contains("--give-up"), "{why}");
    }
    assert!(!fs::exists(&lost).expect("its parent can be read"), "nothing is written there");
    let done = parsed(&nodes.run(&format!("{command} --give-up --json"), ""));
    assert_eq!((&done["state"], &done["given_up"]), (&json!("replaced"), &plan["given_up"]));
    nodes.ends(Kind::DiskOffline);
    assert_eq!(nodes.records("t"), "kept\n");
}

#[test]
fn a_drain_without_a_target_is_named_until_the_cordon_ends() {
    let (mut nodes, [drained, other]) = with_two_disks();
    nodes.join(OTHER);
    let drain = format!("disk drain 1 {drained}");
    let refusal = |words: &str| nodes.try_run(words, "").expect_err("it is refused");
    assert!(refusal(&format!("{drain}x --check")).contains("has no disk"));
    assert!(refusal("disk list 7").contains("has no node 7"));
    assert!(refusal(&format!("{drain} --check")).contains("it has 1 replica"));
    assert!(refusal(&format!("{drain} --cancel")).contains("nothing to take back"));

    nodes.run(&format!("broker configure --node 1 cordoned.log.dirs={other}"), "");
    nodes.run(&format!("{drain} --no-wait"), "");
    nodes.shows(OTHER, Kind::DiskDrainWaits, "end its cordon");
    nodes.run("broker configure --node 1 --reset cordoned.log.dirs", "");
    assert_eq!(parsed(&nodes.run(&format!("{drain}/ --rate 10MiB --json"), ""))["state"], "empty");
    nodes.ends(Kind::DiskDrainWaits);
    assert_eq!(column(&nodes, "replicas"), json!([0, 2]));
    nodes.run(&format!("{drain} --check"), "");
    fs::create_dir(format!("{drained}/logs/former.damaged")).expect("created");
    nodes.wait("the folder is listed", || column(&nodes, "set_aside") == json!([["former.damaged"], []]));
    for refused in [format!("{drain} --check"), drain.clone()] {
        assert!(nodes.try_run(&refused, "").is_err_and(|why| why.contains("former.damaged")), "{refused}");
    }
    assert_eq!(nodes.records("t"), "kept\nkept\n");

    nodes.run(&format!("{drain} --cancel"), "");
    assert_eq!(column(&nodes, "is_cordoned"), json!([false, false]));
    assert!(refusal(&format!("{drain} --check")).contains("must not be removed"));
}

#[test]
fn a_node_that_cannot_create_logs_is_named_and_avoided_until_it_can() {
    let mut nodes = Nodes::first_of_pair("");
    nodes.run("produce t", "kept\n");
    let logs = || Vec::from_iter(fs::read_dir(nodes.path(1, "data/logs")).expect("it exists").flatten());
    let mut names = logs().into_iter().filter_map(|entry| entry.file_name().into_string().ok());
    let topic = names.find_map(|name| name.strip_suffix("-0").filter(|id| id.len() > 20).map(str::to_owned));
    let in_the_way = nodes.path(1, &format!("data/logs/{}-1", topic.expect("it has a log")));
    fs::write(&in_the_way, "").expect("written");
    nodes.run("topic add-partitions t --total 2", "");
    nodes.join(OTHER);
    nodes.shows(OTHER, Kind::DiskTakesNoReplicas, "let the broker's user write there");
    nodes.wait("it has an obstacle", || nodes.status(OTHER).contains("Node 1: its disk takes no new replicas"));
    assert!(nodes.run("disk list 1", "").contains("takes no new replicas: a log could not be created there"));

    let replicas = |node: usize| parsed(&nodes.run(&format!("disk list {node} --json"), ""))[0]["replicas"].clone();
    nodes.run("topic create u --partitions 4", "");
    nodes.wait("the other node has all its replicas", || replicas(OTHER) == 4);
    fs::remove_file(in_the_way).expect("removed");
    nodes.ends(Kind::DiskTakesNoReplicas);
    nodes.run("produce t --partition 1", "new\n");
}

#[test]
fn the_commands_for_a_stopped_node_know_all_disks() {
    let (nodes, [first, disk]) = with_two_disks();
    // The numbers of the complete and the absent partitions of `t`, and of the offline disks.
    let recovered = || {
        let plan = with_configuration(&nodes, ["cluster", "recover"]);
        let topic = list(&plan["topics"]).iter().find(|topic| topic["name"] == "t").expect("it has the topic");
        [&topic["complete"], &topic["absent"], &plan["offline_disks"]].map(|items| list(items).len())
    };
    let warnings = || with_configuration(&nodes, ["config", "check"])["warnings"].to_string();
    unmount(&nodes, &disk);
    assert_eq!(recovered(), [1, 1, 1]);
    assert!(warnings().contains(&format!("{disk}, which the node does not use")), "{}", warnings());
    fs::rename(format!("{disk}-away"), &disk).expect("moved");
    assert_eq!(recovered(), [2, 0, 0]);
    assert!(warnings().contains(&format!("{disk}, which is on the same file system")), "{}", warnings());

    nodes.edit(1, &format!("{:?}", [&first, &disk]), &format!("{:?}", [&first]));
    assert_eq!(recovered(), [1, 1, 1]);
    assert!(warnings().contains(&format!("lacks {disk}, which has replicas")), "{}", warnings());
}

#[test]
fn a_bundle_names_the_disks() {
    let (nodes, [disk, _]) = with_two_disks();
    let archive = nodes.path(1, "bundle.tar.gz");
    nodes.run(&format!("cluster bundle {}", archive.display()), "");
    for file in ["configuration.toml", "status.json", "metrics.txt"] {
        let unpacked =
            Command::new("tar").arg("-xzOf").arg(&archive).arg(format!("chronik-bundle/node-1/{file}")).run();
        assert!(unpacked.out.contains(&disk), "{file}");
    }
}

#[test]
fn a_start_waits_for_a_late_disk_and_not_for_a_lost_one() {
    let (mut nodes, [_, disk]) = with_two_disks();
    unmount(&nodes, &disk);
    nodes.start_without_bootstrap(1, &["--wait-for-disks", "1h"]);
    nodes.wait_for_log(1, &format!("for the disk {disk}"));
    assert!(nodes.status(1).is_empty(), "it has not started");
    fs::rename(format!("{disk}-away"), &disk).expect("moved");
    nodes.wait_until_ready(1);
    assert_eq!(column(&nodes, "state"), json!(["online", "online"]));

    unmount(&nodes, &disk);
    nodes.start_without_bootstrap(1, &["--wait-for-disks", "1s"]);
    nodes.wait_until_ready(1);
    assert_eq!(column(&nodes, "state"), json!(["online", "absent"]));
}
