//! Measures the check with the mutants in `plugins/check/mutants`. `plugins/check/README.md` describes their files.

use super::{UNCHECKED, check, scratch, source, with_verdict};
use crate::executable::Run;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

const KINDS: [&str; 7] =
    ["narrow integer", "omitted sync", "two steps", "not read back", "wrong border", "buffer lifetime", "other"];
/// The folders of `plugins/examples` that have mutants, each with its options for the linker.
const TEMPLATES: [(&str, &[&str]); 2] = [("plain-c", &[]), ("sqlite", &["-lsqlite3"])];
/// The value of `rule` for a mutant that no rule finds.
const NO_RULE: &str = "none";
/// The rules that mount a device, which not every user may do.
const MOUNTING: [&str; 3] = ["k06", "d05", "d07"];

struct Mutant {
    name: String,
    template: &'static str,
    libraries: &'static [&'static str],
    /// The number of a rule that finds it. `None` if it was not measured yet.
    rule: Option<String>,
    /// The template's files with their changes.
    sources: Vec<(String, String)>,
}

fn files_in(directory: &Path, extensions: &[&str]) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).unwrap_or_else(|error| panic!("{}: {error}", directory.display()));
    let paths = entries.map(|entry| entry.expect("it is listed").path());
    let mut files: Vec<_> =
        paths.filter(|path| extensions.iter().any(|it| path.extension() == Some(it.as_ref()))).collect();
    files.sort();
    files
}

fn name_and_text(file: &Path) -> (String, String) {
    let name = file.file_name().expect("it has a name").to_string_lossy().into_owned();
    (name, fs::read_to_string(file).expect("it is text"))
}

impl Mutant {
    fn read(file: &Path, template: &'static str, libraries: &'static [&'static str]) -> Self {
        let (name, text) = name_and_text(file);
        let name = format!("{template}/{name}");
        let mut parts = text.strip_suffix('\n').unwrap_or(&text).split("\n@@ in ");
        let head = parts.next().unwrap_or_default();
        let field = |key: &str| head.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix(": "));
        assert!(field("kind").is_some_and(|kind| KINDS.contains(&kind)), "{name} needs a kind of {KINDS:?}");
        assert!(field("harm").is_some(), "{name} must say how it loses or falsifies data");

        let originals = files_in(&source("plugins/examples").join(template), &["c", "h"]);
        let originals: Vec<_> = originals.iter().map(|file| name_and_text(file)).collect();
        let mut sources = originals.clone();
        for part in parts {
            let (file, change) = part.split_once('\n').unwrap_or((part, ""));
            let (old, new) = change.split_once("\n@@ becomes").unwrap_or_else(|| panic!("{name} lacks `@@ becomes`"));
            let found = sources.iter_mut().find(|(other, _)| other == file);
            let (_, source) = found.unwrap_or_else(|| panic!("{name}: the template has no {file}"));
            assert_eq!(source.matches(old).count(), 1, "{name}: this text must occur once in {file}:\n{old}");
            *source = source.replace(old, new.strip_prefix('\n').unwrap_or(new));
        }
        assert!(sources != originals, "{name} changes nothing");
        Self { rule: field("rule").map(str::to_owned), name, template, libraries, sources }
    }

    fn build(&self, directory: &Path) -> PathBuf {
        for (file, text) in &self.sources {
            fs::write(directory.join(file), text).expect("written");
        }
        let library = directory.join("mutant.so");
        Command::new("cc")
            .args(["-std=c23", "-O1", "-w", "-fPIC", "-shared", "-fvisibility=hidden", "-pthread", "-I"])
            .arg(source("plugins/abi/include"))
            .args(files_in(directory, &["c"]))
            .args(self.libraries)
            .arg("-o")
            .arg(&library)
            .run()
            .ok();
        library
    }
}

fn mutants() -> Vec<Mutant> {
    let mut all = Vec::new();
    for (template, libraries) in TEMPLATES {
        let files = files_in(&source("plugins/check/mutants").join(template), &["mutant"]);
        all.extend(files.iter().map(|file| Mutant::read(file, template, libraries)));
    }
    all
}

#[test]
fn all_apply_to_their_templates_and_95_percent_have_a_rule() {
    let all = mutants();
    let missed: Vec<_> = all.iter().filter(|it| it.rule.as_deref() == Some(NO_RULE)).map(|it| &it.name).collect();
    assert!(all.len() >= 40, "{} mutants", all.len());
    assert!(missed.len() * 20 <= all.len(), "of {} mutants, no rule finds {missed:?}", all.len());
}

fn may_be_unchecked(rule: &str) -> bool {
    UNCHECKED.contains(&rule) || MOUNTING.contains(&rule)
}

/// A mutant without a rule gets the whole check, whose result the failure reports.
fn each_is_found(template: &str) {
    let mut wrong = Vec::new();
    for mutant in mutants().iter().filter(|it| it.template == template && it.rule.as_deref() != Some(NO_RULE)) {
        let scratch = scratch();
        let name = &mutant.name;
        let (_, reported) = check(&mutant.build(scratch.path()), "{}", mutant.rule.as_deref().as_slice());
        let broken: Vec<_> = with_verdict(&reported, "broken").into_iter().map(|(rule, _)| rule).collect();
        match (&mutant.rule, with_verdict(&reported, "not checked").first()) {
            (None, _) => wrong.push(format!("{name} needs a line `rule: NUMBER`; it breaks {broken:?}")),
            (Some(rule), _) if broken.iter().any(|it| it.starts_with(rule)) => {}
            (Some(rule), Some((_, why))) if may_be_unchecked(rule) => {
                println!("NOT RUN: {name} needs {rule}, and {why}")
            }
            (Some(rule), Some((_, why))) => wrong.push(format!("{rule} is not checked on {name}: {why}")),
            (Some(rule), None) => wrong.push(format!("{rule} does not find {name}")),
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn each_of_the_engine_on_files_is_found() {
    each_is_found("plain-c");
}

#[test]
fn each_of_the_engine_on_sqlite_is_found() {
    each_is_found("sqlite");
}
