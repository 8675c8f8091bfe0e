//! The simulation of a cluster: its nodes, and the end of a run.
//!
//! During the first part of a run, the scenario's faults occur. The last ones last until progress is checked. Then
//! all faults end. Within a limited time all replicas must be in sync with the same committed records, and all batches of the
//! producers must be stored.

use crate::check::{Rules, Violation};
use crate::clients::ledger::Ledger;
use crate::disk::SimDisk;
use crate::facts::{Fact, FactQueue};
use crate::net::Net;
use crate::node::observed::Reporter;
use crate::node::{self, Disks, Launch, Node, ProcessContext};
use crate::own_engine::OwnEngine;
use crate::procedures::PlannedCopy;
use crate::reduction::{Part, Reduction};
use crate::replaced_nodes::ReplacedProcess;
use crate::rng::Rng;
use crate::rt::{DiskPace, Process, SIMULATION, Sim};
use crate::scenario::Scenario;
use crate::trace::{Trace, TraceOutput};
use chronik_core::ids::{LogId, NodeId, Offset, TopicId};
use chronik_core::metadata::Image;
use chronik_core::wal::Survives;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// More steps than this per simulated second on average indicate an endless loop.
const TURNS_PER_SECOND_MAX: u64 = 3_000_000;
/// More steps than this without progress of time indicate an endless loop, for example a timer that is due and sets
/// itself again.
const TURNS_PER_INSTANT_MAX: u64 = 200_000;

/// A node, with or without a running process.
pub struct Slot {
    pub disks: Disks,
    /// It creates the cluster together with the others, if its disk is blank.
    pub begins: bool,
    pub node: Option<Rc<Node>>,
    last_process: Option<Process>,
    /// It is not restarted automatically.
    is_held: bool,
    /// Its disk is new and has no vote yet.
    pub is_new: bool,
    /// It is started with `--replace`: its operator gives up the records that only the previous disk had.
    pub replaces: bool,
    /// The number of machines that the node has had.
    pub machine: u32,
    /// Its `cluster.voters`; empty for a single broker.
    pub voters: Vec<NodeId>,
    /// It was not added to the cluster yet, or was taken out. Nothing starts it.
    pub is_absent: bool,
    pub has_earlier_release: bool,
}

/// The simulated cluster.
pub struct Simulation {
    pub sim: Sim,
    pub net: Rc<Net>,
    pub rules: Rc<RefCell<Rules>>,
    pub facts: FactQueue,
    /// Empty, with room for the events of the next step.
    taken_facts: RefCell<Vec<Fact>>,
    pub scenario: Scenario,
    /// The storage engine that is tested instead of the own one.
    engine: Option<OwnEngine>,
    slots: RefCell<BTreeMap<NodeId, Slot>>,
    lives: Cell<u64>,
    clients: Cell<u64>,
    connections: Cell<u64>,
    pub(crate) is_ending: Cell<bool>,
    /// Whether the operator has asked for the new protocol of groups.
    pub(crate) enables_groups: Cell<bool>,
    faults: RefCell<BTreeMap<&'static str, u64>>,
    pub(crate) producing: Cell<u64>,
    pub ledger: RefCell<Ledger>,
    /// The position in the dead-letter topic, once the share group has begun.
    pub letters_read: Cell<Option<Offset>>,
    /// See [`crate::replaced_nodes`].
    pub replaced_processes: RefCell<Vec<ReplacedProcess>>,
    pub planned_copies: RefCell<BTreeMap<LogId, PlannedCopy>>,
}

/// The result of a run.
#[derive(Clone, Debug)]
pub struct Outcome {
    pub violation: Option<Violation>,
    pub trace_hash: u64,
    pub tail: Vec<String>,
    pub described: String,
    pub simulated: Duration,
    pub turns: u64,
    pub faults: BTreeMap<&'static str, u64>,
    pub seen: BTreeMap<&'static str, u64>,
}

impl Simulation {
    fn new(seed: u64, trace_output: TraceOutput, reduction: &Reduction, engine: Option<&OwnEngine>) -> Rc<Self> {
        let mut rng = Rng::new(seed);
        let mut scenario = Scenario::of(&mut rng);
        reduction.apply(&mut scenario);
        if let Some(engine) = engine {
            scenario.use_engine(engine.survives(), engine.replaces_segments());
        }
        scenario.fit_procedures();
        let simulation = Self::of(scenario, rng, trace_output, engine);
        simulation.sim.log(|| format!("seed {seed}: {}", simulation.scenario.describe()));
        simulation
    }

