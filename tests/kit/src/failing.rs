//! A storage engine for tests that fails on demand.

use async_trait::async_trait;
use bytes::Bytes;
use chronik_base::ids::{LogId, Offset};
use chronik_base::pending::{Done, Started};
use chronik_base::time::Timestamp;
use chronik_base::wal::*;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// A test that fails while it holds a replacement must still end.
const HOLD_MAX: Duration = Duration::from_secs(120);

type SyncDone = Done<Result<Offset, WalError>>;

/// The operations that fail.
#[derive(Default)]
pub struct Failures {
    pub syncs: AtomicBool,
    /// With `Full`.
    pub appends: AtomicBool,
    /// Appends are refused with `Failed`, as by an engine whose process has ended while no call was waiting.
    pub is_gone: AtomicBool,
    /// `truncate_prefix` deletes the records and then fails with `Full`, as if the deletion could not be recorded.
    pub trims: AtomicBool,
    /// `meta_get`.
    pub reads_of_values: AtomicBool,
    /// `meta_put`, with `Full`.
    pub writes_of_values: AtomicBool,
    /// While this is set, it gets the syncs, as if they waited for space.
    pub held_syncs: Mutex<Option<Vec<SyncDone>>>,
    /// Each opening that may create a log, with `Full`.
    pub creations: AtomicBool,
    pub free_inodes: Mutex<Option<u64>>,
    /// Deletions of logs.
    pub deletions: AtomicBool,
    /// Reads that may include these offsets, with `Corrupt`.
    pub damaged: Mutex<Option<Range<Offset>>>,
    /// The beginning of a replacement blocks while this is set.
    pub holds_replacements: AtomicBool,
    /// The commit of a replacement succeeds, and changes nothing.
    pub loses_replacements: AtomicBool,
    /// The engine says that its logs survive the process. Those of a memory engine do, if a test keeps it.
    pub survives_process: AtomicBool,
    /// The number of further appends, syncs, truncations, replacements and writes of values. All later ones fail, as if the process had ended.
    pub writes_left: Mutex<Option<usize>>,
    /// Unless this is zero, the engine has a device of this size to itself, and can quarantine logs.
    pub device_bytes: AtomicU64,
}

impl Failures {
    /// Counts a write, and returns its failure if none was left.
    pub fn has_ended<T>(&self) -> Option<Started<Result<T, WalError>>> {
        let mut left = self.writes_left.lock().expect("the lock is not poisoned");
        let has_ended = *left == Some(0);
        *left = left.map(|left| left.saturating_sub(1));
        has_ended.then(|| Started::Now(Err(WalError::Failed(Cause::new("the process has ended")))))
    }
}

struct Failing {
    inner: Arc<dyn Wal>,
    failures: Arc<Failures>,
}

