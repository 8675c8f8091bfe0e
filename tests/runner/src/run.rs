//! One run: selects the parts, builds and installs what they need, and runs their processes.

use crate::Result;
use crate::jobs::{self, Job};
use crate::part::{self, Content, Level, Load, Part};
use crate::passed::Passed;
use crate::plan::{FIXED_SEEDS, OPTIMISED, PARTS, TOOLS};
use crate::summary::{Summary, excerpt};
use crate::workspace::{Program, Workspace, output};
use std::collections::{BTreeMap, BTreeSet};
use std::env;
use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

/// With more, the tests compete for the disk and for ports instead.
const PROCESSORS_MAX: usize = 8;
/// Installing a tool may include its build.
const PREPARE_LIMIT: Duration = Duration::from_mins(45);
/// The exit code of a command that cannot run on this machine. Its last line has the reason.
const CANNOT_RUN: i32 = 77;
/// What `--changed` runs besides the quick tests. The other commands need programs that it may not have built.
const WITH_CHANGED: [&str; 5] = ["format", "lints", "long-tests", "tools", "workspace"];

pub struct Options {
    pub level: Level,
    /// Only these parts, if there are any.
    pub names: Vec<String>,
    /// Only the packages that have changed, with the commit to compare with.
    pub changed: Option<Option<String>>,
    pub again: bool,
    pub portable: bool,
    pub has_limits: bool,
}

impl Options {
    fn selects(&self, part: &Part) -> bool {
        match self.names.is_empty() {
            true if self.changed.is_some() => {
                part.level == Level::Quick && !part.patterns().is_empty() || WITH_CHANGED.contains(&part.name)
            }
            true => part.level <= self.level,
            false => self.names.iter().any(|name| name == part.name),
        }
    }

    fn optimises(&self, part: &Part) -> bool {
        part.optimised && self.level.max(part.level) >= Level::Full
    }

    /// The name under which a part is remembered. A pass with the unoptimised broker does not count for the optimised one.
    fn key(&self, part: &Part) -> String {
        format!("{}{}", part.name, if self.optimises(part) { " optimised" } else { "" })
    }
}

/// What the processes of a run have in common.
struct Run<'a> {
    options: &'a Options,
    workspace: &'a Workspace,
    /// The arguments of cargo that select packages and features.
    selection: Vec<String>,
    programs: Vec<Program>,
    /// The directory of the installed tools.
    cache: PathBuf,
    /// The tools that could not be installed.
    missing: Vec<&'static str>,
}

