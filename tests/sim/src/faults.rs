//! Injects faults.

use crate::disk::SimDisk;
use crate::disk::{Cause, Failures};
use crate::facts::Fact;
use crate::node::Disks;
use crate::node::mount_point::MountPoint;
use crate::rt::{DiskPace, SIMULATION};
use crate::scenario::Fault;
use crate::simulation::Simulation;
use chronik_core::ids::{LogId, NodeId};
use std::rc::Rc;
use std::time::Duration;

/// Interval and number of checks for a suitable moment for a power failure.
const MOMENT_LOOK_EVERY: Duration = Duration::from_micros(500);
const MOMENT_LOOKS: usize = 2_000;

impl Simulation {
    /// Injects faults one after the other during the configured time.
    pub async fn inject_faults(self: Rc<Self>) {
        // The cluster first has to form.
        self.sim.sleep(SIMULATION, Duration::from_secs(3)).await;
        while !self.is_ending() {
            let pause = self.sim.roll(|rng| rng.span(Duration::ZERO, self.scenario.fault_every * 3));
            self.sim.sleep(SIMULATION, pause).await;
            if self.is_ending() {
                return;
            }
            let (fault, nodes) = (self.sim.roll(|rng| rng.pick(&self.scenario.faults).copied()), self.present());
            let (Some(fault), Some(node)) = (fault, self.sim.roll(|rng| rng.pick(&nodes).copied())) else { return };
            if matches!(fault, Fault::PowerCut | Fault::PowerCutAll) && self.sim.roll(|rng| rng.once_in(2)) {
                self.until_metadata_is_on_its_way().await;
                if self.is_ending() {
                    return;
                }
            }
            if self.sim.elapsed() >= self.scenario.quiet_until {
                self.inject(fault, node);
            }
        }
    }

    /// Waits until a node that is not the controller writes metadata. This takes milliseconds and happens a few times
    /// per second, so a random power failure would rarely occur while a promise depends on data that is not durable
    /// yet.
    pub(crate) async fn until_metadata_is_on_its_way(&self) {
        for _ in 0..MOMENT_LOOKS {
            if self.running().iter().any(|node| node.is_persisting() && !node.controls()) {
                break;
            }
            self.sim.sleep(SIMULATION, MOMENT_LOOK_EVERY).await;
        }
        let span = self.sim.roll(|rng| rng.span(Duration::ZERO, self.scenario.disk_most));
        self.sim.sleep(SIMULATION, span).await;
    }

    fn any_of_records(&self, disks: &Disks) -> SimDisk {
        let further = Vec::from_iter(disks.further.iter().filter_map(MountPoint::own_disk));
        if !further.is_empty() && self.sim.roll(|rng| rng.once_in(2)) {
            return further[self.sim.roll(|rng| rng.index(further.len()))].clone();
        }
        disks.second.as_ref().filter(|_| self.sim.roll(|rng| rng.once_in(2))).unwrap_or(&disks.records).clone()
    }

    /// Replaces the sessions between two nodes now and then, as a change of the transport does.
    pub async fn replace_sessions(self: Rc<Self>) {
        while !self.is_ending() {
            let pause = self.sim.roll(|rng| rng.span(Duration::ZERO, self.scenario.fault_every));
            self.sim.sleep(SIMULATION, pause).await;
            if self.net.replace_any_session() {
                self.rules.borrow_mut().count("session replaced");
            }
        }
    }

    fn span(&self) -> Duration {
        self.sim.roll(|rng| rng.span(Duration::from_millis(50), self.scenario.broken_most))
    }

    pub(crate) fn later(self: &Rc<Self>, span: Duration, act: impl FnOnce(&Rc<Simulation>) + 'static) {
        let simulation = self.clone();
        self.sim.after(SIMULATION, span, move || {
            if !simulation.is_ending() {
                act(&simulation);
            }
        });
    }

