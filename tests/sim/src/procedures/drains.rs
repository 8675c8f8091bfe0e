//! A node is added, and another one is drained and removed, twice. It runs or is dead, and is often the controller. Some drains
//! are taken back first.

use super::LOOK_EVERY;
use crate::rt::SIMULATION;
use crate::simulation::Simulation;
use chronik_core::ids::{LogId, NodeId};
use chronik_core::metadata::moves::DRAIN;
use chronik_core::metadata::{Image, Partition};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

/// The nodes to drain, each with whether it is to be stopped when it is empty. Nodes that have left stay in here: a late
/// request may register them again.
type Wanted = Rc<RefCell<BTreeMap<NodeId, bool>>>;

fn partitions_on(image: &Image, node: NodeId) -> impl Iterator<Item = &Partition> {
    image.topics().flat_map(|topic| &topic.partitions).filter(move |partition| partition.replicas.contains(&node))
}

/// Whether the drain asks for the node, because it has missed an election.
fn is_retained(image: &Image, node: NodeId) -> bool {
    partitions_on(image, node).any(|partition| partition.comparison.retained.contains(&node))
}

impl Simulation {
    pub(super) async fn drain_nodes(self: Rc<Self>) {
        let (wanted, voters) = (Wanted::default(), self.scenario.voters());
        self.sim.spawn(SIMULATION, self.clone().follow_drains(wanted.clone()));
        self.wait_until(|_| self.voters().len() == voters.len()).await;
        for spare in self.ids().into_iter().filter(|node| !voters.contains(node)) {
            self.wait_up_to(Duration::from_secs(3)).await;
            if self.is_ending() {
                return;
            }
            self.record("node added", spare);
            self.bring_in(spare);
            self.wait_until(|image| image.broker(spare).is_some()).await;
            while !self.is_ending() && !self.drain_any(&wanted).await {}
        }
    }

    /// Returns whether the node has left the cluster.
    async fn drain_any(&self, wanted: &Wanted) -> bool {
        self.wait_up_to(Duration::from_secs(2)).await;
        let controller =
            self.controller().map(|node| node.context.node).filter(|_| self.sim.roll(|rng| rng.once_in(2)));
        let Some(node) = controller.or_else(|| self.sim.roll(|rng| rng.pick(&self.present()).copied())) else {
            return false;
        };
        if controller.is_some() {
            self.record("controller drained", node);
        }
        match self.sim.roll(|rng| rng.below(3)) {
            0 => {
                wanted.borrow_mut().insert(node, false);
                self.wait_up_to(Duration::from_secs(2)).await;
                self.record("drain taken back", node);
                wanted.borrow_mut().remove(&node);
                self.wait_until(|image| !image.is_drained(node)).await;
                // An empty node that was fenced has left already.
                if self.image().is_some_and(|image| image.broker(node).is_some()) {
                    return false;
                }
            }
            1 => {
                // It dies before its drain, or during it.
                if self.sim.roll(|rng| rng.once_in(2)) {
                    wanted.borrow_mut().insert(node, true);
                    self.wait_up_to(LOOK_EVERY * 2).await;
                }
                self.record("dead node drained", node);
                self.take_out(node, self.may_cut_power());
            }
            _ => self.record("running node drained", node),
        }
        wanted.borrow_mut().insert(node, true);
        self.wait_until(|image| image.broker(node).is_none() && !self.present().contains(&node)).await;
        self.record("drained node has left", node);
        true
    }

    fn take_out(&self, node: NodeId, power: bool) {
        self.with_slot(node, |slot| slot.is_absent = true);
        self.end(node, power, false, false);
    }

    /// Repeats the requests until they hold, and stops and starts nodes as `chronik cluster drain` tells an operator to.
    async fn follow_drains(self: Rc<Self>, wanted: Wanted) {
        loop {
            self.wait_up_to(LOOK_EVERY).await;
            let Some(image) = self.image() else { continue };
            let wanted = wanted.borrow().clone();
            let is_known = |node: &NodeId| image.broker(*node).is_some() || image.is_drained(*node);
            let listed: BTreeSet<NodeId> = wanted.keys().copied().filter(is_known).collect();
            if listed != *image.drained() {
                let text = listed.iter().map(NodeId::to_string).collect::<Vec<_>>().join(",");
                self.configure(None, DRAIN, (!listed.is_empty()).then_some(text));
            }
            for node in wanted.into_iter().filter_map(|(node, is_stopped)| is_stopped.then_some(node)) {
                self.stop_or_start(&image, node);
            }
        }
    }

    /// Whether a partition of the node has no leader, and its topic allows that a single node has committed records. All
    /// other partitions must do without a dead node, except for [`Self::has_last_log`].
    fn may_depend_on(&self, image: &Image, node: NodeId) -> bool {
        image.topics().any(|topic| {
            // An operator may have changed the topic since.
            let allows = self.scenario.administers || self.scenario.unsynced;
            let mut waiting = topic.partitions.iter().filter(|it| it.leader.is_none() && it.replicas.contains(&node));
            let commits_alone =
                |partition: &Partition| topic.config.min_insync_replicas.of(partition.staying().count()) == 1;
            waiting.any(|partition| {
                allows || commits_alone(partition) || partition.replicas.len() == partition.adding.len() + 1
            })
        })
    }

    /// Whether the node is the only eligible replica of a partition, because the other in-sync replica had no log at its start.
    /// The controller cannot know that this log was never created, so two replicas count as lost.
    fn has_last_log(&self, image: &Image, node: NodeId) -> bool {
        let missing = &self.rules.borrow().cluster.missing_logs;
        missing.iter().any(|&(other, LogId { topic, partition })| {
            image.partition(topic, partition).is_some_and(|it| {
                // A former in-sync replica that still has a log would be in one of these lists.
                let is_last = it.leader.is_none() && it.elr == [node] && it.last_known_elr.is_empty();
                is_last && other != node && it.replicas.contains(&other)
            })
        })
    }

    fn stop_or_start(&self, image: &Image, node: NodeId) {
        if self.present().contains(&node) {
            let voters = self.voters();
            let is_requested = image.is_drained(node) || image.broker(node).is_none();
            if is_requested
                && partitions_on(image, node).next().is_none()
                && !voters.is_empty()
                && !voters.contains(&node)
            {
                self.record("empty node stopped", node);
                self.take_out(node, false);
            }
        } else if self.present().into_iter().all(|other| image.is_active(other))
            && (self.may_depend_on(image, node) || self.has_last_log(image, node) || is_retained(image, node))
        {
            self.record("dead node started for records that only it has", node);
            self.bring_in(node);
        }
    }
}
