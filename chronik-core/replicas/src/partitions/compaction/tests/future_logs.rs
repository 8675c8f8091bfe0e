//! Compactions of a log that has a shadow, or moves between the engines "one" and "two".

mod faults;

use super::*;
use crate::engines::paired_log::PairedLog;
use crate::engines::{ShadowStore, Shadows, is_incomplete};
use crate::partitions::recovery::recover;
use crate::partitions::table::Assignment;
use crate::partitions::tests::wait_until;
use chronik_core::metadata::second_engine::{Move, SecondEngine, Shadow};
use chronik_core::wal::{OpenMode, OpenOptions, Wal, WalEngine};
use chronik_kit::failing::Failures;
use futures_util::{FutureExt, StreamExt, stream};
use std::sync::atomic::AtomicI64;

/// About four batches.
const SEGMENT_BYTES: u64 = 300;
const PRODUCER: ProducerId = ProducerId(7);
/// The keys that [`Node::write_history`] leaves.
const KEPT: &str = "abcy";

/// The data of both engines. It outlives a node.
#[derive(Clone)]
struct Disks([Arc<MemoryEngine>; 2]);

impl Disks {
    fn new() -> Self {
        Self([(); 2].map(|()| Arc::new(MemoryEngine::new(1 << 20))))
    }

    async fn log(&self, engine: &str) -> Option<Arc<dyn Wal>> {
        let options = OpenOptions { mode: OpenMode::Existing, segment_bytes: SEGMENT_BYTES };
        self.0[usize::from(engine == "two")].open(LogId::default(), options).await.ok()
    }
}

#[derive(Clone)]
struct OneShadow(Arc<dyn WalEngine>);

impl Shadows for OneShadow {
    fn store(&self, _: TopicId, _: &str) -> Result<Arc<dyn ShadowStore>, String> {
        Ok(Arc::new(self.clone()))
    }
}

#[async_trait::async_trait]
impl ShadowStore for OneShadow {
    async fn engine(&self, _: &Shadow) -> Result<Arc<dyn WalEngine>, String> {
        Ok(self.0.clone())
    }
}

fn moving() -> Option<SecondEngine> {
    Some(SecondEngine::Move(Move { from: "one".into(), to: "two".into() }))
}

fn shadowed() -> Option<SecondEngine> {
    Shadow::parse("two").map(SecondEngine::Shadow)
}

fn wanted(storage: &str, second_engine: Option<SecondEngine>) -> Assignment {
    Assignment { storage: storage.into(), second_engine, segment_bytes: SEGMENT_BYTES, ..assignment() }
}

struct Node {
    log: Log,
    disks: Disks,
    /// The failures of each engine. Those of both are in `log`.
    one: Arc<Failures>,
    two: Arc<Failures>,
    requests: AtomicI64,
}

impl Node {
    async fn start(disks: Disks, wanted: Assignment) -> Self {
        let of_both = Arc::<Failures>::default();
        let [one, two] = disks.0.clone().map(|disk| Arc::new(FailingEngine::new(disk)));
        let engine = Arc::new(FailingEngine::with(one.clone(), of_both.clone()));
        let second = Arc::new(FailingEngine::with(two.clone(), of_both));
        let mut engines = Engines::only("one", engine.clone());
        engines.set_found("one", one.list().await.expect("listed"));
        engines.set_found("two", two.list().await.expect("listed"));
        engines.registry.add("two", "two".into(), second.clone());
        engines.shadows = Some(Box::new(OneShadow(second)));
        let clock = Clock::start();
        let table = Arc::new(PartitionTable::new(Arc::new(engines), context(clock)));
        assert!(table.assign(vec![wanted]).await.is_empty());
        let partition = table.get(LogId::default().topic, 0).expect("the partition exists");
        let log = Log { clock, engine, table, partition, compactions: Compactions::default() };
        Self { log, disks, one: one.failures.clone(), two: two.failures.clone(), requests: AtomicI64::new(0) }
    }

    async fn with_history() -> Self {
        let node = Self::start(Disks::new(), wanted("one", None)).await;
        node.write_history().await;
        node
    }

    /// The key d is deleted, and x is only in an aborted transaction. The rolls make the segments of a copy end elsewhere.
    async fn write_history(&self) {
        self.log.put("da").await;
        self.write_transaction(0, b"x", false).await;
        self.log.put("bbbbbbb").await;
        self.log.put("cab").await;
        self.delete(b"d").await;
        self.write_transaction(1, b"y", true).await;
        self.log.put("ccccca").await;
    }

