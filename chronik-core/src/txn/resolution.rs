//! Finds the outcome of a transaction that a loss has left open in a partition.
//!
//! | Loss | Effect | Rule |
//! |---|---|---|
//! | in the partition | A marker may be lost. The producer's next marker would end that transaction, too | The transaction is *reopened*. Its leader refuses the producer's batches and markers until it has ended the transaction itself |
//! | in `__transaction_state` | Epochs go back, and transactions are forgotten | Each earlier state is [outdated](Transaction::is_outdated). Its producer is fenced, and the next one gets a new producer id |
//!
//! In both cases the leader asks all coordinators, since it knows only the producer id. It commits only with a proof, and aborts
//! otherwise. With transactions V2 the epoch is the proof. With V1 many transactions have one epoch, so the coordinator stores a
//! [`Start`] for each partition.

use super::state::{State, Transaction};
use super::transitions::EPOCH_PER_TRANSACTION;
use crate::ids::ProducerId;
use serde::{Deserialize, Serialize};

/// The end of a partition's log when its leader verified a transaction. The producer's next batch in that leader epoch is the
/// first one of the transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Start {
    pub leader_epoch: i32,
    pub offset: i64,
}

/// A transaction that is open in a partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenTransaction {
    pub topic: String,
    pub partition: i32,
    pub producer: i64,
    pub epoch: i16,
    /// It began before an unclean election of its partition.
    pub is_reopened: bool,
}

/// What the coordinator of a producer knows about an [`OpenTransaction`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// No loss concerns it. Its coordinator ends it.
    Unaffected,
    /// The producer's present transaction includes the partition, and is being aborted. Ask again.
    Pending,
    /// With `start`, this holds only if the open transaction has that start.
    Ended {
        commits: bool,
        start: Option<Start>,
    },
    Unknown,
}

impl OpenTransaction {
    /// `stored` is the committed state of the id that has this producer, or had it last.
    pub(super) fn outcome(&self, stored: &Transaction) -> Outcome {
        let is_current = stored.producer == ProducerId(self.producer);
        if is_current && !self.is_reopened && !stored.is_outdated {
            return Outcome::Unaffected;
        }
        let commits = match stored.state {
            // A commit would lack the records that were lost, or that the leader aborts.
            State::Ongoing if is_current && stored.partitions.contains(&self.topic, self.partition) => {
                return Outcome::Pending;
            }
            State::PrepareCommit | State::CompleteCommit => true,
            // The lost records may have had its commit.
            State::PrepareAbort | State::CompleteAbort if !stored.is_outdated => false,
            _ => return Outcome::Unknown,
        };
        if stored.client_version >= EPOCH_PER_TRANSACTION {
            let is_last = (stored.previous_producer.0, stored.last_epoch) == (self.producer, self.epoch);
            return if is_last { Outcome::Ended { commits, start: None } } else { Outcome::Unknown };
        }
        match stored.starts.get(&self.topic).and_then(|starts| starts.get(&self.partition)) {
            Some(start) if is_current => Outcome::Ended { commits, start: Some(*start) },
            _ => Outcome::Unknown,
        }
    }
}
