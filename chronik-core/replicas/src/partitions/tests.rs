//! Tests of a partition with a failing log, and of the periodic maintenance.

mod shared_sync;
mod size;
mod small_files;

use super::partition::PartitionContext;
use super::table::Assignment;
use super::{NoPeers, Partition, PartitionTable, coalescing, maintenance};
use crate::engines::Engines;
use chronik_core::batch::{Builder, CheckedBatch, RecordOut};
use chronik_core::driver::{Part, RoleChange};
use chronik_core::ids::{LeaderEpoch, LogId, NodeId, Offset};
use chronik_core::metadata::topic_config::CleanupPolicy;
use chronik_core::metadata::undo::{Limits, Lowered};
use chronik_core::partition::flush::Flush;
use chronik_core::partition::leader::{Acks, Durability};
use chronik_core::partition::recovery::Recovered;
use chronik_core::partition::replicas::Membership;
use chronik_core::partition::retention::{Retention, Rolling};
use chronik_core::time::Timestamp;
use chronik_core::wal::{OpenMode, OpenOptions, WalEngine, WalError};
use chronik_kit::disk::SimDisk;
use chronik_kit::failing::FailingEngine;
use chronik_kit::threads::SimThreads;
use chronik_runtime::Runtime;
use chronik_runtime::clock::Clock;
use chronik_runtime::metrics::Metrics;
use chronik_storage_memory::MemoryEngine;
use chronik_storage_segment::{SegmentEngine, SegmentOptions};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

const ME: NodeId = NodeId(1);

pub(super) fn context(clock: Clock) -> PartitionContext {
    PartitionContext::new(ME, Arc::new(NoPeers), Runtime::tokio(clock).expect("a thread"))
}

/// The role of the only replica, which is the leader.
pub(super) fn single_replica() -> RoleChange {
    let membership = Membership {
        replicas: BTreeSet::from([ME]),
        in_sync: BTreeSet::from([ME]),
        in_sync_min: 1,
        partition_epoch: 0,
    };
    let part = Part::Lead {
        membership,
        lag_max: Duration::from_secs(1),
        floor: Default::default(),
        read_only: None,
        unclean_epoch: None,
    };
    RoleChange {
        epoch: LeaderEpoch(0),
        durability: Durability::Replicated,
        flush: Flush::default(),
        throttled: false,
        part,
    }
}

/// The only replica of a partition in the memory engine.
pub(super) fn assignment() -> Assignment {
    Assignment {
        id: LogId::default(),
        topic: "t".into(),
        storage: "memory".into(),
        second_engine: None,
        metrics: Metrics::default().topic("t"),
        role_change: single_replica(),
        segment_bytes: 1 << 20,
        is_replaceable: false,
        may_create: true,
        is_only_copy: true,
        undo_state: Default::default(),
        outcomes: Default::default(),
        tier: None,
        mirrored: None,
    }
}

/// Partitions in the segment engine, on a simulated disk.
fn on_sim_disk(
    threads: &SimThreads,
    clock: Clock,
    role: RoleChange,
    count: i32,
) -> (SegmentEngine, Vec<Arc<Partition>>) {
    let mut options = SegmentOptions::default();
    options.sync.journal_bytes = 0;
    let engine = SegmentEngine::over(Arc::new(SimDisk::with_holes()), Arc::new(threads.clone()), options);
    let (engine, context) = (engine.expect("the disk works"), context(clock));
    let open = |partition| {
        let id = LogId { partition, ..LogId::default() };
        let log = threads.drive(engine.open(id, OpenOptions { mode: OpenMode::CreateNew, segment_bytes: 1 << 20 }));
        let topic = ("t".into(), "segment".into(), Metrics::default().topic("t"));
        let log = log.expect("new");
        let recovered = Recovered::empty(log.state());
        Partition::open(id, topic, log, recovered, role.clone(), BTreeSet::new(), context.clone())
    };
    let partitions = (0..count).map(open).collect();
    (engine, partitions)
}