    pub(crate) fn of(
        scenario: Scenario,
        mut rng: Rng,
        trace_output: TraceOutput,
        engine: Option<&OwnEngine>,
    ) -> Rc<Self> {
        let sim = Sim::new(rng.fork(), Trace::new(trace_output));
        let net = Net::new(sim.clone(), scenario.link_conditions);
        let (voters, procedures) = (scenario.voters(), scenario.procedures);
        let slot = |id: i32| {
            let is_first = if procedures.grows { id == 1 } else { voters.contains(&NodeId(id)) };
            let is_alone = is_first && (procedures.grows || scenario.nodes == 1);
            let slot = Slot {
                disks: blank(engine, &scenario, NodeId(id)),
                begins: is_first && !is_alone,
                node: None,
                last_process: None,
                is_held: false,
                is_new: false,
                replaces: false,
                machine: node::FIRST_MACHINE,
                voters: if is_alone { Vec::new() } else { voters.clone() },
                is_absent: !is_first,
                has_earlier_release: is_first && procedures.upgrades,
            };
            (NodeId(id), slot)
        };
        let simulation = Rc::new(Self {
            sim,
            net,
            rules: Rc::default(),
            engine: engine.cloned(),
            facts: FactQueue::default(),
            taken_facts: RefCell::default(),
            slots: RefCell::new((1..=scenario.nodes + procedures.spare_nodes()).map(slot).collect()),
            scenario,
            lives: Cell::new(0),
            clients: Cell::new(0),
            connections: Cell::new(0),
            is_ending: Cell::new(false),
            enables_groups: Cell::new(false),
            faults: RefCell::default(),
            producing: Cell::new(0),
            ledger: RefCell::default(),
            letters_read: Cell::new(None),
            replaced_processes: RefCell::default(),
            planned_copies: RefCell::default(),
        });
        simulation.rules.borrow_mut().cluster.is_volatile =
            engine.is_some_and(|engine| engine.survives() == Survives::Nothing);
        simulation.rules.borrow_mut().cluster.is_reassigned = simulation.scenario.administers;
        simulation
    }

    pub fn ids(&self) -> Vec<NodeId> {
        self.slots.borrow().keys().copied().collect()
    }

    /// The nodes that are not absent.
    pub fn present(&self) -> Vec<NodeId> {
        self.slots.borrow().iter().filter(|(_, slot)| !slot.is_absent).map(|(id, _)| *id).collect()
    }

    pub fn next_client(&self) -> u64 {
        self.clients.set(self.clients.get() + 1);
        self.clients.get()
    }

    /// As in a broker, a newer connection has a higher number.
    pub(crate) fn next_connection(&self) -> u64 {
        self.connections.set(self.connections.get() + 1);
        self.connections.get()
    }

    /// Whether the first part of the run is over: no new faults begin, and clients finish their work.
    pub fn is_ending(&self) -> bool {
        self.is_ending.get()
    }

    pub fn node(&self, id: NodeId) -> Option<Rc<Node>> {
        self.slots.borrow().get(&id)?.node.clone()
    }

    pub fn running(&self) -> Vec<Rc<Node>> {
        self.slots.borrow().values().filter_map(|slot| slot.node.clone()).collect()
    }

    pub fn count_fault(&self, name: &'static str) {
        *self.faults.borrow_mut().entry(name).or_default() += 1;
    }

    /// Begins a process with its own clocks.
    pub fn new_process(&self) -> Process {
        self.lives.set(self.lives.get() + 1);
        let process = Process(self.lives.get());
        let drift = self.scenario.drift_ppm;
        let (drift, wall) = self.sim.roll(|rng| {
            let sign = |rng: &mut Rng, value: u64| {
                let value = i64::try_from(value).unwrap_or(0);
                if rng.once_in(2) { -value } else { value }
            };
            let drift = rng.below(drift + 1);
            let wall = rng.below(2_000);
            (sign(rng, drift), sign(rng, wall))
        });
        self.sim.begin(process, drift, wall);
        self.sim.set_pace(process, DiskPace { least: Duration::from_micros(50), most: self.scenario.disk_most });
        process
    }

