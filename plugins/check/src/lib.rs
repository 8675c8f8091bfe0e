//! Checks a storage plug-in against the contract that the built-in engines also follow.
//!
//! The rules are those of [`chronik_conformance::wal`], and additional ones that need separate processes: the state
//! after the process is killed, the plug-in's effects on its process, and the handling of damaged files.
//!
//! Each rule runs in its own process. If a plug-in crashes, exits or hangs, only that rule is broken and the others
//! still run. The output lists what is not checked ([`NOT_CHECKED`]), and distinguishes rules that do not apply to an
//! engine from rules that it follows.
//!
//! A program calls [`trial::all`] to check a plug-in. This starts the same program again to check one rule
//! ([`judge::one`]) and to run a writer that will be killed ([`writer::serve`]); [`Again`] has the command line.

#![deny(unsafe_code)]

mod actor;
pub mod bench;
mod borders;
mod contract;
mod damage;
mod device;
mod examine;
mod history;
mod interrupted;
pub mod judge;
mod killed;
pub mod kinds;
mod lifetimes;
mod platform;
mod process;
mod ranges;
pub mod rules;
mod slow_disk;
mod snapshot;
mod step;
mod subject;
mod system_calls;
pub mod trial;
mod unfinished;
mod upgrade;
mod watch;
pub mod writer;

pub use rules::{Needs, Rule, rules};
pub use subject::{Again, Subject, whole};

/// What these rules cannot detect, one sentence each.
pub const NOT_CHECKED: &[&str] = &[
    "Whether every call returns within a millisecond: rule p09 finds those that never do.",
    "Whether memory leaks: no rule runs long enough.",
    "Positions and sizes beyond 32 bits: no rule writes a file of 2 GiB.",
    "Wrong accesses to memory that do not crash: build the plug-in with AddressSanitizer and check it again.",
    "The engine in a cluster whose processes fail: chronik-sim --engine runs one.",
];
