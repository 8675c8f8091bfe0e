//! Members with the classic protocol in a group of the new one. Their epoch is their generation. A heartbeat tells them to join
//! again whenever they have to revoke partitions or can get others, and with SyncGroup they get their own assignment.

use super::protocol::{Subscription, encode_assignment, to_ids};
use super::records::{ClassicMember, ClassicProtocol, Consumers, Metadata};
use super::state::ConsumerGroup;
use crate::group::coordinator::{Coordinator, GroupError, Joined, Reply, Synced};
use crate::group::group_members::edit::Edit;
use crate::group::group_members::members::replace_member;
use crate::group::group_members::records::{Progress, without_epochs};
use crate::group::joining::{Join, after, member_id};
use crate::group::limits::{ELEMENT_BYTES, FIELD_BYTES_MAX};
use crate::group::members::Protocol;
use crate::group::membership::{Leaver, Sync};
use crate::group::state::Group;
use crate::group::subscription::CONSUMER;
use crate::group::writes::OnCommit;
use crate::time::Now;
use std::collections::BTreeSet;

impl<K> Coordinator<K> {
    /// Handles a JoinGroup request to a group of the new protocol that has members.
    pub(in crate::group) fn join_consumers(&mut self, now: Now, id: &str, group: &mut Group<K>, join: Join, key: K) {
        let mut edit = Edit::new(id, group);
        match self.join_as_classic(now, &mut edit, &join) {
            Ok(joined) => self.write_edit(edit, OnCommit::Reply(key, Reply::Joined(joined))),
            Err((member_id, error)) => {
                edit.undo();
                self.refuse_join(key, member_id, error);
            }
        }
    }

    fn join_as_classic(
        &mut self,
        now: Now,
        edit: &mut Edit<'_, K>,
        join: &Join,
    ) -> Result<Joined, (String, GroupError)> {
        let refuse = |error| (join.member_id.clone(), error);
        let migration = self.settings.consumer.migration;
        let group = &edit.group.consumers;
        let is_new = join.member_id.is_empty();
        let fresh = member_id(join.instance_id.as_ref().unwrap_or(&join.client_id), join.fresh);
        let id = if is_new { &fresh } else { &join.member_id };
        if !migration.upgrades && !migration.downgrades {
            return Err(refuse(GroupError::InconsistentProtocol));
        }
        if group.members().len() >= self.settings.consumer.members_max && !group.members().contains_key(id) {
            return Err(refuse(GroupError::GroupFull));
        }
        let (Some(first), true) = (join.protocols.first(), join.protocol_type == CONSUMER) else {
            return Err(refuse(GroupError::InconsistentProtocol));
        };
        if protocols_bytes(&join.protocols) > FIELD_BYTES_MAX {
            return Err(refuse(GroupError::GroupTooLarge));
        }
        let common = common_protocol(group, join.protocols.iter().map(|one| one.name.as_str()));
        let (Some(subscription), Some(_)) = (Subscription::decode(&first.metadata), common) else {
            return Err(refuse(GroupError::InconsistentProtocol));
        };
        if is_new && join.instance_id.is_none() && join.requires_known_member_id {
            return Err((fresh, GroupError::MemberIdRequired));
        }
        if let Some(instance) = &join.instance_id {
            match group.instance(instance).cloned() {
                Some(present) if is_new => replace_member::<Consumers, K>(edit, &present, id),
                Some(present) if present != *id => return Err(refuse(GroupError::FencedInstance)),
                None if !is_new => return Err(refuse(GroupError::UnknownMember)),
                Some(_) | None => {}
            }
        }
        let protocol = |one: &Protocol| ClassicProtocol { name: one.name.clone(), metadata: one.metadata.clone() };
        let metadata = Metadata {
            instance_id: join.instance_id.clone(),
            rack_id: subscription.rack_id.clone(),
            client_id: join.client_id.clone(),
            client_host: join.client_host.clone(),
            topics: subscription.topics.clone(),
            regex: None,
            rebalance_timeout_ms: join.rebalance_timeout_ms,
            assignor: None,
            classic: Some(ClassicMember {
                session_timeout_ms: join.session_timeout_ms,
                protocols: join.protocols.iter().map(protocol).collect(),
            }),
        };
        let before = edit.group.consumers.members().get(id).cloned();
        self.change_subscription(edit, id, before, metadata);
        let owned = to_ids(subscription.owned, &self.image);
        self.adopt(now, edit, id, Some(&owned));
        let generation = edit.group.consumers.current(id).epoch;
        let joined = Joined {
            member_id: id.clone(),
            generation,
            protocol_type: Some(CONSUMER.to_owned()),
            protocol: Some(first.name.clone()),
            ..Joined::default()
        };
        if self.can_downgrade(&edit.group.consumers) {
            // A static member has returned with the classic protocol, and was the last one with the new protocol.
            let group = &edit.group.consumers;
            let is_outdated = group.target_epoch().epoch < group.epoch().epoch;
            if self.convert_to_classic(now, edit, edit.group.consumers.epoch().epoch, is_outdated) {
                return Ok(joined);
            }
        }
        // The member must ask for its assignment.
        edit.group.consumers.session(id).must_act_by = Some(after(now, join.rebalance_timeout_ms));
        self.renew_session::<Consumers>(now, edit, id, join.session_timeout_ms);
        Ok(joined)
    }