    /// The process that has last used the node's present disks.
    pub fn last_process(&self, id: NodeId) -> Option<Process> {
        self.slots.borrow().get(&id)?.last_process
    }

    /// Starts a node's process, if none is running.
    pub fn start(&self, id: NodeId) {
        let mut slots = self.slots.borrow_mut();
        let Some(slot) = slots.get_mut(&id).filter(|slot| slot.node.is_none() && !slot.is_absent) else { return };
        slot.is_held = false;
        let process = self.new_process();
        slot.last_process = Some(process);
        let context = ProcessContext {
            sim: self.sim.clone(),
            net: self.net.clone(),
            rules: self.rules.clone(),
            node: id,
            process,
            reporter: Reporter { facts: self.facts.clone(), node: id, life: process.0, is_former: Arc::default() },
            gave_up: Rc::default(),
            remedies: Rc::default(),
            machine: slot.machine,
        };
        self.sim.log(|| format!("n{id} starts (life {})", process.0));
        let mut settings = self.scenario.node.clone();
        if self.scenario.procedures.upgrades {
            settings.first_level = |feature| feature.min;
        }
        // A blank disk needs other nodes to ask.
        let voters = if slot.is_new { self.scenario.voters() } else { slot.voters.clone() };
        let Slot { begins, replaces, has_earlier_release, .. } = *slot;
        let launch = Launch { voters, begins, replaces, has_earlier_release };
        slot.node = Some(Node::start(context, slot.disks.clone(), settings, launch));
    }

    /// Ends a node's process. With `power`, unsynced data may be lost; with `wipe`, all data is.
    pub fn end(&self, id: NodeId, power: bool, wipe: bool, is_held: bool) {
        let (node, disks) = {
            let mut slots = self.slots.borrow_mut();
            let Some(slot) = slots.get_mut(&id) else { return };
            slot.is_held |= is_held;
            (slot.node.take(), slot.disks.clone())
        };
        if let Some(node) = &node {
            self.net.leave(id, !power && !wipe);
            self.sim.end(node.context.process);
        }
        let left = if wipe {
            self.wiped(id, &disks)
        } else if power {
            self.sim.roll(|rng| disks.for_next_process(|disk| disk.after_power_cut(rng)))
        } else {
            disks.for_next_process(SimDisk::after_kill)
        };
        disks.end_hangs();
        let loses_records = self.engine.as_ref().is_some_and(|engine| engine.survives() == Survives::Nothing);
        if let Some(slot) = self.slots.borrow_mut().get_mut(&id) {
            slot.disks = left;
            if wipe {
                slot.begins = false;
                (slot.is_new, slot.last_process) = (true, None);
            }
        }
        if node.is_some() || wipe {
            self.facts.push(Fact::Ended { node: id, power, disk: wipe || loses_records });
        }
    }

    pub fn blank_disks(&self, id: NodeId) -> Disks {
        blank(self.engine.as_ref(), &self.scenario, id)
    }

    pub fn with_slot(&self, id: NodeId, act: impl FnOnce(&mut Slot)) {
        if let Some(slot) = self.slots.borrow_mut().get_mut(&id) {
            act(slot);
        }
    }

    pub fn with_disks(&self, id: NodeId, act: impl FnOnce(&Disks)) {
        if let Some(slot) = self.slots.borrow().get(&id) {
            act(&slot.disks);
        }
    }

    /// Whether all replaced disks have taken over the votes of the previous ones, and no partition depends on the
    /// previous disks' data.
    pub fn new_disks_vote(&self) -> bool {
        let controller = self.running().into_iter().find(|node| node.controls());
        let Some(quorum) = controller.and_then(|node| node.quorum()) else { return false };
        let has_vote = |node: &Rc<Node>| {
            let voters = quorum.members.iter().filter(|(_, votes)| *votes);
            node.network().is_some_and(|network| voters.clone().any(|(voter, _)| voter.id() == network.own().id()))
        };
        let mut slots = self.slots.borrow_mut();
        for (_, slot) in slots.iter_mut().filter(|(_, slot)| slot.is_new) {
            // Until the node registers, the metadata assumes that it has the previous disk's data.
            slot.is_new = !slot.node.as_ref().is_some_and(|node| node.broker().is_some() && has_vote(node));
        }
        slots.values().all(|slot| !slot.is_new)
    }

