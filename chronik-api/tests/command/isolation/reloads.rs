//! A reload of the configuration adds and upgrades isolated plug-ins.

use super::nodes::{ISOLATED, Nodes};
use crate::executable::{Run, TIMEOUT, program};
use rustix::process::Signal;
use std::fs;

/// Waits for one more line with this text in the node's log.
fn reload(nodes: &Nodes, node: usize, text: &str) {
    let count = || nodes.log(node).matches(text).count();
    let before = count();
    nodes.process(node).signal(Signal::HUP);
    nodes.wait(text, || count() > before);
}

#[test]
fn a_plugin_is_added_and_upgraded() {
    let mut nodes = Nodes::new(1);
    nodes.configure("", None);
    nodes.start_all();
    let library = nodes.compile(&["-DVERSION=1"]);
    nodes.configure("", Some((&library, "")));
    reload(&nodes, 1, "restart the broker to apply the new values of storage.plugins[0]");
    nodes.configure("", Some((&library, ISOLATED)));
    reload(&nodes, 1, "a storage plug-in was added");
    nodes.run("topic create p --config chronik.storage=cold", "");
    nodes.run("produce p", "1\n");

    let first = nodes.plugin(1);
    reload(&nodes, 1, "the configuration was read again\n");
    nodes.configure("", Some((&library, &format!("{ISOLATED}\nsha256 = '{}'", "0".repeat(64)))));
    reload(&nodes, 1, "has SHA-256");
    assert_eq!(nodes.plugin(1), first, "neither reload has stopped the process");

    let second = library.with_file_name("second.so");
    super::nodes::compile(library.parent().expect("a directory"), "second.so", &["-DVERSION=2"]);
    nodes.configure("", Some((&second, ISOLATED)));
    fs::write(nodes.path(1, "decline"), "").expect("written");
    reload(&nodes, 1, "this version declines");
    nodes.run("produce p", "2\n");
    fs::remove_file(nodes.path(1, "decline")).expect("removed");

    nodes.configure("", Some((&library, ISOLATED)));
    nodes.compile(&["-DVERSION=3"]);
    reload(&nodes, 1, "a storage plug-in was upgraded engine=\"cold\" plugin=\"plain-c 3\"");
    nodes.run("produce p", "3\n");
    assert_eq!(nodes.records("p"), "1\n2\n3\n");
    let log = nodes.log(1);
    assert!(log.contains("waits for the upgrade") && !log.contains("the partition's log failed"), "{log}");
}

#[test]
fn a_bundle_lacks_the_secrets_of_all_reloads() {
    let mut nodes = Nodes::new(1);
    nodes.configure("", None);
    nodes.start_all();
    let library = nodes.compile(&["-DVERSION=1", "-DQUOTES_OPTIONS"]);
    for password in ["first-planted", "second-planted"] {
        nodes.configure("", Some((&library, &format!("{ISOLATED}\noptions = '{{\"password\": \"{password}\"}}'"))));
        reload(&nodes, 1, "the configuration was read again");
        assert!(nodes.log(1).contains(password));
    }
    let archive = nodes.path(1, "bundle.tar.gz");
    nodes.run(&format!("cluster bundle {}", archive.display()), "");
    let text = std::process::Command::new("tar").arg("-xzOf").arg(archive).run().out;
    assert!(text.contains("invalid options: (hidden)") && !text.contains("planted"), "{text}");
}

#[test]
fn a_reload_checks_and_warns_as_a_start_does() {
    let mut nodes = Nodes::new(1);
    let (library, optional) = (nodes.path(1, "late.so"), format!("{ISOLATED}\nrequired = false"));
    nodes.configure("storage.engine = 'cold'", Some((&library, &optional)));
    nodes.start_all();
    super::nodes::compile(&nodes.path(1, ""), "late.so", &["-DVERSION=1", "-DVOLATILE"]);
    let keys = "storage.engine = 'cold'\ntopics = { durability = 'fsync' }";
    nodes.configure(keys, Some((&library, &optional)));
    let path = nodes.path(1, "chronik.toml");
    let with_rack = std::fs::read_to_string(&path).expect("read").replace("node = { ", "node = { rack = 'a,b', ");
    std::fs::write(path, with_rack).expect("written");
    reload(&nodes, 1, "the configuration was read again");
    let log = nodes.log(1);
    assert!(log.contains("topics.durability is \"fsync\", but") && log.contains("node.rack is \"a,b\""), "{log}");
}

