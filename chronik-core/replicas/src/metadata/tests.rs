//! Tests of the metadata log in the memory engine: restarts, concurrent proposals, crashes between any two runs, and a
//! failing log.

use super::log::METADATA_LOG;
use super::runs::ReplayError;
use super::{MetadataListener, MetadataLog, OpenError, Options, ProposeError};
use async_trait::async_trait;
use chronik_core::ids::{NodeId, Offset, TopicId};
use chronik_core::metadata::controller::{self, CreateTopicError, NewTopic, TopicRef};
use chronik_core::metadata::records::{FeatureLevelRecord, Record};
use chronik_core::metadata::{Change, ClusterDefaults, Delta, Image};
use chronik_core::pending::Pending;
use chronik_core::time::Timestamp;
use chronik_core::wal::*;
use chronik_kit::failing::{FailingEngine, Failures};
use chronik_runtime::clock::Clock;
use chronik_runtime::{Runtime, random};
use chronik_storage_memory::MemoryEngine;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

fn runtime() -> Runtime {
    Runtime::tokio(Clock::start()).expect("a thread")
}

fn engine() -> Arc<dyn WalEngine> {
    Arc::new(MemoryEngine::new(256 << 20))
}

async fn open_with(engine: &Arc<dyn WalEngine>, snapshot_after_facts: u64) -> MetadataLog {
    let options = Options { snapshot_after_facts, ..Options::new(NodeId(1), ClusterDefaults::default()) };
    MetadataLog::open(engine.clone(), options, runtime()).await.expect("the log opens")
}

async fn open(engine: &Arc<dyn WalEngine>) -> MetadataLog {
    open_with(engine, 10_000).await
}

async fn register(log: &MetadataLog) -> Offset {
    log.register(None, Vec::new(), true, Vec::new()).await.expect("registered")
}

async fn create(log: &MetadataLog, topic: NewTopic) -> Result<TopicId, CreateTopicError> {
    let reply = log
        .propose_infallible::<_, std::convert::Infallible>(move |image| {
            controller::create_topics(image, &[topic], random::topic_id)
        })
        .await
        .expect("the log works");
    reply.into_iter().next().expect("one answer for one topic").1.map(|created| created.id)
}

fn named(name: &str) -> NewTopic {
    NewTopic::with_defaults(name)
}

#[tokio::test]
async fn answered_changes_survive_a_restart() {
    let engine = engine();
    let log = open(&engine).await;
    let first_epoch = register(&log).await;
    let id = create(&log, NewTopic { partitions: 3, ..named("orders") }).await.expect("created");
    let before = log.image();
    assert_eq!(before.cluster_id().len(), 22);
    log.close().await;

    let log = open(&engine).await;
    assert_eq!(*log.image(), *before, "replay restores the image");
    assert!(register(&log).await > first_epoch);
    let image = log.image();
    assert_eq!(image.cluster_id(), before.cluster_id());
    assert!(image.features_epoch() >= before.features_epoch());
    for partition in &image.topic_by_id(id).expect("there").partitions {
        assert_eq!(partition.leader_epoch.0, 1, "a restart begins a new leader epoch");
    }
}

#[tokio::test]
async fn a_directory_belongs_to_one_node() {
    let engine = engine();
    let log = open(&engine).await;
    register(&log).await;
    let directory = log.directory_id();
    log.close().await;
    let other = Options::new(NodeId(2), ClusterDefaults::default());
    let refused = MetadataLog::open(engine.clone(), other, runtime()).await.err().expect("refused");
    assert!(matches!(refused, OpenError::OtherNode { owner: NodeId(1), configured: NodeId(2) }), "{refused}");
    assert_eq!(open(&engine).await.directory_id(), directory);
}