    async fn delete(&self, key: &[u8]) {
        let mut builder = Builder::new(self.log.clock.wall());
        builder.push(&RecordOut { key: Some(key), ..RecordOut::default() });
        self.log.append(builder, Acks::All).await;
    }

    async fn write_transaction(&self, sequence: i32, key: &[u8], commits: bool) {
        let Log { clock, partition, .. } = &self.log;
        let first = Unverified { producer: PRODUCER, epoch: 0, sequence, enlists: true };
        let mut permit = partition.permit(first).expect("the transaction begins");
        let verified = permit.ready(|| async { Ok(()) }).await.expect("verified");
        let mut builder = Builder::new(clock.wall()).idempotent(PRODUCER, 0, sequence).transactional();
        builder.push(&RecordOut { key: Some(key), value: Some(b"v"), ..RecordOut::default() });
        self.log.append(builder, AppendOptions { acks: Acks::All, verified, epoch: None }).await;
        let marker = EndMarker { commits, coordinator_epoch: 0 };
        let request = MarkerRequest { producer: PRODUCER, epoch: 0, marker, transaction_version: 1, resolves: false };
        let (_, ack) = partition.append_marker(&request, None, clock.now()).expect("appended");
        partition.write();
        ack.expect("a receiver").await.expect("a result").expect("stored");
    }

    async fn set(&self, storage: &str, second: Option<SecondEngine>) {
        assert!(self.log.table.assign(vec![wanted(storage, second)]).await.is_empty());
    }

    fn paired(&self) -> Arc<PairedLog> {
        self.log.table.engines().paired_log(LogId::default()).expect("it is open")
    }

    fn report(&self) -> chronik_wire::operations::reports::SecondLogs {
        self.log.table.describe_future_logs(LogId::default().topic)
    }

    async fn wait_until_equal(&self) {
        wait_until(|| self.report().phases["equal"] == 1 && !self.log.partition.is_compaction_paused()).await;
    }

    async fn move_to(&self, engine: &str) {
        self.set(engine, moving()).await;
        wait_until(|| self.paired().serving().engine == engine).await;
        self.wait_until_equal().await;
    }

    /// Waits until both logs have the same batches, and neither is flagged as incomplete.
    async fn wait_until_repeated(&self) {
        let one = self.disks.log("one").await.expect("it exists");
        let two = self.disks.log("two").await.expect("it exists");
        let is_repeated = async || {
            batches_of(&*one).await == batches_of(&*two).await && !is_flagged(&*one).await && !is_flagged(&*two).await
        };
        wait_until(|| is_repeated().now_or_never().expect("the engine answers at once")).await;
    }

    /// Requests a compaction of the whole log, and returns it if it may begin.
    async fn request(&self) -> Option<Chosen> {
        self.requests.fetch_add(1, Ordering::Relaxed);
        self.choose().await
    }

    async fn choose(&self) -> Option<Chosen> {
        let rules = Rules { request: self.requests.load(Ordering::Relaxed), segment_bytes: SEGMENT_BYTES, ..RULES };
        self.log.compactions.choose(&self.log.table, |_| Some(rules), false).await
    }

    /// Removes records, then gives the marker of their transaction a deadline, and then removes it.
    async fn compact_three_times(&self) {
        for _ in 0..3 {
            wait_until(|| !self.log.partition.is_compaction_paused()).await;
            if let Some(chosen) = self.request().await {
                self.log.compact(chosen).await;
            }
        }
    }

    async fn assert_all_has_expired(&self) {
        let log = self.log.partition.log();
        assert_eq!((self.log.blocker(), committed_keys(log).await.as_str()), (None, KEPT));
        let all = batches_of(&**log).await;
        let records: i32 = all.iter().map(|batch| batch.header.records_count).sum();
        assert_eq!(records, 5, "one for each key, and the last marker");
        assert_eq!(self.log.partition.aborted(Offset::ZERO, log.state().end), []);
    }
}

async fn is_flagged(log: &dyn Wal) -> bool {
    is_incomplete(log).await.expect("readable")
}

async fn batches_of(log: &dyn Wal) -> Vec<Batch> {
    let mut all = Vec::new();
    let mut from = log.state().start;
    while from < log.state().end {
        let range = ReadRange { from, upto: log.state().end, max_bytes: 1 << 20, min_one: true };
        let chunk = Pending::start(|done| log.read(range, done)).await.expect("readable");
        all.extend(batches(&chunk.bytes).map(|batch| batch.expect("a batch")));
        from = chunk.next_offset;
    }
    all
}

