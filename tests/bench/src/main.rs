//! Benchmarks of Kafka-compatible brokers through librdkafka, with librdkafka's in-process mock as the client's upper limit,
//! and comparisons of transports, storage engines and brokers.
//!
//! Client and broker share the machine, so only figures of the same run can be compared. `produce`, `consume`, `latency`,
//! `concurrent` and `start` report medians of variants that take turns within a round. `transports`, `storage` and `compare`
//! report whether candidates differ, and by how much:
//!
//! - [`stats`] determines the order of turns and evaluates the rounds; [`runner`] runs the rounds.
//! - [`machine`] measures processes and the machine; a [`part`] is a part of this program in a separate process.
//! - [`load`] creates load on a broker, and [`requests`] does so without a client library.
//! - [`comparison`] creates reports.
//!
//! `chronik bench …` runs this program.

#![cfg_attr(not(feature = "librdkafka"), allow(dead_code, reason = "shared modules have parts for each command"))]

mod ack_stages;
mod admin;
mod broker;
#[cfg(feature = "librdkafka")]
mod client;
mod cluster;
#[cfg(feature = "librdkafka")]
mod compaction;
mod compare;
mod comparison;
#[cfg(feature = "librdkafka")]
mod concurrent;
#[cfg(feature = "librdkafka")]
mod consume;
mod groups;
mod java;
#[cfg(feature = "librdkafka")]
mod latency;
mod live;
mod load;
mod machine;
mod memory;
mod network;
mod part;
#[cfg(feature = "librdkafka")]
mod produce;
mod queues;
mod report;
mod requests;
mod runner;
#[cfg(feature = "librdkafka")]
mod start;
mod stats;
mod storage;
#[cfg(feature = "librdkafka")]
mod topic;
mod transactions;
mod transports;

use broker::{BrokerError, Local};
use clap::{ArgMatches, Args, CommandFactory, Parser, Subcommand};
use std::path::PathBuf;
use std::process::ExitCode;
#[cfg(not(feature = "librdkafka"))]
use {AnyArgs as CompactionArgs, AnyArgs as CompareArgs};
#[cfg(feature = "librdkafka")]
use {compaction::CompactionArgs, compare::command::CompareArgs};

/// The broker's allocator, because transports and engines are measured as parts of the broker.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[derive(Parser)]
#[command(name = "chronik-bench", about = "Compares transports, storage engines and Kafka-compatible brokers")]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Measure the throughput of batched producing with acks=1 and acks=all.
    Produce(Common),
    /// Measure the throughput of consuming from the tail and from the page cache.
    Consume(Common),
    /// Measure the latency of single records at a fixed rate, to the acknowledgement and to a consumer.
    Latency(Common),
    /// Measure many callers of one client that each wait for their record before they send the next.
    Concurrent(Common),
    /// Measure the time until a broker is ready, its memory and its open files, empty and with many partitions; needs a
    /// local broker.
    Start(Common),
    /// Measure three nodes with many partitions, producers and consumers: latency over rate, the highest rate, and costs.
    Cluster(Box<cluster::ClusterArgs>),
    /// Compare the transports between nodes: links, and clusters of three.
    Transports(Box<transports::TransportsArgs>),
    /// Compare two transports in a running cluster, under its own traffic.
    Live(Box<live::LiveArgs>),
    /// Compare storage engines: appends, syncs, reads, recovery and space.
    Storage(Box<storage::StorageArgs>),
    /// Compare chronik with other Kafka-compatible brokers.
    Compare(Box<CompareArgs>),
    /// Compare brokers with Kafka's own performance tools and a transactional Java producer.
    Java(Box<java::JavaArgs>),
    /// Measure how long brokers take to compact a topic, and how much this delays producers.
    Compaction(Box<CompactionArgs>),
    /// Measure how fast brokers complete transactions, and how much transactions slow down a producer.
    Transactions(Box<transactions::TransactionsArgs>),
    /// Measure how fast large consumer groups of the new protocol become stable, and what idle members cost.
    Groups(Box<groups::GroupsArgs>),
    /// Measure how fast the workers of a share group accept records, and how long acknowledgements take.
    Queues(Box<queues::QueuesArgs>),
    /// Measure the limits of brokers with prepared requests, beside a server that only copies.
    Broker(Box<requests::RequestsArgs>),
    /// The server that only copies, for `broker`.
    #[command(name = requests::copy::COMMAND, hide = true)]
    CopyingServer,
    /// An end of a link, for `transports`.
    #[command(name = transports::pair::COMMAND, hide = true)]
    LinkEnd,
    /// A storage engine, for `storage`.
    #[command(name = storage::COMMAND, hide = true)]
    StorageEngine,
}

#[cfg(not(feature = "librdkafka"))]
#[derive(Args)]
struct AnyArgs {
    /// This command needs librdkafka, which this build lacks.
    #[arg(allow_hyphen_values = true)]
    arguments: Vec<String>,
}

