//! Jobs for the workers of a share group, and the checks on what became of them.
//!
//! The workers are the command `work` of the client programs. Each job tells them how to answer its deliveries.

use crate::client::{Client, Running, TIMEOUT, chronik};
use rdkafka::config::ClientConfig;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

pub const PARTITIONS: usize = 6;
/// The broker's default.
const DELIVERIES_MAX: i64 = 5;
const INVALID_RECORD_STATE: i64 = 121;
/// A worker does not know exactly when its lock begins. An answer within this time before the end may be late.
const LOCK_MARGIN_MS: i64 = 1_000;

/// How workers answer the deliveries of a job. The last word is repeated.
pub fn verdicts(job: usize) -> &'static str {
    match (job % 1_000, job % 100) {
        (21, _) => "release",
        (_, 7) => "reject",
        (_, 13) => "release accept",
        _ => "accept",
    }
}

/// A topic, a share group of the same name, and its dead-letter topic.
pub struct Queue {
    name: &'static str,
    bootstrap: String,
    lock: Duration,
    watcher: Running,
    producer: BaseProducer,
}

/// One delivery of a job. Times are milliseconds since 1970.
#[derive(Debug)]
pub struct Delivery<'a> {
    pub worker: usize,
    /// The lock began between these times.
    pub asked: i64,
    pub got: i64,
    /// The broker's count.
    pub count: i64,
    /// `None` if the worker was killed before its answer, or is silent.
    pub verdict: Option<&'a str>,
    /// When the broker's response arrived, and its error.
    pub response: Option<(i64, &'a Value)>,
}

impl Delivery<'_> {
    /// When the broker confirmed that the job is accepted or rejected.
    fn finished(&self) -> Option<i64> {
        self.response.filter(|(_, error)| error.is_null() && self.verdict != Some("release")).map(|(at, _)| at)
    }
}

/// The deliveries of each job, from the events of each worker.
pub fn deliveries(jobs: usize, workers: &[Vec<Value>]) -> Vec<Vec<Delivery<'_>>> {
    let mut all: Vec<Vec<Delivery<'_>>> = (0..jobs).map(|_| Vec::new()).collect();
    let number = |value: &Value| value.as_i64().expect("a number");
    for (worker, events) in workers.iter().enumerate() {
        for (at, got) in events.iter().enumerate().filter(|(_, event)| event["event"] == "got") {
            let later = |by: usize, name: &str| events.get(at + by).filter(|event| event["event"] == name);
            let (answering, answered) = (later(1, "answering"), later(2, "answered"));
            for job in got["jobs"].as_array().expect("a list") {
                all[number(&job[0]) as usize].push(Delivery {
                    worker,
                    asked: number(&got["asked"]),
                    got: number(&got["at"]),
                    count: number(&job[2]),
                    verdict: answering.and(job[3].as_str()),
                    response: answered.map(|it| (number(&it["at"]), &it["errors"][job[1].to_string()])),
                });
            }
        }
    }
    all
}

impl Queue {
    /// `go` is the client franz-go.
    pub fn create(go: &Client, bootstrap: &str, name: &'static str, lock: Duration) -> Self {
        Self::create_with(go, bootstrap, name, lock, &[])
    }

    /// With further configurations of the group, each as `NAME=VALUE`.
    pub fn create_with(go: &Client, bootstrap: &str, name: &'static str, lock: Duration, more: &[&str]) -> Self {
        let letters = format!("dlq.{name}");
        let configs = format!(
            "share.auto.offset.reset=earliest,share.record.lock.duration.ms={},errors.deadletterqueue.topic.name={letters},\
             errors.deadletterqueue.copy.record.enable=true",
            lock.as_millis()
        );
        let configs = [&[configs.as_str()][..], more].concat().join(",");
        let create =
            |words: &[&str]| chronik(bootstrap, &[&["topic", "create", "--timeout", "120"], words].concat(), "");
        create(&[&letters, "--partitions", "3", "--config", "errors.deadletterqueue.group.enable=true"]);
        let watcher = go.start("queue", bootstrap, &[("group", name), ("configs", &configs)]);
        watcher.wait_for("the configuration", |events| events.first().map(drop));
        // Created last, so that a node that knows the topic also knows the rest.
        create(&[name, "--partitions", &PARTITIONS.to_string()]);
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", bootstrap).set("enable.idempotence", "true").set("batch.num.messages", "450");
        let producer =
            config.set("queue.buffering.max.messages", "0").set_log_level(rdkafka::config::RDKafkaLogLevel::Emerg);
        Self { name, bootstrap: bootstrap.to_owned(), lock, watcher, producer: producer.create().expect("a producer") }
    }

    pub fn write(&self, jobs: Range<usize>) {
        self.write_with(jobs, |job| (job % PARTITIONS, verdicts(job)));
    }

