//! The stream from a leader to one follower during a session: what is sent next, and when.
//!
//! The follower's credit, with an overdraft on long paths, limits the records. The log bounds (high watermark and log start) are sent with records, or
//! separately if there are none.
//!
//! **Throttling.** A throttled follower receives log bounds but no records for a while. [`super::replicas`] decides
//! which followers can be throttled.
//!
//! **Small appends are combined.** Each message costs the follower a write, a sync and an answer, whatever its size. So
//! while no producer waits for replicas, only one small message per stream is in transit. Records appended in the
//! meantime are sent when the follower has answered, when there are enough of them (`COALESCE_BYTES`), or after
//! `COALESCE_WAIT_MAX`.

use super::overdraft::Overdraft;
use crate::ids::Offset;
use crate::replication::{Attach, Progress};
use crate::time::Monotonic;
use std::time::Duration;

/// Minimum interval between messages without records to a follower. The delay for consumers of the follower is
/// negligible. Without the limit, a busy partition would send its high watermark as often as records.
pub(super) const BOUNDS_ONLY_INTERVAL: Duration = Duration::from_millis(5);

/// This many bytes of records are sent without waiting for more, because the cost of a message is then small in
/// comparison.
pub(super) const COALESCE_BYTES: u64 = 16 << 10;

/// Maximum time that records wait for a follower's answer. For distant followers, several messages in transit are
/// better than delayed records.
pub(super) const COALESCE_WAIT_MAX: Duration = Duration::from_millis(2);

/// The overdraft of a stream through the object store: 100 MB/s if records take 0.35 s. It is fixed, because a producer with acks=1
/// would leave the follower behind while it grows. On the leader, its memory for such records bounds the sum. On the follower,
/// the engine refuses appends beyond its limit of unwritten bytes, and the follower then discards them.
pub(super) const STORE_OVERDRAFT_BYTES: u64 = 32 << 20;

/// The state of a stream to one follower.
#[derive(Clone, Copy, Debug)]
pub struct Stream {
    /// Offset of the next records to send.
    next: Offset,
    /// Since the follower attached: bytes that may be sent, and bytes that were sent.
    credit_bytes: u64,
    sent_bytes: u64,
    overdraft: Overdraft,
    /// The overdraft is then at least [`STORE_OVERDRAFT_BYTES`].
    is_via_store: bool,
    /// End offset of the records that the follower has reported.
    answered: Offset,
    /// Bytes that are still to be sent. A very large number if unknown.
    unsent_bytes: u64,
    /// When records were last sent.
    records_sent_at: Monotonic,
    /// The high watermark and log start that were last sent.
    sent_bounds: LogBounds,
    /// When bounds were last sent without records.
    bounds_sent_at: Option<Monotonic>,
    /// The follower is throttled: no records until then, while it is not in sync.
    held_until: Option<Monotonic>,
}

impl Stream {
    /// Creates the stream for a follower that has attached. `leader_end` is the end of the leader's log.
    pub fn new(now: Monotonic, attach: &Attach, leader_end: Offset, high_watermark: Offset) -> Self {
        Self {
            next: attach.log_end,
            credit_bytes: attach.credit_bytes,
            sent_bytes: 0,
            overdraft: Overdraft::new(now, attach.credit_bytes),
            is_via_store: false,
            answered: attach.log_end,
            unsent_bytes: if attach.log_end < leader_end { u64::MAX / 2 } else { 0 },
            records_sent_at: now,
            sent_bounds: LogBounds { high_watermark, log_start: Offset::ZERO },
            bounds_sent_at: None,
            held_until: None,
        }
    }

    /// Handles a progress report. Returns false if the follower reports records that were not sent.
    pub fn answered(&mut self, progress: &Progress) -> bool {
        let is_possible = progress.written_end <= self.next;
        if is_possible {
            self.credit_bytes = self.credit_bytes.max(progress.credit_bytes);
            self.answered = self.answered.max(progress.written_end);
        }
        is_possible
    }

    /// A follower counts only for records that it had when it attached, or that were sent since.
    pub(super) fn assert_was_sent(&self, written_end: Offset) {
        let Self { next, answered, .. } = *self;
        debug_assert!(answered <= next, "a follower has answered for {answered}, but only {next} was sent");
        debug_assert!(written_end <= next, "a follower counts with {written_end}, but only {next} was sent");
    }

    /// Adapts the overdraft after a progress report.
    pub(super) fn measure(&mut self, now: Monotonic) {
        self.overdraft.credited(now, self.credit_bytes);
    }

    pub(super) fn set_round_trip(&mut self, round_trip: Duration) {
        self.overdraft.set_round_trip(round_trip);
    }

    pub(super) fn set_via_store(&mut self, is_via_store: bool) {
        self.is_via_store = is_via_store;
    }

    pub(super) fn is_via_store(&self) -> bool {
        self.is_via_store
    }

