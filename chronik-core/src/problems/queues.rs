//! The problems of share groups that have lost their progress or their jobs.

use super::words::{shell_quoted, topic_option};
use super::{Kind, Problem};
use crate::ids::NodeId;
use std::time::Duration;

/// How long deleted jobs are reported after the last one, unless the settings change.
pub const DELETED_JOBS_REPORTED_FOR: Duration = Duration::from_hours(1);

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_that_needs_quotes_follows_all_options() {
        let problem = MissingState { group: "my queue".into(), topic: "-jobs".into() }.problem();
        let expected = "chronik group reset-offsets --topic=-jobs --to-start -- 'my queue'";
        assert_eq!(problem.command.as_deref(), Some(expected));
    }
}
