//! A short benchmark of the plug-in and the built-in engines in the same run. The ratios are meaningful, the absolute
//! numbers are not.

use crate::Subject;
use crate::subject::whole;
use chronik_base::ids::Offset;
use chronik_base::wal::{OpenMode, OpenOptions, ReadRange, Run, WalEngine};
use chronik_conformance::wal::{Log, id, run_of};
use chronik_storage_memory::MemoryEngine;
use chronik_storage_segment::{SegmentEngine, SegmentOptions};
use futures::executor::block_on;
use std::time::{Duration, Instant};

/// Duration of each measurement.
const TIME: Duration = Duration::from_millis(700);
/// The size of a busy producer's batch, and that of a small one.
const LARGE_BYTES: usize = 64 << 10;
const SMALL_BYTES: usize = 200;
/// The log is emptied at this size, so that the disk does not fill up.
const LOG_BYTES_MAX: u64 = 256 << 20;
const SEGMENT_BYTES: u64 = 64 << 20;
/// Number of large batches that are read, 16 MiB in total.
const READ_BATCHES: usize = 256;

/// The results of one engine.
#[derive(Clone, Debug)]
pub struct Measured {
    pub engine: String,
    /// Appends of 64 KiB, one after the other, each until it is written.
    pub append_mib_per_s: f64,
    /// Appends of 200 bytes, one after the other, each until it is written.
    pub small_appends_per_s: f64,
    /// Pairs of an append of 200 bytes and a sync, each until it has completed.
    pub syncs_per_s: f64,
    /// Reading a whole log in reads of 1 MiB.
    pub read_mib_per_s: f64,
}

/// Benchmarks the plug-in, `segment` and `memory`.
///
/// # Errors
/// A message if an engine does not start or a call fails.
pub fn compare_with_built_in(subject: &Subject, name: &str) -> Result<Vec<Measured>, String> {
    let scratch = tempfile::tempdir().map_err(|error| error.to_string())?;
    let at = |name: &str| scratch.path().join(name);
    let plugin = subject.start(&at("plugin")).map_err(|error| whole(&error))?;
    let segment = SegmentEngine::start(at("segment"), SegmentOptions::default()).map_err(|error| whole(&error))?;
    let memory = MemoryEngine::new(LOG_BYTES_MAX * 2);
    Ok(vec![
        measured(format!("plugin {name}"), &plugin)?,
        measured("segment".to_owned(), &segment)?,
        measured("memory".to_owned(), &memory)?,
    ])
}

fn measured(engine: String, wal: &dyn WalEngine) -> Result<Measured, String> {
    let mut bench = Bench::open(wal)?;
    let (count, took) = repeated(|| bench.append(LARGE_BYTES))?;
    let append_mib_per_s = mib(count * LARGE_BYTES as u64) / took;
    // Every engine reads the same amount of data, since caching affects the speed of reads.
    bench.empty()?;
    for _ in 0..READ_BATCHES {
        bench.append(LARGE_BYTES)?;
    }
    let mut bytes = 0;
    let (_, took) = repeated(|| {
        bytes += bench.read(1 << 20)?;
        Ok(())
    })?;
    let read_mib_per_s = mib(bytes) / took;
    let (count, took) = repeated(|| bench.append(SMALL_BYTES))?;
    let small_appends_per_s = count as f64 / took;
    let (count, took) = repeated(|| {
        bench.append(SMALL_BYTES)?;
        bench.sync()
    })?;
    let syncs_per_s = count as f64 / took;
    block_on(wal.close()).map_err(|error| whole(&error))?;
    Ok(Measured { engine, append_mib_per_s, small_appends_per_s, syncs_per_s, read_mib_per_s })
}

fn mib(bytes: u64) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}

/// Repeats `work` for the duration of a measurement. Returns the number of repetitions and the seconds they took.
fn repeated(mut work: impl FnMut() -> Result<(), String>) -> Result<(u64, f64), String> {
    let (began, mut count) = (Instant::now(), 0);
    while began.elapsed() < TIME {
        work()?;
        count += 1;
    }
    Ok((count, began.elapsed().as_secs_f64()))
}

/// A log for benchmarks. Each call blocks until the operation has completed.
pub struct Bench {
    log: Log,
    /// The last run, reused for appends of the same size, so that creating it is not measured.
    made: Option<Run>,
    next_read: Offset,
}

impl Bench {
    /// Creates a new log.
    ///
    /// # Errors
    /// A message if the engine fails, as in all methods.
    pub fn open(engine: &dyn WalEngine) -> Result<Self, String> {
        let open = OpenOptions { mode: OpenMode::CreateNew, segment_bytes: SEGMENT_BYTES };
        let log = Log { wal: block_on(engine.open(id(1), open)).map_err(|error| whole(&error))? };
        let next_read = log.state().start;
        Ok(Self { log, made: None, next_read })
    }

    /// Appends a batch and waits until it is written. Empties the log before it becomes too large.
    ///
    /// # Errors
    /// As for [`Self::open`].
    pub fn append(&mut self, bytes: usize) -> Result<(), String> {
        if self.log.state().bytes > LOG_BYTES_MAX {
            self.empty()?;
        }
        let end = self.log.state().end;
        let made = self.made.take().filter(|run| run.bytes.len() == bytes);
        let run = made.unwrap_or_else(|| run_of(0, 1, 0, 0, bytes));
        let run = Run { base: end, next_offset: end + 1, ..run };
        self.made = Some(run.clone());
        let ordered = self.log.order(run).map_err(|why| format!("an append was refused: {why}"))?;
        self.log.wal.write_queued();
        block_on(ordered).map(drop).map_err(|error| whole(&error))
    }

    /// Syncs everything that was appended.
    ///
    /// # Errors
    /// As for [`Self::open`].
    pub fn sync(&self) -> Result<(), String> {
        block_on(self.log.try_sync(self.log.state().end)).map(drop).map_err(|error| whole(&error))
    }

    /// Reads the next `max_bytes` at most, and starts again at the end of the log. Returns the number of bytes.
    ///
    /// # Errors
    /// As for [`Self::open`].
    pub fn read(&mut self, max_bytes: usize) -> Result<u64, String> {
        let state = self.log.state();
        if self.next_read >= state.end || self.next_read < state.start {
            self.next_read = state.start;
        }
        let range = ReadRange { from: self.next_read, upto: Offset(i64::MAX), max_bytes, min_one: true };
        let chunk = block_on(self.log.try_read(range)).map_err(|error| whole(&error))?;
        self.next_read = chunk.next_offset;
        Ok(chunk.bytes.len() as u64)
    }

    /// Empties the log.
    ///
    /// # Errors
    /// As for [`Self::open`].
    pub fn empty(&mut self) -> Result<(), String> {
        block_on(self.log.reset(0)).map_err(|error| whole(&error))
    }
}