    pub(crate) fn inject(self: &Rc<Self>, fault: Fault, node: NodeId) {
        let span = self.span();
        match fault {
            Fault::Wipe => return self.wipe(node),
            Fault::Replace => {
                if self.all_vote_with_their_disks() && self.is_survived_without(node) && !self.scenario.administers {
                    self.count_fault(fault.name());
                    self.sim.log(|| format!("-- {}: n{node} for {span:?}", fault.name()));
                    self.replace(node, span);
                }
                return;
            }
            Fault::Shorten => return self.shorten(span),
            Fault::Rot | Fault::Misdirect => return self.spoil(fault),
            _ => {}
        }
        self.count_fault(fault.name());
        self.sim.log(|| format!("-- {}: n{node} for {span:?}", fault.name()));
        if fault.fails_disk_calls() {
            self.rules.borrow_mut().cluster.had_disk_fault.insert(node);
        }
        match fault {
            Fault::Kill => self.end_for(node, span, false),
            Fault::PowerCut => self.end_for(node, span, true),
            Fault::PowerCutAll => self.ids().into_iter().for_each(|id| {
                let span = self.span();
                self.end_for(id, span, true);
            }),
            Fault::Pause => {
                let Some(node) = self.node(node) else { return };
                self.sim.pause(node.context.process);
                self.later(span, move |simulation| simulation.sim.resume(node.context.process));
            }
            Fault::CutOneWay | Fault::CutPair | Fault::Clog => {
                let others: Vec<NodeId> = self.ids().into_iter().filter(|id| *id != node).collect();
                let Some(other) = self.sim.roll(|rng| rng.pick(&others).copied()) else { return };
                let mut links = vec![(node, other)];
                if fault != Fault::CutOneWay {
                    links.push((other, node));
                }
                for (from, to) in links {
                    if fault == Fault::Clog {
                        self.net.clog(from, to, self.sim.roll(|rng| rng.span(Duration::ZERO, span / 4)));
                    } else {
                        self.net.cut(from, to);
                    }
                    self.later(span, move |simulation| simulation.net.mend(from, to));
                }
            }
            Fault::Isolate => {
                for other in self.ids().into_iter().filter(|id| *id != node) {
                    self.net.cut(node, other);
                    self.net.cut(other, node);
                    self.later(span, move |simulation| {
                        simulation.net.mend(node, other);
                        simulation.net.mend(other, node);
                    });
                }
            }
            Fault::CutForRecords => {
                // Long enough for other nodes to take over.
                let span = span + Duration::from_secs(4);
                for other in self.ids().into_iter().filter(|id| *id != node) {
                    self.net.cut_for_records(node, other);
                    self.net.cut_for_records(other, node);
                    self.later(span, move |simulation| {
                        simulation.net.mend(node, other);
                        simulation.net.mend(other, node);
                    });
                }
            }
            Fault::Split => {
                let side: Vec<(NodeId, bool)> =
                    self.ids().into_iter().map(|id| (id, self.sim.roll(|rng| rng.once_in(2)))).collect();
                for (a, one) in &side {
                    for (b, other) in side.iter().filter(|(_, other)| other != one) {
                        let (a, b, _) = (*a, *b, other);
                        self.net.cut(a, b);
                        self.later(span, move |simulation| simulation.net.mend(a, b));
                    }
                }
            }
            Fault::JumpClock => {
                let by = self.sim.roll(|rng| i64::try_from(rng.below(7_200_000)).unwrap_or(0) - 3_600_000);
                if let Some(node) = self.node(node) {
                    self.sim.jump_wall(node.context.process, by);
                }
            }
            Fault::SlowDisk => {
                let Some(node) = self.node(node) else { return };
                let process = node.context.process;
                let slow = self.sim.roll(|rng| rng.span(Duration::from_millis(20), Duration::from_millis(1_500)));
                self.sim.set_pace(process, DiskPace { least: slow / 4, most: slow });
                let most = self.scenario.disk_most;
                self.later(span, move |simulation| {
                    simulation.sim.set_pace(process, DiskPace { least: Duration::from_micros(50), most });
                });
            }
            Fault::HangSyncs => {
                let Some(process) = self.node(node).map(|node| node.context.process) else { return };
                self.sim.hang_syncs(process, true);
                self.later(span * 3, move |simulation| simulation.sim.hang_syncs(process, false));
            }
            Fault::LoseLargePackets => {
                self.net.reachable().set_lossy(node, true);
                self.later(span * 2, move |simulation| simulation.net.reachable().set_lossy(node, false));
            }
            Fault::FailSyncs => {
                let metadata = self.sim.roll(|rng| rng.once_in(3));
                self.with_disks(node, |disks| {
                    let disk = if metadata { disks.metadata.clone() } else { self.any_of_records(disks) };
                    disk.set_fails_syncs(true);
                });
                // An operator repairs the disk. The broker continues or is restarted, with or without a power failure.
                let (restarts, power) = self.sim.roll(|rng| (rng.once_in(3), rng.once_in(2)));
                self.later(span, move |simulation| {
                    simulation.with_disks(node, |disks| {
                        disks.metadata.set_fails_syncs(false);
                        disks.of_records().for_each(|disk| disk.set_fails_syncs(false));
                    });
                    if restarts {
                        simulation.end(node, power, false, false);
                    }
                });
            }
            Fault::FillDisk => {
                self.with_disks(node, |disks| self.any_of_records(disks).set_full(true));
                self.later(span, move |simulation| {
                    simulation.with_disks(node, |disks| disks.of_records().for_each(|disk| disk.set_full(false)))
                });
            }
            Fault::FailCalls | Fault::LackSpace | Fault::LackSpaceLate | Fault::LackDescriptors | Fault::LackMemory => {
                let lacks = match fault {
                    Fault::LackSpace => Cause::Space,
                    Fault::LackSpaceLate => Cause::SpaceWhenSynced,
                    Fault::LackDescriptors => Cause::Descriptors,
                    Fault::LackMemory => Cause::Memory,
                    _ => Cause::Device,
                };
                let metadata = self.sim.roll(|rng| rng.once_in(4));
                let failures = self.sim.roll(|rng| Failures {
                    per_mille: rng.between(1, if lacks == Cause::Device { 20 } else { 200 }),
                    lacks,
                    rng: rng.fork(),
                });
                self.with_disks(node, |disks| {
                    let disk = if metadata { disks.metadata.clone() } else { self.any_of_records(disks) };
                    disk.set_failures(Some(failures));
                });
                self.later(span, move |simulation| {
                    simulation.with_disks(node, |disks| {
                        disks.metadata.set_failures(None);
                        disks.of_records().for_each(|disk| disk.set_failures(None));
                    });
                });
            }
            Fault::Wipe | Fault::Replace | Fault::Shorten | Fault::Rot | Fault::Misdirect => {}
        }
    }

