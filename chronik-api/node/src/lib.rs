//! Builds the parts of a node from its configuration: storage engines, transports, TLS and the Kafka listener.
//!
//! Here `chronik-kafka` and the crates below it get real disks and sockets. This crate knows no HTTP route and no command line.
//! Begin at [`assemble`] for storage, at [`cluster`] for other nodes, or at [`kafka`] for clients.
//!
//! - [`assemble`]: creates storage engines and transports. [`supervisor`]: restarts and upgrades the process of an isolated plug-in.
//! - [`cluster`]: connections to other nodes. [`upgrade`]: their releases, and what is not finalized since when.
//! - [`kafka`]: the Kafka listener. [`tls`]: TLS for clients. [`certificates`]: reloads all certificates, and warns before they
//!   expire. [`jwks`]: reads the public keys of OAuth providers.
//! - [`readiness`]: whether the broker serves clients. [`service_manager`]: reports that to systemd or another service manager.
//! - [`audit`]: writes the audit log. [`log_limit`]: limits the rate of repeated log lines.
//! - [`platform`]: the calls that only Linux has. [`fault_options`]: the options of a broker for tests.

pub mod assemble;
pub mod audit;
pub mod certificates;
pub mod cluster;
pub mod fault_options;
pub mod jwks;
pub mod kafka;
pub mod log_limit;
pub mod platform;
pub mod readiness;
pub mod service_manager;
pub mod supervisor;
pub mod tls;
pub mod upgrade;
