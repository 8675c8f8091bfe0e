//! Shared parts of tests and benchmarks.
//!
//! - [`broker`]: a broker's process. [`ports`]: free ports for it. [`authority`]: certificates for it and its clients.
//! - [`http`]: one HTTP request.
//! - [`manual`]: the links and the commands in the pages.
//! - [`disk`] and [`threads`]: a simulated disk and simulated threads for the segment engine.
//!
//! This crate must not depend on the core, the host or the broker, so that the tests of an engine do not compile them.

pub mod authority;
pub mod broker;
pub mod disk;
pub mod http;
pub mod manual;
pub mod ports;
pub mod threads;
