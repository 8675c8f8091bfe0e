//! The state of a consumer group of the new protocol.
//!
//! It consists of records, which only [`ConsumerGroup::apply`] changes, of counters that follow from them, and of deadlines,
//! which start again when a coordinator is rebuilt.

use super::records::{Assigned, Change, Current, GroupEpoch, Key, Metadata, Progress, Resolved, Target, TargetEpoch};
use crate::ids::{Offset, TopicId};
use crate::time::Monotonic;
use std::collections::{BTreeMap, BTreeSet};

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
#[derive(Debug, Default)]
pub struct ConsumerGroup {
    epoch: Option<GroupEpoch>,
    target_epoch: Option<TargetEpoch>,
    members: BTreeMap<String, Metadata>,
    targets: BTreeMap<String, Target>,
    current: BTreeMap<String, Current>,
    regexes: BTreeMap<String, Resolved>,
    /// Static members: instance id to member id.
    instances: BTreeMap<String, String>,
    /// The number of members that name each topic, and each regular expression.
    names: BTreeMap<String, usize>,
    expressions: BTreeMap<String, usize>,
    /// The number of members that have a partition or are revoking it.
    holders: BTreeMap<(TopicId, i32), usize>,
    pub sessions: BTreeMap<String, Session>,
    /// The position of the metadata with which the subscribed topics were last compared.
    pub checked: Option<Offset>,
    /// When topics were last searched for regular expressions, and in which metadata.
    pub searched: Option<(Monotonic, Offset)>,
    /// The regular expressions of that search.
    pub sought: BTreeSet<String>,
}

