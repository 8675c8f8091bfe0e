//! Runs the storage engine of a shadow in a process of its own, so that it cannot harm the broker.
//!
//! There is one process per topic. Its files are in `shadows/` of the data directory, which is emptied at each start.
//! [`crate::isolation`] runs the process.

use crate::config::{Config, ConfiguredPlugin, Engine, PluginOptions};
use async_trait::async_trait;
use chronik_core::ids::TopicId;
use chronik_core::metadata::second_engine::Shadow;
use chronik_core::wal::WalEngine;
use chronik_node::assemble::isolated::Plugins;
use chronik_node::supervisor::Setup;
use chronik_plugin_isolation::{Failure, Process};
use chronik_replicas::engines::{ShadowStore, Shadows};
use chronik_runtime::lock;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

/// The directory of all shadows in the data directory.
const DIRECTORY: &str = "shadows";
/// Each shadow takes a process, two threads and a queue in the broker.
const SHADOWS_MAX: usize = 64;
/// The time that an engine gets to close at a restart.
const CLOSE_WITHIN: Duration = Duration::from_secs(10);

/// Starts the processes of shadows.
pub struct ShadowProcesses {
    program: PathBuf,
    plugins: Arc<Plugins>,
    stores: Mutex<BTreeMap<(TopicId, String), Weak<Store>>>,
    /// Makes the directory of each store unique, since that of an earlier one may still be being deleted.
    count: AtomicU64,
}

impl ShadowProcesses {
    /// `program` is this executable. Deletes the files of earlier shadows.
    pub fn new(program: PathBuf, config: &Config) -> Self {
        Self::with(program, Arc::new(Plugins::new(config, None)))
    }

    /// Like [`Self::new`], for plug-ins that a reload may change.
    pub(crate) fn with(program: PathBuf, plugins: Arc<Plugins>) -> Self {
        let config = &plugins.config;
        // A single broker in memory does not own the data directory, and has no engine that uses it.
        if config.has_data_dir() {
            remove(&config.node.data_dir.join(DIRECTORY));
        }
        Self { program, plugins, stores: Mutex::default(), count: AtomicU64::new(0) }
    }
}

fn remove(directory: &Path) {
    match std::fs::remove_dir_all(directory) {
        Err(why) if why.kind() != std::io::ErrorKind::NotFound => {
            tracing::warn!(%why, "the files of a shadow could not be deleted: delete {}", directory.display());
        }
        _ => {}
    }
}

impl Shadows for ShadowProcesses {
    fn store(&self, topic: TopicId, engine: &str) -> Result<Arc<dyn ShadowStore>, String> {
        let mut stores = lock(&self.stores);
        stores.retain(|_, store| store.strong_count() > 0);
        let key = (topic, engine.to_owned());
        if stores.len() >= SHADOWS_MAX && !stores.contains_key(&key) {
            return Err(format!(
                "the broker has {SHADOWS_MAX} shadows, which is the limit: stop one, and restart this one"
            ));
        }
        let known = stores.entry(key).or_default();
        Ok(known.upgrade().unwrap_or_else(|| {
            let name = format!("{engine}-{}", self.count.fetch_add(1, Ordering::Relaxed));
            let directory = self.plugins.config.node.data_dir.join(DIRECTORY).join(name);
            let (program, plugins) = (self.program.clone(), self.plugins.clone());
            let store =
                Arc::new(Store { program, plugins, engine: engine.to_owned(), directory, last: Default::default() });
            *known = Arc::downgrade(&store);
            store
        }))
    }
}

/// A process, or why it did not start.
type Started = Result<Weak<Process>, String>;

/// The files of one shadow, and the process that uses them.
struct Store {
    program: PathBuf,
    plugins: Arc<Plugins>,
    engine: String,
    directory: PathBuf,
    /// The number of the last command, and the process since then.
    last: tokio::sync::Mutex<Option<(u32, Started)>>,
}

impl Store {
    /// With the plug-in's settings since the last reload.
    fn setup(&self) -> Setup {
        let built_in = || ConfiguredPlugin {
            at: String::new(),
            engine: Engine::Named(self.engine.clone()),
            options: PluginOptions::default(),
        };
        let engine = self.plugins.configured(&self.engine).unwrap_or_else(built_in);
        Setup::of_shadow(&self.plugins.config, &engine, self.directory.clone())
    }
}

#[async_trait]
impl ShadowStore for Store {
    async fn engine(&self, shadow: &Shadow) -> Result<Arc<dyn WalEngine>, String> {
        let mut last = self.last.lock().await;
        let (mut command, mut stopped) = (shadow.command, Ok(()));
        if let Some((number, process)) = &*last {
            command = command.max(*number);
            match process.clone().map(|process| process.upgrade()) {
                Ok(Some(process)) if command == *number => return Ok(process),
                Err(why) if command == *number => return Err(why),
                Ok(Some(process)) => {
                    stopped = process.stop((!shadow.kills).then_some(CLOSE_WITHIN), Failure::closed()).await
                }
                Ok(None) | Err(_) => {}
            }
        }
        // This stays if the caller stops waiting.
        *last = Some((command, Err("its engine has not started in time".into())));
        let started = match stopped {
            Ok(()) => Process::start(&self.program, self.setup().sent, None)
                .await
                .map_err(|why| format!("its engine has not started: {why}")),
            Err(why) => Err(why),
        };
        *last = Some((command, started.as_ref().map(Arc::downgrade).map_err(String::clone)));
        Ok(started?)
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        let (directory, process) = (self.directory.clone(), self.last.get_mut().take());
        process.and_then(|(_, process)| process.ok()?.upgrade()).into_iter().for_each(|process| process.kill());
        // Without a thread, the files stay until the next start.
        let _ = std::thread::Builder::new().name("shadow-remove".into()).spawn(move || remove(&directory));
    }
}
