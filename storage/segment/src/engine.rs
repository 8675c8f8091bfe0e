//! The engine: keeps the set of logs, and opens, deletes and closes them.

pub(crate) mod quarantine;

use crate::callers::ABANDONED;
use crate::descriptors::OpenLogs;
use crate::disk::{Disk, HostDisk, TrialDisk};
use crate::journal::Before;
use crate::log::SegmentLog;
use crate::open_lock::{OpenLock, OpenLocks};
use crate::options::{OptionsError, SegmentOptions};
use crate::recover::{Effort, RecoverError, io_error, recover};
use crate::salvage::Salvage;
use crate::shared::Shared;
use crate::threads::{Lane, ThreadPools, Threads};
use async_trait::async_trait;
use chronik_base::ids::{LogId, Offset};
use chronik_base::pending::{Pending, Started};
use chronik_base::wal::quarantine::{Name, QuarantineStore};
use chronik_base::wal::{
    Capabilities, Cause, EngineError, OpenMode, OpenOptions, Survives, Usage, Wal, WalEngine, WalError,
};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

/// Suffix of a log directory that is being deleted.
const DELETED: &str = ".deleted";

/// Path of the data directory in the [`Disk`] interface.
const ROOT: &str = "";

/// Larger than Kafka's maximum. The index file of a larger segment could not be read back.
const SEGMENT_BYTES_MAX: u64 = 8 << 30;

/// Reasons why the engine cannot start.
#[derive(Clone, Debug, thiserror::Error)]
pub enum StartError {
    #[error("another process uses {}", .dir.display())]
    InUse { dir: PathBuf },
    #[error(transparent)]
    Options(#[from] OptionsError),
    #[error("the data directory {} cannot be used", .dir.display())]
    Io { dir: PathBuf, source: Cause },
}

impl StartError {
    fn of(dir: &Path, error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::WouldBlock => Self::InUse { dir: dir.to_owned() },
            _ => Self::Io { dir: dir.to_owned(), source: Cause::new(error) },
        }
    }
}

/// Logs in segment files under one directory.
pub struct SegmentEngine {
    engine: Arc<Engine>,
}

struct Engine {
    shared: Arc<Shared>,
    logs: Mutex<Logs>,
    open_locks: Arc<OpenLocks>,
    deletions: AtomicU64,
}

#[derive(Default)]
struct Logs {
    closed: bool,
    /// All existing logs, each with its open handle, if any.
    known: BTreeMap<LogId, Option<Arc<SegmentLog>>>,
    /// Logs that could not be opened. A sync of their own files may have failed, so these may lack data that is durable
    /// only in the journal. Those that are not `known` could not be created, and may have an empty directory.
    untrusted: BTreeSet<LogId>,
    /// The quarantined logs that may exist.
    quarantined: BTreeSet<Name>,
}

impl Logs {
    /// Removes a deleted log.
    fn forget(&mut self, id: LogId) {
        self.known.remove(&id);
        self.untrusted.remove(&id);
    }
}

impl SegmentEngine {
    /// Locks the directory `dir`, which is created if it is missing, and lists its logs. This reads no logs, only the
    /// journal, and only after an unclean shutdown.
    pub fn start(dir: PathBuf, options: SegmentOptions) -> Result<Self, StartError> {
        let threads = ThreadPools::new(options.read_threads, options.sync.threads);
        Self::start_with(threads, dir, options)
    }

    /// Like [`Self::start`], with thread pools that the caller provides.
    pub fn start_with(threads: ThreadPools, dir: PathBuf, options: SegmentOptions) -> Result<Self, StartError> {
        options.validate()?;
        let failed = |error| StartError::of(&dir, error);
        let mut disk = HostDisk::take(dir.clone()).map_err(failed)?;
        // The process outlives such a disk, so another one may be mounted at its path.
        if threads.spares_callers() {
            disk = disk.pinned().map_err(failed)?;
        }
        Self::over(Arc::new(disk), Arc::new(threads), options).map_err(failed)
    }

    /// Like [`Self::start_with`], in a directory from [`HostDisk::pin`].
    pub fn start_on(threads: ThreadPools, disk: HostDisk, options: SegmentOptions) -> Result<Self, StartError> {
        options.validate()?;
        let dir = disk.root().to_owned();
        let engine = disk.locked().and_then(|disk| Self::over(Arc::new(disk), Arc::new(threads), options));
        engine.map_err(|error| StartError::of(&dir, error))
    }

