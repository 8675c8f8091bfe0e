//! Which partitions of a share group have a state at a share coordinator.
//!
//! Each change has three steps: the group stores its intention, the caller asks the share coordinators ([`StateChanges`]), and the
//! group stores the result. So the group knows of every state, also after a crash. Heartbeats repeat unfinished changes.

use super::ShareGroup;
use super::records::{Change, DeletedTopic, SharedTopic, SharedTopics};
use crate::group::coordinator::{Coordinator, GroupError, Reply};
use crate::group::group_members::edit::Edit;
use crate::group::group_members::records::{GroupEpoch, Partitions};
use crate::group::writes::OnCommit;
use crate::ids::{LogId, TopicId};
use crate::metadata::Image;
use crate::metadata::group_config::GroupType;
use crate::time::Now;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// The time after which an unfinished change is repeated. A new share coordinator is usually elected by then.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// What share coordinators must do. Report what they have done with [`Coordinator::share_states_changed`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StateChanges {
    /// The epoch of the initialised states.
    pub state_epoch: i32,
    pub initialize: Partitions,
    /// The topics of `initialize` whose other partitions have states. Their new partitions begin at offset 0, since the group
    /// would otherwise skip what was written before its first fetch.
    pub grown: BTreeSet<TopicId>,
    pub delete: Partitions,
}

impl StateChanges {
    pub fn is_empty(&self) -> bool {
        self.initialize.is_empty() && self.delete.is_empty()
    }

    /// Removes a change that has failed. `is_chosen`: an operator has chosen the partition's start offset.
    pub fn leave_out(&mut self, log: LogId, is_chosen: bool) {
        if is_chosen || self.grown.contains(&log.topic) {
            self.initialize.entry(log.topic).or_default().remove(&log.partition);
        } else {
            // A new topic is repeated as a whole. Otherwise its remaining partitions would count as added ones.
            self.initialize.remove(&log.topic);
        }
        self.delete.remove(&log.topic);
    }
}

impl ShareGroup {
    fn shared(&self) -> SharedTopics {
        self.own().get("").cloned().unwrap_or_default()
    }

    /// The partitions that have a state.
    pub fn initialized(&self) -> impl Iterator<Item = &SharedTopic> {
        self.own().get("").into_iter().flat_map(|shared| &shared.initialized)
    }

    /// Whether a share coordinator may have a state of this group.
    pub fn has_states(&self) -> bool {
        self.own().get("").is_some_and(|shared| *shared != SharedTopics::default())
    }

    /// Whether share coordinators have just been asked to initialise states.
    pub(super) fn is_initializing(&self, now: Now) -> bool {
        let is_recent = self.volatile.is_some_and(|asked| now.monotonic < asked + RETRY_PAUSE);
        is_recent && self.own().get("").is_some_and(|shared| !shared.initializing.is_empty())
    }
}

fn add(topics: &mut Vec<SharedTopic>, more: Vec<SharedTopic>) {
    let indexes: BTreeMap<TopicId, usize> = topics.iter().map(|topic| topic.id).zip(0..).collect();
    for topic in more.into_iter().filter(|topic| !topic.partitions.is_empty()) {
        match indexes.get(&topic.id) {
            Some(at) => topics[*at].partitions.extend(topic.partitions),
            None => topics.push(topic),
        }
    }
}

fn all_partitions(image: &Image, id: TopicId) -> BTreeSet<i32> {
    let count = image.topic_by_id(id).map_or(0, |topic| topic.partitions.len());
    (0..).take(count).collect()
}

impl SharedTopics {
    /// `topics` has each topic once.
    fn begin_initializing(&mut self, mut topics: Vec<SharedTopic>) {
        let initialized: BTreeMap<_, _> = self.initialized.iter().map(|topic| (topic.id, &topic.partitions)).collect();
        for topic in &mut topics {
            if let Some(known) = initialized.get(&topic.id) {
                topic.partitions.retain(|partition| !known.contains(partition));
            }
        }
        add(&mut self.initializing, topics);
    }

    fn forget(&mut self, is_gone: impl Fn(TopicId) -> bool) {
        self.initializing.retain(|topic| !is_gone(topic.id));
        self.initialized.retain(|topic| !is_gone(topic.id));
        self.deleting.retain(|topic| !is_gone(topic.id));
    }
}

fn store<K>(edit: &mut Edit<'_, K>, shared: SharedTopics) {
    if shared != edit.group.share.shared() {
        edit.set(Change::Own(String::new(), Some(shared)));
        // Other partitions can be assigned now.
        edit.group.share.checked = None;
    }
}

/// Refuses a group of another type, and one that does not exist unless it may be created.
pub(super) fn check_type<K>(edit: &Edit<'_, K>, may_create: bool) -> Result<(), GroupError> {
    let is_new = edit.group.has_no_members() && edit.group.has_no_records();
    let is_right = edit.group.group_type() == Some(GroupType::Share) || is_new && may_create;
    if is_right { Ok(()) } else { Err(GroupError::NotFound) }
}

