//! What consumer groups, share groups and streams groups have in common: the coordinator calculates the assignment, and the
//! members adopt it with heartbeats. A [`GroupMembers`] holds the members of such a group. Its [`Protocol`] says what is assigned, and
//! how the records are encoded.
//!
//! - [`state`], [`records`]: the group members, and their records. [`edit`]: changes that are written as one batch.
//! - [`members`]: members join, stay, leave and time out.
//! - [`epochs`]: the group epoch and the target assignment.
//! - [`reconciliation`]: moves a member to its target assignment.
//!
//! **Three epochs.** The group epoch increases when a member joins, leaves or changes its subscription, and when a subscribed topic
//! changes. The target assignment has the epoch for which it was calculated. Each member has the epoch of the target that it has
//! adopted. A group is stable when all are equal.

pub(super) mod edit;
pub(super) mod epochs;
pub mod members;
pub mod reconciliation;
pub mod records;
pub mod state;

pub use self::state::GroupMembers;

use self::records::{AnyChange, Change, Current, GroupEpoch, RecordTypes, Target};
use super::state::Group;
use crate::metadata::group_config::GroupType;
use crate::record_fields::Field;
use std::fmt::Debug;

/// A type of groups.
pub trait Protocol: Copy + Debug + Default + Eq + 'static {
    const TYPE: GroupType;
    const RECORDS: RecordTypes;

    /// What has the partitions that are assigned: a topic, or the tasks of a subtopology.
    type Unit: Clone + Debug + Ord + 'static;
    /// What a member has sent about itself.
    type Member: Clone + Debug + Eq + Field;
    /// The record that only this type of groups has.
    type Own: Clone + Debug + Eq + Field;
    /// State that is not stored.
    type Volatile: Debug + Default;

    /// Kafka's formats of the common records.
    type StoredEpoch: Field + From<GroupEpoch> + Into<GroupEpoch>;
    type StoredTarget: Field + From<Target<Self::Unit>> + Into<Target<Self::Unit>>;
    type StoredCurrent: Field + From<Current<Self::Unit>> + Into<Current<Self::Unit>>;

    fn group_members<K>(group: &Group<K>) -> &GroupMembers<Self>;

    fn group_members_mut<K>(group: &mut Group<K>) -> &mut GroupMembers<Self>;

    fn any(change: Change<Self>) -> AnyChange;

    /// The approximate size of a unit in a record.
    fn unit_bytes(_unit: &Self::Unit) -> usize {
        16
    }

    /// Set for a static member.
    fn instance_id(member: &Self::Member) -> Option<&String>;

    /// How long the member may take to revoke partitions.
    fn rebalance_timeout_ms(member: &Self::Member) -> i32;

    /// Set for a member that uses the classic protocol.
    fn classic_session_timeout_ms(_member: &Self::Member) -> Option<i32> {
        None
    }

    /// Whether a member must wait for a partition, because another member has it or is still revoking it.
    fn is_taken(group_members: &GroupMembers<Self>, member: &str, unit: &Self::Unit, partition: i32) -> bool;

    /// A member was added or removed. A change of a member is both.
    fn count(_volatile: &mut Self::Volatile, _member: &Self::Member, _is_added: bool) {}

    /// A record has changed.
    fn changed(_volatile: &mut Self::Volatile) {}
}
