//! The registry's own code for the formats gives the same results as the libraries of their makers. No broker runs.

mod avro;
mod protobuf;
