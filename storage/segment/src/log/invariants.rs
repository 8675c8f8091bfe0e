//! The invariants of a log, checked in debug builds. They hold for any calls, and whatever its files contain.

use super::{Inner, Offsets};
use chronik_base::wal::LogState;

impl Inner {
    /// Holds whenever the lock is free.
    pub(super) fn assert_invariants(&self) {
        // A failed log has dropped its queue, and a panic may have interrupted a change.
        if !cfg!(debug_assertions) || self.failed.is_some() {
            return;
        }
        let Offsets { start, durable_start, end, written_end, durable_end, .. } = self.offsets;
        debug_assert!(start <= end, "the log starts at {start} and ends at {end}");
        debug_assert!(durable_start <= start, "durable start {durable_start} is beyond the start {start}");
        debug_assert!(durable_end <= written_end, "durable end {durable_end} is beyond the written end {written_end}");
        debug_assert!(written_end <= end, "written end {written_end} is beyond the end {end}");
        if let Some(last) = self.segments.back() {
            debug_assert_eq!(last.end, end, "the last segment does not end with the log");
        }
        if let Some(upto) = self.syncs.waiters.last().map(|waiter| waiter.upto) {
            debug_assert!(durable_end < upto, "a sync waits for offset {upto}, but {durable_end} is durable");
            debug_assert!(upto <= end, "a sync waits for offset {upto}, but the log ends at {end}");
        }

        let writer = &self.writer;
        debug_assert!(!(writer.is_writing && writer.stalled), "the log has a writer while it waits for a resource");
        if !writer.is_writing && writer.queue.is_empty() {
            debug_assert_eq!(written_end, end, "nothing is queued, but records are not written");
            debug_assert_eq!(self.tail.unwritten_runs(), 0, "nothing is queued, but the tail has unwritten runs");
            debug_assert_eq!(writer.cuts_pending, 0, "nothing is queued, but truncations are pending");
        }
    }

    /// Checks a state that is reported to a caller.
    pub(super) fn assert_reported(&self, state: &LogState) {
        self.assert_invariants();
        let LogState { start, durable_end, written_end, end, .. } = *state;
        debug_assert!(
            self.failed.is_some() || [start, durable_end, written_end, end].is_sorted(),
            "the offsets are not in order: {state:?}"
        );
    }
}
