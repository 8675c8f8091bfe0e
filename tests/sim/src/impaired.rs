//! Runs in which one node of three works only in part, and nothing else fails. The seed chooses the impairment in turn.

use crate::check::{Violation, violation};
use crate::clients::connection::Client;
use crate::node::Node;
use crate::reduction::Reduction;
use crate::rng::Rng;
use crate::rt::{DiskPace, SIMULATION};
use crate::scenario::{Fault, Scenario};
use crate::simulation::{Outcome, Simulation};
use crate::trace::TraceOutput;
use chronik_config::Durability;
use chronik_core::ids::{LogId, NodeId, Offset, TopicId};
use chronik_core::metadata::Partition;
use chronik_core::metadata::demotion_reasons::DemotionReason;
use std::rc::Rc;
use std::time::Duration;

const RULE: &str = "with one impaired node of three, nothing is deleted early and writes resume";
/// Below the lag after which followers leave the in-sync sets anyway.
const RESUMES_WITHIN: Duration = Duration::from_secs(20);
/// For a slow disk. It includes the time until a node that has ended is fenced.
const REACTS_WITHIN: Duration = Duration::from_secs(8);
const LAG_MAX: Duration = Duration::from_secs(30);
/// Between two writes of a producer.
const PAUSE_MAX: Duration = Duration::from_millis(600);
const YEAR_MS: i64 = 365 * 86_400_000;
const SLUGGISH: DiskPace = DiskPace { least: Duration::from_millis(200), most: Duration::from_millis(300) };
const SLOW: DiskPace = DiskPace { least: Duration::from_secs(2), most: Duration::from_secs(3) };

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Impairment {
    ClockAhead,
    ClockAheadAtStart,
    ClockBehind,
    SyncsHang,
    SlowStorage,
    LargePacketsLost,
    CutOff,
    /// No node differs from its peers.
    AllDisksSlow,
    /// On the other two nodes.
    WrongBits,
    SegmentsMissing,
    /// Its syncs take a fraction of a second, several times and for a few seconds each.
    FlappingDisk,
}
use Impairment::*;

const ALL: [Impairment; 11] = [
    ClockAhead,
    ClockAheadAtStart,
    ClockBehind,
    SyncsHang,
    SlowStorage,
    LargePacketsLost,
    CutOff,
    AllDisksSlow,
    WrongBits,
    SegmentsMissing,
    FlappingDisk,
];

impl Impairment {
    fn demotion_reason(self) -> Option<DemotionReason> {
        match self {
            ClockAhead | ClockAheadAtStart | ClockBehind => Some(DemotionReason::Clock),
            SyncsHang | SlowStorage => Some(DemotionReason::SlowStorage),
            LargePacketsLost => Some(DemotionReason::LargePackets),
            CutOff | AllDisksSlow | WrongBits | SegmentsMissing | FlappingDisk => None,
        }
    }
}

pub(crate) fn run(seed: u64, trace_output: TraceOutput, reduction: &Reduction) -> Outcome {
    let (mut rng, impairment) = (Rng::new(seed), ALL[(seed % ALL.len() as u64) as usize]);
    // The fault allows errors of storage. It is never injected.
    let mut scenario = Scenario { nodes: 3, faults: vec![Fault::Rot], ..Scenario::of(&mut rng) };
    [reduction, &Reduction::to_plain_cluster()].iter().for_each(|it| it.apply(&mut scenario));
    (scenario.quiet_until, scenario.singles, scenario.producers) = (Duration::MAX, false, 1);
    (scenario.produce_every, scenario.careless_every, scenario.consumers) = (PAUSE_MAX, 4 * PAUSE_MAX, 0);
    let node = &mut scenario.node;
    (node.lag_max, node.retention_every) = (LAG_MAX, Some(Duration::from_millis(200)));
    (node.scrubs, node.segment_bytes, node.tiny_bytes) =
        (matches!(impairment, WrongBits | SegmentsMissing), 1 << 10, None);
    // A simulated sync job waits first, and then covers all writes. Several jobs would hide the wait.
    if matches!(impairment, SlowStorage | FlappingDisk) {
        (node.engine.sync.threads, node.engine.sync.journal_bytes) = (1, 0);
    }
    if impairment == FlappingDisk {
        // Each segment needs a sync. With tiny ones, this disk could not keep up.
        node.segment_bytes = 1 << 20;
        (node.durability, scenario.produce_every) = (Durability::Fsync, Duration::from_millis(100));
    }
    let node = NodeId(rng.between(1, 3) as i32);
    let simulation = Simulation::of(scenario, rng, trace_output, None);
    simulation.start_with_faults();
    if simulation.run_check(simulation.clone().check_impaired(node, impairment)) {
        simulation.end_faults();
        simulation.recovers();
    }
    Outcome { described: format!("n{node} of three: {impairment:?}"), ..simulation.finish() }
}

