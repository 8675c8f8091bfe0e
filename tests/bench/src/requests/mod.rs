//! `broker`: what a broker can do if the client costs almost nothing.
//!
//! The requests are prepared, and plain sockets carry them. So this shows the limit of a broker, while `produce`,
//! `consume` and `compare` show what applications see through librdkafka.
//!
//! - [`work`]: the cases. [`batches`]: the record batches in the requests.
//! - [`exchange`]: requests and responses, with [`tls`] if wanted. [`topics`]: creates topics.
//!   [`coordinator`]: finds coordinators.
//! - [`connection`]: one connection. [`load`]: many of them, for one turn.
//! - [`copy`]: a server that only copies, as the upper limit.

pub mod batches;
pub mod connection;
pub mod coordinator;
pub mod copy;
pub mod exchange;
pub mod load;
pub mod tls;
pub mod topics;
pub mod work;

use crate::compare::brokers::BrokersArgs;
use crate::compare::peer::Peer;
use crate::compare::warm;
use crate::comparison::Fact;
use crate::comparison::decision::Decision;
use crate::comparison::options::{Comparing, Ending, Run, Subject};
use crate::machine::quiet::FreeSpace;
use crate::part::{PATIENCE, Part, PartMessage};
use crate::runner::{CaseGroup, Figure, Observation};
use crate::{BenchError, broker, memory};
use batches::PreparedBatch;
use clap::Args;
use connection::ACKS_ALL;
use load::{Flow, Load};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::path::PathBuf;
use tls::Tls;
use topics::{Cluster, Leader, Topic};
use work::{Direction, Work};

const MEGABYTES: Figure = Figure::higher("throughput", "MB/s");
const BATCHES: Figure = Figure::higher("batches", "1/s");
const CPU: Figure = Figure::lower("broker CPU", "s/GB");
const CPU_BATCHES: Figure = Figure::lower("broker CPU, per million batches", "s");
const SWITCHES: Figure = Figure::lower("broker context switches, per batch", "1");
const PEAK: Figure = Figure::lower("broker memory at its peak", "MB");

/// The default limit of brokers for a batch.
const SIZE_MAX: usize = 1 << 20;
/// Brokers refuse larger requests by default.
const PRODUCED_TOGETHER_MAX: usize = 64 << 20;
/// The name of the server that only copies.
const COPY: &str = "copy";

#[derive(Args, Clone, Debug)]
pub struct RequestsArgs {
    #[command(flatten)]
    comparing: Comparing,
    #[command(flatten)]
    brokers: BrokersArgs,
    #[command(flatten)]
    warm_up: warm::WarmUpArgs,
    /// The cases: the direction and the size of a batch, then `*` and a number of partitions, and a codec (gzip, snappy,
    /// lz4, zstd) if needed; several may be given.
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "produce:1MiB,produce:16KiB,produce:1KiB*200,fetch:1MiB,fetch:16KiB,fetch:1KiB*200,fetch:1KiB*2000"
    )]
    cases: Vec<Work>,
    /// Number of connections to each broker.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..=1000))]
    connections: u16,
    /// Maximum number of produce requests in flight on each connection. A connection has one fetch at a time.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..=100))]
    in_flight: u16,
    /// Encrypt the connections. The directory has the certificate of an authority, ca.pem, and for the started broker
    /// broker.pem and broker.key; `tests/bench/kafka --tls` creates them. --against names encrypted listeners then.
    #[arg(long, value_name = "DIRECTORY")]
    tls: Option<PathBuf>,
    /// Compare only these durabilities, each in a broker of its own; ratios refer to the first one.
    #[arg(long, value_delimiter = ',', value_parser = ["fsync", "replicated"], conflicts_with = "against")]
    durabilities: Vec<String>,
}

/// What is measured: a broker with its number, or the server that only copies.
enum Candidate<'a> {
    Broker(usize, &'a Peer),
    Copy,
}

