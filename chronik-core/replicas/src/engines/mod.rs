//! All storage engines of this broker, by the name that topics use.
//!
//! Invariant: a log is created only in the engine that its topic names. If that engine is not available, the
//! partition is offline, since an empty log in another engine would look like the loss of all records. The metadata of
//! a single broker is always in a built-in engine, so that the topics are known when a plug-in fails.
//!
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
//! - [`later`]: engines that are added, and processes of engines that end, while the broker runs.
//! - `removed_files`: the directory for truncated records that may have been acknowledged.
//! - [`owner`], [`strays`]: whether a log belongs to a replica, and what becomes of the others.

mod absent;
pub mod checkpoints;
pub mod copies;
mod created;
pub mod disks;
pub mod hung;
mod later;
mod logs;
mod lost_ends;
mod owner;
pub mod paired_log;
pub mod pairing;
pub mod quarantine;
pub mod removed_files;
mod role;
pub(crate) mod stale_copies;
pub mod state_files;
mod strays;

pub use absent::Orders;
pub use disks::engine_of;
pub use later::{Changes, Processes};
pub use logs::Unsynced;
pub(crate) use lost_ends::LostEnd;
pub use role::is_incomplete;

use async_trait::async_trait;
use chronik_core::copies::LogLocation;
use chronik_core::ids::{LogId, TopicId};
use chronik_core::metadata::engines::{Added, EngineTraits, StorageEngines};
use chronik_core::metadata::log_identity::Stray;
use chronik_core::metadata::second_engine::Shadow;
use chronik_core::partition::parts::is_checkpoint_log;
use chronik_core::wal::{EngineError, Survives, Usage, WalEngine};
use chronik_runtime::lock;
use chronik_runtime::observer::LogObserver;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicI16;
use std::sync::{Arc, Mutex, OnceLock};

/// The storage engine of a topic, or the default one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EngineInfo {
    /// The engine's name. For a plug-in, also its own name and version.
    pub engine: String,
    pub survives: Survives,
}

impl EngineInfo {
    /// The value of `chronik.storage.survives`.
    pub fn survives(&self) -> &'static str {
        self.survives.word()
    }
}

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

/// A configured engine.
struct Configured {
    /// The engine, or why it cannot be used.
    engine: Result<Arc<dyn WalEngine>, String>,
    /// Why an engine that has started is not used.
    refused: OnceLock<String>,
    stored: EngineInfo,
    segments: bool,
    replaces_segments: bool,
}

/// The storage engines of a broker.
pub struct Engines {
    default: String,
    /// The engine of new internal topics, if it is not the default one.
    internal: Option<String>,
    configured: BTreeMap<String, Configured>,
    /// Has priority over `configured`.
    added: Added<Configured>,
    added_traits: Added<Result<EngineTraits, String>>,
    pub processes: Arc<Processes>,
    metadata: Arc<dyn WalEngine>,
    /// `None` if the node has only its data directory.
    disks: Option<disks::DiskSet>,
    /// The fitness of the data directory in that case.
    only_disk: Mutex<chronik_core::disks::fitness::Fitness>,
    replicas: Mutex<BTreeMap<LogId, Arc<logs::Replica>>>,
    /// The format that the logs of replicas may use.
    format: AtomicI16,
    /// The replicas that may have a checkpoint log.
    checkpoint_logs: Mutex<BTreeSet<LogId>>,
    whole_checkpoint_bytes_max: usize,
    /// For the time limit of checkpoints. Set by the table of the replicas.
    pub runtime: std::sync::OnceLock<chronik_runtime::Runtime>,
    /// The logs that this process has quarantined for [`quarantine::Reason::Replaced`].
    quarantined_with_tails: Mutex<BTreeSet<(LogLocation, chronik_core::wal::quarantine::Name)>>,
    owner: owner::Owner,
    absent: absent::Absent,
    created: created::Created,
    lost_ends: lost_ends::LostEnds,
    /// The state files that were found damaged, and whether each was written since.
    damaged_state_files: Mutex<BTreeMap<&'static str, bool>>,
    /// `None` without a data directory.
    pub state_files: Option<Arc<dyn state_files::StateFiles>>,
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

impl Configured {
    fn new(label: String, engine: Arc<dyn WalEngine>) -> Self {
        let capabilities = engine.capabilities();
        let stored = EngineInfo { engine: label, survives: capabilities.survives };
        let replaces_segments = capabilities.segments && engine.replaces_segments();
        Self {
            engine: Ok(engine),
            refused: OnceLock::new(),
            stored,
            segments: capabilities.segments,
            replaces_segments,
        }
    }

