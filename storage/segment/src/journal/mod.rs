//! Journal: combines small syncs of many logs into one sync.
//!
//! **Purpose.** A sync of a hundred bytes takes as much time and work as a sync of a hundred kilobytes, and every
//! partition is a file. When many partitions receive little data, each of them pays this cost repeatedly. Therefore,
//! when several small rounds wait at the same time, their bytes are copied into one batch of the journal, and one sync
//! of the journal makes all of them durable. The logs' own files are synced only when a journal file is full, once for
//! the many rounds in between. Large rounds are always synced in their own files, because the journal would not help
//! them. A single small round does use the journal: its blocks are already allocated, while a sync of a file that has
//! grown involves the journal of the file system, and the two kinds of syncs slow down each other.
//!
//! **Replay.** The journal is read only at startup, before any log is opened. Its entries are written to their segment
//! files again, and these are synced. An entry is a copy of bytes with their position, so replay is idempotent, and the
//! recovery of a log need not know of it. When a failed log is opened again in the same process, its entries are
//! replayed in the same way.
//!
//! **Invariants.**
//! - Bytes enter the journal only as they are stored in a file whose name is durable, while no truncation of the log is
//!   pending, and only if they were not truncated before. So replay restores what the log contained.
//! - Before bytes of a log are truncated, or its directory is removed, its files are synced, and a void entry in the
//!   journal invalidates the log's earlier entries. Both end under the journal's lock, which also protects the
//!   addition of bytes. So no truncated bytes follow the void entry.
//! - A journal file is reused only when all its data is synced in the segment files, and never both files at once. So a
//!   void entry exists as long as the entries that it invalidates.
//! - A block that was durable is overwritten only by a new generation. Its first batch has one block. A larger one could be
//!   torn so that the former generation keeps its first entries and loses their void entries.
//! - After a failed sync, the contents of the journal are unknown. It is removed before bytes of any log are truncated,
//!   or when a journal is requested again, and is then created anew.
//!
//! [`clearing`] removes the bytes of deleted records.

mod bandwidth;
mod batches;
mod clearing;
mod format;
mod replay;
mod segments;

use crate::disk::{CountedDisk, Disk, DiskFile, remove_if_there, write_all};
use crate::log::{Round, SegmentLog, write_zeros};
use crate::options::SegmentOptions;
use crate::shared::Shared;
use crate::threads::Lane;
use bandwidth::Bandwidth;
use chronik_base::ids::LogId;
use clearing::Clearing;
pub use clearing::Deleted;
use format::{BLOCK_BYTES, Draft};
use replay::Contents;
use segments::{Entered, Postponed};
use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

/// File names in the root of the data directory.
const FILES: [&str; 2] = ["journal-0", "journal-1"];

/// Largest round that is copied. For larger rounds, copying costs more than a sync.
pub const PART_BYTES_MAX: u64 = 96 << 10;

/// A batch is built in memory and written with one write. This is its limit for each unit of [`crate::SyncPolicy::scale`].
/// Replay takes batches of any size, also in earlier releases, and relies on files being full up to this many bytes.
const BATCH_BYTES_MAX: u64 = 1 << 20;

/// The journal keeps segment files open with at most one in this many of the engine's file descriptors. The others remain
/// for reads, and for logs that are synced individually.
const DESCRIPTORS_PART: usize = 2;

/// Number of times that several small rounds must wait together before the journal is created. Many brokers never need
/// one.
const REQUESTS_MIN: u32 = 64;

/// The journal files may use at most one in this many bytes of the free disk space.
const FREE_SPACE_PART: u64 = 32;
/// With little free space the files are smaller, down to this size. Below it, they would save few syncs.
const FILE_BYTES_MIN: u64 = 4 * BATCH_BYTES_MAX;

/// A sync round in progress, and its log.
pub struct PendingRound {
    pub log: Arc<SegmentLog>,
    pub round: Round,
}

impl PendingRound {
    pub fn begin(log: Arc<SegmentLog>) -> Self {
        let round = log.begin_round();
        Self { log, round }
    }
}

/// Outcome of the rounds that were given to the journal.
#[derive(Default)]
pub struct JournalOutcome {
    /// Durable.
    pub durable: Vec<PendingRound>,
    /// To be synced in their own files.
    pub left: Vec<PendingRound>,
    /// They did not fit into the batch. These are never all rounds.
    pub next_batch: Vec<PendingRound>,
}

