//! Plans moves that balance the racks, the disks, the numbers of replicas and the traffic of leaders, in this order.
//!
//! [`propose`] is a function of the metadata and of each node's [`Load`]. It changes each partition at most once, and none
//! that an earlier plan has changed in the same way and that still rests ([`Image::resting`]).
//! [`Balancer`] decides when the controller starts a plan by itself: after the configuration `chronik.rebalance` or the key
//! `cluster.rebalance`. All its waiting times are multiples of `cluster.rebalance_interval_ms`, so tests shorten that key.
//!
//! - [`model`]: the cluster as the planned steps leave it.
//! - [`disks`]: copies, for racks and disks. [`counts`]: for the numbers of replicas. [`leaders`]: changes of preferred leaders, which copy nothing.
//! - [`schedule`]: the [`Balancer`].

mod counts;
mod disks;
mod leaders;
mod model;
mod schedule;

pub use schedule::{Action, Balancer, ON_REQUEST, start_plan};

use super::moves::NoRebalance;
use crate::ids::{LogId, NodeId};
use crate::metadata::image::Image;
use crate::metadata::leader_racks::LEADER_RACKS;
use crate::metadata::rebalancing::{Plan, STEPS_MAX, Step};
use crate::words;
use model::Model;
use std::collections::{BTreeMap, BTreeSet};

/// The maximum number of steps of a proposal. It limits the time for planning.
const PROPOSED_MAX: usize = 10_000;

/// What a node reports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Load {
    pub release: String,
    /// `None` if the default storage engine has no device.
    pub device: Option<Device>,
    /// Without empty and idle replicas.
    pub replicas: Vec<ReplicaLoad>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Device {
    pub total: u64,
    pub used: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReplicaLoad {
    pub log: LogId,
    /// The bytes on the [`Device`].
    pub bytes: u64,
    /// Average bytes per second that producers write to this replica as the leader. The average fades after the leadership
    /// has moved, so the sum over all replicas is that of the partition.
    pub written: u64,
    /// The same for consumers.
    pub read: u64,
}

pub type Loads = BTreeMap<NodeId, Load>;

/// Which imbalances a proposal corrects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Scope {
    /// The difference between disks, in percentage points, above which replicas move. `None`: no copies at all.
    pub spread_above: Option<u64>,
    /// Leaders change if a node has this many bytes per second more than the mean, and 1.25 times the mean. `None`: never.
    pub traffic_above: Option<u64>,
}

/// Why a step is proposed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    Racks,
    FullDisk,
    Disks,
    Traffic,
    Counts,
}

impl Reason {
    pub fn name(self) -> &'static str {
        match self {
            Reason::Racks => "racks",
            Reason::FullDisk => "full disk",
            Reason::Disks => "disks",
            Reason::Traffic => "traffic",
            Reason::Counts => "counts",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Proposed {
    pub log: LogId,
    pub step: Step,
    /// The node that gives up the replica or the leadership.
    pub from: NodeId,
    /// The bytes to copy.
    pub bytes: u64,
    /// The bytes per second that go to another leader.
    pub traffic: u64,
    pub reason: Reason,
}

/// A node's share, before or after a plan.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Share {
    pub device: Option<Device>,
    /// Bytes per second of the partitions whose preferred leader it is.
    pub traffic: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Proposal {
    /// The most urgent first.
    pub steps: Vec<Proposed>,
    /// Each node before and after all steps.
    pub nodes: BTreeMap<NodeId, [Share; 2]>,
    /// What the steps cannot correct, with remedies.
    pub advice: Vec<String>,
    /// Whether the traffic is above [`Scope::traffic_above`] before any step.
    pub is_traffic_skewed: bool,
}

impl Proposal {
    /// The first steps, as many as a running plan can have.
    pub fn plan(&self) -> Plan {
        Plan(self.steps.iter().take(STEPS_MAX).map(|proposed| (proposed.log, proposed.step)).collect())
    }

    /// Names the partitions whose leaders stay outside their preferred racks after all steps. Not a part of [`Self::advice`],
    /// because the user may not see each topic.
    pub fn advice_on_racks(&self, image: &Image, is_shown: impl Fn(&str) -> bool) -> Option<String> {
        let steps: BTreeMap<LogId, Step> = self.steps.iter().map(|it| (it.log, it.step)).collect();
        let can_lead = |node: NodeId| {
            image.is_active(node) && !image.is_drained(node) && !image.demotion_reasons().prevent_leading(node)
        };
        let mut outside = Vec::new();
        for topic in image.topics().filter(|topic| !topic.config.leader_racks.is_empty()) {
            let name = if is_shown(&topic.name) { &*topic.name } else { "(hidden)" };
            for (partition, state) in (0..).zip(&topic.partitions) {
                let step = steps.get(&LogId { topic: topic.id, partition });
                let mut replicas = state.staying().map(|node| match step {
                    Some(Step::Copy { from, to }) if *from == node => *to,
                    _ => node,
                });
                if !replicas.any(|node| topic.config.leader_racks.contains(image, node) && can_lead(node)) {
                    outside.push(format!("{name}-{partition}"));
                }
            }
        }
        if outside.is_empty() {
            return None;
        }
        Some(format!(
            "{} no replica that can lead in the preferred racks, even after this plan. Add nodes or disk space there, or \
             change {LEADER_RACKS}. A partition that has moved recently waits for a later plan.",
            words::have(&outside)
        ))
    }
}

/// Checks that all nodes have reported, with the same release.
pub fn check_loads(image: &Image, loads: &Loads) -> Result<(), NoRebalance> {
    let silent: BTreeSet<NodeId> = image.brokers().keys().copied().filter(|node| !loads.contains_key(node)).collect();
    if !silent.is_empty() {
        return Err(NoRebalance::NoLoad(silent));
    }
    match loads.values().zip(loads.values().skip(1)).all(|(one, next)| one.release == next.release) {
        true => Ok(()),
        false => Err(NoRebalance::ReleasesDiffer),
    }
}

/// Proposes steps for a cluster in which no replicas move.
pub fn propose(image: &Image, loads: &Loads, scope: &Scope) -> Proposal {
    propose_with(image, loads, scope, false)
}

/// Proposes steps for an operator. Only these level the numbers of replicas, too.
pub fn propose_on_request(image: &Image, loads: &Loads) -> Proposal {
    propose_with(image, loads, &ON_REQUEST, true)
}

fn propose_with(image: &Image, loads: &Loads, scope: &Scope, levels_counts: bool) -> Proposal {
    let mut model = Model::new(image, loads);
    let (before, mut advice) = (model.shares(), Vec::new());
    let is_skewed = |model: &Model<'_>| scope.traffic_above.is_some_and(|above| leaders::is_skewed(model, above));
    let is_traffic_skewed = is_skewed(&model);
    if let Some(spread_above) = scope.spread_above {
        disks::reach_leader_racks(&mut model);
        disks::spread_over_racks(&mut model);
        disks::level(&mut model, spread_above);
        let of_counts = if levels_counts { counts::level(&mut model) } else { None };
        advice.extend(disks::advice(&model).into_iter().chain(of_counts));
    }
    if is_skewed(&model) {
        leaders::level(&mut model);
    }
    if is_skewed(&model) {
        advice.push(leaders::advice(&model));
    }
    let shares = before.into_iter().zip(model.shares());
    let nodes = model.nodes.iter().zip(shares).map(|(node, (before, after))| (node.id, [before, after])).collect();
    Proposal { steps: model.steps, nodes, advice, is_traffic_skewed }
}
