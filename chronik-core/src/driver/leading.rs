//! The leader's part of the driver: appends, acknowledgements, and the streams to followers.
//!
//! **Records are sent before they are written.** Followers receive records from the log's tail as soon as they are
//! ordered, while the leader is still writing them. If the leader fails, the additional records of a follower are
//! truncated, or the follower becomes the next leader and keeps them. At most one read per follower is in progress, so
//! a follower whose records must be read from the disk does not delay the others.
//!
//! **Throttling** (KIP-73) applies only to reads for followers outside the in-sync set. Bytes are requested from the
//! broker's throttle before the read and corrected when the size of the result is known. A cancelled read returns its
//! bytes.

use super::budget::Urgency;
use super::files::{Next, Sending};
use super::{AppendError, AppendInfo, Completion, Found, HostEffect, PartitionDriver, Role};
use crate::batch::{self, Batch, CheckedBatch};
use crate::compaction::gaps::begin_at;
use crate::ids::{LeaderEpoch, NodeId, Offset};
use crate::partition::leader::{Acks, Admitted, Effect, Leader};
use crate::partition::mirrored::CopiedBatch;
use crate::partition::outcomes::Outcomes;
use crate::partition::producers::MarkerRequest;
use crate::partition::stream::LogBounds;
use crate::partition::verification::{Unverified, Verification, VerificationToken};
use crate::pending::{Done, Started};
use crate::replication::{Message, Permit, Records};
use crate::time::Now;
use crate::wal::{Cause, Chunk, ReadRange, Refused, WalError};

/// Maximum bytes of records in a message to a follower, except for a single larger batch. Large enough to make the cost
/// per message small, and small enough that partitions which share a connection take turns.
const MESSAGE_BYTES_MAX: u64 = 1 << 20;

/// The token of a read that waits to be repeated.
const FAILED_READ: u64 = 0;

/// A read in progress for a follower.
#[derive(Debug)]
pub(super) struct Reading {
    token: u64,
    from: Offset,
    /// Bytes that the throttle granted for this read; `None` if it is not throttled.
    given: Option<u64>,
    permit: Permit,
}

impl<K> PartitionDriver<K> {
    /// Appends a batch to the log, unless it is a duplicate. If given, `key` is acknowledged when the condition of
    /// `acks` is met.
    pub fn append(
        &mut self,
        batch: CheckedBatch,
        acks: Acks,
        key: Option<K>,
        now: Now,
    ) -> Result<AppendInfo, AppendError> {
        self.append_verified(batch, acks, None, key, now)
    }

    /// Like [`PartitionDriver::append`], for the first batch of a transaction: see [`PartitionDriver::verify`].
    pub fn append_verified(
        &mut self,
        batch: CheckedBatch,
        acks: Acks,
        verified: Option<VerificationToken>,
        key: Option<K>,
        now: Now,
    ) -> Result<AppendInfo, AppendError> {
        let leader = self.working_leader()?;
        // The node was elected again during the verification. The producer retries this error, but not that of a void token.
        if verified.is_some_and(|token| token.leader_epoch != Some(leader.epoch())) {
            return Err(AppendError::NotLeader);
        }
        let admitted = leader.admit(batch, acks, verified)?;
        self.append_admitted(admitted, acks, key, now)
    }

    /// Ends a producer's transaction. `key` is acknowledged when the marker is committed.
    pub fn append_marker(
        &mut self,
        request: &MarkerRequest,
        key: Option<K>,
        now: Now,
    ) -> Result<AppendInfo, AppendError> {
        let admitted = self.working_leader()?.admit_marker(request, now.wall)?;
        self.append_admitted(admitted, Acks::All, key, now)
    }

    /// Appends batches of a mirror's source until one is refused, and returns how many were appended. If that is all of them,
    /// `key` is acknowledged when they are committed.
    pub fn append_copied(&mut self, batches: &[CopiedBatch], key: K, now: Now) -> (usize, Result<(), AppendError>) {
        let mut count = 0;
        let outcome = batches.iter().try_for_each(|copied| {
            let stamped = self.working_leader()?.admit_copied(copied)?;
            self.order(Admitted::Append(stamped), now).map(|_| count += 1)
        });
        if let (Ok(()), Role::Leader(leader)) = (&outcome, &mut self.role) {
            leader.await_acks(Acks::All, leader.log_end(), key);
        }
        // Only now, so that followers get the batches in one message.
        self.run(now);
        (count, outcome)
    }

