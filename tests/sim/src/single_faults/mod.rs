//! Every single fault of a file, one in each run: see `single-faults.md`.
//!
//! - [`files`], [`case`]: what is enumerated. [`command`]: runs a selection.
//! - [`setup`], [`workload`], [`operator`]: the cluster, its clients and its operator.
//! - [`injection`], [`drive`]: the fault. [`late_copy`]: the cases in which records may leave the logs.
//! - [`further_disk`]: the cases in which the nodes have two disks. [`pairs`]: runs with two faults.

pub(crate) mod case;
pub(crate) mod command;
mod drive;
mod files;
mod further_disk;
mod injection;
mod late_copy;
pub(crate) mod operator;
pub(crate) mod pairs;
mod setup;
#[cfg(test)]
mod tests;
mod workload;

pub use setup::Setup;

use crate::check::{Violation, violation};
use crate::node::Disks;
use crate::rng::Rng;
use crate::rt::SIMULATION;
use crate::simulation::{Outcome, Simulation};
use crate::trace::TraceOutput;
use case::{Case, Crash, Moment, Role};
use chronik_core::ids::{LogId, NodeId};
use chronik_core::metadata::Partition;
use chronik_kafka::broker::Broker;
use chronik_runtime::lock;
use drive::Drives;
use files::Needs;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use workload::{LogKind, Writer};

const PREPARED: &str = "a case begins as its name says";
const LISTED: &str = "each kind of file is in the list";
/// The limit of each wait. It is above the longest pause between a broker's retries.
const WAIT_MAX: Duration = Duration::from_secs(45);
/// The time between the returns of two nodes. It is below the time for which an election waits for a candidate.
const RETURN_PAUSE: Duration = Duration::from_millis(500);
/// Two nodes elect a controller and register within this time, unless one cannot start.
const MAJORITY_WITHIN: Duration = Duration::from_secs(6);
/// A node writes each kind of file within so many rounds of work.
const ROUNDS_MAX: usize = 20;

/// The run of a case.
struct Run {
    simulation: Rc<Simulation>,
    case: Case,
    drives: Arc<Mutex<Drives>>,
    /// The replicas of each log. The first is the leader until the fault.
    replicas: [NodeId; 3],
    /// In the order of [`LogKind::ALL`].
    writers: Vec<Writer>,
}

pub(crate) fn run(case: Case, trace_output: TraceOutput) -> Outcome {
    let setup = Setup { case, drives: Arc::default(), is_pair: false };
    let simulation = Simulation::of(setup.scenario(), Rng::new(case.seed()), trace_output, None);
    let replicas = [1, 2, 3].map(NodeId);
    let mut run = Run { simulation: simulation.clone(), case, drives: setup.drives, replicas, writers: Vec::new() };
    simulation.run_check(async move {
        run.form_cluster().await?;
        run.fill_logs().await?;
        run.check_roles()?;
        tokio::select! {
            biased;
            checked = run.operate() => checked?,
            checked = run.go_through_fault() => checked?,
        }
        if let Some(path) = lock(&run.drives).unlisted.first() {
            return violation(LISTED, format!("add {path:?} to tests/sim/src/single_faults/files.rs"));
        }
        run.check_injected()
    });
    Outcome { described: case.to_string(), ..simulation.finish() }
}

impl Run {
    fn check_roles(&self) -> Result<(), Violation> {
        let first = self.replicas[0];
        let states = LogKind::ALL.map(|kind| self.state(self.log(kind)));
        let leads = states.iter().flatten().all(|state| state.leader == Some(first) && state.isr.len() == 3);
        let controls = self.simulation.node(first).is_some_and(|node| node.controls());
        if leads && (controls || !self.case.file.directory.is_metadata()) {
            return Ok(());
        }
        violation(PREPARED, format!("n{first} is not the controller and the leader of {states:?}"))
    }

    async fn go_through_fault(&self) -> Result<(), Violation> {
        let faulty = self.faulty();
        self.copy_further_disk().await?;
        self.write_last_batches(&self.replicas).await?;
        if self.case.fault.is_of_writing() {
            self.inject();
            self.work_until_injected().await?;
        }
        match self.case.moment {
            Moment::Running => {
                self.inject();
                self.check_recovery().await?;
                // Many files are only read at a start.
                self.crash(faulty, Crash::PowerCut);
                self.simulation.start(faulty);
            }
            Moment::Late(crash) => self.return_late(crash).await?,
            Moment::Stop => {
                self.stop(faulty).await?;
                self.inject();
                self.simulation.start(faulty);
            }
            Moment::Crash(crash, order) => {
                self.replicas.iter().for_each(|node| self.crash(*node, crash));
                self.inject();
                let returning = self.return_in_order(order.map(|replica| self.replicas[replica - 1]));
                futures::future::join(returning, self.write(true)).await.1?;
            }
        }
        self.check_recovery().await
    }

