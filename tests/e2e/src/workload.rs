//! Real clients that write while faults are injected into a cluster, and the checks on what they wrote.
//!
//! - [`writer`]: librdkafka in this process. Each acknowledgement is recorded.
//! - [`client_writers`]: client programs in other languages.
//! - [`readers`]: a consumer group that reads the values.
//! - [`clients`]: all of these together.
//! - [`wide`]: clients of many topics. [`repeating`]: their threads.
//! - [`replicas`]: compares the data of all nodes at the end.
//!
//! Each writer has a name. It writes numbered values `name:number` to the partitions in turn, with acks=all and
//! idempotence. Each key belongs to one partition.
//!
//! **Checks** ([`check`]): every acknowledged value is in the log once, at the acknowledged offset. No value is in the
//! log twice. The values of each key are in the order in which they were written.

pub mod client_writers;
pub mod clients;
pub mod readers;
pub mod repeating;
pub mod replicas;
pub mod wide;
pub mod writer;

pub use chronik_base::rng::Rng;

use crate::cluster::{Cluster, TIMEOUT};
use rdkafka::ClientConfig;
use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication};
use rdkafka::client::DefaultClientContext;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::message::Message;
use rdkafka::topic_partition_list::{Offset, TopicPartitionList};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

pub const TOPIC: &str = "t";
pub const PARTITIONS: i32 = 12;
/// Number of keys per writer. Every partition has the same number of keys.
pub const KEYS: u64 = 24;

/// A partition and an offset. The offset is negative if the client did not receive it: librdkafka treats a batch as
/// acknowledged when a later batch of the same producer is acknowledged, even if the response to the earlier one was
/// lost with its connection.
pub type RecordPosition = (i32, i64);

/// The acknowledged values of a writer, and their positions.
pub type Acknowledged = BTreeMap<u64, RecordPosition>;

/// The result of a writer that has finished.
pub struct Written {
    pub name: &'static str,
    pub acknowledged: Acknowledged,
    /// How often the client has restarted its sequence numbers in a new producer epoch. librdkafka does this when a
    /// broker refuses a batch because the previous batch was refused (librdkafka issue 4953). It then sends the values
    /// in flight again, and no broker can distinguish them from new values. No other client in these tests does this.
    pub renumbered: u64,
}

/// The partition that a value is written to.
pub fn partition_of(value: u64) -> i32 {
    (value % KEYS) as i32 % PARTITIONS
}

/// For each partition, the longest time since `from` without one of these events.
pub fn gaps(from: Instant, mut events: Vec<(Instant, i32)>) -> BTreeMap<i32, Duration> {
    events.retain(|(at, _)| *at >= from);
    events.sort_unstable();
    let mut last: BTreeMap<i32, (Instant, Duration)> =
        (0..PARTITIONS).map(|one| (one, (from, Duration::ZERO))).collect();
    for (at, partition) in events {
        let (before, longest) = last.entry(partition).or_insert((from, Duration::ZERO));
        *longest = at.saturating_duration_since(*before).max(*longest);
        *before = at;
    }
    last.into_iter().map(|(partition, (_, longest))| (partition, longest)).collect()
}

/// The common configuration of all clients.
pub fn client(cluster: &Cluster) -> ClientConfig {
    client_of(&cluster.bootstrap())
}

/// The same for these addresses.
pub fn client_of(bootstrap: &str) -> ClientConfig {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", bootstrap);
    config.set("reconnect.backoff.max.ms", "500").set("topic.metadata.refresh.interval.ms", "1000");
    // A paused node neither responds nor closes its connections. After this timeout the client sends its requests to
    // another node.
    config.set("socket.timeout.ms", "10000");
    config
}

/// Creates the topic with replicas on all three nodes. It accepts writes while at least two of them are in sync.
pub fn create_topic(cluster: &Cluster) {
    let admin: AdminClient<DefaultClientContext> = client(cluster).create().expect("a client");
    let topic = NewTopic::new(TOPIC, PARTITIONS, TopicReplication::Fixed(3)).set("min.insync.replicas", "2");
    let options = AdminOptions::new().operation_timeout(Some(TIMEOUT)).request_timeout(Some(TIMEOUT));
    let created = futures::executor::block_on(admin.create_topics([&topic], &options)).expect("an answer");
    assert!(created.iter().all(Result::is_ok), "{created:?}");
    cluster.wait("every node knows the topic", |cluster| {
        cluster.ids().all(|id| cluster.status(id).is_some_and(|status| status["partitions"].as_i64() >= Some(12)))
    });
}

/// The leader of each partition, from the metadata that a node returns to clients.
pub fn leaders(cluster: &Cluster) -> BTreeMap<i32, usize> {
    let consumer: BaseConsumer = client(cluster).create().expect("a client");
    let metadata = consumer.fetch_metadata(Some(TOPIC), TIMEOUT).expect("an answer");
    let partitions = metadata.topics()[0].partitions().iter();
    partitions.filter_map(|one| Some((one.id(), usize::try_from(one.leader()).ok()?))).collect()
}

