//! Requests of clients that authenticate with SASL. [`chronik_cluster::sasl`] has the mechanisms and limits.
//!
//! - [`session`]: the state of one connection. Until its client has authenticated, only the requests for that are served.
//! - [`attempt`]: processes one token. [`failure`]: the only place that counts, logs and audits clients that are refused.
//! - [`expiry`]: removes delegation tokens, old passwords and sessions that have ended. [`http`]: the same logins over HTTP.
//! - [`revocation`]: ends the connections whose credential has ended. `sessions`: keeps people logged in to the console.

mod attempt;
pub mod expiry;
mod failure;
pub mod http;
pub mod revocation;
pub mod session;
pub mod sessions;
