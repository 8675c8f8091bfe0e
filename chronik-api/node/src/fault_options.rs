//! The part of the start options that makes a broker one for tests. `chronik_api::faults` implements and exports it.

use chronik_runtime::Runtime;
use chronik_runtime::clock::Clock;
use chronik_storage_memory::MemoryEngine;
use std::ops::RangeInclusive;
use std::sync::Arc;

/// The options of a broker for tests.
#[derive(Clone, Default)]
pub struct Options {
    /// `--copy-ports`. Without it, copies take free ports.
    pub copy_ports: Option<RangeInclusive<u16>>,
    /// Set if this broker is a copy.
    pub shared: Option<Shared>,
}

/// What a copy has from the original broker.
#[derive(Clone)]
pub struct Shared {
    pub engine: Arc<MemoryEngine>,
    pub runtime: Runtime,
    pub clock: Clock,
}
