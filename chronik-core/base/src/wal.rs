//! The contract between the broker and a storage engine.
//!
//! The broker owns the record batch format and its CRC-32C, leader epochs, producer state, the high watermark, and
//! decisions about retention and compaction. The engine owns framing, the repair of torn tails, its own integrity
//! checks, segments, the grouping of syncs, and the indexes of offsets and timestamps. It builds these indexes from the
//! arguments of [`Wal::append`] and never parses a batch.
//!
//! **Order.** The host serialises `append`, `truncate_*`, `reset`, `roll` and `close` per log, and they take effect in
//! the order of the calls. Reads and syncs may overlap them. A call starts in order and may complete later
//! ([`Started`], [`Done`]).
//!
//! **Errors.** An append can only be refused by the call itself. Then nothing was ordered, and the run is returned
//! ([`Rejected`]). After it was ordered, an append either succeeds or makes the whole *log* fail ([`WalError::Failed`])
//! until it is opened again, because followers may already hold the records. The same applies to a failed sync: the
//! state of the disk is then unknown, and another sync could wrongly succeed, because the kernel reports a write-back
//! error only once.
//!
//! **Three ends.** `end`: ordered and readable. `written_end`: passed to the operating system; survives a crash of the
//! process. `durable_end`: survives a power failure. `start ≤ durable_end ≤ written_end ≤ end`, and `durable_end` never
//! decreases, also not when the log is opened again.

mod files;
#[doc(hidden)]
pub mod quarantine;
#[doc(hidden)]
pub mod repair;

use crate::ids::{LeaderEpoch, LogId, Offset};
use crate::payload::Payload;
use crate::pending::{Done, Started};
use crate::time::Timestamp;
use async_trait::async_trait;
use bytes::Bytes;
pub use files::{FileInfo, IncomingFile, SealedFile};
use std::error::Error;
use std::fmt;
use std::ops::Range;
use std::os::fd::AsFd;
use std::sync::Arc;

/// A run of records that is stored and read as a unit: one record batch, or one Raft entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Run {
    /// Offset of the first record.
    pub base: Offset,
    /// Offset after the last record; greater than `base`.
    pub next_offset: Offset,
    /// Leader epoch (or Raft term) in which the run was appended. Never less than that of the previous run.
    pub epoch: LeaderEpoch,
    /// Maximum timestamp of the records, for the time index; [`Timestamp::NONE`] if they have none.
    pub max_timestamp: Timestamp,
    pub bytes: Payload,
}

/// The state of a log: a consistent snapshot that is cheap to take.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogState {
    /// First readable offset. Records below it are deleted, whether or not their space was already reclaimed.
    pub start: Offset,
    /// Offset of the next append.
    pub end: Offset,
    pub written_end: Offset,
    pub durable_end: Offset,
    /// Bytes that the log occupies in its engine, including framing.
    pub bytes: u64,
    /// The minimum epoch of the next append: the epoch of the last run that ends above `start`. If there is none, the
    /// epoch of the last run that began before `start` when [`Wal::truncate_prefix`] moved it there. Zero if the log is
    /// new or was reset.
    pub last_epoch: LeaderEpoch,
    /// Maximum timestamp of all runs that end above `start`; [`Timestamp::NONE`] if there is none.
    pub max_timestamp: Timestamp,
}

/// Result of an append: everything below `written_end` was passed to the operating system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Appended {
    pub written_end: Offset,
}

/// The result of a read: complete runs, in order, as they were appended.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Chunk {
    /// Base offset of the first run. If `from` was in a gap, this is the run after the gap. Equals `next_offset` in an
    /// empty chunk.
    pub base: Offset,
    /// The offset at which the next read continues.
    pub next_offset: Offset,
    pub bytes: Payload,
}

/// A range of a file that holds bytes of a log, so that the kernel can send them from the file. This crate never reads
/// the file. The engine keeps the bytes and their disk space while `file` is held, also after the log has deleted them.
#[derive(Clone)]
pub struct InFile {
    pub file: Arc<dyn AsFd + Send + Sync>,
    pub position: u64,
    pub bytes: usize,
}

impl fmt::Debug for InFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes at {} of a file", self.bytes, self.position)
    }
}

/// Like [`Chunk`], but its bytes, in order, are ranges of files.
#[derive(Clone, Debug)]
pub struct ChunkInFiles {
    pub base: Offset,
    pub next_offset: Offset,
    /// Contains at least one range.
    pub parts: Vec<InFile>,
}

