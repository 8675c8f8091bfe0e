//! Writes the changes of groups, and carries out what follows when they are committed.
//!
//! The same function applies changes that are written and changes that are read from the log. So a rebuilt coordinator has
//! the same state as the one that wrote the log.

use super::committed::Offsets;
use super::coordinator::{Coordinator, Effect, GroupError, Reply};
use super::group_members::records::AnyChange;
use super::records::{Change, CommittedOffset, Entry, Key, StoredGroup};
use super::state::Group;
use crate::coordinator::journal::{Change as _, Completed};
use crate::coordinator::snapshot::LiveRecords;
use crate::coordinator::{NotARecord, StateMachine};
use crate::ids::{Offset, ProducerId};
use crate::metadata::group_config::GroupType;
use crate::partition::producers::{self, MarkerRequest};
use crate::time::{Monotonic, Now};
use bytes::Bytes;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::ops::Bound;

/// The groups of a coordinator, by id.
pub(super) type Groups<K> = BTreeMap<String, Box<Group<K>>>;

/// The action that follows when records are committed.
#[derive(Debug, Default)]
pub(super) enum OnCommit<K> {
    #[default]
    Nothing,
    Reply(K, Reply),
    /// Send the assignments of this generation to its members.
    Assign {
        generation: i32,
    },
    /// Continue the snapshot.
    Snapshot,
    /// Keep these offsets until their transaction ends.
    AwaitTransaction {
        producer: ProducerId,
        changes: Vec<Change>,
        key: K,
    },
    /// The offsets of this transaction take effect, or are discarded.
    EndTransaction {
        request: MarkerRequest,
        key: K,
    },
}

impl<K> LiveRecords<Change> for Groups<K> {
    fn after(&self, key: Option<&Key>) -> impl Iterator<Item = Change> {
        let first = key.map_or(Bound::Unbounded, |key| Bound::Included(key.group.as_str()));
        self.range::<str, _>((first, Bound::Unbounded)).flat_map(move |(id, group)| {
            let after = key.filter(|key| key.group == *id).map(|key| &key.entry);
            let stored = group.stored.clone().filter(|_| after.is_none());
            let stored = stored.map(|stored| Change::Generation { group: id.clone(), stored: Some(Box::new(stored)) });
            let (from, members_after) = match after {
                Some(Entry::Offset(topic, partition)) => (Some((topic.as_str(), *partition)), None),
                Some(Entry::GroupMembers(key)) => (None, Some(key)),
                Some(Entry::Generation) | None => (None, None),
            };
            let offsets = group.offsets.iter_after(from).filter(move |_| members_after.is_none());
            let offsets = offsets.map(move |(topic, partition, committed)| Change::Offset {
                group: id.clone(),
                topic: topic.to_owned(),
                partition,
                committed: Some(committed.clone()),
            });
            let member_changes = group.member_records();
            let member_changes =
                member_changes.filter(move |change| members_after.is_none_or(|after| change.key() > *after));
            let member_changes = member_changes.map(move |change| Change::GroupMembers { group: id.clone(), change });
            stored.into_iter().chain(offsets).chain(member_changes)
        })
    }

    fn get(&self, key: &Key) -> Option<Change> {
        let group = BTreeMap::get(self, &key.group)?;
        let id = key.group.clone();
        match &key.entry {
            Entry::Generation => Some(Change::Generation { group: id, stored: Some(Box::new(group.stored.clone()?)) }),
            Entry::Offset(topic, partition) => {
                let committed = Some(group.offsets.get(topic, *partition)?.clone());
                Some(Change::Offset { group: id, topic: topic.clone(), partition: *partition, committed })
            }
            Entry::GroupMembers((group_type, key)) => {
                let change = match group_type {
                    GroupType::Consumer => AnyChange::Consumer(group.consumers.record(key)?),
                    GroupType::Share => AnyChange::Share(group.share.record(key)?),
                    GroupType::Streams => AnyChange::Streams(group.streams.record(key)?),
                };
                Some(Change::GroupMembers { group: id, change })
            }
        }
    }
}

