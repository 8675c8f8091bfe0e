//! Tests the interface without loading a library: the plug-in is part of this program, built with the SDK on top of the
//! engine in memory.
//!
//! This runs the whole conformance suite, and allows tools that only support Rust. Miri checks the unsafe code of both
//! sides with: `cargo +nightly miri test -p chronik-plugin-host --test linked` (see plugins/host/README.md).

use async_trait::async_trait;
use bytes::Bytes;
use chronik_base::ids::{LogId, Offset};
use chronik_base::pending::{Done, Inbox, Pending, Started};
use chronik_base::time::Timestamp;
use chronik_base::wal::{
    Appended, Capabilities, Chunk, EngineError, LogState, OpenMode, OpenOptions, ReadRange, Rejected, Run, Segmented,
    Usage, Wal, WalEngine, WalError,
};
use chronik_conformance::wal::{Directory, Log, everything, id, run_of};
use chronik_plugin_host::{HostMinor, PluginEngine, PluginOptions};
use chronik_plugin_sdk::abi::{ck_host, ck_plugin};
use chronik_plugin_sdk::{Author, Table, enter};
use chronik_storage_memory::MemoryEngine;
use futures::executor::block_on;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Sender, channel};
use std::time::{Duration, Instant};

/// More than any rule stores.
const MEMORY_BYTES: u64 = 16 << 20;

type Answer<T> = Result<T, WalError>;

struct Memory;

impl Author for Memory {
    const NAME: &'static str = "memory";
    const VERSION: &'static str = "1";
    const SEGMENTS: bool = true;
    type Engine = DelayedEngine;

    fn start(_: &Path, options: &str) -> Result<DelayedEngine, String> {
        let (complete, outcomes) = channel::<Outcome>();
        chronik_plugin_sdk::spawn("completes", move || outcomes.into_iter().for_each(|outcome| outcome()))
            .map_err(|why| why.to_string())?;
        let complete = options.contains("later").then_some(complete);
        Ok(DelayedEngine { engine: MemoryEngine::new(MEMORY_BYTES), complete, has_size: !options.contains("no size") })
    }
}

/// Completes a call.
type Outcome = Box<dyn FnOnce() + Send>;

/// The engine in memory. It completes calls immediately or, if the options say so, on another thread.
struct DelayedEngine {
    engine: MemoryEngine,
    complete: Option<Sender<Outcome>>,
    has_size: bool,
}

struct MemoryLog {
    log: Arc<dyn Wal>,
    complete: Sender<Outcome>,
    /// Whether the log is included in [`COUNTED`].
    is_counted: bool,
}

/// Logs with at least this number are counted while they exist.
const COUNTED_FROM: i32 = 200;
static COUNTED: AtomicUsize = AtomicUsize::new(0);

impl Drop for MemoryLog {
    fn drop(&mut self) {
        COUNTED.fetch_sub(usize::from(self.is_counted), Ordering::SeqCst);
    }
}

impl MemoryLog {
    fn complete_as_configured<T: Send + 'static>(
        &self,
        done: Done<T>,
        call: impl FnOnce(Done<T>) -> Started<T>,
    ) -> Started<T> {
        struct NoReceiver;
        impl<T: Send> Inbox<T> for NoReceiver {
            fn deliver(&self, _: u64, _: T) {
                unreachable!("the engine in memory completes its calls at once");
            }
        }
        let Started::Now(outcome) = call(Done::new(Arc::new(NoReceiver), 0)) else { return Started::Later };
        self.complete.send(Box::new(move || done.complete(outcome))).expect("the thread lives as long as the engine");
        Started::Later
    }
}

#[async_trait]
impl WalEngine for DelayedEngine {
    fn capabilities(&self) -> Capabilities {
        self.engine.capabilities()
    }
    async fn open(&self, id: LogId, options: OpenOptions) -> Result<Arc<dyn Wal>, EngineError> {
        let log = self.engine.open(id, options).await?;
        Ok(match &self.complete {
            Some(complete) => {
                let is_counted = id.partition >= COUNTED_FROM;
                COUNTED.fetch_add(usize::from(is_counted), Ordering::SeqCst);
                Arc::new(MemoryLog { log, complete: complete.clone(), is_counted })
            }
            None => log,
        })
    }
    async fn list(&self) -> Result<Vec<LogId>, EngineError> {
        self.engine.list().await
    }
    async fn delete(&self, id: LogId) -> Result<(), EngineError> {
        self.engine.delete(id).await
    }
    fn usage(&self) -> Usage {
        let usage = self.engine.usage();
        if self.has_size { usage } else { Usage { device_total_bytes: Some(0), device_free_bytes: Some(0), ..usage } }
    }
    async fn close(&self) -> Result<(), EngineError> {
        self.engine.close().await
    }
}

