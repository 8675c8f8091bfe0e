//! The cluster's metadata: a log, the image that results from it, and the task that changes both.
//!
//! - [`log`]: the handle for all other code: reads the image, proposes changes, registers listeners.
//! - [`writer`]: the task that decides proposals, writes and syncs their records, applies them, calls the listeners,
//!   and takes snapshots.
//! - [`outage`]: how long failed writes are retried.
//! - [`runs`]: the format of the log. [`single`]: that log while its broker does not run. `restoring`: that log during a
//!   restore.
//! - [`settings`]: the configuration file under Kafka's names. [`super_users`]: whether there are any.

pub mod log;
pub mod outage;
pub mod restoring;
mod runs;
pub mod settings;
pub mod single;
pub mod super_users;
pub mod writer;

#[cfg(test)]
mod tests;

pub use log::{METADATA_LOG, MetadataListener, MetadataLog, OpenError, Options, ProposeError};