impl Wal for Failing {
    fn state(&self) -> LogState {
        self.inner.state()
    }
    fn append(
        &self,
        run: Run,
        done: Done<Result<Appended, WalError>>,
    ) -> Result<Started<Result<Appended, WalError>>, Box<Rejected>> {
        if self.failures.appends.load(Ordering::Relaxed) {
            return Err(Box::new(Rejected { why: Refused::Full, run }));
        }
        if self.failures.is_gone.load(Ordering::Relaxed) {
            return Err(Box::new(Rejected { why: Refused::Failed, run }));
        }
        self.failures.has_ended().map_or_else(|| self.inner.append(run, done), Ok)
    }
    fn write_queued(&self) {
        self.inner.write_queued();
    }
    fn sync(&self, upto: Offset, done: Done<Result<Offset, WalError>>) -> Started<Result<Offset, WalError>> {
        if self.failures.syncs.load(Ordering::Relaxed) {
            return Started::Now(Err(WalError::Failed(Cause::new("the disk is on fire"))));
        }
        if let Some(held) = &mut *self.failures.held_syncs.lock().expect("the lock is not poisoned") {
            held.push(done);
            return Started::Later;
        }
        self.failures.has_ended().unwrap_or_else(|| self.inner.sync(upto, done))
    }
    fn read(&self, range: ReadRange, done: Done<Result<Chunk, WalError>>) -> Started<Result<Chunk, WalError>> {
        let upto = if range.max_bytes == 0 { range.from + 1 } else { range.upto };
        if self
            .failures
            .damaged
            .lock()
            .expect("the lock is not poisoned")
            .as_ref()
            .is_some_and(|it| it.start < upto && range.from < it.end)
        {
            return Started::Now(Err(WalError::Corrupt { offset: range.from }));
        }
        self.inner.read(range, done)
    }
    fn truncate_suffix(&self, from: Offset, done: Done<Result<(), WalError>>) -> Started<Result<(), WalError>> {
        self.failures.has_ended().unwrap_or_else(|| self.inner.truncate_suffix(from, done))
    }
    fn truncate_prefix(&self, upto: Offset, done: Done<Result<(), WalError>>) -> Started<Result<(), WalError>> {
        match self.failures.has_ended().unwrap_or_else(|| self.inner.truncate_prefix(upto, done)) {
            Started::Now(Ok(())) if self.failures.trims.load(Ordering::Relaxed) => Started::Now(Err(WalError::Full)),
            started => started,
        }
    }
    fn reset(&self, start: Offset, done: Done<Result<(), WalError>>) -> Started<Result<(), WalError>> {
        self.failures.has_ended().unwrap_or_else(|| self.inner.reset(start, done))
    }
    fn offset_for_timestamp(
        &self,
        time: Timestamp,
        done: Done<Result<Option<Offset>, WalError>>,
    ) -> Started<Result<Option<Offset>, WalError>> {
        self.inner.offset_for_timestamp(time, done)
    }
    fn meta_put(
        &self,
        entries: Vec<(String, Option<Bytes>)>,
        done: Done<Result<(), WalError>>,
    ) -> Started<Result<(), WalError>> {
        if self.failures.writes_of_values.load(Ordering::Relaxed) {
            return Started::Now(Err(WalError::Full));
        }
        self.failures.has_ended().unwrap_or_else(|| self.inner.meta_put(entries, done))
    }
    fn meta_get(
        &self,
        key: &str,
        done: Done<Result<Option<Bytes>, WalError>>,
    ) -> Started<Result<Option<Bytes>, WalError>> {
        if self.failures.reads_of_values.load(Ordering::Relaxed) {
            return Started::Now(Err(WalError::Io(Cause::new("the disk is on fire"))));
        }
        self.inner.meta_get(key, done)
    }
    fn segmented(&self) -> Option<&dyn Segmented> {
        self.inner.segmented().map(|_| self as &dyn Segmented)
    }
    fn close(&self, done: Done<Result<(), WalError>>) -> Started<Result<(), WalError>> {
        self.inner.close(done)
    }
}

impl Failing {
    fn inner_segments(&self) -> &dyn Segmented {
        self.inner.segmented().expect("the log has returned its segments before")
    }
}

impl Segmented for Failing {
    fn segments(&self) -> Vec<SegmentInfo> {
        self.inner_segments().segments()
    }
    fn times(&self, base: Offset) -> SegmentTimes {
        self.inner_segments().times(base)
    }
    fn roll(&self) {
        self.inner_segments().roll();
    }
    fn set_segment_bytes(&self, segment_bytes: u64) {
        self.inner_segments().set_segment_bytes(segment_bytes);
    }
    fn set_syncs_each_append(&self, syncs: bool) {
        self.inner_segments().set_syncs_each_append(syncs);
    }
    fn allow_format(&self, format: i16) {
        self.inner_segments().allow_format(format);
    }
    fn start_of_last(&self, bytes: u64) -> Option<Offset> {
        self.inner_segments().start_of_last(bytes)
    }
    fn replace(&self, range: Range<Offset>) -> Result<Box<dyn Replacement>, WalError> {
        let began = Instant::now();
        while self.failures.holds_replacements.load(Ordering::Relaxed) && began.elapsed() < HOLD_MAX {
            std::thread::sleep(Duration::from_millis(5));
        }
        let inner = self.inner_segments().replace(range)?;
        Ok(Box::new(FailingReplacement { inner, failures: self.failures.clone() }))
    }
    fn sealed_file(&self, from: Offset) -> Option<Box<dyn SealedFile>> {
        self.inner_segments().sealed_file(from)
    }
    fn repairable(&self) -> Option<Arc<dyn repair::Repairable>> {
        self.inner_segments().repairable()
    }
    fn receives_files(&self) -> bool {
        self.inner_segments().receives_files()
    }
    fn receive_file(&self, file: FileInfo) -> Result<Box<dyn IncomingFile>, WalError> {
        self.inner_segments().receive_file(file)
    }
}

