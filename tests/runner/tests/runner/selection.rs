//! Which tests and packages a run takes.

use chronik_runner::options::Options;
use chronik_runner::part::{Level, Part, owner, split};
use chronik_runner::plan::PARTS;
use chronik_runner::run::check_plan;
use chronik_runner::slow::{self, is_slow};
use chronik_runner::workspace::{Program, Workspace};
use std::collections::BTreeSet;

#[test]
fn a_test_belongs_to_the_first_part_that_matches() {
    let part = |package, test, is_ignored| owner(PARTS, package, test, is_ignored).map(|part| part.name);
    assert_eq!(part("chronik-new", "anything", false), Some("libraries"));
    assert_eq!(part("chronik-e2e", "kills::any", true), Some("cluster"));
    assert_eq!(part("chronik-e2e", "failover::any", true), Some("failover"));
    assert_eq!(part("chronik-e2e", "relay::tests::any", false), Some("tools"));
}

#[test]
fn a_test_without_a_part_and_a_pattern_without_a_test_are_errors() {
    let tests = BTreeSet::from(["new".to_owned()]);
    let program = Program {
        package: "chronik-e2e".into(),
        source: "main.rs".into(),
        path: "e2e".into(),
        ignored: tests.clone(),
        tests,
    };
    let why = check_plan(PARTS, &[program]).expect_err("both are wrong").to_string();
    assert!(why.contains("the test new of chronik-e2e belongs to no part"), "{why}");
    assert!(why.contains("the pattern \"chronik-e2e chaos::\" matches no test"), "{why}");
    assert!(why.contains("the pattern \"chronik-e2e cluster::all_nodes_measure\" matches no test"), "{why}");
}

#[test]
fn a_slow_test_keeps_its_part_and_runs_in_the_full_run() {
    assert!(is_slow("chronik", "repairs::any") && !is_slow("chronik-e2e", "repairs::any"));
    assert!(!is_slow("chronik", "repairs::small_files::any") && !is_slow("chronik", "records::any"));
    let part = owner(PARTS, "chronik", "repairs::any", false).expect("a part");
    assert_eq!((part.name, part.level), ("repairs", Level::Ci));
    let runs_at = |level| Options { level, ..Options::default() }.has_slow_tests(part);
    assert_eq!([Level::Quick, Level::Ci, Level::Full].map(runs_at), [false, false, true]);
    assert!(Options { level: Level::Quick, portable: true, ..Options::default() }.has_slow_tests(part));
}

/// A run checks only the patterns of the packages that it has built.
#[test]
fn each_pattern_names_a_package() {
    let workspace = Workspace::read().expect("cargo reads it");
    for pattern in PARTS.iter().flat_map(Part::patterns).map(ToString::to_string).chain(slow::patterns()) {
        let (package, _) = split(&pattern);
        assert!(package == "*" || workspace.packages.contains_key(package), "{package} is no package");
    }
}

#[test]
fn parts_have_different_names_and_quick_ones_install_nothing() {
    assert_eq!(PARTS.iter().map(|part| part.name).collect::<BTreeSet<_>>().len(), PARTS.len());
    for part in PARTS.iter().filter(|part| part.level == Level::Quick) {
        assert!(part.needs.is_empty() && part.clients.is_empty() && !part.optimised, "{}", part.name);
    }
}

#[test]
fn a_file_belongs_to_the_innermost_package() {
    let workspace = Workspace::read().expect("cargo reads it");
    let of = |file: &str| Vec::from_iter(workspace.packages_of(&[file.to_owned()]));
    assert_eq!(of("chronik-core/kafka/src/lib.rs"), ["chronik-kafka"]);
    assert_eq!(of("chronik-core/kafkas.md"), ["chronik-core"]);
    assert!(of("README.md").is_empty());
    assert_eq!(of("Cargo.lock").len(), workspace.packages.len());
}
