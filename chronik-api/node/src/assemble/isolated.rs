//! The plug-ins with `isolation = "process"`. A reload of the configuration adds and upgrades them.

use super::owners;
use super::plugin::{self, PluginStartError, Started};
use crate::supervisor::{IsolatedEngine, Launch, Setup};
use chronik_config::{Config, ConfiguredPlugin, Engine, Isolation};
use chronik_core::causes::with_causes;
use chronik_core::wal::WalEngine;
use chronik_replicas::engines::Engines;
use chronik_runtime::lock;
use chronik_runtime::tasks::Tasks;
use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, OnceLock, Weak};

/// Why a plug-in that is only for shadows serves no topic.
pub(super) const ONLY_FOR_SHADOWS: &str = "it has shadow_only = true in [[storage.plugins]]";

/// Changes when the file of a library is replaced or written.
type FileIdentity = Option<(u64, u64, i64, i64)>;

fn identity(plugin: &ConfiguredPlugin) -> FileIdentity {
    let file = plugin.options.path.as_ref()?.metadata().ok()?;
    Some((file.dev(), file.ino(), file.mtime(), file.mtime_nsec()))
}

fn is_only_for_shadows(config: &Config, name: &Engine) -> bool {
    config.storage.plugins.iter().any(|plugin| plugin.shadow_only && plugin.name == name.word())
}

/// The plug-ins of a broker.
pub struct Plugins {
    /// The executable `chronik`.
    program: Option<PathBuf>,
    /// The configuration of the start.
    pub config: Config,
    /// The settings in use, by the name of the engine.
    configured: Mutex<BTreeMap<String, ConfiguredPlugin>>,
    isolated: Mutex<BTreeMap<String, (Weak<IsolatedEngine>, FileIdentity)>>,
    /// The broker's engines and the id of its cluster.
    serving: OnceLock<(Weak<Engines>, String)>,
    tasks: Tasks,
}

impl Plugins {
    pub fn new(config: &Config, program: Option<PathBuf>) -> Self {
        let named = |plugin: ConfiguredPlugin| (plugin.engine.word().to_owned(), plugin);
        let configured = Mutex::new(config.storage.configured_plugins().into_iter().map(named).collect());
        Self {
            program,
            config: config.clone(),
            configured,
            isolated: Mutex::default(),
            serving: OnceLock::new(),
            tasks: Tasks::default(),
        }
    }

    /// Reports the panics of the supervising tasks with those of the broker.
    pub fn watched_by(self, tasks: &Tasks) -> Self {
        Self { tasks: tasks.clone(), ..self }
    }

    /// The settings of the plug-in with this name.
    pub fn configured(&self, name: &str) -> Option<ConfiguredPlugin> {
        lock(&self.configured).get(name).cloned()
    }

    /// Allows reloads from now on.
    pub fn serve(&self, engines: &Arc<Engines>, cluster: &str) {
        self.serving.get_or_init(|| (Arc::downgrade(engines), cluster.to_owned()));
    }

    /// Starts the process of a plug-in.
    pub(super) async fn start(
        &self,
        engines: &Engines,
        plugin: &ConfiguredPlugin,
    ) -> Result<Started, PluginStartError> {
        let no_program = "only the program `chronik` can run a plug-in with isolation = \"process\"";
        let program = self.program.clone().ok_or_else(|| PluginStartError::Configuration(no_program.into()))?;
        let (setup, file) = (Setup::of_plugin(&self.config, plugin), identity(plugin));
        let launch =
            Launch { program, setup, verify: Some(plugin::verifier()), processes: engines.registry.processes.clone() };
        let engine = Arc::new(
            IsolatedEngine::start_watched(launch, self.tasks.clone()).await.map_err(PluginStartError::Process)?,
        );
        lock(&self.isolated).insert(plugin.engine.word().to_owned(), (Arc::downgrade(&engine), file));
        Ok(Started { label: engine.label(), engine })
    }

