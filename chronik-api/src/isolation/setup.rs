//! The engine that a process starts, and its description when it has started.

use super::wire::{Kind, Message};
use crate::config::{ByteSize, Config, ConfiguredPlugin, LogFormat, Millis, PluginOptions, Secret};
use bytes::Bytes;
use chronik_core::wal::{Capabilities, Survives, WalEngine};
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use std::time::Duration;

/// Added to the time limits inside the process. The broker's limits must pass first, since only it can replace the process.
const MARGIN_MS: i64 = 10_000;

/// The engine that a process starts.
#[derive(Clone, Serialize, Deserialize)]
pub struct Setup {
    pub(super) release: String,
    pub(super) engine: String,
    pub(super) is_shadow: bool,
    data_dir: PathBuf,
    memory_bytes: i64,
    log_level: String,
    logs_json: bool,
    /// `None` for a built-in engine.
    library: Option<PathBuf>,
    options: Option<String>,
    sha256: Option<String>,
    lifecycle_timeout_ms: i64,
    call_timeout_ms: i64,
}

impl Setup {
    /// For a plug-in that serves its topics.
    pub fn of_plugin(config: &Config, plugin: &ConfiguredPlugin) -> Self {
        let given = plugin.options.clone();
        Self {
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
        }
    }

    /// For a shadow with this directory. An engine that is no plug-in has the default options.
    pub(crate) fn of_shadow(config: &Config, engine: &ConfiguredPlugin, directory: PathBuf) -> Self {
        Self { is_shadow: true, data_dir: directory, ..Self::of_plugin(config, engine) }
    }

    pub(super) fn lifecycle_timeout(&self) -> Duration {
        Millis(self.lifecycle_timeout_ms).duration()
    }

    pub(super) fn call_timeout(&self) -> Duration {
        Millis(self.call_timeout_ms).duration()
    }

    /// The configuration inside the process.
    pub(super) fn config(&self) -> Config {
        let mut config = Config::default();
        config.node.data_dir = self.data_dir.clone();
        config.storage.memory.bytes = ByteSize(self.memory_bytes);
        config.log.level = self.log_level.clone();
        config.log.format = if self.logs_json { LogFormat::Json } else { LogFormat::Human };
        config
    }

    /// The options of the plug-in inside the process.
    pub(super) fn plugin(&self) -> Option<PluginOptions> {
        Some(PluginOptions {
            path: Some(self.library.clone()?),
            options: self.options.clone().map(Secret),
            sha256: self.sha256.clone(),
            lifecycle_timeout_ms: Millis(self.lifecycle_timeout_ms + MARGIN_MS),
            call_timeout_ms: Millis(self.call_timeout_ms + MARGIN_MS),
            ..PluginOptions::default()
        })
    }
}

/// An engine that has started.
#[derive(Clone, Debug)]
pub(super) struct Description {
    /// A plug-in's own name and version.
    pub label: String,
    pub capabilities: Capabilities,
    pub replaces_segments: bool,
}

impl Description {
    pub fn encode(label: String, engine: &dyn WalEngine) -> Message {
        let Capabilities { survives, segments, run_bytes_max } = engine.capabilities();
        let run_bytes_max = run_bytes_max.min(super::wire::RECORD_BYTES_MAX) as i64;
        let words = [survives as i64, segments.into(), engine.replaces_segments().into(), run_bytes_max];
        Message::new(Kind::Done, &words).with(Bytes::from(label))
    }

    pub fn decode(message: &Message) -> Self {
        let [survives, segments, replaces_segments, run_bytes_max, ..] = message.words;
        let survives = [Survives::Process, Survives::PowerLoss].into_iter().find(|it| *it as i64 == survives);
        let survives = survives.unwrap_or(Survives::Nothing);
        Self {
            label: message.text(),
            capabilities: Capabilities { survives, segments: segments != 0, run_bytes_max: run_bytes_max as usize },
            replaces_segments: replaces_segments != 0,
        }
    }

    /// Checks that the engine can do all that topics may expect of the former one.
    pub fn check_replaces(&self, former: &Self) -> Result<(), String> {
        let (now, before) = (self.capabilities, former.capabilities);
        let lack = if now.survives < before.survives {
            format!("what it keeps {}", now.survives.in_words())
        } else if before.segments && !now.segments {
            "it keeps no segments".to_owned()
        } else if former.replaces_segments && !self.replaces_segments {
            "it cannot replace segments".to_owned()
        } else {
            return Ok(());
        };
        Err(format!(
            "{} cannot replace {} while the broker runs, because {lack}: restart the broker",
            self.label, former.label
        ))
    }
}
