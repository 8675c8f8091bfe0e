//! Scripted runs of three nodes, each with a data directory and two further disks. The rules of all runs check the records.

mod lost_caches;

use super::Layout;
use crate::clients::connection::Client;
use crate::disk::SimDisk;
use crate::node::mount_point::path_of;
use crate::rng::Rng;
use crate::rt::SIMULATION;
use crate::scenario::Scenario;
use crate::script;
use crate::simulation::Simulation;
use chronik_config::Millis;
use chronik_core::disks::DiskState;
use chronik_core::ids::{LogId, NodeId, TopicId};
use chronik_core::metadata::controller::{self, NewTopic};
use chronik_core::metadata::{Image, Partition};
use chronik_storage_segment::disk::Disk;
use std::cell::Cell;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

mod quarantine;

const THREE_DISKS: Layout = Layout { further: 2, lists_data_dir: true, adds_last: false };
/// The node whose disks have faults.
const NODE: NodeId = NodeId(1);
const OTHERS: [NodeId; 2] = [NodeId(2), NodeId(3)];
const ALL: [NodeId; 3] = [NODE, OTHERS[0], OTHERS[1]];
/// Several times the wait before a refill.
const LONG: Duration = Duration::from_secs(10);
const WAIT_MAX: Duration = Duration::from_secs(40);

/// A cluster with a producer.
struct Script {
    simulation: Rc<Simulation>,
    client: Client,
    batches: Cell<u64>,
}

fn run<T: 'static>(steps: impl AsyncFnOnce(Script) -> T + 'static) -> T {
    run_with(|_| {}, steps)
}

fn run_with<T: 'static>(change: impl FnOnce(&mut Scenario), steps: impl AsyncFnOnce(Script) -> T + 'static) -> T {
    let set_up = |scenario: &mut Scenario| {
        scenario.node.several_disks.fix(THREE_DISKS);
        scenario.node.tiny_bytes = None;
        scenario.unsynced = false;
        change(scenario);
    };
    script::run_with(set_up, async move |simulation| {
        let script = Script { client: Client::new(simulation.clone()), simulation, batches: Cell::new(0) };
        for node in ALL {
            script.until_settled(node).await;
        }
        steps(script).await
    })
}

impl Script {
    async fn sleep(&self, span: Duration) {
        self.simulation.sim.sleep(SIMULATION, span).await;
    }

    async fn until(&self, what: &str, is_so: impl Fn() -> bool) {
        let end = self.simulation.sim.elapsed() + WAIT_MAX;
        while !is_so() {
            assert!(self.simulation.sim.elapsed() < end, "{what}: {:#?}", self.simulation.disk_reports(NODE));
            self.sleep(Duration::from_millis(20)).await;
        }
    }

    async fn until_settled(&self, node: NodeId) {
        let serves = || !self.simulation.disk_reports(node).is_empty();
        self.until("the disks are settled", || serves() && self.simulation.unsettled_disk(node).is_none()).await;
    }

    async fn until_disk_is(&self, index: usize, state: DiskState) {
        self.until(state.word(), || self.simulation.disk_state(NODE, index) == Some(state)).await;
    }

    async fn until_in_sync(&self, log: LogId) {
        self.until("all replicas are in sync", || self.state(log).isr.len() == self.state(log).replicas.len()).await;
    }

    fn state(&self, log: LogId) -> Partition {
        self.simulation.image().and_then(|image| image.partition(log.topic, log.partition).cloned()).expect("it exists")
    }

    fn path_of(&self, log: LogId) -> Option<String> {
        Some(self.simulation.node(NODE)?.broker()?.replicas.disks.path_of(log))
    }

    /// The number of the node's own, mounted disks that have the log.
    fn copies(&self, log: LogId) -> usize {
        let mut count = 0;
        let has_log = |disk: &SimDisk| disk.entries(Path::new(&log.to_string())).is_ok();
        self.simulation.with_disks(NODE, |disks| count = disks.of_records().filter(has_log).count());
        count
    }

