//! Common command-line options of all comparisons, and the output of reports.

use super::decision::Decision;
use super::files::Files;
use super::known::{Known, Warmed};
use super::{FORMAT, Fact, Report, baseline, html, summary, table};
use crate::BenchError;
use crate::broker::{self, locked};
use crate::machine::about;
use crate::machine::window::OTHERS;
use crate::runner::progress::Progress;
use crate::runner::rounds::ThisMachine;
use crate::runner::{self, CaseGroup, Observation, Outcomes, Plan, stop};
use crate::stats::Rng;
use clap::Args;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Instant, SystemTime, UNIX_EPOCH};

/// Enough pairs to judge a difference.
const ROUNDS: usize = crate::stats::PAIRS_MIN;
const ROUNDS_MAX: usize = 1_000;
const ROUNDS_QUICK: usize = 2;
const SECONDS: f64 = 2.0;
const SECONDS_QUICK: f64 = 0.4;
/// Long turns are less useful than several short ones in turns.
const SECONDS_MAX: f64 = 600.0;
const STEAL_PERCENT: f64 = 2.0;
/// Processor time used by other processes, in seconds per second, above which the report contains a note. Kernel
/// threads always use a little for the measured processes.
const OTHERS_MAX: f64 = 0.1;

#[derive(Args, Clone, Debug)]
pub struct Comparing {
    /// Number of rounds. In each round every candidate runs every case once. With fewer than 10 rounds, no differences
    /// are judged. [default: 10]
    #[arg(long, value_parser = rounds)]
    rounds: Option<usize>,
    /// Seconds that are measured in each turn, after a warm-up. [default: 2]
    #[arg(long, value_parser = seconds)]
    seconds: Option<f64>,
    /// Make a short run instead of a measurement: one or two short rounds of a few cases.
    #[arg(long)]
    pub quick: bool,
    /// Seed for the order of the turns; by default it is random and printed.
    #[arg(long)]
    seed: Option<u64>,
    /// Repeat a round if a hypervisor took away more than this part of the processor time.
    #[arg(long, value_name = "PERCENT", default_value_t = STEAL_PERCENT, value_parser = percent)]
    steal_max: f64,
    /// Write the report as JSON after each round; `-` writes it to standard output at the end instead of the table.
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Write the report as a self-contained HTML page with charts after each round.
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    /// An earlier report (`--json`): show changes, and whether they exceed the noise.
    #[arg(long, value_name = "FILE")]
    baseline: Option<PathBuf>,
}

fn rounds(text: &str) -> Result<usize, String> {
    let rounds = text.parse().ok().filter(|rounds| (1..=ROUNDS_MAX).contains(rounds));
    rounds.ok_or_else(|| format!("a whole number from 1 to {ROUNDS_MAX}"))
}

fn seconds(text: &str) -> Result<f64, String> {
    let seconds = text.parse().ok().filter(|seconds| (0.1..=SECONDS_MAX).contains(seconds));
    seconds.ok_or_else(|| format!("a number from 0.1 to {SECONDS_MAX}"))
}

fn percent(text: &str) -> Result<f64, String> {
    let percent = text.parse().ok().filter(|percent| (0.0..=100.0).contains(percent));
    percent.ok_or_else(|| "a number from 0 to 100".to_owned())
}

/// The subject of a comparison.
pub struct Subject {
    pub benchmark: &'static str,
    pub candidates: Vec<String>,
    pub groups: Vec<CaseGroup>,
    pub conditions: Vec<Fact>,
    pub notes: Vec<String>,
}

/// When a signal ends a comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// It uses only brokers that it has started.
    AtOnce,
    /// It must undo changes of other brokers.
    AfterTheTurn,
}

impl Comparing {
    /// Uses these rounds and seconds unless others were given.
    pub fn or(self, rounds: usize, seconds: f64) -> Self {
        Self { rounds: self.rounds.or(Some(rounds)), seconds: self.seconds.or(Some(seconds)), ..self }
    }

    pub fn seconds(&self) -> f64 {
        self.seconds.unwrap_or(if self.quick { SECONDS_QUICK } else { SECONDS })
    }

    /// Returns the given seed, or a random one.
    pub fn drawn(&self) -> u64 {
        self.seed.unwrap_or_else(drawn)
    }

    pub fn rounds(&self) -> usize {
        self.rounds.unwrap_or(if self.quick { ROUNDS_QUICK } else { ROUNDS })
    }

