//! `compaction`: how long brokers take to compact a topic, and how much this delays producers.
//!
//! A turn writes many updates of few keys to a topic, which is not compacted yet. Then another topic gets records at a fixed
//! rate, first without and then during the compaction, which begins when the first topic's `cleanup.policy` changes. The sizes that
//! DescribeLogDirs returns show when it is done.
//!
//! - [`topic`]: changes the topic and observes its size.

mod topic;

use crate::client::{Producing, broker_addresses, poll_deliveries, producer};
use crate::compare::brokers::BrokersArgs;
use crate::compare::peer::Peer;
use crate::comparison::Fact;
use crate::comparison::decision::Decision;
use crate::comparison::options::{Comparing, Ending, Subject};
use crate::load::steady::{self, Steady};
use crate::load::{OneTopic, number};
use crate::machine::quiet::{self, FreeSpace};
use crate::runner::{CaseGroup, Figure, Observation, lag};
use crate::stats::{Latencies, Rng};
use crate::{BenchError, memory};
use clap::Args;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::producer::{BaseRecord, Producer};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use topic::{Compacted, Observed};

const SECONDS: Figure = Figure::lower("written to compacted", "s");
const CPU: Figure = Figure::lower("broker CPU until then", "s");
const LEFT: Figure = Figure::neither("log afterwards", "MB");
const PEAK: Figure = Figure::lower("broker memory at its peak", "MB");
const DELAY: Figure = Figure::lower("p99 during a compaction, to that without", "1");

/// Less than a second of the paced load does not count, because its client connects.
const WARM_UP: Duration = Duration::from_secs(1);
/// Time for the last acknowledgements of the updates.
const WRITTEN_WITHIN: Duration = Duration::from_secs(300);
/// Number of updates between checks of deliveries.
const LOOK_EVERY: u64 = 4_096;
const LINGER_MS: &str = "5";
/// Number of records of a quick run. They still fill several segments.
const RECORDS_QUICK: u64 = 200_000;
const SEGMENT_BYTES_QUICK: u32 = 4 << 20;

#[derive(Args, Clone, Debug)]
pub struct CompactionArgs {
    #[command(flatten)]
    comparing: Comparing,
    #[command(flatten)]
    brokers: BrokersArgs,
    /// Number of updates that are written before the compaction.
    #[arg(long, default_value_t = 10_000_000, value_parser = clap::value_parser!(u64).range(1_000..))]
    records: u64,
    /// Number of different keys.
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(1..))]
    keys: u64,
    /// Size of a value in bytes.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    size: u32,
    /// The topic's `segment.bytes`.
    #[arg(long, default_value_t = 100 << 20, value_parser = clap::value_parser!(u32).range(1 << 20..=1 << 30))]
    segment_bytes: u32,
    /// Records per second to the other topic.
    #[arg(long, default_value_t = 500.0, value_parser = crate::transports::rate)]
    rate: f64,
}

pub fn run(args: &CompactionArgs) -> Result<(), BenchError> {
    let mut args = args.clone();
    if args.comparing.quick {
        args.records = args.records.min(RECORDS_QUICK);
        args.segment_bytes = args.segment_bytes.min(SEGMENT_BYTES_QUICK);
    }
    let args = &args;
    let run = args.comparing.begin(Ending::AfterTheTurn)?;
    let brokers = args.brokers.start(None)?;
    let peers = &brokers.peers;
    let mut conditions = brokers.conditions();
    conditions.push(Fact::new(
        "topic",
        format!(
            "{} records with {} keys and values of {} B, segments of {} MB",
            args.records,
            args.keys,
            args.size,
            args.segment_bytes >> 20
        ),
    ));
    conditions.push(Fact::new("paced load", format!("{} records/s of {} B, acks=all", args.rate, steady::SIZE)));
    if !args.comparing.quick {
        for peer in peers {
            eprintln!("warming {}", peer.name);
            run.unless_stopped(|| args.turn(peer))?;
        }
        conditions.push(Fact::new("warmed", "one turn of each broker"));
    }
    let subject = Subject {
        benchmark: "compaction",
        candidates: peers.iter().map(|peer| peer.name.clone()).collect(),
        groups: vec![CaseGroup::of("compaction", "all sealed segments of one partition, as soon as the topic is compacted")],
        conditions,
        notes: vec![
            "Compare brokers with the same memory for keys and without a limit for input and output. The time includes the wait for the broker's next \
             look for logs to compact."
                .to_owned(),
        ],
    };
    run.compare(subject, &Decision::default(), |_, candidate| Ok(vec![args.turn(&peers[candidate])?]))
}

