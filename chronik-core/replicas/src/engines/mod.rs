//! The logs of this broker, in all its storage engines.
//!
//! Invariant: a log is created only in the engine that its topic names. If that engine is not available, the
//! partition is offline, since an empty log in another engine would look like the loss of all records. The metadata of
//! a single broker is always in a built-in engine, so that the topics are known when a plug-in fails.
//!
//! **Parts.** [`Engines`] uses its parts, and none of them knows it: [`EngineRegistry`], [`disks::DiskManager`], [`StateFiles`],
//! [`LogOwnership`], [`Absent`], [`created::CreatedLogs`] and [`lost_ends::LostEnds`]. Other modules use only their methods. The steps
//! that open and delete a log change several parts, and so reach their fields.
//!
//! **Locks.** Each part has its own. The lock `exclusive` of a replica comes first, and is held while its logs are opened, deleted
//! or moved. The asynchronous locks of the parts come next, and are held while a state file is written. No blocking lock is held
//! during a call to a disk.
//!
//! - [`registry`]: the engines by their names.
//! - [`logs`]: opens and deletes the logs of replicas.
//! - `copies`: the serving log and the stale copies of one replica. `stale_copies`: deletes, quarantines and promotes
//!   them.
//! - `quarantine`: the quarantined logs.
//! - [`paired_log`], [`pairing`]: a log that passes its changes to a second engine.
//! - [`role`]: stores which of a replica's logs has its records.
//! - [`absent`]: replicas whose records may be in an engine that this process lacks.
//! - `disks`: the locations of the built-in engine on a node with several disks.
//! - [`checkpoints`]: the checkpoints of replicas, of any size.
//! - [`created`]: the logs that this node has had. [`state_files`]: small files outside all engines.
//! - [`lost_ends`]: the only copies whose damaged ends are being given up.
//! - `removed_files`: the directory for truncated records that may have been acknowledged.
//! - [`owner`], [`strays`]: whether a log belongs to a replica, and what becomes of the others.

mod absent;
pub mod checkpoints;
pub mod copies;
mod created;
pub mod disks;
pub mod hung;
mod logs;
mod lost_ends;
mod owner;
pub mod paired_log;
pub mod pairing;
pub mod quarantine;
mod registry;
pub mod removed_files;
mod role;
pub(crate) mod stale_copies;
pub mod state_files;
mod strays;

pub use absent::{Absent, Orders};
pub use disks::engine_of;
pub use logs::Unsynced;
pub(crate) use lost_ends::LostEnd;
pub use owner::LogOwnership;
pub use registry::{Changes, EngineInfo, EngineRegistry, Processes};
pub use role::is_incomplete;

use async_trait::async_trait;
use chronik_core::copies::LogLocation;
use chronik_core::ids::{LogId, TopicId};
use chronik_core::metadata::log_identity::Stray;
use chronik_core::metadata::second_engine::Shadow;
use chronik_core::partition::parts::is_checkpoint_log;
use chronik_core::wal::{EngineError, Usage, WalEngine};
use chronik_runtime::lock;
use chronik_runtime::observer::LogObserver;
use state_files::StateFiles;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicI16;
use std::sync::{Arc, Mutex, OnceLock};

/// Why a log cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    #[error(
        "its topic has chronik.storage={name}, and no storage engine of that name is configured on this broker, which has {has}: add \
         it to [[storage.plugins]], as on the other brokers"
    )]
    NotConfigured { name: String, has: String },
    #[error("the storage engine {name} of its topic cannot be used: {why}")]
    Unusable { name: String, why: String },
    #[error(
        "its topic has chronik.storage={name}, but its records are kept by the storage engine {by}, from a release in which topics \
         did not choose"
    )]
    Elsewhere { name: String, by: String },
    /// `is_new`: the replica has never used that log, and nothing depends on its records.
    #[error("the log in {engine} is not that of this replica: {why}. Put the right log back, or move this one away")]
    Stray { engine: String, why: Stray, is_new: bool },
    #[error("its log is that of a former replica, and has not been deleted yet")]
    Removed,
    /// `absent` are the engines that may have the log.
    #[error("{}", incomplete(.copy.as_deref(), .absent))]
    Incomplete { copy: Option<String>, absent: Vec<String> },
    /// Unlike [`Self::Incomplete`], its leader cannot fill the replica again, because the topic still names that engine.
    #[error("{}", incomplete(Some(.copy), std::slice::from_ref(.absent)))]
    MoveLacksEngine { copy: String, absent: String },
    /// Like [`Self::MoveLacksEngine`], if the copy has missed a compaction, and is never served.
    #[error("{}. The copy in {copy} has missed a compaction, and is then quarantined", incomplete(None, std::slice::from_ref(.absent)))]
    MoveLacksEngineAndCopy { copy: String, absent: String },
    /// The text names the disk and the reason. The disk may return.
    #[error("{0}")]
    DiskOffline(String),
    #[error(transparent)]
    Engine(#[from] EngineError),
}

