//! Checks progress during faults: a partition with enough connected healthy replicas accepts writes.
//!
//! Most faults end before the cluster must have reacted to them. So the faults at the end of a run's first part last until each
//! such partition has accepted a write, and one more is added. Faults that only delay or disturb end before, because no time
//! limit holds for them.
//!
//! The conditions are sufficient, not necessary: a partition that does not meet them is not checked.

use crate::check::{Violation, violation};
use crate::clients::connection::Client;
use crate::clients::members::KEPT;
use crate::clients::transactions::LEDGER;
use crate::clients::workers::LETTERS;
use crate::disk::SimDisk;
use crate::net::LinkConditions;
use crate::node::Node;
use crate::rt::{DiskPace, SIMULATION};
use crate::scenario::Fault;
use crate::simulation::Simulation;
use chronik_core::ids::{LogId, NodeId};
use chronik_core::metadata::raft::Member;
use std::rc::Rc;
use std::time::Duration;

const RULE: &str = "a partition with enough connected healthy replicas accepts writes";
/// Time limit for a write. An election, a session, the removal of a follower that lags, and the time until a mended link
/// counts again may follow each other.
const ACCEPTS_WITHIN: Duration = Duration::from_secs(30);
/// Writes that take longer are counted, to show how far they are from the limit.
const LATE: Duration = Duration::from_secs(10);
const RETRY_AFTER: Duration = Duration::from_millis(200);

/// The faults that can be added: they last, and may leave a majority.
const LASTING: [Fault; 10] = [
    Fault::Kill,
    Fault::PowerCut,
    Fault::Pause,
    Fault::CutOneWay,
    Fault::CutPair,
    Fault::Isolate,
    Fault::Split,
    Fault::FailSyncs,
    Fault::FillDisk,
    Fault::CutForRecords,
];

/// Whether `count` of the nodes are all connected to each other, and one of them is `needed`.
fn has_group(
    nodes: &[NodeId],
    count: usize,
    are_connected: impl Fn(NodeId, NodeId) -> bool,
    is_needed: impl Fn(&NodeId) -> bool,
) -> bool {
    (0..1_u32 << nodes.len()).filter(|chosen| chosen.count_ones() as usize == count).any(|chosen| {
        let group = || nodes.iter().enumerate().filter(move |(at, _)| chosen >> at & 1 == 1).map(|(_, node)| node);
        group().any(&is_needed) && group().all(|one| group().all(|other| are_connected(*one, *other)))
    })
}

impl Simulation {
    /// Adds a fault, and writes to all partitions. No fault begins or ends by itself any more.
    pub(crate) async fn check_progress(self: Rc<Self>) -> Result<(), Violation> {
        self.sim.log(|| "the faults last until the partitions accept writes".into());
        self.end_disturbances();
        let faults: Vec<Fault> = self.scenario.faults.iter().copied().filter(|it| LASTING.contains(it)).collect();
        let chosen = self.sim.roll(|rng| rng.pick(&faults).copied().zip(rng.pick(&self.present()).copied()));
        if let Some((fault, node)) = chosen.filter(|_| self.sim.elapsed() >= self.scenario.quiet_until) {
            self.inject(fault, node);
        }
        // A write must also succeed after the controller has reacted.
        self.sim.sleep(SIMULATION, self.scenario.node.session).await;
        let Some(image) = self.image() else { return Ok(()) };
        let topics = image.topics().filter(|topic| !topic.internal && ![KEPT, LEDGER, LETTERS].contains(&&*topic.name));
        let logs = topics.flat_map(|topic| (0..).zip(&topic.partitions).map(|(partition, _)| (topic.id, partition)));
        let writes = logs.map(|(topic, partition)| self.write_during_faults(LogId { topic, partition }));
        futures::future::join_all(writes).await.into_iter().collect()
    }

    /// Ends slow disks, slow links, lost messages, and calls that fail at random.
    fn end_disturbances(&self) {
        let tells_gone = self.scenario.link_conditions.tells_gone;
        self.net.set_link_conditions(LinkConditions { tells_gone, ..LinkConditions::fair() });
        self.net.unclog_all();
        self.end_impairments();
        for id in self.ids() {
            self.with_disks(id, |disks| disks.all().for_each(|disk| disk.set_failures(None)));
        }
        for node in self.running() {
            let pace = DiskPace { least: Duration::from_micros(50), most: self.scenario.disk_most };
            self.sim.set_pace(node.context.process, pace);
        }
    }

