//! The records of one share group in one partition.
//!
//! ```text
//!                 ┌──── release, or the lock expires ────┐        ┌─ accept ─▶ Acknowledged
//!                 ▼                                      │        │
//! new ──▶ Available ── acquire: one more delivery ──▶ Acquired ───┤
//!                                                                 └─ reject, or the last delivery fails ─▶ Archiving ─▶ Archived
//! ```
//!
//! **The window** reaches from the first record that is not complete to the last one that was delivered. It is a list of spans
//! without gaps. A span is split only if its records get different states, and equal neighbours are joined again.
//!
//! **With a back-off**, a released record waits before it is available (`waiting`). The limits of the window then count only its
//! unfinished records, and complete neighbours are always joined. So it has at most two spans for each unfinished record.
//!
//! **Storing.** Changes take effect at once. The caller stores [`SharePartition::state`] whenever [`SharePartition::version`] has
//! increased, and answers an acknowledgement only when its version is stored. A crash before that leads to another delivery, never
//! to a loss. A failed record is complete only after it is in the dead-letter topic.

mod deleted;
mod span;
mod waiting;

use super::portions::{Lots, Selection};
use super::state::{Delivery, ShareState, StateBatch};
use super::waits::{Delay, Waits};
use crate::time::Monotonic;
use span::{ARCHIVED, AVAILABLE, Span, State, len};
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// The most records in a window: Kafka's highest limit. A window exceeds its own limit only to include a whole record batch.
pub const WINDOW_MAX: i64 = 10_000;
/// The most memory that a record in a window needs.
pub const RECORD_BYTES: usize = size_of::<Span>() + size_of::<i64>();
/// With a back-off, records that begin further apart are delivered by different fetches. A fetch also sends all that lies between.
const SPREAD_MAX: i64 = 500;

/// The settings of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    pub lock: Duration,
    pub deliveries_max: i16,
    pub window_max: i64,
    pub may_renew: bool,
    pub has_dead_letters: bool,
    pub waits: Waits,
}

/// What a member says about a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// There is no record for the application at this offset.
    Gap,
    Accept,
    Release,
    Reject,
    /// The member needs more time.
    Renew,
}

/// Why acknowledgements are refused. None of them has taken effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AckError {
    #[error("offset {0} is not acquired by this member: its lock has expired, or the partition has another leader")]
    NotAcquired(i64),
    #[error("offset {0} is after the last record that was delivered")]
    NotDelivered(i64),
    #[error("locks cannot be renewed, because the group has share.renew.acknowledge.enable=false")]
    MayNotRenew,
}

/// Records with the same number of deliveries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delivered {
    pub offsets: Range<i64>,
    pub deliveries: i16,
}

/// Why a record was given up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    Rejected,
    /// Its last delivery was released or has expired.
    Exhausted,
}

/// What has happened to records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub delivered: u64,
    pub accepted: u64,
    /// By their member, or because its session has ended.
    pub released: u64,
    pub expired: u64,
    pub rejected: u64,
    /// Their last delivery was released or has expired.
    pub exhausted: u64,
    /// Failed records that were written to the dead-letter topic, and those that could not be written completely.
    pub dead_letters: u64,
    pub lost_letters: u64,
    /// Deleted from the log while they waited for another delivery.
    pub deleted_retries: u64,
    /// The offsets that were deleted before their first delivery. Some may have had no record.
    pub deleted_unread: u64,
}

impl Counts {
    /// The counts with their names.
    pub fn named(&mut self) -> [(&'static str, &mut u64); 10] {
        [
            ("delivered", &mut self.delivered),
            ("accepted", &mut self.accepted),
            ("released", &mut self.released),
            ("expired", &mut self.expired),
            ("rejected", &mut self.rejected),
            ("exhausted", &mut self.exhausted),
            ("dead_letter_written", &mut self.dead_letters),
            ("dead_letter_lost", &mut self.lost_letters),
            ("deleted_before_retry", &mut self.deleted_retries),
            ("deleted_unread", &mut self.deleted_unread),
        ]
    }

    pub fn add(&mut self, mut other: Counts) {
        self.named().into_iter().zip(other.named()).for_each(|((_, sum), (_, more))| *sum += *more);
    }
}

/// See the module's documentation.
#[derive(Debug)]
pub struct SharePartition {
    start: i64,
    spans: VecDeque<Span>,
    lots: Lots,
    version: u64,
    counts: Counts,
    waits: Waits,
    delay: Delay,
    /// The records of the window that are not complete, and the first end of a back-off. [`SharePartition::tidy`] finds both.
    unfinished: i64,
    retry_at: Option<Monotonic>,
}

impl SharePartition {
    pub fn new(state: &ShareState) -> Self {
        let (start, lots) = (state.start, Lots::new(state.start));
        let mut this = Self {
            start,
            spans: VecDeque::new(),
            lots,
            version: 0,
            counts: Counts::default(),
            waits: Waits::NONE,
            delay: Delay::default(),
            unfinished: 0,
            retry_at: None,
        };
        for batch in &state.batches {
            this.lots.add(batch.first..batch.last + 1);
            this.extend(batch.last + 1);
            this.change(batch.first..batch.last + 1, |span, _| {
                (span.state, span.deliveries) = (State::Stored(batch.state), batch.deliveries);
            });
        }
        this.tidy();
        this
    }