    /// Creates a topic with one partition and some records. The first replica leads.
    async fn create(&self, name: &str, replicas: &[NodeId]) -> LogId {
        let topic = NewTopic { assignments: vec![(0, replicas.to_vec())], ..NewTopic::with_defaults(name) };
        let id = || Some(self.simulation.image()?.topic(name)?.id);
        while id().is_none() {
            if let Some(node) = self.simulation.controller() {
                let mut ids = self.simulation.sim.roll(Rng::fork);
                let topics = [topic.clone()];
                let create = move |image: &Image| controller::create_topics(image, &topics, || TopicId(ids.identity()));
                self.simulation.decide(&node, create, drop);
            }
            self.sleep(Duration::from_millis(200)).await;
        }
        let log = LogId { topic: id().expect("it was created"), partition: 0 };
        self.write(log, 10).await;
        log
    }

    /// The same, with the replica of [`NODE`] on this further disk.
    async fn create_on(&self, index: usize, name: &str, replicas: &[NodeId]) -> LogId {
        let log = self.create(name, replicas).await;
        assert!(self.simulation.move_replica(NODE, log, &path_of(index)).await);
        self.until("the replica has moved", || self.path_of(log) == Some(path_of(index))).await;
        self.until_settled(NODE).await;
        log
    }

    async fn try_write(&self, log: LogId) -> bool {
        self.batches.set(self.batches.get() + 1);
        let state = self.state(log);
        let leader = state.leader.unwrap_or(state.replicas[0]);
        self.simulation.store_one(&self.client, leader, log, self.batches.get(), -1).await
    }

    async fn write(&self, log: LogId, batches: usize) {
        let end = self.simulation.sim.elapsed() + WAIT_MAX;
        for _ in 0..batches {
            while !self.try_write(log).await {
                assert!(self.simulation.sim.elapsed() < end, "no write is accepted: {}", self.simulation.stands(log));
                self.sleep(Duration::from_millis(100)).await;
            }
        }
    }

    async fn restart(&self) {
        self.simulation.end(NODE, true, false, false);
        self.simulation.start(NODE);
        self.until("the node serves", || !self.simulation.disk_reports(NODE).is_empty()).await;
    }

    fn cut_for_records(&self, node: NodeId) {
        for other in ALL.into_iter().filter(|other| *other != node) {
            self.simulation.net.cut_for_records(node, other);
            self.simulation.net.cut_for_records(other, node);
        }
    }
}

#[test]
fn an_only_copy_survives_a_power_cut_at_each_call_of_a_move() {
    /// More would exceed the time of a script.
    const CUTS_OF_A_RUN: u64 = 5;
    let mut first = 0;
    let cut_from = |first: u64| {
        run(async move |script| {
            let log = script.create("only", &[NODE]).await;
            for calls in first..first + CUTS_OF_A_RUN {
                let to = path_of(usize::from(script.path_of(log) == Some(path_of(0))));
                let moves = || script.path_of(log).as_ref() != Some(&to) || script.copies(log) > 1;
                let cut = script.simulation.cut_power_after_calls(NODE, calls, moves);
                let (is_cut, _) = futures::future::join(cut, script.simulation.move_replica(NODE, log, &to)).await;
                if !is_cut {
                    assert!(!moves(), "the move has not ended");
                    return false;
                }
                script.simulation.start(NODE);
                script.write(log, 1).await;
                script.until_settled(NODE).await;
                assert_eq!(script.copies(log), 1);
            }
            true
        })
    };
    while cut_from(first) {
        first += CUTS_OF_A_RUN;
    }
    assert!(first >= 2 * CUTS_OF_A_RUN, "a move has more calls than {first}");
}

#[test]
fn an_only_copy_gets_no_empty_log_while_its_disk_is_absent() {
    run(async |script| {
        let log = script.create_on(0, "only", &[NODE]).await;
        script.simulation.pull_disk(NODE, 0);
        for is_restarted in [false, true] {
            if is_restarted {
                script.restart().await;
            }
            script.sleep(LONG).await;
            assert!(!script.try_write(log).await);
            assert_eq!(script.copies(log), 0);
        }
        let refused = script.simulation.order(NODE, async |disks| disks.forget(&path_of(0), false).await).await;
        assert!(matches!(&refused, Some(Err(why)) if why.contains("only-0")), "{refused:?}");
        script.simulation.mount_point(NODE, 0).put_back();
        script.write(log, 1).await;
    });
}

