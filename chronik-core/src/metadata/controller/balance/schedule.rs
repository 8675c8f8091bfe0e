//! Decides when the controller rebalances by itself, and keeps copies faster than producers.

use super::super::Decision;
use super::super::moves::{check_rebalance, plan_record, without_waiting};
use super::disks::{FULL, SPREAD_GOAL};
use super::{Loads, Proposal, Scope, check_loads, propose};
use crate::ids::NodeId;
use crate::metadata::image::{ConfigResource, Image};
use crate::metadata::moves::MOVE_RATE_NEEDED;
use crate::metadata::rebalancing::{Mode, Plan, STEPS_MAX};
use crate::metadata::records::Record;
use crate::metadata::snapshot::config_record;
use crate::time::Monotonic;
use std::collections::BTreeMap;
use std::time::Duration;

/// Intervals without a plan after a node or the controller has changed: 5 minutes by default. The averages of the traffic
/// need as long.
const CALM_INTERVALS: u32 = 10;
/// Intervals for which the traffic must be skewed: 10 minutes by default.
const SKEWED_INTERVALS: u32 = 20;
/// Intervals for which a changed partition stays as it is: an hour by default.
const REST_INTERVALS: u32 = 120;
/// The difference between disks at which the controller begins by itself, in points. It is above the goal, so that one plan
/// lasts for a while.
const SPREAD_TRIGGER: u64 = 10;
/// Bytes per second above the mean at which the controller changes leaders by itself.
const TRAFFIC_TRIGGER: u64 = 10_000_000;
/// The scope of an operator's request.
pub const ON_REQUEST: Scope = Scope { spread_above: Some(SPREAD_GOAL), traffic_above: Some(100_000) };

/// What the controller does after a look at the loads.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// Begin [`Proposal::plan`], with [`start_plan`].
    Start(Proposal),
    /// Copies are needed, but the mode does not allow them.
    Recommend(Proposal),
    /// Write these records, and log the text.
    Adjust(Vec<Record>, String),
}

/// What a node remembers for balancing. All nodes keep it, so that a new controller knows how old the finished plans are.
#[derive(Clone, Debug)]
pub struct Balancer {
    interval: Duration,
    /// No plan begins by itself before this time.
    calm_at: Monotonic,
    skewed_since: Option<Monotonic>,
    /// The plan in the last image.
    plan: Plan,
    /// When this node has first seen each finished plan, by its name and value. After a restart, the rest begins again.
    done: BTreeMap<(String, String), Monotonic>,
    /// The last plan had only the first steps of its proposal.
    continues: bool,
}

impl Balancer {
    pub fn new(now: Monotonic, interval: Duration) -> Self {
        let calm_at = now + interval * CALM_INTERVALS;
        Self { interval, calm_at, skewed_since: None, plan: Plan::default(), done: BTreeMap::new(), continues: false }
    }

    /// A node has stopped or started, or this node is not the controller.
    pub fn disturbed(&mut self, now: Monotonic) {
        (self.calm_at, self.skewed_since) = (now + self.interval * CALM_INTERVALS, None);
    }

    /// Records the end of a plan. Called for each image.
    pub fn applied(&mut self, now: Monotonic, image: &Image) {
        let keys = image.done_plans().map(|(name, text)| (name.clone(), text.clone()));
        let with_time = |key| {
            let seen = self.done.get(&key).copied().unwrap_or(now);
            (key, seen)
        };
        self.done = keys.map(with_time).collect();
        if self.plan != *image.rebalancing() {
            self.plan = image.rebalancing().clone();
            self.moved(now);
        }
    }

    /// The next plan waits until the nodes have deleted the replicas that have left them.
    fn moved(&mut self, now: Monotonic) {
        self.calm_at = self.calm_at.max(now + self.interval * 3 / 2);
    }

    /// Removes the finished plans whose partitions have rested long enough.
    fn end_rests(&self, now: Monotonic) -> Option<Action> {
        let ended = self.done.iter().filter(|(_, seen)| **seen + self.interval * REST_INTERVALS <= now);
        let records: Vec<_> =
            ended.map(|((name, _), _)| config_record(&ConfigResource::AllBrokers, name, None)).collect();
        let why = "the partitions of an earlier rebalance may be changed again";
        (!records.is_empty()).then(|| Action::Adjust(records, why.to_owned()))
    }

    /// Whether [`Self::look`] may have something to do.
    pub fn needs_look(image: &Image, mode: Mode) -> bool {
        let has_leftovers = image.needed_move_rate().is_some() || image.done_plans().next().is_some();
        mode != Mode::Off && image.brokers().len() > 1 || image.has_moves() || has_leftovers
    }

