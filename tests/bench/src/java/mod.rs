//! `java`: compares brokers with Kafka's own performance tools and with a transactional Java producer.
//!
//! - [`jvm`]: the process of the clients.
//! - [`tools`]: the arguments and the output of the tools.
//!
//! `tests/bench/beside-kafka` starts the brokers and runs this.

mod jvm;
mod tools;

use crate::BenchError;
use crate::compare::brokers::BrokersArgs;
use crate::compare::peer::Peer;
use crate::compare::warm;
use crate::comparison::Fact;
use crate::comparison::decision::{Column, Decision};
use crate::comparison::options::{Comparing, Ending, Run, Subject};
use crate::load::number;
use crate::machine::memory;
use crate::machine::quiet::FreeSpace;
use crate::requests::topics::{Cluster, Topic};
use crate::runner::{CaseGroup, Figure, Observation};
use crate::stats::Latencies;
use clap::{Args, ValueEnum};
use jvm::{Done, Jvm};
use serde_json::json;
use std::path::PathBuf;
use std::time::Duration;

const RECORDS: Figure = Figure::higher("throughput", "records/s");
const FETCHED: Figure = Figure::higher("throughput after joining the group", "records/s");
const MEAN: Figure = Figure::lower("acknowledged, mean (closed loop)", "ms");
const P99: Figure = Figure::lower("acknowledged, p99 (closed loop)", "ms");
const CPU: Figure = Figure::lower("broker CPU", "s/GB");
const TRANSACTIONS: Figure = Figure::higher("transactions", "1/s");
const TIME: Figure = Figure::lower("time per transaction, mean", "ms");
const CPU_TRANSACTIONS: Figure = Figure::lower("broker CPU, per million transactions", "s");
const CLIENT: Figure = Figure::neither("client busy", "CPU s/s");
const PEAK: Figure = Figure::lower("broker memory at its peak", "MB");

/// Size of the records' values.
const SIZE: usize = 1024;
/// A transaction has one record for each of this number of partitions.
const TRANSACTION_PARTITIONS: i32 = 3;
/// Time for transactions before the measurement of a turn, in which new producers allocate their buffers.
const WARM_UP_SECONDS: f64 = 0.2;
/// For the time limit of a turn. Three new Kafka nodes on one processor write only twice as many.
const RECORDS_PER_SECOND_MIN: f64 = 1_000.0;
/// A quick run has this part of the records.
const QUICK_DIVISOR: u64 = 10;

