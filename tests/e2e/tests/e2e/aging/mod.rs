//! Small segments, short retentions and short-lived clients and topics do the work of months. What a node uses must level off.
//!
//! Node 3 is killed in each round, so leaders change. The others run throughout, since a restart would hide a leak.
//! The first third of the rounds fills the cluster. The means of the other two are compared: what grows steadily from zero
//! is 67 % larger in the last one. `CHRONIK_AGING_SECONDS` sets the duration. A shorter run has shorter rounds and retentions.
//! A longer one has more of them, so it shows slower growth.

mod visitors;

use chronik_client::Client;
use chronik_e2e::client::chronik;
use chronik_e2e::cluster::{Cluster, TIMEOUT};
use chronik_e2e::workload::number;
use chronik_e2e::workload::repeating::Repeating;
use chronik_e2e::workload::wide::{self, Wide};
use chronik_kit::wait::Wait;
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

const SECONDS: u64 = 1_800;
/// The clients work for this part of the duration between two kills.
const ROUNDS: u32 = 60;
/// A node forgets producers every 10 s, so it must run for longer.
const ROUND_MIN: Duration = Duration::from_secs(12);
/// Each third has at least two.
const ROUNDS_MIN: usize = 6;
/// How often records and producers expire in a run.
const LIFETIMES: u32 = 30;
const KILLED: usize = 3;
const WAIT: Wait = Wait::at_most(TIMEOUT).pause_ms(200);

const SETTINGS: &[&str] = &[
    "cluster.leader_return_delay_ms=1s",
    "topics.default_replication_factor=3",
    "topics.segment_bytes=256KiB",
    "topics.max_message_bytes=256KiB",
    "topics.retention_check_interval_ms=1s",
    "storage.segment.sync_journal_bytes=2MiB",
    "groups.initial_rebalance_delay_ms=0",
    "groups.offsets_partitions=3",
    "groups.offsets_segment_bytes=256KiB",
    "groups.offsets_retention_minutes=1m",
    "groups.offsets_retention_check_interval_ms=1s",
    "transactions.state_partitions=1",
    "transactions.state_segment_bytes=256KiB",
    // This limit would hide producers that never expire.
    "limits.producers_per_partition=10000000",
];
/// The settings whose value is the lifetime.
const EXPIRIES: [&str; 4] =
    ["topics.retention_ms", "topics.segment_ms", "topics.undo_ms", "limits.producer_id_expiration_ms"];

/// A measured quantity. Its mean may grow by a percentage and an amount, since it rises and falls in cycles.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Quantity {
    name: &'static str,
    percent: u64,
    amount: u64,
}

/// The allocator returns memory in steps of some megabytes.
const MEMORY: Quantity = Quantity { name: "memory", percent: 10, amount: 4 << 20 };
/// The connections of the short-lived clients come and go.
const DESCRIPTORS: Quantity = Quantity { name: "descriptors", percent: 10, amount: 30 };
/// The logs of the metadata and the coordinators are trimmed only after some megabytes. A start reads them.
const DISK: Quantity = Quantity { name: "disk", percent: 10, amount: 8 << 20 };
const START: Quantity = Quantity { name: "read at a start", percent: 20, amount: 8 << 20 };
/// Control files, and the logs that belong to no partition. Those are rewritten when most of them is outdated.
const CHECKPOINTS: Quantity = Quantity { name: "checkpoints", percent: 30, amount: 256 << 10 };
/// The control files of the topic with transactions. Its aborts are too few to show beside the producers of other topics.
const ABORTS: Quantity = Quantity { name: "checkpoints with aborts", percent: 25, amount: 4 << 10 };

impl Quantity {
    fn levels_off(self, values: &[u64]) -> bool {
        let [middle, last] = means(values);
        last <= middle + middle * self.percent / 100 + self.amount
    }
}

/// The means of the middle and the last third.
fn means(values: &[u64]) -> [u64; 2] {
    let third = values.len() / 3;
    [2, 1].map(|back| values[values.len() - back * third..][..third].iter().sum::<u64>() / third as u64)
}

/// The size of a file, or of all files below a directory. Files may be deleted meanwhile.
fn bytes(path: &Path) -> u64 {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| bytes(&entry.path())).sum(),
        Err(_) => fs::metadata(path).map_or(0, |file| file.len()),
    }
}

