//! Completes the reassignments that add no replica, and could not end when they were requested.
//!
//! A removed replica may have the only intact copy of records, and the metadata does not show damage. So the host asks the nodes of
//! the [`due_removals`], and passes the partitions without damage to [`complete_removals`].

use super::draft::Draft;
use super::partition_state::{Lead, complete_reassignment};
use super::{Decision, LEADER_MOVES_PER_ROUND, Reassignment};
use crate::ids::LogId;
use crate::metadata::image::{Image, Partition};

/// A reassignment that waits only for the check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DueRemoval {
    pub goal: Reassignment,
    log: LogId,
    partition_epoch: i32,
}

/// The partition without its old replicas, if enough others are in sync.
fn completed(image: &Image, log: LogId) -> Option<Partition> {
    let topic = image.topic_by_id(log.topic)?;
    let mut target = topic.partition(log.partition)?.clone();
    complete_reassignment(&mut target, topic.config.min_insync_replicas);
    (!target.is_reassigning()).then_some(target)
}

pub fn due_removals(image: &Image) -> impl Iterator<Item = DueRemoval> {
    image.topics.shrinking().filter_map(move |log| {
        let Partition { replicas, partition_epoch, .. } = completed(image, log)?;
        let topic = image.topic_by_id(log.topic)?.name.to_string();
        let goal = Reassignment { topic, partition: log.partition, replicas: Some(replicas) };
        Some(DueRemoval { goal, log, partition_epoch })
    })
}

/// Skips a partition that has changed since its check: a replica that was not asked may have returned.
pub fn complete_removals(image: &Image, checked: &[DueRemoval]) -> Decision<()> {
    let mut draft = Draft::new(image);
    for removal in checked.iter().take(LEADER_MOVES_PER_ROUND) {
        if let Some(target) = completed(image, removal.log)
            && target.partition_epoch == removal.partition_epoch
        {
            draft.update_from(removal.log, target, None, Lead::Keep);
        }
    }
    draft.decide(())
}
