//! The gRPC transport with other implementations at the other end, and with a leader that is killed.

mod proxies;

use chronik_e2e::client::{self, cache, chronik, sources};
use chronik_e2e::cluster::{Cluster, make_certs};
use chronik_e2e::dev::Dev;
use chronik_e2e::workload::writer::Writer;
use chronik_e2e::workload::{PARTITIONS, TOPIC, check_with_config, client_of};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::time::Duration;

const WITHOUT_TLS: [&str; 3] = ["cluster.tls.cert=", "cluster.tls.key=", "cluster.tls.ca="];

/// The results of grpcio's calls to node 1, as the node `own`. `files` are the first of [`files_of`].
fn grpcio(port: u16, plane: &str, own: i32, files: &[PathBuf]) -> Value {
    let text = |path: &PathBuf| path.display().to_string();
    let mut words = vec![text(&cache().join("grpc/bin/python")), text(&sources().join("python/grpc_peer.py"))];
    words.extend([format!("127.0.0.1:{port}"), plane.into(), own.to_string(), "1".into()]);
    words.extend(files.iter().map(text));
    let output = client::run(&words, b"");
    eprint!("{}", output.stderr);
    assert!(output.ok, "grpcio has failed");
    serde_json::from_str(&output.stdout).expect("JSON")
}

/// The authority, and the certificate and the key of a node.
fn files_of(certs: &Path, node: i32) -> [PathBuf; 3] {
    ["ca.pem".into(), format!("node-{node}.pem"), format!("node-{node}.key")].map(|name| certs.join(name))
}

/// A new node may connect to the Raft plane. The handshake of the replication plane refuses it until it has registered.
fn served_by(plane: &str, codec: &str) -> Value {
    let lane = match plane {
        "raft" => "node 1 over grpc: OK",
        _ => "node 7 is no broker of this cluster, as far as is known here yet",
    };
    json!({"check": "SERVING", "unknown": "NOT_FOUND", "watch": "SERVING", "lane": lane, "codec": codec})
}

/// The node's own transport is TCP: every node accepts gRPC.
#[test]
#[ignore = "run by tests/run"]
fn grpcio_checks_the_health_and_opens_a_lane() {
    let cluster = Cluster::start(1, &[&WITHOUT_TLS[..], &["raft.grpc.codec=direct"]].concat());
    assert_eq!(grpcio(cluster.planes(1).raft, "raft", 7, &[]), served_by("raft", "direct"));
    assert_eq!(grpcio(cluster.planes(1).replication, "replication", 7, &[]), served_by("replication", "tonic"));
}

#[test]
#[ignore = "run by tests/run"]
fn with_tls_grpcio_needs_the_certificate_of_a_node() {
    let cluster = Cluster::start(1, &["replication.grpc.codec=direct"]);
    let (ports, other_certs) = (cluster.planes(1), cluster.home().join("other"));
    make_certs(&cluster.certs(), "7");
    make_certs(&other_certs, "7");
    let (files, mut foreign) = (files_of(&cluster.certs(), 7), files_of(&other_certs, 7));
    foreign[0] = files[0].clone();
    for (port, plane, codec) in [(ports.raft, "raft", "tonic"), (ports.replication, "replication", "direct")] {
        assert_eq!(grpcio(port, plane, 7, &files), served_by(plane, codec));
        assert_eq!(grpcio(port, plane, 8, &files)["lane"], "it says it is node 8, and its certificate is node 7's");
        for wrong in [&[], &files[..1], &foreign] {
            let results = grpcio(port, plane, 7, wrong);
            assert_eq!(["check", "watch", "lane"].map(|call| &results[call]), ["UNAVAILABLE"; 3], "{wrong:?}");
        }
    }
}

#[test]
#[ignore = "run by tests/run"]
fn the_health_check_needs_a_certificate_after_tls_is_switched_on() {
    let mut cluster = Cluster::start(2, &WITHOUT_TLS);
    for id in cluster.ids() {
        for (key, file) in ["ca", "cert", "key"].iter().zip(files_of(&cluster.certs(), id as i32)) {
            cluster.set(id, &format!("cluster.tls.{key}={}", file.display()));
        }
        cluster.reload(id);
    }
    cluster.wait("both planes require TLS", |cluster| cluster.log(1).matches("all links use TLS").count() == 2);
    for (port, plane) in [(cluster.planes(1).raft, "raft"), (cluster.planes(1).replication, "replication")] {
        assert_eq!(grpcio(port, plane, 7, &[])["check"], "UNAVAILABLE");
        assert_eq!(grpcio(port, plane, 7, &files_of(&cluster.certs(), 2))["check"], "SERVING");
    }
}

#[test]
#[ignore = "run by tests/run"]
fn a_trial_cluster_on_tonic_loses_no_record_when_a_leader_is_killed() {
    let options = "--nodes 3 --transport grpc --set raft.grpc.codec=tonic --set replication.grpc.codec=tonic";
    let dev = Dev::start(&Vec::from_iter(options.split(' ')));
    let bootstrap = dev.nodes().join(",");
    chronik(&bootstrap, &["topic", "create", TOPIC, "--partitions", &PARTITIONS.to_string()], "");
    let leader = || {
        let described = chronik(&bootstrap, &["topic", "describe", TOPIC, "--json"], "");
        serde_json::from_str::<Value>(&described).expect("JSON")["partitions"][0]["leader"].as_u64().expect("a leader")
    };
    let writer = Writer::start_with_config(client_of(&bootstrap), Duration::from_millis(4));
    writer.goes_on("three nodes");
    // The nodes would use TCP if gRPC did not work.
    let links = chronik(&bootstrap, &["cluster", "transport"], "");
    assert!(links.matches("grpc").count() >= 6 && !links.contains("tcp"), "{links}");
    let killed = leader();
    dev.kill(killed);
    writer.goes_on("two nodes");
    assert_ne!(leader(), killed);
    check_with_config(client_of(&bootstrap), &[writer.finish()]);
}
