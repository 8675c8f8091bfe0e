//! The engine that a process starts, and its description when it has started.

use crate::wire::{Kind, Message};
use bytes::Bytes;
use chronik_base::wal::{Capabilities, Survives, WalEngine};
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use std::time::Duration;

/// The engine that a process starts.
#[derive(Clone, Serialize, Deserialize)]
pub struct Setup {
    pub release: String,
    pub engine: String,
    pub is_shadow: bool,
    pub data_dir: PathBuf,
    pub memory_bytes: i64,
    pub log_level: String,
    pub logs_json: bool,
    /// `None` for a built-in engine.
    pub library: Option<PathBuf>,
    pub options: Option<String>,
    pub sha256: Option<String>,
    pub lifecycle_timeout_ms: i64,
    pub call_timeout_ms: i64,
}

impl Setup {
    pub fn lifecycle_timeout(&self) -> Duration {
        duration(self.lifecycle_timeout_ms)
    }

    pub(crate) fn call_timeout(&self) -> Duration {
        duration(self.call_timeout_ms)
    }
}

/// A negative number means no limit.
fn duration(ms: i64) -> Duration {
    u64::try_from(ms).map_or(Duration::MAX, Duration::from_millis)
}

/// An engine that has started.
#[derive(Clone, Debug)]
pub struct Description {
    /// A plug-in's own name and version.
    pub label: String,
    pub capabilities: Capabilities,
    pub replaces_segments: bool,
}

impl Description {
    pub(crate) fn encode(label: String, engine: &dyn WalEngine) -> Message {
        let Capabilities { survives, segments, run_bytes_max } = engine.capabilities();
        let run_bytes_max = run_bytes_max.min(crate::wire::RECORD_BYTES_MAX) as i64;
        let words = [survives as i64, segments.into(), engine.replaces_segments().into(), run_bytes_max];
        Message::new(Kind::Done, &words).with(Bytes::from(label))
    }

    pub(crate) fn decode(message: &Message) -> Self {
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
