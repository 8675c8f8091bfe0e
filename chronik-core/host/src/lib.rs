//! Runs the state machines of `chronik-core`, and handles the requests of clients and other nodes. The broker gives it
//! sockets, disks and configuration.
//!
//! The modules form layers. A module imports only from layers above it in this list, which `tests/host/layers.rs` checks:
//!
//! 1. [`runtime`]: the clocks, timers and threads that everything here uses.
//! 2. [`compression`], [`log_levels`]: utilities. [`identity`]: who a client is. [`observer`]: what the simulator learns
//!    from a node.
//! 3. [`metrics`]: counters and collected values. [`audit`]: records decisions about access.
//! 4. [`engines`]: the storage engines by name, and the logs in them.
//! 5. [`metadata`]: the cluster's metadata.
//! 6. [`error_codes`]: Kafka's error codes for errors.
//! 7. [`partitions`]: the replicas on this broker.
//! 8. [`cluster`]: the Raft group of the metadata, the controller, and requests to it. [`sasl`]: authentication of clients.
//! 9. [`coordinators`]: runs the coordinators of groups, transactions, share partitions and schemas.
//! 10. [`groups`]: groups of all types. [`share_states`]: the stored states of share partitions. [`schemas`]: the schema
//!     registry.
//! 11. [`transactions`]: the transactions of producers. [`remote`]: older records in an object store. [`restore`]: writes a
//!     broker's data from a backup.
//! 12. [`broker`]: applies the metadata to partitions and coordinators. `repair`: finds and repairs damaged records.
//! 13. [`kafka`]: the requests of clients, with one handler per API.
//! 14. [`start`]: starts all of this in order.
//!
//! Large functions that other crates await return a boxed future. The body of an `async fn` would be compiled again in each of
//! these crates, with that crate's optimisation.

pub mod audit;
pub mod broker;
pub mod cluster;
pub mod coordinators;
pub mod engines;
pub mod error_codes;
pub mod groups;
pub mod identity;
pub mod kafka;
pub mod log_levels;
pub mod metadata;
pub mod metrics;
pub mod observer;
pub mod partitions;
pub mod remote;
pub mod repair;
pub mod restore;
pub mod runtime;
pub mod sasl;
pub mod schemas;
pub mod share_states;
pub mod start;
pub mod transactions;

pub use chronik_client::compression;
