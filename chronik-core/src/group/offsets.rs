//! Commits, deletes and expires offsets, and deletes groups.

use super::coordinator::{Coordinator, GroupError, Reply};
use super::group_members::records::Current;
use super::group_members::{GroupMembers, Protocol};
use super::membership::{check_member, touch};
use super::records::{Change, CommittedOffset};
use super::soft_deleted_offsets::soft_deleted_id;
use super::state::{Group, State, Subscription};
use super::writes::OnCommit;
use crate::coordinator::WriteTransaction;
use crate::coordinator::journal::{COMMAND_BYTES_MAX, Change as _};
use crate::ids::TopicId;
use crate::metadata::group_config::GroupType;
use crate::time::{Now, Timestamp};
use std::collections::BTreeSet;

/// An OffsetCommit request.
#[derive(Clone, Debug, Default)]
pub struct Commit {
    pub group: String,
    /// Empty, with a negative generation, if the sender is not a member: a tool, or a consumer with manual assignment.
    pub member_id: String,
    pub instance_id: Option<String>,
    pub generation: i32,
    /// Whether the version of the request can have a member epoch instead of a generation.
    pub knows_member_epochs: bool,
    /// How long to keep the offsets; `None`: the broker's retention applies.
    pub retention_ms: Option<i64>,
    /// The transaction with which the offsets are to be committed (TxnOffsetCommit).
    pub transaction: Option<WriteTransaction>,
    pub offsets: Vec<OffsetToCommit>,
}

#[derive(Clone, Debug, Default)]
pub struct OffsetToCommit {
    pub topic: String,
    pub topic_id: TopicId,
    pub partition: i32,
    pub offset: i64,
    pub leader_epoch: i32,
    pub metadata: String,
}

impl<K> Coordinator<K> {
    /// Commits offsets. `Err` refuses the whole request. Otherwise returns an error or `None` for each offset
    /// immediately, and answers `key` when the accepted offsets are stored, or immediately if there are none.
    pub fn commit(&mut self, now: Now, commit: Commit, key: K) -> Result<Vec<Option<GroupError>>, (GroupError, K)> {
        if let Err(error) = self.check_commit(now, &commit) {
            return Err((error, key));
        }
        self.free_names_for(&commit);
        let expires = commit.retention_ms.map(|ms| Timestamp(now.wall.0.saturating_add(ms)));
        let mut refused = Vec::with_capacity(commit.offsets.len());
        let mut changes = Vec::with_capacity(commit.offsets.len());
        for offset in commit.offsets {
            if offset.metadata.len() > self.settings.offset_metadata_bytes_max {
                refused.push(Some(GroupError::MetadataTooLarge));
                continue;
            }
            refused.push(None);
            let committed = CommittedOffset {
                offset: offset.offset,
                // The record format with an expiry has no fields for these two, so they are not kept in memory either.
                leader_epoch: if expires.is_some() { -1 } else { offset.leader_epoch },
                topic: if expires.is_some() { TopicId::NONE } else { offset.topic_id },
                metadata: offset.metadata,
                committed: now.wall,
                expires,
            };
            changes.push(Change::Offset {
                group: commit.group.clone(),
                topic: offset.topic,
                partition: offset.partition,
                committed: Some(committed),
            });
        }
        if changes.is_empty() {
            self.reply(key, Reply::Stored(Ok(())));
        } else if changes.iter().map(Change::weight_bytes).sum::<u64>() > COMMAND_BYTES_MAX {
            return Err((GroupError::CommitTooLarge, key));
        } else {
            match commit.transaction {
                Some(transaction) => self.write_in_transaction(transaction, &commit.group, changes, key),
                None => self.write(&commit.group, changes, OnCommit::Reply(key, Reply::Stored(Ok(())))),
            }
        }
        Ok(refused)
    }

