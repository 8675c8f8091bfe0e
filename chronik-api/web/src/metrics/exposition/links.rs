//! What the transports report about the links of this node, in the direction to the peer. The counters begin with each session.

use super::{Families, Series};
use chronik_runtime::metrics::LinkSample;
use chronik_wire::status::Path;
use prometheus_client::metrics::MetricType;
use std::fmt;

pub(super) fn encode(links: &[LinkSample], out: &mut Families<'_>) -> fmt::Result {
    let all = || {
        links.iter().filter_map(|link| {
            Some(([("plane", link.plane), ("peer", link.peer.as_str()), ("transport", link.transport)], link.path?))
        })
    };
    let mut family = out.seconds("chronik_link_round_trip", "Round trip to another node", MetricType::Gauge)?;
    all().try_for_each(|(labels, path)| {
        family.encode_family(&labels)?.encode_gauge(&(path.round_trip_us as f64 / 1e6))
    })?;
    let help = "Bytes that the congestion control allows in transit to another node";
    out.gauges("chronik_link_window_bytes", help, all().map(|(labels, path)| (labels, path.window_bytes)))?;
    let counters: [Series<Path, u64>; 4] = [
        ("chronik_link_sent_packets", "Packets sent to another node", |it| it.sent_packets),
        ("chronik_link_lost_packets", "Packets to another node that were taken for lost", |it| it.lost_packets),
        ("chronik_link_sent_bytes", "Bytes sent to another node", |it| it.sent_bytes),
        ("chronik_link_retransmitted_bytes", "Bytes sent to another node again", |it| it.retransmitted_bytes),
    ];
    for (name, help, value) in counters {
        out.counters(name, help, all().map(|(labels, path)| (labels, value(&path))))?;
    }
    Ok(())
}
