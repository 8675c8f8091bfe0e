//! Nodes with one to three disks.
//!
//! - [`orders`]: an operator moves replicas, and adds, drains, removes and replaces disks.
//! - [`faults`]: further disks fail, hang, fill up, are pulled out, are mixed up, and are lost.
//! - [`rules`]: what must hold for them during the faults and in the end.
//!
//! Each node has a task that takes one such step after the other. The other faults of a run occur at the same time.

mod faults;
mod orders;
mod rules;
#[cfg(test)]
mod tests;

pub(crate) use faults::is_outdated;

use crate::disk::SimDisk;
use crate::facts::Fact;
use crate::node::Disks;
use crate::node::mount_point::MountPoint;
use crate::node::sized::DiskSizes;
use crate::rng::Rng;
use crate::rt::SIMULATION;
use crate::simulation::Simulation;
use chronik_config::{ByteSize, Config, Millis};
use chronik_core::ids::NodeId;
use chronik_replicas::partitions::disks::DiskReport;
use std::rc::Rc;
use std::time::Duration;

/// Separates the random numbers for disks from all others.
const STREAM: u64 = 0x7365_7665_7261_6c73;
/// `storage.disk_timeout_ms`. Short, so that a run has several hangs. A slow disk still answers in time.
const DISK_TIMEOUT: Millis = Millis(2_000);
/// How full all records of a node make its data directory and its further disks, in percent. Each disk can take them all.
const FILL_PERCENTS: [u64; 3] = [45, 25, 10];
/// The records for which the disks are sized before any are written.
const FIRST_BYTES: u64 = 32 << 10;
const RESIZE_EVERY: Duration = Duration::from_millis(200);

/// The disks of one node.
#[derive(Clone, Copy, Debug)]
pub struct Layout {
    /// The disks beside the data directory: at most two.
    pub further: usize,
    pub lists_data_dir: bool,
    /// The operator adds the last disk during the run.
    pub adds_last: bool,
}

/// What a run does with several disks.
#[derive(Clone, Debug)]
pub struct SeveralDisks {
    pub is_on: bool,
    /// Further disks have faults of their own.
    pub has_faults: bool,
    /// Those of the first node are also lost, and return as older copies.
    pub has_losses: bool,
    /// The disks of a node have different sizes, so it balances them.
    pub is_balanced: bool,
    /// A node that gets a blank data directory keeps its further disks.
    pub outlast_wipes: bool,
    pub refill_after: Millis,
    /// That of all nodes, instead of random ones.
    pub layout: Option<Layout>,
    move_bytes_per_second: i64,
    sizes: DiskSizes,
    seed: u64,
}

impl SeveralDisks {
    /// Draws from a copy, so that the rest of the scenario does not depend on it.
    pub fn of(rng: &Rng) -> Self {
        let mut rng = Rng::new(rng.clone().draw() ^ STREAM);
        let sizes = DiskSizes::default();
        sizes.grow_for(FIRST_BYTES);
        Self {
            is_on: rng.once_in(3),
            has_faults: !rng.once_in(4),
            has_losses: rng.once_in(3),
            is_balanced: rng.once_in(2),
            outlast_wipes: rng.once_in(2),
            refill_after: Millis(rng.between(1_000, 6_000) as i64),
            layout: None,
            // Above the rate of all producers, or no move would end.
            move_bytes_per_second: if rng.once_in(3) { 0 } else { rng.between(100 << 10, 1 << 20) as i64 },
            sizes,
            seed: rng.draw(),
        }
    }

    /// For runs that make their own steps: all nodes have these disks, and balance nothing.
    pub(crate) fn fix(&mut self, layout: Layout) {
        self.is_on = true;
        self.has_faults = true;
        self.is_balanced = false;
        self.outlast_wipes = false;
        self.refill_after = Millis(3_000);
        self.layout = Some(layout);
        self.move_bytes_per_second = 0;
    }

    fn rng_of(&self, node: NodeId) -> Rng {
        Rng::new(self.seed ^ u64::from(node.0.unsigned_abs())).fork()
    }

    pub fn layout(&self, node: NodeId) -> Layout {
        let mut rng = self.rng_of(node);
        let further = rng.between(u64::from(node == NodeId(1)), 2) as usize;
        let lists_data_dir = further < 2 || !rng.once_in(3);
        self.layout.unwrap_or(Layout { further, lists_data_dir, adds_last: rng.once_in(4) })
    }

