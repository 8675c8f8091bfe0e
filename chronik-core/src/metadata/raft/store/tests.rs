//! Writing and recovering Raft's state, with a crash after each step.

use super::*;
use crate::ids::NodeId;
use crate::metadata::raft::simulation::Disk;
use crate::metadata::raft::{Change, Member, MetadataRaft, Settings};
use crate::rng::Rng;
use crate::time::Monotonic;

fn member(node: u8) -> Member {
    Member::new(NodeId(node.into()), [node; 16], "host:9093").expect("well formed")
}

fn voters() -> Members {
    (1..=3).map(member).collect()
}

fn entry(index: u64, term: u64) -> Entry {
    let content = match index % 3 {
        0 => Content::Empty,
        1 => Content::Data(Bytes::from(format!("{index} of {term}"))),
        _ => {
            let now = Configuration::of_voters(voters().iter().map(Member::id));
            let change = Change { learners: vec![member(9)], ..Change::default() };
            Content::Membership(change.encode(member(1).id(), &now).expect("a valid change").into())
        }
    };
    Entry { at: EntryId { index, term }, content }
}

fn entries(number: u64, indexes: std::ops::RangeInclusive<u64>, term: u64) -> Persist {
    let entries: Vec<Entry> = indexes.map(|index| entry(index, term)).collect();
    Persist { number, hard_state: None, snapshot: None, truncate_from: None, entries }
}

fn snapshot(index: u64, term: u64, bytes: usize) -> Snapshot {
    Snapshot { at: EntryId { index, term }, image: vec![7; bytes].into(), ..Snapshot::genesis(&voters()) }
}

fn hard_state(term: u64, vote: u8, commit: u64) -> Option<HardState> {
    Some(HardState { term, vote: Some(member(vote).id()), commit })
}

/// A sequence of persist effects that uses all features.
fn history() -> Vec<Persist> {
    let taken = SnapshotChange::Taken { snapshot: snapshot(5, 2, 3 << 20), cut: EntryId { index: 3, term: 2 } };
    vec![
        Recovered::genesis_persist(&voters()),
        Persist { hard_state: hard_state(2, 1, 1), ..entries(1, 2..=6, 2) },
        Persist { truncate_from: Some(6), hard_state: hard_state(4, 2, 5), ..entries(2, 6..=8, 3) },
        Persist { snapshot: Some(taken), entries: Vec::new(), ..entries(3, 9..=9, 4) },
        entries(4, 9..=10, 4),
        Persist {
            hard_state: hard_state(6, 3, 8),
            snapshot: Some(SnapshotChange::Received(snapshot(20, 5, 10))),
            ..entries(5, 21..=22, 6)
        },
        entries(6, 23..=24, 6),
    ]
}

#[test]
fn written_state_is_recovered() {
    let mut disk = Disk::default();
    assert_eq!(disk.recover(), Recovered::default(), "a blank disk");
    let mut effects = history().into_iter();
    let mut next = |disk: &mut Disk| {
        let persist = effects.next().expect("another effect");
        plan(&persist, disk.snapshots_end(), Timestamp(1_000)).iter().for_each(|step| disk.carry_out(step));
        disk.recover()
    };
    assert_eq!(next(&mut disk), Recovered::genesis(&voters()));
    assert_eq!(next(&mut disk).entries, (2..=6).map(|index| entry(index, 2)).collect::<Vec<_>>());
    let replaced = next(&mut disk);
    assert_eq!(replaced.hard_state, hard_state(4, 2, 5).expect("a hard state"));
    let ids: Vec<_> = replaced.entries.iter().map(|entry| (entry.at.index, entry.at.term)).collect();
    assert_eq!(ids, [(2, 2), (3, 2), (4, 2), (5, 2), (6, 3), (7, 3), (8, 3)]);
    let cut = next(&mut disk);
    assert_eq!((cut.snapshot, cut.cut), (Some(snapshot(5, 2, 3 << 20)), EntryId { index: 3, term: 2 }));
    assert_eq!(cut.entries.first().map(|entry| entry.at.index), Some(4));
    next(&mut disk);
    let installed = next(&mut disk);
    assert_eq!((installed.snapshot, installed.entries.len()), (Some(snapshot(20, 5, 10)), 2));
}

/// Tests a crash after every step, with all unsynced data lost and with all of it kept.
#[test]
fn a_crash_after_any_step_loses_no_durable_state() {
    let mut crashes = 0;
    let mut disk = Disk::default();
    let mut promised = Recovered::default();
    for persist in history() {
        for step in plan(&persist, disk.snapshots_end(), Timestamp(1_000)) {
            disk.carry_out(&step);
            for after in [disk.durably(), disk.clone().recover()] {
                check(&promised, &persist, &after);
                crashes += 1;
            }
        }
        promised = disk.durably();
        assert_eq!(promised, disk.recover(), "the reported state is durable");
    }
    assert!(crashes > 60, "only {crashes}");
}

