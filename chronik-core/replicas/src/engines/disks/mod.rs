//! The disks of a node that has several.
//!
//! Each further disk has an engine of its own, with its own journal and threads. Topics still name the built-in engine.
//! [`Engines`] resolves that name to a *log location*: the data directory, or a further disk. A replica's logs in
//! several locations are treated like those in several engines.
//!
//! Without [`Engines::set_disks`], nothing here has an effect.
//!
//! - `state`: what is known about the disks. `list`: the state files that store it.
//! - `start`: the start and the stop of the node. `past`: the checks before the start.
//! - `watch`: tests the disks, takes them offline, and takes them into use. `replace`: puts a new disk in the place of one.
//! - `jobs`: the calls to a directory, which may hang.
//! - `replicas`: the disk of each replica, and the logs that a replica has left behind.
//! - `unused`: the logs on forgotten disks that are mounted.
//! - `fitness`: which disks can take new replicas. `takeover`: the end of a move from a full disk.

mod fitness;
mod jobs;
mod list;
pub mod past;
mod replace;
mod replicas;
mod start;
pub(crate) mod state;
pub(crate) mod takeover;
mod unused;
mod watch;

pub use list::{decode_identity, lists_replicas, recorded_counters};
pub use start::{Examined, examine, is_loss_reported};
pub(crate) use watch::is_shortage;

use super::removed_files::RemovedFiles;
use super::{Engines, LogError};
use crate::engines::state_files::StateFiles;
use chronik_core::copies::LogLocation;
use chronik_core::disks::fitness::Fitness;
use chronik_core::disks::{DATA_DIRECTORY, Number};
use chronik_core::metadata::engines::BUILT_IN;
use chronik_core::wal::{Usage, WalEngine};
use chronik_runtime::lock;
use state::State;
use std::collections::BTreeSet;
use std::io;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard};

/// The file with the identity of a further disk, in the directory of its engine.
pub const IDENTITY_FILE: &str = "disk.json";

/// A configured path other than the data directory. Any disk may be mounted there, or none.
pub trait Directory: Send + Sync {
    fn path(&self) -> &str;
    /// Runs a job that may block for ever. The calls below are made in such jobs.
    fn run(&self, job: Box<dyn FnOnce() + Send>);
    /// `None` if the file or its directory is missing.
    fn read_identity(&self) -> io::Result<Option<Vec<u8>>>;
    /// Opens the directory of the engine. On an empty mount point, it returns [`io::ErrorKind::NotFound`].
    fn open(&self) -> io::Result<Box<dyn Folder>>;
    /// Creates the directory of the engine. Durable on return. It fails if an engine uses the directory, under any name.
    fn create(&self) -> io::Result<Box<dyn Folder>>;
    /// The names of the directories in that of the engine. Empty if that is missing.
    fn folders(&self) -> io::Result<Vec<String>>;
    /// The removed records in the directory of the engine. On an empty mount point, it returns [`io::ErrorKind::NotFound`].
    fn removed_files(&self) -> io::Result<Box<dyn RemovedFiles>>;
    /// Equal for two directories on one file system.
    fn file_system(&self) -> Option<u64>;
    /// Changes if something else is mounted at the path, even another part of the same file system.
    fn volume(&self) -> Option<u64> {
        self.file_system()
    }
}

/// The directory of the engine, on the disk that was mounted when it was opened. It never changes another disk at that path.
///
/// Any call may return after its disk was replaced. So a job that writes opens this before its first other call.
pub trait Folder {
    /// Atomic, and durable on return.
    fn write_identity(&self, content: &[u8]) -> io::Result<()>;
    /// Called each time that the disk is taken into use, after its last engine was closed.
    fn start_engine(self: Box<Self>) -> Result<Arc<dyn WalEngine>, String>;
}

/// The configured disks.
pub struct Setup {
    pub data_dir: String,
    pub data_file_system: Option<u64>,
    /// Whether the data directory takes replicas.
    pub is_data_dir_listed: bool,
    pub directories: Vec<Arc<dyn Directory>>,
}

/// What a node knows of its disks, and of the disks of its replicas. It opens no log.
pub struct DiskManager {
    /// `None` if the node has only its data directory.
    pub(super) set: Option<DiskSet>,
    /// The fitness of the data directory in that case.
    only_disk: Mutex<Fitness>,
    state_files: Arc<StateFiles>,
}

pub(super) struct DiskSet {
    directories: Vec<Arc<dyn Directory>>,
    /// One for each directory. Held while that is visited.
    visit_locks: Vec<Arc<tokio::sync::Mutex<()>>>,
    /// One for each directory.
    jobs: Vec<Arc<jobs::Jobs>>,
    /// No other lock is taken while this one is held, and no disk is called.
    state: Mutex<State>,
    /// Held while the list, and while the counters are written.
    writing_list: tokio::sync::Mutex<()>,
    writing_counters: tokio::sync::Mutex<()>,
    /// Notified when a new log waits for new disks.
    is_awaited: tokio::sync::Notify,
    /// Wakes all that wait when a disk goes offline.
    went_offline: tokio::sync::Notify,
}

