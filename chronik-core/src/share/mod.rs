//! Queues on topics (KIP-932): the members of a share group acquire single records, and acknowledge them.
//!
//! - [`partition`]: the records of one group in one partition. It runs on the partition's leader. `portions`: which of them are
//!   delivered together.
//! - `waits`: back-off, delay and pause.
//! - [`state`]: what of that survives the leader.
//! - [`coordinator`]: stores these states in `__share_group_state`.
//!
//! [`crate::group::share`] has the members and their assignments.
//! [`crate::metadata::dead_letters`] says why a topic takes no dead letters.

pub mod coordinator;
pub mod partition;
mod portions;
pub mod state;
pub mod waits;

#[cfg(test)]
mod tests;
