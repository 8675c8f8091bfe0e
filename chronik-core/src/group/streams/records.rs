//! The records of streams groups, in Kafka's formats:
//!
//! | key | value |
//! |---|---|
//! | 17: group | group epoch, hash of the topics' metadata and of the number of standby tasks |
//! | 19: group, member | what the member has sent about itself |
//! | 20: group | epoch of the target assignment, time of its calculation (tag 0) |
//! | 21: group, member | the member's target assignment |
//! | 22: group, member | the member's epochs, its tasks, and those that it must revoke |
//! | 23: group | the topology |

use super::Volatile;
use crate::coordinator::NotARecord;
use crate::group::group_members::records::{AnyChange, Assigned, Current, Partitions, Progress, RecordTypes, Target};
use crate::group::group_members::{self, GroupMembers, Protocol};
use crate::group::share::records::StoredEpoch;
use crate::group::state::Group;
use crate::metadata::group_config::GroupType;
use crate::record_fields::{Field, Reader, Writer, structure};
use std::collections::BTreeMap;

/// How a member has a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    Active,
    Standby,
}

/// The tasks of a subtopology in one role.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Tasks {
    pub role: Role,
    pub subtopology: String,
}

/// What a member has sent about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Member {
    pub instance_id: Option<String>,
    pub rack_id: Option<String>,
    pub client_id: String,
    pub client_host: String,
    pub rebalance_timeout_ms: i32,
    pub topology_epoch: i32,
    /// The threads of a process are members with the same process id. They share their state directory.
    pub process_id: String,
    /// Where the application answers queries.
    pub endpoint: Option<Endpoint>,
    pub tags: Vec<KeyValue>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Endpoint {
    pub host: String,
    pub port: u16,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyValue {
    pub key: String,
    pub value: String,
}

/// What an application reads and writes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Topology {
    pub epoch: i32,
    /// In the order of their ids.
    pub subtopologies: Vec<Subtopology>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Subtopology {
    pub id: String,
    pub sources: Vec<String>,
    /// Always empty: such topologies are refused.
    pub source_regexes: Vec<String>,
    pub changelogs: Vec<InternalTopic>,
    pub repartition_sinks: Vec<String>,
    pub repartition_sources: Vec<InternalTopic>,
    pub copartitioned: Vec<Copartitioned>,
}

/// A topic that the coordinator creates.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InternalTopic {
    pub name: String,
    /// 0 if the coordinator decides.
    pub partitions: i32,
    /// 0 or −1 for the default.
    pub replication_factor: i16,
    pub configs: Vec<KeyValue>,
}

/// Topics that must have the same number of partitions, as indexes into the lists of their subtopology.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Copartitioned {
    pub sources: Vec<i16>,
    pub source_regexes: Vec<i16>,
    pub repartition_sources: Vec<i16>,
}

structure!(Member {
    instance_id,
    rack_id,
    client_id,
    client_host,
    rebalance_timeout_ms,
    topology_epoch,
    process_id,
    endpoint,
    tags
});
structure!(Endpoint { host, port });
structure!(KeyValue { key, value });
structure!(Topology { epoch, subtopologies });
structure!(Subtopology {
    id,
    sources,
    source_regexes,
    changelogs,
    repartition_sinks,
    repartition_sources,
    copartitioned
});
structure!(InternalTopic { name, partitions, replication_factor, configs });
structure!(Copartitioned { sources, source_regexes, repartition_sources });

impl Field for Option<Endpoint> {
    fn put(&self, out: &mut Writer) {
        (if self.is_some() { 1i8 } else { -1 }).put(out);
        self.iter().for_each(|endpoint| endpoint.put(out));
    }

    fn take(input: &mut Reader) -> Result<Self, NotARecord> {
        if i8::take(input)? < 0 { Ok(None) } else { Endpoint::take(input).map(Some) }
    }
}

/// The entries of one role, by subtopology.
pub fn in_role<V: Clone>(tasks: &BTreeMap<Tasks, V>, role: Role) -> BTreeMap<String, V> {
    let of_role = tasks.iter().filter(|(tasks, _)| tasks.role == role);
    of_role.map(|(tasks, value)| (tasks.subtopology.clone(), value.clone())).collect()
}

/// The entries of both roles.
pub fn with_roles<V>(active: BTreeMap<String, V>, standby: BTreeMap<String, V>) -> BTreeMap<Tasks, V> {
    let with = |role| move |(subtopology, value)| (Tasks { role, subtopology }, value);
    active.into_iter().map(with(Role::Active)).chain(standby.into_iter().map(with(Role::Standby))).collect()
}

/// [`Target`] with a list for each role.
#[derive(Debug)]
pub struct StoredTarget {
    active: Partitions<String>,
    standby: Partitions<String>,
    warm_up: Partitions<String>,
}

