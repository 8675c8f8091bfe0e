//! A leader whose disk is slow, or whose plug-in or client port does not work. The end-to-end tests have the other faults of
//! clocks, disks and links.

use crate::executable::TIMEOUT;
use crate::isolation::nodes::{ISOLATED, Nodes};
use chronik_core::problems::Kind;
use rustix::io::Errno;
use rustix::process::{Signal, kill_process};
use std::fs;
use std::io::Write;
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};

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

/// Waits until the partition of the topic `t` has these in-sync replicas.
async fn wait_for_in_sync(nodes: &Nodes, expected: &[i32]) {
    let began = Instant::now();
    loop {
        let mut in_sync = nodes.partition(1, "t").await.isr_nodes;
        in_sync.sort_unstable();
        if in_sync == expected {
            return;
        }
        nodes.check_time(began, &format!("{expected:?} are in sync, not {in_sync:?}"));
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test]
async fn a_node_with_a_slow_disk_is_in_sync_only_while_it_is_needed() {
    let mut nodes = Nodes::new(3);
    let library = nodes.path(1, "slow_sync.so");
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/command/problems/slow_sync.c");
    let compiled = Command::new("cc").args(["-shared", "-fPIC", source, "-o"]).arg(&library).status();
    assert!(compiled.is_ok_and(|status| status.success()), "a C compiler named cc builds slow_sync.c");
    nodes.environment = vec![("LD_PRELOAD", library)];
    nodes.configure("", None);
    nodes.start_all();
    // With this minimum, the leader commits without waiting for a second replica.
    nodes.run("topic create t --config min.insync.replicas=1", "");
    let mut producer = nodes.command("produce t").stdin(Stdio::piped()).spawn().expect("it starts");
    let (mut input, (stop, is_stopped)) = (producer.stdin.take().expect("piped"), mpsc::channel::<()>());
    let writer = std::thread::spawn(move || {
        let goes_on = || is_stopped.recv_timeout(Duration::from_millis(20)) == Err(mpsc::RecvTimeoutError::Timeout);
        let lines = (0..).take_while(|_| goes_on()).map(|number| format!("{number}\n"));
        lines.inspect(|line| input.write_all(line.as_bytes()).expect("it reads")).collect::<String>()
    });

    fs::write(nodes.path(3, "slow"), "").expect("written");
    let problem = nodes.shows(1, Kind::SlowDisk, "Check that disk");
    assert!(problem["what"].to_string().contains("Node 3: a sync of its data directory takes "), "{problem}");
    wait_for_in_sync(&nodes, &[1, 2]).await;
    for question in ["cluster health", "cluster health --can-stop 2"] {
        nodes.wait(question, || nodes.try_run(question, "").is_ok());
    }
    assert!(nodes.process(2).terminate(TIMEOUT).is_some());
    wait_for_in_sync(&nodes, &[1, 3]).await;
    nodes.start(2);
    wait_for_in_sync(&nodes, &[1, 2]).await;

    fs::remove_file(nodes.path(3, "slow")).expect("removed");
    nodes.ends(Kind::SlowDisk);
    wait_for_in_sync(&nodes, &[1, 2, 3]).await;
    drop(stop);
    let written = writer.join().expect("no panic");
    assert!(producer.wait().is_ok_and(|status| status.success()));
    assert_eq!(nodes.records("t"), written);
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
