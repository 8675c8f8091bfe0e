//! A real client writes to a cluster of three nodes, while nodes are killed, stopped and wiped. Every acknowledged
//! record is in the log once and in order, and all replicas are equal in the end. The transport is the value of
//! `CHRONIK_CLUSTER_TRANSPORT`, with TLS.

use chronik_e2e::cluster::{Cluster, transport};
use chronik_e2e::workload::replicas::replicas_are_the_same;
use chronik_e2e::workload::writer::Writer;
use chronik_e2e::workload::{check, create_topic};

#[test]
#[ignore = "run by tests/run"]
fn three_blank_nodes_form_a_cluster_and_writes_resume_after_each_kill() {
    let mut cluster = Cluster::start(3, &[]);
    create_topic(&cluster);
    let status = cluster.status(1).expect("a status");
    assert!(status["controller"].is_number(), "{status}");
    let writer = Writer::start(&cluster);
    writer.goes_on("before the first kill");
    for id in cluster.ids() {
        cluster.kill(id);
        let pause = writer.goes_on("with one node down");
        eprintln!("node {id} killed: writes resumed after {pause:?}");
        cluster.restart(id);
        cluster.wait("the node is back and in sync", Cluster::is_whole);
    }
    let logs: String = cluster.ids().map(|id| cluster.log(id)).collect();
    assert!(logs.contains("was, and does not answer"), "no new controller knew that its predecessor was down");
    check(&cluster, &[writer.finish()]);
    replicas_are_the_same(&mut cluster);
}

#[test]
#[ignore = "run by tests/run"]
fn all_nodes_measure_the_stages_of_acknowledgements() {
    let cluster = Cluster::start(3, &[]);
    create_topic(&cluster);
    let writer = Writer::start(&cluster);
    writer.goes_on("for the metrics");
    // Every node leads some partitions and follows others.
    for id in cluster.ids() {
        let counts = |stage: &str| {
            let metrics = cluster.http(id, "/metrics").unwrap_or_default();
            let of_it = |line: &&str| {
                line.starts_with("chronik_ack_stage_seconds_count{")
                    && line.contains(&format!("stage=\"{stage}\""))
                    && line.contains(&format!("transport=\"{}\"", transport()))
            };
            metrics.lines().filter(of_it).any(|line| !line.ends_with(" 0"))
        };
        for stage in [
            "read",
            "decode",
            "queue",
            "append",
            "local_sync",
            "followers",
            "watermark",
            "reply",
            "send",
            "round_trip",
            "follower_append",
            "follower_sync",
        ] {
            cluster.wait(&format!("node {id} counts {stage}"), |_| counts(stage));
        }
    }
    check(&cluster, &[writer.finish()]);
}

#[test]
#[ignore = "run by tests/run"]
fn acknowledged_records_survive_a_kill_of_all_nodes() {
    let mut cluster = Cluster::start(3, &[]);
    create_topic(&cluster);
    let writer = Writer::start(&cluster);
    for _ in 0..3 {
        writer.goes_on("before all nodes are killed");
        cluster.kill_all_and_restart();
        cluster.wait("all nodes are back", Cluster::is_whole);
    }
    writer.goes_on("at the end");
    check(&cluster, &[writer.finish()]);
    replicas_are_the_same(&mut cluster);
}

#[test]
#[ignore = "run by tests/run"]
fn a_node_with_a_wiped_disk_is_rebuilt() {
    let mut cluster = Cluster::start(3, &[]);
    create_topic(&cluster);
    let writer = Writer::start(&cluster);
    writer.goes_on("before the node is wiped");
    cluster.kill(2);
    std::fs::remove_dir_all(cluster.data(2)).expect("its disk is wiped");
    cluster.restart(2);
    cluster.wait("the node is in sync again", Cluster::is_whole);
    // The rebuilt node counts for the majority: the cluster accepts writes while another node is down.
    cluster.kill(1);
    writer.goes_on("with the wiped node and one other");
    cluster.restart(1);
    cluster.wait("all nodes are back", Cluster::is_whole);
    check(&cluster, &[writer.finish()]);
    replicas_are_the_same(&mut cluster);
}
