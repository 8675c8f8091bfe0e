//! Runs the simulated brokers on another storage engine for records, to test it in a cluster.
//!
//! The engine keeps its data in real files or in memory, and may have threads. To make runs repeatable, the simulation
//! waits for every call in real time, and reports its completion after a simulated delay. The ends of a log that others
//! see change only with these completions. Appends and syncs are waited for when that delay ends, so they overlap with later
//! calls. All other calls are waited for at once, because a later call could change their results.
//!
//! **Limits.** The files are not simulated, so there are no power failures and no disk errors. When a process is killed, the
//! engine is closed before it is started again. `chronik plugin check` kills real processes.

use crate::rt::Lanes;
use async_trait::async_trait;
use bytes::Bytes;
use chronik_core::ids::{LogId, Offset};
use chronik_core::pending::{Done, Inbox, Started};
use chronik_core::time::Timestamp;
use chronik_core::wal::{
    Appended, Capabilities, Chunk, EngineError, LogState, OpenOptions, ReadRange, Rejected, Run, Segmented, Survives,
    Usage, Wal, WalEngine, WalError,
};
use chronik_plugin_host::{PluginEngine, PluginOptions};
use chronik_runtime::lock;
use chronik_storage_memory::MemoryEngine;
use chronik_storage_segment::threads::{Lane, Threads};
use futures::executor::block_on;
use std::error::Error;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tempfile::TempDir;

/// Real time in which an engine must complete a call.
const COMPLETES_WITHIN: Duration = Duration::from_secs(60);
/// The size limit of the built-in engine that keeps logs in memory.
const MEMORY_BYTES: u64 = 1 << 30;

type Start = dyn Fn(&Path) -> Result<Arc<dyn WalEngine>, Box<dyn Error>> + Send + Sync;

/// A storage engine to test.
#[derive(Clone)]
pub struct OwnEngine {
    name: String,
    /// See [`OwnEngine::arguments`].
    arguments: Vec<String>,
    start: Arc<Start>,
    capabilities: Capabilities,
    replaces_segments: bool,
}

impl fmt::Debug for OwnEngine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

impl OwnEngine {
    /// `start` opens the engine on a directory, which is empty at first. It is called for each node, and again when the
    /// node's process restarts.
    pub fn new(
        name: impl Into<String>,
        start: impl Fn(&Path) -> Result<Arc<dyn WalEngine>, Box<dyn Error>> + Send + Sync + 'static,
    ) -> Result<Self, Box<dyn Error>> {
        let directory = TempDir::new()?;
        let engine = start(directory.path())?;
        let (capabilities, replaces_segments) = (engine.capabilities(), engine.replaces_segments());
        block_on(engine.close())?;
        Ok(Self { name: name.into(), arguments: Vec::new(), start: Arc::new(start), capabilities, replaces_segments })
    }

    /// `memory`, or the path of a plug-in with its options as JSON.
    pub fn named(name: &str, options: Option<String>) -> Result<Self, Box<dyn Error>> {
        let mut arguments = vec!["--engine".to_owned(), name.to_owned()];
        arguments.extend(options.iter().flat_map(|options| ["--engine-options".to_owned(), options.clone()]));
        let engine = if name == "memory" {
            Self::new(name, |_| Ok(Arc::new(MemoryEngine::new(MEMORY_BYTES))))
        } else {
            let path = std::path::absolute(PathBuf::from(name))?;
            Self::new(name, move |directory| {
                let options = options.clone().unwrap_or_else(|| "{}".to_owned());
                let options = PluginOptions { options, ..PluginOptions::new(path.clone(), directory.to_owned()) };
                Ok(Arc::new(PluginEngine::start(options)?))
            })
        };
        Ok(Self { arguments, ..engine? })
    }

    /// The command-line arguments that choose this engine. None for one that a program passes itself.
    pub fn arguments(&self) -> &[String] {
        &self.arguments
    }

