//! Keeping records with failing disks and logs. The simulator tests it with real elections.

use super::*;
use chronik_core::batch::EndMarker;
use chronik_core::ids::{LeaderEpoch, LogId, NodeId, ProducerId};
use chronik_core::partition::removed::{HEADER_BYTES, NODE_BYTES_MAX};
use chronik_core::payload::Payload;
use chronik_core::pending::Done;
use chronik_core::problems::findings::Findings;
use chronik_core::time::Timestamp;
use chronik_core::wal::{OpenMode, OpenOptions, Run, WalEngine};
use chronik_kit::failing::FailingEngine;
use chronik_runtime::clock::Clock;
use chronik_storage_memory::MemoryEngine;
use std::collections::BTreeMap;
use std::sync::atomic::AtomicU32;

#[derive(Default)]
struct Directory {
    files: Mutex<BTreeMap<String, Vec<u8>>>,
    refusals_left: AtomicU32,
}

impl RemovedFiles for Directory {
    fn remove(&self, name: &str) -> io::Result<()> {
        lock(&self.files).remove(name);
        Ok(())
    }

    fn sync_names(&self) -> io::Result<()> {
        Ok(())
    }

    fn list(&self) -> io::Result<Vec<(String, u64)>> {
        Ok(lock(&self.files).iter().map(|(name, content)| (name.clone(), content.len() as u64)).collect())
    }

    fn write(&self, name: &str, content: &[u8]) -> io::Result<()> {
        if self.refusals_left.load(Ordering::Relaxed) > 0 {
            self.refusals_left.fetch_sub(1, Ordering::Relaxed);
            return Err(io::ErrorKind::StorageFull.into());
        }
        lock(&self.files).insert(name.to_owned(), content.to_vec());
        Ok(())
    }
}

struct Node {
    removed: Removed,
    engines: Engines,
    engine: Arc<FailingEngine>,
    directory: Arc<Directory>,
    log: Arc<dyn Wal>,
}

fn range(from: i64) -> RemovedRange {
    RemovedRange {
        log: LogId::default(),
        epoch: LeaderEpoch(0),
        from: Offset(from),
        upto: Offset(10),
        is_kept: true,
        has_markers: false,
    }
}

impl Node {
    /// Its log has ten runs, each filled with its offset.
    async fn with_runs_of(bytes: usize) -> Self {
        let engine = Arc::new(FailingEngine::new(Arc::new(MemoryEngine::new(64 << 20))));
        let options = OpenOptions { mode: OpenMode::CreateNew, segment_bytes: 64 << 20 };
        let log = engine.open(LogId::default(), options).await.expect("a new log");
        for number in 0..10_u8 {
            let base = Offset(number.into());
            let bytes = Payload::copied(&vec![number; bytes]);
            let run = Run { base, next_offset: base + 1, epoch: LeaderEpoch(0), max_timestamp: Timestamp(1), bytes };
            log.append(run, Done::ignored()).expect("there is room");
        }
        let directory = Arc::new(Directory::default());
        let mut engines = Engines::only("memory", engine.clone());
        engines.removed_files = Some(directory.clone());
        engines.runtime.get_or_init(|| Runtime::tokio_without_writes(Clock::start()));
        Self { removed: Removed::new(0), engines, engine, directory, log }
    }

    fn keeper(&self) -> Keeper<'_> {
        Keeper::new(&self.removed, &self.engines).expect("it has a directory")
    }

    /// Returns the ends of the names in the inventory.
    async fn keep(&self, from: i64) -> Vec<String> {
        self.keeper().keep(&*self.log, range(from)).await.expect("the log works");
        self.named()
    }

    fn named(&self) -> Vec<String> {
        let prefix = format!("{}_0_", LogId::default());
        lock(&self.removed.inventory).0.keys().map(|file| file.file_name().replace(&prefix, "")).collect()
    }

    fn kept_bytes(&self) -> Vec<u8> {
        Vec::from_iter(lock(&self.directory.files).values().filter_map(|content| content.get(HEADER_BYTES..))).concat()
    }
}

#[tokio::test(start_paused = true)]
async fn a_long_range_takes_several_files_which_are_not_written_again_after_a_restart() {
    let mut node = Node::with_runs_of(1 << 20).await;
    assert_eq!(node.keep(3).await, ["3_6.kept", "7_9.kept"]);
    assert!(node.kept_bytes() == Vec::from_iter((3..10).map(|number| vec![number; 1 << 20])).concat());
    node.removed = Removed::new(0);
    node.directory.refusals_left.store(u32::MAX, Ordering::Relaxed);
    assert_eq!(node.keep(3).await, ["3_6.kept", "7_9.kept"]);
}

