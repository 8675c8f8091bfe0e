//! Tests that use the simulator. They are one program, because each test program takes seconds to build.

mod restore;
mod runs;