    fn unusable(name: &str, why: String) -> Self {
        let stored = EngineInfo { engine: name.to_owned(), survives: Survives::Nothing };
        Self { engine: Err(why), refused: OnceLock::new(), stored, segments: false, replaces_segments: false }
    }

    fn traits(&self) -> Result<EngineTraits, String> {
        self.engine.as_ref().map_err(String::clone).map(|_| EngineTraits {
            label: self.stored.engine.clone(),
            survives: self.stored.survives,
            segments: self.segments,
            replaces_segments: self.replaces_segments,
        })
    }
}

impl Engines {
    /// A single engine, for the metadata and for all topics with the storage `name`.
    pub fn only(name: &str, engine: Arc<dyn WalEngine>) -> Self {
        let configured = BTreeMap::from([(name.to_owned(), Configured::new(name.to_owned(), engine.clone()))]);
        Self {
            default: name.to_owned(),
            internal: None,
            configured,
            added: Added::default(),
            added_traits: Added::default(),
            processes: Arc::default(),
            metadata: engine,
            disks: None,
            only_disk: Mutex::default(),
            replicas: Mutex::default(),
            format: AtomicI16::new(0),
            checkpoint_logs: Mutex::default(),
            runtime: Default::default(),
            whole_checkpoint_bytes_max: checkpoints::WHOLE_BYTES_MAX,
            quarantined_with_tails: Mutex::default(),
            owner: owner::Owner::default(),
            absent: absent::Absent::default(),
            created: Default::default(),
            lost_ends: Default::default(),
            damaged_state_files: Mutex::default(),
            state_files: None,
            orders: Orders::default(),
            replaces_directory: false,
            removed_files: None,
            shadows: None,
            observer: None,
        }
    }

    /// Sets the engine of topics that do not name one.
    pub fn set_default(&mut self, name: &str) {
        self.default = name.to_owned();
    }

    /// Sets the engine of new internal topics. Without this call, it is the default one.
    pub fn set_internal(&mut self, name: &str) {
        self.internal = Some(name.to_owned());
    }

    /// Adds an engine. `label` describes it to users.
    pub fn add(&mut self, name: &str, label: String, engine: Arc<dyn WalEngine>) {
        self.configured.insert(name.to_owned(), Configured::new(label, engine));
    }

    /// Adds an engine that cannot be used, with the reason. Its topics are offline.
    pub fn add_unusable(&mut self, name: &str, why: String) {
        self.configured.insert(name.to_owned(), Configured::unusable(name, why));
    }

    fn get(&self, name: &str) -> Option<&Configured> {
        self.added.get(name).or_else(|| self.configured.get(name))
    }

    fn all(&self) -> BTreeMap<&str, &Configured> {
        let mut all: BTreeMap<_, _> = self.configured.iter().map(|(name, it)| (name.as_str(), it)).collect();
        all.extend(self.added.iter());
        all
    }

