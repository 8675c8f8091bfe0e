//! Runs in which the cluster mirrors a topic of a scripted source (`--without unmirrored-runs`).
//!
//! The brokers and the rules of [`chronik_core::mirror`] are the production code. The commands use a blocking client, so
//! [`copier`], [`switch`] and [`way_back`] observe and carry out steps in their place, and decide nothing.
//!
//! - [`plan`]: what a seed chooses. [`source`]: the other cluster. [`records`]: what is written to both.
//! - [`operator`]: runs commands, and repeats them after crashes. [`edge`]: the requests and the crash of one command.
//! - [`clients`]: the applications of this cluster. [`rules`]: what must hold.

mod clients;
mod copier;
mod edge;
mod operator;
mod plan;
mod records;
mod rules;
mod source;
mod switch;
mod way_back;

use crate::check::violation;
use crate::reduction::Reduction;
use crate::rng::Rng;
use crate::rt::SIMULATION;
use crate::scenario::Scenario;
use crate::simulation::{Outcome, Simulation};
use crate::trace::TraceOutput;
use chronik_core::ids::{LogId, Offset, TopicId};
use chronik_core::metadata::mirror::Mirrored;
use chronik_core::partition::mirrored::State;
use chronik_core::time::{Monotonic, Timestamp};
use plan::Plan;
use source::Source;
use std::cell::{Cell, RefCell, RefMut};
use std::rc::Rc;
use std::time::Duration;

/// The name of the topic in both clusters.
const TOPIC: &str = "orders";
/// Time limit for the operator's remaining commands after the faults have ended.
const END_WITHIN: Duration = Duration::from_secs(180);
/// The clock of the source and of the commands is as far ahead as that of any broker. The rule for tombstones compares them.
const WALL_AHEAD_MS: i64 = 2_000;

/// What has happened that changes the rules.
#[derive(Default)]
struct Causes {
    /// The source has lost or deleted records that the copy may have, or may need.
    may_stop: Cell<bool>,
    /// The copy cannot be complete any more.
    must_stop: Cell<bool>,
    /// The topic has accepted writes here, so its own retention has run.
    may_expire: Cell<bool>,
    /// A super user has written to the source after the switch.
    has_foreign: Cell<bool>,
    /// A switch and its cancellation run at the same time. They may leave half of the lock until both have ended.
    is_racing: Cell<bool>,
    /// Two returns have run at the same time. The one that has lost may have changed the source after the other one's end.
    has_raced: Cell<bool>,
}

/// Both clusters.
struct Sites {
    simulation: Rc<Simulation>,
    plan: Plan,
    source: RefCell<Source>,
    causes: Causes,
    own: RefCell<clients::Own>,
    /// The topic's id here, once it exists.
    topic: Cell<Option<TopicId>>,
}

impl Sites {
    fn source(&self) -> RefMut<'_, Source> {
        self.source.borrow_mut()
    }

    fn roll<T>(&self, with: impl FnOnce(&mut Rng) -> T) -> T {
        self.simulation.sim.roll(with)
    }

    fn once_in(&self, times: u64) -> bool {
        self.roll(|rng| rng.once_in(times))
    }

    /// Like [`Sites::once_in`], but never after the faults have ended.
    fn fails_once_in(&self, times: u64) -> bool {
        !self.simulation.is_ending() && self.once_in(times)
    }

    fn any_partition(&self) -> usize {
        self.roll(|rng| rng.index(self.plan.partitions))
    }

    fn elapsed(&self) -> Duration {
        self.simulation.sim.elapsed()
    }

    fn now(&self) -> Monotonic {
        Monotonic(self.elapsed())
    }

    fn wall(&self) -> Timestamp {
        Timestamp(self.simulation.sim.now(SIMULATION).wall.0 + WALL_AHEAD_MS)
    }

    async fn sleep(&self, ms: u64) {
        self.simulation.sim.sleep(SIMULATION, Duration::from_millis(ms)).await;
    }

    /// Waits for a random time, mostly a short one.
    async fn pause(&self, ms_most: u64) {
        let span = self.roll(|rng| rng.span(Duration::from_micros(100), Duration::from_millis(ms_most)));
        self.simulation.sim.sleep(SIMULATION, span).await;
    }

    /// Repeats an attempt until it has a result.
    async fn until<T>(&self, mut attempt: impl AsyncFnMut() -> Option<T>) -> T {
        loop {
            match attempt().await {
                Some(result) => return result,
                None => self.sleep(100).await,
            }
        }
    }

    fn log(&self, line: impl FnOnce() -> String) {
        self.simulation.sim.log(line);
    }

    fn count(&self, what: &'static str) {
        self.simulation.rules.borrow_mut().count(what);
    }

    /// The topic in the newest metadata. Commands must ask for it instead.
    fn mirrored(&self) -> Option<Mirrored> {
        let image = self.simulation.image()?;
        image.mirrored(image.topic(TOPIC)?.id)
    }

    fn state(&self) -> Option<State> {
        self.simulation.image()?.topic(TOPIC)?.mirror_state()
    }

    fn log_id(&self, partition: usize) -> LogId {
        LogId { topic: self.topic.get().unwrap_or(TopicId::NONE), partition: partition as i32 }
    }

    /// The highest high watermark that any leader here has had.
    fn committed_end(&self, partition: usize) -> Offset {
        let rules = self.simulation.rules.borrow();
        rules.cluster.histories.get(&self.log_id(partition)).map_or(Offset::ZERO, |history| history.end)
    }
}

/// Runs a seed.
pub(crate) fn run(seed: u64, trace_output: TraceOutput, reduction: &Reduction) -> Outcome {
    let mut rng = Rng::new(seed);
    let mut scenario = Scenario::of(&mut rng);
    plan::fit(&mut scenario, &mut rng);
    reduction.apply(&mut scenario);
    let plan = Plan::of(&mut rng);
    let described =
        format!("a mirror on {} nodes with {:?} for {:?}; {plan:?}", scenario.nodes, scenario.faults, scenario.span);
    let (source, span) = (RefCell::new(Source::new(&plan, &mut rng)), scenario.span);
    let simulation = Simulation::of(scenario, rng, trace_output, None);
    simulation.sim.log(|| format!("seed {seed}: {described}"));
    simulation.rules.borrow_mut().cluster.has_copies = true;
    simulation.start_with_faults();
    simulation.later(span, |simulation| simulation.end_faults());
    let (causes, own, topic) = Default::default();
    let sites = Rc::new(Sites { simulation: simulation.clone(), plan, source, causes, own, topic });
    sites.begin_source();
    simulation.run_task(async move {
        if sites.simulation.sim.within(SIMULATION, span + END_WITHIN, sites.operate()).await.is_none() {
            sites.report(violation("the commands of a mirror end", format!("{:?}", sites.mirrored())));
        }
    });
    Outcome { described, ..simulation.finish() }
}
