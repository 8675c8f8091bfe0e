//! The task that owns the metadata log of a single broker.
//!
//! It decides all queued proposals, each on the result of the earlier ones, and writes their records as one run with
//! one sync. So many concurrent proposals cost one sync. When the run is durable, the task applies it, calls the
//! listeners, publishes the image, and answers the callers, in this order.
//!
//! **A failed log** is reopened, which verifies the stored data. If the run is missing, it is written again. If the
//! device keeps failing, the task reports that ([`super::MetadataLog::failed`]) and stops, and the process exits.
//! Pending proposals get an unknown outcome.

use super::log::{METADATA_LOG, MetadataListener, OPEN_OPTIONS, ProposeError};
use super::outage::{Outage, is_engine_error_retriable, is_wal_error_retriable};
use super::runs;
use chronik_core::causes::with_causes;
use chronik_core::ids::{LeaderEpoch, Offset};
use chronik_core::metadata::controller::Decision;
use chronik_core::metadata::{ApplyError, Delta, Image, Record};
use chronik_core::pending::Pending;
use chronik_core::wal::{EngineError, Refused, Run, Wal, WalEngine, WalError};
use chronik_runtime::{Runtime, watch};
use std::convert::Infallible;
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot};

/// A batch of proposals takes no more when its records have about this size, which bounds the wait of the first ones.
pub const BATCH_BYTES: usize = 1 << 20;
/// The maximum size of one change, without the states of partitions, brokers and undo. These grow with the cluster and
/// not with the request: a fencing changes all partitions of its broker at once.
pub(crate) const CHANGE_BYTES_MAX: usize = 8 << 20;
/// The leader epoch of a log on a single node.
const EPOCH: LeaderEpoch = LeaderEpoch(0);

/// The outcome of a proposal, without its reply.
pub type Outcome = Result<(), ProposeError<Infallible>>;

/// A command for the task.
pub enum Command {
    Propose(Box<dyn Proposal>),
    Listen(Arc<dyn MetadataListener>, oneshot::Sender<()>),
    Close(oneshot::Sender<()>),
}

/// A proposal with erased types.
pub trait Proposal: Send {
    /// Called once. Returns the records to write, or none if the proposal is refused.
    fn decide(&mut self, image: &Image) -> Vec<Record>;
    /// Called last, with the outcome.
    fn answer(self: Box<Self>, outcome: Outcome);
}

/// A proposal that runs a decision. It is first undecided, then decided, then answered.
pub struct DecisionProposal<D, R, E> {
    decide: Option<D>,
    decided: Option<Result<R, E>>,
    reply: oneshot::Sender<Result<R, ProposeError<E>>>,
}

impl<D, R, E> DecisionProposal<D, R, E> {
    pub fn new(decide: D, reply: oneshot::Sender<Result<R, ProposeError<E>>>) -> Self {
        Self { decide: Some(decide), decided: None, reply }
    }
}

impl<D, R, E> Proposal for DecisionProposal<D, R, E>
where
    D: FnOnce(&Image) -> Result<Decision<R>, E> + Send,
    R: Send,
    E: Send,
{
    fn decide(&mut self, image: &Image) -> Vec<Record> {
        match self.decide.take().map(|decide| decide(image)) {
            Some(Ok(decision)) => {
                self.decided = Some(Ok(decision.reply));
                decision.records
            }
            Some(Err(refusal)) => {
                self.decided = Some(Err(refusal));
                Vec::new()
            }
            None => Vec::new(),
        }
    }

    fn answer(self: Box<Self>, outcome: Outcome) {
        let answer = match (outcome, self.decided) {
            (Err(why), _) => Err(ProposeError::from_infallible(why)),
            (Ok(()), Some(decided)) => decided.map_err(ProposeError::Refused),
            (Ok(()), None) => Err(ProposeError::Stopped),
        };
        // The caller may have been dropped. The change was still made.
        let _ = self.reply.send(answer);
    }
}

/// Why records were not written.
pub(super) enum WriteError {
    /// Nothing was written.
    Refused(Refused),
    /// The state of the log is unknown. `retriable` is as in [`is_wal_error_retriable`].
    Failed { why: String, retriable: Option<bool> },
}

impl From<WalError> for WriteError {
    fn from(why: WalError) -> Self {
        Self::Failed { retriable: is_wal_error_retriable(&why), why: with_causes(&why) }
    }
}

