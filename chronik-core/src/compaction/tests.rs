//! Compactions of random logs, compared with what a reader must still find.

use super::rewrite::{Codecs, Rewriter, read_keys};
use super::{Filter, KeyMap, ProducerHistory};
use crate::batch::{Attributes, Batch, Builder, Compression, EndMarker, RecordOut, Records};
use crate::ids::{LeaderEpoch, Offset, ProducerId};
use crate::partition::epochs::Epochs;
use crate::partition::producers::{Producers, Verdict};
use crate::partition::removal::Removal;
use crate::rng::{Rng, Seed};
use crate::time::Timestamp;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

struct Uncompressed;

impl Codecs for Uncompressed {
    fn inflate(&self, batch: &Batch) -> Result<Option<Bytes>, String> {
        Ok(Some(batch.records.clone()))
    }

    fn deflate(&self, _: Compression, records: Bytes) -> Result<Bytes, String> {
        Ok(records)
    }
}

type Log = Vec<Batch>;
type Key = Vec<u8>;
type Value = Option<Vec<u8>>;

/// Appends a batch of some random records with one of twenty keys.
fn append(log: &mut Log, producers: &mut Producers, epoch: i32, rng: &mut Rng) {
    let end = log.last().map_or(Offset(0), |last| last.header.next_offset());
    let count = 1 + rng.below(6) as i32;
    let mut builder = Builder::new(Timestamp(end.0));
    // The first one has no id, and the last two use transactions.
    let producer = ProducerId(rng.below(5) as i64);
    let is_transactional = producer.0 > 2;
    if is_transactional && producers.is_in_transaction(producer, 0) && rng.once_in(2) {
        return end_transaction(log, producers, producer, epoch, rng.once_in(3));
    }
    if producer.0 > 0 {
        let known = producers.iter().find(|(id, _)| *id == producer);
        let sequence = known.map_or(0, |(_, known)| known.last_sequence() + 1);
        builder = builder.idempotent(producer, 0, sequence);
    }
    for step in 0..i64::from(count) {
        let key = format!("key {}", rng.below(20));
        let value = format!("{}", end.0 + step);
        let value = (!rng.once_in(8)).then_some(value.as_bytes());
        let timestamp = Some(Timestamp(end.0 + step));
        builder.push(&RecordOut { timestamp, key: Some(key.as_bytes()), value, ..RecordOut::default() });
    }
    let mut batch = builder.build();
    batch.header.base_offset = end;
    batch.header.leader_epoch = LeaderEpoch(epoch);
    if is_transactional {
        batch.header.attributes = Attributes(0b0001_0000);
        let records = batch.records.clone();
        batch.header.crc = batch.header.checksum(&records);
    }
    producers.record(&batch.header, None, Timestamp(0), Offset(i64::MAX));
    log.push(batch);
}

fn end_transaction(log: &mut Log, producers: &mut Producers, producer: ProducerId, epoch: i32, aborts: bool) {
    let marker = EndMarker { commits: !aborts, coordinator_epoch: 0 };
    let mut batch = marker.to_batch(producer, 0, Timestamp(5));
    batch.header.base_offset = log.last().map_or(Offset(0), |last| last.header.next_offset());
    batch.header.leader_epoch = LeaderEpoch(epoch);
    producers.record(&batch.header, Some(marker), Timestamp(0), Offset(i64::MAX));
    log.push(batch);
}

/// The end of the part without open transactions.
fn stable_end(log: &Log, producers: &Producers) -> Offset {
    producers.last_stable_offset(Offset(0), log.last().map_or(Offset(0), |last| last.header.next_offset()))
}

/// Every record that was not aborted: offset, timestamp, key and value.
fn records(log: &Log, producers: &Producers) -> Vec<(Offset, Timestamp, Key, Value)> {
    let history = ProducerHistory::of(producers);
    let is_read = |batch: &&Batch| !batch.header.attributes.is_control() && !history.is_aborted(&batch.header);
    let of = |batch: &Batch| {
        let record = |record: Result<crate::batch::Record<'_>, _>| {
            let record = record.expect("valid");
            let timestamp = Timestamp(batch.header.base_timestamp.0 + record.timestamp_delta);
            let offset = batch.header.base_offset + i64::from(record.offset_delta);
            (offset, timestamp, record.key.unwrap_or(b"").to_vec(), record.value.map(<[u8]>::to_vec))
        };
        Records::new(&batch.records).map(record).collect::<Vec<_>>()
    };
    log.iter().filter(is_read).flat_map(of).collect()
}