    pub fn survives(&self) -> Survives {
        self.capabilities.survives
    }

    pub fn replaces_segments(&self) -> bool {
        self.replaces_segments
    }

    /// An empty directory for a node.
    pub fn directory(&self) -> Result<EngineDirectory, Box<dyn Error>> {
        Ok(EngineDirectory { engine: self.clone(), directory: Arc::new(TempDir::new()?), running: Arc::default() })
    }
}

/// The data of one node.
#[derive(Clone)]
pub struct EngineDirectory {
    engine: OwnEngine,
    directory: Arc<TempDir>,
    running: Arc<Mutex<Option<Arc<dyn WalEngine>>>>,
}

impl fmt::Debug for EngineDirectory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.directory, f)
    }
}

impl EngineDirectory {
    /// Starts the engine for a process, after the previous process's engine was closed.
    pub fn start(&self, lanes: Arc<Lanes>) -> Result<Arc<dyn WalEngine>, Box<dyn Error>> {
        let mut running = lock(&self.running);
        if let Some(previous) = running.take() {
            block_on(previous.close())?;
        }
        let inner = (self.engine.start)(self.directory.path())?;
        *running = Some(inner.clone());
        Ok(Arc::new(WaitedEngine { inner, lanes }))
    }
}

impl Drop for EngineDirectory {
    fn drop(&mut self) {
        // The last one closes the engine before the directory is removed.
        if Arc::strong_count(&self.running) == 1
            && let Some(running) = lock(&self.running).take()
        {
            let _nothing_is_needed_any_more = block_on(running.close());
        }
    }
}

/// An engine whose lifecycle calls have completed when they return.
struct WaitedEngine {
    inner: Arc<dyn WalEngine>,
    lanes: Arc<Lanes>,
}

#[async_trait]
impl WalEngine for WaitedEngine {
    fn capabilities(&self) -> Capabilities {
        self.inner.capabilities()
    }

    fn replaces_segments(&self) -> bool {
        self.inner.replaces_segments()
    }

    async fn open(&self, id: LogId, options: OpenOptions) -> Result<Arc<dyn Wal>, EngineError> {
        let inner = block_on(self.inner.open(id, options))?;
        let LogState { written_end, durable_end, .. } = inner.state();
        let ends = Arc::new(Mutex::new(Ends { written: written_end, durable: durable_end, truncations: 0 }));
        Ok(Arc::new(WaitedLog { inner, lanes: self.lanes.clone(), ends }))
    }

    async fn list(&self) -> Result<Vec<LogId>, EngineError> {
        block_on(self.inner.list())
    }

    async fn delete(&self, id: LogId) -> Result<(), EngineError> {
        block_on(self.inner.delete(id))
    }

    async fn set_aside(&self, id: LogId) -> Result<(), EngineError> {
        block_on(self.inner.set_aside(id))
    }

    /// Not passed on, since it may change at any time.
    fn usage(&self) -> Usage {
        Usage::default()
    }

    async fn close(&self) -> Result<(), EngineError> {
        block_on(self.inner.close())
    }
}

/// The ends that were reported so far.
#[derive(Clone, Copy)]
struct Ends {
    written: Offset,
    durable: Offset,
    /// Counts the calls of `truncate_suffix` and `reset`.
    truncations: u64,
}

impl Ends {
    /// The end that an append or a sync has reached, if it began at these ends. The engine's threads decide how much more
    /// they have done, and whether a later truncation has lowered the result. So neither counts.
    fn reached(&self, before: &Ends, requested: Offset, reported: Offset) -> Offset {
        if self.truncations == before.truncations { requested.min(reported) } else { requested }
    }
}

/// A log whose calls complete at simulated times.
struct WaitedLog {
    inner: Arc<dyn Wal>,
    lanes: Arc<Lanes>,
    ends: Arc<Mutex<Ends>>,
}

