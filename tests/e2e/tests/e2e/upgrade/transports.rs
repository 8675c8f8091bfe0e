//! Nodes of the previous release and of this one connect over each transport and each codec of gRPC, in both directions.

use chronik_e2e::broker::binary;
use chronik_e2e::cluster::Cluster;
use chronik_e2e::workload::writer::Writer;
use chronik_e2e::workload::{check, create_topic};
use std::time::Duration;

/// Longer than a lane of this release may be silent.
const IDLE: Duration = Duration::from_secs(8);

/// The node with the lower id dials a change of the transport. So the earlier release dials node 2, and node 2 dials it.
#[test]
#[ignore = "run by tests/run"]
fn nodes_of_the_previous_release_connect_over_each_transport() {
    let mut cluster = Cluster::start_release(3, &super::release(super::PREVIOUS));
    create_topic(&cluster);
    let restart_with = |cluster: &mut Cluster, setting| {
        cluster.terminate(2);
        cluster.set(2, setting);
        cluster.restart(2);
        cluster.wait("node 2 is back and in sync", Cluster::is_whole);
    };
    cluster.install(2, &binary());
    restart_with(&mut cluster, "replication.lanes=2");
    let writer = Writer::start_with_pause(&cluster, Duration::from_millis(10));
    let (bootstrap, admin) = (cluster.bootstrap(), cluster.admin(2));
    let succeeds = |cluster: &Cluster, words: &[&str]| {
        cluster.wait(&format!("{words:?} succeeds"), |cluster| cluster.run(words).0)
    };
    succeeds(&cluster, &["cluster", "check-links", "--admin", &admin]);
    for (step, name) in ["quic", "grpc", "tcp", "grpc", "tcp"].into_iter().enumerate() {
        // Until here node 2 uses tonic.
        if step == 3 {
            cluster.set(2, "raft.grpc.codec=direct");
            restart_with(&mut cluster, "replication.grpc.codec=direct");
        }
        succeeds(&cluster, &["cluster", "transport", name, "--bootstrap", &bootstrap, "--admin", &admin]);
        let knows = |id| ["raft", "replication"].iter().all(|plane| cluster.transports(id, plane) == [name; 3]);
        cluster.wait(&format!("all links use {name}"), |cluster| cluster.ids().all(knows) && cluster.is_whole());
        writer.goes_on(name);
        // The statistics need nothing from the peer.
        let series = format!(r#"chronik_link_sent_bytes_total{{plane="replication",peer="3",transport="{name}"}} "#);
        cluster.wait("node 2 reports its links", |cluster| {
            let sent = cluster.status(2).and_then(|it| it["replication_peers"][1]["path"]["sent_bytes"].as_u64());
            sent > Some(0) && cluster.http(2, "/metrics").is_some_and(|metrics| metrics.contains(&series))
        });
    }
    let written = writer.finish();
    std::thread::sleep(IDLE);
    assert!(!cluster.log(2).contains("was silent for"), "{}", cluster.log(2));
    restart_with(&mut cluster, "replication.lanes=3");
    check(&cluster, &[written]);
}
