//! What many partitions with a remote tier cost the controller and the store.

use crate::rt::SIMULATION;
use crate::scenario::Scenario;
use crate::script::{self, TOPIC};
use crate::simulation::Simulation;
use async_trait::async_trait;
use chronik_core::ids::{LogId, Offset, TopicId};
use chronik_core::metadata::controller::{NewTopic, create_topics};
use chronik_core::metadata::remote::Commit;
use chronik_core::metadata::requests::{Answer, Request};
use chronik_core::metadata::{Change, Delta, Image};
use chronik_core::remote::Head;
use chronik_core::remote::keys::Stamp;
use chronik_core::remote::manifest::Manifest;
use chronik_host::metadata::MetadataListener;
use chronik_host::runtime::lock;
use futures::future::join_all;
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
fn run(release_max: Option<i16>, steps: impl AsyncFnOnce(Rc<Simulation>) + 'static) -> Vec<usize> {
    let change = |scenario: &mut Scenario| {
        scenario.node.release_max = release_max;
        scenario.node.tiers.is_on = true;
        scenario.node.tiers.delete_delay = DELETE_DELAY;
        lock(&scenario.node.tiers.model).faults = 0;
    };
    script::run_with(change, async |simulation| {
        until(&simulation, |image| image.has_marks() && image.brokers().values().all(|it| it.is_active())).await;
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
    let entries = run(None, enable_tier);
    assert!(entries.len() <= 6 && entries.iter().sum::<usize>() == PARTITIONS, "{entries:?}");
}

#[test]
fn before_the_feature_level_each_node_sends_four_commits_at_a_time() {
    let entries = run(Some(0), enable_tier);
    assert!(entries.iter().all(|it| *it <= 3 * 4) && entries.iter().sum::<usize>() == PARTITIONS, "{entries:?}");
}

#[test]
fn the_controller_combines_the_single_commits_of_an_earlier_release_and_answers_each() {
    let entries = run(Some(0), async |simulation| {
        let controller = simulation.controller().expect("all nodes run");
        let sender = simulation.running().into_iter().find(|it| it.context.node != controller.context.node);
        let broker = sender.and_then(|node| node.broker()).expect("another node");
        let client = &broker.cluster.as_ref().expect("a cluster").controller_client;
        let image = controller.image().expect("it runs");
        let topic = image.topic(TOPIC).expect("created");
        let (mut requests, mut expected) = (Vec::new(), Vec::new());
        // They are more than the controller queues.
        for _ in 0..10 {
            for (partition, state) in (0..).zip(&topic.partitions) {
                let (log, epoch) = (LogId { topic: topic.id, partition }, state.leader_epoch);
                let stamp = Stamp { epoch, version: image.next_version(&Head::default()), nonce: 0 };
                let head = Some(Manifest::empty(stamp, Offset::ZERO).head());
                requests.push(Request::Remote(Commit { log, epoch, start: Offset::ZERO, head }));
                expected.push(Ok(Answer::Remote(state.leader == Some(broker.node))));
            }
        }
        let answers = join_all(requests.iter().map(|request| client.send(request, Duration::from_secs(10)))).await;
        assert_eq!(answers, expected);
    });
    assert!(entries.len() <= 4 && entries.iter().sum::<usize>() == PARTITIONS / 3, "{entries:?}");
}

#[test]
fn the_first_sweeps_of_the_partitions_are_spread_over_their_interval() {
    run(None, async |simulation| {
        enable_tier(simulation.clone()).await;
        let listings = || -> u64 {
            let brokers = simulation.running().into_iter().filter_map(|node| node.broker());
            let requests = brokers.flat_map(|broker| broker.remote.sample().requests);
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
