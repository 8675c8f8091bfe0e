//! One topic goes to a bucket, and from there into a running cluster (`chronik-api/docs/backup-topics.md`). A broker is
//! restored from a store that refuses requests.

use super::store::{Process, Store, files};
use super::{on_store, run};
use chronik_e2e::broker::binary;
use chronik_e2e::cluster::{Cluster, TIMEOUT};
use chronik_e2e::workload::{self, Rng};
use chronik_kit::wait::Wait;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::message::Message;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::{Offset, TopicPartitionList};
use std::collections::BTreeMap;
use std::process::Command;
use std::time::Duration;

/// Three times as many as the command restores at once.
const PARTITIONS: i32 = 12;
/// Each partition needs two requests.
const TRANSACTIONS: u64 = 10;
const VALUE_BYTES: usize = 250_000;
const URL: &str = "s3://bucket/backups/ledger";

/// Every third transaction is aborted, and the last one stays open.
fn write(cluster: &Cluster) -> BaseProducer {
    let mut config = workload::client(cluster);
    config.set("transactional.id", "payer").set("transaction.timeout.ms", "900000");
    let producer: BaseProducer = config.create().expect("a producer");
    producer.init_transactions(TIMEOUT).expect("it gets its identity");
    let mut random = Rng(1);
    for number in 1..=TRANSACTIONS {
        producer.begin_transaction().expect("begun");
        for partition in 0..PARTITIONS {
            let value = random.bytes(VALUE_BYTES);
            let record = BaseRecord::<(), _>::to("ledger").partition(partition).payload(&value);
            producer.send(record).map_err(|(why, _)| why).expect("queued");
        }
        producer.flush(TIMEOUT).expect("written");
        match number {
            TRANSACTIONS => {}
            _ if number % 3 == 0 => producer.abort_transaction(TIMEOUT).expect("aborted"),
            _ => producer.commit_transaction(TIMEOUT).expect("committed"),
        }
    }
    producer
}

fn offset_list(topic: &str, offset: Offset) -> TopicPartitionList {
    let mut list = TopicPartitionList::new();
    (0..PARTITIONS).for_each(|partition| list.add_partition_offset(topic, partition, offset).expect("an offset"));
    list
}

fn consumer(cluster: &Cluster, isolation: &str) -> BaseConsumer {
    let mut config = workload::client(cluster);
    config.set("group.id", "readers").set("enable.auto.commit", "false").set("enable.partition.eof", "true");
    config.set("isolation.level", isolation).create().expect("a consumer")
}

/// The time and the value of each record, by partition and offset.
fn read(cluster: &Cluster, topic: &str, isolation: &str) -> BTreeMap<(i32, i64), (Option<i64>, Vec<u8>)> {
    let consumer = consumer(cluster, isolation);
    consumer.assign(&offset_list(topic, Offset::Beginning)).expect("assigned");
    let (mut records, mut ended) = (BTreeMap::new(), std::collections::BTreeSet::new());
    while ended.len() < PARTITIONS as usize {
        match consumer.poll(TIMEOUT).expect("a record or an end") {
            Ok(it) => {
                let record = (it.timestamp().to_millis(), it.payload().unwrap_or_default().to_vec());
                records.insert((it.partition(), it.offset()), record);
            }
            Err(KafkaError::PartitionEOF(partition)) => drop(ended.insert(partition)),
            Err(_) => {}
        }
    }
    records
}

