//! Growth in the memory engine, stopped after each write.

use super::*;
use crate::quorum::disk::NoReserve;
use chronik_core::metadata::controller::{self, NewTopic};
use chronik_core::metadata::raft::HardState;
use chronik_core::metadata::{ClusterDefaults, Image};
use chronik_core::pending::Pending;
use chronik_core::wal::{OpenMode, OpenOptions};
use chronik_kit::failing::{FailingEngine, Failures};
use chronik_replicas::metadata::{METADATA_LOG, MetadataLog, Options};
use chronik_runtime::clock::Clock;
use chronik_runtime::random;
use chronik_storage_memory::MemoryEngine;
use std::convert::Infallible;
use std::sync::Mutex;

const NODE: NodeId = NodeId(1);
/// More than a growth needs.
const WRITES_MAX: usize = 20;

/// The engines of a data directory.
struct Directory {
    runtime: Runtime,
    logs: Arc<dyn WalEngine>,
    raft: Arc<dyn WalEngine>,
}

fn engine() -> Arc<dyn WalEngine> {
    Arc::new(MemoryEngine::new(64 << 20))
}

impl Directory {
    fn new(runtime: &Runtime) -> Self {
        Self { runtime: runtime.clone(), logs: engine(), raft: engine() }
    }

    /// Runs the single broker, which creates a topic. Returns its last image.
    async fn run_alone(&self, topic: &str) -> Result<Arc<Image>, OpenError> {
        let options = Options::new(NODE, ClusterDefaults::default());
        let log = MetadataLog::open(self.logs.clone(), options, self.runtime.clone()).await?;
        log.register(None, Vec::new(), false, Vec::new()).await.expect("registered");
        let topics = [NewTopic::with_defaults(topic)];
        let create = move |image: &Image| controller::create_topics(image, &topics, random::topic_id);
        log.propose_infallible::<_, Infallible>(create).await.expect("written");
        log.close().await;
        Ok(log.image())
    }

    async fn single(&self) -> SingleLog {
        SingleLog::read(&*self.logs, ClusterDefaults::default()).await.expect("read").expect("it has run")
    }

    async fn location(&self) -> MetadataLocation {
        MetadataLocation::of(Some(&self.single().await), StoredQuorum::read(&*self.raft).await.expect("read"))
    }

    /// Grows with at most this many writes. Returns whether it has finished.
    async fn grow(&self, writes: usize) -> bool {
        let failures = Arc::new(Failures { writes_left: Mutex::new(Some(writes)), ..Failures::default() });
        let logs = FailingEngine::with(self.logs.clone(), failures.clone());
        let single = SingleLog::read(&logs, ClusterDefaults::default()).await.expect("read").expect("it has run");
        let growth = Growth::prepare(single, NODE, "host:1".into(), &Settings::default()).expect("it may grow");
        let raft = Arc::new(FailingEngine::with(self.raft.clone(), failures));
        growth.carry_out(&self.runtime, raft, Arc::new(NoReserve)).await.is_ok()
    }

    async fn open_node(&self) -> (Disk, crate::quorum::disk::Start) {
        Disk::open(self.runtime.clone(), self.raft.clone(), Arc::new(NoReserve), NODE).await.expect("it opens")
    }

    /// Checks that the node continues this image, and that no single broker does.
    async fn has_grown_from(&self, image: &Image) {
        assert_eq!(self.location().await, MetadataLocation::Grown);
        assert!(matches!(self.run_alone("fork").await, Err(OpenError::Moved)));
        let (_, start) = self.open_node().await;
        assert_eq!(Some(start.directory_id), image.broker(NODE).map(|broker| broker.directory_id));
        assert!(start.clean && start.awaits_voters && start.cluster_id == image.cluster_id());
        let snapshot = start.recovered.snapshot.expect("the first state");
        let voter = snapshot.configuration.sole_voter().and_then(|id| snapshot.members.get(id));
        assert_eq!(voter.map(Member::directory_id), Some(&start.directory_id));
        let restored = node::restore(image.defaults(), &snapshot).expect("restored");
        assert!(restored.has_same_content(image));
        assert_eq!(restored.position().next, image.position().next);
    }
}

#[tokio::test]
async fn a_growth_that_stops_after_any_writes_loses_nothing_and_leaves_one_history() {
    let runtime = Runtime::tokio(Clock::start()).expect("a thread");
    let mut seen = Vec::new();
    // Two attempts are stopped. The broker runs alone after each, if it may.
    for stops in (0..WRITES_MAX).flat_map(|first| (0..WRITES_MAX).map(move |second| [first, second])) {
        let directory = Directory::new(&runtime);
        let mut image = directory.run_alone("first").await.expect("it runs");
        for (attempt, writes) in stops.into_iter().chain([WRITES_MAX]).enumerate() {
            let has_finished = directory.grow(writes).await;
            let location = directory.location().await;
            if !seen.contains(&(has_finished, location)) {
                seen.push((has_finished, location));
            }
            if location == MetadataLocation::Grown {
                break;
            }
            image = directory.run_alone(&format!("after-{attempt}")).await.expect("it still runs alone");
            assert_eq!(image.topics_count(), attempt + 2, "{stops:?}");
        }
        directory.has_grown_from(&image).await;
    }
    let alone = |is_copied| (false, MetadataLocation::Alone { is_copied });
    let expected = [alone(false), alone(true), (false, MetadataLocation::Grown), (true, MetadataLocation::Grown)];
    assert!(seen.len() == expected.len() && expected.iter().all(|it| seen.contains(it)), "{seen:?}");
}

#[tokio::test]
async fn the_state_of_a_cluster_that_has_run_is_never_taken_for_a_copy() {
    let directory = Directory::new(&Runtime::tokio(Clock::start()).expect("a thread"));
    let end = directory.run_alone("first").await.expect("it runs").position().next;
    assert!(directory.grow(WRITES_MAX).await);
    let without_raft = MetadataLocation::of(Some(&directory.single().await), StoredQuorum::default());
    assert_eq!(without_raft, MetadataLocation::GrownAndLost);

    let how = OpenOptions { mode: OpenMode::Existing, segment_bytes: 1 << 20 };
    let old = directory.logs.open(METADATA_LOG, how).await.expect("it opens");
    Pending::start(|done| old.truncate_suffix(end, done)).await.expect("its last record is removed");
    assert_eq!(directory.location().await, MetadataLocation::Alone { is_copied: true });
    let hard_state = Some(HardState { term: FIRST_TERM + 1, ..HardState::default() });
    let election = Persist { number: 1, hard_state, snapshot: None, truncate_from: None, entries: Vec::new() };
    directory.open_node().await.0.persist(&election, directory.runtime.wall()).await.expect("written");
    assert_eq!(directory.location().await, MetadataLocation::Grown);
}

#[tokio::test]
async fn another_node_and_too_much_metadata_are_refused() {
    let directory = Directory::new(&Runtime::tokio(Clock::start()).expect("a thread"));
    directory.run_alone("first").await.expect("it runs");
    let other = Growth::prepare(directory.single().await, NodeId(2), "host:1".into(), &Settings::default());
    assert!(matches!(other, Err(GrowthError::Owner(OpenError::OtherNode { owner: NODE, .. }))));
    let small = Settings { snapshot_bytes_max: 100, ..Settings::default() };
    let large = Growth::prepare(directory.single().await, NODE, "host:1".into(), &small);
    assert!(matches!(large, Err(GrowthError::TooLarge { max: 100, .. })));
}
