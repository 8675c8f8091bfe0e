//! Offsets that are committed in transactions (KIP-447). They take effect when the transaction is committed.
//!
//! The records are in `__consumer_offsets`, in batches of the transaction's producer, and the transaction coordinator writes
//! its marker there. Until then the offsets are pending: they exist only in these records, so snapshots never delete them.
//!
//! **Of several commits of a partition, the last one in the log counts.** A pending offset is therefore outdated if a later
//! one of the same partition has taken effect.

use super::coordinator::{Coordinator, Effect, Reply};
use super::records::{Change, Entry, Key};
use super::writes::{OnCommit, apply};
use crate::coordinator::WriteTransaction;
use crate::coordinator::journal::Change as _;
use crate::ids::{Offset, ProducerId};
use crate::partition::producers::MarkerRequest;
use std::collections::BTreeMap;

/// A pending offset.
#[derive(Clone, Debug)]
struct Pending {
    change: Change,
    /// The position of its record in the log.
    at: Offset,
    /// A later commit has taken effect.
    is_outdated: bool,
}

/// The offsets of all open transactions.
#[derive(Debug, Default)]
pub(super) struct PendingOffsets {
    by_producer: BTreeMap<ProducerId, BTreeMap<Key, Pending>>,
    /// The number of open transactions with this offset.
    open: BTreeMap<Key, usize>,
}

impl PendingOffsets {
    pub fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    /// Offsets of a transaction were stored, from the position `at` on.
    pub fn add(&mut self, producer: ProducerId, at: Offset, changes: Vec<Change>) {
        for (nth, change) in (0..).zip(changes) {
            let key = change.key();
            let pending = Pending { change, at: at + nth, is_outdated: false };
            if self.by_producer.entry(producer).or_default().insert(key.clone(), pending).is_none() {
                *self.open.entry(key).or_default() += 1;
            }
        }
    }

    fn close(&mut self, key: &Key) {
        if let Some(count) = self.open.get_mut(key) {
            *count -= 1;
            if *count == 0 {
                self.open.remove(key);
            }
        }
    }

    /// An offset has taken effect whose record is at `at`.
    fn outdate(&mut self, key: &Key, at: Offset) {
        if self.open.contains_key(key) {
            let pending = self.by_producer.values_mut().filter_map(|offsets| offsets.get_mut(key));
            pending.filter(|pending| pending.at < at).for_each(|pending| pending.is_outdated = true);
        }
    }

    /// Changes without a transaction have taken effect. The deletion of an offset deletes all earlier commits, too.
    pub fn record_changes(&mut self, changed: &[(Key, bool)]) {
        for (key, is_deletion) in changed {
            if !*is_deletion {
                self.outdate(key, Offset(i64::MAX));
            } else if self.open.remove(key).is_some() {
                self.by_producer.retain(|_, offsets| {
                    offsets.remove(key);
                    !offsets.is_empty()
                });
            }
        }
    }

    pub fn keys(&self) -> impl Iterator<Item = &Key> {
        self.open.keys()
    }

    fn of_group<'a>(&'a self, group: &'a str) -> impl Iterator<Item = &'a Key> {
        let first = Key { group: group.to_owned(), entry: Entry::Generation };
        self.open.range(first..).map(|(key, _)| key).take_while(move |key| key.group == group)
    }
}

impl<K> Coordinator<K> {
    /// Whether a transaction is open that may change this offset (UNSTABLE_OFFSET_COMMIT).
    pub fn is_pending(&self, group: &str, topic: &str, partition: i32) -> bool {
        !self.pending.is_empty()
            && self
                .pending
                .open
                .contains_key(&Key { group: group.to_owned(), entry: Entry::Offset(topic.to_owned(), partition) })
    }

    pub(super) fn has_pending(&self, group: &str) -> bool {
        self.pending.of_group(group).next().is_some()
    }

    /// Topic and partition of the group's offsets in open transactions, including those that are being written.
    pub(super) fn offsets_in_transactions(&self, group: &str) -> Vec<(String, i32)> {
        let in_flight = self.in_flight_in_transactions().filter(|change| change.group() == group);
        let keys = self.pending.of_group(group).cloned().chain(in_flight.map(|change| change.key()));
        keys.filter_map(|key| match key.entry {
            Entry::Offset(topic, partition) => Some((topic, partition)),
            Entry::Generation | Entry::GroupMembers(_) => None,
        })
        .collect()
    }

    /// Writes offsets in a transaction.
    pub(super) fn write_in_transaction(
        &mut self,
        transaction: WriteTransaction,
        group: &str,
        changes: Vec<Change>,
        key: K,
    ) {
        let weight = changes.iter().map(|change| change.weight_bytes()).sum();
        let records = changes.iter().map(|change| change.encode()).collect();
        let producer = transaction.producer;
        let ticket = self.journal.enqueue(Some(group), weight, OnCommit::AwaitTransaction { producer, changes, key });
        self.effects.push_back(Effect::WriteInTransaction { ticket, transaction, records });
    }

    /// Ends the transaction of a producer (WriteTxnMarkers). `key` is answered when the marker is committed.
    pub fn end_transaction(&mut self, request: MarkerRequest, key: K) {
        let ticket = self.journal.enqueue(None, 0, OnCommit::EndTransaction { request, key });
        self.effects.push_back(Effect::WriteMarker { ticket, request });
    }

    /// The marker of a producer's transaction was stored.
    pub(super) fn apply_marker(&mut self, producer: ProducerId, commits: bool) {
        for (key, pending) in self.pending.by_producer.remove(&producer).unwrap_or_default() {
            self.pending.close(&key);
            if commits && !pending.is_outdated {
                self.pending.outdate(&key, pending.at);
                self.journal.settle(pending.change, |change| apply(&mut self.groups, change));
            }
        }
    }

    /// Answers the request whose marker was stored.
    pub(super) fn transaction_ended(&mut self, request: MarkerRequest, key: K) {
        self.apply_marker(request.producer, request.marker.commits);
        self.reply(key, Reply::Stored(Ok(())));
        self.copy_released();
    }
}
