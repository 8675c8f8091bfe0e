//! The topics of an image, with the sums and indexes that spare a visit of all topics.
//!
//! All changes pass through this module, so the indexes depend only on the topics.

use super::image::{Image, Partition, Topic};
use super::undo::SoftDeletedTopic;
use crate::ids::{LogId, NodeId, TopicId};
use crate::names::collision_key;
use crate::time::Timestamp;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

/// An ordered map whose clones share their entries. A change copies only the path to its entry.
pub(super) type SharedMap<K, V> = rpds::RedBlackTreeMapSync<K, V>;
type SharedSet<T> = rpds::RedBlackTreeSetSync<T>;

/// The value for modification. It is added if it is missing.
pub(super) fn or_default<'a, K: Ord + Clone, V: Clone + Default>(map: &'a mut SharedMap<K, V>, key: &K) -> &'a mut V {
    if !map.contains_key(key) {
        map.insert_mut(key.clone(), V::default());
    }
    map.get_mut(key).expect("it was added above")
}

impl Image {
    /// Visits all partitions, in the order of their names.
    pub(super) fn partitions_where(&self, which: impl Fn(&Partition) -> bool) -> Vec<LogId> {
        let mut found = Vec::new();
        for topic in self.topics() {
            let of_topic = (0..).zip(&topic.partitions).filter(|(_, state)| which(state));
            found.extend(of_topic.map(|(partition, _)| LogId { topic: topic.id, partition }));
        }
        found
    }
}

/// The existing topics.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Topics {
    /// Has the only reference to each topic, so that many records for one topic copy it once.
    by_id: SharedMap<TopicId, Arc<Topic>>,
    ids: SharedMap<Arc<str>, TopicId>,
    /// The names with a '.', by their [`collision_key`]. All other names are their own keys.
    dotted: SharedMap<String, Arc<str>>,
    indexes: Indexes,
}

/// Each field has a method of [`Topics`] that describes it.
#[derive(Clone, Debug, Default, PartialEq)]
struct Indexes {
    partitions: usize,
    /// Has no zeros.
    replicas: SharedMap<NodeId, usize>,
    returnable: SharedSet<(Arc<str>, i32)>,
    comparing: SharedSet<LogId>,
    shrinking: SharedSet<LogId>,
    growing: SharedSet<Arc<str>>,
    mirrored: SharedSet<Arc<str>>,
    with_leader_racks: SharedSet<Arc<str>>,
    lowered: SharedSet<TopicId>,
}

fn set_member<T: Ord>(set: &mut SharedSet<T>, item: T, is_member: bool) {
    match (set.contains(&item), is_member) {
        (false, true) => set.insert_mut(item),
        (true, false) => drop(set.remove_mut(&item)),
        _ => {}
    }
}

fn is_returnable(partition: &Partition) -> bool {
    let pair = partition.leader.zip(partition.staying().next());
    pair.is_some_and(|(leader, preferred)| leader != preferred && partition.isr.contains(&preferred))
}

impl Indexes {
    fn record_topic(&mut self, topic: &Topic, exists: bool) {
        set_member(&mut self.growing, topic.name.clone(), exists && topic.config.replicas.is_some());
        set_member(&mut self.mirrored, topic.name.clone(), exists && topic.mirror.is_some());
        set_member(&mut self.with_leader_racks, topic.name.clone(), exists && !topic.config.leader_racks.is_empty());
        set_member(&mut self.lowered, topic.id, exists && topic.undo.lowered.is_some());
    }

    fn record_partition(&mut self, topic: &Topic, number: i32, was: Option<&Partition>, is: Option<&Partition>) {
        self.partitions = self.partitions + usize::from(is.is_some()) - usize::from(was.is_some());
        set_member(&mut self.returnable, (topic.name.clone(), number), is.is_some_and(is_returnable));
        let log = LogId { topic: topic.id, partition: number };
        set_member(&mut self.comparing, log, is.is_some_and(|state| state.comparison.is_pending()));
        set_member(&mut self.shrinking, log, is.is_some_and(|state| state.is_reassigning() && state.adding.is_empty()));
        let [before, after] = [was, is].map(|state| state.map_or(&[][..], |state| &state.replicas[..]));
        if before == after {
            return;
        }
        after.iter().for_each(|node| *or_default(&mut self.replicas, node) += 1);
        for node in before {
            match self.replicas.get_mut(node) {
                Some(count) if *count > 1 => *count -= 1,
                _ => drop(self.replicas.remove_mut(node)),
            }
        }
    }
}

