//! This crate is empty. Each package has it as a dependency of its tests.
//!
//! Cargo compiles a crate again whenever a crate below it has other features, and the features depend on the selected packages.
//! The manifest of this crate enables all features that any package uses, so `cargo test -p NAME` reuses the build of the
//! workspace. The installed broker does not depend on it. `tests/runner/tests/runner/workspace.rs` names a missing feature.
