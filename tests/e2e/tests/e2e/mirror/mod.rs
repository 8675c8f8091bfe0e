//! `chronik mirror` with Apache Kafka and real clients. The tests between two chronik brokers are in `chronik-api/tests`.

mod applications;
pub mod kafka;
mod kerberos;
mod maker;
mod rehearsal;
mod round_trips;
mod speed;
mod traps;

use chronik_client::{Client, LATEST};
use chronik_core::metadata::mirror::Mirrored;
use chronik_core::partition::mirrored::State;
use chronik_e2e::broker::binary;
use chronik_e2e::client::{self, Output, TIMEOUT};
use chronik_e2e::connect::wait;
use chronik_kit::broker::{Process, read_log};
use rdkafka::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::message::{Headers, Message};
use rdkafka::topic_partition_list::{Offset, TopicPartitionList};
use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// Bytes at the end of the commands' log that are printed when a test fails.
const LOG_SHOWN_BYTES: usize = 8 * 1024;

/// The commands of a mirror between two clusters.
struct Mirror {
    /// The options that name the source.
    from: String,
    target: String,
    /// The words before each command, such as `env NAME=VALUE`.
    before: Vec<String>,
    copier: Option<Process>,
    home: TempDir,
}

impl Mirror {
    fn new(from: &str, target: &str) -> Self {
        let home = tempfile::tempdir().expect("a directory");
        Self { from: format!("--from {from}"), target: target.to_owned(), before: Vec::new(), copier: None, home }
    }

    /// `chronik mirror`, this line, and the options of the clusters that the command uses.
    fn words(&self, line: &str) -> Vec<String> {
        let target = format!("--bootstrap {} --timeout 60", self.target);
        let clusters = match line.split(' ').next() {
            Some("check") => format!("{} --timeout 60", self.from),
            Some("status" | "failover" | "finish") => target,
            // Kafka hides this setting of `tests/bench/kafka`.
            Some("switch") if !line.contains("--cancel") && !line.contains("--producers-are-stopped") => {
                format!("{} {target} --allow-everyone true", self.from)
            }
            _ => format!("{} {target}", self.from),
        };
        let line = format!("mirror {line} {clusters}");
        let program = self.before.iter().cloned().chain([binary().display().to_string()]);
        program.chain(line.split_whitespace().map(String::from)).collect()
    }

    fn run(&self, line: &str) -> Output {
        client::run(&self.words(line), b"")
    }

    /// Runs a command that must succeed, and returns its result.
    fn ok(&self, line: &str) -> String {
        let done = self.run(line);
        assert!(done.ok, "mirror {line}:\n{}{}", done.stdout, done.stderr);
        done.stdout
    }

    /// Runs a command that must fail, and returns its messages.
    fn refused(&self, line: &str) -> String {
        let done = self.run(line);
        assert!(!done.ok, "mirror {line} has succeeded:\n{}{}", done.stdout, done.stderr);
        done.stderr
    }

    fn spawn(&self, line: &str) -> Process {
        let words = self.words(line);
        let mut command = Command::new(&words[0]);
        Process::spawn_with_log(command.args(&words[1..]), &self.home.path().join("log")).expect("it starts")
    }

    /// Kills the copier if one runs, and starts one with these arguments. Only its start needs both clusters.
    fn copy(&mut self, arguments: &str) {
        assert!(self.copier.take().is_none_or(|it| !it.has_ended()), "the copier has ended");
        let starts = || read_log(&self.home.path().join("log"), usize::MAX).matches("copying from").count();
        let (before, copier) = (starts(), self.spawn(&format!("run {arguments}")));
        wait("the copier's start", || {
            assert!(!copier.has_ended(), "the copier does not start");
            (starts() > before).then_some(())
        });
        self.copier = Some(copier);
    }

    fn described(&self, topic: &str) -> Option<Mirrored> {
        connect(&self.target).describe_mirrors().ok()?.into_iter().find(|it| it.name == topic)
    }

    fn wait_for_state(&self, topic: &str, state: State) -> Mirrored {
        wait(&format!("{topic} to be {state}"), || self.described(topic).filter(|it| it.mirror.state == state))
    }

    /// Waits until the copier has copied all that the source has now.
    fn catch_up(&self, source: &str, topic: &str) {
        let wanted = ends(source, topic);
        self.wait_for_state(topic, State::Following);
        wait(&format!("the copy of {topic}"), || {
            assert!(self.copier.as_ref().is_some_and(|it| !it.has_ended()), "the copier has ended");
            let here = ends(&self.target, topic);
            wanted.iter().all(|(partition, end)| here.get(partition) >= Some(end)).then_some(())
        });
    }
}

