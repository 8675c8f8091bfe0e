//! Runs a storage engine in a process of its own: for a plug-in with `isolation = "process"`, and for a shadow.
//!
//! The broker never waits for the process while it holds a lock or a worker thread. Its calls are queued and pipelined, and
//! it answers questions about a log's state from a `mirror`.
//!
//! | In the broker | | In the process |
//! |---|---|---|
//! | `process`: one process as an engine | `setup`: what to start | `child`: serves the broker |
//! | `log`: one of its logs | `wire`: the messages | `child::calls`: makes the calls |
//! | `connection`: queues, threads and deadlines | `failure`: the errors | `child::reports`: sends results and states |
//!
//! This crate is only for the broker, which creates the engine and decides when a process is replaced. Its loggers are below
//! `chronik_api::isolation`, so that the levels for `chronik_api` apply to them.

pub mod child;
mod connection;
mod failure;
mod log;
mod mirror;
mod platform;
mod process;
mod setup;
mod wire;

pub use {
    failure::Failure,
    platform::exit_at_once,
    process::Process,
    setup::{Description, Setup},
};

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Ignores poisoning, so that calls still get their results after a panic in another thread.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
