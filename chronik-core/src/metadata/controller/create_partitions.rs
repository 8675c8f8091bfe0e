//! CreatePartitions: adds partitions to a topic. Their number can never be reduced.

use super::placement::{self, BadAssignment, BadReplication};
use super::{Decision, partition_limit_message};
use crate::ids::NodeId;
use crate::metadata::image::Image;
use crate::metadata::snapshot::partition_record;
use std::collections::BTreeMap;

/// A request for more partitions of a topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MorePartitions {
    pub topic: String,
    /// The new total number of partitions.
    pub count: i32,
    /// The replicas of the new partitions, if they are assigned manually.
    pub assignments: Option<Vec<Vec<NodeId>>>,
}

/// Why no partitions were added.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CreatePartitionsError {
    #[error("This server does not host this topic.")]
    UnknownTopic,
    #[error("Duplicate topic name.")]
    Duplicate,
    #[error("The topic {topic} currently has {has} partition(s); {asked} would not be an increase.")]
    NoIncrease { topic: String, has: usize, asked: i32 },
    #[error("Topic already has {0} partition(s).")]
    HasThem(usize),
    /// The coordinator of a group or transaction is determined from the number of partitions.
    #[error(
        "The number of partitions of {0} cannot be changed: it decides which of them holds which group or transaction."
    )]
    Fixed(String),
    #[error(
        "Topic {0} is mirrored, and has the partitions of its source. Add them there while it follows, or here after `chronik \
         mirror finish`."
    )]
    Mirrored(String),
    #[error("Topic {0} is being restored from a backup. Add partitions when that is complete.")]
    BeingRestored(String),
    /// The limit of a request or of the cluster is exceeded.
    #[error("{0}")]
    TooMany(String),
    #[error("{0}")]
    BadReplication(#[from] BadReplication),
    #[error("{0}")]
    BadAssignment(#[from] BadAssignment),
}

/// The result for each topic, in the order of the request.
pub type CreatePartitionsReply = Vec<(String, Result<(), CreatePartitionsError>)>;

pub fn create_partitions(image: &Image, wanted: &[MorePartitions]) -> Decision<CreatePartitionsReply> {
    add_partitions(image, wanted, false)
}

/// Only with `is_for_mirror` can a topic grow that may still follow its source.
pub(super) fn add_partitions(
    image: &Image,
    wanted: &[MorePartitions],
    is_for_mirror: bool,
) -> Decision<CreatePartitionsReply> {
    let mut repeated = BTreeMap::new();
    for topic in wanted {
        *repeated.entry(topic.topic.as_str()).or_insert(0usize) += 1;
    }
    let mut records = Vec::new();
    let mut partitions_left = image.partitions_left();
    let mut grow = |more: &MorePartitions| -> Result<(), CreatePartitionsError> {
        if repeated[more.topic.as_str()] > 1 {
            return Err(CreatePartitionsError::Duplicate);
        }
        let topic = image.topic(&more.topic).ok_or(CreatePartitionsError::UnknownTopic)?;
        let has = topic.partitions.len();
        let count = usize::try_from(more.count).unwrap_or(0);
        if count == has {
            return Err(CreatePartitionsError::HasThem(has));
        }
        if count < has {
            let topic = more.topic.clone();
            return Err(CreatePartitionsError::NoIncrease { topic, has, asked: more.count });
        }
        if topic.internal {
            return Err(CreatePartitionsError::Fixed(more.topic.clone()));
        }
        if topic.is_being_restored() {
            return Err(CreatePartitionsError::BeingRestored(more.topic.clone()));
        }
        if topic.is_tied_to_source() && !is_for_mirror {
            return Err(CreatePartitionsError::Mirrored(more.topic.clone()));
        }
        let added = count - has;
        if added > partitions_left {
            return Err(CreatePartitionsError::TooMany(partition_limit_message(image)));
        }
        let factor = topic.replication_factor();
        let racks = &topic.config.leader_racks;
        let placed = match &more.assignments {
            None => placement::place(image, topic.id, racks, has, added, i16::try_from(factor).unwrap_or(i16::MAX))?,
            Some(given) if given.len() != added => {
                return Err(BadAssignment::WrongCount { added, given: given.len() }.into());
            }
            Some(given) => {
                for replicas in given {
                    placement::check_replicas(image, replicas, Some(factor))?;
                    placement::check_cordons(image, replicas)?;
                }
                given.clone()
            }
        };
        let first = i32::try_from(has).unwrap_or(i32::MAX);
        let states = placement::all_fresh(image, &topic.config, first, placed)?;
        partitions_left -= added;
        records.extend(states.iter().map(|(number, state)| partition_record(topic.id, *number, state)));
        Ok(())
    };
    let reply = wanted.iter().map(|more| (more.topic.clone(), grow(more))).collect();
    Decision::new(records, reply)
}
