//! Batches of transactions.
//!
//! The first batch of a transaction in a partition waits until the transaction's coordinator has confirmed that the
//! partition belongs to the transaction, or has added it (KIP-890). Batches of the same producer that arrive meanwhile are
//! appended after it. All others are appended immediately. The coordinator is asked once for the partitions of a request.
//!
//! Batches from a connection that their client has given up are refused: see [`late_requests`].

use super::busy::{self, Wait};
use super::{Entry, PartitionError, Slot, refused, refused_by_leader};
use crate::handler::Call;
use crate::late_requests::{self, Kind};
use chronik_cluster::transactions::adding::PartitionsOfTransaction;
use chronik_core::batch::{CheckedBatch, Header};
use chronik_core::partition::leader::Acks;
use chronik_core::partition::verification::{Unverified, VerificationToken};
use chronik_core::security::{Operation, Resource};
use chronik_core::txn::Identity;
use chronik_proto_kafka::api::produce::ProduceRequest;
use chronik_proto_kafka::{ErrorCode, Str};
use chronik_replicas::partitions::Partition;
use chronik_replicas::partitions::partition::AppendOptions;
use chronik_replicas::partitions::partition::append_queue::{AppendPermit, PermitError};
use futures_util::future::{join, join_all};
use std::sync::Arc;
use std::time::Duration;

/// The first version whose clients leave it to the partitions' leaders to add them to transactions.
const ENLISTS_SINCE: i16 = 12;
/// The first version with TRANSACTION_ABORTABLE.
const ABORTABLE_SINCE: i16 = 11;

/// A batch that cannot be appended yet.
pub struct Waiting {
    partition: Arc<Partition>,
    batch: CheckedBatch,
    permit: AppendPermit,
}

impl Waiting {
    fn producer(&self) -> Identity {
        let header = self.batch.header();
        Identity { producer: header.producer_id, epoch: header.producer_epoch }
    }
}

/// The header of a batch that is neither in line nor done.
fn header(entry: &Entry) -> Option<&Header> {
    match &entry.slot {
        Slot::Ready(_, batch) => Some(batch.header()),
        Slot::Recode(_, recode) => Some(recode.header()),
        Slot::Unvalidated(batch) => Some(batch.header()),
        Slot::Waiting(_) | Slot::Done(_) => None,
    }
}

/// The transaction of a request.
#[derive(Clone)]
pub struct Transaction {
    id: Str,
    version: i16,
    timeout: Duration,
}

impl Transaction {
    /// `None` if the request has no transactional batches.
    pub fn of(
        request: &ProduceRequest,
        entries: &[Entry],
        call: &Call,
        timeout: Duration,
    ) -> Result<Option<Self>, ErrorCode> {
        let is_transactional = |entry: &Entry| header(entry).is_some_and(|header| header.attributes.is_transactional());
        if !entries.iter().any(is_transactional) {
            return Ok(None);
        }
        let may_write = |id: &&Str| call.allows(Operation::Write, Resource::TransactionalId(id));
        let id = request.transactional_id.as_ref().filter(may_write);
        let id = id.ok_or(ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED)?.clone();
        Ok(Some(Self { id, version: call.version(), timeout }))
    }

    fn enlists(&self) -> bool {
        self.version >= ENLISTS_SINCE
    }

    /// Refuses a batch from a connection that its client has given up. With V2, the epoch shows the batch's transaction.
    ///
    /// The refusal is not recorded for later batches: it must not delay those of the client's new connection.
    pub(crate) fn check_connection(&self, header: &Header, call: &Call) -> Result<(), PartitionError> {
        let producer = Identity { producer: header.producer_id, epoch: header.producer_epoch };
        let may_be_late = header.attributes.is_transactional() && !self.enlists();
        if may_be_late && late_requests::is_late(call, Kind::Produce, &self.id, producer) {
            let words = "the producer has closed this connection, or writes on a newer one: send the batch there";
            return Err(PartitionError::new(ErrorCode::NOT_ENOUGH_REPLICAS, words));
        }
        Ok(())
    }

    /// Applies [`Transaction::check_connection`] to the batches of a request. Returns whether it has refused any.
    pub(crate) fn refuse_late(&self, entries: &mut [Entry], call: &Call) -> bool {
        let mut has_refused = false;
        for entry in entries {
            if let Some(Err(error)) = header(entry).map(|header| self.check_connection(header, call)) {
                entry.slot = Slot::Done(Err(error));
                has_refused = true;
            }
        }
        has_refused
    }

    /// Determines which batches must wait. Requests must call this in their order.
    pub(crate) fn line_up(&self, entries: Vec<Entry>) -> Vec<Entry> {
        let line_up = |slot| match slot {
            Slot::Ready(partition, batch) if batch.header().attributes.is_transactional() => {
                let header = batch.header();
                let unverified = Unverified {
                    producer: header.producer_id,
                    epoch: header.producer_epoch,
                    sequence: header.base_sequence,
                    enlists: self.enlists(),
                };
                match partition.permit(unverified) {
                    Some(permit) => Slot::Waiting(Box::new(Waiting { partition, batch, permit })),
                    None => Slot::Ready(partition, batch),
                }
            }
            other => other,
        };
        entries.into_iter().map(|entry| Entry { slot: line_up(entry.slot), ..entry }).collect()
    }

