//! Tests that run the benchmark. They are one program, because each test program takes seconds to build.

mod comparisons;
#[cfg(feature = "librdkafka")]
mod program;
