//! `transports`: compares the transports between nodes, as links and in a cluster of three nodes.
//!
//! - [`layer`]: the candidates. [`links`] and [`disturbed`]: the cases for links.
//! - [`pair`]: runs the two ends of a link as processes; [`end`], [`near`] and [`far`] are their code, and [`work`] defines their
//!   messages.
//! - [`cluster`]: three nodes of the broker with a client. [`selection`]: which cases run.
//! - [`paths`]: what transports report of their links. [`described`]: the first table and the conditions.
//! - [`store`]: the object store of candidates that replicate through one. [`costs`]: the price of a cluster's replication.
//!
//! Frames, lanes and queues are the broker's own code; only the transport differs. Encrypted transports are compared with
//! encrypted ones. Ratios refer to the first candidate, TCP with TLS.

pub mod certs;
pub mod cluster;
pub mod costs;
mod described;
mod disturbed;
pub mod end;
mod far;
pub mod layer;
mod links;
mod near;
pub mod pair;
mod paths;
mod selection;
pub mod store;
mod work;

use crate::comparison::options::{Comparing, Ending, Subject, distinct};
use crate::network::{self, Link, PathArgs};
use crate::runner::{CaseGroup, Observation, lag};
use crate::{BenchError, broker, memory};
use clap::{Args, ValueEnum};
use disturbed::DisturbedCase;
use layer::{Congestion, Layer};
pub use links::bytes;
use links::{Extent, LinkCase};
use pair::Turns;
use selection::{Circumstances, Kind};
use store::{StoreArgs, StoreError};
use work::FRAME_BYTES_MAX;

/// The node ids in the ends' certificates.
const NEAR: i32 = 1;
const FAR: i32 = 2;
/// The nodes of a cluster.
pub const NODES: [i32; 3] = [1, 2, 3];
/// Warm-up of a link, until windows, buffers and congestion control have reached their size.
const WARM_UP_SECONDS: f64 = 0.5;
/// On a link with delay, the warm-up is longer by this many round trips, and a quick turn takes at least twice as many.
const WARM_UP_ROUND_TRIPS: f64 = 20.0;
/// A quick run has one round with turns of this length. Shorter turns have too few values for a 99th percentile.
const SECONDS_QUICK: f64 = 1.0;
/// With one round, a single late timer would discard a latency. At this rate it may be 10 ms late.
const RATE_QUICK_MAX: f64 = 100.0;
/// Maximum number of bytes in flight on all lanes together.
const ON_ITS_WAY_BYTES_MAX: usize = 512 << 20;
/// Maximum rate of an open loop: a thread that sleeps between sends can keep this schedule.
const RATE_MAX: f64 = 20_000.0;

/// The level of the measurement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Level {
    /// Links: frames between two processes.
    Link,
    /// A cluster of three nodes with a client.
    Cluster,
    Both,
}

#[derive(Args, Clone, Debug)]
pub struct TransportsArgs {
    #[command(flatten)]
    comparing: Comparing,
    /// The transports to compare; ratios refer to the first one; `grpc` uses tonic, and `grpc-direct` the codec with
    /// fewer copies; `quic@BYTES` uses datagrams of this size; with `+store` at the end, clusters replicate through an
    /// object store. [default:
    /// tcp+tls,grpc+tls,grpc-direct+tls,quic,tcp,grpc,grpc-direct,quic@6000; with --quick the first five]
    #[arg(long, value_delimiter = ',')]
    #[allow(rustdoc::broken_intra_doc_links, reason = "the brackets belong to the help text")]
    layers: Option<Vec<Layer>>,
    /// The congestion control of all transports. With several, each transport is a candidate with each. [default: that of
    /// QUIC in the broker, if the kernel offers it for TCP]
    #[arg(long, value_enum, ignore_case = true, value_delimiter = ',')]
    congestion: Vec<Congestion>,
    #[arg(long, value_enum, ignore_case = true, default_value_t = Level::Both)]
    level: Level,
    /// The cases to measure. [default: all of the level, fewer with --quick; with --sweep, partition, or bulk for links]
    #[arg(long, value_enum, ignore_case = true, value_delimiter = ',')]
    cases: Vec<Kind>,
    /// Sizes of bulk frames.
    #[arg(long, value_delimiter = ',', default_value = "1KiB,64KiB,1MiB", value_parser = size)]
    frame_bytes: Vec<usize>,
    /// Numbers of bulk frames in flight.
    #[arg(long, value_delimiter = ',', default_value = "4,64", value_parser = window)]
    windows: Vec<usize>,
    /// Number of lanes in the case with many lanes; 1 omits the case.
    #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u8).range(1..=64))]
    lanes: u8,
    /// Frames or records per second for latencies, the same for all transports. [default: up to 1000, as this machine
    /// can keep the schedule; up to 100 with --quick]
    #[arg(long, value_parser = rate)]
    rate: Option<f64>,
    #[command(flatten)]
    path: PathArgs,
    #[command(flatten)]
    cluster: cluster::ClusterArgs,
    #[command(flatten)]
    store: StoreArgs,
}

