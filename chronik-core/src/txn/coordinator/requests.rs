//! The requests that change a transactional id: InitProducerId, AddPartitionsToTxn and EndTxn.
//!
//! **Held requests.** A request cannot be decided while a record of its id is being stored, or while the markers of the previous
//! transaction are being written. It is held, and decided as soon as that is done. Later requests of the id are held after it.
//! It is refused as concurrent only at the limits of [`crate::txn::held`], because clients pause before they retry.
//!
//! **Additions do not wait for records.** The record that adds partitions may directly follow a pending one that completes the
//! previous transaction or adds other partitions, so that they are committed together. It contains the whole state, which is
//! also valid if the record before it fails. All other answers are based on the committed state.

use super::{Coordinator, OnCommit, Reply};
use crate::ids::ProducerId;
use crate::time::{Now, Timestamp};
use crate::txn::state::{Decision, Partitions, State, Transaction};
use crate::txn::transitions::{self, EPOCH_PER_TRANSACTION, Identity, Next, TransactionError};

/// A client's request to end its transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EndRequest {
    pub producer: Identity,
    pub decision: Decision,
    /// The client's level of `transaction.version`.
    pub client_version: i16,
}

#[derive(Debug)]
pub(super) enum Request {
    Initialise { timeout_ms: i32, expected: Option<Identity>, fresh: Option<ProducerId> },
    Add { producer: Identity, partitions: Partitions, client_version: i16 },
    End { request: EndRequest, fresh: Option<ProducerId> },
    StoreStarts { producer: Identity },
}

/// What is done with a request now.
enum Step {
    Reply(Reply),
    /// Store this state, and then send this answer.
    Store(Transaction, Identity),
    /// Store this state, which aborts the transaction of the former producer. The request waits until that is complete.
    Abort(Transaction),
    /// This producer commits without an open transaction: see [`crate::txn::early_commits`].
    EarlyCommit(Identity),
    Wait,
}

impl Request {
    /// With V1, a request to end a transaction does not say which one. A late copy that is held could end the next one.
    fn may_be_held(&self) -> bool {
        !matches!(self, Request::End { request, .. } if request.client_version < EPOCH_PER_TRANSACTION)
    }

    /// The result of the request in this state. `None` is an id that does not exist.
    fn next(&self, current: Option<&Transaction>, now: Timestamp) -> Result<Next, TransactionError> {
        let existing = current.ok_or(TransactionError::InvalidMapping);
        match *self {
            Request::Initialise { timeout_ms, expected, fresh } => {
                let new = fresh.map(|fresh| Transaction::new(fresh, timeout_ms));
                let current = current.or(new.as_ref()).ok_or(TransactionError::NotAvailable)?;
                transitions::initialise(current, expected, timeout_ms, fresh, now).map(Next::Store)
            }
            Request::Add { producer, ref partitions, client_version } => {
                transitions::add(existing?, producer, partitions, client_version, now)
            }
            Request::StoreStarts { producer } => transitions::repeat(existing?, producer).map(Next::Store),
            Request::End { request: EndRequest { producer, decision, client_version }, fresh } => {
                match client_version >= EPOCH_PER_TRANSACTION {
                    true => transitions::end_v2(existing?, producer, decision, fresh, now),
                    false => transitions::end_v1(existing?, producer, decision, now),
                }
            }
        }
    }

    /// The answer when `next` is stored.
    fn answer(&self, next: &Transaction, now: Timestamp) -> Identity {
        match self {
            Request::Initialise { .. } => transitions::answer_to_initialise(next),
            Request::Add { producer, .. } | Request::StoreStarts { producer } => *producer,
            Request::End { .. } => transitions::answer_to_end(next, now),
        }
    }
}

impl<K> Coordinator<K> {
    /// Initialises the producer of a transactional id (InitProducerId). `expected` is the producer's previous identity, if it
    /// continues after an error. `fresh`: see [`Coordinator::needs_producer_id`].
    pub fn initialise(
        &mut self,
        now: Now,
        id: &str,
        timeout_ms: i32,
        expected: Option<Identity>,
        fresh: Option<ProducerId>,
        key: K,
    ) {
        if !id.is_empty() && !(1..=self.settings.timeout_ms_max).contains(&timeout_ms) {
            return self.reply(key, Err(TransactionError::InvalidTimeout));
        }
        self.submit(now, id, Request::Initialise { timeout_ms, expected, fresh }, key);
    }

    /// Adds partitions to the transaction of a producer (AddPartitionsToTxn, AddOffsetsToTxn).
    pub fn add(&mut self, now: Now, id: &str, producer: Identity, partitions: Partitions, client_version: i16, key: K) {
        self.submit(now, id, Request::Add { producer, partitions, client_version }, key);
    }

    /// Ends the transaction of a producer (EndTxn). `fresh`: see [`Coordinator::needs_producer_id`].
    pub fn end(&mut self, now: Now, id: &str, request: EndRequest, fresh: Option<ProducerId>, key: K) {
        self.submit(now, id, Request::End { request, fresh }, key);
    }