    /// Writes with acks=all until that succeeds, or the partition may refuse it.
    async fn write_during_faults(self: &Rc<Self>, log: LogId) -> Result<(), Violation> {
        let (client, began) = (Client::new(self.clone()), self.sim.elapsed());
        let mut attempts = 0;
        while self.must_accept_writes(log) {
            let partition = self.image().and_then(|image| image.partition(log.topic, log.partition).cloned());
            let waited = self.sim.elapsed() - began;
            if waited > ACCEPTS_WITHIN {
                let what = format!("{log} accepts none for {waited:?}, and is {partition:?}; {}", self.stands(log));
                return violation(RULE, what);
            }
            attempts += 1;
            if let Some(leader) = partition.and_then(|partition| partition.leader)
                && self.store_one(&client, leader, log, attempts, -1).await
            {
                let what =
                    if waited > LATE { "write accepted late during faults" } else { "write accepted during faults" };
                self.rules.borrow_mut().count(what);
                return Ok(());
            }
            self.sim.sleep(SIMULATION, RETRY_AFTER).await;
        }
        self.rules.borrow_mut().count("partition may refuse writes during faults");
        Ok(())
    }

    /// Whether, whichever node is the controller, it reaches `min.insync.replicas` healthy replicas that reach each other, one
    /// of which has all committed records.
    fn must_accept_writes(&self, log: LogId) -> bool {
        let Some(image) = self.image() else { return false };
        let Some(topic) = image.topic_by_id(log.topic) else { return false };
        let Some(partition) = topic.partition(log.partition) else { return false };
        let is_healthy = |node: &NodeId| {
            let rules = self.rules.borrow();
            let is_intact = rules.cluster.replicas.get(&(*node, log)).is_some_and(|it| it.is_open && !it.is_spoiled);
            // Copies may be throttled, and a drained node takes over from no leader that runs.
            let may_serve = !partition.adding.contains(node) && !image.is_drained(*node);
            is_intact && may_serve && self.is_healthy(*node) && self.has_working_disk(*node, log)
        };
        let replicate = |one, other| self.net.carries_records(one, other);
        // A replica that has crashed takes over from a leader that runs only after it has caught up.
        let is_unverifiable = |node: &NodeId| {
            let is_out_of_reach =
                |leader| self.running().iter().any(|it| it.context.node == leader) && !replicate(leader, *node);
            partition.comparison.unverified.contains(node) && partition.leader.is_some_and(is_out_of_reach)
        };
        let is_complete =
            |node: &NodeId| partition.isr.contains(node) || partition.elr.contains(node) && !is_unverifiable(node);
        let controllers = self.possible_controllers();
        !controllers.is_empty()
            && controllers.into_iter().all(|controller| {
                let reached = partition.replicas.iter().copied().filter(|node| self.are_linked(controller, *node));
                let healthy: Vec<NodeId> = reached.filter(is_healthy).collect();
                has_group(&healthy, partition.in_sync_min(&topic.config), replicate, is_complete)
            })
    }

    /// The nodes that reach a majority of the voters. None unless a majority is healthy and connected. Each node may know
    /// other voters.
    fn possible_controllers(&self) -> Vec<NodeId> {
        let mut nodes = self.running();
        nodes.retain(|node| self.sim.is_running(node.context.process));
        let id = |node: &Rc<Node>| node.context.node;
        let runs = |member: &Member| {
            nodes.iter().any(|node| node.network().is_some_and(|network| network.own().id() == member.id()))
        };
        // A single broker has no voters.
        let mut controllers: Vec<NodeId> =
            nodes.iter().filter(|node| node.quorum().is_none() && node.controls()).map(id).collect();
        for quorum in nodes.iter().filter_map(|node| node.quorum()) {
            let voters = || quorum.members.iter().filter(|(_, votes)| *votes).map(|(member, _)| member);
            let majority = voters().count() / 2 + 1;
            let running: Vec<NodeId> = voters().filter(|member| runs(member)).map(Member::node).collect();
            let healthy: Vec<NodeId> = running.iter().copied().filter(|node| self.is_healthy(*node)).collect();
            let has_joined = voters().next().is_some();
            if has_joined && !has_group(&healthy, majority, |one, other| self.are_linked(one, other), |_| true) {
                return Vec::new();
            }
            let reached = |node: &NodeId| running.iter().filter(|other| self.are_linked(*node, **other)).count();
            controllers.extend(running.iter().filter(|node| reached(node) >= majority));
        }
        controllers
    }

