//! `transports`: compares the transports between nodes, as links and in a cluster of three nodes.
//!
//! - [`layer`]: the candidates. [`links`] and [`disturbed`]: the cases for links.
//! - [`pair`]: runs the two ends of a link as processes; [`end`], [`near`] and [`far`] are their code, and [`work`] defines their
//!   messages.
//! - [`cluster`]: three nodes of the broker with a client.
//!
//! Frames, lanes and queues are the broker's own code; only the transport differs. Encrypted transports are compared with
//! encrypted ones. Ratios refer to the first candidate, TCP with TLS.

pub mod certs;
pub mod cluster;
mod disturbed;
pub mod end;
mod far;
pub mod layer;
mod links;
mod near;
pub mod pair;
mod work;

use crate::comparison::Fact;
use crate::comparison::decision::{Column, Decision};
use crate::comparison::options::{Comparing, Ending, Subject, distinct};
use crate::network::{self, Delay, Link, Loss};
use crate::runner::{CaseGroup, lag};
use crate::{BenchError, broker, memory};
use clap::{Args, ValueEnum};
use disturbed::DisturbedCase;
use layer::{Congestion, ETHERNET_MTU_BYTES, Layer};
pub use links::bytes;
use links::{Extent, LinkCase};
use pair::Turns;
use work::FRAME_BYTES_MAX;

/// The node ids in the ends' certificates.
const NEAR: i32 = 1;
const FAR: i32 = 2;
/// The nodes of a cluster.
const NODES: [i32; 3] = [1, 2, 3];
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
    /// The transports to compare; ratios refer to the first one; `quic@BYTES` uses datagrams of this size. [default:
    /// tcp+tls,grpc+tls,quic,tcp,grpc,quic@6000; with --quick the first four]
    #[arg(long, value_delimiter = ',')]
    layers: Option<Vec<Layer>>,
    /// The congestion control of all transports. With several, each transport is a candidate with each. [default: that of
    /// QUIC in the broker, if the kernel offers it for TCP]
    #[arg(long, value_enum, ignore_case = true, value_delimiter = ',')]
    congestion: Vec<Congestion>,
    #[arg(long, value_enum, ignore_case = true, default_value_t = Level::Both)]
    level: Level,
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
    /// Delay every packet between nodes in each direction, like 20ms. Uses the kernel's netem, which also affects the
    /// clients' packets, or otherwise a network device of this program.
    #[arg(long, value_name = "TIME")]
    link_delay: Option<Delay>,
    /// Lose this part of the packets, like 0.1%; by the same means.
    #[arg(long, value_name = "PERCENT")]
    link_loss: Option<Loss>,
    #[command(flatten)]
    cluster: cluster::ClusterArgs,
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
        "{0} uses datagrams that are too large for Ethernet frames: leave it out of --layers where --link-delay or \
         --link-loss is given"
    )]
    TooLarge(Layer),
    #[error(
        "the kernel does not offer the congestion control {0} to this process: load its module and add it to \
         net.ipv4.tcp_allowed_congestion_control, or choose another --congestion"
    )]
    CongestionNotOffered(&'static str),
    #[error("--broker-set {0} would change only a part of the comparison: use --congestion")]
    CongestionBySetting(String),
    #[error(
        "{window} frames of {size} on {lanes} lanes are more than the {max} that may be on their way: give fewer --windows"
    )]
    TooMuch { window: usize, size: String, lanes: u8, max: String },
}

impl TransportsArgs {
    fn layers(&self, altered: bool) -> Result<Vec<Layer>, TransportsError> {
        let raised = format!("quic@{}", chronik_link_quic::Options::default().mtu_bytes);
        let all = ["tcp+tls", "grpc+tls", "quic", "tcp", "grpc", &raised];
        let count = if self.comparing.quick { 4 } else { all.len() - usize::from(altered) };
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
            Level::Cluster => reported.to_owned(),
            Level::Link | Level::Both => format!("{layer} (cluster: {reported})"),
        };
        match layer.congestion.filter(|_| self.congestion.len() > 1) {
            Some(congestion) => format!("{name}/{}", congestion.name()),
            None => name,
        }
    }

    fn cases(&self, per_second: f64) -> Result<Vec<LinkCase>, TransportsError> {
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
        Ok(if self.level == Level::Cluster { Vec::new() } else { links::cases(&extent) })
    }
}