/// The keys that have a value for a consumer of committed records, if this log is opened with its own checkpoint.
async fn committed_keys(log: &Arc<dyn Wal>) -> String {
    let Ok(recovering) = recover(log).await else { panic!("the log is intact") };
    let checkpoint = recovering.finish(Timestamp(1)).checkpoint;
    let aborted = &checkpoint.producers.transactions().aborted;
    let mut keys = BTreeSet::new();
    // As a consumer does: from the first offset of an aborted transaction up to the next marker of an abort.
    let mut skips = false;
    for batch in batches_of(&**log).await {
        let offsets = batch.header.base_offset..batch.header.next_offset();
        skips |= aborted.iter().any(|transaction| offsets.contains(&transaction.first));
        if batch.header.attributes.is_control() {
            skips &= EndMarker::of(&batch).is_none_or(|marker| marker.commits);
            continue;
        }
        if skips && batch.header.attributes.is_transactional() {
            continue;
        }
        for record in Records::new(&batch.records) {
            let record = record.expect("a record");
            let key = char::from(record.key.expect("a key")[0]);
            if record.value.is_some() {
                keys.insert(key);
            } else {
                keys.remove(&key);
            }
        }
    }
    keys.into_iter().collect()
}

#[tokio::test]
async fn a_move_back_returns_nothing_after_tombstones_and_markers_have_expired() {
    let node = Node::with_history().await;
    node.move_to("two").await;
    let former = node.disks.log("one").await.expect("it exists");
    node.one.holds_replacements.store(true, Ordering::Relaxed);
    node.compact_three_times().await;
    node.assert_all_has_expired().await;
    assert_eq!(committed_keys(&former).await, "abcxy", "its checkpoint has forgotten the aborted transaction");
    assert!(is_flagged(&*former).await);

    node.set("one", moving()).await;
    wait_until(|| node.log.partition.is_compaction_paused()).await;
    node.log.put("a").await;
    assert_eq!(node.paired().serving().engine, "two", "the former log has missed replacements");
    node.one.holds_replacements.store(false, Ordering::Relaxed);
    node.move_to("one").await;
    assert_eq!(committed_keys(&former).await, KEPT);
    node.compact_three_times().await;
    node.assert_all_has_expired().await;
    node.wait_until_repeated().await;
}

#[tokio::test]
async fn a_node_can_end_at_each_write_of_a_move_with_compactions() {
    /// Returns the number of writes.
    async fn end_after(writes: usize) -> usize {
        let node = Node::with_history().await;
        let end = node.log.partition.log_state().end;
        let left = &node.log.engine.failures.writes_left;
        *lock(left) = Some(writes);
        let storage = Mutex::new("one");
        let steps = async {
            node.set("one", moving()).await;
            node.wait_until_equal().await;
            for engine in ["two", "one"] {
                *lock(&storage) = engine;
                node.move_to(engine).await;
                node.one.holds_replacements.store(engine == "two", Ordering::Relaxed);
                node.compact_three_times().await;
                node.one.holds_replacements.store(false, Ordering::Relaxed);
            }
        };
        tokio::select! {
            () = wait_until(|| *lock(left) == Some(0)) => {}
            () = steps => {}
        }
        let written = writes - lock(left).replace(0).expect("it was set");
        node.one.holds_replacements.store(false, Ordering::Relaxed);
        node.log.table.future_logs.forget_all();

        // `--serve-copy` may serve these.
        for engine in ["one", "two"] {
            let Some(log) = node.disks.log(engine).await else { continue };
            if log.state().end == end && !is_flagged(&*log).await {
                assert_eq!(committed_keys(&log).await, KEPT, "{engine} after {writes} writes");
            }
        }
        let storage = *lock(&storage);
        let node = Node::start(node.disks.clone(), wanted(storage, moving())).await;
        assert_eq!(committed_keys(node.log.partition.log()).await, KEPT, "after {writes} writes");
        for engine in ["one", "two"] {
            node.move_to(engine).await;
            assert_eq!(committed_keys(node.log.partition.log()).await, KEPT, "{engine} after {writes} writes");
        }
        // Its requests differ from those of the former node.
        node.requests.store(100, Ordering::Relaxed);
        node.compact_three_times().await;
        node.assert_all_has_expired().await;
        node.log.table.future_logs.forget_all();
        written
    }

    let all = end_after(usize::MAX).await;
    assert!(all > 50, "{all}");
    stream::iter(0..all).map(end_after).buffer_unordered(16).count().await;
}

