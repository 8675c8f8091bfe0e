//! The storage engines of a broker, by the names that topics use. It knows no log.
//!
//! Engines are added at the start, and while the broker runs. No other lock is taken under those of [`Processes`].

use super::LogError;
use chronik_core::metadata::engines::{Added, EngineTraits, StorageEngines};
use chronik_core::wal::{EngineError, Survives, Usage, WalEngine};
use chronik_runtime::lock;
use std::collections::{BTreeMap, BTreeSet};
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

/// What has changed since [`EngineRegistry::take_changes`].
#[derive(Default)]
pub struct Changes {
    /// The engines whose processes have ended or started.
    pub restarted: BTreeSet<String>,
    /// An engine can be used that could not be used before.
    pub has_new_engine: bool,
}

/// The states of the engines that run in processes of their own.
#[derive(Default)]
pub struct Processes {
    /// The engines without a process, with the reasons.
    ended: Mutex<BTreeMap<String, String>>,
    pub(super) changes: Mutex<Changes>,
}

impl Processes {
    /// The process of this engine has ended for this reason, and its logs have failed. With `None` it runs again.
    pub fn report(&self, engine: &str, ended: Option<String>) {
        match ended {
            Some(why) => lock(&self.ended).insert(engine.to_owned(), why),
            None => lock(&self.ended).remove(engine),
        };
        lock(&self.changes).restarted.insert(engine.to_owned());
    }

    /// Why the engine has no process now.
    pub fn ended(&self, engine: &str) -> Option<String> {
        lock(&self.ended).get(engine).cloned()
    }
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

pub struct EngineRegistry {
    default: String,
    /// The engine of new internal topics, if it is not the default one.
    internal: Option<String>,
    configured: BTreeMap<String, Configured>,
    /// Has priority over `configured`.
    added: Added<Configured>,
    added_traits: Added<Result<EngineTraits, String>>,
    pub processes: Arc<Processes>,
    metadata: Arc<dyn WalEngine>,
}

impl EngineRegistry {
    /// A single engine, for the metadata and for all topics with the storage `name`.
    pub(super) fn new(name: &str, engine: Arc<dyn WalEngine>) -> Self {
        Self {
            default: name.to_owned(),
            internal: None,
            configured: BTreeMap::from([(name.to_owned(), Configured::new(name.to_owned(), engine.clone()))]),
            added: Added::default(),
            added_traits: Added::default(),
            processes: Arc::default(),
            metadata: engine,
        }
    }

    /// The engine of topics that do not name one.
    pub(super) fn default_name(&self) -> &str {
        &self.default
    }

    pub(super) fn engine(&self, name: &str) -> Result<Arc<dyn WalEngine>, LogError> {
        match self.get(name).map(|configured| (&configured.engine, configured.refused.get())) {
            Some((Ok(engine), None)) => Ok(engine.clone()),
            Some((Err(why), _) | (_, Some(why))) => Err(LogError::Unusable { name: name.to_owned(), why: why.clone() }),
            None => Err(LogError::NotConfigured { name: name.to_owned(), has: self.names().join(", ") }),
        }
    }

    /// From now on, [`Self::engine`] fails for this reason.
    pub(super) fn refuse(&self, name: &str, why: String) {
        self.get(name).into_iter().for_each(|configured| drop(configured.refused.set(why.clone())));
    }

    /// Like [`Self::add`], while the broker runs. A refused engine stays so.
    pub(super) fn add_later(&self, name: &str, label: String, engine: Arc<dyn WalEngine>) {
        let refused = self.get(name).map(|former| former.refused.clone()).unwrap_or_default();
        self.replace(name, Configured { refused, ..Configured::new(label, engine) });
    }

    /// The total usage of all engines. The device is that of the default engine, or else of the built-in one.
    pub(super) fn usage(&self) -> Usage {
        let device = Usage { logs: 0, bytes: 0, memory_bytes: 0, ..self.default_usage() };
        self.usable().map(|engine| engine.usage()).fold(device, |all, one| Usage {
            logs: all.logs + one.logs,
            bytes: all.bytes + one.bytes,
            memory_bytes: all.memory_bytes + one.memory_bytes,
            ..all
        })
    }

    /// Closes all engines, even if one fails. The built-in engine is closed last, since it contains the metadata.
    pub(super) async fn close(&self) -> Result<(), EngineError> {
        let mut closed = Ok(());
        for engine in self.usable().filter(|engine| !Arc::ptr_eq(engine, &self.metadata)).chain([&self.metadata]) {
            closed = closed.and(engine.close().await);
        }
        closed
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

    fn usable(&self) -> impl Iterator<Item = &Arc<dyn WalEngine>> {
        self.all().into_values().filter_map(|configured| configured.engine.as_ref().ok())
    }

    fn default_usage(&self) -> Usage {
        self.engine(&self.default).unwrap_or_else(|_| self.metadata.clone()).usage()
    }

    /// The size and the free space of the default engine's device. Of several disks, it is that of the data directory.
    pub(crate) fn default_device(&self) -> Option<(u64, u64)> {
        let usage = self.default_usage();
        usage.device_total_bytes.zip(usage.device_free_bytes)
    }

    /// Like [`Self::add_unusable`], while the broker runs.
    pub fn add_unusable_later(&self, name: &str, why: String) {
        self.replace(name, Configured::unusable(name, why));
    }

    /// The controller learns of the engine last, so that it creates no topic before the engine is there.
    fn replace(&self, name: &str, configured: Configured) {
        let traits = configured.traits();
        self.added.push(name, configured);
        self.added_traits.push(name, traits);
    }

    pub fn take_changes(&self) -> Changes {
        std::mem::take(&mut *lock(&self.processes.changes))
    }

    /// Whether the engine is not configured, or has not started.
    pub fn is_missing(&self, name: &str) -> bool {
        self.stored(name).is_none()
    }
}