impl CompactionArgs {
    fn turn(&self, peer: &Peer) -> Result<Observation, BenchError> {
        memory::touch(self.records * u64::from(self.size));
        let free_space = FreeSpace::now(&peer.pids);
        let create = |what: &str| {
            let name = format!("bench-{what}-{}-{}", std::process::id(), number());
            OneTopic::create(&peer.bootstrap, name, 1, self.brokers.replicas)
        };
        let (updated, paced) = (create("updates")?, create("paced")?);
        let shown = self.measure(peer, &updated, &paced.name);
        // The topics are deleted after a failure too. The first failure is reported.
        let deleted = updated.delete().and(paced.delete());
        let shown = shown?;
        deleted?;
        free_space.iter().for_each(FreeSpace::wait_until_back);
        Ok(shown)
    }

    fn measure(&self, peer: &Peer, updated: &OneTopic, paced: &str) -> Result<Observation, BenchError> {
        let addresses = broker_addresses(&peer.bootstrap)?;
        let leader = updated.leaders.first().and_then(|leader| addresses.get(leader));
        let mut observed = Observed::open(leader.unwrap_or(&peer.bootstrap), &updated.name, &peer.pids)?;
        let segment_bytes = self.segment_bytes.to_string();
        observed.configure(&[
            ("cleanup.policy", "delete"),
            ("retention.ms", "-1"),
            ("segment.bytes", &segment_bytes),
        ])?;
        self.write(&peer.bootstrap, &updated.name)?;
        quiet::wait_until_written_back();

        let is_over = AtomicBool::new(false);
        let (began, compacted, load) = std::thread::scope(|scope| {
            let load = scope.spawn(|| steady::send(&peer.bootstrap, paced, self.rate, &is_over));
            std::thread::sleep(WARM_UP);
            let began = Instant::now();
            let watched = observed.watch(Duration::from_secs_f64(self.comparing.seconds()));
            let compacted = watched.and_then(|()| observed.compact());
            is_over.store(true, Ordering::Relaxed);
            (began, compacted, load.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
        });
        Ok(self.shown(peer, began, &compacted?, &load?))
    }

    /// Writes the updates and waits until all are acknowledged.
    fn write(&self, bootstrap: &str, topic: &str) -> Result<(), BenchError> {
        let producer = producer(bootstrap, Producing { acks: "all", linger_ms: LINGER_MS }, |_| {})?;
        // The same keys for all candidates.
        let mut rng = Rng(self.keys);
        let mut value = vec![b'x'; self.size as usize];
        let mut sent = 0;
        while sent < self.records {
            let key = rng.below(self.keys).to_be_bytes();
            let digits = sent.to_be_bytes();
            let common = digits.len().min(value.len());
            value[..common].copy_from_slice(&digits[..common]);
            let record = BaseRecord::<[u8], [u8], usize>::with_opaque_to(topic, 0).partition(0);
            match producer.send(record.key(&key[..]).payload(&value[..])) {
                Ok(()) => sent += 1,
                Err((KafkaError::MessageProduction(RDKafkaErrorCode::QueueFull), _)) => {
                    producer.poll(Duration::from_millis(10));
                }
                Err((failure, _)) => return Err(failure.into()),
            }
            if sent % LOOK_EVERY == 0 {
                poll_deliveries(&producer);
            }
        }
        producer.flush(WRITTEN_WITHIN)?;
        let delivered = producer.context().delivered.load(Ordering::Relaxed);
        if delivered == sent { Ok(()) } else { Err(BenchError::Undelivered { failed: sent - delivered, sent }) }
    }

    fn shown(&self, peer: &Peer, began: Instant, compacted: &Compacted, load: &Steady) -> Observation {
        let between = |from: Instant, upto: Instant| {
            let mut latencies = Latencies::new();
            let inside = load.acknowledged.iter().filter(|record| (from..upto).contains(&record.due));
            inside.for_each(|record| latencies.record(record.took));
            latencies
        };
        let (without, during) = (between(began, compacted.began), between(compacted.began, compacted.done));
        let p99 = |latencies: &Latencies| (latencies.count() > 0).then(|| latencies.micros(0.99));
        let peak = peer.pids.iter().filter_map(|pid| crate::machine::Usage::of(*pid)).map(|usage| usage.peak_bytes);
        let mut shown = Observation::default()
            .figure(SECONDS, compacted.done.duration_since(compacted.began).as_secs_f64())
            .figure_if_known(CPU, compacted.cpu_seconds)
            .figure(LEFT, compacted.bytes_left as f64 / 1e6)
            .figure_if_known(PEAK, (!peer.pids.is_empty()).then(|| peak.sum::<u64>() as f64 / 1e6))
            .figure_if_known(DELAY, p99(&during).zip(p99(&without)).map(|(during, without)| during / without));
        shown.invalid = lag::judge(&load.late, self.rate);
        shown.latencies = vec![("acknowledged, without a compaction", without), ("acknowledged, during one", during)];
        shown
    }
}