    /// Appends the markers of [`Leader::admit_end_after_restore`]. Returns their number.
    pub fn end_after_restore(
        &mut self,
        restored: LeaderEpoch,
        outcomes: &Outcomes,
        now: Now,
    ) -> Result<usize, AppendError> {
        let mut ended = 0;
        while let Some(admitted) = self.working_leader()?.admit_end_after_restore(restored, outcomes, now.wall) {
            self.append_admitted(admitted, Acks::None, None, now)?;
            ended += 1;
        }
        Ok(ended)
    }

    /// See [`Leader::verify`].
    pub fn verify(&mut self, batch: Unverified, now: Now) -> Result<Verification, AppendError> {
        Ok(self.working_leader()?.verify(batch, now.wall)?)
    }

    pub fn end_verification(&mut self, token: VerificationToken) {
        if let Role::Leader(leader) = &mut self.role {
            leader.end_verification(token);
        }
    }

    fn working_leader(&mut self) -> Result<&mut Leader<K>, AppendError> {
        match &mut self.role {
            Role::Follower(..) => Err(AppendError::NotLeader),
            // The log may still accept appends, for example after a failed truncation, but the role's state may not
            // match it.
            Role::Leader(_) if self.failed => Err(AppendError::Log(Refused::Failed)),
            Role::Leader(leader) => Ok(leader),
        }
    }

    fn append_admitted(
        &mut self,
        admitted: Admitted,
        acks: Acks,
        key: Option<K>,
        now: Now,
    ) -> Result<AppendInfo, AppendError> {
        let info = self.order(admitted, now)?;
        if let (Some(key), Role::Leader(leader)) = (key, &mut self.role) {
            leader.await_acks(acks, info.next_offset, key);
        }
        self.run(now);
        Ok(info)
    }

    /// Passes a new batch to the log. The caller must then carry out the leader's effects.
    #[inline]
    fn order(&mut self, admitted: Admitted, now: Now) -> Result<AppendInfo, AppendError> {
        let Role::Leader(leader) = &mut self.role else { return Err(AppendError::NotLeader) };
        let info = match admitted {
            Admitted::Duplicate(earlier) => {
                let (base_offset, next_offset) = (earlier.base_offset, earlier.last_offset + 1);
                AppendInfo { base_offset, next_offset, found: Found::Duplicate }
            }
            Admitted::Forgotten { before } => {
                AppendInfo { base_offset: Offset(-1), next_offset: before, found: Found::Forgotten }
            }
            Admitted::Append(stamped) => {
                debug_assert!(!self.failed, "a batch is appended to a failed log at {}", leader.log_end());
                let run = stamped.run();
                let (base_offset, next_offset) = (run.base, run.next_offset);
                let done = Done::new(self.inboxes.written.clone(), self.cuts);
                let started = match self.log.append(run, done) {
                    Ok(started) => started,
                    Err(rejected) => {
                        // The log failed in an operation that was not reported here, such as a trim or a checkpoint.
                        // Unless this node gives up leadership now, the partition accepts no records until the broker
                        // is restarted.
                        if rejected.why == Refused::Failed {
                            self.fail(WalError::Failed(Cause::new(rejected.why)));
                            self.run(now);
                        }
                        return Err(rejected.why.into());
                    }
                };
                leader.ordered(stamped, now.wall);
                self.writes.begin(now.monotonic);
                if let Started::Now(outcome) = started {
                    self.handle_completion(Completion::Written(self.cuts, outcome), now);
                }
                AppendInfo { base_offset, next_offset, found: Found::New }
            }
        };
        Ok(info)
    }

    /// See [`crate::partition::leader::Leader::await_local_sync`]. A follower drops `key`.
    pub fn await_local_sync(&mut self, key: K, now: Now) {
        if let Role::Leader(leader) = &mut self.role {
            leader.await_local_sync(key);
            self.run(now);
        }
    }

