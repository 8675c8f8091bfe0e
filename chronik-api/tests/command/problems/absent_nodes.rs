//! Nodes that are down, silent, replaced, removed or cut off.

use super::*;
use chronik_kit::ports::free_port;
use rustix::process::Signal;
use serde_json::json;
use std::net::{SocketAddr, TcpListener, TcpStream};

/// Three voters that notice a killed one soon, and further nodes without a vote.
fn started(count: usize) -> Nodes {
    let mut nodes = Nodes::new(count);
    nodes.configure("", None);
    nodes.edit_all("timeout_ms = 30000", "timeout_ms = 6000");
    (4..=count).rev().for_each(|node| nodes.remove_voter(node));
    (1..=3).for_each(|node| nodes.start(node));
    (1..=3).for_each(|node| nodes.wait_until_ready(node));
    (4..=count).for_each(|node| nodes.join(node));
    nodes
}

#[test]
fn a_node_that_is_down_is_named_with_all_its_effects() {
    let mut nodes = started(3);
    nodes.run("topic create single --partitions 3 --replication-factor 1 --config min.insync.replicas=1", "");
    nodes.run("topic create strict --partitions 1 --config min.insync.replicas=3", "");
    nodes.run("cluster health --wait 60s", "");
    nodes.stop(3);
    nodes.shows(1, Kind::NodeDown, "Start node 3. If it runs");
    nodes.shows(1, Kind::NoLeader, "Start node 3, which has the newest records.");
    nodes.shows(1, Kind::TooFewInSync, "Start node 3.");
    nodes.shows(1, Kind::NoVoterToSpare, "before node 3 is back");
    nodes.agree();
    let shown = nodes.run("cluster status", "");
    assert!(shown.contains("are missing:\n- node 3: it is down"), "{shown}");

    nodes.run("topic create new --partitions 1 --replication-factor 3", "");
    nodes.join(3);
    nodes.ends(Kind::NodeDown);
    nodes.ends(Kind::NoLeader);
    nodes.ends(Kind::TooFewInSync);
    nodes.ends(Kind::NoVoterToSpare);
    assert!(!nodes.log(3).contains("log is missing"), "the log of a new topic is no loss: {}", nodes.log(3));
}

#[test]
fn the_loss_of_the_majority_is_shown_by_each_node_that_is_left() {
    let mut nodes = started(4);
    nodes.process(2).kill();
    nodes.process(3).kill();
    nodes.shows(4, Kind::NoController, "Start at least 1 of the voters that are not reachable (node 2, 3)");
    nodes.wait("node 4 shows the report of node 1", || nodes.status(4).contains("Node 1 does not serve"));
    nodes.join(2);
    nodes.ends(Kind::NoController);
}

#[test]
fn a_node_that_hangs_is_named_by_the_others() {
    let mut nodes = Nodes::first_of_pair("");
    nodes.edit_all("timeout_ms = 30000", "timeout_ms = 600000");
    nodes.restart(1, &[]);
    nodes.join(OTHER);
    nodes.process(OTHER).signal(Signal::STOP);
    nodes.shows(1, Kind::NodeSilent, "Check that node");
    assert_eq!(nodes.report(1)["not_asked"], json!([{ "node": OTHER, "why": "it does not answer" }]));
    nodes.process(OTHER).signal(Signal::CONT);
    nodes.ends(Kind::NodeSilent);
}

#[test]
fn a_node_that_waits_at_its_start_is_named_by_the_others() {
    let mut nodes = Nodes::new(3);
    nodes.configure("", None);
    nodes.remove_voter(3);
    nodes.remove_voter(2);
    nodes.start_first();
    nodes.start_without_bootstrap(2, &["--set", "topics.create=t:1:3"]);
    let problem = nodes.shows(1, Kind::NotReady, "Wait if the broker is starting");
    assert!(problem["what"].to_string().contains("Node 2 does not serve"), "{problem}");
    nodes.wait("the reason is shown", || nodes.status(1).contains("waiting until topic t"));
    nodes.join(3);
    nodes.ends(Kind::NotReady);
}