    /// Handles a SyncGroup request to a group of the new protocol.
    pub(in crate::group) fn sync_consumers(&mut self, now: Now, id: &str, group: &mut Group<K>, sync: Sync, key: K) {
        let mut edit = Edit::new(id, group);
        let synced = self.sync_as_classic(now, &mut edit, &sync);
        self.write_edit(edit, OnCommit::Reply(key, Reply::Synced(synced)));
    }

    fn sync_as_classic(&mut self, now: Now, edit: &mut Edit<'_, K>, sync: &Sync) -> Result<Synced, GroupError> {
        let group = &edit.group.consumers;
        let (id, instance) = (&sync.member_id, sync.instance_id.as_deref());
        let classic = classic_member(group, id, instance, sync.generation)?;
        let protocol = classic.protocols.first().cloned().unwrap_or_default();
        let differs = |asked: &Option<String>, ours: &str| asked.as_ref().is_some_and(|asked| asked != ours);
        if differs(&sync.protocol_type, CONSUMER) || differs(&sync.protocol, &protocol.name) {
            return Err(GroupError::InconsistentProtocol);
        }
        let (current, target) = (group.current(id), group.target_epoch().epoch);
        if target > current.epoch && current.progress != Progress::Revoking {
            self.expect_join(now, edit, id);
            return Err(GroupError::RebalanceInProgress);
        }
        let assignment = encode_assignment(&without_epochs(&current.assigned), &protocol.metadata, &self.image);
        edit.group.consumers.session(id).must_act_by = None;
        self.renew_session::<Consumers>(now, edit, id, classic.session_timeout_ms);
        Ok(Synced { protocol_type: Some(CONSUMER.to_owned()), protocol: Some(protocol.name), assignment })
    }

    /// Handles a heartbeat of the classic protocol in a group of the new one.
    pub(in crate::group) fn classic_heartbeat(
        &mut self,
        now: Now,
        id: &str,
        group: &mut Group<K>,
        member: &str,
        instance: Option<&str>,
        generation: i32,
    ) -> Result<(), GroupError> {
        let mut edit = Edit::new(id, group);
        let classic = classic_member(&edit.group.consumers, member, instance, generation)?;
        self.renew_session::<Consumers>(now, &mut edit, member, classic.session_timeout_ms);
        // If the group may not become a classic one, it can have only classic members.
        self.update_epoch(&mut edit, false);
        self.update_target(now, &mut edit);
        let consumers = &edit.group.consumers;
        let (current, target) = (consumers.current(member), consumers.target_epoch().epoch);
        let must_join = match current.progress {
            Progress::Revoking => true,
            Progress::Waiting => current.epoch < target || !waits_for_others(consumers, member),
            Progress::Stable => current.epoch < target,
        };
        if must_join {
            self.expect_join(now, &mut edit, member);
        }
        self.write_edit(edit, OnCommit::Nothing);
        if must_join { Err(GroupError::RebalanceInProgress) } else { Ok(()) }
    }

