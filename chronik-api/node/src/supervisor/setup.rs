//! Converts between the configuration and what the process of an engine is told.

use chronik_config::{ByteSize, Config, ConfiguredPlugin, LogFormat, Millis, PluginOptions, Secret};
use chronik_plugin_isolation as isolation;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// Added to the time limits inside the process. The broker's limits must pass first, since only it can replace the process.
const MARGIN_MS: i64 = 10_000;

/// The engine that a process starts.
#[derive(Clone, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Setup {
    pub sent: isolation::Setup,
}

impl Setup {
    /// For a plug-in that serves its topics.
    pub fn of_plugin(config: &Config, plugin: &ConfiguredPlugin) -> Self {
        let given = plugin.options.clone();
        Self {
            sent: isolation::Setup {
                release: env!("CARGO_PKG_VERSION").to_owned(),
                engine: plugin.engine.word().to_owned(),
                is_shadow: false,
                data_dir: config.node.data_dir.clone(),
                memory_bytes: config.storage.memory.bytes.0,
                log_level: config.log.level.clone(),
                logs_json: config.log.format == LogFormat::Json,
                library: given.path,
                options: given.options.map(|it| it.0),
                sha256: given.sha256,
                lifecycle_timeout_ms: given.lifecycle_timeout_ms.0,
                call_timeout_ms: given.call_timeout_ms.0,
            },
        }
    }

    /// For a shadow with this directory. An engine that is no plug-in has the default options.
    pub fn of_shadow(config: &Config, engine: &ConfiguredPlugin, directory: PathBuf) -> Self {
        Self { sent: isolation::Setup { is_shadow: true, data_dir: directory, ..Self::of_plugin(config, engine).sent } }
    }

    /// The configuration inside the process.
    pub fn config(&self) -> Config {
        let mut config = Config::default();
        config.node.data_dir = self.sent.data_dir.clone();
        config.storage.memory.bytes = ByteSize(self.sent.memory_bytes);
        config.log.level = self.sent.log_level.clone();
        config.log.format = if self.sent.logs_json { LogFormat::Json } else { LogFormat::Human };
        config
    }

    /// The options of the plug-in inside the process.
    pub fn plugin(&self) -> Option<PluginOptions> {
        Some(PluginOptions {
            path: Some(self.sent.library.clone()?),
            options: self.sent.options.clone().map(Secret),
            sha256: self.sent.sha256.clone(),
            lifecycle_timeout_ms: Millis(self.sent.lifecycle_timeout_ms + MARGIN_MS),
            call_timeout_ms: Millis(self.sent.call_timeout_ms + MARGIN_MS),
            ..PluginOptions::default()
        })
    }
}