    /// Checks the files and starts to handle signals. Called before any broker is started or changed.
    pub fn begin(&self, ending: Ending) -> Result<Run<'_>, BenchError> {
        let json = self.json.clone().filter(|_| !self.json_to_stdout());
        let files = Arc::new(Mutex::new(Files::new(json, self.html.clone())?));
        let earlier = self.baseline.as_deref().map(baseline::read).transpose()?;
        let known = Arc::new(Mutex::new(Known::default()));
        let (written, so_far, as_json) = (files.clone(), known.clone(), self.json_to_stdout());
        let print = move || locked(&so_far).print(as_json);
        let print_at_end = print.clone();
        let end = move || {
            let files = locked(&written);
            broker::end_all();
            print_at_end();
            eprintln!("\nchronik-bench: {}", BenchError::Stopped(files.content()));
            // Keep the lock, so that the message stays true.
            std::mem::forget(files);
        };
        if ending == Ending::AtOnce { stop::end_after(end) } else { stop::listen(print) }
            .map_err(BenchError::Signals)?;
        let machine = about::machine().into_iter().map(|(name, value)| Fact::new(name, value)).collect();
        Ok(Run { options: self, files, known, machine, earlier })
    }

    fn json_to_stdout(&self) -> bool {
        self.json.as_deref() == Some(Path::new("-"))
    }
}

/// A comparison whose options were checked.
pub struct Run<'a> {
    options: &'a Comparing,
    files: Arc<Mutex<Files>>,
    known: Arc<Mutex<Known>>,
    /// From before the warm-up, and before this program is bound to some of the processors.
    machine: Vec<Fact>,
    earlier: Option<Report>,
}

impl Run<'_> {
    /// Does the work unless a signal has asked for the end of the run.
    pub fn unless_stopped<T>(&self, work: impl FnOnce() -> Result<T, BenchError>) -> Result<T, BenchError> {
        let stopped = || BenchError::Stopped(locked(&self.files).content());
        let done = if stop::is_asked() { Err(stopped()) } else { work() };
        // Ctrl-C also ends the brokers, so errors about them are expected then.
        done.map_err(|why| if stop::is_asked() { stopped() } else { why })
    }

    /// Keeps the state of a warm-up for the report.
    pub fn warmed(&self, state: Warmed) {
        locked(&self.known).warmed(state);
    }

    /// Runs all rounds and creates the report.
    pub fn compare(
        &self,
        mut subject: Subject,
        decision: &Decision,
        mut turn: impl FnMut(usize, usize) -> Result<Vec<Observation>, BenchError>,
    ) -> Result<(), BenchError> {
        subject.conditions.extend(locked(&self.known).conditions());
        subject.notes.extend(locked(&self.known).note());
        let seed = self.options.drawn();
        let plan = Plan {
            candidates: distinct(subject.candidates),
            groups: subject.groups,
            rounds: self.options.rounds(),
            seed,
            // A quick run repeats nothing.
            stolen_share_max: if self.options.quick { 1.0 } else { self.options.steal_max / 100.0 },
        };
        eprintln!("{} of {}; seed {seed}", subject.benchmark, plan.candidates.join(", "));
        let (clock, began) =
            (Instant::now(), SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs());
        let mut progress = Progress::new(&plan);
        let report = |rounds: usize, outcomes: Outcomes| {
            let of = |outcome: &runner::Outcome| summary::case(outcome, &plan.candidates, 0, seed);
            let cases: Vec<super::Case> = outcomes.cases.iter().map(of).filter(|case| case.rounds > 0).collect();
            let mut notes = subject.notes.clone();
            notes.extend(outcomes.notes);
            notes.extend(others(&cases));
            if rounds < plan.rounds {
                notes.push(format!("Incomplete: {rounds} of {} rounds were made.", plan.rounds));
            }
            if rounds < ROUNDS {
                notes.push(format!(
                    "Fewer than {ROUNDS} rounds: the figures are rough, and differences are not judged."
                ));
            } else {
                notes.push(
                    "One in twenty 95 % intervals does not contain the true value, so some of many figures differ by chance."
                        .to_owned(),
                );
            }
            Report {
                format: FORMAT,
                benchmark: subject.benchmark.to_owned(),
                command: command(),
                began,
                took_seconds: clock.elapsed().as_secs_f64(),
                seed,
                rounds,
                reference: plan.candidates.first().cloned().unwrap_or_default(),
                candidates: plan.candidates.clone(),
                machine: self.machine.clone(),
                conditions: subject.conditions.clone(),
                cases,
                notes,
                decision: decision.clone(),
            }
        };
        let keep = |rounds, outcomes| {
            let report = report(rounds, outcomes);
            // If the files still cannot be written at the end, the run fails then.
            if rounds > 0
                && let Err(why) = self.write(&report)
            {
                eprintln!("{why}; the earlier content is kept");
            }
            locked(&self.known).report = Some(report);
        };
        let turn = |group, candidate| self.unless_stopped(|| turn(group, candidate));
        let outcomes = runner::run(&plan, &mut ThisMachine, &mut progress, turn, keep).inspect_err(|_| {
            locked(&self.known).print(self.options.json_to_stdout());
        })?;
        self.tell(&report(plan.rounds, outcomes))
    }

    fn changes(&self, report: &Report) -> Option<baseline::Changes> {
        self.earlier.as_ref().map(|earlier| baseline::changes(earlier, report, report.seed))
    }

    /// Writes the report to the terminal and to files.
    fn tell(&self, report: &Report) -> Result<(), BenchError> {
        let is_first = locked(&self.known).end();
        if self.options.json_to_stdout() {
            // The standard output has one JSON document, also if a signal came in the last turn.
            if is_first {
                println!("{}", serde_json::to_string_pretty(report).map_err(BenchError::Report)?);
            }
        } else {
            print!("{}{}", table::text(report), self.changes(report).as_ref().map(baseline::text).unwrap_or_default());
        }
        self.write(report)
    }

    fn write(&self, report: &Report) -> Result<(), BenchError> {
        let json = serde_json::to_string_pretty(report).map_err(BenchError::Report)?;
        let page = html::page(report, self.changes(report).as_ref());
        locked(&self.files).write(report.rounds, &json, &page)
    }
}

