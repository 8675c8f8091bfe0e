//! Tests of the transaction coordinator with a simulated log and clock.

mod early_commits;
mod holding;
mod losses;
mod random;

use super::coordinator::{Coordinator, EndRequest, Markers, Reply, Settings};
use super::early_commits::EARLY_COMMIT_MAX;
use super::held::HOLD_MAX;
use super::records;
use super::state::{Decision, EPOCH_MAX, Partitions, State, Transaction};
use super::transitions::{Identity, TransactionError};
use crate::coordinator::simulation::{self, LogRecord, replay};
use crate::coordinator::{StateMachine, snapshot};
use crate::ids::ProducerId;
use crate::time::Timestamp;
use std::collections::BTreeMap;

const ID: &str = "id";
const HOLD_MS: u64 = HOLD_MAX.as_millis() as u64;

fn settings() -> Settings {
    Settings {
        timeout_ms_max: 900_000,
        expiration_ms: 1_000_000,
        snapshot: snapshot::Settings { log_bytes_min: 3_000, part_bytes: 250 },
    }
}

fn identity(producer: i64, epoch: i16) -> Identity {
    Identity { producer: ProducerId(producer), epoch }
}

fn partitions(all: &[(&str, i32)]) -> Partitions {
    all.iter().copied().collect()
}

type Simulation = simulation::Simulation<Coordinator<&'static str>>;

fn fold(records: &[LogRecord]) -> BTreeMap<String, Transaction> {
    let mut state = BTreeMap::new();
    for record in records {
        let LogRecord::Final((key, value)) = record else { panic!("only groups use transactions") };
        match records::decode(key.clone(), value.clone()).expect("a valid record") {
            (id, Some(transaction)) => drop(state.insert(id, transaction)),
            (id, None) => drop(state.remove(&id)),
        }
    }
    state
}

fn state<K>(coordinator: &Coordinator<K>) -> BTreeMap<String, Transaction> {
    coordinator.iter().map(|(id, one)| (id.to_owned(), one.clone())).collect()
}

fn coordinator<K>() -> Coordinator<K> {
    let mut coordinator = Coordinator::new(settings());
    coordinator.store_last_epochs(true);
    coordinator
}

impl Simulation {
    fn new() -> Self {
        Self::of(coordinator())
    }

    /// The answer to a request. If it is held until markers are written, it is refused after some time.
    fn take(&mut self, key: &'static str) -> Reply {
        self.commit_writes();
        if !self.replies.contains_key(key) {
            self.pass(HOLD_MS);
            assert_eq!(self.replies.get(key), Some(&Err(TransactionError::Concurrent)));
        }
        self.replies.remove(key).expect("an answer")
    }

    fn initialise(&mut self, expected: Option<Identity>, fresh: i64) -> Reply {
        let fresh = self.coordinator.needs_producer_id(ID).then_some(ProducerId(fresh));
        self.coordinator.initialise(self.now(), ID, 60_000, expected, fresh, "initialise");
        self.take("initialise")
    }

    fn add(&mut self, producer: Identity, version: i16, added: &[(&str, i32)]) -> Reply {
        self.coordinator.add(self.now(), ID, producer, partitions(added), version, "add");
        self.take("add")
    }

    fn end(&mut self, producer: Identity, version: i16, decision: Decision) -> Reply {
        let fresh = self.coordinator.needs_producer_id(ID).then_some(ProducerId(99));
        let request = EndRequest { producer, decision, client_version: version };
        self.coordinator.end(self.now(), ID, request, fresh, "end");
        self.take("end")
    }

    /// Writes all markers that were asked for.
    fn write_markers(&mut self) -> Vec<Markers> {
        let markers = std::mem::take(&mut self.actions);
        for Markers { id, number, partitions, .. } in &markers {
            self.coordinator.markers_written(self.now(), id, *number, partitions);
            self.commit_writes();
        }
        markers
    }

    fn pass_and_commit(&mut self, ms: u64) {
        self.pass(ms);
        self.commit_writes();
    }

    fn state(&self) -> Option<State> {
        self.coordinator.get(ID).map(|transaction| transaction.state)
    }

    fn rebuilt(&self) -> Self {
        let mut sim = Self { now_ms: self.now_ms, log: self.log.clone(), ..Self::new() };
        replay(&mut sim.coordinator, &self.log.records);
        sim.coordinator.loaded(sim.now());
        sim.commit_writes();
        sim
    }

    /// Sets the producer's epoch, which takes too many transactions to reach.
    fn with_epoch(epoch: i16) -> Self {
        let mut sim = Self::new();
        let transaction = Transaction { epoch, ..Transaction::new(ProducerId(7), 60_000) };
        sim.log.records.push(LogRecord::Final(records::encode(ID, Some(&transaction))));
        sim.rebuilt()
    }
}

