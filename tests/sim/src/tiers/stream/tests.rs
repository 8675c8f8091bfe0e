//! A topic that replicates through the store, beside one that does not.

use super::{Stream, StreamFault, is_of_stream};
use crate::clients::connection::Client;
use crate::rt::SIMULATION;
use crate::scenario::Scenario;
use crate::script::{self, TOPIC};
use crate::simulation::Simulation;
use chronik_config::{ByteSize, Millis};
use chronik_core::ids::{LogId, NodeId};
use chronik_core::metadata::topic_config::REPLICATION_VIA;
use chronik_runtime::lock;
use futures::future::join;
use std::rc::Rc;
use std::time::Duration;

/// The interval and the time limit of one request to the store, with some margin.
const ACKNOWLEDGED_WITHIN: Duration = Duration::from_millis(2_800);
/// Less than the interval, so the records cannot have waited for an object.
const OVER_LINK_WITHIN: Duration = Duration::from_millis(200);
const PAUSE: Duration = Duration::from_millis(100);

/// A producer of one partition.
struct Writer {
    simulation: Rc<Simulation>,
    client: Client,
    log: LogId,
    leader: NodeId,
    written: u64,
}

impl Writer {
    fn new(simulation: &Rc<Simulation>, log: LogId) -> Self {
        let image = simulation.image().expect("the topic exists");
        let leader = image.partition(log.topic, log.partition).and_then(|it| it.leader).expect("all nodes run");
        Self { simulation: simulation.clone(), client: Client::new(simulation.clone()), log, leader, written: 0 }
    }

    /// Writes one record after the other with acks=all. Returns the longest time to an acknowledgement.
    async fn write(&mut self, count: u64) -> Duration {
        let sim = &self.simulation.sim;
        let mut longest = Duration::ZERO;
        for _ in 0..count {
            let began = sim.elapsed();
            self.written += 1;
            assert!(self.simulation.store_one(&self.client, self.leader, self.log, self.written, -1).await);
            longest = longest.max(sim.elapsed() - began);
            sim.sleep(SIMULATION, PAUSE).await;
        }
        longest
    }

    /// The bytes that the leader has sent through the store, and whether it reports a failure.
    fn sample(&self) -> (u64, bool) {
        let broker = self.simulation.node(self.leader).and_then(|node| node.broker()).expect("it runs");
        let stream = broker.replicas.remote.sample().stream.expect("it has a store");
        let sent = stream.sent.iter().find(|(way, _)| *way == "store").map_or(0, |(_, bytes)| *bytes);
        (sent, stream.failure.is_some())
    }

    fn partition_epoch(&self) -> Option<i32> {
        Some(self.simulation.image()?.partition(self.log.topic, 0)?.partition_epoch)
    }

    fn objects(&self) -> usize {
        lock(&self.simulation.scenario.node.tiers.model).objects.keys().filter(|key| is_of_stream(key)).count()
    }
}

/// The report of a failure ends this long after the store was used again.
const REPORTED_FOR: Duration = Duration::from_secs(10);

/// The steps get a writer whose records have gone through the store.
fn run(steps: impl AsyncFnOnce(Writer) + 'static) {
    let change = |scenario: &mut Scenario| {
        scenario.node.lag_max = Duration::from_secs(10);
        scenario.node.tiny_bytes = None;
        scenario.node.tiers.stream = Stream {
            is_on: true,
            shares_rack: false,
            has_faults: false,
            interval: Millis(250),
            bytes_min: ByteSize(0),
            memory_bytes: ByteSize(1 << 20),
        };
        lock(&scenario.node.tiers.model).faults = 0;
    };
    script::run_with(change, async move |simulation| {
        simulation.sim.sleep(SIMULATION, Duration::from_secs(5)).await;
        let log = simulation.create_for_script().await;
        simulation.set_config(TOPIC.into(), REPLICATION_VIA, "store");
        simulation.sim.sleep(SIMULATION, Duration::from_secs(1)).await;
        let mut writer = Writer::new(&simulation, log);
        writer.write(3).await;
        assert!(matches!(writer.sample(), (1.., false)), "{:?}", writer.sample());
        steps(writer).await;
    });
}

#[test]
fn no_fault_of_the_store_stops_a_topic_delays_another_or_changes_an_in_sync_set() {
    for fault in StreamFault::ALL {
        run(async move |mut writer| {
            let simulation = writer.simulation.clone();
            // One of them has the same leader.
            let topic = simulation.create_kept("over-link", 3, &[]).await;
            simulation.sim.sleep(SIMULATION, Duration::from_secs(1)).await;
            let image = simulation.image().expect("the topic exists");
            let is_beside = |it: &i32| image.partition(topic, *it).is_some_and(|it| it.leader == Some(writer.leader));
            let partition = (0..3).find(is_beside).expect("each node leads a partition");
            let mut other = Writer::new(&simulation, LogId { topic, partition });
            let epoch = writer.partition_epoch();
            // The failed deletion of an earlier object would also be reported.
            while writer.objects() > 0 {
                simulation.sim.sleep(SIMULATION, PAUSE).await;
            }

            lock(&simulation.scenario.node.tiers.model).stream_fault = Some(fault);
            let (own, of_other) = join(writer.write(10), other.write(30)).await;
            assert!(own < ACKNOWLEDGED_WITHIN && of_other < OVER_LINK_WITHIN, "{fault:?}: {own:?}, {of_other:?}");
            let (sent, is_failing) = writer.sample();
            assert!(is_failing, "{fault:?} is not reported");

            lock(&simulation.scenario.node.tiers.model).stream_fault = None;
            simulation.sim.sleep(SIMULATION, Duration::from_secs(30)).await;
            writer.write(3).await;
            simulation.sim.sleep(SIMULATION, REPORTED_FOR).await;
            assert!(matches!(writer.sample(), (now, false) if now > sent), "{fault:?}: the store is not used again");
            assert_eq!(writer.partition_epoch(), epoch, "{fault:?}");
        });
    }
}

#[test]
fn a_failure_stays_reported_while_no_records_try_the_store() {
    run(async |mut writer| {
        let simulation = writer.simulation.clone();
        lock(&simulation.scenario.node.tiers.model).stream_fault = Some(StreamFault::Refuses);
        writer.write(1).await;
        simulation.sim.sleep(SIMULATION, 3 * REPORTED_FOR).await;
        assert!(writer.sample().1);
    });
}

#[test]
fn the_objects_of_a_node_that_stays_dead_are_deleted() {
    run(async |writer| {
        assert!(writer.objects() > 0);
        writer.simulation.end(writer.leader, false, false, true);
        while writer.objects() > 0 {
            writer.simulation.sim.sleep(SIMULATION, PAUSE).await;
        }
    });
}

/// Each further task or request draws random numbers, so the chosen seeds of other tests would get other runs.
#[test]
fn a_run_with_only_tiered_storage_makes_no_requests_for_replication() {
    let change = |scenario: &mut Scenario| scenario.node.tiers.is_on = true;
    script::run_with(change, async |simulation| {
        simulation.sim.sleep(SIMULATION, Duration::from_secs(20)).await;
        for node in simulation.running() {
            let stream =
                node.broker().and_then(|broker| broker.replicas.remote.sample().stream).expect("it is in a cluster");
            assert_eq!(stream.requests.iter().map(|it| it.requests).sum::<u64>(), 0);
        }
    });
}
