//! The invariants of the leader's view of its followers, checked in debug builds. They hold whatever followers send.

use super::{Durability, Replica, Replicas};
use crate::ids::{NodeId, Offset};
use std::collections::BTreeSet;

impl Replicas {
    /// Holds between any two calls.
    pub(in crate::partition) fn assert_invariants(&self) {
        for (node, Replica { stream, written_end, durable_end, .. }) in &self.followers {
            debug_assert_ne!(*node, self.me, "the leader is its own follower");
            debug_assert!(durable_end <= written_end, "node {node} has synced {durable_end} of {written_end}");
            if let Some(stream) = stream {
                stream.assert_was_sent(*written_end);
            }
        }
    }

    /// There are enough in-sync replicas, and the maximal in-sync set has all records below `committed`.
    pub(in crate::partition) fn assert_committed(&self, committed: Offset, durability: Durability) {
        if !cfg!(debug_assertions) {
            return;
        }
        debug_assert_eq!(self.check_min_in_sync(), Ok(()), "offset {committed} is committed by too few replicas");
        for (node, replica) in self.followers.iter().filter(|(node, _)| !self.is_catching_up(**node)) {
            let end = if durability == Durability::Fsync { replica.durable_end } else { replica.written_end };
            debug_assert!(committed <= end, "offset {committed} is committed, but node {node} has only {end}");
        }
    }

    /// The leader may request this in-sync set.
    pub(super) fn assert_wanted(&self, wanted: &BTreeSet<NodeId>, high_watermark: Offset, durability: Durability) {
        if !cfg!(debug_assertions) {
            return;
        }
        debug_assert_ne!(*wanted, self.in_sync, "the wanted in-sync set is the current one");
        let joins = |node: &NodeId| wanted.contains(node) && !self.in_sync.contains(node);
        for (node, replica) in self.followers.iter().filter(|(node, _)| joins(node)) {
            let (end, epoch_start) = (replica.end(durability), self.epoch_start);
            debug_assert!(end >= high_watermark, "node {node} joins at {end}, but {high_watermark} is committed");
            debug_assert!(end >= epoch_start, "node {node} joins at {end}, but the epoch began at {epoch_start}");
        }
    }
}
