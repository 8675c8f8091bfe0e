//! Tests that the simulator detects removed guards of the production code.
//!
//! A mutant is a text file in `tests/sim/mutants`. It names the guard and its reason, the source file, and a
//! replacement in it. `MUTANT` in the replacement is true in the runs that test this mutant. All replacements are
//! applied to a copy of the source, so the production code does not depend on them. If the original text is not found,
//! the guard was changed and its file needs an update. If two mutants replace the same text, the second one is applied
//! to another copy.
//!
//! Each mutant is searched several times with independent seeds. The result is the median number of runs until a rule
//! is broken, because this number varies widely. A mutant with a `beside` line is redundant: other guards prevent the
//! same fault. It need not be detected, and neither does one whose line `rare` names what random runs seldom do.
//!
//! A line `without` gives the option of that name to the searches. A line `cases` names
//! [single faults](crate::single_faults), which are run once instead of the searches. A line `test` names a test that must
//! fail instead. Only the searches need an optimised build.

mod selection;

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

/// Distance between the first seeds of two searches: more than the runs of a search.
const APART: u64 = 1_000_000;
/// Number of runs without any mutant, in which no rule may be broken.
const STORIES_WITHOUT: u64 = 50;
/// The environment variable with the name of the active mutant. A broker would take one with `CHRONIK_` for a setting.
const CHOSEN: &str = "ACTIVE_MUTANT";

/// The runs in which a mutant is searched.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Runs {
    Seeds { without: Option<String> },
    Cases(String),
    Test(Test),
}

impl Runs {
    /// Cases and tests are the same in each search, so one is enough.
    fn starts(&self, most: Most) -> u64 {
        if matches!(self, Self::Seeds { .. }) { most.starts } else { 1 }
    }
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Test {
    package: String,
    /// `lib`, or a program in the package's directory `tests`.
    target: String,
    /// With its modules.
    name: String,
}

impl Test {
    fn parse(line: &str) -> Option<Self> {
        let [package, target, name] = Vec::from_iter(line.split_whitespace().map(str::to_owned)).try_into().ok()?;
        Some(Self { package, target, name })
    }
}

/// Whether the only test in this output has failed. `None` if it has not run to its end, or has skipped its checks.
fn has_failed(output: &str) -> Option<bool> {
    if output.contains("test result: FAILED. 0 passed; 1 failed;") {
        return Some(true);
    }
    (output.contains("test result: ok. 1 passed;") && !output.contains("NOT RUN")).then_some(false)
}

struct Mutant {
    name: String,
    guard: String,
    /// Other guards against the same fault.
    beside: Option<String>,
    /// What the guard needs, if random runs seldom do that.
    rare: Option<String>,
    runs: Runs,
    file: PathBuf,
    from: String,
    to: String,
}

impl Mutant {
    /// Why it need not be found.
    fn excuse(&self) -> Option<String> {
        if let Some(beside) = &self.beside {
            return Some(format!("redundant: {beside}"));
        }
        self.rare.as_ref().map(|rare| format!("rare: {rare}"))
    }

    /// The replacement, with an expression for `MUTANT` that compiles in every crate.
    fn replacement(&self) -> String {
        let is_chosen = format!("std::env::var({CHOSEN:?}).is_ok_and(|name| name == {:?})", self.name);
        let cached = format!("static IS_CHOSEN: std::sync::LazyLock<bool> = std::sync::LazyLock::new(|| {is_chosen});");
        self.to.replace("MUTANT", &format!("({{ {cached} *IS_CHOSEN }})"))
    }
}

/// Parses `guard: …`, `why: …`, `file: …` and optionally `beside: …`, `rare: …`, `without: …`, `cases: …` or `test: …`, and then
/// the texts after the lines `--- has` and `+++ has`.
fn parse(name: &str, text: &str) -> Option<Mutant> {
    let (head, changes) = text.split_once("--- has\n")?;
    let (from, to) = changes.split_once("+++ has\n")?;
    let field = |key: &str| head.lines().find_map(|line| line.strip_prefix(key)).map(|value| value.trim().to_owned());
    let (guard, _why, file) = (field("guard:")?, field("why:")?, field("file:")?);
    let runs = match (field("test:"), field("cases:"), field("without:")) {
        (Some(test), None, None) => Runs::Test(Test::parse(&test)?),
        (None, Some(cases), None) => Runs::Cases(cases),
        (None, None, without) => Runs::Seeds { without },
        _ => return None,
    };
    to.contains("MUTANT").then(|| Mutant {
        name: name.to_owned(),
        guard,
        beside: field("beside:"),
        rare: field("rare:"),
        runs,
        file: file.into(),
        from: from.trim_end().into(),
        to: to.trim_end().into(),
    })
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap_or(Path::new(".")).to_owned()
}

/// Copies the source files, and removes files that no longer exist. The files in `changed` get these texts.
fn copy(from: &Path, to: &Path, changed: &BTreeMap<PathBuf, String>) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(to)? {
        let path = entry?.path();
        let is_source = path.file_name().is_some_and(|name| from.join(name).exists());
        match is_source {
            true => {}
            false if path.is_dir() => fs::remove_dir_all(&path)?,
            false => fs::remove_file(&path)?,
        }
    }
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let name = entry.file_name();
        let hidden = name.to_string_lossy().starts_with('.');
        if hidden || name == OsStr::new("target") || name == OsStr::new("node_modules") {
            continue;
        }
        let (there, here) = (to.join(&name), entry.path());
        if entry.file_type()?.is_dir() {
            copy(&here, &there, changed)?;
        } else if let Some(text) = changed.get(&here) {
            write(&there, text.as_bytes())?;
        } else {
            write(&there, &fs::read(&here)?)?;
        }
    }
    Ok(())
}

