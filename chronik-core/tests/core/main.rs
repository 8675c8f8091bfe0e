//! Tests of the whole crate. They are one program, because each test program takes seconds to build.

mod crates;
mod layers;
mod many_commits;
mod no_side_effects;