    fn check_commit(&mut self, now: Now, commit: &Commit) -> Result<(), GroupError> {
        let Some(group) = self.groups.get_mut(&commit.group) else {
            return if commit.generation >= 0 {
                Err(GroupError::NotFound)
            } else if self.groups.len() >= self.settings.groups_max {
                Err(GroupError::NotAvailable)
            } else {
                Ok(())
            };
        };
        if !group.share.is_deleted() {
            return Err(GroupError::NotFound);
        }
        if commit.generation < 0 && group.is_empty() {
            return Ok(());
        }
        let is_transactional = commit.transaction.is_some();
        if is_transactional && commit.generation < 0 && commit.member_id.is_empty() && commit.instance_id.is_none() {
            // Requests of earlier versions do not name the member.
            return Ok(());
        }
        if group.has_consumers() {
            let since =
                |current: &Current, offset: &OffsetToCommit| current.held_since(&offset.topic_id, offset.partition);
            return check_member_epoch(&group.consumers, commit, since);
        }
        if let Some(topology) = group.streams.topology() {
            // Only commits with an older epoch need them.
            let readers = std::cell::LazyCell::new(|| topology.readers());
            return check_member_epoch(&group.streams, commit, |current, offset| {
                current.held_since(&readers.get(offset.topic.as_str())?.first()?.active_tasks(), offset.partition)
            });
        }
        check_member(group, &commit.member_id, commit.instance_id.as_deref())?;
        if commit.generation != group.generation {
            return Err(GroupError::IllegalGeneration);
        }
        // While members are still joining, they may commit offsets of the previous generation. After that, their
        // partitions may already be assigned to other members.
        if !is_transactional && group.state == State::CompletingRebalance {
            return Err(GroupError::RebalanceInProgress);
        }
        touch(now, group, &commit.member_id);
        Ok(())
    }

    /// Checks the member epoch of an OffsetFetch request. Clients that name no member can read all offsets.
    pub fn check_fetch(&self, id: &str, member: Option<&str>, epoch: i32) -> Result<(), GroupError> {
        let Some(group) = self.groups.get(id) else { return Ok(()) };
        match group.group_type() {
            None | Some(GroupType::Share) => Ok(()),
            Some(GroupType::Consumer) => check_reader(&group.consumers, member, epoch),
            Some(GroupType::Streams) => check_reader(&group.streams, member, epoch),
        }
    }

    pub(super) fn forget_offsets(&mut self, group: &str, partitions: Vec<(String, i32)>, on_commit: OnCommit<K>) {
        let forget = |(topic, partition)| Change::Offset { group: group.to_owned(), topic, partition, committed: None };
        self.write_in_parts(group, partitions.into_iter().map(forget).collect(), on_commit);
    }

    /// All offsets of the group, including those of open transactions.
    fn known_offsets(&self, id: &str) -> BTreeSet<(String, i32)> {
        let final_ones = self.groups.get(id).into_iter().flat_map(|group| group.offsets.iter());
        let final_ones = final_ones.map(|(topic, partition, _)| (topic.to_owned(), partition));
        final_ones.chain(self.offsets_in_transactions(id)).collect()
    }

    /// Deletes offsets, except for topics that the group consumes. Results as for [`Coordinator::commit`].
    pub fn delete_offsets(
        &mut self,
        id: &str,
        partitions: &[(String, i32)],
        key: K,
    ) -> Result<Vec<Option<GroupError>>, (GroupError, K)> {
        let subscribed = match self.groups.get(id) {
            // The group's first commit may be in a transaction and still be in progress.
            None if !self.journal.is_busy(id) => return Err((GroupError::NotFound, key)),
            Some(group) if !group.share.is_deleted() => return Err((GroupError::NotFound, key)),
            Some(group) if !group.is_empty() => group.subscription(),
            Some(_) | None => Subscription::Topics(BTreeSet::new()),
        };
        if subscribed == Subscription::NotConsumers {
            // It is unknown what members of other protocol types use, so their offsets cannot be deleted while the
            // group has members.
            return Err((GroupError::NotEmpty, key));
        }
        let in_use = |topic: &String| match &subscribed {
            Subscription::Topics(topics) => topics.contains(topic),
            Subscription::Unknown | Subscription::NotConsumers => true,
        };
        let refused: Vec<_> =
            partitions.iter().map(|(topic, _)| in_use(topic).then_some(GroupError::SubscribedToTopic)).collect();
        let known = self.known_offsets(id);
        let wanted = partitions.iter().zip(&refused);
        let wanted = wanted.filter(|(partition, refused)| refused.is_none() && known.contains(*partition));
        let wanted: Vec<_> = wanted.map(|(partition, _)| partition.clone()).collect();
        if wanted.is_empty() {
            self.reply(key, Reply::Stored(Ok(())));
        } else {
            if let Some(group) = self.groups.get_mut(id) {
                group.offsets_deleted = true;
            }
            self.forget_offsets(id, wanted, OnCommit::Reply(key, Reply::Stored(Ok(()))));
        }
        Ok(refused)
    }