pub fn size(text: &str) -> Result<usize, String> {
    let (number, unit) = match (text.strip_suffix("KiB"), text.strip_suffix("MiB")) {
        (Some(number), _) => (number, 1 << 10),
        (_, Some(number)) => (number, 1 << 20),
        _ => (text, 1),
    };
    let bytes = number.trim().parse::<usize>().ok().and_then(|number| number.checked_mul(unit));
    let bytes = bytes.filter(|bytes| (1..=FRAME_BYTES_MAX).contains(bytes));
    bytes.ok_or_else(|| format!("a size from 1 to {}, like 64KiB", self::bytes(FRAME_BYTES_MAX)))
}

fn window(text: &str) -> Result<usize, String> {
    let window = text.parse().ok().filter(|window| (1..=65_536).contains(window));
    window.ok_or_else(|| "a whole number from 1 to 65536".to_owned())
}

/// Parses the rate of an open loop.
pub fn rate(text: &str) -> Result<f64, String> {
    let rate = text.parse().ok().filter(|rate| (1.0..=RATE_MAX).contains(rate));
    rate.ok_or_else(|| format!("a number from 1 to {RATE_MAX}"))
}

/// Why the comparison cannot be made.
#[derive(Debug, thiserror::Error)]
pub enum TransportsError {
    #[error(
        "{0} uses datagrams that are too large for Ethernet frames: leave it out of --layers where the path is not \
         loopback"
    )]
    TooLarge(Layer),
    #[error("--cases {0} does not belong to this --level: leave one of them out")]
    OtherLevel(String),
    #[error("the chosen cases cannot be measured here: {0}")]
    NoDisturbances(String),
    #[error(
        "the kernel does not offer the congestion control {0} to this process: load its module and add it to \
         net.ipv4.tcp_allowed_congestion_control, or choose another --congestion"
    )]
    CongestionNotOffered(&'static str),
    #[error("--broker-set {0} would change only a part of the comparison: use {1}")]
    BySetting(String, &'static str),
    #[error(
        "{window} frames of {size} on {lanes} lanes are more than the {max} that may be on their way: give fewer --windows"
    )]
    TooMuch { window: usize, size: String, lanes: u8, max: String },
}

impl TransportsArgs {
    fn layers(&self, altered: bool) -> Result<Vec<Layer>, TransportsError> {
        let raised = format!("quic@{}", chronik_link_quic::Options::default().mtu_bytes);
        let all = ["tcp+tls", "grpc+tls", "grpc-direct+tls", "quic", "tcp", "grpc", "grpc-direct", &raised];
        let count = if self.comparing.quick { 5 } else { all.len() - usize::from(altered) };
        let layers =
            self.layers.clone().unwrap_or_else(|| all[..count].iter().filter_map(|name| name.parse().ok()).collect());
        if let Some(layer) = layers.iter().find(|layer| altered && layer.needs_jumbo()) {
            return Err(TransportsError::TooLarge(*layer));
        }
        let with = |congestion| layers.iter().map(move |layer| Layer { congestion: Some(congestion), ..*layer });
        Ok(self.congestions()?.into_iter().flat_map(with).collect())
    }

    fn congestions(&self) -> Result<Vec<Congestion>, TransportsError> {
        if let Some(missing) = self.congestion.iter().find(|congestion| !congestion.is_offered()) {
            return Err(TransportsError::CongestionNotOffered(missing.name()));
        }
        let of_quic = chronik_link_quic::Options::default().congestion;
        let offered = Congestion::value_variants().iter().copied().filter(|congestion| congestion.is_offered());
        let default = offered.min_by_key(|congestion| congestion.of_link() != of_quic).unwrap_or(Congestion::NewReno);
        Ok(if self.congestion.is_empty() { vec![default] } else { self.congestion.clone() })
    }