#[test]
fn a_transaction_with_v1_keeps_its_epoch() {
    let mut sim = Simulation::new();
    let producer = sim.initialise(None, 7).expect("a new producer");
    assert_eq!(producer, identity(7, 0));
    assert_eq!(sim.end(producer, 0, Decision::Commit), Err(TransactionError::InvalidState), "there is none");
    assert!(sim.add(producer, 0, &[("t", 0), ("t", 1)]).is_ok());
    assert_eq!(sim.coordinator.verify(ID, producer, "t", 1), Ok(()));
    assert_eq!(sim.coordinator.verify(ID, producer, "t", 2), Err(TransactionError::NotAdded));
    assert_eq!(sim.end(producer, 0, Decision::Commit), Ok(Identity::NONE), "answered before the markers are written");
    assert_eq!(sim.end(producer, 0, Decision::Commit), Err(TransactionError::Concurrent));
    assert_eq!(sim.add(producer, 0, &[("t", 0)]), Err(TransactionError::Concurrent));
    let markers = sim.write_markers();
    assert_eq!((markers.len(), markers[0].producer, markers[0].partitions.len()), (1, producer, 2));
    assert_eq!(sim.state(), Some(State::CompleteCommit));
    assert_eq!(sim.end(producer, 0, Decision::Commit), Ok(Identity::NONE), "repeated");
    assert_eq!(sim.end(producer, 0, Decision::Abort), Err(TransactionError::InvalidState));
}

#[test]
fn a_transaction_with_v2_ends_with_a_new_epoch() {
    let mut sim = Simulation::new();
    let first = sim.initialise(None, 7).expect("a new producer");
    assert!(sim.add(first, 2, &[("t", 0)]).is_ok());
    let second = identity(7, 1);
    assert_eq!(sim.end(first, 2, Decision::Commit), Ok(second));
    assert_eq!(sim.end(first, 2, Decision::Commit), Err(TransactionError::Concurrent));
    assert_eq!(sim.end(second, 2, Decision::Abort), Err(TransactionError::Concurrent), "the next transaction");
    assert_eq!(sim.add(second, 2, &[("t", 0)]), Err(TransactionError::Concurrent));
    assert_eq!(sim.initialise(Some(second), 8), Err(TransactionError::Concurrent));
    assert_eq!(sim.write_markers()[0].producer, second);
    assert_eq!(sim.end(first, 2, Decision::Commit), Ok(second), "a repeated request gets the same answer");
    assert_eq!(sim.end(first, 2, Decision::Abort), Err(TransactionError::InvalidState));
    assert_eq!(sim.end(second, 2, Decision::Commit), Err(TransactionError::Concurrent), "its records may follow");
    sim.pass(EARLY_COMMIT_MAX.as_millis() as u64);
    assert_eq!(sim.end(second, 2, Decision::Commit), Err(TransactionError::InvalidState), "there is none");
    assert_eq!(sim.end(second, 2, Decision::Abort), Ok(identity(7, 2)), "the client may not know");
    assert_eq!(sim.state(), Some(State::CompleteAbort));
    assert_eq!(sim.add(first, 2, &[("t", 0)]), Err(TransactionError::Fenced), "a late request");
}

#[test]
fn a_second_producer_fences_the_first() {
    for (version, late) in [(0, TransactionError::Fenced), (2, TransactionError::Concurrent)] {
        let mut sim = Simulation::new();
        let first = sim.initialise(None, 7).expect("a new producer");
        assert!(sim.add(first, version, &[("t", 0)]).is_ok());
        assert_eq!(sim.initialise(None, 8), Err(TransactionError::Concurrent), "the transaction is aborted first");
        assert_eq!(sim.end(first, version, Decision::Commit), Err(late));
        assert_eq!(sim.initialise(None, 8), Err(TransactionError::Concurrent));
        let markers = sim.write_markers();
        assert_eq!((markers[0].producer, markers[0].decision), (identity(7, 1), Decision::Abort));
        assert_eq!(sim.end(first, version, Decision::Commit), Err(TransactionError::Fenced));
        assert_eq!(sim.initialise(None, 8), Ok(identity(7, 2)));
        assert_eq!(sim.initialise(Some(first), 8), Err(TransactionError::Fenced));
    }
}