    /// Stores the [recorded starts](Coordinator::record_partition_start) of the ongoing transaction now.
    pub fn store_starts(&mut self, now: Now, id: &str, producer: Identity, key: K) {
        self.submit(now, id, Request::StoreStarts { producer }, key);
    }

    fn submit(&mut self, now: Now, id: &str, request: Request, key: K) {
        if id.is_empty() {
            return self.reply(key, Err(TransactionError::InvalidRequest));
        }
        let may_be_held = request.may_be_held();
        let step = match may_be_held && self.held.first(id).is_some() {
            true => Step::Wait,
            false => self.decide(now.wall, id, &request),
        };
        match step {
            Step::Reply(reply) => return self.reply(key, reply),
            Step::EarlyCommit(producer) => return self.refuse_early_commit(now, id, producer, key),
            Step::Store(next, answer) => return self.write(id, Some(next), OnCommit::Answer(key, answer)),
            Step::Abort(next) => self.write(id, Some(next), OnCommit::Nothing),
            Step::Wait if may_be_held => {}
            Step::Wait => return self.reply(key, Err(TransactionError::Concurrent)),
        }
        if let Err((_, key)) = self.held.push(now.monotonic, id, (request, key)) {
            self.reply(key, Err(TransactionError::Concurrent));
        }
    }

    /// Decides the held requests of an id, up to the first one that must wait longer.
    pub(super) fn release(&mut self, now: Now, id: &str) {
        while let Some((request, _)) = self.held.first(id) {
            match self.decide(now.wall, id, request) {
                Step::Reply(reply) => {
                    let Some((_, key)) = self.held.pop(id) else { return };
                    self.reply(key, reply);
                }
                Step::EarlyCommit(producer) => {
                    let Some((_, key)) = self.held.pop(id) else { return };
                    self.refuse_early_commit(now, id, producer, key);
                }
                Step::Store(next, answer) => {
                    let Some((_, key)) = self.held.pop(id) else { return };
                    self.write(id, Some(next), OnCommit::Answer(key, answer));
                }
                Step::Abort(next) => return self.write(id, Some(next), OnCommit::Nothing),
                Step::Wait => return,
            }
        }
    }

    fn refuse_early_commit(&mut self, now: Now, id: &str, producer: Identity, key: K) {
        let error = self.entries.get_mut(id).map(|entry| entry.early_commit.refuse(producer, now.monotonic));
        self.reply(key, Err(error.unwrap_or(TransactionError::InvalidState)));
    }

    /// A record of this id was not stored. Its held requests fail too, and their clients look up the coordinator again.
    pub(super) fn fail_held(&mut self, id: &str) {
        while let Some((_, key)) = self.held.pop(id) {
            self.reply(key, Err(TransactionError::NotAvailable));
        }
    }

    /// Refuses the requests that were held for too long.
    pub(super) fn refuse_expired(&mut self, now: Now) {
        while let Some((id, (_, key))) = self.held.pop_expired(now.monotonic) {
            self.reply(key, Err(TransactionError::Concurrent));
            self.release(now, &id);
        }
    }

    fn decide(&self, now: Timestamp, id: &str, request: &Request) -> Step {
        let entry = self.entries.get(id);
        let latest = entry.and_then(|entry| entry.decided.as_ref());
        let next = request.next(latest, now);
        if self.journal.is_busy(id) {
            let can_follow = |latest: &Transaction| {
                matches!(latest.state, State::Ongoing | State::CompleteCommit | State::CompleteAbort)
            };
            return match (request, next) {
                (Request::Add { producer, .. } | Request::StoreStarts { producer }, Ok(Next::Store(next)))
                    if latest.is_some_and(can_follow) =>
                {
                    Step::Store(next, *producer)
                }
                // The pending record may fail, and the producer may already use an identity that is still being stored.
                _ => Step::Wait,
            };
        }
        if let Some(lost) = latest.filter(|_| entry.is_some_and(|entry| entry.has_lost_records)) {
            return Step::Abort(transitions::fence(lost, None, now));
        }
        match (request, next) {
            (_, Err(TransactionError::Concurrent)) => Step::Wait,
            (Request::End { request, .. }, Err(TransactionError::InvalidState))
                if request.decision == Decision::Commit && request.client_version >= EPOCH_PER_TRANSACTION =>
            {
                Step::EarlyCommit(request.producer)
            }
            (_, Err(error)) => Step::Reply(Err(error)),
            (_, Ok(Next::Done(identity))) => Step::Reply(Ok(identity)),
            (Request::Initialise { .. }, Ok(Next::Store(next))) if next.state == State::PrepareAbort => {
                Step::Abort(next)
            }
            (_, Ok(Next::Store(next))) => {
                let answer = request.answer(&next, now);
                Step::Store(next, answer)
            }
        }
    }
}
