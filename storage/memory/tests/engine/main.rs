//! Tests of the memory engine. They are one program, because each test program takes seconds to build.

mod bounded;
mod conformance;
