//! The replicas that the metadata gives this broker, also those whose logs are not open.

use super::Assignment;
use chronik_core::ids::{LeaderEpoch, LogId, Offset};
use chronik_runtime::lock;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Mutex;

/// The last assignment of each replica.
#[derive(Default)]
pub struct Assignments {
    wanted: Mutex<BTreeMap<LogId, Assignment>>,
}

impl Assignments {
    pub(super) fn insert(&self, assignment: Assignment) {
        lock(&self.wanted).insert(assignment.id, assignment);
    }

    pub(super) fn remove(&self, id: LogId) {
        lock(&self.wanted).remove(&id);
    }

    pub(super) fn len(&self) -> usize {
        lock(&self.wanted).len()
    }

    pub(super) fn get(&self, id: LogId) -> Option<Assignment> {
        self.with(id, Assignment::clone)
    }

    /// Reads an assignment under the lock.
    pub(super) fn with<T>(&self, id: LogId, look: impl FnOnce(&Assignment) -> T) -> Option<T> {
        lock(&self.wanted).get(&id).map(look)
    }

    /// Whether the replica is assigned to this broker, even if its log could not be opened.
    pub fn contains(&self, id: LogId) -> bool {
        lock(&self.wanted).contains_key(&id)
    }

    /// Whether the replica was assigned after the registration of this process.
    pub(in crate::partitions) fn has_role(&self, id: LogId) -> bool {
        lock(&self.wanted).get(&id).is_some_and(|it| it.role_change.epoch >= LeaderEpoch(0))
    }

    /// The assigned replicas for which `holds`.
    pub fn filter(&self, holds: impl Fn(LogId) -> bool) -> Vec<Assignment> {
        lock(&self.wanted).values().filter(|wanted| holds(wanted.id)).cloned().collect()
    }

    pub(in crate::partitions) fn logs(&self) -> Vec<LogId> {
        lock(&self.wanted).keys().copied().collect()
    }

    /// Whether no new record gets these offsets, which the log has lost.
    pub(in crate::partitions) fn fills_lost_offsets(&self, id: LogId, lost: &Range<Offset>) -> bool {
        let is_filled = |wanted: &Assignment| wanted.tier.is_none_or(|tier| tier.head.end <= lost.start);
        lock(&self.wanted).get(&id).is_some_and(|wanted| wanted.can_give_up_end() && is_filled(wanted))
    }
}