pub struct Journal {
    /// Size of each of the two files if there is enough free space; zero disables the journal.
    file_bytes_max: u64,
    /// Segment files that are kept open.
    files_max: usize,
    /// The size of a batch for which the journal must have space to be ready.
    batch_bytes_max: u64,
    small_round_bytes: u64,
    /// See [`crate::SyncPolicy::scale`].
    scale: usize,
    ready: AtomicBool,
    requests: AtomicU32,
    bandwidth: Bandwidth,
    state: Mutex<State>,
    /// The start has found files that no clean stop had emptied.
    was_replayed: bool,
    /// What the start has not replayed.
    pub warnings: Vec<String>,
}

#[derive(Default)]
struct State {
    file_bytes: u64,
    slots: [Slot; 2],
    active: usize,
    next_generation: u64,
    /// Batches that this process has written.
    batches: u64,
    /// The last batch, for its memory. New memory would cost a page fault for each block.
    spare: Option<Draft>,
    /// The file system has refused a direct write.
    needs_page_cache: bool,
    /// See [`Journal::record_refusal`].
    refusals: usize,
    batches_before_refusals: u64,
    /// Has a further reference for each segment file that is kept open.
    held: Arc<()>,
    clearing: Clearing,
    /// A sync of the journal failed. Nothing is added until its files are removed.
    failed: bool,
    /// The engine is closed. The files must not be changed any more.
    closed: bool,
}

#[derive(Default)]
struct Slot {
    file: Option<Arc<dyn DiskFile>>,
    /// The same file for direct writes, opened for the first batch.
    direct: Option<Arc<dyn DiskFile>>,
    generation: u64,
    position: u64,
    sequence: u64,
    /// Logs with entries in the file that no later void entry invalidates.
    logs: BTreeMap<LogId, Entered>,
    /// Has a further reference for each job that syncs the logs of this generation.
    jobs: Arc<()>,
    postponed: Postponed,
}

impl Slot {
    fn is_synced(&self) -> bool {
        self.logs.values().all(Entered::is_synced)
    }

    fn begin(&mut self, generation: u64) {
        self.generation = generation;
        self.position = 0;
        self.sequence = 0;
        self.logs.clear();
        self.jobs = Arc::default();
        self.postponed = Postponed::default();
    }
}

/// Why a log's entries in the journal are invalidated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Before {
    Cut,
    Removal,
}

/// Why a batch was not written.
enum NotWritten {
    /// Both files are full until the data of the other file is synced.
    Full,
    /// A resource was missing that may become available again.
    Unavailable(io::Error),
    Failed,
}

impl Journal {
    /// Replays the journal of an earlier process. No log may be open yet.
    pub fn open(disk: &dyn Disk, options: &SegmentOptions) -> io::Result<Self> {
        let file_bytes = options.sync.journal_bytes.next_multiple_of(BLOCK_BYTES);
        let mut left = Contents::read(disk, None)?;
        let mut state = State { file_bytes, next_generation: left.highest_generation()? + 1, ..State::default() };
        let warnings = left.describe_torn()?;
        left.apply(disk).into_values().next().map_or(Ok(()), Err)?;
        left.sync()?;
        let mut was_replayed = false;
        if file_bytes > 0 && left.sizes() == [Some(file_bytes); 2] {
            (state.clearing.is_inherited, was_replayed) = (true, !left.is_empty());
            for ((slot, name), generation) in state.slots.iter_mut().zip(FILES).zip(left.generations) {
                slot.generation = generation.unwrap_or(0);
                slot.file.insert(disk.open(Path::new(name))?).drop_cached();
            }
            if left.is_empty() {
                state.continue_empty();
            } else {
                state.empty()?;
            }
        } else if left.sizes() != [None; 2] {
            // A file is missing or has another size. The files are created again on request; their data is already
            // replayed.
            remove_files(disk, left.older_first())?;
        }
        let batch_bytes_max = batch_bytes_max(file_bytes);
        Ok(Self {
            file_bytes_max: file_bytes,
            files_max: options.descriptors_max / DESCRIPTORS_PART,
            batch_bytes_max,
            small_round_bytes: options.small_round_bytes,
            scale: options.sync.scale(),
            ready: AtomicBool::new(state.has_room(batch_bytes_max)),
            requests: AtomicU32::new(0),
            bandwidth: Bandwidth::new(),
            state: Mutex::new(state),
            was_replayed,
            warnings,
        })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(|poisoned| {
            // A thread panicked during a change. The entries in the files still count, but nothing more is added.
            let mut state = poisoned.into_inner();
            state.failed = true;
            self.ready.store(false, Ordering::Relaxed);
            state
        })
    }

    fn record_ready(&self, state: &State) {
        let is_ready = !state.failed && !state.clearing.is_removing && state.has_room(self.batch_bytes_max);
        self.ready.store(is_ready, Ordering::Relaxed);
    }

