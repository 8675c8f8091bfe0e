//! Core of chronik: the state machines of the broker, and the traits through which they do input and output.
//!
//! **This crate has no side effects.** It uses no runtime, socket, file, clock or random source; its `Cargo.toml` and
//! `tests/no_side_effects.rs` enforce this. State machines are functions of `(now, input)` and return or queue effects as data. A driver outside
//! this crate (the broker or the simulator) carries the effects out through the traits, and reports the results as new
//! inputs. Nothing here blocks, locks or spawns, and all maps are ordered. So the same inputs produce the same effects
//! on every machine.
//!
//! **Nothing depends on durability before durability is reported.** Acknowledgements and high watermarks that need
//! durable data are only created after the storage engine has reported it, so a driver cannot send them too early.
//!
//! Modules:
//!
//! - [`ids`], [`time`], [`payload`]: newtypes, and the sliced buffer that holds record bytes.
//! - [`wal`], [`pending`]: the contract of storage engines, and how their calls complete.
//! - [`batch`]: Kafka's record batch, version 2.
//! - [`causes`]: an error's message with those of its causes.
//! - [`mod@crc32c`]: the checksum of batches and of all stored data.
//! - [`metadata`]: the cluster's metadata: records, the image that they build, and the controller.
//! - [`partition`], [`driver`]: partition leaders and followers, and the driver that connects them to a log.
//! - [`raft_transport`]: messages between nodes about metadata.
//! - [`replication`]: messages between partition leaders and followers.
//! - [`compaction`]: removes records that have a later record with the same key.
//! - [`remote`]: older records in an object store.
//! - [`problems`]: what is wrong with the cluster, and what to do.
//! - [`room`]: whether a broker has room for records.
//! - [`throttle`]: rate limits for replicas that catch up. [`quota`]: rate limits for clients.
//! - [`security`]: identities of clients and what they may do.
//! - [`coordinator`]: what all coordinators have in common. [`record_fields`]: the encoding of their records.
//! - [`group`]: the coordinator of consumer groups.
//! - [`txn`]: the coordinator of transactions.
//! - [`text`]: text that people type or save.

#![forbid(unsafe_code)]

pub mod batch;
pub mod causes;
pub mod compaction;
pub mod coordinator;
pub mod crc32c;
pub mod driver;
pub mod group;
pub mod ids;
pub mod metadata;
pub mod partition;
pub mod payload;
pub mod pending;
pub mod problems;
pub mod quota;
pub mod raft_transport;
pub mod record_fields;
pub mod remote;
pub mod replication;
#[cfg(test)]
mod rng;
pub mod room;
pub mod security;
pub mod share;
pub mod text;
pub mod throttle;
pub mod time;
pub mod txn;
pub mod wal;
