//! What producers have written to the ledger, and what its consumers have read.
//!
//! **Checked:** consumers get all records of a transaction or none, and none twice. They get those of each transaction whose
//! commit was confirmed, and of none whose abort was. An idempotent batch counts as a transaction of its own. After an accepted
//! loss, they may lack records of the transactions that began before it.

use chronik_core::ids::Offset;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// A record: the number of its entry, and its index among the records of the entry.
pub(super) type Record = (u64, u64);

/// What the clients know about a transaction, or about an idempotent batch.
#[derive(Debug, Default)]
pub(super) struct Entry {
    /// The index of its transactional id.
    id: Option<usize>,
    records: u64,
    pub commits_offset: bool,
    /// Whether it was committed, if that is known.
    pub outcome: Option<bool>,
    /// Its producer has sent it with two different numbers, for a reason that no broker can see.
    pub may_repeat: bool,
    /// Its producer has sent no commit for it.
    pub is_unfinished: bool,
    may_be_lost: bool,
}

/// All entries, and what the consumers have read.
#[derive(Debug, Default)]
pub struct Ledger {
    entries: BTreeMap<u64, Entry>,
    pub(super) read: BTreeMap<Record, u64>,
    /// The partitions and offsets of these records.
    pub(super) offsets: BTreeSet<(i32, i64)>,
    pub(crate) positions: BTreeMap<i32, Offset>,
    /// The number of producers that have not finished.
    pub(crate) writing: usize,
    /// Java's producers abort each transaction that they end.
    pub(crate) aborts_all: bool,
}

impl Ledger {
    /// Adds an entry, and returns its number.
    pub(super) fn begin(&mut self, id: Option<usize>) -> u64 {
        let number = self.entries.len() as u64 + 1;
        self.entries.insert(number, Entry { id, ..Entry::default() });
        number
    }

    pub(super) fn entry(&mut self, number: u64) -> &mut Entry {
        self.entries.get_mut(&number).expect("numbers come from `begin`")
    }

    /// Returns the indexes of the new records.
    pub(super) fn add_records(&mut self, number: u64, count: u64) -> Range<u64> {
        let entry = self.entry(number);
        entry.records += count;
        entry.records - count..entry.records
    }

    /// An operator accepts a loss now. Returns the number of entries so far.
    #[cfg(test)]
    pub(crate) fn accept_loss(&mut self) -> u64 {
        self.entries.values_mut().for_each(|entry| entry.may_be_lost = true);
        self.entries.len() as u64
    }

    /// The number of confirmed commits after this entry.
    #[cfg(test)]
    pub(crate) fn commits_after(&self, number: u64) -> usize {
        self.entries.range(number + 1..).filter(|(_, entry)| entry.outcome == Some(true)).count()
    }

    /// The indexes of the transactional ids that have begun a transaction.
    pub(super) fn ids(&self) -> BTreeSet<usize> {
        self.entries.values().filter_map(|entry| entry.id).collect()
    }

    /// The offset that the last transaction of a transactional id has committed.
    pub(super) fn last_offset(&self, id: usize) -> Option<i64> {
        let of_id = self.entries.iter().rev().filter(|(_, entry)| entry.id == Some(id));
        let mut committed = of_id.filter(|(number, one)| one.commits_offset && self.read.contains_key(&(**number, 0)));
        committed.next().and_then(|(number, _)| i64::try_from(*number).ok())
    }

    pub(crate) fn wrong(&self) -> Option<String> {
        let may_repeat = |(number, _): &Record| self.entries.get(number).is_some_and(|entry| entry.may_repeat);
        if let Some((record, count)) = self.read.iter().find(|(record, count)| **count > 1 && !may_repeat(record)) {
            return Some(format!("consumers of committed records got {record:?} {count} times"));
        }
        self.entries.iter().find_map(|(number, entry)| {
            let read = self.read.range((*number, 0)..(number + 1, 0)).count() as u64;
            let (all, outcome) = (entry.records, entry.outcome);
            let is_right = match outcome {
                None if entry.is_unfinished && entry.may_be_lost => read == 0,
                Some(true) | None if entry.may_be_lost => true,
                Some(true) => read == all,
                Some(false) => read == 0,
                None => read == 0 || read == all,
            };
            let kind = if entry.id.is_some() { "transaction" } else { "batch" };
            (!is_right).then(|| {
                format!("consumers got {read} of {all} records of {kind} {number}, whose outcome is {outcome:?}")
            })
        })
    }
}
