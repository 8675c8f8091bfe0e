//! Programs copy records with exactly-once semantics (KIP-98, KIP-447) while they and the nodes of a cluster are killed.
//!
//! One program uses Java's client, the other one librdkafka. Each copies numbered records from a topic of its own to the same
//! partitions, and aborts some of its transactions. Readers follow the copies during the kills. Those that read only
//! committed records must get all numbers of each program once and in order.
//!
//! `CHRONIK_KILLS` is the number of kills, `CHRONIK_RECORDS` the number of records, and `CHRONIK_TRANSACTION` the maximum
//! number of records in a transaction. `tests/e2e/transactions` runs the test with a million records.
//! `CHRONIK_CLUSTER_TRANSPORT`: see `chaos.rs`.

mod moved_coordinator;

use chronik_e2e::client::{self, Client, Running};
use chronik_e2e::cluster::{Cluster, TIMEOUT};
use chronik_e2e::workload::{self, number, seeded, sleep_up_to};
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::Message;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::topic_partition_list::{Offset, TopicPartitionList};
use serde_json::Value;
use std::collections::BTreeSet;
use std::ops::Range;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

const PROGRAMS: [&str; 2] = ["java", "librdkafka"];
pub const COPIES: &str = "copies";
const PARTITIONS: usize = 3;
/// Each program aborts every fifth transaction, and copies its records again.
const ABORT_EVERY: &str = "5";
pub const SETTINGS: [&str; 5] = [
    "topics.default_partitions=3",
    "topics.default_replication_factor=3",
    // Each group has one member, and there are few transactional ids.
    "groups.initial_rebalance_delay_ms=0",
    "groups.offsets_partitions=3",
    "transactions.state_partitions=3",
];

fn source(program: &str) -> String {
    format!("numbers-{program}")
}

/// Writes these numbers for each program, to the partitions in turn.
fn write(cluster: &Cluster, programs: &[Client], numbers: Range<u64>) {
    let mut config = workload::client(cluster);
    config.set("enable.idempotence", "true").set("message.timeout.ms", TIMEOUT.as_millis().to_string());
    // With more requests in flight, librdkafka may write numbers twice when a partition's leader changes: see
    // `workload::Written`.
    config.set("max.in.flight.requests.per.connection", "1");
    let producer: BaseProducer = config.create().expect("a producer");
    for number in numbers {
        for program in programs {
            let (topic, value) = (source(program.name), number.to_string());
            let partition = (number % PARTITIONS as u64) as i32;
            let mut record = BaseRecord::to(&topic).partition(partition).key(program.name).payload(&value);
            while let Err((failure, refused)) = producer.send(record) {
                assert_eq!(failure.rdkafka_error_code(), Some(RDKafkaErrorCode::QueueFull), "{failure}");
                producer.poll(Duration::from_millis(10));
                record = refused;
            }
        }
    }
    producer.flush(TIMEOUT).expect("each number is written");
}

fn start(program: &Client, cluster: &Cluster, size: u64) -> Running {
    let (from, size) = (source(program.name), size.to_string());
    let options = [
        ("from", from.as_str()),
        ("to", COPIES),
        ("group", program.name),
        ("transaction", program.name),
        ("size", &size),
        ("abort-every", ABORT_EVERY),
    ];
    program.start("copy", &cluster.bootstrap(), &options)
}

/// The number of transactions that a program has committed.
fn committed(events: &[Value]) -> usize {
    events.iter().filter(|event| event["event"] == "copied").count()
}

/// A record of a program.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Copied {
    offset: i64,
    /// The index in [`PROGRAMS`].
    program: usize,
    number: u64,
}

/// What a reader has read so far.
#[derive(Default)]
struct Records {
    partitions: [Vec<Copied>; PARTITIONS],
    /// How many records of each program each partition has.
    counts: [[u64; PROGRAMS.len()]; PARTITIONS],
    /// The partitions that were read to their end.
    ended: BTreeSet<usize>,
    failure: Option<String>,
}

