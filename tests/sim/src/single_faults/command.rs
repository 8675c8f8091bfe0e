//! `chronik-sim --single-faults` and `--fault-pairs`: runs a selection of cases, and reports each one that fails.

use super::workload::LOST_ABORT;
use crate::cli::{catch_panic, processor_time, program, run_jobs};
use crate::simulation::Outcome;
use crate::trace::TraceOutput;
use chronik_runtime::lock;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::process::ExitCode;
use std::sync::Mutex;
use std::time::Duration;

/// The number of cases between two lines about the progress.
const PROGRESS_EVERY: u64 = 500;

pub struct Options {
    /// The option that has selected the cases.
    pub option: &'static str,
    pub jobs: usize,
    pub trace_output: TraceOutput,
    /// Stop after this number of failures, and print only their numbers and rules.
    pub terse: Option<usize>,
}

#[derive(Default)]
struct Sum {
    passed: usize,
    failed: usize,
    simulated: Duration,
    /// The number of cases that have needed each remedy.
    remedies: BTreeMap<&'static str, u64>,
}

pub fn run_all<Case: Copy + Display + Sync>(
    cases: &[Case],
    run: fn(Case, TraceOutput) -> Outcome,
    options: &Options,
) -> ExitCode {
    let waiting = Mutex::new(cases.iter().zip(1_u64..));
    let sum = Mutex::new(Sum::default());
    let active = Mutex::new(BTreeMap::new());
    let work = || {
        while options.terse.is_none_or(|most| lock(&sum).failed < most) {
            let Some((case, number)) = lock(&waiting).next() else { return };
            lock(&active).insert(number, Duration::ZERO);
            let outcome = catch_panic(|| run(*case, options.trace_output.clone()));
            lock(&active).remove(&number);
            let mut sum = lock(&sum);
            sum.simulated += outcome.simulated;
            for name in outcome.seen.keys().filter(|name| name.starts_with("remedy")) {
                *sum.remedies.entry(name).or_default() += 1;
            }
            if options.terse.is_none() && outcome.seen.contains_key(LOST_ABORT) {
                println!("{case} shows a {LOST_ABORT}");
            }
            if let Some(violation) = outcome.violation {
                sum.failed += 1;
                match options.terse {
                    Some(_) => println!("{number} {}", violation.rule),
                    None => println!("{case} breaks a rule: {}\n  {}", violation.rule, violation.what),
                }
            } else {
                sum.passed += 1;
            }
            if options.terse.is_none() && number.is_multiple_of(PROGRESS_EVERY) {
                println!("case {number} of {}", cases.len());
            }
        }
    };
    run_jobs(options.jobs, &work, &active, |number| {
        println!("{} breaks a rule: the run does not end", cases[number as usize - 1]);
    });
    let Sum { passed, failed, simulated, remedies } = &*lock(&sum);
    if options.terse.is_none() {
        remedies.iter().for_each(|(name, count)| println!("{count:>9}  {name}"));
        println!(
            "{passed} passed, {failed} failed; {simulated:.0?} simulated in {:.1?} of processor time",
            processor_time()
        );
        if *failed > 0 {
            println!("repeat a case with all events: {} {} NAME --trace --logs info", program(), options.option);
        }
    }
    if *failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
