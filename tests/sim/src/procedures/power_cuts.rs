//! Cuts the power right after a step of a procedure, or while the next one is written. The steps take milliseconds, so faults
//! at random times rarely meet them.

use crate::rt::SIMULATION;
use crate::simulation::Simulation;
use chronik_core::ids::NodeId;
use chronik_core::metadata::Image;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// Interval of the checks for a step. A write takes about as long.
const STEP_LOOK_EVERY: Duration = Duration::from_millis(3);
/// Short, so that a run has many steps.
const OFF_MOST: Duration = Duration::from_millis(1_500);

/// The fault's name for the step between two images, if there is one.
fn step_between(before: &Image, after: &Image) -> Option<&'static str> {
    let pairs = || {
        after.topics().flat_map(|topic| {
            (0..).zip(&topic.partitions).filter_map(|(number, is)| Some((before.partition(topic.id, number)?, is)))
        })
    };
    let requests = |image: &Image| image.topics().filter(|topic| topic.config.replicas.is_some()).count();
    let is_drained = |leader: Option<NodeId>| leader.is_some_and(|leader| after.is_drained(leader));
    let steps = [
        (after.brokers().len() > before.brokers().len(), "power cut when a node has joined"),
        (after.brokers().len() < before.brokers().len(), "power cut when a node has left"),
        (after.drained() != before.drained(), "power cut when a drain begins or is taken back"),
        (after.rebalancing() != before.rebalancing(), "power cut when a rebalance begins or ends"),
        (after.features() != before.features(), "power cut when features are finalized"),
        (requests(after) != requests(before), "power cut when a request for replicas begins or ends"),
        (pairs().any(|(was, is)| is.adding.len() > was.adding.len()), "power cut when a copy begins"),
        (pairs().any(|(was, is)| is.adding.len() < was.adding.len()), "power cut when a copy ends"),
        (
            pairs().any(|(was, is)| is_drained(was.leader) && was.leader != is.leader),
            "power cut when leaders have moved",
        ),
    ];
    steps.into_iter().find_map(|(is_so, name)| is_so.then_some(name))
}

impl Simulation {
    pub(super) fn may_cut_power(&self) -> bool {
        self.scenario.procedures.cuts_power && !self.is_ending() && self.sim.elapsed() >= self.scenario.quiet_until
    }

    pub(super) async fn cut_power_at_steps(self: Rc<Self>) {
        let (mut image, mut voters) = (self.image(), BTreeSet::new());
        while !self.is_ending() {
            self.sim.sleep(SIMULATION, STEP_LOOK_EVERY).await;
            let before = std::mem::replace(&mut image, self.image());
            let images = before.as_ref().zip(image.as_ref()).filter(|(before, after)| !Arc::ptr_eq(before, after));
            let mut step = images.and_then(|(before, after)| step_between(before, after));
            let voting = self.voters();
            if !voting.is_empty() && voting != voters {
                step = step.or((!voters.is_empty()).then_some("power cut when the voters change"));
                voters = voting;
            }
            if let Some(step) = step.filter(|_| self.sim.roll(|rng| rng.once_in(3))) {
                if self.sim.roll(|rng| rng.once_in(2)) {
                    self.until_metadata_is_on_its_way().await;
                }
                self.cut_power_for(step);
            }
        }
    }

    /// Cuts the power of the controller, of any node, or of all.
    fn cut_power_for(self: &Rc<Self>, step: &'static str) {
        if !self.may_cut_power() {
            return;
        }
        let nodes: Vec<NodeId> = match self.sim.roll(|rng| rng.below(4)) {
            0 => self.present(),
            1 => self.sim.roll(|rng| rng.pick(&self.present()).copied()).into_iter().collect(),
            _ => self.controller().map(|node| node.context.node).into_iter().collect(),
        };
        self.count_fault(step);
        self.sim.log(|| format!("-- {step}: {nodes:?}"));
        for node in nodes {
            self.end_for(node, self.sim.roll(|rng| rng.span(Duration::from_millis(50), OFF_MOST)), true);
        }
    }
}
