//! Copies records to a future or shadow log, and compares them. That log is not trusted: each wait for it has a limit.

use super::Patches;
use crate::engines::paired_log::{NamedLog, PairedLog};
use crate::engines::pairing::{Timings, in_words};
use chronik_core::batch::batches;
use chronik_core::compaction::{gaps, progress};
use chronik_core::ids::Offset;
use chronik_core::metadata::log_identity;
use chronik_core::partition::{checkpoint, parts};
use chronik_core::pending::{Done, Pending, Started};
use chronik_core::wal::{Chunk, LogState, ReadRange, Refused, Run, Wal, WalError};
use chronik_runtime::Runtime;
use std::time::Duration;

/// Bytes that are copied or compared at a time.
pub(super) const CHUNK_BYTES: usize = 1 << 20;
/// The longest wait for a call of the future or shadow log. A healthy engine on a busy disk needs a few seconds at
/// most.
pub(super) const ANSWER_WITHIN: Duration = Duration::from_secs(10);
/// The pause after the future or shadow log was too busy for an append.
const BUSY_PAUSE: Duration = Duration::from_millis(5);
/// The values that the broker stores with a log.
const KEYS: [&str; 4] = [checkpoint::META_KEY, parts::META_KEY, progress::META_KEY, log_identity::META_KEY];

/// Why the work on a future or shadow log has stopped.
#[derive(Debug)]
pub(super) enum Stopped {
    /// The metadata asks for something else, or the replica's log was closed.
    Outdated,
    Failed(String),
    /// The serving log is damaged at this offset.
    Damaged(Offset, String),
}

impl From<WalError> for Stopped {
    fn from(why: WalError) -> Self {
        Self::Failed(in_words(&why))
    }
}

/// The result of comparing a range.
pub(super) enum Compared {
    /// The logs are equal up to this offset. The number of bytes follows.
    Equal(Offset, u64),
    /// The first batch that differs begins here.
    Differs(Offset, String),
}

/// The two logs of a replica.
pub(super) struct Both<'a> {
    pub runtime: &'a Runtime,
    pub serving: &'a PairedLog,
    pub patches: Option<&'a Patches>,
    pub second: &'a NamedLog,
    pub timings: &'a Timings,
}

