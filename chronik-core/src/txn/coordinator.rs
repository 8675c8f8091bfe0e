//! The state machine of one `__transaction_state` partition, which coordinates the transactional ids of that partition.
//!
//! A command decides the next state of a transactional id ([`super::transitions`]) and emits it as a record. The reply is sent
//! when the record is committed. Commands that meet a change in progress are held until it is done (`requests`).
//!
//! **Markers.** When the decision to end a transaction is committed, the machine asks the driver to write its markers
//! ([`Markers`]), and the driver reports partition after partition ([`Coordinator::markers_written`]). When all are written,
//! the transaction is complete. A coordinator that is rebuilt asks for all markers again, since they can be repeated.
//!
//! **Time-outs** are measured with the monotonic clock. Only the age of transactions that were begun before a restart is
//! determined from the wall clock.

mod invariants;
mod losses;
mod requests;

pub use self::requests::EndRequest;

use self::requests::Request;
use super::early_commits::EarlyCommit;
use super::held::Held;
use super::records::Change;
use super::state::{Decision, Partitions, Starts, State, Transaction};
use super::transitions::{self, Identity, TransactionError};
use crate::coordinator::journal::{Completed, Journal};
use crate::coordinator::snapshot::{self, LiveRecords};
use crate::coordinator::timers::Timers;
use crate::coordinator::{self, NotARecord, StateMachine};
use crate::ids::Offset;
use crate::time::{Monotonic, Now, Timestamp};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;
use std::time::Duration;

/// The pause before a record is written again that the log has refused, and before a time-out is checked again whose
/// transactional id was busy.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The configurable limits and times.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    pub timeout_ms_max: i32,
    /// A transactional id without changes is deleted after this time.
    pub expiration_ms: i64,
    pub snapshot: snapshot::Settings,
}

/// Markers to be written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Markers {
    pub id: String,
    /// Identifies the transaction in [`Coordinator::markers_written`].
    pub number: u64,
    pub producer: Identity,
    pub decision: Decision,
    pub client_version: i16,
    /// When the transaction began.
    pub started: Timestamp,
    pub partitions: Partitions,
    /// See [`Transaction::is_outdated`]. Such markers could end a later transaction. So they only wait until the leaders have
    /// [resolved](super::resolution) what is open.
    pub is_outdated: bool,
}

/// The answer to a pending request.
pub type Reply = Result<Identity, TransactionError>;
/// The actions of this coordinator.
pub type Effect<K> = coordinator::Effect<K, Reply, Markers>;

/// What follows when a record is committed.
#[derive(Debug)]
enum OnCommit<K> {
    Nothing,
    Answer(K, Identity),
    Snapshot,
}

/// A transactional id.
#[derive(Debug, Default)]
struct Entry {
    /// The latest state. While its record is being written, the journal has the committed one.
    decided: Option<Transaction>,
    /// The number of the transaction whose markers are being written, and the partitions without one.
    unmarked: Option<(u64, Partitions)>,
    early_commit: EarlyCommit,
    /// Those of the ongoing transaction, and those of the one before it.
    starts: Starts,
    former_starts: Starts,
    /// The ongoing transaction may have lost records. It cannot commit, even if the record of its abort must wait or fails.
    has_lost_records: bool,
}

impl LiveRecords<Change> for BTreeMap<String, Entry> {
    fn after(&self, key: Option<&String>) -> impl Iterator<Item = Change> {
        let first = key.map_or(Bound::Unbounded, |key| Bound::Excluded(key.as_str()));
        let entries = self.range::<str, _>((first, Bound::Unbounded));
        entries.filter_map(|(id, entry)| Some(Change { id: id.clone(), next: Some(entry.decided.clone()?) }))
    }

    fn get(&self, key: &String) -> Option<Change> {
        self.get(key).map(|entry| Change { id: key.clone(), next: entry.decided.clone() })
    }
}

