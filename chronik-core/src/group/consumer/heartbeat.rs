//! ConsumerGroupHeartbeat: a member joins, stays, reports its partitions, and learns its assignment.
//!
//! The response waits until the group's records are committed on which it is based. Most heartbeats change nothing: they renew the
//! session.

use super::Settings;
use super::records::{Change, Consumers, Metadata, Resolved};
use super::state::ConsumerGroup;
use super::target::topic_ids;
use crate::group::coordinator::{Coordinator, GroupError, Reply};
use crate::group::group_members::edit::Edit;
use crate::group::group_members::members::{self, LEAVE, LEAVE_FOR_A_WHILE, Sender};
use crate::group::group_members::records::{Partitions, without_epochs};
use crate::group::joining::member_id;
use crate::group::limits::EXPRESSIONS_MAX;
use crate::group::writes::OnCommit;
use crate::ids::TopicId;
use crate::metadata::Image;
use crate::metadata::group_config::GroupType;
use crate::time::Now;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// The shortest time between two searches for topics, unless a new regular expression is waiting.
const SEARCH_PAUSE: Duration = Duration::from_secs(10);

/// A ConsumerGroupHeartbeat request. Fields that have not changed are `None`.
#[derive(Clone, Debug, Default)]
pub struct Heartbeat {
    pub group: String,
    /// Empty if the coordinator is to choose it.
    pub member_id: String,
    /// 128 random bits for a new member id.
    pub fresh: u128,
    /// 0 to join.
    pub epoch: i32,
    pub instance_id: Option<String>,
    pub rack_id: Option<String>,
    pub client_id: String,
    pub client_host: String,
    pub rebalance_timeout_ms: Option<i32>,
    pub topics: Option<BTreeSet<String>>,
    /// Empty to remove it.
    pub regex: Option<String>,
    pub assignor: Option<String>,
    pub owned: Option<Partitions>,
}

/// The response to a heartbeat.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Answer {
    pub member_id: String,
    pub epoch: i32,
    pub interval_ms: i32,
    /// `None` if it has not changed.
    pub assignment: Option<Partitions>,
}

impl Heartbeat {
    fn sender<'a>(&'a self, id: &'a str) -> Sender<'a, TopicId> {
        Sender { id, instance_id: self.instance_id.as_ref(), epoch: self.epoch, owned: self.owned.as_ref() }
    }
}

impl<K> Coordinator<K> {
    /// Handles a heartbeat. Returns the regular expressions for which topics must be searched: see
    /// [`Coordinator::topics_found`], which must get a result for each of them.
    pub fn consumer_heartbeat(&mut self, now: Now, image: &Arc<Image>, beat: Heartbeat, key: K) -> Vec<String> {
        self.set_image(image);
        let mut due = Vec::new();
        let reply = |answer: Result<Answer, _>| Reply::Heartbeat(answer.map(Box::new));
        self.decide(&beat.group, beat.epoch == 0, key, reply, |this, edit| {
            let answer = match beat.epoch {
                LEAVE | LEAVE_FOR_A_WHILE => this.leave_consumers(now, edit, &beat)?,
                _ => this.beat(now, edit, &beat)?,
            };
            due = searches(now, &this.image, &this.settings.consumer, &mut edit.group.consumers);
            Ok(answer)
        });
        due
    }

    fn leave_consumers(&mut self, now: Now, edit: &mut Edit<'_, K>, beat: &Heartbeat) -> Result<Answer, GroupError> {
        if members::leave::<Consumers, K>(edit, &beat.sender(&beat.member_id))? {
            self.remove_consumers(now, edit, std::slice::from_ref(&beat.member_id));
        }
        Ok(Answer { member_id: beat.member_id.clone(), epoch: beat.epoch, ..Answer::default() })
    }

    /// Removes members. If only classic members remain, the group becomes a classic one.
    pub(in crate::group) fn remove_consumers(&mut self, now: Now, edit: &mut Edit<'_, K>, ids: &[String]) {
        let regexes: Vec<_> =
            ids.iter().filter_map(|id| edit.group.consumers.members().get(id)?.regex.clone()).collect();
        let epoch = edit.group.consumers.epoch().epoch;
        members::remove::<Consumers, K>(now, edit, ids);
        regexes.into_iter().for_each(|regex| forget_unused_regex(edit, Some(regex)));
        if !ids.is_empty() && self.can_downgrade(&edit.group.consumers) {
            self.convert_to_classic(now, edit, epoch, true);
        }
    }