    /// Whether the journal can accept rounds now.
    pub fn is_ready(&self) -> bool {
        self.ready.load(Ordering::Relaxed)
    }

    /// Records that several small rounds wait together and no journal accepts them. If this happens often, the journal
    /// is created.
    pub fn request(&self, shared: &Arc<Shared>) {
        if self.file_bytes_max > 0 && self.requests.fetch_add(1, Ordering::Relaxed) == REQUESTS_MIN {
            let shared = shared.clone();
            shared.clone().threads.run(Lane::Work, Box::new(move || shared.journal.repair(&shared)));
        }
    }

    /// Performs one step towards a usable journal; the next requests trigger the next step. A step that fails, for
    /// example because of missing disk space, is repeated then.
    fn repair(&self, shared: &Arc<Shared>) {
        let disk = &*shared.disk;
        let mut state = self.state();
        self.record_ready(&state);
        let full = 1 - state.active;
        if state.failed && !state.closed {
            let _tried_again = state.remove_journal(disk);
        } else if !state.slots[full].is_synced() {
            self.sync_full_file(shared, &mut state);
        } else {
            // A client that knew the generation could write a record that looks like a batch.
            state.next_generation += shared.threads.now().map_or(0, |now| now.subsec_nanos().into());
            drop(state);
            let usable_space = match disk.space() {
                Ok(space) => space.free / FREE_SPACE_PART / 2,
                Err(error) if error.kind() == io::ErrorKind::Unsupported => u64::MAX,
                Err(_) => 0,
            };
            let file_bytes = self.file_bytes_max.min(usable_space - usable_space % BLOCK_BYTES);
            if file_bytes >= self.file_bytes_max.min(FILE_BYTES_MIN) {
                self.make(disk, file_bytes);
            }
        }
        self.requests.store(0, Ordering::Relaxed);
    }

    /// Creates the files with allocated blocks, so that their syncs need not make blocks durable. If the files cannot
    /// be created, there is no journal, and every log is synced individually.
    fn make(&self, disk: &dyn Disk, file_bytes: u64) {
        let make = |name: &str| -> io::Result<Arc<dyn DiskFile>> {
            remove_if_there(disk, Path::new(name))?;
            let file = disk.create(Path::new(name))?;
            // The node is busy now. One sync of the whole file would make all acknowledgements wait for the device.
            for from in (0..file_bytes).step_by(BATCH_BYTES_MAX as usize) {
                write_zeros(&*file, from..file_bytes.min(from + BATCH_BYTES_MAX))?;
                file.sync_data()?;
                file.drop_cached();
            }
            Ok(file)
        };
        if !self.state().slots.iter().all(|slot| slot.file.is_none() && slot.logs.is_empty()) {
            return;
        }
        let made = make(FILES[0]).and_then(|first| Ok([first, make(FILES[1])?]));
        match made.and_then(|made| disk.sync_dir(Path::new("")).map(|()| made)) {
            Ok([first, second]) => {
                let mut state = self.state();
                if state.closed {
                    return;
                }
                for (index, file) in [first, second].into_iter().enumerate() {
                    state.slots[index].file = Some(file);
                    state.begin(index);
                }
                state.active = 0;
                state.file_bytes = file_bytes;
                self.record_ready(&state);
            }
            Err(_) => {
                for name in FILES {
                    let _an_empty_journal_harms_nobody = remove_if_there(disk, Path::new(name));
                }
            }
        }
    }

    /// Invalidates the entries of a log: syncs its files and writes a void entry. Called before bytes of the log are
    /// truncated or its directory is removed. For a removal, files that cannot be synced are ignored.
    pub fn void(&self, shared: &Arc<Shared>, log: LogId, before: Before) -> io::Result<()> {
        let voided = self.write_void(shared, log, before);
        self.record_deleted(shared, log, if before == Before::Removal { Deleted::Log } else { Deleted::Records });
        voided
    }

