//! One log: its logical state, the queue of ordered operations and the tail that is kept in memory.
//!
//! **How it works.** A call that changes the log changes the logical state at once, under one short lock, and adds an
//! operation to the queue. One thread at a time has the role of the log's *writer*. It takes operations from the queue
//! in order and applies them to the files. A read uses the logical state to find its runs in the tail or in a file, at
//! the position that was assigned when the run was ordered.
//!
//! **Invariants.**
//! - No system call is made and no other log is locked while the lock is held.
//! - A log has at most one writer. A writer ends only if the queue is empty or waits for a missing resource, such as
//!   space on the device or a file descriptor. An append that is queued while there is a writer will therefore be
//!   written. The writer of a [`direct`] round may also leave runs to the next round.
//! - Only a write or sync with an unknown outcome marks the log as failed.
//! - Runs that are not in the tail are written.
//! - `start ≤ durable_end ≤ written_end ≤ end` in every reported state.

mod change;
mod direct;
mod dirty;
mod draft;
mod free;
mod in_files;
mod inspect;
mod invariants;
mod loans;
mod lookup;
mod order;
mod pacing;
mod preallocate;
mod read;
mod recent;
mod replace;
mod rewrite;
mod shorten;
mod start;
mod sync;
mod timestamps;
mod transfer;
mod values;
mod write;
mod writeback;

use crate::control::Control;
use crate::disk::Disk;
use crate::extent::Boundary;
use crate::segment::{RunInfo, Segment, SegmentFile, Totals};
use crate::shared::Shared;
use crate::tail::{FilePosition, Tail, TailRun};
use crate::unsynced::Unsynced;
use bytes::Bytes;
use change::Change;
use chronik_base::ids::{LeaderEpoch, LogId, Offset};
use chronik_base::payload::Payload;
use chronik_base::pending::{Done, Started};
use chronik_base::time::Timestamp;
use chronik_base::wal::repair::Repairable;
use chronik_base::wal::{
    Appended, Cause, Chunk, ChunkInFiles, FileInfo, IncomingFile, LogState, ReadRange, Rejected, Replacement, Run,
    SealedFile, SegmentInfo, SegmentTimes, Segmented, Wal, WalError,
};
pub use direct::{DirectWrites, direct_writes};
pub use dirty::Dirty;
pub use draft::DRAFT_SUFFIX;
pub use free::FREED_BYTES_MIN;
use loans::Loans;
pub use lookup::{find_frame, walk};
use pacing::Pacing;
use preallocate::Preallocation;
pub use preallocate::{PreallocatedLogs, cut_file, write_zeros};
use recent::RecentRuns;
pub use rewrite::Rewrites;
use std::collections::VecDeque;
use std::ops::Range;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{SystemTime, UNIX_EPOCH};
pub use sync::Round;
use values::{Put, Tables, Values};
use writeback::Writeback;

type Answer<T> = Result<T, WalError>;

/// A run that waits to be written to its file.
struct QueuedRun {
    segment: Arc<SegmentFile>,
    info: RunInfo,
    previous_end: Offset,
    payload: Payload,
    era: u64,
    done: Done<Answer<Appended>>,
}

enum Op {
    Append(QueuedRun),
    Change(Change),
}

struct SyncWaiter {
    upto: Offset,
    done: Done<Answer<Offset>>,
}

/// Position of the run at `offset`, where a reader will probably continue.
struct Bookmark {
    offset: Offset,
    segment: u64,
    position: u64,
}

/// Number of remembered read positions per log. More consumers of one partition are rare, and a missing position costs
/// only an index lookup.
const BOOKMARKS_MAX: usize = 32;

