//! Which files the parts depend on.

use chronik_runner::inputs::{Inputs, is_page};
use chronik_runner::part::{Part, split};
use chronik_runner::plan::{PARTS, PROGRAMS_OF_TESTS, READ_BY_TESTS};
use chronik_runner::workspace::Workspace;
use std::fs;
use std::path::Path;

#[test]
fn a_part_depends_on_what_it_builds_runs_and_reads() {
    let workspace = Workspace::read().expect("cargo reads it");
    for (name, file, is_input) in [
        ("cluster", "Cargo.lock", true),
        ("cluster", "rust-toolchain.toml", true),
        ("cluster", "chronik-api/web/src/page/web/main.js", true),
        ("cluster", "proto/raft-codec/src/lib.rs", true),
        ("cluster", "tests/e2e/clients/go/go.mod", true),
        ("cluster", "chronik-api/packaging/helm/files/alerts.yml", true),
        ("cluster", "chronik-api/packaging/helm/values.yaml", false),
        ("cluster", "chronik-api/tests/command/main.rs", false),
        ("cluster", "chronik-core/README.md", false),
        ("cluster", "chronik-core/src/metadata/controller_tests.rs", false),
        ("cluster", "chronik-api/src/testing.rs", true),
        ("libraries", "chronik-core/src/metadata/controller_tests.rs", true),
        ("cluster", "tests/sim/src/cli.rs", false),
        ("cluster", "tests/macos", false),
        ("broker", "chronik-api/tests/command/main.rs", true),
        ("broker", "tests/kit/src/lib.rs", true),
        ("broker", "plugins/host/tests/wrong/wrong.c", true),
        ("broker", "tests/e2e/prepare", false),
        ("commands-on-kafka", "tests/e2e/prepare", true),
        ("random-seeds", "storage/segment/src/lib.rs", true),
        ("random-seeds", "chronik-api/src/lib.rs", false),
        ("lints", "tests/sim/tests/sim/main.rs", true),
        ("chart", "chronik-api/packaging/helm/values.yaml", true),
        ("chart", "chronik-api/packaging/helm/README.md", false),
        ("grpc", "transports/grpc/README.md", true),
        ("pages", "transports/grpc/README.md", true),
    ] {
        let part = PARTS.iter().find(|part| part.name == name).expect(name);
        assert_eq!(Inputs::of(part, &workspace).contains(file), is_input, "{file} for {name}");
    }
}

#[test]
fn the_parts_name_only_files_and_packages_that_exist() {
    let workspace = Workspace::read().expect("cargo reads it");
    let reads = PARTS.iter().map(|part| part.reads).chain(READ_BY_TESTS.iter().map(|(_, entries)| *entries));
    for entry in reads.flatten().filter(|entry| !entry.starts_with('*')) {
        assert!(workspace.root.join(entry).exists(), "{entry} does not exist");
    }
    let of_parts = PARTS.iter().flat_map(|part| [part.checks, part.runs]);
    for package in of_parts.chain(PROGRAMS_OF_TESTS.iter().map(|(_, programs)| *programs)).flatten() {
        assert!(*package == "*" || workspace.packages.contains_key(*package), "{package} is no package");
    }
}

/// Otherwise a test would keep its pass after a change of a page that it reads.
#[test]
fn each_page_that_a_test_names_is_an_input_of_a_part_with_its_module() {
    let workspace = Workspace::read().expect("cargo reads it");
    // A source archive has no list of its files, and no pass is remembered there.
    let Ok(files) = workspace.files() else { return println!("NOT RUN: it needs git") };
    let mut checked = 0;
    for file in files.iter().filter(|file| file.ends_with(".rs") && !file.starts_with("tests/runner/")) {
        let path = workspace.root.join(file);
        let Some(package) = workspace.package_of(&path) else { continue };
        let source = path.with_extension("");
        let Ok(below_tests) = source.strip_prefix(workspace.packages[package].join("tests")) else { continue };
        let module = below_tests.iter().nth(1).unwrap_or_default().to_string_lossy();
        let has_module = |part: &&Part| {
            part.patterns().iter().map(|it| split(it)).any(|(of, tests)| of == package && tests.starts_with(&*module))
        };
        let text = fs::read_to_string(&path).unwrap_or_default();
        for page in text.split('"').filter(|it| is_page(it) && !it.contains(char::is_whitespace)) {
            let name = Path::new(page).file_name().expect("a name");
            let is_page_of = |entry: &&str| *entry == "*" || Path::new(entry).ends_with(name);
            let is_read = PARTS.iter().filter(has_module).any(|part| part.reads.iter().any(is_page_of));
            assert!(is_read, "{file} names {page}: add it to `reads` of its part in tests/runner/src/plan.rs");
            checked += 1;
        }
    }
    assert!(checked >= 10, "only {checked} pages were found");
}