    /// See [`crate::replication::ReplicationChannel::round_trip`]. It applies until the follower attaches again.
    pub fn set_round_trip(&mut self, follower: NodeId, round_trip: std::time::Duration) {
        if let Role::Leader(leader) = &mut self.role {
            leader.set_round_trip(follower, round_trip);
        }
    }

    /// See [`crate::replication::ReplicationChannel::is_via_store`]. It applies until the follower attaches again.
    pub fn set_via_store(&mut self, follower: NodeId, is_via_store: bool) {
        if let Role::Leader(leader) = &mut self.role {
            leader.set_via_store(follower, is_via_store);
        }
    }

    pub(super) fn run_leader(&mut self, now: Now) -> bool {
        let mut busy = false;
        while let Role::Leader(leader) = &mut self.role
            && let Some(effect) = leader.poll_effect()
        {
            match effect {
                Effect::Acknowledge { key } => self.outward.push(HostEffect::Acknowledge { key }),
                Effect::Abandon { key, why } => self.outward.push(HostEffect::Abandon { key, why }),
                Effect::WatermarkAdvanced { to } => self.outward.push(HostEffect::WatermarkAdvanced { to }),
                Effect::Sync { upto } => self.sync(upto, now),
            }
            busy = true;
        }
        self.stream(now) || busy
    }

    /// Sends records or log bounds to the followers, and starts the next reads for them.
    fn stream(&mut self, now: Now) -> bool {
        let Role::Leader(leader) = &mut self.role else { return false };
        let mut busy = false;
        let followers: smallvec::SmallVec<[NodeId; 8]> = leader.replicas().streams().collect();
        for to in followers {
            let Role::Leader(leader) = &mut self.role else { return busy };
            if self.reads.contains_key(&to) || self.permits.is_awaited(leader.replicas(), to) {
                continue;
            }
            let Some(due) = leader.due(now.monotonic, to) else { continue };
            busy = true;
            if due.bytes_max == 0 {
                let bounds = leader.bounds();
                leader.sent(now.monotonic, to, due.from, 0, bounds);
                self.send_records(to, bounds, Vec::new(), None);
                continue;
            }
            // A slow read holds its whole permit, which other partitions then lack.
            let wanted = due.bytes_max.min(MESSAGE_BYTES_MAX).min(leader.replicas().read_bytes(to));
            let Some(mut permit) = self.permits.ask(to, Urgency::of(leader.replicas(), to), wanted) else { continue };
            permit.is_late = leader.replicas().is_late(to);
            let mut bytes_max = wanted.min(permit.bytes());
            let mut given = None;
            if self.throttled && leader.replicas().is_catching_up(to) {
                match self.throttles.leader.ask(now.monotonic, bytes_max) {
                    Ok(bytes) => (bytes_max, given) = (bytes, Some(bytes)),
                    Err(until) => {
                        // The follower is checked again, because it may still need log bounds.
                        leader.hold(to, until);
                        continue;
                    }
                }
            }
            debug_assert!(due.from < leader.log_end(), "a read for node {to} begins at the end, at {}", due.from);
            self.next_token += 1;
            let token = self.next_token;
            self.reads.insert(to, Reading { token, from: due.from, given, permit });
            let done = Done::new(self.inboxes.read.clone(), token);
            let next = match self.sending.get_mut(&to) {
                Some(sending) => sending.next(&*self.log, due.from, leader.high_watermark(), leader.log_end(), || {
                    self.permits.ask_for_file(to)
                }),
                None => Next::Batches(leader.log_end()),
            };
            let started = match next {
                Next::Batches(upto) => self
                    .log
                    .read(ReadRange { from: due.from, upto, max_bytes: bytes_max as usize, min_one: true }, done),
                Next::File(file, position) => file.read(position..file.info().bytes.min(position + bytes_max), done),
            };
            if let Started::Now(outcome) = started {
                self.has_read(token, outcome, now);
            }
        }
        busy
    }

