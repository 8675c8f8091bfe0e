//! The follower of a partition: attaches to the leader, truncates records that the leader does not have, and appends
//! the leader's records.
//!
//! ```text
//! Detached ── session ──▶ Attaching ── Stream ──▶ Streaming
//!    ▲                      ▲ │ │                    │
//!    │ session ends         │ │ └ NotYet ▶ Waiting ──┤ records that do not fit
//!    └── from all phases    │ └── Diverged, Reset ──▶ Cutting
//!                           └── truncated and recovered ─┘
//! ```
//!
//! A follower that lacks sealed segments may receive them as [`files`]. It then goes from Streaming through Installing to Attaching.
//!
//! Invariants:
//!
//! - **Records are appended only at the end of the log**, in the epoch of this leader, after the leader has confirmed
//!   that the logs match.
//! - **Nothing below the local high watermark is truncated** unless the metadata says that the election was unclean,
//!   because those records are committed. If the leader requires such a truncation, the replica becomes
//!   [`Phase::Offline`] and reports the reason.
//! - **A truncation names the records that may have been acknowledged**, so that the host saves them first.
//! - **A log that has missed a removed tombstone gets no records.** It becomes [`Offline::Stale`], and the host replaces it.
//! - **Progress is reported only after the log has reported it**, never for records that were merely passed to it. The
//!   log reports in the order of the calls, so completions of appends before a truncation do not arrive after it. If
//!   [`Flush`] requires a sync, records are reported as written when they are durable.
//! - **A throttled follower gives credit only as the throttle grants it** ([`Follower::credit_wanted`]), and only while
//!   it lacks committed records. The high watermark waits for in-sync replicas, so an in-sync replica lacks none and is
//!   never throttled, even if its metadata is out of date.
//! - One `Follower` serves one leader epoch. For the next epoch, a new one is created from
//!   [`Follower::into_recovered`].

pub mod files;
mod invariants;
mod tombstones;
mod truncation;

use super::checkpoint::Checkpoint;
use super::epochs::Epochs;
use super::flush::{Flush, Flushing};
use super::leader::Durability;
use super::producers::Producers;
use super::recovery::Recovered;
use crate::batch::{Batch, EndMarker, Header};
use crate::ids::{LeaderEpoch, Offset};
use crate::replication::{Attach, Attached, Message, Progress, Records};
use crate::time::{Monotonic, Now, Timestamp};
use crate::wal::LogState;
use bytes::Bytes;
use files::{FileStep, Receiving};
use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

/// Bytes of records that may be in transit to one follower per partition. Enough to keep a stream busy over a round trip of
/// some milliseconds. On long and fast paths the leader adds an overdraft. The leader's node bounds the sum of all partitions.
pub const CREDIT_BYTES: u64 = 4 << 20;
/// If there is nothing else to report, new credit is reported when this much has accumulated, long before the leader
/// runs out of credit.
const CREDIT_REPORT_BYTES: u64 = CREDIT_BYTES / 4;
/// Delay before a follower attaches again to a leader that was not ready. The leader's metadata is rarely further
/// behind.
pub const ATTACH_RETRY_DELAY: Duration = Duration::from_millis(50);
/// A leader that creates thousands of logs takes seconds. The delay then grows to a quarter of the time waited, and at most to this.
const ATTACH_RETRY_DELAY_MAX: Duration = Duration::from_millis(500);
/// Delay before appending again after the log has refused an append. Usually the disk is full, and space must be freed.
pub const APPEND_RETRY_DELAY: Duration = Duration::from_secs(1);

/// The state of a follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// There is no session with the leader.
    Detached,
    /// The follower has sent its log state and waits for the leader's answer.
    Attaching,
    /// The leader was not ready, or sent records that do not fit. The follower attaches again at `until`.
    Waiting { until: Monotonic },
    /// The leader sends records.
    Streaming,
    /// The log is being truncated and recovered.
    Cutting,
    /// A received file is being added to the log.
    Installing,
    /// The replica cannot follow. Only an operator or another election can change that.
    Offline(Offline),
}

/// Why a replica cannot follow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Offline {
    #[error("the leader lacks records from offset {from} on, but records up to {high_watermark} were committed")]
    CommittedRecordsMissing { from: Offset, high_watermark: Offset },
    #[error("the log ends at offset {log_end}, but compaction has removed records that it needs below {removed_end}")]
    Stale { log_end: Offset, removed_end: Offset },
    #[error("the log failed and must be opened again")]
    LogFailed,
}

