//! How the transactions have ended that were open in a topic when it was deleted. The metadata stores that, and leaders write
//! the markers after a restore.

use crate::ids::ProducerId;
use prost::Message;
use std::collections::BTreeMap;

/// The outcomes that one topic stores. Each change of its undo state writes all of them.
pub const OUTCOMES_MAX: usize = 10_000;

/// The outcomes for the last deletion of a topic. With the default, all open transactions are aborted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outcomes {
    pub(crate) commits: BTreeMap<ProducerId, bool>,
    /// Coordinators store each outcome. That ends at [`OUTCOMES_MAX`].
    pub(crate) are_complete: bool,
    /// Those of the deletion before. A partition may not have written their markers yet.
    pub(crate) former: Option<Box<Outcomes>>,
}

/// See [`Outcomes`].
#[derive(Clone, PartialEq, Eq, Message)]
pub struct OutcomesRecord {
    #[prost(int64, repeated, tag = "1")]
    pub committed: Vec<i64>,
    #[prost(int64, repeated, tag = "2")]
    pub aborted: Vec<i64>,
    #[prost(bool, tag = "3")]
    pub are_complete: bool,
    #[prost(message, optional, boxed, tag = "4")]
    pub former: Option<Box<OutcomesRecord>>,
}

impl Outcomes {
    /// Those of the deletion before the last one. `None` stands for the default.
    pub fn former(&self) -> Option<&Self> {
        self.former.as_deref()
    }

    /// Whether the open transaction of this producer is committed or aborted. `None` if its coordinator will end it.
    pub fn commits(&self, producer: ProducerId) -> Option<bool> {
        self.commits.get(&producer).copied().or((!self.are_complete).then_some(false))
    }

    pub(crate) fn add(&mut self, producer: ProducerId, commits: bool) {
        if self.commits(producer).is_none() {
            self.commits.insert(producer, commits);
            self.are_complete = self.commits.len() < OUTCOMES_MAX;
        }
    }

    pub(crate) fn to_record(&self) -> Option<OutcomesRecord> {
        let ids = |wanted| self.commits.iter().filter(|(_, commits)| **commits == wanted).map(|(id, _)| id.0).collect();
        let record = || OutcomesRecord {
            committed: ids(true),
            aborted: ids(false),
            are_complete: self.are_complete,
            former: self.former().and_then(Self::to_record).map(Box::new),
        };
        (*self != Self::default()).then(record)
    }

    pub(crate) fn of_record(record: &OutcomesRecord) -> Self {
        let committed = record.committed.iter().map(|id| (ProducerId(*id), true));
        let aborted = record.aborted.iter().map(|id| (ProducerId(*id), false));
        let former = record.former.as_deref().map(Self::of_record).map(Box::new);
        Self { commits: committed.chain(aborted).collect(), are_complete: record.are_complete, former }
    }
}
