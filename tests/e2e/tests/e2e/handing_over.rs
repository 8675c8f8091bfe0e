//! Nodes that run but should not lead: other nodes take over their partitions, and leadership returns later.

use chronik_e2e::broker::free_port;
use chronik_e2e::cluster::Cluster;
use chronik_e2e::relay::{Plane, Rule};
use chronik_e2e::securing::restart_all;
use chronik_e2e::workload::writer::Writer;
use chronik_e2e::workload::{check, create_topic, leaders};
use chronik_kit::authority::Authority;
use std::time::Duration;

/// The number of partitions that the node leads, according to the cluster's metadata.
fn leads(cluster: &Cluster, id: usize) -> usize {
    leaders(cluster).into_values().filter(|leader| *leader == id).count()
}

#[test]
#[ignore = "run by tests/run"]
fn a_node_whose_replication_links_are_cut_hands_over_and_leads_again_later() {
    let cluster = Cluster::start_on_relays(3, &[]);
    create_topic(&cluster);
    let writer = Writer::start(&cluster);
    cluster.wait("node 2 leads partitions", |cluster| leads(cluster, 2) > 0);
    writer.goes_on("before the links are cut");
    let cut = Rule { cut: true, ..Rule::default() };
    cluster.network().set_outbound(&[Plane::Replication], 2, cut);
    cluster.network().set_inbound(&[Plane::Replication], 2, cut);
    cluster.wait("other nodes lead", |cluster| leads(cluster, 2) == 0);
    writer.goes_on("while the links are cut");
    for id in cluster.ids() {
        cluster.wait("each node names the links", |cluster| {
            let status = cluster.status(id).unwrap_or_default();
            status["cut_links"] == serde_json::json!([[1, 2], [2, 3]])
        });
    }
    let fenced = |status: serde_json::Value| {
        status["nodes"].as_array().expect("nodes").iter().filter(|node| node["fenced"] == true).count()
    };
    assert_eq!(cluster.status(1).map(fenced), Some(0), "the heartbeats of all nodes arrive");
    cluster.network().heal();
    cluster.wait("all replicas are in sync again", Cluster::is_whole);
    cluster.wait("node 2 leads again", |cluster| leads(cluster, 2) > 0);
    check(&cluster, &[writer.finish()]);
}

#[test]
#[ignore = "run by tests/run"]
fn a_node_with_a_certificate_for_another_host_hands_over_until_it_has_the_right_one() {
    let mut cluster = Cluster::start(3, &[]);
    create_topic(&cluster);
    let (authority, home) = (Authority::new(), cluster.home().to_owned());
    let issue = |id: usize, host: &str| authority.issue(&home, &format!("listener-{id}"), &[host]);
    let files: Vec<_> = cluster.ids().map(|id| issue(id, "127.0.0.1")).collect();
    restart_all(&mut cluster, |cluster, id| {
        let (open, secured, files) = (cluster.bootstrap_of(id), free_port(), &files[id - 1]);
        let tls = format!("{{ cert = {:?}, key = {:?} }}", files.cert, files.key);
        let open = format!("{{ name = \"kafka\", listen = {open:?} }}");
        let secured = format!("{{ name = \"secured\", listen = \"127.0.0.1:{secured}\", tls = {tls} }}");
        vec!["kafka.listen=".into(), format!("kafka.listeners=[{open}, {secured}]")]
    });
    cluster.wait("node 2 leads partitions", |cluster| leads(cluster, 2) > 0);
    issue(2, "other.example");
    cluster.wait("other nodes lead", |cluster| leads(cluster, 2) == 0);
    for id in cluster.ids() {
        cluster.wait("each node names the host", |cluster| {
            let text = cluster.http(id, "/cluster").unwrap_or_default();
            text.contains("is valid for other.example, but not for 127.0.0.1")
        });
    }
    issue(2, "127.0.0.1");
    cluster.wait("node 2 leads again", |cluster| leads(cluster, 2) > 0);
}

#[test]
#[ignore = "run by tests/run"]
fn a_replica_rejoins_while_a_fenced_node_still_replicates() {
    let mut cluster = Cluster::start_on_relays(3, &[]);
    create_topic(&cluster);
    let writer = Writer::start_with_pause(&cluster, Duration::from_millis(20));
    writer.goes_on("at the start");
    let cut = Rule { cut: true, ..Rule::default() };
    cluster.network().set_outbound(&[Plane::Raft], 1, cut);
    cluster.network().set_inbound(&[Plane::Raft], 1, cut);
    cluster.wait("node 1 is fenced", |cluster| {
        cluster.status(3).is_some_and(|status| status["nodes"][0]["fenced"] == true)
    });
    // Node 3 keeps its partitions and their leader epochs, so node 1 keeps following it. Writes need node 2 in sync.
    cluster.kill(2);
    cluster.restart(2);
    cluster.wait("node 2 is back", |cluster| cluster.is_ready(2));
    writer.goes_on("with nodes 2 and 3");
    cluster.network().heal();
    cluster.wait("all replicas are in sync again", Cluster::is_whole);
    check(&cluster, &[writer.finish()]);
}
