//! Checks a [`candidate`] for the registry, and loads its [`references`].

pub mod candidate;
pub mod named;
pub mod references;
pub mod registry;
