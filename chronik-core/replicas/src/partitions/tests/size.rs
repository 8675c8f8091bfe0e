//! What a node with many replicas relies on: idle ones cause no work, and their state has totals.

use super::*;
use crate::partitions::totals::Totals;
use chronik_config::{ByteSize, Config};
use chronik_core::ids::ProducerId;
use chronik_core::replication::{Attach, Attached, Message, Progress, Records};
use chronik_core::time::Now;
use std::sync::atomic::AtomicUsize;

const OTHER: NodeId = NodeId(2);
const HOUR: Duration = Duration::from_hours(1);

async fn seconds(count: u64) {
    tokio::time::sleep(Duration::from_secs(count)).await;
}

/// Appends the first batch of a producer, this long ago.
fn produce(partition: &Arc<Partition>, producer: i64, minutes_ago: i64) {
    let now = partition.runtime().now();
    let now = Now { wall: Timestamp(now.wall.0 - minutes_ago * 60_000), ..now };
    let mut builder = Builder::new(now.wall).idempotent(ProducerId(producer), 0, 0);
    builder.push(&RecordOut::default());
    partition.append(CheckedBatch::trusted(builder.build()), Acks::None, now).expect("appended");
    partition.write();
}

/// Begins an epoch with an in-sync follower that has attached.
fn add_follower(partition: &Arc<Partition>) {
    let (epoch, log_start, log_end) = (LeaderEpoch(1), Offset::ZERO, Offset::ZERO);
    let mut role = RoleChange { epoch, ..single_replica() };
    let Part::Lead { membership, lag_max, .. } = &mut role.part else { unreachable!() };
    (membership.replicas, membership.in_sync, *lag_max) =
        ([ME, OTHER].into(), [ME, OTHER].into(), Duration::from_millis(100));
    partition.become_role(role);
    let attach = Attach { epoch, log_start, log_end, last_epoch: None, credit_bytes: 1 << 20, files_from: None };
    partition.received(OTHER, Message::Attach(attach));
}

#[tokio::test(start_paused = true)]
async fn a_quiet_replica_saves_a_checkpoint_and_gets_no_further_visit() {
    let (clock, visits) = (Clock::start(), Arc::new(AtomicUsize::new(0)));
    let counted = visits.clone();
    let partition = maintained_by(clock, HOUR, move || {
        counted.fetch_add(1, Ordering::Relaxed);
        rules(i64::MAX)
    })
    .await;
    append(&partition, clock, clock.wall()).await;
    seconds(30).await;
    assert!(partition.checkpointer.uncheckpointed_bytes() > 0);
    seconds(30).await;
    assert_eq!(partition.checkpointer.uncheckpointed_bytes(), 0);
    let before = visits.load(Ordering::Relaxed);
    seconds(200).await;
    assert_eq!(visits.load(Ordering::Relaxed), before);
}

#[tokio::test]
async fn records_that_are_deleted_during_a_read_do_not_count_as_committed() {
    let clock = Clock::start();
    let (_table, partition) = assigned(Arc::new(MemoryEngine::new(1 << 20)), clock).await;
    append(&partition, clock, clock.wall()).await;
    assert!(partition.aborted_of_read(Offset(0), Offset(1)).is_ok());
    partition.trim(Offset(1)).await.expect("deleted");
    assert!(matches!(partition.aborted_of_read(Offset(0), Offset(1)), Err(WalError::OutOfRange { .. })));
}

#[tokio::test]
async fn what_a_start_has_read_is_covered_by_the_next_checkpoint() {
    let (clock, engine) = (Clock::start(), Arc::new(MemoryEngine::new(1 << 20)));
    let (_crashed, first) = assigned(engine.clone(), clock).await;
    append(&first, clock, clock.wall()).await;
    assert_eq!(
        assigned(engine, clock).await.1.checkpointer.uncheckpointed_bytes(),
        first.checkpointer.uncheckpointed_bytes()
    );
}

