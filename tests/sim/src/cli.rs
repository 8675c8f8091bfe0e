//! The command line of `chronik-sim`: runs a simulated cluster with random faults, determined by a seed.
//!
//! ```text
//! chronik-sim --seeds 1000            1,000 runs; the first seed is chosen from the clock and printed
//! chronik-sim --seed 4711 --trace     one run, with every event
//! ```

use crate::mutants;
use crate::own_engine::OwnEngine;
use crate::reduction::{Part, Reduction, reduce};
use crate::simulation::{Outcome, run_reduced};
use crate::single_faults::{self, pairs};
use crate::trace::TraceOutput;
use chronik_core::causes::with_causes;
use chronik_runtime::lock;
use clap::Parser;
use rustix::time::{ClockId, clock_gettime};
use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime};
use tracing_subscriber::filter::LevelFilter;

/// Simulate a cluster with random faults and check its invariants.
#[derive(Debug, Parser)]
#[command(name = "chronik-sim", version)]
struct Arguments {
    /// Number of runs.
    #[arg(long, default_value_t = 100)]
    seeds: u64,
    /// Stop after this number of seconds of processor time, counted over all jobs.
    #[arg(long)]
    seconds: Option<u64>,
    /// The first seed; by default it is chosen from the clock.
    #[arg(long)]
    from: Option<u64>,
    /// Run only this seed.
    #[arg(long, group = "chosen")]
    seed: Option<u64>,
    /// Run cases with a single fault of a file: `all`, `pairs`, `sample`, or names with commas between them. A name is
    /// FILE/FAULT/PLACE/ROLE/MOMENT; a part may end in `*`, and the last parts may be left out.
    #[arg(long, value_name = "CASES", groups = ["chosen", "cases"])]
    #[arg(conflicts_with_all = ["seeds", "seconds", "from", "without", "engine", "twice", "mutants"])]
    single_faults: Option<String>,
    /// Run cases with two faults and an operator: `all`, `sample`, `sample-N`, or names with commas between them. A name is
    /// FAULT/FAULT/NODES/TIMING/REPLICAS, with the same short forms.
    #[arg(long, value_name = "CASES", groups = ["chosen", "cases"])]
    #[arg(conflicts_with_all = ["seeds", "seconds", "from", "without", "engine", "twice", "mutants"])]
    fault_pairs: Option<String>,
    /// Only print the names of the cases; with --single-faults or --fault-pairs.
    #[arg(long, requires = "cases")]
    list: bool,
    /// Leave out parts of the scenarios, as printed for a violation.
    #[arg(long)]
    without: Option<Reduction>,
    /// Print every event; with --seed, --single-faults or --fault-pairs.
    #[arg(long, requires = "chosen")]
    trace: bool,
    /// Also print the observations that contain this text, such as a topic id; with --trace.
    #[arg(long, requires = "trace")]
    about: Option<String>,
    /// Also print the brokers' log lines of this level and above: error, warn, info, debug or trace; with --trace.
    #[arg(long, requires = "trace")]
    logs: Option<LevelFilter>,
    /// Test another storage engine: `memory`, or the path of a plug-in.
    #[arg(long)]
    engine: Option<String>,
    /// The options of the plug-in, as JSON.
    #[arg(long, requires = "engine")]
    engine_options: Option<String>,
    /// Run each seed twice and compare.
    #[arg(long)]
    twice: bool,
    /// Number of parallel runs; by default the number of processors.
    #[arg(long)]
    jobs: Option<usize>,
    /// Continue after a violation.
    #[arg(long)]
    keep_going: bool,
    /// Do not look for a smaller scenario after a violation, which takes up to a minute.
    #[arg(long)]
    no_reduction: bool,
    /// Stop after this number of violations, and print only the number of runs until each; used by --mutants.
    #[arg(long)]
    terse: Option<usize>,
    /// Check that removed guards of the production code are detected, in a copy of the source. With prefixes, separated by
    /// commas, only guards whose names begin with one of them. --seeds and --seconds limit each search.
    #[arg(long, value_name = "PREFIXES", num_args = 0..=1, default_missing_value = "")]
    mutants: Option<String>,
    /// Add the name of each found mutant to this file. Skip the mutants that it lists, and those that need not be found.
    #[arg(long, value_name = "FILE", requires = "mutants")]
    passes: Option<PathBuf>,
    /// Number of searches for each removed guard, an odd number; with --mutants.
    #[arg(long, default_value_t = 5)]
    starts: u64,
}