impl Simulation {
    pub(crate) fn end_impairments(&self) {
        self.ids().into_iter().for_each(|id| self.net.reachable().set_lossy(id, false));
        self.running().iter().for_each(|node| self.sim.hang_syncs(node.context.process, false));
    }

    /// Damage that is not repaired, or that no fault has caused.
    pub(crate) fn damage_on(&self, node: &Node) -> Option<String> {
        let broker = node.broker()?;
        let (left, found) = (broker.findings().damaged, broker.replicas.repairs.sample(broker.runtime.wall()).found);
        let is_wrong = !left.is_empty() || found > 0 && !self.scenario.has_bad_disks();
        is_wrong.then(|| format!("n{} has found {found} damaged ranges, and still has {left:?}", broker.node))
    }

    fn impair(&self, id: NodeId, impairment: Impairment) {
        self.sim.log(|| format!("-- {impairment:?}: n{id}"));
        let (mut rng, others) = (self.sim.roll(Rng::fork), self.ids().into_iter().filter(|other| *other != id));
        let checkpoints = |id| self.node(id).map(|node| node.checkpoints()).unwrap_or_default();
        if let (ClockAheadAtStart | SegmentsMissing, logs) = (impairment, checkpoints(id)) {
            self.end(id, false, false, true);
            for (log, committed) in logs.iter().filter(|_| impairment == SegmentsMissing) {
                self.spoiled(id, log);
                self.with_disks(id, |disks| disks.records.lose_segment(log, committed.0, &mut rng));
            }
            self.start(id);
        }
        let Some(process) = self.node(id).map(|node| node.context.process) else { return };
        match impairment {
            ClockAhead | ClockAheadAtStart => self.sim.jump_wall(process, YEAR_MS),
            ClockBehind => self.sim.jump_wall(process, -YEAR_MS),
            SyncsHang => self.sim.hang_syncs(process, true),
            SlowStorage => self.sim.set_pace(process, SLOW),
            AllDisksSlow => self.running().iter().for_each(|node| self.sim.set_pace(node.context.process, SLOW)),
            LargePacketsLost => self.net.reachable().set_lossy(id, true),
            CutOff => others.flat_map(|other| [(id, other), (other, id)]).for_each(|(from, to)| self.net.cut(from, to)),
            WrongBits => others.for_each(|other| {
                for (log, committed) in checkpoints(other).iter().cycle().take(9) {
                    self.spoiled(other, log);
                    self.with_disks(other, |disks| drop(disks.records.rot(log, committed.0, &mut rng)));
                }
            }),
            SegmentsMissing => {}
            FlappingDisk => self.sim.set_pace(process, SLUGGISH),
        }
    }

