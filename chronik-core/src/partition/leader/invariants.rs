//! The invariants of a leader, checked in debug builds.
//!
//! They hold whatever the log reports, followers send or the metadata says. So the order of the log's ends is not among them.

use super::{Durability, Leader};
use crate::batch::Header;
use crate::ids::Offset;

impl<K> Leader<K> {
    /// Holds between any two calls.
    pub(super) fn assert_invariants(&self) {
        if !cfg!(debug_assertions) {
            return;
        }
        let Self { log_start, high_watermark, written_end, durable_end, .. } = *self;
        let accepted_end = self.flushing.accepted_end();
        debug_assert!(log_start <= high_watermark, "high watermark {high_watermark} is below the start {log_start}");
        debug_assert!(
            accepted_end <= written_end.max(durable_end),
            "accepted end {accepted_end} is beyond the written end {written_end} and the durable end {durable_end}"
        );
        for queue in [&self.awaiting_written, &self.awaiting_committed, &self.awaiting_own] {
            let (Some((first, _)), Some((last, _))) = (queue.front(), queue.back()) else { continue };
            debug_assert!(!self.failed, "a request waits for offset {first} of a failed log");
            debug_assert!(first <= last, "a request for offset {first} waits before one for {last}");
        }
        if let Some((first, _)) = self.awaiting_written.front() {
            debug_assert!(*first > accepted_end, "a request waits for offset {first}, but {accepted_end} is accepted");
        }
        if self.durability == Durability::Fsync && !self.failed && durable_end < written_end {
            debug_assert!(self.flushing.is_under_way(), "no sync runs for offsets {durable_end} to {written_end}");
        }
        self.replicas.assert_invariants();
    }

    /// The high watermark may move to `committed`.
    pub(super) fn assert_committed(&self, committed: Offset) {
        let before = self.high_watermark;
        debug_assert!(before < committed, "the high watermark moves from {before} to {committed}");
        let durability = self.replicas.required(self.durability);
        let own_end = if durability == Durability::Fsync { self.durable_end } else { self.flushing.accepted_end() };
        debug_assert!(committed <= own_end, "offset {committed} is committed, but the leader has only {own_end}");
        self.replicas.assert_committed(committed, durability);
    }

    /// The batch is the last one of the log.
    pub(super) fn assert_ordered(&self, header: &Header) {
        let (epoch, base) = (header.leader_epoch, header.base_offset);
        debug_assert_eq!(epoch, self.epoch, "the batch at {base} was admitted in another leader epoch");
        // A damaged checkpoint may name a later epoch or offset.
        let last = self.epochs.starts().last();
        debug_assert!(
            last.is_some_and(|(known, start)| *known >= epoch || *start > base),
            "epoch {epoch} of the batch at {base} is not recorded: the last one is {last:?}"
        );
    }
}
