//! Measures `chronik mirror run` beside MirrorMaker 2, and the time of a switch.
//!
//! Both copy the same backlog from one node of Kafka to a new chronik, in turns. `CHRONIK_MIRROR_MB` is its size, and
//! `CHRONIK_MIRROR_ROUNDS` the number of rounds.
//!
//! MirrorMaker 2 gets its best case. Its JVM is warm, and has both compilers and G1. It runs as a standalone worker with only
//! the connector for records, a task for each processor, and large batches. The records are not compressed, so it does not
//! compress them again.

use super::kafka::{Kafka, MIRROR_MAKER, jars};
use super::{Mirror, chronik, connect, create, wait, write};
use chronik_client::LATEST;
use chronik_core::batch::{Builder, RecordOut};
use chronik_e2e::broker::{Broker, free_port};
use chronik_e2e::client::TIMEOUT;
use chronik_e2e::request::Connection;
use chronik_e2e::workload::{Rng, number};
use chronik_kit::broker::{Process, read_log};
use chronik_kit::http::Request;
use chronik_proto_kafka::api::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use serde_json::json;
use std::process::Command;
use std::time::{Duration, Instant};

const TOPIC: &str = "backlog";
const PARTITIONS: i32 = 12;
const VALUE_BYTES: usize = 1000;
/// A batch has about 16 KiB, which is the default of Java's producer.
const BATCH_RECORDS: usize = 16;
/// They do not count. The JVMs of Kafka and MirrorMaker 2 compile their code meanwhile.
const WARM_UP_ROUNDS: u64 = 3;
/// Kafka's script allows 2 GiB. A smaller heap keeps garbage out of the result.
const HEAP: &str = "-Xmx512m";
/// The unit of the times in `/proc`.
const TICKS_PER_SECOND: f64 = 100.0;

/// Writes about so many MB, and returns the number of records.
fn fill(bootstrap: &str, megabytes: usize) -> i64 {
    let (mut builder, mut rng) = (Builder::new(chronik_wire::now()), Rng(1));
    for _ in 0..BATCH_RECORDS {
        let value: Vec<u8> = (0..VALUE_BYTES).map(|_| rng.below(256) as u8).collect();
        builder.push(&RecordOut { value: Some(&value), ..RecordOut::default() });
    }
    let batch = builder.build().to_payload().to_bytes();
    let partition_data =
        (0..PARTITIONS).map(|index| PartitionProduceData { index, records: Some(batch.clone().into()) });
    let topic = TopicProduceData { name: TOPIC.into(), partition_data: partition_data.collect(), ..Default::default() };
    let request = ProduceRequest { acks: 1, timeout_ms: 30_000, topic_data: vec![topic], ..Default::default() };
    let (mut connection, in_request) = (Connection::to(bootstrap), PARTITIONS as usize * BATCH_RECORDS);
    let requests = megabytes * 1_000_000 / VALUE_BYTES / in_request;
    // It waits for the leaders of a new topic.
    assert_eq!(super::ends(bootstrap, TOPIC).len(), PARTITIONS as usize);
    for _ in 0..requests {
        connection.ask(12, &request);
    }
    let written = super::ends(bootstrap, TOPIC).values().sum();
    assert_eq!(written, (requests * in_request) as i64);
    written
}

fn processor_seconds(pid: u32) -> f64 {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).expect("it runs");
    let times = stat.rsplit(')').next().expect("a name").split_whitespace().skip(11).take(2);
    times.map(|ticks| ticks.parse::<f64>().expect("a number")).sum::<f64>() / TICKS_PER_SECOND
}

