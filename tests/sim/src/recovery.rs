//! Ends all faults, and checks that the cluster and its clients recover in time.

use crate::check::{Violation, violation};
use crate::facts::Fact;
use crate::net::LinkConditions;
use crate::node::{Disks, Node};
use crate::rt::DiskPace;
use crate::simulation::Simulation;
use chronik_core::ids::LogId;
use std::rc::Rc;
use std::time::Duration;

/// Time limit for the cluster to recover after the faults have ended.
const CONVERGE_WITHIN: Duration = Duration::from_secs(90);
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// A group that still reads its backlog gets more time while it finishes so many records within [`STEP_WITHIN`]. A slow object
/// store allows about 70 records a second.
const STEP_RECORDS: i64 = 20;
const STEP_WITHIN: Duration = Duration::from_secs(20);

/// The sum of a group's offsets at its last step.
struct Finished(i64);

impl Finished {
    fn advances_to(&mut self, sum: i64) -> bool {
        let is_step = sum >= self.0 + STEP_RECORDS;
        if is_step {
            self.0 = sum;
        }
        is_step
    }
}

impl Simulation {
    /// Returns false after a violation.
    pub(crate) fn recovers(&self) -> bool {
        self.heal();
        let mut deadline = self.sim.elapsed() + CONVERGE_WITHIN;
        let (mut group, mut workers) = (Finished(0), Finished(0));
        let checked = loop {
            let now = self.sim.elapsed() + LOOK_EVERY;
            if !self.run_until(now) {
                return false;
            }
            self.repair();
            self.tend_disks_after_faults();
            let Some(wrong) = self.what_is_wrong() else {
                break self.same_logs().map_or_else(|| self.check_workers(), Err);
            };
            let committed: i64 = self.rules.borrow().cluster.committed_offsets.values().map(|offset| offset.0).sum();
            let is_awaited = |lacks: Option<String>| lacks.as_ref() == Some(&wrong);
            let group_reads = committed > 0 && is_awaited(self.group_lacks()) && group.advances_to(committed);
            let workers_read = is_awaited(self.workers_lack()) && workers.advances_to(self.finished_by_workers());
            if group_reads || workers_read {
                deadline = deadline.max(now + STEP_WITHIN);
            }
            if now >= deadline {
                break violation("the cluster recovers in time", wrong);
            }
        };
        let mut rules = self.rules.borrow_mut();
        rules.report(&self.sim, checked);
        rules.violation.is_none()
    }

    pub(crate) fn heal(&self) {
        self.net.mend_all();
        self.end_impairments();
        self.net.set_link_conditions(LinkConditions::fair());
        for id in self.ids() {
            self.with_disks(id, Disks::mend);
            if let Some(node) = self.node(id) {
                self.sim.resume(node.context.process);
                self.sim.correct_wall(node.context.process);
                self.sim.set_pace(
                    node.context.process,
                    DiskPace { least: Duration::from_micros(50), most: Duration::from_millis(1) },
                );
            }
            self.start(id);
        }
        self.reconnect_replaced();
        self.facts.push(Fact::Healed);
        self.sim.log(|| "all faults have ended".into());
    }

    /// Deletes damaged logs and gives up disks that are gone, and restarts the processes, like an operator.
    fn repair(&self) {
        for node in self.running() {
            let id = node.context.node;
            let refusal = node.quorum().and_then(|quorum| quorum.refusal);
            if refusal.is_some_and(|why| why.contains("--replace")) {
                self.sim.log(|| format!("n{id} is started with --replace"));
                self.rules.borrow_mut().count("disk given up");
                self.end(id, false, false, false);
                self.with_slot(id, |slot| slot.replaces = true);
                self.start(id);
            }
        }
        for node in self.running() {
            let (Some(broker), id) = (node.broker(), node.context.node) else { continue };
            let corrupt = broker.replicas.partitions.unusable();
            for log in &corrupt {
                self.sim.log(|| format!("n{id}'s damaged log {log} is deleted"));
                self.rules.borrow_mut().count("damaged log replicated again");
                self.with_disks(id, |disks| disks.of_records().for_each(|disk| disk.throw_away(&log.to_string())));
                self.spoiled(id, &log.to_string());
            }
            if !corrupt.is_empty() {
                self.end(id, false, false, false);
                self.start(id);
            }
        }
    }

