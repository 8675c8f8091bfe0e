//! Tests of commits that arrive before their records.

use super::*;

const EARLY_MS: u64 = EARLY_COMMIT_MAX.as_millis() as u64;

#[test]
fn each_transaction_has_its_own_time_for_its_records() {
    let mut sim = Simulation::new();
    let mut producer = sim.initialise(None, 7).expect("a new producer");
    for _ in 0..3 {
        assert_eq!(sim.end(producer, 2, Decision::Commit), Err(TransactionError::Concurrent));
        sim.pass(EARLY_MS - 1);
        assert_eq!(sim.end(producer, 2, Decision::Commit), Err(TransactionError::Concurrent));
        sim.pass(1);
        assert_eq!(sim.end(producer, 2, Decision::Commit), Err(TransactionError::InvalidState));
        assert!(sim.add(producer, 2, &[("t", 0)]).is_ok());
        producer = sim.end(producer, 2, Decision::Commit).expect("it has records now");
        assert_eq!(sim.write_markers().len(), 1);
    }
}

#[test]
fn an_early_commit_that_was_held_does_not_end_the_transaction_that_begins_after_it() {
    let mut sim = Simulation::new();
    let first = sim.initialise(None, 7).expect("a new producer");
    assert!(sim.add(first, 2, &[("t", 0)]).is_ok());
    let producer = sim.end(first, 2, Decision::Commit).expect("committed");
    let commit = EndRequest { producer, decision: Decision::Commit, client_version: 2 };
    sim.coordinator.end(sim.now(), ID, commit, None, "end");
    sim.coordinator.add(sim.now(), ID, producer, partitions(&[("t", 0)]), 2, "add");
    sim.write_markers();
    assert_eq!(sim.replies.remove("end"), Some(Err(TransactionError::Concurrent)));
    assert_eq!((sim.take("add"), sim.state()), (Ok(producer), Some(State::Ongoing)));
}
