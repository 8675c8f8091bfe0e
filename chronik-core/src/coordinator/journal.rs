//! The pending writes of a coordinator, and the size of its log.
//!
//! A state machine writes changes of records ([`Journal::write`]) and applies them at once, so that its next decision is
//! based on them. Each application returns the change that undoes it. The journal keeps that until the write is committed. If the write
//! fails, the journal undoes it, and the state is the committed one again.
//!
//! **Committed values.** Clients must not see a value that may still be undone. [`Journal::committed`] returns the committed
//! value of a record that has pending writes.
//!
//! **Order.** Tickets increase in the order of the log. Writes are committed in this order, but a single one may be refused
//! before earlier ones are committed.

use super::snapshot::{Settings, Snapshot};
use super::{Effect, RawRecord};
use std::collections::{BTreeMap, VecDeque};

/// Maximum bytes of records that one command may store atomically. A batch is written and read as a unit.
pub const COMMAND_BYTES_MAX: u64 = 16 << 20;
/// Maximum bytes of any batch. Replication sends a batch as one frame of at most 128 MiB. Only a single record can exceed
/// [`COMMAND_BYTES_MAX`], for example one that an earlier release has accepted.
pub const APPEND_BYTES_MAX: usize = 120 << 20;
/// Maximum bytes of records in a batch that does not need to be atomic. Small enough to be held in memory twice for a
/// short time.
pub const BATCH_BYTES: u64 = 1 << 20;
/// Bytes that the header of a batch adds to the log.
const BATCH_WEIGHT: u64 = 61;

/// A change of a record: its new value, or its deletion.
pub trait Change: Sized {
    /// Identifies the record.
    type Key: Clone + Ord;

    fn key(&self) -> Self::Key;

    fn is_deletion(&self) -> bool;

    /// The approximate size of the record in the log, without encoding it.
    fn weight_bytes(&self) -> u64;

    fn encode(&self) -> RawRecord;

    /// The deletion of a record that never existed. It fills a batch that would be empty, which a log refuses.
    fn filler() -> Self;
}

/// A pending write. `F` is what follows when it is committed or has failed.
#[derive(Debug)]
struct InFlight<K, F> {
    /// The group or transactional id that it belongs to; `None` for a snapshot or a marker.
    owner: Option<String>,
    /// The changed records, and whether they are deleted.
    changed: Vec<(K, bool)>,
    follow_up: F,
}

/// A write that is committed or has failed.
#[derive(Debug)]
pub struct Completed<K, F> {
    pub owner: Option<String>,
    /// The changed records, and whether they are deleted.
    pub changed: Vec<(K, bool)>,
    pub follow_up: F,
}

/// A change that was applied, and the one that undoes it.
#[derive(Debug)]
pub struct Applied<C> {
    pub change: C,
    pub undo: C,
}

/// What the log and the journal need of a change.
struct Written<K> {
    key: K,
    is_deletion: bool,
    weight_bytes: u64,
    record: RawRecord,
}

impl<K> Written<K> {
    fn of(change: &impl Change<Key = K>) -> Self {
        Self {
            key: change.key(),
            is_deletion: change.is_deletion(),
            weight_bytes: change.weight_bytes(),
            record: change.encode(),
        }
    }
}

/// See the module's documentation.
#[derive(Debug)]
pub struct Journal<C: Change, F> {
    in_flight: BTreeMap<u64, InFlight<C::Key, F>>,
    next_ticket: u64,
    /// For each record with pending writes, in their order: the ticket, and the change that undoes the write.
    undo: BTreeMap<C::Key, VecDeque<(u64, C)>>,
    /// The number of pending writes of each owner.
    busy: BTreeMap<String, usize>,
    /// Approximate bytes of the log since it was last trimmed, and of its live records.
    pub(super) log_bytes: u64,
    pub(super) live_bytes: u64,
    live_records: usize,
    pub(super) snapshot: Option<Snapshot<C::Key>>,
    /// After a failed snapshot, the log must reach this size before the next attempt.
    pub(super) not_below_bytes: u64,
    pub(super) settings: Settings,
}

impl<C: Change, F> Journal<C, F> {
    pub fn new(settings: Settings) -> Self {
        Self {
            in_flight: BTreeMap::new(),
            next_ticket: 0,
            undo: BTreeMap::new(),
            busy: BTreeMap::new(),
            log_bytes: 0,
            live_bytes: 0,
            live_records: 0,
            snapshot: None,
            not_below_bytes: 0,
            settings,
        }
    }

    /// Whether a group or transactional id has pending writes.
    pub fn is_busy(&self, owner: &str) -> bool {
        self.busy.contains_key(owner)
    }