    fn beat(&mut self, now: Now, edit: &mut Edit<'_, K>, beat: &Heartbeat) -> Result<Answer, GroupError> {
        match edit.group.group_type() {
            Some(GroupType::Consumer) => {}
            None if beat.epoch == 0 => self.convert_to_consumers(now, edit)?,
            Some(_) if beat.epoch == 0 => return Err(GroupError::OtherType),
            _ => return Err(GroupError::NotFound),
        }
        let chosen = beat.member_id.is_empty().then(|| member_id("", beat.fresh));
        let id = chosen.as_ref().unwrap_or(&beat.member_id);
        members::admit::<Consumers, K>(edit, &beat.sender(id), self.settings.consumer.members_max)?;
        let before = edit.group.consumers.members().get(id);
        if before.is_some_and(|before| is_unchanged(before, beat)) {
            self.update_epoch(edit, false);
        } else {
            let (before, expressions) = (before.cloned(), edit.group.consumers.expressions().len());
            let metadata = updated(before.clone().unwrap_or_default(), beat);
            self.change_subscription(edit, id, before, metadata);
            if edit.group.consumers.expressions().len() > expressions.max(EXPRESSIONS_MAX) {
                return Err(GroupError::TooManyExpressions);
            }
        }
        let is_changed = self.adopt(now, edit, id, beat.owned.as_ref());
        let times = self.image.group_times(GroupType::Consumer, edit.id);
        self.renew_session::<Consumers>(now, edit, id, times.session_timeout_ms);
        let next = edit.group.consumers.current(id);
        // A client sends all of these after an error.
        let is_full = beat.rebalance_timeout_ms.is_some()
            && (beat.topics.is_some() || beat.regex.is_some())
            && beat.owned.is_some();
        let is_sent = beat.epoch == 0 || is_full || is_changed;
        Ok(Answer {
            member_id: id.clone(),
            epoch: next.epoch,
            interval_ms: times.heartbeat_interval_ms,
            assignment: is_sent.then(|| without_epochs(&next.assigned)),
        })
    }

    /// Stores what a member has sent about itself, and increases the group epoch if necessary.
    pub(super) fn change_subscription(
        &self,
        edit: &mut Edit<'_, K>,
        id: &str,
        before: Option<Metadata>,
        metadata: Metadata,
    ) {
        let old_regex = before.as_ref().and_then(|before| before.regex.clone());
        let names_changed = before.as_ref().is_none_or(|before| before.topics != metadata.topics);
        let regex_changed = old_regex != metadata.regex;
        // The topics of a new regular expression are not known yet. The epoch increases when they are.
        let is_known = metadata.regex.as_ref().is_none_or(|regex| edit.group.consumers.resolved(regex).is_some());
        // The search for the group's assignor visits all members.
        let prefers_another = before.as_ref().is_some_and(|before| before.assignor != metadata.assignor);
        let old_assignor = prefers_another.then(|| self.assignor(&edit.group.consumers));
        if before.as_ref() != Some(&metadata) {
            edit.set(Change::Member(id.to_owned(), Some(metadata)));
        }
        forget_unused_regex(edit, old_regex);
        let assignor_changed = old_assignor.is_some_and(|old| old != self.assignor(&edit.group.consumers));
        self.update_epoch(edit, names_changed || regex_changed && is_known || assignor_changed);
        if names_changed || regex_changed {
            edit.group.consumers.session(id).must_compare = true;
        }
    }

    /// Moves a member towards its target assignment. Returns whether its assigned partitions have changed.
    pub(super) fn adopt(&mut self, now: Now, edit: &mut Edit<'_, K>, id: &str, owned: Option<&Partitions>) -> bool {
        self.update_target(now, edit);
        members::adopt::<Consumers, K>(now, edit, id, owned, |group, member| topic_ids(&self.image, group, member))
    }

