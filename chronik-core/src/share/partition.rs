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
//! **Storing.** Changes take effect at once. The caller stores [`SharePartition::state`] whenever [`SharePartition::version`] has
//! increased, and answers an acknowledgement only when its version is stored. A crash before that leads to another delivery, never
//! to a loss. A failed record is complete only after it is in the dead-letter topic.

use super::state::{Delivery, ShareState, StateBatch};
use crate::time::Monotonic;
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// The most records in a window: Kafka's highest limit. A window exceeds its own limit only to include a whole record batch.
pub const WINDOW_MAX: i64 = 10_000;
/// The most memory that a record in a window needs.
pub const RECORD_BYTES: usize = size_of::<Span>();

/// The settings of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    pub lock: Duration,
    pub deliveries_max: i16,
    pub window_max: i64,
    pub may_renew: bool,
    pub has_dead_letters: bool,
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
}

impl Counts {
    /// The counts with their names.
    pub fn named(&mut self) -> [(&'static str, &mut u64); 8] {
        [
            ("delivered", &mut self.delivered),
            ("accepted", &mut self.accepted),
            ("released", &mut self.released),
            ("expired", &mut self.expired),
            ("rejected", &mut self.rejected),
            ("exhausted", &mut self.exhausted),
            ("dead_letter_written", &mut self.dead_letters),
            ("dead_letter_lost", &mut self.lost_letters),
        ]
    }

    pub fn add(&mut self, mut other: Counts) {
        self.named().into_iter().zip(other.named()).for_each(|((_, sum), (_, more))| *sum += *more);
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum State {
    Acquired { member: Arc<str>, until: Monotonic },
    Stored(Delivery),
}

const AVAILABLE: State = State::Stored(Delivery::Available);
const ARCHIVING: State = State::Stored(Delivery::Archiving);
const ARCHIVED: State = State::Stored(Delivery::Archived);

#[derive(Clone, Debug)]
struct Span {
    offsets: Range<i64>,
    deliveries: i16,
    state: State,
}

fn len(offsets: &Range<i64>) -> i64 {
    (offsets.end - offsets.start).max(0)
}

impl Span {
    fn records(&self) -> u64 {
        len(&self.offsets).unsigned_abs()
    }

    fn is_complete(&self) -> bool {
        matches!(self.state, State::Stored(state) if state.is_complete())
    }

    fn is_acquired_by(&self, by: &str) -> bool {
        matches!(&self.state, State::Acquired { member, .. } if **member == *by)
    }

    fn fail(&mut self, limits: &Limits) {
        self.state = if limits.has_dead_letters { ARCHIVING } else { ARCHIVED };
    }

    fn release(&mut self, limits: &Limits, counts: &mut Counts) {
        if self.deliveries < limits.deliveries_max {
            self.state = AVAILABLE;
        } else {
            counts.exhausted += self.records();
            self.fail(limits);
        }
    }
}

/// See the module's documentation.
#[derive(Debug)]
pub struct SharePartition {
    start: i64,
    spans: VecDeque<Span>,
    version: u64,
    counts: Counts,
}

impl SharePartition {
    pub fn new(state: &ShareState) -> Self {
        let mut this = Self { start: state.start, spans: VecDeque::new(), version: 0, counts: Counts::default() };
        for batch in &state.batches {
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
                State::Stored(state) => (state, span.deliveries),
            };
            if (state, deliveries) != (Delivery::Available, 0) {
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
        let end = readable_end.min(self.end().max(self.start.saturating_add(limits.window_max)));
        let selected = self.select(self.start..end, wanted, limits);
        Some((selected.iter().map(len).sum(), selected.first()?.start..selected.last()?.end))
    }

    /// The first available records in a range.
    fn select(&self, within: Range<i64>, mut wanted: i64, limits: &Limits) -> Vec<Range<i64>> {
        let available = self.spans.iter().filter(|span| span.state == AVAILABLE);
        let available =
            available.map(|span| (span.offsets.clone(), span.deliveries)).chain([(self.end()..i64::MAX, 0)]);
        let suspect_from = ((limits.deliveries_max + 1) / 2).max(2);
        let mut selected = Vec::new();
        for (offsets, deliveries) in available {
            let size = len(&offsets);
            let offsets = offsets.start.max(within.start)..offsets.end.min(within.end);
            if offsets.is_empty() {
                continue;
            }
            let is_suspect = deliveries >= suspect_from;
            if wanted <= 0 || is_suspect && !selected.is_empty() {
                break;
            }
            // A record that ends its worker must not use up the deliveries of its neighbours.
            let portion = match is_suspect {
                false => size,
                true if deliveries + 1 >= limits.deliveries_max => 1,
                true => (size >> (deliveries - suspect_from + 1).min(62)).max(1),
            };
            let taken = portion.min(len(&offsets)).min(wanted);
            selected.push(offsets.start..offsets.start + taken);
            wanted = if is_suspect { 0 } else { wanted - taken };
        }
        selected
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
        let end = read.end.min(self.end().max(self.start.saturating_add(WINDOW_MAX)));
        let mut acquired: Vec<Delivered> = Vec::new();
        for offsets in self.select(read.start..end, wanted, limits) {
            self.extend(offsets.end);
            self.change(offsets, |span, counts| {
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

    /// Archives the available records of a range, because they were deleted from the log or belong to an aborted transaction.
    pub fn skip(&mut self, offsets: Range<i64>) {
        if offsets.is_empty() || offsets.end <= self.start {
            return;
        }
        let mut is_changed = false;
        self.extend(offsets.end);
        self.change(offsets, |span, _| {
            if span.state == AVAILABLE {
                (span.state, is_changed) = (ARCHIVED, true);
            }
        });
        self.version += u64::from(is_changed);
        self.tidy();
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
        for (offsets, verdict) in verdicts {
            self.change(offsets.clone(), |span, counts| match verdict {
                Verdict::Gap => span.state = ARCHIVED,
                Verdict::Accept => {
                    counts.accepted += span.records();
                    span.state = State::Stored(Delivery::Acknowledged);
                }
                Verdict::Release => {
                    counts.released += span.records();
                    span.release(limits, counts);
                }
                Verdict::Reject => {
                    counts.rejected += span.records();
                    span.fail(limits);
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

    /// Releases all records of a member whose session has ended.
    pub fn release_member(&mut self, member: &str, limits: &Limits) {
        self.counts.released += self.release_if(limits, |span| span.is_acquired_by(member));
    }

    /// Releases the records whose locks have expired.
    pub fn expire(&mut self, now: Monotonic, limits: &Limits) {
        let has_expired = |span: &Span| matches!(span.state, State::Acquired { until, .. } if until <= now);
        self.counts.expired += self.release_if(limits, has_expired);
    }

    /// When the next lock expires.
    pub fn deadline(&self) -> Option<Monotonic> {
        let until = |span: &Span| if let State::Acquired { until, .. } = span.state { Some(until) } else { None };
        self.spans.iter().filter_map(until).min()
    }

    fn release_if(&mut self, limits: &Limits, condition: impl Fn(&Span) -> bool) -> u64 {
        let mut released = 0;
        for span in self.spans.iter_mut().filter(|span| condition(span)) {
            released += span.records();
            span.release(limits, &mut self.counts);
        }
        if released > 0 {
            self.version += 1;
            self.tidy();
        }
        released
    }

    /// The records that must be written to the dead-letter topic.
    pub fn dead_letters(&self) -> impl Iterator<Item = Delivered> {
        let failed = self.spans.iter().filter(|span| span.state == ARCHIVING);
        failed.map(|span| Delivered { offsets: span.offsets.clone(), deliveries: span.deliveries })
    }

    /// These records are in the dead-letter topic, or can never be written to it.
    pub fn archive(&mut self, written: impl IntoIterator<Item = Range<i64>>) {
        for offsets in written {
            self.change(offsets, |span, _| {
                if span.state == ARCHIVING {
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

    /// Moves the start over complete records, and joins equal neighbours.
    fn tidy(&mut self) {
        while let Some(span) = self.spans.pop_front_if(|span| span.is_complete()) {
            self.start = span.offsets.end;
        }
        let mut spans = Vec::from(std::mem::take(&mut self.spans));
        spans.dedup_by(|next, span| {
            let is_equal = (next.deliveries, &next.state) == (span.deliveries, &span.state);
            if is_equal {
                span.offsets.end = next.offsets.end;
            }
            is_equal
        });
        // The capacity stays proportional to the window.
        spans.shrink_to((2 * spans.len()).max(16));
        self.spans = spans.into();
    }
}
