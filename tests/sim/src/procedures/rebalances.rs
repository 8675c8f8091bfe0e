//! The first node has a smaller disk, an empty node is added, and the controller balances the disks by itself.

use super::LOOK_EVERY;
use crate::check::violation;
use crate::node::sized::DiskSizes;
use crate::node::{ENGINE, REBALANCE_INTERVAL};
use crate::rt::SIMULATION;
use crate::simulation::Simulation;
use chronik_core::ids::LogId;
use chronik_core::metadata::Image;
use chronik_core::metadata::moves::DISK_PERCENT;
use chronik_core::metadata::rebalancing::{MODE, Mode, Step};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

/// Interval of the checks of the plan. A plan lasts for at least one round of the controller, 100 ms.
const PLAN_LOOK_EVERY: Duration = Duration::from_millis(25);
/// The intervals for which a moved partition must stay: 120, less a margin for clocks that drift.
const REST_INTERVALS: u32 = 110;
/// The difference between disks, in points, that must not remain: 10, and a margin.
const SPREAD_MAX: f64 = 11.0;
/// The fill, in percent, up to which a disk must take a replica: 75, less a margin.
const FILL_MAX: f64 = 70.0;
/// Replicas below this percentage of a disk need not move.
const REPLICA_MIN: f64 = 0.5;

/// The last copy that a plan had for a partition.
pub struct PlannedCopy {
    step: Step,
    done_at: Option<Duration>,
}

impl Simulation {
    pub(super) async fn rebalance(self: Rc<Self>, sizes: DiskSizes) {
        self.sim.spawn(SIMULATION, self.clone().watch_plans(sizes));
        let voters = self.scenario.voters();
        self.wait_until(|_| self.voters().len() >= voters.len()).await;
        // Drains add their own nodes.
        for spare in self.ids().into_iter().filter(|node| !voters.contains(node) && !self.scenario.procedures.drains) {
            self.wait_up_to(Duration::from_secs(3)).await;
            self.record("node added", spare);
            self.bring_in(spare);
        }
        // The small disk is at the limit if it has all partitions, which drains and growth may need.
        let needs_all = self.scenario.procedures.drains || self.scenario.procedures.grows;
        while needs_all && self.image().is_none_or(|image| image.disk_percent() < 100) {
            self.configure(None, DISK_PERCENT, Some("100".into()));
            self.wait_up_to(LOOK_EVERY).await;
        }
        while self.image().is_none_or(|image| image.rebalance_mode() != Some(Mode::Auto)) {
            self.configure(None, MODE, Some(Mode::Auto.name().into()));
            self.wait_up_to(LOOK_EVERY).await;
        }
    }

    /// Lets the disks grow with the records, and checks that no partition is moved twice.
    async fn watch_plans(self: Rc<Self>, sizes: DiskSizes) {
        loop {
            self.sim.sleep(SIMULATION, PLAN_LOOK_EVERY).await;
            sizes.grow_for(self.partition_bytes().values().sum());
            let Some(image) = self.image() else { continue };
            for (log, step) in image.rebalancing().0.iter().filter(|(_, step)| step.is_copy()) {
                self.see_copy(*log, *step);
            }
            self.planned_copies.borrow_mut().retain(|log, copy| {
                let state = image.partition(log.topic, log.partition);
                let is_done = state.is_some_and(|state| copy.step.is_done(state));
                if is_done && copy.done_at.is_none() {
                    copy.done_at = Some(self.sim.elapsed());
                    self.rules.borrow_mut().count("replica moved for balance");
                }
                if copy.done_at.is_some() {
                    // After an operator has taken a step back, the controller cannot tell it from one that has not begun.
                    return !(self.scenario.administers && state.is_some_and(|state| copy.step.is_waiting(state)));
                }
                // A plan may end early.
                image.rebalancing().0.contains_key(log)
            });
        }
    }

    fn see_copy(&self, log: LogId, step: Step) {
        let mut copies = self.planned_copies.borrow_mut();
        if copies.get(&log).is_none_or(|last| last.step != step) {
            self.sim.log(|| format!("the plan has {step:?} for {log}"));
            let last = copies.insert(log, PlannedCopy { step, done_at: None });
            let is_recent = |at: Duration| self.sim.elapsed() < at + REBALANCE_INTERVAL * REST_INTERVALS;
            if let Some(last) = last.filter(|last| last.done_at.is_some_and(is_recent)) {
                let what = format!("{log} gets {step:?} after {:?}", last.step);
                self.rules.borrow_mut().report(&self.sim, violation("a rebalance moves no partition twice", what));
            }
        }
    }

    /// The size of the largest replica of each partition.
    fn partition_bytes(&self) -> BTreeMap<LogId, u64> {
        let mut sizes = BTreeMap::new();
        for partition in
            self.running().iter().filter_map(|node| node.broker()).flat_map(|broker| broker.replicas.partitions.all())
        {
            let size = sizes.entry(partition.id()).or_default();
            *size = partition.log_state().bytes.max(*size);
        }
        sizes
    }

    /// A plan that still runs, or a replica that should move from the fullest disk to the emptiest one, as text.
    pub(super) fn rebalance_lacks(&self, image: &Image) -> Option<String> {
        if image.rebalance_mode() != Some(Mode::Auto) || !image.rebalancing().is_empty() {
            return Some(format!("the mode is {:?}, and the plan {}", image.rebalance_mode(), image.rebalancing()));
        }
        // The nodes with the percentage that one byte takes of their disks, and how full these are.
        let mut disks = Vec::new();
        for broker in self.running().iter().filter_map(|node| node.broker()) {
            let device = broker.balancing.as_ref()?.own_load().device?;
            disks.push((broker.node, 100.0 / device.total as f64, device.percent()));
        }
        disks.sort_by(|one, other| one.2.total_cmp(&other.2));
        let (&(to, to_byte, emptiest), &(from, from_byte, fullest)) = (disks.first()?, disks.last()?);
        let should_move = |(log, bytes): &(LogId, u64)| {
            let (less, more) = (*bytes as f64 * from_byte, *bytes as f64 * to_byte);
            let topic = image.topic_by_id(log.topic);
            let is_on_disk = topic.is_some_and(|it| it.config.storage == ENGINE && it.config.second_engine.is_none());
            let state = image.partition(log.topic, log.partition);
            let can_move = is_on_disk && state.is_some_and(|state| Step::Copy { from, to }.is_waiting(state));
            let helps = less > REPLICA_MIN && emptiest + more < FILL_MAX.min(fullest - less - 1.0);
            // Each node has its own rack here, so this is the last replica in a rack that the topic prefers.
            let must_stay = topic.is_some_and(|it| it.config.leader_racks.contains(image, from));
            can_move && !must_stay && helps && !self.planned_copies.borrow().contains_key(log)
        };
        let (log, bytes) =
            self.partition_bytes().into_iter().find(should_move).filter(|_| fullest - emptiest > SPREAD_MAX)?;
        Some(format!(
            "n{from} is {fullest:.0} % full and n{to} {emptiest:.0} %, although {log} with {bytes} bytes could move"
        ))
    }
}
