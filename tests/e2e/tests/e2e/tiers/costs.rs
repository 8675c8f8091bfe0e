//! Counts what a single broker asks of its store, and compares that with the table in the manual.

use super::proxy::{Kind, Proxy, Request};
use super::run;
use super::store::Store;
use chronik_core::batch::{self, Builder, RecordOut};
use chronik_core::time::Timestamp;
use chronik_e2e::cluster::{Cluster, TIMEOUT};
use chronik_e2e::request::{Connection, ask};
use chronik_e2e::workload::Rng;
use chronik_kit::wait::Wait;
use chronik_proto_kafka::api::fetch::{FetchPartition, FetchRequest, FetchTopic};
use chronik_proto_kafka::api::list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use chronik_proto_kafka::api::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use serde_json::Value;
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

const VERSION: i16 = 12;
const LIST_OFFSETS_VERSION: i16 = 7;
/// The period of the row for an idle node.
const IDLE_PERIOD: Duration = Duration::from_secs(10);
const LATENCY: Duration = Duration::from_millis(50);

/// The first number in a cell of the manual's table. Column 1 has requests, and column 2 bytes.
fn promised(row: &str, column: usize) -> f64 {
    let page = chronik_kit::manual::root().join("chronik-api/docs/tiered-storage.md");
    let page = std::fs::read_to_string(page).expect("the page");
    let line = page.lines().find_map(|line| line.strip_prefix("| ").filter(|it| it.starts_with(row)));
    let cell = line.and_then(|line| line.split('|').nth(column)).unwrap_or_else(|| panic!("the manual lacks {row}"));
    cell.split_whitespace().find_map(|word| word.parse().ok()).expect("a number")
}

fn check(what: &str, requests: &[Request], requests_max: f64, bytes_max: f64) {
    let (count, bytes) = (requests.len(), requests.iter().map(|it| it.bytes).sum::<u64>());
    println!("{what}: {count} requests of at most {requests_max}, {bytes} bytes of at most {bytes_max:.0}");
    let targets: Vec<_> = requests.iter().take(100).map(|it| (it.kind, &it.target, it.status)).collect();
    assert!(count as f64 <= requests_max && bytes as f64 <= bytes_max, "{what}: {targets:#?}");
}

/// A topic with one record in each batch, whose timestamp is its offset.
struct Topic {
    name: String,
    partitions: i32,
    records: i64,
    value_bytes: usize,
}

impl Topic {
    fn bytes(&self) -> f64 {
        f64::from(self.partitions) * self.records as f64 * self.value_bytes as f64
    }

    fn write(&self, cluster: &Cluster, options: &str) {
        run(
            cluster,
            &format!("topic create {} --partitions {} --config retention.ms=-1{options}", self.name, self.partitions),
        );
        let (mut connection, value) = (Connection::to(&cluster.bootstrap()), Rng(1).bytes(self.value_bytes));
        for offset in 0..self.records {
            let mut builder = Builder::new(Timestamp(offset));
            builder.push(&RecordOut { value: Some(&value), ..RecordOut::default() });
            let records = builder.build().to_payload().to_bytes();
            let of_partition = |index| PartitionProduceData { index, records: Some(records.clone().into()) };
            let partition_data = (0..self.partitions).map(of_partition).collect();
            let topic_data =
                vec![TopicProduceData { name: self.name.as_str().into(), partition_data, ..Default::default() }];
            let request = ProduceRequest { acks: -1, timeout_ms: 600_000, topic_data, ..Default::default() };
            let written = connection.ask(VERSION, &request).responses.remove(0).partition_responses;
            assert!(written.iter().all(|it| (it.error_code, it.base_offset) == (0, offset)), "{written:?}");
        }
    }

    fn upload(&self, cluster: &Cluster) {
        run(cluster, &format!("topic configure {} remote.storage.enable=true local.retention.bytes=0", self.name));
    }

    /// Waits until all records are only in the store. Returns the number of their objects.
    fn objects(&self, cluster: &Cluster) -> f64 {
        Wait::at_most(TIMEOUT).pause_ms(500).until("the topic is uploaded", || {
            let status = status(cluster, &[self.name.as_str()]);
            let partitions = status["partitions"].as_array().cloned().unwrap_or_default();
            let cold = partitions.iter().filter(|it| it["local_start"] == self.records);
            let objects: Vec<_> = cold.filter_map(|it| it["objects"].as_f64()).collect();
            if objects.len() == self.partitions as usize { Ok(objects.iter().sum()) } else { Err(status.to_string()) }
        })
    }
}

fn status(cluster: &Cluster, topics: &[&str]) -> Value {
    let bootstrap = cluster.bootstrap();
    let (_, said) = cluster.run(&[&["remote", "status", "--json", "--bootstrap", &bootstrap], topics].concat());
    serde_json::Deserializer::from_str(&said).into_iter().next().and_then(Result::ok).unwrap_or_default()
}

