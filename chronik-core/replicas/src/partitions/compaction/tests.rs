//! Compactions of one log that is truncated, or fails.

mod future_logs;

use super::log::{CompactError, compact};
use super::*;
use crate::engines::Engines;
use crate::partitions::partition::AppendOptions;
use crate::partitions::tests::{assignment, context, single_replica};
use chronik_core::batch::{Batch, Builder, CheckedBatch, EndMarker, RecordOut, Records, batches};
use chronik_core::driver::{Cut, Part, RoleChange};
use chronik_core::ids::{LeaderEpoch, ProducerId};
use chronik_core::partition::leader::Acks;
use chronik_core::partition::producers::MarkerRequest;
use chronik_core::partition::verification::Unverified;
use chronik_core::pending::Pending;
use chronik_core::wal::ReadRange;
use chronik_kit::failing::FailingEngine;
use chronik_runtime::clock::Clock;
use chronik_storage_memory::MemoryEngine;
use std::sync::atomic::Ordering;

const RULES: Rules = Rules {
    min_dirty_ratio: 0.0,
    min_lag_ms: 0,
    max_lag_ms: i64::MAX,
    delete_retention_ms: 0,
    segment_bytes: 1 << 20,
    request: 0,
    is_supported: true,
};
const SETTINGS: Settings = Settings { memory_bytes: 1 << 20, bytes_per_second: None, inflated_bytes_max: 1 << 20 };

/// A partition whose leader is this broker.
struct Log {
    clock: Clock,
    engine: Arc<FailingEngine>,
    table: Arc<PartitionTable>,
    partition: Arc<Partition>,
    compactions: Compactions,
}

impl Log {
    async fn open() -> Self {
        let (clock, engine) = (Clock::start(), Arc::new(FailingEngine::new(Arc::new(MemoryEngine::new(1 << 20)))));
        let engines = Arc::new(Engines::only("memory", engine.clone()));
        let table = Arc::new(PartitionTable::new(engines, context(clock)));
        assert!(table.assign(vec![assignment()]).await.is_empty());
        let partition = table.get(LogId::default().topic, 0).expect("the partition exists");
        Self { clock, engine, table, partition, compactions: Compactions::default() }
    }

    async fn append(&self, builder: Builder, options: impl Into<AppendOptions>) {
        self.append_batch(builder.build(), options).await;
    }

    async fn append_batch(&self, batch: Batch, options: impl Into<AppendOptions>) {
        let batch = CheckedBatch::trusted(batch);
        let (_, ack) = self.partition.append(batch, options, self.clock.now()).expect("appended");
        self.partition.write();
        ack.expect("a receiver").await.expect("a result").expect("stored");
    }

    /// Appends a batch for each key. The next batch begins a new segment.
    async fn put(&self, keys: &str) {
        for key in keys.chars() {
            let mut builder = Builder::new(self.clock.wall());
            let key = key.to_string();
            builder.push(&RecordOut { key: Some(key.as_bytes()), value: Some(b"v"), ..RecordOut::default() });
            self.append(builder, Acks::All).await;
        }
        self.partition.roll().await;
    }

    /// The keys of all records, in order.
    async fn keys(&self) -> String {
        let (mut keys, mut from, end) = (String::new(), Offset(0), self.partition.log_state().end);
        while from < end {
            let range = ReadRange { from, upto: end, max_bytes: 1 << 20, min_one: true };
            let chunk = Pending::start(|done| self.partition.log().read(range, done)).await.expect("readable");
            for batch in batches(&chunk.bytes) {
                let batch = batch.expect("a batch");
                Records::new(&batch.records).for_each(|record| {
                    keys.push_str(&String::from_utf8_lossy(record.expect("a record").key.expect("a key")));
                });
            }
            from = chunk.next_offset;
        }
        keys
    }

    /// Truncates the log as a follower does, and leads again.
    async fn truncate(&self, end: i64) {
        let epoch = self.partition.status().epoch.0;
        let part = Part::Follow { leader: None, unclean_epoch: None, uncompared_epoch: None };
        self.partition.become_role(RoleChange { epoch: LeaderEpoch(epoch + 1), part, ..single_replica() });
        self.partition.cut(Cut::From(Offset(end))).await;
        self.partition.become_role(RoleChange { epoch: LeaderEpoch(epoch + 2), ..single_replica() });
        assert_eq!(self.partition.log_state().end, Offset(end));
    }

    async fn choose(&self) -> Option<Chosen> {
        self.compactions.choose(&self.table, |_| Some(RULES), false).await
    }

    async fn compact(&self, chosen: Chosen) {
        let mut pace = Pace::new(&self.table, &|| None, &|| false, Duration::ZERO);
        self.compactions.compact(chosen, &SETTINGS, &mut pace).await;
    }

