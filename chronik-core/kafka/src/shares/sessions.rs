//! Share sessions. A member has one on each leader, with the partitions that it fetches there. When the session is closed or its
//! connection ends, the member's records are released.
//!
//! The lock of [`Shares`] is held only to find a session and to check its epoch. Requests that continue a session share it.
//! Each session has a lock of its own for its partitions. That lock is taken second.

use super::due::Due;
use super::{Shares, State};
use crate::coordination::Refusal;
use crate::handler::Call;
use crate::limits::with_warning;
use chronik_core::ids::{LogId, TopicId};
use chronik_core::metadata::Image;
use chronik_core::metadata::group_config::ShareGroupConfig;
use chronik_core::security::{Operation, Resource};
use chronik_proto_kafka::ErrorCode;
use chronik_replicas::partitions::watch::Watch;
use chronik_runtime::lock;
use std::collections::BTreeSet;
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::atomic::{AtomicBool, AtomicI32, Ordering};
use std::sync::{Arc, Mutex, Weak};

/// The epochs that open and close a session.
pub const OPEN: i32 = 0;
pub const CLOSE: i32 = -1;
/// The most partitions in a session that this broker does not have, or that the client may not read. They stay in the session,
/// since the client may know a new partition before the broker does, and names it only once. They do not count for
/// `groups.share.max_partitions`.
pub const FOREIGN_PARTITIONS_MAX: usize = 500;

/// The entry of a session in its group.
pub(super) struct Entry {
    connection: u64,
    /// The epoch of the next request.
    epoch: AtomicI32,
    session: Arc<Session>,
}

impl Entry {
    /// Returns whether this is the expected epoch. That is never [`OPEN`] or [`CLOSE`].
    fn advance(&self, epoch: i32) -> bool {
        let next = epoch.checked_add(1).unwrap_or(1);
        self.epoch.compare_exchange(epoch, next, Ordering::Relaxed, Ordering::Relaxed).is_ok()
    }
}

/// What the requests of a session share.
pub struct Session {
    pub member: Arc<str>,
    /// Chooses the first partition until one has delivered.
    seed: u64,
    is_closed: AtomicBool,
    content: Mutex<Content>,
}

#[derive(Default)]
struct Content {
    /// It is copied only if it changes while a fetch uses it.
    partitions: Arc<BTreeSet<LogId>>,
    /// See [`FOREIGN_PARTITIONS_MAX`].
    foreign: BTreeSet<LogId>,
    /// The next fetch begins at this partition, or at the next one that the session has.
    first: Option<LogId>,
    /// The group's configuration, and the image that it is from.
    config: Option<(Weak<Image>, Arc<ShareGroupConfig>)>,
    /// The fetches to wake when the session is closed.
    fetches: Vec<Weak<Watch>>,
    /// `None` while a fetch has it.
    due: Option<Due>,
}

impl Content {
    /// Its part of `groups.share.max_partitions`.
    fn counted(&self) -> usize {
        self.partitions.len() - self.foreign.len()
    }
}

/// The partitions of a session, in the order in which a fetch reads them.
#[derive(Default)]
pub struct FetchOrder {
    partitions: Arc<BTreeSet<LogId>>,
    pub(super) first: LogId,
}

impl FetchOrder {
    pub fn iter(&self) -> impl Iterator<Item = &LogId> {
        self.partitions.range(self.first..).chain(self.partitions.range(..self.first))
    }

    /// Each topic once, in a time that does not depend on its partitions.
    pub(crate) fn topics(&self) -> impl Iterator<Item = TopicId> {
        let after =
            |log: &&LogId| self.partitions.range((Excluded(LogId { partition: i32::MAX, ..**log }), Unbounded)).next();
        std::iter::successors(self.partitions.first(), after).map(|log| log.topic)
    }

    pub fn is_empty(&self) -> bool {
        self.partitions.is_empty()
    }
}

impl Session {
    pub(crate) fn fetch_order(&self) -> FetchOrder {
        let content = lock(&self.content);
        // Otherwise workers that end after one fetch would all read the same partition.
        let any = || content.partitions.iter().nth(self.seed as usize % content.partitions.len().max(1)).copied();
        FetchOrder { partitions: content.partitions.clone(), first: content.first.or_else(any).unwrap_or_default() }
    }

