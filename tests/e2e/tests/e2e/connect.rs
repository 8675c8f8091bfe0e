//! A distributed worker of Kafka Connect keeps its configurations, offsets and states in three compacted topics of a cluster. A
//! new worker continues from them after they were compacted.

use chronik_e2e::client::is_missing;
use chronik_e2e::cluster::Cluster;
use chronik_e2e::connect::{OWN_TOPICS, Worker, append, lines_connector, read, wait};
use std::collections::BTreeMap;

/// Compacts the worker's topics, and checks that their last values stay the same.
fn compact(cluster: &Cluster) {
    for topic in OWN_TOPICS {
        let before = read(cluster, topic);
        let latest: BTreeMap<_, _> = before.iter().cloned().collect();
        let (ok, said) = cluster.run(&["topic", "compact", topic, "--bootstrap", &cluster.bootstrap()]);
        assert!(ok, "{said}");
        let after =
            wait("one record of each key", || Some(read(cluster, topic)).filter(|left| left.len() == latest.len()));
        assert_eq!(after.into_iter().collect::<BTreeMap<_, _>>(), latest, "{topic}");
        assert!(latest.len() < before.len(), "{topic} has {before:?}, of which compaction can remove nothing");
    }
}

#[test]
#[ignore = "run by tests/run"]
fn a_worker_of_connect_continues_from_its_compacted_topics() {
    if is_missing("java") {
        return;
    }
    let cluster = Cluster::start(3, &[]);
    let source = cluster.home().join("source");
    let has_read = |count: usize| {
        let read = wait("the lines", || Some(read(&cluster, "lines")).filter(|lines| lines.len() >= count));
        let expected = (0..count).map(|number| format!("line {number}"));
        assert!(read.iter().map(|(_, line)| line.as_str()).eq(expected), "each line once and in order: {read:?}");
    };

    let worker = Worker::start(&cluster, "worker-1", &[]);
    let config = |batch| lines_connector(&source, batch);
    for batch in [10, 20] {
        worker.accepts("PUT", "/connectors/files/config", &config(batch).to_string());
        append(&source, batch * 10 - 100..batch * 10);
        has_read(batch * 10);
    }
    worker.stop();
    compact(&cluster);

    append(&source, 200..300);
    let worker = Worker::start(&cluster, "worker-2", &[]);
    assert_eq!(worker.accepts("GET", "/connectors/files/config", ""), config(20));
    has_read(300);
    worker.stop();
}
