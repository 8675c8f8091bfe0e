//! The group epoch and the target assignment.

use super::assignor::{Assignor, Subscriber};
use super::records::{Consumers, Metadata};
use super::state::ConsumerGroup;
use crate::group::coordinator::Coordinator;
use crate::group::group_members::edit::Edit;
use crate::group::group_members::epochs;
use crate::group::group_members::records::Partitions;
use crate::ids::TopicId;
use crate::metadata::Image;
use crate::time::Now;
use std::collections::{BTreeMap, BTreeSet};

/// The ids of the topics that a member is subscribed to.
pub(super) fn topic_ids(image: &Image, group: &ConsumerGroup, member: &Metadata) -> BTreeSet<TopicId> {
    group.topics_of(member).filter_map(|name| Some(image.topic(name)?.id)).collect()
}

impl<K> Coordinator<K> {
    /// Increases the group epoch if the subscriptions have changed, or the subscribed topics.
    pub(super) fn update_epoch(&self, edit: &mut Edit<'_, K>, subscriptions_changed: bool) {
        let hash = |group: &ConsumerGroup| epochs::topics_hash(&self.image, group.topics());
        epochs::update_epoch(&self.image, edit, subscriptions_changed, hash);
    }

    /// Calculates the target assignment for the group epoch, unless the last calculation was too recent.
    pub(super) fn update_target(&self, now: Now, edit: &mut Edit<'_, K>) {
        epochs::update_target::<Consumers, K>(&self.image, now, edit, |group| self.assign(group));
    }

    fn assign(&self, group: &ConsumerGroup) -> Vec<Partitions> {
        // Most members have the same subscription.
        let mut subscriptions: BTreeMap<_, BTreeSet<TopicId>> = BTreeMap::new();
        for member in group.members().values() {
            let subscription = subscriptions.entry((&member.topics, &member.regex));
            subscription.or_insert_with(|| topic_ids(&self.image, group, member));
        }
        let all: BTreeSet<TopicId> = subscriptions.values().flatten().copied().collect();
        let count = |id: TopicId| Some((id, i32::try_from(self.image.topic_by_id(id)?.partitions.len()).ok()?));
        let topics = all.into_iter().filter_map(count).collect();
        let subscribers: Vec<Subscriber<'_>> = group
            .members()
            .iter()
            .map(|(id, member)| Subscriber {
                id,
                instance_id: member.instance_id.as_deref(),
                topics: &subscriptions[&(&member.topics, &member.regex)],
                previous: group.targets().get(id).map(|target| &target.partitions),
            })
            .collect();
        self.assignor(group).assign(&subscribers, &topics)
    }

    /// The assignor that most members prefer.
    pub fn assignor(&self, group: &ConsumerGroup) -> Assignor {
        let mut votes: BTreeMap<Assignor, usize> = BTreeMap::new();
        let preferred = group.members().values().filter_map(|member| Assignor::of_name(member.assignor.as_ref()?));
        preferred.for_each(|assignor| *votes.entry(assignor).or_default() += 1);
        let most = votes.into_iter().max_by_key(|(assignor, votes)| (*votes, std::cmp::Reverse(*assignor)));
        most.map(|(assignor, _)| assignor).or(self.settings.consumer.assignors.first().copied()).unwrap_or_default()
    }
}
