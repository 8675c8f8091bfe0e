//! ShareGroupHeartbeat: a member joins, stays, leaves, and learns its assignment.

use super::ShareGroup;
use super::assignor;
use super::records::{Change, Worker, Workers};
use super::states::{self, StateChanges};
use crate::group::consumer::assignor::Subscriber;
use crate::group::consumer::heartbeat::Answer;
use crate::group::coordinator::{Coordinator, GroupError, Reply};
use crate::group::group_members::edit::Edit;
use crate::group::group_members::epochs;
use crate::group::group_members::members::{self, LEAVE, Sender};
use crate::group::group_members::records::{Partitions, without_epochs};
use crate::ids::TopicId;
use crate::metadata::Image;
use crate::metadata::group_config::GroupType;
use crate::time::Now;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The heartbeat interval of a member whose assignment is about to change. With the usual interval, a new member would wait
/// five seconds for its first record.
const SHORT_INTERVAL_MS: i32 = 200;

/// A ShareGroupHeartbeat request. Fields that have not changed are `None`.
#[derive(Clone, Debug, Default)]
pub struct Heartbeat {
    pub group: String,
    pub member_id: String,
    /// 0 to join.
    pub epoch: i32,
    pub rack_id: Option<String>,
    pub client_id: String,
    pub client_host: String,
    pub topics: Option<BTreeSet<String>>,
}

impl ShareGroup {
    /// All subscribed topics.
    pub fn topics(&self) -> BTreeSet<&String> {
        self.members().values().flat_map(|member| &member.topics).collect()
    }

    /// The partitions of the subscribed topics that have a state.
    fn assignable(&self, image: &Image) -> Partitions {
        let subscribed = topic_ids(image, self.topics());
        self.initialized()
            .filter(|topic| subscribed.contains(&topic.id))
            .map(|it| (it.id, it.partitions.clone()))
            .collect()
    }

    fn assign(&self, image: &Image) -> Vec<Partitions> {
        let topics: Vec<_> = self.members().values().map(|member| topic_ids(image, &member.topics)).collect();
        let subscribers = self.members().keys().zip(&topics).map(|(id, topics)| {
            let previous = self.targets().get(id).map(|target| &target.partitions);
            Subscriber { id, instance_id: None, topics, previous }
        });
        assignor::assign(&subscribers.collect::<Vec<_>>(), &self.assignable(image))
    }
}

fn topic_ids<'a>(image: &Image, names: impl IntoIterator<Item = &'a String>) -> BTreeSet<TopicId> {
    names.into_iter().filter_map(|name| Some(image.topic(name)?.id)).collect()
}

impl<K> Coordinator<K> {
    /// Handles a heartbeat. If its answer is no error, the caller must then carry out the returned changes.
    pub fn share_heartbeat(&mut self, now: Now, image: &Arc<Image>, beat: Heartbeat, key: K) -> StateChanges {
        self.set_image(image);
        let mut changes = StateChanges::default();
        let reply = |answer: Result<Answer, _>| Reply::Heartbeat(answer.map(Box::new));
        // A member has nothing to give up.
        let owned = Partitions::new();
        let sender = Sender { id: &beat.member_id, instance_id: None, epoch: beat.epoch, owned: Some(&owned) };
        self.decide(&beat.group, beat.epoch == 0, key, reply, |this, edit| {
            if beat.epoch == LEAVE {
                members::leave::<Workers, K>(edit, &sender)?;
                members::remove::<Workers, K>(now, edit, std::slice::from_ref(&beat.member_id));
                return Ok(Answer { member_id: beat.member_id.clone(), epoch: LEAVE, ..Answer::default() });
            }
            let refusal = if beat.epoch == 0 { GroupError::OtherType } else { GroupError::NotFound };
            states::check_type(edit, beat.epoch == 0).map_err(|_| refusal)?;
            members::admit::<Workers, K>(edit, &sender, this.settings.share_members_max)?;
            let is_changed = subscribe(edit, &beat);
            changes = states::due(now, &this.image, edit, is_changed);
            Ok(this.assign_shares(now, edit, &beat, is_changed))
        });
        changes
    }

    fn assign_shares(
        &mut self,
        now: Now,
        edit: &mut Edit<'_, K>,
        beat: &Heartbeat,
        is_subscription_changed: bool,
    ) -> Answer {
        let (image, id) = (&self.image, &beat.member_id);
        epochs::update_epoch(image, edit, is_subscription_changed, |group: &ShareGroup| {
            let counts = group.assignable(image).into_iter().map(|(topic, all)| (topic.0, all.len() as u64));
            epochs::hash(counts.flat_map(|(topic, count)| topic.into_iter().chain(count.to_be_bytes())))
        });
        epochs::update_target(image, now, edit, |group: &ShareGroup| group.assign(image));
        let group = &edit.group.share;
        if group.members().len() == 1 && group.targets().get(id).is_some_and(|target| target.partitions.is_empty()) {
            // The first assignment with partitions need not wait for the assignment interval.
            let mut target = group.target_epoch();
            if std::mem::take(&mut target.calculated) != 0 {
                edit.set(Change::TargetEpoch(Some(target)));
            }
        }
        let topics = |_: &ShareGroup, member: &Worker| topic_ids(image, &member.topics);
        let is_changed = members::adopt::<Workers, K>(now, edit, id, Some(&Partitions::new()), topics);
        let times = image.group_times(GroupType::Share, edit.id);
        self.renew_session::<Workers>(now, edit, id, times.session_timeout_ms);
        let group = &edit.group.share;
        let current = group.current(id);
        let is_behind = group.target_epoch().epoch < group.epoch().epoch;
        let waits = current.assigned.is_empty() && (is_behind || group.is_initializing(now));
        // A client sends its topics after an error.
        let is_sent = beat.epoch == 0 || beat.topics.is_some() || is_changed;
        Answer {
            member_id: id.clone(),
            epoch: current.epoch,
            interval_ms: if waits {
                times.heartbeat_interval_ms.min(SHORT_INTERVAL_MS)
            } else {
                times.heartbeat_interval_ms
            },
            assignment: is_sent.then(|| without_epochs(&current.assigned)),
        }
    }
}

/// Stores what a member has sent about itself. Returns whether it is new or has other topics.
fn subscribe<K>(edit: &mut Edit<'_, K>, beat: &Heartbeat) -> bool {
    let before = edit.group.share.members().get(&beat.member_id);
    // A subscription can be large, so most heartbeats must not copy it.
    let is_unchanged = |before: &Worker| {
        beat.topics.is_none()
            && beat.rack_id.is_none()
            && (&before.client_id, &before.client_host) == (&beat.client_id, &beat.client_host)
    };
    if before.is_some_and(is_unchanged) {
        return false;
    }
    let worker = Worker {
        rack_id: beat.rack_id.clone().or_else(|| before?.rack_id.clone()),
        client_id: beat.client_id.clone(),
        client_host: beat.client_host.clone(),
        topics: beat.topics.clone().or_else(|| Some(before?.topics.clone())).unwrap_or_default(),
    };
    let is_changed = before.is_none_or(|before| before.topics != worker.topics);
    if before != Some(&worker) {
        edit.set(Change::Member(beat.member_id.clone(), Some(worker)));
    }
    edit.group.share.session(&beat.member_id).must_compare |= is_changed;
    is_changed
}
