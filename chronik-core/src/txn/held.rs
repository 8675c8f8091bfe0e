//! Requests that wait for a change of their transactional id, in the order of their arrival.

use crate::coordinator::timers::Timers;
use crate::time::Monotonic;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// How long a request is held. Markers and records take a few milliseconds, unless a partition has no leader: then the client
/// can wait instead. Kafka's leaders repeat a refused addition for the same time.
pub const HOLD_MAX: Duration = Duration::from_millis(100);
/// Held requests of one transactional id. A producer causes one for each leader of its partitions, and one for each partition
/// whose leader has an earlier release.
pub const HELD_MAX: usize = 1_000;

/// The held requests of a coordinator.
#[derive(Debug)]
pub struct Held<R> {
    /// No queue is empty. Each request has the time at which it is refused.
    queues: BTreeMap<String, VecDeque<(Monotonic, R)>>,
    /// The time of the first request of each queue.
    timers: Timers,
}

impl<R> Default for Held<R> {
    fn default() -> Self {
        Self { queues: BTreeMap::new(), timers: Timers::default() }
    }
}

impl<R> Held<R> {
    /// Holds a request after the others of its id. Returns it if there are too many.
    pub fn push(&mut self, now: Monotonic, id: &str, request: R) -> Result<(), R> {
        let until = now + HOLD_MAX;
        match self.queues.get_mut(id) {
            Some(queue) if queue.len() >= HELD_MAX => return Err(request),
            Some(queue) => queue.push_back((until, request)),
            None => {
                self.queues.insert(id.to_owned(), VecDeque::from([(until, request)]));
                self.timers.set(id, until);
            }
        }
        Ok(())
    }

    /// The first request of an id.
    pub fn first(&self, id: &str) -> Option<&R> {
        debug_assert_eq!(self.queues.contains_key(id), self.timers.is_set(id), "{id:?} lacks a queue or its timer");
        self.queues.get(id)?.front().map(|(_, request)| request)
    }

    /// Removes the first request of an id.
    pub fn pop(&mut self, id: &str) -> Option<R> {
        let queue = self.queues.get_mut(id)?;
        let (_, request) = queue.pop_front()?;
        self.timers.cancel(id);
        match queue.front() {
            Some((until, _)) => self.timers.set(id, *until),
            None => drop(self.queues.remove(id)),
        }
        Some(request)
    }

    /// When the next request is refused.
    pub fn deadline(&self) -> Option<Monotonic> {
        self.timers.deadline()
    }

    /// Removes a request that was held for [`HOLD_MAX`], and returns it with its id.
    pub fn pop_expired(&mut self, now: Monotonic) -> Option<(String, R)> {
        let id = self.timers.pop_expired(now)?;
        let request = self.pop(&id)?;
        Some((id, request))
    }
}
