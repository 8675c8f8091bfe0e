//! A client's view of a cluster of three nodes with a transport. A turn starts new nodes and runs all measurements on
//! them, the failover last, because starting a cluster takes too long for each figure.

mod client;
mod nodes;
mod turns;

use super::NODES;
use super::layer::Layer;
use super::selection::Kind;
use super::store::Store;
use crate::BenchError;
use crate::broker::binary;
use crate::comparison::Fact;
use crate::network::{self, Ends};
use crate::runner::{Case, CaseGroup, Figure};
use clap::Args;
pub use nodes::{Nodes, Surroundings};
use std::path::{Path, PathBuf};

pub const THROUGHPUT: Figure = Figure::higher("throughput", "MB/s");
const RECORDS: Figure = Figure::higher("records", "1/s");
pub const CPU: Figure = Figure::lower("CPU, all brokers", "s/GB");
const SWITCHES: Figure = Figure::lower("context switches, all brokers", "1/MB");
const PEAK: Figure = Figure::lower("memory at its peak, all brokers", "MB");
pub const CATCH_UP: Figure = Figure::higher("catch-up", "MB/s");
const BACK: Figure = Figure::lower("from its start until it is in sync", "ms");
pub const FAILOVER: Figure = Figure::lower("until writable again", "ms");

/// Size of the records' payload.
const SIZE: usize = 1024;
const PARTITIONS: i32 = 6;
const REPLICAS: i32 = 3;
/// At most half of what the slowest transport can handle, so that the latencies are not caused by queues.
const RATE_MAX: f64 = 1_000.0;

#[derive(Args, Clone, Debug)]
pub struct ClusterArgs {
    /// The broker of the clusters; by default the `chronik` in the directory of this program.
    #[arg(long, value_name = "FILE")]
    broker_binary: Option<PathBuf>,
    /// A setting of each node, as for `chronik serve --set`, such as topics.durability=replicated; repeatable.
    #[arg(long = "broker-set", value_name = "KEY=VALUE")]
    pub broker_set: Vec<String>,
    /// Directory for the nodes' data; by default the system's temporary directory.
    #[arg(long, value_name = "DIRECTORY")]
    data_dir: Option<PathBuf>,
    /// Megabytes that are written while a follower is stopped. [default: 64, and 16 with --quick]
    #[arg(long, value_name = "MB", value_parser = clap::value_parser!(u64).range(1..=10_000))]
    catch_up_mb: Option<u64>,
    /// Size of the batches that are written to the clusters.
    #[arg(long, value_name = "SIZE", default_value = "64KiB", value_parser = batch_bytes)]
    batch_bytes: usize,
}

fn batch_bytes(text: &str) -> Result<usize, String> {
    let bytes = super::size(text).ok().filter(|bytes| (2 * SIZE..=1 << 20).contains(bytes));
    bytes.ok_or_else(|| "a size from 2KiB to 1MiB, like 16KiB".to_owned())
}

/// The measurements and their parameters.
pub struct Cases {
    /// Those that share the nodes of a turn, in their order.
    kinds: Vec<Kind>,
    batch_bytes: usize,
    binary: PathBuf,
    version: String,
    settings: Vec<String>,
    /// Set if a candidate uses it. All candidates then report their costs.
    store: Option<Store>,
    data_dir: Option<PathBuf>,
    catch_up_mb: u64,
    per_second: f64,
    seconds: f64,
}

impl Cases {
    /// Checks that the broker exists, before anything is measured.
    pub fn new(
        args: &ClusterArgs,
        store: Option<Store>,
        kinds: &[Kind],
        per_second: f64,
        seconds: f64,
        quick: bool,
    ) -> Result<Self, BenchError> {
        for (key, option) in [(".congestion", "--congestion"), (".grpc.codec", "--layers grpc,grpc-direct")] {
            if let Some(setting) = args.broker_set.iter().find(|setting| setting.contains(key)) {
                return Err(super::TransportsError::BySetting(setting.clone(), option).into());
            }
        }
        let (binary, version) = binary(args.broker_binary.as_deref())?;
        Ok(Self {
            kinds: kinds.iter().copied().filter(|kind| kind.is_of_cluster() && !kind.is_disturbed()).collect(),
            batch_bytes: args.batch_bytes,
            binary,
            version,
            settings: args.broker_set.clone(),
            store,
            data_dir: args.data_dir.clone(),
            catch_up_mb: args.catch_up_mb.unwrap_or(if quick { 16 } else { 64 }),
            per_second: per_second.min(RATE_MAX),
            seconds,
        })
    }

