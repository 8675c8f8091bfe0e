//! Coordinators: state machines whose state is stored in a partition of an internal topic. A driver outside this crate
//! runs them all in the same way.
//!
//! 1. The driver reads the partition and passes each record to [`StateMachine::replay`].
//! 2. Commands change the state machine, which emits [`Effect`]s. The driver carries them out in order.
//! 3. The driver reports in the same order which records were stored ([`StateMachine::committed`]). Only then do they
//!    take effect, and only then are the replies emitted that depend on them.
//!
//! There are four kinds: groups ([`crate::group`]), transactions ([`crate::txn`]), the states of share partitions
//! ([`crate::share`]) and the schema registry ([`crate::schemas`]). They share their [`journal`] of pending writes, the [`snapshot`]s that compact their logs, and their [`timers`].

pub mod journal;
pub mod snapshot;
pub mod timers;

#[cfg(test)]
pub mod simulation;
#[cfg(test)]
mod tests;

use crate::ids::{Offset, ProducerId};
use crate::partition::producers::{self, MarkerRequest};
use crate::partition::verification::VerificationToken;
use crate::time::{Monotonic, Now};
use bytes::Bytes;
use std::convert::Infallible;

/// The key and the value of a record, encoded. A record without a value deletes the one with the same key.
pub type RawRecord = (Bytes, Option<Bytes>);

/// Why a record cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotARecord {
    #[error("the record ends too early")]
    Truncated,
    #[error("the record's text is not UTF-8")]
    NotUtf8,
    #[error("the record has a null in a field that cannot be null")]
    Null,
    #[error("the record has an invalid length")]
    Length,
    #[error("version {0} of the record is not known")]
    Version(i16),
    /// Unlike [`NotARecord::Version`], it must not be skipped.
    #[error("a later release has written the record: run that release")]
    Later,
}

/// The transaction of records that a coordinator writes for a producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WriteTransaction {
    pub producer: ProducerId,
    pub epoch: i16,
    /// Proves that the partition belongs to the transaction, if this may be its first batch there.
    pub verified: Option<VerificationToken>,
}

/// Actions that the driver must carry out, in order. `K` identifies a pending request, `R` is the answer to it, and `A` is
/// an action that only this kind of coordinators has.
#[derive(Debug)]
pub enum Effect<K, R, A = Infallible> {
    Reply {
        key: K,
        reply: R,
    },
    /// Append the records as one batch, and report the result with the ticket. Tickets increase, and results must be
    /// reported in their order. If the log refuses a batch, it has failed, and so have all later batches that are
    /// polled before [`StateMachine::failed`] is called, because they may depend on it.
    Write {
        ticket: u64,
        records: Vec<RawRecord>,
    },
    /// Like [`Effect::Write`], for records that take effect when their transaction is committed. If the partition refuses
    /// them because of the transaction, only this write is refused: see [`StateMachine::refused`].
    WriteInTransaction {
        ticket: u64,
        transaction: WriteTransaction,
        records: Vec<RawRecord>,
    },
    /// Like [`Effect::WriteInTransaction`], for the marker that ends a transaction.
    WriteMarker {
        ticket: u64,
        request: MarkerRequest,
    },
    /// Delete the log's records below this offset, and report with [`StateMachine::trimmed`].
    Trim {
        upto: Offset,
    },
    Act(A),
}

/// The state machine of one partition of an internal topic.
pub trait StateMachine: Send + 'static {
    /// Identifies a pending request.
    type Key;
    /// The answer to a pending request.
    type Reply;
    /// See [`Effect::Act`].
    type Action: Send;

    /// Applies a record of the log, before the first command.
    fn replay(&mut self, key: Bytes, value: Option<Bytes>) -> Result<(), NotARecord>;

    /// Says whether the next records were written before an unclean election, which may have lost later ones.
    fn replay_before_loss(&mut self, _is_before_loss: bool) {}

    /// Like [`StateMachine::replay`], for a record of a transaction, at this offset.
    fn replay_in_transaction(
        &mut self,
        _producer: ProducerId,
        _at: Offset,
        _key: Bytes,
        _value: Option<Bytes>,
    ) -> Result<(), NotARecord> {
        Ok(())
    }

    /// Ends the transaction of a producer, before the first command.
    fn replay_marker(&mut self, _producer: ProducerId, _commits: bool) {}

    /// The next action for the driver.
    fn poll_effect(&mut self) -> Option<Effect<Self::Key, Self::Reply, Self::Action>>;

    /// The records with this ticket were committed, at this offset and the following ones.
    fn committed(&mut self, ticket: u64, at: Offset, now: Now);

    /// The records with this ticket were not stored.
    fn failed(&mut self, ticket: u64, now: Now);

    /// The records with this ticket are in the log, but are not committed. They may be committed later.
    fn unconfirmed(&mut self, ticket: u64, now: Now) {
        self.failed(ticket, now);
    }

    /// The partition has refused the write with this ticket because of its transaction. Nothing was stored, and later
    /// writes are not concerned.
    fn refused(&mut self, ticket: u64, why: producers::Refused, now: Now) {
        let _ = why;
        self.failed(ticket, now);
    }

    /// The log was trimmed, or could not be.
    fn trimmed(&mut self, is_done: bool);

    /// When [`StateMachine::tick`] must be called next.
    fn deadline(&self) -> Option<Monotonic>;

    /// Processes all expired deadlines.
    fn tick(&mut self, now: Now);
}

/// The partition of the internal topic that stores a group or a transactional id. Uses the hash of Java's strings, which
/// are UTF-16.
pub fn coordinator_partition(id: &str, partitions: i32) -> i32 {
    let hash = id.encode_utf16().fold(0i32, |hash, unit| hash.wrapping_mul(31).wrapping_add(i32::from(unit)));
    (hash & i32::MAX) % partitions.max(1)
}