    /// The member is removed if it does not join again in time.
    fn expect_join(&mut self, now: Now, edit: &mut Edit<'_, K>, id: &str) {
        let timeout_ms = edit.group.consumers.members().get(id).map_or(0, |member| member.rebalance_timeout_ms);
        let session = edit.group.consumers.session(id);
        let by = *session.must_act_by.get_or_insert(after(now, timeout_ms));
        self.timers.set(edit.id, by);
    }

    /// Handles a LeaveGroup request to a group of the new protocol.
    pub(in crate::group) fn leave_as_classic(
        &mut self,
        now: Now,
        id: &str,
        group: &mut Group<K>,
        leavers: &[Leaver],
    ) -> Vec<Result<(), GroupError>> {
        let consumers = &group.consumers;
        let found: Vec<Result<String, GroupError>> = leavers
            .iter()
            .map(|leaver| match &leaver.instance_id {
                Some(instance) => match consumers.instance(instance) {
                    None => Err(GroupError::UnknownMember),
                    Some(present) if leaver.member_id.is_empty() || leaver.member_id == *present => Ok(present.clone()),
                    Some(_) => Err(GroupError::FencedInstance),
                },
                None if consumers.members().contains_key(&leaver.member_id) => Ok(leaver.member_id.clone()),
                None => Err(GroupError::UnknownMember),
            })
            .collect();
        let mut leaving: Vec<String> = found.iter().flatten().cloned().collect();
        leaving.sort();
        leaving.dedup();
        let mut edit = Edit::new(id, group);
        self.remove_consumers(now, &mut edit, &leaving);
        self.write_edit(edit, OnCommit::Nothing);
        found.into_iter().map(|found| found.map(drop)).collect()
    }
}

/// The size of a member's protocols, for [`FIELD_BYTES_MAX`].
pub(super) fn protocols_bytes(protocols: &[Protocol]) -> usize {
    protocols.iter().map(|one| ELEMENT_BYTES + one.name.len() + one.metadata.len()).sum()
}

/// The first of these protocols that all classic members support.
pub(super) fn common_protocol<'a>(
    group: &ConsumerGroup,
    mut names: impl Iterator<Item = &'a str> + Clone,
) -> Option<&'a str> {
    let mut common: BTreeSet<&str> = names.clone().collect();
    for member in group.members().values().filter_map(|member| member.classic.as_ref()) {
        common = member.protocols.iter().map(|one| one.name.as_str()).filter(|name| common.contains(name)).collect();
    }
    names.find(|name| common.contains(name))
}

/// A member that uses the classic protocol, in this generation.
fn classic_member(
    group: &ConsumerGroup,
    id: &str,
    instance: Option<&str>,
    generation: i32,
) -> Result<ClassicMember, GroupError> {
    if let Some(instance) = instance {
        match group.instance(instance) {
            None => return Err(GroupError::UnknownMember),
            Some(present) if present != id => return Err(GroupError::FencedInstance),
            Some(_) => {}
        }
    }
    let classic = group.members().get(id).and_then(|member| member.classic.clone()).ok_or(GroupError::UnknownMember)?;
    if group.current(id).epoch == generation { Ok(classic) } else { Err(GroupError::IllegalGeneration) }
}

/// Whether partitions of the member's target still belong to others.
fn waits_for_others(group: &ConsumerGroup, id: &str) -> bool {
    let target = group.targets().get(id).into_iter().flat_map(|target| &target.partitions);
    let mut partitions = target.flat_map(|(topic, all)| all.iter().map(|partition| (*topic, *partition)));
    partitions.any(|(topic, partition)| group.is_held_by_another(id, &topic, partition))
}