    /// The topics that match regular expressions, as far as the members may describe them.
    pub fn topics_found(&mut self, now: Now, image: &Arc<Image>, id: &str, found: BTreeMap<String, BTreeSet<String>>) {
        self.set_image(image);
        self.with_group(id, |this, id, group| {
            let mut edit = Edit::new(id, group);
            let mut is_changed = false;
            for (regex, topics) in found {
                edit.group.consumers.volatile.sought.remove(&regex);
                let known = edit.group.consumers.resolved(&regex).map(|known| &known.topics);
                if !edit.group.consumers.expressions().contains_key(&regex) || known == Some(&topics) {
                    continue;
                }
                is_changed |= known.is_some() || !topics.is_empty();
                let resolved = Resolved { topics, version: image.position().next.0, at: now.wall.0 };
                edit.set(Change::Own(regex, Some(resolved)));
            }
            if is_changed {
                this.update_epoch(&mut edit, true);
                edit.group.consumers.sessions.values_mut().for_each(|session| session.must_compare = true);
            }
            this.write_edit(edit, OnCommit::Nothing);
        });
    }
}

/// Whether [`updated`] would return the same. A subscription can be large, so most heartbeats must not copy it.
fn is_unchanged(before: &Metadata, beat: &Heartbeat) -> bool {
    let keeps = |known: &Option<String>, sent: &Option<String>| sent.is_none() || sent == known;
    keeps(&before.instance_id, &beat.instance_id)
        && keeps(&before.rack_id, &beat.rack_id)
        && keeps(&before.regex, &beat.regex)
        && keeps(&before.assignor, &beat.assignor)
        && (&before.client_id, &before.client_host) == (&beat.client_id, &beat.client_host)
        && beat.topics.as_ref().is_none_or(|topics| *topics == before.topics)
        && beat.rebalance_timeout_ms.is_none_or(|ms| ms == before.rebalance_timeout_ms)
        && before.classic.is_none()
}

fn updated(before: Metadata, beat: &Heartbeat) -> Metadata {
    Metadata {
        instance_id: beat.instance_id.clone().or(before.instance_id),
        rack_id: beat.rack_id.clone().or(before.rack_id),
        client_id: beat.client_id.clone(),
        client_host: beat.client_host.clone(),
        topics: beat.topics.clone().unwrap_or(before.topics),
        regex: beat.regex.clone().or(before.regex).filter(|regex| !regex.is_empty()),
        rebalance_timeout_ms: beat.rebalance_timeout_ms.unwrap_or(before.rebalance_timeout_ms),
        assignor: beat.assignor.clone().or(before.assignor),
        classic: None,
    }
}

/// Deletes the result of a regular expression that no member uses.
fn forget_unused_regex<K>(edit: &mut Edit<'_, K>, regex: Option<String>) {
    let group = &edit.group.consumers;
    let unused = regex.filter(|regex| !group.expressions().contains_key(regex) && group.resolved(regex).is_some());
    if let Some(regex) = unused {
        edit.set(Change::Own(regex, None));
    }
}

/// The regular expressions for which topics must be searched now. Each has at most one search at a time.
fn searches(now: Now, image: &Image, settings: &Settings, group: &mut ConsumerGroup) -> Vec<String> {
    if group.expressions().is_empty() {
        return Vec::new();
    }
    let version = image.position().next;
    let sought = &group.volatile.sought;
    let idle = group.expressions().keys().filter(|regex| !sought.contains(*regex));
    let is_new = idle.clone().any(|regex| group.resolved(regex).is_none());
    // Searches for expressions that members have dropped may still run.
    if sought.len() >= EXPRESSIONS_MAX {
        return Vec::new();
    }
    // A search that still runs has older metadata. So all must have ended before the group counts as searched again.
    let is_due = sought.is_empty()
        && group.volatile.searched.is_none_or(|(at, searched)| {
            let age = now.monotonic.0.saturating_sub(at.0);
            age >= SEARCH_PAUSE && searched != version || age >= settings.regex_refresh
        });
    if !is_new && !is_due {
        return Vec::new();
    }
    let due: Vec<String> = idle.filter(|regex| is_due || group.resolved(regex).is_none()).cloned().collect();
    if is_due {
        group.volatile.searched = Some((now.monotonic, version));
    }
    group.volatile.sought.extend(due.iter().cloned());
    due
}