    /// Called on the controller once per interval. The computation may take a fraction of a second.
    pub fn look(&mut self, now: Monotonic, image: &Image, loads: &Loads, mode: Mode) -> Option<Action> {
        if check_rebalance(image).and_then(|()| check_loads(image, loads)).is_err() {
            self.moved(now);
            self.skewed_since = None;
        }
        let adjusted = spare_full_targets(image, loads).or_else(|| outrun_producers(image, loads));
        if let Some(action) = adjusted.or_else(|| self.end_rests(now)) {
            return Some(action);
        }
        if mode == Mode::Off || now < self.calm_at {
            return None;
        }
        let continues = std::mem::take(&mut self.continues);
        let spread_above = Some(if continues { SPREAD_GOAL } else { SPREAD_TRIGGER });
        let all = Scope { spread_above, traffic_above: Some(TRAFFIC_TRIGGER) };
        let mut proposal = propose(image, loads, &all);
        self.skewed_since = proposal.is_traffic_skewed.then(|| self.skewed_since.unwrap_or(now));
        let has_lasted = self.skewed_since.is_some_and(|since| since + self.interval * SKEWED_INTERVALS <= now);
        let copies = proposal.steps.iter().any(|proposed| proposed.step.is_copy());
        if mode == Mode::Leaders && copies {
            let leaders =
                (has_lasted || continues).then(|| propose(image, loads, &Scope { spread_above: None, ..all }));
            match leaders.filter(|leaders| !leaders.steps.is_empty()) {
                Some(leaders) => proposal = leaders,
                None => return Some(Action::Recommend(proposal)),
            }
        } else if proposal.steps.is_empty() || !(copies || has_lasted || continues) {
            return None;
        }
        self.continues = proposal.steps.len() > STEPS_MAX;
        Some(Action::Start(proposal))
    }

    /// Takes over what [`Self::look`] has changed in a clone, which was used so that this one need not be locked meanwhile.
    pub fn looked(&mut self, clone: &Self) {
        self.calm_at = self.calm_at.max(clone.calm_at);
        (self.skewed_since, self.continues) = (clone.skewed_since, clone.continues);
    }
}

/// Begins a plan, unless the cluster has changed so that none may begin. Replies with whether it begins.
pub fn start_plan(image: &Image, plan: &Plan) -> Decision<bool> {
    let begins = check_rebalance(image).is_ok();
    Decision::new(begins.then(|| plan_record(plan)).into_iter().collect(), begins)
}

/// Ends the plan early if producers have filled a disk that is to receive replicas.
fn spare_full_targets(image: &Image, loads: &Loads) -> Option<Action> {
    let waiting = image.rebalancing().steps(image).filter(|(_, step, state)| step.is_copy() && step.is_waiting(state));
    let mut sizes: BTreeMap<_, _> = waiting.map(|(log, step, _)| (log, (step.target(), 0))).collect();
    for replica in loads.values().flat_map(|load| &load.replicas) {
        sizes.entry(replica.log).and_modify(|(_, bytes)| *bytes = replica.bytes.max(*bytes));
    }
    let is_full = |node: &NodeId| {
        let coming =
            || sizes.values().filter(|(to, _)| to == node).map(|(_, bytes)| *bytes).fold(0, u64::saturating_add);
        loads
            .get(node)
            .and_then(|load| load.device)
            .is_some_and(|it| it.percent() > FULL && !it.is_negligible(coming()))
    };
    let node = sizes.values().map(|(to, _)| *to).find(is_full)?;
    let why =
        format!("the rebalance ends early: the disk of node {node}, which was to receive replicas, is above {FULL} %");
    Some(Action::Adjust(vec![plan_record(&without_waiting(image.rebalancing(), image))], why))
}

/// Raises the limit of copies to twice of what producers write to the moving partitions of a node. Below that rate itself, a
/// copy would never finish. Removes the raise when the moves have ended.
fn outrun_producers(image: &Image, loads: &Loads) -> Option<Action> {
    let record = |rate: Option<u64>| {
        vec![config_record(&ConfigResource::AllBrokers, MOVE_RATE_NEEDED, rate.map(|it| it.to_string()))]
    };
    if !image.has_moves() {
        let why = "the moves have ended: chronik.move.rate applies again".to_owned();
        return image.needed_move_rate().map(|_| Action::Adjust(record(None), why));
    }
    // By node, and by whether it sends.
    let mut rates: BTreeMap<(NodeId, bool), u64> = BTreeMap::new();
    for replica in loads.values().flat_map(|load| &load.replicas).filter(|replica| replica.written > 0) {
        let Some(topic) = image.topic_by_id(replica.log.topic) else { continue };
        let throttled = topic.partition(replica.log.partition).filter(|state| image.throttles_move(topic, state));
        let Some((state, leader)) = throttled.and_then(|state| Some((state, state.leader?))) else { continue };
        for side in state.adding.iter().flat_map(|node| [(*node, false), (leader, true)]) {
            let rate = rates.entry(side).or_default();
            *rate = rate.saturating_add(replica.written);
        }
    }
    let needed = rates.into_values().max()?.saturating_mul(2);
    (Some(needed) > image.move_rate()).then(|| {
        // The margin saves a record for each small rise.
        let rate = needed.saturating_add(needed / 8);
        let why =
            format!("copies may use {rate} bytes per second and node, so that they are faster than the producers");
        Action::Adjust(record(Some(rate)), why)
    })
}
