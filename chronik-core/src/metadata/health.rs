//! Decides whether a cluster is healthy, whether a node may stop, and whether a node that has started is in sync again.
//!
//! The metadata alone cannot tell: a node that has just ended is active and in sync there until it is fenced. So a node counts
//! only if it has also answered just now. **In doubt, the answer is no.**

use super::demotion_reasons::{DemotionReason, DemotionReasons, link};
use super::image::{Image, Partition};
use crate::ids::NodeId;
use crate::words::{have, named, nodes};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// A voter, and the id of the data directory that has the vote.
pub type Voter = (NodeId, [u8; 16]);

/// What a node says about itself.
#[derive(Clone, Debug, Default)]
pub struct NodeAnswer {
    /// Why it serves no clients.
    pub not_ready: Option<String>,
    pub failed_logs: usize,
    /// The nodes with which it has no replication session.
    pub unreachable: BTreeSet<NodeId>,
    /// It has a slow disk, but its replicas outside the in-sync sets have all committed records.
    pub keeps_up: bool,
}

/// Why the cluster cannot rely on a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Trouble {
    Silent,
    /// It is drained and does not answer.
    Drained,
    NotReady(String),
    Inactive,
    /// The metadata does not contain all of its failed logs yet.
    FailedLogs,
    NoSpace,
    /// It differs from its peers in this way.
    DemotionReason(String),
}

impl fmt::Display for Trouble {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Silent | Self::Drained => f.write_str("does not answer: it is stopped, starting or cut off"),
            Self::NotReady(why) => write!(f, "is not ready: {why}"),
            Self::Inactive => f.write_str("is fenced or stopping"),
            Self::FailedLogs => f.write_str("has logs that have failed"),
            Self::NoSpace => f.write_str("has a full disk"),
            Self::DemotionReason(text) => write!(f, "should not lead: {text}"),
        }
    }
}

/// The nodes of a cluster at one moment.
#[derive(Clone, Debug, Default)]
pub struct Survey {
    /// All nodes, each with its trouble.
    pub nodes: BTreeMap<NodeId, Option<Trouble>>,
    /// Each voter, and whether its node runs with the data directory that has the vote.
    pub voters: Vec<(NodeId, bool)>,
    /// Pairs of nodes without a replication session, the lower id first.
    pub cut_links: BTreeSet<(NodeId, NodeId)>,
    /// The nodes with a slow disk that keep up. They join an in-sync set as soon as it needs them.
    pub slow_disks: BTreeSet<NodeId>,
}

/// A partition, as the decisions need it.
#[derive(Clone, Copy, Debug)]
pub struct Replicas<'a> {
    /// The name for messages.
    pub topic: &'a str,
    pub number: i32,
    pub state: &'a Partition,
    /// See [`Partition::in_sync_min`].
    pub in_sync_min: usize,
}

/// Why the answer is no.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reason {
    /// For scripts. The manual lists all of them.
    pub name: &'static str,
    pub text: String,
}

impl Reason {
    /// The state of the cluster is not known for certain.
    pub fn unknown_state(text: impl Into<String>) -> Self {
        Self { name: "unknown_state", text: text.into() }
    }
}

/// All partitions, those of internal topics last. `shown` gives the name of a topic for messages.
pub fn replicas<'a>(image: &'a Image, shown: &dyn Fn(&'a str) -> &'a str) -> Vec<Replicas<'a>> {
    let mut topics: Vec<_> = image.topics().collect();
    topics.sort_by_key(|topic| topic.internal);
    let mut all = Vec::new();
    for topic in topics {
        let name = shown(&topic.name);
        for (number, state) in (0..).zip(&topic.partitions) {
            all.push(Replicas { topic: name, number, state, in_sync_min: state.in_sync_min(&topic.config) });
        }
    }
    all
}

impl Replicas<'_> {
    fn name(&self) -> String {
        format!("{}-{}", self.topic, self.number)
    }
}

