//! Why drains, requests for replicas and rebalances cannot finish, in words for operators.

use super::leaving::{VoteMove, next_vote_move};
use super::planner::{Planner, can_receive, incomplete};
use super::rebalance::{NoRebalance, check_undisturbed};
use super::{Need, is_on_drained};
use crate::ids::{LogId, NodeId};
use crate::metadata::cluster_space::Fit;
use crate::metadata::cordons::CORDONED;
use crate::metadata::demotion_reasons::link;
use crate::metadata::image::{Image, Partition};
use crate::metadata::moves::DISK_PERCENT;
use crate::words::{have, named, nodes, retained};
use std::collections::{BTreeMap, BTreeSet};

/// Why a partition does not move.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Cause {
    NoLeader,
    NoTarget,
    /// The nodes that could get a further replica are cordoned.
    Cordoned,
    /// The disks of all targets would pass their limit.
    NoSpace,
    TargetDown,
    TargetFull,
    TargetFailed,
    TargetCutOff,
    /// The new replicas are complete, but with too few others in sync.
    TooFewInSync,
    /// An old replica may have the only copy of records.
    Retained,
}

/// One text for each cause that stops moves, with the remedy. Moves that are only queued are not named.
pub fn blockers(image: &Image, voters: &BTreeSet<NodeId>) -> Vec<String> {
    let planner = Planner::new(image);
    let mut found: BTreeMap<Cause, (Vec<String>, BTreeSet<NodeId>)> = BTreeMap::new();
    for topic in image.topics() {
        let wanted = topic.config.replicas;
        for (number, partition) in (0..).zip(&topic.partitions) {
            let log = LogId { topic: topic.id, partition: number };
            let step = image.rebalancing().0.get(&log);
            let is_planned = step.is_some_and(|step| step.is_running(partition) || step.is_waiting(partition));
            if wanted.is_none() && !is_on_drained(image, partition) && !is_planned {
                continue;
            }
            if let Some((cause, culprits)) = cause(image, &planner, log, partition, wanted) {
                let (partitions, nodes) = found.entry(cause).or_default();
                partitions.push(format!("{}-{number}", topic.name));
                nodes.extend(culprits);
            }
        }
    }
    let texts = found.iter().map(|(cause, (partitions, nodes))| describe(image, *cause, partitions, nodes));
    texts.chain(of_vote(image, voters)).chain(of_rebalance(image)).collect()
}

fn of_rebalance(image: &Image) -> Option<String> {
    image.rebalancing().steps(image).find(|(_, step, state)| step.is_waiting(state))?;
    let why = check_undisturbed(image).err()?;
    matches!(why, NoRebalance::Down(_) | NoRebalance::ReleasesDiffer).then(|| format!("The rebalance waits: {why}."))
}

/// The cause, with the nodes that it is about.
fn cause(
    image: &Image,
    planner: &Planner<'_>,
    log: LogId,
    partition: &Partition,
    wanted: Option<usize>,
) -> Option<(Cause, Vec<NodeId>)> {
    let need = Need::of(image, partition, wanted);
    if need.is_none()
        && !partition.is_reassigning()
        && (partition.leader.is_some() || !image.rebalancing().0.contains_key(&log))
    {
        return None;
    }
    let Some(leader) = partition.leader else {
        let holders = partition.elr.iter().chain(&partition.last_known_leader);
        return Some((Cause::NoLeader, holders.copied().collect()));
    };
    if let Some(need) = need {
        let targets = planner.targets_for(log, partition, &need.leaving);
        if targets.is_empty() {
            let unable = image.staying_brokers().filter(|node| !partition.staying().any(|it| it == *node));
            let (cordoned, others): (Vec<_>, Vec<_>) =
                unable.partition(|node| need.leaving.is_empty() && image.is_cordoned(*node));
            return Some(if cordoned.is_empty() { (Cause::NoTarget, others) } else { (Cause::Cordoned, cordoned) });
        }
        let is_full = targets.iter().all(|(_, fit)| *fit == Fit::No);
        return is_full.then(|| (Cause::NoSpace, targets.iter().map(|(node, _)| *node).collect()));
    }
    if incomplete(partition).next().is_none() {
        let retained = Vec::from_iter(partition.retained_removals());
        if !retained.is_empty() {
            return Some((Cause::Retained, retained));
        }
        let missing = partition.staying().filter(|node| !partition.isr.contains(node));
        return Some((Cause::TooFewInSync, missing.collect()));
    }
    incomplete(partition).find_map(|node| {
        let cause = match image.broker(node).filter(|broker| broker.is_active()) {
            None => Cause::TargetDown,
            Some(_) if !can_receive(image, node) => Cause::TargetFull,
            Some(broker) if !broker.serves(log) => Cause::TargetFailed,
            Some(_) if image.demotion_reasons().cut_links.contains(&link(leader, node)) => Cause::TargetCutOff,
            Some(_) => return None,
        };
        Some((cause, vec![node]))
    })
}