fn count<T: Ord + Clone>(counts: &mut BTreeMap<T, usize>, key: &T, is_added: bool) {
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

impl ConsumerGroup {
    /// Applies a change, and returns the one that undoes it.
    pub fn apply(&mut self, change: Change) -> Change {
        match change {
            Change::Epoch(value) => Change::Epoch(std::mem::replace(&mut self.epoch, value)),
            Change::TargetEpoch(value) => Change::TargetEpoch(std::mem::replace(&mut self.target_epoch, value)),
            Change::Target(id, value) => {
                let before = replace(&mut self.targets, &id, value);
                Change::Target(id, before)
            }
            Change::Regex(expression, value) => {
                let before = replace(&mut self.regexes, &expression, value);
                Change::Regex(expression, before)
            }
            Change::Member(id, value) => {
                let before = replace(&mut self.members, &id, value);
                if let Some(before) = &before {
                    self.count_subscription(before, false);
                    // In a compacted log, the successor of a static member may come before the member's deletion.
                    let own = before.instance_id.as_ref().filter(|instance| self.instances.get(*instance) == Some(&id));
                    if let Some(instance) = own {
                        self.instances.remove(instance);
                    }
                }
                if let Some(after) = self.members.get(&id).cloned() {
                    self.count_subscription(&after, true);
                    self.instances.extend(after.instance_id.map(|instance| (instance, id.clone())));
                }
                Change::Member(id, before)
            }
            Change::Current(id, value) => {
                let before = replace(&mut self.current, &id, value);
                if let Some(before) = &before {
                    self.count_partitions(before, false);
                }
                if let Some(after) = self.current.get(&id).cloned() {
                    self.count_partitions(&after, true);
                }
                Change::Current(id, before)
            }
        }
    }

    fn count_subscription(&mut self, member: &Metadata, is_added: bool) {
        member.topics.iter().for_each(|topic| count(&mut self.names, topic, is_added));
        member.regex.iter().for_each(|regex| count(&mut self.expressions, regex, is_added));
    }

    fn count_partitions(&mut self, current: &Current, is_added: bool) {
        let all = partitions(&current.assigned).chain(partitions(&current.revoking));
        all.for_each(|partition| count(&mut self.holders, &partition, is_added));
    }

    /// Whether no record is left.
    pub fn is_deleted(&self) -> bool {
        self.epoch.is_none()
            && self.target_epoch.is_none()
            && self.members.is_empty()
            && self.targets.is_empty()
            && self.current.is_empty()
            && self.regexes.is_empty()
    }

    /// All records, in the order of their keys.
    pub fn records(&self) -> impl Iterator<Item = Change> {
        let epoch = self.epoch.map(|epoch| Change::Epoch(Some(epoch)));
        let members = self.members.iter().map(|(id, member)| Change::Member(id.clone(), Some(member.clone())));
        let target_epoch = self.target_epoch.map(|epoch| Change::TargetEpoch(Some(epoch)));
        let targets = self.targets.iter().map(|(id, target)| Change::Target(id.clone(), Some(target.clone())));
        let current = self.current.iter().map(|(id, current)| Change::Current(id.clone(), Some(current.clone())));
        let regexes = self.regexes.iter().map(|(text, found)| Change::Regex(text.clone(), Some(found.clone())));
        epoch.into_iter().chain(members).chain(target_epoch).chain(targets).chain(current).chain(regexes)
    }

    pub fn record(&self, key: &Key) -> Option<Change> {
        Some(match key {
            Key::Epoch => Change::Epoch(Some(self.epoch?)),
            Key::TargetEpoch => Change::TargetEpoch(Some(self.target_epoch?)),
            Key::Member(id) => Change::Member(id.clone(), Some(self.members.get(id)?.clone())),
            Key::Target(id) => Change::Target(id.clone(), Some(self.targets.get(id)?.clone())),
            Key::Current(id) => Change::Current(id.clone(), Some(self.current.get(id)?.clone())),
            Key::Regex(text) => Change::Regex(text.clone(), Some(self.regexes.get(text)?.clone())),
        })
    }

    pub fn epoch(&self) -> GroupEpoch {
        self.epoch.unwrap_or_default()
    }

    pub fn target_epoch(&self) -> TargetEpoch {
        self.target_epoch.unwrap_or_default()
    }

    pub fn members(&self) -> &BTreeMap<String, Metadata> {
        &self.members
    }

    pub fn targets(&self) -> &BTreeMap<String, Target> {
        &self.targets
    }

    /// The epochs and partitions of a member. Those of a new member are empty.
    pub fn current(&self, member: &str) -> &Current {
        static NEW: Current = Current {
            epoch: 0,
            previous_epoch: 0,
            progress: Progress::Stable,
            assigned: Assigned::new(),
            revoking: Assigned::new(),
        };
        self.current.get(member).unwrap_or(&NEW)
    }

    /// The member id of a static member.
    pub fn instance(&self, instance: &str) -> Option<&String> {
        self.instances.get(instance)
    }

    pub fn expressions(&self) -> &BTreeMap<String, usize> {
        &self.expressions
    }

    pub fn resolved(&self, expression: &str) -> Option<&Resolved> {
        self.regexes.get(expression)
    }

    /// The topics that a member is subscribed to.
    pub fn topics_of<'a>(&'a self, member: &'a Metadata) -> impl Iterator<Item = &'a String> {
        let found = member.regex.as_ref().and_then(|regex| self.regexes.get(regex));
        let found = found.into_iter().flat_map(|found| &found.topics);
        member.topics.iter().chain(found.filter(|topic| !member.topics.contains(*topic)))
    }

    /// All subscribed topics.
    pub fn topics(&self) -> BTreeSet<&String> {
        let found = self.regexes.iter().filter(|(text, _)| self.expressions.contains_key(*text));
        self.names.keys().chain(found.flat_map(|(_, found)| &found.topics)).collect()
    }

    pub fn is_subscribed_to(&self, topic: &str) -> bool {
        let mut found = self.regexes.iter().filter(|(text, _)| self.expressions.contains_key(*text));
        self.names.contains_key(topic) || found.any(|(_, found)| found.topics.contains(topic))
    }

    /// Whether another member has the partition, or is still revoking it.
    pub fn is_taken(&self, topic: TopicId, partition: i32, by_other_than: &Current) -> bool {
        let holders = self.holders.get(&(topic, partition)).copied().unwrap_or(0);
        let has = |all: &Assigned| all.get(&topic).is_some_and(|partitions| partitions.contains_key(&partition));
        holders > usize::from(has(&by_other_than.assigned)) + usize::from(has(&by_other_than.revoking))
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

/// Topic and partition of all partitions.
pub fn partitions(assigned: &Assigned) -> impl Iterator<Item = (TopicId, i32)> {
    assigned.iter().flat_map(|(topic, partitions)| partitions.keys().map(|partition| (*topic, *partition)))
}
