//! The bytes between racks, and the leaders outside their preferred racks.

use super::Families;
use chronik_runtime::metrics::Snapshot;
use std::fmt;

pub(super) fn encode(snapshot: &Snapshot, out: &mut Families<'_>) -> fmt::Result {
    let series = snapshot.rack_bytes.iter().map(|it| {
        let traffic = ("traffic", it.traffic.as_str());
        ([traffic, ("from", it.from.as_str()), ("to", it.to.as_str()), ("racks", it.racks())], it.bytes)
    });
    let help = "Bytes of replication that this node has received, and of records that it has sent to consumers";
    out.counters("chronik_rack_bytes", help, series)?;
    let help = "Partitions led here whose topics prefer other racks";
    out.gauge("chronik_leaders_outside_racks", help, snapshot.led_outside_racks)?;
    let help = "Topics whose preferred racks have no node, or only drained ones";
    out.gauge("chronik_topics_with_empty_racks", help, snapshot.topics_with_empty_racks)
}
