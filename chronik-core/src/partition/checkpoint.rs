//! The state of a partition that is saved with its log, so that a restart does not need to read the whole log:
//! producers and leader epochs as of an offset. Recovery replays the records after that offset.
//!
//! A checkpoint can be lost without harm as long as the log still holds the records that it was built from. Therefore a
//! checkpoint is written before a prefix of the log is deleted. When the log is truncated, the part of the checkpoint
//! about the remaining records is kept ([`Checkpoint::cut`]).

use super::epochs::Epochs;
use super::producers::{AppendedBatch, Ended, Producer, Producers};
use super::transactions::{AbortedTransaction, AbortedTransactions};
use crate::crc32c;
use crate::ids::{LeaderEpoch, Offset, ProducerId};
use crate::time::Timestamp;
use prost::Message;
use std::collections::VecDeque;

/// Name of the metadata value that is stored with the log.
pub const META_KEY: &str = "partition";

/// State of a partition as of `upto`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Checkpoint {
    /// All batches below this offset are included.
    pub upto: Offset,
    /// The known high watermark. If the log ends below it after a restart, committed records were lost.
    pub high_watermark: Offset,
    pub producers: Producers,
    pub epochs: Epochs,
    /// The offset after the last tombstone or marker that the log lacks: see [`crate::compaction`]. It lies beyond the end of
    /// a log that is being filled, or was truncated within its compacted part.
    pub removed_tombstones_end: Offset,
}

#[derive(Clone, PartialEq, Message)]
struct Stored {
    #[prost(int64, tag = "1")]
    upto: i64,
    #[prost(message, repeated, tag = "2")]
    producers: Vec<StoredProducer>,
    #[prost(message, repeated, tag = "3")]
    epochs: Vec<StoredEpoch>,
    /// CRC-32C of the message with this field set to zero. A damaged checkpoint is ignored.
    #[prost(fixed32, tag = "4")]
    crc: u32,
    #[prost(int64, tag = "5")]
    high_watermark: i64,
    /// Four numbers for each aborted transaction: see [`encode_aborted`].
    #[prost(sint64, repeated, tag = "6")]
    aborted: Vec<i64>,
    #[prost(int64, tag = "7")]
    removed_tombstones_end: i64,
}

#[derive(Clone, PartialEq, Message)]
struct StoredProducer {
    #[prost(int64, tag = "1")]
    id: i64,
    #[prost(int32, tag = "2")]
    epoch: i32,
    #[prost(int64, tag = "3")]
    last_seen_ms: i64,
    #[prost(message, repeated, tag = "4")]
    batches: Vec<StoredBatch>,
    #[prost(uint64, tag = "5")]
    unbroken: u64,
    /// The first offset of the open transaction.
    #[prost(int64, optional, tag = "6")]
    open: Option<i64>,
    /// Absent if no marker was written.
    #[prost(int32, optional, tag = "7")]
    coordinator_epoch: Option<i32>,
}

#[derive(Clone, PartialEq, Message)]
struct StoredBatch {
    #[prost(int32, tag = "1")]
    first_sequence: i32,
    #[prost(int32, tag = "2")]
    last_sequence: i32,
    #[prost(int64, tag = "3")]
    base_offset: i64,
    #[prost(int64, tag = "4")]
    last_offset: i64,
    #[prost(int64, tag = "5")]
    max_timestamp_ms: i64,
    #[prost(int32, tag = "6")]
    epoch: i32,
    /// For markers: the first offset of the transaction that they have ended, or −1 if it had no records.
    #[prost(sint64, optional, tag = "7")]
    ended: Option<i64>,
}

#[derive(Clone, PartialEq, Message)]
struct StoredEpoch {
    #[prost(int32, tag = "1")]
    epoch: i32,
    #[prost(int64, tag = "2")]
    start: i64,
}