/// Actions that the driver must carry out, in order.
#[derive(Debug)]
pub enum Effect {
    Send(Message),
    /// Append the batch at the end of the log, which is `at`, and report with [`Follower::written`] or
    /// [`Follower::refused`]. The first batch of an empty log may begin before `at`, because the leader's log may start
    /// inside a batch.
    Append {
        at: Offset,
        batch: Batch,
    },
    /// Make everything below `upto` durable, and report with [`Follower::durable`].
    Sync {
        upto: Offset,
    },
    /// Remove everything from offset `from` on, recover the state from the log, and report with [`Follower::cut`].
    Truncate {
        from: Offset,
    },
    /// Remove all records, so that the log begins at `start`, and report with [`Follower::cut`]. `known` is the
    /// leader's producer state for the records before `start`; `None`: the local state is used.
    Reset {
        start: Offset,
        known: Option<Bytes>,
    },
    /// The leader's log begins at `upto`, so earlier records may be deleted. Report with [`Follower::trimmed`].
    Trim {
        upto: Offset,
    },
    File(FileStep),
    /// Consumers that read from this replica can read more.
    WatermarkAdvanced {
        to: Offset,
    },
    /// Reported once.
    Offline(Offline),
}

/// The state machine of a partition's follower.
#[derive(Debug)]
pub struct Follower {
    epoch: LeaderEpoch,
    durability: Durability,
    /// The last leader epoch that began with an unclean election. Its leader may lack committed records.
    unclean_epoch: Option<LeaderEpoch>,
    /// The epoch that began with an election that did not compare this log. The end of the elected log may be damaged.
    uncompared_epoch: Option<LeaderEpoch>,
    /// See [`Recovered::agreed_epoch`].
    agreed_epoch: Option<LeaderEpoch>,
    /// Whether there is a session with the leader.
    session: bool,
    phase: Phase,
    log_start: Offset,
    log_end: Offset,
    written_end: Offset,
    durable_end: Offset,
    high_watermark: Offset,
    /// The last high watermark received from this leader. The local log has matched the leader's since then.
    leader_high_watermark: Offset,
    flushing: Flushing,
    trim_asked: Offset,
    /// See [`Follower::missed_start`]. `None` until the first message of a stream.
    first_leader_start: Option<Offset>,
    /// While the log is being truncated, the offset from which on records may already be lost. The log does not report
    /// this if the truncation fails.
    cut_at: Option<Offset>,
    /// The truncation in progress removes records from this offset on that may have been acknowledged.
    keep_from: Option<Offset>,
    /// The log has refused an append: after the truncation, the follower waits until then.
    pause_until: Option<Monotonic>,
    /// The first failed attempt to attach since the last stream.
    waits_since: Option<Monotonic>,
    producers: Producers,
    epochs: Epochs,
    /// See [`Checkpoint::removed_tombstones_end`].
    removed_tombstones_end: Offset,
    /// All records of the log are from the leader of this epoch.
    was_empty: bool,
    /// Total bytes that the leader may send since the follower attached.
    credit_bytes: u64,
    received_bytes: u64,
    /// The credit in the last report to the leader.
    reported_credit_bytes: u64,
    /// End offset and size of each append that is not written yet. Its credit is returned when it is written.
    unwritten: VecDeque<(Offset, u64)>,
    unwritten_bytes: u64,
    /// The topic's configuration throttles this replica, and the replica is not in the in-sync set according to the
    /// local metadata.
    throttled: bool,
    /// The throttle granted no credit; the follower requests it again then.
    held_until: Option<Monotonic>,
    /// See [`Attach::files_from`].
    files_from: Offset,
    receiving: Option<Box<Receiving>>,
    effects: VecDeque<Effect>,
}

