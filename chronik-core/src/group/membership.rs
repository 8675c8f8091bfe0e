//! SyncGroup, Heartbeat, LeaveGroup and session time-outs (KIP-62, KIP-345, KIP-429). Assignments are passed on without
//! being parsed.

use super::coordinator::{Coordinator, GroupError, Reply, Synced};
use super::joining::{after, generation_change};
use super::members::Member;
use super::state::{Group, State};
use super::writes::OnCommit;
use crate::time::Now;
use bytes::Bytes;
use std::collections::BTreeMap;

/// A SyncGroup request.
#[derive(Clone, Debug, Default)]
pub struct Sync {
    pub group: String,
    pub member_id: String,
    pub instance_id: Option<String>,
    pub generation: i32,
    pub protocol_type: Option<String>,
    pub protocol: Option<String>,
    /// The assignments of all members. Only sent by the leader.
    pub assignments: BTreeMap<String, Bytes>,
}

/// A member that leaves, identified by its member id, or for static members by the instance id alone.
#[derive(Clone, Debug, Default)]
pub struct Leaver {
    pub member_id: String,
    pub instance_id: Option<String>,
}

impl<K> Coordinator<K> {
    /// Handles a SyncGroup request: a member requests its assignment, or the leader sends all assignments.
    pub fn sync(&mut self, now: Now, sync: Sync, key: K) {
        let id = sync.group.clone();
        if self.in_doubt.contains(&id) {
            return self.reply(key, Reply::Synced(Err(GroupError::NotAvailable)));
        }
        if !self.groups.contains_key(&id) {
            let error = if id.is_empty() { GroupError::InvalidGroupId } else { GroupError::UnknownMember };
            return self.reply(key, Reply::Synced(Err(error)));
        }
        self.with_group(&id, |this, id, group| {
            if group.has_consumers() {
                return this.sync_consumers(now, id, group, sync, key);
            }
            if let Err(error) = check_sync(group, &sync) {
                return this.reply(key, Reply::Synced(Err(error)));
            }
            touch(now, group, &sync.member_id);
            let Some(member) = group.members.get_mut(&sync.member_id) else { return };
            member.must_sync = false;
            if group.state == State::Stable {
                let assignment = member.assignment.clone();
                return this.reply(key, Reply::Synced(Ok(synced(group, assignment))));
            }
            if let Some(earlier) = member.awaiting_sync.replace(key) {
                this.reply(earlier, Reply::Synced(Err(GroupError::RebalanceInProgress)));
            }
            if group.is_leader(&sync.member_id) && group.storing != Some(group.generation) {
                let generation = group.generation;
                let stored = group.to_stored(Some(&sync.assignments));
                match generation_change(id, stored) {
                    Some(change) => {
                        group.storing = Some(generation);
                        this.write_generation(id, group, change, OnCommit::Assign { generation });
                    }
                    None => {
                        this.abort_syncs(now, id, group, GroupError::GroupTooLarge);
                        this.rebalance(now, id, group);
                    }
                }
            }
        });
    }

    /// The assignments of a generation are committed. They are ignored if the group has a newer generation.
    pub(super) fn generation_stored(&mut self, now: Now, id: &str, group: &mut Group<K>, generation: i32) {
        group.storing.take_if(|storing| *storing == generation);
        if group.state != State::CompletingRebalance || group.generation != generation {
            return;
        }
        let stored = group.stored.iter().flat_map(|stored| &stored.members);
        let mut assignments: BTreeMap<String, Bytes> =
            stored.map(|member| (member.member_id.clone(), member.assignment.clone())).collect();
        group.enter(State::Stable, now.wall);
        let mut answers = Vec::new();
        for (member_id, member) in group.members.iter_mut() {
            member.assignment = assignments.remove(member_id).unwrap_or_default();
            member.session_ends = after(now, member.session_timeout_ms);
            answers.extend(member.awaiting_sync.take().map(|key| (key, member.assignment.clone())));
        }
        for (key, assignment) in answers {
            let answer = synced(group, assignment);
            self.reply(key, Reply::Synced(Ok(answer)));
        }
        self.arm_for(id, group);
    }

    pub(super) fn generation_not_stored(&mut self, now: Now, id: &str, group: &mut Group<K>, generation: i32) {
        group.storing.take_if(|storing| *storing == generation);
        if group.state == State::CompletingRebalance && group.generation == generation {
            self.abort_syncs(now, id, group, GroupError::NotAvailable);
            self.rebalance(now, id, group);
        }
    }