/// Repeats all steps after some of them have failed and the logs were opened again.
#[test]
fn partially_failed_steps_can_be_repeated() {
    let mut disk = Disk::default();
    for persist in history() {
        let steps = plan(&persist, disk.snapshots_end(), Timestamp(1_000));
        let mut expected = disk.clone();
        steps.iter().for_each(|step| expected.carry_out(step));
        let durable_end = disk.parts().1.0.end;
        for done in 0..=steps.len() {
            for seed in 0..4 {
                let mut again = disk.clone();
                steps[..done].iter().for_each(|step| again.carry_out(step));
                // A random part of the unsynced data is kept.
                again.crash(&mut Rng(seed));
                let before =
                    step_before_retry(&persist, durable_end, &again.parts().1.0).expect("no durable entry is lost");
                before.iter().for_each(|step| again.carry_out(step));
                plan(&persist, again.snapshots_end(), Timestamp(1_000)).iter().for_each(|step| again.carry_out(step));
                assert_eq!(again.durably(), expected.clone().recover(), "{done} steps of {persist:?}");
            }
        }
        disk = expected;
    }
    let lost = LogState { end: Offset(5), ..LogState::default() };
    assert!(step_before_retry(&entries(9, 9..=9, 7), Offset(9), &lost).is_err(), "a durable entry is lost");
}

fn check(promised: &Recovered, under_way: &Persist, after: &Recovered) {
    let Recovered { hard_state, .. } = after;
    let old = promised.hard_state;
    let same = hard_state.term == old.term && (old.vote.is_none() || hard_state.vote == old.vote);
    assert!(hard_state.term > old.term || same, "{old:?} became {hard_state:?}");
    assert!(hard_state.commit >= old.commit);
    // A log has no entries of a later term than the hard state.
    assert!(after.entries.iter().all(|entry| entry.at.term <= hard_state.term));
    let begun = promised.snapshot.as_ref().map_or(0, |snapshot| snapshot.at.index);
    let begins = after.snapshot.as_ref().map_or(0, |snapshot| snapshot.at.index);
    assert!(begins >= begun, "a snapshot was lost");
    // Every entry is still in the log, included in the snapshot, or replaced by another leader.
    let keep = under_way.truncate_from.unwrap_or(u64::MAX);
    for entry in promised.entries.iter().filter(|entry| entry.at.index < keep && entry.at.index > begins) {
        assert!(after.entries.contains(entry), "{entry:?} was lost");
    }
    let own = after.clone();
    let opened = MetadataRaft::open(Monotonic::default(), member(1), Settings::default(), 1, own, Members::default());
    assert!(opened.is_ok(), "the node cannot start: {:?}", opened.err());
}

#[test]
fn states_that_no_crash_can_cause_are_reported_as_damage() {
    let mut disk = Disk::default();
    for persist in history() {
        plan(&persist, disk.snapshots_end(), Timestamp(0)).iter().for_each(|step| disk.carry_out(step));
    }
    let (values, entries, snapshots) = disk.parts();
    let look = |entries: &LogState, snapshots: &LogState| {
        let value = |key| values.get(key).map(|value| &value[..]);
        survey(value(HARD_STATE), value(SNAPSHOT), entries, snapshots)
    };
    let good = look(&entries.0, &snapshots.0).expect("the state is valid");
    let mut flipped = entries.1.to_bytes().to_vec();
    let middle = flipped.len() / 2;
    flipped[middle] ^= 1;
    assert!(good.recover(&snapshots.1, &Bytes::from(flipped).into()).is_err(), "a byte of an entry was changed");
    let good = || look(&entries.0, &snapshots.0).expect("the state is valid");
    assert!(good().recover(&snapshots.1, &Payload::new()).is_err(), "the entries are missing");
    assert!(good().recover(&Payload::new(), &entries.1).is_err(), "the image is missing");
    assert!(good().recover(&snapshots.1, &entries.1).is_ok());
    let gone = LogState { start: snapshots.0.end, ..snapshots.0 };
    assert!(look(&entries.0, &gone).is_err(), "the image was removed");
    assert!(survey(None, None, &entries.0, &snapshots.0).is_err(), "the values are missing");
    assert!(survey(Some(&[0xff]), None, &LogState::default(), &snapshots.0).is_err(), "a value is invalid");
}
