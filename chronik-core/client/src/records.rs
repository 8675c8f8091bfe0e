//! Reads the records in fetched batches, without the markers of transactions.

use crate::Isolation;
use crate::fetcher::batches;
use crate::uncommitted::{Uncommitted, has_outcome};
use chronik_core::batch::{Batch, EndMarker};
use chronik_proto_kafka::Records;
use chronik_proto_kafka::api::fetch::{AbortedTransaction, PartitionData};
use chronik_wire::compression::records::{StampedRecord, inflate_batch, stamped_records};
use std::collections::BTreeSet;

/// The offsets of a partition that are still to be read.
#[derive(Clone, Copy, Debug)]
pub struct Unread {
    pub next: i64,
    pub end: i64,
    /// The leader epoch of the batch in which `next` has last advanced; −1 before.
    pub last_epoch: i32,
    /// The maximum decompressed size of a batch. The default is much larger than usual batches.
    pub inflated_bytes_max: usize,
}

impl Unread {
    pub fn new(next: i64, end: i64) -> Self {
        Self { next, end, last_epoch: -1, inflated_bytes_max: 256 << 20 }
    }

    pub fn is_empty(&self) -> bool {
        self.next >= self.end
    }

    /// Passes the unread records of a response to `each`, until it returns false. That record stays unread. It skips the
    /// `aborted` transactions. The error is a message for users.
    pub fn read(
        &mut self,
        records: Option<&Records>,
        aborted: Option<&[AbortedTransaction]>,
        mut each: impl FnMut(&StampedRecord<'_>) -> bool,
    ) -> Result<(), String> {
        let (mut aborted, mut batches) = (Aborted::new(aborted.unwrap_or_default()), batches(records));
        while !self.is_empty()
            && let Some(batch) = batches.next().transpose()?
        {
            if !self.read_batch(&batch, aborted.contains(&batch), &mut each)? {
                break;
            }
        }
        Ok(())
    }

    /// Like [`Unread::read`], but it also passes the uncommitted records, each with its state. `fetched` is the isolation level
    /// of the request. Returns true if it has stopped at a transaction whose outcome only a fetch of committed records names.
    pub fn read_uncommitted(
        &mut self,
        data: &PartitionData,
        fetched: Isolation,
        mut each: impl FnMut(&StampedRecord<'_>, Option<Uncommitted>) -> bool,
    ) -> Result<bool, String> {
        let mut aborted = Aborted::new(data.aborted_transactions.as_deref().unwrap_or_default());
        let mut batches = batches(data.records.as_ref());
        while !self.is_empty()
            && let Some(batch) = batches.next().transpose()?
        {
            let is_in_transaction = has_outcome(&batch.header) && batch.header.next_offset().0 > self.next;
            let state = match fetched {
                Isolation::ReadCommitted => aborted.contains(&batch).then_some(Uncommitted::Aborted),
                _ if is_in_transaction && batch.header.base_offset.0 < data.last_stable_offset => return Ok(true),
                Isolation::ReadUncommitted => is_in_transaction.then_some(Uncommitted::Undecided),
            };
            if !self.read_batch(&batch, false, |record| each(record, state))? {
                break;
            }
        }
        Ok(false)
    }

    /// Like [`Unread::read`], for one batch. Returns false if `each` does.
    pub fn read_batch(
        &mut self,
        batch: &Batch,
        is_aborted: bool,
        mut each: impl FnMut(&StampedRecord<'_>) -> bool,
    ) -> Result<bool, String> {
        let header = &batch.header;
        if header.next_offset().0 <= self.next {
            return Ok(true);
        }
        if !header.attributes.is_control() && !is_aborted && header.base_offset.0 < self.end {
            let body = inflate_batch(batch, self.inflated_bytes_max)?;
            for record in stamped_records(header, &body) {
                let record = record?;
                if (self.next..self.end).contains(&record.offset) {
                    if !each(&record) {
                        return Ok(false);
                    }
                    (self.next, self.last_epoch) = (record.offset + 1, header.leader_epoch.0);
                }
            }
        }
        (self.next, self.last_epoch) = (header.next_offset().0.min(self.end), header.leader_epoch.0);
        Ok(true)
    }
}

/// The aborted transactions in the records of one fetch response.
pub struct Aborted {
    /// The first offset of each transaction, with its producer. The last one comes first.
    to_come: Vec<(i64, i64)>,
    /// The producers whose aborted transactions are open at the current batch.
    open: BTreeSet<i64>,
}

impl Aborted {
    pub fn new(transactions: &[AbortedTransaction]) -> Self {
        let mut to_come: Vec<_> = transactions.iter().map(|one| (one.first_offset, one.producer_id)).collect();
        to_come.sort_unstable_by(|a, b| b.cmp(a));
        Self { to_come, open: BTreeSet::new() }
    }

    /// Whether the next batch belongs to an aborted transaction. Must be called for each batch.
    pub fn contains(&mut self, batch: &Batch) -> bool {
        let (producer, last) = (batch.header.producer_id.0, batch.header.last_offset().0);
        while let Some((_, begun)) = self.to_come.pop_if(|(first, _)| *first <= last) {
            self.open.insert(begun);
        }
        if batch.header.attributes.is_control() {
            if EndMarker::of(batch).is_some_and(|marker| !marker.commits) {
                self.open.remove(&producer);
            }
            return false;
        }
        batch.header.attributes.is_transactional() && self.open.contains(&producer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_core::batch::{Builder, RecordOut};
    use chronik_core::ids::{Offset, ProducerId};
    use chronik_core::time::Timestamp;

    fn at(offset: i64, mut batch: Batch) -> Batch {
        batch.header.base_offset = Offset(offset);
        batch
    }

    #[test]
    fn only_batches_between_the_begin_and_the_marker_of_an_aborted_transaction_are_skipped() {
        let filled = |offset, mut builder: Builder| {
            builder.push(&RecordOut::default());
            at(offset, builder.build())
        };
        let records = |offset, id| filled(offset, Builder::new(Timestamp(1)).in_transaction(ProducerId(id), 0));
        let marker = |offset, producer, commits| {
            at(offset, EndMarker { commits, coordinator_epoch: 0 }.to_batch(ProducerId(producer), 0, Timestamp(1)))
        };
        let plain = filled(4, Builder::new(Timestamp(1)).idempotent(ProducerId(7), 0, 0));
        let batches = [
            (records(0, 7), false), // committed by the next marker
            (marker(1, 7, true), false),
            (records(2, 7), true),
            (records(3, 8), false),
            (plain, false),
            (records(5, 7), true),
            (marker(6, 8, true), false),
            (marker(7, 7, false), false),
            (records(8, 7), false),
            (records(9, 8), true),
        ];
        let transaction = |producer_id, first_offset| AbortedTransaction { producer_id, first_offset };
        let mut aborted = Aborted::new(&[transaction(8, 9), transaction(7, 2)]);
        for (batch, expected) in batches {
            assert_eq!(aborted.contains(&batch), expected, "offset {}", batch.header.base_offset.0);
        }
    }
}