impl Both<'_> {
    async fn within_limit<T>(&self, call: impl Future<Output = Result<T, WalError>>) -> Result<T, Stopped> {
        let late = |_| Stopped::Failed(format!("it has not answered a call within {} s", ANSWER_WITHIN.as_secs()));
        Ok(self.runtime.timeout(ANSWER_WITHIN, call).await.map_err(late)??)
    }

    /// Makes a call on the future or shadow log.
    pub(super) async fn call<T: Send + 'static>(
        &self,
        call: impl FnOnce(&dyn Wal, Done<Result<T, WalError>>) -> Started<Result<T, WalError>>,
    ) -> Result<T, Stopped> {
        self.within_limit(Pending::start(|done| call(&*self.second.log, done))).await
    }

    /// Checks that what was just read from the serving log may be written to the future or shadow log.
    pub(super) fn check_flag(&self) -> Result<(), Stopped> {
        self.serving.flag_failure().map_or(Ok(()), |why| Err(Stopped::Failed(why)))
    }

    /// Reads the serving log. `None` if it was truncated.
    pub(super) async fn read(&self, from: Offset, upto: Offset, max_bytes: usize) -> Result<Option<Chunk>, Stopped> {
        let range = ReadRange { from, upto, max_bytes, min_one: true };
        let mut read = Pending::start(|done| self.serving.read(range, done)).await;
        // Only after a failure: a truncation may have put other records in the place of the damaged ones.
        if let Err(WalError::Corrupt { .. } | WalError::Io(_)) = read
            && let Some(patches) = self.patches
            && let Some(first) = patches.first(from)
        {
            if first == from {
                return Ok(Some(patches.read(range)));
            }
            read = Pending::start(|done| self.serving.read(ReadRange { upto: upto.min(first), ..range }, done)).await;
        }
        match read {
            Ok(chunk) => Ok(Some(chunk)),
            Err(WalError::OutOfRange { .. }) => Ok(None),
            Err(why) => {
                let text = format!("the serving log cannot be read: {}", in_words(&why));
                Err(if let WalError::Corrupt { offset } = why {
                    Stopped::Damaged(offset, text)
                } else {
                    Stopped::Failed(text)
                })
            }
        }
    }

    /// Removes the records that the serving log has removed. `cut` is the offset from which the logs may differ.
    pub(super) async fn align(&self, serving: LogState, cut: Option<Offset>) -> Result<(), Stopped> {
        let second = self.second.log.state();
        if second.start > serving.start || second.end < serving.start || cut.is_some_and(|cut| cut <= serving.start) {
            return self.call(|log, done| log.reset(serving.start, done)).await;
        }
        if let Some(cut) = cut.filter(|cut| *cut < second.end) {
            self.call(|log, done| log.truncate_suffix(cut, done)).await?;
        }
        if second.start < serving.start {
            self.call(|log, done| log.truncate_prefix(serving.start, done)).await?;
        }
        Ok(())
    }

    /// Appends the next records below `upto` to the future or shadow log, and returns their size.
    pub(super) async fn copy(&self, upto: Offset) -> Result<u64, Stopped> {
        let log = &self.second.log;
        let LogState { start, mut end, .. } = log.state();
        let Some(chunk) = self.read(end, upto, CHUNK_BYTES).await? else { return Ok(0) };
        self.check_flag()?;
        let mut last = None;
        for batch in batches(&chunk.bytes) {
            let batch = batch.map_err(|why| Stopped::Failed(format!("the serving log cannot be read: {why}")))?;
            // A compaction may have joined the last copied batch with the next ones. That range is replaced later.
            let batch = if end > start { gaps::begin_at(batch, end) } else { batch };
            let header = &batch.header;
            let run = Run {
                // A log may begin inside a batch.
                base: header.base_offset.max(end),
                next_offset: header.next_offset(),
                epoch: header.leader_epoch,
                max_timestamp: header.max_timestamp,
                bytes: batch.to_payload(),
            };
            end = run.next_offset;
            let mut refused = None;
            let written = Pending::start(|done| {
                log.append(run, done).unwrap_or_else(|rejected| {
                    refused = Some(rejected.why);
                    Started::Later
                })
            });
            match refused {
                None => last = Some(written),
                Some(Refused::Busy) if last.is_some() => break,
                Some(Refused::Busy) => {
                    self.runtime.sleep(BUSY_PAUSE).await;
                    return Ok(0);
                }
                Some(why) => return Err(Stopped::Failed(format!("it has refused an append: {why}"))),
            }
        }
        self.write().await;
        if let Some(last) = last {
            self.within_limit(last).await?;
        }
        Ok(chunk.bytes.len() as u64)
    }

    /// Writes what was appended to the future or shadow log.
    pub(super) async fn write(&self) {
        let log = self.second.log.clone();
        self.runtime.blocking(move || log.write_queued()).await;
    }

    /// Copies the values that are stored with the log.
    pub(super) async fn copy_values(&self) -> Result<(), Stopped> {
        let mut entries = Vec::new();
        for key in KEYS {
            entries.push((key.to_owned(), Pending::start(|done| self.serving.meta_get(key, done)).await?));
        }
        self.check_flag()?;
        self.call(|log, done| log.meta_put(entries, done)).await
    }

    /// Checks that the future or shadow log has intact batches for the next offsets from this one, whichever records
    /// they have.
    pub(super) async fn read_back(&self, from: Offset) -> Result<Compared, Stopped> {
        let range = ReadRange { from, upto: self.second.log.state().end, max_bytes: CHUNK_BYTES, min_one: true };
        let found = match self.read_second(range).await? {
            Ok(found) => found,
            Err(why) => return Ok(Compared::Differs(from, why)),
        };
        let mut next = from;
        for batch in batches(&found.bytes) {
            match batch {
                Ok(batch) if batch.is_intact() && batch.header.base_offset <= next => next = batch.header.next_offset(),
                _ => return Ok(Compared::Differs(next, "it returns no intact batch with that offset".into())),
            }
        }
        if next <= from {
            return Ok(Compared::Differs(from, "it returns no records".into()));
        }
        Ok(Compared::Equal(next, found.bytes.len() as u64))
    }

    /// The inner error says why the future or shadow log lacks these records.
    async fn read_second(&self, range: ReadRange) -> Result<Result<Chunk, String>, Stopped> {
        let read = async { Ok(Pending::start(|done| self.second.log.read(range, done)).await) };
        match self.within_limit(read).await? {
            Ok(found) => Ok(Ok(found)),
            Err(why @ (WalError::Corrupt { .. } | WalError::OutOfRange { .. })) => Ok(Err(in_words(&why))),
            Err(why) => Err(why.into()),
        }
    }

    /// Compares the next records below `upto`.
    pub(super) async fn compare(&self, from: Offset, upto: Offset) -> Result<Compared, Stopped> {
        let began = self.runtime.monotonic();
        let Some(right) = self.read(from, upto, CHUNK_BYTES).await? else { return Ok(Compared::Equal(from, 0)) };
        if right.bytes.is_empty() {
            return Ok(Compared::Differs(from, format!("its batch does not end at offset {upto}")));
        }
        let between = self.runtime.monotonic();
        let range = ReadRange { from, upto: right.next_offset, max_bytes: right.bytes.len(), min_one: true };
        let found = match self.read_second(range).await? {
            Ok(found) => found,
            Err(why) => return Ok(Compared::Differs(from, why)),
        };
        self.timings.read[0].observe(between.0.saturating_sub(began.0));
        self.timings.read[1].observe(self.runtime.monotonic().0.saturating_sub(between.0));
        let (mut next, mut expected) = (from, batches(&right.bytes));
        for batch in batches(&found.bytes) {
            match (batch, expected.next()) {
                (Ok(batch), Some(Ok(right))) if batch == right => next = batch.header.next_offset(),
                _ => return Ok(Compared::Differs(next, "it returns other bytes".into())),
            }
        }
        Ok(match next {
            _ if next == from => Compared::Differs(from, "it returns no records".into()),
            _ if next != found.next_offset => Compared::Differs(from, "it returns a wrong next offset".into()),
            _ => Compared::Equal(next, found.bytes.len() as u64),
        })
    }
}