    /// The name of a candidate. `reported` is the label of the links in its cluster.
    fn name(&self, layer: Layer, reported: &str) -> String {
        let name = match self.level {
            _ if reported == layer.label() => layer.to_string(),
            _ if layer.via_store => format!("{layer} (cluster: {reported})"),
            Level::Cluster if layer.is_direct => reported.replace("grpc", "grpc-direct"),
            Level::Cluster => reported.to_owned(),
            Level::Link | Level::Both => format!("{layer} (cluster: {reported})"),
        };
        match layer.congestion.filter(|_| self.congestion.len() > 1) {
            Some(congestion) => format!("{name}/{}", congestion.name()),
            None => name,
        }
    }

    fn link_cases(&self, per_second: f64, kinds: &[Kind]) -> Result<Vec<LinkCase>, TransportsError> {
        for (&window, &size) in
            self.windows.iter().flat_map(|window| self.frame_bytes.iter().map(move |size| (window, size)))
        {
            if window.saturating_mul(size) > ON_ITS_WAY_BYTES_MAX {
                let (size, max) = (bytes(size), bytes(ON_ITS_WAY_BYTES_MAX));
                return Err(TransportsError::TooMuch { window, size, lanes: 1, max });
            }
        }
        let extent = Extent {
            frame_bytes: self.frame_bytes.clone(),
            windows: self.windows.clone(),
            lanes: self.lanes,
            per_second,
            quick: self.comparing.quick,
        };
        Ok(links::cases(&extent).into_iter().filter(|case| kinds.contains(&case.kind)).collect())
    }
}