impl Checkpoint {
    /// Adapts the checkpoint to a log that ends at `end`. `high_watermark` does not change. If the checkpoint does not
    /// have the complete state for the remaining records, [`Checkpoint::upto`] becomes 0, and the log must be read from
    /// its start.
    #[must_use]
    pub fn cut(mut self, end: Offset) -> Self {
        // A checkpoint with `upto` 0 may contain records that a later truncation has removed, so it must be adapted as
        // well.
        if self.upto > end || self.upto == Offset::ZERO {
            let all_known = self.producers.cut(end, self.high_watermark);
            self.upto = if all_known { self.upto.min(end) } else { Offset::ZERO };
            self.epochs.truncate_suffix(end);
        }
        self
    }

    pub fn encode(&self) -> Vec<u8> {
        let producers = self.producers.iter().map(|(id, producer)| StoredProducer {
            id: id.0,
            epoch: i32::from(producer.epoch),
            last_seen_ms: producer.last_seen.0,
            unbroken: producer.unbroken,
            open: producer.open.map(|first| first.0),
            coordinator_epoch: Some(producer.coordinator_epoch).filter(|epoch| *epoch >= 0),
            batches: producer
                .batches
                .iter()
                .map(|batch| StoredBatch {
                    first_sequence: batch.first_sequence,
                    last_sequence: batch.last_sequence,
                    base_offset: batch.base_offset.0,
                    last_offset: batch.last_offset.0,
                    max_timestamp_ms: batch.max_timestamp.0,
                    epoch: i32::from(batch.epoch),
                    ended: batch.marker.map(|ended| ended.first.map_or(-1, |first| first.0)),
                })
                .collect(),
        });
        let epochs = self.epochs.starts().iter().map(|(epoch, start)| StoredEpoch { epoch: epoch.0, start: start.0 });
        let mut stored = Stored {
            upto: self.upto.0,
            producers: producers.collect(),
            epochs: epochs.collect(),
            crc: 0,
            high_watermark: self.high_watermark.0,
            aborted: encode_aborted(&self.producers.transactions().aborted),
            removed_tombstones_end: self.removed_tombstones_end.0,
        };
        stored.crc = crc32c::crc32c(&stored.encode_to_vec());
        stored.encode_to_vec()
    }

    /// Returns `None` if the bytes are damaged.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut stored = Stored::decode(bytes).ok()?;
        // The checksum covers the decoded values, and different bytes can have the same one.
        if stored.encode_to_vec() != bytes {
            return None;
        }
        let crc = std::mem::take(&mut stored.crc);
        if crc != crc32c::crc32c(&stored.encode_to_vec()) {
            return None;
        }
        let high_watermark = Offset(stored.high_watermark);
        let mut checkpoint = Checkpoint { upto: Offset(stored.upto), high_watermark, ..Checkpoint::default() };
        checkpoint.removed_tombstones_end = Offset(stored.removed_tombstones_end);
        let mut producers = Vec::with_capacity(stored.producers.len());
        for producer in stored.producers {
            let mut batches = VecDeque::with_capacity(producer.batches.len());
            for batch in &producer.batches {
                batches.push_back(AppendedBatch {
                    epoch: i16::try_from(batch.epoch).ok()?,
                    first_sequence: batch.first_sequence,
                    last_sequence: batch.last_sequence,
                    base_offset: Offset(batch.base_offset),
                    last_offset: Offset(batch.last_offset),
                    max_timestamp: Timestamp(batch.max_timestamp_ms),
                    marker: batch.ended.map(|first| Ended { first: (first >= 0).then_some(Offset(first)) }),
                });
            }
            let restored = Producer {
                epoch: i16::try_from(producer.epoch).ok()?,
                batches,
                unbroken: producer.unbroken,
                last_seen: Timestamp(producer.last_seen_ms),
                open: producer.open.map(Offset),
                coordinator_epoch: producer.coordinator_epoch.unwrap_or(-1),
            };
            producers.push((ProducerId(producer.id), restored));
        }
        checkpoint.producers = Producers::restore(producers, decode_aborted(&stored.aborted));
        checkpoint.epochs =
            Epochs::from_starts(stored.epochs.iter().map(|epoch| (LeaderEpoch(epoch.epoch), Offset(epoch.start))));
        Some(checkpoint)
    }
}

