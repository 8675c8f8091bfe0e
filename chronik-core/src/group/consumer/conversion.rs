//! Makes a classic group one of the new protocol, and back, without stopping its members.
//!
//! All records of the old kind are deleted, and those of the new kind written, in one batch. The members keep their partitions.
//! Classic members see their epoch as the generation. A group whose records are too large for that batch keeps its kind.

use super::classic::{common_protocol, protocols_bytes};
use super::protocol::{Subscription, decode_assignment, encode_assignment};
use super::records::{Change, ClassicMember, ClassicProtocol, Metadata};
use super::state::ConsumerGroup;
use crate::coordinator::journal::Change as _;
use crate::group::coordinator::{Coordinator, GroupError, NotConverted, Reply};
use crate::group::group_members::edit::Edit;
use crate::group::group_members::records::{AnyChange, Current, GroupEpoch, Target, TargetEpoch, with_epoch};
use crate::group::limits::{CONVERSION_BYTES_MAX, FIELD_BYTES_MAX};
use crate::group::members::{Member, Protocol};
use crate::group::records::{Change as GroupChange, StoredGroup, StoredMember};
use crate::group::state::{Group, State};
use crate::group::subscription::CONSUMER;
use crate::group::writes::OnCommit;
use crate::time::Now;

impl<K> Coordinator<K> {
    /// Makes a group one of the new protocol, or a new group. Refuses if its classic members cannot belong to such a group.
    pub(super) fn convert_to_consumers(&mut self, now: Now, edit: &mut Edit<'_, K>) -> Result<(), GroupError> {
        let group = &*edit.group;
        // Member ids that were assigned but have not joined are no members yet.
        let changes = if group.is_empty() { Vec::new() } else { self.converted(group)? };
        if edit.group.stored.is_some() {
            edit.apply(GroupChange::Generation { group: edit.id.to_owned(), stored: None });
        }
        changes.into_iter().for_each(|change| edit.set(change));
        if edit.weight_bytes() > CONVERSION_BYTES_MAX {
            return Err(GroupError::NotConverted(NotConverted::TooLarge));
        }
        // The members rejoin, and get their assignment from the coordinator.
        self.abort_classic(edit.group, GroupError::RebalanceInProgress);
        self.start_sessions(now, edit.id, edit.group);
        Ok(())
    }

    /// The records of a group of the new protocol with the members of a classic one.
    fn converted(&self, group: &Group<K>) -> Result<Vec<Change>, GroupError> {
        if !self.settings.consumer.migration.upgrades {
            return Err(GroupError::NotConverted(NotConverted::Policy));
        }
        if group.protocol_type.as_deref() != Some(CONSUMER) {
            return Err(GroupError::NotConverted(NotConverted::NotConsumers));
        }
        // Before anything is decoded.
        let sizes = || group.members.iter().map(|(_, it)| protocols_bytes(it.protocols()).max(it.assignment.len()));
        if sizes().any(|bytes| bytes > FIELD_BYTES_MAX) || sizes().sum::<usize>() as u64 > CONVERSION_BYTES_MAX {
            return Err(GroupError::NotConverted(NotConverted::TooLarge));
        }
        if group.members.len() >= self.settings.consumer.members_max {
            // The member that joins would exceed the limit.
            return Err(GroupError::GroupFull);
        }
        let epoch = group.generation;
        let mut changes = vec![
            Change::Epoch(Some(GroupEpoch { epoch, topics_hash: 0 })),
            Change::TargetEpoch(Some(TargetEpoch { epoch, calculated: 0 })),
        ];
        for (id, member) in group.members.iter() {
            let protocol = group.protocol.as_deref().or(member.protocols().first().map(|one| one.name.as_str()));
            let subscription = protocol.and_then(|protocol| Subscription::decode(&member.metadata(protocol)));
            let metadata =
                metadata_of(member, subscription.ok_or(GroupError::NotConverted(NotConverted::Subscription))?);
            let partitions = decode_assignment(&member.assignment, protocol.unwrap_or_default(), &self.image);
            let partitions = partitions.ok_or(GroupError::NotConverted(NotConverted::Assignment))?;
            let assigned = with_epoch(partitions.clone(), epoch);
            let current = Current { epoch, previous_epoch: epoch, assigned, ..Current::NEW.clone() };
            changes.push(Change::Member(id.to_owned(), Some(metadata)));
            changes.push(Change::Target(id.to_owned(), Some(Target { partitions })));
            changes.push(Change::Current(id.to_owned(), Some(current)));
        }
        Ok(changes)
    }

    /// A classic member joins a group whose members of the new protocol have all left.
    pub(in crate::group) fn forget_group_members(&mut self, id: &str, group: &mut Group<K>) {
        if group.group_type().is_some() {
            let empty_since = group.empty_since();
            let mut edit = Edit::new(id, group);
            edit.delete_group_members();
            // The member may never complete its join, so an empty generation takes over the start of the offsets' retention.
            if let Some(since) = empty_since
                && !edit.group.offsets.is_empty()
            {
                edit.group.protocol_type = Some(CONSUMER.to_owned());
                edit.group.enter(State::Empty, since);
                let stored = Some(Box::new(edit.group.to_stored(None)));
                edit.apply(GroupChange::Generation { group: id.to_owned(), stored });
            }
            self.write_edit(edit, OnCommit::Nothing);
        }
    }