/// Number of trace lines that are printed for a violation.
const TAIL_LINES: usize = 60;
/// Interval of the checks for runs that do not end.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// A run that has had this much processor time does not end; most take a few seconds. The time of the clock does not count,
/// because this process may have been stopped, or may have a low priority on a busy machine.
const RUN_MAX: Duration = Duration::from_secs(300);
/// What each check counts at least, so that a run is also found if it blocks.
const LOOK_MIN: Duration = Duration::from_millis(100);

#[derive(Default)]
struct Sum {
    runs: u64,
    simulated: Duration,
    turns: u64,
    faults: BTreeMap<&'static str, u64>,
    seen: BTreeMap<&'static str, u64>,
    violations: Vec<(u64, u64, Outcome)>,
}

impl Sum {
    fn add(&mut self, seed: u64, index: u64, outcome: Outcome) {
        self.runs += 1;
        self.simulated += outcome.simulated;
        self.turns += outcome.turns;
        outcome.faults.iter().for_each(|(name, count)| *self.faults.entry(name).or_default() += count);
        outcome.seen.iter().for_each(|(name, count)| *self.seen.entry(name).or_default() += count);
        if outcome.violation.is_some() {
            self.violations.push((index, seed, outcome));
        }
    }
}

/// Runs the command line. With `engine`, the simulated brokers use this storage engine.
pub fn run(engine: Option<OwnEngine>) -> ExitCode {
    let arguments = Arguments::parse();
    let engine = match arguments.engine.as_deref().map(|name| OwnEngine::named(name, arguments.engine_options.clone()))
    {
        None => engine,
        Some(Ok(engine)) => Some(engine),
        Some(Err(why)) => {
            eprintln!("the storage engine cannot be started: {}", with_causes(&*why));
            return ExitCode::FAILURE;
        }
    };
    let engine = engine.as_ref();
    if engine.is_some()
        && arguments
            .without
            .as_ref()
            .is_some_and(|it| it.0.iter().any(|it| matches!(it, Part::Unmirrored | Part::Unimpaired)))
    {
        eprintln!("unmirrored-runs and unimpaired-runs use the built-in storage engine: leave out them or --engine");
        return ExitCode::FAILURE;
    }
    if let Some(prefixes) = &arguments.mutants {
        let Arguments { seeds: runs, seconds, jobs, starts, .. } = arguments;
        let most = mutants::Most { starts: starts | 1, runs, seconds, jobs };
        return mutants::prove(prefixes, arguments.passes.as_deref(), most);
    }
    if let Some(level) = arguments.logs {
        crate::logs::print(level);
    }
    if let Some(selection) = &arguments.single_faults {
        return run_cases("--single-faults", single_faults::case::select(selection), single_faults::run, &arguments);
    }
    if let Some(selection) = &arguments.fault_pairs {
        return run_cases("--fault-pairs", pairs::case::select(selection), pairs::run, &arguments);
    }
    if let Some(seed) = arguments.seed {
        let trace_output = match arguments.trace {
            true => TraceOutput::Print { about: arguments.about },
            false => TraceOutput::KeepTail,
        };
        return one(seed, trace_output, arguments.without.as_ref(), !arguments.no_reduction, engine);
    }
    let drawn = || {
        let since = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        since.as_millis() as u64 % 1_000_000_000 * 1_000
    };
    let first = arguments.from.unwrap_or_else(drawn);
    if arguments.terse.is_none() {
        println!("runs from seed {first} on; --from {first} repeats them");
    }
    let (sum, took) = many(&arguments, first, engine);
    if arguments.terse.is_some() {
        let mut before = 0;
        let mut violations: Vec<_> = sum.violations.iter().collect();
        violations.sort_by_key(|(index, ..)| *index);
        for (index, _, outcome) in violations {
            let rule = outcome.violation.as_ref().map_or("", |violation| violation.rule);
            println!("{} {rule}", index + 1 - before);
            before = index + 1;
        }
    } else {
        print(&sum, took);
    }
    if sum.violations.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn run_cases<Case: Copy + std::fmt::Display + Sync>(
    option: &'static str,
    selected: Result<Vec<Case>, String>,
    run: fn(Case, TraceOutput) -> Outcome,
    arguments: &Arguments,
) -> ExitCode {
    let cases = match selected {
        Ok(cases) => cases,
        Err(why) => {
            eprintln!("{why}");
            return ExitCode::FAILURE;
        }
    };
    if arguments.list {
        cases.iter().for_each(|case| println!("{case}"));
        return ExitCode::SUCCESS;
    }
    let mut options = single_faults::command::Options {
        option,
        jobs: jobs(arguments),
        trace_output: TraceOutput::Silent,
        terse: arguments.terse,
    };
    if arguments.trace {
        options.jobs = 1;
        options.trace_output = TraceOutput::Print { about: arguments.about.clone() };
    }
    single_faults::command::run_all(&cases, run, &options)
}

fn jobs(arguments: &Arguments) -> usize {
    arguments.jobs.unwrap_or_else(|| std::thread::available_parallelism().map_or(1, usize::from))
}

pub(crate) fn program() -> String {
    std::env::args().next().unwrap_or_else(|| "chronik-sim".to_owned())
}

fn one(
    seed: u64,
    trace_output: TraceOutput,
    reduction: Option<&Reduction>,
    reduces: bool,
    engine: Option<&OwnEngine>,
) -> ExitCode {
    let reduction = reduction.cloned().unwrap_or_default();
    let is_loud = trace_output != TraceOutput::KeepTail;
    let outcome = attempt(seed, trace_output, &reduction, engine);
    match &outcome.violation {
        Some(_) => {
            if is_loud {
                println!("trace hash {:016x}", outcome.trace_hash);
            } else {
                print_violation(seed, &outcome, &reduction, reduces, engine);
            }
            ExitCode::FAILURE
        }
        None => {
            let Outcome { described, trace_hash, simulated, turns, .. } = &outcome;
            println!(
                "seed {seed}: {described}\nno violation after {simulated:?} and {turns} steps; trace hash {trace_hash:016x}"
            );
            ExitCode::SUCCESS
        }
    }
}

/// The command that repeats a run: this program with the same storage engine.
fn command(seed: u64, left_out: &Reduction, engine: Option<&OwnEngine>) -> String {
    let mut words = vec![program(), "--seed".into(), seed.to_string()];
    words.extend(engine.into_iter().flat_map(|engine| engine.arguments().to_owned()));
    if !left_out.0.is_empty() {
        words.extend(["--without".to_owned(), left_out.to_string()]);
    }
    words.push("--trace".into());
    let words: Vec<_> = words.iter().map(|word| quoted(word)).collect();
    words.join(" ")
}

/// A word as a shell reads it.
fn quoted(word: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_./,=:+@%".contains(c);
    if !word.is_empty() && word.chars().all(is_plain) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', "'\\''"))
}

fn print_violation(seed: u64, outcome: &Outcome, left_out: &Reduction, reduces: bool, engine: Option<&OwnEngine>) {
    let Some(violation) = &outcome.violation else { return };
    println!("\nseed {seed} breaks a rule: {}\n  {}", violation.rule, violation.what);
    println!("  scenario: {}", outcome.described);
    let (reduction, outcome) =
        &if reduces { reduce(seed, outcome, left_out, violation, engine) } else { (left_out.clone(), outcome.clone()) };
    let is_smaller = reduction != left_out;
    if is_smaller {
        println!("  the same rule is broken without {reduction}:\n  {}", outcome.described);
    }
    println!("  faults: {}", {
        let faults: Vec<_> = outcome.faults.iter().map(|(name, count)| format!("{name} {count} times")).collect();
        if faults.is_empty() { "none".to_owned() } else { faults.join(", ") }
    });
    println!("  last events:");
    let skipped = outcome.tail.len().saturating_sub(TAIL_LINES);
    outcome.tail.iter().skip(skipped).for_each(|line| println!("    {line}"));
    println!("  repeat with all events: {}", command(seed, left_out, engine));
    if is_smaller {
        println!("  the reduced scenario:  {}", command(seed, reduction, engine));
    }
}

/// Runs a seed. A panic is a violation too.
fn attempt(seed: u64, trace_output: TraceOutput, reduction: &Reduction, engine: Option<&OwnEngine>) -> Outcome {
    catch_panic(|| run_reduced(seed, trace_output, reduction, engine))
}

pub(crate) fn catch_panic(run: impl FnOnce() -> Outcome) -> Outcome {
    std::panic::catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|panicked| {
        let words = panicked.downcast_ref::<String>().cloned();
        let words = words.or_else(|| panicked.downcast_ref::<&str>().map(|words| (*words).to_owned()));
        Outcome {
            violation: Some(crate::check::Violation {
                rule: "nothing panics",
                what: words.unwrap_or_else(|| "no message".into()),
            }),
            trace_hash: 0,
            tail: Vec::new(),
            described: "unknown; see the panic".into(),
            simulated: Duration::ZERO,
            turns: 0,
            faults: BTreeMap::new(),
            seen: BTreeMap::new(),
        }
    })
}

