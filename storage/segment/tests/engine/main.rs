//! Tests of the segment engine. They are one program, because each test program takes seconds to build.

mod abandoned;
mod bench;
mod bounds;
mod conformance;
mod direct;
mod faults;
#[cfg(all(target_os = "linux", not(feature = "portable")))]
mod filesystem;
#[cfg(all(target_os = "linux", not(feature = "portable")))]
mod freed;
#[cfg(all(target_os = "linux", not(feature = "portable")))]
mod in_files;
mod journal;
mod pacing;
#[cfg(any(not(target_os = "linux"), feature = "portable"))]
mod portable;
mod set_aside;
mod shortages;
mod sim_conformance;
mod start;
mod tables;
mod torn;
mod transfer;