/// What one turn measures.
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

pub fn run(args: &TransportsArgs) -> Result<(), BenchError> {
    let (link, quick) = (Link { delay: args.link_delay, loss: args.link_loss }, args.comparing.quick);
    let no_network = network::enter(link, args.comparing.drawn())?;
    let settling = WARM_UP_ROUND_TRIPS * link.round_trip().as_secs_f64();
    let comparing =
        if quick { args.comparing.clone().or(1, SECONDS_QUICK.max(2.0 * settling)) } else { args.comparing.clone() };
    let run = comparing.begin(Ending::AtOnce)?;
    let rate = args.rate.unwrap_or_else(|| lag::rate_that_holds().min(if quick { RATE_QUICK_MAX } else { RATE_MAX }));
    let (layers, cases) = (args.layers(link.is_altered())?, args.cases(rate)?);
    let place = broker::directory(None)?;
    let turns = Turns {
        certs: place.path(),
        ends: network::ends(),
        warm_up_seconds: WARM_UP_SECONDS + settling,
        seconds: comparing.seconds(),
    };
    certs::make(turns.certs, &NODES)?;
    let cluster = (args.level != Level::Link)
        .then(|| cluster::Cases::new(&args.cluster, rate, turns.warm_up_seconds, turns.seconds, quick));
    let cluster = cluster.transpose()?;
    let label = |layer: &Layer| cluster.as_ref().map_or_else(|| Ok(layer.label()), |it| it.label(*layer, turns.certs));
    let labels = layers.iter().map(label).collect::<Result<Vec<_>, _>>()?;
    let names = distinct(layers.iter().zip(&labels).map(|(layer, label)| args.name(*layer, label)).collect());

    let mut notes = notes(&layers, no_network);
    let disturbable = network::disturbable(link, comparing.drawn());
    let disturbable =
        disturbable.inspect_err(|why| notes.push(format!("Outages and firewalls were not tried: {why}."))).ok();
    let mut works: Vec<Work<'_>> = cases.iter().map(Work::Link).collect();
    if let Some(ends) = disturbable.filter(|_| args.level != Level::Cluster) {
        works.extend(DisturbedCase::all(quick).iter().map(|case| Work::Disturbed(*case, ends)));
    }
    works.extend(cluster.iter().map(Work::Cluster));
    works.extend(
        cluster.as_ref().zip(disturbable).filter(|_| !quick).map(|(cluster, ends)| Work::Firewall(cluster, ends)),
    );
    let groups: Vec<CaseGroup> = works.iter().map(Work::group).collect();
    let decision = decision(&groups, &layers, &labels, &names);
    let conditions = conditions(&layers, link, rate, cluster.as_ref());
    let subject = Subject { benchmark: "transports", candidates: names, groups, conditions, notes };
    run.compare(subject, &decision, |group, candidate| {
        // The first candidate must not be slowed down by memory that a hypervisor has taken back.
        memory::touch(0);
        let layer = layers[candidate];
        Ok(match works[group] {
            Work::Link(case) => {
                let mut shown = case.observed(pair::measure(layer, &case.work, turns, None)?, network::is_own());
                shown.facts.extend(layer.datagrams().map(|words| ("datagrams", words)));
                vec![shown]
            }
            Work::Disturbed(case, ends) => vec![case.turn(layer, Turns { ends, ..turns })?],
            #[cfg(not(feature = "librdkafka"))]
            Work::Cluster(_) | Work::Firewall(..) => return Err(cluster::NEEDS_LIBRDKAFKA),
            #[cfg(feature = "librdkafka")]
            Work::Cluster(cluster) => cluster.turn(layer, &labels[candidate], turns.certs)?,
            #[cfg(feature = "librdkafka")]
            Work::Firewall(cluster, ends) => vec![cluster.behind_firewall(layer, ends, turns.certs)?],
        })
    })
}

