//! A leader whose plug-in or client port does not work. The end-to-end tests have the faults of clocks, disks and links.

use crate::executable::TIMEOUT;
use crate::isolation::nodes::{ISOLATED, Nodes};
use chronik_core::problems::Kind;
use rustix::io::Errno;
use rustix::process::{Signal, kill_process};
use std::fs;

/// Returns the leader of the topic `p`, which has one record.
async fn started() -> (Nodes, usize) {
    let nodes = Nodes::with_topics(3, &["-DVERSION=1"], &format!("{ISOLATED}\ncall_timeout_ms = '10m'"));
    nodes.run("produce p", "before\n");
    let leader = nodes.settled("p").await;
    (nodes, leader)
}

fn wait_for_problem(nodes: &Nodes, node: usize, text: &str) {
    nodes.wait(text, || nodes.status(node % 3 + 1).contains(text));
    nodes.wait_for_log(node, "hands over its partitions");
}

#[tokio::test]
async fn a_leader_whose_plugin_hangs_hands_over() {
    let (nodes, leader) = started().await;
    fs::write(nodes.path(leader, "block"), "").expect("written");
    nodes.run("produce p", "after\n");
    wait_for_problem(&nodes, leader, "storage engine cold");
    assert_eq!(nodes.records("p"), "before\nafter\n");
    nodes.shows(leader % 3 + 1, Kind::SlowStorage, "Check that disk or plug-in");
    // The node starts a new process for the plug-in. After 10 s it kills the old one itself, so that may be gone.
    if let Some(process) = nodes.plugin(leader) {
        let killed = kill_process(process, Signal::KILL);
        assert!(matches!(killed, Ok(()) | Err(Errno::SRCH)), "{killed:?}");
    }
    nodes.ends(Kind::SlowStorage);
}

#[tokio::test]
async fn a_leader_whose_reads_fail_hands_over() {
    let (mut nodes, leader) = started().await;
    fs::write(nodes.path(leader, "unreadable"), "").expect("written");
    assert_eq!(nodes.records("p"), "before\n");
    wait_for_problem(&nodes, leader, "returns errors for reads");
    nodes.shows(leader % 3 + 1, Kind::ReadErrors, "exchange the disk, and keep the old one");
    nodes.stop(leader);
    fs::remove_file(nodes.path(leader, "unreadable")).expect("removed");
    fs::remove_dir_all(nodes.path(leader, "data")).expect("removed");
    nodes.start_without_bootstrap(leader, &[]);
    nodes.ends(Kind::ReadErrors);
}

#[tokio::test]
async fn a_node_with_a_wrong_advertised_port_hands_over() {
    let (mut nodes, _) = started().await;
    // The port is reserved, and refuses connections.
    let closed = tokio::net::TcpSocket::new_v4().expect("a socket");
    let address = closed.bind(([127, 0, 0, 1], 0).into()).and_then(|()| closed.local_addr()).expect("a free port");
    assert!(nodes.process(3).terminate(TIMEOUT).is_some());
    nodes.start_with(3, &["--set", &format!("kafka.advertise={address}")]);
    wait_for_problem(&nodes, 3, &format!("cannot connect to its client port {address}"));
    assert_eq!(nodes.records("p"), "before\n");
    nodes.shows(1, Kind::ClientPortUnreachable, "the address that the listener advertises");
    nodes.restart(3, &[]);
    nodes.ends(Kind::ClientPortUnreachable);
}

#[tokio::test]
async fn a_node_that_advertises_the_port_of_another_process_hands_over() {
    let (mut nodes, _) = started().await;
    let other = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = other.local_addr().expect("it is bound");
    std::thread::spawn(move || other.incoming().for_each(drop));
    assert!(nodes.process(3).terminate(TIMEOUT).is_some());
    nodes.start_with(3, &["--set", &format!("kafka.advertise={address}")]);
    wait_for_problem(&nodes, 3, &format!("get no answer from it at its client port {address}"));
}