/// What a turn needs besides its work and its broker.
struct Turns<'a> {
    args: &'a RequestsArgs,
    tls: Option<&'a Tls>,
    /// The topics with records for fetches, by case and broker.
    filled: BTreeMap<(usize, usize), Topic>,
}

pub fn run(args: &RequestsArgs) -> Result<(), BenchError> {
    let tls = args.tls.as_deref().map(Tls::read).transpose()?;
    let tls = tls.as_ref();
    let run = args.comparing.begin(Ending::AfterTheTurn)?;
    let brokers = match &args.durabilities[..] {
        [] => args.brokers.start(tls),
        durabilities => args.brokers.start_with_durabilities(durabilities, tls),
    }?;
    let peers = &brokers.peers;
    let mut cases = Vec::new();
    for work in if args.comparing.quick { &args.cases[..args.cases.len().min(2)] } else { &args.cases } {
        let batch = PreparedBatch::new(work.batch_bytes, work.codec).map_err(BenchError::Requests)?;
        cases.push((*work, batch));
    }
    // The first candidate is the reference: a running broker, or the copying server if there is none.
    let mut candidates: Vec<Candidate<'_>> =
        peers.iter().enumerate().map(|(id, peer)| Candidate::Broker(id, peer)).collect();
    let mut conditions = brokers.conditions();
    // The copying server does not encrypt and would share the processors of the clients.
    if tls.is_none() && args.brokers.broker_processors.is_none() && args.durabilities.is_empty() {
        candidates.insert(args.brokers.against.len().min(1), Candidate::Copy);
        conditions.push(Fact::new(
            COPY,
            "a server that copies from sockets to files and from files to sockets, and does nothing else",
        ));
    }
    conditions.push(Fact::new("encryption", if tls.is_some() { tls::ABOUT } else { "none" }));
    conditions.push(Fact::new(
        "clients",
        format!(
            "prepared requests, {} connections to each broker, up to {} produce requests in flight on each, acks=all",
            args.connections, args.in_flight
        ),
    ));
    let mut turns = Turns { args, tls, filled: BTreeMap::new() };
    let done = compare(&run, &mut turns, &candidates, &cases, conditions);
    // The topics are deleted after a failure too. The first failure is reported.
    let filled = turns.filled.into_iter();
    let deleted = filled.map(|((_, broker), topic)| Cluster { bootstrap: &peers[broker].bootstrap, tls }.delete(topic));
    let deleted = deleted.collect::<Result<(), _>>();
    done.and(deleted.map_err(BenchError::Requests))
}

/// Warms up the brokers and compares all candidates.
fn compare(
    run: &Run<'_>,
    turns: &mut Turns<'_>,
    candidates: &[Candidate<'_>],
    cases: &[(Work, PreparedBatch)],
    conditions: Vec<Fact>,
) -> Result<(), BenchError> {
    let args = turns.args;
    let limit = args.warm_up.limit(args.comparing.quick, 1);
    for candidate in candidates {
        let Candidate::Broker(id, peer) = *candidate else { continue };
        warm::until_steady(run, &peer.name, "MB/s", limit, || {
            let mut megabytes = 0.0;
            for (group, (work, batch)) in cases.iter().enumerate() {
                let flow = run.unless_stopped(|| turns.broker(group, id, peer, work, batch))?;
                megabytes += flow.done.bytes as f64 / 1e6 / flow.used.seconds;
            }
            Ok(megabytes)
        })?;
    }
    let subject = Subject {
        benchmark: "broker",
        candidates: candidates.iter().map(|candidate| candidate.name().to_owned()).collect(),
        groups: cases.iter().map(|(work, _)| CaseGroup::of(work.to_string(), work.about())).collect(),
        conditions,
        notes: vec!["Compare brokers with the same guarantees: each has its own durability settings.".to_owned()],
    };
    run.compare(subject, &Decision::default(), |group, candidate| {
        memory::touch(0);
        let (work, batch) = &cases[group];
        let flow = match candidates[candidate] {
            Candidate::Broker(id, peer) => turns.broker(group, id, peer, work, batch),
            Candidate::Copy => turns.copy(work, batch),
        };
        Ok(vec![observed(&flow?)])
    })
}

impl Candidate<'_> {
    fn name(&self) -> &str {
        match self {
            Candidate::Broker(_, peer) => &peer.name,
            Candidate::Copy => COPY,
        }
    }
}

