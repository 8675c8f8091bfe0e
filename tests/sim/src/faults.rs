//! Injects faults and performs administrative operations.

use crate::clients::members::KEPT;
use crate::clients::transactions::{LEDGER, PARTITIONS};
use crate::disk::{Cause, Failures};
use crate::facts::Fact;
use crate::node::Node;
use crate::rng::Rng;
use crate::rt::{DiskPace, SIMULATION};
use crate::scenario::{Fault, Protocols};
use crate::simulation::Simulation;
use chronik_core::ids::{LogId, NodeId, TopicId};
use chronik_core::metadata::Image;
use chronik_core::metadata::controller::{
    self, AlterOp, AlterResource, Decision, ElectionKind, FeatureUpdate, MorePartitions, NewTopic, Reassignment,
    ResourceAlteration, SuperUsers, TopicRef, UpdateKind,
};
use chronik_core::metadata::features::GROUP_VERSION;
use chronik_core::metadata::names::CONSUMER_OFFSETS;
use chronik_core::partition::retention::{Retention, drop_old};
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::rc::Rc;
use std::time::Duration;

/// Interval and number of checks for a suitable moment for a power failure.
const MOMENT_LOOK_EVERY: Duration = Duration::from_micros(500);
const MOMENT_LOOKS: usize = 2_000;

