//! Topics get a shadow and move to the plug-in `fjall` and back, while a client writes with acks=all and nodes are killed.
//!
//! `CHRONIK_MOVE_MB` sets the size of the topic that is only moved (default: 8). `CHRONIK_FJALL` names another build of the plug-in.

use chronik_e2e::cluster::{Cluster, TIMEOUT};
use chronik_e2e::workload::replicas::replicas_are_the_same;
use chronik_e2e::workload::writer::Writer;
use chronik_e2e::workload::{TOPIC, check, client, create_topic, number, seeded, sleep_up_to};
use rdkafka::Message;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::topic_partition_list::{Offset, TopicPartitionList};
use std::hash::{DefaultHasher, Hasher};
use std::time::{Duration, Instant};

const LARGE: &str = "large";
const RECORD_BYTES: usize = 10_000;

/// The setting for the plug-in.
pub fn fjall_plugin() -> String {
    let library = std::env::var_os("CHRONIK_FJALL").map_or_else(|| chronik_kit::built::plugin("fjall"), Into::into);
    format!("storage.plugins=[{{ name = \"fjall\", path = {library:?} }}]")
}

fn start() -> Cluster {
    Cluster::start(3, &[&fjall_plugin()])
}

fn topic(cluster: &Cluster, words: &str) -> (bool, String) {
    let words = format!("topic {words} --bootstrap {}", cluster.bootstrap());
    cluster.run(&words.split(' ').collect::<Vec<_>>())
}

fn must(cluster: &Cluster, words: &str) -> String {
    let began = Instant::now();
    let (ok, said) = topic(cluster, words);
    eprintln!("{words}, after {:.1?}:\n{said}", began.elapsed());
    assert!(ok, "{words}");
    said
}

fn wait_until_clean(cluster: &Cluster) {
    cluster.wait("the shadow is clean", |cluster| {
        let (ok, said) = topic(cluster, &format!("shadow {TOPIC}"));
        // The shadow has a low priority, and is given up if a busy machine delays it too much. All other failures count.
        let causes: Vec<&str> = said.lines().filter(|line| line.starts_with("broker ")).collect();
        if !ok && !causes.is_empty() && causes.iter().all(|cause| cause.contains("has not answered a call within")) {
            eprintln!("{said}");
            // The report keeps a failure after a restart, so only a new shadow can become clean.
            must(cluster, &format!("shadow {TOPIC} --stop"));
            must(cluster, &format!("shadow {TOPIC} fjall"));
            return false;
        }
        assert!(ok, "{said}");
        said.contains("No differences")
    });
}

/// The number of logs of records in the built-in engine, on all nodes.
fn segment_logs(cluster: &Cluster) -> usize {
    let entries = cluster.ids().flat_map(|id| std::fs::read_dir(cluster.data(id).join("logs")).expect("the logs"));
    entries.flatten().filter(|entry| entry.path().is_dir()).count()
}