impl Follower {
    /// Starts following in `epoch` with the recovered state. `unclean_epoch` is the last epoch that began with an
    /// unclean election, whose leader may lack committed records.
    pub fn new(
        recovered: Recovered,
        epoch: LeaderEpoch,
        durability: Durability,
        flush: Flush,
        unclean_epoch: Option<LeaderEpoch>,
    ) -> Self {
        let Recovered { checkpoint, log, agreed_epoch } = recovered;
        let high_watermark = checkpoint.high_watermark;
        let mut follower = Self {
            epoch,
            durability,
            unclean_epoch,
            uncompared_epoch: None,
            agreed_epoch,
            session: false,
            phase: Phase::Detached,
            log_start: Offset::ZERO,
            log_end: Offset::ZERO,
            written_end: Offset::ZERO,
            durable_end: Offset::ZERO,
            high_watermark,
            leader_high_watermark: Offset::ZERO,
            flushing: Flushing::new(flush, Offset::ZERO, Offset::ZERO),
            trim_asked: Offset::ZERO,
            first_leader_start: None,
            cut_at: None,
            keep_from: None,
            pause_until: None,
            waits_since: None,
            producers: Producers::default(),
            epochs: Epochs::default(),
            removed_tombstones_end: Offset::ZERO,
            was_empty: false,
            credit_bytes: 0,
            received_bytes: 0,
            reported_credit_bytes: 0,
            unwritten: VecDeque::new(),
            unwritten_bytes: 0,
            throttled: false,
            held_until: None,
            files_from: Offset::ZERO,
            receiving: None,
            effects: VecDeque::new(),
        };
        follower.restore_state(checkpoint, log);
        follower
    }

    pub fn epoch(&self) -> LeaderEpoch {
        self.epoch
    }

    pub fn phase(&self) -> Phase {
        self.phase
    }

    pub fn log_start(&self) -> Offset {
        self.log_start
    }

    pub fn log_end(&self) -> Offset {
        self.log_end
    }

    /// Consumers may read below this offset. Never beyond the end of this log.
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

    pub fn producers(&self) -> &Producers {
        &self.producers
    }

    /// Changes the durability that acknowledgements require.
    pub fn set_durability(&mut self, durability: Durability, flush: Flush) {
        self.durability = durability;
        self.flushing.set(flush);
        self.flushing.accept(self.written_end, self.durable_end);
        self.sync_if_due();
        self.report();
    }

    /// Syncs records that have been unsynced for too long. To be called after each change and at the deadline.
    pub fn keep_time(&mut self, now: Monotonic) {
        if self.flushing.keep_time(now, self.written_end, self.durable_end) {
            self.sync_if_due();
        }
    }

    /// When [`Follower::tick`] and [`Follower::keep_time`] must be called next.
    pub fn deadline(&self) -> Option<Monotonic> {
        let of_phase = match self.phase {
            Phase::Waiting { until } => Some(until),
            Phase::Streaming if self.is_held_back() => self.held_until,
            _ => None,
        };
        let of_sync = if self.may_sync() { self.flushing.deadline() } else { None };
        of_phase.into_iter().chain(of_sync).min()
    }

    /// Sets whether this replica is throttled while it is not in sync.
    pub fn set_throttled(&mut self, throttled: bool) {
        self.throttled = throttled;
        self.restore_credit();
        if self.credit_bytes > self.reported_credit_bytes {
            self.report();
        }
    }

    /// Whether the replica is throttled and lacks committed records.
    fn is_held_back(&self) -> bool {
        self.throttled && self.lacks_committed()
    }

    /// Whether the leader has committed records that this log lacks, as far as is known.
    pub fn lacks_committed(&self) -> bool {
        self.log_end < self.leader_high_watermark
    }

    /// The producers of the log's content; `None` while it is being truncated.
    pub fn settled_producers(&self) -> Option<&Producers> {
        (!self.is_cutting()).then_some(&self.producers)
    }

    /// Bytes of credit to request from the throttle. The caller answers with [`Follower::grant`] or [`Follower::hold`].
    pub fn credit_wanted(&mut self, now: Monotonic) -> Option<u64> {
        if self.phase != Phase::Streaming || !self.is_held_back() || self.held_until.is_some_and(|until| until > now) {
            return None;
        }
        self.held_until = None;
        let wanted = self.full_credit().saturating_sub(self.credit_bytes);
        (wanted >= CREDIT_REPORT_BYTES).then_some(wanted)
    }

    /// Adds granted credit and reports it to the leader.
    pub fn grant(&mut self, bytes: u64) {
        self.credit_bytes += bytes;
        self.report();
    }

    /// The throttle granted no credit. The follower requests it again at `until`.
    pub fn hold(&mut self, until: Monotonic) {
        self.held_until = Some(until);
    }

    /// The credit without throttling: everything received so far, plus one window, minus what is not written yet.
    fn full_credit(&self) -> u64 {
        (self.received_bytes + CREDIT_BYTES).saturating_sub(self.unwritten_bytes)
    }

    fn restore_credit(&mut self) {
        if !self.is_held_back() {
            self.held_until = None;
            self.credit_bytes = self.credit_bytes.max(self.full_credit());
        }
    }

