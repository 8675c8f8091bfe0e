//! Reads uploaded records for clients.
//!
//! **A fetch never waits for the store.** [`Reads::try_read`] returns what is in memory. Otherwise it starts a download, which
//! outlives the request and wakes the partition's fetches at its end. So other partitions of the request are not delayed, and a
//! consumer makes progress however slow the store is.
//!
//! **Memory.** Downloads get it in the order of their requests. A new chunk stays until it is read to its end, or for
//! [`PROTECTED`]. So its reader finds it, and no reader blocks the others.

use super::health::{Activity, Health};
use super::index::Index;
use super::objects::Place;
use super::{PAUSE, RemoteError};
use crate::partitions::Partition;
use crate::runtime::memory_budget::{MemoryBudget, MemoryPermit};
use crate::runtime::{Runtime, lock};
use chronik_core::ids::{LogId, Offset};
use chronik_core::partition::transactions::AbortedTransaction;
use chronik_core::remote::Head;
use chronik_core::remote::manifest::Manifest;
use chronik_core::remote::object::Batches;
use chronik_core::time::{Monotonic, Timestamp};
use chronik_core::wal::{Chunk, ReadRange};
use futures_util::FutureExt;
use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::OnceCell;

/// Chunks that are downloaded ahead of a reader that has finished one. A connection to a cloud's store carries about 50 MB/s.
const AHEAD: usize = 8;
/// Downloads that one read starts. So the read-ahead grows by a chunk for each one that is read, and a short read costs little.
const AHEAD_STARTS: usize = 2;
/// Longer than consumers take between two fetches.
const PROTECTED: Duration = Duration::from_secs(3);
/// A chunk that is not read for this long is dropped.
const IDLE_MAX: Duration = Duration::from_secs(30);
/// How often a download that waits for memory looks for a chunk to drop.
const ROOM_EVERY: Duration = Duration::from_millis(20);
/// The most tasks that look for chunks or download them. Further readers get no records, and fetch again.
const TASKS_MAX: usize = 1_024;

/// A partition, the [`Head::generation`] of its objects, and the end of a chunk.
type Key = (LogId, i64, Offset);

/// A chunk that is in memory, or is being downloaded.
struct Slot {
    base: Offset,
    bytes: usize,
    content: Arc<OnceCell<Loaded>>,
    used_at: Option<Monotonic>,
    /// It was read to its end.
    is_finished: bool,
}

struct Loaded {
    batches: Arc<Batches>,
    at: Monotonic,
    _memory: Option<MemoryPermit>,
}

/// What a task does at an offset of a partition.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Task {
    Download,
    /// Starts downloads among this many chunks.
    Ahead(usize),
    Manifest,
}

/// The chunks of all partitions that clients read.
pub struct Reads {
    index: Arc<Index>,
    health: Arc<Health>,
    runtime: Runtime,
    memory: MemoryBudget,
    memory_bytes: usize,
    slots: Mutex<BTreeMap<Key, Slot>>,
    /// Each with its failure, until a client has got that.
    tasks: Mutex<BTreeMap<(LogId, Offset, Task), Option<RemoteError>>>,
}

impl Reads {
    pub(super) fn new(index: Arc<Index>, health: Arc<Health>, memory_bytes: usize) -> Arc<Self> {
        let (runtime, memory) = (index.objects.runtime.clone(), MemoryBudget::new(memory_bytes));
        Arc::new(Self {
            index,
            health,
            runtime,
            memory,
            memory_bytes,
            slots: Mutex::default(),
            tasks: Mutex::default(),
        })
    }

    /// Returns batches with the aborted transactions in them, or `None` while they are being downloaded. Each failed download
    /// is reported once, so that clients do not retry without a pause.
    pub fn try_read(
        self: &Arc<Self>,
        partition: &Arc<Partition>,
        head: &Head,
        range: ReadRange,
    ) -> Result<Option<(Chunk, Vec<AbortedTransaction>)>, RemoteError> {
        let key = |end| (partition.id(), head.generation, end);
        let found =
            lock(&self.slots).range(key(range.from + 1)..=key(head.end)).next().and_then(|((.., end), slot)| {
                slot.content.get().filter(|_| slot.base <= range.from).map(|loaded| (*end, loaded.batches.clone()))
            });
        let Some((end, batches)) = found else {
            return self.start(partition, head, range.from, Task::Download).map(|()| None);
        };
        let (chunk, aborted) = batches.read(range);
        let is_last = chunk.next_offset == end;
        let is_first = lock(&self.slots).get_mut(&key(end)).is_some_and(|slot| {
            slot.is_finished |= is_last;
            slot.used_at.replace(self.runtime.monotonic()).is_none()
        });
        if (is_first || is_last) && end < head.end {
            let _is_reported_when_needed =
                self.start(partition, head, end, Task::Ahead(if is_last { AHEAD } else { 1 }));
        }
        Ok(Some((chunk, aborted)))
    }

    /// Like [`Reads::try_read`], for the manifest.
    pub fn try_manifest(
        self: &Arc<Self>,
        partition: &Arc<Partition>,
        head: &Head,
    ) -> Result<Option<Arc<Manifest>>, RemoteError> {
        match self.index.known_manifest(partition.id(), head) {
            None => self.start(partition, head, Offset::ZERO, Task::Manifest).map(|()| None),
            known => Ok(known),
        }
    }

