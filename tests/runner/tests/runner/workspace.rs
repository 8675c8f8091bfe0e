//! The dependencies of the packages, as `cargo tree` shows them.

use chronik_runner::plan::{OPTIMISED, TOOLS};
use chronik_runner::workspace::{Workspace, output};
use std::collections::BTreeSet;
use std::process::Command;

/// A line `NAME VERSION [FEATURES]` for each crate that these packages need.
fn crates(packages: &[&str], edges: &str) -> BTreeSet<String> {
    let mut cargo = Command::new("cargo");
    cargo.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."));
    cargo.args(["tree", "--locked", "--prefix=none", "--format={p} [{f}]", "--edges", edges]);
    let tree = output(cargo.args(packages.iter().flat_map(|package| ["-p", package]))).expect("cargo shows it");
    tree.lines().filter(|line| !line.is_empty()).map(|line| line.replace(" (*)", "")).collect()
}

fn names(packages: &[&str], edges: &str) -> BTreeSet<String> {
    crates(packages, edges).iter().filter_map(|line| line.split(' ').next()).map(str::to_owned).collect()
}

#[test]
fn the_tests_of_one_package_reuse_the_build_of_the_workspace() {
    let workspace = Workspace::read().expect("cargo reads it");
    let packages: Vec<_> = workspace.packages.keys().map(String::as_str).collect();
    let all = crates(&packages, "normal,build,dev");
    // That package has no tests.
    for package in packages.into_iter().filter(|it| *it != "chronik-features") {
        let other = &crates(&[package], "normal,build,dev") - &all;
        assert!(other.is_empty(), "{package} lacks features of {other:#?}: add them to tests/features/Cargo.toml");
    }
}

#[test]
fn the_tests_reuse_the_third_party_crates_of_cargo_run() {
    let workspace = Workspace::read().expect("cargo reads it");
    let all = crates(&Vec::from_iter(workspace.packages.keys().map(String::as_str)), "normal,build,dev");
    // The default members, and what `tests/run` builds first.
    for packages in [&[][..], &["chronik-runner", "chronik-features"]] {
        let mut other = &crates(packages, "normal,build") - &all;
        other.retain(|line| !line.starts_with("chronik"));
        assert!(other.is_empty(), "{packages:?} lack features of {other:#?}: add them to tests/features/Cargo.toml");
    }
}

#[test]
fn the_optimised_broker_of_the_tests_is_the_one_that_users_install() {
    let other = &crates(&["chronik"], "normal,build") - &crates(OPTIMISED, "normal,build");
    assert!(other.is_empty(), "one of {OPTIMISED:?} adds features to {other:#?}");
}

#[test]
fn the_quick_run_builds_no_librdkafka() {
    let workspace = Workspace::read().expect("cargo reads it");
    let quick: Vec<_> = workspace.packages.keys().map(String::as_str).filter(|it| !TOOLS.contains(it)).collect();
    assert!(names(TOOLS, "normal").contains("rdkafka-sys"));
    assert!(!names(&quick, "normal,build,dev").contains("rdkafka-sys"));
}

#[test]
fn crates_import_only_from_the_layers_below_them() {
    let ours = |package| Vec::from_iter(names(&[package], "normal").into_iter().filter(|it| it.starts_with("chronik")));
    assert_eq!(ours("chronik-base"), ["chronik-base"]);
    assert_eq!(ours("chronik-core"), ["chronik-base", "chronik-core"]);
    assert_eq!(ours("chronik-config"), ["chronik-base", "chronik-config", "chronik-core"]);
    assert_eq!(ours("chronik-schema"), ["chronik-schema"]);
    assert_eq!(ours("chronik-tls"), ["chronik-tls"]);
    for (package, unknown) in [
        ("chronik-kafka", &["chronik-client", "chronik-link", "chronik-storage-segment"][..]),
        ("chronik-commands", &["chronik-runtime"]),
        ("chronik-web", &["chronik-commands", "clap"]),
        ("chronik-backup", &["chronik-commands", "clap"]),
    ] {
        let below = names(&[package], "normal");
        assert!(unknown.iter().all(|it| !below.contains(*it)), "{package} must import none of {unknown:?}");
    }
    let workspace = Workspace::read().expect("cargo reads it");
    for (package, directory) in &workspace.packages {
        if ["storage", "plugins"].iter().any(|folder| directory.starts_with(workspace.root.join(folder))) {
            let below = names(&[package], "normal");
            assert!(!below.contains("chronik-core") && !below.contains("raft"), "{package} needs only chronik-base");
        }
    }
}
