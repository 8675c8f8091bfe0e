//! The state machine of one `__share_group_state` partition. It stores the states of share partitions for their leaders.
//!
//! | key | value |
//! |---|---|
//! | 0: group, topic id, partition | Kafka's ShareSnapshot: epochs, start offset, complete records (tag 0), times, batches |
//!
//! Each record has the whole state, which is usually a few batches. So Kafka's ShareUpdate (key 1) is not needed, and the log is
//! trimmed like that of other coordinators.
//!
//! **Fencing.** A leader reads the state with its leader epoch, and earlier leaders cannot write from then on. The state epoch
//! changes when an operator sets the start offset, and the leader must then read again.

use super::partition::WINDOW_MAX;
use super::state::{NOT_STARTED, ShareState, StateBatch};
use crate::coordinator::journal::{self, Journal};
use crate::coordinator::snapshot::{self, LiveRecords};
use crate::coordinator::{NotARecord, RawRecord, StateMachine};
use crate::ids::{LogId, Offset, TopicId};
use crate::names::topic_id_text;
use crate::record_fields::{self, Field, Reader, decode, structure};
use crate::time::{Monotonic, Now, Timestamp};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::convert::Infallible;
use std::ops::Bound;

const SNAPSHOT_KEY: i16 = 0;
const VERSION: i16 = 0;
/// The most batches of a state. A leader has at most one for each record of its window, and some for skipped offsets. With a
/// back-off, it has at most two for each unfinished record, and pauses at [`WINDOW_MAX`] of these.
const BATCHES_MAX: usize = 4 * WINDOW_MAX as usize;

/// The state epoch of a partition that was added to a topic of its group. The epochs of operators' changes are higher.
pub const FIRST_STATE_EPOCH: i32 = 0;

/// Identifies a share partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ShareKey {
    pub group: String,
    pub log: LogId,
}

impl ShareKey {
    /// The text whose hash selects the coordinator.
    pub fn coordinator_key(&self) -> String {
        format!("{}:{}:{}", self.group, topic_id_text(self.log.topic), self.log.partition)
    }
}

/// The value of a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stored {
    /// The number of earlier records with this key.
    snapshot_epoch: i32,
    pub state_epoch: i32,
    pub leader_epoch: i32,
    pub start: i64,
    created: Timestamp,
    written: Timestamp,
    pub batches: Vec<StateBatch>,
    /// The complete records from `start` on; −1 without a start.
    pub complete: i32,
}

structure!(Stored { snapshot_epoch, state_epoch, leader_epoch, start, created, written, batches; complete (-1) });

impl Stored {
    fn new(state_epoch: i32, start: i64, now: Timestamp) -> Self {
        let new = Self {
            snapshot_epoch: -1,
            state_epoch,
            leader_epoch: -1,
            start,
            created: now,
            written: now,
            batches: Vec::new(),
            complete: 0,
        };
        new.with_state(ShareState::starting_at(start))
    }

    fn with_state(self, state: ShareState) -> Self {
        let complete =
            if state.start == NOT_STARTED { -1 } else { i32::try_from(state.complete()).unwrap_or(i32::MAX) };
        Self { start: state.start, batches: state.batches, complete, ..self }
    }
}

/// The change of a record. `None` deletes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change(ShareKey, Option<Stored>);

impl journal::Change for Change {
    type Key = ShareKey;

    fn key(&self) -> ShareKey {
        self.0.clone()
    }

    fn is_deletion(&self) -> bool {
        self.1.is_none()
    }

    fn weight_bytes(&self) -> u64 {
        /// The record's framing and numbers, and those of a batch.
        const FIXED_BYTES: usize = 80;
        const BATCH_BYTES: usize = 20;
        (FIXED_BYTES + self.0.group.len() + self.1.as_ref().map_or(0, |it| BATCH_BYTES * it.batches.len())) as u64
    }

    fn encode(&self) -> RawRecord {
        let key = record_fields::key(SNAPSHOT_KEY, |out| {
            self.0.group.put(out);
            self.0.log.topic.put(out);
            self.0.log.partition.put(out);
        });
        (key, self.1.as_ref().map(|stored| record_fields::value(VERSION, VERSION, stored)))
    }

    fn filler() -> Self {
        Self(ShareKey::default(), None)
    }
}

