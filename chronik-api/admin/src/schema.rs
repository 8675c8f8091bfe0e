//! Checks a [`candidate`] for the registry, and loads its [`references`].
//! [`registry`]: asks for one schema. [`named`]: the schema ids in copied records.

pub mod candidate;
pub mod named;
pub mod references;
pub mod registry;