async fn append(partition: &Arc<Partition>, clock: Clock, at: Timestamp) {
    append_value(partition, clock, at, b"v").await;
}

async fn append_value(partition: &Arc<Partition>, clock: Clock, at: Timestamp, value: &[u8]) {
    let mut builder = Builder::new(at);
    builder.push(&RecordOut { value: Some(value), ..RecordOut::default() });
    let batch = CheckedBatch::trusted(builder.build());
    let (_, ack) = partition.append(batch, Acks::All, clock.now()).expect("appended");
    partition.write();
    ack.expect("a receiver").await.expect("a result").expect("stored");
}

/// A partition in the memory engine, with its maintenance task.
async fn maintained(clock: Clock, retention_every: Duration, rules: maintenance::Rules) -> Arc<Partition> {
    maintained_by(clock, retention_every, move || rules).await
}

async fn maintained_by(
    clock: Clock,
    retention_every: Duration,
    rules: impl Fn() -> maintenance::Rules + Send + Sync + 'static,
) -> Arc<Partition> {
    maintained_in(Arc::new(MemoryEngine::new(1 << 20)), clock, retention_every, rules).await
}

async fn maintained_in(
    engine: Arc<dyn WalEngine>,
    clock: Clock,
    retention_every: Duration,
    rules: impl Fn() -> maintenance::Rules + Send + Sync + 'static,
) -> Arc<Partition> {
    let (table, partition) = assigned(engine, clock).await;
    maintain(table, retention_every, rules);
    partition
}

async fn assigned(engine: Arc<dyn WalEngine>, clock: Clock) -> (Arc<PartitionTable>, Arc<Partition>) {
    let engines = Arc::new(Engines::only("memory", engine));
    let table = Arc::new(PartitionTable::new(engines, context(clock)));
    assert!(table.assign(vec![assignment()]).await.is_empty());
    let partition = table.get(LogId::default().topic, 0).expect("the partition exists");
    (table, partition)
}

fn maintain(
    table: Arc<PartitionTable>,
    retention_every: Duration,
    rules: impl Fn() -> maintenance::Rules + Send + Sync + 'static,
) {
    let settings = || maintenance::Settings { producer_expiration_ms: 1, producers_per_partition_max: 1 };
    tokio::spawn(async move { maintenance::run(table, retention_every, settings, |_| Some(rules())).await });
}

pub(crate) async fn wait_until(condition: impl Fn() -> bool) {
    let wait = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), wait).await.expect("it holds within a minute");
}

#[tokio::test]
async fn a_tiered_replica_that_leads_by_now_ignores_the_trim_of_its_former_leader() {
    let clock = Clock::start();
    let (_table, partition) = assigned(Arc::new(MemoryEngine::new(1 << 20)), clock).await;
    append(&partition, clock, Timestamp(1)).await;
    partition.set_tier(Some(Default::default()));
    partition.trim_after_leader(Offset(1)).await.expect("there is nothing to repeat");
    assert_eq!(partition.log_state().start, Offset::ZERO, "the store was not read");
}

fn rules(age_ms_max: i64) -> maintenance::Rules {
    maintenance::Rules {
        lowered: None,
        hidden: None,
        tiering: None,
        tier: None,
        retention: Retention { age_ms_max: Some(age_ms_max), bytes_max: None },
        rolling: Rolling { segment_ms: i64::MAX, jitter_ms: 0 },
        deletes: true,
    }
}

