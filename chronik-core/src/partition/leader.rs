//! The leader of a partition: assigns offsets, advances the high watermark and completes acknowledgements.
//!
//! The types enforce the order of an append. [`Leader::admit`] validates a batch and changes nothing.
//! [`Leader::ordered`] consumes the [`Stamped`] batch after the log has ordered its run. Acknowledgements and high
//! watermarks that depend on written or durable records are only created after the log has reported them
//! ([`Leader::written`], [`Leader::durable`]).
//!
//! **High watermark.** With [`Durability::Fsync`] it is the minimum durable end of the in-sync replicas, and every
//! append triggers a sync. With [`Durability::Replicated`] it is the minimum written end; records that [`Flush`]
//! requires to be synced count as written when they are durable. It never decreases. [`Replicas`] determines which
//! replicas count. On a single node the leader is the only one.

mod invariants;
mod read_only;
mod reopened;

use super::checkpoint::Checkpoint;
use super::epochs::Epochs;
use super::flush::{Flush, Flushing};
use super::producers::{self, AppendedBatch, MarkerRequest, Producers, Verdict};
use super::recovery::Recovered;
use super::replicas::{InSyncRequest, LeaderLog, Membership, Replicas};
use super::stream::{Due, LogBounds, Source};
use super::verification::{Unverified, Verification, VerificationToken, Verifications};
use crate::batch::{Batch, CheckedBatch, EndMarker, Header};
use crate::ids::{LeaderEpoch, NodeId, Offset};
use crate::partition::mirrored::State;
use crate::partition::outcomes::Outcomes;
use crate::partition::removal::Removal;
use crate::replication::{Attach, Attached, Progress};
use crate::time::{Monotonic, Timestamp};
use crate::wal::{LogState, Run};
use bytes::Bytes;
use std::collections::{BTreeSet, VecDeque};

/// What an acknowledgement by all in-sync replicas guarantees. Configured per topic and the same on all nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Durability {
    /// Records survive a power failure of all nodes.
    #[default]
    Fsync,
    /// Records survive crashes of all processes, and a power failure of all but one in-sync replica. This is Kafka's
    /// guarantee.
    Replicated,
}

/// When a produce request is answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acks {
    /// Never.
    None,
    /// When the leader has written the records, and synced them if [`Flush`] requires it.
    Leader,
    /// When the high watermark has passed the records.
    All,
}

/// An admitted batch with its offsets, as the log will store it. Created by [`Leader::admit`], consumed by
/// [`Leader::ordered`].
#[derive(Debug)]
pub struct Stamped {
    header: Header,
    records: Bytes,
}

impl Stamped {
    /// The run for the log. **Copies** the header (61 bytes); the records are shared.
    pub fn run(&self) -> Run {
        Run {
            base: self.header.base_offset,
            next_offset: self.header.next_offset(),
            epoch: self.header.leader_epoch,
            max_timestamp: self.header.max_timestamp,
            bytes: Batch { header: self.header, records: self.records.clone() }.to_verified_payload(),
        }
    }
}

/// Why a batch is not admitted. Nothing has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refused {
    #[error(transparent)]
    Producer(#[from] producers::Refused),
    /// The producer requires all in-sync replicas, but there are fewer than `min.insync.replicas`.
    #[error("{in_sync} replicas are in sync, but min.insync.replicas is {wanted}")]
    TooFewInSync { in_sync: usize, wanted: usize },
    #[error(
        "the topic is being restored, or it is mirrored and clients cannot write to it in the state {0}; see `chronik cluster \
         status` and `chronik mirror status`"
    )]
    ReadOnly(State),
    #[error("the transaction was copied from the topic's source, and can only be ended there")]
    CopiedTransaction,
    #[error("the topic does not follow its source now; see `chronik mirror status`")]
    NoCopies,
    #[error("the copied batch does not begin at offset {log_end}, where the log ends")]
    Misplaced { log_end: Offset },
}

