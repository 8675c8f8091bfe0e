//! One run: builds and installs what the selected parts need, and runs the tests that have not passed yet.

use crate::Result;
use crate::budget::{self, Used};
use crate::inputs::Snapshot;
use crate::jobs::{self, Ended, Job};
use crate::options::Options;
use crate::part::{self, Content, Level, Load, Part};
use crate::passed::{self, Passed};
use crate::plan::{FIXED_SEEDS, OPTIMISED, PARTS, SEARCH_BUILD, TOOLS};
use crate::slow;
use crate::summary::{Summary, excerpt, failed_among, omissions};
use crate::tools::Tools;
use crate::workspace::{Program, Workspace};
use std::collections::{BTreeMap, BTreeSet};
use std::env;
use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

/// With more, the tests compete for the disk and for ports instead.
const PROCESSORS_MAX: usize = 8;
/// A build in the background gets only the processor time that the tests leave.
const BUILD_LIMIT: Duration = Duration::from_mins(90);
const BACKGROUND_NICENESS: u8 = 10;
/// Most parts wait for that build, so it gets more processor time than the other commands.
const OPTIMISED_BUILD_NICENESS: u8 = 3;
/// The exit code of a command that cannot run on this machine. Its last line has the reason.
const CANNOT_RUN: i32 = 77;

/// What the processes of a run have in common.
struct Run<'a> {
    options: &'a Options,
    workspace: &'a Workspace,
    /// The arguments of cargo that select packages and features.
    selection: Vec<String>,
    programs: Vec<Program>,
    /// The processor time of the build, if it has compiled all the project's crates.
    whole_build: Option<Duration>,
    tools: Tools,
}

/// A selected part, and how far it is.
struct Progress {
    part: &'static Part,
    passes: Passed,
    processes_left: usize,
    passed: usize,
    failed: usize,
    /// The sum over its processes.
    elapsed: Duration,
    processor_time: Duration,
}

/// The tests of one process. A command is one test, with its line as the name.
struct Tests<'a> {
    program: Option<&'a Program>,
    names: Vec<String>,
}

impl Tests<'_> {
    /// The line of a test among the passes. Two programs may have tests of the same name.
    fn id(&self, name: &str) -> String {
        match self.program {
            Some(program) => format!("{} {} {name}", program.package, program.source),
            None => name.to_owned(),
        }
    }
}

enum Task<'a> {
    /// With the line of the command.
    Build(String),
    /// With the index of the part among the selected ones.
    Test(usize, Tests<'a>),
}

