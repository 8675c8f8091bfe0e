//! Starts the storage engines.
//!
//! `segment` and `memory` always exist, as do all configured plug-ins. The exception is a single broker with
//! `storage.engine = "memory"`, which has only `memory`: its metadata does not survive a restart, so logs in other
//! engines could not be found again.

use super::isolated::{ONLY_FOR_SHADOWS, Plugins};
use super::{LOGS_DIRECTORY, Purpose, StorageError, owners, plugin};
use super::{engines_on_disks, segment_engine, segment_engine_with, segment_options};
use chronik_config::{Config, ConfiguredPlugin, Durability, Engine, Isolation, PluginOptions};
use chronik_core::causes::with_causes;
use chronik_core::ids::TopicId;
use chronik_core::wal::{Survives, WalEngine};
use chronik_storage_memory::MemoryEngine;
use std::sync::Arc;

pub use chronik_replicas::engines::{Engines, LogError};

/// Starts all configured engines, and checks that the default engine supports the settings of `[topics]`.
pub async fn start(config: &Config) -> Result<Engines, StorageError> {
    start_for(config, Purpose::Serve).await
}

/// Like [`start`], for this purpose.
pub async fn start_for(config: &Config, purpose: Purpose) -> Result<Engines, StorageError> {
    start_with(config, purpose, Arc::new(MemoryEngine::new(config.storage.memory.bytes.as_u64()))).await
}

/// Like [`start_for`], with this engine as "memory".
pub async fn start_with(config: &Config, purpose: Purpose, memory: Arc<MemoryEngine>) -> Result<Engines, StorageError> {
    start_all(&Plugins::new(config, None), purpose, memory).await
}

/// Like [`start_with`], for the configuration of these plug-ins.
pub async fn start_all(
    plugins: &Plugins,
    purpose: Purpose,
    memory: Arc<MemoryEngine>,
) -> Result<Engines, StorageError> {
    let config = &plugins.config;
    let storage = &config.storage;
    if storage.engine == Engine::Memory && !config.is_cluster() {
        let engines = Engines::only(Engine::Memory.word(), memory);
        return check_defaults(&engines, config).map(|()| engines);
    }
    let directory = config.node.data_dir.join(LOGS_DIRECTORY);
    let built_in: Arc<dyn WalEngine> = Arc::new(segment_engine_with(
        |it| it.one_of(engines_on_disks(config)),
        directory,
        segment_options(config),
        purpose,
    )?);
    let mut engines = Engines::only(Engine::Segment.word(), built_in);
    engines.registry.set_default(storage.engine.word());
    engines.registry.set_internal(storage.engine_of_internal_topics().word());
    engines.registry.add(Engine::Memory.word(), Engine::Memory.word().to_owned(), memory);
    let started = match purpose {
        Purpose::Serve => start_plugins(&mut engines, plugins).await,
        Purpose::Trial => try_plugins(&mut engines, config).await,
    };
    if let Err(why) = started.and_then(|()| check_defaults(&engines, config)) {
        // Close the engines, so that their directories are free when the operator corrects the configuration and
        // restarts.
        if let Err(error) = engines.close().await {
            tracing::error!(
                error = &error as &dyn std::error::Error,
                "the storage engines that are not used did not close"
            );
        }
        return Err(why);
    }
    Ok(engines)
}

/// Starts only the engine with this name, for a shadow. `plugin` has its options if it is a plug-in.
pub async fn start_one(
    config: &Config,
    name: &str,
    plugin: Option<PluginOptions>,
) -> Result<Arc<dyn WalEngine>, StorageError> {
    let failed = |source| StorageError::Plugin { name: name.to_owned(), source };
    Ok(match plugin {
        Some(options) => plugin::start(config, &Engine::Plugin, &options).await.map_err(failed)?.engine,
        None if name == Engine::Memory.word() => Arc::new(MemoryEngine::new(config.storage.memory.bytes.as_u64())),
        None if name == Engine::Segment.word() => {
            Arc::new(segment_engine(config.node.data_dir.clone(), segment_options(config), Purpose::Serve)?)
        }
        None => return Err(failed(plugin::PluginStartError::Configuration("add it to [[storage.plugins]]".into()))),
    })
}

/// The plug-ins that serve topics. The others are added as unusable.
fn loaded_plugins(engines: &mut Engines, config: &Config) -> Vec<ConfiguredPlugin> {
    let for_shadows: Vec<_> = config.storage.plugins.iter().filter(|it| it.shadow_only).map(|it| &it.name).collect();
    for name in &for_shadows {
        engines.registry.add_unusable(name, ONLY_FOR_SHADOWS.into());
    }
    let is_loaded = |plugin: &ConfiguredPlugin| for_shadows.iter().all(|name| *name != plugin.engine.word());
    config.storage.configured_plugins().into_iter().filter(is_loaded).collect()
}

