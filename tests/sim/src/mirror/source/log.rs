//! One partition of the source, with Kafka's answers. It shares no code with the broker's partitions.

use crate::mirror::records::{committed, records};
use crate::rng::Rng;
use bytes::Bytes;
use chronik_core::batch::{Batch, Compression, EndMarker, Header, Record, Records, put_varint};
use chronik_core::compaction::gaps::emptied;
use chronik_core::ids::{LeaderEpoch, Offset};
use chronik_core::mirror::copying::Answer;
use chronik_core::time::Timestamp;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The number of batches of a producer in which Kafka looks for a duplicate.
const BATCHES_REMEMBERED: usize = 5;

#[derive(Clone, Debug)]
pub struct Log {
    /// All batches as they were appended, also those that were deleted or compacted.
    pub history: Vec<Batch>,
    /// The batches that are served.
    batches: Vec<Batch>,
    pub start: Offset,
    pub end: Offset,
    /// All replicas in sync have the records below this offset. The high watermark of a new leader may be lower.
    pub replicated: Offset,
    pub high_watermark: Offset,
    /// Compaction has read the log up to here. No election goes below it.
    cleaned: Offset,
    /// The leader epochs with their first offsets. The last one is the leader's.
    epochs: Vec<(LeaderEpoch, Offset)>,
    /// The index of the broker.
    pub leader: usize,
    /// The followers fetch nothing until this time.
    pub stalls_until: Duration,
}

impl Log {
    pub fn new(start: Offset, epoch: LeaderEpoch, leader: usize) -> Self {
        Self {
            history: Vec::new(),
            batches: Vec::new(),
            start,
            end: start,
            replicated: start,
            high_watermark: start,
            cleaned: start,
            epochs: vec![(epoch, start)],
            leader,
            stalls_until: Duration::ZERO,
        }
    }

    pub fn epoch(&self) -> LeaderEpoch {
        self.epochs.last().expect("the leader has an epoch").0
    }

    /// Returns the base offset.
    pub fn append(&mut self, mut batch: Batch) -> Offset {
        (batch.header.base_offset, batch.header.leader_epoch) = (self.end, self.epoch());
        self.history.push(batch.clone());
        let base = std::mem::replace(&mut self.end, batch.header.next_offset());
        self.batches.push(batch);
        base
    }

    /// Like [`Log::append`], with the checks of an idempotent producer. A duplicate gets the offset that it has.
    pub fn append_once(&mut self, batch: Batch) -> Option<Offset> {
        let new = batch.header;
        let headers = self.history.iter().rev().map(|it| it.header);
        let known: Vec<Header> =
            headers.filter(|it| it.producer_id == new.producer_id).take(BATCHES_REMEMBERED).collect();
        if known.first().is_some_and(|last| new.producer_epoch < last.producer_epoch) {
            return None;
        }
        if !new.attributes.is_control() && !known.is_empty() {
            let mut of_epoch =
                known.iter().filter(|it| it.producer_epoch == new.producer_epoch && !it.attributes.is_control());
            let expected = of_epoch.clone().next().map_or(0, |last| last.last_sequence() + 1);
            let range = |it: &Header| (it.base_sequence, it.last_sequence());
            if let Some(duplicate) = of_epoch.find(|it| range(it) == range(&new)) {
                return Some(duplicate.base_offset);
            }
            if new.base_sequence != expected {
                return None;
            }
        }
        Some(self.append(batch))
    }

    pub fn replicate(&mut self, now: Duration) {
        if now >= self.stalls_until {
            (self.replicated, self.high_watermark) = (self.end, self.end);
        }
    }

    /// The last stable offset.
    pub fn stable(&self) -> Offset {
        let mut open = BTreeMap::new();
        for Batch { header, .. } in self.history.iter().take_while(|it| it.header.base_offset < self.high_watermark) {
            if header.attributes.is_control() {
                open.remove(&header.producer_id);
            } else if header.attributes.is_transactional() {
                open.entry(header.producer_id).or_insert(header.base_offset);
            }
        }
        open.into_values().min().unwrap_or(self.high_watermark).max(self.start)
    }