/// Replaces a partition, or adds the next one.
fn put_partition(topic: &mut Arc<Topic>, number: i32, state: Partition) {
    let partitions = &mut Arc::make_mut(topic).partitions;
    match partitions.get_mut(number as usize) {
        Some(was) => *was = state,
        None => partitions.push(state),
    }
}

impl Topics {
    pub fn get(&self, id: TopicId) -> Option<&Arc<Topic>> {
        #[cfg(test)]
        VISITS.set(VISITS.get() + 1);
        self.by_id.get(&id)
    }

    pub fn named(&self, name: &str) -> Option<&Arc<Topic>> {
        self.get(*self.ids.get(name)?)
    }

    /// In the order of their names.
    pub fn all(&self) -> impl Iterator<Item = &Arc<Topic>> {
        self.ids.values().filter_map(|id| self.get(*id))
    }

    pub fn count(&self) -> usize {
        self.by_id.size()
    }

    pub fn partitions(&self) -> usize {
        self.indexes.partitions
    }

    pub fn has_replicas_on(&self, node: NodeId) -> bool {
        self.indexes.replicas.contains_key(&node)
    }

    /// The name of the topic that has this [`collision_key`].
    pub fn with_key(&self, key: &str) -> Option<&str> {
        self.dotted.get(key).or_else(|| Some(&self.named(key)?.name)).map(|name| &**name)
    }

    /// The partitions whose first replica is in sync and does not lead, in the order of their names. Then all partitions of
    /// the topics with preferred racks: their preferred replicas depend on the brokers, so no index has them.
    pub fn returnable(&self) -> impl Iterator<Item = (&Arc<Topic>, i32)> {
        let indexed = self.indexes.returnable.iter().filter_map(|(name, number)| Some((self.named(name)?, *number)));
        let with_racks = self
            .with_leader_racks()
            .flat_map(|topic| (0..).zip(&topic.partitions).map(move |(number, _)| (topic, number)));
        indexed.filter(|(topic, _)| topic.config.leader_racks.is_empty()).chain(with_racks)
    }

    /// The topics that prefer racks for their leaders, in the order of their names.
    pub fn with_leader_racks(&self) -> impl Iterator<Item = &Arc<Topic>> {
        self.indexes.with_leader_racks.iter().filter_map(|name| self.named(name))
    }

    /// The partitions whose elections wait for a comparison of logs.
    pub fn comparing(&self) -> impl Iterator<Item = LogId> {
        self.indexes.comparing.iter().copied()
    }

    /// The partitions whose reassignments only remove replicas.
    pub fn shrinking(&self) -> impl Iterator<Item = LogId> {
        self.indexes.shrinking.iter().copied()
    }

    /// The topics for which more replicas were requested, in the order of their names.
    pub fn growing(&self) -> impl Iterator<Item = &Arc<Topic>> {
        self.indexes.growing.iter().filter_map(|name| self.named(name))
    }

    /// The topics that have a mirror, in the order of their names.
    pub fn mirrored(&self) -> impl Iterator<Item = &Arc<Topic>> {
        self.indexes.mirrored.iter().filter_map(|name| self.named(name))
    }

    /// The topics whose lower retention can be undone.
    pub fn lowered(&self) -> impl Iterator<Item = &Arc<Topic>> {
        self.indexes.lowered.iter().filter_map(|id| self.get(*id))
    }

    /// Its id and its name must be free.
    pub fn insert(&mut self, topic: Arc<Topic>) {
        self.indexes.record_topic(&topic, true);
        for (number, state) in (0..).zip(&topic.partitions) {
            self.indexes.record_partition(&topic, number, None, Some(state));
        }
        if topic.name.contains('.') {
            self.dotted.insert_mut(collision_key(&topic.name), topic.name.clone());
        }
        self.ids.insert_mut(topic.name.clone(), topic.id);
        self.by_id.insert_mut(topic.id, topic);
    }

