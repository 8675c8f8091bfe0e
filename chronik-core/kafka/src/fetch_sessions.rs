//! Incremental fetch sessions (KIP-227): a consumer sends its list of partitions once and then only changes. Responses
//! contain only partitions with changes.
//!
//! **Limits.** Sessions and their partitions are limited. At a limit, a new session replaces one that has been idle
//! for [`EVICT_AFTER_MS`], or else a smaller one that is at least that old. Otherwise the consumer is served without a
//! session, which every client supports.
//!
//! **Fairness.** Partitions that returned records move to the end of the session's order, so that all partitions are
//! served if responses reach their size limit.

mod session;

pub(crate) use session::{Session, View};

use chronik_core::ids::TopicId;
use chronik_core::time::Timestamp;
use chronik_runtime::lock;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

/// The minimum age or idle time of a session before it can be replaced. Kafka's
/// `min.incremental.fetch.session.eviction.ms`.
const EVICT_AFTER_MS: i64 = 120_000;
/// The id of no session, and the epochs that create and close one.
const NO_SESSION: i32 = 0;
const INITIAL_EPOCH: i32 = 0;
const FINAL_EPOCH: i32 = -1;

/// A topic, named as in the version of the request.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum TopicRef {
    /// Shared by all partitions of the same request entry.
    Name(Arc<str>),
    Id(TopicId),
}

/// The consumer's position in one partition, and its limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchPosition {
    pub fetch_offset: i64,
    /// −1 if unknown to the consumer.
    pub current_leader_epoch: i32,
    /// −1 if unknown to the consumer.
    pub last_fetched_epoch: i32,
    pub max_bytes: i32,
}

/// A partition to be fetched.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    pub topic: TopicRef,
    pub partition: i32,
    pub wanted: FetchPosition,
}

/// The parts of a request that concern its session.
#[derive(Debug)]
pub struct SessionRequest {
    pub session_id: i32,
    pub session_epoch: i32,
    pub by_topic_id: bool,
    pub targets: Vec<Target>,
    pub forgotten: Vec<(TopicRef, i32)>,
}

/// Why a session cannot be used. The consumer then sends a full fetch request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SessionError {
    #[error("there is no such fetch session")]
    NotFound,
    #[error("the fetch session is at another epoch")]
    InvalidEpoch,
    #[error("the fetch session names topics in another way")]
    TopicIds,
}

/// The result for one partition, as far as sessions depend on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionResult {
    pub high_watermark: i64,
    pub log_start: i64,
    /// The result contains records, an error, or other data that must be sent.
    pub must_send: bool,
}

/// A fetch in progress.
#[cfg(test)]
#[derive(Debug)]
struct Fetch {
    /// The session id for the response; zero without a session.
    pub session_id: i32,
    /// The response omits partitions without changes.
    pub incremental: bool,
    pub targets: Vec<Target>,
}

/// Where a request gets its partitions from.
pub(crate) enum Partitions {
    Named(Vec<Target>),
    InSession(InSession),
}

/// A request's access to its session.
pub(crate) struct InSession {
    pub id: i32,
    pub incremental: bool,
    pub session: Arc<Mutex<Session>>,
    /// The epoch that the session has until its next request.
    pub epoch: i32,
}

/// All sessions of this broker.
pub struct FetchSessions {
    slots: usize,
    /// The maximum number of partitions in all sessions together.
    partitions_max: usize,
    /// Changed only while `sessions` is held.
    partitions: AtomicUsize,
    /// Exclusive only to add or remove a session. Taken before the lock of a session.
    sessions: RwLock<Sessions>,
}

struct Sessions {
    by_id: BTreeMap<i32, Arc<Mutex<Session>>>,
    /// Counts through all positive numbers from a random start, so that a consumer of a previous process does not find
    /// another consumer's session.
    next_id: i32,
}