    /// Starts a task, unless it runs or has just failed.
    fn start(
        self: &Arc<Self>,
        partition: &Arc<Partition>,
        head: &Head,
        from: Offset,
        task: Task,
    ) -> Result<(), RemoteError> {
        let (log, mut tasks) = (partition.id(), lock(&self.tasks));
        if let Some(failure) = tasks.get_mut(&(log, from, task)) {
            return failure.take().map_or(Ok(()), Err);
        }
        if tasks.len() >= TASKS_MAX {
            return Ok(());
        }
        tasks.insert((log, from, task), None);
        let (reads, partition, head) = (self.clone(), partition.clone(), *head);
        self.runtime.spawn(async move {
            let outcome = match task {
                Task::Download => reads.find(log, &head, from, None).await.map(drop),
                Task::Ahead(chunks) => reads.ahead(log, &head, from, chunks).await,
                Task::Manifest => reads.index.manifest(log, &head).await.map(drop),
            };
            if task == Task::Download && !partition.is_closed() {
                reads.health.note(Activity::Read, Some((log, partition.topic())), &outcome);
            }
            if let Err(why) = outcome {
                lock(&reads.tasks).insert((log, from, task), Some(why));
                partition.wake_watchers();
                reads.runtime.sleep(PAUSE).await;
            }
            lock(&reads.tasks).remove(&(log, from, task));
            partition.wake_watchers();
        });
        Ok(())
    }

    /// Waits for the first chunk that ends above `from`, and has a timestamp of at least `time` if that is given.
    pub async fn read(
        self: &Arc<Self>,
        log: LogId,
        head: Head,
        from: Offset,
        time: Option<Timestamp>,
    ) -> Result<Option<Arc<Batches>>, RemoteError> {
        // A task of its own, since others may wait for the same chunk: a connection does not always run its requests.
        let reads = self.clone();
        let found = self.runtime.spawn_with_result(async move { reads.find(log, &head, from, time).await });
        found.await.unwrap_or(Err(RemoteError::Outdated))
    }

    async fn find(
        &self,
        log: LogId,
        head: &Head,
        from: Offset,
        time: Option<Timestamp>,
    ) -> Result<Option<Arc<Batches>>, RemoteError> {
        let Some(place) = self.index.find(log, head, from, time).await? else { return Ok(None) };
        let key = (log, head.generation, place.chunk.end);
        let batches = self.download(self.slot(key, &place), place).await?;
        // A search by time has no later read.
        lock(&self.slots).entry(key).and_modify(|slot| slot.is_finished |= time.is_some());
        Ok(Some(batches))
    }

    /// Starts downloads while the unfinished chunks use at most half of the memory.
    async fn ahead(
        self: &Arc<Self>,
        log: LogId,
        head: &Head,
        mut from: Offset,
        chunks: usize,
    ) -> Result<(), RemoteError> {
        let mut started = 0;
        for _ in 0..chunks {
            let Some(place) = self.index.find(log, head, from, None).await? else { break };
            from = place.chunk.end;
            let (key, slots) = ((log, head.generation, from), lock(&self.slots));
            if slots.contains_key(&key) {
                continue;
            }
            let unfinished: usize = slots.values().filter(|slot| !slot.is_finished).map(|slot| slot.bytes).sum();
            if unfinished + place.chunk.bytes as usize > self.memory_bytes / 2 {
                break;
            }
            drop(slots);
            let (reads, content) = (self.clone(), self.slot(key, &place));
            self.runtime.spawn(async move { drop(reads.download(content, place).await) });
            started += 1;
            if started == AHEAD_STARTS {
                break;
            }
        }
        Ok(())
    }

    fn slot(&self, key: Key, Place { chunk, .. }: &Place) -> Arc<OnceCell<Loaded>> {
        let (base, bytes) = (chunk.base, chunk.bytes as usize);
        let new = || Slot { base, bytes, content: Arc::default(), used_at: None, is_finished: false };
        lock(&self.slots).entry(key).or_insert_with(new).content.clone()
    }

    async fn download(&self, content: Arc<OnceCell<Loaded>>, place: Place) -> Result<Arc<Batches>, RemoteError> {
        let download = || async {
            let memory = self.room(place.chunk.bytes as usize).await;
            let batches = Arc::new(self.index.objects.chunk(place).await?);
            Ok(Loaded { batches, at: self.runtime.monotonic(), _memory: memory })
        };
        content.get_or_try_init(download).await.map(|loaded| loaded.batches.clone())
    }

    async fn room(&self, bytes: usize) -> Option<MemoryPermit> {
        let mut taken = pin!(self.memory.take(bytes));
        loop {
            if let Some(permit) = taken.as_mut().now_or_never() {
                return permit;
            }
            if !self.drop_one()
                && let Ok(permit) = self.runtime.timeout(ROOM_EVERY, &mut taken).await
            {
                return permit;
            }
        }
    }

    /// Drops the chunk that is least likely to be read. Returns whether there was one.
    fn drop_one(&self) -> bool {
        let (now, mut slots) = (self.runtime.monotonic(), lock(&self.slots));
        let candidates = slots.iter().filter_map(|(key, slot)| {
            let loaded = slot.content.get().filter(|loaded| slot.is_finished || loaded.at + PROTECTED <= now)?;
            Some((!slot.is_finished, slot.used_at.unwrap_or(loaded.at), *key))
        });
        candidates.min().is_some_and(|(.., key)| slots.remove(&key).is_some())
    }

    /// Drops unused chunks and failed downloads.
    pub(super) fn release_idle(&self, now: Monotonic) {
        lock(&self.slots).retain(|_, slot| match slot.content.get() {
            Some(loaded) => now < slot.used_at.unwrap_or(loaded.at) + IDLE_MAX,
            None => Arc::strong_count(&slot.content) > 1,
        });
    }
}