#[test]
fn a_producer_can_continue_after_an_error() {
    let mut sim = Simulation::new();
    let first = sim.initialise(None, 7).expect("a new producer");
    assert_eq!(sim.initialise(Some(first), 8), Ok(identity(7, 1)));
    assert_eq!(sim.initialise(Some(first), 8), Ok(identity(7, 1)), "repeated");
    assert_eq!(sim.initialise(None, 8), Ok(identity(7, 2)));
    assert_eq!(sim.initialise(Some(identity(7, 1)), 8), Err(TransactionError::Fenced), "another one has taken over");
    assert_eq!(sim.initialise(Some(identity(3, 2)), 8), Err(TransactionError::Fenced));
    let mut unknown = Simulation::new();
    assert_eq!(unknown.initialise(Some(identity(3, 2)), 8), Ok(identity(8, 0)), "the id has expired");
}

#[test]
fn exhausted_epochs_lead_to_a_new_producer_id() {
    let last = identity(7, EPOCH_MAX - 1);
    assert_eq!(Simulation::with_epoch(last.epoch).initialise(None, 8), Ok(identity(8, 0)));
    let mut sim = Simulation::with_epoch(last.epoch);
    assert_eq!(sim.initialise(Some(last), 8), Ok(identity(8, 0)));
    assert_eq!(sim.initialise(Some(last), 9), Ok(identity(8, 0)), "repeated");
    let mut sim = Simulation::with_epoch(last.epoch);
    assert!(sim.add(last, 2, &[("t", 0)]).is_ok());
    assert_eq!(sim.end(last, 2, Decision::Commit), Ok(identity(99, 0)));
    // The client already uses its new id.
    assert_eq!(sim.add(identity(99, 0), 2, &[("t", 0)]), Err(TransactionError::Concurrent));
    assert_eq!(sim.end(identity(99, 0), 2, Decision::Abort), Err(TransactionError::Concurrent));
    assert_eq!(sim.initialise(Some(identity(99, 0)), 9), Err(TransactionError::Concurrent));
    assert_eq!(sim.write_markers()[0].producer, identity(7, EPOCH_MAX));
    assert_eq!(sim.end(last, 2, Decision::Commit), Ok(identity(99, 0)), "repeated");
    assert_eq!(sim.end(last, 2, Decision::Abort), Err(TransactionError::InvalidState));
    assert!(sim.add(identity(99, 0), 2, &[("t", 0)]).is_ok());
}

#[test]
fn a_repeated_request_for_an_epoch_gets_the_same_answer_from_the_next_coordinator() {
    for (epoch, given) in
        [(3, identity(7, 4)), (EPOCH_MAX - 2, identity(7, EPOCH_MAX - 1)), (EPOCH_MAX - 1, identity(8, 0))]
    {
        let (mut sim, asking) = (Simulation::with_epoch(epoch), Some(identity(7, epoch)));
        assert_eq!(sim.initialise(asking, 8), Ok(given));
        for _ in 0..3 {
            sim = sim.rebuilt();
            assert_eq!(sim.initialise(asking, 9), Ok(given), "epoch {epoch}");
        }
        assert!(sim.initialise(None, 10).is_ok());
        assert_eq!(sim.rebuilt().initialise(asking, 11), Err(TransactionError::Fenced), "another has taken over");
    }
}

#[test]
fn the_last_epoch_is_not_stored_before_its_release_is_finalized() {
    let (mut sim, asking) = (Simulation::with_epoch(3), Some(identity(7, 3)));
    sim.coordinator.store_last_epochs(false);
    assert_eq!([sim.initialise(asking, 8), sim.initialise(asking, 8)], [Ok(identity(7, 4)); 2]);
    assert_eq!(fold(&sim.log.records)[ID].last_epoch, -1);
}

#[test]
fn a_producer_whose_transaction_has_timed_out_never_gets_the_greatest_epoch() {
    let last = identity(7, EPOCH_MAX - 1);
    let mut sim = Simulation::with_epoch(last.epoch);
    assert!(sim.add(last, 2, &[("t", 0)]).is_ok());
    sim.pass_and_commit(60_000);
    sim.write_markers();
    assert_eq!(sim.rebuilt().initialise(Some(last), 8), Err(TransactionError::Fenced));
}

#[test]
fn a_transaction_that_takes_too_long_is_aborted() {
    let mut sim = Simulation::new();
    let producer = sim.initialise(None, 7).expect("a new producer");
    assert!(sim.add(producer, 0, &[("t", 0)]).is_ok());
    sim.pass_and_commit(30_000);
    assert!(sim.add(producer, 0, &[("t", 1)]).is_ok());
    let mut rebuilt = sim.rebuilt();
    for sim in [&mut sim, &mut rebuilt] {
        sim.pass_and_commit(29_999);
        assert_eq!(sim.state(), Some(State::Ongoing), "measured from the first partition on");
        sim.pass_and_commit(1);
        assert_eq!((sim.state(), sim.coordinator.timed_out()), (Some(State::PrepareAbort), 1));
        assert_eq!(sim.write_markers()[0].producer, identity(7, 1));
        assert_eq!(sim.end(producer, 0, Decision::Commit), Err(TransactionError::Fenced));
    }
}