    /// Adds and upgrades plug-ins, and logs the results. Returns the keys of those whose changes need a restart, or `None` if
    /// the broker is not serving yet.
    pub async fn reload(&self, wanted: &Config) -> Option<Vec<String>> {
        let (engines, cluster) = self.serving.get()?;
        // A single broker in memory would forget the topics of a plug-in.
        let engines = engines.upgrade().filter(|_| self.config.has_data_dir())?;
        let (plugins, mut need_restart) = (wanted.storage.configured_plugins(), Vec::new());
        for plugin in &plugins {
            let name = plugin.engine.word();
            let is_changed = self.configured(name).is_none_or(|before| before.options != plugin.options);
            let isolated = lock(&self.isolated).get(name).and_then(|(engine, file)| Some((engine.upgrade()?, *file)));
            let (serves, is_for_shadows) =
                (engines.registry.stored(name).is_some(), is_only_for_shadows(wanted, &plugin.engine));
            let wants_process = plugin.options.isolation == Isolation::Process && !is_for_shadows;
            let outcome = match isolated.filter(|_| serves && wants_process) {
                Some((_, file)) if !is_changed && file == identity(plugin) => continue,
                Some((engine, _)) => self.upgrade(&engines, engine, plugin).await,
                None if !serves && wants_process => self.add(&engines, cluster, plugin).await,
                None if !serves && is_for_shadows => {
                    if !engines.registry.names().contains(&name) {
                        engines.registry.add_unusable_later(name, ONLY_FOR_SHADOWS.into());
                    }
                    Ok(())
                }
                None => {
                    let was_for_shadows = !serves && is_only_for_shadows(&self.config, &plugin.engine);
                    need_restart.extend((is_changed || is_for_shadows || was_for_shadows).then(|| plugin.at.clone()));
                    continue;
                }
            };
            match outcome {
                Ok(()) => drop(lock(&self.configured).insert(name.to_owned(), plugin.clone())),
                Err(why) => {
                    tracing::error!(engine = name, "SIGHUP: the new settings of a storage plug-in are not used: {why}")
                }
            }
        }
        let is_removed = |name: &&String| plugins.iter().all(|plugin| plugin.engine.word() != *name);
        need_restart
            .extend(lock(&self.configured).keys().filter(is_removed).map(|name| format!("storage.plugins ({name})")));
        Some(need_restart)
    }

    async fn add(&self, engines: &Engines, cluster: &str, plugin: &ConfiguredPlugin) -> Result<(), String> {
        let Started { engine, label } = self.start(engines, plugin).await.map_err(|why| with_causes(&why))?;
        if plugin.engine == self.config.storage.engine {
            let has = engine.capabilities();
            super::engines::check_default(&self.config, plugin.engine.word(), has.survives, has.segments)
                .map_err(|why| format!("{why}, and restart the broker"))?;
        }
        if plugin.engine == *self.config.storage.engine_of_internal_topics() {
            let survives = engine.capabilities().survives;
            super::engines::check_internal(&self.config, plugin.engine.word(), survives, engine.replaces_segments())
                .map_err(|why| format!("{why}, and restart the broker"))?;
        }
        let logs = engine.list().await.map_err(|why| with_causes(&why))?;
        owners::claim(&self.config, &plugin.engine, cluster, !logs.is_empty())?;
        let (name, kept) = (plugin.engine.word(), engine.capabilities().survives.in_words());
        engines.add_later(name, format!("{name} {label}"), engine, &logs);
        tracing::info!(engine = name, plugin = label, "SIGHUP: a storage plug-in was added; what it keeps {kept}");
        Ok(())
    }

    async fn upgrade(
        &self,
        engines: &Engines,
        engine: Arc<IsolatedEngine>,
        plugin: &ConfiguredPlugin,
    ) -> Result<(), String> {
        let (name, file) = (plugin.engine.word(), identity(plugin));
        engine.upgrade(Setup::of_plugin(&self.config, plugin)).await?;
        lock(&self.isolated).insert(name.to_owned(), (Arc::downgrade(&engine), file));
        let label = engine.label();
        engines.add_later(name, format!("{name} {label}"), engine as Arc<dyn WalEngine>, &[]);
        tracing::info!(engine = name, plugin = label, "SIGHUP: a storage plug-in was upgraded");
        Ok(())
    }
}