/// Loads the plug-ins, without starting their engines.
async fn try_plugins(engines: &mut Engines, config: &Config) -> Result<(), StorageError> {
    for ConfiguredPlugin { engine: name, options, .. } in loaded_plugins(engines, config) {
        let loaded = match plugin::inspect(config, &name, &options).await {
            Ok(_) => owners::check_plugin(config, &name, &options).await,
            Err(why) => Err(why),
        };
        loaded.map_err(|source| StorageError::Plugin { name: name.word().to_owned(), source })?;
        engines.registry.add_unusable(name.word(), "it was only loaded".into());
    }
    Ok(())
}

async fn start_plugins(engines: &mut Engines, plugins: &Plugins) -> Result<(), StorageError> {
    let config = &plugins.config;
    for configured in loaded_plugins(engines, config) {
        let (word, options) = (configured.engine.word(), &configured.options);
        let started = match options.isolation {
            Isolation::None => plugin::start_in_broker(config, &configured.engine, options).await,
            Isolation::Process => plugins.start(engines, &configured).await,
        };
        let started = match started {
            // List the logs now, so that a log of this plug-in is not created again in another engine.
            Ok(started) => match started.engine.list().await {
                Ok(logs) => Ok((started, logs)),
                Err(error) => {
                    if let Err(error) = started.engine.close().await {
                        tracing::error!(
                            error = &error as &dyn std::error::Error,
                            "the storage plug-in that is not used did not close"
                        );
                    }
                    Err(error.into())
                }
            },
            Err(why) => Err(why),
        };
        match started {
            Ok((started, logs)) => {
                let kept = started.engine.capabilities().survives.in_words();
                tracing::info!(
                    engine = word,
                    plugin = started.label,
                    "a storage plug-in is ready; what it keeps {kept}"
                );
                engines.registry.add(word, format!("{word} {}", started.label), started.engine);
                engines.set_found(word, logs);
            }
            Err(source) if options.required => return Err(StorageError::Plugin { name: word.to_owned(), source }),
            Err(why) => {
                let why = with_causes(&why);
                tracing::error!(engine = word, "a storage plug-in cannot be used, and what it keeps is offline: {why}");
                engines.registry.add_unusable(word, why);
            }
        }
    }
    owners::find_absent(config, engines);
    if engines.has_found_logs() {
        let built_in = engines.registry.for_metadata().list().await.map_err(StorageError::List)?;
        let records = built_in.into_iter().filter(|log| log.topic != TopicId::METADATA);
        engines.set_found(Engine::Segment.word(), records);
    }
    Ok(())
}

/// Checks that the default engine supports the topic defaults of the configuration, and that the engine of internal topics
/// supports those.
fn check_defaults(engines: &Engines, config: &Config) -> Result<(), StorageError> {
    let internal = config.storage.engine_of_internal_topics().word();
    if let Some(stored) = engines.registry.stored(internal) {
        check_internal(config, &stored.engine, stored.survives, engines.registry.replaces_segments(internal))?;
    }
    let Some((stored, segments)) = engines.registry.usable_default() else { return Ok(()) };
    check_default(config, &stored.engine, stored.survives, segments)
}

/// Checks that an engine with these capabilities can be that of internal topics.
pub(super) fn check_internal(
    config: &Config,
    label: &str,
    survives: Survives,
    replaces_segments: bool,
) -> Result<(), StorageError> {
    if !replaces_segments {
        return Err(StorageError::InternalEngine { name: label.to_owned() });
    }
    // A topic in a volatile engine does not get the default durability.
    if config.topics.durability == Durability::Fsync && survives == Survives::Process {
        return Err(StorageError::Durability { name: label.to_owned(), survives: survives.in_words() });
    }
    Ok(())
}

/// Checks that an engine with these capabilities can be the default one.
pub(super) fn check_default(
    config: &Config,
    label: &str,
    survives: Survives,
    segments: bool,
) -> Result<(), StorageError> {
    let (topics, name) = (&config.topics, || label.to_owned());
    if topics.durability == Durability::Fsync && survives < Survives::PowerLoss {
        return Err(StorageError::Durability { name: name(), survives: survives.in_words() });
    }
    let deletes = topics.cleanup_policy != chronik_config::CleanupPolicy::Compact;
    if topics.retention_bytes.0 >= 0 && deletes && !segments {
        return Err(StorageError::Retention { name: name() });
    }
    if topics.cleanup_policy != chronik_config::CleanupPolicy::Delete && !segments {
        return Err(StorageError::Compaction { name: name() });
    }
    Ok(())
}
