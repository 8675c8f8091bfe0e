//! The orders for an engine's process, and its results.

use super::floor::Floor;
use crate::stats::latencies::Counts;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Engine {
    Segment,
    Memory,
    Floor(Floor),
    Plugin { library: PathBuf, options: String },
}

/// Operations one after the other, each until it has completed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Work {
    /// Until it is written.
    Append {
        bytes: usize,
    },
    AppendAndSync {
        bytes: usize,
    },
    /// Reads a log that is not empty, with at most this number of bytes per read.
    Read {
        bytes: usize,
    },
    /// Several threads append to the logs in turn.
    Callers {
        callers: usize,
        logs: usize,
        bytes: usize,
        syncs: bool,
    },
    /// Appends the batches, syncs the first half, and waits to be killed.
    Fill {
        logs: usize,
        batches: usize,
    },
    /// Opens the logs of [`Work::Fill`]. The result counts their batches.
    Recover {
        logs: usize,
    },
    /// Appends and syncs each batch, and closes the engine.
    Store {
        batches: usize,
    },
}

/// A work whose callers wait for the sync of each append.
pub struct SyncedAppends {
    pub callers: usize,
    pub logs: usize,
    pub bytes: usize,
}

impl Work {
    pub fn synced_appends(self) -> Option<SyncedAppends> {
        match self {
            Self::AppendAndSync { bytes } => Some(SyncedAppends { callers: 1, logs: 1, bytes }),
            Self::Callers { callers, logs, bytes, syncs: true } => Some(SyncedAppends { callers, logs, bytes }),
            _ => None,
        }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Order {
    pub engine: Engine,
    /// A directory for this engine. It is empty, except for a recovery.
    pub directory: PathBuf,
    pub work: Work,
    pub warm_up_seconds: f64,
    pub seconds: f64,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Seen {
    pub seconds: f64,
    pub count: u64,
    pub bytes: u64,
    pub latencies: Counts,
    /// What the engine's records survive, as text.
    pub survives: String,
    pub is_volatile: bool,
}