struct Consumer<'a> {
    topic: &'a Topic,
    connection: Connection,
    next: Vec<i64>,
    partition_bytes: i32,
}

impl<'a> Consumer<'a> {
    fn new(cluster: &Cluster, topic: &'a Topic, partition_bytes: i32) -> Self {
        let (connection, next) = (Connection::to(&cluster.bootstrap()), vec![0; topic.partitions as usize]);
        Self { topic, connection, next, partition_bytes }
    }

    /// Returns whether records are left.
    fn fetch(&mut self) -> bool {
        let at = |(partition, &fetch_offset)| FetchPartition {
            partition,
            fetch_offset,
            partition_max_bytes: self.partition_bytes,
            ..Default::default()
        };
        let partitions = (0..).zip(&self.next).map(at).collect();
        let topics = vec![FetchTopic { topic: self.topic.name.as_str().into(), partitions, ..Default::default() }];
        let request = FetchRequest { max_wait_ms: 500, min_bytes: 1, topics, ..Default::default() };
        for data in self.connection.ask(VERSION, &request).responses.remove(0).partitions {
            let next = &mut self.next[data.partition_index as usize];
            let bytes = data.records.map(|records| records.to_bytes()).unwrap_or_default();
            for batch in batch::batches(&bytes.into()).flatten() {
                assert_eq!(batch.header.base_offset.0, *next);
                *next += 1;
            }
        }
        self.next.iter().any(|next| *next < self.topic.records)
    }

    fn read_to_end(mut self) {
        let began = Instant::now();
        while self.fetch() {
            assert!(began.elapsed() < TIMEOUT, "the consumer waits at {:?}", self.next);
        }
    }
}

/// A broker without a file for chunks, which would hide repeated downloads.
fn start(store: &Store, further: &[&str]) -> Cluster {
    let own = ["remote.cache_bytes=0", "topics.retention_check_interval_ms=500", "topics.durability=replicated"];
    let of_store: Vec<_> = store.settings.iter().map(String::as_str).collect();
    Cluster::start_alone_with(None, &[&of_store, &own[..], further].concat())
}

/// Makes the broker forget all that it has read.
fn restart(cluster: &mut Cluster) {
    cluster.terminate(1);
    cluster.restart(1);
    cluster.wait("the broker serves", |cluster| cluster.is_ready(1));
}

/// The reads of partitions' objects since the last call.
fn reads(proxy: &Proxy) -> Vec<Request> {
    proxy.take().into_iter().filter(|it| it.kind == Kind::Read && it.target.contains("/topics/")).collect()
}

fn check_reads(what: &str, proxy: &Proxy, partitions: i32, objects: f64, chunks: f64, bytes: f64) {
    let requests = f64::from(partitions) * promised("… and for each partition", 1)
        + objects * promised("reading an object", 1)
        + (chunks - objects) * promised("… and for each further chunk", 1);
    check(what, &reads(proxy), requests, bytes * promised("reading an object", 2));
}

#[test]
#[ignore = "run by tests/run"]
fn idle_time_uploads_and_cold_reads_cost_what_the_manual_says() {
    let Some((store, proxy)) = Store::s3_behind_proxy() else { return };
    let mut cluster = start(&store, &[]);
    let large = Topic { name: "large".into(), partitions: 1, records: 256, value_bytes: 250_000 };
    let small = Topic { name: "small".into(), partitions: 1, records: 400, value_bytes: 10_000 };
    let wide = Topic { name: "wide".into(), partitions: 30, records: 1, value_bytes: 40_000 };
    large.write(&cluster, " --config segment.bytes=16020000");
    small.write(&cluster, " --config internal.segment.bytes=45000");
    wide.write(&cluster, "");

    let (topics, began) = ([&large, &small, &wide], Instant::now());
    proxy.take();
    topics.iter().for_each(|topic| topic.upload(&cluster));
    let objects = topics.map(|topic| topic.objects(&cluster));
    assert_eq!(objects, [4.0, 100.0, 30.0]);
    let periods = |began: Instant| began.elapsed().div_duration_f64(IDLE_PERIOD).floor() + 1.0;
    // The state and the claims have figures of their own.
    let mut requests = proxy.take();
    requests.retain(|it| it.target.contains("/topics/") || it.kind == Kind::List);
    let requests_max =
        objects.iter().sum::<f64>() * promised("uploading", 1) + periods(began) * promised("10 seconds", 1);
    let bytes: f64 = topics.iter().map(|topic| topic.bytes()).sum();
    check("uploads", &requests, requests_max, bytes * promised("uploading", 2));

    // The last commit is followed by a claim, and the last state is written twice.
    sleep(IDLE_PERIOD + IDLE_PERIOD / 2);
    let began = Instant::now();
    proxy.take();
    sleep(IDLE_PERIOD * 2);
    let (state, others): (Vec<_>, Vec<_>) =
        proxy.take().into_iter().partition(|it| it.target.ends_with("/state/metadata"));
    let periods = periods(began);
    assert!(state.len() <= 1, "{state:?}");
    check("idle time", &others, periods * promised("10 seconds", 1), periods * promised("10 seconds", 2) * 1e3);

    restart(&mut cluster);
    proxy.delay(LATENCY);
    proxy.take();
    Consumer::new(&cluster, &large, 1 << 20).read_to_end();
    check_reads("large objects", &proxy, 1, 4.0, 16.0, large.bytes());
    proxy.take_most_at_once();
    let began = Instant::now();
    Consumer::new(&cluster, &small, 1 << 20).read_to_end();
    println!("100 small objects, with {LATENCY:?} for each request: {:?}", began.elapsed());
    check_reads("small objects", &proxy, 1, 100.0, 100.0, small.bytes());
    assert!(proxy.take_most_at_once() >= 8, "small objects are read one by one");
}

