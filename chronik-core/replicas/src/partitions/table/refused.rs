//! The logs that no retry can open. They wait for an intact leader (`chronik_cluster::repair::unopened`), or for an
//! operator.

use super::{Assignment, OpenError, PartitionTable};
use crate::engines::LogError;
use crate::engines::quarantine::Reason;
use crate::partitions::Partition;
use crate::partitions::table::offline_replicas::Refusal;
use chronik_core::causes::with_causes;
use chronik_core::driver::Part;
use chronik_core::ids::{LeaderEpoch, LogId, NodeId, TopicId};
use chronik_core::metadata::engines::BUILT_IN;
use chronik_core::problems::{LogFacts, MissingPlugin, RefusedLog, Unusable};
use chronik_core::time::Monotonic;
use chronik_core::wal::EngineError;
use std::collections::BTreeMap;
use std::ops::RangeBounds;

/// A replica whose log is damaged or not its own, and that another node leads.
#[derive(Clone, Copy)]
pub struct Unopened {
    pub id: LogId,
    pub leader: NodeId,
    pub epoch: LeaderEpoch,
    /// It may open after a truncation.
    pub has_damaged_end: bool,
    /// The controller counts on the log, and can be told to stop that.
    pub is_counted_on: bool,
}

impl OpenError {
    /// Whether the log is the replica's own, and may have intact records that a damaged leader needs.
    pub(super) fn may_hide_records(&self) -> bool {
        !matches!(self, Self::Lost { .. } | Self::Engine { source: LogError::Removed, .. })
            && self.as_refusal().0 == Unusable::Damaged
    }

    /// The kind and the text of a failure that no retry ends.
    pub(super) fn as_refusal(&self) -> Refusal {
        let kind = match self {
            Self::Missing { .. } => Unusable::Missing,
            Self::Engine { source, .. } => match source {
                LogError::Incomplete { absent, .. } if absent.is_empty() => Unusable::Missing,
                LogError::Incomplete { .. }
                | LogError::MoveLacksEngine { .. }
                | LogError::MoveLacksEngineAndCopy { .. } => Unusable::LacksEngine,
                LogError::Stray { .. } => Unusable::Stray,
                LogError::Engine(EngineError::CannotSetAside) => Unusable::CannotSetAside,
                LogError::Engine(_) if self.is_damage() => Unusable::Damaged,
                _ => Unusable::Other,
            },
            _ if self.is_damage() => Unusable::Damaged,
            _ => Unusable::Other,
        };
        (kind, with_causes(self))
    }
}

impl PartitionTable {
    /// The logs that can be filled again once their leaders are verified. Those that a repair holds are left to it.
    pub fn awaiting_leaders(&self) -> Vec<Unopened> {
        let Some((node, image)) = self.engines.owner.metadata() else { return Vec::new() };
        let damage = &self.totals().damage;
        let unopened = |(Assignment { id, storage, .. }, (kind, _)): (Assignment, Refusal)| {
            let state = image.replica_of(node, id)?;
            let leader = state.leader.filter(|leader| *leader != node && !damage.holds(id))?;
            let is_damaged = kind == Unusable::Damaged;
            let is_counted_on = state.depends_on(node);
            let waits =
                if is_counted_on { is_damaged || kind == Unusable::Stray } else { is_damaged && damage.would_hold(id) };
            let has_damaged_end = storage == BUILT_IN && self.offline_replicas.has_damaged_end(id);
            waits.then_some(Unopened { id, leader, epoch: state.leader_epoch, has_damaged_end, is_counted_on })
        };
        self.refused(..).into_iter().chain(self.failed(|it| it.health.needs_refill())).filter_map(unopened).collect()
    }

    /// The open replicas that have failed for this cause. They are treated like damaged logs.
    fn failed(&self, has_cause: fn(&Partition) -> bool) -> Vec<(Assignment, Refusal)> {
        let failed = self.may_be_offline().into_iter().filter(|partition| has_cause(partition));
        let wanted = failed.filter_map(|partition| self.assignments.get(partition.id()));
        wanted.map(|replica| (replica, (Unusable::Damaged, "its log has failed as damaged".to_owned()))).collect()
    }