#[tokio::test]
async fn a_feature_of_a_later_release_is_refused_and_the_log_stays_unchanged() {
    let engine = engine();
    let log = open(&engine).await;
    register(&log).await;
    log.close().await;
    let wal = engine.open(METADATA_LOG, existing()).await.expect("it is there");
    let LogState { end, last_epoch, .. } = wal.state();
    let feature = FeatureLevelRecord { name: "future.version".into(), level: 1, features_epoch: None };
    let run = super::runs::facts(end, last_epoch, Timestamp(0), &[Record::FeatureLevel(feature)]);
    Pending::start(|done| wal.append(run, done).expect("room")).await.expect("appended");
    let before = runs_of(&*wal).await;
    drop(wal);
    let options = Options::new(NodeId(1), ClusterDefaults::default());
    let refused = MetadataLog::open(engine.clone(), options, runtime()).await.err().expect("refused");
    let OpenError::Replay(ReplayError::Apply { source, .. }) = &refused else { panic!("{refused:?}") };
    let said = source.to_string();
    assert!(said.contains("future.version at level 1") && said.contains("Install a newer release"), "{said}");
    let wal = engine.open(METADATA_LOG, existing()).await.expect("it is there");
    assert_eq!(runs_of(&*wal).await, before);
}

#[tokio::test]
async fn concurrent_proposals_are_decided_in_order() {
    let engine = engine();
    let log = open(&engine).await;
    register(&log).await;
    let mut requests = tokio::task::JoinSet::new();
    for number in 0..200 {
        let log = log.clone();
        // Each name is used twice, and exactly one of the two requests succeeds.
        requests.spawn(async move { create(&log, named(&format!("topic-{}", number % 100))).await });
    }
    let outcomes = requests.join_all().await;
    assert_eq!(outcomes.iter().filter(|outcome| outcome.is_ok()).count(), 100);
    assert!(outcomes.iter().all(|outcome| matches!(outcome, Ok(_) | Err(CreateTopicError::Exists(_)))));
    assert_eq!(log.image().topics_count(), 100);
}

/// A listener that records changes, and whether they were already published.
struct Recorder {
    changes: Mutex<Vec<Change>>,
    log: MetadataLog,
    published_early: AtomicBool,
    published: AtomicBool,
}

#[async_trait]
impl MetadataListener for Recorder {
    async fn begin(&self, image: &Arc<Image>) {
        assert_eq!(image.topics_count(), 0, "the first call precedes all changes");
    }

    async fn applied(&self, image: &Arc<Image>, delta: &Delta) {
        tokio::task::yield_now().await;
        if self.log.image().position() >= image.position() {
            self.published_early.store(true, Ordering::Relaxed);
        }
        self.changes.lock().expect("no one panics here").extend(delta.changes.iter().cloned());
    }

    async fn published(&self, image: &Arc<Image>, _delta: &Delta) {
        tokio::task::yield_now().await;
        self.published.store(self.log.image().position() == image.position(), Ordering::Relaxed);
    }
}

#[tokio::test]
async fn listeners_run_before_the_change_is_published_and_answered() {
    let engine = engine();
    let log = open(&engine).await;
    register(&log).await;
    let recorder = Arc::new(Recorder {
        changes: Mutex::default(),
        log: log.clone(),
        published_early: false.into(),
        published: false.into(),
    });
    log.listen(recorder.clone()).await.expect("the log works");
    let id = create(&log, named("t")).await.expect("created");
    let changes = recorder.changes.lock().expect("no one panics here").clone();
    assert_eq!(changes, [Change::TopicCreated(id), Change::PartitionAdded { topic: id, partition: 0 }]);
    assert!(!recorder.published_early.load(Ordering::Relaxed));
    assert!(
        recorder.published.load(Ordering::Relaxed),
        "the second call follows the publication and precedes the answer"
    );
    assert!(log.image().topic("t").is_some());
}

#[tokio::test]
async fn a_proposal_is_carried_out_after_its_caller_was_dropped() {
    let engine = engine();
    let log = open(&engine).await;
    register(&log).await;
    let caller = log.clone();
    let mut images = log.subscribe();
    // The channel is not full, so a single poll sends the proposal. Then the future is dropped.
    let mut gone = Box::pin(async move { create(&caller, named("orphan")).await });
    tokio::select! {
        biased;
        _ = &mut gone => panic!("nothing can have been written yet"),
        () = std::future::ready(()) => {}
    }
    drop(gone);
    images.wait_for(|image| image.topic("orphan").is_some()).await.expect("the topic is created");
}