impl FetchSessions {
    pub fn new(slots: usize, partitions_max: usize, seed: u32) -> Arc<Self> {
        let next_id = ((seed & 0x7fff_ffff) as i32).max(1);
        let sessions = RwLock::new(Sessions { by_id: BTreeMap::new(), next_id });
        Arc::new(Self { slots, partitions_max, partitions: AtomicUsize::new(0), sessions })
    }

    fn shared(&self) -> RwLockReadGuard<'_, Sessions> {
        self.sessions.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn exclusive(&self) -> RwLockWriteGuard<'_, Sessions> {
        self.sessions.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// The number of sessions.
    pub(crate) fn len(&self) -> usize {
        self.shared().by_id.len()
    }

    #[cfg(test)]
    fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Creates, continues or closes the session of a request.
    pub(crate) fn open(&self, request: SessionRequest, now: Timestamp) -> Result<Partitions, SessionError> {
        if !matches!(request.session_epoch, FINAL_EPOCH | INITIAL_EPOCH) {
            return self.resume(request, now).map(Partitions::InSession);
        }
        self.close(request.session_id);
        let is_wanted = request.session_epoch == INITIAL_EPOCH && !request.targets.is_empty();
        let created = is_wanted.then(|| self.create(&request, now)).flatten();
        Ok(created.map_or(Partitions::Named(request.targets), Partitions::InSession))
    }

    fn resume(&self, request: SessionRequest, now: Timestamp) -> Result<InSession, SessionError> {
        let (id, sessions) = (request.session_id, self.shared());
        let shared = sessions.by_id.get(&id).ok_or(SessionError::NotFound)?;
        let mut session = lock(shared);
        if session.epoch != request.session_epoch {
            return Err(SessionError::InvalidEpoch);
        }
        if session.by_topic_id != request.by_topic_id {
            return Err(SessionError::TopicIds);
        }
        let before = session.partitions();
        session.epoch = successor(session.epoch);
        session.last_used = now;
        request.forgotten.iter().for_each(|key| session.forget(key));
        request.targets.into_iter().for_each(|target| session.want(target));
        session.take_changes();
        if session.partitions() != before {
            self.partitions.fetch_add(session.partitions().wrapping_sub(before), Ordering::Relaxed);
        }
        if session.partitions() > before && !self.has_room_for(0) {
            drop(session);
            drop(sessions);
            // The consumer sends a full request and is served without a session.
            self.close(id);
            return Err(SessionError::NotFound);
        }
        Ok(InSession { id, incremental: true, session: shared.clone(), epoch: session.epoch })
    }

    fn has_room_for(&self, partitions: usize) -> bool {
        self.partitions.load(Ordering::Relaxed) + partitions <= self.partitions_max
    }

    /// `None` if there is no slot or the session would exceed the budget.
    fn create(&self, request: &SessionRequest, now: Timestamp) -> Option<InSession> {
        let partitions = request.targets.len();
        if self.len() >= self.slots || !self.has_room_for(partitions) {
            let lacking = (self.partitions.load(Ordering::Relaxed) + partitions).saturating_sub(self.partitions_max);
            let replaced = self.shared().replaceable(lacking..partitions, now)?;
            self.close(replaced);
        }
        let mut session = Session::new(request.by_topic_id, now);
        request.targets.iter().cloned().for_each(|target| session.want(target));
        let mut sessions = self.exclusive();
        if sessions.by_id.len() >= self.slots || !self.has_room_for(partitions) {
            return None;
        }
        let mut id = sessions.next_id;
        while sessions.by_id.contains_key(&id) {
            id = successor(id);
        }
        sessions.next_id = successor(id);
        self.partitions.fetch_add(session.partitions(), Ordering::Relaxed);
        let (epoch, session) = (session.epoch, Arc::new(Mutex::new(session)));
        sessions.by_id.insert(id, session.clone());
        Some(InSession { id, incremental: false, session, epoch })
    }