/// Unchanged files keep their modification times, so that they are not built again.
fn write(path: &Path, text: &[u8]) -> io::Result<()> {
    if fs::read(path).is_ok_and(|known| known == text) { Ok(()) } else { fs::write(path, text) }
}

fn all() -> io::Result<Vec<Mutant>> {
    let mut texts = BTreeMap::new();
    for entry in fs::read_dir(root().join("tests/sim/mutants"))? {
        let path = entry?.path();
        let name = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        texts.insert(name, fs::read_to_string(&path)?);
    }
    let read = |(name, text): (&String, &String)| {
        parse(name, text).ok_or_else(|| io::Error::other(format!("mutant {name} cannot be read")))
    };
    texts.iter().map(read).collect()
}

/// The result of a mutant.
enum Found {
    /// The number of runs in each search, and the broken rules. `None` is a search without a violation.
    After { searches: Vec<Option<u64>>, rules: Vec<String> },
    /// Why it could not be searched.
    Not(String),
}

/// A copy of the source and its build directory.
struct Scratch {
    source: PathBuf,
    target: PathBuf,
}

impl Scratch {
    /// Writes the copy with mutants that do not overlap. Returns these, and the remaining ones.
    fn apply<'a>(&self, mutants: Vec<&'a Mutant>) -> io::Result<(Vec<&'a Mutant>, Vec<&'a Mutant>)> {
        let mut texts: BTreeMap<PathBuf, String> = BTreeMap::new();
        let (mut applied, mut waiting) = (Vec::new(), Vec::new());
        for mutant in mutants {
            let file = root().join(&mutant.file);
            let text = match texts.get(&file) {
                Some(text) => text.clone(),
                None => fs::read_to_string(&file)?,
            };
            if text.matches(&mutant.from).count() != 1 {
                waiting.push(mutant);
                continue;
            }
            applied.push(mutant);
            texts.insert(file, text.replace(&mutant.from, &mutant.replacement()));
        }
        copy(&root(), &self.source, &texts)?;
        Ok((applied, waiting))
    }

    /// The command that builds the program for these runs. That of a test also runs it.
    fn cargo(&self, among: &Runs) -> Command {
        let mut cargo = Command::new("cargo");
        match among {
            Runs::Seeds { .. } => cargo.args(["build", "--profile", "search", "-p", "chronik-sim"]),
            // With the features of the tests, so that both use the same libraries.
            Runs::Cases(_) => {
                cargo.args(["build", "-p", "chronik-sim", "-p", "chronik-features", "--features", "tests"])
            }
            Runs::Test(test) if test.target == "lib" => cargo.args(["test", "-p", &test.package, "--lib"]),
            Runs::Test(test) => cargo.args(["test", "-p", &test.package, "--test", &test.target]),
        };
        cargo.args(["--quiet", "--locked"]).current_dir(&self.source).env("CARGO_TARGET_DIR", &self.target);
        cargo
    }

    fn build(&self, among: &Runs) -> io::Result<()> {
        let built = self.cargo(among).args(matches!(among, Runs::Test(_)).then_some("--no-run")).output()?;
        if built.status.success() {
            return Ok(());
        }
        Err(io::Error::other(String::from_utf8_lossy(&built.stderr).into_owned()))
    }

    /// Searches for a violation with the mutant of this name: from this seed on, within the limits. Returns the number of runs
    /// and the broken rule.
    fn search(&self, which: &str, among: &Runs, from: u64, most: Most) -> io::Result<Option<(u64, String)>> {
        let profile = if matches!(among, Runs::Seeds { .. }) { "search" } else { "debug" };
        let mut runs = Command::new(self.target.join(profile).join("chronik-sim"));
        runs.args(["--terse", "1"]).env(CHOSEN, which);
        match among {
            Runs::Test(Test { name, .. }) => {
                let ran =
                    self.cargo(among).args(["--", "--exact", name, "--show-output"]).env(CHOSEN, which).output()?;
                let has_failed = has_failed(&String::from_utf8_lossy(&ran.stdout));
                let has_failed =
                    has_failed.ok_or_else(|| io::Error::other(format!("the test `{name}` has not run")))?;
                return Ok(has_failed.then(|| (1, format!("the test `{name}`"))));
            }
            Runs::Cases(cases) => {
                runs.args(["--single-faults", cases]);
            }
            Runs::Seeds { without } => {
                runs.args(["--from", &from.to_string(), "--seeds", &most.runs.to_string()]);
                if let Some(without) = without {
                    runs.args(["--without", without]);
                }
                if let Some(seconds) = most.seconds {
                    runs.args(["--seconds", &seconds.to_string()]);
                }
            }
        }
        if let Some(jobs) = most.jobs {
            runs.args(["--jobs", &jobs.to_string()]);
        }
        // A panic is a violation too, and is reported in one line, so the panic's own message is not needed.
        let ran = runs.stderr(std::process::Stdio::null()).output()?;
        let one =
            |line: &str| line.split_once(' ').and_then(|(after, rule)| Some((after.parse().ok()?, rule.to_owned())));
        let found = String::from_utf8_lossy(&ran.stdout).lines().find_map(one);
        if found.is_none() && matches!(among, Runs::Cases(_)) && !ran.status.success() {
            return Err(io::Error::other(format!("its cases have not run to their end: {}", ran.status)));
        }
        Ok(found)
    }

    /// Fails unless the runs pass with all guards.
    fn check_without_mutant(&self, among: &Runs, most: Most) -> io::Result<()> {
        let few = Most { runs: most.runs.min(STORIES_WITHOUT), ..most };
        match self.search("", among, 0, few)? {
            Some((after, rule)) => {
                Err(io::Error::other(format!("violation without any mutant in run {after}: {rule}")))
            }
            None => Ok(()),
        }
    }

    /// Searches until the median is known.
    fn look_for(&self, which: &str, among: &Runs, most: Most) -> io::Result<Found> {
        let mut searches = Vec::new();
        let mut rules: BTreeMap<String, usize> = BTreeMap::new();
        for start in 0..among.starts(most) {
            let in_vain = searches.iter().filter(|search: &&Option<u64>| search.is_none()).count() as u64;
            if in_vain > most.starts / 2 {
                break;
            }
            let found = self.search(which, among, start * APART, most)?;
            searches.push(found.as_ref().map(|(after, _)| *after));
            if let Some((_, rule)) = found {
                *rules.entry(rule).or_default() += 1;
            }
        }
        Ok(Found::After { searches, rules: rules.into_keys().collect() })
    }
}

