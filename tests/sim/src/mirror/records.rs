//! The records that applications write to either cluster, and what consumers of committed records get from a log.

use crate::keyed::hash;
use crate::rng::Rng;
use chronik_core::batch::{Batch, Builder, EndMarker, RecordOut};
use chronik_core::ids::{Offset, ProducerId};
use chronik_core::time::Timestamp;
use chronik_wire::compression::records::{StampedRecord, stamped_records};
use std::collections::BTreeMap;

/// Few keys, so that compactions find much to remove. Each cluster has its own.
pub const SOURCE_KEYS: &[u8] = b"abcde";
pub const OWN_KEYS: &[u8] = b"xyz";
/// The length of a value at most.
const VALUE_BYTES: u64 = 120;

/// A record as a consumer sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Record {
    pub offset: Offset,
    pub key: u8,
    pub is_tombstone: bool,
    /// The hash of the value and the headers. All records of a run have different ones.
    pub content: u64,
    pub time: Timestamp,
}

impl Record {
    /// Whether it is the record that a producer has sent. A broker may have replaced its time.
    pub fn is(&self, sent: &Record) -> bool {
        (self.offset, self.content) == (sent.offset, sent.content)
    }

    pub fn of(StampedRecord { offset, timestamp_ms, record }: &StampedRecord<'_>) -> Self {
        let headers = record.headers().flat_map(|header| [header.key, header.value.unwrap_or_default()]);
        Self {
            offset: Offset(*offset),
            key: record.key.and_then(<[u8]>::first).copied().unwrap_or(0),
            is_tombstone: record.value.is_none(),
            content: hash(&headers.chain(record.value).collect::<Vec<_>>().concat()),
            time: Timestamp(*timestamp_ms),
        }
    }
}

/// The records of a batch that is not compressed.
pub fn records(batch: &Batch) -> impl Iterator<Item = Record> {
    stamped_records(&batch.header, &batch.records).map(|record| Record::of(&record.expect("the batch is valid")))
}

/// The records of these batches in their order, without those of aborted and open transactions.
pub fn committed<'a>(batches: impl IntoIterator<Item = &'a Batch>) -> Vec<Record> {
    let (mut all, mut open) = (Vec::new(), BTreeMap::<ProducerId, Vec<Record>>::new());
    for batch in batches {
        let producer = batch.header.producer_id;
        match EndMarker::of(batch) {
            Some(marker) => all.extend(open.remove(&producer).filter(|_| marker.commits).unwrap_or_default()),
            None if batch.header.attributes.is_transactional() => {
                open.entry(producer).or_default().extend(records(batch));
            }
            None => all.extend(records(batch)),
        }
    }
    all.sort_unstable();
    all
}

/// An idempotent producer.
#[derive(Clone, Debug)]
pub struct Producer {
    pub id: ProducerId,
    pub epoch: i16,
    pub is_transactional: bool,
    /// The next one of each partition.
    pub sequences: BTreeMap<usize, i32>,
}

impl Producer {
    pub fn new(id: i64, epoch: i16, is_transactional: bool) -> Self {
        Self { id: ProducerId(id), epoch, is_transactional, sequences: BTreeMap::new() }
    }

    /// The next batch for a partition: one to three records, of which some delete their keys.
    pub fn batch(&mut self, partition: usize, keys: &[u8], now: Timestamp, rng: &mut Rng) -> Batch {
        let sequence = self.sequences.entry(partition).or_default();
        let builder = Builder::new(now).idempotent(self.id, self.epoch, *sequence);
        let mut builder = if self.is_transactional { builder.transactional() } else { builder };
        for earlier_ms in 0..rng.between(1, 3) as i64 {
            let (key, number) = ([keys[rng.index(keys.len())]], rng.draw().to_be_bytes());
            let value = (!rng.once_in(4)).then(|| vec![b'v'; rng.below(VALUE_BYTES) as usize]);
            builder.push(&RecordOut {
                timestamp: Some(Timestamp(now.0 - earlier_ms)),
                key: Some(&key),
                value: value.as_deref(),
                headers: &[(b"number", Some(&number))],
            });
            *sequence += 1;
        }
        builder.build()
    }
}