    fn close(&self, id: i32) {
        if id != NO_SESSION
            && let Some(session) = self.exclusive().by_id.remove(&id)
        {
            self.partitions.fetch_sub(lock(&session).partitions(), Ordering::Relaxed);
        }
    }

    /// Determines the partitions that a request fetches, for a caller that reads all of them.
    #[cfg(test)]
    fn begin(&self, request: SessionRequest, now: Timestamp) -> Result<Fetch, SessionError> {
        Ok(match self.open(request, now)? {
            Partitions::Named(targets) => Fetch { session_id: NO_SESSION, incremental: false, targets },
            Partitions::InSession(InSession { id, incremental, session, .. }) => {
                let targets = lock(&session).due().map(|(_, target)| target.clone()).collect();
                Fetch { session_id: id, incremental, targets }
            }
        })
    }

    /// Ends a fetch whose response contains no partitions because of a quota. A session that it has created is removed,
    /// since the consumer repeats the whole request. Returns the session id for the response.
    pub(crate) fn finish_empty(&self, session: &InSession) -> i32 {
        if session.incremental {
            return session.id;
        }
        self.close(session.id);
        NO_SESSION
    }

    /// Stores the result of each partition, and returns which of them the response must contain: all in a full fetch,
    /// otherwise those with changes.
    #[cfg(test)]
    fn finish(&self, fetch: &Fetch, results: impl Iterator<Item = PartitionResult>) -> Vec<bool> {
        let session = self.shared().by_id.get(&fetch.session_id).cloned();
        let mut session = session.as_deref().map(lock);
        let mut has_changed = |target, result: PartitionResult| {
            let session = session.as_mut()?;
            let rank = session.rank_of(target)?;
            let has_changed = session.record_result(rank, result);
            if result.must_send {
                session.move_to_end(rank);
            }
            Some(has_changed || !fetch.incremental)
        };
        fetch.targets.iter().zip(results).map(|(target, result)| has_changed(target, result).unwrap_or(true)).collect()
    }
}

impl Sessions {
    /// The session that a new one may replace. One that is in use must have a size in this range.
    fn replaceable(&self, sizes: Range<usize>, now: Timestamp) -> Option<i32> {
        let all = || self.by_id.iter().map(|(id, session)| (*id, lock(session)));
        let is_old = |time: Timestamp| now.0 - time.0 > EVICT_AFTER_MS;
        let idle = all().filter(|(_, it)| is_old(it.last_used)).map(|(id, it)| (it.last_used, id));
        let smaller = all().filter(|(_, it)| sizes.contains(&it.partitions()) && is_old(it.created));
        let smallest = || smaller.map(|(id, it)| (it.partitions(), id)).min().map(|(_, id)| id);
        idle.min().map(|(_, id)| id).or_else(smallest)
    }
}