/// The record that gives a share partition of a restored broker its start offset.
pub(crate) fn first_record(share: ShareKey, start: i64, now: Timestamp) -> RawRecord {
    let stored = Stored { snapshot_epoch: 0, ..Stored::new(FIRST_STATE_EPOCH, start, now) };
    journal::Change::encode(&Change(share, Some(stored)))
}

type States = BTreeMap<ShareKey, Stored>;

impl LiveRecords<Change> for States {
    fn after(&self, key: Option<&ShareKey>) -> impl Iterator<Item = Change> {
        let first = key.map_or(Bound::Unbounded, Bound::Excluded);
        self.range((first, Bound::Unbounded)).map(|(key, stored)| Change(key.clone(), Some(stored.clone())))
    }

    fn get(&self, key: &ShareKey) -> Option<Change> {
        Some(Change(key.clone(), Some(BTreeMap::get(self, key)?.clone())))
    }
}

fn apply(states: &mut States, Change(key, stored): Change) -> Change {
    let before = match stored {
        Some(stored) => states.insert(key.clone(), stored),
        None => states.remove(&key),
    };
    Change(key, before)
}

/// Why a request is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StateError {
    #[error("the share partition is not initialised: no member of the group has subscribed to its topic")]
    NotInitialized,
    #[error("the partition has a later leader")]
    FencedLeaderEpoch,
    #[error("the start offset was set in the meantime: read the state again")]
    FencedStateEpoch,
    #[error("the state has more than {BATCHES_MAX} batches")]
    TooLarge,
    #[error("the coordinator cannot store records now")]
    NotAvailable,
}

/// The answer to a request. Only [`Command::Read`] returns the state.
pub type Reply = Result<Option<Stored>, StateError>;

/// A request about one share partition. The leader epoch −1 is not checked.
#[derive(Clone, Debug)]
pub enum Command {
    /// With [`NOT_STARTED`] or [`FIRST_STATE_EPOCH`], an existing state stays: the request may be a late repetition.
    Initialize {
        state_epoch: i32,
        start: i64,
    },
    Read {
        leader_epoch: i32,
    },
    Write {
        state_epoch: i32,
        leader_epoch: i32,
        state: ShareState,
    },
    Delete,
}

#[derive(Debug, Default)]
enum OnCommit<K> {
    #[default]
    Nothing,
    Reply(K, Option<Stored>),
    Snapshot,
}

type Effect<K> = crate::coordinator::Effect<K, Reply>;

/// See the module's documentation. `K` identifies a pending request.
#[derive(Debug)]
pub struct Coordinator<K> {
    states: States,
    journal: Journal<Change, OnCommit<K>>,
    effects: VecDeque<Effect<K>>,
}

impl<K> Coordinator<K> {
    pub fn new(snapshot: snapshot::Settings) -> Self {
        Self { states: States::new(), journal: Journal::new(snapshot), effects: VecDeque::new() }
    }

    /// The committed state of a share partition.
    pub fn committed_state(&self, share: &ShareKey) -> Option<&Stored> {
        self.journal.committed(share).map_or_else(|| self.states.get(share), |change| change.1.as_ref())
    }

    /// The start offset of each share partition, or [`NOT_STARTED`].
    pub fn starts(&self) -> impl Iterator<Item = (&ShareKey, i64)> {
        self.states.iter().map(|(share, stored)| (share, stored.start))
    }

    /// Carries out a command. Each one writes a record, also if nothing changes: only its commit shows that this is still the
    /// coordinator, and it replaces a record whose commit is unknown.
    pub fn execute(&mut self, now: Now, share: ShareKey, command: Command, key: K) {
        let is_read = matches!(command, Command::Read { .. });
        match decide(now, self.states.get(&share), command) {
            Ok(stored) => {
                let answer = OnCommit::Reply(key, stored.as_ref().filter(|_| is_read).cloned());
                let owner = share.group.clone();
                let apply = |change| apply(&mut self.states, change);
                self.effects.push_back(self.journal.write(&owner, vec![Change(share, stored)], answer, apply));
            }
            Err(error) => self.effects.push_back(Effect::Reply { key, reply: Err(error) }),
        }
    }

    /// Deletes the states of deleted topics.
    pub fn forget_topics(&mut self, is_gone: impl Fn(TopicId) -> bool) {
        let gone = self.states.keys().filter(|share| is_gone(share.log.topic));
        let gone: Vec<Change> = gone.map(|share| Change(share.clone(), None)).collect();
        if !gone.is_empty() {
            let apply = |change| apply(&mut self.states, change);
            self.effects.extend(self.journal.write_in_parts("", gone, OnCommit::Nothing, apply));
        }
    }
}