    /// Handles a completed read. A read without an entry was for a stream that has ended.
    pub(super) fn has_read(&mut self, token: u64, outcome: Result<Chunk, WalError>, now: Now) {
        let Some((to, mut reading)) = self.reads.extract_if(.., |_, reading| reading.token == token).next() else {
            return;
        };
        let bytes = outcome.as_ref().map_or(0, |chunk| chunk.bytes.len() as u64);
        self.correct_throttle(&reading, bytes);
        reading.permit.resize(bytes);
        if self.sending.get(&to).is_some_and(Sending::has_file) {
            return self.has_read_file(to, outcome, reading.permit, now);
        }
        let Role::Leader(leader) = &mut self.role else { return };
        let bounds = leader.bounds();
        match outcome {
            Ok(chunk) => {
                match batch::batches(&chunk.bytes).collect::<Result<Vec<_>, _>>() {
                    Ok(mut found) if !found.is_empty() => {
                        if found[0].header.base_offset < reading.from {
                            found[0] = begin_at(found[0].clone(), reading.from);
                        }
                        let next = found.last().map_or(reading.from, |batch| batch.header.next_offset());
                        leader.sent(now.monotonic, to, next, bytes, bounds);
                        self.send_records(to, bounds, found, Some(reading.permit));
                    }
                    // The stored records were valid, and the range was not empty: the log is damaged.
                    _ => self.fail(WalError::Corrupt { offset: reading.from }),
                }
            }
            Err(WalError::OutOfRange { start, .. }) => {
                // The log was trimmed past the follower's position. The log bounds make it attach again. The log start
                // is taken from the error, because the trim may not be reported yet, or never. With an older log start,
                // the follower would wait for ever for a stream that has ended.
                leader.trimmed(start.min(leader.high_watermark()));
                leader.end_stream(to);
                let bounds = leader.bounds();
                self.send_records(to, bounds, Vec::new(), None);
            }
            Err(why @ (WalError::Corrupt { .. } | WalError::Io(_))) if self.is_repaired => {
                let corrupt = if let WalError::Corrupt { offset } = why { Some(offset) } else { None };
                self.outward.push(HostEffect::Unreadable {
                    offset: corrupt.unwrap_or(reading.from),
                    is_corrupt: corrupt.is_some(),
                });
                self.reads.insert(to, Reading { token: FAILED_READ, given: None, ..reading });
            }
            Err(cause) => self.fail(cause),
        }
    }

    /// A client's read has found damaged records. If another replica is in sync, this one fails, so that the other can
    /// lead and this one can be replicated again. Otherwise this replica continues and serves the undamaged records.
    pub fn found_damaged(&mut self, offset: Offset, now: Now) {
        let others_have_it = match &self.role {
            Role::Leader(leader) => leader.replicas().in_sync().len() > 1,
            Role::Follower(..) => true,
        };
        if others_have_it {
            self.fail(WalError::Corrupt { offset });
            self.run(now);
        }
    }

    /// From now on, failed reads for followers cause [`HostEffect::Unreadable`].
    pub fn leave_repairs_to_host(&mut self) {
        self.is_repaired = true;
    }

    pub fn retry_reads(&mut self, now: Now) {
        self.reads.retain(|_, reading| reading.token != FAILED_READ);
        self.run(now);
    }

    /// Cancels the read and the file of a stream that has ended.
    pub(super) fn forget_read(&mut self, to: NodeId) {
        self.sending.remove(&to);
        if let Some(reading) = self.reads.remove(&to) {
            self.correct_throttle(&reading, 0);
        }
    }

    pub(super) fn forget_reads(&mut self) {
        self.sending.clear();
        for reading in std::mem::take(&mut self.reads).into_values() {
            self.correct_throttle(&reading, 0);
        }
    }

    fn correct_throttle(&self, reading: &Reading, used: u64) {
        if let Some(given) = reading.given {
            self.throttles.leader.settle(given, used);
        }
    }

    fn send_records(&mut self, to: NodeId, bounds: LogBounds, batches: Vec<Batch>, permit: Option<Permit>) {
        let Role::Leader(leader) = &self.role else { return };
        let LogBounds { high_watermark, log_start } = bounds;
        let records = Records { epoch: leader.epoch(), high_watermark, log_start, batches };
        self.send(to, Message::Records(records), permit);
    }

    pub(super) fn send(&mut self, to: NodeId, message: Message, permit: Option<Permit>) {
        self.outward.push(match permit.filter(|_| self.permits.are_counted()) {
            Some(permit) => HostEffect::SendWithPermit { to, message, permit },
            None => HostEffect::Send { to, message },
        });
    }
}