    fn write_void(&self, shared: &Arc<Shared>, log: LogId, before: Before) -> io::Result<()> {
        let state = self.state();
        if !state.may_contain(log) {
            return Ok(());
        }
        let mut due = state.due_of_log(log);
        if !state.has_room(BLOCK_BYTES) {
            due.extend(state.due_in(1 - state.active));
        }
        drop(state);
        self.sync_unlocked(&shared.disk, &due);
        let mut state = self.state();
        if !state.may_contain(log) {
            return Ok(());
        }
        // Entries may have been added meanwhile.
        let due = state.due_of_log(log);
        match state.sync_now(&shared.disk, &due) {
            Err(error) if before == Before::Cut => return Err(error),
            _ => state.give_up(log),
        }
        let line = || {
            let mut draft = Draft::new();
            draft.push_void(log);
            draft
        };
        let written = match self.append(shared, &mut state, &mut line()) {
            Err(NotWritten::Full) => {
                // This is rare: another thread is syncing the data of the other file. This thread syncs it as well,
                // after which there is space.
                let due = state.due_in(1 - state.active);
                state.sync_now(&shared.disk, &due)?;
                self.append(shared, &mut state, &mut line())
            }
            outcome => outcome,
        };
        match written {
            Ok(()) => {
                state.slots.iter_mut().for_each(|slot| drop(slot.logs.remove(&log)));
                self.record_ready(&state);
                Ok(())
            }
            Err(NotWritten::Unavailable(error)) if before == Before::Cut => Err(error),
            // No void entry can be written, so the journal files must be removed.
            Err(_) => {
                self.ready.store(false, Ordering::Relaxed);
                state.remove_journal(&shared.disk)
            }
        }
    }

    /// Leaves nothing to replay at the next start. All logs are closed. If this fails, the next start replays the
    /// journal.
    pub fn close(&self, disk: &CountedDisk) {
        let mut state = self.state();
        self.ready.store(false, Ordering::Relaxed);
        if state.sync_all_now(disk).is_ok() && !state.failed {
            let _read_at_the_next_start =
                if state.clearing.is_pending() { state.remove_journal(disk) } else { state.empty() };
        }
        state.failed = true;
        state.closed = true;
        if disk.is_disconnected() {
            // No log can change any more. Open files would keep the disk from being unmounted.
            state.slots = Default::default();
        }
    }
}

/// The largest batch in a file of this size.
fn batch_bytes_max(file_bytes: u64) -> u64 {
    BATCH_BYTES_MAX.min(file_bytes / 2)
}

/// Removes the files durably, one after the other. The older file must go first, because the newer one may contain void
/// entries for it.
fn remove_files(disk: &dyn Disk, order: [usize; 2]) -> io::Result<()> {
    order.into_iter().try_for_each(|index| {
        remove_if_there(disk, Path::new(FILES[index]))?;
        disk.sync_dir(Path::new(""))
    })
}

impl State {
    fn begin(&mut self, index: usize) {
        let generation = self.next_generation;
        self.next_generation += 1;
        self.slots[index].begin(generation);
    }

    fn has_room(&self, batch_bytes_max: u64) -> bool {
        let (active, other) = (&self.slots[self.active], &self.slots[1 - self.active]);
        let fits = active.position + batch_bytes_max <= self.file_bytes;
        active.file.is_some() && (fits || other.file.is_some() && other.is_synced())
    }

    /// The files begin with empty batches, and nothing follows.
    fn continue_empty(&mut self) {
        for slot in &mut self.slots {
            slot.position = BLOCK_BYTES;
            slot.sequence = 1;
        }
    }

    /// Writes an empty batch of a new generation to the beginning of each file, which invalidates the rest. The older
    /// file must come first, because the newer one may contain void entries for it.
    fn empty(&mut self) -> io::Result<()> {
        let mut indexes = [0, 1];
        // A file without a batch of its generation still has an older one.
        indexes.sort_by_key(|&index| (self.slots[index].sequence > 0, self.slots[index].generation));
        for index in indexes {
            self.begin(index);
            let slot = &mut self.slots[index];
            let Some(file) = &slot.file else { continue };
            write_all(&**file, Draft::new().finish(slot.generation, 0), 0)?;
            file.sync_data()?;
            slot.position = BLOCK_BYTES;
            slot.sequence = 1;
        }
        self.active = 0;
        Ok(())
    }

    /// Whether the files may contain entries of a log that are not invalidated. A batch whose write or sync failed may
    /// or may not be in the file.
    fn may_contain(&self, log: LogId) -> bool {
        let there = |slot: &Slot| slot.logs.contains_key(&log) || self.failed && slot.file.is_some();
        self.slots.iter().any(there)
    }

    /// Syncs the data of all logs in their own files and removes the journal files.
    fn remove_journal(&mut self, disk: &CountedDisk) -> io::Result<()> {
        self.failed = true;
        self.sync_all_now(disk)?;
        // If no batch of the active file's current generation was written, the file still contains an older generation
        // than the other file.
        let first = if self.slots[self.active].sequence == 0 { self.active } else { 1 - self.active };
        remove_files(disk, [first, 1 - first])?;
        for slot in &mut self.slots {
            *slot = Slot::default();
        }
        self.clearing.record_removed_files();
        self.failed = false;
        Ok(())
    }
}