#[tokio::test]
async fn snapshots_bound_the_log_and_keep_the_image() {
    let engine = engine();
    let log = open_with(&engine, 50).await;
    register(&log).await;
    for round in 0..60 {
        create(&log, named("churn")).await.expect("created");
        let gone = TopicRef { name: Some("churn".into()), id: TopicId::NONE };
        let deleted = log
            .propose_infallible::<_, std::convert::Infallible>(move |image| controller::delete_topics(image, &[gone]))
            .await
            .expect("the log works");
        assert!(deleted[0].is_ok());
        create(&log, named(&format!("kept-{round}"))).await.expect("created");
    }
    let before = log.image();
    log.close().await;
    let wal = engine.open(METADATA_LOG, existing()).await.expect("it is there");
    let held = wal.state().end.since(wal.state().start);
    assert!(held < 500, "{held} records for an image of 60 topics");
    assert!(wal.state().start > Offset::ZERO);
    assert!(open(&engine).await.image().has_same_content(&before));
}

fn existing() -> OpenOptions {
    OpenOptions { mode: OpenMode::Existing, segment_bytes: 8 << 20 }
}

/// All runs of a log.
async fn runs_of(wal: &dyn Wal) -> Vec<Run> {
    let LogState { start, end, last_epoch, .. } = wal.state();
    let mut runs = Vec::new();
    let mut from = start;
    while from < end {
        let range = ReadRange { from, upto: end, max_bytes: 1, min_one: true };
        let chunk = Pending::start(|done| wal.read(range, done)).await.expect("readable");
        runs.push(Run {
            base: chunk.base,
            next_offset: chunk.next_offset,
            epoch: last_epoch,
            max_timestamp: Timestamp(0),
            bytes: chunk.bytes,
        });
        from = chunk.next_offset;
    }
    runs
}

/// An engine whose metadata log contains only these runs.
async fn engine_with(runs: &[Run]) -> Arc<dyn WalEngine> {
    let engine = engine();
    let options = OpenOptions { mode: OpenMode::CreateNew, segment_bytes: 8 << 20 };
    let wal = engine.open(METADATA_LOG, options).await.expect("made");
    if let Some(first) = runs.first() {
        Pending::start(|done| wal.reset(first.base, done)).await.expect("reset");
    }
    for run in runs {
        Pending::start(|done| wal.append(run.clone(), done).expect("room")).await.expect("appended");
    }
    engine
}

#[tokio::test]
async fn a_crash_between_any_two_runs_loses_no_earlier_records() {
    // A log with a snapshot of several runs, before the older records are deleted.
    let engine = engine();
    let log = open(&engine).await;
    register(&log).await;
    for number in 0..5 {
        let partitions = 9_000;
        create(&log, NewTopic { partitions, ..named(&format!("before-{number}")) }).await.expect("created");
    }
    let snapshot_of = log.image();
    log.close().await;
    let wal = engine.open(METADATA_LOG, existing()).await.expect("it is there");
    let mut runs = runs_of(&*wal).await;
    let facts = runs.len();
    runs.extend(super::runs::snapshot(&snapshot_of, Timestamp(0)));
    assert!(runs.len() > facts + 1, "the snapshot takes several runs");

    for cut in facts..=runs.len() {
        // Truncate there, append more, and check that records after an incomplete snapshot are replayed.
        let engine = engine_with(&runs[..cut]).await;
        let log = open(&engine).await;
        assert!(log.image().has_same_content(&snapshot_of), "cut at {cut} of {}", runs.len());
        register(&log).await;
        create(&log, named("after")).await.expect("created");
        let before = log.image();
        log.close().await;
        assert_eq!(*open(&engine).await.image(), *before, "cut at {cut}");
    }

    let whole = engine_with(&runs[facts..]).await;
    assert!(
        open(&whole).await.image().has_same_content(&snapshot_of),
        "older records are not needed after a complete snapshot"
    );
    let half = engine_with(&runs[facts..runs.len() - 1]).await;
    let options = Options::new(NodeId(1), ClusterDefaults::default());
    let refused = MetadataLog::open(half, options, runtime()).await.err().expect("refused");
    assert!(matches!(refused, OpenError::Replay(_)), "an incomplete snapshot alone is refused");
}

