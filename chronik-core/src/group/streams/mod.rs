//! Streams groups (KIP-1071): the coordinator assigns the tasks of a Kafka Streams application. A task is a subtopology and a
//! partition number. One member runs it as the active task. Members in other processes may keep its state as standby tasks.
//! Warm-up tasks are never assigned, as in Kafka 4.4.
//!
//! - [`heartbeat`]: the requests of members. [`assignor`]: calculates the target assignment.
//! - [`topology`]: the numbers of tasks, and the internal topics.
//! - [`records`]: the records.

pub mod assignor;
pub mod heartbeat;
pub mod records;
pub mod topology;

#[cfg(test)]
mod tests;

use self::heartbeat::Endpoints;
use self::records::{Streams, Topology};
use self::topology::Layout;
use crate::time::Monotonic;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The state of a streams group.
pub type StreamsGroup = super::group_members::GroupMembers<Streams>;

/// The offsets of a member's state stores, by subtopology and partition.
pub type TaskOffsets = BTreeMap<(String, i32), i64>;

/// The state of a group that is not stored.
#[derive(Debug, Default)]
pub struct Volatile {
    /// The topology with the metadata at [`StreamsGroup::checked`].
    layout: Option<Layout>,
    /// Calculated when a heartbeat needs it.
    endpoints: Option<Arc<Endpoints>>,
    /// The first assignment waits until then for more members.
    delayed_until: Option<Monotonic>,
    /// The member that has asked all others to shut down.
    shutdown_by: Option<String>,
    /// What the members have last reported: their offsets, and the end offsets.
    pub offsets: BTreeMap<String, [TaskOffsets; 2]>,
}

impl StreamsGroup {
    pub fn topology(&self) -> Option<&Topology> {
        self.own().get("")
    }

    /// Whether topics were missing or unsuitable at the last heartbeat.
    pub fn is_not_ready(&self) -> bool {
        self.volatile.layout.as_ref().is_some_and(|layout| layout.problem.is_some())
    }
}