#[derive(Args, Clone, Debug)]
pub struct JavaArgs {
    #[command(flatten)]
    comparing: Comparing,
    #[command(flatten)]
    brokers: BrokersArgs,
    #[command(flatten)]
    warm_up: warm::WarmUpArgs,
    /// A file with the class path of Kafka's tools; `tests/bench/kafka` prints its name.
    #[arg(long, value_name = "FILE")]
    jars: PathBuf,
    /// The cases to measure; several may be given.
    #[arg(long, value_enum, ignore_case = true, value_delimiter = ',', default_value = "produce,consume,transactions")]
    cases: Vec<Kind>,
    /// Number of records of 1 KiB in a turn of produce.
    #[arg(long, value_name = "RECORDS", default_value_t = 300_000, value_parser = clap::value_parser!(u64).range(1_000..=10_000_000))]
    produce_records: u64,
    /// Number of records of 1 KiB in a turn of consume. Each broker stores them for the whole run.
    #[arg(long, value_name = "RECORDS", default_value_t = 1_000_000, value_parser = clap::value_parser!(u64).range(1_000..=10_000_000))]
    consume_records: u64,
    /// Number of partitions for produce and consume.
    #[arg(long, default_value_t = 6, value_parser = clap::value_parser!(i32).range(1..=1000))]
    partitions: i32,
    /// Numbers of producers with transactions; several may be given. Their turns take --seconds.
    #[arg(long, value_delimiter = ',', default_value = "1,10", value_parser = clap::value_parser!(u16).range(1..=100))]
    producers: Vec<u16>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Kind {
    /// kafka-producer-perf-test.
    Produce,
    /// kafka-consumer-perf-test.
    Consume,
    /// Transactions of one record to each of three partitions.
    Transactions,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Work {
    Produce { records: u64 },
    Consume { records: u64 },
    Transactions { producers: u16 },
}

impl Work {
    fn name(self) -> String {
        match self {
            Work::Produce { .. } => "produce".to_owned(),
            Work::Consume { .. } => "consume".to_owned(),
            Work::Transactions { producers: 1 } => "transactions, 1 producer".to_owned(),
            Work::Transactions { producers } => format!("transactions, {producers} producers"),
        }
    }

    fn about(self, partitions: i32) -> String {
        match self {
            Work::Produce { records } => format!(
                "kafka-producer-perf-test: {records} records of {SIZE} B to {partitions} partitions, without a limit for the rate."
            ),
            Work::Consume { records } => format!(
                "kafka-consumer-perf-test: a new group reads {records} records of {SIZE} B from {partitions} partitions. \
                 kafka-producer-perf-test has written them."
            ),
            Work::Transactions { .. } => format!(
                "Each producer writes one record of {SIZE} B to each of {TRANSACTION_PARTITIONS} partitions, commits, and begins again."
            ),
        }
    }

    /// The figures for the first table of the report. The last one is the broker's processor time.
    fn figures(self) -> &'static [Figure] {
        match self {
            Work::Produce { .. } | Work::Consume { .. } => &[RECORDS, CPU],
            Work::Transactions { .. } => &[TRANSACTIONS, TIME, CPU_TRANSACTIONS],
        }
    }
}

impl JavaArgs {
    fn works(&self) -> Vec<Work> {
        let divisor = if self.comparing.quick { QUICK_DIVISOR } else { 1 };
        let mut works = Vec::new();
        for kind in Kind::value_variants().iter().filter(|kind| self.cases.contains(kind)) {
            match kind {
                Kind::Produce => works.push(Work::Produce { records: self.produce_records / divisor }),
                Kind::Consume => works.push(Work::Consume { records: self.consume_records / divisor }),
                Kind::Transactions => {
                    works.extend(self.producers.iter().map(|&producers| Work::Transactions { producers }))
                }
            }
        }
        works
    }
}

pub fn run(args: &JavaArgs) -> Result<(), BenchError> {
    let run = args.comparing.begin(Ending::AfterTheTurn)?;
    jvm::read_class_path(&args.jars)?;
    // Like `tests/bench/kafka`. Otherwise each consumer would wait for more members of its group.
    let brokers = args.brokers.with_defaults(["groups.initial_rebalance_delay_ms=0".to_owned()]).start(None)?;
    // After the brokers, so that it gets the processors of the clients.
    let records_seconds = args.produce_records.max(args.consume_records) as f64 / RECORDS_PER_SECOND_MIN;
    let jvm = Jvm::start(&args.jars, Duration::from_secs_f64(args.comparing.seconds().max(records_seconds)))?;
    let mut conditions = brokers.conditions();
    let clients =
        format!("{} with its default settings (acks=all), in one JVM for all turns, not encrypted", jvm.client);
    conditions.extend([Fact::new("clients", clients), Fact::new("replicas", args.brokers.replicas.to_string())]);
    let mut turns = Turns { args, peers: &brokers.peers, jvm, filled: Vec::new() };
    let compared = turns.compare(&run, conditions);
    // The topics are deleted after a failure too. The first failure is reported.
    let deleted = brokers.peers.iter().zip(turns.filled).map(|(peer, topic)| cluster(peer).delete(topic));
    deleted.fold(compared, |first, deleted| first.and(deleted.map_err(BenchError::Requests)))
}

fn cluster(peer: &Peer) -> Cluster<'_> {
    Cluster { bootstrap: &peer.bootstrap, tls: None }
}