/// The changes that a heartbeat begins or repeats.
pub(super) fn due<K>(now: Now, image: &Image, edit: &mut Edit<'_, K>, subscriptions_changed: bool) -> StateChanges {
    let group = &edit.group.share;
    let is_unfinished = group.own().get("").is_some_and(|it| !it.initializing.is_empty() || !it.deleting.is_empty());
    let repeats = is_unfinished && group.volatile.is_none_or(|asked| now.monotonic >= asked + RETRY_PAUSE);
    if !repeats && !subscriptions_changed && group.checked == Some(image.position().next) {
        return StateChanges::default();
    }
    let (before, mut shared) = (group.shared(), group.shared());
    let deleting: BTreeSet<TopicId> = shared.deleting.iter().map(|topic| topic.id).collect();
    let subscribed = group.topics().into_iter().filter_map(|name| image.topic(name));
    let wanted = subscribed.filter(|topic| !deleting.contains(&topic.id)).map(|topic| SharedTopic {
        id: topic.id,
        name: topic.name.to_string(),
        partitions: all_partitions(image, topic.id),
    });
    shared.begin_initializing(wanted.collect());
    if !repeats && shared == before {
        return StateChanges::default();
    }
    let initialize: Partitions = shared.initializing.iter().map(|topic| (topic.id, topic.partitions.clone())).collect();
    let changes = StateChanges {
        state_epoch: group.epoch().epoch,
        grown: shared.initialized.iter().map(|topic| topic.id).filter(|id| initialize.contains_key(id)).collect(),
        initialize,
        delete: shared.deleting.iter().map(|topic| (topic.id, all_partitions(image, topic.id))).collect(),
    };
    edit.group.share.volatile = Some(now.monotonic);
    store(edit, shared);
    changes
}

impl<K> Coordinator<K> {
    /// Begins to set the start offsets of these partitions. Creates the group if necessary. It must have no members.
    pub fn reset_share_states(&mut self, now: Now, image: &Arc<Image>, id: &str, partitions: Partitions, key: K) {
        self.set_image(image);
        self.decide(id, true, key, Reply::ShareStates, |this, edit| {
            check_type(edit, true)?;
            if !edit.group.is_empty() {
                return Err(GroupError::NotEmpty);
            }
            let mut shared = edit.group.share.shared();
            // The new start offsets replace what an unfinished deletion has left.
            shared.deleting.retain(|topic| !partitions.contains_key(&topic.id));
            let topics = partitions.iter().map(|(id, partitions)| SharedTopic {
                id: *id,
                name: this.image.topic_by_id(*id).map(|topic| topic.name.to_string()).unwrap_or_default(),
                partitions: partitions.clone(),
            });
            shared.begin_initializing(topics.collect());
            store(edit, shared);
            // The higher epoch fences the leaders that have loaded the old states.
            let GroupEpoch { epoch, topics_hash } = edit.group.share.epoch();
            edit.set(Change::Epoch(Some(GroupEpoch { epoch: epoch + 1, topics_hash })));
            edit.group.share.volatile = Some(now.monotonic);
            Ok(StateChanges { state_epoch: epoch + 1, initialize: partitions, ..StateChanges::default() })
        });
    }

    /// Begins to delete the states of these topics; of all if `None`. The group must have no members. The answer omits topics
    /// without states.
    pub fn delete_share_states(&mut self, now: Now, image: &Arc<Image>, id: &str, only: Option<&[TopicId]>, key: K) {
        self.set_image(image);
        self.decide(id, false, key, Reply::ShareStates, |this, edit| {
            check_type(edit, false)?;
            if !edit.group.is_empty() {
                return Err(GroupError::NotEmpty);
            }
            let only: Option<BTreeSet<TopicId>> = only.map(|only| only.iter().copied().collect());
            let is_named = |id: TopicId| only.as_ref().is_none_or(|only| only.contains(&id));
            let mut shared = edit.group.share.shared();
            let known = shared.initializing.iter().chain(&shared.initialized).map(|topic| (topic.id, &topic.name));
            let known = known.chain(shared.deleting.iter().map(|topic| (topic.id, &topic.name)));
            let named: BTreeSet<_> =
                known.filter(|(id, _)| is_named(*id)).map(|(id, name)| (id, name.clone())).collect();
            let delete = named.iter().map(|(id, _)| (*id, all_partitions(&this.image, *id))).collect();
            shared.forget(is_named);
            shared.deleting.extend(named.into_iter().map(|(id, name)| DeletedTopic { id, name }));
            store(edit, shared);
            edit.group.share.volatile = Some(now.monotonic);
            Ok(StateChanges { delete, ..StateChanges::default() })
        });
    }

    /// Share coordinators have initialised these partitions, and deleted all states of these topics.
    pub fn share_states_changed(&mut self, id: &str, done: &StateChanges, key: K) {
        self.decide(id, false, key, Reply::Stored, |_, edit| {
            check_type(edit, false)?;
            let mut shared = edit.group.share.shared();
            let finished = shared.initializing.iter_mut().filter_map(|topic| {
                let done = done.initialize.get(&topic.id)?;
                let partitions = topic.partitions.extract_if(.., |partition| done.contains(partition)).collect();
                Some(SharedTopic { id: topic.id, name: topic.name.clone(), partitions })
            });
            add(&mut shared.initialized, finished.collect());
            shared.initializing.retain(|topic| !topic.partitions.is_empty());
            shared.deleting.retain(|topic| !done.delete.contains_key(&topic.id));
            store(edit, shared);
            Ok(())
        });
    }

    /// Removes deleted topics from all share groups. The share coordinators delete their states by themselves.
    pub fn forget_shared_topics(&mut self, is_gone: impl Fn(TopicId) -> bool) {
        let with_states = self.groups.iter().filter(|(_, group)| group.share.has_states());
        for id in with_states.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            self.with_group(&id, |this, id, group| {
                let mut shared = group.share.shared();
                shared.forget(&is_gone);
                let mut edit = Edit::new(id, group);
                store(&mut edit, shared);
                this.write_edit(edit, OnCommit::Nothing);
            });
        }
    }
}