    pub fn is_held(&self, id: NodeId) -> bool {
        self.slots.borrow().get(&id).is_some_and(|slot| slot.is_held)
    }

    /// Ends processes that cannot continue, and restarts all that are not held.
    async fn watch_over(self: Rc<Self>) {
        loop {
            let pause = self.sim.roll(|rng| rng.span(Duration::from_millis(50), Duration::from_millis(1_500)));
            self.sim.sleep(SIMULATION, pause).await;
            for id in self.ids() {
                let gave_up = self.node(id).and_then(|node| node.context.gave_up.borrow().clone());
                if gave_up.is_some() {
                    self.rules.borrow_mut().count("process gave up");
                    self.end(id, false, false, false);
                }
                if !self.is_held(id) {
                    self.start(id);
                }
            }
        }
    }

    /// The newest image that any node has applied.
    pub fn image(&self) -> Option<Arc<Image>> {
        self.rules.borrow().cluster.image.clone()
    }

    pub fn producing(&self, change: i64) {
        self.producing.set(self.producing.get().saturating_add_signed(change));
    }

    pub(crate) fn begin_clients(self: &Rc<Self>, log: LogId, producers: u64, consumers: u64) {
        for _ in 0..producers {
            let simulation = self.clone();
            self.producing(1);
            self.sim.spawn(SIMULATION, async move {
                simulation.clone().produce(log).await;
                simulation.producing(-1);
            });
        }
        self.sim.spawn(SIMULATION, self.clone().produce_carelessly(log));
        for _ in 0..consumers {
            self.sim.spawn(SIMULATION, self.clone().consume(log));
        }
    }

    /// Starts clients for the partitions of a new topic.
    pub fn use_topic(self: &Rc<Self>, topic: TopicId, partitions: i32) {
        for partition in 0..partitions {
            let log = LogId { topic, partition };
            let producers = self.sim.roll(|rng| rng.between(1, self.scenario.producers));
            let consumers = self.sim.roll(|rng| rng.between(0, self.scenario.consumers));
            self.begin_clients(log, producers, consumers);
        }
    }

    /// Sends the messages of the last step, and checks its events.
    fn settle(&self) {
        self.net.carry_out();
        let mut facts = self.taken_facts.borrow_mut();
        self.facts.take(&mut facts);
        if !facts.is_empty() {
            let mut rules = self.rules.borrow_mut();
            facts.drain(..).for_each(|fact| rules.observe(&self.sim, &fact));
        }
    }

    /// Runs until this time. Returns false after a violation or if there are no more events.
    pub(crate) fn run_until(&self, until: Duration) -> bool {
        let began = self.sim.turns();
        self.settle();
        let span = until.saturating_sub(self.sim.elapsed()).as_secs() + 1;
        let mut instant = (self.sim.elapsed(), began);
        loop {
            if !self.sim.step(until) {
                return true;
            }
            self.settle();
            if self.rules.borrow().violation.is_some() {
                return false;
            }
            if self.sim.elapsed() != instant.0 {
                instant = (self.sim.elapsed(), self.sim.turns());
            }
            let stands_still = self.sim.turns() - instant.1 > TURNS_PER_INSTANT_MAX;
            if stands_still || self.sim.turns() - began > span * TURNS_PER_SECOND_MAX {
                let what = "too many steps in too little time".to_owned();
                self.rules.borrow_mut().violation = Some(Violation { rule: "no endless loops", what });
                return false;
            }
        }
    }

