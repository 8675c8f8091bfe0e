//! An operator accepts a loss while transactional producers run, with and without KIP-890.
//!
//! One node stops, and the others continue. Then they lose their logs of some topics, and the operator elects the node that is
//! behind. The [ledger](crate::clients::ledger) has the rules.

use crate::clients::transactions::{LEDGER, PARTITIONS};
use crate::rt::SIMULATION;
use crate::script;
use crate::simulation::Simulation;
use chronik_core::ids::{LogId, NodeId};
use chronik_core::names::{CONSUMER_OFFSETS, TRANSACTION_STATE};
use chronik_core::problems::Kind;
use std::rc::Rc;
use std::time::Duration;

const IDS: usize = 6;
const BEHIND: NodeId = NodeId(3);
const OTHERS: [NodeId; 2] = [NodeId(1), NodeId(2)];

impl Simulation {
    async fn pass_ms(&self, ms: u64) {
        self.sim.sleep(SIMULATION, Duration::from_millis(ms)).await;
    }

    async fn pass_until(&self, is_so: impl Fn() -> bool) {
        while !is_so() {
            self.pass_ms(50).await;
        }
    }

    fn logs_of_topics(&self, topics: &[&str]) -> Vec<LogId> {
        let image = self.image().expect("a node runs");
        let topics = topics.iter().map(|name| image.topic(name).expect("it is in use"));
        topics
            .flat_map(|it| (0..).zip(&it.partitions).map(|(partition, _)| LogId { topic: it.id, partition }))
            .collect()
    }

    /// The high watermark of a leader that has no open transaction.
    fn stable_end(&self, log: LogId) -> Option<chronik_core::ids::Offset> {
        let leader = self.image()?.partition(log.topic, log.partition)?.leader?;
        let status = self.node(leader)?.broker()?.replicas.partitions.get(log.topic, log.partition)?.status();
        (status.leads && status.last_stable_offset == status.log_end).then_some(status.log_end)
    }

    fn reports_of_aborts(&self) -> usize {
        let brokers = self.running().into_iter().filter_map(|node| node.broker());
        brokers.flat_map(|it| it.findings().problems(it.node)).filter(|it| it.kind == Kind::RecordsLost).count()
    }

    /// Returns the number of nodes that report transactions with a lost outcome.
    async fn lose(self: Rc<Self>, topics: &[&str], stops_after_ms: u64) -> usize {
        self.rules.borrow_mut().ignore_logs();
        let topic = self.create_kept(LEDGER, PARTITIONS, &[("min.insync.replicas", "2")]).await;
        for number in 0..IDS {
            self.sim.spawn(SIMULATION, self.clone().transact(number, LogId { topic, partition: 0 }));
        }
        self.pass_until(|| self.ledger.borrow().commits_after(0) >= 20).await;
        self.pass_ms(stops_after_ms).await;
        self.end(BEHIND, true, false, true);
        // The transactions that are open in its logs.
        self.ledger.borrow_mut().aborts_all = true;
        self.pass_ms(4_000).await;
        self.ledger.borrow_mut().aborts_all = false;
        let before = self.ledger.borrow().commits_after(0);
        self.pass_until(|| self.ledger.borrow().commits_after(0) >= before + 20).await;

        let lost = self.logs_of_topics(topics);
        for node in OTHERS {
            self.end(node, true, false, true);
            self.with_disks(node, |disks| {
                disks.of_records().for_each(|disk| lost.iter().for_each(|log| disk.throw_away(&log.to_string())));
            });
        }
        let last = self.ledger.borrow_mut().accept_loss();
        self.ids().into_iter().for_each(|node| self.start(node));
        self.pass_until(|| self.controller().is_some()).await;
        for topic in topics {
            self.configure(Some(topic), "unclean.leader.election.enable", Some("true".into()));
        }
        self.pass_until(|| self.ledger.borrow().commits_after(last) >= 40).await;
        let image = self.image().expect("all nodes run");
        for state in lost.iter().map(|log| image.partition(log.topic, log.partition)) {
            assert!(state.is_some_and(|it| it.unclean_epoch.is_some()), "{state:?}");
        }

        self.is_ending.set(true);
        self.pass_until(|| self.ledger.borrow().writing == 0).await;
        for log in self.logs_of_topics(&[LEDGER, CONSUMER_OFFSETS]) {
            self.pass_until(|| self.stable_end(log).is_some()).await;
        }
        self.begin_reading_ledger(topic);
        for log in self.logs_of_topics(&[LEDGER]) {
            let position = || self.ledger.borrow().positions.get(&log.partition).copied();
            self.pass_until(|| self.stable_end(log).is_some_and(|end| position() >= Some(end))).await;
        }
        assert_eq!(self.ledger.borrow().wrong(), None, "the node has stopped after {stops_after_ms} ms");
        self.reports_of_aborts()
    }
}

/// Returns the reports of all runs.
fn lose(topics: &'static [&'static str]) -> usize {
    let run = |stops_after_ms| {
        let set_up = |scenario: &mut crate::scenario::Scenario| {
            (scenario.unsynced, scenario.node.tiny_bytes, scenario.node.keeps_all_state_files) = (false, None, true);
            scenario.produce_every = Duration::from_millis(100);
        };
        script::run_with(set_up, async move |simulation| simulation.lose(topics, stops_after_ms).await)
    };
    [0, 130, 270].into_iter().map(run).sum()
}

#[test]
fn lost_markers_publish_no_aborted_records() {
    assert_ne!(lose(&[LEDGER, CONSUMER_OFFSETS]), 0);
}

#[test]
fn after_a_loss_of_the_coordinators_no_transaction_stays_open_and_all_new_records_are_stored() {
    assert_ne!(lose(&[TRANSACTION_STATE]), 0);
}

#[test]
fn partitions_and_coordinators_can_lose_records_together() {
    assert_ne!(lose(&[LEDGER, CONSUMER_OFFSETS, TRANSACTION_STATE]), 0);
}