/// Encodes each transaction as differences, which are small: the producer to the previous one, the marker to the previous
/// one, the first record to the marker, and the stable offset to the marker.
fn encode_aborted(aborted: &AbortedTransactions) -> Vec<i64> {
    let (mut producer, mut last) = (0, 0);
    let one = |entry: &AbortedTransaction| {
        let encoded = [
            entry.producer.0 - producer,
            entry.last.0 - last,
            entry.last.0 - entry.first.0,
            entry.last.0 - entry.stable.0,
        ];
        (producer, last) = (entry.producer.0, entry.last.0);
        encoded
    };
    aborted.iter().flat_map(one).collect()
}

fn decode_aborted(encoded: &[i64]) -> AbortedTransactions {
    let mut aborted = AbortedTransactions::default();
    let (mut producer, mut last) = (0i64, 0i64);
    for [id, marker, first, stable] in encoded.as_chunks().0 {
        producer = producer.wrapping_add(*id);
        last = last.wrapping_add(*marker);
        aborted.push(AbortedTransaction {
            producer: ProducerId(producer),
            first: Offset(last.wrapping_sub(*first)),
            last: Offset(last),
            stable: Offset(last.wrapping_sub(*stable)),
        });
    }
    aborted
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::{Builder, EndMarker, Header, RecordOut};

    #[test]
    fn only_removed_tombstones_add_the_field_of_release_level_3() {
        let before = Checkpoint { upto: Offset(12), ..Checkpoint::default() };
        let after = Checkpoint { removed_tombstones_end: Offset(7), ..before.clone() };
        assert_eq!(before.encode(), [8, 12, 37, 186, 123, 54, 33]);
        assert_eq!(Checkpoint::decode(&[8, 12, 37, 46, 7, 60, 17, 56, 7]), Some(after));
    }

    #[test]
    fn encoding_round_trips_and_damage_is_detected() {
        let mut checkpoint = Checkpoint { upto: Offset(12), high_watermark: Offset(9), ..Checkpoint::default() };
        let mut builder = Builder::new(Timestamp(5)).idempotent(ProducerId(3), 1, 40);
        builder.push(&RecordOut::default());
        checkpoint.producers.record(&builder.build().header, None, Timestamp(9), Offset(9));
        for (producer, commits) in [(4, false), (5, true), (6, false)] {
            let mut builder = Builder::new(Timestamp(5)).idempotent(ProducerId(producer), 0, 0).transactional();
            builder.push(&RecordOut::default());
            let data = Header { base_offset: Offset(10 * producer), ..builder.build().header };
            checkpoint.producers.record(&data, None, Timestamp(9), Offset(9));
            let marker = EndMarker { commits, coordinator_epoch: 3 };
            let batch = marker.to_batch(ProducerId(producer), 1, Timestamp(9));
            let header = Header { base_offset: Offset(10 * producer + 1), ..batch.header };
            checkpoint.producers.record(&header, Some(marker), Timestamp(9), Offset(9));
            let next = Header { base_offset: Offset(10 * producer + 2), producer_epoch: 1, ..data };
            checkpoint.producers.record(&next, None, Timestamp(9), Offset(9));
        }
        checkpoint.epochs.record(LeaderEpoch(2), Offset(0));
        checkpoint.removed_tombstones_end = Offset(7);
        let bytes = checkpoint.encode();
        assert_eq!(Checkpoint::decode(&bytes), Some(checkpoint));
        for at in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[at] ^= 0x10;
            assert_eq!(Checkpoint::decode(&damaged), None, "byte {at} flipped unnoticed");
        }
    }
}
