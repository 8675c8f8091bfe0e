//! Copies of a partition whose leader's log changes between two runs.

use super::*;
use crate::location::Location;
use chronik_core::batch::{Builder, RecordOut};
use chronik_core::compaction::gaps;
use chronik_core::ids::{LeaderEpoch, LogId, TopicId};
use chronik_core::time::Timestamp;
use chronik_proto_kafka::api::fetch::EpochEndOffset;
use std::path::PathBuf;

fn led() -> Led {
    Led { id: LogId { topic: TopicId([7; 16]), partition: 0 }, topic: "t".into(), leader: 1, epoch: 9 }
}

fn batch(offsets: Range<i64>, epoch: i32) -> Batch {
    let mut builder = Builder::new(Timestamp(1));
    offsets.clone().for_each(|_| builder.push(&RecordOut { value: Some(b"value"), ..RecordOut::default() }));
    let mut batch = builder.build();
    (batch.header.base_offset, batch.header.leader_epoch) = (Offset(offsets.start), LeaderEpoch(epoch));
    batch
}

fn filler(offsets: Range<i64>) -> Batch {
    gaps::filler(Offset(offsets.start), Offset(offsets.end), LeaderEpoch(1))
}

fn response(batches: &[Batch]) -> PartitionData {
    let bytes: Vec<u8> = batches.iter().flat_map(|batch| batch.to_payload().to_bytes()).collect();
    PartitionData { records: Some(bytes::Bytes::from(bytes).into()), ..Default::default() }
}

struct Bench {
    store: Store,
    copy: Copy,
    numbers: Range<u64>,
    _home: tempfile::TempDir,
}

impl Bench {
    /// After two runs, which have copied the offsets 0..4 and 4..8.
    fn new() -> Self {
        let home = tempfile::tempdir().expect("a directory");
        let (store, _) = Store::for_writing(&Location::Directory(home.path().into())).expect("it is empty");
        let mut bench = Self { store, copy: Copy::new(&led()), numbers: 0..0, _home: home };
        for offsets in [0..4, 4..8] {
            assert!(bench.take(response(&[batch(offsets.clone(), 1)]), offsets.end).is_complete);
            bench.next_run(false);
        }
        bench
    }

    fn next_run(&mut self, is_compacted: bool) {
        let log = std::mem::replace(&mut self.copy, Copy::new(&led())).finish();
        self.copy = Copy::continued(log, &self.store, is_compacted);
        self.numbers.start = self.numbers.end;
    }

    fn try_take(&mut self, data: PartitionData, end: i64) -> Result<Taken, BackupError> {
        let Range { start: first_new, end: next } = self.numbers;
        let mut files = Files { store: &self.store, first_new, next, written_bytes: 0 };
        let taken = self.copy.take(&led(), data, end, &mut files);
        self.numbers.end = files.next;
        taken
    }

    fn take(&mut self, data: PartitionData, end: i64) -> Taken {
        self.try_take(data, end).expect("it is taken")
    }

    fn path(&self, part: &Part) -> PathBuf {
        self.store.path(Folder::Records(led().id), &part.file)
    }

    fn read(&self, part: &Part) -> Result<Vec<Batch>, BackupError> {
        let mut reader = self.store.readers(vec![(led().id, *part)]).next().expect("a reader")?;
        std::iter::from_fn(|| reader.next_batch().transpose()).collect()
    }

    fn stored(&self) -> Vec<Batch> {
        self.copy.log.parts.iter().flat_map(|part| self.read(part).expect("it is intact")).collect()
    }
}

#[test]
fn a_run_adds_one_file_with_the_batches_below_the_end() {
    let mut bench = Bench::new();
    assert!(!bench.take(response(&[batch(8..9, 1)]), 10).is_complete);
    assert!(bench.take(response(&[batch(9..10, 2), batch(10..11, 2)]), 10).is_complete);
    assert_eq!(bench.stored(), [batch(0..4, 1), batch(4..8, 1), batch(8..9, 1), batch(9..10, 2)]);
    assert_eq!((bench.copy.log.parts.len(), bench.copy.last_epoch()), (3, 2));
}

#[test]
fn records_that_the_leader_has_lost_are_replaced() {
    let mut bench = Bench::new();
    let diverging_epoch = EpochEndOffset { epoch: 1, end_offset: 6 };
    assert!(!bench.take(PartitionData { diverging_epoch, ..Default::default() }, 8).is_complete);
    assert!(bench.take(response(&[batch(4..6, 1), batch(6..8, 3)]), 8).is_complete);
    assert_eq!(bench.stored(), [batch(0..4, 1), batch(4..6, 1), batch(6..8, 3)]);
}

