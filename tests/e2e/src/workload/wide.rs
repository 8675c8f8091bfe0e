//! A producer, transactions and groups of librdkafka that use the partitions of many topics in turn.
//!
//! The partitions of all topics are numbered together. A record's key is `name:number`, and its value only fills it.
//!
//! **Checks** ([`Wide::check`]): those of [`super::check`]. No aborted record is read. The groups have read every committed
//! record, and their coordinators have the offsets.

use super::repeating::Repeating;
use super::writer::DeliveryLog;
use super::{Acknowledged, Written, check_records};
use crate::cluster::{Cluster, TIMEOUT};
use chronik_kit::wait::Wait;
use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication};
use rdkafka::client::DefaultClientContext;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer, ThreadedProducer};
use rdkafka::{ClientConfig, Message, Offset, TopicPartitionList};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The partitions of each topic.
pub const PARTITIONS: u64 = 10;
const PREFIX: &str = "wide-";
/// The names of the writers.
const PLAIN: &str = "plain";
const TRANSACTIONS: &str = "transactions";
/// Each writer sends so many records in each interval. Two slow cores keep most of their time for the nodes.
const RECORDS: u64 = 6;
const EVERY: Duration = Duration::from_millis(100);
const RECORD_BYTES: usize = 1_000;
const ABORT_EVERY: u64 = 3;
/// Each group has one member, and its share of the topics.
const GROUPS_MAX: u64 = 4;
const WAIT: Wait = Wait::at_most(TIMEOUT);

/// The keys that were read, with their offsets, by partition.
type Read = BTreeMap<i32, Vec<(i64, String)>>;

pub fn topic(number: u64) -> String {
    format!("{PREFIX}{number}")
}

/// The topic and the partition of a record.
fn destination(number: u64, topics: u64) -> (String, i32) {
    (topic(number / PARTITIONS % topics), (number % PARTITIONS) as i32)
}

/// The number of a partition among those of all topics.
fn index(topic: &str, partition: i32) -> i32 {
    topic[PREFIX.len()..].parse::<i32>().expect("a number") * PARTITIONS as i32 + partition
}

fn client(cluster: &Cluster) -> ClientConfig {
    let mut config = super::client(cluster);
    // The metadata is large. Errors still refresh it at once.
    config.set("topic.metadata.refresh.interval.ms", "20000").set("socket.timeout.ms", "60000");
    config
}

/// Running clients.
pub struct Wide {
    topics: u64,
    deliveries: DeliveryLog,
    plain: Arc<Mutex<Plain>>,
    steady: Repeating<()>,
    transactions: Repeating<Acknowledged>,
    groups: Vec<Repeating<Reader>>,
}

impl Wide {
    /// Creates so many topics with three replicas, and starts the clients.
    pub fn start(cluster: &Cluster, topics: u64) -> Self {
        create_topics(cluster, topics);
        let (deliveries, mut config) = (DeliveryLog::default(), client(cluster));
        config.set("queue.buffering.max.kbytes", "65536");
        let plain = Arc::new(Mutex::new(Plain { producer: deliveries.producer(config), topics, sent: 0 }));
        let shared = plain.clone();
        let steady = Repeating::start("records", EVERY, (), move |(), _| {
            shared.lock().expect("no sender panics").send(RECORDS, RECORD_BYTES);
            true
        });
        let groups = (0..topics.min(GROUPS_MAX)).map(|group| {
            let reader = Reader::new(client(cluster).set("group.id", format!("readers-{group}")));
            let names: Vec<String> = (group..topics).step_by(GROUPS_MAX as usize).map(topic).collect();
            reader.consumer.subscribe(&Vec::from_iter(names.iter().map(String::as_str))).expect("subscribed");
            Repeating::start("groups", Duration::ZERO, reader, |reader, _| reader.poll())
        });
        Self { topics, deliveries, plain, steady, groups: groups.collect(), transactions: transact(cluster, topics) }
    }

    /// Writes so many records of this size to each partition, and waits until they are acknowledged.
    pub fn write_to_each(&self, records: u64, bytes: usize) {
        let mut plain = self.plain.lock().expect("no sender panics");
        plain.send(records * self.topics * PARTITIONS, bytes);
        plain.producer.flush(TIMEOUT).expect("every record is acknowledged or refused");
    }

