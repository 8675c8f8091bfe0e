//! Which plug-in and which cluster the directory of a storage engine belongs to.
//!
//! Another plug-in would find no logs in the directory, and would serve its topics empty. The owner is stored in a file beside
//! the directory, since the directory itself is for the plug-in alone. A directory without files has no owner.

use super::plugin::{self, PLUGIN_DIRECTORY, PLUGINS_DIRECTORY, PluginStartError};
use chronik_config::{Config, Engine, PluginOptions};
use chronik_replicas::engines::{Engines, state_files};
use serde_json::{Value, json};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

const FORMAT: u64 = 1;

#[derive(Clone, Debug, PartialEq, Eq)]
struct Owner {
    /// The name that the plug-in reports. Its version may change.
    plugin: String,
    cluster: Option<String>,
}

fn file(directory: &Path) -> PathBuf {
    directory.with_extension(state_files::OWNER)
}

fn has_files(directory: &Path) -> bool {
    fs::read_dir(directory).is_ok_and(|mut entries| entries.next().is_some())
}

impl Owner {
    fn read(directory: &Path) -> Result<Option<Self>, PluginStartError> {
        let path = file(directory);
        let unreadable = |why: String| {
            PluginStartError::Owner(format!(
                "{} cannot be read: {why}. If the configured plug-in has written the directory beside it for this cluster, \
                 move the file away, and restart",
                path.display()
            ))
        };
        let stored: Value = match fs::read(&path) {
            Ok(bytes) => serde_json::from_slice(&bytes).map_err(|why| unreadable(why.to_string()))?,
            Err(why) if why.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(why) => return Err(unreadable(why.to_string())),
        };
        let plugin = stored["plugin"].as_str().filter(|_| stored["format"] == FORMAT);
        let plugin = plugin.ok_or_else(|| unreadable(format!("it is not in format {FORMAT}")))?.to_owned();
        Ok(Some(Self { plugin, cluster: stored["cluster"].as_str().map(str::to_owned) }))
    }

    /// A failure is only logged, so that a broker starts with a full disk. The next start tries again.
    fn write(&self, directory: &Path) {
        let (path, content) =
            (file(directory), json!({ "format": FORMAT, "plugin": self.plugin, "cluster": self.cluster }));
        if let Err(why) = super::state_files::replace(&path, format!("{content}\n").as_bytes()) {
            tracing::warn!("{} cannot be written: {why}", path.display());
        }
    }
}

/// Refuses another plug-in than the one that has written the engine's directory. It is only loaded for that, not started.
pub async fn check_plugin(config: &Config, name: &Engine, given: &PluginOptions) -> Result<(), PluginStartError> {
    let directory = plugin::directory(config, name);
    if !has_files(&directory) {
        return Ok(());
    }
    let Some(owner) = Owner::read(&directory)? else { return Ok(()) };
    let found = plugin::inspect(config, name, given).await?.name;
    if found == owner.plugin {
        return Ok(());
    }
    Err(PluginStartError::Owner(format!(
        "{} was written by the plug-in {}, and the configured file is the plug-in {found}. Configure {1} again, and give {found} \
         another engine name. If {found} is {1} under a new name, delete {}",
        directory.display(),
        owner.plugin,
        file(&directory).display()
    )))
}

/// Records the plug-in that has started in the engine's directory.
pub(super) fn record_plugin(config: &Config, name: &Engine, plugin: &str) {
    let directory = plugin::directory(config, name);
    if !Owner::read(&directory).is_ok_and(|owner| owner.is_some_and(|owner| owner.plugin == plugin)) {
        Owner { plugin: plugin.to_owned(), cluster: None }.write(&directory);
    }
}

/// Records the cluster of the plug-ins' directories. An engine with the logs of another cluster is not used.
pub fn check_cluster(config: &Config, engines: &Engines, cluster: &str) {
    for name in config.storage.configured_plugins().into_iter().map(|plugin| plugin.engine) {
        if engines.registry.stored(name.word()).is_some()
            && let Err(why) = claim(config, &name, cluster, engines.has_found_logs_in(name.word()))
        {
            tracing::error!(engine = name.word(), "a storage plug-in is not used, and its topics are offline: {why}");
            engines.refuse(name.word(), why);
        }
    }
}

/// Records the cluster of an engine that has started, unless it has logs of another one.
pub(super) fn claim(config: &Config, name: &Engine, cluster: &str, has_logs: bool) -> Result<(), String> {
    let directory = plugin::directory(config, name);
    let Some(owner) = Owner::read(&directory).ok().flatten().filter(|_| !cluster.is_empty()) else { return Ok(()) };
    match owner.cluster {
        Some(known) if known == cluster => {}
        Some(other) if has_logs => {
            return Err(format!(
                "{} has logs of cluster {other}, and this is cluster {cluster}. Move that directory away, or start the broker \
                 with the metadata of cluster {other}",
                directory.display()
            ));
        }
        _ => Owner { cluster: Some(cluster.to_owned()), ..owner }.write(&directory),
    }
    Ok(())
}

/// Records the engines that have files in the data directory, and cannot be used or are not configured.
pub(super) fn find_absent(config: &Config, engines: &Engines) {
    let named = fs::read_dir(config.node.data_dir.join(PLUGINS_DIRECTORY)).into_iter().flatten().flatten();
    let named = named.map(|entry| (entry.file_name().to_string_lossy().into_owned(), entry.path()));
    for (name, directory) in named.chain([(Engine::Plugin.word().into(), config.node.data_dir.join(PLUGIN_DIRECTORY))])
    {
        if engines.registry.stored(&name).is_none() && has_files(&directory) {
            engines.absent.add(&name);
        }
    }
}
