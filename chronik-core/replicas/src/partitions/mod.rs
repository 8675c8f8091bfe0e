//! The replicas on this broker. They run the state machines of [`chronik_core::driver`].
//!
//! - [`ack_latency`]: measures the stages of acknowledged requests.
//! - [`partition`]: one replica: its lock, log completions and waiting requests.
//! - [`table`]: all replicas by log id. Opens them, assigns their roles and deletes them as the metadata specifies.
//! - `damage`: the replicas with records that cannot be read. `inspecting`: checks a part of a log.
//! - `redundancy`: tests whether an in-sync replica has the records of a copy.
//! - `stale_copies`: removes the logs that do not serve.
//! - `disks`: refills, moves and drains on a node with several disks, and their state for operators.
//! - `coalescing`: one write for the batches of several requests.
//! - `lists`: the replicas that need attention.
//! - [`recovery`]: recovers a log.
//! - `removed`: saves truncated records if they may have been acknowledged.
//! - `unrecorded_losses`: tells the controller of losses of only copies. `aborted`: the transactions whose outcome was lost.
//! - `watermarks`: stores the high watermarks of all replicas in one file.
//! - [`future_logs`]: shadows, and moves to another storage engine or disk.
//! - [`throttle`]: limits the rate of replicas that catch up.
//! - `totals`: the budgets and lists of all replicas together. `send_budget`: the memory for records on their way to followers.
//! - [`timer`]: the timer of a partition's next deadline.
//! - `watch`: reports changes of replicas to waiting requests and fetch sessions.
//! - [`compaction`]: compacts logs in the background.
//! - [`maintenance`]: periodic retention, segment rolling, checkpoints and expiry of producers.
//!
//! Produce and fetch requests of different partitions run in parallel. They share only these exclusive locks:
//!
//! | Lock | Taken |
//! |---|---|
//! | the queue of syncs | when a log joins a sync |
//! | a lane | to queue a message for another node |
//! | a pool of read buffers | for a read from a file. There is one pool for four read threads and 8 MiB of tail cache, and at most eight. Each keeps up to 8 MiB |
//! | the pool of receive buffers | twice for a request of at least 64 KiB, or a frame above 128 KiB from another node |
//! | a sixteenth of a list of replicas | at the first change of a replica after a periodic check |
//! | a quota | for each request of the clients that share it |
//! | a memory budget | only when it is exhausted |
//! | the open files | to open or close a segment |
//! | the queue of a thread pool | for a read that waits for the device, and for a batch that is checked or compressed on another thread |
//! | the counters of a share group and topic | for each delivery and acknowledgement |
//! | the timers and the task queue of the runtime (Tokio) | when a request begins or ends a wait, and after a sync |

mod aborted;
pub mod ack_latency;
pub mod coalescing;
pub mod compaction;
pub mod damage;
pub mod data_directory;
pub mod disks;
pub mod future_logs;
pub mod inspecting;
pub mod inventory;
mod lists;
mod lost_records;
pub mod maintenance;
pub mod partition;
pub mod quarantine;
pub mod recovery;
pub mod redundancy;
pub mod removed;
mod send_budget;
mod stale_copies;
pub mod table;
pub mod throttle;
pub mod timer;
pub mod totals;
mod unrecorded_losses;
pub mod watch;
pub mod watermarks;

pub use partition::{Partition, Unreadable, Uploaded};
pub use table::PartitionTable;

/// The replication channel of a single broker.
pub struct NoPeers;

impl chronik_core::replication::ReplicationChannel for NoPeers {
    fn send(&self, _: chronik_core::ids::NodeId, _: chronik_core::ids::LogId, _: chronik_core::replication::Message) {}
}

#[cfg(test)]
pub(crate) mod tests;
