//! The decisions about a single transactional id. Each function gets its current state and returns the next one, which
//! takes effect when it is stored. They follow Kafka's `TransactionCoordinator`, including its errors and the order of its
//! checks.
//!
//! **While the markers of a transaction are being written, the next one cannot begin or end.** A client with transactions V2
//! already uses the identity that follows, which may be a new producer id. So requests are found concurrent before
//! identities are compared, and the coordinator decides them again later.

use super::state::{Decision, EPOCH_MAX, Partitions, Starts, State, Transaction, is_exhausted};
use crate::ids::ProducerId;
use crate::time::Timestamp;

/// The client's level of `transaction.version` from which on each transaction ends with a new epoch.
pub const EPOCH_PER_TRANSACTION: i16 = 2;

/// A producer id and its epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Identity {
    pub producer: ProducerId,
    pub epoch: i16,
}

impl Identity {
    pub const NONE: Identity = Identity { producer: ProducerId::NONE, epoch: -1 };

    fn of(transaction: &Transaction) -> Self {
        Self { producer: transaction.producer, epoch: transaction.epoch }
    }
}

/// Why a request is refused. Each variant corresponds to one of Kafka's error codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransactionError {
    #[error("the transactional id is not valid")]
    InvalidRequest,
    #[error("the transaction's time-out is not in the allowed range")]
    InvalidTimeout,
    /// The request can be repeated soon.
    #[error("the previous change of this transactional id is not complete yet")]
    Concurrent,
    #[error("another producer uses this transactional id now")]
    Fenced,
    #[error("the producer id does not belong to this transactional id")]
    InvalidMapping,
    #[error("the transaction is in another state")]
    InvalidState,
    #[error("the partition was not added to the transaction")]
    NotAdded,
    #[error("there is no such transactional id")]
    NotFound,
    #[error("the coordinator cannot store records now")]
    NotAvailable,
}

/// What to do with a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Next {
    /// Store this state.
    Store(Transaction),
    /// The request was carried out before.
    Done(Identity),
}

/// Initialises a producer, which fences earlier ones. `fresh` is an unused producer id, which is needed if the epochs are
/// used up, or if the state is outdated.
pub fn initialise(
    current: &Transaction,
    expected: Option<Identity>,
    timeout_ms: i32,
    fresh: Option<ProducerId>,
    now: Timestamp,
) -> Result<Transaction, TransactionError> {
    check_completed(current)?;
    let is_expected = |expected: Identity| {
        current.epoch == -1
            || expected.producer == current.producer
            // A repeated request whose response was lost. The producer got a new id.
            || (expected.producer == current.previous_producer && is_exhausted(expected.epoch))
    };
    // The lost records may have fenced any producer that still runs.
    if !expected.is_none_or(|expected| is_expected(expected) && !current.is_outdated) {
        return Err(TransactionError::Fenced);
    }
    if current.state == State::Ongoing {
        // The current transaction is aborted first, with an epoch that no producer gets.
        return Ok(fence(current, fresh, now));
    }
    if current.is_outdated {
        let new = Transaction::new(fresh.ok_or(TransactionError::NotAvailable)?, timeout_ms);
        return initialise(&new, None, timeout_ms, None, now);
    }
    let next = Transaction {
        previous_producer: current.producer,
        timeout_ms,
        state: State::Empty,
        partitions: Partitions::default(),
        starts: Starts::new(),
        started: Timestamp::NONE,
        updated: now,
        ..current.clone()
    };
    let asked = expected.map(|expected| expected.epoch);
    // A repeated request. If another producer had taken over, the last epoch would be unknown.
    if asked == Some(current.last_epoch) && (0..EPOCH_MAX).contains(&current.epoch) {
        return Ok(Transaction { previous_producer: current.previous_producer, ..next });
    }
    if current.is_exhausted() {
        if asked.is_some_and(|asked| asked != current.epoch) {
            return Err(TransactionError::Fenced);
        }
        let producer = fresh.ok_or(TransactionError::NotAvailable)?;
        let last_epoch = if asked.is_some() { current.epoch } else { -1 };
        return Ok(Transaction { producer, epoch: 0, last_epoch, ..next });
    }
    match asked {
        None => Ok(Transaction { epoch: current.epoch + 1, last_epoch: -1, ..next }),
        Some(asked) if current.epoch == -1 || asked == current.epoch => {
            Ok(Transaction { epoch: current.epoch + 1, last_epoch: current.epoch, ..next })
        }
        Some(_) => Err(TransactionError::Fenced),
    }
}

