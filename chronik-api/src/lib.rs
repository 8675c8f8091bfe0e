//! The program `chronik`: its command line, and the start and shutdown of a broker.
//!
//! It only joins the other crates, and decides nothing about logs or requests. Begin at [`server::run`], or at [`cli`].
//!
//! - [`cli`]: the command line. [`config`]: the configuration. `logging`: writes the log of the process.
//! - [`server`]: starts and stops all parts. [`testing`]: a broker inside a Rust test.
//! - [`faults`]: faults on demand and copies, for tests in any language.
//! - [`isolation`]: storage engines in processes of their own. [`shadow`]: the stores of shadows.

pub mod cli;
pub mod faults;
pub mod isolation;
mod logging;
pub mod server;
pub mod shadow;
pub mod testing;

pub use chronik_config as config;
