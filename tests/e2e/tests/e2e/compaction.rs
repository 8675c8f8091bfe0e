//! `kill -9` of a broker while it compacts a topic. In the end the last value of each key is there, and nothing else.
//!
//! `CHRONIK_KILLS` is the number of kills. The first test writes `CHRONIK_UPDATES` records with `CHRONIK_KEYS` keys, the second
//! one `CHRONIK_DIFFERENT_KEYS` records whose keys are all different. `tests/e2e/compaction` runs both with millions of records.

use chronik_e2e::broker::{Broker, binary};
use chronik_e2e::workload::{Rng, number, seeded, sleep_up_to};
use rdkafka::config::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::Message;
use rdkafka::producer::{BaseProducer, BaseRecord, DeliveryResult, Producer, ProducerContext};
use rdkafka::{ClientContext, Offset, TopicPartitionList};
use std::ops::Range;
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

const TOPIC: &str = "latest";
/// Much longer than any operation takes, so that only a hang exceeds it.
const TIMEOUT: Duration = Duration::from_secs(600);
/// Memory that the broker needs for one key.
const KEY_BYTES: u64 = 20;
/// What a compaction needs beside the keys, and the broker for its other work.
const OTHER_BYTES: u64 = 64 << 20;

#[derive(Default)]
struct Acknowledged(AtomicU64);

impl ClientContext for Acknowledged {}

impl ProducerContext for Acknowledged {
    type DeliveryOpaque = ();
    fn delivery(&self, result: &DeliveryResult<'_>, (): ()) {
        result.as_ref().expect("the broker runs while records are written");
        self.0.fetch_add(1, Ordering::SeqCst);
    }
}

fn config(broker: &Broker) -> ClientConfig {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", broker.bootstrap());
    config
}

fn topic(broker: &Broker, arguments: &[&str]) {
    let mut command = Command::new(binary());
    command.arg("topic").args(arguments).args(["--bootstrap", &broker.bootstrap()]);
    let done = command.output().expect("it runs");
    assert!(done.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&done.stderr));
}

/// Writes these values with the keys that `key` returns.
fn write(broker: &Broker, values: Range<u64>, mut key: impl FnMut(u64) -> u64) {
    let producer: BaseProducer<Acknowledged> = config(broker)
        .set("enable.idempotence", "true")
        .set("compression.type", "lz4")
        .create_with_context(Acknowledged::default())
        .expect("a producer");
    let count = values.end - values.start;
    for value in values {
        let (key, value) = (key(value).to_be_bytes(), value.to_be_bytes());
        let mut record = BaseRecord::to(TOPIC).partition(0).key(&key).payload(&value);
        while let Err((failure, refused)) = producer.send(record) {
            assert_eq!(failure.rdkafka_error_code(), Some(RDKafkaErrorCode::QueueFull), "{failure}");
            producer.poll(Duration::from_millis(10));
            record = refused;
        }
    }
    producer.flush(TIMEOUT).expect("each record is acknowledged");
    assert_eq!(producer.context().0.load(Ordering::SeqCst), count);
}

/// Reads the whole topic. Returns the last value of each key below `keys`, and the number of records.
fn read(broker: &Broker, keys: u64) -> (Vec<Option<u64>>, u64) {
    let consumer: BaseConsumer = config(broker)
        .set("group.id", "none")
        .set("enable.auto.commit", "false")
        .set("enable.partition.eof", "true")
        .create()
        .expect("a consumer");
    let mut from = TopicPartitionList::new();
    from.add_partition_offset(TOPIC, 0, Offset::Beginning).expect("an offset");
    consumer.assign(&from).expect("assigned");
    let (mut latest, mut records, began) = (vec![None; keys as usize], 0, Instant::now());
    loop {
        assert!(began.elapsed() < TIMEOUT, "timed out before the end of the partition");
        match consumer.poll(Duration::from_secs(1)) {
            None => {}
            Some(Err(KafkaError::PartitionEOF(_))) => return (latest, records),
            Some(Err(failure)) => panic!("reading: {failure}"),
            Some(Ok(message)) => {
                let number = |bytes: Option<&[u8]>| {
                    u64::from_be_bytes(*bytes.and_then(<[u8]>::first_chunk).expect("eight bytes"))
                };
                latest[number(message.key()) as usize] = Some(number(message.payload()));
                records += 1;
            }
        }
    }
}

