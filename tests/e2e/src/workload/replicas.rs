//! Compares the batches on the nodes' disks.

use super::PARTITIONS;
use crate::broker::binary;
use crate::cluster::Cluster;
use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::path::PathBuf;
use std::process::Command;

/// Stops all nodes in order and compares the replicas of each partition.
pub fn replicas_are_the_same(cluster: &mut Cluster) {
    let data = Vec::from_iter(cluster.ids().map(|id| cluster.data(id)));
    replicas_are_the_same_on(cluster, |id| vec![data[id - 1].clone()]);
}

/// The same for nodes with these disks. No log may be on two disks of a node.
pub fn replicas_are_the_same_on(cluster: &mut Cluster, disks: impl Fn(usize) -> Vec<PathBuf>) {
    cluster.wait("all replicas are in sync", Cluster::is_whole);
    for id in cluster.ids() {
        // Each node transfers its leaderships when it stops. The last node has no other node to transfer them to.
        cluster.terminate(id);
    }
    let dump = |id: usize| {
        let mut logs = BTreeMap::new();
        let entries = disks(id).into_iter().flat_map(|disk| std::fs::read_dir(disk.join("logs")).expect("the logs"));
        for entry in entries.flatten().filter(|entry| entry.path().is_dir()) {
            let mut command = Command::new(binary());
            command.args(["log", "dump", "--json", "--records"]).arg(entry.path());
            let shown = command.output().expect("it runs");
            let batches = String::from_utf8_lossy(&shown.stdout).lines().filter_map(batch).collect::<Vec<_>>();
            assert!(logs.insert(entry.file_name(), batches).is_none(), "node {id} has {:?} twice", entry.file_name());
        }
        logs
    };
    let mut first = dump(1);
    for id in cluster.ids().skip(1) {
        let other = dump(id);
        // Every replica of the test's topic is on all nodes. Logs of other topics may be on some nodes only, and are
        // left out.
        first.retain(|log, _| other.contains_key(log));
        for (log, batches) in &first {
            let (mut batches, mut others) = (&batches[..], &other[log][..]);
            if is_of_coordinators(log, &first) {
                // Coordinators trim their logs after a snapshot. A replica may still have older batches in its first segment.
                let start = [batches, others].iter().filter_map(|all| Some(all.first()?.0)).max().unwrap_or(0);
                for all in [&mut batches, &mut others] {
                    *all = &all[all.partition_point(|(offset, _)| *offset < start)..];
                }
            }
            let differs = batches.iter().zip(others).find(|(one, other)| one != other);
            assert!(differs.is_none(), "log {log:?} of nodes 1 and {id}: {differs:?}");
            assert_eq!(batches.len(), others.len(), "log {log:?} of nodes 1 and {id}");
        }
    }
    let filled = first.values().filter(|batches| !batches.is_empty()).count();
    assert!(filled >= PARTITIONS as usize, "{filled} logs");
}

/// Directories are named `TOPIC ID-PARTITION`. Only the topics of the coordinators have a partition 49.
fn is_of_coordinators<T>(log: &OsStr, all: &BTreeMap<OsString, T>) -> bool {
    let topic = log.to_str().and_then(|name| name.split('-').next()).unwrap_or_default();
    all.contains_key(OsStr::new(&format!("{topic}-49")))
}

/// A batch from the output of the command, with its offset, and without its position in the file: replicas start new segments at
/// different offsets.
fn batch(line: &str) -> Option<(i64, String)> {
    // The records are compared as text: parsing a million of them takes long.
    let (head, records) = line.strip_suffix('}').map(|line| line.split_once(",\"records\":").unwrap_or((line, "")))?;
    let mut shown: serde_json::Value = serde_json::from_str(&format!("{head}}}")).expect("JSON");
    let fields = shown.as_object_mut()?;
    fields.remove("position")?;
    Some((shown["base_offset"].as_i64()?, shown.to_string() + records))
}