impl Records {
    fn len(&self) -> usize {
        self.partitions.iter().map(Vec::len).sum()
    }

    fn add(&mut self, partition: usize, copied: Copied, only_committed: bool) {
        let count = &mut self.counts[partition][copied.program];
        let expected = partition as u64 + *count * PARTITIONS as u64;
        *count += 1;
        let is_wrong = (only_committed && copied.number != expected)
            || self.partitions[partition].last().is_some_and(|last| last.offset >= copied.offset);
        if is_wrong && self.failure.is_none() {
            let last = &self.partitions[partition][self.partitions[partition].len().saturating_sub(5)..];
            self.failure = Some(format!("partition {partition}: {copied:?}, not number {expected}, after {last:?}"));
        }
        self.partitions[partition].push(copied);
        self.ended.remove(&partition);
    }

    /// Whether the numbers below `end` of these programs were read.
    fn has_all(&self, programs: &[Client], end: u64) -> bool {
        let is_there = |program: &Client| PROGRAMS.iter().position(|name| *name == program.name);
        let indexes: Vec<usize> = programs.iter().filter_map(is_there).collect();
        let expected = |partition: usize| (end + PARTITIONS as u64 - 1 - partition as u64) / PARTITIONS as u64;
        (0..PARTITIONS).all(|at| indexes.iter().all(|program| self.counts[at][*program] >= expected(at)))
    }
}

/// A consumer that follows the copies in the background.
struct Reader {
    isolation: &'static str,
    records: Arc<Mutex<Records>>,
    stop: Arc<AtomicBool>,
}

impl Reader {
    fn start(cluster: &Cluster, isolation: &'static str) -> Self {
        let mut config = workload::client(cluster);
        config.set("group.id", "reader").set("enable.auto.commit", "false").set("enable.partition.eof", "true");
        config.set("isolation.level", isolation).set("auto.offset.reset", "error");
        let consumer: BaseConsumer = config.create().expect("a consumer");
        let mut all = TopicPartitionList::new();
        for partition in 0..PARTITIONS as i32 {
            all.add_partition_offset(COPIES, partition, Offset::Offset(0)).expect("an offset");
        }
        consumer.assign(&all).expect("assigned");
        let reader = Self { isolation, records: Arc::default(), stop: Arc::default() };
        let (records, stop) = (reader.records.clone(), reader.stop.clone());
        std::thread::spawn(move || {
            while !stop.load(Ordering::Relaxed) {
                let polled = consumer.poll(Duration::from_millis(100));
                let mut records = records.lock().expect("no reader panics");
                match polled {
                    Some(Ok(message)) => {
                        let text =
                            |bytes: Option<&[u8]>| String::from_utf8_lossy(bytes.unwrap_or_default()).into_owned();
                        let (key, value) = (text(message.key()), text(message.payload()));
                        let program = PROGRAMS.iter().position(|name| *name == key);
                        match (program, value.parse()) {
                            (Some(program), Ok(number)) => {
                                let copied = Copied { offset: message.offset(), program, number };
                                records.add(message.partition() as usize, copied, isolation == "read_committed");
                            }
                            _ => records.failure = Some(format!("no program has written {key:?}: {value:?}")),
                        }
                    }
                    Some(Err(KafkaError::PartitionEOF(partition))) => drop(records.ended.insert(partition as usize)),
                    Some(Err(KafkaError::MessageConsumption(RDKafkaErrorCode::AutoOffsetReset))) => {
                        records.failure = Some("the offset of the next record does not exist".into());
                    }
                    // Nodes are missing at times.
                    Some(Err(_)) | None => {}
                }
            }
        });
        reader
    }

