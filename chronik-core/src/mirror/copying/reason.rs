//! Why a mirrored topic stops. The text is stored in the metadata, and clients get it with refused writes.

use super::Unusable;
use crate::ids::{Offset, TopicId};
use crate::metadata::mirror::may_be_same;

/// The part of the text of [`Reason::MissedTombstones`] by which a stored reason is recognised.
const MISSED: &str = "it may lack tombstones or markers";

/// Why the copy of a topic cannot continue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Reason {
    #[error("the topic was deleted at the source")]
    TopicDeleted,
    #[error("the topic was deleted at the source, and another topic has its name now")]
    TopicRecreated,
    #[error(
        "the source has lost records of partition {partition} that it had served: its log was truncated to offset {at} or \
         earlier, and the copy ends at {end}"
    )]
    Truncated { partition: i32, at: Offset, end: Offset },
    #[error("the source has other records than the copy in partition {partition}, at offset {at} or earlier")]
    Differs { partition: i32, at: Offset },
    #[error(
        "the source has deleted the offsets from {end} up to {start} of partition {partition} before they were copied"
    )]
    Deleted { partition: i32, end: Offset, start: Offset },
    #[error(
        "the copy of partition {partition} was behind for {behind_ms} ms, which is more than the source's \
         delete.retention.ms of {kept_ms}, so {MISSED}. Raise that value before the topic is copied again"
    )]
    MissedTombstones { partition: i32, behind_ms: i64, kept_ms: i64 },
    #[error("partition {partition} cannot be copied from offset {end} on: {why}")]
    Unusable { partition: i32, end: Offset, why: Unusable },
}

impl Reason {
    /// Judges a topic by the ids that the source's brokers have for its name; `None` from a broker without the topic. One broker
    /// may have stale metadata, so all that answer must agree.
    pub fn of_topic(followed: TopicId, ids: &[Option<TopicId>]) -> Option<Self> {
        if ids.is_empty() || ids.iter().flatten().any(|id| may_be_same(followed, *id)) {
            return None;
        }
        Some(if ids.iter().any(Option::is_some) { Self::TopicRecreated } else { Self::TopicDeleted })
    }

    /// Whether a topic that has stopped with this text may follow again. The copier finds all other reasons again if they still
    /// hold, but a longer `delete.retention.ms` would hide this one.
    pub fn allows_resuming(text: &str) -> bool {
        !text.contains(MISSED)
    }
}
