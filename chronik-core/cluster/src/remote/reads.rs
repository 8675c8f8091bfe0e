//! Reads uploaded records for clients.
//!
//! **A fetch never waits for the store.** [`Reads::try_read`] returns what is in memory. Otherwise it starts a download, which
//! outlives the request and wakes the partition's fetches at its end. So other partitions of the request are not delayed, and a
//! consumer makes progress however slow the store is.
//!
//! **Memory.** The module `chunks` decides which downloads begin and which chunks stay. Downloads get their memory in the order
//! of their requests.

pub use super::chunks::ReaderId;

use super::chunks::{Chunks, Content, Key, Purpose};
use super::health::{Activity, Health};
use super::index::Index;
use super::objects::{FilePosition, REQUESTS_MAX};
use super::{PAUSE, RemoteError};
use chronik_core::ids::{LogId, Offset};
use chronik_core::metadata::remote::Head;
use chronik_core::partition::transactions::AbortedTransaction;
use chronik_core::remote::manifest::Manifest;
use chronik_core::remote::object::Batches;
use chronik_core::remote::replace::Deletion;
use chronik_core::time::{Monotonic, Timestamp};
use chronik_core::wal::{Chunk, ReadRange};
use chronik_replicas::partitions::Partition;
use chronik_runtime::memory_budget::{BUDGET_UNIT_BYTES, MemoryBudget, MemoryPermit};
use chronik_runtime::{Runtime, lock};
use futures_util::FutureExt;
use std::collections::BTreeMap;
use std::ops::Range;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;
use tokio::sync::{Semaphore, oneshot};

/// The searches of a node at the same time. Each has one request under way.
pub const SEARCHES_MAX: usize = REQUESTS_MAX;
/// The most chunks that are downloaded ahead in a partition. More small ones would only wait for their requests.
const AHEAD_MAX: usize = REQUESTS_MAX;
/// How often a download that waits for memory looks for a chunk to drop.
const MEMORY_CHECK_EVERY: Duration = Duration::from_millis(20);
/// The most tasks that look for chunks or download them. Further readers get no records, and fetch again.
const TASKS_MAX: usize = 1_024;

struct Loaded {
    batches: Arc<Batches>,
    _memory: Option<MemoryPermit>,
}

/// What a task does at an offset of a partition.
#[derive(Clone, Copy)]
enum Task {
    Download {
        reader: ReaderId,
        purpose: Purpose,
    },
    /// Starts the downloads of this many bytes.
    Ahead {
        reader: ReaderId,
        bytes: usize,
    },
    Manifest,
}

/// One task of each kind runs at an offset, for all readers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Download,
    Ahead,
    Manifest,
}

/// A connection that reads uploaded records. It gives up its chunks when it is dropped.
#[derive(Debug)]
pub struct Reader {
    reads: Weak<Reads>,
    pub id: ReaderId,
}

impl Drop for Reader {
    fn drop(&mut self) {
        if let Some(reads) = self.reads.upgrade() {
            lock(&reads.chunks).close(self.id);
            lock(&reads.refused).remove(&self.id);
        }
    }
}

/// The chunks of all partitions that clients read.
pub struct Reads {
    index: Arc<Index>,
    health: Arc<Health>,
    runtime: Runtime,
    memory: MemoryBudget,
    chunks: Mutex<Chunks<Loaded>>,
    /// Each with its failure, until a client has got that. It is locked before `chunks`.
    tasks: Mutex<BTreeMap<(LogId, Offset, Kind), Option<RemoteError>>>,
    /// A partition of each reader that was refused a download in this second. No task would wake its fetch.
    refused: Mutex<BTreeMap<ReaderId, Arc<Partition>>>,
    searches: Semaphore,
    next_reader: AtomicU64,
}

impl Reads {
    pub(super) fn new(index: Arc<Index>, health: Arc<Health>, memory_bytes: usize) -> Arc<Self> {
        Arc::new(Self {
            runtime: index.objects.runtime.clone(),
            index,
            health,
            memory: MemoryBudget::new(memory_bytes),
            chunks: Mutex::new(Chunks::new(memory_bytes)),
            tasks: Mutex::default(),
            refused: Mutex::default(),
            searches: Semaphore::new(SEARCHES_MAX),
            next_reader: AtomicU64::new(1),
        })
    }

    pub fn reader(self: &Arc<Self>) -> Reader {
        Reader { reads: Arc::downgrade(self), id: ReaderId(self.next_reader.fetch_add(1, Ordering::Relaxed)) }
    }