    /// Answers all pending SyncGroup requests with an error, because this generation will have no assignments.
    pub(super) fn abort_syncs(&mut self, now: Now, id: &str, group: &mut Group<K>, error: GroupError) {
        let mut keys = Vec::new();
        for (_, member) in group.members.iter_mut() {
            member.assignment = Bytes::new();
            member.must_sync = false;
            if let Some(key) = member.awaiting_sync.take() {
                // The member was waiting for this response, so its session starts again.
                member.session_ends = after(now, member.session_timeout_ms);
                keys.push(key);
            }
        }
        keys.into_iter().for_each(|key| self.reply(key, Reply::Synced(Err(error))));
        self.arm_for(id, group);
    }

    /// Handles a heartbeat.
    pub fn heartbeat(
        &mut self,
        now: Now,
        id: &str,
        member_id: &str,
        instance_id: Option<&str>,
        generation: i32,
    ) -> Result<(), GroupError> {
        let Some(group) = self.groups.get_mut(id) else {
            return Err(if id.is_empty() { GroupError::InvalidGroupId } else { GroupError::UnknownMember });
        };
        if group.has_consumers() {
            let beat = |this: &mut Self, id: &str, group: &mut _| {
                this.classic_heartbeat(now, id, group, member_id, instance_id, generation)
            };
            return self.with_group(id, beat).unwrap_or(Err(GroupError::UnknownMember));
        }
        check_member(group, member_id, instance_id)?;
        if group.generation != generation {
            return Err(GroupError::IllegalGeneration);
        }
        match group.state {
            State::Empty => Err(GroupError::UnknownMember),
            State::PreparingRebalance => {
                touch(now, group, member_id);
                Err(GroupError::RebalanceInProgress)
            }
            // Members may send heartbeats between their join and their sync.
            State::CompletingRebalance | State::Stable => {
                touch(now, group, member_id);
                Ok(())
            }
        }
    }

    /// Handles a LeaveGroup request. Each member has its own result.
    pub fn leave(&mut self, now: Now, id: &str, leavers: &[Leaver]) -> Vec<Result<(), GroupError>> {
        let answers = self.with_group(id, |this, id, group| {
            if group.has_consumers() {
                return this.leave_as_classic(now, id, group, leavers);
            }
            let one = |leaver: &Leaver| this.leave_one(now, id, group, leaver);
            leavers.iter().map(one).collect()
        });
        self.remove_if_unused(id);
        answers.unwrap_or_else(|| leavers.iter().map(|_| Err(GroupError::UnknownMember)).collect())
    }

    /// Removes members of any protocol without a request of theirs.
    pub fn expel(&mut self, now: Now, id: &str, members: Vec<String>) {
        self.with_group(id, |this, id, group| {
            let sessions = group.share.sessions.iter_mut().chain(&mut group.streams.sessions);
            sessions
                .filter(|(member, _)| members.contains(member))
                .for_each(|(_, session)| session.ends = now.monotonic);
            this.expire_members(now, id, group);
        });
        let leavers: Vec<_> = members.into_iter().map(|member_id| Leaver { member_id, instance_id: None }).collect();
        // The only error is that a member has left already.
        self.leave(now, id, &leavers);
    }

    fn leave_one(&mut self, now: Now, id: &str, group: &mut Group<K>, leaver: &Leaver) -> Result<(), GroupError> {
        let member_id = match &leaver.instance_id {
            Some(instance) if leaver.member_id.is_empty() => {
                group.members.instance(instance).ok_or(GroupError::UnknownMember)?.to_owned()
            }
            _ => leaver.member_id.clone(),
        };
        if group.pending.remove(&member_id).is_some() {
            self.try_complete_join(now, id, group);
            return Ok(());
        }
        check_member(group, &member_id, leaver.instance_id.as_deref())?;
        self.remove_and_rebalance(now, id, group, &member_id);
        Ok(())
    }

    /// Removes a member, if it exists, and starts a rebalance if necessary.
    pub(super) fn remove_and_rebalance(&mut self, now: Now, id: &str, group: &mut Group<K>, member_id: &str) {
        let Some(member) = group.members.remove(member_id) else { return };
        if group.is_leader(member_id) {
            group.leader = group.members.iter().next().map(|(id, _)| id.to_owned());
        }
        let (waiting_join, waiting_sync) = member.into_waiting();
        if let Some(key) = waiting_join {
            self.refuse_join(key, member_id.to_owned(), GroupError::UnknownMember);
        }
        if let Some(key) = waiting_sync {
            self.reply(key, Reply::Synced(Err(GroupError::UnknownMember)));
        }
        match group.state {
            State::Empty => {}
            State::PreparingRebalance if group.members.is_empty() && group.pending.is_empty() => {
                self.complete_join(now, id, group);
            }
            State::PreparingRebalance | State::CompletingRebalance | State::Stable => self.rebalance(now, id, group),
        }
    }