/// The offsets of the records that a consumer of committed records keeps. It gets the list of aborted transactions, and skips
/// the records of each one's producer from its first offset up to the next marker.
fn consumed(log: &Log, producers: &Producers) -> Vec<Offset> {
    let end = log.last().map_or(Offset(0), |last| last.header.next_offset());
    let mut aborted = producers.transactions().aborted.overlapping(Offset(0), end).into_iter().peekable();
    let (mut skipped, mut kept) = (BTreeSet::new(), Vec::new());
    for batch in log {
        let header = &batch.header;
        while let Some(begun) = aborted.next_if(|aborted| aborted.first <= header.last_offset()) {
            skipped.insert(begun.producer);
        }
        if let Some(marker) = EndMarker::of(batch) {
            assert!(!marker.commits || !skipped.contains(&header.producer_id), "a committed transaction is skipped");
            skipped.remove(&header.producer_id);
        } else if !header.attributes.is_transactional() || !skipped.contains(&header.producer_id) {
            let deltas = Records::new(&batch.records).map(|record| record.expect("valid").offset_delta);
            kept.extend(deltas.map(|delta| header.base_offset + i64::from(delta)));
        }
    }
    kept
}

/// The last value of each key. Keys without a value were deleted.
fn latest(log: &Log, producers: &Producers) -> BTreeMap<Key, Vec<u8>> {
    let mut latest = BTreeMap::new();
    for (_, _, key, value) in records(log, producers) {
        match value {
            Some(value) => latest.insert(key, value),
            None => latest.remove(&key),
        };
    }
    latest
}

fn epochs(log: &Log) -> Epochs {
    Epochs::from_starts(log.iter().map(|batch| (batch.header.leader_epoch, batch.header.base_offset)))
}

/// Compacts the log from its start to a batch before `upto`, with the keys from `cleaned` on.
fn compact(
    log: &Log,
    cleaned: Offset,
    upto: Offset,
    now: i64,
    producers: &mut Producers,
    rng: &mut Rng,
) -> (Log, Offset) {
    // Often too small for all keys.
    let mut keys = KeyMap::new(cleaned, 20, 16 * (5 + rng.below(40)), [9; 16]);
    let dirty = log.iter().filter(|batch| batch.header.next_offset() > cleaned && batch.header.next_offset() <= upto);
    let history = Arc::new(ProducerHistory::of(producers));
    for batch in dirty {
        if !read_keys(&mut keys, batch, &history, &Uncompressed).expect("valid") {
            break;
        }
    }
    let end = keys.end();
    let filter = Filter::new(keys, Timestamp(now), 100);
    let mut rewriter = Rewriter::new(filter, history);
    let mut left = Log::new();
    for batch in log.iter().cloned() {
        if batch.header.next_offset() <= upto {
            rewriter.add(batch, &Uncompressed, &mut left).expect("valid");
            if rng.once_in(5) {
                rewriter.end_segment(&mut left);
            }
        } else {
            rewriter.end_segment(&mut left);
            left.push(batch);
        }
    }
    rewriter.end_segment(&mut left);
    producers.forget_aborted(&rewriter.take_removal().unwrap_or_default().aborts);
    (left, end)
}