/// Aborts an ongoing transaction without its producer, which is fenced: the transaction took too long, or another
/// producer takes over. If the epochs are used up and there is no `fresh` producer id, the next producer gets one when it is
/// initialised.
pub fn fence(current: &Transaction, fresh: Option<ProducerId>, now: Timestamp) -> Transaction {
    if current.client_version >= EPOCH_PER_TRANSACTION {
        let next_producer = fresh.filter(|_| current.is_exhausted()).unwrap_or(ProducerId::NONE);
        return prepare(current, Decision::Abort, next_producer, now);
    }
    Transaction {
        state: State::PrepareAbort,
        previous_producer: current.producer,
        next_producer: ProducerId::NONE,
        epoch: current.epoch.saturating_add(1),
        last_epoch: -1,
        updated: now,
        ..current.clone()
    }
}

/// Whether all markers of the previous transaction are written.
fn check_completed(current: &Transaction) -> Result<(), TransactionError> {
    if current.state.prepares().is_some() { Err(TransactionError::Concurrent) } else { Ok(()) }
}

fn check_producer(current: &Transaction, sent: Identity) -> Result<(), TransactionError> {
    if sent.producer != current.producer {
        Err(TransactionError::InvalidMapping)
    } else if sent.epoch != current.epoch || current.is_outdated {
        Err(TransactionError::Fenced)
    } else {
        Ok(())
    }
}

/// Adds partitions to the transaction, and begins it if necessary.
pub fn add(
    current: &Transaction,
    sent: Identity,
    added: &Partitions,
    client_version: i16,
    now: Timestamp,
) -> Result<Next, TransactionError> {
    check_completed(current)?;
    check_producer(current, sent)?;
    let is_ongoing = current.state == State::Ongoing;
    if is_ongoing && current.partitions.contains_all(added) {
        return Ok(Next::Done(sent));
    }
    let mut partitions = current.partitions.clone();
    added.iter().for_each(|(topic, partition)| partitions.insert(topic, partition));
    Ok(Next::Store(Transaction {
        state: State::Ongoing,
        previous_producer: current.producer,
        partitions,
        starts: if is_ongoing { current.starts.clone() } else { Starts::new() },
        started: if is_ongoing { current.started } else { now },
        updated: now,
        client_version,
        ..current.clone()
    }))
}

/// Whether the partition belongs to the producer's ongoing transaction. Only clients with V1 need this. Their identity does
/// not change with a transaction, so a wrong one is final.
pub fn verify(current: &Transaction, sent: Identity, topic: &str, partition: i32) -> Result<(), TransactionError> {
    check_producer(current, sent)?;
    check_completed(current)?;
    if current.partitions.contains(topic, partition) { Ok(()) } else { Err(TransactionError::NotAdded) }
}

/// The state of the producer's ongoing transaction, to be stored again.
pub fn repeat(current: &Transaction, sent: Identity) -> Result<Transaction, TransactionError> {
    check_producer(current, sent)?;
    check_completed(current)?;
    if current.state == State::Ongoing { Ok(current.clone()) } else { Err(TransactionError::NotAdded) }
}

/// Ends the transaction of a client with V1, whose identity stays the same.
pub fn end_v1(
    current: &Transaction,
    sent: Identity,
    decision: Decision,
    now: Timestamp,
) -> Result<Next, TransactionError> {
    check_producer(current, sent)?;
    check_completed(current)?;
    match (current.state, decision) {
        (State::Ongoing, _) => Ok(Next::Store(Transaction {
            state: preparing(decision),
            previous_producer: current.producer,
            next_producer: ProducerId::NONE,
            updated: now,
            client_version: 0,
            ..current.clone()
        })),
        (State::CompleteCommit, Decision::Commit) | (State::CompleteAbort, Decision::Abort) => {
            Ok(Next::Done(Identity::NONE))
        }
        _ => Err(TransactionError::InvalidState),
    }
}