fn incomplete(copy: Option<&str>, absent: &[String]) -> String {
    let cause = match absent {
        [] => "the log with its records is missing. If another node has it, follow the manual's \"A missing log\", \
               since an empty replica that leads deletes the other copies. Otherwise put it back"
            .to_owned(),
        _ => format!(
            "its records may be in the storage engine {}, which this broker lacks. Configure that engine again",
            absent.join(" or ")
        ),
    };
    let left = copy.map_or("an empty log".to_owned(), |engine| format!("the copy in {engine}, which may lack records"));
    format!("{cause}, or start the broker with --serve-copy TOPIC to serve {left}")
}

/// Opens and deletes the logs of a broker's replicas, in all engines and on all disks.
pub struct Engines {
    pub registry: EngineRegistry,
    pub disks: disks::DiskManager,
    pub state_files: Arc<StateFiles>,
    pub owner: LogOwnership,
    pub absent: Absent,
    pub(crate) created: created::CreatedLogs,
    pub(crate) lost_ends: lost_ends::LostEnds,
    replicas: Mutex<BTreeMap<LogId, Arc<logs::Replica>>>,
    /// The format that the logs of replicas may use.
    format: AtomicI16,
    /// The replicas that may have a checkpoint log.
    checkpoint_logs: Mutex<BTreeSet<LogId>>,
    whole_checkpoint_bytes_max: usize,
    /// Set by the table of the replicas. [`StateFiles`] has the same one.
    pub runtime: Arc<OnceLock<chronik_runtime::Runtime>>,
    /// The logs that this process has quarantined for [`quarantine::Reason::Replaced`].
    quarantined_with_tails: Mutex<BTreeSet<(LogLocation, chronik_core::wal::quarantine::Name)>>,
    pub orders: Orders,
    /// `--replace`. It only lets the node log what is lost.
    pub replaces_directory: bool,
    /// `None` without a data directory.
    pub removed_files: Option<Arc<dyn removed_files::RemovedFiles>>,
    /// `None` if this program cannot start processes for shadows.
    pub shadows: Option<Box<dyn Shadows>>,
    pub observer: Option<Box<dyn LogObserver>>,
}

/// Runs engines as shadows, apart from the broker and its data.
pub trait Shadows: Send + Sync {
    /// The store of a topic's shadow. Its data is deleted when the last reference is dropped.
    fn store(&self, topic: TopicId, engine: &str) -> Result<Arc<dyn ShadowStore>, String>;
}

/// The data of one shadow.
#[async_trait]
pub trait ShadowStore: Send + Sync {
    /// The engine, after the shadow's last command was carried out. Logs of the engine before the command return
    /// [`chronik_core::wal::WalError::Closed`]. The engine stops when the last reference is dropped.
    async fn engine(&self, shadow: &Shadow) -> Result<Arc<dyn WalEngine>, String>;
}

impl Engines {
    /// A single engine, for the metadata and for all topics with the storage `name`.
    pub fn only(name: &str, engine: Arc<dyn WalEngine>) -> Self {
        let runtime = Arc::<OnceLock<_>>::default();
        let state_files = Arc::new(StateFiles::new(runtime.clone()));
        let owner = LogOwnership::default();
        Self {
            registry: EngineRegistry::new(name, engine),
            disks: disks::DiskManager::new(state_files.clone()),
            created: created::CreatedLogs::new(state_files.clone()),
            lost_ends: lost_ends::LostEnds::new(state_files.clone(), owner.has_work.clone()),
            state_files,
            owner,
            runtime,
            replicas: Mutex::default(),
            format: AtomicI16::new(0),
            checkpoint_logs: Mutex::default(),
            whole_checkpoint_bytes_max: checkpoints::WHOLE_BYTES_MAX,
            quarantined_with_tails: Mutex::default(),
            absent: Absent::default(),
            orders: Orders::default(),
            replaces_directory: false,
            removed_files: None,
            shadows: None,
            observer: None,
        }
    }