    /// Runs until the task has ended. Returns `None` after a violation.
    pub(crate) fn run_task<T: 'static>(&self, task: impl Future<Output = T> + 'static) -> Option<T> {
        let result = Rc::new(Cell::new(None));
        let done = result.clone();
        self.sim.spawn(SIMULATION, async move { done.set(Some(task.await)) });
        while self.run_until(self.sim.elapsed() + Duration::from_millis(100)) {
            if let Some(result) = result.take() {
                return Some(result);
            }
        }
        None
    }

    /// Runs a check that takes time. Returns false after a violation.
    pub(crate) fn run_check(&self, check: impl Future<Output = Result<(), Violation>> + 'static) -> bool {
        let Some(checked) = self.run_task(check) else { return false };
        let mut rules = self.rules.borrow_mut();
        rules.report(&self.sim, checked);
        rules.violation.is_none()
    }

    /// Starts the nodes and their faults, for a run with clients of its own.
    pub(crate) fn start_with_faults(self: &Rc<Self>) {
        self.ids().into_iter().for_each(|id| self.start(id));
        self.sim.spawn(SIMULATION, self.clone().watch_over());
        self.sim.spawn(SIMULATION, self.clone().inject_faults());
    }

    /// Ends the first part of such a run.
    pub(crate) fn end_faults(&self) {
        if !self.is_ending.replace(true) {
            self.heal();
        }
    }

    pub(crate) fn finish(self: Rc<Self>) -> Outcome {
        let (violation, mut seen) = {
            let rules = self.rules.borrow();
            (rules.violation.clone(), rules.seen.clone())
        };
        let mut direct_writes = 0;
        for id in self.ids() {
            self.with_disks(id, |disks| disks.all().for_each(|disk| direct_writes += disk.direct_segment_writes()));
        }
        if direct_writes > 0 {
            seen.insert("direct write of a segment", direct_writes as u64);
        }
        let (trace_hash, tail) = {
            let trace = self.sim.trace();
            (trace.hash(), trace.tail().map(str::to_owned).collect())
        };
        let outcome = Outcome {
            violation,
            trace_hash,
            tail,
            described: self.scenario.describe(),
            simulated: self.sim.elapsed(),
            turns: self.sim.turns(),
            faults: self.faults.borrow().clone(),
            seen,
        };
        self.end_replaced();
        // Break reference cycles.
        for id in self.ids() {
            self.with_disks(id, Disks::end_hangs);
            if let Some(slot) = self.slots.borrow_mut().get_mut(&id)
                && let Some(node) = slot.node.take()
            {
                self.sim.end(node.context.process);
            }
        }
        self.net.close();
        self.sim.end(SIMULATION);
        self.sim.forget();
        outcome
    }
}

/// Runs a seed.
pub fn run(seed: u64, trace_output: TraceOutput) -> Outcome {
    run_reduced(seed, trace_output, &Reduction::default(), None)
}

/// New disks for a node.
fn blank(engine: Option<&OwnEngine>, scenario: &Scenario, id: NodeId) -> Disks {
    let own = engine.map(|engine| engine.directory().expect("a temporary directory can be created"));
    let further = scenario.node.several_disks.blank_mount_points(id);
    Disks { own, further, second: scenario.node.moves.then(Default::default), ..Disks::default() }
}

/// The same, with parts of the scenario left out.
pub fn run_reduced(seed: u64, trace_output: TraceOutput, reduction: &Reduction, engine: Option<&OwnEngine>) -> Outcome {
    if reduction.0.contains(&Part::Unmirrored) {
        return crate::mirror::run(seed, trace_output, reduction);
    }
    if reduction.0.contains(&Part::Unimpaired) {
        return crate::impaired::run(seed, trace_output, reduction);
    }
    let simulation = Simulation::new(seed, trace_output, reduction, engine);
    simulation.ids().into_iter().for_each(|id| simulation.start(id));
    simulation.sim.spawn(SIMULATION, simulation.clone().watch_over());
    simulation.sim.spawn(SIMULATION, simulation.clone().administer());
    simulation.sim.spawn(SIMULATION, simulation.clone().inject_faults());
    simulation.sim.spawn(SIMULATION, simulation.clone().exchange_members());
    if simulation.scenario.node.authorizes {
        simulation.sim.spawn(SIMULATION, simulation.clone().change_rights());
        simulation.sim.spawn(SIMULATION, simulation.clone().change_quotas());
    }
    if simulation.scenario.node.tiers.has_store() {
        simulation.sim.spawn(SIMULATION, simulation.clone().run_store());
    }
    if !simulation.run_until(simulation.scenario.span) {
        return simulation.finish();
    }
    simulation.is_ending.set(true);
    if simulation.scenario.checks_progress && !simulation.run_check(simulation.clone().check_progress()) {
        return simulation.finish();
    }
    if !simulation.recovers() {
        return simulation.finish();
    }
    let reading = simulation.clone();
    simulation.run_check(async move {
        reading.read_compacted_logs().await?;
        if reading.scenario.members > 0 {
            reading.rebuild_group().await?;
        }
        if reading.scenario.node.has_registry {
            reading.check_schemas().await?;
        }
        reading.empty_store().await
    });
    simulation.finish()
}