impl From<EngineError> for WriteError {
    fn from(why: EngineError) -> Self {
        Self::Failed { retriable: is_engine_error_retriable(&why), why: with_causes(&why) }
    }
}

/// The log and its engine.
pub(super) struct Storage {
    pub engine: Arc<dyn WalEngine>,
    pub wal: Arc<dyn Wal>,
}

/// The state of the task.
pub(super) struct Writer {
    storage: Storage,
    runtime: Runtime,
    inbox: mpsc::Receiver<Command>,
    publish: watch::Sender<Arc<Image>>,
    fail: watch::Sender<Option<String>>,
    listeners: Vec<Arc<dyn MetadataListener>>,
    image: Arc<Image>,
    change_bytes_max: usize,
    batch_bytes: usize,
    snapshot_after_facts: u64,
    facts: u64,
}

impl Writer {
    #[expect(clippy::too_many_arguments, reason = "built in one place, from parts that have nothing in common")]
    pub fn new(
        storage: Storage,
        runtime: Runtime,
        inbox: mpsc::Receiver<Command>,
        publish: watch::Sender<Arc<Image>>,
        fail: watch::Sender<Option<String>>,
        run_bytes_max: usize,
        snapshot_after_facts: u64,
        facts: u64,
    ) -> Self {
        let image = publish.borrow().clone();
        // An almost full batch still takes one more change, and all of it must fit into one run.
        let batch_bytes = BATCH_BYTES.min(run_bytes_max / 2);
        let change_bytes_max = run_bytes_max - batch_bytes;
        Self {
            storage,
            runtime,
            inbox,
            publish,
            fail,
            listeners: Vec::new(),
            image,
            change_bytes_max,
            batch_bytes,
            snapshot_after_facts,
            facts,
        }
    }

    /// Runs until it is closed, all handles are dropped, or the log fails.
    pub async fn run(mut self) {
        let why = match self.serve().await {
            Ok(()) => return,
            Err(why) => why,
        };
        let why = format!("the metadata log has failed ({why}); restart the broker once its disk is in order");
        tracing::error!("{why}");
        self.fail.send_replace(Some(why));
    }

    async fn serve(&mut self) -> Result<(), String> {
        self.snapshot_if_due().await?;
        let mut next = None;
        loop {
            let command = match next.take() {
                Some(command) => Some(command),
                None => self.inbox.recv().await,
            };
            match command {
                None => return Ok(()),
                Some(Command::Close(reply)) => {
                    let _ = reply.send(());
                    return Ok(());
                }
                Some(Command::Listen(listener, reply)) => {
                    listener.begin(&self.image).await;
                    self.listeners.push(listener);
                    let _ = reply.send(());
                }
                Some(Command::Propose(proposal)) => {
                    next = self.write_proposals(proposal).await?;
                    self.snapshot_if_due().await?;
                }
            }
        }
    }

    /// Carries out this proposal and the queued ones. Returns a command that must be carried out afterwards.
    async fn write_proposals(&mut self, first: Box<dyn Proposal>) -> Result<Option<Command>, String> {
        let mut batch = ProposalBatch::new(&self.image);
        batch.take(first, self.change_bytes_max);
        let next = loop {
            if batch.bytes >= self.batch_bytes {
                break None;
            }
            match self.inbox.try_recv() {
                Ok(Command::Propose(next)) => batch.take(next, self.change_bytes_max),
                Ok(other) => break Some(other),
                Err(_) => break None,
            }
        };
        if !batch.records.is_empty() {
            let run = runs::facts(self.image.position().next, EPOCH, self.runtime.wall(), &batch.records);
            match self.write(vec![run]).await {
                Ok(()) => {}
                Err(WriteError::Refused(why)) => {
                    tracing::warn!(reason = %why, "a change of metadata was refused");
                    batch.answer(|| Err(ProposeError::Unavailable(why)));
                    return Ok(next);
                }
                Err(WriteError::Failed { why, .. }) => {
                    batch.answer(|| Err(ProposeError::Stopped));
                    return Err(why);
                }
            }
            self.facts += batch.records.len() as u64;
            self.image = Arc::new(batch.image.clone());
            for listener in &self.listeners {
                listener.applied(&self.image, &batch.delta).await;
            }
            self.publish.send_replace(self.image.clone());
            for listener in &self.listeners {
                listener.published(&self.image, &batch.delta).await;
            }
        }
        batch.answer(|| Ok(()));
        Ok(next)
    }