#[tokio::test]
async fn the_progress_of_a_compaction_is_not_used_for_another_log() {
    let node = Node::start(Disks::new(), wanted("one", None)).await;
    node.log.put("d").await;
    node.delete(b"d").await;
    node.log.partition.roll().await;
    let chosen = node.choose().await.expect("nothing was compacted yet");
    // The new log has all three records in one segment, which ends beyond the chosen extent.
    node.log.put("a").await;
    node.move_to("two").await;
    node.log.compact(chosen).await;
    let checkpointer = &node.log.partition.checkpointer;
    let progress = checkpointer.compacted(checkpointer.truncations()).await.expect("it is readable");
    assert_eq!(progress.map(|it| it.upto), Some(Offset::ZERO));
    for key in ["b", "c", "e"] {
        node.log.put(key).await;
        node.log.compact_all().await;
    }
    assert_eq!((node.log.keys().await.as_str(), node.log.blocker()), ("abce", None));
}

#[tokio::test]
async fn a_replacement_is_not_committed_in_a_log_that_has_ceased_to_serve() {
    let node = Node::start(Disks::new(), wanted("one", None)).await;
    node.log.put("a").await;
    let log = node.paired();
    let batch = batches_of(&*log).await.remove(0);
    let mut replacement = log.segmented().expect("segments").replace(Offset(0)..Offset(1)).expect("it is sealed");
    replacement.append(batch.to_run(Offset(0))).expect("valid");
    node.move_to("two").await;
    let _announced = node.log.partition.announce_replacement().await.expect("marked");
    assert!(replacement.commit().is_err());
}

#[tokio::test]
async fn a_copy_that_cannot_be_flagged_gets_nothing_more_and_is_copied_again() {
    let node = Node::with_history().await;
    node.set("one", moving()).await;
    node.wait_until_equal().await;
    let copy = node.disks.log("two").await.expect("it exists");
    // Without its values, it cannot be opened for another attempt.
    let failures = [&node.two.writes_of_values, &node.two.reads_of_values];
    failures.iter().for_each(|fails| fails.store(true, Ordering::Relaxed));
    let before = batches_of(&*copy).await;
    let announced = node.log.partition.announce_replacement().await.expect("the compaction does not wait");
    node.log.put("a").await;
    drop(announced);
    node.compact_three_times().await;
    node.assert_all_has_expired().await;
    assert_eq!((batches_of(&*copy).await, committed_keys(&copy).await.as_str()), (before, KEPT));

    failures.iter().for_each(|fails| fails.store(false, Ordering::Relaxed));
    node.move_to("two").await;
    node.assert_all_has_expired().await;
}

#[tokio::test]
async fn compaction_pauses_only_while_the_replica_completes_its_own_copy() {
    let node = Node::with_history().await;
    node.set("one", moving()).await;
    node.wait_until_equal().await;
    node.two.holds_replacements.store(true, Ordering::Relaxed);
    node.compact_three_times().await;
    node.assert_all_has_expired().await;

    node.set("two", moving()).await;
    wait_until(|| node.log.partition.is_compaction_paused()).await;
    assert!(node.request().await.is_none());
    node.two.holds_replacements.store(false, Ordering::Relaxed);
    node.move_to("two").await;
    assert!(node.choose().await.is_some(), "the move is not confirmed yet");
}

#[tokio::test]
async fn a_shadow_repeats_compactions_and_does_not_delay_them() {
    let node = Node::with_history().await;
    node.two.holds_replacements.store(true, Ordering::Relaxed);
    node.set("one", shadowed()).await;
    node.wait_until_equal().await;
    node.compact_three_times().await;
    node.assert_all_has_expired().await;
    let compared = node.report().compared_bytes;
    node.two.holds_replacements.store(false, Ordering::Relaxed);
    node.wait_until_repeated().await;
    wait_until(|| node.report().compared_bytes > compared).await;
    assert!(node.report().failures.is_empty(), "{:?}", node.report());
}

#[tokio::test]
async fn a_shadow_that_loses_a_replacement_fails() {
    let node = Node::with_history().await;
    node.two.loses_replacements.store(true, Ordering::Relaxed);
    node.set("one", shadowed()).await;
    node.wait_until_equal().await;
    node.compact_three_times().await;
    wait_until(|| !node.report().failures.is_empty()).await;
    assert_eq!(node.report().failures[0].why, "at offset 0, it returns other bytes");
    node.assert_all_has_expired().await;
}

#[tokio::test]
async fn a_copy_that_loses_a_replacement_serves_only_after_a_new_copy() {
    let node = Node::with_history().await;
    node.two.loses_replacements.store(true, Ordering::Relaxed);
    node.set("one", moving()).await;
    node.wait_until_equal().await;
    node.compact_three_times().await;
    node.move_to("two").await;
    node.assert_all_has_expired().await;
}
