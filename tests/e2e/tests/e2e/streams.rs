//! Applications count words with exactly-once semantics while they and the nodes of the cluster are killed. They use Kafka
//! Streams and Quix Streams.
//!
//! `CHRONIK_KILLS` is the number of killed processes. `CHRONIK_CLUSTER_TRANSPORT`: see `chaos.rs`.

use chronik_e2e::client;
use chronik_e2e::cluster::Cluster;
use chronik_e2e::words::{PARTITIONS, process_while_processes_are_killed, run, start};

const CHANGELOG: &str = "words-counts-changelog";

#[test]
#[ignore = "run by tests/run"]
fn kafka_streams_counts_each_word_once_and_continues_from_its_compacted_changelog() {
    let (Some(java), Some(librdkafka)) = (client::client("java"), client::client("librdkafka")) else { return };
    let (cluster, mut text, running) = process_while_processes_are_killed(&java, "count", &librdkafka);
    text.check_counts(&librdkafka, &cluster);
    running.leave();
    run(&cluster, &["topic", "compact", CHANGELOG]);
    let compacted = format!("chronik_compaction_last_run_timestamp_seconds{{topic=\"{CHANGELOG}\"");
    let is_compacted = |cluster: &Cluster, id| {
        cluster.http(id, "/metrics").is_some_and(|metrics| metrics.matches(&compacted).count() == PARTITIONS)
    };
    cluster.wait("the changelog is compacted", |cluster| cluster.ids().all(|id| is_compacted(cluster, id)));
    let running = start(&java, "count", &cluster, &[("clean", "true")]);
    let restored = running.wait_for("the state", |events| {
        let parts: Vec<u64> =
            events.iter().filter(|event| event["event"] == "restored").filter_map(|e| e["count"].as_u64()).collect();
        (parts.len() == PARTITIONS).then(|| parts.iter().sum::<u64>() as usize)
    });
    let written = text.words();
    assert!((text.counts.len()..written / 2).contains(&restored), "{restored} of {written} records were restored");
    text.write(&librdkafka, &cluster);
    text.check_counts(&librdkafka, &cluster);
    running.leave();
}

#[test]
#[ignore = "run by tests/run"]
fn quix_streams_counts_each_word_once() {
    let (Some(quix), Some(librdkafka)) = (client::client("quix-streams"), client::client("librdkafka")) else { return };
    let (cluster, text, running) = process_while_processes_are_killed(&quix, "count", &librdkafka);
    text.check_counts(&librdkafka, &cluster);
    running.leave();
}