impl Turns<'_> {
    fn load<'a>(&'a self, work: &'a Work, batch: &'a PreparedBatch, topic: &'a Topic) -> Load<'a> {
        let (connections, in_flight) = (self.args.connections.into(), self.args.in_flight.into());
        Load {
            work,
            batch,
            topic: &topic.name,
            leaders: &topic.leaders,
            tls: self.tls,
            connections,
            in_flight,
            acks: ACKS_ALL,
        }
    }

    fn topic(&self, cluster: Cluster<'_>, work: &Work) -> Result<Topic, BenchError> {
        let name = format!("bench-broker-{}-{}", std::process::id(), crate::load::number());
        let created = cluster.create(name, work.partitions.cast_signed(), self.args.brokers.replicas);
        created.map_err(BenchError::Requests)
    }

    fn broker(
        &mut self,
        group: usize,
        candidate: usize,
        peer: &Peer,
        work: &Work,
        batch: &PreparedBatch,
    ) -> Result<Flow, BenchError> {
        let seconds = self.args.comparing.seconds();
        let cluster = Cluster { bootstrap: &peer.bootstrap, tls: self.tls };
        if work.direction == Direction::Produce {
            let free_space = FreeSpace::now(&peer.pids);
            let topic = self.topic(cluster, work)?;
            let flow = self.load(work, batch, &topic).measure(seconds, &peer.pids);
            cluster.delete(topic).map_err(BenchError::Requests)?;
            free_space.iter().for_each(FreeSpace::wait_until_back);
            return flow;
        }
        if let Entry::Vacant(_) = self.filled.entry((group, candidate)) {
            let topic = self.topic(cluster, work)?;
            if let Err(error) = self.load(work, batch, &topic).fill() {
                // The reason for the failure matters more than whether the topic could be deleted.
                let _ = cluster.delete(topic);
                return Err(error);
            }
            self.filled.insert((group, candidate), topic);
        }
        let filled = &self.filled[&(group, candidate)];
        self.load(work, batch, filled).measure(seconds, &peer.pids)
    }

    fn copy(&self, work: &Work, batch: &PreparedBatch) -> Result<Flow, BenchError> {
        let directory = broker::directory(self.args.brokers.data_dir.as_deref())?;
        let order = copy::Order { work: work.to_string(), directory: directory.path().to_owned() };
        let mut server = Part::start("the copying server", copy::COMMAND, &order)?;
        let PartMessage::<()>::Listens(port) = server.next_message(PATIENCE)? else {
            return Err(server.failed("it does not listen"));
        };
        let partitions = (0..work.partitions.cast_signed()).collect();
        let leader = Leader { address: format!("127.0.0.1:{port}"), partitions };
        let topic = Topic { name: COPY.to_owned(), leaders: vec![leader] };
        self.load(work, batch, &topic).measure(self.args.comparing.seconds(), &[server.pid()])
    }
}

fn observed(flow: &Flow) -> Observation {
    let Flow { done, used } = flow;
    let spent = used.together().filter(|_| done.batches > 0);
    let (megabytes, batches) = (done.bytes as f64 / 1e6, done.batches as f64);
    let shown = Observation::default()
        .figure(MEGABYTES, megabytes / used.seconds)
        .figure(BATCHES, batches / used.seconds)
        .figure_if_known(CPU, spent.map(|spent| spent.cpu_seconds * 1e3 / megabytes))
        .figure_if_known(CPU_BATCHES, spent.map(|spent| spent.cpu_seconds * 1e6 / batches))
        .figure_if_known(SWITCHES, spent.map(|spent| spent.context_switches as f64 / batches))
        .figure_if_known(PEAK, spent.map(|spent| spent.peak_bytes as f64 / 1e6));
    used.busy(shown)
}