    /// Appends and syncs these runs. Reopens a failed log and retries.
    async fn write(&mut self, runs: Vec<Run>) -> Result<(), WriteError> {
        let Some(first) = runs.first().map(|run| run.base) else { return Ok(()) };
        let mut outage = Outage::new(&self.runtime);
        let mut outcome = try_to_write(&self.runtime, &self.storage.wal, &runs).await;
        while let Err(WriteError::Failed { why, retriable: Some(is_full) }) = outcome {
            tracing::error!("the metadata log cannot be written: no change is confirmed until it can: {why}");
            if !outage.wait(is_full).await {
                return Err(WriteError::Failed { why, retriable: None });
            }
            outcome = match self.reopen(first).await {
                Ok(()) => try_to_write(&self.runtime, &self.storage.wal, &runs).await,
                Err(why) => Err(why),
            };
        }
        outcome
    }

    /// Reopens the log. Everything before `end` was durable.
    async fn reopen(&mut self, end: Offset) -> Result<(), WriteError> {
        self.storage.wal = self.storage.engine.open(METADATA_LOG, OPEN_OPTIONS).await?;
        let end_now = self.storage.wal.state().end;
        if end_now < end {
            let why = format!("it was durable up to {end}, and has come back up to {end_now}");
            return Err(WriteError::Failed { why, retriable: None });
        }
        Ok(())
    }

    /// Replaces the log by a snapshot when the log is much longer than the image.
    ///
    /// Older records are deleted only when the whole snapshot is durable. After a crash in between, replay skips the
    /// snapshot.
    async fn snapshot_if_due(&mut self) -> Result<(), String> {
        let image_facts = self.image.topics_and_partitions();
        if self.facts < self.snapshot_after_facts.max(2 * image_facts as u64) {
            return Ok(());
        }
        let from = self.image.position().next;
        let snapshot = runs::snapshot(&self.image, self.runtime.wall());
        if !runs::restores(&self.image, &snapshot) {
            // This is a bug. The log is complete, only longer than necessary.
            tracing::error!("a snapshot of the metadata does not restore what it was taken of; it is not used");
            self.facts = 0;
            return Ok(());
        }
        let upto = snapshot.last().map_or(from, |run| run.next_offset);
        match self.write(snapshot).await {
            Ok(()) => {}
            Err(WriteError::Refused(why)) => {
                tracing::warn!(reason = %why, "a snapshot of the metadata was refused; the log stays long for now");
                // The start of the snapshot may have been written; records continue after it. The next snapshot is due
                // after the usual number of records.
                self.facts = 0;
                self.set_next_offset(self.storage.wal.state().end);
                return Ok(());
            }
            Err(WriteError::Failed { why, .. }) => return Err(why),
        }
        self.facts = 0;
        self.set_next_offset(upto);
        if let Err(why) = Pending::start(|done| self.storage.wal.truncate_prefix(from, done)).await {
            // The next snapshot deletes the records, and the next write notices if the log has failed.
            tracing::warn!(error = &why as &dyn std::error::Error, "the metadata log was not cut down to its snapshot");
        }
        Ok(())
    }

    /// Moves the unchanged image to a later offset.
    fn set_next_offset(&mut self, next: Offset) {
        let mut position = self.image.position();
        position.next = next;
        self.image = Arc::new(Image::clone(&self.image).at(position));
        self.publish.send_replace(self.image.clone());
    }
}