    pub fn blank_mount_points(&self, node: NodeId) -> Vec<MountPoint> {
        if !self.is_on {
            return Vec::new();
        }
        let Layout { further, adds_last, .. } = self.layout(node);
        (1..=further).map(|number| MountPoint::with_blank_disk(number < further || !adds_last)).collect()
    }

    /// Set if the disks are balanced.
    pub fn sizes(&self) -> Option<&DiskSizes> {
        (self.is_on && self.is_balanced).then_some(&self.sizes)
    }

    /// The size of a disk, if they are balanced. The data directory has the number 0.
    pub fn size_of(&self, number: usize) -> Option<(DiskSizes, u64)> {
        Some((self.sizes()?.clone(), FILL_PERCENTS[number]))
    }

    pub fn configure(&self, config: &mut Config) {
        if self.is_on {
            config.node.data_dir = Disks::DATA_DIR.into();
            config.storage.disk_timeout_ms = DISK_TIMEOUT;
            config.storage.refill_after_ms = self.refill_after;
            config.storage.move_bytes_per_second = ByteSize(self.move_bytes_per_second);
        }
    }

    pub fn describe(&self) -> &'static str {
        match self {
            Self { is_on: false, .. } => "",
            Self { has_faults: false, .. } => "; several disks",
            Self { has_losses: false, .. } => "; several disks that fail",
            _ => "; several disks that fail and are lost",
        }
    }
}

impl Simulation {
    pub(crate) fn begin_several_disks(self: &Rc<Self>) {
        let disks = &self.scenario.node.several_disks;
        for node in self.ids().into_iter().filter(|node| disks.is_on && disks.layout(*node).further > 0) {
            self.sim.spawn(SIMULATION, self.clone().take_steps(node, disks.rng_of(node).fork()));
        }
        if let Some(sizes) = disks.sizes() {
            self.sim.spawn(SIMULATION, self.clone().resize_disks(sizes.clone()));
        }
    }

    async fn take_steps(self: Rc<Self>, node: NodeId, mut rng: Rng) {
        let has_faults = self.scenario.node.several_disks.has_faults;
        while self.wait_during_faults(rng.span(Duration::from_millis(500), Duration::from_secs(4)), |_| false).await {
            if has_faults && self.sim.elapsed() >= self.scenario.quiet_until && rng.once_in(2) {
                self.disturb_disk(node, &mut rng).await;
            } else {
                self.give_order(node, &mut rng).await;
            }
        }
    }

    /// Lets the disks grow with the records.
    async fn resize_disks(self: Rc<Self>, sizes: DiskSizes) {
        loop {
            for node in self.ids() {
                sizes.grow_for(self.disk_reports(node).iter().map(|disk| disk.log_bytes).sum());
            }
            self.sim.sleep(SIMULATION, RESIZE_EVERY).await;
        }
    }

    /// The disks of a node after it has lost its data directory.
    pub(crate) fn wiped(&self, node: NodeId, before: &Disks) -> Disks {
        let several = &self.scenario.node.several_disks;
        let mut disks = self.blank_disks(node);
        // With a new disk beside the former ones, the node would wait for an operator.
        let outlast = several.is_on && several.outlast_wipes && !several.layout(node).adds_last;
        if outlast && !self.scenario.accidents.loses_majority {
            self.facts.push(Fact::DisksCopied { node });
            disks.further = before.further.iter().map(|point| point.for_next_process(SimDisk::after_kill)).collect();
        }
        disks
    }

    /// What `chronik disk list` shows. Empty while the node does not serve.
    pub(crate) fn disk_reports(&self, node: NodeId) -> Vec<DiskReport> {
        self.node(node).and_then(|node| node.broker()).map(|broker| broker.replicas.disks.report()).unwrap_or_default()
    }

    /// The mount points of a node's present process.
    pub(crate) fn mount_points(&self, node: NodeId) -> Vec<MountPoint> {
        let mut points = Vec::new();
        self.with_disks(node, |disks| points = disks.further.clone());
        points
    }

    pub(crate) fn mount_point(&self, node: NodeId, index: usize) -> MountPoint {
        self.mount_points(node).swap_remove(index)
    }
}
