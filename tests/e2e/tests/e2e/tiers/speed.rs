//! Measures one broker beside its store. Each round compares a topic that is only in the store with one that is only local.

use super::records::{self, PARTITIONS};
use super::store::{Store, evict};
use super::{run, until_all};
use bytes::Bytes;
use chronik_core::batch::{self, Builder, RecordOut};
use chronik_core::time::Timestamp;
use chronik_e2e::cluster::Cluster;
use chronik_e2e::request::Connection;
use chronik_e2e::workload::{self, TOPIC, number};
use chronik_proto_kafka::api::fetch::{FetchPartition, FetchRequest, FetchTopic};
use chronik_proto_kafka::api::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use futures::executor::block_on;
use futures::{StreamExt, stream};
use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

const ROUND_MB: u64 = 500;
/// The rate of producers, and that of the other consumer while latencies are measured.
const WRITE_MB_PER_SECOND: u64 = 100;
const READ_MB_PER_SECOND: f64 = 50.0;
const LATENCY_SPAN: Duration = Duration::from_secs(5);
/// Whole objects that are downloaded at the same time.
const DIRECT_REQUESTS: usize = 4;
const VERSION: i16 = 12;

fn fetch_from(topic: &str, offsets: &[i64]) -> FetchRequest {
    let at = |(partition, &fetch_offset)| FetchPartition {
        partition,
        fetch_offset,
        partition_max_bytes: 1 << 20,
        ..Default::default()
    };
    let topic =
        FetchTopic { topic: topic.into(), partitions: (0..).zip(offsets).map(at).collect(), ..Default::default() };
    FetchRequest { max_wait_ms: 500, min_bytes: 1, topics: vec![topic], ..Default::default() }
}

/// Fetches with the default sizes of consumers, until all partitions are at `upto` or the time is over. Returns MB/s.
fn consume(address: &str, topic: &str, offsets: std::ops::Range<i64>, rate: f64, span: Duration) -> f64 {
    let (mut connection, mut next) = (Connection::to(address), [offsets.start; PARTITIONS as usize]);
    let (began, mut megabytes) = (Instant::now(), 0.0);
    while next.iter().any(|next| *next < offsets.end) && began.elapsed() < span {
        for data in connection.ask(VERSION, &fetch_from(topic, &next)).responses.remove(0).partitions {
            let bytes = data.records.map(|records| records.to_bytes()).unwrap_or_default();
            megabytes += bytes.len() as f64 / 1e6;
            batch::batches(&bytes.into())
                .flatten()
                .for_each(|it| next[data.partition_index as usize] = it.header.next_offset().0);
        }
        thread::sleep(Duration::from_secs_f64(megabytes / rate).saturating_sub(began.elapsed()));
    }
    megabytes / began.elapsed().as_secs_f64()
}

/// The 99th percentile of the time from a produce request until a consumer has its record, in milliseconds, while `load` runs.
fn hot_p99(address: &str, load: impl FnOnce() + Send) -> f64 {
    let mut builder = Builder::new(Timestamp::NONE);
    builder.push(&RecordOut { value: Some(&[0; 1_000]), ..RecordOut::default() });
    let records: Bytes = builder.build().to_payload().to_bytes();
    let partition_data = vec![PartitionProduceData { index: 0, records: Some(records.into()) }];
    let topic_data = vec![TopicProduceData { name: "hot".into(), partition_data, ..Default::default() }];
    let produce = ProduceRequest { acks: -1, timeout_ms: 30_000, topic_data, ..Default::default() };
    let (mut connection, mut times) = (Connection::to(address), Vec::new());
    thread::scope(|scope| {
        let load = scope.spawn(load);
        while !load.is_finished() {
            let began = Instant::now();
            let offset = connection.ask(VERSION, &produce).responses[0].partition_responses[0].base_offset;
            assert!(
                connection.ask(VERSION, &fetch_from("hot", &[offset])).responses[0].partitions[0].high_watermark
                    > offset
            );
            times.push(began.elapsed());
            thread::sleep(Duration::from_millis(2));
        }
    });
    times.sort_unstable();
    times[times.len() * 99 / 100].as_secs_f64() * 1e3
}

fn metric(cluster: &Cluster, name: &str) -> Option<f64> {
    cluster.http(1, "/metrics")?.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok())
}

/// Uploads a topic while nothing else happens. Returns the share of a processor for 100 MB/s, in percent.
fn upload_cost(cluster: &Cluster, topic: &str) -> f64 {
    let seconds = || metric(cluster, "process_cpu_seconds_total").expect("processor time");
    let bytes = |name| metric(cluster, &format!("chronik_remote_{name}_bytes{{topic=\"{topic}\"}}"));
    let before = seconds();
    run(cluster, &format!("topic configure {topic} remote.storage.enable=true"));
    while bytes("copy_lag") != Some(0.0) {
        thread::sleep(Duration::from_secs(1));
    }
    (seconds() - before) / (bytes("log_size").expect("a size") / 1e6) * 100.0 * 100.0
}