/// Ends the transaction of a client with V2, with a new epoch. The same request with the epoch before the last one is a
/// repeated one, and gets the same answer. `fresh` is an unused producer id, which is needed if the epochs are used up.
///
/// A transaction without partitions can be aborted, because its client may not know whether its first batch has arrived.
pub fn end_v2(
    current: &Transaction,
    sent: Identity,
    decision: Decision,
    fresh: Option<ProducerId>,
    now: Timestamp,
) -> Result<Next, TransactionError> {
    if current.is_outdated {
        return Err(TransactionError::Fenced);
    }
    check_completed(current)?;
    let has_new_id = current.previous_producer == sent.producer && sent.epoch == EPOCH_MAX - 1 && current.epoch == 0;
    let follows_sent = has_new_id || (sent.epoch < EPOCH_MAX && current.epoch == sent.epoch + 1);
    if current.producer != sent.producer && !has_new_id {
        return Err(TransactionError::InvalidMapping);
    }
    let ended = match current.state {
        State::CompleteCommit => Some(Decision::Commit),
        State::CompleteAbort => Some(Decision::Abort),
        _ => None,
    };
    if let (true, Some(ended)) = (follows_sent, ended) {
        return match decision {
            _ if decision == ended => Ok(Next::Done(Identity::of(current))),
            // Clients repeat a request with the same decision. So the coordinator has aborted the transaction: it took too
            // long, or another producer has taken over.
            Decision::Commit => Err(TransactionError::Fenced),
            Decision::Abort => Err(TransactionError::InvalidState),
        };
    }
    if sent.epoch != current.epoch {
        return Err(TransactionError::Fenced);
    }
    if current.state != State::Ongoing && decision == Decision::Commit {
        return Err(TransactionError::InvalidState);
    }
    let next_producer =
        if current.is_exhausted() { fresh.ok_or(TransactionError::NotAvailable)? } else { ProducerId::NONE };
    Ok(Next::Store(prepare(current, decision, next_producer, now)))
}

fn preparing(decision: Decision) -> State {
    match decision {
        Decision::Commit => State::PrepareCommit,
        Decision::Abort => State::PrepareAbort,
    }
}

/// The decision to end a transaction with a new epoch. `next_producer` replaces the producer id afterwards.
fn prepare(current: &Transaction, decision: Decision, next_producer: ProducerId, now: Timestamp) -> Transaction {
    Transaction {
        state: preparing(decision),
        previous_producer: current.producer,
        next_producer,
        epoch: current.epoch.saturating_add(1),
        last_epoch: current.epoch,
        started: if current.state == State::Ongoing { current.started } else { now },
        updated: now,
        client_version: EPOCH_PER_TRANSACTION,
        ..current.clone()
    }
}

/// All markers are written. If the epochs are used up, the producer gets its new id.
pub fn complete(current: &Transaction, now: Timestamp) -> Transaction {
    let has_next = current.client_version >= EPOCH_PER_TRANSACTION && current.next_producer != ProducerId::NONE;
    Transaction {
        state: match current.state {
            State::PrepareCommit => State::CompleteCommit,
            _ => State::CompleteAbort,
        },
        previous_producer: current.producer,
        producer: if has_next { current.next_producer } else { current.producer },
        epoch: if has_next { 0 } else { current.epoch },
        next_producer: ProducerId::NONE,
        partitions: Partitions::default(),
        updated: now,
        ..current.clone()
    }
}

/// The answer to the client whose transaction is being completed.
pub fn answer_to_end(prepared: &Transaction, now: Timestamp) -> Identity {
    if prepared.client_version >= EPOCH_PER_TRANSACTION {
        Identity::of(&complete(prepared, now))
    } else {
        Identity::NONE
    }
}

/// The answer to the client whose producer was initialised.
pub fn answer_to_initialise(stored: &Transaction) -> Identity {
    Identity::of(stored)
}