#[test]
#[ignore = "run by tests/run"]
fn a_topic_with_aborted_transactions_is_restored_from_s3_through_kills_and_refusals() {
    let Some((store, proxy)) = Store::s3_behind_proxy() else { return };
    let mut cluster = Cluster::start(3, &["groups.offsets_partitions=2", "transactions.state_partitions=2"]);
    run(&cluster, &format!("topic create ledger --partitions {PARTITIONS} --replication-factor 3"));
    let _with_open_transaction = write(&cluster);
    let group = consumer(&cluster, "read_committed");
    cluster.wait("it has committed", |_| {
        group.commit(&offset_list("ledger", Offset::Offset(4)), CommitMode::Sync).is_ok()
    });
    let bucket = store.settings.iter().filter(|it| !it.starts_with("remote.url="));
    let bucket: String = bucket.map(|setting| format!(" --set {setting}")).collect();
    proxy.refuse(7);
    run(&cluster, &format!("backup create {URL} --topic ledger{bucket}"));

    let line = format!("backup restore-topic {URL} ledger --as copy --group readers --replicas 3 --timeout 60{bucket}");
    let start = |cluster: &Cluster| {
        let mut command = Command::new(binary());
        Process(command.args(line.split(' ')).args(["--bootstrap", &cluster.bootstrap()]).spawn().expect("it starts"))
    };
    let is_closed = |cluster: &Cluster| {
        cluster.status(1).is_some_and(|status| status["problems"].to_string().contains("topic_being_restored"))
    };
    // A log's file may be longer than its records, so a value is looked for. It is in the topic and in its copy.
    let first = Rng(1).bytes(VALUE_BYTES);
    let copies = |cluster: &Cluster| {
        let logs = files(&cluster.data(1).join("logs")).into_iter();
        let logs = logs.filter(|path| path.parent().is_some_and(|log| log.to_string_lossy().ends_with("-0")));
        let beginning = |path| {
            let mut bytes = Vec::new();
            let file = std::fs::File::open(path).map(|file| std::io::Read::take(file, 8_192));
            let _is_deleted = file.and_then(|mut file| std::io::Read::read_to_end(&mut file, &mut bytes));
            bytes
        };
        logs.map(beginning).filter(|bytes| bytes.windows(16).any(|it| it == &first[..16])).count()
    };
    proxy.delay(Duration::from_secs(2));
    let killed = start(&cluster);
    cluster.wait("the first records are restored", |cluster| copies(cluster) > 1);
    drop(killed);
    cluster.wait("the restore is not complete", is_closed);

    proxy.take();
    let mut repeated = start(&cluster);
    cluster.wait("it reads records", |_| proxy.take().iter().any(|request| request.bytes > VALUE_BYTES as u64));
    for node in [2, 3] {
        assert!(repeated.0.try_wait().expect("a child").is_none() || node == 3, "the node dies during the restore");
        cluster.kill(node);
        cluster.restart(node);
        cluster.wait("the node is back", |cluster| cluster.is_ready(node));
    }
    assert!(repeated.0.wait().expect("it ends").success());
    assert!(proxy.take().iter().any(|request| request.status == 503));
    cluster
        .wait("the topic is open, and its replicas are in sync", |cluster| !is_closed(cluster) && cluster.is_whole());

    for (isolation, each) in [("read_committed", 6), ("read_uncommitted", TRANSACTIONS as usize)] {
        let [was, is] = ["ledger", "copy"].map(|topic| read(&cluster, topic, isolation));
        assert!(was == is && is.len() == each * PARTITIONS as usize, "{isolation}: {} and {}", was.len(), is.len());
    }
    let expected = offset_list("copy", Offset::Offset(4));
    // The consumer may still know a coordinator that was killed.
    let found = Wait::at_most(TIMEOUT)
        .pause_ms(200)
        .until("the offsets", || group.committed_offsets(expected.clone(), TIMEOUT).map_err(|why| why.to_string()));
    assert_eq!(found.to_topic_map(), expected.to_topic_map());
    // The restore has aborted the open transaction, which would hide this record.
    let plain: BaseProducer = workload::client(&cluster).create().expect("a producer");
    plain.send(BaseRecord::<(), _>::to("copy").partition(0).payload("new")).map_err(|(why, _)| why).expect("queued");
    plain.flush(TIMEOUT).expect("written");
    assert!(read(&cluster, "copy", "read_committed").contains_key(&(0, 2 * TRANSACTIONS as i64)));
}

#[test]
#[ignore = "run by tests/run"]
fn a_broker_is_restored_from_a_store_that_refuses_many_requests() {
    let Some((store, proxy)) = Store::s3_behind_proxy() else { return };
    let settings = store
        .settings
        .iter()
        .map(String::as_str)
        .chain(["remote.state_interval_ms=1000", "topics.retention_check_interval_ms=500"]);
    let mut cluster = Cluster::start_alone_with(None, &Vec::from_iter(settings));
    run(&cluster, "topic create t --partitions 30");
    let keys: String = (0..300).map(|key| format!("{key}:value\n")).collect();
    chronik_e2e::client::chronik(&cluster.bootstrap(), &["produce", "t", "--key-separator", ":"], &keys);
    run(&cluster, "topic configure t remote.storage.enable=true local.retention.ms=1");
    let is_uploaded = |cluster: &Cluster| on_store(cluster, "verify").1.contains("30 objects of 30 partitions");
    cluster.wait("all partitions are uploaded", is_uploaded);
    cluster.kill(1);
    std::fs::remove_dir_all(cluster.data(1)).expect("removed");
    proxy.refuse(2);
    let (ok, said) = on_store(&cluster, "restore --old-cluster-is-gone");
    assert!(ok && said.contains("30 of 30 partitions found") && said.contains("30 objects of"), "{said}");
}
