//! The commands for [`crate::txn::resolution`].

use super::{Coordinator, OnCommit};
use crate::ids::ProducerId;
use crate::time::Now;
use crate::txn::resolution::{OpenTransaction, Outcome, Start};
use crate::txn::state::{Partitions, Starts, State, Transaction};
use crate::txn::transitions;
use std::collections::{BTreeMap, BTreeSet};

impl<K> Coordinator<K> {
    /// Call it after [`Coordinator::verify`] has succeeded. The start is stored with the next record of the id. The highest one
    /// counts, since the others are from attempts that have failed, or from late requests of the previous transaction.
    pub fn record_partition_start(&mut self, id: &str, topic: &str, partition: i32, start: Start) {
        let Some(entry) = self.entries.get_mut(id) else { return };
        let stored = entry.decided.as_ref().map(|decided| &decided.starts);
        let is_lower = |known: &Starts| known.get(topic).and_then(|it| it.get(&partition)) < Some(&start);
        if [&entry.starts, &entry.former_starts].into_iter().chain(stored).all(is_lower) {
            entry.starts.entry(topic.to_owned()).or_default().insert(partition, start);
        }
    }

    /// Aborts the ongoing transactions with one of these partitions, which may have lost their records. Its leader knows nothing of
    /// a transaction whose records are all lost.
    pub fn abort_after_loss(&mut self, now: Now, lost: &Partitions) {
        let is_concerned = |stored: &Transaction| {
            stored.state == State::Ongoing && stored.partitions.iter().any(|(topic, index)| lost.contains(topic, index))
        };
        let concerned = self.iter().filter(|(_, stored)| is_concerned(stored));
        for (id, stored) in Vec::from_iter(concerned.map(|(id, stored)| (id.to_owned(), stored.clone()))) {
            self.entries.entry(id.clone()).or_default().has_lost_records = true;
            if self.journal.is_busy(&id) {
                // Like a time-out, the abort follows the pending record.
                self.timers.set(&id, now.monotonic);
            } else {
                self.write(&id, Some(transitions::fence(&stored, None, now.wall)), OnCommit::Nothing);
            }
        }
    }

    /// The outcome of each transaction whose producer this coordinator has. It begins the aborts of [`Outcome::Pending`].
    pub fn resolve(&mut self, now: Now, all: &[OpenTransaction]) -> Vec<Option<Outcome>> {
        let asked = BTreeSet::from_iter(all.iter().map(|open| ProducerId(open.producer)));
        let mut ids = BTreeMap::new();
        for (id, stored) in self.iter() {
            let producers = [stored.producer, stored.previous_producer].into_iter();
            ids.extend(producers.filter(|producer| asked.contains(producer)).map(|it| (it, id.to_owned())));
        }
        let resolve = |open: &OpenTransaction| {
            let id = ids.get(&ProducerId(open.producer))?;
            let stored = self.get(id)?;
            let outcome = open.outcome(stored);
            if outcome == Outcome::Pending && !self.journal.is_busy(id) {
                let fenced = transitions::fence(stored, None, now.wall);
                self.write(id, Some(fenced), OnCommit::Nothing);
            }
            Some(outcome)
        };
        all.iter().map(resolve).collect()
    }
}
