//! What a compaction needs to know of a log's producers and transactions.
//!
//! Only transactions that have ended are compacted. The records of committed ones are treated like all others, and those of
//! aborted ones are removed.
//!
//! **Markers.** The marker of a transaction is removed in two steps when no batch of the transaction is left, like a tombstone.
//! Consumers get the list of aborted transactions with the records, and skip each producer's records up to its marker. So an
//! aborted transaction must durably leave this list before its marker is removed
//! ([`crate::partition::removal::Removal::aborts`]).

use crate::batch::{Batch, EndMarker, Header};
use crate::ids::{Offset, ProducerId};
use crate::partition::producers::Producers;
use crate::partition::transactions::AbortedTransactions;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The producers of a log at the beginning of a compaction.
#[derive(Clone, Debug, Default)]
pub struct ProducerHistory {
    /// The last offsets of the batches and markers that are kept for their producers.
    kept: BTreeSet<Offset>,
    aborted: AbortedTransactions,
}

impl ProducerHistory {
    pub fn of(producers: &Producers) -> Self {
        let last_of = |is_marker: bool| {
            producers.iter().filter_map(move |(_, producer)| {
                let last = producer.batches.iter().rfind(|batch| batch.marker.is_some() == is_marker);
                last.map(|last| last.last_offset)
            })
        };
        // A producer that has ended a transaction does not retry its batches.
        let retriable = producers
            .iter()
            .flat_map(|(_, producer)| producer.batches.iter().rev().take_while(|batch| batch.marker.is_none()));
        let kept = last_of(false).chain(last_of(true)).chain(retriable.map(|batch| batch.last_offset));
        Self { kept: kept.collect(), aborted: producers.transactions().aborted.clone() }
    }

    /// Whether this is a producer's last batch or marker, or a batch that it may still retry. It is kept, a batch without its
    /// records. A replica that reads the log needs them for the producer's epoch and last sequence number, and to recognise
    /// retries.
    pub fn is_kept(&self, header: &Header) -> bool {
        header.is_idempotent() && self.kept.contains(&header.last_offset())
    }

    /// Whether the batch belongs to an aborted transaction.
    pub fn is_aborted(&self, header: &Header) -> bool {
        let at = header.base_offset;
        header.attributes.is_transactional()
            && !header.attributes.is_control()
            && self.aborted.overlapping(at, at + 1).iter().any(|aborted| aborted.producer == header.producer_id)
    }
}

/// Finds markers of transactions without batches, in a log that is read from its start.
#[derive(Debug)]
pub struct Markers {
    pub history: Arc<ProducerHistory>,
    /// The producers with batches since their last marker.
    with_batches: BTreeSet<ProducerId>,
}

impl Markers {
    pub fn new(history: Arc<ProducerHistory>) -> Self {
        Self { history, with_batches: BTreeSet::new() }
    }

    /// Called for each batch. Returns whether it is a marker that can be removed.
    pub fn add(&mut self, batch: &Batch) -> bool {
        let header = &batch.header;
        if !header.attributes.is_transactional() {
            return false;
        }
        if !header.attributes.is_control() {
            self.with_batches.insert(header.producer_id);
            return false;
        }
        let has_batches = self.with_batches.remove(&header.producer_id);
        !has_batches && !self.history.is_kept(header) && EndMarker::of(batch).is_some()
    }
}