    /// Waits until each partition has acknowledged a further record, a transaction is committed, and each group has read.
    pub fn goes_on(&self) {
        self.write_to_each(1, RECORD_BYTES);
        self.transactions.goes_on();
        self.groups.iter().for_each(Repeating::goes_on);
    }

    fn stop(self) -> ([Written; 2], Vec<Repeating<Reader>>) {
        self.steady.finish();
        let committed = Written { name: TRANSACTIONS, acknowledged: self.transactions.finish(), renumbered: 0 };
        let plain = self.plain.lock().expect("no sender panics");
        plain.producer.flush(TIMEOUT).expect("every record is acknowledged or refused");
        let mut writers = [self.deliveries.written(PLAIN, plain.sent), committed];
        for (number, (partition, _)) in writers.iter_mut().flat_map(|writer| &mut writer.acknowledged) {
            *partition = index(&destination(*number, self.topics).0, *partition);
        }
        (writers, self.groups)
    }

    /// Ends all clients. No record may have been refused.
    pub fn finish(self) {
        self.stop().1.into_iter().for_each(|group| drop(group.finish()));
    }

    /// Ends all clients, and performs the checks in the description of this module.
    pub fn check(self, cluster: &Cluster) {
        let (topics, (writers, groups)) = (self.topics, self.stop());
        let stored = read_all(cluster, topics);
        check_records(&stored, &writers);
        let of_transactions = stored.values().flatten().filter(|(_, key)| key.starts_with(TRANSACTIONS));
        assert_eq!(of_transactions.count(), writers[1].acknowledged.len(), "aborted records are read");
        for (number, group) in (0..).zip(groups) {
            let own = stored.iter().filter(|(index, _)| **index as u64 / PARTITIONS % GROUPS_MAX == number);
            group.finish().check_group(&own.map(|(index, records)| (*index, records.clone())).collect());
        }
    }
}

fn create_topics(cluster: &Cluster, topics: u64) {
    let admin: AdminClient<DefaultClientContext> = client(cluster).create().expect("a client");
    let names: Vec<String> = (0..topics).map(topic).collect();
    let new = names.iter().map(|name| NewTopic::new(name, PARTITIONS as i32, TopicReplication::Fixed(3)));
    let new: Vec<_> = new.map(|topic| topic.set("min.insync.replicas", "2")).collect();
    let options = AdminOptions::new().operation_timeout(Some(TIMEOUT)).request_timeout(Some(TIMEOUT));
    // A request stays below `limits.request_partitions`.
    for some in new.chunks(100) {
        let created = futures::executor::block_on(admin.create_topics(some, &options)).expect("an answer");
        assert!(created.iter().all(Result::is_ok), "{created:?}");
    }
    for id in cluster.ids() {
        // `topic describe` would ask the controller.
        let words = ["consume", &topic(topics - 1), "-n", "0", "--bootstrap", &cluster.bootstrap_of(id)];
        WAIT.pause_ms(200).until("every node knows the topics", || cluster.run(&words).0);
    }
}

/// The idempotent producer.
struct Plain {
    producer: ThreadedProducer<DeliveryLog>,
    topics: u64,
    sent: u64,
}

impl Plain {
    fn send(&mut self, records: u64, bytes: usize) {
        let value = vec![b'v'; bytes];
        for number in self.sent..self.sent + records {
            let ((topic, partition), key) = (destination(number, self.topics), format!("{PLAIN}:{number}"));
            WAIT.until("the producer takes a record", || {
                let record = BaseRecord::with_opaque_to(&topic, Box::new(number)).partition(partition);
                self.producer.send(record.key(&key).payload(&value)).map_err(|(why, _)| why)
            });
        }
        self.sent += records;
    }
}

