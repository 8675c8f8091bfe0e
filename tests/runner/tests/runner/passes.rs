//! Which passes count.

use chronik_runner::inputs::Snapshot;
use chronik_runner::options::Options;
use chronik_runner::passed::Passed;
use chronik_runner::plan::PARTS;
use chronik_runner::summary::Summary;
use chronik_runner::workspace::{Workspace, output};
use std::fs;
use std::process::Command;

#[test]
fn a_pass_counts_for_its_part_and_inputs_until_it_is_forgotten() {
    let scratch = tempfile::tempdir().expect("a directory");
    let read = |part, state| Passed::read(scratch.path(), part, state);
    read("cluster", 12).add("one".to_owned()).expect("written");
    read("cluster", 13).add("two".to_owned()).expect("written");
    Passed::default().add("three".to_owned()).expect("nothing is written");
    assert_eq!(["one", "two", "three"].map(|test| read("cluster", 12).contains(test)), [true, false, false]);
    assert!(read("cluster", 14).is_empty() && read("cluster-optimised", 12).is_empty());
    read("cluster", 12).forget().expect("removed");
    assert!(read("cluster", 12).is_empty() && read("cluster", 13).contains("two"));
}

#[test]
fn the_mutants_run_only_when_they_are_named_and_keep_their_passes() {
    let workspace = Workspace::read().expect("cargo reads it");
    let options = |names: &[&str], again| Options {
        names: names.iter().map(ToString::to_string).collect(),
        again,
        ..Options::default()
    };
    let repeated = |options: Options| {
        let parts = options.select(&workspace, &mut Summary::default()).expect("no commit is compared");
        Vec::from_iter(parts.into_iter().map(|part| (part.name, options.repeats(part))))
    };
    assert!(repeated(options(&[], false)).iter().all(|(name, repeats)| *name != "mutants" && !repeats));
    assert_eq!(repeated(options(&["lints", "mutants"], false)), [("lints", true), ("mutants", false)]);
    assert_eq!(repeated(options(&["mutants"], true)), [("mutants", true)]);
}

#[test]
fn a_line_that_was_not_written_completely_is_no_pass() {
    let scratch = tempfile::tempdir().expect("a directory");
    fs::write(scratch.path().join("cluster-000000000000000c"), "one\ntw").expect("written");
    let passed = Passed::read(scratch.path(), "cluster", 12);
    assert!(passed.contains("one") && !passed.contains("tw"));
}

#[test]
fn the_state_follows_the_content_of_the_inputs_and_not_the_commits() {
    if Command::new("git").arg("--version").output().is_err() {
        return println!("NOT RUN: it needs git");
    }
    let scratch = tempfile::tempdir().expect("a directory");
    let git = |words: &str| {
        let mut git = Command::new("git");
        git.current_dir(scratch.path()).args(["-c", "user.name=test", "-c", "user.email=test@example.com"]);
        output(git.args(words.split(' '))).expect(words);
    };
    let write = |file: &str, text: &str| fs::write(scratch.path().join(file), text).expect("written");
    let mut workspace = Workspace::read().expect("cargo reads it");
    workspace.root = scratch.path().to_owned();
    let states = || {
        let snapshot = Snapshot::take(&workspace).expect("it is a repository");
        let part = |name| PARTS.iter().find(|part| part.name == name).expect(name);
        ["cluster", "pages"].map(|name| snapshot.state_of(part(name), &workspace))
    };
    git("init --quiet");
    write("Cargo.lock", "first");
    let first = states();
    git("add Cargo.lock");
    git("commit --quiet --no-gpg-sign --message first");
    assert_eq!(states(), first, "a commit changes nothing");
    write("README.md", "a page");
    let with_page = states();
    assert!(with_page[0] == first[0] && with_page[1] != first[1]);
    let before_edit = Snapshot::take(&workspace).expect("it is a repository");
    write("Cargo.lock", "second");
    assert_ne!(states()[0], first[0]);
    write("Cargo.lock", "first");
    assert_eq!(states(), with_page, "a reverted change keeps the passes");
    let after_edit = Snapshot::take(&workspace).expect("it is a repository");
    assert!(after_edit.was_edited_since(&before_edit, &PARTS[0], &workspace), "a test may have seen the change");
    assert!(!after_edit.was_edited_since(&after_edit, &PARTS[0], &workspace));
    fs::remove_file(scratch.path().join("Cargo.lock")).expect("removed");
    assert_ne!(states()[0], first[0]);
}