#[tokio::test(start_paused = true)]
async fn removed_markers_are_reported_also_after_a_restart() {
    let mut node = Node::with_runs_of(1).await;
    let names_markers = |node: &Node| {
        let removed = node.removed.findings(&Image::empty(Default::default()), &node.engines, Path::new("data"));
        let problems = Findings { removed, ..Findings::default() }.problems(NodeId(1));
        problems[0].what.contains("transaction markers")
    };
    node.keep(7).await;
    assert!(!names_markers(&node));

    let marker = EndMarker { commits: false, coordinator_epoch: 0 }.to_batch(ProducerId(7), 0, Timestamp(1));
    let run = Run {
        base: Offset(10),
        next_offset: Offset(11),
        epoch: LeaderEpoch(0),
        max_timestamp: Timestamp(1),
        bytes: marker.to_payload(),
    };
    node.log.append(run, Done::ignored()).expect("there is room");
    let with_marker = RemovedRange { upto: Offset(11), ..range(10) };
    for refusals in [0, u32::MAX] {
        node.removed = Removed::new(0);
        node.directory.refusals_left.store(refusals, Ordering::Relaxed);
        node.keeper().keep(&*node.log, with_marker).await.expect("the log works");
        assert_eq!(node.named(), ["7_9.kept", "10_10_markers.kept"]);
        assert!(names_markers(&node));
    }
}

#[tokio::test(start_paused = true)]
async fn refused_writes_are_repeated() {
    let node = Node::with_runs_of(1).await;
    node.directory.refusals_left.store(FAILURES_MAX, Ordering::Relaxed);
    assert_eq!(node.keep(7).await, ["7_9.kept"]);
    assert_eq!(node.kept_bytes(), [7, 8, 9]);
}

#[tokio::test(start_paused = true)]
async fn a_disk_that_stays_full_does_not_block_the_replica_and_the_offsets_stay_named() {
    let node = Node::with_runs_of(1).await;
    node.directory.refusals_left.store(u32::MAX, Ordering::Relaxed);
    assert_eq!(node.keep(7).await, ["7_9.lost"]);
    for (refusals, files) in [(u32::MAX, 0), (0, 1)] {
        node.directory.refusals_left.store(refusals, Ordering::Relaxed);
        node.keeper().list().await.expect("listed");
        assert_eq!(node.named(), ["7_9.lost"]);
        assert_eq!(lock(&node.directory.files).len(), files);
    }
    lock(&node.directory.files).clear();
    node.keeper().list().await.expect("listed");
    assert!(node.named().is_empty());
}

#[tokio::test(start_paused = true)]
async fn the_first_records_are_kept_up_to_the_limit() {
    let node = Node::with_runs_of(1 << 20).await;
    // The first file leaves less than a fifth of it free.
    node.engine.failures.device_bytes.store(16 << 20, Ordering::Relaxed);
    node.keeper().list().await.expect("listed");
    for partition in 1..=4 {
        let other = RemovedRange { log: LogId { partition, ..LogId::default() }, ..range(0) };
        lock(&node.removed.inventory).0.insert(other, (NODE_BYTES_MAX - (5 << 20)) / 4);
    }
    assert_eq!(node.keep(0).await[..2], ["0_3.kept", "4_9.lost"]);
}

#[tokio::test(start_paused = true)]
async fn the_limits_of_bytes_do_not_apply_while_a_fifth_of_the_disk_stays_free() {
    for (node_bytes_max, last) in [(NODE_BYTES_MAX, "8_9.kept"), (NODE_BYTES_MAX / 2, "0_9.lost")] {
        let node = Node::with_runs_of(1 << 20).await;
        node.engine.failures.device_bytes.store(1 << 40, Ordering::Relaxed);
        node.keeper().list().await.expect("listed");
        let earlier = RemovedRange { epoch: LeaderEpoch(-1), ..range(0) };
        lock(&node.removed.inventory).0.insert(earlier, NODE_BYTES_MAX);
        node.keeper().within(node_bytes_max).keep(&*node.log, range(0)).await.expect("the log works");
        assert_eq!(node.named().last().map(String::as_str), Some(last));
    }
    assert!(has_ample_space((100, 30), 10) && !has_ample_space((100, 30), 11));
}

#[tokio::test(start_paused = true)]
async fn intact_records_around_damage_are_kept() {
    let node = Node::with_runs_of(1).await;
    *lock(&node.engine.failures.damaged) = Some(Offset(4)..Offset(7));
    assert_eq!(node.keep(2).await, ["2_3.kept", "4_6.lost", "7_9.kept"]);
    assert_eq!(node.kept_bytes(), [2, 3, 7, 8, 9]);
}

#[tokio::test(start_paused = true)]
async fn a_closed_log_must_not_be_truncated() {
    let node = Node::with_runs_of(1).await;
    node.engine.close().await.expect("closed");
    assert!(matches!(node.keeper().keep(&*node.log, range(2)).await, Err(WalError::Closed)));
    assert!(node.named().is_empty());
}

#[tokio::test]
async fn the_files_of_an_erased_topic_are_deleted_but_not_those_of_an_unknown_one() {
    let node = Node::with_runs_of(100).await;
    let unknown = RemovedRange { log: LogId { topic: TopicId([7; 16]), partition: 0 }, ..range(0) }.file_name();
    node.directory.write(&unknown, b"of an earlier process").expect("written");
    node.keeper().keep(&*node.log, range(4)).await.expect("they are kept");
    assert_eq!(lock(&node.directory.files).len(), 2);
    node.keeper().erase(&Image::empty(Default::default())).await.expect("the directory works");
    assert_eq!(Vec::from_iter(lock(&node.directory.files).keys()), [&unknown]);
}