    /// Like [`Self::start`], without changing anything in the directory: all changes stay in memory. Another process may
    /// use the directory meanwhile.
    pub fn try_out(dir: PathBuf, options: SegmentOptions) -> Result<Self, StartError> {
        options.validate()?;
        let threads = ThreadPools::new(options.read_threads, options.sync.threads);
        let engine =
            TrialDisk::new(dir.clone()).and_then(|disk| Self::over(Arc::new(disk), Arc::new(threads), options));
        engine.map_err(|error| StartError::Io { dir, source: Cause::new(error) })
    }

    /// Creates the engine on any implementation of [`Disk`] and [`Threads`], for example on a simulator. `options` must
    /// be valid.
    pub fn over(disk: Arc<dyn Disk>, threads: Arc<dyn Threads>, options: SegmentOptions) -> io::Result<Self> {
        let shared = Arc::new(Shared::new(disk, threads, options)?);
        shared.journal.clear_inherited(&shared);
        let (mut known, mut quarantined) = (BTreeMap::new(), BTreeSet::new());
        for entry in shared.disk.entries(Path::new(ROOT))?.into_iter().filter(|entry| entry.is_dir) {
            if let Some(id) = log_of(&entry.name) {
                known.insert(id, None);
            } else if is_being_deleted(&entry.name) {
                remove_later(&shared, entry.name.into());
            } else {
                quarantined.extend(Name::parse(&entry.name));
            }
        }
        if !known.is_empty() {
            // An earlier process may have created a directory without syncing its name. Without this sync, data that is
            // synced inside that directory could be lost with it.
            shared.disk.sync_dir(Path::new(ROOT))?;
        }
        let logs = Mutex::new(Logs { known, quarantined, ..Logs::default() });
        let engine = Arc::new(Engine { shared, logs, open_locks: Arc::default(), deletions: AtomicU64::new(0) });
        let logs: Weak<Engine> = Arc::downgrade(&engine);
        // This is the only place that sets it.
        let _ = engine.shared.logs.set(logs);
        Ok(Self { engine })
    }

    /// Number of open segment files, for tests and metrics.
    pub fn open_files(&self) -> usize {
        self.engine.shared.handles.len()
    }

    /// What the start has ignored, for the caller to log.
    pub fn start_warnings(&self) -> &[String] {
        &self.engine.shared.journal.warnings
    }

    /// `effort` applies if the log was not closed cleanly.
    async fn open_with(&self, id: LogId, options: OpenOptions, effort: Effort) -> Result<Arc<dyn Wal>, EngineError> {
        let engine = &self.engine;
        let open_lock: OpenLock = engine.open_locks.acquire(id).await;
        let known = engine.usable()?.known.get(&id).cloned();
        let exists = known.is_some();
        match options.mode {
            OpenMode::Existing if !exists => return Err(EngineError::NotFound(id)),
            OpenMode::CreateNew if exists => return Err(EngineError::AlreadyExists(id)),
            _ => {}
        }
        let mut may_have_failed = engine.usable()?.untrusted.contains(&id);
        if let Some(log) = known.flatten() {
            if log.is_usable() {
                return Ok(log);
            }
            // The log is being closed or has failed. Its files must be released before they are opened again.
            if log.has_failed() {
                may_have_failed = true;
                if !log.is_closed() {
                    // Until this check succeeds, the written data of the log stays readable.
                    let worker = engine.clone();
                    let failed = move |error| io_error(format!("writing to the disk of log {id}"), error);
                    engine.run_for_caller(move || worker.shared.check_disk().map_err(failed)).await?;
                }
            }
            let released = Pending::start(|done| engine.shared.callers.call(done, |done| log.when_released(done)));
            let _whether_it_failed = released.await;
        } else if exists && !may_have_failed && !engine.shared.threads.spares_callers() {
            // Opening a log that was closed cleanly takes a few small reads, which is less than waking a thread.
            match engine.load(id, options.segment_bytes, Effort::Quick) {
                Ok(log) => return Ok(log),
                Err(RecoverError::Error(error)) => return Err(error),
                Err(RecoverError::NeedsEffort) => {}
            }
        }
        let worker = engine.clone();
        let open = move || {
            let opened = worker.open_fully(id, options, exists, may_have_failed, effort);
            // The lock is released here and not by the caller, because the caller may have stopped waiting.
            drop(open_lock);
            opened
        };
        Ok(engine.run_for_caller(open).await?)
    }

