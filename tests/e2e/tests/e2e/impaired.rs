//! One node of three works only in part, while clients with default time-outs write and read.
//!
//! The node leads a third of the partitions and follows the others. Each fault occurs on the controller, and on another node.

use chronik_e2e::broker::binary;
use chronik_e2e::cluster::Cluster;
use chronik_e2e::relay::{PLANES, Rule};
use chronik_e2e::workload::clients::Clients;
use chronik_e2e::workload::{create_topic, leaders};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;
use tempfile::TempDir;

/// The broker with `impaired.c`.
pub struct Impairable(TempDir);

impl Impairable {
    pub fn build() -> Self {
        let built = Self(tempfile::tempdir().expect("a directory"));
        let (scratch, source) = (built.0.path(), Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/e2e/impaired.c"));
        let (library, mut cc) = (scratch.join("impaired.so"), Command::new("cc"));
        cc.args(["-shared", "-fPIC", &format!("-DPLACE={scratch:?}"), "-o"]).args([&library, &source]);
        assert!(cc.status().is_ok_and(|status| status.success()));
        let script = format!(
            "#!/bin/sh\nLD_PRELOAD={library:?} exec {:?} \"$@\" --set topics.retention_check_interval_ms=1000\n",
            binary()
        );
        fs::write(built.program(), script).expect("written");
        fs::set_permissions(built.program(), fs::Permissions::from_mode(0o755)).expect("it exists");
        built
    }

    pub fn program(&self) -> PathBuf {
        self.0.path().join("chronik")
    }

    pub fn set(&self, cluster: &Cluster, id: usize, fault: &str, is_on: bool) {
        let file = self.0.path().join(format!("{fault}-{}", cluster.process(id).pid()));
        if is_on { fs::write(file, "") } else { fs::remove_file(file) }.expect("the directory is writable");
    }

    /// From now on, the node's connections to one port of this machine go to another one.
    pub fn redirect(&self, cluster: &Cluster, id: usize, from: u16, to: u16) {
        let file = self.0.path().join(format!("port-{from}-{}", cluster.process(id).pid()));
        fs::write(file, vec![0; to.into()]).expect("the directory is writable");
    }
}

pub fn controller(cluster: &Cluster, asked: usize) -> Option<usize> {
    Some(cluster.status(asked)?["controller"].as_u64()? as usize)
}

/// Whether the status of one node has this problem, with the id of another.
fn names(cluster: &Cluster, asked: usize, problem: &str, id: usize) -> bool {
    let status = cluster.status(asked).unwrap_or_default();
    let mut found = status["problems"].as_array().into_iter().flatten().filter(|it| it["problem"] == problem);
    found.any(|it| it["what"].to_string().to_lowercase().contains(&format!("node {id}")))
}

/// `set` begins or ends the fault of a node.
fn check(cluster: &Cluster, problem: &str, set: impl Fn(usize, bool)) {
    create_topic(cluster);
    let (clients, mut last) = (Clients::start_with_defaults(cluster), 0);
    for is_controller in [true, false] {
        let controls = controller(cluster, 1);
        let id =
            cluster.ids().find(|id| (controls == Some(*id)) == is_controller && *id != last).expect("there is one");
        cluster.wait("the node leads", |cluster| leaders(cluster).into_values().any(|leader| leader == id));
        let (other, began) = (id % 3 + 1, Instant::now());
        set(id, true);
        cluster.wait("the status names the node and the cause", |cluster| names(cluster, other, problem, id));
        cluster.wait("another node is the controller", |cluster| controller(cluster, other).is_some_and(|it| it != id));
        clients.print_pauses(&format!("with {problem}, on the controller: {is_controller}"), began);
        assert!(!cluster.run(&["cluster", "health", "--admin", &cluster.admin(other)]).0);
        set(id, false);
        cluster.wait("the node has recovered", |cluster| cluster.is_whole() && !names(cluster, other, problem, id));
        last = id;
    }
    clients.finish(cluster);
}

fn check_process(fault: &str, problem: &str) {
    let broker = Impairable::build();
    let cluster = Cluster::start_release(3, &broker.program());
    check(&cluster, problem, |id, is_on| broker.set(&cluster, id, fault, is_on));
}

fn set_rule(cluster: &Cluster, id: usize, rule: Rule) {
    cluster.network().set_outbound(&PLANES, id, rule);
    cluster.network().set_inbound(&PLANES, id, rule);
}

#[test]
#[ignore = "run by tests/run"]
fn a_clock_that_is_ahead_deletes_nothing() {
    check_process("ahead", "wrong_clock");
}

#[test]
#[ignore = "run by tests/run"]
fn a_clock_that_is_behind_refuses_nothing() {
    check_process("behind", "wrong_clock");
}

#[test]
#[ignore = "run by tests/run"]
fn a_node_whose_syncs_hang_hands_over() {
    check_process("hang", "slow_storage");
}

#[test]
#[ignore = "run by tests/run"]
fn a_node_whose_syncs_are_slow_hands_over() {
    check_process("slow", "slow_storage");
}

#[test]
#[ignore = "run by tests/run"]
fn a_node_that_is_cut_off_releases_its_clients() {
    let cluster = Cluster::start_on_relays(3, &[]);
    check(&cluster, "node_down", |id, cut| set_rule(&cluster, id, Rule { cut, ..Rule::default() }));
    assert_eq!(cluster.ids().filter(|id| cluster.log(*id).contains("turns all clients away")).count(), 2);
}

#[test]
#[ignore = "run by tests/run"]
fn commands_leave_a_node_that_is_cut_off() {
    let cluster = Cluster::start_on_relays(3, &[]);
    let at = |id: usize, line: &str| {
        let bootstrap = cluster.bootstrap_of(id);
        cluster.run(&Vec::from_iter(line.split(' ').chain(["--timeout", "30", "-b", &bootstrap])))
    };
    let json = |id, line: &str| serde_json::from_str::<serde_json::Value>(&at(id, line).1).unwrap_or_default();
    let file = cluster.home().join("records").display().to_string();
    fs::write(&file, "a\nb\n").expect("written");
    assert!(at(1, "topic create t --partitions 1 --replicas 3").0 && at(1, &format!("produce t --file {file}")).0);
    let id = json(1, "topic describe t --json")["partitions"][0]["leader"].as_u64().expect("a leader") as usize;
    let other = id % 3 + 1;
    set_rule(&cluster, id, Rule { cut: true, ..Rule::default() });
    cluster.wait("the node is fenced", |cluster| names(cluster, other, "node_down", id));
    assert!(at(other, &format!("produce t --file {file}")).0);
    assert!(at(other, "topic create later --partitions 2 --replicas 2").0);
    cluster.wait("the node has turned its clients away", |cluster| cluster.log(id).contains("turns all clients away"));
    cluster.wait("the node takes clients again", |_| at(id, "topic list").0);

    let leader = json(other, "topic describe t --json")["partitions"][0]["leader"].clone();
    let seen = [
        at(id, "consume t -p 0 -o 0 -e").1,
        (json(id, "topic describe t --json")["partitions"][0]["leader"] == leader).to_string(),
        json(id, "broker list --json")[id - 1]["state"].to_string(),
        json(id, "topic list --json").as_array().map_or(0, Vec::len).to_string(),
    ];
    assert_eq!(seen, ["a\nb\na\nb\n", "true", "\"fenced\"", "2"]);
    let (_, said) = at(id, "topic add-partitions later --total 3 --dry-run");
    assert!(said.contains("from 2 to 3"), "{said}");
}

#[test]
#[ignore = "run by tests/run"]
fn a_node_that_loses_large_packets_hands_over() {
    let cluster = Cluster::start_on_relays(3, &[]);
    let (bootstrap, file) = (cluster.bootstrap(), cluster.home().join("record").display().to_string());
    fs::write(&file, "x".repeat(5_000)).expect("written");
    assert!(cluster.run(&["topic", "create", "large", "--partitions", "1", "-r", "1", "-b", &bootstrap]).0);
    check(&cluster, "large_packets_lost", |id, is_on| {
        set_rule(&cluster, id, Rule { piece_bytes_max: if is_on { 1_400 } else { 0 }, ..Rule::default() });
        // The records of the other clients fit into small packets.
        assert!(!is_on || cluster.run(&["produce", "large", "--acks", "1", "--file", &file, "-b", &bootstrap]).0);
    });
}

#[test]
#[ignore = "run by tests/run"]
fn nothing_moves_if_all_disks_are_slow() {
    let broker = Impairable::build();
    let cluster = Cluster::start_release(3, &broker.program());
    create_topic(&cluster);
    let (writer, before) = (
        chronik_e2e::workload::writer::Writer::start_with_pause(&cluster, std::time::Duration::from_secs(1)),
        leaders(&cluster),
    );
    writer.goes_on("at the start");
    cluster.ids().for_each(|id| broker.set(&cluster, id, "slow", true));
    (0..4).for_each(|_| _ = writer.goes_on("with slow disks"));
    assert_eq!(leaders(&cluster), before);
    assert!(cluster.ids().all(|id| !cluster.log(id).contains("hands over its partitions")));
    cluster.ids().for_each(|id| broker.set(&cluster, id, "slow", false));
    // No controller can make a change then.
    [1, 3].into_iter().for_each(|id| broker.set(&cluster, id, "hang", true));
    cluster.wait("a hanging disk is named", |cluster| [1, 3].iter().any(|id| names(cluster, 2, "slow_storage", *id)));
    [1, 3].into_iter().for_each(|id| broker.set(&cluster, id, "hang", false));
    writer.goes_on("after the hang");
    writer.finish();
}
