//! The broker as a library: [`chronik_host`] with sockets, disks, a configuration and a command line.
//!
//! - [`config`], [`cli`]: configuration and command line. [`assemble`], [`server`]: creation, start and shutdown of all
//!   parts.
//! - [`kafka`]: the Kafka listener. [`cluster`]: connections to other nodes. `registry`: the schema registry's listener.
//! - [`admin`], [`metrics`], [`observed`]: health, status and metrics over HTTP. [`page`]: a status page
//!   for browsers. `status`: what both know of the whole cluster. `http`: connections and routes.
//! - [`tls`]: TLS for clients. [`certificates`]: reloads all certificates, and warns before they expire.
//! - [`upgrade`]: the releases of the nodes, and what is not finalized since when.
//! - [`audit`]: writes the audit log. `backup`: creates, checks and restores backups. `bundle`: a node's part of a bug report.
//! - [`readiness`]: whether the broker serves clients. [`service_manager`]: reports it to systemd or another service manager.
//! - `health`: whether the cluster is healthy, and whether a node can stop.
//! - [`isolation`]: storage engines in processes of their own. [`shadow`]: the stores of shadows.
//! - [`jwks`]: reads the public keys of OAuth providers.
//! - [`faults`]: faults on demand and copies, for tests in any language. [`testing`]: a broker inside a Rust test.
//! - [`log_limit`]: limits the rate of repeated log lines. `platform`: the calls that only Linux has.

pub mod admin;
pub mod assemble;
pub mod audit;
mod backup;
mod bundle;
pub mod certificates;
pub mod cli;
pub mod cluster;
pub mod faults;
mod health;
mod http;
pub mod isolation;
mod jwks;
pub mod kafka;
pub mod log_limit;
pub mod metrics;
pub mod observed;
pub mod page;
mod platform;
pub mod readiness;
mod registry;
pub mod server;
pub mod service_manager;
pub mod shadow;
mod status;
pub mod testing;
pub mod tls;
pub mod upgrade;

pub use chronik_config::{self as config, memory_limit};
