//! State that all logs of an engine share.

use crate::buffers::ReadBuffers;
use crate::cache::TailCache;
use crate::callers::Callers;
use crate::descriptors::{Logs, Waiting};
use crate::disk::{CountedDisk, Disk, DiskFile, Wait, read_full, read_small, remove_if_there};
use crate::disk_space::SpaceBudget;
use crate::handles::{Handle, Handles};
use crate::index::{self, Entry};
use crate::journal::Journal;
use crate::log::{DirectWrites, PreallocatedLogs, Rewrites, write_zeros};
use crate::options::{SegmentOptions, SyncFilesystem};
use crate::segment::SegmentFile;
use crate::syncer::Syncer;
use crate::threads::{Lane, Threads};
use chronik_base::ids::LogId;
use rustix::io::Errno;
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock, Weak};
use std::time::Duration;

/// Delay before a call that failed because of a missing resource is repeated.
pub const RETRY: Duration = Duration::from_millis(100);

/// Name of a file in the root of the data directory that tests whether the disk works, and its size. The size is larger
/// than the data that a file system can store without allocating blocks.
const PROBE: &str = "probe";
const PROBE_BYTES: u64 = 64 << 10;

/// Larger files are not index files. The limit is twice the size needed for 4 GiB of runs.
const INDEX_BYTES_MAX: usize = 8 << 20;

/// Number of logs that have failed, for [`Shared::check_disk`].
#[derive(Default)]
struct Failures {
    count: AtomicU64,
    /// Number of failures at the last successful check of the disk.
    last_successful_check: Mutex<Option<u64>>,
}

pub struct Shared {
    pub disk: Arc<CountedDisk>,
    pub threads: Arc<dyn Threads>,
    pub options: SegmentOptions,
    pub handles: Arc<Handles>,
    /// Shared while a segment is opened and added to `handles`. See [`Shared::replace_segment`].
    opening: RwLock<()>,
    pub waiting: Waiting,
    pub callers: Callers,
    /// Set when the engine is created.
    pub logs: Logs,
    failures: Failures,
    pub cache: TailCache,
    read_buffers: Box<[Arc<ReadBuffers>]>,
    pub space_budget: SpaceBudget,
    pub syncer: Syncer,
    pub journal: Journal,
    pub preallocated_logs: PreallocatedLogs,
    pub direct: DirectWrites,
    /// Whether the file system can free a part of a file. The first attempt determines this.
    pub can_free: AtomicBool,
    pub rewrites: Rewrites,
    segment_numbers: AtomicU64,
    probing: AtomicBool,
}

impl Shared {
    /// Also replays the journal.
    pub fn new(disk: Arc<dyn Disk>, threads: Arc<dyn Threads>, options: SegmentOptions) -> io::Result<Self> {
        let handles = Arc::new(Handles::new(options.open_files_max));
        let disk = Arc::new(CountedDisk::new(disk, handles.clone()));
        let journal = Journal::open(&*disk, &options)?;
        let filesystem = match options.sync.filesystem {
            SyncFilesystem::Never => false,
            SyncFilesystem::IfOwn => disk.owns_filesystem(),
            SyncFilesystem::Always => true,
        };
        let filesystem = filesystem && disk.sync_filesystem_reports_errors();
        let space_budget = SpaceBudget::new(options.unwritten_bytes_max, options.free_bytes_min);
        space_budget.sample(&*disk);
        Ok(Self {
            handles,
            opening: RwLock::default(),
            waiting: Waiting::default(),
            callers: Callers::default(),
            logs: Logs::new(),
            failures: Failures::default(),
            cache: TailCache::new(options.tail_cache_bytes),
            read_buffers: ReadBuffers::pools(options.read_threads, options.tail_cache_bytes, threads.engines()),
            space_budget,
            syncer: Syncer::new(&options, filesystem),
            journal,
            preallocated_logs: PreallocatedLogs::default(),
            direct: DirectWrites::new(threads.engines()),
            can_free: AtomicBool::new(true),
            rewrites: Rewrites::default(),
            segment_numbers: AtomicU64::new(0),
            probing: AtomicBool::new(false),
            disk,
            threads,
            options,
        })
    }

    /// The pool for reads of a log.
    pub fn read_buffers(&self, log: LogId) -> &Arc<ReadBuffers> {
        let spread = usize::from(log.topic.0[15]).wrapping_add(log.partition as usize);
        &self.read_buffers[spread % self.read_buffers.len()]
    }

    /// Returns a segment number that was not used before.
    pub fn next_segment_number(&self) -> u64 {
        self.segment_numbers.fetch_add(1, Ordering::Relaxed)
    }

