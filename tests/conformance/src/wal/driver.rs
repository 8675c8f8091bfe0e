//! A log with an interface for tests: async functions that panic on unexpected errors.

use super::Store;
use super::expect::{Shown, at_least, below, holds, ok, wrong};
use bytes::Bytes;
use chronik_base::ids::{LeaderEpoch, LogId, Offset, TopicId};
use chronik_base::payload::Payload;
use chronik_base::pending::Pending;
use chronik_base::time::Timestamp;
use chronik_base::wal::{
    Appended, Chunk, LogState, OpenMode, OpenOptions, ReadRange, Refused, Run, Segmented, Wal, WalEngine, WalError,
};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

/// A log may be busy for so long. It is longer than any write takes on a slow machine.
const BUSY_MAX: Duration = Duration::from_secs(20);
const BUSY_PAUSE: Duration = Duration::from_micros(50);

/// Default segment size of the logs in tests, small enough that a few dozen runs fill several segments.
pub const SEGMENT_BYTES: u64 = 4096;

pub fn id(number: u8) -> LogId {
    LogId { topic: TopicId([number; 16]), partition: i32::from(number) }
}

pub fn options(mode: OpenMode) -> OpenOptions {
    OpenOptions { mode, segment_bytes: SEGMENT_BYTES }
}

/// A run of `records` offsets. Its bytes depend on its position.
pub fn run_of(base: i64, records: i64, epoch: i32, timestamp: i64, bytes: usize) -> Run {
    let text = format!("<{base}+{records}@{epoch}>");
    let mut content = text.repeat(bytes / text.len() + 1).into_bytes();
    content.truncate(bytes);
    // In two parts, like the batches of a leader.
    let content = Bytes::from(content);
    let cut = bytes / 3;
    Run {
        base: Offset(base),
        next_offset: Offset(base + records),
        epoch: LeaderEpoch(epoch),
        max_timestamp: Timestamp(timestamp),
        bytes: [content.slice(..cut), content.slice(cut..)].into_iter().collect::<Payload>(),
    }
}

/// A log under test.
#[derive(Clone)]
pub struct Log {
    pub wal: Arc<dyn Wal>,
}

impl Log {
    pub async fn open(engine: &dyn WalEngine, number: u8) -> Self {
        Self::open_with(engine, number, SEGMENT_BYTES).await
    }

    pub async fn open_with(engine: &dyn WalEngine, number: u8, segment_bytes: u64) -> Self {
        let options = OpenOptions { mode: OpenMode::CreateIfMissing, segment_bytes };
        Self { wal: ok(engine.open(id(number), options).await, format_args!("log_open of log {number}")) }
    }

    /// Starts an engine and opens one log.
    pub async fn fresh(store: &dyn Store) -> (Arc<dyn WalEngine>, Self) {
        let engine = store.start();
        let log = Self::open(&*engine, 1).await;
        (engine, log)
    }

    pub fn state(&self) -> LogState {
        let state = self.wal.state();
        let LogState { start, durable_end, written_end, end, .. } = state;
        let ends = vec![start, durable_end, written_end, end];
        holds(ends.is_sorted(), ends, "start <= durable_end <= written_end <= end", "log_state");
        state
    }

    /// Appends without writing.
    pub fn order(&self, run: Run) -> Result<Pending<Result<Appended, WalError>>, Refused> {
        let mut refused = None;
        let pending = Pending::start(|done| match self.wal.append(run.clone(), done) {
            Ok(started) => started,
            Err(rejected) => {
                holds(rejected.run == run, "another one", "the same", "the run that a refused append returns");
                refused = Some(rejected.why);
                chronik_base::pending::Started::Later
            }
        });
        refused.map_or(Ok(pending), Err)
    }

    /// Like [`Self::order`], but lets pending appends complete for as long as the log is busy with them.
    pub fn order_when_ready(&self, run: Run) -> Result<Pending<Result<Appended, WalError>>, Refused> {
        let began = Instant::now();
        loop {
            match self.order(run.clone()) {
                Err(Refused::Busy) if began.elapsed() < BUSY_MAX => {
                    self.wal.write_queued();
                    thread::sleep(BUSY_PAUSE);
                }
                outcome => return outcome,
            }
        }
    }

    /// Appends a run that must be refused, and returns the reason.
    pub fn refused(&self, run: Run) -> Refused {
        match self.order(run) {
            Ok(_) => wrong("that the run is accepted", "a refusal", "append"),
            Err(why) => why,
        }
    }

    pub async fn append(&self, run: Run) {
        let next_offset = run.next_offset;
        let ordered = ok(self.order(run), "append");
        self.wal.write_queued();
        let appended = ok(ordered.await, "the completion of append");
        at_least(appended.written_end, next_offset, "ck_result.offset of append, the written end");
    }