#[test]
fn a_late_end_of_an_aborted_transaction_is_not_fatal_for_applications() {
    let timed_out = || {
        let mut sim = Simulation::new();
        let producer = sim.initialise(None, 7).expect("a new producer");
        assert!(sim.add(producer, 2, &[("t", 0)]).is_ok());
        sim.pass_and_commit(60_000);
        assert_eq!(sim.end(producer, 2, Decision::Commit), Err(TransactionError::Concurrent));
        sim.write_markers();
        (sim, producer)
    };
    let (mut sim, producer) = timed_out();
    assert_eq!(sim.end(producer, 2, Decision::Commit), Err(TransactionError::Fenced));
    let (mut sim, producer) = timed_out();
    assert_eq!(sim.end(producer, 2, Decision::Abort), Ok(identity(7, 1)), "the producer can continue");
}

#[test]
fn a_refused_record_does_not_shorten_the_next_transaction() {
    let mut sim = Simulation::new();
    let producer = sim.initialise(None, 7).expect("a new producer");
    sim.coordinator.add(sim.now(), ID, producer, partitions(&[("t", 0)]), 2, "refused");
    sim.fail_writes();
    assert_eq!(sim.take("refused"), Err(TransactionError::NotAvailable));
    assert!(sim.add(producer, 2, &[("t", 0)]).is_ok());
    sim.pass_and_commit(59_999);
    assert_eq!(sim.state(), Some(State::Ongoing));
    sim.pass_and_commit(1);
    assert_eq!(sim.state(), Some(State::PrepareAbort));
}

#[test]
fn markers_are_written_after_a_restart() {
    let mut sim = Simulation::new();
    let producer = sim.initialise(None, 7).expect("a new producer");
    assert!(sim.add(producer, 2, &[("t", 0), ("t", 1)]).is_ok());
    assert!(sim.end(producer, 2, Decision::Commit).is_ok());
    let number = sim.actions[0].number;
    sim.coordinator.markers_written(sim.now(), ID, number, &partitions(&[("t", 0)]));
    assert_eq!(sim.coordinator.partitions(ID), Some(&partitions(&[("t", 1)])));
    let mut rebuilt = sim.rebuilt();
    assert_eq!(rebuilt.write_markers()[0].partitions, partitions(&[("t", 0), ("t", 1)]));
    assert_eq!(rebuilt.state(), Some(State::CompleteCommit));
}

#[test]
fn a_transaction_is_completed_although_the_log_refuses_it_at_first() {
    let mut sim = Simulation::new();
    let producer = sim.initialise(None, 7).expect("a new producer");
    assert!(sim.add(producer, 2, &[("t", 0)]).is_ok());
    assert!(sim.end(producer, 2, Decision::Commit).is_ok());
    let Markers { number, partitions, .. } = sim.actions.remove(0);
    sim.coordinator.markers_written(sim.now(), ID, number, &partitions);
    sim.fail_writes();
    assert_eq!(sim.state(), Some(State::PrepareCommit));
    sim.pass_and_commit(1_000);
    assert_eq!(sim.state(), Some(State::CompleteCommit));
}

#[test]
fn unused_ids_expire_and_invalid_requests_are_refused() {
    let mut sim = Simulation::new();
    let producer = sim.initialise(None, 7).expect("a new producer");
    assert_eq!(sim.coordinator.expire(Timestamp(1_000_999)), 0);
    assert_eq!(sim.coordinator.expire(Timestamp(1_001_000)), 1);
    sim.commit_writes();
    assert_eq!((sim.state(), fold(&sim.log.records).len()), (None, 0));
    assert_eq!(sim.add(producer, 0, &[("t", 0)]), Err(TransactionError::InvalidMapping));
    let mut initialise = |id: &str, timeout_ms| {
        sim.coordinator.initialise(sim.now(), id, timeout_ms, None, Some(ProducerId(1)), "invalid");
        sim.take("invalid")
    };
    assert_eq!(initialise("", 1), Err(TransactionError::InvalidRequest));
    assert_eq!(initialise("x", 0), Err(TransactionError::InvalidTimeout));
    assert_eq!(initialise("x", 900_001), Err(TransactionError::InvalidTimeout));
}