    /// Removes the members of the classic state and answers their pending requests.
    pub(in crate::group) fn abort_classic(&mut self, group: &mut Group<K>, error: GroupError) {
        let ids: Vec<String> = group.members.iter().map(|(id, _)| id.to_owned()).collect();
        for id in ids {
            let Some(member) = group.members.remove(&id) else { continue };
            let (join, sync) = member.into_waiting();
            if let Some(key) = join {
                self.refuse_join(key, id, error);
            }
            if let Some(key) = sync {
                self.reply(key, Reply::Synced(Err(error)));
            }
        }
        group.forget_generation();
    }

    /// Whether only classic members are left, and they may form a classic group.
    pub(super) fn can_downgrade(&self, group: &ConsumerGroup) -> bool {
        self.settings.consumer.migration.downgrades
            && !group.members().is_empty()
            && group.members().len() <= self.settings.group_members_max
            && group.members().values().all(|member| member.classic.is_some())
    }

    /// Makes a group with only classic members a classic group. Returns false if it is too large for that.
    pub(super) fn convert_to_classic(
        &mut self,
        now: Now,
        edit: &mut Edit<'_, K>,
        generation: i32,
        mut must_rebalance: bool,
    ) -> bool {
        let group = &edit.group.consumers;
        let first = group.members().values().find_map(|member| member.classic.as_ref());
        let names = first.into_iter().flat_map(|member| &member.protocols).map(|one| one.name.as_str());
        let protocol = common_protocol(group, names).map(str::to_owned);
        let mut members = Vec::new();
        for (id, member) in group.members() {
            let Some(classic) = &member.classic else { continue };
            let chosen = classic.protocols.iter().find(|one| Some(&one.name) == protocol.as_ref());
            let subscription = chosen.or(classic.protocols.first()).map(|one| one.metadata.clone()).unwrap_or_default();
            // Not its target: the group may be converted again before the member has given anything up.
            let held = group.current(id).held();
            must_rebalance |= group.targets().get(id).map_or(!held.is_empty(), |target| target.partitions != held);
            members.push(StoredMember {
                member_id: id.clone(),
                instance_id: member.instance_id.clone(),
                client_id: member.client_id.clone(),
                client_host: member.client_host.clone(),
                rebalance_timeout_ms: member.rebalance_timeout_ms,
                session_timeout_ms: classic.session_timeout_ms,
                assignment: encode_assignment(&held, &subscription, &self.image),
                subscription,
            });
        }
        let stored = StoredGroup {
            protocol_type: CONSUMER.to_owned(),
            generation,
            protocol,
            leader: None,
            state_since: now.wall,
            members,
        };
        let change = GroupChange::Generation { group: edit.id.to_owned(), stored: Some(Box::new(stored)) };
        let deletion =
            |change: AnyChange| GroupChange::GroupMembers { group: edit.id.to_owned(), change: change.deletion() };
        let deletions: u64 = edit.group.member_records().map(|change| deletion(change).weight_bytes()).sum();
        if edit.weight_bytes() + deletions + change.weight_bytes() > CONVERSION_BYTES_MAX {
            return false;
        }
        // The members can support other protocols than the stored one when they join again.
        let protocols: Vec<(String, Vec<ClassicProtocol>)> = group
            .members()
            .iter()
            .map(|(id, member)| (id.clone(), member.classic.clone().unwrap_or_default().protocols))
            .collect();
        edit.delete_group_members();
        edit.apply(change);
        edit.group.restore(now.monotonic);
        for (id, protocols) in protocols {
            let protocol = |one: ClassicProtocol| Protocol { name: one.name, metadata: one.metadata };
            edit.group.members.set_protocols(&id, protocols.into_iter().map(protocol).collect());
        }
        self.arm_for(edit.id, edit.group);
        if must_rebalance {
            self.rebalance(now, edit.id, edit.group);
        }
        true
    }
}

fn metadata_of<K>(member: &Member<K>, subscription: Subscription) -> Metadata {
    let protocol = |one: &Protocol| ClassicProtocol { name: one.name.clone(), metadata: one.metadata.clone() };
    Metadata {
        instance_id: member.instance_id.clone(),
        rack_id: subscription.rack_id,
        client_id: member.client_id.clone(),
        client_host: member.client_host.clone(),
        topics: subscription.topics,
        regex: None,
        rebalance_timeout_ms: member.rebalance_timeout_ms,
        assignor: None,
        classic: Some(ClassicMember {
            session_timeout_ms: member.session_timeout_ms,
            protocols: member.protocols().iter().map(protocol).collect(),
        }),
    }
}

impl<K> Coordinator<K> {
    /// After a failed write: if it was a conversion, the group continues with the members of its last committed records.
    pub(in crate::group) fn undo_conversion(&mut self, now: Now, id: &str, group: &mut Group<K>) {
        group.forget_comparisons();
        if group.group_type().is_some() {
            if group.state != State::Empty {
                self.abort_classic(group, GroupError::NotAvailable);
            }
            self.start_sessions(now, id, group);
        } else if group.state == State::Empty && group.stored.as_ref().is_some_and(|stored| !stored.members.is_empty())
        {
            group.consumers.sessions.clear();
            self.restore_generation(now, id, group);
        }
    }

    /// Continues a classic group from its stored generation. Only a conversion stores one without a leader. Its members lack the
    /// partitions of the member that has left, and the log does not show whether they have begun to rebalance.
    pub(in crate::group) fn restore_generation(&mut self, now: Now, id: &str, group: &mut Group<K>) {
        group.restore(now.monotonic);
        self.arm_for(id, group);
        if group.state == State::Stable && group.leader.is_none() {
            self.rebalance(now, id, group);
        }
    }
}
