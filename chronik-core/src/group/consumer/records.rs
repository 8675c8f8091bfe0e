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

use crate::coordinator::NotARecord;
use crate::ids::TopicId;
use crate::record_fields::{self, Field, Reader, Writer, decode, structure};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// Sets of partitions, by topic.
pub type Partitions = BTreeMap<TopicId, BTreeSet<i32>>;

/// The partitions of a member, by topic, each with the member epoch in which it was assigned.
pub type Assigned = BTreeMap<TopicId, BTreeMap<i32, i32>>;

/// The group epoch increases with each change that may require another assignment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GroupEpoch {
    pub epoch: i32,
    /// Changes with the ids and the numbers of partitions of the subscribed topics.
    pub topics_hash: i64,
}

/// The group epoch for which the target assignment was calculated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TargetEpoch {
    pub epoch: i32,
    /// In milliseconds of the wall clock; 0 if unknown.
    pub calculated: i64,
}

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

/// How far a member has adopted its target assignment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Progress {
    #[default]
    Stable,
    /// The member must revoke partitions before its epoch can increase.
    Revoking,
    /// The member has the target epoch, and waits for partitions of other members.
    Waiting,
}

/// A member's epochs and partitions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Current {
    pub epoch: i32,
    pub previous_epoch: i32,
    pub progress: Progress,
    pub assigned: Assigned,
    pub revoking: Assigned,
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

/// A member's target assignment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Target {
    pub partitions: Partitions,
}

structure!(GroupEpoch { epoch; topics_hash (0) });
structure!(TargetEpoch { epoch; calculated (0) });
structure!(Metadata {
    instance_id, rack_id, client_id, client_host, topics, regex, rebalance_timeout_ms, assignor;
    classic (Some(ClassicMember::default()))
});
structure!(ClassicMember { session_timeout_ms, protocols });
structure!(ClassicProtocol { name, metadata });
structure!(Current { epoch, previous_epoch, progress, assigned, revoking });
structure!(Resolved { topics, version, at });
structure!(Target { partitions });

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

impl Field for Progress {
    fn put(&self, out: &mut Writer) {
        let number: i8 = match self {
            Progress::Stable => 0,
            Progress::Revoking => 1,
            Progress::Waiting => 2,
        };
        number.put(out);
    }

    fn take(input: &mut Reader) -> Result<Self, NotARecord> {
        Ok(match i8::take(input)? {
            0 => Progress::Stable,
            1 => Progress::Revoking,
            // In any other state, the member's next heartbeat continues towards the target.
            _ => Progress::Waiting,
        })
    }
}

impl Field for Partitions {
    fn put(&self, out: &mut Writer) {
        out.length(Some(self.len()), true);
        for (topic, partitions) in self {
            topic.put(out);
            partitions.put(out);
            out.tagged([]);
        }
    }

    fn take(input: &mut Reader) -> Result<Self, NotARecord> {
        let count = input.length(true)?.unwrap_or(0);
        let one = |_| {
            let partitions = (Field::take(input)?, Field::take(input)?);
            input.tagged(|_, _| Ok(()))?;
            Ok(partitions)
        };
        (0..count).map(one).collect()
    }
}

impl Field for Assigned {
    fn put(&self, out: &mut Writer) {
        out.length(Some(self.len()), true);
        for (topic, partitions) in self {
            topic.put(out);
            partitions.keys().copied().collect::<Vec<_>>().put(out);
            let epochs: Vec<i32> = partitions.values().copied().collect();
            out.tagged([(!epochs.is_empty()).then_some(&|out| epochs.put(out))]);
        }
    }

    fn take(input: &mut Reader) -> Result<Self, NotARecord> {
        let count = input.length(true)?.unwrap_or(0);
        let one = |_| {
            let (topic, partitions) = (Field::take(input)?, Vec::<i32>::take(input)?);
            let mut epochs = Vec::<i32>::new();
            input.tagged(|tag, field| {
                if tag == 0 {
                    epochs = Field::take(field)?;
                }
                Ok(())
            })?;
            let epochs = epochs.into_iter().chain(std::iter::repeat(0));
            Ok((topic, partitions.into_iter().zip(epochs).collect()))
        };
        (0..count).map(one).collect()
    }
}

/// Identifies a record of a group.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Key {
    Epoch,
    Member(String),
    TargetEpoch,
    Target(String),
    Current(String),
    Regex(String),
}

/// The change of a record. `None` deletes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    Epoch(Option<GroupEpoch>),
    Member(String, Option<Metadata>),
    TargetEpoch(Option<TargetEpoch>),
    Target(String, Option<Target>),
    Current(String, Option<Current>),
    Regex(String, Option<Resolved>),
}