/// Why the leader cannot tell whether records were stored as the producer required.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Abandoned {
    #[error("the partition's log failed before the records were stored as requested")]
    LogFailed,
    /// The next leader may or may not have the records. The producer must retry there.
    #[error("this node lost the partition's leadership before the records were stored as requested")]
    Resigned,
    /// The records are stored here, but there are fewer in-sync replicas than `min.insync.replicas`.
    #[error("fewer replicas are in sync than min.insync.replicas; the records are stored on those that are")]
    TooFewInSync,
}

/// The result of admitting a batch.
#[derive(Debug)]
pub enum Admitted {
    Append(Stamped),
    /// The batch was appended before; nothing must be written.
    Duplicate(AppendedBatch),
    /// The batch was appended long ago, at an unknown offset below `before`.
    Forgotten {
        before: Offset,
    },
}

/// Actions that the driver must carry out, in order.
#[derive(Debug)]
pub enum Effect<K> {
    /// Make everything below `upto` durable.
    Sync { upto: Offset },
    /// The records of `key` are stored as their producer required.
    Acknowledge { key: K },
    /// It is unknown whether the records of `key` are stored.
    Abandon { key: K, why: Abandoned },
    /// Consumers can read more.
    WatermarkAdvanced { to: Offset },
}

/// The state of a partition's leader. `K` identifies a waiting produce request.
#[derive(Debug)]
pub struct Leader<K> {
    epoch: LeaderEpoch,
    durability: Durability,
    log_start: Offset,
    log_end: Offset,
    written_end: Offset,
    durable_end: Offset,
    high_watermark: Offset,
    flushing: Flushing,
    failed: bool,
    /// The state of a mirrored topic that clients cannot write to.
    read_only: Option<State>,
    unclean_epoch: Option<LeaderEpoch>,
    replicas: Replicas,
    producers: Producers,
    /// Producers whose transactions are being verified for their first batch.
    verifications: Verifications,
    epochs: Epochs,
    /// See [`Checkpoint::removed_tombstones_end`].
    removed_tombstones_end: Offset,
    /// Waiting requests with the offset that must be reached, in ascending order. Duplicates may wait for earlier
    /// offsets.
    awaiting_written: VecDeque<(Offset, K)>,
    awaiting_committed: VecDeque<(Offset, K)>,
    /// Requests that wait only for the leader's own log ([`Leader::await_local_sync`]).
    awaiting_own: VecDeque<(Offset, K)>,
    effects: VecDeque<Effect<K>>,
}

impl<K> Leader<K> {
    /// Starts leading with the recovered state, in the epoch of `replicas`. Records that are written but not durable
    /// are synced immediately, and become readable when all in-sync replicas have them.
    pub fn new(recovered: Recovered, replicas: Replicas, durability: Durability, flush: Flush) -> Self {
        let Recovered { checkpoint, log, agreed_epoch: _ } = recovered;
        let mut leader = Self {
            epoch: replicas.epoch(),
            durability,
            log_start: log.start,
            log_end: log.end,
            written_end: log.written_end,
            durable_end: log.durable_end,
            high_watermark: checkpoint.high_watermark.clamp(log.start, log.end),
            flushing: Flushing::new(flush, log.written_end, log.durable_end),
            failed: false,
            read_only: None,
            unclean_epoch: None,
            replicas,
            producers: checkpoint.producers,
            verifications: Verifications::default(),
            epochs: checkpoint.epochs,
            // After an unclean election, new records take the later offsets.
            removed_tombstones_end: checkpoint.removed_tombstones_end.min(log.end),
            awaiting_written: VecDeque::new(),
            awaiting_committed: VecDeque::new(),
            awaiting_own: VecDeque::new(),
            effects: VecDeque::new(),
        };
        leader.advance();
        leader
    }

    pub fn epoch(&self) -> LeaderEpoch {
        self.epoch
    }

    pub fn log_start(&self) -> Offset {
        self.log_start
    }

    pub fn log_end(&self) -> Offset {
        self.log_end
    }

    /// Consumers may read below this offset.
    pub fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// Consumers of committed records may read below this offset.
    pub fn last_stable_offset(&self) -> Offset {
        self.producers.last_stable_offset(self.log_start, self.high_watermark)
    }

