//! The problems that the loss of an internal topic leaves.

use super::words::topic_option;
use super::{Kind, Problem};
use crate::ids::{NodeId, Offset};
use crate::metadata::names::CONSUMER_OFFSETS;
use crate::time::Timestamp;
use std::time::Duration;

/// The time that a coordinator gets to abort a transaction after its time-out. It covers an election.
const ABORT_WITHIN: Duration = Duration::from_secs(15);

/// An internal topic that is needed, and cannot be created.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MissingTopic {
    pub name: String,
    pub why: String,
}

impl MissingTopic {
    /// All nodes find it, so the text names none.
    pub(super) fn problem(&self) -> Problem {
        let Self { name, why } = self;
        let what = format!("The internal topic {name} does not exist, and cannot be created: {why}.");
        // Otherwise the first client of a transaction or a queue could stop a rolling restart.
        let is_urgent = name == CONSUMER_OFFSETS;
        Problem::of(Kind::InternalTopicMissing, is_urgent, what)
    }
}

/// The oldest open transaction of a partition, which no coordinator has ended in time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HangingTransaction {
    pub topic: String,
    pub partition: i32,
    pub first: Offset,
}

impl HangingTransaction {
    /// A transaction hangs if its last record was appended before this time. `timeout_max` is `transactions.max_timeout_ms`.
    pub fn horizon(now: Timestamp, timeout_max: Duration) -> Timestamp {
        let age_ms = i64::try_from((timeout_max + ABORT_WITHIN).as_millis()).unwrap_or(i64::MAX);
        Timestamp(now.0.saturating_sub(age_ms))
    }

    pub(super) fn problem(&self, node: NodeId) -> Problem {
        let Self { topic, partition, first } = self;
        let offset = first.0;
        let what = format!(
            "Node {node} has a transaction in {topic}-{partition} that is open for longer than any time-out. Consumers of \
             committed records stand still at offset {offset}."
        );
        let topic = topic_option(topic);
        let command = format!("chronik transaction abort {topic} --partition {partition} --offset {offset}");
        Problem::of(Kind::TransactionHangs, false, what).with_command(command)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_missing_offsets_of_groups_are_urgent() {
        let is_urgent = |name: &str| MissingTopic { name: name.into(), why: "no room".into() }.problem().urgent;
        assert_eq!([CONSUMER_OFFSETS, "__transaction_state"].map(is_urgent), [true, false]);
    }
}
