//! Load on a broker and its measurement, for any Kafka-compatible broker and with the same client.

#[cfg(feature = "librdkafka")]
pub mod callers;
#[cfg(feature = "librdkafka")]
pub mod flow;
#[cfg(feature = "librdkafka")]
mod one_topic;
#[cfg(feature = "librdkafka")]
pub mod pace;
#[cfg(feature = "librdkafka")]
pub mod steady;

#[cfg(feature = "librdkafka")]
pub use one_topic::OneTopic;

use std::sync::atomic::{AtomicU64, Ordering};

/// Makes the deletion of a topic final. Syncing and keeping its logs would affect the next measurement. Other brokers refuse it.
pub const NO_UNDO: (&str, &str) = ("chronik.undo.ms", "0");

/// The sending thread has priority over all others.
pub const SENDER_NICE: i32 = -20;

/// Returns a new number for each call, so that topics have different names even while an earlier one is being deleted.
pub fn number() -> u64 {
    static NEXT: AtomicU64 = AtomicU64::new(1);
    NEXT.fetch_add(1, Ordering::Relaxed)
}

/// Gives the calling thread, and those that it starts afterwards, priority over others if the system permits it. `nice`
/// is the kernel's value. The brokers share the processors with the client, which must keep its schedule.
pub fn raise_priority(nice: i32) {
    let _ = rustix::process::setpriority_process(Some(rustix::thread::gettid()), nice);
}