/// Applies a change, and returns the one that undoes it. This is the only place that changes the state.
fn apply(entries: &mut BTreeMap<String, Entry>, Change { id, next }: Change) -> Change {
    let before = match next {
        Some(next) => entries.entry(id.clone()).or_default().decided.replace(next),
        None => entries.get_mut(&id).and_then(|entry| entry.decided.take()),
    };
    Change { id, next: before }
}

/// The coordinator of the transactional ids in one `__transaction_state` partition. `K` identifies a pending request.
#[derive(Debug)]
pub struct Coordinator<K> {
    pub(super) settings: Settings,
    entries: BTreeMap<String, Entry>,
    journal: Journal<Change, OnCommit<K>>,
    timers: Timers,
    held: Held<(Request, K)>,
    effects: VecDeque<Effect<K>>,
    /// Transactions that were aborted because they took too long.
    timed_out: u64,
    stores_last_epochs: bool,
    /// See [`StateMachine::replay_before_loss`].
    is_before_loss: bool,
}

impl<K: Send + 'static> StateMachine for Coordinator<K> {
    type Key = K;
    type Reply = Reply;
    type Action = Markers;

    fn replay(&mut self, key: Bytes, value: Option<Bytes>) -> Result<(), NotARecord> {
        let mut change = Change::decode(key, value)?;
        change.next.iter_mut().for_each(|next| next.is_outdated |= self.is_before_loss);
        self.journal.replay(change, |change| apply(&mut self.entries, change));
        Ok(())
    }

    fn replay_before_loss(&mut self, is_before_loss: bool) {
        self.is_before_loss = is_before_loss;
    }

    fn poll_effect(&mut self) -> Option<Effect<K>> {
        self.effects.pop_front()
    }

    fn committed(&mut self, ticket: u64, at: Offset, now: Now) {
        let Some(Completed { owner, follow_up, .. }) = self.journal.complete(ticket) else { return };
        match follow_up {
            OnCommit::Nothing => {}
            OnCommit::Answer(key, identity) => self.reply(key, Ok(identity)),
            OnCommit::Snapshot => {
                let stable = BTreeSet::new();
                self.effects.extend(self.journal.continue_snapshot(at, &self.entries, &stable, OnCommit::Snapshot));
            }
        }
        if let Some(id) = owner {
            self.follow_up(&id, ticket, now);
            self.release(now, &id);
        }
        self.start_snapshot_if_due();
    }

    fn failed(&mut self, ticket: u64, now: Now) {
        let failed = self.journal.fail(ticket, |change| apply(&mut self.entries, change));
        let Some(Completed { owner, follow_up, .. }) = failed else { return };
        if let Some(id) = owner {
            let state = self.get(&id).map(|stored| stored.state);
            let must_end = state.is_some_and(|state| state == State::Ongoing || state.prepares().is_some());
            if state.is_none() {
                self.entries.remove(&id);
            } else if must_end && !self.timers.is_set(&id) {
                // The time-out or the completion of the transaction must be stored later. No other timer may be set: it
                // would count as the time-out of the next transaction.
                self.timers.set(&id, now.monotonic + RETRY_PAUSE);
            }
            self.fail_held(&id);
        }
        match follow_up {
            OnCommit::Nothing => {}
            OnCommit::Answer(key, _) => self.reply(key, Err(TransactionError::NotAvailable)),
            OnCommit::Snapshot => self.journal.snapshot_failed(),
        }
    }

    fn trimmed(&mut self, is_done: bool) {
        self.journal.trimmed(is_done);
    }

    fn deadline(&self) -> Option<Monotonic> {
        self.timers.deadline().into_iter().chain(self.held.deadline()).min()
    }

    fn tick(&mut self, now: Now) {
        while let Some(id) = self.timers.pop_expired(now.monotonic) {
            if self.journal.is_busy(&id) {
                self.timers.set(&id, now.monotonic + RETRY_PAUSE);
                continue;
            }
            match self.get(&id) {
                Some(stored) if stored.state == State::Ongoing => {
                    let fenced = transitions::fence(stored, None, now.wall);
                    self.timed_out += 1;
                    self.write(&id, Some(fenced), OnCommit::Nothing);
                }
                _ => self.complete_if_marked(now, &id),
            }
        }
        self.refuse_expired(now);
    }
}

