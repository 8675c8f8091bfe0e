//! Decides whether a follower can continue with a leader that has removed tombstones. [`crate::compaction`] has the rules.

use super::{Effect, Follower, Offline};
use crate::partition::removal::Removal;
use crate::replication::RemovedTombstones;

impl Follower {
    /// Returns false if the follower has gone offline, or must first store what the leader has removed.
    pub(super) fn may_stream_after(&mut self, removed: RemovedTombstones) -> bool {
        let (log_end, is_empty) = (self.log_end, self.log_start == self.log_end);
        // The marker of an open transaction is needed even if retention has deleted its records.
        self.was_empty |= is_empty && !self.producers.transactions().any_open();
        let removed_end =
            if self.was_empty { removed.end_since_empty } else { removed.end.max(self.removed_tombstones_end) };
        if log_end < removed_end {
            self.go_offline(Offline::Stale { log_end, removed_end });
            return false;
        }
        let before = self.removed_tombstones_end;
        self.removed_tombstones_end = if is_empty { removed.end } else { removed.end.max(before) };
        if is_empty
            && before != removed.end
            && log_end < removed.end.max(before)
            && let Some(known) = self.checkpoint()
        {
            // This log will lack what the leader lacks, and may lead after a crash. A reset stores the checkpoint before any record.
            self.cut_from(log_end, Effect::Reset { start: log_end, known: Some(known.encode().into()) });
            return false;
        }
        true
    }

    /// A compaction of this log is about to remove these tombstones and markers.
    pub fn remove_tombstones(&mut self, Removal { end, aborts }: &Removal) {
        self.removed_tombstones_end = self.removed_tombstones_end.max(*end);
        self.all_producers().for_each(|producers| producers.forget_aborted(aborts));
    }
}