/// The value of a metric of the topic; `None` if it does not exist yet.
fn metric(broker: &Broker, name: &str) -> Option<f64> {
    let metrics = broker.http("/metrics").expect("the broker runs");
    let line = metrics.lines().find(|line| line.starts_with(name) && line.contains(TOPIC))?;
    line.split_whitespace().last()?.parse().ok()
}

/// Lets a broker that was just started compact the whole topic, and waits for it.
fn compact(broker: &Broker) {
    topic(broker, &["compact", TOPIC]);
    let began = Instant::now();
    while metric(broker, "chronik_compaction_last_run_timestamp_seconds").is_none()
        || metric(broker, "chronik_compaction_dirty_ratio") != Some(0.0)
    {
        assert!(began.elapsed() < TIMEOUT, "the topic is not compacted");
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// Writes all values in several parts. After each part the broker is killed while it compacts the topic. Returns the last
/// value of each key.
fn write_and_kill(broker: &mut Broker, values: u64, keys: u64, key: impl Fn(&mut Rng, u64) -> u64) -> Vec<Option<u64>> {
    topic(broker, &["create", TOPIC, "--config", "cleanup.policy=compact", "--config", "segment.bytes=1048576"]);
    let (mut rng, mut latest) = (seeded(32), vec![None; keys as usize]);
    let kills = number("CHRONIK_KILLS", 8);
    for part in 0..kills {
        let began = Instant::now();
        write(broker, part * values / kills..(part + 1) * values / kills, |value| {
            let key = key(&mut rng, value);
            latest[key as usize] = Some(value);
            key
        });
        topic(broker, &["compact", TOPIC]);
        // A compaction takes about as long as writing.
        sleep_up_to(&mut rng, began.elapsed().as_millis().max(200) as u64);
        broker.kill();
        broker.restart();
    }
    latest
}

/// Checks that a reader gets the last value of each key once, and nothing else.
fn has_exactly(broker: &Broker, latest: &[Option<u64>]) {
    let (found, records) = read(broker, latest.len() as u64);
    let differs = (0..latest.len()).find(|key| found[*key] != latest[*key]);
    assert_eq!(differs.map(|key| (key, found[key], latest[key])), None, "key, what was read, what was written");
    assert_eq!(records, latest.iter().flatten().count() as u64, "each key has one record");
}

#[test]
#[ignore = "run by tests/run"]
fn the_last_value_of_each_key_survives_kills_during_compactions() {
    let (updates, keys) = (number("CHRONIK_UPDATES", 400_000), number("CHRONIK_KEYS", 5_000));
    let mut broker = Broker::start();
    let latest = write_and_kill(&mut broker, updates, keys, |rng, _| rng.index(keys as usize) as u64);
    compact(&broker);
    has_exactly(&broker, &latest);
}

#[test]
#[ignore = "run by tests/run"]
fn more_keys_than_fit_into_the_memory_for_them_survive_kills_during_compactions() {
    let keys = number("CHRONIK_DIFFERENT_KEYS", 200_000);
    // The keys need four passes.
    let memory = (keys * KEY_BYTES / 4).max(1 << 20);
    let mut broker = Broker::with(&[&format!("limits.compaction_memory_bytes={memory}")]);
    let latest = write_and_kill(&mut broker, keys, keys, |_, value| value);
    let before = broker.resident_bytes();
    compact(&broker);
    let used = broker.resident_bytes_peak().saturating_sub(before);
    eprintln!("{keys} keys: {memory} bytes are allowed for them, and the compaction took {used}");
    assert!(used < memory + OTHER_BYTES, "the compaction took {used} bytes");
    has_exactly(&broker, &latest);
}