    /// Each time, the node leaves the in-sync sets that do not need it. It joins them when another node ends.
    async fn check_flapping(&self, id: NodeId, topic: TopicId) -> Result<(), Violation> {
        let other = NodeId(id.0 % 3 + 1);
        let expect = async |what: &str, is_so: &dyn Fn(&Partition, usize) -> bool| {
            self.sim.sleep(SIMULATION, REACTS_WITHIN).await;
            let topic = self.image().and_then(|image| image.topic_by_id(topic).cloned());
            match topic {
                Some(it) if it.partitions.iter().all(|state| is_so(state, state.in_sync_min(&it.config))) => Ok(()),
                _ => violation(RULE, format!("n{id} has a slow disk, and {what}: {topic:?}")),
            }
        };
        for _ in 0..3 {
            self.impair(id, FlappingDisk);
            let is_out = |state: &Partition, min| state.leader != Some(id) && state.isr.contains(&id) == (min > 2);
            expect("has not handed over", &is_out).await?;
            if self.sim.roll(|rng| rng.once_in(2)) {
                self.end(other, false, false, true);
                expect("has not joined again", &|state, _| state.isr.contains(&id)).await?;
                self.start(other);
                self.sim.sleep(SIMULATION, REACTS_WITHIN).await;
            }
            let usual = DiskPace { least: Duration::from_micros(50), most: self.scenario.disk_most };
            self.node(id).into_iter().for_each(|node| self.sim.set_pace(node.context.process, usual));
            self.sim.sleep(SIMULATION, self.sim.roll(|rng| rng.span(Duration::ZERO, RESUMES_WITHIN))).await;
        }
        Ok(())
    }

    async fn check_impaired(self: Rc<Self>, id: NodeId, impairment: Impairment) -> Result<(), Violation> {
        // Records have the timestamp 1, so they expire in half a year.
        let retention = (self.sim.now(SIMULATION).wall.0 + YEAR_MS / 2).to_string();
        let topic = self.create_kept("topic-0", 3, &[("retention.ms", &retention)]).await;
        self.use_topic(topic, 3);
        self.sim
            .sleep(SIMULATION, self.sim.roll(|rng| rng.span(Duration::from_secs(4), Duration::from_secs(10))))
            .await;
        if impairment == FlappingDisk {
            self.check_flapping(id, topic).await?;
        } else {
            self.impair(id, impairment);
        }
        self.sim.sleep(SIMULATION, RESUMES_WITHIN).await;
        let holds = |is_so: bool, what: String| if is_so { Ok(()) } else { violation(RULE, what) };
        let brokers = Vec::from_iter(self.running().iter().filter_map(|node| node.broker()));
        let known = brokers.iter().find(|it| it.node != id).and_then(|it| it.cluster.as_ref());
        let known = known.map(|it| it.controller_client.demotion_reasons()).unwrap_or_default();
        let is_named = impairment.demotion_reason().is_none_or(|expected| known.has(id, |it| it == expected));
        let is_blamed = |node: &NodeId| known.has(*node, DemotionReason::is_from_comparison);
        let is_quiet = impairment != AllDisksSlow || known.slow_disks().next().is_none();
        let blamed = Vec::from_iter(self.ids().into_iter().filter(is_blamed));
        holds(
            is_named && is_quiet && blamed.len() == impairment.demotion_reason().iter().len(),
            format!("the obstacles are {known:?}"),
        )?;
        let controls = self.node(id).is_some_and(|node| node.controls());
        holds(blamed.is_empty() || !controls, format!("n{id} is still the controller"))?;
        let client = Client::new(self.clone());
        for log in (0..3).map(|partition| LogId { topic, partition }).filter(|_| impairment != AllDisksSlow) {
            let state = self.image().and_then(|image| image.partition(topic, log.partition).cloned());
            let of_log = |what: &str| format!("{log} {what}, and is {state:?}; {}", self.stands(log));
            let mut replicas = brokers.iter().filter_map(|broker| broker.replicas.partitions.get(topic, log.partition));
            holds(replicas.all(|it| it.log_state().start == Offset::ZERO), of_log("has lost its first records"))?;
            let leader = state.as_ref().and_then(|state| state.leader).unwrap_or(id);
            holds(!blamed.contains(&leader), of_log("is led by the impaired node"))?;
            holds(self.store_one(&client, leader, log, 1, -1).await, of_log("accepts no write"))?;
            let is_acknowledged = impairment == CutOff && self.store_one(&client, id, log, 2, 1).await;
            holds(!is_acknowledged, of_log("acknowledges writes on its former leader"))?;
            self.begin_clients(log, 0, 1);
        }
        // The new consumers read all records.
        self.sim.sleep(SIMULATION, Duration::from_secs(3)).await;
        Ok(())
    }
}
