//! All nodes are restarted with the loop of the manual while clients write and read. No client may see an error.
//!
//! The longest pauses are printed and not checked. They include the writers' own pause of 60 ms, and are meaningful only on an
//! idle machine. `CHRONIK_RESTART_ROUNDS` is how often each node is restarted.

use chronik_e2e::cluster::Cluster;
use chronik_e2e::workload::clients::Clients;
use chronik_e2e::workload::{create_topic, leaders, number};
use std::time::Instant;

fn health(cluster: &Cluster, options: &[&str]) -> (bool, String) {
    cluster.run(&[&["cluster", "health", "--bootstrap", &cluster.bootstrap()], options].concat())
}

/// Restarts a node as the manual says. `while_down` runs between the stop and the start.
pub fn restart(cluster: &mut Cluster, id: usize, while_down: impl FnOnce(&mut Cluster)) {
    let (can_stop, said) = health(cluster, &["--can-stop", &id.to_string(), "--wait"]);
    assert!(can_stop, "{said}");
    cluster.terminate(id);
    let (can_stop, said) = health(cluster, &["--can-stop", &(id % 3 + 1).to_string()]);
    assert!(!can_stop && said.contains("a majority needs 2") && said.contains("min.insync.replicas"), "{said}");
    while_down(cluster);
    cluster.restart(id);
    let (is_healthy, said) = health(cluster, &["--wait"]);
    assert!(is_healthy, "{said}");
}

#[test]
#[ignore = "run by tests/run"]
fn clients_see_no_error_while_all_nodes_are_restarted() {
    let mut cluster = Cluster::start(3, &["cluster.leader_return_delay_ms=1s"]);
    create_topic(&cluster);
    let clients = Clients::start(&cluster);
    let began = Instant::now();
    for id in (0..3 * number("CHRONIK_RESTART_ROUNDS", 1) as usize).map(|count| count % 3 + 1) {
        let from = Instant::now();
        restart(&mut cluster, id, |_| clients.print_pauses(&format!("around the stop of node {id}"), from));
        let from = Instant::now();
        cluster.wait("the leadership returns", |cluster| leaders(cluster).into_values().any(|leader| leader == id));
        clients.print_pauses(&format!("around the return of node {id}"), from);
    }
    clients.print_pauses("of all restarts", began);
    let resigns = |id| cluster.log(id).contains("before this node stops");
    assert!(cluster.ids().any(resigns), "a controller hands over before it stops");
    assert_eq!(clients.finish(&cluster), Vec::<serde_json::Value>::new(), "the Java group has no warnings");
}
