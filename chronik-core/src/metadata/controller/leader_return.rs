//! When leadership returns to a broker that was away.
//!
//! Clients may need time to reach a broker that has started, for example while DNS caches still have its former address. So it
//! gets its partitions back only when it has been active for a delay. A new controller does not know for how long brokers have
//! been active, and counts from its own start.

use crate::ids::{NodeId, Offset};
use crate::metadata::image::Image;
use crate::time::Monotonic;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The limits for the time between two rounds, which is otherwise the delay.
const ROUND_EVERY_MIN: Duration = Duration::from_secs(1);
const ROUND_EVERY_MAX: Duration = Duration::from_secs(10);

/// The times of one controller during one term.
#[derive(Clone, Debug)]
pub struct LeaderReturn {
    delay: Duration,
    /// The active brokers, each with its epoch and the end of its delay.
    active: BTreeMap<NodeId, (Offset, Monotonic)>,
    last_round: Monotonic,
}

impl LeaderReturn {
    pub fn new(delay: Duration) -> Self {
        Self { delay, active: BTreeMap::new(), last_round: Monotonic::default() }
    }

    /// If a round is due, the brokers that may get their partitions back. Call it for each image.
    pub fn due(&mut self, now: Monotonic, image: &Image) -> Option<BTreeSet<NodeId>> {
        self.active
            .retain(|node, (epoch, _)| image.broker(*node).is_some_and(|it| it.is_active() && it.epoch == *epoch));
        for broker in image.brokers().values().filter(|broker| broker.is_active()) {
            self.active.entry(broker.id).or_insert((broker.epoch, now + self.delay));
        }
        let has_ended_since = |(_, end): &(Offset, Monotonic)| self.last_round < *end && *end <= now;
        let is_periodic = self.last_round + self.delay.clamp(ROUND_EVERY_MIN, ROUND_EVERY_MAX) <= now;
        if !is_periodic && !self.active.values().any(has_ended_since) {
            return None;
        }
        self.last_round = now;
        Some(self.active.iter().filter(|(_, (_, end))| *end <= now).map(|(node, _)| *node).collect())
    }
}