    /// Opens and deletes no logs in an engine that has started, for this reason. Call it before any log is opened.
    pub fn refuse(&self, name: &str, why: String) {
        self.registry.refuse(name, why);
        lock(&self.replicas)
            .values()
            .for_each(|replica| lock(&replica.kept_by).retain(|location| *location != LogLocation::of_engine(name)));
        self.absent.add(name);
    }

    /// Adds an engine with these logs while the broker runs, or describes one anew after its upgrade.
    pub fn add_later(&self, name: &str, label: String, engine: Arc<dyn WalEngine>, logs: &[LogId]) {
        let is_new = self.registry.is_missing(name);
        // If another engine serves a replica already, the next start compares the two logs.
        for log in logs.iter().filter(|log| self.paired_log(**log).is_none()) {
            lock(&self.replica(*log).kept_by).insert(LogLocation::of_engine(name));
        }
        self.registry.add_later(name, label, engine);
        if is_new {
            self.absent.remove(name);
            lock(&self.registry.processes.changes).has_new_engine = true;
        }
    }

    /// Whether logs were found in this engine.
    pub fn has_found_logs_in(&self, name: &str) -> bool {
        lock(&self.replicas).values().any(|replica| lock(&replica.kept_by).contains(&LogLocation::of_engine(name)))
    }

    /// Records the engine in which these logs were found at the start.
    pub fn set_found(&mut self, engine: &str, logs: impl IntoIterator<Item = LogId>) {
        for log in logs.into_iter().filter(|log| !is_checkpoint_log(*log)) {
            lock(&self.replica(log).kept_by).insert(LogLocation::of_engine(engine));
        }
    }

    /// Whether logs were found that may belong to another engine than their topic's.
    pub fn has_found_logs(&self) -> bool {
        !lock(&self.replicas).is_empty()
    }

    pub fn engine(&self, location: &LogLocation) -> Result<Arc<dyn WalEngine>, LogError> {
        self.disks.engine(location).unwrap_or_else(|| self.registry.engine(location.engine()))
    }

    /// The total usage of all engines. Several disks count as one device.
    pub fn usage(&self) -> Usage {
        self.disks.add_to(self.registry.usage(), self.registry.default_name())
    }

    /// The size and the free space of an engine's device, if it reports them.
    pub fn device(&self, name: &str) -> Option<(u64, u64)> {
        self.device_of(&LogLocation::named(name))
    }

    /// Closes the engines of the further disks, and then the others.
    pub async fn close(&self) -> Result<(), EngineError> {
        self.close_disks().await.and(self.registry.close().await)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_core::wal::{OpenMode, OpenOptions};
    use chronik_storage_memory::MemoryEngine;

    #[tokio::test]
    async fn logs_of_another_engine_are_not_created_again() {
        let mut engines = Engines::only("segment", Arc::new(MemoryEngine::new(1 << 20)));
        let id = LogId { topic: TopicId([7; 16]), partition: 0 };
        let options = OpenOptions { mode: OpenMode::CreateIfMissing, segment_bytes: 1 << 20 };
        let plugin = Arc::new(MemoryEngine::new(1 << 20));
        plugin.open(id, options).await.expect("created");
        engines.registry.add("plugin", "plugin".into(), plugin);
        engines.set_found("plugin", [id]);
        let why = engines
            .open("segment", None, id, options, Unsynced::Later)
            .await
            .err()
            .map(|why| why.to_string())
            .unwrap_or_default();
        assert!(
            why.contains("chronik.storage=segment, but its records are kept by the storage engine plugin"),
            "{why}"
        );
        assert_eq!(engines.registry.for_metadata().list().await.expect("listed"), [], "no log was created");
        assert!(engines.open("segment", None, LogId { partition: 1, ..id }, options, Unsynced::Later).await.is_ok());
    }

    #[tokio::test]
    async fn an_unusable_engine_is_listed_and_reports_its_reason() {
        let mut engines = Engines::only("segment", Arc::new(MemoryEngine::new(1 << 20)));
        engines.registry.add_unusable("cold", "its file is not there".to_owned());
        assert_eq!(engines.registry.names(), ["segment", "cold"]);
        assert!(engines.registry.stored("cold").is_none() && engines.registry.traits().traits("cold").is_none());
        let deleted = engines.delete("cold", LogId::default()).await;
        assert!(deleted.is_err_and(|why| why.to_string().contains("its file is not there")));
        assert_eq!(engines.usage().logs, 0);
        assert!(engines.close().await.is_ok());
    }
}