/// The topics of all partitions, by the names of their directories.
fn partitions(cluster: &Cluster) -> BTreeMap<String, String> {
    let metadata = Client::connect(&cluster.bootstrap_of(1), TIMEOUT).and_then(|mut it| it.metadata(None, false));
    let mut all = BTreeMap::new();
    for topic in metadata.expect("an answer").topics {
        let (id, name) = (u128::from_be_bytes(topic.topic_id.0), topic.name.as_deref().expect("a name"));
        all.extend(topic.partitions.iter().map(|it| (format!("{id:032x}-{}", it.partition_index), name.to_owned())));
    }
    all
}

fn measure(cluster: &Cluster, id: usize) -> Vec<(Quantity, u64)> {
    let (partitions, mut checkpoints, mut aborts) = (partitions(cluster), 0, 0);
    let logs = fs::read_dir(cluster.data(id).join("logs")).expect("the logs").flatten();
    for log in logs.filter(|entry| entry.path().is_dir()) {
        let topic = partitions.get(&*log.file_name().to_string_lossy());
        let size = bytes(&if topic.is_some() { log.path().join("control") } else { log.path() });
        checkpoints += size;
        aborts += if topic == Some(&wide::topic(0)) { size } else { 0 };
    }
    let mut values = vec![(DISK, bytes(&cluster.data(id))), (CHECKPOINTS, checkpoints), (ABORTS, aborts)];
    let process = cluster.process(id);
    if id == KILLED {
        values.push((START, process.read_bytes()));
    } else {
        values.extend([(MEMORY, process.resident_bytes()), (DESCRIPTORS, process.descriptors())]);
    }
    values
}

/// Creates a topic, writes to it, and deletes it. Every other one stays soft-deleted for a lifetime.
fn use_a_topic(cluster: &Cluster, number: u64) {
    let run = |line: &str, input: &str| {
        let line = format!("{line} brief-{number} --timeout 60");
        chronik(&cluster.bootstrap(), &Vec::from_iter(line.split(' ')), input);
    };
    run("topic create --partitions 4", "");
    run("produce", "a\nb\nc\nd\n");
    run(if number.is_multiple_of(2) { "topic delete --now" } else { "topic delete" }, "");
}

#[test]
#[ignore = "run by tests/run"]
fn what_a_node_uses_levels_off() {
    /// Each round has the same number of topics, so that equally many are soft-deleted.
    const TOPIC_EVERY: Duration = Duration::from_secs(1);
    let duration = Duration::from_secs(number("CHRONIK_AGING_SECONDS", SECONDS));
    let scale = duration.min(Duration::from_secs(SECONDS));
    let round = ROUND_MIN.max(scale / ROUNDS);
    let expiries = EXPIRIES.map(|key| format!("{key}={}", (scale / LIFETIMES).as_millis()));
    let mut cluster = Cluster::start(3, &[SETTINGS, &expiries.each_ref().map(String::as_str)].concat());
    let wide = Wide::start(&cluster, 2);
    let visitors = visitors::start(&cluster);
    let (began, mut rounds, mut topics) = (Instant::now(), 0, 0);
    let mut series: BTreeMap<(Quantity, usize), Vec<u64>> = BTreeMap::new();
    while began.elapsed() < duration || rounds < ROUNDS_MIN {
        let round_began = Instant::now();
        for _ in 0..round.div_duration_f64(TOPIC_EVERY).ceil() as u64 {
            use_a_topic(&cluster, topics);
            topics += 1;
        }
        wide.goes_on();
        visitors.iter().for_each(Repeating::goes_on);
        std::thread::sleep(round.saturating_sub(round_began.elapsed()));
        cluster.kill(KILLED);
        WAIT.until("the node is fenced", || {
            cluster.status(1).is_some_and(|it| it["nodes"][KILLED - 1]["fenced"] == true)
        });
        cluster.restart(KILLED);
        WAIT.until("the node is in sync", || cluster.is_whole());
        rounds += 1;
        for id in [KILLED, 1, 2] {
            let values = measure(&cluster, id);
            let shown = Vec::from_iter(values.iter().map(|(quantity, value)| format!("{} {value}", quantity.name)));
            eprintln!("{:4} s, node {id}: {}", began.elapsed().as_secs(), shown.join(", "));
            values.into_iter().for_each(|(quantity, value)| series.entry((quantity, id)).or_default().push(value));
        }
    }
    eprintln!("{rounds} kills, {topics} topics, {}", visitors::finish(visitors));
    wide.finish();
    let mut growing = Vec::new();
    for ((quantity, id), values) in series {
        let [middle, last] = means(&values);
        let line = format!("{} of node {id}: {middle}, then {last}", quantity.name);
        eprintln!("{line}");
        assert!(last > 0, "not measured: {line}");
        growing.extend((!quantity.levels_off(&values)).then_some(line));
    }
    assert!(growing.is_empty(), "these do not level off: {growing:#?}");
}
