//! The problems of share groups that have lost their progress or their jobs, or cannot write dead letters.

use super::{Kind, Problem};
use crate::ids::NodeId;
use crate::metadata::dead_letters::Blocker;
use crate::words::{shell_quoted, topic_option};
use std::ops::Range;
use std::time::Duration;

/// How long deleted jobs are reported after the last one, unless the settings change.
pub const DELETED_JOBS_REPORTED_FOR: Duration = Duration::from_hours(1);
/// The same for lost letters. Their jobs can be repeated while the log has them, and this is the default retention.
pub const LOST_LETTERS_REPORTED_FOR: Duration = Duration::from_hours(7 * 24);
/// The most ranges of offsets that are kept of the lost letters of a group and a topic.
const RANGES_MAX: usize = 50;

/// A share group whose workers fetch partitions of a topic for which no state is stored.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct MissingState {
    pub group: String,
    pub topic: String,
}

impl MissingState {
    /// The leaders of several partitions find it, so the text names no node. It is not urgent, because one client
    /// that fetches without joining its group could then stop a rolling restart.
    pub(super) fn problem(&self) -> Problem {
        let Self { group, topic } = self;
        let what = format!(
            "Share group {group} gets no records of {topic}: its progress is not stored, as after a deletion of \
             __share_group_state."
        );
        let command = format!("chronik group reset-offsets {} --to-start {}", topic_option(topic), shell_quoted(group));
        Problem::of(Kind::QueueStateMissing, false, what).with_command(command)
    }
}

/// The records of a topic that were deleted between two deliveries to a share group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeletedJobs {
    pub group: String,
    pub topic: String,
    pub records: u64,
}

impl DeletedJobs {
    pub(super) fn problem(&self, node: NodeId) -> Problem {
        let Self { group, topic, records } = self;
        let what = format!(
            "Share group {group} has lost jobs of {topic} on node {node}: {records} waited for a retry when they were deleted. \
             They have no dead letters."
        );
        let command = format!("chronik group describe {}", shell_quoted(group));
        Problem::of(Kind::QueueJobsDeleted, false, what).with_command(command)
    }
}

/// The failed records of a share group that stay unfinished, because its dead-letter topic takes no letters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WaitingLetters {
    group: String,
    records: u64,
    why: String,
    command: Option<String>,
}

impl WaitingLetters {
    /// `topic` is the dead-letter topic.
    pub fn new(group: &str, records: u64, topic: &str, blocker: Blocker<'_>) -> Self {
        let why = format!("The dead-letter topic {topic} {}.", blocker.text(topic));
        Self { group: group.to_owned(), records, why, command: blocker.command(topic) }
    }

    /// It is not urgent, because a setting of one group must not stop a rolling restart.
    pub(super) fn problem(&self, node: NodeId) -> Problem {
        let Self { group, records, why, command } = self;
        let what = format!("Share group {group} has failed jobs without dead letters: {records} on node {node}. {why}");
        Problem { command: command.clone(), ..Problem::of(Kind::DeadLettersWait, false, what) }
    }
}

/// Why a failed record is finished without a complete dead letter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LetterLoss {
    /// The topic has refused the letter.
    Refused,
    /// The letter lacks the value, which does not fit.
    TooLarge,
    /// The letter only names the record, which was deleted or cannot be decoded.
    NoRecord,
}

impl LetterLoss {
    pub fn text(self) -> &'static str {
        match self {
            Self::Refused => "the dead-letter topic has refused their letters",
            Self::TooLarge => "their letters lack the values, which are too large",
            Self::NoRecord => "their letters have no copies, because the records were deleted or cannot be decoded",
        }
    }
}

/// The records of a topic that a share group has finished without complete dead letters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostLetters {
    group: String,
    topic: String,
    loss: LetterLoss,
    records: u64,
    /// The partitions and offsets of the first ones.
    ranges: Vec<(i32, Range<i64>)>,
}

impl LostLetters {
    pub fn new(group: &str, topic: &str, loss: LetterLoss) -> Self {
        Self { group: group.to_owned(), topic: topic.to_owned(), loss, records: 0, ranges: Vec::new() }
    }

    pub fn add(&mut self, partition: i32, offset: i64) {
        let is_near =
            |(of, range): &&mut (i32, Range<i64>)| *of == partition && (range.start..=range.end).contains(&offset);
        let has_room = self.ranges.len() < RANGES_MAX;
        match self.ranges.iter_mut().find(is_near) {
            // The record has failed again, after a reset or a restart of its share partition.
            Some((_, range)) if offset < range.end => return,
            Some((_, range)) => range.end += 1,
            None if has_room => self.ranges.push((partition, offset..offset + 1)),
            None => {}
        }
        self.records += 1;
    }

    pub(super) fn problem(&self, node: NodeId) -> Problem {
        let Self { group, topic, loss, records, ranges } = self;
        let describe = |(partition, range): &(i32, Range<i64>)| match (range.start, range.end - 1) {
            (first, last) if first == last => format!("{topic}-{partition} offset {first}"),
            (first, last) => format!("{topic}-{partition} offsets {first} to {last}"),
        };
        let mut listed = Vec::from_iter(ranges.iter().map(describe)).join(", ");
        let named: u64 = ranges.iter().map(|(_, range)| range.end.abs_diff(range.start)).sum();
        if named < *records {
            listed += &format!(", and {} more", records - named);
        }
        let what = format!("Share group {group} has given up jobs on node {node}, and {}: {listed}.", loss.text());
        let command =
            ranges.first().filter(|_| *loss != LetterLoss::NoRecord).map(|(partition, Range { start, end })| {
                let topic = topic_option(topic);
                format!("chronik consume {topic} --partition {partition} --offset {start} --until-offset {end} --json")
            });
        Problem { command, ..Problem::of(Kind::DeadLettersLost, false, what) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_letters_keep_their_first_offsets_and_count_the_others() {
        let mut lost = LostLetters::new("w", "jobs", LetterLoss::Refused);
        for (partition, offset) in [(0, 4), (1, 5), (0, 5), (0, 4), (0, 9)] {
            lost.add(partition, offset);
        }
        let problem = lost.problem(NodeId(1));
        assert!(problem.what.ends_with(": jobs-0 offsets 4 to 5, jobs-1 offset 5, jobs-0 offset 9."), "{problem:?}");
        let expected = "chronik consume --topic jobs --partition 0 --offset 4 --until-offset 6 --json";
        assert_eq!(problem.command.as_deref(), Some(expected));
        (0..100).for_each(|at| lost.add(2, 2 * at));
        assert!(lost.problem(NodeId(1)).what.ends_with("jobs-2 offset 92, and 53 more."), "{lost:?}");
    }

    #[test]
    fn a_group_that_needs_quotes_follows_all_options() {
        let problem = MissingState { group: "my queue".into(), topic: "-jobs".into() }.problem();
        let expected = "chronik group reset-offsets --topic=-jobs --to-start -- 'my queue'";
        assert_eq!(problem.command.as_deref(), Some(expected));
    }
}
