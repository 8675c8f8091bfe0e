//! The offsets of deleted topics that can be restored ([`crate::metadata::undo`]).
//!
//! They are stored under a name that no topic can have, so that a new topic with the former name does not replace them.
//! Clients do not see them, and they do not expire. They get their name back when the topic is restored.

use super::coordinator::Coordinator;
use super::offsets::{Commit, OffsetToCommit};
use super::records::{Change, CommittedOffset};
use super::state::Group;
use super::writes::OnCommit;
use crate::ids::TopicId;
use crate::metadata::{Image, Topic};

const PREFIX: &str = "deleted:";

/// The name under which the offsets of this deleted topic are stored.
pub fn soft_deleted_name(topic: TopicId) -> String {
    format!("{PREFIX}{topic}")
}

/// The deleted topic whose offsets are stored under this name.
pub fn soft_deleted_id(name: &str) -> Option<TopicId> {
    name.strip_prefix(PREFIX)?.parse().ok()
}

/// The deleted topic that an offset was committed for, if it can be restored and the offset still has its name.
fn soft_deleted_topic<'a>(image: &'a Image, name: &str, committed: &CommittedOffset) -> Option<&'a Topic> {
    let topic = match committed.topic {
        TopicId::NONE if image.topic(name).is_none() && soft_deleted_id(name).is_none() => {
            image.soft_deleted_topics().filter(|topic| *topic.name == *name).max_by_key(|topic| topic.undo.deleted)
        }
        id => image.soft_deleted_topic(id).filter(|topic| *topic.name == *name),
    };
    topic.map(|topic| &**topic)
}

/// Whether [`Coordinator::follow_topics`] takes care of this offset.
pub fn is_soft_deleted(image: &Image, name: &str, committed: &CommittedOffset) -> bool {
    soft_deleted_id(name).is_some() || soft_deleted_topic(image, name, committed).is_some()
}

impl<K> Group<K> {
    /// Whether the group exists only for offsets of deleted topics. Clients do not see it then.
    pub(super) fn has_only_soft_deleted_offsets(&self) -> bool {
        let has_nothing_else = self.has_no_members() && self.stored.is_none() && self.group_type().is_none();
        has_nothing_else
            && !self.offsets.is_empty()
            && self.offsets.topics().all(|(name, _)| soft_deleted_id(name).is_some())
    }
}

impl<K> Coordinator<K> {
    /// Puts the offsets of one topic where they belong, after it was deleted, restored or erased.
    pub fn follow_topic(&mut self, image: &Image, id: TopicId) {
        match image.soft_deleted_topic(id) {
            Some(topic) => self.soft_delete_offsets(topic, true),
            None => {
                let name = image.topic_by_id(id).map(|topic| &*topic.name);
                name.into_iter().for_each(|name| self.free_name(image, name));
                self.release_offsets(id, name);
            }
        }
    }

    /// Moves the offsets of deleted topics that this commit would replace.
    pub(super) fn free_names_for(&mut self, commit: &Commit) {
        if self.image.soft_deleted_topics().next().is_none() {
            return;
        }
        for OffsetToCommit { topic, topic_id, partition, .. } in &commit.offsets {
            let present = self.groups.get(&commit.group).and_then(|group| group.offsets.get(topic, *partition));
            if present.is_some_and(|it| it.topic != *topic_id && self.image.soft_deleted_topic(it.topic).is_some()) {
                self.free_name(&self.image.clone(), topic);
            }
        }
    }

    /// Moves the offsets of deleted topics that still have this name. The move at their deletion may have failed, or may
    /// not have begun yet.
    fn free_name(&mut self, image: &Image, name: &str) {
        image
            .soft_deleted_topics()
            .filter(|topic| *topic.name == *name)
            .for_each(|topic| self.soft_delete_offsets(topic, false));
    }

    /// [`Coordinator::follow_topic`] for all topics. It is needed for changes while no coordinator was running, and after
    /// failed writes.
    pub fn follow_topics(&mut self, image: &Image) {
        let offsets = self.groups.values().flat_map(|group| group.offsets.iter());
        let mut misplaced: Vec<(bool, TopicId)> = offsets
            .filter_map(|(name, _, committed)| match soft_deleted_id(name) {
                Some(id) => image.soft_deleted_topic(id).is_none().then_some((true, id)),
                None => soft_deleted_topic(image, name, committed).map(|topic| (false, topic.id)),
            })
            .collect();
        // Those of deleted topics come first, since a restored topic may need their name.
        misplaced.sort_unstable();
        misplaced.dedup();
        for (_, id) in misplaced {
            match image.soft_deleted_topic(id) {
                Some(topic) => self.soft_delete_offsets(topic, image.topic(&topic.name).is_none()),
                None => self.follow_topic(image, id),
            }
        }
    }

    /// Offsets in the format without a topic id belong to this topic only if no later one has used the name.
    fn soft_delete_offsets(&mut self, topic: &Topic, is_latest: bool) {
        let is_its = |it: &CommittedOffset| it.topic == topic.id || is_latest && it.topic == TopicId::NONE;
        self.move_offsets(&topic.name, is_its, Some(&soft_deleted_name(topic.id)), |_, _| false);
    }

    /// Gives the offsets of a soft-deleted topic this name, or deletes them. Commits since the restore stay.
    fn release_offsets(&mut self, id: TopicId, name: Option<&str>) {
        let has_newer = |group: &Group<K>, partition| {
            let present = name.and_then(|name| group.offsets.get(name, partition));
            present.is_some_and(|present| [id, TopicId::NONE].contains(&present.topic))
        };
        self.move_offsets(&soft_deleted_name(id), |_| true, name, has_newer);
    }

    fn move_offsets(
        &mut self,
        from: &str,
        which: impl Fn(&CommittedOffset) -> bool,
        to: Option<&str>,
        has_newer: impl Fn(&Group<K>, i32) -> bool,
    ) {
        let mut writes = Vec::new();
        for (id, group) in &self.groups {
            let mut changes = Vec::new();
            for (partition, committed) in group.offsets.of_topic(from).filter(|(_, committed)| which(committed)) {
                let change = |topic: &str, committed| Change::Offset {
                    group: id.clone(),
                    topic: topic.into(),
                    partition,
                    committed,
                };
                // The copy comes first: the write may be split between any two changes.
                let to = to.filter(|_| !has_newer(group, partition));
                changes.extend(to.map(|to| change(to, Some(committed.clone()))));
                changes.push(change(from, None));
            }
            if !changes.is_empty() {
                writes.push((id.clone(), changes));
            }
        }
        for (id, changes) in writes {
            self.write_in_parts(&id, changes, OnCommit::Nothing);
        }
    }
}