/// The range of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadRange {
    /// The first run is the one that contains this offset. It may begin before it.
    pub from: Offset,
    /// Only runs that end at or below this offset are returned. At most the log's `end`.
    pub upto: Offset,
    /// The read stops before it exceeds this many bytes …
    pub max_bytes: usize,
    /// … but returns the first run even if that alone exceeds them.
    pub min_one: bool,
}

/// Why an append was refused. Nothing has changed; [`Rejected`] returns the run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refused {
    /// The device is full. The log is intact; retry when there is space.
    #[error("no space left on the log's device")]
    Full,
    /// Too many bytes are queued for writing. Retry after an append has completed.
    #[error("too many bytes wait to be written")]
    Busy,
    #[error("the log ends at {expected}")]
    OutOfOrder { expected: Offset },
    /// The log already contains records of a later epoch.
    #[error("the log already has records of epoch {current}")]
    Fenced { current: LeaderEpoch },
    /// The log failed earlier and must be opened again.
    #[error("the log failed and must be opened again")]
    Failed,
    #[error("the log is closed")]
    Closed,
    /// The run exceeds the engine's maximum size of a run.
    #[error("a run may hold at most {max} bytes")]
    TooLarge { max: usize },
}

/// A refused append with its input. Returned in a box, because refusals are rare and runs are large.
#[derive(Debug)]
pub struct Rejected {
    pub why: Refused,
    pub run: Run,
}

/// The cause of an error, shared by all calls that fail for the same reason.
#[derive(Clone, Debug)]
pub struct Cause(Arc<dyn Error + Send + Sync>);

impl Cause {
    pub fn new(cause: impl Into<Box<dyn Error + Send + Sync>>) -> Self {
        Self(Arc::from(cause.into()))
    }

