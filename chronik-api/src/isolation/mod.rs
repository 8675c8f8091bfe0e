//! Runs a storage engine in a process of its own: for a plug-in with `isolation = "process"`, and for a shadow.
//!
//! The broker never waits for the process while it holds a lock or a worker thread. Its calls are queued and pipelined, and
//! it answers questions about a log's state from a [`mirror`].
//!
//! | In the broker | | In the process |
//! |---|---|---|
//! | [`supervisor`]: restarts and upgrades a process | [`setup`]: what to start | [`child`]: starts the engine |
//! | [`process`], [`log`]: one process as an engine | [`wire`]: the messages | `child::calls`: makes the calls |
//! | [`connection`]: queues, threads and deadlines | [`failure`]: the errors | `child::reports`: sends results and states |

pub mod child;
mod connection;
mod failure;
mod log;
mod mirror;
mod process;
mod setup;
mod supervisor;
mod wire;

pub(crate) use failure::Failure;
pub(crate) use process::Process;
pub use setup::Setup;
pub use supervisor::{IsolatedEngine, Launch};