#[test]
fn the_copy_follows_the_start_of_the_log() {
    let mut bench = Bench::new();
    bench.copy.set_start(5);
    assert_eq!((bench.copy.log.start, bench.stored()), (5, vec![batch(4..8, 1)]));
    bench.copy.set_start(3);
    assert_eq!(bench.copy.log.end(), 3, "it lacks the records from there on");
    let error_code = ErrorCode::OFFSET_OUT_OF_RANGE.0;
    assert!(bench.take(PartitionData { error_code, log_start_offset: 21, ..Default::default() }, 24).met_deletion);
    assert!(bench.take(response(&[batch(20..24, 1)]), 24).is_complete);
    assert_eq!((bench.copy.log.start, bench.stored()), (21, vec![batch(20..24, 1)]));
}

#[test]
fn a_compaction_since_the_last_run_begins_the_copy_again() {
    let mut bench = Bench::new();
    // A tombstone for a record of the copy may have been at offset 8.
    let taken = bench.take(response(&[filler(0..9), batch(9..10, 1)]), 10);
    assert!(!taken.is_complete && bench.copy.log.end() == 0);
    assert!(bench.take(response(&[filler(0..9), batch(9..10, 1)]), 10).is_complete);
    // During a run, the copy goes on. Missing offsets get a batch.
    let taken = bench.take(response(&[filler(0..11), batch(13..14, 1)]), 14);
    assert!(taken.is_complete && taken.met_compaction);
    assert_eq!(bench.stored(), [filler(0..9), batch(9..10, 1), filler(10..11), filler(11..13), batch(13..14, 1)]);
}

#[test]
fn a_resumed_copy_passes_a_compaction_only_while_its_tombstones_must_exist() {
    // The copy began at 1,000 with a delete.retention.ms of 500. Each response is taken at this time and with this value.
    for (now_ms, delete_retention_ms, goes_on) in
        [(1_499, 500, true), (1_500, 500, false), (1_500, 9_000, false), (1_200, 100, false), (999, 500, false)]
    {
        let mut bench = Bench::new();
        bench.copy.log.began = Some(Began { at_ms: 1_000, delete_retention_ms: 500 });
        bench.copy = Copy::resumed(bench.copy.log.clone(), &bench.store);
        bench.copy.record_fetch_time(1_100..1_101, 500);
        assert!(!bench.take(response(&[batch(8..9, 1)]), 11).is_complete);
        // It is interrupted again, which gains no time.
        bench.copy = Copy::resumed(bench.copy.log.clone(), &bench.store);
        bench.copy.record_fetch_time(1_102..now_ms, delete_retention_ms);
        bench.take(response(&[filler(9..10), batch(10..11, 1)]), 11);
        assert_eq!(bench.copy.log.end(), if goes_on { 11 } else { 0 }, "{now_ms}, {delete_retention_ms}");
    }
}

#[test]
fn a_compacted_copy_that_has_doubled_and_missing_files_are_copied_again() {
    let mut bench = Bench::new();
    std::fs::remove_file(bench.path(&bench.copy.log.parts[1])).expect("removed");
    bench.next_run(true);
    assert_eq!(bench.copy.log.end(), 4);
    let mut large = Builder::new(Timestamp(1));
    large.push(&RecordOut { value: Some(&vec![0; COMPACTED_GROWTH_MIN as usize]), ..RecordOut::default() });
    let mut large = large.build();
    large.header.base_offset = Offset(4);
    bench.take(response(&[large]), 5);
    bench.next_run(false);
    assert_eq!(bench.copy.log.end(), 5);
    bench.next_run(true);
    assert_eq!(bench.copy.log.end(), 0);
}

#[test]
fn damaged_batches_are_neither_stored_nor_read() {
    let mut bench = Bench::new();
    let mut damaged = batch(8..9, 1);
    damaged.header.max_timestamp = Timestamp(2);
    assert!(bench.try_take(response(&[damaged]), 9).is_err());
    assert!(bench.try_take(response(&[batch(7..9, 1)]), 9).is_err());
    assert_eq!(bench.copy.log.end(), 8);
    bench.take(response(&[batch(8..9, 2), batch(9..10, 3)]), 10);
    let part = bench.copy.log.parts[2];
    let path = bench.path(&part);
    let bytes = std::fs::read(&path).expect("read");
    for at in 0..bytes.len() {
        let mut changed = bytes.clone();
        changed[at] ^= 1;
        std::fs::write(&path, changed).expect("written");
        assert!(matches!(bench.read(&part), Err(BackupError::Damaged { .. })), "byte {at}");
    }
}
