//! The members of share groups (KIP-932). Several members can have the same partition, so nothing is revoked. The leaders of the
//! partitions hand out the records: see [`crate::share`].
//!
//! - [`heartbeat`]: the requests of members. [`assignor`]: calculates the target assignment.
//! - [`states`]: which partitions have a state at a share coordinator. Only those are assigned.
//! - [`records`]: the records.

pub mod assignor;
pub mod heartbeat;
pub mod records;
pub mod states;

#[cfg(test)]
mod tests;

/// The state of a share group.
pub type ShareGroup = super::group_members::GroupMembers<records::Workers>;
