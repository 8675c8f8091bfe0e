//! Tests of plug-ins with `isolation = "process"`, and of a plug-in that blocks the broker without it.

mod conformance;
mod faults;
mod kills;
pub mod nodes;
mod reloads;
