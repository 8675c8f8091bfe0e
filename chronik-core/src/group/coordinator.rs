//! The state machine of one `__consumer_offsets` partition, which coordinates the groups of that partition.
//!
//! Commands change the groups immediately and emit the records to store. The driver appends
//! these records in the order of the effects and reports the results in the same order. Only then are the replies emitted that
//! depend on them ([`super::writes`]).
//!
//! **Cost.** A heartbeat only changes its member, and a command only accesses its own group.

use super::consumer::{self, heartbeat::Answer};
use super::limits::{CONVERSION_BYTES_MAX, EXPRESSIONS_MAX, FIELD_BYTES_MAX};
use super::records::Change;
use super::state::{Group, State};
use super::transactions::PendingOffsets;
use super::writes::{Groups, OnCommit};
use super::{share, streams};
use crate::coordinator::journal::Journal;
use crate::coordinator::snapshot;
use crate::coordinator::timers::Timers;
use crate::metadata::{ClusterDefaults, Image};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// The configurable limits and times.
#[derive(Clone, Debug)]
pub struct Settings {
    pub session_timeout_ms_min: i32,
    pub session_timeout_ms_max: i32,
    pub initial_rebalance_delay: Duration,
    pub group_members_max: usize,
    pub groups_max: usize,
    pub offset_metadata_bytes_max: usize,
    pub offsets_retention_ms: i64,
    pub consumer: consumer::Settings,
    pub share_members_max: usize,
    pub streams_members_max: usize,
    pub snapshot: snapshot::Settings,
}

/// Why a group request is refused. Each variant corresponds to one of Kafka's error codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum GroupError {
    #[error("the group id is not valid")]
    InvalidGroupId,
    #[error("the session time-out is outside the allowed range")]
    InvalidSessionTimeout,
    #[error("the member's protocols do not match the group's")]
    InconsistentProtocol,
    #[error("the member is not known")]
    UnknownMember,
    #[error("join again with the given member id")]
    MemberIdRequired,
    #[error("the group is full")]
    GroupFull,
    #[error("another member has taken this instance id")]
    FencedInstance,
    #[error("the generation is not the current one")]
    IllegalGeneration,
    #[error("the group is rebalancing")]
    RebalanceInProgress,
    #[error("the group is not empty")]
    NotEmpty,
    #[error("there is no such group")]
    NotFound,
    #[error("the group consumes the topic")]
    SubscribedToTopic,
    #[error("the offset's metadata is too large")]
    MetadataTooLarge,
    #[error("the offsets are too many for one record batch")]
    CommitTooLarge,
    #[error("the members' metadata is too large for one record")]
    GroupTooLarge,
    #[error("the coordinator cannot store records now")]
    NotAvailable,
    #[error("the producer's epoch is outdated")]
    StaleProducer,
    #[error("the offsets belong to no open transaction")]
    NoTransaction,
    #[error("another transaction coordinator has taken over")]
    CoordinatorFenced,
    #[error("another member still has this instance id")]
    UnreleasedInstance,
    #[error("the member's epoch is not the current one: it must give up its partitions and join again")]
    FencedMemberEpoch,
    #[error("the member's epoch is too old for this partition")]
    StaleMemberEpoch,
    #[error("members of the new protocol need a later version of this request")]
    UnsupportedVersion,
    #[error("Topology updates are not supported yet. Use another application.id, or delete the streams group first.")]
    TopologyChanged,
    #[error("the member names a task that its topology does not have")]
    UnknownTask,
    #[error("The group has {EXPRESSIONS_MAX} different regular expressions, which is the limit. Use another group.")]
    TooManyExpressions,
    #[error("The group id belongs to a group of another type. Use another id, or stop its members and delete it.")]
    OtherType,
    #[error(
        "The classic group cannot change to the new protocol while it has members: {0}. Stop all its members first, or set \
         group.protocol=classic."
    )]
    NotConverted(NotConverted),
}

/// Why a classic group with members stays one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum NotConverted {
    #[error("groups.consumer.migration_policy allows no upgrade")]
    Policy,
    #[error("they are not consumers")]
    NotConsumers,
    #[error("the subscription of a member cannot be read")]
    Subscription,
    #[error("an assignment cannot be read, or has data of a custom assignor")]
    Assignment,
    #[error("its records would exceed {CONVERSION_BYTES_MAX} bytes, or those of a member {FIELD_BYTES_MAX}")]
    TooLarge,
    #[error("streams groups have no members with the classic protocol")]
    Streams,
}

/// The response to a JoinGroup request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Joined {
    pub error: Option<GroupError>,
    pub member_id: String,
    pub generation: i32,
    pub protocol_type: Option<String>,
    pub protocol: Option<String>,
    pub leader: String,
    /// The leader must keep the current assignment (KIP-814).
    pub skip_assignment: bool,
    /// Only sent to the leader.
    pub members: Vec<JoinedMember>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinedMember {
    pub member_id: String,
    pub instance_id: Option<String>,
    pub metadata: Bytes,
}

/// The response to a SyncGroup request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Synced {
    pub protocol_type: Option<String>,
    pub protocol: Option<String>,
    pub assignment: Bytes,
}