    pub(super) fn take_due(&self, fetch_order: &FetchOrder) -> Due {
        let earlier = lock(&self.content).due.take();
        Due::new(&fetch_order.partitions, earlier)
    }

    pub(super) fn keep_due(&self, due: Due) {
        lock(&self.content).due = Some(due);
    }

    /// This partition was the first of a fetch that had records. The next fetch reads it last, so each partition is
    /// first at some time.
    pub(super) fn move_to_end(&self, log: LogId) {
        lock(&self.content).first = Some(LogId { partition: log.partition.saturating_add(1), ..log });
    }

    /// The configuration of the session's group. It is parsed once for each image.
    pub fn config(&self, image: &Arc<Image>, group: &str) -> Arc<ShareGroupConfig> {
        let known = &mut lock(&self.content).config;
        known.take_if(|(of, _)| of.as_ptr() != Arc::as_ptr(image));
        known.get_or_insert_with(|| (Arc::downgrade(image), Arc::new(image.share_group_config(group)))).1.clone()
    }

    /// It becomes true before the member's records are released. So check it under the lock of a share partition.
    pub(super) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Acquire)
    }

    pub(super) fn wake_when_closed(&self, watch: &Arc<Watch>) {
        let mut content = lock(&self.content);
        content.fetches.retain(|known| known.strong_count() > 0 && known.as_ptr() != Arc::as_ptr(watch));
        content.fetches.push(Arc::downgrade(watch));
        if self.is_closed() {
            watch.wake.notify_one();
        }
    }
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
        let mut state = shares.write();
        let mut own = Vec::new();
        for (id, group) in &state.groups {
            let members = group.sessions.iter().filter(|(_, entry)| entry.connection == self.connection);
            own.extend(members.map(|(_, entry)| (id.clone(), entry.session.clone())));
        }
        own.iter().for_each(|(group, session)| shares.close_in(&mut state, group, session));
    }
}

impl Shares {
    /// Checks the epoch of a request, and updates its session. After a request with [`CLOSE`], call [`Shares::close_session`].
    /// A session that exceeds a limit is closed: clients open a new one after that error.
    pub(crate) fn continue_session(
        self: &Arc<Self>,
        call: &Call,
        image: &Image,
        request: &SessionRequest<'_>,
    ) -> Result<Arc<Session>, Refusal> {
        let session = self.find_session(call, request).map_err(|code| with_warning(&call.broker.config, code))?;
        if request.epoch != CLOSE
            && let Err(refusal) = self.change_partitions(call, image, &session, request)
        {
            self.close_session(request.group, &session);
            return Err(refusal);
        }
        Ok(session)
    }

    fn find_session(self: &Arc<Self>, call: &Call, request: &SessionRequest<'_>) -> Result<Arc<Session>, ErrorCode> {
        if let Some(own) = call.context.connection.share_sessions.get()
            && let Some(entry) = self.read().groups.get(request.group).and_then(|it| it.sessions.get(request.member))
            && entry.connection == own.connection
            && entry.advance(request.epoch)
        {
            return Ok(entry.session.clone());
        }
        let mut state = self.write();
        let State { groups, sessions, connections, opened, .. } = &mut *state;
        let ConnectionGuard { connection, .. } = *call.context.connection.share_sessions.get_or_init(|| {
            *connections += 1;
            ConnectionGuard { shares: Arc::downgrade(self), connection: *connections }
        });
        match groups.get_mut(request.group).and_then(|group| group.sessions.get_mut(request.member)) {
            // The member keeps its records. A fetch of its former session gets no more.
            Some(entry) if request.epoch == OPEN => self.end(&entry.session),
            Some(entry) if request.epoch == CLOSE => return Ok(entry.session.clone()),
            Some(entry) if entry.advance(request.epoch) => {
                entry.connection = connection;
                return Ok(entry.session.clone());
            }
            Some(_) => return Err(ErrorCode::INVALID_SHARE_SESSION_EPOCH),
            None if request.epoch != OPEN => return Err(ErrorCode::SHARE_SESSION_NOT_FOUND),
            None if *sessions >= self.sessions_max => return Err(ErrorCode::SHARE_SESSION_LIMIT_REACHED),
            None => *sessions += 1,
        }
        *opened += 1;
        let session = Arc::new(Session {
            member: request.member.into(),
            // Fibonacci hashing: workers that open their sessions in a fixed order do not always get the same partitions.
            seed: opened.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32,
            is_closed: AtomicBool::new(false),
            content: Mutex::default(),
        });
        let entry = Entry { connection, epoch: 1.into(), session: session.clone() };
        groups.entry(request.group.to_owned()).or_default().sessions.insert(session.member.clone(), entry);
        Ok(session)
    }

