//! Runs a cluster of three nodes without faults and clients, for tests that make their own steps.

use crate::reduction::Reduction;
use crate::rng::Rng;
use crate::rt::SIMULATION;
use crate::scenario::Scenario;
use crate::simulation::Simulation;
use crate::trace::TraceOutput;
use chronik_core::ids::LogId;
use std::rc::Rc;
use std::time::Duration;

/// The topic of a script.
pub const TOPIC: &str = "topic-0";
const SCRIPT_MAX: Duration = Duration::from_secs(120);

/// Returns the script's result. Panics if it does not end, or if a rule is broken.
pub fn run<T: 'static>(script: impl AsyncFnOnce(Rc<Simulation>) -> T + 'static) -> T {
    run_with(|_| {}, script)
}

/// Like [`run`], with a changed scenario.
pub fn run_with<T: 'static>(
    change: impl FnOnce(&mut Scenario),
    script: impl AsyncFnOnce(Rc<Simulation>) -> T + 'static,
) -> T {
    let mut rng = Rng::new(1);
    let mut scenario = Scenario { nodes: 3, faults: Vec::new(), ..Scenario::of(&mut rng) };
    Reduction::to_plain_cluster().apply(&mut scenario);
    change(&mut scenario);
    let simulation = Simulation::of(scenario, rng, TraceOutput::KeepTail, None);
    simulation.ids().into_iter().for_each(|id| simulation.start(id));
    let own = simulation.clone();
    let result = simulation.run_task(async move { own.sim.within(SIMULATION, SCRIPT_MAX, script(own.clone())).await });
    let outcome = simulation.finish();
    assert_eq!(outcome.violation, None, "{:#?}", outcome.tail);
    result.flatten().unwrap_or_else(|| panic!("the script does not end: {:#?}", outcome.tail))
}

impl Simulation {
    /// Creates [`TOPIC`] with one partition, and waits until all nodes know it.
    pub async fn create_for_script(&self) -> LogId {
        let topic = self.create_kept(TOPIC, 1, &[]).await;
        self.until_all_nodes_have(true).await;
        LogId { topic, partition: 0 }
    }

    /// Waits until [`TOPIC`] exists on all nodes, or on none.
    pub async fn until_all_nodes_have(&self, exists: bool) {
        while self.running().iter().any(|node| node.image().is_none_or(|it| it.topic(TOPIC).is_some() != exists)) {
            self.sim.sleep(SIMULATION, Duration::from_millis(10)).await;
        }
    }
}