/// Reads all records. Returns the offsets and values by partition.
pub fn read_all(mut config: ClientConfig) -> BTreeMap<i32, Vec<(i64, String)>> {
    config.set("group.id", "reader").set("enable.auto.commit", "false").set("enable.partition.eof", "true");
    let consumer: BaseConsumer = config.create().expect("a consumer");
    let mut all = TopicPartitionList::new();
    for partition in 0..PARTITIONS {
        all.add_partition_offset(TOPIC, partition, Offset::Beginning).expect("an offset");
    }
    consumer.assign(&all).expect("assigned");
    let mut read: BTreeMap<i32, Vec<(i64, String)>> = BTreeMap::new();
    let mut ended = BTreeSet::new();
    let mut end = Instant::now() + TIMEOUT;
    while ended.len() < PARTITIONS as usize {
        assert!(Instant::now() < end, "only partitions {ended:?} were read to their end");
        match consumer.poll(Duration::from_millis(200)) {
            Some(Ok(message)) => {
                let text = std::str::from_utf8(message.payload().expect("a value")).expect("text");
                read.entry(message.partition()).or_default().push((message.offset(), text.to_owned()));
                end = Instant::now() + TIMEOUT;
            }
            Some(Err(rdkafka::error::KafkaError::PartitionEOF(partition))) => drop(ended.insert(partition)),
            Some(Err(_)) | None => {}
        }
    }
    read
}

/// Performs the checks in the description of this module. `writers` must be all writers of the topic.
pub fn check(cluster: &Cluster, writers: &[Written]) {
    check_with_config(client(cluster), writers);
}

/// The same for the cluster that this configuration names.
pub fn check_with_config(config: ClientConfig, writers: &[Written]) {
    check_records(&read_all(config), writers);
}

/// Like [`check`] for a compacted topic, in which only the last value of each key must be left. Returns how many values are gone.
pub fn check_compacted(cluster: &Cluster, writers: &[Written]) -> usize {
    let read = read_all(client(cluster));
    let present: BTreeSet<&str> = read.values().flatten().map(|(_, text)| text.as_str()).collect();
    let (mut remaining, mut gone) = (Vec::new(), 0);
    for Written { name, acknowledged, renumbered } in writers {
        let last: BTreeMap<u64, u64> = acknowledged.keys().map(|value| (value % KEYS, *value)).collect();
        let mut kept = acknowledged.clone();
        kept.retain(|value, _| last[&(value % KEYS)] == *value || present.contains(format!("{name}:{value}").as_str()));
        gone += acknowledged.len() - kept.len();
        remaining.push(Written { name, acknowledged: kept, renumbered: *renumbered });
    }
    check_records(&read, &remaining);
    gone
}

fn check_records(read: &BTreeMap<i32, Vec<(i64, String)>>, writers: &[Written]) {
    let mut positions: BTreeMap<(&str, u64), Vec<RecordPosition>> = BTreeMap::new();
    for (partition, records) in read {
        let mut last: BTreeMap<(&str, u64), u64> = BTreeMap::new();
        for (offset, text) in records {
            let (name, number) = text.split_once(':').expect("name:number");
            let value: u64 = number.parse().expect("a number");
            let writer = writers.iter().find(|writer| writer.name == name);
            let writer = writer.unwrap_or_else(|| panic!("no writer has written {text:?}"));
            let all = positions.entry((name, value)).or_default();
            all.push((*partition, *offset));
            if all.len() > 1 {
                assert!(writer.renumbered > 0, "value {text} is in the log more than once: {all:?}");
                continue;
            }
            let before = last.insert((name, value % KEYS), value);
            assert!(
                before.is_none_or(|before| before < value),
                "partition {partition} at {offset}: {text} after {before:?}"
            );
        }
    }
    for Written { name, acknowledged, renumbered } in writers {
        let duplicated = positions.iter().filter(|((of, _), positions)| of == name && positions.len() > 1).count();
        eprintln!(
            "{name}: {} values acknowledged; sequence restarted {renumbered} times, {duplicated} values duplicated",
            acknowledged.len()
        );
        let is_at =
            |there: &RecordPosition, told: &RecordPosition| there.0 == told.0 && (told.1 < 0 || there.1 == told.1);
        let of = |value: &u64| positions.get(&(*name, *value)).map(Vec::as_slice).unwrap_or_default();
        let is_lost = |(value, told): &(&u64, &RecordPosition)| !of(value).iter().any(|there| is_at(there, told));
        let lost: Vec<_> = acknowledged.iter().filter(is_lost).take(10).collect();
        let there: Vec<_> = lost.iter().map(|(value, _)| of(value)).collect();
        assert!(lost.is_empty(), "{name}: acknowledged but not in the log: {lost:?}; positions found: {there:?}");
    }
}

/// A generator with the seed in `CHRONIK_CHAOS_SEED`, or else this one. Prints the seed, which repeats the run.
pub fn seeded(seed: u64) -> Rng {
    let seed = number("CHRONIK_CHAOS_SEED", seed);
    eprintln!("CHRONIK_CHAOS_SEED={seed}");
    Rng(seed)
}

/// Sleeps for a random time of less than this many milliseconds.
pub fn sleep_up_to(rng: &mut Rng, ms: u64) {
    std::thread::sleep(Duration::from_millis(rng.below(ms)));
}

/// The value of an environment variable, or else `otherwise`.
pub fn number(variable: &str, otherwise: u64) -> u64 {
    std::env::var(variable).map_or(otherwise, |text| text.parse().expect("a number"))
}
