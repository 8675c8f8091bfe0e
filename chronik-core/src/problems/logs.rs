//! The logs that nodes do not serve or cannot maintain.

use super::remedy::{Defect, TOPICS_MAX};
use super::{Facts, Kind, Problem, Remedy};
use crate::ids::{LogId, NodeId};
use crate::metadata::engines::BUILT_IN;
use crate::words::have;
use std::collections::{BTreeMap, BTreeSet};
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
    pub unmaintained: Vec<(String, String)>,
    /// `limits.producers_memory_bytes` is used up.
    pub refuses_producers: bool,
    /// What decides the remedies of `refused`, in the same order.
    pub refusals: Vec<RefusedLog>,
}

/// Why no retry can open a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unusable {
    Missing,
    /// Its records may be in an engine that the node lacks.
    LacksEngine,
    /// It is not the log of this replica.
    Stray,
    Damaged,
    /// The log of its leader is damaged, too, so it is not filled again.
    DamagedLikeLeader,
    /// It may have the last copy of records, and its engine cannot keep it beside a new log.
    CannotSetAside,
    Other,
}

/// A replica whose log stays closed until an operator acts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RefusedLog {
    pub log: LogId,
    pub topic: String,
    pub why: Unusable,
    /// `--serve-copy` truncates a damaged end of this log.
    pub can_give_up_end: bool,
}

/// The remedies for the first log. They also name the topics of other logs with the same remedies.
fn remedies_for_refused(facts: &Facts<'_>, all: &[RefusedLog]) -> Vec<Remedy> {
    let node = facts.node;
    let case = |it: &RefusedLog| {
        let state = facts.image.partition(it.log.topic, it.log.partition);
        let has_log = |other: &NodeId| *other != node && !facts.is_offline(*other, it.log);
        let needs_election = state.is_some_and(|state| state.leader.is_none() && state.replicas.iter().any(has_log));
        let has_leader = state.and_then(|state| state.leader).is_some_and(|leader| leader != node);
        // Otherwise the node lets the controller stop counting on it.
        let cannot_leave = matches!(it.why, Unusable::Missing | Unusable::LacksEngine);
        let is_counted_on = cannot_leave && state.is_some_and(|state| state.depends_on(node));
        let complete = state.iter().flat_map(|state| state.isr.iter().chain(&state.elr)).copied();
        let is_stopped = |other: &NodeId| facts.image.broker(*other).is_some_and(|broker| broker.fenced);
        let stopped = BTreeSet::from_iter(complete.filter(|other| has_log(other) && is_stopped(other)));
        (it.why, it.can_give_up_end, needs_election, has_leader, is_counted_on, stopped)
    };
    let Some(first) = all.first() else { return vec![Remedy::inspect(Kind::LogsFailed.remedy())] };
    let (why, can_give_up_end, needs_election, has_leader, is_counted_on, stopped) = case(first);
    let mut topics = BTreeSet::new();
    for alike in all.iter().filter(|it| case(it) == case(first)) {
        if topics.len() < TOPICS_MAX {
            topics.insert(alike.topic.clone());
        }
    }
    let mut remedies = vec![match why {
        Unusable::LacksEngine => Remedy::ConfigurePlugin { node },
        Unusable::CannotSetAside => {
            let log = first.log.to_string();
            return vec![Remedy::MoveLogAway { node, log: log.clone() }, Remedy::DeleteLog { node, log }];
        }
        Unusable::Other => return vec![Remedy::inspect(Kind::LogsFailed.remedy())],
        _ => Remedy::PutFilesBack { node },
    }];
    if has_leader && is_counted_on {
        remedies
            .push(Remedy::wait("Otherwise the node fills the log again when min.insync.replicas others are in sync."));
        remedies.push(Remedy::LowerMinInSync { topics: topics.clone() });
    } else if has_leader && why == Unusable::DamagedLikeLeader {
        remedies.push(Remedy::wait(
            "The log of its leader is damaged, too. The node fills this one when that is repaired.",
        ));
    } else if has_leader {
        remedies.push(Remedy::wait("Otherwise the node fills the log again from an intact leader."));
    } else if needs_election && !stopped.is_empty() {
        // No loss is needed while a replica with all committed records is only stopped.
        remedies.push(Remedy::Start { nodes: stopped, needed: super::remedy::Needed::HasRecords });
        return remedies;
    } else if needs_election {
        remedies.push(Remedy::ElectUnclean { topics: topics.clone() });
    }
    match why {
        Unusable::Stray | Unusable::DamagedLikeLeader => {
            remedies.push(Remedy::MoveLogAway { node, log: first.log.to_string() })
        }
        _ if has_leader => {}
        Unusable::Damaged if can_give_up_end => {
            remedies.extend([Remedy::ServeCopy { node, topics }, Remedy::RestoreBackup]);
        }
        Unusable::Damaged => remedies.push(Remedy::RestoreBackup),
        _ => remedies.push(Remedy::ServeCopy { node, topics }),
    }
    remedies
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
        let (what, remedies) = match plugin {
            None => (
                format!("{count} logs have failed on node {node}."),
                vec![
                    Remedy::inspect(
                        "Look at its disks with `chronik disk list`. The log of the node names the partitions and the reason. \
                         They are reopened automatically when the disk accepts writes.",
                    ),
                    Remedy::ExchangeDisk { node: Some(node), defect: Defect::Unreadable },
                ],
            ),
            Some(name) if node == facts.node && facts.logs.plugins.iter().any(|plugin| plugin.name == name) => continue,
            Some(name) => (
                format!("{count} logs in the storage plug-in {name} are offline on node {node}."),
                vec![Remedy::inspect(
                    "The plug-in may be missing there, or it has failed. The status and the log of that node give the reason.",
                )],
            ),
        };
        found.push(Problem::with_remedies(Kind::LogsFailed, true, what, remedies));
    }
}

pub(super) fn find(facts: &Facts<'_>, found: &mut Vec<Problem>) {
    let (node, LogFacts { refused, strays, plugins, unmaintained, refuses_producers, refusals }) =
        (facts.node, &facts.logs);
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
        let (state, remedy) = match is_restarting {
            true => (
                "does not run",
                Remedy::wait("The node starts it again. The node's log has the messages of the plug-in."),
            ),
            false => ("is missing", Remedy::ConfigurePlugin { node }),
        };
        let what =
            format!("The storage plug-in {name} {state} on node {node}. {} no log there: {why}.", have(partitions));
        found.push(Problem::with_remedies(Kind::LogsFailed, true, what, [remedy]));
    }
    if let Some((_, why)) = refused.first() {
        let names: Vec<String> = refused.iter().map(|(name, _)| name.clone()).collect();
        let what = format!("{} no usable log on node {node}: {why}.", have(&names));
        found.push(Problem::with_remedies(Kind::LogsFailed, true, what, remedies_for_refused(facts, refusals)));
    }
    if let Some((id, why)) = strays.first() {
        let what = match strays.len() {
            1 => format!("Node {node} keeps the log {id}, which the metadata does not name: {why}."),
            count => format!("Node {node} keeps {count} logs that the metadata does not name. One is {id}: {why}."),
        };
        let remedies = [
            Remedy::inspect("The node's log lists them. Check that the node has the right data directory."),
            Remedy::MoveLogAway { node, log: id.clone() },
            Remedy::DeleteLog { node, log: id.clone() },
        ];
        found.push(Problem::with_remedies(Kind::StrayLogs, false, what, remedies));
    }
}