#[tokio::test(start_paused = true)]
async fn expired_records_stay_readable_until_the_next_retention_run() {
    let clock = Clock::start();
    let partition = maintained(clock, Duration::from_secs(120), rules(1_000)).await;
    append(&partition, clock, Timestamp(clock.wall().0 - 3_600_000)).await;
    tokio::time::sleep(Duration::from_secs(119)).await;
    assert_eq!(partition.status().log_start, Offset(0), "retention has not run yet");
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(partition.status().log_start, Offset(1));
    append(&partition, clock, Timestamp(clock.wall().0 - 3_600_000)).await;
    tokio::time::sleep(Duration::from_secs(110)).await;
    assert_eq!(partition.status().log_start, Offset(1));
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert_eq!(partition.status().log_start, Offset(2));
}

#[tokio::test(start_paused = true)]
async fn changed_limits_apply_within_seconds_and_keep_what_is_within_them() {
    let clock = Clock::start();
    let limits = Arc::new(std::sync::Mutex::new(Retention::default()));
    let current = limits.clone();
    let partition = maintained_by(clock, Duration::from_secs(300), move || {
        let retention = *current.lock().expect("no panic");
        maintenance::Rules { retention, ..rules(0) }
    })
    .await;
    let change = |to: Retention| {
        *limits.lock().expect("no panic") = to;
        partition.listed.wake_maintenance();
    };
    let seconds = |count| tokio::time::sleep(Duration::from_secs(count));
    for _ in 0..10 {
        append(&partition, clock, clock.wall()).await;
    }
    seconds(2).await;
    let bytes = partition.log_state().bytes;
    // One segment has all records, which are more than the limit.
    change(Retention { age_ms_max: None, bytes_max: Some(bytes / 2) });
    seconds(2).await;
    assert_eq!(partition.status().log_start, Offset(0), "the newest records are within the limit");
    // The segment was closed, so it can be deleted as soon as enough records have followed.
    let an_hour_ago = Timestamp(clock.wall().0 - 3_600_000);
    for _ in 0..5 {
        append(&partition, clock, an_hour_ago).await;
    }
    change(Retention { age_ms_max: None, bytes_max: Some(bytes / 2 - 1) });
    seconds(2).await;
    assert_eq!(partition.status().log_start, Offset(10));
    change(Retention { age_ms_max: Some(60_000), bytes_max: None });
    seconds(2).await;
    assert_eq!(partition.status().log_start, Offset(15));
}

#[tokio::test(start_paused = true)]
async fn changed_limits_apply_as_soon_as_a_full_disk_has_space() {
    let (clock, limits) = (Clock::start(), Arc::new(std::sync::Mutex::new(Retention::default())));
    let engine = Arc::new(FailingEngine::new(Arc::new(MemoryEngine::new(1 << 20))));
    let current = limits.clone();
    let rules = move || maintenance::Rules { retention: *current.lock().expect("no panic"), ..rules(0) };
    let partition = maintained_in(engine.clone(), clock, Duration::from_secs(300), rules).await;
    append(&partition, clock, Timestamp(clock.wall().0 - 3_600_000)).await;
    tokio::time::sleep(Duration::from_secs(2)).await;
    engine.failures.writes_of_values.store(true, Ordering::Relaxed);
    *limits.lock().expect("no panic") = Retention { age_ms_max: Some(1_000), bytes_max: None };
    partition.listed.wake_maintenance();
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(partition.status().log_start, Offset(0));
    engine.failures.writes_of_values.store(false, Ordering::Relaxed);
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(partition.status().log_start, Offset(1));
}

#[tokio::test(start_paused = true)]
async fn a_follower_applies_changed_limits_when_it_is_elected() {
    let (clock, limits) = (Clock::start(), Arc::new(std::sync::Mutex::new(Retention::default())));
    let current = limits.clone();
    let rules = move || maintenance::Rules { retention: *current.lock().expect("no panic"), ..rules(0) };
    let partition = maintained_by(clock, Duration::from_secs(300), rules).await;
    append(&partition, clock, Timestamp(clock.wall().0 - 3_600_000)).await;
    tokio::time::sleep(Duration::from_secs(2)).await;
    let part = Part::Follow { leader: None, unclean_epoch: None, uncompared_epoch: None };
    partition.become_role(RoleChange { epoch: LeaderEpoch(1), part, ..single_replica() });
    *limits.lock().expect("no panic") = Retention { age_ms_max: Some(1_000), bytes_max: None };
    partition.listed.wake_maintenance();
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(partition.status().log_start, Offset(0));
    partition.become_role(RoleChange { epoch: LeaderEpoch(2), ..single_replica() });
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(partition.status().log_start, Offset(1));
    append(&partition, clock, Timestamp(clock.wall().0 - 3_600_000)).await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(partition.status().log_start, Offset(1), "further runs wait for the interval");
}

