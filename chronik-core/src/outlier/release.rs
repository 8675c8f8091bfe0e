//! When a leader must assume that it has been replaced, although its metadata does not say so.
//!
//! Such a leader would acknowledge writes with acks=1 that are truncated later, and name itself to clients that ask no other
//! node. So it *releases* the partition: it refuses writes, and turns all clients away for [`TURN_AWAY`].

use crate::ids::{LogId, NodeId};
use crate::metadata::Image;
use crate::metadata::demotion_reasons::DemotionReasons;
use crate::time::Monotonic;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How long a partition must be in doubt. Elections of a controller and ordinary hand-overs take less.
pub const PATIENCE: Duration = Duration::from_secs(3);
/// Longer than the 10 s that clients wait at most between two connections. Then reads are served again: this may be the last node.
pub const TURN_AWAY: Duration = Duration::from_secs(15);
/// The minimum time between the beginnings of two such periods.
const TURN_AWAY_EVERY: Duration = Duration::from_secs(30);

/// Why a node may lack the latest metadata.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Doubt {
    /// No controller has answered for a session, or the metadata cannot be written, and the other voters are a majority.
    pub has_lost_controller: bool,
    /// It has asked to be replaced, because of a fault that may also stop its metadata.
    pub is_impaired: bool,
}

impl Doubt {
    /// Whether another replica may lead in place of `own`. `following` are the replicas that still replicate from it.
    pub fn concerns(
        self,
        image: &Image,
        demotion_reasons: &DemotionReasons,
        own: NodeId,
        log: LogId,
        following: &[NodeId],
    ) -> bool {
        let Some(topic) = image.topic_by_id(log.topic) else { return false };
        let Some(state) = topic.partition(log.partition) else { return false };
        let others = || state.replicas.iter().filter(|node| **node != own);
        let is_electable = |node: &NodeId| {
            state.isr.contains(node) || state.elr.contains(node) || topic.config.unclean_leader_election_enable
        };
        let is_fit = |node: &NodeId| {
            state.isr.contains(node) && !image.is_drained(*node) && !demotion_reasons.prevent_leading(*node)
        };
        let is_deserted = others().any(is_electable) && !following.iter().any(is_electable);
        self.has_lost_controller && is_deserted || self.is_impaired && others().any(is_fit)
    }
}

/// The partitions of one node that are in doubt.
#[derive(Debug, Default)]
pub struct Release {
    since: BTreeMap<LogId, Monotonic>,
    has_released: bool,
    turned_away_at: Option<Monotonic>,
}

impl Release {
    /// Returns the released partitions.
    pub fn update(&mut self, now: Monotonic, doubtful: impl IntoIterator<Item = LogId>) -> BTreeSet<LogId> {
        self.since = doubtful.into_iter().map(|log| (log, *self.since.get(&log).unwrap_or(&now))).collect();
        let released = self.since.iter().filter(|(_, since)| **since + PATIENCE <= now);
        let released: BTreeSet<LogId> = released.map(|(log, _)| *log).collect();
        let had_released = std::mem::replace(&mut self.has_released, !released.is_empty());
        if self.has_released && !had_released && self.turned_away_at.is_none_or(|at| at + TURN_AWAY_EVERY <= now) {
            self.turned_away_at = Some(now);
        }
        released
    }

    pub fn turns_away(&self, now: Monotonic) -> bool {
        self.has_released && self.turned_away_at.is_some_and(|at| now < at + TURN_AWAY)
    }
}