/// The part of a process, and the names of its tests.
type Tag = (&'static Part, Vec<String>);

pub fn run(options: &Options, summary: &mut Summary) -> Result<()> {
    let workspace = Workspace::read()?;
    // These runs test less, or another broker, than the names of their parts say.
    let is_special = options.changed.is_some() || options.portable || env::var_os("CHRONIK_BIN").is_some();
    let mut passed = Passed::read(workspace.target.join("tests-passed"), workspace.state().filter(|_| !is_special));
    let continues = options.level > Level::Quick && options.names.is_empty() && !options.again;
    let mut parts = Vec::new();
    for part in PARTS {
        if !options.selects(part) {
            summary.left_out.push(part.name);
        } else if let Some(tests) = passed.tests_of(&options.key(part)).filter(|_| continues) {
            summary.passed += tests;
            summary.passed_before.push(part.name);
        } else {
            parts.push(part);
        }
    }
    let mut packages: BTreeSet<_> = workspace.packages.keys().map(String::as_str).collect();
    if let Some(commit) = &options.changed {
        let changed = workspace.changed(commit.as_deref())?;
        println!(
            "== {} of {} packages have changed; the others are not tested: {changed:?}",
            changed.len(),
            packages.len()
        );
        packages = changed;
    } else if parts.iter().all(|part| part.level == Level::Quick) {
        packages.retain(|package| !TOOLS.contains(package));
    }
    if parts.is_empty() || packages.is_empty() {
        return Ok(());
    }
    let mut selection: Vec<_> = packages.iter().map(|package| format!("--package={package}")).collect();
    selection.extend(options.portable.then(|| "--features=chronik/portable".to_owned()));
    let cache = env::var_os("CHRONIK_E2E_CACHE").unwrap_or_else(|| "tests/e2e/.cache".into());
    let cache = workspace.root.join(cache);

    jobs::end_on_signals();
    let (programs, missing) = std::thread::scope(|scope| {
        let preparing = scope.spawn(|| prepare(&parts, &cache).map_err(|why| why.to_string()));
        let optimised = parts.iter().any(|part| options.optimises(part));
        (build(&workspace, &selection, optimised), preparing.join().expect("it does not panic"))
    });
    let run = Run { options, workspace: &workspace, selection, programs: programs?, cache, missing: missing? };
    check_plan(PARTS, &run.programs)?;
    run.test(&parts, &mut passed, summary)
}

/// A place for logs and temporary files. Its path is short, since that of a Unix socket has about 100 bytes at most.
fn scratch(name: &str) -> PathBuf {
    env::temp_dir().join(format!("chronik-{name}-{}", std::process::id()))
}

fn build(workspace: &Workspace, selection: &[String], optimised: bool) -> Result<Vec<Program>> {
    println!("== building the tests");
    let programs = workspace.build_tests(selection)?;
    if optimised {
        println!("== building the optimised programs");
        let packages = OPTIMISED.iter().flat_map(|package| ["--package", package]);
        output(Command::new("cargo").args(["build", "--release", "--locked"]).args(packages))?;
    }
    Ok(programs)
}

/// Installs the tools of these parts, one after the other. Returns those that could not be installed.
fn prepare(parts: &[&Part], cache: &Path) -> Result<Vec<&'static str>> {
    let mut seen = BTreeSet::new();
    let tools = parts.iter().flat_map(|part| part.clients.iter().chain(part.needs)).filter(|tool| seen.insert(**tool));
    let jobs = tools.map(|tool| {
        let mut command = Command::new("tests/e2e/prepare");
        command.arg(tool).env("CHRONIK_E2E_CACHE", cache);
        Job { command, load: Load::Alone, limit: PREPARE_LIMIT, tag: *tool }
    });
    let mut missing = Vec::new();
    jobs::run(jobs.collect(), 1, &scratch("tools"), |tool, ended| {
        if ended.succeeded() {
            println!("-- {tool} is installed ({} s)", ended.took.as_secs());
        } else {
            println!("!! {tool} could not be installed:\n{}", excerpt(&ended));
            missing.push(tool);
        }
        Ok(())
    })?;
    Ok(missing)
}

/// Each test must belong to a part, and each pattern must match a test. Otherwise a new or renamed test would silently not run.
pub fn check_plan(parts: &[Part], programs: &[Program]) -> Result<()> {
    let mut wrong = Vec::new();
    for Program { package, tests, ignored, .. } in programs {
        let free = tests.iter().filter(|test| part::owner(parts, package, test, ignored.contains(*test)).is_none());
        wrong.extend(free.map(|test| format!("the test {test} of {package} belongs to no part")));
    }
    for pattern in parts.iter().flat_map(Part::patterns) {
        let (package, beginning) = part::split(pattern);
        let built: Vec<_> = programs.iter().filter(|it| it.package == package).flat_map(|it| &it.tests).collect();
        if !built.is_empty() && !built.iter().any(|test| test.starts_with(beginning)) {
            wrong.push(format!("the pattern {pattern:?} matches no test"));
        }
    }
    match wrong.is_empty() {
        true => Ok(()),
        false => Err(format!("{}. Correct tests/runner/src/plan.rs", wrong.join("; ")).into()),
    }
}

/// How far a part is.
#[derive(Default)]
struct Progress {
    processes_left: usize,
    passed: usize,
    failed: usize,
    /// Something that it needs is missing, so it does not count as passed.
    is_incomplete: bool,
}

