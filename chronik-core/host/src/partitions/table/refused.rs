//! Reports the logs that stay closed until an operator acts.

use super::{Assignment, OpenError, PartitionTable};
use crate::engines::LogError;
use crate::runtime::lock;
use chronik_core::causes::with_causes;
use chronik_core::ids::{LogId, TopicId};
use chronik_core::problems::{LogFacts, MissingPlugin, RefusedLog, Unusable};
use std::collections::BTreeMap;
use std::ops::RangeBounds;

impl OpenError {
    /// The kind and the text of a failure that no retry ends.
    pub(super) fn as_refusal(&self) -> (Unusable, String) {
        let kind = match self {
            Self::Missing { .. } => Unusable::Missing,
            Self::Engine { source, .. } => match source {
                LogError::Incomplete { absent, .. } if absent.is_empty() => Unusable::Missing,
                LogError::Incomplete { .. }
                | LogError::MoveLacksEngine { .. }
                | LogError::MoveLacksEngineAndCopy { .. } => Unusable::LacksEngine,
                LogError::Stray { .. } => Unusable::Stray,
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
    /// The replicas in this range that no retry can open, with the reasons.
    fn refused(&self, range: impl RangeBounds<LogId>) -> Vec<(Assignment, (Unusable, String))> {
        let mut refused = lock(&self.retries).refused.clone();
        refused.retain(|id, _| range.contains(id));
        refused.extend(lock(&self.unopened).range(range).filter_map(|(id, why)| Some((*id, why.clone()?))));
        refused.into_iter().filter_map(|(id, why)| Some((lock(&self.wanted).get(&id)?.clone(), why))).collect()
    }

    pub fn facts(&self) -> LogFacts {
        let name = |replica: &Assignment| format!("{}-{}", replica.topic, replica.id.partition);
        let (mut plugins, mut refused) = (BTreeMap::new(), Vec::new());
        let mut add = |replica: &Assignment, why: String, is_restarting: bool| {
            let plugin = || MissingPlugin { name: replica.storage.clone(), why, is_restarting, partitions: Vec::new() };
            plugins.entry(replica.storage.clone()).or_insert_with(plugin).partitions.push(name(replica));
        };
        let mut refusals = Vec::new();
        for (replica, (kind, why)) in self.refused(..) {
            match self.engines.is_missing(&replica.storage) {
                true => add(&replica, why, false),
                false => {
                    refused.push((name(&replica), why));
                    let can_give_up_end = replica.can_give_up_end();
                    refusals.push(RefusedLog { log: replica.id, topic: replica.topic, why: kind, can_give_up_end });
                }
            }
        }
        for replica in self.offline().into_iter().filter_map(|id| lock(&self.wanted).get(&id).cloned()) {
            self.engines.processes.ended(&replica.storage).into_iter().for_each(|why| add(&replica, why, true));
        }
        let strays = self.engines.strays().into_iter().map(|(id, why)| (id.to_string(), why.to_string()));
        LogFacts {
            refused,
            refusals,
            shortened: self.unreportable_losses(),
            strays: strays.collect(),
            plugins: plugins.into_values().collect(),
            unmaintained: self.totals().failures.lasting(self.runtime().monotonic()),
            refuses_producers: self.totals().producers.is_full(),
        }
    }

    /// The report on the shadow or the move of a topic. Refused replicas are among its failures.
    pub fn describe_second_logs(&self, topic: TopicId) -> chronik_client::operations::reports::SecondLogs {
        let refused = self.refused(LogId { topic, partition: 0 }..=LogId { topic, partition: i32::MAX });
        let refused = Vec::from_iter(refused.into_iter().map(|(replica, (_, why))| (replica, why)));
        self.second_logs.report_with(topic, &refused)
    }
}
