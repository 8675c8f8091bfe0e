//! How long a replica has been waiting for its log.

use super::{Completion, PartitionDriver};
use crate::ids::Offset;
use crate::pending::{Done, Started};
use crate::time::{Monotonic, Now};
use std::time::Duration;

/// The calls of one kind that have not completed.
#[derive(Default)]
pub(super) struct Calls {
    count: u32,
    /// The beginning of the first one, or the last completion if that is later.
    since: Monotonic,
    /// See [`PartitionDriver::take_ended_waits`].
    ended: Duration,
}

impl Calls {
    #[inline]
    pub fn begin(&mut self, now: Monotonic) {
        if self.count == 0 {
            self.since = now;
        }
        self.count = self.count.saturating_add(1);
    }
}

impl<K> PartitionDriver<K> {
    /// Since when a write or a sync has made no progress.
    pub fn waits_since(&self) -> Option<Monotonic> {
        [&self.writes, &self.syncs].into_iter().filter(|calls| calls.count > 0 && !self.failed).map(|it| it.since).min()
    }

    /// The longest waits for a write and for a sync that have ended since the last call, or zero.
    pub fn take_ended_waits(&mut self) -> [Duration; 2] {
        [&mut self.writes, &mut self.syncs].map(|calls| std::mem::take(&mut calls.ended))
    }

    pub(super) fn sync(&mut self, upto: Offset, now: Now) {
        self.syncs.begin(now.monotonic);
        if let Started::Now(outcome) = self.log.sync(upto, Done::new(self.inboxes.durable.clone(), self.cuts)) {
            self.handle_completion(Completion::Durable(self.cuts, outcome), now);
        }
    }

    pub(super) fn end_wait(&mut self, completion: &Completion, now: Monotonic) {
        let calls = match completion {
            Completion::Written(..) => &mut self.writes,
            Completion::Durable(..) => &mut self.syncs,
            Completion::Read(..) => return,
        };
        let waited = if calls.count > 0 { now.0.saturating_sub(calls.since.0) } else { Duration::ZERO };
        *calls = Calls { count: calls.count.saturating_sub(1), since: now, ended: calls.ended.max(waited) };
    }
}
