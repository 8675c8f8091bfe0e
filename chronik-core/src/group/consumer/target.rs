//! The group epoch and the target assignment.

use super::assignor::{Assignor, Subscriber};
use super::edit::Edit;
use super::records::{Change, GroupEpoch, Metadata, Target, TargetEpoch};
use super::state::ConsumerGroup;
use crate::group::coordinator::Coordinator;
use crate::ids::TopicId;
use crate::metadata::Image;
use crate::time::Now;
use std::collections::{BTreeMap, BTreeSet};

/// A hash of the ids and the numbers of partitions of these topics (FNV-1a). Another value leads to a new assignment, so the
/// algorithm must not change.
fn topics_hash(image: &Image, topics: BTreeSet<&String>) -> i64 {
    let known = topics.into_iter().filter_map(|name| image.topic(name));
    let bytes = known.flat_map(|topic| topic.id.0.into_iter().chain((topic.partitions.len() as u64).to_be_bytes()));
    let hash = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    bytes.fold(0xcbf2_9ce4_8422_2325, hash) as i64
}

/// The ids of the topics that a member is subscribed to.
pub(super) fn topic_ids(image: &Image, group: &ConsumerGroup, member: &Metadata) -> BTreeSet<TopicId> {
    group.topics_of(member).filter_map(|name| Some(image.topic(name)?.id)).collect()
}

impl<K> Coordinator<K> {
    /// Increases the group epoch if the subscriptions have changed, or the subscribed topics.
    pub(super) fn update_epoch(&self, edit: &mut Edit<'_, K>, subscriptions_changed: bool) {
        let version = self.image.position().next;
        let group = edit.consumers();
        if !subscriptions_changed && group.checked == Some(version) {
            return;
        }
        let topics_hash = topics_hash(&self.image, group.topics());
        let before = group.epoch();
        edit.consumers_mut().checked = Some(version);
        if subscriptions_changed || topics_hash != before.topics_hash {
            edit.set(Change::Epoch(Some(GroupEpoch { epoch: before.epoch + 1, topics_hash })));
        }
    }

    /// Calculates the target assignment for the group epoch, unless the last calculation was too recent.
    pub(super) fn update_target(&self, now: Now, edit: &mut Edit<'_, K>) {
        let group = edit.consumers();
        let (epoch, target) = (group.epoch().epoch, group.target_epoch());
        let interval = i64::from(self.times(edit.id).assignment_interval_ms);
        // A time in the future is from a clock that was set back since, or from another broker's clock.
        let is_recent = target.calculated != 0 && (0..interval).contains(&now.wall.0.saturating_sub(target.calculated));
        if target.epoch >= epoch || is_recent {
            return;
        }
        // Most members have the same subscription.
        let mut subscriptions: BTreeMap<_, BTreeSet<TopicId>> = BTreeMap::new();
        for member in group.members().values() {
            let subscription = subscriptions.entry((&member.topics, &member.regex));
            subscription.or_insert_with(|| topic_ids(&self.image, group, member));
        }
        let all: BTreeSet<TopicId> = subscriptions.values().flatten().copied().collect();
        let count = |id: TopicId| Some((id, i32::try_from(self.image.topic_by_id(id)?.partitions.len()).ok()?));
        let topics = all.into_iter().filter_map(count).collect();
        let members: Vec<(&String, &Metadata)> = group.members().iter().collect();
        let subscribers: Vec<Subscriber<'_>> = members
            .iter()
            .map(|(id, member)| Subscriber {
                id,
                instance_id: member.instance_id.as_deref(),
                topics: &subscriptions[&(&member.topics, &member.regex)],
                previous: group.targets().get(*id).map(|target| &target.partitions),
            })
            .collect();
        let assigned = self.assignor(group).assign(&subscribers, &topics);
        let changed = members.iter().zip(assigned).filter_map(|((id, _), partitions)| {
            let target = Target { partitions };
            (group.targets().get(*id) != Some(&target)).then(|| Change::Target((*id).clone(), Some(target)))
        });
        let changed: Vec<Change> = changed.collect();
        changed.into_iter().for_each(|change| edit.set(change));
        edit.set(Change::TargetEpoch(Some(TargetEpoch { epoch, calculated: now.wall.0 })));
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