impl Wal for MemoryLog {
    fn state(&self) -> LogState {
        self.log.state()
    }
    fn append(&self, run: Run, done: Done<Answer<Appended>>) -> Result<Started<Answer<Appended>>, Box<Rejected>> {
        let mut rejected = None;
        let started = self.complete_as_configured(done, |done| {
            self.log.append(run, done).unwrap_or_else(|why| {
                rejected = Some(why);
                Started::Later
            })
        });
        rejected.map_or(Ok(started), Err)
    }
    fn sync(&self, upto: Offset, done: Done<Answer<Offset>>) -> Started<Answer<Offset>> {
        self.complete_as_configured(done, |done| self.log.sync(upto, done))
    }
    fn read(&self, range: ReadRange, done: Done<Answer<Chunk>>) -> Started<Answer<Chunk>> {
        self.complete_as_configured(done, |done| self.log.read(range, done))
    }
    fn truncate_suffix(&self, from: Offset, done: Done<Answer<()>>) -> Started<Answer<()>> {
        self.complete_as_configured(done, |done| self.log.truncate_suffix(from, done))
    }
    fn truncate_prefix(&self, upto: Offset, done: Done<Answer<()>>) -> Started<Answer<()>> {
        self.complete_as_configured(done, |done| self.log.truncate_prefix(upto, done))
    }
    fn reset(&self, start: Offset, done: Done<Answer<()>>) -> Started<Answer<()>> {
        self.complete_as_configured(done, |done| self.log.reset(start, done))
    }
    fn offset_for_timestamp(
        &self,
        time: Timestamp,
        done: Done<Answer<Option<Offset>>>,
    ) -> Started<Answer<Option<Offset>>> {
        self.complete_as_configured(done, |done| self.log.offset_for_timestamp(time, done))
    }
    fn meta_put(&self, entries: Vec<(String, Option<Bytes>)>, done: Done<Answer<()>>) -> Started<Answer<()>> {
        self.complete_as_configured(done, |done| self.log.meta_put(entries, done))
    }
    fn meta_get(&self, key: &str, done: Done<Answer<Option<Bytes>>>) -> Started<Answer<Option<Bytes>>> {
        self.complete_as_configured(done, |done| self.log.meta_get(key, done))
    }
    fn segmented(&self) -> Option<&dyn Segmented> {
        self.log.segmented()
    }
    fn close(&self, done: Done<Answer<()>>) -> Started<Answer<()>> {
        self.complete_as_configured(done, |done| self.log.close(done))
    }
}

unsafe extern "C" fn entry(host: *const ck_host) -> *const ck_plugin {
    static TABLE: Table = Table::of::<Memory>();
    enter(host, &TABLE)
}

fn start_with(minor: HostMinor, options: &str, directory: &Path) -> PluginEngine {
    let options = options.to_owned();
    let options = PluginOptions { minor, options, ..PluginOptions::new("/linked".into(), directory.to_owned()) };
    // SAFETY: the table is a static of this program, and the SDK keeps the contract.
    unsafe { PluginEngine::start_linked(entry, options) }.expect("it starts")
}

fn start(directory: &Path) -> Arc<dyn WalEngine> {
    Arc::new(start_with(HostMinor::Own, "later", directory))
}

chronik_conformance::wal_suite!(Directory::new(start));

/// Waits until `is_so` holds. Returns `false` if it does not in time.
fn holds_eventually(is_so: impl Fn() -> bool) -> bool {
    let patience = Instant::now() + Duration::from_secs(60);
    while !is_so() && Instant::now() < patience {
        std::thread::sleep(Duration::from_millis(1));
    }
    is_so()
}

/// Runs a test with both ways to complete calls and with every version of the host.
fn each_way(test: impl Fn(PluginEngine)) {
    for (minor, options) in
        [(HostMinor::Own, "{}"), (HostMinor::Own, "later"), (HostMinor::Earliest, "later"), (HostMinor::Later, "later")]
    {
        let temp_dir = tempfile::tempdir().expect("a directory");
        test(start_with(minor, options, temp_dir.path()));
    }
}