impl Run<'_> {
    fn test(&self, parts: &[&'static Part], passed: &mut Passed, summary: &mut Summary) -> Result<()> {
        let (mut jobs, mut progress) = (Vec::new(), BTreeMap::new());
        for part in parts {
            passed.set(&self.options.key(part), None)?;
            let lacks = |tools: &[&'static str]| -> Vec<_> {
                tools.iter().copied().filter(|tool| self.missing.contains(tool)).collect()
            };
            let (tools, clients) = (lacks(part.needs), lacks(part.clients));
            if !tools.is_empty() {
                summary.not_run.push(format!("{}, which needs {}", part.name, tools.join(", ")));
                continue;
            }
            let is_incomplete = !clients.is_empty();
            if is_incomplete {
                summary.not_run.push(format!("{} with the clients {}", part.name, clients.join(", ")));
            }
            let own = self.jobs_of(part);
            progress.insert(part.name, Progress { processes_left: own.len(), is_incomplete, ..Progress::default() });
            jobs.extend(own);
        }
        println!("== running {} tests", jobs.iter().map(|job| job.tag.1.len()).sum::<usize>());
        let times = if self.options.portable { "tests-times-portable" } else { "tests-times" };
        let mut times = File::create(self.workspace.target.join(times))?;
        let processors = std::thread::available_parallelism().map_or(1, usize::from).min(PROCESSORS_MAX);
        let began = Instant::now();
        jobs::run(jobs, processors, &scratch("tests"), |(part, tests), ended| {
            writeln!(times, "{:.1} {} {}", ended.took.as_secs_f64(), part.name, tests[0])?;
            let own = progress.entry(part.name).or_default();
            if part.patterns().is_empty() && ended.status.is_some_and(|status| status.code() == Some(CANNOT_RUN)) {
                summary.not_run.push(format!("{}: {}", part.name, ended.output.lines().last().unwrap_or_default()));
                return Ok(());
            }
            let failures = summary.count(part.name, &tests, &ended);
            if !failures.is_empty() {
                println!("!! {}\n{}", failures.join("\n!! "), excerpt(&ended));
            } else if part.load == Load::Alone {
                // These print figures.
                println!("{}", ended.output);
            }
            own.failed += failures.len();
            own.passed += tests.len() - failures.len();
            own.processes_left -= 1;
            if own.processes_left == 0 {
                println!(
                    "-- {} at {} s: {} ok, {} failed",
                    part.name,
                    began.elapsed().as_secs(),
                    own.passed,
                    own.failed
                );
                passed.set(&self.options.key(part), (own.failed == 0 && !own.is_incomplete).then_some(own.passed))?;
            }
            Ok(())
        })
    }

    fn jobs_of(&self, part: &'static Part) -> Vec<Job<Tag>> {
        if let Content::Command(line) = part.content {
            let mut command = Command::new("nice");
            command.args(["-n", if part.load == Load::Background { "10" } else { "0" }, "sh", "-c", line]);
            command.env("PACKAGES", self.selection.join(" "));
            command.env("OPTIMISED", self.workspace.target.join("release"));
            command.env("UNOPTIMISED", self.workspace.target.join("debug"));
            return vec![self.job(part, command, vec![line.to_owned()])];
        }
        let mut jobs = Vec::new();
        for Program { package, path, tests, ignored } in &self.programs {
            let belongs = |test: &&String| match part.content {
                Content::Again(_) => part.matches(package, test),
                _ => part::owner(PARTS, package, test, ignored.contains(*test)).is_some_and(|it| it.name == part.name),
            };
            let tests: Vec<_> = tests.iter().filter(belongs).cloned().collect();
            for tests in tests.chunks(if part.together { usize::MAX } else { 1 }) {
                let mut command = Command::new(part.wrapper.map_or(path.clone(), |it| self.workspace.root.join(it)));
                command.args(part.wrapper.map(|_| path)).args(["--exact", "--include-ignored"]).args(tests);
                // Captured output is lost when a test hangs. With several threads, the other tests of its process still end.
                command.arg(if part.together { "--test-threads=3" } else { "--nocapture" });
                // The summary needs the lines `NOT RUN` of tests that pass.
                command.args(part.together.then_some("--show-output"));
                command.current_dir(&self.workspace.packages[package]);
                jobs.push(self.job(part, command, tests.to_vec()));
            }
        }
        jobs
    }

    fn job(&self, part: &'static Part, mut command: Command, tests: Vec<String>) -> Job<Tag> {
        let optimised = self.options.optimises(part);
        if part.optimised {
            let built = self.workspace.target.join(if optimised { "release/chronik" } else { "debug/chronik" });
            command.env("CHRONIK_BIN", env::var_os("CHRONIK_BIN").map_or(built, |own| self.workspace.root.join(own)));
        }
        if part.level < Level::Full {
            command.envs(FIXED_SEEDS.iter().copied().filter(|(name, _)| env::var_os(name).is_none()));
        }
        command.env("CHRONIK_E2E_CACHE", &self.cache).env("CHRONIK_E2E_WITHOUT", self.missing.join(" "));
        command.envs(part.variables.iter().copied());
        let limit = if self.options.has_limits { part.limit } else { Duration::MAX };
        Job { command, load: part.load, limit, tag: (part, tests) }
    }
}
