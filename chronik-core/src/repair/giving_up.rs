//! The batches for offsets of which no copy is left.
//!
//! Most are fillers without records. But the range may have had markers. Without its marker, a transaction would end with the
//! next one of its producer, and an aborted one could be committed. So the markers are written again. The replica knows the aborted
//! transactions with their markers. A committed one needs a marker unless the next one of its producer is a commit, too.

use crate::batch::{Batch, EndMarker};
use crate::compaction::gaps::filler;
use crate::ids::{LeaderEpoch, Offset, ProducerId};
use crate::partition::epochs::Epochs;
use crate::partition::recovery::Recovered;
use crate::partition::transactions::AbortedTransactions;
use crate::time::Timestamp;
use std::collections::BTreeMap;
use std::ops::Range;

/// Collects what the other batches of the log say about a lost range. No transaction that began before its end may be open.
pub struct LostRange {
    offsets: Range<Offset>,
    aborted: AbortedTransactions,
    /// The last epoch of each transactional producer before the range.
    epochs: BTreeMap<ProducerId, i16>,
    /// The committed transactions that are open at the range, and whether it is known that the range had their markers.
    committed: BTreeMap<ProducerId, bool>,
    time: Timestamp,
}

impl LostRange {
    pub fn new(offsets: Range<Offset>, aborted: AbortedTransactions) -> Self {
        Self { offsets, aborted, epochs: BTreeMap::new(), committed: BTreeMap::new(), time: Timestamp(0) }
    }

    /// Whether the batches from this offset on are needed.
    pub fn needs(&self, offset: Offset) -> bool {
        offset < self.offsets.start || self.committed.values().any(|is_known| !is_known)
    }

    /// Call it for the other batches in order, from the start of the log.
    pub fn record(&mut self, batch: &Batch) {
        let (header, producer, at) = (&batch.header, batch.header.producer_id, batch.header.base_offset);
        if !header.attributes.is_transactional() {
            return;
        }
        let marker = EndMarker::of(batch);
        if at < self.offsets.start {
            self.time = header.max_timestamp.max(self.time);
            self.epochs.insert(producer, header.producer_epoch);
            let is_aborted = || self.aborted.overlapping(at, at + 1).iter().any(|it| it.producer == producer);
            match marker.is_some() || is_aborted() {
                true => self.committed.remove(&producer),
                false => self.committed.insert(producer, false),
            };
        } else if let (Some(marker), Some(false)) = (marker, self.committed.get(&producer)) {
            match marker.commits && !self.aborts().any(|(_, aborted)| aborted == producer) {
                true => self.committed.remove(&producer),
                false => self.committed.insert(producer, true),
            };
        }
    }

    fn aborts(&self) -> impl Iterator<Item = (Offset, ProducerId)> {
        let all = self.aborted.overlapping(self.offsets.start, self.offsets.end).into_iter();
        all.filter(|it| self.offsets.contains(&it.last)).map(|it| (it.last, it.producer))
    }

    /// The batches for the range. A commit that finds no free offset was in a later lost range, and is written there.
    pub fn into_batches(self, epochs: &Epochs) -> Vec<Batch> {
        let Range { start: mut at, end } = self.offsets;
        let mut markers: BTreeMap<_, _> = self.aborts().map(|(at, producer)| (at, (producer, false))).collect();
        // A commit must precede the next abort of its producer.
        let next_abort =
            |producer| self.aborted.iter().find(|it| it.last >= at && it.producer == producer).map(|it| it.last);
        let mut commits = Vec::from_iter(self.committed.keys().copied());
        commits.sort_by_cached_key(|producer| next_abort(*producer).unwrap_or(Offset(i64::MAX)));
        let free = (at.0..end.0).map(Offset).filter(|offset| !markers.contains_key(offset));
        let commits: Vec<_> = commits.into_iter().zip(free).map(|(producer, at)| (at, (producer, true))).collect();
        markers.extend(commits);
        let mut batches = Vec::new();
        while at < end {
            let epoch = epochs.at(at).or(epochs.starts().first().map(|(first, _)| *first)).unwrap_or_default();
            let batch = if let Some((producer, commits)) = markers.remove(&at) {
                let producer_epoch = self.epochs.get(&producer).copied().unwrap_or(0);
                let mut batch =
                    EndMarker { commits, coordinator_epoch: 0 }.to_batch(producer, producer_epoch, self.time);
                (batch.header.base_offset, batch.header.leader_epoch) = (at, epoch);
                batch
            } else {
                let next_epoch = epochs.starts().iter().map(|(_, start)| start).find(|start| **start > at);
                let ends = next_epoch.into_iter().chain(markers.keys().next());
                filler(at, ends.fold(end.min(at + i64::from(i32::MAX)), |end, other| end.min(*other)), epoch)
            };
            at = batch.header.next_offset();
            batches.push(batch);
        }
        batches
    }
}

/// The batches for the lost end of an only copy. Open transactions are aborted, since their markers may be lost. Fillers follow up to
/// its former end, so that those offsets are not used again. They have this epoch, or the log's last one if that is later.
pub fn lost_end(recovered: &Recovered, former_end: Offset, epoch: LeaderEpoch, now: Timestamp) -> Vec<Batch> {
    let Recovered { checkpoint, log, .. } = recovered;
    let epoch = epoch.max(checkpoint.epochs.latest().unwrap_or_default()).max(log.last_epoch);
    let (mut batches, mut at) = (Vec::new(), log.end);
    for (id, producer) in checkpoint.producers.iter().filter(|(_, producer)| producer.open.is_some()) {
        let marker = EndMarker { commits: false, coordinator_epoch: producer.coordinator_epoch.max(0) };
        let mut batch = marker.to_batch(id, producer.epoch, now);
        (batch.header.base_offset, batch.header.leader_epoch) = (at, epoch);
        at = batch.header.next_offset();
        batches.push(batch);
    }
    while at < former_end {
        let next = former_end.min(at + i64::from(i32::MAX));
        batches.push(filler(std::mem::replace(&mut at, next), next, epoch));
    }
    batches
}