#[test]
fn compaction_keeps_the_last_value_of_each_key_and_all_offsets_epochs_and_producers() {
    for seed in 0..300 {
        let _seed = Seed(seed);
        let mut rng = Rng(seed);
        let (mut log, mut producers, mut cleaned) = (Log::new(), Producers::default(), Offset(0));
        let (mut now, mut epoch, mut written) = (0, 0, Vec::new());
        for _ in 0..8 {
            for _ in 0..rng.below(30) {
                epoch += i32::from(rng.once_in(20));
                append(&mut log, &mut producers, epoch, &mut rng);
                written.extend(log.last().map(|batch| batch.header));
            }
            let Some(upto) = log.get(rng.below(log.len().max(1) as u64) as usize) else { continue };
            let upto = upto.header.next_offset();
            if upto > stable_end(&log, &producers) || upto < cleaned {
                continue;
            }
            let (latest_before, before) = (latest(&log, &producers), records(&log, &producers));
            let (left, end) = compact(&log, cleaned, upto, now, &mut producers, &mut rng);
            assert_eq!(latest(&left, &producers), latest_before, "the last value of each key");
            let after = records(&left, &producers);
            assert!(consumed(&left, &producers).into_iter().eq(after.iter().map(|record| record.0)));
            assert!(after.iter().all(|record| before.binary_search(record).is_ok()), "records must not change");
            let is_untouched = |record: &&(Offset, Timestamp, Key, Value)| record.0 >= end;
            assert!(before.iter().filter(is_untouched).eq(after.iter().filter(is_untouched)));
            assert!(left.iter().all(Batch::is_intact));
            let contiguous = left.windows(2).all(|two| two[0].header.next_offset() == two[1].header.base_offset);
            assert!(contiguous, "every offset belongs to a batch");
            assert_eq!(
                left.last().map(|batch| batch.header.next_offset()),
                log.last().map(|batch| batch.header.next_offset())
            );
            assert_eq!(epochs(&left), epochs(&log), "each epoch must begin where it began");
            let mut again = Producers::default();
            for batch in &left {
                again.record_again(&batch.header, EndMarker::of(batch), Timestamp(0), Offset(i64::MAX));
            }
            assert_eq!(stable_end(&left, &again), stable_end(&log, &producers), "open transactions");
            assert_eq!(records(&left, &again), after, "aborted transactions");
            let last = |producers: &Producers| {
                let of = |(id, producer): (ProducerId, &crate::partition::producers::Producer)| {
                    (id, producer.epoch, producer.last_sequence())
                };
                producers.iter().map(of).collect::<Vec<_>>()
            };
            assert_eq!(last(&again), last(&producers), "the last sequence number of each producer");
            for producer in [1, 2].map(ProducerId) {
                let in_flight = written.iter().rev().filter(|header| header.producer_id == producer).take(5);
                for retry in in_flight {
                    let verdict = again.check_sequence(retry);
                    assert!(matches!(verdict, Ok(Verdict::Duplicate(_))), "a retry of {retry:?} is {verdict:?}");
                }
            }
            (log, cleaned) = (left, end);
            now += 70;
        }
        // With enough memory and after the time for tombstones, each key has at most one record.
        for producer in [3, 4].map(ProducerId) {
            if !producers.is_in_transaction(producer, 0) {
                continue;
            }
            end_transaction(&mut log, &mut producers, producer, epoch, false);
        }
        let history = Arc::new(ProducerHistory::of(&producers));
        for now in [10_000, 20_000, 30_000, 40_000] {
            let mut keys = KeyMap::new(Offset(0), 100, 1 << 20, [1; 16]);
            log.iter().for_each(|batch| assert_eq!(read_keys(&mut keys, batch, &history, &Uncompressed), Ok(true)));
            let filter = Filter::new(keys, Timestamp(now), 100);
            let (mut rewriter, mut left) = (Rewriter::new(filter, history.clone()), Log::new());
            log.drain(..).for_each(|batch| rewriter.add(batch, &Uncompressed, &mut left).expect("valid"));
            rewriter.end_segment(&mut left);
            producers.forget_aborted(&rewriter.take_removal().unwrap_or_default().aborts);
            log = left;
        }
        assert!(consumed(&log, &producers).into_iter().eq(records(&log, &producers).iter().map(|record| record.0)));
        assert_eq!(records(&log, &producers).len(), latest(&log, &producers).len());
        let markers = log.iter().filter_map(EndMarker::of).count();
        // Also those of each producer's last batch and its last marker.
        assert!(markers <= records(&log, &producers).len() + 2 * 2, "{markers} markers are left");
    }
}