/// Waits for the result of a call in real time.
struct Slot<T> {
    outcome: Mutex<Option<T>>,
    is_there: Condvar,
}

impl<T: Send> Inbox<T> for Slot<T> {
    fn deliver(&self, _: u64, outcome: T) {
        *lock(&self.outcome) = Some(outcome);
        self.is_there.notify_all();
    }
}

impl<T> Slot<T> {
    fn new() -> Arc<Self> {
        Arc::new(Self { outcome: Mutex::new(None), is_there: Condvar::new() })
    }

    fn wait(&self) -> T {
        let outcome: MutexGuard<'_, Option<T>> = lock(&self.outcome);
        let waited = self.is_there.wait_timeout_while(outcome, COMPLETES_WITHIN, |outcome| outcome.is_none());
        let (mut outcome, _) = waited.unwrap_or_else(PoisonError::into_inner);
        outcome.take().unwrap_or_else(|| panic!("the engine has not completed a call within {COMPLETES_WITHIN:?}"))
    }
}

impl WaitedLog {
    /// Makes a call and waits for its result. Completes `done` at a simulated time.
    fn wait_for<T: Send + 'static>(
        &self,
        lane: Lane,
        done: Done<T>,
        call: impl FnOnce(Done<T>) -> Started<T>,
    ) -> Started<T> {
        let slot = Slot::<T>::new();
        let outcome = match call(Done::new(slot.clone(), 0)) {
            Started::Now(outcome) => outcome,
            Started::Later => {
                self.inner.write_queued();
                slot.wait()
            }
        };
        self.lanes.run(lane, Box::new(move || done.complete(outcome)));
        Started::Later
    }

    /// Completes `done` at a simulated time, even if the result is there at once: whether it is may depend on the engine's
    /// threads. `note` learns the result at the same time, and may change it.
    fn complete<T: Send + 'static>(
        &self,
        lane: Lane,
        slot: Arc<Slot<T>>,
        started: Started<T>,
        done: Done<T>,
        record: impl FnOnce(&mut Ends, &mut T) + Send + 'static,
    ) -> Started<T> {
        if let Started::Now(outcome) = started {
            slot.deliver(0, outcome);
        }
        let (log, ends) = (self.inner.clone(), self.ends.clone());
        let complete = move || {
            log.write_queued();
            let mut outcome = slot.wait();
            record(&mut lock(&ends), &mut outcome);
            done.complete(outcome);
        };
        self.lanes.run(lane, Box::new(complete));
        Started::Later
    }

    /// The log was truncated: what was written or synced above is gone.
    fn now_ends_at(&self, end: Offset) {
        let mut ends = lock(&self.ends);
        ends.written = ends.written.min(end);
        ends.durable = ends.durable.min(end);
        ends.truncations += 1;
    }
}

impl Wal for WaitedLog {
    fn state(&self) -> LogState {
        let (state, ends) = (self.inner.state(), *lock(&self.ends));
        let written_end = ends.written.clamp(state.start, state.end);
        LogState { written_end, durable_end: ends.durable.clamp(state.start, written_end), ..state }
    }

    fn append(
        &self,
        run: Run,
        done: Done<Result<Appended, WalError>>,
    ) -> Result<Started<Result<Appended, WalError>>, Box<Rejected>> {
        let (slot, next_offset) = (Slot::new(), run.next_offset);
        let before = *lock(&self.ends);
        // Dropping the last reference returns a request's memory, and may wake a task. The engine's threads must not do that.
        let bytes = run.bytes.clone();
        let started = self.inner.append(run, Done::new(slot.clone(), 0))?;
        Ok(self.complete(Lane::Work, slot, started, done, move |ends, outcome| {
            drop(bytes);
            if let Ok(Appended { written_end }) = outcome {
                ends.written = ends.written.max(ends.reached(&before, next_offset, *written_end));
                *written_end = ends.written;
            }
        }))
    }