    pub fn group(&self) -> CaseGroup {
        let batches = format!("Batches of {} with records of {SIZE} B", super::bytes(self.batch_bytes));
        let produced = |acks: &str| {
            format!("{batches} to {PARTITIONS} partitions of {REPLICAS} replicas on three nodes, acks={acks}.")
        };
        let case = |kind: &Kind| {
            let (name, about) = match kind {
                Kind::ProduceAcks1 => ("produce, acks=1", produced("1")),
                Kind::Produce => ("produce, acks=all", produced("all")),
                Kind::Partition => (
                    "one partition",
                    format!("{batches} to one partition with one follower, acks=all. Each record crosses the path once."),
                ),
                Kind::Latency => (
                    "latency, acks=all",
                    format!(
                        "Single records of {SIZE} B at {} a second, to the acknowledgement by all and to a consumer; from when \
                         each was meant to be sent.",
                        self.per_second
                    ),
                ),
                Kind::CatchUp => (
                    "catch-up",
                    format!("A follower is stopped, {} MB are written, and it is started again.", self.catch_up_mb),
                ),
                _ => (
                    "failover",
                    "The leader of a partition is killed while a client writes to it with acks=all: from the kill until the \
                     first acknowledgement of a record that was sent after it."
                        .into(),
                ),
            };
            Case { name: format!("cluster: {name}"), about }
        };
        CaseGroup { cases: self.kinds.iter().map(case).collect() }
    }

    pub fn conditions(&self) -> Vec<Fact> {
        let durability = self.settings.iter().rev().find_map(|set| set.strip_prefix("topics.durability="));
        let durability = match durability.unwrap_or("fsync") {
            "fsync" => "fsync: acknowledged when synced by all replicas in sync".to_owned(),
            other => format!("{other}: acknowledged when written by all replicas in sync, not synced"),
        };
        let mut facts = vec![
            Fact::new("broker", self.version.clone()),
            Fact::new("durability", durability),
            Fact::new("clients", "prepared requests, not encrypted"),
            crate::broker::data_in(self.data_dir.as_deref()),
        ];
        if !self.settings.is_empty() {
            facts.push(Fact::new("broker settings", self.settings.join(" ")));
        }
        facts.extend(self.store.iter().flat_map(Store::conditions));
        facts
    }

    fn start(&self, layer: Layer, ends: Ends, certs: &Path) -> Result<Nodes, BenchError> {
        let mut settings = self.store.as_ref().map(|store| store.prepare(layer)).unwrap_or_default();
        settings.extend(self.settings.iter().cloned());
        let surroundings = Surroundings { parent: self.data_dir.as_deref(), ..Surroundings::default() };
        Ok(Nodes::start(&self.binary, layer, ends, certs, &surroundings, &settings, &NODES)?)
    }

    /// The label of the links that the nodes of a candidate report. Only `--broker-set` can make it differ from the candidate's.
    pub fn label(&self, layer: Layer, certs: &Path) -> Result<String, BenchError> {
        if self.settings.is_empty() {
            Ok(layer.label())
        } else {
            Ok(self.start(layer, network::ends(), certs)?.links())
        }
    }

    pub fn firewall_group() -> CaseGroup {
        CaseGroup::of(
            "cluster: firewall blocks UDP",
            "A firewall begins to drop all UDP between the nodes while a client writes with acks=all: from then until the first \
             acknowledgement of a later record. Nodes with QUIC change to TCP.",
        )
    }
}