    async fn delete_with(&self, id: LogId, aside: Aside) -> Result<(), EngineError> {
        let open_lock = self.engine.open_locks.acquire(id).await;
        let known = self.engine.usable()?.known.get(&id).cloned();
        let worker = self.engine.clone();
        let delete = move || {
            let deleted = match known {
                Some(log) => worker.abandon(id, log).and_then(|()| worker.delete_dir(id, aside)).map(Ok),
                None => worker.remove_quarantined(id, aside).map(|()| Err(EngineError::NotFound(id))),
            };
            drop(open_lock);
            deleted.unwrap_or_else(|error| Err(io_error(format!("deleting log {id}"), error)))
        };
        self.engine.run_for_caller(delete).await
    }
}

/// What the deletion of a log does with its quarantined copy.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Aside {
    Delete,
    Keep,
}

/// The log whose directory has this name.
fn log_of(name: &str) -> Option<LogId> {
    let (topic, partition) = name.split_at_checked(32)?;
    let id = LogId { topic: topic.parse().ok()?, partition: partition.strip_prefix('-')?.parse().ok()? };
    (id.to_string() == name).then_some(id)
}

/// Whether [`Engine::remove`] makes this name. Other folders may have the same suffix.
fn is_being_deleted(name: &str) -> bool {
    let parts = name.strip_suffix(DELETED).and_then(|stem| stem.split_once('.'));
    parts.is_some_and(|(log, number)| log_of(log).is_some() && number.parse::<u64>().is_ok())
}

/// Deletes a directory that is no longer in use, with its contents. If this fails, the next start repeats it.
fn remove_later(shared: &Arc<Shared>, dir: PathBuf) {
    let disk = shared.disk.clone();
    let remove = move || -> io::Result<()> {
        for entry in disk.entries(&dir)? {
            disk.remove_file(&dir.join(entry.name))?;
        }
        disk.remove_dir(&dir)
    };
    shared.threads.run(
        Lane::Work,
        Box::new(move || {
            let _tried_again_at_start = remove();
        }),
    );
}

impl OpenLogs for Engine {
    fn open_logs(&self) -> Vec<Arc<SegmentLog>> {
        self.logs().known.values().flatten().cloned().collect()
    }
}