/// Checks whether other processes were busy during the measurement.
fn others(cases: &[super::Case]) -> Option<String> {
    let figures = cases.iter().flat_map(|case| case.candidates.iter().map(move |candidate| (case, candidate)));
    let busy = figures.filter_map(|(case, candidate)| {
        let others = candidate.figures.iter().find(|figure| figure.name == OTHERS.name)?;
        Some((others.median, case, candidate))
    });
    let (most, case, candidate) = busy.max_by(|one, other| one.0.total_cmp(&other.0))?;
    (most > OTHERS_MAX).then(|| {
        format!(
            "Other processes were busy: up to {most:.2} CPU seconds per second ({}, {}) were used neither by what was measured nor by its \
             clients.",
            case.name, candidate.name
        )
    })
}

/// The same candidate may be given twice, to check that it does not differ from itself.
pub fn distinct(names: Vec<String>) -> Vec<String> {
    let mut distinct: Vec<String> = Vec::new();
    for name in names {
        let other = |number: usize| if number == 1 { name.clone() } else { format!("{name} #{number}") };
        let free = (1..).map(other).find(|name| !distinct.contains(name));
        distinct.extend(free);
    }
    distinct
}

fn drawn() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    // Short enough to type.
    Rng(now.as_nanos() as u64 ^ u64::from(std::process::id())).below(1 << 32)
}

/// The command line without the program's path.
fn command() -> String {
    let quoted = |word: String| if word.contains(char::is_whitespace) { format!("'{word}'") } else { word };
    let words = std::env::args().skip(1).map(quoted);
    std::iter::once("chronik bench".to_owned()).chain(words).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compare::warm::{Limit, until_steady};
    use clap::FromArgMatches;
    use std::time::Duration;

    /// Calls `test` with a run that handles no signals, and returns what the run knows afterwards.
    fn known_after(test: impl FnOnce(&Run<'_>)) -> Known {
        let matches = Comparing::augment_args(clap::Command::new("test")).get_matches_from(["test"]);
        let options = Comparing::from_arg_matches(&matches).expect("all options have defaults");
        let files = Arc::new(Mutex::new(Files::new(None, None).expect("there are no files")));
        let run = Run { options: &options, files, known: Arc::default(), machine: Vec::new(), earlier: None };
        test(&run);
        std::mem::take(&mut locked(&run.known))
    }

    #[test]
    fn a_broker_that_is_not_steady_at_the_time_limit_is_reported() {
        let known = known_after(|run| {
            until_steady(run, "slow", "records/s", Limit::Time(Duration::ZERO), || Ok(5.0)).expect("it ends");
            until_steady(run, "even", "records/s", Limit::Time(Duration::MAX), || Ok(5.0)).expect("it ends");
        });
        let [slow, even] = &known.conditions()[..] else { panic!("two facts: {:?}", known.conditions()) };
        assert!(slow.value.starts_with("1 turns") && slow.value.contains("not steady"), "{slow:?}");
        assert!(even.value.starts_with("3 turns") && even.value.contains("; steady"), "{even:?}");
        assert!(known.note().is_some_and(|note| note.contains("warm-up: slow.") && note.contains("--warm-up-max")));
    }

    #[test]
    fn the_turns_of_an_interrupted_warm_up_are_known() {
        let mut known = known_after(|run| {
            let mut rates = [100.0, 200.0].into_iter();
            let turn = || rates.next().ok_or(BenchError::Stopped(String::new()));
            assert!(until_steady(run, "kafka", "records/s", Limit::Time(Duration::MAX), turn).is_err());
        });
        let text = known.take_warm_up();
        assert!(text.contains("kafka warmed: 2 turns") && text.contains("100, 200 records/s; not finished"), "{text}");
    }

    #[test]
    fn the_same_candidate_twice_has_two_names() {
        let names = |given: &[&str]| distinct(given.iter().map(ToString::to_string).collect());
        assert_eq!(names(&["tcp", "quic", "tcp", "tcp"]), ["tcp", "quic", "tcp #2", "tcp #3"]);
    }

    #[test]
    fn invalid_arguments_are_refused_with_a_reason() {
        assert_eq!(rounds("12"), Ok(12));
        assert_eq!(rounds("0"), Err("a whole number from 1 to 1000".into()));
        assert_eq!(seconds("1e9"), Err("a number from 0.1 to 600".into()));
        assert!(seconds("NaN").is_err() && percent("-1").is_err());
    }
}