    /// Appends the waiting batches when their transactions are confirmed.
    ///
    /// A batch that follows an earlier one of its partition waits alone, and then mostly needs no confirmation. If the others
    /// waited for it, two requests could wait for each other.
    pub(crate) async fn append_waiting(&self, mut entries: Vec<Entry>, acks: Acks, call: &Call) -> Vec<Entry> {
        let (mut together, mut alone, mut producer) = (Vec::new(), Vec::new(), None);
        for Entry { slot, .. } in &mut entries {
            match std::mem::replace(slot, Slot::Done(Err(PartitionError::bare(ErrorCode::UNKNOWN_SERVER_ERROR)))) {
                Slot::Waiting(waiting)
                    if waiting.permit.is_first()
                        && *producer.get_or_insert(waiting.producer()) == waiting.producer() =>
                {
                    together.push((slot, *waiting));
                }
                Slot::Waiting(waiting) => alone.push(self.append_alone(slot, *waiting, acks, call)),
                other => *slot = other,
            }
        }
        join(self.append_together(together, acks, call), join_all(alone)).await;
        entries
    }

    /// Appends batches of one producer that are the first in their partitions, and stores the results in their slots.
    async fn append_together(&self, batches: Vec<(&mut Slot, Waiting)>, acks: Acks, call: &Call) {
        let mut unconfirmed = Vec::with_capacity(batches.len());
        let wait = self.busy_wait(call);
        for (slot, mut waiting) in batches {
            match waiting.permit.begin() {
                Ok(true) => unconfirmed.push((slot, waiting)),
                other => *slot = self.append(waiting, other.map(|_| None), acks, wait, call).await,
            }
        }
        let Some((_, first)) = unconfirmed.first() else { return };
        let partitions = unconfirmed.iter().map(|(_, waiting)| waiting.partition.clone()).collect();
        let asked = self.asked(first.producer(), partitions);
        let outcomes = call.broker.coordinators.transactions.adder().confirm(&asked).await;
        let wait = self.busy_wait(call);
        for ((slot, mut waiting), outcome) in unconfirmed.into_iter().zip(outcomes) {
            let verified = waiting.permit.conclude(outcome);
            *slot = self.append(waiting, verified, acks, wait, call).await;
        }
    }

    async fn append_alone(&self, slot: &mut Slot, mut waiting: Waiting, acks: Acks, call: &Call) {
        let (producer, partition) = (waiting.producer(), &waiting.partition);
        let confirm =
            || call.broker.coordinators.transactions.adder().confirm_one(self.asked(producer, vec![partition.clone()]));
        let verified = waiting.permit.ready(confirm).await;
        *slot = self.append(waiting, verified, acks, self.busy_wait(call), call).await;
    }

    fn busy_wait(&self, call: &Call) -> Wait {
        Wait::new(call.broker.runtime.monotonic(), self.timeout)
    }

    fn asked(&self, producer: Identity, partitions: Vec<Arc<Partition>>) -> PartitionsOfTransaction {
        let (enlists, knows_abortable) = (self.enlists(), self.version >= ABORTABLE_SINCE);
        PartitionsOfTransaction { id: self.id.clone(), producer, partitions, enlists, knows_abortable }
    }

    async fn append(
        &self,
        waiting: Waiting,
        verified: Result<Option<VerificationToken>, PermitError>,
        acks: Acks,
        wait: Wait,
        call: &Call,
    ) -> Slot {
        let Waiting { partition, batch, permit } = waiting;
        let refuse = |error| Slot::Done(Err(refused(&call.broker, &partition, batch.header(), error)));
        let verified = match verified {
            Ok(verified) => verified,
            Err(PermitError::Append(why)) => {
                return Slot::Done(Err(refused_by_leader(&call.broker, &partition, batch.header(), why)));
            }
            Err(PermitError::NotVerified(code)) => return refuse(self.refusal(code)),
        };
        let options = AppendOptions { verified, ..acks.into() };
        let stored = busy::append_and_write(call, Some(self), &partition, &batch, options, wait).await;
        // The producer's next batch can be appended now.
        drop(permit);
        Slot::Done(stored)
    }

    /// The error for a batch whose transaction was not confirmed. Errors that clients do not expect are replaced by one
    /// after which they retry.
    fn refusal(&self, code: ErrorCode) -> PartitionError {
        match code {
            ErrorCode::NETWORK_EXCEPTION
            | ErrorCode::COORDINATOR_LOAD_IN_PROGRESS
            | ErrorCode::COORDINATOR_NOT_AVAILABLE
            | ErrorCode::NOT_COORDINATOR => PartitionError::new(
                ErrorCode::NOT_ENOUGH_REPLICAS,
                "the transaction's coordinator is not available now",
            ),
            ErrorCode::CONCURRENT_TRANSACTIONS if !self.enlists() => PartitionError::new(
                ErrorCode::NOT_ENOUGH_REPLICAS,
                "the producer's previous transaction is being completed",
            ),
            ErrorCode::INVALID_PRODUCER_EPOCH => {
                PartitionError::new(code, "another producer uses this transactional id now")
            }
            ErrorCode::TRANSACTION_ABORTABLE | ErrorCode::INVALID_TXN_STATE => {
                PartitionError::new(code, "the partition was not added to the transaction")
            }
            other => PartitionError::bare(other),
        }
    }
}