/// The next id or epoch.
fn successor(number: i32) -> i32 {
    number.checked_add(1).unwrap_or(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn target(partition: i32) -> Target {
        let wanted =
            FetchPosition { fetch_offset: 0, current_leader_epoch: -1, last_fetched_epoch: -1, max_bytes: 1 << 20 };
        Target { topic: TopicRef::Name("t".into()), partition, wanted }
    }

    fn request(session_id: i32, session_epoch: i32, partitions: &[i32]) -> SessionRequest {
        SessionRequest {
            session_id,
            session_epoch,
            by_topic_id: false,
            targets: partitions.iter().map(|partition| target(*partition)).collect(),
            forgotten: Vec::new(),
        }
    }

    fn unchanged() -> PartitionResult {
        PartitionResult { high_watermark: 5, log_start: 0, must_send: false }
    }

    fn order(fetch: &Fetch) -> Vec<i32> {
        fetch.targets.iter().map(|target| target.partition).collect()
    }

    #[test]
    fn a_session_sends_only_changes_and_rotates_its_partitions() {
        let sessions = FetchSessions::new(10, 100, 7);
        let now = Timestamp(0);
        let first = sessions.begin(request(0, 0, &[0, 1, 2]), now).unwrap();
        assert_eq!(first.session_id, 7);
        assert_eq!(
            sessions.finish(&first, [unchanged(); 3].into_iter()),
            [true; 3],
            "a full fetch returns all partitions"
        );
        let second = sessions.begin(request(7, 1, &[]), now).unwrap();
        assert_eq!(order(&second), [0, 1, 2]);
        let results = [
            PartitionResult { must_send: true, ..unchanged() },
            unchanged(),
            PartitionResult { high_watermark: 6, ..unchanged() },
        ];
        assert_eq!(sessions.finish(&second, results.into_iter()), [true, false, true]);
        let third = sessions.begin(request(7, 2, &[]), now).unwrap();
        assert_eq!(order(&third), [1, 2, 0], "the partition with records moves to the end");
        let without = SessionRequest { forgotten: vec![(TopicRef::Name("t".into()), 2)], ..request(7, 3, &[]) };
        assert_eq!(order(&sessions.begin(without, now).unwrap()), [1, 0]);
    }

    #[test]
    fn requests_that_do_not_match_their_session_are_refused() {
        let sessions = FetchSessions::new(10, 100, 1);
        let now = Timestamp(0);
        let id = sessions.begin(request(0, 0, &[0]), now).unwrap().session_id;
        assert_eq!(sessions.begin(request(id + 1, 1, &[]), now).unwrap_err(), SessionError::NotFound);
        assert_eq!(sessions.begin(request(id, 5, &[]), now).unwrap_err(), SessionError::InvalidEpoch);
        let by_id = SessionRequest { by_topic_id: true, ..request(id, 1, &[]) };
        assert_eq!(sessions.begin(by_id, now).unwrap_err(), SessionError::TopicIds);
        assert_eq!(sessions.begin(request(id, -1, &[0]), now).unwrap().session_id, 0);
        assert!(sessions.is_empty(), "the final epoch closes the session");
    }

    #[test]
    fn slots_are_limited_and_only_idle_or_smaller_sessions_are_replaced() {
        let sessions = FetchSessions::new(2, 100, 1);
        let a = sessions.begin(request(0, 0, &[0]), Timestamp(0)).unwrap().session_id;
        let b = sessions.begin(request(0, 0, &[0, 1]), Timestamp(0)).unwrap().session_id;
        assert_eq!(sessions.begin(request(0, 0, &[0, 1]), Timestamp(1)).unwrap().session_id, 0, "no slot, no session");
        let later = Timestamp(EVICT_AFTER_MS + 2);
        sessions.begin(request(b, 1, &[]), Timestamp(10)).unwrap();
        let c = sessions.begin(request(0, 0, &[0, 1]), later).unwrap().session_id;
        assert_ne!(c, 0);
        assert_eq!(sessions.begin(request(a, 1, &[]), later).unwrap_err(), SessionError::NotFound);
    }

    #[test]
    fn the_number_of_partitions_in_all_sessions_is_limited() {
        let sessions = FetchSessions::new(10, 3, 1);
        let now = Timestamp(0);
        let a = sessions.begin(request(0, 0, &[0, 1]), now).unwrap().session_id;
        assert_ne!(a, 0);
        assert_eq!(sessions.begin(request(0, 0, &[0, 1]), now).unwrap().session_id, 0, "two more would be four");
        assert_eq!(sessions.begin(request(a, 1, &[2, 3]), now).unwrap_err(), SessionError::NotFound);
        assert!(sessions.is_empty(), "a session that exceeds the limit is closed");
        let full = sessions.begin(request(0, 0, &[0, 1, 2]), now).unwrap().session_id;
        assert!(sessions.begin(request(full, 1, &[0]), now).is_ok(), "a new position needs no room");
        let later = sessions.begin(request(0, 0, &[0]), Timestamp(EVICT_AFTER_MS + 1)).unwrap();
        assert_ne!(later.session_id, 0, "an idle session gives up its room");
    }
}