    /// Compacts the log until nothing is left to do.
    async fn compact_all(&self) {
        self.compactions.with(LogId::default(), |state| state.retry_at = None);
        while let Some(chosen) = self.choose().await {
            self.compact(chosen).await;
        }
    }

    fn blocker(&self) -> Option<CompactionBlocker> {
        self.compactions.sample(LogId::default(), self.clock.now().monotonic).and_then(|sample| sample.blocker)
    }
}

#[tokio::test]
async fn only_logs_over_their_limit_are_compacted_while_replicas_catch_up() {
    let log = Log::open().await;
    log.put("abbc").await;
    log.put("d").await;
    tokio::time::sleep(Duration::from_millis(10)).await;
    let choose =
        async |max_lag_ms| log.compactions.choose(&log.table, |_| Some(Rules { max_lag_ms, ..RULES }), true).await;
    assert!(choose(i64::MAX).await.is_none());
    let later = log.clock.now().monotonic + Duration::from_secs(60);
    let due_for = log.compactions.sample(LogId::default(), later).and_then(|sample| sample.due_for);
    assert!(due_for >= Some(Duration::from_secs(59)), "the wait is reported: {due_for:?}");
    assert!(choose(1).await.is_some());
}

#[tokio::test]
async fn records_are_compacted_that_take_the_place_of_truncated_compacted_ones() {
    let log = Log::open().await;
    log.put("abbc").await;
    log.put("d").await;
    log.compact_all().await;
    assert_eq!(log.keys().await, "abcd");
    log.truncate(2).await;
    log.put("ae").await;
    log.put("d").await;
    log.compact_all().await;
    assert_eq!(log.keys().await, "aed");
}

#[tokio::test]
async fn a_log_that_is_truncated_after_it_was_chosen_is_chosen_again() {
    let log = Log::open().await;
    log.put("abbc").await;
    log.compact_all().await;
    log.put("d").await;
    let chosen = log.choose().await.expect("one segment was added");
    log.truncate(2).await;
    log.put("aef").await;
    log.put("g").await;
    log.compact(chosen).await;
    assert_eq!((log.keys().await.as_str(), log.blocker()), ("aaefg", None), "the former choice is void");
    log.compact_all().await;
    assert_eq!(log.keys().await, "aefg");
}

#[tokio::test]
async fn a_truncation_ends_a_compaction_whose_keys_were_read_before() {
    let log = Log::open().await;
    log.put("abac").await;
    log.put("d").await;
    let chosen = log.choose().await.expect("nothing was compacted yet");
    let keys_were_read = Notify::new();
    // Called after each piece. The compaction waits for half a second then.
    let rate = || {
        keys_were_read.notify_one();
        Some(2 * chosen.extent.dirty_bytes)
    };
    let mut pace = Pace::new(&log.table, &rate, &|| false, Duration::ZERO);
    let compacting = compact(&log.partition, &chosen.extent, chosen.truncations, &RULES, &SETTINGS, &mut pace);
    let truncating = async {
        keys_were_read.notified().await;
        log.truncate(2).await;
        log.put("ef").await;
        log.put("d").await;
    };
    let (outcome, ()) = tokio::join!(compacting, truncating);
    assert!(matches!(outcome, Err(CompactError::Truncated)), "{outcome:?}");
    assert_eq!(log.keys().await, "abefd", "the later record with the key a is gone");
}

#[tokio::test]
async fn markers_of_a_truncated_log_are_not_forgotten() {
    let log = Log::open().await;
    let producer = ProducerId(7);
    let first = Unverified { producer, epoch: 0, sequence: 0, enlists: true };
    let mut permit = log.partition.permit(first).expect("the transaction begins");
    let verified = permit.ready(|| async { Ok(()) }).await.expect("verified");
    let mut builder = Builder::new(log.clock.wall()).idempotent(producer, 0, 0).transactional();
    builder.push(&RecordOut { key: Some(b"a"), ..RecordOut::default() });
    log.append(builder, AppendOptions { acks: Acks::All, verified, epoch: None }).await;
    let marker = EndMarker { commits: false, coordinator_epoch: 0 };
    let request = MarkerRequest { producer, epoch: 0, marker, transaction_version: 1, resolves: false };
    let (_, ack) = log.partition.append_marker(&request, None, log.clock.now()).expect("appended");
    log.partition.write();
    ack.expect("a receiver").await.expect("a result").expect("stored");
    let aborted = || log.partition.aborted(Offset(0), Offset(2)).len();
    let before = log.partition.checkpointer.truncations();
    log.truncate(2).await;
    assert_eq!(aborted(), 1);
    let removal = chronik_core::partition::removal::Removal { end: Offset(2), aborts: vec![Offset(1)] };
    assert!(matches!(log.partition.begin_tombstone_removal(removal.clone(), before).await, Ok(None)));
    assert_eq!(aborted(), 1);
    assert!(matches!(
        log.partition.begin_tombstone_removal(removal, log.partition.checkpointer.truncations()).await,
        Ok(Some(_))
    ));
    assert_eq!(aborted(), 0);
}

