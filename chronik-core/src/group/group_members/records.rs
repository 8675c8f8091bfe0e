//! The records of the group members. Each type of groups has its own numbers and formats for them.

use super::Protocol;
use crate::coordinator::{NotARecord, RawRecord};
use crate::group::consumer::records::Consumers;
use crate::group::share::records::Workers;
use crate::group::streams::records::Streams;
use crate::ids::TopicId;
use crate::metadata::group_config::GroupType;
use crate::record_fields::{self, Field, Reader, Writer, decode, structure};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// Sets of partitions, by unit.
pub type Partitions<U = TopicId> = BTreeMap<U, BTreeSet<i32>>;

/// The partitions of a member, by unit, each with the member epoch in which it was assigned.
pub type Assigned<U = TopicId> = BTreeMap<U, BTreeMap<i32, i32>>;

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
    /// In milliseconds of the wall clock; 0 if unknown. In a group without members, it is when the last one left.
    pub calculated: i64,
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
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Current<U = TopicId> {
    pub epoch: i32,
    pub previous_epoch: i32,
    pub progress: Progress,
    pub assigned: Assigned<U>,
    pub revoking: Assigned<U>,
}

impl<U: 'static> Current<U> {
    /// The state of a new member.
    pub const NEW: &'static Self = &Self {
        epoch: 0,
        previous_epoch: 0,
        progress: Progress::Stable,
        assigned: BTreeMap::new(),
        revoking: BTreeMap::new(),
    };
}

impl<U: Ord> Current<U> {
    /// The member epoch since which the member has a partition. It has a partition until it has revoked it.
    pub fn held_since(&self, unit: &U, partition: i32) -> Option<i32> {
        let of = |all: &Assigned<U>| all.get(unit)?.get(&partition).copied();
        of(&self.assigned).or_else(|| of(&self.revoking))
    }
}

impl<U: Clone + Ord> Current<U> {
    /// The assigned partitions, and those that the member has not revoked yet.
    pub fn held(&self) -> Partitions<U> {
        let mut held = without_epochs(&self.assigned);
        for (unit, revoking) in without_epochs(&self.revoking) {
            held.entry(unit).or_default().extend(revoking);
        }
        held
    }
}

/// A member's target assignment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target<U = TopicId> {
    pub partitions: Partitions<U>,
}

/// The partitions without their epochs.
pub fn without_epochs<U: Clone + Ord>(assigned: &Assigned<U>) -> Partitions<U> {
    assigned.iter().map(|(unit, partitions)| (unit.clone(), partitions.keys().copied().collect())).collect()
}

/// The partitions, all with the same epoch.
pub fn with_epoch<U: Ord>(partitions: Partitions<U>, epoch: i32) -> Assigned<U> {
    let of_unit = |partitions: BTreeSet<i32>| partitions.into_iter().map(|partition| (partition, epoch)).collect();
    partitions.into_iter().map(|(unit, partitions)| (unit, of_unit(partitions))).collect()
}

/// Unit and partition of all partitions.
pub fn partitions<U>(assigned: &Assigned<U>) -> impl Iterator<Item = (&U, i32)> {
    assigned.iter().flat_map(|(unit, partitions)| partitions.keys().map(move |partition| (unit, *partition)))
}

structure!(GroupEpoch { epoch; topics_hash (0) });
structure!(TargetEpoch { epoch; calculated (0) });
structure!(Current { epoch, previous_epoch, progress, assigned, revoking });
structure!(Target { partitions });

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