/// MB/s, the copier's seconds per GB, its peak memory in MB, and the target's seconds per GB. Starts are left out: the
/// measurement begins when the first records have arrived.
fn measure(copier: &Process, target: &Broker, records: i64) -> [f64; 4] {
    let mut client = connect(&target.bootstrap());
    let topic = wait("the copy of the topic", || client.topic(TOPIC, false).ok());
    let mut reach = |count: i64| {
        let began = Instant::now();
        loop {
            let copied: i64 = client.offsets(&topic, LATEST).expect("the ends").values().sum();
            if copied >= count {
                return (copied, Instant::now(), [copier.pid(), target.pid()].map(processor_seconds));
            }
            assert!(began.elapsed() < TIMEOUT, "only {copied} records were copied");
            std::thread::sleep(Duration::from_millis(10));
        }
    };
    let ((first, began, before), (last, ended, after)) = (reach(1), reach(records));
    assert!(last == records && first < records / 2, "from {first} to {last} of {records} records");
    let gigabytes = (last - first) as f64 * VALUE_BYTES as f64 / 1e9;
    let [by_copier, by_target] = [0, 1].map(|at| (after[at] - before[at]) / gigabytes);
    [gigabytes * 1e3 / (ended - began).as_secs_f64(), by_copier, copier.peak_bytes() as f64 / 1e6, by_target]
}

struct MirrorMaker<'a> {
    worker: Process,
    port: u16,
    source: &'a Kafka,
}