fn decide(now: Now, known: Option<&Stored>, command: Command) -> Result<Option<Stored>, StateError> {
    let with_leader = |leader_epoch: i32| {
        let known = known.ok_or(StateError::NotInitialized)?;
        if leader_epoch != -1 && leader_epoch < known.leader_epoch {
            return Err(StateError::FencedLeaderEpoch);
        }
        Ok(Stored { leader_epoch: leader_epoch.max(known.leader_epoch), ..known.clone() })
    };
    let next = match (command, known) {
        (Command::Delete, _) => return Ok(None),
        (Command::Initialize { state_epoch, start }, None) => Stored::new(state_epoch, start, now.wall),
        (Command::Initialize { state_epoch, start }, Some(known)) => match state_epoch.cmp(&known.state_epoch) {
            _ if start == NOT_STARTED || state_epoch == FIRST_STATE_EPOCH => known.clone(),
            std::cmp::Ordering::Less => return Err(StateError::FencedStateEpoch),
            std::cmp::Ordering::Equal => known.clone(),
            std::cmp::Ordering::Greater => {
                Stored { state_epoch, ..known.clone() }.with_state(ShareState::starting_at(start))
            }
        },
        (Command::Read { leader_epoch }, _) => with_leader(leader_epoch)?,
        (Command::Write { state_epoch, leader_epoch, state }, _) => {
            let mut known = with_leader(leader_epoch)?;
            if state_epoch != known.state_epoch {
                return Err(StateError::FencedStateEpoch);
            }
            let merged = ShareState { start: known.start, batches: std::mem::take(&mut known.batches) }.merged(&state);
            if merged.batches.len() > BATCHES_MAX {
                return Err(StateError::TooLarge);
            }
            known.with_state(merged)
        }
    };
    Ok(Some(Stored { snapshot_epoch: next.snapshot_epoch.wrapping_add(1), written: now.wall, ..next }))
}

impl<K: Send + 'static> StateMachine for Coordinator<K> {
    type Key = K;
    type Reply = Reply;
    type Action = Infallible;

    fn replay(&mut self, key: Bytes, value: Option<Bytes>) -> Result<(), NotARecord> {
        let mut key = Reader::of_key(key);
        let kind = i16::take(&mut key)?;
        if kind != SNAPSHOT_KEY {
            return Err(NotARecord::Version(kind));
        }
        let (group, topic, partition) = (Field::take(&mut key)?, Field::take(&mut key)?, Field::take(&mut key)?);
        let stored = value.map(|value| decode(value, VERSION)).transpose()?;
        let change = Change(ShareKey { group, log: LogId { topic, partition } }, stored);
        self.journal.replay(change, |change| apply(&mut self.states, change));
        Ok(())
    }

    fn poll_effect(&mut self) -> Option<Effect<K>> {
        self.effects.pop_front()
    }

    fn committed(&mut self, ticket: u64, at: Offset, _: Now) {
        let stable = BTreeSet::new();
        match self.journal.complete(ticket).map(|completed| completed.follow_up) {
            Some(OnCommit::Reply(key, stored)) => self.effects.push_back(Effect::Reply { key, reply: Ok(stored) }),
            Some(OnCommit::Snapshot) => {
                self.effects.extend(self.journal.continue_snapshot(at, &self.states, &stable, OnCommit::Snapshot));
            }
            Some(OnCommit::Nothing) | None => {}
        }
        if self.journal.is_snapshot_due() {
            self.effects.push_back(self.journal.begin_snapshot(&self.states, &stable, OnCommit::Snapshot));
        }
    }

    fn failed(&mut self, ticket: u64, _: Now) {
        match self.journal.fail(ticket, |change| apply(&mut self.states, change)).map(|failed| failed.follow_up) {
            Some(OnCommit::Reply(key, _)) => {
                self.effects.push_back(Effect::Reply { key, reply: Err(StateError::NotAvailable) });
            }
            Some(OnCommit::Snapshot) => self.journal.snapshot_failed(),
            Some(OnCommit::Nothing) | None => {}
        }
    }

    fn trimmed(&mut self, is_done: bool) {
        self.journal.trimmed(is_done);
    }

    fn deadline(&self) -> Option<Monotonic> {
        None
    }

    fn tick(&mut self, _: Now) {}
}
