//! The broker as a library: [`chronik_host`] with sockets, disks, a configuration and a command line.
//!
//! The modules form layers. A module imports only from layers above it in this list, which `tests/in_process/layers.rs` checks:
//!
//! 1. [`config`]: the configuration. `fault_options`: the options of a broker for tests.
//! 2. [`readiness`]: whether the broker serves clients. [`log_limit`]: limits the rate of repeated log lines.
//!    [`certificates`]: reloads all certificates, and warns before they expire. `platform`: the calls that only Linux has.
//!    `supervisor`: restarts and upgrades the process of an isolated plug-in.
//! 3. [`tls`]: TLS for clients. [`metrics`]: the text of the metrics. [`service_manager`]: reports to systemd or another
//!    service manager.
//! 4. [`assemble`]: creates storage engines and transports. [`kafka`]: the Kafka listener. `jwks`: reads the public keys of
//!    OAuth providers.
//! 5. [`cluster`]: connections to other nodes. `http`: connections and routes. `backup`: creates, checks and restores backups.
//! 6. [`audit`]: writes the audit log. [`faults`]: faults on demand and copies, for tests in any language. `registry`: the
//!    schema registry's listener. `records`: writes and reads records over HTTP.
//!    [`upgrade`]: the releases of the nodes, and what is not finalized since when.
//! 7. [`observed`]: the health, status and metrics of this node.
//! 8. `status`: what this node knows of the whole cluster.
//! 9. [`page`]: a status page for browsers. `health`: whether the cluster is healthy, and whether a node can stop. `bundle`: a
//!    node's part of a bug report.
//! 10. [`admin`]: serves these over HTTP. `console`: serves the page to people who log in. `logging`: writes the log of
//!     the process.
//! 11. [`isolation`]: storage engines in processes of their own.
//! 12. [`shadow`]: the stores of shadows.
//! 13. [`server`]: start and shutdown of all parts.
//! 14. [`cli`]: the command line. [`testing`]: a broker inside a Rust test.

pub mod admin;
pub mod assemble;
pub mod audit;
mod backup;
mod bundle;
pub mod certificates;
pub mod cli;
pub mod cluster;
mod console;
mod fault_options;
pub mod faults;
mod health;
mod http;
pub mod isolation;
mod jwks;
pub mod kafka;
pub mod log_limit;
mod logging;
pub mod metrics;
pub mod observed;
pub mod page;
mod platform;
pub mod readiness;
pub mod records;
mod registry;
pub mod server;
pub mod service_manager;
pub mod shadow;
mod status;
pub mod supervisor;
pub mod testing;
pub mod tls;
pub mod upgrade;

pub use chronik_config::{self as config, memory_limit};
