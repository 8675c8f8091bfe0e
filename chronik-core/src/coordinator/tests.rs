//! Tests of the journal with numbers as records.

use super::journal::{Change, Journal};
use super::snapshot::{LiveRecords, Settings};
use super::{Effect, RawRecord};
use crate::ids::Offset;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// Sets a number, or deletes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Set(u8, Option<u8>);

impl Change for Set {
    type Key = u8;

    fn key(&self) -> u8 {
        self.0
    }

    fn is_deletion(&self) -> bool {
        self.1.is_none()
    }

    fn weight_bytes(&self) -> u64 {
        1
    }

    fn encode(&self) -> RawRecord {
        (Bytes::copy_from_slice(&[self.0]), self.1.map(|value| Bytes::copy_from_slice(&[value])))
    }

    fn filler() -> Self {
        Set(0, None)
    }
}

struct Numbers {
    state: BTreeMap<u8, u8>,
    journal: Journal<Set, &'static str>,
}

fn apply(state: &mut BTreeMap<u8, u8>, Set(key, value): Set) -> Set {
    match value {
        Some(value) => Set(key, state.insert(key, value)),
        None => Set(key, state.remove(&key)),
    }
}

impl Numbers {
    fn new() -> Self {
        Self { state: BTreeMap::new(), journal: Journal::new(Settings::default()) }
    }

    fn write(&mut self, changes: &[Set]) -> u64 {
        let effect: Effect<(), ()> =
            self.journal.write("owner", changes.to_vec(), "written", |change| apply(&mut self.state, change));
        let Effect::Write { ticket, records } = effect else { panic!("another effect") };
        assert_eq!(records.len(), changes.len());
        ticket
    }

    fn fail(&mut self, ticket: u64) {
        let failed = self.journal.fail(ticket, |change| apply(&mut self.state, change));
        assert_eq!(failed.map(|failed| failed.follow_up), Some("written"));
    }

    fn committed(&self, key: u8) -> Option<u8> {
        self.journal.committed(&key).map_or_else(|| self.state.get(&key).copied(), |committed| committed.1)
    }
}

#[test]
fn changes_are_seen_at_once_and_undone_if_they_are_not_stored() {
    let mut numbers = Numbers::new();
    let first = numbers.write(&[Set(1, Some(10))]);
    assert_eq!((numbers.state.get(&1), numbers.committed(1)), (Some(&10), None));
    assert!(numbers.journal.complete(first).is_some() && !numbers.journal.is_busy("owner"));
    let second = numbers.write(&[Set(1, Some(11)), Set(2, Some(20)), Set(1, Some(12))]);
    let third = numbers.write(&[Set(1, None)]);
    assert_eq!((numbers.state.get(&1), numbers.committed(1), numbers.committed(2)), (None, Some(10), None));
    assert_eq!(numbers.journal.live_records(), 1);
    numbers.fail(second);
    numbers.fail(third);
    assert_eq!((numbers.state, numbers.journal.live_records()), (BTreeMap::from([(1, 10)]), 1));
}

#[test]
fn a_write_can_fail_before_or_after_others_of_the_same_record() {
    for (fails, expected) in [(0, 3), (1, 3), (2, 2)] {
        let mut numbers = Numbers::new();
        let tickets = [1, 2, 3].map(|value| numbers.write(&[Set(1, Some(value))]));
        numbers.fail(tickets[fails]);
        tickets.iter().for_each(|ticket| drop(numbers.journal.complete(*ticket)));
        assert_eq!(numbers.state, BTreeMap::from([(1, expected)]), "write {fails} has failed");
        assert_eq!(numbers.committed(1), Some(expected));
    }
}

#[test]
fn a_value_that_takes_effect_by_another_record_is_older_than_pending_writes() {
    let mut numbers = Numbers::new();
    let ticket = numbers.write(&[Set(1, Some(2))]);
    numbers.journal.settle(Set(1, Some(1)), |change| apply(&mut numbers.state, change));
    assert_eq!((numbers.state.get(&1), numbers.committed(1)), (Some(&2), Some(1)));
    numbers.fail(ticket);
    assert_eq!(numbers.state.get(&1), Some(&1));
}

impl LiveRecords<Set> for BTreeMap<u8, u8> {
    fn after(&self, key: Option<&u8>) -> impl Iterator<Item = Set> {
        self.iter().filter(move |(own, _)| Some(*own) > key).map(|(key, value)| Set(*key, Some(*value)))
    }

    fn get(&self, key: &u8) -> Option<Set> {
        BTreeMap::get(self, key).map(|value| Set(*key, Some(*value)))
    }
}

#[test]
fn the_records_of_ended_transactions_are_copied_in_parts() {
    let state: BTreeMap<u8, u8> = (0..5).zip(0..).collect();
    let mut journal = Journal::new(Settings { part_bytes: 2, ..Settings::default() });
    let _: Effect<(), ()> = journal.begin_snapshot(&state, &(0..5).collect(), ());
    let mut parts = Vec::new();
    while let Some(Effect::<(), ()>::Write { records, .. }) =
        journal.continue_snapshot(Offset(0), &state, &BTreeSet::new(), ())
    {
        parts.push(records.len());
    }
    assert_eq!(parts, [2, 2, 1]);
}
