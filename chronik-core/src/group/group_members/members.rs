//! Members join, stay, leave and time out.

use super::edit::Edit;
use super::reconciliation::{self, Goal};
use super::records::{Change, Current, GroupEpoch, Partitions, Progress, TargetEpoch};
use super::state::Session;
use super::{GroupMembers, Protocol};
use crate::group::consumer::records::Consumers;
use crate::group::coordinator::{Coordinator, GroupError};
use crate::group::joining::after;
use crate::group::share::records::Workers;
use crate::group::state::Group;
use crate::group::streams::records::Streams;
use crate::group::writes::OnCommit;
use crate::time::Now;
use std::collections::BTreeSet;

/// The epochs with which a member leaves, and with which a static member leaves for a short time.
pub const LEAVE: i32 = -1;
pub const LEAVE_FOR_A_WHILE: i32 = -2;

/// What a heartbeat says about its sender.
pub(in crate::group) struct Sender<'a, U> {
    pub id: &'a str,
    pub instance_id: Option<&'a String>,
    /// 0 to join.
    pub epoch: i32,
    /// `None` if the heartbeat does not list them.
    pub owned: Option<&'a Partitions<U>>,
}

/// Checks the identity and the epoch of a member. A static member that returns with a new id gets the records of its predecessor.
pub(in crate::group) fn admit<P: Protocol, K>(
    edit: &mut Edit<'_, K>,
    sender: &Sender<'_, P::Unit>,
    members_max: usize,
) -> Result<(), GroupError> {
    let (group, id) = (edit.group_members::<P>(), sender.id);
    let present = sender.instance_id.map(|instance| group.instance(instance));
    let is_new = !group.members().contains_key(id) && present.flatten().is_none();
    if is_new && group.members().len() >= members_max {
        return Err(GroupError::GroupFull);
    }
    match present {
        Some(Some(present)) if present != id => {
            if sender.epoch != 0 {
                return Err(GroupError::FencedInstance);
            }
            let is_classic = group.members().get(present).and_then(P::classic_session_timeout_ms).is_some();
            if !is_classic && group.current(present).epoch != LEAVE_FOR_A_WHILE {
                return Err(GroupError::UnreleasedInstance);
            }
            replace_member::<P, K>(edit, &present.clone(), id);
            Ok(())
        }
        _ if sender.epoch == 0 => Ok(()),
        Some(None) => Err(GroupError::UnknownMember),
        _ if !group.members().contains_key(id) => Err(GroupError::UnknownMember),
        _ => check_epoch(group.current(id), sender),
    }
}

fn check_epoch<U: Ord>(current: &Current<U>, sender: &Sender<'_, U>) -> Result<(), GroupError> {
    // The response with the current epoch may have been lost.
    let is_repeated = sender.epoch == current.previous_epoch
        && sender.epoch < current.epoch
        && sender.owned.is_some_and(|owned| {
            let has = |unit, partition| current.assigned.get(unit).is_some_and(|all| all.contains_key(partition));
            owned.iter().all(|(unit, partitions)| partitions.iter().all(|partition| has(unit, partition)))
        });
    if sender.epoch == current.epoch || is_repeated { Ok(()) } else { Err(GroupError::FencedMemberEpoch) }
}

/// Gives the partitions of a static member to its successor.
pub(in crate::group) fn replace_member<P: Protocol, K>(edit: &mut Edit<'_, K>, replaced: &str, id: &str) {
    let group = edit.group_members::<P>();
    let metadata = group.members().get(replaced).cloned();
    let target = group.targets().get(replaced).cloned();
    let current = Current { epoch: 0, previous_epoch: 0, ..group.current(replaced).clone() };
    edit.delete_member::<P>(replaced);
    edit.set(Change::<P>::Member(id.to_owned(), metadata));
    if target.is_some() {
        edit.set(Change::<P>::Target(id.to_owned(), target));
    }
    edit.set(Change::<P>::Current(id.to_owned(), Some(current)));
}

/// Moves a member towards its target assignment. `units` returns those that it is subscribed to. Returns whether its assigned
/// partitions have changed.
pub(in crate::group) fn adopt<P: Protocol, K>(
    now: Now,
    edit: &mut Edit<'_, K>,
    id: &str,
    owned: Option<&Partitions<P::Unit>>,
    units: impl FnOnce(&GroupMembers<P>, &P::Member) -> BTreeSet<P::Unit>,
) -> bool {
    let group = edit.group_members::<P>();
    let (current, epoch) = (group.current(id), group.target_epoch().epoch);
    let must_compare = group.sessions.get(id).is_some_and(|session| session.must_compare);
    let Some(member) = group.members().get(id) else { return false };
    if !must_compare && current.progress == Progress::Stable && current.epoch == epoch {
        return false;
    }
    let (units, none) = (units(group, member), Partitions::new());
    let target = group.targets().get(id).map_or(&none, |target| &target.partitions);
    let is_taken = |unit: &P::Unit, partition| P::is_taken(group, id, unit, partition);
    let next = reconciliation::next(is_taken, current, &Goal { epoch, target, units: &units, owned });
    reconciliation::assert_step(is_taken, current, &next, target);
    let (is_changed, has_other_partitions) = (next != *current, next.assigned != current.assigned);
    let deadline = after(now, P::rebalance_timeout_ms(member));
    let is_classic = P::classic_session_timeout_ms(member).is_some();
    let session = edit.group_members_mut::<P>().session(id);
    session.must_compare = false;
    if !is_classic {
        // A new target does not extend the time for a revocation.
        session.must_act_by = (next.progress == Progress::Revoking).then(|| session.must_act_by.unwrap_or(deadline));
    }
    if is_changed {
        edit.set(Change::<P>::Current(id.to_owned(), Some(next)));
    }
    has_other_partitions
}