impl Drop for Mirror {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let log = read_log(&self.home.path().join("log"), LOG_SHOWN_BYTES);
            eprintln!("-- the output of `chronik mirror`:\n{log}\n-- end");
        }
    }
}

/// Runs a command of `chronik` that must succeed.
fn chronik(bootstrap: &str, line: &str, input: &str) -> String {
    let words: Vec<&str> = line.split_whitespace().chain(["--timeout", "60"]).collect();
    client::chronik(bootstrap, &words, input)
}

/// Creates a topic, and waits until the cluster shows it. Kafka's brokers learn of a change after its answer.
fn create(bootstrap: &str, topic: &str, options: &str) {
    chronik(bootstrap, &format!("topic create {topic} {options}"), "");
    for address in bootstrap.split(',') {
        wait(topic, || connect(address).topic(topic, false).ok());
    }
}

/// Writes a record for each number.
fn write(bootstrap: &str, arguments: &str, numbers: std::ops::Range<i64>) {
    let lines: String = numbers.map(|number| format!("{number}\n")).collect();
    chronik(bootstrap, &format!("produce {arguments}"), &lines);
}

fn connect(bootstrap: &str) -> Client {
    Client::connect(bootstrap, TIMEOUT).expect("a broker answers")
}

/// The high watermarks.
fn ends(bootstrap: &str, topic: &str) -> BTreeMap<i32, i64> {
    let mut client = connect(bootstrap);
    wait(topic, || client.topic(topic, false).and_then(|topic| client.offsets(&topic, LATEST)).ok())
}

fn librdkafka(bootstrap: &str) -> ClientConfig {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", bootstrap);
    config
}

/// What an application sees of a record.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Record {
    offset: i64,
    time: Option<i64>,
    key: Option<String>,
    value: Option<String>,
    headers: Vec<(String, Option<String>)>,
}

/// The committed records of each partition, as librdkafka reads them.
fn read(bootstrap: &str, topic: &str) -> Vec<Vec<Record>> {
    let mut config = librdkafka(bootstrap);
    config.set("group.id", "reader").set("enable.auto.commit", "false").set("enable.partition.eof", "true");
    config.set("isolation.level", "read_committed").set("check.crcs", "true").set("fetch.wait.max.ms", "10");
    let consumer: BaseConsumer = config.create().expect("a consumer");
    let (mut all, mut assigned) = (Vec::new(), TopicPartitionList::new());
    for partition in ends(bootstrap, topic).into_keys() {
        assigned.add_partition_offset(topic, partition, Offset::Beginning).expect("an offset");
        all.push(Vec::new());
    }
    consumer.assign(&assigned).expect("assigned");
    let text = |bytes: Option<&[u8]>| bytes.map(|bytes| bytes.escape_ascii().to_string());
    let (mut ended, mut last_error, began) = (BTreeSet::new(), None, Instant::now());
    while ended.len() < all.len() {
        assert!(began.elapsed() < TIMEOUT, "{topic} at {bootstrap} cannot be read to its end: {last_error:?}");
        match consumer.poll(Duration::from_millis(200)) {
            Some(Ok(message)) => {
                let headers = message.headers().into_iter().flat_map(Headers::iter);
                all[message.partition() as usize].push(Record {
                    offset: message.offset(),
                    time: message.timestamp().to_millis(),
                    key: text(message.key()),
                    value: text(message.payload()),
                    headers: headers.map(|it| (it.key.to_owned(), text(it.value))).collect(),
                });
            }
            Some(Err(KafkaError::PartitionEOF(partition))) => drop(ended.insert(partition)),
            Some(Err(error)) => last_error = Some(error),
            None => {}
        }
    }
    all
}

/// Both clusters must have the same committed records, and the same ends. Returns the number of records.
fn assert_equal(one: &str, other: &str, topic: &str) -> usize {
    assert_eq!(ends(one, topic), ends(other, topic), "the ends of {topic}");
    let mut count = 0;
    for (partition, (one, other)) in read(one, topic).iter().zip(read(other, topic)).enumerate() {
        // Kafka Streams deletes what it has processed from such a topic, but only in the cluster that it uses.
        if !topic.ends_with("-repartition") {
            assert_eq!(one.len(), other.len(), "the number of records in {topic}-{partition}");
        }
        for (one, other) in one.iter().rev().zip(other.iter().rev()) {
            assert_eq!(one, other, "{topic}-{partition}");
        }
        count += one.len();
    }
    count
}