    pub fn remove(&mut self, id: TopicId) -> Option<Arc<Topic>> {
        let topic = self.get(id)?.clone();
        self.indexes.record_topic(&topic, false);
        for (number, state) in (0..).zip(&topic.partitions) {
            self.indexes.record_partition(&topic, number, Some(state), None);
        }
        if topic.name.contains('.') {
            self.dotted.remove_mut(&collision_key(&topic.name));
        }
        self.ids.remove_mut(&topic.name);
        self.by_id.remove_mut(&id);
        Some(topic)
    }

    /// Changes the configuration, the undo state or the mirror of a topic. `None` if there is no such topic.
    pub fn change(&mut self, id: TopicId, change: impl FnOnce(&mut Topic)) -> Option<()> {
        let topic = Arc::make_mut(self.by_id.get_mut(&id)?);
        change(topic);
        self.indexes.record_topic(topic, true);
        Some(())
    }

    /// Replaces a partition, or adds the next one.
    pub fn set_partition(&mut self, log: LogId, state: Partition) {
        let Some(topic) = self.by_id.get_mut(&log.topic) else { return };
        self.indexes.record_partition(topic, log.partition, topic.partition(log.partition), Some(&state));
        put_partition(topic, log.partition, state);
    }
}

/// What deleted topics use of the limits for keeping them.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Used {
    pub partitions: usize,
    pub config_bytes: usize,
}

impl Used {
    pub fn of(topic: &Topic, configs: &BTreeMap<String, String>) -> Self {
        let config_bytes = configs.iter().map(|(name, value)| topic.name.len() + name.len() + value.len()).sum();
        Self { partitions: topic.partitions.len(), config_bytes }
    }

    pub fn with(self, other: Self) -> Self {
        Self { partitions: self.partitions + other.partitions, config_bytes: self.config_bytes + other.config_bytes }
    }

    pub fn without(self, part: Self) -> Self {
        Self { partitions: self.partitions - part.partitions, config_bytes: self.config_bytes - part.config_bytes }
    }
}

/// The deleted topics that can be restored.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct SoftDeletedTopics {
    by_id: SharedMap<TopicId, SoftDeletedTopic>,
    by_age: SharedSet<(Option<Timestamp>, Reverse<TopicId>)>,
    used: Used,
}

impl SoftDeletedTopics {
    pub fn get(&self, id: TopicId) -> Option<&SoftDeletedTopic> {
        #[cfg(test)]
        VISITS.set(VISITS.get() + 1);
        self.by_id.get(&id)
    }

    /// In the order of their ids.
    pub fn values(&self) -> impl Iterator<Item = &SoftDeletedTopic> {
        self.by_id.values()
    }

    pub fn oldest_first(&self) -> impl DoubleEndedIterator<Item = &SoftDeletedTopic> {
        self.by_age.iter().filter_map(|(_, Reverse(id))| self.get(*id))
    }

    pub fn count(&self) -> usize {
        self.by_id.size()
    }

    pub fn used(&self) -> Used {
        self.used
    }

    /// Replaces the topic with the same id.
    pub fn insert(&mut self, deleted: SoftDeletedTopic) {
        self.remove(deleted.topic.id);
        self.used = self.used.with(Used::of(&deleted.topic, &deleted.configs));
        self.by_age.insert_mut((deleted.topic.undo.deleted, Reverse(deleted.topic.id)));
        self.by_id.insert_mut(deleted.topic.id, deleted);
    }

    pub fn remove(&mut self, id: TopicId) -> Option<SoftDeletedTopic> {
        let deleted = self.get(id)?.clone();
        self.used = self.used.without(Used::of(&deleted.topic, &deleted.configs));
        self.by_age.remove_mut(&(deleted.topic.undo.deleted, Reverse(id)));
        self.by_id.remove_mut(&id);
        Some(deleted)
    }

    /// Replaces a partition, or adds the next one.
    pub fn set_partition(&mut self, log: LogId, state: Partition) {
        let Some(deleted) = self.by_id.get_mut(&log.topic) else { return };
        self.used.partitions += usize::from(deleted.topic.partition(log.partition).is_none());
        put_partition(&mut deleted.topic, log.partition, state);
    }
}

#[cfg(test)]
thread_local! {
    /// How often this thread has looked up a topic.
    pub(super) static VISITS: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}