fn many(arguments: &Arguments, first: u64, engine: Option<&OwnEngine>) -> (Sum, Duration) {
    let (began, left_out) = (Instant::now(), arguments.without.clone().unwrap_or_default());
    let jobs = jobs(arguments);
    let (next, is_over) = (AtomicU64::new(0), AtomicBool::new(false));
    let sum = Mutex::new(Sum::default());
    let (told, speaker) = (Mutex::new(Instant::now()), Mutex::new(()));
    // With the time of the clock, a busy machine would try fewer seeds.
    let limit = arguments.seconds.map(|seconds| processor_time().saturating_add(Duration::from_secs(seconds)));
    // The seeds of the active runs, with their processor time.
    let active: Mutex<BTreeMap<u64, Duration>> = Mutex::default();
    let work = || {
        loop {
            let index = next.fetch_add(1, Ordering::Relaxed);
            let late = limit.is_some_and(|limit| processor_time() >= limit);
            if index >= arguments.seeds || late || is_over.load(Ordering::Relaxed) {
                return;
            }
            let seed = first + index;
            lock(&active).insert(seed, Duration::ZERO);
            let mut outcome = attempt(seed, TraceOutput::Silent, &left_out, engine);
            if arguments.twice {
                let again = attempt(seed, TraceOutput::Silent, &left_out, engine);
                if again.trace_hash != outcome.trace_hash {
                    outcome.violation = Some(crate::check::Violation {
                        rule: "the same seed gives the same run",
                        what: format!("hashes {:016x} and {:016x}", outcome.trace_hash, again.trace_hash),
                    });
                }
            }
            lock(&active).remove(&seed);
            if outcome.violation.is_some() && arguments.terse.is_none() {
                // Repeat the run to get its trace, and reduce it. Other threads continue meanwhile.
                let _one_at_a_time = lock(&speaker);
                let again = attempt(seed, TraceOutput::KeepTail, &left_out, engine);
                if again.violation != outcome.violation {
                    print_violation(seed, &outcome, &left_out, false, engine);
                    println!("  a repetition of this run has another result, so the events are not known");
                }
                print_violation(seed, &again, &left_out, !arguments.no_reduction, engine);
            }
            let mut sum = lock(&sum);
            if outcome.violation.is_some() {
                let is_enough = match arguments.terse {
                    Some(most) => sum.violations.len() + 1 >= most,
                    None => !arguments.keep_going,
                };
                is_over.fetch_or(is_enough, Ordering::Relaxed);
            }
            sum.add(seed, index, outcome);
            let mut told = lock(&told);
            if arguments.terse.is_none() && told.elapsed() > Duration::from_secs(10) {
                *told = Instant::now();
                let hours = sum.simulated.as_secs_f64() / 3_600.0;
                let memory = resident_mib("VmRSS:").map_or_else(String::new, |mib| format!(", {mib} MiB"));
                println!("  {} runs, {hours:.2} hours, {} violations{memory}", sum.runs, sum.violations.len());
            }
        }
    };
    run_jobs(jobs, &work, &active, |seed| {
        println!(
            "\nseed {seed} breaks a rule: the run does not end\n  repeat with all events: {}",
            command(seed, &left_out, engine)
        );
    });
    (sum.into_inner().unwrap_or_else(PoisonError::into_inner), began.elapsed())
}

