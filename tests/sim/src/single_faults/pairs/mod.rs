//! Two faults in each run, and an operator who follows the typed remedies: see `fault-pairs.md`.
//!
//! - [`case`]: what is enumerated. [`faults`]: injects it. [`operator`]: follows the remedies.
//! - [`records`]: the clients, and the comparison of the disks and the served records with what was acknowledged.
//! - [`orders`]: the remedies that accept a loss.

pub(crate) mod case;
mod faults;
mod operator;
mod orders;
mod records;

use super::case::{FileFault, FilePosition, Moment, Role};
use super::files::KINDS;
use super::{PREPARED, Run, Setup};
use crate::check::Violation;
use crate::clients::connection::Client;
use crate::node::Disks;
use crate::rng::Rng;
use crate::simulation::{Outcome, Simulation};
use crate::trace::TraceOutput;
use case::{Case, Fault, Timing};
use chronik_core::ids::{LogId, NodeId};
use chronik_core::problems::Remedy;
use faults::Machine;
use operator::Goal;
use records::Ledger;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const TOPICS: [&str; 2] = ["plain", "compacted"];
/// A repair begins within this time, or the fault needs none.
const REPAIR_BEGINS_WITHIN: Duration = Duration::from_secs(20);

/// The run of a pair.
struct Pair {
    run: Run,
    case: Case,
    client: Client,
    /// In the order of [`TOPICS`].
    logs: Vec<LogId>,
    ledger: RefCell<Ledger>,
    machines: RefCell<BTreeMap<NodeId, Machine>>,
    /// The remedies that the operator has followed since the last fault.
    followed: RefCell<Vec<Remedy>>,
    /// All remedies that were followed.
    history: RefCell<Vec<&'static str>>,
    is_following: Cell<bool>,
    /// The rounds of writes that the producer still has to get acknowledged.
    rounds_due: Cell<usize>,
    /// The last remedy is a backup, which the simulator does not have.
    needs_backup: Cell<bool>,
}

pub(crate) fn run(case: Case, trace_output: TraceOutput) -> Outcome {
    // The nodes are those of this single fault, which is never injected.
    let file = KINDS.iter().find(|kind| kind.name == "disk-last-segment").expect("it is listed");
    let single = super::Case {
        file,
        fault: FileFault::WrongBit,
        position: FilePosition::End,
        role: Role::Leader,
        moment: Moment::Stop,
    };
    let setup = Setup { case: single, drives: Default::default(), is_pair: true };
    let mut scenario = setup.scenario();
    scenario.node.several_disks.outlast_wipes = true;
    let simulation = Simulation::of(scenario, Rng::new(case.seed()), trace_output, None);
    // Records may be lost, so the run compares them itself.
    simulation.rules.borrow_mut().ignore_logs();
    let mut pair = Pair {
        run: Run {
            simulation: simulation.clone(),
            case: single,
            drives: setup.drives,
            replicas: NODES,
            writers: Vec::new(),
        },
        case,
        client: Client::new(simulation.clone()),
        logs: Vec::new(),
        ledger: RefCell::default(),
        machines: RefCell::default(),
        followed: RefCell::default(),
        history: RefCell::default(),
        is_following: Cell::new(false),
        rounds_due: Cell::new(0),
        needs_backup: Cell::new(false),
    };
    simulation.run_check(async move {
        pair.form_cluster().await?;
        tokio::select! {
            biased;
            checked = pair.go_through_faults() => checked,
            () = pair.produce() => Ok(()),
        }
    });
    Outcome { described: case.to_string(), ..simulation.finish() }
}

impl Pair {
    fn replicas(&self) -> &[NodeId] {
        &NODES[..self.case.replicas]
    }

    fn record(&self, what: impl FnOnce() -> String) {
        self.run.simulation.sim.log(|| format!("-- {}", what()));
    }

    fn count(&self, what: &'static str) {
        self.run.simulation.rules.borrow_mut().count(what);
    }

    /// Creates the topics on the further disks.
    async fn form_cluster(&mut self) -> Result<(), Violation> {
        let simulation = &self.run.simulation;
        for node in NODES {
            simulation.start(node);
            simulation.with_slot(node, |slot| slot.begins = false);
        }
        self.run.until_healthy().await?;
        for node in self.replicas() {
            simulation.set_draining(*node, Disks::DATA_DIR, true).await;
        }
        let in_sync_min = self.case.in_sync_min().to_string();
        let plain = [("min.insync.replicas", &*in_sync_min)];
        let compacted =
            [plain[0], ("cleanup.policy", "compact"), ("min.cleanable.dirty.ratio", "0"), ("delete.retention.ms", "0")];
        for (topic, configs) in TOPICS.into_iter().zip([&plain[..], &compacted]) {
            self.logs.push(self.run.create_topic_on(self.replicas(), topic, configs).await?);
        }
        self.run.until(PREPARED, || self.run.is_replicated(self.replicas())).await?;
        for node in self.replicas() {
            simulation.set_draining(*node, Disks::DATA_DIR, false).await;
        }
        Ok(())
    }