/// The version of all values, which is flexible.
const VERSION: i16 = 0;

/// The numbers of the records, with which their keys begin.
const EPOCH: i16 = 3;
const MEMBER: i16 = 5;
const TARGET_EPOCH: i16 = 6;
const TARGET: i16 = 7;
const CURRENT: i16 = 8;
const REGEX: i16 = 16;
pub const KINDS: [i16; 6] = [EPOCH, MEMBER, TARGET_EPOCH, TARGET, CURRENT, REGEX];

fn encoded<T: Field>(value: &Option<T>) -> Option<Bytes> {
    value.as_ref().map(|value| record_fields::value(VERSION, VERSION, value))
}

fn decoded<T: Field>(value: Option<Bytes>) -> Result<Option<T>, NotARecord> {
    value.map(|value| decode(value, VERSION)).transpose()
}

impl Change {
    pub fn key(&self) -> Key {
        match self {
            Change::Epoch(_) => Key::Epoch,
            Change::Member(id, _) => Key::Member(id.clone()),
            Change::TargetEpoch(_) => Key::TargetEpoch,
            Change::Target(id, _) => Key::Target(id.clone()),
            Change::Current(id, _) => Key::Current(id.clone()),
            Change::Regex(expression, _) => Key::Regex(expression.clone()),
        }
    }

    pub fn is_deletion(&self) -> bool {
        match self {
            Change::Epoch(value) => value.is_none(),
            Change::Member(_, value) => value.is_none(),
            Change::TargetEpoch(value) => value.is_none(),
            Change::Target(_, value) => value.is_none(),
            Change::Current(_, value) => value.is_none(),
            Change::Regex(_, value) => value.is_none(),
        }
    }

    /// The approximate size of names, lists and partitions.
    pub fn weight(&self) -> usize {
        let text = |names: &BTreeSet<String>| names.iter().map(|name| name.len() + 1).sum::<usize>();
        match self {
            Change::Epoch(_) | Change::TargetEpoch(_) => 0,
            Change::Member(id, None) | Change::Target(id, None) | Change::Current(id, None) => id.len(),
            Change::Member(id, Some(member)) => {
                let protocols = member.classic.iter().flat_map(|classic| &classic.protocols);
                let protocols: usize = protocols.map(|protocol| protocol.name.len() + protocol.metadata.len()).sum();
                let regex = member.regex.as_ref().map_or(0, String::len);
                id.len() + member.client_id.len() + member.client_host.len() + text(&member.topics) + regex + protocols
            }
            Change::Target(id, Some(target)) => {
                id.len() + target.partitions.values().map(|partitions| 16 + 4 * partitions.len()).sum::<usize>()
            }
            Change::Current(id, Some(current)) => {
                let topics = current.assigned.values().chain(current.revoking.values());
                id.len() + topics.map(|partitions| 16 + 8 * partitions.len()).sum::<usize>()
            }
            Change::Regex(expression, resolved) => {
                expression.len() + resolved.as_ref().map_or(0, |resolved| text(&resolved.topics))
            }
        }
    }

    pub fn encode(&self, group: &str) -> (Bytes, Option<Bytes>) {
        let (kind, name, value) = match self {
            Change::Epoch(value) => (EPOCH, None, encoded(value)),
            Change::Member(id, value) => (MEMBER, Some(id), encoded(value)),
            Change::TargetEpoch(value) => (TARGET_EPOCH, None, encoded(value)),
            Change::Target(id, value) => (TARGET, Some(id), encoded(value)),
            Change::Current(id, value) => (CURRENT, Some(id), encoded(value)),
            Change::Regex(expression, value) => (REGEX, Some(expression), encoded(value)),
        };
        let key = record_fields::key(kind, |out| {
            group.to_owned().put(out);
            name.into_iter().for_each(|name| name.put(out));
        });
        (key, value)
    }

    /// Decodes a record with a key of this kind. `key` is what follows the group in its key.
    pub fn decode(kind: i16, key: &mut Reader, value: Option<Bytes>) -> Result<Self, NotARecord> {
        Ok(match kind {
            EPOCH => Change::Epoch(decoded(value)?),
            MEMBER => Change::Member(Field::take(key)?, decoded(value)?),
            TARGET_EPOCH => Change::TargetEpoch(decoded(value)?),
            TARGET => Change::Target(Field::take(key)?, decoded(value)?),
            CURRENT => Change::Current(Field::take(key)?, decoded(value)?),
            REGEX => Change::Regex(Field::take(key)?, decoded(value)?),
            other => return Err(NotARecord::Version(other)),
        })
    }
}