    pub fn poll_effect(&mut self) -> Option<Effect> {
        self.assert_invariants();
        self.effects.pop_front()
    }

    /// The state from which the next leader epoch starts, in any role.
    pub fn into_recovered(self) -> Recovered {
        let Self { log_end: upto, high_watermark, producers, epochs, removed_tombstones_end, .. } = self;
        let checkpoint = Checkpoint { upto, high_watermark, producers, epochs, removed_tombstones_end };
        let stays_end = self.cut_at.unwrap_or(self.log_end);
        let log = LogState {
            start: self.log_start,
            end: self.log_end,
            written_end: self.written_end.min(stays_end),
            durable_end: self.durable_end.min(stays_end),
            last_epoch: checkpoint.epochs.latest().unwrap_or_default(),
            ..LogState::default()
        };
        Recovered { checkpoint, log, agreed_epoch: self.agreed_epoch }
    }

    /// Followers keep producer state for the case that they become leader.
    pub fn expire_producers(&mut self, horizon: Timestamp, count_max: usize) {
        self.producers.prune_batches(self.high_watermark);
        self.all_producers().for_each(|producers| producers.expire(horizon, count_max));
    }

    pub(crate) fn evict_producers(&mut self, horizon: Timestamp) {
        let high_watermark = self.high_watermark;
        self.all_producers().for_each(|producers| producers.evict(horizon, high_watermark));
    }

    /// The offset of the last [`Effect::Trim`], until the log starts there.
    pub fn wanted_start(&self) -> Option<Offset> {
        (self.trim_asked > self.log_start && !self.is_cutting()).then_some(self.trim_asked)
    }

    /// The part of [`Follower::wanted_start`] that the leader had deleted before this stream began, which may be long ago.
    pub fn missed_start(&self) -> Option<Offset> {
        let wanted = self.wanted_start()?;
        Some(self.first_leader_start.unwrap_or(wanted).min(wanted)).filter(|start| *start > self.log_start)
    }

    /// Whether the leader has named its start, and no trim from before this stream is left.
    pub fn has_followed_trims(&self) -> bool {
        self.first_leader_start.is_some_and(|start| start <= self.log_start)
    }

    /// The producer states of the log, and those of the log with the file that is being received.
    fn all_producers(&mut self) -> impl Iterator<Item = &mut Producers> {
        std::iter::once(&mut self.producers).chain(self.receiving.as_mut().map(|receiving| &mut receiving.producers))
    }

    /// The end offset of the records that the leader counts on here, and [`Recovered::agreed_epoch`].
    pub fn promised(&self) -> (Offset, Option<LeaderEpoch>) {
        let told = match self.durability {
            Durability::Fsync => self.durable_end,
            Durability::Replicated => self.flushing.accepted_end(),
        };
        (told.min(self.cut_at.unwrap_or(self.log_end)), self.agreed_epoch)
    }

    /// The state to save; `None` while the log is being truncated.
    pub fn checkpoint(&self) -> Option<Checkpoint> {
        (!self.is_cutting()).then(|| Checkpoint {
            upto: self.log_end,
            high_watermark: self.high_watermark,
            producers: self.producers.clone(),
            epochs: self.epochs.clone(),
            removed_tombstones_end: self.removed_tombstones_end,
        })
    }

    /// A session with the leader began.
    pub fn session_up(&mut self) {
        self.session = true;
        if self.phase == Phase::Detached {
            self.attach();
        }
    }

    /// The session with the leader ended. A truncation in progress continues, because it is correct for any later
    /// leader.
    pub fn session_down(&mut self) {
        self.session = false;
        if matches!(self.phase, Phase::Attaching | Phase::Waiting { .. } | Phase::Streaming) {
            self.discard_file();
            self.phase = Phase::Detached;
        }
    }

    pub fn tick(&mut self, now: Now) {
        if let Phase::Waiting { until } = self.phase
            && until <= now.monotonic
        {
            self.attach();
        }
    }

