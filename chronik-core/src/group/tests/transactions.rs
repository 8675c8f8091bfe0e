//! Offsets that are committed in transactions.

use super::*;
use crate::batch::EndMarker;
use crate::coordinator::{Effect, WriteTransaction};
use crate::partition::producers::{MarkerRequest, Refused};

pub(super) fn marker(producer: ProducerId, commits: bool) -> MarkerRequest {
    let marker = EndMarker { commits, coordinator_epoch: 0 };
    MarkerRequest { producer, epoch: 0, marker, transaction_version: 2, resolves: false }
}

impl Simulation {
    fn commit_in(&mut self, producer: i64, offset: i64) -> Result<(), GroupError> {
        let transaction = Some(WriteTransaction { producer: ProducerId(producer), epoch: 0, verified: None });
        let offset = OffsetToCommit { topic: "t".into(), topic_id: TOPIC_ID, offset, ..OffsetToCommit::default() };
        let commit =
            Commit { group: GROUP.into(), generation: -1, transaction, offsets: vec![offset], ..Commit::default() };
        let answer = self.coordinator.commit(self.now(), commit, "commit").map(drop).map_err(|(error, _)| error);
        self.commit_writes();
        answer
    }

    fn end(&mut self, producer: i64, commits: bool) {
        self.coordinator.end_transaction(marker(ProducerId(producer), commits), "end");
        self.commit_writes();
        assert_eq!(self.replies.remove("end"), Some(Reply::Stored(Ok(()))));
    }
}

#[test]
fn offsets_take_effect_when_their_transaction_is_committed() {
    let mut sim = Simulation::new();
    assert_eq!(sim.commit_in(1, 5), Ok(()));
    assert_eq!((sim.committed(), sim.coordinator.is_pending(GROUP, "t", 0)), (None, true));
    assert!(sim.rebuilt().coordinator.is_pending(GROUP, "t", 0), "also after a restart");
    sim.end(1, true);
    assert_eq!((sim.committed(), sim.coordinator.is_pending(GROUP, "t", 0)), (Some(5), false));
    assert_eq!(sim.commit_in(1, 6), Ok(()));
    sim.end(1, false);
    assert_eq!((sim.committed(), sim.coordinator.is_pending(GROUP, "t", 0)), (Some(5), false));
    assert_eq!(sim.rebuilt().committed(), Some(5));
}

#[test]
fn a_group_with_nothing_but_pending_offsets_exists_and_is_empty() {
    let mut sim = Simulation::new();
    let listed =
        |sim: &Simulation| Vec::from_iter(sim.coordinator.groups().map(|(id, it)| (id.to_owned(), it.state_name())));
    sim.commit_in(1, 5).expect("stored");
    assert_eq!(listed(&sim), [(GROUP.to_owned(), "Empty")]);
    assert!(sim.rebuilt().coordinator.group(GROUP).is_some());
    sim.end(1, true);
    sim.commit_in(1, 6).expect("stored");
    assert_eq!(listed(&sim).len(), 1);
}

#[test]
fn the_last_commit_in_the_log_counts() {
    let mut sim = Simulation::new();
    assert_eq!(sim.commit_in(1, 5), Ok(()));
    assert_eq!(sim.commit_in(2, 6), Ok(()));
    sim.end(2, true);
    sim.end(1, true);
    assert_eq!(sim.committed(), Some(6));
    assert_eq!(sim.commit_in(1, 7), Ok(()));
    assert_eq!(sim.commit("", -1, 8), Ok(()));
    sim.commit_writes();
    sim.end(1, true);
    assert_eq!((sim.committed(), sim.rebuilt().committed()), (Some(8), Some(8)));
    assert_eq!(sim.commit_in(1, 9), Ok(()));
    sim.coordinator.delete_group(GROUP, "delete");
    sim.commit_writes();
    sim.end(1, true);
    assert_eq!((sim.committed(), sim.rebuilt().committed()), (None, None), "the group was deleted");
}

#[test]
fn members_must_belong_to_the_generation_except_with_early_versions() {
    let (mut sim, generation) = Simulation::stable_pair();
    assert_eq!(sim.commit_in(1, 5), Ok(()), "no member is named");
    let commit = |member_id: String, generation| Commit {
        group: GROUP.into(),
        member_id,
        generation,
        transaction: Some(WriteTransaction { producer: ProducerId(1), epoch: 0, verified: None }),
        ..Commit::default()
    };
    let mut answer = |commit| sim.coordinator.commit(sim.now(), commit, "commit").map(drop).map_err(|(error, _)| error);
    assert_eq!(answer(commit(id("a"), generation)), Ok(()));
    assert_eq!(answer(commit(id("a"), generation - 1)), Err(GroupError::IllegalGeneration));
    assert_eq!(answer(commit(id("zombie"), generation)), Err(GroupError::UnknownMember));
}

#[test]
fn a_write_that_is_refused_because_of_its_transaction_concerns_no_other() {
    let mut sim = Simulation::new();
    sim.coordinator.end_transaction(marker(ProducerId(1), true), "end");
    let Some(Effect::WriteMarker { ticket, .. }) = sim.coordinator.poll_effect() else { panic!("no marker") };
    sim.coordinator.refused(ticket, Refused::CoordinatorFenced { sent: 1, current: 2 }, sim.now());
    sim.collect();
    assert_eq!(sim.replies.remove("end"), Some(Reply::Stored(Err(GroupError::CoordinatorFenced))));
}

#[test]
fn the_log_is_not_trimmed_while_a_transaction_is_open() {
    let mut sim = Simulation::with(Settings {
        snapshot: snapshot::Settings { log_bytes_min: 3_000, part_bytes: 250 },
        ..settings()
    });
    assert_eq!(sim.commit_in(1, 5), Ok(()));
    for offset in 0..200 {
        assert_eq!(sim.commit_to("other", "", -1, "t", offset), Ok(()));
        sim.commit_writes();
    }
    assert_eq!(sim.trims, []);
    sim.end(1, true);
    assert_eq!(sim.trims.len(), 1);
    sim.log.start = sim.trims[0].0 as usize;
    assert_eq!(fold(&sim.log.records[sim.log.start..]), fold(&sim.log.records));
    assert_eq!(sim.rebuilt().committed(), Some(5));
}
