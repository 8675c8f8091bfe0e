//! Tests of the procedures in `chronik-api/docs/cluster.md` and `securing.md`, each while a client writes.

use chronik_e2e::client;
use chronik_e2e::cluster::{Cluster, make_certs};
use chronik_e2e::securing;
use chronik_e2e::workload::replicas::replicas_are_the_same;
use chronik_e2e::workload::writer::Writer;
use chronik_e2e::workload::{check, create_topic};
use std::fs;
use std::path::Path;

/// Stops a node, applies a change and starts it again. Then waits until all nodes are in sync, so that the next node
/// can be stopped.
fn restart_after(cluster: &mut Cluster, id: usize, change: impl FnOnce(&mut Cluster)) {
    cluster.terminate(id);
    change(cluster);
    cluster.start_node(id, &[]);
    cluster.wait(&format!("node {id} is back, and in sync"), Cluster::is_whole);
}

#[test]
#[ignore = "run by tests/run"]
fn nodes_are_restarted_moved_replaced_and_get_new_certificates() {
    let mut cluster = Cluster::start(3, &[]);
    create_topic(&cluster);
    let writer = Writer::start(&cluster);
    // Each node trusts both the old and the new authority after its next start.
    let (certs, new_certs) = (cluster.certs(), cluster.home().join("new-certs"));
    make_certs(&new_certs, "1,2,3");
    let authority = |directory: &Path| fs::read_to_string(directory.join("ca.pem")).expect("an authority");
    fs::write(certs.join("ca.pem"), authority(&certs) + &authority(&new_certs)).expect("written");
    // Change the addresses of one node after the other. The configurations of the other nodes still contain the old
    // ones.
    for id in cluster.ids() {
        restart_after(&mut cluster, id, |cluster| cluster.relocate(id));
        writer.goes_on(&format!("with node {id} at new addresses"));
    }
    // Install certificates of the new authority. The same restart applies the new addresses of all nodes.
    for id in cluster.ids() {
        restart_after(&mut cluster, id, |cluster| {
            for file in [format!("node-{id}.pem"), format!("node-{id}.key")] {
                fs::copy(new_certs.join(&file), cluster.certs().join(&file)).expect("it is installed");
            }
            cluster.configure(id);
        });
    }
    // Replace a lost machine.
    cluster.kill(2);
    fs::remove_dir_all(cluster.data(2)).expect("it is gone");
    cluster.relocate(2);
    cluster.start_node(2, &["--replace"]);
    cluster.wait("the new machine votes and is in sync", Cluster::is_whole);
    for id in cluster.ids() {
        let log = cluster.log(id);
        assert!(!log.contains("certificate is not trusted"), "a certificate was refused:\n{log}");
        assert!(!log.contains("https://"), "no link to a library's documentation:\n{log}");
    }
    check(&cluster, &[writer.finish()]);
    replicas_are_the_same(&mut cluster);
}

#[test]
#[ignore = "run by tests/run"]
fn a_node_is_added_gets_a_vote_and_is_taken_out_again() {
    let mut cluster = Cluster::start(3, &[]);
    create_topic(&cluster);
    let writer = Writer::start(&cluster);
    let id = cluster.add(&[]);
    cluster.start_node(id, &[]);
    cluster.wait("the new node serves", |cluster| cluster.is_ready(id));
    let bootstrap = cluster.bootstrap_of(1);
    let voters = |cluster: &Cluster, command: &str| {
        cluster.run(&["cluster", command, &id.to_string(), "--bootstrap", &bootstrap])
    };
    let (ok, said) = voters(&cluster, "add-voter");
    assert!(ok && said.contains("Voters: 1, 2, 3, 4") && !said.contains("Warning"), "{said}");
    assert!(!voters(&cluster, "add-voter").0, "it votes already");
    cluster.wait("all four vote", Cluster::is_whole);
    let (ok, said) = voters(&cluster, "remove-voter");
    assert!(ok && said.contains("Voters: 1, 2, 3\n"), "{said}");
    cluster.terminate(id);
    let (ok, said) = voters(&cluster, "unregister");
    assert!(ok, "{said}");
    writer.goes_on("without the fourth node");
    // The other nodes no longer try to connect to it.
    cluster.wait("it is forgotten", |cluster| {
        [1, 2, 3].iter().all(|node| {
            let status = cluster.status(*node).unwrap_or_default();
            let length = |key: &str| status[key].as_array().map(Vec::len);
            (length("raft"), length("raft_peers"), length("replication_peers")) == (Some(3), Some(2), Some(2))
        })
    });
    cluster.start_node(id, &[]);
    cluster.wait("it takes part again", |cluster| cluster.is_ready(id));
    let (ok, said) = cluster.run(&["cluster", "remove-voter", "3", "--bootstrap", &bootstrap]);
    assert!(ok && said.contains("Warning: no voter can be spared"), "two voters are left: {said}");
    writer.goes_on("with two voters");
    drop(writer.finish());
}

#[test]
#[ignore = "run by tests/run"]
fn a_removed_node_raises_no_alert_although_the_configurations_name_it() {
    let mut cluster = Cluster::start(3, &[]);
    let bootstrap = cluster.bootstrap_of(1);
    let (ok, said) = cluster.run(&["cluster", "remove-voter", "3", "--bootstrap", &bootstrap]);
    assert!(ok, "{said}");
    cluster.terminate(3);
    let down = |cluster: &Cluster, id| {
        let metrics = cluster.http(id, "/metrics").unwrap_or_default();
        let lines = metrics.lines().filter(|line| line.starts_with("chronik_sessions_down"));
        lines.map(|line| !line.ends_with(" 0")).collect::<Vec<_>>()
    };
    cluster.wait("the node is missed", |cluster| down(cluster, 1).contains(&true));
    let (ok, said) = cluster.run(&["cluster", "unregister", "3", "--bootstrap", &bootstrap]);
    assert!(ok, "{said}");
    cluster.wait("the node counts no more", |cluster| [1, 2].iter().all(|id| down(cluster, *id) == [false, false]));
}

#[test]
#[ignore = "run by tests/run"]
fn security_is_switched_on_while_clients_write() {
    let Some(client) = client::client("franz-go") else { return };
    let mut cluster = Cluster::start(3, &["cluster.tls.cert=", "cluster.tls.key=", "cluster.tls.ca="]);
    securing::switch_on(&mut cluster, &client);
}