    fn records(&self) -> MutexGuard<'_, Records> {
        let records = self.records.lock().expect("no reader panics");
        assert!(records.failure.is_none(), "{}: {:?}", self.isolation, records.failure);
        records
    }

    fn count(&self) -> usize {
        self.records().len()
    }

    fn wait(&self, what: &str, is_so: impl Fn(&Records) -> bool) {
        let began = Instant::now();
        while !is_so(&self.records()) {
            let counts = self.records().counts;
            assert!(began.elapsed() < TIMEOUT, "{}: timed out waiting for {what}: {counts:?}", self.isolation);
            std::thread::sleep(Duration::from_millis(10));
        }
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

/// The ends of the partitions for readers with this isolation level; `None` for partitions that do not answer.
fn ends(cluster: &Cluster, isolation: &str) -> Vec<Option<i64>> {
    let consumer: BaseConsumer =
        workload::client(cluster).set("isolation.level", isolation).create().expect("a consumer");
    let end = |partition| consumer.fetch_watermarks(COPIES, partition, client::TIMEOUT).ok().map(|(_, end)| end);
    (0..PARTITIONS as i32).map(end).collect()
}

/// The partitions, offsets and numbers in the file of a group's member. After a rebalance it may read records again.
fn read_by_member(file: &Path) -> BTreeSet<(usize, i64, u64)> {
    let text = std::fs::read_to_string(file).unwrap_or_default();
    // The last line may be incomplete.
    let lines = text.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n'));
    let record = |line: &str| {
        let mut fields = line.split('\t');
        Some((fields.next()?.parse().ok()?, fields.next()?.parse().ok()?, fields.next()?.parse().ok()?))
    };
    lines.map(|line| record(line).unwrap_or_else(|| panic!("the member has written {line:?}"))).collect()
}

#[test]
#[ignore = "run by tests/run"]
fn records_are_copied_exactly_once_while_processes_are_killed() {
    copy_exactly_once(Cluster::start(3, &SETTINGS), number("CHRONIK_KILLS", 5), |_| {});
}

/// The cluster has the [`SETTINGS`]. `prepare` is called before the records for each kill are written.
pub fn copy_exactly_once(mut cluster: Cluster, kills: u64, mut prepare: impl FnMut(&Cluster)) {
    let size = number("CHRONIK_TRANSACTION", 20);
    let programs: Vec<Client> = PROGRAMS.into_iter().filter_map(client::client).collect();
    // Before each kill, each program needs 15 transactions by default, so that most of them happen while processes are missing.
    let each = number("CHRONIK_RECORDS", kills * 600) / programs.len() as u64;
    let mut rng = seeded(71);
    for topic in programs.iter().map(|program| source(program.name)).chain([COPIES.to_owned()]) {
        let (ok, said) = cluster.run(&["topic", "create", &topic, "--bootstrap", &cluster.bootstrap()]);
        assert!(ok, "{said}");
    }
    let readers = ["read_committed", "read_uncommitted"].map(|isolation| Reader::start(&cluster, isolation));
    let [stable, all] = &readers;
    let file = cluster.home().join("member");
    let member = client::client("java").map(|java| {
        let out = file.display().to_string();
        let options = [("group", "member"), ("topics", COPIES), ("committed", "true"), ("out", &out)];
        java.start("group", &cluster.bootstrap(), &options)
    });
    let mut copiers: Vec<Running> = programs.iter().map(|program| start(program, &cluster, size)).collect();
    let (mut written, mut longest) = (0, Duration::ZERO);
    for nth in 1..=kills {
        prepare(&cluster);
        let at = rng.index(programs.len());
        let upto = each * nth / kills;
        let transactions = ((upto - written) / size).max(1) as usize;
        let goal = committed(&copiers[at].events()) + 1 + rng.index(transactions);
        write(&cluster, &programs, written..upto);
        written = upto;
        copiers[at].wait_for("transactions", |events| (committed(events) >= goal).then_some(()));
        sleep_up_to(&mut rng, 50);
        let began = Instant::now();
        let kills_program = rng.index(3) == 0;
        let node = (!kills_program || rng.index(2) == 0).then(|| 1 + rng.index(3));
        if let Some(node) = node {
            cluster.kill(node);
        }
        if kills_program {
            let next = start(&programs[at], &cluster, size);
            std::mem::replace(&mut copiers[at], next).kill();
        }
        if let Some(node) = node {
            cluster.restart(node);
        }
        // The programs' transactions have a longer time-out. If one stays open, the reader gets no more records and the test fails.
        stable.wait("all records that were written", |records| records.has_all(&programs, written));
        longest = longest.max(began.elapsed());
        cluster.wait("all replicas are in sync again", Cluster::is_whole);
    }
    copiers.into_iter().for_each(|copier| drop(copier.leave()));
    cluster.wait("no transaction is open", |cluster| {
        let stable = ends(cluster, "read_committed");
        stable.iter().all(Option::is_some) && stable == ends(cluster, "read_uncommitted")
    });
    for reader in &readers {
        let later = Reader::start(&cluster, reader.isolation);
        later.wait("the end", |records| records.ended.len() == PARTITIONS);
        let later = later.records();
        reader.wait("the end", |records| records.len() >= later.len());
        for (partition, records) in reader.records().partitions.iter().enumerate() {
            let differs = records.iter().zip(&later.partitions[partition]).find(|(one, other)| one != other);
            assert_eq!(differs, None, "{}: partition {partition} during the kills and later", reader.isolation);
        }
        assert_eq!(reader.count(), later.len(), "{}", reader.isolation);
    }
    let (copied, aborted) = (stable.count(), all.count() - stable.count());
    assert_eq!(copied as u64, each * programs.len() as u64);
    assert!(aborted > 0, "records of aborted transactions are in the partitions");
    if let Some(member) = member {
        cluster.wait("Java's client has read all copies", |_| read_by_member(&file).len() >= copied);
        let records = stable.records();
        let flat = records.partitions.iter().enumerate();
        let expected = flat.flat_map(|(at, all)| all.iter().map(move |one| (at, one.offset, one.number)));
        assert!(read_by_member(&file).into_iter().eq(expected), "Java's client has read the same records");
        member.leave();
    }
    eprintln!(
        "{copied} records copied and {aborted} aborted; readers of committed records waited for at most {longest:?} after \
         one of {kills} kills"
    );
}

#[test]
#[ignore = "run by tests/run"]
fn a_transaction_that_takes_too_long_is_aborted_and_a_new_producer_goes_on() {
    let cluster = Cluster::start(3, &["topics.default_partitions=3", "topics.default_replication_factor=3"]);
    let (ok, said) = cluster.run(&["topic", "create", COPIES, "--bootstrap", &cluster.bootstrap()]);
    assert!(ok, "{said}");
    let begin = || {
        let mut config = workload::client(&cluster);
        config.set("transactional.id", "slow").set("transaction.timeout.ms", "1000").set("socket.timeout.ms", "1000");
        let producer: BaseProducer = config.create().expect("a producer");
        producer.init_transactions(TIMEOUT).expect("it gets its identity");
        producer.begin_transaction().expect("it begins");
        let record = BaseRecord::<(), str>::to(COPIES).partition(0).payload("1");
        producer.send(record).map_err(|(why, _)| why).expect("the queue has room");
        producer.flush(TIMEOUT).expect("it is written");
        producer
    };
    let late = begin();
    assert_eq!(ends(&cluster, "read_committed")[0], Some(0), "the transaction is open");
    cluster.wait("it is aborted", |cluster| ends(cluster, "read_committed")[0] == Some(2));
    match late.commit_transaction(TIMEOUT) {
        Err(KafkaError::Transaction(why)) => assert!(why.is_fatal(), "{why}"),
        other => panic!("the commit came too late: {other:?}"),
    }
    begin().commit_transaction(TIMEOUT).expect("a new producer goes on");
}
