//! Finds the programs and libraries that cargo has built beside the running test.

use std::env::consts::DLL_SUFFIX;
use std::fs;
use std::path::{Path, PathBuf};

/// The directory of the running program's profile, such as `target/debug`.
pub fn profile() -> PathBuf {
    let program = std::env::current_exe().expect("a running program has a path");
    let found = program.ancestors().find(|directory| directory.join(".cargo-lock").exists());
    found.expect("the test runs in cargo's directory").to_owned()
}

/// The library of the package `chronik-plugin-NAME`, from the same profile as the running program.
pub fn plugin(name: &str) -> PathBuf {
    plugin_beside(&profile().join("chronik"), name)
}

/// The same, from the profile of a built broker. Cargo keeps a library for each set of features. The newest has the present source.
pub fn plugin_beside(broker: &Path, name: &str) -> PathBuf {
    let builds = broker.with_file_name("build").join(format!("chronik-plugin-{name}"));
    let file = format!("out/libchronik_plugin_{name}{DLL_SUFFIX}");
    let libraries = fs::read_dir(&builds).into_iter().flatten().flatten().map(|build| build.path().join(&file));
    let dated = libraries.filter_map(|path| Some((path.metadata().ok()?.modified().ok()?, path)));
    let (_, newest) = dated.max().unwrap_or_else(|| panic!("{} has no {file}: build that package", builds.display()));
    newest
}