pub fn run(options: &Options, summary: &mut Summary) -> Result<()> {
    let workspace = Workspace::read()?;
    let parts = options.select(&workspace, summary)?;
    let mut packages: BTreeSet<_> = workspace.packages.keys().map(String::as_str).collect();
    if let Some(commit) = &options.changed {
        let changed = workspace.packages_of(&workspace.changed_files(commit.as_deref())?);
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
    let tools = Tools::new(workspace.root.join(cache));

    // These runs test less, or another broker, than the names of their parts say.
    let is_special = options.changed.is_some() || env::var_os("CHRONIK_BIN").is_some();
    let snapshot = if is_special { None } else { Snapshot::take(&workspace) };
    let mut progress = read_passes(&parts, snapshot.as_ref(), options, &workspace)?;
    let mut run = Run { options, workspace: &workspace, selection, programs: Vec::new(), whole_build: None, tools };
    jobs::end_on_signals();
    let result = run.build(&progress).and_then(|()| run.test(&mut progress, summary));
    // Other runs have another build, or the optimised broker.
    let has_budget = options.level <= Level::Ci && options.changed.is_none();
    if let Some(build) = run.whole_build.filter(|_| has_budget) {
        let used =
            Vec::from_iter(progress.iter().map(|own| Used { part: own.part, processor_time: own.processor_time }));
        summary.warnings = budget::warnings(options.level, &used, build);
    }
    if let Some(snapshot) = &snapshot {
        forget_if_edited(&mut progress, snapshot, &workspace)?;
    }
    result
}

/// Without a snapshot, no pass is read or stored.
fn read_passes(
    parts: &[&'static Part],
    snapshot: Option<&Snapshot>,
    options: &Options,
    workspace: &Workspace,
) -> Result<Vec<Progress>> {
    let directory = workspace.target.join("tests-passes");
    passed::tidy(&directory)?;
    let mut progress = Vec::new();
    for part in parts {
        let state = snapshot.map(|snapshot| snapshot.state_of(part, workspace));
        let mut passes = state.map(|state| Passed::read(&directory, &options.key(part), state)).unwrap_or_default();
        if options.repeats(part) {
            passes.forget()?;
        }
        progress.push(Progress {
            part,
            passes,
            processes_left: 0,
            passed: 0,
            failed: 0,
            elapsed: Duration::ZERO,
            processor_time: Duration::ZERO,
        });
    }
    Ok(progress)
}

/// If an input was edited during the run, it is unknown which content the tests have seen.
fn forget_if_edited(progress: &mut [Progress], at_start: &Snapshot, workspace: &Workspace) -> Result<()> {
    let Some(snapshot) = Snapshot::take(workspace) else { return Ok(()) };
    let mut changed = Vec::new();
    for own in progress.iter_mut().filter(|own| own.passed > 0 || own.part.resumes) {
        if snapshot.was_edited_since(at_start, own.part, workspace) {
            own.passes.forget()?;
            changed.push(own.part.name);
        }
    }
    if !changed.is_empty() {
        println!("== inputs have changed during the run, so these parts must run again: {}", changed.join(" "));
    }
    Ok(())
}

/// Each test must belong to a part, and each pattern must match a test. Otherwise a new or renamed test would silently not run.
pub fn check_plan(parts: &[Part], programs: &[Program]) -> Result<()> {
    let mut wrong = Vec::new();
    for Program { package, tests, ignored, .. } in programs {
        let free = tests.iter().filter(|test| part::owner(parts, package, test, ignored.contains(*test)).is_none());
        wrong.extend(free.map(|test| format!("the test {test} of {package} belongs to no part")));
    }
    for pattern in parts.iter().flat_map(Part::patterns).map(ToString::to_string).chain(slow::patterns()) {
        let (package, beginning) = part::split(&pattern);
        let built: Vec<_> = programs.iter().filter(|it| it.package == package).flat_map(|it| &it.tests).collect();
        if !built.is_empty() && !built.iter().any(|test| test.starts_with(beginning)) {
            wrong.push(format!("the pattern {pattern:?} matches no test"));
        }
    }
    match wrong.is_empty() {
        true => Ok(()),
        false => Err(format!("{}. Correct plan.rs or slow.rs in tests/runner/src", wrong.join("; ")).into()),
    }
}

impl Run<'_> {
    /// Builds the unoptimised tests, and installs the tools of the parts that have a test to run.
    fn build(&mut self, progress: &[Progress]) -> Result<()> {
        println!("== building the tests");
        // A part without any pass needs its tools. For the others, only the built programs tell whether a test is left.
        let without_passes = progress.iter().filter(|own| own.passes.is_empty()).map(|own| own.part);
        let is_first = !self.workspace.has_been_built();
        let (built, prepared) = std::thread::scope(|scope| {
            let preparing = scope.spawn(|| self.tools.prepare(without_passes).map_err(|why| why.to_string()));
            (self.workspace.build_tests(&self.selection), preparing.join().expect("it does not panic"))
        });
        let (programs, processor_time) = built?;
        println!("-- built; {} s of processor time", processor_time.as_secs());
        self.programs = programs;
        self.whole_build = is_first.then_some(processor_time);
        prepared?;
        check_plan(PARTS, &self.programs)?;
        let unfinished: Vec<_> = progress.iter().filter(|own| !self.tests_left(own).0.is_empty()).collect();
        self.tools.prepare(unfinished.into_iter().map(|own| own.part))
    }

    /// The processes that a part still needs, and the number of its tests that have passed before.
    fn tests_left(&self, Progress { part, passes, .. }: &Progress) -> (Vec<Tests<'_>>, usize) {
        let mut all = Vec::new();
        if let Content::Command(line) = part.content {
            all.push(Tests { program: None, names: vec![line.to_owned()] });
        }
        for program in &self.programs {
            let Program { package, tests, ignored, .. } = program;
            let belongs = |test: &&String| match part.content {
                Content::Again(_) => true,
                _ => part::owner(PARTS, package, test, ignored.contains(*test)).is_some_and(|it| it.name == part.name),
            };
            let mut names =
                Vec::from_iter(tests.iter().filter(|test| part.matches(package, test)).filter(belongs).cloned());
            if !self.options.has_slow_tests(part) {
                names.retain(|test| !slow::is_slow(package, test));
            }
            all.push(Tests { program: Some(program), names });
        }
        let mut left = Vec::new();
        let mut passed_before = 0;
        for tests in all {
            let names: Vec<_> = tests.names.iter().filter(|name| !passes.contains(&tests.id(name))).cloned().collect();
            passed_before += tests.names.len() - names.len();
            let processes = names.chunks(if part.together { usize::MAX } else { 1 });
            left.extend(processes.map(|names| Tests { program: tests.program, names: names.to_vec() }));
        }
        (left, passed_before)
    }

    /// Adds a build to the jobs, and returns its index.
    fn add_build(&self, jobs: &mut Vec<Job<Task<'_>>>, line: &str, niceness: u8) -> usize {
        let command = self.shell(line, niceness);
        let tag = Task::Build(line.to_owned());
        jobs.push(Job { command, load: Load::Background, limit: BUILD_LIMIT, after: Vec::new(), tag });
        jobs.len() - 1
    }

    /// The tests that have not passed and their builds, in the order of their parts.
    fn jobs(&self, progress: &mut [Progress], summary: &mut Summary) -> Vec<Job<Task<'_>>> {
        let mut jobs = Vec::new();
        // The index of each optimised build, by its line.
        let mut optimised_builds = BTreeMap::new();
        for own in progress.iter().filter(|own| self.options.optimises(own.part)) {
            let line = optimised_build(own.part);
            if !optimised_builds.contains_key(&line) && !self.tests_left(own).0.is_empty() {
                let index = self.add_build(&mut jobs, &line, OPTIMISED_BUILD_NICENESS);
                optimised_builds.insert(line, index);
            }
        }
        for (index, own) in progress.iter_mut().enumerate() {
            let part = own.part;
            let (left, passed_before) = self.tests_left(own);
            summary.passed += passed_before;
            if left.is_empty() {
                if passed_before > 0 {
                    summary.passed_before.push(part.name);
                }
                continue;
            }
            let tools = self.tools.missing_among(part.needs);
            if !tools.is_empty() {
                summary.not_run.push(format!("{}, which needs {}", part.name, tools.join(", ")));
                continue;
            }
            let clients = self.tools.missing_among(part.clients);
            if !clients.is_empty() {
                summary.not_run.push(format!("{} with the clients {}", part.name, clients.join(", ")));
                // Its tests check less than they should, so their passes are not stored.
                own.passes = Passed::default();
            }
            let mut after = Vec::new();
            if self.options.optimises(part) {
                after.push(optimised_builds[&optimised_build(part)]);
            }
            if let Some(line) = part.build {
                after.push(self.add_build(&mut jobs, line, BACKGROUND_NICENESS));
            }
            own.processes_left = left.len();
            let limit = if self.options.has_limits { part.limit } else { Duration::MAX };
            jobs.extend(left.into_iter().map(|tests| {
                let mut command = self.command(part, &tests);
                if part.resumes {
                    command.env("PREFIXES", self.options.prefixes.join(","));
                    command.env("PASSES", own.passes.file().unwrap_or(Path::new("/dev/null")));
                }
                Job { command, load: part.load, limit, after: after.clone(), tag: Task::Test(index, tests) }
            }));
        }
        jobs
    }

    fn test(&self, progress: &mut [Progress], summary: &mut Summary) -> Result<()> {
        let jobs = self.jobs(progress, summary);
        summary.lacks_slow_tests = progress.iter().any(|own| !self.options.has_slow_tests(own.part));
        let count = |job: &Job<Task<'_>>| if let Task::Test(_, tests) = &job.tag { tests.names.len() } else { 0 };
        println!("== running {} tests; {} have passed before", jobs.iter().map(count).sum::<usize>(), summary.passed);
        if jobs.is_empty() {
            return Ok(());
        }
        let times = if self.options.portable { "tests-times-portable" } else { "tests-times" };
        let mut times = File::create(self.workspace.target.join(times))?;
        let processors = std::thread::available_parallelism().map_or(1, usize::from).min(PROCESSORS_MAX);
        let began = Instant::now();
        let mut processor_time = Duration::ZERO;
        jobs::run(jobs, processors, &jobs::scratch("tests"), |task, ended| {
            processor_time += ended.processor_time;
            let seconds = format!("{:.1} {:.1}", ended.took.as_secs_f64(), ended.processor_time.as_secs_f64());
            let now = began.elapsed().as_secs();
            match task {
                Task::Build(line) => {
                    writeln!(times, "{seconds} build {line}")?;
                    if ended.succeeded() {
                        println!("-- built at {now} s; {}: {line}", in_words(ended.took, ended.processor_time));
                    } else {
                        println!("!! {line}\n{}", excerpt(&ended));
                        summary.failed.push(format!("{line} (the tests that need this build have not run)"));
                    }
                }
                Task::Test(index, tests) => {
                    let own = &mut progress[index];
                    writeln!(times, "{seconds} {} {}", own.part.name, tests.names[0])?;
                    if own.count(&tests, &ended, summary)? {
                        let times = in_words(own.elapsed, own.processor_time);
                        println!("-- {} at {now} s: {} ok, {} failed; {times}", own.part.name, own.passed, own.failed);
                    }
                }
            }
            Ok(())
        })?;
        println!("== {} on {processors} processors", in_words(began.elapsed(), processor_time));
        Ok(())
    }

    fn shell(&self, line: &str, niceness: u8) -> Command {
        let mut command = Command::new("nice");
        command.args(["-n", &niceness.to_string(), "sh", "-c", line]);
        command.env("PACKAGES", self.selection.join(" "));
        command.env("TARGET_DIRECTORY", &self.workspace.target);
        command.env("OPTIMISED", self.workspace.target.join("release"));
        command.env("SEARCH", self.workspace.target.join("search"));
        command.env("UNOPTIMISED", self.workspace.target.join("debug"));
        command
    }

    fn program(&self, part: &Part, program: &Program, names: &[String]) -> Command {
        let path = &program.path;
        let mut command = Command::new(part.wrapper.map_or(path.clone(), |it| self.workspace.root.join(it)));
        command.args(part.wrapper.map(|_| path)).args(["--exact", "--include-ignored"]).args(names);
        // Captured output is lost when a test hangs. With several threads, the other tests of its process still end.
        command.arg(if part.together { "--test-threads=3" } else { "--nocapture" });
        // The summary needs the lines `NOT RUN` of tests that pass.
        command.args(part.together.then_some("--show-output"));
        command.current_dir(&self.workspace.packages[&program.package]);
        command
    }

    fn command(&self, part: &Part, tests: &Tests<'_>) -> Command {
        let mut command = match tests.program {
            Some(program) => self.program(part, program, &tests.names),
            None if part.load == Load::Background => self.shell(&tests.names[0], BACKGROUND_NICENESS),
            None => self.shell(&tests.names[0], 0),
        };
        command.env("AGAIN", if self.options.repeats(part) { "--again" } else { "" });
        if part.optimised {
            // CI does not run its slow tests, so only this run can try them with the broker's assertions.
            let is_slow = tests.program.is_some_and(|program| slow::is_slow(&program.package, &tests.names[0]));
            let is_optimised = self.options.optimises(part) && !(is_slow && part.level <= Level::Ci);
            let built = if is_optimised { "release/chronik" } else { "debug/chronik" };
            let built = self.workspace.target.join(built);
            command.env("CHRONIK_BIN", env::var_os("CHRONIK_BIN").map_or(built, |own| self.workspace.root.join(own)));
        }
        if part.level < Level::Full {
            command.envs(FIXED_SEEDS.iter().copied().filter(|(name, _)| env::var_os(name).is_none()));
        }
        command.env("CHRONIK_E2E_CACHE", &self.tools.cache).env("CHRONIK_E2E_WITHOUT", self.tools.missing.join(" "));
        command.envs(part.variables.iter().copied());
        command
    }
}