/// Runs `work` in several threads. It lists its runs in `active`. If one of them does not end, reports it and exits.
pub(crate) fn run_jobs(
    jobs: usize,
    work: &(dyn Fn() + Sync),
    active: &Mutex<BTreeMap<u64, Duration>>,
    report: impl Fn(u64),
) {
    std::thread::scope(|scope| {
        let (at_work, all_done) = mpsc::channel::<()>();
        for _ in 0..jobs.max(1) {
            let at_work = at_work.clone();
            scope.spawn(move || {
                work();
                drop(at_work);
            });
        }
        drop(at_work);
        let mut used = processor_time();
        while all_done.recv_timeout(LOOK_EVERY) == Err(RecvTimeoutError::Timeout) {
            let (before, mut active) = (std::mem::replace(&mut used, processor_time()), lock(active));
            let share = LOOK_MIN.max((used - before) / active.len().max(1) as u32);
            let endless = active.iter_mut().find_map(|(run, time)| {
                *time += share;
                (*time > RUN_MAX).then_some(*run)
            });
            if let Some(run) = endless {
                // The run's thread cannot be stopped, and the others would have to wait for it.
                report(run);
                std::process::exit(1);
            }
        }
    });
}

pub(crate) fn processor_time() -> Duration {
    clock_gettime(ClockId::ProcessCPUTime).try_into().unwrap_or_default()
}