/// Appends the runs that the log does not contain yet, and syncs.
pub(super) async fn try_to_write(runtime: &Runtime, wal: &Arc<dyn Wal>, runs: &[Run]) -> Result<(), WriteError> {
    let Some(upto) = runs.last().map(|run| run.next_offset) else { return Ok(()) };
    let there = wal.state().end;
    for run in runs.iter().filter(|run| run.next_offset > there).cloned() {
        let mut refused = None;
        let written = Pending::start(|done| match wal.append(run, done) {
            Ok(started) => started,
            Err(rejected) => {
                refused = Some(rejected.why);
                chronik_core::pending::Started::Later
            }
        });
        match refused {
            None => {}
            // A part of a snapshot may have been written. Replay skips it.
            Some(why @ (Refused::Full | Refused::Busy | Refused::TooLarge { .. })) => {
                return Err(WriteError::Refused(why));
            }
            Some(why) => {
                let retriable = matches!(why, Refused::Failed | Refused::Closed).then_some(false);
                return Err(WriteError::Failed { why: format!("a run was not taken: {why}"), retriable });
            }
        }
        // The sync below also writes queued runs. But an engine that writes in the caller's thread may block, so
        // the write runs in the blocking pool.
        let wal = wal.clone();
        runtime.blocking(move || wal.write_queued()).await;
        written.await?;
    }
    let durable = Pending::start(|done| wal.sync(upto, done)).await?;
    if durable < upto {
        let why = format!("a sync up to {upto} reached {durable} only");
        return Err(WriteError::Failed { why, retriable: None });
    }
    Ok(())
}

/// Proposals that were decided and not answered yet.
struct ProposalBatch {
    /// The image after all decisions so far.
    image: Image,
    records: Vec<Record>,
    bytes: usize,
    delta: Delta,
    decided: Vec<(Box<dyn Proposal>, Outcome)>,
}

impl ProposalBatch {
    fn new(image: &Image) -> Self {
        ProposalBatch {
            image: image.clone(),
            records: Vec::new(),
            bytes: 0,
            delta: Delta::default(),
            decided: Vec::new(),
        }
    }

    /// Decides one proposal. It is refused if its records are too large or inconsistent with the image.
    fn take(&mut self, mut proposal: Box<dyn Proposal>, bytes_max: usize) {
        let records = proposal.decide(&self.image);
        let (bytes, fits) = measure(&records, bytes_max);
        let outcome = fits.and_then(|()| self.apply(&records).map_err(ProposeError::Flawed));
        if outcome.is_ok() {
            self.bytes += bytes;
            self.records.extend(records);
        }
        self.decided.push((proposal, outcome));
    }

    /// Applies all of the records or none to the image that the next decision sees.
    fn apply(&mut self, records: &[Record]) -> Result<(), ApplyError> {
        let mut image = self.image.clone();
        let mut delta = Delta::default();
        for record in records {
            let at = image.position().next;
            image.apply(at, EPOCH, record, &mut delta)?;
        }
        self.image = image;
        self.delta.changes.append(&mut delta.changes);
        Ok(())
    }

    /// Answers all proposals: refused ones with their own reason, the others with `outcome`.
    fn answer(self, outcome: impl Fn() -> Outcome) {
        for (proposal, own) in self.decided {
            proposal.answer(own.and_then(|()| outcome()));
        }
    }
}

/// The size of a change, and whether it is within [`CHANGE_BYTES_MAX`] and the `bytes_max` that the log takes at once.
pub fn measure(records: &[Record], bytes_max: usize) -> (usize, Outcome) {
    let (mut bytes, mut requested) = (0, 0);
    for record in records {
        let size = record.to_bytes().len() + RECORD_OVERHEAD_BYTES;
        bytes += size;
        if !matches!(record, Record::Partition(_) | Record::BrokerState(_) | Record::Undo(_)) {
            requested += size;
        }
    }
    let max = if requested > CHANGE_BYTES_MAX { CHANGE_BYTES_MAX.min(bytes_max) } else { bytes_max };
    (bytes, if bytes > max { Err(ProposeError::TooLarge { bytes, max }) } else { Ok(()) })
}

/// The maximum overhead of a record in a batch.
pub(crate) const RECORD_OVERHEAD_BYTES: usize = 24;

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_core::metadata::records::{ConfigRecord, PartitionRecord};

    #[test]
    fn only_the_log_limits_the_states_of_partitions() {
        let states = vec![Record::Partition(PartitionRecord { topic_id: vec![1; 16], ..Default::default() }); 200_000];
        assert!(matches!(measure(&states, usize::MAX), (CHANGE_BYTES_MAX.., Ok(()))));
        assert!(measure(&states, CHANGE_BYTES_MAX).1.is_err());
        let config = Record::Config(ConfigRecord { value: Some("x".repeat(CHANGE_BYTES_MAX)), ..Default::default() });
        assert!(matches!(measure(&[config], usize::MAX).1, Err(ProposeError::TooLarge { max: CHANGE_BYTES_MAX, .. })));
    }
}
