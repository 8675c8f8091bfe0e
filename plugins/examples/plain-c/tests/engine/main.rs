//! Tests of the plug-in in C. They are one program, because each test program takes seconds to build.

mod conformance;
mod damage;