/// The name of the engine that the location with this name belongs to.
pub fn engine_of(location: &str) -> &str {
    if LogLocation::named(location).disk().is_some() { BUILT_IN } else { location }
}

impl DiskManager {
    pub(super) fn new(state_files: Arc<StateFiles>) -> Self {
        Self { set: None, only_disk: Mutex::default(), state_files }
    }

    /// `None` if the node has only its data directory.
    pub fn state(&self) -> Option<MutexGuard<'_, State>> {
        self.set.as_ref().map(|disks| lock(&disks.state))
    }

    /// The engine of a further disk. `None` if the location is something else.
    pub(super) fn engine(&self, location: &LogLocation) -> Option<Result<Arc<dyn WalEngine>, LogError>> {
        let number = location.disk().filter(|number| *number != DATA_DIRECTORY)?;
        let state = self.state()?;
        let engine = state.disks.get(&number).and_then(|disk| disk.engine.clone());
        Some(engine.ok_or_else(|| LogError::DiskOffline(state.why_offline(number))))
    }

    /// Runs a job with the removed records of a further disk. It fails when that goes offline.
    pub(crate) async fn with_removed_files<T: Send + 'static>(
        &self,
        number: Number,
        job: impl FnOnce(&dyn RemovedFiles) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let offline = || io::Error::other("the disk is offline");
        let disks = self.set.as_ref().ok_or_else(offline)?;
        let row = || lock(&disks.state).online().find(|disk| disk.known.number == number)?.row;
        let mut running = pin!(disks.run(row().ok_or_else(offline)?, move |it| job(&*it.removed_files()?)));
        loop {
            let went_offline = disks.went_offline.notified();
            row().ok_or_else(offline)?;
            tokio::select! {
                biased;
                result = &mut running => return result.map_err(io::Error::other)?,
                () = went_offline => {}
            }
        }
    }

    /// The locations of the further disks that are online, and whether those are all.
    pub(crate) fn further_locations(&self) -> (Vec<LogLocation>, bool) {
        let Some(state) = self.state() else { return (Vec::new(), true) };
        let further = state.online().filter(|disk| disk.known.number != DATA_DIRECTORY);
        (
            further.map(|disk| LogLocation::Disk(disk.known.number)).collect(),
            state.online().count() == state.disks.len(),
        )
    }

    /// Adds what the further disks have last reported. The device becomes the sum of all that take replicas.
    pub(super) fn add_to(&self, mut usage: Usage, default_engine: &str) -> Usage {
        let Some(state) = self.state() else { return usage };
        for disk in state.online().filter(|disk| disk.known.number != DATA_DIRECTORY) {
            usage.logs += disk.usage.logs;
            usage.bytes += disk.usage.bytes;
            usage.memory_bytes += disk.usage.memory_bytes;
        }
        drop(state);
        if let Some((total, free)) = self.sum(default_engine) {
            usage.device_total_bytes = Some(total);
            usage.device_free_bytes = Some(free);
        }
        usage
    }

    /// The total and the free bytes of the disks that take replicas. Each file system counts once.
    fn devices(&self, engine: &str) -> Vec<(u64, u64)> {
        let Some(state) = self.state().filter(|_| engine == BUILT_IN) else { return Vec::new() };
        let mut counted = BTreeSet::new();
        let listed = state.online().filter(|disk| state.is_listed(disk.known.number));
        let distinct = listed.filter(|disk| disk.file_system.is_none_or(|id| counted.insert(id)));
        distinct.filter_map(|disk| disk.device()).collect()
    }

    /// `None` unless the engine has several disks.
    pub fn sum(&self, engine: &str) -> Option<(u64, u64)> {
        let add = |all: (u64, u64), one: (u64, u64)| (all.0.saturating_add(one.0), all.1.saturating_add(one.1));
        self.devices(engine).into_iter().reduce(add)
    }
}

impl Engines {
    /// Gives the node several disks. They need [`StateFiles::keep_in`], and are started with the replicas.
    pub fn set_disks(&mut self, setup: Setup) {
        self.disks.set = Some(DiskSet {
            visit_locks: setup.directories.iter().map(|_| Arc::default()).collect(),
            jobs: setup.directories.iter().map(|_| Arc::default()).collect(),
            state: Mutex::new(State::new(&setup, self.registry.for_metadata().clone())),
            directories: setup.directories,
            writing_list: Default::default(),
            writing_counters: Default::default(),
            is_awaited: Default::default(),
            went_offline: Default::default(),
        });
    }

    /// The size and the free space of a location's device. A further disk has reported them in its last test.
    pub fn device_of(&self, location: &LogLocation) -> Option<(u64, u64)> {
        if let Some(number) = location.disk().filter(|number| *number != DATA_DIRECTORY) {
            return self.disks.state()?.online().find(|disk| disk.known.number == number)?.device();
        }
        let usage = self.engine(location).ok()?.usage();
        usage.device_total_bytes.zip(usage.device_free_bytes)
    }

    /// The device of the default engine that has the most free bytes.
    pub fn emptiest_device(&self) -> Option<(u64, u64)> {
        self.disks
            .devices(self.registry.default_name())
            .into_iter()
            .max_by_key(|(_, free)| *free)
            .or_else(|| self.registry.default_device())
    }
}
