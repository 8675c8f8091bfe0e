//! Tests of the segment engine. They are one program, because each test program takes seconds to build.

mod bounds;
mod conformance;
mod faults;
mod filesystem;
mod freed;
mod in_files;
mod journal;
mod set_aside;
mod shortages;
mod sim;
mod sim_conformance;
mod tables;
mod torn;
mod transfer;