impl Engine {
    fn logs(&self) -> MutexGuard<'_, Logs> {
        // Single inserts and removals leave the map valid.
        self.logs.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn usable(&self) -> Result<MutexGuard<'_, Logs>, EngineError> {
        let logs = self.logs();
        if logs.closed { Err(EngineError::Closed) } else { Ok(logs) }
    }

    /// Runs `act` on a thread that may wait for the device.
    fn run_blocking<T: Send + 'static>(&self, act: impl FnOnce() -> T + Send + 'static) -> Pending<T> {
        let threads = &self.shared.threads;
        Pending::start(|done| {
            threads.run(Lane::Work, Box::new(move || done.complete(act())));
            Started::Later
        })
    }

    /// Like [`Self::run_blocking`], but fails at once when the engine is abandoned.
    fn run_for_caller<T: Send + 'static>(
        &self,
        act: impl FnOnce() -> Result<T, EngineError> + Send + 'static,
    ) -> Pending<Result<T, EngineError>> {
        Pending::start(|done| {
            self.shared.callers.call(done, |done| {
                self.shared.threads.run(Lane::Work, Box::new(move || done.complete(act())));
                Started::Later
            })
        })
    }

    /// Opens a log from its existing directory.
    fn load(&self, id: LogId, segment_bytes: u64, effort: Effort) -> Result<Arc<SegmentLog>, RecoverError> {
        let dir: Arc<Path> = Path::new(&id.to_string()).into();
        let found = recover(&self.shared, id, &dir, effort)?;
        let segment_bytes = segment_bytes.clamp(1, SEGMENT_BYTES_MAX);
        // Responses may still have ranges from before the log was closed.
        let former = self.logs().known.get(&id).cloned().flatten();
        let loans = former.map(|log| log.loans.clone()).unwrap_or_default();
        loans.revoke_after(found.end).map_err(|error| io_error(format!("ending the reads of log {id}"), error))?;
        let log = SegmentLog::new(id, dir, self.shared.clone(), found, segment_bytes, loans);
        log.scan_own_start().map_err(|error| match error {
            WalError::Corrupt { offset } => EngineError::Corrupt { log: id, offset, what: "a frame is invalid".into() },
            error => EngineError::Io { doing: format!("reading the start of log {id}"), source: Cause::new(error) },
        })?;
        if effort != Effort::Quick {
            log.free_after_opening();
            self.shared.rewrites.add(&self.shared, &log);
        }
        let mut logs = self.usable()?;
        logs.known.insert(id, Some(log.clone()));
        logs.untrusted.remove(&id);
        Ok(log)
    }

    fn create(&self, id: LogId) -> Result<(), EngineError> {
        let dir = PathBuf::from(id.to_string());
        let made = match self.shared.disk.create_dir(&dir) {
            // An earlier attempt failed after it had created the directory. The directory is empty, and no caller was
            // given the log.
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
            outcome => outcome,
        };
        let made = made.and_then(|()| self.shared.disk.sync_dir(Path::new(ROOT)));
        made.map_err(|error| io_error(format!("creating log {id}"), error))
    }

    fn open_fully(
        &self,
        id: LogId,
        options: OpenOptions,
        exists: bool,
        may_have_failed: bool,
        effort: Effort,
    ) -> Result<Arc<SegmentLog>, EngineError> {
        // The log is listed here until it is open.
        self.usable()?.untrusted.insert(id);
        if !exists {
            self.create(id)?;
        }
        if may_have_failed {
            let replayed = self.shared.journal.replay_log(&self.shared, id);
            replayed.map_err(|error| io_error(format!("reading the journal for log {id}"), error))?;
        }
        // After a failure, the log is usable only if the disk makes its data durable.
        match self.load(id, options.segment_bytes, if may_have_failed { Effort::Full } else { effort }) {
            Ok(log) => Ok(log),
            Err(RecoverError::Error(error)) => Err(error),
            Err(RecoverError::NeedsEffort) => unreachable!("only a quick try is refused so"),
        }
    }

    /// Releases a log and its entries in the journal, so that its directory can be moved.
    fn abandon(&self, id: LogId, log: Option<Arc<SegmentLog>>) -> io::Result<()> {
        if let Some(log) = log {
            log.abandon();
        }
        self.shared.journal.void(&self.shared, id, Before::Removal)
    }

    fn delete_dir(&self, id: LogId, aside: Aside) -> io::Result<()> {
        self.remove_if_there(id, Path::new(&id.to_string()))?;
        self.logs().forget(id);
        if aside == Aside::Delete {
            self.remove_set_aside(id)?;
        }
        self.shared.disk.sync_dir(Path::new(ROOT))
    }

    fn set_dir_aside(&self, id: LogId) -> io::Result<Name> {
        let name = self.new_quarantine_name(id)?;
        match self.shared.disk.rename(Path::new(&id.to_string()), &quarantine::folder(name)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            outcome => outcome?,
        }
        self.logs().forget(id);
        self.shared.disk.sync_dir(Path::new(ROOT))?;
        // A crash may have left names in the folder that are not durable, and no start recovers quarantined logs.
        match self.shared.disk.sync_dir(&quarantine::folder(name)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(name),
        }
    }

    /// Removes the directories of a log that does not exist: its creation may have failed, or it may have been
    /// quarantined.
    fn remove_quarantined(&self, id: LogId, aside: Aside) -> io::Result<()> {
        if self.logs().untrusted.contains(&id) {
            self.remove_if_there(id, Path::new(&id.to_string()))?;
            self.logs().forget(id);
        }
        if aside == Aside::Delete { self.remove_set_aside(id) } else { Ok(()) }
    }

    fn remove_set_aside(&self, id: LogId) -> io::Result<()> {
        self.remove_if_there(id, &quarantine::folder(Name { log: id, number: 0 }))
    }

    fn remove_if_there(&self, id: LogId, dir: &Path) -> io::Result<()> {
        match self.shared.disk.entries(dir) {
            Ok(_) => self.remove(id, dir),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Renames a directory of the log so that it is deleted now or, if that fails, at the next start.
    fn remove(&self, id: LogId, dir: &Path) -> io::Result<()> {
        let disk = &self.shared.disk;
        // Skips names of directories that an earlier process did not finish deleting.
        let target = loop {
            let number = self.deletions.fetch_add(1, Ordering::Relaxed);
            let target = PathBuf::from(format!("{id}.{number}{DELETED}"));
            match disk.entries(&target) {
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::NotFound => break target,
                Err(error) => return Err(error),
            }
        };
        disk.rename(dir, &target)?;
        remove_later(&self.shared, target);
        Ok(())
    }
}

#[async_trait]
impl WalEngine for SegmentEngine {
    fn capabilities(&self) -> Capabilities {
        let run_bytes_max = self.engine.shared.options.run_bytes_max as usize;
        Capabilities { survives: Survives::PowerLoss, segments: true, run_bytes_max }
    }

    fn replaces_segments(&self) -> bool {
        true
    }

    async fn open(&self, id: LogId, options: OpenOptions) -> Result<Arc<dyn Wal>, EngineError> {
        self.open_with(id, options, Effort::Full).await
    }

    async fn open_unsynced(&self, id: LogId, options: OpenOptions) -> Result<Arc<dyn Wal>, EngineError> {
        self.open_with(id, options, Effort::WithoutSync).await
    }

    async fn salvage(&self, id: LogId, offset: Offset, truncates: bool) -> Result<bool, EngineError> {
        self.salvage_with(id, offset, if truncates { Salvage::Truncate } else { Salvage::PassOver }).await
    }

    async fn list(&self) -> Result<Vec<LogId>, EngineError> {
        Ok(self.engine.usable()?.known.keys().copied().collect())
    }

    async fn delete(&self, id: LogId) -> Result<(), EngineError> {
        self.delete_with(id, Aside::Delete).await
    }

    async fn delete_moved(&self, id: LogId) -> Result<(), EngineError> {
        self.delete_with(id, Aside::Keep).await
    }

    async fn set_aside(&self, id: LogId) -> Result<(), EngineError> {
        self.set_aside_with(id, true).await.map(drop)
    }

    fn quarantine(&self) -> Option<&dyn QuarantineStore> {
        Some(self)
    }

    fn usage(&self) -> Usage {
        let shared = &self.engine.shared;
        let logs: Vec<_> = self.engine.logs().known.values().cloned().collect();
        let space = shared.disk.space().ok();
        Usage {
            logs: logs.len() as u64,
            bytes: logs.iter().flatten().map(|log| log.bytes()).sum(),
            memory_bytes: shared.cache.bytes() + shared.space_budget.unwritten_bytes() + shared.handles.entries_bytes(),
            device_total_bytes: space.map(|space| space.total),
            device_free_bytes: space.map(|space| space.free),
        }
    }

    fn free_inodes(&self) -> Option<u64> {
        self.engine.shared.disk.free_inodes()
    }

    fn abandon(&self) {
        let shared = &self.engine.shared;
        shared.disk.disconnect();
        for log in self.engine.open_logs() {
            log.fail_for(io::Error::other(ABANDONED));
        }
        shared.callers.abandon();
    }

    async fn close(&self) -> Result<(), EngineError> {
        let logs: Vec<_> = {
            let mut logs = self.engine.logs();
            if std::mem::replace(&mut logs.closed, true) {
                return Err(EngineError::Closed);
            }
            logs.known.values().flatten().cloned().collect()
        };
        // All logs close at the same time, so that they share syncs.
        let closing: Vec<_> = logs.iter().map(|log| Pending::start(|done| log.when_released(done))).collect();
        let mut outcome = Ok(());
        for (log, closed) in logs.iter().zip(closing) {
            if let Err(error) = closed.await {
                outcome =
                    Err(EngineError::Io { doing: format!("closing log {}", log.id()), source: Cause::new(error) });
            }
        }
        let syncs = self.engine.shared.journal.last_syncs(&self.engine.shared);
        let syncs: Vec<_> = syncs.into_iter().map(|sync| self.engine.run_blocking(sync)).collect();
        for sync in syncs {
            sync.await;
        }
        let worker = self.engine.clone();
        self.engine.run_blocking(move || worker.shared.journal.close(&worker.shared.disk)).await;
        self.engine.shared.disk.release();
        outcome
    }
}