#[test]
fn kept_bytes_and_buffers_outlive_log_and_engine() {
    each_way(|engine| {
        let log = block_on(Log::open(&engine, 1));
        // Several parts, as received from a socket.
        let bytes = Bytes::from((0..=255u8).collect::<Vec<_>>());
        let pieces = [(1, 9), (9, 10), (10, 200)].into_iter().map(|(from, to)| bytes.slice(from..to));
        block_on(log.append(Run { bytes: pieces.collect(), ..run_of(0, 1, 0, 0, 1) }));
        block_on(log.append(run_of(1, 1, 0, 0, 300)));
        assert!(!bytes.is_unique(), "the engine must use the bytes without a copy");
        let held = block_on(log.read(everything(Offset(0)))).bytes;
        assert!(engine.retained_bytes() > 0);
        // A refused run is returned unchanged, and the plug-in has released what it kept of it.
        log.refused(run_of(0, 1, 0, 0, 50));
        let put = block_on(log.put(&[("key", Some("value")), ("other", None)]));
        assert!(put.is_ok() && block_on(log.get("key")).as_deref() == Some("value"));
        assert_eq!(block_on(log.get("other")), None);
        assert_eq!(block_on(engine.list()).expect("listed"), [id(1)]);
        assert!(block_on(log.close()).is_ok());
        drop(log);
        block_on(engine.close()).expect("closed");
        assert!(engine.retained_bytes() > 0, "the buffer is not released yet");
        drop(engine);
        assert!(held.to_bytes().starts_with(&bytes[1..200]));
        drop(held);
        // The thread that completed the close may drop the last reference to the log and to the bytes that it kept.
        assert!(holds_eventually(|| bytes.is_unique()), "the bytes of the append are still referenced");
    });
}

/// Fewer rounds for Miri, which is slow.
const ROUNDS: i64 = if cfg!(miri) { 4 } else { 20 };

#[test]
fn abandoned_calls_release_everything() {
    each_way(|engine| {
        let open = OpenOptions { mode: OpenMode::CreateNew, segment_bytes: 1 << 20 };
        let wal = block_on(engine.open(id(1), open)).expect("opened");
        for base in 0..ROUNDS {
            let run = run_of(base, 1, 0, 0, 64);
            drop(Pending::start(|done| wal.append(run, done).expect("taken")));
            drop(Pending::start(|done| wal.read(everything(Offset(0)), done)));
            drop(Pending::start(|done| wal.truncate_prefix(Offset(base / 2), done)));
        }
        assert_eq!(wal.state().end, Offset(ROUNDS));
        drop(wal);
        block_on(engine.close()).expect("closed");
        assert_eq!(engine.retained_bytes(), 0);
    });
}

#[test]
fn closed_logs_are_released_when_others_are_opened() {
    let temp_dir = tempfile::tempdir().expect("a directory");
    let engine = start_with(HostMinor::Own, "later", temp_dir.path());
    for number in 200..240 {
        let log = block_on(Log::open(&engine, number));
        assert!(block_on(log.close()).is_ok());
    }
    // Opens a log again that was closed and released.
    let again = block_on(Log::open(&engine, 200));
    let last = block_on(Log::open(&engine, 240));
    // The thread that completed the last close may drop the last reference to that log.
    let are_two = holds_eventually(|| COUNTED.load(Ordering::SeqCst) == 2);
    assert!(are_two, "{} logs exist, but two are open", COUNTED.load(Ordering::SeqCst));
    block_on(again.append(run_of(0, 1, 0, 0, 64)));
    block_on(last.append(run_of(0, 1, 0, 0, 64)));
}

#[test]
fn a_device_without_a_size_has_unknown_free_space() {
    for (options, bytes) in [("{}", Some(MEMORY_BYTES)), ("no size", None)] {
        let temp_dir = tempfile::tempdir().expect("a directory");
        let engine = start_with(HostMinor::Own, options, temp_dir.path());
        let usage = engine.usage();
        assert_eq!((usage.device_total_bytes, usage.device_free_bytes), (bytes, bytes));
        block_on(engine.close()).expect("closed");
    }
}