/// The state of a log.
struct Inner {
    /// Cause of a failed append or sync. The log must be opened again to recover.
    failed: Option<Cause>,
    /// In a failed log: the position of the first ordered run that will never be written.
    unwritten_from: Option<FilePosition>,
    offsets: Offsets,
    /// In order. The last segment may be the one that receives appends.
    segments: VecDeque<Segment>,
    /// The sums over all segments but the last one. See [`Inner::segments_changed`].
    earlier: Totals,
    segment_bytes: u64,
    /// A segment was sealed and has no index file yet.
    seal_pending: bool,
    /// Number of truncations of the suffix and resets so far. It identifies results that were computed before the
    /// latest one and are no longer valid.
    era: u64,
    replacing: replace::Replacing,
    tail: Tail,
    recent_runs: RecentRuns,
    writer: Writer,
    syncs: Syncs,
    reads: Reads,
    values: Values,
    closing: Closing,
}

/// The extent of a log, and the leader epochs at its ends.
struct Offsets {
    start: Offset,
    /// The start offset that survives a power failure, or the start of a queued reset if that is lower.
    durable_start: Offset,
    end: Offset,
    written_end: Offset,
    durable_end: Offset,
    last_epoch: LeaderEpoch,
    epoch_before_start: LeaderEpoch,
}

/// Ordered operations, and the thread that carries them out.
#[derive(Default)]
struct Writer {
    queue: VecDeque<Op>,
    /// A thread has the writer's role.
    is_writing: bool,
    /// The queued runs have no writer, because the next sync round writes them.
    is_left_to_round: bool,
    /// A write failed because of a missing resource, such as disk space. Writing resumes when the resource may be
    /// available.
    stalled: bool,
    /// Number of such failures since the last successful write.
    stalls: u32,
    /// Truncations and resets that are ordered but not done.
    cuts_pending: usize,
    /// A received file is being renamed. An append would get its offsets.
    is_adding_file: bool,
    preallocation: Preallocation,
    writeback: Writeback,
}

/// What the next sync covers, and who waits for it.
#[derive(Default)]
struct Syncs {
    dirty: Vec<Dirty>,
    /// New segment files were created whose names no sync has covered.
    dirty_names: bool,
    /// Bytes written since the last sync round began.
    dirty_bytes: u64,
    pacing: Pacing,
    waiters: Vec<SyncWaiter>,
    /// The log is in the queue of the syncer, or in a round.
    is_scheduled: bool,
    /// [`Directory::unsynced`] is not empty. No round begins until then.
    awaits_rewrite: bool,
    /// See [`Segmented::set_syncs_each_append`].
    is_always_awaited: bool,
}

/// What earlier reads have found out.
#[derive(Default)]
struct Reads {
    bookmarks: VecDeque<Bookmark>,
    /// The ranges of adjacent runs that were last read from files are too small to be sent from there.
    small_runs: bool,
    /// The last run that was read from a file is so large that its header is worth a read of its own.
    large_runs: bool,
}

/// How far the log is closed.
#[derive(Default)]
struct Closing {
    /// The log is closed, or will be when the queued operations are done.
    closed: bool,
    /// Everything is written, but not yet durable.
    has_begun: bool,
    /// Calls that wait until the log is closed.
    waiters: Vec<Done<Answer<()>>>,
    /// The log is closed completely.
    released: bool,
}

/// The directory of the log. A thread must hold this lock to create, replace or delete files in it.
struct Directory {
    control: Control,
    /// The directory no longer belongs to this log. A new log may use the same name.
    deleted: bool,
    /// Data that was found when the log was opened and is not durable yet.
    unsynced: Vec<Unsynced>,
    moved: start::MovedStart,
}

/// State of a log as found on disk.
pub struct RecoveredLog {
    pub control: Control,
    pub segments: VecDeque<Segment>,
    pub end: Offset,
    pub last_epoch: LeaderEpoch,
    /// The end of the data that is known to be durable, and the data after it.
    pub durable_end: Offset,
    pub unsynced: Vec<Unsynced>,
    /// Opening has verified all runs from this offset on.
    pub scanned_from: Option<Offset>,
}

pub struct SegmentLog {
    id: LogId,
    dir: Arc<Path>,
    shared: Arc<Shared>,
    me: Weak<SegmentLog>,
    inner: Mutex<Inner>,
    directory: Mutex<Directory>,
    /// Held while a change of the segments is planned and ordered, and while a file is replaced together with its
    /// segment. Lock order: `directory`, `changing`, `inner`.
    changing: Mutex<()>,
    /// Held during a write, before `inner`.
    file_end: Mutex<direct::FileEnd>,
    pub loans: Arc<Loans>,
    /// The end when the log was opened. Sockets of an earlier process may still have runs below it.
    opened_end: Offset,
}