    async fn write_rounds(&self, rounds: usize) -> Result<(), Violation> {
        self.rounds_due.set(rounds);
        self.run.until(PREPARED, || self.rounds_due.get() == 0 && self.run.is_replicated(self.replicas())).await
    }

    /// Each log gets three segments with records. The last records come after the checkpoint and after the older copies.
    async fn fill_logs(&self) -> Result<(), Violation> {
        self.write_rounds(3).await?;
        self.run.sleep(self.run.simulation.scenario.node.compaction.check_every * 3).await;
        self.run.save_checkpoints().await;
        if self.case.faults.contains(&Fault::DiskOld) {
            self.copy_disks().await?;
        }
        self.write_rounds(1).await
    }

    /// The node of the second fault. It is the leader, if that is another node.
    fn second_node(&self, first: NodeId) -> NodeId {
        if self.case.is_on_one_node {
            return first;
        }
        let leader = self.run.state(self.logs[0]).and_then(|state| state.leader);
        leader.into_iter().chain(NODES).find(|node| *node != first).unwrap_or(first)
    }

    async fn go_through_faults(&self) -> Result<(), Violation> {
        self.fill_logs().await?;
        let first = NODES[usize::from(!self.case.begins_at_leader())];
        self.inject(self.case.faults[0], first).await?;
        match self.case.timing {
            Timing::Before => {}
            Timing::During => tokio::select! {
                biased;
                () = self.until_repair_begins(first) => {}
                operated = self.operate(Goal::Repaired) => operated?,
            },
            Timing::After => self.operate(Goal::Repaired).await?,
        }
        if !self.needs_backup.get() {
            self.inject(self.case.faults[1], self.second_node(first)).await?;
            self.operate(Goal::NoProblem).await?;
        }
        self.check_copies()?;
        if self.needs_backup.get() { Ok(()) } else { self.check_served().await }
    }

    /// Returns when the node has changed the segments of the plain topic, and the operator is between two steps.
    async fn until_repair_begins(&self, node: NodeId) {
        let name = self.logs[0].to_string();
        let files = || {
            let mut all = Vec::from_iter(self.run.disks(node).of_records().map(|disk| disk.files()));
            for files in &mut all {
                files
                    .retain(|path| path.to_string_lossy().contains(&name) && !path.to_string_lossy().contains("index"));
            }
            all
        };
        let (began, before) = (self.run.now(), files());
        while self.is_following.get() || files() == before && self.run.now() < began + REPAIR_BEGINS_WITHIN {
            self.run.sleep(Duration::from_millis(10)).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn passed(name: &str) -> BTreeMap<&'static str, u64> {
        let outcome = run(case::select(name).expect("it is a case")[0], TraceOutput::Silent);
        assert_eq!(outcome.violation, None, "{name}");
        outcome.seen
    }

    #[test]
    fn the_operator_gives_up_a_record_that_is_damaged_on_all_replicas() {
        let seen = passed("rot/rot/two-nodes/before/2");
        assert!(seen.contains_key("remedy: give up") && seen.contains_key(records::LOST), "{seen:?}");
    }

    #[test]
    fn a_truncated_replica_can_be_elected_if_its_leader_is_lost_before_it_follows() {
        passed("lost-end/metadata/two-nodes/during/2");
    }

    #[test]
    fn a_stale_copy_on_the_disk_that_is_given_up_leads_if_it_is_the_best_log() {
        let seen = passed("disk-identity/disk-lost/two-nodes/before/2");
        assert!(seen.contains_key("remedy: disk given up") && !seen.contains_key(records::LOST), "{seen:?}");
    }

    #[test]
    fn a_partition_continues_after_all_its_disks_were_given_up() {
        assert!(passed("disk-lost/disk-lost/two-nodes/before/2").contains_key("remedy: disk given up"));
    }

    #[test]
    fn the_other_log_of_a_move_is_served_if_the_truncation_of_an_only_copy_leaves_less() {
        let seen = passed("move/lost-segment/one-node/before/1");
        assert!(seen.contains_key("remedy: --serve-copy") && !seen.contains_key(records::LOST), "{seen:?}");
    }

    #[test]
    fn an_only_copy_that_has_lost_its_end_has_a_remedy() {
        assert!(passed("lost-end/power-cut/one-node/before/1").contains_key("remedy: unclean election"));
        assert!(passed("lost-end/disk-old/one-node/before/1").contains_key("remedy: --serve-copy"));
    }
}