fn new_name() -> String {
    format!("bench-java-{}-{}", std::process::id(), number())
}

struct Turns<'a> {
    args: &'a JavaArgs,
    peers: &'a [Peer],
    jvm: Jvm,
    /// The topic for consumers on each broker.
    filled: Vec<Topic>,
}

impl Turns<'_> {
    fn compare(&mut self, run: &Run<'_>, conditions: Vec<Fact>) -> Result<(), BenchError> {
        let (args, peers, works) = (self.args, self.peers, self.args.works());
        for work in &works {
            if let Work::Consume { records } = *work {
                peers.iter().try_for_each(|peer| run.unless_stopped(|| self.fill(peer, records)))?;
            }
        }
        let limit = args.warm_up.limit(args.comparing.quick, works.len());
        for candidate in 0..peers.len() {
            // In reverse, since many producers make a JVM compile the code for transactions sooner than one.
            works.iter().rev().try_for_each(|work| self.warm_up(run, *work, candidate, limit))?;
        }
        let subject = Subject {
            benchmark: "java",
            candidates: peers.iter().map(|peer| peer.name.clone()).collect(),
            groups: works.iter().map(|work| CaseGroup::of(work.name(), work.about(args.partitions))).collect(),
            conditions,
            notes: vec![
                "Compare brokers with the same guarantees: each has its own durability settings.".to_owned(),
                "If the client uses all its processors (client busy), it limits the rate. The broker's CPU still compares.".to_owned(),
            ],
        };
        let columns = works.iter().flat_map(|work| {
            let title = |figure: &Figure| format!("{}: {}", work.name(), figure.name);
            work.figures().iter().map(move |figure| Column {
                title: title(figure),
                case: work.name(),
                figure: figure.name.into(),
            })
        });
        let decision = Decision { columns: columns.collect(), ..Decision::default() };
        run.compare(subject, &decision, |group, candidate| Ok(vec![self.turn(works[group], candidate)?]))
    }

    /// The client or a timer may limit the rate while the broker's code is still being compiled. So the broker's processor
    /// time must become steady, if it is visible.
    fn warm_up(&mut self, run: &Run<'_>, work: Work, candidate: usize, limit: warm::Limit) -> Result<(), BenchError> {
        let (peer, figures) = (&self.peers[candidate], work.figures());
        let watched = figures[if peer.pids.is_empty() { 0 } else { figures.len() - 1 }];
        let (name, unit) = (format!("{} ({})", peer.name, work.name()), format!("{} ({})", watched.unit, watched.name));
        warm::until_steady(run, &name, &unit, limit, || {
            let figures = self.turn(work, candidate)?.figures;
            figures.iter().find(|(figure, _)| *figure == watched).map(|(_, value)| *value).ok_or(BenchError::BrokerGone)
        })
    }

    fn create(&self, peer: &Peer, partitions: i32) -> Result<Topic, BenchError> {
        cluster(peer).create(new_name(), partitions, self.args.brokers.replicas).map_err(BenchError::Requests)
    }

    fn fill(&mut self, peer: &Peer, records: u64) -> Result<(), BenchError> {
        eprintln!("writing {records} records to {} for its consumers", peer.name);
        let topic = self.create(peer, self.args.partitions)?;
        let name = self.filled.push_mut(topic).name.clone();
        self.produce(peer, &name, records).map(drop)
    }

    fn turn(&mut self, work: Work, candidate: usize) -> Result<Observation, BenchError> {
        let peer = &self.peers[candidate];
        match work {
            Work::Produce { records } => self.with_new_topic(peer, self.args.partitions, |turns, topic| {
                memory::use_once(records * SIZE as u64 * turns.args.brokers.replicas as u64)?;
                turns.produce(peer, topic, records)
            }),
            Work::Consume { records } => {
                let order = tools::consumer(&peer.bootstrap, &self.filled[candidate].name, records, &new_name());
                let done: Done<String> = self.jvm.run(&order, &peer.pids)?;
                let consumed = tools::consumed(&done.result, records).map_err(jvm::failed)?;
                let shown = Observation::default()
                    .figure(RECORDS, consumed.per_second)
                    .figure(FETCHED, consumed.fetched_per_second);
                Ok(with_costs(shown, &done, CPU, gigabytes(records)))
            }
            Work::Transactions { producers } => self.with_new_topic(peer, TRANSACTION_PARTITIONS, |turns, topic| {
                turns.transactions(peer, topic, producers)
            }),
        }
    }

    /// Waits afterwards until the topic's data is deleted, because the next turn belongs to another broker.
    fn with_new_topic(
        &mut self,
        peer: &Peer,
        partitions: i32,
        work: impl FnOnce(&mut Self, &str) -> Result<Observation, BenchError>,
    ) -> Result<Observation, BenchError> {
        let free_space = FreeSpace::now(&peer.pids);
        let topic = self.create(peer, partitions)?;
        let shown = work(self, &topic.name);
        let deleted = cluster(peer).delete(topic).map_err(BenchError::Requests);
        let shown = shown?;
        deleted?;
        free_space.iter().for_each(FreeSpace::wait_until_back);
        Ok(shown)
    }

    fn produce(&mut self, peer: &Peer, topic: &str, records: u64) -> Result<Observation, BenchError> {
        let done: Done<String> = self.jvm.run(&tools::producer(&peer.bootstrap, topic, records, SIZE), &peer.pids)?;
        let produced = tools::produced(&done.result, records).map_err(jvm::failed)?;
        let shown = Observation::default()
            .figure(RECORDS, produced.per_second)
            .figure(MEAN, produced.mean_ms)
            .figure(P99, produced.p99_ms);
        Ok(with_costs(shown, &done, CPU, gigabytes(records)))
    }

    fn transactions(&mut self, peer: &Peer, topic: &str, producers: u16) -> Result<Observation, BenchError> {
        let order = json!({
            "bootstrap": peer.bootstrap, "topic": topic, "partitions": TRANSACTION_PARTITIONS, "size": SIZE,
            "producers": producers, "warm_up_seconds": WARM_UP_SECONDS, "seconds": self.args.comparing.seconds(),
        });
        let done: Done<Vec<u64>> = self.jvm.run(&order, &peer.pids)?;
        let mut latencies = Latencies::new();
        done.result.iter().for_each(|nanos| latencies.record(Duration::from_nanos(*nanos)));
        let count = done.result.len() as f64;
        let mean_seconds = done.result.iter().sum::<u64>() as f64 / 1e9 / count;
        // Each producer is always in a transaction. The window also has the time in which the results were sent.
        let shown = Observation { latencies: vec![("transaction (closed loop)", latencies)], ..Observation::default() }
            .figure(TRANSACTIONS, f64::from(producers) / mean_seconds)
            .figure(TIME, mean_seconds * 1e3);
        Ok(with_costs(shown, &done, CPU_TRANSACTIONS, count / 1e6))
    }
}

fn gigabytes(records: u64) -> f64 {
    records as f64 * SIZE as f64 / 1e9
}

/// Adds the broker's processor time for each of `units`, its memory, and the load of the client and the machine.
fn with_costs<R>(shown: Observation, done: &Done<R>, cpu: Figure, units: f64) -> Observation {
    let spent = done.used.together();
    let shown = shown
        .figure_if_known(cpu, spent.map(|spent| spent.cpu_seconds / units))
        .figure_if_known(PEAK, spent.map(|spent| spent.peak_bytes as f64 / 1e6))
        .figure_if_known(CLIENT, done.client_cpu_seconds.map(|seconds| seconds / done.used.seconds));
    done.used.busy(shown)
}