/// What one turn measures.
#[derive(Clone, Copy)]
enum Work<'a> {
    Link(&'a LinkCase),
    Disturbed(DisturbedCase, network::Ends),
    Cluster(&'a cluster::Cases),
    Firewall(&'a cluster::Cases, network::Ends),
}

impl Work<'_> {
    fn group(&self) -> CaseGroup {
        match self {
            Work::Link(case) => case.group(),
            Work::Disturbed(case, _) => case.group(),
            Work::Cluster(cluster) => cluster.group(),
            Work::Firewall(..) => cluster::Cases::firewall_group(),
        }
    }
}

/// The time until the congestion control of a link has found its rate.
fn settling_seconds(link: &Link) -> f64 {
    WARM_UP_ROUND_TRIPS * link.round_trip().as_secs_f64()
}

/// The cases for each link. Those of a sweep have its values in their names.
fn groups(works: &[Work<'_>], sweep: Option<&network::Sweep>) -> Vec<CaseGroup> {
    let Some(sweep) = sweep else { return works.iter().map(Work::group).collect() };
    let named = |work: &Work<'_>, value: &str| {
        let mut group = work.group();
        group.cases.iter_mut().for_each(|case| case.name += &format!(", {} {value}", sweep.property));
        group
    };
    sweep.values().iter().flat_map(|value| works.iter().map(move |work| named(work, value))).collect()
}

pub fn run(args: &TransportsArgs) -> Result<(), BenchError> {
    let (links, sweep, quick) = (args.path.links()?, args.path.sweep.as_ref(), args.comparing.quick);
    let is_loopback = !links.iter().any(Link::is_altered);
    let circumstances = Circumstances { level: args.level, is_quick: quick, is_loopback, is_sweep: sweep.is_some() };
    let kinds = selection::kinds(&args.cases, circumstances)?;
    let no_network = if !args.store.is_users_own() {
        network::enter(&links, args.comparing.drawn())?
    } else if is_loopback {
        Some("your store could not be reached from one".to_owned())
    } else {
        return Err(StoreError::Unreachable.into());
    };
    let settling = links.iter().map(settling_seconds).fold(0.0, f64::max);
    let comparing =
        if quick { args.comparing.clone().or(1, SECONDS_QUICK.max(2.0 * settling)) } else { args.comparing.clone() };
    let run = comparing.begin(Ending::AtOnce)?;
    let rate = args.rate.unwrap_or_else(|| lag::rate_that_holds().min(if quick { RATE_QUICK_MAX } else { RATE_MAX }));
    let (layers, cases) = (args.layers(!is_loopback)?, args.link_cases(rate, &kinds)?);
    let scratch = broker::directory(None)?;
    let (certs, seconds) = (scratch.path(), comparing.seconds());
    certs::make(certs, &NODES)?;
    let has_cluster = kinds.iter().any(|kind| kind.is_of_cluster());
    let store = args.store.open(&layers, &args.cluster.broker_set)?;
    if store.is_some() && !has_cluster {
        return Err(StoreError::NoCluster.into());
    }
    let cluster =
        has_cluster.then(|| cluster::Cases::new(&args.cluster, store, &kinds, rate, seconds, quick)).transpose()?;
    let label = |layer: &Layer| cluster.as_ref().map_or_else(|| Ok(layer.label()), |it| it.label(*layer, certs));
    let labels = layers.iter().map(label).collect::<Result<Vec<_>, _>>()?;
    let names = distinct(layers.iter().zip(&labels).map(|(layer, label)| args.name(*layer, label)).collect());

    let mut notes = described::notes(&layers, no_network);
    let mut disturbable = None;
    if kinds.iter().any(|kind| kind.is_disturbed()) {
        match network::disturbable(links[0], comparing.drawn()) {
            Ok(ends) => disturbable = Some(ends),
            Err(why) if args.cases.is_empty() => notes.push(format!("Outages and firewalls were not tried: {why}.")),
            Err(why) => return Err(TransportsError::NoDisturbances(why).into()),
        }
    }
    let mut works: Vec<Work<'_>> = cases.iter().map(Work::Link).collect();
    works.extend(kinds.iter().filter_map(|kind| Some(Work::Disturbed(DisturbedCase::of(*kind)?, disturbable?))));
    works.extend(cluster.iter().map(Work::Cluster).filter(|work| !work.group().cases.is_empty()));
    let firewall = cluster.as_ref().zip(disturbable).filter(|_| kinds.contains(&Kind::Firewall));
    works.extend(firewall.map(|(cluster, ends)| Work::Firewall(cluster, ends)));
    let groups = groups(&works, sweep);
    let decision = match sweep {
        Some(sweep) => described::decision_of_sweep(&groups, links[0], sweep),
        None => described::decision(&groups, links[0], &layers, &labels, &names),
    };
    let conditions = described::conditions(&layers, &links, rate, cluster.as_ref());
    let subject = Subject { benchmark: "transports", candidates: names, groups, conditions, notes };
    run.compare(subject, &decision, |group, candidate| {
        // The first candidate must not be slowed down by memory that a hypervisor has taken back.
        memory::touch(0);
        let (layer, link) = (layers[candidate], links[group / works.len()]);
        let _competitor = network::prepare(link)?;
        let warm_up_seconds = WARM_UP_SECONDS + settling_seconds(&link);
        let turns = Turns { certs, ends: network::ends(), warm_up_seconds, seconds };
        Ok(match works[group % works.len()] {
            Work::Link(_) | Work::Disturbed(..) if layer.via_store => {
                vec![Observation::missing("only clusters use the store")]
            }
            Work::Link(case) => {
                let mut shown = case.observed(pair::measure(layer, &case.work, turns, None)?, network::is_own(), link);
                shown.facts.extend(layer.datagrams().map(|words| ("datagrams", words)));
                vec![shown]
            }
            Work::Disturbed(case, ends) => vec![case.turn(layer, Turns { ends, ..turns })?],
            Work::Cluster(cluster) => cluster.turn(layer, &labels[candidate], certs, link, warm_up_seconds)?,
            Work::Firewall(cluster, ends) => vec![cluster.behind_firewall(layer, ends, certs)?],
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_windows_and_rates_are_parsed_or_refused() {
        assert_eq!(size("64KiB"), Ok(64 << 10));
        assert_eq!(size("1MiB"), Ok(1 << 20));
        assert_eq!(size("100"), Ok(100));
        for wrong in ["0", "17MiB", "x", "-1", "99999999999999999999MiB"] {
            assert_eq!(size(wrong), Err("a size from 1 to 16 MiB, like 64KiB".into()), "{wrong}");
        }
        assert!(window("0").is_err() && window("70000").is_err() && window("64") == Ok(64));
        assert!(rate("0").is_err() && rate("NaN").is_err() && rate("1000") == Ok(1000.0));
    }
}