    /// The number of live records.
    pub fn live_records(&self) -> usize {
        self.live_records
    }

    /// Approximate bytes of the log since it was last trimmed, and of its live records.
    pub fn bytes(&self) -> (u64, u64) {
        (self.log_bytes, self.live_bytes)
    }

    /// What follows the pending writes.
    pub fn follow_ups(&self) -> impl Iterator<Item = &F> {
        self.in_flight.values().map(|in_flight| &in_flight.follow_up)
    }

    /// The ticket of the first pending write.
    pub fn first_pending(&self) -> Option<u64> {
        self.in_flight.first_key_value().map(|(ticket, _)| *ticket)
    }

    /// The ticket of the last write.
    pub fn last_ticket(&self) -> u64 {
        self.next_ticket.saturating_sub(1)
    }

    /// Returns a ticket that no write will have.
    pub fn skip_ticket(&mut self) -> u64 {
        self.next_ticket += 1;
        self.next_ticket - 1
    }

    /// The committed value of a record with pending writes, as the change that restores it.
    pub fn committed(&self, key: &C::Key) -> Option<&C> {
        self.undo.get(key)?.front().map(|(_, undo)| undo)
    }

    /// The committed values of all records with pending writes that belong to an owner.
    pub fn committed_of<'a>(&'a self, owner: &'a str) -> impl Iterator<Item = &'a C> {
        let owned = self.in_flight.values().filter(move |in_flight| in_flight.owner.as_deref() == Some(owner));
        owned.flat_map(|in_flight| &in_flight.changed).filter_map(|(key, _)| self.committed(key))
    }

    /// Reserves a ticket for a write whose changes take effect only when it is committed, or that has none.
    pub fn enqueue(&mut self, owner: Option<&str>, weight_bytes: u64, follow_up: F) -> u64 {
        let ticket = self.next_ticket;
        self.next_ticket += 1;
        self.log_bytes += BATCH_WEIGHT + weight_bytes;
        if let Some(owner) = owner {
            match self.busy.get_mut(owner) {
                Some(writes) => *writes += 1,
                None => drop(self.busy.insert(owner.to_owned(), 1)),
            }
        }
        let owner = owner.map(str::to_owned);
        self.in_flight.insert(ticket, InFlight { owner, changed: Vec::new(), follow_up });
        ticket
    }

    /// Writes changes as one batch, and applies them. `apply` returns the change that undoes its argument.
    pub fn write<K, R, A>(
        &mut self,
        owner: &str,
        changes: Vec<C>,
        follow_up: F,
        mut apply: impl FnMut(C) -> C,
    ) -> Effect<K, R, A> {
        let written = changes.into_iter().map(|change| (Written::of(&change), apply(change))).collect();
        self.append(owner, written, follow_up)
    }

    /// Like [`Journal::write`], for changes that were applied before.
    pub fn write_applied<K, R, A>(&mut self, owner: &str, applied: Vec<Applied<C>>, follow_up: F) -> Effect<K, R, A> {
        let written = applied.into_iter().map(|applied| (Written::of(&applied.change), applied.undo)).collect();
        self.append(owner, written, follow_up)
    }

    fn append<K, R, A>(&mut self, owner: &str, written: Vec<(Written<C::Key>, C)>, follow_up: F) -> Effect<K, R, A> {
        let ticket =
            self.enqueue(Some(owner), written.iter().map(|(written, _)| written.weight_bytes).sum(), follow_up);
        let (mut records, mut changed) = (Vec::with_capacity(written.len()), Vec::with_capacity(written.len()));
        for (Written { key, is_deletion, weight_bytes, record }, undo) in written {
            self.count(is_deletion, weight_bytes, &undo);
            self.undo.entry(key.clone()).or_default().push_back((ticket, undo));
            changed.push((key, is_deletion));
            records.push(record);
        }
        if let Some(in_flight) = self.in_flight.get_mut(&ticket) {
            in_flight.changed = changed;
        }
        Effect::Write { ticket, records }
    }

    /// Like [`Journal::write`], but uses several batches if necessary. `follow_up` follows the last one, and `F::default` the
    /// others.
    pub fn write_in_parts<K, R, A>(
        &mut self,
        owner: &str,
        changes: Vec<C>,
        follow_up: F,
        mut apply: impl FnMut(C) -> C,
    ) -> Vec<Effect<K, R, A>>
    where
        F: Default,
    {
        let (mut effects, mut part, mut bytes) = (Vec::new(), Vec::new(), 0);
        for change in changes {
            let weight = change.weight_bytes();
            if bytes + weight > BATCH_BYTES && !part.is_empty() {
                effects.push(self.write(owner, std::mem::take(&mut part), F::default(), &mut apply));
                bytes = 0;
            }
            bytes += weight;
            part.push(change);
        }
        effects.push(self.write(owner, part, follow_up, apply));
        effects
    }