impl<'a> MirrorMaker<'a> {
    fn start(source: &'a Kafka) -> Self {
        let (port, converter) = (free_port(), "org.apache.kafka.connect.converters.ByteArrayConverter");
        let properties = format!(
            "bootstrap.servers={}\nlisteners=HTTP://127.0.0.1:{port}\nplugin.discovery=service_load\n\
             key.converter={converter}\nvalue.converter={converter}\noffset.storage.file.filename=offsets\n",
            source.bootstrap()
        );
        std::fs::write(source.file("worker.properties"), properties).expect("written");
        let mut java = Command::new("java");
        java.args([HEAP, "-XX:+UseG1GC", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-cp", &jars(MIRROR_MAKER)]);
        java.args(["org.apache.kafka.connect.cli.ConnectStandalone", "worker.properties"]).current_dir(source.file(""));
        let worker = Process::spawn_with_log(&mut java, &source.file("worker.log")).expect("it starts");
        let maker = Self { worker, port, source };
        wait("the worker", || maker.ask(Request::get("/connectors")).ok());
        maker
    }

    fn ask(&self, request: Request) -> Result<(), String> {
        assert!(!self.worker.has_ended(), "{}", read_log(&self.source.file("worker.log"), 4096));
        let response = request.timeout(TIMEOUT).send(("127.0.0.1", self.port)).map_err(|why| why.to_string())?;
        if response.status < 300 { Ok(()) } else { Err(response.body) }
    }

    /// A connector with a new name begins at the start of the topic.
    fn turn(&self, round: u64, target: &Broker, records: i64) -> [f64; 4] {
        let config = json!({
            "connector.class": "org.apache.kafka.connect.mirror.MirrorSourceConnector",
            "replication.policy.class": "org.apache.kafka.connect.mirror.IdentityReplicationPolicy",
            "source.cluster.alias": "kafka", "source.cluster.bootstrap.servers": self.source.bootstrap(),
            "target.cluster.alias": "chronik", "target.cluster.bootstrap.servers": target.bootstrap(),
            "topics": TOPIC, "replication.factor": "1", "offset-syncs.topic.replication.factor": "1",
            "sync.topic.acls.enabled": "false",
            "tasks.max": std::thread::available_parallelism().map_or(1, usize::from).to_string(),
            "source.consumer.max.poll.records": "5000", "source.consumer.receive.buffer.bytes": "-1",
            "producer.override.bootstrap.servers": target.bootstrap(), "producer.override.send.buffer.bytes": "-1",
            "producer.override.batch.size": "200000", "producer.override.linger.ms": "10",
            "producer.override.max.request.size": "4000000", "producer.override.enable.idempotence": "true",
            "producer.override.max.in.flight.requests.per.connection": "5",
        });
        let connector = format!("/connectors/round-{round}");
        self.ask(Request::new(&format!("PUT {connector}/config")).json(&config.to_string())).expect("it is created");
        let result = measure(&self.worker, target, records);
        self.ask(Request::new(&format!("DELETE {connector}"))).expect("it is deleted");
        result
    }
}

/// The median, and a text with it and the range.
fn summary(mut values: Vec<f64>) -> (f64, String) {
    values.sort_by(f64::total_cmp);
    let (median, least, most) = (values[values.len() / 2], values[0], values[values.len() - 1]);
    let digits = if median < 10.0 { 2 } else { 0 };
    (median, format!("{median:.digits$} ({least:.digits$} to {most:.digits$})"))
}

/// Switches topics with 100 partitions in all. Each has records, a group has offsets in each, and nothing is left to copy.
fn seconds_of_switch(source: &str, prefix: &str, topics: i32) -> f64 {
    let (target, partitions) = (Broker::start(), 100 / topics);
    let mut mirror = Mirror::new(source, &target.bootstrap());
    let names: Vec<String> = (0..topics).map(|nth| format!("{prefix}-{nth}")).collect();
    for name in &names {
        create(source, name, &format!("--partitions {partitions}"));
        write(source, &format!("{name} -k 0"), 0..50 * i64::from(partitions));
    }
    chronik(source, &format!("group reset-offsets {prefix} --to-end --topic {}", names.join(" --topic ")), "");
    mirror.copy(&format!("{prefix}-*"));
    names.iter().for_each(|name| mirror.catch_up(source, name));
    let began = Instant::now();
    mirror.ok(&format!("switch {prefix}-*"));
    began.elapsed().as_secs_f64()
}

#[test]
#[ignore = "a measurement: see chronik-api/docs/mirror.md"]
fn beside_mirror_maker() {
    let kafka = Kafka::start(1, "--heap 768m --authorizer");
    let (source, rounds) = (kafka.bootstrap(), number("CHRONIK_MIRROR_ROUNDS", 5));
    let maker = MirrorMaker::start(&kafka);
    create(&source, TOPIC, &format!("--partitions {PARTITIONS}"));
    let megabytes = number("CHRONIK_MIRROR_MB", 1000);
    let records = fill(&source, megabytes as usize);
    let mut results = [Vec::new(), Vec::new()];
    for round in 0..WARM_UP_ROUNDS + rounds {
        for candidate in [round % 2, 1 - round % 2] {
            // Kafka's default, so that the disk does not set the rate.
            let target = Broker::with(&["topics.durability=replicated"]);
            let result = if candidate == 0 {
                maker.turn(round, &target, records)
            } else {
                measure(&Mirror::new(&source, &target.bootstrap()).spawn(&format!("run {TOPIC}")), &target, records)
            };
            results[candidate as usize].extend((round >= WARM_UP_ROUNDS).then_some(result));
        }
    }
    drop(maker);
    println!(
        "{megabytes} MB in {PARTITIONS} partitions, MirrorMaker {MIRROR_MAKER}. Medians and ranges of {rounds} rounds:"
    );
    println!("{:<28}{:<24}{:<24}ratio", "", "MirrorMaker 2", "chronik mirror");
    let rows = ["MB/s", "processor time, s/GB", "memory at its peak, MB", "time of the target, s/GB"];
    for (at, row) in rows.into_iter().enumerate() {
        let [maker, ours] = results.each_ref().map(|results| summary(results.iter().map(|it| it[at]).collect()));
        println!("{row:<28}{:<24}{:<24}{:.2}", maker.1, ours.1, ours.0 / maker.0);
    }
    for topics in [1, 100] {
        let seconds =
            (0..rounds.min(3)).map(|round| seconds_of_switch(&source, &format!("of{topics}r{round}"), topics));
        println!("switch of 100 partitions in {topics} topic(s), s: {}", summary(seconds.collect()).1);
    }
}
