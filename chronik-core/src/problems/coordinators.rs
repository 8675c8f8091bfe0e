//! The problems that a loss leaves for coordinators and their transactions.

use super::{Kind, Problem, Remedy};
use crate::ids::{NodeId, Offset};
use crate::names::CONSUMER_OFFSETS;
use crate::time::Timestamp;
use crate::words::topic_option;
use std::collections::BTreeSet;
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

/// A transaction that a loss has left open in a partition, and whose outcome no coordinator could prove.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct AbortedTransaction {
    pub topic: String,
    pub partition: i32,
    pub producer: i64,
    /// The offset of its first record.
    pub first: i64,
}

/// One problem for all such transactions of a node. It names at most `count_max`.
pub(super) fn of_aborted(node: NodeId, all: &[AbortedTransaction], count_max: usize) -> Option<Problem> {
    all.first()?;
    let name = |it: &AbortedTransaction| {
        format!("producer {} in {}-{} from offset {}", it.producer, it.topic, it.partition, it.first)
    };
    let mut names = Vec::from_iter(all.iter().take(count_max).map(name));
    names.extend((all.len() > count_max).then(|| "others, which the node's log names".to_owned()));
    let what = format!(
        "Node {node} has aborted transactions whose outcome was lost: {}. They may have been committed, and may be visible in \
         other partitions.",
        names.join("; ")
    );
    let topics = BTreeSet::from_iter(all.iter().take(count_max).map(|it| &*it.topic));
    let advise = |topic| match topic {
        CONSUMER_OFFSETS => Remedy::inspect("Check the offsets of their groups, which may read records again."),
        _ => Remedy::inspect(format!(
            "Read their records with `chronik consume {} --from-beginning --isolation-level read_uncommitted --json`, and \
             produce those of committed transactions again.",
            crate::words::shell_quoted(topic)
        )),
    };
    let remedies = Vec::from_iter(topics.into_iter().map(advise).chain([Remedy::Scrub]));
    Some(Problem::with_remedies(Kind::RecordsLost, false, what, remedies).with_command("chronik cluster scrub"))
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
