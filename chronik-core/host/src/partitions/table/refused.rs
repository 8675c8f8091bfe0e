//! Reports the logs that stay closed until an operator acts.

use super::{Assignment, PartitionTable};
use crate::runtime::lock;
use chronik_core::ids::{LogId, TopicId};
use chronik_core::problems::LogFacts;
use std::ops::RangeBounds;

impl PartitionTable {
    /// The replicas in this range that no retry can open, with the reasons.
    fn refused(&self, range: impl RangeBounds<LogId>) -> Vec<(Assignment, String)> {
        let refused: Vec<_> =
            lock(&self.unopened).range(range).filter_map(|(id, why)| Some((*id, why.clone()?))).collect();
        refused.into_iter().filter_map(|(id, why)| Some((lock(&self.wanted).get(&id)?.clone(), why))).collect()
    }

    pub fn facts(&self) -> LogFacts {
        let refused = self.refused(..).into_iter().map(|(it, why)| (format!("{}-{}", it.topic, it.id.partition), why));
        let strays = self.engines.strays().into_iter().map(|(id, why)| (id.to_string(), why.to_string()));
        LogFacts { refused: refused.collect(), strays: strays.collect() }
    }

    /// The report on the shadow or the move of a topic. Refused replicas are among its failures.
    pub fn describe_second_logs(&self, topic: TopicId) -> chronik_client::operations::reports::SecondLogs {
        let refused = self.refused(LogId { topic, partition: 0 }..=LogId { topic, partition: i32::MAX });
        self.second_logs.report_with(topic, &refused)
    }
}