    /// Deletes a group without members, and its offsets.
    pub fn delete_group(&mut self, id: &str, key: K) {
        let refused = match self.groups.get(id) {
            None if self.journal.is_busy(id) => None,
            None => Some(GroupError::NotFound),
            Some(group) if !group.is_empty() => Some(GroupError::NotEmpty),
            // The states of its share partitions must be deleted first.
            Some(group) if group.share.has_states() => Some(GroupError::NotAvailable),
            Some(_) => None,
        };
        match refused {
            Some(error) => self.reply(key, Reply::Stored(Err(error))),
            None => self.write_deletion(id, OnCommit::Reply(key, Reply::Stored(Ok(())))),
        }
    }

    fn write_deletion(&mut self, id: &str, on_commit: OnCommit<K>) {
        if let Some(group) = self.groups.get_mut(id) {
            group.offsets_deleted = false;
        }
        let offset = |(topic, partition)| Change::Offset { group: id.to_owned(), topic, partition, committed: None };
        let mut changes: Vec<Change> = self.known_offsets(id).into_iter().map(offset).collect();
        changes.push(Change::Generation { group: id.to_owned(), stored: None });
        let records = self.groups.get(id).into_iter().flat_map(|group| group.member_records());
        changes.extend(records.map(|change| Change::GroupMembers { group: id.to_owned(), change: change.deletion() }));
        self.write_in_parts(id, changes, on_commit);
    }

    /// Deletes expired offsets, and groups that have neither members nor offsets. Returns the number of deleted
    /// offsets.
    pub fn expire_offsets(&mut self, now: Timestamp) -> usize {
        let horizon = Timestamp(now.0.saturating_sub(self.settings.offsets_retention_ms));
        let mut expired = Vec::new();
        let mut empty = Vec::new();
        let journal = &self.journal;
        self.groups.retain(|id, group| !(group.has_no_members() && group.has_no_records()) || journal.is_busy(id));
        for (id, group) in &self.groups {
            // Skip groups with pending writes or open transactions; the next call checks them.
            // Share groups do not expire.
            if self.journal.is_busy(id) || self.has_pending(id) || !group.share.is_deleted() {
                continue;
            }
            let old = expired_offsets(group, horizon, now);
            if group.has_no_members() && old.len() == group.offsets.len() {
                empty.push((id.clone(), old.len()));
            } else if !old.is_empty() {
                expired.push((id.clone(), old));
            }
        }
        let mut count = 0;
        for (id, offsets) in empty {
            count += offsets;
            self.write_deletion(&id, OnCommit::Nothing);
        }
        for (id, old) in expired {
            count += old.len();
            self.forget_offsets(&id, old, OnCommit::Nothing);
        }
        count
    }

    /// Deletes the offsets of a deleted topic in all groups, but not those of a newer topic with the same name.
    pub fn topic_deleted(&mut self, topic: &str, topic_id: TopicId) {
        let matches_topic = |committed: &CommittedOffset| {
            committed.topic == topic_id || committed.topic == TopicId::NONE || topic_id == TopicId::NONE
        };
        let mut deletions: Vec<(String, Vec<(String, i32)>)> = Vec::new();
        for (id, group) in &self.groups {
            let of_topic = group.offsets.of_topic(topic).filter(|(_, committed)| matches_topic(committed));
            let of_topic: Vec<_> = of_topic.map(|(partition, _)| (topic.to_owned(), partition)).collect();
            if !of_topic.is_empty() {
                deletions.push((id.clone(), of_topic));
            }
        }
        for (id, partitions) in deletions {
            self.forget_offsets(&id, partitions, OnCommit::Nothing);
        }
        self.forget_shared_topics(|id| id == topic_id);
    }
}

