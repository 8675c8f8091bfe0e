//! The metrics of each disk of a node.

use super::{Families, Series};
use chronik_core::problems::disks::DiskFacts;
use chronik_runtime::metrics::Snapshot;
use chronik_wire::operations::disks::Disk;
use std::fmt;

pub(super) fn encode(Snapshot { disks, findings, .. }: &Snapshot, out: &mut Families<'_>) -> fmt::Result {
    let values: [Series<Disk, Option<u64>>; 6] = [
        ("chronik_disk_bytes", "Size of the disk's file system", |disk| disk.total_bytes),
        ("chronik_disk_free_bytes", "Free space on it", |disk| disk.free_bytes),
        ("chronik_disk_log_bytes", "Bytes the logs on the disk occupy", |disk| Some(disk.log_bytes)),
        ("chronik_disk_replicas", "Replicas on the disk, online or not", |disk| Some(disk.replicas as u64)),
        ("chronik_disk_moves", "Replicas that move from the disk to another one", |disk| Some(disk.moves_out as u64)),
        ("chronik_disk_cordoned", "1 if the disk gets no new replicas", |disk| Some(disk.is_cordoned.into())),
    ];
    for (name, help, value) in values {
        out.gauges(name, help, disks.iter().filter_map(|disk| Some(([("disk", disk.path.as_str())], value(disk)?))))?;
    }
    // Only a node with several disks always has these series.
    let problems: [Series<DiskFacts, bool>; 4] = [
        ("chronik_disk_offline", "1 if the node cannot use the disk", DiskFacts::is_offline),
        ("chronik_disk_full", "1 if the disk refuses records", DiskFacts::lacks_space),
        ("chronik_disk_takes_no_replicas", "1 if the disk lacks inodes, or has failed to create a log", |disk| {
            disk.lack_besides_space().is_some()
        }),
        ("chronik_disk_drain_waits", "1 if the drain of the disk cannot advance", |disk| disk.drain_waits.is_some()),
    ];
    for (name, help, has) in problems {
        let series = findings.disks.iter().map(|disk| ([("disk", disk.path.as_str())], u64::from(has(disk))));
        out.gauges(name, help, series)?;
    }
    Ok(())
}
