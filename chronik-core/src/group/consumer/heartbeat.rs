//! ConsumerGroupHeartbeat: a member joins, stays, reports its partitions, and learns its assignment.
//!
//! The response waits until the group's records are committed on which it is based. Most heartbeats change nothing: they renew the
//! session.

use super::Settings;
use super::edit::Edit;
use super::reconciliation::{self, Goal};
use super::records::{Assigned, Change, Current, Metadata, Partitions, Progress, Resolved};
use super::state::ConsumerGroup;
use super::target::topic_ids;
use crate::group::coordinator::{Coordinator, GroupError, Reply};
use crate::group::joining::{after, member_id};
use crate::group::records::Change as GroupChange;
use crate::group::writes::OnCommit;
use crate::metadata::Image;
use crate::metadata::group_config::ConsumerGroupConfig;
use crate::time::Now;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// The epochs with which a member leaves, and with which a static member leaves for a short time.
pub const LEAVE: i32 = -1;
pub const LEAVE_FOR_A_WHILE: i32 = -2;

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

/// The partitions without their epochs.
pub fn without_epochs(assigned: &Assigned) -> Partitions {
    assigned.iter().map(|(topic, partitions)| (*topic, partitions.keys().copied().collect())).collect()
}

impl<K> Coordinator<K> {
    /// The times of a group.
    pub(super) fn times(&self, group: &str) -> ConsumerGroupConfig {
        self.image.consumer_group_config(group)
    }

    /// Updates the metadata that assignments are based on.
    pub fn set_image(&mut self, image: &Arc<Image>) {
        if image.position().next > self.image.position().next {
            self.image = image.clone();
        }
    }

    /// Handles a heartbeat. Returns the regular expressions for which topics must be searched: see
    /// [`Coordinator::topics_found`].
    pub fn consumer_heartbeat(&mut self, now: Now, image: &Arc<Image>, beat: Heartbeat, key: K) -> Vec<String> {
        self.set_image(image);
        let id = beat.group.clone();
        let refused = match self.groups.get(&id) {
            _ if self.in_doubt.contains(&id) => Some(GroupError::NotAvailable),
            Some(_) => None,
            None if beat.epoch != 0 => Some(GroupError::NotFound),
            None if self.groups.len() >= self.settings.groups_max => Some(GroupError::NotAvailable),
            None => {
                self.groups.insert(id.clone(), Box::default());
                None
            }
        };
        if let Some(error) = refused {
            self.reply(key, Reply::Heartbeat(Err(error)));
            return Vec::new();
        }
        let searches = self.with_group(&id, |this, id, group| {
            let mut edit = Edit::new(id, group);
            let answer = match beat.epoch {
                LEAVE | LEAVE_FOR_A_WHILE => this.leave_consumers(now, &mut edit, &beat),
                _ => this.beat(now, &mut edit, &beat),
            };
            match answer {
                Ok(answer) => this.write_edit(edit, OnCommit::Reply(key, Reply::Heartbeat(Ok(Box::new(answer))))),
                Err(error) => {
                    edit.undo();
                    this.reply(key, Reply::Heartbeat(Err(error)));
                    return Vec::new();
                }
            }
            searches(now, &this.image, &this.settings.consumer, &mut group.consumers)
        });
        self.remove_if_unused(&id);
        searches.unwrap_or_default()
    }

