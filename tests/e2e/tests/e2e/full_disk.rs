//! A full disk: the broker refuses records with a reason and still serves reads. When there is free space again, it
//! accepts writes without a restart. No acknowledged record is lost. A rebalance empties a disk before it is full.

use bytes::Bytes;
use chronik_core::batch::{Builder, RecordOut};
use chronik_core::time::Timestamp;
use chronik_e2e::broker::Broker;
use chronik_e2e::cluster::Cluster;
use chronik_e2e::request::ask;
use chronik_e2e::workload::writer::Writer;
use chronik_e2e::workload::{self, check, create_topic};
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use rdkafka::admin::{AdminClient, AdminOptions, AlterConfig, NewTopic, ResourceSpecifier, TopicReplication};
use rdkafka::client::DefaultClientContext;
use rdkafka::config::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaResult;
use rdkafka::message::{DeliveryResult, Message};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer, ProducerContext};
use rdkafka::{ClientContext, Offset, TopicPartitionList};
use std::collections::BTreeSet;
use std::future::Future;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::process::Command;
use std::sync::Mutex;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

const DISK_BYTES: u64 = 96 << 20;
const RECORD_BYTES: usize = 64 << 10;
/// Much longer than any operation takes, so that only a hang exceeds it.
const TIMEOUT: Duration = Duration::from_secs(120);

/// A small tmpfs.
struct Disk {
    path: PathBuf,
    _home: tempfile::TempDir,
}

impl Disk {
    /// Prints a message and returns `None` if this user cannot mount it.
    fn mounted() -> Option<Self> {
        let home = tempfile::Builder::new().prefix("chronik-disk-").tempdir().expect("a temporary directory");
        let path = home.path().join("disk");
        std::fs::create_dir(&path).expect("a directory");
        let size = format!("size={DISK_BYTES}");
        let mount = Command::new("mount").args(["-t", "tmpfs", "-o", &size, "chronik-full-disk"]).arg(&path).output();
        if mount.is_ok_and(|mount| mount.status.success()) {
            return Some(Self { path, _home: home });
        }
        assert!(std::env::var_os("CI").is_none(), "a separate disk cannot be mounted here");
        eprintln!("NOT RUN: this test needs permission to mount a tmpfs");
        None
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").arg(&self.path).status();
    }
}

#[derive(Default)]
struct Acknowledged(Mutex<BTreeSet<usize>>);

impl ClientContext for Acknowledged {}

impl ProducerContext for Acknowledged {
    type DeliveryOpaque = usize;
    fn delivery(&self, result: &DeliveryResult<'_>, number: usize) {
        if result.is_ok() {
            self.0.lock().expect("no panic above").insert(number);
        }
    }
}

fn config(broker: &Broker) -> ClientConfig {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", broker.bootstrap());
    config
}

/// Sends records `from..to`, waits until each is acknowledged or has expired, and returns the acknowledged ones.
fn produce(broker: &Broker, topic: &str, from: usize, to: usize) -> BTreeSet<usize> {
    let producer: BaseProducer<Acknowledged> = config(broker)
        .set("enable.idempotence", "true")
        .set("message.timeout.ms", "3000")
        .create_with_context(Acknowledged::default())
        .expect("a producer");
    for number in from..to {
        let mut payload = vec![0; RECORD_BYTES];
        payload[..8].copy_from_slice(&(number as u64).to_be_bytes());
        let record = BaseRecord::<(), [u8], usize>::with_opaque_to(topic, number).payload(&payload).partition(0);
        producer.send(record).expect("the queue has room");
        producer.poll(Duration::ZERO);
    }
    producer.flush(TIMEOUT).expect("each is acknowledged or given up");
    std::mem::take(&mut *producer.context().0.lock().expect("no panic above"))
}