#[test]
#[ignore = "run by tests/run"]
fn slow_readers_and_searches_download_once_and_yield_to_the_store() {
    let Some((store, proxy)) = Store::s3_behind_proxy() else { return };
    // The memory has room for 32 chunks of 128 KiB. A partition fills one.
    let mut cluster = start(&store, &["remote.memory_bytes=8MiB", "remote.request_timeout_ms=10000"]);
    let topic = |name: &str, partitions, records| Topic { name: name.into(), partitions, records, value_bytes: 30_000 };
    let (slow, fast) = (topic("slow", 60, 4), topic("fast", 60, 4));
    let narrow: Vec<_> = (0..16).map(|nth| topic(&format!("narrow-{nth}"), 1, 2)).collect();
    let all = || [&slow, &fast].into_iter().chain(&narrow);
    all().for_each(|topic| topic.write(&cluster, ""));
    all().for_each(|topic| topic.upload(&cluster));
    all().for_each(|topic| assert_eq!(topic.objects(&cluster), f64::from(topic.partitions)));

    restart(&mut cluster);
    proxy.take();
    let mut consumer = Consumer::new(&cluster, &slow, 32 << 10);
    for _ in 0..2 {
        consumer.fetch();
        sleep(Duration::from_secs(4));
    }
    Consumer::new(&cluster, &fast, 32 << 10).read_to_end();
    consumer.read_to_end();
    check_reads("a slow and a fast reader", &proxy, 120, 120.0, 120.0, slow.bytes() + fast.bytes());

    proxy.delay(LATENCY * 4);
    proxy.take_most_at_once();
    let of_topic = |topic: &Topic| ListOffsetsTopic {
        name: topic.name.as_str().into(),
        partitions: vec![ListOffsetsPartition { timestamp: 1, ..Default::default() }],
    };
    let request =
        ListOffsetsRequest { replica_id: -1, topics: narrow.iter().map(of_topic).collect(), ..Default::default() };
    let address = cluster.bootstrap();
    thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                let topics = ask(&address, LIST_OFFSETS_VERSION, &request).topics;
                assert!(topics.iter().map(|it| it.partitions[0].offset).eq([1; 16]), "{topics:?}");
            });
        }
    });
    check_reads("four equal lookups by time", &proxy, 16, 16.0, 16.0, narrow.iter().map(Topic::bytes).sum());
    assert!(proxy.take_most_at_once() >= 8, "topics are searched one by one");

    restart(&mut cluster);
    proxy.delay(Duration::ZERO);
    proxy.refuse(1);
    let (mut consumer, began) = (Consumer::new(&cluster, &slow, 1 << 20), Instant::now());
    while began.elapsed() < Duration::from_secs(12) {
        consumer.fetch();
    }
    // Each is tried three times: those that begin before the gap has grown, and then one in each second.
    let refused = reads(&proxy);
    check("a store that refuses", &refused, 3.0 * (100.0 + began.elapsed().as_secs_f64().ceil()), f64::INFINITY);
    assert!(!refused.is_empty() && refused.iter().all(|it| it.status == 503));
    proxy.refuse(0);
    consumer.read_to_end();

    // The first failure after a hang counts from the start of its request.
    let failures = |cluster: &Cluster| status(cluster, &[])["nodes"][0]["failures"].as_array().cloned();
    cluster.wait("nothing fails", |cluster| failures(cluster).is_some_and(|all| all.is_empty()));
    proxy.delay(TIMEOUT);
    let first = Wait::at_most(TIMEOUT).pause_ms(200).until("a failure", || failures(&cluster)?.pop());
    assert!(first["seconds"].as_f64() >= Some(10.0), "{first}");
}
