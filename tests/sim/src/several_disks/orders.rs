//! What an operator does with the disks of a node.

use crate::disk::Power;
use crate::node::mount_point::path_of;
use crate::rng::Rng;
use crate::rt::SIMULATION;
use crate::simulation::Simulation;
use chronik_core::disks::DiskState;
use chronik_core::ids::{LogId, NodeId};
use chronik_replicas::partitions::disks::{DiskReport, Disks};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// A move changes the disks about so often, together with the clients' records of that time.
const MOVE_CALLS_MAX: u64 = 300;
/// How long the power waits for its last call.
const POWER_WAITS_MAX: Duration = Duration::from_secs(8);
/// Shorter than most calls.
const POWER_LOOK_EVERY: Duration = Duration::from_micros(500);
/// A drain that takes longer is cancelled.
const DRAIN_MAX: Duration = Duration::from_secs(8);

/// Whether the node can give the disk new replicas.
fn takes_replicas(disk: &DiskReport) -> bool {
    disk.state == DiskState::Online && disk.is_listed && !disk.is_cordoned
}

impl Simulation {
    /// Gives an order to a node, and waits for its result. `None` if the node does not serve, or if its process ends first.
    pub(crate) async fn order<T: 'static>(
        &self,
        id: NodeId,
        order: impl AsyncFnOnce(Arc<Disks>) -> T + 'static,
    ) -> Option<T> {
        let node = self.node(id)?;
        let disks = node.broker()?.replicas.disks.clone();
        let (answer, result) = oneshot::channel();
        self.sim.spawn(node.context.process, async move {
            let _nobody_may_wait = answer.send(order(disks).await);
        });
        result.await.ok()
    }

    pub(super) fn record_order(&self, what: &'static str, node: NodeId, path: &str) {
        self.sim.log(|| format!("{what}: {path} of n{node}"));
        self.rules.borrow_mut().count(what);
    }

    pub(super) async fn give_order(self: &Rc<Self>, node: NodeId, rng: &mut Rng) {
        let disks = self.disk_reports(node);
        let Some(disk) = rng.pick(&disks) else { return };
        let last = self.mount_points(node).len() - 1;
        let content = self.mount_point(node, last).content();
        if !content.is_configured && content.mounted.is_some_and(|disk| disk.files().is_empty()) {
            return self.set_configured(node, last, true);
        }
        let mut others = disks.iter().filter(|other| other.path != disk.path && takes_replicas(other));
        let Some(other) = others.next() else { return };
        if rng.once_in(4) && takes_replicas(disk) {
            self.drain_disk(node, &disk.path, rng).await;
        } else if let Some(log) = rng.pick(&disk.replicas).copied() {
            let to = others.next().filter(|_| rng.once_in(2)).unwrap_or(other);
            self.move_replica(node, log, &to.path).await;
            if rng.once_in(5) {
                // That cancels the move, or moves the replica back.
                self.sim.sleep(SIMULATION, rng.span(Duration::ZERO, Duration::from_secs(1))).await;
                self.move_replica(node, log, &disk.path).await;
            } else if self.may_cut_power_at_moves() && rng.once_in(3) {
                self.cut_power_after_calls(node, rng.below(MOVE_CALLS_MAX), || !self.is_ending()).await;
            }
        }
    }

    fn may_cut_power_at_moves(&self) -> bool {
        self.scenario.node.several_disks.has_faults && self.sim.elapsed() >= self.scenario.quiet_until
    }

    /// Returns whether the node has accepted the order.
    pub(crate) async fn move_replica(&self, node: NodeId, log: LogId, to: &str) -> bool {
        let path = to.to_owned();
        let is_accepted = self
            .order(node, async move |disks| disks.move_to(log, &path).is_ok() && disks.record().await.is_ok())
            .await;
        if is_accepted == Some(true) {
            self.record_order("move between disks ordered", node, to);
        }
        is_accepted == Some(true)
    }

    /// Cuts the power of a node at one of its next calls that change a disk, unless `goes_on` ends first. Returns whether it was cut.
    pub(super) async fn cut_power_after_calls(&self, node: NodeId, calls: u64, goes_on: impl Fn() -> bool) -> bool {
        let power = Power::for_calls(calls);
        let until = self.sim.elapsed() + POWER_WAITS_MAX;
        self.with_disks(node, |disks| disks.set_power(Some(power.clone())));
        while !power.has_ended() && self.sim.elapsed() < until && goes_on() {
            self.sim.sleep(SIMULATION, POWER_LOOK_EVERY).await;
        }
        if power.has_ended() {
            self.count_fault("power cut during a move between disks");
            self.sim.log(|| format!("-- power cut at call {calls} of a move: n{node}"));
            self.end(node, true, false, false);
        } else {
            self.with_disks(node, |disks| disks.set_power(None));
        }
        power.has_ended()
    }

    /// Adds a disk to the node's configuration or removes it, and restarts the node.
    pub(super) fn set_configured(&self, node: NodeId, index: usize, is_configured: bool) {
        self.record_order(if is_configured { "disk added" } else { "drained disk removed" }, node, &path_of(index));
        self.end(node, false, false, false);
        self.mount_point(node, index).change(|content| content.is_configured = is_configured);
        self.start(node);
    }

    pub(crate) async fn set_draining(&self, node: NodeId, path: &str, is_draining: bool) -> bool {
        let path = path.to_owned();
        self.order(node, async move |disks| disks.drain(&path, is_draining).await.is_ok()).await == Some(true)
    }

    /// A drain that the end of the faults interrupts stays in force, and must end.
    async fn drain_disk(self: &Rc<Self>, node: NodeId, path: &str, rng: &mut Rng) {
        if !self.set_draining(node, path, true).await {
            return;
        }
        self.record_order("disk drain begun", node, path);
        let is_drained = || {
            let is_empty = |disk: &DiskReport| disk.state == DiskState::Online && disk.left_to_drain == 0;
            self.disk_reports(node).iter().any(|disk| disk.path == path && disk.is_draining && is_empty(disk))
        };
        if !self.wait_during_faults(rng.span(DRAIN_MAX / 8, DRAIN_MAX), |_| is_drained()).await {
            return;
        }
        if is_drained() {
            self.record_order("disk drained", node, path);
            let index = (0..self.mount_points(node).len()).find(|index| path_of(*index) == path);
            if let Some(index) = index.filter(|_| rng.once_in(3)) {
                return self.set_configured(node, index, false);
            }
        }
        self.set_draining(node, path, false).await;
    }

    /// Runs `chronik disk replace` for a disk that is lost. It gives up no records.
    pub(crate) async fn replace_disk(&self, node: NodeId, index: usize) {
        if self.disk_reports(node).is_empty() {
            return;
        }
        self.mount_point(node, index).change(|content| content.is_protected = false);
        let outcome = self.order(node, async move |disks| disks.replace(&path_of(index), false).await).await;
        match outcome {
            Some(Ok(())) => {
                self.mount_point(node, index).change(|content| content.is_lost = false);
                self.record_order("lost disk replaced", node, &path_of(index));
            }
            Some(Err(why)) => self.sim.log(|| format!("{} of n{node} is not replaced: {why}", path_of(index))),
            None => {}
        }
    }

    pub(super) async fn forget_disk(&self, node: NodeId, index: usize) {
        if self.order(node, async move |disks| disks.forget(&path_of(index), false).await).await == Some(Ok(())) {
            self.record_order("lost disk forgotten", node, &path_of(index));
        }
    }

    /// Whether a drain of one of these disks must end. A topic that moves between storage engines stays on its disks.
    pub(super) fn can_drain(&self, disks: &[DiskReport]) -> bool {
        !self.scenario.node.moves && disks.iter().any(takes_replicas)
    }

    /// Replaces the disks that are lost, and ends the drains that are complete or cannot be completed.
    pub(crate) fn tend_disks_after_faults(&self) {
        for node in self.running().into_iter().filter(|_| self.scenario.node.several_disks.is_on) {
            let Some(broker) = node.broker() else { continue };
            let id = node.context.node;
            let reports = broker.replicas.disks.report();
            for disk in &reports {
                let points = self.mount_points(id).into_iter().enumerate();
                let mut lost = points.filter(|(index, point)| path_of(*index) == disk.path && point.content().is_lost);
                let is_offline = !matches!(disk.state, DiskState::Online | DiskState::Unused);
                let disks = broker.replicas.disks.clone();
                let path = disk.path.clone();
                if let Some((_, point)) = lost.next().filter(|_| is_offline) {
                    self.record_order("lost disk replaced after the faults", id, &path);
                    point.change(|content| content.is_protected = false);
                    self.sim.spawn(node.context.process, async move { drop(disks.replace(&path, false).await) });
                } else if disk.is_draining && disk.is_listed && (disk.left_to_drain == 0 || !self.can_drain(&reports)) {
                    self.sim.spawn(node.context.process, async move { drop(disks.drain(&path, false).await) });
                }
            }
        }
    }
}