    /// All records before it are complete.
    pub fn start(&self) -> i64 {
        self.start
    }

    /// No record from it on was delivered.
    pub fn end(&self) -> i64 {
        self.spans.back().map_or(self.start, |span| span.offsets.end)
    }

    /// Increases with each change that must be stored.
    pub fn version(&self) -> u64 {
        self.version
    }

    pub fn state(&self) -> ShareState {
        let mut batches: Vec<StateBatch> = Vec::new();
        for span in &self.spans {
            let (state, deliveries) = match span.state {
                State::Acquired { .. } => (Delivery::Available, span.deliveries - 1),
                State::Waiting(_) => (Delivery::Available, span.deliveries),
                State::Failed(_) => (Delivery::Archiving, span.deliveries),
                State::Stored(state) => (state, span.deliveries),
            };
            if matches!(span.state, State::Waiting(_))
                && let Some(before) = batches.last_mut()
                && (before.last + 1, before.state, before.deliveries) == (span.offsets.start, state, deliveries)
            {
                // The times of waits are not stored.
                before.last = span.offsets.end - 1;
            } else if (state, deliveries) != (Delivery::Available, 0) {
                batches.push(StateBatch { first: span.offsets.start, last: span.offsets.end - 1, state, deliveries });
            }
        }
        ShareState { start: self.start, batches }
    }

    /// Returns what has happened since the last call.
    pub fn take_counts(&mut self) -> Counts {
        std::mem::take(&mut self.counts)
    }

    /// The number of records that members have locked.
    pub fn acquired(&self) -> u64 {
        self.spans.iter().filter(|span| matches!(span.state, State::Acquired { .. })).map(Span::records).sum()
    }

    /// The records that are to be delivered next: at most `wanted`, all before `readable_end`. Returns their number and a range
    /// that includes them.
    pub fn next(&self, readable_end: i64, wanted: i64, limits: &Limits) -> Option<(i64, Range<i64>)> {
        let due_end = self.delay.hold.map_or(i64::MAX, |hold| hold.offset.max(self.end()));
        let end = readable_end.min(due_end).min(self.end_at(limits.window_max));
        let Selection { mut records, lot_end } = self.select(self.start..end, wanted, limits);
        if self.waits.backs_off() {
            let first = records.first()?.start;
            records.retain(|offsets| offsets.start - first < SPREAD_MAX);
        }
        let count = records.iter().map(len).sum();
        // A portion can end inside a batch, and a read returns only the batches that end in its range.
        let upto = lot_end.filter(|_| count > 1).map_or(records.last()?.end, |lot_end| lot_end.min(end));
        Some((count, records.first()?.start..upto))
    }

    /// The first available records in a range.
    fn select(&self, within: Range<i64>, wanted: i64, limits: &Limits) -> Selection {
        let wanted = if self.waits.is_paused { 0 } else { wanted };
        let available = self.spans.iter().filter(|span| span.state == AVAILABLE).map(Span::delivered);
        let new = Delivered { offsets: self.end()..i64::MAX, deliveries: 0 };
        self.lots.select(available.chain([new]), within, wanted, limits.deliveries_max)
    }

    /// No record from it on may be acquired now, also if its batch has begun.
    fn reach(&self) -> i64 {
        self.end_at(WINDOW_MAX)
    }

    /// How far the window may grow with this limit.
    fn end_at(&self, records_max: i64) -> i64 {
        let counted = if self.waits.backs_off() { self.unfinished } else { self.end() - self.start };
        self.end().saturating_add((records_max - counted).max(0))
    }