    /// Describes what is not recovered yet.
    fn what_is_wrong(&self) -> Option<String> {
        let Some(image) = self.image() else { return Some("there is no metadata".into()) };
        if let Some(lacking) = self.procedures_lack(&image) {
            return Some(lacking);
        }
        for node in self.running() {
            let behind = node.image().is_none_or(|applied| applied.position() != image.position());
            if behind {
                return Some(format!("n{} is behind in the metadata", node.context.node));
            }
            let is_own = |log: LogId| {
                image.partition(log.topic, log.partition).is_some_and(|it| it.replicas.contains(&node.context.node))
            };
            if let Some(former) =
                node.broker().and_then(|it| it.replicas.partitions.assignments.filter(|log| !is_own(log)).pop())
            {
                return Some(format!("n{} keeps its former replica of {}", node.context.node, former.id));
            }
            if let Some(why) = self.former_log(node.context.node, &image).or_else(|| self.damage_on(&node)) {
                return Some(why);
            }
            if let Some(why) = self.unsettled_disk(node.context.node) {
                return Some(why);
            }
        }
        for topic in image.topics() {
            for (number, partition) in (0..).zip(&topic.partitions) {
                let log = LogId { topic: topic.id, partition: number };
                let mut in_sync = partition.isr.clone();
                in_sync.sort_unstable();
                let mut replicas = partition.replicas.clone();
                replicas.sort_unstable();
                let is_changing = partition.is_reassigning() || partition.unsynced;
                if in_sync != replicas || partition.leader.is_none() || is_changing {
                    return Some(format!("{log} of {} is {partition:?}; {}", topic.name, self.stands(log)));
                }
                if let Some(why) = replicas.iter().find_map(|node| self.unfinished_move(*node, topic, log)) {
                    return Some(why);
                }
                let ends: Vec<_> = replicas
                    .iter()
                    .map(|node| {
                        let status =
                            self.node(*node)?.broker()?.replicas.partitions.get(log.topic, log.partition)?.status();
                        Some((status.log_end, status.high_watermark))
                    })
                    .collect();
                let first = ends.first().copied().flatten();
                let is_whole = first.is_some_and(|(end, watermark)| end == watermark);
                if !is_whole || ends.iter().any(|end| *end != first) {
                    return Some(format!("{log} of {} ends at {ends:?}; {}", topic.name, self.stands(log)));
                }
            }
        }
        if self.producing.get() > 0 {
            return Some(format!("{} producers wait to have their batches stored", self.producing.get()));
        }
        let group_lacks = if self.scenario.members > 0 { self.group_lacks() } else { None };
        let group_lacks = group_lacks.or_else(|| self.workers_lack()).or_else(|| self.uploads_lack());
        group_lacks.or_else(|| if self.scenario.transactions > 0 { self.transactions_lack() } else { None })
    }

    pub(crate) fn stands(&self, log: LogId) -> String {
        let one = |node: Rc<Node>| {
            let Some(partition) =
                node.broker().and_then(|broker| broker.replicas.partitions.get(log.topic, log.partition))
            else {
                return format!("n{} has no replica", node.context.node);
            };
            let followers = partition.with_leader(|leader| {
                let replicas = leader.replicas();
                format!(" asked {:?}, followers {:?}", replicas.asked(), replicas.followers().collect::<Vec<_>>())
            });
            let log = partition.log_state();
            format!(
                "n{}: {:?} {:?}{} durable {}",
                node.context.node,
                partition.status(),
                partition.phase(),
                followers.unwrap_or_default(),
                log.durable_end
            )
        };
        self.running().into_iter().map(one).collect::<Vec<_>>().join("; ")
    }

    fn same_logs(&self) -> Option<Violation> {
        let rules = self.rules.borrow();
        let image = rules.cluster.image.as_ref()?;
        for topic in image.topics() {
            for (number, partition) in (0..).zip(&topic.partitions) {
                let log = LogId { topic: topic.id, partition: number };
                let Some(history) = rules.cluster.histories.get(&log) else { continue };
                for node in &partition.replicas {
                    let Some(known) = rules.cluster.replicas.get(&(*node, log)) else { continue };
                    for batch in history.batches.range(known.content.start.max(history.start)..) {
                        if known.content.batches.get(batch.base).is_none_or(|own| own.crc != batch.crc) {
                            let what = format!("n{node} lacks the committed {batch:?} of {log}");
                            return Some(Violation { rule: "committed records are kept", what });
                        }
                    }
                }
            }
        }
        None
    }
}