    /// One of the last `count` offsets at which a batch begins or the log ends, from `least` on.
    fn any_boundary(&self, least: Offset, count: usize, rng: &mut Rng) -> Offset {
        let least = least.max(self.start).max(self.cleaned);
        let bases = self.history.iter().rev().map(|it| it.header.base_offset).take_while(|base| *base >= least);
        let all: Vec<Offset> = std::iter::once(self.end).chain(bases).take(count).collect();
        all[rng.index(all.len())]
    }

    /// Elects a leader that lacks some of the last batches; with `is_unclean`, also replicated ones. Returns what it lacks.
    pub fn elect(&mut self, leader: usize, is_unclean: bool, rng: &mut Rng) -> Vec<Batch> {
        let end = self.any_boundary(if is_unclean { self.start } else { self.replicated }, 10, rng);
        let lost = self.history.split_off(self.history.partition_point(|it| it.header.base_offset < end));
        self.batches.retain(|it| it.header.base_offset < end);
        (self.end, self.replicated, self.leader) = (end, self.replicated.min(end), leader);
        self.high_watermark = self.any_boundary(self.start, 3, rng).min(self.replicated);
        // Kafka forgets the epochs that have no records.
        let epoch = LeaderEpoch(self.epoch().0 + 1);
        self.epochs.retain(|(_, first)| *first < end);
        self.epochs.push((epoch, end));
        lost
    }

    /// Deletes the records below `start`, which may be inside a batch.
    pub fn trim(&mut self, start: Offset) {
        self.start = self.start.max(start);
        self.batches.retain(|it| it.header.next_offset() > self.start);
        let gone = self.epochs.iter().rposition(|(_, first)| *first <= self.start).unwrap_or(0);
        self.epochs.drain(..gone);
        self.epochs[0].1 = self.start;
    }

    /// Removes replaced and aborted records. Tombstones, and markers without records, get the time of their removal, and are
    /// removed by a compaction after that time. The last batch is in the active segment, and stays.
    pub fn compact(&mut self, now: Timestamp, kept_ms: i64) {
        let Some(active) = self.batches.last().map(|last| last.header.base_offset) else { return };
        let stable = self.stable().min(active);
        let count = self.batches.partition_point(|it| it.header.next_offset() <= stable);
        let old: Vec<Batch> = self.batches.drain(..count).collect();
        let Some(upto) = old.last().map(|last| last.header.next_offset()) else { return };
        self.cleaned = self.cleaned.max(upto);
        let below = committed(&self.history).into_iter().filter(|record| record.offset < upto);
        let last: BTreeMap<u8, Offset> = below.map(|record| (record.key, record.offset)).collect();
        let (mut with_records, mut kept, horizon) = (BTreeSet::new(), Vec::new(), Timestamp(now.0 + kept_ms));
        for batch in old {
            let header = batch.header;
            let has_expired = header.delete_horizon().is_some_and(|horizon| horizon <= now);
            if header.attributes.is_control() {
                if with_records.remove(&header.producer_id) {
                    kept.push(batch);
                } else if !has_expired {
                    kept.push(rewritten(&batch, &[header.base_offset], Some(horizon)));
                }
                continue;
            }
            let mut left: Vec<_> = records(&batch).filter(|it| last.get(&it.key) == Some(&it.offset)).collect();
            left.retain(|record| !(record.is_tombstone && has_expired));
            // Kafka keeps the headers of some empty batches, for the state of their producers.
            if left.is_empty() && (header.records_count == 0 || header.crc % 3 != 0) {
                continue;
            }
            with_records.extend(header.attributes.is_transactional().then_some(header.producer_id));
            let offsets: Vec<Offset> = left.iter().map(|record| record.offset).collect();
            let horizon = left.iter().any(|record| record.is_tombstone).then_some(horizon);
            kept.push(if left.is_empty() { emptied(&batch) } else { rewritten(&batch, &offsets, horizon) });
        }
        self.batches.splice(..0, kept);
    }