    /// The cause itself, for `downcast_ref`.
    pub fn get(&self) -> &(dyn Error + Send + Sync + 'static) {
        &*self.0
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl Error for Cause {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        self.0.source()
    }
}

/// Why a started call failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum WalError {
    /// The requested offsets are not, or no longer, in the log.
    #[error("the log holds offsets from {start} up to {end}")]
    OutOfRange { start: Offset, end: Offset },
    /// The engine's integrity check failed at this offset. The record must not be served; a replica has a correct copy.
    #[error("the log is damaged at offset {offset}")]
    Corrupt { offset: Offset },
    /// An append or a sync failed, now or earlier. The log stays failed until it is opened again.
    #[error("the log failed and must be opened again")]
    Failed(#[source] Cause),
    #[error("the log is closed")]
    Closed,
    /// The device has no space for the request; the log is intact.
    #[error("no space left on the log's device")]
    Full,
    /// A read failed; the log may be intact.
    #[error("input or output failed")]
    Io(#[source] Cause),
}

/// One log. The module documentation describes the order and the errors of its calls.
pub trait Wal: Send + Sync {
    fn state(&self) -> LogState;

    /// Orders a run after all others. It is readable when the call returns. Completes when the run is *written* (not
    /// durable).
    ///
    /// `run.base` must be at or after `end`: a leader appends without gaps, while a follower or a rewrite may leave
    /// gaps. The call only orders the run, so it is cheap and may be made under a lock. [`Wal::write_queued`] writes
    /// it.
    fn append(
        &self,
        run: Run,
        done: Done<Result<Appended, WalError>>,
    ) -> Result<Started<Result<Appended, WalError>>, Box<Rejected>>;

    /// Writes, in the caller's thread, what [`Wal::append`] has ordered. If another caller is already writing, that
    /// caller writes this as well. May block for as long as the device needs, so call it without holding locks. Engines
    /// that write immediately or with their own threads do not implement it.
    fn write_queued(&self) {}

    /// Makes at least everything below `upto` durable and returns the new durable end. Concurrent calls share one sync.
    /// Runs that are ordered but not yet written when the sync begins are written first. An `upto` beyond the end, also
    /// because of a concurrent truncation, means the end.
    fn sync(&self, upto: Offset, done: Done<Result<Offset, WalError>>) -> Started<Result<Offset, WalError>>;

    /// Reads complete runs, starting with the one that contains `from`. Returns an empty chunk if `from == end`, and
    /// [`WalError::OutOfRange`] if `from` is outside the log. If `from` is in a gap, starts with the next run. May
    /// return fewer runs than the range allows, to avoid waiting for the device, but at least one if one is allowed.
    fn read(&self, range: ReadRange, done: Done<Result<Chunk, WalError>>) -> Started<Result<Chunk, WalError>>;

    /// Returns the file ranges that hold the result of [`Wal::read`], for callers that only send the bytes. This avoids
    /// copying the bytes and verifying them again. Returns `None`, and the caller uses `read`, if the engine has no
    /// files, has not written these bytes just now, would have to wait for the device, or considers
    /// them too few. May return fewer runs than a read.
    ///
    /// The engine must not change bytes that the kernel may still send. That makes their truncation expensive, and the file may
    /// end early after it. So only send ranges below the high watermark. A caller that reads the bytes itself may set `upto` to
    /// `i64::MAX`: the engine then need not keep them after a truncation.
    ///
    /// Consumers must get no empty batches, so their responses use `in_files_without_short_runs`. Without it, they use `read`.
    fn in_files(&self, range: ReadRange) -> Option<ChunkInFiles> {
        let _ = range;
        None
    }

    /// Like [`Wal::in_files`], but returns `None` unless each run of the result has at least `run_bytes_min` bytes.
    #[doc(hidden)]
    fn in_files_without_short_runs(&self, _range: ReadRange, _run_bytes_min: usize) -> Option<ChunkInFiles> {
        None
    }

    /// Removes all runs that end above `from`. The new end is the end of the last remaining run, or `start`. Durable on
    /// completion; if interrupted, it takes effect completely or not at all. `from` must be `start`, the end, or a
    /// boundary between two runs; otherwise returns [`WalError::OutOfRange`]. The call may read a little from the
    /// device to find the boundary.
    fn truncate_suffix(&self, from: Offset, done: Done<Result<(), WalError>>) -> Started<Result<(), WalError>>;

    /// Moves `start` to `upto`, which may be inside a run. Durable on completion. The engine may reclaim the space
    /// later. No effect if `upto` is below the current start; [`WalError::OutOfRange`] if it is above `end`.
    fn truncate_prefix(&self, upto: Offset, done: Done<Result<(), WalError>>) -> Started<Result<(), WalError>>;

    /// Deletes all records and sets both start and end to `start`. Durable on completion; if interrupted, it takes
    /// effect completely or not at all.
    fn reset(&self, start: Offset, done: Done<Result<(), WalError>>) -> Started<Result<(), WalError>>;

    /// Base offset of the first run that ends above `start` and whose `max_timestamp` is at or after `time`.
    fn offset_for_timestamp(
        &self,
        time: Timestamp,
        done: Done<Result<Option<Offset>, WalError>>,
    ) -> Started<Result<Option<Offset>, WalError>>;

    /// Like [`Wal::offset_for_timestamp`], but only for runs that end above `from`. An engine that can only search from
    /// `start`, as the default implementation does, may return an earlier run. The caller then continues reading at
    /// `from`.
    fn offset_for_timestamp_from(
        &self,
        from: Offset,
        time: Timestamp,
        done: Done<Result<Option<Offset>, WalError>>,
    ) -> Started<Result<Option<Offset>, WalError>> {
        let _ = from;
        self.offset_for_timestamp(time, done)
    }

    /// Sets small values that are stored with the log, or removes them (`None`). Atomic, and durable on completion. Not
    /// ordered with respect to appends.
    fn meta_put(
        &self,
        entries: Vec<(String, Option<Bytes>)>,
        done: Done<Result<(), WalError>>,
    ) -> Started<Result<(), WalError>>;

    /// Reads a value that [`Wal::meta_put`] has set, also before the log was last opened.
    fn meta_get(
        &self,
        key: &str,
        done: Done<Result<Option<Bytes>, WalError>>,
    ) -> Started<Result<Option<Bytes>, WalError>>;

    /// Returns `Some` if the engine keeps segments.
    fn segmented(&self) -> Option<&dyn Segmented> {
        None
    }

    /// Whether the engine was stopped for an upgrade. A failure of the log is expected then.
    #[doc(hidden)]
    fn is_superseded(&self) -> bool {
        false
    }

    /// Writes and syncs everything ordered, and releases the log. Later calls return `Closed`.
    fn close(&self, done: Done<Result<(), WalError>>) -> Started<Result<(), WalError>>;
}

/// A part of a log that is stored and deleted as a unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentInfo {
    pub base: Offset,
    pub end: Offset,
    pub bytes: u64,
    pub max_timestamp: Timestamp,
    /// No more appends go to this segment.
    pub sealed: bool,
}

/// When a segment was written to, by the machine's clock; `None` if the engine does not know.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SegmentTimes {
    pub first_append: Option<Timestamp>,
    pub last_append: Option<Timestamp>,
}

/// Additional functions of engines that keep segments.
pub trait Segmented: Send + Sync {
    /// All segments in order. The last one receives the appends.
    fn segments(&self) -> Vec<SegmentInfo>;