impl SegmentLog {
    pub fn new(
        id: LogId,
        dir: Arc<Path>,
        shared: Arc<Shared>,
        found: RecoveredLog,
        segment_bytes: u64,
        loans: Arc<Loans>,
    ) -> Arc<Self> {
        let offsets = Offsets {
            start: found.control.start,
            durable_start: found.control.start,
            end: found.end,
            written_end: found.end,
            durable_end: found.durable_end,
            last_epoch: found.last_epoch,
            epoch_before_start: found.control.epoch_before_start,
        };
        let mut inner = Inner {
            failed: None,
            unwritten_from: None,
            offsets,
            segments: found.segments,
            earlier: Totals::default(),
            segment_bytes,
            seal_pending: false,
            era: 0,
            replacing: replace::Replacing::default(),
            tail: Tail::new(found.end),
            recent_runs: RecentRuns::after_scan(
                found.scanned_from.and_then(|from| Some((from, shared.threads.now()?))),
            ),
            writer: Writer::default(),
            syncs: Syncs { awaits_rewrite: !found.unsynced.is_empty(), ..Syncs::default() },
            reads: Reads::default(),
            values: Values::of(&found.control),
            closing: Closing::default(),
        };
        inner.segments_changed();
        inner.values.allow_format(shared.options.format);
        Arc::new_cyclic(|me| Self {
            id,
            dir,
            shared,
            me: me.clone(),
            inner: Mutex::new(inner),
            directory: Mutex::new(Directory {
                control: found.control,
                deleted: false,
                unsynced: found.unsynced,
                moved: start::MovedStart::default(),
            }),
            changing: Mutex::new(()),
            file_end: Mutex::default(),
            loans,
            opened_end: found.end,
        })
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(|poisoned| {
            // A thread panicked during a change, so the state may be inconsistent.
            let mut inner = poisoned.into_inner();
            inner.failed.get_or_insert_with(|| Cause::new("a thread panicked while it changed the log"));
            inner
        })
    }

    fn directory(&self) -> MutexGuard<'_, Directory> {
        // `control` is replaced as a whole after its file was, so it is valid even after a panic.
        self.directory.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn changing(&self) -> MutexGuard<'_, ()> {
        self.changing.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A reference to this log that a job can own. `None` only while the log is being dropped, when no calls are made.
    fn arc(&self) -> Option<Arc<Self>> {
        self.me.upgrade()
    }

    /// Releases written runs up to `upto` that were ordered in `era` or earlier.
    pub fn evict_tail(&self, upto: Offset, era: u64) {
        let (bytes, evicted) = self.inner().tail.evict(upto, era);
        self.shared.cache.give_back(bytes);
        drop(evicted);
    }

    /// Whether the log is neither closed nor failed.
    pub fn is_usable(&self) -> bool {
        self.inner().check_open().is_ok()
    }

    pub fn has_failed(&self) -> bool {
        self.inner().failed.is_some()
    }

    pub fn is_closed(&self) -> bool {
        self.inner().closing.closed
    }

    pub fn id(&self) -> LogId {
        self.id
    }

    pub fn bytes(&self) -> u64 {
        self.inner().bytes()
    }

    /// Called after opening. Finds the greatest timestamp after the log's start in the segment that contains the start.
    pub fn scan_own_start(&self) -> Answer<()> {
        let view = {
            let inner = self.inner();
            let first = inner.segments.front().filter(|first| first.file.base < inner.offsets.start);
            first.map(|first| (lookup::View::from(first), inner.offsets.start))
        };
        if let Some((view, start)) = view {
            let (_, live) = self.scan_start(&view, start)?;
            if let Some(first) = self.inner().segments.front_mut() {
                first.live_max_timestamp = live;
            }
            self.inner().segments_changed();
        }
        Ok(())
    }
}

