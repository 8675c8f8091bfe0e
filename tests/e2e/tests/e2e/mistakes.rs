//! Common mistakes of operators. The cluster keeps its members, and the log of the misconfigured node names the
//! mistake.

use chronik_e2e::cluster::Cluster;
use chronik_e2e::prometheus::Prometheus;
use chronik_e2e::workload::create_topic;
use std::fs;

/// Waits until the node's process has ended by itself, and checks that its log contains these words.
fn wait_for_exit(cluster: &mut Cluster, id: usize, words: &str) {
    let end = std::time::Instant::now() + chronik_e2e::cluster::TIMEOUT;
    while !cluster.has_ended(id) {
        assert!(std::time::Instant::now() < end, "node {id} still runs");
        std::thread::sleep(std::time::Duration::from_millis(50));
    }
    let log = cluster.log(id);
    assert!(log.contains(words), "{words:?} is not in\n{log}");
}

fn wait_for_log(cluster: &Cluster, id: usize, words: &str) {
    cluster.wait(&format!("node {id} says {words:?}"), |cluster| cluster.log(id).contains(words));
}

#[test]
#[ignore = "run by tests/run"]
fn wrong_data_directories_and_duplicate_node_ids_are_reported() {
    let mut cluster = Cluster::start(3, &[]);
    create_topic(&cluster);
    // A blank node with the id of a running node.
    let duplicate = cluster.add(&["node.id=2"]);
    cluster.start_node(duplicate, &[]);
    wait_for_log(&cluster, duplicate, "node 2 is already running at 127.0.0.1:");
    assert!(!cluster.is_ready(duplicate));
    let ready = cluster.http(duplicate, "/readyz").expect("its admin port answers");
    assert!(ready.contains("already running"), "{ready}");
    // The node with this id can still restart.
    cluster.terminate(2);
    cluster.start_node(2, &[]);
    cluster.wait("node 2 is ready again", |cluster| cluster.is_ready(2));
    cluster.terminate(duplicate);

    // A node with the data directory of another node.
    cluster.terminate(3);
    let of_three = cluster.data(3).display().to_string();
    cluster.set(duplicate, &format!("node.data_dir={of_three}"));
    cluster.start_node(duplicate, &[]);
    wait_for_exit(&mut cluster, duplicate, "the data directory belongs to node 3, and node.id is 2");
    cluster.start_node(3, &[]);
    cluster.wait("node 3 is back", |cluster| cluster.is_ready(3));

    // An old data directory returns after it was replaced.
    let (present, former) = (cluster.data(2), cluster.home().join("former"));
    cluster.terminate(2);
    fs::rename(&present, &former).expect("the directory is moved away");
    cluster.start_node(2, &[]);
    cluster.wait("all nodes vote with their current directories", |cluster| {
        [1, 2, 3].iter().all(|id| {
            let status = cluster.status(*id).unwrap_or_default();
            let raft = status["raft"].as_array().cloned().unwrap_or_default();
            raft.len() == 3 && raft.iter().all(|member| member["role"] != "learner" && member["former_disk"] == false)
        })
    });
    cluster.terminate(2);
    fs::rename(&present, cluster.home().join("latter")).expect("the directory is moved away");
    fs::rename(&former, &present).expect("the old directory is back");
    cluster.start_node(2, &[]);
    wait_for_exit(&mut cluster, 2, "this data directory was replaced; node 2 now uses directory ");

    // A data directory from another cluster, which has one voter.
    fs::remove_dir_all(&present).expect("no process uses the directory");
    let other = format!("cluster.voters=2@127.0.0.1:{}", cluster.planes(duplicate).raft);
    cluster.set(duplicate, &format!("node.data_dir={}", present.display()));
    cluster.set(duplicate, &other);
    cluster.start_node(duplicate, &["--bootstrap"]);
    cluster.wait("the other cluster is ready", |cluster| cluster.is_ready(duplicate));
    cluster.terminate(duplicate);
    cluster.start_node(2, &[]);
    wait_for_log(&cluster, 2, "the data directory of node 2 belongs to cluster");
    cluster.wait("node 2 is not ready", |cluster| {
        cluster.http(2, "/readyz").is_some_and(|ready| ready.contains("belongs to cluster"))
    });
}

#[test]
#[ignore = "run by tests/run"]
fn a_node_reports_a_lost_majority_and_recovers() {
    let mut cluster = Cluster::start(3, &[]);
    create_topic(&cluster);
    let metric = |cluster: &Cluster, name: &str| {
        let metrics = cluster.http(3, "/metrics").unwrap_or_default();
        let line = metrics.lines().find_map(|line| line.strip_prefix(&format!("{name} ")).map(str::to_owned));
        line.and_then(|value| value.parse::<i64>().ok())
    };
    assert_eq!(
        [metric(&cluster, "chronik_controller_known"), metric(&cluster, "chronik_voters_to_spare")],
        [Some(1); 2]
    );
    let prometheus = Prometheus::start(&[cluster.admin(3)]);
    if let Some(prometheus) = &prometheus {
        prometheus.wait_for_no_alert();
    }
    cluster.kill(1);
    cluster.kill(2);
    cluster.wait("node 3 is not ready", |cluster| !cluster.is_ready(3));
    let ready = cluster.http(3, "/readyz").expect("an answer");
    assert!(ready.contains("no majority: 1 of 3 voters reachable"), "{ready}");
    assert_eq!(metric(&cluster, "chronik_controller_known"), Some(0));
    assert_eq!(metric(&cluster, "chronik_voters_reachable"), Some(1));
    if let Some(prometheus) = prometheus {
        let alerts = ["ChronikNoController", "ChronikNotReady", "ChronikNoVoterToSpare", "ChronikNodesNotConnected"];
        prometheus.wait_for_alerts(&alerts);
    }
    let (ok, status) = cluster.run(&["cluster", "status", "--admin", &cluster.admin(3)]);
    assert!(ok && status.contains("no majority") && !status.contains("serves"), "{status}");
    assert!(status.contains("Start at least 1 of the voters that are not reachable (node 1, 2)"), "{status}");
    wait_for_log(&cluster, 3, "no majority: ");
    cluster.start_node(1, &[]);
    cluster.wait("there is a majority again", |cluster| cluster.is_ready(1) && cluster.is_ready(3));
    wait_for_log(&cluster, 3, "there is a majority again after");
    let log = cluster.log(3);
    assert_eq!(log.matches("no majority: ").count(), 1, "one line when the majority is lost:\n{log}");
    assert!(!log.contains("certificate"), "stopped nodes cause no message about certificates:\n{log}");
}

#[test]
#[ignore = "run by tests/run"]
fn nodes_with_different_transports_use_that_of_the_lower_id() {
    let mut cluster = Cluster::start(3, &["raft.transport=tcp"]);
    for transport in ["grpc", "quic"] {
        cluster.terminate(2);
        cluster.set(2, &format!("raft.transport={transport}"));
        cluster.start_node(2, &[]);
        cluster.wait("node 2 is back", Cluster::is_whole);
        cluster
            .wait("each link has its transport", |cluster| cluster.transports(3, "raft") == ["tcp", "tcp", transport]);
    }
}