    pub fn epochs(&self) -> &Epochs {
        &self.epochs
    }

    /// The epochs for answers to clients, including this leader's epoch before its first record. **Copies** the list.
    pub fn known_epochs(&self) -> Epochs {
        self.epochs.with_leader(self.epoch, self.replicas.epoch_start().max(self.log_start))
    }

    pub fn producers(&self) -> &Producers {
        &self.producers
    }

    pub fn durability(&self) -> Durability {
        self.durability
    }

    /// Changes the durability that acknowledgements require. Records that are already committed or accepted stay so;
    /// the new rule applies to all others.
    pub fn set_durability(&mut self, durability: Durability, flush: Flush) {
        self.durability = durability;
        self.flushing.set(flush);
        self.advance();
    }

    /// Syncs records that have been unsynced for too long. To be called after each change and at the deadline.
    pub fn keep_time(&mut self, now: Monotonic) {
        let has_waited = self.replicas.end_wait_if_due(now);
        if self.flushing.keep_time(now, self.written_end, self.durable_end) || has_waited {
            self.advance();
        }
    }

    /// When `flush.ms` requires a sync. Included in [`Leader::deadline`].
    pub fn sync_deadline(&self) -> Option<Monotonic> {
        if self.failed { None } else { self.flushing.deadline() }
    }

    /// Whether the log failed. Nothing can be appended until it is opened again.
    pub fn has_failed(&self) -> bool {
        self.failed
    }

    /// Validates a batch and assigns its offsets at the end of the log. Changes nothing. The first batch of a transaction
    /// needs the token of a verification that has succeeded.
    pub fn admit(
        &self,
        batch: CheckedBatch,
        acks: Acks,
        verified: Option<VerificationToken>,
    ) -> Result<Admitted, Refused> {
        if let Some(state) = self.read_only {
            self.check_is_retry(batch.header(), state)?;
        }
        self.check_in_sync(acks)?;
        self.check_not_reopened(batch.header().producer_id)?;
        match self.producers.check_sequence(batch.header())? {
            Verdict::Duplicate(earlier) => Ok(Admitted::Duplicate(earlier)),
            Verdict::Forgotten { before } => Ok(Admitted::Forgotten { before }),
            Verdict::New => {
                let header = batch.header();
                let is_verified = verified.is_some_and(|token| self.verifications.confirm(token, header));
                // A producer that is unknown here could otherwise start at any sequence number.
                if is_verified
                    && self.producers.epoch_of(header.producer_id).is_none()
                    && self.verifications.misses_earlier(header)
                {
                    return Err(producers::Refused::OutOfOrder { sent: header.base_sequence, last: -1 }.into());
                }
                self.producers.check_transaction(batch.header(), is_verified)?;
                Ok(Admitted::Append(self.stamp(batch.into_batch())))
            }
        }
    }

    /// Like [`Leader::admit`], for the marker that ends a transaction.
    pub fn admit_marker(&self, request: &MarkerRequest, now: Timestamp) -> Result<Admitted, Refused> {
        self.check_in_sync(Acks::All)?;
        if let Some(skipped) = self.instead_of_marker(request.producer)? {
            return Ok(skipped);
        }
        if !request.resolves {
            self.check_not_reopened(request.producer)?;
        }
        self.producers.check_marker(request)?;
        Ok(Admitted::Append(self.stamp(request.marker.to_batch(request.producer, request.epoch, now))))
    }

    /// The marker of a transaction which has been open since a leader epoch before `restored`, if one has an outcome. The
    /// topic was deleted then, so its coordinator may have skipped this partition; or the transaction was copied from a source
    /// that is no longer followed. The marker does not wait for enough in-sync replicas: a later marker of the producer must not
    /// come first.
    pub fn admit_end_after_restore(
        &self,
        restored: LeaderEpoch,
        outcomes: &Outcomes,
        now: Timestamp,
    ) -> Option<Admitted> {
        let is_earlier =
            |first: Offset| self.epochs.at(first.max(self.log_start)).is_some_and(|epoch| epoch < restored);
        let open = self.producers.transactions().open();
        let mut earlier = open.take_while(|(first, _)| self.ends_transactions() && is_earlier(*first));
        // The outcome may be that of a later transaction than a reopened one.
        let outcome = |id| outcomes.commits(id).filter(|_| !self.is_reopened(id));
        let (id, commits) = earlier.find_map(|(_, id)| Some((id, outcome(id)?)))?;
        let producer = self.producers.get(id)?;
        let marker = EndMarker { commits, coordinator_epoch: producer.coordinator_epoch.max(0) };
        Some(Admitted::Append(self.stamp(marker.to_batch(id, producer.epoch, now))))
    }