#[test]
fn an_older_copy_from_the_same_run_is_not_served() {
    run(async |script| {
        let log = script.create_on(0, "only", &[NODE]).await;
        let older = script.simulation.outdated_copy(NODE, 0).await.expect("the counter rises");
        script.write(log, 10).await;
        script.simulation.pull_disk(NODE, 0);
        assert!(script.simulation.await_offline(NODE, &[0]).await);
        script.simulation.mount_point(NODE, 0).mount_wrong(older);
        script.until_disk_is(0, DiskState::OlderCopy).await;
        script.restart().await;
        script.sleep(LONG).await;
        assert_eq!(script.simulation.disk_state(NODE, 0), Some(DiskState::OlderCopy));
        assert!(!script.try_write(log).await);
        script.simulation.mount_point(NODE, 0).put_back();
        script.write(log, 1).await;
    });
}

#[test]
fn a_disk_that_is_mounted_again_between_two_tests_gets_a_new_engine() {
    run(async |script| {
        let log = script.create_on(0, "only", &[NODE]).await;
        script.simulation.pull_disk(NODE, 0);
        script.simulation.mount_point(NODE, 0).put_back();
        script.write(log, 1).await;
    });
}

#[test]
fn a_disk_of_another_node_is_not_used() {
    run(async |script| {
        let log = script.create_on(0, "shared", &ALL).await;
        let foreign = script.simulation.mount_point(OTHERS[0], 0).own_disk().expect("it is mounted").if_killed();
        script.simulation.pull_disk(NODE, 0);
        assert!(script.simulation.await_offline(NODE, &[0]).await);
        script.simulation.mount_point(NODE, 0).mount_wrong(foreign);
        script.until_disk_is(0, DiskState::Foreign).await;
        script.restart().await;
        script.until_disk_is(0, DiskState::Foreign).await;
        script.write(log, 1).await;
    });
}

#[test]
fn a_disk_that_fails_hangs_or_fills_affects_only_its_replicas() {
    let faults: [fn(&Simulation); 4] = [
        |simulation| simulation.mount_point(NODE, 0).set_fails(true),
        |simulation| simulation.mount_point(NODE, 0).set_hangs(true),
        |simulation| simulation.mount_point(NODE, 0).own_disk().expect("it is mounted").set_full(true),
        |simulation| simulation.pull_disk(NODE, 0),
    ];
    for fault in faults {
        run(async move |script| {
            let affected = script.create_on(0, "affected", &ALL).await;
            let spared = script.create_on(1, "spared", &ALL).await;
            let before = script.state(spared);
            assert_eq!(script.state(affected).leader, Some(NODE));
            fault(&script.simulation);
            let others = async {
                let end = script.simulation.sim.elapsed() + LONG;
                while script.simulation.sim.elapsed() < end {
                    assert!(script.try_write(spared).await, "{}", script.simulation.stands(spared));
                    script.sleep(Duration::from_millis(200)).await;
                }
            };
            // The requests of one connection wait for each other.
            let client = Client::new(script.simulation.clone());
            let second = Script { simulation: script.simulation.clone(), client, batches: Cell::new(0) };
            futures::future::join(second.write(affected, 50), others).await;
            assert_eq!(script.state(spared), before);
        });
    }
}

#[test]
fn a_returning_log_stays_until_the_new_copy_is_in_sync() {
    run(async |script| {
        let log = script.create_on(0, "refilled", &[OTHERS[0], OTHERS[1], NODE]).await;
        script.cut_for_records(NODE);
        script.simulation.pull_disk(NODE, 0);
        script.write(log, 10).await;
        script.until("the refill has begun", || script.copies(log) == 1).await;
        script.simulation.mount_point(NODE, 0).put_back();
        script.until_disk_is(0, DiskState::Online).await;
        script.sleep(LONG).await;
        assert_eq!(script.copies(log), 2);

        script.simulation.net.mend_all();
        script.until_in_sync(log).await;
        script.until_settled(NODE).await;
        assert_eq!(script.copies(log), 1);
    });
}

#[test]
fn a_replica_is_refilled_beside_its_older_copy_if_no_other_disk_takes_it() {
    const ONE_DISK: Layout = Layout { further: 1, lists_data_dir: false, adds_last: false };
    run_with(
        |scenario| scenario.node.several_disks.fix(ONE_DISK),
        async |script| {
            let log = script.create("refilled", &[OTHERS[0], OTHERS[1], NODE]).await;
            let older = script.simulation.outdated_copy(NODE, 0).await.expect("the counter rises");
            script.write(log, 10).await;
            script.simulation.destroy_disk(NODE, 0, older);
            assert!(script.simulation.await_offline(NODE, &[0]).await);
            script.simulation.mount_point(NODE, 0).put_back();
            script.until_disk_is(0, DiskState::OlderCopy).await;
            script.write(log, 10).await;
            assert!(!script.state(log).isr.contains(&NODE));

            script.simulation.replace_disk(NODE, 0).await;
            script.until_in_sync(log).await;
        },
    );
}

