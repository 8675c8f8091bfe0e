//! The simulated operator reads the status and the errors of starts, and follows their remedies.
//!
//! A problem without a remedy that the operator can follow must end by itself.

use super::Run;
use super::case::FileFault;
use super::files::{JOURNALS, OnDisk};
use crate::check::{Violation, violation};
use crate::clients::PATIENCE;
use crate::clients::connection::Client;
use crate::simulation::Simulation;
use chronik_core::ids::NodeId;
use chronik_core::problems::remedy::Defect;
use chronik_core::problems::{self, Facts, Problem, Quorum, Remedy};
use chronik_core::repair::choice::Unrepaired;
use chronik_kafka::broker::Broker;
use chronik_runtime::lock;
use chronik_wire::operations::repair::Step;
use chronik_wire::operations::{Operation, Scrub};
use std::time::Duration;

pub const STATUS_IS_TRUE: &str = "the status is true";
pub const REMEDIES_WORK: &str = "the printed remedies end all problems";
const REPAIRS_ITSELF: &str = "only failed reads and a damaged journal need a new data directory";
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// How long a running node may try to solve a problem by itself.
const ACTS_AFTER: Duration = Duration::from_secs(6);
/// The restarts by a service manager after errors without a remedy.
const RESTARTS_MAX: usize = 2;

/// What the node's status shows about partitions, nodes and storage.
fn problems_of(broker: &Broker) -> Vec<Problem> {
    let mut found = problems::find(&Facts {
        node: broker.node,
        now_ms: broker.runtime.wall().0,
        image: &broker.metadata.image(),
        demotion_reasons: broker
            .cluster
            .as_ref()
            .map(|cluster| cluster.controller_client.demotion_reasons())
            .unwrap_or_default(),
        logs: broker.replicas.partitions.facts(),
        not_ready: None,
        quorum: None,
        nodes: Default::default(),
        unconnected: Vec::new(),
        other_transports: Vec::new(),
        replication_transport: "tcp",
        groups: Vec::new(),
        compactions: Vec::new(),
        remote: Default::default(),
        certificates: Vec::new(),
        oldest_transaction: Duration::ZERO,
        transaction_max: Duration::MAX,
        waiting_logins: Vec::new(),
        unfinalized_for: Duration::ZERO,
        descriptors: None,
        free_bytes_min: 0,
        status_command: String::new(),
    });
    found.extend(broker.findings().problems(broker.node));
    found
}

/// The problems that a node shows, also before its broker has started.
pub(crate) fn status_of(simulation: &Simulation, id: NodeId) -> Vec<Problem> {
    let node = simulation.node(id);
    let running = node.as_ref().filter(|node| node.context.gave_up.borrow().is_none());
    if let Some(broker) = running.and_then(|node| node.broker()) {
        return problems_of(&broker);
    }
    let status = node.and_then(|node| node.quorum()).unwrap_or_default();
    let quorum = status.lacks_only_copy.then(|| Quorum { kept_out: Some(id), ..Quorum::default() });
    vec![problems::not_ready(status.refusal.as_deref().unwrap_or("it has not started"), quorum.as_ref(), "")]
}

/// Whether the advice is wrong while an intact copy exists.
fn denies_copy(state: &Unrepaired) -> bool {
    use Unrepaired::{Indispensable, NoCopy, NoIntactLog, NotCommitted, Offline, Unreadable};
    matches!(state, NoCopy | NoIntactLog | NotCommitted | Offline | Indispensable | Unreadable)
}

impl Run {
    /// Whether the remedy needs a start of the faulty node, or a new disk, and its condition holds.
    fn applies(&self, remedy: &Remedy) -> bool {
        match remedy {
            Remedy::ExchangeDisk { node: Some(node), .. } if *node != self.faulty() => false,
            Remedy::ExchangeDisk { defect: Defect::Unreadable, .. } => !lock(&self.drives).unreadable.is_empty(),
            Remedy::ExchangeDisk { defect, .. } => *defect == Defect::DamagedJournal,
            Remedy::MoveMetadataAway | Remedy::MoveFileAway { .. } | Remedy::ReplaceNode { .. } => true,
            _ => false,
        }
    }

    fn advises_new_disk(&self, remedies: &[Remedy]) -> bool {
        remedies.iter().any(|remedy| match remedy {
            Remedy::ReplaceDisk { .. } => true,
            Remedy::ExchangeDisk { .. } => self.case.file.disk == OnDisk::Further && self.applies(remedy),
            _ => false,
        })
    }

    pub(super) fn problems(&self, node: NodeId) -> Vec<Problem> {
        status_of(&self.simulation, node)
    }

    pub(super) fn status_text(&self) -> String {
        let mut lines = Vec::new();
        for node in self.replicas {
            lines.extend(self.problems(node).iter().map(|it| format!("{} {}", it.what, it.todo)));
        }
        lines.sort();
        lines.dedup();
        format!("The status: {lines:?}")
    }