#[tokio::test]
async fn damaged_batches_are_found_and_not_copied() {
    let log = Log::open().await;
    log.put("aa").await;
    let mut builder = Builder::new(log.clock.wall());
    builder.push(&RecordOut { key: Some(b"b"), value: Some(b"v"), ..RecordOut::default() });
    let mut batch = builder.build();
    batch.header.crc ^= 1;
    log.append_batch(batch, Acks::All).await;
    log.partition.roll().await;
    let chosen = log.choose().await.expect("nothing was compacted yet");
    let mut pace = Pace::new(&log.table, &|| None, &|| false, Duration::ZERO);
    let outcome = compact(&log.partition, &chosen.extent, chosen.truncations, &RULES, &SETTINGS, &mut pace).await;
    let damaged = Offset(2);
    assert!(
        matches!(outcome, Err(CompactError::Log(WalError::Corrupt { offset })) if offset == damaged),
        "{outcome:?}"
    );
    assert_eq!(log.keys().await, "aab");

    // The blocker ends with the damage, and not only with the next attempt.
    log.table.totals().damage.serve();
    log.compact_all().await;
    assert_eq!(log.blocker(), Some(CompactionBlocker::Storage));
    log.table.totals().damage.forget(log.partition.id());
    assert!(log.choose().await.is_some(), "it is tried again at once");
    assert_eq!(log.blocker(), None);
}

#[tokio::test]
async fn a_log_whose_progress_cannot_be_read_is_reported() {
    let log = Log::open().await;
    log.put("aa").await;
    log.engine.failures.reads_of_values.store(true, Ordering::Relaxed);
    log.compact_all().await;
    assert_eq!(log.blocker(), Some(CompactionBlocker::Storage));
    log.engine.failures.reads_of_values.store(false, Ordering::Relaxed);
    log.compact_all().await;
    assert_eq!((log.blocker(), log.keys().await.as_str()), (None, "a"));
}

#[tokio::test]
async fn a_new_configuration_concerns_only_the_logs_of_its_topic() {
    let log = Log::open().await;
    log.put("abbc").await;
    log.put("d").await;
    for (topic, is_due) in [(TopicId([7; 16]), false), (LogId::default().topic, true)] {
        lock(&log.compactions.changed).insert(LogId { topic, partition: 0 });
        assert_eq!(log.compactions.is_changed_log_due(&log.table, |_| Some(RULES)).await, is_due);
    }
}

impl Log {
    /// Appends a tombstone for each key, all in one batch. The next batch begins a new segment.
    async fn delete(&self, keys: &[&str]) {
        let mut builder = Builder::new(self.clock.wall());
        for key in keys {
            builder.push(&RecordOut { key: Some(key.as_bytes()), ..RecordOut::default() });
        }
        self.append(builder, Acks::All).await;
        self.partition.roll().await;
    }

    /// Compacts all sealed segments twice, which removes their tombstones.
    async fn compact_twice(&self) {
        for _ in 0..2 {
            let truncations = self.partition.checkpointer.truncations();
            self.compactions.save(&self.partition, Progress::default(), truncations).await.expect("stored");
            self.compact_all().await;
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
}

#[tokio::test]
async fn the_last_record_stays_until_another_one_follows() {
    let log = Log::open().await;
    log.put("abc").await;
    log.delete(&["b", "c"]).await;
    log.compact_twice().await;
    assert_eq!(log.keys().await, "ac");
    // This record stays in the segment that is not compacted.
    let mut builder = Builder::new(log.clock.wall());
    builder.push(&RecordOut { key: Some(b"d"), value: Some(b"v"), ..RecordOut::default() });
    log.append(builder, Acks::All).await;
    log.compact_twice().await;
    assert_eq!(log.keys().await, "ad");
}

#[tokio::test]
async fn the_last_record_before_an_open_transaction_stays() {
    let log = Log::open().await;
    log.put("ab").await;
    log.delete(&["b"]).await;
    let producer = ProducerId(7);
    let first = Unverified { producer, epoch: 0, sequence: 0, enlists: true };
    let mut permit = log.partition.permit(first).expect("the transaction begins");
    let verified = permit.ready(|| async { Ok(()) }).await.expect("verified");
    let mut builder = Builder::new(log.clock.wall()).idempotent(producer, 0, 0).transactional();
    builder.push(&RecordOut { key: Some(b"t"), value: Some(b"v"), ..RecordOut::default() });
    log.append(builder, AppendOptions { acks: Acks::All, verified, epoch: None }).await;
    log.compact_twice().await;
    assert_eq!(log.keys().await, "abt", "consumers of committed records end after the tombstone");
}