    /// Appends `count` contiguous runs with increasing sizes, timestamps and numbers of records.
    pub async fn fill(&self, count: usize) {
        for number in 0..count as i64 {
            let base = self.state().end.0;
            let epoch = self.state().last_epoch.0;
            self.append(run_of(base, 1 + number % 3, epoch, 1000 + base, 20 + (number as usize * 37) % 400)).await;
        }
    }

    pub async fn try_sync(&self, upto: Offset) -> Result<Offset, WalError> {
        Pending::start(|done| self.wal.sync(upto, done)).await
    }

    /// Makes everything durable.
    pub async fn sync(&self) -> Offset {
        let end = self.state().end;
        let durable_end = ok(self.try_sync(end).await, "sync");
        at_least(durable_end, end, "ck_result.offset of sync, the durable end");
        at_least(self.state().durable_end, end, "ck_state.durable_end after sync");
        durable_end
    }

    pub async fn try_read(&self, range: ReadRange) -> Result<Chunk, WalError> {
        Pending::start(|done| self.wal.read(range, done)).await
    }

    /// Reads the whole range. An engine may return less in one read, but at least one run if it fits.
    pub async fn read(&self, range: ReadRange) -> Chunk {
        let mut all = Chunk { base: range.from, next_offset: range.from, ..Chunk::default() };
        loop {
            let first = all.base == all.next_offset;
            let max_bytes = range.max_bytes.saturating_sub(all.bytes.len());
            let rest = ReadRange { from: all.next_offset, max_bytes, min_one: range.min_one && first, ..range };
            let chunk = ok(self.try_read(rest).await, rest.shown());
            if chunk.next_offset == rest.from {
                return all;
            }
            below(
                chunk.base.max(rest.from),
                chunk.next_offset,
                "`from` and ck_result.offset of read, beside its next_offset",
            );
            all.base = if first { chunk.base } else { all.base };
            all.next_offset = chunk.next_offset;
            all.bytes.append(chunk.bytes);
        }
    }

    /// Reads everything from `from` on.
    pub async fn read_all(&self, from: Offset) -> Payload {
        let mut all = Payload::new();
        let (mut from, end) = (from, self.state().end);
        while from < end {
            let chunk = self.read(ReadRange { from, upto: end, max_bytes: 1000, min_one: true }).await;
            at_least(
                chunk.next_offset,
                from + 1,
                format_args!("ck_result.next_offset of a read from {from}, below the end"),
            );
            from = chunk.next_offset;
            all.append(chunk.bytes);
        }
        all
    }

    pub async fn truncate_suffix(&self, from: i64) -> Result<(), WalError> {
        Pending::start(|done| self.wal.truncate_suffix(Offset(from), done)).await
    }

    pub async fn truncate_prefix(&self, upto: i64) -> Result<(), WalError> {
        Pending::start(|done| self.wal.truncate_prefix(Offset(upto), done)).await
    }

    pub async fn reset(&self, start: i64) -> Result<(), WalError> {
        Pending::start(|done| self.wal.reset(Offset(start), done)).await
    }

    pub async fn offset_for_timestamp(&self, time: i64) -> Option<Offset> {
        let found = Pending::start(|done| self.wal.offset_for_timestamp(Timestamp(time), done)).await;
        ok(found, format_args!("offset_for_timestamp(time={time})"))
    }

    pub async fn offset_for_timestamp_from(&self, from: Offset, time: i64) -> Option<Offset> {
        let found = Pending::start(|done| self.wal.offset_for_timestamp_from(from, Timestamp(time), done)).await;
        ok(found, format_args!("offset_for_timestamp(time={time}) from {from}"))
    }

    pub async fn put(&self, entries: &[(&str, Option<&str>)]) -> Result<(), WalError> {
        let value = |value: &str| Bytes::copy_from_slice(value.as_bytes());
        let entries = entries.iter().map(|(key, to)| ((*key).to_owned(), to.map(value))).collect();
        Pending::start(|done| self.wal.meta_put(entries, done)).await
    }

    pub async fn get(&self, key: &str) -> Option<String> {
        let value = ok(Pending::start(|done| self.wal.meta_get(key, done)).await, format_args!("meta_get({key:?})"));
        value.map(|value| String::from_utf8_lossy(&value).into_owned())
    }

    pub async fn close(&self) -> Result<(), WalError> {
        Pending::start(|done| self.wal.close(done)).await
    }

    /// Closes the log and opens it again.
    pub async fn reopen(&self, engine: &dyn WalEngine, number: u8) -> Self {
        ok(self.close().await, "log_close");
        Self::open(engine, number).await
    }

    pub fn segmented(&self) -> Option<&dyn Segmented> {
        self.wal.segmented()
    }
}

/// A range with all runs from `from` on, without a size limit.
pub fn everything(from: Offset) -> ReadRange {
    ReadRange { from, upto: Offset(i64::MAX), max_bytes: usize::MAX >> 1, min_one: true }
}
