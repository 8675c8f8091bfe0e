//! The records of share groups, in Kafka's formats:
//!
//! | key | value |
//! |---|---|
//! | 10: group, member | what the member has sent about itself |
//! | 11: group | group epoch, hash of the partitions that can be assigned |
//! | 12: group | epoch of the target assignment, time of its calculation (tag 0) |
//! | 13: group, member | the member's target assignment |
//! | 14: group, member | the member's epochs and partitions |
//! | 15: group | the partitions whose state is being initialised, is initialised, or is being deleted |

use crate::group::group_members::records::{
    AnyChange, Current, GroupEpoch, Partitions, Progress, RecordTypes, Target, with_epoch, without_epochs,
};
use crate::group::group_members::{self, GroupMembers, Protocol};
use crate::group::state::Group;
use crate::ids::TopicId;
use crate::metadata::group_config::GroupType;
use crate::record_fields::structure;
use crate::time::Monotonic;
use std::collections::BTreeSet;

/// What a member has sent about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Worker {
    pub rack_id: Option<String>,
    pub client_id: String,
    pub client_host: String,
    pub topics: BTreeSet<String>,
}

/// The partitions that have a state at a share coordinator, or may have one. Each list has a topic at most once.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SharedTopics {
    pub initializing: Vec<SharedTopic>,
    pub initialized: Vec<SharedTopic>,
    pub deleting: Vec<DeletedTopic>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SharedTopic {
    pub id: TopicId,
    pub name: String,
    pub partitions: BTreeSet<i32>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeletedTopic {
    pub id: TopicId,
    pub name: String,
}

/// [`GroupEpoch`] with the hash as an ordinary field. Streams groups use it, too.
#[derive(Debug)]
pub struct StoredEpoch {
    epoch: i32,
    topics_hash: i64,
}

/// [`Current`] without revocations, and without the epochs of partitions.
#[derive(Debug)]
pub struct StoredCurrent {
    epoch: i32,
    previous_epoch: i32,
    progress: Progress,
    assigned: Partitions,
}

structure!(Worker { rack_id, client_id, client_host, topics });
structure!(SharedTopics { initializing, initialized, deleting });
structure!(SharedTopic { id, name, partitions });
structure!(DeletedTopic { id, name });
structure!(StoredEpoch { epoch, topics_hash });
structure!(StoredCurrent { epoch, previous_epoch, progress, assigned });

impl From<GroupEpoch> for StoredEpoch {
    fn from(GroupEpoch { epoch, topics_hash }: GroupEpoch) -> Self {
        Self { epoch, topics_hash }
    }
}

impl From<StoredEpoch> for GroupEpoch {
    fn from(StoredEpoch { epoch, topics_hash }: StoredEpoch) -> Self {
        Self { epoch, topics_hash }
    }
}

impl From<Current> for StoredCurrent {
    fn from(Current { epoch, previous_epoch, progress, assigned, .. }: Current) -> Self {
        Self { epoch, previous_epoch, progress, assigned: without_epochs(&assigned) }
    }
}

impl From<StoredCurrent> for Current {
    fn from(StoredCurrent { epoch, previous_epoch, progress, assigned }: StoredCurrent) -> Self {
        Self { epoch, previous_epoch, progress, assigned: with_epoch(assigned, 0), ..Self::NEW.clone() }
    }
}

/// The protocol of share groups.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Workers;

/// The change of a record.
pub type Change = group_members::records::Change<Workers>;

impl Protocol for Workers {
    const TYPE: GroupType = GroupType::Share;
    const RECORDS: RecordTypes =
        RecordTypes { epoch: 11, member: 10, target_epoch: 12, target: 13, current: 14, own: 15, own_is_named: false };

    type Unit = TopicId;
    type Member = Worker;
    type Own = SharedTopics;
    /// When share coordinators were last asked to change states.
    type Volatile = Option<Monotonic>;
    type StoredEpoch = StoredEpoch;
    type StoredTarget = Target;
    type StoredCurrent = StoredCurrent;

    fn group_members<K>(group: &Group<K>) -> &GroupMembers<Self> {
        &group.share
    }

    fn group_members_mut<K>(group: &mut Group<K>) -> &mut GroupMembers<Self> {
        &mut group.share
    }

    fn any(change: Change) -> AnyChange {
        AnyChange::Share(change)
    }

    fn instance_id(_: &Worker) -> Option<&String> {
        None
    }

    fn rebalance_timeout_ms(_: &Worker) -> i32 {
        0
    }

    fn is_taken(_: &GroupMembers<Self>, _: &str, _: &TopicId, _: i32) -> bool {
        false
    }
}