    fn check_in_sync(&self, acks: Acks) -> Result<(), Refused> {
        match self.replicas.check_min_in_sync() {
            Err((in_sync, wanted)) if acks == Acks::All => Err(Refused::TooFewInSync { in_sync, wanted }),
            _ => Ok(()),
        }
    }

    fn stamp(&self, batch: Batch) -> Stamped {
        let header = Header { base_offset: self.log_end, leader_epoch: self.epoch, ..batch.header };
        Stamped { header, records: batch.records }
    }

    /// Whether the next batch of a transactional producer needs a verification. If so, the token proves to
    /// [`Leader::admit`] that no marker was written in the meantime.
    pub fn verify(&mut self, batch: Unverified, now: Timestamp) -> Result<Verification, Refused> {
        let Unverified { producer, epoch, .. } = batch;
        self.check_not_reopened(producer)?;
        if let Some(current) = self.producers.epoch_of(producer).filter(|current| epoch < *current) {
            return Err(producers::Refused::StaleEpoch { sent: epoch, current }.into());
        }
        if self.producers.is_in_transaction(producer, epoch) {
            return Ok(Verification::NotNeeded);
        }
        if let Some(state) = self.read_only {
            return Err(Refused::ReadOnly(state));
        }
        let mut token = self.verifications.begin(batch, now);
        token.leader_epoch = Some(self.epoch());
        Ok(Verification::Needed(token))
    }

    /// A verification has failed, or its batch was refused.
    pub fn end_verification(&mut self, token: VerificationToken) {
        self.verifications.fail(token);
    }

    /// Records that the log has ordered the run of `stamped`.
    pub fn ordered(&mut self, stamped: Stamped, now: Timestamp) {
        let header = stamped.header;
        debug_assert_eq!(header.base_offset, self.log_end, "a batch is ordered where it was admitted");
        self.log_end = header.next_offset();
        self.replicas.ordered(header.size_bytes() as u64);
        let marker = EndMarker::read(&header, &stamped.records);
        self.producers.record(&header, marker, now, self.high_watermark);
        if header.attributes.is_transactional() {
            self.verifications.appended(&header);
        }
        self.epochs.record(header.leader_epoch, header.base_offset);
        self.assert_ordered(&header);
    }

    /// Acknowledges `key` when everything below `next_offset` is stored as `acks` requires, possibly immediately.
    pub fn await_acks(&mut self, acks: Acks, next_offset: Offset, key: K) {
        let (waiting, reached) = match acks {
            Acks::None => return,
            Acks::Leader => (&mut self.awaiting_written, self.flushing.accepted_end()),
            Acks::All => (&mut self.awaiting_committed, self.high_watermark),
        };
        if self.failed {
            self.effects.push_back(Effect::Abandon { key, why: Abandoned::LogFailed });
        } else if next_offset <= reached {
            self.effects.push_back(Effect::Acknowledge { key });
        } else {
            // Duplicates wait for earlier offsets than the requests before them. The queue stays sorted; nearly all
            // insertions are at its end.
            let at = waiting.partition_point(|(offset, _)| *offset <= next_offset);
            waiting.insert(at, (next_offset, key));
        }
    }

    /// Acknowledges `key` when this leader's own log holds everything that is written now with the topic's durability,
    /// possibly immediately. Does not wait for other replicas.
    pub fn await_local_sync(&mut self, key: K) {
        if self.failed {
            self.effects.push_back(Effect::Abandon { key, why: Abandoned::LogFailed });
        } else if self.written_end <= self.own_end() {
            self.effects.push_back(Effect::Acknowledge { key });
        } else {
            // The written end never decreases, so the queue stays sorted.
            self.awaiting_own.push_back((self.written_end, key));
        }
    }

