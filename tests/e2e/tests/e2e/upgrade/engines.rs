//! A cluster that the last release has started on a plug-in moves all topics to `segment` under load, and then runs without it.

use super::{release, replace};
use chronik_e2e::broker::binary;
use chronik_e2e::cluster::{Cluster, TIMEOUT};
use chronik_e2e::workload::clients::{Clients, WRITER_PAUSE};
use chronik_e2e::workload::{TOPIC, client, create_topic};
use chronik_kit::wait::Wait;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::{KafkaError, KafkaResult};
use rdkafka::producer::{BaseRecord, DefaultProducerContext, Producer, ThreadedProducer};
use rdkafka::{Message, Offset, TopicPartitionList};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;

/// A compacted topic whose tombstones and markers expire at once.
const KEYS: &str = "keys";
const COMPACTED: [&str; 3] = [KEYS, "__consumer_offsets", "__transaction_state"];

type Transactional = ThreadedProducer<DefaultProducerContext>;

fn must(cluster: &Cluster, words: &str) -> String {
    let words = format!("{words} --bootstrap {}", cluster.bootstrap());
    let (ok, said) = cluster.run(&words.split(' ').collect::<Vec<_>>());
    assert!(ok, "{words}: {said}");
    said
}

/// In round N, one transaction deletes the key N - 1 and writes the key N. Another one is aborted.
struct Transactions {
    rounds: Arc<AtomicU64>,
    ends: Arc<AtomicBool>,
    thread: JoinHandle<()>,
}

impl Transactions {
    fn start(cluster: &Cluster) -> Self {
        let producer: Transactional = client(cluster).set("transactional.id", KEYS).create().expect("a producer");
        let rounds = Arc::<AtomicU64>::default();
        let ends = Arc::<AtomicBool>::default();
        let work = {
            let rounds = rounds.clone();
            let ends = ends.clone();
            move || {
                retrying(|| producer.init_transactions(TIMEOUT)).expect("the producer has an id");
                while !ends.load(Ordering::Relaxed) {
                    let round = rounds.load(Ordering::Relaxed) + 1;
                    transact(&producer, &[(format!("aborted {round}"), Some("v"))], false);
                    if transact(&producer, &[((round - 1).to_string(), None), (round.to_string(), Some("v"))], true) {
                        rounds.store(round, Ordering::Relaxed);
                    }
                    std::thread::sleep(WRITER_PAUSE);
                }
            }
        };
        Self { rounds, ends, thread: std::thread::spawn(work) }
    }

    fn go_on(&self, what: &str) {
        let before = self.rounds.load(Ordering::Relaxed);
        Wait::at_most(TIMEOUT).until(what, || {
            assert!(!self.thread.is_finished(), "the transactions have failed {what}");
            if self.rounds.load(Ordering::Relaxed) > before + 1 { Ok(()) } else { Err("no commit".to_owned()) }
        });
    }

    /// Returns the last round.
    fn finish(self) -> u64 {
        self.ends.store(true, Ordering::Relaxed);
        self.thread.join().expect("no transaction has failed");
        self.rounds.load(Ordering::Relaxed)
    }
}

fn retrying(call: impl Fn() -> KafkaResult<()>) -> KafkaResult<()> {
    Wait::at_most(TIMEOUT).until("a call of a transaction ends", || match call() {
        Err(KafkaError::Transaction(why)) if why.is_retriable() => Err(why.to_string()),
        outcome => Ok(outcome),
    })
}

/// Returns whether the transaction was committed.
fn transact(producer: &Transactional, records: &[(String, Option<&str>)], commits: bool) -> bool {
    producer.begin_transaction().expect("it begins");
    let mut is_sent = true;
    for (key, value) in records {
        let record = BaseRecord { payload: *value, ..BaseRecord::to(KEYS).partition(0).key(key) };
        is_sent &= producer.send(record).is_ok();
    }
    // An abort drops the records that were not sent yet.
    producer.flush(TIMEOUT).expect("the records are answered");
    if commits && is_sent {
        match retrying(|| producer.commit_transaction(TIMEOUT)) {
            Ok(()) => return true,
            Err(KafkaError::Transaction(why)) if why.txn_requires_abort() => eprintln!("a commit has failed: {why}"),
            Err(why) => panic!("a commit has failed: {why}"),
        }
    }
    retrying(|| producer.abort_transaction(TIMEOUT)).expect("aborted");
    false
}