    fn beat(&mut self, now: Now, edit: &mut Edit<'_, K>, beat: &Heartbeat) -> Result<Answer, GroupError> {
        if !edit.group.has_consumers() {
            if beat.epoch != 0 {
                return Err(GroupError::NotFound);
            }
            self.convert_to_consumers(now, edit)?;
        }
        let chosen = beat.member_id.is_empty().then(|| member_id("", beat.fresh));
        let id = chosen.as_ref().unwrap_or(&beat.member_id);
        let group = edit.consumers();
        if group.members().len() >= self.settings.consumer.members_max && !group.members().contains_key(id) {
            return Err(GroupError::GroupFull);
        }
        if let Some(replaced) = admit(group, id, beat)? {
            replace_member(edit, &replaced, id);
        }
        let before = edit.consumers().members().get(id).cloned();
        let metadata = updated(before.clone().unwrap_or_default(), beat);
        self.change_subscription(edit, id, before, metadata);
        let is_changed = self.adopt(now, edit, id, beat.owned.as_ref());
        let times = self.times(edit.id);
        self.renew_session(now, edit, id, times.session_timeout_ms);
        let next = edit.consumers().current(id);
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
        let is_known = metadata.regex.as_ref().is_none_or(|regex| edit.consumers().resolved(regex).is_some());
        // The search for the group's assignor visits all members.
        let prefers_another = before.as_ref().is_some_and(|before| before.assignor != metadata.assignor);
        let old_assignor = prefers_another.then(|| self.assignor(edit.consumers()));
        if before.as_ref() != Some(&metadata) {
            edit.set(Change::Member(id.to_owned(), Some(metadata)));
        }
        forget_unused_regex(edit, old_regex);
        let assignor_changed = old_assignor.is_some_and(|old| old != self.assignor(edit.consumers()));
        self.update_epoch(edit, names_changed || regex_changed && is_known || assignor_changed);
        if names_changed || regex_changed {
            edit.consumers_mut().session(id).must_compare = true;
        }
    }

    /// Moves a member towards its target assignment. Returns whether its assigned partitions have changed.
    pub(super) fn adopt(&mut self, now: Now, edit: &mut Edit<'_, K>, id: &str, owned: Option<&Partitions>) -> bool {
        self.update_target(now, edit);
        let group = edit.consumers();
        let (current, epoch) = (group.current(id), group.target_epoch().epoch);
        let must_compare = group.sessions.get(id).is_some_and(|session| session.must_compare);
        let Some(member) = group.members().get(id) else { return false };
        if !must_compare && current.progress == Progress::Stable && current.epoch == epoch {
            return false;
        }
        let (topics, none) = (topic_ids(&self.image, group, member), Partitions::new());
        let target = group.targets().get(id).map_or(&none, |target| &target.partitions);
        let next = reconciliation::next(group, current, &Goal { epoch, target, topics: &topics, owned });
        let (is_changed, has_other_partitions) = (next != *current, next.assigned != current.assigned);
        let deadline = after(now, member.rebalance_timeout_ms);
        let is_classic = member.classic.is_some();
        let session = edit.consumers_mut().session(id);
        session.must_compare = false;
        if !is_classic {
            // A new target does not extend the time for a revocation.
            session.must_act_by =
                (next.progress == Progress::Revoking).then(|| session.must_act_by.unwrap_or(deadline));
        }
        if is_changed {
            edit.set(Change::Current(id.to_owned(), Some(next)));
        }
        has_other_partitions
    }

    pub(super) fn renew_session(&mut self, now: Now, edit: &mut Edit<'_, K>, id: &str, timeout_ms: i32) {
        let session = edit.consumers_mut().session(id);
        session.ends = after(now, timeout_ms);
        let first = session.first_deadline();
        self.timers.set(edit.id, first);
    }

    /// The topics that match regular expressions, as far as the members may describe them.
    pub fn topics_found(&mut self, now: Now, image: &Arc<Image>, id: &str, found: BTreeMap<String, BTreeSet<String>>) {
        self.set_image(image);
        self.with_group(id, |this, id, group| {
            let mut edit = Edit::new(id, group);
            let mut is_changed = false;
            for (regex, topics) in found {
                let known = edit.consumers().resolved(&regex).map(|known| &known.topics);
                if !edit.consumers().expressions().contains_key(&regex) || known == Some(&topics) {
                    continue;
                }
                is_changed |= known.is_some() || !topics.is_empty();
                let resolved = Resolved { topics, version: image.position().next.0, at: now.wall.0 };
                edit.set(Change::Regex(regex, Some(resolved)));
            }
            if is_changed {
                this.update_epoch(&mut edit, true);
                edit.consumers_mut().sessions.values_mut().for_each(|session| session.must_compare = true);
            }
            this.write_edit(edit, OnCommit::Nothing);
        });
    }

