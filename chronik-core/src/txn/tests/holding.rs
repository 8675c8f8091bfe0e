//! Requests that meet a change in progress.

use super::*;
use crate::txn::held::HELD_MAX;

impl Simulation {
    /// A transaction whose commit is stored, and whose markers are not written. Returns the producer's next identity.
    fn committing(version: i16) -> (Self, Identity) {
        let mut sim = Self::new();
        let producer = sim.initialise(None, 7).expect("a new producer");
        assert!(sim.add(producer, version, &[("t", 0)]).is_ok());
        let next = sim.end(producer, version, Decision::Commit).expect("it is committed");
        (sim, if version == 2 { next } else { producer })
    }

    fn send_add(&mut self, producer: Identity, version: i16, partition: i32, key: &'static str) {
        self.coordinator.add(self.now(), ID, producer, partitions(&[("t", partition)]), version, key);
        self.collect();
    }

    fn send_end(&mut self, producer: Identity, client_version: i16, decision: Decision, key: &'static str) {
        self.coordinator.end(self.now(), ID, EndRequest { producer, decision, client_version }, None, key);
        self.collect();
    }

    fn send_initialise(&mut self, key: &'static str) {
        self.coordinator.initialise(self.now(), ID, 60_000, None, None, key);
        self.collect();
    }

    /// Reports the markers as written, and commits nothing.
    fn report_markers(&mut self) {
        let Markers { number, partitions, .. } = self.actions.remove(0);
        self.coordinator.markers_written(self.now(), ID, number, &partitions);
        self.collect();
    }

    fn answers(&mut self) -> Vec<(&'static str, Reply)> {
        std::mem::take(&mut self.replies).into_iter().collect()
    }
}

#[test]
fn additions_are_held_until_the_markers_are_written_and_stored_with_the_completion() {
    for version in [0, 2] {
        let (mut sim, producer) = Simulation::committing(version);
        sim.send_add(producer, version, 1, "a");
        sim.send_add(producer, version, 2, "b");
        assert_eq!((sim.answers(), sim.log.appended.len()), (vec![], 0));
        sim.report_markers();
        assert_eq!((sim.answers(), sim.log.appended.len()), (vec![], 3), "no record waits for the one before");
        sim.commit_one();
        assert_eq!((sim.answers(), sim.state()), (vec![], Some(State::CompleteCommit)));
        sim.commit_writes();
        assert_eq!(sim.answers(), [("a", Ok(producer)), ("b", Ok(producer))]);
        assert_eq!(sim.coordinator.partitions(ID), Some(&partitions(&[("t", 1), ("t", 2)])));
        assert_eq!(state(&sim.coordinator), state(&sim.rebuilt().coordinator));
    }
}

#[test]
fn a_repeated_addition_is_answered_only_when_the_first_is_stored() {
    for is_stored in [true, false] {
        let mut sim = Simulation::new();
        let producer = sim.initialise(None, 7).expect("a new producer");
        sim.send_add(producer, 2, 0, "a");
        sim.send_add(producer, 2, 0, "b");
        assert_eq!((sim.answers(), sim.log.appended.len()), (vec![], 1));
        if is_stored {
            sim.commit_writes()
        } else {
            sim.fail_writes()
        }
        let answer = if is_stored { Ok(producer) } else { Err(TransactionError::NotAvailable) };
        assert_eq!(sim.answers(), [("a", answer), ("b", answer)]);
    }
}

#[test]
fn a_new_producer_is_answered_when_the_former_transaction_is_aborted() {
    for version in [0, 2] {
        let mut sim = Simulation::new();
        let former = sim.initialise(None, 7).expect("a new producer");
        sim.send_add(former, version, 0, "before");
        sim.send_initialise("new");
        sim.send_add(former, version, 1, "overtakes");
        sim.commit_writes();
        assert_eq!((sim.answers(), sim.state()), (vec![("before", Ok(former))], Some(State::PrepareAbort)));
        assert_eq!(sim.write_markers()[0].partitions, partitions(&[("t", 0)]));
        assert_eq!(sim.answers(), [("new", Ok(identity(7, 2))), ("overtakes", Err(TransactionError::Fenced))]);
    }
}

#[test]
fn the_end_of_a_transaction_is_held_only_with_v2() {
    let (mut sim, producer) = Simulation::committing(2);
    sim.send_end(identity(7, 0), 2, Decision::Commit, "a repeated one");
    sim.send_end(producer, 2, Decision::Abort, "the next one");
    assert_eq!(sim.answers(), []);
    sim.write_markers();
    assert_eq!(sim.answers(), [("a repeated one", Ok(producer)), ("the next one", Ok(identity(7, 2)))]);

    let (mut sim, producer) = Simulation::committing(0);
    sim.send_add(producer, 0, 1, "add");
    sim.send_end(producer, 0, Decision::Commit, "late copy");
    assert_eq!(sim.answers(), [("late copy", Err(TransactionError::Concurrent))]);
    sim.write_markers();
    assert_eq!((sim.answers(), sim.state()), (vec![("add", Ok(producer))], Some(State::Ongoing)));
}

#[test]
fn each_request_is_held_for_a_limited_time() {
    let (mut sim, producer) = Simulation::committing(2);
    sim.send_add(producer, 2, 1, "a");
    sim.pass(HOLD_MS - 1);
    sim.send_add(producer, 2, 2, "b");
    assert_eq!(sim.answers(), []);
    sim.pass(HOLD_MS - 1);
    assert_eq!(sim.answers(), [("a", Err(TransactionError::Concurrent))]);
    sim.write_markers();
    assert_eq!(sim.answers(), [("b", Ok(producer))]);
    assert_eq!(sim.coordinator.partitions(ID), Some(&partitions(&[("t", 2)])));
}

#[test]
fn the_number_of_held_requests_is_limited() {
    let (mut sim, producer) = Simulation::committing(2);
    (0..HELD_MAX).for_each(|_| sim.send_add(producer, 2, 1, "held"));
    sim.send_add(producer, 2, 1, "too many");
    assert_eq!(sim.answers(), [("too many", Err(TransactionError::Concurrent))]);
    sim.write_markers();
    assert_eq!(sim.answers(), [("held", Ok(producer))]);
}

#[test]
fn an_addition_replaces_an_unconfirmed_completion() {
    let (mut sim, producer) = Simulation::committing(2);
    sim.send_add(producer, 2, 1, "add");
    sim.report_markers();
    let (completion, ..) = sim.log.appended.pop_front().expect("it is pending");
    sim.coordinator.unconfirmed(completion, sim.now());
    assert_eq!(sim.take("add"), Ok(producer));
    assert_eq!(sim.coordinator.partitions(ID), Some(&partitions(&[("t", 1)])));
    sim.pass_and_commit(59_999);
    assert_eq!(sim.state(), Some(State::Ongoing), "it has its whole time");
    sim.pass_and_commit(1);
    assert_eq!(sim.state(), Some(State::PrepareAbort));
}

#[test]
fn a_transaction_is_completed_after_its_completion_and_an_addition_have_failed() {
    let (mut sim, producer) = Simulation::committing(2);
    sim.send_add(producer, 2, 1, "add");
    sim.report_markers();
    sim.fail_writes();
    assert_eq!(sim.answers(), [("add", Err(TransactionError::NotAvailable))]);
    assert_eq!(sim.state(), Some(State::PrepareCommit));
    sim.pass_and_commit(1_000);
    assert_eq!(sim.state(), Some(State::CompleteCommit));
}