#[tokio::test(start_paused = true)]
async fn a_leader_is_checked_only_while_a_follower_lacks_records_and_idle_time_is_no_lag() {
    let (table, partition) = assigned(Arc::new(MemoryEngine::new(1 << 20)), Clock::start()).await;
    add_follower(&partition);
    // `None` if the leader is not listed, and otherwise whether it requests another set.
    let check = || {
        table.totals().unsettled.take().first()?;
        let request = partition.next_in_sync_request(&BTreeSet::new(), |_| true);
        partition.end_in_sync_check();
        Some(request.is_some())
    };
    assert_eq!([check(), check()], [Some(false), None]);
    seconds(100).await;
    produce(&partition, 1, 0);
    assert_eq!([check(), check()], [Some(false); 2]);
    let (epoch, log_start, end) = (LeaderEpoch(1), Offset::ZERO, Offset(1));
    let progress = Progress { epoch, log_start, written_end: end, durable_end: end, credit_bytes: 1 << 20 };
    partition.received(OTHER, Message::Progress(progress));
    assert_eq!([check(), check()], [Some(false), None]);
    partition.session_down(OTHER);
    assert_eq!(check(), Some(false));
    seconds(1).await;
    assert_eq!(check(), Some(true));
}

#[tokio::test(start_paused = true)]
async fn near_the_total_idle_producers_without_uncommitted_batches_are_forgotten() {
    let mut config = Config::default();
    config.limits.producers_memory_bytes = ByteSize(4 * 512);
    let context = PartitionContext { totals: Arc::new(Totals::new(&config)), ..context(Clock::start()) };
    let engines = Engines::only("memory", Arc::new(MemoryEngine::new(1 << 20)));
    let table = Arc::new(PartitionTable::new(Arc::new(engines), context));
    assert!(table.assign(vec![assignment()]).await.is_empty());
    let partition = table.all().remove(0);
    let settings = || maintenance::Settings { producer_expiration_ms: i64::MAX, producers_per_partition_max: 100 };
    tokio::spawn(maintenance::run(table.clone(), HOUR, settings, |_| Some(rules(i64::MAX))));
    let known = || Vec::from_iter((1..=4).filter(|id| partition.knows_producer(ProducerId(*id))));
    for (producer, minutes_ago) in [(1, 16), (2, 14), (3, 16)] {
        produce(&partition, producer, minutes_ago);
    }
    seconds(20).await;
    assert_eq!(known(), [1, 2, 3]);
    add_follower(&partition);
    produce(&partition, 4, 16);
    assert!(table.facts().refuses_producers);
    seconds(12).await;
    assert_eq!((known(), table.facts().refuses_producers), (vec![2, 4], false));
    table.delete("memory", [partition.id()]).await.expect("deleted");
    assert_eq!(table.totals().producers.bytes(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_followers_failed_trim_is_reported_and_repeated() {
    let (clock, engine) = (Clock::start(), Arc::new(FailingEngine::new(Arc::new(MemoryEngine::new(1 << 20)))));
    let (table, partition) = assigned(engine.clone(), clock).await;
    maintain(table.clone(), HOUR, || rules(i64::MAX));
    append(&partition, clock, clock.wall()).await;
    let (epoch, high_watermark, log_start) = (LeaderEpoch(1), Offset(1), Offset(1));
    let part = Part::Follow { leader: Some(OTHER), unclean_epoch: None, uncompared_epoch: None };
    partition.become_role(RoleChange { epoch, part, ..single_replica() });
    partition.session_up(OTHER);
    partition
        .received(OTHER, Message::Attached(Attached::Stream { epoch, high_watermark, removed: Default::default() }));
    engine.failures.writes_of_values.store(true, Ordering::Relaxed);
    partition.received(OTHER, Message::Records(Records { epoch, high_watermark, log_start, batches: Vec::new() }));
    seconds(50).await;
    assert_eq!(table.facts().unmaintained, []);
    seconds(20).await;
    assert_eq!(table.facts().unmaintained, [("t-0".to_owned(), WalError::Full.to_string())]);
    engine.failures.writes_of_values.store(false, Ordering::Relaxed);
    seconds(12).await;
    assert_eq!((partition.status().log_start, table.facts().unmaintained), (log_start, Vec::new()));
}