/// The answer to a pending request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    Joined(Joined),
    Synced(Result<Synced, GroupError>),
    Heartbeat(Result<Box<Answer>, GroupError>),
    StreamsHeartbeat(Result<Box<streams::heartbeat::Answer>, GroupError>),
    /// The share partitions whose state the share coordinators must change next.
    ShareStates(Result<share::states::StateChanges, GroupError>),
    /// The records were stored, or could not be stored.
    Stored(Result<(), GroupError>),
}

impl Reply {
    /// The answer if the records could not be stored on which this one is based.
    pub(super) fn not_stored(self, error: GroupError) -> Self {
        match self {
            Reply::Joined(joined) => Reply::Joined(Joined { error: Some(error), ..joined }),
            Reply::Synced(_) => Reply::Synced(Err(error)),
            Reply::Heartbeat(_) => Reply::Heartbeat(Err(error)),
            Reply::StreamsHeartbeat(_) => Reply::StreamsHeartbeat(Err(error)),
            Reply::ShareStates(_) => Reply::ShareStates(Err(error)),
            Reply::Stored(_) => Reply::Stored(Err(error)),
        }
    }
}

/// The actions of this coordinator.
pub type Effect<K> = crate::coordinator::Effect<K, Reply>;

/// The coordinator of the groups in one `__consumer_offsets` partition. `K` identifies a pending request.
#[derive(Debug)]
pub struct Coordinator<K> {
    pub(super) settings: Settings,
    pub(super) groups: Groups<K>,
    pub(super) journal: Journal<Change, OnCommit<K>>,
    pub(super) pending: PendingOffsets,
    /// Shown for a group that has nothing but pending offsets. As in Kafka, such a group exists, and is empty.
    blank: Box<Group<K>>,
    /// Answers that wait until the writes up to this ticket are completed.
    pub(super) waiting: BTreeMap<u64, Vec<(K, Reply)>>,
    /// Groups whose members and assignments may differ from the log, since a write was undone that may still be committed.
    /// Nobody gets an assignment from them: a partition that a member has revoked may belong to another one in the log.
    pub(super) in_doubt: BTreeSet<String>,
    /// The latest known metadata.
    pub(super) image: Arc<Image>,
    pub(super) effects: VecDeque<Effect<K>>,
    pub(super) timers: Timers,
}

impl<K> Coordinator<K> {
    pub fn new(settings: Settings) -> Self {
        Self {
            groups: BTreeMap::new(),
            journal: Journal::new(settings.snapshot),
            pending: PendingOffsets::default(),
            blank: Box::default(),
            waiting: BTreeMap::new(),
            in_doubt: BTreeSet::new(),
            image: Arc::new(Image::empty(ClusterDefaults::default())),
            effects: VecDeque::new(),
            timers: Timers::default(),
            settings,
        }
    }

    /// Updates the metadata that assignments and commits are based on.
    pub fn set_image(&mut self, image: &Arc<Image>) {
        if image.position().next > self.image.position().next {
            self.image = image.clone();
        }
    }

    pub fn group(&self, id: &str) -> Option<&Group<K>> {
        self.own_group(id).or_else(|| self.has_pending(id).then_some(&*self.blank))
    }

    fn own_group(&self, id: &str) -> Option<&Group<K>> {
        self.groups.get(id).map(|group| &**group).filter(|group| !group.has_only_soft_deleted_offsets())
    }

    pub fn groups(&self) -> impl Iterator<Item = (&str, &Group<K>)> {
        let own = self.groups.iter().map(|(id, group)| (id.as_str(), &**group));
        let pending = BTreeSet::from_iter(self.pending.keys().map(|key| key.group.as_str()));
        let blank = pending.into_iter().filter(|id| self.own_group(id).is_none()).map(|id| (id, &*self.blank));
        own.filter(|(_, group)| !group.has_only_soft_deleted_offsets()).chain(blank)
    }

    /// The number of groups, including those that only have offsets of deleted topics.
    pub fn groups_count(&self) -> usize {
        self.groups.len()
    }

    /// Calls `work` with a group and mutable access to the rest of the coordinator.
    pub(super) fn with_group<R>(
        &mut self,
        id: &str,
        work: impl FnOnce(&mut Self, &str, &mut Group<K>) -> R,
    ) -> Option<R> {
        let (id, mut group) = self.groups.remove_entry(id)?;
        let result = work(self, &id, &mut group);
        self.groups.insert(id, group);
        Some(result)
    }

    /// Removes a group that has no members, no records and no pending writes. If a group without members has no
    /// generation in the log, its old generation is discarded.
    pub(super) fn remove_if_unused(&mut self, id: &str) {
        let Some(group) = self.groups.get_mut(id) else { return };
        if group.state != State::Empty || self.journal.is_busy(id) {
            return;
        }
        if group.has_no_members() && group.has_no_records() && !group.offsets_deleted {
            self.groups.remove(id);
        } else if group.stored.is_none() {
            group.forget_generation();
        }
    }

    pub(super) fn reply(&mut self, key: K, reply: Reply) {
        self.effects.push_back(Effect::Reply { key, reply });
    }
}
