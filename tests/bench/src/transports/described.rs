//! What the report says besides the figures: the first table, the conditions and the notes.

use super::layer::{Congestion, ETHERNET_MTU_BYTES, Layer};
use super::{cluster, costs, disturbed, links, paths};
use crate::comparison::Fact;
use crate::comparison::decision::{Column, Decision};
use crate::comparison::sweep::{Curve, Sweep};
use crate::network::{self, Link, meter};
use crate::runner::CaseGroup;

/// Parts of the names of the cases with bulk data, in the order of preference.
const BULK_CASES: [&str; 3] = ["one partition", "produce, acks=all", " × "];

/// Each column is from the cluster if it was measured, and otherwise from a link.
fn columns(groups: &[CaseGroup], link: Link, is_loopback: bool, has_store: bool) -> Vec<Column> {
    let column = |title: &str, sources: &[(&str, &str)]| {
        let cases = || groups.iter().flat_map(|group| &group.cases);
        let found = sources.iter().find_map(|(part, figure)| {
            let mut of_one_lane = cases().filter(|case| case.name.contains(part) && !case.name.contains(" lanes"));
            // The last one has the largest frames.
            Some((of_one_lane.next_back()?, figure))
        });
        found.map(|(case, figure)| Column { title: title.into(), case: case.name.clone(), figure: (*figure).into() })
    };
    let [partition, produce, bulk] = BULK_CASES;
    let of_bulk = |title, figure| column(title, &BULK_CASES.map(|case| (case, figure)));
    let of_costs = |figure| column(figure, &[(partition, figure), (produce, figure)]).filter(|_| has_store);
    let has_bottleneck = link.bandwidth.is_some();
    let lost = if has_bottleneck { meter::DROPPED } else { paths::LOST };
    let columns = [
        of_bulk("throughput", cluster::THROUGHPUT.name),
        column(
            "processor time",
            &[(partition, cluster::CPU.name), (produce, cluster::CPU.name), (bulk, links::CPU.name)],
        ),
        column("bandwidth used", &[(partition, meter::USED.name), (bulk, meter::USED.name)]).filter(|_| has_bottleneck),
        of_bulk("packets lost", lost.name).filter(|_| !is_loopback),
        of_bulk("round trip under load", paths::ROUND_TRIP.name).filter(|_| !is_loopback),
        of_bulk("competing flow", meter::COMPETITOR.name).filter(|_| link.has_competitor),
        of_costs(costs::SHARE.name),
        of_costs(costs::MONTHLY.name),
        of_costs(costs::OF_TERABYTE.name),
        column(
            "latency, p99",
            &[("latency, acks=all", "acknowledged p99"), ("round trips of 256 B", "round trip p99")],
        ),
        column("catch-up", &[("catch-up", cluster::CATCH_UP.name)]),
        column("failover", &[("failover", cluster::FAILOVER.name)]),
        column("recovery after an outage", &[("outage", disturbed::RECOVERY.name)]),
    ];
    columns.into_iter().flatten().collect()
}

pub fn decision(groups: &[CaseGroup], link: Link, layers: &[Layer], labels: &[String], names: &[String]) -> Decision {
    // Candidates whose nodes use something else do not show the cost of encryption.
    let all = || {
        layers
            .iter()
            .zip(labels)
            .zip(names)
            .filter(|((layer, label), _)| layer.label() == **label)
            .map(|((layer, _), name)| (*layer, name))
    };
    let columns = columns(groups, link, !link.is_altered(), layers.iter().any(|layer| layer.via_store));
    let has_costs = columns.first().is_some_and(|column| column.figure == cluster::THROUGHPUT.name);
    let encryption = all().filter(|(layer, _)| has_costs && !layer.tls).filter_map(|(plain, name)| {
        Some((name.clone(), all().find(|(layer, _)| *layer == Layer { tls: true, ..plain })?.1.clone()))
    });
    Decision { encryption: encryption.collect(), columns, ..Decision::default() }
}

