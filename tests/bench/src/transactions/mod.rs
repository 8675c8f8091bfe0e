//! `transactions`: how fast brokers complete short transactions, and how much transactions slow down a producer.
//!
//! - [`producer`]: a producer with prepared requests, so that many of them need little processor time.
//! - [`load`]: the work of one turn.

mod load;
mod producer;

use crate::compare::brokers::BrokersArgs;
use crate::compare::peer::Peer;
use crate::compare::warm;
use crate::comparison::Fact;
use crate::comparison::decision::Decision;
use crate::comparison::options::{Comparing, Ending, Subject};
use crate::load::number;
use crate::machine::quiet::FreeSpace;
use crate::requests::batches::PreparedBatch;
use crate::requests::topics::{Cluster, Topic};
use crate::runner::{CaseGroup, Figure, Observation};
use crate::{BenchError, memory};
use chronik_core::batch::{Batch, Compression};
use clap::Args;
use load::{Long, Short};
use std::time::Duration;

const RATE: Figure = Figure::higher("transactions", "1/s");
const CPU: Figure = Figure::lower("broker CPU, per million transactions", "s");
const SWITCHES: Figure = Figure::lower("broker context switches, per transaction", "1");
const PEAK: Figure = Figure::lower("broker memory at its peak", "MB");
const WITH: Figure = Figure::higher("in transactions", "MB/s");
const WITHOUT: Figure = Figure::higher("without transactions", "MB/s");
const SHARE: Figure = Figure::higher("in transactions, to without", "1");

/// Size of the batch in a short transaction.
const SHORT_BYTES: usize = 1 << 10;
/// Number of producers for latencies.
const PACED: u16 = 10;
/// The default batch size of producers.
const LONG_BYTES: usize = 16 << 10;
/// The default limit of producers.
const IN_FLIGHT: usize = 5;

#[derive(Args, Clone, Debug)]
pub struct TransactionsArgs {
    #[command(flatten)]
    comparing: Comparing,
    #[command(flatten)]
    brokers: BrokersArgs,
    #[command(flatten)]
    warm_up: warm::WarmUpArgs,
    /// Numbers of producers with short transactions; several may be given.
    #[arg(long, value_delimiter = ',', default_value = "1,10,100", value_parser = clap::value_parser!(u16).range(1..=1000))]
    producers: Vec<u16>,
    /// Transactions per second for latencies, the same for all brokers.
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    rate: u32,
    /// Number of partitions of the topic. Each producer writes to one of them.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(i32).range(1..=1000))]
    partitions: i32,
    /// Duration of long transactions in milliseconds.
    #[arg(long, value_name = "MILLISECONDS", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    interval: u32,
}

#[derive(Clone, Copy, Debug)]
enum Work {
    /// One batch for each transaction, with so many producers.
    Short(u16),
    /// The same at a fixed rate.
    Paced,
    /// One producer that writes as fast as possible.
    Long,
}

pub fn run(args: &TransactionsArgs) -> Result<(), BenchError> {
    let run = args.comparing.begin(Ending::AfterTheTurn)?;
    let brokers = args.brokers.start(None)?;
    let peers = &brokers.peers;
    let all = args.producers.iter().map(|producers| Work::Short(*producers)).chain([Work::Paced, Work::Long]);
    let works: Vec<Work> = all.collect();
    let mut conditions = brokers.conditions();
    conditions.push(Fact::new("clients", "prepared requests with the protocol of KIP-890, acks=all"));
    let limit = args.warm_up.limit(args.comparing.quick, 1);
    for peer in peers {
        warm::until_steady(&run, &peer.name, "transactions/s", limit, || {
            let mut rate = 0.0;
            for work in &works {
                let figures = run.unless_stopped(|| args.turn(*work, peer))?.figures;
                rate += figures.iter().filter(|(figure, _)| *figure == RATE).map(|(_, rate)| rate).sum::<f64>();
            }
            Ok(rate)
        })?;
    }
    let subject = Subject {
        benchmark: "transactions",
        candidates: peers.iter().map(|peer| peer.name.clone()).collect(),
        groups: works.iter().map(|work| args.group(*work)).collect(),
        conditions,
        notes: vec!["Compare brokers with the same guarantees: each has its own durability settings.".to_owned()],
    };
    run.compare(subject, &Decision::default(), |group, candidate| {
        memory::touch(0);
        Ok(vec![args.turn(works[group], &peers[candidate])?])
    })
}