/// Reads all records.
fn read(broker: &Broker, topic: &str) -> BTreeSet<usize> {
    let consumer: BaseConsumer = config(broker)
        .set("group.id", "none")
        .set("enable.auto.commit", "false")
        .set("enable.partition.eof", "true")
        .create()
        .expect("a consumer");
    let mut from = TopicPartitionList::new();
    from.add_partition_offset(topic, 0, Offset::Beginning).expect("an offset");
    consumer.assign(&from).expect("assigned");
    let mut seen = BTreeSet::new();
    let began = Instant::now();
    loop {
        assert!(began.elapsed() < TIMEOUT, "timed out before the end of the partition");
        match consumer.poll(Duration::from_secs(1)) {
            None => {}
            Some(Err(rdkafka::error::KafkaError::PartitionEOF(_))) => return seen,
            Some(Err(failure)) => panic!("reading: {failure}"),
            Some(Ok(message)) => {
                let number = message.payload().and_then(|payload| payload.first_chunk::<8>()).expect("a number");
                assert!(seen.insert(u64::from_be_bytes(*number) as usize), "a record is in the log twice");
            }
        }
    }
}

fn wait<T>(future: impl Future<Output = KafkaResult<T>>) -> T {
    let mut future = pin!(future);
    loop {
        match future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(output) => return output.expect("the broker answers"),
            Poll::Pending => std::thread::sleep(Duration::from_millis(1)),
        }
    }
}

fn admin(broker: &Broker) -> (AdminClient<DefaultClientContext>, AdminOptions) {
    (config(broker).create().expect("an admin client"), AdminOptions::new().request_timeout(Some(TIMEOUT)))
}

fn create_topics(broker: &Broker, names: &[&str]) {
    let (admin, options) = admin(broker);
    let topics: Vec<_> = names.iter().map(|name| NewTopic::new(name, 1, TopicReplication::Fixed(1))).collect();
    for created in wait(admin.create_topics(&topics, &options)) {
        created.expect("created");
    }
}

/// Sends one more record and returns the error code and the message of the response.
fn send_one(broker: &Broker, topic: &str) -> (ErrorCode, String) {
    let request = ProduceRequest {
        acks: -1,
        timeout_ms: 1_000,
        topic_data: vec![TopicProduceData {
            name: topic.into(),
            partition_data: vec![PartitionProduceData { index: 0, records: Some(batch().into()) }],
            ..Default::default()
        }],
        ..Default::default()
    };
    let mut answer = ask(&format!("127.0.0.1:{}", broker.port()), 12, &request);
    let partition = answer.responses.remove(0).partition_responses.remove(0);
    (ErrorCode(partition.error_code), partition.error_message.map(|words| words.to_string()).unwrap_or_default())
}

/// A batch that is larger than the remaining space.
fn batch() -> Bytes {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).expect("after 1970");
    let mut builder = Builder::new(Timestamp(now.as_millis() as i64));
    builder.push(&RecordOut { value: Some(&vec![0; 1_000_000]), ..RecordOut::default() });
    let mut batch = builder.build();
    batch.header.crc = batch.header.checksum(&batch.records);
    batch.to_payload().to_bytes()
}

fn free_bytes(path: &Path) -> u64 {
    let stat = rustix::fs::statvfs(path).expect("a filesystem");
    stat.f_bavail * stat.f_frsize
}

#[test]
#[ignore = "run by tests/run"]
fn uploads_free_a_disk_that_has_filled_while_the_store_was_away() {
    let Some(disk) = Disk::mounted() else { return };
    let (store, other) = (disk.path.with_file_name("store"), disk.path.join("other"));
    let url = format!("remote.url=file://{}", store.display());
    let broker = Broker::in_directory(&[&url, "topics.segment_bytes=4MiB"], Some(&disk.path.join("data")));
    let create = "topic create t --config remote.storage.enable=true --config local.retention.bytes=1";
    chronik_e2e::client::chronik(&broker.bootstrap(), &create.split(' ').collect::<Vec<_>>(), "");
    let mut written = BTreeSet::new();
    for next in (0..10_000).step_by(200).take_while(|_| free_bytes(&disk.path) > DISK_BYTES / 3) {
        written.extend(produce(&broker, "t", next, next + 200));
    }
    // Another file takes the rest, and a quarter of the reserve. The broker notices that with its next write.
    std::fs::write(other, vec![0; free_bytes(&disk.path) as usize - (12 << 20)]).expect("written");
    written.extend(produce(&broker, "t", 10_000, 10_001));
    assert_eq!(produce(&broker, "t", 10_001, 10_002), BTreeSet::new(), "no record fits");
    std::fs::create_dir(store).expect("created");
    let began = Instant::now();
    while free_bytes(&disk.path) < DISK_BYTES / 2 {
        assert!(began.elapsed() < TIMEOUT, "the disk stays full");
        std::thread::sleep(Duration::from_millis(100));
    }
    assert!(written.is_subset(&read(&broker, "t")));
}