impl<K> Coordinator<K> {
    pub fn new(settings: Settings) -> Self {
        Self {
            settings,
            entries: BTreeMap::new(),
            journal: Journal::new(settings.snapshot),
            timers: Timers::default(),
            held: Held::default(),
            effects: VecDeque::new(),
            timed_out: 0,
            stores_last_epochs: false,
            is_before_loss: false,
        }
    }

    /// Decides whether later records contain the last epoch of their producer. That needs level 3 of `chronik.release`.
    pub fn store_last_epochs(&mut self, stores: bool) {
        self.stores_last_epochs = stores;
    }

    /// The stored state of a transactional id.
    pub fn get(&self, id: &str) -> Option<&Transaction> {
        let (id, entry) = self.entries.get_key_value(id)?;
        self.stored(id, entry)
    }

    fn stored<'a>(&'a self, id: &String, entry: &'a Entry) -> Option<&'a Transaction> {
        self.journal.committed(id).map_or(&entry.decided, |committed| &committed.next).as_ref()
    }

    /// All transactional ids.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Transaction)> {
        self.entries.iter().filter_map(|(id, entry)| Some((id.as_str(), self.stored(id, entry)?)))
    }

    /// The partitions of the current transaction. While it is being completed, only those without a marker.
    pub fn partitions(&self, id: &str) -> Option<&Partitions> {
        match &self.entries.get(id)?.unmarked {
            Some((_, unmarked)) => Some(unmarked),
            None => self.get(id).map(|transaction| &transaction.partitions),
        }
    }

    /// The number of transactional ids, with those that are being stored.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub fn timed_out(&self) -> u64 {
        self.timed_out
    }

    /// Whether the next request for this id may need an unused producer id.
    pub fn needs_producer_id(&self, id: &str) -> bool {
        self.get(id).is_none_or(Transaction::needs_producer_id)
    }

    /// Whether a partition belongs to the producer's transaction.
    pub fn verify(&self, id: &str, producer: Identity, topic: &str, partition: i32) -> Result<(), TransactionError> {
        if id.is_empty() {
            return Err(TransactionError::InvalidRequest);
        }
        let current = self.get(id).ok_or(TransactionError::InvalidMapping)?;
        transitions::verify(current, producer, topic, partition)
    }

    /// Markers of a transaction were written, or are not needed because their partitions were deleted. `number` is that of
    /// [`Markers`].
    pub fn markers_written(&mut self, now: Now, id: &str, number: u64, partitions: &Partitions) {
        let Some(entry) = self.entries.get_mut(id) else { return };
        let Some((_, unmarked)) = entry.unmarked.as_mut().filter(|(current, _)| *current == number) else { return };
        partitions.iter().for_each(|(topic, partition)| unmarked.remove(topic, partition));
        self.complete_if_marked(now, id);
    }

    fn complete_if_marked(&mut self, now: Now, id: &str) {
        let Some(entry) = self.entries.get(id) else { return };
        let is_marked = !self.journal.is_busy(id) && entry.unmarked.as_ref().is_some_and(|(_, rest)| rest.is_empty());
        if let Some(stored) = entry.decided.as_ref().filter(|stored| is_marked && stored.state.prepares().is_some()) {
            let complete = transitions::complete(stored, now.wall);
            self.write(id, Some(complete), OnCommit::Nothing);
            self.release(now, id);
        }
    }

    /// Deletes transactional ids that were not used for a long time. Returns their number.
    pub fn expire(&mut self, now: Timestamp) -> usize {
        let horizon = Timestamp(now.0.saturating_sub(self.settings.expiration_ms));
        let is_idle = |state| matches!(state, State::Empty | State::CompleteCommit | State::CompleteAbort);
        let is_old = |(id, entry): (&String, &Entry)| {
            let stored = entry.decided.as_ref().filter(|_| !self.journal.is_busy(id))?;
            (is_idle(stored.state) && stored.updated <= horizon).then(|| id.clone())
        };
        let old: Vec<String> = self.entries.iter().filter_map(is_old).collect();
        old.iter().for_each(|id| self.write(id, None, OnCommit::Nothing));
        old.len()
    }

    fn write(&mut self, id: &str, next: Option<Transaction>, on_commit: OnCommit<K>) {
        self.assert_may_write(id, next.as_ref());
        let mut next =
            next.map(|it| Transaction { is_last_epoch_stored: self.stores_last_epochs && it.last_epoch != -1, ..it });
        if let (Some(next), Some(entry)) = (&mut next, self.entries.get(id))
            && (next.state == State::Ongoing || next.state.prepares().is_some())
        {
            for (topic, starts) in &entry.starts {
                next.starts.entry(topic.clone()).or_default().extend(starts);
            }
        }
        let change = Change { id: id.to_owned(), next };
        let written = self.journal.write(id, vec![change], on_commit, |change| apply(&mut self.entries, change));
        self.effects.push_back(written);
    }

    fn start_snapshot_if_due(&mut self) {
        if self.journal.is_snapshot_due() {
            let stable = BTreeSet::new();
            self.effects.push_back(self.journal.begin_snapshot(&self.entries, &stable, OnCommit::Snapshot));
        }
    }

    /// Starts what the new state of a transactional id requires: markers, or a time-out.
    fn follow_up(&mut self, id: &str, number: u64, now: Now) {
        let Some(stored) = self.get(id).cloned() else {
            self.timers.cancel(id);
            self.entries.remove(id);
            return;
        };
        match stored.state {
            State::Ongoing => {
                if self.entries.get_mut(id).is_some_and(|entry| entry.unmarked.take().is_some()) {
                    // The record that completes the previous transaction has failed. This one replaces it.
                    self.timers.cancel(id);
                }
                let age = Duration::from_millis(now.wall.0.saturating_sub(stored.started.0).max(0).unsigned_abs());
                let timeout = Duration::from_millis(stored.timeout_ms.max(0).unsigned_abs().into());
                if !self.timers.is_set(id) {
                    self.timers.set(id, now.monotonic + timeout.saturating_sub(age));
                }
            }
            State::PrepareCommit | State::PrepareAbort => {
                self.timers.cancel(id);
                let partitions = stored.partitions.clone();
                if let Some(entry) = self.entries.get_mut(id) {
                    entry.unmarked = Some((number, partitions.clone()));
                    entry.has_lost_records = false;
                    (entry.starts, entry.former_starts) = (Starts::new(), stored.starts.clone());
                }
                if let (false, Some(decision)) = (partitions.is_empty(), stored.state.prepares()) {
                    let producer = Identity { producer: stored.producer, epoch: stored.epoch };
                    let (id, client_version, started) = (id.to_owned(), stored.client_version, stored.started);
                    let is_outdated = stored.is_outdated;
                    let markers =
                        Markers { id, number, producer, decision, client_version, started, partitions, is_outdated };
                    self.effects.push_back(Effect::Act(markers));
                }
                self.complete_if_marked(now, id);
            }
            State::Empty | State::CompleteCommit | State::CompleteAbort => {
                self.timers.cancel(id);
                if let Some(entry) = self.entries.get_mut(id) {
                    entry.unmarked = None;
                }
            }
        }
    }

    /// Completes the replay of the log: continues transactions that were being completed.
    pub fn loaded(&mut self, now: Now) {
        let ids: Vec<String> = self.entries.keys().cloned().collect();
        // Each number identifies a transaction, so a later ticket must not repeat it.
        for id in ids {
            let number = self.journal.skip_ticket();
            self.follow_up(&id, number, now);
        }
        self.start_snapshot_if_due();
    }

    fn reply(&mut self, key: K, reply: Reply) {
        self.effects.push_back(Effect::Reply { key, reply });
    }
}