    /// Returns batches with the aborted transactions in them, or `None` while they are being downloaded. Each failed download
    /// is reported once, so that clients do not retry without a pause. All callers have one share of the memory together.
    pub fn try_read(
        self: &Arc<Self>,
        partition: &Arc<Partition>,
        head: &Head,
        range: ReadRange,
    ) -> Result<Option<(Chunk, Vec<AbortedTransaction>)>, RemoteError> {
        self.try_read_for(ReaderId::default(), partition, head, range)
    }

    /// Like [`Reads::try_read`], within the share of this reader.
    pub fn try_read_for(
        self: &Arc<Self>,
        reader: ReaderId,
        partition: &Arc<Partition>,
        head: &Head,
        range: ReadRange,
    ) -> Result<Option<(Chunk, Vec<AbortedTransaction>)>, RemoteError> {
        let now = self.runtime.monotonic();
        let found = lock(&self.chunks).ask(reader, (partition.id(), head.generation, range.from), now);
        let purpose = if found.is_some() { Purpose::KnownChunk } else { Purpose::NewChunk };
        let Some((key, batches)) = found.and_then(|(key, content)| Some((key, content.get()?.batches.clone()))) else {
            if !self.start(partition, head, range.from, Task::Download { reader, purpose })? {
                lock(&self.refused).entry(reader).or_insert_with(|| partition.clone());
            }
            return Ok(None);
        };
        let (chunk, aborted) = batches.read(range);
        let bytes = lock(&self.chunks).took(reader, key, chunk.next_offset, chunk.bytes.len(), now);
        let (.., end) = key;
        if bytes > 0 && end < only_uploaded_below(partition, head) {
            let _is_reported_when_needed = self.start(partition, head, end, Task::Ahead { reader, bytes });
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
            None => self.start(partition, head, Offset::ZERO, Task::Manifest).map(|_| None),
            known => Ok(known),
        }
    }

    /// Starts a task, unless it runs or has just failed. Returns false if a bound does not allow it.
    fn start(
        self: &Arc<Self>,
        partition: &Arc<Partition>,
        head: &Head,
        from: Offset,
        task: Task,
    ) -> Result<bool, RemoteError> {
        let (kind, of_reader) = match task {
            Task::Download { reader, purpose } => (Kind::Download, Some((reader, purpose))),
            Task::Ahead { reader, .. } => (Kind::Ahead, Some((reader, Purpose::Ahead))),
            Task::Manifest => (Kind::Manifest, None),
        };
        let (log, mut tasks) = (partition.id(), lock(&self.tasks));
        if let Some(failure) = tasks.get_mut(&(log, from, kind)) {
            return failure.take().map_or(Ok(true), Err);
        }
        if tasks.len() >= TASKS_MAX
            || of_reader.is_some_and(|(reader, purpose)| !lock(&self.chunks).begin_task(reader, purpose))
        {
            return Ok(false);
        }
        tasks.insert((log, from, kind), None);
        let (reads, partition, head) = (self.clone(), partition.clone(), *head);
        self.runtime.spawn(async move {
            let outcome = match task {
                Task::Download { reader, .. } => {
                    reads.find(Some(reader), log, &head, from, None).await.map(|found| found.is_some())
                }
                Task::Ahead { reader, bytes } => {
                    let offsets = from..only_uploaded_below(&partition, &head);
                    reads.ahead(reader, log, &head, offsets, bytes).await.map(|()| false)
                }
                Task::Manifest => reads.index.manifest(log, &head).await.map(|_| false),
            };
            // A download that found no budget says nothing about the store.
            if kind == Kind::Download && outcome != Ok(false) && !partition.is_closed() {
                let mut deletion = None;
                if outcome.as_ref().is_err_and(RemoteError::is_loss)
                    && let Some(lost) = reads.index.offsets_of_object(log, &head, from).await
                {
                    deletion = Deletion::of(&lost, partition.status().log_start, partition.log_state().start);
                }
                reads.health.record_with(Activity::Read, Some((log, partition.topic())), &outcome, deletion);
                if outcome.is_err() {
                    reads.health.record_read_at(log, from);
                }
            }
            if let Err(why) = outcome {
                lock(&reads.tasks).insert((log, from, kind), Some(why));
                partition.wake_watchers();
                reads.runtime.sleep(PAUSE).await;
            }
            if let Some((reader, _)) = of_reader {
                lock(&reads.chunks).end_task(reader);
            }
            lock(&reads.tasks).remove(&(log, from, kind));
            // A fetch that is woken by its own read-ahead would start the next one.
            if kind != Kind::Ahead {
                partition.wake_watchers();
            }
        });
        Ok(true)
    }