    /// Opens and deletes no logs in an engine that has started, for this reason. Call it before any log is opened.
    pub fn refuse(&self, name: &str, why: String) {
        self.get(name).into_iter().for_each(|configured| drop(configured.refused.set(why.clone())));
        lock(&self.replicas)
            .values()
            .for_each(|replica| lock(&replica.kept_by).retain(|location| *location != LogLocation::of_engine(name)));
        self.set_absent(name);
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

    /// The default engine's description and whether it keeps segments; `None` if it cannot be used.
    pub fn usable_default(&self) -> Option<(&EngineInfo, bool)> {
        let default = self.get(&self.default).filter(|configured| configured.engine.is_ok())?;
        Some((&default.stored, default.segments))
    }

    /// The storage of topics that do not name an engine.
    pub fn default_stored(&self) -> EngineInfo {
        let unknown = || EngineInfo { engine: self.default.clone(), survives: Survives::Nothing };
        self.get(&self.default).map_or_else(unknown, |configured| configured.stored.clone())
    }

    /// The storage of a named engine; `None` if it does not exist or cannot be used.
    pub fn stored(&self, name: &str) -> Option<&EngineInfo> {
        self.get(name).filter(|configured| configured.engine.is_ok()).map(|configured| &configured.stored)
    }

    /// The names of all engines, the default one first.
    pub fn names(&self) -> Vec<&str> {
        let others = self.all().into_keys().filter(|name| *name != self.default);
        std::iter::once(self.default.as_str()).chain(others).collect()
    }

    /// Whether logs in this engine can be compacted.
    pub fn replaces_segments(&self, name: &str) -> bool {
        self.get(name).is_some_and(|configured| configured.replaces_segments)
    }

    /// The properties of the engines that the controller's decisions need.
    pub fn traits(&self) -> StorageEngines {
        let configured = self.configured.iter().map(|(name, configured)| (name.clone(), configured.traits())).collect();
        StorageEngines::new(self.default.clone(), configured)
            .with_internal(self.internal.clone())
            .with_added(self.added_traits.clone())
    }

    /// The engine for the metadata of a single broker.
    pub fn for_metadata(&self) -> &Arc<dyn WalEngine> {
        &self.metadata
    }

    pub fn engine(&self, location: &LogLocation) -> Result<Arc<dyn WalEngine>, LogError> {
        if let Some(engine) = self.engine_of_disk(location) {
            return engine;
        }
        let name = location.engine();
        match self.get(name).map(|configured| (&configured.engine, configured.refused.get())) {
            Some((Ok(engine), None)) => Ok(engine.clone()),
            Some((Err(why), _) | (_, Some(why))) => Err(LogError::Unusable { name: name.to_owned(), why: why.clone() }),
            None => Err(LogError::NotConfigured { name: name.to_owned(), has: self.names().join(", ") }),
        }
    }

    fn usable(&self) -> impl Iterator<Item = &Arc<dyn WalEngine>> {
        self.all().into_values().filter_map(|configured| configured.engine.as_ref().ok())
    }

    /// The total usage of all engines. The device is that of the default engine, or else of the built-in one. Several disks count
    /// as one device.
    pub fn usage(&self) -> Usage {
        let device = self.default_usage();
        let all = self.usable().map(|engine| engine.usage()).fold(
            Usage { logs: 0, bytes: 0, memory_bytes: 0, ..device },
            |all, one| Usage {
                logs: all.logs + one.logs,
                bytes: all.bytes + one.bytes,
                memory_bytes: all.memory_bytes + one.memory_bytes,
                ..all
            },
        );
        self.with_disks(all)
    }

    fn default_usage(&self) -> Usage {
        self.engine(&LogLocation::of_engine(&self.default)).unwrap_or_else(|_| self.metadata.clone()).usage()
    }

    /// The size and the free space of the default engine's device. Of several disks, it is that of the data directory.
    pub(crate) fn default_device(&self) -> Option<(u64, u64)> {
        let usage = self.default_usage();
        usage.device_total_bytes.zip(usage.device_free_bytes)
    }

    /// The size and the free space of an engine's device, if it reports them.
    pub fn device(&self, name: &str) -> Option<(u64, u64)> {
        self.device_of(&LogLocation::named(name))
    }

    /// Closes all engines, even if one fails. The built-in engine is closed last, since it contains the metadata.
    pub async fn close(&self) -> Result<(), EngineError> {
        let mut closed = self.close_disks().await;
        for engine in self.usable().filter(|engine| !Arc::ptr_eq(engine, &self.metadata)).chain([&self.metadata]) {
            let outcome = engine.close().await;
            if closed.is_ok() {
                closed = outcome;
            }
        }
        closed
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
        engines.add("plugin", "plugin".into(), plugin);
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
        assert_eq!(engines.for_metadata().list().await.expect("listed"), [], "no log was created");
        assert!(engines.open("segment", None, LogId { partition: 1, ..id }, options, Unsynced::Later).await.is_ok());
    }

    #[tokio::test]
    async fn an_unusable_engine_is_listed_and_reports_its_reason() {
        let mut engines = Engines::only("segment", Arc::new(MemoryEngine::new(1 << 20)));
        engines.add_unusable("cold", "its file is not there".to_owned());
        assert_eq!(engines.names(), ["segment", "cold"]);
        assert!(engines.stored("cold").is_none() && engines.traits().traits("cold").is_none());
        let deleted = engines.delete("cold", LogId::default()).await;
        assert!(deleted.is_err_and(|why| why.to_string().contains("its file is not there")));
        assert_eq!(engines.usage().logs, 0);
        assert!(engines.close().await.is_ok());
    }
}
