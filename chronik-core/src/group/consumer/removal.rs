//! Members that leave or time out.

use super::edit::Edit;
use super::heartbeat::{Answer, Heartbeat, LEAVE_FOR_A_WHILE, forget_unused_regex};
use super::records::{Change, Current, GroupEpoch, TargetEpoch};
use crate::group::coordinator::{Coordinator, GroupError};
use crate::group::state::Group;
use crate::group::writes::OnCommit;
use crate::time::Now;

impl<K> Coordinator<K> {
    pub(super) fn leave_consumers(
        &mut self,
        now: Now,
        edit: &mut Edit<'_, K>,
        beat: &Heartbeat,
    ) -> Result<Answer, GroupError> {
        if !edit.group.has_consumers() {
            return Err(GroupError::NotFound);
        }
        let group = edit.consumers();
        if let Some(instance) = &beat.instance_id {
            match group.instance(instance) {
                None => return Err(GroupError::UnknownMember),
                Some(present) if *present != beat.member_id => return Err(GroupError::FencedInstance),
                Some(_) => {}
            }
        }
        let id = &beat.member_id;
        if !group.members().contains_key(id) {
            return Err(GroupError::UnknownMember);
        }
        if beat.epoch == LEAVE_FOR_A_WHILE {
            // The member keeps its partitions until its session ends. Its successor has them from its first epoch on.
            let mut assigned = group.current(id).assigned.clone();
            assigned.values_mut().flat_map(|partitions| partitions.values_mut()).for_each(|epoch| *epoch = 0);
            let current = Current { epoch: LEAVE_FOR_A_WHILE, assigned, ..Current::default() };
            edit.set(Change::Current(id.clone(), Some(current)));
        } else {
            self.remove_consumers(now, edit, std::slice::from_ref(id));
        }
        Ok(Answer { member_id: id.clone(), epoch: beat.epoch, ..Answer::default() })
    }

    /// Removes members. If only classic members remain, the group becomes a classic one.
    pub(super) fn remove_consumers(&mut self, now: Now, edit: &mut Edit<'_, K>, members: &[String]) {
        if members.is_empty() {
            return;
        }
        for id in members {
            let regex = edit.consumers().members().get(id).and_then(|member| member.regex.clone());
            remove_records(edit, id);
            edit.consumers_mut().sessions.remove(id);
            forget_unused_regex(edit, regex);
        }
        if self.can_downgrade(edit.consumers()) {
            return self.convert_to_classic(now, edit, true);
        }
        let GroupEpoch { epoch, topics_hash } = edit.consumers().epoch();
        let epoch = epoch + 1;
        edit.set(Change::Epoch(Some(GroupEpoch { epoch, topics_hash })));
        // The next heartbeat compares the topics again, because fewer may be subscribed.
        edit.consumers_mut().checked = None;
        if edit.consumers().members().is_empty() {
            // The next member gets its assignment at once.
            edit.set(Change::TargetEpoch(Some(TargetEpoch { epoch, calculated: 0 })));
        }
    }

    /// Removes the members whose time has expired.
    pub(in crate::group) fn expire_consumers(&mut self, now: Now, id: &str, group: &mut Group<K>) {
        let expired = group.consumers.sessions.extract_if(.., |_, session| session.first_deadline() <= now.monotonic);
        let mut expired: Vec<String> = expired.map(|(member, _)| member).collect();
        expired.retain(|member| group.consumers.members().contains_key(member));
        let mut edit = Edit::new(id, group);
        self.remove_consumers(now, &mut edit, &expired);
        self.write_edit(edit, OnCommit::Nothing);
        if let Some(next) = group.consumers.first_deadline() {
            self.timers.set(id, next);
        }
    }

    /// Starts the sessions of all members that have none.
    pub(in crate::group) fn start_sessions(&mut self, now: Now, id: &str, group: &mut Group<K>) {
        let timeout_ms = self.times(id).session_timeout_ms;
        let members: Vec<_> =
            group.consumers.members().iter().map(|(id, member)| (id.clone(), member.clone())).collect();
        for (member, metadata) in members {
            let is_revoking = !group.consumers.current(&member).revoking.is_empty();
            let timeout_ms = metadata.classic.map_or(timeout_ms, |classic| classic.session_timeout_ms);
            group.consumers.sessions.entry(member).or_insert_with(|| super::state::Session {
                ends: crate::group::joining::after(now, timeout_ms),
                must_act_by: is_revoking.then(|| crate::group::joining::after(now, metadata.rebalance_timeout_ms)),
                must_compare: false,
            });
        }
        if let Some(first) = group.consumers.first_deadline() {
            self.timers.set(id, first);
        }
    }
}

/// Deletes the records of a member.
pub(super) fn remove_records<K>(edit: &mut Edit<'_, K>, id: &str) {
    for change in
        [Change::Current(id.to_owned(), None), Change::Target(id.to_owned(), None), Change::Member(id.to_owned(), None)]
    {
        if edit.consumers().record(&change.key()).is_some() {
            edit.set(change);
        }
    }
}
