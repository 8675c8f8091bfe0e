//! Share sessions. A member has one on each leader, with the partitions that it fetches there. When the session is closed or its
//! connection ends, the member's records are released.

use super::{Shares, State};
use crate::kafka::handler::Call;
use crate::runtime::lock;
use chronik_core::ids::LogId;
use chronik_proto_kafka::ErrorCode;
use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

/// The epochs that open and close a session.
pub const OPEN: i32 = 0;
pub const CLOSE: i32 = -1;

pub(super) struct Session {
    connection: u64,
    /// The epoch of the next request.
    epoch: i32,
    partitions: BTreeSet<LogId>,
}

/// The part of a request that concerns its session.
pub struct SessionRequest<'a> {
    pub group: &'a str,
    pub member: &'a str,
    pub epoch: i32,
    pub added: &'a [LogId],
    pub forgotten: &'a [LogId],
}

/// Closes the sessions of a connection when it is dropped.
#[derive(Debug)]
pub struct ConnectionGuard {
    shares: Weak<Shares>,
    connection: u64,
}

impl Drop for ConnectionGuard {
    fn drop(&mut self) {
        let Some(shares) = self.shares.upgrade() else { return };
        let mut state = lock(&shares.state);
        let mut own = Vec::new();
        for (id, group) in &state.groups {
            let members = group.sessions.iter().filter(|(_, session)| session.connection == self.connection);
            own.extend(members.map(|(member, _)| (id.clone(), member.clone())));
        }
        own.iter().for_each(|(group, member)| shares.close_in(&mut state, group, member));
    }
}

impl Shares {
    /// Checks the epoch of a request, and updates its session. Returns the member and its partitions, with another one first for
    /// each epoch. After a request with [`CLOSE`], call [`Shares::close_session`].
    pub fn continue_session(
        self: &Arc<Self>,
        call: &Call,
        request: &SessionRequest<'_>,
    ) -> Result<(Arc<str>, Vec<LogId>), ErrorCode> {
        let mut state = lock(&self.state);
        let State { groups, sessions, named, connections, .. } = &mut *state;
        let guard = call.context.connection.share_sessions.get_or_init(|| {
            *connections += 1;
            ConnectionGuard { shares: Arc::downgrade(self), connection: *connections }
        });
        let known = groups.get(request.group).and_then(|group| group.sessions.get_key_value(request.member));
        let (member, before) = match known {
            Some((_, session)) if ![OPEN, CLOSE, session.epoch].contains(&request.epoch) => {
                return Err(ErrorCode::INVALID_SHARE_SESSION_EPOCH);
            }
            Some((member, _)) if request.epoch == CLOSE => return Ok((member.clone(), Vec::new())),
            Some((member, session)) => (member.clone(), Some(&session.partitions)),
            None if request.epoch != OPEN => return Err(ErrorCode::SHARE_SESSION_NOT_FOUND),
            None if *sessions >= self.sessions_max => return Err(ErrorCode::SHARE_SESSION_LIMIT_REACHED),
            None => (Arc::from(request.member), None),
        };
        let mut partitions = before.filter(|_| request.epoch != OPEN).cloned().unwrap_or_default();
        partitions.extend(request.added);
        for log in request.forgotten {
            partitions.remove(log);
        }
        let all_named = *named - before.map_or(0, BTreeSet::len) + partitions.len();
        if all_named > self.partitions_max {
            return Err(ErrorCode::SHARE_SESSION_LIMIT_REACHED);
        }
        (*named, *sessions) = (all_named, *sessions + usize::from(before.is_none()));
        let mut order: Vec<LogId> = partitions.iter().copied().collect();
        let first = request.epoch.unsigned_abs() as usize % order.len().max(1);
        order.rotate_left(first);
        let session =
            Session { connection: guard.connection, epoch: request.epoch.checked_add(1).unwrap_or(1), partitions };
        match groups.get_mut(request.group) {
            Some(group) => group.sessions.insert(member.clone(), session),
            None => groups.entry(request.group.to_owned()).or_default().sessions.insert(member.clone(), session),
        };
        Ok((member, order))
    }

    /// Removes a session, and releases the records of its member.
    pub fn close_session(&self, group: &str, member: &str) {
        self.close_in(&mut lock(&self.state), group, member);
    }

    fn close_in(&self, state: &mut State, id: &str, member: &str) {
        let Some(group) = state.groups.get_mut(id) else { return };
        let Some(session) = group.sessions.remove(member) else { return };
        let limits = self.metadata.image().share_group_config(id).limits;
        for running in group.partitions.values() {
            running.led.change(|records| records.release_member(member, &limits));
            if group.sessions.is_empty() {
                running.led.wake_task();
            }
        }
        state.sessions -= 1;
        state.named -= session.partitions.len();
        state.remove_if_empty(id);
    }
}
