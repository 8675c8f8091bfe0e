//! A client's view of a cluster of three nodes with a transport. A turn starts new nodes and runs all measurements on
//! them, the failover last, because starting a cluster takes too long for each figure.

mod nodes;
#[cfg(feature = "librdkafka")]
mod turns;

use super::NODES;
use super::layer::Layer;
use crate::BenchError;
use crate::broker::binary;
use crate::comparison::Fact;
use crate::network::{self, Ends};
use crate::runner::{Case, CaseGroup, Figure};
use clap::Args;
use nodes::Nodes;
use std::path::{Path, PathBuf};

pub const THROUGHPUT: Figure = Figure::higher("throughput", "MB/s");
const RECORDS: Figure = Figure::higher("records", "1/s");
pub const CPU: Figure = Figure::lower("CPU, all brokers", "s/GB");
const SWITCHES: Figure = Figure::lower("context switches, all brokers", "1/MB");
const PEAK: Figure = Figure::lower("memory at its peak, all brokers", "MB");
pub const CATCH_UP: Figure = Figure::higher("catch-up", "MB/s");
const BACK: Figure = Figure::lower("from its start until it is in sync", "ms");
pub const FAILOVER: Figure = Figure::lower("until writable again", "ms");

pub const NEEDS_LIBRDKAFKA: BenchError = BenchError::NeedsLibrdkafka("`transports` without `--level link`");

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
    broker_set: Vec<String>,
    /// Directory for the nodes' data; by default the system's temporary directory.
    #[arg(long, value_name = "DIRECTORY")]
    data_dir: Option<PathBuf>,
    /// Megabytes that are written while a follower is stopped. [default: 64, and 16 with --quick]
    #[arg(long, value_name = "MB", value_parser = clap::value_parser!(u64).range(1..=10_000))]
    catch_up_mb: Option<u64>,
}

/// The measurements and their parameters.
pub struct Cases {
    binary: PathBuf,
    version: String,
    settings: Vec<String>,
    data_dir: Option<PathBuf>,
    catch_up_mb: u64,
    per_second: f64,
    warm_up_seconds: f64,
    seconds: f64,
}

impl Cases {
    /// Checks that the broker exists, before anything is measured.
    pub fn new(
        args: &ClusterArgs,
        per_second: f64,
        warm_up_seconds: f64,
        seconds: f64,
        quick: bool,
    ) -> Result<Self, BenchError> {
        if let Some(setting) = args.broker_set.iter().find(|setting| setting.contains(".congestion")) {
            return Err(super::TransportsError::CongestionBySetting(setting.clone()).into());
        }
        let (binary, version) = binary(args.broker_binary.as_deref())?;
        if cfg!(not(feature = "librdkafka")) {
            return Err(NEEDS_LIBRDKAFKA);
        }
        Ok(Self {
            binary,
            version,
            settings: args.broker_set.clone(),
            data_dir: args.data_dir.clone(),
            catch_up_mb: args.catch_up_mb.unwrap_or(if quick { 16 } else { 64 }),
            per_second: per_second.min(RATE_MAX),
            warm_up_seconds,
            seconds,
        })
    }

    pub fn group(&self) -> CaseGroup {
        let case = |name: &str, about: String| Case { name: format!("cluster: {name}"), about };
        let produced = |acks: &str| {
            format!(
                "One producer, batched records of {SIZE} B to {PARTITIONS} partitions of {REPLICAS} replicas on three nodes, acks={acks}."
            )
        };
        CaseGroup {
            cases: vec![
                case("produce, acks=1", produced("1")),
                case("produce, acks=all", produced("all")),
                case(
                    "latency, acks=all",
                    format!(
                        "Single records of {SIZE} B at {} a second, to the acknowledgement by all and to a consumer; from when \
                         each was meant to be sent.",
                        self.per_second
                    ),
                ),
                case(
                    "catch-up",
                    format!("A follower is stopped, {} MB are written, and it is started again.", self.catch_up_mb),
                ),
                case(
                    "failover",
                    "The leader of a partition is killed while a client writes to it with acks=all: from the kill until the \
                     first acknowledgement of a record that was sent after it."
                        .into(),
                ),
            ],
        }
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
            Fact::new("clients", "not encrypted"),
        ];
        if !self.settings.is_empty() {
            facts.push(Fact::new("broker settings", self.settings.join(" ")));
        }
        facts
    }

    fn start(&self, layer: Layer, ends: Ends, certs: &Path) -> Result<Nodes, BenchError> {
        Ok(Nodes::start(&self.binary, layer, ends, certs, self.data_dir.as_deref(), &self.settings, &NODES)?)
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