#[test]
#[ignore = "run by tests/run"]
fn a_topic_is_shadowed_moved_and_moved_back_while_nodes_are_killed() {
    let mut cluster = start();
    let empty = segment_logs(&cluster);
    create_topic(&cluster);
    let writer = Writer::start_with_pause(&cluster, Duration::from_millis(20));
    writer.goes_on("at first");
    for command in ["fjall", "--kill", "--restart"] {
        must(&cluster, &format!("shadow {TOPIC} {command}"));
        wait_until_clean(&cluster);
        writer.goes_on(command);
    }
    must(&cluster, &format!("shadow {TOPIC}"));
    let began = Instant::now();
    assert!(must(&cluster, &format!("move-storage {TOPIC} fjall")).contains("is served by fjall"));
    writer.goes_on("after the move");
    eprintln!("longest pause: {:?}", writer.gaps(began).into_values().max());

    // Node 1 misses a whole move back, and node 2 dies in the middle of it.
    cluster.kill(1);
    for when in ["just after the kill of node 1", "when node 1 is fenced"] {
        let (ok, said) = topic(&cluster, &format!("move-storage {TOPIC} --confirm"));
        assert!(!ok && said.contains("not all replicas have moved"), "{when}: {said}");
        writer.goes_on(when);
    }
    must(&cluster, &format!("configure {TOPIC} chronik.storage=segment"));
    sleep_up_to(&mut seeded(7), 200);
    cluster.kill(2);
    [1, 2].into_iter().for_each(|id| cluster.restart(id));
    cluster.wait("the nodes are back", Cluster::is_whole);
    must(&cluster, &format!("move-storage {TOPIC} fjall"));
    must(&cluster, &format!("move-storage {TOPIC} --confirm"));
    cluster.wait("the former logs are deleted", |cluster| segment_logs(cluster) == empty);

    cluster.kill_all_and_restart();
    cluster.wait("the nodes are back", Cluster::is_whole);
    writer.goes_on("in fjall alone");
    must(&cluster, &format!("move-storage {TOPIC} segment --without-shadow"));
    must(&cluster, &format!("move-storage {TOPIC} --confirm"));
    writer.goes_on("at the end");
    check(&cluster, &[writer.finish()]);
    replicas_are_the_same(&mut cluster);
}

/// Writes the record with this number, and adds it to the checksum.
fn write(producer: &BaseProducer, number: u64, sum: &mut DefaultHasher) {
    let value = number.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_be_bytes().repeat(RECORD_BYTES / 8);
    while producer.send(BaseRecord::<(), _>::to(LARGE).partition(0).payload(&value)).is_err() {
        producer.poll(Duration::from_millis(10));
    }
    producer.poll(Duration::ZERO);
    sum.write(&value);
}

fn checksum(cluster: &Cluster, records: u64) -> u64 {
    let mut config = client(cluster);
    let config = config.set("group.id", "none").set("enable.auto.commit", "false").set("check.crcs", "true");
    let consumer: BaseConsumer = config.set("fetch.queue.backoff.ms", "10").create().expect("a consumer");
    let mut partitions = TopicPartitionList::new();
    partitions.add_partition_offset(LARGE, 0, Offset::Beginning).expect("an offset");
    consumer.assign(&partitions).expect("assigned");
    let mut sum = DefaultHasher::new();
    for offset in 0..records {
        let record = consumer.poll(TIMEOUT).expect("a record in time").expect("a record");
        assert_eq!(record.offset().cast_unsigned(), offset);
        sum.write(record.payload().unwrap_or_default());
    }
    sum.finish()
}

#[test]
#[ignore = "run by tests/run"]
fn a_large_topic_has_the_same_checksum_in_both_engines() {
    let cluster = start();
    must(&cluster, &format!("create {LARGE} --partitions 1 --replication-factor 3"));
    let mut config = client(&cluster);
    let config = config.set("enable.idempotence", "true").set("queue.buffering.max.kbytes", "32768");
    let (producer, mut sum): (BaseProducer, _) = (config.create().expect("a producer"), DefaultHasher::new());
    let mut records = number("CHRONIK_MOVE_MB", 8) * 1_000_000 / RECORD_BYTES as u64;
    (0..records).for_each(|number| write(&producer, number, &mut sum));
    for engine in ["fjall", "segment"] {
        std::thread::scope(|scope| {
            let moving = scope.spawn(|| must(&cluster, &format!("move-storage {LARGE} {engine} --without-shadow")));
            while !moving.is_finished() {
                write(&producer, records, &mut sum);
                records += 1;
                std::thread::sleep(Duration::from_millis(10));
            }
        });
        must(&cluster, &format!("move-storage {LARGE} --confirm"));
        producer.flush(TIMEOUT).expect("all records are acknowledged");
        assert_eq!(checksum(&cluster, records), sum.finish(), "{records} records in {engine}");
    }
}