/// The keys that have a value for a consumer of committed records, once it has read this one.
fn keys_up_to(cluster: &Cluster, last: &str) -> Vec<String> {
    let mut config = client(cluster);
    config.set("group.id", KEYS).set("enable.auto.commit", "false").set("isolation.level", "read_committed");
    let consumer: BaseConsumer = config.create().expect("a consumer");
    let mut partitions = TopicPartitionList::new();
    partitions.add_partition_offset(KEYS, 0, Offset::Beginning).expect("an offset");
    consumer.assign(&partitions).expect("assigned");
    let mut has_value = BTreeMap::new();
    while !has_value.contains_key(last) {
        let record = consumer.poll(TIMEOUT).expect("a record in time").expect("a record");
        has_value
            .insert(String::from_utf8_lossy(record.key().expect("a key")).into_owned(), record.payload().is_some());
    }
    has_value.into_iter().filter_map(|(key, has_value)| has_value.then_some(key)).collect()
}

/// The number of logs in the plug-in, on all nodes. It keeps each one in a directory.
fn logs_in_plugin(cluster: &Cluster) -> usize {
    let entries =
        cluster.ids().flat_map(|id| std::fs::read_dir(cluster.data(id).join("plugins/cold")).expect("it exists"));
    entries.flatten().filter(|entry| entry.path().join("control").exists()).count()
}

#[test]
#[ignore = "run by tests/run"]
fn a_cluster_of_the_last_release_leaves_its_plugin_under_load() {
    let library = chronik_kit::built::plugin("segment");
    let plugin = format!("storage.plugins=[{{ name = \"cold\", path = {library:?} }}]");
    let settings = [
        plugin.as_str(),
        "storage.engine=cold",
        "storage.internal_engine=cold",
        "groups.offsets_partitions=4",
        "transactions.state_partitions=4",
    ];
    let mut cluster = Cluster::start_release_with(3, &release(super::PREVIOUS), &settings);
    create_topic(&cluster);
    let configs = "--config cleanup.policy=compact --config delete.retention.ms=0 --config min.insync.replicas=2";
    must(&cluster, &format!("topic create {KEYS} --partitions 1 --replication-factor 3 {configs}"));
    // The test is long, and at the end all records are read again.
    let clients = Clients::start_with_pause(&cluster, 4 * WRITER_PAUSE);
    let transactions = Transactions::start(&cluster);
    transactions.go_on("at the start");
    for id in cluster.ids() {
        replace(&mut cluster, &clients, id, &binary());
    }
    must(&cluster, "cluster upgrade --finalize");

    let move_to = |topic: &str, engine: &str| {
        let said = must(&cluster, &format!("topic move-storage {topic} {engine} --without-shadow"));
        assert!(said.contains(&format!("is served by {engine}")), "{said}");
        clients.go_on(&said);
        transactions.go_on(&said);
    };
    move_to(TOPIC, "segment");
    for topic in COMPACTED {
        for engine in ["segment", "cold"] {
            move_to(topic, engine);
            // The third compaction removes the markers of the aborted transactions.
            for _ in 0..3 {
                must(&cluster, &format!("topic compact {topic} --wait"));
            }
        }
        move_to(topic, "segment");
    }
    assert!(logs_in_plugin(&cluster) > 0);
    for topic in COMPACTED.into_iter().chain([TOPIC]) {
        must(&cluster, &format!("topic move-storage {topic} --confirm"));
    }
    cluster.wait("the plug-in has no logs", |cluster| logs_in_plugin(cluster) == 0);

    for id in cluster.ids() {
        cluster.set(id, "storage.engine=");
        cluster.set(id, "storage.internal_engine=");
        cluster.set(id, "storage.plugins=");
        replace(&mut cluster, &clients, id, &binary());
    }
    transactions.go_on("without the plug-in");
    let last = transactions.finish().to_string();
    assert_eq!(keys_up_to(&cluster, &last), [last]);
    let warnings = clients.finish(&cluster);
    assert!(warnings.is_empty(), "{warnings:?}");
}
