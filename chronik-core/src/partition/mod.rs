//! The state machines of a partition's leader and followers.
//!
//! - [`producers`]: idempotent producers and their sequence numbers.
//! - `gaps`: missing sequence numbers that their producer will send again.
//! - [`transactions`]: open and aborted transactions, and the last stable offset.
//! - [`verification`]: guards against batches that belong to no transaction.
//! - [`epochs`]: the offset at which each leader epoch began.
//! - [`leader`]: offsets, high watermark and acknowledgements.
//! - [`mirrored`]: batches that are copied from another cluster.
//! - [`flush`]: when a replica's log is synced.
//! - [`follower`]: attaches to the leader, truncates diverging records and appends the leader's records.
//! - [`replicas`]: the leader's view of its followers, and the in-sync set.
//! - [`stream`]: what the leader sends to one follower, and when.
//! - [`recovery`]: rebuilds the state from the log after a restart.
//! - `watermark`: a high watermark that is stored outside its log.
//! - `removed`: the files for truncated records that may have been acknowledged.
//! - [`retention`]: which segments are deleted.
//! - [`checkpoint`]: the format in which the state is saved. `parts`: that of a large state. `saving`: when it is saved.
//!
//! [`crate::driver`] turns the decisions into calls on a log.

pub mod checkpoint;
pub mod epochs;
pub mod flush;
pub mod follower;
pub mod gaps;
pub mod in_sync;
pub mod leader;
pub mod mirrored;
pub mod outcomes;
mod overdraft;
pub mod parts;
pub mod producers;
pub mod recovery;
pub mod removal;
pub mod removed;
pub mod replicas;
pub mod retention;
pub mod saving;
#[cfg(test)]
mod simulation;
pub mod stream;
pub mod transactions;
pub mod verification;
pub mod watermark;
