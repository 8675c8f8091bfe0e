//! What `--affected` selects.

use chronik_runner::affected::{self, CHECKS, FOLDERS};
use chronik_runner::plan::PARTS;
use chronik_runner::workspace::Workspace;

/// Asserts that a changed file selects the first parts and none of the second. Both are separated by spaces.
fn assert_selects(workspace: &Workspace, file: &str, selected: &str, left_out: &str) {
    let parts = affected::parts(&[file.to_owned()], workspace);
    for name in selected.split_whitespace() {
        assert!(parts.contains(name), "{file} must select {name}: {parts:?}");
    }
    for name in left_out.split_whitespace() {
        assert!(PARTS.iter().any(|part| part.name == name), "{name} is no part");
        assert!(!parts.contains(name), "{file} must not select {name}");
    }
}

#[test]
fn a_file_selects_the_parts_that_test_its_folder() {
    let workspace = Workspace::read().expect("cargo reads it");
    for (file, selected, left_out) in [
        ("chronik-api/docs/cluster.md", "pages bench-pages", "broker lints packages mirror-rehearsal"),
        ("chronik-api/docs/mirror.md", "pages mirror-rehearsal", "mirror-from-kafka"),
        ("chronik-api/commands/src/topic.rs", "broker lints commands-on-kafka", "simulator chaos chart"),
        ("chronik-api/packaging/helm/values.yaml", "pages chart rendered-chart monitoring", "broker lints mistakes"),
        ("storage/segment/src/lib.rs", "libraries broker fixed-seeds disks portable", "browser chart transports"),
        ("chronik-core/src/metadata/controller/mod.rs", "libraries long-tests random-seeds cluster", "browser image"),
        ("chronik-core/kafka/src/dispatch.rs", "broker clients groups logins random-seeds", "chart browser macos"),
        ("chronik-core/kafka/src/handlers/produce.rs", "broker transactions chaos", "groups logins chart"),
        (
            "chronik-core/replicas/src/partitions/table.rs",
            "libraries cluster compaction random-seeds",
            "browser logins",
        ),
        ("chronik-core/src/new/mod.rs", "libraries cluster browser image", "workflows"),
        ("tests/e2e/tests/e2e/kills.rs", "cluster chaos chaos-quic lints", "tiers broker"),
        ("tests/e2e/tests/e2e/restarts.rs", "cluster upgrade large", "tiers"),
        ("chronik-core/Cargo.toml", "workspace dependencies", "workflows"),
        ("tests/e2e/src/cluster.rs", "cluster tiers large", "broker random-seeds"),
        ("tests/macos", "macos", "broker dependent"),
    ] {
        assert_selects(&workspace, file, selected, left_out);
    }
}

#[test]
fn an_unknown_folder_or_a_shared_file_selects_everything() {
    let workspace = Workspace::read().expect("cargo reads it");
    for file in ["transports/new/src/lib.rs", "storage/segments/lib.rs", "Cargo.lock", "Cargo.toml", "tests/run"] {
        let files = ["README.md".to_owned(), file.to_owned()];
        assert_eq!(affected::parts(&files, &workspace).len(), PARTS.len(), "{file}");
    }
}

#[test]
fn the_table_names_only_folders_and_parts_that_exist() {
    let workspace = Workspace::read().expect("cargo reads it");
    for (folder, _) in FOLDERS {
        assert!(workspace.root.join(folder).exists(), "{folder} does not exist");
    }
    for name in FOLDERS.iter().flat_map(|(_, groups)| groups.concat()).chain(CHECKS.iter().copied()) {
        assert!(name == "*" || PARTS.iter().any(|part| part.name == name), "{name} is no part");
    }
}
