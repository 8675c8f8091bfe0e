//! The members of a group, and their assignments.
//!
//! The state of the group members consists of records, which only [`GroupMembers::apply`] changes, of counters that follow
//! from them, and of deadlines, which start again when a coordinator is rebuilt.

use super::Protocol;
use super::records::{Change, Current, GroupEpoch, Key, Progress, Target, TargetEpoch};
use crate::ids::Offset;
use crate::time::Monotonic;
use std::collections::BTreeMap;

/// What is only known while the coordinator runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Session {
    /// The member is removed then, unless it sends a heartbeat.
    pub ends: Monotonic,
    /// The member is removed then, unless it revokes its partitions, or as a classic member joins again or asks for its assignment.
    pub must_act_by: Option<Monotonic>,
    /// The member's subscription has changed, so its partitions must be compared with it.
    pub must_compare: bool,
}

impl Session {
    pub fn first_deadline(&self) -> Monotonic {
        self.must_act_by.map_or(self.ends, |by| by.min(self.ends))
    }
}

/// See the module's documentation.
#[derive(Debug)]
pub struct GroupMembers<P: Protocol> {
    epoch: Option<GroupEpoch>,
    target_epoch: Option<TargetEpoch>,
    members: BTreeMap<String, P::Member>,
    targets: BTreeMap<String, Target<P::Unit>>,
    current: BTreeMap<String, Current<P::Unit>>,
    own: BTreeMap<String, P::Own>,
    /// Static members: instance id to member id.
    instances: BTreeMap<String, String>,
    /// The number of members that have a partition or are revoking it.
    holders: Holders<P::Unit>,
    pub sessions: BTreeMap<String, Session>,
    /// The position of the metadata with which the subscribed topics were last compared.
    pub checked: Option<Offset>,
    pub volatile: P::Volatile,
}

impl<P: Protocol> Default for GroupMembers<P> {
    fn default() -> Self {
        Self {
            epoch: None,
            target_epoch: None,
            members: BTreeMap::new(),
            targets: BTreeMap::new(),
            current: BTreeMap::new(),
            own: BTreeMap::new(),
            instances: BTreeMap::new(),
            holders: BTreeMap::new(),
            sessions: BTreeMap::new(),
            checked: None,
            volatile: P::Volatile::default(),
        }
    }
}

/// Increases or decreases a counter. Counters at zero are removed.
pub(in crate::group) fn count<T: Ord + Clone>(counts: &mut BTreeMap<T, usize>, key: &T, is_added: bool) {
    if is_added {
        *counts.entry(key.clone()).or_default() += 1;
    } else if let Some(count) = counts.get_mut(key) {
        *count -= 1;
        if *count == 0 {
            counts.remove(key);
        }
    }
}

fn replace<T>(map: &mut BTreeMap<String, T>, key: &str, value: Option<T>) -> Option<T> {
    match value {
        Some(value) => map.insert(key.to_owned(), value),
        None => map.remove(key),
    }
}

/// A unit is stored once, since it can be long.
type Holders<U> = BTreeMap<U, BTreeMap<i32, usize>>;

fn count_partitions<U: Clone + Ord>(holders: &mut Holders<U>, current: &Current<U>, is_added: bool) {
    let all = current.assigned.iter().chain(&current.revoking);
    for (unit, partitions) in all {
        let of_unit = holders.entry(unit.clone()).or_default();
        partitions.keys().for_each(|partition| count(of_unit, partition, is_added));
        if of_unit.is_empty() {
            holders.remove(unit);
        }
    }
}

impl<P: Protocol> GroupMembers<P> {
    /// Applies a change, and returns the one that undoes it.
    pub fn apply(&mut self, change: Change<P>) -> Change<P> {
        P::changed(&mut self.volatile);
        match change {
            Change::Epoch(value) => Change::Epoch(std::mem::replace(&mut self.epoch, value)),
            Change::TargetEpoch(value) => Change::TargetEpoch(std::mem::replace(&mut self.target_epoch, value)),
            Change::Target(id, value) => {
                let before = replace(&mut self.targets, &id, value);
                Change::Target(id, before)
            }
            Change::Own(name, value) => {
                let before = replace(&mut self.own, &name, value);
                Change::Own(name, before)
            }
            Change::Member(id, value) => {
                let before = replace(&mut self.members, &id, value);
                if let Some(before) = &before {
                    P::count(&mut self.volatile, before, false);
                    // In a compacted log, the successor of a static member may come before the member's deletion.
                    let own = P::instance_id(before).filter(|instance| self.instances.get(*instance) == Some(&id));
                    if let Some(instance) = own {
                        self.instances.remove(instance);
                    }
                }
                if let Some(after) = self.members.get(&id) {
                    P::count(&mut self.volatile, after, true);
                    self.instances.extend(P::instance_id(after).map(|instance| (instance.clone(), id.clone())));
                }
                Change::Member(id, before)
            }
            Change::Current(id, value) => {
                let before = replace(&mut self.current, &id, value);
                if let Some(before) = &before {
                    count_partitions(&mut self.holders, before, false);
                }
                if let Some(after) = self.current.get(&id) {
                    count_partitions(&mut self.holders, after, true);
                }
                Change::Current(id, before)
            }
        }
    }

