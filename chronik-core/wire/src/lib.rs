//! What nodes and their clients both encode or compute, beyond the messages of Kafka's protocol.
//!
//! It opens no connection, and knows neither the broker nor the client. Begin at the table in [`operations`].
//!
//! - [`operations`]: the commands and reports for which Kafka has no API. [`status`], [`health`]: two large reports.
//! - [`schemas`]: the requests of the schema registry, and the encoding of records with schemas.
//! - [`compression`], [`scram`]: the codecs of batches, and the login with a password.
//! - [`error`]: why a request of the Kafka client failed.

pub mod compression;
pub mod error;
pub mod health;
pub mod operations;
pub mod schemas;
pub mod scram;
pub mod status;

use chronik_core::time::Timestamp;
use std::time::{SystemTime, UNIX_EPOCH};

/// The name of the listener at which a voter is reached by the other voters.
pub const RAFT: &str = "RAFT";

/// Milliseconds since 1970, or zero if the clock is set to an earlier time.
pub fn now() -> Timestamp {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Timestamp(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}

/// Escapes control characters, so that text from the network cannot control the terminal.
pub fn printable(text: &str) -> String {
    text.chars().flat_map(|c| if c.is_control() { c.escape_default().collect() } else { vec![c] }).collect()
}