    fn write_queued(&self) {
        self.inner.write_queued();
    }

    fn sync(&self, upto: Offset, done: Done<Result<Offset, WalError>>) -> Started<Result<Offset, WalError>> {
        let requested = upto.min(self.inner.state().end);
        let before = *lock(&self.ends);
        let slot = Slot::<Result<Offset, WalError>>::new();
        let started = self.inner.sync(upto, Done::new(slot.clone(), 0));
        self.complete(Lane::Sync, slot, started, done, move |ends, outcome| {
            if let Ok(durable) = outcome {
                ends.durable = ends.durable.max(ends.reached(&before, requested, *durable));
                ends.written = ends.written.max(ends.durable);
                *durable = ends.durable;
            }
        })
    }

    fn read(&self, range: ReadRange, done: Done<Result<Chunk, WalError>>) -> Started<Result<Chunk, WalError>> {
        self.wait_for(Lane::Read, done, |done| self.inner.read(range, done))
    }

    fn truncate_suffix(&self, from: Offset, done: Done<Result<(), WalError>>) -> Started<Result<(), WalError>> {
        let started = self.wait_for(Lane::Work, done, |done| self.inner.truncate_suffix(from, done));
        self.now_ends_at(from);
        started
    }

    fn truncate_prefix(&self, upto: Offset, done: Done<Result<(), WalError>>) -> Started<Result<(), WalError>> {
        self.wait_for(Lane::Work, done, |done| self.inner.truncate_prefix(upto, done))
    }

    fn reset(&self, start: Offset, done: Done<Result<(), WalError>>) -> Started<Result<(), WalError>> {
        let started = self.wait_for(Lane::Work, done, |done| self.inner.reset(start, done));
        let mut ends = lock(&self.ends);
        *ends = Ends { written: start, durable: start, truncations: ends.truncations + 1 };
        started
    }

    fn offset_for_timestamp(
        &self,
        time: Timestamp,
        done: Done<Result<Option<Offset>, WalError>>,
    ) -> Started<Result<Option<Offset>, WalError>> {
        self.wait_for(Lane::Read, done, |done| self.inner.offset_for_timestamp(time, done))
    }

    fn offset_for_timestamp_from(
        &self,
        from: Offset,
        time: Timestamp,
        done: Done<Result<Option<Offset>, WalError>>,
    ) -> Started<Result<Option<Offset>, WalError>> {
        self.wait_for(Lane::Read, done, |done| self.inner.offset_for_timestamp_from(from, time, done))
    }

    fn meta_put(
        &self,
        entries: Vec<(String, Option<Bytes>)>,
        done: Done<Result<(), WalError>>,
    ) -> Started<Result<(), WalError>> {
        self.wait_for(Lane::Work, done, |done| self.inner.meta_put(entries, done))
    }

    fn meta_get(
        &self,
        key: &str,
        done: Done<Result<Option<Bytes>, WalError>>,
    ) -> Started<Result<Option<Bytes>, WalError>> {
        self.wait_for(Lane::Read, done, |done| self.inner.meta_get(key, done))
    }

    fn segmented(&self) -> Option<&dyn Segmented> {
        self.inner.segmented()
    }

    fn close(&self, done: Done<Result<(), WalError>>) -> Started<Result<(), WalError>> {
        self.wait_for(Lane::Work, done, |done| self.inner.close(done))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reached_end_does_not_depend_on_the_threads_of_the_engine() {
        let before = Ends { written: Offset(5), durable: Offset(5), truncations: 0 };
        assert_eq!(before.reached(&before, Offset(10), Offset(12)), Offset(10));
        assert_eq!(before.reached(&before, Offset(10), Offset(8)), Offset(8), "an engine that does too little is seen");
        let truncated = Ends { truncations: 1, ..before };
        for reported in [Offset(7), Offset(10)] {
            assert_eq!(truncated.reached(&before, Offset(10), reported), Offset(10));
        }
    }
}