    pub fn record_leader(&self, id: LogId, epoch: LeaderEpoch, is_intact: bool, until: Monotonic) {
        if self.assignments.contains(id) {
            self.offline_replicas.add_leader(id, epoch, is_intact, until);
        }
        if is_intact {
            self.offline_replicas.retry_now(id);
        }
    }

    /// A repair that fills the log again has verified a replica, too. A node without repairs cannot ask.
    pub(super) fn has_intact_leader(&self, wanted: &Assignment) -> bool {
        !self.totals().damage.would_hold(wanted.id)
            || self.offline_replicas.is_leader_intact(wanted.id, wanted.role_change.epoch) == Some(true)
    }

    /// An intact leader has all committed records of the log, unless an election since its last ones may have lost some.
    pub(super) fn reason_to_set_aside(&self, wanted: &Assignment) -> Reason {
        let last_epoch = self.totals().watermarks.get(wanted.id).map(|stored| stored.epoch);
        match wanted.role_change.part {
            Part::Follow { unclean_epoch, uncompared_epoch, .. }
                if unclean_epoch.max(uncompared_epoch) <= last_epoch =>
            {
                Reason::Replaced
            }
            _ => Reason::NotRedundant,
        }
    }

    /// The replicas in this range that no retry can open, with the reasons.
    fn refused(&self, range: impl RangeBounds<LogId>) -> Vec<(Assignment, Refusal)> {
        let refused = self.offline_replicas.refusals(range);
        refused.into_iter().filter_map(|(id, why)| Some((self.assignments.get(id)?, why))).collect()
    }

    pub fn facts(&self) -> LogFacts {
        let name = |replica: &Assignment| format!("{}-{}", replica.topic, replica.id.partition);
        let (mut plugins, mut refused) = (BTreeMap::new(), Vec::new());
        let mut add = |replica: &Assignment, why: String, is_restarting: bool| {
            let plugin = || MissingPlugin { name: replica.storage.clone(), why, is_restarting, partitions: Vec::new() };
            plugins.entry(replica.storage.clone()).or_insert_with(plugin).partitions.push(name(replica));
        };
        let mut refusals = Vec::new();
        let waiting = self
            .failed(|it| it.health.is_damaged())
            .into_iter()
            .filter(|(replica, _)| self.offline_replicas.has_damaged_leader(replica));
        for (replica, (kind, why)) in self.refused(..).into_iter().chain(waiting) {
            match self.engines.registry.is_missing(&replica.storage) {
                true => add(&replica, why, false),
                false => {
                    refused.push((name(&replica), why));
                    let can_give_up_end = replica.can_give_up_end();
                    let awaits_leader = self.offline_replicas.has_damaged_leader(&replica);
                    let kind =
                        if awaits_leader && kind == Unusable::Damaged { Unusable::DamagedLikeLeader } else { kind };
                    refusals.push(RefusedLog { log: replica.id, topic: replica.topic, why: kind, can_give_up_end });
                }
            }
        }
        for replica in self.offline().into_iter().filter_map(|id| self.assignments.get(id)) {
            self.engines
                .registry
                .processes
                .ended(&replica.storage)
                .into_iter()
                .for_each(|why| add(&replica, why, true));
        }
        let strays = self.engines.owner.strays().into_iter().map(|(id, why)| (id.to_string(), why.to_string()));
        LogFacts {
            refused,
            refusals,
            strays: strays.collect(),
            plugins: plugins.into_values().collect(),
            unmaintained: self.totals().failures.lasting(self.runtime().monotonic()),
            refuses_producers: self.totals().producers.is_full(),
        }
    }

    /// The report on the shadow or the move of a topic. Refused replicas are among its failures.
    pub fn describe_future_logs(&self, topic: TopicId) -> chronik_wire::operations::reports::SecondLogs {
        let refused = self.refused(LogId { topic, partition: 0 }..=LogId { topic, partition: i32::MAX });
        let refused = Vec::from_iter(refused.into_iter().map(|(replica, (_, why))| (replica, why)));
        self.future_logs.report_with(topic, &refused)
    }
}