    /// Whether all committed data of the node also exists on other nodes.
    pub(crate) fn is_survived_without(&self, id: NodeId) -> bool {
        self.image().is_some_and(|image| {
            image.topics().all(|topic| {
                (0..).zip(&topic.partitions).all(|(index, partition)| {
                    // A replica on an offline disk may get an empty log before the loss of this node's log is noticed.
                    let log = LogId { topic: topic.id, partition: index };
                    let may_be_refilled = |node: NodeId| {
                        self.scenario.node.several_disks.is_on
                            && image.broker(node).is_some_and(|it| it.offline.contains(&log))
                    };
                    let is_holder = |node: &&NodeId| **node != id && !may_be_refilled(**node);
                    // If one copy is sufficient, this node may remain alone in the in-sync set before its loss is
                    // noticed.
                    let holders = partition.isr.iter().chain(&partition.elr).filter(is_holder).count();
                    holders > 0 && partition.in_sync_min(&topic.config) > 1
                })
            })
        })
    }

    /// Flips a bit of a log, or misdirects the write of an index into it. In a run only one node has such a disk.
    fn spoil(self: &Rc<Self>, fault: Fault) {
        let Some(id) = self.ids().first().copied().filter(|id| self.is_survived_without(*id)) else { return };
        let logs = self.node(id).map(|node| node.checkpoints()).unwrap_or_default();
        let Some((log, watermark)) = self.sim.roll(|rng| rng.pick(&logs).cloned()) else { return };
        self.with_disks(id, |disks| {
            let mut rng = self.sim.roll(crate::rng::Rng::fork);
            let what = match fault {
                Fault::Rot => disks.records.rot(&log, watermark.0, &mut rng),
                _ => disks.records.misdirect(&log, watermark.0, &mut rng).then(|| "an index".to_owned()),
            };
            if let Some(what) = what {
                self.spoiled(id, &log);
                self.count_fault(fault.name());
                self.sim.log(|| format!("-- {}: {what}, {log} of n{id}", fault.name()));
            }
        });
    }

