//! The replicas on this broker. They run the state machines of [`chronik_core::driver`].
//!
//! - [`ack_latency`]: measures the stages of acknowledged requests.
//! - [`partition`]: one replica: its lock, log completions and waiting requests.
//! - [`table`]: all replicas by log id. Opens them, assigns their roles and deletes them as the metadata specifies.
//! - `damage`: the replicas with records that cannot be read. `inspecting`: checks a part of a log.
//! - `cover`: tests whether an in-sync replica has the records of a copy. `spares`: removes the logs that do not serve.
//! - `disks`: refills, moves and drains on a node with several disks, and their state for operators.
//! - `gathering`: one write for the batches of several requests.
//! - `lists`: the replicas that need attention.
//! - [`recovery`]: recovers a log.
//! - `removed`: keeps truncated records aside if they may have been acknowledged.
//! - `watermarks`: stores the high watermarks of all replicas in one file.
//! - [`second_logs`]: shadows, and moves to another storage engine or disk.
//! - [`throttle`]: limits the rate of replicas that catch up.
//! - `totals`: the budgets and lists of all replicas together. `send_budget`: the memory for records on their way to followers.
//! - [`timer`]: the timer of a partition's next deadline.
//! - `watch`: reports changes of replicas to waiting requests and fetch sessions.
//! - [`compaction`]: compacts logs in the background.
//! - [`maintenance`]: periodic retention, segment rolling, checkpoints and expiry of producers.

pub mod ack_latency;
pub mod compaction;
pub(crate) mod cover;
pub(crate) mod damage;
#[doc(hidden)]
pub mod data_directory;
#[doc(hidden)]
pub mod disks;
#[cfg(test)]
pub(crate) mod failing;
pub(crate) mod gathering;
pub(crate) mod inspecting;
#[doc(hidden)]
pub mod inventory;
mod lists;
mod lost_records;
pub mod maintenance;
pub mod partition;
pub mod recovery;
pub(crate) mod remains;
pub(crate) mod removed;
pub mod second_logs;
mod send_budget;
mod spares;
pub mod table;
pub mod throttle;
pub mod timer;
#[doc(hidden)]
pub mod totals;
pub(crate) mod watch;
pub(crate) mod watermarks;

pub use partition::Partition;
pub(crate) use partition::{Unreadable, Uploaded};
pub use table::PartitionTable;

/// The replication channel of a single broker.
pub struct NoPeers;

impl chronik_core::replication::ReplicationChannel for NoPeers {
    fn send(&self, _: chronik_core::ids::NodeId, _: chronik_core::ids::LogId, _: chronik_core::replication::Message) {}
}

#[cfg(test)]
pub(crate) mod tests;