impl TransactionsArgs {
    fn group(&self, work: Work) -> CaseGroup {
        match work {
            Work::Short(producers) => CaseGroup::of(
                format!("{producers} with short transactions"),
                format!("{producers} producers that each write one record of 1 KiB, commit it, and begin again."),
            ),
            Work::Paced => CaseGroup::of(
                format!("{PACED} at {} a second", self.rate),
                format!(
                    "{PACED} producers with the same transactions, {} a second together, from when each was meant to begin.",
                    self.rate
                ),
            ),
            Work::Long => CaseGroup::of(
                format!("transactions of {} ms", self.interval),
                format!(
                    "One producer with batches of 16 KiB, {IN_FLIGHT} of them in flight, in transactions of {} ms and without.",
                    self.interval
                ),
            ),
        }
    }

    fn turn(&self, work: Work, peer: &Peer) -> Result<Observation, BenchError> {
        let cluster = Cluster { bootstrap: &peer.bootstrap, tls: None };
        let free_space = FreeSpace::now(&peer.pids);
        let name = format!("bench-transactions-{}-{}", std::process::id(), number());
        let topic = cluster.create(name, self.partitions, self.brokers.replicas).map_err(BenchError::Requests)?;
        let shown = self.measure(work, peer, &topic);
        // The topic is deleted after a failure too. The first failure is reported.
        let deleted = cluster.delete(topic).map_err(BenchError::Requests);
        let shown = shown?;
        deleted?;
        free_space.iter().for_each(FreeSpace::wait_until_back);
        Ok(shown)
    }

    fn measure(&self, work: Work, peer: &Peer, topic: &Topic) -> Result<Observation, BenchError> {
        let seconds = self.comparing.seconds();
        Ok(match work {
            Work::Short(producers) => {
                let short = load::short(topic, &batch(SHORT_BYTES)?, producers, None, seconds, &peer.pids)?;
                let shown = Observation::default().figure(RATE, short.transactions as f64 / short.used.seconds);
                shown_short(shown, short, ["commit (closed loop)", "transaction (closed loop)"])
            }
            Work::Paced => {
                let short = load::short(topic, &batch(SHORT_BYTES)?, PACED, Some(self.rate), seconds, &peer.pids)?;
                shown_short(Observation::default(), short, ["commit", "transaction"])
            }
            Work::Long => {
                let interval = Duration::from_millis(self.interval.into());
                shown_long(load::long(topic, &batch(LONG_BYTES)?, interval, IN_FLIGHT, seconds)?)
            }
        })
    }
}

fn batch(bytes: usize) -> Result<Batch, BenchError> {
    let mut prepared = PreparedBatch::new(bytes, Compression::None).map_err(BenchError::Requests)?;
    let batch = Batch::split_from(&mut prepared.bytes);
    batch.map_err(|why| BenchError::Requests(crate::requests::exchange::invalid(why)))
}

fn shown_short(shown: Observation, short: Short, names: [&'static str; 2]) -> Observation {
    let Short { transactions, commits, transaction, used } = short;
    let count = transactions as f64;
    let spent = used.together().filter(|_| transactions > 0);
    let mut shown = shown
        .figure_if_known(CPU, spent.map(|spent| spent.cpu_seconds * 1e6 / count))
        .figure_if_known(SWITCHES, spent.map(|spent| spent.context_switches as f64 / count))
        .figure_if_known(PEAK, spent.map(|spent| spent.peak_bytes as f64 / 1e6));
    shown.latencies = vec![(names[0], commits), (names[1], transaction)];
    used.busy(shown)
}

fn shown_long(long: Long) -> Observation {
    let Long { bytes_per_second, transactional_bytes_per_second, commits } = long;
    let mut shown = Observation::default()
        .figure(WITH, transactional_bytes_per_second / 1e6)
        .figure(WITHOUT, bytes_per_second / 1e6)
        .figure(SHARE, transactional_bytes_per_second / bytes_per_second);
    shown.latencies = vec![("commit", commits)];
    shown
}