impl Drop for SegmentLog {
    /// For a log that is dropped without being closed: returns its memory to the engine's budget.
    fn drop(&mut self) {
        let inner = self.inner.get_mut().unwrap_or_else(PoisonError::into_inner);
        self.shared.cache.give_back(inner.tail.clear(inner.offsets.end));
        for op in inner.writer.queue.drain(..) {
            if let Op::Append(run) = op {
                self.shared.space_budget.give_back(run.frame_bytes());
            }
        }
    }
}

impl Inner {
    fn check_open(&self) -> Answer<()> {
        match &self.failed {
            _ if self.closing.closed => Err(WalError::Closed),
            Some(cause) => Err(WalError::Failed(cause.clone())),
            None => Ok(()),
        }
    }

    fn out_of_range(&self) -> WalError {
        WalError::OutOfRange { start: self.offsets.start, end: self.offsets.end }
    }

    /// Must be called after a change of the segments, unless only the last one has grown. Callers ask for the state of a
    /// log for each batch, and a log may have thousands of segments.
    fn segments_changed(&mut self) {
        let earlier = self.segments.iter().rev().skip(1);
        self.earlier = earlier.fold(Totals::default(), Totals::and);
    }

    fn totals(&self) -> Totals {
        let totals = self.segments.back().into_iter().fold(self.earlier, Totals::and);
        debug_assert_eq!(totals, self.segments.iter().fold(Totals::default(), Totals::and));
        totals
    }

    fn bytes(&self) -> u64 {
        self.totals().bytes
    }

    fn state(&self) -> LogState {
        // A start that was moved past the durable data counts only once it is durable itself. Until then, a power
        // failure would restore the old start and an older durable end.
        let start = if self.offsets.start <= self.offsets.durable_end {
            self.offsets.start
        } else {
            self.offsets.durable_end.max(self.offsets.durable_start)
        };
        let durable_end = self.offsets.durable_end.max(start);
        let Totals { bytes, max_timestamp } = self.totals();
        let state = LogState {
            start,
            end: self.offsets.end,
            written_end: self.offsets.written_end.max(durable_end),
            durable_end,
            bytes,
            last_epoch: self.offsets.last_epoch,
            max_timestamp,
        };
        self.assert_reported(&state);
        state
    }

    fn segment_of(&self, number: u64) -> Option<&Segment> {
        self.segments.iter().find(|segment| segment.file.number == number)
    }

    /// End of the frames that may be read from the segment's file. The runs after it are in the tail.
    fn on_disk(&self, segment: &Segment) -> Boundary {
        match self.tail.front().map(TailRun::position).or(self.unwritten_from) {
            Some(first) if first.segment == segment.file.number => first.before,
            Some(first) if first.base < segment.file.base => Boundary::default(),
            _ => segment.boundary,
        }
    }
}

impl Wal for SegmentLog {
    fn state(&self) -> LogState {
        self.inner().state()
    }

    fn append(&self, run: Run, done: Done<Answer<Appended>>) -> Result<Started<Answer<Appended>>, Box<Rejected>> {
        self.order_append(run, done)?;
        Ok(Started::Later)
    }

    fn write_queued(&self) {
        self.write_as_caller();
    }

    fn sync(&self, upto: Offset, done: Done<Answer<Offset>>) -> Started<Answer<Offset>> {
        self.start_sync(upto, done)
    }

    fn read(&self, range: ReadRange, done: Done<Answer<Chunk>>) -> Started<Answer<Chunk>> {
        self.inline_or_later(done, move |log, wait| log.try_read(range, wait))
    }

    fn in_files(&self, range: ReadRange) -> Option<ChunkInFiles> {
        self.locate(range, 0)
    }

    fn in_files_without_short_runs(&self, range: ReadRange, run_bytes_min: usize) -> Option<ChunkInFiles> {
        self.locate(range, run_bytes_min)
    }

    fn truncate_suffix(&self, from: Offset, done: Done<Answer<()>>) -> Started<Answer<()>> {
        self.shared.callers.call(done, |done| self.order_cut(from, done))
    }