/// [`Current`] with lists for each role.
#[derive(Debug)]
pub struct StoredCurrent {
    epoch: i32,
    previous_epoch: i32,
    state: i8,
    active: Assigned<String>,
    standby: Assigned<String>,
    warm_up: Assigned<String>,
    revoking_active: Assigned<String>,
    revoking_standby: Assigned<String>,
    revoking_warm_up: Assigned<String>,
}

structure!(StoredTarget { active, standby, warm_up });
structure!(StoredCurrent {
    epoch,
    previous_epoch,
    state,
    active,
    standby,
    warm_up,
    revoking_active,
    revoking_standby,
    revoking_warm_up
});

impl From<Target<Tasks>> for StoredTarget {
    fn from(Target { partitions }: Target<Tasks>) -> Self {
        let (active, standby) = (in_role(&partitions, Role::Active), in_role(&partitions, Role::Standby));
        Self { active, standby, warm_up: BTreeMap::new() }
    }
}

impl From<StoredTarget> for Target<Tasks> {
    fn from(stored: StoredTarget) -> Self {
        Self { partitions: with_roles(stored.active, stored.standby) }
    }
}

impl From<Current<Tasks>> for StoredCurrent {
    fn from(current: Current<Tasks>) -> Self {
        Self {
            epoch: current.epoch,
            previous_epoch: current.previous_epoch,
            // Unlike in the other types of groups, the numbers begin with 1.
            state: match current.progress {
                Progress::Stable => 1,
                Progress::Revoking => 2,
                Progress::Waiting => 3,
            },
            active: in_role(&current.assigned, Role::Active),
            standby: in_role(&current.assigned, Role::Standby),
            warm_up: BTreeMap::new(),
            revoking_active: in_role(&current.revoking, Role::Active),
            revoking_standby: in_role(&current.revoking, Role::Standby),
            revoking_warm_up: BTreeMap::new(),
        }
    }
}

impl From<StoredCurrent> for Current<Tasks> {
    fn from(stored: StoredCurrent) -> Self {
        Self {
            epoch: stored.epoch,
            previous_epoch: stored.previous_epoch,
            progress: match stored.state {
                1 => Progress::Stable,
                2 => Progress::Revoking,
                _ => Progress::Waiting,
            },
            assigned: with_roles(stored.active, stored.standby),
            revoking: with_roles(stored.revoking_active, stored.revoking_standby),
        }
    }
}

/// The protocol of streams groups.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Streams;

/// The change of a record.
pub type Change = group_members::records::Change<Streams>;

impl Protocol for Streams {
    const TYPE: GroupType = GroupType::Streams;
    const RECORDS: RecordTypes =
        RecordTypes { epoch: 17, member: 19, target_epoch: 20, target: 21, current: 22, own: 23, own_is_named: false };

    type Unit = Tasks;
    type Member = Member;
    type Own = Topology;
    type Volatile = Volatile;
    type StoredEpoch = StoredEpoch;
    type StoredTarget = StoredTarget;
    type StoredCurrent = StoredCurrent;

    fn group_members<K>(group: &Group<K>) -> &GroupMembers<Self> {
        &group.streams
    }

    fn group_members_mut<K>(group: &mut Group<K>) -> &mut GroupMembers<Self> {
        &mut group.streams
    }

    fn any(change: Change) -> AnyChange {
        AnyChange::Streams(change)
    }

    fn unit_bytes(tasks: &Tasks) -> usize {
        16 + tasks.subtopology.len()
    }

    fn instance_id(member: &Member) -> Option<&String> {
        member.instance_id.as_ref()
    }

    fn rebalance_timeout_ms(member: &Member) -> i32 {
        member.rebalance_timeout_ms
    }

    /// A task has one active member, and a process has it at most once.
    fn is_taken(group_members: &GroupMembers<Self>, member: &str, tasks: &Tasks, partition: i32) -> bool {
        if tasks.role == Role::Active && group_members.is_held_by_another(member, tasks, partition) {
            return true;
        }
        let Some(own) = group_members.members().get(member) else { return false };
        let roles = [Role::Active, Role::Standby].map(|role| Tasks { role, ..tasks.clone() });
        if !roles.iter().any(|tasks| group_members.is_held_by_another(member, tasks, partition)) {
            return false;
        }
        let mut others =
            group_members.members().iter().filter(|(id, it)| it.process_id == own.process_id && *id != member);
        others.any(|(id, _)| roles.iter().any(|tasks| group_members.current(id).held_since(tasks, partition).is_some()))
    }

    fn changed(volatile: &mut Volatile) {
        volatile.endpoints = None;
    }
}
