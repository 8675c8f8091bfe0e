//! Shared parts of tests and benchmarks.
//!
//! - [`broker`]: a broker's process. [`ports`]: free ports for it. [`authority`]: certificates for it and its clients.
//! - [`built`]: the paths of built programs and plug-ins.
//! - [`http`]: one HTTP request. `s3`: a bucket in memory. `wait`: waits for a condition.
//! - [`manual`]: the links and the commands in the pages. `layers`: the order of a crate's modules.
//! - [`disk`] and [`threads`]: a simulated disk and simulated threads for the segment engine. [`failing`]: a storage engine
//!   that fails on demand.
//!
//! This crate must not depend on the core, the host or the broker, so that the tests of an engine do not compile them.

pub mod authority;
pub mod broker;
pub mod built;
pub mod disk;
pub mod failing;
pub mod http;
pub mod layers;
pub mod manual;
pub mod ports;
pub mod s3;
pub mod threads;
pub mod wait;