impl<U: Field + Ord> Field for Partitions<U> {
    fn put(&self, out: &mut Writer) {
        out.length(Some(self.len()), true);
        for (unit, partitions) in self {
            unit.put(out);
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

impl<U: Field + Ord> Field for Assigned<U> {
    fn put(&self, out: &mut Writer) {
        out.length(Some(self.len()), true);
        for (unit, partitions) in self {
            unit.put(out);
            partitions.keys().copied().collect::<Vec<_>>().put(out);
            let epochs: Vec<i32> = partitions.values().copied().collect();
            out.tagged([(!epochs.is_empty()).then_some(&|out| epochs.put(out))]);
        }
    }

    fn take(input: &mut Reader) -> Result<Self, NotARecord> {
        let count = input.length(true)?.unwrap_or(0);
        let one = |_| {
            let (unit, partitions) = (Field::take(input)?, Vec::<i32>::take(input)?);
            let mut epochs = Vec::<i32>::new();
            input.tagged(|tag, field| {
                if tag == 0 {
                    epochs = Field::take(field)?;
                }
                Ok(())
            })?;
            let epochs = epochs.into_iter().chain(std::iter::repeat(0));
            Ok((unit, partitions.into_iter().zip(epochs).collect()))
        };
        (0..count).map(one).collect()
    }
}

/// The numbers with which the keys of the records begin.
#[derive(Clone, Copy, Debug)]
pub struct RecordTypes {
    pub epoch: i16,
    pub member: i16,
    pub target_epoch: i16,
    pub target: i16,
    pub current: i16,
    pub own: i16,
    /// Whether a group can have several own records. Otherwise the name of its only one is empty, and not stored.
    pub own_is_named: bool,
}

impl RecordTypes {
    fn contains(&self, kind: i16) -> bool {
        [self.epoch, self.member, self.target_epoch, self.target, self.current, self.own].contains(&kind)
    }
}

/// Identifies a record of the group members.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Key {
    Epoch,
    Member(String),
    TargetEpoch,
    Target(String),
    Current(String),
    Own(String),
}

/// The change of a record. `None` deletes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change<P: Protocol> {
    Epoch(Option<GroupEpoch>),
    Member(String, Option<P::Member>),
    TargetEpoch(Option<TargetEpoch>),
    Target(String, Option<Target<P::Unit>>),
    Current(String, Option<Current<P::Unit>>),
    Own(String, Option<P::Own>),
}

/// The version of all values, which is flexible.
const VERSION: i16 = 0;

fn encoded<T: Field>(value: Option<&T>) -> Option<Bytes> {
    value.map(|value| record_fields::value(VERSION, VERSION, value))
}

fn encoded_as<Stored: Field + From<T>, T: Clone>(value: &Option<T>) -> Option<Bytes> {
    encoded(value.clone().map(Stored::from).as_ref())
}

fn decoded<T: Field>(value: Option<Bytes>) -> Result<Option<T>, NotARecord> {
    value.map(|value| decode(value, VERSION)).transpose()
}

impl<P: Protocol> Change<P> {
    pub fn key(&self) -> Key {
        match self {
            Change::Epoch(_) => Key::Epoch,
            Change::Member(id, _) => Key::Member(id.clone()),
            Change::TargetEpoch(_) => Key::TargetEpoch,
            Change::Target(id, _) => Key::Target(id.clone()),
            Change::Current(id, _) => Key::Current(id.clone()),
            Change::Own(name, _) => Key::Own(name.clone()),
        }
    }

    /// The deletion of a record.
    pub fn deletion(key: Key) -> Self {
        match key {
            Key::Epoch => Change::Epoch(None),
            Key::Member(id) => Change::Member(id, None),
            Key::TargetEpoch => Change::TargetEpoch(None),
            Key::Target(id) => Change::Target(id, None),
            Key::Current(id) => Change::Current(id, None),
            Key::Own(name) => Change::Own(name, None),
        }
    }

    fn is_deletion(&self) -> bool {
        match self {
            Change::Epoch(value) => value.is_none(),
            Change::Member(_, value) => value.is_none(),
            Change::TargetEpoch(value) => value.is_none(),
            Change::Target(_, value) => value.is_none(),
            Change::Current(_, value) => value.is_none(),
            Change::Own(_, value) => value.is_none(),
        }
    }

    /// The approximate size of names, lists and partitions.
    fn weight(&self) -> usize {
        let size = |value: Option<Bytes>| value.map_or(0, |value| value.len());
        match self {
            Change::Epoch(_) | Change::TargetEpoch(_) => 0,
            Change::Target(id, None) | Change::Current(id, None) => id.len(),
            Change::Member(id, member) => id.len() + size(encoded(member.as_ref())),
            Change::Target(id, Some(target)) => {
                id.len()
                    + target.partitions.iter().map(|(unit, all)| P::unit_bytes(unit) + 4 * all.len()).sum::<usize>()
            }
            Change::Current(id, Some(current)) => {
                let units = current.assigned.iter().chain(&current.revoking);
                id.len() + units.map(|(unit, all)| P::unit_bytes(unit) + 8 * all.len()).sum::<usize>()
            }
            Change::Own(name, own) => name.len() + size(encoded(own.as_ref())),
        }
    }