#[test]
#[ignore = "run by tests/run"]
fn a_broker_with_a_full_disk_refuses_writes_serves_reads_and_recovers() {
    let Some(disk) = Disk::mounted() else { return };
    let mut broker = Broker::in_directory(&[], Some(&disk.path.join("data")));
    create_topics(&broker, &["ballast", "kept"]);
    let ballast = produce(&broker, "ballast", 0, 400);
    assert_eq!(ballast.len(), 400);
    let first = produce(&broker, "kept", 0, 200);
    assert_eq!(first.len(), 200);

    // Much more than the disk can hold.
    let mut kept = first.clone();
    let more = produce(&broker, "kept", 200, 2_000);
    assert!(more.len() < 1_800, "the disk did not fill up");
    kept.extend(more);
    assert!(free_bytes(&disk.path) > 0, "the broker keeps a reserve of free space");
    let (code, words) = send_one(&broker, "kept");
    assert_eq!(code, ErrorCode::KAFKA_STORAGE_ERROR, "{words}");
    assert!(!words.is_empty() && broker.log().contains("the disk is full"), "{words}");

    // Reads are still served, and every acknowledged record is in the log. Records whose delivery expired may be in the
    // log too, at most once.
    let there = read(&broker, "kept");
    assert!(kept.is_subset(&there), "acknowledged but not in the log: {:?}", kept.difference(&there));
    assert_eq!(read(&broker, "ballast"), ballast);

    // Deleting a topic frees space, without a restart.
    let (admin, options) = admin(&broker);
    for deleted in wait(admin.delete_topics(&["ballast"], &options)) {
        deleted.expect("a topic can be deleted");
    }
    let began = Instant::now();
    let mut next = 2_000;
    loop {
        let stored = produce(&broker, "kept", next, next + 10);
        kept.extend(&stored);
        if stored.len() == 10 {
            break;
        }
        next += 10;
        assert!(began.elapsed() < TIMEOUT, "writes do not resume");
    }
    create_topics(&broker, &["new"]);
    broker.kill();
    broker.restart();
    let there = read(&broker, "kept");
    assert!(kept.is_subset(&there), "acknowledged but not in the log: {:?}", kept.difference(&there));
}

#[test]
#[ignore = "run by tests/run"]
fn a_lower_limit_frees_space_on_a_disk_that_one_segment_has_filled() {
    let Some(disk) = Disk::mounted() else { return };
    let broker = Broker::in_directory(&[], Some(&disk.path.join("data")));
    create_topics(&broker, &["large"]);
    let mut written = produce(&broker, "large", 0, 2_000);
    assert!(written.len() < 1_800, "the disk did not fill up");
    // On a busy machine, records expire before the disk is full. With free space left, the broker would only
    // soft-delete them.
    for next in (2_000..10_000).step_by(200) {
        if free_bytes(&disk.path) > DISK_BYTES / 4 {
            written.extend(produce(&broker, "large", next, next + 200));
        }
    }
    let before = free_bytes(&disk.path);
    let limit = format!("retention.bytes={}", 100 * RECORD_BYTES);
    let configure = ["topic", "configure", "large", &limit, "--bootstrap", &broker.bootstrap()];
    let configured = Command::new(chronik_e2e::broker::binary()).args(configure).output().expect("it runs");
    assert!(configured.status.success(), "{configured:?}");
    let began = Instant::now();
    while free_bytes(&disk.path) < before + DISK_BYTES / 2 {
        assert!(began.elapsed() < TIMEOUT, "no space is freed");
        std::thread::sleep(Duration::from_millis(50));
    }
    let kept = read(&broker, "large");
    let newest: BTreeSet<usize> = written.iter().rev().take(99).copied().collect();
    assert!(newest.is_subset(&kept) && kept.len() < 200, "{} records are left", kept.len());
    // The broker notices the free space by itself.
    let more = (0..).map(|round| 10_000 + 10 * round).find_map(|next| {
        assert!(began.elapsed() < TIMEOUT, "writes do not resume");
        Some(produce(&broker, "large", next, next + 10)).filter(|stored| stored.len() == 10)
    });
    assert!(more.expect("endless").is_subset(&read(&broker, "large")));
}

