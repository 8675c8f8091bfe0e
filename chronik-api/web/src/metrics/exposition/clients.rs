//! The connections by the software of their clients.

use super::{Families, worst};
use chronik_runtime::metrics::Snapshot;
use std::fmt;

/// The maximum number of series. Clients choose two of the labels.
const SERIES_MAX: usize = 200;

pub(super) fn encode(snapshot: &Snapshot, out: &mut Families<'_>) -> fmt::Result {
    let (shown, omitted) = worst(&snapshot.connections_by_software, SERIES_MAX, |(_, count)| **count);
    let series = shown.into_iter().map(|([listener, software, version], count)| {
        ([("listener", listener.as_str()), ("software", software.as_str()), ("version", version.as_str())], *count)
    });
    out.gauges("chronik_client_connections", "Open Kafka connections, by the software of their clients", series)?;
    out.gauge("chronik_client_versions_omitted", "Versions of clients too many to be shown one by one", omitted)
}