/// Random settings of a compacted topic.
fn any_compaction(rng: &mut Rng) -> [(&'static str, &'static str); 3] {
    let policy = if rng.once_in(3) { "compact,delete" } else { "compact" };
    let ratio = *rng.pick(&["0", "0.2", "0.5"]).unwrap_or(&"0.5");
    let retention = if rng.once_in(3) { "0" } else { "86400000" };
    [("cleanup.policy", policy), ("min.cleanable.dirty.ratio", ratio), ("delete.retention.ms", retention)]
}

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
            let (fault, nodes) = (self.sim.roll(|rng| rng.pick(&self.scenario.faults).copied()), self.ids());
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
    async fn until_metadata_is_on_its_way(&self) {
        for _ in 0..MOMENT_LOOKS {
            if self.running().iter().any(|node| node.is_persisting() && !node.controls()) {
                break;
            }
            self.sim.sleep(SIMULATION, MOMENT_LOOK_EVERY).await;
        }
        let span = self.sim.roll(|rng| rng.span(Duration::ZERO, self.scenario.disk_most));
        self.sim.sleep(SIMULATION, span).await;
    }

    fn span(&self) -> Duration {
        self.sim.roll(|rng| rng.span(Duration::from_millis(50), self.scenario.broken_most))
    }

    fn later(self: &Rc<Self>, span: Duration, act: impl FnOnce(&Rc<Simulation>) + 'static) {
        let simulation = self.clone();
        self.sim.after(SIMULATION, span, move || {
            if !simulation.is_ending() {
                act(&simulation);
            }
        });
    }

    fn inject(self: &Rc<Self>, fault: Fault, node: NodeId) {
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
            Fault::FailSyncs => {
                let metadata = self.sim.roll(|rng| rng.once_in(3));
                self.with_disks(node, |disks| {
                    let disk = if metadata { &disks.metadata } else { &disks.records };
                    disk.set_fails_syncs(true);
                });
                // An operator repairs the disk. The broker continues or is restarted, with or without a power failure.
                let (restarts, power) = self.sim.roll(|rng| (rng.once_in(3), rng.once_in(2)));
                self.later(span, move |simulation| {
                    simulation.with_disks(node, |disks| {
                        disks.metadata.set_fails_syncs(false);
                        disks.records.set_fails_syncs(false);
                    });
                    if restarts {
                        simulation.end(node, power, false, false);
                    }
                });
            }
            Fault::FillDisk => {
                self.with_disks(node, |disks| disks.records.set_full(true));
                self.later(span, move |simulation| simulation.with_disks(node, |disks| disks.records.set_full(false)));
            }
            Fault::FailCalls | Fault::LackRoom | Fault::LackRoomLate | Fault::LackDescriptors | Fault::LackMemory => {
                let lacks = match fault {
                    Fault::LackRoom => Cause::Room,
                    Fault::LackRoomLate => Cause::RoomWhenSynced,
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
                    let disk = if metadata { &disks.metadata } else { &disks.records };
                    disk.set_failures(Some(failures));
                });
                self.later(span, move |simulation| {
                    simulation.with_disks(node, |disks| {
                        disks.metadata.set_failures(None);
                        disks.records.set_failures(None);
                    });
                });
            }
            Fault::Wipe | Fault::Replace | Fault::Shorten | Fault::Rot | Fault::Misdirect => {}
        }
    }

    /// Whether all committed data of the node also exists on other nodes.
    fn is_survived_without(&self, id: NodeId) -> bool {
        self.image().is_some_and(|image| {
            image.topics().all(|topic| {
                topic.partitions.iter().all(|partition| {
                    // If one copy is sufficient, this node may remain alone in the in-sync set before its loss is
                    // noticed.
                    let holders = partition.isr.iter().chain(&partition.elr).filter(|holder| **holder != id).count();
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

    fn end_for(self: &Rc<Self>, node: NodeId, span: Duration, power: bool) {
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
    fn all_vote_with_their_disks(&self) -> bool {
        let nodes = self.ids().len();
        if !self.new_disks_vote() {
            return false;
        }
        let controller = self.running().into_iter().find(|node| node.controls());
        let members = controller.and_then(|node| node.quorum()).map(|quorum| quorum.members).unwrap_or_default();
        members.len() == nodes && members.iter().all(|(_, votes)| *votes)
    }

    /// Creates topics at the beginning. Changes them and reassigns their partitions if the scenario includes this.
    pub async fn administer(self: Rc<Self>) {
        if self.scenario.members > 0 {
            // The first request for a coordinator creates the topic of the groups, as soon as enough brokers are there.
            self.sim.spawn(SIMULATION, self.clone().find_coordinator());
        }
        let mut names = 0;
        let first = self.sim.roll(|rng| rng.between(1, 3));
        while names < first {
            self.sim.sleep(SIMULATION, Duration::from_millis(300)).await;
            let is_up = self.image().is_some_and(|image| {
                image.brokers().values().filter(|broker| broker.is_active()).count() >= self.ids().len()
            });
            if is_up && self.new_disks_vote() && self.create(names) {
                names += 1;
            }
        }
        if self.scenario.members > 0 {
            self.create_kept(KEPT, 1).await;
            if self.scenario.protocols != Protocols::Classic && self.sim.roll(|rng| rng.once_in(3)) {
                // As in a cluster that has been upgraded.
                self.set_group_version(0).await;
                self.sim.spawn(SIMULATION, self.clone().enable_groups());
            }
            self.sim.spawn(SIMULATION, self.clone().begin_group(self.scenario.members));
        }
        if self.scenario.transactions > 0 {
            let topic = self.create_kept(LEDGER, PARTITIONS).await;
            self.begin_transactions(LogId { topic, partition: 0 });
        }
        if self.scenario.trims {
            self.sim.spawn(SIMULATION, self.clone().trim_now_and_then());
        }
        while self.scenario.administers && !self.is_ending() {
            let pause = self.sim.roll(|rng| rng.span(Duration::from_millis(200), Duration::from_secs(4)));
            self.sim.sleep(SIMULATION, pause).await;
            if self.is_ending() {
                return;
            }
            match self.sim.roll(|rng| rng.below(10)) {
                0 if names < 8 => names += u64::from(self.create(names)),
                // A topic of the same name may have been deleted.
                0 => drop(self.create(self.sim.roll(|rng| rng.below(names)))),
                1 => self.delete_any(names),
                2..=3 => self.configure_any(names),
                4..=6 => self.reassign_any(names),
                7 => self.cancel_any(names),
                8 if self.scenario.members > 0 => self.grow_any(names),
                _ => self.elect_any(names),
            }
        }
    }

    fn controller(&self) -> Option<Rc<Node>> {
        let able = self.running().into_iter().filter(|node| self.sim.is_running(node.context.process));
        able.filter(|node| node.controls()).last()
    }

    /// Makes a decision on the controller. `done` gets its result once it was applied there.
    fn decide<R: Send + 'static>(
        &self,
        node: &Node,
        decide: impl FnOnce(&Image) -> Decision<R> + Send + 'static,
        done: impl FnOnce(R) + 'static,
    ) {
        let Some(metadata) = node.metadata() else { return };
        self.sim.spawn(node.context.process, async move {
            if let Ok(decided) = metadata.propose_infallible::<_, Infallible>(decide).await {
                done(decided);
            }
        });
    }

    fn any_topic(&self, names: u64) -> String {
        format!("topic-{}", self.sim.roll(|rng| rng.below(names)))
    }

    /// Like `any_topic`, but may also return the topic of group offsets.
    fn any_topic_at_all(&self, names: u64) -> String {
        match self.scenario.members > 0 && self.sim.roll(|rng| rng.once_in(4)) {
            true => CONSUMER_OFFSETS.to_owned(),
            false => self.any_topic(names),
        }
    }

    /// Creates a topic that stays.
    async fn create_kept(&self, name: &str, partitions: i32) -> TopicId {
        loop {
            if let Some(topic) = self.image().and_then(|image| Some(image.topic(name)?.id)) {
                return topic;
            }
            if let Some(node) = self.controller() {
                let mut ids = self.sim.roll(crate::rng::Rng::fork);
                let topic = NewTopic { partitions, replication_factor: 3, ..NewTopic::with_defaults(name) };
                let create =
                    move |image: &Image| controller::create_topics(image, &[topic], || TopicId(ids.identity()));
                self.decide(&node, create, |_| {});
            }
            self.sim.sleep(SIMULATION, Duration::from_millis(300)).await;
        }
    }

    /// Changes the level of `group.version`: with 0, there are no groups of the new protocol.
    async fn set_group_version(&self, level: i16) {
        while self.image().is_none_or(|image| image.group_version() != level) {
            if let Some(node) = self.controller() {
                let kind = if level == 0 { UpdateKind::SafeDowngrade } else { UpdateKind::Upgrade };
                let update = FeatureUpdate { name: GROUP_VERSION.into(), level, kind };
                // Refused until all brokers have registered.
                let change = move |image: &Image| {
                    let decision = controller::update_features(image, &BTreeSet::new(), &[update]);
                    decision.unwrap_or_else(|_| Decision::new(Vec::new(), ()))
                };
                self.decide(&node, change, |()| {});
            }
            self.sim.sleep(SIMULATION, Duration::from_millis(300)).await;
        }
    }

    async fn enable_groups(self: Rc<Self>) {
        let pause = self.sim.roll(|rng| rng.span(Duration::ZERO, Duration::from_secs(10)));
        self.sim.sleep(SIMULATION, pause).await;
        self.set_group_version(1).await;
    }

    /// Applies retention, and deletes records like an operator (DeleteRecords).
    async fn trim_now_and_then(self: Rc<Self>) {
        while !self.is_ending() {
            let pause = self.sim.roll(|rng| rng.span(Duration::from_millis(500), Duration::from_secs(5)));
            self.sim.sleep(SIMULATION, pause).await;
            let nodes = self.running();
            let Some(node) = self.sim.roll(|rng| rng.pick(&nodes).cloned()) else { continue };
            let (Some(broker), Some(image)) = (node.broker(), node.image()) else { continue };
            let is_plain = |log: chronik_core::ids::LogId| {
                image.topic_by_id(log.topic).is_some_and(|topic| !topic.internal && &*topic.name != LEDGER)
            };
            let led: Vec<_> =
                broker.partitions.all().into_iter().filter(|log| log.status().leads && is_plain(log.id())).collect();
            let Some(log) = self.sim.roll(|rng| rng.pick(&led).cloned()) else { continue };
            let status = log.status();
            let by_size = self.sim.roll(|rng| rng.once_in(2));
            let all = self.is_resting() && self.sim.roll(|rng| rng.once_in(2));
            let upto = match log.log().segmented() {
                Some(segmented) if by_size => {
                    let bytes_max = Some(self.sim.roll(|rng| rng.below(32 << 10)));
                    let retention = Retention { age_ms_max: None, bytes_max };
                    let now = self.sim.now(node.context.process).wall;
                    drop_old(&segmented.segments(), status.high_watermark, &retention, now).map(|trim| trim.start)
                }
                _ if all => Some(status.high_watermark),
                _ => {
                    let most = (status.high_watermark.0 - status.log_start.0).max(0).unsigned_abs();
                    let more = i64::try_from(self.sim.roll(|rng| rng.below(most + 1))).unwrap_or(0);
                    Some(status.log_start + more)
                }
            };
            let Some(upto) = upto.filter(|upto| *upto > status.log_start) else { continue };
            self.sim.log(|| format!("n{}: delete {} below {upto}", node.context.node, log.id()));
            self.rules.borrow_mut().count(if by_size { "retention" } else { "records deleted" });
            self.sim.spawn(node.context.process, async move {
                let _tried_again_another_time = log.trim(upto).await;
            });
        }
    }

    fn create(self: &Rc<Self>, number: u64) -> bool {
        let Some(node) = self.controller() else { return false };
        let (partitions, min, mut ids) =
            self.sim.roll(|rng| (rng.between(1, 2), if rng.once_in(4) { "1" } else { "2" }, rng.fork()));
        let mut configs = vec![("min.insync.replicas".into(), Some(min.into()))];
        if self.scenario.may_lose && self.sim.roll(|rng| rng.once_in(2)) {
            configs.push(("unclean.leader.election.enable".into(), Some("true".into())));
        }
        if self.scenario.unsynced && self.sim.roll(|rng| rng.once_in(2)) {
            configs.push(("chronik.durability".into(), Some("replicated".into())));
        }
        if self.scenario.unsynced && self.sim.roll(|rng| rng.once_in(2)) {
            let (name, value) = self.any_flush();
            configs.push((name, Some(value)));
        }
        if self.scenario.compacts && self.sim.roll(|rng| rng.once_in(2)) {
            let set = |(name, value): (&str, &str)| (name.to_owned(), Some(value.to_owned()));
            configs.extend(self.sim.roll(any_compaction).into_iter().map(set));
        }
        // A topic with one replica is available only while its node is, and its disk must not be replaced.
        let is_single = self.scenario.singles && self.sim.roll(|rng| rng.once_in(2));
        let topic = NewTopic {
            partitions: i32::try_from(partitions).unwrap_or(1),
            replication_factor: if is_single { 1 } else { 3 },
            configs,
            ..NewTopic::with_defaults(format!("topic-{number}"))
        };
        let simulation = self.clone();
        self.decide(
            &node,
            move |image| controller::create_topics(image, &[topic], || TopicId(ids.identity())),
            move |reply| {
                if let Some((_, Ok(created))) = reply.into_iter().next() {
                    simulation.rules.borrow_mut().count("topic created");
                    simulation.sim.log(|| format!("topic {number} is {}", created.id));
                    simulation.use_topic(created.id, created.partitions);
                }
            },
        );
        true
    }

    /// Random flush settings for a topic.
    fn any_flush(&self) -> (String, String) {
        self.rules.borrow_mut().count("flush configured");
        self.sim.roll(|rng| match rng.below(3) {
            0 => ("flush.messages".into(), "1".into()),
            1 => ("flush.messages".into(), rng.between(2, 30).to_string()),
            _ => ("flush.ms".into(), rng.below(2_000).to_string()),
        })
    }

    fn delete_any(self: &Rc<Self>, names: u64) {
        let Some(node) = self.controller() else { return };
        let number = self.sim.roll(|rng| rng.below(names));
        let name = format!("topic-{number}");
        self.sim.log(|| format!("delete {name}"));
        self.rules.borrow_mut().count("topic deletion requested");
        let wanted = [TopicRef { name: Some(name), id: TopicId::NONE }];
        self.decide(&node, move |image| controller::delete_topics(image, &wanted), |_| {});
        // Many applications create the topic again, and their consumers keep their positions.
        if self.sim.roll(|rng| rng.once_in(2)) {
            let span = self.sim.roll(|rng| rng.span(Duration::from_millis(50), Duration::from_secs(1)));
            self.later(span, move |simulation| {
                let _exists_already = simulation.create(number);
            });
        }
    }

    /// Adds a partition, which the group must assign. No producer writes to it.
    fn grow_any(&self, names: u64) {
        let (Some(node), topic) = (self.controller(), self.any_topic(names)) else { return };
        self.sim.log(|| format!("add a partition to {topic}"));
        self.rules.borrow_mut().count("partition requested");
        let grow = move |image: &Image| {
            let count = image.topic(&topic).map_or(0, |it| i32::try_from(it.partitions.len()).unwrap_or(0)) + 1;
            controller::create_partitions(image, &[MorePartitions { topic, count, assignments: None }])
        };
        self.decide(&node, grow, |_| {});
    }

    fn configure_any(&self, names: u64) {
        let Some(node) = self.controller() else { return };
        let (name, min) = (self.any_topic_at_all(names), self.sim.roll(|rng| rng.between(1, 2)));
        let mut config = ("min.insync.replicas".to_owned(), min.to_string());
        // No group offsets may be lost, because the rules about groups depend on them.
        if self.scenario.unsynced && name != CONSUMER_OFFSETS && self.sim.roll(|rng| rng.once_in(3)) {
            config = ("chronik.durability".into(), if min == 1 { "fsync" } else { "replicated" }.into());
        } else if self.scenario.unsynced && self.sim.roll(|rng| rng.once_in(2)) {
            config = self.any_flush();
        } else if self.scenario.may_lose && name != CONSUMER_OFFSETS && self.sim.roll(|rng| rng.once_in(3)) {
            config = ("unclean.leader.election.enable".into(), if min == 1 { "true" } else { "false" }.into());
        }
        if self.scenario.compacts && name != CONSUMER_OFFSETS && self.sim.roll(|rng| rng.once_in(3)) {
            config = ("cleanup.policy".into(), if min == 1 { "compact" } else { "delete" }.into());
        }
        let (key, value) = config;
        self.sim.log(|| format!("set {key}={value} for {name}"));
        self.rules.borrow_mut().count("topic configured");
        let alteration = ResourceAlteration {
            resource: AlterResource { kind: 2, name },
            configs: vec![(key, AlterOp::Set(Some(value)))],
        };
        self.decide(&node, move |image| controller::alter_configs(image, &[alteration], SuperUsers::Any), |_| {});
    }

    fn reassign_any(&self, names: u64) {
        let Some(node) = self.controller() else { return };
        let name = self.any_topic_at_all(names);
        let mut replicas = self.ids();
        // The same number of replicas in any order; with five nodes also on other nodes.
        let count = 3.min(replicas.len());
        self.sim.roll(|rng| {
            for at in (1..replicas.len()).rev() {
                replicas.swap(at, usize::try_from(rng.below(at as u64 + 1)).unwrap_or(0));
            }
        });
        let fewer = self.sim.roll(|rng| rng.once_in(4));
        replicas.truncate(if fewer { count - 1 } else { count });
        self.sim.log(|| format!("reassign {name} to {replicas:?}"));
        self.rules.borrow_mut().count("reassignment requested");
        let wanted = [Reassignment { topic: name, partition: 0, replicas: Some(replicas) }];
        self.decide(&node, move |image| controller::reassign_partitions(image, &wanted, true), |_| {});
    }

    fn cancel_any(&self, names: u64) {
        let Some(node) = self.controller() else { return };
        let wanted = [Reassignment { topic: self.any_topic(names), partition: 0, replicas: None }];
        self.decide(&node, move |image| controller::reassign_partitions(image, &wanted, true), |_| {});
    }

    fn elect_any(&self, names: u64) {
        let Some(node) = self.controller() else { return };
        let wanted = [(self.any_topic_at_all(names), 0)];
        self.decide(&node, move |image| controller::elect_leaders(image, ElectionKind::Preferred, &wanted), |_| {});
    }
}