#[test]
fn a_new_disk_is_named_until_it_votes() {
    let mut nodes = started(3);
    nodes.run("topic create single --partitions 3 --replication-factor 1 --config min.insync.replicas=1", "");
    nodes.run("cluster health --wait 60s", "");
    nodes.stop(3);
    fs::remove_dir_all(nodes.path(3, "data")).expect("removed");
    nodes.start_without_bootstrap(3, &[]);
    nodes.shows(1, Kind::NewDiskWithoutVote, "If it does not join, its own status says why.");
    nodes.wait("its status has the next step", || nodes.status(3).contains("--replace"));
    nodes.restart(3, &["--replace"]);
    nodes.ends(Kind::NewDiskWithoutVote);
}

#[test]
fn the_replicas_of_a_removed_node_are_not_said_to_catch_up() {
    let nodes = started(4);
    nodes.run("topic create t --partitions 4", "");
    nodes.run("cluster health --wait 60s", "");
    nodes.stop(4);
    nodes.run("cluster unregister 4", "");
    nodes.shows(2, Kind::NotInSync, "replace its replicas with `chronik cluster drain 4`");
    nodes.run("cluster drain 4", "");
    nodes.ends(Kind::NotInSync);
}

/// Passes all connections on, until the test's process ends.
fn open_port(from: SocketAddr, to: SocketAddr) {
    let copy = |source: &TcpStream, sink: &TcpStream| {
        let mut source = source.try_clone().expect("a descriptor");
        let mut sink = sink.try_clone().expect("a descriptor");
        std::thread::spawn(move || {
            // Either end may close the connection.
            let _ = std::io::copy(&mut source, &mut sink);
            let _ = sink.shutdown(std::net::Shutdown::Both);
        });
    };
    let listener = TcpListener::bind(from).expect("the port is this test's");
    std::thread::spawn(move || {
        for outer in listener.incoming().flatten() {
            let Ok(inner) = TcpStream::connect(to) else { continue };
            copy(&outer, &inner);
            copy(&inner, &outer);
        }
    });
}

#[test]
fn closed_ports_for_replication_are_named_by_a_node_that_has_all_its_connections() {
    let mut nodes = Nodes::new(3);
    nodes.configure("", None);
    let closed = [0; 2].map(|_| SocketAddr::from(([127, 0, 0, 1], free_port().expect("a free port"))));
    nodes.start(1);
    nodes.start_with(2, &["--set", &format!("replication.advertise={}", closed[0])]);
    nodes.start_with(3, &["--set", &format!("replication.advertise={}", closed[1])]);
    nodes.ids().for_each(|node| nodes.wait_until_ready(node));
    nodes.run("topic create t --partitions 3", "");
    nodes.shows(1, Kind::ReplicationCut, "open the port of replication.listen for TCP");
    nodes.shows(1, Kind::NotConnected, "firewalls");
    nodes.wait("the link is named", || nodes.status(1).contains("Node 2 has no replication connection to node 3 at"));
    open_port(closed[1], nodes.address(3, 3));
    nodes.ends(Kind::ReplicationCut);
    nodes.ends(Kind::NotConnected);
}

#[test]
fn an_advertised_address_that_leads_to_another_node_changes_no_figure() {
    let mut nodes = Nodes::first_of_pair("");
    nodes.run("produce t", "a\nb\n");
    nodes.run("group reset-offsets readers --topic t --to-offset 0", "");
    // As `localhost` does in a container.
    nodes.restart(1, &["--set", &format!("kafka.advertise={}", nodes.address(OTHER, 0))]);
    nodes.join(OTHER);
    WAIT.until("the lag is known", || {
        let report = nodes.report(OTHER);
        let is_right = report["groups"][0]["lag"] == 2 && report["not_asked"].is_null();
        if is_right { Ok(()) } else { Err(report) }
    });
}