/// Applies a change, and returns the one that undoes it.
pub(super) fn apply<K>(groups: &mut Groups<K>, change: Change) -> Change {
    match groups.get_mut(change.group()) {
        Some(group) => group.apply(change),
        None if change.is_deletion() => change,
        None => groups.entry(change.group().to_owned()).or_default().apply(change),
    }
}

impl<K> Group<K> {
    /// Applies a change, and returns the one that undoes it. Stored values are only changed here.
    pub(super) fn apply(&mut self, change: Change) -> Change {
        match change {
            Change::Offset { group, topic, partition, committed } => {
                let before = match committed {
                    Some(committed) => self.offsets.insert(&topic, partition, committed),
                    None => self.offsets.remove(&topic, partition),
                };
                Change::Offset { group, topic, partition, committed: before }
            }
            Change::Generation { group, stored } => {
                let before = std::mem::replace(&mut self.stored, stored.map(|stored| *stored));
                Change::Generation { group, stored: before.map(Box::new) }
            }
            Change::GroupMembers { group, change } => {
                let before = match change {
                    AnyChange::Consumer(change) => AnyChange::Consumer(self.consumers.apply(change)),
                    AnyChange::Share(change) => AnyChange::Share(self.share.apply(change)),
                    AnyChange::Streams(change) => AnyChange::Streams(self.streams.apply(change)),
                };
                Change::GroupMembers { group, change: before }
            }
        }
    }
}

impl<K: Send + 'static> StateMachine for Coordinator<K> {
    type Key = K;
    type Reply = Reply;
    type Action = Infallible;

    fn replay(&mut self, key: Bytes, value: Option<Bytes>) -> Result<(), NotARecord> {
        let change = Change::decode(key, value)?;
        if !self.pending.is_empty() {
            self.pending.record_changes(&[(change.key(), change.is_deletion())]);
        }
        self.journal.replay(change, |change| apply(&mut self.groups, change));
        Ok(())
    }

    fn replay_in_transaction(
        &mut self,
        producer: ProducerId,
        at: Offset,
        key: Bytes,
        value: Option<Bytes>,
    ) -> Result<(), NotARecord> {
        let change = Change::decode(key, value)?;
        self.journal.replayed(&change);
        // A transaction contains nothing but offsets.
        if matches!(change, Change::Offset { committed: Some(_), .. }) {
            self.pending.add(producer, at, vec![change]);
        }
        Ok(())
    }

    fn replay_marker(&mut self, producer: ProducerId, commits: bool) {
        self.apply_marker(producer, commits);
    }

    fn poll_effect(&mut self) -> Option<Effect<K>> {
        self.effects.pop_front()
    }

    fn committed(&mut self, ticket: u64, at: Offset, now: Now) {
        let Some(Completed { owner, changed, follow_up }) = self.journal.complete(ticket) else { return };
        self.pending.record_changes(&changed);
        match follow_up {
            OnCommit::Nothing => {}
            OnCommit::Reply(key, reply) => self.reply(key, reply),
            OnCommit::Assign { generation } => {
                let id = owner.as_deref().unwrap_or_default();
                self.with_group(id, |this, id, group| this.generation_stored(now, id, group, generation));
            }
            OnCommit::Snapshot => {
                let unstable = self.unstable();
                let next = self.journal.continue_snapshot(at, &self.groups, &unstable, OnCommit::Snapshot);
                self.effects.extend(next);
            }
            OnCommit::AwaitTransaction { producer, changes, key } => {
                self.pending.add(producer, at, changes);
                self.reply(key, Reply::Stored(Ok(())));
            }
            OnCommit::EndTransaction { request, key } => self.transaction_ended(request, key),
        }
        self.write_completed(owner);
        if self.journal.is_snapshot_due() {
            self.begin_snapshot();
        }
    }

    fn failed(&mut self, ticket: u64, now: Now) {
        self.not_stored(ticket, GroupError::NotAvailable, now);
    }

    fn unconfirmed(&mut self, ticket: u64, now: Now) {
        let undone = self.not_stored(ticket, GroupError::NotAvailable, now);
        self.in_doubt.extend(undone);
    }

    fn refused(&mut self, ticket: u64, why: producers::Refused, now: Now) {
        let error = match why {
            producers::Refused::StaleEpoch { .. }
            | producers::Refused::OutOfOrder { .. }
            | producers::Refused::SequenceReused { .. } => GroupError::StaleProducer,
            producers::Refused::NotInTransaction | producers::Refused::OutsideTransaction => GroupError::NoTransaction,
            producers::Refused::CoordinatorFenced { .. } => GroupError::CoordinatorFenced,
            producers::Refused::Reopened => GroupError::NotAvailable,
        };
        self.not_stored(ticket, error, now);
    }

    fn trimmed(&mut self, is_done: bool) {
        self.journal.trimmed(is_done);
    }

    fn deadline(&self) -> Option<Monotonic> {
        self.timers.deadline()
    }

    fn tick(&mut self, now: Now) {
        while let Some(group) = self.timers.pop_expired(now.monotonic) {
            self.with_group(&group, |this, id, group| this.process_deadlines(now, id, group));
            // A group may be left without members if a member id was assigned but never used.
            self.remove_if_unused(&group);
        }
    }
}