    /// When the segment that begins at `base` was written to. Retention uses these times if records have no timestamps.
    /// May block on the device.
    fn times(&self, base: Offset) -> SegmentTimes {
        let _ = base;
        SegmentTimes::default()
    }

    /// Seals the last segment, so that the next append begins a new one. No effect if the segment is empty.
    fn roll(&self);

    /// Takes effect with the next append.
    fn set_segment_bytes(&self, segment_bytes: u64);

    /// Says whether the caller syncs each append as soon as it is written. The log may then write and sync in one step.
    #[doc(hidden)]
    fn set_syncs_each_append(&self, syncs: bool) {
        let _ = syncs;
    }

    /// Allows the log to use this format of its files until it is closed: no release that cannot read the format will open the
    /// log again. Without the call, a log in format 1 stays in it. Engines with only one format ignore it.
    fn allow_format(&self, format: i16) {
        let _ = format;
    }

    /// Where the last `bytes` of the log begin, or a little earlier. `None` if a truncation of the prefix there would free no
    /// more than one at the end of a segment, because the engine deletes only whole segments. May block on the device.
    fn start_of_last(&self, bytes: u64) -> Option<Offset> {
        let _ = bytes;
        None
    }

    /// Begins to replace the runs of successive sealed segments by other runs, for compaction. `range` reaches from the
    /// `base` of the first segment to the `end` of the last one, and is durable. Nothing changes before
    /// [`Replacement::commit`].
    ///
    /// Unlike the other changes, a replacement may overlap all other calls, because it changes no offset. May block on
    /// the device. Only engines for which [`WalEngine::replaces_segments`] is true implement it.
    fn replace(&self, range: Range<Offset>) -> Result<Box<dyn Replacement>, WalError> {
        let _ = range;
        Err(WalError::Io(Cause::new("the storage engine cannot replace segments")))
    }

    /// The first sealed segment that begins at or after `from` and is worth sending to another replica as a file. Does not block.
    fn sealed_file(&self, from: Offset) -> Option<Box<dyn SealedFile>> {
        let _ = from;
        None
    }

    /// Returns `Some` if the engine can find and replace damaged ranges.
    #[doc(hidden)]
    fn repairable(&self) -> Option<Arc<dyn repair::Repairable>> {
        None
    }

    /// Whether [`Segmented::receive_file`] is implemented.
    fn receives_files(&self) -> bool {
        false
    }

    /// Begins to store a file of another replica. Nothing changes before [`IncomingFile::commit`]. May block on the device.
    fn receive_file(&self, file: FileInfo) -> Result<Box<dyn IncomingFile>, WalError> {
        let _ = file;
        Err(WalError::Io(Cause::new("the storage engine cannot receive files")))
    }
}

/// New runs for a range of a log. Dropping it abandons the replacement.
pub trait Replacement: Send {
    /// Adds a run after the others. It lies in the range, and its epoch is not less than that of the previous run.
    /// Otherwise returns [`WalError::OutOfRange`]. May block on the device.
    fn append(&mut self, run: Run) -> Result<(), WalError>;

    /// Puts the new runs, as one segment, in the place of the old segments. The last run must end where the range ends,
    /// and have the epoch of the last run that it replaces. Otherwise returns [`WalError::OutOfRange`].
    ///
    /// Atomic, also for reads and if it is interrupted, and durable on return. Returns an error without a change if the
    /// segments were truncated or deleted since [`Segmented::replace`]. May block on the device.
    fn commit(self: Box<Self>) -> Result<(), WalError>;
}

/// Which failures the data survives. The broker refuses configurations that need more than the engine provides.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Survives {
    /// Data is lost when the process ends.
    Nothing,
    /// Written data survives the process, but not a power failure. `sync` has no effect.
    Process,
    /// Synced data survives a power failure.
    PowerLoss,
}

