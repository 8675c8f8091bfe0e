//! What a seed chooses for a run with a mirror.

use super::source::{TIMESTAMP_BEFORE, TIMESTAMP_TYPE};
use crate::rng::Rng;
use crate::scenario::{Fault, Scenario};
use chronik_core::ids::Offset;
use std::time::Duration;

/// The faults of this cluster. They lose no committed records.
const OF_ONE_NODE: [Fault; 3] = [Fault::Kill, Fault::PowerCut, Fault::Pause];
const OF_THREE_NODES: [Fault; 4] = [Fault::PowerCutAll, Fault::CutPair, Fault::Isolate, Fault::CutForRecords];

/// How the source authorizes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Security {
    /// No authorizer, so the operator stops the producers.
    None,
    /// `allow.everyone.if.no.acl.found`, and no rule for the topic.
    Open,
    /// Only the applications and the mirror have rights.
    Rules,
}

/// The `cleanup.policy` of the topic in both clusters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cleanup {
    None,
    Delete,
    Compact { kept_ms: i64 },
}

/// What happens at the source that the mirror may not be able to follow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Accident {
    UncleanElections,
    /// The topic is deleted and created again.
    NewTopic,
    /// Records are deleted before they are copied.
    EarlyRetention,
    /// Tombstones and markers are removed after less time than a copier is away.
    ShortTombstones,
    /// A super user writes after the switch.
    ForeignWrites,
}

#[derive(Clone, Debug)]
pub struct Plan {
    pub partitions: usize,
    pub first_offset: Offset,
    pub cleanup: Cleanup,
    pub accident: Option<Accident>,
    pub security: Security,
    /// The lock does not stop the mirror's user.
    pub is_super_user: bool,
    pub sets_times: bool,
    pub limits_times: bool,
    /// The first two are idempotent, and further ones transactional.
    pub source_producers: usize,
    pub source_begins: Duration,
    pub source_rests_once_in: u64,
    pub fetch_bytes: usize,
    /// Of a thousand requests to the source, this many are lost or get no answer.
    pub lost_requests: u64,
    pub copiers: usize,
    /// The longest time for which a copier is away.
    pub copier_away_ms: u64,
    /// A producer here has got its id before the topic exists. Otherwise one comes from the source and keeps its id.
    pub has_early_producer: bool,
    pub has_own_transactions: bool,
    /// The number of the operator's decisions.
    pub commands: u64,
}

impl Plan {
    pub fn of(rng: &mut Rng) -> Self {
        use Accident::*;
        let accidents = [UncleanElections, UncleanElections, NewTopic, EarlyRetention, ShortTombstones, ForeignWrites];
        let accident = rng.pick(&accidents).copied().filter(|_| rng.once_in(2));
        let cleanups = [Cleanup::None, Cleanup::Delete, Cleanup::Compact { kept_ms: 86_400_000 }];
        Self {
            partitions: rng.between(1, 2) as usize,
            first_offset: Offset(if rng.once_in(3) { rng.between(1, 40_000) as i64 } else { 0 }),
            cleanup: match accident {
                Some(EarlyRetention) => Cleanup::Delete,
                Some(ShortTombstones) => Cleanup::Compact { kept_ms: 1_500 },
                // A return cannot identify the producer of a deleted batch.
                Some(ForeignWrites) => Cleanup::None,
                _ => cleanups[rng.index(cleanups.len())],
            },
            accident,
            security: [Security::None, Security::Open, Security::Open, Security::Rules][rng.index(4)],
            is_super_user: rng.once_in(2),
            sets_times: rng.once_in(4),
            limits_times: rng.once_in(4),
            source_producers: rng.between(1, 4) as usize,
            source_begins: Duration::from_millis(if rng.once_in(4) { rng.below(8_000) } else { 0 }),
            source_rests_once_in: rng.between(2, 10),
            fetch_bytes: rng.between(200, 2_000) as usize,
            lost_requests: if rng.once_in(2) { rng.below(30) } else { 0 },
            copiers: rng.between(1, 2) as usize,
            copier_away_ms: if accident.is_some() || rng.once_in(4) { 10_000 } else { 500 },
            has_early_producer: rng.once_in(2),
            has_own_transactions: rng.once_in(2),
            commands: rng.between(1, 5),
        }
    }

    /// The configurations of the source that would change or refuse the records of a return.
    pub fn time_configs(&self) -> impl Iterator<Item = (&'static str, &'static str)> {
        let sets = self.sets_times.then_some((TIMESTAMP_TYPE, "LogAppendTime"));
        sets.into_iter().chain(self.limits_times.then_some((TIMESTAMP_BEFORE, "100")))
    }

    /// The configurations of the topic here. Retention and compaction remove as much as they may.
    pub fn configs(&self) -> Vec<(String, String)> {
        let mut configs = match self.cleanup {
            Cleanup::None => Vec::new(),
            Cleanup::Delete => vec![("retention.bytes", "1024".to_owned())],
            Cleanup::Compact { kept_ms } => vec![
                ("cleanup.policy", "compact".to_owned()),
                ("min.cleanable.dirty.ratio", "0".to_owned()),
                ("delete.retention.ms", kept_ms.to_string()),
            ],
        };
        configs.extend(self.sets_times.then(|| (TIMESTAMP_TYPE, "LogAppendTime".to_owned())));
        configs.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
    }
}

/// Makes the scenario that of a run with a mirror. Most have a single broker, which takes much less time than three nodes.
pub fn fit(scenario: &mut Scenario, rng: &mut Rng) {
    scenario.nodes = if rng.once_in(4) { 3 } else { 1 };
    let of_cluster = OF_THREE_NODES.into_iter().filter(|_| scenario.nodes > 1);
    scenario.faults = OF_ONE_NODE.into_iter().chain(of_cluster).filter(|_| rng.once_in(3)).collect();
    (scenario.fault_every, scenario.broken_most) = (Duration::from_secs(4), Duration::from_secs(3));
    scenario.link_conditions.delay_most = scenario.link_conditions.delay_most.min(Duration::from_millis(10));
    scenario.link_conditions.lost = scenario.link_conditions.lost.min(10);
    (scenario.procedures, scenario.accidents, scenario.administers) = Default::default();
    (scenario.members, scenario.transactions, scenario.shares) = (0, 0, None);
    let node = &mut scenario.node;
    (node.authorizes, node.has_registry, node.moves, node.tiers.is_on) = Default::default();
    node.several_disks.is_on = false;
    (node.segment_bytes, node.retention_every) = (1 << rng.between(10, 11), Some(Duration::from_millis(700)));
}
