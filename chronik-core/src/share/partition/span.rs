//! Neighbouring records with the same state and delivery count.

use super::{Cause, Counts, Delivered, Limits};
use crate::share::state::Delivery;
use crate::time::Monotonic;
use std::ops::Range;
use std::sync::Arc;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum State {
    Acquired {
        member: Arc<str>,
        until: Monotonic,
    },
    /// In its back-off until then. Stored as [`Delivery::Available`].
    Waiting(Monotonic),
    /// Stored as [`Delivery::Archiving`], without the cause.
    Failed(Cause),
    Stored(Delivery),
}

pub(super) const AVAILABLE: State = State::Stored(Delivery::Available);
pub(super) const ARCHIVED: State = State::Stored(Delivery::Archived);

#[derive(Clone, Debug)]
pub(super) struct Span {
    pub offsets: Range<i64>,
    pub deliveries: i16,
    pub state: State,
}

pub(super) fn len(offsets: &Range<i64>) -> i64 {
    (offsets.end - offsets.start).max(0)
}

impl Span {
    pub(super) fn records(&self) -> u64 {
        len(&self.offsets).unsigned_abs()
    }

    pub(super) fn is_complete(&self) -> bool {
        matches!(self.state, State::Stored(state) if state.is_complete())
    }

    pub(super) fn is_acquired_by(&self, by: &str) -> bool {
        matches!(&self.state, State::Acquired { member, .. } if **member == *by)
    }

    pub(super) fn is_due_again(&self) -> bool {
        self.state == AVAILABLE && self.deliveries > 0
    }

    pub(super) fn needs_letters(&self) -> bool {
        matches!(self.state, State::Failed(_) | State::Stored(Delivery::Archiving))
    }

    pub(super) fn delivered(&self) -> Delivered {
        Delivered { offsets: self.offsets.clone(), deliveries: self.deliveries }
    }

    pub(super) fn fail(&mut self, cause: Cause, limits: &Limits) {
        self.state = if limits.has_dead_letters { State::Failed(cause) } else { ARCHIVED };
    }

    /// A back-off begins at `failed_at`.
    pub(super) fn release(&mut self, failed_at: Option<Monotonic>, limits: &Limits, counts: &mut Counts) {
        if self.deliveries < limits.deliveries_max {
            let failed_at = failed_at.filter(|_| limits.waits.backs_off());
            self.state = failed_at
                .map_or(AVAILABLE, |at| State::Waiting(limits.waits.retry_at(self.offsets.start, self.deliveries, at)));
        } else {
            counts.exhausted += self.records();
            self.fail(Cause::Exhausted, limits);
        }
    }
}