    /// No checkpoint covers them. The transactional log ends with the marker of an abort.
    async fn write_last_batches(&self, in_sync: &[NodeId]) -> Result<(), Violation> {
        self.write(true).await?;
        self.write(false).await?;
        self.until(PREPARED, || self.is_replicated(in_sync)).await
    }

    /// Makes the nodes write the file of the case.
    async fn work_until_injected(&self) -> Result<(), Violation> {
        let began = self.now();
        for round in 0..ROUNDS_MAX {
            if self.case.file.needs == Needs::Stop || self.check_injected().is_ok() {
                return Ok(());
            }
            if round > 0 {
                self.begin_segments();
            }
            if self.case.file.needs == Needs::NewTopic {
                self.create_topic(&format!("new-{round}"), &[]).await?;
            }
            self.write(true).await?;
            if self.check_injected().is_err() {
                self.save_checkpoints().await;
                self.back_off(began).await;
            }
        }
        self.check_injected()
    }

    /// The last node returns when the majority has had the time to elect leaders without it.
    async fn return_in_order(&self, [first, second, third]: [NodeId; 3]) {
        self.simulation.start(first);
        self.sleep(RETURN_PAUSE).await;
        self.simulation.start(second);
        let began = self.now();
        while self.now() < began + MAJORITY_WITHIN
            && self.exit_error(self.faulty()).is_none()
            && (self.broker(first).is_none() || self.broker(second).is_none())
        {
            self.back_off(began).await;
        }
        self.sleep(RETURN_PAUSE).await;
        self.simulation.start(third);
    }

    async fn check_recovery(&self) -> Result<(), Violation> {
        self.write(true).await?;
        self.check_early_reads().await?;
        self.scrub().await?;
        self.write(true).await?;
        self.until_healthy().await?;
        self.check_records().await
    }

    fn crash(&self, node: NodeId, crash: Crash) {
        self.simulation.sim.log(|| format!("-- {crash}: n{node}"));
        self.simulation.end(node, crash == Crash::PowerCut, false, true);
    }

    /// Stops a node in order, if its broker runs.
    async fn stop(&self, id: NodeId) -> Result<(), Violation> {
        self.simulation.sim.log(|| format!("-- stop: n{id}"));
        if let Some(node) = self.simulation.node(id).filter(|_| self.broker(id).is_some()) {
            node.stop();
            self.until("a node can be stopped", || node.has_stopped() || node.context.gave_up.borrow().is_some())
                .await?;
        }
        self.simulation.end(id, false, false, true);
        Ok(())
    }

    /// The follower is the replica that an election prefers after the leader.
    fn faulty(&self) -> NodeId {
        self.replicas[usize::from(self.case.role == Role::Follower)]
    }

    fn exit_error(&self, node: NodeId) -> Option<String> {
        self.simulation.node(node)?.context.gave_up.borrow().clone()
    }

    fn broker(&self, node: NodeId) -> Option<Arc<Broker>> {
        self.simulation.node(node)?.broker().filter(|_| self.exit_error(node).is_none())
    }

    fn disks(&self, node: NodeId) -> Disks {
        let mut found = Disks::default();
        self.simulation.with_disks(node, |disks| found = disks.clone());
        found
    }

    fn state(&self, log: LogId) -> Option<Partition> {
        self.simulation.image()?.partition(log.topic, log.partition).cloned()
    }

    /// With the log of the transaction coordinator.
    fn all_logs(&self) -> Vec<LogId> {
        let Some(image) = self.simulation.image() else { return Vec::new() };
        image.topics().map(|topic| LogId { topic: topic.id, partition: 0 }).collect()
    }

    /// Whether these nodes are in sync, know that all records are committed, and have no open transaction.
    fn is_replicated(&self, nodes: &[NodeId]) -> bool {
        self.all_logs().into_iter().all(|log| {
            let Some(state) = self.state(log) else { return false };
            let status = |node| Some(self.broker(node)?.replicas.partitions.get(log.topic, log.partition)?.status());
            let Some(leader) = state.leader.and_then(status) else { return false };
            nodes.iter().all(|node| {
                let ends = status(*node).map(|it| [it.log_end, it.high_watermark, it.last_stable_offset]);
                state.isr.contains(node) && ends == Some([leader.log_end; 3])
            })
        })
    }

    fn now(&self) -> Duration {
        self.simulation.sim.elapsed()
    }

    async fn sleep(&self, span: Duration) {
        self.simulation.sim.sleep(SIMULATION, span).await;
    }

    /// Pauses between two attempts. The pause grows with the time since the first one.
    async fn back_off(&self, began: Duration) {
        self.sleep(((self.now() - began) / 3).clamp(Duration::from_millis(10), Duration::from_millis(400))).await;
    }

    async fn until(&self, rule: &'static str, is_so: impl Fn() -> bool) -> Result<(), Violation> {
        let began = self.now();
        while !is_so() {
            if self.now() > began + WAIT_MAX {
                return violation(rule, format!("not within {WAIT_MAX:?}. {}", self.status_text()));
            }
            self.back_off(began).await;
        }
        Ok(())
    }
}
