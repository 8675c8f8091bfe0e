//! The logs that replicas have in a second storage engine or on a second disk: shadows, and the copies of a move.
//!
//! One task per such replica brings its logs to what the metadata asks for. Other replicas have no task.
//!
//! The same task *rebuilds* a damaged log in a plug-in: it moves the replica to the built-in engine with [`patches`] for the damaged
//! batches, deletes the damaged log, and moves the replica back. The replica stays in sync, and a crash loses none of its records.
//!
//! - [`task`]: what the task does next.
//! - [`leftovers`]: what it checks in a future or shadow log that has records.
//! - [`following`]: what it does while the logs are paired.
//! - [`copying`]: copies and compares records.
//! - [`disks`]: the space and the rate of copies.
//! - [`replacing`]: repeats compactions in the future or shadow log.
//! - [`report`]: the state of a topic's future or shadow logs on this broker.

mod copying;
mod disks;
mod following;
mod leftovers;
mod patches;
mod replacing;
pub mod report;
mod task;

pub use patches::Patches;

use super::Partition;
use super::stale_copies::StaleCopies;
use super::table::Assignment;
use crate::engines::Engines;
use crate::engines::pairing::Timings;
use chronik_core::ids::{LogId, TopicId};
use chronik_core::metadata::Topic;
use chronik_core::metadata::second_engine::SecondEngine;
use chronik_runtime::{Runtime, lock};
use report::Progress;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use tokio::sync::{Semaphore, oneshot};

/// What the metadata asks for.
#[derive(Clone, Debug, PartialEq)]
struct Wanted {
    topic: String,
    storage: String,
    second: Option<SecondEngine>,
    segment_bytes: u64,
}

/// A request to rebuild a log.
struct Rebuild {
    patches: Patches,
    done: oneshot::Sender<Result<(), String>>,
}

/// What a task shares with the table of replicas.
#[derive(Default)]
struct Entry {
    /// `None` if the task has to end.
    wanted: Option<Wanted>,
    /// It interrupts the other work of the task.
    rebuild: Option<Rebuild>,
    partition: Weak<Partition>,
    progress: Progress,
    /// Why the last attempt to move the replica to its topic's engine has failed.
    move_failure: Option<String>,
    timings: Arc<Timings>,
}

/// The future and shadow logs of a broker.
pub struct FutureLogs {
    engines: Arc<Engines>,
    runtime: Runtime,
    stale_copies: Arc<StaleCopies>,
    entries: Mutex<BTreeMap<LogId, Entry>>,
    /// One log at a time is copied or compared, which bounds memory and load.
    copy_permit: Semaphore,
    /// The queues of the topics whose [`replacing::ReplacePermit`] is taken.
    replacing: Mutex<BTreeMap<TopicId, Weak<Semaphore>>>,
    /// No future or shadow log is written while the disk has fewer free bytes.
    free_bytes_min: AtomicU64,
}

impl FutureLogs {
    pub(super) fn new(engines: Arc<Engines>, runtime: Runtime, stale_copies: Arc<StaleCopies>) -> Arc<Self> {
        let (entries, copy_permit, free_bytes_min) = (Mutex::default(), Semaphore::new(1), AtomicU64::new(0));
        Arc::new(Self {
            engines,
            runtime,
            stale_copies,
            entries,
            copy_permit,
            replacing: Mutex::default(),
            free_bytes_min,
        })
    }

    /// `reserve` is the free space below which the serving logs refuse records. Future and shadow logs stop long
    /// before.
    pub fn reserve_space(&self, reserve: u64) {
        self.free_bytes_min.store(reserve.saturating_mul(16), Ordering::Relaxed);
    }

    /// Applies the assignment of a replica whose log is open.
    pub(super) fn assign(self: &Arc<Self>, assignment: &Assignment, partition: &Arc<Partition>) {
        self.assign_with(assignment, partition, None);
    }

    /// The result comes when an intact log serves the replica, before it has moved back.
    pub fn rebuild(
        self: &Arc<Self>,
        assignment: &Assignment,
        partition: &Arc<Partition>,
        patches: Patches,
    ) -> oneshot::Receiver<Result<(), String>> {
        let (done, result) = oneshot::channel();
        self.assign_with(assignment, partition, Some(Rebuild { patches, done }));
        result
    }

    fn assign_with(self: &Arc<Self>, assignment: &Assignment, partition: &Arc<Partition>, rebuild: Option<Rebuild>) {
        let Assignment { id, topic, storage, second_engine, segment_bytes, .. } = assignment;
        let has_work = rebuild.is_some() || second_engine.is_some() || !self.engines.is_settled(*id, storage);
        if has_work || lock(&self.entries).contains_key(id) {
            let (topic, storage, second) = (topic.clone(), storage.clone(), second_engine.clone());
            let wanted = Wanted { topic, storage, second, segment_bytes: *segment_bytes };
            self.start(*id, wanted, Arc::downgrade(partition), rebuild);
        }
    }

    /// Like [`Self::assign`], for the open log of a deleted topic.
    pub(crate) fn assign_soft_deleted(self: &Arc<Self>, id: LogId, topic: &Topic) {
        let (storage, segment_bytes) = (topic.config.storage.clone(), topic.config.segment_bytes);
        self.start(
            id,
            Wanted { topic: topic.name.to_string(), storage, second: None, segment_bytes },
            Weak::new(),
            None,
        );
    }

    /// Starts the task of a replica, or tells it what is wanted now.
    fn start(self: &Arc<Self>, id: LogId, wanted: Wanted, partition: Weak<Partition>, rebuild: Option<Rebuild>) {
        let mut entries = lock(&self.entries);
        let has_task = entries.contains_key(&id);
        let entry = entries.entry(id).or_default();
        entry.wanted = Some(wanted);
        entry.rebuild = rebuild.or(entry.rebuild.take());
        entry.partition = partition;
        if !has_task {
            self.runtime.spawn(task::keep_running(self.clone(), id));
        }
    }

    /// Ends the task of a replica.
    pub(super) fn forget(&self, id: LogId) {
        lock(&self.entries).entry(id).and_modify(|entry| entry.wanted = None);
    }

    pub(super) fn forget_all(&self) {
        lock(&self.entries).values_mut().for_each(|entry| entry.wanted = None);
    }
}
