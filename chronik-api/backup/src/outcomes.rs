//! The outcomes of transactions whose markers a backup cannot have.
//!
//! Records are uploaded when their transaction has ended, but its marker may be in a segment that is not uploaded. If the log
//! then begins again after the uploaded records, the marker is lost. Consumers get the outcome from the object. A restored log
//! has only its batches, so the next marker of the same producer would decide, or else the abort by the restore. The same
//! holds if the marker is in an object that is lost.
//!
//! A marker can only be lost where the leader epoch changes, where records are missing, or at the end of the copy. For each
//! transaction that is open at such an offset, a run asks the leader what consumers get. If the markers of the copy
//! would give another result, the restore takes these batches out of their transaction. Offsets stay.

use crate::BackupError;
use crate::manifest::{LogCopy, Part};
use crate::store::Store;
use chronik_core::batch::{Attributes, Batch, EndMarker};
use chronik_core::compaction::gaps;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The transactional batches of a producer between two offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stretch {
    pub producer: i64,
    first: i64,
    /// The last offset of its last batch.
    pub last: i64,
    /// Whether they are committed, if that is known.
    commits: Option<bool>,
}

/// What is known of the transactions in the copy of a partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcomes {
    /// The number of the last file that was read. If the copy no longer has it, all files are read again.
    file: Option<u64>,
    /// All batches below this offset were read.
    end: i64,
    /// The leader epoch of the last batch.
    epoch: i32,
    /// By producer. No marker can be lost between these batches and `end`.
    open: BTreeMap<i64, Stretch>,
    /// Their markers may be lost. `commits` is what the next marker of the producer says.
    doubtful: Vec<Stretch>,
    /// Their markers are lost. `commits` is what consumers get from the cluster.
    unmarked: Vec<Stretch>,
}

impl Outcomes {
    /// Reads the batches that were added to the copy since the last call.
    pub fn catch_up(&mut self, log: &LogCopy, store: &Store) -> Result<(), BackupError> {
        if !log.parts.iter().any(|part| Some(part.file.number) == self.file) {
            *self = Self::default();
        }
        let parts: Vec<_> = log.each_part().filter(|(_, part)| part.end > self.end).collect();
        for ((_, part), reader) in parts.iter().zip(store.readers(parts.clone())) {
            let mut reader = reader?;
            while let Some(batch) = reader.next_batch()? {
                self.record(&batch);
            }
            self.file = Some(part.file.number);
        }
        self.open.retain(|_, stretch| stretch.last >= log.start);
        self.doubtful.retain(|stretch| stretch.last >= log.start);
        self.unmarked.retain(|stretch| stretch.last >= log.start);
        Ok(())
    }

    /// Takes batches that are appended to `file` after the part `last`, unless earlier ones are unread. That saves their download.
    pub fn follow(&mut self, last: Option<&Part>, batches: &[Batch], file: u64) {
        match last {
            None => *self = Self::default(),
            Some(last) if self.file == Some(last.file.number) && self.end == last.end => {}
            Some(_) => return,
        }
        batches.iter().for_each(|batch| self.record(batch));
        self.file = Some(file);
    }

    /// The batches of the file `original` are now in `joined`.
    pub(crate) fn record_merge(&mut self, original: u64, joined: u64) {
        if self.file == Some(original) {
            self.file = Some(joined);
        }
    }

    fn record(&mut self, batch: &Batch) {
        let header = &batch.header;
        if header.next_offset().0 <= self.end {
            return;
        }
        if header.leader_epoch.0 != self.epoch || gaps::is_filler(header) {
            self.doubtful.extend(std::mem::take(&mut self.open).into_values());
        }
        (self.end, self.epoch) = (header.next_offset().0, header.leader_epoch.0);
        let (producer, last) = (header.producer_id.0, header.last_offset().0);
        if let Some(marker) = EndMarker::of(batch) {
            self.open.remove(&producer);
            for stretch in self.doubtful.iter_mut().filter(|stretch| stretch.producer == producer) {
                stretch.commits.get_or_insert(marker.commits);
            }
        } else if header.attributes.is_transactional() && !header.attributes.is_control() {
            let new = Stretch { producer, first: header.base_offset.0, last, commits: None };
            self.open.entry(producer).or_insert(new).last = last;
        }
    }

