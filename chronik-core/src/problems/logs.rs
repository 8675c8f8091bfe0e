//! The logs that nodes do not serve or cannot maintain.

use super::words::have;
use super::{Facts, Kind, Problem};
use crate::ids::NodeId;
use crate::metadata::engines::BUILT_IN;
use std::collections::BTreeMap;
use std::time::Duration;

/// A replica whose maintenance has failed for this time is reported.
pub const MAINTENANCE_FAILING_MAX: Duration = Duration::from_mins(1);

/// Logs, each with its name and the reason.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogFacts {
    /// Replicas whose logs stay closed until an operator acts, as in `orders-3`.
    pub refused: Vec<(String, String)>,
    /// Logs that the metadata does not name, by their ids.
    pub strays: Vec<(String, String)>,
    pub plugins: Vec<MissingPlugin>,
    /// Replicas that keep failing to delete old records or to save a checkpoint.
    #[doc(hidden)]
    pub unmaintained: Vec<(String, String)>,
    /// `limits.producers_memory_bytes` is used up.
    #[doc(hidden)]
    pub refuses_producers: bool,
}

/// A storage plug-in that replicas of this node need.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MissingPlugin {
    pub name: String,
    pub why: String,
    /// Its process has ended, and the node starts it again.
    pub is_restarting: bool,
    /// The replicas, as in `orders-3`.
    pub partitions: Vec<String>,
}

/// The logs that a node has reported as offline.
pub(super) fn find_offline(facts: &Facts<'_>, node: NodeId, found: &mut Vec<Problem>) {
    let Some(broker) = facts.image.broker(node).filter(|broker| facts.has_controller() && !broker.fenced) else {
        return;
    };
    let mut counts = BTreeMap::<Option<&str>, usize>::new();
    for log in facts.image.failed_logs(broker) {
        let engine = facts.image.topic_by_id(log.topic).map(|topic| topic.config.storage.as_str());
        *counts.entry(engine.filter(|engine| ![BUILT_IN, "memory"].contains(engine))).or_default() += 1;
    }
    for (plugin, count) in counts {
        let (what, todo) = match plugin {
            None => (
                format!("{count} logs have failed on node {node}."),
                "Look at its disks with `chronik disk list`. The log of the node names the partitions and the reason. They are \
                 reopened automatically when the disk accepts writes. For a missing or damaged log, it names the remedy. If reads \
                 keep failing and other nodes lead all its partitions, replace the disk. For a further disk, then run `chronik disk \
                 replace`. Only for the disk of the data directory, start the node with an empty data directory.",
            ),
            Some(name) if node == facts.node && facts.logs.plugins.iter().any(|plugin| plugin.name == name) => continue,
            Some(name) => (
                format!("{count} logs in the storage plug-in {name} are offline on node {node}."),
                "The plug-in may be missing there, or it has failed. The status and the log of that node give the reason.",
            ),
        };
        found.push(Problem::new(Kind::LogsFailed, true, what, todo));
    }
}

pub(super) fn find(facts: &Facts<'_>, found: &mut Vec<Problem>) {
    let (node, LogFacts { refused, strays, plugins, unmaintained, refuses_producers }) = (facts.node, &facts.logs);
    if let Some((_, why)) = unmaintained.first() {
        let names: Vec<String> = unmaintained.iter().map(|(name, _)| name.clone()).collect();
        let what =
            format!("{} failed to delete old records or to save a checkpoint on node {node}: {why}.", have(&names));
        found.push(Problem::of(Kind::MaintenanceFails, false, what));
    }
    if *refuses_producers {
        let what = format!(
            "Node {node} refuses new producers: those of the last 15 minutes use all of limits.producers_memory_bytes."
        );
        found.push(Problem::of(Kind::TooManyProducers, true, what));
    }
    for MissingPlugin { name, why, is_restarting, partitions } in plugins {
        let (state, todo) = match is_restarting {
            true => ("does not run", "The node starts it again. The node's log has the messages of the plug-in."),
            false => (
                "is missing",
                "Configure the plug-in in [[storage.plugins]], and restart the node. With isolation = \"process\", a reload is \
                 enough. If the plug-in will not return, see the manual's page on recovery.",
            ),
        };
        let what =
            format!("The storage plug-in {name} {state} on node {node}. {} no log there: {why}.", have(partitions));
        found.push(Problem::new(Kind::LogsFailed, true, what, todo));
    }
    if let Some((_, why)) = refused.first() {
        let names: Vec<String> = refused.iter().map(|(name, _)| name.clone()).collect();
        let what = format!("{} no usable log on node {node}: {why}.", have(&names));
        found.push(Problem::of(Kind::LogsFailed, true, what));
    }
    if let Some((id, why)) = strays.first() {
        let what = match strays.len() {
            1 => format!("Node {node} keeps the log {id}, which the metadata does not name: {why}."),
            count => format!("Node {node} keeps {count} logs that the metadata does not name. One is {id}: {why}."),
        };
        found.push(Problem::of(Kind::StrayLogs, false, what));
    }
}
