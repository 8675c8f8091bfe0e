//! Applies the [`Waits`] of a group to its records in one partition.

use super::{AVAILABLE, Limits, SharePartition, Span, State, WINDOW_MAX};
use crate::share::state::ShareState;
use crate::share::waits::{Delay, JITTER_RUN, Waiting, Waits};
use crate::time::{Monotonic, Now, Timestamp};
use std::ops::Range;

impl SharePartition {
    /// Like [`SharePartition::new`]. The records that have failed before begin their back-off again.
    pub fn load(state: &ShareState, now: Monotonic, waits: Waits) -> Self {
        let mut this = Self { waits, ..Self::new(state) };
        this.split_for_jitter(Span::is_due_again);
        for span in this.spans.iter_mut().filter(|span| waits.backs_off() && span.is_due_again()) {
            span.state = State::Waiting(waits.retry_at(span.offsets.start, span.deliveries, now));
        }
        this.tidy();
        this
    }

    /// Splits the spans that may begin a back-off, so that their parts get different times. Call `tidy` if there are any.
    pub(super) fn split_for_jitter(&mut self, may_wait: impl Fn(&Span) -> bool) {
        // Only a stored state can exceed the window.
        if !self.waits.backs_off() || self.unfinished > WINDOW_MAX || !self.spans.iter().any(&may_wait) {
            return;
        }
        for mut span in std::mem::take(&mut self.spans) {
            let mut border = (span.offsets.start / JITTER_RUN * JITTER_RUN).saturating_add(JITTER_RUN);
            while border < span.offsets.end && may_wait(&span) {
                self.spans.push_back(Span { offsets: span.offsets.start..border, ..span.clone() });
                span.offsets.start = border;
                border = border.saturating_add(JITTER_RUN);
            }
            self.spans.push_back(span);
        }
    }

    /// Takes over the settings of the group, and ends the waits that are over. A lower back-off shortens those that have begun.
    pub fn advance(&mut self, now: Monotonic, waits: Waits) {
        let (before, end) = (std::mem::replace(&mut self.waits, waits), self.end());
        if before.delay != waits.delay {
            self.delay = Delay::default();
        }
        // Retention may have deleted the record.
        self.delay.hold.take_if(|hold| hold.until <= now || hold.offset < end);
        let is_lower = waits.backoff < before.backoff || waits.backoff_max < before.backoff_max;
        if self.retry_at.is_some_and(|at| at <= now || is_lower) {
            for span in &mut self.spans {
                let State::Waiting(until) = span.state else { continue };
                let until =
                    if is_lower { until.min(waits.retry_at(span.offsets.start, span.deliveries, now)) } else { until };
                span.state = if until <= now { AVAILABLE } else { State::Waiting(until) };
            }
            self.tidy();
        }
    }

    /// When [`SharePartition::advance`] ends the next wait.
    pub fn wake_at(&self) -> Option<Monotonic> {
        self.retry_at.into_iter().chain(self.delay.hold.map(|hold| hold.until)).min()
    }

    /// All records before this offset have arrived.
    pub fn record_log_end(&mut self, log_end: i64, now: Monotonic) {
        if !self.waits.delay.is_zero() {
            self.delay.record_log_end(log_end, now, self.waits.delay);
        }
    }

    /// Finds the first offset of these batches whose delay is not over. The caller must neither acquire nor skip from there on.
    pub fn first_delayed(&mut self, batches: &[(Range<i64>, Timestamp)], now: Now) -> Option<i64> {
        let end = self.end();
        batches.iter().filter(|(offsets, _)| offsets.end > end).find_map(|(offsets, time)| {
            let first = offsets.start.max(end);
            self.delay.holds(first, *time, now, self.waits.delay).then_some(first)
        })
    }

    /// Whether records could wait longer if this were loaded again.
    pub fn knows_waits(&self) -> bool {
        self.retry_at.is_some()
            || self.waits.backs_off() && self.spans.iter().any(|span| span.is_due_again())
            || self.delay.latest().is_some_and(|(end, _)| end > self.end())
    }

    /// The memory that the window may need, in units of [`super::RECORD_BYTES`].
    pub fn weight(&self) -> i64 {
        // A range of finished records may follow each unfinished one.
        if self.waits.backs_off() { 2 * self.unfinished } else { (self.end() - self.start).min(WINDOW_MAX) }
    }

    /// `None` if no record waits.
    pub fn waiting(&self, readable_end: i64, now: Now, limits: &Limits) -> Option<Waiting> {
        let wall_ms =
            |at: Monotonic| now.wall.0.unsigned_abs() + at.0.saturating_sub(now.monotonic.0).as_millis() as u64;
        let mut last = self.wake_at()?;
        let mut waiting = Waiting { next_ms: wall_ms(last), ..Waiting::default() };
        for span in &self.spans {
            let State::Waiting(until) = span.state else { continue };
            waiting.retries += span.records();
            waiting.at_start |= u64::from(span.offsets.start == self.start);
            last = last.max(until);
        }
        if let Some(hold) = self.delay.hold {
            waiting.delayed = (readable_end - hold.offset).max(0).unsigned_abs();
            waiting.at_start |= u64::from(hold.offset == self.start);
            let known = self.delay.latest().filter(|(end, _)| *end >= readable_end);
            last = last.max(known.map_or(now.monotonic + self.waits.delay, |(_, due)| due));
        }
        // Busy workers also reach the limit, with their locks.
        let is_full = self.unfinished >= limits.window_max && 2 * waiting.retries >= limits.window_max.unsigned_abs();
        Some(Waiting { last_ms: wall_ms(last), full: is_full.into(), ..waiting })
    }
}