#[tokio::test(start_paused = true)]
async fn a_full_disk_refuses_changes_and_a_failed_sync_delays_them() {
    let engine = FailingEngine::new(engine());
    let failures = engine.failures.clone();
    let Failures { syncs: fails, appends: full, .. } = &*failures;
    let engine: Arc<dyn WalEngine> = Arc::new(engine);
    let log = open(&engine).await;
    register(&log).await;
    let propose = |name: &'static str| {
        let log = log.clone();
        async move {
            log.propose_infallible::<_, std::convert::Infallible>(move |image| {
                controller::create_topics(image, &[named(name)], random::topic_id)
            })
            .await
        }
    };
    full.store(true, Ordering::Relaxed);
    assert!(matches!(propose("refused").await, Err(ProposeError::Unavailable(Refused::Full))));
    assert!(log.image().topic("refused").is_none(), "nothing has changed");
    full.store(false, Ordering::Relaxed);
    assert!(propose("refused").await.is_ok(), "changes succeed when there is space");

    fails.store(true, Ordering::Relaxed);
    let held_up = tokio::spawn(propose("held-up"));
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert!(
        !held_up.is_finished() && log.image().topic("held-up").is_none(),
        "changes are not visible before they are durable"
    );
    fails.store(false, Ordering::Relaxed);
    assert!(held_up.await.expect("no panic").is_ok(), "the delayed change succeeds without a restart");
    assert!(log.image().topic("held-up").is_some());

    // A device that keeps failing counts as broken.
    fails.store(true, Ordering::Relaxed);
    assert!(matches!(propose("lost").await, Err(ProposeError::Stopped)));
    let words = log.failed().await;
    assert!(words.contains("on fire") && words.contains("restart"), "{words}");
    assert!(matches!(propose("later").await, Err(ProposeError::Stopped)));
}

/// Copies the files as a killed process would leave them, while the engine is still running.
fn copy_files(from: &std::path::Path, to: &std::path::Path) {
    for entry in std::fs::read_dir(from).expect("readable") {
        let entry = entry.expect("readable");
        let target = to.join(entry.file_name());
        if entry.file_type().expect("known").is_dir() {
            std::fs::create_dir_all(&target).expect("made");
            copy_files(&entry.path(), &target);
        } else {
            std::fs::copy(entry.path(), target).expect("copied");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn answered_changes_survive_a_killed_process() {
    use chronik_storage_segment::{SegmentEngine, SegmentOptions};
    let home = tempfile::tempdir().expect("a directory");
    let start = |home: &std::path::Path| -> Arc<dyn WalEngine> {
        Arc::new(SegmentEngine::start(home.to_owned(), SegmentOptions::default()).expect("starts"))
    };
    let engine = start(home.path());
    // With so few records per snapshot, the log is truncated several times.
    let log = open_with(&engine, 20).await;
    register(&log).await;
    for round in 0..30 {
        create(&log, NewTopic { partitions: 4, ..named(&format!("topic-{round}")) }).await.expect("created");
        if round % 10 == 3 {
            let killed = tempfile::tempdir().expect("a directory");
            copy_files(home.path(), killed.path());
            let after = start(killed.path());
            let reopened = open_with(&after, 20).await;
            assert!(reopened.image().has_same_content(&log.image()), "after topic {round}");
            assert_eq!(reopened.directory_id(), log.directory_id());
            reopened.close().await;
            after.close().await.expect("closed");
        }
    }
    log.close().await;
    engine.close().await.expect("closed");
}