    /// Handles the leader's answer to [`Attach`].
    pub fn attached(&mut self, now: Now, answer: Attached) {
        if self.phase == Phase::Streaming && answer == (Attached::NotYet { epoch: self.epoch }) {
            return self.wait(now);
        }
        if self.phase != Phase::Attaching {
            return;
        }
        match answer {
            Attached::Stream { epoch, high_watermark, removed } if epoch == self.epoch => {
                if !self.may_stream_after(removed) {
                    return;
                }
                self.phase = Phase::Streaming;
                self.waits_since = None;
                self.first_leader_start = None;
                if self.is_unsettled_since(self.unclean_epoch) {
                    // A leader whose log this replica never matched may have discarded records that are committed here,
                    // even if the current leader has them again. So this leader decides what is committed.
                    self.high_watermark = self.high_watermark.min(high_watermark).max(self.log_start);
                }
                self.agreed_epoch = Some(self.epoch);
                self.update_leader_high_watermark(high_watermark);
                self.restore_credit();
                self.report();
            }
            Attached::Diverged { epoch, last_epoch, end } if epoch == self.epoch => self.diverged(now, last_epoch, end),
            Attached::Reset { epoch, start, known } if epoch == self.epoch && start >= Offset::ZERO => {
                self.cut_from(start.min(self.log_end), Effect::Reset { start, known: Some(known) });
                self.was_empty = true;
            }
            // From another epoch: the metadata will change the epoch, and a new `Follower` replaces this one.
            Attached::Stream { .. }
            | Attached::Diverged { .. }
            | Attached::Reset { .. }
            | Attached::Fenced { .. }
            | Attached::NotYet { .. } => self.wait(now),
        }
    }

    /// Handles records, or an update of the leader's high watermark and log start.
    pub fn records(&mut self, now: Now, records: Records) {
        if self.phase != Phase::Streaming || records.epoch != self.epoch {
            return;
        }
        for batch in records.batches {
            self.discard_file();
            let header = &batch.header;
            if !continues(header, self.log_start..self.log_end, &self.epochs, self.epoch) || !batch.is_intact() {
                // Never append records that do not fit or were damaged in transit: attach again with the state of the
                // log.
                return self.wait(now);
            }
            let bytes = header.size_bytes() as u64;
            self.received_bytes += bytes;
            let at = self.log_end;
            self.log_end = header.next_offset();
            self.producers.record(header, EndMarker::of(&batch), now.wall, self.high_watermark);
            self.epochs.record(header.leader_epoch, at);
            self.unwritten.push_back((self.log_end, bytes));
            self.unwritten_bytes += bytes;
            self.effects.push_back(Effect::Append { at, batch });
        }
        if records.log_start > self.log_end {
            // The leader has deleted the records that come next.
            return self.wait(now);
        }
        self.update_leader_high_watermark(records.high_watermark);
        self.first_leader_start.get_or_insert(records.log_start);
        self.ask_to_trim(records.log_start);
    }

    /// Deletes the local records below the leader's log start, unless that was asked for already.
    fn ask_to_trim(&mut self, leader_start: Offset) {
        let start = leader_start.min(self.log_end);
        if start > self.log_start.max(self.trim_asked) {
            self.trim_asked = start;
            self.effects.push_back(Effect::Trim { upto: start });
        }
    }

    /// Records of the stream will not arrive. The follower attaches again, since no later message may reveal the gap.
    pub(crate) fn missed_records(&mut self, now: Now) {
        if self.phase == Phase::Streaming {
            self.wait(now);
        }
    }

    /// The log has passed everything below `end` to the operating system.
    pub fn written(&mut self, end: Offset) {
        self.written_end = self.written_end.max(end).min(self.log_end);
        while let Some((_, bytes)) = self.unwritten.pop_front_if(|(end, _)| *end <= self.written_end) {
            self.unwritten_bytes -= bytes;
        }
        self.flushing.accept(self.written_end, self.durable_end);
        self.restore_credit();
        self.advance_high_watermark();
        self.sync_if_due();
        // If only durable records count, the written end is reported together with the sync, unless the leader needs
        // the credit.
        let awaits_sync = self.durability == Durability::Fsync || self.flushing.accepted_end() < self.written_end;
        let reported_later = awaits_sync && self.flushing.is_under_way();
        if !reported_later || self.credit_bytes - self.reported_credit_bytes >= CREDIT_REPORT_BYTES {
            self.report();
        }
    }

    /// The sync of an [`Effect::Sync`] has ended.
    pub fn durable(&mut self, end: Offset) {
        self.flushing.ended();
        self.durable_end = self.durable_end.max(end).min(self.log_end);
        self.flushing.accept(self.written_end, self.durable_end);
        self.advance_high_watermark();
        self.sync_if_due();
        self.report();
    }

    /// The log now starts at `start`.
    pub fn trimmed(&mut self, start: Offset) {
        self.log_start = self.log_start.max(start);
        self.high_watermark = self.high_watermark.max(self.log_start);
        self.epochs.truncate_prefix(self.log_start);
        self.producers.trimmed(self.log_start);
        self.report();
    }