    /// The end of this leader's log that counts for the topic's durability.
    fn own_end(&self) -> Offset {
        match self.replicas.required(self.durability) {
            Durability::Fsync => self.durable_end,
            Durability::Replicated => self.flushing.accepted_end(),
        }
    }

    /// The log has passed everything below `end` to the operating system.
    pub fn written(&mut self, end: Offset) {
        self.written_end = self.written_end.max(end);
        self.advance();
    }

    /// The sync of an [`Effect::Sync`] has ended: everything below `end` is durable.
    pub fn durable(&mut self, end: Offset) {
        self.flushing.ended();
        self.durable_end = self.durable_end.max(end);
        self.advance();
    }

    /// The log failed. All waiting requests are abandoned.
    pub fn fail(&mut self) {
        self.failed = true;
        self.abandon_all(Abandoned::LogFailed);
    }

    /// This node no longer leads the partition. All waiting requests are abandoned and must be retried at the new
    /// leader.
    pub fn resign(&mut self) {
        self.abandon_all(Abandoned::Resigned);
    }

    fn abandon_all(&mut self, why: Abandoned) {
        let waiting = self.awaiting_written.drain(..).chain(self.awaiting_committed.drain(..));
        let waiting = waiting.chain(self.awaiting_own.drain(..));
        self.effects.extend(waiting.map(|(_, key)| Effect::Abandon { key, why }));
    }

    /// The state from which the next leader epoch starts, in any role. Call [`Leader::resign`] first.
    pub fn into_recovered(self) -> Recovered {
        let log = LogState {
            start: self.log_start,
            end: self.log_end,
            written_end: self.written_end,
            durable_end: self.durable_end,
            last_epoch: self.epochs.latest().unwrap_or_default(),
            ..LogState::default()
        };
        let epoch = self.epoch();
        let Self { log_end: upto, high_watermark, producers, epochs, removed_tombstones_end, .. } = self;
        let checkpoint = Checkpoint { upto, high_watermark, producers, epochs, removed_tombstones_end };
        Recovered { checkpoint, log, agreed_epoch: Some(epoch) }
    }

    /// The written and durable end of the leader's own log.
    pub fn own_ends(&self) -> (Offset, Offset) {
        (self.written_end, self.durable_end)
    }

    /// The end of the records that count as written here; see [`Flushing::accepted_end`].
    pub fn accepted_end(&self) -> Offset {
        self.flushing.accepted_end()
    }

    /// Whether `flush.messages` requires a sync before the record before `next_offset` counts as written.
    pub fn syncs_first(&self, next_offset: Offset) -> bool {
        next_offset.since(self.durable_end) >= self.flushing.flush().messages
    }

    pub fn replicas(&self) -> &Replicas {
        &self.replicas
    }

    /// Whether the high watermark has reached the offset at which this epoch began. Before that, it may be lower than
    /// the high watermark of an earlier leader (KIP-207).
    pub fn has_reached_epoch_start(&self) -> bool {
        self.high_watermark >= self.replicas.epoch_start()
    }

    /// The offset below which committed records may be missing after a failure of the log. Without syncs, that includes those
    /// that an earlier leader has committed.
    pub(crate) fn confirmed_end(&self) -> Offset {
        match self.durability {
            Durability::Fsync => self.high_watermark,
            Durability::Replicated => self.high_watermark.max(self.replicas.epoch_start()),
        }
    }

    /// Applies a change of the partition's metadata.
    pub fn applied(&mut self, membership: Membership, now: Monotonic) {
        self.replicas.applied(membership, now);
        if self.replicas.check_min_in_sync().is_err() {
            // The high watermark does not advance until there are enough in-sync replicas. An error now is better than
            // a time-out later.
            let waiting = self.awaiting_committed.drain(..);
            self.effects.extend(waiting.map(|(_, key)| Effect::Abandon { key, why: Abandoned::TooFewInSync }));
        }
        self.advance();
    }