fn describe(image: &Image, cause: Cause, partitions: &[String], culprits: &BTreeSet<NodeId>) -> String {
    let (named, nodes) = (named(partitions), nodes(culprits));
    match cause {
        Cause::NoLeader => format!(
            "{} no leader to copy from. Start {nodes}. If `chronik disk list` shows an offline disk, put it back or give it up. \
             If those records are lost, delete the topic, or elect another replica with `kafka-leader-election.sh --election-type unclean`.",
            have(partitions)
        ),
        Cause::NoTarget if culprits.is_empty() => {
            format!(
                "{named} cannot get another replica: all registered nodes have one, or are drained. Start or add a node."
            )
        }
        Cause::NoTarget => format!(
            "{named} cannot get another replica: all nodes without one are down or full. Start {nodes} or free up space \
             there, or add a node."
        ),
        Cause::Cordoned => format!(
            "{named} cannot get another replica: all disks of {nodes} are cordoned. Run `chronik broker configure --node {} \
             --reset {CORDONED}`, or add a node.",
            culprits.first().map_or(0, |node| node.0)
        ),
        Cause::NoSpace => format!(
            "{named} cannot get another replica: it would fill the disk of {nodes} beyond {} %. Free up space there, add a \
             node, or raise the limit with `chronik broker configure {DISK_PERCENT}=PERCENT`.",
            image.disk_percent()
        ),
        Cause::TargetDown => format!("{named} cannot be copied to a node that is down. Start or drain {nodes}."),
        Cause::TargetFull => format!("{named} cannot be copied to a full disk. Free up space on {nodes}."),
        Cause::TargetFailed => {
            format!("{named} cannot be copied: the new replica has failed. The log of {nodes} says why.")
        }
        Cause::TargetCutOff => format!(
            "{named} cannot be copied: the leader has no replication connection to {nodes}. `chronik cluster \
             check-links` tests the network."
        ),
        Cause::Retained => format!("{} {}", retained::what(partitions, culprits), retained::REMEDY),
        Cause::TooFewInSync => format!(
            "{named} would have fewer in-sync replicas than min.insync.replicas, or only one. Bring {nodes} back in \
             sync, or drain what is lost."
        ),
    }
}

fn of_vote(image: &Image, voters: &BTreeSet<NodeId>) -> Option<String> {
    match next_vote_move(image, voters)? {
        VoteMove::Give(node) => (!image.is_active(node))
            .then(|| format!("Node {node} is to get the vote of a drained node, but is down. Start or drain it.")),
        VoteMove::Take(node) => {
            let others = voters.iter().copied().filter(|voter| *voter != node);
            let (up, down): (BTreeSet<NodeId>, BTreeSet<NodeId>) = others.partition(|voter| image.is_active(*voter));
            (up.len() <= down.len()).then(|| {
                format!("Node {node} keeps its vote: the other running voters are no majority. Start {}.", nodes(&down))
            })
        }
    }
}