/// The limits of a search.
#[derive(Clone, Copy, Debug)]
pub struct Most {
    /// Number of searches, an odd number.
    pub starts: u64,
    pub runs: u64,
    pub seconds: Option<u64>,
    pub jobs: Option<usize>,
}

impl Most {
    /// The result of a search that has found nothing.
    fn in_words(&self, among: &Runs) -> String {
        match self.seconds {
            _ if matches!(among, Runs::Cases(_)) => "not in its cases".to_owned(),
            _ if matches!(among, Runs::Test(_)) => "not in its test".to_owned(),
            Some(seconds) => format!("not in {seconds} s or {} runs", self.runs),
            None => format!("not in {} runs", self.runs),
        }
    }
}

/// The median of an odd number of searches. Searches without a violation count as the longest.
fn median(searches: &[Option<u64>], starts: u64) -> Option<u64> {
    let mut sorted: Vec<u64> = searches.iter().map(|after| after.unwrap_or(u64::MAX)).collect();
    sorted.sort_unstable();
    // The median may be known before all searches are made.
    sorted.get(usize::try_from(starts / 2).unwrap_or(0)).copied().filter(|median| *median != u64::MAX)
}

/// Tests the mutants whose names begin with one of `prefixes`, and prints a table. `passes` is a file with the names of those that
/// were found.
pub fn prove(prefixes: &str, passes: Option<&Path>, most: Most) -> ExitCode {
    let target = std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| root().join("target"), PathBuf::from);
    let target = if target.is_absolute() { target } else { root().join(target) };
    let scratch = target.join("mutants");
    let scratch = Scratch { source: scratch.join("source"), target: scratch.join("target") };
    let selected = all().and_then(|mutants| selection::select(mutants, prefixes, passes));
    match selected.and_then(|mutants| prove_all(&scratch, &mutants, passes, most)) {
        Ok(0) => ExitCode::SUCCESS,
        Ok(missed) => {
            println!("{missed} not found, without a redundant guard");
            ExitCode::FAILURE
        }
        Err(why) => {
            eprintln!("cannot test the mutants: {why}");
            ExitCode::FAILURE
        }
    }
}

