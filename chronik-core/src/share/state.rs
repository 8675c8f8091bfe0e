//! The stored state of a share partition. Locks are not stored: a new leader delivers acquired records again.

use crate::coordinator::NotARecord;
use crate::record_fields::{Field, Reader, Writer, structure};
use std::collections::BTreeMap;

/// The start offset until a leader has applied `share.auto.offset.reset`.
pub const NOT_STARTED: i64 = -1;

/// The state of a record, with Kafka's numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Delivery {
    Available = 0,
    Acknowledged = 2,
    /// It has failed, and must be written to the dead-letter topic.
    Archiving = 3,
    Archived = 4,
}

impl Delivery {
    /// Unknown states count as available, so that no record is lost.
    pub fn of_number(number: i8) -> Self {
        let known = [Self::Acknowledged, Self::Archiving, Self::Archived];
        known.into_iter().find(|state| *state as i8 == number).unwrap_or(Self::Available)
    }

    pub fn is_complete(self) -> bool {
        matches!(self, Self::Acknowledged | Self::Archived)
    }
}

impl Field for Delivery {
    fn put(&self, out: &mut Writer) {
        (*self as i8).put(out);
    }

    fn take(input: &mut Reader) -> Result<Self, NotARecord> {
        i8::take(input).map(Self::of_number)
    }
}

/// Records with the same state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StateBatch {
    pub first: i64,
    pub last: i64,
    pub state: Delivery,
    /// How often the records were delivered.
    pub deliveries: i16,
}

structure!(StateBatch { first, last, state, deliveries });

/// All records before `start` are complete. Records in no batch were never delivered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareState {
    pub start: i64,
    /// In the order of their offsets, from `start` on.
    pub batches: Vec<StateBatch>,
}

impl ShareState {
    pub fn starting_at(start: i64) -> Self {
        Self { start, batches: Vec::new() }
    }

    /// The number of complete records from `start` on.
    pub fn complete(&self) -> i64 {
        self.batches.iter().filter(|batch| batch.state.is_complete()).map(|batch| batch.last - batch.first + 1).sum()
    }

    /// For each record the later of its two states. The result does not depend on the order, so writes can be repeated and can
    /// overtake each other. The batches of `other` may overlap.
    pub fn merged(&self, other: &ShareState) -> ShareState {
        /// Ordered like the states that a record passes through.
        type Progress = (bool, bool, i16, Delivery);
        let start = self.start.max(other.start);
        let mut borders = Vec::new();
        for batch in self.batches.iter().chain(&other.batches) {
            let (first, next) = (batch.first.max(start).max(0), batch.last.saturating_add(1));
            let progress =
                (batch.state.is_complete(), batch.state == Delivery::Archiving, batch.deliveries, batch.state);
            if first < next {
                borders.extend([(first, 1, progress), (next, -1, progress)]);
            }
        }
        borders.sort_unstable();
        let (mut batches, mut open, mut first) = (Vec::<StateBatch>::new(), BTreeMap::<Progress, i32>::new(), start);
        for (next, step, progress) in borders {
            if let Some(&(.., deliveries, state)) = open.keys().next_back().filter(|_| first < next) {
                match batches.last_mut() {
                    Some(it) if (it.last + 1, it.state, it.deliveries) == (first, state, deliveries) => {
                        it.last = next - 1
                    }
                    _ => batches.push(StateBatch { first, last: next - 1, state, deliveries }),
                }
            }
            first = next;
            let count = open.entry(progress).or_default();
            *count += step;
            if *count == 0 {
                open.remove(&progress);
            }
        }
        ShareState { start, batches }
    }
}
