//! The records of consumer groups of the new protocol, in Kafka's formats:
//!
//! | key | value |
//! |---|---|
//! | 3: group | group epoch, hash of the topics' metadata (tag 0) |
//! | 5: group, member | what the member has sent about itself |
//! | 6: group | epoch of the target assignment, time of its calculation (tag 0) |
//! | 7: group, member | the member's target assignment |
//! | 8: group, member | the member's epochs, its partitions, and those that it must revoke |
//! | 16: group, regular expression | the topics that it matches |

use super::state::Subscriptions;
use crate::coordinator::NotARecord;
use crate::group::group_members::records::{AnyChange, Current, GroupEpoch, RecordTypes, Target};
use crate::group::group_members::state::count;
use crate::group::group_members::{self, GroupMembers, Protocol};
use crate::group::state::Group;
use crate::ids::TopicId;
use crate::metadata::group_config::GroupType;
use crate::record_fields::{Field, Reader, Writer, structure};
use bytes::Bytes;
use std::collections::BTreeSet;

/// What a member has sent about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Metadata {
    pub instance_id: Option<String>,
    pub rack_id: Option<String>,
    pub client_id: String,
    pub client_host: String,
    pub topics: BTreeSet<String>,
    /// A regular expression for further topics. Never empty.
    pub regex: Option<String>,
    pub rebalance_timeout_ms: i32,
    pub assignor: Option<String>,
    /// Set if the member uses the classic protocol.
    pub classic: Option<ClassicMember>,
}

/// A member that uses the classic protocol in a group of the new one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClassicMember {
    pub session_timeout_ms: i32,
    pub protocols: Vec<ClassicProtocol>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClassicProtocol {
    pub name: String,
    pub metadata: Bytes,
}

/// The topics that a regular expression matches.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Resolved {
    pub topics: BTreeSet<String>,
    /// The position of the metadata that was searched.
    pub version: i64,
    /// In milliseconds of the wall clock.
    pub at: i64,
}

structure!(Metadata {
    instance_id, rack_id, client_id, client_host, topics, regex, rebalance_timeout_ms, assignor;
    classic (Some(ClassicMember::default()))
});
structure!(ClassicMember { session_timeout_ms, protocols });
structure!(ClassicProtocol { name, metadata });
structure!(Resolved { topics, version, at });

/// Only used in a tagged field.
impl Field for Option<ClassicMember> {
    fn put(&self, out: &mut Writer) {
        out.varint(self.is_some().into());
        self.iter().for_each(|member| member.put(out));
    }

    fn take(input: &mut Reader) -> Result<Self, NotARecord> {
        if input.varint()? == 0 { Ok(None) } else { ClassicMember::take(input).map(Some) }
    }
}

/// The protocol of consumer groups.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Consumers;

/// The change of a record. [`Change::Own`] has a regular expression and its topics.
pub type Change = group_members::records::Change<Consumers>;

impl Protocol for Consumers {
    const TYPE: GroupType = GroupType::Consumer;
    const RECORDS: RecordTypes =
        RecordTypes { epoch: 3, member: 5, target_epoch: 6, target: 7, current: 8, own: 16, own_is_named: true };

    type Unit = TopicId;
    type Member = Metadata;
    type Own = Resolved;
    type Volatile = Subscriptions;
    type StoredEpoch = GroupEpoch;
    type StoredTarget = Target;
    type StoredCurrent = Current;

    fn group_members<K>(group: &Group<K>) -> &GroupMembers<Self> {
        &group.consumers
    }

    fn group_members_mut<K>(group: &mut Group<K>) -> &mut GroupMembers<Self> {
        &mut group.consumers
    }

    fn any(change: Change) -> AnyChange {
        AnyChange::Consumer(change)
    }

    fn instance_id(member: &Metadata) -> Option<&String> {
        member.instance_id.as_ref()
    }

    fn rebalance_timeout_ms(member: &Metadata) -> i32 {
        member.rebalance_timeout_ms
    }

    fn classic_session_timeout_ms(member: &Metadata) -> Option<i32> {
        member.classic.as_ref().map(|classic| classic.session_timeout_ms)
    }

    fn is_taken(group_members: &GroupMembers<Self>, member: &str, topic: &TopicId, partition: i32) -> bool {
        group_members.is_held_by_another(member, topic, partition)
    }

    fn count(subscriptions: &mut Subscriptions, member: &Metadata, is_added: bool) {
        member.topics.iter().for_each(|topic| count(&mut subscriptions.names, topic, is_added));
        member.regex.iter().for_each(|regex| count(&mut subscriptions.expressions, regex, is_added));
    }
}