impl Survey {
    /// `image` must be at least as new as that of each node when it answered. It then contains each restart before an answer.
    pub fn new(
        image: &Image,
        voters: &[Voter],
        answers: &BTreeMap<NodeId, NodeAnswer>,
        demotion_reasons: &DemotionReasons,
    ) -> Self {
        let trouble = |node: NodeId| {
            let found =
                demotion_reasons.brokers.get(&node).into_iter().flatten().find(|(it, _)| it.is_from_comparison());
            if let Some((_, text)) = found.filter(|_| answers.contains_key(&node)) {
                return Some(Trouble::DemotionReason(text.clone()));
            }
            let Some(answer) = answers.get(&node) else {
                return Some(if image.is_drained(node) { Trouble::Drained } else { Trouble::Silent });
            };
            if let Some(why) = &answer.not_ready {
                return Some(Trouble::NotReady(why.clone()));
            }
            let Some(broker) = image.broker(node).filter(|broker| broker.is_active()) else {
                return Some(Trouble::Inactive);
            };
            if answer.failed_logs > image.failed_logs(broker).count() {
                return Some(Trouble::FailedLogs);
            }
            demotion_reasons.brokers.get(&node)?.contains_key(&DemotionReason::NoSpace).then_some(Trouble::NoSpace)
        };
        let all = image.brokers().keys().copied().chain(voters.iter().map(|(node, _)| *node));
        let links =
            answers.iter().flat_map(|(node, answer)| answer.unreachable.iter().map(|other| link(*node, *other)));
        Self {
            nodes: all.map(|node| (node, trouble(node))).collect(),
            voters: voters.iter().map(|voter| (voter.0, runs_with(image, voter))).collect(),
            cut_links: links.collect(),
            slow_disks: answers.iter().filter(|(_, answer)| answer.keeps_up).map(|(node, _)| *node).collect(),
        }
    }

    fn works(&self, node: NodeId) -> bool {
        matches!(self.nodes.get(&node), Some(None))
    }