    /// Reports that the log was changed by something other than its process.
    pub fn spoiled(&self, node: NodeId, log: &str) {
        self.facts.push(Fact::Spoiled { node, log: log.to_owned() });
    }

    pub(crate) fn end_for(self: &Rc<Self>, node: NodeId, span: Duration, power: bool) {
        self.end(node, power, false, true);
        self.later(span, move |simulation| simulation.start(node));
    }

    /// Replaces a disk if the cluster must survive this: all other voters have their original disks, and either other
    /// nodes have the same data, or the node is down and no longer in any set.
    fn wipe(self: &Rc<Self>, node: NodeId) {
        let Some(image) = self.image() else { return };
        let nobody_counts = image.topics().all(|topic| {
            topic.partitions.iter().all(|partition| {
                !partition.replicas.contains(&node)
                    || (!partition.isr.contains(&node) && partition.isr.len() >= partition.in_sync_min(&topic.config))
            })
        });
        let is_fenced = image.broker(node).is_some_and(|broker| broker.fenced);
        if !self.all_vote_with_their_disks() {
            return;
        }
        // Administrative changes could reduce the in-sync sets to this node before its loss is known.
        let all_at_once = !self.scenario.administers && self.sim.roll(|rng| rng.once_in(2));
        if all_at_once && self.is_survived_without(node) {
            // The node restarts immediately or after a long time.
            self.count_fault(Fault::Wipe.name());
            self.sim.log(|| format!("-- {}: n{node}, all at once", Fault::Wipe.name()));
            self.end(node, false, true, true);
            let span = self.span();
            self.later(span, move |simulation| simulation.start(node));
        } else if self.node(node).is_some() {
            self.end(node, false, false, true);
            let span = self.span() + Duration::from_secs(4);
            self.later(Duration::from_secs(4), move |simulation| simulation.wipe(node));
            self.later(span, move |simulation| simulation.start(node));
        } else if nobody_counts && is_fenced && self.is_held(node) {
            self.count_fault(Fault::Wipe.name());
            self.sim.log(|| format!("-- {}: n{node}", Fault::Wipe.name()));
            self.end(node, false, true, true);
            // The operation that stopped the node must still start it.
            self.later(Duration::from_secs(5), move |simulation| simulation.start(node));
        }
    }

    /// Removes the end of a log before its process restarts, as with a disk that reported unsynced data as durable, or
    /// a restored backup. The checkpoint shows that more was committed. In a run only one node has such a disk, and
    /// other nodes must have the data.
    fn shorten(self: &Rc<Self>, span: Duration) {
        let Some(id) = self.ids().first().copied().filter(|id| self.is_survived_without(*id)) else { return };
        let logs = self.node(id).map(|node| node.checkpoints()).unwrap_or_default();
        let Some((log, watermark)) = self.sim.roll(|rng| rng.pick(&logs).cloned()) else { return };
        self.end(id, false, false, true);
        self.with_disks(id, |disks| {
            if disks.records.empty_last_segment(&log, watermark.0) {
                self.spoiled(id, &log);
                self.count_fault(Fault::Shorten.name());
                self.sim.log(|| format!("-- {}: {log} of n{id}", Fault::Shorten.name()));
            }
        });
        self.later(span, move |simulation| simulation.start(id));
    }

    /// Whether all nodes are voters with their current disks.
    pub(crate) fn all_vote_with_their_disks(&self) -> bool {
        let nodes = self.ids().len();
        if !self.new_disks_vote() {
            return false;
        }
        let controller = self.running().into_iter().find(|node| node.controls());
        let members = controller.and_then(|node| node.quorum()).map(|quorum| quorum.members).unwrap_or_default();
        members.len() == nodes && members.iter().all(|(_, votes)| *votes)
    }
}