    /// Adds and removes partitions, in a time that depends on the request and not on the session.
    fn change_partitions(
        &self,
        call: &Call,
        image: &Image,
        session: &Session,
        request: &SessionRequest<'_>,
    ) -> Result<(), Refusal> {
        let mut content = lock(&session.content);
        if request.forgotten.is_empty() && request.added.iter().all(|log| content.partitions.contains(log))
            || session.is_closed()
        {
            return Ok(());
        }
        let is_foreign = |log: &LogId| {
            image.topic_by_id(log.topic).is_none_or(|topic| {
                topic.partition(log.partition).is_none_or(|it| !it.replicas.contains(&call.broker.node))
                    || !call.shows(Operation::Read, Resource::Topic(&topic.name))
            })
        };
        let (before, forgotten) = (content.counted(), request.forgotten.iter().copied().collect::<BTreeSet<_>>());
        let Content { partitions, foreign, .. } = &mut *content;
        let partitions = Arc::make_mut(partitions);
        for log in &forgotten {
            partitions.remove(log);
        }
        foreign.retain(|log| partitions.contains(log) && is_foreign(log));
        for log in request.added.iter().filter(|log| !forgotten.contains(*log)) {
            if foreign.len() > FOREIGN_PARTITIONS_MAX {
                break;
            }
            if partitions.insert(*log) && is_foreign(log) {
                foreign.insert(*log);
            }
        }
        let after = content.counted();
        let change = after.wrapping_sub(before);
        let named = self.named.fetch_add(change, Ordering::Relaxed).wrapping_add(change);
        if content.foreign.len() > FOREIGN_PARTITIONS_MAX {
            let why = format!(
                "The share session names more than {FOREIGN_PARTITIONS_MAX} partitions that this broker does not have, or that \
                 the client may not read. Fetch only assigned partitions, from their leaders."
            );
            tracing::warn!(group = request.group, member = request.member, "a client was refused: {why}");
            return Err(Refusal(ErrorCode::SHARE_SESSION_LIMIT_REACHED, Some(why.into())));
        }
        if after > before && named > self.partitions_max {
            return Err(with_warning(&call.broker.config, ErrorCode::SHARE_SESSION_LIMIT_REACHED).into());
        }
        Ok(())
    }

    /// Removes a session, and releases the records of its member.
    pub(crate) fn close_session(&self, group: &str, session: &Arc<Session>) {
        self.close_in(&mut self.write(), group, session);
    }

    fn close_in(&self, state: &mut State, id: &str, session: &Arc<Session>) {
        let Some(group) = state.groups.get_mut(id) else { return };
        if group.sessions.get(&session.member).is_none_or(|entry| !Arc::ptr_eq(&entry.session, session)) {
            return;
        }
        group.sessions.remove(&session.member);
        self.end(session);
        let limits = session.config(&self.metadata.image(), id).limits;
        for running in group.partitions.values() {
            running.led.change(|records| records.release_member(&session.member, &limits));
            if group.sessions.is_empty() {
                running.led.wake_task();
            }
        }
        state.sessions -= 1;
        state.remove_if_empty(id);
    }

    /// Ends the fetches of a session, and gives back its part of `groups.share.max_partitions`.
    fn end(&self, session: &Session) {
        session.is_closed.store(true, Ordering::Release);
        let content = std::mem::take(&mut *lock(&session.content));
        self.named.fetch_sub(content.counted(), Ordering::Relaxed);
        content.fetches.iter().filter_map(Weak::upgrade).for_each(|fetch| fetch.wake.notify_one());
    }
}