#[test]
#[ignore = "run by tests/run"]
fn a_cluster_node_continues_while_another_process_fills_its_disk() {
    let Some(disk) = Disk::mounted() else { return };
    let data = disk.path.join("node-2");
    let mut cluster = Cluster::start_with(3, |id| match id {
        2 => vec![format!("node.data_dir={}", data.display())],
        _ => Vec::new(),
    });
    create_topic(&cluster);
    let writer = Writer::start(&cluster);
    writer.goes_on("before the disk is full");
    let filler = disk.path.join("filler");
    let mut file = std::fs::File::create(&filler).expect("a file");
    while file.write_all(&[1; 4096]).is_ok() {}
    // Closing the file returns the remaining preallocated space.
    drop(file);
    assert!(free_bytes(&disk.path) < 4096, "the disk is full");
    writer.goes_on("while the disk of node 2 is full");
    let leads = |cluster: &Cluster| workload::leaders(cluster).into_values().any(|leader| leader == 2);
    cluster.wait("other nodes lead", |cluster| !leads(cluster));
    for id in cluster.ids() {
        cluster.wait("each node names the full disk", |cluster| {
            let text = cluster.http(id, "/cluster").unwrap_or_default();
            text.contains(&format!("the disk with {} is full", data.display()))
        });
    }
    let ready = cluster.http(2, "/readyz").unwrap_or_default();
    assert!(ready.contains(&format!("{} is full", data.display())) && ready.contains("Free up space"), "{ready}");
    assert!(cluster.log(2).contains("there is no space for records"), "the log names the cause");
    if let Some(prometheus) = chronik_e2e::prometheus::Prometheus::start(&[cluster.admin(2)]) {
        prometheus.wait_for_alerts(&["ChronikDiskFull"]);
    }
    // More metadata than fits without the reserve.
    let admin: AdminClient<DefaultClientContext> = workload::client(&cluster).create().expect("a client");
    for round in 0..20 {
        let replicas: Vec<String> = (round..round + 4_000).map(|partition| format!("{partition}:1")).collect();
        let replicas = replicas.join(",");
        let topic = ResourceSpecifier::Topic(workload::TOPIC);
        let altered = AlterConfig::new(topic).set("leader.replication.throttled.replicas", &replicas);
        let altered = futures::executor::block_on(admin.alter_configs([&altered], &AdminOptions::new()));
        assert!(altered.expect("an answer").iter().all(Result::is_ok), "round {round}");
    }
    let uses_reserve = |cluster: &Cluster| cluster.log(2).contains("the metadata log uses its reserve");
    cluster.wait("node 2 uses its reserve", uses_reserve);
    let committed = cluster.status(1).expect("a status")["committed"].as_u64();
    cluster.wait("node 2 has the new metadata", |cluster| {
        cluster.status(2).is_some_and(|status| status["committed"].as_u64() >= committed)
    });
    assert!(cluster.is_ready(2) && !cluster.has_ended(2), "the node still serves reads");
    std::fs::remove_file(&filler).expect("there is room again");
    cluster.wait("all replicas are in sync again", Cluster::is_whole);
    cluster.wait("node 2 leads again", leads);
    writer.goes_on("when there is free space again");
    check(&cluster, &[writer.finish()]);
}