    /// Locks at most `wanted` available records of a range that was read from the log.
    pub fn acquire(
        &mut self,
        member: &Arc<str>,
        read: Range<i64>,
        wanted: i64,
        now: Monotonic,
        limits: &Limits,
    ) -> Vec<Delivered> {
        let end = read.end.min(self.reach());
        let mut acquired: Vec<Delivered> = Vec::new();
        for offsets in self.select(read.start..end, wanted, limits).records {
            if offsets.end > self.lots.end() {
                self.lots.add(offsets.start..end);
            }
            self.extend(offsets.end);
            self.change(offsets, |span, counts| {
                debug_assert_eq!(span.state, AVAILABLE, "offsets {:?} are acquired", span.offsets);
                span.state = State::Acquired { member: member.clone(), until: now + limits.lock };
                span.deliveries = span.deliveries.saturating_add(1);
                counts.delivered += span.records();
                match acquired.last_mut() {
                    Some(last) if (last.offsets.end, last.deliveries) == (span.offsets.start, span.deliveries) => {
                        last.offsets.end = span.offsets.end;
                    }
                    _ => acquired.push(Delivered { offsets: span.offsets.clone(), deliveries: span.deliveries }),
                }
            });
        }
        self.tidy();
        acquired
    }

    /// Archives the available records of a range, because they were deleted from the log.
    pub fn skip(&mut self, offsets: Range<i64>) {
        self.skip_gaps(std::slice::from_ref(&offsets));
    }

    /// Archives the available offsets of these ranges, which have no records for members. The ranges must be in order. Those
    /// that begin after all that may be acquired now are ignored.
    pub fn skip_gaps(&mut self, gaps: &[Range<i64>]) {
        let (mut is_split, mut is_changed) = (false, false);
        for offsets in gaps.iter().filter(|offsets| !offsets.is_empty()) {
            if offsets.end <= self.start || offsets.start >= self.reach() {
                continue;
            }
            self.extend(offsets.end);
            let mut skipped = 0;
            self.change(offsets.clone(), |span, _| {
                if matches!(span.state, State::Stored(Delivery::Available) | State::Waiting(_)) {
                    (span.state, is_changed) = (ARCHIVED, true);
                    skipped += len(&span.offsets);
                }
            });
            self.unfinished -= skipped;
            self.move_start();
            is_split = true;
        }
        self.version += u64::from(is_changed);
        if is_split {
            self.tidy();
        }
    }

    /// Applies all verdicts or none. They must not overlap. Those about records before the start are ignored, as in Kafka.
    pub fn acknowledge(
        &mut self,
        member: &str,
        verdicts: &[(Range<i64>, Verdict)],
        now: Monotonic,
        limits: &Limits,
    ) -> Result<(), AckError> {
        for (offsets, verdict) in verdicts.iter().filter(|(offsets, _)| offsets.end > self.start) {
            if *verdict == Verdict::Renew && !limits.may_renew {
                return Err(AckError::MayNotRenew);
            }
            let first = self.spans.partition_point(|span| span.offsets.end <= offsets.start);
            let mut concerned = self.spans.range(first..).take_while(|span| span.offsets.start < offsets.end);
            if let Some(span) = concerned.find(|span| !span.is_acquired_by(member)) {
                return Err(AckError::NotAcquired(span.offsets.start.max(offsets.start)));
            }
            if offsets.start >= self.end() {
                // A former leader may have delivered them.
                return Err(AckError::NotAcquired(offsets.start));
            }
            if offsets.end > self.end() {
                return Err(AckError::NotDelivered(offsets.end - 1));
            }
        }
        if limits.waits.backs_off() && verdicts.iter().any(|(_, verdict)| *verdict == Verdict::Release) {
            self.split_for_jitter(|span| span.is_acquired_by(member));
        }
        for (offsets, verdict) in verdicts {
            self.change(offsets.clone(), |span, counts| match verdict {
                Verdict::Gap => span.state = ARCHIVED,
                Verdict::Accept => {
                    counts.accepted += span.records();
                    span.state = State::Stored(Delivery::Acknowledged);
                }
                Verdict::Release => {
                    counts.released += span.records();
                    span.release(Some(now), limits, counts);
                }
                Verdict::Reject => {
                    counts.rejected += span.records();
                    span.fail(Cause::Rejected, limits);
                }
                Verdict::Renew => {
                    if let State::Acquired { until, .. } = &mut span.state {
                        *until = now + limits.lock;
                    }
                }
            });
        }
        self.version += u64::from(verdicts.iter().any(|(_, verdict)| *verdict != Verdict::Renew));
        self.tidy();
        Ok(())
    }

    /// Releases all records of a member whose session has ended. They do not wait.
    pub fn release_member(&mut self, member: &str, limits: &Limits) {
        self.counts.released += self.release_if(None, limits, |span| span.is_acquired_by(member));
    }

    /// Releases the records whose locks have expired.
    pub fn expire(&mut self, now: Monotonic, limits: &Limits) {
        let has_expired = |span: &Span| matches!(span.state, State::Acquired { until, .. } if until <= now);
        self.split_for_jitter(has_expired);
        self.counts.expired += self.release_if(Some(now), limits, has_expired);
    }

