//! A fuzzer for everything that parses bytes from outside, in-process and on stable Rust.
//!
//! - [`target`]: the trait for targets. [`targets`]: one module for each target.
//! - [`mutate`]: mutation of inputs. [`rng`]: random numbers from a seed.
//! - [`run`]: the loop that selects, mutates and executes inputs, and keeps interesting ones. [`watch`]: detects executions that
//!   do not end.
//! - [`memory`]: measures the peak memory. [`corpus`]: the initial inputs.
//!
//! An execution fails if it panics, holds more memory than [`memory::allowed`], or takes more than a second. Targets assert
//! additional properties, for example that a decoded value is encoded and decoded to the same value. An input is interesting if
//! its target reports a new outcome, error or size. Instrumented code coverage (`-C instrument-coverage`) would be possible on
//! stable Rust, but reading its counters would slow down every execution. These formats are simple, and their errors already
//! show where decoding stopped.

pub use chronik_base::rng;

pub mod corpus;
pub mod memory;
pub mod mutate;
pub mod run;
pub mod target;
pub mod targets;
pub mod watch;
