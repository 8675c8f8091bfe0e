//! This crate is empty. Each package has it as a dependency of its tests.
//!
//! Cargo compiles a crate again whenever a crate below it has other features, and the features depend on the selected packages.
//! The manifest of this crate enables all features that any package uses, so `cargo test -p NAME` reuses the build of the
//! workspace. It is also a default member, so the tests reuse the build of `cargo run`.
//!
//! `cargo install` and `--package chronik` do not select it. `tests/runner/tests/runner/workspace.rs` names a missing feature.