    /// `of` returns the partition of a job, and its verdicts.
    pub fn write_with(&self, jobs: Range<usize>, of: impl Fn(usize) -> (usize, &'static str)) {
        for job in jobs {
            let (partition, verdicts) = of(job);
            let value = format!("{job} {verdicts}");
            let record = BaseRecord::<(), _>::to(self.name).partition(partition as i32).payload(&value);
            self.producer.send(record).expect("the queue has no limit");
        }
        self.producer.flush(TIMEOUT).expect("the jobs are written");
    }

    pub fn worker(&self, client: &Client, options: &[(&str, &str)]) -> Running {
        client.start("work", &self.bootstrap, &[&[("group", self.name), ("topic", self.name)], options].concat())
    }

    /// Waits until the group's start offsets have passed this many jobs.
    pub fn wait_until_finished(&self, jobs: usize) {
        let is_enough = |events: &[Value]| (events.last()?["count"].as_u64()? >= jobs as u64).then_some(());
        self.watcher.wait_for(&format!("{jobs} finished jobs in {}", self.name), is_enough);
    }

    /// The jobs in the dead-letter topic. Checks the value and the headers of each letter.
    pub fn letters(&self) -> BTreeSet<usize> {
        let topic = format!("dlq.{}", self.name);
        let words = ["consume", &topic, "--from-beginning", "--exit-at-end", "--timeout", "120", "-f", "%v\\t%h\\n"];
        let job = |line: &str| {
            let (value, headers) = line.split_once('\t').expect("the format");
            let job: usize = value.split(' ').next().and_then(|it| it.parse().ok()).expect("the job is copied");
            let headers: BTreeMap<_, _> = headers.split(',').filter_map(|it| it.split_once(['=', ':'])).collect();
            let header = |name: &str| headers[format!("__dlq.errors.{name}").as_str()];
            let origin = [job % PARTITIONS, job / PARTITIONS].map(|it| it.to_string());
            let expected = [self.name, self.name, &origin[0], &origin[1]];
            assert_eq!(["group", "topic", "partition", "offset"].map(header), expected, "{line}");
            let is_exhausted = header("delivery.count") == DELIVERIES_MAX.to_string();
            assert!(is_exhausted || verdicts(job) == "reject", "a letter before the last delivery: {line}");
            job
        };
        chronik(&self.bootstrap, &words, "").lines().map(job).collect()
    }

    /// Checks that each job is accepted or has a letter, and that each further delivery has a reason. Returns how often what
    /// has happened.
    pub fn check(&self, jobs: &[Vec<Delivery<'_>>]) -> BTreeMap<&'static str, usize> {
        let (letters, mut counts) = (self.letters(), BTreeMap::new());
        let mut count = |what| *counts.entry(what).or_default() += 1;
        for (job, all) in jobs.iter().enumerate() {
            let is_last = |at: i64| all.iter().all(|other| other.asked <= at);
            assert!(all.iter().filter_map(Delivery::finished).all(is_last), "job {job} came after its end: {all:#?}");
            assert!(all.iter().all(|it| (1..=DELIVERIES_MAX).contains(&it.count)), "job {job}: {all:#?}");
            let mut ends = Vec::new();
            for delivery in all {
                match self.reason_for_another(delivery, all) {
                    Some(reason) => count(reason),
                    None => ends.push(delivery),
                }
            }
            assert!(ends.len() <= 1, "job {job} was delivered again without a reason: {all:#?}");
            assert!(ends.iter().all(|it| it.finished().is_some()), "job {job} was taken from its worker: {all:#?}");
            if letters.contains(&job) {
                assert!(ends.iter().all(|it| it.verdict == Some("reject")), "job {job} has a letter: {all:#?}");
                count(if verdicts(job) == "reject" { "letters: rejected" } else { "letters: exhausted" });
            } else {
                assert!(
                    all.iter().any(|it| it.verdict == Some("accept") && is_last(it.got)),
                    "job {job} is lost: {all:#?}"
                );
                let is_confirmed = all.iter().any(|it| it.finished().is_some());
                count(if is_confirmed { "accepted" } else { "accepted: response lost" });
            }
        }
        counts
    }

    /// Why the job may be delivered again after this delivery.
    fn reason_for_another(&self, delivery: &Delivery<'_>, all: &[Delivery<'_>]) -> Option<&'static str> {
        let lock_ms = self.lock.as_millis() as i64;
        match (delivery.verdict, delivery.response) {
            (None, _) => Some("deliveries: no answer"),
            (_, None) => Some("deliveries: killed while answering"),
            (_, Some((at, _))) if at >= delivery.asked + lock_ms - LOCK_MARGIN_MS => Some("deliveries: late"),
            // The answer was in time. Only a new leader may refuse it, and that one does not know of this delivery.
            (_, Some((_, error))) if error == INVALID_RECORD_STATE => {
                let is_forgotten = all.iter().any(|later| later.got > delivery.got && later.count <= delivery.count);
                is_forgotten.then_some("deliveries: refused by a new leader")
            }
            (_, Some((_, error))) if !error.is_null() => Some("deliveries: answer lost"),
            (verdict, _) => (verdict == Some("release")).then_some("deliveries: released"),
        }
    }
}