#[test]
fn a_redundant_stale_copy_is_deleted_on_a_full_disk_also_before_its_replica_is_in_sync() {
    run(async |script| {
        let log = script.create_on(0, "refilled", &[OTHERS[0], OTHERS[1], NODE]).await;
        let only = script.create_on(0, "only", &[NODE]).await;
        script.cut_for_records(NODE);
        script.simulation.pull_disk(NODE, 0);
        script.write(log, 10).await;
        script.until("the refill has begun", || script.copies(log) == 1).await;
        script.simulation.mount_point(NODE, 0).put_back();
        script.write(only, 1).await;
        assert_eq!(script.copies(log), 2);

        script.simulation.mount_point(NODE, 0).own_disk().expect("it is mounted").set_full(true);
        while script.try_write(only).await {}
        script.until("the spare is deleted", || script.copies(log) == 1).await;
        assert!(!script.state(log).isr.contains(&NODE));
        script.simulation.net.mend_all();
    });
}

#[test]
fn a_replica_is_not_refilled_before_the_waiting_time() {
    run_with(
        |scenario| scenario.node.several_disks.refill_after = Millis(25_000),
        async |script| {
            let log = script.create_on(0, "waiting", &ALL).await;
            script.simulation.pull_disk(NODE, 0);
            script.write(log, 10).await;
            script.sleep(LONG).await;
            assert_eq!(script.copies(log), 0);
            script.until("the refill has begun", || script.copies(log) == 1).await;
            script.until_in_sync(log).await;
        },
    );
}

#[test]
fn an_eligible_replica_leaves_the_sets_before_it_gets_an_empty_log() {
    run(async |script| {
        let [leader, behind] = OTHERS;
        let log = script.create_on(0, "eligible", &[leader, NODE, behind]).await;
        script.cut_for_records(behind);
        script.write(log, 10).await;
        script.simulation.pull_disk(NODE, 0);
        script.until("the replica is eligible", || script.state(log).elr.contains(&NODE)).await;
        // So that it cannot return to the sets.
        script.cut_for_records(NODE);
        script.until("the refill has begun", || script.copies(log) == 1).await;
        assert!(!script.state(log).depends_on(NODE), "{:?}", script.state(log));
        script.simulation.net.mend_all();
        script.until_in_sync(log).await;
    });
}

#[test]
fn the_only_other_replica_is_refilled_although_the_partition_needs_it() {
    run(async |script| {
        let log = script.create_on(0, "two", &[OTHERS[0], NODE]).await;
        script.simulation.destroy_disk(NODE, 0, SimDisk::default());
        // With `min.insync.replicas=2`, no write is accepted before that.
        script.write(log, 1).await;
        script.until_in_sync(log).await;
    });
}

#[test]
fn a_node_balances_its_disks_when_it_gets_another_one() {
    let set_up = |scenario: &mut Scenario| {
        scenario.node.several_disks.fix(Layout { further: 1, lists_data_dir: true, adds_last: true });
        scenario.node.several_disks.is_balanced = true;
    };
    run_with(set_up, async |script| {
        let mut logs = Vec::new();
        for number in 0..6 {
            let log = script.create(&format!("topic-{number}"), &[NODE]).await;
            script.write(log, 30).await;
            logs.push(log);
        }
        script.simulation.set_configured(NODE, 0, true);
        let on = |path: &str| logs.iter().filter(|log| script.path_of(**log).is_some_and(|it| it == path)).count();
        script.until("replicas have moved", || on(&path_of(0)) >= 2).await;
        script.sleep(LONG).await;
        script.until_settled(NODE).await;
        let settled = Vec::from_iter(logs.iter().map(|log| script.path_of(*log)));
        script.sleep(LONG).await;
        assert_eq!(Vec::from_iter(logs.iter().map(|log| script.path_of(*log))), settled, "replicas keep moving");
    });
}
