//! Writes and reads a topic whose values begin and end with their offsets.

use super::store::{Process, files};
use chronik_e2e::client;
use chronik_e2e::cluster::TIMEOUT;
use rdkafka::config::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::RDKafkaErrorCode;
use rdkafka::message::Message;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::{Offset, TopicPartitionList};
use std::fs;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

pub const PARTITIONS: i32 = 3;
pub const VALUE_BYTES: usize = 50_000;

/// The records in each partition of a topic of at least this size.
pub fn count(megabytes: u64) -> i64 {
    (megabytes * 1_000_000).div_ceil(VALUE_BYTES as u64 * PARTITIONS as u64).cast_signed()
}

/// Stores must not be able to compress it.
fn random_value() -> Vec<u8> {
    chronik_e2e::workload::Rng(1).bytes(VALUE_BYTES)
}

fn number(value: &mut [u8], offset: i64) -> &[u8] {
    [0, VALUE_BYTES - 8].into_iter().for_each(|at| value[at..at + 8].copy_from_slice(&offset.to_be_bytes()));
    value
}

/// Changes a byte of the record at this offset, in all files below a directory.
pub fn damage(directory: &Path, offset: i64) {
    let mut value = random_value();
    let beginning = &number(&mut value, offset)[..16];
    for path in files(directory) {
        if let Some(at) = fs::read(&path).unwrap_or_default().windows(16).position(|bytes| bytes == beginning) {
            let file = fs::File::options().write(true).open(path).expect("a segment");
            file.write_all_at(&[!beginning[8]], at as u64 + 8).expect("written");
        }
    }
}

/// Writes these offsets of each partition, evenly within this time if the brokers allow it.
pub fn write(mut config: ClientConfig, topic: &str, offsets: Range<i64>, within: Duration) {
    config.set("enable.idempotence", "true").set("message.timeout.ms", "0").set("linger.ms", "50");
    let producer: BaseProducer = config.set("queue.buffering.max.kbytes", "32000").create().expect("a producer");
    let (began, mut value) = (Instant::now(), random_value());
    for offset in offsets.clone() {
        let due = within.mul_f64((offset - offsets.start) as f64 / (offsets.end - offsets.start) as f64);
        std::thread::sleep(due.saturating_sub(began.elapsed()));
        for partition in 0..PARTITIONS {
            while let Err((why, _)) =
                producer.send(BaseRecord::<(), _>::to(topic).partition(partition).payload(number(&mut value, offset)))
            {
                assert_eq!(why.rdkafka_error_code(), Some(RDKafkaErrorCode::QueueFull));
                producer.poll(Duration::from_millis(5));
            }
            producer.poll(Duration::ZERO);
        }
    }
    producer.flush(TIMEOUT).expect("all records are acknowledged");
}

/// Reads each partition from offset 0 up to its end with librdkafka, and checks each byte.
pub fn read(mut config: ClientConfig, topic: &str, ends: [i64; PARTITIONS as usize]) {
    config.set("group.id", "unused").set("enable.auto.commit", "false").set("auto.offset.reset", "error");
    let consumer: BaseConsumer = config.set("fetch.queue.backoff.ms", "10").create().expect("a consumer");
    let mut list = TopicPartitionList::new();
    (0..PARTITIONS).for_each(|index| list.add_partition_offset(topic, index, Offset::Offset(0)).expect("an offset"));
    consumer.assign(&list).expect("assigned");
    let (mut next, mut value) = ([0; PARTITIONS as usize], random_value());
    while next != ends {
        match consumer.poll(TIMEOUT).unwrap_or_else(|| panic!("librdkafka waits at {next:?} for {ends:?}")) {
            Ok(record) => {
                let expected = &mut next[record.partition() as usize];
                assert_eq!(record.offset(), *expected);
                assert!(record.payload() == Some(number(&mut value, *expected)), "offset {expected} has another value");
                *expected += 1;
            }
            Err(why) => {
                use RDKafkaErrorCode::{AllBrokersDown, BrokerTransportFailure, OperationTimedOut};
                assert!(
                    matches!(
                        why.rdkafka_error_code(),
                        Some(AllBrokersDown | BrokerTransportFailure | OperationTimedOut)
                    ),
                    "{why}"
                );
            }
        }
    }
}

/// Like [`read`], with the Java consumer, in the background.
pub fn read_with_java(bootstrap: &str, topic: &str, end: i64) -> Option<Process> {
    let words = (!client::is_missing("java")).then(|| client::java("chronik.e2e.Numbered"))?;
    let numbers = [PARTITIONS.into(), end, VALUE_BYTES as i64].map(|number| number.to_string());
    Some(Process(
        Command::new(&words[0]).args(&words[1..]).args([bootstrap, topic]).args(numbers).spawn().expect("it starts"),
    ))
}