/// Compacts the whole log until nothing more is removed. Its producers have expired, so nothing is kept for them.
fn compact_without_producers(mut log: Log, end: Offset) -> Log {
    let history = Arc::new(ProducerHistory::default());
    for now in [1_000, 2_000, 3_000, 4_000] {
        let mut keys = KeyMap::new(Offset(0), 100, 1 << 20, [1; 16]);
        log.iter().for_each(|batch| assert_eq!(read_keys(&mut keys, batch, &history, &Uncompressed), Ok(true)));
        let filter = Filter::new(keys, Timestamp(now), 100);
        let mut rewriter = Rewriter::new(filter, history.clone()).keeping_last_before(end);
        let mut left = Log::new();
        log.drain(..).for_each(|batch| rewriter.add(batch, &Uncompressed, &mut left).expect("valid"));
        rewriter.end_segment(&mut left);
        log = left;
    }
    log
}

#[test]
fn the_last_record_stays_also_if_it_is_a_tombstone_a_marker_or_has_no_key() {
    let of_two = |last: RecordOut<'_>| {
        let mut builder = Builder::new(Timestamp(1));
        builder.push(&RecordOut { key: Some(b"deleted"), ..RecordOut::default() });
        builder.push(&last);
        vec![builder.build()]
    };
    let two_markers = |aborts| {
        let (mut log, mut producers) = (Log::new(), Producers::default());
        for producer in [3, 4] {
            end_transaction(&mut log, &mut producers, ProducerId(producer), 0, aborts);
        }
        log
    };
    let offsets = |log: Log| {
        let mut all = Vec::new();
        for batch in &log {
            let deltas = Records::new(&batch.records).map(|record| record.expect("valid").offset_delta);
            all.extend(deltas.map(|delta| batch.header.base_offset + i64::from(delta)));
        }
        all
    };
    for log in [
        of_two(RecordOut { key: Some(b"last"), ..RecordOut::default() }),
        of_two(RecordOut { value: Some(b"without a key"), ..RecordOut::default() }),
        two_markers(false),
        two_markers(true),
    ] {
        let left = compact_without_producers(log, Offset(2));
        assert_eq!(offsets(left.clone()), [Offset(1)]);
        assert_eq!(offsets(compact_without_producers(left, Offset(3))), [], "it is removed when it is not the last");
    }
}

#[test]
fn expired_tombstones_and_markers_are_reported_and_those_that_a_follower_needs_stay() {
    let (mut log, mut producers) = (Log::new(), Producers::default());
    let mut builder = Builder::new(Timestamp(1));
    for (key, value) in [("deleted", None), ("replaced", None), ("replaced", Some(&b"value"[..]))] {
        builder.push(&RecordOut { key: Some(key.as_bytes()), value, ..RecordOut::default() });
    }
    log.push(builder.build());
    end_transaction(&mut log, &mut producers, ProducerId(3), 0, true);
    let compact = |log: &Log, now, needed_from| {
        let history = Arc::new(ProducerHistory::default());
        let mut keys = KeyMap::new(Offset(0), 100, 1 << 20, [1; 16]);
        log.iter().for_each(|batch| assert_eq!(read_keys(&mut keys, batch, &history, &Uncompressed), Ok(true)));
        let (mut rewriter, mut left) = (Rewriter::new(Filter::new(keys, Timestamp(now), 100), history), Log::new());
        rewriter.keep_tombstones_from(Offset(needed_from));
        log.iter().for_each(|batch| rewriter.add(batch.clone(), &Uncompressed, &mut left).expect("valid"));
        rewriter.end_segment(&mut left);
        let count: i32 = left.iter().map(|batch| batch.header.records_count).sum();
        (left, (count, rewriter.take_removal()))
    };
    let (log, first) = compact(&log, 1_000, 9);
    assert_eq!(first, (3, None), "a later record replaces the second tombstone on every replica");
    assert_eq!(compact(&log, 2_000, 0).1, (3, None));
    assert_eq!(compact(&log, 2_000, 3).1, (2, Some(Removal { end: Offset(1), aborts: Vec::new() })));
    assert_eq!(compact(&log, 2_000, 4).1, (1, Some(Removal { end: Offset(4), aborts: vec![Offset(3)] })));
}