/// This process's current or maximum memory, if the system reports it.
fn resident_mib(field: &str) -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let kib = status.lines().find_map(|line| line.strip_prefix(field))?.split_whitespace().next()?;
    Some(kib.parse::<u64>().ok()? / 1_024)
}

fn print(sum: &Sum, took: Duration) {
    let (hours, seconds) = (sum.simulated.as_secs_f64() / 3_600.0, took.as_secs_f64().max(0.001));
    println!("\nevents");
    sum.seen.iter().for_each(|(name, count)| println!("  {count:>9}  {name}"));
    println!("faults");
    sum.faults.iter().for_each(|(name, count)| println!("  {count:>9}  {name}"));
    println!("  {:>9}  in total", sum.faults.values().sum::<u64>());
    println!(
        "\n{} runs, {hours:.2} simulated hours in {seconds:.0} s: {:.2} runs and {:.4} hours per second, {:.0} times real time, {} steps{}",
        sum.runs,
        sum.runs as f64 / seconds,
        hours / seconds,
        sum.simulated.as_secs_f64() / seconds,
        sum.turns,
        resident_mib("VmHWM:").map_or_else(String::new, |mib| format!(", {mib} MiB at most")),
    );
    let mut rules: BTreeMap<&str, Vec<u64>> = BTreeMap::new();
    for (_, seed, outcome) in &sum.violations {
        let rule = outcome.violation.as_ref().map_or("", |violation| violation.rule);
        rules.entry(rule).or_default().push(*seed);
    }
    for (rule, seeds) in &mut rules {
        seeds.sort_unstable();
        let seeds: Vec<String> = seeds.iter().map(u64::to_string).collect();
        println!("{} times {rule}: seeds {}", seeds.len(), seeds.join(", "));
    }
    println!("{} violations", sum.violations.len());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_that_repeats_a_run_has_its_engine_and_what_is_left_out() {
        let engine = OwnEngine::named("memory", Some("{\"a b\": 1}".into())).expect("it starts");
        let left_out = "compaction".parse().expect("a part of the scenarios");
        let command = command(7, &left_out, Some(&engine));
        let end = " --seed 7 --engine memory --engine-options '{\"a b\": 1}' --without compaction --trace";
        assert!(command.ends_with(end), "{command}");
        let words =
            ["chronik-sim", "--seed", "7", "--engine", "memory", "--engine-options", "{}", "--without", "compaction"];
        assert!(Arguments::try_parse_from(words).is_ok());
    }
}