    /// Waits for the first chunk that ends above `from`, and has a timestamp of at least `time` if that is given.
    pub async fn read(
        self: &Arc<Self>,
        log: LogId,
        head: Head,
        from: Offset,
        time: Option<Timestamp>,
    ) -> Result<Option<Arc<Batches>>, RemoteError> {
        self.search(log, head, from, time, |batches| batches).await
    }

    /// Like [`Reads::read`], and returns what `look` finds in the chunk. So a caller that does not run holds no chunk.
    /// If the caller gives up, a search that has begun continues for its next attempt, and one that waits for a permit
    /// ends.
    pub async fn search<T: Send + 'static>(
        self: &Arc<Self>,
        log: LogId,
        head: Head,
        from: Offset,
        time: Option<Timestamp>,
        look: impl FnOnce(Arc<Batches>) -> T + Send + 'static,
    ) -> Result<Option<T>, RemoteError> {
        let (mut sender, receiver) = oneshot::channel();
        let reads = self.clone();
        // A task of its own, since others may wait for its permit or its chunk: a connection does not always run its
        // requests.
        self.runtime.spawn(async move {
            let _permit = tokio::select! {
                biased;
                () = sender.closed() => return,
                permit = reads.searches.acquire() => permit,
            };
            let found = reads.find(None, log, &head, from, time).await;
            let _caller_may_have_left = sender.send(found.map(|found| found.map(look)));
        });
        receiver.await.unwrap_or(Err(RemoteError::Outdated))
    }

    /// `None` if there is no such chunk, or it does not fit into the reader's share.
    async fn find(
        &self,
        reader: Option<ReaderId>,
        log: LogId,
        head: &Head,
        from: Offset,
        time: Option<Timestamp>,
    ) -> Result<Option<Arc<Batches>>, RemoteError> {
        let Some(position) = self.index.find(log, head, from, time).await? else { return Ok(None) };
        let key = (log, head.generation, position.chunk.end);
        let Some((content, _)) = self.admit(reader, key, &position) else { return Ok(None) };
        self.download(key, content, position).await.map(Some)
    }

    /// Starts the downloads of the first chunks in `offsets` that have these bytes together.
    async fn ahead(
        self: &Arc<Self>,
        reader: ReaderId,
        log: LogId,
        head: &Head,
        offsets: Range<Offset>,
        bytes: usize,
    ) -> Result<(), RemoteError> {
        for position in self.index.first_chunks(log, head, offsets, bytes as u64, AHEAD_MAX).await? {
            let key = (log, head.generation, position.chunk.end);
            let Some((content, is_new)) = self.admit(Some(reader), key, &position) else { break };
            if is_new {
                let reads = self.clone();
                self.runtime.spawn(async move { drop(reads.download(key, content, position).await) });
            }
        }
        Ok(())
    }

    fn admit(&self, reader: Option<ReaderId>, key: Key, position: &FilePosition) -> Option<(Content<Loaded>, bool)> {
        lock(&self.chunks).admit(reader, key, position.chunk.base, memory_of(position))
    }

    async fn download(
        &self,
        key: Key,
        content: Content<Loaded>,
        position: FilePosition,
    ) -> Result<Arc<Batches>, RemoteError> {
        let download = || async {
            let memory = self.take_memory(memory_of(&position)).await;
            let batches = Arc::new(self.index.objects.chunk(position).await?);
            lock(&self.chunks).loaded(key, self.runtime.monotonic());
            Ok(Loaded { batches, _memory: memory })
        };
        content.get_or_try_init(download).await.map(|loaded| loaded.batches.clone())
    }

    async fn take_memory(&self, bytes: usize) -> Option<MemoryPermit> {
        let mut taken = pin!(self.memory.take(bytes));
        loop {
            if let Some(permit) = taken.as_mut().now_or_never() {
                return permit;
            }
            let has_dropped = lock(&self.chunks).drop_one(bytes, self.runtime.monotonic());
            if !has_dropped && let Ok(permit) = self.runtime.timeout(MEMORY_CHECK_EVERY, &mut taken).await {
                return permit;
            }
        }
    }

    /// Drops unused chunks and failed downloads, and lets the fetches that were refused a download ask again.
    pub(super) fn release_idle(&self, now: Monotonic) {
        let refused = std::mem::take(&mut *lock(&self.refused));
        lock(&self.chunks).tick(refused.keys().copied(), now);
        refused.values().for_each(|partition| partition.wake_watchers());
    }
}

/// What a chunk takes from the budget.
fn memory_of(position: &FilePosition) -> usize {
    (position.chunk.bytes as usize).next_multiple_of(BUDGET_UNIT_BYTES)
}

/// From this offset on, readers get their records from the local log.
fn only_uploaded_below(partition: &Partition, head: &Head) -> Offset {
    head.end.min(partition.log_state().start)
}