    /// Why the cluster is not healthy, or with `stopping`, why that node must not stop. Empty if the answer is yes.
    pub fn reasons(&self, partitions: &[Replicas<'_>], stopping: Option<NodeId>) -> Vec<Reason> {
        let Some(node) = stopping else { return [self.of_nodes(None), self.of_partitions(partitions)].concat() };
        if !self.nodes.contains_key(&node) {
            let text =
                format!("The cluster has no node {node}. It has {}.", nodes(&self.nodes.keys().copied().collect()));
            return vec![Reason { name: "unknown_node", text }];
        }
        let mut reasons = Vec::from_iter(self.majority_without(node));
        reasons.extend(self.partitions_without(node, partitions));
        if !reasons.is_empty() {
            // The likely causes.
            reasons.extend(self.of_nodes(Some(node)));
        }
        reasons
    }

    fn of_nodes(&self, except: Option<NodeId>) -> Vec<Reason> {
        let mut reasons = Vec::new();
        let counts = |node: NodeId| self.works(node) && Some(node) != except;
        for (node, trouble) in self.nodes.iter().filter(|(node, _)| Some(**node) != except) {
            let votes = self.voters.iter().any(|(voter, _)| voter == node);
            if let Some(trouble) = trouble.as_ref().filter(|trouble| votes || **trouble != Trouble::Drained) {
                reasons.push(Reason { name: "node", text: format!("Node {node} {trouble}.") });
            }
        }
        for (node, _) in self.voters.iter().filter(|(node, has_vote)| counts(*node) && !has_vote) {
            let text = format!("Node {node} runs with a new data directory, which has no vote yet.");
            reasons.push(Reason { name: "node", text });
        }
        for (one, other) in self.cut_links.iter().filter(|(one, other)| counts(*one) && counts(*other)) {
            let text = format!("Nodes {one} and {other} have no replication connection.");
            reasons.push(Reason { name: "link", text });
        }
        reasons
    }

    fn majority_without(&self, stopping: NodeId) -> Option<Reason> {
        let stays = |(node, has_vote): &&(NodeId, bool)| *node != stopping && *has_vote && self.works(*node);
        let (left, all) = (self.voters.iter().filter(stays).count(), self.voters.len());
        let needed = all / 2 + 1;
        let remedy = if all < 3 { " A cluster needs three voters to spare one." } else { "" };
        let text =
            format!("Without node {stopping}, {left} of {all} voters are left, and a majority needs {needed}.{remedy}");
        (left < needed).then_some(Reason { name: "majority", text })
    }

    fn partitions_without(&self, stopping: NodeId, partitions: &[Replicas<'_>]) -> Vec<Reason> {
        // By whether no copy is left, and whether the partition has too few replicas even if all are in sync.
        let mut found: BTreeMap<(bool, bool), Vec<String>> = BTreeMap::new();
        for partition in partitions {
            let state = partition.state;
            if !keeps(state, stopping) && !state.isr.contains(&stopping) {
                continue;
            }
            let stays = |node: &NodeId| *node != stopping && self.works(*node);
            let mut left: Vec<NodeId> = state.isr.iter().copied().filter(stays).collect();
            // They cannot join without a leader.
            if !left.is_empty() {
                left.extend(self.slow_disks.iter().copied().filter(|node| lags(state, *node)).filter(stays));
            }
            // Any of them may become the leader, so a replica counts if it reaches all others.
            let is_linked = |one: &&NodeId| left.iter().all(|other| !self.cut_links.contains(&link(**one, *other)));
            let needed = partition.in_sync_min.max(1);
            if left.is_empty() || left.iter().filter(is_linked).count().max(1) < needed {
                let others = state.replicas.iter().filter(|node| **node != stopping).count();
                found.entry((left.is_empty(), others < needed)).or_default().push(partition.name());
            }
        }
        let reason = |((is_only, lacks_replicas), names): ((bool, bool), Vec<String>)| {
            let (name, what) = match is_only {
                true => ("only_copy", "would have no replica that is in sync"),
                false => ("min_insync_replicas", "would have fewer in-sync replicas than min.insync.replicas"),
            };
            let remedy = match lacks_replicas {
                true if is_only => "Waiting does not help: add replicas with `chronik topic replicas`.",
                true => {
                    "Waiting does not help: add replicas with `chronik topic replicas`, or lower min.insync.replicas if each \
                     node has one."
                }
                false => "Wait until the other replicas are in sync.",
            };
            Reason { name, text: format!("{} {what} without node {stopping}. {remedy}", named(&names)) }
        };
        found.into_iter().rev().map(reason).collect()
    }

    fn of_partitions(&self, partitions: &[Replicas<'_>]) -> Vec<Reason> {
        let find = |name, what: &str, is_so: &dyn Fn(&Partition) -> bool| {
            let names: Vec<String> = partitions.iter().filter(|it| is_so(it.state)).map(Replicas::name).collect();
            (!names.is_empty()).then(|| Reason { name, text: format!("{} {what}.", have(&names)) })
        };
        let offline = find("no_leader", "no leader", &|state| state.leader.is_none());
        let behind = find("not_in_sync", "replicas that are not in sync", &|state| {
            state.replicas.iter().any(|node| lags(state, *node) && !self.slow_disks.contains(node))
        });
        offline.into_iter().chain(behind).collect()
    }
}

/// Whether the node has a replica that is not just being added.
fn keeps(state: &Partition, node: NodeId) -> bool {
    state.replicas.contains(&node) && !state.adding.contains(&node)
}

/// Whether the node keeps a replica that has yet to catch up with a leader.
pub fn lags(state: &Partition, node: NodeId) -> bool {
    state.leader.is_some() && keeps(state, node) && !state.isr.contains(&node)
}

fn runs_with(image: &Image, (node, directory): &Voter) -> bool {
    image.broker(*node).is_some_and(|broker| broker.directory_id == *directory)
}

/// What a node that has started still waits for, until the next node may stop. `image` must contain its registration. The text
/// names no topic.
///
/// A partition without a leader waits for other nodes, and so does not count. Neither does a replica that is being added.
/// `keeps_up`: see [`NodeAnswer::keeps_up`].
pub fn awaited_after_start(image: &Image, node: NodeId, voters: &[Voter], keeps_up: bool) -> Option<String> {
    if !image.is_active(node) {
        return Some("this node is fenced or stopping".into());
    }
    let own_votes = || voters.iter().filter(|(voter, _)| *voter == node);
    if own_votes().next().is_some() && !own_votes().any(|voter| runs_with(image, voter)) {
        return Some("the new data directory of this node has no vote yet".into());
    }
    let own = || image.topics().flat_map(|topic| &topic.partitions).filter(|state| keeps(state, node));
    let behind = own().filter(|state| lags(state, node)).count();
    (behind > 0 && !keeps_up)
        .then(|| format!("{behind} of the {} replicas of this node are not in sync yet", own().count()))
}
