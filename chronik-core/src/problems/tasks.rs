//! The problem of a background task that has panicked.

use super::{Kind, Problem};
use crate::ids::NodeId;
use std::time::Duration;

/// How long a restarted task is reported after its last panic. Retention runs twice in this time by default.
pub const TASK_REPORTED_FOR: Duration = Duration::from_mins(10);

/// The recent panics of the tasks with one name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailingTask {
    pub name: &'static str,
    /// The partition and the message of the last panic.
    pub partition: Option<String>,
    pub message: String,
    pub panics: u64,
    /// The node repeats the work by itself.
    pub is_repeated: bool,
}

impl FailingTask {
    /// It is never urgent. That would stop the rolling restart that installs a corrected release.
    pub(super) fn problem(&self, node: NodeId) -> Problem {
        let Self { name, partition, message, panics, is_repeated } = self;
        let times = if *panics == 1 { "once".to_owned() } else { format!("{panics} times, last") };
        let in_partition = partition.as_ref().map(|partition| format!(" in {partition}")).unwrap_or_default();
        let next = if *is_repeated { "The node tries again." } else { "Its work is not repeated." };
        let what =
            format!("The task \"{name}\" of node {node} has panicked {times}{in_partition} with: {message}. {next}");
        Problem::of(Kind::TaskFails, false, what)
    }
}