    fn encode(&self, group: &str) -> RawRecord {
        let types = P::RECORDS;
        let (kind, name, value) = match self {
            Change::Epoch(value) => (types.epoch, None, encoded_as::<P::StoredEpoch, _>(value)),
            Change::Member(id, value) => (types.member, Some(id), encoded(value.as_ref())),
            Change::TargetEpoch(value) => (types.target_epoch, None, encoded(value.as_ref())),
            Change::Target(id, value) => (types.target, Some(id), encoded_as::<P::StoredTarget, _>(value)),
            Change::Current(id, value) => (types.current, Some(id), encoded_as::<P::StoredCurrent, _>(value)),
            Change::Own(name, value) => (types.own, types.own_is_named.then_some(name), encoded(value.as_ref())),
        };
        let key = record_fields::key(kind, |out| {
            group.to_owned().put(out);
            name.into_iter().for_each(|name| name.put(out));
        });
        (key, value)
    }

    /// `key` is what follows the kind in the record's key.
    fn decode(kind: i16, key: &mut Reader, value: Option<Bytes>) -> Result<(String, AnyChange), NotARecord> {
        let (types, group) = (P::RECORDS, String::take(key)?);
        let change = if kind == types.epoch {
            Change::Epoch(decoded::<P::StoredEpoch>(value)?.map(Into::into))
        } else if kind == types.member {
            Change::Member(Field::take(key)?, decoded(value)?)
        } else if kind == types.target_epoch {
            Change::TargetEpoch(decoded(value)?)
        } else if kind == types.target {
            Change::Target(Field::take(key)?, decoded::<P::StoredTarget>(value)?.map(Into::into))
        } else if kind == types.current {
            Change::Current(Field::take(key)?, decoded::<P::StoredCurrent>(value)?.map(Into::into))
        } else {
            Change::Own(if types.own_is_named { Field::take(key)? } else { String::new() }, decoded(value)?)
        };
        Ok((group, P::any(change)))
    }
}

/// A change in a group of any type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AnyChange {
    Consumer(Change<Consumers>),
    Share(Change<Workers>),
    Streams(Change<Streams>),
}

macro_rules! of_any {
    ($any:expr, $change:ident => $result:expr) => {
        match $any {
            AnyChange::Consumer($change) => $result,
            AnyChange::Share($change) => $result,
            AnyChange::Streams($change) => $result,
        }
    };
}

impl AnyChange {
    pub fn key(&self) -> (GroupType, Key) {
        fn key<P: Protocol>(change: &Change<P>) -> (GroupType, Key) {
            (P::TYPE, change.key())
        }
        of_any!(self, change => key(change))
    }

    /// The deletion of the same record.
    pub fn deletion(&self) -> Self {
        fn deletion<P: Protocol>(change: &Change<P>) -> AnyChange {
            P::any(Change::deletion(change.key()))
        }
        of_any!(self, change => deletion(change))
    }

    pub fn is_deletion(&self) -> bool {
        of_any!(self, change => change.is_deletion())
    }

    pub fn weight(&self) -> usize {
        of_any!(self, change => change.weight())
    }

    pub fn encode(&self, group: &str) -> RawRecord {
        of_any!(self, change => change.encode(group))
    }

    /// Returns the group and the change. `key` is what follows the kind in the record's key.
    pub fn decode(kind: i16, key: &mut Reader, value: Option<Bytes>) -> Result<(String, Self), NotARecord> {
        if Consumers::RECORDS.contains(kind) {
            Change::<Consumers>::decode(kind, key, value)
        } else if Workers::RECORDS.contains(kind) {
            Change::<Workers>::decode(kind, key, value)
        } else if Streams::RECORDS.contains(kind) {
            Change::<Streams>::decode(kind, key, value)
        } else {
            // The keys of later releases need not begin with a group.
            Err(NotARecord::Version(kind))
        }
    }
}
