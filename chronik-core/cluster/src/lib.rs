//! A node's part in its cluster: the metadata quorum, the coordinators, and the work that involves other nodes or a store.
//!
//! It runs the state machines of `chronik-core` on the logs of `chronik-replicas`. It knows no socket and no handler of a
//! Kafka request. Begin at [`quorum`] for the controller, or at [`broker`] for the effects of its decisions.
//!
//! - [`quorum`]: the Raft group of the metadata, the controller, and requests to it.
//! - [`broker`]: applies the metadata to partitions and coordinators.
//! - [`coordinators`]: runs the coordinators of [`groups`], [`transactions`], [`share_states`] and [`schemas`].
//! - [`remote`]: older records in an object store. [`repair`]: finds and repairs damaged records.
//! - [`restore`]: writes a broker's data from a backup. [`sasl`]: the mechanisms with which clients log in.

pub mod broker;
pub mod coordinators;
#[cfg(test)]
mod fixtures;
pub mod groups;
pub mod quorum;
pub mod remote;
pub mod repair;
pub mod restore;
pub mod sasl;
pub mod schemas;
pub mod share_states;
pub mod transactions;
