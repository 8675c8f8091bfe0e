//! The order of a producer's transactional batches while their transaction is being verified.
//!
//! The first batch of a transaction in a partition waits until the transaction's coordinator has confirmed that the partition
//! belongs to it (KIP-890). The producer does not wait: it sends further batches, which must be appended in order. So each
//! batch that arrives meanwhile waits for the one before it. Without a verification, no batch waits.

use super::Partition;
use chronik_core::driver::AppendError;
use chronik_core::ids::ProducerId;
use chronik_core::partition::verification::{Unverified, Verification, VerificationToken};
use chronik_proto_kafka::ErrorCode;
use chronik_runtime::lock;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use tokio::sync::oneshot;

/// The result that the next batch of the same producer gets: an error if the verification has failed.
type Outcome = Result<(), ErrorCode>;

/// The last waiting batch of each producer.
#[derive(Default)]
pub struct AppendQueue {
    last: Mutex<Last>,
}

#[derive(Default)]
struct Last {
    by_producer: BTreeMap<ProducerId, (u64, oneshot::Receiver<Outcome>)>,
    next: u64,
}

/// The permit of a batch in the append queue of its producer. The next batch continues when it is dropped.
pub struct AppendPermit {
    partition: Arc<Partition>,
    batch: Unverified,
    number: u64,
    before: Option<oneshot::Receiver<Outcome>>,
    after: Option<oneshot::Sender<Outcome>>,
    token: Option<VerificationToken>,
}

impl Partition {
    /// The permit of a transactional batch in the append queue, if it cannot be appended immediately.
    pub fn permit(self: &Arc<Self>, batch: Unverified) -> Option<AppendPermit> {
        let Unverified { producer, epoch, .. } = batch;
        let mut last = lock(&self.append_queue.last);
        if !last.by_producer.contains_key(&producer) && self.is_in_transaction(producer, epoch) {
            return None;
        }
        let (after, done) = oneshot::channel();
        last.next += 1;
        let number = last.next;
        let before = last.by_producer.insert(producer, (number, done)).map(|(_, before)| before);
        let (partition, after) = (self.clone(), Some(after));
        Some(AppendPermit { partition, batch, number, before, after, token: None })
    }

    fn is_in_transaction(&self, producer: ProducerId, epoch: i16) -> bool {
        lock(&self.driver).producers().is_in_transaction(producer, epoch)
    }
}

impl AppendPermit {
    /// Waits for earlier batches, and then for the verification of the transaction, if it is necessary. `verify` asks the
    /// coordinator. Returns the token for the append.
    pub async fn ready<V>(&mut self, verify: impl FnOnce() -> V) -> Result<Option<VerificationToken>, PermitError>
    where
        V: Future<Output = Outcome>,
    {
        if let Some(before) = self.before.take()
            && let Ok(Err(code)) = before.await
        {
            // This batch follows one that was not appended.
            return self.failed(code);
        }
        if !self.begin()? {
            return Ok(None);
        }
        let outcome = verify().await;
        self.conclude(outcome)
    }

    /// Whether no earlier batch is waiting. Then [`AppendPermit::begin`] and [`AppendPermit::conclude`] can replace [`AppendPermit::ready`].
    pub fn is_first(&self) -> bool {
        self.before.is_none()
    }

    /// Begins the verification, and returns whether it is necessary. The coordinator must be asked after this call.
    pub fn begin(&mut self) -> Result<bool, PermitError> {
        let now = self.partition.runtime().now();
        let needed = lock(&self.partition.driver).verify(self.batch, now);
        if let Verification::Needed(token) = needed.map_err(PermitError::Append)? {
            self.token = Some(token);
        }
        Ok(self.token.is_some())
    }

    /// Takes the answer of the coordinator. Returns the token for the append.
    pub fn conclude(&mut self, outcome: Outcome) -> Result<Option<VerificationToken>, PermitError> {
        match outcome {
            Ok(()) => Ok(self.token),
            Err(code) => self.failed(code),
        }
    }

    fn failed(&mut self, code: ErrorCode) -> Result<Option<VerificationToken>, PermitError> {
        if let Some(after) = self.after.take() {
            let _ = after.send(Err(code));
        }
        Err(PermitError::NotVerified(code))
    }
}

impl Drop for AppendPermit {
    fn drop(&mut self) {
        if let Some(token) = self.token {
            lock(&self.partition.driver).end_verification(token);
        }
        let mut last = lock(&self.partition.append_queue.last);
        if last.by_producer.get(&self.batch.producer).is_some_and(|(number, _)| *number == self.number) {
            last.by_producer.remove(&self.batch.producer);
        }
        // Dropping `after` lets the next batch continue.
    }
}

/// Why a transactional batch cannot be appended.
#[derive(Debug)]
pub enum PermitError {
    Append(AppendError),
    /// The coordinator has not confirmed that the partition belongs to the transaction.
    NotVerified(ErrorCode),
}