    fn are_linked(&self, one: NodeId, other: NodeId) -> bool {
        self.net.is_open(one, other) && self.net.is_open(other, one)
    }

    /// Whether the node's process runs, its data directory works, and the cluster has accepted that. Further disks concern only
    /// their replicas.
    fn is_healthy(&self, id: NodeId) -> bool {
        let Some(node) = self.node(id).filter(|node| self.sim.is_running(node.context.process)) else { return false };
        let mut is_healthy = false;
        self.with_slot(id, |slot| {
            is_healthy =
                slot.disks.of_data_directory().all(SimDisk::works) && (!slot.is_new || node.broker().is_some());
        });
        is_healthy
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script;

    /// Checks the progress of a partition with three replicas, after a fault of its leader.
    fn check_after(fault: fn(&Rc<Simulation>, NodeId, Vec<NodeId>)) -> (Result<(), Violation>, Vec<&'static str>) {
        script::run(async move |simulation| {
            let log = simulation.create_for_script().await;
            let image = simulation.image().expect("the topic exists");
            let partition = image.partition(log.topic, log.partition).expect("it exists");
            let leader = partition.leader.expect("all nodes run");
            fault(&simulation, leader, partition.replicas.iter().copied().filter(|it| *it != leader).collect());
            let checked = simulation.clone().check_progress().await;
            let seen = simulation.rules.borrow().seen.keys().copied().filter(|it| it.ends_with("faults")).collect();
            (checked, seen)
        })
    }

    #[test]
    fn a_partition_accepts_writes_without_its_leader() {
        type Inject = fn(&Rc<Simulation>, NodeId, Vec<NodeId>);
        let faults: [Inject; 3] = [
            |simulation, leader, _| simulation.end(leader, true, false, true),
            |simulation, leader, _| simulation.with_disks(leader, |disks| disks.records.set_full(true)),
            |simulation, leader, others| others.into_iter().for_each(|it| simulation.net.cut_for_records(leader, it)),
        ];
        for fault in faults {
            assert_eq!(check_after(fault), (Ok(()), vec!["write accepted during faults"]));
        }
    }

    #[test]
    fn a_majority_serves_after_all_nodes_have_lost_power() {
        for absent in [1, 2, 3].map(NodeId) {
            script::run(async move |simulation| {
                let topic = simulation.create_kept(script::TOPIC, 1, &[("min.insync.replicas", "1")]).await;
                let (log, client) = (LogId { topic, partition: 0 }, Client::new(simulation.clone()));
                let (leader, mut number) = (|| simulation.image()?.partition(topic, 0)?.leader, 0);
                for is_first in [true, false] {
                    while !simulation.store_one(&client, leader().unwrap_or(absent), log, number, -1).await {
                        number += 1;
                        simulation.sim.sleep(SIMULATION, RETRY_AFTER).await;
                    }
                    if is_first {
                        simulation.ids().into_iter().for_each(|id| simulation.end(id, true, false, true));
                        simulation.ids().into_iter().filter(|id| *id != absent).for_each(|id| simulation.start(id));
                    }
                }
            });
        }
    }

    #[test]
    fn a_partition_with_too_few_healthy_replicas_may_refuse_writes() {
        let checked = check_after(|simulation, leader, others| {
            simulation.end(others[0], false, false, true);
            simulation.net.cut_for_records(leader, others[1]);
        });
        assert_eq!(checked, (Ok(()), vec!["partition may refuse writes during faults"]));
    }

    #[test]
    fn a_partition_that_accepts_nothing_breaks_the_rule() {
        // The rule does not know that these nodes ignore each other's records.
        let (checked, _) = check_after(|simulation, leader, others| {
            for node in others.into_iter().chain([leader]) {
                let epoch = simulation.image().and_then(|image| Some(image.broker(node)?.epoch)).expect("registered");
                simulation.net.replicate(node, epoch, Rc::new(|_, _| true), Rc::new(drop));
            }
        });
        assert_eq!(checked.map_err(|violation| violation.rule), Err(RULE));
    }
}
