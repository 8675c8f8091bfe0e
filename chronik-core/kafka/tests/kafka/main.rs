//! Tests of the whole crate. They are one program, because each test program takes seconds to build.

mod authorization;
mod slow_disk;