    /// The open file of the segment. If it must be opened, the call waits for the device at most to read metadata.
    pub fn open_segment(&self, segment: &SegmentFile) -> io::Result<Arc<Handle>> {
        match self.handles.get(segment.number) {
            Some(handle) => Ok(handle),
            None => {
                let _opening = self.opening.read().unwrap_or_else(PoisonError::into_inner);
                Ok(self.handles.put(segment.number, self.disk.open(&segment.path())?))
            }
        }
    }

    /// Gives the segment's name to a copy. No handle of the former file stays cached, because the writer would append to it.
    pub fn replace_segment(&self, segment: &SegmentFile, copy: &Path) -> io::Result<()> {
        let _no_opening = self.opening.write().unwrap_or_else(PoisonError::into_inner);
        self.disk.rename(copy, &segment.path())?;
        // Each truncation that was ordered meanwhile has given the segment a later number.
        self.handles.forget_from(segment.number);
        Ok(())
    }

    /// Like [`Shared::open_segment`], for a log that is about to write to the file and then keeps it open until it is
    /// synced.
    pub fn open_to_write(&self, segment: &SegmentFile) -> io::Result<Arc<Handle>> {
        match self.handles.get(segment.number) {
            Some(handle) => Ok(handle),
            None => {
                self.check_descriptors()?;
                self.open_segment(segment)
            }
        }
    }

    /// Checks that a log may open another file for writing. Closes idle files if necessary.
    pub fn check_descriptors(&self) -> io::Result<()> {
        while self.disk.open_files() >= self.options.descriptors_max {
            if !self.disk.close_idle() {
                return Err(Errno::MFILE.into());
            }
        }
        Ok(())
    }

    /// Syncs all logs that keep files open for a sync, so that these files can be closed.
    pub fn sync_open_files(&self) {
        let logs = self.logs.get().and_then(Weak::upgrade).map(|logs| logs.open_logs());
        logs.into_iter().flatten().for_each(|log| log.sync_to_close());
    }

    /// Records that a log has failed.
    pub fn count_failure(&self) {
        self.failures.count.fetch_add(1, Ordering::Relaxed);
    }

    /// Checks that the disk makes data durable. Called before a failed log is released to be opened again, because the
    /// log can be read until then. After a successful check, the next one is made only when another log has failed.
    pub fn check_disk(&self) -> io::Result<()> {
        let mut last_successful_check =
            self.failures.last_successful_check.lock().unwrap_or_else(PoisonError::into_inner);
        let count = self.failures.count.load(Ordering::Relaxed);
        if *last_successful_check != Some(count) {
            let path = Path::new(PROBE);
            remove_if_there(&*self.disk, path)?;
            let file = self.disk.create(path)?;
            let synced = write_zeros(&*file, 0..PROBE_BYTES).and_then(|()| file.sync_data());
            drop(file);
            remove_if_there(&*self.disk, path)?;
            synced?;
            *last_successful_check = Some(count);
        }
        Ok(())
    }

    /// The entries of the segment's index file.
    pub fn entries(&self, segment: &SegmentFile, handle: &Handle, wait: Wait) -> io::Result<Arc<[Entry]>> {
        if let Some(entries) = handle.entries() {
            return Ok(entries.clone());
        }
        if wait == Wait::No {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        let bytes = read_small(&*self.disk, &segment.index_path(), INDEX_BYTES_MAX)?;
        let (_, entries) = bytes
            .and_then(|bytes| index::decode(&bytes))
            .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "an index file is missing or damaged"))?;
        Ok(self.handles.put_entries(segment.number, entries.into()))
    }

    /// Checks after a short delay whether the device has free space again.
    pub fn probe_space(self: &Arc<Self>) {
        if !self.probing.swap(true, Ordering::Relaxed) {
            let shared = self.clone();
            self.threads.run_after(
                RETRY,
                Lane::Work,
                Box::new(move || {
                    shared.probing.store(false, Ordering::Relaxed);
                    shared.space_budget.sample(&*shared.disk);
                }),
            );
        }
    }

    /// Runs `job` when a missing resource may be available again.
    pub fn run_later(&self, lane: Lane, job: impl FnOnce() + Send + 'static) {
        self.threads.run_after(RETRY, lane, Box::new(job));
    }
}

/// Reads into a new buffer, up to the end of the file or, with [`Wait::No`], up to the end of the cached data.
pub fn read_buffer(file: &dyn DiskFile, bytes: usize, position: u64, wait: Wait) -> io::Result<Vec<u8>> {
    let mut buffer = vec![0; bytes];
    let read = read_full(file, &mut buffer, position, wait)?;
    buffer.truncate(read);
    Ok(buffer)
}
