//! The coordinator of consumer groups: membership, rebalances, committed offsets.
//!
//! - [`coordinator`]: the state machine of one `__consumer_offsets` partition.
//! - [`joining`], [`membership`]: members of classic groups. [`offsets`]: committed offsets of all groups.
//! - [`consumer`]: groups of the new protocol (KIP-848). [`share`]: share groups (KIP-932). [`streams`]: streams groups (KIP-1071).
//!   [`group_members`]: what these three have in common.
//! - [`limits`]: how much a member can make the coordinator keep.
//! - [`transactions`]: offsets that are committed in transactions.
//! - [`writes`]: writes changes to the log, and continues when they are committed.
//! - [`state`], [`members`], [`committed`]: a single group.
//! - [`records`]: Kafka's record formats in `__consumer_offsets`, byte for byte.
//! - [`subscription`]: reads the subscribed topics from a consumer's metadata.
//!
//! **What is stored.** Offsets and finished generations are records. Clients see them when they are committed, and
//! replies that depend on them wait until then. Ongoing joins are only kept in memory, as in Kafka. A coordinator that
//! is rebuilt starts from the last finished generation.

pub mod committed;
pub mod consumer;
pub mod coordinator;
pub mod group_members;
pub mod joining;
pub mod limits;
pub mod members;
pub mod membership;
pub mod offsets;
pub mod records;
pub mod share;
pub mod soft_deleted_offsets;
pub mod state;
pub mod streams;
pub mod subscription;
pub mod transactions;
pub mod writes;

#[cfg(test)]
mod tests;

pub use crate::coordinator::coordinator_partition;
pub use coordinator::{Coordinator, Effect, GroupError, Reply, Settings};
