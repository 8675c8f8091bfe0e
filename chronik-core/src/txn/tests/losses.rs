//! Outdated states, and the outcomes of open transactions.

use super::*;
use crate::txn::resolution::{OpenTransaction, Outcome, Start};

const T0: &[(&str, i32)] = &[("t", 0)];

fn start(offset: i64) -> Start {
    Start { leader_epoch: 3, offset }
}

impl Simulation {
    /// Its producer is 7 in epoch 0, and has written to the partition from offset 10 on.
    fn with_transaction(version: i16) -> Self {
        let mut sim = Self::new();
        sim.initialise(None, 7).expect("new");
        sim.add(identity(7, 0), version, T0).expect("added");
        for offset in [10, 4].into_iter().filter(|_| version < 2) {
            sim.coordinator.record_partition_start(ID, "t", 0, start(offset));
        }
        sim
    }

    fn after_loss(&self) -> Self {
        let mut sim = Self { now_ms: self.now_ms, log: self.log.clone(), ..Self::new() };
        sim.coordinator.replay_before_loss(true);
        replay(&mut sim.coordinator, &self.log.records);
        sim.coordinator.loaded(sim.now());
        sim.commit_writes();
        sim
    }

    fn outcome(&mut self, producer: Identity, is_reopened: bool) -> Option<Outcome> {
        let (producer, epoch) = (producer.producer.0, producer.epoch);
        let open = OpenTransaction { topic: "t".into(), partition: 0, producer, epoch, is_reopened };
        let outcome = self.coordinator.resolve(self.now(), &[open]).remove(0);
        self.commit_writes();
        outcome
    }
}

#[test]
fn after_a_loss_producers_are_fenced_and_the_next_one_gets_a_new_id() {
    for version in [0, 2] {
        let mut sim = Simulation::with_transaction(version).after_loss();
        for producer in [identity(7, 0), identity(7, 5)] {
            assert_eq!(sim.add(producer, version, T0), Err(TransactionError::Fenced));
            assert_eq!(sim.end(producer, version, Decision::Commit), Err(TransactionError::Fenced));
            assert_eq!(sim.initialise(Some(producer), 8), Err(TransactionError::Fenced));
        }
        assert_eq!(sim.initialise(None, 8), Err(TransactionError::Concurrent));
        // The next coordinator reads the abort in a later epoch than that of the loss.
        let mut sim = sim.rebuilt();
        assert_eq!(sim.outcome(identity(7, 0), false), Some(Outcome::Unknown));
        assert!(matches!(&sim.write_markers()[..], [Markers { is_outdated: true, .. }]));
        assert_eq!(sim.initialise(None, 8), Ok(identity(8, 0)));
        assert_eq!(sim.outcome(identity(7, 0), false), None);
        assert_eq!(sim.outcome(identity(8, 0), false), Some(Outcome::Unaffected));
    }
}

#[test]
fn with_v1_a_commit_is_proved_only_for_its_start() {
    let mut sim = Simulation::with_transaction(0);
    sim.end(identity(7, 0), 0, Decision::Commit).expect("committed");
    let proof = Some(Outcome::Ended { commits: true, start: Some(start(10)) });
    assert_eq!(sim.after_loss().outcome(identity(7, 0), false), proof);
    sim.write_markers();
    assert_eq!(sim.rebuilt().outcome(identity(7, 0), true), proof);

    // The next one has added the partition, and has not written to it. A verification of the former one arrives late.
    sim.add(identity(7, 0), 0, T0).expect("added");
    sim.coordinator.record_partition_start(ID, "t", 0, start(10));
    sim.end(identity(7, 0), 0, Decision::Commit).expect("committed");
    assert_eq!(sim.outcome(identity(7, 0), true), Some(Outcome::Unknown));
}

#[test]
fn a_stored_start_proves_a_commit_at_the_next_coordinator() {
    let mut sim = Simulation::with_transaction(0);
    sim.coordinator.store_starts(sim.now(), ID, identity(7, 0), "starts");
    sim.take("starts").expect("stored");
    let mut sim = sim.rebuilt();
    sim.add(identity(7, 0), 0, &[("u", 0)]).expect("added");
    sim.end(identity(7, 0), 0, Decision::Commit).expect("committed");
    assert_eq!(sim.outcome(identity(7, 0), true), Some(Outcome::Ended { commits: true, start: Some(start(10)) }));
}

#[test]
fn a_loss_in_one_of_its_partitions_aborts_an_ongoing_transaction() {
    for (lost, error) in [(("t", 1), None), (("t", 0), Some(TransactionError::Fenced))] {
        let mut sim = Simulation::with_transaction(0);
        sim.coordinator.abort_after_loss(sim.now(), &partitions(&[lost]));
        sim.commit_writes();
        assert_eq!(sim.end(identity(7, 0), 0, Decision::Commit).err(), error);
    }
}

#[test]
fn a_loss_aborts_a_transaction_whose_record_is_pending() {
    let mut sim = Simulation::with_transaction(0);
    sim.coordinator.add(sim.now(), ID, identity(7, 0), partitions(&[("t", 1)]), 0, "add");
    sim.coordinator.abort_after_loss(sim.now(), &partitions(T0));
    sim.commit_writes();
    assert_eq!(sim.end(identity(7, 0), 0, Decision::Commit), Err(TransactionError::Fenced));
    sim.write_markers();
    let next = sim.initialise(None, 8).expect("a new epoch");
    sim.add(next, 0, T0).expect("added");
    sim.end(next, 0, Decision::Commit).expect("committed");
}

#[test]
fn with_v2_only_the_outcome_of_the_last_epoch_is_known() {
    let mut sim = Simulation::with_transaction(2);
    for (epoch, decision) in [(0, Decision::Abort), (1, Decision::Commit)] {
        sim.add(identity(7, epoch), 2, T0).expect("added");
        sim.end(identity(7, epoch), 2, decision).expect("ended");
        sim.write_markers();
        let ended = Outcome::Ended { commits: decision == Decision::Commit, start: None };
        assert_eq!(sim.rebuilt().outcome(identity(7, epoch), true), Some(ended));
    }
    assert_eq!(sim.outcome(identity(7, 0), true), Some(Outcome::Unknown));
}

#[test]
fn an_ongoing_transaction_cannot_commit_after_its_partition_has_lost_records() {
    for (version, start) in [(0, Some(start(10))), (2, None)] {
        let mut sim = Simulation::with_transaction(version);
        assert_eq!(sim.outcome(identity(7, 0), false), Some(Outcome::Unaffected));
        assert_eq!(sim.outcome(identity(7, 0), true), Some(Outcome::Pending));
        assert_eq!(sim.outcome(identity(7, 0), true), Some(Outcome::Ended { commits: false, start }));
        sim.write_markers();
        assert_eq!(sim.end(identity(7, 0), version, Decision::Commit), Err(TransactionError::Fenced));
    }
}
