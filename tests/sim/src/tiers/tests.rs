//! What many partitions with a remote tier cost the controller and the store.

use crate::rt::SIMULATION;
use crate::scenario::Scenario;
use crate::script::{self, TOPIC};
use crate::simulation::Simulation;
use async_trait::async_trait;
use chronik_core::ids::TopicId;
use chronik_core::metadata::controller::{NewTopic, create_topics};
use chronik_core::metadata::{Change, Delta, Image};
use chronik_replicas::metadata::MetadataListener;
use chronik_runtime::lock;
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::time::Duration;

const PARTITIONS: usize = 120;
const DELETE_DELAY: Duration = Duration::from_secs(8);

/// The number of pointers in each change of the metadata that has any.
#[derive(Default)]
struct Entries(Mutex<Vec<usize>>);

#[async_trait]
impl MetadataListener for Entries {
    async fn begin(&self, _: &Arc<Image>) {}

    async fn applied(&self, _: &Arc<Image>, delta: &Delta) {
        let pointers = delta.changes.iter().filter(|change| matches!(change, Change::Remote(_))).count();
        lock(&self.0).extend((pointers > 0).then_some(pointers));
    }
}

/// Runs the steps with a topic that has no remote tier yet. Returns the [`Entries`] of the controller.
fn run(steps: impl AsyncFnOnce(Rc<Simulation>) + 'static) -> Vec<usize> {
    let change = |scenario: &mut Scenario| {
        scenario.node.tiers.is_on = true;
        scenario.node.tiers.delete_delay = DELETE_DELAY;
        lock(&scenario.node.tiers.model).faults = 0;
    };
    script::run_with(change, async |simulation| {
        until(&simulation, |image| image.is_migrated() && image.brokers().values().all(|it| it.is_active())).await;
        let controller = simulation.controller().expect("all nodes run");
        let topic = NewTopic { partitions: PARTITIONS as i32, replication_factor: 1, ..NewTopic::with_defaults(TOPIC) };
        simulation.decide(&controller, |image| create_topics(image, &[topic], || TopicId([7; 16])), drop);
        simulation.until_all_nodes_have(true).await;
        simulation.sim.sleep(SIMULATION, Duration::from_secs(1)).await;
        let entries = Arc::new(Entries::default());
        let metadata = controller.metadata().expect("it has started");
        metadata.listen(entries.clone()).await.expect("it runs");
        steps(simulation).await;
        lock(&entries.0).clone()
    })
}

async fn until(simulation: &Simulation, holds: impl Fn(&Image) -> bool) {
    while !simulation.controller().and_then(|node| node.image()).is_some_and(|image| holds(&image)) {
        simulation.sim.sleep(SIMULATION, Duration::from_millis(10)).await;
    }
}

async fn enable_tier(simulation: Rc<Simulation>) {
    simulation.switch_tier(TOPIC.into());
    until(&simulation, |image| image.pointers().count() == PARTITIONS).await;
}

#[test]
fn nodes_send_the_commits_of_their_partitions_in_batches() {
    let entries = run(enable_tier);
    assert!(entries.len() <= 6 && entries.iter().sum::<usize>() == PARTITIONS, "{entries:?}");
}

#[test]
fn the_first_sweeps_of_the_partitions_are_spread_over_their_interval() {
    run(async |simulation| {
        enable_tier(simulation.clone()).await;
        let listings = || -> u64 {
            let brokers = simulation.running().into_iter().filter_map(|node| node.broker());
            let requests = brokers.flat_map(|broker| broker.replicas.remote.sample().requests);
            requests.filter(|it| it.operation == "list").map(|it| it.requests).sum()
        };
        let mut each_second = Vec::new();
        for _ in 0..=2 * DELETE_DELAY.as_secs() {
            let before = listings();
            simulation.sim.sleep(SIMULATION, Duration::from_secs(1)).await;
            each_second.push(listings() - before);
        }
        let all = 3 * PARTITIONS as u64;
        assert!(each_second.iter().sum::<u64>() >= all, "{each_second:?}");
        assert!(each_second.iter().all(|listings| *listings <= all / 3), "{each_second:?}");
    });
}