    /// The leader's log has grown by this many bytes.
    pub fn ordered(&mut self, bytes: u64) {
        self.unsent_bytes = self.unsent_bytes.saturating_add(bytes);
    }

    /// A size for the next read that holds all unsent records, also in an engine that counts its own framing.
    pub(super) fn read_bytes(&self) -> u64 {
        self.unsent_bytes.saturating_mul(2).max(COALESCE_BYTES)
    }

    /// What must be sent now: records, or updated bounds. `None` if everything was sent, or if it must be sent later
    /// ([`Stream::due_at`]). `held_until` is `None` if the follower may not be throttled.
    pub fn due(&self, now: Monotonic, source: Source, held_until: Option<Monotonic>) -> Option<Due> {
        if self.coalesce_until(source).is_some_and(|until| until > now) {
            // The bounds will be sent with the records.
            return None;
        }
        let is_held = held_until.is_some_and(|until| until > now);
        let credit = if is_held { 0 } else { self.credit_for(source.log_end) };
        let send_bounds = self.sent_bounds != source.bounds && self.next_bounds_at() <= now;
        (credit > 0 || send_bounds).then_some(Due { from: self.next, bytes_max: credit })
    }

    /// The latest time at which [`Stream::due`] returns something if no records are appended before.
    pub fn due_at(&self, source: Source, held_until: Option<Monotonic>) -> Option<Monotonic> {
        let bounds_due = (self.sent_bounds != source.bounds).then(|| self.next_bounds_at());
        let held = held_until.filter(|_| self.credit_for(source.log_end) > 0);
        match self.coalesce_until(source) {
            // Records are sent then, unless the follower is throttled.
            Some(until) if held.is_none() => Some(until),
            coalesces => bounds_due.into_iter().chain(held).min().map(|at| coalesces.map_or(at, |until| at.max(until))),
        }
    }

    /// Records up to `next`, and the current bounds, were sent.
    pub fn sent(&mut self, now: Monotonic, next: Offset, bytes: u64, source: Source) {
        self.next = self.next.max(next);
        self.sent_bytes += bytes;
        self.overdraft.sent(now);
        self.unsent_bytes = if self.next < source.log_end { self.unsent_bytes.saturating_sub(bytes) } else { 0 };
        self.sent_bounds = source.bounds;
        if bytes == 0 {
            self.bounds_sent_at = Some(now);
        } else {
            self.held_until = None;
            self.records_sent_at = now;
        }
    }

    /// A part of a file was sent. It has no bounds, and the next offset stays at the file's base.
    pub fn sent_file_part(&mut self, now: Monotonic, bytes: u64) {
        self.sent_bytes += bytes;
        self.overdraft.sent(now);
        self.held_until = None;
        self.records_sent_at = now;
    }

    /// Delays records until then, if the follower may be throttled.
    pub fn hold(&mut self, until: Monotonic) {
        self.held_until = Some(until);
    }

    pub fn release(&mut self) {
        self.held_until = None;
    }

    pub fn held_until(&self) -> Option<Monotonic> {
        self.held_until
    }

    /// Bytes of records that may be sent; zero if there are no records to send.
    fn credit_for(&self, leader_end: Offset) -> u64 {
        let overdraft_bytes_min = if self.is_via_store { STORE_OVERDRAFT_BYTES } else { 0 };
        let allowed = self.credit_bytes.saturating_add(self.overdraft.bytes().max(overdraft_bytes_min));
        if self.next < leader_end { allowed.saturating_sub(self.sent_bytes) } else { 0 }
    }

    /// Until when small appends wait to be combined; `None` if they do not wait.
    fn coalesce_until(&self, source: Source) -> Option<Monotonic> {
        let little = self.unsent_bytes < COALESCE_BYTES && !source.is_awaited;
        let coalesces = little && self.answered < self.next && self.credit_for(source.log_end) > 0;
        coalesces.then(|| self.records_sent_at + COALESCE_WAIT_MAX)
    }

    /// The earliest time at which bounds may be sent without records.
    fn next_bounds_at(&self) -> Monotonic {
        self.bounds_sent_at.map_or(Monotonic(Duration::ZERO), |at| at + BOUNDS_ONLY_INTERVAL)
    }
}

/// The leader's high watermark and log start. Followers receive them with records, or separately.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogBounds {
    pub high_watermark: Offset,
    pub log_start: Offset,
}

/// The state of the leader that its streams depend on.
#[derive(Clone, Copy, Debug)]
pub struct Source {
    pub log_end: Offset,
    pub bounds: LogBounds,
    /// Whether produce requests wait for the followers.
    pub is_awaited: bool,
}

/// The next message to a follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Due {
    /// Offset of the first record.
    pub from: Offset,
    /// Maximum bytes of records. Zero if there are none, or no credit. Otherwise the first batch may exceed it, because
    /// a large batch could never be sent if it had to fit.
    pub bytes_max: u64,
}