    /// Whether no record is left.
    pub fn is_deleted(&self) -> bool {
        self.epoch.is_none()
            && self.target_epoch.is_none()
            && self.members.is_empty()
            && self.targets.is_empty()
            && self.current.is_empty()
            && self.own.is_empty()
    }

    /// All records, in the order of their keys.
    pub fn records(&self) -> impl Iterator<Item = Change<P>> {
        let epoch = self.epoch.map(|epoch| Change::Epoch(Some(epoch)));
        let members = self.members.iter().map(|(id, member)| Change::Member(id.clone(), Some(member.clone())));
        let target_epoch = self.target_epoch.map(|epoch| Change::TargetEpoch(Some(epoch)));
        let targets = self.targets.iter().map(|(id, target)| Change::Target(id.clone(), Some(target.clone())));
        let current = self.current.iter().map(|(id, current)| Change::Current(id.clone(), Some(current.clone())));
        let own = self.own.iter().map(|(name, own)| Change::Own(name.clone(), Some(own.clone())));
        epoch.into_iter().chain(members).chain(target_epoch).chain(targets).chain(current).chain(own)
    }

    pub fn record(&self, key: &Key) -> Option<Change<P>> {
        Some(match key {
            Key::Epoch => Change::Epoch(Some(self.epoch?)),
            Key::TargetEpoch => Change::TargetEpoch(Some(self.target_epoch?)),
            Key::Member(id) => Change::Member(id.clone(), Some(self.members.get(id)?.clone())),
            Key::Target(id) => Change::Target(id.clone(), Some(self.targets.get(id)?.clone())),
            Key::Current(id) => Change::Current(id.clone(), Some(self.current.get(id)?.clone())),
            Key::Own(name) => Change::Own(name.clone(), Some(self.own.get(name)?.clone())),
        })
    }

    pub fn epoch(&self) -> GroupEpoch {
        self.epoch.unwrap_or_default()
    }

    pub fn target_epoch(&self) -> TargetEpoch {
        self.target_epoch.unwrap_or_default()
    }

    pub fn members(&self) -> &BTreeMap<String, P::Member> {
        &self.members
    }

    pub fn targets(&self) -> &BTreeMap<String, Target<P::Unit>> {
        &self.targets
    }

    /// The records that only this type of groups has, by name.
    pub fn own(&self) -> &BTreeMap<String, P::Own> {
        &self.own
    }

    /// The epochs and partitions of a member. Those of a new member are empty.
    pub fn current(&self, member: &str) -> &Current<P::Unit> {
        self.current.get(member).unwrap_or(Current::NEW)
    }

    /// The member id of a static member.
    pub fn instance(&self, instance: &str) -> Option<&String> {
        self.instances.get(instance)
    }

    /// Whether another member has the partition, or is still revoking it.
    pub fn is_held_by_another(&self, member: &str, unit: &P::Unit, partition: i32) -> bool {
        let holders = self.holders.get(unit).and_then(|all| all.get(&partition)).copied().unwrap_or(0);
        holders > usize::from(self.current(member).held_since(unit, partition).is_some())
    }

    /// Kafka's name for the state of the group.
    pub fn state_name(&self) -> &'static str {
        let target = self.target_epoch().epoch;
        let has_adopted = |id| {
            let current = self.current.get(id);
            current.is_some_and(|current| current.progress == Progress::Stable && current.epoch == target)
        };
        if self.members.is_empty() {
            "Empty"
        } else if self.epoch().epoch > target {
            "Assigning"
        } else if self.members.keys().all(has_adopted) {
            "Stable"
        } else {
            "Reconciling"
        }
    }

    pub fn session(&mut self, member: &str) -> &mut Session {
        self.sessions.entry(member.to_owned()).or_default()
    }

    pub fn first_deadline(&self) -> Option<Monotonic> {
        self.sessions.values().map(Session::first_deadline).min()
    }
}
