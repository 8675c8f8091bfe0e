//! One timer for each group or transactional id, set to the earliest of its deadlines. So a request only changes its own
//! object, and an expired timer leads to a check of that object alone.

use crate::time::Monotonic;
use std::collections::{BTreeMap, BTreeSet};

/// All timers of a coordinator.
#[derive(Debug, Default)]
pub struct Timers {
    by_time: BTreeSet<(Monotonic, String)>,
    by_owner: BTreeMap<String, Monotonic>,
}

impl Timers {
    /// When the first timer expires.
    pub fn deadline(&self) -> Option<Monotonic> {
        debug_assert_eq!(self.by_time.len(), self.by_owner.len(), "the numbers of timers and of owners differ");
        self.by_time.first().map(|(at, _)| *at)
    }

    pub fn is_set(&self, owner: &str) -> bool {
        self.by_owner.contains_key(owner)
    }

    /// Sets a timer, unless it is set to an earlier time.
    pub fn set(&mut self, owner: &str, at: Monotonic) {
        match self.by_owner.get_mut(owner) {
            Some(set) if *set <= at => return,
            Some(set) => {
                let later = std::mem::replace(set, at);
                self.by_time.remove(&(later, owner.to_owned()));
            }
            None => drop(self.by_owner.insert(owner.to_owned(), at)),
        }
        self.by_time.insert((at, owner.to_owned()));
    }

    pub fn cancel(&mut self, owner: &str) {
        if let Some(at) = self.by_owner.remove(owner) {
            self.by_time.remove(&(at, owner.to_owned()));
        }
    }

    /// Removes an expired timer and returns its owner.
    pub fn pop_expired(&mut self, now: Monotonic) -> Option<String> {
        let (at, owner) = self.by_time.pop_first()?;
        if at > now {
            self.by_time.insert((at, owner));
            return None;
        }
        self.by_owner.remove(&owner);
        Some(owner)
    }
}