/// Handles a heartbeat with which a member leaves. Returns whether the caller must remove the member.
pub(in crate::group) fn leave<P: Protocol, K>(
    edit: &mut Edit<'_, K>,
    sender: &Sender<'_, P::Unit>,
) -> Result<bool, GroupError> {
    let (group, id) = (edit.group_members::<P>(), sender.id);
    if group.is_deleted() {
        return Err(GroupError::NotFound);
    }
    if let Some(instance) = sender.instance_id {
        match group.instance(instance) {
            None => return Err(GroupError::UnknownMember),
            Some(present) if present != id => return Err(GroupError::FencedInstance),
            Some(_) => {}
        }
    }
    if !group.members().contains_key(id) {
        return Err(GroupError::UnknownMember);
    }
    if sender.epoch == LEAVE_FOR_A_WHILE {
        // The member keeps its partitions until its session ends. Its successor has them from its first epoch on.
        let mut assigned = group.current(id).assigned.clone();
        assigned.values_mut().flat_map(|partitions| partitions.values_mut()).for_each(|epoch| *epoch = 0);
        let current = Current { epoch: LEAVE_FOR_A_WHILE, assigned, ..Current::NEW.clone() };
        edit.set(Change::<P>::Current(id.to_owned(), Some(current)));
    }
    Ok(sender.epoch != LEAVE_FOR_A_WHILE)
}

/// Removes members, and increases the group epoch.
pub(in crate::group) fn remove<P: Protocol, K>(now: Now, edit: &mut Edit<'_, K>, members: &[String]) {
    if members.is_empty() {
        return;
    }
    for id in members {
        edit.delete_member::<P>(id);
        edit.group_members_mut::<P>().sessions.remove(id);
    }
    let GroupEpoch { epoch, topics_hash } = edit.group_members::<P>().epoch();
    let epoch = epoch + 1;
    edit.set(Change::<P>::Epoch(Some(GroupEpoch { epoch, topics_hash })));
    // The next heartbeat compares the topics again, because fewer may be subscribed.
    edit.group_members_mut::<P>().checked = None;
    if edit.group_members::<P>().members().is_empty() {
        // The retention of the offsets starts at this time.
        edit.set(Change::<P>::TargetEpoch(Some(TargetEpoch { epoch, calculated: now.wall.0 })));
    }
}

/// Ends the sessions whose time has expired, and returns their members.
fn expired<P: Protocol>(now: Now, group: &mut GroupMembers<P>) -> Vec<String> {
    let expired = group.sessions.extract_if(.., |_, session| session.first_deadline() <= now.monotonic);
    let mut expired: Vec<String> = expired.map(|(member, _)| member).collect();
    expired.retain(|member| group.members().contains_key(member));
    expired
}

impl<K> Coordinator<K> {
    pub(in crate::group) fn renew_session<P: Protocol>(
        &mut self,
        now: Now,
        edit: &mut Edit<'_, K>,
        id: &str,
        timeout_ms: i32,
    ) {
        let session = edit.group_members_mut::<P>().session(id);
        session.ends = after(now, timeout_ms);
        let first = session.first_deadline();
        self.timers.set(edit.id, first);
    }

    /// Removes the members whose time has expired.
    pub(in crate::group) fn expire_members(&mut self, now: Now, id: &str, group: &mut Group<K>) {
        let consumers = expired(now, &mut group.consumers);
        let (workers, streams) = (expired(now, &mut group.share), expired(now, &mut group.streams));
        let mut edit = Edit::new(id, group);
        self.remove_consumers(now, &mut edit, &consumers);
        remove::<Workers, K>(now, &mut edit, &workers);
        remove::<Streams, K>(now, &mut edit, &streams);
        self.write_edit(edit, OnCommit::Nothing);
        self.set_session_timer(id, group);
    }

    /// Starts the sessions of all members that have none.
    pub(in crate::group) fn start_sessions(&mut self, now: Now, id: &str, group: &mut Group<K>) {
        self.start_sessions_of::<Consumers>(now, id, &mut group.consumers);
        self.start_sessions_of::<Workers>(now, id, &mut group.share);
        self.start_sessions_of::<Streams>(now, id, &mut group.streams);
        self.set_session_timer(id, group);
    }

    fn start_sessions_of<P: Protocol>(&self, now: Now, id: &str, group: &mut GroupMembers<P>) {
        if group.members().is_empty() {
            return;
        }
        let timeout_ms = self.image.group_times(P::TYPE, id).session_timeout_ms;
        let session = |(id, member): (&String, &P::Member)| {
            let is_revoking = !group.current(id).revoking.is_empty();
            let session = Session {
                ends: after(now, P::classic_session_timeout_ms(member).unwrap_or(timeout_ms)),
                must_act_by: is_revoking.then(|| after(now, P::rebalance_timeout_ms(member))),
                must_compare: false,
            };
            (id.clone(), session)
        };
        let without = group.members().iter().filter(|(id, _)| !group.sessions.contains_key(*id));
        let started: Vec<_> = without.map(session).collect();
        group.sessions.extend(started);
    }

    fn set_session_timer(&mut self, id: &str, group: &Group<K>) {
        let all = [group.consumers.first_deadline(), group.share.first_deadline(), group.streams.first_deadline()];
        if let Some(first) = all.into_iter().flatten().min() {
            self.timers.set(id, first);
        }
    }
}