impl<K> Coordinator<K> {
    /// Writes changes of a group as one batch.
    pub(super) fn write(&mut self, group: &str, changes: Vec<Change>, on_commit: OnCommit<K>) {
        let apply = |change| apply(&mut self.groups, change);
        self.effects.push_back(self.journal.write(group, changes, on_commit, apply));
    }

    /// Like `Coordinator::write`, but uses several batches if necessary. `on_commit` follows the last one.
    pub(super) fn write_in_parts(&mut self, group: &str, changes: Vec<Change>, on_commit: OnCommit<K>) {
        let apply = |change| apply(&mut self.groups, change);
        self.effects.extend(self.journal.write_in_parts(group, changes, on_commit, apply));
    }

    /// Undoes a write. Returns its group if it had records of group members.
    pub(super) fn not_stored(&mut self, ticket: u64, error: GroupError, now: Now) -> Option<String> {
        let Completed { owner, changed, follow_up } =
            self.journal.fail(ticket, |change| apply(&mut self.groups, change))?;
        let is_transactional = matches!(follow_up, OnCommit::AwaitTransaction { .. } | OnCommit::EndTransaction { .. });
        if !is_transactional {
            for (_, reply) in self.waiting.range_mut(ticket..).flat_map(|(_, waiting)| waiting) {
                let awaited = std::mem::replace(reply, Reply::Stored(Ok(())));
                *reply = awaited.not_stored(error);
            }
        }
        let with_members =
            owner.clone().filter(|_| changed.iter().any(|(key, _)| matches!(key.entry, Entry::GroupMembers(_))));
        if let Some(id) = &with_members {
            self.with_group(id, |this, id, group| this.undo_conversion(now, id, group));
        }
        match follow_up {
            OnCommit::Nothing => {}
            OnCommit::Reply(key, reply) => self.reply(key, reply.not_stored(error)),
            OnCommit::EndTransaction { key, .. } => self.reply(key, Reply::Stored(Err(error))),
            OnCommit::AwaitTransaction { key, .. } => {
                self.reply(key, Reply::Stored(Err(error)));
                self.copy_released();
            }
            OnCommit::Assign { generation } => {
                let id = owner.as_deref().unwrap_or_default();
                self.with_group(id, |this, id, group| this.generation_not_stored(now, id, group, generation));
            }
            OnCommit::Snapshot => self.journal.snapshot_failed(),
        }
        self.write_completed(owner);
        with_members
    }

    fn write_completed(&mut self, group: Option<String>) {
        if let Some(group) = group {
            self.remove_if_unused(&group);
        }
        while let Some(waiting) = self.waiting.first_entry()
            && self.journal.first_pending().is_none_or(|pending| *waiting.key() < pending)
        {
            let answers = waiting.remove().into_iter().map(|(key, reply)| Effect::Reply { key, reply });
            self.effects.extend(answers);
        }
    }

    /// Whether the group has changes that are neither committed nor undone.
    pub fn has_pending_writes(&self, group: &str) -> bool {
        self.journal.is_busy(group)
    }