    /// Writes the changes, if there are any. Otherwise an answer waits only for earlier changes of the group.
    pub(super) fn write_edit(&mut self, edit: Edit<'_, K>, on_commit: OnCommit<K>) {
        if !edit.applied.is_empty() {
            self.effects.push_back(self.journal.write_applied(edit.id, edit.applied, on_commit));
        } else if let OnCommit::Reply(key, reply) = on_commit {
            self.reply_after_pending_writes(edit.id, key, reply);
        }
    }
}

/// Checks the identity and the epoch of a member. Returns the member that it replaces, if it is a static member that returns
/// with a new id.
fn admit(group: &ConsumerGroup, id: &str, beat: &Heartbeat) -> Result<Option<String>, GroupError> {
    let present = beat.instance_id.as_ref().map(|instance| group.instance(instance));
    match present {
        Some(Some(present)) if present != id => {
            if beat.epoch != 0 {
                return Err(GroupError::FencedInstance);
            }
            let is_classic = group.members().get(present).is_some_and(|member| member.classic.is_some());
            if !is_classic && group.current(present).epoch != LEAVE_FOR_A_WHILE {
                return Err(GroupError::UnreleasedInstance);
            }
            Ok(Some(present.clone()))
        }
        _ if beat.epoch == 0 => Ok(None),
        Some(None) => Err(GroupError::UnknownMember),
        _ if !group.members().contains_key(id) => Err(GroupError::UnknownMember),
        _ => check_epoch(group.current(id), beat).map(|()| None),
    }
}

fn check_epoch(current: &Current, beat: &Heartbeat) -> Result<(), GroupError> {
    // The response with the current epoch may have been lost.
    let is_repeated = beat.epoch == current.previous_epoch
        && beat.epoch < current.epoch
        && beat.owned.as_ref().is_some_and(|owned| {
            let has = |topic, partition| current.assigned.get(topic).is_some_and(|all| all.contains_key(partition));
            owned.iter().all(|(topic, partitions)| partitions.iter().all(|partition| has(topic, partition)))
        });
    if beat.epoch == current.epoch || is_repeated { Ok(()) } else { Err(GroupError::FencedMemberEpoch) }
}

/// Gives the partitions of a static member to its successor.
pub(super) fn replace_member<K>(edit: &mut Edit<'_, K>, replaced: &str, id: &str) {
    let group = edit.consumers();
    let metadata = group.members().get(replaced).cloned();
    let target = group.targets().get(replaced).cloned();
    let current = Current { epoch: 0, previous_epoch: 0, ..group.current(replaced).clone() };
    super::removal::remove_records(edit, replaced);
    edit.set(Change::Member(id.to_owned(), metadata));
    if target.is_some() {
        edit.set(Change::Target(id.to_owned(), target));
    }
    edit.set(Change::Current(id.to_owned(), Some(current)));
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
pub(super) fn forget_unused_regex<K>(edit: &mut Edit<'_, K>, regex: Option<String>) {
    let group = edit.consumers();
    let unused = regex.filter(|regex| !group.expressions().contains_key(regex) && group.resolved(regex).is_some());
    if let Some(regex) = unused {
        edit.set(Change::Regex(regex, None));
    }
}

/// The regular expressions for which topics must be searched now.
fn searches(now: Now, image: &Image, settings: &Settings, group: &mut ConsumerGroup) -> Vec<String> {
    if group.expressions().is_empty() {
        return Vec::new();
    }
    let version = image.position().next;
    let mut unknown = group.expressions().keys().filter(|regex| group.resolved(regex).is_none());
    let is_new = unknown.clone().any(|regex| !group.sought.contains(regex));
    let is_due = group.searched.is_none_or(|(at, searched)| {
        let age = now.monotonic.0.saturating_sub(at.0);
        age >= SEARCH_PAUSE && (searched != version || unknown.next().is_some()) || age >= settings.regex_refresh
    });
    if !is_new && !is_due {
        return Vec::new();
    }
    group.searched = Some((now.monotonic, version));
    group.sought = group.expressions().keys().cloned().collect();
    group.sought.iter().cloned().collect()
}

/// The deletion of a classic group's generation.
pub(super) fn without_generation(id: &str) -> GroupChange {
    GroupChange::Generation { group: id.to_owned(), stored: None }
}
