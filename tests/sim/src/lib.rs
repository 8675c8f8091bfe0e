//! A deterministic cluster simulator: production code with simulated disks, clocks and networks in one thread.
//!
//! A seed determines a [`scenario`]: the number of nodes, the [`faults`] and the [`clients`]. The [`simulation`] runs it step by
//! step in its own runtime ([`rt`]), and checks the rules ([`check`]) after every event ([`facts`]). The production crates do
//! not depend on the simulator.

#![forbid(unsafe_code)]

pub use chronik_base::rng;
pub use chronik_kit::disk;

pub mod absences;
pub mod accidents;
pub mod administration;
pub mod check;
pub mod cli;
pub mod clients;
pub mod compacted_logs;
#[cfg(test)]
mod damaged_plugin_tests;
#[cfg(test)]
mod durability_tests;
pub mod facts;
#[cfg(test)]
mod failed_metadata_tests;
pub mod faults;
#[cfg(test)]
mod follower_reads_tests;
#[cfg(test)]
mod former_leader_tests;
mod impaired;
pub mod keyed;
pub mod logs;
#[cfg(test)]
mod lost_transactions_tests;
mod mirror;
mod moves;
mod mutants;
pub mod net;
pub mod node;
pub mod own_engine;
pub mod procedures;
mod progress;
pub mod rebuilt_groups;
mod recovery;
pub mod reduction;
pub mod replaced_nodes;
#[cfg(test)]
mod replica_files_tests;
pub mod rt;
pub mod scenario;
#[cfg(test)]
mod script;
pub mod several_disks;
pub mod simulation;
pub mod single_faults;
pub mod tiers;
pub mod trace;
mod undo;