    /// Answers `key` when all current writes are completed, so that a later read includes those of the group. Returns
    /// `key` if the group has none.
    pub fn await_pending_writes(&mut self, group: &str, key: K) -> Option<K> {
        if !self.has_pending_writes(group) {
            return Some(key);
        }
        self.reply_after_pending_writes(group, key, Reply::Stored(Ok(())));
        None
    }

    /// Sends an answer when the group's current writes are completed. If one of them fails, the answer is an error.
    pub(super) fn reply_after_pending_writes(&mut self, group: &str, key: K, reply: Reply) {
        if self.has_pending_writes(group) {
            self.waiting.entry(self.journal.last_ticket()).or_default().push((key, reply));
        } else {
            self.reply(key, reply);
        }
    }

    /// The committed offsets of a group.
    pub fn committed_offsets(&self, id: &str) -> Cow<'_, Offsets> {
        let Some(group) = self.groups.get(id) else { return Cow::default() };
        let mut offsets = Cow::Borrowed(&group.offsets);
        // Without those that are being written.
        for committed in self.journal.committed_of(id) {
            match committed {
                Change::Offset { topic, partition, committed: Some(committed), .. } => {
                    offsets.to_mut().insert(topic, *partition, committed.clone());
                }
                Change::Offset { topic, partition, committed: None, .. } => {
                    offsets.to_mut().remove(topic, *partition);
                }
                Change::Generation { .. } | Change::GroupMembers { .. } => {}
            }
        }
        offsets
    }

    /// The last committed generation of a group.
    pub fn stored(&self, id: &str) -> Option<&StoredGroup> {
        match self.journal.committed(&Key { group: id.to_owned(), entry: Entry::Generation }) {
            Some(Change::Generation { stored, .. }) => stored.as_deref(),
            _ => self.groups.get(id)?.stored.as_ref(),
        }
    }

    /// The number of live records.
    pub fn live_records(&self) -> usize {
        self.journal.live_records()
    }

    fn begin_snapshot(&mut self) {
        let unstable = self.unstable();
        self.effects.push_back(self.journal.begin_snapshot(&self.groups, &unstable, OnCommit::Snapshot));
    }

    /// A transaction has ended: the snapshot continues if it has waited for that.
    pub(super) fn copy_released(&mut self) {
        if self.journal.awaits_transactions() {
            let unstable = self.unstable();
            self.effects.extend(self.journal.copy_released(&self.groups, &unstable, OnCommit::Snapshot));
        }
    }

    /// The offsets that open transactions may change, including those that are being written.
    fn unstable(&self) -> BTreeSet<Key> {
        let in_flight = self.in_flight_in_transactions().map(|change| change.key());
        self.pending.keys().cloned().chain(in_flight).collect()
    }

    pub(super) fn in_flight_in_transactions(&self) -> impl Iterator<Item = &Change> {
        self.journal.follow_ups().flat_map(|follow_up| match follow_up {
            OnCommit::AwaitTransaction { changes, .. } => changes.as_slice(),
            _ => &[],
        })
    }

    /// Completes the replay of the log: restores the groups from their last generation and starts their sessions.
    /// Deletes offsets of topics for which `is_gone` returns true, given the topic's name and the offset with the topic
    /// id, if known. Such offsets remain if the broker crashed between the deletion of a topic and that of its offsets.
    pub fn loaded(&mut self, now: Now, is_gone: impl Fn(&str, &CommittedOffset) -> bool) {
        self.groups.retain(|_, group| !group.has_no_records());
        let ids: Vec<String> = self.groups.keys().cloned().collect();
        for id in ids {
            self.with_group(&id, |this, id, group| {
                this.restore_generation(now, id, group);
                this.start_sessions(now, id, group);
            });
            let gone = |(topic, partition, committed): (&str, i32, &CommittedOffset)| {
                is_gone(topic, committed).then(|| (topic.to_owned(), partition))
            };
            let gone: Vec<_> = self.groups[&id].offsets.iter().filter_map(gone).collect();
            if !gone.is_empty() {
                self.forget_offsets(&id, gone, OnCommit::Nothing);
            }
        }
        if self.journal.is_snapshot_due() {
            self.begin_snapshot();
        }
    }
}