    /// When the next lock expires.
    pub fn deadline(&self) -> Option<Monotonic> {
        let until = |span: &Span| if let State::Acquired { until, .. } = span.state { Some(until) } else { None };
        self.spans.iter().filter_map(until).min()
    }

    fn release_if(&mut self, failed_at: Option<Monotonic>, limits: &Limits, condition: impl Fn(&Span) -> bool) -> u64 {
        let mut released = 0;
        for span in self.spans.iter_mut().filter(|span| condition(span)) {
            released += span.records();
            span.release(failed_at, limits, &mut self.counts);
        }
        if released > 0 {
            self.version += 1;
            self.tidy();
        }
        released
    }

    /// The records that must be written to the dead-letter topic.
    pub fn dead_letters(&self) -> impl Iterator<Item = Delivered> {
        self.failures().map(|(records, _)| records)
    }

    /// Like [`SharePartition::dead_letters`], with the cause. It is unknown for records that failed before this was loaded.
    pub fn failures(&self) -> impl Iterator<Item = (Delivered, Option<Cause>)> {
        let cause = |span: &Span| if let State::Failed(cause) = span.state { Some(cause) } else { None };
        self.spans.iter().filter(|span| span.needs_letters()).map(move |span| (span.delivered(), cause(span)))
    }

    /// These records are in the dead-letter topic, or can never be written to it.
    pub fn archive(&mut self, written: impl IntoIterator<Item = Range<i64>>) {
        for offsets in written {
            self.change(offsets, |span, _| {
                if span.needs_letters() {
                    span.state = ARCHIVED;
                }
            });
        }
        self.version += 1;
        self.tidy();
    }

    /// Extends the window with records that were never delivered.
    fn extend(&mut self, end: i64) {
        if end > self.end() {
            self.unfinished += end - self.end();
            self.spans.push_back(Span { offsets: self.end()..end, deliveries: 0, state: AVAILABLE });
        }
    }

    /// Splits the span that has this offset. Returns the index of the first span from the offset on.
    fn split(&mut self, offset: i64) -> usize {
        let at = self.spans.partition_point(|span| span.offsets.end <= offset);
        let Some(span) = self.spans.get_mut(at).filter(|span| span.offsets.start < offset) else { return at };
        let second = Span { offsets: offset..span.offsets.end, ..span.clone() };
        span.offsets.end = offset;
        self.spans.insert(at + 1, second);
        at + 1
    }

    /// Changes the records of a range that are in the window. Call [`SharePartition::tidy`] afterwards.
    fn change(&mut self, offsets: Range<i64>, mut change: impl FnMut(&mut Span, &mut Counts)) {
        let first = self.split(offsets.start);
        let next = self.split(offsets.end).max(first);
        self.spans.range_mut(first..next).for_each(|span| change(span, &mut self.counts));
    }

    fn move_start(&mut self) {
        while let Some(span) = self.spans.pop_front_if(|span| span.is_complete()) {
            self.start = span.offsets.end;
        }
    }

    /// Moves the start over complete records, and joins equal neighbours.
    fn tidy(&mut self) {
        self.move_start();
        self.lots.forget_before(self.start);
        let mut spans = Vec::from(std::mem::take(&mut self.spans));
        let joins_complete = self.waits.backs_off();
        spans.dedup_by(|next, span| {
            debug_assert_eq!(span.offsets.end, next.offsets.start, "the window has a gap or an overlap");
            if joins_complete && span.is_complete() && next.is_complete() {
                // The higher values replace both ranges at the coordinator, see `ShareState::merged`.
                (span.offsets.end, span.deliveries) = (next.offsets.end, span.deliveries.max(next.deliveries));
                if next.state == ARCHIVED {
                    span.state = ARCHIVED;
                }
                return true;
            }
            let is_equal = (next.deliveries, &next.state) == (span.deliveries, &span.state);
            if is_equal {
                span.offsets.end = next.offsets.end;
            }
            is_equal
        });
        (self.unfinished, self.retry_at) = (0, None);
        for span in spans.iter().filter(|span| !span.is_complete()) {
            self.unfinished += len(&span.offsets);
            if let State::Waiting(until) = span.state {
                self.retry_at = Some(self.retry_at.map_or(until, |first| first.min(until)));
            }
        }
        if joins_complete {
            self.lots.forget_within(spans.iter().filter(|span| span.is_complete()).map(|span| span.offsets.clone()));
        }
        // The capacity stays proportional to the window.
        spans.shrink_to((2 * spans.len()).max(16));
        self.spans = spans.into();
        if let Some(first) = self.spans.front() {
            debug_assert_eq!(first.offsets.start, self.start, "the window does not begin at the start offset");
            debug_assert!(!first.is_complete(), "the window begins with the complete offsets {:?}", first.offsets);
        }
    }
}