    /// The stretches to ask the leader about. `stable` is a last stable offset from before the end of the copy was chosen, so a
    /// transaction that has ended after the cut is not among them.
    pub fn questions(&self, stable: i64) -> Vec<Stretch> {
        self.doubtful.iter().chain(self.open.values()).filter(|stretch| stretch.last < stable).copied().collect()
    }

    /// Takes the leader's answer to one of the [`Outcomes::questions`].
    pub fn answer(&mut self, stretch: Stretch, commits: bool) {
        self.open.retain(|_, open| *open != stretch);
        self.doubtful.retain(|doubtful| *doubtful != stretch);
        if stretch.commits != Some(commits) {
            self.unmarked.push(Stretch { commits: Some(commits), ..stretch });
        }
    }

    pub(crate) fn has_unmarked(&self) -> bool {
        !self.unmarked.is_empty()
    }

    /// The batch for a restored log. If its marker is lost, it belongs to no transaction, and has no records unless it is
    /// committed. Its producer and its sequence numbers stay.
    pub fn restored(&self, batch: Batch) -> Batch {
        let header = batch.header;
        let has_it = |stretch: &&Stretch| {
            stretch.producer == header.producer_id.0 && (stretch.first..=stretch.last).contains(&header.base_offset.0)
        };
        let Some(stretch) = self.unmarked.iter().find(has_it) else { return batch };
        let mut batch = if stretch.commits == Some(true) { batch } else { gaps::emptied(&batch) };
        batch.header.attributes.0 &= !Attributes::default().with_transactional().0;
        batch.header.crc = batch.header.checksum(&batch.records);
        batch
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_core::batch::{Builder, RecordOut};
    use chronik_core::ids::{LeaderEpoch, Offset, ProducerId};
    use chronik_core::time::Timestamp;

    /// Each batch has a producer, a leader epoch, and `Some` if it is a marker.
    fn log(batches: &[(i64, i32, Option<bool>)]) -> (Outcomes, Vec<Batch>) {
        let batch = |(offset, &(producer, epoch, commits)): (i64, &(i64, i32, Option<bool>))| {
            let mut builder = Builder::new(Timestamp(1)).in_transaction(ProducerId(producer), 0);
            builder.push(&RecordOut::default());
            let marker = commits.map(|commits| EndMarker { commits, coordinator_epoch: 0 });
            let mut batch = marker.map_or(builder.build(), |it| it.to_batch(ProducerId(producer), 0, Timestamp(1)));
            (batch.header.base_offset, batch.header.leader_epoch) = (Offset(offset), LeaderEpoch(epoch));
            batch
        };
        let (mut outcomes, batches): (_, Vec<_>) = (Outcomes::default(), (0..).zip(batches).map(batch).collect());
        batches.iter().for_each(|batch| outcomes.record(batch));
        (outcomes, batches)
    }

    #[test]
    fn only_batches_whose_markers_say_something_else_are_changed() {
        let (yes, no) = (Some(true), Some(false));
        let before = [(1, 0, None), (2, 0, None), (3, 0, None), (4, 0, None), (4, 0, no)];
        let after = [(1, 1, None), (1, 1, yes), (3, 1, yes), (2, 1, None)];
        let (mut outcomes, batches) = log(&[&before[..], &after].concat());
        let questions = outcomes.questions(8);
        assert!(questions.iter().map(|it| it.last).eq(0..3), "the transaction at offset 8 is still open");
        questions.into_iter().for_each(|it| outcomes.answer(it, it.producer != 1));
        assert_eq!(outcomes.questions(8), []);
        let restored: Vec<_> = batches.iter().map(|batch| outcomes.restored(batch.clone())).collect();
        assert_eq!(restored[2..], batches[2..]);
        for (batch, records) in restored.iter().zip([0, 1]) {
            assert!(batch.is_intact() && !batch.header.attributes.is_transactional());
            assert_eq!(batch.header.records_count, records);
        }
    }
}