impl Survives {
    /// A description that follows "what it keeps".
    pub fn in_words(self) -> &'static str {
        match self {
            Survives::PowerLoss => "survives a power cut once synced",
            Survives::Process => "survives the process but no power cut",
            Survives::Nothing => "does not survive the process",
        }
    }

    /// The value in configurations.
    pub fn word(self) -> &'static str {
        match self {
            Survives::PowerLoss => "power-loss",
            Survives::Process => "process",
            Survives::Nothing => "nothing",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Capabilities {
    pub survives: Survives,
    /// Whether [`Wal::segmented`] returns `Some`.
    pub segments: bool,
    /// Maximum size of a run, in bytes.
    pub run_bytes_max: usize,
}

/// How to open a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OpenOptions {
    pub mode: OpenMode,
    /// Size at which an engine with segments begins a new one.
    pub segment_bytes: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenMode {
    /// Returns [`EngineError::NotFound`] if the log does not exist.
    Existing,
    /// Returns [`EngineError::AlreadyExists`] if the log exists. Durable on return.
    CreateNew,
    CreateIfMissing,
}

/// Why an operation of an engine on a whole log failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum EngineError {
    #[error("there is no log {0}")]
    NotFound(LogId),
    #[error("log {0} exists already")]
    AlreadyExists(LogId),
    /// The damage is not a torn tail. An automatic repair could lose acknowledged records.
    #[error("log {log} is damaged at offset {offset}: {what}")]
    Corrupt { log: LogId, offset: Offset, what: String },
    #[error("no space left on the device")]
    Full,
    #[error("the engine is closed")]
    Closed,
    /// The engine does not support [`WalEngine::set_aside`].
    #[error("the engine cannot set a log aside: what is left of it must be moved or deleted by hand")]
    CannotSetAside,
    #[error("{doing}")]
    Io { doing: String, source: Cause },
}

/// What an engine stores and how much it uses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    pub logs: u64,
    pub bytes: u64,
    /// Memory used for logs: bytes queued for writing, and cached bytes.
    pub memory_bytes: u64,
    /// Size of the device; `None` if there is no device.
    pub device_total_bytes: Option<u64>,
    pub device_free_bytes: Option<u64>,
}

/// A storage engine: manages logs. At most one [`Wal`] exists per log: opening a log that is open returns the same one.
#[async_trait]
pub trait WalEngine: Send + Sync {
    fn capabilities(&self) -> Capabilities;

    /// Whether the logs implement [`Segmented::replace`], which compaction needs.
    fn replaces_segments(&self) -> bool {
        false
    }

    /// Opens a log and repairs a torn tail by truncating everything after the last complete run.
    async fn open(&self, id: LogId, options: OpenOptions) -> Result<Arc<dyn Wal>, EngineError>;

    /// Like [`WalEngine::open`], but may return before the data that a crash has left unsynced is durable. `durable_end` is
    /// then the end that is known to be durable, which may be below the last one that was reported before the crash.
    async fn open_unsynced(&self, id: LogId, options: OpenOptions) -> Result<Arc<dyn Wal>, EngineError> {
        self.open(id, options).await
    }

    /// After [`EngineError::Corrupt`] at this offset, prepares the log so that it opens, and reads of the damaged range return
    /// [`WalError::Corrupt`]. With `truncates`, removes a damaged end of the log instead, which lowers its end offset. Returns whether
    /// another attempt is worthwhile.
    #[doc(hidden)]
    async fn salvage(&self, _id: LogId, _offset: Offset, _truncates: bool) -> Result<bool, EngineError> {
        Ok(false)
    }

    /// All logs, in order.
    async fn list(&self) -> Result<Vec<LogId>, EngineError>;

    /// Deletes a log and its quarantined copy. An open log is closed first. Durable on return.
    async fn delete(&self, id: LogId) -> Result<(), EngineError>;

    /// Like [`WalEngine::delete`], for a log that may continue elsewhere. What [`WalEngine::quarantine`] has stays.
    #[doc(hidden)]
    async fn delete_moved(&self, id: LogId) -> Result<(), EngineError> {
        self.delete(id).await
    }

    /// Quarantines a log: moves its stored data to where only an operator uses it, replacing data that was quarantined
    /// earlier. The log no longer exists afterwards and can be created again. An open log is released first. Durable on
    /// return.
    ///
    /// Used for damaged logs before they are replicated again, so that the remaining data is kept.
    async fn set_aside(&self, _id: LogId) -> Result<(), EngineError> {
        Err(EngineError::CannotSetAside)
    }

    /// `None` if the engine cannot quarantine a log without replacing an earlier one.
    #[doc(hidden)]
    fn quarantine(&self) -> Option<&dyn quarantine::QuarantineStore> {
        None
    }

    fn usage(&self) -> Usage;

    /// How many more files the device can hold. `None` if it has no such limit, or that is unknown.
    #[doc(hidden)]
    fn free_inodes(&self) -> Option<u64> {
        None
    }

    /// Gives up a device that has failed or hangs. All logs fail, waiting calls get errors, and nothing more is written, as after
    /// a crash. It does not block. [`WalEngine::close`] then returns when the device has answered the calls in progress.
    #[doc(hidden)]
    fn abandon(&self) {}

    /// Closes all open logs (write, sync), and then the engine.
    async fn close(&self) -> Result<(), EngineError>;
}
