//! The metrics of drains, rebalances and backups. They come from the metadata, so all nodes report the same values.

use super::Families;
use chronik_runtime::metrics::Snapshot;
use std::fmt;

pub(super) fn encode(snapshot: &Snapshot, out: &mut Families<'_>) -> fmt::Result {
    let moves = snapshot.moves;
    for (name, help, value) in [
        ("chronik_brokers_drained", "Registered brokers that are being emptied, or are empty", moves.brokers_drained),
        ("chronik_drain_replicas_left", "Replicas that have to leave drained brokers", moves.drain_replicas_left),
        ("chronik_rebalance_steps_left", "Steps of the running rebalance that are left", moves.rebalance_steps_left),
        ("chronik_growth_replicas_left", "Replicas that topics have requested and lack", moves.growth_replicas_left),
        ("chronik_partitions_moving", "Partitions whose replicas are being reassigned", moves.partitions_moving),
        ("chronik_moves_blocked", "Causes that stop drains, rebalances and requests for replicas", moves.blockers),
    ] {
        out.gauge(name, help, value)?;
    }
    let age = snapshot.backup_age.map(|age| age.as_secs());
    out.known_gauge("chronik_backup_age_seconds", "Age of the last complete backup; absent if there was none", age)
}