/// The line that builds the optimised programs of a part.
fn optimised_build(part: &Part) -> String {
    if part.runs.contains(&"chronik-sim") {
        return SEARCH_BUILD.to_owned();
    }
    format!("cargo build --release --locked --package {}", OPTIMISED.join(" --package "))
}

fn in_words(elapsed: Duration, processor_time: Duration) -> String {
    format!("{} s elapsed, {} s of processor time", elapsed.as_secs(), processor_time.as_secs())
}

impl Progress {
    /// Counts the tests of a process, and stores their passes. Returns whether all tests of the part have now run.
    fn count(&mut self, tests: &Tests<'_>, ended: &Ended, summary: &mut Summary) -> Result<bool> {
        if tests.program.is_none() && ended.status.is_some_and(|status| status.code() == Some(CANNOT_RUN)) {
            summary.not_run.push(format!("{}: {}", self.part.name, ended.output.lines().last().unwrap_or_default()));
            return Ok(false);
        }
        let failures = summary.count(self.part.name, &tests.names, ended);
        if !failures.is_empty() {
            println!("!! {}\n{}", failures.join("\n!! "), excerpt(ended));
        } else if self.part.load == Load::Alone {
            // These print figures.
            println!("{}", ended.output);
        }
        let failed = failed_among(&tests.names, ended);
        // A later run may be able to make the check that this one has left out. A command that resumes stores its own passes.
        if omissions(ended).next().is_none() && !self.part.resumes {
            for name in tests.names.iter().filter(|name| !failed.contains(name)) {
                self.passes.add(tests.id(name))?;
            }
        }
        self.passed += tests.names.len() - failed.len();
        self.failed += failed.len();
        self.elapsed += ended.took;
        self.processor_time += ended.processor_time;
        self.processes_left -= 1;
        Ok(self.processes_left == 0)
    }
}
