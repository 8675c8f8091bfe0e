//! Core of chronik: the state machines of the broker, and the traits through which they do input and output.
//!
//! **This crate has no side effects.** It uses no runtime, socket, file, clock or random source; its `Cargo.toml` and
//! `tests/core/no_side_effects.rs` enforce this. State machines are functions of `(now, input)` and return or queue effects as data.
//! [`driver`] and the outbox of [`remote`] carry some effects out, through traits that their caller supplies. The crates
//! `chronik-replicas` and `chronik-cluster` carry out the others, and report all results as new inputs, in the broker and in the simulator.
//! Nothing here blocks, locks or spawns, and all maps are ordered. So the same inputs produce the same effects
//! on every machine.
//!
//! **Nothing depends on durability before durability is reported.** Acknowledgements and high watermarks that need
//! durable data are only created after the storage engine has reported it, so a driver cannot send them too early.
//!
//! Begin at [`partition`] for the path of a record, or at [`metadata::controller`] for the decisions of a cluster.
//!
//! The modules of [`chronik_base`] are also available under this crate's name. Its own modules form layers. A module imports only
//! from layers above it in this list, which `tests/core/layers.rs` checks:
//!
//! 1. [`names`]: the rules for names and ids. `words`: phrases of messages. [`security`]: identities of clients and what they
//!    may do. [`throttle`]: rate limits for replicas that catch up. [`quota`]: rate limits for clients.
//!    [`free_space`]: whether a broker has free space for records. `rng`: random numbers for tests.
//! 2. [`partition`]: partition leaders and followers. [`disks`]: which disks a node may use, and which of them gets a replica.
//! 3. [`compaction`]: removes records that have a later record with the same key. [`coordinator`]: what all coordinators have
//!    in common.
//! 4. [`record_fields`]: the encoding of the coordinators' records. [`schemas`]: the state of the schema registry.
//! 5. [`txn`]: the coordinator of transactions. [`share`]: the records of share groups, and their coordinator.
//! 6. [`metadata`]: the cluster's metadata: records, the image that they build, and the controller, which chooses leaders.
//! 7. [`raft_transport`]: messages between nodes about metadata. [`group`]: the coordinator of consumer groups.
//!    [`repair`]: what may replace damaged records. [`copies`]: which log of a replica serves, stays or is deleted.
//!    [`mirror`]: topics that follow another cluster, and the moves of their clients. [`outlier`]: whether a node works as well
//!    as its peers.
//! 8. [`remote`]: older records in an object store.
//! 9. [`driver`]: connects a leader or a follower to a log. [`problems`]: what is wrong with the cluster, and what to do.

#![forbid(unsafe_code)]

pub mod compaction;
pub mod coordinator;
pub mod copies;
pub mod disks;
pub mod driver;
pub mod free_space;
pub mod group;
pub mod metadata;
pub mod mirror;
pub mod names;
pub mod outlier;
pub mod partition;
pub mod problems;
pub mod quota;
pub mod raft_transport;
pub mod record_fields;
pub mod remote;
pub mod repair;
#[cfg(test)]
mod rng;
pub mod schemas;
pub mod security;
pub mod share;
pub mod throttle;
pub mod txn;
pub(crate) mod words;

pub use chronik_base::receive_buffers;
pub use chronik_base::{batch, causes, crc32c, ids, payload, pending, replication, text, time, wal};

/// The version of this program, which all crates of the workspace share.
pub const RELEASE: &str = env!("CARGO_PKG_VERSION");
/// The oldest release whose nodes work in one cluster with those of this one.
pub const OLDEST_PEER_RELEASE: &str = "0.5.0";

/// The numbers of a version such as `0.4.0` or `0.4.0-rc.1`. Any other text has `None`, which sorts first.
pub fn release_numbers(release: &str) -> Option<Vec<u32>> {
    release.split(['.', '-', '+']).take(3).map(|number| number.parse().ok()).collect()
}