#[test]
#[ignore = "run by tests/run"]
fn a_rebalance_levels_the_disks_on_request_and_by_itself() {
    let Some(disks) = (0..3).map(|_| Disk::mounted()).collect::<Option<Vec<_>>>() else { return };
    let cluster = Cluster::start_with(3, |id| {
        let data = disks[id - 1].path.join("data");
        vec![format!("node.data_dir={}", data.display()), "cluster.rebalance_interval_ms=200".into()]
    });
    let bootstrap = cluster.bootstrap();
    let run = |line: &str| {
        let (ok, said) = cluster.run(&line.split(' ').chain(["--bootstrap", &bootstrap]).collect::<Vec<_>>());
        assert!(ok, "{line}: {said}");
        said
    };
    let spread = || {
        let free = || disks.iter().map(|disk| free_bytes(&disk.path));
        (free().max().expect("disks") - free().min().expect("disks")) as f64 * 100.0 / DISK_BYTES as f64
    };
    // 30 partitions of 1 MiB on one node.
    let admin: AdminClient<DefaultClientContext> = workload::client(&cluster).create().expect("a client");
    let producer: BaseProducer = workload::client(&cluster).create().expect("a producer");
    let fill = |topic: &str, node: i32| {
        let replicas = [node];
        let replicas = [&replicas[..]; 30];
        let new = NewTopic::new(topic, 30, TopicReplication::Variable(&replicas));
        let created = futures::executor::block_on(admin.create_topics([&new], &AdminOptions::new()));
        assert!(created.expect("an answer").iter().all(Result::is_ok));
        for number in 0..480 {
            let payload = format!("{number:04}").repeat(RECORD_BYTES / 4);
            producer.send(BaseRecord::<(), str>::to(topic).payload(&payload).partition(number % 30)).expect("queued");
        }
        producer.flush(TIMEOUT).expect("each is acknowledged");
    };
    fill("first", 1);
    // The other two disks have space for these partitions, until other files use three quarters of each.
    let warnings = || {
        ["cluster drain 1 --dry-run", "topic replicas first 2 --dry-run"]
            .map(|line| run(line).contains("Warning: the copies need 30."))
    };
    assert_eq!(warnings(), [false; 2]);
    let fillers = [1, 2].map(|at| disks[at].path.join("filler"));
    for (filler, disk) in fillers.iter().zip(&disks[1..]) {
        std::fs::write(filler, vec![1; free_bytes(&disk.path) as usize - DISK_BYTES as usize / 4]).expect("written");
    }
    cluster.wait("both plans warn", |_| warnings() == [true; 2]);
    fillers.iter().for_each(|filler| std::fs::remove_file(filler).expect("removed"));
    cluster.wait("no plan warns", |_| warnings() == [false; 2]);
    cluster.wait("the log recommends a rebalance", |cluster| {
        cluster.ids().any(|id| cluster.log(id).contains("the disks or racks are not balanced"))
    });
    let plan = run("cluster rebalance");
    assert!(plan.contains("first-") && plan.contains("Nothing was changed") && spread() > 25.0, "{plan}");
    create_topic(&cluster);
    let writer = Writer::start_with_pause(&cluster, Duration::from_millis(20));
    run("cluster rebalance --execute --rate 1KiB --no-wait");
    assert!(run("cluster rebalance").contains("A rebalance is running"));
    run("cluster rebalance --cancel");
    assert!(run("cluster rebalance").contains("Nothing was changed"), "a new plan has the remaining steps");
    let said = run("cluster rebalance --execute --rate 100MiB");
    assert!(said.contains("The rebalance has ended."), "{said}");
    cluster.wait("the disks are level", |_| spread() <= 5.0);

    fill("second", 2);
    assert!(spread() > 25.0);
    run("broker configure chronik.rebalance=auto");
    cluster.wait("the cluster has levelled the disks", |_| spread() <= 5.0);
    check(&cluster, &[writer.finish()]);
    for topic in ["first", "second"] {
        let read = run(&format!("consume {topic} --from-beginning --exit-at-end"));
        let records = read.lines().filter(|line| line.len() == RECORD_BYTES);
        let mut numbers: Vec<usize> = records.map(|line| line[..4].parse().expect("a number")).collect();
        numbers.sort_unstable();
        assert_eq!(numbers, (0..480).collect::<Vec<_>>(), "{topic}");
    }
}