    /// Handles a follower's request to attach.
    pub fn attach(&mut self, now: Monotonic, from: NodeId, attach: Attach) -> Attached {
        let log = LeaderLog {
            epochs: &self.epochs,
            producers: &self.producers,
            start: self.log_start,
            end: self.log_end,
            high_watermark: self.high_watermark,
            removed_tombstones_end: self.removed_tombstones_end,
        };
        self.replicas.attach(now, from, attach, log)
    }

    /// Handles a follower's progress report.
    pub fn progress(&mut self, now: Monotonic, from: NodeId, progress: Progress) {
        self.replicas.progress(now, from, progress, self.log_end);
        self.advance();
    }

    /// See [`crate::replication::ReplicationChannel::round_trip`].
    pub fn set_round_trip(&mut self, follower: NodeId, round_trip: std::time::Duration) {
        self.replicas.set_round_trip(follower, round_trip);
    }

    pub(crate) fn set_via_store(&mut self, follower: NodeId, is_via_store: bool) {
        self.replicas.set_via_store(follower, is_via_store);
    }

    /// The session with a follower ended.
    pub fn session_down(&mut self, follower: NodeId) {
        self.replicas.session_down(follower);
    }

    /// The log no longer has the next records for a follower. The follower must attach again.
    pub fn end_stream(&mut self, follower: NodeId) {
        self.replicas.end_stream(follower);
    }

    /// The high watermark and the log start, which followers receive with or without records.
    pub fn bounds(&self) -> LogBounds {
        LogBounds { high_watermark: self.high_watermark, log_start: self.log_start }
    }

    fn source(&self, bounds: LogBounds) -> Source {
        Source { log_end: self.log_end, bounds, is_awaited: !self.awaiting_committed.is_empty() }
    }

    /// What must be sent to a follower now.
    pub fn due(&self, now: Monotonic, follower: NodeId) -> Option<Due> {
        if self.failed {
            return None;
        }
        self.replicas.due(now, follower, self.source(self.bounds()))
    }

    /// Records up to `next`, and the current `bounds`, were sent.
    pub fn sent(&mut self, now: Monotonic, follower: NodeId, next: Offset, bytes: u64, bounds: LogBounds) {
        self.replicas.sent(now, follower, next, bytes, self.source(bounds));
    }

    /// See [`Replicas::sent_file_part`].
    pub fn sent_file_part(&mut self, now: Monotonic, follower: NodeId, bytes: u64) {
        self.replicas.sent_file_part(now, follower, bytes);
    }

    /// When [`Leader::due`] must be called again for the followers, or the log must be synced, if nothing else happens.
    /// Excludes followers whose next message is already being prepared; they are checked when it is sent.
    pub fn deadline(&self, is_being_made: impl Fn(NodeId) -> bool) -> Option<Monotonic> {
        if self.failed {
            return None;
        }
        let due_at = self.replicas.due_at(self.source(self.bounds()), is_being_made);
        let awaits_until = self.replicas.awaited().map(|(_, until)| until);
        due_at.into_iter().chain(self.sync_deadline()).chain(awaits_until).min()
    }

    /// The throttle delays records for this follower until then, unless the high watermark waits for the follower.
    pub fn hold(&mut self, follower: NodeId, until: Monotonic) {
        self.replicas.hold(follower, until);
    }

    /// The partition is no longer throttled.
    pub fn release(&mut self) {
        self.replicas.release();
    }

    /// The in-sync set to request from the controller, if it differs from the current one.
    pub fn wanted_in_sync(
        &mut self,
        now: Monotonic,
        blocked: &BTreeSet<NodeId>,
        may_join: impl Fn(NodeId) -> bool,
    ) -> Option<BTreeSet<NodeId>> {
        if self.failed {
            return None;
        }
        let log = LeaderLog {
            epochs: &self.epochs,
            producers: &self.producers,
            start: self.log_start,
            end: self.log_end,
            high_watermark: self.high_watermark,
            removed_tombstones_end: self.removed_tombstones_end,
        };
        self.replicas.wanted_in_sync(now, log, self.durability, blocked, may_join)
    }

