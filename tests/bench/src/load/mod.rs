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
mod timetable;

#[cfg(feature = "librdkafka")]
pub use one_topic::OneTopic;
pub use timetable::Timetable;

use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::ScopedJoinHandle;

/// Makes the deletion of a topic final. Syncing and keeping its logs would affect the next measurement. Other brokers refuse it.
pub const NO_UNDO: (&str, &str) = ("chronik.undo.ms", "0");

/// The sending thread has priority over all others.
pub const SENDER_NICE: i32 = -20;
/// The threads that read responses have priority over the brokers.
pub const CLIENT_NICE: i32 = -10;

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

/// Gives the calling thread the priority and the exact timers that a [`Timetable`] needs.
pub fn become_sender() {
    raise_priority(SENDER_NICE);
    let _ = rustix::thread::set_current_timer_slack(std::num::NonZeroU64::new(1));
}

/// The result of a thread. Its panic continues in the caller.
pub fn joined<T>(thread: ScopedJoinHandle<'_, T>) -> T {
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}