#[derive(Args, Clone)]
struct Common {
    /// Use a running broker instead of starting a local one.
    #[arg(long)]
    bootstrap: Option<String>,
    /// The broker to start; by default the `chronik` in the directory of this program.
    #[arg(long)]
    broker_binary: Option<PathBuf>,
    /// A setting for the local broker, as for `chronik serve --set`; repeatable.
    #[arg(long = "broker-set", value_name = "KEY=VALUE")]
    broker_set: Vec<String>,
    /// A client setting with librdkafka's name, for concurrent; repeatable.
    #[arg(long, value_name = "KEY=VALUE", value_parser = setting)]
    client_set: Vec<(String, String)>,
    /// Directory for the local broker's data; by default the system's temporary directory.
    #[arg(long)]
    data_dir: Option<PathBuf>,
    /// Number of rounds; each variant has one turn in every round.
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// Maximum number of payload bytes that one turn produces.
    #[arg(long, default_value_t = 1_000_000_000)]
    bytes: u64,
    /// Number of partitions of the topic.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(i32).range(1..))]
    partitions: i32,
    /// Number of replicas of each partition; more than one needs a running cluster.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(i32).range(1..))]
    replicas: i32,
    /// Number of callers, for concurrent.
    #[arg(long, default_value_t = 128)]
    callers: usize,
    /// Duration of a turn in seconds, for concurrent.
    #[arg(long, default_value_t = 30)]
    seconds: u64,
    /// Record sizes in bytes of payload; several may be given.
    #[arg(long, value_delimiter = ',', default_values_t = [100, 1024])]
    size: Vec<usize>,
    /// The acks settings of the producer; several may be given.
    #[arg(long, value_enum, ignore_case = true, value_delimiter = ',', default_values_t = [Acks::One, Acks::All])]
    acks: Vec<Acks>,
    /// Make one long turn of each variant instead of rounds, for produce.
    #[arg(long)]
    sustained: bool,
    /// Records per second, for latency.
    #[arg(long, default_value_t = 1000)]
    rate: u64,
    /// Make a short run instead of a measurement: few rounds, little data.
    #[arg(long)]
    quick: bool,
    /// Print the results as JSON.
    #[arg(long)]
    json: bool,
}

fn setting(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("a setting is KEY=VALUE")?;
    Ok((key.to_owned(), value.to_owned()))
}

/// The acks setting of a producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Acks {
    #[value(name = "1")]
    One,
    All,
}

impl Acks {
    fn as_str(self) -> &'static str {
        match self {
            Acks::One => "1",
            Acks::All => "all",
        }
    }
}

impl std::fmt::Display for Acks {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.as_str())
    }
}

impl Common {
    fn measured_by(mut self, run: fn(&Self) -> Result<(), BenchError>) -> Result<(), BenchError> {
        if self.quick {
            self.rounds = self.rounds.min(3);
            self.bytes = self.bytes.min(200_000_000);
        }
        runner::stop::end_after(broker::end_all).map_err(BenchError::Signals)?;
        run(&self)
    }
}