    /// Creates the request for a new in-sync set. From now on the high watermark waits for both sets.
    pub fn ask(&mut self, wanted: BTreeSet<NodeId>, blocked: &BTreeSet<NodeId>) -> InSyncRequest {
        self.replicas.ask(wanted, blocked)
    }

    /// See [`crate::driver::PartitionDriver::next_synced_request`].
    pub(crate) fn ask_as_synced(&mut self) -> Option<InSyncRequest> {
        if self.failed { None } else { self.replicas.ask_as_synced(self.high_watermark, self.durable_end) }
    }

    /// The controller has finally refused the request.
    pub fn in_sync_request_refused(&mut self, request: &InSyncRequest) {
        self.replicas.refused(request);
        self.advance();
    }

    /// The log now starts at `start`.
    pub fn trimmed(&mut self, start: Offset) {
        self.log_start = self.log_start.max(start);
        self.high_watermark = self.high_watermark.max(self.log_start);
        self.epochs.truncate_prefix(self.log_start);
        self.producers.trimmed(self.log_start);
    }

    /// A compaction is about to remove these tombstones and markers. Returns the followers whose streams that has ended.
    pub fn remove_tombstones(&mut self, Removal { end, aborts }: &Removal) -> Vec<NodeId> {
        self.removed_tombstones_end = self.removed_tombstones_end.max(*end);
        self.producers.forget_aborted(aborts);
        self.replicas.remove_tombstones(*end)
    }

    /// Removes producers that were not seen since `horizon`, and the longest inactive ones beyond `count_max`.
    pub fn expire_producers(&mut self, horizon: Timestamp, count_max: usize) {
        self.producers.prune_batches(self.high_watermark);
        self.producers.expire(horizon, count_max);
        self.verifications.expire(horizon, count_max);
    }

    pub(crate) fn evict_producers(&mut self, horizon: Timestamp) {
        self.producers.evict(horizon, self.high_watermark);
    }

    pub(crate) fn pause_checks(&mut self) {
        self.replicas.pause_checks();
    }

    /// The state to save, so that a restart does not need to read the log below its current end. The log must have made
    /// its records durable before the checkpoint is useful; recovery ignores a checkpoint about lost records.
    pub fn checkpoint(&self) -> Checkpoint {
        Checkpoint {
            upto: self.log_end,
            high_watermark: self.high_watermark,
            producers: self.producers.clone(),
            epochs: self.epochs.clone(),
            removed_tombstones_end: self.removed_tombstones_end,
        }
    }

    pub fn poll_effect(&mut self) -> Option<Effect<K>> {
        self.assert_invariants();
        self.effects.pop_front()
    }

    /// Updates everything that depends on the ends of the log and the progress of the followers: acknowledgements, high
    /// watermark, and the next sync.
    fn advance(&mut self) {
        if self.failed {
            return;
        }
        self.flushing.accept(self.written_end, self.durable_end);
        let accepted_end = self.flushing.accepted_end();
        while let Some((_, key)) = self.awaiting_written.pop_front_if(|(offset, _)| *offset <= accepted_end) {
            self.effects.push_back(Effect::Acknowledge { key });
        }
        let own = self.own_end();
        if let Some(committed) = self.replicas.committed(self.replicas.required(self.durability), own)
            && committed > self.high_watermark
        {
            self.assert_committed(committed);
            self.high_watermark = committed;
            self.effects.push_back(Effect::WatermarkAdvanced { to: committed });
        }
        while let Some((_, key)) = self.awaiting_committed.pop_front_if(|(offset, _)| *offset <= self.high_watermark) {
            self.effects.push_back(Effect::Acknowledge { key });
        }
        while let Some((_, key)) = self.awaiting_own.pop_front_if(|(offset, _)| *offset <= own) {
            self.effects.push_back(Effect::Acknowledge { key });
        }
        if let Some(upto) = self.flushing.begin(self.durability, self.written_end, self.durable_end) {
            self.effects.push_back(Effect::Sync { upto });
        }
    }
}

#[cfg(test)]
mod tests;