/// Starts the transactional producer. Its state is what it has committed.
fn transact(cluster: &Cluster, topics: u64) -> Repeating<Acknowledged> {
    let mut config = client(cluster);
    config.set("transactional.id", TRANSACTIONS).set("transaction.timeout.ms", TIMEOUT.as_millis().to_string());
    let producer: BaseProducer = config.create().expect("a producer");
    producer.init_transactions(TIMEOUT).expect("it gets its identity");
    Repeating::start(TRANSACTIONS, EVERY, Acknowledged::new(), move |committed, attempt| {
        producer.begin_transaction().expect("a transaction begins");
        let numbers = attempt * RECORDS..(attempt + 1) * RECORDS;
        let is_sent = numbers.clone().all(|number| {
            let ((topic, partition), key) = (destination(number, topics), format!("{TRANSACTIONS}:{number}"));
            producer.send(BaseRecord::to(&topic).partition(partition).key(&key).payload("v")).is_ok()
        });
        // An abort would drop the records that are still in the client.
        producer.flush(TIMEOUT).expect("every record is acknowledged or refused");
        let commits = is_sent && attempt % ABORT_EVERY != 0 && producer.commit_transaction(TIMEOUT).is_ok();
        match commits {
            true => committed.extend(numbers.map(|number| (number, (destination(number, topics).1, -1)))),
            false => producer.abort_transaction(TIMEOUT).expect("aborted"),
        }
        commits
    })
}

/// A consumer of committed records.
struct Reader {
    consumer: BaseConsumer,
    read: Read,
    /// How often the end of a partition was reported.
    ends: u64,
}

impl Reader {
    fn new(config: &mut ClientConfig) -> Self {
        config.set("isolation.level", "read_committed").set("auto.offset.reset", "earliest").set("check.crcs", "true");
        // Each fetch of librdkafka names all partitions, so there are few of them.
        config.set("fetch.min.bytes", "1000000").set("fetch.queue.backoff.ms", "50");
        Self { consumer: config.create().expect("a consumer"), read: Read::new(), ends: 0 }
    }

    /// Returns whether a record was read.
    fn poll(&mut self) -> bool {
        match self.consumer.poll(EVERY) {
            Some(Ok(record)) => {
                let key = String::from_utf8_lossy(record.key().expect("a key")).into_owned();
                self.read.entry(index(record.topic(), record.partition())).or_default().push((record.offset(), key));
                return true;
            }
            Some(Err(KafkaError::PartitionEOF(_))) => self.ends += 1,
            Some(Err(_)) | None => {}
        }
        false
    }

    /// Waits until the group has committed offsets after these records. It must have read them all, and no others.
    fn check_group(mut self, stored: &Read) {
        WAIT.pause_ms(500).until("a group has committed its last records", || {
            while self.poll() {}
            let Ok(offsets) = self.consumer.committed(TIMEOUT) else { return false };
            let at_the_end = offsets.elements().into_iter().filter(|it| {
                it.offset().to_raw() > stored[&index(it.topic(), it.partition())].last().map(|(offset, _)| *offset)
            });
            at_the_end.count() == stored.len()
        });
        for (index, records) in stored {
            let read = BTreeSet::from_iter(self.read.get(index).into_iter().flatten());
            let differs = read.symmetric_difference(&records.iter().collect()).next().copied();
            assert_eq!(differs, None, "a group has read other records than partition {index} has");
        }
    }
}

fn read_all(cluster: &Cluster, topics: u64) -> Read {
    // Later markers would hide records, or make a partition report its end twice.
    let has_none_open =
        |id| cluster.http(id, "/metrics").is_some_and(|it| it.contains("\nchronik_open_transactions 0\n"));
    let running = || cluster.ids().filter(|id| cluster.is_running(*id));
    WAIT.pause_ms(500).until("all transactions have ended", || running().all(has_none_open));
    let mut config = client(cluster);
    config.set("group.id", "reader").set("enable.auto.commit", "false").set("enable.partition.eof", "true");
    let (mut reader, mut all) = (Reader::new(&mut config), TopicPartitionList::new());
    for (topic, partition) in (0..topics * PARTITIONS).map(|number| destination(number, topics)) {
        all.add_partition_offset(&topic, partition, Offset::Offset(0)).expect("an offset");
    }
    reader.consumer.assign(&all).expect("assigned");
    WAIT.pause_ms(0).until("all partitions are read", || !reader.poll() && reader.ends == topics * PARTITIONS);
    reader.read
}
