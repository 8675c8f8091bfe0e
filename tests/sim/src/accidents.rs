//! Accidents of operators with whole disks: a snapshot is put back, a disk is cloned, or the majority is lost.
//!
//! A rollback counts as a lost disk: it occurs only if the cluster must survive that. One that no node can detect also waits
//! until the other nodes have everything that the node has confirmed, and no partition relies on it.

use crate::disk::SimDisk;
use crate::facts::Fact;
use crate::node::{self, Disks};
use crate::rng::Rng;
use crate::rt::{Process, SIMULATION};
use crate::simulation::Simulation;
use chronik_cluster::quorum::disk::{Disk, NoReserve};
use chronik_cluster::quorum::recovery::LocalMetadata;
use chronik_core::ids::NodeId;
use chronik_core::metadata::moves::REPLICAS;
use chronik_core::metadata::survivor::Holding;
use chronik_core::metadata::{ClusterDefaults, Image, Partition};
use chronik_runtime::Runtime;
use chronik_storage_segment::SegmentEngine;
use std::cell::Cell;
use std::error::Error;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// The interval at which the conditions of an accident are checked.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// How long a node stays down for an undetectable rollback, at most.
const AWAY_MAX: Duration = Duration::from_secs(6);

/// The accidents of a run.
#[derive(Clone, Copy, Debug, Default)]
pub struct Accidents {
    pub rolls_back: bool,
    pub loses_majority: bool,
}

impl Accidents {
    pub fn of(rng: &mut Rng) -> Self {
        let loses_majority = rng.once_in(6);
        Self { rolls_back: rng.once_in(3) && !loses_majority, loses_majority }
    }

    pub fn describe(self) -> &'static str {
        match self {
            Self { loses_majority: true, .. } => "; the majority is lost",
            Self { rolls_back: true, .. } => "; disks are rolled back and cloned",
            _ => "",
        }
    }
}

impl Simulation {
    pub fn begin_accidents(self: &Rc<Self>) {
        if self.scenario.accidents.rolls_back {
            self.sim.spawn(SIMULATION, self.clone().roll_disks_back());
        }
        if self.scenario.accidents.loses_majority {
            self.sim.spawn(SIMULATION, self.clone().lose_majority());
        }
    }

    /// Waits for a random time, and then until the condition holds. False if the faults end first.
    async fn chance(&self, after_most: Duration, is_so: impl Fn() -> bool) -> bool {
        self.sim.sleep(SIMULATION, self.sim.roll(|rng| rng.span(Duration::ZERO, after_most))).await;
        while !self.is_ending() {
            if self.sim.elapsed() >= self.scenario.quiet_until && is_so() {
                return true;
            }
            self.sim.sleep(SIMULATION, LOOK_EVERY).await;
        }
        false
    }

    /// Whether all other nodes run, and their metadata satisfies the condition.
    fn others_know(&self, node: NodeId, is_so: impl Fn(&Image) -> bool) -> bool {
        let mut others = self.present().into_iter().filter(|other| *other != node);
        others.all(|other| self.node(other).and_then(|it| it.image()).is_some_and(|image| is_so(&image)))
    }

    async fn roll_disks_back(self: Rc<Self>) {
        while self.chance(Duration::from_secs(6), || self.all_vote_with_their_disks()).await {
            let Some(id) = self.sim.roll(|rng| rng.pick(&self.present()).copied()) else { return };
            let directory = |id| Some(*self.node(id)?.network()?.own().directory_id());
            let Some((node, before)) = self.node(id).zip(directory(id)) else { continue };
            let mut snapshot = Disks::default();
            self.with_disks(id, |disks| snapshot = disks.for_next_process(SimDisk::if_killed));
            self.facts.push(Fact::DisksCopied { node: id });
            let is_same_disk = || directory(id) == Some(before) && self.all_vote_with_their_disks();
            // An operator's reassignments could reduce the in-sync sets to this node before the rollback is known.
            let is_detectable = !self.scenario.administers && !self.sim.roll(|rng| rng.once_in(3));
            if !self.chance(Duration::from_secs(3), || true).await {
                return;
            }
            if is_detectable {
                self.end(id, false, false, false);
                self.start(id);
                let has_started = || {
                    let broker = self.node(id).filter(|it| it.context.process != node.context.process)?.broker()?;
                    broker.metadata.image().broker(id).map(|own| own.epoch)
                };
                let is_known =
                    |epoch| self.others_know(id, |image| image.broker(id).is_some_and(|it| it.epoch >= epoch));
                let may = || has_started().is_some_and(is_known) && self.is_survived_without(id);
                if self.chance(Duration::from_secs(4), may).await && is_same_disk() {
                    self.put_back(id, snapshot);
                    if self.sim.roll(|rng| rng.once_in(3)) {
                        self.count_fault("all nodes restart after a rollback");
                        self.present().into_iter().for_each(|node| self.end(node, false, false, false));
                    }
                }
            } else if is_same_disk() {
                self.roll_back_undetectably(id, snapshot).await;
            }
        }
    }