#[tokio::test(start_paused = true)]
async fn limits_that_were_lowered_before_the_first_check_apply_at_once() {
    let clock = Clock::start();
    let (table, partition) = assigned(Arc::new(MemoryEngine::new(1 << 20)), clock).await;
    append(&partition, clock, Timestamp(clock.wall().0 - 3_600_000)).await;
    let policy = CleanupPolicy { delete: true, compact: false };
    let limits = Limits { retention: rules(60_000).retention, policy };
    let lowered = Some(Lowered { at: clock.wall(), limits });
    maintain(table, Duration::from_secs(300), move || maintenance::Rules { lowered, ..rules(1_000) });
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(partition.status().log_start, Offset(1));
}

#[tokio::test]
#[cfg(all(target_os = "linux", not(feature = "portable")))]
async fn a_lower_limit_frees_space_in_the_only_segment() {
    use chronik_core::wal::ReadRange;
    use chronik_storage_segment::{SegmentEngine, SegmentOptions};
    use std::os::unix::fs::MetadataExt;

    let clock = Clock::start();
    let directory = tempfile::tempdir_in(env!("CARGO_MANIFEST_DIR")).expect("a directory");
    let engine = SegmentEngine::start(directory.path().to_owned(), SegmentOptions::default()).expect("it starts");
    let limits = Arc::new(std::sync::Mutex::new(Retention::default()));
    let current = limits.clone();
    let rules = move || maintenance::Rules { retention: *current.lock().expect("no panic"), ..rules(0) };
    let partition = maintained_in(Arc::new(engine), clock, Duration::from_secs(300), rules).await;
    partition.log().segmented().expect("segments").set_segment_bytes(1 << 30);
    for _ in 0..100 {
        append_value(&partition, clock, clock.wall(), &[7; 100_000]).await;
    }
    // The task must have seen the former limits.
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(partition.status().log_start, Offset(0));
    let used_bytes = || {
        let path = directory.path().join(LogId::default().to_string()).join(format!("{:020}.log", 0));
        path.metadata().expect("the segment").blocks() * 512
    };
    assert!(used_bytes() > 9_000_000);
    *limits.lock().expect("no panic") = Retention { age_ms_max: None, bytes_max: Some(3_000_000) };
    partition.listed.wake_maintenance();
    // The newest three million bytes are within the limit.
    wait_until(|| partition.status().log_start == Offset(70) && used_bytes() < 4_000_000).await;
    assert!((3_000_000..4_000_000).contains(&partition.log_state().bytes));
    let rest = ReadRange { from: Offset(70), upto: Offset(100), max_bytes: 10_000_000, min_one: true };
    assert_eq!(partition.read(rest).await.expect("readable").next_offset, Offset(100));
}

#[tokio::test(start_paused = true)]
async fn first_retention_run_does_not_wait_for_a_long_interval() {
    let clock = Clock::start();
    let partition = maintained(clock, Duration::MAX, rules(1_000)).await;
    append(&partition, clock, Timestamp(clock.wall().0 - 3_600_000)).await;
    tokio::time::sleep(Duration::from_secs(301)).await;
    assert_eq!(partition.status().log_start, Offset(1));
}