    /// The log failed.
    pub fn fail(&mut self) {
        self.go_offline(Offline::LogFailed);
    }

    fn restore_state(&mut self, checkpoint: Checkpoint, log: LogState) {
        self.log_start = log.start;
        self.log_end = log.end;
        self.written_end = log.written_end;
        self.durable_end = log.durable_end;
        // Decreases only after a truncation that an unclean election allows, or after a reset.
        self.high_watermark = self.high_watermark.min(log.end).max(log.start);
        self.producers = checkpoint.producers;
        self.epochs = checkpoint.epochs;
        self.removed_tombstones_end = checkpoint.removed_tombstones_end;
        self.flushing = Flushing::new(self.flushing.flush(), log.written_end, log.durable_end);
        self.cut_at = None;
        self.keep_from = None;
        self.trim_asked = log.start;
        self.unwritten.clear();
        self.unwritten_bytes = 0;
    }

    fn attach(&mut self) {
        self.phase = Phase::Attaching;
        self.received_bytes = 0;
        self.held_until = None;
        // Bytes that are still being written also count for the new session. A throttled follower only knows from the
        // leader's answer whether it lacks committed records.
        self.credit_bytes = if self.throttled { 0 } else { self.full_credit() };
        self.reported_credit_bytes = self.credit_bytes;
        let attach = Attach {
            epoch: self.epoch,
            log_start: self.log_start,
            log_end: self.log_end,
            last_epoch: self.epochs.latest(),
            credit_bytes: self.credit_bytes,
            files_from: Some(self.files_from),
        };
        self.effects.push_back(Effect::Send(Message::Attach(attach)));
    }

    fn wait(&mut self, now: Now) {
        self.discard_file();
        let waited = now.monotonic.0.saturating_sub(self.waits_since.get_or_insert(now.monotonic).0);
        self.phase =
            Phase::Waiting { until: now.monotonic + (waited / 4).clamp(ATTACH_RETRY_DELAY, ATTACH_RETRY_DELAY_MAX) };
    }

    fn go_offline(&mut self, why: Offline) {
        if !matches!(self.phase, Phase::Offline(_)) {
            self.discard_file();
            self.phase = Phase::Offline(why);
            self.effects.push_back(Effect::Offline(why));
        }
    }

    fn update_leader_high_watermark(&mut self, leaders: Offset) {
        self.leader_high_watermark = self.leader_high_watermark.max(leaders);
        self.advance_high_watermark();
    }

    /// Advances the high watermark only up to what the log has reported. The log may still refuse records that were
    /// only passed to it, and the high watermark must never decrease.
    fn advance_high_watermark(&mut self) {
        let reached = self.leader_high_watermark.min(self.flushing.accepted_end());
        if reached > self.high_watermark {
            self.high_watermark = reached;
            self.effects.push_back(Effect::WatermarkAdvanced { to: reached });
        }
    }

    fn sync_if_due(&mut self) {
        if self.may_sync()
            && let Some(upto) = self.flushing.begin(self.durability, self.written_end, self.durable_end)
        {
            self.effects.push_back(Effect::Sync { upto });
        }
    }

    fn may_sync(&self) -> bool {
        !matches!(self.phase, Phase::Offline(_) | Phase::Cutting)
    }

    /// Reports the log's progress to the leader.
    fn report(&mut self) {
        if self.phase == Phase::Streaming {
            let progress = Progress {
                epoch: self.epoch,
                log_start: self.log_start,
                written_end: self.flushing.accepted_end(),
                durable_end: self.durable_end,
                credit_bytes: self.credit_bytes,
            };
            self.reported_credit_bytes = self.credit_bytes;
            self.effects.push_back(Effect::Send(Message::Progress(progress)));
        }
    }
}

/// Whether a batch from the leader of `epoch` can follow a log with these offsets and epochs.
fn continues(header: &Header, log: Range<Offset>, epochs: &Epochs, epoch: LeaderEpoch) -> bool {
    let begins = header.base_offset == log.end
        || (log.is_empty() && header.base_offset < log.end && log.end < header.next_offset());
    // No valid leader sends an empty batch or one without an epoch. The log would refuse it every time.
    let is_one = header.base_offset < header.next_offset() && header.leader_epoch.0 >= 0;
    begins && is_one && header.leader_epoch <= epoch && epochs.latest().is_none_or(|last| last <= header.leader_epoch)
}

#[cfg(test)]
mod tests;