fn check_reader<P: Protocol>(group: &GroupMembers<P>, member: Option<&str>, epoch: i32) -> Result<(), GroupError> {
    let Some(member) = member else {
        return if epoch < 0 { Ok(()) } else { Err(GroupError::UnknownMember) };
    };
    let metadata = group.members().get(member).ok_or(GroupError::UnknownMember)?;
    if group.current(member).epoch == epoch { Ok(()) } else { Err(wrong_epoch::<P>(metadata)) }
}

fn wrong_epoch<P: Protocol>(member: &P::Member) -> GroupError {
    match P::classic_session_timeout_ms(member) {
        Some(_) => GroupError::IllegalGeneration,
        None => GroupError::StaleMemberEpoch,
    }
}

/// Checks the epoch of a member of a consumer, share or streams group. A commit with an older epoch is valid for
/// partitions that the member had then (KIP-1251). Otherwise clients would fail during each rebalance. `held_since`
/// returns the epoch in which it got a partition.
fn check_member_epoch<P: Protocol>(
    group: &GroupMembers<P>,
    commit: &Commit,
    held_since: impl Fn(&Current<P::Unit>, &OffsetToCommit) -> Option<i32>,
) -> Result<(), GroupError> {
    let member = group.members().get(&commit.member_id).ok_or(GroupError::UnknownMember)?;
    let is_classic = P::classic_session_timeout_ms(member).is_some();
    if commit.transaction.is_none() && !is_classic && !commit.knows_member_epochs {
        return Err(GroupError::UnsupportedVersion);
    }
    let current = group.current(&commit.member_id);
    let assigned_in = |offset| held_since(current, offset);
    let is_valid = commit.generation == current.epoch
        || commit.generation < current.epoch
            && commit.offsets.iter().all(|offset| assigned_in(offset).is_some_and(|since| commit.generation >= since));
    if is_valid { Ok(()) } else { Err(wrong_epoch::<P>(member)) }
}

/// KIP-211: the retention starts when the group lost its last member. For groups that never had members, and for topics
/// that are no longer consumed, it starts at the commit of each offset. Offsets with an expiry of their own use that
/// instead.
fn expired_offsets<K>(group: &Group<K>, horizon: Timestamp, now: Timestamp) -> Vec<(String, i32)> {
    let subscribed = match (group.state, &group.protocol_type) {
        _ if group.group_type().is_some() => match group.subscription() {
            Subscription::Topics(topics) => topics,
            Subscription::Unknown | Subscription::NotConsumers => return Vec::new(),
        },
        (State::Empty, _) | (_, None) => BTreeSet::new(),
        // During a rebalance, the subscriptions may change. For other protocol types, they are unknown.
        (State::Stable, Some(_)) => match group.subscription() {
            Subscription::Topics(topics) => topics,
            Subscription::Unknown | Subscription::NotConsumers => return Vec::new(),
        },
        (State::PreparingRebalance | State::CompletingRebalance, Some(_)) => return Vec::new(),
    };
    // If an offset is committed to a group that has been empty for long, for example by a tool that resets it, Kafka
    // deletes it at the next check. Here, its retention starts at the commit.
    let empty_since = group.empty_since().unwrap_or(Timestamp::NONE);
    let is_old = |committed: &CommittedOffset| match committed.expires {
        Some(expires) => expires <= now,
        None => committed.committed.max(empty_since) <= horizon,
    };
    let topics =
        group.offsets.topics().filter(|(topic, _)| !subscribed.contains(*topic) && soft_deleted_id(topic).is_none());
    let old = topics.flat_map(|(topic, partitions)| {
        let old = partitions.iter().filter(|(_, committed)| is_old(committed));
        old.map(|(partition, _)| (topic.to_owned(), *partition))
    });
    old.collect()
}