fn prove_all(scratch: &Scratch, mutants: &[Mutant], passes: Option<&Path>, most: Most) -> io::Result<usize> {
    println!("| guard | runs until its removal is detected (median of {}) | broken rule |\n|---|---|---|", most.starts);
    let mut left: Vec<&Mutant> = mutants.iter().collect();
    let mut missed = 0;
    let mut say = |mutant: &Mutant, found: Found| -> io::Result<()> {
        let (runs, rules) = match found {
            Found::After { searches, rules } => match median(&searches, mutant.runs.starts(most)) {
                Some(median) => {
                    if let Some(passes) = passes {
                        selection::add_pass(passes, mutant)?;
                    }
                    let all: Vec<String> =
                        searches.iter().map(|after| after.map_or("–".into(), |after| after.to_string())).collect();
                    (format!("{median} ({})", all.join(", ")), rules.join("; "))
                }
                None => {
                    let found = searches.iter().flatten().count();
                    let excuse = mutant.excuse();
                    missed += usize::from(excuse.is_none());
                    let some = if found > 0 { format!("{found} times: {}", rules.join("; ")) } else { String::new() };
                    (most.in_words(&mutant.runs), excuse.unwrap_or(some))
                }
            },
            Found::Not(why) => {
                missed += 1;
                ("—".into(), why)
            }
        };
        println!("| {} (`{}`) | {runs} | {rules} |", mutant.guard, mutant.name);
        Ok(())
    };
    while !left.is_empty() {
        let (mut applied, waiting) = scratch.apply(left)?;
        if applied.is_empty() {
            for mutant in waiting {
                say(mutant, Found::Not(format!("its text must occur exactly once in {}", mutant.file.display())))?;
            }
            break;
        }
        applied.sort_by_key(|mutant| &mutant.runs);
        for group in applied.chunk_by(|one, next| one.runs == next.runs) {
            let among = &group[0].runs;
            scratch.build(among)?;
            if let Err(why) = scratch.check_without_mutant(among, most) {
                group.iter().try_for_each(|mutant| say(mutant, Found::Not(why.to_string())))?;
                continue;
            }
            for mutant in group {
                let found = scratch.look_for(&mutant.name, among, most);
                say(mutant, found.unwrap_or_else(|why| Found::Not(why.to_string())))?;
            }
        }
        left = waiting;
    }
    Ok(missed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_test_counts_only_if_it_has_run() {
        for (output, expected) in [
            ("test result: ok. 1 passed; 0 failed; 0 ignored;", Some(false)),
            ("test result: FAILED. 0 passed; 1 failed; 0 ignored;", Some(true)),
            ("test result: ok. 0 passed; 0 failed; 0 ignored;", None),
            ("test result: ok. 0 passed; 0 failed; 1 ignored;", None),
            ("NOT RUN: it needs root\ntest result: ok. 1 passed; 0 failed; 0 ignored;", None),
            ("running 1 test", None),
        ] {
            assert_eq!(has_failed(output), expected, "{output}");
        }
    }

    #[test]
    fn every_guard_is_found() {
        for mutant in all().expect("they can be read") {
            let text = fs::read_to_string(root().join(&mutant.file)).expect("a source");
            if let Runs::Cases(cases) = &mutant.runs {
                assert_eq!(crate::single_faults::case::select(cases).err(), None, "{}", mutant.name);
            }
            assert_eq!(
                text.matches(&mutant.from).count(),
                1,
                "{}: the guard has changed; update its text",
                mutant.name
            );
        }
    }
}