#[test]
fn the_status_names_a_missing_plugin_until_it_is_added() {
    let mut nodes = Nodes::with_topics(1, &["-DVERSION=1"], ISOLATED);
    nodes.run("produce p", "kept\n");
    assert!(nodes.process(1).terminate(TIMEOUT).is_some());
    nodes.configure("", None);
    nodes.start_all();
    let problem = "The storage plug-in cold is missing on node 1. Partition p-0 has no log there";
    nodes.wait(problem, || nodes.status(1).contains(problem));
    nodes.configure("", Some((&nodes.compile(&["-DVERSION=1"]), ISOLATED)));
    reload(&nodes, 1, "a storage plug-in was added");
    assert_eq!(nodes.records("p"), "kept\n");
    nodes.wait("the problem has gone", || !nodes.status(1).contains(problem));
}

#[tokio::test]
async fn an_added_plugin_whose_logs_are_gone_does_not_lead_with_empty_ones() {
    let mut nodes = Nodes::with_topics(3, &["-DVERSION=1"], ISOLATED);
    nodes.run("produce p", "kept\n");
    nodes.settled("p").await;
    // All stay in the in-sync set, or eligible.
    nodes.ids().for_each(|node| nodes.process(node).kill());
    nodes.wait("the plug-ins end", || nodes.ids().all(|node| nodes.plugin(node).is_none()));
    fs::remove_dir_all(nodes.path(1, "data/plugins")).expect("removed");
    nodes.configure("", None);
    nodes.start_all();
    nodes.configure("", Some((&nodes.compile(&["-DVERSION=1"]), ISOLATED)));
    reload(&nodes, 1, "a storage plug-in was added");
    nodes.wait_for_log(1, "is assigned to this broker, but its log is missing");
    for node in [2, 3] {
        reload(&nodes, node, "a storage plug-in was added");
    }
    nodes.settled("p").await;
    assert_eq!(nodes.records("p"), "kept\n");
}

#[test]
fn an_engine_that_forgets_its_logs_is_not_upgraded_and_continues_empty_after_a_kill() {
    let nodes = Nodes::with_topics(1, &["-DVERSION=1", "-DVOLATILE"], ISOLATED);
    nodes.run("produce p", "before\n");
    nodes.compile(&["-DVERSION=2", "-DVOLATILE"]);
    reload(&nodes, 1, "its records would be lost");
    assert_eq!(nodes.records("p"), "before\n");
    nodes.signal_plugin(1, Signal::KILL);
    nodes.wait_for_log(1, "its storage engine has lost them");
    nodes.run("produce p", "after\n");
    assert_eq!(nodes.records("p"), "after\n");
    assert_eq!(nodes.run("consume p -o 1 -e", ""), "after\n", "the lost offset is not used again");
}

#[test]
fn a_version_that_cannot_open_existing_logs_fails_the_check_and_the_upgrade() {
    let nodes = Nodes::with_topics(1, &["-DVERSION=1"], ISOLATED);
    nodes.run("produce p", "kept\n");
    let earlier = nodes.path(1, "../cold.so");
    let passes = |defines: &[&str]| {
        let mut check = program();
        check
            .args(["plugin", "check", "--no-bench", "--rule", "u01", "--from"])
            .args([&earlier, &super::nodes::compile(&nodes.path(1, ""), "later.so", defines)]);
        check.env("QUIET", "1").run().is_ok()
    };
    assert!(passes(&["-DVERSION=2"]) && !passes(&["-DVERSION=2", "-DOPENS_ONLY_NEW"]));
    nodes.configure("", Some((&nodes.path(1, "later.so"), ISOLATED)));
    reload(&nodes, 1, "the new version cannot use log");
    assert_eq!(nodes.records("p"), "kept\n");
    assert!(!nodes.log(1).contains("was upgraded"));
}
