//! Other systems.

/// A pipe would need a read for each event, which costs as much as it saves.
pub fn event_descriptor() -> Option<std::fs::File> {
    None
}

/// The thread keeps its priority: in POSIX, `setpriority` applies to the whole process.
pub fn lower_priority() {}

/// The time since the boot, with the time in which the machine was suspended. On macOS, this clock counts it and `Instant` does not.
pub fn since_boot() -> std::time::Duration {
    rustix::time::clock_gettime(rustix::time::ClockId::Monotonic).try_into().unwrap_or_default()
}

/// See [`crate::Platform::disk_bytes`].
pub fn disk_bytes() -> u64 {
    0
}