fn measure(name: &str, store: &Store) {
    let settings = store.settings.iter().map(String::as_str);
    let others = [
        "remote.cache_bytes=0",
        "topics.durability=replicated",
        "topics.segment_bytes=64MiB",
        "remote.upload_bytes_per_second=100000000",
    ];
    let cluster = Cluster::start_alone_with(None, &settings.chain(others).collect::<Vec<_>>());
    run(
        &cluster,
        &format!(
            "topic create {TOPIC} --partitions 3 --config remote.storage.enable=true --config local.retention.bytes=1"
        ),
    );
    run(&cluster, "topic create hot");
    let (address, count, mut results) = (cluster.bootstrap(), records::count(ROUND_MB), BTreeMap::<_, Vec<f64>>::new());
    let seconds = Duration::from_secs(ROUND_MB / WRITE_MB_PER_SECOND);
    for round in 0..=number("CHRONIK_TIERS_ROUNDS", 5).cast_signed() {
        let mut record =
            |what: &'static str, value| results.entry(what).or_default().extend((round > 0).then_some(value));
        let write = |topic: &str, offsets| {
            let config = workload::client(&cluster);
            hot_p99(&address, || records::write(config, topic, offsets, seconds))
        };
        let read = |topic: &str, offsets| {
            hot_p99(&address, || _ = consume(&address, topic, offsets, READ_MB_PER_SECOND, LATENCY_SPAN))
        };
        let local = &format!("local-{round}");
        run(&cluster, &format!("topic create {local} --partitions 3"));
        record("hot p99 in ms, writes to the local topic", write(local, 0..count));
        let first = read(local, 0..count);
        record("uploads of 100 MB/s in % of a processor", upload_cost(&cluster, local));

        let old = store.keys("/records/");
        record("hot p99 in ms, writes with uploads", write(TOPIC, round * count..(round + 1) * count));
        until_all(&cluster, "lag_bytes", |bytes| bytes == 0);
        let end = until_all(&cluster, "remote_end", |_| true).into_iter().min().expect("partitions");
        until_all(&cluster, "local_start", |start| start >= end);
        store.evict();
        let (keys, began) = (store.keys("/records/").into_iter().filter(|key| !old.contains(key)), Instant::now());
        let sizes = stream::iter(keys).map(async |key| store.client.get(&key, None).await.expect("read").len());
        let bytes: usize = block_on(sizes.buffer_unordered(DIRECT_REQUESTS).collect::<Vec<_>>()).iter().sum();
        let (direct, offsets) = (bytes as f64 / 1e6 / began.elapsed().as_secs_f64(), (end - count).max(0)..end);
        store.evict();
        let cold = consume(&address, TOPIC, offsets.clone(), f64::MAX, Duration::MAX);
        [("MB/s from the store directly", direct), ("MB/s through the broker", cold), ("MB/s, ratio", cold / direct)]
            .into_iter()
            .for_each(|(what, value)| record(what, value));
        record("hot p99 in ms, reads of a store that is away", store.away(|| read(TOPIC, offsets.clone())));
        let (remote, second) = (read(TOPIC, offsets), read(local, 0..count));
        record("hot p99 in ms, reads of the store", remote);
        record("hot p99 in ms, reads of the local topic", second);
        record("hot p99 in ms, the store minus the local topic", remote - second);
        record("hot p99 in ms, noise: the local topic minus its repetition", first - second);
    }
    // The records of a backlog are no longer in the page cache.
    run(&cluster, "topic create backlog --partitions 3");
    records::write(workload::client(&cluster), "backlog", 0..2 * count, Duration::ZERO);
    evict(&cluster.data(1));
    results.insert("uploads of a backlog in % of a processor", vec![upload_cost(&cluster, "backlog")]);
    for (what, mut values) in results {
        values.sort_by(f64::total_cmp);
        println!(
            "{name}: {what}: {:.2} ({:.2} to {:.2})",
            values[values.len() / 2],
            values[0],
            values[values.len() - 1]
        );
    }
}

#[test]
#[ignore = "a measurement: see chronik-api/docs/tiered-storage.md"]
fn with_s3() {
    Store::s3().iter().for_each(|store| store.apart(|| measure("S3", store)));
}

#[test]
#[ignore = "a measurement: see chronik-api/docs/tiered-storage.md"]
fn with_a_directory() {
    measure("directory", &Store::directory());
}