/// The columns of a run without a sweep become curves, and the table has the first of them for each value. `groups` has the same
/// cases for each value.
pub fn decision_of_sweep(groups: &[CaseGroup], link: Link, sweep: &network::Sweep) -> Decision {
    let (property, values) = (sweep.property.clone(), sweep.values());
    let of_values = groups.chunks((groups.len() / values.len()).max(1));
    let of_values: Vec<Vec<Column>> = of_values.map(|groups| columns(groups, link, false, false)).collect();
    let curve = |(at, first): (usize, &Column)| Curve {
        title: first.title.clone(),
        points: of_values.iter().filter_map(|columns| columns.get(at).cloned()).collect(),
    };
    let curves: Vec<Curve> = of_values.iter().take(1).flatten().enumerate().map(curve).collect();
    let titled = |(point, value): (&Column, &String)| Column {
        title: format!("{}, {property} {value}", point.title),
        ..point.clone()
    };
    let columns = curves.iter().take(1).flat_map(|curve| &curve.points).zip(&values).map(titled).collect();
    Decision { columns, sweep: Some(Sweep { property, values, curves, is_of_latencies: false }), ..Decision::default() }
}

/// An algorithm is the same for all transports only if Linux and quinn implement the same specification.
fn congestion_control(layers: &[Layer]) -> String {
    let mut congestions: Vec<Congestion> = layers.iter().filter_map(|layer| layer.congestion).collect();
    congestions.dedup();
    let words = |congestion: Congestion| match congestion {
        Congestion::Bbr => {
            "bbr is not the same for all: TCP and gRPC use that of Linux, QUIC an experimental one of quinn".into()
        }
        other => format!("{} for all transports", other.name()),
    };
    congestions.into_iter().map(words).collect::<Vec<String>>().join("; ")
}

pub fn conditions(layers: &[Layer], links: &[Link], rate: f64, cluster: Option<&cluster::Cases>) -> Vec<Fact> {
    let link = match links {
        [link] if !link.is_altered() => link.to_string(),
        [link] => format!("{link}, {}", network::by()),
        _ => format!("from {} to {}, {}", links[0], links[links.len() - 1], network::by()),
    };
    let mut facts = vec![
        Fact::new("encrypted", "quic, and names with +tls: TLS 1.3, certificates of both ends"),
        Fact::new("link", link),
        Fact::new(
            "lanes",
            "tcp: a connection each; grpc: a call each, on a connection of its own; quic: a stream each of one connection",
        ),
        Fact::new(
            "codecs",
            "grpc: tonic (brokers before 0.3.0 have only direct); grpc-direct: direct, with fewer copies",
        ),
        Fact::new("congestion control", congestion_control(layers)),
        Fact::new("rate for latencies", format!("{rate} a second (--rate)")),
    ];
    facts.extend(cluster.into_iter().flat_map(cluster::Cases::conditions));
    facts
}

pub fn notes(layers: &[Layer], no_network: Option<String>) -> Vec<String> {
    let mut notes = vec![
        format!(
            "Compare encrypted transports with encrypted ones; QUIC is always encrypted. `quic` has datagrams of {ETHERNET_MTU_BYTES} bytes, \
             which every Ethernet carries."
        ),
        "The kernel implements the congestion control of TCP and gRPC, and the library quinn that of QUIC. Their starts and their \
         pacing differ, also with the same algorithm."
            .to_owned(),
        "System calls are not counted, because the kernel reports those on sockets only to tracers.".to_owned(),
    ];
    if network::is_relayed() {
        notes.push(
            "The processor time of the device that relays the packets does not count for the transports.".to_owned(),
        );
    }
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
    fn bbr_is_not_called_the_same_for_all_transports() {
        let with = |congestion| Layer { congestion: Some(congestion), .."quic".parse().expect("a transport") };
        assert_eq!(congestion_control(&[with(Congestion::Cubic); 2]), "cubic for all transports");
        let both = congestion_control(&[with(Congestion::Cubic), with(Congestion::Bbr)]);
        assert!(both.starts_with("cubic for all transports; bbr is not the same for all"), "{both}");
    }
}