struct FailingReplacement {
    inner: Box<dyn Replacement>,
    failures: Arc<Failures>,
}

impl Replacement for FailingReplacement {
    fn append(&mut self, run: Run) -> Result<(), WalError> {
        self.inner.append(run)
    }
    fn commit(self: Box<Self>) -> Result<(), WalError> {
        // It stays locked, so that the last write has ended when a test sees that none is left.
        let mut left = self.failures.writes_left.lock().expect("the lock is not poisoned");
        if *left == Some(0) {
            return Err(WalError::Failed(Cause::new("the process has ended")));
        }
        *left = left.map(|left| left - 1);
        if self.failures.loses_replacements.load(Ordering::Relaxed) { Ok(()) } else { self.inner.commit() }
    }
}

pub struct FailingEngine {
    inner: Arc<dyn WalEngine>,
    pub failures: Arc<Failures>,
}

impl FailingEngine {
    pub fn new(inner: Arc<dyn WalEngine>) -> Self {
        Self::with(inner, Arc::default())
    }

    /// An engine that fails together with others.
    pub fn with(inner: Arc<dyn WalEngine>, failures: Arc<Failures>) -> Self {
        Self { inner, failures }
    }
}

#[async_trait]
impl WalEngine for FailingEngine {
    fn capabilities(&self) -> Capabilities {
        let mut capabilities = self.inner.capabilities();
        if self.failures.survives_process.load(Ordering::Relaxed) {
            capabilities.survives = Survives::Process;
        }
        capabilities
    }
    fn replaces_segments(&self) -> bool {
        self.inner.replaces_segments()
    }
    async fn open(&self, id: LogId, options: OpenOptions) -> Result<Arc<dyn Wal>, EngineError> {
        if options.mode != OpenMode::Existing && self.failures.creations.load(Ordering::Relaxed) {
            return Err(EngineError::Full);
        }
        let inner = self.inner.open(id, options).await?;
        Ok(Arc::new(Failing { inner, failures: self.failures.clone() }))
    }
    async fn list(&self) -> Result<Vec<LogId>, EngineError> {
        self.inner.list().await
    }
    async fn delete(&self, id: LogId) -> Result<(), EngineError> {
        if self.failures.deletions.load(Ordering::Relaxed) {
            return Err(EngineError::Full);
        }
        self.inner.delete(id).await
    }
    async fn delete_moved(&self, id: LogId) -> Result<(), EngineError> {
        if self.failures.deletions.load(Ordering::Relaxed) {
            return Err(EngineError::Full);
        }
        self.inner.delete_moved(id).await
    }
    async fn set_aside(&self, id: LogId) -> Result<(), EngineError> {
        match self.failures.device_bytes.load(Ordering::Relaxed) {
            0 => Err(EngineError::CannotSetAside),
            _ => self.inner.set_aside(id).await,
        }
    }
    fn quarantine(&self) -> Option<&dyn chronik_base::wal::quarantine::QuarantineStore> {
        self.inner.quarantine().filter(|_| self.failures.device_bytes.load(Ordering::Relaxed) > 0)
    }
    fn usage(&self) -> Usage {
        let usage = self.inner.usage();
        match self.failures.device_bytes.load(Ordering::Relaxed) {
            0 => usage,
            total => {
                let free = total.saturating_sub(usage.bytes);
                Usage { device_total_bytes: Some(total), device_free_bytes: Some(free), ..usage }
            }
        }
    }
    fn free_inodes(&self) -> Option<u64> {
        self.failures.free_inodes.lock().expect("the lock is not poisoned").or_else(|| self.inner.free_inodes())
    }
    fn abandon(&self) {
        self.inner.abandon();
    }
    async fn close(&self) -> Result<(), EngineError> {
        self.inner.close().await
    }
}