    /// Returns only with a violation.
    pub(super) async fn operate(&self) -> Result<(), Violation> {
        let faulty = self.faulty();
        let mut restarts = 0;
        let mut without_advice_at = self.now();
        loop {
            self.sleep(LOOK_EVERY).await;
            self.check_intact_nodes()?;
            let problems = self.problems(faulty);
            let damaged = self.broker(faulty).map(|broker| broker.findings().damaged).unwrap_or_default();
            if let Some(wrong) = damaged.iter().find(|log| denies_copy(&log.state)) {
                return violation(STATUS_IS_TRUE, format!("intact copies exist: {wrong:?}"));
            }
            // The remedies require that the other nodes run.
            if self.replicas.iter().any(|node| *node != faulty && self.broker(*node).is_none()) {
                continue;
            }
            if let Some(error) = self.exit_error(faulty) {
                let named = self.simulation.node(faulty).map(|node| node.context.remedies.take()).unwrap_or_default();
                let remedy = match named.into_iter().find(|remedy| self.applies(remedy)) {
                    Some(remedy) => remedy,
                    None if restarts < RESTARTS_MAX => Remedy::Restart,
                    None => return violation(REMEDIES_WORK, format!("n{faulty} names no remedy: {error}")),
                };
                restarts += usize::from(remedy == Remedy::Restart);
                self.apply(remedy).await?;
                continue;
            }
            let remedies = Vec::from_iter(problems.into_iter().flat_map(|problem| problem.remedies));
            if remedies.contains(&Remedy::Scrub) {
                self.simulation.rules.borrow_mut().count("remedy: check of all records");
                self.scrub_once().await;
            }
            if self.advises_new_disk(&remedies) {
                if self.now() >= without_advice_at + ACTS_AFTER {
                    self.replace_further_disk().await?;
                    without_advice_at = self.now();
                }
                continue;
            }
            match remedies.into_iter().find(|remedy| self.applies(remedy)) {
                Some(_) if self.now() < without_advice_at + ACTS_AFTER => continue,
                Some(remedy) => self.apply(remedy).await?,
                None => {}
            }
            without_advice_at = self.now();
        }
    }

    fn check_intact_nodes(&self) -> Result<(), Violation> {
        for node in self.replicas.into_iter().filter(|node| *node != self.faulty()) {
            if let Some(error) = self.exit_error(node) {
                return violation("intact nodes keep running", format!("n{node} has ended: {error}"));
            }
            if let Some(damaged) = self.broker(node).and_then(|broker| broker.findings().damaged.pop()) {
                return violation(STATUS_IS_TRUE, format!("the intact n{node} reports {damaged:?}"));
            }
        }
        Ok(())
    }

    async fn apply(&self, remedy: Remedy) -> Result<(), Violation> {
        let node = self.faulty();
        self.simulation.sim.log(|| format!("-- the operator's remedy for n{node}: {remedy:?}"));
        self.stop(node).await?;
        let event = match remedy {
            Remedy::MoveMetadataAway => {
                self.simulation.with_slot(node, |slot| slot.disks.metadata = Default::default());
                if self.case.file.directory.is_metadata() {
                    lock(&self.drives).unreadable.clear();
                }
                "remedy: metadata moved away"
            }
            Remedy::ExchangeDisk { .. } => {
                if self.case.fault != FileFault::FailedRead && !JOURNALS.contains(&self.case.file.suffix) {
                    return violation(REPAIRS_ITSELF, format!("n{node} asks for an empty data directory"));
                }
                self.simulation.end(node, false, true, true);
                lock(&self.drives).unreadable.clear();
                "remedy: empty data directory"
            }
            Remedy::MoveFileAway { name } => {
                self.disks(node).records.put_file(name.as_ref(), Vec::new());
                lock(&self.drives).unreadable.clear();
                "remedy: empty file"
            }
            Remedy::ReplaceNode { .. } => {
                self.simulation.with_slot(node, |slot| slot.replaces = true);
                "remedy: --replace"
            }
            _ => "remedy: restart",
        };
        self.simulation.rules.borrow_mut().count(event);
        self.simulation.start(node);
        Ok(())
    }

    /// Waits until no node shows a problem. The replicas must then agree.
    pub(super) async fn until_healthy(&self) -> Result<(), Violation> {
        let is_green = || self.replicas.iter().all(|node| self.problems(*node).is_empty());
        let is_healthy = || self.is_replicated(&self.replicas) && self.simulation.all_vote_with_their_disks();
        let waited = self.until(REMEDIES_WORK, || is_healthy() && is_green()).await;
        if waited.is_err() && is_green() {
            let logs = Vec::from_iter(self.all_logs().into_iter().map(|log| self.simulation.stands(log)));
            return violation(STATUS_IS_TRUE, format!("it shows no problem, and the replicas are {logs:?}"));
        }
        waited
    }

    async fn scrub_once(&self) -> Option<Step> {
        let client = Client::new(self.simulation.clone());
        let request = Scrub { topic: None, from: None }.encode();
        Scrub::decode(&client.call(self.faulty(), 0, &request, PATIENCE).await?, Scrub::NAME).ok()
    }

    /// Repeats `chronik cluster scrub` for the faulty node until that finds nothing in a healthy cluster.
    pub(super) async fn scrub(&self) -> Result<(), Violation> {
        const PASSES_MAX: usize = 8;
        let mut step = None;
        for _ in 0..PASSES_MAX {
            self.until_healthy().await?;
            step = self.scrub_once().await;
            if step.as_ref().is_some_and(|it| it.next.is_none() && it.found.is_empty() && it.unchecked.is_empty()) {
                return Ok(());
            }
            self.sleep(LOOK_EVERY).await;
        }
        violation(STATUS_IS_TRUE, format!("it shows no problem, and a check keeps finding {step:?}"))
    }
}