    /// Processes the expired deadlines of a group, if any.
    pub(super) fn process_deadlines(&mut self, now: Now, id: &str, group: &mut Group<K>) {
        let at = now.monotonic;
        self.expire_members(now, id, group);
        group.pending.retain(|_, until| *until > at);
        self.try_complete_join(now, id, group);
        let has_expired = |member: &Member<K>| member.deadline().is_some_and(|deadline| deadline <= at);
        let expired: Vec<String> =
            group.members.iter().filter(|(_, member)| has_expired(member)).map(|(id, _)| id.to_owned()).collect();
        for member in expired {
            // Removing another member may have completed the rebalance, which renews the sessions.
            if group.members.get(&member).is_some_and(has_expired) {
                self.remove_and_rebalance(now, id, group, &member);
            }
        }
        if group.phase_ends.is_some_and(|ends| ends <= at) {
            self.end_phase(now, id, group);
        }
        self.arm_for(id, group);
    }

    fn end_phase(&mut self, now: Now, id: &str, group: &mut Group<K>) {
        group.phase_ends = None;
        match group.state {
            State::PreparingRebalance => {
                let longest = group.initial_wait_ends.filter(|longest| *longest > now.monotonic);
                match longest {
                    // More members have joined during the wait, so the wait is extended.
                    Some(longest) if group.joined_meanwhile => {
                        group.joined_meanwhile = false;
                        group.phase_ends = Some(longest.min(now.monotonic + self.settings.initial_rebalance_delay));
                    }
                    _ => self.complete_join(now, id, group),
                }
            }
            State::CompletingRebalance | State::Stable => {
                // Remove members that have joined the generation but never sent a SyncGroup request, because the others
                // wait for them.
                let owing: Vec<String> =
                    group.members.iter().filter(|(_, member)| member.must_sync).map(|(id, _)| id.to_owned()).collect();
                for member in owing {
                    self.remove_and_rebalance(now, id, group, &member);
                }
            }
            State::Empty => {}
        }
    }

    /// Sets the group's timer to the earliest of its deadlines.
    pub(super) fn arm_for(&mut self, id: &str, group: &Group<K>) {
        let members = group.members.iter().filter_map(|(_, member)| member.deadline());
        let earliest = members.chain(group.pending.values().copied()).chain(group.phase_ends).min();
        if let Some(earliest) = earliest {
            self.timers.set(id, earliest);
        }
    }
}

/// Checks that the member exists and that its instance id is not used by another member.
pub(super) fn check_member<K>(group: &Group<K>, member_id: &str, instance_id: Option<&str>) -> Result<(), GroupError> {
    if let Some(instance) = instance_id {
        match group.members.instance(instance) {
            None => return Err(GroupError::UnknownMember),
            Some(present) if present != member_id => return Err(GroupError::FencedInstance),
            Some(_) => {}
        }
    }
    if group.members.contains(member_id) { Ok(()) } else { Err(GroupError::UnknownMember) }
}

fn check_sync<K>(group: &Group<K>, sync: &Sync) -> Result<(), GroupError> {
    check_member(group, &sync.member_id, sync.instance_id.as_deref())?;
    let differs = |asked: &Option<String>, ours: &Option<String>| asked.is_some() && asked != ours;
    if group.generation != sync.generation {
        Err(GroupError::IllegalGeneration)
    } else if differs(&sync.protocol_type, &group.protocol_type) || differs(&sync.protocol, &group.protocol) {
        Err(GroupError::InconsistentProtocol)
    } else {
        match group.state {
            State::Empty => Err(GroupError::UnknownMember),
            State::PreparingRebalance => Err(GroupError::RebalanceInProgress),
            State::CompletingRebalance | State::Stable => Ok(()),
        }
    }
}

pub(super) fn touch<K>(now: Now, group: &mut Group<K>, member_id: &str) {
    if let Some(member) = group.members.get_mut(member_id) {
        member.session_ends = after(now, member.session_timeout_ms);
    }
}

fn synced<K>(group: &Group<K>, assignment: Bytes) -> Synced {
    Synced { protocol_type: group.protocol_type.clone(), protocol: group.protocol.clone(), assignment }
}
