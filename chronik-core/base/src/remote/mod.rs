//! The part of tiered storage that an object store implements.

pub mod store;