/// Each column is from the cluster if it was measured, and otherwise from a link.
fn decision(groups: &[CaseGroup], layers: &[Layer], labels: &[String], names: &[String]) -> Decision {
    let column = |(title, sources): (&str, &[(&str, &str)])| {
        let cases = || groups.iter().flat_map(|group| &group.cases);
        let found = sources.iter().find_map(|(part, figure)| {
            let mut of_one_lane = cases().filter(|case| case.name.contains(part) && !case.name.ends_with("lanes"));
            // The last one has the largest frames.
            Some((of_one_lane.next_back()?, figure))
        });
        found.map(|(case, figure)| Column { title: title.into(), case: case.name.clone(), figure: (*figure).into() })
    };
    let columns: [(&str, &[(&str, &str)]); 6] = [
        ("throughput", &[("produce, acks=all", cluster::THROUGHPUT.name), (" × ", links::THROUGHPUT.name)]),
        ("processor time", &[("produce, acks=all", cluster::CPU.name), (" × ", links::CPU.name)]),
        ("latency, p99", &[("latency, acks=all", "acknowledged p99"), ("round trips of 256 B", "round trip p99")]),
        ("catch-up", &[("catch-up", cluster::CATCH_UP.name)]),
        ("failover", &[("failover", cluster::FAILOVER.name)]),
        ("recovery after an outage", &[("outage", disturbed::RECOVERY.name)]),
    ];
    // Candidates whose nodes use something else do not show the cost of encryption.
    let all = || {
        layers
            .iter()
            .zip(labels)
            .zip(names)
            .filter(|((layer, label), _)| layer.label() == **label)
            .map(|((layer, _), name)| (*layer, name))
    };
    let encryption = all().filter(|(layer, _)| !layer.tls).filter_map(|(plain, name)| {
        Some((name.clone(), all().find(|(layer, _)| *layer == Layer { tls: true, ..plain })?.1.clone()))
    });
    Decision { columns: columns.into_iter().filter_map(column).collect(), encryption: encryption.collect() }
}

fn conditions(layers: &[Layer], link: Link, rate: f64, cluster: Option<&cluster::Cases>) -> Vec<Fact> {
    let mut congestions: Vec<&str> = layers.iter().filter_map(|layer| layer.congestion).map(Congestion::name).collect();
    congestions.dedup();
    let mut facts = vec![
        Fact::new("encrypted", "quic, and names with +tls: TLS 1.3, certificates of both ends"),
        Fact::new("link", if link.is_altered() { format!("{link}, {}", network::by()) } else { link.to_string() }),
        Fact::new(
            "lanes",
            "tcp: a connection each; grpc: a call each, on a connection of its own; quic: a stream each of one connection",
        ),
        Fact::new("congestion control", format!("{}, for all transports", congestions.join(" and "))),
        Fact::new("rate for latencies", format!("{rate} a second (--rate)")),
    ];
    facts.extend(cluster.into_iter().flat_map(cluster::Cases::conditions));
    facts
}

fn notes(layers: &[Layer], no_network: Option<String>) -> Vec<String> {
    let mut notes = vec![
        format!(
            "Compare encrypted transports with encrypted ones; QUIC is always encrypted. `quic` has datagrams of {ETHERNET_MTU_BYTES} bytes, \
             which every Ethernet carries."
        ),
        "System calls are not counted, because the kernel reports those on sockets only to tracers.".to_owned(),
    ];
    for layer in layers.iter().filter(|layer| layer.needs_jumbo()) {
        notes.push(format!("`{layer}` uses datagrams that only loopback and jumbo frames support."));
    }
    match no_network {
        Some(why) => notes.push(format!(
            "Bytes on the wire are unknown: there is no separate network, and other programs use this loopback too ({why})."
        )),
        None => notes.push(
            "Bytes on the wire are those of the link's device, headers and acknowledgements included; what the kernel would cut \
             into several packets counts as one."
                .to_owned(),
        ),
    }
    notes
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