/// Why a benchmark has failed.
#[derive(Debug, thiserror::Error)]
enum BenchError {
    #[error(transparent)]
    Broker(#[from] BrokerError),
    #[error("the memory for the records of a turn cannot be used before it: {0}")]
    Memory(std::io::Error),
    #[error("a prepared request failed: {0}")]
    Requests(std::io::Error),
    #[cfg(not(feature = "librdkafka"))]
    #[error("this command needs librdkafka, which this build lacks: build chronik-bench with `--features librdkafka`")]
    NeedsLibrdkafka,
    #[cfg(feature = "librdkafka")]
    #[error("the client failed: {0}")]
    Client(#[from] rdkafka::error::KafkaError),
    #[error("{failed} of {sent} records were not delivered")]
    Undelivered { failed: u64, sent: u64 },
    #[error("only {seen} of {expected} records were read")]
    Unread { seen: u64, expected: u64 },
    #[error("{0} needs a local broker; omit --bootstrap")]
    NeedsLocal(&'static str),
    #[error("cannot {doing} {}: {source}", path.display())]
    File { doing: &'static str, path: PathBuf, source: std::io::Error },
    #[error("{} is no report of this program (`--json FILE` makes one): {why}", path.display())]
    NoReport { path: PathBuf, why: String },
    #[error("the report cannot be written: {0}")]
    Report(serde_json::Error),
    #[error("nothing was {doing} for {seconds} s")]
    Silence { doing: &'static str, seconds: u64 },
    #[error("{name}: cannot {doing}: {source}")]
    Part { name: &'static str, doing: &'static str, source: std::io::Error },
    #[error("{name}: {why}")]
    PartFailed { name: &'static str, why: String },
    #[error(transparent)]
    Tls(#[from] chronik_link::tls::TlsError),
    #[error(transparent)]
    Certs(#[from] transports::certs::CertsError),
    #[error(transparent)]
    Network(#[from] network::NetworkError),
    #[error(transparent)]
    Cluster(#[from] cluster::ClusterError),
    #[error(transparent)]
    Compare(#[from] compare::CompareError),
    #[error(transparent)]
    Transports(#[from] transports::TransportsError),
    #[error(transparent)]
    Store(#[from] transports::store::StoreError),
    #[error("--durabilities and --broker-set topics.durability contradict each other: leave one out")]
    DurabilityTwice,
    #[error("--engine-options is no JSON object")]
    NoObject,
    #[error("cannot listen for signals: {0}")]
    Signals(std::io::Error),
    #[error("stopped, as asked; {0}")]
    Stopped(String),
    #[error("{0}")]
    Live(String),
    #[error("the broker's process has ended")]
    BrokerGone,
}

/// The broker under test.
enum Target {
    Remote(String),
    Local(Local),
}

impl Target {
    fn from(common: &Common) -> Result<Self, BrokerError> {
        match &common.bootstrap {
            Some(bootstrap) => Ok(Target::Remote(bootstrap.clone())),
            None => Local::start(common.broker_binary.as_deref(), common.data_dir.as_deref(), &common.broker_set)
                .map(Target::Local),
        }
    }

    fn bootstrap(&self) -> &str {
        match self {
            Target::Remote(bootstrap) => bootstrap,
            Target::Local(local) => local.bootstrap(),
        }
    }

    /// The broker's CPU seconds, if they are visible.
    fn cpu_seconds(&self) -> Option<f64> {
        match self {
            Target::Remote(_) => None,
            Target::Local(local) => local.usage().map(|usage| usage.cpu_seconds),
        }
    }

    fn peak_memory_bytes(&self) -> Option<u64> {
        match self {
            Target::Remote(_) => None,
            Target::Local(local) => local.usage().map(|usage| usage.peak_bytes),
        }
    }
}

/// Refuses a URL in each option that takes a path.
fn check_paths(matches: &ArgMatches) -> Result<(), String> {
    let mut paths = matches.ids().filter_map(|id| matches.try_get_many::<PathBuf>(id.as_str()).ok()?).flatten();
    paths.try_for_each(|path| chronik_core::text::check_path(&path.to_string_lossy()))?;
    matches.subcommand().map_or(Ok(()), |(_, inner)| check_paths(inner))
}

fn main() -> ExitCode {
    if let Err(why) = check_paths(&Cli::command().get_matches()) {
        Cli::command().error(clap::error::ErrorKind::InvalidValue, format!("an argument {why}")).exit();
    }
    let result = match Cli::parse().command {
        #[cfg(feature = "librdkafka")]
        Command::Produce(common) => common.measured_by(produce::run),
        #[cfg(feature = "librdkafka")]
        Command::Consume(common) => common.measured_by(consume::run),
        #[cfg(feature = "librdkafka")]
        Command::Latency(common) => common.measured_by(latency::run),
        #[cfg(feature = "librdkafka")]
        Command::Concurrent(common) => common.measured_by(concurrent::run),
        #[cfg(feature = "librdkafka")]
        Command::Start(common) => common.measured_by(start::run),
        Command::Cluster(args) => cluster::run(&args),
        Command::Transports(args) => transports::run(&args),
        Command::Live(args) => live::run(&args),
        Command::Storage(args) => storage::run(&args),
        #[cfg(feature = "librdkafka")]
        Command::Compare(args) => compare::command::run(&args),
        Command::Java(args) => java::run(&args),
        #[cfg(feature = "librdkafka")]
        Command::Compaction(args) => compaction::run(&args),
        Command::Transactions(args) => transactions::run(&args),
        Command::Groups(args) => groups::run(&args),
        Command::Queues(args) => queues::run(&args),
        Command::Broker(args) => requests::run(&args),
        #[cfg(not(feature = "librdkafka"))]
        Command::Produce(_)
        | Command::Consume(_)
        | Command::Latency(_)
        | Command::Concurrent(_)
        | Command::Start(_)
        | Command::Compare(_)
        | Command::Compaction(_) => Err(BenchError::NeedsLibrdkafka),
        // The error was already reported to the main process.
        Command::CopyingServer => return requests::copy::run().map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS),
        Command::LinkEnd => return transports::end::run().map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS),
        Command::StorageEngine => return storage::engine::run().map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS),
    };
    runner::stop::wait_if_ending();
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            eprintln!("chronik-bench: {failure}");
            ExitCode::FAILURE
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    #[test]
    fn the_commands_in_all_pages_parse() {
        let (grammar, mut checked, mut errors) = (super::Cli::command(), 0, Vec::new());
        for (page, mut command) in chronik_kit::manual::all_commands() {
            if command.words.first().is_some_and(|word| word == "bench") {
                command.words.remove(0);
                checked += 1;
                errors.extend(command.check(&grammar).err().map(|error| format!("{}: {error}", page.display())));
            }
        }
        assert!(checked > 0 && errors.is_empty(), "of {checked} commands, these are wrong: {errors:#?}");
    }
}