    /// Puts back a snapshot of the running node, while the node is not needed.
    async fn roll_back_undetectably(&self, id: NodeId, snapshot: Disks) {
        let Some(life) = self.node(id).map(|node| node.context.process) else { return };
        self.end(id, false, false, true);
        let (until, last) = (self.sim.elapsed() + AWAY_MAX, self.image().map(|image| image.position()));
        let is_dispensable = |image: &Image| {
            let mut partitions = image.topics().chain(image.soft_deleted_topics()).flat_map(|topic| &topic.partitions);
            let is_fenced = image.broker(id).is_some_and(|broker| broker.fenced);
            Some(image.position()) > last && is_fenced && partitions.all(|partition| !partition.depends_on(id))
        };
        let is_away = || self.node(id).is_none() && self.last_process(id) == Some(life) && self.new_disks_vote();
        let may =
            || is_away() && self.others_know(id, is_dispensable) && self.image().is_some_and(|it| is_dispensable(&it));
        if self.chance(Duration::ZERO, || may() || self.sim.elapsed() > until).await && may() {
            self.put_back(id, snapshot);
        }
        self.start(id);
    }

    /// The node continues with an older copy of its disks. A clone does that on another machine.
    fn put_back(&self, id: NodeId, snapshot: Disks) {
        let is_clone = self.sim.roll(|rng| rng.once_in(3));
        let name = if is_clone { "clone takes the place of a node" } else { "disk rolled back" };
        self.count_fault(name);
        self.sim.log(|| format!("-- {name}: n{id}"));
        self.end(id, false, false, false);
        self.with_slot(id, |slot| {
            (slot.disks, slot.is_new) = (snapshot, true);
            slot.machine += u32::from(is_clone);
        });
        self.facts.push(Fact::Ended { node: id, power: false, disk: true });
    }

    /// Loses the disks of all nodes but one, which has everything, and recovers that one.
    async fn lose_majority(self: Rc<Self>) {
        let Some(survivor) = self.sim.roll(|rng| rng.pick(&self.present()).copied()) else { return };
        let has_all = || {
            let (own, newest) = (self.node(survivor)?.broker()?.metadata.image(), self.image()?);
            let mut partitions = own.topics().chain(own.soft_deleted_topics()).flat_map(|topic| &topic.partitions);
            let is_complete = partitions.all(|partition| Holding::of(partition, survivor) == Holding::Complete);
            (own.position() == newest.position() && is_complete && own.topics_count() > 0).then_some(())
        };
        if !self.chance(self.scenario.span, || has_all().is_some() && self.all_vote_with_their_disks()).await {
            return;
        }
        self.count_fault("majority lost");
        self.sim.log(|| format!("-- majority lost: n{survivor} is left"));
        for id in self.present() {
            self.end(id, self.sim.roll(|rng| rng.once_in(2)), id != survivor, true);
        }
        // The command is repeated until it succeeds. Sometimes the power is cut while it runs.
        self.with_slot(survivor, |slot| slot.is_absent = true);
        while !self.run_recovery(survivor).await {
            self.sim.sleep(SIMULATION, LOOK_EVERY).await;
        }
        self.with_slot(survivor, |slot| slot.is_absent = false);
        self.present().into_iter().for_each(|id| self.start(id));
        loop {
            self.sim.sleep(SIMULATION, LOOK_EVERY * 10).await;
            let Some(image) = self.image().filter(|it| it.history().generation > 0 && it.brokers().len() >= 3) else {
                continue;
            };
            let lacks = |partition: &Partition| partition.staying().count() < 3;
            for topic in image.topics().filter(|it| !it.internal && it.config.replicas.is_none()) {
                if topic.partitions.iter().any(lacks) {
                    self.configure(Some(&topic.name), REPLICAS, Some("3".into()));
                }
            }
        }
    }

    /// Runs `chronik cluster recover` in a process of its own. Returns whether it has finished.
    async fn run_recovery(self: &Rc<Self>, id: NodeId) -> bool {
        let (process, outcome) = (self.new_process(), Rc::new(Cell::new(None)));
        let (simulation, done) = (self.clone(), outcome.clone());
        self.sim.spawn(process, async move {
            done.set(Some(simulation.recover(id, process).await.map_err(|why| why.to_string())));
        });
        let is_cut = !self.is_ending() && self.sim.roll(|rng| rng.once_in(2));
        let cut_at = self.sim.elapsed() + self.sim.roll(|rng| rng.span(Duration::ZERO, self.scenario.disk_most * 12));
        let outcome = loop {
            self.sim.sleep(SIMULATION, Duration::from_micros(500)).await;
            match outcome.take() {
                None if !is_cut || self.sim.elapsed() < cut_at => {}
                outcome => break outcome,
            }
        };
        self.sim.end(process);
        self.end(id, true, false, true);
        self.sim.log(|| format!("the recovery of n{id} ends: {outcome:?}"));
        if outcome.is_none() {
            self.count_fault("power cut during a recovery");
        }
        outcome == Some(Ok(()))
    }

    async fn recover(&self, id: NodeId, process: Process) -> Result<(), Box<dyn Error>> {
        let (mut disks, mut machine) = (Disks::default(), 0);
        self.with_slot(id, |slot| (disks, machine) = (slot.disks.clone(), slot.machine));
        let (runtime, settings) = (Runtime::new(self.sim.platform(process)), &self.scenario.node);
        let engine = SegmentEngine::over(Arc::new(disks.metadata), self.sim.lanes(process), settings.engine.clone())?;
        let (disk, start) = Disk::open(runtime.clone(), Arc::new(engine), Arc::new(NoReserve), id).await?;
        let local_metadata = LocalMetadata::of(start, &ClusterDefaults::default())?;
        // The command acts once: it refuses the directory id from before a recovery.
        if local_metadata.image.history().generation == 0 {
            local_metadata.recover(&runtime, &disk, (id, node::address(id, machine)), &settings.raft).await?;
        }
        Ok(())
    }
}