    /// Applies a change that is committed: one that was read from the log, or one that takes effect by another record.
    /// Pending writes of the same record are later than it in the log.
    pub fn settle(&mut self, change: C, mut apply: impl FnMut(C) -> C) {
        if !self.undo.is_empty()
            && let Some((_, undo)) = self.undo.get_mut(&change.key()).and_then(VecDeque::front_mut)
        {
            *undo = change;
            return;
        }
        self.apply(change, &mut apply);
    }

    /// Like [`Journal::settle`], for a record that was read from the log.
    pub fn replay(&mut self, change: C, apply: impl FnMut(C) -> C) {
        self.replayed(&change);
        self.settle(change, apply);
    }

    /// Counts a record that was read from the log.
    pub fn replayed(&mut self, change: &C) {
        self.log_bytes += BATCH_WEIGHT + change.weight_bytes();
    }

    /// A write is committed.
    pub fn complete(&mut self, ticket: u64) -> Option<Completed<C::Key, F>> {
        let completed = self.take(ticket)?;
        for (key, _) in &completed.changed {
            let removed = self.remove_undo(key, |writes| writes.iter().position(|(written, _)| *written == ticket));
            debug_assert!(removed.is_some(), "a change of write {ticket} could not have been undone");
        }
        self.assert_invariants();
        Some(completed)
    }

    /// A write was not stored, or it is unknown whether it was. Undoes its changes.
    pub fn fail(&mut self, ticket: u64, mut apply: impl FnMut(C) -> C) -> Option<Completed<C::Key, F>> {
        let completed = self.take(ticket)?;
        for (key, _) in completed.changed.iter().rev() {
            if let Some(undo) = self.take_undo(key, ticket) {
                self.apply(undo, &mut apply);
            }
        }
        self.assert_invariants();
        Some(completed)
    }

    /// Only pending writes make an owner busy, or hide the value of a record.
    fn assert_invariants(&self) {
        let (writes, owners, records) = (self.in_flight.len(), self.busy.len(), self.undo.len());
        debug_assert!(owners <= writes, "{owners} owners are busy with {writes} pending writes");
        debug_assert!(writes > 0 || records == 0, "{records} records can be undone without a pending write");
    }

    /// Removes the undo information of a failed write. Returns the change that undoes it, unless the record was written
    /// again: then a failure of the next write leads to the value before both.
    fn take_undo(&mut self, key: &C::Key, ticket: u64) -> Option<C> {
        // A batch may change a record twice. The last change is undone first.
        let last = |writes: &VecDeque<(u64, C)>| writes.iter().rposition(|(written, _)| *written == ticket);
        let (at, undo) = self.remove_undo(key, last)?;
        match self.undo.get_mut(key).and_then(|writes| writes.get_mut(at)) {
            Some((_, next)) => {
                *next = undo;
                None
            }
            None => Some(undo),
        }
    }

    fn remove_undo(
        &mut self,
        key: &C::Key,
        which: impl Fn(&VecDeque<(u64, C)>) -> Option<usize>,
    ) -> Option<(usize, C)> {
        let writes = self.undo.get_mut(key)?;
        let at = which(writes)?;
        let (_, undo) = writes.remove(at)?;
        if writes.is_empty() {
            self.undo.remove(key);
        }
        Some((at, undo))
    }

    fn take(&mut self, ticket: u64) -> Option<Completed<C::Key, F>> {
        let InFlight { owner, changed, follow_up } = self.in_flight.remove(&ticket)?;
        if let Some(owner) = &owner
            && let Some(writes) = self.busy.get_mut(owner)
        {
            *writes -= 1;
            if *writes == 0 {
                self.busy.remove(owner);
            }
        }
        Some(Completed { owner, changed, follow_up })
    }

    fn apply(&mut self, change: C, apply: &mut impl FnMut(C) -> C) -> C {
        let (is_deletion, weight_bytes) = (change.is_deletion(), change.weight_bytes());
        let undo = apply(change);
        self.count(is_deletion, weight_bytes, &undo);
        undo
    }

    /// Counts a change that was applied, and the value that it has replaced.
    fn count(&mut self, is_deletion: bool, weight_bytes: u64, undo: &C) {
        if !is_deletion {
            self.live_bytes += weight_bytes;
            self.live_records += 1;
        }
        if !undo.is_deletion() {
            self.live_bytes = self.live_bytes.saturating_sub(undo.weight_bytes());
            self.live_records = self.live_records.saturating_sub(1);
        }
    }
}