#[tokio::test]
async fn records_without_timestamps_expire_by_their_append_time() {
    let clock = Clock::start();
    let partition = maintained(clock, Duration::from_millis(5), rules(100)).await;
    let before = clock.wall();
    append(&partition, clock, Timestamp::NONE).await;
    wait_until(|| partition.status().log_start == Offset(1)).await;
    assert!(clock.wall().0 - before.0 >= 100, "they expire too early");
}

#[tokio::test]
async fn segments_are_rolled_by_time_with_any_cleanup_policy() {
    let clock = Clock::start();
    let rolling = Rolling { segment_ms: 1, jitter_ms: 0 };
    let keeps_all = maintenance::Rules { rolling, deletes: false, ..rules(0) };
    let partition = maintained(clock, Duration::from_millis(5), keeps_all).await;
    append(&partition, clock, clock.wall()).await;
    let segments = || partition.log().segmented().expect("the engine has segments").segments();
    wait_until(|| segments().len() > 1).await;
    assert!(segments()[0].sealed);
    assert_eq!(partition.status().log_start, Offset(0));
}

#[tokio::test]
async fn a_log_whose_failure_an_append_finds_first_is_opened_again() {
    let (clock, engine) = (Clock::start(), Arc::new(FailingEngine::new(Arc::new(MemoryEngine::new(1 << 20)))));
    let (table, partition) = assigned(engine.clone(), clock).await;
    engine.failures.is_gone.store(true, Ordering::Relaxed);
    let mut builder = Builder::new(clock.wall());
    builder.push(&RecordOut::default());
    assert!(partition.append(CheckedBatch::trusted(builder.build()), Acks::All, clock.now()).is_err());
    assert!(partition.has_failed());
    assert_eq!(table.reopen().await.0, 1, "one attempt");
}

#[tokio::test]
async fn log_start_is_correct_after_a_partly_failed_trim() {
    let clock = Clock::start();
    let engine = FailingEngine::new(Arc::new(MemoryEngine::new(1 << 20)));
    let id = LogId::default();
    let options = OpenOptions { mode: OpenMode::CreateNew, segment_bytes: 1 << 20 };
    let log = engine.open(id, options).await.expect("it opens");
    let recovered = Recovered::empty(log.state());
    let named = ("t".to_owned(), "memory".to_owned(), Metrics::default().topic("t"));
    let partition = Partition::open(id, named, log, recovered, single_replica(), BTreeSet::new(), context(clock));
    for _ in 0..2 {
        append(&partition, clock, clock.wall()).await;
    }
    engine.failures.trims.store(true, Ordering::Relaxed);
    let trimmed = partition.trim(Offset(1)).await;
    assert!(matches!(trimmed, Err(WalError::Full)), "{trimmed:?}");
    // Reads from the start, such as those of the group coordinator, must find records there.
    assert_eq!(partition.status().log_start, Offset(1));
}

#[tokio::test]
async fn coalesced_writes_wait_for_the_end_of_the_poll_or_for_enough_bytes() {
    // A real sync thread also writes queued batches. These threads run only on request.
    let (clock, threads) = (Clock::start(), SimThreads::new(1));
    let (_engine, partitions) = on_sim_disk(&threads, clock, single_replica(), 1);
    let partition = &partitions[0];
    let written_after_append = |bytes| {
        let mut builder = Builder::new(clock.wall());
        builder.push(&RecordOut { value: Some(b"v"), ..RecordOut::default() });
        partition.append(CheckedBatch::trusted(builder.build()), Acks::All, clock.now()).expect("appended");
        coalescing::write_soon(partition.clone(), bytes);
        partition.log_state().written_end.0
    };
    assert_eq!(written_after_append(1), 1, "outside of a poll");
    assert_eq!(coalescing::during(|| [1, 1, 1 << 20, 1].map(written_after_append)), [1, 1, 4, 4]);
    assert_eq!(partition.status().high_watermark, Offset(5));
}