    fn truncate_prefix(&self, upto: Offset, done: Done<Answer<()>>) -> Started<Answer<()>> {
        self.shared.callers.call(done, |done| self.order_advance(upto, done))
    }

    fn reset(&self, start: Offset, done: Done<Answer<()>>) -> Started<Answer<()>> {
        self.shared.callers.call(done, |done| self.order_reset(start, done))
    }

    fn offset_for_timestamp(
        &self,
        time: Timestamp,
        done: Done<Answer<Option<Offset>>>,
    ) -> Started<Answer<Option<Offset>>> {
        self.offset_for_timestamp_from(Offset::ZERO, time, done)
    }

    fn offset_for_timestamp_from(
        &self,
        from: Offset,
        time: Timestamp,
        done: Done<Answer<Option<Offset>>>,
    ) -> Started<Answer<Option<Offset>>> {
        self.inline_or_later(done, move |log, wait| log.try_offset_for_timestamp(from, time, wait))
    }

    fn meta_put(&self, entries: Vec<(String, Option<Bytes>)>, done: Done<Answer<()>>) -> Started<Answer<()>> {
        self.shared.callers.call(done, |done| self.order_put(Put { entries, done }))
    }

    fn meta_get(&self, key: &str, _done: Done<Answer<Option<Bytes>>>) -> Started<Answer<Option<Bytes>>> {
        let inner = self.inner();
        Started::Now(if inner.closing.closed {
            Err(WalError::Closed)
        } else {
            Ok(inner.values.stored.get(key).cloned())
        })
    }

    fn segmented(&self) -> Option<&dyn Segmented> {
        Some(self)
    }

    fn close(&self, done: Done<Answer<()>>) -> Started<Answer<()>> {
        self.shared.callers.call(done, |done| self.order_close(done))
    }
}

impl Segmented for SegmentLog {
    fn segments(&self) -> Vec<SegmentInfo> {
        let inner = self.inner();
        let mut segments: Vec<_> = inner.segments.iter().map(Segment::info).collect();
        if segments.last().is_none_or(|last| last.sealed) {
            let max_timestamp = Timestamp::NONE;
            segments.push(SegmentInfo {
                base: inner.offsets.end,
                end: inner.offsets.end,
                bytes: 0,
                max_timestamp,
                sealed: false,
            });
        }
        segments
    }

    fn times(&self, base: Offset) -> SegmentTimes {
        let segment =
            self.inner().segments.iter().find(|segment| segment.file.base == base).map(|found| found.file.clone());
        // A file that was deleted or is not written yet has no times.
        let times = segment.and_then(|file| self.shared.disk.file_times(&file.path()).ok()).unwrap_or_default();
        let at = |time: SystemTime| {
            let since = time.duration_since(UNIX_EPOCH).ok()?;
            i64::try_from(since.as_millis()).ok().map(Timestamp)
        };
        SegmentTimes { first_append: times.created.and_then(at), last_append: times.modified.and_then(at) }
    }

    fn roll(&self) {
        if let Some(last) = self.inner().segments.back_mut() {
            last.sealed = true;
        }
    }

    fn set_segment_bytes(&self, segment_bytes: u64) {
        self.inner().segment_bytes = segment_bytes;
    }

    fn set_syncs_each_append(&self, syncs: bool) {
        self.inner().syncs.is_always_awaited = syncs;
    }

    fn allow_format(&self, format: i16) {
        self.inner().values.allow_format(format);
    }

    fn start_of_last(&self, bytes: u64) -> Option<Offset> {
        self.find_start_of_last(bytes)
    }

    fn replace(&self, range: Range<Offset>) -> Answer<Box<dyn Replacement>> {
        Ok(self.begin_replacement(range, false)?)
    }

    fn repairable(&self) -> Option<Arc<dyn Repairable>> {
        Some(self.arc()?)
    }

    fn sealed_file(&self, from: Offset) -> Option<Box<dyn SealedFile>> {
        self.find_sealed_file(from)
    }

    fn receives_files(&self) -> bool {
        true
    }

    fn receive_file(&self, file: FileInfo) -> Answer<Box<dyn IncomingFile>> {
        self.begin_receiving(file)
    }
}
