//! Applications that process words with exactly-once semantics while they and the nodes of the cluster are killed.

use crate::client::{Client, Running};
use crate::cluster::Cluster;
use crate::workload::{Rng, number, seeded};
use serde_json::Value;
use std::collections::BTreeMap;

const DIFFERENT_WORDS: usize = 50;
/// The lines that are written between two kills, and the words of a line.
const LINES: usize = 1_000;
const WORDS: usize = 5;
pub const PARTITIONS: usize = 3;

/// The text that was written so far.
pub struct Text {
    rng: Rng,
    /// How often each word occurs.
    pub counts: BTreeMap<String, usize>,
}

impl Text {
    pub fn words(&self) -> usize {
        self.counts.values().sum()
    }

    /// Writes lines of random words.
    pub fn write(&mut self, client: &Client, cluster: &Cluster) {
        let mut lines = String::new();
        for nth in 1..=LINES * WORDS {
            let word = format!("word-{}", self.rng.index(DIFFERENT_WORDS));
            lines += &word;
            lines.push(if nth % WORDS == 0 { '\n' } else { ' ' });
            *self.counts.entry(word).or_default() += 1;
        }
        let file = cluster.home().join("lines.txt");
        std::fs::write(&file, lines).expect("room for some lines");
        let file = file.display().to_string();
        client.run("lines", &cluster.bootstrap(), &[("topic", "lines"), ("codec", "none"), ("file", &file)]);
    }

    /// Waits until the application has written as many records as there are words, and returns them.
    fn output(&self, client: &Client, cluster: &Cluster) -> Vec<Value> {
        let words = self.words().to_string();
        let options = [("topics", "counts"), ("count", words.as_str()), ("committed", "true")];
        let mut events = client.run("consume", &cluster.bootstrap(), &options);
        events.retain(|event| event["event"] == "record");
        events
    }

    /// Waits until the application has counted all words. Each count must be written once, and those of a word in order.
    pub fn check_counts(&self, client: &Client, cluster: &Cluster) {
        let mut counts: BTreeMap<String, usize> = BTreeMap::new();
        for record in self.output(client, cluster) {
            let word = record["key"].as_str().expect("each count has a word");
            let count = counts.entry(word.to_owned()).or_default();
            *count += 1;
            assert_eq!(record["value"], count.to_string(), "the next count of {word}: {record}");
        }
        assert_eq!(counts, self.counts);
    }

    /// Waits until the application has copied all words. Each must be there as often as it was written.
    pub fn check_words(&self, client: &Client, cluster: &Cluster) {
        let mut counts: BTreeMap<String, usize> = BTreeMap::new();
        for record in self.output(client, cluster) {
            *counts.entry(record["value"].as_str().expect("a word").to_owned()).or_default() += 1;
        }
        assert_eq!(counts, self.counts);
    }
}

pub fn start(application: &Client, command: &str, cluster: &Cluster, more: &[(&str, &str)]) -> Running {
    let state = cluster.home().join("state").display().to_string();
    let options = [("from", "lines"), ("to", "counts"), ("group", "words"), ("state", &state)];
    application.start(command, &cluster.bootstrap(), &[&options, more].concat())
}

/// The number of events about counted words.
pub fn progress(events: &[Value]) -> usize {
    events.iter().filter(|event| event["event"] == "counted").count()
}

pub fn run(cluster: &Cluster, words: &[&str]) {
    let (ok, shown) = cluster.run(&[words, &["--bootstrap", &cluster.bootstrap()]].concat());
    assert!(ok, "{words:?}: {shown}");
}

/// A cluster with the topics of the applications, and an empty text.
pub fn prepare(more_settings: &[&str]) -> (Cluster, Text) {
    let partitions = format!("topics.default_partitions={PARTITIONS}");
    let settings = [
        partitions.as_str(),
        "topics.default_replication_factor=3",
        // One group with one member, and few transactional ids.
        "groups.initial_rebalance_delay_ms=0",
        "groups.offsets_partitions=3",
        "transactions.state_partitions=3",
    ];
    let cluster = Cluster::start(3, &[&settings, more_settings].concat());
    run(&cluster, &["topic", "create", "lines"]);
    run(&cluster, &["topic", "create", "counts"]);
    (cluster, Text { rng: seeded(31), counts: BTreeMap::new() })
}

/// Runs a command of the application while processes are killed. It may not have processed all words when this returns.
pub fn process_while_processes_are_killed(
    application: &Client,
    command: &str,
    writer: &Client,
) -> (Cluster, Text, Running) {
    let (mut cluster, mut text) = prepare(&[]);
    let mut running = start(application, command, &cluster, &[]);
    for nth in 0..number("CHRONIK_KILLS", 4) {
        let before = progress(&running.events());
        text.write(writer, &cluster);
        running.wait_for("counts", |events| (progress(events) > before).then_some(()));
        if nth % 2 == 1 {
            running.kill();
            running = start(application, command, &cluster, &[]);
        } else {
            let node = 1 + text.rng.index(3);
            cluster.kill(node);
            cluster.restart(node);
            cluster.wait("all replicas are in sync again", Cluster::is_whole);
        }
    }
    (cluster, text, running)
}