    /// OffsetForLeaderEpoch: the latest epoch up to this one, and where it ends.
    pub fn epoch_end(&self, asked: LeaderEpoch) -> (LeaderEpoch, Offset) {
        let floor = self.epochs.iter().rfind(|(epoch, _)| *epoch <= asked).map_or(asked, |(epoch, _)| *epoch);
        match self.epochs.iter().find(|(epoch, _)| *epoch > asked) {
            Some((_, first)) => (floor, *first),
            None if asked == self.epoch() => (asked, self.end),
            None => (LeaderEpoch(-1), Offset(-1)),
        }
    }

    /// ListOffsets. A new leader refuses it until its high watermark has reached its epoch (KIP-207).
    pub fn range(&self) -> Option<Answer> {
        let (_, first) = self.epochs.last()?;
        (self.high_watermark >= *first).then_some(Answer::Range { start: self.start, end: self.high_watermark })
    }

    pub fn is_in_range(&self, offset: Offset) -> bool {
        (self.start..=self.end).contains(&offset)
    }

    /// The batches that a consumer gets from this offset on.
    pub fn readable(&self, offset: Offset) -> impl Iterator<Item = &Batch> {
        let from = self.batches.iter().skip_while(move |it| it.header.next_offset() <= offset);
        from.take_while(|it| it.header.next_offset() <= self.high_watermark)
    }

    /// A fetch of uncommitted records. The response has at least one whole batch, and ends at the limit, also inside a batch.
    /// With a limit of zero it is empty, as while a tiered source downloads.
    pub fn fetch(&self, offset: Offset, last_epoch: Option<LeaderEpoch>, bytes_max: usize) -> Answer {
        if let Some(last) = last_epoch {
            let (epoch, end) = self.epoch_end(last);
            if end.0 < 0 || offset < self.start {
                return Answer::OutOfRange;
            }
            if epoch < last || end < offset {
                return Answer::EpochEnd { epoch, end };
            }
        }
        if !self.is_in_range(offset) {
            return Answer::OutOfRange;
        }
        let mut bytes = Vec::new();
        for batch in self.readable(offset) {
            if bytes.len() >= bytes_max {
                break;
            }
            let limit = if bytes.is_empty() { usize::MAX } else { bytes_max };
            bytes.extend_from_slice(&batch.header.to_bytes());
            bytes.extend_from_slice(&batch.records);
            bytes.truncate(limit);
        }
        Answer::Records { start: self.start, high_watermark: self.high_watermark, records: bytes.into() }
    }
}

/// The batch with only the records at these offsets. It gets `horizon`, unless it has one.
fn rewritten(batch: &Batch, offsets: &[Offset], horizon: Option<Timestamp>) -> Batch {
    let was = batch.header;
    let header = horizon.filter(|_| was.delete_horizon().is_none()).map_or(was, |it| was.with_delete_horizon(it));
    let (mut all, mut body) = (Records::new(&batch.records), Vec::new());
    while let (from, Some(Ok(record))) = (batch.records.len() - all.remaining(), all.next()) {
        if offsets.contains(&(was.base_offset + i64::from(record.offset_delta))) {
            let (attributes, delta, rest) = Record::split(&batch.records[from..]).expect("it was read");
            let mut fields = vec![attributes];
            put_varint(&mut fields, was.base_timestamp.0 + delta - header.base_timestamp.0);
            fields.extend_from_slice(rest);
            put_varint(&mut body, fields.len() as i64);
            body.append(&mut fields);
        }
    }
    let header = Header { records_count: offsets.len() as i32, ..header };
    Batch { header, records: Bytes::new() }.with_records(Compression::None, body.into())
}

/// Whether the batch is a marker of a transaction coordinator. Those of a return have the coordinator epoch zero.
pub fn is_coordinators_marker(batch: &Batch) -> bool {
    EndMarker::of(batch).is_some_and(|marker| marker.coordinator_epoch > 0)
}
